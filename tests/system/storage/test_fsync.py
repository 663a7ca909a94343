"""Checks that no write is acknowledged before a majority has flushed it. sync_shim.so counts and delays the flushes."""

import os
import threading
import time

from lib.cluster import Cluster, wait_for
from lib.shim import Shim


def counted(cluster, shims, writes=200):
    """Checks that at least two nodes flush their logs between the start of each write and its acknowledgment."""
    leader = cluster.leader()
    for number in range(writes):
        before = [s.get("commits") for s in shims]
        assert leader.put("counted", str(number)).status in (200, 201)
        flushed = sum(s.get("commits") > b for s, b in zip(shims, before))
        assert flushed >= 2, f"write {number} was acknowledged with {flushed} flushes"
    print(f"fsync: {writes} writes, each acknowledged after a flush on a majority")


def one_held(leader, shim):
    """Checks that a write is acknowledged while the flushes of one follower are blocked."""
    shim.set("hold", 1)
    wait_for(
        lambda: leader.put("held", "x", repeats=False).status in (200, 201),
        5,
        "a write while a follower does not flush",
    )
    shim.set("hold", 0)


def two_held(leader, shims):
    """Checks that a write is not acknowledged while the flushes of two of the three nodes are blocked."""
    done = threading.Event()
    responses = []

    def write():
        responses.append(leader.put("held", "x"))
        done.set()

    for shim in shims:
        shim.set("hold", 1)
    thread = threading.Thread(target=write)
    thread.start()
    waited = not done.wait(0.4)
    for shim in shims:
        shim.set("hold", 0)
    thread.join()
    assert waited, f"a write had a response without a flush on a majority: {responses}"
    assert responses[0].status in (200, 201, 503, 504), responses


def main():
    with Cluster(3, start=False) as cluster:
        shims = [Shim(os.path.join(cluster.dir, f"shim{i}")) for i in range(3)]
        for node, shim in zip(cluster.nodes, shims):
            node.start(env=shim.env)
        cluster.wait_ready()
        counted(cluster, shims)
        leader = cluster.leader()
        rest = [shim for node, shim in zip(cluster.nodes, shims) if node is not leader]
        one_held(leader, rest[0])
        two_held(leader, rest)
        cluster.wait_ready()
        leader = cluster.leader()
        i = cluster.nodes.index(leader)
        two_held(leader, [shims[i], shims[i - 1]])
        print(
            "fsync: one flush held up: acknowledged; two held up: not acknowledged until released"
        )
        fail_one(cluster, shims)


def fail_one(cluster, shims):
    """Checks that a failed log flush makes the node exit with code 4, and that the other nodes keep serving."""
    cluster.wait_ready()
    leader = cluster.leader()
    shims[cluster.nodes.index(leader)].set("fail", 1)
    try:
        leader.put("failed", "x", timeout=3)
    except OSError:
        pass
    assert leader.wait() == 4, leader.process.returncode
    assert "event=storage_failed" in leader.log_text()
    shims[cluster.nodes.index(leader)].set("fail", 0)
    rest = [n for n in cluster.nodes if n is not leader]
    wait_for(lambda: rest[0].put("failed", "y").status in (200, 201), 20, "a write without it")
    leader.start()
    cluster.wait_ready()
    cluster.wait_equal()
    assert cluster.nodes[0].get("failed").body == b"y"
    print("fsync: a failed flush ended the process with exit code 4; it came back and caught up")


if __name__ == "__main__":
    start = time.monotonic()
    main()
