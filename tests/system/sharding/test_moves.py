"""Checks that moves of tablets respect the free space of real file systems, and say what they wait
for."""

import contextlib
import json
import os
import re

import pytest

from lib.cluster import Cluster, run_trilith, wait_for
from lib.disk import MIB, Image
from lib.shards import replicas

pytestmark = pytest.mark.needs("loop")

KEYS = 240
VALUE = os.urandom(100_000)  # With values of this size, each tablet holds about 1 MB.
OPTIONS = ["--shards", "2", "--log-retain", "1MiB", "--enable-fault-injection"]


def trilith(cluster, *arguments):
    return run_trilith(
        [n for n in cluster.nodes if n.running], "-o", "table", *arguments, text=True
    )


def view(node):
    return node.request("GET", "/v1/cluster").json()


def groups_of(node):
    return node.request("GET", "/v1/status").json()["groups"]


def wait_flushed(cluster):
    wait_for(
        lambda: all(g["flushed"] == g["commit"] for n in cluster.nodes for g in groups_of(n)),
        60,
        "the flushes",
    )


@contextlib.contextmanager
def filled_cluster(count):
    """Yields a cluster whose keys have all been flushed to the tables, and the file system of each
    node."""
    with Cluster(count, OPTIONS, start=False) as cluster:
        images = {}
        try:
            for number, node in enumerate(cluster.nodes):
                images[node] = Image(cluster.dir, number, 400 * MIB)
                node.dir = os.path.join(images[node].dir, "data")
                node.start()
            cluster.wait_ready()
            for number in range(KEYS):
                headers = {"Idempotency-Key": str(number)}
                assert cluster.nodes[0].put(f"key{number}", VALUE, headers).status == 201
            wait_flushed(cluster)
            yield cluster, images
            wait_for(
                lambda: all(len(set(group)) == 1 for group in replicas(cluster).values()),
                60,
                "equal replicas",
            )
            assert all(cluster.nodes[0].get(f"key{number}").body == VALUE for number in range(KEYS))
        finally:
            for node in cluster.nodes + cluster.removed:
                node.kill()
            for image in images.values():
                image.close()


def leave(cluster, images, nodes, free):
    """Fills the nodes' file systems until `free` bytes remain, and waits until every node knows the
    new free space."""
    for node in nodes:
        images[node].leave(free)

    def is_known(node):
        known = {m["address"]: m["free_bytes"] for m in view(node)["members"]}
        return all(
            known[n.address] is not None and known[n.address] <= free + 2 * MIB for n in nodes
        )

    wait_for(
        lambda: all(is_known(n) for n in cluster.nodes if n.running),
        30,
        "the free space to be known",
    )


def wait_settled(cluster):
    def is_settled():
        found = view(cluster.nodes[0])
        return (
            found["placement_applied"]
            and all(s["settled"] for s in found["shards"])
            and all(m["role"] in ("voter", "non_voter") for m in found["members"])
        )

    wait_for(is_settled, 60, "the tablets to move")


@pytest.mark.tier(3)
def test_a_plan_that_does_not_fit_is_refused_and_a_removal_avoids_a_full_node():
    with filled_cluster(6) as (cluster, images):
        leave(cluster, images, cluster.nodes, 137 * MIB)
        epoch = view(cluster.nodes[0])["placement_epoch"]
        for options in (["--dry-run"], []):
            done = trilith(cluster, "reshard", "1", *options)
            found = re.search(r"(\S+) lacks (\d+) bytes of free space", done.stdout + done.stderr)
            assert done.returncode == 1 and found and "disk_full" in done.stdout + done.stderr, done
            assert any(n.address == found[1] for n in cluster.nodes), done
            # A shard has 12 MiB of values, and up to as much stored history.
            assert MIB < int(found[2]) < 24 * MIB, done
        assert view(cluster.nodes[0])["placement_epoch"] == epoch
        assert all(node.put("small", "x").status in (200, 201) for node in cluster.nodes)

        full, gone = cluster.nodes[0], cluster.nodes[5]
        for node in cluster.nodes:
            images[node].release()
        leave(cluster, images, [full], 100 * MIB)
        wait_for(
            lambda: sum(m["free_bytes"] > 200 * MIB for m in view(full)["members"]) == 5,
            30,
            "the free space",
        )
        assert full.request("DELETE", f"/v1/cluster/members/{gone.address}").status == 202
        cluster.drop(gone)
        wait_settled(cluster)
        assert len(groups_of(full)) == 13


@pytest.mark.tier(3)
def test_nodes_without_a_free_block_admit_new_nodes_and_give_them_tablets():
    with filled_cluster(4) as (cluster, images):
        old = list(cluster.nodes)
        leave(cluster, images, old, MIB)
        for node in old:
            images[node].fill_up()
        for _ in range(2):
            cluster.add(old[0]).start()
            cluster.wait_ready(timeout=60)
        wait_flushed(cluster)
        before = sum(len(groups_of(n)) for n in old)
        done = trilith(cluster, "reshard", "3", "--timeout", "180")
        assert done.returncode == 0, done
        wait_for(
            lambda: sum(len(groups_of(n)) for n in old) == before - 16,
            30,
            "the old replicas to be deleted",
        )
        wait_for(lambda: sum(images[n].free() for n in old) > 8 * MIB, 30, "their space to be free")
        wait_flushed(cluster)


def expect_named(cluster, node, reason):
    """Checks that `trilith status` and `trilith shards` name the node that blocks a tablet move,
    and the reason."""
    wait_for(
        lambda: [w["address"] for w in view(cluster.nodes[1])["waiting_for"]] == [node.address],
        30,
        "the obstacle",
    )
    for verb in ("status", "shards"):
        wait_for(
            lambda: re.search(
                rf"cannot move to {node.address}, which {reason}.*`trilith ",
                trilith(cluster, verb).stdout,
            ),
            30,
            f"{verb} to name {node.address}",
        )


@contextlib.contextmanager
def slow_disk(node, leader):
    """Slows the node's disk, so that creating a replica takes seconds. First makes `leader` lead
    the metadata Raft group, whose writes would time out on the slow disk."""

    def set_delay(ms):
        assert (
            node.request("POST", "/v1/faults/slow-disk", body=json.dumps({"ms": ms})).status == 200
        )

    body = json.dumps({"group": 0, "address": leader.address})
    wait_for(
        lambda: leader.request("POST", "/v1/cluster/leader", body=body).status == 200,
        20,
        "the leader of group 0",
    )
    set_delay(2000)
    yield
    if node.running:
        set_delay(0)


@pytest.mark.tier(3)
def test_a_blocked_move_names_its_target_and_can_be_undone():
    """The target becomes full during a removal and during a reshard, and then dies."""
    with filled_cluster(6) as (cluster, images):
        asked, target, gone = cluster.nodes[1], cluster.nodes[2], cluster.nodes[5]

        def expect_as_before():
            wait_settled(cluster)
            wait_for(
                lambda: all(len(groups_of(n)) == 13 for n in cluster.nodes),
                60,
                "the replicas of before",
            )
            images[target].release()
            wait_for(
                lambda: all(m["space"] == "ok" for n in cluster.nodes for m in view(n)["members"]),
                30,
                "the free space",
            )

        with slow_disk(target, asked):
            assert asked.request("DELETE", f"/v1/cluster/members/{gone.address}").status == 202
            images[target].leave(100 * MIB)
        expect_named(cluster, target, r"lacks \d+ MiB of free space")
        done = trilith(cluster, "members", "keep", gone.address)
        assert done.returncode == 0 and "remains a member" in done.stdout, done
        expect_as_before()
        assert (
            "Nothing to do" in trilith(cluster, "members", "keep", gone.address, "--no-wait").stdout
        )
        assert trilith(cluster, "members", "keep", "127.0.0.1:1").returncode == 1

        with slow_disk(target, asked):
            response = asked.request("POST", "/v1/cluster/reshard", body='{"shards":1}')
            assert response.status == 202, response
            images[target].leave(100 * MIB)
        expect_named(cluster, target, r"lacks \d+ MiB of free space")
        done = trilith(cluster, "reshard", "1", "--timeout", "2")
        assert done.returncode == 5, done
        assert done.stderr.count(f"cannot move to {target.address}") == 1, done
        done = trilith(cluster, "reshard", "2", "--timeout", "180")
        assert done.returncode == 0, done
        expect_as_before()

        with slow_disk(target, asked):
            assert asked.request("DELETE", f"/v1/cluster/members/{gone.address}").status == 202
            target.kill()
        expect_named(cluster, target, "is down")
        target.start()
        cluster.drop(gone)
        wait_settled(cluster)
