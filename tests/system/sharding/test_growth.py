"""Checks that a cluster that is formed with --shards or --replicas can grow, however small it
starts.

Most nodes are started as scripts for /key-value-store and /kvs start them: by environment variables
alone.
"""

import json
import os
import time
from concurrent.futures import ThreadPoolExecutor

from lib.cluster import Cluster, Node, free_ports, run_trilith, wait_for

KEYS = 48
SHARD = "/key-value-store-shard"


class ScriptedNode(Node):
    def start(self, has_view=True):
        os.makedirs(self.dir, exist_ok=True)
        variables = {
            self.cluster.address_variable: self.address,
            **({"VIEW": self.cluster.view} if has_view else {}),
        }
        return self.spawn(
            [os.path.abspath(self.program)],
            cwd=self.dir,
            env={**os.environ, **variables, **self.cluster.env},
        )


class Scripted(Cluster):
    def __init__(self, count, address_variable, start=True, **variables):
        self.address_variable = address_variable
        super().__init__(count, env=variables, start=start)

    def make_nodes(self, count):
        return [ScriptedNode(self, port) for port in free_ports(count)]


def ask(node, method, path, body=None):
    """Returns the status and the JSON of the response. A body that is not a form is sent as
    JSON."""
    response = node.request(
        method,
        path,
        body=json.dumps(body) if isinstance(body, dict) else body,
        timeout=90,
        repeats=False,
    )
    return response.status, response.json()


def is_live(node):
    try:
        return node.request("GET", "/livez").status == 200
    except OSError:
        return False


def write_keys(node):
    for i in range(KEYS):
        assert node.put(f"key{i}", f"value{i}").status == 201


def expect_keys(node):
    for i in range(KEYS):
        assert node.get(f"key{i}").body == f"value{i}".encode(), i


def shard_sizes(node):
    return [len(shard["members"]) for shard in ask(node, "GET", "/v1/cluster")[1]["shards"]]


def test_a_third_node_makes_a_second_partition():
    with Scripted(2, "ip_port", K="2") as cluster:
        write_keys(cluster.nodes[0])
        [third] = cluster.make_nodes(1)
        cluster.nodes.append(third.start(has_view=False))
        wait_for(lambda: is_live(third), 20, "the third node to listen", third)
        response = ask(
            cluster.nodes[0], "PUT", "/kvs/view_update", f"ip_port={third.address}&type=add"
        )
        assert response == (200, {"msg": "success", "partition_id": 1, "number_of_partitions": 2})
        expect_keys(third)
        assert "event=client_defaults" in third.log_text()
        assert "tentative_writes=yes" in third.log_text()


def test_one_shard_of_four_nodes_becomes_two():
    with Scripted(4, "SOCKET_ADDRESS", SHARD_COUNT="1") as cluster:
        write_keys(cluster.nodes[0])
        response = ask(cluster.nodes[0], "PUT", f"{SHARD}/reshard", {"shard-count": 2})
        assert response == (200, {"message": "Resharding done successfully"})
        assert shard_sizes(cluster.nodes[3]) == [2, 2]
        expect_keys(cluster.nodes[3])


def test_three_nodes_with_one_shard_grow_to_six_with_two(new_cluster):
    cluster = new_cluster(3, ["--shards", "1"])
    first = cluster.nodes[0]
    write_keys(first)
    for _ in range(3):
        cluster.add(first).start()
    cluster.wait_ready()
    done = run_trilith([first], "reshard", "2", text=True)
    assert done.returncode == 0 and "The cluster has 2 shards." in done.stdout, done
    assert shard_sizes(first) == [3, 3]
    expect_keys(cluster.nodes[5])


def test_a_directory_keeps_its_kind(new_cluster):
    """Checks that an unsharded node stays unsharded when restarted with --shards, even with a map
    size that is too large for a sharded node."""
    cluster = new_cluster(1, ["--map-size", "16TiB"])
    [node] = cluster.nodes
    write_keys(node)
    node.kill()
    node.start(["--shards", "1"])
    cluster.wait_ready()
    assert ask(node, "GET", "/v1/cluster")[1]["mode"] == "unsharded"
    expect_keys(node)


def test_requests_wait_for_the_cluster_to_form():
    with Scripted(
        4, "SOCKET_ADDRESS", start=False, SHARD_COUNT="2", TRILITH_REQUEST_TIMEOUT="1s"
    ) as cluster:
        first = cluster.nodes[0].start()
        wait_for(lambda: is_live(first), 20, "the first node to listen", first)
        for path in (f"{SHARD}/shard-ids", "/key-value-store-view", "/kvs/get_all_partition_ids"):
            began = time.monotonic()
            assert ask(first, "GET", path)[0] == 503 and time.monotonic() - began >= 1, path
        first.kill()
        cluster.env["TRILITH_REQUEST_TIMEOUT"] = "60s"
        first.start()
        wait_for(lambda: is_live(first), 20, "the first node to listen", first)
        with ThreadPoolExecutor() as pool:
            ids = pool.submit(ask, first, "GET", f"{SHARD}/shard-ids")
            put = pool.submit(ask, first, "PUT", "/key-value-store/stone", {"value": "granite"})
            wait_for(
                lambda: first.metrics()["trilith_http_waiting"] == 2,
                20,
                "both requests to wait",
                first,
            )
            assert first.request("GET", "/readyz").status == 503, "a probe does not wait"
            for node in cluster.nodes[1:]:
                node.start()
            assert ids.result()[1]["shard-ids"] == [1, 2], ids.result()
            assert put.result()[0] == 201, put.result()
        metadata = put.result()[1]["causal-metadata"]
        status, document = ask(
            first, "GET", "/key-value-store/stone", {"causal-metadata": int(metadata)}
        )
        assert (status, document["causal-metadata"]) == (200, metadata), "metadata may be a number"


def test_a_shard_keeps_a_member():
    with Scripted(6, "SOCKET_ADDRESS", SHARD_COUNT="3") as cluster:
        one, two, other = cluster.nodes[:3]
        write_keys(other)

        def delete(node):
            return ask(other, "DELETE", "/key-value-store-view", {"socket-address": node.address})

        assert delete(one)[0] == 200
        cluster.drop(one)
        status, document = delete(two)
        assert status == 409 and "last member of its shard" in document["error"], (status, document)
        assert shard_sizes(other) == [1, 2, 2]
        spare = cluster.add(other).start()
        cluster.wait_ready([spare])
        assert delete(two)[0] == 200
        cluster.drop(two)
        _, document = ask(other, "GET", f"{SHARD}/shard-id-members/1")
        assert document["shard-id-members"] == [spare.address]
        expect_keys(spare)
