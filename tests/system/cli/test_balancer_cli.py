"""Tests the command line through a load balancer, which chooses a node for each connection or for
each request. Every result must come from the member that it names, whether or not the members' own
addresses can be reached."""

import json
import os

import pytest

from lib import command_line
from lib.balancer import Balancer
from lib.cluster import Cluster, Node, free_ports, run_trilith, wait_for

SHARDS = ["--shards", "2"]


class HiddenNode(Node):
    """A node whose advertised address serves only its peer port. Clients must connect to 127.0.0.1,
    as the load balancer does."""

    def __init__(self, cluster, port):
        super().__init__(cluster, port)
        self.address = f"127.0.0.2:{port}"
        self.env = {
            "TRILITH_LISTEN": f"127.0.0.1:{port}",
            "TRILITH_PEER_LISTEN": f"127.0.0.2:{port + 10000}",
        }


class HiddenCluster(Cluster):
    def make_nodes(self, count):
        return [HiddenNode(self, port) for port in free_ports(count)]


def run(cluster, balancer, *words, **options):
    credentials = ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
    return run_trilith([balancer], *credentials, *words, text=True, **options)


def trilith(cluster, balancer, *words, code=0, **options):
    done = run(cluster, balancer, *words, **options)
    assert done.returncode == code, done
    return done.stdout


def jobs(cluster):
    """Returns how many scrubs and defragmentations each node has executed."""
    statuses = (node.request("GET", "/v1/status").json() for node in cluster.nodes)
    return [(s["scrub"]["completed"], (s.get("defrag") or {}).get("number", 0)) for s in statuses]


def check_each_member_is_served_once(cluster, balancer):
    addresses = sorted(node.address for node in cluster.nodes)
    before = jobs(cluster)
    for words in ["scrub"], ["defrag"]:
        results = json.loads(trilith(cluster, balancer, "-o", "json", *words))
        assert sorted(r["address"] for r in results) == addresses, results
    assert jobs(cluster) == [(scrubs + 1, rewrites + 1) for scrubs, rewrites in before]
    assert "the chains of 3 nodes are intact" in trilith(
        cluster, balancer, "-o", "table", "log", "verify", "--all"
    )
    status = trilith(cluster, balancer, "-o", "table", "status")
    assert "cannot be reached" not in status and all(
        address in status for address in addresses
    ), status
    wait_for(
        lambda: run(cluster, balancer, "members", "can-stop", addresses[0]).returncode == 0,
        10,
        "can-stop",
    )


# ---- members whose own addresses can be reached ----


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, ["--enable-fault-injection"]) as cluster:
        yield cluster


@pytest.fixture
def balancer(cluster):
    """A load balancer that the checks of lib/command_line.py can use like a node."""
    with Balancer(cluster.nodes, per_request=True) as balancer:
        balancer.put, balancer.get = cluster.nodes[0].put, cluster.nodes[0].get
        yield balancer


def test_nodes_refuse_requests_for_others(cluster):
    node, other = cluster.nodes[:2]
    response = node.put("misdirected", "v", {"Trilith-Intended-Node": other.address})
    assert response.status == 421 and response.headers["Trilith-Node"] == node.address, response
    assert response.json()["error"]["code"] == "wrong_node"
    assert response.json()["error"]["outcome"] == "not_executed"
    assert node.get("misdirected", headers={"Trilith-Intended-Node": node.address}).status == 404


def test_own_addresses_are_preferred(cluster, balancer):
    check_each_member_is_served_once(cluster, balancer)
    assert {target for *_, target in balancer.requests} == {
        "/v1/status",
        "/v1/cluster",
    }, balancer.requests


@pytest.mark.parametrize(
    "check", [command_line.check_get, command_line.check_scan_prefix, command_line.check_delete_all]
)
def test_key_commands_behave_as_on_a_node(balancer, check):
    check(balancer)


def test_output_formats_are_those_of_a_node(cluster, balancer):
    command_line.check_formats(balancer, cluster.leader().address)


# ---- members that only the load balancer reaches ----


@pytest.fixture(scope="module")
def hidden():
    with HiddenCluster(3) as cluster:
        yield cluster


@pytest.fixture
def gateway(hidden):
    """The load balancer of the hidden cluster."""
    with Balancer(hidden.nodes, per_request=True) as balancer:
        yield balancer


@pytest.mark.tier(3)
def test_each_member_is_reached_with_tls():
    with HiddenCluster(3, secured=True) as cluster, Balancer(cluster.nodes) as balancer:
        check_each_member_is_served_once(cluster, balancer)
        trilith(cluster, balancer, "backup", os.path.join(cluster.dir, "backup"))
        trilith(cluster, balancer, "secret", "wait", cluster.keys.secret_file, "--timeout", "30s")


def test_each_member_is_served_once(hidden, gateway):
    check_each_member_is_served_once(hidden, gateway)


def test_log_is_shown_from_one_node(hidden, gateway):
    trilith(hidden, gateway, "log", "show")
    assert (
        f"Trilith-Intended-Node: {gateway.requests[-1][0].address}".encode()
        in gateway.connections[0].sent
    )


def test_missing_member_is_reported(hidden, gateway):
    missing = hidden.nodes[2]
    gateway.nodes = hidden.nodes[:2]
    before = jobs(hidden)
    assert f"{missing.address}: not checked" in trilith(
        hidden, gateway, "-o", "table", "scrub", code=1
    )
    assert f"{missing.address}: failed" in trilith(hidden, gateway, "-o", "table", "defrag", code=1)
    assert f"{missing.address} does not respond" in trilith(
        hidden, gateway, "-o", "table", "log", "verify", "--all", code=5
    )
    assert jobs(hidden) == [(s + 1, r + 1) for s, r in before[:2]] + before[2:]


def test_member_that_leaves_the_balancer_is_reported(hidden):
    """Checks that `trilith scrub` reports a member that the load balancer drops after the command
    has discovered it."""

    class Dropping(Balancer):
        def _begin_request(self, connection, head):
            if head.startswith(b"POST"):
                self.nodes = hidden.nodes[:2]
            return super()._begin_request(connection, head)

    before = jobs(hidden)
    with Dropping(hidden.nodes, per_request=True) as balancer:
        output = trilith(hidden, balancer, "-o", "table", "scrub", "--timeout", "1s", code=1)
    assert (
        f"{hidden.nodes[2].address}: not checked" in output and output.count("no damage") == 2
    ), output
    assert jobs(hidden) == [(s + 1, r) for s, r in before[:2]] + before[2:]


def exported(cluster, balancer, *options):
    return sorted(trilith(cluster, balancer, "export", "-", *options).splitlines())


def is_awaiting_restore(node):
    try:
        return b"restor" in node.request("GET", "/readyz").body
    except OSError:
        return False


@pytest.fixture
def source():
    with HiddenCluster(3) as cluster:
        yield cluster


@pytest.fixture
def target():
    """A sharded cluster that waits for a restore."""
    with HiddenCluster(4, [*SHARDS, "--await-restore"], start=False) as cluster:
        for node in cluster.nodes:
            node.start()
        wait_for(lambda: all(map(is_awaiting_restore, cluster.nodes)), 60, "the new cluster")
        yield cluster


@pytest.mark.tier(3)
def test_data_is_copied(source, target):
    """Tests import, backup, restore and export through load balancers that send each request to
    another node."""
    rows = [json.dumps({"key": f"k{i}", "value": str(i) * 4000}) for i in range(200)]
    path = os.path.join(source.dir, "backup")
    with Balancer(source.nodes, per_request=True) as old, Balancer(
        target.nodes, per_request=True
    ) as new:
        trilith(
            source,
            old,
            "import",
            "-",
            input="\n".join([*rows, json.dumps({"keys": len(rows)}), ""]),
        )
        expected = exported(source, old)
        assert len(expected) > len(rows)
        trilith(source, old, "backup", path)
        trilith(target, new, "restore", path)
        assert all(node.get("k7").body == b"7" * 4000 for node in target.nodes)
        assert exported(target, new) == expected
        trilith(target, new, "backup", path + "2")
        assert f"{len(rows)} keys" in trilith(target, new, "-o", "table", "verify", path + "2")
        trilith(target, new, "leader", "transfer", "--dry-run")
        # Without a quorum, an export must still be able to read the keys from one member's replica.
        source.wait_equal()
        source.nodes[0].kill()
        source.nodes[1].kill()
        assert exported(source, old, "--consistency", "local", "--timeout", "1s") == expected
