"""Tests `trilith backup --dir` on the data directories of stopped nodes."""

import contextlib
import glob
import os
import resource
import shutil
import signal
import subprocess

import pytest

from lib.backups import (
    back_up_directory,
    check_restored,
    command,
    expect,
    filled_cluster,
    flush,
    kill_all,
    log_ends,
    read,
    restore_target,
    rows_of_file,
    rows_of_node,
    summary,
    verify,
)
from lib.cluster import wait_for
from lib.load import Load

pytestmark = pytest.mark.slow


def test_the_longest_log_has_all_acknowledged_writes():
    with filled_cluster(3, 2000) as old:
        earlier = os.path.join(old.dir, "earlier")
        expect(3, "in use", [], "backup", "--dir", old.nodes[0].dir, earlier)
        expect(3, "", [], "backup", "--dir", old.dir + "/none", earlier)
        assert not glob.glob(earlier + "*")
        with Load(old) as load:
            expect(0, "Saved", old.nodes, "backup", earlier)
            acked = load.acked
            wait_for(lambda: load.acked > acked + 500, 30, "writes")
            kill_all(old)
        # The node with the longest log is kept, because that log contains every acknowledged write.
        survivor = max(old.nodes, key=lambda node: log_ends(node)[1])
        for node in old.nodes:
            if node is not survivor:
                node.empty()
        path = back_up_directory(survivor)
        ends = {g["group"]: (g["term"], g["index"]) for g in verify(path)["groups"]}
        assert ends == log_ends(survivor)
        expect(
            1,
            "TMPDIR",
            [],
            *["backup", "--dir", survivor.dir, path],
            env={**os.environ, "TMPDIR": old.dir + "/none"},
        )
        expect(
            1,
            "TMPDIR",
            [],
            *["backup", "--dir", survivor.dir, path],
            env={**os.environ, "TMPDIR": old.dir},
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (200000,) * 2),
        )
        with restore_target(1) as new:
            expect(0, "Restored", new.nodes, "restore", *[earlier] * 128, path, earlier)
            load.check(new.nodes[0])
            assert summary(rows_of_node(new.nodes[0])) == summary(rows_of_file(path))


def test_a_damaged_log_is_saved_up_to_the_damage(new_cluster):
    """Tests a backup from a data directory with a damaged entry at the end of one tablet's log and
    in the middle of another's."""
    old = new_cluster(1, ["--shards", "1"])
    node = old.nodes[0]
    keys = [f"{{{tag}}}{i}" for tag in "abc" for i in range(3)]
    for key in keys:
        assert node.put(key, "value of " + key).status == 201
    kill_all(old)
    expect(2, "outside the data directory", [], "backup", "--dir", node.dir, node.dir + "/identity")
    # Delete the key/value tables, so that the backup has only the damaged Raft log to read from.
    for table in glob.glob(node.dir + "/kv.*"):
        shutil.rmtree(table)
    data = read(node.dir + "/log/data.mdb")
    with open(node.dir + "/log/data.mdb", "wb") as file:
        file.write(
            data.replace(b"value of {a}2", b"walue of {a}2").replace(
                b"value of {b}1", b"walue of {b}1"
            )
        )
    path = back_up_directory(node, 1, "is saved only up to index")
    assert expect(0, "is partial", [], "verify", path).stdout.count(b"entries may be lost") == 2
    with restore_target(1) as new:
        expect(1, "No transaction is known to be torn", new.nodes, "restore", path)
        expect(1, "save it as a file", new.nodes, "restore", "-", input=read(path))
        expect(0, "Restored 6 keys.", new.nodes, "restore", "--allow-torn", path)
        new.wait_ready()
        lost = [key for key in keys if new.nodes[0].get(key).status == 404]
        assert lost == ["{a}2", "{b}1", "{b}2"]


def damage_table(node, group, change):
    (path,) = glob.glob(f"{node.dir}/kv.{group}.*/data.mdb")
    data = read(path)
    with open(path, "wb") as file:
        file.write(change(data))


def check_stuck_reader(node, group):
    """Checks `backup --dir` when its reader process crashes or the command is interrupted. A FIFO
    in place of a table blocks the reader."""
    (table,), path = glob.glob(f"{node.dir}/kv.{group}.*/data.mdb"), node.dir + ".crashed"
    os.unlink(table)
    os.mkfifo(table)

    child = None

    def has_stuck_child():
        nonlocal child
        with contextlib.suppress(OSError, ValueError):
            if glob.glob(f"{node.dir}.tmp/*/{group}"):
                child = int(read(f"/proc/{backup.pid}/task/{backup.pid}/children"))
                has_log = b"log/data.mdb" in read(f"/proc/{child}/maps")
                return has_log and b") S " in read(f"/proc/{child}/stat")
        return False

    for is_crash in (False, True):
        with subprocess.Popen(
            command([], "backup", "--dir", node.dir, path),
            stderr=subprocess.PIPE,
            env={**os.environ, "TMPDIR": node.dir + ".tmp"},
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_CORE, (0, 0)),
        ) as backup:
            try:
                wait_for(has_stuck_child, 30, "the reader of the table")
                if is_crash:
                    os.kill(child, signal.SIGSEGV)
                else:
                    backup.terminate()
                error = backup.communicate(timeout=60)[1]
            finally:
                backup.kill()
        assert backup.returncode == (1 if is_crash else -signal.SIGTERM), error
        assert (b"has crashed" in error) == is_crash, error
        assert glob.glob(path + "*") == [path] * is_crash and not os.listdir(node.dir + ".tmp")
    assert group in verify(path)["missing_groups"]


@pytest.mark.tier(3)
def test_the_directories_of_several_shards_are_merged():
    with filled_cluster(6, 2000, "--shards", "2") as old:
        shards = old.nodes[0].request("GET", "/v1/cluster").json()["shards"]
        first, second = (
            [n for n in old.nodes if n.address in shard["members"]] for shard in shards
        )
        # Keep two of each shard's three replicas, because any majority contains every acknowledged
        # write.
        survivors, tablets = first[:2] + second[:2], shards[0]["tablets"]
        assert first[0].put("changed", "1").status == 201
        whole = os.path.join(old.dir, "whole")
        expect(0, "Saved 2001 keys", survivors[:1], "backup", whole)
        for tablet in tablets[:2]:
            flush(first[0], tablet)
        flush(second[0], shards[1]["tablets"][0])
        kill_all(old)
        paths = [back_up_directory(node) for node in survivors]
        assert verify(paths[0])["missing_groups"] == shards[1]["tablets"]
        with restore_target(1) as new:
            expect(1, "no backup contains groups 13-24", new.nodes, "restore", *paths[:2])
            expect(1, "--allow-torn", new.nodes, "restore", *paths[:3], paths[2])
            expect(0, "Restored 2001 keys.", new.nodes, "restore", *paths)
            check_restored(new, summary(rows_of_file(whole)), 2000)
            # Stop the restored cluster, to test an offline backup of a log that contains a
            # restore's entries.
            kill_all(new)
            assert summary(rows_of_file(back_up_directory(new.nodes[0]))) == summary(
                rows_of_file(whole)
            )

        check_stuck_reader(second[0], shards[1]["tablets"][0])
        damage_table(first[0], tablets[0], lambda data: data.replace(b"bench/", b"bemch/"))
        damage_table(
            first[0], tablets[1], lambda data: data[:8192] + b"\x02\x7f" * (len(data) // 2 - 4096)
        )
        good = read(paths[0])
        back_up_directory(first[0], 1, "does not replace")
        assert read(paths[0]) == good
        partial = back_up_directory(first[0], 1, f"group {tablets[0]} is left out", ".partial")
        assert verify(partial)["missing_groups"] == tablets[:2] + shards[1]["tablets"]
        with restore_target(1, "--shards", "1") as new:
            expect(
                0,
                "keys, without groups 13-24.",
                new.nodes,
                *["restore", "--allow-missing", "--allow-torn"],
                *[partial, back_up_directory(first[2]), paths[1]],
            )
            check_restored(new, summary(rows_of_file(whole, tablets)), 2000)
