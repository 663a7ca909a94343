"""Tests the HTTP API of a healthy cluster: reads, writes, transactions, scans and bad input."""

import base64
import contextlib
import gzip
import hashlib
import itertools
import json
import re
import socket
import struct
import subprocess
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, wait_for

pytestmark = pytest.mark.tier(1)

TIMEOUT = 60
JSON = {"Content-Type": "application/json"}
# As many operations as one transaction may have.
MANY_PUTS = [{"op": "put", "key": f"many/{i:03}", "value": "v"} for i in range(128)]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


# ---- single keys ----


def test_conditional_writes_and_deletions(cluster):
    a, b, c = cluster.nodes
    r = a.put("stone", "granite", {"Content-Type": "text/plain"})
    assert r.status == 201 and r.json()["replaced"] is False
    revision = r.json()["revision"]
    for node in (b, c):
        r = node.get("stone")
        assert (r.status, r.body, r.revision) == (200, b"granite", revision), r
        assert r.headers["Content-Type"] == "text/plain"

    r = b.put("stone", "slate", {"If-Match": f'"{revision}"'})
    assert r.status == 200 and r.json()["version"] == 2
    r = c.put("stone", "chalk", {"If-Match": f'"{revision}"'})
    assert r.status == 412
    assert c.put("stone", "chalk", {"If-None-Match": "*"}).status == 412

    assert c.request("DELETE", "/v1/kv/stone").json()["deleted"] is True
    assert a.get("stone").status == 404 and a.request("DELETE", "/v1/kv/stone").status == 404


def test_post_of_a_value_mentions_put(cluster):
    r = cluster.nodes[0].request(
        "POST", "/v1/kv/posted", "v", {"Content-Type": "application/x-www-form-urlencoded"}
    )
    assert r.status == 400 and "use PUT" in r.json()["error"]["message"]


@pytest.mark.parametrize("path", ["/ui/", "/ui/chart.min.js"])
def test_dashboard_is_compressed_and_cached_until_it_changes(cluster, path):
    a, b, _ = cluster.nodes
    plain = a.request("GET", path)
    packed = a.request("GET", path, headers={"Accept-Encoding": "gzip"})
    assert gzip.decompress(packed.body) == plain.body and len(packed.body) < len(plain.body) / 2
    assert packed.body[3:8] == bytes(5), "a name or a time would make the build irreproducible"

    # The ETag depends only on the content, so it differs after an upgrade if the file does.
    etag = f'W/"{int(hashlib.sha256(plain.body).hexdigest()[:16], 16)}"'
    cached = b.request("GET", path, headers={"If-None-Match": f'"1", {etag}'})
    assert cached.status == 304
    assert b.request("GET", path, headers={"If-None-Match": 'W/"1"'}).body == plain.body
    for r in (plain, packed, cached):
        assert (r.headers["ETag"], r.headers["Cache-Control"]) == (etag, "no-cache")


def test_increments(cluster):
    a, b, c = cluster.nodes
    for n, expected in ((1, 1), (41, 42), (-2, 40)):
        r = b.request("POST", f"/v1/kv/counter?op=incr&by={n}")
        assert r.status == 200 and r.json()["value"] == expected
    assert a.put("text", "no number").status == 201
    assert c.request("POST", "/v1/kv/text?op=incr").status == 409


def test_appends(cluster):
    a, b, c = cluster.nodes
    assert c.request("POST", "/v1/kv/log?op=append", body="one").status == 201
    assert b.request("POST", "/v1/kv/log?op=append", body=" two").status == 200
    assert a.get("log").body == b"one two"

    assert a.put("emptied", "").status == 201
    for key in "rows", "emptied":
        for node, row in (b, '["ann",1]'), (c, '["bob",2]'):
            node.request(
                "POST", f"/v1/kv/{key}?op=append", row, {"Content-Type": "application/json"}
            )
        assert a.get(key).json() == [["ann", 1], ["bob", 2]]


def test_a_write_with_an_idempotency_key_is_executed_once(cluster):
    a, b, _ = cluster.nodes
    key = {"Idempotency-Key": "once"}
    first = a.request("POST", "/v1/kv/once?op=append", body="x", headers=key)
    again = b.request("POST", "/v1/kv/once?op=append", body="x", headers=key)
    assert (first.status, again.status) == (201, 201), (first, again)
    assert again.headers["Trilith-Replayed"] == "true" and again.revision == first.revision
    assert a.get("once").body == b"x"

    other = a.request("POST", "/v1/kv/once?op=append", body="y", headers=key)
    assert other.status == 409 and other.json()["error"]["code"] == "idempotency_key_reused"


def test_a_retry_gets_the_original_refusal(cluster):
    a, b, _ = cluster.nodes
    missing = {"Idempotency-Key": "gone"}
    assert a.request("DELETE", "/v1/kv/nothing", headers=missing).status == 404
    assert a.put("nothing", "now there").status == 201
    r = b.request("DELETE", "/v1/kv/nothing", headers=missing)
    assert r.status == 404 and r.headers["Trilith-Replayed"] == "true"
    assert a.get("nothing").status == 200


def test_every_node_serves_linearizable_reads(cluster):
    name = 'trilith_reads_total{consistency="linearizable"}'
    assert cluster.nodes[0].put("read", "40").status == 201
    for node in cluster.nodes:
        before = node.metrics()[name]
        for _ in range(5):
            assert node.get("read").body == b"40"
        assert node.metrics()[name] >= before + 5


# ---- transactions ----


def txn(node, body, **headers):
    return node.request("POST", "/v1/txn", body=json.dumps(body), headers=headers)


def test_transactions_acquire_and_release_a_lock(cluster):
    a, b, c = cluster.nodes
    lock = {
        "if": [{"key": "lock", "exists": False}],
        "then": [{"op": "put", "key": "lock", "value": "a"}, {"op": "incr", "key": "fence"}],
        "else": [{"op": "get", "key": "lock"}],
    }
    r = txn(a, lock)
    assert r.status == 200 and r.json()["succeeded"] is True
    put, incr = r.json()["results"]
    assert put["revision"] == incr["revision"] == r.json()["revision"] and incr["value"] == 1, r

    r = txn(b, lock)
    assert r.status == 200 and r.json()["succeeded"] is False
    assert r.json()["results"] == [
        {
            "op": "get",
            "key": "lock",
            "exists": True,
            "value": "a",
            "encoding": "utf-8",
            "revision": put["revision"],
            "version": 1,
        }
    ]
    for key in ("lock", "fence"):
        assert c.get(key).revision == put["revision"]

    swap = {
        "if": [
            {"key": "lock", "revision": put["revision"]},
            {"key": "fence", "version": 1},
            {"key": "lock", "value": "YQ==", "encoding": "base64"},
        ],
        "then": [
            {"op": "delete", "key": "lock"},
            {"op": "append", "key": "trail", "value": "x"},
            {"op": "put", "key": "j", "value": "[1]", "content_type": "application/json"},
        ],
    }
    first = txn(c, swap, **{"Idempotency-Key": "swap"})
    again = txn(a, swap, **{"Idempotency-Key": "swap"})
    assert first.status == again.status == 200 and first.body == again.body
    assert again.headers["Trilith-Replayed"] == "true" and a.get("trail").body == b"x"
    assert b.get("j").headers["Content-Type"] == "application/json" and b.get("lock").status == 404
    assert txn(a, {"then": []}, **{"Idempotency-Key": "swap"}).status == 409


def test_a_failed_transaction_applies_no_operation(cluster):
    a, b, _ = cluster.nodes
    assert a.put("word", "no number").status == 201
    r = txn(b, {"then": [{"op": "put", "key": "half", "value": ""}, {"op": "incr", "key": "word"}]})
    assert r.status == 409 and r.json()["error"]["code"] == "not_integer"
    assert r.json()["error"]["operation"] == 1 and a.get("half").status == 404, r


INVALID_TRANSACTIONS = {
    "no_json": "{",
    "no_object": "[]",
    "no_list": '{"then":1}',
    "empty_operation": '{"then":[{}]}',
    "number_as_value": '{"then":[{"op":"put","key":"a","value":1}]}',
    "unknown_operation": '{"then":[{"op":"get","key":"a"},{"op":"fly","key":"a"}]}',
    "string_as_revision": '{"if":[{"key":"a","revision":"1"}]}',
    "too_many_operations": json.dumps({"then": [{"op": "get", "key": "k"}] * 1025}),
    "key_written_twice": json.dumps({"then": MANY_PUTS[:1] * 2}),
    "no_base64": '{"then":[{"op":"put","key":"a","value":"@","encoding":"base64"}]}',
}


@pytest.mark.parametrize("case", INVALID_TRANSACTIONS)
def test_an_invalid_transaction_is_refused(cluster, case):
    r = cluster.nodes[1].request("POST", "/v1/txn", INVALID_TRANSACTIONS[case])
    assert r.status == 400 and r.json()["error"]["outcome"] == "not_executed"


def test_an_oversized_transaction_is_refused(cluster):
    r = txn(cluster.nodes[1], {"then": [{"op": "put", "key": "a", "value": "x" * (2 << 20)}]})
    assert r.status == 413 and r.json()["error"]["outcome"] == "not_executed"


def test_a_transaction_needs_post(cluster):
    assert cluster.nodes[0].request("GET", "/v1/txn").status == 405


# ---- scans ----


@pytest.fixture(scope="module")
def keys(cluster):
    """The keys below many/, which one transaction has written."""
    assert txn(cluster.nodes[0], {"then": MANY_PUTS}).status == 200
    return [put["key"] for put in MANY_PUTS]


def next_key(page):
    return base64.b64decode(page["next"]) if "next_encoding" in page else page["next"]


def scan(node, query, rows=100, after=None):
    """Returns a scan result with up to `rows` rows. A slow node returns shorter pages, which this
    function joins."""
    r = node.request("GET", f"/v1/kv?{query}{'&after=' + quote(after) if after else ''}")
    assert r.status == 200, (query, r)
    page = r.json()
    if page["next"] is None or page["count"] == rows:
        return page
    rest = rows - page["count"]
    more = scan(node, re.sub("&limit=.*", "", query) + f"&limit={rest}", rest, next_key(page))
    return {
        "items": page["items"] + more["items"],
        "next": more["next"],
        "count": page["count"] + more["count"],
    }


def pages(node, query):
    after = ""
    while after is not None:
        page = node.request(
            "GET", f"/v1/kv?{query}&limit=7{after and '&after=' + quote(after)}"
        ).json()
        yield page
        after = next_key(page)


def test_scans_by_prefix_and_range(cluster, keys):
    a, b, c = cluster.nodes
    page = scan(a, "prefix=many/")
    assert [i["key"] for i in page["items"]] == keys[:100] and page["count"] == 100, page
    assert page["next"] == keys[99]
    assert set(page["items"][0]) == {"key", "value", "encoding", "revision", "version"}
    page = scan(b, "prefix=many/", after=page["next"])
    assert [i["key"] for i in page["items"]] == keys[100:] and page["next"] is None, page

    page = scan(c, "prefix=many/&reverse=1&limit=3", 3)
    assert [i["key"] for i in page["items"]] == keys[:-4:-1] and page["next"] == keys[-3], page
    page = scan(a, "start=many/010&end=many/012&keys_only=1")
    assert [(i["key"], "value" in i) for i in page["items"]] == [
        ("many/010", False),
        ("many/011", False),
    ]


def test_scans_count_keys(cluster, keys):
    a, b, _ = cluster.nodes
    assert scan(b, "prefix=many/&count_only=1") == {"items": [], "next": None, "count": len(keys)}
    everything = scan(b, "count_only=1")["count"]
    assert everything == sum(len(p["items"]) for p in pages(a, "keys_only=1"))


def test_scans_encode_binary_keys_and_values(cluster):
    a, _, c = cluster.nodes
    assert a.request("PUT", "/v1/kv/uneven/%FF%20%2B", body=b"\xfe").status == 201
    (item,) = scan(c, "prefix=uneven/")["items"]
    assert item["key"] == "dW5ldmVuL/8gKw==" and item["key_encoding"] == "base64", item
    assert item["value"] == "/g==" and item["encoding"] == "base64", item
    assert scan(a, "prefix=uneven/%FF+%2B")["count"] == 1


def test_a_local_scan_reports_the_applied_index(cluster):
    r = cluster.nodes[0].request("GET", "/v1/kv?consistency=local&limit=1")
    assert r.status == 200 and int(r.headers["Trilith-Applied"]) > 0


def test_invalid_scans_are_refused(cluster):
    a = cluster.nodes[0]
    for query in ("limit=0", "limit=1001", "limit=x", "reverse=2", "size=1", "after=%zz"):
        assert a.request("GET", "/v1/kv?" + query).status == 400
    assert a.request("GET", "/v1/kv?prefix=" + "k" * 4097).status == 414
    assert a.request("HEAD", "/v1/kv").status == 405


# ---- /keys and /admin/status ----


def test_lists_below_keys(cluster):
    a, b, _ = cluster.nodes

    def post(body, headers=JSON):
        r = a.request("POST", "/keys/animals", body=body, headers=headers)
        return r.status, r.body.decode()

    assert b.request("GET", "/keys/animals").status == 404
    assert post('{"type":"APPEND","value":"cat"}') == (204, "")
    assert post('{"type":"APPEND","value":"d\\"og"}') == (204, "")
    r = b.request("GET", "/keys/animals")
    assert r.json() == ["cat", 'd"og'] and r.headers["Content-Type"].startswith("application/json")
    assert post('{"type":"PUT","value":[]}') == (204, "")
    assert b.request("GET", "/keys/animals").body == b"[]"
    assert post('{"type":"APPEND","value":"emu"}')[0] == 204
    assert b.request("GET", "/keys/animals").body == b'["emu"]'

    for body, headers in (
        ('{"type":"PUT","value":[]}', {"Content-Type": "text/plain"}),
        ("{", JSON),
        ("[1]", JSON),
    ):
        assert post(body, headers) == (400, "The request is not valid")
    assert post('{"value":[]}') == (400, "The request type is not correct")
    assert post('{"type":"DROP","value":[]}') == (400, "The request type is not correct")
    for body in (
        '{"type":"PUT"}',
        '{"type":"PUT","value":"x"}',
        '{"type":"PUT","value":[1]}',
        '{"type":"APPEND","value":["x"]}',
    ):
        assert post(body) == (400, "The request value is not valid")

    assert a.put("plain", "text").status == 201
    r = b.request("GET", "/keys/plain")
    assert (r.status, r.body) == (400, b"")
    assert a.request("POST", "/keys/a%2Fb", '{"type":"PUT","value":["s"]}', JSON).status == 204
    assert b.request("GET", "/keys/a/b").json() == ["s"]


INDEXES = ("log_len", "last_applied", "commit_idx")


def settled_statuses(cluster):
    """Waits until all nodes have applied the leader's whole log, and the leader knows that they
    have it. Returns /admin/status of each node."""
    statuses = []

    def is_settled():
        statuses[:] = [node.status() for node in cluster.nodes]
        statuses.sort(key=lambda status: status["state"])
        *followers, leader = statuses
        return (
            [status["state"] for status in statuses] == [0, 0, 2]
            and len({(status["leader"], status["raft_term"]) for status in statuses}) == 1
            and len({status[name] for status in statuses for name in INDEXES}) == 1
            and all(
                leader[f"match_idx_server_{follower['self']}"]
                == leader["log_len"]
                == leader[f"next_node_idx_server_{follower['self']}"] - 1
                for follower in followers
            )
        )

    wait_for(is_settled, 20, "two followers with the log of their leader")
    return statuses


def test_admin_status_counts_writes_and_no_reads(cluster):
    # An election appends an entry too, so only a measurement within one term counts.
    for attempt in itertools.count():
        leader, before = cluster.leader(), settled_statuses(cluster)[0]
        assert leader.put(f"counted{attempt}", "1").status == 201
        assert leader.get(f"counted{attempt}").status == 200
        after = settled_statuses(cluster)[0]
        if after["raft_term"] == before["raft_term"]:
            break
    assert [after[name] - before[name] for name in INDEXES] == [1, 1, 1]


def test_admin_status_counts_the_other_nodes(cluster):
    statuses = settled_statuses(cluster)
    assert [status["next_node_idx_count"] for status in statuses] == [0, 0, 2]
    assert [status["match_idx_count"] for status in statuses] == [0, 0, 2]
    assert [status["partner_nodes_count"] for status in statuses] == [2, 2, 2]


# ---- bad input, and the forms of HTTP ----

BAD_REQUESTS = {
    "empty_key": ("PUT", "/v1/kv/", "x", {}, 400),
    "short_escape": ("PUT", "/v1/kv/a%2", "x", {}, 400),
    "invalid_escape": ("PUT", "/v1/kv/a%zz", "x", {}, 400),
    "long_key": ("PUT", "/v1/kv/" + "k" * 4097, "x", {}, 414),
    "no_json": ("PUT", "/v1/kv/j", "{", JSON, 400),
    "if_match": ("PUT", "/v1/kv/c", "x", {"If-Match": "abc"}, 400),
    "if_none_match": ("PUT", "/v1/kv/c", "x", {"If-None-Match": '"1"'}, 400),
    "long_idempotency_key": ("PUT", "/v1/kv/c", "x", {"Idempotency-Key": "k" * 65}, 400),
    "unknown_consistency": ("GET", "/v1/kv/c?consistency=strong", None, {}, 400),
    "unknown_parameter": ("GET", "/v1/kv/c?unknown=1", None, {}, 400),
    "no_operation": ("POST", "/v1/kv/c", "x", {}, 400),
    "unknown_operation": ("POST", "/v1/kv/c?op=square", "x", {}, 400),
    "no_number": ("POST", "/v1/kv/c?op=incr&by=many", "", {}, 400),
    "large_number": ("POST", "/v1/kv/c?op=incr&by=9223372036854775808", "", {}, 400),
    "patch_of_key": ("PATCH", "/v1/kv/c", "x", {}, 405),
    "post_of_status": ("POST", "/v1/status", "", {}, 405),
    "unknown_path_in_v1": ("GET", "/v1/nothing", None, {}, 404),
    "unknown_path": ("GET", "/nothing", None, {}, 404),
}


@pytest.mark.parametrize("case", BAD_REQUESTS)
def test_a_bad_request_is_refused(cluster, case):
    method, path, body, headers, status = BAD_REQUESTS[case]
    r = cluster.nodes[0].request(method, path, body, headers)
    assert r.status == status
    if path.startswith("/v1"):
        assert set(r.json()["error"]) >= {"code", "message"}, r


def test_keys_and_values_at_the_limits(cluster):
    a = cluster.nodes[0]
    assert a.put("k" * 4096, "x").status == 201
    assert a.put("largest", b"x" * (1 << 20)).status == 201
    assert len(cluster.nodes[1].get("largest").body) == 1 << 20

    # A node may close the connection before an oversized body has been sent completely.
    with contextlib.suppress(BrokenPipeError, ConnectionResetError):
        assert a.put("larger", b"x" * ((1 << 20) + 1)).status == 413

    assert a.put("odd//../%00%FF", b"bytes").status == 201
    assert cluster.nodes[2].get("odd//../%00%FF").body == b"bytes"
    assert a.get("k" * 4096).status == 200


def read_to_end(connection):
    with connection.makefile("rb") as stream:
        return stream.read()


def send_garbage(port, data):
    """Sends the data, and waits until the node closes or resets the connection."""
    with socket.create_connection(("127.0.0.1", port), TIMEOUT) as s, contextlib.suppress(OSError):
        s.sendall(data)
        s.shutdown(socket.SHUT_WR)
        read_to_end(s)


def test_garbage_is_refused_and_counted(cluster):
    node = cluster.nodes[0]
    before = node.metrics()
    for data in (
        b"GET / HTTP/1.0\r\n\r\n",
        bytes(range(256)) * 40,
        struct.pack("<IIQ", 0x314C5254, 0xFFFFFFFF, 0) + b"\0" * 64,
        b"\0" * 4096,
    ):
        send_garbage(node.port + 10000, data)
    for data in (
        b"\0\1\2\3\r\n\r\n",
        b"PUT /v1/kv/x HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
        b"PUT /v1/kv/x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"GET /" + b"a" * 100000 + b" HTTP/1.1\r\n\r\n",
    ):
        send_garbage(node.port, data)

    for name, count in (
        ('trilith_peer_connections_refused_total{reason="garbage"}', 4),
        ("trilith_http_bad_requests_total", 3),
    ):
        wait_for(lambda: node.metrics()[name] - before[name] >= count, 10, f"{count} more {name}")
        assert node.metrics()[name] - before[name] == count, name
    assert node.put("after-garbage", "x").status in (200, 201)


@pytest.mark.needs("curl")
@pytest.mark.parametrize("option, version", [("--http2", "1.1"), ("--http2-prior-knowledge", "2")])
def test_http2_needs_prior_knowledge(cluster, option, version):
    node = cluster.nodes[0]
    command = ["curl", "-s", "--noproxy", "*", "-w", " %{http_version} %{http_code}"]
    command += [option, f"http://{node.address}/livez"]
    assert subprocess.check_output(command, text=True, timeout=TIMEOUT) == f"ok\n {version} 200"
    assert node.running and node.request("GET", "/livez").status == 200


def test_pipelined_requests_are_executed_in_order(cluster):
    put = b"PUT /v1/kv/pipe%d/%d HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n%d"
    get = b"GET /v1/kv/pipe%d/4 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"

    # Requests may fail during an election. They are then repeated with new keys.
    for attempt in range(10):
        cluster.wait_ready()
        with socket.create_connection(("127.0.0.1", cluster.nodes[1].port), TIMEOUT) as s:
            s.sendall(b"".join(put % (attempt, i, i) for i in range(5)) + get % attempt)
            responses = read_to_end(s)
        if not re.search(rb"HTTP/1\.1 50[34]", responses):
            break
    assert responses.count(b"HTTP/1.1 201") == 5 and responses.endswith(b"4")
