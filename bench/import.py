#!/usr/bin/env python3
"""Measures `trilith import`, beside single puts of the same size from 64 clients.

Each side is written as for compare.py. A side with @BUILD also uses that build's command. In each
round, every side imports a file of new keys, and then the same file again, which writes nothing.
The table has the medians. "CPU" is the processor time for one new key, in us. etcd has no import,
so it only gets the puts.

With --growth, each side instead starts empty, and imports one file of --keys scattered keys. Then
it does the same with ten times as many. The table has the CPU time in seconds, which for the nodes
includes their last flush. etcd gets the rows in the order of the file, as JSON transactions of 128
puts. One round with --keys 100000 --value-bytes 100 takes about a minute for each side.

Without sides: trilith and trilith,--shards,1. Run it from the build directory, or with builddir
set.
"""

import argparse
import base64
import contextlib
import http.client
import itertools
import json
import os
import random
import resource
import signal
import statistics
import subprocess
import tempfile
import time

import compare
from lib.cluster import base_directory, cpu_us
from lib.old_version import wait_equal
from lib.secured import stop

COLUMNS = ("puts/s", "new keys/s", "CPU of the command", "CPU of the nodes", "unchanged keys/s")
GROWTH = 10
ETCD_TXN_PUTS = 128


def write_export(path, round_number, keys, args):
    numbers = list(range(keys))
    if args.scattered or args.growth:
        random.Random(round_number).shuffle(numbers)
    with open(path, "w") as file:
        for i in numbers:
            value = os.urandom(args.value_bytes).hex()[: args.value_bytes]
            file.write(f'{{"key":"bench/import/{round_number}/{i:09}","value":"{value}"}}\n')
        file.write(f'{{"keys":{keys}}}\n')


def children_cpu_us():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e6


def run_import(side, path, outcome, keys):
    """Imports a file whose keys must all have this outcome. Returns the seconds that have
    passed, and the CPU time of the command in us."""
    cluster = side.cluster
    program = os.path.join(os.path.dirname(cluster.nodes[0].program), "trilith")
    credentials = ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
    command = [program, *credentials, "-e", side.leader(), "-o", "json", "import", path]

    own_us, began = children_cpu_us(), time.monotonic()
    counts = json.loads(subprocess.check_output(command))
    seconds, own_us = time.monotonic() - began, children_cpu_us() - own_us
    assert counts[outcome] == keys, (command, counts)
    return seconds, own_us


def measure_import(side, path, outcome, keys):
    """Returns the rate of run_import(), and the CPU time of the command and of the nodes for a
    key."""
    nodes_us = cpu_us(side.pids())
    seconds, own_us = run_import(side, path, outcome, keys)
    side.settle()
    return keys / seconds, own_us / keys, (cpu_us(side.pids()) - nodes_us) / keys


def measure(side, path, args):
    """Returns the figures of one round, in the order of COLUMNS."""
    load = ("--mode", "put", "--connections", "64", "--seconds", str(args.seconds))
    sizes = ("--keys", str(args.keys), "--value-bytes", str(args.value_bytes))
    puts = compare.ask([side], *load, *sizes)[0]["ops_per_s"]
    if not isinstance(side, compare.Trilith):
        return (puts,)
    created = measure_import(side, path, "created", args.keys)
    return puts, *created, measure_import(side, path, "equal", args.keys)[0]


def put_into_etcd(side, path, keys):
    """Writes the rows of an export through etcd's gateway."""

    def put_of(line):
        row = {name: base64.b64encode(s.encode()).decode() for name, s in json.loads(line).items()}
        return {"request_put": row}

    connection = http.client.HTTPConnection(side.leader(), timeout=60)
    with open(path) as file, contextlib.closing(connection):
        puts = map(put_of, itertools.islice(file, keys))
        while batch := list(itertools.islice(puts, ETCD_TXN_PUTS)):
            connection.request("POST", "/v3/kv/txn", json.dumps({"success": batch}))
            response = connection.getresponse()
            body = response.read()
            assert response.status == 200, body


def measure_empty_side(name, path, keys):
    """Imports a file into new nodes. Returns the CPU seconds of the command and of the nodes."""
    side = compare.make_side(compare.LOOPBACK, name)
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(side.stop)
        side.start()
        started_us = cpu_us(side.pids())
        if not isinstance(side, compare.Trilith):
            put_into_etcd(side, path, keys)
            return 0, (cpu_us(side.pids()) - started_us) / 1e6

        _, own_us = run_import(side, path, "created", keys)
        wait_equal(side.cluster)
        # A node flushes when it stops. Waiting for a flush would add the cost of idle nodes.
        reaped_us = children_cpu_us()
        stop(*side.cluster.nodes)
        return own_us / 1e6, (children_cpu_us() - reaped_us - started_us) / 1e6


def compare_growth(names, path, args):
    sizes = args.keys, GROWTH * args.keys
    results = {(name, keys): [] for name in names for keys in sizes}
    for number, keys in itertools.product(range(args.rounds), sizes):
        write_export(path, number, keys, args)
        for name in names:
            results[name, keys].append(measure_empty_side(name, path, keys))

    columns = [f"{part}, {keys:,} keys" for keys in sizes for part in ("command", "nodes")]
    print(f"| CPU seconds | {' | '.join(columns)} | growth of the sum |\n{'|---' * 6}|")
    for name in names:
        small, large = (list(map(statistics.median, zip(*results[name, keys]))) for keys in sizes)
        cells = [f"{seconds:.2f}" if seconds else "-" for seconds in small + large]
        print(f"| {name} | {' | '.join(cells)} | {sum(large) / sum(small):.1f} |")


def compare_rates(names, path, args):
    sides, rounds = [], []
    with contextlib.ExitStack() as cleanup:
        for name in names:
            sides.append(compare.make_side(compare.LOOPBACK, name))
            cleanup.callback(sides[-1].stop)
            sides[-1].start()
        for number in range(args.rounds):
            write_export(path, number, args.keys, args)
            rounds.append([measure(side, path, args) for side in sides])

    print(f"| | {' | '.join(COLUMNS)} |\n{'|---' * (len(COLUMNS) + 1)}|")
    for name, results in zip(names, zip(*rounds)):
        medians = map(statistics.median, zip(*results))
        cells = [f"{median:.{int(median < 100)}f}" for median in medians]
        print(f"| {name} | {' | '.join(cells + ['-'] * (len(COLUMNS) - len(cells)))} |")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE")
    parser.add_argument("--keys", type=int, default=50000, help="the keys of a file (50000)")
    parser.add_argument("--value-bytes", type=int, default=1024, help="the size of values (1024)")
    parser.add_argument("--rounds", type=int, default=3, help="the number of rounds (3)")
    parser.add_argument("--seconds", type=int, default=3, help="the length of the puts (3)")
    parser.add_argument("--scattered", action="store_true", help="shuffle the rows of each file")
    parser.add_argument("--growth", action="store_true", help="compare two sizes, as said above")
    args = parser.parse_args()
    names = args.sides or ["trilith", "trilith,--shards,1"]

    # A signal must also stop the servers that this script has started.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, compare.end)

    with tempfile.NamedTemporaryFile(dir=base_directory()) as file:
        (compare_growth if args.growth else compare_rates)(names, file.name, args)


if __name__ == "__main__":
    main()
