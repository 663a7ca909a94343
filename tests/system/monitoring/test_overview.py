"""Checks that any node shows the whole cluster: /v1/overview, its history, /v1/events, and faults
on other nodes."""

import collections
import json
import os
import re
import signal
import threading
import time

import pytest

from lib.cluster import cpu_us, run_trilith, wait_for, wait_output
from lib.secured import add_token, bearer
from lib.server_process import KILLED

ENABLED = ["--enable-fault-injection"]
PATHS = ["/v1/overview", "/v1/overview/history?group=1", "/v1/events"]


class Settings:
    seconds = 15.0  # the duration of each measurement of CPU time


def get(node, path, **options):
    response = node.request("GET", path, **options)
    assert response.status == 200, (path, response)
    return response.json()


def overview(node):
    return {each["address"]: each for each in get(node, "/v1/overview")["nodes"]}


def events(node, kind, *words):
    """Returns the node's cluster events of this kind whose text contains all the words."""
    return [
        e
        for e in get(node, "/v1/events?limit=1000")["events"]
        if e["kind"] == kind and all(word in e["text"] for word in words)
    ]


def wait_event(node, kind, *words):
    wait_for(lambda: events(node, kind, *words), 20, f"the event {kind} {words}")
    return events(node, kind, *words)


def wait_connected(cluster):
    """Waits until all nodes are connected to each other. Readiness only requires a connection to
    the leader."""
    wait_for(
        lambda: all(
            member["live"]
            for node in cluster.nodes
            for member in get(node, "/v1/cluster")["members"]
        ),
        10,
        "the connections between all nodes",
    )


def fault(via, node, name, **body):
    return via.request(
        "POST",
        f"/v1/faults/{name}?node={node.address}",
        json.dumps(body) if body else None,
        repeats=False,
    )


def expect_error(response, status, code):
    assert (response.status, response.json()["error"]["code"]) == (status, code), response


def replicas(node):
    """Returns the Raft state of each replica of the data group, as this node's /v1/overview reports
    it."""
    return {
        address: next(r for r in each["report"]["raft"] if r["group"] == 1)
        for address, each in overview(node).items()
    }


def total(node, name):
    return sum(s[name] for each in get(node, PATHS[1])["nodes"] for s in each["samples"])


def test_a_follower_shows_the_traffic_and_failures_of_all_nodes(new_cluster):
    """Checks that a follower shows the traffic of all nodes, the loss of the leader, a full disk
    and a new member."""
    cluster = new_cluster(3, ENABLED)
    old = cluster.leader()
    via, other = cluster.followers()
    assert other.put("hidden-key", "hidden-value").status == 201
    assert other.get("hidden-key").status == 200
    assert via.request("POST", "/v3/kv/range", '{"key":"YQ=="}').status == 200
    nodes = overview(via)
    assert list(nodes) == [m["address"] for m in get(via, "/v1/cluster")["members"]]
    for address, each in nodes.items():
        assert each["reachable"], each
        assert each["reason"] is None, each
        assert each["report"]["status"]["address"] == address, each
    wait_for(lambda: (total(via, "reads"), total(via, "writes")) == (2, 1), 10, "the samples")
    assert total(via, "errors") == 0
    for path in PATHS:
        body = via.request("GET", path).body
        assert not any(word in body for word in (b"hidden", b"chain_hash", b"_digest")), body

    # Frequent requests for /v1/overview must not make the node query its peers more often.
    connects, began = via.metrics()["trilith_peer_connects_total"], time.monotonic()
    for _ in range(100):
        overview(via)
    connects = via.metrics()["trilith_peer_connects_total"] - connects
    rounds = (time.monotonic() - began) / 0.9 + 1
    assert connects <= 2 * rounds

    assert fault(via, other, "full-disk", on=True).body == b"The file system counts as full"
    assert [e["level"] for e in wait_event(via, "disk_full", other.address)] == ["error"]
    assert overview(via)[other.address]["report"]["status"]["disk"]["space"] == "disk_full"
    assert fault(via, other, "full-disk", on=False).status == 200
    wait_event(via, "disk_ok", other.address)
    expect_error(fault(via, other, "pause", ms=-1), 400, "bad_request")
    expect_error(
        via.request("POST", "/v1/faults/fail-process?node=nowhere:1"), 404, "unknown_member"
    )

    life = overview(via)[old.address]["report"]["incarnation"]
    assert fault(via, old, "fail-process").status == 200
    old.wait_exit(KILLED)
    expect_error(fault(via, old, "fail-process"), 503, "node_unreachable")
    lost = overview(via)[old.address]
    assert not lost["reachable"], lost
    assert lost["reason"] == "unreachable", lost
    assert lost["report"]["incarnation"] == life, lost
    new = cluster.leader()
    sentence = f"{new.address} was elected leader in term {cluster.data_group(new)['term']}."
    for kind, words in (
        ("election", sentence),
        ("leader_lost", old.address),
        ("member_down", old.address),
    ):
        assert len(wait_event(via, kind, words)) == 1, events(via, kind)
    assert get(via, "/v1/events")["unreachable"] == [old.address]
    assert overview(via)[old.address]["age_ms"] > lost["age_ms"]
    listed = run_trilith([via], "events", text=True)
    assert listed.returncode == 0, listed
    assert sentence in listed.stdout, listed
    assert old.address in listed.stderr, listed
    limited = run_trilith([via], "events", "--limit", "3", "-o", "json")
    assert len(json.loads(limited.stdout)["events"]) == 3

    old.start()
    cluster.wait_ready()
    assert len(wait_event(via, "member_up", old.address)) == 1
    wait_for(
        lambda: overview(via)[old.address]["report"]["incarnation"] != life,
        10,
        "the report after the restart",
    )
    added = cluster.add(via)
    cluster.options = []
    added.start()
    cluster.wait_members(cluster.nodes)
    expect_error(fault(via, added, "pause", ms=1), 403, "fault_injection_off")
    expect_error(fault(added, via, "pause", ms=1), 403, "fault_injection_off")
    assert len(wait_event(added, "member_added")) == 1
    assert len(events(added, "election", sentence)) == 1

    newest = get(via, "/v1/events?limit=2")["events"]
    assert len(newest) == 2 and newest[0]["time_ms"] <= newest[1]["time_ms"]
    assert all(
        e["time_ms"] >= newest[1]["time_ms"]
        for e in get(via, f"/v1/events?since={newest[1]['time_ms']}")["events"]
    )


def test_events_survive_restarts(new_cluster):
    """Checks that cluster events survive a rolling restart, in which no node counts as failed, and
    that a damaged event file loses only its own events."""
    cluster = new_cluster(3, ENABLED)
    first, second, third = cluster.nodes
    assert first.put("key", "value").status == 201
    assert first.put("key", "value", {"If-None-Match": "*"}).status == 412
    for node in cluster.nodes:
        assert fault(node, node, "full-disk", on=True).status == 200
    wait_for(lambda: len(events(first, "disk_full")) == 3, 10, "the full disks")
    assert first.put("key", "value").status == 507
    wait_for(lambda: total(first, "errors") == 1, 10, "the sample with the refused write")
    assert total(first, "writes") == 1

    for node, via in (first, second), (second, third), (third, first):
        # Wait for all peer connections, because a node announces a planned stop only to connected
        # members.
        wait_connected(cluster)
        assert node.kill(signal.SIGTERM) == 0
        wait_for(
            lambda: node.address not in get(via, "/key-value-store-view")["view"],
            10,
            "the node to be down",
        )
        assert overview(via)[node.address]["reason"] == "stopped"
        assert [e["level"] for e in wait_event(via, "stopped", node.address)] == ["info"]
        node.start()
        cluster.wait_ready()
    wait_for(lambda: len(events(first, "started")) == 6, 10, "both starts of each node")
    kinds = ("disk_full", "stopped", "member_down", "member_up")
    assert [len(events(first, kind)) for kind in kinds] == [3, 3, 0, 0]

    # A crash must be reported as a failure, even if the node's previous stop was planned.
    third.kill()
    wait_event(first, "member_down", third.address)
    with open(os.path.join(third.dir, "events"), "r+b") as file:
        file.seek(9)
        byte = file.read(1)[0]
        file.seek(9)
        file.write(bytes([byte ^ 1]))
    third.start()
    cluster.wait_ready()
    assert "events_lost" in third.log_text()
    assert len(events(third, "disk_full")) == 2


@pytest.mark.tier(3)
@pytest.mark.sample("crash-one_group")
@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["one_group", "shards"])
@pytest.mark.parametrize("sig", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "stop"])
def test_a_restart_repeats_no_event_about_another_node(new_cluster, options, sig):
    cluster = new_cluster(3, options)
    via, restarted, absent = cluster.nodes
    is_crash = sig == signal.SIGKILL

    def wait_sample(node):
        """Waits for the node's next sample, with which it also checks the members."""
        now_ms = get(node, PATHS[0])["time_ms"]
        wait_for(
            lambda: any(
                sample["time_ms"] > now_ms
                for sample in overview(node)[node.address]["report"]["samples"]
            ),
            10,
            "the next sample",
        )

    def wait_absence(node):
        wait_for(
            lambda: absent.address not in get(node, "/key-value-store-view")["view"],
            20,
            "the node to be down",
        )
        wait_sample(node)

    def about_absent(kind):
        return [e["text"] for e in events(restarted, kind) if e["text"].startswith(absent.address)]

    wait_connected(cluster)
    for node in via, restarted:
        wait_sample(node)
    absent.kill(sig)
    for node in via, restarted:
        wait_absence(node)
    assert restarted.kill(signal.SIGTERM) == 0
    restarted.start()
    cluster.wait_ready([via, restarted])
    wait_absence(restarted)

    absent.start()
    cluster.wait_ready()
    wait_connected(cluster)
    for node in via, restarted:
        wait_sample(node)
    # An event that does not name its observers was recorded by both other nodes.
    assert about_absent("member_down") == [f"{absent.address} stopped responding."] * is_crash
    assert about_absent("member_up") == [f"{absent.address} is responding again."] * is_crash


def test_a_node_does_not_report_a_return_that_it_has_missed(new_cluster):
    cluster = new_cluster(3, ["--enable-fault-injection"])
    via, late, crashed = cluster.nodes
    wait_connected(cluster)
    crashed.kill()
    wait_for(
        lambda: [e["text"] for e in events(via, "member_down")]
        == [f"{crashed.address} stopped responding."],
        20,
        "both nodes to notice the failure",
    )
    assert late.kill(signal.SIGTERM) == 0
    crashed.start()
    wait_event(via, "member_up", crashed.address)
    late.start()
    cluster.wait_ready()
    wait_connected(cluster)
    # A node records its events in order, so a false one would be listed before this one.
    assert fault(late, late, "slow-disk", ms=1).status == 200
    wait_event(late, "fault", "slowed")
    assert [e["text"] for e in events(late, "member_up")] == [
        f"{crashed.address} is responding again. This was noticed by {via.address}."
    ]


def test_resumed_nodes_do_not_report_a_running_node_as_failed(new_cluster):
    cluster = new_cluster(3)
    running = cluster.followers()[0]
    stopped = [node for node in cluster.nodes if node is not running]
    try:
        for node in stopped:
            node.process.send_signal(signal.SIGSTOP)
        wait_for(lambda: get(running, "/v1/cluster")["can_lose"] == -1, 30, "the lost quorum")
        members = get(running, "/v1/cluster")["members"]
        assert [member["address"] for member in members if member["live"]] == [running.address]
        for node in stopped:
            wait_event(running, "member_down", node.address)
    finally:
        for node in stopped:
            node.process.send_signal(signal.SIGCONT)
    cluster.wait_ready()
    for node in stopped:
        wait_event(running, "member_up", node.address)
    assert not events(running, "member_down", f"{running.address} stopped")


def test_one_node_shows_both_sides_of_a_partition(new_cluster):
    """Checks that one node's overview shows the diverged logs on both sides of a partition, and
    that the node can heal the partition."""
    cluster = new_cluster(5, ENABLED)
    old = cluster.leader()
    companion, *majority = cluster.followers()
    via = majority[0]
    links = [(a, b) for a in (companion, old) for b in majority]

    def write():
        # Each write has its own thread, because a write that hangs during the network partition
        # must not delay the next.
        while not done.wait(0.05) and cluster.data_group(old)["role"] == "leader":
            writers.append(
                threading.Thread(
                    target=old.put, args=("split", "minority"), kwargs={"repeats": False}
                )
            )
            writers[-1].start()

    # Start writing before partitioning the network, because the leader steps down soon after it
    # loses its majority.
    done = threading.Event()
    writers = [threading.Thread(target=write)]
    writers[0].start()
    try:
        for a, b in links:
            assert fault(via, a, "fail-link", to=b.address).status == 200
        wait_for(
            lambda: any(cluster.data_group(n)["role"] == "leader" for n in majority),
            20,
            "a new leader",
        )
    finally:
        done.set()

    def has_diverged():
        logs = replicas(via)
        ours, theirs = logs[old.address], logs[via.address]
        return (
            theirs["terms"][-1][1] > ours["terms"][-1][1] and ours["last"] >= theirs["terms"][-1][0]
        )

    wait_for(has_diverged, 10, "the diverged tail")
    assert all(each["reachable"] for node in (via, old) for each in overview(node).values())
    wait_event(via, "leader_lost", old.address, "stepped down")

    def live_members():
        return sum(m["live"] for m in overview(via)[old.address]["report"]["cluster"]["members"])

    wait_for(lambda: live_members() == 2, 10, "the broken links to be down")
    tail = replicas(via)[old.address]
    for b in majority:
        assert fault(via, companion, "fix-link", to=b.address).status == 200
    assert fault(via, old, "fix-all").status == 200
    for writer in writers:
        writer.join()
    wait_for(
        lambda: len({(r["last"], str(r["terms"])) for r in replicas(via).values()}) == 1,
        20,
        "equal logs",
    )
    wait_for(lambda: total(via, "errors") > 0, 10, "the failed write")
    states = next(
        each["raft"] for each in get(via, PATHS[1])["nodes"] if each["address"] == old.address
    )
    assert (tail["last"], tail["terms"]) in [(s["last"], s["terms"]) for s in states]
    assert len(events(via, "fault")) == 2 * len(links)


def test_a_reshard_causes_few_events(new_cluster):
    """Checks that the elections and moves of 24 tablets are summarized in a few cluster events."""
    cluster = new_cluster(4, ["--shards", "1"])
    via = cluster.nodes[3]
    wait_event(via, "election", "tablets.")
    result = run_trilith([via], "reshard", "2", text=True)
    assert result.returncode == 0, result
    assert len(wait_event(via, "move", "finished", "2 shards")) == 1
    assert len(events(via, "move", "began")) == 1
    assert all(len(each["report"]["tablets"]) == 24 for each in overview(via).values())
    assert len(get(via, "/v1/events")["events"]) < 50
    for group in range(0, 25, 4):
        assert any(
            each["raft"] for each in get(via, f"/v1/overview/history?group={group}")["nodes"]
        ), group


@pytest.mark.tier(3)
def test_the_events_name_each_election_of_each_group(new_cluster):
    """Checks the elections of a reshard and of a rolling restart against the nodes' logs."""
    cluster = new_cluster(6, ["--shards", "2"])
    via = cluster.nodes[0]

    def has_all_elections():
        logged = collections.Counter(
            (node.address, int(group))
            for node in cluster.nodes
            for group in re.findall(rf"group=(\d+) leader={node.address} term=", node.log_text())
        )
        listed = collections.Counter(
            (e["node"], group) for e in events(via, "election") for group in e["groups"]
        )
        return listed == logged and {group for _, group in listed} == set(range(25))

    result = run_trilith([via], "reshard", "3", text=True)
    assert result.returncode == 0, result
    wait_for(has_all_elections, 40, "the elections of the reshard")
    for node in cluster.nodes:
        assert node.kill(signal.SIGTERM) == 0
        node.start()
        cluster.wait_ready()
    wait_for(has_all_elections, 40, "the elections of the restarts")
    assert len(events(via, "move")) == 2
    assert not events(via, "member_added")
    assert not any("[groups" in e["text"] for e in events(via, "election"))


def shown(via, *words, code=0):
    result = run_trilith([via], "-o", "table", *words, text=True)
    assert result.returncode == code, result
    return result.stdout


def test_the_status_says_how_many_nodes_must_return(new_cluster):
    cluster = new_cluster(3)
    via, *lost = cluster.nodes
    wait_connected(cluster)
    for node in lost:
        node.kill()
    wait_output([via], ["status"], 5, "At least 1 of these nodes must return with its data: ")

    def counts():
        found = get(via, "/v1/cluster")
        return {
            (len(part.get("must_return", [])), part.get("must_return_count"))
            for part in (found, *found["shards"], *found["groups"])
        }

    wait_for(lambda: counts() == {(2, 1)}, 20, "both groups to lose their quorum")

    pair = new_cluster(2)
    pair.nodes[1].kill()
    sentence = f"Nodes that must return with their data: {pair.nodes[1].address}."
    wait_output(pair.nodes[:1], ["status"], 5, sentence)


def findings(node):
    return {finding["code"]: finding for finding in get(node, "/v1/overview")["findings"]}


def test_the_findings_and_the_status_agree_on_a_restore_with_a_slow_disk(new_cluster):
    cluster = new_cluster(3, [*ENABLED, "--await-restore"], start=False)
    via, slow, _ = (node.start() for node in cluster.nodes)
    wait_output([via], ["status"], 5, "restoring", "Can lose 1 more node.")
    assert fault(slow, slow, "slow-disk", ms=1).status == 200

    wait_for(lambda: {"restoring", "slow_disk"} <= set(findings(via)), 10, "both findings")
    found = findings(via)
    assert next(iter(found)) == "restoring" and found["restoring"]["refuses_writes"], found
    assert found["slow_disk"]["nodes"] == [slow.address] and "all_up" not in found, found
    wait_output([via], ["status"], 5, found["slow_disk"]["text"])


def test_a_non_voter_does_not_count_as_a_voter(new_cluster):
    """Checks that a non-voting member is reported with its role, and counts neither toward the
    tolerated node failures nor as an incomplete replica."""
    cluster = new_cluster(3, start=False)
    cluster.wait_ready([node.start() for node in cluster.spread_over("a", "a", "b").nodes])
    via = cluster.nodes[0]
    added = cluster.add(via).start(["--non-voting", "--zone", "c"])
    cluster.wait_members(cluster.nodes)
    found = get(added, "/v1/cluster")
    assert [(m["role"], m["zone"]) for m in found["members"] if m["address"] == added.address] == [
        ("non_voter", "c")
    ]
    assert found["survives_zone_loss"] is False and found["shards"][0]["settled"], found
    wait_for(lambda: get(added, "/v1/cluster")["can_lose"] == 1, 10, "three voters")
    members = via.request("POST", "/v3/cluster/member/list", "{}").json()["members"]
    assert [m["name"] for m in members if m.get("isLearner")] == [added.address]
    assert "non-voter" in shown(via, "members") and "would not survive" in shown(via, "status")
    assert [added.address, "non-voter"] in [
        row.split()[:2] for row in shown(via, "status").splitlines()
    ]
    assert "would not survive" in shown(via, "members", "remove", added.address, "--dry-run")
    assert "Zone a must not be stopped" in shown(via, "members", "can-stop", "--zone", "a", code=4)
    shown(via, "members", "can-stop", "--zone", "d", code=3)
    added.kill()
    wait_event(via, "member_down", added.address)
    assert "Can lose 1 more node" in shown(via, "status")


@pytest.mark.tier(3)
def test_a_large_cluster_is_summarized(new_cluster):
    """Checks that a cluster of more than 16 nodes is summarised by zone and shard, also after the
    loss of a zone."""
    cluster = new_cluster(18, ["--shards", "6", "--election-timeout", "1s"], start=False)
    cluster.wait_ready([node.start() for node in cluster.spread_over("a", "b", "c").nodes])
    via = cluster.nodes[0]
    wait_output([via], ["status"], 0, "Shards 1-6 can lose 1 node.")
    status = wait_output([via], ["status"], 0, "All 18 nodes are ready")
    assert "no group depends on a single zone" in status and via.address not in status
    assert all(node.address in shown(via, "status", "--all") for node in cluster.nodes[::9])
    assert len(shown(via, "shards").splitlines()) == 1 + 6
    assert len(shown(via, "shards", "--all").splitlines()) == 1 + 18
    assert "does not divide" in shown(via, "reshard", "5", "--dry-run")
    assert "does not divide" not in shown(via, "reshard", "4", "--dry-run")
    wait_output([via], ["members", "can-stop", "--zone", "b"], 0, "Zone b can be stopped")
    metrics = via.metrics()
    assert metrics["trilith_survives_zone_loss"] == 1
    assert sum(name.startswith("trilith_member_log_commit_age_seconds") for name in metrics) == 3
    wait_for(lambda: all(each["reachable"] for each in overview(via).values()), 10, "all reports")
    assert [a for a, each in overview(via).items() if "members" in each["report"]["cluster"]] == [
        via.address
    ]

    lost = cluster.nodes[2::3]
    for node in lost:
        node.kill()
    wait_output([via], ["status"], 0, "Shards 1-6 cannot lose a node.")
    wait_output([via], ["status"], 0, "6 of 18 nodes have problems")
    assert {row.split()[0] for row in shown(via, "members").splitlines()[1:7]} == {
        node.address for node in lost
    }
    assert "Zone b must not be stopped" in shown(via, "members", "can-stop", "--zone", "b", code=4)


def test_a_token_without_rights_can_only_observe(new_cluster):
    """Checks that a token without rights sees the cluster, but no names of tokens, and cannot
    inject faults."""
    cluster = new_cluster(3, ENABLED, secured=True)
    via, other, paused = cluster.nodes
    headers = bearer(add_token(via, "hidden-name"))
    for path in PATHS:
        assert via.request("GET", path, headers={"Authorization": "Bearer wrong"}).status == 401
        assert "hidden" not in json.dumps(get(via, path, headers=headers))
    caller = get(via, "/v1/status", headers=headers)["caller"]
    assert caller == {"name": "hidden-name", "admin": False, "grants": []}
    assert get(via, "/v1/status")["caller"] == {"name": "root", "admin": True}
    wait_for(
        lambda: all(each["reachable"] for each in get(via, PATHS[0], headers=headers)["nodes"]),
        10,
        "all reports",
    )
    path = f"/v1/faults/slow-disk?node={other.address}"
    assert via.request("POST", path, '{"ms":0}', headers).status == 403
    assert via.request("POST", path, '{"ms":0}').status == 200

    paused.pause()
    wait_for(
        lambda: not overview(via)[paused.address]["reachable"],
        10,
        "the paused node to be unreachable",
    )
    paused.resume()
    wait_for(
        lambda: overview(via)[paused.address]["reachable"], 10, "the node to be reachable again"
    )


def poll(node, offset_s, end):
    """Polls /v1/overview once a second on one connection, as a dashboard does."""
    connection = node.connection(10)
    time.sleep(offset_s)
    while (began := time.monotonic()) < end:
        connection.request("GET", "/v1/overview", headers=node.cluster.headers)
        response = connection.getresponse()
        assert response.read() and response.status == 200
        time.sleep(max(0, began + 1 - time.monotonic()))
    connection.close()


def measure(cluster, polled, seconds):
    """Returns each node's CPU usage in percent of a core, while a simulated dashboard polls each
    node in `polled`."""
    began, before = time.monotonic(), [cpu_us([n.process.pid]) for n in cluster.nodes]
    threads = [
        threading.Thread(target=poll, args=(node, i / len(polled), began + seconds))
        for i, node in enumerate(polled)
    ]
    for thread in threads:
        thread.start()
    time.sleep(seconds)
    used = [
        (cpu_us([n.process.pid]) - b) / (time.monotonic() - began) / 1e4
        for n, b in zip(cluster.nodes, before)
    ]
    for thread in threads:
        thread.join()
    return used


@pytest.mark.tier(4)
@pytest.mark.parametrize(
    "count, options, is_secured",
    [(3, [], False), (6, ["--shards", "2"], True)],
    ids=["one_group", "shards_and_tls"],
)
def test_cost_of_open_dashboards(new_cluster, settings, count, options, is_secured):
    """Prints the CPU time of each node without dashboards and with 20."""
    cluster = new_cluster(count, options, secured=is_secured)
    if options:
        cluster.wait_preferred_leaders()
    size = len(cluster.nodes[0].request("GET", PATHS[0]).body)
    print(f"overview: % of a core for each of {count} nodes; a response has {size} bytes")

    for label, polled in (
        ("no dashboard", []),
        ("20 on the first node", cluster.nodes[:1] * 20),
        ("20 on all nodes", (cluster.nodes * 20)[:20]),
    ):
        used = measure(cluster, polled, settings.seconds)
        print(f"overview: {label:22}", *(f"{each:5.2f}" for each in used), flush=True)
