"""Tests that the deletion of a range is one revision, or says that it is not."""

import json

import pytest

from lib.bench import fill
from lib.damage import trilith
from lib.etcd_api import Gateway, Grpc, expect_error, prefix
from lib.etcdctl import Etcdctl
from lib.secured import expect
from lib.watches import Watch

KEYS_MAX = 30_000  # the limit of a deletion that keeps all previous values
LARGE_KEYS_MAX = 100_000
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
def test_the_largest_number_of_keys_is_deleted_with_all_previous_rows(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    fill(leader, KEYS_MAX)
    revision = leader.put("bench/more", "").revision
    with Grpc(follower) as client:
        refused = client.call("delete", **prefix(b"bench/"), prev_kv=True)
        expect_error(refused, INVALID, "30000 keys")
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
        refused = client.call("delete", **prefix(b"k/"), prev_kv=True)
        expect_error(refused, INVALID, "--allow-stepwise-deletes")
        client.must("put", key=keys[-1], value=value)

        before = revision_of(node)
        with Watch(node, "prefix=k/&previous") as watch:
            assert client.must("delete", **prefix(b"k/"))["header"]["revision"] == before + 1
            assert [len(e["previous"]["value"]) for e in watch.events()] == [len(value)] * len(keys)
    assert node.get(f"k/15?at={before}").body == value


@pytest.mark.tier(3)
def test_the_largest_number_of_keys_is_deleted_in_one_revision(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    fill(leader, LARGE_KEYS_MAX)
    revision = leader.put("bench/more", "").revision
    refused = expect(delete(follower, "prefix=bench/&atomic=1"), 413).json()["error"]
    assert "100000 keys" in refused["message"] and refused["outcome"] == "not_executed"
    with Grpc(follower) as client:
        expect_error(client.call("delete", **prefix(b"bench/")), INVALID, "trilith delete")
    assert revision_of(leader) == revision and count(leader, "bench/") == LARGE_KEYS_MAX + 1

    with Watch(follower, "prefix=bench/") as watch:
        response = delete(follower, "prefix=bench/0&atomic=1")
        assert response.json() == {"deleted": LARGE_KEYS_MAX, "atomic": True}
        assert len(watch.events()) == LARGE_KEYS_MAX
    assert count(leader, "bench/") == 1 and revision_of(leader) == revision + 1


@pytest.mark.needs("etcdctl")
def test_etcdctl_deletes_large_values(new_cluster):
    [node] = new_cluster(1).nodes
    ctl = Etcdctl([node])
    keys = [f"k/{i:02}" for i in range(14)]
    for key in keys:
        ctl("put", key, text="x" * 1_000_000)
    revision = ctl.revision()

    ctl.fails("nothing was deleted", "del", "", "--prefix", "--prev-kv")
    assert ctl("del", "", "--prefix") == ["14"]
    assert ctl.revision() == revision + 1
    with ctl.start("watch", "k/", "--prefix", f"--rev={revision + 1}") as watch:
        assert watch.read_lines(3 * 14) == [line for key in keys for line in ("DELETE", key, "")]
    ctl.fails("compacted", "watch", "k/", "--prefix", "--prev-kv", f"--rev={revision + 1}")


def put_many(node, keys, value):
    for first in range(0, len(keys), 1000):
        puts = [{"op": "put", "key": key, "value": value} for key in keys[first : first + 1000]]
        expect(node.request("POST", "/v1/txn", json.dumps({"then": puts}), timeout=60), 200)


@pytest.mark.needs("etcdctl")
def test_etcdctl_deletes_the_keys_of_check_perf_and_only_their_watch_is_compacted(cluster):
    """The keys are those of `etcdctl check perf --load m`, whose events exceed a message."""
    leader, follower = cluster.leader(), cluster.followers()[0]
    start = "/etcdctl-check-perf/"
    keys = [f"{start}{i:0256}" for i in range(60_000)]
    put_many(leader, keys, "x" * 1024)
    ctl = Etcdctl([follower])
    revision = ctl.revision()

    since = f"--rev={revision + 1}"
    with Watch(follower, "prefix=other&previous") as other, ctl.start(
        "watch", keys[-1], since
    ) as last:
        assert ctl("del", start, "--prefix") == [str(len(keys))]
        assert last.read_lines(2) == ["DELETE", keys[-1]]
        assert leader.put("other", "1").revision == revision + 2
        assert [event["key"] for event in other.events()] == ["other"]
    ctl.fails("compacted", "watch", start, "--prefix", since)

    # The replica gets the later revision from its table, its log or a peer.
    follower.kill()
    follower.start()
    cluster.wait_ready()
    assert count(follower, start) == 0
    with ctl.start("watch", "", "--prefix", f"--rev={revision + 2}") as watch:
        assert watch.read_lines(3) == ["PUT", "other", "1"]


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
