"""Checks that /readyz is accurate enough to route requests."""

import json

import pytest

from lib.cluster import run_trilith, wait_for
from lib.membership import KEYS, expect_keys, write_keys


def readiness(node):
    try:
        return node.request("GET", "/readyz?verbose").json()
    except OSError:
        return {"ready": False, "reason": "not listening"}


def groups_of(node):
    return node.request("GET", "/v1/status").json()["groups"]


def test_a_follower_that_lags_is_not_ready(new_cluster):
    cluster = new_cluster(3, ["--log-retain", "4MiB"])
    leader, follower = cluster.leader(), cluster.followers()[0]
    follower.kill()
    for i in range(24):
        response = leader.put(f"large{i}", bytes(1 << 20), {"Idempotency-Key": f"large{i}"})
        assert response.status == 201
    cluster.wait_ready([follower.start()])
    response = follower.get("large23?consistency=local")
    assert response.status == 200


def test_the_survivors_of_a_lost_shard_are_ready(new_cluster):
    cluster = new_cluster(6, ["--shards", "2"])
    survivors = cluster.nodes[:3]
    for node in cluster.nodes[3:]:
        node.kill()
    lost = [0, *range(13, 25)]
    for node in survivors:
        wait_for(
            lambda: readiness(node)["without_leader"] == lost, 30, "the loss to be known", node
        )
        assert node.ready()
        assert node.metrics()["trilith_groups_without_leader"] == len(lost)
    survivors[0].kill()
    cluster.wait_ready([survivors[0].start()])


def set_links(verb, node, others):
    for other in others:
        response = node.request(
            "POST", f"/v1/faults/{verb}-link", json.dumps({"to": other.address})
        )
        assert response.status == 200


def test_one_broken_link_does_not_stop_requests(new_cluster):
    cluster = new_cluster(6, ["--shards", "2", "--enable-fault-injection"])
    node, others = cluster.nodes[0], cluster.nodes[3:]

    def count_led(other):
        return sum(g["group"] > 0 and g["role"] == "leader" for g in groups_of(other))

    set_links("fail", node, [max(others, key=count_led)])
    write_keys(node)
    expect_keys(node)


@pytest.mark.tier(3)
def test_tentative_writes_survive_a_reshard(new_cluster):
    cluster = new_cluster(6, ["--shards", "1", "--tentative-writes", "--enable-fault-injection"])
    *rest, alone = cluster.nodes
    paths = [f"/key-value-store/key{i}" for i in range(KEYS)]
    set_links("fail", alone, rest)
    wait_for(
        lambda: len(readiness(alone)["without_leader"]) == 25, 30, "the node to be alone", alone
    )
    for path in paths:
        response = alone.request("PUT", path, json.dumps({"value": path, "causal-metadata": ""}))
        assert response.headers["Trilith-Durability"] == "tentative"
    wait_for(
        lambda: not readiness(rest[0])["without_leader"], 30, "leaders among the others", rest[0]
    )
    done = run_trilith(rest, "reshard", "2")
    assert done.returncode == 0, done
    set_links("fix", alone, rest)

    def is_all_sent():
        is_sent = alone.metrics()["trilith_tentative_writes"] == 0
        for path in paths:
            response = alone.request("GET", path, repeats=False)
            assert response.status == 503 or response.json().get("value") == path, path
        return is_sent

    wait_for(is_all_sent, 60, "the tentative writes to be sent", alone)
    assert "tentative_write_dropped" not in alone.log_text()
    wait_for(lambda: len(groups_of(alone)) < 25, 60, "tablets to leave the node", alone)
    expect_keys(rest[0])


def test_a_view_that_is_ignored_causes_a_warning(new_cluster):
    cluster = new_cluster(2, start=False)
    node, other = cluster.nodes
    cluster.wait_ready([node.start(view=node.address)])
    node.kill()
    cluster.wait_ready([node.start()])
    wait_for(lambda: "event=view_differs" in node.log_text(), 10, "the warning", node)
    assert other.address in readiness(node)["warning"]


def test_sole_members_that_name_each_other_serve_only_local_reads(new_cluster):
    cluster = new_cluster(2, start=False)
    first, second = cluster.nodes
    for node in cluster.nodes:
        cluster.wait_ready([node.start(view=node.address)])
        assert node.put("lock", node.address).status == 201
        node.kill()

    # An unreachable address and a node that does not name this one are no obstacles.
    cluster.wait_ready([first.start()])
    cluster.wait_ready([second.start(view=second.address)])
    assert first.put("key", "1").status == second.put("key", "1").status == 201
    second.kill()

    second.start()
    wait_for(lambda: "event=other_cluster" in second.log_text(), 30, "the conflict", second)
    for node, other in ((first, second), (second, first)):
        assert node.put("key", "2", repeats=False).json()["error"]["code"] == "other_cluster"
        assert node.get("key", repeats=False).status == 503
        assert other.address in readiness(node)["reason"]
        assert run_trilith([node], "status").returncode == 5
        assert node.get("lock?consistency=local").body == node.address.encode()

    second.kill()
    second.empty()
    second.start()
    cluster.wait_ready()
    assert second.get("lock").body == first.address.encode()


def test_an_emptied_founder_that_forms_a_new_cluster_is_not_ready(new_cluster):
    cluster = new_cluster(1)
    [founder] = cluster.nodes
    for _ in range(2):
        cluster.wait_ready([cluster.add(founder).start()])
    write_keys(founder)
    founder.kill()
    founder.empty()
    founder.start()
    wait_for(
        lambda: "belongs to another cluster" in readiness(founder).get("reason", ""),
        30,
        "the reason",
        founder,
    )
    founder.patience = 0
    assert founder.put("mine", "1").json()["error"]["code"] == "other_cluster"
    assert founder.get("key0").status == 503
    assert (
        b"Exported 0 keys"
        in run_trilith([founder], "export", "--consistency", "local", "-", check=True).stderr
    )
    founder.kill()
    founder.empty()
    founder.join = cluster.nodes[1]
    cluster.wait_ready([founder.start()])
    expect_keys(founder)
