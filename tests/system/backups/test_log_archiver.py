"""Tests the archiver with a second archiver, failed uploads, wrong clocks and an idle cluster."""

import contextlib
import shutil
import signal
import time
from datetime import datetime

import pytest

from lib.backup_site import KEEP_NOTHING, SEGMENT_UPLOAD, WAIT, WRITE_ONCE, with_manifests
from lib.backups import read
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, until

pytestmark = [pytest.mark.needs("rclone", "zstd"), pytest.mark.slow]

HOUR = 3600


@pytest.fixture
def site():
    with new_site() as site:
        yield site


@pytest.mark.tier(3)
def test_two_archivers_may_overlap(site):
    """Suspends an archiver while it uploads a manifest, which arrives after another archiver has
    stored the same entries."""
    late = (
        "rclone",
        f"{SEGMENT_UPLOAD}.manifest",
        f"if [ -e slow ]; then rm slow; {WAIT}; fi; real",
    )
    site.back_up()
    first = site.begin(faults=[late], **site.remote)
    (site.dir / "slow").touch()
    assert site.node.put("twice", "value").status == 201
    wait_for((site.dir / "paused").exists, 30, "the upload")
    first.process.send_signal(signal.SIGSTOP)
    site.schedule("release", first.holder, archive=True)
    second = Archiver(site)
    rows, _ = site.write("once")
    (site.dir / "paused").unlink()

    def is_repeated():
        parents = [path.name.split("-")[4] for path in site.segments()]
        return len(set(parents)) < len(parents)

    wait_for(is_repeated, 30, "two segments with the same parent")
    assert site.restored()[0] == rows
    first.process.send_signal(signal.SIGCONT)
    first.wait_output("Standing by")
    second.stop()
    site.write("after")
    assert not site.listed("Gap")


@pytest.mark.tier(3)
def test_the_archiver_resumes_after_failed_uploads(site):
    """Checks that the archiver resumes after failed uploads, whose incomplete files it may not
    delete, and that no other moment is restored for a time within the outage."""
    site.settings["BACKUP_APPEND_ONLY"] = "yes"
    outage = "if [ -e down ]; then head -c 20 | real; echo >>down; false; else real; fi"
    site.back_up()
    archiver = site.begin(faults=[("rclone", SEGMENT_UPLOAD, outage), *WRITE_ONCE], **site.remote)
    before = site.write("before")
    (down := site.dir / "down").touch()
    assert site.node.put("during", "value").status == 201
    written = time.time()
    wait_for(lambda: down.stat().st_size >= 2, 30, "two failed uploads")
    assert site.restored() == before and site.recorded_time() < written + 1
    down.unlink()
    after, _ = site.wait_archived()
    archiver.stop()
    assert site.offered(*until(written), reason="no restore point was stored") == [before[0], after]
    assert any(begin < written < end for begin, end in site.listed("No restore point"))
    assert not site.listed("Gap") and not (site.dir / "refused").exists()


@pytest.mark.tier(3)
def test_a_standby_takes_over_from_a_hanging_upload(site):
    """The standby has also lost its directory for temporary files, as after a cleaning of /tmp."""
    hang = ("rclone", SEGMENT_UPLOAD, f"if [ -e down ]; then {WAIT}; fi; real")
    site.back_up()
    first = site.begin(faults=[hang], **site.remote)
    (temporary := site.dir / "tmp").mkdir()
    standby = Archiver(site, awaited="Standing by", TMPDIR=temporary)
    shutil.rmtree(temporary)

    (site.dir / "down").touch()
    site.write("during")
    first.wait_output("the upload has made no progress for 15s")
    standby.stop()
    assert not site.listed("Gap")


@pytest.mark.tier(3)
def test_a_failed_read_in_a_takeover_causes_no_gap(site):
    """Each listing and each read of a stored manifest fails once."""
    backup = site.back_up()
    archiver = site.begin()
    site.write("before")
    archiver.stop()
    assert site.node.put("between", "value").status == 201

    reads = f"lsf*|cat*{backup.name}.manifest|cat*{site.segments()[-1].name}.manifest"
    once = 'if grep -qsxF "$*" failed; then real; else echo "$*" >>failed; false; fi'
    Archiver(site, faults=[("rclone", reads, once)], **site.remote)
    site.wait_archived()
    assert {line.split()[0] for line in read(site.dir / "failed").splitlines()} == {b"lsf", b"cat"}
    assert not site.listed("Gap") and list(site.store.rglob("*.backup.zst")) == [backup]
    assert list(site.store.glob("*/*")) == [backup.parent]


@pytest.mark.tier(3)
def test_nothing_is_deleted_or_restored_after_a_failed_read(site):
    backup = site.back_up()
    archiver = site.begin()
    rows, _ = site.write("key")
    archiver.stop()
    for pattern in ("lsf*/1/", "lsf*/1/*-*/", "cat*.segment.zst.manifest", "cat*{}.manifest"):
        options = {"faults": [("rclone", pattern.format(backup.name), "false")], **site.remote}
        site.refused(reason="cannot be", **options)
        files = site.files()
        backup = site.back_up("nothing is deleted", is_scheduled=True, **KEEP_NOTHING, **options)
        assert files < site.files() and site.restored()[0] == rows
    assert with_manifests(site.back_up(is_scheduled=True, **KEEP_NOTHING)) == site.files()


@pytest.mark.tier(3)
def test_restore_points_follow_the_wall_clock(site):
    """Sets the clock forward, so that log time lags by hours, and then back."""
    clock = site.control_clock()
    site.begin()
    early = site.write("early")
    clock.set(8 * HOUR)
    wait_for(lambda: site.points()[-1] > early[1] + HOUR, 30, "a restore point after the jump")
    ahead = site.write("ahead")
    site.write("late")
    log_time = site.node.request("GET", "/v1/log?limit=1").json()["blocks"][0]["time"]
    assert datetime.fromisoformat(log_time).timestamp() < time.time() + HOUR < ahead[1]
    assert site.restored(*until(ahead[1])) == ahead
    # The time that the clock has skipped may still come.
    assert site.offered(*until(time.time() + HOUR))[0] == early[0]
    clock.set(0)
    site.write("newest")


@pytest.mark.tier(3)
def test_the_retention_deletes_only_old_segments(site):
    """Checks that old segments are deleted, and that the moments of the last hours can still be
    restored."""
    site.settings |= {**KEEP_NOTHING, "BACKUP_KEEP_HOURLY": "2"}
    clock, states = site.control_clock(), []
    site.begin()
    site.write("first")
    oldest = site.segments()[0]
    site.wait_due()
    for hours in range(1, 5):
        clock.set(hours * HOUR)
        site.back_up(is_scheduled=True)
        states.append(site.write(f"key{hours}"))
    assert not list(site.store.rglob(f"{oldest.name}*"))
    assert [site.restored(*until(moment)) for _, moment in states[1:]] == states[1:]


@pytest.mark.tier(3)
def test_an_idle_cluster_stores_no_segments():
    with new_site() as plain, new_site(1, "--shards", "1") as sharded:
        for site in (plain, sharded):
            site.begin()
        for site in (plain, sharded):
            site.wait_recorded(0)
            site.write("key")
        began, files = time.time(), (plain.files(), sharded.files())
        for site in (plain, sharded):
            site.wait_recorded(began + 5)
        assert (plain.files(), sharded.files()) == files


def test_the_raw_log_has_only_committed_entries():
    """Checks that the raw log needs the right `backup`, and omits an entry that only the leader
    has."""
    with new_site(3, "--enable-fault-injection") as site:

        def get(token):
            return leader.request(
                "GET",
                "/v1/log/raw?group=1&from=1",
                None,
                {"Authorization": f"Bearer {token.decode().strip()}"},
            )

        site.node = leader = site.cluster.leader()
        assert get(site.trilith("token", "add", "reader", "--read-all")).status == 403
        assert leader.put("key", "committed value").status == 201
        for follower in site.cluster.followers():
            assert follower.request("POST", "/v1/faults/slow-disk", '{"ms":5000}').status == 200
        with contextlib.closing(leader.connection(30)) as connection:
            connection.request("PUT", "/v1/kv/key", "tentative value", site.cluster.headers)
            wait_for(
                lambda: b"tentative value" in leader.request("GET", "/v1/log").body, 10, "the entry"
            )
            body = get(read(site.dir / "token")).body
        assert b"committed value" in body and b"tentative value" not in body, body
