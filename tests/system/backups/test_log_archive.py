"""Tests the log archive and the recovery to a point in time, with secured clusters and a directory
as the destination.

test_backup_s3.py tests the services and a real S3 server.
"""

import random
import statistics
import subprocess
import time
from urllib.parse import quote

import pytest

from lib import limits
from lib.backup_site import finish, manifest_of
from lib.backups import expect, kill_all
from lib.bench import bench_puts
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, until
from lib.transactions import Bank, keys_on_two_nodes

pytestmark = [pytest.mark.needs("openssl", "zstd"), pytest.mark.slow]

SHARDS = ("--shards", "2")


class Settings:
    rounds = 1  # how often a node and the archiver are killed
    restores = 5  # the number of random moments that are restored
    seconds = 20  # the length of each load in the test of the speed


# ---- restores after failures under load ----


def check_bank(site, settings, seed):
    """Kills nodes and archivers, and makes a backup, while clients write. Then checks the states of
    random moments."""

    def wait_points():
        count = len(site.points())
        bank.wait_progress(3)
        wait_for(
            lambda: time.sleep(0.1) or len(site.points()) > count + 1, 30, "two more restore points"
        )

    cluster, chooser = site.cluster, random.Random(seed)
    with Bank(cluster, seed) as bank:
        archiver = site.begin()
        began = time.time()
        for _ in range(settings.rounds):
            victim = chooser.choice(cluster.nodes)
            victim.kill()
            wait_points()
            cluster.wait_ready([victim.start()])
            time.sleep(chooser.random())
            archiver.kill()
            # This saves the wait for the claim's expiry.
            site.schedule("release", archiver.holder, archive=True)
            archiver = Archiver(site)
            site.wait_due()
            finish(site.start("archive", "run", "--force"))
            wait_points()
    bank.check_state(site.wait_archived()[0], time.time(), time.time())
    assert not site.listed("Gap")
    points, uncovered = site.points(), site.listed("No restore point")
    for moment in (round(chooser.uniform(began, points[-1]), 3) for _ in range(settings.restores)):
        *_, previous, last = 0, *(each for each in points if each <= moment)
        target = until(moment)
        if any(begin < moment < end for begin, end in uncovered):
            # Only a pause of more than two intervals and a second excuses a refusal.
            assert points[points.index(last) + 1] > last + 3, (moment, points)
            target = [f"--at={name}" for name in site.refused(*target) if ".segment" in name][:1]
        rows, point = site.restored(*target)
        assert point == last, (moment, point, points)
        # The archiver obtains each restore point after it has read the time of the previous restore
        # point.
        bank.check_state(rows, previous, point + 0.001)


def check_undelete(site):
    before, began = site.wait_archived()
    site.trilith("delete", "--prefix", "bank/account/")
    assert not any(key.startswith("bank/account/") for key in site.write("later")[0])
    changes = site.changes("bank/account/", "--since", f"@{began}")
    moment = min(after for after, _, _, kind, _ in changes if kind == "deleted")
    backup = finish(site.start("backup", "--archive", *until(moment), "-"))
    export = expect(
        0, "Exported", [], "export", "-", "-", "--prefix", "bank/account/", input=backup
    ).stdout
    site.trilith("import", "--if-absent", "-", input=export)
    assert site.rows() == {**before, "later": "value"}


def check_restore(site, *options):
    """Checks that a new cluster gets the keys, and a lease, a token and an idempotency record that
    no backup has."""

    def increment(node):
        return node.request("POST", "/v1/kv/counter?op=incr", None, {"Idempotency-Key": "once"})

    token = site.trilith("token", "add", "late", "--read", "counter").decode().strip()
    lease = site.node.request("POST", "/v1/leases?ttl=3600&tag=t").json()["lease"]
    key = quote("{t}leased")
    assert site.node.put(f"{key}?lease={lease}", "value").status == 201
    assert increment(site.node).status == 200
    site.wait_archived()
    rows = [(row["key"], row["value"], row["revision"]) for row in site.node.rows("")]
    kill_all(site.cluster)
    with site.new_node(*options) as (node, restore):
        finish(restore(), 0, "Restore point: ")
        assert [(row["key"], row["value"], row["revision"]) for row in node.rows("")] == rows
        assert increment(node).headers["Trilith-Replayed"] == "true"
        assert node.get("counter", headers={"Authorization": f"Bearer {token}"}).body == b"1"
        assert node.request("DELETE", f"/v1/leases/{lease}").json()["deleted"] == 1


def check_revisions(site):
    revisions = [site.node.put("exact", str(number)).revision for number in range(3)]
    rows, _ = site.wait_archived()
    for number, revision in enumerate(revisions):
        assert site.restored("--until-revision", str(revision))[0] == {**rows, "exact": str(number)}
    finish(
        site.start("backup", "--archive", "--until-revision", str(revisions[-1] + 1000), "-"),
        1,
        "revision",
    )


def test_any_moment_is_restored_without_shards(settings, seed):
    with new_site(3) as site:
        check_bank(site, settings, seed)
        check_revisions(site)
        check_undelete(site)
        check_restore(site)


@pytest.mark.tier(3)
def test_any_moment_is_restored_with_shards(settings, seed):
    with new_site(4, *SHARDS) as site:
        site.settings |= site.create_signing_key("signing")
        check_bank(site, settings, seed)
        finish(site.start("backup", "--archive", "--until-revision", "1", "-"), 1, "shards")
        check_undelete(site)
        check_restore(site, "--shards", "1")


@pytest.mark.tier(3)
def test_a_shard_is_archived_while_another_has_no_quorum():
    """Checks that the entries of one shard are archived without a restore point while the other
    shard has no quorum."""
    with new_site(6, *SHARDS) as site:
        cluster = site.cluster
        (key, site.node), _ = keys_on_two_nodes(cluster)
        root = site.node.request("GET", "/v1/cluster").json()
        [others] = [
            shard["members"]
            for shard in root["shards"]
            if site.node.address not in shard["members"]
        ]
        victims = sorted(
            (n for n in cluster.nodes if n.address in others),
            key=lambda n: n.address in root["groups"][0]["voters"],
        )[:2]
        site.begin()
        before, _ = site.write("before")
        for victim in victims:
            victim.kill()
        assert site.node.put(key, "during the outage").status == 201
        written = time.time()

        def find_segments():
            time.sleep(0.3)
            return [
                path
                for path in site.segments()
                if b"during the outage" in subprocess.check_output(["zstd", "-dc", path])
            ]

        wait_for(find_segments, 30, "a segment with the write")
        assert manifest_of(find_segments()[0])["time_ms"] == 0
        assert site.restored()[0] == before and site.recorded_time() < written + 1
        cluster.wait_ready([victim.start() for victim in victims])
        assert key in site.wait_archived()[0] and not site.listed("Gap")


# ---- speed ----


@pytest.mark.tier(4)
@pytest.mark.parametrize("options", [(), ("--shards", "1")], ids=["plain", "sharded"])
def test_speed_of_archiving_and_replay(settings, options):
    """Compares the rate of puts with and without the archiver, and the time of a replay with that
    of the writes."""
    seconds = settings.seconds
    name = "with shards" if options else "without shards"
    rates, speedups = {False: [], True: []}, []
    for is_archived in (False, True, True, False, False, True):
        with new_site(3, *options) as site:
            if is_archived:
                archiver = site.begin(BACKUP_SEGMENT_INTERVAL="10s")
            rates[is_archived].append(
                bench_puts(
                    site.cluster, 64, seconds, "--secret-file", site.cluster.keys.secret_file
                )["ok"]
                / seconds
            )
            if is_archived:
                site.wait_archived()
                archiver.stop()
                assert not site.listed("Gap"), "the archiver has not kept up"
                kill_all(site.cluster)
                began = time.monotonic()
                finish(site.start("backup", "--archive", "-"))
                # The load has a second of warm-up.
                speedups.append((seconds + 1) / (time.monotonic() - began))
    without, archived, speedup = map(statistics.median, (rates[False], rates[True], speedups))
    print(
        f"log_archive: {name}: {without:.0f} puts/s, and {archived:.0f} with the archiver; "
        f"replay is {speedup:.1f} times as fast"
    )
    share = archived / without
    limits.at_least(f"the share of the puts that archiving leaves, {name}", share, 0.75)
    limits.at_least(f"the rate of replay relative to the writes, {name}", speedup, 5)
