"""The readers that tests/system/clients/test_follower_gets.py describes."""

import asyncio
import sys
import time

from trilith import aio

READERS_COUNT = 8
SLOW_SECONDS = 0.24


async def main() -> None:
    end = asyncio.ensure_future(asyncio.to_thread(sys.stdin.read))
    written, slow = 0, []

    async def write() -> None:
        nonlocal written
        while not end.done():
            written = await db.incr("n")

    async def read() -> None:
        while not end.done():
            least, began = written, time.monotonic()
            value = int(await db.get("n") or 0)
            assert value >= least, (value, least)
            slow.append(time.monotonic() - began > SLOW_SECONDS)

    async with aio.connect(timeout=30) as db:
        await asyncio.gather(write(), *(read() for _ in range(READERS_COUNT)))
    print(len(slow), sum(slow))


asyncio.run(main())
