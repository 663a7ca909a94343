"""Tests `trilith demo` and `trilith bench` in a private network namespace, where the demo's ports
are free. However a demo ends, it must leave no process and no file."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import tempfile

import pytest

from lib.cluster import base_directory, program, wait_for
from lib.terminal import Terminal

pytestmark = pytest.mark.private_network

NODES = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083"


def processes_of(directory):
    """Returns the pids of a demo's nodes and their supervisor, which are recognized by their
    working directory."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            if os.readlink(f"/proc/{pid}/cwd").startswith(directory + "/"):
                found.append(int(pid))
        except OSError:  # The process has exited in the meantime.
            pass
    return found


def is_nothing_left(directory):
    return not os.listdir(directory) and not processes_of(directory)


def demo(*options, **how):
    return subprocess.Popen(
        [program("trilith"), "demo", *options],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        **how,
    )


@contextlib.contextmanager
def demo_on_a_terminal():
    """Yields the terminal and the directory of a new demo. Afterwards, kills the demo and checks
    that nothing is left."""
    directory = tempfile.mkdtemp(dir=base_directory())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TMPDIR", directory)
        terminal = Terminal("", "demo")
    try:
        yield terminal, directory
    finally:
        os.kill(terminal.pid, signal.SIGKILL)
    assert terminal.wait() == -signal.SIGKILL
    wait_for(lambda: is_nothing_left(directory), 30, "the nodes to end")


@pytest.fixture(scope="module", autouse=True)
def first_demo():
    """The terminal and the directory of a demo that has the default ports."""
    with demo_on_a_terminal() as (terminal, directory):
        terminal.expect("http://127.0.0.1:8083\r\n")
        terminal.expect("trilith> ")
        yield terminal, directory


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """The directory for the data of the test's own demo."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return str(tmp_path)


def test_piped_demo_avoids_ports_in_use(directory):
    """Checks that a demo with piped input skips the ports that another demo and another program are
    using."""
    with socket.create_server(("127.0.0.1", 8182)) as other:
        with demo() as process:
            responses, messages = process.communicate(
                "put 'stone' [1, 2]\nget 'stone'\n", timeout=120
            )
        assert process.returncode == 0 and responses == "success\n[1, 2]\n", messages
        assert all(
            f"  http://127.0.0.1:{port}\n" in messages for port in (8281, 8282, 8283)
        ), messages
        assert "Dashboard: http://127.0.0.1:8281/ui/\n" in messages, messages
        other.setblocking(False)
        with pytest.raises(BlockingIOError):  # The demo has not connected to the other program.
            other.accept()
    assert is_nothing_left(directory)


def test_demo_ignores_the_variables_of_a_real_node(directory):
    """The variables are those of the image, of the compose files and of the manifests."""
    node = {"LISTEN": "0.0.0.0", "PEER_LISTEN": "0.0.0.0:18080", "OPEN": "yes", "SHARDS": "2"}
    node["SECRET_FILE"] = "/etc/trilith/secret"
    variables = {f"TRILITH_{name}": value for name, value in node.items()}
    with demo(env={**os.environ, **variables}) as process:
        responses, messages = process.communicate("put 'stone' 1\n", timeout=120)
    assert process.returncode == 0 and responses == "success\n", messages


def test_failed_start_leaves_nothing(directory):
    with demo("--nodes", "3", "--shards", "2") as process:
        _, messages = process.communicate("", timeout=120)
    assert process.returncode == 1 and "2 shards need at least 4 nodes" in messages, messages
    assert is_nothing_left(directory)


def test_sigterm_leaves_nothing(directory):
    with demo() as process:
        while "http://" not in process.stderr.readline():
            assert process.poll() is None
        process.terminate()
        assert process.wait(60) == -signal.SIGTERM
        assert is_nothing_left(directory), "when it has ended, so have the nodes"


def test_sigkill_leaves_nothing():
    with demo_on_a_terminal() as (terminal, directory):
        terminal.expect("trilith> ")
        assert len(processes_of(directory)) == 4


def trilith(*words):
    """Runs trilith against all nodes of the interactive demo, and checks that the command
    succeeds."""
    done = subprocess.run(
        [program("trilith"), "-e", NODES, *words], capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, (words, done.stderr)
    return done


def check_bench_leaves_no_key():
    done = trilith(*"-o json bench --mode mixed --connections 8 --seconds 1 --keys 300".split())
    result = json.loads(done.stdout)
    assert result["ok"] > 0 and result["not_found"] == 0, result
    assert "300 keys below trilith-bench/" in done.stderr, done.stderr
    assert trilith("scan", "--count", "trilith-bench/").stdout == "0\n"


def test_demo_serves_without_a_killed_node_and_restarts_it(first_demo):
    terminal, directory = first_demo
    for line, response in (
        ("put 'stone' 'granite'", "success"),
        ("failProcess", "The process died"),
        ("get 'stone'", "'granite'"),
    ):
        terminal.type(f"{line}\n")
        terminal.expect(response)
        terminal.expect("trilith> ")
    check_bench_leaves_no_key()

    wait_for(lambda: "down" not in trilith("status").stdout, 60, "the node to come back")
    assert trilith("get", "stone").stdout == "granite"
    assert len(processes_of(directory)) == 4
