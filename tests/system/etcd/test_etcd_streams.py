"""Tests etcd's API for long-lived clients and for probes, with Python's gRPC library and npm's
etcd3.

A test with the marker `with_control` also runs against the installed etcd, which confirms its
expectations.
"""

import os
import subprocess
import time

import pytest

from lib import npm
from lib.cluster import ROOT, Cluster, wait_for
from lib.etcd_api import (
    DEADLINE,
    DENIED,
    INVALID,
    NOT_FOUND,
    UNAVAILABLE,
    UNIMPLEMENTED,
    Gateway,
    Grpc,
    error_of,
    expect_error,
    message_of,
    prefix,
    put_all,
    resume_watches,
    to_json,
)
from lib.etcd_grpcio import Grpcio
from lib.etcd_server import is_healthy, running_etcd
from lib.http2 import Client, fields_of
from lib.secured import MIB, PATIENCE, TIMEOUT, add_token, ask, stop, wait_live, wait_logged

pytestmark = pytest.mark.needs("etcd", "py:grpc", "py:hpack")
with_control = pytest.mark.parametrize("node", ["control", "trilith"], indirect=True)

END = error_of(0, "")
SERVING, NOT_SERVING = {"status": "SERVING"}, {"status": "NOT_SERVING"}
METRICS = (
    "etcd_server_has_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
)


@pytest.fixture(scope="module")
def control():
    option = "--watch-progress-notify-interval=2s"
    usage = subprocess.run(["etcd", "--help"], capture_output=True, text=True)
    if option.partition("=")[0] not in usage.stdout + usage.stderr:  # etcd before 3.6
        option = option.replace("--", "--experimental-")
    with Cluster(0) as cluster, running_etcd(cluster, option) as etcd:
        yield etcd


@pytest.fixture(scope="module")
def trilith():
    with Cluster(1, ["--watch-progress-interval", "2s"]) as cluster:
        yield cluster.nodes[0]
        stop(*cluster.nodes)


@pytest.fixture
def node(request):
    return request.getfixturevalue(getattr(request, "param", "trilith"))


def create(key, **fields):
    return {"create_request": {"key": key, **fields}}


def cancel(number):
    return {"cancel_request": {"watch_id": number}}


def put(client, key, value=b"1"):
    return client.must("put", key=key, value=value)["header"]["revision"]


def keys_of(response):
    return [event["kv"]["key"] for event in response["events"]]


# ---- tests of watch streams ----


@with_control
def test_a_half_closed_watch_delivers_events(node):
    with Grpcio(node) as client:
        stream = client.watch(key=b"half")
        stream.half_close()
        for _ in range(2):
            put(client, b"half")
            assert keys_of(stream.read()) == [b"half"]


def test_a_half_closed_stream_without_watches_ends(node):
    """etcd leaves such streams open, but Trilith allows only 4,096 streams per connection."""
    with Grpcio(node) as client:
        stream = client.watch(key=b"half")
        stream.send(cancel(0))
        stream.send({"progress_request": {}})
        stream.half_close()
        assert stream.read()["canceled"] and stream.read()["watch_id"] == -1
        assert stream.read() == END
    with Grpc(node) as client:
        requests = message_of("watch", create(b"half")) + message_of("watch", cancel(0))
        for _ in range(9):
            for stream in [client.start("watch", requests) for _ in range(500)]:
                assert stream.read()["created"]
                assert stream.read()["canceled"]
                assert stream.read() == END
        put(client, b"half")


@with_control
def test_an_idle_watch_gets_notifications_only_with_progress_notify(node):
    with Grpcio(node) as client:
        began = time.monotonic()
        stream = client.watch(key=b"idle")
        stream.send(create(b"idle", progress_notify=True))
        revision = stream.read()["header"]["revision"]
        for _ in range(2):
            response = stream.read()
            assert response == {"header": response["header"], "watch_id": 1}
            assert response["header"]["revision"] == revision
        assert time.monotonic() - began >= 4


@with_control
def test_a_large_revision_arrives_in_fragments(node):
    keys = [b"large/%d" % number for number in range(5)]
    with Grpcio(node) as client, Gateway(node) as gateway:
        for key in keys:
            put(client, key, bytes(MIB))
        streams = [
            each.watch(**prefix(b"large/"), prev_kv=True, fragment=True)
            for each in (client, gateway)
        ]
        whole = gateway.watch(**prefix(b"large/"), prev_kv=True)
        puts = [{"request_put": {"key": key}} for key in keys]
        revision = client.must("txn", success=puts)["header"]["revision"]
        for stream in streams:
            parts = [stream.read()]
            while parts[-1].get("fragment"):
                parts.append(stream.read())
            assert len(parts) > 1, str(parts)[:500]
            assert all(part["header"]["revision"] == revision for part in parts), str(parts)[:500]
            events = [event for part in parts for event in part["events"]]
            assert [(event["kv"]["key"], event["prev_kv"]["value"]) for event in events] == [
                (key, bytes(MIB)) for key in keys
            ]
        put(client, b"large/next")
        for stream in streams:
            response = stream.read()
            assert "fragment" not in response and keys_of(response) == [b"large/next"]
        response = whole.read()
        assert "fragment" not in response and keys_of(response)[: len(keys)] == keys


def check_progress_after_put(node):
    with Grpcio(node) as client:
        stream = client.watch(key=b"quiet")
        for _ in range(100):
            revision = put(client, b"other")
            stream.send({"progress_request": {}})
            response = stream.read()
            assert response["watch_id"] == -1, (response, revision)
            assert response["header"]["revision"] >= revision, response


def test_the_progress_of_the_control_includes_the_last_put(control):
    check_progress_after_put(control)


# ---- the JSON gateway ----


@with_control
def test_a_gateway_body_can_have_several_requests(node):
    with Gateway(node) as gateway:
        stream = gateway.open("watch", create(b"one"), create(b"two"), cancel(0))
        responses = [stream.read() for _ in range(3)]
        assert [
            (each.get("watch_id", 0), "created" in each, "canceled" in each) for each in responses
        ] == [(0, True, False), (1, True, False), (0, False, True)], responses
        put(gateway, b"one")
        put(gateway, b"two")
        assert keys_of(stream.read()) == [b"two"]
        leases = [(gateway.must("grant", TTL=ttl)["ID"], ttl) for ttl in (100, 200)] + [(12345, 0)]
        stream = gateway.open("keepalive", *({"ID": number} for number, _ in leases))
        responses = [stream.read() for _ in leases]
        assert [(response["ID"], response.get("TTL", 0)) for response in responses] == leases
        assert stream.read() == END


def test_an_invalid_later_request_ends_a_gateway_stream(node):
    with Gateway(node) as gateway:
        first = to_json(create(b"one"))
        for rest, text in (
            (b"{", "JSON"),
            (b",{}", "JSON"),
            (b"[]", "JSON"),
            (to_json(create(bytes(50000))), "too large"),
        ):
            stream = gateway.open_body("watch", first + rest)
            assert stream.read()["created"]
            expect_error(stream.read(), INVALID, text)
        expect_error(gateway.post("range", to_json({"key": b"one"}) * 2), INVALID, "JSON")
        # Send 20,000 empty requests first, so that parsing the body spans many iterations of the
        # event loop.
        stream = gateway.open_body("watch", b"{}" * 20000 + first + to_json(cancel(0)))
        assert stream.read()["created"] and stream.read()["canceled"] and stream.read() == END


# ---- probes and maintenance ----


def check_unknown_calls(node):
    """Checks that an unknown gRPC method gets UNIMPLEMENTED before the client has finished its
    request."""
    with Grpcio(node) as client:
        for path in (
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
            "/etcdserverpb.KV/None",
            "/grpc.health.v1.Health/None",
            "/v1/status",
            "/v3/watch",
        ):
            expect_error(client.open_path(path).read(), UNIMPLEMENTED)


@with_control
def test_unknown_calls_are_refused_at_once(node):
    check_unknown_calls(node)


def watch_health(client, **request):
    stream = client.open("health_watch", request)
    stream.half_close()
    return stream


def check_health(node):
    with Grpcio(node, is_plain=True) as client:
        assert client.call("health") == SERVING and watch_health(client).read() == SERVING
        expect_error(client.call("health", service="other"), NOT_FOUND, "unknown service")
        assert watch_health(client, service="other").read() == {"status": "SERVICE_UNKNOWN"}
    assert ask(node, {}, "GET", "/health?serializable=true", tls=None).json()["health"] == "true"


@with_control
def test_health_checks_succeed(node):
    check_health(node)


def test_probes_need_no_host_name(node):
    """This is not run against etcd, whose version 3.4 lacks /livez and /readyz."""
    with Client(node) as client:
        for path, status in (
            ("/livez", 200),
            ("/readyz", 200),
            ("/health", 200),
            ("/v1/status", 400),
        ):
            assert client.wait(client.begin(fields_of("GET", path)[:3])).status == status, path
        for path in ("/livez?verbose", "/livez?verbose=true"):
            assert client.request("GET", path).body == b"[+]ping ok\nok\n"


def defragment(client):
    """Defragments the database and returns its new size."""
    client.must("defragment")
    return client.must("status")["dbSize"]


@with_control
def test_defragment_shrinks_the_database(node):
    with Grpcio(node) as client:
        for number in range(8):
            put(client, b"waste/%d" % number, bytes(MIB))
        before = defragment(client)
        client.must(
            "compact", revision=client.must("delete", **prefix(b"waste/"))["header"]["revision"]
        )
        assert before > 8 * MIB
        # Defragmentation is repeated, because etcd compacts in the background.
        wait_for(lambda: defragment(client) < before - 7 * MIB, 10, "a smaller file", node)
        metrics = node.metrics()
        leader, changes, failed, quota, size, used = (metrics[name] for name in METRICS)
        assert (leader, failed) == (1, 0), metrics
        assert changes >= 1, metrics
        assert 0 < used <= size < before - 7 * MIB < quota, metrics
        assert (
            node.request("POST", "/v3/maintenance/defragment", b"{}", timeout=TIMEOUT).status == 200
        )


def test_liveness_needs_a_cluster_but_no_quorum(new_cluster):
    cluster = new_cluster(3, ["--election-timeout", "1s"], start=False)
    first, *others = cluster.nodes
    wait_live(first.start())
    assert first.request("GET", "/health?serializable=true").status == 503
    with Grpcio(first) as client:
        stream = watch_health(client)
        assert stream.read() == client.call("health") == NOT_SERVING
        for node in others:
            node.start()
        assert stream.read() == SERVING
    cluster.wait_ready()
    node = cluster.followers()[0]
    check_progress_after_put(node)
    for other in cluster.nodes:
        if other is not node:
            other.kill()
    wait_for(
        lambda: node.metrics()["etcd_server_has_leader"] == 0,
        30,
        "the loss of the leader",
        node,
    )
    with Grpcio(node) as client:
        failed = node.metrics()["etcd_server_proposals_failed_total"]
        expect_error(client.call_once("put", {"key": b"a"}), UNAVAILABLE)
        assert node.metrics()["etcd_server_proposals_failed_total"] == failed + 1
        for query, status in (
            ("exclude=NOSPACE&serializable=true", 200),
            ("serializable=false", 503),
        ):
            assert node.request("GET", f"/health?{query}", timeout=TIMEOUT).status == status, query
        stream = watch_health(client)
        assert stream.read() == SERVING
        stop(node)
        expect_error(stream.read(), UNAVAILABLE)


def test_a_call_ends_at_its_deadline(node):
    with Grpc(node) as client:
        client.metadata = [("grpc-timeout", "0n")]
        expect_error(client.call("put", key=b"overdue"), DEADLINE)
        for timeout in ("1", "S", "1s", "-1S", "1.5S"):
            client.metadata = [("grpc-timeout", timeout)]
            expect_error(client.call("put", key=b"overdue"), INVALID, "grpc-timeout must be")
        for timeout in ("1H", "99999999H", "60123456789n"):
            client.metadata = [("grpc-timeout", timeout)]
            assert "kvs" not in client.must("range", key=b"overdue")
        client.metadata = [("grpc-timeout", "100m")]
        for name in ("watch", "keepalive"):
            expect_error(client.open(name).read(), DEADLINE)


@pytest.mark.tier(3)
def test_a_watch_beyond_the_limit_is_refused_alone(new_cluster):
    [node] = new_cluster(1, ["--client-memory", "256MiB"]).nodes
    create = {"create_request": {"key": b"quiet"}}
    with Grpc(node) as client:
        stream = client.watch(key=b"loud")
        for count in [999] + [1000] * 99:
            client.send_data(stream.number, message_of("watch", create) * count)
            assert not any("canceled" in stream.read() for _ in range(count))
        stream.send(create)
        refused = stream.read()
        assert refused.get("canceled") and "too many requests" in refused["cancel_reason"]
        client.must("put", key=b"loud")
        assert stream.read()["events"][0]["kv"]["key"] == b"loud"
        stream.send({"cancel_request": {"watch_id": 1}})
        stream.send(create)
        assert stream.read()["canceled"] and "canceled" not in stream.read()


def test_a_secured_node_allows_probes_and_restricts_defragment(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    check_health(node)
    check_unknown_calls(node)
    with Grpcio(node, is_plain=True) as client:
        assert "code" in client.call("members")
    for token, code in (
        (None, INVALID),
        (add_token(node, "shop", write=["shop/"], read=[""]), DENIED),
        (add_token(node, "writer", write=[""]), None),
        (cluster.keys.root, None),
    ):
        with Grpcio(node, token) as client:
            assert client.call("defragment").get("code") == code
    defrag = node.request("GET", "/v1/status").json()["defrag"]
    assert (defrag["number"], defrag["running"]) == (2, False), defrag
    wait_logged(node, "name=root method=POST path=/etcdserverpb.Maintenance/Defragment status=200")
    stop(node)


# ---- the npm package etcd3 ----


def check_etcd3(node, modules):
    """Runs etcd_streams.js, and restarts the node when that script prints "restart"."""
    environment = {
        name: value for name, value in os.environ.items() if not name.upper().endswith("_PROXY")
    }
    with subprocess.Popen(
        ["node", os.path.join(ROOT, "tests/system/etcd/etcd_streams.js"), node.address],
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**environment, "NODE_PATH": modules},
    ) as script:
        try:
            assert script.stdout.readline() == "restart\n"
            command = node.process.args
            node.kill()
            node.spawn(command, env=environment)
            wait_for(lambda: is_healthy(node), PATIENCE, "the restart", node)
            with Grpcio(node) as client:
                put(client, b"watched", b"after")
            script.communicate("\n", 3 * TIMEOUT)
            assert script.returncode == 0
        finally:
            script.kill()


@pytest.mark.tier(3)
@pytest.mark.needs("npm")
@pytest.mark.parametrize("server", ["control", "trilith"])
def test_the_client_etcd3_works_across_a_restart(new_cluster, server):
    modules = npm.install(npm.ETCD3)
    if server == "control":
        with running_etcd(new_cluster(0)) as etcd:
            check_etcd3(etcd, modules)
    else:
        check_etcd3(new_cluster(1).nodes[0], modules)


@pytest.mark.tier(3)
def test_many_watches_of_an_unchanged_range_resume_after_a_restart(new_cluster):
    """A single node has no peer from which to get the older events, so the watches need a proof."""
    cluster = new_cluster(1)
    [node] = cluster.nodes
    keys = [b"pods/%05d" % number for number in range(20_000)]
    with Grpc(node) as client:
        put_all(client, keys)
        revision = client.must("range", key=b"a")["header"]["revision"]
        for _ in range(8):
            put_all(client, (b"other/%d" % number for number in range(50)), bytes(20_000))
    stop(node)
    cluster.wait_ready([node.start()])
    with Grpc(node) as client:
        resume_watches(client, 2000, prefix(b"pods/"), revision + 1, keys[-1])
    # A proof that has begun after the put restarts once.
    assert len(keys) <= node.metrics()["trilith_watch_proof_items_total"] < 3 * len(keys)
    stop(node)
