"""Tests checkpoints and reads at a past position, on clusters with and without shards."""

import itertools
import json
import random
import threading
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, run_trilith
from lib.watches import MIB, Watch, write


@pytest.fixture(scope="module", params=[False, True], ids=["unsharded", "with_shards"])
def has_shards(request):
    return request.param


@pytest.fixture(scope="module")
def cluster(has_shards, seed):
    """Three nodes, or with shards two nodes, each of which stores half of the tablets."""
    random.seed(seed)
    count, options = (2, ["--replicas", "1"]) if has_shards else (3, [])
    with Cluster(count, [*options, "--history", "16MiB"]) as cluster:
        yield cluster


def checkpoint(cluster):
    done = run_trilith([random.choice(cluster.nodes)], "checkpoint")
    assert done.returncode == 0 and b"@" in done.stdout, done.stderr
    return done.stdout.decode().strip()


def get(node, path):
    response = node.request("GET", path)
    assert response.status == 200, (path, response)
    return response


def scan(node, query):
    """Scans page by page, and returns all keys and values."""
    rows, after = [], ""
    while after is not None:
        page = get(node, f"/v1/kv?{query}&after={quote(after)}").json()
        rows += [(item["key"], item.get("value")) for item in page["items"]]
        after = page["next"]
    return rows


def error_of(node, path):
    response = node.request("GET", path)
    assert response.status >= 400, (path, response)
    return response.status, response.json()["error"]["code"]


def first_position(node, query):
    with Watch(node, query) as watch:
        return watch.line()["position"]


def change(cluster, state, count):
    """Writes and deletes random keys, in the cluster and in `state`. Some values are large, so that
    a sharded scan has to fetch them in a second pass."""
    for _ in range(count):
        key = f"{random.choice('ab')}/{random.randrange(60):02}"
        if key in state and random.random() < 0.4:
            write(cluster, "DELETE", f"/v1/kv/{key}")
            del state[key]
        else:
            state[key] = str(random.random()) * random.choice((1, 1, 100))
            write(cluster, "PUT", f"/v1/kv/{key}", state[key])


def check_state(node, position, state, present):
    rows = sorted(state.items())
    for query, selects in (
        ("", lambda key: True),
        ("prefix=a/", lambda key: key < "b"),
        ("start=a/30&end=b/30", lambda key: "a/30" <= key < "b/30"),
    ):
        query, expected = f"{query}&at={position}", [row for row in rows if selects(row[0])]
        assert scan(node, f"{query}&limit=7") == expected, query
        assert scan(node, f"{query}&limit=13&reverse") == expected[::-1], query
        assert scan(node, f"{query}&keys_only") == [(key, None) for key, _ in expected], query
        assert get(node, f"/v1/kv?{query}&count_only").json()["count"] == len(expected), query
    for key in {*state, *present}:
        response = node.request("GET", f"/v1/kv/{key}?at={position}")
        if key in state:
            assert response.body.decode() == state[key], key
        else:
            assert response.status == 404, key


def check_copy(node, position, state, present):
    """Checks that applying the watch events since a position to the state at that position yields
    the current state."""
    copy = dict(state)
    with Watch(node, f"since={position}") as watch:
        while copy != present:
            for event in watch.events():
                if event["op"] == "put":
                    assert (event["version"] > 1) == (event["key"] in copy), event
                    copy[event["key"]] = event["value"]
                else:
                    del copy[event["key"]]


def check_errors(node, position):
    revisions = position.split("@")[0]
    ahead = ".".join(str(int(revision) + 10**6) for revision in revisions.split("."))
    for path in ("/v1/kv/a/00?", "/v1/kv?", "/v1/kv?count_only&"):
        for malformed in (
            "",
            "x",
            "1.2",
            f"{revisions}.1",
            f"{revisions}@abc",
            f"{revisions}&consistency=local",
        ):
            assert error_of(node, f"{path}at={malformed}") == (400, "bad_request")
        assert error_of(node, f"{path}at={ahead}") == (400, "position_ahead")
        assert error_of(node, f"{path}at={revisions}@0123456789abcdef") == (410, "wrong_cluster")


def check_tablets(node, position, key):
    """Checks that one revision is a position for a key, but not for a range across tablets."""
    own = get(node, f"/v1/kv/{key}?at={position}")
    revision = own.headers["Trilith-Revision"]
    assert get(node, f"/v1/kv/{key}?at={revision}").body == own.body
    assert first_position(node, f"key={key}&since={position}").split("@")[0] == revision
    assert error_of(node, f"/v1/kv?at={revision}") == (400, "bad_request")

    tablets = [scan(node, f"group={group}&at={position}") for group in range(1, 25)]
    assert sorted(itertools.chain(*tablets)) == scan(node, f"at={position}")


@pytest.mark.tier(3)
def test_reads_and_watches_at_a_checkpoint(cluster, has_shards):
    """This test scans all keys, so it precedes the other tests that write to the cluster."""
    state = {}
    change(cluster, state, 120)
    position, present = checkpoint(cluster), dict(state)
    change(cluster, present, 120)

    for node in cluster.nodes:
        check_state(node, position, state, present)
        check_errors(node, position)
    check_copy(cluster.nodes[-1], position, state, present)

    key = next(key for key in state if present.get(key) != state[key])
    assert run_trilith(cluster.nodes, "get", key, "--at", position).stdout.decode() == state[key]
    listed = run_trilith(cluster.nodes, "scan", "--at", position).stdout.decode()
    assert listed == "".join(f"{key}\t{value}\n" for key, value in sorted(state.items()))
    if has_shards:
        check_tablets(cluster.nodes[0], position, key)


def test_scans_at_checkpoints_see_a_constant_sum(cluster):
    """Transfers commit between the pages of each scan."""
    accounts, is_done = [f"account/{number}" for number in range(10)], threading.Event()

    def transfer():
        while not is_done.is_set():
            operations = [
                {"op": "incr", "key": key, "by": by}
                for key, by in zip(random.sample(accounts, 2), (1, -1))
            ]
            write(cluster, "POST", "/v1/txn", json.dumps({"then": operations}))

    thread = threading.Thread(target=transfer)
    thread.start()
    try:
        positions = set()
        while len(positions) < 20:
            assert thread.is_alive()
            response = random.choice(cluster.nodes).request("POST", "/v1/checkpoints")
            assert response.status == 201
            position = response.json()["position"]
            positions.add(position)
            rows = scan(random.choice(cluster.nodes), f"prefix=account/&limit=1&at={position}")
            assert sum(int(value) for _, value in rows) == 0, rows
    finally:
        is_done.set()
        thread.join()


def test_reads_at_a_position_after_large_changes(cluster, has_shards):
    """The later changes exceed first the size of a page, and then the retained history. An
    unchanged range stays readable."""
    keys = [f"{{large}}{number}" for number in range(5)]
    for key in keys:
        write(cluster, "PUT", f"/v1/kv/{key}", key[-1] * 400000)
    write(cluster, "PUT", "/v1/kv/quiet/{large}", "same")
    position = first_position(cluster.nodes[0], "prefix=") if has_shards else checkpoint(cluster)

    write(cluster, "DELETE", "/v1/kv?prefix={large}")
    for node in cluster.nodes:
        assert scan(node, f"prefix={{large}}&reverse&at={position}") == [
            (key, key[-1] * 400000) for key in keys[::-1]
        ]

    for _ in range(10):
        write(cluster, "PUT", "/v1/kv/{large}", "x" * MIB)
    for node in cluster.nodes:
        get(node, "/v1/kv/{large}")
    for node, path in itertools.product(
        cluster.nodes, (f"/v1/kv/{keys[0]}?", "/v1/kv?reverse&", "/v1/kv?count_only&")
    ):
        assert error_of(node, f"{path}at={position}") == (410, "compacted"), path

    for node in cluster.nodes:
        assert scan(node, f"prefix=quiet/&at={position}") == [("quiet/{large}", "same")]
        assert get(node, f"/v1/kv?prefix=quiet/&count_only&at={position}").json()["count"] == 1
    done = run_trilith(cluster.nodes, "export", "--prefix", "quiet/", "--at", position, "-")
    assert done.returncode == 0 and b"same" in done.stdout, done.stderr
