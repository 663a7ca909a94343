#!/usr/bin/env python3
"""Measures a Kubernetes API server on three nodes of Trilith, and on three of etcd."""

import argparse
import itertools
import os
import re
import statistics
import subprocess
import time

import compare  # This import also adds tests/system to the module path.
from lib.cluster import cpu_us, wait_for
from lib.kubernetes import ControlPlane, Writers
from lib.secured import TIMEOUT
from lib.standalone import prepare


class Trilith(compare.Trilith):
    def __init__(self):
        super().__init__("", ())
        self.dir = self.cluster.dir

    def kill(self, index):
        self.cluster.nodes[index].kill()

    def start_again(self, *indexes):
        for index in indexes:
            self.cluster.nodes[index].start()
        self.cluster.wait_ready()


class Etcd(compare.Etcd):
    def __init__(self):
        super().__init__("", ())

    def kill(self, index):
        self.processes[index].kill()
        self.processes[index].wait()

    def start_again(self, *indexes):
        for index in indexes:
            self.run(self.processes[index].args)
            self.processes[index] = self.processes.pop()
        health = ["etcdctl", "--endpoints", ",".join(self.addresses), "endpoint", "health"]
        wait_for(
            lambda: subprocess.run(health, capture_output=True, timeout=TIMEOUT).returncode == 0,
            30,
            "etcd to be healthy",
        )


def memory_mb(pids, field):
    total = 0
    for pid in pids:
        with open(f"/proc/{pid}/status") as file:
            total += int(re.search(rf"^{field}:\s*(\d+)", file.read(), re.MULTILINE)[1])
    return total * 1024 / 1e6


def measure(store, objects, kills):
    """Measures a Kubernetes API server on this database, and returns one row of the table of
    results."""
    with ControlPlane(store.dir) as plane:
        plane.start_api_server([f"http://{address}" for address in store.addresses])
        cpu_before, began = cpu_us(store.pids()), time.monotonic()
        with Writers(plane, "rate", ["configmaps"] * 32) as writers:
            writers.wait_progress(objects)
        assert not writers.failures, writers.failures[0]
        rate = len(writers.times) / (time.monotonic() - began)
        store.settle()
        cpu = (cpu_us(store.pids()) - cpu_before) / len(writers.times)
        memory = [memory_mb(store.pids(), field) for field in ("VmRSS", "RssAnon")]
        pauses = []
        for number in range(kills):
            with Writers(plane, f"pause-{number}", ["configmaps"]) as writers:
                writers.wait_progress(200)
                leader = store.addresses.index(store.leader())
                store.kill(leader)
                writers.wait_progress(200)
            pauses.append(
                max(after - before for before, after in itertools.pairwise(writers.times))
            )
            store.start_again(leader)
    return [
        f"{rate:.0f}",
        f"{cpu:.0f}",
        f"{statistics.median(pauses):.2f}",
        f"{max(pauses):.2f}",
        *(f"{mb:.0f}" for mb in memory),
    ]


def print_comparison(objects, kills):
    print(
        "| store | objects/s | store's CPU us per object | pause s, median | longest | resident "
        "MB | of it anonymous |"
    )
    print("|---|---|---|---|---|---|---|", flush=True)
    for name, kind in (("Trilith", Trilith), ("etcd", Etcd)):
        store = kind()
        try:
            store.start()
            print("|", " | ".join((name, *measure(store, objects, kills))), "|", flush=True)
        finally:
            store.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--bin", help="the directory of Kubernetes' programs, if they are not in the PATH"
    )
    parser.add_argument(
        "--objects",
        type=int,
        default=10000,
        help="the number of config maps of 1 KiB to create, on 32 connections",
    )
    parser.add_argument(
        "--kills",
        type=int,
        default=5,
        help="how often to kill the leader while one client creates objects",
    )
    args = parser.parse_args()
    if args.bin:
        os.environ["PATH"] = os.path.abspath(args.bin) + os.pathsep + os.environ["PATH"]
    prepare("etcd", "etcdctl", "kube-apiserver", "openssl")
    print_comparison(args.objects, args.kills)


if __name__ == "__main__":
    main()
