"""Tests that a scan and an export show one state of the cluster, although they read many pages."""

import json
import subprocess

import pytest

from lib.cluster import Cluster, program
from lib.memory import history_reasons
from lib.watches import MIB, write

# The output of a page is larger than a pipe, so a command cannot finish before it is read.
KEYS = [f"account/{number:04}" for number in range(2560)]
PADDING = "x" * 200
COMMANDS = {
    "scan": ["-o", "json", "scan", "account/"],
    "export": ["export", "--prefix", "account/", "-"],
}


@pytest.fixture(scope="module", params=[False, True], ids=["unsharded", "with_shards"])
def cluster(request):
    count, options = (2, ["--replicas", "1"]) if request.param else (1, [])
    with Cluster(count, options) as cluster:
        yield cluster


def write_all(cluster, version):
    for first in range(0, len(KEYS), 128):
        puts = [
            {"op": "put", "key": key, "value": version + PADDING}
            for key in KEYS[first : first + 128]
        ]
        write(cluster, "POST", "/v1/txn", json.dumps({"then": puts}))


def read_during(cluster, words, change):
    """Runs a command, and makes a change after its first line. Returns the exit code, the versions
    of the values in the output, and the messages."""
    command = [program("trilith"), "-e", cluster.nodes[0].address, "--timeout", "60s", *words]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, **pipes) as reader:
        lines = [reader.stdout.readline()]
        change()
        lines += reader.stdout.readlines()
        messages = reader.stderr.read()
    rows = [row for row in map(json.loads, lines) if "key" in row]
    return reader.returncode, [row["value"].removesuffix(PADDING) for row in rows], messages


@pytest.mark.parametrize("verb", COMMANDS)
def test_all_pages_show_the_state_of_the_first(cluster, verb):
    write_all(cluster, "old")
    code, versions, _ = read_during(cluster, COMMANDS[verb], lambda: write_all(cluster, "new"))
    assert (code, versions) == (0, ["old"] * len(KEYS))

    words = [*COMMANDS[verb], "--independent-pages"]
    code, versions, _ = read_during(cluster, words, lambda: write_all(cluster, "newest"))
    assert (code, len(versions), set(versions)) == (0, len(KEYS), {"new", "newest"})


def test_the_first_page_asks_for_the_long_history(new_cluster):
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    write_all(cluster, "old")
    assert node.request("GET", "/v1/kv?limit=10").json()["next"] is not None
    assert "read" not in history_reasons(node)

    def expect_demand():
        assert "read" in history_reasons(node)

    assert read_during(cluster, COMMANDS["scan"], expect_demand)[0] == 0


@pytest.mark.parametrize("verb", COMMANDS)
def test_a_read_that_outlasts_the_history_fails_and_names_the_alternatives(new_cluster, verb):
    cluster = new_cluster(1, ["--history", "16MiB"])
    write_all(cluster, "old")

    def displace_history():
        write_all(cluster, "new")
        for _ in range(20):
            write(cluster, "PUT", "/v1/kv/large", b"x" * MIB)

    code, versions, messages = read_during(cluster, COMMANDS[verb], displace_history)
    assert code == 1 and set(versions) == {"old"}, messages
    for text in ("compacted", "`trilith backup`", "--independent-pages"):
        assert text in messages, messages
