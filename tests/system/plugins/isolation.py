"""Runs the files that need root or namespaces in a pytest process of their own.

A process can neither become root nor leave a user namespace. So a child runs the selected tests of
such a file and writes their reports to a file, and the parent publishes these reports as its own.
"""

import collections
import contextlib
import functools
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from lib import needs, reaper
from lib.namespaces import hide_installation, run
from plugins.environment import OWNER
from plugins.selection import needs_of, tier_of

TEST_SECONDS_MAX = 1200  # the time after which a test of the first two tiers counts as hung
STOP_SECONDS_MAX = 60  # the time that an interrupted child has for its cleanup
# Only these variables are passed to sudo, because they appear in its log and in the process list.
PASSED_ON = re.compile(r"builddir|PATH|LD_PRELOAD|(TRILITH|TL|LAB)_\w+|\w+SAN_OPTIONS")


def pytest_addoption(parser):
    parser.addoption("--reports-to", help="internal: the file for the reports of a child process")


def pytest_configure(config):
    role = Child(config) if config.getoption("reports_to") else Parent(config)
    config.pluginmanager.register(role)


def has_private_network(items):
    return any(item.get_closest_marker("private_network") for item in items)


def launcher_for(items):
    """Returns the command prefix that gives these tests their privileges and namespaces. It is
    empty if they need none, or if the machine refuses; the check of the needs then skips them."""
    file_needs = {need for item in items for need in needs_of(item)}
    wants_root = any(map(needs.wants_root, file_needs))
    prefix = []
    if wants_root and os.geteuid() != 0:
        variables = [
            f"{name}={os.environ[name]}" for name in filter(PASSED_ON.fullmatch, os.environ)
        ]
        prefix += ["sudo", "-n", "env", *variables, f"{OWNER}={os.getuid()}:{os.getgid()}"]

    if has_private_network(items):
        if needs.missing_programs("ip", "mount"):
            return []
        prefix += [*needs.NAMESPACES, *(() if wants_root else needs.USER_NAMESPACE)]
    elif "loop" in file_needs:
        prefix += ["unshare", "--mount", "--propagation", "private"]
    return prefix if prefix and needs.succeeds(*prefix, "true") else []


def limit_time(item):
    """Gives a test its time limit, unless the user has chosen a limit or a longer run."""
    option = item.config.option
    if tier_of(item) < 3 and option.timeout is None and not option.set and not option.measure:
        item.add_marker(pytest.mark.timeout(TEST_SECONDS_MAX))


class Child:
    def __init__(self, config):
        self.config = config

    def pytest_collection_finish(self, session):
        if has_private_network(session.items):
            hide_installation()
            run("ip", "link", "set", "lo", "up")
        for item in session.items:
            limit_time(item)

    def pytest_runtest_logreport(self, report):
        data = self.config.hook.pytest_report_to_serializable(config=self.config, report=report)
        with open(self.config.getoption("reports_to"), "a") as file:
            print(json.dumps(data), file=file)


class Parent:
    def __init__(self, config):
        self.config = config
        self.items = collections.defaultdict(list)  # the selected tests of each file
        self.reports = collections.defaultdict(list)  # the reports of children, by the test's id
        self.launcher = functools.cache(lambda path: launcher_for(self.items[path]))

    def pytest_collection_finish(self, session):
        for item in session.items:
            self.items[item.path].append(item)

    @pytest.hookimpl(specname="pytest_runtest_protocol", hookwrapper=True, tryfirst=True)
    def pytest_limit_local_test(self, item):
        if not self.launcher(item.path):
            limit_time(item)
        else:
            item.add_marker(pytest.mark.timeout(0))  # The child limits each of its tests.
        yield

    def pytest_runtest_setup(self, item):
        # Such a test would otherwise change the machine's own network.
        if has_private_network([item]):
            pytest.skip("namespaces are not permitted")

    def pytest_runtest_protocol(self, item, nextitem):
        if not self.launcher(item.path):
            return None
        if item.nodeid not in self.reports:
            is_separate = item.get_closest_marker("own_process")
            self.run_child(item.path, [item] if is_separate else self.items[item.path])

        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        for report in self.reports[item.nodeid]:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)

        # The last local test has left open what it shares with this test, such as their folder.
        # pytest 8 refuses to begin a test of another folder before that is closed.
        item.session._setupstate.teardown_exact(nextitem)
        return True

    def child_command(self, path, items, reports_path):
        option = self.config.option
        command = [*self.launcher(path), sys.executable, "-B", "-m", "pytest", "--no-summary"]
        command += ["--no-header", "-p", "no:cacheprovider", f"--reports-to={reports_path}"]
        command += [f"--capture={option.capture}", f"--tb={option.tbstyle}", "--tier=all"]
        command += [f"--verbosity={option.verbose}", f"--seed={option.seed}"]
        command += [f"--maxfail={option.maxfail or 0}", *(f"--set={text}" for text in option.set)]
        command += [f"--{name}" for name in ("measure", "showlocals") if getattr(option, name)]
        if option.timeout is not None:
            command.append(f"--timeout={option.timeout}")
        return command + [f"{self.config.rootpath}/{item.nodeid}" for item in items]

    def run_child(self, path, items):
        with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile() as log:
            reports_path = Path(directory, "reports")
            reports_path.touch()
            is_captured = self.config.option.capture != "no"
            command = self.child_command(path, items, reports_path)
            code = supervise(command, log if is_captured else None)

            for line in reports_path.read_text().splitlines():
                report = self.decode(line)
                self.reports[report.nodeid].append(report)
            log.seek(0)
            output = log.read().decode(errors="replace")

        # A test that the child has not finished must not disappear from the results.
        message = f"the process of {path.name} exited with {code} before this test ended\n{output}"
        for item in items:
            reports = self.reports[item.nodeid]
            if not any(report.when == "teardown" for report in reports):
                failure = pytest.TestReport(
                    item.nodeid, item.location, {}, "failed", message, "call"
                )
                reports.append(failure)

    def decode(self, line):
        data = json.loads(line)
        if isinstance(data["longrepr"], list):  # The reason for a skip must be a tuple.
            data["longrepr"] = tuple(data["longrepr"])
        return self.config.hook.pytest_report_from_serializable(config=self.config, data=data)


def supervise(command, output):
    """Runs a child, and returns its exit code. The child has a process group of its own, so that
    Ctrl-C interrupts it only once, and not again during its cleanup."""
    process = subprocess.Popen(
        command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, preexec_fn=os.setpgrp
    )
    reaper.watch_process(process.pid, signal.SIGTERM)
    try:
        return process.wait()
    finally:
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(STOP_SECONDS_MAX)
        process.kill()
