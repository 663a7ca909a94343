#!/usr/bin/env python3
"""Measures `trilith sync` and `trilith mirror` with files of 256 bytes.

Each column is a cluster of three nodes without shards, or one of two shards with three nodes each
and a prefix with or without a {tag}.
A cell has the median time of the rounds, and the largest peak memory of one command.

A sync has one changed file. The time of a reload begins when one key's write is sent, and ends when
the command of the last mirror runs. All mirrors share this machine with the nodes, so the cell also
has the nodes' CPU time for each mirror.

With --hosts, it measures rollouts instead: 20 files go to mirrors in three waves of 1, 9 and 90
per cent of the hosts. The time is that of `sync --wait`. With --rest, the hosts then only renew
their reports, and the cell has what the busiest node writes to its files in a day.

Run it from the build directory, or with builddir set.
"""

import argparse
import contextlib
import os
import re
import resource
import select
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import Cluster, cpu_us, program
from lib.mirrors import LAYOUTS, commit

VALUE_BYTES = 256
SILENCE_S_MAX = 600
ROLLOUT_FILES = 20
RENEWAL_S = 20  # hosts renew their reports at the multiples of this time
CHANGED = "0/0"  # the name of the first file


def fill(cluster: Cluster, prefix: str, files: int) -> Path:
    """Creates a directory with 100 files in each folder, syncs it, and returns its path."""
    source = Path(cluster.dir, f"source-{files}")
    for number in range(files):
        path = source / str(number // 100) / str(number)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(str(number).ljust(VALUE_BYTES))
    sync(cluster, source, prefix, "--in-steps")
    return source


def sync(cluster: Cluster, source: Path, prefix: str, *words: str) -> tuple[float, int]:
    """Runs a sync, and returns its seconds and its peak memory in KiB."""
    command = ["/usr/bin/time", "-f", "%M", program("trilith"), "-e", cluster.view]
    command += ["sync", str(source), prefix, "--yes", *words]
    began = time.monotonic()
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return time.monotonic() - began, int(done.stderr.split()[-1])


def format_cell(seconds: list[float], peaks_kib: list[int]) -> str:
    return f"{statistics.median(seconds) * 1000:,.0f} ms, {max(peaks_kib) / 1024:,.0f} MiB"


def measure_sync(cluster: Cluster, source: Path, prefix: str, rounds: int) -> str:
    results = []
    for number in range(rounds):
        (source / CHANGED).write_text(f"sync {number}".ljust(VALUE_BYTES))
        results.append(sync(cluster, source, prefix))
    return format_cell([seconds for seconds, _ in results], [peak for _, peak in results])


@contextlib.contextmanager
def run_mirrors(
    cluster: Cluster, prefix: str, count: int, output: int, has_waves: bool = False
) -> Iterator[list[int]]:
    """Runs mirrors whose command prints the time to `output`, and yields their process ids."""
    addresses = [node.address for node in cluster.nodes]
    with contextlib.ExitStack() as stack:
        # Real hosts do not share the nodes' disk, whose speed would dominate a rollout.
        place = "/dev/shm" if has_waves else cluster.dir
        parent = stack.enter_context(tempfile.TemporaryDirectory(dir=place))
        pids = []
        for number in range(count):
            first = number % len(addresses)
            endpoints = ",".join(addresses[first:] + addresses[:first])
            command = [program("trilith"), "-e", endpoints, "--timeout", f"{SILENCE_S_MAX}s"]
            command += ["mirror", prefix, f"{parent}/{number}", "--follow"]
            if has_waves:
                command += ["--wave", str(1 + (number >= count / 100) + (number >= count / 10))]
            command += ["--", "date", "+%s.%N"]
            process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=output)
            stack.enter_context(process)
            stack.callback(process.kill)
            pids.append(process.pid)
        yield pids


def await_reloads(output: int, count: int) -> float:
    """Waits for a number of commands, and returns the time of the last. Prints other messages."""
    times: list[float] = []
    while len(times) < count:
        assert select.select([output], [], [], SILENCE_S_MAX)[0], "a mirror does not reload"
        for line in os.read(output, 1 << 20).decode().splitlines():
            if re.fullmatch(r"\d+\.\d+", line):
                times.append(float(line))
            else:
                print(line, file=sys.stderr)
    return max(times)


def await_rest(pids: list[int]) -> None:
    """Waits until the mirrors have removed their old generations, and are watching again."""
    previous, used = -1e9, cpu_us(pids)
    while used - previous > 50_000:
        time.sleep(0.5)
        previous, used = used, cpu_us(pids)
    time.sleep(0.3)


def peak_kib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0])


def measure_reload(cluster: Cluster, prefix: str, mirrors: int, rounds: int) -> str:
    nodes = [node.process.pid for node in cluster.nodes]
    seconds, costs_us = [], []
    ours, theirs = os.pipe()
    with run_mirrors(cluster, prefix, mirrors, theirs) as pids:
        await_reloads(ours, mirrors)
        await_rest(pids)
        for _ in range(rounds):
            used_us, began = cpu_us(nodes), time.time()
            commit(cluster, prefix, {CHANGED: str(began).ljust(VALUE_BYTES)})
            seconds.append(await_reloads(ours, mirrors) - began)
            costs_us.append((cpu_us(nodes) - used_us) / mirrors)
            await_rest(pids)
        cell = format_cell(seconds, [peak_kib(pid) for pid in pids])
    os.close(ours)
    os.close(theirs)
    return f"{cell}; nodes {statistics.median(costs_us) / 1000:,.1f} ms"


def written_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().split("\nwrite_bytes:")[1].split()[0])


def measure_rest(nodes: list[int], periods: int) -> str:
    """Measures whole periods of renewals, from the middle between two of them."""
    time.sleep(RENEWAL_S - (time.time() + RENEWAL_S / 2) % RENEWAL_S)
    before, used_us = [written_bytes(pid) for pid in nodes], cpu_us(nodes)
    seconds = periods * RENEWAL_S
    time.sleep(seconds)
    most = max(written_bytes(pid) - first for pid, first in zip(nodes, before, strict=True))
    cost_ms = (cpu_us(nodes) - used_us) / 1000 / seconds
    return f"{most / seconds * 86400 / 1e9:,.2f} GB a day; nodes {cost_ms:,.1f} ms a second"


def measure_rollout(layout: str, hosts: int, args: argparse.Namespace) -> dict[str, str]:
    prefix = LAYOUTS[layout][1]
    ours, theirs = os.pipe()
    with make_cluster(layout) as cluster:
        nodes = [node.process.pid for node in cluster.nodes]
        source = fill(cluster, prefix, ROLLOUT_FILES)
        with run_mirrors(cluster, prefix, hosts, theirs, has_waves=True):
            await_reloads(ours, hosts)
            sync(cluster, source, prefix, "--wait")
            seconds, costs_us = [], []
            for number in range(args.rounds):
                (source / CHANGED).write_text(f"rollout {number}".ljust(VALUE_BYTES))
                used_us = cpu_us(nodes)
                seconds.append(sync(cluster, source, prefix, "--wait")[0])
                costs_us.append(cpu_us(nodes) - used_us)
                await_reloads(ours, hosts)
            cells = {
                f"rollout, {hosts:,} hosts": f"{statistics.median(seconds):,.1f} s; "
                f"nodes {statistics.median(costs_us) / 1000:,.0f} ms"
            }
            if args.rest:
                cells[f"reports, {hosts:,} hosts"] = measure_rest(nodes, args.rest)
    os.close(ours)
    os.close(theirs)
    return cells


def make_cluster(layout: str) -> Cluster:
    return Cluster(6, ["--shards", "2"]) if LAYOUTS[layout][0] else Cluster(3)


def measure(layout: str, args: argparse.Namespace) -> dict[str, str]:
    if args.hosts:
        tables = [measure_rollout(layout, hosts, args) for hosts in args.hosts]
        return {name: cell for table in tables for name, cell in table.items()}

    root = LAYOUTS[layout][1]
    syncs, reloads = {}, {}
    with make_cluster(layout) as cluster:
        for files in args.files:
            prefix = f"{root}{files}/"
            source = fill(cluster, prefix, files)
            syncs[f"sync, {files:,} files"] = measure_sync(cluster, source, prefix, args.rounds)
            for mirrors in args.mirrors if files == args.files[0] else [1]:
                name = f"reload, {files:,} files, {mirrors:,} mirror{'s' * (mirrors > 1)}"
                reloads[name] = measure_reload(cluster, prefix, mirrors, args.rounds)
    return syncs | reloads


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--files", type=int, nargs="+", default=[100, 10_000, 100_000])
    parser.add_argument(
        "--mirrors",
        type=int,
        nargs="+",
        default=[1, 100, 1000],
        help="the numbers of mirrors for the first number of files; the others get one mirror",
    )
    parser.add_argument("--hosts", type=int, nargs="+", help="the sizes of rollouts")
    parser.add_argument(
        "--rest", type=int, default=0, help="the periods of 20 s for which reports are measured"
    )
    parser.add_argument("--layouts", nargs="+", choices=list(LAYOUTS), default=list(LAYOUTS))
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()

    # The nodes inherit this limit, and need a connection for each mirror.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))

    columns = [measure(layout, args) for layout in args.layouts]
    print(f"| | {' | '.join(args.layouts)} |\n{'|---' * (1 + len(columns))}|")
    for name in columns[0]:
        print(f"| {name} | {' | '.join(column[name] for column in columns)} |")


if __name__ == "__main__":
    main()
