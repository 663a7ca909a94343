#!/usr/bin/env python3
"""Checks the limits that depend on the machine: times, rates and elections under load.

A system test asserts what must hold on any machine. It passes its measurements to at_most() and
at_least() of tests/system/lib/limits.py, which print a figure that is beyond its limit but do not
fail the test. `make check-timing` runs this file on a quiet machine: it runs the tests of MEASURING
one after the other, collects their figures, and prints a table with a verdict for each.
"""

import argparse
import glob
import json
import os
import re
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import ROOT
from lib.limits import FIGURES

# These names in MEASURING are programs in this folder. Any other NAME is test_NAME.py, for pytest.
PROGRAMS = ("links", "scale_cost")

# The tests to measure, with arguments that make them run long enough for meaningful percentiles.
MEASURING = (
    ("basic_failures", "-k", "restarted_follower"),
    ("benchmark", "--tier", "3"),
    ("failover", "--set", "tries=20"),
    ("handover", "--set", "tries=20"),
    ("hostile", "--set", "seconds=10"),
    ("security_hostile", "-k", "floods or unread_responses"),
    ("loop_latency", "--set", "seconds=20"),
    ("large_restart", "--set", "rows=1000000"),
    ("snapshot", "--set", "rows=400000", "--set", "kills=0"),
    ("slow_flush", "--tier", "all", "--set", "seconds=30"),
    ("log_verify", "--set", "entries=200000", "--set", "log_retain=1GiB"),
    ("log_archive", "--tier", "3", "-k", "speed"),
    ("compat_causal", "-k", "not strict", "--set", "rounds=5", "--set", "seconds=2"),
    ("dns_names",),
    ("compat_kvs", "-k", "not strict"),
    ("compat_key_value_store", "-k", "not strict"),
    ("shards",),
    ("resharding_older_apis",),
    ("resharding", "--set=kills=15"),
    ("resharding", "--tier=3"),
    ("space",),
    ("upgrade",),
    ("scale", "-k", "lost_zone", "--set=shards=24", "--set=spares=0")
    + ("--set=idle=30", "--set=replace_after=10"),
    ("scale_cost",),
    ("distant_zones", "--tier=3"),
    ("links", "--rates", "20,100", "--delays", "0,1"),
)


def command_for(test):
    if test in PROGRAMS:
        return [f"{ROOT}/bench/{test}.py"]
    [path] = glob.glob(f"{glob.escape(ROOT)}/tests/system/*/test_{test}.py")
    return ["/usr/bin/python3", "-m", "pytest", "--measure", path]


def measure(test, arguments, path):
    """Runs a system test that records its measurements in the file `path`. Returns an error
    description, or None."""
    command = [*command_for(test), *arguments]
    began = time.monotonic()
    done = subprocess.run(
        command,
        env={**os.environ, FIGURES: path},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    print(f"{test}: {time.monotonic() - began:.0f} s", flush=True)
    for reason in re.findall(r"(?m)^SKIPPED \[\d+\] .*?: (.*)", done.stdout):
        print(f"{test}: skipped: {reason}", flush=True)
    if done.returncode == 0:
        return None
    print(done.stdout[-4000:])
    return f"{' '.join(command)} ended with {done.returncode}"


def print_table(figures):
    print("| figure | measured | limit | verdict |\n|---|---|---|---|")
    for name, value, limit, unit, is_within in figures:
        print(f"| {name} | {value:.4g}{unit} | {limit} | {'within' if is_within else 'BEYOND'} |")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", type=lambda text: text.split(","), help="names of tests")
    parser.add_argument(
        "--report",
        action="store_true",
        help="fail only if a test fails, not for a figure beyond its limit",
    )
    args = parser.parse_args()
    path = os.path.abspath("figures.jsonl")
    open(path, "w").close()
    failed = [
        measure(test, arguments, path)
        for test, *arguments in MEASURING
        if args.only is None or test in args.only
    ]
    failed = [text for text in failed if text is not None]
    with open(path) as file:
        figures = [json.loads(line) for line in file]
    os.unlink(path)
    print_table(figures)
    beyond = sum(not is_within for *_, is_within in figures)
    print(
        f"{len(figures)} figures, {beyond} beyond their limits"
        + "".join(f"\n{text}" for text in failed)
    )
    sys.exit(1 if (beyond and not args.report) or failed or not figures else 0)


if __name__ == "__main__":
    main()
