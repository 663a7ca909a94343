"""Tests the /key-value-store API on three nodes, and compares its performance with /v1/kv.

The tests assert that responses and values are correct. `pytest --measure` shows the ratios.
"""

import http.client
import itertools
import json
import os
import statistics
import subprocess
import time

import pytest

from lib.cluster import Cluster, cpu_us, is_strict, program
from lib.limits import at_least, at_most
from lib.older_apis import attempts

pytestmark = [pytest.mark.tier(1), pytest.mark.slow, pytest.mark.usefixtures("also_strict")]

WRITES = 200
KEYS = 2000  # the number of keys that trilith-bench uses
# The number of writes after which the benchmark switches between sending and omitting causal
# metadata.
BLOCK = 50
RATE_RATIO_MIN = 0.9
# The limit on the ratio of two APIs' CPU time per request, which is less noisy than their request
# rates.
CPU_RATIO_MAX = 1.1
CHAIN_RATIO_MAX = 1.1
MIB = 1024 * 1024


class Settings:
    rounds = 1  # the rounds of the benchmark, each of which measures every API twice
    seconds = 1  # the duration of each measurement


class Client:
    """An HTTP client that keeps a connection open to each node."""

    def __init__(self, cluster):
        self.connections = [
            http.client.HTTPConnection(n.host, n.port, timeout=60) for n in cluster.nodes
        ]

    def request(self, node, method, path, body=None, headers=None):
        """Sends a request, and returns the status and the parsed JSON body. Retries a write that
        failed because the leader changed."""
        connection = self.connections[node % len(self.connections)]
        for _ in attempts():
            connection.request(
                method, path, None if body is None else json.dumps(body), headers or {}
            )
            r = connection.getresponse()
            document = json.loads(r.read())
            if r.status != 503 or r.headers["Trilith-Outcome"] != "not_executed":
                break
        return r.status, document

    def close(self):
        for connection in self.connections:
            connection.close()


@pytest.fixture(scope="module")
def cluster(also_strict):
    with Cluster(3, [] if is_strict() else ["--request-timeout", "30s"]) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    client = Client(cluster)
    yield client
    client.close()


def error(method, text):
    return {"error": text, "message": f"Error in {method}"}


def test_each_request_gets_the_documented_response(cluster, client):
    path, a, b, c = "/key-value-store/stone", 0, 1, 2
    status, put = client.request(
        a, "PUT", path, {"value": {"kind": ["granite", 1]}, "causal-metadata": ""}
    )
    first = put["version"]
    assert (status, put) == (
        201,
        {
            "message": "Added successfully",
            "replaced": False,
            "version": first,
            "causal-metadata": first,
            "shard-id": 1,
        },
    )
    found = {
        "doesExist": True,
        "message": "Retrieved successfully",
        "value": {"kind": ["granite", 1]},
        "version": first,
        "causal-metadata": first,
        "shard-id": 1,
    }
    assert client.request(b, "GET", path) == (200, found)
    status, put = client.request(c, "PUT", path, {"value": None, "causal-metadata": first})
    second = put["version"]
    assert (status, put["message"], put["replaced"]) == (200, "Updated successfully", True), put
    assert int(second) > int(first)
    later = str(int(second) + 1)
    found.update({"value": None, "version": second, "causal-metadata": later})
    assert client.request(a, "GET", path, {"causal-metadata": later}) == (200, found)
    again = [
        client.request(node, "PUT", path, {"value": 2}, {"Idempotency-Key": "again"})
        for node in (a, b)
    ]
    assert again[0] == again[1] and again[0][0] == 200, again
    status, deleted = client.request(b, "DELETE", path, {"causal-metadata": second})
    third = deleted["version"]
    assert (status, deleted) == (
        200,
        {
            "doesExist": True,
            "message": "Deleted successfully",
            "version": third,
            "causal-metadata": third,
            "shard-id": 1,
        },
    )
    assert int(third) > int(second)
    absent = {"doesExist": False, **error("GET", "Key does not exist")}
    assert client.request(c, "GET", path) == (404, absent)
    assert client.request(c, "POST", path, {"value": 1}) == (
        405,
        error("POST", "This method is unsupported."),
    )
    assert client.request(c, "PUT", path, {}) == (400, error("PUT", "Value is missing"))

    # A value of exactly 1 MiB is accepted, and a longer value is refused. The JSON quotes count
    # toward the size.
    assert client.request(a, "PUT", "/key-value-store/large", {"value": "v" * (MIB - 2)})[0] == 201
    assert client.request(b, "GET", "/key-value-store/large")[1]["value"] == "v" * (MIB - 2)
    assert client.request(a, "PUT", "/key-value-store/large", {"value": "v" * (MIB - 1)})[0] == 413

    shard = "/key-value-store-shard/"
    addresses = [n.address for n in cluster.nodes]
    assert client.request(a, "GET", shard + "shard-ids")[1]["shard-ids"] == [1]
    assert client.request(b, "GET", shard + "node-shard-id")[1]["shard-id"] == 1
    assert (
        client.request(c, "GET", shard + "shard-id-members/1")[1]["shard-id-members"] == addresses
    )
    for node in (a, b, c):
        assert (
            client.request(node, "GET", shard + "shard-id-key-count/1")[1]["shard-id-key-count"]
            == 1
        )
    assert client.request(a, "GET", shard + "shard-id-members/2")[0] == 404
    assert client.request(b, "PUT", shard + "reshard", {"shard-count": 1})[0] == 200
    assert client.request(b, "PUT", shard + "reshard", {"shard-count": 2})[0] == 400
    response = client.request(c, "PUT", shard + "add-member/1", {"socket-address": addresses[0]})
    assert response == (404, {"message": "Node already in shard 1"})


def write_chain(client, name, first, metadata):
    """Writes and reads a block of keys, sending causal metadata unless `metadata` is None. Returns
    the durations of the writes and the last metadata."""
    times = []
    for i in range(first, first + BLOCK):
        path, body = f"/key-value-store/{name}{i}", {"value": f"value{i}"}
        if metadata is not None:
            body["causal-metadata"] = metadata
        began = time.monotonic()
        status, put = client.request(i, "PUT", path, body)
        times.append(time.monotonic() - began)
        assert status == 201 and put["causal-metadata"] == put["version"], (path, status, put)
        status, got = client.request(
            i + 1, "GET", path, {"causal-metadata": put["causal-metadata"]}
        )
        assert status == 200 and got["value"] == f"value{i}" and got["version"] == put["version"], (
            path,
            got,
        )
        if metadata is not None:
            assert int(put["version"]) > int(metadata or 0), (path, put, metadata)
            metadata = put["causal-metadata"]
    return times, metadata


def test_chain_of_writes_is_visible_on_the_next_node(client):
    """Each write has the metadata of the previous response. Writes without it are the baseline."""
    with_metadata, without, metadata = [], [], ""
    for first in range(0, WRITES, BLOCK):
        times, metadata = write_chain(client, "key", first, metadata)
        with_metadata += times
        without += write_chain(client, "plain", first, None)[0]
    median, baseline = statistics.median(with_metadata), statistics.median(without)
    print(
        f"compat_causal: {WRITES} writes in a chain, median {median * 1000:.2f} ms, slowest "
        f"{max(with_metadata) * 1000:.1f} ms; without metadata {baseline * 1000:.2f} ms"
    )
    ratio = median / baseline
    at_most("/key-value-store: a write with metadata / one without", ratio, CHAIN_RATIO_MAX)


@pytest.mark.tier(3)
def test_apis_serve_the_same_load(cluster, settings):
    families = ("kv", "key-value-store", "kvs")
    pids = [node.process.pid for node in cluster.nodes]

    def bench(family, *arguments):
        """Runs trilith-bench, and returns the responses per second and the CPU time of all nodes
        per response."""
        command = [program("trilith-bench"), "-t", cluster.view, "-k", str(KEYS)]
        command += ["--family", family, *arguments]
        # The benchmark is retried, because on a busy machine a short run may get no response.
        for _ in range(60):
            before = cpu_us(pids)
            result = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)
            if result["ok"] > 0:
                return result["ops_per_s"], (cpu_us(pids) - before) / result["responses"]
        raise AssertionError(f"{command}: {result}")

    bench(families[0], "--fill")
    for mode in ("put", "get"):
        measured = {family: [] for family in families}
        for _ in range(settings.rounds):
            # Benchmark the APIs forward and then backward, so that a drift in the machine's speed
            # affects them equally.
            for family in (*families, *reversed(families)):
                if mode == "get":
                    # Write the keys through the API whose reads are about to be measured.
                    bench(family, "--fill")
                words = ["--mode", mode, "--seconds", str(settings.seconds)]
                measured[family].append(bench(family, *words))
        medians = {
            family: [statistics.median(values) for values in zip(*each)]
            for family, each in measured.items()
        }
        print(
            f"compat_causal: {mode}s a second, 64 connections, and CPU time of one: "
            + ", ".join(
                f"{family} {rate:.0f}, {cpu:.0f} us" for family, (rate, cpu) in medians.items()
            )
        )
        for family in families[1:]:
            rate, cpu = (value / of_kv for value, of_kv in zip(medians[family], medians["kv"]))
            at_least(f"/{family}: {mode}s / those of /v1/kv", rate, RATE_RATIO_MIN)
            at_most(f"/{family}: CPU time of a {mode} / that of /v1/kv", cpu, CPU_RATIO_MAX)
    rows = list(itertools.islice(cluster.nodes[0].rows("bench-"), 100))
    assert len(rows) == 100, rows
    for i, item in enumerate(rows):
        got = cluster.nodes[i % 3].request("GET", f"/key-value-store/{item['key']}")
        assert got.status == 200 and got.json()["value"] == json.loads(item["value"]), (item, got)


def test_request_waits_for_a_quorum(new_cluster):
    """Checks that a /key-value-store request waits the whole request timeout for a quorum, as
    clients of that API expect."""
    timeout_s = 2
    cluster = new_cluster(3, ["--request-timeout", f"{timeout_s}s", "--list-format", "string"])
    a, b, c = cluster.nodes
    ids = a.request("GET", "/key-value-store-shard/shard-ids").json()
    assert ids["shard-ids"] == "1", ids

    for node in b, c:
        node.pause()
        os.waitpid(node.process.pid, os.WUNTRACED)  # The signal takes effect asynchronously.
    for method, body in (("PUT", '{"value":1}'), ("GET", None)):
        began = time.monotonic()
        r = a.request(method, "/key-value-store/k", body=body, timeout=90, repeats=False)
        assert (r.status, r.json()) == (503, error(method, "Shard is down")), r
        assert r.headers["Trilith-Outcome"] in ("not_executed", "unknown"), r.headers
        assert time.monotonic() - began >= timeout_s, "it has not waited"
