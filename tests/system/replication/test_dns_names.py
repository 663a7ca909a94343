"""Tests nodes that address each other by names.

The tests have their own resolv.conf, hosts and name servers on loopback: the first responds until
the test stops it, the second always. A resolver then asks the second one after two seconds; the
default is five, which would only slow the test down.
"""

import http.client
import os
import re
import socket
import subprocess
import tempfile
import threading
import time
import types

import pytest

from lib.cluster import base_directory, run_trilith, wait_for
from lib.limits import at_most
from lib.name_server import DOMAIN, NameServer
from lib.namespaces import run

pytestmark = pytest.mark.private_network

SERVERS = ("127.0.0.10", "127.0.0.11")
RESOLVER_TIMEOUT_S = 2
READY_S = 30  # A starting node may have to wait for several slow DNS lookups.


def set_up(directory):
    """Mounts private resolver files. The changes disappear with the test's
    namespaces."""
    files = {
        "/etc/resolv.conf": "".join(f"nameserver {s}\n" for s in SERVERS)
        + f"options timeout:{RESOLVER_TIMEOUT_S} attempts:2\n",
        "/etc/hosts": "::1 localhost\n127.0.0.1 localhost\n127.0.1.1 stone\n",
        "/etc/nsswitch.conf": "hosts: files dns\n",
    }
    for path, text in files.items():
        own = os.path.join(directory, os.path.basename(path))
        with open(own, "w") as f:
            f.write(text)
        subprocess.run(["mount", "--bind", own, path], check=True)


@pytest.fixture(scope="module", autouse=True)
def name_servers():
    """The name servers. Their threads end with the process that runs this file."""
    set_up(tempfile.mkdtemp(dir=base_directory()))
    return [NameServer(address) for address in SERVERS]


def name_nodes(cluster):
    for i, node in enumerate(cluster.nodes):
        node.address = f"n{i}.{DOMAIN}:{node.port}"
    cluster.view = ",".join(n.address for n in cluster.nodes)


class Writer:
    """A thread that writes through the running nodes, and records the longest time without a
    successful write."""

    def __init__(self, cluster):
        self.cluster, self.is_stopping, self.written = cluster, False, 0
        self.longest_s, self.last = 0.0, time.monotonic()
        self.thread = threading.Thread(target=self.run)
        self.thread.start()

    def run(self):
        while not self.is_stopping:
            for node in self.cluster.nodes:
                try:
                    if node.running and node.put(
                        f"k{self.written}", "v", timeout=3, repeats=False
                    ).status in (200, 201):
                        now = time.monotonic()
                        self.longest_s = max(self.longest_s, now - self.last)
                        self.last, self.written = now, self.written + 1
                except OSError:
                    pass
            time.sleep(0.01)

    def stop(self):
        self.is_stopping = True
        self.thread.join()
        self.longest_s = max(self.longest_s, time.monotonic() - self.last)


def connects(host, port):
    try:
        socket.create_connection((host, port), 1).close()
        return True
    except OSError:
        return False


def is_served(host, port):
    """Returns whether a node responds to HTTP at this address. A successful connect() would only
    show that the port is bound."""
    connection = http.client.HTTPConnection(host, port, timeout=30)
    connection.request("GET", "/livez")
    return connection.getresponse().status == 200


def test_localhost_is_served_on_ipv4_and_ipv6(new_cluster):
    cluster = new_cluster(2, start=False)
    for node in cluster.nodes:
        node.address = f"localhost:{node.port}"
    cluster.view = ",".join(n.address for n in cluster.nodes)
    for node in cluster.nodes:
        node.start()
    for node in cluster.nodes:
        wait_for(lambda: connects("127.0.0.1", node.port), 10, "HTTP", node)
    cluster.wait_ready()
    for node in cluster.nodes:
        for host in ("127.0.0.1", "::1"):
            assert connects(host, node.port + 10000), f"no listener for peers on {host}"
            assert is_served(host, node.port), f"no HTTP on {host}"


@pytest.mark.parametrize("others", ["none", "in_view", "joined"])
def test_a_name_on_loopback_is_reachable_for_other_nodes(new_cluster, others):
    """Debian's /etc/hosts maps the host's own name to loopback. A node that knows others by its
    view, or joins one, listens at every address."""
    cluster = new_cluster(1, start=False)
    (node,) = cluster.nodes
    node.address = f"stone:{node.port}"
    other = f"192.0.2.1:{node.port}"
    view = f"{node.address},{other}" if others == "in_view" else node.address
    addresses = "127.0.1.1:{0}" if others == "none" else "0.0.0.0:{0},[::]:{0}"
    if others == "joined":
        node.join = types.SimpleNamespace(address=other)
    node.start([] if others == "none" else ["--open"], view=view)
    line = f"http={addresses.format(node.port)} peers={addresses.format(node.port + 10000)}"
    wait_for(lambda: line in node.log_text(), 10, line, node)
    assert connects("::1", node.port) == ("::" in line)
    assert node.kill(15) == 0


def add_name():
    with open("/etc/hosts", "a") as hosts:
        hosts.write("127.0.0.1 late\n")


def add_address():
    run("ip", "address", "add", "192.0.2.9/32", "dev", "lo")


@pytest.mark.parametrize(
    "host, add", [("late", add_name), ("192.0.2.9", add_address)], ids=["name", "address"]
)
def test_a_start_waits_for_its_host_and_says_so_once(new_cluster, host, add):
    cluster = new_cluster(1, start=False)
    (node,) = cluster.nodes
    node.address = f"{host}:{node.port}"
    node.start(["--open"] if add is add_address else [], view=node.address)
    wait_for(lambda: " event=start_delayed " in node.log_text(), 20, "the start to wait", node)
    add()
    wait_for(lambda: " event=ready " in node.log_text(), 20, "the node to be ready", node)
    reasons = re.findall(" event=start_delayed .*", node.log_text())
    assert len(reasons) == 1 and host in reasons[0]
    assert node.kill(15) == 0


def test_the_error_for_a_forbidden_port_names_the_option(new_cluster):
    cluster = new_cluster(1, start=False)
    (node,) = cluster.nodes
    node.address, node.wrapper = "127.0.0.1:1", ["setpriv", "--bounding-set=-net_bind_service"]
    node.start(view=node.address).wait_exit(2)
    assert "Permission denied" in node.log_text()
    assert "see --address" in node.log_text()
    assert not os.path.exists(node.dir)


def check_command_line(cluster):
    def run(*args):
        result = run_trilith(cluster.nodes[1:2], *args)
        assert result.returncode == 0, result
        return result.stdout

    assert run("get", "k0") == b"v"
    table = run("status").decode()
    assert "down" not in table, table


@pytest.mark.tier(3)
def test_a_rolling_restart_works_while_the_first_name_server_is_down(
    new_cluster, name_servers, monkeypatch
):
    """Writes continue meanwhile. The command line finds a node by its name, and reports no node as
    down."""
    cluster = new_cluster(3, start=False)
    name_nodes(cluster)
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    first = name_servers[0]
    monkeypatch.setattr(first, "is_dead", True)
    writer = Writer(cluster)
    try:
        for node in cluster.nodes:
            assert node.kill(15) == 0
            node.start()
            cluster.wait_ready([node], READY_S)
    finally:
        writer.stop()
    assert first.questions > 0, "the first name server was asked"
    assert writer.written > 0
    # Two nodes stay connected while the third restarts, so no write should have to wait for a DNS
    # lookup.
    at_most("first name server dead: longest time without a write", writer.longest_s, 5, " s")
    cluster.wait_equal()
    check_command_line(cluster)
    print(
        f"dns_names: rolling restart with the first name server dead: {writer.written} writes, at "
        f"most {writer.longest_s:.2f} s apart"
    )
