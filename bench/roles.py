#!/usr/bin/env python3
"""Measures how the cost of creating roles and users grows with their number.

Each side is written as for compare.py, and is trilith, single or etcd. It starts empty, with
authentication, and gets --count roles with a permission each. Then it gets as many users with a
role each; a user is a token of Trilith. The same follows with ten times as many.

The changes go to the nodes in turn, through etcd's JSON gateway. Trilith responds only when all
members have reported a change. So with several nodes, a new role or user is begun every 10 ms,
without waiting for the last. `single` gets one change after the other, and shows their cost without
that of replication and waiting.

The table has the medians of the CPU time of all nodes, in ms. A round takes about half a minute for
each side.

Without sides: trilith. Run it from the build directory, or with builddir set.
"""

import argparse
import base64
import contextlib
import functools
import http.client
import json
import queue
import random
import signal
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import compare
from lib.cluster import cpu_us

GROWTH = 10
TIMEOUT_S = 60
PAUSE_S = 0.01
CLIENTS = 60
KINDS = ("roles", "users")

compare.KINDS["trilith"] = compare.KINDS["secured"]
compare.KINDS["single"] = functools.partial(compare.Trilith, count=1, secured=True)

Call = Callable[[str, dict[str, Any]], Any]


@contextlib.contextmanager
def administer(side: Any) -> Iterator[Call]:
    """Starts a side, and yields a function that makes a call of the auth API as root."""
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(side.stop)
        side.start()
        is_etcd = isinstance(side, compare.Etcd)
        headers = {} if is_etcd else side.cluster.headers
        idle: queue.Queue[http.client.HTTPConnection] = queue.Queue()
        for number in range(CLIENTS):
            if is_etcd:
                new = http.client.HTTPConnection(side.addresses[number % 3], timeout=TIMEOUT_S)
            else:
                new = side.cluster.nodes[number % len(side.addresses)].connection(TIMEOUT_S)
            cleanup.callback(new.close)
            new.connect()  # The handshakes are not measured.
            idle.put(new)

        def call(path: str, request: dict[str, Any]) -> Any:
            connection = idle.get()
            try:
                connection.request("POST", f"/v3/auth/{path}", json.dumps(request), headers)
                response = connection.getresponse()
                body = json.load(response)
            finally:
                idle.put(connection)
            assert response.status == 200, (path, body)
            return body

        if is_etcd:
            root = {"name": "root", "password": "bench"}
            call("user/add", root)
            call("user/grant", {"user": "root", "role": "root"})
            call("enable", {})
            headers["Authorization"] = call("authenticate", root)["token"]
        yield call


def add_role(call: Call, name: str) -> None:
    call("role/add", {"name": name})
    permission = {"permType": "READWRITE", "key": base64.b64encode(name.encode()).decode()}
    call("role/grant", {"name": name, "perm": permission})


def add_user(call: Call, name: str) -> None:
    # The hash of a password would take longer than everything else.
    call("user/add", {"name": name, "options": {"no_password": True}})
    call("user/grant", {"user": name, "role": name})


def measure(text: str, count: int) -> list[float]:
    """Returns the CPU time in ms for each of KINDS."""
    side = compare.make_side(compare.LOOPBACK, text)
    names = [f"name-{number}" for number in random.Random(1).sample(range(count), count)]
    figures = []
    with administer(side) as call, ThreadPoolExecutor(CLIENTS) as pool:
        for add in add_role, add_user:
            before_us = cpu_us(side.pids())
            changes = []
            for name in names:
                changes.append(pool.submit(add, call, name))
                if len(side.addresses) > 1:
                    time.sleep(PAUSE_S)
                else:
                    changes[-1].result()
            for change in changes:
                change.result()
            figures.append((cpu_us(side.pids()) - before_us) / 1000)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE", default=["trilith"])
    # A cluster has at most 1,000 tokens, and compare.py creates one of them.
    parser.add_argument("--count", type=int, default=99, help="the smaller number, up to 99 (99)")
    parser.add_argument("--rounds", type=int, default=1, help="the number of rounds (1)")
    args = parser.parse_args()
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, compare.end)  # This also stops the servers.

    counts = args.count, GROWTH * args.count
    columns = [f"{counts[0]} {kind} | {counts[1]} {kind} | growth" for kind in KINDS]
    print(f"| CPU ms | {' | '.join(columns)} |\n{'|---' * 7}|")
    for text in args.sides:
        cells = []
        small, large = ([measure(text, count) for _ in range(args.rounds)] for count in counts)
        for kind in range(len(KINDS)):
            few, many = (statistics.median(r[kind] for r in rounds) for rounds in (small, large))
            cells.append(f"{few:.0f} | {many:.0f} | {many / few:.1f}")
        print(f"| {text} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
