"""Tests trilith-backup with destinations that are full, refuse operations, or have misleading
files."""

import os
import time
from pathlib import Path

import pytest

from lib.alerts import expect_alert
from lib.backup_site import (
    IN_STORE,
    KEEP_NOTHING,
    WRITE_ONCE,
    Site,
    finish,
    replaced,
    unchanged,
    with_manifests,
)
from lib.backups import read, rows_of_export
from lib.cluster import wait_for

pytestmark = [pytest.mark.needs("openssl", "promtool", "rclone", "zstd"), pytest.mark.slow]

WARNING = "trilith-backup: warning: "


@pytest.fixture
def site(new_cluster):
    return Site(new_cluster(1, secured=True))


def wait_next_second():
    """Waits until a new backup gets a later time in its name than all earlier backups."""
    second = int(time.time())
    wait_for(lambda: time.time() > second + 1, 10, "the next second")


def back_up_value(site, value, **options):
    assert site.node.put("stone", value).status in (200, 201)
    return site.back_up(**options)


def restored_value(site, *words, **settings):
    backup = finish(site.start("cat", *words, **settings))
    return rows_of_export(site.trilith("export", "--backup", "-", input=backup))["stone"]


def test_a_lower_retention_frees_a_full_destination(site):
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


@pytest.mark.parametrize("is_remote", [False, True], ids=["directory", "remote"])
def test_locked_files_do_not_stop_a_backup(site, is_remote):
    """Checks that files that cannot be deleted stop neither the backup nor the deletion of other
    files."""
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
    settings = site.remote if is_remote else {}
    for name in names:
        (site.store / name).write_text("data")
    new = site.back_up(WARNING, faults=locks, **KEEP_NOTHING, **settings)
    assert site.files() == with_manifests(new) | set(names[2:4])


def test_a_destination_may_refuse_listings_and_flushes(site):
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


def test_append_only_mode_neither_renames_nor_deletes(site):
    """Checks that the mode neither renames nor deletes, and that the files of failed uploads are
    not taken for backups."""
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


def test_two_destinations_are_independent(site):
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
    assert b"Stored" in finish(site.start("run", BACKUP_DESTINATION=far))
    assert b"Stored" not in finish(site.start("run", BACKUP_DESTINATION=far))
    site.schedule("release", "near")
    expect_alert(site.node.metrics(), False)

    # The last backup of all destinations is the one that began last, to the precision of a second.
    wait_next_second()
    site.back_up(BACKUP_DESTINATION=far, BACKUP_INTERVAL="1s")
    wait_next_second()
    site.back_up()
    wait_for(lambda: overdue() == [str(far)], 20, "two intervals to pass")
    expect_alert(site.node.metrics(), True)
    site.trilith("schedule", "forget", far)
    expect_alert(site.node.metrics(), False)


def test_a_wrong_clock_does_not_hide_the_newest_backup(site):
    clock = site.control_clock()
    clock.set(8 * 3600)
    ahead = back_up_value(site, "older")
    clock.set(0)
    assert back_up_value(site, "newer").name < ahead.name and restored_value(site) == "newer"
    finish(
        site.start("run", "--force", faults=[("trilith", "backup*", "false")], **KEEP_NOTHING), 1
    )
    assert restored_value(site) == "newer"


def test_forged_backups_are_refused(site):
    def files(path, content, manifest):
        return {path: content, f"{path}.manifest": manifest}

    signing, intruder = site.create_signing_key("signing"), site.create_signing_key("intruder")
    public = {"BACKUP_PUBLIC_KEYS": "signing.pub"}
    old = back_up_value(site, "old", **signing)
    wait_next_second()  # A second backup in the same second would count only with its manifest.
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
    wait_next_second()  # An unsigned backup of the same second might be the newer one.
    back_up_value(site, "second key", **intruder)
    assert restored_value(site, BACKUP_PUBLIC_KEYS="both.pub") == "second key"


def test_backups_without_manifests_are_ordered_by_name(site):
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
