"""Checks what the command line reports about a cluster with problems: members can-stop, the
identity of endpoints and members, endpoints outside the cluster's network, broken links, full
disks, and the exit codes of status and --dry-run."""

import json
import re
import subprocess

import pytest

from lib.cluster import Cluster, Fake, program, run_trilith, wait_for, wait_output

FAULTS = ["--enable-fault-injection"]
SHARDED = [*FAULTS, "--shards", "2"]


def trilith(nodes, *words, **options):
    done = run_trilith(nodes, "-o", "table", *words, text=True, **options)
    return done.returncode, done.stdout + done.stderr


def can_stop(node):
    return "members", "can-stop", node.address


def fault(node, *words):
    assert trilith([node], "fault", *words)[0] == 0


@pytest.fixture(scope="module")
def unsharded():
    with Cluster(3, FAULTS) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def sharded():
    with Cluster(6, SHARDED) as cluster:
        yield cluster


@pytest.fixture(params=["unsharded", "sharded"])
def cluster(request):
    return request.getfixturevalue(request.param)


# ---- tests with fake nodes, for states that are too brief in a real cluster ----


def can_stop_with_fakes(voters, outgoing=(), learners=(), peer=None, status=None):
    """Runs `members can-stop` for node 0, the leader of five fake nodes. `peer` and `status`
    override what is reported about node 1."""

    def respond(node, _, path, __):
        number = nodes.index(node)
        group = {
            "has_quorum": True,
            "term": 1,
            "commit": 28,
            "voters": [nodes[i].address for i in voters],
            "outgoing": [nodes[i].address for i in outgoing],
            "learners": [nodes[i].address for i in learners],
        }
        if number == 0:
            group["peers"] = [
                {"address": n.address, "match": 28, "state": "replicate", "active": True}
                for n in nodes[1:]
            ]
            group["peers"][0].update(peer or {})
        document = {
            "cluster_id": "c",
            "mode": "unsharded",
            "groups": [{**group, "group": g} for g in (0, 1)],
            "members": [{"address": n.address, "store_id": f"s{i}"} for i, n in enumerate(nodes)],
        }
        if path == "/v1/status":
            document.update(
                {
                    "address": node.address,
                    "store_id": f"s{number}",
                    "ready": True,
                    "disk": {"space": "ok"},
                },
                **(status or {} if number == 1 else {}),
            )
        return document

    nodes = []
    nodes += [Fake(respond) for _ in range(5)]
    try:
        return trilith(nodes[:1], *can_stop(nodes[0]))
    finally:
        for node in nodes:
            node.close()


def test_can_stop_accepts_a_quorum_in_both_halves():
    assert can_stop_with_fakes((0, 1, 2))[0] == 0
    assert can_stop_with_fakes((0, 2, 3), outgoing=(0, 1, 2))[0] == 0


REFUSALS = {
    "it lags behind the leader": {"voters": (0, 1, 2), "peer": {"match": 3}},
    "it is not ready": {"voters": (0, 1, 2), "status": {"ready": False}},
    "it runs with a different data directory": {"voters": (0, 1, 2), "status": {"store_id": "new"}},
    "lose their quorum: 0 1": {"voters": (0, 2), "learners": (1,)},
    "does not reach it": {"voters": (0, 2, 3), "outgoing": (0, 1, 2), "peer": {"active": False}},
    "lose their last complete copy: 0 1": {"voters": (0,), "learners": (1,)},
    "is still copying: 1": {
        "voters": (0, 1, 2, 3, 4),
        "status": {"groups": [{"group": 1, "backfilling": True}]},
    },
}


@pytest.mark.parametrize("reason", REFUSALS)
def test_can_stop_counts_only_complete_voters(reason):
    code, output = can_stop_with_fakes(**REFUSALS[reason])
    assert code == 4 and reason in output, output


# ---- checks with and without shards ----


def test_commands_match_endpoints_to_members_by_id(cluster):
    """Checks that `trilith` commands recognize members by id when the members' host names do not
    resolve, as on the host of a container network."""
    names = {node.address: f"node{i}.invalid:8080" for i, node in enumerate(cluster.nodes)}

    def proxy(node):
        def respond(_, method, path, body):
            for address, name in names.items():
                body = body.replace(name.encode(), address.encode())
            response = node.request(method, path, body or None)
            text = response.body.decode()
            for address, name in names.items():
                text = text.replace(address, name)
            return response.status, json.loads(text)

        return Fake(respond)

    proxies = [proxy(node) for node in cluster.nodes]
    wait_output(
        proxies, ["status"], 0, *names.values(), "Can lose 1 more node.", absent=["unreachable"]
    )
    wait_output(proxies, ["members", "can-stop", "node1.invalid:8080"], 0)
    wait_output(proxies, ["log", "verify", "--all"], 0, "are intact and agree")
    wait_output(
        proxies,
        ["leader", "transfer", "--group", "0", "node1.invalid:8080"],
        0,
        "node1.invalid:8080 leads",
    )
    for node in proxies:
        node.close()


def test_status_fails_while_disks_are_full(cluster):
    for node in cluster.nodes:
        fault(node, "fullDisk", "on")
    wait_output(cluster.nodes[:1], ["status"], 5, "new data is refused", absent=["No quorum"])
    assert run_trilith(cluster.nodes, "-o", "json", "status").returncode == 5
    for node in cluster.nodes:
        fault(node, "fullDisk", "off")
    wait_output(cluster.nodes[:1], ["status"], 0, "Can lose 1 more node.")


def test_refused_dry_run_fails(cluster):
    for words in (
        ("reshard", "7"),
        ("members", "add", "127.0.0.1:9"),
        ("leader", "transfer", "127.0.0.1:9"),
    ):
        wait_output(cluster.nodes, [*words, "--dry-run"], 1, "ould be refused")
        assert run_trilith(cluster.nodes, "-o", "json", *words, "--dry-run").returncode == 1, words


# ---- tests of a cluster without shards ----


def test_status_fails_if_the_endpoint_is_cut_off(unsharded):
    alone = unsharded.followers()[0]
    others = [node for node in unsharded.nodes if node is not alone]
    for node in others:
        fault(alone, "failLink", node.address)
    wait_output(
        [alone],
        ["status"],
        5,
        "The node that you asked is cut off",
        f"{alone.address} is not ready: group 1",
    )
    wait_output(others, ["put", "missed", "value"], 0)
    lagging = re.compile(rf"{alone.address} .* not ready +\d+ +\d+ +[1-9]")
    wait_for(lambda: lagging.search(wait_output(others, ["status"], 0, "is broken")), 20, "a lag")
    for node in others:
        fault(alone, "fixLink", node.address)


def test_can_stop_refuses_the_second_of_three(new_cluster):
    a, b, c = new_cluster(3).nodes
    wait_output([a], can_stop(b), 0, f"{b.address} can be stopped.")
    wait_output([a], ["members", "can-stop", "127.0.0.1:9"], 3, "no member has the address")
    c.kill()
    assert trilith([a], *can_stop(b))[0] != 0
    wait_output(
        [a],
        can_stop(b),
        4,
        "Groups that would lose their quorum: 0 1\n",
        f"{c.address} does not count",
    )
    report = json.loads(run_trilith([a], "-o", "json", *can_stop(b)).stdout)
    assert (report["can_stop"], report["would_lose_quorum"], list(report["not_counted"])) == (
        False,
        [0, 1],
        [c.address],
    )
    wait_output([a], can_stop(c), 0)
    wait_output([a], ["status"], 0, "Cannot lose another node.", absent=["is broken"])


def test_can_stop_counts_broken_links_and_full_disks(unsharded):
    a, b, c = unsharded.nodes
    wait_output([a], can_stop(a), 0)
    fault(b, "failLink", c.address)
    wait_output([a], can_stop(a), 4)
    fault(b, "fixLink", c.address)
    wait_output([a], can_stop(a), 0)
    fault(b, "fullDisk", "on")
    wait_output([a], can_stop(c), 4, f"{b.address} does not count: it has no free space")
    fault(a, "fullDisk", "on")
    # `trilith members can-stop` allows stopping a node although full disks block writes, because a
    # restart may be the remedy.
    wait_output([a], can_stop(c), 0)
    for node in a, b:
        fault(node, "fullDisk", "off")


def test_status_fails_before_a_leader_without_a_majority_steps_down(new_cluster):
    cluster = new_cluster(5, options=["--election-timeout", "2s"])
    leader = cluster.leader()
    wait_output([leader], ["leader", "transfer", leader.address], 0)  # also for group 0
    follower, *lost = (node for node in cluster.nodes if node is not leader)
    for node in lost:
        node.kill()
    for node in leader, follower:
        wait_for(lambda: node.request("GET", "/v1/cluster").json()["can_lose"] < 0, 20, "the loss")
    done = run_trilith([follower], "-o", "table", "status", text=True)
    assert done.returncode == 5 and "no quorum" in done.stdout.lower(), done.stdout


def test_status_and_can_stop_fail_without_a_quorum(new_cluster):
    a, b, c = new_cluster(3).nodes
    b.kill()
    c.kill()
    wait_output([a], ["status"], 5, "No quorum", 'see "After a lost majority" in')
    wait_output([a], can_stop(a), 5, "unknown, because no leader responds: 0 1\n")


# ---- tests of a sharded cluster ----


def split_shards(cluster):
    shards = cluster.nodes[0].request("GET", "/v1/cluster").json()["shards"]
    return [
        [node for node in cluster.nodes if node.address in shard["members"]] for shard in shards
    ]


def test_status_shows_a_broken_link_and_no_lost_quorum(sharded):
    sharded.wait_preferred_leaders()
    (asked, *_), (far, *_) = split_shards(sharded)
    fault(asked, "failLink", far.address)
    wait_for(
        lambda: asked.request("GET", "/v1/cluster").json()["shards"][1]["without_leader"],
        10,
        "a silent leader",
    )
    first, second = (node.address for node in sharded.nodes if node in (asked, far))
    output = wait_output([asked], ["status"], 0, "is broken", absent=["has no", "down"])
    assert output.count("is broken") == 1 and (
        f"between {first} and {second}" in output or f"between {second} and {first}" in output
    ), output
    fault(asked, "fixLink", far.address)
    wait_output([asked], ["status"], 0, absent=["is broken"])


@pytest.mark.tier(3)
def test_can_stop_names_the_tablets_of_the_weak_shard(new_cluster):
    cluster = new_cluster(6, SHARDED)
    wait_output(cluster.nodes[:1], ["status"], 0, "Can lose 1 more node.")

    first, second = split_shards(cluster)
    second[0].kill()
    tablets = " ".join(
        map(str, first[0].request("GET", "/v1/cluster").json()["shards"][1]["tablets"])
    )
    wait_output(
        first[:1], can_stop(second[1]), 4, f"Groups that would lose their quorum: {tablets}\n"
    )
    wait_output(first[:1], can_stop(first[1]), 0)
    second[1].kill()
    wait_output(first[:1], ["status"], 5, "Shard 2 has no quorum")


# ---- tests with endpoints of several clusters ----


@pytest.mark.tier(3)
def test_endpoints_of_different_clusters_are_refused(new_cluster):
    cluster = new_cluster(3, start=False)
    a, b, c = nodes = cluster.nodes
    for node in nodes:
        node.start(view=node.address)
    cluster.wait_ready()
    for words in (
        ["status"],
        ["members"],
        ["shards"],
        can_stop(a),
        ["members", "remove", a.address],
        ["reshard", "1"],
        ["members", "add", "127.0.0.1:9"],
        ["leader", "transfer"],
        ["export", "-"],
        ["import", "-"],
        ["log", "verify", "--all"],
        ["bench"],
        ["shell"],
    ):
        code, output = trilith(nodes, *words, input="")
        assert code == 1 and "different clusters" in output and c.address in output, (words, output)
    check_no_failover_into_another_cluster(nodes)
    a.start()  # A node must warn if its --view option lists nodes of other clusters.
    wait_output([a], ["status"], 0, f"{a.address} warns: --view names nodes that are not members")


def check_no_failover_into_another_cluster(nodes):
    nodes[0].kill()
    code, output = trilith(nodes, "put", "stone", "granite")
    assert code == 1 and "different clusters" in output, (code, output)
    assert [node.get("stone").status for node in nodes[1:]] == [404, 404]


@pytest.mark.tier(3)
def test_emptied_founder_is_not_taken_for_the_member(new_cluster):
    cluster = new_cluster(1)
    founder = cluster.nodes[0]
    others = [cluster.add(founder).start() for _ in range(2)]
    cluster.wait_members(cluster.nodes)
    with subprocess.Popen(
        [program("trilith"), "-e", others[0].address, "shell"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as shell:
        print("put 'stone' 1", file=shell.stdin, flush=True)
        assert shell.stdout.readline() == "success\n"
        founder.kill()
        founder.empty()
        founder.start()
        for words in ["status"], ["members"], ["shards"], can_stop(others[0]):
            wait_output(
                others[:1],
                words,
                1,
                "different clusters",
                f"the member {founder.address} has the store",
            )
        wait_output(
            others, ["members", "remove", founder.address, "--dry-run"], 0, "would be removed"
        )
        for node in others:
            node.kill()
        _, errors = shell.communicate("put 'stone' 2\n")
    assert shell.returncode != 0 and "different clusters" in errors, errors
    assert founder.get("stone?consistency=local").status != 200
