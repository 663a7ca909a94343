"""Runs the installed etcd, with which the tests of etcd's API confirm their expectations."""

import contextlib
import os
import subprocess

from lib.cluster import Node, free_ports, wait_for


def is_healthy(node):
    try:
        return node.request("GET", "/health").status == 200
    except OSError:
        return False


@contextlib.contextmanager
def running_etcd(cluster, *options, more_urls=()):
    """Starts etcd with its files in the cluster's directory, and yields a Node object with etcd's address. etcd also
    serves clients at `more_urls`."""
    etcd = Node(cluster, free_ports(1)[0])
    client_url, peer_url = f"http://{etcd.address}", f"http://127.0.0.1:{etcd.port + 10000}"
    environment = {
        name: value for name, value in os.environ.items() if not name.upper().endswith("_PROXY")
    }
    with open(etcd.log, "wb") as log:
        etcd.process = subprocess.Popen(
            [
                "etcd",
                "--data-dir",
                etcd.dir,
                "--listen-client-urls",
                ",".join([client_url, *more_urls]),
                "--advertise-client-urls",
                client_url,
                "--listen-peer-urls",
                peer_url,
                "--initial-advertise-peer-urls",
                peer_url,
                "--initial-cluster",
                f"default={peer_url}",
                *options,
            ],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=environment,
        )
    try:
        wait_for(lambda: is_healthy(etcd), 30, "etcd", etcd)
        yield etcd
    finally:
        etcd.kill()
