"""Tests large clusters, zones, the replacement of dead members, and members that do not vote.

The load consists of puts, appends, reads and transactions across tablets. No acknowledged write may
be lost or repeated. `scripts/test large-scale` runs the test of zones with 72 nodes.
"""

import json
import os
import signal
import time

import pytest

from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.limits import at_most
from lib.old_version import REVISION, build_old, expect, groups_of, replace, steps_of, terms_of
from lib.scale import (
    ZONES,
    add_nodes,
    check_spread,
    count_elections,
    is_settled,
    leader_of_members,
    light_load,
    say,
    view_of,
    voters_of,
    wait_leaders,
    wait_view,
    write_probes,
    zone_of,
)
from lib.server_process import EXIT_DIR


class Settings:
    shards = 3  # the number of shards in the test of zones, each with three nodes
    spares = 1  # the number of additional nodes in that test
    idle = 0  # the seconds for which that test counts the elections of the idle cluster
    # The seconds of --replace-after. They must exceed 2, because nodes that fail together are
    # detected up to 2 s apart. Otherwise a lost zone would look like one dead node.
    replace_after = 5
    nodes = 18  # the size to which a cluster grows
    old = ""  # the directory of the previous version's trilithd, which is otherwise built


def member_of(view, node):
    return next(member for member in view["members"] if member["address"] == node.address)


def sort_into_zones(nodes):
    """Gives consecutive nodes the same zone, so that a placement that ignored zones would put a
    shard's replicas into one zone."""
    for i, node in enumerate(nodes):
        node.env["TRILITH_ZONE"] = ZONES[i * len(ZONES) // len(nodes)]


def reshard(cluster, count):
    """Changes the number of shards, waits until all data has moved, and returns the response of
    /v1/cluster."""
    expect(
        0, f"The cluster has {count} shards.", cluster.nodes[:1], "reshard", str(count), timeout=600
    )
    return wait_view(
        cluster.nodes[0],
        lambda view: is_settled(view) and len(view["shards"]) == count,
        "settled shards",
    )


# ---- the loss of a zone or a node ----


def replacements(cluster):
    return [
        line
        for node in cluster.nodes
        for line in node.log_text().splitlines()
        if "event=member_replaced" in line
    ]


def wait_obstacle(cluster, obstacle):
    """Waits until the leader of the membership Raft group reports `obstacle` as its reason for not
    replacing a dead member."""

    def is_reported():
        time.sleep(0.1)
        assert not replacements(cluster)
        leader = leader_of_members(cluster)
        return leader is not None and view_of(leader)["replacement"]["obstacle"] == obstacle

    wait_for(is_reported, 60, f"the obstacle {obstacle}")


def form(cluster, settings):
    began = time.monotonic()
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    seconds = time.monotonic() - began
    say(f"{len(cluster.nodes)} nodes were ready after {seconds:.1f} s")
    at_most(
        f"{len(cluster.nodes)} nodes: from the first start until all are ready", seconds, 60, " s"
    )
    add_nodes(cluster, ZONES[-1:] * settings.spares)
    check_spread(cluster, wait_view(cluster.nodes[0], is_settled, "settled shards"))


def stay_idle(cluster, seconds):
    wait_leaders(cluster)
    terms = terms_of(cluster.nodes)
    time.sleep(seconds)
    elections = count_elections(cluster.nodes, terms)
    say(f"{elections} elections in {seconds} idle seconds")
    at_most(f"{len(cluster.nodes)} nodes: elections while idle", elections, 0)


def lose_zone(cluster, wait_progress):
    """Kills all nodes in the zone of the membership Raft group's leader. Checks that they are not
    replaced, because so many dead members suggest a network failure."""
    zone = zone_of(leader_of_members(cluster) or cluster.nodes[0])
    lost = [node for node in cluster.nodes if zone_of(node) == zone]
    others = [node for node in cluster.nodes if node not in lost]
    wait_for(
        lambda: run_trilith(others[:1], "members", "can-stop", "--zone", zone).returncode == 0,
        20,
        "can-stop",
    )
    for node in lost:
        # The signal is sent directly, because Node.kill() waits for each exit and the nodes must
        # fail together.
        node.process.kill()
    for node in lost:
        node.wait()
    seconds = write_probes(others, "without a zone")
    wait_progress()
    wait_obstacle(cluster, "many_down")
    began = time.monotonic()
    for node in lost:
        node.start()
    cluster.wait_ready()
    say(
        f"a zone of {len(lost)} nodes was killed: every tablet had a write within {seconds:.1f} s; "
        f"the zone was ready {time.monotonic() - began:.1f} s after its restart"
    )
    at_most(
        f"{len(cluster.nodes)} nodes: from the loss of a zone until all tablets have had a write",
        seconds,
        10,
        " s",
    )
    wait_view(others[0], is_settled, "the return of the zone")
    assert not replacements(cluster)


def lose_node(cluster, wait_progress):
    """Kills a member in the zone that has the spare nodes, and checks that the member is
    replaced."""
    first = cluster.nodes[0]
    before = view_of(first)
    spares = [node.address for node in cluster.nodes if member_of(before, node)["shard"] is None]
    dead = next(
        node for node in cluster.nodes if zone_of(node) == ZONES[-1] and node.address not in spares
    )
    index = member_of(before, dead)["shard"] - 1
    if spares:
        expect(0, "", [first], "members", "pause-replacement", "--for", "2h")
    dead.kill()
    if spares:
        wait_obstacle(cluster, "paused")
        expect(0, "", [first], "members", "pause-replacement", "--for", "0")
    began = time.monotonic()
    view = wait_view(
        first,
        lambda view: member_of(view, dead)["shard"] is None and is_settled(view),
        "the replacement",
    )
    successor = "a spare" if spares else "guests"
    say(f"a dead node was replaced by {successor} after {time.monotonic() - began:.1f} s")
    shard, [line] = view["shards"][index], replacements(cluster)
    assert dead.address in line and view["survives_zone_loss"] is True, (line, view)
    new = set(shard["members"]) - set(before["shards"][index]["members"])
    if spares:
        assert len(new) == 1 and new <= set(spares) and not shard["guests"], shard
    else:
        assert shard["guests"] and not new, shard
    wait_progress()

    # Once its dead member has been replaced, a shard must survive the loss of another of its
    # original members.
    second = next(
        node
        for node in cluster.nodes
        if node.address in set(shard["members"]) - new and node is not first
    )
    expect(0, "", [first], "members", "pause-replacement", "--for", "2h")
    second.kill()
    write_probes([node for node in cluster.nodes if node.running], "without two nodes")
    second.start()
    dead.start()
    cluster.wait_ready()
    expect(0, "", [first], "members", "pause-replacement", "--for", "0")
    wanted = None if spares else index + 1
    view = wait_view(
        first,
        lambda view: member_of(view, dead)["shard"] == wanted and is_settled(view),
        "the return of the node",
    )
    if spares:
        wait_for(
            lambda: [group["group"] for group in groups_of(dead)] == [0],
            60,
            "the removal of the old replicas",
            dead,
        )
    check_spread(cluster, view)


@pytest.mark.tier(3)
def test_a_lost_zone_is_awaited_and_a_lost_node_is_replaced(new_cluster, settings):
    options = ["--shards", str(settings.shards), "--replace-after", f"{settings.replace_after}s"]
    cluster = new_cluster(3 * settings.shards, options, start=False)
    sort_into_zones(cluster.nodes)
    form(cluster, settings)
    if settings.idle:
        stay_idle(cluster, settings.idle)
    with light_load(cluster, "zones") as wait_progress:
        lose_zone(cluster, wait_progress)
        lose_node(cluster, wait_progress)


# ---- a member that does not vote ----


def wait_local(node, key, value):
    wait_for(
        lambda: node.get(f"{key}?consistency=local").body == value,
        20,
        f"a local read of {key}",
        node,
    )


def check_watch(watched, writer):
    connection = watched.connection(timeout=60)
    connection.request("GET", "/v1/watch?key=watched")
    lines = (json.loads(line) for line in connection.getresponse())
    next(lines)
    revision = writer.put("watched", "1").revision
    assert next(line["events"] for line in lines if line["events"])[0]["revision"] == revision
    connection.close()


def test_a_non_voting_member_serves_clients_and_counts_for_no_quorum(new_cluster):
    """Checks that a non-voting member counts neither toward the quorum nor toward the tolerated
    node failures. The cluster has two voters, so a third vote would change both."""
    cluster = new_cluster(2)
    voters = list(cluster.nodes)
    first, second = voters
    reader = cluster.add(first)
    reader.env["TRILITH_NON_VOTING"] = "yes"

    def check_roles():
        cluster.wait_ready()
        cluster.wait_members(cluster.nodes)
        for node in cluster.nodes:
            view = wait_view(
                node,
                lambda view: view["can_lose"] >= 0 and all(m["live"] for m in view["members"]),
                "all members",
            )
            assert member_of(view, reader)["role"] == "non_voter" and view["can_lose"] == 0, view
            assert all(
                sorted(voters_of(view, group)) == sorted(n.address for n in voters)
                for group in (0, 1)
            ), view

    assert first.put("stone", "granite").status == 201
    reader.start()
    check_roles()
    wait_local(reader, "stone", b"granite")
    check_watch(reader, first)
    assert reader.put("stone", "basalt").status == 200 and reader.get("stone").body == b"basalt"

    second.kill()
    assert first.request_once("PUT", "/v1/kv/minority", "1", None, 30).status in (503, 504)
    wait_local(reader, "stone", b"basalt")
    reader.kill()
    second.start()
    wait_for(
        lambda: first.put("stone", "marble").status == 200,
        20,
        "a write without the non-voting member",
    )
    reader.start()
    check_roles()
    wait_local(reader, "stone", b"marble")

    for node in cluster.nodes:
        assert node.kill(signal.SIGTERM) == 0
    for node in cluster.nodes:
        node.start()
    check_roles()
    cluster.wait_equal()


# ---- growing and shrinking a cluster ----


@pytest.mark.tier(3)
def test_a_cluster_grows_and_shrinks_under_load(new_cluster, settings):
    cluster = new_cluster(6, ["--shards", "2"], start=False)
    first = cluster.nodes[0]
    sort_into_zones(cluster.nodes)
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    with light_load(cluster, "growth") as wait_progress:
        began = time.monotonic()
        added = add_nodes(cluster, ZONES * (settings.nodes // 3 - 2))
        check_spread(cluster, reshard(cluster, settings.nodes // 3))
        say(f"growth: from 6 to {len(cluster.nodes)} nodes in {time.monotonic() - began:.0f} s")
        wait_progress()
        began = time.monotonic()
        reshard(cluster, 2)
        for node in added:
            expect(0, "", [first], "members", "remove", node.address, timeout=600)
            cluster.drop(node)
            node.wait_exit(EXIT_DIR, timeout=180)
        check_spread(cluster, reshard(cluster, 2))
        say(f"growth: back to 6 nodes in {time.monotonic() - began:.0f} s")


# ---- upgrading a large cluster ----


@pytest.mark.tier(3)
@pytest.mark.needs("history")
def test_a_large_cluster_is_upgraded_gets_zones_and_grows(settings):
    old = os.path.join(settings.old or build_old(REVISION), "trilithd")
    with Cluster(15, ["--shards", "5"], start=False) as cluster:
        first = cluster.nodes[0]
        for node in cluster.nodes:
            node.program = old
            node.start()
        cluster.wait_ready()
        with light_load(cluster, "upgrade") as wait_progress:

            def restart_all():
                for step in steps_of(cluster):
                    replace(cluster, step, program("trilithd"))
                    wait_progress()
                wait_view(
                    first,
                    lambda view: all(member["live"] for member in view["members"]),
                    "all members",
                )

            restart_all()
            expect(0, "The upgrade is finished", cluster.nodes, "upgrade", "finish")
            sort_into_zones(cluster.nodes)
            restart_all()
            view = wait_view(
                first, lambda view: all(member["zone"] for member in view["members"]), "the zones"
            )
            assert view["survives_zone_loss"] is False, "the first shard is in one zone"
            check_spread(cluster, reshard(cluster, 5))
            wait_progress()
            add_nodes(cluster, ZONES * 2)
            check_spread(cluster, reshard(cluster, 7))
