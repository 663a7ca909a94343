"""Tests access tokens: their permissions, their life cycle, and the audit log."""

import os
import re
import time
from urllib.parse import quote, unquote

import pytest

from lib import set_aside
from lib.cluster import wait_for
from lib.etcd_api import Gateway, Grpc, add_user, expect_error, log_in, prefix
from lib.secured import (
    JSON,
    MIB,
    UNKNOWN_TOKEN,
    Session,
    add_token,
    ask,
    bearer,
    denied,
    expect,
    expect_denial,
    head,
    listed_token,
    read,
    read_response,
    read_to_end,
    requests_for,
    security_of,
    status_with,
    stop,
    token_names,
    wait_live,
    wait_logged,
    wait_metric,
)

pytestmark = pytest.mark.needs("py:hpack")

DURATION_MAX = 3650 * 86400


# ---- the permissions of tokens ----


def check_access(session, is_allowed, *request):
    response = session.request(*request)
    if is_allowed:
        assert 200 <= response.status < 300, (request, response)
    else:
        assert response.status == 403, (request, response)
        expect_denial(response, 403, "forbidden")
    return response


def check_keys(root, session):
    """Checks the access to keys with a token that may write the prefixes w_ and p%41, and read the
    prefix r_."""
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
            # On a busy machine, a scan may return fewer rows than its limit.
            if page["next"] is not None:
                assert page["next"].startswith("r_"), page
                keys = keys[: len(found)]
            assert found == keys, (query, rest, page)
        counted = check_access(session, True, "GET", f"/v1/kv?{query}&count_only")
        assert counted.json()["count"] == len(inside)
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
    """Checks that a transaction is refused if any condition or operation uses a key that the token
    may not access."""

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


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["one_group", "shards"])
def test_a_token_has_access_only_to_its_prefixes(new_cluster, options):
    cluster = new_cluster(1, options, secured=True)
    node = cluster.nodes[0]
    shop = bearer(add_token(node, "shop", write=["w_", "p%41"], read=["r_"]))
    with (
        Session(node, cluster.tls, cluster.headers) as root,
        Session(node, cluster.tls, shop) as session,
    ):
        check_keys(root, session)
        check_ranges(root, session)
        check_transactions(root, session)
        check_access(session, True, "GET", "/v1/status")
        check_access(session, False, "GET", "/v1/log?group=0")
        check_access(session, False, "POST", "/v1/tokens", {"name": "more", "admin": True})
    assert node.metrics()[denied("forbidden")] > 100
    stop(*cluster.nodes)


# ---- creating, rotating and removing tokens ----


@pytest.fixture
def node(new_cluster):
    """A secured node, which must stop cleanly after the test."""
    [node] = new_cluster(1, secured=True).nodes
    yield node
    stop(node)


@pytest.fixture
def root(node):
    with Session(node, node.cluster.tls, node.cluster.headers) as session:
        yield session


@pytest.fixture
def tokens(node):
    """Three tokens by their names. After the test, the node must not reveal any of them."""
    texts = {
        "writer": add_token(node, "writer", write=[""]),
        "operator": add_token(node, "operator", admin=True),
        "root": node.cluster.keys.root,
    }
    wait_logged(node, "event=audit .*target=operator")
    yield texts
    check_nothing_leaks(node, texts.values())


def test_a_node_reports_that_it_is_secured(node):
    keys = node.cluster.keys
    assert read(keys.token_file).strip() == keys.root
    assert security_of(node) == {
        "open": False,
        "secrets": [keys.id],
        "uses": keys.id,
        "outdated_connections": 0,
        "reload_failed": False,
    }
    assert node.metrics()["trilith_auth_disabled"] == 0
    wait_logged(node, "event=ready")
    assert "event=auth_disabled" not in node.log_text()


def test_requests_for_tokens_are_validated(root):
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
        {"name": 'a"b'},
        {"name": "a\nb"},
        {"name": "a", "certificate": True, "any_certificate": True},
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
    assert root.request("GET", "/v1/tokens").json() == {
        "tokens": [],
        "roles": [],
        "blocked_names": [],
    }
    largest = {
        "name": "Az09._:@-".ljust(64, "n"),
        "read": ['"\n\\é'] * 16,
        "write": ["y" * 480] * 16,
        "admin": False,
        "backup": True,
        "certificate": False,
    }
    before = time.time()
    made = expect(root.request("POST", "/v1/tokens", largest), 201).json()
    assert re.fullmatch("trl_[0-9a-f]{64}", made["token"])
    (listed,) = root.request("GET", "/v1/tokens").json()["tokens"]
    assert before - 0.001 <= listed.pop("created_ms") / 1000 <= time.time()
    assert listed == {**largest, "expired": False}
    expect(root.request("POST", "/v1/tokens", {"name": largest["name"]}), 409, "token_exists")
    expect(root.request("DELETE", "/v1/tokens/" + quote(largest["name"])), 200)
    expect(root.request("DELETE", "/v1/tokens/" + largest["name"]), 404)
    for name in ("", "root", "%zz", "a%00", "a" * 600):
        expect(root.request("DELETE", f"/v1/tokens/{name}"), 400)


def test_only_an_exact_bearer_header_authenticates(node, tokens):
    token = tokens["writer"]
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


def test_each_token_has_its_own_idempotency_keys(node, tokens):
    def increment(token):
        headers = {**bearer(token), "Idempotency-Key": "same"}
        return ask(node, headers, "POST", "/v1/kv/counter?op=incr").json()["value"]

    assert [increment(token) for token in [*tokens.values()] * 2] == [1, 2, 3, 1, 2, 3]


def test_administrative_changes_are_audited(node, tokens):
    admin = tokens["operator"]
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
    ]


def test_the_audit_names_clients_dry_runs_and_deletions_of_all_keys(node, root, tokens):
    writer = tokens["writer"]
    everything, since = {"key": b"\0", "range_end": b"\0"}, len(node.log_text())
    reader = add_token(node, "reader", read=[""])
    with (
        Grpc(node, writer) as grpc,
        Grpc(node, reader) as refused,
        Gateway(node, writer) as gateway,
    ):
        for query in ("?dry_run=1", "?dry_run=0"):
            root.request("POST", "/v1/cluster/leader" + query, {})
        root.request("POST", "/v1/cluster/reshard?dry_run=1", {"shards": 2})
        root.request("DELETE", "/v1/cluster/members/nowhere:1?dry_run=1")
        root.request("PUT", "/v1/cluster/drains/nowhere:1?dry_run=1")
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
    assert [(client, path, action) for client, _, path, _, action in lines[:5]] == [
        (own, "/v1/cluster/leader", "dry_run"),
        (own, "/v1/cluster/leader", ""),
        (own, "/v1/cluster/reshard", "dry_run"),
        (own, "/v1/cluster/members/nowhere:1", "dry_run"),
        (own, "/v1/cluster/drains/nowhere:1", "dry_run"),
    ]
    assert [line for line in lines[5:] if line[-1] != "delete_range"] == [
        (*line, "delete_all")
        for line in (
            *[(own, "root", "/v1/kv", "200")] * 2,
            (other, "writer", "/etcdserverpb.KV/DeleteRange", "200"),
            (other, "writer", "/etcdserverpb.KV/Txn", "200"),
            (third, "reader", "/etcdserverpb.KV/DeleteRange", "403"),
            (lines[-1][0], "writer", "/v3/kv/deleterange", "200"),
        )
    ]


def test_the_audit_names_deleted_ranges_within_a_limit(node, root):
    expect(root.request("DELETE", "/v1/kv?prefix=a%0A"), 200)
    expect(root.request("DELETE", "/v1/kv?prefix=q&start=q5&end=q6"), 200)
    with Grpc(node, add_token(node, "writer", write=[""])) as client:
        client.must("delete", key=b"single")
        client.must("txn", success=[{"request_put": {"key": b"single"}}])
        client.must("txn", success=[{"request_delete_range": prefix(key)} for key in (b"b", b"c")])
        for _ in range(30):
            client.must("delete", **prefix(b"d/"))
    expect(root.request("DELETE", "/v1/kv?all=1"), 200)
    stop(node)

    log = node.log_text()
    lines = re.findall(r"client=127\S+ name=(\S+) .*action=delete_range target=(.*)", log)
    assert lines[:2] == [("root", "a?"), ("root", "q:q5..q6")]
    assert lines[2:4] == [("writer", "b..c,c..d"), ("writer", "d/..d0")]
    suppressed = sum(map(int, re.findall(r"kind=deletions count=(\d+)", log)))
    assert 0 < suppressed == 33 - len(lines) and "action=delete_all" in log


def test_the_audit_names_refused_credentials_within_a_limit(node):
    expired = add_token(node, "job", expires_in=1)
    with Grpc(node, node.cluster.keys.root) as admin:
        add_user(admin, "alice", "old")
        ticket = log_in(node, "alice", "old")
        admin.must("user_changepw", name="alice", password="new")
    wait_for(lambda: listed_token(node, "job")["expired"], 20, "the expiry", node)

    with Grpc(node) as client:
        address = "%s:%d" % client.sock.getsockname()
        for token in expired, expired, ticket, UNKNOWN_TOKEN:
            client.metadata = [("token", token)]
            expect_error(client.call("status"), 16)
        for name in "alice", *["mistyped"] * 30:
            expect_error(client.call("authenticate", name=name, password="mistyped"), 3)
    stop(node)

    log = node.log_text()
    lines = re.findall(f"event=audit_credentials_refused .*client={address} (.*)", log)
    assert lines[:5] == [
        'name=job reason="the token has expired"',
        'name=alice reason="the login is no longer valid; log in again"',
        'reason="the token is unknown, or has been removed"',
        'name=alice reason="the name or the password is wrong"',
        'reason="the name or the password is wrong"',
    ]
    suppressed = sum(map(int, re.findall(r"kind=credentials count=(\d+)", log)))
    assert 0 < suppressed == 34 - len(lines) and "mistyped" not in log


def test_the_audit_of_refusals_is_limited(node, tokens):
    writer, admin = tokens["writer"], tokens["operator"]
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
    ]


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


def test_a_cluster_has_at_most_1000_tokens(node, root):
    texts = [
        expect(root.request("POST", "/v1/tokens", {"name": f"t{i}"}), 201).json()["token"]
        for i in range(1000)
    ]
    expect(root.request("POST", "/v1/tokens", {"name": "more"}), 409, "too_many_tokens")
    assert len(set(texts)) == len(token_names(node)) == 1000

    expect(root.request("DELETE", "/v1/tokens/t0"), 200)
    expect(root.request("POST", "/v1/tokens", {"name": "more"}), 201)
    for number, status in (0, 401), (1, 200), (999, 200):
        expect(root.request("GET", "/v1/status", headers=bearer(texts[number])), status)


def remove_token(node, name):
    """Returns the addresses of the nodes that have not confirmed the removal."""
    response = ask(node, node.cluster.headers, "DELETE", f"/v1/tokens/{name}")
    return expect(response, 200).json()["lagging"]


def check_removal(cluster):
    """Checks that a removed token is refused at once by every node that the removal's response does
    not list as lagging."""
    confirmed = 0
    for node in cluster.nodes * 2:
        token = add_token(node, "short", read=[""])
        sessions = {each: Session(each, cluster.tls, bearer(token)) for each in cluster.nodes}
        for session in sessions.values():
            expect(session.request("GET", "/v1/status"), 200)
        lagging = remove_token(node, "short")
        for each, session in sessions.items():
            with session:
                if each.address in lagging:
                    wait_for(lambda: status_with(each, token) == 401, 20, "the removal", each)
                confirmed += each.address not in lagging and each is not node
                expect_denial(session.request("GET", "/v1/status"), 401, "unauthenticated")
    assert confirmed > 0, "no other node has confirmed a removal"


def test_a_removed_token_is_refused_also_by_a_node_that_was_down(new_cluster):
    cluster = new_cluster(3, secured=True)
    check_removal(cluster)
    first, second, third = cluster.nodes
    kept, removed = add_token(first, "kept"), add_token(first, "removed")
    stop(third)
    assert third.address in remove_token(first, "removed")

    def refuses():
        status = status_with(third, removed)
        # A node may accept a removed access token only if it has logged that its list of tokens may
        # be outdated.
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
    assert status_with(first, kept) == 200
    expect_denial(ask(first, bearer(removed), "GET", "/v1/status"), 503, "starting")
    assert "tokens" in ask(first, bearer(kept), "GET", "/readyz?verbose").json()
    second.start()
    wait_logged(first, "event=tokens_confirmed", since)
    assert status_with(first, removed) == 401
    assert "tokens" not in ask(first, bearer(kept), "GET", "/readyz?verbose").json()
    stop(first, second)


def rotate_token(node, name, **fields):
    """Rotates a token, waits until every node knows the new token string, and returns that
    string."""
    response = ask(node, node.cluster.headers, "POST", f"/v1/tokens/{name}/rotate", fields)
    text = expect(response, 200).json()["token"]
    for each in node.cluster.nodes:
        wait_for(lambda: status_with(each, text) == 200, 20, "the new text", each)
    return text


def check_end(node, token, end_ms, message):
    """Checks that the token is refused from the given time on, also on open connections and in
    watches."""
    with (
        Session(node, node.cluster.tls, bearer(token)) as session,
        Session(node, node.cluster.tls) as watcher,
        Grpc(node, token) as grpc,
    ):
        lines = f"Authorization: Bearer {token}", "Connection: close"
        watcher.sock.sendall(head("GET", "/v1/watch?prefix=shop/", *lines))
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


def test_an_expired_token_is_refused(new_cluster):
    cluster = new_cluster(2, secured=True)
    first, second = cluster.nodes
    old = add_token(first, "shop", write=["shop/"], expires_in=5)
    token = listed_token(second, "shop")
    assert token["expires_ms"] == token["created_ms"] + 5000
    check_end(second, old, token["expires_ms"], b"has expired")
    assert listed_token(first, "shop")["expired"] and status_with(first, old) == 401
    rotate_token(first, "shop", overlap=3600, expires_in=1000)
    new = rotate_token(second, "shop", overlap=0)
    token = listed_token(second, "shop")
    assert token["expires_ms"] == token["created_ms"] + 1000_000 and not token["expired"], token
    stop(*cluster.nodes)
    cluster.wait_ready([first.start(), second.start()])
    assert (status_with(first, old), status_with(first, new)) == (401, 200)
    assert listed_token(first, "shop") == token
    stop(*cluster.nodes)


def test_a_rotated_token_is_valid_until_the_overlap_ends(new_cluster):
    cluster = new_cluster(2, secured=True)
    with Session(cluster.nodes[0], cluster.tls, cluster.headers) as root:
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
        # The old and new strings of a rotated token have the same identity and permissions.
        for text in texts:
            headers = {**bearer(text), "Idempotency-Key": "same"}
            assert ask(second, headers, "POST", "/v1/kv/shop/n?op=incr").json()["value"] == 1
            expect_denial(ask(second, headers, "PUT", "/v1/kv/other"), 403, "forbidden")
        old = rotate_token(first, "shop", overlap=0)
        assert {status_with(node, text) for node in cluster.nodes for text in texts} == {401}

        new = rotate_token(first, "shop", overlap=5)
        token = listed_token(second, "shop")
        assert token["overlap_end_ms"] == token["created_ms"] + 5000, token
        assert "expires_ms" not in token, token
        check_end(second, old, token["overlap_end_ms"], b"has been replaced")
        assert status_with(second, new) == 200 and "overlap_end_ms" not in listed_token(
            second, "shop"
        )
        newest = rotate_token(first, "shop", overlap=3600)
        expect(root.request("DELETE", "/v1/tokens/shop"), 200)
        assert [status_with(first, text) for text in (old, new, newest)] == [401] * 3
        check_nothing_leaks(first, [*texts, old, new, newest])


@pytest.mark.tier(3)
def test_a_new_node_gets_the_tokens_from_a_snapshot(new_cluster):
    cluster = new_cluster(1, options=["--log-retain", "0"], secured=True)
    first = cluster.nodes[0]
    kept = add_token(first, "kept", read=["large/"])
    removed = add_token(first, "removed", read=[""])
    expect(first.request("DELETE", "/v1/tokens/removed"), 200)
    values = [os.urandom(MIB) for _ in range(8)]
    for number, value in enumerate(values):
        expect(first.put(f"large/{number}", value), 201)

    def groups():
        return first.request("GET", "/v1/status").json()["groups"]

    def is_cut():
        """Writes to the membership and data Raft groups to trigger log truncation, and returns
        whether their earlier entries have been deleted."""
        first.request("DELETE", "/v1/tokens/absent")
        first.put("other", b"")
        return all(group["first"] > before["applied"] for group, before in zip(groups(), written))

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


@pytest.mark.tier(3)
def test_a_node_stays_secured_after_damage_to_its_log(new_cluster):
    cluster = new_cluster(3, secured=True)
    set_aside.fill(cluster)
    node, token = cluster.nodes[0], add_token(cluster.nodes[0], "kept")
    set_aside.fail_by_check(node)
    set_aside.heals(cluster, node)
    assert status_with(node, token) == 200
    assert os.path.exists(os.path.join(node.dir, "secured"))
