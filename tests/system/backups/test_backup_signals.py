"""Checks that the verbs for backups obey the first SIGTERM, whatever they are waiting for."""

import array
import contextlib
import fcntl
import os
import signal
import socket
import subprocess
import termios
import threading

import pytest

from lib.backup_site import BACKUP_UPLOAD, WAIT, preloading
from lib.backups import CHUNK, Proxy, command, expect, filled_cluster
from lib.cluster import wait_for
from lib.log_archive import new_site

pytestmark = pytest.mark.needs("zstd")

GRACE = 10  # the seconds after which `docker stop` kills a process
PATIENT = "--timeout", "100"
VERBS = {
    "backup": ("backup", "saved"),
    "run": ("archive", "run"),
    "follow": ("archive", "follow"),
}
HUNG_LOOKUP = """int getaddrinfo(void) {
    close(creat("looking", 0600)); for (;;) pause(); }"""


@pytest.fixture(scope="module")
def site():
    with new_site(1) as site:
        yield site


@contextlib.contextmanager
def terminated(process):
    """Sends SIGTERM after the `with` block, and checks that the process ends."""
    with process:
        try:
            yield process
            process.terminate()
            process.wait(GRACE)
        finally:
            process.kill()


@pytest.mark.parametrize("verb", VERBS)
def test_a_signal_ends_the_wait_for_a_silent_node(site, verb):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(30)
        endpoint = f"127.0.0.1:{silent.getsockname()[1]}"
        with terminated(site.start(*VERBS[verb], *PATIENT, TRILITH_ENDPOINTS=endpoint)):
            connection, _ = silent.accept()
        connection.close()
    assert not list(site.dir.glob("saved*"))


@pytest.mark.needs("cc")
@pytest.mark.parametrize("verb", ["backup", "run"])
def test_a_signal_ends_the_wait_for_a_name_server(site, verb):
    (site.dir / "looking").unlink(missing_ok=True)
    settings = {"TRILITH_ENDPOINTS": "https://node.invalid:1", **preloading(site, HUNG_LOOKUP)}
    with terminated(site.start(*VERBS[verb], *PATIENT, **settings)):
        wait_for((site.dir / "looking").exists, 30, "the lookup")


@pytest.mark.needs("rclone")
def test_a_signal_ends_the_wait_for_a_silent_remote(site):
    """The deletion of the incomplete file hangs like its upload."""
    faults = [
        ("rclone", BACKUP_UPLOAD, WAIT),
        ("rclone", "delete*", "[ -e paused ] && sleep 60; real"),
    ]
    with terminated(site.start("archive", "run", "--force", faults=faults, **site.remote)):
        wait_for((site.dir / "paused").exists, 30, "the upload")
    site.schedule("claim", "next")
    site.schedule("release", "next")


def unread_bytes(pipe):
    count = array.array("i", [0])
    fcntl.ioctl(pipe, termios.FIONREAD, count)
    return count[0]


def wait_released(node):
    def is_released():
        log = node.log_text()
        return log.count("the client has ended") >= log.count("event=backup_begin") > 0

    wait_for(is_released, 10, "the release of the snapshots", node)


def test_a_signal_ends_a_backup_into_a_full_pipe():
    with filled_cluster(1, 8000) as cluster:
        process = subprocess.Popen(command(cluster.nodes, "backup", "-"), stdout=subprocess.PIPE)
        with terminated(process):
            wait_for(lambda: unread_bytes(process.stdout) > 32768, 30, "a full pipe")
        assert process.returncode == -signal.SIGTERM
        wait_released(cluster.nodes[0])


def test_the_snapshots_are_released_after_an_abandoned_request(new_cluster, tmp_path):
    node, is_asked = new_cluster(1).leader(), threading.Event()

    with Proxy(node, CHUNK + "0", lambda: is_asked.set() or "hang") as proxy:
        with terminated(subprocess.Popen(command([proxy], "backup", *PATIENT, tmp_path / "saved"))):
            assert is_asked.wait(30)
    wait_released(node)
    assert not os.listdir(tmp_path)


@pytest.mark.tier(3)
@pytest.mark.parametrize("shards", [[], ["--shards", "1"]], ids=["plain", "shards"])
def test_a_backup_waits_for_the_places_of_killed_backups(new_cluster, tmp_path, shards):
    node = new_cluster(1, shards).leader()
    for number in (7, 8):
        body = f'{{"group":1,"checkpoint":"{number:016x}"}}' if shards else '{"group":1}'
        assert node.request("POST", "/v1/snapshots", body).status < 300
    expect(5, "overloaded", [node], "backup", "--timeout", "1", tmp_path / "saved")
    expect(0, "Saved", [node], "backup", tmp_path / "saved")
