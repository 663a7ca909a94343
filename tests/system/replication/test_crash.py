"""Sends SIGKILL to the leader, a follower or all nodes under load."""

import random
import time

import pytest

from lib.cluster import Cluster, wait_for
from lib.linear import Load

pytestmark = [pytest.mark.tier(1), pytest.mark.timing("default")]


class Settings:
    rounds = 10  # the number of kills
    nodes = 3  # the size of the cluster


def victims(cluster, chooser):
    kind = chooser.choice(("leader", "leader", "follower", "all"))
    if kind == "all":
        return kind, list(cluster.nodes)
    leader = cluster.leader(60)
    if kind == "leader":
        return kind, [leader]
    return kind, [chooser.choice([n for n in cluster.nodes if n is not leader])]


def test_no_acknowledged_write_is_lost(settings, seed):
    chooser = random.Random(seed)
    kinds = {"leader": 0, "follower": 0, "all": 0}
    with Cluster(settings.nodes) as cluster, Load(cluster, seed=seed) as load:
        for number in range(settings.rounds):
            before = load.acked
            wait_for(lambda: load.acked > before + 20, 60, "writes to be acknowledged")
            time.sleep(chooser.uniform(0.05, 0.8))
            kind, nodes = victims(cluster, chooser)
            kinds[kind] += 1
            for node in nodes:
                node.process.kill()
            for node in nodes:
                node.wait()
            time.sleep(chooser.uniform(0, 0.5))
            for node in nodes:
                node.start()
            cluster.wait_ready()
            wrong = [w for c in load.clients for w in c.wrong]
            assert not wrong, f"round {number}:\n" + "\n".join(wrong[:20])
        load.stop()
        cluster.wait_ready()
        load.check(cluster.leader(60))
        index = cluster.wait_equal()
        operations = sum(c.operations for c in load.clients)
        print(
            f"crash: {settings.rounds} rounds {kinds}, {operations} operations, {load.acked} "
            f"writes acknowledged, none lost; all nodes at index {index[0]} with equal digests; "
            f"{load.judged()}"
        )
