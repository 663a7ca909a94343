"""Tests moves of tablets on real processes: changed numbers of shards, nodes that are added, removed and killed.

resharding.py [--seed S] [--kills N] [--rows N]

In the first two parts each node has its own network namespace.

- /key-value-store: six nodes with SHARD_COUNT=2 are started one after the other: they are two shards of three. 600 keys
  are written round robin, each with the metadata of the previous response, and each is read from the next node at once.
  A seventh node gets a shard, then there are three shards, two, three and two. Every node is restarted, one after the
  other. A node is deleted, so that the shards have four and two; one of the two dies, and is replaced. All keys stay
  where clients find them, and each shard has its share. This runs with both list formats.
- /kvs with K=2: nodes are added to four and removed again, one after the other; one that is dead, and both nodes of a
  partition. After each response the partitions have all keys together.
- Eight nodes: 32 clients write, a node is killed and restarted each second, and the number of shards becomes three
  and two, again and again. Every key is linearizable, nothing acknowledged is lost, and no append with an
  Idempotency-Key is there twice. In the end no node has a file of a replica that was moved away.

With --rows the test instead measures how fast that many rows of 256 bytes are copied to other nodes, and the throughput
of clients meanwhile.
"""

import argparse
import json
import os
import random
import re
import statistics
import time
from collections import Counter, defaultdict

from lib import shards
from lib.bench import Load as Bench, fill
from lib.cluster import Cluster, wait_for
from lib.limits import at_least, at_most
from lib.load import Caller
from lib.namespaces import Network, enter
from lib.older_apis import DIALECTS, SUCCESS, Store, await_view, waits

WRITES = 600
SHARES = {
    2: (226, 374),
    3: (151, 249),
}  # the minimum and maximum number of keys per shard, by number of shards
PATH = "/key-value-store-shard"
# The request timeout in seconds, which exceeds the minute that a node may take to respond to a reshard request.
TIMEOUT = 70
VALUE_BYTES = 256
CHANGES = 7  # the number of reshards to measure, each of which takes only a few seconds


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
    """Writes keys through the nodes in turn, and reads each from the next node. Returns the duration of the slowest
    write."""
    metadata, slowest = "", 0
    for i in range(WRITES):
        writer, reader, path = (
            store.nodes[i % 6],
            store.nodes[(i + 1) % 6],
            f"/key-value-store/key{i}",
        )
        began = time.monotonic()
        status, put = writer.ask("PUT", path, {"value": f"value{i}", "causal-metadata": metadata})
        slowest = max(slowest, time.monotonic() - began)
        assert (status, put.get("replaced")) == (201, False), (writer.address, i, status, put)
        metadata = put["causal-metadata"]
        status, got = reader.ask("GET", path, {"causal-metadata": metadata})
        assert status == 200 and got["value"] == f"value{i}", (reader.address, i, status, got)
        assert (got["version"], got["shard-id"]) == (put["version"], put["shard-id"]), (put, got)
    at_most(f"two shards: the slowest of {WRITES} writes", slowest * 1000, 100, " ms")
    return slowest


class Shards:
    """The shard ids and members that /key-value-store-shard reports. The constructor checks that all nodes agree."""

    def __init__(self, store, dialect, count):
        self.store, self.dialect = store, dialect
        numbers = range(1, count + 1)
        self.ids = [str(i) for i in numbers] if dialect == "string" else list(numbers)
        for node in store.nodes:
            found = self.listed(node.ask("GET", f"{PATH}/shard-ids")[1]["shard-ids"])
            assert found == self.ids, (node.address, found)
        self.members = {shard: self.find_members(shard) for shard in self.ids}
        for node in store.nodes:
            shard = node.ask("GET", f"{PATH}/node-shard-id")[1]["shard-id"]
            assert [i for i in self.ids if node in self.members[i]] == (
                [] if shard == "None" else [shard]
            ), (node.address, shard)

    def listed(self, value):
        """Converts a response field to a list. Depending on the list format, the field is an array or a comma-separated
        string."""
        assert isinstance(value, str if self.dialect == "string" else list), value
        return value.split(",") if self.dialect == "string" else value

    def find_members(self, shard):
        found = {
            tuple(
                self.listed(
                    node.ask("GET", f"{PATH}/shard-id-members/{shard}")[1]["shard-id-members"]
                )
            )
            for node in self.store.nodes
        }
        assert len(found) == 1, (shard, found)
        members = [n for n in self.store.nodes if n.address in found.copy().pop()]
        assert tuple(n.address for n in members) in found, (shard, found)
        return members

    def sizes(self):
        return sorted(len(members) for members in self.members.values())

    def check_keys(self):
        """Reads all keys through the nodes in turn, and checks that the shards are balanced and that every node reports
        their key counts."""
        counts = Counter()
        for i in range(WRITES):
            node = self.store.nodes[i % len(self.store.nodes)]
            status, got = node.ask("GET", f"/key-value-store/key{i}")
            assert (status, got.get("value")) == (200, f"value{i}"), (node.address, i, status, got)
            counts[got["shard-id"]] += 1
        least, most = SHARES[len(self.ids)]
        assert set(counts) == set(self.ids) and all(
            least <= n <= most for n in counts.values()
        ), counts
        for node in self.store.nodes:
            for shard in self.ids:
                _, response = node.ask("GET", f"{PATH}/shard-id-key-count/{shard}")
                assert response["shard-id-key-count"] == counts[shard], (
                    node.address,
                    shard,
                    response,
                    counts,
                )


def change(node, path, body, status, message):
    """Sends a PUT below /key-value-store-shard, checks the response, and returns the elapsed seconds."""
    began = time.monotonic()
    response = node.ask("PUT", f"{PATH}/{path}", body, timeout=TIMEOUT)
    assert response == (status, {"message": message}), (node.address, path, body, response)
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
    """Starts a seventh node whose environment lists all members (VIEW) but lacks SHARD_COUNT, and adds it to a
    shard."""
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
    """Reshards to three shards, and then to two, three and two in quick succession. Returns the durations."""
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
    """Shrinks a shard to two nodes, kills one of them, and checks that the dead node can be replaced."""
    smaller = min(Shards(store, dialect, 2).members.values(), key=len)
    leaving, dead, asked = smaller
    status, response = asked.ask(
        "DELETE", "/key-value-store-view", {"socket-address": leaving.address}, timeout=TIMEOUT
    )
    assert (status, response) == (200, {"message": "Replica deleted successfully from the view"}), (
        status,
        response,
    )
    assert leaving.wait() == 3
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


def use_shards(network, dialect, variables):
    with Store(network, variables={**variables, "SHARD_COUNT": "2"}, count=6, start=False) as store:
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
        f"resharding: lists as {dialect}: {WRITES} keys written round robin, the slowest in {slowest * 1000:.0f} ms; "
        f"a seventh node in a shard after {added:.1f} s; 2 to 3, 2, 3 and 2 shards after "
        f"{', '.join(f'{t:.1f}' for t in times)} s; a dead node replaced after {replaced:.1f} s",
        flush=True,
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
    assert (status, response) == (200, {**SUCCESS, "number_of_partitions": partitions_count}), (
        node.address,
        response,
    )
    return time.monotonic() - began


def expect_partitions(store, count):
    """Checks that there are `count` partitions, that each partition's nodes agree on its number of keys, and that no
    key is missing."""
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


def add_and_remove(network):
    """Grows a /kvs cluster from four nodes to seven and back, and checks the partitions after each step."""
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
            assert node.wait() == 3
        for i, key in enumerate(store.values):
            store.expect(store.nodes[i % 4], key)
    print(
        f"resharding: K=2: nodes added within {max(added):.1f} s and removed within {max(removed):.1f} s, "
        f"{shards.KVS_KEYS} keys after each response",
        flush=True,
    )


def remove_dead(network):
    """Removes a dead node from one of three partitions, and then both running nodes of another partition."""
    with shards.Partitions(network, 6, 2) as store:
        (dead, _), victims, _ = store.partitions
        dead.kill()
        times = [remove(store, dead, 3)]
        times += [remove(store, node, 2) for node in victims]
        for i, key in enumerate(store.values):
            store.expect(store.nodes[i % 3], key)
    print(
        f"resharding: K=2: a dead node removed after {times[0]:.1f} s, both nodes of a partition after "
        f"{times[1]:.1f} and {times[2]:.1f} s",
        flush=True,
    )


# ---- resharding under load ----


class Resharder(Caller):
    """A client that keeps switching the cluster between three shards and two."""

    def __init__(self, cluster, seed):
        super().__init__(cluster, 0, seed)
        self.times, self.wrong = {3: [], 2: []}, []

    def run(self):
        while not self.stop_now.is_set() and not self.wrong:
            for count, times in self.times.items():
                began = time.monotonic()
                while not self.is_done(count) and not self.wrong:
                    pass
                times.append(time.monotonic() - began)

    def is_done(self, count):
        response = self.request("PUT", f"{PATH}/reshard", json.dumps({"shard-count": count}), {})
        if response.status not in (None, 200, 503, 504):
            self.wrong.append(f"reshard to {count}: {response}")
        return response.status == 200


def find_holders(cluster):
    """Returns the addresses of each Raft group's replicas according to its leader, or None while a tablet is moving."""
    holders = {}
    for node in cluster.nodes:
        for group in node.request("GET", "/v1/cluster").json()["groups"]:
            if group["leader"] != node.address:
                continue
            # Learners indicate a replica move, except in the membership group (group 0), which has permanent learners
            # in a cluster of more than seven members.
            if (group["learners"] and group["group"] > 0) or "outgoing" in group:
                return None
            holders[group["group"]] = {*group["voters"], *group["learners"]}
    return holders if len(holders) == shards.TABLETS + 1 else None


def tables_of(node):
    """Returns the tables in the node's data directory, and the tables that its process has open."""
    opened = set()
    for name in os.listdir(f"/proc/{node.process.pid}/fd"):
        try:
            opened.update(
                re.findall(r"/(kv\.\d+\.\d+)/", os.readlink(f"/proc/{node.process.pid}/fd/{name}"))
            )
        except FileNotFoundError:  # The descriptor was closed after /proc was listed.
            pass
    return sorted(name for name in os.listdir(node.dir) if name.startswith("kv.")), sorted(opened)


def wait_tidy(cluster):
    """Waits until each node has tables for exactly the tablets that it replicates."""
    wrong = {}

    def is_tidy():
        wrong.clear()
        holders = find_holders(cluster)
        if holders is None:
            return False
        for node in cluster.nodes:
            kept, opened = tables_of(node)
            held = sorted(group for group, nodes in holders.items() if node.address in nodes)
            if kept != opened or sorted(int(name.split(".")[1]) for name in kept) != held:
                wrong[node.address] = (held, kept, opened)
        return not wrong

    try:
        wait_for(is_tidy, 60, "the files of replicas that were given up to go")
    except AssertionError as error:
        raise AssertionError(f"{error}: {wrong}") from None


def settle(cluster, count):
    response = cluster.nodes[0].request(
        "PUT", f"{PATH}/reshard", json.dumps({"shard-count": count}), timeout=TIMEOUT
    )
    assert response.status == 200, response


def storm(seed, kills):
    with Cluster(8, ["--shards", "2"]) as cluster:
        shards.write_all(cluster, shards.PROBES, "first")
        chooser, resharder = random.Random(seed), Resharder(cluster, seed)
        scanner = shards.Scanner(cluster, seed, shards.PROBES)
        with shards.Load(cluster, shards.CLIENTS, shards.SHARERS, seed) as load:
            scanner.start()
            resharder.start()
            shards.kill_each_second(
                cluster, chooser, [[chooser.choice(cluster.nodes)] for _ in range(kills)]
            )
            resharder.stop_now.set()
            resharder.join(120)
            assert not resharder.is_alive() and not resharder.wrong, resharder.wrong
            now = time.monotonic()
            wait_for(
                lambda: min(c.acked_at or 0 for c in load.clients) > now,
                30,
                "a write of each client",
            )
            scanner.stop_now.set()
            load.stop()
        scanner.join(60)
        assert not scanner.is_alive() and not scanner.wrong, scanner.wrong[:3]
        gap = max(c.longest_gap for c in load.clients)
        at_most(
            "shards change and a node is killed each second: a client's longest time without a write",
            gap,
            3,
            " s",
        )
        cluster.nodes[0].patience = 20
        load.check(cluster.nodes[0])
        # Reshard once more, because a node that was dead during the last reshard belongs to no shard.
        settle(cluster, 2)
        wait_tidy(cluster)
        shards.wait_equal(cluster, len(cluster.nodes) // 2)
        print(
            f"resharding: eight nodes, {shards.CLIENTS + shards.SHARERS} clients, and {kills} nodes killed and "
            f"started again: 2 to 3 shards and back {len(resharder.times[2])} times, within "
            f"{max(resharder.times[3]):.1f} and {max(resharder.times[2]):.1f} s; {load.acked} writes acknowledged, "
            f"none lost, the longest gap {gap:.1f} s; {scanner.scans} scans complete; {load.judged()}",
            flush=True,
        )


# ---- measuring a reshard with many rows ----


def count(cluster, metric):
    return sum(node.metrics()[metric] for node in cluster.nodes)


def measure_rates(cluster, run):
    """Calls run(), and returns the writes per second and snapshot bytes per second during the call, and its
    duration."""
    metrics = 'trilith_writes_total{outcome="ok"}', "trilith_snapshot_bytes_sent_total"
    began, before = time.monotonic(), [count(cluster, metric) for metric in metrics]
    run()
    took = time.monotonic() - began
    writes, copied = (
        (count(cluster, metric) - former) / took for metric, former in zip(metrics, before)
    )
    return writes, copied, took


def measure_change(cluster, rows):
    """Reshards from two shards to three under load. Returns the copy rate in MB/s, and the write rate as a percentage
    of the earlier rate."""
    settle(cluster, 2)
    wait_tidy(cluster)
    with Bench(cluster.nodes, rows):
        time.sleep(5)  # Let the load reach its steady state, which includes table flushes.
        before, _, _ = measure_rates(cluster, lambda: time.sleep(5))
        during, copied, took = measure_rates(cluster, lambda: settle(cluster, 3))
    wait_tidy(cluster)
    kept = 100 * during / before
    print(
        f"resharding: {rows} rows of {VALUE_BYTES} bytes, 2 to 3 shards after {took:.1f} s: "
        f"{copied * took / 1e6:.0f} MB copied, {copied / 1e6:.0f} MB/s; "
        f"writes/s before {before:.0f}, during {during:.0f}, {kept:.0f} %",
        flush=True,
    )
    return copied / 1e6, kept


def copy_rows(rows):
    with Cluster(6, ["--shards", "2"]) as cluster:
        fill(cluster.nodes[0], rows, connections=512)
        copied, kept = map(
            statistics.median, zip(*[measure_change(cluster, rows) for _ in range(CHANGES)])
        )
        shards.wait_equal(cluster)
    print(f"resharding: medians of {CHANGES} changes: {copied:.0f} MB/s, {kept:.0f} %")
    at_least(f"{rows} rows, 2 to 3 shards: copied", copied, 40, " MB/s")
    at_least("writes/s while rows are copied, of those before", kept, 35, " %")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--kills", type=int, default=8)
    parser.add_argument("--rows", type=int, metavar="N", help="measure with so many")
    args = parser.parse_args()
    if args.rows:
        copy_rows(args.rows)
        return
    enter()
    print(f"resharding: seed {args.seed}", flush=True)
    network = Network(7)
    for dialect, variables in DIALECTS.items():
        use_shards(network, dialect, variables)
    add_and_remove(network)
    remove_dead(network)
    network.close()
    storm(args.seed, args.kills)


if __name__ == "__main__":
    main()
