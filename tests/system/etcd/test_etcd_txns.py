"""Tests transactions of etcd's API: those that only read, the options that limit them, and the
limits of comparisons.

The functions check_*() run against etcd first, which confirms what they expect.
test_etcd_differential.py compares the results of comparisons and nested transactions with etcd's.
"""

import concurrent.futures
import threading

import pytest

from lib.cluster import Cluster, wait_for
from lib.etcd_api import (
    INVALID,
    UNAVAILABLE,
    EtcdGateway,
    Gateway,
    Grpc,
    expect_error,
    framed,
    nested_protobuf,
    nested_txn,
    prefix,
    put_all,
)
from lib.etcd_server import running_etcd
from lib.secured import MIB, stop

pytestmark = pytest.mark.needs("etcd", "py:hpack")

ROWS = [b"row/%04d" % i for i in range(1025)]
ALL_EXIST = {**prefix(b"row/"), "target": "VERSION", "result": "GREATER"}


@pytest.fixture
def node(request, new_cluster):
    """A single node, or the installed etcd if the parameter is `control`."""
    if getattr(request, "param", None) == "control":
        with running_etcd(new_cluster(0)) as etcd:
            yield etcd
    else:
        [node] = new_cluster(1).nodes
        yield node
        stop(node)


def put(key, value=b""):
    return {"request_put": {"key": key, "value": value}}


def get(key, **more):
    return {"request_range": {"key": key, **more}}


def value_is(key, value):
    return {"key": key, "target": "VALUE", "value": value}


def check_no_entries(client, success):
    """Checks that read-only transactions add no log entries, allowing for a few entries that the
    server writes by itself."""
    before = client.must("status")["raftIndex"]
    for _ in range(50):
        assert client.must(
            "txn", compare=[ALL_EXIST, {"key": b"absent"}], success=success, failure=[get(b"a")]
        )["succeeded"]
    assert client.must("status")["raftIndex"] - before < 25


def check_one_revision(node):
    """Checks that the comparisons and the get of a read-only transaction see the same revision,
    despite concurrent writes."""
    is_done = threading.Event()

    def flip():
        with Grpc(node) as writer:
            while not is_done.is_set():
                for value in (b"0", b"1"):
                    writer.must("put", key=b"flag", value=value)

    with Grpc(node) as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
        client.must("put", key=b"flag", value=b"1")
        flipping, outcomes = pool.submit(flip), []
        try:
            while (len(outcomes) < 50 or len(set(outcomes)) < 2) and not flipping.done():
                response = client.must(
                    "txn",
                    compare=[value_is(b"flag", b"1"), *[ALL_EXIST] * 8],
                    success=[get(b"flag")],
                    failure=[get(b"flag")],
                )
                outcomes.append("succeeded" in response)
                (row,) = response["responses"][0]["response_range"]["kvs"]
                assert (row["value"] == b"1") == outcomes[-1], response
                assert row["mod_revision"] == response["header"]["revision"], response
        finally:
            is_done.set()
        flipping.result()


@pytest.mark.parametrize("node", ["control", "trilith"], indirect=True)
def test_reads_write_no_entry_and_see_one_revision(node):
    with Grpc(node) as client:
        put_all(client, ROWS)
        check_no_entries(client, [get(b"row/0001")])
    check_one_revision(node)


def test_only_a_writing_transaction_limits_the_keys_of_a_comparison(node):
    with Grpc(node) as client:
        put_all(client, ROWS)
        check_no_entries(
            client,
            [get(b"a"), {"request_txn": {"compare": [ALL_EXIST], "success": [get(b"b")]}}],
        )
        expect_error(
            client.call("txn", compare=[ALL_EXIST], success=[put(b"a")]), INVALID, "1024 keys"
        )
        assert "kvs" not in client.must("range", key=b"a")
        assert "succeeded" not in client.must("txn", compare=[prefix(b"row/")], success=[put(b"a")])
        client.must("delete", key=ROWS[0])
        assert client.must("txn", compare=[ALL_EXIST], success=[put(b"a")])["succeeded"]


def test_only_serializable_reads_work_without_a_quorum():
    with Cluster(3, ["--request-timeout", "1s"]) as cluster, Gateway(cluster.nodes[0]) as client:
        wait_for(lambda: "code" not in client.call("put", key=b"a", value=b"1"), 30, "a put")
        wait_for(lambda: "kvs" in client.call("range", key=b"a"), 30, "a read")
        for node in cluster.nodes[1:]:
            node.kill()
        request = {"compare": [value_is(b"a", b"1")], "success": [get(b"a", serializable=True)]}
        assert client.must("txn", **request)["succeeded"]
        expect_error(client.call_once("txn", {**request, "failure": [get(b"a")]}), UNAVAILABLE)


@pytest.mark.parametrize(
    "node, transport",
    [("control", Grpc), ("trilith", Grpc), ("trilith", Gateway)],
    indirect=["node"],
)
def test_transactions_nest_16_levels_deep(node, transport):
    value = transport.__name__.encode()
    with transport(node) as client:
        for ops in ([put(b"deep", value), get(b"deep")], [get(b"deep")]):
            response = client.must("txn", **nested_txn(16, *ops))
            for _ in range(15):
                response = response["responses"][0]["response_txn"]
            assert response["responses"][-1]["response_range"]["kvs"][0]["value"] == value, response


def check_raised_limits(client):
    keys = [b"k%d" % i for i in range(1024)]
    request = {
        "compare": [{"key": key} for key in keys],
        "success": [put(key, b"1") for key in keys],
        "failure": [{"request_delete_range": {"key": key, "prev_kv": True}} for key in keys],
    }
    assert len(client.must("txn", **request)["responses"]) == 1024
    assert [
        len(op["response_delete_range"]["prev_kvs"])
        for op in client.must("txn", **request)["responses"]
    ] == [1] * 1024
    expect_error(
        client.call("txn", success=[*request["success"], put(b"more")]),
        INVALID,
        "too many operations",
    )
    expect_error(
        client.call("txn", success=[*request["success"][1:], put(keys[500])]),
        INVALID,
        "duplicate key",
    )
    client.must("put", key=b"large", value=bytes(2 * MIB - 1000))
    client.must("txn", success=[put(b"large", bytes(2 * MIB - 1000))])
    expect_error(
        client.call("put", key=b"large", value=bytes(2 * MIB)), INVALID, "request is too large"
    )


@pytest.mark.tier(3)
def test_nodes_with_low_limits_apply_what_another_node_accepted(new_cluster):
    cluster = new_cluster(3, start=False)
    with running_etcd(cluster, "--max-txn-ops=1024", f"--max-request-bytes={2 * MIB}") as etcd:
        high, low, usual = cluster.nodes
        cluster.wait_ready(
            [
                high.start(["--max-txn-ops", "1024", "--max-request-size", "2MiB"]),
                low.start(["--max-txn-ops", "2", "--max-request-size", "1KiB"]),
                usual.start(),
            ]
        )
        for transport, node in ((EtcdGateway, etcd), (Grpc, high), (Gateway, high)):
            with transport(node) as client:
                check_raised_limits(client)
        # A higher --max-txn-ops must not let deep nesting overflow the decoder's stack.
        with Grpc(high) as client:
            expect_error(
                client.start("txn", framed(nested_protobuf(100000))).result(),
                INVALID,
                "too many operations",
            )
        with Grpc(low) as client:
            client.must("txn", success=[put(b"a"), put(b"b")])
            expect_error(
                client.call("txn", success=[get(b"a")] * 3), INVALID, "too many operations"
            )
            expect_error(
                client.call("put", key=b"a", value=bytes(1024)), INVALID, "request is too large"
            )
        cluster.wait_equal()
        stop(*cluster.nodes)
