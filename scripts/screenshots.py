#!/usr/bin/python3
"""screenshots.py DIRECTORY - takes the pictures of the dashboard for the documents. `make screenshots` runs it."""
import os
import subprocess
import sys
import time

from lib.browser import Browser
from lib.cluster import Cluster, Node, program

FIRST_PORT = 8080  # The screenshots show the same ports that scripts/lab uses.
LOAD_S = 25


class Lab(Cluster):
    def make_nodes(self, count):
        return [Node(self, FIRST_PORT + i) for i in range(count)]


def save(browser, name, bottom):
    path = os.path.join(sys.argv[1], name)
    browser.photograph(path, bottom)
    subprocess.run(
        ["pngquant", "--force", "--strip", "--nofs", "--output", path, "128", path], check=True
    )


def start_load(nodes, *options):
    targets = ",".join(node.address for node in nodes)
    return subprocess.Popen(
        [program("trilith-bench"), "-t", targets, *options], stdout=subprocess.DEVNULL
    )


def take_overview(browser):
    """Takes a screenshot of the dashboard under load, some time after the leader was killed."""
    with Lab(5) as cluster:
        leader, followers = cluster.leader(), cluster.followers()
        browser.open(f"http://{followers[0].address}/ui/")
        with start_load(
            followers, "-m", "mixed", "-c", "8", "-k", "20000", "-s", str(2 * LOAD_S + 15)
        ):
            time.sleep(LOAD_S + 10)
            leader.kill()
            time.sleep(LOAD_S)
            browser.wait("#summary", "unreachable", "was elected")
            save(browser, "dashboard.png", "#charts")


def take_partition(browser):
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


def take_shards(browser):
    with Lab(6, options=["--shards", "2"]) as cluster:
        start_load(cluster.nodes, "--fill", "-k", "100000", "-v", "1000").wait()
        browser.open(f"http://{cluster.nodes[0].address}/ui/#shards")
        browser.wait("#summary.good")
        with subprocess.Popen(
            [program("trilith"), "-e", cluster.view, "reshard", "3"], stdout=subprocess.DEVNULL
        ):
            browser.wait('#moves:has(progress:not([value="0"]))', "must still be copied")
            save(browser, "dashboard-shards.png", "#map")


def take_large(browser):
    """Takes a screenshot of the dashboard of 24 nodes under load, some time after a node was killed."""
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


def main():
    with Browser() as browser:
        browser.set_scheme("light")
        for take in (take_overview, take_partition, take_shards, take_large):
            take(browser)
            browser.open("about:blank")


if __name__ == "__main__":
    main()
