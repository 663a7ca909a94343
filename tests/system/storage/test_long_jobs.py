"""Checks that backups, defrags and snapshots take as long as a slow volume needs, and that they end
cleanly when they pin too much space. `scripts/test --long` runs the full sizes."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time

import pytest

from lib.cluster import Cluster, program, run_trilith, wait_for, wait_output
from lib.disk import MIB
from lib.memory import Cgroup, evict, stop_all, table_files
from lib.volumes import Volume, groups_of, place, start_aged

# The images of the third tier are too large for memory.
pytestmark = pytest.mark.needs("disk", "cgroups", *Volume.needs)

HOUR = 3600
QUARTER = "have taken a quarter of the free space"


@contextlib.contextmanager
def aged_cluster(base, count, keys, *options, memory=128 * MIB):
    """Yields a cluster with aged tables that are not cached, its members, and a joiner. Each node
    has a memory limit, and a `disk` without limits."""
    with contextlib.ExitStack() as stack:
        disks = [stack.enter_context(Volume(base)) for _ in range(count + 1)]
        cgroups = [stack.enter_context(Cgroup(i, memory)) for i in range(count + 1)]
        cluster = stack.enter_context(Cluster(count, options=options, start=False))
        members = list(cluster.nodes)
        for node, disk in zip(members, disks):
            place(node, disk)
        start_aged(cluster, keys, 1000)
        stop_all(members)

        joiner = cluster.add(members[0])
        place(joiner, disks[-1])
        for node, disk, cgroup in zip(cluster.nodes, disks, cgroups):
            node.disk, node.wrapper = disk, [*cgroup.wrapper, *node.wrapper]
        for node in members:
            for path in table_files(node):
                evict(path)
            node.start()
        cluster.wait_ready(members)
        yield cluster, members, joiner


def bench(nodes, keys, *options):
    targets = ",".join(node.address for node in nodes)
    options = "--targets", targets, "--keys", keys, "--value-bytes", 1000, *options
    return [program("trilith-bench"), *map(str, options)]


@contextlib.contextmanager
def load(nodes, keys, mode, rate):
    options = "--mode", mode, "--rate", rate, "--connections", 16, "--seconds", HOUR
    with subprocess.Popen(bench(nodes, keys, *options), stdout=subprocess.DEVNULL) as process:
        try:
            yield
            assert process.poll() is None, "the load has ended"
        finally:
            process.kill()


def status_of(node):
    return node.request("GET", "/v1/status", timeout=60).json()


def aborted(node):
    return {job["job"]: job["reason"] for job in status_of(node)["aborted_jobs"]}


def succeed(nodes, *words):
    began = time.monotonic()
    done = run_trilith(nodes, *words, text=True, timeout=HOUR)
    assert done.returncode == 0, done.stdout + done.stderr
    print(f"{words[0]}: {time.monotonic() - began:.0f} s")


def count_snapshots(node):
    return node.log_text().count(f"event=snapshot_receive_begin node={node.address} group=1 ")


def wait_joined_with_one_snapshot(cluster, joiner):
    began = time.monotonic()
    wait_for(joiner.ready, 300, "the new member", *cluster.nodes)
    cluster.wait_members(cluster.nodes)
    print(f"new member: {time.monotonic() - began:.0f} s")
    assert count_snapshots(joiner) == 1
    assert not any(map(aborted, cluster.nodes))


def wait_checked_leader(members):
    """Waits until a verified replica leads. Any other leader is about to hand over, after which its
    successor would send a second snapshot."""

    def are_leaders_checked():
        time.sleep(0.2)
        leaders = [group for group in groups_of(members) if group["role"] == "leader"]
        return {group["group"] for group in leaders if group["table_checked"]} == {0, 1}

    wait_for(are_leaders_checked, 300, "a leader with a checked table", *members)


def begin_slow_snapshot(joiner):
    # The limit begins after the new node has created its files, and before it can join.
    joiner.join.pause()
    joiner.start()
    wait_for(lambda: "event=listening" in joiner.log_text(), 20, "the new node's start", joiner)
    joiner.disk.limit(0, 3)
    joiner.join.resume()
    wait_for(lambda: count_snapshots(joiner) > 0, 20, "a snapshot", joiner)


@pytest.mark.tier(3)
@pytest.mark.own_process
def test_jobs_succeed_on_a_slow_volume(tmp_path):
    keys = 110_000
    with aged_cluster(tmp_path, 3, keys, "--log-retain", "1MiB") as (cluster, members, joiner):
        for node in cluster.nodes:
            node.disk.limit(700)  # The puts leave about 500 for reads.
        with load(members, keys, "put", 25), load(members, keys, "get", 50):
            succeed(members, "backup", tmp_path / "saved")
            succeed(members, "verify", tmp_path / "saved")
            wait_checked_leader(members)
            joiner.start()
            wait_joined_with_one_snapshot(cluster, joiner)
            succeed(members, "defrag")  # comes last, because it makes the tables young
        cluster.wait_equal(60)


@pytest.mark.tier(3)
@pytest.mark.own_process
def test_a_large_backup_succeeds_beside_gets(tmp_path):
    keys = 1_000_000
    with aged_cluster(tmp_path, 1, keys, memory=512 * MIB) as (_, members, _):
        print(f"table: {sum(map(os.path.getsize, table_files(members[0]))) // MIB} MiB")
        members[0].disk.limit(3000)
        with load(members, keys, "get", 1000):
            succeed(members, "backup", tmp_path / "saved")
        succeed(members, "verify", tmp_path / "saved")
        assert not aborted(members[0])


@pytest.mark.tier(3)
def test_jobs_succeed_after_many_retentions_of_the_log(tmp_path):
    keys = 15_000
    with aged_cluster(tmp_path, 1, keys, "--log-retain", "1MiB") as (cluster, members, joiner):
        begin_slow_snapshot(joiner)
        joiner.pause()
        subprocess.run(bench(members, keys, "--fill"), check=True)

        for node in cluster.nodes:
            node.disk.limit(3000)
        joiner.resume()
        with load(members, keys, "put", 25):
            succeed(members, "backup", tmp_path / "saved")
            wait_joined_with_one_snapshot(cluster, joiner)
            succeed(members, "defrag")
        cluster.wait_equal(60)


@pytest.mark.tier(3)
def test_jobs_end_cleanly_with_little_free_space(tmp_path):
    keys, free_bytes = 15_000, 260 * MIB  # too little for temporary files
    with aged_cluster(tmp_path, 1, keys, "--log-retain", "1MiB") as (cluster, [node], joiner):
        with open(f"{node.disk.dir}/ballast", "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(node.dir).free - free_bytes)
        begin_slow_snapshot(joiner)
        joiner.pause()
        backup = node.request("POST", "/v1/snapshots", body='{"group":1}').json()["id"]

        # The client of the backup reads the same chunk again and again.
        while not {"backup", "snapshot"} <= aborted(node).keys():
            assert node.request("GET", f"/v1/snapshots/{backup}/0").status in (200, 507)
            assert json.loads(subprocess.check_output(bench([node], 4000, "--fill")))["ok"] == 4000
            assert shutil.disk_usage(node.dir).free > free_bytes * 0.6
        print(f"free: {shutil.disk_usage(node.dir).free // MIB} of {free_bytes // MIB} MiB")
        assert node.request("GET", f"/v1/snapshots/{backup}/0").status == 507

        joiner.disk.remove_limits()
        joiner.resume()
        cluster.wait_members(cluster.nodes)
        output = wait_output([node], ["status"], 0)
        for job in "backup", "snapshot":
            assert re.search(f"{node.address} aborted a {job} of group 1 .*{QUARTER}", output)
        succeed([node], "backup", tmp_path / "saved")
        cluster.wait_equal(60)


@pytest.mark.tier(3)
@pytest.mark.own_process
def test_an_operator_can_pass_a_check_that_does_not_end(tmp_path):
    """Follows "If the check does not end" of docs/operations/troubleshoot.md."""
    with aged_cluster(tmp_path, 1, 15_000, "--log-retain", "1MiB") as (cluster, [node], _):
        stop_all([node])
        with open(f"{node.disk.dir}/ballast", "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(node.dir).free - 250 * MIB)
        for path in table_files(node):
            evict(path)
        node.disk.limit(300)
        cluster.wait_ready([node.start()])

        while "scrub" not in aborted(node):
            assert not cluster.data_group(node)["table_checked"]
            assert node.put(f"new{time.monotonic_ns()}", bytes(500_000)).status == 201
        wait_output([node], ["status"], 0, "If the check does not end")

        node.disk.remove_limits()
        stop_all([node])
        succeed([node], "inspect", node.dir)
        cluster.wait_ready([node.start(["--skip-start-check"])])
        assert cluster.data_group(node)["table_checked"]
