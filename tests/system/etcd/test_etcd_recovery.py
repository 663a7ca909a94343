"""Tests etcd's API on nodes that are not up to date, and leases on disks that are full or slow."""

import contextlib
import json
import os
import signal
import time

import pytest

from lib.cluster import Cluster, run_trilith, wait_for
from lib.etcd_api import (
    NOT_EXECUTED,
    STREAMS,
    UNAUTHENTICATED,
    UNAVAILABLE,
    Gateway,
    Grpc,
    error_of,
    expect_error,
    message_of,
    prefix,
)
from lib.etcd_server import running_etcd
from lib.limits import at_most
from lib.secured import add_token, stop, wait_live
from lib.shim import Shim

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("py:hpack")]

FAULTS = ["--enable-fault-injection"]


def inject(node, name, **body):
    assert node.request("POST", f"/v1/faults/{name}", json.dumps(body)).status == 200


def count_locally(node):
    """Returns the number of keys that a serializable Range finds, or None if the client must try
    another node."""
    with Gateway(node) as client:
        try:
            response = client.call_once(
                "range", {**prefix(b"k"), "serializable": True, "count_only": True}
            )
        except ConnectionError:
            return None
    if "code" not in response:
        return response.get("count", 0)
    assert response["code"] == UNAVAILABLE and response["error"] in NOT_EXECUTED, response
    return None


def fill(cluster, count):
    with Grpc(cluster.leader()) as client:
        for i in range(count):
            client.must("put", key=b"k%d" % i, value=b"v")


def wait_recovered(node):
    def has_recovered():
        with contextlib.suppress(OSError):
            return any(
                group["group"] == 1 for group in node.request("GET", "/v1/status").json()["groups"]
            )

    wait_for(has_recovered, 30, "the replica", node)


@pytest.fixture
def holding_cluster(new_cluster):
    """A cluster of three nodes, and for each node a handle that can block the flushes of its
    log."""
    cluster = new_cluster(3, start=False)
    shims = {node: Shim(os.path.join(cluster.dir, f"shim{node.port}")) for node in cluster.nodes}
    for node in cluster.nodes:
        node.start(env=shims[node].env)
    cluster.wait_ready()
    return cluster, shims


def test_an_emptied_node_never_shows_fewer_keys(cluster):
    fill(cluster, 50)
    node = cluster.followers()[0]
    node.kill()
    node.empty()
    node.start()

    def is_served():
        count = count_locally(node)
        assert count in (None, 50)
        return count

    wait_for(is_served, 60, "a serializable read", node)


def test_the_last_node_serves_local_reads_unless_it_crashed(cluster):
    """After a crash, it serves only an export."""
    fill(cluster, 20)
    cluster.wait_equal()
    node, *others = cluster.nodes
    for other in others:
        other.kill()
    node.kill(signal.SIGTERM)
    wait_recovered(node.start())
    assert count_locally(node) == 20 and node.get("k0?consistency=local").body == b"v"

    for other in others:
        other.start()
    cluster.wait_ready()
    fill(cluster, 30)
    cluster.wait_equal()
    for any_node in cluster.nodes:
        any_node.kill()
    wait_recovered(node.start())
    assert count_locally(node) is None
    for path in (
        "/v1/kv/k0?consistency=local",
        "/v1/kv?consistency=local",
        "/v1/kv/k0?consistency=causal",
    ):
        response = node.request("GET", path, repeats=False)
        assert response.status == 503, (path, response)
        assert b'"outcome":"not_executed"' in response.body, (path, response)
    lines = run_trilith(
        [node], "export", "--consistency", "local", "-", check=True
    ).stdout.splitlines()
    # The export must include the newest entries, even if the surviving node does not know that they
    # are committed.
    assert {json.loads(line).get("key") for line in lines} >= {f"k{i}" for i in range(20)}


def test_no_status_has_an_outdated_revision_without_a_mark(new_cluster):
    cluster = new_cluster(2)
    fill(cluster, 100)
    cluster.wait_equal()
    node, other = cluster.nodes
    revision = cluster.data_group(node)["revision"]
    node.kill()
    other.kill()

    def shown(*options):
        output = run_trilith([node], "status", *options, text=True).stdout
        row = next(line for line in output.splitlines() if line.startswith(node.address))
        return "?" in row, f"{node.address} has not caught up, so its log may have" in output

    wait_recovered(node.start())
    with Grpc(node) as client:
        expect_error(client.call_once("status", {}), UNAVAILABLE, "has not caught up")
    alarms = node.request("POST", "/v3/maintenance/alarm", "{}").json()
    assert "revision" not in alarms["header"]
    assert cluster.data_group(node)["caught_up"] is False
    assert shown() == shown("--group", "1") == (True, True)

    other.start()
    with Grpc(node) as client:
        assert client.must("status")["header"]["revision"] == revision
    assert cluster.data_group(node)["caught_up"]
    assert shown() == (False, False)

    # The table of a node that was stopped has all that the node had applied.
    other.kill()
    node.kill(signal.SIGTERM)
    wait_recovered(node.start())
    with Grpc(node) as client:
        assert client.call_once("status", {})["header"]["revision"] == revision
    assert shown() == (False, False)


def test_a_lagging_node_refuses_writes_that_return_rows(holding_cluster):
    put = {"key": b"k0", "value": b"executed"}
    calls = [
        ("txn", {"success": [{"request_put": put}, {"request_range": {"key": b"k1"}}]}),
        ("txn", {"success": [{"request_put": {**put, "prev_kv": True}}]}),
        ("put", {**put, "prev_kv": True}),
        ("delete", {"key": b"k0", "prev_kv": True}),
    ]

    def expect_refusals(node):
        with Grpc(node) as client:
            for stream in [
                client.start(name, message_of(name, request)) for name, request in calls
            ]:
                response = stream.result()
                assert response.get("error") in NOT_EXECUTED, response

    cluster, shims = holding_cluster
    fill(cluster, 2)
    node = cluster.followers()[0]
    shims[node].set("hold", 1)
    fill(cluster, 2)
    wait_for(
        lambda: int(node.get("k0?consistency=local").headers["Trilith-Age-Ms"]) > 300,
        10,
        "the lag",
    )
    expect_refusals(node)
    shims[node].set("hold", 0)
    with Grpc(node) as client:
        assert client.must("put", **put, prev_kv=True)["prev_kv"]["value"] == b"v"

    # Restart the node and keep it from catching up, as if it were waiting for a snapshot.
    node.kill()
    fill(cluster, 1)
    others = [other for other in cluster.nodes if other is not node]
    for other in others:
        other.pause()
    wait_recovered(node.start(env=shims[node].env))
    shims[node].set("hold", 1)
    for other in others:
        other.resume()
    with Grpc(others[0]) as client:
        client.must("range", key=b"k0")
        expect_refusals(node)
        assert client.must("range", key=b"k0")["kvs"][0]["value"] == b"v"


@pytest.mark.parametrize("is_silent", [False, True], ids=["killed", "silent"])
def test_a_follower_serves_serializable_reads_without_a_quorum(holding_cluster, is_silent):
    """The follower's disk stalls, so it has not applied a write that it acknowledged. A silent
    leader does not close its connections."""
    cluster, shims = holding_cluster
    fill(cluster, 3)
    cluster.wait_equal()
    node = cluster.followers()[0]
    shims[node].set("hold", 1)
    with Grpc(node) as client:
        client.must("put", key=b"last")
    if is_silent:
        wait_for(lambda: "event=disk_slow" in node.log_text(), 10, "the disk to stall", node)
    for other in cluster.nodes:
        if other is not node:
            (other.pause if is_silent else other.kill)()
    assert [count_locally(node) for _ in range(3)] == [3, 3, 3]
    with Grpc(node) as client:
        client.metadata.append(("hasleader", "true"))
        response = client.call_once("range", {"key": b"k0"})
        assert response.get("error") == "etcdserver: no leader", response
        status = client.must("status")
        assert status["errors"] == ["etcdserver: no leader"] and not status.get("leader"), status


def test_a_range_stream_waits_for_a_leader(new_cluster):
    cluster = new_cluster(2, ["--request-timeout", "300s"])
    fill(cluster, 3)
    cluster.wait_equal()
    [node], leader = cluster.followers(), cluster.leader()
    leader.kill()
    with Grpc(node) as client:
        stream = client.start("range_stream", message_of("range_stream", prefix(b"k")))
        # The refusal of a later Range shows that the stream has outlasted the usual wait.
        assert client.call_once("range", prefix(b"k"))["error"] in NOT_EXECUTED
        local = client.call_once("range_stream", prefix(b"k") | {"serializable": True})
        assert local["range_response"]["count"] == 3
        client.metadata.append(("hasleader", "true"))
        assert client.call_once("range_stream", prefix(b"k"))["error"] in NOT_EXECUTED
        assert not stream.response.has_ended, stream.result()
        leader.start()
        assert stream.result()["range_response"]["count"] == 3


def test_a_range_stream_waits_for_the_tokens_of_a_starting_node(new_cluster):
    cluster = new_cluster(2, ["--request-timeout", "300s"], secured=True)
    node, other = cluster.nodes
    token = add_token(node, "reader", read=["k"])
    stop(node, other)
    wait_live(node.start())
    with Grpc(node, token) as client, Grpc(node, token[:-8] + "0" * 8) as outsider:
        message = message_of("range_stream", prefix(b"k"))
        stream, refused = (each.start("range_stream", message) for each in (client, outsider))
        assert client.call_once("range", prefix(b"k"))["error"] in NOT_EXECUTED
        outsider.sync()
        other.start()
        assert "range_response" in stream.result()
        assert refused.result()["code"] in (UNAUTHENTICATED, UNAVAILABLE)


def test_renewals_and_streams_end_when_the_leader_is_lost(new_cluster):
    """Checks that renewals and streams with `hasleader` end when the leader is lost, although the
    timeout of requests is longer than the client waits."""
    cluster = new_cluster(3, ["--request-timeout", "300s"])
    node = cluster.followers()[0]
    others = [other for other in cluster.nodes if other is not node]
    with Grpc(node) as client, Grpc(node) as demanding, Gateway(node) as gateway:
        lease = {"ID": client.must("grant", TTL=600)["ID"]}
        demanding.metadata.append(("hasleader", "true"))
        patient, idle = client.open("keepalive"), [demanding.open(name) for name in STREAMS]
        for other in others:
            other.pause()
        # The node still forwards these two renewals to the silent leader.
        for stream in (client.open("keepalive", lease), gateway.open("keepalive", lease)):
            assert stream.read()["error"] in NOT_EXECUTED
        idle += [demanding.open(name) for name in STREAMS]
        times = []
        for _ in range(5):
            began = time.monotonic()
            assert client.call_once("keepalive", lease)["error"] in NOT_EXECUTED
            times.append(time.monotonic() - began)
        # A renewal that waits for an election takes longer.
        at_most("the fastest refusal of a renewal without a leader", min(times), 0.7, " s")
        for stream in idle:
            assert stream.read() == error_of(UNAVAILABLE, "etcdserver: no leader")
        client.sync()
        assert not patient.response.has_ended
        for other in others:
            other.resume()
        assert client.must("keepalive", **lease)["TTL"] == 600


def test_a_lease_does_not_expire_while_full_disks_refuse_its_renewals():
    with Cluster(3, FAULTS) as cluster, Gateway(cluster.leader()) as client:
        lease = client.must("grant", TTL=4)["ID"]
        for node in cluster.nodes:
            inject(node, "full-disk", on=True)
        wait_for(lambda: "code" in client.call_once("keepalive", {"ID": lease}), 10, "a refusal")
        end = time.monotonic() + 5
        while time.monotonic() < end:
            assert "code" in client.call_once("keepalive", {"ID": lease})
            time.sleep(0.2)
        for node in cluster.nodes:
            inject(node, "full-disk", on=False)
        # Wait until a write succeeds, which ensures that any pending lease expiry has been applied.
        wait_for(lambda: "code" not in client.call("put", key=b"k"), 10, "free space")
        assert client.must("keepalive", ID=lease).get("TTL") == 4


def renew_many(node, before_renewals=lambda: None):
    """Renews 1,100 leases on one stream, among repeated and unknown ids."""
    ttls = {number: 600 + number for number in range(1100, 0, -1)}
    with Grpc(node) as client:
        for first in range(1, 1101, 100):
            grants = [
                client.start("grant", message_of("grant", {"ID": number, "TTL": ttls[number]}))
                for number in range(first, first + 100)
            ]
            for number, grant in enumerate(grants, first):
                if grant.result().get("error") in NOT_EXECUTED:
                    client.must("grant", ID=number, TTL=ttls[number])
        before_renewals()
        ids = [7, 0, 5000, 7, -3, *ttls]
        stream = client.open("keepalive", *({"ID": number} for number in ids))
        for number in ids:
            response = stream.read()
            assert (response.get("ID", 0), response.get("TTL")) == (number, ttls.get(number))


@pytest.mark.needs("etcd")
def test_the_control_responds_to_renewals_in_order(new_cluster):
    with running_etcd(new_cluster(0)) as etcd:
        renew_many(etcd)


def test_the_renewals_of_a_stream_share_log_entries(new_cluster):
    """Otherwise each renewal would wait for a flush of its own."""
    cluster = new_cluster(2, FAULTS)
    leader, applied = cluster.leader(), []

    def slow_down():
        applied.append(cluster.data_group(leader)["applied"])
        inject(leader, "slow-disk", ms=200)

    renew_many(cluster.followers()[0], slow_down)
    entries = cluster.data_group(leader)["applied"] - applied[0]
    print(f"1,100 renewals took {entries} entries")
    assert entries < 30
