#!/usr/bin/env python3
"""Measures random puts of 64 clients to large, aged tables on cloud volumes.

Each side is written as for compare.py, but the sides run one after the other, because together they
would not fit into the page cache. A side writes all keys, and overwrites as many random keys. Then
each node's volume gets its limits, and the puts are measured after a warm-up.

etcd is compacted after every 900,000 puts, which causes most of its random writes. It is measured
over whole cycles of that length. The other sides are measured for --seconds.

--imitate N imitates tables that are N times as large. It divides the size of Trilith's flushes and
the length of etcd's cycles by N, so that as few puts share a page as in the larger table.

Without sides: etcd, and trilith without and with --gap-filling. Run it as root from the build
directory, or with builddir set.
"""

import argparse
import contextlib
import json
import os
import signal
import threading
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import compare
from lib import volumes
from lib.memory import Cgroup

SIDES = ["etcd", "trilith", "trilith,--gap-filling"]
CYCLE_PUTS = 900_000
FLUSH_MIB = 256  # the default of --flush-memory
Figures = dict[str, Any]


def compact(side: compare.Etcd, revision: int) -> None:
    body = json.dumps({"revision": revision}).encode()
    request = urllib.request.Request(f"http://{side.addresses[0]}/v3/kv/compaction", body)
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60).close()


@contextlib.contextmanager
def compacted(side: compare.Etcd, cycle_puts: int) -> Iterator[None]:
    """Compacts etcd after each cycle. Raises an error at the end if that has failed."""
    has_ended, has_finished = threading.Event(), threading.Event()

    def follow() -> None:
        due = cycle_puts
        while not has_ended.wait(0.2):
            revision = int(side.status(side.addresses[0], 60)["header"]["revision"])
            if revision >= due:
                compact(side, revision)
                due += cycle_puts
        has_finished.set()

    thread = threading.Thread(target=follow)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
    assert has_finished.is_set(), "a compaction has failed"


def limit_memory(side: compare.Trilith, mib: int, cleanup: contextlib.ExitStack) -> None:
    """Restarts each node in a cgroup, and with an empty page cache, so that the limit covers it."""
    for node in side.cluster.nodes:
        node.kill(signal.SIGTERM)
        node.wrapper = [*cleanup.enter_context(Cgroup(node.port, mib << 20)).wrapper, *node.wrapper]
        for path in Path(node.dir).glob("*/data.mdb"):
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    volumes.start_all(side.cluster)


def measure(name: str, args: argparse.Namespace) -> list[Figures]:
    """Returns the figures of a side for each distribution of the keys."""
    machines = compare.Machines(0, "volume", pins_files=not args.memory)
    keys = ("--keys", str(args.keys), "--value-bytes", str(args.value_bytes))
    cycle_puts = CYCLE_PUTS // args.imitate
    if not name.startswith("etcd") and args.imitate > 1:
        name += f",--flush-memory,{FLUSH_MIB // args.imitate}MiB"

    skews: list[list[str]] = [[], ["--skewed"]] if args.skewed else [[]]
    results = []
    with contextlib.ExitStack() as cgroups, machines.cleanup as cleanup:
        side = compare.make_side(machines, name)
        cleanup.callback(side.stop)
        if isinstance(side, compare.Etcd):
            side.start()
            cleanup.enter_context(compacted(side, cycle_puts))
            compare.ask([side], *keys, "--connections", "256", "--fill")
            compare.ask([side], *keys, "--connections", "256", "--requests", str(args.keys))
            length = ("--requests", str(args.cycles * cycle_puts))
        else:
            side.start(aged=(args.keys, args.value_bytes))
            if args.memory:
                limit_memory(side, args.memory, cgroups)
            length = ("--seconds", str(args.seconds))
        for disk in side.disks:
            disk.limit()

        for seed, skew in enumerate(skews, start=2):
            for part, step in enumerate([("--seconds", str(args.warm_up)), length]):
                options = (*keys, *skew, *step, "--seed", str(2 * seed + part))
                [result] = compare.ask([side], *options, is_limited=True, settles=False)
            results.append(result | {"file_bytes": file_bytes(side)})
    return results


def file_bytes(side: Any) -> int:
    """Returns the size of the tables of the first node."""
    top = Path(side.disks[0].dir)
    paths = [*top.glob("data/kv.*/data.mdb"), *top.glob("*/member/snap/db")]
    return sum(path.stat().st_size for path in paths)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE", default=SIDES)
    parser.add_argument("--keys", type=int, default=1_500_000, help="the number of keys (1500000)")
    parser.add_argument("--value-bytes", type=int, default=1024, help="the size of values (1024)")
    parser.add_argument("--imitate", type=int, default=1, choices=(1, 2, 4, 8, 16))
    parser.add_argument("--skewed", action="store_true", help="then also measure skewed keys")
    parser.add_argument("--warm-up", type=int, default=45, metavar="SECONDS", help="(45)")
    parser.add_argument("--seconds", type=int, default=90, help="the time for Trilith (90)")
    parser.add_argument("--cycles", type=int, default=1, help="the cycles for etcd (1)")
    parser.add_argument("--memory", type=int, metavar="MIB", help="limit each node of Trilith")
    parser.add_argument("--file-system", choices=("ext4", "xfs", "btrfs"), default="ext4")
    args = parser.parse_args()
    volumes.Volume.file_system = args.file_system

    # A signal must also stop the servers that this script has started.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, compare.end)

    print("| | puts/s | ratio | p99 ms | p99.9 ms | writes/put | KiB/put | file MiB | failed |")
    print("|---" * 9 + "|")
    first: list[Figures] = []
    for name in args.sides:
        results = measure(name, args)
        first = first or results
        for label, r, base in zip((name, f"{name}, skewed"), results, first, strict=False):
            print(
                f"| {label} | {r['ops_per_s']:.0f} | {r['ops_per_s'] / base['ops_per_s']:.2f} "
                f"| {r['p99_us'] / 1000:.0f} | {r['p999_us'] / 1000:.0f} | {r['writes']:.2f} "
                f"| {r['written_bytes'] / 1024:.1f} | {r['file_bytes'] >> 20} | {r['failed']} |",
                flush=True,
            )


if __name__ == "__main__":
    main()
