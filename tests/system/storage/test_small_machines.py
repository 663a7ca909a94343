"""Tests nodes with default options in a small address space, and in cgroups with little memory.

The cgroups need root. The data must be on a disk, because the files of a tmpfs count as memory.
"""

import contextlib
import os
import re
import resource
import signal
import socket
import subprocess

import pytest

from lib.cluster import program, run_trilith, wait_for
from lib.memory import limited_cluster

pytestmark = [pytest.mark.slow, pytest.mark.needs("cgroups", "disk")]

MIB, GIB = 1 << 20, 1 << 30
SMALL_ADDRESS_SPACE = ["prlimit", f"--as={512 * GIB}"]


class Settings:
    seconds = 2  # the length of each phase of load


def logged(node, event):
    """Returns the fields of the last line with this event in the node's log, or None."""
    lines = re.findall(rf" event={event} (.*)", node.log_text())
    return dict(re.findall(r"(\w+)=(\S+)", lines[-1])) if lines else None


def bench(nodes, *options):
    """Runs trilith-bench and checks that all nodes survive. Repeats a run in which a busy machine
    completed no request."""
    command = [program("trilith-bench"), "--targets", ",".join(node.address for node in nodes)]
    for _ in range(5):
        done = subprocess.run([*command, *options], capture_output=True, text=True, timeout=600)
        assert all(
            node.running for node in nodes
        ), f"a node has ended during {options}: {[n.process.poll() for n in nodes]}"
        assert done.stdout, done
        if done.returncode == 0:
            return
    raise AssertionError(done)


# ---- nodes with a limited address space ----


@pytest.mark.tier(3)
@pytest.mark.sample("defaults")
@pytest.mark.parametrize(
    "count, options",
    [(1, []), (1, ["--map-size", "64MiB"]), (2, ["--replicas", "3"])],
    ids=["defaults", "map_size", "joining"],
)
def test_nodes_run_in_a_small_address_space(new_cluster, count, options):
    """Checks that nodes run in a small address space, including a joining node, which cannot know
    in advance whether the cluster is sharded."""
    cluster = new_cluster(count, start=False)
    for node in cluster.nodes:
        node.wrapper = SMALL_ADDRESS_SPACE
        node.start(options)
    cluster.wait_ready()
    first = cluster.nodes[0]
    assert first.put("stone", "granite").status == 201
    map_size = int(logged(first, "small_address_space")["map_size"].removesuffix("MiB")) * MIB
    assert map_size == 64 * MIB if "--map-size" in options else map_size >= 8 * GIB, map_size
    assert first.metrics()["trilith_map_limit_bytes"] == map_size
    assert run_trilith(cluster.nodes, "defrag").returncode == 0
    if "--replicas" in options:
        joiner = cluster.add(first)
        joiner.wrapper = SMALL_ADDRESS_SPACE
        cluster.wait_ready([joiner.start()])
        wait_for(
            lambda: len(joiner.request("GET", "/v1/status").json()["groups"]) == 25,
            60,
            "all tablets",
            joiner,
        )
    assert first.kill(signal.SIGTERM) == 0
    for words in (
        ["inspect", first.dir],
        ["backup", "--dir", first.dir, os.path.join(cluster.dir, "saved")],
    ):
        done = subprocess.run(
            [*SMALL_ADDRESS_SPACE, program("trilith"), *words], capture_output=True, timeout=120
        )
        assert done.returncode == 0, done
    cluster.wait_ready([first.start(options)])
    assert first.get("stone").body == b"granite"
    if not options:
        print(f"small_machines: 512 GiB of address space allow tables of {map_size // GIB} GiB")


# ---- nodes with limited memory ----


def unread_responses(node, count):
    """Returns connections whose clients have requested large values, and do not read them."""
    sockets = [socket.create_connection((node.host, node.port)) for _ in range(count)]
    for sock in sockets:
        sock.sendall(b"GET /v1/kv/large HTTP/1.1\r\nHost: localhost\r\n\r\n" * 8)
    return sockets


def unfinished_requests(node, count):
    """Sends requests that are too small to count against --client-memory, and leaves them
    unfinished."""
    with contextlib.ExitStack() as stack:
        for _ in range(min(count, resource.getrlimit(resource.RLIMIT_NOFILE)[0] - 100)):
            sock = stack.enter_context(socket.create_connection((node.host, node.port)))
            with contextlib.suppress(ConnectionError):
                sock.sendall(b"GET /livez HTTP/1.1\r\nX: " + b"a" * 15000)
    wait_for(node.ready, 30, "the node to serve again", node)


@pytest.mark.tier(3)
@pytest.mark.usefixtures("many_files")
@pytest.mark.parametrize(
    "limit, options",
    [(128 * MIB, []), pytest.param(256 * MIB, ["--shards", "1"], marks=pytest.mark.tier(3))],
    ids=["plain", "shards"],
)
def test_nodes_survive_loads_with_little_memory(settings, limit, options):
    peak, seconds = 0, str(settings.seconds)
    with limited_cluster(3, limit, options) as cluster:
        nodes = cluster.nodes
        assert all(logged(n, "small_memory")["limit"] == f"{limit // MIB}MiB" for n in nodes)
        assert not any(logged(n, "memory_too_small") for n in nodes)
        assert nodes[0].put("large", bytes(MIB)).status == 201

        def load(targets, *words):
            nonlocal peak
            bench(targets, *words)
            peak = max(peak, *(node.rss_anon() for node in targets))

        nodes[2].kill()
        load(nodes[:2], "--fill", "--keys", "1500", "--value-bytes", "100000", "--connections", "8")
        assert int(run_trilith(nodes[:2], "scan", "--count", text=True).stdout) == 1501
        # The restarted node needs a snapshot, because it has missed more entries than the log
        # retains.
        nodes[2].start()
        load(nodes[:2], "--seconds", seconds, "--keys", "1000000", "--value-bytes", "100")
        cluster.wait_ready()
        with contextlib.ExitStack() as stack:
            for sock in unread_responses(nodes[0], 200):
                stack.enter_context(sock)
            large_values = ["--keys", "100", "--value-bytes", str(MIB)]
            load(nodes, "--seconds", seconds, *large_values, "--mode", "mixed")
        unfinished_requests(nodes[1], 8000)
        for words in (["backup", os.path.join(cluster.dir, "saved")], ["scrub"], ["defrag"]):
            done = run_trilith(nodes, *words, timeout=600)
            assert done.returncode == 0, done
        assert all(node.get("large").body == bytes(MIB) for node in nodes)
    print(f"small_machines: besides the page cache, nodes used {peak // MIB} of {limit // MIB} MiB")


@pytest.mark.parametrize(
    "limit, options",
    [(64 * MIB, []), (128 * MIB, ["--shards", "1"]), (256 * MIB, ["--client-memory", "256MiB"])],
    ids=["plain", "shards", "client_memory"],
)
def test_a_node_warns_of_too_little_memory(limit, options):
    with limited_cluster(1, limit, options) as cluster:
        assert logged(cluster.nodes[0], "memory_too_small")["limit"] == f"{limit // MIB}MiB"
