#!/usr/bin/env python3
"""Measures how puts and gets rise with the number of shards, each of which has three nodes.

With --share, each node may use only that share of a core, which imitates a machine for each node.
The rates are then divided by the share. That needs root. Without it, the CPU time of the busiest
node for a request predicts the rate on separate machines. It includes the flushes of the tables.

Each build is measured with its own trilith-bench. Ratios are to the build's first row; 0 shards are
three nodes with one Raft group. The lone reader has one get in flight, and its nodes have no limit.
"""

import argparse
import contextlib
import json
import math
import os
import signal
import subprocess
import sys
from typing import Any

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import BUILD, Cluster, cpu_us  # noqa: E402
from lib.cpu_quota import cpu_quota  # noqa: E402

QUOTA_US = 1000  # the least that the kernel accepts, which gives the shortest period
NODES_PER_SHARD = 3
LONE_SECONDS = 2
CONNECTIONS_MAX = 1000  # the limit of one trilith-bench
SUMMED = ("ops_per_s", "responses", "failed", "forwarded", "by_followers")

Result = dict[str, Any]


def bench(cluster: Cluster, build: str, connections: int, *arguments: object) -> Result:
    """Runs as many of the build's load generators as the connections need. Returns the sums of
    their counts and rates, and the first one's latencies."""
    count = math.ceil(connections / CONNECTIONS_MAX)
    command = [f"{build}/trilith-bench", "--targets", cluster.view, *map(str, arguments)]
    command += ["--connections", str(connections // count)]
    with contextlib.ExitStack() as stack:
        processes = []
        for seed in range(1, count + 1):
            process = subprocess.Popen([*command, "--seed", str(seed)], stdout=subprocess.PIPE)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        results: list[Result] = [json.loads(each.communicate()[0]) for each in processes]
    sums = {name: sum(result.get(name, 0) for result in results) for name in SUMMED}
    if sums["failed"]:
        print(f"{sums['failed']} requests have failed: {arguments}", file=sys.stderr)
    return results[0] | sums


def measure_load(
    cluster: Cluster, build: str, share: float | None, connections: int, *arguments: object
) -> Result:
    """Returns the result of a load with its scaled `rate`, and with the CPU time for a request of
    all nodes and of the busiest node."""
    if cluster.options:
        cluster.wait_preferred_leaders()
    pids = [node.process.pid for node in cluster.nodes]
    before = [cpu_us([pid]) for pid in pids]
    with contextlib.ExitStack() as stack:
        for pid in pids if share else ():
            stack.enter_context(cpu_quota(pid, QUOTA_US, round(QUOTA_US / (share or 1))))
        result = bench(cluster, build, connections, *arguments)
    if not share:
        cluster.wait_flushed()
    spent = [(cpu_us([pid]) - start) / result["responses"] for pid, start in zip(pids, before)]
    rate = result["ops_per_s"] / (share or 1)
    return {**result, "rate": rate, "all_us": sum(spent), "busiest_us": max(spent)}


def measure_cluster(build: str, shards: int, args: argparse.Namespace) -> dict[str, Result]:
    """Returns the results of the lone reader, of gets and of puts, in a new cluster."""
    options = ["--shards", str(shards)] if shards else []
    with Cluster(NODES_PER_SHARD * max(shards, 1), options, start=False) as cluster:
        for node in cluster.nodes:
            node.program = f"{build}/trilithd"
            node.start()
        cluster.wait_ready()
        if shards:
            cluster.wait_preferred_leaders()
        common = ["--keys", args.keys, *(["--no-routing"] if args.no_routing else [])]
        bench(cluster, build, CONNECTIONS_MAX, *common, "--fill")
        if not args.share:
            cluster.wait_flushed()

        lone = ["--mode", "get", "--seconds", LONE_SECONDS]
        results = {"lone": bench(cluster, build, 1, *common, *lone)}
        connections = args.connections * max(shards, 1)
        for mode in ("get", "put"):
            load = [*common, "--mode", mode, "--seconds", args.seconds]
            results[mode] = measure_load(cluster, build, args.share, connections, *load)
    return results


def print_row(cells: list[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def measure(args: argparse.Namespace) -> None:
    head = ["shards", "build"]
    for mode in ("put", "get"):
        head += [f"{mode}s/s", "ratio", f"CPU of all nodes for a {mode}", "of the busiest node"]
    head += ["gets forwarded", "by followers", "median of a lone reader"]
    print_row(head)
    print_row(["---"] * len(head))

    first: dict[str, dict[str, Result]] = {}
    for shards in args.shards:
        for build in args.builds:
            results = measure_cluster(os.path.abspath(build), shards, args)
            cells = [str(shards or "none"), build]
            for mode in ("put", "get"):
                result, base = results[mode], first.setdefault(build, results)[mode]
                cells += [f"{result['rate']:,.0f}", f"{result['rate'] / base['rate']:.2f}"]
                cells += [f"{result['all_us']:.1f} µs", f"{result['busiest_us']:.1f} µs"]
            gets = results["get"]
            for name in ("forwarded", "by_followers"):
                cells.append(f"{100 * gets[name] / gets['responses']:.1f} %")
            print_row([*cells, f"{results['lone']['p50_us']} µs"])


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("builds", nargs="*", default=[BUILD], help="directories with the programs")
    parser.add_argument("--seconds", type=int, default=5, help="the duration of each measurement")
    parser.add_argument(
        "--shards",
        type=lambda text: [int(word) for word in text.split(",")],
        default=[1, 2, 4, 8],
        metavar="N,...",
    )
    parser.add_argument("--share", type=float, help="each node's share of a core, such as 0.04")
    parser.add_argument(
        "--connections", type=int, default=250, help="requests in flight for each shard"
    )
    parser.add_argument("--keys", type=int, default=20000)
    parser.add_argument("--no-routing", action="store_true")
    args = parser.parse_args()

    nodes_count, cores_count = NODES_PER_SHARD * max(1, *args.shards), len(os.sched_getaffinity(0))
    share_max = min(1, (cores_count - 1) / nodes_count)
    if args.share is not None and not 0.001 <= args.share <= share_max:
        parser.error(f"--share must be 0.001 to {share_max:.3f}, to leave a core for the load")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    measure(args)


if __name__ == "__main__":
    main()
