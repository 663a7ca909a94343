"""Tests etcd's services Lock and Election, with Python's gRPC library, the JSON gateway and
etcdctl.

A test with the marker `with_control` also runs against the installed etcd, which confirms its
expectations.
"""

import signal
import time

import pytest

from lib.cluster import Cluster, wait_for
from lib.etcd_api import (
    DEADLINE,
    DENIED,
    INVALID,
    NOT_FOUND,
    UNAUTHENTICATED,
    UNAVAILABLE,
    Gateway,
    Grpc,
    error_of,
    expect_error,
    message_of,
    prefix,
    to_json,
)
from lib.etcd_grpcio import Grpcio
from lib.etcd_server import running_etcd
from lib.etcdctl import Etcdctl
from lib.secured import PATIENCE, add_token, stop

pytestmark = pytest.mark.needs("etcd", "etcdctl", "openssl", "py:grpc", "py:hpack")
with_control = pytest.mark.parametrize("node", ["control", "trilith"], indirect=True)

UNKNOWN = 2


@pytest.fixture(scope="module")
def control():
    with Cluster(0) as cluster, running_etcd(cluster) as etcd:
        yield etcd


@pytest.fixture(scope="module")
def trilith():
    with Cluster(1) as cluster:
        yield cluster.nodes[0]
        stop(*cluster.nodes)


@pytest.fixture
def node(request):
    return request.getfixturevalue(getattr(request, "param", "trilith"))


@pytest.fixture
def client(node):
    with Grpcio(node) as client:
        yield client


def grant(client):
    return client.must("grant", TTL=1000)["ID"]


def key_of(name, lease):
    return b"%s/%x" % (name, lease)


def queue_of(client, name):
    return [
        row["key"]
        for row in client.must("range", **prefix(name + b"/"), sort_target="CREATE").get("kvs", [])
    ]


def wait_for_queue(client, name, leases):
    wait_for(
        lambda: queue_of(client, name) == [key_of(name, lease) for lease in leases],
        PATIENCE,
        f"the queue of {name}",
    )


def start_lock(client, name, lease):
    """Starts a Lock call and returns its stream, whose result() blocks until the lock is
    acquired."""
    return client.start("lock", message_of("lock", {"name": name, "lease": lease}))


def wait_for_watches(node, count):
    wait_for(lambda: node.metrics()["trilith_watches"] == count, PATIENCE, f"{count} watches", node)


@with_control
def test_waiters_get_a_lock_in_order_unless_they_cancel(client):
    leases = [grant(client) for _ in range(4)]
    for _ in range(2):
        assert client.must("lock", name=b"m", lease=leases[0])["key"] == key_of(b"m", leases[0])
    waiters = []
    for lease in leases[1:]:
        waiters.append(client.open("lock", {"name": b"m", "lease": lease}))
        waiters[-1].half_close()
        wait_for_queue(client, b"m", leases[: len(waiters) + 1])
    waiters[1].responses.cancel()
    wait_for_queue(client, b"m", [leases[0], leases[1], leases[3]])
    assert not waiters[2].responses.done()
    unlocked = client.must("unlock", key=key_of(b"m", leases[0]))["header"]["revision"]
    acquired = waiters[0].read()
    assert acquired["key"] == key_of(b"m", leases[1]) and acquired["header"]["revision"] >= unlocked
    client.must("revoke", ID=leases[1])
    assert waiters[2].read()["key"] == key_of(b"m", leases[3])
    assert "requested lease not found" in client.call("lock", name=b"m", lease=leases[1])["error"]
    lease = int(client.must("lock", name=b"own")["key"][4:], 16)
    assert client.must("timetolive", ID=lease)["grantedTTL"] == 60


@with_control
def test_campaign_reports_the_revision_of_its_put(client):
    first, second = grant(client), grant(client)
    leader = client.must("campaign", name=b"c", lease=first)["leader"]
    rival = client.open("campaign", {"name": b"c", "lease": second})
    rival.half_close()
    wait_for_queue(client, b"c", [first, second])
    client.must("resign", leader=leader)
    elected = rival.read()
    assert elected["header"]["revision"] == elected["leader"]["rev"]


@with_control
def test_a_leader_is_elected_proclaims_and_resigns(client):
    first, second = grant(client), grant(client)
    assert client.call("leader", name=b"e") == error_of(UNKNOWN, "election: no leader")
    observer = client.open("observe", {"name": b"e"})
    observer.half_close()
    leader = client.must("campaign", name=b"e", lease=first, value=b"1")["leader"]
    row = observer.read()["kv"]
    assert leader == {
        "name": b"e",
        "key": key_of(b"e", first),
        "rev": row["create_revision"],
        "lease": first,
    }
    assert row == client.must("leader", name=b"e")["kv"] and row["value"] == b"1"
    rival = client.open("campaign", {"name": b"e", "lease": second, "value": b"rival"})
    rival.half_close()
    wait_for_queue(client, b"e", [first, second])
    for value in (b"2", b"3"):
        client.must("proclaim", leader=leader, value=value)
    assert [(row["value"], row["lease"]) for row in (observer.read()["kv"] for _ in range(2))] == [
        (b"2", first),
        (b"3", first),
    ]
    stale = {**leader, "rev": leader["rev"] - 1}
    assert client.call("proclaim", leader=stale) == error_of(UNKNOWN, "election: not leader")
    client.must("resign", leader=stale)
    assert client.must("leader", name=b"e")["kv"]["value"] == b"3"
    client.must("resign", leader=leader)
    assert rival.read()["leader"]["lease"] == second and observer.read()["kv"]["value"] == b"rival"
    assert client.call("proclaim", leader=leader) == error_of(UNKNOWN, "election: not leader")
    for name in ("proclaim", "resign"):
        expect_error(client.call(name), UNKNOWN, "must be provided")


@with_control
def test_etcdctl_and_the_lock_service_exclude_each_other(node, client):
    ctl, lease = Etcdctl([node]), grant(client)
    held = client.must("lock", name=b"go", lease=lease)["key"]
    with ctl.start("lock", "go") as go:
        wait_for(lambda: len(queue_of(client, b"go")) == 2, PATIENCE, "etcdctl to wait")
        assert go.lines.empty()
        client.must("unlock", key=held)
        [other] = go.read_lines()
        waiter = client.open("lock", {"name": b"go", "lease": lease})
        waiter.half_close()
        wait_for(
            lambda: queue_of(client, b"go") == [other.encode(), held], PATIENCE, "the call to wait"
        )
        go.process.send_signal(signal.SIGINT)
        assert waiter.read()["key"] == held and queue_of(client, b"go") == [held]


@with_control
def test_locks_work_through_the_gateway(node, client):
    leases = [grant(client) for _ in range(3)]
    with Gateway(node) as gateway:
        held = gateway.must("lock", name=b"json", lease=leases[0])["key"]
        with Gateway(node) as impatient:
            impatient.send("lock", to_json({"name": b"json", "lease": leases[1]}))
            wait_for_queue(client, b"json", leases[:2])
        wait_for_queue(client, b"json", leases[:1])
        waiter = gateway.send("lock", to_json({"name": b"json", "lease": leases[2]}))
        wait_for_queue(client, b"json", leases[::2])
        assert gateway.open("observe", {"name": b"json"}).read()["kv"]["key"] == held
        gateway.must("unlock", key=held)
        assert gateway.receive("lock", waiter)["key"] == key_of(b"json", leases[2])


@pytest.mark.parametrize("name", ["lock", "campaign"])
def test_a_contender_leaves_the_queue_at_its_deadline(node, client, name):
    """The clients never cancel their calls, as if they were paused."""
    queue, holder = f"late-{name}".encode(), grant(client)
    client.must(name, name=queue, lease=holder)
    with Grpc(node) as raw, Gateway(node) as gateway:
        raw.metadata.append(("grpc-timeout", "200m"))
        gateway.headers["Grpc-Timeout"] = "200000u"
        for late in (raw, gateway):
            began = time.monotonic()
            expect_error(late.call(name, name=queue, lease=grant(client)), DEADLINE)
            assert time.monotonic() - began >= 0.2
            wait_for_queue(client, queue, [holder])
        assert gateway.status == 504


def test_a_release_wakes_only_the_next_waiter(node, client):
    """The queue has more than 1,000 keys."""
    with Grpc(node) as raw:
        holder = grant(client)
        client.must("lock", name=b"long", lease=holder)
        for at in range(0, 1100, 100):
            client.must(
                "txn",
                success=[
                    {"request_put": {"key": b"long/%04d" % i, "lease": holder}}
                    for i in range(at, at + 100)
                ],
            )
        leases, calls = [grant(client) for _ in range(30)], []
        for lease in leases:
            calls.append(start_lock(raw, b"long", lease))
            wait_for(
                lambda: "kvs" in client.must("range", key=key_of(b"long", lease)),
                PATIENCE,
                "the waiter's key",
            )
        wait_for_watches(node, len(leases))
        assert client.must("leader", name=b"long")["kv"]["key"] == key_of(b"long", holder)
        before = node.metrics()["trilith_watch_messages_total"], client.must("status")["raftIndex"]
        for lease, call in zip([holder] + leases, calls):
            client.must("revoke", ID=lease)
            assert "key" in call.result()
        # Each waiter for the lock may be woken once, plus one extra wakeup because the first
        # holder's many keys are deleted in two revisions.
        assert node.metrics()["trilith_watch_messages_total"] - before[0] <= len(leases) + 1
        assert client.must("status")["raftIndex"] - before[1] < 2 * len(leases)


def test_expired_leases_and_invalid_calls_are_refused(node, client):
    holder, lease = grant(client), grant(client)
    client.must("lock", name=b"expired", lease=holder)
    with Grpc(node) as raw:
        call = start_lock(raw, b"expired", lease)
        wait_for_queue(client, b"expired", [holder, lease])
        for ended in (lease, holder):
            client.must("revoke", ID=ended)
        assert call.result() == error_of(UNKNOWN, "mutex: session is expired")
    expect_error(client.call("lock", name=b"m", lease=lease), NOT_FOUND)
    client.must("grant", TTL=1000, ID=-(2**63))
    assert (
        client.must("lock", name=b"n" * 4078, lease=-(2**63))["key"]
        == b"n" * 4078 + b"/-8000000000000000"
    )
    for name, request in (
        ("lock", {"name": b"n" * 4079}),
        ("observe", {"name": b"n" * 4079}),
        ("unlock", {}),
        ("unlock", {"key": b"n" * 4097}),
        ("resign", {"leader": {}}),
    ):
        expect_error(client.call(name, **request), INVALID)
    large = bytes(1 << 20)
    client.must("campaign", name=b"large", value=large)
    assert client.must("leader", name=b"large")["kv"]["value"] == large


def test_a_waiter_keeps_its_place_through_failures(cluster):
    """Checks that a lock's waiter survives a loss of quorum, and keeps its place in the queue when
    it retries on another node."""
    first, second, third = cluster.nodes
    with (
        Grpcio(first) as client,
        Grpc(first) as staying,
        Grpc(second) as moving,
        Grpc(first) as moved,
    ):
        leases = [grant(client) for _ in range(3)]
        client.must("lock", name=b"m", lease=leases[0])
        interrupted = start_lock(moving, b"m", leases[1])
        wait_for_watches(second, 1)
        last = start_lock(staying, b"m", leases[2])
        wait_for_watches(first, 1)
        stop(second)
        expect_error(interrupted.result(), UNAVAILABLE)
        third.kill()
        wait_for_watches(first, 0)
        second.start()
        wait_for_watches(first, 1)
        repeated = start_lock(moved, b"m", leases[1])
        wait_for_watches(first, 2)
        wait_for_queue(client, b"m", leases)
        for lease, call in zip(leases, (repeated, last)):
            client.must("unlock", key=key_of(b"m", lease))
            assert "key" in call.result()

        # Cancel a Lock call while the write of its key cannot be committed.
        second.pause()
        with Grpc(first) as lost:
            start_lock(lost, b"early", leases[0])
            wait_for(lambda: first.metrics()["trilith_http_waiting"] > 0, PATIENCE, "the call")
        wait_for(lambda: first.metrics()["trilith_http_waiting"] == 0, PATIENCE, "the cancellation")
        second.resume()
        acquired = client.must("lock", name=b"early", lease=leases[1])
        assert acquired["key"] == key_of(b"early", leases[1])

        # Canceling a Lock call must not delete the key that a later call with the same lease has
        # written.
        with Grpc(first) as lost:
            start_lock(lost, b"m", leases[0])
            wait_for_watches(first, 1)
            repeated = start_lock(moved, b"m", leases[0])
            wait_for_watches(first, 2)
        wait_for_watches(first, 1)
        client.must("unlock", key=key_of(b"m", leases[2]))
        assert repeated.result()["key"] == key_of(b"m", leases[0])


def test_locks_and_elections_need_rights(new_cluster):
    cluster = new_cluster(1, secured=True)
    [node] = cluster.nodes
    token = add_token(node, "shop", write=["shop/"], read=["prices/"])
    with Grpcio(node, token) as shop, Grpcio(node, cluster.keys.root) as root:
        own, foreign = grant(shop), grant(root)
        leader = root.must("campaign", name=b"prices", lease=foreign)["leader"]
        held = root.must("lock", name=b"shop", lease=foreign)["key"]
        for name, request in (
            ("lock", {"name": b"prices", "lease": own}),
            ("lock", {"name": b"sho"}),
            ("campaign", {"name": b"x"}),
            ("lock", {"name": b"shop", "lease": foreign}),
            ("leader", {"name": b"x"}),
            ("observe", {"name": b""}),
            ("unlock", {"key": leader["key"]}),
            ("proclaim", {"leader": leader}),
            ("resign", {"leader": leader}),
        ):
            expect_error(shop.call(name, **request), DENIED)
        streams = [
            shop.open("observe", {"name": b"prices"}),
            shop.open("lock", {"name": b"shop", "lease": own}),
        ]
        for stream in streams:
            stream.half_close()
        assert streams[0].read()["kv"]["key"] == leader["key"]
        wait_for_watches(node, 2)
        assert node.request("DELETE", "/v1/tokens/shop").status == 200
        root.must("unlock", key=held)
        for stream in streams:
            expect_error(stream.read(), UNAUTHENTICATED)
        wait_for_queue(root, b"shop", [])
