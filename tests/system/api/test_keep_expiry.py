"""Tests puts that keep the expiry of their key, and the revision 0 as a condition."""

import json

import pytest

from lib.cluster import Cluster, wait_for
from lib.secured import add_token

MIB = 1024 * 1024


@pytest.fixture(scope="module")
def cluster():
    """Two shards, so that some nodes do not store a given key."""
    with Cluster(4, ["--shards", "2", "--max-value-size", "2MiB"]) as cluster:
        yield cluster


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def keep(node, key, value="new", headers=None, query=""):
    return node.put(f"{key}?keep_expiry=1{query}", value, headers)


def keeping(key, **more):
    return {"op": "put", "key": key, "value": "new", "keep_expiry": True, **more}


def txn(node, **lists):
    return node.request("POST", "/v1/txn", json.dumps(lists))


def error_of(response, *names):
    return response.status, *(response.json()["error"][name] for name in names or ["code"])


def test_revision_of_a_412_can_be_sent_back(node):
    revision = 1
    for _ in range(2):
        refused = node.put("swapped", "v", {"If-Match": f'"{revision}"'})
        assert refused.status == 412
        revision = refused.json()["error"]["revision"]
        assert node.put("swapped", "v", {"If-Match": f'"{revision}"'}).status in (200, 201)


def test_key_expires_although_it_is_updated(node):
    def has_expired():
        response = keep(node, "session")
        assert response.status in (200, 404), response
        return response.status == 404

    assert node.put("session?ttl=1", "old").status == 201
    wait_for(has_expired, 60, "the expiry")
    assert node.get("session").status == 404


def test_response_is_that_of_a_put_on_every_node(cluster):
    cluster.nodes[0].put("timed?ttl=600", "old")
    for version, node in enumerate(cluster.nodes, 2):
        headers = {"Content-Type": "application/json", "Idempotency-Key": f"timed-{version}"}
        written = keep(node, "timed", "[1]", headers)
        read = node.get("timed")
        assert written.status == 200 and written.headers["ETag"] == read.headers["ETag"]
        assert written.json() == {
            "key": "timed",
            "revision": read.revision,
            "version": version,
            "replaced": True,
        }
        assert (read.body, read.headers["Content-Type"]) == (b"[1]", "application/json")
        assert "Trilith-TTL" in read.headers

        again = keep(cluster.nodes[0], "timed", "[1]", headers)
        assert again.body == written.body and again.headers["Trilith-Replayed"] == "true"
        assert error_of(node.put("timed", "[1]", headers)) == (409, "idempotency_key_reused")


def test_failed_condition_reports_the_revision_also_in_a_retry(cluster, node):
    for condition in '"1"', "*":
        assert error_of(keep(node, "large", "", {"If-Match": condition}), "revision") == (412, 0)
    revision = node.put("large?ttl=600", "x" * 5000).json()["revision"]
    for each in cluster.nodes:
        refused = keep(each, "large", "", {"If-Match": '"1"', "Idempotency-Key": "large"})
        assert error_of(refused, "revision") == (412, revision)
        assert refused.headers["ETag"] == f'"{revision}"'
    for condition in f'"{revision}"', "*":
        assert keep(node, "large", "", {"If-Match": condition}).status == 200


def test_contradictions_are_refused(node):
    node.put("plain", "old")
    for refused in (
        keep(node, "plain", query="&ttl=5"),
        keep(node, "plain", headers={"If-None-Match": "*"}),
        keep(node, "plain", headers={"If-Match": '"0"'}),
        node.put("plain?keep_expiry=yes", "new"),
        node.request("POST", "/v1/kv/plain?op=append&keep_expiry=1", "new"),
        txn(node, then=[keeping("plain", ttl=5)]),
        txn(node, then=[keeping("plain", lease="5")]),
        txn(node, then=[keeping("plain", op="append")]),
    ):
        assert error_of(refused) == (400, "bad_request")
        assert "keep_expiry" in refused.json()["error"]["message"]
    assert error_of(keep(node, "plain", "x" * 2 * MIB)) == (413, "value_too_large")
    assert node.get("plain").body == b"old"

    assert keep(node, "plain", "x" * (2 * MIB - 100)).status == 200
    assert "Trilith-TTL" not in node.get("plain").headers
    assert node.put("fresh?keep_expiry=0&ttl=5", "").status == 201


def test_transaction_keeps_an_expiry_only_within_a_tablet(node):
    node.put("{stone}a?ttl=600", "old")
    failed = txn(node, then=[keeping("{stone}a"), keeping("{stone}b")])
    assert error_of(failed, "code", "branch", "operation") == (404, "not_found", "then", 1)
    # The key "a" is in tablet 22, and the tag is in tablet 10.
    across = {"if": [{"key": "a", "exists": False}], "else": [keeping("{stone}a")]}
    assert error_of(txn(node, **across)) == (400, "sharded")
    assert node.get("{stone}a").body == b"old"

    assert (
        txn(
            node, then=[keeping("{stone}a"), keeping("{stone}b", keep_expiry=False, ttl=600)]
        ).status
        == 200
    )
    read = node.get("{stone}a")
    assert read.body == b"new" and "Trilith-TTL" in read.headers


def test_put_needs_the_right_to_the_key_but_not_to_its_lease():
    with Cluster(1, secured=True) as cluster:
        node = cluster.nodes[0]
        app = {"Authorization": f"Bearer {add_token(node, 'app', write=['app/'], read=['other'])}"}
        lease = node.request("POST", "/v1/leases?ttl=600").json()["lease"]
        for key in "app/k", "other":
            node.put(f"{key}?lease={lease}", "old")
        assert node.put(f"app/k?lease={lease}", "new", app).status == 403
        assert keep(node, "other", headers=app).status == 403
        assert error_of(keep(node, "app/k", query=f"&lease={lease}")) == (400, "bad_request")

        assert keep(node, "app/k", headers=app).status == 200
        assert node.get("app/k").headers["Trilith-Lease"] == lease
        assert node.request("DELETE", f"/v1/leases/{lease}").json()["deleted"] == 2
