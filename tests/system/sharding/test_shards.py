"""Tests sharded clusters: typical scenarios of /kvs, and six nodes that are killed under load.

shards.py [--seed S] [--kills N] [--throughput SECONDS [--shards N,...] [--keys N] [--no-routing]]

Nodes whose links are cut have a network namespace of their own each.

- Four nodes with K=2: without both nodes of a partition a request for one of its keys fails soon; with one of the two
  it succeeds again. What is written while one node is cut off is there when that node is back and the other one is
  cut off.
- Six nodes with K=3: what is written on one replica is read on another one at once.
- Six nodes with three shards of two: each node in turn is dead until every tablet has taken a write without it. Then
  32 clients write, and a node is killed and restarted each second; in the end all of them at once. Every key is
  linearizable, nothing acknowledged is lost, and no append with an Idempotency-Key is there twice. Scans, whose pages
  span all tablets and come from any node, return each key that exists throughout once, in order.

- Three nodes with K=2 have a replica of each tablet. The test measures the cost of an idle node.

With --throughput, clusters with three nodes for each shard are measured instead, with trilith-bench and 512 requests in
flight. The CPU time of the busiest node for a request predicts the rate on separate machines. It includes the flushes of the
tables. Ratios are to the first row; 0 shards are three nodes with one Raft group.
"""

import argparse
import random
import time

from lib.bench import run_bench
from lib.cluster import Cluster, cpu_us, wait_for
from lib.limits import at_most
from lib.namespaces import Network, enter
from lib.shards import (
    CLIENTS,
    KVS_KEYS,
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

IDLE_SECONDS = 2


# ---- partitions of the /kvs API ----


def without_partition(store, partition):
    """Disconnects both nodes of a /kvs partition, checks that its keys are unavailable, and reconnects the nodes one by
    one."""
    away, (elsewhere, _) = store.partitions[partition], store.partitions[1 - partition]
    key = store.keys[partition][0]
    for node in away:
        store.network.pull(node.i)
    for method, fields in (("GET", {}), ("PUT", {"value": "lost"})):
        began = time.monotonic()
        status, response = elsewhere.ask_once(method, "/kvs", key=key, **fields)
        assert status in (503, 504), (method, status, response)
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
    # Give the key a known value, because a write during the outage may or may not have been executed.
    store.put(elsewhere, key, "again")
    return took


def without_one(store, partition):
    """Checks that each node of a partition serves the writes it missed while disconnected, even after its partner is
    disconnected."""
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


def two_partitions(network):
    with Partitions(network, 4, 2) as store:
        times = []
        for partition in (0, 1):
            times.append(without_partition(store, partition))
            without_one(store, partition)
        print(
            f"shards: K=2: a partition read {max(times):.1f} s after one of its two nodes was back; each node of a "
            f"partition can be cut off",
            flush=True,
        )


def read_on_other_replicas(network):
    with Partitions(network, 6, 3) as store:
        for partition, members in enumerate(store.partitions):
            for i, key in enumerate(store.keys[partition]):
                store.put(members[i % 3], key, f"second {i}")
                store.expect(members[(i + 1) % 3], key)
    print(
        f"shards: K=3: {KVS_KEYS} keys written on one replica and read on another one at once",
        flush=True,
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
    assert len(found) == TABLETS, found
    return list(found.values())


def leave_each_dead(cluster, keys):
    """Kills each node in turn until every tablet has accepted a write without it. Returns the longest such wait."""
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


def storm(seed, kills):
    with Cluster(6, ["--shards", "3"]) as cluster:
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
            f"shards: 3 of two nodes: without any one node all tablets take writes within {slowest:.1f} s; "
            f"{CLIENTS + SHARERS} clients and {kills} nodes killed and started again: {load.acked} writes "
            f"acknowledged, none lost; {scanner.scans} scans complete; {load.judged()}"
        )


# ---- the CPU cost of idle tablets ----


def is_flushed(cluster):
    return all(
        group["flushed"] == group["applied"]
        for node in cluster.nodes
        for group in node.request("GET", "/v1/status").json()["groups"]
    )


def idle():
    """Measures the CPU time of three idle nodes with --replicas 2, where every node has a replica of every tablet."""
    with Cluster(3, ["--replicas", "2"]) as cluster:
        for node in cluster.nodes:
            assert (
                len(node.request("GET", "/v1/status").json()["groups"]) == 1 + TABLETS
            ), node.address
        wait_for(
            lambda: is_flushed(cluster), 30, "the first entries of all tablets in their tables"
        )
        began, before = time.monotonic(), [cpu_us([node.process.pid]) for node in cluster.nodes]
        time.sleep(IDLE_SECONDS)
        spent = [cpu_us([node.process.pid]) - start for node, start in zip(cluster.nodes, before)]
        share = max(spent) / (time.monotonic() - began) / 1e4
        memory = max(node.rss_anon() for node in cluster.nodes) / 1e6
    at_most(f"a node with {TABLETS} idle tablets: its share of a core", share, 3, " %")
    at_most(f"a node with {TABLETS} idle tablets: its memory", memory, 12, " MB")
    print(
        f"shards: a node with {TABLETS} idle tablets takes {share:.1f} % of a core and {memory:.1f} MB",
        flush=True,
    )


# ---- measuring throughput ----


def bench(cluster, *arguments):
    """Runs trilith-bench, and returns its result together with the CPU time per request of all nodes and of the busiest
    node."""
    if cluster.options:
        cluster.wait_preferred_leaders()
    before = [cpu_us([node.process.pid]) for node in cluster.nodes]
    result = run_bench(cluster, *arguments)
    spent = [
        (cpu_us([node.process.pid]) - start) / result["responses"]
        for node, start in zip(cluster.nodes, before)
    ]
    return {**result, "all_us": sum(spent), "busiest_us": max(spent)}


def measure(args):
    head = ["shards", "nodes"]
    for mode in ("put", "get"):
        head += [
            f"{mode}s/s",
            "forwarded",
            f"CPU of all nodes for a {mode}",
            "of the busiest node",
            "ratio",
        ]
    print(f"| {' | '.join(head)} |\n{'|---' * len(head)}|")
    options = ["--keys", args.keys, *(["--no-routing"] if args.no_routing else [])]
    first = {}
    for shards in map(int, args.shards.split(",")):
        with Cluster(3 * max(shards, 1), ["--shards", str(shards)] if shards else []) as cluster:
            run_bench(cluster, *options, "--fill")
            cells = [str(shards or "none"), str(len(cluster.nodes))]
            for mode in ("put", "get"):
                r = bench(
                    cluster,
                    *options,
                    "--mode",
                    mode,
                    "--connections",
                    512,
                    "--seconds",
                    args.throughput,
                )
                cells += [
                    f"{r['ops_per_s']:.0f}",
                    f"{100 * r['forwarded'] / r['responses']:.1f} %",
                    f"{r['all_us']:.1f} µs",
                    f"{r['busiest_us']:.1f} µs",
                    f"{r['busiest_us'] / first.setdefault(mode, r['busiest_us']):.2f}",
                ]
        print(f"| {' | '.join(cells)} |", flush=True)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--kills", type=int, default=12)
    parser.add_argument("--throughput", type=int, metavar="SECONDS", help="of each measurement")
    parser.add_argument("--shards", default="1,2,3,5", metavar="N,...", help="with --throughput")
    parser.add_argument("--keys", type=int, default=100000, help="with --throughput")
    parser.add_argument("--no-routing", action="store_true", help="with --throughput")
    args = parser.parse_args()
    if args.throughput:
        measure(args)
        return
    enter()
    print(f"shards: seed {args.seed}", flush=True)
    network = Network(6)
    two_partitions(network)
    read_on_other_replicas(network)
    idle()
    storm(args.seed, args.kills)
    network.close()


if __name__ == "__main__":
    main()
