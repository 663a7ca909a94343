"""Sends real nodes the valid inputs on which LMDB fails to split a page, with and without
shards."""

import base64
import itertools
import json
import os
import string

import pytest

from lib.backups import back_up_directory, expect, flush, kill_all, rows_of_file, rows_of_node
from lib.cluster import run_trilith, wait_for
from lib.load import Load
from lib.needs import optional_module
from lib.server_process import EXIT_STORAGE
from lib.shards import TABLETS
from lib.shim import Shim, failing_splits
from lib.watches import write

pytestmark = pytest.mark.needs("py:xxhash")

xxhash = optional_module("xxhash")

SHARDED = ["--shards", "1"]
LETTERS = [letter.encode() for letter in string.ascii_uppercase + string.ascii_lowercase]
TABLET = 19  # the tablet with the most keys of one byte


@pytest.fixture(params=[[], SHARDED], ids=["plain", "shards"])
def options(request):
    return request.param


def keys_in_tablet(stem, added_bytes):
    """Yields the keys of TABLET that continue the stem by this many bytes."""
    for end in itertools.product(range(1, 255), repeat=added_bytes):
        key = stem + bytes(end)
        if 1 + xxhash.xxh3_128_intdigest(key) % 2**64 * TABLETS // 2**64 == TABLET:
            yield key


class Rows:
    """The rows that a test has written. With shards the keys are changed so that they share a
    table."""

    def __init__(self, cluster, is_sharded):
        self.cluster, self.is_sharded, self.values = cluster, is_sharded, {}
        self.group = TABLET if is_sharded else 1

    def put_tiny(self, count):
        keys = [*keys_in_tablet(b"", 1), *keys_in_tablet(b"", 2)] if self.is_sharded else LETTERS
        self.put(keys[:count], 1500)

    def put_long(self, keys, value_bytes):
        """Writes keys that are all below or all above the tiny keys."""
        if self.is_sharded:
            keys = [
                next(keys_in_tablet((b"\0" if key < b"A" else b"\xff") + key[:-3], 2))
                for key in keys
            ]
        self.put(keys, value_bytes)

    def put(self, keys, value_bytes):
        """Writes the keys in one transaction, so that they are in one flush on every node."""
        values = {key: key[-2:].hex().ljust(value_bytes, "v") for key in keys}
        ops = [
            {
                "op": "put",
                "key": base64.b64encode(key).decode(),
                "key_encoding": "base64",
                "value": value,
            }
            for key, value in values.items()
        ]
        write(self.cluster, "POST", "/v1/txn", json.dumps({"then": ops}))
        self.values |= values

    def flush(self):
        for node in self.cluster.nodes:
            flush(node, self.group)

    def check(self, rows):
        assert {key: value.decode() for key, value, *_ in rows} == self.values

    def check_nodes(self):
        for node in self.cluster.nodes:
            self.check(rows_of_node(node))
            assert "damaged" not in node.log_text(), node.log


def has_rebuilt(node, group):
    return f"event=table_rebuilt node={node.address} group={group} " in node.log_text()


def restart(cluster):
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()


@pytest.mark.tier(3)
def test_a_flush_that_fails_in_place_rebuilds_the_table(new_cluster, options):
    """The flush of the long keys fails in place, on all nodes and in `backup --dir`."""
    cluster = new_cluster(3, options)
    rows = Rows(cluster, options == SHARDED)
    rows.put_tiny(20)
    rows.flush()
    rows.put_long([(b"%02d" % i).ljust(242, b"x") for i in range(20)], 1500)
    rows.check_nodes()
    kill_all(cluster)
    rows.check(rows_of_file(back_up_directory(cluster.nodes[0])))

    restart(cluster)
    rows.flush()
    for node in cluster.nodes:
        assert has_rebuilt(node, rows.group), node.log
    rows.put([b"later"], 10)
    kill_all(cluster)
    restart(cluster)
    rows.check_nodes()


@pytest.mark.tier(3)
def test_long_keys_survive_a_defrag_and_a_backup(new_cluster, options):
    """The builder of a table cannot insert the segments of these long keys: in a defrag, and in
    `backup --dir`."""
    cluster = new_cluster(3, options)
    rows = Rows(cluster, options == SHARDED)
    rows.put_long([(b"z" * 489 + b"%02d" % i).ljust(699, b"x") for i in range(40)], 600)
    rows.flush()
    rows.put_tiny(38)
    rows.flush()
    expect(0, "", cluster.nodes, "defrag")
    rows.check_nodes()
    kill_all(cluster)
    rows.check(rows_of_file(back_up_directory(cluster.nodes[0])))


@pytest.mark.tier(3)
def test_no_write_is_lost_if_every_flush_rebuilds(new_cluster, options):
    """No flush of any group succeeds in place, while clients write and a backup is made."""
    cluster = new_cluster(3, options, env=failing_splits())
    with Load(cluster, clients=2, seed=1) as load:
        expect(0, "Saved", cluster.nodes, "backup", os.path.join(cluster.dir, "backup"))
        for node, group in itertools.product(cluster.nodes, (0, 1)):
            flush(node, group)
            assert has_rebuilt(node, group), node.log
        load.pause()
        kill_all(cluster)
        restart(cluster)
        load.check()


def test_a_rebuild_waits_for_free_space(new_cluster, options):
    """One node has no space for its new table. The status says so, and a backup uses the other
    replicas."""
    cluster = new_cluster(3, [*options, "--enable-fault-injection"], env=failing_splits())
    full, path = cluster.nodes[-1], os.path.join(cluster.dir, "backup")
    expect(0, "", [full], "fault", "fullDisk", "on")
    rows = Rows(cluster, options == SHARDED)
    rows.put_tiny(5)

    # The snapshot is refused at once if the flush waits already.
    response = full.request_once(
        "POST",
        "/v1/snapshots",
        json.dumps({"group": rows.group}),
        {"Content-Type": "application/json"},
        30,
    )
    assert (
        response.status == 503
        or full.request("GET", f"/v1/snapshots/{response.json()['id']}/0").status == 507
    )
    wait_for(
        lambda: b"more free space to rebuild a table"
        in run_trilith(cluster.nodes, "-o", "table", "status").stdout,
        30,
        "the note in the status",
    )
    expect(0, "Saved", [full], "backup", path)
    rows.check(rows_of_file(path))
    rows.check_nodes()


@pytest.mark.tier(3)
def test_a_restart_rebuilds_a_log_whose_split_failed(new_cluster, options):
    """A split fails in the logs of all nodes, which is possible with large pages. A restart
    replaces the files."""
    cluster = new_cluster(3, options, start=False)
    shim = Shim(os.path.join(cluster.dir, "shim"))
    for node in cluster.nodes:
        node.start(env=shim.env)
    cluster.wait_ready()
    rows = Rows(cluster, False)
    rows.put([b"before"], 10)

    for node in cluster.nodes:
        node.process.allow_exit(EXIT_STORAGE)
    shim.set("page_full", 1)
    with Load(cluster, clients=2, seed=1):
        wait_for(
            lambda: sum(node.running for node in cluster.nodes) < 2, 30, "the end of a majority"
        )
        ended = [node for node in cluster.nodes if not node.running]
        kill_all(cluster)
        restart(cluster)
    for node in ended:
        assert "log_rebuilt" in node.log_text(), node.log
        rows.check(rows_of_node(node, "&prefix=before"))
