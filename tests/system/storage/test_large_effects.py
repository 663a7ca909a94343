"""Checks that writes whose effect far exceeds their size cannot fill the disks, and that the verbs
that need a checkpoint work on nearly full disks."""

import collections
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib import backups
from lib.cluster import wait_for
from lib.disk import MIB, cluster_on_images
from lib.secured import expect
from lib.version_rules import keep_versions

pytestmark = [pytest.mark.needs("loop"), pytest.mark.tier(3)]

LAYOUTS = {"single": [], "sharded": ["--shards", "1"]}
KEYS = [f"big/{number}" for number in range(8)]
BURST = 150


def appends(number):
    ops = [{"op": "append", "key": key, "value": "x"} for key in KEYS[number % 2 :: 2]]
    return "/v1/txn", json.dumps({"then": ops})


def single_append(number):
    return f"/v1/kv/{KEYS[number % len(KEYS)]}?op=append", "x"


def send_bursts(nodes, request_of):
    """Sends bursts until a write is refused for lack of space."""

    def send(number):
        node = nodes[number % len(nodes)]
        return node.request("POST", *request_of(number), timeout=120).status

    statuses = collections.Counter()
    with ThreadPoolExecutor(BURST) as pool:
        while not statuses[507]:
            statuses.update(pool.map(send, range(BURST)))
            assert statuses.total() < 20 * BURST, statuses
    assert statuses[200] > 0 and statuses.keys() <= {200, 429, 503, 504, 507}, statuses


@pytest.mark.sample("single-appends-together")
@pytest.mark.parametrize("lags", [False, True], ids=["together", "lagging"])
@pytest.mark.parametrize("request_of", [appends, single_append])
@pytest.mark.parametrize("options", LAYOUTS.values(), ids=LAYOUTS)
def test_a_burst_under_a_rule_ends_with_507(options, request_of, lags):
    with cluster_on_images(500 * MIB, *options) as (cluster, images):
        node = cluster.leader()
        keep_versions(node, "big/", 100)
        for key in KEYS:
            expect(node.put(key, os.urandom(1_000_000)), 201)
        cluster.wait_flushed()
        for image in images:
            image.leave(214 * MIB)

        # A paused follower gets all entries at once, and has to apply them with the same space.
        late = cluster.followers()[:lags]
        for follower in late:
            follower.pause()
        send_bursts([each for each in cluster.nodes if each not in late], request_of)
        for follower in late:
            follower.resume()

        cluster.wait_ready()
        cluster.wait_flushed()
        assert min(image.free() for image in images) >= 32 * MIB
        backups.kill_all(cluster)
        cluster.wait_ready([node.start() for node in cluster.nodes])
        backups.expect(0, "", cluster.nodes, "versions", "purge", "--prefix", "big/")


@pytest.mark.sample("20")
@pytest.mark.parametrize("free_mib", [100, 20])
def test_checkpoints_use_the_last_reserve(free_mib, tmp_path):
    with cluster_on_images(400 * MIB, "--shards", "1") as (cluster, images):
        nodes = cluster.nodes
        keep_versions(nodes[0], "cfg/", 5)
        for number in range(3):
            expect(nodes[0].put(f"cfg/K{number}", "value"), 201)
        cluster.wait_flushed()
        for image in images:
            image.leave(free_mib * MIB)

        def is_full(node):
            members = node.request("GET", "/v1/cluster").json()["members"]
            return all(member["space"] == "disk_full" for member in members)

        wait_for(lambda: all(map(is_full, nodes)), 30, "all nodes to know of the full disks")
        for text, words in (
            ("cfg/K2", ["scan", "cfg/"]),
            ("cfg/K2", ["export", "-"]),
            ("cfg/K2", ["export", "--versions", "--until=now", "--prefix=cfg/", "-"]),
            ("K2=value", ["exec", "cfg/", "--", "env"]),
            ("", ["mirror", "cfg/", tmp_path / "mirror"]),
            ("Saved", ["backup", tmp_path / "backup"]),
            ("read-only", ["read-only", "on"]),
        ):
            backups.expect(0, text, nodes, *words)
        assert (tmp_path / "mirror/current/K2").read_text() == "value"
        assert backups.verify(tmp_path / "backup")["keys"] == 3
