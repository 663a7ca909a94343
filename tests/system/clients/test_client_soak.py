"""Runs two services in each language, and `trilith watch`, against a secured cluster that they know
by one name.

In each round, nodes are killed and hang, and the token and the secret are replaced. The quorum is
lost for a minute in the first round, and briefly in later rounds. After each fault every service
must make progress, and after each round it must get the lock. No process may end, the lock never
has two holders, the transfers add up, and each mirror ends equal to the store. Memory and
descriptors must not grow after the middle of the run, in the clients and in the node that is never
killed. That check needs ten minutes; a shorter run only prints the figures.

A service has its name as its argument, and does three things at once:
- It waits for the lock `leader`, and keeps it for a second. Meanwhile it prints `held FENCE
  NANOSECONDS` with times of CLOCK_MONOTONIC at which it has the lock. A language with a garbage
  collector then collects, and prints `heap SIZE`.
- It moves 1 between two of the accounts bank/0 to bank/7, and increments transfers/NAME in the same
  transaction. It prints `moved`, `not_executed` or `unknown` for each transfer. After the input
  `stop`, it stops and prints `stopped`.
- It mirrors the accounts. After the input `mirror`, it prints `mirror` and the balances.
"""

import collections
import itertools
import os
import statistics
import sys
import time

import pytest

from lib import npm
from lib.client_programs import kill, pause
from lib.cluster import ROOT, program
from lib.named_cluster import NamedCluster
from lib.secured import MIB, read

pytestmark = [
    pytest.mark.tier(3),
    pytest.mark.timing("default"),
    pytest.mark.needs("namespaces", "npm", "py:httptools", "py:xxhash"),
]

ACCOUNTS_COUNT, BALANCE = 8, 1000
HISTORY_MIB = 16
FAULT_S, OUTAGE_S = 12, 60  # A fault outlasts both the lock's TTL and the timeout of a request.
JUDGED_MINUTES_MIN = 10
MEMORY_SLACK, MEMORY_SLACK_KIB = 1.03, 128
HEAP_SLACKS = {"python": (600, "blocks"), "javascript": (200, "KiB")}
# The number of open connections depends on the nodes that the last failovers have led to.
CLIENT_DESCRIPTORS_SLACK, NODE_DESCRIPTORS_SLACK = 4, 16


class Settings:
    minutes = 10.0  # the time after which no further round begins
    shards = False  # whether the cluster has shards


def usage_of(process):
    """Returns the KiB of anonymous memory, and the number of file descriptors."""
    status = dict(line.split(":", 1) for line in read(f"/proc/{process.pid}/status").splitlines())
    kib = sum(int(status[name].split()[0]) for name in ("RssAnon", "VmSwap"))
    return kib, len(os.listdir(f"/proc/{process.pid}/fd"))


def lines_of(service, word, since=0):
    return [line.split()[1:] for line in service.lines[since:] if line.startswith(word)]


class Soak:
    def __init__(self, cluster, commands):
        self.cluster, self.survivor = cluster, cluster.nodes[-1]
        for _ in range(2 * HISTORY_MIB * 4):  # This fills the history and the retained log.
            cluster.put("filler", b"x" * (MIB // 4))
        for i in range(ACCOUNTS_COUNT):
            cluster.put(f"bank/{i}", str(BALANCE))
        self.services = {
            f"{language}{i}": cluster.start_client([*command, f"{language}{i}"])
            for language, command in commands.items()
            for i in (1, 2)
        }
        self.watch = cluster.start_client([program("trilith"), "watch", "end"])
        self.processes = {**self.services, "watch": self.watch, "node": self.survivor}
        # The result of usage_of() after each round, by name.
        self.usages = collections.defaultdict(list)
        self.wait_for_all("moved")

    def sleep(self, seconds):
        for _ in range(seconds):
            time.sleep(1)
            self.cluster.check_clients()

    def wait_for_all(self, word, command=None):
        """Sends the command, if any, and waits until each service has printed another line that
        begins with the word."""
        counts = {name: len(service.lines) for name, service in self.services.items()}
        for name, service in self.services.items():
            if command:
                service.send(command)
            self.cluster.wait_for(
                lambda: lines_of(service, word, counts[name]), f"`{word}` from {name}"
            )

    def recover(self):
        self.cluster.wait_ready()
        self.wait_for_all("moved")
        # A mirror that has failed ends its service when it is read.
        self.wait_for_all("mirror", "mirror")

    def run_round(self, number):
        nodes = self.cluster.nodes
        for change, fault in (
            (self.cluster.rotate_token, pause(nodes[number % 3])),
            (self.cluster.replace_secret, kill(nodes[(number + 1) % 2])),
        ):
            change()
            with fault:
                self.sleep(FAULT_S)
                self.wait_for_all("moved")
            self.recover()
        with kill(nodes[number % 2]), pause(nodes[(number + 1) % 2]):
            self.sleep(FAULT_S if number else OUTAGE_S)
        self.recover()
        self.wait_for_all("held")
        for name, each in self.processes.items():
            self.usages[name].append(usage_of(each.process))
        print(
            f"round {number + 1}, KiB/descriptors:",
            *("{} {}/{}".format(name, *usages[-1]) for name, usages in self.usages.items()),
            flush=True,
        )

    def check_lock(self):
        """Checks that the fence never falls with time, which it would if two holders overlapped."""
        claims = sorted(
            (int(moment), int(fence), name)
            for name, service in self.services.items()
            for fence, moment in lines_of(service, "held")
        )
        for earlier, later in itertools.pairwise(claims):
            assert earlier[1] < later[1] or earlier[1:] == later[1:], (earlier, later)
        print(
            "turns with the lock:",
            dict(collections.Counter(name for _, name in {claim[1:] for claim in claims})),
        )

    def check_transfers(self):
        self.wait_for_all("stopped", "stop")
        for name, service in self.services.items():
            moved, unknown, refused = map(service.lines.count, ("moved", "unknown", "not_executed"))
            stored = int(self.survivor.get(f"transfers/{name}").body)
            print(
                f"{name}: {moved} transfers acknowledged, {unknown} unknown, "
                f"{refused} not executed; {stored} stored"
            )
            assert moved <= stored <= moved + unknown
        assert (
            sum(int(row["value"]) for row in self.survivor.rows("bank/"))
            == ACCOUNTS_COUNT * BALANCE
        )

    def check_mirrors(self):
        def are_equal():
            self.wait_for_all("mirror", "mirror")
            return all(
                lines_of(service, "mirror")[-1] == balances for service in self.services.values()
            )

        balances = [row["value"] for row in self.survivor.rows("bank/")]
        self.cluster.wait_for(are_equal, "the mirrors to equal the store")
        self.cluster.put("end", "reached")
        self.cluster.wait_for(lambda: "reached" in "".join(self.watch.lines), "the watch")

    def grown_heaps(self):
        """Yields the services whose smallest live heap is larger in the last quarter of the run
        than in the second. A small leak does not show in the memory of a process, because it first
        fills the free memory of the allocator."""
        for name, service in self.services.items():
            if name[:-1] in HEAP_SLACKS:
                slack, unit = HEAP_SLACKS[name[:-1]]
                sizes = [int(size) for [size] in lines_of(service, "heap")]
                least = [
                    min(sizes[len(sizes) * i // 4 : len(sizes) * (i + 1) // 4]) for i in range(4)
                ]
                print(f"{name}: live heap in each quarter: {least} {unit}")
                if least[3] > least[1] + slack:
                    yield f"the heap of {name}"

    def check_growth(self):
        """Checks the heaps, and compares the median usage of the last three rounds with the maximum
        up to the middle of the run."""
        grown = list(self.grown_heaps())
        for name, usages in self.usages.items():
            kib_before, count_before = map(max, zip(*usages[: len(usages) // 2 + 1]))
            kib, count = map(statistics.median_high, zip(*usages[-3:]))
            print(
                f"{name}: from {kib_before} to {kib} KiB, "
                f"from {count_before} to {count} descriptors"
            )
            slack = NODE_DESCRIPTORS_SLACK if name == "node" else CLIENT_DESCRIPTORS_SLACK
            if kib > kib_before * MEMORY_SLACK + MEMORY_SLACK_KIB or count > count_before + slack:
                grown.append(name)
        assert not grown, f"still growing: {grown}"


@pytest.fixture
def commands(tmp_path, monkeypatch):
    """The command line of the service in each language."""
    monkeypatch.setenv("PYTHONPATH", f"{ROOT}/clients/python")
    npm.install_library(tmp_path)
    npm.copy_files(npm.LIBRARY / "test", tmp_path, "service.mjs")

    # V8 would enlarge its young generation and compile code for longer than the test lasts.
    node = ["node", "--expose-gc", "--max-semi-space-size=1"]
    node += ["--no-sparkplug", "--no-maglev", "--no-turbofan", "--liftoff-only"]
    # By default glibc keeps the freed buffers of TLS sockets, so each new peak of connections would
    # look like growth.
    python = ["env", "MALLOC_MMAP_THRESHOLD_=131072", sys.executable]
    return {
        "javascript": [*node, tmp_path / "service.mjs"],
        "python": [*python, f"{ROOT}/clients/python/tests/service.py"],
        "c": [program("tests/system/client_service")],
    }


def test_services_outlast_faults_without_growing(commands, settings):
    options = ["--history", f"{HISTORY_MIB}MiB", "--log-retain", f"{HISTORY_MIB}MiB"]
    options += ["--shards", "1"] * settings.shards
    with NamedCluster(3, options) as cluster:
        soak = Soak(cluster, commands)
        end = time.monotonic() + 60 * settings.minutes
        for number in itertools.count():
            soak.run_round(number)
            if time.monotonic() >= end:
                break

        soak.check_transfers()
        soak.check_mirrors()
        soak.check_lock()
        if settings.minutes >= JUDGED_MINUTES_MIN:
            soak.check_growth()
