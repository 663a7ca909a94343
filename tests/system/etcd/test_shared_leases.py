"""Tests the use of another token's lease, in etcd's API and in /v1."""

import contextlib
import types

import pytest

from lib.cluster import Cluster
from lib.etcd_api import DENIED, Gateway, Grpc, expect_error, prefix
from lib.secured import add_token, ask, bearer, expect, replace, stop

pytestmark = pytest.mark.needs("openssl", "py:hpack")

RIGHTS = {
    "a": {"write": ["net/", "x/"]},
    "b": {"write": ["x/", "net/", "net/b"], "read": ["secret/"]},
    "c": {"write": ["net/", "x/"]},
    "narrow": {"write": ["net/"]},
    "wide": {"write": [""]},
    "nothing": {},
}


@pytest.fixture(scope="module")
def node():
    with Cluster(1, secured=True) as cluster:
        yield cluster.nodes[0]
        stop(*cluster.nodes)


@pytest.fixture(scope="module")
def tokens(node):
    added = {name: add_token(node, name, **rights) for name, rights in RIGHTS.items()}
    return {"root": node.cluster.keys.root, **added}


@pytest.fixture
def users(node, tokens):
    with contextlib.ExitStack() as stack:
        yield types.SimpleNamespace(
            **{name: stack.enter_context(Grpc(node, token)) for name, token in tokens.items()}
        )


def grant(client):
    return client.must("grant", TTL=1000)["ID"]


def puts(*leases):
    return [{"request_put": {"key": b"net/%d" % lease, "lease": lease}} for lease in leases]


def uses_of(lease):
    return [
        ("put", {"key": b"net/k", "lease": lease}),
        ("txn", {"success": [{"request_txn": {"success": puts(lease)}}]}),
        ("lock", {"name": b"net/lock", "lease": lease}),
        ("campaign", {"name": b"net/election", "lease": lease}),
        ("keepalive", {"ID": lease}),
        ("timetolive", {"ID": lease, "keys": True}),
        ("revoke", {"ID": lease}),
    ]


def test_flannel_sees_the_subnets_of_nodes_with_other_names(users):
    """Each node registers a subnet, and asks for the TTL of each listed or watched subnet."""
    subnets = prefix(b"net/subnets/")
    watch = users.a.watch(**subnets)
    for number, client in enumerate((users.a, users.narrow, users.root)):
        rows = client.must("range", **subnets).get("kvs", [])
        assert len(rows) == number
        assert all(client.must("timetolive", ID=row["lease"])["TTL"] > 0 for row in rows)

        key = b"net/subnets/10.5.%d.0-24" % number
        assert client.must(
            "txn",
            compare=[{"key": key, "target": "VERSION", "version": 0}],
            success=[{"request_put": {"key": key, "lease": grant(client)}}],
        )["succeeded"]
        [event] = watch.read()["events"]
        for reader in (users.a, users.nothing):
            response = reader.must("timetolive", ID=event["kv"]["lease"])
            assert response["grantedTTL"] == 1000 and "keys" not in response


@pytest.mark.parametrize("protocol", [Grpc, Gateway])
def test_only_equal_write_rights_share_a_lease(node, tokens, users, protocol):
    for owner, name in ("a", "narrow"), ("a", "wide"), ("narrow", "a"), ("root", "wide"):
        lease = grant(getattr(users, owner))
        with protocol(node, tokens[name]) as client:
            assert {"ID": lease} not in client.must("leases").get("leases", [])
            for call, request in uses_of(lease):
                expect_error(client.call(call, **request), DENIED)

    lease = grant(users.a)
    expect_error(users.nothing.call("timetolive", ID=lease, keys=True), DENIED)
    with protocol(node, tokens["b"]) as client:
        assert {"ID": lease} in client.must("leases")["leases"]
        responses = {call: client.must(call, **request) for call, request in uses_of(lease)}
    assert responses["keepalive"]["TTL"] == 1000 and len(responses["timetolive"]["keys"]) == 4
    assert users.a.must("timetolive", ID=lease)["TTL"] == -1


def test_one_request_uses_leases_of_several_owners(users):
    shared, foreign = [grant(users.c), grant(users.a), grant(users.b)], grant(users.wide)
    revision = users.a.must("range", key=b"x/")["header"]["revision"]
    expect_error(users.a.call("txn", success=puts(*shared, foreign)), DENIED)
    assert users.a.must("txn", success=puts(*shared))["header"]["revision"] == revision + 1

    stream = users.a.open("keepalive", *({"ID": lease} for lease in (*shared, 1, foreign)))
    for lease in (*shared, 1):
        response = stream.read()
        assert (response["ID"], response.get("TTL")) == (lease, 1000 if lease != 1 else None)
    expect_error(stream.read(), DENIED)


def test_the_current_rights_of_the_owner_decide(node, tokens, users):
    with Grpc(node, add_token(node, "owner", write=["x/"])) as owner:
        lease = grant(owner)

    def increment(key):
        headers = {**bearer(tokens["narrow"]), "Idempotency-Key": key}
        body = {"then": [{"op": "incr", "key": "net/count", "lease": str(lease)}]}
        return ask(node, headers, "POST", "/v1/txn", body).status

    assert increment("early") == 403
    expect(node.request("DELETE", "/v1/tokens/owner"), 200)
    add_token(node, "owner", **RIGHTS["narrow"])
    assert [increment(key) for key in ("early", "shared", "shared")] == [403, 200, 200]
    stream = users.narrow.open("keepalive", {"ID": lease})
    assert stream.read()["TTL"] == 1000

    expect(node.request("DELETE", "/v1/tokens/owner"), 200)
    assert [increment(key) for key in ("shared", "late")] == [200, 403]
    assert node.request("GET", "/v1/kv/net/count").body == b"1"
    stream.send({"ID": lease})
    expect_error(stream.read(), DENIED)


def test_a_lease_reveals_only_readable_keys(node, tokens, users):
    lease = grant(users.a)
    users.root.must("put", key=b"secret/k", lease=lease)
    expect_error(users.a.call("timetolive", ID=lease, keys=True), DENIED)
    assert users.b.must("timetolive", ID=lease, keys=True)["keys"] == [b"secret/k"]

    def show(name, query=""):
        return ask(node, bearer(tokens[name]), "GET", f"/v1/leases/{lease}{query}")

    assert show("b", "?after=net/").json()["keys"] == [{"key": "secret/k"}]
    assert list(show("nothing", "?ttl_only").json()) == ["lease", "ttl", "remaining"]
    for name in "a", "wide", "nothing":
        for query in "", "?after=secret/j", "?after=secret/l":
            expect(show(name, query), 403)


def test_a_node_without_a_replica_serves_a_partner(new_cluster):
    nodes = new_cluster(4, ["--shards", "2"], secured=True).nodes
    owner, partner = (bearer(add_token(nodes[0], name, **RIGHTS[name])) for name in "ab")
    for granting, using in zip(nodes, reversed(nodes)):
        lease = expect(ask(granting, owner, "POST", "/v1/leases?ttl=99&tag=t"), 201).json()["lease"]
        expect(ask(using, partner, "PUT", f"/v1/kv/x/%7Bt%7D?lease={lease}"), 201)
        path = f"/v1/leases/{lease}"
        assert ask(using, partner, "POST", path).json()["ttl"] == 99
        assert ask(using, partner, "GET", path).json()["keys"] == [{"key": "x/{t}"}]
        assert ask(using, partner, "DELETE", path).json()["deleted"] == 1


def test_a_revocation_needs_the_right_to_every_key(node, tokens, users):
    lease = grant(users.a)
    for first in range(0, 1100, 100):  # The foreign key is on the second page.
        keys = [b"net/many/%d" % number for number in range(first, first + 100)]
        users.a.must("txn", success=[{"request_put": {"key": key, "lease": lease}} for key in keys])
    users.root.must("put", key=b"secret/last", lease=lease)

    for name in "ab":
        expect_error(getattr(users, name).call("revoke", ID=lease), DENIED)
        expect(ask(node, bearer(tokens[name]), "DELETE", f"/v1/leases/{lease}"), 403)
    assert users.a.must("keepalive", ID=lease)["TTL"] == 1000
    assert users.root.must("delete", key=b"secret/last")["deleted"] == 1
    users.a.must("revoke", ID=lease)


def start_half_open(new_cluster, count, *options):
    """Returns nodes that also admit callers without a token, whose leases have no owner."""
    cluster = new_cluster(count, list(options), secured=True, start=False)
    replace(cluster.keys.secret_file, cluster.keys.secret, "open")
    cluster.wait_ready([node.start() for node in cluster.nodes])
    return cluster.nodes


@pytest.mark.parametrize("protocol", [Grpc, Gateway])
def test_the_keys_protect_a_lease_without_an_owner(new_cluster, protocol):
    [node] = start_half_open(new_cluster, 1)
    token = add_token(node, "narrow", **RIGHTS["narrow"])
    with Grpc(node) as anonymous, protocol(node, token) as client:
        for lease, key in enumerate((b"pg/a", b"net/a", b"pg/b", b"net/b"), 1):
            anonymous.must("grant", ID=lease, TTL=1000)
            anonymous.must("put", key=key, lease=lease)

        for call, request in *uses_of(1), ("txn", {"success": puts(2), "failure": puts(4, 3)}):
            expect_error(client.call(call, **request), DENIED)
        assert client.must("leases")["leases"] == [{"ID": 2}, {"ID": 4}]
        stream = client.open("keepalive", *({"ID": lease} for lease in (4, 0, 9, 2, 3)))
        assert [stream.read().get("TTL") for _ in range(4)] == [1000, None, None, 1000]
        expect_error(stream.read(), DENIED)

        for call, request in uses_of(2):
            client.must(call, **request)
        assert anonymous.must("range", **prefix(b"pg/"))["count"] == 2


def test_nodes_with_and_without_a_replica_check_the_keys_of_a_lease(new_cluster):
    nodes = start_half_open(new_cluster, 4, "--shards", "2")
    token = bearer(add_token(nodes[0], "narrow", **RIGHTS["narrow"]))
    for node, other in zip(nodes, reversed(nodes)):
        lease = expect(ask(other, {}, "POST", "/v1/leases?ttl=999&tag=t"), 201).json()["lease"]
        uses = [
            ("PUT", f"/v1/kv/net/%7Bt%7D?lease={lease}"),
            ("POST", "/v1/txn", {"then": [{"op": "incr", "key": "net/{t}n", "lease": lease}]}),
            ("POST", f"/v1/leases/{lease}"),
            ("DELETE", f"/v1/leases/{lease}"),
        ]
        expect(ask(other, {}, "PUT", f"/v1/kv/pg/%7Bt%7D?lease={lease}"), 201)
        assert [ask(node, token, *use).status for use in uses] == [403] * 4
        assert ask(other, {}, "DELETE", "/v1/kv/pg/%7Bt%7D").status < 300
        assert [ask(node, token, *use).status for use in uses] == [201, 200, 200, 200]
