"""Runs bench/compare.py briefly, and checks its loads with a fixed rate.

With a round trip between the nodes, the test also measures the latency of gets in round trips.
"""

import re
import subprocess
import sys

import pytest

from lib.cluster import ROOT
from lib.limits import at_most

RATE = 200
LOADS = ("follower-get1", f"get64@{RATE}", f"follower-get64@{RATE}")
OVERLOAD = "get1@1000000"
DISTANT = [
    pytest.mark.tier(3),
    pytest.mark.timing("default"),
    pytest.mark.needs("namespaces", "tun"),
]


@pytest.mark.tier(3)
@pytest.mark.parametrize("round_trip", [0, pytest.param(40, marks=DISTANT)], ids="{}ms".format)
def test_loads_keep_their_rate_and_count_waiting_time(round_trip):
    command = [sys.executable, f"{ROOT}/bench/compare.py", "--round-trip", str(round_trip)]
    command += ["--rounds", "1", "--seconds", "2", "--keys", "64"]
    command += ["--loads", ",".join([*LOADS, OVERLOAD]), "trilith"]
    output = subprocess.check_output(command, text=True, timeout=600)

    *rows, (_, overload_ms) = [
        (int(rate), int(us) / 1000)
        for rate, us in re.findall(r"^\| trilith \| (\d+) \| 1.00 \| (\d+)", output, re.MULTILINE)
    ]
    assert len(rows) == len(LOADS), output
    assert overload_ms > 500, "the latency does not include the wait for a free connection"
    for load, (rate, ms) in zip(LOADS, rows):
        print(f"benchmark: {load}: {rate} gets a second, {ms:.1f} ms")
        # On a busy machine, requests of the warm-up may be late enough to be counted.
        assert "@" not in load or rate <= 1.5 * RATE + 1, "more requests were sent than were due"
        if round_trip:
            assert ms >= round_trip, "the gets have not waited for another node"
            at_most(f"{load} at a distance", ms / round_trip, 1.2, " round trips")
