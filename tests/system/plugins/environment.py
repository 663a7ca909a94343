"""Prepares the environment of each test as its markers say, and cleans up after each file."""

import os
import signal
import subprocess
import tempfile

import pytest

from lib import needs, reaper
from lib.cluster import BUILD, FAST_RCLONE, ROOT, TIMING, release_ports
from lib.server_process import check_exits
from plugins.selection import marker_value, needs_of

LONG_ELECTION_TIMEOUT = "1s"
MEMORY_GIB = 6  # the free space in /dev/shm that the data of all concurrent tests needs
CHOSEN_DIRECTORY = os.environ.get("TRILITH_TEST_DIR")
KEEPS_DATA = "TRILITH_TEST_KEEP" in os.environ
OWNER = "TRILITH_TEST_OWNER"  # the variable with the UID:GID of the user who called sudo
WORKSPACE = pytest.StashKey()


def pytest_addoption(parser):
    parser.addoption(
        "--measure",
        action="store_true",
        help="print figures; use the default election timeout and a real disk",
    )


def pytest_configure():
    os.environ["PATH"] += f":/usr/sbin:/sbin:{ROOT}/build-tools/bin"
    os.environ.update(builddir=BUILD, srcdir=ROOT, **FAST_RCLONE)
    os.environ.setdefault(
        "LSAN_OPTIONS", f"suppressions={ROOT}/tests/lib/lsan.supp:print_suppressions=0"
    )

    # Each of these signals must let the fixtures stop their nodes.
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)


class Workspace:
    """The data directories of a file's tests, and the state of the process before those tests."""

    def __init__(self):
        self.variables, self.working_directory = dict(os.environ), os.getcwd()
        self.directories = {}  # by their parents

    def directory_in(self, parent):
        if parent not in self.directories:
            path = tempfile.mkdtemp(prefix="trilith-", dir=os.path.abspath(parent))
            os.chmod(path, 0o755)  # Some tests start programs as another user.
            self.directories[parent] = path
            reaper.watch_directory(path, KEEPS_DATA)
        return self.directories[parent]

    def close(self):
        os.environ.clear()
        os.environ.update(self.variables)
        os.chdir(self.working_directory)

        for path in self.directories.values():
            reaper.clean_directory(path, KEEPS_DATA)
            if KEEPS_DATA:
                print(f"kept: {path}")
        release_ports()

        # A test that ran under sudo must leave no file that the user cannot delete.
        if OWNER in os.environ:
            paths = [*self.directories.values(), f"{BUILD}/lab-test"]
            subprocess.run(["chown", "-fR", "--from=0", os.environ[OWNER], *paths], check=False)


def data_parent(test_needs, is_measuring):
    """Returns the place of a test's data. A disk that many nodes share can stall for seconds, so
    the data is in memory unless the test needs a disk, or its times are of interest."""
    if CHOSEN_DIRECTORY:
        return CHOSEN_DIRECTORY
    if "memory" in test_needs:
        return needs.MEMORY_DIRECTORY
    prefers_disk = "disk" in test_needs or (is_measuring and "loop" not in test_needs)
    return BUILD if prefers_disk or needs.check_memory(MEMORY_GIB) else needs.MEMORY_DIRECTORY


def set_variable(name, value):
    """Sets an environment variable, or removes it if the value is false."""
    os.environ.pop(name, None)
    if value:
        os.environ[name] = value


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    """Runs before all fixtures, so that a cluster that tests share has their environment too."""
    test_needs, is_measuring = needs_of(item), item.config.getoption("measure")
    timing = marker_value(item, "timing", "long")
    assert timing in ("long", "default", "strict")
    workspace = item.config.stash.setdefault(WORKSPACE, Workspace())

    set_variable("TRILITH_TEST_DIR", CHOSEN_DIRECTORY)  # The check for a disk reads the variable.
    if reasons := needs.obstacles(test_needs):
        pytest.skip(reasons)

    is_long = timing == "long" and not is_measuring
    set_variable("TRILITH_TEST_DIR", workspace.directory_in(data_parent(test_needs, is_measuring)))
    set_variable("TRILITH_ALLOW_ANY_FS", "disk" not in test_needs and "yes")
    set_variable("TRILITH_ELECTION_TIMEOUT", is_long and LONG_ELECTION_TIMEOUT)
    os.environ.update({TIMING: timing, "PYTHONDONTWRITEBYTECODE": "1"})


@pytest.hookimpl(trylast=True)
def pytest_runtest_call():
    """Fails the test during which a node has ended, also if several tests share the cluster."""
    __tracebackhide__ = True
    check_exits()


@pytest.hookimpl(specname="pytest_runtest_teardown", trylast=True)
def pytest_check_exits_after_teardown():
    __tracebackhide__ = True
    check_exits()


def close_workspace(config):
    if WORKSPACE in config.stash:
        config.stash[WORKSPACE].close()
        del config.stash[WORKSPACE]


@pytest.hookimpl(hookwrapper=True, trylast=True)
def pytest_runtest_teardown(item, nextitem):
    yield
    if nextitem is None or nextitem.path != item.path:
        close_workspace(item.config)


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session):
    """Cleans up after an interruption."""
    close_workspace(session.config)
