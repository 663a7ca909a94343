"""Tests `trilith read-only`: what every API refuses, what continues, and what the state survives."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib import backups
from lib.cluster import Cluster, run_trilith, wait_for
from lib.etcd_api import PRECONDITION, Gateway, Grpc, expect_error
from lib.secured import add_token, ask, bearer, expect, requests_for
from lib.watches import Watch

LAYOUTS = {"single": [], "sharded": ["--shards", "1"]}
MESSAGE = 'moving to "db4" \u2013 50% done'
KEYS = [f"key{number}" for number in range(12)]


@pytest.fixture(scope="module", params=LAYOUTS.values(), ids=LAYOUTS)
def shared(request):
    with Cluster(3, request.param) as cluster:
        yield cluster


@pytest.fixture
def nodes(shared):
    yield shared.nodes
    turn_off(shared.nodes)


def turn_on(nodes, *words):
    backups.expect(0, "read-only", nodes, "read-only", "on", "--message", MESSAGE, *words)


def turn_off(nodes):
    backups.expect(0, "accepts writes", nodes, "read-only", "off")


def expect_refusal(response):
    assert response.status == 409 and response.is_not_executed, response
    assert json.dumps(MESSAGE, ensure_ascii=False)[1:-1].encode() in response.body, response


def transaction(op, **fields):
    return json.dumps({"then": [{"op": op, "key": key, **fields} for key in KEYS]})


def test_every_api_refuses_writes_and_serves_reads(nodes):
    expect(nodes[0].put("key", '["a"]', {"Content-Type": "application/json"}), 201)
    turn_on(nodes)
    reads, writes = requests_for("key")
    for node in nodes:
        for method, path, *more in writes:
            expect_refusal(
                ask(node, more[1] if more[1:] else {}, method, path, *more[:1], tls=None)
            )
        for method, path, body in (
            ("POST", "/v1/txn", transaction("put", value="1")),
            ("POST", "/v1/kv/key?op=touch&ttl=100", None),
            ("DELETE", "/v1/kv?prefix=k", None),
            ("POST", "/v1/leases?ttl=100&tag=a", None),
        ):
            expect_refusal(node.request(method, path, body))
        for request in reads:
            expect(node.request(*request), 200)
        expect(node.request("POST", "/v1/txn", transaction("get")), 200)

    backups.expect(1, MESSAGE, nodes, "put", "key", "other")
    backups.expect(1, MESSAGE, nodes, "lock", "name", "--", "true")
    backups.expect(0, '"key"', nodes, "export", "-")
    backups.expect(0, "Saved", nodes, "backup", "/dev/null")
    turn_off(nodes)
    assert nodes[1].get("key").json() == ["a"]
    expect(nodes[2].request("DELETE", "/v1/kv/key"), 200)


@pytest.mark.parametrize("kind", [Gateway, Grpc])
def test_clients_of_etcd_get_the_message(new_cluster, kind):
    [node] = new_cluster(1).nodes
    with kind(node) as client:
        lease = client.must("grant", TTL=100)["ID"]
        turn_on([node])
        for name, request in (
            ("put", {"key": b"key"}),
            ("delete", {"key": b"key"}),
            ("txn", {"success": [{"request_put": {"key": b"key"}}]}),
            ("grant", {"TTL": 100}),
            ("lock", {"name": b"lock", "lease": lease}),
            ("campaign", {"name": b"election", "lease": lease}),
        ):
            expect_error(client.call(name, **request), PRECONDITION, 'moving to "db4"')
        client.must("txn", success=[{"request_range": {"key": b"key"}}])
        client.must("revoke", ID=lease)


def test_renewals_revocations_expiry_and_watches_continue(nodes):
    node = nodes[1]
    lease = expect(node.request("POST", "/v1/leases?ttl=100&tag=a"), 201).json()["lease"]
    expect(node.put(f"lock/%7Ba%7D?lease={lease}", "held"), 201)
    expect(node.put("lock/timed?ttl=100", "held"), 201)
    turn_on(nodes)

    with Watch(node, "prefix=lock/") as watch:
        backups.expect(0, "", nodes, "lease", "renew", str(lease))
        backups.expect(0, "", nodes, "lease", "revoke", str(lease))
        assert [event["op"] for event in watch.events()] == ["delete"]
        expect(node.request("POST", "/v1/kv/lock/timed?op=touch&ttl=1"), 200)
        wait_for(lambda: node.get("lock/timed").status == 404, 30, "the expiry")


def test_a_retry_gets_its_recorded_result(nodes):
    def send(name, path, body=None):
        return nodes[1].request("POST", path, body, {"Idempotency-Key": name})

    requests = {"one": ["/v1/kv/count?op=incr"], "many": ["/v1/txn", transaction("incr")]}
    for name, request in requests.items():
        expect(send(name, *request), 200)
    turn_on(nodes)
    for name, request in requests.items():
        again = send(name, *request)
        assert (again.status, again.headers["Trilith-Replayed"]) == (200, "true")
        expect_refusal(send(f"{name}-later", *request))

    # A refusal is not recorded, so the same request can be executed afterwards.
    turn_off(nodes)
    assert send("one-later", *requests["one"]).json()["value"] == 2
    expect(nodes[0].request("POST", "/v1/txn", transaction("delete")), 200)


def test_no_acknowledged_write_follows_the_command(nodes):
    def count_writes(number):
        """Increments one key, or all keys in one transaction, until it is refused."""
        request = ("/v1/kv/key0?op=incr",) if number < 2 else ("/v1/txn", transaction("incr"))
        count, deadline = 0, time.monotonic() + 60
        while (response := nodes[number].request("POST", *request)).status != 409:
            assert response.status == 200 and time.monotonic() < deadline, response
            count += 1
        return count

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(count_writes, number) for number in range(3)]
        wait_for(lambda: nodes[0].get(KEYS[-1]).status == 200, 30, "a write")
        turn_on(nodes)
        rows = {row["key"]: int(row["value"]) for row in nodes[0].rows("key")}
    counts = [writer.result() for writer in writers]
    assert rows == {**dict.fromkeys(KEYS, counts[2]), "key0": sum(counts)}


def test_the_state_is_shown_survives_a_crash_and_is_not_restored(shared, nodes, tmp_path):
    expect(nodes[0].put("kept", "1"), 201)
    turn_on(nodes)
    backups.kill_all(shared)
    shared.wait_ready([node.start() for node in nodes])
    expect_refusal(nodes[2].put("kept", "2"))
    assert f"is read-only: {MESSAGE}" in run_trilith(nodes, "status", text=True).stdout
    status = json.loads(backups.expect(5, "", nodes, "-o", "json", "status").stdout)
    assert status["read_only"]["message"] == MESSAGE
    assert any(on for name, on in nodes[2].metrics().items() if "_read_only{" in name)

    backups.expect(0, "Saved", nodes, "backup", tmp_path / "backup")
    with Cluster(1, shared.options) as target:
        backups.expect(0, "Restored", target.nodes, "restore", tmp_path / "backup")
        expect(target.nodes[0].put("kept", "2"), 200)


def test_a_request_without_a_quorum_has_an_unknown_outcome(new_cluster):
    cluster = new_cluster(2, ["--election-timeout", "2s"])
    leader, [follower] = cluster.leader(), cluster.followers()
    follower.pause()
    backups.expect(6, "repeat the command", [leader], "read-only", "on", "--timeout", "1s")


def test_a_cluster_that_awaits_a_restore_stays_writable():
    with backups.restore_target(1) as target:
        backups.expect(5, "restor", target.nodes, "read-only", "on", "--timeout", "1s")


def test_only_an_administrator_changes_the_state_with_a_plain_message(new_cluster):
    [node] = new_cluster(1, secured=True).nodes
    writer = bearer(add_token(node, "writer", write=["k"]))
    path = "/v1/cluster/read-only"
    expect(node.request("POST", path, '{"read_only":true}', writer), 403)
    for body in (
        {},
        {"read_only": "yes"},
        {"read_only": False, "message": "why"},
        *({"read_only": True, "message": text} for text in ("a\nb", "\u202e", "x" * 201, 5)),
    ):
        expect(node.request("POST", path, json.dumps(body)), 400)
    expect(node.put("k", "1", writer), 201)

    expect(node.request("POST", path, '{"read_only":true}'), 200)
    expect(node.put("k", "2", writer), 409, "read_only")
    add_token(node, "reader", read=["k"])
