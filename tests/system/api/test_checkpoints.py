"""Tests checkpoints and reads at a past position, on clusters with and without shards."""

import itertools
import json
import random
import threading
import time
from urllib.parse import quote

from lib.cluster import Cluster, run_trilith
from lib.watches import MIB, Watch, write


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
    """Writes and deletes random keys, in the cluster and in `state`. Some values are large, so that a sharded scan has
    to fetch them in a second pass."""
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
        assert (
            response.status == 404 if key not in state else response.body.decode() == state[key]
        ), (key, response)


def check_copy(node, position, state, present):
    """Checks that applying the watch events since a position to the state at that position yields the current state."""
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
            assert error_of(node, f"{path}at={malformed}") == (400, "bad_request"), (
                path,
                malformed,
            )
        assert error_of(node, f"{path}at={ahead}") == (400, "position_ahead"), path
        assert error_of(node, f"{path}at={revisions}@0123456789abcdef") == (
            410,
            "wrong_cluster",
        ), path


def check_reads(cluster, take_position):
    state = {}
    change(cluster, state, 120)
    position, present = take_position(), dict(state)
    change(cluster, present, 120)
    for node in cluster.nodes:
        check_state(node, position, state, present)
        check_errors(node, position)
    check_copy(cluster.nodes[-1], position, state, present)
    key = next(key for key in state if present.get(key) != state[key])
    assert run_trilith(cluster.nodes, "get", key, "--at", position).stdout.decode() == state[key]
    listed = run_trilith(cluster.nodes, "scan", "--at", position).stdout.decode()
    assert listed == "".join(f"{key}\t{value}\n" for key, value in sorted(state.items()))
    return position, key


def check_large_values(cluster, take_position):
    """Tests reads at a past position when the later changes exceed first the memory limit of a read, and then the
    retained history. An unchanged range stays readable."""
    keys = [f"{{large}}{number}" for number in range(5)]
    for key in keys:
        write(cluster, "PUT", f"/v1/kv/{key}", key[-1] * 400000)
    write(cluster, "PUT", "/v1/kv/quiet/{large}", "same")
    position = take_position()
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
        assert (
            node.request("GET", f"/v1/kv?prefix=quiet/&count_only&at={position}").json()["count"]
            == 1
        )
    done = run_trilith(cluster.nodes, "export", "--prefix", "quiet/", "--at", position, "-")
    assert done.returncode == 0 and b"same" in done.stdout, done


def checkpoint(cluster):
    done = run_trilith([random.choice(cluster.nodes)], "checkpoint")
    assert done.returncode == 0 and b"@" in done.stdout, done
    return done.stdout.decode().strip()


def check_transfers(cluster):
    """Checks that every scan at a checkpoint sees the same total balance, although transfers commit between its
    pages."""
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
            assert response.status == 201, response
            position = response.json()["position"]
            positions.add(position)
            rows = scan(random.choice(cluster.nodes), f"prefix=account/&limit=1&at={position}")
            assert sum(int(value) for _, value in rows) == 0, rows
    finally:
        is_done.set()
        thread.join()


def without_shards():
    with Cluster(3, ["--history", "16MiB"]) as cluster:
        check_reads(cluster, lambda: checkpoint(cluster))
        check_transfers(cluster)
        check_large_values(cluster, lambda: checkpoint(cluster))


def with_shards():
    """Tests checkpoints on a sharded cluster of two nodes, each of which stores half of the tablets."""
    with Cluster(2, ["--replicas", "1", "--history", "16MiB"]) as cluster:
        node = cluster.nodes[0]
        position, key = check_reads(cluster, lambda: checkpoint(cluster))
        check_transfers(cluster)
        own = get(node, f"/v1/kv/{key}?at={position}")
        revision = own.headers["Trilith-Revision"]
        assert get(node, f"/v1/kv/{key}?at={revision}").body == own.body
        assert first_position(node, f"key={key}&since={position}").split("@")[0] == revision
        assert error_of(node, f"/v1/kv?at={revision}") == (400, "bad_request")
        tablets = [scan(node, f"group={group}&at={position}") for group in range(1, 25)]
        assert sorted(itertools.chain(*tablets)) == scan(node, f"at={position}")
        check_large_values(cluster, lambda: first_position(node, "prefix="))


def main():
    seed = int(time.time())
    random.seed(seed)
    print(f"checkpoints: seed {seed}", flush=True)
    for part in (without_shards, with_shards):
        began = time.monotonic()
        part()
        print(f"checkpoints: {part.__name__} ({time.monotonic() - began:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
