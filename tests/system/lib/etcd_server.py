"""Runs the installed etcd, with which the tests of etcd's API confirm their expectations."""

import contextlib
import os
import re
import shutil
import subprocess

from lib.cluster import ROOT, Node, free_ports, wait_for
from lib.etcdctl import client_environment

SNAPSHOT_TOOL = "etcdutl" if shutil.which("etcdutl") else "etcdctl"  # etcd 3.4 has no etcdutl.


def is_healthy(node):
    try:
        return node.request("GET", "/health").status == 200
    except OSError:
        return False


def way_back_commands():
    """Returns the commands of the procedure "Moving back to etcd" of the manual."""
    with open(os.path.join(ROOT, "docs/etcd-migration.md")) as file:
        section = file.read().split("## Moving back to etcd\n")[1].split("\n#")[0]
    export, restore = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    return export, restore.replace("etcdutl", SNAPSHOT_TOOL)


def restore_snapshot(directory, data_dir, peer_url="http://127.0.0.1:1"):
    """Restores the file etcd.snapshot of a directory as the manual does, and returns the
    CompletedProcess."""
    member = {"NAME": "default", "PEER_URL": peer_url, "MEMBERS": f"default={peer_url}"}
    return subprocess.run(
        ["bash", "-ec", way_back_commands()[1]],
        cwd=directory,
        env={**client_environment(), **member, "DATA_DIR": data_dir},
        capture_output=True,
        timeout=120,
    )


@contextlib.contextmanager
def running_etcd(cluster, *options, more_urls=(), is_restored=False):
    """Starts etcd with its files in the cluster's directory, and yields a Node object with etcd's
    address. etcd also serves clients at `more_urls`. With `is_restored`, it has the data of the file
    etcd.snapshot in that directory."""
    etcd = Node(cluster, free_ports(1)[0])
    client_url, peer_url = f"http://{etcd.address}", f"http://127.0.0.1:{etcd.port + 10000}"
    if is_restored:
        done = restore_snapshot(cluster.dir, etcd.dir, peer_url)
        assert done.returncode == 0, done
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
