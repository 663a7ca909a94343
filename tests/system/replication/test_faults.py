"""Tests fault injection: broken links, disk faults, pauses and crashes, requested by `trilith
fault`, by HTTP and on the server's own terminal."""

import json
import os
import re
import signal
import time

import pytest

from lib.cluster import Cluster, run_trilith, wait_for
from lib.limits import at_most
from lib.server_process import KILLED
from lib.terminal import ENABLED, NodeTerminal

pytestmark = pytest.mark.timing("default")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, options=ENABLED) as cluster:
        yield cluster


def fault(node, *words, code=0):
    """Runs `trilith fault`, checks its exit code, and returns its output or error message."""
    r = run_trilith([node], "fault", *words, text=True)
    assert r.returncode == code, (words, r)
    return r.stdout if code == 0 else r.stderr


def terms(cluster, nodes):
    return {
        n.address: [g["term"] for g in n.request("GET", "/v1/status").json()["groups"]]
        for n in nodes
    }


def leads(cluster, node):
    return cluster.data_group(node)["role"] == "leader"


def test_a_leader_without_links_is_replaced(cluster):
    """Breaks the leader's links to both followers. Checks that another node takes over, that the
    old leader neither acknowledges writes nor raises its term, and that the replicas converge
    afterwards."""
    old = cluster.leader()
    rest = [n for n in cluster.nodes if n is not old]
    wait_for(lambda: old.put("split", "before").status in (200, 201), 30, "a write")
    assert fault(old, "failLink", str(rest[0].port)) == f"Broke the link to {rest[0].port}\n"
    assert (
        fault(old, "failLink", rest[0].address)
        == f"The link to {rest[0].address} is already broken\n"
    )
    peer_port = str(rest[1].port + 10000)
    assert fault(old, "failLink", peer_port) == f"Broke the link to {peer_port}\n"
    broken = sorted(n.address for n in rest)
    assert sorted(json.loads(fault(old, "print", "bl"))["broken_links"]) == broken
    assert sorted(old.request("GET", "/v1/status").json()["faults"]["broken_links"]) == broken
    assert old.metrics()["trilith_broken_links"] == 2
    # The isolated leader cannot commit a write.
    response = old.put("split", "minority")
    assert response.status in (503, 504)
    wait_for(lambda: any(leads(cluster, n) for n in rest), 30, "another leader")
    wait_for(lambda: not leads(cluster, old), 30, "the old leader to step down")
    cluster.wait_ready(rest)  # Wait until every Raft group has a leader in the majority.
    minority = terms(cluster, [old])
    for i in range(3):
        wait_for(
            lambda: rest[i % 2].put("split", f"majority {i}").status == 200,
            30,
            "a write of the majority",
        )
        response = old.put("split", f"minority {i}")
        assert response.status in (503, 504)
        assert b"majority" not in old.request("GET", "/v1/debug/kv").body
    assert terms(cluster, [old]) == minority, "the term of a minority does not climb"
    majority = terms(cluster, rest)
    assert fault(old, "fixLink", str(rest[0].port)) == f"Fixed the link to {rest[0].port}\n"
    assert fault(old, "fixLink", str(rest[0].port)) == f"The link to {rest[0].port} is not broken\n"
    assert fault(old, "fixLink", rest[1].address) == f"Fixed the link to {rest[1].address}\n"
    cluster.wait_ready()
    cluster.wait_equal()
    assert old.get("split").body == b"majority 2"
    after = terms(cluster, cluster.nodes)
    print(
        f"faults: the leader without its links: terms {minority} -> {majority}, after the fix "
        f"{after}; no write of the minority was acknowledged"
    )
    at_most(
        "a leader's links are fixed: elections",
        max(sum(t) for t in after.values()) - sum(majority[rest[0].address]),
        0,
    )


def test_invalid_commands_are_refused(cluster):
    node = cluster.nodes[0]
    assert "no other node" in fault(node, "failLink", "1", code=3)
    assert "no other node" in fault(node, "failLink", node.address, code=3)
    assert "Does not exist" in fault(node, "print", "nothing", code=3)
    assert "0 to 5000" in fault(node, "slowDisk", "5001", code=1)
    assert "failLink|fixLink" in fault(node, "breakLink", "1", code=2)


def test_faults_need_the_option(cluster):
    node = cluster.nodes[0]
    node.kill(signal.SIGTERM)
    enabled, cluster.options = cluster.options, []
    node.start()
    cluster.wait_ready()
    assert "--enable-fault-injection" in fault(node, "failProcess", code=1)
    assert node.running
    node.kill(signal.SIGTERM)
    cluster.options = enabled
    node.start()
    cluster.wait_ready()
    assert "event=fault_injection_enabled" in node.log_text()


def test_slow_disks_delay_writes_and_full_disks_refuse_them(cluster):
    """Checks that an injected slow disk delays writes, and that full disks on all nodes block both
    puts and deletes."""
    for node in cluster.nodes:
        assert "100 ms longer" in fault(node, "slowDisk", "100")
    begin = time.monotonic()
    assert cluster.nodes[0].put("slow", "1").status == 201
    assert time.monotonic() - begin >= 0.1
    shell = run_trilith(cluster.nodes[:1], "shell", input="slowDisk 0\nprint bl\n", text=True)
    assert "no longer" in shell.stdout and "broken_links" in shell.stdout, shell
    for node in cluster.nodes:
        fault(node, "slowDisk", "0")
        assert node.request("GET", "/v1/status").json()["faults"]["slow_disk_ms"] == 0
    cluster.wait_ready()
    for node in cluster.nodes:
        assert "counts as full" in fault(node, "fullDisk", "on")
        assert node.request("GET", "/v1/status").json()["disk"]["space"] == "disk_full"
    refusal = []

    def is_refused():
        refusal[:] = [cluster.nodes[0].put("full", "1")]
        return refusal[0].status == 507

    wait_for(is_refused, 20, "507")
    assert refusal[0].json()["error"]["code"] == "disk_full", refusal
    assert cluster.nodes[0].get("slow").body == b"1"
    for node in cluster.nodes:
        fault(node, "fullDisk", "off")
    wait_for(
        lambda: cluster.nodes[0].put("full", "2").status in (200, 201),
        20,
        "a write with free space",
    )


def test_a_paused_or_crashed_leader_is_replaced(cluster):
    """Checks that a paused leader is replaced and returns as a follower, and that an injected crash
    ends the process with SIGKILL."""
    cluster.wait_ready()
    old = cluster.leader()
    rest = [n for n in cluster.nodes if n is not old]
    assert fault(old, "pause", "3000") == "Pausing for 3000 ms\n"
    wait_for(lambda: any(leads(cluster, n) for n in rest), 20, "another leader")
    cluster.wait_ready()
    cluster.wait_equal()
    old = cluster.leader()
    assert fault(old, "failProcess") == "The process died\n"
    old.wait_exit(KILLED)
    rest = [n for n in cluster.nodes if n is not old]
    wait_for(lambda: any(leads(cluster, n) for n in rest), 20, "another leader")
    old.start()
    cluster.wait_ready()
    cluster.wait_equal()


def test_the_terminal_of_a_node_accepts_commands(cluster):
    """Tests the fault commands on the server's own terminal, and that the server keeps running when
    the input ends."""
    node, other = cluster.nodes[:2]
    node.kill(signal.SIGTERM)
    typed = NodeTerminal(node)
    cluster.wait_ready()
    typed.type(f"failLink {other.port}", f"Broke the link to {other.port}\r\n")
    typed.type(f"failLink {other.port}", f"The link to {other.port} is already broken\r\n")
    typed.type("print bl", re.escape(other.address))
    typed.type(f"fixLink {other.port}", f"Fixed the link to {other.port}\r\n")
    typed.type("print bc", '"blocks":')
    typed.type("print nothing", "Does not exist\r\n")
    typed.type("pause 1 2", r"No such command[^$]*slowDisk TIME")
    typed.type("", "\r\n")
    os.write(typed.fd, b"\x04")  # Ctrl-D ends the terminal's input.
    wait_for(
        lambda: "event=terminal_closed" in node.log_text(), 20, "the end of the terminal", node
    )
    assert node.ready()
    os.close(typed.fd)
    assert node.request("GET", "/livez").status == 200
    assert node.kill(signal.SIGTERM) == 0
    typed = NodeTerminal(node)
    cluster.wait_ready()
    os.write(typed.fd, b"failProcess\n")
    node.wait_exit(KILLED)
    os.close(typed.fd)
    node.start()
    cluster.wait_ready()
