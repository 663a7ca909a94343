#!/usr/bin/env python3
"""Checks the limits that depend on the machine: times, rates and elections under load.

A system test asserts what must hold on any machine. It passes its measurements to at_most() and
at_least() of tests/system/lib/limits.py, which print a figure that is beyond its limit but do not
fail the test. `scripts/test bench-timing` runs this file on a quiet machine: it runs the tests that
have such figures one after the other, and prints a table with a verdict for each figure. The sizes
are those of tests/runner/suites.py.

Even a quiet virtual machine is slow at times, whereas slow code is slow every time. A test is
therefore run up to three times, until each of its figures has been within its limit once.
"""

import argparse
import collections
import json
import os
import re
import subprocess
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/runner"))
from lib.cluster import BUILD
from lib.limits import FIGURES
from suites import ROOT, STEPS, SYSTEM_FILES, pytest

ATTEMPTS = 3


def measuring_commands():
    """Yields the name and the shell command of each run that reports figures."""
    for name, path in SYSTEM_FILES.items():
        if re.search(r"\bat_(most|least)\(", (ROOT / path).read_text()):
            large = STEPS.get(f"large-{name}")
            sizes = re.findall(r"--set \S+", large.command) if large else []
            yield name, pytest(name, " ".join(["--tier 1,2,3 --measure", *sizes]))
    for name in ("archive", "scale"):
        yield name, STEPS[f"bench-{name}"].command
    yield "links", "bench/links.py --rates 20,100 --delays 0,1"


def measure(test, command, path):
    """Runs a command that records its measurements in the file `path`. Returns an error
    description, or None."""
    began = time.monotonic()
    done = subprocess.run(
        ["bash", "-ec", command],
        cwd=ROOT,
        env={**os.environ, "builddir": BUILD, FIGURES: path},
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
    print(done.stdout)
    return f"{command} ended with {done.returncode}"


def measure_until_within(test, command, path):
    """Returns the figures of a command, and an error description or None."""
    figures = {}  # by the name, and the number of earlier figures with that name
    for _ in range(ATTEMPTS):
        open(path, "w").close()
        error = measure(test, command, path)
        counts = collections.Counter()
        with open(path) as file:
            for figure in map(json.loads, file):
                key = figure[0], counts[figure[0]]
                counts[figure[0]] += 1
                if key not in figures or not figures[key][-1]:
                    figures[key] = figure
        os.unlink(path)
        beyond = [name for name, *_, is_within in figures.values() if not is_within]
        if error is not None or not beyond:
            break
        print(f"{test}: beyond: {'; '.join(beyond)}", flush=True)
    return list(figures.values()), error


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
    path = os.path.join(BUILD, "figures.jsonl")
    results = [
        measure_until_within(test, command, path)
        for test, command in measuring_commands()
        if args.only is None or test in args.only
    ]
    figures = [figure for measured, _ in results for figure in measured]
    failed = [error for _, error in results if error is not None]
    print_table(figures)
    beyond = sum(not is_within for *_, is_within in figures)
    print(
        f"{len(figures)} figures, {beyond} beyond their limits"
        + "".join(f"\n{text}" for text in failed)
    )
    sys.exit(1 if (beyond and not args.report) or failed or not figures else 0)


if __name__ == "__main__":
    main()
