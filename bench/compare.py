#!/usr/bin/env python3
"""Runs the same load against several local databases in turn, and prints medians and ratios.

A side is a database to measure, written KIND[@PATH][,OPTION...]. The options are passed to its
server. With --shards, each shard has the nodes of its kind. Ratios are to the first side.
  trilith[@BUILD]   three nodes, puts in sessions; BUILD is the build directory of another version
                    (default: this build)
  keyed[@BUILD]     the same, with a new Idempotency-Key for each put instead of sessions
  keyless[@BUILD]   the same, without Idempotency-Key
  versioned         the same as trilith, with a rule that keeps 20 versions of each key
  single[@BUILD]    one node: HTTP and log without replication
  secured[@BUILD]   three nodes with a secret: TLS on both ports, and a stored token
  grpc[@BUILD]      three nodes, accessed with the same gRPC client as etcd
  etcd[@PROGRAM]    three nodes, accessed through gRPC
  redis[@PROGRAM]   one server that flushes each write before it responds (appendfsync always)
Without sides: trilith, single, grpc, and etcd and redis if they are installed.

A load is put or get and a number of connections to the leader: put64, get64, put1. follower-get64
goes to a follower instead. put64@2000 has a fixed rate of 2,000 requests a second, and its
latencies count from the scheduled times. The sides grpc and etcd also have the loads count (of all
keys), page (the first 10 rows, with that count) and batch (a transaction of 100 random keys, which
needs --value-bytes 128 or less).

All servers run all the time, and one side is under load at a time. Reads are linearizable. "CPU" is
the processor time of all processes of a side for one request, in us: it depends less on the rest of
the machine than the rate does. "leader" is the part of that time in the main thread of Trilith's
leader, or in all threads of etcd's leader or of Redis.

With --disk, each node has a disk with limits of IOPS and bandwidth, which needs root. A second table
then shows the I/O of a node, and the failed requests and new terms of all rounds.
  container         the limits are those of the process's cgroup on the machine's disk
  volume            a loop device without a write cache, with smooth limits and 0.7 ms of latency

Run it from the build directory, or with builddir set. Data is below TRILITH_TEST_DIR (the build
directory).

etcd: scripts/install-packages --all, or conda-forge's package etcd. Redis: apt-get install
redis-server.
"""

import argparse
import contextlib
import functools
import itertools
import json
import os
import random
import re
import shutil
import signal
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib import reaper, volumes
from lib.cluster import ROOT, Cluster, Node, base_directory, cpu_us, free_ports, program, wait_for
from lib.disk import enter as enter_private_mounts
from lib.distance import DistantNetwork
from lib.namespaces import enter
from lib.needs import require

# scripts/install-packages --all extracts etcd to this directory.
os.environ["PATH"] += os.pathsep + os.path.join(ROOT, "build-tools", "bin")

LOADS, DISTANT_LOADS = "put64,get64,put1", "follower-get1,get64,follower-get64"
LOAD_PATTERN = (
    r"(?P<follower>follower-)?(?P<mode>put|get|count|page|batch)"
    r"(?P<connections>[1-9]\d*)(@(?P<rate>[1-9]\d*))?"
)
SLICE_S = 0.025
INSTALL = {
    "etcd": "scripts/install-packages --all, or conda-forge's package etcd",
    "redis-server": "apt-get install redis-server",
}


def installed(name, path):
    found = shutil.which(path or name)
    if found is None:
        raise SystemExit(f"compare.py: there is no {path or name}: {INSTALL[name]}")
    return found


class Machines:
    """The three hosts that the nodes of every database run on: loopback, or namespaces with a round
    trip between them. `disk_kind` is a key of volumes.DISKS, or None for the machine's own disk."""

    def __init__(self, round_trip_ms, disk_kind=None, pins_files=True):
        self.disk_kind, self.cleanup = disk_kind, contextlib.ExitStack()
        self.pins_files = pins_files  # true to lock the files on such disks into the page cache
        if disk_kind:
            require(*volumes.DISKS[disk_kind].needs)
            enter_private_mounts()
        self.election_timeout_ms = max(1000, 10 * round_trip_ms) if round_trip_ms else None
        self.hosts, self.wrappers = ["127.0.0.1"] * 3, [[]] * 3
        if round_trip_ms:
            require("namespaces", "tun")
            enter()
            self.network = DistantNetwork(3, round_trip_ms)  # The network ends with this process.
            self.hosts = self.network.hosts
            self.wrappers = [self.network.inside(i) for i in range(3)]

    def new_disks(self, count):
        """Returns disks that can be limited, and that exist until `cleanup` is closed."""
        if not self.disk_kind:
            return []
        kind = volumes.DISKS[self.disk_kind]
        disks = [self.cleanup.enter_context(kind(base_directory())) for _ in range(count)]
        if self.pins_files:
            self.cleanup.enter_context(volumes.kept_in_cache([disk.dir for disk in disks]))
        return disks


LOOPBACK = Machines(0)


class PlacedCluster(Cluster):
    def __init__(self, machines, count, options, secured):
        self.machines = machines
        env = machines.election_timeout_ms and {
            "TRILITH_ELECTION_TIMEOUT": f"{machines.election_timeout_ms}ms"
        }
        super().__init__(count, options, env, start=False, secured=secured)

    def make_nodes(self, count):
        hosts = itertools.cycle(self.machines.hosts)
        nodes = [Node(self, port, host) for port, host in zip(free_ports(count), hosts)]
        for node, wrapper in zip(nodes, itertools.cycle(self.machines.wrappers)):
            node.wrapper = wrapper
        return nodes


def shards_of(options):
    """Returns the number of shards that these options of trilithd ask for."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("--shards", type=int, default=1)
    return parser.parse_known_args(options)[0].shards


def main_thread_cpu_us(pid: int) -> float:
    with open(f"/proc/{pid}/task/{pid}/schedstat") as file:
        return int(file.read().split()[0]) / 1000


class Trilith:
    family = "kv"

    options = ()  # additional options for trilith-bench

    # One thread serves all requests of a node, so that thread limits the rate on a large machine.
    serving_cpu_us = staticmethod(main_thread_cpu_us)

    def __init__(self, build, options, machines=LOOPBACK, count=3, secured=False):
        self.shards = shards_of(options)
        count *= self.shards
        self.disks = machines.new_disks(count)
        self.cluster = PlacedCluster(machines, count, options, secured)
        for node, disk in zip(self.cluster.nodes, self.disks):
            volumes.place(node, disk)
        for node in self.cluster.nodes:
            node.program = os.path.join(build, "trilithd") if build else node.program
            if not os.path.exists(node.program):
                raise SystemExit(f"compare.py: {node.program} is not built")

    def start(self, aged=None):
        """Starts the nodes. `aged` is the number of keys and the size of values of aged tables."""
        if aged:
            volumes.start_aged(self.cluster, *aged)
        else:
            volumes.start_all(self.cluster)
        if self.cluster.keys:
            self.token_file = os.path.join(self.cluster.dir, "bench.token")
            with open(self.token_file, "w") as file:
                body = json.dumps({"name": "bench", "write": ["bench/"]})
                file.write(
                    self.cluster.leader().request("POST", "/v1/tokens", body).json()["token"]
                )
            self.options += ("--token-file", self.token_file, "--ca", self.cluster.keys.ca_file)

    def leader(self):
        """Several shards have no common leader, so any node stands in for it."""
        return self.addresses[0] if self.shards > 1 else self.cluster.leader().address

    @property
    def addresses(self):
        return [node.address for node in self.cluster.nodes]

    def pids(self):
        return [node.process.pid for node in self.cluster.nodes if node.process]

    def terms(self):
        return volumes.terms(self.cluster.nodes)

    @property
    def processes(self) -> list[subprocess.Popen]:
        return [node.process for node in self.cluster.nodes]

    def restart(self, number: int) -> None:
        # Node.kill() would first let a frozen node go on, which its peers take for a pause.
        self.processes[number].send_signal(signal.SIGKILL)
        self.cluster.nodes[number].wait()
        self.cluster.nodes[number].start()

    def settle(self):
        """Waits until the nodes have flushed their tables, so that the flush does not slow down the
        next measurement."""
        self.cluster.wait_flushed()

    def stop(self):
        self.cluster.__exit__(None, None, None)


class Versioned(Trilith):
    def start(self, aged: tuple[int, int] | None = None) -> None:
        super().start(aged)
        response = self.cluster.leader().request("PUT", "/v1/version-rules?prefix=&count=20")
        assert response.status == 200, response


class Keyed(Trilith):
    options = ("--idempotency", "key")


class Keyless(Trilith):
    options = ("--idempotency", "none")


class Grpc(Trilith):
    family = "etcd"


class Other:
    """The base class for etcd and Redis: server processes that each have their own directory and
    are stopped together."""

    options = ()

    @staticmethod
    def serving_cpu_us(pid: int) -> float:
        return cpu_us([pid])

    def __init__(self, disks):
        self.disks = disks
        base = os.environ.get("TRILITH_TEST_DIR", os.environ.get("builddir", "."))
        self.dir = tempfile.mkdtemp(prefix=f"{self.family}-", dir=os.path.abspath(base))
        self.processes = []

    def directory(self, number):
        return self.disks[number].dir if self.disks else self.dir

    def wrapper(self, number):
        return self.disks[number].wrapper if self.disks else []

    def run(self, command):
        self.processes.append(
            subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        )
        reaper.watch_process(self.processes[-1].pid)

    def pids(self):
        return [p.pid for p in self.processes]

    def restart(self, number: int) -> None:
        old = self.processes[number]
        old.kill()
        old.wait()
        self.run(old.args)
        self.processes[number] = self.processes.pop()

    def settle(self):
        """Does nothing, because etcd and Redis have no deferred work to wait for."""

    def stop(self):
        for p in self.processes:
            p.terminate()
        for p in self.processes:
            p.wait()
        shutil.rmtree(self.dir, ignore_errors=True)


class Etcd(Other):
    family = "etcd"

    scheme = "http"  # the scheme of the URLs for clients and for peers
    tls: ssl.SSLContext | None = None

    def __init__(self, path, options, machines=LOOPBACK):
        self.machines, self.program = machines, installed("etcd", path)
        self.server_options = options
        if timeout_ms := machines.election_timeout_ms:
            self.server_options = ["--election-timeout", str(timeout_ms), *options]
        super().__init__(machines.new_disks(3))

    def start(self):
        self.ports = free_ports(3)
        peers = [f"{host}:{port}" for host, port in zip(self.machines.hosts, free_ports(3))]
        members = ",".join(f"n{i}={self.scheme}://{peer}" for i, peer in enumerate(peers))
        for i in range(3):
            client, peer = f"{self.scheme}://{self.addresses[i]}", f"{self.scheme}://{peers[i]}"
            command = [self.program, "--name", f"n{i}", "--data-dir", f"{self.directory(i)}/n{i}"]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--initial-cluster", members, "--log-level", "error"]
            # The history is never compacted, so large values would reach the default quota.
            command += ["--quota-backend-bytes", str(8 << 30)]
            self.run([*self.wrapper(i), *self.machines.wrappers[i], *command, *self.server_options])
        wait_for(self.leader, 30, "etcd's leader")

    @property
    def addresses(self):
        return [f"{host}:{port}" for host, port in zip(self.machines.hosts, self.ports)]

    def status(self, address, timeout):
        request = urllib.request.Request(f"{self.scheme}://{address}/v3/maintenance/status", b"{}")
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )
        return json.load(opener.open(request, timeout=timeout))

    def terms(self):
        return {0: max(int(self.status(address, 60)["raftTerm"]) for address in self.addresses)}

    def leader(self):
        for address in self.addresses:
            try:
                status = self.status(address, 2)
                if status["leader"] == status["header"]["member_id"]:
                    return address
            except (OSError, KeyError):
                pass
        return None


class Redis(Other):
    family = "redis"

    def __init__(self, path, options, machines):
        self.program, self.server_options = installed("redis-server", path), options
        super().__init__(machines.new_disks(1))

    def start(self):
        self.port = free_ports(1)[0]
        command = [self.program, "--port", str(self.port), "--bind", "127.0.0.1"]
        command += ["--dir", self.directory(0)]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        self.run([*self.wrapper(0), *command, *self.server_options])
        wait_for(self.responds, 10, "Redis")

    def terms(self):
        return {}

    def responds(self):
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    @property
    def addresses(self):
        return [self.leader()]

    def leader(self):
        return f"127.0.0.1:{self.port}"


KINDS = {
    "trilith": Trilith,
    "keyed": Keyed,
    "keyless": Keyless,
    "versioned": Versioned,
    "single": functools.partial(Trilith, count=1),
    "secured": functools.partial(Trilith, secured=True),
    "grpc": Grpc,
    "etcd": Etcd,
    "redis": Redis,
}


def make_side(machines, text):
    """Parses KIND[@PATH][,OPTION...] and returns the database to measure, without starting its
    servers."""
    what, *options = text.split(",")
    kind, _, path = what.partition("@")
    if kind not in KINDS:
        raise SystemExit(
            f"compare.py: {text}: a side is {', '.join(KINDS)}, with @PATH and ,OPTION after it"
        )
    return KINDS[kind](path, options, machines)


def alternate(generators):
    """Lets the load generators run one at a time until the first exits. The order is random, so
    that a periodic disturbance does not always hit the same generator."""
    for generator in generators:
        generator.send_signal(signal.SIGSTOP)
    try:
        while all(generator.poll() is None for generator in generators):
            for generator in random.sample(generators, len(generators)):
                generator.send_signal(signal.SIGCONT)
                time.sleep(SLICE_S)
                generator.send_signal(signal.SIGSTOP)
    finally:
        for generator in generators:
            generator.send_signal(signal.SIGCONT)


def target_options(side, at_follower):
    """Returns the options that direct trilith-bench to a database. A single server stands in for
    its follower."""
    leader = side.leader()
    if not at_follower:
        return "--targets", leader
    follower = next((address for address in side.addresses if address != leader), leader)
    return "--no-routing", "--targets", follower


def leader_meter(side: Trilith | Other) -> Callable[[], float]:
    """Returns a function that tells how much CPU time the present leader has used since now."""
    pid = side.processes[side.addresses.index(side.leader())].pid
    before_us = side.serving_cpu_us(pid)
    return lambda: side.serving_cpu_us(pid) - before_us


class DiskMeter:
    """Measures the I/O and the new terms of a database with limited disks, from now on."""

    def __init__(self, side):
        self.side, self.terms = side, side.terms()
        self.began, self.before = time.monotonic(), [disk.counts() for disk in side.disks]

    def counts(self):
        return [disk.counts() - before for disk, before in zip(self.side.disks, self.before)]

    def end_load(self):
        seconds = time.monotonic() - self.began
        busiest = max(self.counts(), key=lambda counts: counts.operations)
        self.rates = {"iops": busiest.operations / seconds, "reads": busiest.reads / seconds}

    def figures(self, result):
        """Returns the figures of a load whose deferred work is done."""
        requests = max(1, result["responses"] - result["failed"])
        counts, terms = self.counts(), self.side.terms()
        return {
            **self.rates,
            "writes": statistics.mean(c.writes for c in counts) / requests,
            "written_bytes": statistics.mean(c.written_bytes for c in counts) / requests,
            "new_terms": max((terms[g] - term for g, term in self.terms.items()), default=0),
        }


def ask(sides, *arguments, at_follower=False, is_limited=False, settles=True):
    """Runs trilith-bench against each database, in alternating time slices if there are several.
    Returns each database's results and its CPU time per response, including deferred work if
    `settles` is true. Requests may fail only if the disks are limited."""
    bench = program("trilith-bench")
    commands = [
        [bench, *target_options(s, at_follower), "--family", s.family, *s.options, *arguments]
        for s in sides
    ]
    before = [cpu_us(side.pids()) for side in sides]
    leader_meters = {side: leader_meter(side) for side in sides}
    meters = {side: DiskMeter(side) for side in sides if is_limited}
    generators = [subprocess.Popen(command, stdout=subprocess.PIPE) for command in commands]
    if len(sides) > 1:
        alternate(generators)
    results = []
    for side, generator, cpu_before in zip(sides, generators, before):
        output, _ = generator.communicate()
        assert generator.returncode == 0, (generator.args, output)
        result = json.loads(output)
        assert result["not_found"] == 0, (generator.args, result)
        result["leader_us"] = leader_meters[side]() / result["responses"]
        if is_limited:
            meters[side].end_load()
        if settles:
            side.settle()
        if is_limited:
            result.update(meters[side].figures(result))
        else:
            assert result["failed"] == 0, (generator.args, result)
        result["cpu_us"] = (cpu_us(side.pids()) - cpu_before) / result["responses"]
        result["ops_per_s"] *= len(sides)
        results.append(result)
    return results


def print_load(load, results, round_trip_ms):
    """Prints the table for one load. `results` maps the name of each database to its results in all
    rounds."""
    print(
        f"\n| {load} | requests/s | ratio | p50 us | p99 us | p99.9 us | max us | CPU us | ratio "
        f"| leader us | ratio | of each round |\n{'|---' * 12}|"
    )
    first = None
    for name, rounds in results.items():
        rate, cpu, leader, *times = (
            statistics.median(r[f] for r in rounds)
            for f in ("ops_per_s", "cpu_us", "leader_us", "p50_us", "p99_us", "p999_us")
        )
        times.append(max(r["max_us"] for r in rounds))
        latencies = (
            f"{us:.0f}"
            + (f" ({us / 1000 / round_trip_ms:.2f} round trips)" if round_trip_ms else "")
            for us in times
        )
        first = first or rounds
        # Ratios are computed within each round, because the machine's speed may change between
        # rounds.
        rates, cpus, leaders = (
            statistics.median(r[f] / base[f] for r, base in zip(rounds, first))
            for f in ("ops_per_s", "cpu_us", "leader_us")
        )
        each = " ".join(f"{r['ops_per_s']:.0f}/{r['cpu_us']:.1f}" for r in rounds)
        print(
            f"| {name} | {rate:.0f} | {rates:.2f} | {' | '.join(latencies)} "
            f"| {cpu:.1f} | {cpus:.2f} | {leader:.1f} | {leaders:.2f} | {each} |"
        )


def print_disks(load, results):
    """Prints the table of the limited disks for one load."""
    print(
        f"\n| {load} | writes/request | bytes/request | IOPS | of them reads | failed | new terms |"
        f"\n{'|---' * 7}|"
    )
    for name, rounds in results.items():
        writes, size, iops, reads = (
            statistics.median(r[f] for r in rounds)
            for f in ("writes", "written_bytes", "iops", "reads")
        )
        failed, terms = (sum(r[f] for r in rounds) for f in ("failed", "new_terms"))
        print(
            f"| {name} | {writes:.2f} | {size:.0f} | {iops:.0f} | {reads:.0f} "
            f"| {failed} | {terms} |"
        )


def end(*_):
    raise SystemExit("compare.py: ended by a signal")


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sides", nargs="*", metavar="SIDE")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument(
        "--seconds", type=int, default=5, help="of each load in each round, after one of warming up"
    )
    parser.add_argument("--keys", type=int, help="100000, or 1000 with --round-trip")
    parser.add_argument(
        "--loads", metavar="LOAD,...", help=f"{LOADS}, or {DISTANT_LOADS} with --round-trip"
    )
    parser.add_argument(
        "--round-trip",
        type=int,
        default=0,
        metavar="MS",
        help="delay the packets between the nodes, but not those of the clients; "
        "needs namespaces and /dev/net/tun",
    )
    parser.add_argument(
        "--fills",
        type=int,
        default=1,
        help="how often each key is written first: more than once for a log "
        "that has reached its --log-retain",
    )
    parser.add_argument(
        "--sliced",
        action="store_true",
        help="the sides share the seconds of a round in slices of 25 ms, so that a machine whose "
        "speed varies is the same for all; p99 then includes the waits for the next slice",
    )
    parser.add_argument(
        "--no-settle",
        action="store_true",
        help="do not wait for the flush of Trilith's tables after each load; use few --keys, "
        "because that flush may then disturb another side, and be missing from the figures",
    )
    parser.add_argument("--value-bytes", type=int, default=256, help="the size of values (256)")
    parser.add_argument(
        "--aged",
        action="store_true",
        help="scatter the pages of Trilith's tables first, as months of writes do",
    )
    parser.add_argument(
        "--disk", choices=volumes.DISKS, help="the kind of each node's limited disk"
    )
    parser.add_argument("--iops", type=int, help=f"the limit of --disk ({volumes.IOPS})")
    parser.add_argument(
        "--bandwidth",
        type=int,
        metavar="MB/S",
        help=f"the limit of --disk ({volumes.MEGABYTES_PER_S})",
    )
    args = parser.parse_args()
    if any(n is not None and (n < 2 or not args.disk) for n in (args.iops, args.bandwidth)):
        parser.error("--iops and --bandwidth need --disk, and must be at least 2")
    if args.disk and (args.sliced or args.round_trip):
        parser.error("--disk cannot be combined with --sliced or --round-trip")
    loads = [
        re.fullmatch(LOAD_PATTERN, text)
        for text in (args.loads or (DISTANT_LOADS if args.round_trip else LOADS)).split(",")
    ]
    if None in loads:
        parser.error(
            "--loads: a load is optionally follower-, then put, get, count, page or batch, "
            "a number of connections, and optionally @RATE"
        )
    if any(
        int(load["connections"]) > 1000 or int(load["rate"] or 0) > 10_000_000 for load in loads
    ):
        parser.error("--loads: a load has at most 1000 connections, and a rate of at most 10000000")
    if not 0 <= args.round_trip <= 150:
        parser.error("--round-trip must be between 0 and 150")
    if args.sliced and (args.round_trip or any(load["rate"] for load in loads)):
        parser.error(
            "--sliced pauses the clients, so it cannot be combined with --round-trip "
            "or a fixed rate"
        )
    machines = Machines(args.round_trip, args.disk)
    # A signal must also stop the servers that this script has started.
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, end)
    keys_count = args.keys or (1000 if args.round_trip else 100000)
    keys = ("--keys", str(keys_count), "--value-bytes", str(args.value_bytes))
    names = args.sides or [
        "trilith",
        "single",
        "grpc",
        *(k for k, p in (("etcd", "etcd"), ("redis", "redis-server")) if shutil.which(p)),
    ]
    sides = {}
    with machines.cleanup:
        for name in names:
            # A database may be listed twice, to show how much the results vary by chance.
            while name in sides:
                name += "'"
            side = sides[name] = make_side(machines, name.rstrip("'"))
            machines.cleanup.callback(side.stop)
            if args.aged and isinstance(side, Trilith):
                side.start(aged=(keys_count, args.value_bytes))
            else:
                side.start()
                for _ in range(args.fills):
                    ask([side], *keys, "--fill", settles=not args.no_settle)
            for disk in side.disks:
                disk.limit(args.iops or volumes.IOPS, args.bandwidth or volumes.MEGABYTES_PER_S)
        results = {load[0]: {name: [] for name in sides} for load in loads}
        for number in range(args.rounds):
            for load in loads:
                order = list(sides) if number % 2 == 0 else list(reversed(sides))
                options = [*keys, "--mode", load["mode"], "--connections", load["connections"]]
                options += ["--seconds", str(args.seconds), "--seed", str(number + 1)]
                options += ["--rate", load["rate"]] if load["rate"] else []
                for asked in [order] if args.sliced else [[name] for name in order]:
                    databases = [sides[name] for name in asked]
                    measured = ask(
                        databases,
                        *options,
                        at_follower=load["follower"],
                        is_limited=bool(args.disk),
                        settles=not args.no_settle,
                    )
                    for name, result in zip(asked, measured):
                        results[load[0]][name].append(result)
            print(f"round {number + 1} of {args.rounds}", file=sys.stderr, flush=True)
        for load, measured in results.items():
            print_load(load, measured, args.round_trip)
            if args.disk:
                print_disks(load, measured)


if __name__ == "__main__":
    main()
