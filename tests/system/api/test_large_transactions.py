"""Tests transactions with 1,024 conditions and operations: without shards, in one tablet, and
across tablets."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import Cluster, run_trilith
from lib.old_version import wait_equal
from lib.transactions import wait_without_attempts

COUNT = 1024
MIB = 1 << 20


@pytest.fixture(scope="module")
def unsharded():
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def sharded():
    """Two shards, so that a node must forward some parts."""
    with Cluster(4, ["--shards", "2"]) as cluster:
        yield cluster


@pytest.fixture(params=["unsharded", "one_tablet", "across_tablets"])
def layout(request):
    return request.param


@pytest.fixture
def cluster(request, layout):
    return request.getfixturevalue("unsharded" if layout == "unsharded" else "sharded")


@pytest.fixture
def keys(request, layout):
    """1,024 keys in their order, which no other test uses."""
    tag = "{tag}" if layout == "one_tablet" else ""
    return [f"{request.node.originalname}/{tag}{number:04}" for number in range(COUNT)]


def txn(node, conditions=(), then=(), otherwise=(), headers=None):
    body = json.dumps({"if": list(conditions), "then": list(then), "else": list(otherwise)})
    return node.request("POST", "/v1/txn", body, headers)


def ops(op, keys, **fields):
    return [{"op": op, "key": key, **fields} for key in keys]


def values_of(node, keys):
    response = txn(node, then=ops("get", keys))
    assert response.status == 200, response
    return [result.get("value") for result in response.json()["results"]]


def assert_refused(response, status, code, text):
    assert response.status == status, response
    error = response.json()["error"]
    assert (error["code"], error["outcome"]) == (code, "not_executed") and text in error["message"]


@pytest.mark.tier(3)
def test_all_three_lists_may_be_full(cluster, keys):
    absent = [{"key": key, "exists": False} for key in keys]
    puts = [{"op": "put", "key": key, "value": key} for key in keys]
    first = txn(cluster.nodes[0], absent, puts, ops("get", keys)).json()
    assert first["succeeded"] and [result["key"] for result in first["results"]] == keys
    second = txn(cluster.nodes[1], absent, puts, ops("get", keys)).json()
    assert not second["succeeded"] and [result["value"] for result in second["results"]] == keys

    equal = [{"key": key, "value": key} for key in keys]
    only_last_fails = [*equal[:-1], absent[-1]]
    assert not txn(cluster.nodes[2], only_last_fails, ops("delete", keys)).json()["succeeded"]
    assert txn(cluster.nodes[2], equal, ops("delete", keys)).json()["succeeded"]
    assert values_of(cluster.nodes[0], keys) == [None] * COUNT
    wait_equal(cluster)


def test_reader_sees_all_writes_or_none(cluster, keys):
    def write():
        for number in range(10):
            assert txn(cluster.nodes[0], then=ops("put", keys, value=str(number))).status == 200

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        while not writer.done():
            assert len(set(values_of(cluster.nodes[1], keys))) == 1
        writer.result()
    assert set(values_of(cluster.nodes[1], keys)) == {"9"}


@pytest.mark.parametrize("branch", ["then", "else"])
def test_failing_operation_has_its_position(cluster, keys, branch):
    node = cluster.nodes[0]
    assert txn(node, then=ops("put", keys, value="text")).status == 200
    conditions = [{"key": keys[0], "exists": branch == "then"}]
    for position in (255, 256, 700, COUNT - 1):
        writes = ops("put", keys, value="changed")
        writes[position] = {"op": "incr", "key": keys[position]}
        error = txn(node, conditions, writes, writes).json()["error"]
        assert (error["code"], error["branch"]) == ("not_integer", branch)
        assert error["operation"] == position
    assert set(values_of(node, keys)) == {"text"}


@pytest.mark.parametrize("position", [300, 301])
def test_long_parts_in_the_home_and_in_a_participant(sharded, position):
    """The keys alternate between two tablets, so one of the two positions is in the home."""
    node = sharded.nodes[0]
    keys = [f"parts/{position}/{{{'ab'[number % 2]}}}{number}" for number in range(COUNT)]
    assert txn(node, then=ops("put", [keys[position], keys[901]], value="text")).status == 200
    assert txn(node, then=ops("incr", keys)).json()["error"]["operation"] == position

    done = txn(node, then=ops("put", keys, value="1")).json()
    assert done["revision"] == 0, "the keys must be in two tablets"
    assert set(values_of(node, keys)) == {"1"}
    wait_without_attempts(sharded)
    wait_equal(sharded)


def test_retry_is_not_executed_again(cluster, keys, layout):
    headers = {"Idempotency-Key": f"large-{layout}"}
    first, retry = (
        txn(node, then=ops("incr", keys), headers=headers).json() for node in cluster.nodes[:2]
    )
    assert [result["value"] for result in first["results"]] == [1] * COUNT
    # The results are too large for the idempotency record.
    assert retry == {**first, "results": None}
    assert set(values_of(cluster.nodes[2], keys)) == {"1"}


def test_longer_list_is_refused(cluster, keys):
    node, more = cluster.nodes[0], [*keys, keys[0] + "more"]
    for name, response in {
        "if": txn(node, conditions=[{"key": key, "exists": False} for key in more]),
        "then": txn(node, then=ops("incr", more)),
        "else": txn(node, otherwise=ops("incr", more)),
    }.items():
        assert_refused(response, 400, "bad_request", f"{name}[1024]: the list has more than 1024")
    twice = txn(node, then=ops("incr", [*keys[:-1], keys[0]]))
    assert_refused(twice, 400, "bad_request", "then[1023]: an earlier operation writes")
    assert set(values_of(node, keys)) == {None}


def test_sizes_have_their_limits(cluster, keys):
    def put_all(size):
        value = base64.b64encode(b"v" * size).decode()
        return txn(cluster.nodes[0], then=ops("put", keys, value=value, encoding="base64"))

    assert put_all(1950).status == 200
    assert_refused(put_all(2048), 413, "txn_too_large", "more than 2 MiB")
    assert set(values_of(cluster.nodes[1], keys)) == {"v" * 1950}


def test_short_list_may_have_two_mebibytes(cluster, keys):
    value = "v" * (MIB // 33)
    assert txn(cluster.nodes[0], then=ops("put", keys[:64], value=value)).status == 200
    assert set(values_of(cluster.nodes[1], keys[:64])) == {value}


def test_json_has_its_limit(unsharded):
    def post(size):
        return unsharded.nodes[0].request("POST", "/v1/txn", "{}".ljust(size))

    assert post(4 * MIB).status == 200
    assert_refused(post(4 * MIB + 1), 413, "txn_too_large", "4 MiB")


def test_part_has_its_limit(sharded):
    puts = ops("put", [f"part/{{a}}{number}" for number in range(2)], value="v" * (MIB // 2))
    refused = txn(sharded.nodes[0], [{"key": "part/{b}", "exists": False}], puts)
    assert_refused(refused, 413, "txn_too_large", "1 MiB in one tablet")
    assert txn(sharded.nodes[0], then=puts).status == 200


def test_command_line_sends_a_large_transaction(cluster, keys):
    def run(keys, value):
        body = json.dumps({"then": ops("put", keys, value=value)})
        return run_trilith(cluster.nodes, "txn", "-", input=body, text=True)

    # JSON escapes each of these characters, so the body has 3 MiB.
    done = run(keys, "\n" * 1500)
    assert done.returncode == 0, done.stderr
    assert [line.split()[-1].strip('"') for line in done.stdout.splitlines()[1:-1]] == keys
    for refused, text in ((run([*keys, "k"], ""), "1024"), (run(keys, "\n" * 2048), "4 MiB")):
        assert refused.returncode == 1 and text in refused.stderr, refused.stderr
