"""Tests the limited disks of lib/volumes.py, alone and in bench/compare.py."""

import os
import subprocess
import sys
import time

import pytest

from lib.cluster import ROOT
from lib.disk import run
from lib.volumes import DISKS

pytestmark = pytest.mark.needs("loop", "io_limits")


@pytest.mark.parametrize("kind", DISKS)
def test_flushed_writes_are_limited_and_counted(kind, tmp_path):
    with DISKS[kind](tmp_path) as disk:
        # Each case takes at least half a second at its limit, less the kernel's first slice.
        for limits, count, size in ((200, 0), 100, 4096), ((0, 8), 4, 1 << 20):
            disk.limit(*limits)
            before, began = disk.counts(), time.monotonic()
            options = f"of={disk.dir}/{size}", f"bs={size}", f"count={count}", "oflag=dsync"
            run(*disk.wrapper, "dd", "if=/dev/zero", *options)
            assert time.monotonic() - began > 0.35
            counts = disk.counts() - before
            assert counts.writes >= count and counts.written_bytes >= count * size
    assert not disk.cgroup.exists() and os.listdir(tmp_path) == []


def test_the_benchmark_reports_the_writes_to_a_volume(tmp_path):
    command = [sys.executable, f"{ROOT}/bench/compare.py", "--disk", "volume", "--iops", "500"]
    command += ["--aged", "--keys", "500", "--value-bytes", "20000"]
    command += ["--rounds", "1", "--seconds", "1", "--loads", "put1", "single"]
    env = {**os.environ, "TRILITH_TEST_DIR": str(tmp_path)}
    output = subprocess.check_output(command, env=env, text=True, timeout=600)

    writes, size, iops, reads, _, _ = map(float, output.splitlines()[-1].split("|")[2:-1])
    assert writes >= 2 and size >= 20000 and 0 < iops - reads < 1000, output
    assert os.listdir(tmp_path) == []
