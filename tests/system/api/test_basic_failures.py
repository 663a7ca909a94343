"""Tests restarts, the loss of the quorum, and nodes of another cluster."""

import signal
import time

import pytest

from lib.cluster import Cluster, Keys, run_trilith, wait_for, wait_output
from lib.limits import at_most
from lib.secured import SECRET_REFUSALS, wait_metric

pytestmark = [pytest.mark.tier(1), pytest.mark.slow]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        assert cluster.nodes[0].request("POST", "/v1/kv/counter?op=incr&by=40").status == 200
        yield cluster


def wait_logged(node, text):
    wait_for(lambda: text in node.log_text(), 30, f"`{text}` in the log of {node.address}", node)


def test_all_nodes_recover_after_sigkill(cluster):
    for node in cluster.nodes:
        node.process.kill()
    for node in cluster.nodes:
        node.wait()

    for node in reversed(cluster.nodes):
        node.start()
    cluster.wait_ready()
    assert cluster.nodes[2].get("counter").body == b"40"
    wait_logged(cluster.nodes[0], "event=recovered")


def test_a_restarted_follower_catches_up_without_an_election(cluster):
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    term = cluster.data_group(leader)["term"]

    def elections():
        return cluster.data_group(leader)["term"] - term

    follower.kill()
    link = f"partner_node_status_server_{follower.address}"
    wait_for(lambda: leader.status()[link] == 0, 20, "the leader to report the loss")
    assert leader.put("missed", "1").status == 201

    follower.start()
    cluster.wait_ready()
    assert follower.get("missed").body == b"1"
    wait_for(lambda: follower.status()["state"] == 0 or elections() > 0, 10, "the node to follow")
    at_most("elections because a follower was away and back", elections(), 0)


def test_a_node_with_data_ignores_an_invalid_view(cluster):
    stopped = cluster.followers()[0]
    assert stopped.kill(signal.SIGTERM) == 0
    stopped.start(view="127.0.0.1:9/10,127.0.0.1:9", options=["--join", stopped.address])
    cluster.wait_ready()


def test_a_node_without_a_quorum_serves_only_local_reads(cluster):
    survivor = cluster.leader()
    others = [node for node in cluster.nodes if node is not survivor]
    once = {"timeout": 60, "repeats": False}
    assert survivor.get("counter").body == b"40"
    for node in others:
        node.kill()

    # Until the node has noticed the loss, the outcome of a write may be unknown.
    r = survivor.put("lonely", "x", **once)
    assert r.status in (503, 504)
    assert r.json()["error"]["outcome"] in ("not_executed", "unknown")
    wait_for(lambda: not survivor.status()["has_quorum"], 10, "has_quorum to be false")
    r = survivor.put("lonely", "x", **once)
    assert r.status == 503 and r.json()["error"]["outcome"] == "not_executed"
    for endpoints in ([survivor], cluster.nodes):
        r = run_trilith(endpoints, "put", "lonely", "x", text=True)
        assert r.returncode == 5, r.stderr
        assert "no_quorum" in r.stderr and "not executed" in r.stderr

    assert survivor.get("counter", **once).status == 503
    assert survivor.get("counter?consistency=local", **once).body == b"40"
    assert survivor.request("GET", "/livez", **once).status == 200
    assert survivor.request("GET", "/readyz", **once).status == 503
    term = cluster.data_group(survivor)["term"]
    time.sleep(1)
    assert cluster.data_group(survivor)["term"] == term, "a minority's term must not climb"

    for node in others:
        wait_logged(survivor, f"event=member_gone node={survivor.address} member={node.address}")
        node.start()
    cluster.wait_ready()
    cluster.wait_equal()
    for node in others:
        wait_logged(survivor, f"event=member_back node={survivor.address} member={node.address}")


def test_a_node_of_another_cluster_is_refused_and_counted(new_cluster):
    # Keep the node with the smaller store id running, because that node initiates the connection to
    # its peer.
    stays, goes = sorted(
        new_cluster(2).nodes, key=lambda n: n.request("GET", "/v1/status").json()["store_id"]
    )
    assert stays.put("theirs", "x").status == 201
    # A linearizable read waits until the node has applied all earlier writes.
    assert stays.get("theirs").body == b"x"

    # Start a new cluster at the address of the old cluster's member.
    goes.kill()
    goes.dir += "-another"
    goes.start(view=goes.address)
    wait_logged(goes, "event=other_cluster")
    name = 'trilith_peer_connections_refused_total{reason="foreign_cluster"}'
    wait_for(lambda: goes.metrics()[name] > 0, 20, "the refusal to be counted")

    # No data passes between the clusters.
    wait_for(
        lambda: goes.get("theirs?consistency=local", repeats=False).status != 503,
        10,
        "the new replica to catch up",
        goes,
    )
    assert goes.get("theirs?consistency=local").status == 404
    assert goes.put("mine", "x", timeout=60, repeats=False).status == 503
    assert stays.request("GET", "/v1/kv/theirs?consistency=local").body == b"x"
    wait_for(lambda: stays.status()["has_quorum"] is False, 10, "has_quorum to be false")


def test_a_view_does_not_move_a_node_with_data_to_another_cluster(cluster, new_cluster):
    other = new_cluster(1)
    outsider, member = other.nodes[0], cluster.nodes[0]
    assert outsider.put("theirs", "x").status == 201
    # A single-node cluster does not wait for other nodes.
    assert "event=bootstrap" not in outsider.log_text()

    outsider.kill()
    outsider.start(view=f"{outsider.address},{member.address}")
    other.wait_ready()
    assert outsider.get("theirs").body == b"x" and member.get("theirs").status == 404


@pytest.mark.tier(2)
def test_status_warns_of_old_machines_that_return_after_a_recovery(new_cluster):
    cluster = new_cluster(3, secured=True)
    survivor, *old = cluster.nodes
    for node in cluster.nodes:
        node.kill()
    survivor.empty()
    cluster.wait_ready([survivor.start(view=survivor.address), cluster.add(survivor).start()])
    gauge = "trilith_called_by_other_cluster"

    # Callers without the secret cause no warning. These two have a leader, which calls at once.
    outsiders = Keys(f"{cluster.dir}/outsiders")
    for node in old:
        node.start(env={"TRILITH_SECRET_FILE": outsiders.secret_file})
    wait_output(old, ["--secret-file", outsiders.secret_file, "put", "key", "value"], 0)
    wait_metric(survivor, SECRET_REFUSALS, survivor.metrics()[SECRET_REFUSALS] + 1)
    assert survivor.metrics()[gauge] == 0

    for node in old:
        node.kill()
        node.start()
    status = ["--secret-file", cluster.keys.secret_file, "status"]
    texts = (f"{survivor.address} warns: another cluster", "stop its nodes")
    wait_output([survivor], status, 0, *texts, *(node.address for node in old))
    assert survivor.metrics()[gauge] == 1
