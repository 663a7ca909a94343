"""Checks that a node with a damaged log moves its data into the folder set-aside and rejoins empty,
but only if the cluster can do without that data."""

import glob
import os
import re
import shutil

import pytest

from lib.cluster import wait_for
from lib.server_process import EXIT_STORAGE
from lib.set_aside import check_keys, fail_by_check, fill, heals, overwrite_head, path_of, read

pytestmark = pytest.mark.slow


def fails_in_place(node, reason):
    """Starts a node with a damaged log, and checks that it exits with code 4 and leaves its data in
    place instead of rejoining empty."""
    identity, logged = read(path_of(node, "identity")), len(node.log_text())
    node.start().wait_exit(EXIT_STORAGE)
    assert re.search(
        f"event=damaged_store_kept .*{reason}", node.log_text()[logged:]
    ), node.log_text()[logged:]
    assert read(path_of(node, "identity")) == identity
    assert not os.path.exists(path_of(node, "set-aside", "identity"))


def test_the_first_node_of_the_view_rejoins(cluster):
    fill(cluster)
    node = cluster.nodes[0]
    assert node.metrics()["trilith_set_aside"] == 0
    fail_by_check(node)
    heals(cluster, node)
    cluster.wait_equal()
    assert node.metrics()["trilith_set_aside"] == 1
    assert "set-aside" in node.request("GET", "/v1/status").json()["warning"]
    shutil.rmtree(path_of(node, "set-aside"))
    assert node.metrics()["trilith_set_aside"] == 0


def test_a_node_rejoins_through_the_addresses_in_its_marker(cluster):
    """Checks that a node with a damaged log rejoins through the addresses saved in its marker file
    `damaged` when its options name no running member."""
    fill(cluster)
    node = cluster.nodes[1]
    fail_by_check(node)
    node.join = cluster.make_nodes(1)[0]
    heals(cluster, node)


@pytest.mark.tier(3)
def test_a_damaged_table_of_group_0_needs_only_one_start(new_cluster):
    cluster = new_cluster(4, options=["--shards", "2"])
    fill(cluster)
    node = cluster.nodes[2]
    node.kill()
    overwrite_head(*glob.glob(path_of(node, "kv.0.*", "data.mdb")))
    heals(cluster, node)


def test_nothing_moves_without_a_quorum(cluster):
    fill(cluster)
    node, other = cluster.nodes[:2]
    node.kill()
    other.kill()
    overwrite_head(path_of(node, "log", "data.mdb"))
    fails_in_place(node, "no member confirms")
    cluster.wait_ready([other.start()])
    os.mkdir(path_of(node, "set-aside"))
    fails_in_place(node, "exists already")


def test_damage_everywhere_forms_no_cluster(cluster):
    fill(cluster)
    for node in cluster.nodes:
        fail_by_check(node)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        node.wait_exit(EXIT_STORAGE)
        assert not os.path.exists(path_of(node, "set-aside"))

    # Empty nodes must not form a new cluster while any of them still has damaged data in its folder
    # set-aside.
    for kept in cluster.nodes[:2]:
        for node in cluster.nodes:
            node.kill()
            node.empty()
        os.makedirs(path_of(kept, "set-aside"))
        for node in cluster.nodes:
            node.start()
        first = cluster.nodes[0]
        texts = (
            [f"{n.address} (has no cluster)" for n in cluster.nodes[1:]]
            if kept is first
            else [f"{kept.address} (another view)"]
        )
        wait_for(
            lambda: all(text in first.log_text() for text in texts),
            10,
            "the first node to hear the others",
            first,
        )
        assert not any(node.ready() for node in cluster.nodes)


@pytest.mark.tier(3)
@pytest.mark.parametrize("moved", ["identity", "log"])
def test_an_interrupted_move_is_finished(cluster, moved):
    fill(cluster)
    node = cluster.nodes[0]
    node.kill()
    names = set(os.listdir(node.dir)) - {"lock"}
    os.mkdir(path_of(node, "set-aside.part"))
    os.rename(path_of(node, moved), path_of(node, "set-aside.part", moved))
    cluster.wait_ready([node.start()])
    assert set(os.listdir(path_of(node, "set-aside"))) == names
    assert not os.path.exists(path_of(node, "set-aside.part"))
    check_keys(node)
