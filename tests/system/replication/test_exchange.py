"""Tests that machines can be exchanged by automation that sees only exit codes and readiness.

The settings and commands are those of docs/operations/autoscaling.md, and run unchanged: the
clusters are secured, and each machine has its own /etc. Clients write during all exchanges, and no
acknowledged write may be lost.
"""

import contextlib
import itertools
import os
import re
import shutil
import subprocess
import textwrap
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lib.cluster import BUILD, ROOT, Node, wait_for, wait_output
from lib.load import Load
from lib.old_version import groups_of, wait_equal
from lib.scale import PROBES, ZONES, view_of

pytestmark = [
    pytest.mark.needs("curl"),
    pytest.mark.timing("default"),
    pytest.mark.slow,
    pytest.mark.private_network,
]

HOSTS = iter([f"127.1.{i}.{k}" for i in range(4) for k in range(1, 255)])


class Settings:
    replace_after = "15s"  # the value of --replace-after while all machines are exchanged twice


class Group:
    """An autoscaling group that follows the manual. Nodes are ended with SIGKILL."""

    def __init__(self, new_cluster, shards, zones=False, options=()):
        with open(f"{ROOT}/docs/operations/autoscaling.md") as page:
            blocks = re.findall(r"```\w+\n(.*?) *```", page.read(), re.DOTALL)
        self.settings, self.launch_hook, self.termination_hook = map(textwrap.dedent, blocks)

        self.cluster = new_cluster(0, options, start=False, secured=True)
        self.credentials = ["--secret-file", self.cluster.keys.secret_file]
        dead = "".join(f"127.0.9.{i} trilith.internal\n" for i in range(1, 11))
        Path(self.cluster.dir, "hosts").write_text(dead)
        view = ",".join(self.add_machine().address for _ in range(3 * max(shards, 1)))
        if zones:
            self.cluster.spread_over(*ZONES)
        settings = re.sub(r"join = .*", f"view = {view}", self.settings)
        for node in self.cluster.nodes:
            self.boot(node, settings + (f"shards = {shards}\n" if shards else ""))
        self.cluster.wait_ready()
        self.is_sharded = shards > 0
        self.name = f"shards={shards} zones={zones}"
        wait_for(lambda: self.shape()["can_lose"] == 1, 20, "the first leaders")
        self.first_shape = self.shape()

    def add_machine(self):
        """Returns the node of a new machine, which the group's name lists from now on."""
        node = Node(self.cluster, 8080, next(HOSTS))
        with open(f"{self.cluster.dir}/hosts", "a") as hosts:
            print(node.host, "trilith.internal", file=hosts)

        etc = Path(f"{node.dir}.etc")
        (etc / "trilith").mkdir(parents=True)
        (etc / "hosts").symlink_to(os.path.abspath(hosts.name))
        (etc / "host.conf").write_text("multi on\n")
        (etc / "nsswitch.conf").write_text("hosts: files\n")
        shutil.copy("/etc/ld.so.cache", etc)
        shutil.copy(self.cluster.keys.secret_file, etc / "trilith")
        shutil.copy(f"{ROOT}/debian/trilith.conf", etc / "trilith")
        script = 'mount --bind "$0" /etc && exec "$@"'
        node.wrapper = ["unshare", "--mount", "sh", "-c", script, str(etc)]
        self.cluster.nodes.append(node)
        return node

    def boot(self, node, settings):
        with open(f"{node.dir}.etc/trilith/trilith.conf", "a") as file:
            file.write(settings.replace("$ADDRESS", node.address))
        command = [*node.wrapper, node.program, "--config", "/etc/trilith/trilith.conf"]
        command += ["--data-dir", node.dir, *self.cluster.options]
        return node.spawn(command, env={**os.environ, **node.env})

    def run_hook(self, hook, node):
        """Runs a hook on the node's machine, or on the newest machine if the node has ended."""
        machine = node if node in self.cluster.nodes else self.cluster.nodes[-1]
        env = {**os.environ, "PATH": f"{BUILD}:{os.environ['PATH']}", "ADDRESS": node.address}
        command = [*machine.wrapper, "sh", "-c", 'sudo() { "$@"; }\n' + hook]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done

    def launch(self, like):
        """Starts a new machine in the zone of the node `like`, and waits for the launch hook."""
        node = self.add_machine()
        node.env.update(like.env)
        self.run_hook(self.launch_hook, self.boot(node, self.settings))
        return node

    def end(self, node, has_hook=False):
        if has_hook:
            self.run_hook(self.termination_hook, node)
        node.kill()
        node.empty()
        self.cluster.drop(node)

    def exchange_all(self, launches_first, has_hook):
        for old in list(self.cluster.nodes):
            if launches_first:
                self.launch(old)
            self.end(old, has_hook)
            if not launches_first:
                self.launch(old)
            self.write_everywhere()

    def write_everywhere(self):
        node = self.cluster.nodes[0]
        for key in PROBES:
            wait_for(lambda: node.put(key, "value").status in (200, 201), 20, f"a write of {key}")

    def shape(self):
        """Returns the tolerance and the balance of the running nodes."""
        view = view_of(self.cluster.nodes[0])
        running = {node.address for node in self.cluster.nodes}
        shards = view["shards"] if self.is_sharded else []
        return {
            "can_lose": view["can_lose"],
            "survives_zone_loss": view["survives_zone_loss"],
            "replicas": [len(groups_of(node)) for node in self.cluster.nodes],
            "voters": sorted([a in running for a in g["voters"]] for g in view["groups"]),
            "shards": [[a in running for a in s["members"]] for s in shards],
        }

    def wait_first_shape(self, timeout=60):
        def is_restored():
            time.sleep(0.5)
            return self.shape() == self.first_shape

        try:
            wait_for(is_restored, timeout, f"the first shape with {self.name}")
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.shape()}, not {self.first_shape}") from None

    @contextlib.contextmanager
    def load(self):
        with Load(self.cluster, clients=3, pause=0.1) as load:
            load.wait_progress()
            yield
            load.wait_progress()
        load.check(self.cluster.nodes[0])
        wait_equal(self.cluster)


def at_once(scenario, cases):
    """Runs the scenario for all cases concurrently, because it mostly waits for timers.

    Each case is a group and the scenario's other arguments. Every failure is reported.
    """
    with ThreadPoolExecutor(len(cases)) as pool:
        futures = [pool.submit(scenario, *case) for case in cases]
    failures = [
        f"{group.name} {arguments}:\n{''.join(traceback.format_exception(future.exception()))}"
        for (group, *arguments), future in zip(cases, futures)
        if future.exception() is not None
    ]
    if failures:
        pytest.fail("\n".join(failures), pytrace=False)


@pytest.mark.tier(3)
def test_a_second_machine_may_end_when_the_new_one_is_ready(new_cluster):
    def scenario(group):
        first, second, _ = group.cluster.nodes
        with group.load():
            group.end(first)
            group.launch(first)
            group.end(second)
            group.write_everywhere()
        wait_output(
            group.cluster.nodes, [*group.credentials, "status"], 0, f"{first.address} is demoted"
        )
        group.run_hook(group.termination_hook, first)

    at_once(scenario, [[Group(new_cluster, shards)] for shards in (0, 1)])


def test_a_waiting_joiner_is_not_listed_as_a_voter(cluster):
    dead, first, _ = cluster.nodes
    dead.kill()
    joiner = cluster.add(first).start()
    wait_output([first], ["status"], 0, f"{dead.address} does not respond and still votes")
    wait_output([first], ["members"], 0, f"{joiner.address}  learner")
    cluster.wait_ready([dead.start(), joiner])
    wait_output([first], ["members"], 0, f"{joiner.address}  voter")


@pytest.mark.tier(3)
def test_all_spares_may_end_at_once(new_cluster):
    group = Group(new_cluster, 1)
    spares = [group.launch(node) for node in list(group.cluster.nodes)]
    group.run_hook(
        "trilith -e trilith.internal:8080 --secret-file /etc/trilith/secret members", spares[0]
    )
    for spare in spares:
        group.end(spare)
    for spare in spares:
        group.run_hook(group.termination_hook, spare)
    group.wait_first_shape()


@pytest.mark.tier(3)
def test_removals_do_not_shrink_the_shards(new_cluster):
    group = Group(new_cluster, 2)
    with group.load():
        group.exchange_all(launches_first=True, has_hook=True)
        group.wait_first_shape()

        dead = group.cluster.nodes[0]
        group.end(dead)
        group.run_hook(group.termination_hook, dead)
        group.launch(dead)
        group.wait_first_shape()


@pytest.mark.tier(3)
def test_dead_members_leave_the_list(new_cluster):
    def scenario(group, launches_first):
        with group.load():
            group.exchange_all(launches_first, has_hook=False)
            group.cluster.wait_members(group.cluster.nodes)
            group.wait_first_shape()

    options = ["--replace-after", "5s", "--remove-after", "5s"]
    at_once(scenario, [[Group(new_cluster, n, True, options), n == 0] for n in (0, 1)])


@pytest.mark.tier(3)
@pytest.mark.parametrize("has_hook", [True, False], ids=["hook", "no_hook"])
def test_all_machines_are_exchanged_twice(new_cluster, settings, has_hook):
    def scenario(group, launches_first):
        began = time.monotonic()
        with group.load():
            for _ in range(2):
                group.exchange_all(launches_first, has_hook)
            exchanged = time.monotonic()
            group.wait_first_shape(300)
        print(
            f"{group.name} {launches_first=} {has_hook=}: exchanged in {exchanged - began:.0f} s, "
            f"as at first {time.monotonic() - exchanged:.0f} s later"
        )

    cases = itertools.product((0, 2), (False, True), (False, True))
    options = ["--replace-after", settings.replace_after]
    groups = [[Group(new_cluster, n, zones, options), order] for n, zones, order in cases]
    at_once(scenario, groups)
