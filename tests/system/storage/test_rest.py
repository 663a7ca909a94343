"""The log commits of a cluster that only keeps leases alive. bench/rest.py measures the bytes."""

import signal
import time

import pytest

from lib import renewals
from lib.cluster import run_trilith, wait_for
from lib.limits import at_most

LEASES = 300


def count_waits(nodes):
    return sum(node.metrics()["trilith_renewal_waits_total"] for node in nodes)


def await_waits(nodes, count):
    wanted = count_waits(nodes) + count
    wait_for(lambda: count_waits(nodes) >= wanted, 90, "renewals that wait")


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "load, options",
    [(renewals.stream, []), (renewals.locks, ["--shards", "1"])],
    ids=["stream", "locks_with_shards"],
)
def test_renewals_share_log_commits(new_cluster, load, options):
    cluster = new_cluster(3, options)
    node = cluster.nodes[0] if options else cluster.followers()[0]

    def are_shared():
        """Counts the commits for 100 renewals. A stall makes renewals too late to wait."""
        began, before = time.monotonic(), renewals.log_batches(node)
        await_waits(cluster.nodes, 100)
        commits = renewals.log_batches(node) - before
        at_most("log commits per second", commits / (time.monotonic() - began), 12, "")
        return commits <= 33

    renewals.run_beside(load, node, LEASES, lambda: wait_for(are_shared, 90, "shared commits"))


def test_waiting_renewals_survive_the_drain_and_the_stop_of_their_leader(cluster):
    first = cluster.leader()

    def change_leaders():
        await_waits([first], 30)
        assert run_trilith(cluster.nodes, "members", "drain", first.address).returncode == 0
        wait_for(lambda: cluster.leader() is not first, 30, "another leader")
        second = cluster.leader()
        await_waits([second], 30)
        second.kill(signal.SIGTERM)
        assert second.wait() == 0
        await_waits([node for node in cluster.nodes if node.running], 60)
        assert first.metrics()["trilith_keys_expired_total"] == 0

    renewals.run_beside(renewals.locks, first, LEASES, change_leaders)
