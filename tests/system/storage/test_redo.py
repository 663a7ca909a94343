"""Tests small writes that are durable only through a redo record (src/store/FORMAT.md). Most tests
suppress the flush that follows after 100 ms, so that their power cut always comes first."""

import errno
import itertools
import json
import os
import signal
import struct
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib import disk
from lib.backups import LOG, expect, rows_of_file
from lib.cluster import wait_for
from lib.power_cut import PowerCluster
from lib.server_process import EXIT_STORAGE
from lib.shim import start_with_shims

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("loop")]
with_and_without_shards = pytest.mark.parametrize(
    "options", [(), ("--shards", "1")], ids=["plain", "shards"]
)


class Settings:
    cuts = 3  # the number of power cuts of all nodes


def needs_redo(node):
    """Returns whether the newest meta page of a stopped node has the next transaction's record."""
    with open(os.path.join(node.dir, LOG), "rb") as file:
        pages = file.read(4096), file.read(4096)
    meta_id, record_id = max(struct.unpack_from("<144xQ368xQ", page) for page in pages)
    return record_id == meta_id + 1


def put(node, key):
    assert node.put(key, key).status in (200, 201)
    return key


def cut_after_writes(cluster, name):
    """Writes keys, and cuts the power of all nodes before they flush their last meta page. Returns
    the keys. Repeats this if the last commit of the nodes was not a small append."""
    keys = []
    for attempt in range(10):
        for node in cluster.nodes:
            node.shim.set("skip_meta_flush", 1)
        with ThreadPoolExecutor(4) as pool:
            names = (f"{name}/{attempt}/{i}" for i in range(30))
            keys += pool.map(put, itertools.cycle(cluster.nodes), names)
        keys.append(put(cluster.nodes[0], f"{name}/{attempt}/last"))
        cluster.cut(cluster.nodes)

        for node in cluster.nodes:
            node.shim.set("skip_meta_flush", 0)
        if sum(map(needs_redo, cluster.nodes)) > len(cluster.nodes) // 2:
            return keys
        restart_and_check(cluster, keys)
    raise AssertionError("no power cut has undone a commit")


def restart_and_check(cluster, keys):
    cluster.start_all(cluster.nodes)
    cluster.wait_started()
    assert [key for key in keys if cluster.nodes[0].get(key).body != key.encode()] == []


@with_and_without_shards
def test_no_small_write_is_lost_when_all_nodes_lose_power(settings, options):
    with PowerCluster(3, options) as cluster:
        start_with_shims(cluster)
        for number in range(settings.cuts):
            restart_and_check(cluster, cut_after_writes(cluster, number))


@with_and_without_shards
def test_a_read_only_directory_has_the_last_write(options, tmp_path):
    def last_indexes():
        report = json.loads(expect(0, "", [], "-o", "json", "inspect", node.dir).stdout)
        return sum(group["last"] for group in report["groups"])

    with PowerCluster(1, options) as cluster:
        start_with_shims(cluster)
        [node], keys = cluster.nodes, cut_after_writes(cluster, "key")
        disk.run("mount", "-o", "remount,ro", cluster.disks[node].mount_point)
        for name, more in ("plain", []), ("salvaged", ["--salvage"]):
            expect(0, "", [], "backup", "--dir", node.dir, *more, str(tmp_path / name))
            assert {row[0].decode() for row in rows_of_file(tmp_path / name)} == set(keys)
        with_record = last_indexes()

        disk.run("mount", "-o", "remount,rw", cluster.disks[node].mount_point)
        with open(os.path.join(node.dir, LOG), "r+b") as file:
            for offset in 512, 4096 + 512:
                os.pwrite(file.fileno(), bytes(8), offset)
        assert last_indexes() < with_record


def test_a_rebuilt_log_has_the_last_write():
    with PowerCluster(1) as cluster:
        start_with_shims(cluster)
        [node], keys = cluster.nodes, cut_after_writes(cluster, "key")
        open(os.path.join(node.dir, "damaged"), "w").close()
        restart_and_check(cluster, keys)
        assert "event=log_rebuilt" in node.log_text()


def test_the_meta_page_is_flushed_after_a_pause_and_at_a_stop():
    with PowerCluster(1) as cluster:
        start_with_shims(cluster)
        [node] = cluster.nodes
        put(node, "key")
        wait_for(lambda: not node.shim.get("unflushed_meta"), 30, "the flush of the meta page")

        put(node, "key")
        assert node.kill(signal.SIGTERM) == 0
        cluster.cut([node])
        assert not needs_redo(node)


@with_and_without_shards
def test_a_failed_flush_of_the_meta_page_ends_the_node_and_loses_nothing(options):
    with PowerCluster(1, options) as cluster:
        start_with_shims(cluster)
        [node] = cluster.nodes
        node.shim.set("skip_meta_flush", 1)
        keys = [put(node, "first")]
        node.shim.set("fail_meta_flush", 1)
        try:
            keys.append(put(node, "second"))
        except OSError:  # On a busy machine, the flush of the first write may have failed.
            pass
        node.wait_exit(EXIT_STORAGE)
        assert f"flushing the log: {os.strerror(errno.EIO)}" in node.log_text()

        cluster.cut([node])
        for name in "skip_meta_flush", "fail_meta_flush":
            node.shim.set(name, 0)
        restart_and_check(cluster, keys)
