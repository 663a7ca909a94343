"""Tests that the deletion of a range is one revision, or says that it is not."""

import json

import pytest

from lib.bench import fill
from lib.damage import trilith
from lib.etcd_api import Gateway, Grpc, expect_error, prefix
from lib.secured import expect
from lib.watches import Watch

KEYS_MAX = 30_000
REVISION_BYTES_MAX = 13 << 20
EVENT_BYTES = 20 + 96  # an event's head and the header of its previous row
INVALID = 3


def revision_of(node):
    return node.cluster.data_group(node)["revision"]


def count(node, start):
    return node.request("GET", f"/v1/kv?prefix={start}&count_only=1").json()["count"]


def delete(node, query):
    return node.request("DELETE", f"/v1/kv?{query}", timeout=60)


@pytest.mark.tier(3)
def test_the_largest_number_of_keys_is_deleted_in_one_revision(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    fill(leader, KEYS_MAX)
    revision = leader.put("bench/more", "").revision
    refused = expect(delete(follower, "prefix=bench/&atomic=1"), 413).json()["error"]
    assert "30000 keys" in refused["message"] and refused["outcome"] == "not_executed"
    with Grpc(follower) as client:
        expect_error(client.call("delete", **prefix(b"bench/")), INVALID, "trilith delete")
    assert revision_of(leader) == revision and count(leader, "bench/") == KEYS_MAX + 1

    with Watch(follower, "prefix=bench/&previous") as watch:
        response = delete(follower, "prefix=bench/0")
        assert response.json() == {"deleted": KEYS_MAX, "atomic": True}
        assert sum("previous" in event for event in watch.events()) == KEYS_MAX
    assert revision_of(leader) == revision + 1
    listed = trilith(0, [leader], "-o", "json", "history", "--prefix", "bench/")
    assert [json.loads(line).get("keys") for line in listed.splitlines()][0] == KEYS_MAX


@pytest.mark.tier(3)
def test_the_events_of_a_deletion_may_fill_a_revision_and_keep_all_previous_rows(new_cluster):
    [node] = new_cluster(1).nodes
    keys = [f"k/{i:02}".encode() for i in range(16)]
    value = bytes(REVISION_BYTES_MAX // len(keys) - EVENT_BYTES - len(keys[0]))
    with Gateway(node) as client:
        for key in keys:
            client.must("put", key=key, value=value + b"x" * (key == keys[-1]))
        expect_error(client.call("delete", **prefix(b"k/")), INVALID, "--allow-stepwise-deletes")
        client.must("put", key=keys[-1], value=value)

        before = revision_of(node)
        with Watch(node, "prefix=k/&previous") as watch:
            assert client.must("delete", **prefix(b"k/"))["header"]["revision"] == before + 1
            assert [len(e["previous"]["value"]) for e in watch.events()] == [len(value)] * len(keys)
    assert node.get(f"k/15?at={before}").body == value


@pytest.mark.parametrize("keys", [1024, 1025])
def test_few_keys_of_an_atomic_deletion_may_have_versions(new_cluster, keys):
    [node] = new_cluster(1).nodes
    expect(node.request("PUT", "/v1/version-rules?prefix=bench/&count=2"), 200)
    fill(node, keys)
    expect(node.put("other", ""), 201)
    assert delete(node, "all=1").json() == {"deleted": keys + 1, "atomic": keys <= 1024}


@pytest.mark.tier(3)
def test_a_larger_deletion_takes_steps_where_that_is_allowed(new_cluster):
    [node] = new_cluster(1, ["--allow-stepwise-deletes"]).nodes
    fill(node, KEYS_MAX + 1)
    with Grpc(node) as client:
        assert client.must("delete", **prefix(b"bench/"))["deleted"] == KEYS_MAX + 1
    fill(node, KEYS_MAX + 1)
    assert "not atomic" in trilith(0, [node], "-o", "table", "delete", "--prefix", "bench/")
    assert count(node, "bench/") == 0


def test_no_deletion_across_tablets_is_atomic(new_cluster):
    [node] = new_cluster(1, ["--shards", "1"]).nodes
    fill(node, 10)
    assert "shards" in expect(delete(node, "prefix=b&atomic=1"), 400).json()["error"]["message"]
    assert delete(node, "prefix=b").json() == {"deleted": 10, "atomic": False}
