"""Tests the archive at destinations that are full, refuse operations, or have misleading files."""

import shutil
import time

import pytest

from lib.alerts import expect_alert
from lib.backup_site import (
    BACKUP_UPLOAD,
    KEEP_NOTHING,
    WRITE_ONCE,
    Site,
    finish,
    preloading,
    replaced,
    unchanged,
    with_manifests,
)
from lib.backups import read, rows_of_export
from lib.cluster import wait_for

pytestmark = [
    pytest.mark.needs("age", "cc", "openssl", "promtool", "rclone", "zstd"),
    pytest.mark.slow,
]

WARNING = ": warning: "
UNPROTECTED = {"BACKUP_RECIPIENTS": "none", "BACKUP_SIGNING_KEY": "none"}
FAILED_BACKUP = [("zstd", "-q", "false")]
# These replacements of C functions are the faults of a directory. Permissions would not stop root.
LOCKED_FILES = """int unlink(const char *path) {
    return strstr(path, "/20200102T") ? (errno = EPERM, -1) : unlinkat(AT_FDCWD, path, 0); }"""
NO_LISTINGS = "void *fdopendir(int fd) { errno = EACCES; return NULL; }"
NO_FOLDER_FLUSHES = """int fsync(int fd) {
    return faccessat(fd, ".", F_OK, 0) == 0 ? (errno = EINVAL, -1) : 0; }"""


@pytest.fixture
def site(new_cluster):
    return Site(new_cluster(1, secured=True))


def listed_names(site):
    return finish(site.start("archive", "list")).decode().split()[::2]


def wait_next_second():
    second = int(time.time())
    wait_for(lambda: time.time() > second + 1, 10, "the next second")


def back_up_value(site, value, **options):
    assert site.node.put("stone", value).status in (200, 201)
    return site.back_up(**options)


def restored_value(site, *words, **settings):
    backup = finish(site.start("backup", "--archive", *words, "-", **settings))
    return rows_of_export(site.trilith("export", "-", "-", input=backup))["stone"]


@pytest.mark.tier(3)
def test_a_lower_retention_frees_a_full_destination(site):
    """Checks that a lower retention frees the space for the next backup."""
    oldest, _ = site.back_up(), site.back_up()
    site.settings |= site.remote
    full = [("rclone", "rcat*", f"[ ! -e '{oldest}' ] && real")]
    with unchanged(site):
        for faults in (full, [("rclone", "rcat*.manifest", "real </dev/null; false")]):
            finish(site.start_scheduled(faults=faults), 1, "the upload has failed")
    new = site.back_up(is_scheduled=True, faults=full, **KEEP_NOTHING)
    assert site.files() == with_manifests(new)


@pytest.mark.tier(3)
@pytest.mark.parametrize("is_remote", [False, True], ids=["directory", "remote"])
def test_locked_files_do_not_stop_a_backup(site, is_remote):
    """Checks that files that cannot be deleted stop neither the backup nor the deletion of other
    files."""
    _, locked, _ = site.invent_backups(f"2020010{day}T0000" for day in "123")
    incomplete = [f"2020010{day}T120000.000Z-1-0-{day * 12}-{'0' * 12}.backup.zst" for day in "123"]
    for name in incomplete:
        locked.with_name(name).write_text("data")
    locks = [("rclone", "delete*", "grep -v '/20200102T.*zst$' | real; false")]
    settings = site.remote if is_remote else preloading(site, LOCKED_FILES)
    new = site.back_up(WARNING, is_scheduled=True, faults=locks, **KEEP_NOTHING, **settings)
    assert site.files() == with_manifests(new, locked) | {incomplete[1]}


@pytest.mark.tier(3)
def test_a_destination_may_refuse_listings_and_flushes(site):
    """Checks that a backup needs neither a listing nor a flush of the directory."""
    site.control_clock().stop()  # Backups of the same time must not replace each other.
    finish(
        site.start("archive", "run", **preloading(site, NO_LISTINGS)), 1, "may be less protected"
    )
    back_up_value(site, "first", **UNPROTECTED, **preloading(site, NO_LISTINGS))
    back_up_value(site, "directory", message=WARNING, **preloading(site, NO_LISTINGS))
    assert restored_value(site) == "directory"
    back_up_value(
        site, "remote", message=WARNING, faults=[("rclone", "lsf*", "false")], **site.remote
    )
    assert restored_value(site) == "remote"
    back_up_value(site, "unflushed", **preloading(site, NO_FOLDER_FLUSHES))
    assert restored_value(site) == "unflushed" and len(listed_names(site)) == 4


@pytest.mark.tier(3)
def test_append_only_mode_neither_renames_nor_deletes(site):
    """Checks that the mode neither renames nor deletes, and that the files of failed uploads are
    not taken for backups."""
    paths = [site.back_up(faults=WRITE_ONCE, **site.remote)]
    (site.dir / "refused").unlink()
    site.settings |= {"BACKUP_APPEND_ONLY": "yes", **KEEP_NOTHING}
    paths += [
        back_up_value(site, "complete", is_scheduled=True, faults=WRITE_ONCE, **settings)
        for settings in ({}, site.remote)
    ]
    assert site.node.put("stone", "incomplete").status == 200
    for fault in (
        ("rclone", BACKUP_UPLOAD, "head -c 100 | real"),
        ("rclone", "cat*.zst", "real; false"),
        ("rclone", "rcat*.manifest", "real </dev/null; false"),
    ):
        before = site.files()
        finish(site.start_scheduled(faults=[fault, *WRITE_ONCE], **site.remote), 1)
        [left] = [name for name in site.files() - before if name.endswith(".zst")]
        finish(site.start("archive", "list"), 0, f"{left} is incomplete")
        assert listed_names(site) == list(map(site.name_of, paths))
        assert restored_value(site) == "complete"
    assert not (site.dir / "refused").exists()


@pytest.mark.tier(3)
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
    assert b"Stored" in finish(site.start("archive", "run", BACKUP_DESTINATION=far))
    assert b"Stored" not in finish(site.start("archive", "run", BACKUP_DESTINATION=far))
    site.schedule("release", "near")
    expect_alert(site.node.metrics(), False)

    # The last backup of all destinations is the one that began last, to the precision of a second.
    wait_next_second()
    site.back_up(BACKUP_DESTINATION=far, BACKUP_INTERVAL="1s")
    wait_next_second()
    site.back_up()
    wait_for(lambda: overdue() == [str(far)], 20, "two intervals to pass")
    expect_alert(site.node.metrics(), True)
    site.trilith("archive", "forget", far)
    expect_alert(site.node.metrics(), False)


def test_a_wrong_clock_does_not_hide_the_newest_backup(site):
    clock = site.control_clock()
    clock.set(8 * 3600)
    ahead = back_up_value(site, "older")
    clock.set(0)
    assert back_up_value(site, "newer").name < ahead.name and restored_value(site) == "newer"
    finish(site.start_scheduled(faults=FAILED_BACKUP, **KEEP_NOTHING), 1)
    assert restored_value(site) == "newer"


def test_forged_backups_are_refused(site):
    def files(path, content, manifest):
        return {path: content, f"{path}.manifest": manifest}

    signing, intruder = site.create_signing_key("signing"), site.create_signing_key("intruder")
    public = {"BACKUP_PUBLIC_KEYS": "signing.pub"}
    old = back_up_value(site, "old", **signing)
    new = back_up_value(site, "new", **signing)
    assert restored_value(site, **public) == restored_value(site, **signing) == "new"
    old_manifest, parent = read(f"{old}.manifest"), new.name.split("-")[3]
    renamed = old.with_name(f"29990101T000000.000Z-9999-9999-{'f' * 12}-{parent}.backup.zst")
    for path, manifest in (
        (new, read(f"{new}.manifest")),
        (new, old_manifest),
        (renamed, old_manifest),
        (renamed, old_manifest.replace(old.name.encode(), renamed.name.encode())),
    ):
        with replaced(files(path, read(old), manifest)):
            for words in ([], ["--at", site.name_of(path)]):
                assert not finish(
                    site.start("backup", "--archive", *words, "-", **public), 1, path.name
                )
    with replaced(files(new, read(old), None)):
        assert not finish(
            site.start("backup", "--archive", "--at", site.name_of(new), "-", **public),
            1,
            "is not signed",
        )
        finish(site.start("backup", "--archive", "-", **public), 0, f"{new.name} is incomplete")
    for settings in ({"BACKUP_SIGNING_KEY": "none"}, intruder):
        planted = back_up_value(site, "planted", **settings)
        for words, keys in (([], public), ([], signing), (["--at", site.name_of(planted)], public)):
            assert not finish(site.start("backup", "--archive", *words, "-", **keys), 1, "sign")
    finish(site.start_scheduled(faults=FAILED_BACKUP, **KEEP_NOTHING, **signing), 1)
    assert restored_value(site, "--at", site.name_of(new), **public) == "new"
    (site.dir / "both.pub").write_bytes(
        read(site.dir / "signing.pub") + read(site.dir / "intruder.pub")
    )
    back_up_value(site, "second key", **intruder)
    assert restored_value(site, BACKUP_PUBLIC_KEYS="both.pub") == "second key"


@pytest.mark.tier(3)
def test_new_settings_do_not_lose_the_protection_silently(site, new_cluster):
    """Replaces a cluster and its backup.conf, as after the loss of all machines."""
    signing = site.create_signing_key("signing")
    encryption = {"BACKUP_RECIPIENTS": site.create_identity("age.key")}
    old = site.back_up(**signing, **encryption)
    finish(checked := site.start("verify", "--archive", "--identity", "age.key", **signing))
    assert WARNING not in checked.errors
    with site.new_node() as (_, restore):
        finish(restore("--identity", "age.key"), 0, "no signature is checked")

    new = Site(new_cluster(1, secured=True))
    new.settings["BACKUP_DESTINATION"] = site.store
    with unchanged(site):
        finish(new.start("archive", "run"), 1, "BACKUP_RECIPIENTS is not set")
        finish(new.start("archive", "run", **encryption), 1, "BACKUP_SIGNING_KEY is not set")
    new.back_up(**UNPROTECTED, BACKUP_SHARED_DESTINATION="yes")
    finish(second := new.start("archive", "run", "--force"))
    assert WARNING not in second.errors

    # After the loss of the files, only the cluster's record shows the protection.
    shutil.rmtree(old.parents[1])
    finish(site.start("archive", "run", "--force"), 1, "BACKUP_RECIPIENTS is not set")
    site.back_up(f"lacks the last recorded backup, {old}", **signing, **encryption)
