"""Checks that a node whose table is flushed slowly keeps its memory within bounds, loses nothing
and catches up.

Each flush of one node's table takes 2.5 s longer than it would, while 16 connections put values of
64 KiB and clients that remember what was acknowledged write beside them. RssAnon of every node is
sampled all the time. As leader, the node delays the writes, and stays within the same bound.
"""

import os
import threading
import time

import pytest

from lib.limits import at_least, at_most
from lib.load import Caller, Load
from lib.memory import FIXED_HEAP
from lib.shim import start_with_shims

MB = 1000 * 1000
RSS_ANON_MAX = 300 * MB
DELAY_US = 2_500_000
CATCH_UP_S = 120
CONNECTIONS = 16
VALUE_BYTES = 64 * 1024
# Each writer's interval between puts. Together they write 42 MB/s, or 12.6 GB of log in five
# minutes.
PERIOD_S = 0.025
KEYS = 200


class Settings:
    seconds = 8  # the duration of the load


class Memory(threading.Thread):
    """A thread that records the peak anonymous memory (RssAnon) of each node."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.cluster, self.stop_now = cluster, threading.Event()
        self.most = [0] * len(cluster.nodes)

    def run(self):
        while not self.stop_now.wait(0.2):
            for i, node in enumerate(self.cluster.nodes):
                self.most[i] = max(self.most[i], node.rss_anon())

    def stop(self):
        self.stop_now.set()
        self.join(10)
        return self.most


class Filler(Caller):
    """A client that overwrites a few keys with large values, at most once per PERIOD_S, and ignores
    errors."""

    def run(self):
        value = os.urandom(VALUE_BYTES)
        self.done = 0
        next_at = time.monotonic()
        while not self.stop_now.is_set():
            next_at = max(next_at + PERIOD_S, time.monotonic() - 1)
            time.sleep(max(0, next_at - time.monotonic()))
            key = self.random.randrange(KEYS)
            response = self.request("PUT", f"/v1/kv/large/{key}", value, {})
            self.done += response.status in (200, 201)


@pytest.mark.tier(3)
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_memory_stays_bounded_and_the_node_catches_up(new_cluster, request, settings, role):
    seconds = settings.seconds
    cluster = new_cluster(3, FIXED_HEAP, start=False)
    start_with_shims(cluster)
    node = cluster.leader() if role == "leader" else cluster.followers()[0]
    i = cluster.nodes.index(node)
    memory = Memory(cluster)
    memory.start()
    request.addfinalizer(memory.stop)
    with Load(cluster, clients=4) as load:
        node.shim.set("table_delay_us", DELAY_US)
        fillers = [Filler(cluster, 100 + n, 1) for n in range(CONNECTIONS)]
        for filler in fillers:
            filler.start()
            request.addfinalizer(filler.stop_now.set)
        time.sleep(seconds)
        for filler in fillers:
            filler.stop_now.set()
        for filler in fillers:
            filler.join(30)
        group = cluster.data_group(node)
        behind = group["commit"] - group["applied"]
        node.shim.set("table_delay_us", 0)
        load.stop()
    began = time.monotonic()
    cluster.wait_equal(CATCH_UP_S)
    caught_up = time.monotonic() - began
    load.check()
    most = memory.stop()
    assert all(n.running for n in cluster.nodes)
    done = sum(f.done for f in fillers)
    assert done > 0 and max(most) <= RSS_ANON_MAX, [m // MB for m in most]
    at_least(f"{role}'s table flushes slowly: puts of 64 KiB a second", done / seconds, 10)
    if role == "follower":
        at_least("follower's table flushes slowly: entries that wait at the end", behind, 1)
    at_most(f"{role}'s table flushes slowly: until all are equal", caught_up, 30, " s")
    print(
        f"slow_flush: {role}'s table flushes 2.5 s slower for {seconds} s: "
        f"{done} puts of 64 KiB, {load.acked} acknowledged beside them, none lost; "
        f"RssAnon at most {' '.join(str(m // MB) for m in most)} MB (it: {most[i] // MB}); "
        f"{behind} entries not applied at the end, caught up after {caught_up:.1f} s"
    )
