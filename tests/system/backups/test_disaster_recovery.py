"""Tests the choice among the files of survivors and of the archive, and follows the procedures of
docs/operations/disaster-recovery.md after a lost majority and a lost shard."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lib import transcripts
from lib.backup_site import finish
from lib.backups import (
    back_up_directory,
    expect,
    kill_all,
    restore_target,
    rows_of_file,
    torn_keys,
    verify,
)
from lib.cluster import BUILD, ROOT, wait_for
from lib.damage import NO_RESPONSE, put_all
from lib.engine import blocks_of
from lib.log_archive import Archiver, new_site
from lib.transactions import Bank, Worker, Workers, increments, keys_on_two_nodes

pytestmark = [pytest.mark.needs("age", "age-keygen", "zstd"), pytest.mark.slow]

PAGE = "disaster-recovery.md"


def values(node):
    return {row["key"]: row["value"] for row in node.rows("")}


# ---- the choice of the newest state ----


def test_an_uncommitted_tail_loses_against_a_later_term(new_cluster):
    old = new_cluster(3)
    put_all(old, {"early": "1"})
    survivor, others, later = None, [], f"{old.dir}/later"

    def put(_):
        with contextlib.suppress(*NO_RESPONSE):
            survivor.request_once("PUT", "/v1/kv/tail", "1", None, 1)

    def make_tail():
        """Fails if the leader steps down before the writes arrive."""
        nonlocal survivor, others
        for node in others:
            node.resume()
        survivor = old.leader()
        others = [node for node in old.nodes if node is not survivor]
        for node in others:
            node.pause()
        with ThreadPoolExecutor(20) as pool:
            list(pool.map(put, range(20)))
        group = survivor.request("GET", "/v1/status").json()["groups"][1]
        return group["last"] >= group["commit"] + 20

    wait_for(make_tail, 60, "uncommitted entries")
    kill_all(old)
    old.wait_ready([node.start() for node in others])
    assert others[0].put("late", "1").status == 201
    expect(0, "Saved", others, "backup", later)
    tail = back_up_directory(survivor)
    assert verify(tail)["groups"][1]["index"] > verify(later)["groups"][1]["index"]
    with restore_target(1) as new:
        expect(0, "Restored", new.nodes, "restore", tail, later)
        assert values(new.nodes[0]) == values(others[0])


def test_a_survivor_of_another_history_is_refused():
    """Starts a copy of a disk for a drill. The copy gets the same term as the original. Its log is
    first shorter than the archive, and then longer."""
    with new_site() as site:
        node, copy, archive = site.node, site.dir / "copy", site.dir / "archive.backup"
        site.begin().stop()
        node.kill()
        shutil.copytree(node.dir, copy)
        site.cluster.wait_ready([node.start()])
        archiver = Archiver(site)
        put_all(site.cluster, {f"production{number}": "1" for number in range(10)})
        site.wait_archived()
        archiver.kill()
        archive.write_bytes(finish(site.start("cat", "--all-entries")))
        node.kill()

        for count in (1, 20):
            shutil.rmtree(node.dir)
            shutil.copytree(copy, node.dir)
            site.cluster.wait_ready([node.start()])
            put_all(site.cluster, {f"drill{number}": "1" for number in range(count)})
            node.kill()
            drill = back_up_directory(node)
            expect(1, "different histories", [node], "restore", "--allow-torn", archive, drill)


def test_a_regular_backup_of_a_drill_does_not_win_by_its_term():
    with new_site() as site:
        node, copy = site.node, site.dir / "copy"
        regular, archive, drill = (site.dir / name for name in ("regular", "archive", "drill"))
        node.kill()
        shutil.copytree(node.dir, copy)
        site.cluster.wait_ready([node.start()])
        put_all(site.cluster, {f"production{number}": "1" for number in range(20)})
        name = site.name_of(site.back_up())
        regular.write_bytes(finish(site.start("cat")))
        archive.write_bytes(finish(site.start("cat", "--all-entries")))
        assert finish(site.start("cat", "--all-entries", name)) == archive.read_bytes()
        node.kill()

        shutil.rmtree(node.dir)
        shutil.copytree(copy, node.dir)
        site.cluster.wait_ready([node.start()])
        node.kill()
        site.cluster.wait_ready([node.start()])
        shell(site, node, f"trilith backup {drill}")
        expect(1, "different histories", [], "restore", "--allow-torn", regular, drill)
        expect(1, "archive have different", [], "restore", "--allow-torn", archive, drill)


# ---- the procedures ----


def shell(site, node, command, code=0):
    """Runs a command of the page as root on the node's machine, and returns its output. Only
    directories are replaced."""
    command = command.replace("/var/tmp", str(site.dir)).replace("/var/lib/trilith", node.dir)
    script = f"""sudo() {{ if [ "$1" = -u ]; then shift 2; fi; "$@"; }}
                 systemctl() {{ kill {node.process.pid}; }}
                 trilith-backup() {{ command trilith-backup --config backup.conf "$@"; }}
                 exec 2>&1
                 {command}"""
    env = {
        "PATH": f"{os.path.abspath(BUILD)}:{os.environ['PATH']}",
        "TMPDIR": site.dir,
        "TRILITH_ENDPOINTS": node.address,
        "TRILITH_CA": node.cluster.keys.ca_file,
        "TRILITH_TOKEN_FILE": node.cluster.keys.token_file,
    }
    done = subprocess.run(
        ["bash", "-ec", script], env=env, cwd=site.dir, capture_output=True, text=True, timeout=300
    )
    assert done.returncode == code, (command, done.returncode, done.stdout)
    return done.stdout


def begin_archive(site):
    subprocess.run(["age-keygen", "-o", site.dir / "backup.key"], check=True, capture_output=True)
    return site.begin()


def wait_entry(site, key):
    """Waits until the archive has the key, with or without a restore point."""

    def has_key():
        time.sleep(0.3)
        (site.dir / "probe").write_bytes(finish(site.start("cat", "--all-entries")))
        return any(row[0] == key.encode() for row in rows_of_file(site.dir / "probe"))

    wait_for(has_key, 60, f"{key} to be archived")


def test_a_lost_majority_loses_no_archived_write():
    stop, save, cat, restore = blocks_of(PAGE)["After a lost majority"]
    with new_site(3) as site:
        *lost, survivor = site.cluster.nodes
        archiver = begin_archive(site)
        assert survivor.put("early", "1").status == 201 and survivor.get("early").status == 200
        shell(site, survivor, stop)
        survivor.wait_exit(0, timeout=120)
        put_all(site.cluster, {f"late/{number}": "1" for number in range(99)})
        assert site.node.put("last", "1").status == 201
        wait_entry(site, "last")
        rows = values(site.node)
        archiver.kill()
        for node in lost:
            node.kill()
            node.empty()

        assert "Saved 1 key " in shell(site, survivor, save)
        shell(site, survivor, cat)
        with site.new_node() as (node, _):
            assert "Restored 101 keys." in shell(site, node, restore)
            assert values(node) == rows


class Triples(Worker):
    """A client whose transactions each create three keys, so that the rows show exactly which
    transactions are torn."""

    count = 0

    def keys(self, number):
        return {f"triple/{self.number}/{number}/{part}" for part in range(3)}

    def step(self):
        body = increments(*((key, 1) for key in self.keys(self.count)))
        self.count += 1
        time.sleep(0.005)
        return self.request("POST", "/v1/txn", body, {}).status == 200


def check_triples(listed, rows, triples):
    for keys in map(triples.keys, range(triples.count)):
        restored = keys & rows.keys()
        if len(restored) in (0, 3):
            assert not keys & listed, keys
        else:
            assert restored <= listed, keys


def check_transfers(listed, surviving_keys, bank, archive_end):
    """Checks the transfers after the archive's end, which only the surviving tablets have."""
    torn_count = 0
    for teller in bank.tellers:
        for receipt, (changes, counts) in teller.transfers.items():
            kept = {receipt, *changes} & surviving_keys
            if counts == {1} and teller.times[receipt][0] > archive_end and 0 < len(kept) < 3:
                assert kept <= listed, receipt
                torn_count += 1
    print(
        f"{torn_count} torn transfers; {len(listed)} of {len(surviving_keys)} surviving keys listed"
    )
    assert torn_count > 0
    assert all(key.startswith(("triple/", "bank/account/", "bank/receipt/")) for key in listed)


def test_a_lost_shard_lists_the_torn_transfers(seed):
    section = Path(ROOT, "docs/operations", PAGE).read_text().split("## After a lost shard\n")[1]
    stop, save, cat, refused, newest, single = (
        part for part in transcripts.parse(section.split("\n## ")[0]) if not isinstance(part, str)
    )
    with new_site(6, "--shards", "2") as site:
        cluster = site.cluster
        _, (lost_key, writer) = keys_on_two_nodes(cluster)
        shards = site.node.request("GET", "/v1/cluster").json()["shards"]
        [members] = [shard["members"] for shard in shards if writer.address in shard["members"]]
        survivors = [node for node in cluster.nodes if node.address not in members]
        archiver, triples = begin_archive(site), Triples(cluster, 0, seed)
        with Workers([triples]) as workers:
            with Bank(cluster, seed) as bank:
                bank.wait_progress(10)
                began, count = time.time(), len(site.points())
                wait_for(
                    lambda: time.sleep(0.1) or len(site.points()) > count + 1, 60, "two points"
                )

                # An outage of the other shard keeps this write out of every restore point.
                for node in survivors[1:]:
                    node.kill()
                assert writer.put(lost_key, "1").status == 201
                wait_entry(site, lost_key)
                archiver.kill()
                archive_end = time.time()
                cluster.wait_ready([node.start() for node in survivors[1:]])
                bank.wait_progress(20)
            workers.wait_progress(5)
            for node in set(cluster.nodes) - set(survivors):
                node.kill()
                node.empty()

        for node in survivors:
            shell(site, node, stop[0])
        for node in survivors:
            node.wait_exit(0, timeout=120)
        surviving_keys = set()
        for node, name in zip(survivors, ("db1.backup", "db2.backup", "db3.backup")):
            shell(site, node, save[0].replace("db1.backup", name))
            surviving_keys |= {row[0].decode() for row in rows_of_file(site.dir / name)}
        shell(site, survivors[0], cat[0])

        # The refusal must leave the cluster open for another restore.
        with site.new_node("--shards", "1") as (node, _):
            assert shell(site, node, refused[0], 1).splitlines()[-2:] == refused[1][-2:]
            report = json.loads(shell(site, node, f"{refused[0]} -o json 2>/dev/null", 1))
            assert (report["one_moment"], report["unchecked_groups"]) == (False, [])
            shell(site, node, single[0])
            bank.check_state(values(node), began, archive_end)
            assert lost_key not in values(node)

        with site.new_node("--shards", "1") as (node, _):
            shell(site, node, newest[0])
            rows = values(node)
        listed = set(
            re.findall("May be torn .* key '(.*)'", (site.dir / "restore.txt").read_text())
        )
        assert listed == torn_keys(report) and lost_key in rows
        check_triples(listed, rows, triples)
        check_transfers(listed, surviving_keys, bank, archive_end)


def test_data_of_one_moment_needs_no_option(seed):
    """Restores an archive that ends at a restore point, and two of three nodes that were killed
    during transactions."""
    with new_site(3, "--shards", "1") as site:
        archiver, archive = site.begin(), site.dir / "archive.backup"
        site.write("archived")
        archiver.kill()
        archive.write_bytes(finish(site.start("cat", "--all-entries")))
        clients = [Triples(site.cluster, number, seed) for number in range(4)]
        with Workers(clients) as workers:
            workers.wait_progress(20)
            kill_all(site.cluster)

        for survivors in ([], [back_up_directory(node) for node in site.cluster.nodes[:2]]):
            with restore_target(1) as new:
                expect(0, "Restored", new.nodes, "restore", archive, *survivors)
                rows = values(new.nodes[0])
        assert len(rows) > 4 * 20 * 3
        for client in clients:
            check_triples(set(), rows, client)
