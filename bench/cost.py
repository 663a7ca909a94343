#!/usr/bin/env python3
"""Counts what requests cost, and compares the counts with the table in cost.txt.

Three nodes run in lockstep under Callgrind (lockstep.c), and get fixed requests in fixed batches. A
count is the sum over the three nodes, divided by the number of operations. Writes include the flush
of the tables. Instructions of the kernel, and the system calls that wake worker threads, are not
counted.
"""

import argparse
import contextlib
import http.client
import json
import os
import platform
import random
import re
import select
import shlex
import shutil
import subprocess
import sys
import tempfile

from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import BUILD, ROOT, base_directory, free_ports, program
from lib.standalone import prepare

TABLE = os.path.join(ROOT, "bench/cost.txt")
KINDS = {"group": 0, "tablets": 1}  # the number of shards
COLUMNS = ("instructions", "system calls", "allocations", "frames", "log commits")
# The deviations that are accepted for each column. Other libraries make other system calls and
# allocations.
TOLERANCES, OTHER_TOLERANCES = (0.01, 0.03, 0.02, 0.02, 0.02), (None, 0.3, 0.3, 0.1, 0.1)
ROUNDING = 0.002
PACKAGES = (
    "libc6",
    "libh2o-dev",
    "libjansson-dev",
    "liblmdb-dev",
    "libuv1-dev",
    "libxxhash-dev",
    "valgrind",
)
BATCH, KEYS, VALUE, LARGE_VALUE = 32, 2048, b"v" * 256, b"v" * 32768
STEPS_MAX = 1000
# Callgrind counts `rep movsb` once for each byte, and whether glibc uses that instruction depends
# on the addresses.
TUNABLES = (
    "glibc.cpu.x86_rep_movsb_threshold=0x40000000:glibc.cpu.x86_rep_stosb_threshold=0x40000000"
)


def describe_tools():
    """Returns one line for each thing that the number of instructions depends on."""

    def output(*command):
        if not shutil.which(command[0]):
            return ""
        return subprocess.run(command, capture_output=True, text=True).stdout.strip()

    with open(os.path.join(BUILD, "Makefile")) as makefile, open("/proc/cpuinfo") as cpuinfo:
        variables = dict(re.findall(r"^(\w+) = (.*)", makefile.read(), re.MULTILINE))
        has_avx2 = " avx2" in cpuinfo.read()
    flags = (
        flag
        for name in ("CPPFLAGS", "CFLAGS")
        for flag in variables[name].split()
        if not flag.startswith(("-g", "-W"))
    )
    compiler = shlex.split(variables["CC"])
    return [
        platform.machine() + " with AVX2" * has_avx2,
        " ".join([*compiler, output(*compiler, "-dumpfullversion", "-dumpversion"), *flags]),
        *(
            f"{name} {output('dpkg-query', '-W', '-f', '${source:Upstream-Version}', name)}"
            for name in PACKAGES
        ),
    ]


def read_profile(path):
    """Returns the instructions, the system calls and the allocations in a profile of Callgrind."""
    with open(path) as file:
        text = file.read()
    # The line "totals" is a sum over functions, in which system calls are missing or repeated,
    # depending on the C library.
    totals = dict(
        zip(
            re.search(r"^events: (.*)", text, re.MULTILINE)[1].split(),
            map(int, re.search(r"^summary: (.*)", text, re.MULTILINE)[1].split()),
        )
    )
    calls = re.findall(
        r"^cfn=(?:malloc|calloc|realloc|aligned_alloc|posix_memalign)\ncalls=(\d+)",
        text,
        re.MULTILINE,
    )
    return totals["Ir"], totals["sysCount"], sum(map(int, calls))


class Lockstep(contextlib.ExitStack):
    """A cluster that runs only when it is told to. Its first node leads."""

    def __init__(self, kind, ports):
        super().__init__()
        self.kind, self.ports, self.random, self.sequence = kind, ports, random.Random(1), 0
        self.dir = self.enter_context(
            tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory())
        )
        self.log = self.enter_context(open(f"{self.dir}/log", "a+"))
        command = ["valgrind", "--quiet", "--vgdb=no", "--tool=callgrind", "--instr-atstart=no"]
        command += ["--collect-atstart=no", "--collect-systime=yes", "--compress-strings=no"]
        command += [f"--callgrind-out-file={self.dir}/profile"]
        command += [program("bench/lockstep"), ".", str(KINDS[kind]), *map(str, ports)]
        self.process = self.enter_context(
            subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self.log,
                text=True,
                cwd=self.dir,
                env={"PATH": os.environ["PATH"], "LD_BIND_NOW": "1", "GLIBC_TUNABLES": TUNABLES},
            )
        )
        self.callback(self.process.kill)

    def command(self, word, count=1):
        """Executes a command of lockstep.c `count` times, and returns the last reply."""
        for _ in range(count):
            print(word, file=self.process.stdin, flush=True)
            reply = self.process.stdout.readline()
            assert reply, f"lockstep has ended:\n{self.log.seek(0) or self.log.read()[-3000:]}"
        return [int(number) for number in reply.split()]

    def connect(self, node):
        connections = [
            http.client.HTTPConnection("127.0.0.1", self.ports[node], timeout=60)
            for _ in range(BATCH)
        ]
        for connection in connections:
            connection.connect()
            self.callback(connection.close)
        self.command("run")
        return connections

    def send(self, connections, requests):
        """Sends one request on each connection, runs the nodes, and returns the responses."""
        connections = connections[: len(requests)]
        for connection, request in zip(connections, requests):
            connection.request(*request)
        for _ in range(STEPS_MAX):
            self.command("run")
            readable = select.select([connection.sock for connection in connections], [], [], 0)[0]
            if len(readable) == len(connections):
                responses = [connection.getresponse() for connection in connections]
                assert all(response.status < 300 for response in responses), (
                    requests[0][:2],
                    [r.read() for r in responses],
                )
                return responses
        raise AssertionError(f"{requests[0][:2]} has no response")

    def ask(self, connections, requests):
        return [response.read() for response in self.send(connections, requests)]

    def put(self, keys, value=VALUE):
        self.sequence += 1
        self.ask(
            self.leader,
            [
                (
                    "PUT",
                    f"/v1/kv/{key}",
                    value,
                    {"Idempotency-Key": f"session-{i:02}", "Trilith-Sequence": self.sequence},
                )
                for i, key in enumerate(keys)
            ],
        )

    def choose_keys(self, count):
        return [f"key/{number:06}" for number in self.random.sample(range(KEYS), count)]

    def prepare(self):
        """Forms the cluster, makes the first node lead, and fills the tables."""
        self.command("skip", 25)
        self.leader, self.follower = self.connect(0), self.connect(1)
        for group in json.loads(self.ask(self.leader, [("GET", "/v1/status")])[0])["groups"]:
            body = {"group": group["group"], "address": f"127.0.0.1:{self.ports[0]}"}
            self.ask(self.leader, [("POST", "/v1/cluster/leader", json.dumps(body))])
        for first in range(0, KEYS, BATCH):
            self.put([f"key/{number:06}" for number in range(first, first + BATCH)])
        self.command("skip")


# ---- the workloads; each returns its number of operations ----


def puts(cluster, rounds, batch, value=VALUE):
    for _ in range(rounds):
        cluster.put(cluster.choose_keys(batch), value)
    cluster.command("skip")
    return rounds * batch


def gets(cluster, connections, rounds=32):
    for _ in range(rounds):
        requests = [("GET", f"/v1/kv/{key}") for key in cluster.choose_keys(BATCH)]
        assert set(cluster.ask(connections, requests)) == {VALUE}
    return rounds * BATCH


def scans(cluster, rounds=16):
    for page in range(rounds):
        [body] = cluster.ask(
            cluster.leader, [("GET", f"/v1/kv?limit=100&after=key/{100 * page:06}")]
        )
        assert json.loads(body)["count"] == 100
    return rounds


def events(cluster, rounds=32):
    """Lets a batch of watches on the leader see each of a series of puts. The puts are part of the
    cost."""
    connections = cluster.connect(0)
    streams = cluster.send(connections, [("GET", "/v1/watch?key=watched")] * BATCH)
    cluster.command("begin")
    for _ in range(rounds):
        cluster.put(["watched"])
        for stream in streams:
            while not json.loads(stream.readline())["events"]:
                pass
    for each in streams + connections:
        each.close()
    return rounds * BATCH


def transfers(cluster, rounds=8):
    for _ in range(rounds):
        keys = cluster.choose_keys(2 * BATCH)
        bodies = (
            {
                "then": [
                    {"op": "incr", "key": f"account/{source}", "by": -1},
                    {"op": "incr", "key": f"account/{target}"},
                ]
            }
            for source, target in zip(keys[:BATCH], keys[BATCH:])
        )
        cluster.ask(cluster.leader, [("POST", "/v1/txn", json.dumps(body)) for body in bodies])
    cluster.command("skip")
    return rounds * BATCH


WORKLOADS = {
    "get": lambda cluster: gets(cluster, cluster.leader),
    "follower-get": lambda cluster: gets(cluster, cluster.follower),
    "scan-page": scans,
    "put": lambda cluster: puts(cluster, 64, BATCH),
    "single-put": lambda cluster: puts(cluster, 64, 1),
    "transfer": transfers,
    "large-put": lambda cluster: puts(cluster, 32, 1, LARGE_VALUE),
    "event": events,
}


def measure(kind, ports, profiles):
    """Returns the rows of the table for one kind of cluster, by their names."""
    rows = {}
    with Lockstep(kind, ports) as cluster:
        cluster.prepare()
        for number, (name, workload) in enumerate(WORKLOADS.items(), 1):
            cluster.command("skip")
            cluster.command("begin")
            operations = workload(cluster)
            counts, path = cluster.command("end"), f"{cluster.dir}/profile.{number}"
            rows[f"{kind}/{name}"] = [
                count / operations for count in (*read_profile(path), *counts)
            ]
            if profiles:
                os.makedirs(profiles, exist_ok=True)
                shutil.copyfile(path, f"{profiles}/{kind}-{name}")
    return rows


def format_table(tools, rows):
    lines = [
        *(f"# {tool}" for tool in tools),
        f"{'operation':22}" + "".join(f"{column:>14}" for column in COLUMNS),
    ]
    lines += (
        f"{name:22}{row[0]:14.0f}" + "".join(f"{count:14.3f}" for count in row[1:])
        for name, row in rows.items()
    )
    return "\n".join(lines) + "\n"


def compare(tools, rows):
    """Returns a message for each count that deviates from the committed table."""
    with open(TABLE) as file:
        lines = file.read().splitlines()
    table_tools = [line[2:] for line in lines if line.startswith("# ")]
    table = {
        name: list(map(float, counts))
        for name, *counts in map(str.split, lines[len(table_tools) + 1 :])
    }
    if tools != table_tools:
        others = "; ".join(tool for tool in table_tools if tool not in tools)
        print(f"cost: the instructions are not judged, because the table is for {others}")
    return [
        f"[FAIL] {name}: {count:.3f} {column}, but the table has {expected:.3f}"
        for name, row in rows.items()
        for column, count, expected, tolerance in zip(
            COLUMNS,
            row,
            table.get(name, [0] * len(COLUMNS)),
            TOLERANCES if tools == table_tools else OTHER_TOLERANCES,
        )
        if tolerance is not None and abs(count - expected) > tolerance * expected + ROUNDING
    ]


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    exclusive = parser.add_mutually_exclusive_group()
    exclusive.add_argument(
        "--rewrite",
        action="store_true",
        help="write the counts to cost.txt instead of comparing them",
    )
    exclusive.add_argument("--only", choices=KINDS, help="measure only this kind of cluster")
    parser.add_argument(
        "--profiles",
        metavar="DIR",
        help="keep the profiles in this directory, for callgrind_annotate",
    )
    args = parser.parse_args()
    prepare("valgrind", memory_gib=1)

    with ThreadPoolExecutor() as pool:
        futures = [
            pool.submit(measure, kind, sorted(free_ports(3)), args.profiles)
            for kind in KINDS
            if args.only in (None, kind)
        ]
    tools = describe_tools()
    rows = {name: row for future in futures for name, row in future.result().items()}
    print(format_table(tools, rows), end="", flush=True)
    if args.rewrite:
        with open(TABLE, "w") as file:
            file.write(format_table(tools, rows))
    elif deviations := compare(tools, rows):
        advice = "cost: if the change is intended, run: scripts/test cost -- --rewrite"
        sys.exit("\n".join([*deviations, advice]))


if __name__ == "__main__":
    main()
