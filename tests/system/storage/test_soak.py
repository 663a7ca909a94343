"""Overwrites a fixed set of keys for minutes, and checks that the log and the memory stop
growing."""

import json
import subprocess
import time

import pytest

from lib.cluster import program
from lib.memory import FIXED_HEAP

pytestmark = [pytest.mark.tier(3), pytest.mark.timing("default")]


class Settings:
    minutes = 4.0  # the duration of the load
    keys = 100_000  # the number of keys that are overwritten


def test_the_log_and_the_memory_stop_growing(new_cluster, settings):
    cluster = new_cluster(3, FIXED_HEAP)
    seconds = int(settings.minutes * 60)
    leader = cluster.leader()
    command = [program("trilith-bench"), "--targets", leader.address]
    command += ["--keys", str(settings.keys), "--seconds", str(seconds)]
    bench = subprocess.Popen(command, stdout=subprocess.PIPE)
    start, middle = time.monotonic(), None
    while bench.poll() is None:
        time.sleep(1)
        rss = [n.rss_anon() for n in cluster.nodes]
        if middle is None and time.monotonic() - start >= seconds / 2:
            middle = rss
            print(f"soak: half time: RssAnon {[r >> 20 for r in rss]} MiB")
    result = json.loads(bench.stdout.read())
    log_mb = [n.log_env_bytes() >> 20 for n in cluster.nodes]
    growth = [100 * (r / m - 1) for r, m in zip(rss, middle)]
    print(
        f"soak: {result['ops_per_s']:.0f} puts/s, p99 {result['p99_us']} us, {result['failed']} "
        "failed"
    )
    print(
        f"soak: log env {log_mb} MiB; RssAnon {[r >> 20 for r in rss]} MiB, "
        f"growth over the second half {[round(g, 1) for g in growth]} %"
    )
    assert result["failed"] == 0, result
    assert max(log_mb) <= 256
    assert max(rss) <= 300 << 20
    assert max(growth) < 5
    cluster.wait_equal()
