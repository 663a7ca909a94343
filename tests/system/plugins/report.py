"""Adds the nodes' logs and the seed to a failure, and shows the figures of the tests that pass."""

import collections
import glob
import re

import pytest

from plugins.environment import WORKSPACE

LOG_LINES = 30
SKIPPED = 77  # the exit code that Automake and tests/run count as a skip
FIGURE = re.compile(r"(?m)^(?:[a-z][a-z0-9_]+|beyond the limit of a quiet machine): .*")


def pytest_addoption(parser):
    parser.addoption(
        "--results", metavar="FILE", help="append a line for each test, as tests/run does"
    )
    parser.addoption("--no-skips", action="store_true", help="exit with 77 if a test is skipped")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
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
    """Keeps a make target, and thus a release, from passing without its tests."""
    if session.config.getoption("no_skips") and session.exitstatus == pytest.ExitCode.OK:
        if session.config.pluginmanager.get_plugin("terminalreporter").stats.get("skipped"):
            session.exitstatus = SKIPPED


def pytest_terminal_summary(terminalreporter, config):
    if hasattr(config, "workerinput"):  # The main process has the reports of all workers.
        return
    stats = collections.defaultdict(list, terminalreporter.stats)

    # The report of a teardown has all output of its test.
    for report in sorted(stats[""], key=lambda report: report.fspath):
        if getattr(report, "when", None) == "teardown":
            for line in FIGURE.findall(report.capstdout):
                terminalreporter.write_line(line)

    if path := config.getoption("results"):
        with open(path, "a") as results:
            results.writelines(f"ok {report.nodeid}\n" for report in stats["passed"])
            for report in stats["failed"] + stats["error"]:
                print("FAIL", report.nodeid, file=results)
            for report in stats["skipped"]:
                reason = report.longrepr[2].removeprefix("Skipped: ")
                print(f"SKIP {report.nodeid}: {reason}", file=results)
