"""Checks what the tools say if two members of a shard are turned off before their removal is
finished, so that the planned replicas are up and the real voters are not."""

import json
import os

import pytest

from lib.cluster import run_trilith, wait_for, wait_output

pytestmark = [pytest.mark.timing("default"), pytest.mark.slow]

VALUE = os.urandom(256 * 1024)
KEYS = [f"key{i}" for i in range(96)]


def view_of(node):
    return node.request("GET", "/v1/cluster").json()


def remove(asked, node):
    """Begins a removal, which may be refused during an election."""
    path = f"/v1/cluster/members/{node.address}"
    wait_for(lambda: asked.request("DELETE", path).status in (200, 202), 60, "the removal")


def check_tools(asked, lost):
    names = sorted(node.address for node in lost)

    def has_noticed():
        try:
            metrics = asked.metrics()
        except ConnectionRefusedError:
            return False
        named = [name.split('"')[1] for name in metrics if name.startswith("trilith_must_return")]
        return (
            sorted(named) == names
            and metrics['trilith_shard_tablets_without_quorum{shard="2"}'] > 0
            and metrics['trilith_shard_can_lose{shard="2"}'] < 0
            and metrics["trilith_can_lose"] < 0
        )

    wait_for(has_noticed, 60, "the metrics to name the lost voters", asked)

    texts = ["Shard 2 has no quorum", "must return with"]
    texts += [f"{name} (its removal is not finished)" for name in names]
    wrong = ["wait for an election", "not members", "Can lose", "are unknown"]
    wait_output([asked], ["status"], 5, *texts, absent=wrong)
    wait_output([asked], ["-o", "table", "shards"], 0, *texts, " -1\n", absent=wrong)
    shard = json.loads(run_trilith([asked], "-o", "json", "shards").stdout)[1]
    assert shard["can_lose"] < 0 and set(shard["must_return"]) >= set(names), shard


@pytest.mark.tier(3)
def test_the_tools_name_leaving_voters_that_must_return(new_cluster):
    cluster = new_cluster(6, ["--shards", "2"])
    (asked, restarted, target), (survivor, *lost) = (
        [node for node in cluster.nodes if node.address in shard["members"]]
        for shard in view_of(cluster.nodes[0])["shards"]
    )
    for key in KEYS:
        wait_for(lambda: asked.put(key, VALUE).status in (200, 201), 60, "a write")
    wait_output([asked], ["status"], 0, "Can lose 1 more node.")

    # The pause keeps the moves to this node from finishing early.
    target.pause()
    for node in lost:
        remove(asked, node)
    for node in lost:
        node.kill()
    target.resume()
    check_tools(survivor, lost)
    check_tools(asked, lost)

    # After a restart, a node has no report of the tablets' last leaders.
    restarted.kill()
    restarted.start()
    check_tools(restarted, lost)
    report = asked.request("POST", "/v1/cluster/reshard?dry_run=1", '{"shards":2}').json()
    assert report["can_lose_before"] < 0, report
    wait_output([asked], ["reshard", "2", "--dry-run"], 1, "must return with")
    done = run_trilith([asked], "members", "can-stop", survivor.address, text=True)
    assert done.returncode != 0 and "must not be stopped" in done.stdout, done
    assert f"{lost[0].address} (its removal is not finished)" in done.stdout, done

    for node in lost:
        cluster.drop(node.start())
    wait_for(lambda: len(view_of(asked)["members"]) == 4, 120, "the end of the removals")
    wait_output([asked], ["status"], 0, "Can lose 1 more node.", absent=["must return"])
    for key in KEYS:
        wait_for(lambda: asked.get(key).body == VALUE, 60, f"the value of {key}")
