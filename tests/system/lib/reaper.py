"""Cleans up after a test process that was killed.

The reaper is a process in a session of its own. The test process names its servers and directories
to the reaper, which ends and deletes what is left of them when the test process has ended.
PR_SET_PDEATHSIG cannot do this, because it acts when the thread that started a server ends.
"""

import contextlib
import functools
import json
import os
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path


def start_time(pid):
    """Returns the start time of a process, which distinguishes it from a later process with the
    same id, or None if the process does not exist."""
    with contextlib.suppress(OSError):
        return Path(f"/proc/{abs(pid)}/stat").read_text().rpartition(")")[2].split()[19]
    return None


def clean_directory(directory, is_kept):
    """Kills the processes whose environment names a test's private directory, and deletes the
    directory unless it is to be kept."""
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            variables = (path / "environ").read_bytes().split(b"\0")
            if f"TRILITH_TEST_DIR={directory}".encode() in variables:
                os.kill(int(path.name), signal.SIGKILL)
    if not is_kept:
        shutil.rmtree(directory, ignore_errors=True)


@functools.cache
def reaper():
    return subprocess.Popen(
        [sys.executable, "-I", "-S", __file__, str(os.getpid())],
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        cwd="/",
        env={},
        start_new_session=True,
    )


def send(*record):
    reaper().stdin.write(f"{json.dumps(record)}\n".encode())


def watch_process(pid, number=signal.SIGKILL):
    """Arranges that the child gets the signal if it outlives this process. A negative id stands
    for the process group that the child leads."""
    send("process", pid, start_time(pid), number)


def watch_directory(directory, is_kept):
    """Arranges a call of clean_directory() if the directory outlives this process."""
    send("directory", directory, is_kept)


def receive_records(parent):
    """Returns all records when the parent has ended. Its forked children may keep the pipe open."""
    received = b""
    while True:
        has_ended = os.getppid() != parent
        is_readable = select.select([0], [], [], 0 if has_ended else 1)[0]
        data = os.read(0, 65536) if is_readable else b""
        received += data
        if not data and (is_readable or has_ended):
            return [json.loads(line) for line in received.splitlines()]


def main():
    records = receive_records(int(sys.argv[1]))
    for _, pid, started, number in (each for each in records if each[0] == "process"):
        if started and start_time(pid) == started:
            with contextlib.suppress(OSError):
                os.kill(pid, number)

    for _, directory, is_kept in (each for each in records if each[0] == "directory"):
        if os.path.exists(directory):
            clean_directory(directory, is_kept)


if __name__ == "__main__":
    main()
