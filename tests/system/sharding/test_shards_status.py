"""Checks trilith shards, status and members, /v1/cluster and /metrics on a sharded cluster: while it is healthy, with a
node down, with a shard without quorum, after recovery, and during resharding. Also checks a cluster without shards."""

import json
import re
import time

from lib.cluster import Cluster, program, run_on_terminal, run_trilith, wait_for, wait_output

KEYS = 60


def trilith(node, *words, code=0):
    done = run_trilith([node], *words, text=True)
    assert done.returncode == code, done
    return done.stdout if code == 0 else done.stderr


def rows(text):
    """Parses a table that trilith has printed, and returns the words of each node's row by address."""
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


def repeated(look, *arguments):
    """Calls the function until its assertions hold, and returns its result. An election can make a single attempt
    fail."""
    for _ in range(60):
        try:
            return look(*arguments)
        except AssertionError:
            time.sleep(0.5)
    return look(*arguments)


def write_all(nodes):
    for i in range(KEYS):
        assert nodes[i % len(nodes)].put(f"key{i}", "granite").status == 201
    wait_for(
        lambda: sum(s["keys"] or 0 for s in shards(nodes[0])) == KEYS,
        30,
        "the leaders to report all keys",
    )


def check_healthy(nodes):
    a = nodes[0]
    first, second = shards(a)
    assert json.loads(trilith(a, "-o", "json", "shards")) == [first, second]
    assert (first["id"], second["id"]) == (1, 2)
    assert sorted(first["tablets"] + second["tablets"]) == list(range(1, 25))
    assert sorted(first["members"] + second["members"]) == sorted(n.address for n in nodes)
    for shard, other in ((first, second), (second, first)):
        assert (
            len(shard["members"]) == 2
            and shard["guests"]
            and set(shard["guests"]) <= set(other["members"])
        ), shard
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
    assert "has no" not in table, table
    # `trilith status` must print one row per node, and not one per Raft group.
    lines = trilith(a, "status").splitlines()
    assert len(lines) == 1 + len(nodes) + 3 and lines[-2:] == [
        "No backup has been recorded.",
        "Can lose 1 more node.",
    ], lines
    assert all(line.split()[2] == "ready" for line in lines[1:-3]), lines
    *lines, last = trilith(a, "-o", "table", "members").splitlines()[1:]
    assert last == "Can lose 1 more node.", last
    members = {line.split()[0]: line.split()[-1] for line in lines}
    assert members == {
        address: str(s["id"]) for s in (first, second) for address in s["members"]
    }, members
    lines = trilith(a, "status", "--group", "7").splitlines()
    assert len(lines) == 1 + 3 + 3 and all(line.split()[1] == "7" for line in lines[1:-3]), lines
    assert "no node has a replica of group 25" in trilith(a, "status", "--group", "25", code=3)
    metrics = a.metrics()
    assert [metrics[f'trilith_shard_keys{{shard="{s["id"]}"}}'] for s in (first, second)] == [
        first["keys"],
        second["keys"],
    ], metrics
    return first, second


def check_groups(nodes, shard):
    """Checks that commands with --group work through a node that has no replica of that group."""
    group, to = shard["tablets"][0], shard["members"][1]
    other = next(
        n
        for n in nodes
        if all(g["group"] != group for g in n.request("GET", "/v1/status").json()["groups"])
    )
    verified = json.loads(
        trilith(other, "-o", "json", "log", "verify", "--cluster", "--group", str(group))
    )
    assert len(verified["nodes"]) == 3 and verified["agree"], verified
    assert "no node has a replica" in trilith(
        other, "log", "verify", "--cluster", "--group", "25", code=3
    )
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


def check_one_lost(asked):
    assert hears_all_leaders(asked)
    assert "has no" not in trilith(asked, "-o", "table", "shards")
    assert min(s["can_lose"] for s in shards(asked)) == 0


def check_both_lost(asked, lost):
    table = trilith(asked, "-o", "table", "shards")
    assert "Shard 2 has no quorum: requests for its keys fail" in table, table
    assert [rows(table)[n.address][3] for n in lost] == ["no", "no"], table
    shard = shards(asked)[1]
    assert (
        shard["can_lose"] < 0
        and shard["without_quorum"] == shard["tablets"]
        and not shard["leaders"]
    ), shard
    assert asked.metrics()['trilith_shard_tablets_without_quorum{shard="2"}'] == 12


def check_losses(nodes, first, second):
    """Kills both members of the second shard, one after the other, and checks what a member of the first shard
    reports."""
    by_address = {n.address: n for n in nodes}
    asked = by_address[first["members"][0]]
    lost = [by_address[address] for address in second["members"]]
    lost[0].kill()
    wait_output([asked], ["status"], 0, f"{lost[0].address}", "down", "Cannot lose another node.")
    repeated(check_one_lost, asked)
    lost[1].kill()
    repeated(check_both_lost, asked, lost)
    wait_output(
        [asked],
        ["status"],
        5,
        "Shard 2 has no quorum",
        "After a lost shard",
        "Cannot lose another node.",
    )
    for node in lost:
        node.start()
    wait_output([asked], ["status"], 0, "Can lose 1 more node.")
    wait_for(lambda: sum(s["keys"] or 0 for s in shards(asked)) == KEYS, 30, "all keys to be back")


def wait_settled(node):
    """Waits until the node reports that no replica is being moved and counts all keys, which takes a moment after an
    election."""
    wait_for(
        lambda: all(s["settled"] and s["replicas_to_fill"] == 0 for s in shards(node))
        and sum(s["keys"] or 0 for s in shards(node)) == KEYS,
        30,
        "all tablets to be where they belong",
    )


def check_end(node, output, sentence):
    """Checks the first and last line of the output of `trilith reshard`. On a busy machine, the last line may count a
    slow node as down."""
    lines = output.splitlines()
    assert lines[0] == sentence and lines[-1] in (
        "Can lose 1 more node.",
        "Cannot lose another node.",
    ), lines
    wait_output([node], ["status"], 0, "Can lose 1 more node.")


def check_reshard(nodes):
    """Checks the output of `trilith reshard` on a terminal and in a pipe."""
    a = nodes[0]
    wait_for(
        lambda: re.match(
            r"Would make 1 shard; about \d+ bytes to move\.\n$",
            run_trilith([a], "reshard", "1", "--dry-run", text=True).stdout,
        ),
        30,
        "all shards to have a quorum",
    )
    assert "too_few_members" in trilith(a, "reshard", "3", code=1)
    assert 'the number of shards must be from 1 to 24, not "x"' in trilith(
        a, "reshard", "x", code=2
    )
    done, shown = run_on_terminal([program("trilith"), "-e", a.address, "reshard", "1"])
    assert done.returncode == 0, done
    check_end(a, done.stdout.decode(), "The cluster has 1 shard.")
    assert re.search(r"\rreshard +\[#* *\] +\d+ %  \d+ replicas?, \d+ MiB to fill", shown), shown
    wait_settled(a)
    (shard,) = shards(a)
    assert len(shard["members"]) == 4 and not shard["guests"], shard
    check_end(a, trilith(a, "reshard", "2"), "The cluster has 2 shards.")
    wait_settled(a)


def check_unsharded():
    with Cluster(1) as cluster:
        node = cluster.nodes[0]
        assert node.put("stone", "granite").status == 201
        (shard,) = shards(node)
        assert (shard["id"], shard["members"], shard["keys"]) == (1, [node.address], 1), shard
        assert rows(trilith(node, "-o", "table", "shards"))[node.address][:7] == [
            "1",
            node.address,
            "member",
            "yes",
            "1",
            "1",
            "1",
        ]
        assert len(trilith(node, "status").splitlines()) == 1 + 2 + 3, "a row a group"
        assert (
            trilith(node, "reshard", "1") == "The cluster has 1 shard.\nCannot lose another node.\n"
        )
        assert "export it and import it into a new one (not_sharded, HTTP 409)" in trilith(
            node, "reshard", "2", code=1
        )


def check_healing():
    """Checks the output of `trilith status` while a node fails, a node without a zone replaces it, and a disk
    stalls."""
    with Cluster(
        3, ["--shards", "1", "--replace-after", "5s", "--enable-fault-injection"]
    ).spread_over("a", "b", "c") as cluster:
        asked, _, victim = cluster.nodes
        wait_output(
            [asked],
            ["status"],
            0,
            "Can lose 1 more node.",
            absent=["limited", "Next step", "Action needed", "no zone"],
        )
        victim.kill()
        wait_output(
            [asked],
            ["status"],
            0,
            "Action needed: Repair the failed node, or add a node.",
            "The tolerance is limited by the membership group (group 0) and by shard 1.",
            absent=["cannot return"],
        )
        wait_output([asked], ["members", "pause-replacement", "--for", "1h"], 0)
        spare = cluster.add(asked).start()
        wait_output(
            [asked],
            ["status"],
            0,
            f"{spare.address} has no zone.",
            "Next step, in 59 min: ",
            absent=["Action needed"],
        )
        wait_output([asked], ["members", "pause-replacement", "--for", "0"], 0)
        wait_output(
            [asked],
            ["status"],
            0,
            f"{victim.address} has been replaced. If it will not return",
            "Can lose 1 more node.",
        )
        trilith(spare, "fault", "slowDisk", "4s")

        def shows_slow_disk():
            asked.put("stone", "granite")
            return (
                f"{spare.address} has a slow disk."
                in run_trilith([asked], "status", text=True).stdout
            )

        wait_for(shows_slow_disk, 30, "the status to show the slow disk")
        trilith(spare, "fault", "slowDisk", "0ms")


def main():
    check_unsharded()
    check_healing()
    with Cluster(4, options=["--shards", "2"]) as cluster:
        wait_for(lambda: hears_all_leaders(cluster.nodes[0]), 30, "every tablet to have a leader")
        write_all(cluster.nodes)
        first, second = repeated(check_healthy, cluster.nodes)
        repeated(check_groups, cluster.nodes, second)
        check_losses(cluster.nodes, first, second)
        check_reshard(cluster.nodes)
    print("shards_status: ok")


if __name__ == "__main__":
    main()
