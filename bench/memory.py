#!/usr/bin/env python3
"""Measures the heap of a node after a fill, under a flood of puts, and after a rest.

Each side is written as for compare.py, and runs alone. It is filled with keys of 1 KiB, which 64
clients then overwrite. The heap is the anonymous resident memory of the side's largest process, so
it does not include the page cache.

Without sides: trilith, trilith,--shards,1, and etcd if it is installed. Run it from the build
directory, or with builddir set.
"""

import argparse
import concurrent.futures
import shutil
import signal
import time

import compare

SAMPLE_INTERVAL_S = 0.25
COLUMNS = ("puts/s", "after the fill", "highest under load", "end of the load", "after the rest")


def heap_mib(side):
    def of_process(pid):
        with open(f"/proc/{pid}/status") as status:
            return next(int(line.split()[1]) for line in status if line.startswith("RssAnon:"))

    return max(map(of_process, side.pids())) / 1024


def measure(side, args):
    """Returns the figures of a side that has been started, in the order of COLUMNS."""
    keys = ("--keys", str(args.keys), "--value-bytes", "1024")
    compare.ask([side], *keys, "--fill", settles=False)
    samples = [heap_mib(side)]

    options = (*keys, "--mode", "put", "--connections", "64", "--seconds", str(args.seconds))
    with concurrent.futures.ThreadPoolExecutor(1) as executor:
        load = executor.submit(compare.ask, [side], *options, settles=False)
        while concurrent.futures.wait([load], SAMPLE_INTERVAL_S).not_done:
            samples.append(heap_mib(side))
    rate = load.result()[0]["ops_per_s"]

    time.sleep(args.rest)
    return rate, samples[0], max(samples), samples[-1], heap_mib(side)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE")
    parser.add_argument("--keys", type=int, default=100000, help="the number of keys (100000)")
    parser.add_argument("--seconds", type=int, default=600, help="the length of the load (600)")
    parser.add_argument("--rest", type=int, default=60, help="the seconds without load (60)")
    args = parser.parse_args()
    names = args.sides or [
        "trilith",
        "trilith,--shards,1",
        *(["etcd"] * bool(shutil.which("etcd"))),
    ]

    # A signal must also stop the servers that this script has started.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, compare.end)

    print(f"| heap in MiB | {' | '.join(COLUMNS)} |\n{'|---' * (len(COLUMNS) + 1)}|")
    for name in names:
        side = compare.make_side(compare.LOOPBACK, name)
        try:
            side.start()
            figures = measure(side, args)
        finally:
            side.stop()
        print(f"| {name} | {' | '.join(f'{figure:.0f}' for figure in figures)} |", flush=True)


if __name__ == "__main__":
    main()
