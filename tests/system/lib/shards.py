"""Loads, failures and replica checks for clusters with several shards."""

import time
from collections import defaultdict
from urllib.parse import quote

from lib import linear
from lib.cluster import wait_for
from lib.load import Caller
from lib.older_apis import STRICT, FormMember, Store

KVS_KEYS = 60
TABLETS = 24
# Each tablet (Raft group) has three replicas. If its shard has only two nodes, a node of another
# shard holds the third.
TABLET_REPLICAS = 3
PROBES = [f"probe/{i}" for i in range(120)]  # enough keys that every tablet stores at least one
CLIENTS, SHARERS = 24, 8


class Partitions(Store):
    """A /kvs cluster with K replicas per partition, which records the partition of each key that it
    writes."""

    def __init__(self, network, count, replicas):
        super().__init__(network, "ip_port", {"K": str(replicas), **STRICT}, count)
        self.replicas = replicas

    def make_node(self, i):
        return FormMember(self, i)

    def __enter__(self):
        super().__enter__()
        self.payload, self.values, self.keys = "", {}, defaultdict(list)
        for i in range(KVS_KEYS):
            partition = self.put(self.nodes[i % len(self.nodes)], f"key_{i}", f"first {i}")
            self.keys[partition].append(f"key_{i}")
        ids = self.nodes[0].ask("GET", "/kvs/get_all_partition_ids")[1]["partition_id_list"]
        assert ids == sorted(self.keys) == list(range(len(self.nodes) // self.replicas))
        self.partitions = [self.find_members(i) for i in ids]
        return self

    def find_members(self, partition):
        status, response = self.nodes[0].ask(
            "GET", "/kvs/get_partition_members", partition_id=partition
        )
        assert status == 200, response
        members = [n for n in self.nodes if n.address in response["partition_members"]]
        assert len(members) == len(response["partition_members"]) == self.replicas, response
        for node in members:
            assert (
                node.ask("GET", "/kvs/get_partition_id")[1]["partition_id"] == partition
            ), node.address
        return members

    def put(self, node, key, value):
        """Writes a key through /kvs, and returns the key's partition."""
        status, response = node.ask(
            "PUT", "/kvs", key=key, value=value, causal_payload=self.payload
        )
        expected = (200, 1) if key in self.values else (201, 0)
        assert (status, response.get("replaced")) == expected, (key, response)
        self.payload, self.values[key] = response["causal_payload"], value
        return response["partition_id"]

    def expect(self, node, key):
        status, response = node.ask("GET", "/kvs", key=key, causal_payload=self.payload)
        assert (status, response.get("value")) == (200, self.values[key]), (
            node.address,
            key,
            response,
        )


class Load(linear.Load):
    """A load for a sharded cluster. Linearizability is checked per key, because revisions of
    different tablets are not comparable."""

    def judge(self):
        histories = defaultdict(list)
        for operation in self.history.operations:
            histories[operation.key].append(operation)
        return [wrong for history in histories.values() for wrong in linear.judge(history)]


class Scanner(Caller):
    """A client that repeatedly scans all keys, alternately forwards and backwards, and fetches the
    pages from different nodes."""

    def __init__(self, cluster, seed, keys):
        super().__init__(cluster, 0, seed)
        # Every scan must return all of `keys`, which are never deleted.
        self.keys, self.scans, self.wrong = set(keys), 0, []

    def run(self):
        while self.scans < 2 or not self.stop_now.is_set():
            is_reverse = self.scans % 2 == 1
            found = self.scan("&reverse" if is_reverse else "")
            if found != sorted(set(found), reverse=is_reverse) or not self.keys <= set(found):
                self.wrong.append(f"scan {self.scans}: {found}")
            self.scans += 1

    def scan(self, direction):
        found, after = [], ""
        while after is not None:
            response = self.request("GET", f"/v1/kv?keys_only&limit=50{direction}{after}", None, {})
            if response.status == 200:
                page = response.json()
                found += [item["key"] for item in page["items"]]
                after = page["next"] and f"&after={quote(page['next'])}"
                self.hang_up()
            elif response.status not in (None, 503):
                self.wrong.append(f"a page: {response}")
        return found


def replicas(cluster):
    """Returns, for each Raft group, a list with each replica's applied index, commit index, row
    count and digests."""
    fields = ("applied", "commit", "rows", "rows_digest", "records_digest")
    found = defaultdict(list)
    for node in cluster.nodes:
        for group in node.request("GET", "/v1/status").json()["groups"]:
            found[group["group"]].append(tuple(group[field] for field in fields))
    return found


def wait_equal(cluster, replicas_count=TABLET_REPLICAS):
    """Waits until the replicas of each tablet have equal applied indexes and digests, and checks
    each node's count of rows."""
    found = {}

    def is_equal():
        found.clear()
        found.update(replicas(cluster))
        return all(len(set(group)) == 1 and group[0][0] == group[0][1] for group in found.values())

    try:
        wait_for(is_equal, 30, "equal digests")
    except AssertionError as error:
        raise AssertionError(
            f"{error}: { {g: r for g, r in found.items() if len(set(r)) > 1} }"
        ) from None
    assert {g: len(r) for g, r in found.items()} == {
        0: len(cluster.nodes),
        **dict.fromkeys(range(1, TABLETS + 1), replicas_count),
    }, found
    rows = sum(group[0][2] for number, group in found.items() if number > 0)
    counts = [node.request("GET", "/v1/kv?count_only").json()["count"] for node in cluster.nodes]
    assert set(counts) == {rows}, rows


def write_all(cluster, keys, value):
    """Writes the value to all keys, using the running nodes in turn."""
    running = [n for n in cluster.nodes if n.running]
    for i, key in enumerate(keys):
        node = running[i % len(running)]
        wait_for(
            lambda: node.put(key, value).status in (200, 201),
            30,
            f"{key} through {node.address}",
            node,
        )


def kill_each_second(cluster, chooser, all_victims):
    """Kills and restarts nodes once per second. `all_victims` has a list of nodes for each
    second."""
    for victims in all_victims:
        next_at = time.monotonic() + 1
        for node in victims:
            node.process.kill()
        for node in victims:
            node.wait()
        time.sleep(chooser.uniform(0, 0.3))
        for node in victims:
            node.start()
        cluster.wait_ready()
        time.sleep(max(0, next_at - time.monotonic()))
