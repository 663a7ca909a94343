#!/usr/bin/python3
"""Compares the client's CPU time for a put through the library for Python with the same request
through aiohttp.

    builddir=build bench/client_python.py

aiohttp has no blocking interface. Its blocking form here is the usual one: an event loop in another
thread.
"""

import argparse
import asyncio
import itertools
import os
import statistics
import sys
import threading
import time

import aiohttp

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..")
sys.path[:0] = [f"{ROOT}/clients/python", f"{ROOT}/tests/system"]

import trilith
from lib.cluster import Cluster

VALUE = b"x" * 256


def measure(address, rounds, count):
    """Returns the microseconds of CPU time per put in each round, for each kind of client."""
    loop, sequence = asyncio.new_event_loop(), itertools.count(1)
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def run(coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    async def open_session():
        return aiohttp.ClientSession()

    async def bare_put(key, value):
        headers = {"Idempotency-Key": "bare", "Trilith-Sequence": str(next(sequence))}
        async with session.put(
            f"http://{address}/v1/kv/{key}", data=value, headers=headers
        ) as response:
            await response.read()
            response.raise_for_status()

    async def repeat(put):
        for key in keys:
            await put(key, VALUE)

    keys = [f"bench/{i}" for i in range(count)]
    session = run(open_session())
    async_db, db = trilith.aio.connect(address), trilith.connect(address)
    kinds = {
        "aiohttp": lambda: run(repeat(bare_put)),
        "trilith.aio": lambda: run(repeat(async_db.put)),
        "blocking aiohttp": lambda: [run(bare_put(key, VALUE)) for key in keys],
        "trilith": lambda: [db.put(key, VALUE) for key in keys],
    }
    times = {name: [] for name in kinds}
    for _, (name, put_all) in itertools.product(range(rounds), kinds.items()):
        began = time.process_time()
        put_all()
        times[name].append((time.process_time() - began) / count * 1e6)
    run(session.close())
    run(async_db.close())
    db.close()
    return times


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--puts", type=int, default=400, help="puts of each kind in a round")
    args = parser.parse_args()
    with Cluster(1) as cluster:
        times = measure(cluster.view, args.rounds, args.puts)
    for ours, bare in (
        ("trilith.aio", "aiohttp"),
        ("trilith", "blocking aiohttp"),
        ("trilith", "aiohttp"),
    ):
        ratio = statistics.median(a / b for a, b in zip(times[ours], times[bare]))
        print(
            f"{ours}: {statistics.median(times[ours]):.0f} us, "
            f"{bare}: {statistics.median(times[bare]):.0f} us, median ratio {ratio:.2f}"
        )


if __name__ == "__main__":
    main()
