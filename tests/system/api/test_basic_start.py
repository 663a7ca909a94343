"""Tests the start of trilithd: what it refuses, what it waits for, and what it inherits."""

import contextlib
import fcntl
import os
import re
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from lib.cluster import free_ports, program, wait_for
from lib.server_process import EXIT_DIR, ServerProcess
from lib.shim import stopping_at

pytestmark = pytest.mark.tier(1)

TIMEOUT = 90


class Server:
    """The port and the data directory of a single node, for tests that control its processes."""

    def __init__(self, directory):
        [self.port] = free_ports(1)
        self.address, self.directory, self.processes = f"127.0.0.1:{self.port}", directory, []

    def start(self, *options, wrapper=(), **popen_options):
        command = [*wrapper, program("trilithd"), "--address", self.address]
        command += ["--data-dir", self.directory, *options]
        self.processes.append(ServerProcess(command, **popen_options))
        return self.processes[-1]

    def start_and_write(self, **popen_options):
        process = self.start(**popen_options)
        wait_for(lambda: self.trilith("put", "stone", "granite").returncode == 0, 30, "a write")
        return process

    def start_delayed(self, log):
        """Starts a process, and waits until it logs that something delays its start."""
        with open(log, "wb") as file:
            process = self.start(stderr=file)
        wait_logged(log, "start_delayed")
        return process

    def fail_to_start(self, code, *wrapper, timeout="0s"):
        """Returns the log of a process that must end by itself with this exit code."""
        process = self.start("--start-timeout", timeout, wrapper=wrapper, stderr=subprocess.PIPE)
        _, log = process.communicate(timeout=TIMEOUT)
        process.allow_exit(code)
        assert process.returncode == code, log
        return log.decode()

    def trilith(self, *words, **options):
        command = [program("trilith"), "-e", self.address, *words]
        return subprocess.run(command, capture_output=True, **options)

    def files(self):
        return os.listdir(self.directory) if os.path.isdir(self.directory) else []


@pytest.fixture
def server(tmp_path):
    server = Server(tmp_path / "data")
    yield server
    for process in server.processes:
        process.send_signal(signal.SIGCONT)
        process.terminate()
        process.wait(TIMEOUT)


def wait_logged(log, event):
    wait_for(lambda: f"event={event}" in log.read_text(), 30, f"{event} in {log.name}")


def stop(process):
    process.terminate()
    assert process.wait(TIMEOUT) == 0


def status_field(process, name):
    return re.search(rf"(?m)^{name}:\s*(\w+)", Path(f"/proc/{process.pid}/status").read_text())[1]


# ---- options that would be misread or ignored ----


@pytest.mark.parametrize("text", ["data  # it's the big disk", '"data"', "~/data"])
def test_a_store_under_the_literal_text_of_a_setting_is_not_abandoned(server, tmp_path, text):
    server.directory = tmp_path / text
    stop(server.start_and_write())
    (tmp_path / "node.conf").write_text(f"address = {server.address}\ndata-dir = {text}\n")
    command = [program("trilithd"), "--config", "node.conf", "--check-config"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 2, done

    move = re.search("mv -T .*", done.stderr)[0].replace("NEW_PATH", "data")
    subprocess.run(move, shell=True, cwd=tmp_path, check=True)
    if "~" in text:
        assert subprocess.run(command, cwd=tmp_path, capture_output=True).returncode == 2
        (tmp_path / "node.conf").write_text(f"address = {server.address}\ndata-dir = data\n")
    server.processes.append(ServerProcess(command[:-1], cwd=tmp_path))
    wait_for(lambda: server.trilith("get", "stone").stdout.strip() == b"granite", 30, "the key")


def test_shards_that_a_node_ignores_are_logged(server, tmp_path):
    stop(server.start_and_write())
    with open(tmp_path / "log", "wb") as file:
        server.start("--shards", "1", stderr=file)
    wait_logged(tmp_path / "log", "ignored_option")


# ---- starts that fail ----


def check_failure(server, code, text, *wrapper, timeout="0s"):
    """Checks that a start fails with this exit code and text, and that it leaves no new files. Only
    a storage failure, which has the code 4, is counted in a file."""
    log = server.fail_to_start(code, *wrapper, timeout=timeout)
    assert text in log, log
    assert server.files() == (["storage-failures"] if code == 4 else [])


@pytest.mark.parametrize(
    "line",
    [
        "",
        "--no-such-option",
        "--address nonsense",
        "--address h:1 --log-retain x",
        "--address 127.0.0.1:9 --view 127.0.0.1:10",
    ],
)
def test_invalid_options_are_refused(line):
    r = subprocess.run([program("trilithd"), *line.split()], capture_output=True, timeout=TIMEOUT)
    assert r.returncode == 2 and r.stderr


def test_a_second_process_of_a_node_is_refused(server):
    server.start_and_write()
    log = server.fail_to_start(1)
    assert "in use" in log, log


def test_a_directory_with_other_files_is_refused(server):
    server.directory.mkdir()
    (server.directory / "thesis.doc").touch()
    server.start().wait_exit(EXIT_DIR, timeout=TIMEOUT)


@pytest.mark.parametrize("offset", [0, 10000], ids=["http", "peer"])
def test_a_port_in_use_is_reported(server, offset):
    with socket.create_server(("127.0.0.1", server.port + offset)):
        check_failure(server, 1, "in use")
        check_failure(server, 1, "event=start_delayed", timeout="300ms")


def test_one_port_for_clients_and_peers_is_refused(server):
    check_failure(server, 1, "in use", "env", f"TRILITH_PEER_LISTEN=localhost:{server.port}")


def test_a_file_as_the_directory_is_refused(server):
    server.directory.touch()
    check_failure(server, 2, 'see="--data-dir"')


def test_a_directory_in_memory_is_refused(server, tmp_path):
    server.directory = Path(f"/dev/shm/trilith-{tmp_path.name}")
    check_failure(server, 2, 'see="--data-dir"', "env", "TRILITH_ALLOW_ANY_FS=no")
    if server.directory.exists():
        server.directory.rmdir()


@pytest.mark.needs("setpriv")
def test_a_read_only_directory_is_reported(server):
    server.directory.mkdir(0o500)
    # Permissions do not apply to root with its usual capabilities, so root starts the node as
    # another user.
    wrapper = ["setpriv", "--reuid=65534", "--clear-groups"] * os.access(server.directory, os.W_OK)
    check_failure(server, 1, 'see="--data-dir"', *wrapper)


@pytest.mark.needs("prlimit")
def test_a_file_size_limit_causes_a_write_error_and_no_signal(server):
    check_failure(server, 4, "File too large", "prlimit", "--fsize=100000")


@pytest.mark.needs("prlimit")
@pytest.mark.parametrize("files", [8, 16, 24, 511])
def test_a_low_limit_of_open_files_is_refused(server, files):
    """With a limit of 24, a node could start but would fail at its first flush."""
    check_failure(server, 1, "ulimit -n", "prlimit", f"--nofile={files}")


def test_a_port_that_is_taken_during_the_start_leaves_nothing(server):
    # A node creates its log after it has checked its ports, and before it binds them.
    process = server.start("--start-timeout", "0s", env=os.environ | stopping_at("/log/new.mdb"))
    wait_for(lambda: status_field(process, "State") == "T", 30, "the node to create its log")
    assert server.files()

    with socket.create_server(("127.0.0.1", server.port)):
        process.send_signal(signal.SIGCONT)
        process.wait_exit(1, timeout=TIMEOUT)
    assert os.listdir(server.directory) == []


# ---- starts that wait for an exiting process ----


def test_a_start_waits_for_its_port(server, tmp_path):
    def sleeps_count():
        return int(status_field(process, "voluntary_ctxt_switches"))

    log = tmp_path / "node.log"
    with socket.create_server(("127.0.0.1", server.port)):
        process = server.start_delayed(log)
        before = sleeps_count()
        wait_for(lambda: sleeps_count() > before + 2, 30, "further attempts to start")

    wait_logged(log, "ready")
    assert log.read_text().count("event=start_delayed") == 1
    stop(process)


def test_a_waiting_start_can_be_stopped(server, tmp_path):
    with socket.create_server(("127.0.0.1", server.port)):
        stop(server.start_delayed(tmp_path / "node.log"))


def test_a_start_waits_for_its_directory(server, tmp_path):
    stop(server.start_and_write())

    # Imitate an exiting node that has released its port but still locks its directory.
    with open(server.directory / "lock") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        process = server.start_delayed(tmp_path / "node.log")
    wait_logged(tmp_path / "node.log", "ready")
    stop(process)


# ---- inherited streams and signals ----


def test_closed_standard_streams_are_not_reused_for_files(server):
    def close_all():
        for fd in range(3):
            os.close(fd)

    process = server.start_and_write(preexec_fn=close_all)
    assert [os.readlink(f"/proc/{process.pid}/fd/{fd}") for fd in range(3)] == ["/dev/null"] * 3
    assert server.trilith("get", "stone").stdout == b"granite"
    # A value that cannot be printed is an error.
    assert server.trilith("get", "stone", preexec_fn=close_all).returncode == 1

    # The open connection delays the shutdown, which a second SIGTERM must not disturb.
    with socket.create_connection(("127.0.0.1", server.port)):
        process.terminate()
        stop(process)


def test_an_ignored_hangup_stays_ignored(server):
    def nohup():
        signal.signal(signal.SIGHUP, signal.SIG_IGN)

    process = server.start_and_write(preexec_fn=nohup)
    assert int(status_field(process, "SigIgn"), 16) & (1 << (signal.SIGHUP - 1))


def test_a_node_starts_and_stops_although_its_log_is_a_full_pipe(server):
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(writer, bytes(4096))
    os.set_blocking(writer, True)

    try:
        stop(server.start_and_write(stderr=writer))
    finally:
        os.close(reader)
        os.close(writer)
