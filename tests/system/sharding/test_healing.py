"""Tests that a cluster with shards heals after sequences of failures, and that healing does no
harm.

A scenario judges a replacement as a user would: it kills another node or zone, writes to every
tablet, and takes a backup. Clients write during all failures, and no acknowledged write may be
lost.
"""

import contextlib
import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import wait_for, wait_output
from lib.disk import MIB, Image
from lib.load import Load
from lib.old_version import expect, groups_of, wait_equal
from lib.scale import (
    PROBES,
    ZONES,
    add_nodes,
    is_settled,
    leader_of_members,
    view_of,
    wait_leaders,
    wait_view,
    write_probes,
)
from lib.server_process import EXIT_STORAGE
from lib.shim import Shim

REPLACE_AFTER_S = 5
# The longest time for which a cluster with only one dead replica holder may report an outage,
# meaning that too many members are down to replace them at once. It is half of the time by which an
# outage delays replacements.
OUTAGE_MAX_S = 6 * REPLACE_AFTER_S
STALL_S, STALL_PERIOD_S, STALLS = 6, 22, 4


# ---- starting clusters and killing nodes ----


@pytest.fixture
def new_sharded(new_cluster):
    """A function that returns a cluster with three nodes for each shard, without starting them."""

    def create(shards, *options):
        options = ["--shards", str(shards), "--replace-after", f"{REPLACE_AFTER_S}s", *options]
        return new_cluster(3 * shards, options, start=False)

    return create


def start(cluster, spare_zones=()):
    """Starts the nodes, and adds a spare for each of `spare_zones`. Returns all nodes, with the
    spares last."""
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    add_nodes(cluster, spare_zones)
    wait_view(cluster.nodes[0], is_settled, "settled shards")
    return list(cluster.nodes)


def members_of(cluster, shard):
    addresses = view_of(cluster.nodes[0])["shards"][shard - 1]["members"]
    return [node for node in cluster.nodes if node.address in addresses]


def kill(cluster, *nodes):
    """Kills the nodes at the same time, and stops sending requests to them."""
    for node in nodes:
        node.process.kill()
    for node in nodes:
        node.wait()
        cluster.drop(node)


@contextlib.contextmanager
def own_disks(cluster, nodes, size):
    """Gives each of the nodes a file system of `size` bytes, and yields the file systems."""
    with contextlib.ExitStack() as stack:
        images = []
        for node in nodes:
            images.append(Image(cluster.dir, node.port, size))
            node.dir = os.path.join(images[-1].dir, "data")
            stack.callback(images[-1].close)
            stack.callback(node.kill)
        yield images


# ---- checking that a cluster keeps its data and stays available ----


@contextlib.contextmanager
def checked_load(cluster):
    """Runs a light load during the block. Then checks that no acknowledged write is lost, and that
    the replicas are equal."""
    with Load(cluster, clients=3, pause=0.1) as load:
        load.wait_progress()
        yield
        load.wait_progress()
    load.check(cluster.nodes[0])
    wait_equal(cluster)


def wait_voters(cluster, condition, what):
    """Waits until condition(group, voters) holds for the Raft configuration of every replica on the
    cluster's nodes."""
    unmet, obstacles, no_outage_at = {}, set(), time.monotonic()

    def holds():
        nonlocal unmet, obstacles, no_outage_at
        time.sleep(0.5)
        views = [view_of(node) for node in cluster.nodes]
        obstacles = {view["replacement"]["obstacle"] for view in views if view["replacement"]}
        obstacles.discard(None)
        if "many_down" not in obstacles:
            no_outage_at = time.monotonic()
        assert (
            time.monotonic() < no_outage_at + OUTAGE_MAX_S
        ), "the cluster mistakes the failures for an outage"
        unmet = {
            group["group"]: group["voters"]
            for view in views
            for group in view["groups"]
            if group.get("outgoing") or not condition(group["group"], set(group["voters"]))
        }
        return not unmet

    try:
        wait_for(holds, 40, what, *cluster.nodes)
    except AssertionError as error:
        raise AssertionError(f"{error}; obstacles: {sorted(obstacles)}; voters: {unmet}") from None


def wait_replaced(cluster, node):
    wait_voters(
        cluster,
        lambda group, voters: group == 0 or node.address not in voters,
        f"the replacement of {node.address}",
    )


def check_survives(cluster, *victims, via=None):
    """Waits until every Raft group has a majority without the nodes `victims`, and kills those
    nodes. Then writes to every tablet and takes a backup, through the node `via` or through all
    remaining nodes."""
    rest = {node.address for node in cluster.nodes if node not in victims}
    wait_voters(
        cluster,
        lambda _, voters: 2 * len(voters & rest) > len(voters),
        f"majorities among {sorted(rest)}",
    )
    kill(cluster, *victims)
    nodes = [via] if via else cluster.nodes
    write_probes(nodes, "after the last failure")
    cluster.wait_ready(nodes)
    expect(0, "Saved", nodes, "backup", os.path.join(cluster.dir, "backup"))


# ---- tests of the automatic replacement of dead nodes ----


@pytest.mark.tier(3)
def test_a_second_death_is_survived_after_a_replacement(new_sharded):
    """Checks that a replaced member loses its vote in the metadata Raft group. Otherwise a second
    node failure would leave only two of four voters."""
    cluster = new_sharded(1)
    first, second, survivor, _ = start(cluster, [None])
    with checked_load(cluster):
        kill(cluster, first)
        wait_replaced(cluster, first)
        check_survives(cluster, second)
        add_nodes(cluster, [None])
        for dead in (first, second):
            expect(0, "", [survivor], "members", "remove", dead.address)


@pytest.mark.tier(3)
def test_a_late_spare_takes_over(new_sharded):
    """Checks that the status advises adding a node when a member dies and there is no spare, and
    that the added node replaces the dead member."""
    cluster = new_sharded(1)
    _, second, dead = start(cluster)
    with checked_load(cluster):
        kill(cluster, dead)
        wait_output(cluster.nodes, ["status"], 0, "no other member can take its replicas")
        add_nodes(cluster, [None])
        check_survives(cluster, second)


@pytest.mark.tier(3)
def test_replicas_spread_again_when_a_zone_returns(new_sharded):
    """The replacement of the dead node has put two replicas into one zone."""
    cluster = new_sharded(1).spread_over(*ZONES)
    east, _, west, east_spare = start(cluster, ["east"])
    with checked_load(cluster):
        kill(cluster, west)
        wait_replaced(cluster, west)
        cluster.wait_ready([west.start()])
        cluster.removed.remove(west)
        cluster.nodes.append(west)
        check_survives(cluster, east, east_spare)


@pytest.mark.tier(3)
def test_a_restart_of_all_nodes_does_not_delay_a_replacement(new_sharded):
    """Checks that after a full restart an already replaced node does not count toward a mass
    failure, which would delay the replacement of a second dead node."""
    cluster = new_sharded(2)
    start(cluster, [None, None])
    first, second, third = members_of(cluster, 2)
    with checked_load(cluster):
        kill(cluster, first)
        wait_replaced(cluster, first)
        kill(cluster, second)
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        check_survives(cluster, third)


@pytest.mark.tier(3)
def test_a_dead_spare_does_not_delay_a_replacement(new_sharded):
    """Checks that a dead spare node does not count toward a mass failure, which would delay the
    replacement of a dead member by another spare."""
    cluster = new_sharded(1)
    survivor, second, member, spare, _ = start(cluster, [None, None])
    with checked_load(cluster):
        # Suspend automatic replacement until both the member and the spare node are dead.
        expect(0, "", [survivor], "members", "pause-replacement", "--for", "2h")
        for node in (member, spare):
            kill(cluster, node)
            wait_view(
                survivor,
                lambda view: sum(m["live"] for m in view["members"]) == len(cluster.nodes),
                "the death",
            )
        # The membership group may still be electing a leader, which readiness does not show.
        wait_output([survivor], ["members", "pause-replacement", "--for", "0"], 0)
        check_survives(cluster, second)


# ---- faulty disks and links ----


@contextlib.contextmanager
def restarting_on_full_disk(node, image):
    """Fills the node's disk, and restarts the node whenever it exits. Yields the growing list of
    its exit codes."""
    codes, is_over = [], threading.Event()
    # Limit the startup backoff after repeated failures, so that the node keeps restarting instead
    # of staying down.
    node.env["TRILITH_START_TIMEOUT"] = "1s"
    image.leave(MIB)
    node.allow_exit(EXIT_STORAGE)
    image.fill_up()

    def supervise():
        while not is_over.wait(0.2):
            if not node.running:
                codes.append(node.wait())
                node.start()

    with ThreadPoolExecutor() as pool:
        supervisor = pool.submit(supervise)
        try:
            yield codes
        finally:
            is_over.set()
            supervisor.result()
            node.kill()


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_a_node_in_a_crash_loop_is_replaced(new_sharded):
    """A node with a full disk starts, connects and exits repeatedly. It must be replaced, although
    it is never down for long."""
    cluster = new_sharded(1)
    with own_disks(cluster, cluster.nodes[2:], 512 * MIB) as [image]:
        survivor, second, full, _ = start(cluster, [None])
        cluster.drop(full)
        with checked_load(cluster):
            with restarting_on_full_disk(full, image) as codes:

                def has_exited():
                    survivor.put("large", bytes(1_000_000))
                    return bool(codes)

                wait_for(has_exited, 60, "an exit for lack of space")
                wait_replaced(cluster, full)
            assert len(codes) >= 2 and set(codes) == {4}, codes
            check_survives(cluster, second)


@pytest.mark.tier(3)
def test_an_unreachable_spare_is_skipped(new_sharded):
    """Checks that a spare node from another zone replaces a dead member if the spare in the
    member's own zone cannot reach the shard's leader."""
    cluster = new_sharded(1, "--enable-fault-injection").spread_over(*ZONES)
    leader, second, dead, unreachable, other = start(cluster, ["west", "yonder"])
    wait_leaders(cluster)
    # The metadata group's leader chooses replacements. It must reach both spare nodes, so that it
    # first picks the spare that is cut off from the shard's leader.
    body = json.dumps({"group": 0, "address": second.address})
    wait_for(
        lambda: second.request("POST", "/v1/cluster/leader", body).status == 200,
        20,
        "the leader of group 0",
    )
    with checked_load(cluster):
        expect(0, "Broke", [unreachable], "fault", "failLink", leader.address)
        kill(cluster, dead)
        wait_replaced(cluster, dead)
        check_survives(cluster, second, via=other)
        expect(0, "Fixed", [unreachable], "fault", "fixLink", leader.address)


def write_values(node, prefix, count, size):
    statuses = [
        node.put(f"{prefix}/{i}", bytes(size), {"Idempotency-Key": f"{prefix}-{i}"}).status
        for i in range(count)
    ]
    assert set(statuses) == {201}, {status: statuses.count(status) for status in set(statuses)}


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_a_replacement_waits_if_there_is_little_space(new_sharded):
    """Replicas taken over from another shard's dead member must not use the space that a healthy
    shard needs for writes.

    Each node of that shard has 50 MiB more than the minimum free space. That is enough for its
    share of the dead member's replicas (23 MiB) or for the following writes (35 MiB), but not for
    both.
    """
    cluster = new_sharded(2, "--log-retain", "1MiB")
    with own_disks(cluster, cluster.nodes, 1024 * MIB) as images:
        image_of = dict(zip(start(cluster), images))
        healthy, (_, second, dead) = members_of(cluster, 1), members_of(cluster, 2)
        write_values(healthy[0], "before", 480, 300_000)
        cluster.wait_flushed()
        for node in healthy:
            image_of[node].leave((128 + 50) * MIB)

        def has_decided():
            time.sleep(0.2)
            view = view_of(leader_of_members(cluster) or healthy[0])
            is_blocked = view["replacement"] and view["replacement"]["obstacle"] == "disk_full"
            return is_blocked or (view["shards"][1]["guests"] and is_settled(view))

        with checked_load(cluster):
            kill(cluster, dead)
            wait_for(has_decided, 40, "a replacement or an obstacle")
            write_values(healthy[0], "after", 240, 300_000)
            for node in healthy:
                image_of[node].release()
            check_survives(cluster, second)


@pytest.mark.tier(3)
def test_a_stalling_leader_leads_again_only_after_its_stalls(new_cluster):
    cluster = new_cluster(3, ["--shards", "1"], start=False).spread_over(*ZONES)
    shim = Shim(os.path.join(cluster.dir, "shim"))
    cluster.nodes[0].env.update(shim.env)
    slow, other, _ = start(cluster)
    wait_leaders(cluster)

    def stall():
        """Stalls the disk, and returns the responses to the writes that fail meanwhile."""
        timer = threading.Timer(STALL_S, shim.set, ("hold", 0))
        shim.set("hold", 1)
        timer.start()
        responses = [other.put(key, "stalled") for key in PROBES if timer.is_alive()]
        timer.join()
        return [response for response in responses if response.status not in (200, 201)]

    with checked_load(cluster):
        stall()
        for number in range(2, STALLS + 1):
            time.sleep(STALL_PERIOD_S - STALL_S)
            led = [
                group["group"]
                for group in groups_of(slow)
                if group["group"] > 0 and group["role"] == "leader"
            ]
            failed = stall()
            assert (led, failed) == ([], []), f"stall {number}"
    wait_leaders(cluster)
