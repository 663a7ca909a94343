"""Tests the choice among the files of survivors and of the archive, and follows the procedures of
docs/operations/disaster-recovery.md on secured clusters with signed and encrypted backups."""

import contextlib
import json
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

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
from lib.cluster import wait_for
from lib.damage import NO_RESPONSE, put_all
from lib.log_archive import Archiver, new_site
from lib.manual_machine import Machine, transcript_of
from lib.transactions import Bank, Worker, Workers, increments, keys_on_two_nodes

pytestmark = [
    pytest.mark.needs("age", "age-keygen", "openssl", "zstd"),
    pytest.mark.private_network,
    pytest.mark.slow,
]


LARGE = "x" * 200_000  # more than the system disk of a Machine holds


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


@pytest.mark.tier(3)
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
        archive.write_bytes(finish(site.start("backup", "--archive", "--all-entries", "-")))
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
        regular.write_bytes(finish(site.start("backup", "--archive", "-")))
        archive.write_bytes(finish(site.start("backup", "--archive", "--all-entries", "-")))
        named = site.start("backup", "--archive", "--all-entries", "--at", name, "-")
        assert finish(named) == archive.read_bytes()
        node.kill()

        shutil.rmtree(node.dir)
        shutil.copytree(copy, node.dir)
        site.cluster.wait_ready([node.start()])
        node.kill()
        site.cluster.wait_ready([node.start()])
        site.trilith("backup", drill)
        expect(1, "different histories", [], "restore", "--allow-torn", regular, drill)
        expect(1, "archive have different", [], "restore", "--allow-torn", archive, drill)


# ---- the procedures ----


def begin_archive(site):
    """Signs and encrypts the backups, configures the machines, and starts an archiver."""
    site.settings |= site.create_signing_key("signing")
    site.settings["BACKUP_RECIPIENTS"] = site.create_identity("backup.key")
    for node in site.cluster.nodes:
        configure(site, node)
    return site.begin()


def configure(site, node):
    machine = Machine(node)
    shutil.copy(site.dir / "signing.key", machine.config)
    (machine.config / "backup.conf").write_text(
        f"BACKUP_DESTINATION={site.store}\nBACKUP_SIGNING_KEY=/etc/trilith/signing.key\n"
        f"BACKUP_RECIPIENTS={site.settings['BACKUP_RECIPIENTS']}\n"
    )
    return machine


def wait_entry(site, key, *words):
    """Waits until the archive has the key, with or without a restore point."""

    def has_key():
        time.sleep(0.3)
        source = "--archive", "--all-entries", "--identity=backup.key", *words
        (site.dir / "probe").write_bytes(finish(site.start("backup", *source, "-")))
        return any(row[0] == key.encode() for row in rows_of_file(site.dir / "probe"))

    wait_for(has_key, 60, f"{key} to be archived")


def cluster_id(node):
    return node.request("GET", "/v1/status").json()["cluster_id"][:16]


def check_backup(machine):
    output = machine.follow("Check a backup")
    assert re.search(f"from {cluster_id(machine.node)}/.*age", output), output
    assert "is intact" in output, output


@pytest.mark.tier(3)
def test_a_survivor_serves_again_and_new_machines_join_it():
    with new_site(3) as site:
        cluster, login = site.cluster, json.dumps({"name": "ada", "password": "granite"})
        *lost, survivor = cluster.nodes
        archiver, machine = begin_archive(site), Machine(survivor)
        assert survivor.request("POST", "/v3/auth/user/add", login).status == 200
        lease = survivor.request("POST", "/v1/leases?ttl=3600").json()["lease"]
        assert survivor.put(f"large?lease={lease}", LARGE).status == 201
        survivor.kill()
        assert site.node.put("only-archived", "1").status == 201
        wait_entry(site, "only-archived")
        rows = values(site.node)
        for node in lost:
            node.kill()
        machine.systemctl("start")

        assert "--identity" in machine.run("systemctl stop; trilith recover", 1)
        machine.systemctl("start")
        output = machine.follow("After a lost majority")
        assert "From the archive: 2 keys" in output and "will be lost" in output, output
        cluster.wait_ready([survivor])
        assert values(survivor) == rows
        assert len(survivor.request("GET", f"/v1/leases/{lease}").json()["keys"]) == 1
        assert survivor.request("POST", "/v3/auth/authenticate", login).status == 200
        check_backup(machine)

        # The archiver has run all the time, with a token of the old cluster.
        assert survivor.put("new", "1").status == 201
        wait_entry(site, "new", f"--cluster={cluster_id(survivor)}")
        archiver.kill()

        def readiness():
            return survivor.request("GET", "/readyz", repeats=False).body

        cluster.wait_ready([node.start() for node in lost])
        wait_for(lambda: b"keep it off, and save" in readiness(), 60, "the call of an old member")
        assert survivor.get("new", repeats=False).status == 503 and b"empty" not in readiness()
        assert "another cluster keeps calling" in machine.run("trilith status", None)

        for node in lost:
            node.kill()
            node.empty()
        cluster.wait_ready([node.start() for node in lost])
        cluster.wait_members(cluster.nodes)
        assert values(lost[0]) == {**rows, "new": "1"}


@pytest.mark.tier(3)
def test_a_survivor_takes_the_files_of_another_node_and_of_the_archive():
    """Gives the survivor and the two files different ages, and makes the archive unreachable."""
    with new_site(3) as site:
        cluster = site.cluster
        lost, other, survivor = cluster.nodes
        archiver, machine = begin_archive(site), Machine(survivor)
        survivor.kill()
        assert lost.put("archived", LARGE).status == 201
        wait_entry(site, "archived")
        archiver.kill()
        assert lost.put("late", "1").status == 201
        kill_all(cluster)

        [(save, _)], [(archive, _)] = map(transcript_of, ("Save the nodes", "Save the archive"))
        assert "Saved 2 keys" in machine.fetch(save, Machine(other), "db2.backup")
        assert "Saved 1 key" in machine.run_on_volume(archive)
        shutil.rmtree(site.store)
        machine.run_on_volume("trilith recover --no-archive db2.backup archive.backup")
        machine.systemctl("start")
        cluster.wait_ready([survivor])
        assert values(survivor) == {"archived": LARGE, "late": "1"}


def lose_everything(site, machine):
    """Keeps a machine's copy of /etc/trilith, and then deletes all data and that directory. Returns
    the command that brings the copy to the new machine."""
    machine.follow("What to keep elsewhere", page="backup.md", settings=f"cd {site.dir}\n")
    kill_all(site.cluster)
    for node in site.cluster.nodes:
        node.empty()
    shutil.rmtree(machine.config)
    return f"cp {site.dir}/etc-trilith.tar .\n"


def test_three_commands_recover_from_a_total_loss():
    with new_site(3) as site:
        cluster = site.cluster
        first, *others = cluster.nodes
        archiver, machine = begin_archive(site), Machine(first)
        assert first.put("large", LARGE).status == 201
        site.wait_point()
        archiver.kill()
        old_id = cluster_id(first)

        output = machine.follow("After a total loss", settings=lose_everything(site, machine))
        assert f"join = {first.address}" in output, output
        cluster.wait_ready([first])
        assert values(first) == {"large": LARGE} and cluster_id(first) != old_id
        check_backup(machine)

        cluster.wait_ready([node.start() for node in others])
        cluster.wait_members(cluster.nodes)
        assert values(others[0]) == {"large": LARGE}


@pytest.mark.tier(3)
def test_the_kept_files_suffice_for_a_restore():
    with new_site() as site:
        node, archiver, machine = site.node, begin_archive(site), Machine(site.node)
        assert node.put("large", LARGE).status == 201
        wait_entry(site, "large")
        archiver.kill()

        machine.run(lose_everything(site, machine) + "sudo tar -x -C /etc < etc-trilith.tar")
        machine.follow("Start a new cluster", page="restore.md")
        assert "warning" not in machine.follow("Restoring a scheduled backup", page="restore.md")
        assert values(node) == {"large": LARGE}
        check_backup(machine)

        # The data of a used machine stays on its volume.
        machine.follow("Prepare the machines", "Start a new cluster", page="restore.md")
        assert node.get("large", repeats=False).status == 503
        assert "Saved 1 key" in machine.run_on_volume("trilith backup --dir old-*/log/.. file")


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "steps",
    [
        ["Recovering a point in time without shards"],
        ["Start a new cluster", "Restoring a point in time"],
    ],
    ids=["recover", "restore"],
)
def test_a_used_machine_returns_to_a_point_in_time(steps):
    with new_site() as site:
        node, archiver, machine = site.node, begin_archive(site), Machine(site.node)
        assert node.put("large", LARGE).status == 201
        site.wait_point()
        moment = f"moment=@{site.points()[-1]:.3f}\n"
        assert node.put("large", "a mistake").status == 200
        site.wait_point()
        archiver.kill()

        steps = "Choose the time", "Prepare the machines", *steps
        machine.follow(*steps, page="restore.md", settings=moment)
        site.cluster.wait_ready()
        assert values(node) == {"large": LARGE}
        check_backup(machine)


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


@pytest.mark.tier(3)
def test_a_lost_shard_lists_the_torn_transfers(seed):
    stop, save, refused, newest, single = transcript_of("After a lost shard")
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

        first, *others = machines = [Machine(node) for node in survivors]
        for machine in machines:
            machine.run_on_volume(stop[0])
        for machine, name in zip(others, ("db2.backup", "db3.backup")):
            first.fetch(save[0], machine, name)
        files = [back_up_directory(first.node), *first.work.glob("*.backup")]
        surviving_keys = {row[0].decode() for file in files for row in rows_of_file(file)}
        first.follow("Prepare the machines", page="restore.md")

        def shell_on(node):
            """Copies the files of the first machine to a new node, and returns a function that runs
            commands there."""
            machine = configure(site, node)
            machine.collect(first)
            shutil.copy(site.dir / "backup.key", node.cluster.dir)
            return lambda command, code=0: machine.run_on_volume(
                f"old=$(echo old-*); {command}", code
            )

        # The refusal must leave the cluster open for another restore.
        with site.new_node("--shards", "1") as (node, _):
            shell = shell_on(node)
            assert shell(refused[0], 1).splitlines()[-2:] == refused[1][-2:]
            report = json.loads(shell(f"{refused[0]} -o json 2>/dev/null", 1))
            assert (report["one_moment"], report["unchecked_groups"]) == (False, [])
            shell(single[0])
            bank.check_state(values(node), began, archive_end)
            assert lost_key not in values(node)

        with site.new_node("--shards", "1") as (node, _):
            output = shell_on(node)(f"{newest[0]}; cat restore.txt")
            rows = values(node)
        listed = set(re.findall("May be torn .* key '(.*)'", output))
        assert listed == torn_keys(report) and lost_key in rows
        check_triples(listed, rows, triples)
        check_transfers(listed, surviving_keys, bank, archive_end)


@pytest.mark.tier(3)
def test_data_of_one_moment_needs_no_option(seed):
    """Restores an archive that ends at a restore point, and two of three nodes that were killed
    during transactions."""
    with new_site(3, "--shards", "1") as site:
        archiver, archive = site.begin(), site.dir / "archive.backup"
        site.write("archived")
        archiver.kill()
        archive.write_bytes(finish(site.start("backup", "--archive", "--all-entries", "-")))
        clients = [Triples(site.cluster, number, seed) for number in range(4)]
        with Workers(clients) as workers:
            workers.wait_progress(20)
            kill_all(site.cluster)

        for survivors in ([], [back_up_directory(node) for node in site.cluster.nodes[:2]]):
            with restore_target(1) as new:
                expect(0, "Restored", new.nodes, "restore", "--open", archive, *survivors)
                rows = values(new.nodes[0])
        assert len(rows) > 4 * 20 * 3
        for client in clients:
            check_triples(set(), rows, client)
