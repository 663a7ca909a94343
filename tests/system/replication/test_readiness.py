"""Checks that /readyz is accurate enough to route requests, and to decide when the next node may be stopped.

The tests spend most of their time waiting for the replacement of a store, so they run in parallel.

readiness.py [TEST...]
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

from lib.cluster import Cluster, run_trilith, wait_for
from lib.load import Load

KEYS = 96


def readiness(node):
    try:
        return node.request("GET", "/readyz?verbose").json()
    except OSError:
        return {"ready": False, "reason": "not listening"}


def groups_of(node):
    return node.request("GET", "/v1/status").json()["groups"]


def write_keys(node):
    for i in range(KEYS):
        response = node.put(f"key{i}", f"value{i}", {"Idempotency-Key": f"key{i}"})
        assert response.status == 201, response


def expect_keys(node):
    assert {row["key"] for row in node.rows("key")} == {f"key{i}" for i in range(KEYS)}


def replace_all_disks(count, options):
    with Cluster(count, options) as cluster:
        write_keys(cluster.nodes[0])
        with Load(cluster, clients=2, pause=0.01) as load:
            for node in cluster.nodes:
                before = load.acked
                node.kill()
                node.empty()
                cluster.wait_ready([node.start()])
                assert load.acked > before, "there is no load"
        expect_keys(cluster.nodes[0])
        load.check(cluster.nodes[0])


def a_rolling_replacement_of_disks_loses_no_write():
    replace_all_disks(3, [])


def a_rolling_replacement_of_disks_loses_no_write_with_shards():
    replace_all_disks(6, ["--shards", "2"])


def a_follower_that_lags_is_not_ready():
    with Cluster(3, ["--log-retain", "4MiB"]) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        follower.kill()
        for i in range(24):
            response = leader.put(f"large{i}", bytes(1 << 20), {"Idempotency-Key": f"large{i}"})
            assert response.status == 201, response
        cluster.wait_ready([follower.start()])
        response = follower.get("large23?consistency=local")
        assert response.status == 200, response


def the_survivors_of_a_lost_shard_are_ready():
    with Cluster(6, ["--shards", "2"]) as cluster:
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
        assert response.status == 200, response


def one_broken_link_does_not_stop_requests():
    with Cluster(6, ["--shards", "2", "--enable-fault-injection"]) as cluster:
        node, others = cluster.nodes[0], cluster.nodes[3:]

        def count_led(other):
            return sum(g["group"] > 0 and g["role"] == "leader" for g in groups_of(other))

        set_links("fail", node, [max(others, key=count_led)])
        write_keys(node)
        expect_keys(node)


def tentative_writes_survive_a_reshard():
    with Cluster(6, ["--shards", "1", "--tentative-writes", "--enable-fault-injection"]) as cluster:
        *rest, alone = cluster.nodes
        paths = [f"/key-value-store/key{i}" for i in range(KEYS)]
        set_links("fail", alone, rest)
        wait_for(
            lambda: len(readiness(alone)["without_leader"]) == 25, 30, "the node to be alone", alone
        )
        for path in paths:
            response = alone.request(
                "PUT", path, json.dumps({"value": path, "causal-metadata": ""})
            )
            assert response.headers["Trilith-Durability"] == "tentative", response
        wait_for(
            lambda: not readiness(rest[0])["without_leader"],
            30,
            "leaders among the others",
            rest[0],
        )
        done = run_trilith(rest, "reshard", "2")
        assert done.returncode == 0, done
        set_links("fix", alone, rest)

        def is_all_sent():
            is_sent = alone.metrics()["trilith_tentative_writes"] == 0
            for path in paths:
                response = alone.request("GET", path, repeats=False)
                assert response.status == 503 or response.json().get("value") == path, (
                    path,
                    response,
                )
            return is_sent

        wait_for(is_all_sent, 60, "the tentative writes to be sent", alone)
        assert "tentative_write_dropped" not in alone.log_text()
        wait_for(lambda: len(groups_of(alone)) < 25, 60, "tablets to leave the node", alone)
        expect_keys(rest[0])


def a_view_that_is_ignored_causes_a_warning():
    with Cluster(2, start=False) as cluster:
        node, other = cluster.nodes
        cluster.wait_ready([node.start(view=node.address)])
        node.kill()
        cluster.wait_ready([node.start()])
        wait_for(lambda: "event=view_differs" in node.log_text(), 10, "the warning", node)
        assert other.address in readiness(node)["warning"]


def an_emptied_founder_that_forms_a_new_cluster_is_not_ready():
    with Cluster(1) as cluster:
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
        assert (
            founder.put("mine", "1").json()["error"]["code"] == "other_cluster"
            and founder.get("key0").status == 503
        )
        assert (
            b"Exported 0 keys"
            in run_trilith([founder], "export", "--consistency", "local", "-", check=True).stderr
        )
        founder.kill()
        founder.empty()
        founder.join = cluster.nodes[1]
        cluster.wait_ready([founder.start()])
        expect_keys(founder)


TESTS = (
    a_rolling_replacement_of_disks_loses_no_write_with_shards,
    a_rolling_replacement_of_disks_loses_no_write,
    a_follower_that_lags_is_not_ready,
    the_survivors_of_a_lost_shard_are_ready,
    one_broken_link_does_not_stop_requests,
    tentative_writes_survive_a_reshard,
    a_view_that_is_ignored_causes_a_warning,
    an_emptied_founder_that_forms_a_new_cluster_is_not_ready,
)


def run(test):
    test()
    print(f"readiness: {test.__name__.replace('_', ' ')}", flush=True)


if __name__ == "__main__":
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(run, [globals()[name] for name in sys.argv[1:]] or TESTS))
