"""Tests that no read and no watch returns a purged value, and that none loses an event instead."""

import json
import signal

import pytest

from lib import backups
from lib.cluster import Cluster, run_trilith
from lib.etcd_api import OUT_OF_RANGE, Gateway, expect_error
from lib.secured import expect
from lib.version_rules import keep_versions
from lib.watches import Watch

LAYOUTS = {"single": [], "sharded": ["--shards", "1"]}


def checkpoint(node):
    return run_trilith([node], "checkpoint", text=True, check=True).stdout.strip()


def leak_and_purge(cluster):
    """Writes secrets, removes and purges them, and returns the positions between these steps."""
    node = cluster.nodes[0]
    keep_versions(node, "cfg/", 5)
    expect(node.put("quiet", "public"), 201)
    positions = {"empty": checkpoint(node)}
    for key in "cfg/replaced", "cfg/deleted", "unruled", "cfg-neighbour":
        expect(node.put(key, "secret" if key != "cfg-neighbour" else "first"), 201)
    positions["leaked"] = checkpoint(node)
    for key in "cfg/replaced", "unruled", "cfg-neighbour":
        expect(node.put(key, "public"), 200)
    expect(node.request("DELETE", "/v1/kv/cfg/deleted"), 200)
    positions["removed"] = checkpoint(node)

    backups.expect(0, "2", [node], "versions", "purge", "--prefix", "cfg/")
    backups.expect(3, "hidden now", [node], "versions", "purge", "unruled")
    return positions


@pytest.fixture(scope="module", params=LAYOUTS.values(), ids=LAYOUTS)
def purged(request):
    with Cluster(3, request.param) as cluster:
        yield cluster, leak_and_purge(cluster)


def check_reads(node, positions):
    leaked = positions["leaked"]
    for key in "cfg/replaced", "cfg/deleted", "unruled":
        node.get(key)  # The node has then applied the purge.
        expect(node.get(f"{key}?at={leaked}"), 410, "compacted")
    for query in "prefix=cfg/", "reverse":
        expect(node.request("GET", f"/v1/kv?{query}&at={leaked}"), 410, "compacted")

    assert node.get(f"cfg-neighbour?at={leaked}").body == b"first"
    assert node.request("GET", f"/v1/kv?count_only&at={leaked}").json()["count"] == 5
    assert node.get(f"cfg/replaced?at={positions['removed']}").body == b"public"
    assert node.get(f"cfg/replaced?at={positions['empty']}").status == 404


def first_of(node, query):
    """Returns the first events of a watch, or the code of its error."""
    with Watch(node, query) as watch:
        return watch.error or watch.events()


def check_watches(node, positions):
    for query in (
        f"prefix=cfg/&since={positions['empty']}",
        f"key=unruled&since={positions['empty']}",
        f"key=cfg/replaced&previous&since={positions['leaked']}",
        f"key=cfg/deleted&previous&since={positions['leaked']}",
    ):
        assert first_of(node, query) == "compacted", query

    assert first_of(node, f"key=cfg/deleted&since={positions['leaked']}")[0]["op"] == "delete"
    assert first_of(node, f"key=cfg/replaced&since={positions['leaked']}")[0]["value"] == "public"
    assert first_of(node, f"key=cfg-neighbour&since={positions['empty']}")[0]["value"] == "first"


def test_reads_and_watches_that_need_a_purged_value_are_compacted(purged):
    cluster, positions = purged
    for node in cluster.nodes:
        check_reads(node, positions)
        check_watches(node, positions)


def test_no_verb_prints_a_purged_value(purged):
    cluster, positions = purged
    at = ("--at", positions["leaked"])
    for code, words in (
        (1, ["get", "cfg/replaced", *at]),
        (1, ["scan", "cfg/", *at]),
        (1, ["export", *at, "-"]),
        (1, ["watch", "--prefix", "cfg/", "--since", positions["empty"]]),
        (0, ["history", "cfg/replaced"]),
        (0, ["history", "unruled"]),
        (0, ["log", "show", "--limit", "1"]),
    ):
        done = backups.expect(code, "purged" * code, cluster.nodes, *words)
        assert b"secret" not in done.stdout, words


@pytest.mark.tier(3)
def test_a_purge_outlasts_a_crash_a_flush_and_a_snapshot(purged):
    cluster, positions = purged
    for how in signal.SIGKILL, signal.SIGTERM:
        for node in cluster.nodes:
            node.kill(how)
        cluster.wait_ready([node.start() for node in cluster.nodes])
        check_reads(cluster.nodes[1], positions)
        check_watches(cluster.nodes[1], positions)

    last = cluster.nodes[-1]
    last.kill()
    last.empty()
    last.start()
    cluster.wait_members(cluster.nodes)
    cluster.wait_ready()
    check_reads(last, positions)
    check_watches(last, positions)


def test_clients_of_etcd_get_no_purged_value(new_cluster):
    cluster = new_cluster(1)
    revisions = {name: int(at.split("@")[0]) for name, at in leak_and_purge(cluster).items()}
    with Gateway(cluster.nodes[0]) as client:
        past = client.call("range", key=b"cfg/replaced", revision=revisions["leaked"])
        expect_error(past, OUT_OF_RANGE, "compacted")
        assert client.must("range", key=b"cfg-neighbour", revision=revisions["leaked"])["kvs"]

        for request in (
            {"start_revision": revisions["empty"] + 1},
            {"start_revision": revisions["leaked"] + 1, "prev_kv": True},
        ):
            stream = client.open("watch", {"create_request": {"key": b"cfg/replaced", **request}})
            while not (response := stream.read()).keys() & {"canceled", "events"}:
                pass
            assert "secret" not in str(response), response
            assert response.get("canceled") or request.get("prev_kv"), response


def test_a_restored_cluster_has_no_purged_value(purged, new_cluster, tmp_path):
    backups.expect(0, "Saved", purged[0].nodes, "backup", tmp_path / "backup")
    [node] = new_cluster(1).nodes
    backups.expect(0, "Restored", [node], "restore", tmp_path / "backup")
    done = backups.expect(0, "public", [node], "-o", "json", "history", "cfg/replaced")
    assert json.loads(done.stdout.splitlines()[0])["purged"]
