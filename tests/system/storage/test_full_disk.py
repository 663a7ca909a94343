"""Checks that clients cannot fill the disks of three nodes so far that deletions are refused.

Each case fills the volumes until 507, deletes some keys, and lets 32 clients write until nothing
more is accepted. Then all nodes are killed and restarted. Every acknowledged write must be there,
and deletions and a defrag must return the space.
"""

import collections
import contextlib
import itertools
import json
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import run_trilith, wait_for
from lib.disk import MIB, cluster_on_images
from lib.version_rules import keep_versions

pytestmark = pytest.mark.needs("loop")

CLIENTS = 32
FILLER = os.urandom(MIB).hex()

Case = collections.namedtuple(
    "Case", "first_bytes deletes later_bytes overwrites options rule", defaults=[False, (), False]
)
CASES = {
    # The free pages are not adjacent, so the large values cannot use them.
    "scattered": Case(3000, True, 500_000),
    "few_keys": Case(30_000, True, 500_000),
    "two_pages": Case(3000, True, 4200),
    "largest": Case(100_000, True, 2_000_000, options=("--max-value-size", "2MiB")),
    "overwrites": Case(30_000, True, 500_000, overwrites=True),
    "no_deletions": Case(500_000, False, 500_000),
    "small_rows": Case(600, True, 500_000),  # These deletions copy pages, and free none.
    "long_log": Case(30_000, True, 500_000, options=("--log-retain", "4GiB")),
    "rule": Case(30_000, True, 500_000, rule=True),
    "rule_overwrites": Case(3000, True, 500_000, overwrites=True, rule=True),
}


class Settings:
    mib = 700  # the size of each disk


def value_of(key, size):
    return key + FILLER[: size - len(key)]


def in_parallel(cluster, work, items):
    """Calls work(send, item) in all clients. A client ends when `work` returns False, or no item is
    left."""
    items = iter(items)

    def client(number):
        with contextlib.closing(cluster.nodes[number % 3].connection(60)) as connection:

            def send(method, path, body=None):
                deadline = time.monotonic() + 120
                while True:
                    connection.request(method, path, body)
                    response = connection.getresponse()
                    text = response.read().decode()
                    if response.status not in (429, 503, 504) or time.monotonic() > deadline:
                        return response.status, text
                    time.sleep(0.05)

            for item in items:
                if work(send, item) is False:
                    return

    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(client, range(CLIENTS)))


def fill(cluster, sizes, keys, size):
    """Writes until each client has got 507. Records the acknowledged writes in `sizes`, and returns
    their number."""
    written = []

    def put(send, key):
        status, text = send("PUT", f"/v1/kv/{key}", value_of(key, size))
        if status == 507:
            assert json.loads(text)["error"]["code"] == "disk_full", text
            return False
        assert status in (200, 201), text
        written.append(key)
        return True

    in_parallel(cluster, put, keys)
    sizes.update(dict.fromkeys(written, size))
    return len(written)


def delete_every_third(cluster, sizes):
    def delete(send, key):
        status, text = send("DELETE", f"/v1/kv/{key}")
        assert status in (200, 404), text  # 404 follows an attempt with an unknown outcome.
        del sizes[key]

    keys = sorted(sizes)[::3]
    random.Random(1).shuffle(keys)
    in_parallel(cluster, delete, keys)


def check_values(cluster, sizes):
    found = {
        row["key"]: len(row["value"])
        for row in cluster.nodes[0].rows("k")
        if row["value"] == value_of(row["key"], len(row["value"]))
    }
    # A value is longer if an overwrite with an unknown outcome was executed.
    lost = [key for key, size in sizes.items() if found.get(key, 0) < size]
    assert not lost, lost[:10]


def restart(cluster):
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()


def variants():
    """Yields each case without and with shards. Each takes a minute, so most run on request."""
    tiers = {
        ("few_keys", "plain"): pytest.mark.tier(3),
        ("scattered", "shards"): pytest.mark.tier(3),
        ("rule", "plain"): pytest.mark.tier(3),
        ("rule_overwrites", "shards"): pytest.mark.tier(3),
    }
    for name, kind in itertools.product(CASES, ("plain", "shards")):
        tier = tiers.get((name, kind), pytest.mark.tier(4))
        yield pytest.param(name, kind == "shards", id=f"{name}-{kind}", marks=tier)


@pytest.mark.parametrize("name, shards", list(variants()))
def test_deletions_return_the_space(settings, name, shards):
    case = CASES[name]
    options = [*case.options, *["--shards", "1"] * shards]
    with cluster_on_images(settings.mib * MIB, *options) as (cluster, images):
        sizes = {}

        def report(step):
            free = [image.free() // MIB for image in images]
            print(
                f"full_disk: {name}{', shards' * shards}: {step}: {len(sizes)} keys, {free} MiB "
                "free"
            )
            return min(free)

        if case.rule:
            keep_versions(cluster.nodes[0], "k", 20)
        keys = map("k{:07}".format, itertools.count())
        fill(cluster, sizes, keys, case.first_bytes)
        report("filled")
        if case.deletes:
            delete_every_third(cluster, sizes)
            cluster.wait_flushed()

        # Writes are refused while earlier ones may still need the space, so the first 507 is not
        # the end.
        later = iter(sorted(sizes)) if case.overwrites else keys
        while fill(cluster, sizes, later, case.later_bytes) > 0:
            cluster.wait_flushed()
        assert report("filled again") >= 32, "new data has used the last reserve"

        restart(cluster)
        check_values(cluster, sizes)
        delete_every_third(cluster, sizes)
        report("deleted")
        done = run_trilith(cluster.nodes, "delete", "--prefix", "k", text=True)
        assert done.returncode == 0, done
        if case.rule:
            done = run_trilith(cluster.nodes, "versions", "keep", "k", "--count=0", timeout=600)
            assert done.returncode == 0, done
        sizes.clear()
        cluster.wait_flushed()
        report("emptied")
        done = run_trilith(cluster.nodes, "defrag", text=True, timeout=600)
        assert done.returncode == 0, done
        wait_for(
            lambda: all(image.free() > 128 * MIB for image in images),
            10,
            "the space to be returned",
        )
        wait_for(
            lambda: all(
                n.put("again", FILLER[:500_000]).status in (200, 201) for n in cluster.nodes
            ),
            10,
            "writes",
        )
        report("defragmented")
