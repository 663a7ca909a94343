"""Tests that `trilith token list` shows when and from where each token was last used."""

import contextlib
import os
import re
import time

import pytest

from lib.backups import expect
from lib.cluster import Cluster, trusting, wait_for
from lib.etcd_api import Grpc, add_user, log_in
from lib.secured import (
    TIMEOUT,
    Certificate,
    Session,
    add_token,
    connect,
    head,
    read_response,
    stop,
)

pytestmark = pytest.mark.needs("openssl", "py:hpack")


def now_ms():
    return time.time_ns() // 10**6


def use(node, token, source="127.0.0.1", path="/v1/status"):
    """Sends one request from a loopback address, and returns its status."""
    with connect(node, node.cluster.tls, source=source) as sock, sock.makefile("rb") as stream:
        sock.sendall(head("GET", path, f"Authorization: Bearer {token}"))
        return read_response(stream).status


def uses_of(node):
    return node.request("GET", "/v1/tokens?uses=1").json()["uses"]


def clients_of(node, name):
    return next(token["clients"] for token in uses_of(node)["tokens"] if token["name"] == name)


def used_ms(node, name):
    return clients_of(node, name)[0]["last_used_ms"]


def addresses_of(node, name):
    return [client["address"] for client in clients_of(node, name)]


def status_of(node):
    return node.request("GET", "/v1/status").json()


def commits_of(node):
    return [group["commit"] for group in status_of(node)["groups"]]


def printed(node):
    words = "--secret-file", node.cluster.keys.secret_file, "token", "list"
    return expect(0, "Uses are known since 20", [node], *words).stdout.decode()


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, secured=True) as cluster:
        yield cluster


def test_every_node_lists_the_uses_of_all_nodes_without_a_write(cluster):
    first, second, third = cluster.nodes
    shop, _ = add_token(first, "shop", read=["shop/"]), add_token(first, "idle")
    commit = commits_of(first)

    began = now_ms()
    assert use(first, shop, "127.0.0.2") == 200
    assert use(first, shop[:-1] + "x", "127.0.0.9") == 401
    wait_for(lambda: now_ms() > used_ms(first, "shop"), TIMEOUT, "the clock")
    assert use(second, shop, "127.0.0.3", "/v1/kv/forbidden") == 403
    for node in cluster.nodes:
        assert addresses_of(node, "shop") == ["127.0.0.3", "127.0.0.2"]
        assert began <= used_ms(node, "shop") <= now_ms()
        assert not clients_of(node, "idle")
        assert uses_of(node)["since_ms"] <= began and not uses_of(node)["missing"]
    assert commit == commits_of(first)

    rows = r"root +20\S+ +127.0.0.1\nidle +- +-\nshop +20\S+ +127.0.0.3\nshop +20\S+ +127.0.0.2\n"
    assert re.search(rf"\nNAME +LAST USED +FROM\n{rows}", printed(third))


def test_the_last_eight_clients_stay(cluster):
    node = cluster.nodes[0]
    token = add_token(node, "fleet")
    for number in (*range(1, 12), 5):
        use(node, token, f"127.0.1.{number}")
    assert addresses_of(node, "fleet") == [f"127.0.1.{n}" for n in (5, 11, 10, 9, 8, 7, 6, 4)]

    assert node.request("DELETE", "/v1/tokens/fleet").status == 200
    samples = status_of(node)["uptime_s"] + 2
    wait_for(lambda: status_of(node)["uptime_s"] >= samples, TIMEOUT, "the next sample")
    add_token(node, "fleet")
    assert not addresses_of(node, "fleet")


def test_an_open_watch_and_a_ticket_are_uses(cluster):
    node = cluster.nodes[0]
    with Grpc(node, cluster.keys.root) as admin:
        add_user(admin, "web", "granite", b"web/")
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(Grpc(node, log_in(node, "web", "granite")))
        client.watch(key=b"web/a")
        sock = stack.enter_context(connect(node, cluster.tls))
        token = add_token(node, "mirror", read=["web/"])
        sock.sendall(head("GET", "/v1/watch?prefix=web/", f"Authorization: Bearer {token}"))
        assert sock.recv(100).startswith(b"HTTP/1.1 200")

        began = now_ms()
        for name in "web", "mirror":
            wait_for(lambda n=name: used_ms(node, n) > began, TIMEOUT, name)


def test_each_certificate_of_a_shared_token_is_a_client(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    ca = Certificate(cluster.dir, "ca")
    node = cluster.nodes[0].start(["--tls-client-ca", ca.file])
    cluster.wait_ready()
    add_token(node, "any", any_certificate=True)
    for subject in ("/CN=forgotten job", "/O=nameless"):
        certificate = Certificate(cluster.dir, "client", ca, subject)
        context = trusting(cluster.keys.ca_file)
        context.load_cert_chain(certificate.file, certificate.key_file)
        with Session(node, context) as session:
            assert session.request("GET", "/v1/status").status == 200

    names = [client.get("certificate") for client in clients_of(node, "any")]
    assert names == [None, "forgotten job"]
    assert "127.0.0.1 with the certificate forgotten job\n" in printed(node)


def test_the_list_says_what_it_does_not_know(new_cluster):
    cluster = new_cluster(3, secured=True)
    first, second, third = cluster.nodes
    use(third, add_token(first, "job"), "127.0.0.2")
    since = uses_of(first)["since_ms"]

    stop(third)
    assert uses_of(second)["missing"] == [third.address] and not addresses_of(second, "job")
    assert f'unreachable or too old: "{third.address}"' in printed(second)
    cluster.wait_ready([third.start()])
    assert addresses_of(second, "job") == ["127.0.0.2"]
    assert uses_of(second).items() >= {"since_ms": since, "missing": []}.items()

    stop(third)
    with open(os.path.join(third.dir, "token-uses"), "r+b") as file:
        file.write(b"damage")
    damaged = now_ms()
    cluster.wait_ready([third.start()])
    assert "token_uses_lost" in third.log_text() and uses_of(second)["since_ms"] >= damaged

    removed = now_ms()
    cluster.drop(third)
    words = "--secret-file", cluster.keys.secret_file, "members", "remove", third.address
    expect(0, "", [first], *words)
    cluster.wait_members([first, second])
    assert uses_of(second)["since_ms"] >= removed and not uses_of(second)["missing"]


@pytest.mark.tier(3)
def test_a_crash_keeps_all_but_the_last_seconds(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    use(node, add_token(node, "nightly"), "127.0.0.2")
    path = os.path.join(node.dir, "token-uses")

    def is_saved():
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            return b"nightly" in file.read()

    wait_for(is_saved, TIMEOUT, "the file", node)
    node.kill()
    cluster.wait_ready([node.start()])
    assert addresses_of(node, "nightly") == ["127.0.0.2"]
