"""Checks that no write is acknowledged before a majority has flushed it. sync_shim.so counts and
delays the flushes."""

import threading

import pytest

from lib.cluster import Cluster, wait_for
from lib.server_process import EXIT_STORAGE
from lib.shim import start_with_shims


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, start=False) as cluster:
        start_with_shims(cluster)
        yield cluster


def test_a_majority_flushes_each_write(cluster):
    """Checks that at least two nodes flush their logs between the start of each write and its
    acknowledgment."""
    leader = cluster.leader()
    shims = [node.shim for node in cluster.nodes]
    for number in range(200):
        before = [s.get("commits") for s in shims]
        assert leader.put("counted", str(number)).status in (200, 201)
        flushed = sum(s.get("commits") > b for s, b in zip(shims, before))
        assert flushed >= 2, f"write {number} was acknowledged with {flushed} flushes"


def test_a_write_succeeds_while_one_follower_cannot_flush(cluster):
    leader, shim = cluster.leader(), cluster.followers()[0].shim
    shim.set("hold", 1)
    wait_for(
        lambda: leader.put("held", "x", repeats=False).status in (200, 201),
        5,
        "a write while a follower does not flush",
    )
    shim.set("hold", 0)


@pytest.mark.parametrize("blocks_leader", [False, True], ids=["followers", "leader_and_follower"])
def test_a_write_waits_while_two_nodes_cannot_flush(cluster, blocks_leader):
    leader = cluster.leader()
    rest = [node.shim for node in cluster.nodes if node is not leader]
    shims = [leader.shim, rest[0]] if blocks_leader else rest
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
    assert responses[0].status in (200, 201, 503, 504)
    cluster.wait_ready()


def test_a_failed_flush_ends_only_its_node(cluster):
    """Checks that a failed log flush makes the node exit with code 4, and that the other nodes keep
    serving."""
    cluster.wait_ready()
    leader = cluster.leader()
    leader.shim.set("fail", 1)
    try:
        leader.put("failed", "x", timeout=3)
    except OSError:
        pass
    leader.wait_exit(EXIT_STORAGE)
    assert "event=storage_failed" in leader.log_text()
    leader.shim.set("fail", 0)
    rest = [n for n in cluster.nodes if n is not leader]
    wait_for(lambda: rest[0].put("failed", "y").status in (200, 201), 20, "a write without it")
    leader.start()
    cluster.wait_ready()
    cluster.wait_equal()
    assert cluster.nodes[0].get("failed").body == b"y"
