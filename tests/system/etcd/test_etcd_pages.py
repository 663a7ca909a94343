"""Tests paged lists at one revision while the keys change: their rows, counts, memory and work."""

import itertools
import json
import random

import pytest

from lib.etcd_api import OUT_OF_RANGE, Grpc, expect_error, prefix, put_all
from lib.secured import stop

pytestmark = pytest.mark.needs("py:hpack")

OLD, NEW = b"o" * 20_000, b"n" * 20_000
PODS = prefix(b"pods/")
LIMIT = 20


def create_pods(client, count, value):
    """Returns the keys, and the revision at which all of them exist."""
    keys = [b"pods/%04d" % i for i in range(count)]
    put_all(client, keys, value)
    return keys, client.must("range", key=b"a")["header"]["revision"]


def steps(node):
    return node.metrics()["trilith_revision_scan_steps_total"]


def churn(client, keys, generator):
    """Replaces, creates and deletes a key."""
    client.must("put", key=generator.choice(keys), value=NEW)
    client.must("put", key=generator.choice(keys) + b"+", value=NEW)
    client.must("delete", key=generator.choice(keys))


def checked_pages(clients, keys, value, revision):
    """Lists the pods from each client in turn, and yields after each page."""
    start = PODS["key"]
    for at, client in zip(range(0, len(keys), LIMIT), itertools.cycle(clients)):
        page = client.must("range", **PODS | {"key": start}, limit=LIMIT, revision=revision)
        assert [row["key"] for row in page["kvs"]] == keys[at : at + LIMIT]
        assert all(row["value"] == value for row in page["kvs"])
        assert page["count"] == len(keys) - at
        assert page.get("more", False) == (at + LIMIT < len(keys))
        start = page["kvs"][-1]["key"] + b"\0"
        yield


@pytest.mark.tier(3)
def test_a_list_whose_changed_rows_exceed_the_client_memory(new_cluster, seed):
    [node] = new_cluster(1, ["--history", "256MiB", "--client-memory", "32MiB"]).nodes
    generator = random.Random(seed)
    with Grpc(node) as client:
        keys, revision = create_pods(client, 2000, OLD)
        put_all(client, keys, NEW)
        for _ in checked_pages([client], keys, OLD, revision):
            churn(client, keys, generator)
        # Each key is indexed, counted and returned. Repeating any of that for each page would take
        # at least 50 steps per key. A slow machine cuts the count into a few slices, each of which
        # reads the events again.
        before = steps(node)
        assert 2 * len(keys) <= before < 20 * len(keys)

        listed, after, pages_count = [], "", 0
        while after is not None:
            path = f"/v1/kv?prefix=pods/&limit={LIMIT}&at={revision}{after and '&after=' + after}"
            page = json.loads(node.request("GET", path).body)
            assert all(item["value"].encode() == OLD for item in page["items"])
            listed += [item["key"].encode() for item in page["items"]]
            after = page["next"]
            pages_count += 1
            if pages_count <= len(keys) // LIMIT:  # A slow machine cuts pages short.
                churn(client, keys, generator)
        assert listed == keys
        assert steps(node) - before < 3 * len(keys) + 3 * pages_count
        assert 0 < node.metrics()["trilith_history_index_bytes"] < 100 * len(keys)
    stop(node)


def test_each_node_counts_a_list_once(new_cluster, seed):
    nodes = new_cluster(3).nodes
    generator = random.Random(seed)
    with Grpc(nodes[0]) as first, Grpc(nodes[1]) as second, Grpc(nodes[2]) as third:
        keys, revision = create_pods(first, 1000, b"old")
        # After these changes, a count takes a step for each key or for each change.
        put_all(first, keys, b"new")
        pages = checked_pages([first, second, third], keys, b"old", revision)
        for _ in nodes:
            next(pages)
        counted = [steps(node) for node in nodes]
        for _ in pages:
            churn(first, keys, generator)
        later = [steps(node) - before for node, before in zip(nodes, counted)]
        assert max(later) < 6 * len(keys)

        # The remembered counts do not apply to a later revision.
        put_all(first, [keys[-1], keys[-1] + b"+"])
        for client in (first, second, third):
            assert client.must("range", **PODS | {"key": keys[-1]}, limit=1)["count"] == 2
    stop(*nodes)


def test_counts_of_flushed_keys(new_cluster, seed):
    """A count skips the rows of the table in runs, which end at each changed key."""
    cluster = new_cluster(1)
    [node] = cluster.nodes
    generator = random.Random(seed)
    with Grpc(node) as client:
        keys, revision = create_pods(client, 1000, b"old")
    stop(node)  # A node flushes its table when it stops.
    node.start()
    cluster.wait_ready()
    with Grpc(node) as client:
        for at in (0, 500):  # The second page subtracts the keys before it.
            assert client.must("range", **PODS | {"key": keys[at]}, limit=1)["count"] == 1000 - at
        for _ in checked_pages([client], keys, b"old", revision):
            churn(client, keys, generator)
        assert client.must("range", **PODS, count_only=True, revision=revision)["count"] == 1000
        counted = client.must("range", **PODS, count_only=True)
        assert counted["count"] == len(client.must("range", **PODS)["kvs"])
        assert "more" not in counted
    stop(node)


def test_unchanged_pages_outlast_the_history_but_not_compact(new_cluster):
    [node] = new_cluster(1, ["--history", "16MiB"]).nodes
    with Grpc(node) as client:
        keys, revision = create_pods(client, 100, OLD)
        put_all(client, (b"other/%d" % i for i in range(1000)), NEW)
        assert client.watch(**prefix(b"other/"), start_revision=revision + 1).read()["canceled"]
        assert len(list(checked_pages([client], keys, OLD, revision))) == 5

        def page(at):
            return client.call("range", **PODS | {"key": keys[at]}, limit=LIMIT, revision=revision)

        client.must("put", key=keys[LIMIT], value=NEW)
        assert page(0)["count"] == 100
        expect_error(page(1), OUT_OF_RANGE, "compacted")
        # This key lies between the remembered count and the next page.
        client.must("delete", key=keys[30])
        expect_error(page(25), OUT_OF_RANGE, "compacted")
        assert page(40)["count"] == 60

        get = {"request_range": {"key": keys[LIMIT], "revision": revision}}
        refused = client.call("txn", success=[{"request_put": {"key": b"a"}}, get])
        expect_error(refused, OUT_OF_RANGE, "compacted")
        assert "kvs" not in client.must("range", key=b"a")
        client.must("compact", revision=revision + 1)
        expect_error(page(60), OUT_OF_RANGE, "compacted")
    stop(node)
