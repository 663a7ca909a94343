"""The driver for Python. Its first argument is the column: python, asyncio or http."""

import asyncio
import contextlib
import functools
import importlib
import itertools
import os
import ssl
import sys
import urllib.parse
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from client_drivers.plain import Connection, Gateway, Plain
from client_drivers.runners import VALUE, WAITERS, Target, Task


class Etcd3:
    def __init__(self, target: Target) -> None:
        url = urllib.parse.urlsplit(target.url)
        ca = None
        if url.scheme == "https":  # This client has no default for the CAs.
            ca = target.ca or os.path.join(
                ssl.get_default_verify_paths().capath, "ca-certificates.crt"
            )
        options = [("grpc.max_receive_message_length", -1)]
        etcd3 = importlib.import_module("etcd3")
        self.db = etcd3.client(url.hostname, url.port, ca_cert=ca, grpc_options=options)

    def close(self) -> None:
        self.db.close()

    def get(self, task: Task) -> int:
        return len(self.db.get(task.key)[0]) // len(VALUE)

    def put(self, task: Task) -> int:
        self.db.put(task.key, VALUE)
        return 1

    def scan(self, task: Task) -> int:
        return sum(1 for value, meta in self.db.get_prefix(task.key) if meta.key and value)

    def copy(self, task: Task) -> int:
        _, cancel = self.db.watch_prefix(task.key)
        values = {meta.key: value for value, meta in self.db.get_prefix(task.key)}
        cancel()
        return len(values)

    def transact(self, task: Task) -> int:
        value, meta = self.db.get(task.key)
        parts = self.db.transactions
        is_unchanged = parts.mod(task.key) == meta.mod_revision
        return int(self.db.transaction([is_unchanged], [parts.put(task.key, value)], [])[0])

    def watch(self, task: Task) -> int:
        events, cancel = self.db.watch_prefix(task.key, start_revision=task.revision + 1)
        count = sum(1 for e in itertools.islice(events, task.items_count) if e.key and e.value)
        cancel()
        return count


class Blocking:
    def __init__(self, target: Target) -> None:
        self.db = importlib.import_module("trilith").connect(target.url)

    def close(self) -> None:
        self.db.close()

    def get(self, task: Task) -> int:
        return len(self.db.get(task.key)) // len(VALUE)

    def put(self, task: Task) -> int:
        self.db.put(task.key, VALUE)
        return 1

    def scan(self, task: Task) -> int:
        return sum(1 for item in self.db.scan(prefix=task.key) if item.key and item.value)

    def copy(self, task: Task) -> int:
        with self.db.mirror(prefix=task.key) as mirror:
            return len(next(iter(mirror.snapshots())))

    def transact(self, task: Task) -> int:
        self.db.transact(lambda t: t.put(task.key, t.get(task.key)))
        return 1

    def watch(self, task: Task) -> int:
        with self.db.watch(prefix=task.key, since=str(task.revision)) as watch:
            return sum(1 for e in itertools.islice(watch, task.items_count) if e.key and e.value)

    def lock(self, task: Task) -> int:
        with self.db.lock(task.key):
            return 1


class Asynchronous:
    def __init__(self, target: Target) -> None:
        self.connect_new = functools.partial(
            importlib.import_module("trilith.aio").connect, target.url
        )
        self.db = self.connect_new()
        self.waiters = [self.connect_new() for _ in range(WAITERS)]

    async def get(self, task: Task) -> int:
        return len(await self.db.get(task.key)) // len(VALUE)

    async def connect(self, task: Task) -> int:
        async with self.connect_new() as db:
            return len(await db.get(task.key)) // len(VALUE)

    async def put(self, task: Task) -> int:
        await self.db.put(task.key, VALUE)
        return 1

    async def scan(self, task: Task) -> int:
        count = 0
        async for item in self.db.scan(prefix=task.key):
            count += bool(item.key and item.value)
        return count

    async def copy(self, task: Task) -> int:
        async with self.db.mirror(prefix=task.key) as mirror:
            return len(await anext(aiter(mirror.snapshots())))

    async def transact(self, task: Task) -> int:
        async def rewrite(t: Any) -> None:
            t.put(task.key, await t.get(task.key))

        await self.db.transact(rewrite)
        return 1

    async def watch(self, task: Task) -> int:
        count = 0
        async with self.db.watch(prefix=task.key, since=str(task.revision)) as watch:
            async for event in watch:
                count += bool(event.key and event.value)
                if count == task.items_count:
                    break
        return count

    async def lock(self, task: Task) -> int:
        async def contend(db: Any) -> int:
            count = 0
            for _ in range(task.items_count // WAITERS):
                async with db.lock(task.key):
                    count += 1
            return count

        return sum(await asyncio.gather(*map(contend, self.waiters)))


def tasks() -> Iterator[Task]:
    print(flush=True)
    for line in sys.stdin:
        operation, repeats, key, count, revision = line.split()
        yield Task(operation, int(repeats), key, int(count), int(revision))


def serve(target: Target, kind: Callable[[Target], Any]) -> None:
    client = kind(target)
    waiters: list[Any] = []

    def connect(task: Task) -> int:
        with contextlib.closing(kind(target)) as new:
            return int(new.get(task))

    def lock(task: Task) -> int:
        def contend(waiter: Any) -> int:
            return sum(waiter.lock(task) for _ in range(task.items_count // WAITERS))

        while len(waiters) < WAITERS:
            waiters.append(Gateway(target) if target.name == "etcd" else kind(target))
        return sum(pool.map(contend, waiters))

    with ThreadPoolExecutor(WAITERS) as pool:
        for task in tasks():
            if task.repeats == 0 and isinstance(client, Connection):
                client.close()  # The server may have closed the connection since the last row.
            shared = {"connect": connect, "lock": lock}.get(task.operation)
            operation = shared or getattr(client, task.operation)
            print(sum(operation(task) for _ in range(task.repeats)), flush=True)


async def serve_asynchronously(target: Target) -> None:
    client = Asynchronous(target)
    incoming = tasks()
    while task := await asyncio.to_thread(lambda: next(incoming, None)):
        operation = getattr(client, task.operation)
        print(sum([await operation(task) for _ in range(task.repeats)]), flush=True)


def main() -> None:
    column, name, url = sys.argv[1:]
    credentials = (os.environ.get(f"TRILITH_{word}", "") for word in ("CA", "TOKEN_FILE"))
    target = Target(name, url, *credentials)
    if name == "etcd":
        serve(target, Gateway if column == "http" else Etcd3)
    elif column == "asyncio":
        asyncio.run(serve_asynchronously(target))
    else:
        serve(target, Plain if column == "http" else Blocking)


if __name__ == "__main__":
    main()
