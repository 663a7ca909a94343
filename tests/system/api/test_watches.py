"""Tests watches, expiring keys, leases and deletions of ranges on real processes.

The simulator checks the same promises in many more situations. This test adds HTTP, real tables,
backups and limits.
"""

import base64
import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import signal
import socket
import threading
import time
import urllib.parse

import pytest

from lib.cluster import Cluster, run_trilith, wait_for
from lib.limits import at_most
from lib.watches import MIB, NETWORK_ERRORS, Watch, write


class Settings:
    changes = 20_000  # the number of changes that a watch follows through failures


@pytest.fixture(autouse=True)
def seeded_choices(seed):
    random.seed(seed)


def put_many(cluster, keys, **fields):
    keys = list(keys)
    for at in range(0, len(keys), 128):
        operations = [
            {"op": "put", "key": key, "value": "", **fields} for key in keys[at : at + 128]
        ]
        write(cluster, "POST", "/v1/txn", json.dumps({"then": operations}))


def count(node, prefix):
    return node.request("GET", f"/v1/kv?prefix={prefix}&count_only").json()["count"]


def restart_all(cluster, sig):
    for node in cluster.nodes:
        node.kill(sig)
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()


# ---- exactly-once delivery of changes ----

TRANSACTION_KEYS = 20


class Follower:
    """A watch client that checks the events of transactions, each of which increments all keys that
    share a {tag}. It can resume on any node."""

    def __init__(self, cluster):
        self.cluster, self.values, self.changes, self.resumes = cluster, collections.Counter(), 0, 0
        self.node = cluster.nodes[0]
        with Watch(self.node, "prefix={") as watch:
            self.position = watch.line()["position"]

    def apply(self, line):
        before, after = (
            [int(n) for n in position.split("@")[0].split(".")]
            for position in (self.position, line["position"])
        )
        assert len(before) == len(after)
        assert all(a <= b for a, b in zip(before, after)), (self.position, line)

        events = line["events"]
        assert len(events) in (0, TRANSACTION_KEYS), line
        assert len({event["revision"] for event in events}) <= 1, line
        for event in events:
            self.values[event["key"]] += 1
            assert int(event["value"]) == event["version"] == self.values[event["key"]], event
        self.changes += len(events)
        self.position = line["position"]

    def run(self, changes):
        progress = time.monotonic()
        while self.changes < changes:
            assert time.monotonic() < progress + 120, f"the watch stays at {self.position}"
            try:
                self.node = random.choice(self.cluster.nodes)
                with Watch(self.node, f"prefix={{&since={self.position}") as watch:
                    self.resumes += watch.error is None
                    while (
                        watch.error is None
                        and self.changes < changes
                        and "error" not in (line := watch.line())
                    ):
                        self.apply(line)
                        progress = time.monotonic() if line["events"] else progress
            except NETWORK_ERRORS:
                time.sleep(0.02)


def follow_while(cluster, changes, faults):
    """Watches a series of changes, and injects the faults at even intervals. Each fault is called
    with the node that serves the watch."""
    follower, numbers, total = Follower(cluster), itertools.count(), changes // TRANSACTION_KEYS
    begun = [threading.Event() for _ in faults]

    def increment():
        while (number := next(numbers)) < total:
            part = number * (len(faults) + 1) // total
            assert part < 2 or begun[part - 2].wait(300)
            operations = [
                {"op": "incr", "key": f"{{{number % 97}}}{k}"} for k in range(TRANSACTION_KEYS)
            ]
            write(cluster, "POST", "/v1/txn", json.dumps({"then": operations}))

    with concurrent.futures.ThreadPoolExecutor(5) as pool:
        tasks = [pool.submit(follower.run, changes), *(pool.submit(increment) for _ in range(4))]
        try:
            for at, fault in enumerate(faults):
                wait_for(
                    lambda: follower.changes >= changes * (at + 0.5) / (len(faults) + 1)
                    or tasks[0].done(),
                    100,
                    "changes",
                )
                begun[at].set()
                fault(follower.node)
        finally:
            for event in begun:
                event.set()
        for task in tasks:
            task.result()
    assert {row["key"]: int(row["value"]) for row in cluster.nodes[0].rows("{")} == follower.values
    print(f"watches: {follower.changes} changes in order, over {follower.resumes} connections")


def kill_and_restart(cluster, node):
    node.kill()
    cluster.wait_ready([node.start()])


def test_changes_arrive_once_while_leaders_die(cluster, settings):
    faults = 8 * [lambda _: kill_and_restart(cluster, cluster.leader())]
    follow_while(cluster, settings.changes, faults)


@pytest.mark.tier(3)
def test_changes_arrive_once_through_kills_and_a_reshard(new_cluster, settings):
    cluster = new_cluster(6, ["--shards", "1"])

    def reshard(_):
        done = run_trilith(cluster.nodes, "reshard", "2", timeout=300)
        assert done.returncode == 0, done.stderr

    def kill(watched):
        for node in (watched, random.choice(cluster.nodes)):
            kill_and_restart(cluster, node)

    follow_while(cluster, settings.changes, [kill, reshard, kill, kill])

    # A watch must also work on the nodes that have no replica of the key.
    for node in cluster.nodes:
        with Watch(node, "key=one") as watch:
            assert "." not in watch.line()["position"]
            began = time.monotonic()
            revision = write(cluster, "PUT", "/v1/kv/one?ttl=100", "x")["revision"]
            assert watch.events()[0]["revision"] == revision
        check_remaining(int(node.get("one").headers["Trilith-TTL"]), 100, began)
        check_remaining(next(node.rows("one"))["ttl"], 100, began)
    assert Watch(node, "prefix=a&since=1").error == "bad_request"
    assert write(cluster, "DELETE", "/v1/kv?prefix={")["deleted"] == 97 * TRANSACTION_KEYS


# ---- the forms and limits of watches ----


@pytest.fixture(scope="module")
def node():
    """A single node with little memory for its history and its clients."""
    with Cluster(1, ["--history", "32MiB", "--client-memory", "32MiB"]) as cluster:
        yield cluster.nodes[0]


def test_events_have_the_requested_fields(node):
    value = os.urandom(MIB)
    without_values = "start=f/b&end=f/c&keys_only&previous"
    with Watch(node, "prefix=f/&previous") as watch, Watch(node, without_values) as keys:
        for body in (value, "\1" * MIB):
            node.put("f/a%FF", body)
        assert base64.b64decode(watch.events()[0]["value"]) == value
        [event] = watch.events()
        assert event["key_encoding"] == event["previous"]["encoding"] == "base64"
        assert event["value"] == "\1" * MIB
        assert base64.b64decode(event["previous"]["value"]) == value

        revision = node.put("f/b", "x").revision
        node.request("DELETE", "/v1/kv/f/b")
        assert keys.events() == [{"op": "put", "key": "f/b", "revision": revision, "version": 1}]
        assert keys.events() == [
            {
                "op": "delete",
                "key": "f/b",
                "revision": revision + 1,
                "previous": {"revision": revision, "version": 1},
            }
        ]
        revision = node.put("other", "").revision
        cluster_id = node.get("other").headers["Trilith-Cluster"]
        assert keys.line() == {"position": f"{revision}@{cluster_id}", "events": []}


def test_server_sent_events_resume_at_the_last_event_id(node):
    revision = node.put("other", "").revision
    cluster_id = node.request("GET", "/v1/status").json()["cluster_id"]
    headers = {"Accept": "text/event-stream", "Last-Event-ID": str(revision)}
    with Watch(node, "key=other&since=0", headers) as watch:
        assert watch.response.headers["Content-Type"] == "text/event-stream"
        assert [watch.response.readline() for _ in range(3)] == [
            b"id: %d@%s\n" % (revision, cluster_id[:16].encode()),
            b'data: {"position":"%d@%s","events":[]}\n' % (revision, cluster_id[:16].encode()),
            b"\n",
        ]
        assert watch.response.headers["Trilith-Progress-Interval"] == "30"


def test_a_client_chooses_the_progress_interval(node):
    with Watch(node, "key=other", {"Trilith-Progress-Interval": "1"}) as watch:
        began = time.monotonic()
        assert watch.response.headers["Trilith-Progress-Interval"] == "1"
        assert watch.line() == watch.line() and time.monotonic() - began < 25
    for interval in ("", "0", "31", "-1", "1.5", "9" * 30):
        headers = {"Trilith-Progress-Interval": interval}
        assert Watch(node, "key=other", headers).error == "bad_request"


def test_invalid_positions_are_refused(node):
    revision = node.put("other", "").revision
    assert Watch(node, f"since={revision + 1}").error == "position_ahead"
    other = "0123456789abcdef"
    for position in (f"1@{other}", ".".join("1" * 24) + f"@{other}"):
        assert Watch(node, f"since={position}").error == "wrong_cluster", position
    for position in (f"@{other}", f"x@{other}", f"1.2@{other}", f"1@{other[1:]}", "1@" + "z" * 16):
        assert Watch(node, f"since={position}").error == "bad_request", position


def test_another_cluster_refuses_the_positions_and_requests_of_this_one(node, new_cluster):
    other = new_cluster(1).nodes[0]
    for _ in range(3):
        other.put("other", "")
    with Watch(other, "key=other") as watch:
        position = watch.line()["position"]
    assert Watch(node, f"key=other&since={position}").error == "wrong_cluster"
    position = other.request("POST", "/v1/checkpoints").json()["position"]
    assert node.get(f"other?at={position}").json()["error"]["code"] == "wrong_cluster"

    intended = {"Trilith-Intended-Cluster": other.get("other").headers["Trilith-Cluster"]}
    assert other.put("intended", "", intended).status == 201
    refusal = node.put("intended", "", intended)
    assert (refusal.status, refusal.json()["error"]["code"]) == (410, "wrong_cluster")
    assert node.get("intended").status == 404


def open_raw(node, query):
    connection = socket.create_connection((node.host, node.port), 60)
    connection.sendall(f"GET /v1/watch?{query} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    return connection


def watches_count(node):
    return node.metrics()["trilith_watches"]


def holds_nothing(node):
    """Returns whether the node has no watches, and holds no client memory beyond the /metrics
    response itself."""
    return watches_count(node) == 0 and node.metrics()["trilith_http_held_bytes"] < MIB / 8


@pytest.mark.usefixtures("many_files")
def test_dropped_watches_leave_no_memory(node):
    """Opens and drops 10,000 watches in rounds. Later rounds must reuse the memory of the first
    one."""
    sizes = []
    for _ in range(10):
        connections = [open_raw(node, f"key=d{n}") for n in range(1000)]
        # Wait for the responses of only half of the watches, so that the rest are disconnected at
        # arbitrary stages.
        for connection in connections[::2]:
            assert connection.recv(12) == b"HTTP/1.1 200"
        for connection in connections:
            connection.close()
        wait_for(lambda: watches_count(node) == 0, 20, "the watches to close", node)
        sizes.append(node.rss_anon())
    assert holds_nothing(node)
    assert sizes[-1] < sizes[0] + 20 * MIB, sizes


def test_unread_watches_stay_within_the_client_memory_and_skip_no_event(node):
    stuck = [open_raw(node, "key=large") for _ in range(100)]
    with Watch(node, "key=large") as slow:
        first = int(slow.line()["position"].split("@")[0])
        wait_for(lambda: watches_count(node) == 101, 20, "the watches to open", node)
        for _ in range(40):
            assert node.put("large", os.urandom(MIB)).status in (200, 201, 429)
            assert node.metrics()["trilith_http_held_bytes"] <= 33 * MIB
        while node.get("large").status != 200:
            time.sleep(0.1)
        try:
            while (
                isinstance(events := slow.events(), list)
                and events[0]["revision"] < node.get("large").revision
            ):
                first += 1
                assert events[0]["revision"] == first
            assert isinstance(events, list) or events in ("compacted", "overloaded")
        except NETWORK_ERRORS:
            pass
    for connection in stuck:
        connection.close()
    wait_for(lambda: holds_nothing(node), 20, "free memory", node)


def test_an_idle_watch_outlives_the_history(node):
    node.put("large", os.urandom(MIB))
    with Watch(node, "key=rare") as idle:
        for _ in range(20):
            revision = node.put("large", os.urandom(MIB)).revision
        assert node.metrics()["trilith_history_bytes"] <= 32 * MIB
        assert Watch(node, f"key=large&since={revision - 20}").error == "compacted"
        node.put("rare", "")
        assert idle.events()[0]["key"] == "rare"


@pytest.mark.parametrize(
    "nodes_count, options", [(1, []), (2, ["--replicas", "1"])], ids=["unsharded", "with_shards"]
)
def test_a_watch_of_an_unchanged_range_resumes_below_the_history(new_cluster, nodes_count, options):
    """This holds even after restarts, and on a node without a replica."""
    cluster = new_cluster(nodes_count, ["--history", "16MiB", *options])
    for key in ("same/1", "put/1", "deleted/1"):
        write(cluster, "PUT", f"/v1/kv/{{a}}{key}", "")
    with Watch(cluster.nodes[0], "prefix=") as watch:
        position = watch.line()["position"]

    write(cluster, "PUT", "/v1/kv/{a}next/1", "rebuilt")
    write(cluster, "PUT", "/v1/kv/{a}put/1", "")
    write(cluster, "DELETE", "/v1/kv/{a}deleted/1")
    for _ in range(7):
        write(cluster, "PUT", "/v1/kv/{a}large", os.urandom(MIB))
    restart_all(cluster, signal.SIGTERM)

    def proofs_count():
        return sum(node.metrics()["trilith_watch_proofs_total"] for node in cluster.nodes)

    with contextlib.ExitStack() as stack:
        watches = [
            stack.enter_context(Watch(node, f"prefix={{a}}same/&since={position}"))
            for node in cluster.nodes
        ]
        for node, name in itertools.product(cluster.nodes, ("put", "deleted")):
            assert Watch(node, f"prefix={{a}}{name}/&since={position}").error == "compacted", name
        wait_for(lambda: proofs_count() >= nodes_count, 30, "proofs")
        write(cluster, "PUT", "/v1/kv/{a}same/2", "")
        assert [watch.events()[0]["key"] for watch in watches] == ["{a}same/2"] * nodes_count

    for node in cluster.nodes:
        with Watch(node, f"prefix={{a}}next/&since={position}") as watch:
            assert watch.events()[0]["value"] == "rebuilt"


def test_a_watch_ends_with_its_token_its_node_or_the_leader(new_cluster):
    cluster = new_cluster(3, secured=True)
    a, b, c = cluster.nodes
    token = a.request("POST", "/v1/tokens", '{"name":"shop","write":["shop/"]}').json()["token"]
    shop = {"Authorization": f"Bearer {token}"}
    assert Watch(b, "prefix=sho", shop).error == "forbidden"
    assert b.request("DELETE", "/v1/kv?prefix=sho", headers=shop).status == 403

    foreign, own = (
        b.request("POST", "/v1/leases?ttl=100", headers=h).json()["lease"] for h in ({}, shop)
    )
    for lease, status in ((foreign, 403), (own, 200)):
        response = b.request("PUT", f"/v1/kv/shop/l?lease={lease}", "", shop)
        assert response.status // 100 == status // 100
        for method in ("GET", "POST", "DELETE"):
            assert b.request(method, f"/v1/leases/{lease}", headers=shop).status == status

    with Watch(b, "prefix=shop/", shop) as watch:
        assert a.request("DELETE", "/v1/tokens/shop").json()["lagging"] == []
        revision = a.put("shop/secret", "").revision
        assert watch.events() == "unauthenticated"

    # After a clean restart, past events must be read from the table instead of memory.
    restart_all(cluster, signal.SIGTERM)
    with Watch(a, f"prefix=shop/&since={revision - 1}") as cut_off, Watch(b, "key=x") as stopping:
        assert cut_off.events()[0]["revision"] == revision
        b.kill(signal.SIGTERM)
        assert stopping.events() == "stopping"
        c.kill()
        assert cut_off.events() == "no_leader"


# ---- keys with a TTL ----


class TestExpiry:
    @pytest.fixture(scope="class")
    def cluster(self):
        """A shared cluster, whose replicas must be equal and intact after the tests."""
        with Cluster(3, ["--enable-fault-injection"]) as cluster:
            yield cluster
            cluster.wait_equal()
            for node in cluster.nodes:
                node.kill(signal.SIGTERM)
            assert run_trilith(cluster.nodes, "inspect", cluster.nodes[0].dir).returncode == 0

    def test_keys_expire_after_their_ttl_or_lease(self, cluster):
        with Watch(cluster.followers()[0], "prefix=e/") as watch:
            began = time.monotonic()
            lease = write(cluster, "POST", "/v1/leases?ttl=2")["lease"]
            put_many(cluster, ["e/a", "e/b"], lease=lease)
            write(cluster, "PUT", "/v1/kv/e/c?ttl=1", "")
            assert [len(watch.events()) for _ in range(2)] == [2, 1]

            expired = []
            while len(expired) < 3:
                events = watch.events()
                expired += [
                    (event["key"], event["expired"], time.monotonic() - began) for event in events
                ]
            for key, is_expired, seconds in expired:
                ttl = 1 if key == "e/c" else 2
                assert is_expired and seconds >= ttl, expired
                at_most("the delay of an expiry", seconds - ttl, 1.1, " s")

    @pytest.mark.tier(3)
    def test_a_key_expires_although_all_nodes_restart_within_each_ttl(self, cluster):
        began = time.monotonic()
        write(cluster, "PUT", "/v1/kv/long?ttl=4", "")
        for _ in range(8):
            restart_all(cluster, signal.SIGKILL)
            leader = cluster.leader()
            wait_for(
                lambda: any(n.metrics()["trilith_expiry_ticks_total"] for n in cluster.nodes)
                or leader.get("long").status == 404,
                20,
                "a tick",
            )
            is_absent = '{"if":[{"key":"long","exists":false}]}'
            if write(cluster, "POST", "/v1/txn", is_absent)["succeeded"]:
                assert time.monotonic() - began >= 4
                return
        pytest.fail("the key does not expire")

    def test_a_large_lease_is_listed_and_revoked_in_steps(self, cluster):
        node = cluster.nodes[0]
        lease = write(cluster, "POST", "/v1/leases?ttl=1000")["lease"]
        put_many(cluster, (f"l/{n:04}" for n in range(2500)), lease=lease)
        first = node.request("GET", f"/v1/leases/{lease}").json()
        second = node.request("GET", f"/v1/leases/{lease}?after={first['next']}").json()
        listed = [item["key"] for item in first["keys"] + second["keys"]]
        assert listed == [f"l/{n:04}" for n in range(2000)]

        write(cluster, "PUT", "/v1/kv/l/brief?ttl=1", "")
        for each in cluster.nodes:
            each.request("POST", "/v1/faults/full-disk", '{"on":true}')
        # A simulated full disk blocks the expiry of keys. If the TTL of l/brief ends meanwhile, the
        # leader must delete that key afterwards.
        wait_for(lambda: node.put("refused", "").status == 507, 20, "a full disk")
        for each in cluster.nodes:
            each.request("POST", "/v1/faults/full-disk", '{"on":false}')

        assert write(cluster, "DELETE", f"/v1/leases/{lease}")["deleted"] == 1024
        assert node.request("POST", f"/v1/leases/{lease}").json()["error"]["code"] == "no_lease"
        wait_for(lambda: count(node, "l/") == 0, 20, "the ticks to delete the other keys")

    def test_a_large_deletion_is_executed_once(self, cluster):
        node, once = cluster.nodes[0], {"Idempotency-Key": "once"}
        put_many(cluster, (f"r/{n}" for n in range(3000)))
        assert node.request("DELETE", "/v1/kv?prefix=r/", headers=once).json()["deleted"] == 3000
        put_many(cluster, ["r/new"])
        assert node.request("DELETE", "/v1/kv?prefix=r/", headers=once).json()["deleted"] == 3000
        assert count(node, "r/") == 1

    @pytest.mark.tier(3)
    def test_a_restore_keeps_ttls_and_leases_but_no_history(self, cluster, new_cluster):
        put_many(cluster, (f"deleted/{n}" for n in range(10)))
        write(cluster, "DELETE", "/v1/kv?prefix=deleted/")
        began = time.monotonic()
        lease = write(cluster, "POST", "/v1/leases?ttl=500")["lease"]
        put_many(cluster, ["b/leased"], lease=lease)
        put_many(cluster, ["b/timed"], ttl=300)
        position = write(cluster, "PUT", "/v1/kv/b/brief?ttl=3", "")["revision"]
        backup = os.path.join(cluster.dir, "backup")
        assert run_trilith(cluster.nodes, "backup", backup).returncode == 0
        with open(backup, "rb") as file:
            assert b"deleted/5" not in file.read()

        sharded = new_cluster(2, ["--replicas", "1"])
        done = run_trilith(sharded.nodes, "restore", backup)
        assert done.returncode == 1, done.stderr
        assert b"has no tag" in done.stderr
        assert sharded.nodes[0].ready()

        [node] = new_cluster(1).nodes
        done = run_trilith([node], "restore", backup)
        assert done.returncode == 0, done.stderr
        rows = {row["key"]: row for row in node.rows("b/")}
        check_remaining(rows["b/timed"]["ttl"], 300, began)
        check_remaining(rows["b/leased"]["ttl"], 500, began)
        assert Watch(node, f"prefix=b/&since={position}").error == "compacted"
        assert Watch(node, f"key=absent&since={position}").error == "compacted"
        # A restore adds only the microseconds of a day, and those since the backup, to the revision.
        assert position < node.put("new", "").revision - 86_400 * 10**6 < 10**10
        wait_for(lambda: node.get("b/brief").status == 404, 20, "a restored key to expire")
        assert node.request("DELETE", f"/v1/leases/{lease}").json()["deleted"] == 1


# ---- leases with shards ----


def read(node, path):
    """Repeats a GET while the status is 5xx, and returns the response."""
    deadline = time.monotonic() + 120
    while (response := node.request("GET", path)).status >= 500:
        assert time.monotonic() < deadline, response
        time.sleep(0.02)
    return response


def tagged_lease(cluster, tag, keys_count, ttl=1000):
    lease = write(cluster, "POST", f"/v1/leases?ttl={ttl}&tag={tag}")["lease"]
    assert int(float(lease)) == int(lease)
    put_many(cluster, (f"{{{tag}}}{n:04}" for n in range(keys_count)), lease=lease)
    return lease


def check_remaining(remaining, ttl, began):
    """Checks the remaining seconds of a TTL that was set after the time `began`. One second is
    allowed for rounding."""
    assert ttl - (time.monotonic() - began) - 1 <= remaining <= ttl


def expect_leases(cluster, leases):
    """Checks that every node reports the leases. `leases` maps the {tag} that a lease's keys share
    to (lease id, number of keys)."""
    for node, (tag, (lease, keys_count)) in itertools.product(cluster.nodes, leases.items()):
        page = read(node, f"/v1/leases/{lease}").json()
        keys = page["keys"]
        if page["next"]:
            page = read(node, f"/v1/leases/{lease}?after={urllib.parse.quote(page['next'])}").json()
            keys += page["keys"]
        assert keys == [{"key": f"{{{tag}}}{n:04}"} for n in range(keys_count)], (tag, len(keys))
        assert page["next"] is None, page
        assert page["ttl"] == 1000, page
        assert 500 < page["remaining"] <= 1000, page


def save(cluster):
    backup = os.path.join(cluster.dir, "backup")
    done = run_trilith(cluster.nodes, "backup", "-", env={**os.environ, **cluster.env})
    assert done.returncode == 0, done.stderr
    with open(backup, "wb") as file:
        file.write(done.stdout)
    return backup, done.stdout


def restore_leases(source, target, leases):
    done = run_trilith(target.nodes, "restore", "--open", save(source)[0])
    assert done.returncode == 0, done.stderr
    expect_leases(target, leases)


def check_owners(cluster):
    token = write(cluster, "POST", "/v1/tokens", '{"name":"shop","write":["{shop}"]}')["token"]
    shop, foreign = {"Authorization": f"Bearer {token}"}, tagged_lease(cluster, "shop", 0)
    for node in cluster.nodes:
        own = node.request("POST", "/v1/leases?ttl=1000&tag=shop", headers=shop).json()["lease"]
        for (lease, status), method in itertools.product(
            ((foreign, 403), (own, 200)), ("GET", "POST", "DELETE")
        ):
            assert node.request(method, f"/v1/leases/{lease}", headers=shop).status == status
        assert read(node, f"/v1/leases/{own}").json()["error"]["code"] == "no_lease"


@pytest.mark.tier(3)
def test_leases_with_shards_survive_restores_and_a_move(new_cluster):
    # With --replicas 1, each lease is stored on only one of the two nodes, so the other node must
    # forward requests.
    first = new_cluster(2, ["--replicas", "1"], secured=True)
    plain, second = new_cluster(1), new_cluster(2, ["--replicas", "1"])
    leases = {
        f"w{n}": (tagged_lease(first, f"w{n}", keys_count), keys_count)
        for n, keys_count in enumerate((0, 1, 2, 3, 1001))
    }
    expect_leases(first, leases)
    check_owners(first)
    restore_leases(first, plain, leases)
    brief = tagged_lease(first, "brief", 0, ttl=1)
    wait_for(
        lambda: read(first.nodes[0], f"/v1/leases/{brief}").status == 404, 30, "a lease to expire"
    )

    # With shards, a lease is limited to keys with one {tag}. An unsharded cluster accepts the tag,
    # but lets any key use the lease.
    leases["plain"] = (lease := tagged_lease(plain, "plain", 2), 2)
    write(plain, "PUT", f"/v1/kv/stray?lease={lease}", "")
    backup, content = save(plain)
    done = run_trilith(second.nodes, "restore", backup)
    assert done.returncode == 1, done.stderr
    assert f"lease {lease} has a key without its tag".encode() in done.stderr
    with Cluster(1, ["--replicas", "1"]) as third:
        done = run_trilith(third.nodes, "restore", "--open", "-", input=content)
        assert done.returncode == 1 and b"has a key without its tag" in done.stderr
    write(plain, "DELETE", "/v1/kv/stray")
    restore_leases(plain, second, leases)

    # Leases must survive when the removal of a node moves their data to another node.
    done = run_trilith(second.nodes[:1], "members", "remove", second.nodes[1].address, timeout=300)
    assert done.returncode == 0, done.stderr
    second.nodes[1].kill()
    second.drop(second.nodes[1])
    expect_leases(second, leases)
    write(second, "PUT", "/v1/kv/%7Bw1%7Dlate", "")
    write(second, "POST", f"/v1/kv/%7Bw1%7Dlate?op=touch&lease={leases['w1'][0]}")
    assert [
        write(second, "DELETE", f"/v1/leases/{lease}")["deleted"] for lease, _ in leases.values()
    ] == [0, 2, 2, 3, 1001, 2]
