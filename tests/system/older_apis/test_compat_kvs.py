"""Tests /kvs on real processes that are configured by the variables ip_port, VIEW and K.

- Three nodes and K=3: what is written on one node is read on the next one at once, a value of 1.5
  MiB is written and read, and the partition is described.
- Two nodes and K=3: a third one that is started without a view waits, also after a restart.
  view_update adds it, it has all keys, and is removed again. With TRILITH_TENTATIVE_WRITES=no,
  requests need a quorum or get 503.
"""

import time

import pytest

from lib.cluster import Cluster, free_ports, is_strict, wait_for
from lib.limits import at_most
from lib.older_apis import K, SUCCESS, UNAVAILABLE, KvsMember, waits

pytestmark = [pytest.mark.tier(1), pytest.mark.usefixtures("also_strict")]

KEYS = 30
VALUE_BYTES_MAX = 1536 * 1024


class Store(Cluster):
    """A cluster for tests of the /kvs API that refuses writes without a quorum. Unless the timing
    is strict, its request timeout is raised to suit a busy machine."""

    def __init__(self, count):
        timeout = {} if is_strict() else {"TRILITH_REQUEST_TIMEOUT": "30s"}
        super().__init__(count, env={**timeout, "TRILITH_TENTATIVE_WRITES": "no"})

    def make_nodes(self, count):
        return [KvsMember(self, port) for port in free_ports(count)]

    def add_waiting(self):
        """Returns a new, unstarted node that has no member list and will therefore wait to be added
        to a cluster."""
        node = KvsMember(self, free_ports(1)[0])
        node.has_view = False
        self.nodes.append(node)
        return node


@pytest.fixture(scope="module")
def store(also_strict):
    with Store(K) as store:
        yield store


@pytest.fixture
def pair():
    """A new cluster with one node fewer than K."""
    with Store(K - 1) as store:
        yield store


def error(text):
    return {"msg": "error", "error": text}


def put(node, key, value, payload):
    """Writes a key through /kvs and returns the new causal payload, which must not be older than
    `payload`."""
    status, response = node.ask("PUT", "/kvs", key=key, value=value, causal_payload=payload)
    later = response.get("causal_payload", "")
    assert later.isdigit() and int(later) >= int(payload or 0), (payload, response)
    expected = {
        **SUCCESS,
        "partition_id": 0,
        "causal_payload": later,
        "timestamp": later[:-6],
        "replaced": response["replaced"],
    }
    assert response == expected and status == (200 if response["replaced"] else 201)
    return later


def expect_value(node, key, value, payload):
    status, response = node.ask("GET", "/kvs", key=key, causal_payload=payload)
    expected = {
        **SUCCESS,
        "value": value,
        "partition_id": 0,
        "causal_payload": payload,
        "timestamp": payload[:-6],
    }
    assert (status, response) == (200, expected), (key, payload)


def put_keys(nodes, payload=""):
    """Writes keys through the nodes in turn, and at once reads each key from the next node. Returns
    the last causal payload."""
    for i in range(KEYS):
        payload = put(nodes[i % len(nodes)], f"key_{i}", f"value {i} & more", payload)
        expect_value(nodes[(i + 1) % len(nodes)], f"key_{i}", f"value {i} & more", payload)
    return payload


def expect_partition(nodes, members, keys_count):
    for node in nodes:
        assert node.ask("GET", "/kvs/get_partition_id") == (200, {**SUCCESS, "partition_id": 0})
        assert node.ask("GET", "/kvs/get_all_partition_ids") == (
            200,
            {**SUCCESS, "partition_id_list": [0]},
        )
        response = node.ask("GET", "/kvs/get_partition_members", partition_id=0)
        assert response == (200, {**SUCCESS, "partition_members": [n.address for n in members]})
        assert node.ask("GET", "/kvs/get_number_of_keys") == (200, {"count": keys_count})


def test_writes_are_visible_on_the_next_node(store):
    a, b, c = store.nodes
    payload = put_keys(store.nodes)
    assert put(a, "key_0", "again", payload) >= payload
    assert b.ask("GET", "/kvs", key="key_0")[1]["value"] == "again"
    assert b.ask("DELETE", "/kvs", key="key_0") == (200, SUCCESS)
    assert c.ask("GET", "/kvs", key="key_0") == (404, error("key does not exist"))
    assert c.ask("DELETE", "/kvs", key="key_0") == (404, error("key does not exist"))
    expect_partition(store.nodes, store.nodes, KEYS - 1)


@pytest.mark.parametrize("text", ["v", "é", "\x01"], ids=["ascii", "utf8", "control"])
def test_value_of_the_maximum_size_is_stored(store, text):
    """Writes and reads values of the maximum size, including values whose bytes all need escaping
    in the request or the response."""
    a, b, _ = store.nodes
    payload = put(a, "large", "small", "")
    value = text * (VALUE_BYTES_MAX // len(text.encode()))
    began = time.monotonic()
    payload = put(a, "large", value, payload)
    middle = time.monotonic()
    expect_value(b, "large", value, payload)
    print(
        f"compat_kvs: 1.5 MiB of {text!r}: put {(middle - began) * 1000:.0f} ms, "
        f"get {(time.monotonic() - middle) * 1000:.0f} ms"
    )
    assert a.ask("PUT", "/kvs", key="large", value=value + "v") == (400, error("value too long"))
    assert b.ask("DELETE", "/kvs", key="large") == (200, SUCCESS)


def test_waiting_node_is_added_and_removed(pair):
    """Checks that a third node can be added to a two-node cluster through /kvs, and removed
    again."""
    founders = list(pair.nodes)
    payload = put_keys(founders)
    third = pair.add_waiting()
    for _ in range(2):
        # Requests to a node without a cluster wait for the whole request timeout, so keep that
        # timeout short.
        third.start({"TRILITH_REQUEST_TIMEOUT": "200ms"})
        wait_for(lambda: waits(third), 20, "the node to say that it waits", third)
        assert third.ask_once("GET", "/kvs", key="key_1") == UNAVAILABLE
        assert third.ask_once("PUT", "/kvs", key="key_1", value="v") == UNAVAILABLE
        assert third.ask_once("GET", "/kvs/get_partition_id") == UNAVAILABLE
        assert third.get("key_1", repeats=False).status == 503
        assert third.kill(15) == 0
    third.start()
    wait_for(lambda: waits(third), 20, "the node to say that it waits", third)
    view = {"ip_port": third.address, "type": "add"}
    added = {**SUCCESS, "partition_id": 0, "number_of_partitions": 1}
    assert founders[1].ask("PUT", "/kvs/view_update", **view) == (200, added)
    expect_partition(pair.nodes, pair.nodes, KEYS)
    for i in range(KEYS):
        expect_value(third, f"key_{i}", f"value {i} & more", payload)
    assert third.ask("PUT", "/kvs/view_update", **view) == (200, added), "it is a member already"
    assert third.kill(15) == 0
    third.start()
    pair.wait_ready([third])
    put(third, "key_0", "by the third", payload)

    view["type"] = "remove"
    assert founders[0].ask("PUT", "/kvs/view_update", **view) == (
        200,
        {**SUCCESS, "number_of_partitions": 1},
    )
    pair.drop(third)
    expect_partition(founders, founders, KEYS)
    assert founders[1].ask("PUT", "/kvs/view_update", **view) == (404, error("node does not exist"))
    assert founders[1].ask("GET", "/kvs", key="key_0")[1]["value"] == "by the third"


def test_requests_fail_without_a_quorum(pair):
    put_keys(pair.nodes)
    left, lost = pair.nodes
    lost.kill()
    # Wait until all leaders have stepped down, because a leader would log the next PUT and might
    # commit it later.
    wait_for(
        lambda: len(left.request("GET", "/readyz?verbose").json()["without_leader"]) == 25,
        20,
        "every group to notice that the node is alone",
        left,
    )
    for method, fields in (("PUT", {"value": "v"}), ("GET", {}), ("DELETE", {})):
        began = time.monotonic()
        assert left.ask_once(method, "/kvs", key="key_2", **fields) == UNAVAILABLE
        at_most(
            f"/kvs: {method} without a quorum, until its 503", time.monotonic() - began, 1, " s"
        )
    lost.start()
    pair.wait_ready()
    assert left.ask("GET", "/kvs", key="key_2")[1]["value"] == "value 2 & more"
