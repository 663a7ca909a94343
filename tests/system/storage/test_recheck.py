"""Checks that a table returns to service after an error or a crash of LMDB, and never after
evidence of damage."""

import contextlib
import glob
import os
import random
import signal

import pytest

from lib.backups import TABLE, change, flush, kill_all
from lib.cluster import Cluster, wait_for
from lib.damage import NO_RESPONSE, data_groups, flip, put_all, read_tree, table_dirs, wait_equal
from lib.server_process import EXIT_STORAGE
from lib.shim import Shim

UNKNOWN, ITEM, CHECK, ERROR, CRASH = range(5)  # the lengths of a table's marker
FLUSHED = {chr(ord("A") + n): "v" * 1500 for n in range(20)}
LOGGED = {f"logged/{n}": "v" for n in range(20)}
# LMDB cannot insert these after FLUSHED.
UNSPLITTABLE = {f"{n:02}".ljust(242, "x"): "v" * 1500 for n in range(20)}


def markers(node):
    """Returns the lengths of the node's markers, with that of the data directory."""
    return [os.path.getsize(path) for path in glob.glob(f"{node.dir}/**/damaged", recursive=True)]


def mark(directory):
    open(f"{directory}/damaged", "w").close()


def wait_log(node, text, count=1):
    wait_for(lambda: node.log_text().count(text) >= count, 30, text, node)


def begin_flush(node, group):
    """Requests a snapshot, which needs a flush. The node may end before it responds."""
    with contextlib.suppress(*NO_RESPONSE):
        node.request(
            "POST",
            "/v1/snapshots",
            f'{{"group":{group}}}',
            {"Content-Type": "application/json"},
            repeats=False,
        )


@contextlib.contextmanager
def filled(count, *options):
    """Yields a cluster whose tables have the rows FLUSHED, and the shim of its nodes."""
    with Cluster(count, options, start=False) as cluster:
        shim = Shim(f"{cluster.dir}/shim")
        for node in cluster.nodes:
            node.env = shim.env
            node.start()
        cluster.wait_ready()
        put_all(cluster, FLUSHED)
        for node in cluster.nodes:
            flush(node, 1)
        yield cluster, shim


def check_serves(cluster, logged=LOGGED):
    cluster.wait_ready()
    wait_equal(cluster)
    put_all(cluster, {"later": "v"})
    for node in cluster.nodes:
        found = {row["key"]: row["value"] for row in node.rows("")}
        assert found == {**FLUSHED, **logged, "later": "v"}
        flush(node, 1)
        wait_for(
            lambda: not glob.glob(f"{node.dir}/**/damaged", recursive=True),
            10,
            "the deletion of the markers",
            node,
        )
    assert any("event=table_returned" in node.log_text() for node in cluster.nodes)


def check_refuses(node):
    def is_refused():
        with contextlib.suppress(*NO_RESPONSE):
            return b'"damaged"' in node.put("new", "v", repeats=False).body

    wait_for(is_refused, 30, "a refused write", node)
    assert "event=table_returned" not in node.log_text()


def test_tables_with_empty_markers_return():
    with filled(3) as (cluster, _):
        put_all(cluster, UNSPLITTABLE)
        kill_all(cluster)
        for node in cluster.nodes:
            for directory in table_dirs(node, 1):
                mark(directory)
            node.start()
        check_serves(cluster, UNSPLITTABLE)


def test_tables_return_although_everything_is_marked():
    """Marks all tablets, group 0 and the data directory of each node."""
    with filled(3, "--shards", "1") as (cluster, _):
        put_all(cluster, LOGGED)
        kill_all(cluster)
        for node in cluster.nodes:
            for directory in [node.dir, *table_dirs(node, "*")]:
                mark(directory)
            # On a busy machine, the slowest node could otherwise be replaced with the help of the
            # others.
            os.mkdir(f"{node.dir}/set-aside")
            node.start()
        check_serves(cluster)


@pytest.mark.tier(3)
def test_a_table_returns_after_recurring_errors():
    with filled(3) as (cluster, shim):
        put_all(cluster, LOGGED)
        shim.set("put_errors", 1 << 1)
        cluster.nodes[0].put("later", "v")
        for node in cluster.nodes:
            begin_flush(node, 1)
        for node in cluster.nodes:
            wait_log(node, "cause=error", 2)
        shim.set("put_errors", 0)
        check_serves(cluster)


def test_a_table_returns_after_recurring_crashes():
    with filled(1) as (cluster, shim):
        (node,) = cluster.nodes
        put_all(cluster, LOGGED)
        shim.set("put_crashes", 1 << 1)
        with contextlib.suppress(*NO_RESPONSE):
            node.put("later", "v")
        for count in range(3):
            if count > 0:
                node.start()
                wait_for(lambda: not node.running or node.ready(), 30, "the return to service")
            begin_flush(node, 1)
            node.wait_exit(EXIT_STORAGE, timeout=120)
            assert markers(node) == [CRASH]
        shim.set("put_crashes", 0)
        wait_log(node.start(), "event=start_paused")
        check_serves(cluster)


def test_crashes_outside_lmdb_mark_nothing_but_delay_the_start(new_cluster):
    cluster = new_cluster(1, start=False)
    (node,) = cluster.nodes
    node.wrapper = ["prlimit", "--core=0"]
    for number in (signal.SIGABRT, signal.SIGSEGV, signal.SIGFPE):
        cluster.wait_ready([node.start()])
        node.process.send_signal(number)
        node.wait_exit(-number)
        assert not markers(node)
    wait_log(node.start(), "event=start_paused")


def test_group_0_returns_after_an_error():
    with filled(1) as (cluster, shim):
        (node,) = cluster.nodes
        put_all(cluster, LOGGED)
        node.kill()
        shim.set("put_errors", 1 << 0)
        node.start()  # The election adds an entry to group 0.
        wait_for(lambda: not node.running or node.ready(), 30, "the start")
        begin_flush(node, 0)
        node.wait_exit(EXIT_STORAGE, timeout=120)
        assert len(markers(node)) == 2 and ERROR in markers(node)
        shim.set("put_errors", 0)
        node.start()
        check_serves(cluster)


def test_a_table_whose_check_crashes_does_not_return():
    def flag_duplicates(data):
        """Sets F_DUPDATA on the state row, so that LMDB follows a null pointer when it opens the
        table."""
        at = next(item.at for item in read_tree(data)[0] if item.key == b"m") + 4
        return data[:at] + bytes([data[at] | 4]) + data[at + 1 :]

    with filled(1) as (cluster, _):
        (node,) = cluster.nodes
        node.kill()
        change(node.dir, TABLE, flag_duplicates)
        for cause in (CRASH, CHECK):
            node.start().wait_exit(EXIT_STORAGE, timeout=120)
            assert markers(node) == [cause]
        wait_log(node.start(), "cause=check")
        check_refuses(node)


def test_damaged_and_diverged_tables_do_not_return():
    """Gives three nodes an empty marker. One has a wrong checksum, one has diverged, and one is
    intact."""
    with filled(3) as (cluster, _):
        flipped, diverged, intact = cluster.nodes
        flip(flipped, 1, "value", random.Random(1), FLUSHED)
        kill_all(cluster)
        with open(f"{diverged.dir}/diverged", "w") as file:
            file.write("group 1 index 1\n")
        for node in cluster.nodes:
            mark(*table_dirs(node, 1))

        # The diverged node starts first, so its check would be due before that of the other node.
        wait_log(diverged.start(), "event=listening")
        wait_log(flipped.start(), "cause=check")
        assert markers(flipped) == [CHECK] and "event=recheck_begin" not in diverged.log_text()
        assert all(data_groups(node)[1]["table"] != "ok" for node in (flipped, diverged))

        intact.start()
        cluster.wait_ready()
        wait_equal(cluster)
        assert [n for n in cluster.nodes if "event=table_returned" in n.log_text()] == [intact]
