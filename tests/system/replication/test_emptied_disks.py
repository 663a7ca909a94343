"""Checks that nodes whose data directories were emptied rejoin, and never form a new cluster."""

import json
import os
import random
import shutil
import time

import pytest

from lib.cluster import wait_for
from lib.linear import Load
from lib.membership import trilith, wait_for_writes, waits_for
from lib.server_process import EXIT_STORAGE

pytestmark = pytest.mark.slow

# The pause in seconds between a client's operations. It saves CPU time in the cases that mostly
# wait for a node's replacement.
PAUSE = 0.1


def store_of(node):
    return node.request("GET", "/v1/status").json()["store_id"]


def assert_waits(cluster, emptied):
    """Checks that nodes with emptied directories report which nodes they wait for, form no cluster,
    and accept no writes."""
    reasons = ", ".join(
        f"{n.address} (its cluster has no leader that could add this store)"
        if n.running
        else f"{n.address} (no reply)"
        for n in cluster.nodes
        if n not in emptied
    )
    for node in (n for n in emptied if n.running):
        wait_for(
            lambda: waits_for(node) == f"waiting for {reasons}",
            20,
            f"the node to wait for {reasons}",
            node,
        )
        r = node.request("GET", "/readyz")
        assert (r.status, r.body.decode()) == (503, f"not ready: waiting for {reasons}\n"), r
        seen = node.request("GET", "/v1/cluster").json()
        assert (seen["cluster_id"], seen["members"], seen["groups"]) == ("0" * 32, [], []), seen
        for r in (
            node.put("key", "1", repeats=False),
            *(node.get(path, repeats=False) for path in ("key", "key?consistency=local")),
        ):
            error = r.json()["error"]
            assert r.status == 503
            assert (error["code"], error["outcome"]) == ("starting", "not_executed")
            assert int(r.headers["Retry-After"]) >= 1, r.headers


@pytest.mark.tier(3)
def test_an_emptied_node_rejoins_under_load(cluster, seed):
    """Deletes the data directory of a leader or follower, stopped or running, under load, and
    checks that the node rejoins. A running node exits at its next commit, and the test restarts
    it."""
    with Load(cluster, seed=seed, pause=PAUSE) as load:
        for runs in (False, True):
            for leads in (True, False):
                wait_for_writes(load)
                leader = cluster.leader()
                node = leader if leads else cluster.followers()[0]
                before = store_of(node)
                if runs:
                    # The node may record its failure in the directory before the deletion is
                    # complete.
                    shutil.rmtree(node.dir, ignore_errors=True)
                    node.wait_exit(EXIT_STORAGE)
                    shutil.rmtree(node.dir, ignore_errors=True)
                    assert "was deleted while it was in use" in node.log_text()
                else:
                    node.kill()
                    node.empty()
                started = time.monotonic()
                node.start()
                cluster.wait_members(cluster.nodes)
                elapsed = time.monotonic() - started
                assert store_of(node) != before
                assert elapsed > 8, "the old store may come back for ten seconds"
                cluster.wait_ready()
                print(
                    f"emptied_disks: {'running' if runs else 'stopped'} "
                    f"{'leader' if leads else 'follower'} emptied, is a member again after "
                    f"{elapsed:.1f} s"
                )
        load.stop()
        load.check()
        cluster.wait_equal()
        print(f"emptied_disks: {load.acked} writes acknowledged, none lost; {load.judged()}")


@pytest.mark.tier(3)
def test_no_order_of_starts_forms_a_new_cluster(cluster, seed):
    """Stops all nodes, empties one, and checks that no new cluster forms whether the empty node
    starts first, second or last. The first round empties the node that originally formed the
    cluster."""
    chance = random.Random(seed)
    with Load(cluster, clients=4, seed=seed, pause=PAUSE) as load:
        identity = cluster.nodes[0].request("GET", "/v1/cluster").json()["cluster_id"]
        for place in range(3):
            wait_for_writes(load)
            node = chance.choice(cluster.nodes) if place > 0 else cluster.nodes[0]
            for each in cluster.nodes:
                each.process.kill()
            for each in cluster.nodes:
                each.wait()
            node.empty()
            order = [n for n in cluster.nodes if n is not node]
            chance.shuffle(order)
            order.insert(place, node)
            for each in order[:2]:
                each.start()
                assert_waits(cluster, [node])
            if place == 2:
                cluster.wait_ready(order[:2])
            order[2].start()
            started = time.monotonic()
            cluster.wait_members(cluster.nodes)
            cluster.wait_ready()
            for each in cluster.nodes:
                assert each.request("GET", "/v1/cluster").json()["cluster_id"] == identity
            print(
                f"emptied_disks: emptied and started {('first', 'second', 'last')[place]}, "
                f"is a member again {time.monotonic() - started:.1f} s later"
            )
        load.stop()
        load.check()
        cluster.wait_equal()
        print(f"emptied_disks: {load.acked} writes acknowledged, none lost; {load.judged()}")


def local_rows(cluster, node):
    code, out, err = trilith(cluster, "-e", node.address, "export", "--consistency", "local", "-")
    assert code == 0, err
    return {row["key"]: row["value"] for row in map(json.loads, out.splitlines()[:-1])}


def tentative_rows(node):
    """Returns the keys and values of the puts in the node's log that the node does not know to be
    committed."""
    blocks = node.request("GET", "/v1/log?group=1").json()["blocks"]
    return {
        b["operation"]["key"]: b["operation"]["value"]
        for b in blocks
        if b["status"] == "tentative" and b["type"] == "command"
    }


@pytest.mark.tier(3)
@pytest.mark.parametrize("which", [0, 2], ids=["first_is_kept", "last_is_kept"])
def test_two_emptied_nodes_form_no_cluster(cluster, which):
    """Checks that two emptied nodes of three never form a new cluster, and that the third node's
    data can be read and moved to a new cluster."""
    rows = {f"kept/{number:03}": str(number) for number in range(150)}
    for key, value in rows.items():
        assert cluster.nodes[0].put(key, value).status == 201
    cluster.wait_equal()
    wait_for(
        lambda: all(g["flushed"] == g["applied"] for g in map(cluster.data_group, cluster.nodes)),
        30,
        "a flush",
    )
    late = {"kept/late": "not flushed"}
    assert cluster.nodes[0].put("kept/late", late["kept/late"]).status == 201
    cluster.wait_equal()
    identity = cluster.nodes[0].request("GET", "/v1/cluster").json()["cluster_id"]
    third = cluster.nodes[which]
    two = [n for n in cluster.nodes if n is not third]
    # First kill the node that is not wiped: a vote would store its commit index, and the last write
    # must look uncommitted.
    for node in (third, *two):
        node.kill()
    for node in two:
        node.empty()
        node.start()
    assert_waits(cluster, two)
    time.sleep(2)
    assert_waits(cluster, two)
    third.start()
    assert_waits(cluster, two)
    two[0].kill()
    two[0].start()
    time.sleep(2)
    assert_waits(cluster, two)
    r = third.request("GET", "/readyz")
    assert (r.status, r.body) == (503, b"not ready: group 1: no leader is known\n"), r
    for r in (third.put("kept/new", "1", repeats=False), third.get("kept/000", repeats=False)):
        assert r.status == 503 and r.json()["error"]["outcome"] == "not_executed"
    assert local_rows(cluster, third) == rows and tentative_rows(third) == late
    rows.update(late)

    for node in cluster.nodes:
        node.kill()
        os.rename(node.dir, node.dir + ".kept")
        node.start()
    cluster.wait_ready()
    assert cluster.nodes[0].request("GET", "/v1/cluster").json()["cluster_id"] != identity
    assert third.get("kept/000").status == 404
    for key, value in rows.items():
        assert trilith(cluster, "put", key, value)[0] == 0
    cluster.wait_equal()
    assert all(local_rows(cluster, n) == rows for n in cluster.nodes)
