"""Tests that a node returns its memory to the kernel after a load."""

import glob
import os

from lib.bench import run_bench
from lib.cluster import is_sanitized, wait_for

MIB = 1 << 20


def data_file_times(node):
    paths = glob.glob(os.path.join(glob.escape(node.dir), "*", "data.mdb"))
    assert len(paths) == 3, paths  # the log and two tables
    return {path: os.stat(path).st_mtime_ns for path in paths}


def is_flushed(node):
    groups = node.request("GET", "/v1/status").json()["groups"]
    return all(group["flushed"] == group["applied"] for group in groups)


def test_an_idle_node_returns_its_memory_and_writes_nothing(new_cluster):
    """The load leaves about 20 MiB each of page buffers, memtable chunks and log entries. The node
    has no peers and gets no requests in the end, so only its own timer wakes it."""
    cluster = new_cluster(1, ["--history", "16MiB"])
    node = cluster.nodes[0]
    limit = node.rss_anon() + (16 + 10) * MIB
    run_bench(cluster, "--fill", "--keys", 6000, "--value-bytes", 3500)
    wait_for(lambda: is_flushed(node), 30, "the flush of group 0", node)
    times = data_file_times(node)
    if not is_sanitized():  # a sanitizer has its own malloc
        wait_for(lambda: node.rss_anon() < limit, 60, "the memory to return", node)
    assert data_file_times(node) == times
