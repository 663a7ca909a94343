"""The quick system test of `make check`: a first session, restarts, refusals and bad input."""

import contextlib
import fcntl
import json
import os
import re
import signal
import socket
import struct
import subprocess
import time

from urllib.parse import quote

from lib.cluster import Cluster, Fake, free_ports, program, run_trilith, wait_for
from lib.limits import at_most
from lib.shim import Shim


def trilith(cluster, *args, text=None):
    r = run_trilith(cluster.nodes, *args, input=text)
    return r.returncode, r.stdout, r.stderr


def first_session(cluster):
    a, b, c = cluster.nodes
    r = a.put("stone", "granite", {"Content-Type": "text/plain"})
    assert r.status == 201 and r.json()["replaced"] is False, r
    revision = r.json()["revision"]
    for node in (b, c):
        r = node.get("stone")
        assert (r.status, r.body, r.revision) == (200, b"granite", revision), r
        assert r.headers["Content-Type"] == "text/plain"
    r = b.put("stone", "slate", {"If-Match": f'"{revision}"'})
    assert r.status == 200 and r.json()["version"] == 2, r
    r = c.put("stone", "chalk", {"If-Match": f'"{revision}"'})
    assert r.status == 412, r
    assert c.put("stone", "chalk", {"If-None-Match": "*"}).status == 412
    assert c.request("DELETE", "/v1/kv/stone").json()["deleted"] is True
    assert a.get("stone").status == 404 and a.request("DELETE", "/v1/kv/stone").status == 404
    for n, expected in ((1, 1), (41, 42), (-2, 40)):
        r = b.request("POST", f"/v1/kv/counter?op=incr&by={n}")
        assert r.status == 200 and r.json()["value"] == expected, r
    assert a.put("text", "no number").status == 201
    assert c.request("POST", "/v1/kv/text?op=incr").status == 409
    assert c.request("POST", "/v1/kv/log?op=append", body="one").status == 201
    assert b.request("POST", "/v1/kv/log?op=append", body=" two").status == 200
    assert a.get("log").body == b"one two"


def idempotency(cluster):
    a, b, _ = cluster.nodes
    key = {"Idempotency-Key": "once"}
    first = a.request("POST", "/v1/kv/once?op=append", body="x", headers=key)
    again = b.request("POST", "/v1/kv/once?op=append", body="x", headers=key)
    assert (first.status, again.status) == (201, 201), (first, again)
    assert again.headers["Trilith-Replayed"] == "true" and again.revision == first.revision
    assert a.get("once").body == b"x"
    other = a.request("POST", "/v1/kv/once?op=append", body="y", headers=key)
    assert other.status == 409 and other.json()["error"]["code"] == "idempotency_key_reused", other
    missing = {"Idempotency-Key": "gone"}
    assert a.request("DELETE", "/v1/kv/nothing", headers=missing).status == 404
    assert a.put("nothing", "now there").status == 201
    r = b.request("DELETE", "/v1/kv/nothing", headers=missing)
    assert r.status == 404 and r.headers["Trilith-Replayed"] == "true", r
    assert a.get("nothing").status == 200


def followers_serve_linearizable_reads(cluster):
    for node in cluster.nodes:
        name = next(k for k in node.metrics() if "reads" in k and "linearizable" in k)
        before = node.metrics()[name]
        for _ in range(5):
            assert node.get("counter").body == b"40"
        assert node.metrics()[name] >= before + 5, name


def transactions(cluster):
    a, b, c = cluster.nodes

    def txn(node, body, **headers):
        return node.request("POST", "/v1/txn", body=json.dumps(body), headers=headers)

    lock = {
        "if": [{"key": "lock", "exists": False}],
        "then": [{"op": "put", "key": "lock", "value": "a"}, {"op": "incr", "key": "fence"}],
        "else": [{"op": "get", "key": "lock"}],
    }
    r = txn(a, lock)
    assert r.status == 200 and r.json()["succeeded"] is True, r
    put, incr = r.json()["results"]
    assert put["revision"] == incr["revision"] == r.json()["revision"] and incr["value"] == 1, r
    r = txn(b, lock)
    assert r.status == 200 and r.json()["succeeded"] is False, r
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
    assert first.status == again.status == 200 and first.body == again.body, (first, again)
    assert again.headers["Trilith-Replayed"] == "true" and a.get("trail").body == b"x"
    assert b.get("j").headers["Content-Type"] == "application/json" and b.get("lock").status == 404
    assert txn(a, {"then": []}, **{"Idempotency-Key": "swap"}).status == 409

    # A transaction that fails must apply none of its operations.
    r = txn(b, {"then": [{"op": "put", "key": "half", "value": ""}, {"op": "incr", "key": "text"}]})
    assert r.status == 409 and r.json()["error"]["code"] == "not_integer", r
    assert r.json()["error"]["operation"] == 1 and a.get("half").status == 404, r

    ops = [{"op": "put", "key": f"many/{i:03}", "value": "v"} for i in range(128)]
    assert txn(a, {"then": ops}).status == 200
    for body, status in (
        ("{", 400),
        ("[]", 400),
        ('{"then":1}', 400),
        ('{"then":[{}]}', 400),
        ('{"then":[{"op":"put","key":"a","value":1}]}', 400),
        ('{"then":[{"op":"get","key":"a"},{"op":"fly","key":"a"}]}', 400),
        ('{"if":[{"key":"a","revision":"1"}]}', 400),
        (json.dumps({"then": ops + [{"op": "get", "key": "k"}]}), 400),
        (json.dumps({"then": ops[:1] * 2}), 400),
        ('{"then":[{"op":"put","key":"a","value":"@","encoding":"base64"}]}', 400),
        (json.dumps({"then": [{"op": "put", "key": "a", "value": "x" * (1 << 20)}]}), 413),
    ):
        r = b.request("POST", "/v1/txn", body=body)
        assert r.status == status and r.json()["error"]["outcome"] == "not_executed", (body[:80], r)
    assert a.request("GET", "/v1/txn").status == 405


def scans(cluster):
    a, b, c = cluster.nodes
    keys = [f"many/{i:03}" for i in range(128)]

    def scan(node, query, rows=100, after=None):
        """Returns a scan result with up to `rows` rows. A slow node returns shorter pages, which this function
        joins."""
        r = node.request("GET", f"/v1/kv?{query}{'&after=' + quote(after) if after else ''}")
        assert r.status == 200, (query, r)
        page = r.json()
        if page["next"] is None or page["count"] == rows:
            return page
        rest = rows - page["count"]
        more = scan(node, re.sub("&limit=.*", "", query) + f"&limit={rest}", rest, page["next"])
        return {
            "items": page["items"] + more["items"],
            "next": more["next"],
            "count": page["count"] + more["count"],
        }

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
    assert scan(b, "prefix=many/&count_only=1") == {"items": [], "next": None, "count": 128}
    everything = scan(b, "count_only=1")["count"]
    assert everything == sum(len(p["items"]) for p in pages(a, "keys_only=1"))
    assert a.request("PUT", "/v1/kv/uneven/%FF%20%2B", body=b"\xfe").status == 201
    (item,) = scan(c, "prefix=uneven/")["items"]
    assert item["key"] == "dW5ldmVuL/8gKw==" and item["key_encoding"] == "base64", item
    assert item["value"] == "/g==" and item["encoding"] == "base64", item
    assert scan(a, "prefix=uneven/%FF+%2B")["count"] == 1
    r = a.request("GET", "/v1/kv?consistency=local&limit=1")
    assert r.status == 200 and int(r.headers["Trilith-Applied"]) > 0, r
    for query in ("limit=0", "limit=1001", "limit=x", "reverse=2", "size=1", "after=%zz"):
        assert a.request("GET", "/v1/kv?" + query).status == 400, query
    assert a.request("GET", "/v1/kv?prefix=" + "k" * 4097).status == 414
    assert a.request("HEAD", "/v1/kv").status == 405


def pages(node, query):
    after = ""
    while after is not None:
        page = node.request(
            "GET", f"/v1/kv?{query}&limit=7{after and '&after=' + quote(after)}"
        ).json()
        yield page
        after = page["next"]


def list_family(cluster):
    a, b, _ = cluster.nodes
    js = {"Content-Type": "application/json"}

    def post(body, headers=js):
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
        ("{", js),
        ("[1]", js),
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
        assert post(body) == (400, "The request value is not valid"), body
    assert a.put("plain", "text").status == 201
    r = b.request("GET", "/keys/plain")
    assert (r.status, r.body) == (400, b"")
    assert (
        a.request("POST", "/keys/a%2Fb", body='{"type":"PUT","value":["s"]}', headers=js).status
        == 204
    )
    assert b.request("GET", "/keys/a/b").json() == ["s"]


def admin_status(cluster):
    def fields(name):
        return [n.status()[name] for n in cluster.nodes]

    leader = cluster.leader()
    cluster.wait_equal()
    before = {name: fields(name) for name in ("log_len", "last_applied", "commit_idx")}
    assert leader.get("counter").status == 200
    assert leader.put("counted", "1").status == 201
    wait_for(
        lambda: fields("last_applied") == [v + 1 for v in before["last_applied"]], 20, "one more"
    )
    for name, values in before.items():
        assert fields(name) == [v + 1 for v in values], (name, values, fields(name))
    assert sorted(fields("state")) == [0, 0, 2] and len(set(fields("leader"))) == 1
    assert sorted(fields("next_node_idx_count")) == [0, 0, 2] == sorted(fields("match_idx_count"))

    def is_followed():
        status = leader.status()
        return all(
            status[f"match_idx_server_{n.address}"]
            == status["log_len"]
            == status[f"next_node_idx_server_{n.address}"] - 1
            for n in cluster.followers()
        )

    wait_for(is_followed, 20, "the leader to know that all have its log")
    assert all(n.status()["partner_nodes_count"] == 2 for n in cluster.nodes)


def bad_input(cluster):
    a = cluster.nodes[0]
    for method, path, body, headers, expected in (
        ("PUT", "/v1/kv/", "x", {}, 400),
        ("PUT", "/v1/kv/a%2", "x", {}, 400),
        ("PUT", "/v1/kv/a%zz", "x", {}, 400),
        ("PUT", "/v1/kv/" + "k" * 4097, "x", {}, 414),
        ("PUT", "/v1/kv/j", "{", {"Content-Type": "application/json"}, 400),
        ("PUT", "/v1/kv/c", "x", {"If-Match": "abc"}, 400),
        ("PUT", "/v1/kv/c", "x", {"If-None-Match": '"1"'}, 400),
        ("PUT", "/v1/kv/c", "x", {"Idempotency-Key": "k" * 65}, 400),
        ("GET", "/v1/kv/c?consistency=strong", None, {}, 400),
        ("GET", "/v1/kv/c?unknown=1", None, {}, 400),
        ("POST", "/v1/kv/c", "x", {}, 400),
        ("POST", "/v1/kv/c?op=square", "x", {}, 400),
        ("POST", "/v1/kv/c?op=incr&by=many", "", {}, 400),
        ("POST", "/v1/kv/c?op=incr&by=9223372036854775808", "", {}, 400),
        ("PATCH", "/v1/kv/c", "x", {}, 405),
        ("POST", "/v1/status", "", {}, 405),
        ("GET", "/v1/nothing", None, {}, 404),
        ("GET", "/nothing", None, {}, 404),
    ):
        r = a.request(method, path, body=body, headers=headers)
        assert r.status == expected, (method, path, r)
        if path.startswith("/v1"):
            assert set(r.json()["error"]) >= {"code", "message"}, r
    assert a.put("k" * 4096, "x").status == 201
    assert a.put("largest", b"x" * (1 << 20)).status == 201
    assert len(cluster.nodes[1].get("largest").body) == 1 << 20
    try:
        assert a.put("larger", b"x" * ((1 << 20) + 1)).status == 413
    except (BrokenPipeError, ConnectionResetError):
        pass  # A node may close the connection before an oversized body has been sent completely.
    assert a.put("odd//../%00%FF", b"bytes").status == 201
    assert cluster.nodes[2].get("odd//../%00%FF").body == b"bytes"
    assert a.get("counter").status == 200


def raw(port, data, wait=1.0):
    with socket.create_connection(("127.0.0.1", port), timeout=wait) as s:
        try:
            s.sendall(data)
            s.shutdown(socket.SHUT_WR)
            got = b""
            while True:
                more = s.recv(65536)
                if not more:
                    return got
                got += more
        except OSError:
            return b""


def garbage(cluster):
    node = cluster.nodes[0]
    before = node.metrics()
    for data in (
        b"GET / HTTP/1.0\r\n\r\n",
        bytes(range(256)) * 40,
        struct.pack("<IIQ", 0x314C5254, 0xFFFFFFFF, 0) + b"\0" * 64,
        b"\0" * 4096,
    ):
        raw(node.port + 10000, data)
    for data in (
        b"\0\1\2\3\r\n\r\n",
        b"PUT /v1/kv/x HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
        b"PUT /v1/kv/x HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"GET /" + b"a" * 100000 + b" HTTP/1.1\r\n\r\n",
    ):
        raw(node.port, data)
    after = node.metrics()
    for name, count in (
        ('trilith_peer_connections_refused_total{reason="garbage"}', 4),
        ("trilith_http_bad_requests_total", 3),
    ):
        assert after[name] - before[name] == count, (name, before[name], after[name])
    assert node.put("after-garbage", "x").status in (200, 201)


def http2_needs_prior_knowledge(cluster):
    node = cluster.nodes[0]

    def curl(option):
        return subprocess.run(
            [
                "curl",
                "-s",
                "-m",
                "10",
                option,
                "-w",
                " %{http_version} %{http_code}",
                f"http://{node.address}/livez",
            ],
            stdout=subprocess.PIPE,
        )

    r = curl("--http2")
    assert (r.returncode, r.stdout) == (0, b"ok\n 1.1 200"), r
    r = curl("--http2-prior-knowledge")
    assert (r.returncode, r.stdout) == (0, b"ok\n 2 200"), r
    assert node.running and node.request("GET", "/livez").status == 200


def pipelined(cluster):
    request = b"".join(
        b"PUT /v1/kv/pipe%d HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n%d" % (i, i)
        for i in range(5)
    )
    request += b"GET /v1/kv/pipe4 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    with socket.create_connection(("127.0.0.1", cluster.nodes[1].port), timeout=5) as s:
        s.sendall(request)
        got = b""
        while True:
            more = s.recv(65536)
            if not more:
                break
            got += more
    assert got.count(b"HTTP/1.1 201") == 5 and got.endswith(b"4"), got


def command_line(cluster):
    assert trilith(cluster, "-o", "raw", "put", "cli/k", "v")[0] == 0
    assert trilith(cluster, "get", "cli/k") == (0, b"v", b"")
    assert trilith(cluster, "put", "cli/bytes", "-", text=b"\0\xff")[0] == 0
    assert trilith(cluster, "get", "cli/bytes")[1] == b"\0\xff"
    code, out, _ = trilith(cluster, "-o", "json", "get", "cli/bytes")
    assert code == 0 and json.loads(out)["encoding"] == "base64"
    assert trilith(cluster, "incr", "cli/n", "--by", "7") == (0, b"7\n", b"")
    assert trilith(cluster, "append", "cli/k", "w") == (0, b"2\n", b"")
    assert trilith(cluster, "-o", "table", "get", "cli/k") == (0, b"vw\n", b"")
    assert trilith(cluster, "delete", "cli/k")[0] == 0
    assert trilith(cluster, "scan", "many/", "--limit", "2") == (
        0,
        b"many/000\tv\nmany/001\tv\n",
        b"",
    )
    assert trilith(
        cluster, "scan", "--start", "many/126", "--end", "many0", "--keys-only", "--reverse"
    ) == (0, b"many/127\nmany/126\n", b"")
    assert trilith(cluster, "scan", "many/", "--count") == (0, b"128\n", b"")
    r = trilith(cluster, "scan", "uneven/")
    assert r == (0, b"uneven/\xff +\t\xfe\n", b""), r
    code, out, _ = trilith(cluster, "-o", "json", "scan", "uneven/")
    assert code == 0 and json.loads(out)["key_encoding"] == "base64", out
    code, out, _ = trilith(cluster, "-o", "table", "scan", "many/")
    assert code == 0 and out.split()[:4] == [b"KEY", b"REVISION", b"VERSION", b"VALUE"], out
    assert out.count(b"\n") == 129, out
    txn = '{"if":[{"key":"cli/t","exists":false}],"then":[{"op":"put","key":"cli/t","value":"1"}]}'
    code, out, _ = trilith(cluster, "-o", "json", "txn", txn)
    assert code == 0 and json.loads(out)["succeeded"] is True, (code, out)
    code, out, _ = trilith(cluster, "-o", "table", "txn", text=txn.encode())
    assert code == 4 and b"A condition does not hold." in out, (code, out)
    assert trilith(cluster, "txn", "{}")[0] == 0 and trilith(cluster, "txn", "{")[0] == 1
    assert trilith(cluster, "txn", "/no/such/file")[0] == 1
    assert trilith(cluster, "put", b"cli/\xff", "v")[0] == 0
    code, out, _ = trilith(cluster, "-o", "json", "get", b"cli/\xff")
    assert code == 0 and json.loads(out)["key_encoding"] == "base64", (code, out)
    code, _, err = trilith(cluster, "put", "cli/large", text=b"x" * 3000000)
    assert code == 1 and b"413" in err, (code, err)
    assert trilith(cluster, "get", "cli/k")[0] == 3
    assert trilith(cluster, "put", "cli/n", "x", "--if-absent")[0] == 4
    assert trilith(cluster, "put", "cli/n", "x", "--if-match", "1")[0] == 4
    for args in (
        (),
        ("fly",),
        ("get",),
        ("get", ""),
        ("get", "a", "b"),
        ("--by", "x", "incr", "k"),
        ("-o", "xml", "get", "k"),
        ("--no-such-option",),
        ("--timeout", "4294968", "get", "k"),
        ("--if-match", "1", "--if-absent", "put", "k", "v"),
        ("--idempotency-key", "", "put", "k", "v"),
        ("--limit", "0", "scan"),
        ("--limit", "1", "--count", "scan"),
        ("--consistency", "nonsense", "get", "k"),
        ("txn", "{}", "--if-match", "1"),
        ("put", "cli/dry", "x", "--dry-run"),
        ("log", "show", "--cluster"),
        ("members", "--dry-run"),
    ):
        assert trilith(cluster, *args)[0] == 2, args
    assert trilith(cluster, "get", "cli/dry")[0] == 3
    assert trilith(cluster, "inspect", __file__)[0] == 3
    r = subprocess.run(
        [program("trilith"), "-e", "127.0.0.1:1", "--timeout", "1", "get", "k"],
        stderr=subprocess.PIPE,
    )
    assert r.returncode == 5, r
    assert trilith(cluster, "put", "cli/k", "v")[0] == 0
    assert trilith(cluster, "ls", "cli/k") == (0, b"cli/k\tv\n", b"")
    assert trilith(cluster, "del", "cli/k")[0] == 0 and trilith(cluster, "get", "cli/k")[0] == 3
    code, _, err = trilith(cluster, "members", "remove", "127.0.0.1:9")
    assert code == 3 and b"no member has this address" in err, (code, err)

    def shows_all_nodes():  # The status is polled, because on a busy machine a node may briefly fail to respond.
        code, out, _ = trilith(cluster, "-o", "table", "status")
        return code == 0 and out.endswith(b"Can lose 1 more node.\n")

    wait_for(shows_all_nodes, 10, "`trilith status` to count all nodes")


def ask_fakes(nodes, *args):
    r = run_trilith(nodes[:1], *args, text=True)
    for node in nodes:
        node.close()
    return r.returncode, r.stdout, r.stderr


def status_says_what_leaders_know(_):
    """Checks that `trilith status` prefers the leader's information about a voter to that of the contacted node, and
    lists members that have no Raft group."""
    for output in ("table", "json"):

        def respond(node, _, path, __):
            if path == "/v1/status":
                if node is nodes[2]:
                    return {"stage": "bootstrap", "waits_for": "waiting for its seat", "groups": []}
                return {"stage": "running", "groups": [{"group": 0, "role": "follower"}]}
            groups = [
                {"group": 0, "leader": nodes[0].address, "can_lose": 1},
                {"group": 1, "leader": nodes[1].address, "can_lose": 0 if node is nodes[1] else 1},
            ]
            groups = [
                {**g, "has_quorum": True, "peers": []} if g["leader"] == node.address else g
                for g in groups
            ]
            return {
                "served_by": node.address,
                "members": [{"address": n.address} for n in nodes],
                "groups": groups,
                "can_lose": 1,
            }

        nodes = []
        nodes += [Fake(respond) for _ in range(3)]
        code, out, err = ask_fakes(nodes, "-o", output, "status")
        assert code == 0, (code, out, err)
        if output == "json":
            cluster = json.loads(out)
            assert (
                cluster["can_lose"],
                cluster["groups"][0]["can_lose"],
                cluster["groups"][1]["can_lose"],
            ) == (0, 1, 0)
            continue
        rows = [line.split()[:3] for line in out.splitlines()[1:4]]
        assert rows == [
            [nodes[0].address, "0", "follower"],
            [nodes[1].address, "0", "follower"],
            [nodes[2].address, "bootstrap"],
        ], out
        assert f"{nodes[2].address}: waiting for its seat.\n" in out and out.endswith(
            "Cannot lose another node.\n"
        ), out


def status_tells_a_node_that_is_down_from_one_out_of_reach(_):
    """Checks that `trilith status` distinguishes a node that is down from a running node that the client cannot
    reach."""
    members = [{"address": "127.0.0.1:1", "live": True}, {"address": "127.0.0.1:2", "live": False}]
    code, out, err = ask_fakes(
        [Fake(lambda *_: {"members": members, "groups": [], "can_lose": 0})], "status"
    )
    assert [line.split() for line in out.splitlines()[1:3]] == [
        ["127.0.0.1:1", "unreachable"],
        ["127.0.0.1:2", "down"],
    ], (code, out, err)
    assert "127.0.0.1:1 runs, but cannot be reached from here.\n" in out, out


def status_before_there_is_a_cluster(_):
    with Cluster(3, start=False) as other:
        node = other.nodes[0].start()
        wait_for(
            lambda: run_trilith([node], "--timeout", "1", "status").stdout,
            20,
            "a bootstrapping node",
        )
        r = run_trilith([node], "-o", "table", "status", text=True)
        lines = r.stdout.splitlines()
        assert (
            lines[1].split() == [node.address, "bootstrap"] and "waiting for" in lines[2]
        ), r.stdout
        assert lines[-1] == "There is no cluster yet." and r.returncode == 5, r


def what_was_not_executed_is_said_at_once(_):
    """Checks that the command line reports a no_quorum error without retrying, because the node has already waited for
    a quorum."""

    def refuse(*_):
        time.sleep(0.5)
        return 503, {
            "error": {
                "code": "no_quorum",
                "message": "no voter responds",
                "outcome": "not_executed",
            }
        }

    node = Fake(refuse)
    code, _, err = ask_fakes([node], "incr", "stones")
    assert (
        (code, len(node.asked)) == (5, 1) and "no voter responds" in err and "not executed" in err
    ), (code, err, node.asked)


def lost_response_moves_leadership_once(_):
    """Checks that a retried leadership transfer names the same target as the first attempt, so that leadership moves
    only once."""

    def respond(node, _, path, body):
        asked = json.loads(body)
        if "dry_run" in path:
            return {
                "changed": True,
                "from": "a:1",
                "leader": "b:1",
                "refused": None,
                "reason": None,
            }
        node.posts.append(asked)
        leads = asked.get("address", "c:1" if len(node.posts) > 1 else "b:1")
        if len(node.posts) == 1:
            return None
        return {"changed": False, "from": leads, "leader": leads, "refused": None, "reason": None}

    node = Fake(respond)
    node.posts = []
    code, out, err = ask_fakes([node], "-o", "table", "leader", "transfer", "--group", "1")
    assert (code, out) == (0, "Group 1: b:1 leads already.\n"), (code, out, err)
    assert node.posts == [{"group": 1, "address": "b:1"}] * 2, node.posts

    def refuse(*_):
        return {
            "changed": False,
            "leader": None,
            "refused": "no_successor",
            "reason": "no other voter",
        }

    node = Fake(refuse)
    code, out, err = ask_fakes([node], "leader", "transfer", "--group", "1")
    assert code == 1 and "no other voter (no_successor)" in err and len(node.asked) == 1, (
        code,
        out,
        err,
    )


def a_scan_has_one_head_over_all_its_pages(_):
    """Checks that `trilith scan` prints the table heading once, even if the rows arrive in many short pages."""

    def respond(_node, _method, path, _body):
        number = int(path.partition("after=k")[2][:3] or 0)
        row = {
            "key": f"k{number + 1:03}",
            "value": "v" * (number % 9 + 1),
            "revision": number,
            "version": 1,
        }
        return {"items": [row], "count": 1, **({"next": row["key"]} if number < 299 else {})}

    code, out, err = ask_fakes([Fake(respond)], "-o", "table", "scan", "k")
    lines = out.splitlines()
    assert (code, err, len(lines), out.count("KEY")) == (0, "", 301, 1), (code, out, err)
    assert (
        lines[0].split() == ["KEY", "REVISION", "VERSION", "VALUE"]
        and lines[300].split()[0] == "k300"
    ), out
    assert {line.index("v") for line in lines[1:]} == {lines[0].index("VALUE")}, out


def second_process(cluster):
    node = cluster.nodes[0]
    r = subprocess.run(
        [
            program("trilithd"),
            "--address",
            node.address,
            "--view",
            cluster.view,
            "--data-dir",
            node.dir,
            "--start-timeout",
            "0s",
        ],
        stderr=subprocess.PIPE,
        timeout=10,
    )
    assert r.returncode == 1, r
    assert b"in use" in r.stderr, r.stderr
    foreign = os.path.join(cluster.dir, "foreign")
    os.mkdir(foreign)
    open(os.path.join(foreign, "thesis.doc"), "w").close()
    r = subprocess.run(
        [program("trilithd"), "--address", f"127.0.0.1:{free_ports(1)[0]}", "--data-dir", foreign],
        stderr=subprocess.PIPE,
        timeout=10,
    )
    assert r.returncode == 3, r
    for args in (
        ["--no-such-option"],
        ["--address", "nonsense"],
        [],
        ["--address", "h:1", "--log-retain", "x"],
        ["--address", "127.0.0.1:9", "--view", "127.0.0.1:10"],
    ):
        r = subprocess.run([program("trilithd"), *args], stderr=subprocess.PIPE, timeout=10)
        assert r.returncode == 2 and r.stderr, (args, r)


def a_start_waits_for_its_port_and_directory(cluster):
    """Checks that a starting node waits for its port and data directory, which an exiting process may still hold."""
    port = free_ports(1)[0]
    directory = os.path.join(cluster.dir, "waiting")
    command = [program("trilithd"), "--address", f"127.0.0.1:{port}", "--data-dir", directory]
    logs = [os.path.join(cluster.dir, f"waiting-{number}.log") for number in range(3)]
    processes = []

    def start():
        with open(logs[len(processes)], "wb") as log:
            processes.append(subprocess.Popen(command, stderr=log))

    def sleeps():
        """Returns how often the waiting trilithd has slept, as a measure of its attempts to start."""
        with open(f"/proc/{processes[0].pid}/status") as status:
            return int(
                re.search(r"^voluntary_ctxt_switches:\s*(\d+)", status.read(), re.MULTILINE)[1]
            )

    def says(number, event):
        with open(logs[number], "rb") as log:
            return b"event=" + event in log.read()

    try:
        with socket.create_server(("127.0.0.1", port)):
            start()
            wait_for(lambda: says(0, b"start_delayed"), 30, "a start without its port to wait")
            count = sleeps()
            wait_for(lambda: sleeps() > count + 2, 30, "it to try again")
            start()
            wait_for(lambda: says(1, b"start_delayed"), 30, "another one to wait")
            processes[1].terminate()
            assert processes[1].wait(10) == 0
        wait_for(lambda: says(0, b"ready"), 30, "it to go on")
        with open(logs[0], "rb") as log:
            assert log.read().count(b"event=start_delayed") == 1, "what is missing is said once"
        processes[0].terminate()
        assert processes[0].wait(10) == 0
        # Imitate an exiting node that has released its port but still locks its directory.
        with open(os.path.join(directory, "lock")) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            start()
            wait_for(lambda: says(2, b"start_delayed"), 30, "a start without its directory to wait")
        wait_for(lambda: says(2, b"ready"), 30, "it to take over")
        processes[2].terminate()
        assert processes[2].wait(10) == 0
    finally:
        for process in processes:
            process.kill()
            process.wait()


def a_start_that_fails_names_what_helps(cluster):
    """Checks that a failed start names a remedy and leaves no new files, and that only a storage failure gives exit
    code 4."""
    port = free_ports(1)[0]
    where = ["--address", f"127.0.0.1:{port}", "--data-dir"]
    directory = os.path.join(cluster.dir, "failed")
    file = os.path.join(cluster.dir, "file")
    open(file, "w").close()

    def fails(code, word, path, *wrapper, timeout="0s"):
        r = subprocess.run(
            [*wrapper, program("trilithd"), *where, path, "--start-timeout", timeout],
            stderr=subprocess.PIPE,
            timeout=20,
        )
        assert r.returncode == code and word in r.stderr, (code, word, r)
        if code == 4:
            os.remove(os.path.join(path, "storage-failures"))
        if os.path.isdir(path):
            os.rmdir(path)  # rmdir fails if the node has left any file in the directory.

    for taken in (port, port + 10000):
        with socket.create_server(("127.0.0.1", taken)):
            fails(1, b"in use", directory)
            fails(1, b"event=start_delayed", directory, timeout="300ms")
    fails(1, b"in use", directory, "env", f"TRILITH_PEER_LISTEN=localhost:{port}")
    fails(2, b'see="--data-dir"', file)
    fails(2, b'see="--data-dir"', "/dev/shm/trilith-failed", "env", "TRILITH_ALLOW_ANY_FS=no")
    # A file size limit must cause a write error instead of killing the node with SIGXFSZ.
    fails(4, b"File too large", directory, "prlimit", "--fsize=100000")
    # With a limit of 24 open files, a node could start but would fail at its first flush.
    for files in (8, 16, 24, 511):
        fails(1, b"ulimit -n", directory, "prlimit", f"--nofile={files}")
    os.mkdir(directory, 0o500)
    # Permissions do not apply to root with its usual capabilities, so root starts the node as another user.
    fails(
        1,
        b'see="--data-dir"',
        directory,
        *(["setpriv", "--reuid=65534", "--clear-groups"] * os.access(directory, os.W_OK)),
    )


def a_port_that_is_taken_during_the_start_leaves_nothing(cluster):
    """Checks that a node leaves no files if its port is taken between the initial check and the call to bind()."""
    directory = os.path.join(cluster.dir, "overtaken")
    port = free_ports(1)[0]
    shim = Shim(os.path.join(cluster.dir, "overtaken.shim"))
    shim.set(
        "hold", 1
    )  # Block the node at the first flush of its log, which precedes binding the port.
    with subprocess.Popen(
        [
            program("trilithd"),
            "--address",
            f"127.0.0.1:{port}",
            "--start-timeout",
            "0s",
            "--data-dir",
            directory,
        ],
        stderr=subprocess.DEVNULL,
        env={**os.environ, **shim.env},
    ) as process:
        try:
            wait_for(lambda: os.path.exists(directory), 30, "the data directory")
            with socket.create_server(("127.0.0.1", port)):
                shim.set("hold", 0)
                assert process.wait(30) == 1
        finally:
            process.kill()
    os.rmdir(directory)  # rmdir fails if the node has left any file in the directory.


@contextlib.contextmanager
def one_more_node(cluster, name, **options):
    """Starts a single-node cluster with the given Popen options. Yields the process, and a function that runs trilith
    against the node."""
    address = f"127.0.0.1:{free_ports(1)[0]}"
    process = subprocess.Popen(
        [program("trilithd"), "--address", address, "--data-dir", os.path.join(cluster.dir, name)],
        **options,
    )

    def ask(*args, **how):
        return subprocess.run(
            [program("trilith"), "-e", address, *args],
            stderr=subprocess.PIPE,
            **{"stdout": subprocess.PIPE, **how},
        )

    try:
        wait_for(lambda: ask("put", "stone", "granite").returncode == 0, 30, f"the node {name}")
        yield process, ask
    finally:
        process.kill()
        process.wait()


def closed_streams(cluster):
    """Checks that a program started without stdin, stdout and stderr does not use descriptors 0 to 2 for its files."""

    def close_all():
        for fd in range(3):
            os.close(fd)

    with one_more_node(cluster, "no-streams", preexec_fn=close_all) as (process, ask):
        assert [os.readlink(f"/proc/{process.pid}/fd/{fd}") for fd in range(3)] == ["/dev/null"] * 3
        assert ask("get", "stone").stdout == b"granite"
        assert (
            ask("get", "stone", stdout=None, preexec_fn=close_all).returncode == 1
        ), "what could not be printed is an error"
        host, port = process.args[2].split(":")
        # Delay the node's shutdown with an open connection, so that a repeated SIGTERM arrives during the shutdown.
        with socket.create_connection((host, port)):
            for number in (
                signal.SIGTERM,
                signal.SIGTERM,
            ):  # A second SIGTERM must not disturb the shutdown.
                process.send_signal(number)
            assert process.wait(10) == 0


def a_hangup_that_is_ignored_stays_so(cluster):
    """Checks that a node that is started with SIGHUP ignored, as by nohup(1), keeps ignoring the signal."""
    with one_more_node(
        cluster, "nohup", preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_IGN)
    ) as (process, _):
        with open(f"/proc/{process.pid}/status") as status:
            ignored = int(re.search(r"^SigIgn:\s*(\w+)", status.read(), re.MULTILINE)[1], 16)
        assert ignored & 1 << signal.SIGHUP - 1, hex(ignored)


def a_log_that_is_not_read_stops_nothing(cluster):
    """Checks that a node starts and stops although its stderr is a full pipe that no process reads."""
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(writer, bytes(4096))
    os.set_blocking(writer, True)
    try:
        with one_more_node(cluster, "not-read", stderr=writer) as (process, _):
            process.terminate()
            assert process.wait(10) == 0
    finally:
        os.close(reader)
        os.close(writer)


def foreign_cluster(cluster):
    """Checks that a connection from a node of another cluster is refused and counted, and that no data passes between
    the clusters."""
    with Cluster(2) as other:
        # Keep the node with the smaller store id running, because that node initiates the connection to its peer.
        stays, goes = sorted(
            other.nodes, key=lambda n: n.request("GET", "/v1/status").json()["store_id"]
        )
        assert stays.put("theirs", "x").status == 201
        # A linearizable read waits until the node has applied all earlier writes.
        assert stays.get("theirs").body == b"x"
        goes.kill()
        goes.dir += "-another"
        goes.start(
            view=goes.address
        )  # Start a new cluster at the address of the old cluster's member.
        wait_for(
            lambda: "event=other_cluster" in goes.log_text(),
            30,
            "the new cluster to be called",
            goes,
        )
        name = 'trilith_peer_connections_refused_total{reason="foreign_cluster"}'
        wait_for(lambda: goes.metrics()[name] > 0, 20, "the refusal to be counted")
        wait_for(
            lambda: goes.get("theirs?consistency=local", repeats=False).status != 503,
            10,
            "the new replica to catch up",
            goes,
        )
        assert (
            goes.get("theirs?consistency=local").status == 404
            and goes.put("mine", "x", repeats=False).status == 503
        )
        assert stays.request("GET", "/v1/kv/theirs?consistency=local").body == b"x"
        assert stays.status()["has_quorum"] is False
    with Cluster(1) as other:
        stranger = other.nodes[0]
        identity = cluster.nodes[0]
        assert stranger.put("theirs", "x").status == 201
        assert (
            "event=bootstrap" not in stranger.log_text()
        )  # A single-node cluster does not wait for other nodes.
        # A node with data ignores --view, so naming a member of another cluster does not make the node join that
        # cluster.
        stranger.kill()
        stranger.start(view=f"{stranger.address},{identity.address}")
        other.wait_ready()
        assert stranger.get("theirs").body == b"x" and identity.get("theirs").status == 404


def restarts(cluster):
    for node in cluster.nodes:
        node.process.kill()
    for node in cluster.nodes:
        node.wait()
    for node in reversed(cluster.nodes):
        node.start()
    cluster.wait_ready()
    assert cluster.nodes[2].get("counter").body == b"40"
    assert "event=recovered" in cluster.nodes[0].log_text()
    # A restarted follower must receive the writes that it missed, without causing an election.
    follower = cluster.followers()[0]
    leader = cluster.leader()
    term = cluster.data_group(leader)["term"]
    follower.kill()
    wait_for(
        lambda: leader.status()[f"partner_node_status_server_{follower.address}"] == 0,
        20,
        "the loss to show",
    )
    assert leader.put("missed", "1").status == 201
    follower.start()
    cluster.wait_ready()
    assert follower.get("missed").body == b"1"
    elections = cluster.data_group(leader)["term"] - term
    at_most("elections because a follower was away and back", elections, 0)
    assert elections > 0 or follower.status()["state"] == 0
    # After SIGTERM, a node has no log entries to replay. A node with data ignores --view, even if the value is invalid.
    stopped = cluster.followers()[0]
    assert stopped.kill(signal.SIGTERM) == 0
    stopped.start(view="127.0.0.1:9/10,127.0.0.1:9", options=["--join", stopped.address])
    cluster.wait_ready()


def without_quorum(cluster):
    survivor = cluster.leader()
    survivor.patience = 0
    for node in cluster.nodes:
        if node is not survivor:
            node.kill()
    r = survivor.put("lonely", "x", timeout=8)
    assert r.status in (503, 504), r
    assert r.json()["error"]["outcome"] in ("not_executed", "unknown")
    wait_for(lambda: not survivor.status()["has_quorum"], 10, "has_quorum to be false")
    r = survivor.put("lonely", "x", timeout=8)
    assert r.status == 503 and r.json()["error"]["outcome"] == "not_executed", r
    for endpoints in (survivor.address, cluster.view):
        r = subprocess.run(
            [program("trilith"), "-e", endpoints, "put", "lonely", "x"], stderr=subprocess.PIPE
        )
        assert r.returncode == 5 and b"no_quorum" in r.stderr and b"not executed" in r.stderr, (
            endpoints,
            r,
        )
    assert survivor.get("counter", timeout=8).status == 503
    assert survivor.request("GET", "/v1/kv/counter?consistency=local").body == b"40"
    assert survivor.request("GET", "/livez").status == 200
    assert survivor.request("GET", "/readyz").status == 503
    term = cluster.data_group(survivor)["term"]
    time.sleep(1)
    assert cluster.data_group(survivor)["term"] == term, "a minority's term must not climb"
    for node in cluster.nodes:
        if node is not survivor:
            node.start()
    cluster.wait_ready()
    cluster.wait_equal()
    for node in cluster.nodes:
        for event in ("member_gone", "member_back") if node is not survivor else ():
            line = f"event={event} node={survivor.address} member={node.address}"
            wait_for(lambda line=line: line in survivor.log_text(), 10, line)


def main():
    with Cluster(3) as cluster:
        for part in (
            first_session,
            idempotency,
            followers_serve_linearizable_reads,
            transactions,
            scans,
            list_family,
            admin_status,
            bad_input,
            garbage,
            http2_needs_prior_knowledge,
            pipelined,
            command_line,
            status_says_what_leaders_know,
            status_tells_a_node_that_is_down_from_one_out_of_reach,
            status_before_there_is_a_cluster,
            what_was_not_executed_is_said_at_once,
            lost_response_moves_leadership_once,
            a_scan_has_one_head_over_all_its_pages,
            second_process,
            a_start_waits_for_its_port_and_directory,
            a_start_that_fails_names_what_helps,
            a_port_that_is_taken_during_the_start_leaves_nothing,
            closed_streams,
            a_hangup_that_is_ignored_stays_so,
            a_log_that_is_not_read_stops_nothing,
            foreign_cluster,
            restarts,
            without_quorum,
        ):
            start = time.monotonic()
            part(cluster)
            print(f"ok {part.__name__} ({time.monotonic() - start:.1f} s)", flush=True)


if __name__ == "__main__":
    main()
