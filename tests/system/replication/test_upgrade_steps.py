"""Follows the upgrade steps of CHANGELOG.md on clusters of the previous build, under load."""

import os

import pytest

from lib.cluster import program, wait_for, wait_output
from lib.old_version import build_old, replace, wait_equal
from lib.upgrade_writer import Writer
from lib.watches import Watch

# The nodes listen on all addresses, as they do by default.
pytestmark = [pytest.mark.tier(3), pytest.mark.needs("history"), pytest.mark.private_network]


class Settings:
    old = ""  # a directory with the old programs, which are then not built


@pytest.fixture(scope="module")
def old(settings):
    return os.path.abspath(settings.old or build_old())


@pytest.mark.parametrize("is_secured", [False, True], ids=["open", "secured"])
def test_a_cluster_is_upgraded_without_a_pause(old, new_cluster, is_secured):
    cluster = new_cluster(3, secured=is_secured, start=False)
    for node in cluster.nodes:
        node.env = {"TRILITH_LISTEN": f"0.0.0.0:{node.port}"}
        node.env |= {} if is_secured else {"TRILITH_OPEN": "yes"}
        node.program = os.path.join(old, "trilithd")
        node.start()
    cluster.wait_ready()
    credentials = ["--secret-file", cluster.keys.secret_file] if is_secured else []
    with Watch(cluster.nodes[0], "key=watched") as watch:
        old_position = watch.line()["position"]

    def restart(node, path):
        wait_output(cluster.nodes, [*credentials, "members", "can-stop", node.address], 0)
        replace(cluster, [node], path)
        counts = [writer.count for writer in writers]
        wait_for(
            lambda: all(w.count > n + 1 for w, n in zip(writers, counts, strict=True)), 60, "writes"
        )
        wait_output([node], [*credentials, "scan", "writer/"], 0, "writer/0")

    writers = [Writer(list(cluster.nodes), number, False) for number in range(3)]
    for writer in writers:
        writer.start()
    try:
        for node in cluster.nodes:
            node.env["TRILITH_GAP_FILLING"] = "yes"
        restart(cluster.nodes[0], os.path.join(old, "trilithd"))
        for node in cluster.nodes:
            restart(node, program("trilithd"))
        wait_output(cluster.nodes, [*credentials, "upgrade", "finish"], 0)
    finally:
        for writer in writers:
            writer.stop.set()
            writer.join()

    wait_equal(cluster)
    for writer in writers:
        writer.check(cluster.nodes[0])
    print(f"upgrade: the slowest write took {max(writer.slowest for writer in writers):.2f} s")
    cluster.nodes[0].put("watched", "v")
    with Watch(cluster.nodes[1], f"key=watched&since={old_position}") as watch:
        assert watch.events()[0]["value"] == "v"
