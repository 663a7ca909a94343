"""Compares lasting versions and past states with a model, through a chain of restores between
clusters with 1 and 24 data groups. The seed chooses the writes."""

import json
import random
import time
from urllib.parse import quote

import pytest

from lib.cluster import run_trilith, wait_for
from lib.damage import trilith
from lib.secured import expect

SINGLE, SHARDED = [], ["--shards", "1"]
KEPT = 6
KEYS = [*(f"cfg/{number}" for number in range(14)), "cfg/\0zero\0", "cfg/".ljust(4096, "k")]
WRITES_PER_CLUSTER = 16


class History:
    """Every change of every key, and the states between the writes."""

    def __init__(self):
        self.changes = {key: [] for key in KEYS}  # the values; None is a deletion
        self.purged = dict.fromkeys(KEYS, 0)  # how many of the first changes have lost their values
        self.points = []  # the time in milliseconds, and the number of each key's changes by then

    def exists(self, key):
        return self.changes[key][-1:] not in ([], [None])

    def add_point(self):
        """Notes a time that no write shares, because --until counts milliseconds."""
        time.sleep(0.003)
        counts = {key: len(changes) for key, changes in self.changes.items()}
        self.points.append((int(time.time() * 1000), counts))
        time.sleep(0.003)

    def versions(self, key):
        """Returns the kept versions from new to old: each value, or what has become of it."""
        return [
            "delete" if value is None else "compacted" if at < self.purged[key] else value
            for at, value in enumerate(self.changes[key])
        ][: -KEPT - 1 : -1]

    def state(self, counts):
        values = {key: self.changes[key][count - 1] for key, count in counts.items() if count}
        return {key: value for key, value in values.items() if value is not None}

    def may_refuse(self, counts):
        is_displaced = any(len(self.changes[key]) - counts[key] >= KEPT for key in KEYS)
        return is_displaced or any(counts[key] <= self.purged[key] for key in self.state(counts))


def query_of(key):
    return f"/v1/versions?key={quote(key, safe='')}"


def write(node, history, choices):
    """Sends a transaction that puts or deletes up to three keys, or purges a key."""
    keys = choices.sample(KEYS, choices.randint(1, 3))
    if choices.random() < 0.06:
        expect(node.request("DELETE", query_of(keys[0])), 200)
        history.purged[keys[0]] = len(history.changes[keys[0]]) - 1
        return

    ops = []
    for key in keys:
        is_deleted = history.exists(key) and choices.random() < 0.3
        value = None if is_deleted else f"{choices.random()}" * choices.choice([1, 300])
        ops.append({"op": "delete"} if is_deleted else {"op": "put", "value": value})
        ops[-1]["key"] = key
        history.changes[key].append(value)
    expect(node.request("POST", "/v1/txn", json.dumps({"then": ops})), 200)


def wait_ready(node):
    def rule():
        return expect(node.request("GET", "/v1/version-rules"), 200).json()["rules"][0]

    wait_for(lambda: rule()["state"] == "ready", 60, "the end of the sweep", node)


def read_indexes(node):
    responses = {key: node.request("GET", query_of(key)) for key in KEYS}
    return {key: expect(item, 200).json() for key, item in responses.items() if item.status != 404}


def compare_versions(node, history):
    def value_of(key, version):
        if version["change"] == "delete":
            return "delete"
        response = node.request("GET", f"{query_of(key)}&revision={version['revision']}")
        return (
            response.body.decode() if response.status == 200 else response.json()["error"]["code"]
        )

    found = {
        key: [value_of(key, version) for version in index["versions"]]
        for key, index in read_indexes(node).items()
    }
    assert found == {key: history.versions(key) for key in KEYS if history.changes[key]}


def compare_state(node, history, time_ms, counts):
    """Returns whether the state was exported, and not refused."""
    until = f"@{time_ms // 1000}.{time_ms % 1000:03}"
    words = "-o", "json", "export", "--versions", "--prefix", "cfg/", "--until", until, "-"
    done = run_trilith([node], *words, text=True)
    if done.returncode != 0:
        assert history.may_refuse(counts) and "these keys had a v" in done.stderr, done.stderr
        return False
    *rows, end = map(json.loads, done.stdout.splitlines())
    assert end == {"keys": len(rows)}
    assert {row["key"]: row["value"] for row in rows} == history.state(counts)
    return True


@pytest.mark.tier(3)
def test_versions_and_past_states_follow_the_model_through_restores(new_cluster, tmp_path, seed):
    choices, history = random.Random(seed), History()
    [node] = new_cluster(1, SINGLE).nodes
    expect(node.request("PUT", f"/v1/version-rules?prefix=cfg/&count={KEPT}"), 200)
    wait_ready(node)

    for number, options in enumerate([SHARDED, SHARDED, SINGLE, SINGLE]):
        for _ in range(WRITES_PER_CLUSTER):
            write(node, history, choices)
            history.add_point()
        indexes = read_indexes(node)
        trilith(0, [node], "backup", tmp_path / f"backup{number}")

        [node] = new_cluster(1, options).nodes
        trilith(0, [node], "restore", tmp_path / f"backup{number}")
        wait_ready(node)
        assert read_indexes(node) == indexes
        compare_versions(node, history)
        assert compare_state(node, history, *history.points[-1])
        for point in choices.sample(history.points, 8):
            compare_state(node, history, *point)
        trilith(0, [node], "scrub")
