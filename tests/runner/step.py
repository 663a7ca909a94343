"""A step of the tests, and the process that runs it."""

import contextlib
import dataclasses
import json
import os
import re
import signal
import subprocess
import sys
import time
from fractions import Fraction
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(f"{ROOT}/tests/system")
from lib import reaper

LOGS = ROOT / "build/test-logs"
EXIT_SKIPPED = 77
STOP_SECONDS_MAX = 150  # the time that an interrupted step has for its cleanup

# The shares of the machine that a step can claim. Steps run together while their shares fit.
WHOLE, HALF, QUARTER = Fraction(1), Fraction(1, 2), Fraction(1, 4)
# The step only computes and has no deadline, so it gets the CPU time that other steps leave unused.
IDLE = Fraction(0)


@dataclasses.dataclass(frozen=True)
class Step:
    name: str
    # The command for bash, which runs in the root of the sources. It exits with 77 to be skipped,
    # and then gives the reason in a line "PROGRAM: skipped: REASON".
    command: str
    share: Fraction = WHOLE
    after: tuple = ("build",)  # the steps that must have passed before this step starts

    @property
    def is_build(self):
        """Whether the step prepares others. Such a step is repeated when a run is resumed."""
        return self.name.split("-")[0] == "build"


@dataclasses.dataclass
class Result:
    """The result of a step, or of one system test."""

    name: str
    verdict: str  # ok, FAIL or SKIP
    reason: str = ""  # the reason for a skip
    seconds: float = 0
    cpu_seconds: float = 0


def lower_priority():
    os.nice(19)
    with contextlib.suppress(OSError):  # Some containers refuse the policy.
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))


def verdict_of(code, output):
    """Returns the verdict and its reason for a command's exit code and output."""
    if code == EXIT_SKIPPED:
        reasons = re.findall(r"(?m)^\S+: skipped: (.+)", output)
        return "SKIP", reasons[-1] if reasons else "no reason was given"
    if code != 0:
        return "FAIL", ""

    # Criterion and Automake exit with 0 even if they have not run their tests.
    if "Synthesis: Tested: 0 " in output:
        return "FAIL", "the filter matches no test"
    if names := re.findall(r"(?m)^SKIP: (\S+)$", output):
        return "SKIP", f"make check has skipped {', '.join(names)}"
    return "ok", ""


class Job:
    """A running step, in a process group of its own."""

    def __init__(self, step):
        self.step, self.began = step, time.monotonic()
        self.log, self.tests_file = LOGS / f"{step.name}.log", LOGS / f"{step.name}.jsonl"
        self.tests_file.unlink(missing_ok=True)
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                ["bash", "-eo", "pipefail", "-c", step.command],
                cwd=ROOT,
                env={**os.environ, "RESULTS": self.tests_file},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                preexec_fn=self.prepare_child,
            )
        reaper.watch_process(-self.process.pid, signal.SIGINT)
        self.output = self.log.open(errors="replace")

    def prepare_child(self):
        os.setpgrp()
        if self.step.share == IDLE:
            lower_priority()

    def send_signal(self, number):
        with contextlib.suppress(OSError):
            os.killpg(self.process.pid, number)

    def wait_or_kill(self):
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(STOP_SECONDS_MAX)
        self.send_signal(signal.SIGKILL)

    def poll(self):
        """Returns the result of the step, or None while the step is running."""
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid == 0:
            return None
        code = self.process.returncode = os.waitstatus_to_exitcode(status)

        verdict, reason = verdict_of(code, self.log.read_text(errors="replace"))
        seconds, cpu_seconds = time.monotonic() - self.began, usage.ru_utime + usage.ru_stime
        return Result(self.step.name, verdict, reason, seconds, cpu_seconds)

    def tests(self):
        """Returns the results that pytest has written to the file $RESULTS."""
        lines = self.tests_file.read_text().splitlines() if self.tests_file.exists() else []
        return [Result(**json.loads(line)) for line in lines]
