"""Tests changes of a token's rights, and the rights on the releases and hosts of a prefix."""

import json
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, Fake, run_trilith
from lib.etcd_api import Grpc, expect_error, prefix
from lib.secured import (
    Session,
    add_token,
    ask,
    bearer,
    expect,
    head,
    listed_token,
    read_to_end,
    requests_for,
    wait_logged,
)

pytestmark = pytest.mark.needs("py:hpack")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2, secured=True) as cluster:
        yield cluster


def token(cluster, *words, code=0):
    root = "--secret-file", cluster.keys.secret_file
    done = run_trilith(cluster.nodes[:1], *root, "token", *words, text=True)
    assert done.returncode == code, done
    return done


def put_status(node, text, key):
    return ask(node, bearer(text), "PUT", f"/v1/kv/{key}", b"1").status


def test_every_api_applies_a_right_to_the_releases_and_hosts(cluster):
    node = cluster.nodes[0]
    text = add_token(node, "team", write=["team/"])
    with Session(node, cluster.tls, bearer(text)) as session, Grpc(node, text) as grpc:
        for folder in (".trilith/releases/", ".trilith/hosts/"):
            for key, is_allowed in ((folder + "team/", True), (folder + "team", False)):
                reads, writes = requests_for(quote(key, safe=""))
                for request in (
                    # /kvs has no such keys.
                    *(each for each in reads + writes if not each[1].startswith("/kvs")),
                    ("GET", f"/v1/kv?prefix={key}"),
                    ("GET", f"/v1/versions?prefix={key}"),
                    (
                        "POST",
                        "/v1/versions",
                        {"items": [{"key": name, "revision": 1} for name in (key, "team/")]},
                    ),
                    ("POST", "/v1/txn", {"then": [{"op": "delete", "key": key}]}),
                    ("DELETE", f"/v1/kv?prefix={key}"),
                ):
                    status = session.request(*request).status
                    assert status in ((200, 201, 204, 404) if is_allowed else (403,)), request

            own = f"{folder}team/".encode()
            stream = grpc.watch(**prefix(own))
            grpc.must("put", key=own + b"a")
            assert stream.read()["events"][0]["kv"]["key"] == own + b"a"
            grpc.must("range", **prefix(own))
            expect_error(grpc.call("range", **prefix(folder.encode())), 7)


def test_set_adds_rights_and_keeps_the_rest_of_the_token(cluster):
    first, second = cluster.nodes
    old = add_token(first, "hosts", read=["cfg/web/"], backup=True, expires_in=3600)
    new = token(cluster, "rotate", "hosts", "--overlap", "1h").stdout.strip()
    listed = listed_token(first, "hosts")
    assert put_status(second, old, ".trilith/hosts/cfg/web/a") == 403

    assert token(cluster, "set", "hosts", "--report", "cfg/web/").stdout.splitlines() == [
        'Before: backup, read "cfg/web/"',
        'After:  backup, read "cfg/web/", write ".trilith/hosts/cfg/web/"',
    ]
    assert listed_token(second, "hosts") == listed | {"write": [".trilith/hosts/cfg/web/"]}
    assert [put_status(second, text, ".trilith/hosts/cfg/web/a") for text in (old, new)] == [
        201,
        200,
    ]
    for key in ("cfg/web/a", ".trilith/releases/cfg/web/", ".trilith/hosts/cfg/a"):
        assert put_status(second, new, key) == 403
    wait_logged(first, "name=root method=POST path=/v1/tokens/hosts/rights status=200 target=hosts")

    assert "--replace" in token(cluster, "set", "hosts", "--read", "cfg/web/").stderr
    token(cluster, "add", "reporter", "--report", "cfg/")
    assert listed_token(first, "reporter")["write"] == [".trilith/hosts/cfg/"]


def test_replace_ends_only_the_watches_that_lose_their_right(cluster):
    first, second = cluster.nodes
    text = add_token(first, "wide", admin=True)
    with Session(second, cluster.tls) as watcher, Grpc(second, text) as grpc:
        lines = f"Authorization: Bearer {text}", "Connection: close"
        watcher.sock.sendall(head("GET", "/v1/watch?prefix=lost/", *lines))
        assert watcher.sock.recv(12) == b"HTTP/1.1 200"
        lost, kept = grpc.watch(key=b"lost/a"), grpc.watch(key=b"kept/a")

        done = token(cluster, "set", "wide", "--replace", "--read", "kept/", "-o", "json")
        none = {"read": [], "write": [], "admin": False, "backup": False, "roles": []}
        before, after = none | {"admin": True}, none | {"read": ["kept/"]}
        assert json.loads(done.stdout) == dict(name="wide", before=before, after=after, lagging=[])

        expect(first.put("lost/a", "secret"), 201)
        expect(first.put("kept/a", "1"), 201)
        rest = read_to_end(watcher.sock)
        assert b"forbidden" in rest and b"secret" not in rest
        expect_error(lost.read(), 7)
        assert kept.read()["events"][0]["kv"]["value"] == b"1"


def test_replace_keeps_the_roles(cluster):
    node = cluster.nodes[0]
    for path, fields in (
        ("role/add", {"name": "team"}),
        ("user/add", {"name": "ann", "password": "p"}),
        ("user/grant", {"user": "ann", "role": "team"}),
    ):
        expect(node.request("POST", f"/v3/auth/{path}", json.dumps(fields)), 200)
    done = token(cluster, "set", "ann", "--replace", "--read-all")
    assert 'After:  read "", role "team"' in done.stdout and "keeps its roles" in done.stderr
    expect(node.request("POST", "/v3/auth/authenticate", '{"name":"ann","password":"p"}'), 200)


def test_a_refused_change_leaves_the_rights_alone(cluster):
    node = cluster.nodes[0]
    text = add_token(node, "a/rights", read=[str(number) for number in range(31)])
    listed, path = listed_token(node, "a/rights"), "/v1/tokens/a%2Frights/rights"
    for body in (b"", [], {"reads": ["a"]}, {"read": "a"}, {"read": [""]}, {"expires_in": 1}):
        for method in ("POST", "PUT"):
            expect(ask(node, cluster.headers, method, path, body), 400, "bad_request")
    expect(ask(node, cluster.headers, "POST", path, {"admin": False}), 400, "bad_request")
    expect(ask(node, cluster.headers, "GET", path), 405)
    expect(ask(node, bearer(text), "POST", path, {"admin": True}), 403, "forbidden")

    for words, code, message in (
        (["a/rights", "--admin", "--read", "x", "--read", "y"], 1, "more than 32"),
        (["a/rights"], 2, "is missing"),
        (["a/rights", "--report", ""], 2, "--report is empty"),
        (["a/rights", "--expires", "1h"], 2, "does not take"),
        (["root", "--replace"], 1, "derived from the secret"),
        (["absent", "--admin"], 3, "no token has this name"),
    ):
        assert message in token(cluster, "set", *words, code=code).stderr
    assert listed_token(node, "a/rights") == listed


@pytest.mark.parametrize("words, code", [([], 0), (["--replace"], 5)])
def test_a_lagging_member_fails_only_a_replacement(words, code):
    node = Fake(lambda *_: {"before": {}, "after": {"read": ["a"]}, "lagging": ["db2:8080"]})
    done = run_trilith([node], "token", "set", "shop", "--read", "a", *words, text=True)
    node.close()
    assert done.returncode == code and "earlier rights until they catch up: db2" in done.stderr
