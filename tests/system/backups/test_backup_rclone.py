"""Tests the configuration and the options that rclone gets."""

import contextlib
import os
import signal
import socket
import subprocess

import pytest

from lib.backup_site import BACKUP_UPLOAD, WAIT, finish
from lib.cluster import free_ports, wait_for
from lib.log_archive import Archiver, new_site

pytestmark = pytest.mark.needs("rclone", "zstd")
needs_mounts = pytest.mark.needs("root", "mount")

# These commands mount a folder as a Secret of Kubernetes is, and a file as `docker run -v` does.
READ_ONLY_FOLDER = "mount --bind -o ro etc etc"
MOUNTED_FILE = "mount --bind etc/rclone.conf etc/rclone.conf"
CREDENTIAL = "hunter2"
# Like a backend that has learned something, this fault makes rclone save its configuration.
SAVE = "rclone config update disk copy_links true --low-level-retries 0 >/dev/null 2>>saves"

# rclone has encrypted the remote `disk` with the password "sesame".
ENCRYPTED = """# Encrypted rclone configuration File

RCLONE_ENCRYPT_V0:
/qy2UUdb6thr5b/iOnK04/nXxeUw3MyyU3zOqas+36IaXZAyGdbSUuPxyjgCt5WH+uI30r1BiYaF/pmUxg==
"""


@pytest.fixture
def site():
    """A site whose remote is defined in etc/rclone.conf, and whose TMPDIR is `site.temp`."""
    with new_site(1) as site:
        site.config, site.temp = site.dir / "etc/rclone.conf", site.dir / "temp"
        site.config.parent.mkdir()
        site.temp.mkdir()
        site.config.write_text(f"[disk]\ntype = local\n[other]\ntype = s3\nkey = {CREDENTIAL}\n")
        site.settings |= site.remote | {"RCLONE_CONFIG": site.config, "TMPDIR": site.temp}
        yield site


def after(mount):
    """Returns a wrapper that runs its command in a namespace with this mount."""
    return "unshare", "--mount", "sh", "-ec", f'{mount}; exec "$@"', "sh"


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def sftp_remote(site):
    """Serves the site's destination over SFTP, and yields the definition of the remote `disk`."""
    port = free_ports(1)[0]
    command = ["rclone", "serve", "sftp", site.store, "--addr", f"127.0.0.1:{port}"]
    command += ["--user", "saver", "--pass", CREDENTIAL, "--cache-dir", site.dir, "--config", ""]
    obscured = subprocess.check_output(["rclone", "obscure", CREDENTIAL], text=True)
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
        try:
            wait_for(lambda: is_listening(port), 30, "the SFTP server")
            yield f"[disk]\ntype = sftp\nhost = 127.0.0.1\nport = {port}\nuser = saver\npass = {obscured}"
        finally:
            server.kill()


@pytest.mark.tier(3)
@needs_mounts
@pytest.mark.parametrize("mount", [READ_ONLY_FOLDER, MOUNTED_FILE], ids=["folder", "file"])
def test_sftp_works_with_a_configuration_that_cannot_be_saved(site, mount):
    with sftp_remote(site) as definition:
        site.config.write_text(definition)
        for words in (("archive", "run", "--force"), ("verify", "--archive")):
            process = site.start(*words, wrapper=after(mount), BACKUP_DESTINATION="disk:")
            for line in process.stderr:
                if b"Failed to save config" in line:
                    os.killpg(process.pid, signal.SIGKILL)
                    pytest.fail(line.decode())
            assert process.wait() == 0
    assert site.config.read_text() == definition and not os.listdir(site.temp)


@needs_mounts
def test_a_killed_run_leaves_no_credentials(site):
    faults = [("rclone", BACKUP_UPLOAD, f"{SAVE}; {WAIT}")]
    archiver = Archiver(site, faults, wrapper=after(READ_ONLY_FOLDER))
    wait_for((site.dir / "paused").exists, 30, "the upload")
    assert "Failed" not in (site.dir / "saves").read_text()
    copies = list(site.temp.rglob("rclone.conf"))
    assert copies and all(copy.parent.stat().st_mode & 0o077 == 0 for copy in copies)
    archiver.kill()
    wait_for(lambda: not any(copy.parent.exists() for copy in copies), 10, "the removal")

    finish(site.start("archive", "list"))
    assert not os.listdir(site.temp)


@needs_mounts
def test_an_archiver_uses_a_changed_configuration(site):
    faults = [("rclone", "lsf*", f"{SAVE}; rclone listremotes >>remotes; real")]
    archiver = Archiver(site, faults, wrapper=after(READ_ONLY_FOLDER))
    wait_for((site.dir / "remotes").exists, 30, "the first listing")
    site.config.write_text("[disk]\ntype = local\n[added]\ntype = local\n")
    wait_for(lambda: "added:" in (site.dir / "remotes").read_text(), 30, "the new remote")
    archiver.stop()
    assert "Failed" not in (site.dir / "saves").read_text()


@pytest.mark.needs("root", "mount", "disk")
def test_the_copy_needs_no_temporary_directory(site):
    mounts = f"{READ_ONLY_FOLDER}; mount --bind -o ro temp temp; mount -t tmpfs shm /dev/shm"
    faults = [("rclone", BACKUP_UPLOAD, f"{SAVE}; real")]
    site.back_up(faults=faults, wrapper=after(mounts))
    assert "Failed" not in (site.dir / "saves").read_text()


@needs_mounts
def test_an_encrypted_configuration_keeps_its_password(site):
    site.config.write_text(ENCRYPTED)
    faults = [("rclone", BACKUP_UPLOAD, f"{SAVE}; real")]
    site.back_up(faults=faults, wrapper=after(READ_ONLY_FOLDER), RCLONE_CONFIG_PASS="sesame")
    assert "Failed" not in (site.dir / "saves").read_text()


def test_a_writable_configuration_is_used_as_it_is(site):
    site.back_up(faults=[("rclone", BACKUP_UPLOAD, f"{SAVE}; real")])
    assert "copy_links = true" in site.config.read_text()


@pytest.mark.tier(3)
@pytest.mark.parametrize("verb", ["rcat", "copy"])
def test_a_slow_hash_of_rclone_is_not_a_stall(site, verb):
    """The fault stands for the hash of a large file, which follows the transfer."""
    slow_hash = 'real; [[ "$*" = *--ignore-checksum* ]] || sleep 60'
    settings = {"faults": [("rclone", f"{verb}*", slow_hash)], "BACKUP_STALL_TIMEOUT": "10s"}
    site.back_up(**settings)
    finish(site.start("verify", "--archive", **settings))


def test_streams_are_uploaded_in_large_parts(site):
    site.back_up(faults=[("rclone", BACKUP_UPLOAD, "rclone help flags >flags; real")])
    lines = (site.dir / "flags").read_text().splitlines()
    for backend in ("s3", "azureblob"):
        (line,) = (line for line in lines if f"--{backend}-chunk-size" in line)
        assert "(default 32M" in line
