"""Checks trilith shards, status and members, /v1/cluster and /metrics on a sharded cluster: while
it is healthy, with a node down, with a shard without quorum, after recovery, and during resharding.
Also checks a cluster without shards."""

import json
import re
import time

import pytest

from lib.cluster import Cluster, program, run_on_terminal, run_trilith, wait_for, wait_output

pytestmark = pytest.mark.slow

KEYS = 60
PATIENCE_S = 90  # the time for which a busy machine may delay an expected result


def trilith(node, *words, code=0):
    done = run_trilith([node], *words, text=True)
    assert done.returncode == code, done
    return done.stdout if code == 0 else done.stderr


def rows(text):
    """Parses a table that trilith has printed, and returns the words of each node's row by
    address."""
    return {
        words[1]: words
        for words in map(str.split, text.splitlines())
        if len(words) > 1 and ":" in words[1]
    }


def shards(node):
    return json.loads(trilith(node, "-o", "json", "shards"))


def hears_all_leaders(node):
    """Returns whether this node knows a leader and a key count for every tablet."""
    return all(s["keys"] is not None and not s["without_leader"] for s in shards(node))


def repeated(check, *arguments):
    """Calls the function until its assertions hold, and returns its result. An election can make a
    single attempt fail."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        try:
            return check(*arguments)
        except AssertionError:
            time.sleep(0.5)
    return check(*arguments)


def create(node, key):
    """Creates a key. The request can be repeated if its outcome is unknown."""
    assert node.put(key, "granite", {"Idempotency-Key": key}, timeout=PATIENCE_S).status == 201


def wait_status(node, *texts, code=0, absent=()):
    wait_output([node], ["status"], code, *texts, absent=absent)


def wait_keys(node, count):
    wait_for(lambda: sum(s["keys"] or 0 for s in shards(node)) == count, 30, f"{count} keys")


# ---- clusters with one shard ----


def test_an_unsharded_cluster_appears_as_one_shard(new_cluster):
    [node] = new_cluster(1).nodes
    repeated(create, node, "stone")

    def check_output():
        (shard,) = shards(node)
        assert (shard["id"], shard["members"], shard["keys"]) == (1, [node.address], 1), shard
        row = rows(trilith(node, "-o", "table", "shards"))[node.address]
        assert row[:7] == ["1", node.address, "member", "yes", "1", "1", "1"]
        assert len(trilith(node, "status").splitlines()) == 1 + 1 + 2, "one row for the node"

    repeated(check_output)
    assert trilith(node, "reshard", "1") == "The cluster has 1 shard.\nCannot lose another node.\n"
    error = trilith(node, "reshard", "2", code=1)
    assert "restore the backup into a new cluster with shards (not_sharded, HTTP 409)" in error


def test_status_shows_a_failure_its_replacement_and_a_slow_disk(new_cluster):
    options = ["--shards", "1", "--replace-after", "5s", "--enable-fault-injection"]
    cluster = new_cluster(3, options, start=False).spread_over("a", "b", "c")
    cluster.wait_ready([node.start() for node in cluster.nodes])
    asked, _, victim = cluster.nodes
    warnings = ["limited", "Next step", "Action needed", "no zone"]
    wait_status(asked, "Can lose 1 more node.", absent=warnings)

    victim.kill()
    wait_status(
        asked,
        "Action needed: Repair the failed node, or add a node.",
        "The number of nodes that may fail is limited by the membership group (group 0) and by shard 1.",
        absent=["cannot return"],
    )

    wait_output([asked], ["members", "pause-replacement", "--for", "1h"], 0)
    spare = cluster.add(asked).start()
    # The pause has 59 minutes left, or a few less on a busy machine.
    texts = (f"{spare.address} has no zone.", "Next step, in 5", " min: ")
    wait_status(asked, *texts, absent=["Action needed"])
    wait_output([asked], ["members", "pause-replacement", "--for", "0"], 0)
    replaced = f"{victim.address} has been replaced. If it will not return"
    wait_status(asked, replaced, "Can lose 1 more node.")

    def shows_slow_disk():
        asked.put("stone", "granite", timeout=PATIENCE_S)
        output = run_trilith([asked], "status", text=True).stdout
        return f"{spare.address} has a slow disk." in output

    trilith(spare, "fault", "slowDisk", "4s")
    wait_for(shows_slow_disk, 30, "the status to show the slow disk")
    trilith(spare, "fault", "slowDisk", "0ms")


# ---- a cluster with two shards ----


@pytest.fixture(scope="module")
def nodes():
    """Four nodes with two shards and KEYS keys. Each test leaves them healthy."""
    with Cluster(4, options=["--shards", "2"]) as cluster:
        wait_for(lambda: hears_all_leaders(cluster.nodes[0]), 30, "every tablet to have a leader")
        for i in range(KEYS):
            repeated(create, cluster.nodes[i % 4], f"key{i}")
        wait_keys(cluster.nodes[0], KEYS)
        yield cluster.nodes


def check_healthy(nodes):
    a = nodes[0]
    first, second = shards(a)
    assert json.loads(trilith(a, "-o", "json", "shards")) == [first, second]
    assert (first["id"], second["id"]) == (1, 2)
    assert sorted(first["tablets"] + second["tablets"]) == list(range(1, 25))
    assert sorted(first["members"] + second["members"]) == sorted(n.address for n in nodes)
    for shard, other in ((first, second), (second, first)):
        assert len(shard["members"]) == 2, shard
        assert shard["guests"], shard
        assert set(shard["guests"]) <= set(other["members"]), shard
        assert (
            sum(leader["tablets"] for leader in shard["leaders"]) == len(shard["tablets"]) == 12
        ), shard
        assert (shard["can_lose"], shard["without_leader"], shard["without_quorum"]) == (
            1,
            [],
            [],
        ), shard
        assert shard["keys"] > 0 and shard["bytes"] > 0, shard
    table = trilith(a, "-o", "table", "shards")
    assert re.match(
        r"SHARD +NODE +ROLE +LIVE +LEADS +TABLETS +KEYS +BYTES +CAN_LOSE\n", table
    ), table
    assert len(table.splitlines()) == 1 + sum(len(s["members"]) + 1 for s in (first, second)), table
    assert len(re.findall(r"\n[12] +2 others +guest +yes ", table)) == 2, table
    assert "has no" not in table
    # `trilith status` must print one row per node, and not one per Raft group.
    lines = trilith(a, "status").splitlines()
    assert len(lines) == 1 + len(nodes) + 2
    assert lines[-1] == "Can lose 1 more node.", lines
    assert all(line.split()[2] == "ready" for line in lines[1:-2]), lines
    *lines, last = trilith(a, "-o", "table", "members").splitlines()[1:]
    assert last == "Can lose 1 more node."
    members = {line.split()[0]: line.split()[-1] for line in lines}
    assert members == {address: str(s["id"]) for s in (first, second) for address in s["members"]}
    lines = trilith(a, "status", "--group", "7").splitlines()
    assert len(lines) == 1 + 3 + 2 and all(line.split()[1] == "7" for line in lines[1:-2]), lines
    assert "no node has a replica of group 25" in trilith(a, "status", "--group", "25", code=3)
    metrics = a.metrics()
    for shard in (first, second):
        assert metrics[f'trilith_shard_keys{{shard="{shard["id"]}"}}'] == shard["keys"]


def test_commands_and_metrics_describe_healthy_shards(nodes):
    repeated(check_healthy, nodes)


def check_groups(nodes, shard):
    group, to = shard["tablets"][0], shard["members"][1]
    other = next(
        n
        for n in nodes
        if all(g["group"] != group for g in n.request("GET", "/v1/status").json()["groups"])
    )
    verified = json.loads(
        trilith(other, "-o", "json", "log", "verify", "--all", "--group", str(group))
    )
    assert len(verified["nodes"]) == 3 and verified["agree"], verified
    error = trilith(other, "log", "verify", "--all", "--group", "25", code=3)
    assert "no node has a replica" in error
    wait_for(
        lambda: run_trilith([other], "leader", "transfer", to, "--group", str(group)).returncode
        == 0,
        30,
        "a transfer",
    )
    wait_for(
        lambda: run_trilith([other], "status", "--group", str(group)).stdout.count(b"leader") == 1,
        30,
        "the leader",
    )
    assert re.search(rf"{to} +{group} +leader", trilith(other, "status", "--group", str(group)))


def test_commands_for_a_group_work_through_a_node_without_its_replica(nodes):
    repeated(check_groups, nodes, shards(nodes[0])[1])


def check_one_lost(asked):
    assert hears_all_leaders(asked)
    assert "has no" not in trilith(asked, "-o", "table", "shards")
    assert min(s["can_lose"] for s in shards(asked)) == 0
    for group in range(1, 25):
        table = trilith(asked, "status", "--group", str(group))
        assert len(re.findall(r"(?m)^\S+:\d+  ", table)) == 3, table
    trilith(asked, "status", "--group", "25", code=3)


def check_both_lost(asked, lost):
    table = trilith(asked, "-o", "table", "shards")
    assert "Shard 2 has no quorum: requests for its keys fail" in table
    assert [rows(table)[n.address][3] for n in lost] == ["no", "no"], table
    shard = shards(asked)[1]
    assert shard["can_lose"] < 0, shard
    assert shard["without_quorum"] == shard["tablets"], shard
    assert not shard["leaders"], shard
    assert asked.metrics()['trilith_shard_tablets_without_quorum{shard="2"}'] == 12


def test_commands_show_a_dead_node_and_a_shard_without_quorum(nodes):
    """Kills both members of the second shard, one after the other, and checks what a member of the
    first shard reports."""
    first, second = shards(nodes[0])
    by_address = {n.address: n for n in nodes}
    asked = by_address[first["members"][0]]
    lost = [by_address[address] for address in second["members"]]
    lost[0].kill()
    wait_status(asked, lost[0].address, "down", "Cannot lose another node.")
    repeated(check_one_lost, asked)
    lost[1].kill()
    repeated(check_both_lost, asked, lost)
    texts = ("Shard 2 has no quorum", "After a lost shard", "At least one group has no quorum.")
    wait_status(asked, *texts, code=5)

    for node in lost:
        node.start()
    wait_status(asked, "Can lose 1 more node.")
    wait_keys(asked, KEYS)


def wait_settled(node):
    """Waits until the node reports that no replica is being moved and counts all keys, which takes
    a moment after an election."""
    wait_for(
        lambda: all(s["settled"] and s["replicas_to_fill"] == 0 for s in shards(node))
        and sum(s["keys"] or 0 for s in shards(node)) == KEYS,
        30,
        "all tablets to be where they belong",
    )


def check_end(node, output, sentence):
    """Checks the first and last line of the output of `trilith reshard`. On a busy machine, the
    last line may count a slow node as down."""
    lines = output.splitlines()
    assert lines[0] == sentence, lines
    assert lines[-1] in ("Can lose 1 more node.", "Cannot lose another node."), lines
    wait_status(node, "Can lose 1 more node.")


def sees_all_members(node):
    return all(member["live"] for member in node.request("GET", "/v1/cluster").json()["members"])


def test_reshard_reports_on_a_terminal_and_in_a_pipe(nodes):
    a = nodes[0]
    wait_for(
        lambda: re.match(
            r"Would make 1 shard; about \d+ bytes to move\.\n$",
            run_trilith([a], "reshard", "1", "--dry-run", text=True).stdout,
        ),
        30,
        "all shards to have a quorum",
    )
    wait_output([a], ["reshard", "3"], 1, "too_few_members")
    error = trilith(a, "reshard", "x", code=2)
    assert 'the number of shards must be from 1 to 24, not "x"' in error

    # A reshard omits the members that its node considers down.
    for node in nodes:
        wait_for(lambda: sees_all_members(node), 30, "all members to be live", node)
    done, shown = run_on_terminal([program("trilith"), "-e", a.address, "reshard", "1"])
    assert done.returncode == 0, done
    check_end(a, done.stdout.decode(), "The cluster has 1 shard.")
    assert re.search(r"\rreshard +\[#* *\] +\d+ %  \d+ replicas?, [\d.]+ \w+ to fill", shown), shown
    wait_settled(a)
    (shard,) = shards(a)
    assert len(shard["members"]) == 4 and not shard["guests"], shard
    check_end(a, trilith(a, "reshard", "2"), "The cluster has 2 shards.")
    wait_settled(a)
