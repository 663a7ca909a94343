#!/usr/bin/env python3
"""Measures `etcdctl snapshot save`, and what it costs the writers.

The sides are those of compare.py, and are measured one after another. Each gets about 1 GB of keys.
The leader then serves snapshots, first at rest, and then one after another while 64 connections
put random keys. The times are medians, and include etcdctl's flush of the file. "memory" is how
far the leader's anonymous memory grows during the snapshots at rest.

Run it from the build directory, or with builddir set. etcdctl must be in PATH.
"""

import argparse
import json
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "tests/system"))
from compare import LOOPBACK, Etcd, Trilith, ask, end, make_side
from lib.cluster import base_directory, program
from lib.etcdctl import client_environment

Side = Trilith | Etcd
MIB = 1 << 20


def anonymous_bytes(pid: int) -> int:
    found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) * 1024 if found else 0


def save(side: Side, path: Path) -> tuple[float, int]:
    """Saves a snapshot. Returns its seconds, and the largest growth of a server's memory."""
    command = ["etcdctl", "--endpoints", side.leader()]
    if isinstance(side, Trilith) and (keys := side.cluster.keys):
        command += ["--cacert", keys.ca_file, "--user", f"root:{keys.root}"]
    path.unlink(missing_ok=True)
    before, growth = {pid: anonymous_bytes(pid) for pid in side.pids()}, 0

    began = time.monotonic()
    with subprocess.Popen(
        [*command, "snapshot", "save", path],
        env=client_environment(),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as client:
        while client.poll() is None:
            growth = max(growth, *(anonymous_bytes(pid) - old for pid, old in before.items()))
            time.sleep(0.02)
    assert client.returncode == 0, client.args
    return time.monotonic() - began, growth


def write(side: Side, load: list[str], path: Path | None) -> tuple[str, list[float]]:
    """Runs the writers, during snapshots if there is a path. Returns their figures, and the
    seconds of the snapshots that have ended before the writers."""
    command = [program("trilith-bench"), "--targets", side.leader(), "--family", side.family]
    seconds = []
    with subprocess.Popen([*command, *side.options, *load], stdout=subprocess.PIPE) as writers:
        while path and writers.poll() is None:
            seconds.append(save(side, path)[0])
        result = json.loads(writers.communicate()[0])
    assert result["failed"] == 0, result
    side.settle()
    return f"{result['ops_per_s']:,.0f}/s, p99 {result['p99_us'] / 1000:.0f} ms", seconds[:-1]


def measure(side: Side, options: argparse.Namespace, path: Path) -> dict[str, str]:
    size = ["--keys", str(options.keys), "--value-bytes", str(options.value_bytes)]
    ask([side], "--fill", *size)
    terms = side.terms()

    at_rest = [save(side, path) for _ in range(options.rounds)]
    row = {
        "file": f"{path.stat().st_size / 1e9:.2f} GB",
        "at rest": f"{statistics.median(seconds for seconds, _ in at_rest):.1f} s",
        "memory": f"{max(growth for _, growth in at_rest) / MIB:.0f} MiB",
    }
    load = [*size, "--seconds", str(options.seconds)]
    row["puts alone"], _ = write(side, load, None)
    row["puts meanwhile"], times = write(side, load, path)
    row["under writes"] = f"{statistics.median(times):.1f} s" if times else "longer than the load"
    row["elections"] = str(sum(side.terms().values()) - sum(terms.values()))
    return row


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", default=["etcd", "grpc", "secured"])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--value-bytes", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3, help="the snapshots at rest")
    parser.add_argument("--seconds", type=int, default=30, help="the duration of each load")
    options = parser.parse_args()
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, end)  # This also stops the servers.

    for name in options.sides:
        side = make_side(LOOPBACK, name)
        try:
            side.start()
            with tempfile.TemporaryDirectory(dir=base_directory()) as directory:
                row = measure(side, options, Path(directory, "snapshot.db"))
        finally:
            side.stop()
        print(f"{name}: " + "; ".join(f"{title} {text}" for title, text in row.items()), flush=True)


if __name__ == "__main__":
    main()
