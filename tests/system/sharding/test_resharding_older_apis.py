"""Changes the shards and members of a cluster through /key-value-store and /kvs. Each node has its
own network namespace."""

import contextlib
import time
from collections import Counter, defaultdict

import pytest

from lib import shards
from lib.cluster import wait_for
from lib.limits import at_most
from lib.namespaces import Network
from lib.older_apis import DIALECTS, SUCCESS, Store, await_view, waits
from lib.server_process import EXIT_DIR

pytestmark = [pytest.mark.timing("default"), pytest.mark.private_network, pytest.mark.slow]

WRITES = 600
# The minimum and maximum number of keys per shard, by number of shards.
SHARES = {2: (226, 374), 3: (151, 249)}
PATH = "/key-value-store-shard"
# The request timeout in seconds, which exceeds the minute that a node may take to respond to a
# reshard request.
TIMEOUT = 70


@pytest.fixture(scope="module")
def network():
    with contextlib.closing(Network(7)) as network:
        yield network


# ---- resharding through /key-value-store ----


def start_one_by_one(store):
    for node in store.nodes:
        node.start()
        wait_for(
            lambda: node.ask("GET", f"{PATH}/node-shard-id")[0] is not None, 20, "a response", node
        )
    began = time.monotonic()
    store.wait_ready()
    at_most(
        "six nodes with two shards: from the last start until all are ready",
        time.monotonic() - began,
        5,
        " s",
    )


def write_round_robin(store):
    """Writes keys through the nodes in turn, and reads each from the next node. Returns the
    duration of the slowest write."""
    metadata, slowest = "", 0
    for i in range(WRITES):
        writer, reader = store.nodes[i % 6], store.nodes[(i + 1) % 6]
        path = f"/key-value-store/key{i}"
        began = time.monotonic()
        status, put = writer.ask("PUT", path, {"value": f"value{i}", "causal-metadata": metadata})
        slowest = max(slowest, time.monotonic() - began)
        assert (status, put.get("replaced")) == (201, False), (writer.address, i, put)
        metadata = put["causal-metadata"]
        status, got = reader.ask("GET", path, {"causal-metadata": metadata})
        assert status == 200 and got["value"] == f"value{i}", (reader.address, i, status, got)
        assert (got["version"], got["shard-id"]) == (put["version"], put["shard-id"]), (put, got)
    at_most(f"two shards: the slowest of {WRITES} writes", slowest * 1000, 100, " ms")
    return slowest


class Shards:
    """The shard ids and members that /key-value-store-shard reports. The constructor checks that
    all nodes agree."""

    def __init__(self, store, dialect, count):
        self.store, self.dialect = store, dialect
        numbers = range(1, count + 1)
        self.ids = [str(i) for i in numbers] if dialect == "string" else list(numbers)
        for node in store.nodes:
            found = self.listed(node.ask("GET", f"{PATH}/shard-ids")[1]["shard-ids"])
            assert found == self.ids, node.address
        self.members = {shard: self.find_members(shard) for shard in self.ids}
        for node in store.nodes:
            shard = node.ask("GET", f"{PATH}/node-shard-id")[1]["shard-id"]
            expected = [] if shard == "None" else [shard]
            assert [i for i in self.ids if node in self.members[i]] == expected, node.address

    def listed(self, value):
        """Converts a response field to a list. Depending on the list format, the field is an array
        or a comma-separated string."""
        assert isinstance(value, str if self.dialect == "string" else list), value
        return value.split(",") if self.dialect == "string" else value

    def find_members(self, shard):
        path = f"{PATH}/shard-id-members/{shard}"
        responses = [node.ask("GET", path)[1] for node in self.store.nodes]
        found = {tuple(self.listed(response["shard-id-members"])) for response in responses}
        assert len(found) == 1, shard
        members = [n for n in self.store.nodes if n.address in found.copy().pop()]
        assert tuple(n.address for n in members) in found, shard
        return members

    def sizes(self):
        return sorted(len(members) for members in self.members.values())

    def check_keys(self):
        """Reads all keys through the nodes in turn, and checks that the shards are balanced and
        that every node reports their key counts."""
        counts = Counter()
        for i in range(WRITES):
            node = self.store.nodes[i % len(self.store.nodes)]
            status, got = node.ask("GET", f"/key-value-store/key{i}")
            assert (status, got.get("value")) == (200, f"value{i}"), (node.address, i, got)
            counts[got["shard-id"]] += 1
        least, most = SHARES[len(self.ids)]
        assert set(counts) == set(self.ids)
        assert all(least <= n <= most for n in counts.values()), counts
        for node in self.store.nodes:
            for shard in self.ids:
                _, response = node.ask("GET", f"{PATH}/shard-id-key-count/{shard}")
                assert response["shard-id-key-count"] == counts[shard], (node.address, shard)


def change(node, path, body, status, message):
    """Sends a PUT below /key-value-store-shard, checks the response, and returns the elapsed
    seconds."""
    began = time.monotonic()
    response = node.ask("PUT", f"{PATH}/{path}", body, timeout=TIMEOUT)
    assert response == (status, {"message": message}), (node.address, path, body)
    return time.monotonic() - began


def reshard(node, count):
    return change(node, "reshard", {"shard-count": count}, 200, "Resharding done successfully")


def refuse_reshard(node, count):
    change(
        node,
        "reshard",
        {"shard-count": count},
        400,
        "Not enough nodes to provide fault-tolerance with the given shard count!",
    )


def add_member(node, shard, member):
    return change(
        node,
        f"add-member/{shard}",
        {"socket-address": member.address},
        200,
        f"Member added to shard {shard}",
    )


def add_seventh(store, dialect):
    """Starts a seventh node whose environment lists all members (VIEW) but lacks SHARD_COUNT, and
    adds it to a shard."""
    seventh = store.make_node(len(store.nodes))
    del store.env["SHARD_COUNT"]
    store.nodes.append(seventh)
    store.view += f",{seventh.address}"
    seventh.start()
    await_view(store, store.nodes, store.nodes)
    store.wait_ready()
    assert Shards(store, dialect, 2).sizes() == [3, 3]
    took = add_member(store.nodes[3], 2, seventh)
    found = Shards(store, dialect, 2)
    assert seventh in found.members[found.ids[1]] and found.sizes() == [3, 4]
    found.check_keys()
    return took


def change_counts(store, dialect):
    """Reshards to three shards, and then to two, three and two in quick succession. Returns the
    durations."""
    refuse_reshard(store.nodes[1], 10)
    times = [reshard(store.nodes[2], 3)]
    at_most("seven nodes, two shards: until there are three", times[0], 10, " s")
    found = Shards(store, dialect, 3)
    assert found.sizes() == [2, 2, 3], found.members
    found.check_keys()
    times += [reshard(store.nodes[i], count) for i, count in enumerate((2, 3, 2))]
    found = Shards(store, dialect, 2)
    assert found.sizes() == [3, 4], found.members
    return times


def restart_each(store, dialect):
    for node in store.nodes:
        assert node.kill(15) == 0
        node.start()
        store.wait_ready()
    Shards(store, dialect, 2).check_keys()


def replace_dead(store, dialect):
    """Shrinks a shard to two nodes, kills one of them, and checks that the dead node can be
    replaced."""
    smaller = min(Shards(store, dialect, 2).members.values(), key=len)
    leaving, dead, asked = smaller
    status, response = asked.ask(
        "DELETE", "/key-value-store-view", {"socket-address": leaving.address}, timeout=TIMEOUT
    )
    assert (status, response) == (200, {"message": "Replica deleted successfully from the view"})
    leaving.wait_exit(EXIT_DIR)
    store.drop(leaving)
    assert Shards(store, dialect, 2).sizes() == [2, 4]
    dead.kill()
    running = [n for n in store.nodes if n is not dead]
    await_view(store, running, running)
    took = reshard(asked, 2)
    refuse_reshard(asked, 3)
    store.drop(dead)
    found = Shards(store, dialect, 2)
    assert found.sizes() == [2, 3], found.members
    found.check_keys()
    return took


@pytest.mark.tier(3)
@pytest.mark.parametrize("dialect", DIALECTS)
def test_keys_stay_readable_and_balanced_while_shards_change(network, dialect):
    variables = {**DIALECTS[dialect], "SHARD_COUNT": "2"}
    with Store(network, variables=variables, count=6, start=False) as store:
        start_one_by_one(store)
        found = Shards(store, dialect, 2)
        assert found.sizes() == [3, 3], found.members
        slowest = write_round_robin(store)
        found.check_keys()
        added = add_seventh(store, dialect)
        times = change_counts(store, dialect)
        restart_each(store, dialect)
        replaced = replace_dead(store, dialect)
    print(
        f"resharding: lists as {dialect}: {WRITES} keys written round robin, the slowest in "
        f"{slowest * 1000:.0f} ms; a seventh node in a shard after {added:.1f} s; 2 to 3, 2, 3 "
        f"and 2 shards after {', '.join(f'{t:.1f}' for t in times)} s; a dead node replaced after "
        f"{replaced:.1f} s"
    )


# ---- adding and removing nodes through /kvs ----


def update_view(asked, kind, node, partitions_count):
    """Adds or removes a node with /kvs/view_update, and returns the elapsed seconds."""
    began = time.monotonic()
    status, response = asked.ask("PUT", "/kvs/view_update", ip_port=node.address, type=kind)
    if kind == "add":
        assert (
            response.pop("partition_id", None)
            == node.ask("GET", "/kvs/get_partition_id")[1]["partition_id"]
        ), response
    assert (status, response) == (
        200,
        {**SUCCESS, "number_of_partitions": partitions_count},
    ), node.address
    return time.monotonic() - began


def expect_partitions(store, count):
    """Checks that there are `count` partitions, that each partition's nodes agree on its number of
    keys, and that no key is missing."""
    keys, members = defaultdict(set), Counter()
    for node in store.nodes:
        partition = node.ask("GET", "/kvs/get_partition_id")[1]["partition_id"]
        keys[partition].add(node.ask("GET", "/kvs/get_number_of_keys")[1]["count"])
        members[partition] += 1
    assert len(keys) == count and max(members.values()) <= store.replicas, (keys, members)
    assert all(len(counts) == 1 for counts in keys.values()), keys
    assert sum(sum(counts) for counts in keys.values()) == shards.KVS_KEYS, keys


def add_waiting(store, number):
    node = store.make_node(number)
    node.has_view = False
    node.start()
    wait_for(lambda: waits(node), 20, "the node to say that it waits", node)
    return node


def remove(store, node, partitions_count):
    asked = next(n for n in store.nodes if n is not node)
    took = update_view(asked, "remove", node, partitions_count)
    store.drop(node)
    expect_partitions(store, partitions_count)
    return took


@pytest.mark.tier(3)
def test_partitions_keep_all_keys_while_nodes_are_added_and_removed(network):
    """Grows a /kvs cluster from four nodes to seven and back, and checks the partitions after each
    step."""
    with shards.Partitions(network, 4, 2) as store:
        first, _, third, _ = store.nodes
        added, removed = [], []
        for number, partitions_count in ((4, 3), (5, 3), (6, 4)):
            asked = store.nodes[number % 4]
            store.nodes.append(add_waiting(store, number))
            added.append(update_view(asked, "add", store.nodes[-1], partitions_count))
            expect_partitions(store, partitions_count)
        for node, partitions_count in ((first, 3), (third, 3), (store.nodes[5], 2)):
            removed.append(remove(store, node, partitions_count))
            node.wait_exit(EXIT_DIR)
        for i, key in enumerate(store.values):
            store.expect(store.nodes[i % 4], key)
    print(
        f"resharding: K=2: nodes added within {max(added):.1f} s and removed within "
        f"{max(removed):.1f} s, {shards.KVS_KEYS} keys after each response"
    )


def test_a_dead_node_and_a_whole_partition_can_be_removed(network):
    """Removes a dead node from one of three partitions, and then both running nodes of another
    partition."""
    with shards.Partitions(network, 6, 2) as store:
        (dead, _), victims, _ = store.partitions
        dead.kill()
        times = [remove(store, dead, 3)]
        times += [remove(store, node, 2) for node in victims]
        for i, key in enumerate(store.values):
            store.expect(store.nodes[i % 3], key)
    print(
        f"resharding: K=2: a dead node removed after {times[0]:.1f} s, both nodes of a partition "
        f"after {times[1]:.1f} and {times[2]:.1f} s"
    )
