"""Tests trilith-backup on a secured cluster, with a directory and with an rclone remote on the local disk.

Faults come from scripts that replace one call of a program. backup_s3.py tests the timer, a full disk and a real S3 server.
"""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import time

from pathlib import Path

from lib.alerts import expect_alert, is_overdue
from lib.backup_site import IN_STORE, KEEP_NOTHING, NOTE_HOLDER, WRITE_ONCE, Site, finish, replaced
from lib.backups import read, rows_of_export
from lib.cluster import Cluster, wait_for

WARNING = "trilith-backup: warning: "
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
    f"{{ for _ in {{1..14}}; do {PASS_PART}; [ -e slowed ] || sleep 0.5; done; touch slowed; cat; }} | real",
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


@contextlib.contextmanager
def paused_run(site, **settings):
    """Starts trilith-backup and yields its process. The upload is paused midway until the `with` block ends."""
    process = site.start("run", "--force", faults=[PAUSE, NOTE_HOLDER], **KEEP_NOTHING, **settings)
    wait_for((site.dir / "paused").exists, 30, "the upload to begin")
    yield process
    (site.dir / "paused").unlink()


@contextlib.contextmanager
def unchanged(site):
    before = site.files(), site.last_backup()
    yield
    assert (site.files(), site.last_backup()) == before, (before, site.files())


def with_manifests(*paths):
    return {path.name + suffix for path in paths for suffix in ("", ".manifest")}


def back_up_value(site, value, **options):
    assert site.node.put("stone", value).status in (200, 201)
    return site.back_up(**options)


def restored_value(site, *words, **settings):
    backup = finish(site.start("cat", *words, **settings))
    return rows_of_export(site.trilith("export", "--backup", "-", input=backup))["stone"]


# ---- tests that share a cluster and its backups ----


def test_mistakes(site):
    """Checks that wrong settings are reported before the cluster makes a snapshot, and no message repeats a
    credential."""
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


def test_one_of_several_runs(site):
    outputs = [finish(process) for process in [site.start("run") for _ in range(3)]] + [
        finish(site.start("run"))
    ]
    assert b"".join(outputs).count(b"Stored") == 1 and site.files() == with_manifests(
        Path(site.last_backup()[0])
    ), outputs
    expect_alert(site.node.metrics(), False)


def test_retention(site):
    """Checks which backups the retention rules keep. The new backup counts as the latest hour, day and week. 30
    December 2019 is the Monday of the first week of 2020."""
    cluster = min(site.files())[17:33]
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
    for settings in ({}, site.remote):
        for name in (*kept, *expired, f"20200101T000000Z-{cluster}.1.partial"):
            (site.store / name).write_text("" if name == empty else "data")
        new = site.back_up(BACKUP_KEEP_HOURLY="3", BACKUP_KEEP_DAILY="3", **settings)
        assert site.files() == kept | with_manifests(new), site.files() ^ kept
        for name in site.files():
            (site.store / name).unlink()


def test_failures(site):
    """Checks that a failed backup changes neither the stored backups nor the record of the last backup, and releases
    the lock that excludes other backups."""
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


def test_takeover(site):
    """Checks that the partial upload of a killed backup never gets its final name. To save a minute, the test makes the
    dead process's backup lock expire early."""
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


def test_slow_upload(site):
    """Checks that an upload may take longer than the stall timeout as long as it makes progress."""
    site.back_up(faults=[SLOW], BACKUP_STALL_TIMEOUT="5s")


def test_restore(site):
    for key in ("first.key", "second.key", "wrong.key"):
        subprocess.run(["age-keygen", "-o", site.dir / key], check=True, capture_output=True)
    recipients = [
        subprocess.check_output(["age-keygen", "-y", site.dir / key], text=True).strip()
        for key in ("first.key", "second.key")
    ]
    plain = Path(site.last_backup()[0])
    assert site.node.put("stone", "granite").status == 201
    newest = site.back_up(BACKUP_RECIPIENTS=" ".join(recipients), **site.remote)
    assert finish(site.start("list")).decode().endswith(f"{newest.name} {newest.stat().st_size}\n")
    content = finish(site.start("cat", "--identity", "first.key"))
    assert b"granite" in content

    with site.new_node() as (node, restore):
        finish(restore(), 2, "is encrypted")
        finish(restore("--identity", "wrong.key"), 1, "decoding")
        finish(restore("../token"), 1, "has no backup")
        # A damaged backup must be rejected before any data is restored, because a partly restored cluster refuses every
        # other backup.
        plain.write_bytes(
            subprocess.check_output(["zstd"], input=finish(site.start("cat", plain.name))[:-1])
        )
        finish(restore(plain.name), 1, "is damaged")
        os.unlink(f"{plain}.manifest")
        plain = plain.rename(
            site.store / f"2020{plain.name[4:33]}.backup.zst"
        )  # a backup of an older version
        finish(restore(plain.name), 1, "trilith: restore")
        os.truncate(plain, plain.stat().st_size // 2)
        finish(restore(plain.name), 1, "decoding")
        foreign = shutil.copy(plain, site.store / f"29990101T000000Z-{OTHER_CLUSTER}.backup.zst")
        finish(restore(), 2, f"--cluster {newest.name[17:33]}: {newest.name}")
        os.unlink(foreign)
        finish(restore("--identity", "second.key", **site.remote))
        assert list(node.rows("")) == list(site.node.rows(""))


# ---- tests that each have a new cluster ----


def test_life_cycle(site):
    for i in range(20):  # Write far more data than `trilith backup` buffers when it reads ahead.
        assert site.node.put(f"key{i}", os.urandom(400_000)).status == 201
    for test in (
        test_mistakes,
        test_one_of_several_runs,
        test_retention,
        test_failures,
        test_takeover,
        test_slow_upload,
        test_restore,
    ):
        test(site)
        print("ok", test.__name__, flush=True)


def test_full_destination(site):
    """Checks that a lower retention frees the space for the next backup."""
    oldest, _ = site.back_up(), site.back_up()
    full = [("dd", f"of={IN_STORE}", f"[ ! -e '{oldest}' ] && real")]
    with unchanged(site):
        finish(site.start("run", "--force", faults=full), 1)
        finish(
            site.start(
                "run", "--force", faults=[("dd", "of=*.manifest*", "real </dev/null; false")]
            ),
            1,
        )
    assert with_manifests(site.back_up(faults=full, **KEEP_NOTHING)) == site.files()


def test_locked_files(site):
    """Checks that files that cannot be deleted stop neither the backup nor the deletion of other files."""
    cluster = site.back_up().name[17:33]
    names = [
        f"2020010{day}T000000Z-{cluster}.{suffix}"
        for day in "123"
        for suffix in ("backup.zst", "1.partial")
    ]
    locks = [
        ("rm", "*20200102T*", 'rm "${@/20200102T/other}"; false'),
        ("rclone", "delete*", "grep -v 20200102T | real; false"),
    ]
    for settings in ({}, site.remote):
        for name in names:
            (site.store / name).write_text("data")
        new = site.back_up(WARNING, faults=locks, **KEEP_NOTHING, **settings)
        assert site.files() == with_manifests(new) | set(names[2:4]), site.files()


def test_refused_operations(site):
    """Checks that a backup needs neither a listing nor a flush of the directory."""
    site.control_clock().stop()  # Backups of the same second must not replace each other.
    for program, pattern, settings in (
        ("find", IN_STORE, {}),
        ("rclone", "lsf*", site.remote),
        ("sync", "*", {}),
    ):
        back_up_value(
            site, program, message=WARNING, faults=[(program, pattern, "false")], **settings
        )
        assert restored_value(site) == program


def test_append_only(site):
    """Checks that the mode neither renames nor deletes, and that the files of failed uploads are not taken for backups."""
    finish(site.start("run", faults=WRITE_ONCE), 1)
    (site.dir / "refused").unlink()
    site.settings |= {"BACKUP_APPEND_ONLY": "yes", **KEEP_NOTHING}
    paths = [
        back_up_value(site, "complete", faults=WRITE_ONCE, **settings)
        for settings in ({}, site.remote)
    ]
    assert site.node.put("stone", "incomplete").status == 200
    for fault in (
        ("dd", "of=*.backup.zst\\ *", "head -c 100 | real"),
        ("trilith", "*describe*", "real; false"),
        ("dd", "of=*.manifest\\ *", "real </dev/null; false"),
    ):
        before = site.files()
        finish(site.start("run", "--force", faults=[fault, *WRITE_ONCE]), 1)
        [left] = [name for name in site.files() - before if name.endswith(".zst")]
        finish(site.start("cat", left), 1)
        assert finish(site.start("list")).decode().split()[::2] == [path.name for path in paths]
        assert restored_value(site) == "complete"
    assert not (site.dir / "refused").exists()


def test_two_destinations(site):
    """Checks that each destination has its own claim, schedule and alert."""

    def overdue():
        return [
            each["name"]
            for each in site.node.request("GET", "/v1/cluster").json()["backups"]
            if each["overdue"]
        ]

    (far := site.dir / "far").mkdir()
    site.back_up()
    site.schedule("claim", "near")
    assert [b"Stored" in finish(site.start("run", BACKUP_DESTINATION=far)) for _ in range(2)] == [
        True,
        False,
    ]
    site.schedule("release", "near")
    expect_alert(site.node.metrics(), False)
    site.back_up(BACKUP_DESTINATION=far, BACKUP_INTERVAL="1s")
    site.back_up()
    wait_for(lambda: overdue() == [str(far)], 20, "two intervals to pass")
    expect_alert(site.node.metrics(), True)
    site.trilith("schedule", "forget", far)
    expect_alert(site.node.metrics(), False)


def test_clocks_ahead(site):
    clock = site.control_clock()
    clock.set(8 * 3600)
    ahead = back_up_value(site, "older")
    clock.set(0)
    assert back_up_value(site, "newer").name < ahead.name and restored_value(site) == "newer"
    finish(
        site.start("run", "--force", faults=[("trilith", "backup*", "false")], **KEEP_NOTHING), 1
    )
    assert restored_value(site) == "newer"


def test_signatures(site):
    def files(path, content, manifest):
        return {path: content, f"{path}.manifest": manifest}

    signing, intruder = site.create_signing_key("signing"), site.create_signing_key("intruder")
    public = {"BACKUP_PUBLIC_KEYS": "signing.pub"}
    old = back_up_value(site, "old", **signing)
    time.sleep(1)  # A second backup in the same second would count only with its manifest.
    new = back_up_value(site, "new", **signing)
    assert restored_value(site, **public) == restored_value(site, **signing) == "new"
    old_manifest, renamed = read(f"{old}.manifest"), old.with_name(f"2999{old.name[4:]}")
    for path, manifest in (
        (new, read(f"{new}.manifest")),
        (new, old_manifest),
        (new, None),
        (renamed, old_manifest),
        (renamed, old_manifest.replace(old.name.encode(), renamed.name.encode())),
    ):
        with replaced(files(path, read(old), manifest)):
            for words in ([], [path.name]):
                assert not finish(site.start("cat", *words, **public), 1, path.name)
    for settings in ({}, intruder):
        planted = back_up_value(site, "planted", **settings)
        for words, keys in (([], public), ([], signing), ([planted.name], public)):
            assert not finish(site.start("cat", *words, **keys), 1, "sign")
    finish(
        site.start(
            "run", "--force", faults=[("trilith", "backup*", "false")], **KEEP_NOTHING, **signing
        ),
        1,
    )
    assert restored_value(site, new.name, **public) == "new"
    (site.dir / "both.pub").write_bytes(
        read(site.dir / "signing.pub") + read(site.dir / "intruder.pub")
    )
    back_up_value(site, "second key", **intruder)
    assert restored_value(site, BACKUP_PUBLIC_KEYS="both.pub") == "second key"


def test_without_manifests(site):
    """Checks that the backups of older versions are ordered by their names."""
    old = back_up_value(site, "old")
    os.unlink(f"{old}.manifest")
    old = old.rename(old.with_name(f"2020{old.name[4:]}"))
    new = back_up_value(site, "new")
    for _ in ("with one manifest", "without manifests"):
        assert finish(site.start("list")).decode().split()[::2] == [old.name, new.name]
        assert (restored_value(site, old.name), restored_value(site)) == ("old", "new")
        Path(f"{new}.manifest").unlink(missing_ok=True)
    old.rename(old.with_name(f"2999{old.name[4:]}"))
    finish(site.start("cat"), 1, "is dated in the future")


def main():
    tests = {
        test.__name__.removeprefix("test_"): test
        for test in (
            test_life_cycle,
            test_full_destination,
            test_locked_files,
            test_refused_operations,
            test_append_only,
            test_two_destinations,
            test_clocks_ahead,
            test_signatures,
            test_without_manifests,
        )
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--only", nargs="+", choices=tests, default=tests, help="run only these tests"
    )
    for name in parser.parse_args().only:
        with Cluster(1, secured=True) as cluster:
            tests[name](Site(cluster))
        print("ok", name, flush=True)
    print(
        "backup_schedule: only complete backups counted, no failure stopped later backups, and the newest backup was restored"
    )


if __name__ == "__main__":
    main()
