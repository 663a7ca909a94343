"""The process of a server, whose unexpected end fails the test.

Raft hides the crash of one node from clients, so the tests check the end of every process. An exit
code is that of subprocess: the negative number of the signal, if a signal has ended the process.
"""

import contextlib
import os
import re
import signal
import subprocess

from lib import reaper

KILLED = -signal.SIGKILL
ABORTED = -signal.SIGABRT
EXIT_DIR = 3  # The node was removed, or its data directory cannot be used.
EXIT_STORAGE = 4  # The disk has failed, or the data is damaged.

# The exit codes that a test expects by sending a signal. A node has no handler just after its start.
CODES_OF_SIGNAL = {signal.SIGKILL: {KILLED}, signal.SIGTERM: {0, -signal.SIGTERM}}
# A sanitizer needs seconds to print its report, in which the test may kill the process.
SANITIZER_REPORT = re.compile(r"(ERROR|WARNING): \w+Sanitizer|: runtime error: ")
LOG_LINES = 40

_unchecked = []  # the processes whose end check_exits() has not seen yet


class ServerProcess(subprocess.Popen):
    """A Popen whose standard error is appended to the file `log`, if that is given."""

    def __init__(self, command, log=None, **options):
        self.log, self.expected_codes = log, set()
        with open(log, "ab") if log else contextlib.nullcontext() as file:
            self.log_start, self.log_end = file.tell() if log else 0, None
            for earlier in _unchecked:
                if earlier.log == log and earlier.log_end is None:
                    earlier.log_end = self.log_start
            super().__init__(command, **{"stdin": subprocess.DEVNULL, "stderr": file, **options})
        reaper.watch_process(self.pid)
        _unchecked.append(self)

    def send_signal(self, sig):
        if self.poll() is None:
            self.allow_exit(*CODES_OF_SIGNAL.get(sig, ()))
        super().send_signal(sig)

    def allow_exit(self, *codes):
        """Declares that the process may end, or may have ended, with one of these exit codes."""
        self.expected_codes.update(codes)

    def wait_exit(self, *codes, timeout=30):
        """Waits for the end of the process, which must have one of these exit codes."""
        __tracebackhide__ = True
        self.allow_exit(*codes)
        if self.wait(timeout) not in codes:
            raise AssertionError(self.describe(f"ended with {self.returncode}, not with {codes}"))
        return self.returncode

    def log_text(self):
        """Returns the part of the log that this process has written."""
        if not self.log or not os.path.isfile(self.log):
            return ""
        with open(self.log, "rb") as file:
            return file.read()[self.log_start : self.log_end].decode(errors="replace")

    def describe(self, what):
        lines = self.log_text().splitlines()
        first = next((i for i, line in enumerate(lines) if SANITIZER_REPORT.search(line)), None)
        shown = lines[-LOG_LINES:] if first is None else lines[first : first + LOG_LINES]
        return "\n".join([f"the server {self.log or self.args} {what}:", *shown])

    def failure(self):
        """Returns a description of what is wrong with the end of the process, or None."""
        if self.returncode not in self.expected_codes:
            return self.describe(f"ended unexpectedly with {self.returncode}")
        if SANITIZER_REPORT.search(self.log_text()):
            return self.describe("has a report of a sanitizer")
        if "event=assertion_failed" in self.log_text() and ABORTED not in self.expected_codes:
            return self.describe("has failed an assertion just before it was killed")
        return None


def check_exits(logs=None):
    """Fails if a process has ended in a way that the test has not named. `logs` limits the check to
    the processes with these log files. Each end is reported only once."""
    __tracebackhide__ = True
    chosen = [each for each in _unchecked if logs is None or each.log in logs]
    ended = [each for each in chosen if each.poll() is not None]
    for process in ended:
        _unchecked.remove(process)
    if failures := [failure for process in ended if (failure := process.failure())]:
        raise AssertionError("\n".join(failures))
