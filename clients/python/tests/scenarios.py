"""The programs that tests/system/clients/test_client_scenarios.py describes and runs."""

import asyncio
import sys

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


async def mirror():
    async with trilith.aio.connect(timeout=60) as db, db.mirror(prefix="{m}") as copy:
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


sys.stdout.reconfigure(line_buffering=True)
asyncio.run(globals()[sys.argv[1]](*sys.argv[2:]))
