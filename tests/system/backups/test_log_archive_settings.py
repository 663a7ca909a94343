"""Tests that the archiver follows its settings and keys, and never drops a protection."""

import pytest

from lib.backup_site import KEEP_NOTHING, finish, replaced, unchanged
from lib.log_archive import Archiver, new_site

pytestmark = [pytest.mark.needs("age", "age-keygen", "openssl", "rclone", "zstd"), pytest.mark.slow]

IDENTITY = ("--identity", "age.key")


@pytest.fixture
def site():
    with new_site() as site:
        yield site


def configure(site, **settings):
    """Appends settings to the file, where they override the earlier lines."""
    with open(site.dir / "backup.conf", "a") as file:
        file.write("".join(f"\n{name}={value}" for name, value in settings.items()))


def create_keys(site):
    return {
        "BACKUP_RECIPIENTS": site.create_identity("age.key"),
        **site.create_signing_key("first"),
    }


def check_protected(site, names):
    """Checks that the files with these names are encrypted, and that the manifests are signed."""
    assert names
    for name in names:
        [content] = (path.read_bytes() for path in site.store.rglob(name))
        is_manifest = name.endswith(".manifest")
        assert content.count(b"\n") == 3 if is_manifest else content.startswith(b"age-"), name


@pytest.mark.tier(3)
def test_a_running_archiver_follows_its_settings_and_keys(site):
    """Each new key causes a backup, so that this key alone restores the newest state."""
    site.invent_backups(f"202001{day}T0000" for day in range(10, 20))
    configure(site, **KEEP_NOTHING)
    archiver = site.begin()
    site.write("plain")
    before = site.files()

    configure(site, BACKUP_KEEP_DAILY=90, **create_keys(site))
    assert site.node.put("secret", "value").status == 201
    archiver.wait_output("Stored")
    site.write("first", *IDENTITY)

    site.wait_due()
    site.create_signing_key("second")
    (site.dir / "second.key").rename(site.dir / "first.key")
    archiver.wait_output("Stored", 2)
    site.write("second", *IDENTITY, BACKUP_SIGNING_KEY="", BACKUP_PUBLIC_KEYS="second.pub")

    site.wait_due()
    configure(site, BACKUP_RECIPIENTS=site.create_identity("new.key"))
    archiver.wait_output("Stored", 3)
    site.write("third", "--identity", "new.key")

    archiver.stop()
    assert before < site.files()
    check_protected(site, site.files() - before)


@pytest.mark.tier(3)
def test_the_archive_falls_behind_while_the_last_backup_has_other_recipients(site):
    site.settings["BACKUP_RECIPIENTS"] = site.create_identity("age.key")
    archiver = site.begin()
    site.back_up(BACKUP_RECIPIENTS=site.create_identity("other.key"))
    archiver.wait_output("for other keys")
    for number in range(4):
        assert site.node.put(f"key{number}", "value").status == 201
        site.wait_point()
    assert site.recorded_time() < site.points()[-2] - 0.5

    site.back_up()
    site.wait_recorded(site.write("last", *IDENTITY)[1] - 1)


@pytest.mark.tier(3)
def test_nothing_is_stored_while_the_settings_are_defective(site):
    config = site.dir / "backup.conf"
    without_keys = config.read_bytes()
    configure(site, **create_keys(site))
    site.back_up()
    archiver = site.begin()
    defects = {
        "BACKUP_SIGNING_KEY must be a file": {site.dir / "first.key": None},
        "expected NAME=VALUE": {config: without_keys + b"\nBACKUP_RECIP"},
        "the newest files are encrypted": {config: without_keys},
    }
    for number, (message, defect) in enumerate(defects.items()):
        with unchanged(site), replaced(defect):
            assert site.node.put(f"key{number}", "value").status == 201
            archiver.wait_output(message)
        site.wait_archived(*IDENTITY)
    archiver.stop()
    check_protected(site, site.files())
    assert not site.listed("Gap")


@pytest.mark.tier(3)
@pytest.mark.parametrize("name", ["BACKUP_RECIPIENTS", "BACKUP_SIGNING_KEY"])
def test_a_machine_without_a_key_adds_no_file(site, name):
    configure(site, **create_keys(site))
    site.back_up()
    message, lacking = f"{name} is not set", {name: ""}
    with unchanged(site):
        for options in ({}, {"faults": [("rclone", "lsf*", "false")], **site.remote}):
            finish(site.start("archive", "run", "--force", **options, **lacking), 1, message)
        Archiver(site, awaited=message, **lacking)

    # The machine does not keep the claim from a machine that has the key.
    archiver = Archiver(site)
    site.write("key", *IDENTITY)
    archiver.stop()
    check_protected(site, site.files())
    site.back_up(**{name: "none"})


def run_with(site, text, code=0, message="", **options):
    """Makes a backup with a file that has this text."""
    text += f"BACKUP_TOKEN_FILE=token\nTRILITH_CA={site.cluster.keys.ca_file}\n"
    (site.dir / "named.conf").write_text(text)
    words = ("archive", "run", "--force", "--backup-config", "named.conf")
    finish(site.start(*words, **options), code, message)


def test_the_environment_cannot_weaken_a_named_file(site):
    recipient = site.create_identity("age.key")
    text = f"BACKUP_DESTINATION={site.store}\nBACKUP_RECIPIENTS={recipient}\n"
    with unchanged(site):
        for name in ("BACKUP_RECIPIENTS", "BACKUP_TOKEN_FILE", "TRILITH_CA"):
            run_with(site, text, 2, f"{name} contradicts named.conf", **{name: "none"})
        run_with(site, text.replace("BACKUP_REC", "TRILITH_BACKUP_REC"), 2, "remove the prefix")
    run_with(site, f"{text}BACKUP_RECIPIENTS=\n", BACKUP_RECIPIENTS="", BACKUP_DESTINATION="")
    run_with(site, f"BACKUP_RECIPIENTS=none\n{text}", BACKUP_RECIPIENTS=recipient)
    backups = list(site.store.rglob("*.backup.zst*"))
    assert backups and all(".age" in path.name for path in backups)


def test_the_file_is_read_as_it_is_meant(site):
    text = f"\ufeffBACKUP_DESTINATION = {site.store}  # on NFS\r\n  BACKUP_INTERVAL='1d'\n"
    run_with(site, f"{text}BACKUP_APPEND_ONLY=True\n")
    assert site.files()
    run_with(site, "BACKUP_DESTINATION=~/backups\n", 2, "~ is not expanded")
    site.store.rename(f"{site.store}  # on NFS")
    site.store.mkdir()
    run_with(site, text, 2, f"mv -T -- '{site.store}  # on NFS' '{site.store}'")


def test_the_passwords_of_remotes_stay_as_they_are(site):
    passwords = ["a#b c", "a #b", "#a", "~a", "$a ;b", "a'b\"", '{"key": "a #b"}']
    text = f"BACKUP_DESTINATION=disk:{site.store}\nRCLONE_CONFIG=rclone.conf\n"
    text += "".join(f"RCLONE_X{i}={password}\n" for i, password in enumerate(passwords))
    faults = [("rclone", "*", "env >variables; real")]
    run_with(site, f"{text}RCLONE_Q='a # b' # c\n", faults=faults)
    expected = {f"RCLONE_X{i}={password}" for i, password in enumerate(passwords)}
    assert {*expected, "RCLONE_Q=a # b"} <= set((site.dir / "variables").read_text().splitlines())
    run_with(site, f"{text}RCLONE_Q=hunter2 # b\n", 2, "put the value in quotes")
