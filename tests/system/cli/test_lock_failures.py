"""Tests `trilith watch`, `trilith lease` and `trilith lock` while nodes and clients fail."""

import contextlib
import json
import os
import random
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.balancer import Balancer
from lib.client_cluster import SLEEPER, ClientCluster, events_of, is_gone, queue_of
from lib.cluster import program, run_trilith, wait_for
from lib.old_version import PREVIOUS_RELEASE, build_old

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster():
    with ClientCluster(3) as cluster:
        yield cluster


def test_watch_misses_no_change_when_nodes_fail(cluster):
    watch = cluster.start("watch", "n")
    watch.line(0)
    writer = cluster.spawn(
        program("tests/system/client_load"), cluster.view, "n", stdin=subprocess.PIPE
    )

    def advance():
        count = len(watch.lines)
        watch.until(lambda: len(watch.lines) > count + 50, "more changes")

    # Each node is made the leader and killed in turn, so the watch loses its node at least once.
    for node in cluster.nodes:
        advance()
        wait_for(
            lambda: cluster.leader() is node
            or run_trilith(cluster.nodes, "leader", "transfer", node.address).returncode == 0,
            20,
            "the transfer",
        )
        node.kill()
        advance()
        cluster.restart(node)
    # Isolate the node that now serves the watch. The node must end the watch, so that the client
    # moves on.
    cluster.set_links(cluster.nodes[0], "fail")
    advance()
    cluster.set_links(cluster.nodes[0], "fix")
    writer.process.stdin.close()
    writer.end(0)
    last = int(cluster.run("incr", "n", "--by", "1000000"))
    watch.until(
        lambda: any(int(e["value"]) >= last for e in events_of(watch.lines[-5:])), "the last change"
    )
    events = events_of(watch.lines)
    assert [e["version"] for e in events] == list(range(1, len(events) + 1))


def test_lock_never_has_two_holders(cluster, seed):
    check_one_holder(cluster, seed, [program("trilith")])


@pytest.mark.tier(3)
@pytest.mark.needs("history")
@pytest.mark.parametrize("options", [(), ("--shards", "1")], ids=["plain", "shards"])
def test_waiters_of_the_previous_release_share_the_order_and_the_lock(options, seed):
    programs = [program("trilith"), os.path.join(build_old(PREVIOUS_RELEASE), "trilith")]
    with ClientCluster(3, *options) as cluster:
        cluster.run("put", "k", "")
        waiters = []
        for number in 0, 1, 1, 0, 0, 1, 0:
            words = "lock", "k", "--ttl", "60", "--", "printenv", "TRILITH_FENCE"
            waiters.append(cluster.spawn(programs[number], *words))
            wait_for(lambda: len(queue_of(cluster, "k")) == len(waiters), 20, "the entry")
        cluster.run("del", "k")
        fences = [int(waiter.line(0)) for waiter in waiters]
        assert fences == sorted(fences)
        check_one_holder(cluster, seed, programs)


def check_one_holder(cluster, seed, programs):
    """Checks that no two commands ever run under the same lock at once. Each command also takes a
    flock(1), which detects an overlap."""
    chance = random.Random(seed)
    fences, overlaps = f"{cluster.dir}/fences", f"{cluster.dir}/overlaps"
    open(fences, "w").close()
    script = (
        f"exec 9>>{fences}; flock -n 9 || echo >>{overlaps}; echo $TRILITH_FENCE $0 >&9; "
        f'trap "" TERM; sleep 0.05; while [ -e {cluster.dir}/hold ]; do '
        f"[ -e {cluster.dir}/held.$0 ] || touch {cluster.dir}/held.$0; sleep 0.05; done"
    )
    holders, is_over = {}, threading.Event()

    def contend(number):
        endpoints = [
            node.address for node in cluster.nodes[number % 3 :] + cluster.nodes[: number % 3]
        ]
        while not is_over.is_set():
            name = f"{number}-{time.monotonic_ns()}"
            words = ["lock", "the/lock", "--ttl", "2", "--", "sh", "-c", script, name]
            holders[name] = cluster.spawn(
                programs[number % len(programs)], "-e", ",".join(endpoints), *words
            )
            while holders[name].process.poll() is None and not is_over.wait(0.02):
                pass

    def entries():
        with open(fences) as file:
            return [line.split() for line in file]

    def advance(more=3):
        count = len(entries())
        wait_for(lambda: len(entries()) >= count + more, 20, "more holders")

    @contextlib.contextmanager
    def held():
        """Yields the process that holds the lock, and keeps its command running during the `with`
        block."""
        open(f"{cluster.dir}/hold", "w").close()
        wait_for(lambda: os.path.exists(f"{cluster.dir}/held.{entries()[-1][1]}"), 20, "a holder")
        yield holders[entries()[-1][1]].process
        os.unlink(f"{cluster.dir}/hold")

    def kill_node():
        node = chance.choice([cluster.leader(), chance.choice(cluster.nodes)])
        node.kill()
        advance()
        cluster.restart(node)

    def cut_off_leader():
        node = cluster.leader()
        with held():
            cluster.set_links(node, "fail")
        advance()
        cluster.set_links(node, "fix")

    def signal_holder(number):
        with held() as process:
            fence = entries()[-1][0]
            process.send_signal(number)
            wait_for(
                lambda: entries()[-1][0] != fence or process.returncode not in (None, -number),
                20,
                "the next holder",
            )
        process.send_signal(signal.SIGCONT)

    faults = [
        kill_node,
        kill_node,
        cut_off_leader,
        lambda: signal_holder(signal.SIGKILL),
        lambda: signal_holder(signal.SIGSTOP),
    ]
    chance.shuffle(faults)
    with ThreadPoolExecutor(8) as pool:
        contenders = [pool.submit(contend, number) for number in range(8)]
        try:
            for fault in faults:
                advance()
                fault()
            advance()
        finally:
            is_over.set()
    for contender in contenders:
        contender.result()
    tokens = [int(entry[0]) for entry in entries()]
    assert not os.path.exists(overlaps) and tokens == sorted(set(tokens))


def test_holder_renews_through_another_node(cluster):
    """Checks that a lock's holder renews its lease through another node in time when its first node
    stops responding."""
    leader = cluster.leader()
    first, second = (node for node in cluster.nodes if node is not leader)
    words = ["lock", "k", "--ttl", "9", "--timeout", "600", "--", "cat"]
    holder = cluster.start("-e", f"{first.address},{second.address}", *words, stdin=subprocess.PIPE)
    print("running", file=holder.process.stdin, flush=True)
    holder.line(0)
    first.pause()
    assert leader.put("clock?ttl=8", b"").status == 201
    wait_for(lambda: leader.get("clock").status == 404, 20, "the key to expire")
    holder.process.stdin.close()
    holder.end(0)
    assert not holder.errors and leader.get("k").status == 404, holder.errors


def test_watch_ends_when_its_position_is_compacted():
    with ClientCluster(1, "--history", "32MiB") as cluster:
        node = cluster.nodes[0]
        watch = cluster.start("watch")
        watch.line(0)
        watch.process.send_signal(signal.SIGSTOP)
        # The restart forces the watch to resume from a position that is no longer in the history.
        node.kill()
        cluster.restart(node)
        for _ in range(24):
            assert node.put("filler", b"x" * 1000000).status in (200, 201)
        watch.process.send_signal(signal.SIGCONT)
        watch.end(1, "compacted")


def test_locks_and_leases_outlast_a_hanging_node_behind_a_balancer(cluster):
    """Checks that clients behind a load balancer keep their locks and leases when the node that
    serves them hangs."""
    with Balancer(cluster.followers()[:1]) as balancer:
        [stopped], leader = balancer.nodes, cluster.leader()
        at = ("-e", balancer.address)
        lease = cluster.run("lease", "grant", "--ttl", "9")
        keeper = cluster.start(*at, "lease", "keep", lease, "--timeout", "600")
        holder = cluster.start(*at, "lock", "k", "--ttl", "9", "--timeout", "600", "--", *SLEEPER)
        pid = holder.pids()[0]

        def operations():
            return cluster.run(
                "-e", leader.address, "-o", "table", "log", "show", "--limit", "1000"
            )

        wait_for(lambda: "renew" in operations(), 20, "the first renewal of the lease")
        stopped.pause()
        balancer.nodes = [leader]
        cluster.run("-e", leader.address, "put", "clock", "", "--ttl", "9")
        for words in (["incr", "n"], ["watch", "n", "--since", "0", "--limit", "1"]):
            with Balancer([stopped, leader, leader]) as other:
                cluster.run("-e", other.address, *words)
        wait_for(
            lambda: leader.get("clock").status == 404, 30, "a later key with the same TTL to expire"
        )
        assert not is_gone(pid) and not holder.errors and not keeper.errors, (
            holder.errors,
            keeper.errors,
        )
        assert leader.get("k").status == 200
        assert leader.request("GET", f"/v1/leases/{lease}").status == 200
        assert leader.get("n").body == b"1"


def test_watch_does_not_resume_in_another_cluster():
    """Checks that a watch does not silently resume in a new cluster at the same address, even if
    that cluster has a higher revision."""
    with ClientCluster(1) as cluster:
        node = cluster.nodes[0]
        for i in range(5):
            node.put(f"config/old{i}", "")
        watch = cluster.start("watch")
        since = json.loads(watch.line(0))["position"]
        watch.process.send_signal(signal.SIGSTOP)
        node.kill()
        node.empty()
        cluster.restart(node)
        for i in range(6):
            node.put(f"config/new{i}", "")
        watch.process.send_signal(signal.SIGCONT)
        watch.end(1, "wrong_cluster")
        assert not events_of(watch.lines), watch.lines
        cluster.run("watch", "--since", since, code=1, message="wrong_cluster")


@pytest.mark.tier(3)
def test_locks_work_while_idempotency_records_are_full():
    """Checks that locks and leases still work while requests with an Idempotency-Key have used up
    their share of the idempotency records."""
    with ClientCluster(1, "--idempotency-records", "256") as cluster:
        node = cluster.nodes[0]

        def is_full():
            return (
                node.put("flood", "", {"Idempotency-Key": str(time.monotonic_ns())}).status == 429
            )

        def renewals_count():
            return cluster.run("-o", "table", "log", "show", "--limit", "1000").count("touch")

        holder = cluster.start("lock", "old", "--ttl", "18", "--", *SLEEPER)
        holder.line(0)
        assert any(is_full() for _ in range(256))
        count = renewals_count()
        assert cluster.run("lock", "new", "--", "echo", "mine") == "mine"
        cluster.run("get", "new", code=3)
        assert cluster.run("shell", input="incr 'n'\n" * 50).split() == [
            str(i + 1) for i in range(50)
        ]
        bench = cluster.spawn(
            program("trilith-bench"), "-t", node.address, "-c", "4", "--fill", "--keys", "300"
        )
        bench.end(0)
        assert json.loads(bench.line(0))["ok"] == 300
        assert cluster.run("scan", "--count", "bench/") == "300"
        holder.until(lambda: is_full() and renewals_count() >= count + 2, "two renewals")
        holder.process.terminate()
        holder.end(128 + signal.SIGTERM)
        assert not holder.errors, holder.errors
        cluster.run("get", "old", code=3)
