"""Runs the installed etcd, with which the tests of etcd's API confirm their expectations."""

import contextlib

from lib.cluster import Node, free_ports, wait_for
from lib.etcdctl import client_environment


def is_healthy(node):
    try:
        return node.request("GET", "/health").status == 200
    except OSError:
        return False


@contextlib.contextmanager
def running_etcd(cluster, *options, more_urls=()):
    """Starts etcd with its files in the cluster's directory, and yields a Node object with etcd's
    address. etcd also serves clients at `more_urls`."""
    etcd = Node(cluster, free_ports(1)[0])
    client_url, peer_url = f"http://{etcd.address}", f"http://127.0.0.1:{etcd.port + 10000}"
    command = ["etcd", "--data-dir", etcd.dir, "--advertise-client-urls", client_url]
    command += ["--listen-client-urls", ",".join([client_url, *more_urls])]
    command += ["--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url]
    command += ["--initial-cluster", f"default={peer_url}", *options]
    etcd.spawn(command, env=client_environment())
    try:
        wait_for(lambda: is_healthy(etcd), 30, "etcd", etcd)
        yield etcd
    finally:
        etcd.kill()
