"""Checks that a log commit reads little when the log's old entries have left the page cache."""

import ctypes
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from lib.cluster import program
from lib.memory import evict, wait_logs_verified

# Only root can evict the pages that another process has mapped, and `cgroups` implies root.
pytestmark = pytest.mark.needs("disk", "cgroups", "/proc/self/io")

PROCESS_MADVISE, MADV_PAGEOUT = 440, 21


def evict_log(node):
    maps = Path(f"/proc/{node.process.pid}/maps").read_text()
    begin, path = re.search(r"^(\w+)-.* (/.*/log/data\.mdb)$", maps, re.MULTILINE).groups()
    span = (ctypes.c_ulong * 2)(int(begin, 16), os.path.getsize(path))
    with open(os.pidfd_open(node.process.pid), "rb") as process:
        arguments = process.fileno(), span, ctypes.c_ulong(1), MADV_PAGEOUT, 0
        assert ctypes.CDLL(None).syscall(PROCESS_MADVISE, *arguments) > 0
    evict(path)


@pytest.mark.tier(3)
def test_commits_of_tablets_read_few_pages(new_cluster):
    cluster = new_cluster(1, ("--shards", "1", "--log-retain", "12MiB"))
    [node] = cluster.nodes
    options = "--targets", node.address, "--keys", "12000", "--value-bytes", "1000", "--fill"
    subprocess.run([program("trilith-bench"), *options], check=True)
    assert node.kill(signal.SIGTERM) == 0  # The flush makes the entries deletable.
    node.start()
    cluster.wait_ready()
    wait_logs_verified([node])

    tasks = Path(f"/proc/{node.process.pid}/task").iterdir()
    writer = next(task for task in tasks if (task / "comm").read_text() == "log writer\n")
    evict_log(node)
    totals = []
    for number in range(1500):
        assert node.put(f"k{number}", "v" * 1000).status == 201
        totals.append(int(re.search(r"\nread_bytes: (\d+)", (writer / "io").read_text())[1]))

    # The first commits also read the pages that every commit needs.
    most = max(after - before for before, after in zip(totals[3:], totals[4:]))
    print(f"most bytes read by a commit: {most}")
    assert 0 < most <= 1 << 20
