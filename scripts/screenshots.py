#!/usr/bin/python3
"""Replaces the pictures of the dashboard in docs/. `make screenshots` runs this program."""

import functools
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.browser import Browser
from lib.cluster import ROOT, Cluster, Node, program
from lib.releases import Site
from lib.standalone import prepare

FIRST_PORT = 8080  # The screenshots show the same ports that scripts/lab uses.
LOAD_S = 25
WARM_UP_S = 60


class Lab(Cluster):
    def make_nodes(self, count):
        return [Node(self, FIRST_PORT + i) for i in range(count)]


def save(browser, name, bottom):
    path = os.path.join(ROOT, "docs", name)
    browser.save_screenshot(path, bottom)
    subprocess.run(
        ["pngquant", "--force", "--strip", "--nofs", "--output", path, "128", path], check=True
    )


def start_load(nodes, *options):
    targets = ",".join(node.address for node in nodes)
    return subprocess.Popen(
        [program("trilith-bench"), "-t", targets, *options], stdout=subprocess.DEVNULL
    )


def capture_overview(browser):
    """Takes a screenshot of the dashboard of a healthy cluster under load. Memory and disk grow until
    the history and the log have reached their limits, so a heavier load comes first."""
    with Lab(3) as cluster:
        load = "-k", "20000", "-m", "mixed", "-c", "8"
        start_load(cluster.nodes, "-k", "20000", "-m", "put", "-s", str(WARM_UP_S)).wait()
        with start_load(cluster.nodes, *load, "-s", str(2 * LOAD_S + 20)):
            browser.open(f"http://{cluster.nodes[0].address}/ui/")
            time.sleep(2 * LOAD_S + 10)
            browser.wait("#summary.good")
            save(browser, "dashboard.png", "#charts")


def capture_partition(browser):
    with Lab(5, options=["--enable-fault-injection"]) as cluster:
        browser.open(f"http://{cluster.nodes[0].address}/ui/#faults")
        browser.wait("#summary.good")
        for number in range(6):
            cluster.nodes[0].put(f"stone{number}", "granite")
            time.sleep(1)
        browser.click("#strand")
        browser.wait("#raft-state", "will be replaced")
        for number in range(3):
            cluster.nodes[4].put(f"stone{number}", "basalt")
        browser.wait("#fault-result", "unknown")
        save(browser, "dashboard-partition.png", "#time")


def capture_shards(browser):
    with Lab(6, options=["--shards", "2"]) as cluster:
        start_load(cluster.nodes, "--fill", "-k", "400000", "-v", "1000").wait()
        browser.open(f"http://{cluster.nodes[0].address}/ui/#shards")
        browser.wait("#summary.good")
        with subprocess.Popen(
            [program("trilith"), "-e", cluster.view, "reshard", "3"], stdout=subprocess.DEVNULL
        ):
            browser.wait('#moves:has(progress:not([value="0"]))', "must still be copied")
            save(browser, "dashboard-shards.png", "#map")


def capture_large(browser):
    """Takes a screenshot of the dashboard of 24 nodes under load, some time after a node was
    killed."""
    with Lab(24, options=["--shards", "8"]).spread_over("a", "b", "c") as cluster:
        browser.open(f"http://{cluster.nodes[0].address}/ui/")
        with start_load(
            cluster.nodes[:3], "-m", "mixed", "-c", "2", "-k", "20000", "-s", str(2 * LOAD_S + 15)
        ):
            time.sleep(LOAD_S + 10)
            cluster.nodes[-1].kill()
            time.sleep(LOAD_S)
            browser.wait("#summary", "unreachable")
            save(browser, "dashboard-large.png", "#charts")


def capture_releases(browser):
    """Takes a screenshot of a rollout that the canaries have stopped. The reports of real mirrors
    would all have this machine's name, so they are written as keys."""
    with Lab(3) as cluster, tempfile.TemporaryDirectory() as directory:
        site = Site(cluster, "cfg/", Path(directory))
        site.keep_versions()
        site.sync("0e7c2d4 Serve blue")
        site.sync("a41f9b7 Serve green")
        green = site.digest()
        position = site.position()
        site.sync("5d0c3e1 Serve red")
        reason = "the command has failed with exit code 1"
        report = functools.partial(site.report, position=position)
        report(["canary1", "canary2"], 1, green, rejected=site.digest(), rejection=reason)
        report([f"web{number}" for number in range(1, 9)], 2, green)
        report([f"edge{number}" for number in range(1, 118)], 3, green)
        report(["edge118", "edge119", "edge120"], 3, None)
        site.sync("5d0c3e1 Serve red", "--wait", code=1)

        browser.open(f"http://{cluster.nodes[0].address}/ui/#releases")
        browser.wait("#summary.good")
        browser.wait("#releases", "Stopped", "rollback --to 2")
        save(browser, "dashboard-releases.png", "#releases")


CAPTURES = capture_overview, capture_partition, capture_shards, capture_large, capture_releases


def main():
    prepare("browser", "pngquant", memory_gib=6)
    with Browser() as browser:
        browser.set_scheme("light")
        for capture in CAPTURES:
            capture(browser)
            browser.open("about:blank")


if __name__ == "__main__":
    main()
