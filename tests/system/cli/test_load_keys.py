"""Checks the distribution of the keys that trilith-bench requests."""

import collections
import json
import subprocess

import pytest

from lib.cluster import Cluster, program

KEYS = 1000
PUTS_MIN = 5000


def count_puts(*options: str) -> collections.Counter[int]:
    """Returns the number of puts to each key, which is the key's version."""
    with Cluster(1) as cluster:
        [node] = cluster.nodes
        command = [program("trilith-bench"), "--targets", node.address, "--keys", str(KEYS)]
        command += ["--value-bytes", "1", "--seconds", "1", *options]
        puts_count = 0
        while puts_count < PUTS_MIN:
            output = subprocess.check_output([*command, "--seed", str(puts_count + 1)], timeout=60)
            puts_count += json.loads(output)["responses"]
        items = node.request("GET", f"/v1/kv?prefix=bench/&limit={KEYS}").json()["items"]
    return collections.Counter({int(item["key"][6:]): item["version"] for item in items})


def test_keys_are_uniform_by_default() -> None:
    counts = count_puts()
    assert max(counts.values()) < counts.total() / 100


def test_skewed_keys_follow_zipfs_law_and_are_scattered() -> None:
    counts = count_puts("--skewed")
    assert max(counts) < KEYS and len(counts) > KEYS / 3
    weights = [1 / rank for rank in range(1, KEYS + 1)]
    for top in (1, 10):
        share = sum(count for _, count in counts.most_common(top)) / counts.total()
        assert share == pytest.approx(sum(weights[:top]) / sum(weights), abs=0.04)
    assert {4 * key // KEYS for key, _ in counts.most_common(20)} == {0, 1, 2, 3}
