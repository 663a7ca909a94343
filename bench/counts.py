#!/usr/bin/env python3
"""Measures counts through etcd's API, directly after many writes and on a flushed table.

Each side is written as for compare.py, and is grpc or etcd. The load count is a Range of all keys
with count_only, and page is a Range of all keys with a limit of 10. Each has 1 and 16 clients.

Before each load, Trilith writes all keys in transactions, and overwrites as many at random. Large
values reduce these writes to what one memtable holds, whose size the script raises with
--flush-memory. The state "churned" is measured at once, and is repeated if a node has flushed since
the first of the writes. The state "flushed" is measured after the flush. The count must be exact
after each measurement.

etcd counts in its index in memory, so one measurement stands for both states. It is compacted and
gets the same writes before each round.

The table has the medians, and the ratios to the first side. "CPU" is the processor time of all
nodes for one request, in us.

Without sides: grpc. Run it from the build directory, or with builddir set.
"""

import argparse
import base64
import contextlib
import http.client
import json
import random
import signal
import statistics
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import compare

Side = compare.Grpc | compare.Etcd
Result = dict[str, float]
Results = dict[tuple[str, str, int], list[Result]]  # by state, load and side

LOADS = {f"{mode}{clients}": (mode, clients) for mode in ("count", "page") for clients in (1, 16)}
STATES = ("churned", "flushed")
WRITERS_COUNT = 8
TXN_KEYS_MAX = 125  # etcd accepts 128 operations in a transaction
TXN_BYTES_MAX = 512 * 1024
# By default a memtable is flushed at a random size between 16 and 32 MiB. With these options and
# ample memory, that size is at least 64 MiB.
MEMTABLE_OPTIONS = ("--flush-memory", "256MiB")
CHURN_BYTES_MAX = 32 * 1024 * 1024
ROW_OVERHEAD_BYTES = 144  # the memory of a row in a memtable, without its value
ATTEMPTS_MAX = 5


def key_of(number: int) -> str:
    """Returns a key of trilith-bench, encoded for the JSON gateway."""
    return base64.b64encode(f"bench/{number:010}".encode()).decode()


def post(address: str, call: str, body: str) -> Any:
    with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        connection.request("POST", f"/v3/kv/{call}", body)
        response = connection.getresponse()
        document = json.load(response)
        assert response.status == 200, (address, call, document)
        return document


def transactions(numbers: list[int], value_bytes: int) -> list[list[str]]:
    """Divides the keys into transactions. etcd requires that the keys of each differ."""
    size = max(1, min(TXN_KEYS_MAX, TXN_BYTES_MAX // value_bytes))
    groups = (dict.fromkeys(numbers[at : at + size]) for at in range(0, len(numbers), size))
    return [[key_of(number) for number in group] for group in groups]


def plan_churn(args: argparse.Namespace) -> list[list[str]]:
    """Returns the transactions that precede each churned measurement."""
    count = min(args.keys, CHURN_BYTES_MAX // 2 // (args.value_bytes + ROW_OVERHEAD_BYTES))
    generator = random.Random(1)
    written = sorted(generator.sample(range(args.keys), count))
    if args.shuffled:
        generator.shuffle(written)
    overwritten = [int(args.keys * generator.random() ** args.skew) for _ in range(count)]
    return transactions(written + overwritten, args.value_bytes)


def write(side: Side, planned: list[list[str]], value_bytes: int) -> None:
    address, value = side.leader(), base64.b64encode(b"v" * value_bytes).decode()

    def commit(keys: list[str]) -> None:
        puts = (f'{{"request_put":{{"key":"{key}","value":"{value}"}}}}' for key in keys)
        post(address, "txn", f'{{"success":[{",".join(puts)}]}}')

    with ThreadPoolExecutor(WRITERS_COUNT) as pool:
        list(pool.map(commit, planned))


def compact(side: compare.Etcd) -> None:
    """Drops the old revisions, which would slow etcd down from round to round."""
    address = side.leader()
    revision = post(address, "range", json.dumps({"key": key_of(0)}))["header"]["revision"]
    post(address, "compaction", json.dumps({"revision": revision, "physical": True}))


def flushes_count(side: compare.Grpc) -> int:
    return sum(int(node.metrics()["trilith_flushes_total"]) for node in side.cluster.nodes)


def measure(side: Side, load: str, args: argparse.Namespace) -> Result:
    """Runs a load, and then checks the count of its request."""
    mode, clients = LOADS[load]
    keys = args.range_keys or args.keys
    options = ("--mode", mode, "--connections", str(clients), "--keys", str(keys))
    result: Result = compare.ask([side], *options, "--seconds", str(args.seconds), settles=False)[0]

    request = {"key": key_of(0), "range_end": key_of(keys)}
    extent: dict[str, int] = {"count_only": True} if mode == "count" else {"limit": 10}
    count = int(post(side.leader(), "range", json.dumps({**request, **extent}))["count"])
    assert count == keys, f"{mode} has counted {count} of {keys} keys"
    return result


def measure_churned(
    side: compare.Grpc, load: str, churn: list[list[str]], args: argparse.Namespace
) -> Result:
    for _ in range(ATTEMPTS_MAX):
        before = flushes_count(side)
        write(side, churn, args.value_bytes)
        result = measure(side, load, args)
        if flushes_count(side) == before:
            return result
        print("a flush came too early, so the measurement is repeated", file=sys.stderr)
        side.settle()
    raise SystemExit("counts.py: a flush came during each attempt; try fewer --keys or --seconds")


def run_round(
    sides: list[Side], churn: list[list[str]], args: argparse.Namespace, results: Results
) -> None:
    for side in sides:
        if isinstance(side, compare.Etcd):
            compact(side)
            write(side, churn, args.value_bytes)

    for load in args.loads:
        for number, side in enumerate(sides):
            if isinstance(side, compare.Grpc):
                results["churned", load, number].append(measure_churned(side, load, churn, args))
        for side in sides:
            side.settle()
        for number, side in enumerate(sides):
            results["flushed", load, number].append(measure(side, load, args))
            if isinstance(side, compare.Etcd):
                results["churned", load, number].append(results["flushed", load, number][-1])


def print_table(args: argparse.Namespace, results: Results) -> None:
    print(f"| state | load | side | requests/s | ratio | CPU us | of each round |\n{'|---' * 7}|")
    for state in STATES:
        for load in args.loads:
            first = None
            for number, name in enumerate(args.sides):
                rounds = results[state, load, number]
                rate, cpu = (
                    statistics.median(r[f] for r in rounds) for f in ("ops_per_s", "cpu_us")
                )
                first = first or rate
                each = " ".join(f"{r['ops_per_s']:.0f}" for r in rounds)
                print(
                    f"| {state} | {load} | {name} | {rate:.0f} | {rate / first:.2f} "
                    f"| {cpu:.0f} | {each} |"
                )


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE", default=["grpc"])
    parser.add_argument(
        "--loads", type=lambda text: text.split(","), default=list(LOADS), help=",".join(LOADS)
    )
    parser.add_argument("--keys", type=int, default=60000, help="the number of keys (60000)")
    parser.add_argument("--range-keys", type=int, help="count only this many of the keys (all)")
    parser.add_argument("--value-bytes", type=int, default=100, help="the size of values (100)")
    parser.add_argument("--shuffled", action="store_true", help="write the keys in random order")
    parser.add_argument(
        "--skew", type=float, default=1, help="above 1, most overwrites go to the first keys (1)"
    )
    parser.add_argument("--rounds", type=int, default=3, help="the number of rounds (3)")
    parser.add_argument("--seconds", type=int, default=1, help="the length of each load (1)")
    args = parser.parse_args()
    if min(args.keys, args.value_bytes, args.skew, args.rounds, args.seconds) < 1:
        parser.error("the numbers must be at least 1")
    if not 0 <= (args.range_keys or 0) <= args.keys:
        parser.error("--range-keys must be between 1 and --keys")
    if not set(args.loads) <= set(LOADS):
        parser.error(f"a load is one of {', '.join(LOADS)}")
    if not all(name.startswith(("grpc", "etcd")) for name in args.sides):
        parser.error("a side is grpc or etcd")
    return args


def main() -> None:
    args = parse_arguments()
    churn = plan_churn(args)

    # A signal must also stop the servers that this script has started.
    for signal_number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(signal_number, compare.end)

    sides: list[Side] = []
    results: Results = defaultdict(list)
    with contextlib.ExitStack() as cleanup:
        for name in args.sides:
            kind, *options = name.split(",")
            options = [*MEMTABLE_OPTIONS, *options] if kind.startswith("grpc") else options
            side = compare.make_side(compare.LOOPBACK, ",".join([kind, *options]))
            sides.append(side)
            cleanup.callback(side.stop)
            side.start()
            write(side, transactions(list(range(args.keys)), args.value_bytes), args.value_bytes)
        for side in sides:
            side.settle()

        for _ in range(args.rounds):
            run_round(sides, churn, args, results)
    print_table(args, results)


if __name__ == "__main__":
    main()
