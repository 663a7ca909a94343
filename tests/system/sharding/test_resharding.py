"""Changes the number of shards under load: while nodes are killed, and with many rows."""

import json
import os
import random
import re
import statistics
import time

import pytest

from lib import shards
from lib.bench import Load as Bench, fill
from lib.cluster import wait_for
from lib.limits import at_least, at_most
from lib.load import Caller
from lib.scale import view_of

pytestmark = [pytest.mark.timing("default"), pytest.mark.private_network]

PATH = "/key-value-store-shard"
# The request timeout in seconds, which exceeds the minute that a node may take to respond to a
# reshard request.
TIMEOUT = 70
VALUE_BYTES = 256
CHANGES = 7  # the number of reshards to measure, each of which takes only a few seconds


class Settings:
    kills = 8  # the number of nodes that are killed, one each second
    rows = 200_000  # the number of rows in the measurement


# ---- resharding under load ----


class Resharder(Caller):
    """A client that keeps switching the cluster between three shards and two."""

    def __init__(self, cluster, seed):
        super().__init__(cluster, 0, seed)
        self.times, self.wrong = {3: [], 2: []}, []

    def run(self):
        while not self.stop_now.is_set() and not self.wrong:
            for count, times in self.times.items():
                began = time.monotonic()
                while not self.is_done(count) and not self.wrong:
                    pass
                times.append(time.monotonic() - began)

    def is_done(self, count):
        response = self.request("PUT", f"{PATH}/reshard", json.dumps({"shard-count": count}), {})
        if response.status not in (None, 200, 503, 504):
            self.wrong.append(f"reshard to {count}: {response}")
        return response.status == 200


def find_holders(cluster):
    """Returns the addresses of each Raft group's replicas according to its leader, or None while a
    tablet is moving."""
    holders = {}
    for node in cluster.nodes:
        for group in node.request("GET", "/v1/cluster").json()["groups"]:
            if group["leader"] != node.address:
                continue
            # Learners indicate a replica move, except in the membership group (group 0), which has
            # permanent learners in a cluster of more than seven members.
            if (group["learners"] and group["group"] > 0) or "outgoing" in group:
                return None
            holders[group["group"]] = {*group["voters"], *group["learners"]}
    return holders if len(holders) == shards.TABLETS + 1 else None


def tables_of(node):
    """Returns the tables in the node's data directory, and the tables that its process has open."""
    opened = set()
    for name in os.listdir(f"/proc/{node.process.pid}/fd"):
        try:
            opened.update(
                re.findall(r"/(kv\.\d+\.\d+)/", os.readlink(f"/proc/{node.process.pid}/fd/{name}"))
            )
        except FileNotFoundError:  # The descriptor was closed after /proc was listed.
            pass
    return sorted(name for name in os.listdir(node.dir) if name.startswith("kv.")), sorted(opened)


def wait_tidy(cluster):
    """Waits until each node has tables for exactly the tablets that it replicates."""
    wrong = {}

    def is_tidy():
        wrong.clear()
        holders = find_holders(cluster)
        if holders is None:
            return False
        for node in cluster.nodes:
            kept, opened = tables_of(node)
            held = sorted(group for group, nodes in holders.items() if node.address in nodes)
            if kept != opened or sorted(int(name.split(".")[1]) for name in kept) != held:
                wrong[node.address] = (held, kept, opened)
        return not wrong

    try:
        wait_for(is_tidy, 60, "the files of replicas that were given up to go")
    except AssertionError as error:
        raise AssertionError(f"{error}: {wrong}") from None


def settle(cluster, count):
    """Reshards, and waits for the end. A request waits only for a minute, so it is repeated as long
    as the placement changes, for at most ten minutes."""
    node = cluster.nodes[0]
    body = json.dumps({"shard-count": count})
    for _ in range(10):
        epoch = view_of(node)["placement_epoch"]
        response = node.request("PUT", f"{PATH}/reshard", body, timeout=TIMEOUT)
        if response.status == 200:
            return
        assert response.json() == {"message": "Still under way"}, response
        assert view_of(node)["placement_epoch"] > epoch, "no replica has moved for a minute"
    pytest.fail("the placement still changes after ten minutes")


@pytest.mark.tier(3)
def test_nothing_is_lost_while_shards_change_and_nodes_are_killed(new_cluster, settings, seed):
    """Every key is linearizable, and no append with an Idempotency-Key is applied twice. In the end
    no node has a file of a replica that was moved away."""
    kills = settings.kills
    cluster = new_cluster(8, ["--shards", "2"])
    shards.write_all(cluster, shards.PROBES, "first")
    chooser, resharder = random.Random(seed), Resharder(cluster, seed)
    scanner = shards.Scanner(cluster, seed, shards.PROBES)
    with shards.Load(cluster, shards.CLIENTS, shards.SHARERS, seed) as load:
        scanner.start()
        resharder.start()
        shards.kill_each_second(
            cluster, chooser, [[chooser.choice(cluster.nodes)] for _ in range(kills)]
        )
        resharder.stop_now.set()
        resharder.join(120)
        assert not resharder.is_alive() and not resharder.wrong, resharder.wrong
        now = time.monotonic()
        wait_for(
            lambda: min(c.acked_at or 0 for c in load.clients) > now,
            30,
            "a write of each client",
        )
        scanner.stop_now.set()
        load.stop()
    scanner.join(60)
    assert not scanner.is_alive() and not scanner.wrong, scanner.wrong[:3]
    gap = max(c.longest_gap for c in load.clients)
    at_most(
        "shards change and a node is killed each second: a client's longest time without a write",
        gap,
        3,
        " s",
    )
    cluster.nodes[0].patience = 20
    load.check(cluster.nodes[0])
    # Reshard once more, because a node that was dead during the last reshard belongs to no shard.
    settle(cluster, 2)
    wait_tidy(cluster)
    shards.wait_equal(cluster, len(cluster.nodes) // 2)
    print(
        f"resharding: eight nodes, {shards.CLIENTS + shards.SHARERS} clients, and {kills} nodes "
        f"killed and started again: 2 to 3 shards and back {len(resharder.times[2])} times, "
        f"within {max(resharder.times[3]):.1f} and {max(resharder.times[2]):.1f} s; {load.acked} "
        f"writes acknowledged, none lost, the longest gap {gap:.1f} s; {scanner.scans} scans "
        f"complete; {load.judged()}"
    )


# ---- measuring a reshard with many rows ----


def count(cluster, metric):
    return sum(node.metrics()[metric] for node in cluster.nodes)


def measure_rates(cluster, run):
    """Calls run(), and returns the writes per second and snapshot bytes per second during the call,
    and its duration."""
    metrics = 'trilith_writes_total{outcome="ok"}', "trilith_snapshot_bytes_sent_total"
    began, before = time.monotonic(), [count(cluster, metric) for metric in metrics]
    run()
    took = time.monotonic() - began
    writes, copied = (
        (count(cluster, metric) - former) / took for metric, former in zip(metrics, before)
    )
    return writes, copied, took


def measure_change(cluster, rows):
    """Reshards from two shards to three under load. Returns the copy rate in MB/s, and the write
    rate as a percentage of the earlier rate."""
    settle(cluster, 2)
    wait_tidy(cluster)
    with Bench(cluster.nodes, rows):
        time.sleep(5)  # Let the load reach its steady state, which includes table flushes.
        before, _, _ = measure_rates(cluster, lambda: time.sleep(5))
        during, copied, took = measure_rates(cluster, lambda: settle(cluster, 3))
    wait_tidy(cluster)
    kept = 100 * during / before
    print(
        f"resharding: {rows} rows of {VALUE_BYTES} bytes, 2 to 3 shards after {took:.1f} s: "
        f"{copied * took / 1e6:.0f} MB copied, {copied / 1e6:.0f} MB/s; "
        f"writes/s before {before:.0f}, during {during:.0f}, {kept:.0f} %"
    )
    return copied / 1e6, kept


@pytest.mark.tier(3)
def test_many_rows_are_copied_while_clients_write(new_cluster, settings):
    rows = settings.rows
    # With a short log, a new replica gets its rows in a snapshot, as those of large tables do.
    cluster = new_cluster(6, ["--shards", "2", "--log-retain", "1MiB"])
    fill(cluster.nodes[0], rows, connections=512)
    copied, kept = map(
        statistics.median, zip(*[measure_change(cluster, rows) for _ in range(CHANGES)])
    )
    shards.wait_equal(cluster)
    print(f"resharding: medians of {CHANGES} changes: {copied:.0f} MB/s, {kept:.0f} %")
    at_least(f"{rows} rows, 2 to 3 shards: copied", copied, 25, " MB/s")
    at_least("writes/s while rows are copied, of those before", kept, 35, " %")
