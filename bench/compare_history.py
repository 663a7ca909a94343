#!/usr/bin/env python3
"""Measures the CPU time that three nodes of Trilith, and three of etcd, need for paged lists of
changing keys and for watches that resume."""

import argparse
import contextlib
import random
import time
from types import SimpleNamespace

from compare_kubernetes import Etcd, Trilith  # This also adds tests/system to the module path.
from lib.cluster import Cluster, cpu_us, wait_for
from lib.etcd_api import Grpc, prefix, put_all, resume_watches
from lib.etcd_grpcio import Grpcio
from lib.secured import TIMEOUT
from lib.standalone import prepare

PAGE_ROWS, UPDATES_PER_PAGE = 500, 200
WATCHES = 2000


class Meter:
    """Adds up the CPU time of a database's processes."""

    def __init__(self, store):
        self.store, self.ms = store, 0

    def is_idle(self):
        before = cpu_us(self.store.pids())
        time.sleep(0.2)
        return cpu_us(self.store.pids()) - before < 10_000

    @contextlib.contextmanager
    def running(self):
        """Measures the block, without the work that earlier requests have left."""
        wait_for(self.is_idle, TIMEOUT, "the servers to be idle")
        before = cpu_us(self.store.pids())
        yield
        self.ms += (cpu_us(self.store.pids()) - before) / 1000


def connect(store, kind):
    """Connects to the first node. Grpcio can send large requests to etcd, and Grpc can receive large
    responses."""
    address = store.addresses[0]
    host, port = address.split(":")
    return kind(SimpleNamespace(address=address, host=host, port=int(port), cluster=Cluster))


def create_keys(client, count, value_bytes):
    """Returns the keys, and the revision at which all of them exist."""
    keys = [b"pods/%06d" % number for number in range(count)]
    put_all(client, keys, b"o" * value_bytes)
    return keys, client.must("range", key=b"a")["header"]["revision"]


def measure_list(store, count, value_bytes):
    meter, generator, page_range = Meter(store), random.Random(1), prefix(b"pods/")
    with connect(store, Grpcio) as client, connect(store, Grpc) as reader:
        keys, revision = create_keys(client, count, value_bytes)
        for at in range(0, count, PAGE_ROWS):
            put_all(client, generator.sample(keys, UPDATES_PER_PAGE), b"n" * value_bytes)
            with meter.running():
                page = reader.must("range", **page_range, limit=PAGE_ROWS, revision=revision)
            assert [row["key"] for row in page["kvs"]] == keys[at : at + PAGE_ROWS]
            assert all(row["mod_revision"] <= revision for row in page["kvs"])
            page_range["key"] = page["kvs"][-1]["key"] + b"\0"
    return meter.ms


def measure_watches(store, updates, value_bytes, restarted):
    with connect(store, Grpcio) as client:
        keys, revision = create_keys(client, 20_000, 100)
        put_all(client, (b"other/%d" % (i % 200) for i in range(updates)), b"n" * value_bytes)
    store.settle()
    for index in restarted:
        store.kill(index)
    store.start_again(*restarted)
    meter = Meter(store)
    with connect(store, Grpc) as client, meter.running():
        resume_watches(client, WATCHES, prefix(b"pods/"), revision + 1, keys[-1])
    return meter.ms


CASES = {
    "list of 5,000 keys of 20 KB": (measure_list, 5000, 20_000),
    "list of 20,000 keys of 500 bytes": (measure_list, 20_000, 500),
    "watches, 400 updates of 20 KB, one node restarted": (measure_watches, 400, 20_000, [0]),
    "watches, 400 updates of 20 KB, all restarted": (measure_watches, 400, 20_000, [0, 1, 2]),
    "watches, 30,000 updates of 100 bytes, no restart": (measure_watches, 30_000, 100, []),
}


def run(kind, measure, *arguments):
    store = kind()
    try:
        store.start()
        return measure(store, *arguments)
    finally:
        store.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="a part of the names of the cases to run")
    args = parser.parse_args()
    prepare("etcd", "etcdctl", "py:grpc", "py:hpack")
    print("| case | Trilith, CPU ms | etcd, CPU ms | ratio |\n|---|---|---|---|", flush=True)
    for name, case in CASES.items():
        if args.only in name:
            ours, theirs = run(Trilith, *case), run(Etcd, *case)
            print(f"| {name} | {ours:.0f} | {theirs:.0f} | {ours / theirs:.2f} |", flush=True)


if __name__ == "__main__":
    main()
