"""Tests trilith-backup on a secured cluster, with a directory and with an rclone remote on the
local disk.

Faults come from scripts that replace one call of a program. test_backup_s3.py tests the timer, a
full disk and a real S3 server.
"""

import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from lib.alerts import expect_alert, is_overdue
from lib.backup_site import KEEP_NOTHING, NOTE_HOLDER, Site, finish, unchanged, with_manifests
from lib.cluster import wait_for

pytestmark = [
    pytest.mark.needs("age", "age-keygen", "promtool", "rclone", "zstd"),
    pytest.mark.slow,
]

OTHER_CLUSTER = "0123456789abcdef"
PASS_PART = "dd bs=100K count=1 iflag=fullblock status=none"
PAUSE = (
    "zstd",
    "-q",
    f"{{ {PASS_PART}; touch paused; while [ -e paused ]; do sleep 0.1; done; cat; }} | real",
)
SLOW = (
    "dd",
    "*status=progress",
    f"{{ for _ in {{1..14}}; do {PASS_PART}; [ -e slowed ] || sleep 0.5; done; "
    "touch slowed; cat; } | real",
)
FAILURES = (
    ("File too large", ("dd", "of=*", "trap '' XFSZ; ulimit -f 100; real")),
    (
        "the upload has failed",
        ("dd", "of=*", f"{PASS_PART} | real; if read -rn 1; then kill -KILL $$; fi"),
    ),
    ("the upload has failed", ("trilith", "backup*", "real; false")),
    ("the upload has failed", ("trilith", "*describe*", "real; false")),
    ("trilith: archive", ("zstd", "-q", "head -c -1 | real")),
    ("differs from the data that was sent", ("dd", "of=*", "tr a b | real")),
    ("renaming or recording", ("mv", "*", "false")),
)


@pytest.fixture
def site(new_cluster):
    """A new site with far more data than `trilith backup` buffers when it reads ahead."""
    site = Site(new_cluster(1, secured=True))
    for i in range(20):
        assert site.node.put(f"key{i}", os.urandom(400_000)).status == 201
    return site


@contextlib.contextmanager
def paused_run(site, **settings):
    """Starts trilith-backup and yields its process. The upload is paused midway until the `with`
    block ends."""
    process = site.start("run", "--force", faults=[PAUSE, NOTE_HOLDER], **KEEP_NOTHING, **settings)
    wait_for((site.dir / "paused").exists, 30, "the upload to begin")
    yield process
    (site.dir / "paused").unlink()


def test_wrong_settings_are_reported_early(site):
    """Checks that wrong settings are reported before the cluster makes a snapshot, and no message
    repeats a credential."""
    (site.dir / "fstab").write_text(f"server:/backups {site.dir.resolve()} nfs defaults 0 0\n")
    (site.dir / "wrong.token").write_text("trl_" + "0" * 64)
    (site.dir / "quoted.conf").write_text('RCLONE_CONFIG_PASS="hunter2"')
    with unchanged(site):
        for name, *values in (
            (
                "DESTINATION",
                "",
                "relative",
                ":s3,secret_access_key=hunter2:b",
                "s3://me:hunter2@host/b",
            ),
            ("INTERVAL", "daily", "8761h"),
            ("KEEP_DAILY", "-1"),
            ("RECIPIENTS", "AGE-SECRET-KEY-hunter2"),
            ("RECIPIENT", "age1"),
            ("APPEND_ONLY", "maybe"),
            ("CONTINUOUS", "maybe"),
            ("SEGMENT_INTERVAL", "0s"),
        ):
            for value in values:
                finish(site.start("run", **{f"BACKUP_{name}": value}), 2, f"BACKUP_{name} ")
        finish(site.start("run", "--config", "quoted.conf"), 2, "line 1")
        finish(site.start("list", "--force"), 2, "an option of run")
        finish(site.start("archive"))
        finish(site.start("cat", "--until", "some day"), 2, "--until")
        finish(site.start("restore"), 1, "has no backup")
        finish(site.start("run", BACKUP_DESTINATION=site.dir / "missing"), 1, "does not exist")
        site.trilith("schedule", "forget", site.dir / "missing")
        finish(
            site.start("run", faults=[("findmnt", "*", 'findmnt --tab-file fstab "$@"')]),
            1,
            "is not mounted",
        )
        finish(site.start("run", BACKUP_RECIPIENTS="age1short"), 1, "malformed recipient")
        finish(site.start("run", BACKUP_TOKEN_FILE="wrong.token"), 1, "unauthenticated")
    assert site.node.metrics()["trilith_backup_snapshots_total"] == 0


def test_only_one_of_several_runs_stores_a_backup(site):
    processes = [site.start("run") for _ in range(3)]
    outputs = [*map(finish, processes), finish(site.start("run"))]
    assert b"".join(outputs).count(b"Stored") == 1, outputs
    assert site.files() == with_manifests(Path(site.last_backup()[0]))
    expect_alert(site.node.metrics(), False)


@pytest.mark.parametrize("is_remote", [False, True], ids=["directory", "remote"])
def test_the_retention_keeps_hours_days_and_weeks(site, is_remote):
    """Checks which backups the retention rules keep. The new backup counts as the latest hour, day
    and week. 30 December 2019 is the Monday of the first week of 2020."""
    cluster = site.back_up().name[17:33]
    for name in site.files():
        (site.store / name).unlink()
    kept = [
        "29990101T0000",
        "20200108T1230",
        "20200108T1200",
        "20200108T0900",
        "20200107T2300",
        "20200101T0000",
        "20191229T2359",
    ]
    expired = [
        "20200108T0800",
        "20200107T2200",
        "20200106T0000",
        "20191230T0000",
        "20191223T0000",
        "20191222T0000",
    ]
    kept, expired = (
        {f"{time}00Z-{cluster}.backup.zst" for time in times} for times in (kept, expired)
    )
    kept |= {
        "notes",
        f"{min(expired)}.saved",
        f"20100101T000000Z-{OTHER_CLUSTER}.backup.zst",
        f"20100101T000000Z-{OTHER_CLUSTER}.1.partial",
    }
    empty = f"20200107T233000Z-{cluster}.backup.zst"
    expired.add(empty)
    settings = site.remote if is_remote else {}
    for name in (*kept, *expired, f"20200101T000000Z-{cluster}.1.partial"):
        (site.store / name).write_text("" if name == empty else "data")
    new = site.back_up(BACKUP_KEEP_HOURLY="3", BACKUP_KEEP_DAILY="3", **settings)
    assert site.files() == kept | with_manifests(new)


def test_a_failed_backup_changes_nothing(site):
    """Checks that a failed backup changes neither the stored backups nor the record of the last
    backup, and releases the lock that excludes other backups."""
    site.back_up(BACKUP_INTERVAL="1s")
    for message, fault in FAILURES:
        with unchanged(site):
            finish(site.start("run", "--force", faults=[fault], **KEEP_NOTHING), 1, message)
    with unchanged(site), paused_run(site, BACKUP_STALL_TIMEOUT="4s") as process:
        finish(process, 1, "the upload has made no progress")
    with unchanged(site), paused_run(site) as process:
        process.terminate()
        finish(process, 1, "interrupted")
    with unchanged(site):
        with paused_run(site) as process:
            site.node.kill()
            site.cluster.wait_ready([site.node.start()])
        finish(process, 1, "the upload has failed")
    with unchanged(site):
        with paused_run(site) as process:
            site.schedule("release", (site.dir / "holder").read_text())
            site.schedule("claim", "rival")
        finish(process, 1, "another run has taken over")
        site.schedule("release", "rival")
    assert not list(site.dir.glob("trilith-backup.*"))
    wait_for(lambda: is_overdue(site.node.metrics()), 20, "two intervals to pass")
    expect_alert(site.node.metrics(), True)


def test_another_run_takes_over_from_a_killed_run(site):
    """Checks that the partial upload of a killed backup never gets its final name. To save a
    minute, the test makes the dead process's backup lock expire early."""
    site.back_up(BACKUP_INTERVAL="1s")
    before = site.files()
    with paused_run(site) as process:
        process.kill()
    finish(process, -signal.SIGKILL)
    [left] = site.files() - before
    assert left.endswith(".partial")
    finish(site.start("run", "--force"), 4, "has not granted the claim")
    site.schedule("claim", (site.dir / "holder").read_text(), "--ttl", "1s")
    wait_for(
        lambda: b"Stored" in finish(site.start("run", BACKUP_INTERVAL="1s", **KEEP_NOTHING)),
        30,
        "another run to take over",
    )
    assert site.files() == with_manifests(Path(site.last_backup()[0]))


def test_a_slow_upload_is_not_a_stall(site):
    """Checks that an upload may take longer than the stall timeout as long as it makes progress."""
    site.back_up(faults=[SLOW], BACKUP_STALL_TIMEOUT="5s")


def test_a_backup_that_advances_without_output_is_not_a_stall(site):
    silent = "while ((SECONDS < 8)); do real >/dev/null; sleep 1; done; real"
    site.back_up(faults=[("trilith", "backup*", silent)], BACKUP_STALL_TIMEOUT="5s")


def test_only_intact_backups_are_restored(site):
    for key in ("first.key", "second.key", "wrong.key"):
        subprocess.run(["age-keygen", "-o", site.dir / key], check=True, capture_output=True)
    recipients = [
        subprocess.check_output(["age-keygen", "-y", site.dir / key], text=True).strip()
        for key in ("first.key", "second.key")
    ]
    plain = site.back_up()
    assert site.node.put("stone", "granite").status == 201
    newest = site.back_up(BACKUP_RECIPIENTS=" ".join(recipients), **site.remote)
    assert finish(site.start("list")).decode().endswith(f"{newest.name} {newest.stat().st_size}\n")
    content = finish(site.start("cat", "--identity", "first.key"))
    assert b"granite" in content

    with site.new_node() as (node, restore):
        finish(restore(), 2, "is encrypted")
        finish(restore("--identity", "wrong.key"), 1, "decoding")
        finish(restore("../token"), 1, "has no backup")
        # A damaged backup must be rejected before any data is restored, because a partly restored
        # cluster refuses every other backup.
        plain.write_bytes(
            subprocess.check_output(["zstd"], input=finish(site.start("cat", plain.name))[:-1])
        )
        finish(restore(plain.name), 1, "is damaged")
        os.unlink(f"{plain}.manifest")
        # Without its manifest, the file is like a backup of an older version.
        plain = plain.rename(site.store / f"2020{plain.name[4:33]}.backup.zst")
        finish(restore(plain.name), 1, "trilith: restore")
        os.truncate(plain, plain.stat().st_size // 2)
        finish(restore(plain.name), 1, "decoding")
        foreign = shutil.copy(plain, site.store / f"29990101T000000Z-{OTHER_CLUSTER}.backup.zst")
        finish(restore(), 2, f"--cluster {newest.name[17:33]}: {newest.name}")
        os.unlink(foreign)
        finish(restore("--identity", "second.key", **site.remote))
        assert list(node.rows("")) == list(site.node.rows(""))
