"""Placement checks and a light load for large clusters that span several zones."""

import json
import time
from contextlib import contextmanager

from lib.cluster import wait_for
from lib.load import Load
from lib.old_version import terms_of, wait_equal
from lib.transactions import Teller, Workers, check_receipts, read_rows

ZONES = ("east", "north", "west")
VOTERS_MAX = 7  # the maximum number of voters in Raft group 0, which stores the membership
# One key for each tablet (partition of the key space), ordered by tablet number.
PROBES = [f"probe/{n}" for n in (0, 25, 7, 35, 8, 21, 77, 24, 11, 19, 20, 2)]
PROBES += [f"probe/{n}" for n in (15, 31, 23, 26, 5, 10, 30, 29, 1, 4, 6, 12)]


def say(text):
    print(f"scale: {text}", flush=True)


def view_of(node):
    return node.request("GET", "/v1/cluster").json()


def voters_of(view, group):
    return next(each["voters"] for each in view["groups"] if each["group"] == group)


def zone_of(node):
    return node.env["TRILITH_ZONE"]


def wait_view(node, condition, what, timeout=60):
    """Waits until the node's /v1/cluster satisfies the condition, and returns that document."""
    views = [None]

    def holds():
        # Polling is slowed down, because /v1/cluster is expensive on a large cluster.
        time.sleep(0.1)
        views[0] = view_of(node)
        return condition(views[0])

    try:
        wait_for(holds, timeout, what, node)
    except AssertionError as error:
        raise AssertionError(f"{error}: {json.dumps(views[0])}") from None
    return views[0]


def leader_of_members(cluster):
    """Returns the running node that leads the membership Raft group (group 0), or None."""
    running = [node for node in cluster.nodes if node.running]
    leader = next(group["leader"] for group in view_of(running[0])["groups"] if group["group"] == 0)
    return next((node for node in running if node.address == leader), None)


def add_nodes(cluster, zones):
    """Starts a node in each of these zones at once, and waits until all are members. None stands
    for no zone."""
    added = [cluster.add(cluster.nodes[0]) for _ in zones]
    for node, zone in zip(added, zones):
        if zone:
            node.env["TRILITH_ZONE"] = zone
        node.start()
    cluster.wait_ready(added)
    wait_view(
        cluster.nodes[0],
        lambda view: sum(m["live"] for m in view["members"]) == len(cluster.nodes),
        "the new members",
    )
    return added


def write_probes(nodes, value):
    """Writes a key of every tablet, and reads it through another node. Returns the seconds until
    the last write."""
    began = time.monotonic()
    for i, key in enumerate(PROBES):
        # Retry the write, because it may have been forwarded to a leader that has just been killed.
        wait_for(
            lambda: nodes[i % len(nodes)].put(key, value).status in (200, 201),
            20,
            f"a write of {key}",
        )
    seconds = time.monotonic() - began
    for tablet, key in enumerate(PROBES, 1):
        reader = nodes[tablet % len(nodes)]
        assert reader.get(key).body == value.encode(), key
        page = reader.request("GET", f"/v1/kv?group={tablet}&prefix={key}").json()
        assert page["items"], f"{key} is not in tablet {tablet}"
    return seconds


def is_settled(view):
    return (
        view["placement_applied"]
        and view["can_lose"] >= 1
        and all(shard["settled"] for shard in view["shards"])
    )


def has_preferred_leaders(view):
    """Returns whether each shard is led by its preferred member. With zones, the preferred members
    rotate among the zones; otherwise each is its shard's first member."""
    zones = {member["address"]: member["zone"] for member in view["members"]}

    def preferred(shard):
        return max(
            shard["members"],
            key=lambda address: zones[address] == ZONES[(shard["id"] - 1) % len(ZONES)],
        )

    return all(
        s["leaders"] == [{"address": preferred(s), "tablets": len(s["tablets"])}]
        for s in view["shards"]
    )


def wait_leaders(cluster):
    """Waits until no more transfers of leadership are due, and returns /v1/cluster."""
    return wait_view(
        cluster.nodes[0],
        lambda view: is_settled(view) and has_preferred_leaders(view),
        "the preferred leaders",
    )


def check_spread(cluster, view):
    """Checks that each shard has a node in each zone, and that no zone has a majority of the
    membership Raft group's voters."""
    zones = {node.address: zone_of(node) for node in cluster.nodes}
    assert {member["address"]: member["zone"] for member in view["members"]} == zones
    for shard in view["shards"]:
        assert sorted(zones[address] for address in shard["members"]) == list(ZONES), (shard, zones)
    voters = [zones[address] for address in voters_of(view, 0)]
    assert len(voters) == min(len(zones), VOTERS_MAX)
    assert all(2 * voters.count(zone) < len(voters) for zone in ZONES), voters
    assert view["survives_zone_loss"] is True


def count_elections(nodes, before):
    return sum(term - before[group] for group, term in terms_of(nodes).items())


@contextmanager
def light_load(cluster, name):
    """Runs clients during the block, and checks their writes afterwards. Yields a function that
    waits for progress of every client."""
    tellers = [Teller(cluster, number, 1) for number in range(2)]
    with Load(cluster, clients=3, pause=0.02) as load, Workers(tellers) as workers:

        def wait_progress():
            load.wait_progress()
            workers.wait_progress(5)

        wait_progress()
        yield wait_progress
        wait_progress()
    node = cluster.nodes[0]
    node.patience = 30
    load.check(node)
    check_receipts(read_rows(node), tellers, True)
    wait_equal(cluster)
    say(
        f"{name}: {load.acked} writes and {sum(teller.operations for teller in tellers)} "
        "transactions, none lost or repeated; a client waited at most "
        f"{max(client.longest_gap for client in load.clients):.1f} s"
    )
