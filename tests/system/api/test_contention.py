"""Tests that transactions, scans and backups make progress under sustained contention."""

import os
import statistics
import threading
import time

import pytest

from lib.cluster import run_trilith
from lib.limits import at_least, at_most
from lib.secured import add_token, bearer
from lib.transactions import Transferrer, Worker, Workers, increments

PLACES = ("lowest", "middle", "highest")  # the tablets of the three keys of a transaction


class Settings:
    seconds = 8  # the duration of each measurement


class Repeater(Worker):
    """A client that sends the same request again and again, and counts its successes."""

    def __init__(self, cluster, number, *request):
        super().__init__(cluster, number, 1)
        self.repeated = request
        self.may_begin = threading.Event()

    def fail(self):
        """Pauses as a library would, and keeps the connection, because handshakes would dominate
        the load."""
        self.failures += 1
        time.sleep(0.2)

    def step(self):
        self.may_begin.wait()
        response = self.request(*self.repeated, self.cluster.tokens["busy"])
        if response.status is None:
            self.hang_up()
        return response.status in (200, 201)


class Bystander(Worker):
    """A client of another token that uses the same tablets, and accepts no failure."""

    def __init__(self, cluster):
        super().__init__(cluster, 0, 2)
        self.scans_ms = []

    def step(self):
        time.sleep(0.1)
        token = self.cluster.tokens["other"]
        body = increments(*((f"other/{tag}", 1) for tag in self.cluster.tags))
        response = self.request("POST", "/v1/txn", body, token)
        assert response.status == 200
        began = time.monotonic()
        response = self.request("GET", "/v1/kv?prefix=other/", None, token)
        self.scans_ms.append(1000 * (time.monotonic() - began))
        assert response.status == 200
        assert len(response.json()["items"]) == 3, response
        assert len({item["value"] for item in response.json()["items"]}) == 1, response
        return True


def find_tags(node):
    """Returns tags of a low, a middle and a high tablet."""
    body = increments(*((f"tag/{{{number}}}", 1) for number in range(128)))
    assert node.request("POST", "/v1/txn", body).status == 200
    return [
        node.request("GET", f"/v1/kv?prefix=tag/&group={tablet}")
        .json()["items"][0]["key"]
        .removeprefix("tag/")
        for tablet in (2, 13, 23)
    ]


@pytest.fixture
def cluster(new_cluster, monkeypatch):
    """Six secured nodes with two shards, and with the further attributes `tags` and `tokens`."""
    cluster = new_cluster(6, ["--shards", "2", "--enable-fault-injection"], secured=True)
    monkeypatch.setenv("TRILITH_SECRET_FILE", cluster.keys.secret_file)
    cluster.wait_preferred_leaders()
    node = cluster.nodes[0]
    cluster.tags = find_tags(node)
    cluster.tokens = {
        name: bearer(add_token(node, name, read=[f"{name}/"], write=[f"{name}/"]))
        for name in ("busy", "other")
    }
    return cluster


def delay_flushes(cluster, ms):
    for node in cluster.nodes:
        assert node.request("POST", "/v1/faults/slow-disk", f'{{"ms":{ms}}}').status == 200


def contenders(cluster, count, shared):
    def body(number):
        return increments(
            *((f"busy/{tag}{'' if tag == shared else number}", 1) for tag in cluster.tags)
        )

    return [Repeater(cluster, number, "POST", "/v1/txn", body(number)) for number in range(count)]


def measure(cluster, name, clients, seconds, is_fair=True):
    """Runs the clients beside a bystander. Returns their rate, and the median time of the
    bystander's scans."""
    for node in cluster.nodes:  # From now on the clients' token is not alone.
        response = node.request("GET", "/v1/kv?prefix=other/", None, cluster.tokens["other"])
        assert response.status == 200

    bystander, started = Bystander(cluster), time.monotonic()
    with Workers(clients) as workers, Workers([bystander]) as watching:
        watching.wait_progress(1)  # The bystander connects before the burst of handshakes.
        for client in clients:  # Threads start slowly beside hundreds of busy threads.
            client.may_begin.set()
        if is_fair:
            workers.wait_progress(1)
            waited = time.monotonic() - started
            at_most(f"contention: {name}: time until all have succeeded", waited, 30, " s")

        began, before = time.monotonic(), sum(client.operations for client in clients)
        watching.wait_progress(5)
        time.sleep(seconds)
        rate = (sum(client.operations for client in clients) - before) / (time.monotonic() - began)

    scan_ms = statistics.median(bystander.scans_ms)
    failures = sum(client.failures for client in clients)
    print(
        f"contention: {name}: {rate:.1f} a second, {failures} failed; "
        f"{len(bystander.scans_ms)} scans of another prefix, median {scan_ms:.1f} ms"
    )
    return rate, scan_ms


@pytest.mark.tier(3)
@pytest.mark.timing("default")
@pytest.mark.parametrize("place", PLACES)
def test_all_clients_of_a_busy_key_make_progress(cluster, settings, place):
    """Each client increments three keys, of which one is shared. 128 clients reach nearly the rate
    of 16."""

    def rate_of(count):
        clients = contenders(cluster, count, cluster.tags[PLACES.index(place)])
        return measure(cluster, f"{count} clients, {place} tablet", clients, settings.seconds)[0]

    delay_flushes(cluster, 5)
    few, many = rate_of(16), rate_of(128)
    at_least(f"contention: rate of 128 clients against 16, {place} tablet", many / few, 0.7)


@pytest.mark.tier(3)
@pytest.mark.timing("default")
def test_a_tenant_with_400_connections_does_not_block_another(cluster, settings):
    def scan_ms_beside(name, clients):
        return measure(cluster, f"400 connections with {name}", clients, settings.seconds, False)[1]

    puts = [
        Repeater(cluster, number, "PUT", f"/v1/kv/busy/plain/{number}", "1")
        for number in range(400)
    ]
    scans = [
        Repeater(cluster, number, "GET", "/v1/kv?prefix=busy/&limit=1", None)
        for number in range(400)
    ]

    delay_flushes(cluster, 5)
    plain_ms = scan_ms_beside("puts", puts)
    busy_ms = scan_ms_beside("transactions", contenders(cluster, 400, cluster.tags[1]))
    scan_ms_beside("scans", scans)
    at_most("contention: a scan beside transactions against beside puts", busy_ms / plain_ms, 3)


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "timing",
    ["long", pytest.param("default", marks=[pytest.mark.tier(3), pytest.mark.timing("default")])],
)
def test_backups_succeed_beside_transfers_on_slow_disks(cluster, timing):
    delay_flushes(cluster, 100)
    with Workers([Transferrer(cluster, number, 1) for number in range(16)]) as workers:
        workers.wait_progress(1)
        # The second backup waits for the pause after the first checkpoint, which is longer than its
        # timeout.
        for name, timeout in (("first", "60s"), ("second", "10s")):
            began, path = time.monotonic(), os.path.join(cluster.dir, f"{name}.backup")
            done = run_trilith(cluster.nodes, "--timeout", timeout, "backup", path, timeout=300)
            assert done.returncode == 0, done.stderr
            print(f"contention: the {name} backup has taken {time.monotonic() - began:.1f} s")
