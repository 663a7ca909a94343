"""Tests `trilith demo` and `trilith bench` in a private network namespace, where the demo's ports are free.

- On a terminal: a node that was killed comes back; `trilith bench` measures without it, and leaves no key.
- Meanwhile from a pipe: the demo avoids ports that are in use, responds, and leaves no process and no file.
- Nothing is left either after SIGTERM, after SIGKILL, and after a start that failed.
"""

import json
import os
import signal
import socket
import subprocess
import tempfile

from lib.cluster import base_directory, program, wait_for
from lib.namespaces import enter, run
from lib.terminal import Terminal

NODES = "127.0.0.1:8081,127.0.0.1:8082,127.0.0.1:8083"


def processes_of(directory):
    """Returns the pids of a demo's nodes and their supervisor, which are recognized by their working directory."""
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


def from_a_pipe(directory):
    """Checks that a demo with piped input skips the ports that another demo and another program are using."""
    with socket.create_server(("127.0.0.1", 8182)) as other:
        with demo() as process:
            responses, messages = process.communicate(
                "put 'stone' [1, 2]\nget 'stone'\n", timeout=120
            )
        assert process.returncode == 0 and responses == "success\n[1, 2]\n", (
            process.returncode,
            responses,
            messages,
        )
        assert all(
            f"  http://127.0.0.1:{port}\n" in messages for port in (8281, 8282, 8283)
        ), messages
        assert "Dashboard: http://127.0.0.1:8281/ui/\n" in messages, messages
        other.setblocking(False)
        try:
            other.accept()
            raise AssertionError("it has connected to another program")
        except BlockingIOError:
            pass
    assert is_nothing_left(directory)


def failed_start(directory):
    with demo("--nodes", "3", "--shards", "2") as process:
        _, messages = process.communicate("", timeout=120)
    assert process.returncode == 1 and "2 shards need at least 4 nodes" in messages, messages
    assert is_nothing_left(directory)


def ended_by_sigterm(directory):
    with demo() as process:
        while "http://" not in process.stderr.readline():
            assert process.poll() is None
        process.terminate()
        assert process.wait(60) == -signal.SIGTERM
        assert is_nothing_left(directory), "when it has ended, so have the nodes"


def trilith(*words):
    """Runs trilith against all nodes of the interactive demo, and checks that the command succeeds."""
    done = subprocess.run(
        [program("trilith"), "-e", NODES, *words], capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, (words, done.stderr)
    return done


def bench():
    done = trilith(
        "-o",
        "json",
        "bench",
        "--mode",
        "mixed",
        "--connections",
        "8",
        "--seconds",
        "1",
        "--keys",
        "300",
    )
    result = json.loads(done.stdout)
    assert result["ok"] > 0 and result["not_found"] == 0, result
    assert "300 keys below trilith-bench/" in done.stderr, done.stderr
    assert trilith("scan", "--count", "trilith-bench/").stdout == "0\n"


def begin_on_a_terminal():
    """Starts a demo on a terminal, writes a key, and kills the demo's first node."""
    terminal = Terminal("", "demo")
    terminal.expect("http://127.0.0.1:8083\r\n")
    terminal.expect("trilith> ")
    terminal.type("put 'stone' 'granite'\n")
    terminal.expect("success")
    terminal.expect("trilith> ")
    terminal.type("failProcess\n")
    terminal.expect("The process died")
    terminal.expect("trilith> ")
    terminal.type("get 'stone'\n")
    terminal.expect("'granite'")
    return terminal


def end_on_a_terminal(terminal, directory):
    wait_for(lambda: "down" not in trilith("status").stdout, 60, "the node to come back")
    assert trilith("get", "stone").stdout == "granite"
    assert len(processes_of(directory)) == 4
    os.kill(terminal.pid, signal.SIGKILL)
    assert terminal.wait() == -signal.SIGKILL
    wait_for(lambda: is_nothing_left(directory), 30, "the nodes to end")


def main():
    enter()
    run("ip", "link", "set", "lo", "up")
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
        long, short = (os.path.join(directory, name) for name in ("long", "short"))
        os.mkdir(long)
        os.mkdir(short)
        os.environ["TMPDIR"] = long
        terminal = begin_on_a_terminal()
        os.environ["TMPDIR"] = short
        bench()
        for test in (from_a_pipe, failed_start, ended_by_sigterm):
            test(short)
        end_on_a_terminal(terminal, long)
    print("demo: leaves others' ports alone, and no process, file or key behind")


if __name__ == "__main__":
    main()
