"""Tests the verbs that show what a cluster holds: `lease list` and `du`."""

import json

import pytest

from lib.client_cluster import ClientCluster

KINDS = {"single": (1,), "sharded": (4, "--shards", "2")}


@pytest.fixture(scope="module", params=KINDS)
def cluster(request):
    with ClientCluster(*KINDS[request.param]) as started:
        yield started


def lines_of(cluster, *words):
    return [json.loads(line) for line in cluster.run("-o", "json", *words).splitlines()]


def put_all(cluster, values, **more):
    puts = [{"op": "put", "key": key, "value": value, **more} for key, value in values.items()]
    for first in range(0, len(puts), 120):
        cluster.run("txn", input=json.dumps({"then": puts[first : first + 120]}))


def grant(cluster, tag):
    return cluster.nodes[0].request("POST", f"/v1/leases?ttl=600&tag={tag}").json()["lease"]


@pytest.mark.tier(3)
def test_each_live_lease_is_listed_once_through_each_node(cluster):
    assert cluster.run("lease", "list") == ""
    # One lease has more keys than a page examines, and the others follow it in its tablet.
    leases = sorted((grant(cluster, "big") for _ in range(3)), key=int)
    put_all(cluster, {f"{{big}}/{i}": "" for i in range(1100)}, lease=leases[0])
    leases += [grant(cluster, i) for i in range(40)]
    cluster.run("lease", "revoke", leases.pop())

    for node in cluster.nodes:
        assert cluster.run("-e", node.address, "lease", "list").split() == sorted(leases, key=int)
    for lease in lines_of(cluster, "lease", "list"):
        assert lease["ttl"] == 600 >= lease["remaining"] > 0 and 1 <= lease["tablet"] <= 24
    for lease in leases:
        cluster.nodes[0].request("DELETE", f"/v1/leases/{lease}")
    assert cluster.run("lease", "list") == ""


@pytest.mark.parametrize("after", ["x", "-1", "", str(2**64 - 1)])
def test_a_list_begins_only_after_an_id(cluster, after):
    response = cluster.nodes[0].request("GET", f"/v1/leases?after={after}")
    assert response.status == 400 and "after" in response.json()["error"]["message"]


def test_a_token_sees_only_the_leases_that_it_may_use(tmp_path):
    with ClientCluster(1, secured=True) as secured:

        def run_as(name, *words, **options):
            return secured.run("--token-file", str(tmp_path / name), *words, **options)

        rights = {"a": "--write=x/", "partner": "--write=x/", "b": "--write=y/", "r": "--read=x/"}
        for name, right in rights.items():
            (tmp_path / name).write_text(secured.run("token", "add", name, right))
        own, other = (run_as(name, "lease", "grant", "--ttl", "600") for name in "ab")

        assert run_as("a", "lease", "list") == run_as("partner", "lease", "list") == own
        run_as("r", "lease", "list", code=1, message="write")
        table = secured.run("-o", "table", "lease", "list").splitlines()
        rows = {row[0]: row[3:] for row in map(str.split, table)}
        assert rows == {"LEASE": ["TAGGED", "OWNER"], own: ["no", "a"], other: ["no", "b"]}


def test_du_adds_up_each_folder(cluster):
    values = {f"u/many/{i % 7}/{i:04}": "v" * (i % 5) for i in range(1300)}
    values |= {"u/large/a": "é" * 100_000, "u/loose": "abc", "u/m\x1b/a": "", "u2/a": "outside"}
    put_all(cluster, values)

    def expected(prefix, **more):
        sizes = [len((k + v).encode()) for k, v in values.items() if k.startswith(prefix)]
        return {"key": prefix, "keys": len(sizes), "bytes": sum(sizes), **more}

    folders = [expected(folder) for folder in ("u/large/", "u/m\x1b/", "u/many/")]
    assert lines_of(cluster, "du", "u/") == [*folders, expected("u/", total=True)]
    assert lines_of(cluster, "du", "u/l", "--delimiter", "oo") == [
        expected("u/loo"),
        expected("u/l", total=True),
    ]
    assert cluster.run("du", "u") == "\n".join(
        "{keys}\t{bytes}\t{key}".format(**expected(prefix)) for prefix in ("u/", "u2/", "u")
    )
    table = cluster.run("-o", "table", "du", "u/")
    assert "195.3 KiB" in table and "\x1b" not in table and table.endswith("(total)")
    assert lines_of(cluster, "du", "none/") == [expected("none/", total=True)]


def test_a_scan_without_values_has_their_sizes_at_an_earlier_position(cluster):
    put_all(cluster, {"s/a": "12345", "s/b": "x" * 5000})
    position = cluster.run("checkpoint")
    put_all(cluster, {"s/a": "1", "s/b": ""})
    items = lines_of(cluster, "scan", "s/", "--keys-only", "--at", position)
    assert [(item["bytes"], "value" in item) for item in items] == [(5, False), (5000, False)]
