"""Tests sessions (Trilith-Sequence) and the limit of idempotency records, with and without shards.

- A session executes each sequence once, on any node, for every kind of write, and also after kill -9 of all nodes.
- A flood of plain keys is refused, which the metrics, the log and the events show, while sessions continue.
- A restore into the same kind of cluster keeps the records, and a restore into the other kind succeeds without them.
"""

import json
import os

from lib.cluster import Cluster, run_trilith, wait_for

RECORDS = 128
SHARDS = ["--shards", "1"]


def write(node, key, sequence, method="POST", path="/v1/kv/count?op=incr", body=None):
    headers = {"Idempotency-Key": key} if key else {}
    if sequence is not None:
        headers["Trilith-Sequence"] = str(sequence)
    return node.request(method, path, body, headers)


def error_of(response):
    return response.status, response.json()["error"]["code"], response.json()["error"]["outcome"]


def check_sequences(cluster):
    a, b, c = cluster.nodes
    first = write(a, "s", 1)
    assert (first.json()["value"], first.headers["Trilith-Format-Version"]) == (1, "6"), first
    assert write(b, "s", 2).json()["value"] == 2
    assert write(c, "s", 2).json()["value"] == 2
    assert error_of(write(a, "s", 1)) == (409, "stale_sequence", "unknown")
    assert error_of(write(a, "s", None)) == (409, "idempotency_key_reused", "not_executed")
    assert (
        error_of(write(a, "s", 2, path="/v1/kv/count?op=incr&by=2"))[1] == "idempotency_key_reused"
    )
    for key, sequence in (
        ("s", 0),
        ("s", -1),
        ("s", "x"),
        ("s", ""),
        ("s", 2**63),
        ("s", 2**64 + 3),
        (None, 1),
    ):
        assert error_of(write(a, key, sequence)) == (400, "bad_request", "not_executed"), sequence

    txn = json.dumps({"then": [{"op": "incr", "key": "range/a"}]})
    for sequence, value in ((1, 1), (1, 1), (2, 2)):
        assert (
            write(b, "t", sequence, path="/v1/txn", body=txn).json()["results"][0]["value"] == value
        )
    assert error_of(write(b, "t", 1, path="/v1/txn", body=txn)) == (
        409,
        "stale_sequence",
        "unknown",
    )
    for sequence, count in ((3, 1), (3, 1), (4, 1)):
        assert write(c, "t", sequence, "DELETE", "/v1/kv?prefix=range/").json() == {
            "deleted": count
        }
        a.put("range/a", "1")
    for number in range(
        8
    ):  # Eight keys are enough to reach several Raft groups of a sharded cluster.
        assert write(a, f"r{number}", 2, "PUT", f"/v1/kv/late/{number}", "new").status == 201
        assert (
            error_of(write(b, f"r{number}", 1, "DELETE", f"/v1/kv?prefix=late/{number}"))[1]
            == "stale_sequence"
        )
        assert a.get(f"late/{number}").body == b"new"


def check_restart(cluster):
    for node in cluster.nodes:
        node.kill()
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    assert write(cluster.nodes[0], "s", 2).headers["Trilith-Replayed"] == "true"
    run_trilith(cluster.nodes, "scrub", check=True)


def check_flood(cluster):
    node = cluster.nodes[0]
    responses = [
        write(node, f"plain-{i}", None, "PUT", "/v1/kv/count", "10") for i in range(RECORDS)
    ]
    assert [r.status for r in responses].count(429) == RECORDS // 8
    assert error_of(responses[-1]) == (429, "too_many_idempotency_keys", "not_executed")
    assert responses[-1].headers["Trilith-Format-Version"] == "6"
    assert write(node, "new", 1).json()["value"] == 11
    for sequence in range(3, 3 + RECORDS):
        assert write(node, "s", sequence).status == 200
    metrics = node.metrics()
    assert metrics["trilith_idempotency_refusals_total"] == RECORDS // 8
    assert (
        max(v for k, v in metrics.items() if k.startswith("trilith_idempotency_records"))
        > RECORDS * 7 // 8
    )
    wait_for(
        lambda: b"idempotency_limit" in cluster.nodes[1].request("GET", "/v1/events").body,
        20,
        "the event",
    )
    assert "event=idempotency_limit" in node.log_text()


def check_restore(backup, options, keeps_records):
    with Cluster(1 if not options else 2, options) as cluster:
        node = cluster.nodes[0]
        run_trilith(cluster.nodes, "restore", backup, check=True)
        value = int(node.get("count").body)
        retry = write(node, "s", 2 + RECORDS)
        assert retry.json()["value"] == (value if keeps_records else value + 1), retry
        assert (
            "Trilith-Replayed" in write(node, "plain-0", None, "PUT", "/v1/kv/count", "10").headers
        ) == keeps_records
        run_trilith(cluster.nodes, "scrub", check=True)


def main():
    for options, other in (([], SHARDS), (SHARDS, [])):
        with Cluster(3, ["--idempotency-records", str(RECORDS), *options]) as cluster:
            check_sequences(cluster)
            check_restart(cluster)
            check_flood(cluster)
            backup = os.path.join(cluster.dir, "backup")
            run_trilith(cluster.nodes, "backup", backup, check=True)
            check_restore(backup, options, True)
            check_restore(backup, other, False)
    print("sessions: ok")


if __name__ == "__main__":
    main()
