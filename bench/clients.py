#!/usr/bin/python3
"""Prints the CPU time of etcd and its usual client, divided by that of Trilith and its client.

Each time includes the client and three servers, without what the servers use when they are idle.
The rivals are etcdctl, python3-etcd3 for both interfaces of Python, npm's etcd3, and etcd's
gateway for C and for plain HTTP. All libraries are compared with the gateway's locks.

Run it from the build directory, or with builddir set, after `make bench/client_drivers/driver`.
The rows with the system's CAs need root. The column of the static command line is blank unless
`scripts/build-archive amd64` has run.
"""

import argparse
import base64
import contextlib
import dataclasses
import functools
import os
import random
import shutil
import signal
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
import compare
from client_drivers.plain import Gateway
from client_drivers.runners import CommandLine, Driver, Runner, Target, Task, process_cpu_s
from lib import npm
from lib.cluster import ROOT, base_directory, program
from lib.needs import require
from lib.secured import Certificate

DRIVERS = Path(ROOT, "bench/client_drivers")
STATIC_PROGRAM = Path(ROOT, "build-static/amd64/build/trilith")
SYSTEM_CAS = Path("/etc/ssl/certs")
SMALL_BYTES, LARGE_BYTES = 100, 1_000_000
TXN_KEYS_MAX = 125  # etcd allows 128.
WATCHED_REVISIONS = 10_000
LOADERS = 16
IDLE_S = 2
COLUMNS = {
    "cli": "command line",
    "static": "the same, static",
    "python": "Python, blocking",
    "asyncio": "Python, asyncio",
    "javascript": "JavaScript",
    "c": "C",
    "http": "plain HTTP",
}
# The columns that lack an operation. etcdctl cannot end a watch after a number of events.
BLANKS = {
    "copy": ("c", "http"),
    "transact": ("cli", "static", "c", "http"),
    "watch": ("cli", "static"),
}


@dataclasses.dataclass(frozen=True)
class Row:
    title: str
    operation: str
    count: int = 1  # the number of keys, events or acquisitions in one operation
    value_bytes: int = SMALL_BYTES
    trust: str = ""  # with TLS, the source of the CA: "file" or "system"
    is_long: bool = False  # true if one operation takes so long that it needs no warm-up

    @property
    def key(self) -> str:
        """The key or the prefix. Rows that read the same amount share their data."""
        if self.operation in ("scan", "copy"):
            return f"bench/{self.count}x{self.value_bytes}/"
        return f"bench/{self.operation}{self.count}/"


ROWS = {
    "get": Row("get", "get"),
    "get-tls": Row("get with TLS", "get", trust="file"),
    "connect-tls": Row("a new client's get with TLS", "connect", trust="file"),
    "connect-system": Row("the same with the system's CAs", "connect", trust="system"),
    "put": Row("put", "put"),
    "scan-5k": Row("scan of 5,000 keys", "scan", 5000),
    "scan-50k": Row("scan of 50,000 keys", "scan", 50_000),
    "scan-500k": Row("scan of 500,000 keys", "scan", 500_000, is_long=True),
    "large-10": Row("scan of ten values of 1 MB", "scan", 10, LARGE_BYTES),
    "large-100": Row("scan of 100 values of 1 MB", "scan", 100, LARGE_BYTES, is_long=True),
    "copy-50k": Row("export, or a mirror's first load, of 50,000 keys", "copy", 50_000),
    "copy-500k": Row("the same of 500,000 keys", "copy", 500_000, is_long=True),
    "transact": Row("`transact` of one key", "transact"),
    "watch-10k": Row("a watch catches up 10,000 events", "watch", 10_000),
    "watch-100k": Row(
        "the same with 100,000 events, ten in a revision", "watch", 100_000, is_long=True
    ),
    "lock": Row("a lock with 10 waiters", "lock", 30),
}


class SecuredEtcd(compare.Etcd):
    scheme = "https"

    def __init__(self, directory: Path) -> None:
        self.ca = Certificate(directory, "etcd-ca")
        self.tls = ssl.create_default_context(cafile=self.ca.file)
        server = Certificate(directory, "etcd", self.ca, hosts=("127.0.0.1", "DNS:localhost"))
        options = ["--cert-file", server.file, "--key-file", server.key_file, "--peer-auto-tls"]
        super().__init__(None, options)


class Side:
    """A running database, and the clients that have been started for it."""

    def __init__(self, servers: compare.Trilith | compare.Etcd, target: Target) -> None:
        self.servers, self.target = servers, target
        self.runners: dict[tuple[str, str], Runner] = {}
        self.filled: dict[str, int] = {}  # the revision before the first write of each row's keys
        self.idle_share = 0.0

    def cpu_s(self) -> float:
        return sum(map(process_cpu_s, self.servers.pids()))

    def fill(self, row: Row) -> None:
        """Writes the keys that the row reads. Small values are text, and large ones are binary."""
        if row.key in self.filled or row.operation == "lock":
            return
        is_range = row.operation in ("scan", "copy", "watch")
        keys = [f"{row.key}{i:07}" for i in range(row.count)] if is_range else [row.key]
        size = min(TXN_KEYS_MAX, LARGE_BYTES // row.value_bytes)
        if row.operation == "watch":
            size = row.count // WATCHED_REVISIONS

        def load(number: int) -> int:
            draw = random.Random(number).randbytes
            revisions = [sys.maxsize]
            with contextlib.closing(Gateway(self.target)) as gateway:
                for start in range(number * size, len(keys), LOADERS * size):
                    value = draw(row.value_bytes)
                    if row.value_bytes == SMALL_BYTES:
                        value = base64.b64encode(value)[:SMALL_BYTES]
                    revisions.append(gateway.put_all(keys[start : start + size], value))
            return min(revisions)

        with ThreadPoolExecutor(LOADERS) as pool:
            self.filled[row.key] = min(pool.map(load, range(LOADERS))) - 1

    def task(self, row: Row, repeats: int) -> Task:
        return Task(row.operation, repeats, row.key, row.count, self.filled.get(row.key, 0))

    def measure(self, runner: Runner, row: Row, repeats: int) -> tuple[float, float]:
        """Returns the CPU seconds of the client and of the servers for one operation."""
        task = self.task(row, repeats)
        began, client, servers = time.monotonic(), runner.cpu_s(), self.cpu_s()
        count = runner.run(task)
        client, servers = runner.cpu_s() - client, self.cpu_s() - servers
        assert count == repeats * row.count, (self.target.name, task, count)
        idle = self.idle_share * (time.monotonic() - began)
        return client / repeats, max(0, servers - idle) / repeats


class Bench:
    """The databases and clients of one run, which end when `cleanup` is closed."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        self.cleanup = cleanup
        self.dir = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=base_directory())))
        self.pairs: dict[bool, list[Side]] = {}

    def sides(self, row: Row) -> list[Side]:
        """Returns etcd and Trilith, with or without TLS, and starts them at their first use."""
        is_secured = bool(row.trust)
        if is_secured not in self.pairs:
            self.pairs[is_secured] = [self.start_etcd(is_secured), self.start_trilith(is_secured)]
        return self.pairs[is_secured]

    def start_etcd(self, is_secured: bool) -> Side:
        etcd = SecuredEtcd(self.dir) if is_secured else compare.Etcd(None, [])
        self.cleanup.callback(etcd.stop)
        etcd.start()
        ca = etcd.ca.file if isinstance(etcd, SecuredEtcd) else ""
        return Side(etcd, Target("etcd", f"{etcd.scheme}://{etcd.leader()}", ca))

    def start_trilith(self, is_secured: bool) -> Side:
        trilith = compare.Trilith(None, [], secured=is_secured)
        self.cleanup.callback(trilith.stop)
        trilith.start()
        address, keys = trilith.leader(), trilith.cluster.keys
        if keys:
            return Side(
                trilith, Target("trilith", f"https://{address}", keys.ca_file, trilith.token_file)
            )
        return Side(trilith, Target("trilith", f"http://{address}"))

    def prepare(self, rows: list[Row]) -> None:
        """Writes the data, waits for its flush, and measures the CPU time of the idle servers."""
        for row in rows:
            for side in self.sides(row):
                if row.operation != "watch":
                    side.fill(row)
        sides = [side for pair in self.pairs.values() for side in pair]
        for side in sides:
            side.servers.settle()
        before = [side.cpu_s() for side in sides]
        time.sleep(IDLE_S)
        for side, cpu_s in zip(sides, before, strict=True):
            side.idle_share = (side.cpu_s() - cpu_s) / IDLE_S

    @functools.cached_property
    def javascript(self) -> list[str]:
        """The command of the driver for JavaScript, in a project with both libraries."""
        npm.install_library(self.dir)
        etcd3 = npm.install(npm.ETCD3) / "etcd3"
        (self.dir / "node_modules/etcd3").symlink_to(etcd3)
        return ["node", "--use-openssl-ca", shutil.copy(DRIVERS / "driver.ts", self.dir)]

    def as_system_ca(self, target: Target) -> list[str]:
        """Returns a wrapper in whose mount namespace the target's CA is among the system's."""
        require(str(SYSTEM_CAS))
        certs = Path(tempfile.mkdtemp(dir=self.dir))
        shutil.copytree(SYSTEM_CAS, certs, dirs_exist_ok=True, ignore_dangling_symlinks=True)
        with open(certs / "ca-certificates.crt", "a") as bundle:
            bundle.write(Path(target.ca).read_text())
        command = "openssl", "x509", "-hash", "-noout", "-in", target.ca
        shutil.copy(target.ca, certs / f"{subprocess.check_output(command, text=True).strip()}.0")
        script = f'mount --bind "$0" {SYSTEM_CAS} && exec "$@"'
        return ["unshare", "--mount", "sh", "-c", script, str(certs)]

    def runner(self, side: Side, column: str, trust: str) -> Runner:
        """Returns a client of the side, which later rows use too."""
        if (column, trust) in side.runners:
            return side.runners[column, trust]
        target, wrapper = side.target, []
        if trust == "system":
            target, wrapper = dataclasses.replace(target, ca=""), self.as_system_ca(target)
        runner: Runner
        if column in ("cli", "static"):
            own = program("trilith") if column == "cli" else str(STATIC_PROGRAM)
            path = compare.installed("etcdctl", None) if target.name == "etcd" else own
            runner = CommandLine(target, wrapper, path)
        elif column == "javascript":
            runner = Driver(target, [*wrapper, *self.javascript])
        elif column == "c":
            runner = Driver(target, [*wrapper, program("bench/client_drivers/driver")])
        else:
            command = [sys.executable, "-B", "-m", "client_drivers.driver", column]
            runner = Driver(target, [*wrapper, *command], f"{ROOT}/bench:{ROOT}/clients/python")
        self.cleanup.callback(runner.close)
        side.runners[column, trust] = runner
        return runner

    def rounds(self, row: Row, column: str, seconds: float) -> Iterator[list[tuple[float, float]]]:
        """Yields the times of both sides for each round, in which they do the same work. Until a
        round takes `seconds` on the slower side, the repeats grow, and the clients warm up."""
        sides = self.sides(row)
        for side in sides:
            # Events are written last, because a watch also has to skip all later changes.
            side.fill(row)
        runners = [self.runner(side, column, row.trust) for side in sides]
        for side, runner in zip(sides, runners, strict=True):
            runner.run(side.task(row, 0))
        repeats, is_warm = 1, False
        while True:
            times, longest_s = [], 0.0
            for side, runner in zip(sides, runners, strict=True):
                began = time.monotonic()
                times.append(side.measure(runner, row, repeats))
                longest_s = max(longest_s, time.monotonic() - began)
            if is_warm or row.is_long:
                yield times
            is_warm = is_warm or longest_s >= seconds / 2
            if not is_warm:
                repeats = min(8 * repeats, int(repeats * seconds / longest_s))

    def cell(self, row: Row, column: str, args: argparse.Namespace) -> str:
        is_missing = column == "static" and not STATIC_PROGRAM.exists()
        if is_missing or column in BLANKS.get(row.operation, ()):
            return ""
        rounds, deadline = [], time.monotonic() + 2 * args.rounds * args.seconds
        for times in self.rounds(row, column, args.seconds):
            rounds.append(times)
            if len(rounds) == args.rounds or time.monotonic() > deadline:
                break
        ratio = statistics.median(sum(etcd) / sum(ours) for etcd, ours in rounds)
        text = f"**{ratio:.1f}**" if round(ratio, 1) < 1 else f"{ratio:.1f}"
        if not args.times:
            return text
        etcd, ours = (
            " + ".join(milliseconds(statistics.median(part)) for part in zip(*side, strict=True))
            for side in zip(*rounds, strict=True)
        )
        return f"{text} ({etcd} / {ours})"


def milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:.{0 if seconds >= 0.1 else 1 if seconds >= 0.001 else 3}f}"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    for option, names in ("--rows", list(ROWS)), ("--columns", list(COLUMNS)):
        text = f"some of {', '.join(names)} (default: all)"
        parser.add_argument(
            option, nargs="+", choices=names, default=names, metavar="NAME", help=text
        )
    parser.add_argument(
        "--times",
        action="store_true",
        help="add the milliseconds of an operation, as (etcd's client + servers / ours + servers)",
    )
    parser.add_argument(
        "--rounds", type=int, default=3, help="the rounds of a cell, or fewer if they are long (3)"
    )
    parser.add_argument("--seconds", type=float, default=0.3, help="a side's time in a round (0.3)")
    args = parser.parse_args()
    if args.rounds < 1 or args.seconds <= 0:
        parser.error("--rounds and --seconds must be positive")
    return args


def main() -> None:
    args = parse_arguments()
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: sys.exit("clients.py: ended by a signal"))
    rows = [ROWS[name] for name in args.rows]

    with contextlib.ExitStack() as cleanup:
        bench = Bench(cleanup)
        bench.prepare(rows)
        print(f"| | {' | '.join(COLUMNS[column] for column in args.columns)} |")
        print(f"{'|---' * (1 + len(args.columns))}|", flush=True)
        for row in rows:
            cells = (bench.cell(row, column, args) for column in args.columns)
            print(f"| {row.title} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
