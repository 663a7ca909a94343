"""Tests `trilith` as the command of a container, which namespaces imitate: it is process 1, and has
a read-only root and no home. Tests `trilithd` as process 1 too."""

import contextlib
import os
import signal
import subprocess

import pytest

from lib.cluster import Cluster, program, wait_for
from lib.needs import USER_NAMESPACE, has_user_namespaces
from lib.secured import PATIENCE, TIMEOUT

pytestmark = pytest.mark.needs("namespaces")

# The directories are not hidden, because the programs may be in one of them.
SETUP = """for dir in /tmp /var/tmp; do mount --rbind $dir $dir; mount -o remount,bind,ro $dir; done
    exec "$@" """


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster.nodes[0]


@contextlib.contextmanager
def container(node, *words):
    command = ["unshare", *USER_NAMESPACE * has_user_namespaces(), "--pid", "--kill-child"]
    command += ["--mount-proc", "sh", "-ec", SETUP, "sh", program("trilith"), "-e", node.address]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen([*command, *words], env={"PATH": os.environ["PATH"]}, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def children_of(pid):
    with open(f"/proc/{pid}/task/{pid}/children") as file:
        return [int(word) for word in file.read().split()]


def stop(process, number=signal.SIGTERM):
    """Sends a signal to process 1, and returns its exit code."""
    [init] = children_of(process.pid)
    os.kill(init, number)
    return process.wait(PATIENCE)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["term", "int"])
def test_a_verb_without_a_handler_ends_at_a_signal(node, number):
    wait_for(lambda: node.metrics()["trilith_watches"] == 0, PATIENCE, "no watch", node)
    with container(node, "watch", "quiet") as process:
        wait_for(lambda: node.metrics()["trilith_watches"] == 1, PATIENCE, "the watch", node)
        assert stop(process, number) == 128 + number


def test_a_verb_with_a_handler_cleans_up(node):
    script = "trap 'exit 7' TERM; echo held; while sleep 0.1; do :; done"
    with container(node, "lock", "door", "--", "sh", "-c", script) as process:
        assert process.stdout.readline() == "held\n"
        assert stop(process) == 7
    assert node.get("door").status == 404


def test_a_program_does_not_inherit_the_fallback_for_tmpdir(node):
    words = "exec", "env/", "--allow-empty", "--", "sh", "-c", "echo ${TMPDIR-unset}"
    with container(node, *words) as process:
        assert process.stdout.read() == "unset\n"
    assert node.put("env/TMPDIR", "/scratch").status == 201
    with container(node, *words) as process:
        assert process.stdout.read() == "/scratch\n"


def test_the_server_reaps_orphans(new_cluster):
    """Process 1 inherits two children: one has ended, and the test kills the other."""
    cluster = new_cluster(1, start=False)
    [server] = cluster.nodes
    server.wrapper = ["unshare", *USER_NAMESPACE * has_user_namespaces(), "--pid", "--kill-child"]
    server.wrapper += ["sh", "-c", '(sleep 600 &); sleep 0 & exec "$@"', "sh"]
    server.start()
    cluster.wait_ready()

    [init] = children_of(server.process.pid)
    wait_for(lambda: len(children_of(init)) == 1, PATIENCE, "one orphan", server)
    os.kill(children_of(init)[0], signal.SIGKILL)
    wait_for(lambda: not children_of(init), PATIENCE, "no zombie", server)
    server.kill()


def test_a_verb_finds_a_place_for_temporary_files(node):
    with container(node, "import", "-") as process:
        process.communicate('{"key": "stone", "value": "granite"}\n{"keys": 1}\n', TIMEOUT)
    assert process.returncode == 0 and node.get("stone").body == b"granite"
