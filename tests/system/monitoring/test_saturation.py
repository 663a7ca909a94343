"""Tests that a node reports when its disk is the limit."""

import time

import pytest

from lib.cluster import wait_for, wait_output
from lib.shim import start_with_shims

pytestmark = [pytest.mark.needs("memory", "/proc/self/schedstat"), pytest.mark.slow]


@pytest.mark.tier(3)
def test_status_names_the_nodes_that_keep_waiting_for_their_disks(new_cluster):
    cluster = new_cluster(3, ["--flush-memory", "16MiB"], start=False)
    start_with_shims(cluster)
    fast, (slow_log, slow_table) = cluster.leader(), cluster.followers()
    slow_log.shim.set("delay_us", 200_000)
    slow_table.shim.set("table_delay_us", 600_000_000)
    # These values fill a memtable, so that a flush begins.
    for number in range(20):
        assert fast.put(f"large{number}", bytes(1_000_000)).status == 201

    def are_saturated():
        for _ in range(10):
            fast.put("key", "value")
            time.sleep(0.1)
        return all(node.metrics()["trilith_disk_saturated"] for node in (slow_log, slow_table))

    wait_for(are_saturated, 100, "two saturated disks")
    assert slow_table.metrics()['trilith_disk_wait_ratio{work="flush"}'] > 0.9
    notes = [f"{node.address} is limited by its disk" for node in (fast, slow_log, slow_table)]
    wait_output([fast], ["status"], 0, *notes[1:], absent=notes[:1])
