"""Tests tentative writes, which a node accepts without a quorum and delivers later. Each node has
its own network namespace.

The nodes get their addresses from SOCKET_ADDRESS or ip_port, so tentative writes are the default.

- Two of three nodes are cut off: the third one accepts a write. Of two nodes with K=2 one is cut
  off: the other one accepts a write, and the first one has it after the heal.
- Each case that docs/older-apis.md describes: both sides write a key, one deletes it, both create
  it; the node that was alone is restarted, loses its disk, is removed.
- The node that was alone is killed before, while and after it sends its writes: each that was
  acknowledged is committed exactly once, or dropped because a quorum had written its key.
"""

import json
import random
import shutil
import time

import pytest

from lib import older_apis
from lib.cluster import run_trilith, wait_for
from lib.limits import at_most
from lib.namespaces import Network, run
from lib.older_apis import UNAVAILABLE, FormMember, Store
from lib.server_process import EXIT_DIR

pytestmark = [pytest.mark.private_network, pytest.mark.timing("default")]

# The seconds to wait for a node to notice the loss of its quorum, which takes half a second.
KNOWN_S = 0.7
KEYS = 40


class Settings:
    rounds = 3  # how often the node that has tentative writes is killed


class PartitionedNetwork(Network):
    """A network whose hosts can be partitioned from each other while the test can still reach all
    of them."""

    def routes(self, verb, side, other):
        for i in side:
            for k in other:
                run(*self.inside(i), "ip", "route", verb, "blackhole", self.hosts[k] + "/32")
                run(*self.inside(k), "ip", "route", verb, "blackhole", self.hosts[i] + "/32")


class Tentative(Store):
    def __init__(self, network, count=3, address_variable="SOCKET_ADDRESS", variables=None):
        self.is_cut = False
        super().__init__(network, address_variable, variables, count)

    @property
    def alone(self):
        return self.nodes[-1]

    @property
    def rest(self):
        return self.nodes[:-1]

    def wait_ready(self, nodes=None, timeout=90):
        super().wait_ready(nodes, timeout)

    def change_routes(self, verb):
        self.network.routes(verb, [self.alone.i], [n.i for n in self.rest])
        self.is_cut = verb == "add"

    def catch_up(self):
        """Lets all nodes catch up, because only an up-to-date replica accepts tentative writes."""
        self.wait_equal()
        time.sleep(0.5)  # No response shows when a replica regards itself as up to date.

    def cut(self):
        """Isolates the last node, and waits until it knows that it has no leader, so that it
        forwards no more writes. Returns the time of the isolation."""
        self.change_routes("add")
        began = time.monotonic()
        wait_for(
            lambda: self.alone.status()["leader"] is None, 30, "the node to be alone", self.alone
        )
        return began

    def await_leader(self):
        wait_for(lambda: older_apis.have_leader(self.rest), 30, "a leader among the others")

    def heal(self):
        self.change_routes("del")

    def __exit__(self, *error):
        super().__exit__(*error)
        if self.is_cut:
            self.heal()


@pytest.fixture(scope="module")
def network():
    network = PartitionedNetwork(3)
    yield network
    network.close()


@pytest.fixture
def store(network):
    with Tentative(network) as store:
        yield store


def write(node, key, value=None):
    """Writes a key through /key-value-store, or deletes it if `value` is None. Returns the status,
    and whether the write is tentative (accepted without a quorum)."""
    method, body = ("DELETE", None) if value is None else ("PUT", json.dumps({"value": value}))
    response = node.request(method, f"/key-value-store/{key}", body=body)
    return response.status, response.headers.get("Trilith-Durability") == "tentative"


def read(node, key):
    status, response = node.ask("GET", f"/key-value-store/{key}")
    assert status in (200, 404), (node.address, key, status, response)
    return response.get("value")


def unsent_count(node):
    return node.request("GET", "/v1/cluster").json()["tentative"]["writes"]


def await_sent(store, timeout=60):
    wait_for(
        lambda: unsent_count(store.alone) == 0,
        timeout,
        "the tentative writes to be sent",
        store.alone,
    )
    store.wait_ready()


def expect(store, values):
    """Checks that every node returns these values through both /key-value-store and /v1."""
    for node in store.nodes:
        for key, value in values.items():
            assert read(node, key) == value, (node.address, key)
            response = node.get(key)
            assert (response.json() if response.status == 200 else None) == value, (
                node.address,
                key,
                response,
            )


def dropped(node):
    return node.log_text().count("event=tentative_write_dropped")


# ---- writes without a quorum ----


def test_read_only_waits_for_tentative_writes_and_refuses_later_ones(store):
    store.catch_up()
    store.cut()
    store.await_leader()
    done = run_trilith(store.rest, "read-only", "on", "--timeout", "2s", text=True)
    assert done.returncode == 6 and store.alone.address in done.stderr, done
    assert write(store.alone, "late", 1) == (201, True)

    store.heal()
    assert run_trilith(store.rest, "read-only", "on", "--timeout", "60s").returncode == 0
    expect(store, {"late": 1})
    store.catch_up()
    store.cut()
    assert write(store.alone, "late", 2) == (409, False)
    assert unsent_count(store.alone) == 0


def test_isolated_node_accepts_writes(store):
    assert write(store.alone, "old", 0) == (201, False)
    store.catch_up()
    began = store.cut()
    assert write(store.alone, "first", 1) == (201, True)
    loss = time.monotonic() - began
    began = time.monotonic()
    assert write(store.alone, "second", 2) == (201, True)
    known = time.monotonic() - began
    response = store.alone.request("GET", "/key-value-store/second")
    assert (response.status, response.json()["value"]) == (200, 2), response
    assert int(response.headers["Trilith-Age"]) <= 60, response.headers
    assert read(store.alone, "old") == 0
    assert store.alone.get("second").status == 503, "/v1 has no part in it"
    shown = run_trilith([store.alone], "-o", "table", "status", text=True).stdout
    assert f"{store.alone.address} holds 2 tentative writes" in shown, shown
    assert store.alone.get("second?consistency=local").status == 404
    store.await_leader()
    assert read(store.rest[0], "second") is None
    store.heal()
    await_sent(store)
    expect(store, {"old": 0, "first": 1, "second": 2})
    at_most("a tentative write: from the loss of the quorum on", loss, KNOWN_S, " s")
    at_most("a tentative write, once the loss is known", known * 1000, 20, " ms")
    print(
        f"tentative: two of three nodes cut off: a write {loss:.2f} s after the loss, the next in "
        f"{known * 1000:.0f} ms",
        flush=True,
    )


class Pair(Tentative):
    def make_node(self, i):
        return FormMember(self, i)


def test_one_of_two_nodes_accepts_a_write(network):
    with Pair(network, 2, "ip_port", {"K": "2"}) as store:
        first, other = store.alone, store.rest[0]
        status, response = other.ask("PUT", "/kvs", key="cat", value="before", causal_payload="")
        assert status == 201, response
        store.catch_up()
        store.cut()
        payload, responses = response["causal_payload"], []
        # Retry the write, because an isolated leader accepts writes without a quorum only after it
        # has stepped down.
        wait_for(
            lambda: responses.append(
                other.ask_once("PUT", "/kvs", key="cat", value="during", causal_payload=payload)
            )
            or responses[-1] != UNAVAILABLE,
            10,
            "a tentative write",
            other,
        )
        assert responses[-1][0] == 200, responses
        store.heal()
        began = time.monotonic()
        wait_for(
            lambda: first.ask("GET", "/kvs", key="cat", causal_payload="")[1].get("value")
            == "during",
            30,
            "the value on the node that was cut off",
            first,
        )
        took = time.monotonic() - began
    at_most(
        "one of two nodes cut off: from the heal until it has the other one's write", took, 5, " s"
    )
    print(
        f"tentative: one of two nodes cut off: the write arrives {took:.2f} s after the heal",
        flush=True,
    )


# ---- conflicts between writes on both sides of a network partition ----


def test_writes_of_the_quorum_win(store):
    for key in ("both", "gone-there", "gone-here", "alone"):
        assert write(store.rest[0], key, "before") == (201, False)
    store.catch_up()
    store.cut()
    store.await_leader()
    here, there = store.alone, store.rest[0]
    for key, values, wanted in (
        ("both", ("here", "there"), (200, 200)),
        ("gone-there", ("here", None), (200, 200)),
        ("gone-here", (None, "there"), (200, 200)),
        ("created", ("here", "there"), (201, 201)),
    ):
        assert write(here, key, values[0]) == (wanted[0], True), key
        assert write(there, key, values[1]) == (wanted[1], False), key
    assert write(here, "alone", "here") == (200, True)
    assert [read(here, k) for k in ("both", "gone-there", "gone-here", "created")] == [
        "here",
        "here",
        None,
        "here",
    ]
    store.heal()
    await_sent(store)
    expect(
        store,
        {
            "both": "there",
            "gone-there": None,
            "gone-here": "there",
            "created": "there",
            "alone": "here",
        },
    )
    assert dropped(here) == 4, here.log_text()[-2000:]
    counts = here.request("GET", "/v1/cluster").json()["tentative"]
    assert (counts["committed"], counts["dropped"]) == (1, 4), counts


def test_writes_outlast_a_restart(store):
    store.cut()
    assert write(store.alone, "kept", 1) == (201, True)
    store.alone.kill()
    store.alone.start()
    wait_for(lambda: store.alone.ask("GET", "/v1/status")[0] == 200, 20, "a response", store.alone)
    assert write(store.alone, "kept", 2)[0] == 503, "it cannot know how much it has missed"
    store.alone.kill()
    # Writes accepted without a quorum must still reach the cluster after a restart that disables
    # such writes.
    store.env = older_apis.STRICT
    store.alone.start()
    store.heal()
    store.wait_ready()
    await_sent(store)
    expect(store, {"kept": 1})


def test_writes_are_lost_with_the_disk(store):
    store.cut()
    assert write(store.alone, "lost", 1) == (201, True)
    store.alone.kill()
    shutil.rmtree(store.alone.dir)
    store.heal()
    store.alone.start()
    store.wait_members(store.nodes)
    store.wait_ready()
    expect(store, {"lost": None})


def test_removed_member_sends_its_writes(store):
    store.cut()
    for i in range(KEYS):
        assert write(store.alone, f"key{i}", i) == (201, True)
    store.heal()
    wait_for(
        lambda: unsent_count(store.alone) == 0 or older_apis.have_leader(store.nodes),
        30,
        "a leader that all know",
    )
    gone = store.alone
    wait_for(
        lambda: store.rest[0].request("DELETE", f"/v1/cluster/members/{gone.address}").status
        in (200, 202, 404),
        60,
        "the removal",
    )
    gone.wait_exit(EXIT_DIR)
    for i in range(KEYS):
        assert read(store.rest[0], f"key{i}") == i
    store.drop(gone)


# ---- killing a node that has accepted writes without a quorum ----


def kill_round(store, i, chance):
    """Makes an isolated node accept writes without a quorum, some of which conflict with the
    majority's writes, and checks the result after killing that node."""
    created, replaced, taken = ([f"{kind}-{i}-{k}" for k in range(KEYS // 3)] for kind in "crt")
    store.cut()
    store.await_leader()
    for key in created + replaced + taken:
        assert write(store.alone, key, "first") == (201, True), key
    for key in replaced:
        assert write(store.alone, key, "second") == (200, True), key
    for key in taken:
        assert write(store.rest[0], key, "quorum") == (201, False), key
    moment = ("before", "during", "after")[i % 3]
    if moment == "before":
        store.alone.kill()
        store.heal()
    else:
        total = unsent_count(store.alone)
        assert total > 0
        store.heal()
        until = chance.randrange(1, total) if moment == "during" else 0
        wait_for(
            lambda: unsent_count(store.alone) <= until, 60, "some writes to be sent", store.alone
        )
        store.alone.kill()
    store.alone.start()
    store.wait_ready()
    await_sent(store)
    rows = {}
    for kind in "crt":
        rows.update(
            {
                item["key"]: (json.loads(item["value"]), item["version"])
                for item in store.rest[0].rows(f"{kind}-{i}-")
            }
        )
    wanted = {
        **{key: ("first", 1) for key in created},
        **{key: ("second", 2) for key in replaced},
        **{key: ("quorum", 1) for key in taken},
    }
    assert rows == wanted, [
        (key, rows.get(key), wanted[key]) for key in wanted if rows.get(key) != wanted[key]
    ]


def test_killed_node_commits_each_write_once(store, settings, seed):
    chance = random.Random(seed)
    for i in range(settings.rounds):
        kill_round(store, i, chance)
        store.catch_up()
    store.wait_equal()
