#!/usr/bin/env python3
"""scripts/quickstart, with the programs of this build, in a network namespace of its own, where its ports are free.

- If another program uses a port, the script names the port, starts nothing, and sends no request to that program.
- It reads a key before and after a restart, prints the URL of the dashboard, and keeps running. After SIGTERM, and a
  second one, no process and no file is left.
"""

import os
import shutil
import signal
import socket
import subprocess
import tempfile

from lib.cluster import ROOT, base_directory, names_dashboard, program, wait_for
from lib.namespaces import enter, run


def make_checkout(directory):
    """What the script needs of one: nothing is installed or built here."""
    os.makedirs(os.path.join(directory, "scripts"))
    os.makedirs(os.path.join(directory, "build"))
    for name in ("quickstart", "fs-option"):
        shutil.copy(os.path.join(ROOT, "scripts", name), os.path.join(directory, "scripts"))
    for name in ("install-packages", "build"):
        path = os.path.join(directory, "scripts", name)
        with open(path, "w") as file:
            file.write("#!/bin/sh\n")
        os.chmod(path, 0o755)
    for name in ("trilithd", "trilith"):
        os.symlink(os.path.abspath(program(name)), os.path.join(directory, "build", name))


def session_of(pid):
    try:
        with open(f"/proc/{pid}/stat") as file:
            state, _, _, session = file.read().rsplit(")", 1)[1].split()[:4]
    except OSError:
        return None
    return None if state == "Z" else int(session)


def processes_of(session):
    return [pid for pid in os.listdir("/proc") if pid.isdigit() and session_of(pid) == session]


def start(directory):
    with open(os.path.join(directory, "output"), "wb") as output:
        return subprocess.Popen([os.path.join(directory, "scripts", "quickstart")], stdout=output,
                                stderr=subprocess.STDOUT, stdin=subprocess.DEVNULL, start_new_session=True)


def output_of(directory):
    with open(os.path.join(directory, "output")) as file:
        return file.read()


def is_stopping(directory):
    """Whether a node has got its signal: its log goes with the rest."""
    return subprocess.run(f"grep -qs event=stopping {directory}/build/quickstart.*/*.log", shell=True).returncode == 0


def check_nothing_is_left(directory, process):
    assert not processes_of(process.pid), "a process has outlived it"
    assert sorted(os.listdir(os.path.join(directory, "build"))) == ["trilith", "trilithd"]


def leaves_others_alone(directory):
    for port in (8082, 18083):
        with socket.create_server(("127.0.0.1", port)) as other:
            process = start(directory)
            assert process.wait(30) == 1
            other.settimeout(1)
            connection, _ = other.accept()      # the one that has found out
            assert connection.recv(1) == b"", "it was asked something"
            connection.close()
        assert f"port {port} " in output_of(directory), output_of(directory)
        check_nothing_is_left(directory, process)


def leaves_no_files(directory):
    process = start(directory)
    try:
        wait_for(lambda: "stays until" in output_of(directory) or process.poll() is not None, 60, "the demonstration")
        text = output_of(directory)
        assert process.poll() is None and text.count("granite\n") == 2 and "Can lose 1 more node." in text, text
        assert names_dashboard(text), text
        process.send_signal(signal.SIGTERM)
        wait_for(lambda: is_stopping(directory) or process.poll() is not None, 30, "the first signal to have an effect")
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) == 143
        check_nothing_is_left(directory, process)
    finally:
        for pid in processes_of(process.pid):
            os.kill(int(pid), signal.SIGKILL)


def main():
    enter()
    run("ip", "link", "set", "lo", "up")
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
        make_checkout(directory)
        leaves_others_alone(directory)
        leaves_no_files(directory)
    print("quickstart: leaves others' ports alone, and no process running")


if __name__ == "__main__":
    main()
