"""Checks that the libraries and the load generator send concurrent gets to followers too, and that
a failed follower causes no error.

Each library has a program `readers`. Until its input ends, one task increments the key n, and eight
others read it. The program fails after any error, and if a get misses an increment that had ended
before the get began. At the end it prints the number of gets, and how many took over 240 ms.
"""

import contextlib
import json
import random
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from lib.client_libraries import LIBRARIES
from lib.client_programs import PATIENCE, Program, client_environment
from lib.cluster import Cluster, Node, program, wait_for
from lib.damage import flip
from lib.limits import at_least, at_most
from lib.server_process import EXIT_DIR

pytestmark = pytest.mark.slow

READERS_COUNT = 8
# A client avoids a silent follower for 100 times its patience, which is at least 250 ms.
AVOIDED_S = 25
# In this time, a client that avoided no follower would send it twice READERS_COUNT gets.
FROZEN_S = 4

Fault = Callable[[Cluster, Node], None]


@pytest.fixture(scope="module", params=[pytest.param(None, id="c"), *LIBRARIES])
def readers(request: pytest.FixtureRequest) -> list[Any]:
    if request.param is None:
        return [program("tests/system/client_readers")]
    return list(request.param().command("readers"))


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Three nodes, of which the first leads all tablets."""
    with Cluster(3, ["--shards", "1", "--enable-fault-injection"]) as nodes:
        nodes.wait_preferred_leaders()
        first = nodes.nodes[0].request("GET", "/v1/tablets").json()["tablets"][0]
        nodes.nodes.sort(key=lambda node: node.address != first["leader"])
        assert sorted(first["replicas"]) == sorted(node.address for node in nodes.nodes)
        yield nodes


def freeze(_: Cluster, follower: Node) -> None:
    follower.pause()


def kill(_: Cluster, follower: Node) -> None:
    follower.kill()


def cut_off(cluster: Cluster, follower: Node) -> None:
    for other in cluster.nodes[:2]:
        body = json.dumps({"to": other.address})
        assert follower.request("POST", "/v1/faults/fail-link", body).status == 200


def slow_down(_: Cluster, follower: Node) -> None:
    assert follower.request("POST", "/v1/faults/slow-disk", '{"ms":500}').status == 200


def empty(_: Cluster, follower: Node) -> None:
    follower.kill()
    follower.empty()
    follower.start()


def remove(cluster: Cluster, follower: Node) -> None:
    follower.allow_exit(EXIT_DIR)
    response = cluster.nodes[0].request("DELETE", f"/v1/cluster/members/{follower.address}")
    assert response.status in (200, 202), response


FAULTS = [freeze, kill, cut_off, slow_down, empty, remove]


def served(node: Node) -> int:
    """Returns the number of requests for keys that the node has received."""
    prefix = "trilith_http_requests_total{"
    counts = node.metrics().items()
    return int(sum(n for name, n in counts if name.startswith(prefix) and 'family="kv"' in name))


def wait_served(node: Node, count: int) -> None:
    """Waits for further requests at the node, at any rate."""

    def wait_beyond(reached: int) -> None:
        wait_for(lambda: served(node) > reached, PATIENCE, f"a request at {node.address}")

    goal = served(node) + count
    while (reached := served(node)) < goal:
        wait_beyond(reached)
        time.sleep(0.05)  # Requests for the metrics would otherwise displace the gets.


def wait_followers_tried(cluster: Cluster) -> None:
    """Waits for the first get of each follower. Further gets are not certain, because a client
    avoids a follower that a busy machine has delayed."""
    followers = cluster.nodes[1:]
    wait_for(lambda: all(map(served, followers)), PATIENCE, "a get at each follower")


@pytest.mark.tier(3)
@pytest.mark.parametrize("fault", FAULTS)
def test_library_outlasts_a_failed_follower(
    readers: list[Any], cluster: Cluster, fault: Fault
) -> None:
    leader, *followers = cluster.nodes
    running = Program(readers, client_environment(cluster, leader.address))
    with contextlib.ExitStack() as stack:
        stack.callback(running.kill)
        wait_followers_tried(cluster)
        wait_served(leader, 500)
        at_least(f"{fault.__name__}: gets of a follower before", min(map(served, followers)), 50)
        fault(cluster, followers[-1])
        wait_served(leader, 1000)
        running.finish()
    gets_count, slow_count = map(int, running.lines[0].split())
    at_most(f"{fault.__name__}: gets over 240 ms", 100 * slow_count / gets_count, 5, " %")


def unaccepted_count(node: Node) -> int:
    """Returns the number of connections in the queue of the node's listening socket."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
    listening = [row for row in rows if row[1].endswith(f":{node.port:04X}") and row[3] == "0A"]
    return int(listening[0][4].split(":")[1], 16)


def check_avoided_when_frozen(follower: Node) -> None:
    """Freezes a follower that gets requests, and checks that each reader tries it at most once in
    AVOIDED_S. A reader closes the connection of a get that it abandons, so its further gets need
    new connections, which the kernel counts."""
    began = time.monotonic()
    follower.pause()
    time.sleep(FROZEN_S)
    count = unaccepted_count(follower)
    assert count <= READERS_COUNT * (1 + (time.monotonic() - began) // AVOIDED_S)


@pytest.mark.tier(3)
def test_library_avoids_a_frozen_follower(readers: list[Any], cluster: Cluster) -> None:
    running = Program(readers, client_environment(cluster, cluster.nodes[0].address))
    with contextlib.ExitStack() as stack:
        stack.callback(running.kill)
        wait_followers_tried(cluster)
        check_avoided_when_frozen(cluster.nodes[-1])
        running.finish()


@pytest.mark.tier(3)
def test_libtrilith_spares_the_last_file_descriptors(cluster: Cluster) -> None:
    leader, *followers = cluster.nodes
    script = 'ulimit -n 200; for _ in {1..100}; do exec {fd}</dev/null; done; exec "$0"'
    command = ["bash", "-c", script, program("tests/system/client_readers")]
    running = Program(command, client_environment(cluster, leader.address))
    with contextlib.ExitStack() as stack:
        stack.callback(running.kill)
        wait_served(leader, 6000)
        running.finish()
    assert [served(follower) for follower in followers] == [0, 0]


def start_bench(cluster: Cluster, *options: str) -> subprocess.Popen[bytes]:
    command = [program("trilith-bench"), "--targets", cluster.nodes[0].address, "--keys", "100"]
    return subprocess.Popen([*command, *options], stdout=subprocess.PIPE)


def result_of(bench: subprocess.Popen[bytes]) -> dict[str, int]:
    with bench:
        result: dict[str, int] = json.loads(bench.communicate()[0])
    assert result["failed"] == result["not_found"] == 0, result
    return result


@pytest.mark.tier(3)
def test_bench_sends_only_concurrent_gets_to_followers(cluster: Cluster) -> None:
    result_of(start_bench(cluster, "--fill"))
    result_of(start_bench(cluster, "--mode", "put", "--seconds", "1"))
    result_of(start_bench(cluster, "--mode", "get", "--seconds", "1", "--connections", "1"))
    assert [served(follower) for follower in cluster.nodes[1:]] == [0, 0]
    result = result_of(start_bench(cluster, "--mode", "get", "--seconds", "1"))
    assert result["by_followers"] > 0, result
    # A follower gets its share only while it is about as fast as the leader.
    at_least(
        "bench: gets by followers", 100 * result["by_followers"] / result["responses"], 10, " %"
    )
    assert result["forwarded"] == 0, result


@contextlib.contextmanager
def reading_bench(cluster: Cluster, seconds: int) -> Iterator[subprocess.Popen[bytes]]:
    """Starts concurrent gets, and yields the load generator when the followers have got some."""
    result_of(start_bench(cluster, "--fill"))
    options = "--mode", "get", "--seconds", str(seconds), "--connections", str(READERS_COUNT)
    with start_bench(cluster, *options) as bench:
        wait_followers_tried(cluster)
        yield bench


@pytest.mark.tier(3)
@pytest.mark.parametrize("fault", [freeze, kill, cut_off])
def test_bench_outlasts_a_failed_follower(cluster: Cluster, fault: Fault) -> None:
    with reading_bench(cluster, 3) as bench:
        fault(cluster, cluster.nodes[-1])
        result = result_of(bench)
    at_most(f"bench: {fault.__name__}: p99 of gets", result["p99_us"] / 1000, 240, " ms")


@pytest.mark.tier(3)
def test_bench_avoids_a_frozen_follower(cluster: Cluster) -> None:
    with reading_bench(cluster, FROZEN_S + 1) as bench:
        check_avoided_when_frozen(cluster.nodes[-1])
        result_of(bench)


@pytest.mark.tier(3)
def test_bench_outlasts_a_damaged_follower(cluster: Cluster) -> None:
    result_of(start_bench(cluster, "--fill"))
    cluster.wait_flushed()
    follower = cluster.nodes[-1]
    flip(follower, 1, "value", random.Random(1), [f"bench/{i:010}" for i in range(100)])

    def has_met_the_damage() -> bool:
        result_of(start_bench(cluster, "--mode", "get", "--seconds", "1"))
        return "damaged" in follower.log_text()

    wait_for(has_met_the_damage, PATIENCE, "a get of the damaged row")
