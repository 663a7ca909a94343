"""Checks which operations fail and which continue when a disk is full or a table has reached
--map-size."""

import os
import random
import re
import subprocess
import time

import pytest

from lib.cluster import program, run_trilith, wait_for
from lib.damage import data_groups, flip, scrub_node, wait_equal
from lib.disk import MIB, cluster_on_images
from lib.limits import at_most
from lib.server_process import EXIT_STORAGE

VALUE = os.urandom(MIB // 2)


def fill(cluster, code, limit):
    """Writes new keys until a node responds with 507. Returns the number of keys written, and the
    error."""
    for number in range(limit):
        response = cluster.nodes[number % len(cluster.nodes)].put(f"big{number}", VALUE)
        if response.status == 507:
            error = response.json()["error"]
            assert error["code"] == code, error
            assert error["outcome"] == "not_executed", error
            return number, error
        assert response.status in (200, 201)
    raise AssertionError(f"{limit} values were taken")


def expect_refused(cluster, code):
    for node in cluster.nodes:
        response = node.put("new", VALUE)
        assert response.status == 507 and response.json()["error"]["code"] == code
        assert node.get("big0").body == VALUE
        body = '{"then":[{"op":"delete","key":"absent"}]}'
        response = node.request("POST", "/v1/txn", body=body)
        assert response.status == 200


def expect_no_space(node, code):
    """Checks that the node stays ready, and reports its lack of free space in /readyz, /v1/status
    and /metrics."""
    wait_for(node.ready, 10, "a node without free space to be ready", node)
    assert b"no free space for new data" in node.request("GET", "/readyz").body
    verbose = node.request("GET", "/readyz?verbose").json()
    assert verbose["ready"] and verbose["space"] == code and "can_lose" in verbose, verbose
    assert node.request("GET", "/v1/status").json()["disk"]["space"] == code
    assert node.metrics()["trilith_has_free_space"] == 0


def wait_writes(cluster):
    wait_for(
        lambda: all(n.put("again", "x").status in (200, 201) for n in cluster.nodes),
        30,
        "writes to go on",
    )


def space_of(node):
    return node.request("GET", "/v1/status").json()["disk"]["space"]


def space_known_by(node):
    """Returns each member's disk space state, such as "ok" or "disk_full", as this node knows
    it."""
    return {m["address"]: m["space"] for m in node.request("GET", "/v1/cluster").json()["members"]}


def status_text(cluster):
    return run_trilith(cluster.nodes[:1], "-o", "table", "status", text=True).stdout


# The arguments, the option that the error names, and the limit of the address space.
IMPOSSIBLE = {
    "43TiB": ("--map-size 43TiB", "--map-size", None),
    "17TiB": ("--map-size 17TiB", "--map-size", None),
    "map_exceeds_address_space": ("--map-size 100GiB", "--map-size", 1 << 38),
    "tiny_address_space": ("", "--map-size", 4_000_000_000),
    "records": ("--map-size 64MiB --idempotency-records 1000000", "--idempotency-records", None),
    "same_port": ("--peer-listen 127.0.0.1:1", "--peer-listen", None),
}


@pytest.mark.parametrize("case", IMPOSSIBLE)
def test_options_that_cannot_work_are_refused(case):
    arguments, option, limit = IMPOSSIBLE[case]
    command = ["prlimit", f"--as={limit}"] if limit else []
    command += [program("trilithd"), "--address", "127.0.0.1:1", "--data-dir", "/nonexistent/x"]
    done = subprocess.run([*command, *arguments.split()], capture_output=True, text=True)
    assert done.returncode == 2 and option in done.stderr, done


def test_the_largest_map_size_works(new_cluster):
    [node] = new_cluster(1, ["--map-size", "16TiB"]).nodes
    assert node.put("k", "v").status == 201


@pytest.mark.tier(3)
def test_full_maps_allow_reads_and_deletions(new_cluster):
    """This also holds after all nodes were killed, and the deletions free space."""
    cluster = new_cluster(3, options=["--map-size", "64MiB"])
    count, error = fill(cluster, "map_full", 600)
    assert "--map-size" in error["message"], error
    assert count > 100
    wait_for(
        lambda: all(b"no free space" in n.request("GET", "/readyz").body for n in cluster.nodes),
        15,
        "all to have no free space",
    )
    for node in cluster.nodes:
        expect_no_space(node, "map_full")
    expect_refused(cluster, "map_full")
    assert cluster.leader().metrics()["trilith_can_lose"] < 0
    text = status_text(cluster)
    assert "Too few voters have free space" in text and "--map-size" in text, text
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    expect_refused(cluster, "map_full")
    for number in range(1, count):
        assert cluster.nodes[number % 3].request("DELETE", f"/v1/kv/big{number}").status == 200
    wait_writes(cluster)
    cluster.wait_equal()
    assert all(n.running for n in cluster.nodes)
    print(
        f"space: --map-size reached with {count} values: refused, read, deleted, started again, "
        "and free space again"
    )


def wait_flushes(cluster):
    cluster.wait_equal()
    wait_for(
        lambda: all((g := cluster.data_group(n))["flushed"] == g["applied"] for n in cluster.nodes),
        30,
        "the flushes",
    )


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_deletions_make_the_space_in_tables_reusable():
    """A defrag is refused while the live data does not fit, and returns the space afterwards."""
    with cluster_on_images(400 * MIB, "--log-retain", "16MiB") as (cluster, images):
        count, _ = fill(cluster, "disk_full", 800)
        wait_flushes(cluster)
        # Fill all disks to the same level, regardless of which node refused a write first.
        for image in images:
            if image.free() > 100 * MIB:
                image.leave(100 * MIB)
        # Wait until all nodes have measured the full disks, because they may accept writes based on
        # an older measurement.
        wait_for(
            lambda: all(
                member["free_bytes"] < 102 * MIB
                for node in cluster.nodes
                for member in node.request("GET", "/v1/cluster").json()["members"]
            ),
            10,
            "all to know of the full disks",
        )
        expect_refused(cluster, "disk_full")
        done = run_trilith(cluster.nodes, "defrag", "--timeout", "60", text=True)
        assert done.returncode == 1, done
        assert done.stdout.count("does not fit on this node's disk (disk_full)") == 3, done
        for number in range(4, count):
            assert cluster.nodes[number % 3].request("DELETE", f"/v1/kv/big{number}").status == 200
        wait_writes(cluster)
        wait_flushes(cluster)
        for number in range(40):
            response = cluster.nodes[number % 3].put(f"new{number}", VALUE)
            assert response.status == 201
        before = [image.free() for image in images]
        # The disks are still below the free-space limit, which proves that the accepted writes
        # reused free pages within the tables.
        assert max(before) < 128 * MIB
        done = run_trilith(cluster.nodes, "defrag", text=True)
        assert done.returncode == 0, done
        wait_for(
            lambda: all(i.free() > b + 50 * MIB for i, b in zip(images, before)),
            10,
            "the space to be returned",
        )
        wait_for(
            lambda: all(space_of(n) == "ok" for n in cluster.nodes),
            10,
            "the nodes to notice the free space",
        )
        cluster.wait_equal()
        assert all(
            n.get(key).body == VALUE for n in cluster.nodes for key in ("big0", "big3", "new39")
        )
        print(
            f"space: {count} values fill the disks; after deletions writes are accepted again, and "
            f"defrag raises the free space from {before[0] // MIB} to {images[0].free() // MIB} MiB"
        )


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_a_repair_waits_for_space_with_a_bounded_log():
    """Clients keep writing. The status names the missing space, and the repair needs the table's
    size only once."""
    with cluster_on_images(600 * MIB, "--log-retain", "4MiB") as (cluster, images):
        leader, damaged = cluster.leader(), cluster.followers()[0]
        image = images[cluster.nodes.index(damaged)]
        keys = [f"big{number}" for number in range(80)]
        for key in keys:
            assert leader.put(key, VALUE).status == 201
        cluster.wait_equal()
        # Defragmenting flushes all rows to the table files at once.
        assert run_trilith(cluster.nodes, "defrag").returncode == 0
        wait_for(
            lambda: len([d for d in os.listdir(damaged.dir) if d.startswith("kv.1.")]) == 1,
            10,
            "one table",
        )
        # Take the size of the table to repair from the leader, because replicas keep different
        # amounts of change history.
        table_bytes = data_groups(leader)[1]["map_used_bytes"]
        # Leave too little free space for a repair, which needs the table's size plus 32 MiB.
        image.leave(table_bytes + 12 * MIB)
        flip(damaged, 1, "value", random.Random(1), keys)
        scrub_node(damaged)
        # Write more than fits into the free disk space plus the log file's initial 128 MiB, to
        # check that the log stops growing.
        for number in range(420):
            assert leader.put("hot", VALUE + b"%d" % number).status in (200, 201)
        assert damaged.running
        assert image.free() > table_bytes
        group = data_groups(damaged)[1]
        missing = group["repair_missing_bytes"]
        assert group["refuses_entries"] and 4 * MIB < missing < 32 * MIB, group
        text = run_trilith(cluster.nodes, "status", text=True).stdout
        assert "MiB more free space" in text, text
        assert f"{damaged.address} accepts no entries of group 1" in text, text
        assert re.search(
            rb"^trilith_repair_missing_bytes [1-9]", damaged.request("GET", "/metrics").body, re.M
        )
        assert damaged.get("hot").body == VALUE + b"419"
        os.truncate(image.ballast, os.path.getsize(image.ballast) - missing - 4 * MIB)
        assert image.free() < 2 * table_bytes
        wait_equal(cluster)
        assert not data_groups(damaged)[1]["refuses_entries"]
        assert damaged.get("hot?consistency=local").body == VALUE + b"419"
        print(
            f"space: the repair of a table of {table_bytes // MIB} MiB waits for {missing // MIB} "
            "MiB with a bounded log"
        )


@pytest.fixture(scope="module")
def disks():
    """A cluster with keys to read and to delete, and the file systems of its nodes."""
    with cluster_on_images(900 * MIB) as (cluster, images):
        leader = cluster.leader()
        assert leader.put("big0", VALUE).status == 201
        for number in range(20):
            assert leader.put(f"small{number}", "x").status == 201
        yield cluster, images


@pytest.mark.needs("loop")
def test_a_leader_with_a_nearly_full_disk_hands_over(disks):
    cluster, images = disks
    leader = cluster.leader()
    image = images[cluster.nodes.index(leader)]
    other = next(n for n in cluster.nodes if n is not leader)
    refused, number, began = 0, 0, time.monotonic()
    image.leave(100 * MIB)

    def is_led_by_another():
        nonlocal refused, number
        response = other.put(f"small{number % 100}", "x", repeats=False)
        refused += response.status not in (200, 201)
        number += 1
        return other.status()["leader"] not in (leader.address, None)

    wait_for(is_led_by_another, 30, "another leader")
    moved = time.monotonic() - began
    wait_for(lambda: space_of(leader) == "disk_full", 10, "the former leader to notice")
    expect_no_space(leader, "disk_full")
    now = cluster.leader()
    wanted = {n.address: "disk_full" if n is leader else "ok" for n in cluster.nodes}
    wait_for(lambda: space_known_by(now) == wanted, 10, "the leader to know of it")
    assert now.request("GET", "/v1/cluster").json()["can_lose"] == 0
    body = f'{{"group":1,"address":"{leader.address}"}}'
    for node in (now, leader):
        response = node.request("POST", "/v1/cluster/leader", body=body)
        assert response.status == 409 and response.json()["error"]["code"] == "no_space"
    text = status_text(cluster)
    assert f"{leader.address} has no free space for new data" in text, text
    image.release()
    wait_for(
        lambda: now.request("GET", "/v1/cluster").json()["can_lose"] == 1,
        10,
        "the cluster to report the free space",
    )
    print(
        f"space: the leader's disk is nearly full: another one leads after {moved:.2f} s, {number} "
        f"writes, {refused} refused"
    )
    at_most("the leader's disk is nearly full: until another leads", moved, 2, " s")
    at_most("the leader's disk is nearly full: refused writes", refused, 0)


@pytest.mark.needs("loop")
def test_nearly_full_disks_allow_reads_and_deletions(disks):
    cluster, images = disks
    for image in images:
        image.leave(100 * MIB)
    full = {n.address: "disk_full" for n in cluster.nodes}
    wait_for(lambda: space_known_by(cluster.leader()) == full, 10, "the leader to know of all")

    def count_handovers():
        return sum(n.log_text().count('reason="no free space for new data"') for n in cluster.nodes)

    handovers = count_handovers()
    expect_refused(cluster, "disk_full")
    assert cluster.leader().metrics()["trilith_can_lose"] < 0
    for number in range(20):
        assert cluster.nodes[number % 3].request("DELETE", f"/v1/kv/small{number}").status == 200
    assert count_handovers() == handovers, "no other leader could accept the writes either"
    for node in cluster.nodes:
        expect_no_space(node, "disk_full")
    for image in images:
        image.release()
    began = time.monotonic()
    wait_writes(cluster)
    took = time.monotonic() - began
    print(
        f"space: all disks are nearly full: refused, read and deleted; writes go on {took:.2f} s "
        "after there is free space"
    )
    at_most("free space again on all disks: until writes go on", took, 5, " s")


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_a_follower_without_a_free_block_exits(disks):
    """Checks that a follower with a completely full disk logs the reason and exits with code 4, and
    restarts once space is freed."""
    cluster, images = disks
    follower = cluster.followers()[0]
    image = images[cluster.nodes.index(follower)]
    image.fill_up()
    leader = cluster.leader()
    deadline = time.monotonic() + 30
    number = 0
    while follower.running and time.monotonic() < deadline:
        assert leader.put(f"more{number}", VALUE).status in (200, 201)
        number += 1
    follower.wait_exit(EXIT_STORAGE)
    text = follower.log_text()
    assert "No space left" in text or "no free block left" in text, text[-2000:]
    image.release()
    follower.start()
    cluster.wait_ready([follower])
    cluster.wait_equal()
    print(
        f"space: a follower without a free block ends after {number} values, says so, and comes "
        "back"
    )
