"""Measures the CPU time of a turn (one iteration) of a node's event loop under large requests, and
checks that they cause no election.

Under each load every response must be correct. On a quiet machine there is no election, and the
99.9th percentile of the CPU time of a turn, as trilith_loop_turn_cpu_seconds counts it, is at most
CPU_MS_MAX on every node, or TXN_CPU_MS_MAX for transactions.
"""

import json
import os
import selectors
import socket
import subprocess
import time

import pytest

from lib.cluster import Cluster, program
from lib.limits import at_most, quantile, turns
from lib.memory import touch_free_memory

MB = 1000 * 1000
# The CPU time limit per event loop iteration, which must be a bucket boundary of the node's
# histogram.
CPU_MS_MAX = 5.12
# The CPU time limit per event loop iteration for large transactions, which are applied in one
# iteration.
TXN_CPU_MS_MAX = 7.168


class Settings:
    seconds = 4  # the duration of each load
    connections = 250  # the connections of the load `txn`


@pytest.fixture(scope="module")
def cluster():
    # Raise --client-memory, because the responses of the `txn` load exceed the default.
    with Cluster(3, ["--client-memory", "1GiB"]) as cluster:
        for i in range(3):
            response = cluster.nodes[0].put(f"large{i}", b"v" * MB, {"Content-Type": "text/plain"})
            assert response.status == 201
        yield cluster


class Connection:
    """Sends one request again and again, and throws the responses away."""

    def __init__(self, port, request):
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setblocking(False)
        self.request = request
        self.begin()

    def begin(self):
        self.to_send, self.head, self.left, self.status = memoryview(self.request), b"", None, None

    def events(self):
        return selectors.EVENT_WRITE if self.to_send else selectors.EVENT_READ

    def send(self):
        try:
            self.to_send = self.to_send[self.socket.send(self.to_send) :]
        except BlockingIOError:
            pass

    def receive(self, buffer):
        """Reads the available bytes. Returns the HTTP status once a response is complete, and
        otherwise None."""
        try:
            count = self.socket.recv_into(buffer)
        except BlockingIOError:
            return None
        assert count > 0, "the connection was closed"
        if self.left is None:
            self.head += bytes(buffer[:count])
            end = self.head.find(b"\r\n\r\n")
            if end < 0:
                return None
            lines = self.head[:end].lower().split(b"\r\n")
            self.status = int(lines[0].split()[1])
            length = next(int(line[15:]) for line in lines if line.startswith(b"content-length:"))
            self.left = length - (len(self.head) - end - 4)
        else:
            self.left -= count
        if self.left > 0:
            return None
        return self.status


def drive(connections, seconds):
    """Sends requests on the connections for `seconds`, and returns the number of responses by
    status. Waits up to a minute longer for the first response."""
    buffer = bytearray(MB)
    statuses = {}
    with selectors.DefaultSelector() as selector:
        for c in connections:
            selector.register(c.socket, c.events(), c)
        end = time.monotonic() + seconds
        while time.monotonic() < end + (0 if statuses else 60):
            for key, _ in selector.select(0.1):
                c, before = key.data, key.events
                if c.to_send:
                    c.send()
                elif (status := c.receive(buffer)) is not None:
                    statuses[status] = statuses.get(status, 0) + 1
                    c.begin()
                if c.events() != before:
                    selector.modify(c.socket, c.events(), c)
    for c in connections:
        c.socket.close()
    return statuses


def request(method, path, body=b"", media_type="application/json"):
    return (
        f"{method} {path} HTTP/1.1\r\nHost: trilith\r\nContent-Type: {media_type}\r\n"
        f"Content-Length: {len(body)}\r\n\r\n"
    ).encode() + body


def send_repeatedly(cluster, count, requests, seconds):
    ports = [node.port for node in cluster.nodes]
    return drive(
        [Connection(ports[i % len(ports)], requests[i % len(requests)]) for i in range(count)],
        seconds,
    )


def txn(cluster, settings):
    """Sends transactions of nothing but three gets of 1 MB."""
    gets = [{"op": "get", "key": f"large{i}"} for i in range(3)]
    body = json.dumps({"then": gets}).encode()
    return send_repeatedly(
        cluster, settings.connections, [request("POST", "/v1/txn", body)], settings.seconds
    )


def put(cluster, settings):
    """Sends puts of 1 MiB."""
    value = os.urandom(1024 * 1024)
    requests = [
        request("PUT", f"/v1/kv/put{i}", value, "application/octet-stream") for i in range(16)
    ]
    return send_repeatedly(cluster, 16, requests, settings.seconds)


def get(cluster, settings):
    """Sends gets of 1 MB."""
    requests = [request("GET", f"/v1/kv/large{i}") for i in range(3)]
    return send_repeatedly(cluster, 64, requests, settings.seconds)


def mixed(cluster, settings):
    """Sends small puts and gets on 64 connections."""
    targets = ",".join(node.address for node in cluster.nodes)
    done = subprocess.run(
        [program("trilith-bench"), "-t", targets, "-m", "mixed", "-s", str(settings.seconds)],
        capture_output=True,
        text=True,
        check=True,
    )
    return {200: json.loads(done.stdout)["ok"]}


def terms(cluster):
    return [cluster.data_group(node)["term"] for node in cluster.nodes]


@pytest.mark.tier(3)
@pytest.mark.parametrize("load", [txn, put, get, mixed])
def test_turns_stay_short_under_load(cluster, settings, load, pytestconfig):
    name, leader = load.__name__, cluster.leader()
    if pytestconfig.getoption("measure"):
        touch_free_memory()
    before, terms_before = [turns(node) for node in cluster.nodes], terms(cluster)
    statuses = load(cluster, settings)
    after = [turns(node) for node in cluster.nodes]

    elections = max(terms(cluster)) - max(terms_before)
    slow = [1000 * quantile(b, a, 0.999) for b, a in zip(before, after)]
    count = sum(a[-1][1] - b[-1][1] for b, a in zip(before, after))
    at = cluster.nodes.index(leader)
    responses = ", ".join(f"{n} x {s}" for s, n in sorted(statuses.items()))
    others = " ".join(f"{s:.2f}" for i, s in enumerate(slow) if i != at)
    print(
        f"loop_latency: {name}: {responses}; {elections} elections; CPU time of {count:.0f} turns, "
        f"p99.9: leader {slow[at]:.2f} ms, others {others} ms"
    )

    assert statuses and set(statuses) <= {200, 201, 429, 503, 504}
    at_most(f"requests of kind {name}: elections", elections, 0)
    limit = TXN_CPU_MS_MAX if load is txn else CPU_MS_MAX
    at_most(f"requests of kind {name}: CPU time of a turn, p99.9", max(slow), limit, " ms")
    cluster.wait_ready()
