#!/usr/bin/env python3
"""Measures the performance of tables that are larger than memory. Needs root.

Three nodes run in cgroups. Rows have 1,000 bytes, and 64 connections request uniformly distributed
keys.

Each part begins with a restart of all nodes, and with none of their files in the page cache.
  disk          fio: random reads of 4 KiB from the tables' files, with 16 in flight and with 1
  gets, puts    the rate, the bytes read, and the latency of one hot key meanwhile
  check         the rate of gets while the nodes verify their tables after the start, and the time
                for that
  scan, backup  the time for all rows
  mixed         gets, puts and scans together; fails if there is an election. Runs only if --only
                names it.

Run it from the build directory, or with builddir set. Without --data, the data is below
TRILITH_TEST_DIR (the build directory).
"""

import argparse
import collections
import contextlib
import glob
import http.client
import itertools
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time

from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import Cluster, Node, free_ports, program, reserve_port, wait_for
from lib.disk import enter
from lib.memory import (
    Cgroup,
    evict,
    loop_faults,
    read_bytes,
    stop_all,
    table_files,
    wait_logs_verified,
)
from lib.needs import require
from lib.volumes import VOLUME_BYTES, Volume, copy_by_pages

PARTS = ("disk", "gets", "check", "puts", "scan", "backup", "mixed")
WARM_UP_S = 1  # the warm-up period that trilith-bench excludes from its results


class ColdCluster(Cluster):
    def __init__(self, arguments):
        self.arguments, self.disk_rate = arguments, None
        shards = ["--shards", str(arguments.shards)] if arguments.shards else []
        super().__init__(3, [*shards, "--scrub-interval", "0s"], start=False)

    def make_nodes(self, count):
        """Creates the nodes. If data of an earlier run exists, they reuse its ports, because a data
        directory is tied to its address."""
        arguments = self.arguments
        self.data = os.path.join(
            os.path.abspath(arguments.data or self.dir),
            f"rows-{arguments.rows}-shards-{arguments.shards}",
        )
        self.marker = os.path.join(self.data, "filled")
        if os.path.exists(self.marker):
            ports = sorted(int(name) for name in os.listdir(self.data) if name.isdigit())
            for port in ports:
                reserve_port(port)
        else:
            ports = sorted(free_ports(count))
        nodes = [Node(self, port) for port in ports]
        for node in nodes:
            node.dir, node.patience = os.path.join(self.data, str(node.port)), 60
            if arguments.build:
                node.program = os.path.join(arguments.build, "trilithd")
        return nodes

    def bench(self, *options):
        rows = ["--keys", str(self.arguments.rows), "--value-bytes", "1000"]
        return [program("trilith-bench"), "--targets", self.view, *rows, *options]

    def fill(self):
        shutil.rmtree(self.data, ignore_errors=True)
        os.makedirs(self.data)
        start = time.monotonic()
        self.wait_ready([node.start() for node in self.nodes])
        subprocess.run(self.bench("--fill"), check=True, stdout=subprocess.DEVNULL)
        rows = self.nodes[0].request("GET", "/v1/kv?count_only").json()["count"]
        assert rows == self.arguments.rows, f"the fill has written only {rows} rows"
        wait_for(
            lambda: all(
                self.by_labels("trilith_keys", [node]).total() >= rows for node in self.nodes
            ),
            300,
            "all replicas",
        )
        stop_all(self.nodes)
        open(self.marker, "w").close()
        print(f"fill: {time.monotonic() - start:.0f} s", flush=True)

    @staticmethod
    def by_labels(metric, nodes):
        """Returns the sum of a metric over the nodes, for each set of labels."""
        return sum(
            (
                collections.Counter(
                    {
                        name.removeprefix(metric): int(value)
                        for name, value in node.metrics().items()
                        if name.startswith(metric + "{")
                    }
                )
                for node in nodes
            ),
            collections.Counter(),
        )

    def restart(self, *options):
        """Restarts all nodes with a cold page cache, and waits until every Raft group has a
        leader."""

        def has_leaders():
            with contextlib.suppress(OSError):
                groups = [node.request("GET", "/v1/status").json()["groups"] for node in self.nodes]
                return all(
                    len(some) == (25 if self.arguments.shards else 2)
                    and all(g["leader"] for g in some)
                    for some in groups
                )
            assert all(node.running for node in self.nodes), "a node has ended"

        stop_all(self.nodes)
        for node in self.nodes:
            for path in glob.glob(os.path.join(glob.escape(node.dir), "*", "data.mdb")):
                evict(path)
        for node in self.nodes:
            node.start(options)
        wait_for(has_leaders, 300, "the first leaders")

    def elections(self):
        """Returns two counters with the elections and the transfers of leadership of each group. A
        transfer also starts an election, on another node, so the metrics are read until they are
        stable."""
        previous = None
        for _ in range(20):
            counts = [
                self.by_labels(f"trilith_raft_{name}_total", self.nodes)
                for name in ("elections_started", "leader_transfers")
            ]
            if counts == previous:
                break
            previous = counts
            time.sleep(0.1)
        return counts

    def summed(self, counter):
        return sum(counter(node.process.pid) for node in self.nodes)


def repeat(cluster, paths, pause, is_running):
    """Gets the paths from the nodes in turn. Returns the sorted latencies in ms, and the number of
    failed requests."""
    latencies, failed = [], 0
    for path, connection in zip(
        paths, itertools.cycle([node.connection(30) for node in cluster.nodes])
    ):
        if not is_running():
            return sorted(latencies), failed
        start = time.monotonic()
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            response.read()
            failed += response.status != 200
        except (OSError, http.client.HTTPException):
            connection.close()
            failed += 1
        latencies.append((time.monotonic() - start) * 1000)
        time.sleep(pause)


def load(cluster, modes, seconds, with_scans=False):
    """Runs trilith-bench and returns the results as text. `modes` maps each mode, such as "get", to
    a number of connections."""

    def is_running():
        return any(process.poll() is None for process in processes)

    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        processes = []
        for mode, connections in modes.items():
            command = cluster.bench("--mode", mode, "--seconds", str(seconds))
            command += ["--connections", str(connections)]
            command += ["--seed", str(random.randrange(1, 1 << 30))]
            processes.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE)))
            stack.callback(processes[-1].kill)
        time.sleep(WARM_UP_S)
        before = cluster.summed(read_bytes)
        others = {
            "hot key": pool.submit(
                repeat, cluster, itertools.repeat("/v1/kv/bench/0000000000"), 0.01, is_running
            )
        }
        if with_scans:
            paths = (
                f"/v1/kv?limit=1000&after=bench/{random.randrange(cluster.arguments.rows):010}"
                f"{'&reverse' * (n % 2)}"
                for n in itertools.count()
            )
            others["scans"] = pool.submit(repeat, cluster, paths, 0, is_running)
        outputs = [process.communicate()[0] for process in processes]
    assert all(node.running for node in cluster.nodes), "a node has ended"
    assert all(
        process.returncode == 0 for process in processes
    ), f"trilith-bench has failed: {outputs}"
    read, figures = cluster.summed(read_bytes) - before, []
    for mode, result in zip(modes, map(json.loads, outputs)):
        assert result["not_found"] == 0, result
        figures.append(
            f"{result['ops_per_s']} {mode}s/s "
            f"(p99 {result['p99_us'] / 1000:.1f} ms, {result['failed']} failed)"
        )
        if list(modes) == ["get"] and cluster.disk_rate:
            figures.append(
                f"{result['ops_per_s'] / cluster.disk_rate:.3f} of the disk's parallel rate"
            )
        if len(modes) == 1:
            figures.append(f"{read / result['ok'] / 1024:.1f} KiB read for a {mode}")
    for name, future in others.items():
        times, failed = future.result()
        figures.append(
            f"{name} p99 {times[len(times) * 99 // 100]:.1f} ms "
            f"({len(times)} requests, {failed} failed)"
        )
    return ", ".join(figures)


def disk(cluster):
    """Measures random reads of the table files with fio. The paths are relative, because fio limits
    the length of its list of files."""
    parent = os.path.dirname(cluster.nodes[0].dir)
    files = [
        os.path.relpath(path, parent)
        for node in cluster.nodes
        for path in table_files(node)
        if "/kv.0." not in path
    ]
    rates = []
    for depth in (16, 1):
        command = ["fio", "--readonly", "--output-format=json", "--name=disk"]
        command += [f"--filename={':'.join(files)}", "--rw=randread", "--bs=4k", "--direct=1"]
        command += ["--ioengine=libaio", f"--iodepth={depth}", "--time_based"]
        command += [f"--runtime={min(cluster.arguments.seconds or 5, 5)}"]
        done = subprocess.run(command, cwd=parent, check=True, stdout=subprocess.PIPE)
        rates.append(json.loads(done.stdout)["jobs"][0]["read"]["iops"])
    cluster.disk_rate = rates[0]
    print(f"disk: {rates[0]:.0f} reads/s with 16 in flight, {rates[1]:.0f} with 1", flush=True)


def scan(cluster):
    """Scans all rows. Only the end of each response is parsed, so that this client does not limit
    the rate."""
    rows, after = 0, ""
    while after is not None:
        response = cluster.nodes[0].request(
            "GET", f"/v1/kv?limit=1000{after and '&after=' + after}", timeout=60
        )
        assert response.status == 200, response
        page = json.loads(b"{" + response.body[response.body.rindex(b'"next":') :])
        rows, after = rows + page["count"], page["next"]
    assert rows == cluster.arguments.rows, f"the scan has returned {rows} rows"


def get_during_check(cluster):
    """Runs gets until all nodes have verified their tables, and returns the results as text."""

    def is_checked():
        time.sleep(0.5)
        return all(
            group["table_checked"]
            for node in cluster.nodes
            for group in node.request("GET", "/v1/status").json()["groups"]
        )

    start = time.monotonic()
    before = cluster.by_labels("trilith_reads_total", cluster.nodes).total()
    with subprocess.Popen(
        cluster.bench("--mode", "get", "--seconds", "3600"), stdout=subprocess.DEVNULL
    ) as process:
        try:
            wait_for(is_checked, 1200, "the check of the tables")
        finally:
            process.kill()
    seconds = time.monotonic() - start
    gets = cluster.by_labels("trilith_reads_total", cluster.nodes).total() - before
    return f"{seconds:.1f} s, {gets / seconds:.0f} gets/s"


def measure(cluster, part):
    """Runs one part of the benchmark, prints its results, and returns the number of elections that
    no transfer of leadership has caused."""
    seconds = cluster.arguments.seconds
    cluster.restart(*["--skip-start-check"] * (part != "check"))
    if part == "check":
        cluster.wait_ready(timeout=300)
    elif part != "mixed":
        cluster.wait_ready(timeout=300)
        wait_logs_verified(cluster.nodes)
        if cluster.arguments.shards:
            cluster.wait_preferred_leaders()
    before, faults = cluster.elections(), cluster.summed(loop_faults)
    read, start = cluster.summed(read_bytes), time.monotonic()
    if part == "mixed":
        # With slow reads, the flushes might not keep up with more puts, which would be refused.
        puts = 32 if cluster.arguments.read_delay is None else 8
        figures = load(cluster, {"get": 64 - puts, "put": puts}, seconds or 300, with_scans=True)
    elif part == "check":
        figures = get_during_check(cluster)
    elif part in ("gets", "puts"):
        figures = load(cluster, {part[:-1]: 64}, seconds or 30)
    else:
        if part == "scan":
            scan(cluster)
        else:
            subprocess.run(
                [program("trilith"), "-e", cluster.view, "backup", "-"],
                check=True,
                stdout=subprocess.DEVNULL,
            )
        figures = f"{time.monotonic() - start:.1f} s, "
        figures += f"{(cluster.summed(read_bytes) - read) >> 20} MiB read"
    started, transfers = (now - then for now, then in zip(cluster.elections(), before))
    elections = (started - transfers).total()
    print(
        f"{part}: {figures}, {cluster.summed(loop_faults) - faults} major faults of the loops, "
        f"{elections} elections, {transfers.total()} transfers of leadership",
        flush=True,
    )
    return elections


def parse_arguments():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only", default=",".join(PARTS[:-1]), metavar="PART,...", help="the parts to run"
    )
    parser.add_argument("--rows", type=int, default=1_200_000, help="the number of rows (1200000)")
    parser.add_argument(
        "--memory", type=int, default=400, metavar="MIB", help="the memory limit of each node (400)"
    )
    parser.add_argument(
        "--seconds", type=int, help="the length of gets and puts (30), and of mixed (300)"
    )
    parser.add_argument(
        "--shards", type=int, choices=(0, 1), default=0, help="1 for a cluster with 24 tablets (0)"
    )
    parser.add_argument(
        "--build", metavar="DIR", help="the build directory whose trilithd is measured (this one)"
    )
    parser.add_argument(
        "--data",
        metavar="DIR",
        help="keep the filled tables below this directory, and use them again",
    )
    parser.add_argument(
        "--read-delay",
        type=float,
        metavar="MS",
        help="run on copies of the data whose disks read this much slower",
    )
    arguments = parser.parse_args()
    if not set(arguments.only.split(",")) <= set(PARTS):
        parser.error(f"--only takes some of {','.join(PARTS)}")
    if arguments.build and not os.path.exists(os.path.join(arguments.build, "trilithd")):
        parser.error(f"{arguments.build} has no trilithd")
    return arguments


def main():
    arguments = parse_arguments()
    parts = [part for part in PARTS if part in arguments.only.split(",")]
    require("cgroups")
    if "disk" in parts:
        require("fio")
    if arguments.read_delay is not None:
        require(*Volume.needs)
        enter()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    with ColdCluster(arguments) as cluster, contextlib.ExitStack() as stack:
        if not os.path.exists(cluster.marker):
            cluster.fill()
        for node in cluster.nodes:
            node.wrapper = stack.enter_context(Cgroup(node.port, arguments.memory << 20)).wrapper
            if arguments.read_delay is not None:
                volume = stack.enter_context(
                    Volume(cluster.dir, VOLUME_BYTES + 4096 * arguments.rows)
                )
                node.dir = shutil.copytree(
                    node.dir, f"{volume.dir}/data", copy_function=copy_by_pages
                )
                volume.limit(0, 0, read_us=1000 * arguments.read_delay, write_us=0)
            stack.callback(node.kill)
        for part in parts:
            if part == "disk":
                disk(cluster)
            else:
                elections = measure(cluster, part)
                assert (
                    part != "mixed" or elections == 0
                ), "there were elections after the first leaders"
        stop_all(cluster.nodes)


if __name__ == "__main__":
    main()
