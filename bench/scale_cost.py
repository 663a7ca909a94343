#!/usr/bin/env python3
"""Measures how the CPU time of a node depends on the size of a cluster with shards of three nodes.

  idle   The mean CPU time of an idle node among 72, compared with that among six.
  puts   The CPU time of the busiest node, divided by the puts of the whole cluster. Each shard has
         --clients connections and the same number of keys. The result for each size is the median
         of --rounds. --plot writes the curve as SVG. The target applies to the sizes for which the
         machine has one core per node: nodes that take turns on a core need more CPU time.
"""

import argparse
import os
import statistics
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.bench import bench_puts
from lib.cluster import Cluster, cpu_us
from lib.limits import at_most
from lib.scale import wait_leaders
from lib.standalone import prepare

IDLE_RATIO_MAX = 1.5
# With N shards, the busiest node's CPU time per put may be 1.25/N of that with one shard.
PUT_RATIO_MAX = 1.25
KEYS = 10000  # the number of keys per shard


def cluster_of(shards):
    return Cluster(3 * shards, ["--shards", str(shards)])


def idle_share(shards, seconds):
    """Returns the mean CPU usage of a node in an idle cluster, in percent of a core."""
    with cluster_of(shards) as cluster:
        wait_leaders(cluster)
        cluster.wait_flushed()
        # Wait until the cluster is idle: for ten seconds after a request, members exchange status
        # reports more often.
        time.sleep(12)
        pids = [node.process.pid for node in cluster.nodes]
        began, before = time.monotonic(), cpu_us(pids)
        time.sleep(seconds)
        return (cpu_us(pids) - before) / len(pids) / (time.monotonic() - began) / 1e4


def measure_idle(args):
    small, large = idle_share(2, args.seconds), idle_share(24, args.seconds)
    print(
        f"scale_cost: an idle node uses {small:.2f} % of a core among 6 nodes, "
        f"and {large:.2f} % among 72",
        flush=True,
    )
    at_most("CPU time of an idle node among 72, to that among 6", large / small, IDLE_RATIO_MAX)


def put_cost(shards, args):
    """Returns the busiest node's CPU time per put in microseconds, measured only while the load
    runs."""
    with cluster_of(shards) as cluster:
        wait_leaders(cluster)
        before = [cpu_us([node.process.pid]) for node in cluster.nodes]
        result = bench_puts(
            cluster, args.clients * shards, args.seconds, "--keys", str(KEYS * shards)
        )
        spent = [
            (cpu_us([node.process.pid]) - start) / result["responses"]
            for node, start in zip(cluster.nodes, before)
        ]
    assert result["failed"] == 0, result
    print(
        f"scale_cost: {shards} shards: {max(spent):.1f} µs of the busiest node for a put, "
        f"{sum(spent):.0f} µs of all nodes; {result['ops_per_s']:.0f} puts a second, "
        f"{result['forwarded']} forwarded; load average {os.getloadavg()[0]:.1f}",
        flush=True,
    )
    return max(spent)


def plot(ratios):
    """Returns an SVG image of the relative CPU cost of a put by the number of shards, with the
    curves 1/N and the target."""
    last = max(ratios)

    def x(shards):
        return round(60 + 540 * (shards - 1) / (last - 1), 1)

    def y(ratio):
        return round(300 - 200 * ratio, 1)

    def text(left, top, words, anchor="middle"):
        return f'<text x="{left}" y="{top}" text-anchor="{anchor}">{words}</text>'

    def line(points, style):
        pairs = " ".join(f"{left},{top}" for left, top in points)
        return f'<polyline points="{pairs}" fill="none" {style}/>'

    parts = [
        '<rect width="640" height="350" fill="white"/>',
        text(330, 340, "shards of three nodes (N)"),
        text(
            20,
            26,
            "CPU time of the busiest node for each put of the cluster, relative to one shard",
            "start",
        ),
    ]
    for ratio in (0, 0.25, 0.5, 0.75, 1, 1.25):
        parts += [
            line([(x(1), y(ratio)), (x(last), y(ratio))], 'stroke="#e4e4e4"'),
            text(50, y(ratio) + 4, f"{ratio:g}", "end"),
        ]
    parts += [text(x(shards), 320, shards) for shards in range(1, last + 1)]
    steps = [n / 8 for n in range(8, 8 * last + 1)]
    curves = (
        ("measured", ratios.items(), 'stroke="#1f62b4" stroke-width="2"'),
        (
            f"target: {PUT_RATIO_MAX}/N",
            [(n, PUT_RATIO_MAX / n) for n in steps],
            'stroke="#c2571a" stroke-dasharray="6 4"',
        ),
        ("even division: 1/N", [(n, 1 / n) for n in steps], 'stroke="#666" stroke-dasharray="2 3"'),
    )
    for row, (name, points, style) in enumerate(curves):
        top = 64 + 18 * row
        parts += [
            line([(x(n), y(ratio)) for n, ratio in points], style),
            line([(440, top), (470, top)], style),
            text(478, top + 4, name, "start"),
        ]
    parts += [
        f'<circle cx="{x(n)}" cy="{y(ratio)}" r="3.5" fill="#1f62b4"/>'
        for n, ratio in ratios.items()
    ]
    return "\n".join(
        [
            '<svg xmlns="http://www.w3.org/2000/svg" width="640" height="350" '
            'viewBox="0 0 640 350" font-family="sans-serif" font-size="13" fill="#222">',
            *parts,
            "</svg>\n",
        ]
    )


def measure_puts(args):
    rounds = [
        {shards: put_cost(shards, args) for shards in (1, *args.shards)} for _ in range(args.rounds)
    ]
    ratios = {
        shards: statistics.median(costs[shards] / costs[1] for costs in rounds)
        for shards in rounds[0]
    }
    print(
        "scale_cost: ratios to one shard: "
        + ", ".join(f"{ratios[n]:.3f} with {n}" for n in args.shards),
        flush=True,
    )
    for shards in args.shards:
        if 3 * shards > len(os.sched_getaffinity(0)):
            print(f"scale_cost: {shards} shards are not judged, because their nodes share cores")
            continue
        at_most(
            f"CPU time of the busiest node for a put with {shards} shards, to that with one",
            ratios[shards],
            PUT_RATIO_MAX / shards,
        )
    if args.plot:
        with open(args.plot, "w") as file:
            file.write(plot(ratios))


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", choices=["idle", "puts"])
    parser.add_argument(
        "--shards",
        type=lambda text: [int(n) for n in text.split(",")],
        default=[2, 3, 4, 6, 8],
        help="the sizes that are compared with one shard",
    )
    parser.add_argument("--clients", type=int, default=64)
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--plot")
    args = parser.parse_args()
    prepare()

    if args.only != "puts":
        measure_idle(args)
    if args.only != "idle":
        measure_puts(args)


if __name__ == "__main__":
    main()
