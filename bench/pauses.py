#!/usr/bin/env python3
"""Counts elections and failed writes, and times failovers, while nodes pause or are lost.

Each case starts three new nodes for each side, and the sides go through it at the same time. Each
node has one client, which writes 20 keys a second, waits up to 10 s for each, and never retries.

  lost          ten times, the leader falls silent for good, as if its machine had lost its power
  lost-patient  the same, but all nodes have been frozen for a second before
  killed        ten times, the leader's process is killed
  leader        the leader is frozen ten times, for 0.4 to 1.3 s
  all           all nodes are frozen five times, for 0.5 to 4 s
  quota         each node may use 6 ms of CPU time a second; needs root
  busy          the nodes run at the lowest priority, beside eight busy processes for each core

A failover lasts until another node has executed a write. The first three cases have no other
clients. The sides are written as for compare.py; the default is trilith and etcd.
"""

import argparse
import concurrent.futures
import contextlib
import http.client
import os
import signal
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import compare
from lib import reaper
from lib.cluster import wait_for
from lib.cpu_quota import cpu_quota

FAILOVERS_COUNT = 10
WRITE_INTERVAL_S = 0.05
WRITE_TIMEOUT_S = 10
QUOTA_US, PERIOD_US = 6_000, 1_000_000
BUSY_PER_CORE = 8


class Trial:
    """One side in one case, with the figures that were measured."""

    def __init__(self, side: Any, seconds: int) -> None:
        self.side, self.seconds = side, seconds
        self.failovers_s: list[float] = []
        self.writes: list[tuple[bool, float]] = []  # the success and the seconds of each write

    def put(self, address: str, timeout_s: float) -> bool:
        with contextlib.closing(http.client.HTTPConnection(address, timeout=timeout_s)) as client:
            try:
                if self.side.family == "etcd":
                    client.request("POST", "/v3/kv/put", '{"key": "aw==", "value": "dg=="}')
                else:
                    client.request("PUT", "/v1/kv/k", "v")
                return client.getresponse().status < 300
            except (OSError, http.client.HTTPException):
                return False

    def term(self) -> int:
        """Returns the term of the group that has the keys."""
        terms: dict[int, int] = self.side.terms()
        return terms[max(terms)]

    def leader(self) -> int:
        wait_for(self.side.leader, 30, "a leader")
        addresses: list[str] = self.side.addresses
        return addresses.index(self.side.leader())

    def freeze(self, pids: list[int], length_s: float) -> None:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(length_s)
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
        time.sleep(2)

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        done = threading.Event()

        def write(address: str) -> None:
            while not done.wait(WRITE_INTERVAL_S):
                began = time.monotonic()
                self.writes.append((self.put(address, WRITE_TIMEOUT_S), time.monotonic() - began))

        with concurrent.futures.ThreadPoolExecutor(3) as executor:
            writers = [executor.submit(write, address) for address in self.side.addresses]
            try:
                yield
            finally:
                done.set()
        for writer in writers:
            writer.result()


def fail_over(trial: Trial, how: signal.Signals, is_frozen_first: bool = False) -> None:
    for _ in range(FAILOVERS_COUNT):
        if is_frozen_first:
            trial.freeze(trial.side.pids(), 1)
        leader = trial.leader()
        survivor = trial.side.addresses[leader - 1]
        trial.side.processes[leader].send_signal(how)
        began = time.monotonic()
        while not trial.put(survivor, 0.05):
            if time.monotonic() - began > 30:
                raise SystemExit("pauses.py: no write was executed for 30 s")
            time.sleep(0.005)
        trial.failovers_s.append(time.monotonic() - began)

        trial.side.restart(leader)
        wait_for(lambda: all(trial.put(each, 1) for each in trial.side.addresses), 60, "a restart")
        time.sleep(1)


def freeze_leader(trial: Trial) -> None:
    with trial.writing():
        for tenths in range(4, 14):
            trial.freeze([trial.side.pids()[trial.leader()]], tenths / 10)


def freeze_all(trial: Trial) -> None:
    with trial.writing():
        for length_s in 0.5, 1, 2, 3, 4:
            trial.freeze(trial.side.pids(), length_s)


def under_quota(trial: Trial) -> None:
    with contextlib.ExitStack() as stack:
        for pid in trial.side.pids():
            stack.enter_context(cpu_quota(pid, QUOTA_US, PERIOD_US))
        with trial.writing():
            time.sleep(trial.seconds)


def at_low_priority(trial: Trial) -> None:
    for pid in trial.side.pids():
        for thread in os.listdir(f"/proc/{pid}/task"):
            os.setpriority(os.PRIO_PROCESS, int(thread), 19)
    with trial.writing():
        time.sleep(trial.seconds)


CASES: dict[str, Callable[[Trial], None]] = {
    "lost": lambda trial: fail_over(trial, signal.SIGSTOP),
    "lost-patient": lambda trial: fail_over(trial, signal.SIGSTOP, is_frozen_first=True),
    "killed": lambda trial: fail_over(trial, signal.SIGKILL),
    "leader": freeze_leader,
    "all": freeze_all,
    "quota": under_quota,
    "busy": at_low_priority,
}


def keep_cores_busy(stack: contextlib.ExitStack) -> None:
    for _ in range(BUSY_PER_CORE * len(os.sched_getaffinity(0))):
        process = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
        reaper.watch_process(process.pid)
        stack.callback(process.kill)


def describe(trial: Trial) -> str:
    """Returns the last three cells of the trial's row."""
    if trial.failovers_s:
        median_s, longest_s = statistics.median(trial.failovers_s), max(trial.failovers_s)
        return f"| | {median_s:.2f} s, at most {longest_s:.2f} s"
    failed_count = sum(not is_done for is_done, _ in trial.writes)
    slowest_s = max(seconds for _, seconds in trial.writes)
    return f"{failed_count} of {len(trial.writes)} | {slowest_s:.1f} s |"


def measure(case: str, names: list[str], seconds: int) -> None:
    with contextlib.ExitStack() as stack:
        trials = [Trial(compare.make_side(compare.LOOPBACK, name), seconds) for name in names]
        for trial in trials:
            stack.callback(trial.side.stop)
            trial.side.start()
        time.sleep(2)
        terms = [trial.term() for trial in trials]

        with contextlib.ExitStack() as load:
            if case == "busy":
                keep_cores_busy(load)
            with concurrent.futures.ThreadPoolExecutor(len(trials)) as executor:
                list(executor.map(CASES[case], trials))

        for name, trial, term in zip(names, trials, terms, strict=True):
            print(f"| {case} | {name} | {trial.term() - term} | {describe(trial)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE", default=["trilith", "etcd"])
    parser.add_argument("--cases", default=",".join(CASES), help="the cases to run (all)")
    parser.add_argument("--seconds", type=int, default=60, help="the length of quota and busy (60)")
    args = parser.parse_args()
    cases = args.cases.split(",")
    if unknown := set(cases) - set(CASES):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")

    # A signal must also stop the servers that this script has started.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, compare.end)

    print(f"| case | side | elections | failed writes | slowest write | failover |\n{'|---' * 6}|")
    for case in cases:
        measure(case, args.sides, args.seconds)


if __name__ == "__main__":
    main()
