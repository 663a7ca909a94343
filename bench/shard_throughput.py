#!/usr/bin/env python3
"""Measures clusters with three nodes for each shard, with trilith-bench and 512 requests in flight.

The CPU time of the busiest node for a request predicts the rate on separate machines. It includes
the flushes of the tables. Ratios are to the first row; 0 shards are three nodes with one Raft
group.
"""

import argparse
import os
import signal
import sys

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.bench import run_bench  # noqa: E402
from lib.cluster import Cluster, cpu_us  # noqa: E402


def bench(cluster, *arguments):
    """Runs trilith-bench, and returns its result together with the CPU time per request of all
    nodes and of the busiest node."""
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
                load = ["--mode", mode, "--connections", 512, "--seconds", args.seconds]
                r = bench(cluster, *options, *load)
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
    parser.add_argument("--seconds", type=int, default=12, help="the duration of each measurement")
    parser.add_argument("--shards", default="1,2,3,5", metavar="N,...")
    parser.add_argument("--keys", type=int, default=100000)
    parser.add_argument("--no-routing", action="store_true")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    measure(parser.parse_args())


if __name__ == "__main__":
    main()
