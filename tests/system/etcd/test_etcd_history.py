"""Tests that lists and watches of large objects survive churn and restarts, with default options
and 2 GiB of memory for each node."""

import pytest

from lib.cluster import wait_for, wait_output
from lib.etcd_api import OUT_OF_RANGE, UNAVAILABLE, Grpc, expect_error, prefix, put_all
from lib.memory import limited_cluster
from lib.secured import stop

pytestmark = pytest.mark.needs("py:hpack", "cgroups", "disk")

MIB, GIB = 1 << 20, 1 << 30
KEYS = [b"pods/%03d" % i for i in range(100)]
PODS = prefix(b"pods/")


def value_of(version):
    return b"%04d" % version * 5000


def update_pods(node, versions):
    """Writes each version to all pods, and returns the last revision."""
    with Grpc(node) as client:
        for version in versions:
            put_all(client, KEYS, value_of(version))
        return client.must("range", key=b"a")["header"]["revision"]


def next_page(revision):
    return PODS | {"key": KEYS[10], "limit": 10, "revision": revision}


def check_page(page):
    assert "kvs" in page, page
    assert [(row["key"], row["value"]) for row in page["kvs"]] == [
        (key, value_of(0)) for key in KEYS[10:20]
    ]
    assert page["count"] == 90


def check_events(watch, versions):
    wanted = [(key, version) for version in versions for key in KEYS]
    while wanted:
        response = watch.read()
        assert "events" in response, response
        for event in response["events"]:
            key, version = wanted.pop(0)
            assert (event["kv"]["key"], event["kv"]["value"]) == (key, value_of(version))
            assert event["prev_kv"]["value"] == value_of(version - 1)


def test_a_list_and_watches_outlast_3000_updates_and_a_rolling_restart():
    versions = range(1, 31)
    with limited_cluster(3, 2 * GIB) as cluster:
        first = cluster.nodes[0]
        update_pods(first, [0])
        with Grpc(first) as client:
            for value in (b"replaced", b"own"):
                revision = client.must("put", key=b"own", value=value)["header"]["revision"]
            paused = client.watch(**PODS, prev_kv=True)
            update_pods(first, versions)
            check_events(paused, versions)
            check_page(client.call("range", **next_page(revision)))
        assert first.metrics()["trilith_history_bytes"] < 1.05 * 6100 * len(value_of(0))

        for node in cluster.nodes:
            wait_output(cluster.nodes, ["members", "can-stop", node.address], 0)
            stop(node)
            cluster.wait_ready([node.start()])

        for node in reversed(cluster.nodes):
            with Grpc(node) as client:
                check_page(client.call("range", **next_page(revision)))
                [own] = client.watch(key=b"own", start_revision=revision, prev_kv=True).read()[
                    "events"
                ]
                assert own["prev_kv"]["value"] == b"replaced"
        with Grpc(first) as client:
            check_events(client.watch(**PODS, start_revision=revision, prev_kv=True), versions)
        assert first.metrics()['trilith_history_seconds{group="1"}'] >= 2


def test_reads_wait_for_the_backfill():
    with limited_cluster(3, 2 * GIB) as cluster:
        node, *peers = cluster.nodes
        revision = update_pods(node, [0])
        update_pods(node, range(1, 9))
        stop(node)
        for peer in peers:
            peer.pause()
        node.start()
        wait_for(lambda: node.log_text().count("event=listening") == 2, 30, "the port", node)
        assert cluster.data_group(node)["backfilling"]

        with Grpc(node) as client:
            local = next_page(revision) | {"serializable": True}
            assert client.must("range", key=KEYS[0], serializable=True)["count"] == 1
            expect_error(client.call_once("range", local), UNAVAILABLE, "no connection")
            for peer in peers:
                peer.resume()
            operations = [{"request_put": {"key": b"a"}}, {"request_range": next_page(revision)}]
            check_page(client.must("txn", success=operations)["responses"][1]["response_range"])
            check_page(client.call("range", **local))

        # Nothing waits for a history that no node has.
        stop(*cluster.nodes)
        cluster.wait_ready([each.start() for each in cluster.nodes])
        with Grpc(node) as client:
            expect_error(client.call("range", **next_page(revision)), OUT_OF_RANGE, "compacted")
        wait_output(cluster.nodes, ["members", "can-stop", node.address], 0)


def test_the_history_stays_within_an_eighth_of_the_memory():
    with limited_cluster(1, 512 * MIB) as cluster:
        [node] = cluster.nodes
        update_pods(node, range(20))
        assert 63 * MIB < node.metrics()["trilith_history_bytes"] <= 64 * MIB
