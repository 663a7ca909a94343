"""Tests that requests with an Idempotency-Key take effect once, and that every 429 ends, with
clocks that are hours or days off.

clock_shim.so shifts the clocks, sets them back and forth, stops them, and makes time pass ten times
as fast.
"""

import http.client
import itertools
import json
import os
import random
import signal
import threading
import time

import pytest

from lib.cluster import Cluster, program, wait_for
from lib.old_version import build_old
from lib.shim import Clock, read_clocks

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("memory")]

FACTOR = 10
WINDOW = 60  # how long clients repeat a request, in seconds on the nodes' accelerated clocks
HOUR, DAY = 3600, 86400
KEYS = 40  # the number of keys that clients append to, chosen so that no value grows large


class Settings:
    first_seed = 1  # the seed of the first run with random faults
    seeds = 3  # the number of such runs, each with its own cluster
    shim = ""  # the clock_shim.so of another build
    old = ""  # the build directory of another version, for its data


def now():
    """Returns the time of the nodes' accelerated monotonic clocks, in seconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) * FACTOR / 1e9


def sleep_in_node_time(seconds):
    time.sleep(seconds / FACTOR)


def start_with_clocks(cluster, shim, offsets):
    """Starts the nodes with clocks that are off by these seconds, and returns the clocks."""
    base = read_clocks()
    clocks = [
        Clock(os.path.join(cluster.dir, f"clock{i}"), shim, FACTOR, base)
        for i in range(len(cluster.nodes))
    ]
    for node, clock, offset in zip(cluster.nodes, clocks, offsets):
        clock.set(offset)
        node.env = clock.env
        node.start()
    cluster.wait_ready()
    return clocks


class Client(threading.Thread):
    def __init__(self, cluster, number, seed, end):
        super().__init__(daemon=True)
        self.cluster, self.number, self.end = cluster, number, end
        self.random = random.Random(seed * 100 + number)
        # The appends so far, as (key, appended string, Idempotency-Key, first response or None).
        self.done = []
        self.token = 0  # the largest causal token received so far
        self.replayed = self.executed = self.reads = 0
        self.wrong = []

    def ask(self, method, path, body=None, headers=()):
        node = self.random.choice(self.cluster.nodes)
        if self.random.random() < 0.7 and self.token:
            headers = {**dict(headers), "Trilith-Causal-Token": str(self.token)}
        try:
            response = node.request(method, path, body=body, headers=dict(headers), timeout=5)
        except (OSError, http.client.HTTPException):
            return None
        if response.status == 400:
            self.wrong.append(f"{method} {path} with token {self.token}: {response}")
        self.token = max(self.token, int(response.headers.get("Trilith-Causal-Token", 0)))
        return response

    def write(self, index):
        key, token, name, first = self.done[index]
        response = self.ask(
            "POST", f"/v1/kv/list/{key}?op=append", token, {"Idempotency-Key": name}
        )
        if response is None or response.status in (429, 503, 504):
            return
        if response.status not in (200, 201):
            self.wrong.append(f"{name}: {response}")
            return
        is_replayed = response.headers.get("Trilith-Replayed") == "true"
        outcome = response.status, response.headers["ETag"], response.body
        if first is None:
            self.done[index] = key, token, name, outcome
        elif outcome != first or not is_replayed:
            self.wrong.append(f"{name}: first {first}, then {outcome}, replayed {is_replayed}")
        self.replayed += is_replayed
        self.executed += not is_replayed

    def run(self):
        while now() < self.end:
            draw = self.random.random()
            if draw < 0.2:
                response = self.ask(
                    "GET", f"/v1/kv/list/{self.random.randrange(KEYS)}?consistency=causal"
                )
                self.reads += response is not None and response.status in (200, 404)
            elif draw < 0.6 and self.done:
                self.write(self.random.randrange(len(self.done)))
            else:
                count, key = len(self.done), self.random.randrange(KEYS)
                self.done.append((key, f"<{self.number}.{count}>", f"{self.number}-{count}", None))
                self.write(count)

    def check(self, texts):
        for key, token, name, first in self.done:
            count = texts[key].count(token)
            if count > 1 or (first is not None and count != 1):
                self.wrong.append(f"{name}: its token is there {count} times")


def inject_fault(chooser, cluster, clocks, size):
    """Injects a random fault: usually a clock change, otherwise a leadership transfer or the death
    of a node."""
    kind = chooser.random()
    if kind < 0.65:
        for clock in clocks if chooser.random() < 0.3 else [chooser.choice(clocks)]:
            offset = chooser.choice((0, 0, size, -size, chooser.uniform(-size, size)))
            clock.set(offset)
            if chooser.random() < 0.2:
                clock.stop()
    elif kind < 0.9:
        body = json.dumps({"address": chooser.choice(cluster.nodes).address, "group": 1})
        try:
            chooser.choice(cluster.nodes).request(
                "POST",
                "/v1/cluster/leader",
                body=body,
                timeout=2,
                headers={"Content-Type": "application/json"},
            )
        except (OSError, http.client.HTTPException):
            pass
    else:
        node = chooser.choice(cluster.nodes)
        node.kill()
        node.start()


def keyed_write(node, name, **options):
    return node.put("probe", "x", {"Idempotency-Key": name}, **options)


def is_written(node, name):
    try:
        return keyed_write(node, name, timeout=5).status in (200, 201)
    except (OSError, http.client.HTTPException):
        return False


def repeat(send, statuses=None):
    """Calls send() until the response has one of the statuses, by default any but 503. Returns that
    response."""
    response = None

    def is_final():
        nonlocal response
        response = send()
        return response.status in statuses if statuses else response.status != 503

    wait_for(is_final, 60, f"a response with the status {statuses or 'of a node with a leader'}")
    return response


def read(node, key):
    return repeat(lambda: node.get(key), (200, 404))


def append_once(node, n):
    """Repeats an append with the same Idempotency-Key until it succeeds, and returns the
    response."""
    path, headers = f"/v1/kv/once{n}?op=append", {"Idempotency-Key": f"once-{n}"}
    return repeat(lambda: node.request("POST", path, "x", headers), (200, 201))


def terms_of(cluster):
    return [node.status()["raft_term"] for node in cluster.nodes]


def run_seed(seed, shim):
    chooser = random.Random(seed)
    size = DAY if seed % 2 == 0 else HOUR
    with Cluster(3, options=["--request-timeout", "20s"], start=False) as cluster:
        offsets = [
            chooser.choice((0, size, -size, chooser.uniform(-size, size))) for _ in cluster.nodes
        ]
        clocks = start_with_clocks(cluster, shim, offsets)
        clients = [Client(cluster, i, seed, now() + WINDOW) for i in range(3)]
        for client in clients:
            client.start()

        faults = 0
        while now() < clients[0].end:
            sleep_in_node_time(chooser.uniform(1, 6))
            inject_fault(chooser, cluster, clocks, size)
            faults += 1
        for client in clients:
            client.join(30)

        for clock in clocks:
            clock.set(0)
        cluster.wait_ready()
        wait_for(lambda: is_written(cluster.nodes[seed % 3], f"probe-{seed}"), 30, "a keyed write")

        texts = {}
        for key in range(KEYS):
            response = read(cluster.nodes[0], f"list/{key}")
            texts[key] = response.body.decode() if response.status == 200 else ""
        for client in clients:
            client.check(texts)
        cluster.wait_equal()
        wrong = [w for c in clients for w in c.wrong]
        assert not wrong, f"{len(wrong)} responses are wrong:\n" + "\n".join(wrong[:10])

        executed, replayed, reads = (
            sum(getattr(c, name) for c in clients) for name in ("executed", "replayed", "reads")
        )
        term = cluster.data_group(cluster.leader())["term"]
        assert executed > 20 and replayed > 5, (executed, replayed)
        print(
            f"clocks: seed {seed}: {faults} faults, term {term}: {executed} executed, {replayed} "
            f"replayed, {reads} reads"
        )


def test_retries_are_replayed_after_a_slow_leader_is_corrected(new_cluster, settings):
    cluster = new_cluster(3, start=False)
    clocks = start_with_clocks(cluster, settings.shim, [-HOUR, 0, 0])
    leader = cluster.nodes[0]

    def leads():
        leader.request(
            "POST",
            "/v1/cluster/leader",
            body=json.dumps({"address": leader.address}),
            headers={"Content-Type": "application/json"},
        )
        return cluster.leader() is leader

    wait_for(leads, 20, "the slow node to lead")
    for n in range(10):
        assert append_once(leader, n).status in (200, 201)

    # New idempotency records make the node evict those that it considers expired.
    clocks[0].set(0)
    for n in range(10):
        leader.put("other", "y", headers={"Idempotency-Key": f"other-{n}"})
    for n in range(10):
        again = append_once(leader, n)
        assert again.headers.get("Trilith-Replayed") == "true"
        assert read(leader, f"once{n}").body == b"x"


@pytest.mark.tier(3)
def test_retry_after_is_accurate_for_a_full_table_and_clocks_set_back(new_cluster, settings):
    cluster = new_cluster(3, ["--idempotency-records", "20"], start=False)
    for clock in start_with_clocks(cluster, settings.shim, [8 * HOUR] * 3):
        clock.set(0)

    node, numbers, terms = cluster.nodes[0], itertools.count(), terms_of(cluster)
    response = repeat(lambda: keyed_write(node, f"fill-{next(numbers)}"), (429,))
    for number in numbers:
        assert response.json()["error"]["code"] == "too_many_idempotency_keys"
        seconds = int(response.headers["Retry-After"])
        assert 1 <= seconds <= 350
        sleep_in_node_time(seconds + 1)

        terms_before, terms = terms, terms_of(cluster)
        response = repeat(lambda: keyed_write(node, f"late-{number}"))
        if response.status != 429:
            break
        # Idempotency records do not age while there is no leader, so Retry-After may be too short
        # after an election.
        assert terms_of(cluster) != terms_before, f"still refused after {seconds} s"
    assert response.status in (200, 201)
    print(f"clocks: a full table under clocks that were set back: Retry-After {seconds} s")


def test_a_slow_node_accepts_only_the_causal_tokens_of_the_cluster(new_cluster, settings):
    cluster = new_cluster(3, start=False)
    clocks = start_with_clocks(cluster, settings.shim, [0, 0, 0])
    slow = cluster.followers()[0]
    clocks[cluster.nodes.index(slow)].set(-60)
    sleep_in_node_time(2)

    leader = cluster.leader()
    for n in range(100):
        token = repeat(lambda: leader.put("a", str(n)), (200, 201)).headers["Trilith-Causal-Token"]
        response = slow.get("a?consistency=causal", headers={"Trilith-Causal-Token": token})
        assert response.status in (200, 503)

    ahead = {"Trilith-Causal-Token": str(int(token) + 10**9)}
    for node in cluster.nodes:
        for request in (("GET", "/v1/kv/a?consistency=causal", None), ("PUT", "/v1/kv/a", "v")):
            response = repeat(lambda: node.request(*request, ahead))
            assert response.status == 400
            assert response.json()["error"]["code"] == "causal_token_ahead"


@pytest.mark.tier(3)
def test_requests_take_effect_once_under_random_faults(settings):
    """The clocks jump by up to an hour or a day, while the leadership moves and nodes are killed.
    Clients append unique strings and repeat earlier requests at other nodes, within the 150 s for
    which outcomes are kept. Every repetition must get the original response, every string must
    occur once, and no causal token from a response may be refused."""
    for seed in range(settings.first_seed, settings.first_seed + settings.seeds):
        print(f"To repeat the next run: --set first_seed={seed} --set seeds=1")
        run_seed(seed, settings.shim)


@pytest.mark.tier(4)
@pytest.mark.needs("history")
def test_log_time_continues_after_an_upgrade_with_entries_of_tomorrow(new_cluster, settings):
    cluster = new_cluster(3, start=False)
    for node in cluster.nodes:
        node.program = os.path.join(settings.old or build_old(), "trilithd")
    clocks = start_with_clocks(cluster, settings.shim, [DAY] * 3)
    wait_for(lambda: is_written(cluster.nodes[0], "old"), 10, "a write")

    for clock in clocks:
        clock.set(0)
    for node in cluster.nodes:
        node.kill(signal.SIGTERM)
        node.program = program("trilithd")
        node.start()
        cluster.wait_ready()
        wait_for(lambda: is_written(cluster.nodes[0], f"new-{node.port}"), 10, "a write")

    before = int(cluster.nodes[0].put("t", "1").headers["Trilith-Causal-Token"])
    began = now()
    sleep_in_node_time(20)
    risen = int(cluster.nodes[0].put("t", "2").headers["Trilith-Causal-Token"]) - before
    assert 0.7 * (now() - began) < risen / 1e6 < 2 * (now() - began) + 1
    cluster.wait_equal()
