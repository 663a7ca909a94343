"""Overloads nodes whose flushes are slow, so that they enlarge their memtables and sweep. With
--gap-filling a sweep rewrites committed pages, so these tests also let its writes fail, and cut the
power."""

import contextlib
import os
import random
import signal
import time

import pytest

from lib import bench, disk
from lib.backups import expect
from lib.cluster import Cluster, wait_for
from lib.damage import check_rows, put_all, status_of, table_dirs, wait_equal
from lib.lmdb_pages import PAGE_BYTES
from lib.load import Load
from lib.server_process import EXIT_DIR, EXIT_STORAGE, KILLED
from lib.shim import LOSE_AND_KILL, slow_pages, start_with_shims

ROWS = 20_000
OPTIONS = ("--flush-memory", "16MiB", "--log-retain", "4MiB")
DISK_BYTES = 4 << 30  # A sweep needs spare space.
DAMAGE_EVENTS = ("table_damaged", "pages_rewritten")


class Settings:
    cuts = 1  # the number of power cuts of all nodes during a sweep


@contextlib.contextmanager
def cluster_on_disks(count, *options):
    """Yields a running cluster, and rows that no load changes. Each node has a shim, and ext4 on a
    disk of its own."""
    with Cluster(count, [*OPTIONS, "--gap-filling", *options], start=False) as cluster:
        with contextlib.ExitStack() as stack:
            for node in cluster.nodes:
                node.disk = disk.Disk(node.dir + ".img", node.dir, DISK_BYTES)
                stack.callback(node.disk.destroy)
                stack.callback(node.kill)
            start_with_shims(cluster)
            rows = {f"cold/{n:05}": f"{n:05}" * 200 for n in range(300)}
            put_all(cluster, rows)
            bench.fill(cluster.nodes[0], ROWS)
            yield cluster, rows


def slow_down_until(nodes, has_happened, what):
    """Delays the flushes of each node until has_happened(node). The delay keeps growing, because a
    busy machine writes so little that short delays cause no sweeps."""
    step_us = 30_000 if "--shards" in nodes[0].cluster.options else 300_000
    began = time.monotonic()

    def have_all():
        delay_us = int(step_us * min(4 + time.monotonic() - began, 40))
        waiting = [node for node in nodes if not has_happened(node)]
        for node in nodes:
            node.shim.set("table_delay_us", delay_us if node in waiting else 0)
        return not waiting

    wait_for(have_all, 100, what)


def flood(cluster):
    return bench.Load(cluster.nodes, rows=ROWS, value_bytes=1000)


def wait_for_gaps(nodes):
    slow_down_until(nodes, lambda n: n.metrics()["trilith_sweep_gaps_filled_total"], "gaps")


def end_in_a_gap(node, how):
    """Lets the node end when it writes its next gap."""
    code = KILLED if how == LOSE_AND_KILL else EXIT_STORAGE
    node.process.allow_exit(code)
    node.shim.set("fail_gap", how)
    slow_down_until([node], lambda n: not n.running, "the write of a gap")
    node.wait_exit(code)


def garble_last_writes(node, chance):
    """Garbles a sector of each page that the node may have been writing when it ended. The page
    cache stays intact."""
    path = os.path.join(table_dirs(node, 1)[0], "data.mdb")
    with open(path, "rb") as file:
        os.fsync(file.fileno())

    def garble(block, _):
        return chance.randbytes(512) + block[512:]

    end = node.shim.get("gap_end")
    for offset in range(max(2 * PAGE_BYTES, end - disk.MIB), end + disk.MIB // 4, PAGE_BYTES):
        node.disk.overwrite(path, offset, garble)


def cut_power(nodes):
    for node in nodes:
        if node.running:
            node.process.allow_exit(EXIT_DIR, EXIT_STORAGE)
        node.disk.cut()
    for node in nodes:
        node.kill()
        node.disk.restore()


def restart(cluster, nodes):
    for node in nodes:
        node.start()
    cluster.wait_ready()
    wait_checked(cluster, nodes)


def wait_checked(cluster, nodes):
    """Waits until the tables of these nodes are checked, and all tables are equal."""
    for node in nodes:
        wait_for(lambda node=node: cluster.data_group(node)["table_checked"], 60, "the check")
    wait_equal(cluster)


def has_seen_damage(node):
    return any(f"event={event} " in node.process.log_text() for event in DAMAGE_EVENTS)


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_the_start_after_a_failed_gap_repairs_the_disk_from_the_cache(seed):
    """One node sees its write fail, and another is killed before it can."""
    with cluster_on_disks(3) as (cluster, rows):
        failed, killed, _ = cluster.nodes
        with Load(cluster, clients=2, seed=seed) as load, flood(cluster):
            wait_for_gaps([failed, killed])
            end_in_a_gap(failed, 1)
            garble_last_writes(failed, random.Random(seed))
            failed.start()
            end_in_a_gap(killed, LOSE_AND_KILL)
            garble_last_writes(killed, random.Random(seed))
        restart(cluster, [killed])

        for node in failed, killed:
            wait_for(lambda node=node: "event=pages_rewritten" in node.log_text(), 60, "a rewrite")
        cut_power(cluster.nodes)
        restart(cluster, cluster.nodes)
        assert not any(map(has_seen_damage, cluster.nodes))
        load.check()
        check_rows(failed, rows)


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_the_peers_repair_a_table_whose_gaps_a_power_cut_has_garbled(seed):
    with cluster_on_disks(3) as (cluster, rows):
        node = cluster.leader()
        with Load(cluster, clients=2, seed=seed) as load, flood(cluster):
            wait_for_gaps([node])
            end_in_a_gap(node, LOSE_AND_KILL)
            garble_last_writes(node, random.Random(seed))
            cut_power([node])

        def is_repaired():
            """Restarts the node like a supervisor, because LMDB may crash on a garbled page."""
            if not node.running:
                node.start().process.allow_exit(EXIT_STORAGE)
            return "event=table_repaired" in node.log_text()

        wait_for(is_repaired, 100, "the repair")
        wait_equal(cluster)
        load.check(node)
        check_rows(node, rows)


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["plain", "shards"])
def test_jobs_and_power_cuts_during_sweeps_lose_nothing(settings, seed, options):
    with cluster_on_disks(3, *options) as (cluster, rows):
        path = os.path.join(cluster.dir, "backup")
        with Load(cluster, clients=2, seed=seed) as load:
            for number in range(settings.cuts):
                load.resume()
                with flood(cluster):
                    wait_for_gaps(cluster.nodes)
                    if number == 0:
                        expect(0, "Saved", cluster.nodes, "backup", path)
                        expect(0, "", cluster.nodes, "scrub")
                    load.wait_progress()
                    end_in_a_gap(cluster.nodes[number % 3], LOSE_AND_KILL)
                    cut_power(cluster.nodes)

                for node in cluster.nodes:
                    node.start()
                cluster.wait_ready()
                load.pause()  # A client repeats an append until a node responds.
                wait_checked(cluster, cluster.nodes)
                assert not any(map(has_seen_damage, cluster.nodes))
                load.check()
        check_rows(cluster.nodes[0], rows)
        expect(0, "", cluster.nodes, "verify", path)


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_a_single_node_sweeps_but_fills_no_gap():
    with cluster_on_disks(1) as (cluster, _), flood(cluster):
        [node] = cluster.nodes
        slow_down_until(
            [node], lambda n: n.metrics()["trilith_sweeping_flushes_total"] >= 3, "sweeps"
        )
        assert node.metrics()["trilith_sweep_gaps_filled_total"] == 0


@pytest.mark.tier(3)
@pytest.mark.needs("loop")
def test_a_node_without_gap_filling_says_once_that_it_would_gain():
    with cluster_on_disks(3, "--no-gap-filling") as (cluster, _), flood(cluster):
        node = cluster.nodes[0]
        slow_down_until([node], lambda n: status_of(n)["disk"]["gap_filling_advised"], "the advice")
        wait_for(lambda: node.log_text().count("event=gap_filling_advised") == 1, 10, "the line")
        assert status_of(node)["disk"]["gap_filling"] is False
        assert node.metrics()["trilith_sweep_gaps_filled_total"] == 0


@pytest.mark.tier(3)
def test_slow_flushes_enlarge_the_memtables(new_cluster):
    env = slow_pages(page_us=1000)
    del env["TRILITH_FLUSH_MEMORY"]
    [node] = new_cluster(1, env=env).nodes
    assert node.metrics()["trilith_large_memtables"] == 0

    with bench.Load([node], rows=2000, rate=1000, value_bytes=50_000):
        wait_for(lambda: node.metrics()["trilith_large_memtables"], 60, "large memtables", node)
    assert "event=memtables_grown" in node.log_text()
    node.kill()


def test_a_stop_abandons_a_slow_flush(new_cluster):
    """The whole flush would take 15 s."""
    cluster = new_cluster(1, env=slow_pages(page_us=3000) | {"TRILITH_FLUSH_MEMORY": "256MiB"})
    [node] = cluster.nodes
    value = bytes(100_000)
    for number in range(200):
        assert node.put(f"k{number}", value).status == 201
    assert node.kill(signal.SIGTERM) == 0

    node.start()
    cluster.wait_ready()
    group = cluster.data_group(node)
    assert group["flushed"] < group["applied"] - 1
    assert all(node.get(f"k{number}").body == value for number in range(200))
    node.kill()
