"""Installs packages, builds, and runs the tests. tests/runner/suites.py lists all steps.

Without an option it runs the first tier, which needs no privileges. The other suites use sudo.

STEP is a name or a shell pattern, and selects steps of the suite together with the builds that they
need. Without the option of a suite, it can name any step, but the result does not count for --all or
--long. The arguments after `--` are appended to the last command of each selected step.

The last line is "N passed, N failed, N skipped". The output of each step is in build/test-logs.
"""

import argparse
import contextlib
import dataclasses
import fcntl
import fnmatch
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from record import Record
from report import Report, duration
from step import IDLE, LOGS, ROOT, WHOLE, Job, Result, reaper
from suites import STEPS, SUITES

COMMANDS = {
    "first": "scripts/test",
    "all": "scripts/test --all",
    "long": "scripts/test --long",
    "release": "scripts/release --no-tag",
}
# The variables that could shorten a step, or hide its result.
HIDDEN_VARIABLES = re.compile(
    r"(GNU)?MAKEFLAGS|PYTEST_ADDOPTS|CRITERION_\w+|\w+SAN_OPTIONS|HEAL_\w+|SCENARIO_REWRITE|"
    r"REDO_\w+|TARGETS|UNIT_TESTS"
)
PROGRESS_SECONDS = 120
MEMORY_DIRECTORY, MEMORY_BYTES_MIN = "/dev/shm", 4 << 30


def regular_expression(text):
    try:
        return re.compile(text)
    except re.error as error:
        raise argparse.ArgumentTypeError(f"not a regular expression: {error}") from None


def parse_options(words):
    parser = argparse.ArgumentParser(
        usage="scripts/test [--all | --long] [OPTION...] [STEP... [-- ARGUMENT...]]",
        prog="scripts/test",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    suites = parser.add_mutually_exclusive_group()
    for name, text in {
        "all": "the first and the second tier, with warnings as errors",
        "long": "the long tests; resumes an earlier run on the same sources",
        "release": argparse.SUPPRESS,  # scripts/release passes this option in its clone.
    }.items():
        suites.add_argument(f"--{name}", dest="suite", action="store_const", const=name, help=text)
    for name, text in {
        "list": "print the steps and their commands; with '*', also those outside the suites",
        "pending": "print the steps that have not passed on these sources; fail if any exist",
        "again": "also run the steps that --long has already passed",
        "verbose": "show the output of the steps",
    }.items():
        parser.add_argument(f"--{name}", action="store_true", help=text)
    parser.add_argument(
        "--expect-skips",
        type=regular_expression,
        default=".",
        metavar="REGEX",
        help='count a skip as a failure unless its line, "NAME: REASON", matches',
    )
    parser.add_argument("patterns", nargs="*", help=argparse.SUPPRESS)

    end = words.index("--") if "--" in words else len(words)
    options = parser.parse_intermixed_args(words[:end])
    options.arguments = words[end + 1 :]
    if options.arguments and not options.patterns:
        parser.error("the arguments after -- need the name of a step")

    is_any_step = options.patterns and not options.suite
    options.suite = options.suite or "first"
    names = list(STEPS) if is_any_step else [step.name for step in SUITES[options.suite]]
    for pattern in options.patterns:
        if not fnmatch.filter(names, pattern):
            parser.error(f"no step matches '{pattern}'; --list '*' prints the names")
    patterns = options.patterns or ["*"]
    options.steps = [STEPS[n] for n in names if any(fnmatch.fnmatch(n, p) for p in patterns)]
    return options


def with_prerequisites(steps, is_done):
    """Returns the steps, each preceded by those that it needs and that are not done."""
    ordered = {}
    for step in steps:
        needed = [STEPS[name] for name in step.after if not is_done(STEPS[name])]
        for each in with_prerequisites(needed, is_done):
            ordered.setdefault(each.name, each)
        ordered[step.name] = step
    return list(ordered.values())


class Scheduler:
    """Starts the steps in their order, as soon as their prerequisites and shares permit."""

    def __init__(self, steps, report, record, shown):
        self.waiting, self.jobs = list(steps), []
        self.report, self.record = report, record
        self.shown = shown  # the names of the steps whose output is printed
        self.printed_at = time.monotonic()

    def start_steps(self):
        unfinished = {step.name for step in self.waiting} | {job.step.name for job in self.jobs}
        free_share = WHOLE - sum(job.step.share for job in self.jobs)
        free_cores = len(os.sched_getaffinity(0)) - sum(j.step.share == IDLE for j in self.jobs)

        # A step that does not fit is subtracted too, so that smaller steps do not overtake it.
        for step in [step for step in self.waiting if unfinished.isdisjoint(step.after)]:
            free_share -= step.share
            free_cores -= step.share == IDLE
            if (free_cores if step.share == IDLE else free_share) >= 0:
                self.waiting.remove(step)
                self.jobs.append(Job(step))

    def skip_dependents(self, name, reason):
        while step := next((step for step in self.waiting if name in step.after), None):
            self.waiting.remove(step)
            self.report.add(Result(step.name, "SKIP", reason))
            self.skip_dependents(step.name, reason)

    def finish(self, job, result):
        self.jobs.remove(job)
        step, tests = job.step, job.tests()
        self.report.add(result, tests)
        self.printed_at = time.monotonic()
        if result.verdict != "ok":
            self.skip_dependents(step.name, result.reason or f"{step.name} has failed")

        if step != STEPS[step.name]:  # With other arguments, the step is another test.
            return
        if result.verdict == "FAIL":
            self.record.add_failure(step, job.log)
        elif all(each.verdict == "ok" for each in (result, *tests)):
            self.record.add(step)

    def poll_jobs(self):
        for job in list(self.jobs):
            result = job.poll()
            if job.step.name in self.shown:
                print(job.output.read(), end="", flush=True)
            if result:
                self.finish(job, result)

        if (now := time.monotonic()) > self.printed_at + PROGRESS_SECONDS:
            self.printed_at = now
            running = (f"{job.step.name} ({duration(now - job.began)})" for job in self.jobs)
            print(f"     running: {', '.join(running)}")

    def run(self):
        try:
            while self.waiting or self.jobs:
                self.start_steps()
                time.sleep(0.1)
                self.poll_jobs()
        finally:
            for job in self.jobs:
                job.send_signal(signal.SIGINT)
            for job in self.jobs:
                job.wait_or_kill()


def prepare(stack, suite, steps):
    """Locks the build directory, installs the packages, and sets the variables of the steps."""
    LOGS.mkdir(parents=True, exist_ok=True)
    try:
        fcntl.flock(stack.enter_context(open(LOGS / "lock", "w")), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit("scripts/test: another run is using this checkout; wait for its end")

    for name in list(filter(HIDDEN_VARIABLES.fullmatch, os.environ)):
        del os.environ[name]
    is_first_tier = all(STEPS[step.name] in SUITES["first"] for step in steps)
    install = "install-packages" if is_first_tier else "install-packages --all"
    if subprocess.call(f"scripts/{install}".split(), cwd=ROOT) != 0:
        sys.exit(1)
    if not is_first_tier:
        subprocess.call(ROOT / "scripts/keep-sudo")

    # Warnings are not errors in the first tier, because a user's newer compiler may add some.
    os.environ["WERROR"] = "" if suite == "first" else "-Werror"
    os.environ.update(srcdir=str(ROOT), builddir=f"{ROOT}/build", PYTHONUNBUFFERED="1")
    # The files of the unit tests and of the simulator are in memory, so that no flush takes time.
    with contextlib.suppress(OSError):
        if shutil.disk_usage(MEMORY_DIRECTORY).free >= MEMORY_BYTES_MIN:
            directory = tempfile.mkdtemp(prefix="trilith-", dir=MEMORY_DIRECTORY)
            stack.callback(shutil.rmtree, directory, ignore_errors=True)
            reaper.watch_directory(directory, is_kept=False)
            os.environ["UNIT_TEST_DIR"] = directory


def run(options, record):
    """Runs the selected steps, and returns whether they have passed."""
    resumes = options.suite in ("long", "release") and not options.again and not options.arguments
    report = Report(COMMANDS[options.suite], options.expect_skips)

    def is_done(step):
        return resumes and not step.is_build and record.has_passed(step)

    steps = []
    for step in options.steps:
        if is_done(step):
            report.add(Result(step.name, "ok", "in an earlier run"))
        else:
            command = " ".join([step.command, *map(shlex.quote, options.arguments)])
            steps.append(dataclasses.replace(step, command=command))
    steps = with_prerequisites(steps, is_done)

    # The purpose of a benchmark is its output.
    shown = {
        step.name
        for step in options.steps
        if options.verbose or step in SUITES["on request"] or step.name.startswith("bench-")
    }
    with contextlib.ExitStack() as stack:
        prepare(stack, options.suite, steps)
        Scheduler(steps, report, record, shown).run()
    return report.finish({step.name for step in options.steps})


def main():
    sys.stdout.reconfigure(line_buffering=True)
    options = parse_options(sys.argv[1:])
    record = Record(options.suite)
    if options.list or options.pending:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        steps = [step for step in options.steps if options.list or not record.has_passed(step)]
        for step in steps:
            print(f"{step.name:28} {step.command}" if options.list else step.name)
        return int(not options.list and bool(steps))

    # Each of these signals must let the steps stop their nodes, unless nohup has disabled it.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        if (number, signal.getsignal(number)) != (signal.SIGHUP, signal.SIG_IGN):
            signal.signal(number, signal.default_int_handler)
    try:
        return int(not run(options, record))
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
