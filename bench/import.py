#!/usr/bin/env python3
"""Measures `trilith import`, beside single puts of the same size from 64 clients.

Each side is written as for compare.py. A side with @BUILD also uses that build's command. In each
round, every side imports a file of new keys, and then the same file again, which writes nothing.
The table has the medians. "CPU" is the processor time for one new key, in us. etcd has no import,
so it only gets the puts.

Without sides: trilith and trilith,--shards,1. Run it from the build directory, or with builddir
set.
"""

import argparse
import contextlib
import json
import os
import resource
import signal
import statistics
import subprocess
import tempfile
import time

import compare
from lib.cluster import base_directory, cpu_us

COLUMNS = ("puts/s", "new keys/s", "CPU of the command", "CPU of the nodes", "unchanged keys/s")


def write_export(path, round_number, args):
    with open(path, "w") as file:
        for i in range(args.keys):
            value = os.urandom(args.value_bytes).hex()[: args.value_bytes]
            file.write(f'{{"key":"bench/import/{round_number}/{i:09}","value":"{value}"}}\n')
        file.write(f'{{"keys":{args.keys}}}\n')


def children_cpu_us():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e6


def run_import(side, path, outcome, keys):
    """Imports a file whose keys must all have this outcome. Returns the rate, and the CPU time of
    the command and of the nodes for a key."""
    cluster = side.cluster
    program = os.path.join(os.path.dirname(cluster.nodes[0].program), "trilith")
    credentials = ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
    command = [program, *credentials, "-e", side.leader(), "-o", "json", "import", path]

    own_us, nodes_us, began = children_cpu_us(), cpu_us(side.pids()), time.monotonic()
    counts = json.loads(subprocess.check_output(command))
    seconds, own_us = time.monotonic() - began, children_cpu_us() - own_us
    assert counts[outcome] == keys, (command, counts)
    side.settle()
    return keys / seconds, own_us / keys, (cpu_us(side.pids()) - nodes_us) / keys


def measure(side, path, args):
    """Returns the figures of one round, in the order of COLUMNS."""
    load = ("--mode", "put", "--connections", "64", "--seconds", str(args.seconds))
    sizes = ("--keys", str(args.keys), "--value-bytes", str(args.value_bytes))
    puts = compare.ask([side], *load, *sizes)[0]["ops_per_s"]
    if not isinstance(side, compare.Trilith):
        return (puts,)
    created = run_import(side, path, "created", args.keys)
    return puts, *created, run_import(side, path, "equal", args.keys)[0]


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE")
    parser.add_argument("--keys", type=int, default=50000, help="the keys of a file (50000)")
    parser.add_argument("--value-bytes", type=int, default=1024, help="the size of values (1024)")
    parser.add_argument("--rounds", type=int, default=3, help="the number of rounds (3)")
    parser.add_argument("--seconds", type=int, default=3, help="the length of the puts (3)")
    args = parser.parse_args()
    names = args.sides or ["trilith", "trilith,--shards,1"]

    # A signal must also stop the servers that this script has started.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, compare.end)

    sides, rounds = [], []
    with contextlib.ExitStack() as cleanup:
        path = cleanup.enter_context(tempfile.NamedTemporaryFile(dir=base_directory())).name
        for name in names:
            sides.append(compare.make_side(compare.LOOPBACK, name))
            cleanup.callback(sides[-1].stop)
            sides[-1].start()
        for number in range(args.rounds):
            write_export(path, number, args)
            rounds.append([measure(side, path, args) for side in sides])

    print(f"| | {' | '.join(COLUMNS)} |\n{'|---' * (len(COLUMNS) + 1)}|")
    for name, results in zip(names, zip(*rounds)):
        medians = map(statistics.median, zip(*results))
        cells = [f"{median:.{int(median < 100)}f}" for median in medians]
        print(f"| {name} | {' | '.join(cells + ['-'] * (len(COLUMNS) - len(cells)))} |")


if __name__ == "__main__":
    main()
