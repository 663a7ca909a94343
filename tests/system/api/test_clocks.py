"""Checks that requests with an Idempotency-Key take effect once, and that every 429 ends, with clocks that are hours or
days off.

Each seed has its own cluster. clock_shim.so shifts the clocks by up to an hour or a day, sets them back and forth, stops
them, and makes time pass ten times as fast. Meanwhile leadership moves and nodes are killed. Clients append unique
strings with an Idempotency-Key and repeat earlier requests at other nodes, within the 150 s for which outcomes are kept.
Every repetition must get the original response, every string must occur once, and no causal token from a response may
be refused.
"""

import argparse
import http.client
import json
import os
import random
import threading
import time

from lib import cluster as cluster_module
from lib.cluster import Cluster, program, wait_for
from lib.shim import Clock, read_clocks

FACTOR = 10
WINDOW = 60  # how long clients repeat a request, in seconds on the nodes' accelerated clocks
HOUR, DAY = 3600, 86400
KEYS = 40  # the number of keys that clients append to, chosen so that no value grows large


def now():
    """Returns the time of the nodes' accelerated monotonic clocks, in seconds."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME) * FACTOR / 1e9


def nap(seconds):
    time.sleep(seconds / FACTOR)


def set_up(cluster, shim):
    base = read_clocks()
    clocks = [
        Clock(os.path.join(cluster.dir, f"clock{i}"), shim, FACTOR, base)
        for i in range(len(cluster.nodes))
    ]
    for node, clock in zip(cluster.nodes, clocks):
        node.env = clock.env
    return clocks


class Client(threading.Thread):
    def __init__(self, cluster, number, seed, end):
        super().__init__(daemon=True)
        self.cluster, self.number, self.end = cluster, number, end
        self.random = random.Random(seed * 100 + number)
        self.done = (
            []
        )  # the appends sent so far, as (key, appended string, headers, first response or None)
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
        said = response.status, response.headers["ETag"], response.body
        if first is None:
            self.done[index] = key, token, name, said
        elif said != first or not is_replayed:
            self.wrong.append(f"{name}: first {first}, then {said}, replayed {is_replayed}")
        self.replayed += is_replayed
        self.executed += not is_replayed

    def run(self):
        while now() < self.end:
            dice = self.random.random()
            if dice < 0.2:
                response = self.ask(
                    "GET", f"/v1/kv/list/{self.random.randrange(KEYS)}?consistency=causal"
                )
                self.reads += response is not None and response.status in (200, 404)
            elif dice < 0.6 and self.done:
                self.write(self.random.randrange(len(self.done)))
            else:
                count = len(self.done)
                self.done.append(
                    (
                        self.random.randrange(KEYS),
                        f"<{self.number}.{count}>",
                        f"{self.number}-{count}",
                        None,
                    )
                )
                self.write(count)

    def check(self, texts):
        for key, token, name, first in self.done:
            count = texts[key].count(token)
            if count > 1 or (first is not None and count != 1):
                self.wrong.append(f"{name}: its token is there {count} times")


def shake(dice, cluster, clocks, size):
    """Injects a random fault: usually a clock change, otherwise a leadership transfer or the death of a node."""
    kind = dice.random()
    if kind < 0.65:
        for clock in clocks if dice.random() < 0.3 else [dice.choice(clocks)]:
            offset = dice.choice((0, 0, size, -size, dice.uniform(-size, size)))
            clock.set(offset)
            if dice.random() < 0.2:
                clock.stop()
    elif kind < 0.9:
        body = json.dumps({"address": dice.choice(cluster.nodes).address, "group": 1})
        try:
            dice.choice(cluster.nodes).request(
                "POST",
                "/v1/cluster/leader",
                body=body,
                timeout=2,
                headers={"Content-Type": "application/json"},
            )
        except (OSError, http.client.HTTPException):
            pass
    else:
        node = dice.choice(cluster.nodes)
        node.kill()
        node.start()


def fresh_write(node, name):
    try:
        return node.put("probe", "x", headers={"Idempotency-Key": name}, timeout=5).status in (
            200,
            201,
        )
    except (OSError, http.client.HTTPException):
        return False


def keyed_write_when_led(node, name):
    responses = []
    wait_for(
        lambda: responses.append(node.put("probe", "x", headers={"Idempotency-Key": name}))
        or responses[-1].status != 503,
        10,
        "a leader",
    )
    return responses[-1]


def terms_of(cluster):
    return [node.status()["raft_term"] for node in cluster.nodes]


def write_until_done(node, key, value):
    responses = []
    wait_for(
        lambda: responses.append(node.put(key, value)) or responses[-1].status in (200, 201),
        10,
        "a write",
    )
    return responses[-1]


def append_once(node, n):
    """Repeats an append with the same Idempotency-Key until it succeeds, and returns the response."""
    responses = []
    wait_for(
        lambda: responses.append(
            node.request(
                "POST",
                f"/v1/kv/once{n}?op=append",
                body="x",
                headers={"Idempotency-Key": f"once-{n}"},
            )
        )
        or responses[-1].status in (200, 201),
        10,
        "a write",
    )
    return responses[-1]


def run_seed(seed, shim):
    dice = random.Random(seed)
    size = DAY if seed % 2 == 0 else HOUR
    with Cluster(3, options=["--request-timeout", "20s"], start=False) as cluster:
        clocks = set_up(cluster, shim)
        for clock in clocks:  # Skew the nodes' clocks before the cluster is formed.
            clock.set(dice.choice((0, size, -size, dice.uniform(-size, size))))
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        clients = [Client(cluster, i, seed, now() + WINDOW) for i in range(3)]
        for client in clients:
            client.start()
        faults = 0
        while now() < clients[0].end:
            nap(dice.uniform(1, 6))
            shake(dice, cluster, clocks, size)
            faults += 1
        for client in clients:
            client.join(30)
        for clock in clocks:
            clock.set(0)
        cluster.wait_ready()
        wait_for(lambda: fresh_write(cluster.nodes[seed % 3], f"probe-{seed}"), 30, "a keyed write")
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
            f"replayed, {reads} reads",
            flush=True,
        )


def read(node, key):
    """Reads a key and returns the response, retrying while the node has no leader."""
    responses = []
    wait_for(
        lambda: responses.append(node.get(key)) or responses[-1].status in (200, 404), 60, "a read"
    )
    return responses[-1]


def slow_leader(shim):
    """Checks that retries are not executed twice after the leader's clock, which was an hour slow, is corrected."""
    with Cluster(3, start=False) as cluster:
        clocks = set_up(cluster, shim)
        clocks[0].set(-HOUR)
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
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
        clocks[0].set(0)
        for n in range(
            10
        ):  # New idempotency records make the node evict those that it considers expired.
            leader.put("other", "y", headers={"Idempotency-Key": f"other-{n}"})
        for n in range(10):
            again = append_once(leader, n)
            assert again.headers.get("Trilith-Replayed") == "true", again
            assert read(leader, f"once{n}").body == b"x"
    print(
        "clocks: a leader that was an hour slow and is set right: repeats get the stored response and are not executed"
    )


def full_table(shim):
    """Checks that Retry-After is accurate when the idempotency table is full and all clocks were set back by eight
    hours."""
    with Cluster(3, options=["--idempotency-records", "20"], start=False) as cluster:
        clocks = set_up(cluster, shim)
        for clock in clocks:
            clock.set(8 * HOUR)
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        for clock in clocks:
            clock.set(0)
        refused = []

        def fill(n=iter(range(10**6))):
            response = cluster.nodes[0].put(
                "k", "v", headers={"Idempotency-Key": f"fill-{next(n)}"}
            )
            if response.status == 429:
                refused.append(response)
            return bool(refused)

        terms = terms_of(cluster)
        wait_for(fill, 30, "a full table")
        while True:
            assert refused[-1].json()["error"]["code"] == "too_many_idempotency_keys", refused[-1]
            seconds = int(refused[-1].headers["Retry-After"])
            assert 1 <= seconds <= 70, seconds
            nap(seconds + 1)
            terms_before, terms = terms, terms_of(cluster)
            response = keyed_write_when_led(cluster.nodes[0], f"late-{len(refused)}")
            if response.status != 429:
                break
            # Idempotency records do not age while there is no leader, so Retry-After may be too short after an
            # election.
            assert (
                terms_of(cluster) != terms_before
            ), f"refused for {seconds} s, and still {response}"
            refused.append(response)
        assert response.status in (200, 201), response
    print(
        f"clocks: a full table under clocks that were set back: Retry-After {seconds} s, and then the request was accepted"
    )


def slow_node(shim):
    """Checks that a node whose clock is a minute slow accepts every causal token of the cluster, and refuses invalid
    tokens."""
    with Cluster(3, start=False) as cluster:
        clocks = set_up(cluster, shim)
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        slow = cluster.followers()[0]
        clocks[cluster.nodes.index(slow)].set(-60)
        nap(2)
        leader = cluster.leader()
        for n in range(100):
            token = write_until_done(leader, "a", str(n)).headers["Trilith-Causal-Token"]
            response = slow.request(
                "GET", "/v1/kv/a?consistency=causal", headers={"Trilith-Causal-Token": token}
            )
            assert response.status in (200, 503), response
        ahead = str(int(token) + 10**9)
        for node in cluster.nodes:
            for method, body in (("GET", None), ("PUT", "v")):
                got = []
                wait_for(
                    lambda: got.append(
                        node.request(
                            method,
                            "/v1/kv/a?consistency=causal" if method == "GET" else "/v1/kv/a",
                            body=body,
                            headers={"Trilith-Causal-Token": ahead},
                        )
                    )
                    or got[-1].status != 503,
                    10,
                    "a response",
                )
                assert (
                    got[-1].status == 400
                    and got[-1].json()["error"]["code"] == "causal_token_ahead"
                ), got[-1]
    print(
        "clocks: a node that is 60 s slow takes all tokens of the cluster, and no node one that is 1,000 s ahead"
    )


def old_data(shim, old):
    """Tests a rolling upgrade from another version of trilithd, whose last log entry is dated a day in the future."""
    with Cluster(3, start=False) as cluster:
        clocks = set_up(cluster, shim)
        for clock in clocks:
            clock.set(DAY)
        new = cluster_module.BUILD
        cluster_module.BUILD = old
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        wait_for(lambda: fresh_write(cluster.nodes[0], "old"), 10, "a write")
        for clock in clocks:
            clock.set(0)
        cluster_module.BUILD = new
        for node in cluster.nodes:
            node.kill(15)
            node.start()
            cluster.wait_ready()
            wait_for(lambda: fresh_write(cluster.nodes[0], f"new-{node.port}"), 10, "a write")
        before = int(cluster.nodes[0].put("t", "1").headers["Trilith-Causal-Token"])
        began = now()
        nap(20)
        risen = int(cluster.nodes[0].put("t", "2").headers["Trilith-Causal-Token"]) - before
        assert 0.7 * (now() - began) < risen / 1e6 < 2 * (now() - began) + 1, risen
        cluster.wait_equal()
    print("clocks: data of another version, a day ahead: log time goes on from it")


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--shim", help="clock_shim.so of another build")
    parser.add_argument("--old", help="build directory of another version, for its data")
    parser.add_argument("--only", help="one of slow_leader, full_table, slow_node, seeds")
    options = parser.parse_args()
    shim = options.shim or program("tests/system/clock_shim.so")
    for scenario in (slow_leader, full_table, slow_node):
        if options.only in (None, scenario.__name__):
            scenario(shim)
    if options.old:
        old_data(shim, options.old)
    if options.only not in (None, "seeds"):
        return
    for seed in range(options.seed, options.seed + options.seeds):
        try:
            run_seed(seed, shim)
        except BaseException:
            print(
                f"clocks: seed {seed} failed; again: clocks.py --only seeds --seed {seed} --seeds 1",
                flush=True,
            )
            raise


if __name__ == "__main__":
    main()
