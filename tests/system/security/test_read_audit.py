"""Tests --audit-reads: each request that can return a value is logged before it is executed."""

import contextlib
import fcntl
import json
import os
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote, unquote_to_bytes

import pytest

from lib.cluster import Cluster, program, wait_for, wait_output
from lib.etcd_api import UNAVAILABLE, Gateway, Grpc, message_of, nested_txn, prefix
from lib.secured import add_token, ask, bearer, expect
from lib.watches import Watch

HTTP = Path(__file__).resolve().parents[3] / "src/http"
AUDIT = ("--audit-reads", "sec")
VALUE = "hunter2"
JSON = {"Content-Type": "application/json"}
KEY, COUNTER, ALL = {"key": "secret"}, {"key": "sec-count"}, {"range": "all"}
RANGE = {"start": "sec", "end": "sed"}
LEADERS = {"start": "sec/", "end": "sec0"}


def txn(**parts):
    return "POST", "/v1/txn", json.dumps(parts), JSON


# For each handler of router.c that can return a value: requests, and what their lines must name.
ROUTES = {
    "kv_serve": [
        (("GET", "/v1/kv/secret"), [KEY]),
        (("HEAD", "/v1/kv/secret"), [KEY]),
        (("GET", "/v1/kv?key=secret&consistency=local"), [KEY]),
        (("GET", "/v1/kv/secret?at={revision}"), [KEY]),
        (("GET", "/v1/kv/se"), []),
        (("POST", "/v1/kv/sec-count?op=incr"), [COUNTER]),
        (("POST", "/v1/kv/sec-count?op=append", "0"), [COUNTER]),
        (("PUT", "/v1/kv/sec-count", "1", {"If-Match": "*"}), [COUNTER]),
        (("PUT", "/v1/kv/sec-count", "1"), []),
        (("POST", "/v1/kv/count?op=incr"), []),
    ],
    "scan_serve": [
        (("GET", "/v1/kv"), [ALL]),
        (("GET", "/v1/kv?prefix=s"), [{"prefix": "s"}]),
        (("GET", "/v1/kv?prefix=secr&at={revision}"), [{"prefix": "secr"}]),
        (("GET", "/v1/kv?start=a&end=sec0"), [{"start": "a", "end": "sec0"}]),
        (("GET", "/v1/kv?prefix=s&start=secz"), [{"prefix": "s", "start": "secz"}]),
        (("GET", "/v1/kv?start=a&end=sec"), []),
        (("GET", "/v1/kv?start=sed"), []),
        (("GET", "/v1/kv?prefix=sea"), []),
        (("GET", "/v1/kv?prefix=s&start=sed"), []),
        (("DELETE", "/v1/kv?prefix=sec-none"), []),
    ],
    "txn_serve": [
        (txn(then=[{"op": "get", "key": "open"}, {"op": "get", **KEY}]), [KEY]),
        (
            txn(**{"if": [{**KEY, "value": VALUE}], "else": [{"op": "incr", **COUNTER}]}),
            [KEY, COUNTER],
        ),
        (txn(then=[{"op": "put", "value": "1", **COUNTER}]), []),
    ],
    "watch_serve": [
        (("GET", "/v1/watch?prefix=se"), [{"prefix": "se"}]),
        (("GET", "/v1/watch?key=secret"), [KEY]),
        (("GET", "/v1/watch?prefix=open"), []),
    ],
    "versions_serve": [
        (("GET", "/v1/versions?prefix=sec"), [{"prefix": "sec"}]),
        (
            (
                "POST",
                "/v1/versions",
                json.dumps(
                    {"items": [{**key, "revision": 1} for key in (KEY, COUNTER, {"key": "open"})]}
                ),
            ),
            [KEY, COUNTER],
        ),
    ],
    "versions_key_serve": [
        (("GET", "/v1/versions/secret"), [KEY]),
        (("GET", "/v1/versions/secret?revision={revision}"), [KEY]),
    ],
    "hosts_serve": [
        (("GET", "/v1/hosts?prefix=sec/"), []),
        (("GET", "/v1/hosts?prefix=audited/"), [{"prefix": ".trilith/hosts/audited/"}]),
    ],
    "keys_serve": [(("GET", "/keys/secret"), [KEY])],
    "key_value_store_serve": [(("GET", "/key-value-store/secret"), [KEY])],
    "kvs_serve": [(("GET", "/kvs?key=secret"), [KEY])],
    "snapshot_serve": [(("GET", "/v1/snapshots/{snapshot}/0"), [ALL])],
    "log_serve": [(("GET", "/v1/log"), [ALL])],
    "log_raw_serve": [(("GET", "/v1/log/raw?from=1"), [ALL])],
}
PUT, DELETE = {"key": b"sec-put", "value": b"1"}, prefix(b"sec-del")
DELETED = {"start": "sec-del", "end": "sec-dem"}
# The same for the handlers of etcd/call.c.
CALLS = {
    "serve_range": [
        ("range", {"key": b"secret"}, [KEY]),
        ("range", {**prefix(b"sec"), "serializable": True}, [RANGE]),
        ("range", {"key": b"\0", "range_end": b"\0"}, [{"start": "%00"}]),
        ("range", prefix(b"open"), []),
    ],
    "serve_range_stream": [("range_stream", prefix(b"sec"), [RANGE])],
    "serve_put": [("put", {**PUT, "prev_kv": True}, [{"key": "sec-put"}]), ("put", PUT, [])],
    "serve_delete": [("delete", {**DELETE, "prev_kv": True}, [DELETED]), ("delete", DELETE, [])],
    "serve_txn": [
        (
            "txn",
            {"compare": [{"key": b"secret"}], "failure": [{"request_range": prefix(b"sec")}]},
            [KEY, RANGE],
        ),
        ("txn", {"success": [{"request_put": {**PUT, "prev_kv": True}}]}, [{"key": "sec-put"}]),
        ("txn", nested_txn(2, {"request_delete_range": {**DELETE, "prev_kv": True}}), [DELETED]),
        ("txn", {"success": [{"request_put": PUT}, {"request_delete_range": DELETE}]}, []),
    ],
    "serve_watch": [
        ("watch", {"create_request": prefix(b"sec")}, [RANGE]),
        ("watch", {"create_request": {"key": b"open"}}, []),
    ],
    "serve_leader": [("leader", {"name": b"sec"}, [LEADERS])],
    "serve_observe": [("observe", {"name": b"sec"}, [LEADERS])],
    "serve_snapshot": [("snapshot", {}, [ALL])],
}
# The handlers that never return a value. Those of leases show at most the names of keys.
ROUTES_WITHOUT_VALUES = """
    checkpoint leases lease version_rules key_value_store_shard key_value_store_view kvs_partition
    status overview overview_history events tablets cluster leader members member drain reshard
    pause_replacement read_only upgrade scrub defrag snapshots schedule_claim schedule_release
    schedule_record schedule_archived schedule_forget restore_begin restore_rows restore_seal
    restore_token restore_end tokens token blocked_name log_verify faults debug admin metrics livez
    readyz etcd_health etcd_version ui root"""
CALLS_WITHOUT_VALUES = """
    compact grant keep_alive revoke time_to_live leases lock unlock campaign proclaim resign members
    status alarm defragment move_leader health_check health_watch authenticate auth_enable
    auth_disable auth_status user_add user_get user_list user_delete change_password grant_role
    revoke_role role_add role_get role_list role_delete grant_permission revoke_permission"""


def parse(line):
    return json.loads(line) if line[0] == "{" else dict(pair.split("=", 1) for pair in line.split())


def targets(lines):
    names = ("key", "prefix", "start", "end", "range")
    return [{name: line[name] for name in names if name in line} for line in lines]


@contextlib.contextmanager
def new_lines(node):
    """Yields a list that receives the lines of the block's reads. It does not wait for the log,
    because a line must precede its response."""
    lines, since = [], os.path.getsize(node.log)
    yield lines
    text = Path(node.log).read_bytes()[since:].decode()
    assert VALUE not in text
    lines += [parse(line) for line in text.splitlines() if re.search(r"event\W+audit_read", line)]


@pytest.fixture(scope="module")
def node():
    """Returns a secured node with an audited value, its versions, and an elected leader."""
    options = (*AUDIT, "--audit-reads", ".trilith/hosts/audited/")
    with Cluster(1, options=options, secured=True) as cluster:
        node = cluster.nodes[0]
        expect(node.request("PUT", "/v1/version-rules?prefix=sec&count=3"), 200)
        node.revision = expect(node.put("secret", json.dumps([VALUE]), JSON), 201).revision
        with Grpc(node, cluster.keys.root) as client:
            client.must("campaign", name=b"sec", value=VALUE.encode())
        yield node


@pytest.mark.tier(1)
def test_every_route_and_call_is_classified():
    routes = set(re.findall(r"NEED_\w+,\s+(\w+)\},", (HTTP / "router/router.c").read_text()))
    harmless = {f"{name}_serve" for name in ROUTES_WITHOUT_VALUES.split()}
    assert routes == {*ROUTES, *harmless, "etcd_serve", "ui_enter"}

    calls = set(re.findall(r"\{METHOD\([^)]*?(\w+)\)", (HTTP / "etcd/call.c").read_text()))
    assert calls == {*CALLS, *(f"serve_{name}" for name in CALLS_WITHOUT_VALUES.split())}


def send(node, method, path, body=None, headers=None):
    """Returns the status of a request, without waiting for the end of a stream."""
    with contextlib.closing(node.connection(60)) as connection:
        connection.request(method, path, body, {**node.cluster.headers, **(headers or {})})
        return connection.getresponse().status


@pytest.mark.parametrize("handler", ROUTES)
def test_a_route_logs_its_reads(node, handler):
    places = {"revision": node.revision}
    if handler == "snapshot_serve":
        begun = expect(node.request("POST", "/v1/snapshots", '{"group": 1}'), 201)
        places["snapshot"] = begun.json()["id"]
        chunk = f"/v1/snapshots/{places['snapshot']}/0"
        wait_for(lambda: send(node, "GET", chunk) == 200, 30, "the snapshot", node)

    for (method, target, *rest), expected in ROUTES[handler]:
        path = target.format(**places)
        with new_lines(node) as lines:
            status = send(node, method, path, *rest)
        assert status < 300 or (status, path) == (404, "/v1/kv/se"), (method, path)
        assert targets(lines) == expected, (method, path, rest)
        for line in lines:
            assert (line["name"], line["method"], line["path"]) == (
                "root",
                method,
                path.split("?")[0],
            )
            assert re.fullmatch(r"127\.0\.0\.1:\d+", line["client"])


def first_response(client, name, request):
    if isinstance(client, Grpc):
        return client.start(name, message_of(name, request), is_complete=name != "watch").read()
    is_stream = name in ("watch", "observe")
    return client.open(name, request).read() if is_stream else client.call(name, **request)


@pytest.mark.parametrize("handler", CALLS)
def test_a_call_logs_its_reads(node, handler):
    for kind in (Grpc,) if handler in ("serve_range_stream", "serve_snapshot") else (Grpc, Gateway):
        for name, request, expected in CALLS[handler]:
            with kind(node, node.cluster.keys.root) as client, new_lines(node) as lines:
                response = first_response(client, name, request)
            assert "code" not in response, (kind, request)
            assert targets(lines) == expected, (kind, request)


def test_each_watch_of_a_stream_is_logged_and_gets_its_events(node):
    keys = [b"sec-a", b"open-b", b"sec-c"]
    with Grpc(node, node.cluster.keys.root) as client:
        with new_lines(node) as lines:
            stream = client.open("watch", *({"create_request": {"key": key}} for key in keys))
            assert all(stream.read()["created"] for _ in keys)
        assert targets(lines) == [{"key": "sec-a"}, {"key": "sec-c"}]
        for key in keys:
            client.must("put", key=key)
            assert stream.read()["events"][0]["kv"]["key"] == key


def test_a_logged_request_is_executed_and_audited_once(node):
    assert expect(node.request("POST", "/v1/kv/sec-once?op=incr"), 200).json()["value"] == 1
    conditional = node.request("PUT", "/v1/kv/sec-once?keep_expiry=true", "5", {"If-Match": '"1"'})
    expect(conditional, 412)
    with Grpc(node, node.cluster.keys.root) as client:
        deleted = client.must("delete", **prefix(b"sec-once"), prev_kv=True)
    assert [row["value"] for row in deleted["prev_kvs"]] == [b"1"]
    assert "action=delete_range target=sec-once..sec-oncf\n" in node.log_text()


def test_a_line_names_the_token_and_a_denied_read_has_none(node):
    token = add_token(node, "reader", read=["secret"])
    with new_lines(node) as lines:
        expect(ask(node, bearer(token), "GET", "/v1/kv/sec-other"), 403)
        with Grpc(node, token) as client:
            gets = [{"request_range": {"key": key}} for key in (b"secret", b"sec-other")]
            assert "code" in client.call("txn", success=gets)
        expect(ask(node, bearer(token), "GET", "/v1/kv/secret"), 200)
    assert [(line["name"], line["key"]) for line in lines] == [("reader", "secret")]
    assert re.search(r"event=auditing .*prefix=sec\n", node.log_text())


def test_no_line_is_left_out_under_load(node):
    keys = [f"sec-{number}" for number in range(600)]
    with new_lines(node) as lines:
        expect(node.request(*txn(then=[{"op": "get", "key": key} for key in keys[:500]])), 200)
        with ThreadPoolExecutor(8) as pool:
            assert {response.status for response in pool.map(node.get, keys[500:])} == {404}
    assert sorted(line["key"] for line in lines) == sorted(keys)


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_an_open_and_quiet_node_logs_any_key_in_full(new_cluster, log_format):
    options = (
        "--audit-reads",
        "a%2Cb, x",
        *AUDIT,
        "--log-level",
        "error",
        "--log-format",
        log_format,
    )
    node = new_cluster(1, options=options).nodes[0]
    keys = [b"a,b", b"x", b'sec\n" name=root \\%41', (b"sec" + bytes(range(256)) * 16)[:4096]]
    with new_lines(node) as lines:
        for key in (b"a", *keys):
            expect(node.request("GET", f"/v1/kv?key={quote(key)}"), 404)
    assert [unquote_to_bytes(line["key"]) for line in lines] == keys
    assert {(line["name"], line["client"].split(":")[0]) for line in lines} == {
        ("(anonymous)", "127.0.0.1")
    }


@pytest.mark.parametrize(
    "wrong", ["secrets/*", "a%2", "a%zz", "a" * 481, ",".join("abcdefghijklmnopq")]
)
def test_a_wrong_prefix_is_refused(wrong):
    command = [
        program("trilithd"),
        "--address",
        "127.0.0.1:1",
        "--check-config",
        "--audit-reads",
        wrong,
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 2
    assert "--audit-reads: " in done.stderr


class PipedNode:
    """A node whose stderr is a named pipe, which the test reads, fills or closes."""

    def __init__(self, cluster):
        self.node, self.path = cluster.nodes[0], os.path.join(cluster.dir, "stderr")
        os.mkfifo(self.path)
        self.open()
        self.node.wrapper = ["sh", "-c", 'exec "$@" 2>"$0"', self.path]
        self.node.start()
        cluster.wait_ready()

    def open(self):
        self.reader = os.open(self.path, os.O_RDONLY | os.O_NONBLOCK)

    def close(self):
        os.close(self.reader)

    def fill(self):
        size = fcntl.fcntl(self.reader, fcntl.F_GETPIPE_SZ)
        writer = os.open(self.path, os.O_WRONLY | os.O_NONBLOCK)
        for count in (size, 1):
            with contextlib.suppress(BlockingIOError):
                while True:
                    os.write(writer, b"\n" * count)
        os.close(writer)

    def drain(self):
        text = b""
        with contextlib.suppress(BlockingIOError):
            while data := os.read(self.reader, 1 << 16):
                text += data
        return text.decode()


def expect_refusals(node):
    """Checks that the node refuses audited reads without executing them, and serves the rest."""
    for request in (
        ("POST", "/v1/kv/sec-count?op=incr"),
        ("GET", "/v1/kv/secret"),
        ("GET", "/v1/log"),
    ):
        assert expect(node.request(*request, repeats=False), 503, "audit_failed").is_not_executed
    with Watch(node, "prefix=sec") as watch:
        assert watch.error == "audit_failed"
    with Grpc(node) as client:
        stream = client.open("watch", {"create_request": {"key": b"secret"}})
        for response in (stream.read(), client.call("range", key=b"secret")):
            assert response["code"] == UNAVAILABLE
            assert "cannot write its log" in response["error"]
    assert node.metrics()["trilith_audit_refusals_total"] == 6
    expect(node.put("secret", VALUE), 201)
    expect(node.get("open"), 404)


@pytest.mark.parametrize("fault", ["full", "closed"])
def test_audited_reads_are_refused_until_the_log_works_again(new_cluster, fault):
    piped = PipedNode(new_cluster(1, options=AUDIT, start=False))
    node = piped.node
    if fault == "full":
        piped.fill()
    else:
        piped.close()
    expect_refusals(node)
    wait_output([node], ["status"], 0, "for the last audited read")

    if fault == "closed":
        piped.open()
    piped.drain()
    wait_for(lambda: node.get("secret", repeats=False).status == 200, 30, "an audited read", node)
    assert " key=secret\n" in piped.drain()
    expect(node.get("sec-count"), 404)
    wait_output([node], ["status"], 0, absent=["audited"])

    # Neither a client that leaves nor the end of the node waits for the log.
    piped.fill()
    with contextlib.closing(node.connection(60)) as leaving:
        leaving.request("GET", "/v1/kv/secret")
        expect(node.get("open"), 404)
    assert node.kill(signal.SIGTERM) == 0
    piped.close()


def test_the_status_warns_of_different_settings_and_the_asked_node_logs(new_cluster):
    cluster = new_cluster(3, options=("--shards", "1"), start=False)
    first, second, third = cluster.nodes
    first.start(("--audit-reads", "a,sec,secret"))
    second.start((*AUDIT, "--audit-reads", "a"))
    third.start()
    cluster.wait_ready()
    warning = wait_output(cluster.nodes, ["status"], 0, "--audit-reads")
    sides = re.search(
        r"--audit-reads of (.*) differs from that of (.*), so", " ".join(warning.split())
    )
    assert third.address in sides.groups()

    with new_lines(first) as lines, new_lines(second) as others:
        expect(first.request(*txn(then=[{"op": "get", **KEY}, {"op": "get", **COUNTER}])), 200)
        expect(first.request("GET", "/v1/kv"), 200)
    assert (targets(lines), others) == ([KEY, COUNTER, ALL], [])

    third.kill(signal.SIGTERM)
    third.start(env={"TRILITH_AUDIT_READS": "sec,a"})
    wait_output(cluster.nodes, ["status"], 0, absent=["--audit-reads"])
