"""Tests scheduled backups of a secured cluster, with a directory and with an rclone remote on the
local disk.

Faults come from scripts that replace one call of a program. test_backup_s3.py tests the timer, a
full disk and a real S3 server.
"""

import contextlib
import os
import resource
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from lib.alerts import expect_alert, is_overdue
from lib.backup_site import (
    BACKUP_UPLOAD,
    KEEP_NOTHING,
    WAIT,
    Site,
    cluster_of,
    finish,
    unchanged,
    with_manifests,
)
from lib.cluster import wait_for
from lib.shim import start_with_shims

pytestmark = [
    pytest.mark.needs("age", "age-keygen", "promtool", "rclone", "zstd"),
    pytest.mark.slow,
]

OTHER_CLUSTER = "0123456789abcdef"
PASS_PART = "dd bs=100K count=1 iflag=fullblock status=none"
PAUSE = ("zstd", "-q", f"{{ {PASS_PART}; {WAIT}; cat; }} | real")
SLOW = ("zstd", "-q", f"real | {{ for _ in {{1..14}}; do {PASS_PART}; sleep 0.5; done; cat; }}")
FAILURES = (
    ("the upload has failed", ("rclone", BACKUP_UPLOAD, f"{PASS_PART} | real; kill -KILL $$")),
    ("the upload has failed", ("zstd", "-q", "real; false")),
    ("the upload has failed", ("zstd", "-dq", "real; false")),
    ("the upload has failed", ("age", "*", "real; mkdir probed")),
    ("the backup is invalid", ("zstd", "-q", "head -c -1 | real")),
    ("differs from the data that was sent", ("rclone", BACKUP_UPLOAD, "tr a b | real")),
    ("the upload has failed", ("rclone", "rcat*.manifest", "real; false")),
)
CLAIM_S = 60


@pytest.fixture
def site(new_cluster):
    """A new site with far more data than `trilith backup` buffers when it reads ahead."""
    site = Site(new_cluster(1, secured=True))
    for i in range(20):
        assert site.node.put(f"key{i}", os.urandom(400_000)).status == 201
    return site


@contextlib.contextmanager
def paused_run(site, **settings):
    """Starts a backup and yields its process. The upload is paused midway until the `with`
    block ends."""
    process = site.start_scheduled(faults=[PAUSE], **KEEP_NOTHING, **settings)
    wait_for((site.dir / "paused").exists, 30, "the upload to begin")
    yield process
    (site.dir / "paused").unlink()


def test_wrong_settings_are_reported_early(site):
    """Checks that wrong settings are reported before the cluster makes a snapshot, and no message
    repeats a credential."""
    (site.dir / "fstab").write_text(f"server:/backups {site.dir.resolve()} nfs defaults 0 0\n")
    (site.dir / "wrong.token").write_text("trl_" + "0" * 64)
    (site.dir / "quoted.conf").write_text('RCLONE_CONFIG_PASS="hunter2')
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
                finish(
                    site.start("archive", "run", **{f"BACKUP_{name}": value}), 2, f"BACKUP_{name} "
                )
        finish(site.start("archive", "run", "--backup-config", "quoted.conf"), 2, "line 1")
        finish(site.start("archive", "list", "--force"), 2, "does not take --force")
        finish(site.start("archive", "follow"))
        finish(site.start("backup", "--archive", "--until", "some day", "-"), 2, "--until")
        finish(site.start("backup", "--archive", "-"), 1, "has no backup")
        finish(
            site.start("archive", "run", BACKUP_DESTINATION=site.dir / "missing"),
            1,
            "does not exist",
        )
        site.trilith("archive", "forget", site.dir / "missing")
        finish(site.start("archive", "run", LIBMOUNT_FSTAB="fstab"), 1, "is not mounted")
        finish(
            site.start("archive", "run", BACKUP_RECIPIENTS="age1short"), 1, "malformed recipient"
        )
        finish(site.start("archive", "run", BACKUP_TOKEN_FILE="wrong.token"), 1, "unauthenticated")
    assert site.node.metrics()["trilith_backup_snapshots_total"] == 0


@pytest.mark.tier(3)
def test_only_one_of_several_runs_stores_a_backup(site):
    processes = [site.start("archive", "run") for _ in range(3)]
    outputs = [*map(finish, processes), finish(site.start("archive", "run"))]
    assert b"".join(outputs).count(b"Stored") == 1, outputs
    assert site.files() == with_manifests(Path(site.last_backup()[0]))
    expect_alert(site.node.metrics(), False)


@pytest.mark.tier(3)
@pytest.mark.parametrize("is_remote", [False, True], ids=["directory", "remote"])
def test_the_retention_keeps_hours_days_and_weeks(site, is_remote):
    """Checks which backups the retention rules keep. The new backup counts as the latest hour, day
    and week. 30 December 2019 is the Monday of the first week of 2020."""
    kept = [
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
    paths = site.invent_backups(sorted(kept + expired))
    oldest = paths[0]
    others = [
        oldest.with_name("notes"),
        oldest.with_name(f"{oldest.name}.saved"),
        site.store / OTHER_CLUSTER / "1" / f"2010{oldest.name[4:]}",
    ]
    incomplete = oldest.with_name(f"20200107T233000.000Z-1-0-{'f' * 12}-{'0' * 12}.backup.zst")
    for path in (*others, incomplete):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("data")

    settings = site.remote if is_remote else {}
    new = site.back_up(is_scheduled=True, BACKUP_KEEP_HOURLY="3", BACKUP_KEEP_DAILY="3", **settings)
    kept = with_manifests(new, *(path for path in paths if path.name[:13] in kept))
    assert site.files() == kept | {path.name for path in others}


def test_a_forced_run_deletes_nothing(site):
    paths = site.invent_backups(["20200101T0000", "20200102T0000"])
    assert with_manifests(*paths, site.back_up(**KEEP_NOTHING)) == site.files()


@pytest.mark.tier(3)
def test_a_failed_backup_changes_nothing(site):
    """Checks that a failed backup changes neither the stored backups nor the record of the last
    backup, and releases the lock that excludes other backups."""

    def limit_files():
        resource.setrlimit(resource.RLIMIT_FSIZE, (100_000, 100_000))

    clock = site.control_clock()
    site.back_up(BACKUP_INTERVAL="1s")
    needs = {"rclone": site.remote, "age": {"BACKUP_RECIPIENTS": site.create_identity("age.key")}}
    for message, fault in FAILURES:
        with unchanged(site):
            settings = KEEP_NOTHING | needs.get(fault[0], {})
            finish(site.start_scheduled(faults=[fault], **settings), 1, message)
    with unchanged(site):
        process = site.start_scheduled(options={"preexec_fn": limit_files}, **KEEP_NOTHING)
        finish(process, 1, "File too large")
    with unchanged(site), paused_run(site, BACKUP_STALL_TIMEOUT="4s") as process:
        finish(process, 1, "the upload has made no progress")
    with unchanged(site), paused_run(site) as process:
        process.terminate()
        finish(process, 1, "interrupted")
    with unchanged(site):
        with paused_run(site) as process:
            site.node.kill()
            site.cluster.wait_ready([site.node.start(env=clock.env)])
        finish(process, 1, "the upload has failed")
    with unchanged(site):
        with paused_run(site) as process:
            clock.set(CLAIM_S)
            site.schedule("claim", "rival")
        finish(process, 1, "another run has taken over")
        site.schedule("release", "rival")
    assert not list(site.dir.glob("trilith*"))
    wait_for(lambda: is_overdue(site.node.metrics()), 20, "two intervals to pass")
    expect_alert(site.node.metrics(), True)


@pytest.mark.tier(3)
def test_another_run_takes_over_from_a_killed_run(site):
    """Checks that the partial upload of a killed backup gets no manifest, and is deleted once the
    claim has expired."""
    clock = site.control_clock()
    site.back_up(BACKUP_INTERVAL="1s")
    before = site.files()
    with paused_run(site) as process:
        wait_for(lambda: site.files() - before, 30, "the file")
        process.kill()
    finish(process, -signal.SIGKILL)
    [left] = site.files() - before
    assert left.endswith(".backup.zst")
    finish(site.start("archive", "run", "--force"), 4, "has not granted the claim")
    clock.set(CLAIM_S)
    assert with_manifests(site.back_up(is_scheduled=True, **KEEP_NOTHING)) == site.files()


def test_a_slow_upload_is_not_a_stall(site):
    """Checks that an upload may take longer than the stall timeout as long as it makes progress."""
    site.back_up(faults=[SLOW], BACKUP_STALL_TIMEOUT="5s")


def test_a_backup_that_advances_without_output_is_not_a_stall(site):
    """Delays the flush that precedes the node's snapshot."""
    site.node.kill()
    site.cluster.options += ["--request-timeout", "1s"]  # Each response then shows progress.
    start_with_shims(site.cluster)
    site.node.shim.set("table_delay_us", 9_000_000)
    process = site.start("archive", "run", BACKUP_STALL_TIMEOUT="5s")
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(8)
    site.node.shim.set("table_delay_us", 0)
    assert b"Stored" in finish(process)


@pytest.mark.tier(3)
def test_only_intact_backups_are_restored(site):
    *recipients, _ = map(site.create_identity, ("first.key", "second.key", "wrong.key"))
    plain = site.back_up()
    assert site.node.put("stone", "granite").status == 201
    newest = site.back_up(BACKUP_RECIPIENTS=" ".join(recipients), **site.remote)
    assert (
        finish(site.start("archive", "list"))
        .decode()
        .endswith(f"{newest.name} {newest.stat().st_size}\n")
    )
    identity = site.dir / "first.key"
    identity.write_text(identity.read_text().replace("\n", " \n \n"), "utf-8-sig", newline="\r\n")
    content = finish(site.start("backup", "--archive", "--identity", "first.key", "-"))
    assert b"granite" in content

    with site.new_node() as (node, restore):
        finish(restore(), 2, "is encrypted")
        finish(restore("--identity", "wrong.key"), 1, "decoding")
        finish(restore("--at", "../token"), 1, "has no backup")
        # A damaged backup must be rejected before any data is restored, because a partly restored
        # cluster refuses every other backup.
        name = site.name_of(plain)
        plain.write_bytes(
            subprocess.check_output(
                ["zstd"], input=finish(site.start("backup", "--archive", "--at", name, "-"))[:-1]
            )
        )
        finish(restore("--at", name), 1, "is damaged")
        os.unlink(f"{plain}.manifest")
        finish(restore("--at", name), 1, "trilith: restore")
        os.truncate(plain, plain.stat().st_size // 2)
        finish(restore("--at", name), 1, "decoding")
        foreign = shutil.copytree(site.store / cluster_of(newest), site.store / OTHER_CLUSTER)
        finish(restore(), 2, f"--cluster {cluster_of(newest)}")
        shutil.rmtree(foreign)
        finish(restore("--identity", "second.key", **site.remote))
        assert list(node.rows("")) == list(site.node.rows(""))
