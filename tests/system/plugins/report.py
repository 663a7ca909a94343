"""Adds the nodes' logs and the seed to a failure, records results and costs, and shows figures."""

import collections
import glob
import json
import os
import re

import pytest

from plugins.environment import WORKSPACE

LOG_LINES = 30
CPU_SECONDS = pytest.StashKey()  # the CPU time of this process and its children at the last report
SKIPPED = 77  # the exit code that Automake counts as a skip
FIGURE = re.compile(r"(?m)^(?:[a-z][a-z0-9_]+|beyond the limit of a quiet machine): .*")


def pytest_addoption(parser):
    parser.addoption("--results", metavar="FILE", help="append the result and cost of each test")
    parser.addoption("--no-skips", action="store_true", help="exit with 77 if a test is skipped")


def pytest_configure(config):
    # The main process gets the reports of all workers.
    if config.getoption("results") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(ResultsFile(config.getoption("results")))


def skip_reason(report):
    if hasattr(report, "wasxfail"):
        return "the test is marked as failing"
    return report.longrepr[2].removeprefix("Skipped: ")


class ResultsFile:
    """Writes a line for each test, with the fields of Result in tests/runner/step.py."""

    def __init__(self, path):
        self.path, self.reports = path, collections.defaultdict(list)

    def pytest_runtest_logreport(self, report):
        self.reports[report.nodeid].append(report)

    def pytest_runtest_logfinish(self, nodeid):
        reports = self.reports.pop(nodeid)
        result = {
            "name": nodeid,
            "verdict": "ok",
            "seconds": sum(report.duration for report in reports),
            "cpu_seconds": sum(getattr(report, "cpu_seconds", 0) for report in reports),
        }
        if any(report.failed for report in reports):
            result.update(verdict="FAIL")
        elif reasons := [skip_reason(report) for report in reports if report.skipped]:
            result.update(verdict="SKIP", reason=reasons[0])
        with open(self.path, "a") as file:
            print(json.dumps(result), file=file)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item):
    item.config.stash[CPU_SECONDS] = sum(os.times()[:4])
    yield


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()

    # The CPU time of a child counts when the child has ended, so only the sum of a file is exact.
    used = sum(os.times()[:4])
    report.cpu_seconds = used - item.config.stash[CPU_SECONDS]
    item.config.stash[CPU_SECONDS] = used

    if not report.failed or WORKSPACE not in item.config.stash:
        return

    # The clusters of fixtures still exist. A cluster of a `with` block has printed its own logs.
    for directory in item.config.stash[WORKSPACE].directories.values():
        for path in sorted(glob.glob(f"{glob.escape(directory)}/*/*.log")):
            with open(path, errors="replace") as log:
                report.sections.append((path, "".join(collections.deque(log, LOG_LINES))))

    if "seed" in item.fixturenames:
        report.sections.append(("seed", f"Repeat with --seed {item.config.getoption('seed')}"))


def pytest_sessionfinish(session):
    """Keeps `make check` from passing without its tests."""
    if session.config.getoption("no_skips") and session.exitstatus == pytest.ExitCode.OK:
        if session.config.pluginmanager.get_plugin("terminalreporter").stats.get("skipped"):
            session.exitstatus = SKIPPED


def pytest_terminal_summary(terminalreporter, config):
    if hasattr(config, "workerinput") or not config.getoption("measure"):
        return

    # The report of a teardown has all output of its test.
    for report in sorted(terminalreporter.stats.get("", []), key=lambda report: report.fspath):
        if getattr(report, "when", None) == "teardown":
            for line in FIGURE.findall(report.capstdout):
                terminalreporter.write_line(line)
