#!/usr/bin/env python3
"""Measures what three nodes write in a day while they only keep leases alive. Needs root.

Each node has an ext4 file system on a loop device, whose statistics include the journal. A line
shows the node that has written the most. The leases have a TTL of 10 s.
  nothing   no leases
  idle      a tenth as many keys with a long TTL, which are not renewed
  spread    renewals at /v1/leases, evenly spread
  bursts    the same, all within 0.3 s
  locks     touches of expiring keys, evenly spread
  stream    one LeaseKeepAlive stream of etcd's API; not with shards
  library   leases of the library for Python
  serial    one renewal after another, and then a pause of a third of the TTL

Run it from the build directory, or with builddir set.
"""

import argparse
import asyncio
import os
import resource
import sys
import time

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..")
sys.path[:0] = [os.path.join(ROOT, "tests/system"), os.path.join(ROOT, "clients/python")]
import trilith.aio
from lib import renewals
from lib.disk import cluster_on_images, enter, run

LOADS = "nothing,idle,spread,bursts,locks,stream,library,serial"
SETTLE_SECONDS = 12  # the time until the tables contain the grants


async def library(node, count, ready):
    async def grant(number):
        await asyncio.sleep(renewals.PERIOD * number / count)
        return await db.lease(renewals.TTL, tag=str(number))

    async with trilith.aio.connect(node.address) as db:
        leases = await asyncio.gather(*map(grant, range(count)))
        ready.set()
        while True:
            await asyncio.sleep(1)
            assert not any(lease.is_lost for lease in leases)


def counters(node):
    """Returns the bytes and writes of the node's device, and its log batches and flushes."""
    device = os.stat(node.dir).st_dev
    with open(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat") as file:
        fields = [int(field) for field in file.read().split()]
    flushes = node.metrics()["trilith_flushes_total"]
    return fields[6] * 512, fields[4], renewals.log_batches(node), flushes


def measure(cluster, seconds):
    """Returns the rates of the counters of the node that writes the most."""
    time.sleep(SETTLE_SECONDS)
    run("sync", "--file-system", *(node.dir for node in cluster.nodes))
    before = [counters(node) for node in cluster.nodes]
    time.sleep(seconds)
    return max(
        [(new - old) / seconds for new, old in zip(counters(node), first)]
        for node, first in zip(cluster.nodes, before)
    )


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=LOADS, help="the loads, separated by commas")
    parser.add_argument("--leases", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=120, help="the duration of each load")
    parser.add_argument("--shards", action="store_true", help="use one shard, with all tablets")
    parser.add_argument("--follower", action="store_true", help="send the requests to a follower")
    args = parser.parse_args()
    enter()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)

    for name in args.only.split(","):
        if name == "stream" and args.shards:
            continue
        options = ["--shards", "1"] if args.shards else []
        with cluster_on_images(4 << 30, *options) as (cluster, images):
            for image in images:
                run("mount", "-o", "remount,noinit_itable", image.dir)
            if args.shards:
                cluster.wait_preferred_leaders()
            node = cluster.followers()[0] if args.follower else cluster.leader()
            load = library if name == "library" else getattr(renewals, name)
            size, writes, batches, flushes = renewals.run_beside(
                load, node, args.leases, lambda: measure(cluster, args.seconds)
            )
        print(
            f"{name:8} {size * 86400 / 1e9:7.2f} GB a day; in a second {writes:6.1f} writes,"
            f" {batches:6.2f} log batches, {flushes:4.2f} flushes",
            flush=True,
        )


if __name__ == "__main__":
    main()
