"""Clients that keep leases and expiring keys alive.

Each load is an asynchronous function of a node, a number of leases and an event. It sets the event
when its leases exist, runs until it is canceled, and fails if it loses a lease."""

import asyncio
import contextlib
import itertools
import json
import time

from lib.etcd_api import Grpc

TTL = 10
PERIOD = TTL / 3


class Pool(contextlib.ExitStack):
    """HTTP/1.1 connections to a node, as many as there are concurrent requests."""

    def __init__(self, node):
        super().__init__()
        self.node, self.idle = node, []

    async def request(self, method, path):
        """Returns the JSON of the response. Repeats the request during an election."""
        if not self.idle:
            self.idle.append(await asyncio.open_connection(self.node.host, self.node.port))
            self.callback(self.idle[-1][1].close)
        reader, writer = self.idle.pop()
        while True:
            writer.write(
                f"{method} {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n".encode()
            )
            head = (await reader.readuntil(b"\r\n\r\n")).lower().split()
            body = await reader.readexactly(int(head[head.index(b"content-length:") + 1]))
            if int(head[1]) not in (503, 504):
                break
            await asyncio.sleep(0.05)
        assert int(head[1]) < 300, (path, body)
        self.idle.append((reader, writer))
        return json.loads(body)

    async def grant(self, number):
        """Grants a lease, and returns the path that renews it."""
        response = await self.request("POST", f"/v1/leases?ttl={TTL}&tag={number}")
        return f"/v1/leases/{response['lease']}"

    async def lock(self, number):
        """Creates an expiring key, and returns the path that renews it."""
        await self.request("PUT", f"/v1/kv/lock{number}?ttl={TTL}")
        return f"/v1/kv/lock{number}?op=touch&ttl={TTL}"


async def nothing(node, count, ready):
    ready.set()
    await asyncio.Future()


async def idle(node, count, ready):
    """Creates a tenth as many keys with a TTL of a day, and leaves them alone."""
    with Pool(node) as pool:
        for number in range(count // 10):
            await pool.request("PUT", f"/v1/kv/idle{number}?ttl=86400")
    await nothing(node, count, ready)


async def spread(node, count, ready, create=Pool.grant, span=PERIOD):
    """Renews each lease on a schedule of its own. The schedules begin evenly within the span."""

    async def keep(number):
        due = began + span * number / count
        await asyncio.sleep(due - time.monotonic())
        path = await create(pool, number)
        if number == count - 1:
            ready.set()
        while True:
            due += PERIOD
            await asyncio.sleep(due - time.monotonic())
            await pool.request("POST", path)

    began = time.monotonic()
    with Pool(node) as pool:
        async with asyncio.TaskGroup() as tasks:
            for number in range(count):
                tasks.create_task(keep(number))


async def bursts(node, count, ready):
    await spread(node, count, ready, span=0.3)


async def locks(node, count, ready):
    await spread(node, count, ready, create=Pool.lock)


async def serial(node, count, ready):
    """Renews the leases one after another on one connection, with a pause after each cycle."""
    with Pool(node) as pool:
        paths = [await pool.grant(number) for number in range(count)]
        ready.set()
        while True:
            for path in paths:
                await pool.request("POST", path)
            await asyncio.sleep(PERIOD)


async def stream(node, count, ready):
    """Spreads the renewals evenly on one LeaseKeepAlive stream of etcd's API."""
    with Pool(node) as pool, Grpc(node) as client:
        paths = await asyncio.gather(*map(pool.grant, range(count)))
        renewals, began = client.open("keepalive"), time.monotonic()
        for number, path in enumerate(itertools.cycle(paths)):
            await asyncio.sleep(began + PERIOD * number / count - time.monotonic())
            renewals.send({"ID": int(path.split("/")[-1])})
            if number >= count:  # The responses are read late, so that reading does not block.
                ready.set()
                assert renewals.read().get("TTL") == TTL


def run_beside(load, node, count, function):
    """Calls the function as soon as the load has created its leases, and returns its result."""

    async def run():
        ready = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(load(node, count, ready))
            await ready.wait()
            result = await asyncio.to_thread(function)
            running.cancel()
        return result

    return asyncio.run(run())


def log_batches(node):
    """Returns the number of batches that the node has written. A commit has one or more."""
    return node.metrics()["trilith_log_write_seconds_count"]
