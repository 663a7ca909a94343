"""Overloads nodes whose flushes in place are slow, so that they enlarge their memtables and rebuild
their tables."""

import os
import signal

import pytest

from lib import bench
from lib.backups import expect, kill_all
from lib.cluster import wait_for
from lib.load import Load
from lib.shim import slow_pages


def wait_for_rebuilds(cluster):
    """Waits until each node has rebuilt another table."""

    def count(node):
        return node.metrics()["trilith_optional_rebuilds_total"]

    for node, before in [(node, count(node)) for node in cluster.nodes]:
        wait_for(lambda: count(node) > before, 60, "an optional rebuild", node)


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["plain", "shards"])
def test_jobs_end_while_their_tables_are_replaced(new_cluster, options):
    cluster = new_cluster(3, options, env=slow_pages())
    path = os.path.join(cluster.dir, "backup")
    with Load(cluster, clients=2, seed=1) as load:
        with bench.Load(cluster.nodes, rows=500, value_bytes=50_000):
            wait_for_rebuilds(cluster)
            expect(0, "Saved", cluster.nodes, "backup", path)
            expect(0, "", cluster.nodes, "scrub")
            wait_for_rebuilds(cluster)
            load.pause()
            kill_all(cluster)

        for node in cluster.nodes:
            assert "rebuil" not in node.log_text().replace(cluster.dir, ""), node.log
            node.start()
        cluster.wait_ready()
        load.check()
    expect(0, "", cluster.nodes, "verify", path)


def test_slow_flushes_enlarge_the_memtables(new_cluster):
    env = slow_pages(page_us=1000)
    del env["TRILITH_FLUSH_MEMORY"]
    [node] = new_cluster(1, env=env).nodes
    assert node.metrics()["trilith_large_memtables"] == 0

    with bench.Load([node], rows=2000, rate=1000, value_bytes=50_000):
        wait_for(lambda: node.metrics()["trilith_large_memtables"], 60, "large memtables", node)
    assert "event=memtables_grown" in node.log_text()
    node.kill()


def test_a_stop_abandons_a_slow_flush(new_cluster):
    """The whole flush would take 15 s."""
    cluster = new_cluster(1, env=slow_pages(page_us=3000) | {"TRILITH_FLUSH_MEMORY": "256MiB"})
    [node] = cluster.nodes
    value = bytes(100_000)
    for number in range(200):
        assert node.put(f"k{number}", value).status == 201
    assert node.kill(signal.SIGTERM) == 0

    node.start()
    cluster.wait_ready()
    group = cluster.data_group(node)
    assert group["flushed"] < group["applied"] - 1
    assert all(node.get(f"k{number}").body == value for number in range(200))
    node.kill()
