"""Kills all nodes of a cluster with many rows. They must be ready soon after the restart, and
replay only unflushed entries."""

import re
import time

import pytest

from lib.bench import fill
from lib.limits import at_most


class Settings:
    rows = 50_000  # the number of rows that are written before the restart


@pytest.mark.tier(3)
def test_all_rows_are_present_after_the_restart(cluster, settings):
    start = time.monotonic()
    fill(cluster.leader(), settings.rows)
    print(f"large_restart: {settings.rows} rows written in {time.monotonic() - start:.0f} s")
    flushed = [cluster.data_group(node)["flushed"] for node in cluster.nodes]
    for node in cluster.nodes:
        node.process.kill()
    for node in cluster.nodes:
        node.wait()
    start = time.monotonic()
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    elapsed = time.monotonic() - start
    recovered = [
        re.findall(r"event=recovered .*group=1 applied=(\d+) .*replay=(\d+)", n.log_text())[-1]
        for n in cluster.nodes
    ]
    replayed = [int(count) for _, count in recovered]
    rows = cluster.wait_equal()[2]
    print(
        f"large_restart: all three ready {elapsed:.2f} s after the restart, replayed {replayed} "
        f"entries; {rows} rows, equal digests"
    )
    assert rows == settings.rows
    assert all(int(applied) >= index for (applied, _), index in zip(recovered, flushed)), flushed
    at_most(f"restart of all three with {rows} rows: until they are ready", elapsed, 2, " s")
    at_most(f"restart with {rows} rows: entries replayed", max(replayed), settings.rows / 2)
