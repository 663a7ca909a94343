"""Tests leadership transfers: on request, on SIGTERM, and when the leader's disk hangs."""

import http.client
import json
import os
import signal
import subprocess
import threading
import time

import pytest

from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.limits import at_most
from lib.server_process import EXIT_STORAGE
from lib.shim import start_with_shims

pytestmark = [pytest.mark.slow, pytest.mark.timing("default")]

INTERVAL = 0.005  # seconds between two writes of the open-loop load
WORKERS = 24


class Settings:
    tries = 5  # the number of planned transfers
    rounds = 1  # the number of rolling restarts


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, start=False) as cluster:
        start_with_shims(cluster)
        yield cluster


class OpenLoop:
    """A load that starts writes at fixed times without waiting for earlier writes, and retries
    those that were not executed. Latencies count from the scheduled time."""

    def __init__(self, cluster, nodes=None):
        self.nodes = nodes or list(cluster.nodes)
        self.lock = threading.Lock()
        self.number = 0
        self.begin = time.monotonic() + 0.05
        self.stop_now = threading.Event()
        self.writes = []  # the scheduled time and the latency in seconds of each write
        self.errors = []  # the unexpected write errors, any of which fails the test
        self.late = []  # the writes that timed out
        self.refusals = 0
        self.threads = [
            threading.Thread(target=self.work, args=(i,), daemon=True) for i in range(WORKERS)
        ]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop_now.set()
        for thread in self.threads:
            thread.join(20)

    def work(self, worker):
        connections = {}
        while not self.stop_now.is_set():
            with self.lock:
                number = self.number
                self.number += 1
            due = self.begin + number * INTERVAL
            time.sleep(max(0.0, due - time.monotonic()))
            error = self.write(connections, number)
            now = time.monotonic()
            with self.lock:
                self.writes.append((due, now - due))
                if error:
                    self.errors.append(f"write {number}: {error}")

    def write(self, connections, number):
        """Sends one write, retrying only if it was certainly not executed. Returns None, or an
        error that a client must never receive."""
        deadline = time.monotonic() + 8
        at = number
        while time.monotonic() < deadline:
            node = self.nodes[at % len(self.nodes)]
            connection = connections.get(node.port)
            if connection is None:
                connection = connections[node.port] = http.client.HTTPConnection(
                    "127.0.0.1", node.port, timeout=8
                )
            try:
                connection.request("PUT", f"/v1/kv/open/{number % 100}", body=str(number))
                response = connection.getresponse()
                body = response.read()
            except TimeoutError as problem:
                connections.pop(node.port).close()
                self.late.append(f"write {number}: {problem!r}")
                return None
            except (OSError, http.client.HTTPException) as problem:
                connections.pop(node.port).close()
                return repr(problem)
            if response.status in (200, 201):
                return None
            if response.status not in (429, 503, 504):
                return f"{response.status} {body!r}"
            if json.loads(body)["error"]["outcome"] != "not_executed":
                self.late.append(f"write {number}: {response.status} {body!r}")
                return None
            self.refusals += 1
            at += 1
            time.sleep(0.01)
        self.late.append(f"write {number}: refused for 8 s")
        return None

    def check(self, name):
        assert not self.errors, "\n".join(self.errors[:10])
        at_most(f"{name}: writes without a result", len(self.late), 0)
        if self.late:
            print("\n".join(self.late[:5]))

    def slowest(self, since, until):
        """Returns the highest latency in seconds among the writes scheduled between `since` and
        `until`."""
        with self.lock:
            return max((took for due, took in self.writes if since <= due <= until), default=0)


def ms(seconds):
    return f"{seconds * 1000:.0f} ms"


def transfer(node, group=1, address=None, dry_run=False):
    body = {"group": group}
    if address:
        body["address"] = address
    return node.request(
        "POST",
        "/v1/cluster/leader" + ("?dry_run=1" if dry_run else ""),
        body=json.dumps(body),
        headers={"Content-Type": "application/json"},
    )


def transferred(node, **what):
    """Transfers leadership and returns the response. Retries, because a target with a busy disk may
    not catch up in time."""
    responses = []

    def is_done():
        responses.append(transfer(node, **what))
        return responses[-1].status == 200

    wait_for(is_done, 30, "a transfer")
    at_most("transfers that were not done in time", len(responses) - 1, 0)
    assert responses[-1].json()["changed"] or 504 in [a.status for a in responses], responses
    return responses[-1]


def test_the_api_and_the_command_line_transfer_leadership(cluster):
    """Checks the responses to leadership transfers through the API and the command line."""
    leader = cluster.leader()
    one, other = cluster.followers()
    r = transfer(one, address=other.address, dry_run=True)
    assert r.status == 200 and r.json()["changed"] and r.json()["leader"] == other.address
    assert cluster.leader() is leader
    r = transferred(one, address=other.address)
    assert r.json()["leader"] == other.address, r.body
    if r.json()["changed"]:
        assert r.json()["from"] == leader.address, r.body
    assert cluster.leader() is other
    r = transfer(one, address=other.address)
    assert r.status == 200 and not r.json()["changed"] and r.json()["leader"] == other.address
    assert transfer(one, group=9).status == 404
    assert transfer(one, address="127.0.0.1:1").status == 409
    assert one.request("GET", "/v1/cluster/leader").status == 405
    leader.pause()
    time.sleep(1)
    r = transfer(one, address=leader.address)
    assert r.status == 409 and r.json()["error"]["code"] == "target_unreachable"
    leader.resume()
    cluster.wait_ready()

    def cli(*words):
        return run_trilith(cluster.nodes, "-o", "table", "leader", *words, text=True)

    for group in (0, 1):
        wait_for(
            lambda g=group: transfer(one, group=g, address=leader.address).status == 200,
            30,
            "a transfer",
        )
    r = cli("transfer", other.address, "--dry-run")
    assert r.returncode == 0 and r.stdout.count(f"{other.address} would lead") == 2, r
    r = cli("transfer", other.address)
    assert r.returncode == 0, r
    assert r.stdout.count(f"{other.address} leads, previously {leader.address}.") == 2, r
    r = cli("transfer", "--group", "1", other.address)
    assert r.returncode == 0 and r.stdout == f"Group 1: {other.address} leads already.\n", r
    assert cli("transfer", "127.0.0.1:1").returncode == 1
    assert cli("move").returncode == 2
    r = cli("transfer")
    assert r.returncode == 0 and r.stdout.count("previously " + other.address) == 2, r


def test_transfers_under_load_fail_no_write(cluster, settings):
    """Measures how long leadership transfers delay the writes of an open-loop load."""
    gaps = []
    with OpenLoop(cluster) as load:
        time.sleep(1)
        for _ in range(settings.tries):
            asked = cluster.nodes[len(gaps) % 3]
            since = time.monotonic()
            transferred(asked)
            time.sleep(0.5)
            gaps.append(load.slowest(since - 0.1, since + 0.4))
        quiet = load.slowest(load.begin + 0.5, load.begin + 0.9)
    gaps.sort()
    print(
        f"handover: {settings.tries} planned transfers under {1 / INTERVAL:.0f} writes/s: slowest "
        f"write around each: median {ms(gaps[len(gaps) // 2])}, worst {ms(gaps[-1])} (before any: "
        f"{ms(quiet)}); {len(load.writes)} writes, {load.refusals} refused and repeated, "
        f"{len(load.late)} without a result"
    )
    load.check("planned transfers")
    at_most(
        "planned transfers: median of the slowest writes", 1000 * gaps[len(gaps) // 2], 100, " ms"
    )
    at_most("planned transfers: slowest write", 1000 * gaps[-1], 500, " ms")


def test_a_stopping_node_closes_a_connection_cleanly(cluster):
    """Checks that a stopping node closes a keep-alive connection cleanly: the last request either
    completes or is refused as not executed."""
    node = cluster.leader()
    connection = http.client.HTTPConnection("127.0.0.1", node.port, timeout=5)

    def put(i):
        connection.request("PUT", "/v1/kv/drained", body=str(i))
        response = connection.getresponse()
        return response, response.read()

    assert put(0)[0].status in (200, 201)
    node.process.send_signal(signal.SIGTERM)
    for i in range(1, 10000):
        response, body = put(i)
        is_done = response.status in (200, 201)
        if not is_done or response.headers["Connection"] == "close":
            break
    assert response.headers["Connection"] == "close", (response.status, body)
    if not is_done:
        assert response.status == 503 and response.headers["Retry-After"], body
        assert json.loads(body)["error"] == {
            "code": "stopping",
            "message": "this node is stopping",
            "outcome": "not_executed",
        }, body
    connection.close()
    rest = next(n for n in cluster.nodes if n is not node)
    value = int(rest.get("drained").body)
    done = i if is_done else i - 1
    assert value == done, i
    assert node.wait() == 0
    node.start()
    cluster.wait_ready()
    last = "the last response" if is_done else "503 not_executed for the next one"
    print(f"handover: SIGTERM on an open connection: {done} writes done, and {last} closed it")


class Clients:
    """A background load of libtrilith clients and repeated trilith commands, none of which may
    fail."""

    def __init__(self, cluster, count=4):
        self.cluster = cluster
        self.clients = [
            subprocess.Popen(
                [
                    program("tests/system/client_load"),
                    cluster.view,
                    f"counter/{os.getpid()}/{time.monotonic_ns()}/{i}",
                ],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            )
            for i in range(count)
        ]
        self.stop_now = threading.Event()
        self.commands, self.slowest, self.failures = 0, 0.0, []
        self.thread = threading.Thread(target=self.command_line, daemon=True)
        self.thread.start()

    def command_line(self):
        while not self.stop_now.is_set():
            value = f"{self.commands}"
            start = time.monotonic()
            for words in (("put", "cli", value), ("get", "cli")):
                r = run_trilith(self.cluster.nodes, *words, text=True)
                if r.returncode != 0 or (words[0] == "get" and r.stdout != value):
                    self.failures.append(f"{words}: {r}")
            self.slowest = max(self.slowest, time.monotonic() - start)
            self.commands += 2

    def kill(self):
        self.stop_now.set()
        for client in self.clients:
            client.kill()
            client.wait()

    def stop(self):
        self.stop_now.set()
        self.thread.join(30)
        rounds = 0
        for client in self.clients:
            out, err = client.communicate("x", timeout=30)
            if client.returncode != 0:
                self.failures.append(err)
            done, slowest = out.split()
            rounds += int(done)
            self.slowest = max(self.slowest, int(slowest) / 1000)
        return rounds


def test_a_rolling_restart_fails_no_client(cluster, settings, request):
    """Restarts each node in turn with SIGTERM, while clients of libtrilith and the command line are
    running."""
    clients = Clients(cluster)
    request.addfinalizer(clients.kill)
    stops, terms = [], []

    def restart(node):
        """Returns whether the node was the leader."""
        time.sleep(0.5)
        led = node.status()["state"] == 2
        start = time.monotonic()
        assert node.kill(signal.SIGTERM) == 0
        stops.append(time.monotonic() - start)
        if led:
            assert "event=leadership_handover " in node.log_text()
            rest = [n for n in cluster.nodes if n is not node]
            terms.append(rest[0].status()["leader"])
        node.start()
        cluster.wait_ready()
        return led

    for node in cluster.nodes * settings.rounds:
        restart(node)
    # On a busy machine, elections may have kept the leadership away from each stopped node.
    wait_for(lambda: terms or restart(cluster.leader()), 60, "the restart of a leader")
    rounds = clients.stop()
    assert not clients.failures, "\n".join(clients.failures[:10])
    cluster.wait_equal()
    print(
        f"handover: rolling restart, {len(stops)} nodes stopped by SIGTERM ({len(terms)} of them "
        f"led; slowest stop {ms(max(stops))}): {rounds} rounds of libtrilith, {clients.commands} "
        f"commands, none failed, none lost; slowest {ms(clients.slowest)}"
    )


def test_a_leader_whose_flushes_hang_is_replaced(cluster):
    """Checks that another node takes over within 2 s when the leader's flushes hang, and that the
    stall is reported."""
    leader = cluster.leader()
    rest = [n for n in cluster.nodes if n is not leader]
    term = cluster.data_group(leader)["term"]
    transfers = leader.metrics()['trilith_raft_leader_transfers_total{group="1"}']
    shim = leader.shim
    with OpenLoop(cluster, rest) as load:
        time.sleep(0.5)
        shim.set("hold", 1)
        start = time.monotonic()
        wait_for(
            lambda: rest[0].status()["leader"] in [n.address for n in rest], 10, "a new leader"
        )
        moved = time.monotonic() - start
        disk = {}

        def is_seen():
            disk.update(leader.request("GET", "/v1/status").json()["disk"])
            return disk["log_commit_slow"] and disk["log_commit_age_ms"] > 1500

        wait_for(is_seen, 10, "the stall to be reported")
        reported = {
            m["address"]: m["log_commit_age_ms"]
            for m in rest[0].request("GET", "/v1/status").json()["disk"]["members"]
        }
        metrics = leader.metrics()
        assert metrics["trilith_log_commit_slow"] == 1, metrics
        # On a busy machine, an election may come before the leader notices the stall.
        if metrics['trilith_raft_leader_transfers_total{group="1"}'] > transfers:
            assert metrics['trilith_raft_disk_stalls_total{group="1"}'] >= 1, metrics
        shim.set("hold", 0)
        time.sleep(0.5)
    slowest = load.slowest(start - 0.2, start + 2)
    cluster.wait_ready()
    after = cluster.data_group(rest[0])["term"]
    wait_for(
        lambda: not leader.request("GET", "/v1/status").json()["disk"]["log_commit_slow"],
        10,
        "the log commits to be fast again",
    )
    assert "event=disk_slow" in leader.log_text()
    cluster.wait_equal()
    print(
        f"handover: the leader's flushes hang: another leads after {ms(moved)}, slowest write "
        f"{ms(slowest)}, {len(load.late)} without a result, terms {term} -> {after}; "
        f"{len(reported)} nodes report the stall"
    )
    load.check("the leader's flushes hang")
    at_most("the leader's flushes hang: until another leads", moved, 2, " s")


def test_a_short_stall_of_all_disks_fails_no_write(cluster):
    """Checks that the leader does not change when the flushes of all nodes hang for 700 ms."""
    cluster.wait_ready()
    leader = cluster.leader()
    terms = [g["term"] for g in leader.request("GET", "/v1/status").json()["groups"]]
    with OpenLoop(cluster) as load:
        time.sleep(0.5)
        start = time.monotonic()
        for node in cluster.nodes:
            node.shim.set("hold", 1)
        time.sleep(0.7)
        for node in cluster.nodes:
            node.shim.set("hold", 0)
        time.sleep(1.5)
    after = [g["term"] for g in leader.request("GET", "/v1/status").json()["groups"]]
    print(
        f"handover: all flushes hang for 700 ms: terms {terms} -> {after}, {len(load.writes)} "
        f"writes, {load.refusals} refused, slowest {ms(load.slowest(start - 0.2, start + 1))}"
    )
    load.check("all flushes hang for 700 ms")
    at_most("all flushes hang for 700 ms: refused writes", load.refusals, 0)
    at_most("all flushes hang for 700 ms: elections", sum(after) - sum(terms), 0)


@pytest.mark.tier(3)
def test_a_node_exits_if_a_flush_never_ends(cluster):
    """Checks that a node exits if a log commit never finishes, and that the other nodes keep
    serving."""
    node = cluster.followers()[0]
    shim = node.shim
    with OpenLoop(cluster, [n for n in cluster.nodes if n is not node]) as load:
        start = time.monotonic()
        shim.set("hold", 1)
        node.wait_exit(EXIT_STORAGE, timeout=60)
        elapsed = time.monotonic() - start
    shim.set("hold", 0)
    assert elapsed > 20 and "a log commit has not ended" in node.log_text(), elapsed
    load.check("a follower's flushes hang for good")
    node.start()
    cluster.wait_ready()
    cluster.wait_equal()
    print(
        f"handover: a follower's flushes hang for good: exit 4 after {elapsed:.1f} s; "
        f"{len(load.writes)} writes at the others, slowest {ms(load.slowest(start, start + 40))}"
    )
