"""Measures how long a cluster has no leader after SIGKILL, and after SIGSTOP and SIGCONT. Also
checks that a load writes every key despite a failover."""

import json
import subprocess
import time

import pytest

from lib.cluster import Cluster, program, wait_for
from lib.limits import at_most

pytestmark = pytest.mark.timing("default")


class Settings:
    tries = 5  # the number of times that the leader is killed


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


def write_until_accepted(nodes, key, value, limit=60):
    """Retries a write on each node in turn, and returns the seconds until a node accepts it."""
    start = time.monotonic()
    while time.monotonic() - start < limit:
        for node in nodes:
            try:
                if node.put(key, value, timeout=2).status in (200, 201):
                    return time.monotonic() - start
            except OSError:
                pass
    raise AssertionError(f"no write was accepted within {limit} s")


def test_a_killed_leader_is_replaced(cluster, settings):
    times, tries = [], settings.tries
    for number in range(tries):
        leader = cluster.leader()
        rest = [n for n in cluster.nodes if n is not leader]
        leader.kill()
        times.append(write_until_accepted(rest, "failover", str(number)))
        leader.start()
        cluster.wait_ready()
    times.sort()
    print(
        f"failover: kill -9 of the leader, {tries} tries: median {times[tries // 2] * 1000:.0f} "
        f"ms, slowest {times[-1] * 1000:.0f} ms, {sum(t <= 1.5 for t in times)} within 1.5 s"
    )
    at_most("kill -9 of the leader: 95 % of the outages", times[(tries - 1) * 95 // 100], 1.5, " s")


def highest_term(cluster):
    return max(cluster.data_group(n)["term"] for n in cluster.nodes if n.running)


def test_a_paused_leader_is_replaced_and_serves_no_stale_read(cluster):
    write_until_accepted(cluster.nodes, "stopped", "old")
    leader = cluster.leader()
    rest = [n for n in cluster.nodes if n is not leader]
    leader.pause()
    start = time.monotonic()
    wait_for(
        lambda: {n.status()["leader"] for n in rest} in [{r.address} for r in rest],
        10,
        "a new leader",
    )
    elapsed = time.monotonic() - start
    write_until_accepted(rest, "stopped", "new")
    time.sleep(1)
    term = max(cluster.data_group(n)["term"] for n in rest)
    leader.resume()
    # Immediately after the old leader resumes, a linearizable read from it must return the new
    # value or an error.
    reads = 0
    while reads < 200:
        response = leader.get("stopped")
        assert response.status == 503 or response.body == b"new"
        reads += 1
    time.sleep(1.5)
    print(
        f"failover: SIGSTOP of the leader: new leader after {elapsed * 1000:.0f} ms; after SIGCONT "
        f"{reads} reads through the old one, none stale, {highest_term(cluster) - term} further "
        "elections"
    )
    at_most("SIGSTOP of the leader: until another leads", elapsed, 2, " s")
    at_most("SIGCONT of a former leader: elections", highest_term(cluster) - term, 0)


def test_a_fill_writes_every_key_although_the_leader_is_killed(cluster):
    leader = cluster.leader()
    rest = [n for n in cluster.nodes if n is not leader]
    targets = ",".join(n.address for n in rest)
    command = [program("trilith-bench"), "--targets", targets, "--fill", "--keys", "5000"]

    def count():
        return rest[0].request("GET", "/v1/kv?prefix=bench/&count_only=1").json().get("count", 0)

    with subprocess.Popen(command, stdout=subprocess.PIPE) as fill:
        wait_for(lambda: count() > 100, 30, "the first keys")
        leader.kill()
        result = json.loads(fill.communicate(timeout=120)[0])
    assert result["ok"] == 5000, result
    leader.start()
    cluster.wait_ready()
    print(
        f"failover: a fill wrote each of 5000 keys; {result['failed']} writes had failed at first"
    )
