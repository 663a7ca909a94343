"""Checks that a system test fails if one of its nodes crashes or leaks, although all requests
succeed, and that a killed test leaves nothing behind. The faulty tests run in another pytest."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from lib.cluster import ROOT, wait_for

PRELUDE = """
import os, signal, threading, pytest
from lib.cluster import Cluster
from lib.shim import ALLOW_PRELOAD

def abort(node):
    os.kill(node.process.pid, signal.SIGABRT)
    node.wait()
"""
LEAK = """
#include <stdlib.h>
void *volatile last;
__attribute__((constructor)) static void leak(void)
{
    for (int i = 0; i < 100; i++) last = malloc(1000);
}
"""


def run_failing(directory, source):
    """Runs tests of which some must fail, and returns the output of pytest."""
    (directory / "test_faulty.py").write_text(PRELUDE + textwrap.dedent(source))
    (directory / "conftest.py").symlink_to(f"{ROOT}/tests/conftest.py")
    done = subprocess.run(
        ["prlimit", "--core=0", sys.executable, "-m", "pytest", "-c", "/dev/null", "--rootdir=."],
        cwd=directory,
        env={**os.environ, "PYTHONPATH": f"{ROOT}/tests/system"},
        capture_output=True,
        text=True,
        timeout=300,
    )
    assert done.returncode != 0, done.stdout
    return done.stdout + done.stderr


def test_an_aborted_follower_fails_its_test(tmp_path):
    source = """
        @pytest.fixture(scope="module")
        def shared():
            with Cluster(3) as cluster:
                yield cluster

        def test_restarted(shared):
            follower = shared.followers()[0]
            abort(follower)
            shared.wait_ready([follower.start()])

        def test_expected(shared):
            follower = shared.followers()[0]
            abort(follower)
            follower.wait_exit(-signal.SIGABRT)

        def test_killed_afterwards():
            with Cluster(3) as cluster:
                follower = cluster.followers()[0]
                abort(follower)
                follower.kill()
                assert cluster.leader().put("a", "1").status == 201
    """
    output = run_failing(tmp_path, source)
    assert "2 failed, 1 passed" in output and "test_expected" not in output, output
    assert output.count("ended unexpectedly with -6") >= 2, output


@pytest.mark.tier(4)
def test_a_leak_in_a_follower_fails_its_test(tmp_path):
    """Needs the build with AddressSanitizer."""
    command = ["cc", "-shared", "-fPIC", "-xc", "-o", tmp_path / "leak.so", "-"]
    subprocess.run(command, input=LEAK, text=True, check=True)
    source = """
        def test_leak(cluster):
            follower = cluster.followers()[0]
            follower.kill()
            follower.start(env={"LD_PRELOAD": os.path.abspath("leak.so"), **ALLOW_PRELOAD})
            cluster.wait_ready()
    """
    output = run_failing(tmp_path, source)
    assert "ended unexpectedly" in output and "detected memory leaks" in output, output


def test_a_killed_test_leaves_no_node_and_no_data(tmp_path):
    source = """
        def test_killed(new_cluster):
            cluster = new_cluster(1, env={"TRILITH_TEST_DIR": ""}, start=False, secured=True)
            starter = threading.Thread(target=cluster.nodes[0].start)
            starter.start()
            starter.join()
            cluster.wait_ready()
            cluster.nodes[0].pause()
            with open("left", "w") as file:
                print(cluster.nodes[0].process.pid, cluster.dir, file=file)
            os.kill(os.getpid(), signal.SIGKILL)
    """
    run_failing(tmp_path, source)
    pid, directory = (tmp_path / "left").read_text().split()

    def has_ended():
        try:
            return ") Z " in Path(f"/proc/{pid}/stat").read_text()
        except OSError:
            return True

    wait_for(has_ended, 10, "the end of the node")
    wait_for(lambda: not os.path.exists(directory), 10, "the deletion of the data")
