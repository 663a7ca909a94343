#!/usr/bin/env python3
"""Service discovery. `register NAME ADDRESS` announces a service until the input ends.
`follow` lists all services."""

import asyncio
import json
import sys

import trilith


async def register(name: str, address: str) -> None:
    async with trilith.aio.connect(timeout=60) as db, db.lease(30, tag=name) as lease:
        # The key expires if this process dies.
        await db.put("services/{" + name + "}", address, lease=lease.id)
        print("registered", flush=True)
        await asyncio.to_thread(sys.stdin.read)


async def follow() -> None:
    async with trilith.aio.connect(timeout=60) as db, db.mirror(prefix="services/") as mirror:
        async for services in mirror.snapshots():
            print(
                json.dumps({key.decode(): address.decode() for key, address in services.items()}),
                flush=True,
            )


match sys.argv[1:]:
    case ["register", name, address]:
        asyncio.run(register(name, address))
    case ["follow"]:
        asyncio.run(follow())
    case _:
        sys.exit(__doc__)
