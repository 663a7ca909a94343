"""Puts clusters with aged tables on limited disks under a long load (`scripts/test bench-volumes`).

A backup and the exchange of a member happen during the load. The nodes have their default options.
No request may fail, and only the exchange may change a leader. Unlike most system tests, these need
a machine whose processors and disk keep up with the load.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from typing import NamedTuple

import pytest

from lib import volumes
from lib.cluster import BUILD, Cluster, base_directory, program, run_trilith, wait_for

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("strict"),
    pytest.mark.own_process,
]

VALUE_BYTES = 1024


class Settings:
    minutes = 10.0
    keys = 0  # 0 selects the number of each case
    iops = volumes.IOPS
    bandwidth = volumes.MEGABYTES_PER_S
    removes_leader = False
    build = ""  # the build directory of another version of trilithd


class Case(NamedTuple):
    disk: str
    keys: int
    connections: int
    rate: int = 0


CASES = {
    "steady_container": Case("container", 200_000, 64, 1000),
    "steady_volume": Case("volume", 200_000, 64, 1000),
    "single_volume": Case("volume", 200_000, 1),
    "flood_volume": Case("volume", 400_000, 64),
    "flood_container": Case("container", 400_000, 64),
}


class Run:
    """A cluster under load. Its processes and disks end with the ExitStack."""

    def __init__(self, stack, name, case, is_sharded):
        self.stack, self.name, self.case, self.is_sharded = stack, name, case, is_sharded
        self.keys = Settings.keys or case.keys
        self.problems = []
        self.terms_at_removal = {}

        kind = volumes.DISKS[case.disk]
        self.disks = [stack.enter_context(kind(base_directory())) for _ in range(4)]
        stack.enter_context(volumes.kept_in_cache([disk.dir for disk in self.disks]))
        self.cluster = stack.enter_context(Cluster(3, ["--shards", "1"] * is_sharded, start=False))
        stack.push(self.keep_logs)
        self.backup_file = f"{self.cluster.dir}/backup"
        for node, disk in zip(self.cluster.nodes, self.disks):
            self.place(node, disk)
        volumes.start_aged(self.cluster, self.keys, VALUE_BYTES)
        for disk in self.disks:
            disk.limit(Settings.iops, Settings.bandwidth)

        # The clients use a node that stays, because a broken connection counts as a failure.
        leader = self.preferred_leader() if is_sharded else self.cluster.leader()
        follower = next(node for node in self.cluster.nodes if node is not leader)
        self.old, self.target = (
            (leader, follower) if Settings.removes_leader else (follower, leader)
        )

    def place(self, node, disk):
        volumes.place(node, disk)
        if Settings.build:
            node.program = os.path.join(Settings.build, "trilithd")

    def keep_logs(self, failure, *_):
        if failure:
            path = tempfile.mkdtemp(prefix=f"volumes-{self.name}-", dir=BUILD)
            for node in self.cluster.nodes + self.cluster.removed:
                shutil.copy(node.log, path)
            os.chmod(path, 0o755)
            shutil.chown(path, os.stat(BUILD).st_uid)
            self.report(f"the logs are in {path}")

    def report(self, text):
        print(f"volumes: {self.name}: {text}", flush=True)

    def preferred_leader(self):
        [shard] = self.cluster.nodes[0].request("GET", "/v1/cluster").json()["shards"]
        return next(node for node in self.cluster.nodes if node.address == shard["members"][0])

    # ---- the load ----

    def begin_load(self, *options, share=1):
        self.first_terms = volumes.terms(self.cluster.nodes)
        self.seconds = round(60 * Settings.minutes * share)
        command = [program("trilith-bench"), "--targets", self.target.address, *options]
        command += ["--keys", str(self.keys), "--value-bytes", str(VALUE_BYTES)]
        command += ["--connections", str(self.case.connections), "--seconds", str(self.seconds)]
        command += ["--rate", str(self.case.rate)] if self.case.rate else []
        self.load = self.stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        self.stack.callback(self.load.kill)
        self.began = time.monotonic()

    def seconds_left(self):
        return self.began + self.seconds - time.monotonic()

    def end_load(self):
        output, _ = self.load.communicate()
        assert output, "trilith-bench has given up"
        result = json.loads(output)
        times = (f"{name} {result[f'{name}_us'] / 1000:.1f} ms" for name in ("p50", "p99", "max"))
        self.report(f"{result['ops_per_s']} puts/s, {', '.join(times)}, {result['failed']} failed")
        assert result["failed"] == 0, f"{result['failed']} requests have failed"
        assert result["ops_per_s"] >= 0.99 * self.case.rate, "the load has not kept its rate"

    @contextlib.contextmanager
    def phase(self, name):
        """Reports the duration and the IOPS of a step. A failure is only recorded, so that a long
        run yields all of its figures."""
        began, before = time.monotonic(), [disk.counts() for disk in self.disks]
        clock = time.strftime("%T", time.gmtime())
        try:
            yield
        except (AssertionError, subprocess.TimeoutExpired) as error:
            self.problems.append(f"{name}: {str(error).splitlines()[0]}")
        seconds = time.monotonic() - began
        counts = (disk.counts() - first for disk, first in zip(self.disks, before))
        rates = " ".join(f"{c.writes / seconds:.0f}+{c.reads / seconds:.0f}" for c in counts)
        self.report(f"{clock} {name}: {seconds:.1f} s, IOPS (writes+reads) {rates}")

    # ---- the operator ----

    def trilith(self, *words):
        """Runs a command that must succeed before the load ends."""
        done = run_trilith([self.target], *words, timeout=self.seconds_left(), text=True)
        assert done.returncode == 0, f"exit code {done.returncode}: {done.stderr!r}"

    def exchange_member(self):
        """Follows "Replacing a machine" of docs/operations/members.md."""
        new = self.cluster.add(self.target)
        self.place(new, self.disks[-1])
        self.cluster.options = []
        new.start()
        while not new.ready():
            assert new.running and self.seconds_left() > 0, "the new node has not become ready"
            time.sleep(0.5)

        self.terms_at_removal = volumes.terms(self.cluster.nodes)
        self.trilith("members", "remove", self.old.address)
        self.old.kill()
        self.cluster.drop(self.old)

    def restart(self, node):
        """Follows one step of a rolling restart, which must end before the load does."""

        def is_checked():
            time.sleep(0.2)
            return all(group["table_checked"] for group in volumes.groups_of([node]))

        with self.phase("stop"):
            node.process.send_signal(signal.SIGTERM)
            assert node.wait(timeout=10) == 0, "the node has failed"
        with self.phase("start"):
            node.start()
            self.cluster.wait_ready([node], timeout=self.seconds_left())
        with self.phase("check"):
            wait_for(is_checked, self.seconds_left(), "the check after the start")

    # ---- the checks ----

    def unplanned_terms(self):
        """Yields the new terms, except those in which the old member has handed over during its
        removal, or a tablet has then moved to its preferred leader."""
        last_terms = volumes.terms(node for node in self.cluster.nodes if node.ready())
        leaders = {}
        for node in self.cluster.nodes + self.cluster.removed:
            pattern = rf" event=leader .*group=(\d+) leader={node.address} term=(\d+)"
            for group, term in re.findall(pattern, node.log_text()):
                leaders[int(group), int(term)] = node

        preferred = self.is_sharded and self.preferred_leader()
        for group, first_term in self.first_terms.items():
            for term in range(first_term + 1, last_terms[group] + 1):
                before, after = leaders.get((group, term - 1)), leaders.get((group, term))
                is_planned = (
                    term > self.terms_at_removal.get(group, term)
                    and after not in (None, before)
                    and (before is self.old or (group > 0 and after is preferred))
                )
                if not is_planned:
                    yield f"term {term} of group {group}"

    def check(self):
        unplanned = list(self.unplanned_terms())
        self.report(f"{len(unplanned)} unplanned terms")
        if unplanned:
            self.problems.append(f"unplanned: {', '.join(unplanned)}")
        assert not self.problems, "\n".join(self.problems)

        self.cluster.wait_members(self.cluster.nodes)
        done = run_trilith([self.target], "-o", "json", "verify", self.backup_file, timeout=600)
        assert done.returncode == 0 and json.loads(done.stdout)["keys"] == self.keys, done


@pytest.mark.parametrize("layout", ["plain", "shards"])
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.needs(*volumes.DISKS[case.disk].needs))
        for name, case in CASES.items()
    ],
)
def test_a_backup_and_an_exchange_disturb_no_load(name, layout):
    with contextlib.ExitStack() as stack:
        run = Run(stack, f"{name}-{layout}", CASES[name], layout == "shards")
        run.begin_load()
        with run.phase("load alone"):
            time.sleep(run.seconds / 6)
        with run.phase("backup"):
            run.trilith("backup", run.backup_file)
        with run.phase("exchange"):
            run.exchange_member()
        with run.phase("rest of the load"):
            run.end_load()
        run.check()


@pytest.mark.parametrize("layout", ["plain", "shards"])
@pytest.mark.needs(*volumes.Volume.needs)
def test_a_rolling_restart_fails_no_request(layout):
    with contextlib.ExitStack() as stack:
        run = Run(stack, f"restart-{layout}", CASES["flood_volume"], layout == "shards")

        # The leader goes last, so that at least one restart needs a handover.
        nodes = sorted(run.cluster.nodes, key=lambda node: node is run.target)
        for number, node in enumerate(nodes):
            run.target = nodes[number - 1]
            run.begin_load("--no-routing", share=1 / len(nodes))
            time.sleep(run.seconds / 4)
            run.restart(node)
            run.end_load()
        assert not run.problems, "\n".join(run.problems)
        run.cluster.wait_equal()
