"""Runs typical scenarios of /key-value-store on three nodes, each in a network namespace of its
own.

The nodes are started with only the environment variables of that API.

- A node is stopped and its disk deleted: it leaves the view, and writes go on. After a restart it
  is back in its old place in the view, with all keys.
- Each node in turn is cut off from the network, a key is written elsewhere, the node is connected
  again, and at once the key is written there with the newer metadata: the write is accepted, and
  all nodes agree.
- A node is added while it starts: when the response arrives, every node has it in its view. It is
  deleted again.
"""

import shutil
import time

import pytest

from lib.cluster import is_strict, wait_for
from lib.limits import at_most
from lib.namespaces import Network
from lib.older_apis import DIALECTS, Member, Store, await_view, have_leader
from lib.server_process import EXIT_DIR

pytestmark = [pytest.mark.private_network, pytest.mark.usefixtures("also_strict")]

KEYS = 30


class Client:
    """A client that sends the causal metadata of each response with its next request, and records
    its writes."""

    def __init__(self):
        self.metadata, self.written = "", {}

    def put(self, node, key, value):
        status, response = node.ask(
            "PUT", f"/key-value-store/{key}", {"value": value, "causal-metadata": self.metadata}
        )
        expected = (
            (200, "Updated successfully", True)
            if key in self.written
            else (201, "Added successfully", False)
        )
        assert (status, response.get("message"), response.get("replaced")) == expected, (
            key,
            response,
        )
        assert int(response["causal-metadata"]) > int(self.metadata or 0), (self.metadata, response)
        self.metadata, self.written[key] = response["causal-metadata"], value

    def sees_all(self, node):
        """Returns whether the node serves every key that this client has written. Fails if a value
        is stale."""
        for key, value in self.written.items():
            status, response = node.ask(
                "GET", f"/key-value-store/{key}", {"causal-metadata": self.metadata}
            )
            if status != 200:
                return False
            assert response["value"] == value, (node.address, key, response)
        return True


def replace_disk(store, client):
    # Replace the second of three nodes, to check that a rejoining node keeps its position in the
    # member list.
    gone = store.nodes[1]
    rest = [n for n in store.nodes if n is not gone]
    assert gone.kill(15) == 0
    began = time.monotonic()
    shutil.rmtree(gone.dir)
    await_view(store, rest, rest)
    at_most("a stopped node: until it has left the view", time.monotonic() - began, 10, " s")
    for i in range(KEYS, 2 * KEYS):
        client.put(rest[i % 2], f"key{i}", i)
    gone.start()
    began = time.monotonic()
    await_view(store, store.nodes, store.nodes)
    at_most(
        "a node with an empty disk: until it is in the view", time.monotonic() - began, 10, " s"
    )
    wait_for(lambda: client.sees_all(gone), 30, "all keys", gone)
    store.wait_members(store.nodes)
    at_most("a node with an empty disk: until it votes again", time.monotonic() - began, 15, " s")


def cut_off(store, client, away):
    rest = [n for n in store.nodes if n is not away]
    store.network.pull(away.i)
    try:
        wait_for(lambda: have_leader(rest), 30, "a leader among those that are left")
        client.put(rest[0], "shared", f"while {away.i} is away")
        await_view(store, rest, rest)
        client.put(rest[1], "shared", f"the view lacks {away.i}")
    finally:
        store.network.plug(away.i)
    began = time.monotonic()
    client.put(away, "shared", f"{away.i} is back")
    at_most(
        "a node cut off is connected again: until it has taken a write",
        time.monotonic() - began,
        5,
        " s",
    )
    for node in store.nodes:
        assert client.sees_all(node), node.address
    at_most(
        "a node cut off is connected again: until all nodes agree",
        time.monotonic() - began,
        5,
        " s",
    )
    await_view(store, store.nodes, store.nodes)


def change_view(node, method, address):
    """Adds or removes a member through /key-value-store-view. Retries after a 503, unless the
    timing is strict."""
    responses = []

    def has_response():
        responses[:] = [
            node.ask(method, "/key-value-store-view", {"socket-address": address}, timeout=70)
        ]
        return is_strict() or responses[0][0] != 503

    wait_for(has_response, 60, f"{method} of {address}")
    return responses[0]


def add_and_delete(store, client):
    first, joiner = store.nodes[0], Member(store, 3)
    view = store.view
    store.view += f",{joiner.address}"
    store.nodes.append(joiner)  # Register the node, so that the cluster's cleanup stops it.
    joiner.start()
    if is_strict():
        wait_for(
            lambda: "event=listening" in joiner.log_text(), 30, "the new node to listen", joiner
        )
    status, response = change_view(first, "PUT", joiner.address)
    # On a slow machine, the new node may join by itself before the request to add it arrives.
    if status == 404:
        assert response["error"] == "Socket address already exists in the view", response
        await_view(store, store.nodes, store.nodes)
    else:
        assert (status, response) == (201, {"message": "Replica added successfully to the view"})
        assert [n.view() for n in store.nodes] == [store.view] * 4
    assert client.sees_all(joiner)
    status, response = change_view(first, "DELETE", joiner.address)
    assert (status, response) == (200, {"message": "Replica deleted successfully from the view"})
    store.drop(joiner)
    store.view = view
    assert [n.view() for n in store.nodes] == [view] * 3
    joiner.wait_exit(EXIT_DIR)
    status, response = change_view(first, "DELETE", joiner.address)
    assert (status, response["error"]) == (
        404,
        "Socket address does not exist in the view",
    ), response


def fill(store):
    """Waits until every node lists all members, writes keys through each node, and returns the
    client that wrote them."""
    client = Client()
    await_view(store, store.nodes, store.nodes)
    store.wait_ready()
    for i in range(KEYS):
        client.put(store.nodes[i % len(store.nodes)], f"key{i}", i)
    return client


def check_lists(node, dialect):
    _, response = node.ask("GET", "/key-value-store-shard/shard-ids")
    assert response["shard-ids"] == ([1] if dialect == "array" else "1"), response
    _, response = node.ask("GET", "/key-value-store-shard/shard-id-members/1")
    members = response["shard-id-members"]
    assert members == (node.cluster.view.split(",") if dialect == "array" else node.cluster.view)


@pytest.fixture(scope="module")
def network():
    network = Network(4)
    yield network
    network.close()


@pytest.fixture(scope="class", params=list(DIALECTS))
def dialect(request):
    return request.param


class TestDialect:
    """These tests share a cluster, which must end before another one can use the hosts."""

    @pytest.fixture(scope="class")
    def store(self, network, also_strict, dialect):
        with Store(network, variables=DIALECTS[dialect]) as store:
            yield store

    @pytest.fixture(scope="class")
    def client(self, store):
        return fill(store)

    def test_lists_have_the_configured_format(self, store, client, dialect):
        check_lists(store.nodes[0], dialect)

    def test_node_with_an_empty_disk_returns_to_its_place(self, store, client):
        replace_disk(store, client)

    @pytest.mark.tier(3)
    def test_reconnected_node_accepts_newer_metadata(self, store, client):
        for node in store.nodes:
            cut_off(store, client, node)

    def test_node_is_added_and_deleted(self, store, client):
        add_and_delete(store, client)


def test_ip_port_can_replace_socket_address(network):
    with Store(network, "ip_port") as store:
        replace_disk(store, fill(store))
