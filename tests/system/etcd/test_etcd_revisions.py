"""Tests that the header of a response has the revision of the call's effect, while others write."""

import pytest

from lib.cluster import Cluster
from lib.etcd_api import Grpc, message_of, prefix
from lib.secured import MIB, stop

pytestmark = pytest.mark.needs("py:hpack")

KEY = b"effect/key"
KEYS = prefix(b"effect/")
DELETION_KEYS_MAX = 1024


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster.nodes[0]
        stop(*cluster.nodes)


@pytest.fixture
def client(node):
    with Grpc(node) as client:
        yield client


def among_writes(node, client, name, request, *later):
    """Makes a call that is followed at once by the `later` calls and by writes of other keys.
    Returns the revision in its header."""
    others = [("put", {"key": b"other/%d" % i}) for i in range(20)]
    calls = [(name, request), *later, *others]
    node.pause()
    started = [client.start(name, message_of(name, request)) for name, request in calls]
    node.resume()
    responses = [call.result() for call in started]
    assert all("code" not in response for response in responses), responses
    return responses[0]["header"]["revision"]


def grant_with_keys(client, count, value=b""):
    lease = client.must("grant", TTL=600)["ID"]
    puts = [{"key": KEY + b"%d" % i, "value": value, "lease": lease} for i in range(count)]
    step = 1 if value else 128
    for at in range(0, count, step):
        client.must("txn", success=[{"request_put": put} for put in puts[at : at + step]])
    return lease


def read_revisions(watch, count):
    """Returns the revisions of the next `count` events."""
    revisions = []
    while len(revisions) < count:
        revisions += [event["kv"]["mod_revision"] for event in watch.read()["events"]]
    return revisions


@pytest.mark.parametrize(
    "count, value_bytes, steps",
    [
        (1, 0, 1),
        (DELETION_KEYS_MAX, 0, 1),
        (DELETION_KEYS_MAX + 1, 0, 2),
        (4 * DELETION_KEYS_MAX + 1, 0, 5),
        (5, MIB, 2),
    ],
)
def test_revoke_reports_the_deletion_of_the_last_key(node, client, count, value_bytes, steps):
    lease = grant_with_keys(client, count, b"v" * value_bytes)
    watch = client.watch(**KEYS)
    reported = among_writes(node, client, "revoke", {"ID": lease})
    revisions = read_revisions(watch, count)
    assert (len(set(revisions)), reported) == (steps, revisions[-1])


def test_revoke_ignores_a_new_lease_with_the_same_id(node, client):
    lease = {"ID": client.must("grant", ID=7, TTL=600)["ID"]}
    put = ("put", {"key": KEY, "lease": 7})
    client.must("put", **put[1])
    watch = client.watch(**KEYS)
    reported = among_writes(
        node, client, "revoke", lease, ("grant", lease | {"TTL": 600}), put, put
    )
    assert reported == read_revisions(watch, 1)[0]


def test_the_other_writes_report_their_event(node, client):
    put = {"key": KEY, "value": b"v"}
    with_get = [{"request_put": put}, {"request_range": KEYS}]
    for name, request in (
        ("put", put),
        ("put", put | {"prev_kv": True}),
        ("put", {"key": KEY, "ignore_value": True, "prev_kv": True}),
        ("txn", {"success": with_get}),
        ("delete", {"key": KEY}),
        ("delete", {"key": KEY, "prev_kv": True}),
        ("unlock", {"key": KEY}),
        ("proclaim", {"value": b"v"}),
        ("resign", {}),
    ):
        client.must("put", key=KEY)
        if name in ("proclaim", "resign"):
            [row] = client.must("range", key=KEY)["kvs"]
            request |= {"leader": {"key": KEY, "rev": row["create_revision"]}}
        watch = client.watch(key=KEY)
        assert among_writes(node, client, name, request) == read_revisions(watch, 1)[0], request
