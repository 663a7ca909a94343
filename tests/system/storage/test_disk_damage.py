"""Damages the disks of running nodes below the page cache: each node has ext4 on an image, and the
tests write to the image."""

import collections
import contextlib
import glob
import json
import os
import random
import shutil
import signal
import subprocess
import time

import pytest

from lib import disk
from lib.cluster import Cluster, run_trilith, wait_for
from lib.damage import (
    NO_RESPONSE,
    check_rows,
    put_all,
    read_tree,
    span_of,
    status_of,
    table_dirs,
    trilith,
    wait_equal,
)
from lib.lmdb_pages import PAGE_BYTES
from lib.load import Client, Load
from lib.server_process import EXIT_STORAGE

pytestmark = pytest.mark.needs("loop")

META_MAGIC_AT = 16


class Settings:
    rounds = 4  # the number of rounds of random damage


@pytest.fixture
def chance(seed):
    return random.Random(seed)


# ---- nodes on disks of their own ----


@contextlib.contextmanager
def cluster_on_disks(count, chance, *options):
    """Yields a running cluster whose nodes each have a disk image in `disk`, and the test rows
    flushed to those disks."""
    rows = {f"cold/{n:05}": chance.randbytes(3000 if n % 20 == 0 else 60).hex() for n in range(600)}
    with Cluster(count, options, start=False) as cluster, contextlib.ExitStack() as stack:
        for node in cluster.nodes:
            node.disk = disk.Disk(node.dir + ".img", node.dir)
            stack.callback(node.disk.destroy)
            stack.callback(node.kill)
            node.start()
        cluster.wait_ready()
        put_all(cluster, rows)
        wait_equal(cluster)
        trilith(0, cluster.nodes, "defrag")  # Defragmenting flushes all rows to the table files.
        for node in cluster.nodes:
            wait_for(
                lambda: len(table_dirs(node, 1)) == 1, 10, "the deletion of a replaced table", node
            )
        yield cluster, rows


def reboot(nodes):
    """Cuts the power of the nodes, which empties their page caches, and starts them."""
    for node in nodes:
        node.disk.cut()
        node.kill()
        node.disk.restore()
    for node in nodes:
        node.start()


def table_file(node):
    return os.path.join(table_dirs(node, 1)[0], "data.mdb")


def read(path):
    with open(path, "rb") as file:
        return file.read()


def flip_bit(bit):
    return lambda block, at: block[:at] + bytes([block[at] ^ 1 << bit]) + block[at + 1 :]


def find_row(data, key):
    return next(item for item in read_tree(data)[0] if item.key == b"r" + key.encode())


# ---- test cases ----


@pytest.mark.tier(3)
@pytest.mark.parametrize("count", [3, 1], ids=["three_nodes", "one_node"])
def test_a_scrub_rewrites_damaged_pages_from_the_cache(chance, count):
    """Damages a different row, a log entry and a meta page on each disk. A scrub repairs them
    before a reboot."""
    with cluster_on_disks(count, chance) as (cluster, rows):
        for node, key in zip(cluster.nodes, chance.sample(sorted(rows), count)):
            table, log = table_file(node), os.path.join(node.dir, "log", "data.mdb")
            assert node.disk.overwrite(
                table, chance.choice(span_of(find_row(read(table), key), "value")), flip_bit(0)
            )
            assert node.disk.overwrite(table, META_MAGIC_AT, flip_bit(0))
            # Damage every copy of the log entry, because LMDB may keep stale copies in free pages.
            data, at = read(log), 0
            while (at := data.find(rows["cold/00301"].encode(), at + 1)) > 0:
                assert node.disk.overwrite(log, at, flip_bit(0))
        results = json.loads(trilith(1, cluster.nodes, "-o", "json", "scrub"))
        outcomes = [(r["pages_rewritten"] >= 3, r["found"]) for r in results]
        assert outcomes == [(True, 0)] * count, results
        assert trilith(0, cluster.nodes, "scrub").count("no damage") == count
        reboot(cluster.nodes)
        cluster.wait_ready()
        for node in cluster.nodes:
            check_rows(node, rows)
        trilith(0, cluster.nodes, "scrub")
        for node in cluster.nodes:
            status = status_of(node)
            assert (status["tables_damaged"], status["logs_damaged"]) == (0, 0), status


@pytest.mark.parametrize("mode", ["ordered", "journal"])
def test_a_scrub_says_whether_it_has_read_the_disk(mode):
    """With data=journal, ext4 accepts O_DIRECT, but reads the page cache."""
    is_checked = mode == "ordered"
    with Cluster(1, start=False) as cluster, contextlib.ExitStack() as stack:
        [node] = cluster.nodes
        node.disk = disk.Disk(node.dir + ".img", node.dir, options=f"loop,data={mode}")
        stack.callback(node.disk.destroy)
        stack.callback(node.kill)
        node.start()
        cluster.wait_ready()
        status = status_of(node)
        assert "disk_checked" not in status["scrub"] and status["disk"]["gap_filling"] is False

        text = trilith(0, [node], "scrub")
        assert ("no damage" in text, "not checked" in text) == (is_checked, not is_checked), text
        [result] = json.loads(trilith(0, [node], "-o", "json", "scrub"))
        assert result["disk_checked"] is is_checked
        if not is_checked:
            wait_for(lambda: "event=scrub_reads_cache" in node.log_text(), 10, "the warning", node)


@pytest.mark.tier(3)
def test_an_outdated_leaf_is_never_served(chance):
    """Replaces a leaf of the leader's table by its previous version, as after a lost write."""
    with cluster_on_disks(3, chance) as (cluster, rows):
        leader, key = cluster.leader(), "cold/00301"
        old_tag, old_value = leader.get(key).headers["ETag"], rows[key]
        rows[key] = old_value[::-1]
        before = read(table_file(leader))
        assert leader.put(key, rows[key], {"Content-Type": "text/plain"}).status == 200
        wait_equal(cluster)
        for node in cluster.nodes:
            assert node.kill(signal.SIGTERM) == 0  # A clean stop makes the node flush its table.
        old_at, new_at = (
            find_row(data, key).at // PAGE_BYTES * PAGE_BYTES
            for data in (before, read(table_file(leader)))
        )
        page_number = (new_at // PAGE_BYTES).to_bytes(8, "little")
        old_leaf = page_number + before[old_at + 8 : old_at + PAGE_BYTES]
        with open(table_file(leader), "r+b") as file:
            os.pwrite(file.fileno(), old_leaf, new_at)
        # The healthy nodes get a longer election timeout, which favors the election of the damaged
        # node.
        for node in cluster.nodes:
            node.start(() if node is leader else ("--election-timeout", "2s"))

        def responds():
            with contextlib.suppress(*NO_RESPONSE):
                response = leader.get(key)
                assert (
                    response.status == 503 or response.body == rows[key].encode()
                ), "the read returns the old value"
                return response.status == 200

        wait_for(responds, 30, "a read", leader)
        assert leader.put(key, "lost update", {"If-Match": old_tag}).status == 412
        wait_equal(cluster)
        assert status_of(leader)["tables_repaired"] == 1
        check_rows(leader, rows)


def test_the_age_of_the_last_scrub_survives_a_restart(new_cluster):
    cluster = new_cluster(1, ["--scrub-interval", "16s"])
    node, day_s = cluster.nodes[0], 86400
    trilith(0, [node], "scrub")
    for options in (["--scrub-interval", "0s"], []):
        assert node.kill(signal.SIGTERM) == 0
        os.utime(os.path.join(node.dir, "scrubbed"), (time.time() - day_s,) * 2)
        node.start(options)
        cluster.wait_ready()
        if options:
            assert day_s <= status_of(node)["scrub"]["age_s"] < 2 * day_s
    wait_for(lambda: status_of(node)["scrub"]["completed"] > 0, 10, "an overdue scrub", node)
    assert status_of(node)["scrub"]["age_s"] < day_s


def damage_block(node, chance):
    """Damages a random block in the node's log or tables, and returns a description of the
    damage."""
    changes = {
        "zeros": lambda block, at: bytes(len(block)),
        "garbage": lambda block, at: chance.randbytes(len(block)),
        "a bit": flip_bit(chance.randrange(8)),
    }
    kind = chance.choice(sorted(changes))
    # Pause the node, so that it cannot delete a file while the test is damaging that file.
    node.pause()
    try:
        os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        pattern = chance.choice(("log", "log", "kv.[1-9]*", "kv.[1-9]*", "kv.0.*"))
        path = chance.choice(sorted(glob.glob(os.path.join(node.dir, pattern, "data.mdb"))))
        data = read(path)
        pages = [at for at in range(0, len(data), PAGE_BYTES) if any(data[at : at + 16])]
        offset = chance.choice(pages) + chance.choice(
            (chance.randrange(PAGE_BYTES), chance.randrange(64))
        )
        node.disk.overwrite(path, offset, changes[kind])
    finally:
        node.resume()
    return f"{node.address}: {kind} at {offset} of {os.path.relpath(path, node.dir)}"


def recover(cluster, counts):
    """Restarts the nodes that exit with a storage error, until a scrub finds no damage on any
    node."""

    def is_clean():
        for node in cluster.nodes:
            if not node.running:
                node.wait_exit(EXIT_STORAGE)
                counts["restarts after exit code 4"] += 1
                node.start()
        if not all(node.ready() for node in cluster.nodes):
            return False
        done = run_trilith(cluster.nodes, "--timeout", "2", "-o", "json", "scrub")
        return done.returncode == 0 and len(json.loads(done.stdout)) == len(cluster.nodes)

    wait_for(is_clean, 40, "a scrub without damage")
    cluster.wait_members(cluster.nodes)
    for node in cluster.nodes:
        shutil.rmtree(os.path.join(node.dir, "set-aside"), ignore_errors=True)
        subprocess.run(["sync", "--file-system", node.dir], check=True)


def play_round(cluster, chance, counts):
    for node in cluster.nodes:
        for _ in range(chance.randint(1, 4)):
            yield damage_block(node, chance)
            counts["damaged blocks"] += 1
    event = chance.choice(
        ("scrubs only", "kills", "reboots", "reboots", "reboots", "disk replacements")
    )
    node = chance.choice(cluster.nodes)
    counts[event] += 1
    yield f"{node.address}: {event}"
    if event == "kills":
        for killed in chance.sample(cluster.nodes, chance.randint(1, 3)):
            killed.kill()
            killed.start()
    elif event == "reboots":
        reboot([node])
    elif event == "disk replacements":
        node.kill()
        node.disk.unmount()
        node.disk.format()
        node.start()
    recover(cluster, counts)


@pytest.mark.tier(3)
def test_random_damage_loses_no_write(settings, seed, chance):
    """Damages random blocks of the tables and logs of all nodes, between kills, reboots and disk
    replacements, and scrubs after each round.

    The test assumes that, between two scrubs, at most one node loses the cached copy of a damaged
    block, by a reboot or with its disk, and that the file systems' own metadata stays intact. It
    acts as the supervisor that restarts a node, and as the operator who deletes the folder
    set-aside.
    """
    counts = collections.Counter()
    options = ("--log-retain", "4MiB", "--start-timeout", "2s")
    with cluster_on_disks(3, chance, *options) as (cluster, rows):
        for node in cluster.nodes:
            node.allow_exit(EXIT_STORAGE)
        loads = []
        for number in range(settings.rounds):
            load, steps = Load(cluster, 0), []
            # Keys are named after their client, so fresh client numbers keep the test's rounds
            # independent.
            load.clients = [Client(cluster, 2 * number + i, seed, 0.005) for i in range(2)]
            loads.append(load)
            try:
                with load:
                    for step in play_round(cluster, chance, counts):
                        steps.append(step)
                wait_equal(cluster)
                for checked in (
                    loads if number + 1 == settings.rounds else (load, chance.choice(loads))
                ):
                    checked.check()
                for node in cluster.nodes:
                    check_rows(node, rows)
            except Exception:
                print(f"disk_damage: round {number} failed:", *steps, sep="\n  ")
                raise
        for node in cluster.nodes:
            for event in (
                "pages_rewritten",
                "table_repaired",
                "log_repaired",
                "log_rebuilt",
                "set_aside",
            ):
                counts[f"event={event}"] += node.log_text().count(f"event={event} ")
    print(
        f"disk_damage: {settings.rounds} rounds lose none of "
        f"{sum(load.acked for load in loads)} acknowledged writes: "
        + ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
    )
