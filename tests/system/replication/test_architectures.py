"""Checks a cluster of native nodes and of arm64 nodes under qemu. `scripts/test arm64` runs it."""

import os
from pathlib import Path

import pytest

from lib.cluster import program, run_trilith, wait_for
from lib.load import Load

pytestmark = pytest.mark.tier(4)

EM_AARCH64 = b"\xb7\0"


def machine_of(path):
    return Path(path).read_bytes()[18:20]


@pytest.fixture(scope="module")
def programs():
    """The native trilithd and that for arm64."""
    if "ARM64_BUILD" not in os.environ:
        pytest.skip("needs the build of `scripts/test arm64`")
    native, arm64 = program("trilithd"), f"{os.environ['ARM64_BUILD']}/trilithd"
    assert machine_of(native) != machine_of(arm64) == EM_AARCH64
    return native, arm64


def start(cluster, *programs):
    for node, path in zip(cluster.nodes, programs):
        node.program = path
        node.start(["--map-size", "256MiB"])  # qemu keeps a record for each mapped page.
    cluster.wait_ready()


def test_each_architecture_leads_and_opens_the_data_of_the_other(new_cluster, programs, seed):
    native, arm64 = programs
    cluster = new_cluster(3, start=False)
    start(cluster, native, arm64, arm64)

    def make_leader(node):
        run_trilith(cluster.nodes, "leader", "transfer", node.address)
        return cluster.leader(60) is node

    with Load(cluster, clients=4, seed=seed, pause=0.01) as load:
        for node in cluster.nodes:
            wait_for(lambda: make_leader(node), 120, "the transfer of the leadership")
            load.wait_progress()

        # Some writes are then in the tables, and the later ones only in the logs.
        load.pause()
        cluster.wait_flushed()
        load.resume()
        load.wait_progress()
        for node in cluster.nodes:
            node.kill()

        start(cluster, arm64, native, native)
        load.wait_progress()
    load.check()
    cluster.wait_equal()


@pytest.mark.parametrize("direction", [1, -1], ids=["to_arm64", "from_arm64"])
def test_a_snapshot_reaches_the_other_architecture_over_tls(new_cluster, programs, direction):
    sender, receiver = programs[::direction]
    cluster = new_cluster(3, options=["--log-retain", "1MiB"], start=False, secured=True)
    start(cluster, sender, sender, receiver)
    away = cluster.nodes[2]
    cluster.wait_equal()
    away.kill()
    leader = cluster.leader(60)
    needed = cluster.data_group(leader)["commit"] + 1

    def write_until_compacted():
        leader.put(os.urandom(1).hex(), os.urandom(50_000))
        return all(cluster.data_group(node)["first"] > needed + 10 for node in cluster.nodes[:2])

    wait_for(write_until_compacted, 120, "the deletion of the log")

    # Without a restart, the leader could still send the deleted entries from its memory.
    for node in cluster.nodes:
        node.kill()
    start(cluster, sender, sender, receiver)
    cluster.wait_equal(120)
    assert away.metrics()["trilith_snapshots_installed_total"] >= 1
