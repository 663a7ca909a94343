"""Tests that imports and moves of replicas leave no gap in the log archive, and that the nodes give
up unarchived entries at their limits. test_node_archives.c tests the limits of time."""

import base64
import contextlib
import json
import os
import signal
import time

import pytest

from lib.backups import flush
from lib.cluster import run_trilith, wait_for
from lib.log_archive import Archiver, new_site
from lib.shim import Clock

pytestmark = [pytest.mark.needs("openssl", "zstd"), pytest.mark.slow]

SHORT_LOG = ("--log-retain", "1MiB")
CACHE_MB = 16  # A leader sends this much from its cache, instead of a snapshot.


def import_rows(site, megabytes):
    with open(site.dir / "rows", "w") as file:
        for i in range(megabytes * 100):
            value = base64.b64encode(os.urandom(7500)).decode()
            print(json.dumps({"key": f"row{i}", "value": value}), file=file)
        print(json.dumps({"keys": megabytes * 100}), file=file)
    site.trilith("import", site.dir / "rows", timeout=600)


def groups_of(node):
    return node.request("GET", "/v1/status").json()["groups"]


def shorten_logs(site, megabytes=3):
    """Writes rows, and lets the nodes delete all entries that they do not keep for the archive."""
    import_rows(site, megabytes)
    for node in site.cluster.nodes:
        for group in groups_of(node):
            flush(node, group["group"])
    import_rows(site, 1)


@contextlib.contextmanager
def paused(archiver):
    """Stops the archiver from reading and storing, as a slow upload does."""
    os.killpg(archiver.process.pid, signal.SIGSTOP)
    yield
    os.killpg(archiver.process.pid, signal.SIGCONT)


def logs_of(site):
    return "".join(node.log_text() for node in site.cluster.nodes + site.cluster.removed)


def begin(site):
    """Starts an archiver, and lets it store more entries than the nodes retain."""
    archiver = site.begin()
    import_rows(site, 3)
    site.wait_archived()
    return archiver


def add_members(site, count):
    """Returns new nodes, which are not started yet, and makes them endpoints of the archivers."""
    new = [site.cluster.add(site.node) for _ in range(count)]
    site.settings["TRILITH_ENDPOINTS"] = ",".join(node.address for node in site.cluster.nodes)
    del site.cluster.nodes[-count:]
    return new


def join(site, new):
    site.cluster.nodes += [node.start() for node in new]
    site.cluster.wait_ready(new)


def check_no_gap(site):
    site.write("last")
    assert not site.listed("Gap")
    assert not any("gap" in archiver.log.read_text() for archiver in site.archivers)
    assert "archive_limit_reached" not in logs_of(site)


@pytest.mark.tier(3)
def test_an_import_during_a_takeover_and_a_restart():
    with new_site(1, *SHORT_LOG) as site:
        begin(site).stop()
        shorten_logs(site)
        site.node.kill()
        site.cluster.wait_ready([site.node.start()])
        shorten_logs(site)
        first = groups_of(site.node)[1]["first"]

        Archiver(site)
        check_no_gap(site)
        wait_for(
            lambda: site.node.put("more", "") and groups_of(site.node)[1]["first"] > first + 1,
            30,
            "the deletion of archived entries",
        )


@pytest.mark.tier(3)
def test_an_import_of_500_mb_with_the_default_settings():
    with new_site(3) as site:
        site.begin(BACKUP_SEGMENT_INTERVAL="10s")
        import_rows(site, 500)
        print("log files:", [node.log_env_bytes() for node in site.cluster.nodes])
        check_no_gap(site)


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "is_slow", [pytest.param(False, marks=pytest.mark.tier(3)), True], ids=["fast", "slow"]
)
def test_a_reshard(is_slow):
    """Three new nodes become the second shard, so half of the tablets keep no replica."""
    with new_site(1, "--shards", "1", *SHORT_LOG) as site:
        new = add_members(site, 5)
        archiver = begin(site)
        with paused(archiver) if is_slow else contextlib.nullcontext():
            shorten_logs(site)
            join(site, new)
            site.trilith("reshard", "2", "--no-wait")
            if is_slow:
                wait_for(lambda: "move_awaits_archive" in logs_of(site), 15, "a waiting move")
            import_rows(site, 1)
            assert len(site.rows()) == 300
        site.trilith("reshard", "2")
        check_no_gap(site)


@pytest.mark.tier(3)
def test_an_exchange_of_all_members():
    with new_site(3, *SHORT_LOG) as site:
        old, new = list(site.cluster.nodes), add_members(site, 3)
        with paused(begin(site)):
            shorten_logs(site, CACHE_MB)
            join(site, new)
            for node in old:
                site.cluster.drop(node)
                site.trilith("members", "remove", node.address, "--no-wait")
            wait_for(lambda: "move_awaits_archive" in logs_of(site), 15, "a waiting move")
        site.node = new[0]
        site.cluster.wait_members(new)
        check_no_gap(site)


@pytest.mark.tier(3)
def test_the_archiver_waits_for_the_only_replica_with_the_entries():
    with new_site(1, *SHORT_LOG) as site:
        new = add_members(site, 2)
        begin(site).stop()
        shorten_logs(site, CACHE_MB)
        join(site, new)
        site.node.kill()
        wait_for(
            lambda: {
                group["group"]
                for node in new
                for group in groups_of(node)
                if group["role"] == "leader"
            }
            == {0, 1},
            10,
            "new leaders",
        )
        Archiver(site).wait_output("may have the next entry")
        site.cluster.wait_ready([site.node.start()])
        check_no_gap(site)


@pytest.mark.tier(3)
def test_a_full_node_gives_up_the_entries_and_the_others_keep_them():
    with new_site(3, *SHORT_LOG, "--enable-fault-injection") as site:
        begin(site).stop()
        shorten_logs(site)
        full = site.cluster.followers()[0]
        secret = ("--secret-file", site.cluster.keys.secret_file)
        assert run_trilith([full], *secret, "fault", "fullDisk", "on").returncode == 0
        wait_for(
            lambda: site.node.put("more", "") and "limit=space" in full.log_text(), 10, "the limit"
        )
        for node in site.cluster.nodes:
            assert (node.metrics()["trilith_archive_limits_total"] > 0) == (node is full)

        Archiver(site)
        site.write("last")
        assert not site.listed("Gap")


def test_a_restarted_node_with_a_slow_clock_does_not_date_a_restore_point():
    """The archiver reads from the first follower, which knows only two clocks."""
    with new_site(3) as site:
        clock = Clock(site.dir / "clock")
        clock.set(-600)
        site.node.kill()
        site.cluster.leader()
        site.cluster.wait_ready([site.node.start(env=clock.env)])

        began = time.time()
        site.begin()
        site.write("key")
        assert min(site.points()) > began - 2
