"""Tests that a node with a slow disk is marked, and that a drain keeps the leadership away."""

import pytest

from lib.cluster import run_trilith, wait_for, wait_output
from lib.shim import start_with_shims

pytestmark = pytest.mark.timing("default")


def trilith(node, *words, code=0):
    done = run_trilith([node], *words, text=True)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def led_by(node):
    groups = node.request("GET", "/v1/status").json()["groups"]
    return {group["group"] for group in groups if group["role"] == "leader"}


def write_until_marked(asked, nodes):
    def are_marked():
        asked.put("key", "value")
        members = asked.request("GET", "/v1/cluster").json()["members"]
        return [m["address"] for m in members if m["slow_commits"]] == [n.address for n in nodes]

    wait_for(are_marked, 30, f"{len(nodes)} nodes with slow commits")


def test_tablets_stay_away_from_a_drained_node_with_a_slow_disk(new_cluster):
    cluster = new_cluster(3, ["--shards", "1"], start=False)
    start_with_shims(cluster)
    addresses = cluster.nodes[0].request("GET", "/v1/cluster").json()["shards"][0]["members"]
    slow, second, third = sorted(cluster.nodes, key=lambda node: addresses.index(node.address))
    wait_output([slow], ["leader", "transfer", slow.address], 0)

    slow.shim.set("delay_us", 80_000)
    write_until_marked(third, [slow])
    wait_output([third], ["status"], 0, f"{slow.address} needs ", "`trilith members drain`")

    assert "leads nothing" in trilith(third, "members", "drain", slow.address)
    assert led_by(slow) == set()
    for verb in ("status", "members"):
        wait_output([third], [verb], 0, f"{slow.address} is drained")

    # Without the drain, this tablet would return to the slow node.
    words = ["leader", "transfer", third.address, "--group", "1"]
    wait_output([third], words, 0, "`trilith members drain`")
    wait_for(lambda: led_by(second) >= set(range(1, 25)), 60, "the new preferred leader")
    assert led_by(slow) == set()

    slow.shim.set("delay_us", 0)
    write_until_marked(third, [])
    trilith(third, "members", "undrain", slow.address)
    wait_for(lambda: led_by(slow), 60, "the first tablet to return")


def test_the_exit_code_tells_whether_the_node_still_leads(cluster):
    first = cluster.leader()
    second, last = (node for node in cluster.nodes if node is not first)
    trilith(first, "members", "drain", "nowhere:1", code=3)
    assert "would be drained" in trilith(first, "members", "drain", last.address, "--dry-run")
    for node in (first, second):
        trilith(first, "members", "drain", node.address)
        assert led_by(node) == set()
    wait_output([last], ["leader", "transfer", first.address], 1, "members undrain")

    wait_output([first], ["members", "drain", last.address, "--timeout", "2"], 5, "may still lead")
    response = first.request("PUT", f"/v1/cluster/drains/{last.address}?wait=1&timeout=1")
    assert response.status == 504 and b"may still lead" in response.body, response
    assert first.put("key", "value").status == 201
    trilith(last, "members", "undrain", first.address)
    wait_for(lambda: led_by(first) == {0, 1}, 30, "the only node that is not drained to lead")
