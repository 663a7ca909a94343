"""Cuts the power of a whole cluster in each phase of a transaction across tablets, and during a checkpoint.

Each of two nodes has the only replica of half of the tablets. The test stops the protocol by holding up the flushes of one log or
the other. After the restart the transaction is complete or absent, nothing stays locked, and a retry takes effect once.
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

from lib.cluster import base_directory, wait_for
from lib.power_cut import PowerCluster, alone
from lib.shim import Shim
from lib.transactions import Worker, increments, keys_on_two_nodes, total, wait_without_attempts

PHASES = ("preparing", "deciding", "finishing", "forgetting")


def reach(phase, participant, home, send):
    """Advances a transaction until the log entry of the given phase is written but not yet flushed."""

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


def run():
    with PowerCluster(
        2, base_directory(), ["--replicas", "1", "--request-timeout", "30s"]
    ) as cluster, ThreadPoolExecutor() as pool:
        for node in cluster.nodes:
            node.shim = Shim(os.path.join(cluster.dir, f"{node.port}.shim"))
            node.env, node.patience = node.shim.env, 30
        cluster.start_all(cluster.nodes)
        cluster.wait_started(180)
        (key, participant), (home_key, home) = keys_on_two_nodes(cluster)
        body = increments((key, 1), (home_key, 1))
        assert home.request("POST", "/v1/txn", increments((key, 0), (home_key, 0))).status == 200

        def values():
            return [int(home.get(each, timeout=60).body) for each in (key, home_key)]

        for count, phase in enumerate(PHASES):
            wait_idle(cluster)
            headers = {"Idempotency-Key": phase}
            reach(
                phase,
                participant,
                home,
                lambda: pool.submit(participant.request_once, "POST", "/v1/txn", body, headers, 60),
            )
            cut(cluster)
            assert values() == [count + (phase in ("finishing", "forgetting"))] * 2, (
                phase,
                values(),
            )
            wait_without_attempts(cluster)
            assert Worker(cluster, 0, 0).insist("POST", "/v1/txn", body, headers).status == 200
            assert values() == [count + 1] * 2, (phase, values())

        wait_idle(cluster)
        applied = total([participant], "applied")
        home.shim.set("hold", 1)
        pool.submit(participant.request_once, "POST", "/v1/checkpoints", None, None, 60)
        wait_for(lambda: total([participant], "applied") > applied, 10, "a HOLD")
        cut(cluster)
        assert home.request("POST", "/v1/txn", body, timeout=60).status == 200
        assert values() == [len(PHASES) + 1] * 2
    print(f"transactions_power_cut: {cluster.cuts} cuts")


if __name__ == "__main__":
    sys.exit(0 if alone(run) else 1)
