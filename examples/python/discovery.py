#!/usr/bin/env python3
"""Service discovery. `register NAME ADDRESS` announces a service until the input ends.
`follow` lists all services."""

import asyncio
import json
import select
import sys

import trilith


def register(name: str, address: str) -> None:
    with trilith.connect(timeout=60) as db, db.lease(ttl=30, tag=name) as lease:
        # The key expires if this process dies.
        db.put("services/{" + name + "}", address, lease=lease.id)
        print("registered", flush=True)
        # A long outage ends the lease, and the end of this block then raises trilith.Lost.
        while not lease.is_lost:
            if select.select([sys.stdin], [], [], 1)[0] and not sys.stdin.readline():
                break


async def follow() -> None:
    async with trilith.aio.connect(timeout=60) as db, db.mirror(prefix="services/") as mirror:
        async for services in mirror.snapshots():
            print(
                json.dumps({key.decode(): address.decode() for key, address in services.items()}),
                flush=True,
            )


match sys.argv[1:]:
    case ["register", name, address]:
        register(name, address)
    case ["follow"]:
        asyncio.run(follow())
    case _:
        sys.exit(__doc__)
