"""Tests a cluster with a secret: tokens, TLS for clients, certificate files, browser rules, and changes of the secret
under load.

security.py [CASE...]
"""

import http.client
import os
import re
import resource
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
import warnings

from urllib.parse import quote, unquote

from lib import set_aside
from lib.cluster import Cluster, Keys, trusting, wait_for
from lib.etcd_api import Gateway, Grpc, expect_error
from lib.load import Load
from lib.secured import (
    MIB,
    SECRET_REFUSALS,
    TIMEOUT,
    Certificate,
    Session,
    add_token,
    ask,
    bearer,
    connect,
    denied,
    expect,
    expect_denial,
    handshakes,
    head,
    openssl,
    read,
    read_response,
    read_to_end,
    replace,
    run,
    security_of,
    stop,
    token_names,
    wait_live,
    wait_logged,
    wait_metric,
)
from lib.terminal import NodeTerminal

JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
UNKNOWN_TOKEN = "trl_" + "0" * 64
DURATION_MAX = 3650 * 86400


# ---- the permissions of tokens ----


def requests_for(key):
    """Returns the requests that read and that write a key in each HTTP API. The key must be percent-encoded and have no
    slash."""
    reads = [
        ("GET", f"/v1/kv/{key}"),
        ("GET", f"/keys/{key}"),
        ("GET", f"/key-value-store/{key}"),
        ("GET", f"/kvs?key={key}"),
    ]
    writes = [
        ("PUT", f"/v1/kv/{key}", b"1"),
        ("POST", f"/v1/kv/{key}?op=incr"),
        ("POST", f"/v1/kv/{key}?op=append", b"1"),
        ("DELETE", f"/v1/kv/{key}"),
        ("POST", f"/keys/{key}", {"type": "PUT", "value": ["a"]}, JSON),
        ("POST", f"/keys/{key}", {"type": "APPEND", "value": "b"}, JSON),
        ("PUT", f"/key-value-store/{key}", {"value": 1}, JSON),
        ("DELETE", f"/key-value-store/{key}"),
        ("PUT", "/kvs", f"key={key}&value=1".encode(), FORM),
        ("DELETE", f"/kvs?key={key}"),
        ("PUT", f"/v1/kv/{key}", b'["last"]', JSON),
    ]
    return reads, writes


def check_access(session, is_allowed, *request):
    response = session.request(*request)
    if is_allowed:
        assert 200 <= response.status < 300, (request, response)
    else:
        assert response.status == 403, (request, response)
        expect_denial(response, 403, "forbidden")
    return response


def check_keys(root, session):
    """Checks the access to keys with a token that may write the prefixes w_ and p%41, and read the prefix r_."""
    for key, may_read, may_write in (
        ("w_a", True, True),
        ("%77%5Fb", True, True),
        ("w_", True, True),
        ("p%2541", True, True),
        ("r_a", True, False),
        ("x_a", False, False),
        ("w", False, False),
        ("W_a", False, False),
        ("p%41", False, False),
        ("%2577_a", False, False),
        ("x_w_", False, False),
    ):
        revision = root.request("PUT", f"/v1/kv/{key}", b'["first"]', JSON).revision
        reads, writes = requests_for(key)
        if "%" in unquote(key):  # /kvs does not allow % in keys.
            reads, writes = (
                [each for each in requests if not each[1].startswith("/kvs")]
                for requests in (reads, writes)
            )
        for request in reads:
            check_access(session, may_read, *request)
        for request in writes:
            check_access(session, may_write, *request)
        assert (root.request("GET", f"/v1/kv/{key}").revision != revision) == may_write, key
    check_access(session, False, "GET", "/v1/kv/x_absent")
    expect(session.request("GET", "/v1/kv/w_/../x_a"), 404)


def check_ranges(root, session):
    for key in ("a", "r", "r^", "r_b", "r_c", "r`", "s"):
        root.request("PUT", f"/v1/kv/{quote(key)}", b"1")
    inside = ["r_a", "r_b", "r_c"]
    for query in (
        "prefix=r_",
        "prefix=%72%5f",
        "start=r_&end=r%60",
        "start=r_&end=r_z",
        "prefix=r_&start=a&end=z",
        "prefix=r&start=r_&end=r%60",
    ):
        for rest, keys in (
            ("", inside),
            ("&reverse", inside[::-1]),
            ("&after=a", inside),
            ("&after=z", []),
            ("&reverse&after=z", inside[::-1]),
            ("&reverse&after=a", []),
            ("&after=r_a", inside[1:]),
        ):
            page = check_access(session, True, "GET", f"/v1/kv?{query}{rest}").json()
            found = [item["key"] for item in page["items"]]
            if (
                page["next"] is not None
            ):  # On a busy machine, a scan may return fewer rows than its limit.
                assert page["next"].startswith("r_"), page
                keys = keys[: len(found)]
            assert found == keys, (query, rest, page)
        assert check_access(session, True, "GET", f"/v1/kv?{query}&count_only").json()[
            "count"
        ] == len(inside)
    for query in (
        "limit=9",
        "prefix=",
        "prefix=r",
        "prefix=x_",
        "prefix=%2572_",
        "start=r_",
        "end=r_z",
        "start=r&end=r_z",
        "start=r_&end=r%60%00",
        "start=r_&end=w_z",
        "after=r_&end=r_z",
        "prefix=r&start=r_",
    ):
        for rest in ("", "&reverse", *(["&count_only"] if "limit" not in query else [])):
            check_access(session, False, "GET", f"/v1/kv?{query}{rest}")


def check_transactions(root, session):
    """Checks that a transaction is refused if any condition or operation uses a key that the token may not access."""

    def op(name, key):
        return {
            "op": name,
            "key": key + "{t}",
            **({"value": "1"} if name in ("put", "append") else {}),
        }

    def absent(key):
        return [{"key": key + "{t}", "exists": False}]

    allowed = {
        "if": absent("r_"),
        "then": [op("put", "w_"), op("get", "r_")],
        "else": [op("delete", "w_")],
    }
    refused = [{"if": absent("x_")}, {"if": absent("r_") + absent("%77_")}]
    for branch in ("then", "else"):
        refused += [
            {branch: [op("put", "w_2"), op(name, "r_")]}
            for name in ("put", "delete", "incr", "append")
        ]
        refused.append({branch: [op("get", "x_")]})
    for change in refused:
        check_access(session, False, "POST", "/v1/txn", {**allowed, **change}, JSON)
    expect(root.request("GET", "/v1/kv/w_%7Bt%7D"), 404)
    check_access(session, True, "POST", "/v1/txn", allowed, JSON)
    expect(root.request("GET", "/v1/kv/w_%7Bt%7D"), 200)


def check_rights(cluster):
    node = cluster.nodes[-1]
    token = add_token(cluster.nodes[0], "shop", write=["w_", "p%41"], read=["r_"])
    with Session(node, cluster.tls, cluster.headers) as root, Session(
        node, cluster.tls, bearer(token)
    ) as session:
        check_keys(root, session)
        check_ranges(root, session)
        check_transactions(root, session)
        check_access(session, True, "GET", "/v1/status")
        check_access(session, False, "GET", "/v1/log?group=0")
        check_access(session, False, "POST", "/v1/tokens", {"name": "more", "admin": True})
    assert node.metrics()[denied("forbidden")] > 100
    stop(*cluster.nodes)


def rights():
    with Cluster(1, secured=True) as cluster:
        check_rights(cluster)


def rights_with_shards():
    with Cluster(1, options=["--shards", "1"], secured=True) as cluster:
        check_rights(cluster)


# ---- creating, rotating and removing tokens ----


def check_token_requests(root):
    for body in (
        b"",
        b"{",
        b"[]",
        b'"a"',
        b"null",
        b'{"name":"a"} x',
        b'{"name":"a\\u0000b"}',
        b'{"name":"a","read":["\xff"]}',
        b'{"name":"a","admin":false,"admin":true}',
        {},
        {"name": 1},
        {"name": ""},
        {"name": "root"},
        {"name": "a" * 65},
        {"name": "a b"},
        {"name": "a/b"},
        {"name": "é"},
        {"name": "a", "other": 1},
        {"name": "a", "read": "x"},
        {"name": "a", "read": None},
        {"name": "a", "write": [1]},
        {"name": "a", "admin": "true"},
        {"name": "a", "certificate": 1},
        {"name": "a", "read": ["x" * 481]},
        {"name": "a", "read": ["x"] * 16, "write": ["y"] * 17},
        *(
            {"name": "a", "expires_in": seconds}
            for seconds in (0, -1, 1.5, "1", None, DURATION_MAX + 1)
        ),
    ):
        assert root.request("POST", "/v1/tokens", body).status == 400, body
    assert root.request("GET", "/v1/tokens").json() == {"tokens": []}
    largest = {
        "name": "Az09._:@-".ljust(64, "n"),
        "read": ['"\n\\é'] * 16,
        "write": ["y" * 480] * 16,
        "admin": False,
        "backup": True,
        "certificate": False,
    }
    before = time.time()
    assert re.fullmatch(
        "trl_[0-9a-f]{64}", expect(root.request("POST", "/v1/tokens", largest), 201).json()["token"]
    )
    (listed,) = root.request("GET", "/v1/tokens").json()["tokens"]
    assert before - 0.001 <= listed.pop("created_ms") / 1000 <= time.time() and listed == {
        **largest,
        "expired": False,
    }, listed
    expect(root.request("POST", "/v1/tokens", {"name": largest["name"]}), 409, "token_exists")
    expect(root.request("DELETE", "/v1/tokens/" + quote(largest["name"])), 200)
    expect(root.request("DELETE", "/v1/tokens/" + largest["name"]), 404)
    for name in ("", "root", "%zz", "a%00", "a" * 600):
        expect(root.request("DELETE", f"/v1/tokens/{name}"), 400)


def check_credentials(node, token):
    before = node.metrics()[denied("unauthenticated")]
    right = f"Authorization: Bearer {token}"
    wrong = (
        [],
        ["Authorization:"],
        ["Authorization: Bearer"],
        [f"Authorization: {token[4:]}"],
        [f"Authorization: Basic {token}"],
        [right[:-1]],
        [right + "0"],
        [right.upper()],
        [right, right],
        [f"Cookie: token={token}"],
        [f"Authorization: Bearer {UNKNOWN_TOKEN}"],
        [f"Authorization: Bearer trl_{node.cluster.keys.secret}"],
    )
    targets = (
        ("GET", "/v1/kv/a"),
        ("GET", "/no/route"),
        ("PATCH", "/v1/status"),
        ("GET", "/key-value-store/a"),
        ("GET", "/readyz?verbose"),
    )
    with Session(node, node.cluster.tls) as session:
        for lines in wrong:
            for target in targets:
                session.sock.sendall(
                    head("GET", "/v1/status", f"authorization:  bearer  {token} ")
                    + head(*target, *lines)
                )
                expect(read_response(session.stream), 200)
                expect_denial(read_response(session.stream), 401, "unauthenticated")
        for path in ("/livez", "/readyz", "/ui/"):
            assert "Trilith-Node" not in expect(session.request("GET", path), 200).headers
    assert node.metrics()[denied("unauthenticated")] == before + len(wrong) * len(targets)


def check_idempotency_keys(node, tokens):
    def increment(token):
        return ask(
            node, {**bearer(token), "Idempotency-Key": "same"}, "POST", "/v1/kv/counter?op=incr"
        ).json()["value"]

    assert [increment(token) for token in tokens + tokens] == [1, 2, 3, 1, 2, 3]


def check_audit(node, admin):
    since = len(node.log_text())
    expect(ask(node, bearer(admin), "POST", "/v1/tokens", {"name": "audited"}), 201)
    expect(ask(node, bearer(admin), "GET", "/v1/tokens"), 200)
    expect(ask(node, bearer(admin), "PUT", "/v1/kv/not-audited"), 201)
    expect(ask(node, bearer(admin), "DELETE", f"/v1/tokens/{admin}"), 400)
    expect(node.request("DELETE", "/v1/tokens/audited"), 200)
    wait_logged(node, "event=audit .*name=root", since)
    assert re.findall("event=audit .*?(name=.*)", node.log_text()[since:]) == [
        "name=operator method=POST path=/v1/tokens status=201 target=audited",
        "name=operator method=DELETE path=/v1/tokens/trl_ status=400",
        "name=root method=DELETE path=/v1/tokens/audited status=200 target=audited",
    ], node.log_text()[since:]


def check_audit_of_actions(node, writer):
    """Checks that audit log lines have the client's address, and identify dry runs and deletions of all keys."""
    everything, since = {"key": b"\0", "range_end": b"\0"}, len(node.log_text())
    reader = add_token(node, "reader", read=[""])
    with Session(node, node.cluster.tls, node.cluster.headers) as root, Grpc(
        node, writer
    ) as grpc, Grpc(node, reader) as refused, Gateway(node, writer) as gateway:
        for query in ("?dry_run=1", "?dry_run=0"):
            root.request("POST", "/v1/cluster/leader" + query, {})
        root.request("POST", "/v1/cluster/reshard?dry_run=1", {"shards": 2})
        root.request("DELETE", "/v1/cluster/members/nowhere:1?dry_run=1")
        for query in ("prefix=a", "start=a", "end=a", "all=1", "start=%00"):
            expect(root.request("DELETE", "/v1/kv?" + query), 200)
        grpc.must("delete", key=b"\0", range_end=b"a")
        grpc.must("put", key=b"\0")
        grpc.must("range", **everything)
        grpc.must("compact", revision=grpc.must("put", key=b"a")["header"]["revision"])
        grpc.must("delete", **everything)
        grpc.must(
            "txn", success=[{"request_txn": {"success": [{"request_delete_range": everything}]}}]
        )
        expect_error(refused.call("delete", **everything), 7)
        gateway.must("delete", **everything)
        wait_logged(node, "event=audit .*path=/v3/", since)
        lines = re.findall(
            r"event=audit .*?client=(\S+) name=(\S+) .*path=(\S+) status=(\d+)(?: action=(\S+))?",
            node.log_text()[since:],
        )[1:]
        own, other, third = (
            "%s:%d" % client.sock.getsockname() for client in (root, grpc, refused)
        )
    assert [(client, path, action) for client, _, path, _, action in lines[:4]] == [
        (own, "/v1/cluster/leader", "dry_run"),
        (own, "/v1/cluster/leader", ""),
        (own, "/v1/cluster/reshard", "dry_run"),
        (own, "/v1/cluster/members/nowhere:1", "dry_run"),
    ], lines
    assert lines[4:] == [
        (*line, "delete_all")
        for line in (
            *[(own, "root", "/v1/kv", "200")] * 2,
            (other, "writer", "/etcdserverpb.KV/DeleteRange", "200"),
            (other, "writer", "/etcdserverpb.KV/Txn", "200"),
            (third, "reader", "/etcdserverpb.KV/DeleteRange", "403"),
            (lines[-1][0], "writer", "/v3/kv/deleterange", "200"),
        )
    ], lines


def check_audit_of_refusals(node, writer, admin):
    since = len(node.log_text())
    expect(ask(node, bearer(UNKNOWN_TOKEN), "POST", "/v1/scrub"), 401)
    with Session(node, node.cluster.tls, bearer(writer)) as session:
        for _ in range(25):
            expect(session.request("DELETE", "/v1/tokens/operator"), 403)
    expect(ask(node, bearer(admin), "DELETE", "/v1/tokens/absent"), 404)
    wait_logged(node, "event=audit_suppressed .*kind=requests count=15", since)
    expect(ask(node, bearer(writer), "POST", "/v1/scrub"), 403)
    wait_logged(node, "event=audit .*name=writer method=POST path=/v1/scrub status=403", since)
    assert re.findall(r"event=audit .*?name=(\S+) .*status=(\d+)", node.log_text()[since:]) == [
        *[("writer", "403")] * 10,
        ("operator", "404"),
        ("writer", "403"),
    ], node.log_text()[since:]


def check_nothing_leaks(node, tokens):
    keys = node.cluster.keys
    texts = [node.log_text(), read(f"/proc/{node.process.pid}/cmdline")]
    for path in (
        "/metrics",
        "/v1/status",
        "/admin/status",
        "/v1/cluster",
        "/v1/tokens",
        "/readyz?verbose",
        "/v1/log?group=0",
        "/v1/log?group=1",
    ):
        texts.append(expect(node.request("GET", path), 200).body.decode())
    for directory, _, names in os.walk(node.dir):
        for name in names:
            with open(os.path.join(directory, name), encoding="latin-1") as file:
                texts.append(file.read(16 * MIB))
    for hidden in (
        keys.secret,
        keys.derive("peer key"),
        keys.derive("ca"),
        *(token[4:] for token in tokens),
    ):
        assert not any(hidden[:16] in text for text in texts)


def tokens():
    with Cluster(1, secured=True) as cluster:
        node = cluster.nodes[0]
        assert read(os.path.join(cluster.dir, "keys", "root.token")).strip() == cluster.keys.root
        assert security_of(node) == {
            "open": False,
            "secrets": [cluster.keys.id],
            "uses": cluster.keys.id,
            "outdated_connections": 0,
            "reload_failed": False,
        }
        with Session(node, cluster.tls, cluster.headers) as root:
            check_token_requests(root)
            texts = [
                add_token(node, "writer", write=[""]),
                add_token(node, "operator", admin=True),
                cluster.keys.root,
            ]
            check_credentials(node, texts[0])
            check_idempotency_keys(node, texts)
            check_audit(node, texts[1])
            check_audit_of_refusals(node, *texts[:2])
            check_audit_of_actions(node, texts[0])
            check_nothing_leaks(node, texts)
            assert (
                node.metrics()["trilith_auth_disabled"] == 0
                and "event=auth_disabled" not in node.log_text()
            )
        stop(node)


def at_most_1000_tokens():
    with Cluster(1, secured=True) as cluster, Session(
        cluster.nodes[0], cluster.tls, cluster.headers
    ) as root:
        texts = [
            expect(root.request("POST", "/v1/tokens", {"name": f"t{i}"}), 201).json()["token"]
            for i in range(1000)
        ]
        expect(root.request("POST", "/v1/tokens", {"name": "more"}), 409, "too_many_tokens")
        assert len(set(texts)) == len(token_names(cluster.nodes[0])) == 1000
        expect(root.request("DELETE", "/v1/tokens/t0"), 200)
        expect(root.request("POST", "/v1/tokens", {"name": "more"}), 201)
        assert [
            root.request("GET", "/v1/status", headers=bearer(texts[i])).status for i in (0, 1, 999)
        ] == [401, 200, 200]


def status_with(node, token):
    """Returns the HTTP status of GET /v1/status with this token. That request needs no quorum."""
    return ask(node, bearer(token), "GET", "/v1/status").status


def check_removal(cluster):
    """Checks that a removed token is refused at once by every node that the removal's response does not list as
    lagging."""
    confirmed = 0
    for node in cluster.nodes * 2:
        token = add_token(node, "short", read=[""])
        sessions = {each: Session(each, cluster.tls, bearer(token)) for each in cluster.nodes}
        for session in sessions.values():
            expect(session.request("GET", "/v1/status"), 200)
        lagging = expect(ask(node, cluster.headers, "DELETE", "/v1/tokens/short"), 200).json()[
            "lagging"
        ]
        for each, session in sessions.items():
            with session:
                if each.address in lagging:
                    wait_for(lambda: status_with(each, token) == 401, 20, "the removal", each)
                confirmed += each.address not in lagging and each is not node
                expect_denial(session.request("GET", "/v1/status"), 401, "unauthenticated")
    assert confirmed > 0, "no other node has confirmed a removal"


def revocation():
    with Cluster(3, secured=True) as cluster:
        check_removal(cluster)
        first, second, third = cluster.nodes
        kept, removed = add_token(first, "kept"), add_token(first, "removed")
        stop(third)
        assert (
            third.address
            in expect(ask(first, cluster.headers, "DELETE", "/v1/tokens/removed"), 200).json()[
                "lagging"
            ]
        )

        def refuses():
            status = status_with(third, removed)
            # A node may accept a removed access token only if it has logged that its list of tokens may be outdated.
            if status == 200:
                wait_logged(third, "event=tokens_unconfirmed")
            return status == 401

        first.pause()
        second.pause()
        wait_live(third.start())
        assert not refuses()
        first.resume()
        second.resume()
        wait_for(refuses, 30, "the restarted node to refuse the token", third)
        assert status_with(third, kept) == 200

        stop(*cluster.nodes)
        since = len(first.log_text())
        wait_live(first.start())
        assert status_with(first, cluster.keys.root) == 200
        early = ask(first, bearer(kept), "GET", "/v1/status")
        if "tokens" not in first.request("GET", "/readyz?verbose").json():
            expect_denial(early, 503, "starting")
        wait_logged(first, "event=tokens_unconfirmed", since)
        assert (status_with(first, kept), status_with(first, removed)) == (200, 401)
        assert "tokens" in ask(first, bearer(kept), "GET", "/readyz?verbose").json()
        second.start()
        wait_logged(first, "event=tokens_confirmed", since)
        assert "tokens" not in ask(first, bearer(kept), "GET", "/readyz?verbose").json()
        stop(first, second)


def listed(node, name):
    return next(
        token
        for token in node.request("GET", "/v1/tokens").json()["tokens"]
        if token["name"] == name
    )


def rotate_token(node, name, **fields):
    """Rotates a token, waits until every node knows the new token string, and returns that string."""
    text = expect(
        ask(node, node.cluster.headers, "POST", f"/v1/tokens/{name}/rotate", fields), 200
    ).json()["token"]
    for each in node.cluster.nodes:
        wait_for(lambda: status_with(each, text) == 200, 20, "the new text", each)
    return text


def check_end(node, token, end_ms, message):
    """Checks that the token is refused from the given time on, also on open connections and in watches."""
    with Session(node, node.cluster.tls, bearer(token)) as session, Session(
        node, node.cluster.tls
    ) as watcher, Grpc(node, token) as grpc:
        watcher.sock.sendall(
            head(
                "GET",
                "/v1/watch?prefix=shop/",
                f"Authorization: Bearer {token}",
                "Connection: close",
            )
        )
        stream = grpc.watch(key=b"shop/a")
        while True:
            sent = time.time()
            if (response := session.request("GET", "/v1/status")).status != 200:
                break
            assert sent < end_ms / 1000
            time.sleep(0.05)
        assert time.time() >= end_ms / 1000 and message in response.body, response
        expect_denial(response, 401, "unauthenticated")
        watched = read_to_end(watcher.sock)
        assert watched.startswith(b"HTTP/1.1 200") and message in watched, watched
        expect_error(stream.read(), 16)
        expect_error(grpc.call("put", key=b"shop/a"), 16)


def token_expiry():
    with Cluster(2, secured=True) as cluster:
        first, second = cluster.nodes
        old = add_token(first, "shop", write=["shop/"], expires_in=5)
        token = listed(second, "shop")
        assert token["expires_ms"] == token["created_ms"] + 5000, token
        check_end(second, old, token["expires_ms"], b"has expired")
        assert listed(first, "shop")["expired"] and status_with(first, old) == 401
        rotate_token(first, "shop", overlap=3600, expires_in=1000)
        new = rotate_token(second, "shop", overlap=0)
        token = listed(second, "shop")
        assert token["expires_ms"] == token["created_ms"] + 1000_000 and not token["expired"], token
        stop(*cluster.nodes)
        cluster.wait_ready([first.start(), second.start()])
        assert (status_with(first, old), status_with(first, new), listed(first, "shop")) == (
            401,
            200,
            token,
        )
        stop(*cluster.nodes)


def token_rotation():
    with Cluster(2, secured=True) as cluster, Session(
        cluster.nodes[0], cluster.tls, cluster.headers
    ) as root:
        first, second = cluster.nodes
        texts, path = [add_token(first, "shop", write=["shop/"])], "/v1/tokens/shop/rotate"
        add_token(first, "app", certificate=True)
        for body in (
            b"",
            [],
            {},
            {"expires_in": 1},
            {"overlap": -1},
            {"overlap": "1"},
            {"overlap": DURATION_MAX + 1},
            {"overlap": 1, "expires_in": 0},
            {"overlap": 1, "admin": True},
        ):
            expect(root.request("POST", path, body), 400, "bad_request")
        for name, status, code in (
            ("root", 400, None),
            ("", 400, None),
            ("absent", 404, None),
            ("app", 409, "cannot_rotate"),
        ):
            expect(root.request("POST", f"/v1/tokens/{name}/rotate", {"overlap": 1}), status, code)
        expect(root.request("DELETE", path), 405)
        expect_denial(ask(first, bearer(texts[0]), "POST", path, {"overlap": 1}), 403, "forbidden")

        texts += [rotate_token(first, "shop", overlap=DURATION_MAX) for _ in range(4)]
        expect(root.request("POST", path, {"overlap": 1}), 409, "cannot_rotate")
        for (
            text
        ) in (
            texts
        ):  # The old and new strings of a rotated token have the same identity and permissions.
            headers = {**bearer(text), "Idempotency-Key": "same"}
            assert ask(second, headers, "POST", "/v1/kv/shop/n?op=incr").json()["value"] == 1
            expect_denial(ask(second, headers, "PUT", "/v1/kv/other"), 403, "forbidden")
        old = rotate_token(first, "shop", overlap=0)
        assert {status_with(node, text) for node in cluster.nodes for text in texts} == {401}

        new = rotate_token(first, "shop", overlap=5)
        token = listed(second, "shop")
        assert (
            token["overlap_end_ms"] == token["created_ms"] + 5000 and "expires_ms" not in token
        ), token
        check_end(second, old, token["overlap_end_ms"], b"has been replaced")
        assert status_with(second, new) == 200 and "overlap_end_ms" not in listed(second, "shop")
        newest = rotate_token(first, "shop", overlap=3600)
        expect(root.request("DELETE", "/v1/tokens/shop"), 200)
        assert [status_with(first, text) for text in (old, new, newest)] == [401] * 3
        check_nothing_leaks(first, [*texts, old, new, newest])


def joining_by_snapshot():
    with Cluster(1, options=["--log-retain", "0"], secured=True) as cluster:
        first = cluster.nodes[0]
        kept, removed = add_token(first, "kept", read=["large/"]), add_token(
            first, "removed", read=[""]
        )
        expect(first.request("DELETE", "/v1/tokens/removed"), 200)
        values = [os.urandom(MIB) for _ in range(8)]
        for number, value in enumerate(values):
            expect(first.put(f"large/{number}", value), 201)

        def groups():
            return first.request("GET", "/v1/status").json()["groups"]

        def is_cut():
            """Writes to the membership and data Raft groups to trigger log truncation, and returns whether their
            earlier entries have been deleted."""
            first.request("DELETE", "/v1/tokens/absent")
            first.put("other", b"")
            return all(
                group["first"] > before["applied"] for group, before in zip(groups(), written)
            )

        written = groups()
        stop(first)  # A clean stop flushes the tables, after which the log can be truncated.
        cluster.wait_ready([first.start()])
        wait_for(is_cut, 10, "both logs to be cut", first)
        node = cluster.add(first).start()
        cluster.wait_ready()
        cluster.wait_members(cluster.nodes)
        wait_metric(node, "trilith_snapshots_installed_total", 2)
        for number, value in enumerate(values):
            assert ask(node, bearer(kept), "GET", f"/v1/kv/large/{number}").body == value
        assert status_with(node, removed) == 401
        cluster.wait_equal()
        stop(*cluster.nodes)


def plain_http():
    with Cluster(1, secured=True) as cluster:
        node = cluster.nodes[0]
        for path in ("/livez", "/readyz", "/health"):
            assert "Trilith-Node" not in expect(ask(node, {}, "GET", path, tls=None), 200).headers
        paths = ("/v1/kv/a", "/metrics", "/readyz?verbose", "/ui/", "/version", "/no/route")
        for path in paths:
            expect_denial(ask(node, cluster.headers, "GET", path, tls=None), 403, "tls_required")
        assert node.metrics()[denied("tls_required")] == len(paths)
        stop(node)
        cluster.wait_ready([node.start(["--allow-plain-http"])])
        expect_denial(ask(node, {}, "PUT", "/v1/kv/a", tls=None), 401, "unauthenticated")
        expect(ask(node, cluster.headers, "PUT", "/v1/kv/a", b"1", tls=None), 201)
        assert node.get("a").body == b"1" and node.metrics()["trilith_plain_requests_total"] == 1


# ---- TLS on the client port ----


def is_refused(node, context, name=None):
    try:
        connect(node, context, name).close()
    except ssl.SSLError as error:
        return error.reason
    return None


def check_handshakes(cluster, node):
    strict = trusting(cluster.keys.ca_file)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    for name in ("127.0.0.1", "localhost", "::1", "db.example.com", "192.0.2.7"):
        assert not is_refused(node, strict, name), name
    for name in ("example.com", "x.db.example.com", "192.0.2.8"):
        assert is_refused(node, strict, name) == "CERTIFICATE_VERIFY_FAILED", name
    assert (
        is_refused(node, trusting(Keys(os.path.join(cluster.dir, "other")).ca_file))
        == "CERTIFICATE_VERIFY_FAILED"
    )

    def client(version, ciphers="ALL"):
        context = trusting(cluster.keys.ca_file)
        context.set_ciphers(ciphers + ":@SECLEVEL=0")
        context.minimum_version = context.maximum_version = version
        return context

    for version, name in ((ssl.TLSVersion.TLSv1_2, "TLSv1.2"), (ssl.TLSVersion.TLSv1_3, "TLSv1.3")):
        context = client(version)
        for offered, chosen in ((["http/1.1"], "http/1.1"), (["other"], None)):
            context.set_alpn_protocols(offered)
            with Session(node, context, cluster.headers) as session:
                expect(session.request("GET", "/v1/status"), 200)
                assert (session.sock.version(), session.sock.selected_alpn_protocol()) == (
                    name,
                    chosen,
                )
                assert not session.sock.session.has_ticket and not session.sock.session.id
    assert is_refused(node, client(ssl.TLSVersion.TLSv1_1)) == "TLSV1_ALERT_PROTOCOL_VERSION"
    assert "HANDSHAKE_FAILURE" in is_refused(
        node, client(ssl.TLSVersion.TLSv1_2, "ALL:!AESGCM:!CHACHA20")
    )
    wait_metric(node, handshakes("failed"), 6)


def check_single_bytes(cluster, node, authorization):
    """Checks that a TLS request succeeds when each byte is sent in its own TCP segment, and each request byte in its
    own TLS record."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = cluster.tls.wrap_bio(incoming, outgoing, server_hostname=node.host)
    with connect(node) as sock:

        def complete(step, *arguments):
            while True:
                try:
                    return step(*arguments)
                except ssl.SSLWantReadError:
                    for byte in outgoing.read():
                        sock.send(bytes([byte]))
                        time.sleep(0)
                    received = sock.recv(65536)
                    assert received, "the connection was closed"
                    incoming.write(received)

        complete(tls.do_handshake)
        for byte in head("PUT", "/v1/kv/bytes", authorization, "Content-Length: 5") + b"value":
            tls.write(bytes([byte]))
        assert complete(tls.read, 65536).startswith(b"HTTP/1.1 201")
    assert node.get("bytes").body == b"value"


def check_streams(cluster, node, authorization):
    with Session(node, cluster.tls) as session:
        session.sock.sendall(
            b"".join(
                head("POST", "/v1/kv/n?op=incr", authorization, "Content-Length: 0")
                for _ in range(200)
            )
        )
        assert [read_response(session.stream).json()["value"] for _ in range(200)] == list(
            range(1, 201)
        )

    value = os.urandom(MIB)
    for size in (16383, 16384, 16385, 65536, MIB):
        assert (
            node.put("large", value[:size]).status in (200, 201)
            and node.get("large").body == value[:size]
        )
    with Session(node, cluster.tls) as session:
        session.sock.sendall(
            head(
                "PUT",
                "/v1/kv/chunked",
                authorization + "  ",
                "Transfer-Encoding: chunked",
                "Expect: 100-continue",
            )
        )
        expect(read_response(session.stream), 100)
        session.sock.sendall(b"%x\r\n%s\r\n0\r\n\r\n" % (MIB, value))
        expect(read_response(session.stream), 201)

    # The client has a small buffer and reads late, which forces the server to queue encrypted output.
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
    sock.settimeout(TIMEOUT)
    sock.connect((node.host, node.port))
    with cluster.tls.wrap_socket(
        sock, server_hostname=node.host, suppress_ragged_eofs=False
    ) as sock:
        sock.sendall(
            head("GET", "/v1/kv/large", authorization)
            + head("GET", "/v1/kv/chunked", authorization, "Connection: close")
        )
        with sock.makefile("rb") as stream:
            for _ in range(2):
                assert node.get("large").body == value
                assert read_response(stream).body == value
            assert stream.read() == b""

    for lines, status in (([authorization], b"200"), ([], b"401")):
        with connect(node, cluster.tls) as sock:
            sock.sendall(head("GET", "/v1/kv/n", *lines, "Connection: close"))
            assert read_to_end(sock).split()[1] == status
    with connect(node, cluster.tls) as sock:
        sock.unwrap()  # unwrap() returns only when the server has sent its own close_notify.


def tls():
    with Cluster(1, options=["--alias", "db.example.com,192.0.2.7"], secured=True) as cluster:
        node, authorization = cluster.nodes[0], f"Authorization: Bearer {cluster.keys.root}"
        cluster.tls.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
        check_handshakes(cluster, node)
        check_single_bytes(cluster, node, authorization)
        check_streams(cluster, node, authorization)
        assert node.metrics()["trilith_tls_bad_records_total"] == 0
        with connect(node, cluster.tls), connect(node) as unfinished:
            unfinished.send(b"\x16")
            assert node.ready()
            stop(node)


# ---- secret and certificate files ----


def fails_to_start(node, options, text, env=None, code=2):
    since = len(node.log_text()) if os.path.exists(node.log) else 0
    assert node.start(options, env).wait(TIMEOUT) == code and text in node.log_text()[since:], (
        options,
        node.log_text()[since:],
    )


def spoil(path, content):
    """Replaces a file atomically. `content` is the new text, a function that creates the file, or None to remove the
    file."""
    if content is None:
        os.remove(path)
    elif callable(content):
        content(path + ".new")
        os.replace(path + ".new", path)
    else:
        replace(path, content)


def symlink_loop(path):
    """Creates a symlink that will point to itself, so that not even root can read the path."""
    os.symlink(path.removesuffix(".new"), path)


def check_bad_files(cluster, options, cases):
    """Tests invalid credential files with --check-config, at startup and on a running node. Each case is (path,
    content, expected message). Only an invalid secret prevents the start."""
    node = cluster.nodes[0]
    for path, content, text in cases:
        good = read(path)
        spoil(path, content)
        fails_to_start(node, [*options, "--check-config"], text)
        if path == cluster.keys.secret_file:
            fails_to_start(node, [*options, "--start-timeout", "0s"], text, code=1)
        else:
            since = len(node.log_text())
            wait_logged(
                node.start(options), f"(?s)event=reload_failed [^\\n]*{text}.*event=ready", since
            )
            stop(node)
        replace(path, good)
    cluster.wait_ready([node.start(options)])
    with Session(node, cluster.tls, cluster.headers) as session:
        for path, content, text in cases:
            good, since = read(path), len(node.log_text())
            spoil(path, content)
            wait_logged(node, f"event=reload_failed .*{text}", since)
            assert (
                security_of(node)["reload_failed"] and node.metrics()["trilith_reload_failed"] == 1
            )
            assert session.request("PUT", "/v1/kv/a").status in (200, 201)
            replace(path, good)
        wait_for(lambda: not security_of(node)["reload_failed"], 20, "the good files", node)


def secret_files():
    with Cluster(1, secured=True, start=False) as cluster:
        node, path, secret = cluster.nodes[0], cluster.keys.secret_file, cluster.keys.secret
        check_bad_files(
            cluster,
            [],
            [
                (path, None, "No such file"),
                (path, "", "is empty"),
                (path, secret[:-1], "line 1 must be 64 hex digits"),
                (path, f"open\n{secret[:-1]}g", "line 2 must be"),
                (path, os.mkfifo, "not a regular file"),
                (path, symlink_loop, "symbolic links"),
                (path, f"{secret}\n{secret.upper()}", "repeats"),
                (path, "\n".join(digit * 64 for digit in "1234"), "too many"),
            ],
        )
        assert secret[:16] not in node.log_text()
        stop(node)
        del cluster.env["TRILITH_SECRET_FILE"]
        fails_to_start(node, [], "--secret-file is missing")
        node.empty()
        for options in (
            ["--allow-plain-http"],
            ["--allow-p384"],
            ["--allow-core-dumps"],
            ["--tls-client-ca", path],
            ["--tls-cert", path, "--tls-key", path],
        ):
            fails_to_start(node, options, "needs --secret-file")
        fails_to_start(node, ["--secret-file", path, "--tls-cert", path], "together")
        fails_to_start(node, ["--secret-file", ""], "empty")


def file_modes():
    with Cluster(1, secured=True, start=False) as cluster:
        node, path, ca = cluster.nodes[0], cluster.keys.secret_file, Certificate(cluster.dir, "ca")
        own = Certificate(cluster.dir, "own", ca)
        options = ["--tls-cert", own.file, "--tls-key", own.key_file, "--tls-client-ca", ca.file]
        cluster.tls = trusting(ca.file)
        # Kubernetes mounts secrets as symlinks, whose own mode 0777 must not be rejected.
        os.rename(path, path + ".data")
        os.symlink(path + ".data", path)
        for mode in (0o620, 0o602):
            os.chmod(path, mode)
            for more in ([], ["--check-config"]):
                fails_to_start(
                    node, more, f"--secret-file: other users can write the file (mode {mode:04o})"
                )
        os.chmod(path, 0o440)
        os.chmod(own.key_file, 0o640)
        cluster.wait_ready([node.start(options)])
        assert "event=file_exposed" not in node.log_text()
        for exposed in (path, own.key_file):
            os.chmod(exposed, 0o644)
            wait_logged(node, f'level=warn event=file_exposed .*file="{re.escape(exposed)}"')

        for writable in (path, own.key_file, ca.file):
            os.chmod(writable, 0o666)
        with open(path, "a") as file:
            file.write("open\n")
        for writable in (path, own.key_file, ca.file):
            wait_logged(
                node,
                f'event=reload_failed .*file="{re.escape(writable)}" reason="other users can write',
            )
        expect_denial(ask(node, {}, "GET", "/v1/status"), 401, "unauthenticated")
        assert security_of(node)["not_reloaded"] == [
            "--secret-file",
            "--tls-cert",
            "--tls-client-ca",
        ]
        os.chmod(path, 0o600)
        wait_for(lambda: security_of(node)["open"], 20, "the line `open`", node)
        assert node.log_text().count("event=file_exposed") == 2
        stop(node)


def core_dumps():
    """Checks that a node with a secret neither dumps core nor lets its user read its memory. One kernel flag controls
    both."""
    unprivileged = (
        ["setpriv", "--bounding-set", "-sys_ptrace", "--inh-caps", "-sys_ptrace"]
        if os.geteuid() == 0
        else []
    )

    def is_memory_readable():
        command = [*unprivileged, "sh", "-c", f": < /proc/{node.process.pid}/mem"]
        return subprocess.run(command, capture_output=True, timeout=TIMEOUT).returncode == 0

    def dumped_mappings(pid):
        return int(read(f"/proc/{pid}/coredump_filter"), 16)

    with Cluster(1, secured=True, start=False) as cluster:
        node = cluster.nodes[0]
        node.wrapper = unprivileged
        cluster.wait_ready([node.start(["--allow-core-dumps"])])
        assert is_memory_readable() and dumped_mappings(node.process.pid) == dumped_mappings("self")
        stop(node)
        cluster.wait_ready([node.start()])
        expect(node.put("a", b"1"), 201)
        assert not is_memory_readable() and dumped_mappings(node.process.pid) == 0
        resource.prlimit(
            node.process.pid,
            resource.RLIMIT_CORE,
            (resource.getrlimit(resource.RLIMIT_CORE)[1],) * 2,
        )
        node.process.send_signal(signal.SIGABRT)
        # The aborted node must not dump core, which waitid() would report as CLD_DUMPED.
        assert (
            os.waitid(os.P_PID, node.process.pid, os.WEXITED | os.WNOWAIT).si_code == os.CLD_KILLED
        )


def own_certificate():
    with Cluster(1, secured=True, start=False) as cluster:
        node = cluster.nodes[0]
        ca, next_ca = Certificate(cluster.dir, "ca"), Certificate(cluster.dir, "next-ca", days=60)
        own, following = Certificate(cluster.dir, "own", ca), Certificate(
            cluster.dir, "next", next_ca, days=60
        )
        expired = Certificate(cluster.dir, "expired", ca, days=-1, key_file=own.key_file)
        encrypted = os.path.join(cluster.dir, "encrypted.key")
        openssl("pkey", "-in", own.key_file, "-aes128", "-passout", "pass:word", "-out", encrypted)
        clients = shutil.copy(ca.file, os.path.join(cluster.dir, "clients.pem"))
        cluster.tls = trusting(ca.file)
        check_bad_files(
            cluster,
            ["--tls-cert", own.file, "--tls-key", own.key_file, "--tls-client-ca", clients],
            [
                (own.file, symlink_loop, "cannot be read"),
                (own.file, read(own.file)[:300], "PEM certificates"),
                (own.file, read(expired.file), "has expired"),
                (own.key_file, read(following.key_file), "does not match"),
                (own.key_file, read(encrypted), "unencrypted"),
                (clients, "text", "PEM certificates"),
            ],
        )
        assert is_refused(node, trusting(cluster.keys.ca_file))
        expiry = node.metrics()["trilith_certificate_expiry_timestamp_seconds"]
        assert abs(expiry - time.time() - 30 * 86400) < 86400
        with Session(node, cluster.tls, cluster.headers) as session:
            replace(own.file, read(following.file), read(next_ca.file))
            replace(own.key_file, read(following.key_file))
            wait_for(
                lambda: expect(session.request("GET", "/v1/status"), 200)
                and is_refused(node, cluster.tls),
                20,
                "the next certificate",
                node,
            )
            expect(session.request("GET", "/v1/status"), 200)
        cluster.tls = trusting(next_ca.file)
        assert node.metrics()["trilith_certificate_expiry_timestamp_seconds"] > expiry
        keys, since = Keys(os.path.join(cluster.dir, "next")), len(node.log_text())
        replace(own.file, read(expired.file))
        wait_logged(node, "event=reload_failed .*has expired", since)
        replace(cluster.keys.secret_file, keys.secret)
        wait_logged(node, f"event=credentials_loaded .*secrets={keys.id}", since)
        assert status_with(node, cluster.keys.root) == 401
        cluster.headers = bearer(keys.root)
        assert security_of(node)["not_reloaded"] == ["--tls-cert"]
        assert node.log_text()[since:].count("event=reload_failed") == 1
        stop(node)


def client_certificates():
    with Cluster(1, secured=True, start=False) as cluster:
        node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
        forged = Certificate(cluster.dir, "forged-ca", subject="/CN=ca")
        clients = shutil.copy(ca.file, os.path.join(cluster.dir, "clients.pem"))
        cluster.wait_ready([node.start(["--tls-client-ca", clients])])
        assert add_token(node, "app", write=["app/"], certificate=True) is None
        bearer_token = add_token(node, "text", admin=True)

        def client(subject, issuer=ca, **options):
            certificate, context = Certificate(
                cluster.dir, "client", issuer, subject, **options
            ), trusting(cluster.keys.ca_file)
            context.load_cert_chain(certificate.file, certificate.key_file)
            return context

        rejected = (
            client("/CN=app", forged),
            client("/CN=app", None),
            client("/CN=app", days=-1),
            client("/CN=app", usage="serverAuth"),
            client("/CN=app/CN=app"),
            client("/O=app"),
        )
        for context in (
            cluster.tls,
            *rejected,
            client("/CN=App"),
            client("/CN=text"),
            client("/CN=root"),
        ):
            response = ask(node, {}, "GET", "/v1/status", tls=context)
            expect_denial(response, 401, "unauthenticated")
            assert (b"certificate is not accepted" in response.body) == (
                context in rejected
            ), response
            expect(ask(node, bearer(bearer_token), "GET", "/v1/tokens", tls=context), 200)
        wait_logged(node, "event=audit_certificate_refused .*name=root")
        lines = re.findall(
            r"event=audit_certificate_refused .*?client=127\.0\.0\.1:\d+ (.*)", node.log_text()
        )
        reasons = (
            "",
            "self-signed",
            "has expired",
            "purpose",
            "one common name",
            "one common name",
            *(f'name={name} reason="no certificate token' for name in ("App", "text", "root")),
        )
        assert len(lines) == len(reasons) and all(
            reason in line for reason, line in zip(reasons, lines)
        ), lines
        right = client("/O=shop/CN=app")
        expect(ask(node, {}, "PUT", "/v1/kv/app/large", bytes(MIB), tls=right), 201)
        right.maximum_version = ssl.TLSVersion.TLSv1_2
        with Session(node, right) as session:
            expect(session.request("PUT", "/v1/kv/app/a"), 201)
            expect_denial(session.request("PUT", "/v1/kv/other"), 403, "forbidden")
            expect_denial(
                session.request("GET", "/v1/status", headers=bearer(UNKNOWN_TOKEN)),
                401,
                "unauthenticated",
            )
            for content, status in ((forged, 401), (ca, 200)):
                replace(clients, read(content.file))
                wait_for(
                    lambda: session.request("GET", "/v1/status").status == status,
                    20,
                    "the changed CAs",
                    node,
                )
            expect(node.request("DELETE", "/v1/tokens/app"), 200)
            expect_denial(session.request("GET", "/v1/status"), 401, "unauthenticated")
        stop(node)


def refused_certificates():
    """Checks that a refused client certificate is logged once per connection, and that attackers can neither flood the
    log nor suppress other lines."""
    with Cluster(1, secured=True, start=False) as cluster:
        node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
        cluster.wait_ready([node.start(["--tls-client-ca", ca.file])])
        certificate, context = Certificate(cluster.dir, "app", ca, "/CN=app"), trusting(
            cluster.keys.ca_file
        )
        context.load_cert_chain(certificate.file, certificate.key_file)
        reader = add_token(node, "reader")
        add_token(node, "app", certificate=True, expires_in=1)
        wait_for(lambda: listed(node, "app")["expired"], 20, "the token to expire", node)
        with Grpc(node, tls=context) as grpc:
            for _ in range(3):
                expect_error(grpc.call("put", key=b"a"), 16)
            address = "%s:%d" % grpc.sock.getsockname()
        for _ in range(14):
            expect_denial(ask(node, {}, "PUT", "/v1/kv/a", tls=context), 401, "unauthenticated")
        expect(ask(node, bearer(reader), "POST", "/v1/scrub"), 403)
        stop(node)
        lines = re.findall("event=audit_certificate_refused .*?(client=.*)", node.log_text())
        assert (
            len(lines) == 10
            and lines[0] == f'client={address} name=app reason="the token has expired"'
        ), lines
        assert re.search(
            "(?s)name=reader .*status=403.*event=audit_suppressed .*kind=certificates count=5\n",
            node.log_text(),
        )


def late_secret():
    with Cluster(1, secured=True, start=False) as cluster:
        node, path = cluster.nodes[0], cluster.keys.secret_file
        os.remove(path)
        node.start()
        for content, text in (
            (cluster.keys.secret[:30], "No such file"),
            (cluster.keys.secret, "64 hex digits"),
        ):
            wait_logged(node, f"event=start_delayed .*{text}")
            for port in (node.port, node.port + 10000):
                with socket.socket() as probe:
                    assert probe.connect_ex((node.host, port)) != 0
            assert not os.path.exists(node.dir)
            replace(path, content)
        cluster.wait_ready()
        expect_denial(ask(node, {}, "GET", "/v1/status"), 401, "unauthenticated")
        assert "event=auth_disabled" not in node.log_text()
        stop(node)


def late_certificates():
    """Checks that two nodes form a cluster although the first node's certificate is not yet valid and the second's is
    missing."""
    with Cluster(2, secured=True, start=False) as cluster:
        ca, now = Certificate(cluster.dir, "ca"), time.time()
        early, right = Certificate(
            cluster.dir, "early", ca, period=(now + 10, now + 86400)
        ), Certificate(cluster.dir, "right", ca)
        missing, clients = os.path.join(cluster.dir, "missing.pem"), os.path.join(
            cluster.dir, "clients.pem"
        )
        first, second = cluster.nodes
        first.start(["--tls-cert", early.file, "--tls-key", early.key_file])
        second.start(
            ["--tls-cert", missing, "--tls-key", right.key_file, "--tls-client-ca", clients]
        )
        # A node whose certificate file is missing uses a certificate derived from the secret.
        cluster.wait_ready([second])
        assert "valid yet" in first.log_text() or time.time() > now + 10, first.log_text()
        expect(
            ask(
                second,
                cluster.headers,
                "POST",
                "/v1/tokens",
                {"name": "right", "certificate": True},
            ),
            201,
        )
        assert b"--tls-cert" in expect(ask(second, {}, "GET", "/readyz", tls=None), 200).body
        assert security_of(second)["not_reloaded"] == ["--tls-cert", "--tls-client-ca"]
        context = trusting(ca.file, cluster.keys.ca_file)
        context.load_cert_chain(right.file, right.key_file)
        expect_denial(ask(second, {}, "GET", "/v1/status", tls=context), 401, "unauthenticated")
        replace(missing, read(right.file))
        replace(clients, read(ca.file))
        cluster.tls = trusting(ca.file)
        for node in cluster.nodes:
            wait_for(
                lambda: node.ready() and not security_of(node)["reload_failed"],
                30,
                "the certificate",
                node,
            )
            assert b"--tls-cert" not in node.request("GET", "/readyz").body
        expect(ask(second, {}, "GET", "/v1/status", tls=context), 200)
        stop(first, second)


def expiring_client_certificate():
    """Checks that a client certificate grants access only during its validity period, even on connections that stay
    open."""
    with Cluster(1, secured=True, start=False) as cluster:
        node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
        cluster.wait_ready([node.start(["--tls-client-ca", ca.file])])
        add_token(node, "app", write=[""], certificate=True)
        end, context = int(time.time()) + 15, trusting(cluster.keys.ca_file)
        certificate = Certificate(cluster.dir, "app", ca, period=(end - 13, end))
        context.load_cert_chain(certificate.file, certificate.key_file)
        with Session(node, context) as session, Session(node, context) as watcher, Grpc(
            node, tls=context
        ) as grpc:
            wait_for(
                lambda: session.request("GET", "/v1/status").status == 200,
                20,
                "the certificate to be valid",
                node,
            )
            grpc.must("put", key=b"a", value=b"1")
            watcher.sock.sendall(head("GET", "/v1/watch?prefix="))
            while (response := session.request("GET", "/v1/status")).status == 200:
                assert time.time() < end + TIMEOUT
                time.sleep(0.1)
            assert time.time() >= end
            expect_denial(response, 401, "unauthenticated")
            assert read_to_end(session.sock) == b""
            watched = read_to_end(watcher.sock)
            assert (
                watched.startswith(b"HTTP/1.1 200") and b"certificate is not accepted" in watched
            ), watched
            expect_error(grpc.call("put", key=b"a", value=b"2"), 16)
            read_to_end(grpc.sock)
        assert node.get("a").body == b"1"
        stop(node)


def damaged_log():
    with Cluster(3, secured=True) as cluster:
        set_aside.fill(cluster)
        node, token = cluster.nodes[0], add_token(cluster.nodes[0], "kept")
        set_aside.fail_by_check(node)
        set_aside.heals(cluster, node)
        assert status_with(node, token) == 200
        assert os.path.exists(os.path.join(node.dir, "secured"))


def terminal():
    with Cluster(1, secured=True, start=False) as cluster:
        node = cluster.nodes[0]
        typed = NodeTerminal(node)
        cluster.wait_ready()
        typed.type("print bc", '"blocks":')
        keys = Keys(os.path.join(cluster.dir, "next"))
        since = len(node.log_text())
        replace(cluster.keys.secret_file, keys.secret)
        wait_logged(node, f"event=credentials_loaded .*secrets={keys.id}", since)
        typed.type("slowDisk 0", "\r\n.+\r\n")
        wait_logged(node, "event=audit .*name=root .*status=200", since)
        os.remove(cluster.keys.secret_file)
        typed.type("print bc", "cannot be read")
        os.close(typed.fd)


# ---- nodes without a secret, and requests from browsers ----


def check_origins(node, headers, tls):
    own = f"{'https' if tls else 'http'}://{node.address}"
    foreign = (
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site", "Origin": own},
        {"Origin": "null"},
        {"Origin": "http://evil.example"},
        {"Origin": "http://127.0.0.1:1"},
        {"Origin": own + ".evil.example"},
        {"Origin": "https://db.example.com.evil.example"},
    )
    with Session(node, tls, {**headers, "Host": node.address}) as session:
        for fields in foreign:
            for request in (
                ("PUT", "/v1/kv/page"),
                ("POST", "/v1/kv/page?op=incr"),
                ("POST", "/v1/cluster/reshard"),
            ):
                expect_denial(session.request(*request, b"", fields), 403, "foreign_origin")
            expect_denial(session.request("GET", "/v1/kv/page", b"", fields), 403, "foreign_origin")
        for fields in (
            {},
            {"Sec-Fetch-Site": "none"},
            {"Sec-Fetch-Site": "same-origin", "Origin": "https://proxy.example"},
            {"Origin": own},
            {"Origin": "https://DB.example.com"},
        ):
            assert (
                session.request(
                    "PUT", "/v1/kv/page", b"<script>", {**fields, "Content-Type": "text/html"}
                ).status
                < 300
            )
        page = session.request("GET", "/v1/kv/page").headers
        assert (
            page["Content-Security-Policy"],
            page["X-Content-Type-Options"],
            page["Cross-Origin-Resource-Policy"],
        ) == ("sandbox", "nosniff", "same-origin")
    assert node.metrics()[denied("foreign_origin")] == 4 * len(foreign)


def open_node():
    with Cluster(1, options=["--alias", "db.example.com"]) as cluster:
        node = cluster.nodes[0]
        wait_logged(node, "event=auth_disabled")
        assert node.metrics()["trilith_auth_disabled"] == 1
        assert security_of(node) == {"open": True, "secrets": []}
        for request in (
            ("GET", "/v1/tokens"),
            ("POST", "/v1/tokens", {"name": "a"}),
            ("DELETE", "/v1/tokens/a"),
        ):
            expect(ask(node, {}, *request), 403, "forbidden")
        expect(ask(node, {"Authorization": "anything"}, "PUT", "/v1/kv/a", bytes(MIB)), 201)
        check_origins(node, {}, None)
        for host in (
            "localhost",
            "node1:80",
            "10.0.0.1",
            "[::1]:80",
            "a.localhost",
            "a.local",
            "a.b.internal",
            "a.svc:1",
            "DB.example.com:80",
            "db.example.com.",
        ):
            expect(ask(node, {"Host": host}, "GET", "/v1/status"), 200)
        for host in (
            "evil.example",
            "evil.example.:80",
            "localhost.evil.example",
            "10.0.0.1.evil.example",
            "a.notlocal",
            "x.db.example.com",
        ):
            response = ask(node, {"Host": host}, "GET", "/v1/kv/a")
            expect_denial(response, 421, "unknown_host")
            assert b"--alias" in response.body
        assert node.metrics()[denied("unknown_host")] == 6
        for path in ("/livez", "/readyz", "/metrics"):
            expect(ask(node, {"Host": "evil.example"}, "GET", path), 200)
        with connect(node) as sock:
            sock.sendall(b"GET /v1/status HTTP/1.0\r\n\r\n")
            assert read_to_end(sock).split()[1] == b"200"
        stop(node)
        cluster.options = ["--alias", "*"]
        cluster.wait_ready([node.start()])
        expect(ask(node, {"Host": "evil.example"}, "GET", "/v1/status"), 200)
        expect(
            ask(node, {"Origin": "http://evil.example"}, "PUT", "/v1/kv/a"), 403, "foreign_origin"
        )


def line_open():
    with Cluster(1, options=["--alias", "db.example.com"], secured=True) as cluster:
        node = cluster.nodes[0]
        check_origins(node, cluster.headers, cluster.tls)
        replace(cluster.keys.secret_file, cluster.keys.secret, "open")
        wait_logged(node, "event=auth_disabled")
        token = add_token(node, "reader", read=[""])
        with Session(node, None) as anonymous:
            expect(anonymous.request("PUT", "/v1/kv/a"), 201)
            assert (
                node.metrics()["trilith_anonymous_requests_total"]
                == 1
                == node.metrics()["trilith_auth_disabled"]
            )
            expect_denial(
                anonymous.request("POST", "/v1/tokens", {"name": "a"}), 401, "unauthenticated"
            )
            expect_denial(
                anonymous.request("PUT", "/v1/kv/a", headers=bearer(token)), 403, "forbidden"
            )
            expect_denial(
                anonymous.request("GET", "/v1/kv/a", headers=bearer(UNKNOWN_TOKEN)),
                401,
                "unauthenticated",
            )
            expect_denial(
                anonymous.request("GET", "/v1/kv/a", headers={"Host": "evil.example"}),
                421,
                "unknown_host",
            )
            expect(
                anonymous.request(
                    "GET", "/v1/kv/a", headers={"Host": "evil.example", **bearer(token)}
                ),
                200,
            )
            replace(cluster.keys.secret_file, cluster.keys.secret)
            wait_for(lambda: not security_of(node)["open"], 20, "the node to be closed", node)
            expect_denial(anonymous.request("GET", "/v1/kv/a"), 403, "tls_required")


# ---- changes of the secret ----


class Writer(threading.Thread):
    """A thread that creates keys through one node, without an Idempotency-Key and without retries."""

    LARGE_KEYS = 8

    def __init__(self, node, name, is_large):
        super().__init__(daemon=True)
        self.node, self.prefix, self.is_large = node, name + "/", is_large
        self.acked, self.count, self.failures = {}, 0, []
        self.stop_now = threading.Event()

    def run(self):
        while not self.stop_now.is_set():
            headers, connection = self.node.cluster.headers, self.node.connection(TIMEOUT)
            try:
                for _ in range(2 if self.is_large else 50):
                    self.put(connection, headers)
            except (OSError, http.client.HTTPException, AssertionError) as error:
                self.failures.append(f"{self.prefix}{self.count} at {time.time():.3f}: {error!r}")
                self.stop_now.wait(0.05)
            connection.close()

    def put(self, connection, headers):
        self.count += 1
        key = f"{self.prefix}{self.count % self.LARGE_KEYS if self.is_large else self.count}"
        value = b"%08d" % self.count * (MIB // 8 if self.is_large else 1)
        self.acked.pop(key, None)
        connection.request("PUT", f"/v1/kv/{key}", value, headers)
        response = connection.getresponse()
        body = response.read()
        assert response.status in (200, 201), body
        self.acked[key] = value
        if self.is_large:
            self.stop_now.wait(0.1)

    def check(self):
        if self.is_large:
            stored = {key: self.node.get(key).body for key in self.acked}
        else:
            stored = {row["key"]: row["value"].encode() for row in self.node.rows(self.prefix)}
        assert not [
            key for key, value in self.acked.items() if stored.get(key) != value
        ], "acknowledged writes are lost"


class Writers:
    """A load that writes small values through every node and values of 1 MiB through a follower. No request may
    fail."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.all = [Writer(node, f"small{node.port}", False) for node in cluster.nodes]
        follower = next(node for node in cluster.nodes if node.status()["leader"] != node.address)
        self.all.append(Writer(follower, "large", True))

    def __enter__(self):
        for writer in self.all:
            writer.start()
        self.wait_progress()
        return self

    def wait_progress(self):
        """Waits until every writer has made enough requests to have opened a new connection."""
        for writer, count in [
            (writer, writer.count + (3 if writer.is_large else 51)) for writer in self.all
        ]:
            wait_for(lambda: writer.count >= count, 30, "a writer", writer.node)

    def __exit__(self, kind, *_):
        for writer in self.all:
            writer.stop_now.set()
        for writer in self.all:
            writer.join()
        if kind is not None:
            return
        for writer in self.all:
            writer.check()
        failures = "\n".join(failure for writer in self.all for failure in writer.failures[:5])
        assert not failures, failures


def set_lines(node, *lines):
    """Writes a separate secret file for the node. Each of `lines` is an object with a secret, or the word "open", which
    permits access without credentials."""
    node.env["TRILITH_SECRET_FILE"] = node.dir + ".secret"
    replace(node.env["TRILITH_SECRET_FILE"], *(getattr(line, "secret", line) for line in lines))


def wait_lines(nodes, *lines):
    wanted = {
        "open": "open" in lines,
        "secrets": [line.id for line in lines if line != "open"],
        "uses": getattr(lines[0], "id", "open"),
        "outdated_connections": 0,
        "reload_failed": False,
    }
    for node in nodes:
        wait_for(lambda: security_of(node) == wanted, 20, f"{node.address} to have {wanted}", node)


def take_step(cluster, *lines):
    for node in cluster.nodes:
        set_lines(node, *lines)
    wait_lines(cluster.nodes, *lines)


def total(cluster, metric):
    return sum(node.metrics()[metric] for node in cluster.nodes)


def start_for_rotation(cluster):
    """Starts a cluster for a rotation of its secret, and returns the old and new credentials. Clients trust both CAs,
    and use a token that survives the rotation."""
    old, new = cluster.keys, Keys(os.path.join(cluster.dir, "new"))
    for node in cluster.nodes:
        set_lines(node, old)
        node.start()
    cluster.wait_ready()
    cluster.tls = trusting(old.ca_file, new.ca_file)
    cluster.headers = bearer(add_token(cluster.nodes[0], "operator", admin=True))
    return old, new


def rotate(count, options):
    with Cluster(count, options=options, secured=True, start=False) as cluster:
        old, new = start_for_rotation(cluster)
        node = cluster.nodes[0]
        with Writers(cluster) as writers:
            take_step(cluster, old, new)
            assert (status_with(node, old.root), status_with(node, new.root)) == (200, 200)
            connects = total(cluster, "trilith_peer_connects_total")
            # Whenever another secret becomes the first line of the secret file, the nodes replace all peer connections.
            for lines in ((new, old), (old, new), (new, old)):
                take_step(cluster, *lines)
            assert (
                total(cluster, "trilith_peer_connects_total")
                >= connects + 3 * 3 * count * (count - 1) // 2
            )
            take_step(cluster, new)
            writers.wait_progress()
        assert total(cluster, SECRET_REFUSALS) == 0
        assert (status_with(node, old.root), status_with(node, new.root)) == (401, 200)
        assert is_refused(node, trusting(old.ca_file)) and not is_refused(
            node, trusting(new.ca_file)
        )
        stop(*cluster.nodes)


def close(count, options):
    with Cluster(count, options=options) as cluster:
        keys = Keys(os.path.join(cluster.dir, "keys"))
        with Load(cluster, clients=2) as load:
            for node in cluster.nodes:
                stop(node)
                set_lines(node, "open", keys)
                cluster.wait_ready([node.start()])
        load.check()
        cluster.wait_ready()
        with Writers(cluster) as writers:
            take_step(cluster, keys, "open")
            cluster.tls, cluster.headers = trusting(keys.ca_file), bearer(keys.root)
            writers.wait_progress()
            take_step(cluster, keys)
            writers.wait_progress()
        assert total(cluster, SECRET_REFUSALS) == 0
        for node in cluster.nodes:
            expect_denial(ask(node, {}, "GET", "/v1/status", tls=None), 403, "tls_required")
            expect_denial(ask(node, {}, "GET", "/v1/status"), 401, "unauthenticated")
        stop(*cluster.nodes)


def rotation():
    rotate(3, [])


def rotation_with_shards():
    rotate(4, ["--shards", "2"])


def closing():
    close(3, [])


def closing_with_shards():
    close(4, ["--shards", "2"])


def rotation_with_a_crash():
    """Tests a rotation of the secret in which the leader hangs while peer connections are being replaced, and is then
    killed."""
    with Cluster(3, secured=True, start=False) as cluster:
        old, new = start_for_rotation(cluster)
        take_step(cluster, old, new)
        with Load(cluster, clients=2) as load:
            victim, others = cluster.leader(), cluster.followers()
            victim.pause()
            for node in cluster.nodes:
                set_lines(node, new, old)
            wait_for(
                lambda: all(security_of(node)["uses"] == new.id for node in others),
                20,
                "the new secret",
            )
            victim.kill()
            cluster.wait_ready([victim.start()])
            wait_lines(cluster.nodes, new, old)
            take_step(cluster, new)
        load.check()
        cluster.wait_equal()


def deleted_line():
    """Checks that a node whose only secret was removed from the other nodes is disconnected and receives no more
    writes."""
    with Cluster(3, secured=True, start=False) as cluster:
        old, new = start_for_rotation(cluster)
        *others, left = cluster.nodes
        for node in others:
            set_lines(node, new)
        wait_lines(others, new)
        for node in others:
            wait_logged(node, "event=peer_connection_refused .*reason=secret")
            assert node.metrics()[SECRET_REFUSALS] >= 3
        wait_for(
            lambda: others[0].put("later", b"1").status in (200, 201), 30, "a write", others[0]
        )
        wait_for(lambda: not left.ready(), 20, "the node to be cut off", left)
        expect(left.get("later", headers={"Trilith-Consistency": "local"}), 404)
        set_lines(left, new)
        cluster.wait_ready()
        cluster.wait_equal()


def main():
    warnings.filterwarnings("ignore", "ssl.TLSVersion.TLSv1_1 is deprecated")
    run(
        "security",
        __doc__,
        (
            revocation,
            secret_files,
            own_certificate,
            rotation_with_a_crash,
            joining_by_snapshot,
            damaged_log,
            deleted_line,
            at_most_1000_tokens,
            client_certificates,
            rights,
            rights_with_shards,
            tokens,
            tls,
            plain_http,
            terminal,
            open_node,
            line_open,
            late_secret,
            late_certificates,
            expiring_client_certificate,
            token_expiry,
            token_rotation,
            refused_certificates,
            file_modes,
            core_dumps,
        ),
        (rotation, closing_with_shards),
        (rotation_with_shards, closing),
    )


if __name__ == "__main__":
    main()
