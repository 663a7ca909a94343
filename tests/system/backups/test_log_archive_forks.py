"""Tests destinations that a cluster shares with a copy of its disks, and branches that are no fork.

A cluster and its copy have the same address, so they run in turns.
"""

import shutil
import signal
import subprocess
import time

import pytest

from lib.backup_site import KEEP_NOTHING, WAIT, finish, replaced, with_manifests
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, until
from lib.shards import PROBES, write_all

pytestmark = [pytest.mark.needs("rclone", "zstd"), pytest.mark.slow]


@pytest.fixture
def site():
    with new_site() as site:
        yield site


def copy_disk(site):
    """Copies the data directory of the only node, and returns a function that restarts the node
    with the directory that it is not using."""
    node, other, spare = site.node, site.dir / "other", site.dir / "spare"

    def swap():
        node.kill()
        for source, target in ((node.dir, spare), (other, node.dir), (spare, other)):
            shutil.move(source, target)
        site.cluster.wait_ready([node.start()])

    node.kill()
    subprocess.run(["cp", "-a", "--sparse=always", node.dir, other], check=True)
    site.cluster.wait_ready([node.start()])
    return swap


@pytest.mark.tier(3)
@pytest.mark.parametrize("writes_count", [0, 50], ids=["shorter", "longer"])
def test_a_copy_behind_the_end_of_the_archive_begins_a_timeline(site, writes_count):
    """Checks that the archiver notices a different log, whether that is shorter or longer than the
    archived log."""
    site.back_up()
    swap = copy_disk(site)
    archiver = Archiver(site)
    write_all(site.cluster, PROBES[:10], "production")
    production, moment = site.wait_archived()
    archiver.stop()

    swap()
    write_all(site.cluster, PROBES[:writes_count], "drill")
    Archiver(site).wait_output("the history has forked")
    site.wait_backups(2)
    site.back_up(is_scheduled=True, **KEEP_NOTHING)
    for target in ((), until(moment), ("--until-revision", "1")):
        site.refused(*target, reason="has forked", code=2)
    assert [site.restored("--timeline", number)[0] for number in "12"] == [production, site.rows()]


@pytest.mark.tier(3)
def test_two_archivers_continue_the_same_segment(site):
    """The copy is exactly at the end of the archive. The original's archiver is suspended during
    the drill, so that it continues as if it had been running beside the copy."""

    def check_branches():
        # After a long suspension, the archiver begins a timeline at once.
        code = 1 if len(list(site.store.glob("*/*"))) == 1 else 2
        states = [
            site.restored("--at", name)[0] for name in site.refused(reason="has forked", code=code)
        ]
        assert production in states and drill in states

    site.back_up()
    original = site.begin()
    site.wait_recorded(site.write("common")[1] + 0.5)
    original.process.send_signal(signal.SIGSTOP)
    swap = copy_disk(site)
    site.schedule("release", original.holder, archive=True)
    copy = Archiver(site)
    drill, _ = [site.write(f"drill{number}") for number in range(2)][-1]
    copy.stop()

    swap()
    write_all(site.cluster, PROBES[:3], "production")
    production = site.rows()
    original.process.send_signal(signal.SIGCONT)
    site.wait_recorded(time.time())
    original.stop()
    check_branches()

    for _ in ("production", "drill"):
        site.back_up(is_scheduled=True, **KEEP_NOTHING)
        check_branches()
        swap()


@pytest.mark.tier(3)
@pytest.mark.parametrize("can_list", [True, False], ids=["listed", "unlisted"])
def test_the_backups_of_a_copy_displace_no_others(site, can_list):
    """Without a listing, a cluster cannot see the fork, and adds its backup to the same timeline."""
    site.back_up()
    swap = copy_disk(site)
    unlisted = {} if can_list else {"faults": [("rclone", "lsf*", "false")], **site.remote}
    newest = {}
    for options in (unlisted, {}):
        for name in ("production", "drill"):
            assert site.node.put("owner", name).status in (200, 201)
            newest[name] = site.back_up(is_scheduled=True, **KEEP_NOTHING, **options)
            swap()
        offered = site.refused(reason="has forked", code=1 if options else 2)
        for name, path in newest.items():
            assert site.name_of(path) in offered
            assert site.restored("--at", site.name_of(path))[0] == {"owner": name}
    if can_list:
        assert site.files() == with_manifests(*newest.values())


@pytest.mark.tier(3)
def test_two_spellings_of_a_destination_are_no_fork(site):
    """Each spelling has its own claim. The first archiver's segments are hidden from the second,
    which therefore stores the same entries, as it does between two of its listings."""
    site.back_up()
    archiver = Archiver(site)
    site.write("first")
    site.write("second")
    archiver.stop()
    with replaced({f"{path}.manifest": None for path in site.segments()}):
        archiver = Archiver(site, BACKUP_DESTINATION=f"{site.store}/.")
        earlier = site.write("third")
        archiver.stop()
    site.refused(reason="has forked")

    Archiver(site).wait_output("Stored")
    site.wait_recorded(site.write("fourth")[1] - 1)
    assert site.restored(*until(earlier[1])) == earlier
    assert site.listed("Period")


@pytest.mark.tier(3)
def test_a_stalled_backup_is_no_fork(site):
    clock = site.control_clock()
    stall = ("rclone", "cat*.backup.zst", f"real; [ -e once ] || {{ touch once; {WAIT}; }}")
    stalled = site.start("archive", "run", faults=[stall], **site.remote)
    wait_for((site.dir / "paused").exists, 60, "the stall")
    stalled.send_signal(signal.SIGSTOP)
    try:
        clock.set(65)
        assert site.node.put("stone", "granite").status == 201
        site.back_up()
    finally:
        stalled.send_signal(signal.SIGCONT)
        (site.dir / "paused").unlink()
    finish(stalled)
    assert site.restored()[0] == {"stone": "granite"}


def test_a_restore_that_would_fail_is_reported_as_overdue(site):
    """No backup helps against a damaged file whose name claims the newest data."""

    def is_overdue(kind):
        return site.node.request("GET", "/v1/cluster").json()[kind][0]["overdue"]

    name = f"29990101T000000.000Z-9999-9999-{'f' * 12}-{'e' * 12}.backup.zst"
    planted = site.back_up().with_name(name)
    with replaced({planted: b"data", f"{planted}.manifest": b"data"}):
        finish(
            site.start("archive", "run", "--force"), 1, "a restore of the newest state would fail"
        )
        assert b"Nothing to do" in finish(site.start("archive", "run"))
        Archiver(site).wait_output("would fail", 2)
        site.wait_point()
        wait_for(lambda: is_overdue("backups"), 20, "the backup to be overdue")
        assert is_overdue("archives")
    site.back_up()
    assert not is_overdue("backups")
    wait_for(lambda: not is_overdue("archives"), 30, "a restore point")
