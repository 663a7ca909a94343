#!/usr/bin/python3
"""Compares the CPU time of both interfaces of the library for Python with that of python3-etcd3.

    builddir=build bench/client_python.py [LOAD...]

Each library talks to the leader of three nodes of its own database. The table has the medians of
the client's CPU time, which includes all its threads. A ratio above 1 is better for Trilith.
"""

import argparse
import asyncio
import base64
import contextlib
import functools
import gc
import importlib
import itertools
import random
import statistics
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from compare import Etcd  # This also adds tests/system to the module path.
from lib.cluster import Cluster
from lib.needs import require

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients/python"))
import trilith  # noqa: E402

CALLS_COUNT = 200  # the gets, puts or transactions of a round
TXN_PUTS_MAX = 125  # etcd accepts 128 operations in a transaction
MESSAGE_BYTES_MAX = 64 << 20
VALUE = b"x" * 100


@dataclass(frozen=True)
class Load:
    name: str  # also the prefix of its keys
    method: str  # the method of the sides that runs it
    count: int
    value: bytes = VALUE

    @property
    def prefix(self) -> str:
        return f"{self.name}/"

    @functools.cached_property
    def keys(self) -> list[str]:
        return [f"{self.prefix}{number:06}" for number in range(self.count)]


RANDOM_BYTES = random.Random(1).randbytes(1_000_000)
LOADS = [
    Load("get", "get", CALLS_COUNT),
    Load("put", "put", CALLS_COUNT),
    Load("scan-5000", "scan", 5_000),
    Load("scan-50000", "scan", 50_000),
    Load("scan-large-binary", "scan", 10, RANDOM_BYTES),
    Load("scan-large-text", "scan", 10, base64.b64encode(RANDOM_BYTES)[:1_000_000]),
    Load("transact", "transact", CALLS_COUNT),
    Load("watch", "watch", 10_000),
]


class Blocking:
    """Each method runs a load, and returns the number of keys that it has handled."""

    def __init__(self, db: trilith.Client) -> None:
        self.db, self.since = db, ""

    def get(self, load: Load) -> int:
        return sum(self.db.get(key) == load.value for key in load.keys)

    def put(self, load: Load) -> int:
        return len([self.db.put(key, load.value) for key in load.keys])

    def scan(self, load: Load) -> int:
        return len({item.key: item.value for item in self.db.scan(prefix=load.prefix)})

    def transact(self, load: Load) -> int:
        def rewrite(key: str, t: trilith.Transaction) -> bool:
            t.put(key, value := t.get(key) or b"")
            return value == load.value

        return sum(self.db.transact(functools.partial(rewrite, key)) for key in load.keys)

    def watch(self, load: Load) -> int:
        with self.db.watch(prefix=load.prefix, since=self.since) as watch:
            return len({each.key: each.value for each in itertools.islice(watch, load.count)})


class Asyncio:
    def __init__(self, db: trilith.aio.Client) -> None:
        self.db, self.since = db, ""

    async def get(self, load: Load) -> int:
        return sum([await self.db.get(key) == load.value for key in load.keys])

    async def put(self, load: Load) -> int:
        return len([await self.db.put(key, load.value) for key in load.keys])

    async def scan(self, load: Load) -> int:
        return len({item.key: item.value async for item in self.db.scan(prefix=load.prefix)})

    async def transact(self, load: Load) -> int:
        async def rewrite(key: str, t: trilith.aio.Transaction) -> bool:
            t.put(key, value := await t.get(key) or b"")
            return value == load.value

        return sum([await self.db.transact(functools.partial(rewrite, key)) for key in load.keys])

    async def watch(self, load: Load) -> int:
        values = {}
        async with self.db.watch(prefix=load.prefix, since=self.since) as watch:
            async for change in watch:
                values[change.key] = change.value
                if len(values) == load.count:
                    break
        return len(values)


class Rival:
    def __init__(self, db: Any) -> None:
        self.db, self.since = db, 0

    def get(self, load: Load) -> int:
        return sum(self.db.get(key)[0] == load.value for key in load.keys)

    def put(self, load: Load) -> int:
        return len([self.db.put(key, load.value) for key in load.keys])

    def scan(self, load: Load) -> int:
        return len({item.key: value for value, item in self.db.get_prefix(load.prefix)})

    def transact(self, load: Load) -> int:
        def rewrite(key: str) -> bool:
            value, item = self.db.get(key)
            unchanged = self.db.transactions.mod(key) == item.mod_revision
            put = self.db.transactions.put(key, value)
            return bool(self.db.transaction([unchanged], [put], [])[0])

        return sum(map(rewrite, load.keys))

    def watch(self, load: Load) -> int:
        events, cancel = self.db.watch_prefix(load.prefix, start_revision=self.since + 1)
        count = len({each.key: each.value for each in itertools.islice(events, load.count)})
        cancel()
        return count


def fill(load: Load, ours: Blocking, concurrent: Asyncio, rival: Rival) -> None:
    """Writes the keys of the load. For a watch, each has a revision of its own."""
    ours.since = concurrent.since = ours.db.checkpoint()
    rival.since = rival.db.put("mark", b"").header.revision
    with contextlib.closing(ours.db.watch(prefix=load.prefix)):  # It makes the history grow.
        size = TXN_PUTS_MAX if load.method == "scan" and load.value == VALUE else 1
        for start in range(0, load.count, size):
            keys = load.keys[start : start + size]
            ours.db.txn(then=[trilith.txn.put(key, load.value) for key in keys])
            rival.db.transaction([], [rival.db.transactions.put(k, load.value) for k in keys], [])


def cpu_ms(run: Callable[[Load], int], load: Load) -> float:
    gc.collect()
    began = time.process_time()
    count = run(load)
    took = time.process_time() - began
    assert count == load.count, (load.name, count)
    return 1000 * took


def measure(
    load: Load, rounds: int, runner: asyncio.Runner, sides: tuple[Blocking, Asyncio, Rival]
) -> list[float]:
    """Returns the median of each side. They take turns, and the first round does not count."""
    fill(load, *sides)
    ours, concurrent, rival = (getattr(side, load.method) for side in sides)
    runs: list[Any] = [ours, lambda load: runner.run(concurrent(load)), rival]
    times = [[cpu_ms(run, load) for run in runs] for _ in range(1 + rounds)]
    return [statistics.median(column) for column in zip(*times[1:], strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [load.name for load in LOADS]
    parser.add_argument("loads", nargs="*", metavar="LOAD", help=", ".join(names))
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--etcd", help="the program, by default the one on the PATH")
    args = parser.parse_args()
    if unknown := set(args.loads) - set(names):
        parser.error(f"there is no load {min(unknown)}")
    require("py:etcd3")

    with contextlib.ExitStack() as stack:
        address = stack.enter_context(Cluster(3)).leader().address
        stack.callback((etcd := Etcd(args.etcd, [])).stop)
        etcd.start()
        host, port = etcd.leader().split(":")
        options = [("grpc.max_receive_message_length", MESSAGE_BYTES_MAX)]
        rival = importlib.import_module("etcd3").client(host, port, grpc_options=options)
        runner, concurrent = stack.enter_context(asyncio.Runner()), trilith.aio.connect(address)
        stack.callback(lambda: runner.run(concurrent.close()))
        ours = stack.enter_context(trilith.connect(address))
        sides = Blocking(ours), Asyncio(concurrent), Rival(rival)

        print("| load | keys | blocking, ms | asyncio, ms | etcd3, ms | ratio | ratio of asyncio |")
        print("|---|---|---|---|---|---|---|")
        for load in LOADS:
            if load.name in (args.loads or names):
                times = measure(load, args.rounds, runner, sides)
                figures = [*times, times[2] / times[0], times[2] / times[1]]
                cells = " | ".join(f"{figure:.1f}" for figure in figures)
                print(f"| {load.name} | {load.count} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
