"""The programs that tests/system/clients/test_client_scenarios.py describes and runs."""

import asyncio
import contextlib
import itertools
import sys
import time

import trilith
from trilith import txn


async def walk():
    async def visit(t):
        path = []
        while key := await t.get(path[-1] if path else "head"):
            path.append(key)
            if path == [b"a", b"b"]:
                await db.txn(then=[txn.put("head", "b"), txn.put("b", "a"), txn.put("a", "")])
        return b"".join(path).decode()

    async def spin(t):
        asyncio.get_running_loop().call_soon(print, "yielded")
        t.put("a", "")
        while True:
            await t.get("a")

    async with trilith.aio.connect(timeout=60) as db, trilith.aio.connect(timeout=0.5) as impatient:
        await db.txn(then=[txn.put("head", "a"), txn.put("a", "b"), txn.put("b", "")])
        print(await db.transact(visit))
        try:
            await impatient.transact(spin)
        except trilith.Conflict as error:
            print(error.code)


async def wait(key, ttl):
    async with trilith.aio.connect(timeout=1) as db:
        for _ in range(2):
            async with db.lock(key, ttl=int(ttl)) as lock:
                print(lock.fence)


async def contend(key, ttl):
    async with trilith.aio.connect() as db:
        while True:
            with contextlib.suppress(trilith.Lost):
                async with db.lock(key, ttl=int(ttl)) as lock:
                    begin = time.monotonic_ns()
                    await asyncio.sleep(0.02)
                    end = time.monotonic_ns()
                    if not lock.is_lost:
                        print(lock.fence, begin, end)


async def waits(count):
    async def take(db):
        async with db.lock("taken", ttl=60) as lock:
            return lock.fence

    async with trilith.aio.connect(timeout=60) as db:
        fences = asyncio.gather(*(take(db) for _ in range(int(count))))
        await asyncio.to_thread(sys.stdin.readline)
        async with trilith.aio.connect() as other, other.lock("free"):
            print("acquired")
        print(len(set(await fences)))


async def mirror():
    async with trilith.aio.connect(timeout=60) as db, db.mirror(prefix="m/") as copy:
        values = copy.snapshot().values()
        print(len(values), sum(map(int, values)))
        for state in ("stale", "current"):
            while copy.is_stale != (state == "stale"):
                await asyncio.sleep(0.05)
            print(state)
        async for snapshot in copy.snapshots():
            if not snapshot:
                break


async def leases(count, ttl):
    async with trilith.aio.connect(timeout=int(ttl)) as db:
        held = await asyncio.gather(*(db.lease(int(ttl), tag=f"{i}") for i in range(int(count))))
        print("granted")
        await asyncio.to_thread(sys.stdin.read)
        print(sum(lease.is_lost for lease in held))


async def count():
    async with trilith.aio.connect(timeout=60) as db:
        for _ in sys.stdin:
            print(await db.incr("n"))


async def pages():
    async with trilith.aio.connect(timeout=60) as db:
        for options in ({}, {"independent_pages": True}):
            total = 0
            async for item in db.scan(prefix="account/", **options):
                if item.key == b"account/0000":
                    await db.txn(then=[txn.incr(item.key, -1), txn.incr("account/1099")])
                total += int(item.value)
            print(total)


async def sums():
    async def transfer():
        for i in itertools.count():
            await db.txn(
                then=[txn.incr(f"account/{i % 7:04}", -1), txn.incr(f"account/{7 + i % 3:04}")]
            )

    async with trilith.aio.connect(timeout=60) as db:
        writer, mirrored, scanned = asyncio.create_task(transfer()), [], []
        async with db.mirror(prefix="account/") as copy:
            async for snapshot in copy.snapshots():
                mirrored.append(sum(map(int, snapshot.values())))
                scanned.append(sum([int(item.value) async for item in db.scan(prefix="account/")]))
                if len(mirrored) == 10:
                    break
        writer.cancel()
        print(*set(mirrored))
        print(*set(scanned))


async def mirrors(count):
    async def follow(copy):
        async for snapshot in copy.snapshots():
            if not snapshot:
                break

    async with trilith.aio.connect(timeout=60) as db:
        copies = await asyncio.gather(*(db.mirror(prefix="account/") for _ in range(int(count))))
        print("loaded")
        await asyncio.gather(*map(follow, copies))


async def replaced():
    async def show(call):
        try:
            print(await call)
        except trilith.TrilithError as error:
            print(type(error).__name__, error.code)

    async with trilith.aio.connect(timeout=60) as db:
        lock, lease = await db.lock("lock", ttl=600), await db.lease(600, tag="t")
        watch, copy = await db.watch("unchanged"), await db.mirror(prefix="new")
        print("ready")
        async for snapshot in copy.snapshots():
            if snapshot:
                break
        print("lost" if await lock.wait_lost(5) and lease.is_lost else "held")
        await show(db.incr("n"))
        await show(db.incr("n"))
        await show(anext(watch))
        await show(db.transact(lambda t: asyncio.sleep(0, t.require(lock.held))))
        await show(db.incr("n"))


sys.stdout.reconfigure(line_buffering=True)
asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
