#!/usr/bin/env python3
"""Measures the verbs of lasting versions on three nodes, for a small and a large prefix.

Each key has two versions of 256 bytes. The table has the seconds that a command takes, as the median
of three runs. `compare.py trilith versioned` measures what a rule costs the puts.

Run it from the build directory, or with builddir set.
"""

import argparse
import functools
import os
import statistics
import sys
import time
from collections.abc import Callable

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.bench import fill
from lib.cluster import Cluster, run_trilith

RUNS = 3
PREFIX = "bench/"
VERBS = {
    "`history` of one key": ["history", f"{PREFIX}0000000000"],
    "`versions changes`, the newest 100": ["versions", "changes", PREFIX],
    "`export --versions`": ["export", "--versions", "--until", "now", "--prefix", PREFIX, "-"],
}


def seconds_of(cluster: Cluster, words: list[str]) -> float:
    began = time.monotonic()
    done = run_trilith(cluster.nodes, "--timeout", "600", *words, timeout=600)
    assert done.returncode == 0, (words, done.stderr)
    return time.monotonic() - began


def measure(keys: int, options: list[str]) -> dict[str, float]:
    with Cluster(3, options) as cluster:
        run: Callable[[list[str]], float] = functools.partial(seconds_of, cluster)
        fill(cluster.nodes[0], keys)
        figures = {"`versions keep`, once": run(["versions", "keep", PREFIX, "--count", "20"])}
        fill(cluster.nodes[0], keys, value_bytes=255)  # An equal value would be no new version.
        cluster.wait_flushed()
        for name, words in VERBS.items():
            figures[name] = statistics.median(run(words) for _ in range(RUNS))
        figures["`versions purge`, once"] = run(["versions", "purge", "--prefix", PREFIX, "--yes"])
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--keys", type=int, nargs="+", default=[100, 100_000])
    parser.add_argument("--shards", action="store_true", help="use a cluster with tablets")
    args = parser.parse_args()
    columns = [measure(keys, ["--shards", "1"] * args.shards) for keys in args.keys]
    print("| seconds | " + " | ".join(f"{keys:,} keys" for keys in args.keys) + " |")
    print("|---" * (1 + len(columns)) + "|")
    for name in columns[0]:
        print(f"| {name} | " + " | ".join(f"{column[name]:.3f}" for column in columns) + " |")


if __name__ == "__main__":
    main()
