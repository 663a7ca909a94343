"""Tests that a restore reaches its target or fails, and the verbs that help to find a target."""

import time

import pytest

from lib.backup_site import BACKUP_UPLOAD, WAIT, finish, manifest_of, replaced
from lib.backups import flip
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, times_in, until

pytestmark = [pytest.mark.needs("rclone", "zstd"), pytest.mark.slow]

DAY = 86400


@pytest.fixture
def site():
    with new_site() as site:
        yield site


# ---- times ----


def test_only_the_times_within_the_archive_are_restored(site):
    began = time.time()
    site.back_up()
    archiver = site.begin()
    first, point = site.write("first")
    # This time is too far from the restore point to be covered without a record of the idle period.
    idle = point + 3.5
    site.wait_recorded(idle + 0.5)
    last, _ = site.write("last")
    archiver.stop()
    assert site.node.put("lost", "value").status == 201

    assert site.restored(*until(idle))[0] == first
    assert site.offered(*until(began), reason="does not reach back") == [{}]
    assert site.offered(*until(time.time()), reason="after the end") == [last]
    assert site.offered(*until(time.time() + 600), reason="in the future") == [last]


def test_the_time_of_a_slow_backup_is_that_of_its_data(site):
    slow = ("rclone", BACKUP_UPLOAD, f"cat >buffer; {WAIT}; real <buffer")
    assert site.node.put("before", "value").status == 201
    began = time.time()
    process = site.start("archive", "run", faults=[slow], **site.remote)
    wait_for((site.dir / "paused").exists, 30, "the upload")
    assert site.node.put("during", "value").status == 201
    written = time.time()
    (site.dir / "paused").unlink()
    finish(process)

    [name] = site.refused(*until(time.time()))
    rows, moment = site.restored("--at", name)
    assert rows == {"before": "value"}
    assert began < moment <= manifest_of(site.store / name)["time_ms"] / 1000 < written


@pytest.mark.tier(3)
@pytest.mark.parametrize("is_restarted", [False, True], ids=["same archiver", "new archiver"])
def test_a_slow_clock_does_not_move_a_deletion_before_the_target(site, is_restarted):
    clock = site.control_clock()
    site.back_up()
    archiver = site.begin()
    before, point = site.write("precious")
    if is_restarted:
        archiver.stop()
    site.node.kill()
    targets = until(point), until(time.time())

    clock.set(-600)
    site.cluster.wait_ready([site.node.start(env=clock.env)])
    site.trilith("delete", "precious")
    if is_restarted:
        Archiver(site)
    for key in ("slow", "corrected"):
        site.write(key)
        for target in targets:
            assert before in site.offered(*target, reason="a clock was wrong")
        clock.set(0)
    assert len(site.listed("Clock set back")) == 1


@pytest.mark.tier(3)
def test_a_clock_that_is_days_ahead_expires_nothing(site):
    clock, states = site.control_clock(), []
    site.back_up()
    site.begin()
    for number, days in enumerate((0, 2, 2, 0)):
        states.append(site.write(f"key{number}"))
        files = site.files()
        clock.set(days * DAY)
        site.back_up(is_scheduled=True)
        assert files < site.files()
    site.write("last")
    assert [site.restored(*until(moment)) for _, moment in states[:2]] == states[:2]
    assert not site.listed("Gap")


# ---- the verbs for the operator ----


def test_points_and_changes_lead_to_the_state_before_a_deletion(site):
    def points(*words):
        lines = finish(site.start("archive", "list", "--points", *words)).decode().splitlines()
        return [(*times_in(line), *line.split()[2:]) for line in lines]

    site.back_up()
    archiver = site.begin()
    revisions = [site.node.put(key, "value").revision for key in ("shop/a", "shop/b", "other")]
    before, point = site.wait_archived()
    began = time.time()
    site.trilith("delete", "--prefix", "shop/")
    ended = time.time()
    _, end = site.wait_archived()
    archiver.stop()
    site.node.kill()

    changes = site.changes("shop/")
    assert [change[2:] for change in changes] == [
        (str(revisions[0]), "changed", "'shop/a'"),
        (str(revisions[1]), "changed", "'shop/b'"),
        (str(revisions[2] + 1), "deleted", "'shop/a'"),
        (str(revisions[2] + 1), "deleted", "'shop/b'"),
    ]
    earliest, latest, *_ = changes[2]
    assert point <= earliest < ended and began < latest <= end
    assert site.restored(*until(earliest))[0] == before
    assert site.changes("shop/", "--since", f"@{end}") == changes[2:]
    assert site.changes("shop/", *until(point - 0.001)) == changes[:2]

    assert [each[0] for each in points()] == site.points()
    [(*fields, name)] = points("--since", f"@{point}", *until(point))
    assert fields == [point, earliest, str(revisions[2])]
    assert site.restored("--at", name) == (before, point)


@pytest.mark.tier(3)
def test_verify_replays_without_a_cluster(site):
    site.back_up()
    archiver = site.begin()
    site.write("first")
    _, point = site.write("second")
    backup = site.back_up()
    site.write("third")
    archiver.stop()
    site.node.kill()

    report = finish(site.start("verify", "--archive"))
    assert b"has 3 keys" in report and b"from the archive" in report
    assert b"has 2 keys" in finish(site.start("verify", "--archive", *until(point)))
    for path, code in ((site.segments()[-1], 1), (backup, 0)):
        with replaced({path: flip(path.read_bytes(), 50)}):
            finish(site.start("verify", "--archive"), 1, f"{path.name} is damaged")
            # A restore can begin at the earlier backup.
            finish(site.start("backup", "--archive", "-"), code)
    assert not list(site.dir.glob("trilith*"))


def test_restore_checks_its_cluster_before_it_downloads(site):
    assert site.node.put("key", "value").status == 201
    site.back_up()
    options = {"faults": [("rclone", "*", "touch requested; real")], **site.remote}
    for token, message in ((site.cluster.keys.token_file, "not_empty"), ("token", "forbidden")):
        finish(site.start("restore", "--archive", TRILITH_TOKEN_FILE=token, **options), 1, message)
    assert not (site.dir / "requested").exists()
    with site.new_node() as (node, restore):
        finish(restore(**options))
        assert node.get("key").body == b"value" and (site.dir / "requested").exists()
