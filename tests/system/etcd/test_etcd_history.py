"""Tests that lists and watches of large objects survive churn and restarts, with default options
and 2 GiB of memory for each node."""

import pytest

from lib.cluster import wait_for, wait_output
from lib.etcd_api import OUT_OF_RANGE, UNAVAILABLE, Grpc, expect_error, message_of, prefix, put_all
from lib.http2 import WINDOW_UPDATE, frame, u32
from lib.memory import history_reasons, limited_cluster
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


@pytest.mark.tier(3)
def test_a_list_and_watches_outlast_3000_updates_and_a_rolling_restart():
    versions = range(1, 31)
    with limited_cluster(3, 2 * GIB) as cluster:
        first = cluster.nodes[0]
        compacted = update_pods(first, [0])
        with Grpc(first) as client:
            client.must("compact", revision=compacted)  # Kubernetes does so every five minutes.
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


@pytest.mark.tier(3)
@pytest.mark.parametrize("reader", ["watch", "range_stream"])
def test_a_client_that_pauses_keeps_its_history_without_compact(reader):
    versions = range(1, 21)
    with limited_cluster(1, 2 * GIB) as cluster:
        [node] = cluster.nodes
        update_pods(node, [0])
        with Grpc(node, window=0) as slow:
            request = {"create_request": PODS | {"prev_kv": True}} if reader == "watch" else PODS
            stream = slow.start(reader, message_of(reader, request), is_complete=reader != "watch")
            slow.read_until(lambda: stream.response.headers)
            update_pods(node, versions)
            assert history_reasons(node) == {"read"}
            slow.send(frame(WINDOW_UPDATE, 0, stream.number, u32(1 << 30)))
            if reader == "watch":
                assert stream.read()["created"]
                check_events(stream, versions)
                return
            values = []
            while "code" not in (message := stream.read()):
                values += [row["value"] for row in message["range_response"].get("kvs", [])]
            assert message["code"] == 0 and values == [value_of(0)] * len(KEYS)


def list_and_watch(nodes, version, between_pages):
    """Acts like Kubernetes: lists the pods in pages from all nodes in turn, and then watches from
    the list's revision. The pods have `version`, and get 8 MB of changes before each further page.
    Returns their last version."""
    revision, last = 0, version
    for page_number, at in enumerate(range(0, len(KEYS), 8)):
        with Grpc(nodes[page_number % len(nodes)]) as client:
            page = client.must("range", **PODS | {"key": KEYS[at]}, limit=8, revision=revision)
        assert [(row["key"], row["value"]) for row in page["kvs"]] == [
            (key, value_of(version)) for key in KEYS[at : at + 8]
        ]
        revision = revision or page["header"]["revision"]
        update_pods(nodes[0], [last + 1, last + 2])
        last += 2
        between_pages(page_number)
    with Grpc(nodes[-1]) as client:
        watch = client.watch(**PODS, start_revision=revision + 1, prev_kv=True)
        check_events(watch, range(version + 1, last + 1))
    return last


@pytest.mark.tier(3)
def test_a_kubernetes_that_has_not_compacted_yet_lists_under_churn_and_restarts():
    with limited_cluster(3, 4 * GIB) as cluster:
        nodes = cluster.nodes
        update_pods(nodes[0], range(20, -1, -1))
        assert all(node.metrics()["trilith_history_bytes"] <= 64 * MIB for node in nodes)
        version = list_and_watch(nodes, 0, lambda _: None)
        assert all("read" in history_reasons(node) for node in nodes)

        # The list is beyond the base when the restarts begin, and each start forgets the demand.
        def restart(page_number):
            if 8 <= page_number < 11:
                node = nodes[page_number - 8]
                wait_output(nodes, ["members", "can-stop", node.address], 0)
                stop(node)
                cluster.wait_ready([node.start()])
                wait_for(lambda: not cluster.data_group(node)["backfilling"], 60, "the backfill")

        version = list_and_watch(nodes, version, restart)
        list_and_watch(nodes, version, lambda _: None)


def test_a_refused_range_is_a_sign_and_a_whole_list_is_not():
    with limited_cluster(1, 2 * GIB) as cluster:
        [node] = cluster.nodes
        revision = update_pods(node, [0])
        update_pods(node, range(1, 18))
        with Grpc(node) as client:
            assert not client.must("range", **PODS, keys_only=True).get("more")
            assert "read" not in history_reasons(node)
            expect_error(client.call("range", **next_page(revision)), OUT_OF_RANGE, "compacted")
        assert "read" in history_reasons(node)


@pytest.mark.tier(3)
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
        with Grpc(node) as client:
            client.must("compact", revision=update_pods(node, [0]))
        update_pods(node, range(20))
        assert 63 * MIB < node.metrics()["trilith_history_bytes"] <= 64 * MIB


@pytest.mark.tier(3)
@pytest.mark.parametrize("sign", ["list", "watch"])
def test_a_client_that_moves_to_another_node_finds_its_revision(sign):
    with limited_cluster(3, 2 * GIB) as cluster:
        first, *others = cluster.nodes
        revision = update_pods(first, [0])
        with Grpc(first) as client:
            assert not client.must("range", **PODS, limit=100).get("more")
            assert "read" not in history_reasons(first)
            if sign == "list":
                assert client.must("range", **PODS, limit=10)["more"]
            else:
                client.watch(**PODS)
        for node in others:
            wait_for(lambda: "peer" in history_reasons(node), 5, "the demand")

        versions = range(1, 26)  # With the previous values, these are 100 MB of changes.
        update_pods(first, versions)
        with Grpc(others[0]) as client:
            check_page(client.call("range", **next_page(revision)))
        with Grpc(others[1]) as client:
            check_events(client.watch(**PODS, prev_kv=True, start_revision=revision + 1), versions)


def test_a_watch_is_a_sign_for_as_long_as_it_is_open():
    series = 'trilith_history_demand_seconds{reason="read"}'
    with limited_cluster(1, 2 * GIB) as cluster, Grpc(cluster.nodes[0]) as client:
        client.watch(**PODS)
        seen = []

        def is_renewed():
            seen.append(cluster.nodes[0].metrics()[series])
            return len(seen) > 1 and seen[-1] > seen[-2]

        wait_for(is_renewed, 5, "a renewed demand")
