"""Flips bits in the table files of running nodes, and checks that no response is wrong and that the
tables are repaired."""

import concurrent.futures
import contextlib
import http.client
import json
import os
import random
import signal
import threading

import pytest

from lib.cluster import Cluster, run_trilith, wait_for
from lib.damage import (
    NO_RESPONSE,
    check_rows,
    data_groups,
    flip,
    put_all,
    scrub_node,
    status_of,
    table_dirs,
    trilith,
    wait_equal,
)
from lib.load import Caller, Load
from lib.server_process import EXIT_STORAGE

SCAN_ROWS = 20
UNAVAILABLE = (None, 429, 503, 504)


class Settings:
    flips = 20  # the number of flips in rows; a third as many go into LMDB's structure


@pytest.fixture
def chance(seed):
    return random.Random(seed)


# ---- setting up clusters with data ----


@contextlib.contextmanager
def filled_cluster(count, chance, rows_count, *options):
    """Yields a cluster and its rows, which are in the table files. Each twentieth row needs
    overflow pages."""
    rows = {
        f"cold/{n:05}/{chance.getrandbits(32):08x}": chance.randbytes(
            3000 if n % 20 == 0 else 60
        ).hex()
        for n in range(rows_count)
    }
    with Cluster(count, options) as cluster:
        put_all(cluster, rows)
        wait_equal(cluster)
        if "--shards" in options:
            wait_for(
                lambda: all(
                    g["flushed"] == g["applied"]
                    for n in cluster.nodes
                    for g in data_groups(n).values()
                ),
                30,
                "the flushes",
            )
        else:
            # Defragmenting flushes all rows to the table files at once.
            trilith(0, cluster.nodes, "defrag")
        yield cluster, rows


# ---- requests for rows that never change ----


class Prober(Caller):
    """Sends requests whose correct response is known, and collects the wrong responses."""

    def __init__(self, cluster, rows, number, seed):
        super().__init__(cluster, number, seed)
        self.rows, self.keys, self.wrong = rows, sorted(rows), []
        self.probes = (self.get, self.get_absent, self.scan, self.create)

    def expect(self, method, path, is_valid, body=None, headers=None):
        response = self.request(method, path, body, headers or {})
        self.operations += 1
        if response.status not in UNAVAILABLE and not is_valid(response):
            self.wrong.append(f"{method} {path}: {response}")

    def level(self):
        return self.random.choice(("local", "linearizable"))

    def get(self, key):
        self.expect(
            "GET",
            f"/v1/kv/{key}?consistency={self.level()}",
            lambda r: r.status == 200 and r.body == self.rows[key].encode(),
        )

    def get_absent(self, key):
        self.expect("GET", f"/v1/kv/{key}0?consistency={self.level()}", lambda r: r.status == 404)

    def scan(self, key):
        at, step = self.keys.index(key), self.random.choice((1, -1))
        keys = self.keys[max(0, at - self.random.randrange(SCAN_ROWS // 2)) :][:SCAN_ROWS]
        wanted = [(k, self.rows[k]) for k in keys[::step]]
        path = f"/v1/kv?start={keys[0]}&end={keys[-1]}0&consistency={self.level()}"
        path += "&reverse=true" * (step < 0)

        def is_valid(response):
            """Returns whether a scan has the expected rows. A scan that ran out of time may return
            fewer, with its last key in `next`."""
            page = response.json()
            found = [(i["key"], i["value"]) for i in page["items"]]
            if page["next"] is None:
                return found == wanted
            return found and found == wanted[: len(found)] and page["next"] == found[-1][0]

        self.expect("GET", path, lambda r: r.status == 200 and is_valid(r))

    def create(self, key):
        self.expect(
            "PUT", f"/v1/kv/{key}", lambda r: r.status == 412, "wrong", {"If-None-Match": "*"}
        )

    def probe_node(self, node, key):
        """Reads or otherwise accesses a damaged key on this node with a random subset of the
        request types. The subset may be empty, which leaves the damage for a checksum scan (scrub)
        to find."""
        for probe in self.random.sample(self.probes, self.random.randrange(len(self.probes) + 1)):
            self.hang_up()
            self.connection = http.client.HTTPConnection(node.host, node.port, timeout=8)
            probe(key)
        self.hang_up()

    def run(self):
        while not self.stop_now.wait(0.005):
            if self.random.randrange(10) == 0:
                self.hang_up()  # Disconnect, so that the next request goes to a random node.
            self.random.choice(self.probes)(self.random.choice(self.keys))


@contextlib.contextmanager
def verified_load(cluster, rows, seed):
    """Runs readers and writers during a `with` block, and yields a client for additional requests.
    Afterwards checks all responses and rows."""
    reader, own = (Prober(cluster, rows, number, seed) for number in (100, 101))
    reader.wrong = own.wrong
    with Load(cluster, 2, seed, pause=0.005) as load:
        reader.start()
        try:
            yield own
        finally:
            reader.stop_now.set()
            reader.join()
    assert not own.wrong, own.wrong[:10]
    wait_equal(cluster)
    load.check()
    for node in cluster.nodes:
        check_rows(node, rows)
    trilith(0, cluster.nodes, "scrub")
    assert load.acked > 0
    print(
        f"repair: {load.acked} acknowledged writes, {reader.operations + own.operations} checked "
        "requests"
    )


def wait_repairs(cluster):
    wait_for(
        lambda: all(g["table"] == "ok" for n in cluster.nodes for g in data_groups(n).values()),
        30,
        "the repair",
    )
    cluster.wait_ready()


# ---- test cases ----


def test_flipped_bits_in_rows_are_repaired(settings, seed, chance):
    """Flips bits in keys, values and row headers, one node at a time, under load."""
    with (
        filled_cluster(3, chance, 600) as (cluster, rows),
        verified_load(cluster, rows, seed) as prober,
    ):
        # Damage only rows in the middle of the key range, because concurrent writes may rewrite the
        # pages at either end.
        keys = sorted(rows)[40:-40]
        leaders_count = 0
        for number in range(settings.flips):
            leader = cluster.leader()
            node = leader if number % 4 == 0 else chance.choice(cluster.nodes)
            leaders_count += node is leader
            before = status_of(node)
            key, what = flip(node, 1, ("key", "value", "header")[number % 3], chance, keys)
            prober.probe_node(node, key)
            done = run_trilith(cluster.nodes, "-o", "json", "scrub")
            damaged_members = [m for m in json.loads(done.stdout) if not m["ok"]]
            assert done.returncode == len(damaged_members), (what, done)
            assert all(
                m["address"] == node.address and m["error"] is None for m in damaged_members
            ), (what, done)
            assert status_of(node)["tables_damaged"] == before["tables_damaged"] + 1, what
            wait_repairs(cluster)
            assert status_of(node)["tables_repaired"] == before["tables_repaired"] + 1, what
            assert not prober.wrong, (what, prober.wrong)
        print(
            f"repair: {settings.flips} flips in rows, {leaders_count} of them on the leader, were "
            "found and repaired"
        )


def restart_until_healthy(cluster, node, what):
    """Repeats the checksum scan (scrub) until all tables are healthy, and returns whether the node
    had to be restarted. One restart must suffice."""
    restarts = []

    def is_healthy():
        if not node.running:
            assert not restarts, f"{what}: the node has ended again, with {node.process.returncode}"
            restarts.append(node.wait_exit(EXIT_STORAGE))
            node.start()
        return run_trilith(cluster.nodes, "--timeout", "1", "scrub").returncode == 0

    wait_for(is_healthy, 30, f"healthy tables after {what}")
    cluster.wait_ready()
    return bool(restarts)


@pytest.mark.tier(3)
def test_flipped_bits_in_the_tree_are_repaired(settings, seed, chance):
    """Flips bits in the structure of LMDB's tree. A flip may be harmless: a changed branch key may
    still separate its pages. A changed page number in a branch node can lead to an outdated copy of
    a page, which no checksum reveals. Responses may then be wrong until the scrub."""
    parts = ("branch key", "leaf node header", "branch node header")
    flips = [(parts[n % len(parts)], None) for n in range(max(settings.flips // 3, len(parts)))]
    # This bit sets the flag F_DUPDATA, which makes LMDB follow a null pointer.
    flips.append(("leaf node header", (4, 2)))
    restarts_count, repairs_count, misled_count = 0, 0, 0
    with (
        filled_cluster(3, chance, 600) as (cluster, rows),
        verified_load(cluster, rows, seed) as prober,
    ):
        for part, place in flips:
            node = chance.choice(cluster.nodes)
            wait_for(
                lambda: len(table_dirs(node, 1)) == 1, 10, "the deletion of a replaced table", node
            )
            before = table_dirs(node, 1)
            key, what = flip(node, 1, part, chance, sorted(rows)[40:-40], place)
            # After the bit flip that crashes LMDB, do not request the damaged key, so that the
            # crash happens in the background checksum scan.
            if place is None:
                prober.probe_node(node, key)
            restarts_count += restart_until_healthy(cluster, node, what)
            repairs_count += table_dirs(node, 1) != before
            check_rows(node, rows)
            if part == "branch node header":
                misled_count += bool(prober.wrong)
                prober.wrong.clear()
            assert not prober.wrong, (what, prober.wrong)
        print(
            f"repair: {len(flips)} flips in LMDB's structure: {repairs_count} repaired, "
            f"{restarts_count} after a restart; the others were harmless; {misled_count} page "
            "numbers caused wrong responses before the scrub"
        )


def test_two_tablets_on_two_nodes_are_repaired_at_once(chance):
    with filled_cluster(3, chance, 300, "--shards", "1") as (cluster, rows):
        groups = chance.sample(
            [g["group"] for g in data_groups(cluster.nodes[0]).values() if g["rows"] > 0], 2
        )
        for node, group in zip(cluster.nodes, groups):
            flip(node, group, "value", chance, rows)
        lines = trilith(1, cluster.nodes, "scrub")
        assert lines.count("1 damaged table found") == 2, lines
        assert f"{cluster.nodes[2].address}: no damage" in lines, lines
        wait_equal(cluster)
        # Kill the undamaged node, to prove that the two repaired nodes have all rows.
        cluster.nodes[2].kill()
        for node in cluster.nodes[:2]:
            check_rows(node, rows)
        assert "not checked: the node does not respond" in trilith(1, cluster.nodes, "scrub")


def test_status_and_can_stop_report_a_repair_that_lacks_space(chance):
    with filled_cluster(3, chance, 50, "--enable-fault-injection") as (cluster, rows):
        damaged, healthy = cluster.followers()
        trilith(0, [damaged], "fault", "fullDisk", "on")
        flip(damaged, 1, "key", chance, rows)
        scrub_node(damaged)
        text = run_trilith(cluster.nodes, "status", text=True).stdout
        assert (
            f"The table of group 1 on {damaged.address} is damaged; its repair needs 33 MiB more"
            in text
        ), text
        assert "Can lose" not in text, text
        text = trilith(4, cluster.nodes, "members", "can-stop", healthy.address)
        assert f"{damaged.address} does not count: its table is damaged" in text, text
        trilith(0, [damaged], "fault", "fullDisk", "off")
        wait_equal(cluster)
        assert "damaged" not in trilith(0, cluster.nodes, "status")


def test_the_only_replica_with_the_last_entry_is_repaired_without_a_leader(chance):
    with filled_cluster(3, chance, 50) as (cluster, rows):
        leader = cluster.leader()
        damaged, behind = cluster.followers()
        behind.kill()
        assert leader.put("last", "entry").status == 201
        leader.kill()
        flip(damaged, 1, "value", chance, rows)
        scrub_node(damaged)
        wait_for(
            lambda: data_groups(damaged)[1]["table"] == "damaged",
            10,
            "a replica without a healthy peer",
        )
        behind.start()
        cluster.wait_ready([damaged, behind])
        for node in (damaged, behind):
            assert node.get("last").body == b"entry"
            check_rows(node, rows)
        leader.start()
        cluster.wait_ready()
        wait_equal(cluster)


def check_damaged(response):
    assert response.status == 503 and response.json()["error"]["code"] == "damaged"


def refuses_as_damaged(node, key):
    with contextlib.suppress(*NO_RESPONSE):
        return b'"damaged"' in node.get(key).body


def test_a_single_node_serves_its_intact_rows(chance):
    with filled_cluster(1, chance, 50) as (cluster, rows):
        node = cluster.nodes[0]
        node.patience = 0
        intact = sorted(rows)[:10]
        key, _ = flip(node, 1, "value", chance, sorted(rows)[20:])
        assert node.put("unflushed", "value").status == 201
        assert "1 damaged table found" in trilith(1, [node], "scrub")
        (directory,) = table_dirs(node, 1)

        def is_damaged():
            with contextlib.suppress(*NO_RESPONSE):
                return data_groups(node).get(1, {}).get("table") == "damaged"

        for is_restarted in (False, True):
            if is_restarted:
                assert node.kill(signal.SIGTERM) == 0
                node.start()
            wait_for(is_damaged, 10, "a damaged table", node)
            wait_for(lambda: node.get(intact[0]).status == 200, 10, "a read of an intact row", node)
            wait_for(
                lambda: os.path.exists(os.path.join(directory, "damaged")), 10, "the mark", node
            )
            check_damaged(node.get(f"{key}?consistency=local"))
            check_damaged(node.get(key))
            check_damaged(node.put("new", "value"))
            check_damaged(node.request("GET", "/v1/kv?prefix=cold/"))
            assert all(node.get(k).body == rows[k].encode() for k in intact)
            assert node.get("unflushed").body == b"value" and node.get("absent").status == 404
            assert [
                i["key"] for i in node.request("GET", f"/v1/kv?end={intact[5]}").json()["items"]
            ] == intact[:5]
            health = node.request("GET", "/readyz?verbose").json()
            assert health["damaged"] == [1] and not health["ready"], health
            text = trilith(5, [node], "status")
            assert "is damaged; the replica waits" in text, text
            assert "--salvage" in text, text
            assert "No quorum" not in text, text
            assert "1 waiting without a healthy peer" in trilith(1, [node], "scrub")
            assert table_dirs(node, 1) == [directory]
            assert os.path.exists(os.path.join(directory, "data.mdb"))
        node.kill()
        # An empty marker has no cause, so the node checks the table, and finds the damage again.
        os.truncate(os.path.join(directory, "damaged"), 0)
        node.start()
        wait_for(is_damaged, 10, "a damaged table", node)
        wait_for(
            lambda: refuses_as_damaged(node, intact[0]),
            10,
            "the refusal of an unusable table",
            node,
        )


def test_a_node_that_cannot_replay_a_write_serves_no_older_value(chance):
    with filled_cluster(1, chance, 50) as (cluster, rows):
        node, (first, *_, last) = cluster.nodes[0], sorted(rows)
        node.patience = 0
        assert node.put(first, "new").status == 200 and node.put(last, "new").status == 200
        flip(node, 1, "header", chance, [first])
        # Restart twice, to cover a start with the table already marked as damaged.
        for _ in range(2):
            node.kill()
            node.start()
            wait_for(
                lambda: refuses_as_damaged(node, first), 10, "the refusal of the damaged key", node
            )
            response = node.get(last)
            # A read must return the latest value or report the table's damage, but never return an
            # older value.
            if response.body != b"new":
                check_damaged(response)


def test_three_damaged_replicas_serve_each_row_that_is_intact_on_one(chance):
    with filled_cluster(3, chance, 50) as (cluster, rows):
        keys = sorted(rows)
        assert cluster.nodes[0].put("unflushed", "value").status == 201
        for number, (node, part) in enumerate(zip(cluster.nodes, ("value", "header", "key"))):
            flip(node, 1, part, chance, [keys[10 * number + 10]], (-1, 0))
            flip(node, 1, "value", chance, [keys[-1]])
        # Restart twice, to cover a start with the tables already marked as damaged.
        for _ in range(2):
            for node in cluster.nodes:
                node.kill()
            for node in cluster.nodes:
                node.start()
            wait_for(
                lambda: run_trilith(
                    cluster.nodes, "--timeout", "2", "scrub", text=True
                ).stdout.count("waiting without")
                == 3,
                30,
                "three damaged tables",
            )
            for node in cluster.nodes:
                wait_for(
                    lambda: node.get("unflushed").body == b"value",
                    20,
                    "a read of the last write",
                    node,
                )
                for key in keys[:-1]:
                    response = node.get(key)
                    assert response.body == rows[key].encode(), (node.address, key)
                node.patience = 0
                check_damaged(node.get(keys[-1]))
                check_damaged(node.put("new", "value"))


@pytest.mark.tier(3)
def test_a_defrag_under_load_shrinks_the_tables(seed, chance):
    # Even a defragmented table keeps 8 MiB of history, which includes deleted values.
    compact_bytes = 10 << 20
    with filled_cluster(3, chance, 200) as (cluster, rows):
        large = {f"large/{n}": bytes(512 << 10) for n in range(48)}
        put_all(cluster, large)
        trilith(0, cluster.nodes, "defrag")  # Defragment only to force a flush to the table files.
        for key in large:
            assert cluster.nodes[0].request("DELETE", f"/v1/kv/{key}").status == 200
        wait_equal(cluster)
        with verified_load(cluster, rows, seed):
            results = json.loads(trilith(0, cluster.nodes, "-o", "json", "defrag", "--group", "1"))
            assert sorted(r["address"] for r in results) == sorted(
                n.address for n in cluster.nodes
            ), results
            assert all(
                r["bytes_before"] > 24 << 20 and r["bytes_after"] < compact_bytes for r in results
            ), results
            for _ in range(3):
                assert trilith(0, cluster.nodes, "defrag").count(" after.") == 3
            print(
                f"repair: defrag under load shrinks a table from {results[0]['bytes_before']} to "
                f"{results[0]['bytes_after']} bytes"
            )
        for node in cluster.nodes:
            wait_for(
                lambda: len(table_dirs(node, 1)) == 1, 10, "the deletion of a replaced table", node
            )
            assert os.path.getsize(os.path.join(table_dirs(node, 1)[0], "data.mdb")) < compact_bytes
        trilith(2, cluster.nodes, "defrag", "--group", "0")
        trilith(3, cluster.nodes, "defrag", "--group", "2")
        cluster.nodes[0].kill()
        lines = trilith(1, cluster.nodes, "defrag")
        assert lines.count(" after.") == 2 and "failed: the node does not respond" in lines, lines


@pytest.mark.tier(3)
def test_nodes_rewrite_tables_that_are_mostly_free_pages(new_cluster, seed):
    cluster = new_cluster(3, ["--defrag-after", "1s"])
    rows = {f"cold/{n}": "x" for n in range(10)}
    put_all(cluster, {**rows, **{f"large/{n}": bytes(512 << 10) for n in range(128)}})
    trilith(0, cluster.nodes, "defrag")  # Defragment only to force a flush to the table files.
    trilith(0, cluster.nodes, "delete", "--prefix", "large/")
    with verified_load(cluster, rows, seed):
        for node in cluster.nodes:
            wait_for(
                lambda: cluster.data_group(node)["file_bytes"] < 48 << 20,
                60,
                "a smaller table",
                node,
            )


@pytest.mark.tier(3)
def test_reads_never_go_backwards_while_a_table_is_switched(settings, seed, chance):
    with filled_cluster(3, chance, 200) as (cluster, _), Load(cluster, 4, seed):
        node, is_over = cluster.followers()[0], threading.Event()

        def read(path):
            newest = count = 0
            while not is_over.is_set():
                response = node.request("GET", path)
                assert response.status in (200, 404)
                revision = int(response.headers["Trilith-Revision"])
                assert revision >= newest, f"{path}: revision {revision} after {newest}"
                newest, count = revision, count + 1
            return count

        paths = ("/v1/kv/absent?consistency=local", "/v1/kv?limit=1&consistency=causal")
        with concurrent.futures.ThreadPoolExecutor(len(paths)) as pool:
            readers = [pool.submit(read, path) for path in paths]
            try:
                for _ in range(3 * settings.flips):
                    number = node.request("POST", "/v1/defrag", '{"group":1}').json()["number"]
                    wait_for(
                        lambda: (d := status_of(node)["defrag"])["number"] == number
                        and not d["running"],
                        30,
                        "the defrag",
                    )
            finally:
                is_over.set()
            print(
                f"repair: {sum(r.result() for r in readers)} reads during {3 * settings.flips} "
                "defrags never went backwards"
            )
