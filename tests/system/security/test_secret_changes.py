"""Tests changes of a cluster's secret under load."""

import http.client
import os
import threading
import time

import pytest

from lib.cluster import Keys, trusting, wait_for
from lib.load import Load
from lib.secured import (
    MIB,
    SECRET_REFUSALS,
    TIMEOUT,
    add_token,
    ask,
    bearer,
    expect,
    expect_denial,
    handshake_error,
    replace,
    security_of,
    status_with,
    stop,
    wait_logged,
)

with_and_without_shards = pytest.mark.parametrize(
    "count, options", [(3, []), (4, ["--shards", "2"])], ids=["one_group", "shards"]
)


class Writer(threading.Thread):
    """A thread that creates keys through one node, without an Idempotency-Key and without
    retries."""

    LARGE_KEYS = 8

    def __init__(self, node, name, is_large):
        super().__init__(daemon=True)
        self.node, self.prefix, self.is_large = node, name + "/", is_large
        self.acked, self.count, self.failures = {}, 0, []
        self.stop_now = threading.Event()

    def run(self):
        while not self.stop_now.is_set():
            headers, connection = self.node.cluster.headers, self.node.connection(TIMEOUT)
            try:
                for _ in range(2 if self.is_large else 50):
                    self.put(connection, headers)
            except (OSError, http.client.HTTPException, AssertionError) as error:
                self.failures.append(f"{self.prefix}{self.count} at {time.time():.3f}: {error!r}")
                self.stop_now.wait(0.05)
            connection.close()

    def put(self, connection, headers):
        self.count += 1
        key = f"{self.prefix}{self.count % self.LARGE_KEYS if self.is_large else self.count}"
        value = b"%08d" % self.count * (MIB // 8 if self.is_large else 1)
        self.acked.pop(key, None)
        connection.request("PUT", f"/v1/kv/{key}", value, headers)
        response = connection.getresponse()
        body = response.read()
        assert response.status in (200, 201), body
        self.acked[key] = value
        if self.is_large:
            self.stop_now.wait(0.1)

    def check(self):
        if self.is_large:
            stored = {key: self.node.get(key).body for key in self.acked}
        else:
            stored = {row["key"]: row["value"].encode() for row in self.node.rows(self.prefix)}
        lost = [key for key, value in self.acked.items() if stored.get(key) != value]
        assert not lost, "acknowledged writes are lost"


class Writers:
    """A load that writes small values through every node and values of 1 MiB through a follower. No
    request may fail."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.all = [Writer(node, f"small{node.port}", False) for node in cluster.nodes]
        follower = next(node for node in cluster.nodes if node.status()["leader"] != node.address)
        self.all.append(Writer(follower, "large", True))

    def __enter__(self):
        for writer in self.all:
            writer.start()
        self.wait_progress()
        return self

    def wait_progress(self):
        """Waits until every writer has made enough requests to have opened a new connection."""
        goals = {writer: writer.count + (3 if writer.is_large else 51) for writer in self.all}
        for writer, count in goals.items():
            wait_for(lambda: writer.count >= count, 30, "a writer", writer.node)

    def __exit__(self, kind, *_):
        for writer in self.all:
            writer.stop_now.set()
        for writer in self.all:
            writer.join()
        if kind is not None:
            return
        for writer in self.all:
            writer.check()
        failures = "\n".join(failure for writer in self.all for failure in writer.failures[:5])
        assert not failures, failures


def set_lines(node, *lines):
    """Writes a separate secret file for the node. Each of `lines` is an object with a secret, or
    the word "open", which permits access without credentials."""
    node.env["TRILITH_SECRET_FILE"] = node.dir + ".secret"
    replace(node.env["TRILITH_SECRET_FILE"], *(getattr(line, "secret", line) for line in lines))


def wait_lines(nodes, *lines):
    wanted = {
        "open": "open" in lines,
        "secrets": [line.id for line in lines if line != "open"],
        "uses": getattr(lines[0], "id", "open"),
        "outdated_connections": 0,
        "reload_failed": False,
    }
    for node in nodes:
        wait_for(lambda: security_of(node) == wanted, 20, f"{node.address} to have {wanted}", node)


def change_secrets(cluster, *lines):
    for node in cluster.nodes:
        set_lines(node, *lines)
    wait_lines(cluster.nodes, *lines)


def total(cluster, metric):
    return sum(node.metrics()[metric] for node in cluster.nodes)


def start_for_rotation(cluster):
    """Starts a cluster for a rotation of its secret, and returns the old and new credentials.
    Clients trust both CAs, and use a token that survives the rotation."""
    old, new = cluster.keys, Keys(os.path.join(cluster.dir, "new"))
    for node in cluster.nodes:
        set_lines(node, old)
        node.start()
    cluster.wait_ready()
    cluster.tls = trusting(old.ca_file, new.ca_file)
    cluster.headers = bearer(add_token(cluster.nodes[0], "operator", admin=True))
    return old, new


@pytest.mark.tier(3)
@with_and_without_shards
def test_no_write_fails_while_the_secret_is_replaced(new_cluster, count, options):
    cluster = new_cluster(count, options=options, secured=True, start=False)
    old, new = start_for_rotation(cluster)
    node = cluster.nodes[0]
    with Writers(cluster) as writers:
        change_secrets(cluster, old, new)
        assert (status_with(node, old.root), status_with(node, new.root)) == (200, 200)
        connects = total(cluster, "trilith_peer_connects_total")
        # Whenever another secret becomes the first line of the secret file, the nodes replace all
        # peer connections.
        for lines in ((new, old), (old, new), (new, old)):
            change_secrets(cluster, *lines)
        assert (
            total(cluster, "trilith_peer_connects_total")
            >= connects + 3 * 3 * count * (count - 1) // 2
        )
        change_secrets(cluster, new)
        writers.wait_progress()
    assert total(cluster, SECRET_REFUSALS) == 0
    assert (status_with(node, old.root), status_with(node, new.root)) == (401, 200)
    assert handshake_error(node, trusting(old.ca_file))
    assert not handshake_error(node, trusting(new.ca_file))
    stop(*cluster.nodes)


@pytest.mark.tier(3)
@with_and_without_shards
def test_no_write_fails_while_an_open_cluster_is_closed(new_cluster, count, options):
    cluster = new_cluster(count, options=options)
    keys = Keys(os.path.join(cluster.dir, "keys"))
    with Load(cluster, clients=2, pause=0.01) as load:
        for node in cluster.nodes:
            stop(node)
            set_lines(node, "open", keys)
            cluster.wait_ready([node.start()])
    load.check()
    cluster.wait_ready()
    with Writers(cluster) as writers:
        change_secrets(cluster, keys, "open")
        cluster.tls, cluster.headers = trusting(keys.ca_file), bearer(keys.root)
        writers.wait_progress()
        change_secrets(cluster, keys)
        writers.wait_progress()
    assert total(cluster, SECRET_REFUSALS) == 0
    for node in cluster.nodes:
        expect_denial(ask(node, {}, "GET", "/v1/status", tls=None), 403, "tls_required")
        expect_denial(ask(node, {}, "GET", "/v1/status"), 401, "unauthenticated")
    stop(*cluster.nodes)


def test_a_rotation_survives_a_crash_of_the_leader(new_cluster):
    """Tests a rotation of the secret in which the leader hangs while peer connections are being
    replaced, and is then killed."""
    cluster = new_cluster(3, secured=True, start=False)
    old, new = start_for_rotation(cluster)
    change_secrets(cluster, old, new)
    with Load(cluster, clients=2, pause=0.01) as load:
        victim, others = cluster.leader(), cluster.followers()
        victim.pause()
        for node in cluster.nodes:
            set_lines(node, new, old)
        wait_for(
            lambda: all(security_of(node)["uses"] == new.id for node in others),
            20,
            "the new secret",
        )
        victim.kill()
        cluster.wait_ready([victim.start()])
        wait_lines(cluster.nodes, new, old)
        change_secrets(cluster, new)
    load.check()
    cluster.wait_equal()


@pytest.mark.tier(3)
def test_a_node_with_a_deleted_secret_is_disconnected(new_cluster):
    """Checks that a node whose only secret was removed from the other nodes is disconnected and
    receives no more writes."""
    cluster = new_cluster(3, secured=True, start=False)
    old, new = start_for_rotation(cluster)
    *others, left = cluster.nodes
    for node in others:
        set_lines(node, new)
    wait_lines(others, new)
    for node in others:
        wait_logged(node, "event=peer_connection_refused .*reason=secret")
        assert node.metrics()[SECRET_REFUSALS] >= 3
    wait_for(lambda: others[0].put("later", b"1").status in (200, 201), 30, "a write", others[0])
    wait_for(lambda: not left.ready(), 20, "the node to be cut off", left)
    expect(left.get("later", headers={"Trilith-Consistency": "local"}), 404)
    set_lines(left, new)
    cluster.wait_ready()
    cluster.wait_equal()
