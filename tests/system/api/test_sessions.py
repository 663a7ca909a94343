"""Tests sessions (Trilith-Sequence) and the limit of idempotency records, with and without shards.

A cluster has few records to spare, so the tests share the session `s`, with rising sequences.
"""

import json
import os

import pytest

from lib.cluster import Cluster, run_trilith, wait_for

pytestmark = pytest.mark.tier(1)

RECORDS = 128
SHARDS = ["--shards", "1"]
LAST_SEQUENCE = 1000
STALE = (409, "stale_sequence", "unknown")
COPIED = (409, "session_copied", "not_executed")


@pytest.fixture(scope="module", params=[False, True], ids=["unsharded", "with_shards"])
def has_shards(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(has_shards):
    with Cluster(3, ["--idempotency-records", str(RECORDS), *SHARDS * has_shards]) as cluster:
        yield cluster


def write(node, key, sequence, method="POST", path="/v1/kv/count?op=incr", body=None, nonce=None):
    headers = {"Idempotency-Key": key} if key else {}
    if sequence is not None:
        headers["Trilith-Sequence"] = str(sequence)
    if nonce is not None:
        headers["Trilith-Nonce"] = str(nonce)
    return node.request(method, path, body, headers)


def error_of(response):
    return response.status, response.json()["error"]["code"], response.json()["error"]["outcome"]


def put_plain(node, number):
    """Writes with an Idempotency-Key that has no sequence."""
    return write(node, f"plain-{number}", None, "PUT", "/v1/kv/count", "10")


def test_a_sequence_is_executed_once_on_any_node(cluster):
    a, b, c = cluster.nodes
    first = write(a, "s", 1)
    assert first.json()["value"] == 1, first
    assert write(b, "s", 2).json()["value"] == 2
    assert write(c, "s", 2).json()["value"] == 2

    assert error_of(write(a, "s", 1)) == STALE
    assert error_of(write(a, "s", None)) == (409, "idempotency_key_reused", "not_executed")
    different = write(a, "s", 2, path="/v1/kv/count?op=incr&by=2")
    assert error_of(different)[1] == "idempotency_key_reused"


@pytest.mark.parametrize(
    "key, sequence",
    [("s", 0), ("s", -1), ("s", "x"), ("s", ""), ("s", 2**63), ("s", 2**64 + 3), (None, 1)],
)
def test_an_invalid_sequence_is_refused(cluster, key, sequence):
    assert error_of(write(cluster.nodes[0], key, sequence)) == (400, "bad_request", "not_executed")


def test_transactions_and_range_deletions_are_executed_once(cluster):
    a, b, c = cluster.nodes
    txn = json.dumps({"then": [{"op": "incr", "key": "range/a"}]})
    for sequence, value in ((1, 1), (1, 1), (2, 2)):
        response = write(b, "t", sequence, path="/v1/txn", body=txn)
        assert response.json()["results"][0]["value"] == value
    assert error_of(write(b, "t", 1, path="/v1/txn", body=txn)) == STALE

    for sequence in (3, 3, 4):
        assert write(c, "t", sequence, "DELETE", "/v1/kv?prefix=range/").json()["deleted"] == 1
        a.put("range/a", "1")


def test_a_stale_range_deletion_deletes_nothing(cluster):
    a, b, _ = cluster.nodes
    # Eight keys are enough to reach several Raft groups of a sharded cluster.
    for number in range(8):
        assert write(a, f"r{number}", 2, "PUT", f"/v1/kv/late/{number}", "new").status == 201
        late = write(b, f"r{number}", 1, "DELETE", f"/v1/kv?prefix=late/{number}")
        assert error_of(late)[1] == "stale_sequence"
        assert a.get(f"late/{number}").body == b"new"


@pytest.mark.parametrize("sequence, nonce", [(1, 0), (1, "x"), (1, ""), (1, 2**63), (None, 1)])
def test_an_invalid_nonce_is_refused(cluster, sequence, nonce):
    assert write(cluster.nodes[0], "s", sequence, nonce=nonce).status == 400


def test_the_transaction_of_a_copy_is_refused_on_any_node(cluster):
    keys = ("a", "stone")  # in different tablets
    txn = json.dumps({"then": [{"op": "incr", "key": key} for key in keys]})
    assert write(cluster.nodes[0], "t", 5, path="/v1/txn", body=txn, nonce=1).status == 200
    for node in cluster.nodes:
        assert error_of(write(node, "t", 5, path="/v1/txn", body=txn, nonce=2)) == COPIED
        retry = write(node, "t", 5, path="/v1/txn", body=txn, nonce=1)
        assert [result["value"] for result in retry.json()["results"]] == [1, 1]
        assert [node.get(key).body for key in keys] == [b"1", b"1"]


def test_a_copy_may_not_repeat_a_range_deletion_that_has_begun(cluster, has_shards):
    node = cluster.nodes[0]
    node.put("stone", "1")  # in an earlier tablet than a
    assert write(node, "t", 6, "PUT", "/v1/kv/a", "1", nonce=1).status < 300
    deletion = write(node, "t", 6, "DELETE", "/v1/kv?prefix=stone", nonce=2)
    assert (error_of(deletion), node.get("stone").status) == (
        (STALE, 404) if has_shards else (COPIED, 200)
    )


def test_a_session_survives_sigkill_of_all_nodes(cluster):
    assert write(cluster.nodes[1], "s", 3).status == 200
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()

    assert write(cluster.nodes[0], "s", 3).headers["Trilith-Replayed"] == "true"
    run_trilith(cluster.nodes, "scrub", check=True)


@pytest.fixture(scope="module")
def flood(cluster):
    """The responses to as many plain keys as the cluster has records."""
    assert write(cluster.nodes[0], "s", 4).status == 200
    return [put_plain(cluster.nodes[0], number) for number in range(RECORDS)]


def test_a_flood_of_plain_keys_is_refused_while_sessions_continue(cluster, flood):
    node, other, _ = cluster.nodes
    assert [response.status for response in flood].count(429) == RECORDS // 8
    assert error_of(flood[-1]) == (429, "too_many_idempotency_keys", "not_executed")

    assert write(node, "new", 1).json()["value"] == 11
    for sequence in range(5, 5 + RECORDS):
        assert write(node, "s", sequence).status == 200

    # The read waits until this node has applied the writes.
    assert node.get("count").status == 200
    metrics = node.metrics()
    assert metrics["trilith_idempotency_refusals_total"] == RECORDS // 8
    records = [v for k, v in metrics.items() if k.startswith("trilith_idempotency_records")]
    assert max(records) > RECORDS * 7 // 8
    wait_for(
        lambda: b"idempotency_limit" in other.request("GET", "/v1/events").body, 20, "the event"
    )
    wait_for(lambda: "event=idempotency_limit" in node.log_text(), 20, "the line in the log")


@pytest.fixture(scope="module")
def backup(cluster, flood):
    assert write(cluster.nodes[0], "s", LAST_SEQUENCE, nonce=1).status == 200
    path = os.path.join(cluster.dir, "backup")
    run_trilith(cluster.nodes, "backup", path, check=True)
    return path


@pytest.mark.parametrize("is_same_kind", [True, False], ids=["same_kind", "other_kind"])
def test_a_restore_keeps_the_records_only_in_the_same_kind_of_cluster(
    new_cluster, has_shards, backup, is_same_kind
):
    target = new_cluster(2, SHARDS) if has_shards == is_same_kind else new_cluster(1)
    node = target.nodes[0]
    run_trilith(target.nodes, "restore", backup, check=True)

    value = int(node.get("count").body)
    if is_same_kind:
        assert error_of(write(node, "s", LAST_SEQUENCE, nonce=2)) == COPIED
    assert write(node, "s", LAST_SEQUENCE).json()["value"] == (value if is_same_kind else value + 1)
    assert ("Trilith-Replayed" in put_plain(node, 0).headers) == is_same_kind
    run_trilith(target.nodes, "scrub", check=True)
