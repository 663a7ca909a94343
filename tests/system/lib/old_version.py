"""Builds an old version, replaces the programs of a cluster's nodes, and compares their state."""

import os
import re
import shutil
import signal
import subprocess
import time
import zlib

from lib import cluster
from lib.cluster import run_trilith, wait_for

# The Git commit of the previous release; see "A release" in CONTRIBUTING.md.
PREVIOUS_RELEASE = "25e60e87"
# The Git commit of the last version with the previous format, and that format.
REVISION = "25e60e87"
OLD_FORMAT = 9
PROGRAMS = ("trilithd", "trilith")


def run(*command, **more):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **more)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(command)}: {done.stdout.decode(errors='replace')[-2000:]}")


def has_history():
    """Returns whether the sources are a Git checkout that has the previous version."""
    if not os.path.exists(os.path.join(cluster.ROOT, ".git")):
        return False  # Git would otherwise find a checkout around an unpacked archive.
    git = ["git", "-c", f"safe.directory={cluster.ROOT}", "-C", cluster.ROOT]
    command = [*git, "cat-file", "-e", f"{REVISION}^{{commit}}"]
    return bool(shutil.which("git")) and not subprocess.call(command, stderr=subprocess.DEVNULL)


def compiler():
    """Returns the command of the compiler with which this build was configured."""
    with open(os.path.join(cluster.BUILD, "Makefile")) as file:
        return re.search(r"(?m)^CC = (.*)", file.read())[1].strip()


def build_old(revision=REVISION, is_optimized=False):
    """Returns the directory with the programs of an earlier Git revision, and builds them
    if necessary. Optimized programs have the compiler of this build and the optimization of
    tests/runner/build.sh, so that their speed can be compared."""
    source, folder, flags = cluster.ROOT, f"old-{revision}", ["CFLAGS=-O0 -pipe"]
    if is_optimized:
        flags = [f"CC={compiler()}", "CFLAGS=-g1 -O2 -pipe"]
        # Programs from another compiler must not be reused.
        folder += f"-{zlib.crc32(repr(flags).encode()):08x}"
    target = os.path.join(os.path.abspath(cluster.BUILD), folder)
    build = os.path.join(target, "build")
    if all(os.path.exists(os.path.join(build, name)) for name in PROGRAMS):
        return build
    os.makedirs(build, exist_ok=True)
    archive = os.path.join(target, "source.tar")
    run("git", "-c", f"safe.directory={source}", "-C", source, "archive", "-o", archive, revision)
    run("tar", "-xf", archive, "-C", target)
    if not os.path.exists(os.path.join(target, "configure")):
        run("autoreconf", "-i", cwd=target)
    if h2o := cluster.h2o_directory():
        flags.append(f"--with-h2o={h2o}")
    run("../configure", "--disable-dependency-tracking", *flags, cwd=build)
    run("make", "-s", "-j2", *PROGRAMS, cwd=build)
    return build


def expect(code, text, nodes, *words, **options):
    done = run_trilith(nodes, *words, text=True, **options)
    assert done.returncode == code and text in done.stdout + done.stderr, (words, done)
    return done.stdout


def groups_of(node):
    return node.request("GET", "/v1/status").json()["groups"]


def terms_of(nodes):
    """Returns the highest term of each Raft group, from which tests count leader changes."""
    return dict(
        sorted((group["group"], group["term"]) for node in nodes for group in groups_of(node))
    )


def steps_of(c):
    """Returns lists of nodes that may be down together: one member of each shard, beginning with
    the preferred leaders."""
    if "--shards" not in c.options:
        return [[node] for node in c.nodes]
    nodes = {node.address: node for node in c.nodes}
    shards = c.nodes[0].request("GET", "/v1/cluster").json()["shards"]
    return [
        [nodes[address] for address in step]
        for step in zip(*(shard["members"] for shard in shards))
    ]


def replace(c, nodes, program):
    """Restarts the nodes with the trilithd executable `program`, to upgrade or downgrade them."""
    for node in nodes:
        assert (
            node.kill(signal.SIGTERM) == 0
        ), f"{node.address} ended with {node.process.returncode}"
    for node in nodes:
        node.program = program
        node.start()
    c.wait_ready()


def wait_equal(c):
    """Waits until the replicas of each group have applied the same entries with the same result."""

    def is_equal():
        time.sleep(0.1)
        states = {
            (g["group"], g["applied"], g["rows_digest"], g["records_digest"])
            for n in c.nodes
            for g in groups_of(n)
        }
        return len(states) == len({state[0] for state in states})

    wait_for(is_equal, 30, "equal replicas")


if __name__ == "__main__":
    # Without the commit, the tests that need the old version are skipped.
    if has_history():
        build_old()
