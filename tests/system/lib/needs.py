"""What a system test does when it needs something that the machine or the user may lack.

A test that cannot run all of its parts runs those that it can, and then calls skip(). It must not exit with 0.
"""

import atexit
import glob
import os
import re
import shutil
import signal
import subprocess
import sys

from lib.cluster import BUILD, base_directory

SKIPPED = 77                            # Automake and tests/run count this exit code as a skip.
OWNER = "TRILITH_TEST_OWNER"            # This is UID:GID of the user for whom the test runs under sudo.
# The log of sudo and the list of processes show the variables that are passed on, so only those of the tests are.
PASSED_ON = re.compile(r"builddir|srcdir|PATH|LD_PRELOAD|(TRILITH|TL|LAB)_\w+|\w+SAN_OPTIONS")


def skip(reason):
    """Ends the test as skipped."""
    print(f"{os.path.basename(sys.argv[0]).removesuffix('.py')}: skipped: {reason}", flush=True)
    sys.exit(SKIPPED)


def succeeds(*command):
    """Returns whether the command exists and exits with 0."""
    return shutil.which(command[0]) is not None and subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode == 0


def need_programs(*names):
    """Returns their paths, or skips the test."""
    paths = [shutil.which(name) for name in names]
    if None in paths:
        skip(f"{names[paths.index(None)]} is not installed")
    return paths


def need_root(purpose, arguments=None):
    """Returns if this process runs as root. Otherwise it runs the program again under sudo, with these arguments or the
    same ones, or skips the test. sudo never asks for a password here: scripts/test does that before the first test."""
    if os.geteuid() == 0:
        os.environ["PATH"] += ":/usr/sbin:/sbin"
        if OWNER in os.environ:
            atexit.register(return_files, os.environ[OWNER])
            signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
        return
    if not succeeds("sudo", "-n", "env", "true"):
        skip(f"{purpose} need root, and sudo is missing, is not permitted, or asks for a password")
    variables = [f"{name}={value}" for name, value in os.environ.items() if PASSED_ON.fullmatch(name)]
    sys.stdout.flush()
    os.execvp("sudo", ["sudo", "-n", "env", *variables, f"{OWNER}={os.getuid()}:{os.getgid()}",
                       "PYTHONDONTWRITEBYTECODE=1", sys.executable, sys.argv[0],
                       *(sys.argv[1:] if arguments is None else arguments)])


def return_files(owner):
    """Gives the user the directories that root has left, after an interruption or with TRILITH_TEST_KEEP."""
    for parent in {os.path.abspath(BUILD), base_directory()}:
        for pattern in ("trilith-system-*", "lab-test"):
            for path in glob.glob(os.path.join(glob.escape(parent), pattern)):
                succeeds("chown", "-R", "--from=0", owner, path)
