"""Tests the limited disks of lib/volumes.py, alone and in bench/compare.py."""

import mmap
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import ROOT
from lib.disk import run
from lib.memory import evict
from lib.volumes import DISKS, Volume

BLOCK_BYTES = 4096


@pytest.mark.parametrize(
    "kind", [pytest.param(kind, marks=pytest.mark.needs(*DISKS[kind].needs)) for kind in DISKS]
)
def test_flushed_writes_are_limited_and_counted(kind, tmp_path):
    with DISKS[kind](tmp_path) as disk:
        # Each case takes at least half a second at its limit, less the first burst.
        for limits, count, size in ((200, 0), 100, 4096), ((0, 8), 4, 1 << 20):
            disk.limit(*limits)
            before, began = disk.counts(), time.monotonic()
            options = f"of={disk.dir}/{size}", f"bs={size}", f"count={count}", "oflag=dsync"
            run(*disk.wrapper, "dd", "if=/dev/zero", *options)
            assert time.monotonic() - began > 0.35
            counts = disk.counts() - before
            assert counts.writes >= count and counts.written_bytes >= count * size
    assert os.listdir(tmp_path) == []
    assert disk.server.returncode == 0 if kind == "volume" else not disk.cgroup.exists()


def open_direct(path):
    return open(os.open(path, os.O_RDWR | os.O_DIRECT), "r+b", buffering=0)


def read_block(file, number):
    with mmap.mmap(-1, BLOCK_BYTES) as aligned:
        os.preadv(file.fileno(), [aligned], number * BLOCK_BYTES)
        return aligned.read()


@pytest.mark.needs(*Volume.needs)
def test_a_volume_delays_requests_and_keeps_their_data(tmp_path):
    blocks = [os.urandom(BLOCK_BYTES) for _ in range(400)]
    with Volume(tmp_path) as disk, ThreadPoolExecutor(200) as pool:
        path = f"{disk.dir}/file"
        disk.limit(0, 0, 0, 50_000)
        began = time.monotonic()
        with open(path, "wb") as file:
            file.write(b"".join(blocks))
        evict(path)
        assert time.monotonic() - began >= 0.05

        # These reads cannot be merged, and are more than the server's queue holds.
        disk.limit(0, 0, 200_000, 0)
        began = time.monotonic()
        with open_direct(path) as file:
            assert list(pool.map(read_block, [file] * 200, range(0, 400, 2))) == blocks[::2]
        assert time.monotonic() - began >= 2 * 0.2

        disk.limit(0, 8)
        began = time.monotonic()
        with open(path, "rb") as file:
            assert file.read() == b"".join(blocks)
        assert time.monotonic() - began > 0.15


@pytest.mark.tier(3)
@pytest.mark.needs(*Volume.needs)
def test_the_benchmark_reports_the_writes_to_a_volume(tmp_path):
    command = [sys.executable, f"{ROOT}/bench/compare.py", "--disk", "volume", "--iops", "500"]
    command += ["--aged", "--keys", "500", "--value-bytes", "20000"]
    command += ["--rounds", "1", "--seconds", "1", "--loads", "put1", "--no-settle", "single"]
    env = {**os.environ, "TRILITH_TEST_DIR": str(tmp_path)}
    output = subprocess.check_output(command, env=env, text=True, timeout=600)

    writes, size, iops, reads, _, _ = map(float, output.splitlines()[-1].split("|")[2:-1])
    assert writes >= 2 and size >= 20000 and 0 < iops - reads < 1000, output
    assert os.listdir(tmp_path) == []
