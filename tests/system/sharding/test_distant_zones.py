"""Tests nine nodes in three zones, with a long round trip between the zones.

Each zone is a network namespace (lib/distance.py). Clients reach every node without a delay, like a
client in that node's zone.

The test counts the elections under load, and measures the latency of puts, gets and transactions in
round trips (lib/limits.py). Beside eight clients that transfer, a transaction that reads all 100
accounts must always succeed.
"""

import contextlib
import json
import statistics
import time

import pytest

from lib.bench import bench_puts
from lib.cluster import Cluster, Node
from lib.distance import DistantNetwork
from lib.limits import at_most
from lib.old_version import terms_of
from lib.scale import ZONES, check_spread, count_elections, light_load, wait_leaders, zone_of
from lib.transactions import Transferrer, Workers, increments, keys_on_two_nodes

pytestmark = [
    pytest.mark.tier(3),
    pytest.mark.timing("default"),
    pytest.mark.private_network,
    pytest.mark.needs("tun"),
]

SAMPLES = 15
CONNECTIONS = 64


class Settings:
    round_trip = 40  # the round trip between two zones, in milliseconds
    seconds = 30  # the duration of the load
    election_timeout = "400ms"  # docs/operations/configure.md recommends ten round trips.


class Zones(Cluster):
    def __init__(self, network, options):
        self.network = network
        super().__init__(9, ["--shards", "3", *options])

    def make_nodes(self, count):
        nodes = []
        for i in range(count):
            zone, number = divmod(i, count // len(ZONES))
            nodes.append(Node(self, 8081 + number, self.network.hosts[zone]))
            nodes[-1].wrapper = self.network.inside(zone)
            nodes[-1].env["TRILITH_ZONE"] = ZONES[zone]
        return nodes


@pytest.fixture(scope="module")
def cluster(settings):
    with contextlib.closing(DistantNetwork(len(ZONES), settings.round_trip)) as network:
        with Zones(network, ["--election-timeout", settings.election_timeout]) as cluster:
            check_spread(cluster, wait_leaders(cluster))
            yield cluster


def median_ms(node, method, path, body=None):
    times = []
    for _ in range(SAMPLES):
        began = time.monotonic()
        response = node.request(method, path, body)
        times.append(1000 * (time.monotonic() - began))
        assert response.status in (200, 201), response
        # A transaction holds its locks briefly after its response.
        time.sleep(0.15)
    return statistics.median(times)


def test_requests_take_few_round_trips(cluster, settings):
    round_trip = settings.round_trip
    (key, leader), (other_key, _) = keys_on_two_nodes(cluster)
    near = next(
        node for node in cluster.nodes if node is not leader and zone_of(node) == zone_of(leader)
    )
    far = next(node for node in cluster.nodes if zone_of(node) != zone_of(leader))
    put, get = ("PUT", f"/v1/kv/{key}", "1"), ("GET", f"/v1/kv/{key}")
    for name, node, request, trips in (
        ("a put at the leader", leader, put, 1),
        ("a put in the leader's zone", near, put, 1),
        ("a put in another zone", far, put, 2),
        ("a get at the leader", leader, get, 1),
        ("a get in another zone", far, get, 2),
        (
            "a transaction across shards",
            leader,
            ("POST", "/v1/txn", increments((key, 1), (other_key, 1))),
            5,
        ),
    ):
        ms = median_ms(node, *request)
        print(f"distant_zones: {name}: {ms:.0f} ms, {ms / round_trip:.2f} round trips")
        assert ms >= round_trip, "the request has not waited for another zone"
        at_most(f"distant zones: {name}", ms / round_trip, trips + 0.5, " round trips")


def test_load_causes_no_elections(cluster, settings):
    terms = terms_of(cluster.nodes)
    with light_load(cluster, "distant zones"):
        result = bench_puts(cluster, CONNECTIONS, settings.seconds)
    elections = count_elections(cluster.nodes, terms)
    ms = 1000 * CONNECTIONS / result["ops_per_s"]
    print(
        f"distant_zones: {CONNECTIONS} clients: {result['ops_per_s']:.0f} puts a second, {ms:.0f} "
        f"ms for a put, {result['failed']} failed, {elections} elections in {settings.seconds} s"
    )
    at_most("distant zones: elections under load", elections, 0)
    at_most("distant zones: puts that failed under load", result["failed"], 0)
    at_most("distant zones: a put under load", ms / settings.round_trip, 1.5, " round trips")


def test_a_read_of_all_accounts_succeeds_beside_transfers(cluster, settings):
    if settings.round_trip > 40:
        pytest.skip("the read takes two round trips for each tablet, and would time out")

    body = json.dumps({"then": [{"op": "get", "key": key} for key in Transferrer.KEYS]})
    times = []
    with Workers([Transferrer(cluster, number, 1) for number in range(8)]) as workers:
        for number in range(12):
            workers.wait_progress(1)
            node, began = cluster.nodes[number % len(cluster.nodes)], time.monotonic()
            response = node.request_once("POST", "/v1/txn", body, None, 30)
            times.append(time.monotonic() - began)
            assert response.status == 200, response
            assert (
                sum(int(result.get("value") or 0) for result in response.json()["results"]) == 0
            ), response
            assert node.request_once("GET", "/v1/kv?prefix=pair/", None, None, 30).status == 200
        assert node.request("POST", "/v1/checkpoints").status == 201
    print(
        f"distant_zones: 12 reads of 100 accounts beside 8 writers: {min(times):.1f} to "
        f"{max(times):.1f} s"
    )
