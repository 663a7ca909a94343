"""Tests many waiters for locks, and waiters of two releases. test_client_scenarios.py describes the
programs."""

import itertools
import random
import shutil
import signal
import subprocess
import sys

import pytest

from lib import npm
from lib.client_cluster import ClientCluster, queue_of
from lib.client_libraries import LIBRARIES, JavaScriptLibrary, PythonLibrary
from lib.cluster import ROOT, wait_for
from lib.old_version import PREVIOUS_RELEASE

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("library", LIBRARIES)
def test_waits_leave_descriptors_for_the_rest(library):
    command = library().command("scenarios")
    with ClientCluster(1) as cluster:
        cluster.run("put", "taken", "")
        limited = "sh", "-c", 'ulimit -n 128; exec "$@"', "sh"
        waiter = cluster.spawn(*limited, *command, "waits", "200", stdin=subprocess.PIPE)
        wait_for(lambda: len(queue_of(cluster, "taken")) >= 32, 20, "the entries")

        print(file=waiter.process.stdin, flush=True)
        assert waiter.line(0) == "acquired"
        assert len(queue_of(cluster, "taken")) == 32
        cluster.run("del", "taken")
        waiter.end(0)
        assert waiter.lines == ["acquired", "200"]


def previous_commands(directory):
    """Returns the commands of the program `scenarios` with the libraries of the previous release."""
    git = "git", "-c", f"safe.directory={ROOT}", "-C", ROOT
    archive = subprocess.check_output([*git, "archive", PREVIOUS_RELEASE, "clients"])
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)

    project = directory / "project"
    project.mkdir()
    npm.install_library(project, directory / "clients/javascript")
    script = shutil.copy(npm.LIBRARY / "test/scenarios.mjs", project)
    python = sys.executable, f"{PythonLibrary.SOURCE}/tests/scenarios.py"
    return [["env", f"PYTHONPATH={directory}/clients/python", *python], ["node", script]]


def check_order(cluster, commands):
    cluster.run("put", "k", "")
    waiters = []
    for command in [*commands, *reversed(commands)]:
        waiters.append(cluster.spawn(*command, "contend", "k", "60"))
        wait_for(lambda: len(queue_of(cluster, "k")) == len(waiters), 20, "the entry")

    cluster.run("del", "k")
    fences = [int(waiter.line(0).split()[0]) for waiter in waiters]
    assert fences == sorted(fences)
    for waiter in waiters:
        waiter.process.kill()


def check_one_holder(cluster, commands, chance):
    """Checks that no two waiters ever believe at the same time that they hold the lock."""
    waiters = [cluster.spawn(*command, "contend", "the/lock", "2") for command in commands * 2]
    ended = []

    def advance(paused=None):
        for waiter in waiters:
            if waiter is not paused:
                waiter.line(len(waiter.lines))

    def kill_leader():
        node = cluster.leader()
        node.kill()
        advance()
        cluster.restart(node)

    def pause_leader():
        node = cluster.leader()
        node.pause()
        advance()
        node.resume()

    def cut_off_leader():
        node = cluster.leader()
        cluster.set_links(node, "fail")
        advance()
        cluster.set_links(node, "fix")

    def kill_waiter():
        ended.append(waiters.pop(chance.randrange(len(waiters))))
        ended[-1].process.kill()
        waiters.append(cluster.spawn(*ended[-1].process.args))

    def pause_waiter():
        waiter = chance.choice(waiters)
        waiter.process.send_signal(signal.SIGSTOP)
        advance(waiter)
        advance(waiter)
        waiter.process.send_signal(signal.SIGCONT)

    faults = [kill_leader, pause_leader, cut_off_leader, kill_waiter, pause_waiter] * 2
    chance.shuffle(faults)
    for fault in faults:
        advance()
        fault()
    advance()

    turns = sorted(tuple(map(int, line.split())) for w in waiters + ended for line in w.lines)
    for (fence, _, end), (next_fence, next_begin, _) in itertools.pairwise(turns):
        assert fence < next_fence and end < next_begin


@pytest.mark.tier(4)
@PythonLibrary.NEEDS
@pytest.mark.needs("history", "npm", "py:aiohttp")
@pytest.mark.parametrize("options", [(), ("--shards", "1")], ids=["plain", "shards"])
def test_libraries_of_the_previous_release_share_the_order_and_the_lock(options, seed, tmp_path):
    current = [library().command("scenarios") for library in (PythonLibrary, JavaScriptLibrary)]
    commands = [*current, *previous_commands(tmp_path)]
    with ClientCluster(3, *options) as cluster:
        check_order(cluster, commands)
        check_one_holder(cluster, commands, random.Random(seed))
