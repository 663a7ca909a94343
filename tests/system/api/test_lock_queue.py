"""Tests op=lock and op=unlock with plain HTTP."""

import signal
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.client_cluster import queue_of
from lib.cluster import Cluster, wait_for
from lib.secured import add_token, ask, bearer


@pytest.fixture(scope="module", params=["plain", "shards"])
def cluster(request):
    """With two shards, some nodes do not store a given key."""
    count, options = (3, []) if request.param == "plain" else (4, ["--shards", "2"])
    with Cluster(count, options) as cluster:
        yield cluster


@pytest.fixture
def pool():
    with ThreadPoolExecutor(8) as pool:
        yield pool


class Client:
    def __init__(self, node, key, ttl=60):
        self.node, self.key, self.ttl, self.holder = node, key, ttl, str(uuid.uuid4())

    def lock_path(self, wait):
        return f"/v1/kv/{self.key}?op=lock&ttl={self.ttl}&holder={self.holder}&wait={wait}"

    def lock(self, wait=0):
        return self.node.request("POST", self.lock_path(wait), self.holder, timeout=90)

    def unlock(self):
        return self.node.request("POST", f"/v1/kv/{self.key}?op=unlock&holder={self.holder}")

    def is_queued(self):
        return self.holder in [row["value"] for row in queue_of(self.node.cluster, self.key)]

    def enqueue(self, pool):
        response = pool.submit(self.lock, 60)
        wait_for(self.is_queued, 20, "the entry")
        return response


def code_of(response):
    return response.status, response.json()["error"]["code"]


def test_each_release_hands_the_lock_to_the_next_waiter_in_its_own_revision(cluster, pool):
    holder, *waiters = (Client(node, "fair") for node in cluster.nodes * 2)
    assert holder.lock().status == 201
    responses = [waiter.enqueue(pool) for waiter in waiters]
    for waiter, response in zip(waiters, responses, strict=True):
        assert not response.done()
        revision = holder.unlock().json()["revision"]
        assert response.result().status == 201
        assert response.result().json()["revision"] == revision
        assert waiter.node.get("fair").body.decode() == waiter.holder
        holder = waiter
    etag = {"If-Match": f'"{revision}"'}
    assert holder.node.request("POST", "/v1/kv/fair?op=unlock", headers=etag).status == 200
    assert holder.node.request("POST", "/v1/kv/fair?op=unlock", headers=etag).status == 412
    assert not list(holder.node.rows("fair"))


def test_a_place_outlasts_its_request_and_is_continued_on_another_node(cluster, pool):
    holder, first, second = (Client(node, "place") for node in cluster.nodes[:3])
    holder.lock()
    assert code_of(first.lock()) == (409, "lock_held") and not first.is_queued()
    assert code_of(first.lock("50ms")) == (409, "lock_held")
    response = second.enqueue(pool)
    revision = holder.unlock().json()["revision"]

    first.node = holder.node
    granted = first.lock(60)
    assert (granted.status, granted.json()["revision"]) == (200, revision)
    first.unlock()
    assert response.result().status == 201


def test_waiters_go_on_when_others_leave_or_expire(cluster, pool):
    holder, quitter, dead, last = (Client(cluster.nodes[i % 3], "gone") for i in range(4))
    holder.lock()
    quitter.lock("1ms")
    dead.ttl = 2
    dead.lock("1ms")
    response = last.enqueue(pool)
    assert quitter.unlock().status == 200 and quitter.unlock().status == 404
    holder.node.request("DELETE", "/v1/kv/gone")
    # Only an event can be this early, because the waiter renews its place after 20 s.
    assert response.result(timeout=15).status == 201


def test_a_request_whose_holder_has_left_does_not_get_the_lock(cluster, pool):
    holder, waiter = (Client(node, "left") for node in cluster.nodes[:2])
    holder.lock()
    response = waiter.enqueue(pool)
    waiter.unlock()
    assert "neither the lock nor a place" in waiter.unlock().json()["error"]["message"]
    holder.unlock()
    assert code_of(response.result()) == (409, "lock_held")
    assert not list(holder.node.rows("left"))


def test_node_renews_the_place_of_a_request_until_its_client_disconnects(cluster):
    holder, waiter = Client(cluster.nodes[0], "renewed"), Client(cluster.nodes[1], "renewed", ttl=2)
    holder.lock()
    host, port = waiter.node.address.rsplit(":", 1)
    with socket.create_connection((host, int(port))) as connection:
        head = f"POST {waiter.lock_path(60)} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 36\r\n\r\n"
        connection.sendall((head + waiter.holder).encode())
        wait_for(waiter.is_queued, 20, "the entry")
        entry = queue_of(cluster, "renewed")[0]["key"]
        holder.node.put("renewed-clock?ttl=4", "")
        wait_for(lambda: holder.node.get("renewed-clock").status == 404, 20, "the timer")
        assert [row["key"] for row in queue_of(cluster, "renewed")] == [entry]
    wait_for(lambda: not waiter.is_queued(), 20, "the entry to expire")


def test_a_long_ttl_is_granted_whole(cluster, pool):
    holder, waiter = Client(cluster.nodes[0], "long"), Client(cluster.nodes[1], "long", ttl=3600)
    holder.lock()
    response = waiter.enqueue(pool)
    holder.unlock()
    assert response.result().status == 201
    assert int(holder.node.get("long").headers["Trilith-TTL"]) > 3500


HOLDER = "holder=0123456789abcdef"


@pytest.mark.parametrize(
    "query, body, status, text",
    [
        (f"op=lock&{HOLDER}", "", 400, "ttl"),
        ("op=lock&ttl=5", "", 400, "holder"),
        ("op=lock&ttl=5&holder=web1", "", 400, "random id"),
        (f"op=lock&ttl=5&{HOLDER}%0d%0a", "", 400, "random id"),
        (f"op=lock&ttl=5&{HOLDER}&wait=2d", "", 400, "a day"),
        (f"op=lock&ttl=5&{HOLDER}&wait=-1", "", 400, "wait"),
        (f"op=lock&ttl=5&{HOLDER}", "x" * 4097, 413, "4 KiB"),
        ("op=unlock", "", 400, "If-Match"),
        (f"op=unlock&{HOLDER}&ttl=5", "", 400, "no other argument"),
        (f"op=touch&ttl=5&{HOLDER}", "", 400, "op=lock"),
    ],
    ids=lambda value: str(value)[:48],
)
def test_bad_requests_are_refused(cluster, query, body, status, text):
    response = cluster.nodes[0].request("POST", f"/v1/kv/bad?{query}", body)
    assert response.status == status and text in response.json()["error"]["message"]
    assert not list(cluster.nodes[0].rows("bad"))


def test_the_order_survives_the_loss_of_the_leader(pool):
    with Cluster(3) as cluster:
        leader = cluster.leader()
        cluster.nodes.sort(key=lambda node: node is leader)
        holder, moving, staying = (Client(cluster.nodes[i], "k") for i in (0, 2, 1))
        holder.lock()
        lost, kept = moving.enqueue(pool), staying.enqueue(pool)
        leader.kill()
        assert lost.exception() is not None

        moving.node = holder.node
        continued = pool.submit(moving.lock, 60)
        wait_for(lambda: holder.unlock().status in (200, 404), 20, "the release")
        assert continued.result().status == 200 and not kept.done()
        moving.unlock()
        assert kept.result().status == 201


def test_a_node_that_stops_ends_its_waits_at_once(pool):
    with Cluster(1) as cluster:
        holder, waiter = (Client(cluster.nodes[0], "k") for _ in range(2))
        holder.lock()
        response = pool.submit(waiter.node.request, "POST", waiter.lock_path(60), repeats=False)
        wait_for(lambda: queue_of(cluster, "k"), 20, "the entry")
        cluster.nodes[0].kill(signal.SIGTERM)
        assert code_of(response.result()) == (503, "stopping")


def test_a_waiter_needs_the_right_to_write_until_the_end(pool):
    with Cluster(1, secured=True) as cluster:
        node = cluster.nodes[0]
        holder, waiter = Client(node, "jobs/k"), Client(node, "jobs/k")
        reader = bearer(add_token(node, "reader", read=["jobs/"]))
        writer = bearer(add_token(node, "writer", write=["jobs/"]))
        assert ask(node, reader, "POST", waiter.lock_path(0)).status == 403

        holder.lock()
        response = pool.submit(ask, node, writer, "POST", waiter.lock_path(60))
        wait_for(lambda: queue_of(cluster, "jobs/k"), 20, "the entry")
        node.request("DELETE", "/v1/tokens/writer")
        holder.unlock()
        assert response.result().status == 401
