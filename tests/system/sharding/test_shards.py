"""Tests sharded clusters: typical scenarios of /kvs, and six nodes that are killed under load.

Nodes whose links are cut have a network namespace of their own each.
"""

import contextlib
import random
import time

import pytest

from lib.cluster import cpu_us, wait_for
from lib.limits import at_most
from lib.namespaces import Network
from lib.shards import (
    CLIENTS,
    PROBES,
    SHARERS,
    TABLETS,
    Load,
    Partitions,
    Scanner,
    kill_each_second,
    wait_equal,
    write_all,
)

pytestmark = [pytest.mark.timing("default"), pytest.mark.private_network]

IDLE_SECONDS = 2


class Settings:
    kills = 12  # the number of nodes that are killed, one each second


@pytest.fixture(scope="module", autouse=True)
def network():
    """Six hosts. This also brings up the loopback device, which the other clusters use."""
    with contextlib.closing(Network(6)) as network:
        yield network


# ---- partitions of the /kvs API ----


def without_partition(store, partition):
    """Disconnects both nodes of a /kvs partition, checks that its keys are unavailable, and
    reconnects the nodes one by one."""
    away, (elsewhere, _) = store.partitions[partition], store.partitions[1 - partition]
    key = store.keys[partition][0]
    for node in away:
        store.network.pull(node.i)
    for method, fields in (("GET", {}), ("PUT", {"value": "lost"})):
        began = time.monotonic()
        status, response = elsewhere.ask_once(method, "/kvs", key=key, **fields)
        assert status in (503, 504), (method, response)
        at_most(
            f"both nodes of a partition cut off: {method} elsewhere, until its error",
            time.monotonic() - began,
            1,
            " s",
        )
    store.network.plug(away[0].i)
    began = time.monotonic()
    wait_for(
        lambda: elsewhere.ask_once("GET", "/kvs", key=key)[0] == 200,
        30,
        "a read through one of the two",
    )
    took = time.monotonic() - began
    at_most("one node of a partition connected again: until its keys are read", took, 5, " s")
    store.network.plug(away[1].i)
    store.wait_ready()
    # Give the key a known value, because a write during the outage may or may not have been
    # executed.
    store.put(elsewhere, key, "again")
    return took


def without_one(store, partition):
    """Checks that each node of a partition serves the writes it missed while disconnected, even
    after its partner is disconnected."""
    for gone, other in (store.partitions[partition], reversed(store.partitions[partition])):
        store.network.pull(gone.i)
        elsewhere = store.partitions[1 - partition][0]
        began = time.monotonic()
        for key in store.keys[partition]:
            store.put(elsewhere, key, f"without {gone.address}")
        at_most(
            "one node of a partition cut off: until all its keys are written elsewhere",
            time.monotonic() - began,
            2,
            " s",
        )
        store.network.plug(gone.i)
        began = time.monotonic()
        store.wait_ready()
        at_most(
            "one node of a partition connected again: until all nodes are ready",
            time.monotonic() - began,
            5,
            " s",
        )
        store.network.pull(other.i)
        for key in store.keys[partition]:
            store.expect(gone, key)
        store.network.plug(other.i)
        store.wait_ready()


@pytest.mark.tier(3)
def test_a_write_is_read_on_another_replica_at_once(network):
    with Partitions(network, 6, 3) as store:
        for partition, members in enumerate(store.partitions):
            for i, key in enumerate(store.keys[partition]):
                store.put(members[i % 3], key, f"second {i}")
                store.expect(members[(i + 1) % 3], key)


@pytest.mark.tier(3)
def test_a_partition_is_available_with_one_of_its_two_nodes(network):
    with Partitions(network, 4, 2) as store:
        times = []
        for partition in (0, 1):
            times.append(without_partition(store, partition))
            without_one(store, partition)
        print(
            f"shards: K=2: a partition read {max(times):.1f} s after one of its two nodes was "
            "back; each node of a partition can be cut off"
        )


# ---- nodes that die under load ----


def find_keys(cluster):
    """Returns one key of each tablet, taken from the tablets' logs."""
    found = {}
    for node in cluster.nodes:
        for group in node.request("GET", "/v1/status").json()["groups"][1:]:
            page = node.request("GET", f"/v1/log?group={group['group']}&from=1&limit=100").json()
            for block in page["blocks"]:
                if "key" in (block["operation"] or {}):
                    found[group["group"]] = block["operation"]["key"]
    assert len(found) == TABLETS
    return list(found.values())


def leave_each_dead(cluster, keys):
    """Kills each node in turn until every tablet has accepted a write without it. Returns the
    longest such wait."""
    slowest = 0
    for node in cluster.nodes:
        node.kill()
        began = time.monotonic()
        write_all(cluster, keys, f"without {node.address}")
        slowest = max(slowest, time.monotonic() - began)
        node.start()
        cluster.wait_ready()
    at_most(
        "three shards of two nodes, one node dead: until every tablet has taken a write",
        slowest,
        2,
        " s",
    )
    return slowest


def test_nothing_is_lost_while_nodes_are_killed(new_cluster, settings, seed):
    """Every key is linearizable, and no append with an Idempotency-Key is applied twice. Scans,
    whose pages span all tablets and come from any node, return each key that exists throughout
    once, in order."""
    kills = settings.kills
    cluster = new_cluster(6, ["--shards", "3"])
    write_all(cluster, PROBES, "first")
    slowest = leave_each_dead(cluster, find_keys(cluster))
    scanner = Scanner(cluster, seed, PROBES)
    with Load(cluster, CLIENTS, SHARERS, seed) as load:
        scanner.start()
        chooser = random.Random(seed)
        victims = [[chooser.choice(cluster.nodes)] for _ in range(kills)]
        kill_each_second(cluster, chooser, [*victims, cluster.nodes])
        scanner.stop_now.set()
        load.stop()
        cluster.nodes[0].patience = 20
        load.check(cluster.nodes[0])
    scanner.join(60)
    assert not scanner.is_alive() and not scanner.wrong, scanner.wrong[:3]
    wait_equal(cluster)
    print(
        "shards: 3 of two nodes: without any one node all tablets take writes within "
        f"{slowest:.1f} s; {CLIENTS + SHARERS} clients and {kills} nodes killed and started "
        f"again: {load.acked} writes acknowledged, none lost; {scanner.scans} scans complete; "
        f"{load.judged()}"
    )


# ---- the CPU cost of idle tablets ----


def is_flushed(cluster):
    return all(
        group["flushed"] == group["applied"]
        for node in cluster.nodes
        for group in node.request("GET", "/v1/status").json()["groups"]
    )


@pytest.mark.tier(3)
def test_idle_tablets_cost_little(new_cluster):
    """Measures the CPU time of three idle nodes with --replicas 2, where every node has a replica
    of every tablet."""
    cluster = new_cluster(3, ["--replicas", "2"])
    for node in cluster.nodes:
        assert len(node.request("GET", "/v1/status").json()["groups"]) == 1 + TABLETS, node.address
    wait_for(lambda: is_flushed(cluster), 30, "the first entries of all tablets in their tables")
    began, before = time.monotonic(), [cpu_us([node.process.pid]) for node in cluster.nodes]
    time.sleep(IDLE_SECONDS)
    spent = [cpu_us([node.process.pid]) - start for node, start in zip(cluster.nodes, before)]
    share = max(spent) / (time.monotonic() - began) / 1e4
    memory = max(node.rss_anon() for node in cluster.nodes) / 1e6
    at_most(f"a node with {TABLETS} idle tablets: its share of a core", share, 3, " %")
    at_most(f"a node with {TABLETS} idle tablets: its memory", memory, 12, " MB")
    print(
        f"shards: a node with {TABLETS} idle tablets takes {share:.1f} % of a core and "
        f"{memory:.1f} MB"
    )
