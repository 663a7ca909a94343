"""Cuts the power of a whole cluster in each phase of a transaction across tablets, and during a
checkpoint.

Each of two nodes has the only replica of half of the tablets. The test stops the protocol by
holding up the flushes of one log or the other. After the restart the transaction is complete or
absent, nothing stays locked, and a retry takes effect once.
"""

from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import wait_for
from lib.power_cut import PowerCluster
from lib.shim import start_with_shims
from lib.transactions import Worker, increments, keys_on_two_nodes, total, wait_without_attempts

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("loop")]

PHASES = ("preparing", "deciding", "finishing", "forgetting")


def reach(phase, participant, home, send):
    """Advances a transaction until the log entry of the given phase is written but not yet
    flushed."""

    def steps():
        for node in (participant, home):
            node.shim.set("hold", 1)
        send()
        wait_for(
            lambda: total([participant], "last") > total([participant], "durable"),
            10,
            "the PREPARE",
        )
        yield
        participant.shim.set("hold", 0)
        wait_for(lambda: total([home], "last") > total([home], "durable"), 10, "the DECIDE")
        yield
        participant.shim.set("hold", 1)
        home.shim.set("hold", 0)
        wait_for(lambda: total([home], "commit_records") == 1, 10, "the commit record")
        assert total([participant], "intents") == 1
        yield
        home.shim.set("hold", 1)
        participant.shim.set("hold", 0)
        wait_for(lambda: total([participant], "intents") == 0, 10, "the FINISH")
        assert total([home], "commit_records") == 1
        yield

    for name, _ in zip(PHASES, steps()):
        if name == phase:
            return


def cut(cluster):
    cluster.cut(cluster.nodes)
    for node in cluster.nodes:
        node.shim.set("hold", 0)
    cluster.start_all(cluster.nodes)
    cluster.wait_started(180)


def wait_idle(cluster):
    wait_without_attempts(cluster)
    wait_for(
        lambda: total(cluster.nodes, "last") == total(cluster.nodes, "applied"),
        30,
        "all entries to be applied",
    )


@pytest.fixture(scope="module")
def cluster():
    with PowerCluster(2, ["--replicas", "1", "--request-timeout", "30s"]) as cluster:
        for node in cluster.nodes:
            node.patience = 30
        start_with_shims(cluster)
        yield cluster


class Counters:
    """Two keys on different nodes, and the body of a transaction that increments both."""

    def __init__(self, cluster):
        (key, self.participant), (home_key, self.home) = keys_on_two_nodes(cluster)
        self.keys, self.body = (key, home_key), increments((key, 1), (home_key, 1))
        response = self.home.request("POST", "/v1/txn", increments((key, 0), (home_key, 0)))
        assert response.status == 200

    def values(self):
        return [int(self.home.get(key, timeout=60).body) for key in self.keys]


@pytest.fixture(scope="module")
def counters(cluster):
    return Counters(cluster)


@pytest.mark.parametrize("phase", PHASES)
def test_a_transaction_is_complete_or_absent(cluster, counters, phase):
    participant, home, count = counters.participant, counters.home, counters.values()[0]
    request = ("POST", "/v1/txn", counters.body, {"Idempotency-Key": phase})
    wait_idle(cluster)
    with ThreadPoolExecutor() as pool:
        reach(phase, participant, home, lambda: pool.submit(participant.request_once, *request, 60))
        cut(cluster)
    assert counters.values() == [count + (phase in ("finishing", "forgetting"))] * 2

    wait_without_attempts(cluster)
    assert Worker(cluster, 0, 0).insist(*request).status == 200
    assert counters.values() == [count + 1] * 2


def test_an_interrupted_checkpoint_blocks_no_transaction(cluster, counters):
    participant, home, count = counters.participant, counters.home, counters.values()[0]
    wait_idle(cluster)
    applied = total([participant], "applied")
    home.shim.set("hold", 1)
    with ThreadPoolExecutor() as pool:
        pool.submit(participant.request_once, "POST", "/v1/checkpoints", None, None, 60)
        wait_for(lambda: total([participant], "applied") > applied, 10, "a HOLD")
        cut(cluster)

    assert home.request("POST", "/v1/txn", counters.body, timeout=60).status == 200
    assert counters.values() == [count + 1] * 2
