#!/usr/bin/env python3
"""Compares times and rates of this build with those of the previous release.

The figures are a selection of those that tests pass to tests/system/lib/limits.py. Each test runs
several times for both sides in turns, so that a slow machine slows both alike. The sides differ
only in trilithd and trilith. "Times and rates" in bench/README.md explains the verdicts, and how
likely a fault is to be found that does not show in every run.
"""

import argparse
import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import BUILD, ROOT, program
from lib.limits import FIGURES
from lib.old_version import PREVIOUS_RELEASE, PROGRAMS, build_old

ROUNDS = (
    6  # With an odd number, the median misses every other fault that shows in half of the runs.
)
TOLERANCE = 0.3  # the share of the previous release's median by which a figure may be worse
PYTEST = ["/usr/bin/python3", "-m", "pytest", "-q", "--measure", "--no-skips", "--tier=1,2,3"]


class Run(NamedTuple):
    """A command, and those of its figures that are judged."""

    path: str  # a file of system tests, or a program
    arguments: str
    floors: dict[str, float]  # the noise floor of each figure, in the figure's unit

    @property
    def is_pytest(self) -> bool:
        return self.path.startswith("tests/")

    @property
    def command(self) -> list[str]:
        return [*(PYTEST if self.is_pytest else []), self.path, *shlex.split(self.arguments)]


RUNS = {
    "failover": Run(
        "tests/system/replication/test_failover.py",
        "-k 'killed_leader or paused_leader'",
        {
            "kill -9 of the leader: 95 % of the outages": 0.15,
            "SIGSTOP of the leader: until another leads": 0.15,
        },
    ),
    "handover": Run(
        "tests/system/replication/test_handover.py",
        "-k 'transfers_under_load or flushes_hang'",
        {
            "planned transfers: median of the slowest writes": 10,
            "planned transfers: slowest write": 50,
            "the leader's flushes hang: until another leads": 0.15,
        },
    ),
    "turns": Run(
        "tests/system/api/test_loop_latency.py",
        "-k 'txn or put or mixed' --set seconds=2",
        {
            "requests of kind txn: CPU time of a turn, p99.9": 1,
            "requests of kind put: CPU time of a turn, p99.9": 1,
            "requests of kind mixed: CPU time of a turn, p99.9": 0.5,
        },
    ),
    "restart": Run(
        "tests/system/storage/test_large_restart.py",
        "--set rows=100000",
        {"restart of all three with 100000 rows: until they are ready": 0.3},
    ),
    "watches": Run(
        "tests/system/api/test_watches.py",
        "-k keys_expire_after",
        {"the delay of an expiry": 0.1},
    ),
    "snapshot": Run(
        "tests/system/replication/test_snapshot.py",
        "-k catches_up_under_load",
        {"writes/s during a snapshot, of those before and after": 5},
    ),
    "slow-disk": Run(
        "tests/system/storage/test_slow_flush.py",
        "-k follower --set seconds=3",
        {
            "follower's table flushes slowly: puts of 64 KiB a second": 30,
            "follower's table flushes slowly: until all are equal": 2.5,  # one delayed flush
        },
    ),
    "shards": Run(
        "tests/system/sharding/test_shards.py",
        "-k 'nodes_are_killed or idle_tablets' --set kills=0",
        {
            "three shards of two nodes, one node dead: until every tablet has taken a write": 0.3,
            "a node with 24 idle tablets: its share of a core": 0.5,
            "a node with 24 idle tablets: its memory": 0.5,
        },
    ),
    "resharding": Run(
        "tests/system/sharding/test_resharding_older_apis.py",
        "-k 'keys_stay_readable and string'",
        {
            "six nodes with two shards: from the last start until all are ready": 0.5,
            "two shards: the slowest of 600 writes": 30,
            "seven nodes, two shards: until there are three": 0.5,
        },
    ),
    "links": Run(
        "bench/links.py",
        "--rates 100 --delays 0 --load-seconds 1",
        {"100 Mbit/s, 3 nodes: a write after a death, beyond what the link needs": 0.3},
    ),
}


class Limit(NamedTuple):
    """The absolute limit that a test gives a figure."""

    value: float
    unit: str
    is_upper: bool

    def excess(self, value: float, reference: float) -> float:
        """Returns by how much a value is worse than the reference. A better value is negative."""
        return value - reference if self.is_upper else reference - value

    def allows(self, value: float) -> bool:
        return self.excess(value, self.value) <= 0


class Figure(NamedTuple):
    """The samples of a figure, one for each round."""

    limit: Limit
    floor: float
    current: list[float]
    previous: list[float]

    def median(self, samples: Sequence[float]) -> float:
        """Returns the median. Of two middle values, that is the worse one."""
        return sorted(samples, reverse=not self.limit.is_upper)[len(samples) // 2]

    def fault(self) -> str | None:
        """Returns the reason for which the figure fails, or None."""
        current, previous = self.median(self.current), self.median(self.previous)
        loss = self.limit.excess(current, previous)
        if loss > self.floor + TOLERANCE * abs(previous):
            return "WORSE"
        if loss > self.floor and self.limit.allows(previous) and not self.limit.allows(current):
            return "BEYOND"
        return None

    def has_passed_early(self, rounds: int) -> bool:
        """Returns whether more than half of the rounds are done, and none was clearly worse. The
        remaining samples of this build could then not make its median fail."""
        singles = (self._replace(current=[sample]) for sample in self.current)
        return len(self.current) > rounds // 2 and not any(single.fault() for single in singles)


class RunError(Exception):
    """A command has failed, or has not reported one of its figures."""


def link_side(name: str, programs: str) -> Path:
    """Returns a build directory with the PROGRAMS of `programs`, and this build's test helpers."""
    directory = Path(BUILD, "timing", name)
    directory.mkdir(parents=True, exist_ok=True)
    targets = [Path(programs, file).absolute() for file in PROGRAMS]
    targets += [Path(program(file)) for file in ("trilith-bench", "tests")]
    for target in targets:
        link = directory / target.name
        link.unlink(missing_ok=True)
        link.symlink_to(target)
    return directory


def run_once(run: Run, side: Path) -> dict[str, tuple[float, Limit]]:
    """Returns the figures of a run, with the worst value of each that is reported repeatedly."""
    path = side / "figures.jsonl"
    path.write_text("")
    done = subprocess.run(
        run.command,
        cwd=ROOT,
        env={**os.environ, "builddir": str(side), FIGURES: str(path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    command = f"builddir={side} {shlex.join(run.command)}"
    if done.returncode != 0:
        print(done.stdout)
        raise RunError(f"{command} ended with {done.returncode}")

    worst: dict[str, tuple[float, Limit]] = {}
    for line in map(json.loads, path.read_text().splitlines()):
        name, value = line["name"], line["value"]
        limit = Limit(line["limit"], line["unit"], line["is_upper"])
        if name not in worst or limit.excess(value, worst[name][0]) > 0:
            worst[name] = value, limit
    if missing := [name for name in run.floors if name not in worst]:
        raise RunError(f"{command} has not reported: {'; '.join(missing)}")
    return {name: worst[name] for name in run.floors}


def measure(run: Run, current: Path, previous: Path, rounds: int) -> dict[str, Figure]:
    """Runs the sides in the order A-B, B-A, ..., so that a drift of the machine favors neither."""
    figures: dict[str, Figure] = {}
    for number in range(rounds):
        for side in (previous, current) if number % 2 else (current, previous):
            for name, (value, limit) in run_once(run, side).items():
                figure = figures.setdefault(name, Figure(limit, run.floors[name], [], []))
                (figure.current if side == current else figure.previous).append(value)
        if all(figure.has_passed_early(rounds) for figure in figures.values()):
            break
    return figures


def print_table(figures: dict[str, Figure]) -> None:
    print("| figure | this build | previous release | limit | verdict |\n|---|---|---|---|---|")
    for name, figure in figures.items():
        limit = figure.limit
        sides = " | ".join(
            f"{figure.median(samples):.3g}{limit.unit} ({min(samples):.3g} to {max(samples):.3g})"
            for samples in (figure.current, figure.previous)
        )
        bound = f"at {'most' if limit.is_upper else 'least'} {limit.value:g}{limit.unit}"
        passed = "ok" if limit.allows(figure.median(figure.current)) else "ok, beyond the limit"
        print(f"| {name} | {sides} | {bound} | {figure.fault() or passed} |")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only", type=lambda text: text.split(","), default=list(RUNS), help=",".join(RUNS)
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS, help=f"default: {ROUNDS}")
    parser.add_argument(
        "--previous",
        metavar="DIRECTORY",
        help="the programs to compare with, instead of a build of the previous release",
    )
    parser.add_argument(
        "--report", action="store_true", help="fail only if a test fails, not for a verdict"
    )
    args = parser.parse_args()

    if unknown := [name for name in args.only if name not in RUNS]:
        parser.error(f"--only: unknown: {', '.join(unknown)}; the runs are {', '.join(RUNS)}")
    if args.rounds < 1:
        parser.error("--rounds must be at least 1")
    if args.previous and not all(Path(args.previous, name).is_file() for name in PROGRAMS):
        parser.error(f"--previous: {args.previous} must contain {' and '.join(PROGRAMS)}")
    return args


def main() -> int:
    args = parse_arguments()
    current = link_side("new", BUILD)
    previous = link_side("old", args.previous or build_old(PREVIOUS_RELEASE, is_optimized=True))

    figures: dict[str, Figure] = {}
    errors = []
    for name in args.only:
        began = time.monotonic()
        try:
            figures |= measure(RUNS[name], current, previous, args.rounds)
        except RunError as error:
            errors.append(f"{name}: {error}")
        print(f"{name}: {time.monotonic() - began:.0f} s", flush=True)

    print_table(figures)
    faults = sum(figure.fault() is not None for figure in figures.values())
    print(f"{len(figures)} figures, {faults} failed", *errors, sep="\n")
    return int(bool(errors or (faults and not args.report)))


if __name__ == "__main__":
    sys.exit(main())
