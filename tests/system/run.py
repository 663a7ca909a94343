#!/usr/bin/env python3
"""Runs system tests as tests.txt describes them, and skips those whose needs this machine does not meet.

run.py [--measure] NAME [ARGUMENT...]          one test with its output; the exit code is 77 if it was skipped
run.py --batch [--label LABEL] TIER|NAME...    several at once, with a line for each; tests/run keeps their output
run.py --list

The variable builddir names the build directory, by default the current one. With TRILITH_TEST_KEEP=1 a test leaves
its directories and the logs of its nodes. TRILITH_TEST_DIR names their place. Tests that need root run under `sudo -n`.
"""

import argparse
import contextlib
import fcntl
import glob
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True

from lib import needs
from lib.cluster import BUILD, ROOT, TIMING
from lib.table import read_table

ELECTION_TIMEOUT = "1s"  # the election timeout for tests whose timing in tests.txt is `long`
# More tests run at once than there are cores, because tests spend about half of their time waiting.
JOBS = min(len(os.sched_getaffinity(0)), 4) + 2
MEMORY_GIB = 6  # the free space in /dev/shm that the data of all concurrent tests needs
TEST_SECONDS_MAX = 1200  # The time after which a test of a batch counts as hung.
STOP_SECONDS_MAX = 60  # The time that an interrupted test has for its cleanup.
TESTS_FAILED = 3  # the exit code of a batch with failed tests; Python itself uses 1 and 2
OWNER = "TRILITH_TEST_OWNER"  # the environment variable with the UID:GID of the user who started a test under sudo
# Only the environment variables that tests need are passed to sudo, because they appear in its log and in the process
# list.
PASSED_ON = re.compile(r"builddir|PATH|LD_PRELOAD|(TRILITH|TL|LAB)_\w+|\w+SAN_OPTIONS")


def rerun_as_root():
    """Replaces this process with the same command under sudo. Returns if sudo is not available without a password."""
    if needs.succeeds("sudo", "-n", "env", "true"):
        variables = [
            f"{name}={value}" for name, value in os.environ.items() if PASSED_ON.fullmatch(name)
        ]
        os.execvp(
            "sudo",
            [
                "sudo",
                "-n",
                "env",
                *variables,
                f"{OWNER}={os.getuid()}:{os.getgid()}",
                sys.executable,
                *sys.argv,
            ],
        )


@contextlib.contextmanager
def data_directory(test, is_measuring):
    """Yields a new directory for the test's data. A disk that many nodes share can stall for seconds, so the directory is
    in memory unless the test needs a disk, or its times are of interest."""
    prefers_disk = "disk" in test.needs or (is_measuring and "loop" not in test.needs)
    is_in_memory = "memory" in test.needs or (
        not prefers_disk and needs.check_memory(MEMORY_GIB) is None
    )
    default = needs.MEMORY_DIRECTORY if is_in_memory else BUILD
    path = tempfile.mkdtemp(
        prefix="trilith-", dir=os.path.abspath(os.environ.get("TRILITH_TEST_DIR", default))
    )
    os.chmod(
        path, 0o755
    )  # Open the data directory to all users, because some tests start programs as another user.
    try:
        yield path
    finally:
        if "TRILITH_TEST_KEEP" in os.environ:
            print(f"{test.name}: the data is in {path}")
        else:
            shutil.rmtree(path, ignore_errors=True)
        if (
            OWNER in os.environ
        ):  # A test that ran under sudo must leave no file that the user cannot delete.
            for left in (path, *glob.glob(os.path.join(glob.escape(BUILD), "lab-test"))):
                needs.succeeds("chown", "-R", "--from=0", os.environ[OWNER], left)


def supervise(command, environment):
    """Runs the command in a process group of its own, and returns its exit code. A signal interrupts the test, which then
    prints where it was waiting. No process of the group outlives the test."""

    def signal_group(number):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, number)

    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    process = subprocess.Popen(
        command, env=environment, stdin=subprocess.DEVNULL, preexec_fn=os.setpgrp
    )
    try:
        code = process.wait()
        return code if code >= 0 else 128 - code
    except KeyboardInterrupt:
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)
        signal_group(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(STOP_SECONDS_MAX)
        return 128 + signal.SIGINT
    finally:
        signal_group(signal.SIGKILL)


def run_one(test, arguments, is_measuring):
    """Runs one test. Returns its exit code, or needs.SKIPPED if all or part of the test could not run."""
    os.environ["builddir"] = os.path.abspath(BUILD)
    if os.geteuid() != 0 and any(needs.wants_root(need.rstrip("?")) for need in test.needs):
        rerun_as_root()
    os.environ["PATH"] += f":/usr/sbin:/sbin:{ROOT}/build-tools/bin"
    obstacles = {
        need: reason
        for need in test.needs
        if (reason := needs.obstacle(need.rstrip("?"), test.command[0]))
    }
    environment = {
        **os.environ,
        "srcdir": ROOT,
        "PYTHONDONTWRITEBYTECODE": "1",
        TIMING: test.timing,
        needs.LACKING: " ".join(need.rstrip("?") for need in obstacles),
    }
    environment.setdefault(
        "LSAN_OPTIONS", f"suppressions={ROOT}/tests/lib/lsan.supp:print_suppressions=0"
    )
    if "disk" not in test.needs:
        environment["TRILITH_ALLOW_ANY_FS"] = "yes"
    if test.timing == "long" and not is_measuring:
        environment["TRILITH_ELECTION_TIMEOUT"] = ELECTION_TIMEOUT
    is_runnable = all(need.endswith("?") for need in obstacles)
    if is_runnable:
        with open(__file__) as lock:
            if "lab-ports" in test.needs:
                fcntl.flock(lock, fcntl.LOCK_EX)
            with data_directory(test, is_measuring) as path:
                code = supervise(
                    [*test.command, *arguments], {**environment, "TRILITH_TEST_DIR": path}
                )
        if code != 0 or not obstacles:
            return code
    print(
        f"{test.name}: skipped: {'in part, because ' * is_runnable}{'; '.join(obstacles.values())}"
    )
    return needs.SKIPPED


def run_batch(tests, label):
    """Runs the tests concurrently. Returns TESTS_FAILED if any has failed, and otherwise 0."""

    def has_passed(test):
        name = f"{test.name}-{label}" if label else test.name
        command = [
            os.path.join(ROOT, "tests", "run"),
            "--timeout",
            str(TEST_SECONDS_MAX),
            name,
            os.path.abspath(__file__),
            test.name,
        ]
        return (
            subprocess.run(
                command, env={**os.environ, "builddir": os.path.abspath(BUILD)}, check=False
            ).returncode
            == 0
        )

    signal.signal(
        signal.SIGINT, signal.SIG_DFL
    )  # Ctrl-C also reaches the running tests, and no further test starts.
    with ThreadPoolExecutor(JOBS) as pool:
        results = list(pool.map(has_passed, (test for test in tests if "alone" not in test.needs)))
    results += map(has_passed, (test for test in tests if "alone" in test.needs))
    return 0 if all(results) else TESTS_FAILED


def main():
    parser = argparse.ArgumentParser(
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        usage=argparse.SUPPRESS,
    )
    parser.add_argument(
        "--batch", action="store_true", help="run the tests of these tiers and names"
    )
    parser.add_argument("--label", help="a suffix for the names in the report of a batch")
    parser.add_argument("--list", action="store_true", help="print the names of all tests")
    parser.add_argument(
        "--measure",
        action="store_true",
        help="use the default election timeout and the disk; repeats stay",
    )
    parser.add_argument("words", nargs=argparse.REMAINDER, help=argparse.SUPPRESS)
    options = parser.parse_args()
    tests = read_table()
    if options.list:
        print(*sorted(tests))
        return 0
    known = {*tests, "1", "2"} if options.batch else tests
    if not options.words or any(
        word not in known for word in (options.words if options.batch else options.words[:1])
    ):
        parser.error("expected the name of a test; --list prints the names")
    if options.batch:
        return run_batch(
            [test for test in tests.values() if {test.name, test.tier} & set(options.words)],
            options.label,
        )
    return run_one(tests[options.words[0]], options.words[1:], options.measure)


if __name__ == "__main__":
    sys.exit(main())
