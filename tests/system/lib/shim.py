"""Accesses the shared memory through which a test controls a node's flushes (sync_shim.so) and
clocks (clock_shim.so)."""

import mmap
import os
import struct
import time

from lib.cluster import program

FIELDS = (
    "commits",
    "syncs",
    "hold",
    "delay_us",
    "fail",
    "lose",
    "table_delay_us",
    "page_full",
    "put_errors",
    "put_crashes",
    "fail_writeout",
    "portion_writes",
    "portion_bytes",
    "lose_record",
    "unflushed_meta",
    "skip_meta_flush",
    "fail_meta_flush",
    "fail_gap",
    "gap_end",
)
LOSE_AND_KILL = 2  # a value of `lose`, `lose_record` and `fail_gap`
ALLOW_PRELOAD = {"ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}


class Shim:
    def __init__(self, path):
        with open(path, "wb") as f:
            f.write(bytes(8 * len(FIELDS)))
        fd = os.open(path, os.O_RDWR)
        self.map = mmap.mmap(fd, 8 * len(FIELDS))
        os.close(fd)
        self.env = {
            "LD_PRELOAD": os.path.abspath(program("tests/system/sync_shim.so")),
            "TL_SHIM": path,
            **ALLOW_PRELOAD,
        }

    def get(self, name):
        return struct.unpack_from("=Q", self.map, 8 * FIELDS.index(name))[0]

    def set(self, name, value):
        struct.pack_into("=Q", self.map, 8 * FIELDS.index(name), value)


def start_with_shims(cluster):
    """Starts each node with its own shim in the attribute `shim`, and waits until all are ready."""
    for node in cluster.nodes:
        node.shim = Shim(os.path.join(cluster.dir, f"{node.port}.shim"))
        node.env.update(node.shim.env)
        node.start()
    cluster.wait_ready()


def failing_splits():
    """Returns the environment of a node whose flushes all have to build a new table."""
    return {
        "LD_PRELOAD": os.path.abspath(program("tests/system/sync_shim.so")),
        "TL_SHIM_PAGE_FULL": "1",
        **ALLOW_PRELOAD,
    }


def slow_pages(page_us=500):
    """Returns the environment of a node with small memtables and slow flushes."""
    return {
        "LD_PRELOAD": program("tests/system/sync_shim.so"),
        "TL_SHIM_PAGE_US": str(page_us),
        "TRILITH_FLUSH_MEMORY": "16MiB",
        **ALLOW_PRELOAD,
    }


def stopping_at(text):
    """Returns the environment of a node that stops with SIGSTOP when it first opens a path that
    contains the text."""
    shim = program("tests/system/sync_shim.so")
    return {"LD_PRELOAD": shim, "TL_SHIM_STOP_AT": text, **ALLOW_PRELOAD}


def read_clocks():
    """Returns the wall clock in microseconds, and the time since the boot in nanoseconds."""
    return int(time.time() * 1e6), time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class Clock:
    """Controls the clocks of one node's process through a file that is shared with
    clock_shim.so."""

    def __init__(self, path, shim=None, factor=1, base=None):
        self.factor, self.base = factor, base or read_clocks()
        with open(path, "wb") as f:
            f.write(struct.pack("=QQQqQ", factor, *self.base, 0, 0))
        fd = os.open(path, os.O_RDWR)
        self.map = mmap.mmap(fd, 40)
        os.close(fd)
        self.env = {
            "LD_PRELOAD": os.path.abspath(shim or program("tests/system/clock_shim.so")),
            "TL_CLOCK": str(path),
            **ALLOW_PRELOAD,
        }

    def set(self, offset):
        """Shifts the wall clock by `offset` seconds, and restarts the clock if it was stopped."""
        struct.pack_into("=q", self.map, 24, int(offset * 1e6))
        struct.pack_into("=Q", self.map, 32, 0)

    def stop(self):
        real_us, boot_ns = self.base
        passed_us = (time.clock_gettime_ns(time.CLOCK_BOOTTIME) - boot_ns) * self.factor // 1000
        offset_us = struct.unpack_from("=q", self.map, 24)[0]
        struct.pack_into("=Q", self.map, 32, real_us + passed_us + offset_us)
