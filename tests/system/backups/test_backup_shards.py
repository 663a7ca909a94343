"""Tests that a backup of a sharded cluster is consistent across shards, and how offline backups and
restores handle unfinished transactions."""

import glob
import json
import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from lib.backups import (
    CHUNK,
    LOG,
    TABLE,
    Proxy,
    back_up_directory,
    change,
    expect,
    flip,
    flip_items,
    flip_value,
    flush,
    items_of,
    kill_all,
    read,
    restore_target,
    rows_of_file,
    rows_of_node,
    torn_keys,
    trim_log,
    verify,
)
from lib.cluster import Cluster, program, wait_for
from lib.load import Caller

pytestmark = pytest.mark.slow

ACCOUNTS, ITEMS = 100, 8
JSON = {"Content-Type": "application/json"}


class Settings:
    backups = 2  # the number of backups under load before a node is killed


def values(rows):
    return {key.decode(): value.decode() for key, value, *_ in rows}


def increments(*pairs):
    return [{"op": "incr", "key": key, "by": by} for key, by in pairs]


# ---- backups of a running cluster ----


class Teller(Caller):
    """This client transfers amounts between accounts, so their sum stays 0."""

    def run(self):
        while not self.stop_now.is_set():
            one, other = (f"account/{n}" for n in self.random.sample(range(ACCOUNTS), 2))
            amount = self.random.randrange(1, 1000)
            body = json.dumps({"then": increments((one, amount), (other, -amount))})
            self.operations += self.request("POST", "/v1/txn", body, JSON).status == 200


class Renamer(Caller):
    """This client keeps renaming an item. It deletes the old key only after it has written the new
    one."""

    def run(self):
        while not self.stop_now.is_set():
            prefix = f"/v1/kv/item/{self.number}/"
            if self.request("PUT", f"{prefix}{self.operations + 1}", "x", {}).status in (200, 201):
                self.request("DELETE", f"{prefix}{self.operations}", None, {})
                self.operations += 1


def check_moment(rows):
    balances = [int(value) for key, value in rows.items() if key.startswith("account/")]
    items = {key.split("/")[1] for key in rows if key.startswith("item/")}
    assert balances and sum(balances) == 0
    assert len(items) == ITEMS


def tablets_saved_by(node):
    log = node.log_text()
    return log.count("event=backup_begin") - log.count("event=backup_begin group=0 ")


@pytest.mark.tier(3)
def test_a_backup_under_load_is_of_one_moment(new_cluster, settings):
    old = new_cluster(6, ["--shards", "2"])
    clients = [Teller(old, i, seed=1) for i in range(4)]
    clients += [Renamer(old, i, seed=2) for i in range(ITEMS)]
    path = os.path.join(old.dir, "backup")

    def back_up(endpoints):
        before = [client.operations for client in clients]
        wait_for(
            lambda: all(client.operations > count for client, count in zip(clients, before)),
            60,
            "all clients",
        )
        expect(0, "Saved", endpoints, "backup", path)
        check_moment(values(rows_of_file(path)))
        assert not any(group["intents"] for group in verify(path)["groups"])

    def fail():
        """Kills the node once the backup has saved a part of the node's first tablet."""
        if not tablets_saved_by(victim) > saved_count:
            return "later"
        return victim.kill()

    for client in clients:
        client.start()
    try:
        for _ in range(settings.backups):
            back_up(old.nodes[:1])
        assert all(map(tablets_saved_by, old.nodes)), "the tablets are not spread over the nodes"
        victim = old.nodes[-1]
        saved_count = tablets_saved_by(victim)
        with Proxy(victim, CHUNK + "1", fail) as proxy:
            back_up([*old.nodes[:-1], proxy])
    finally:
        for client in clients:
            client.stop_now.set()
        for client in clients:
            client.join(30)
    kill_all(old)
    with restore_target(1, "--shards", "1") as new:
        assert b"unfinished" not in expect(0, "Restored", new.nodes, "restore", path).stdout
        assert values(rows_of_node(new.nodes[0])) == values(rows_of_file(path))


def test_a_backup_restarts_after_a_wrong_snapshot(new_cluster):
    """Checks that `trilith backup` starts over if a snapshot does not match the backup's checkpoint
    (a consistent log index for each tablet), or if the node does not confirm that checkpoint."""
    cluster = new_cluster(1, ["--shards", "1"])
    node, path = cluster.nodes[0], os.path.join(cluster.dir, "backup")
    # A proxy disturbs a backup in two ways: it tampers with the request that creates tablet 2's
    # snapshot, or it drops the request that confirms the backup's checkpoint.
    for pattern, effects in (
        ("/v1/snapshots", ["later", "later", "plain"]),
        (r"/v1/snapshots/\w+", ["later", "drop"]),
    ):
        with Proxy(node, pattern, iter(effects).__next__) as proxy:
            expect(0, "Saved", [proxy], "backup", path)
        # The cluster is idle, so the backup must end at the last applied log entry of each tablet.
        saved = [group["index"] for group in verify(path)["groups"][1:]]
        assert saved == [
            group["applied"] for group in node.request("GET", "/v1/status").json()["groups"][1:]
        ]


def await_lost_quorum(nodes, groups):
    """Waits until exactly the given Raft groups have no replica that reports a quorum."""

    def available():
        return {
            g["group"]
            for node in nodes
            for g in node.request("GET", "/v1/status").json()["groups"]
            if g["has_quorum"]
        }

    wait_for(
        lambda: available() == set(range(25)) - set(groups),
        60,
        f"the loss of the quorum in the groups {groups}",
    )


def find_shards(cluster):
    """Returns the voters of the metadata Raft group, and the nodes and tablets of each shard."""

    def nodes_at(addresses):
        return {node for node in cluster.nodes if node.address in addresses}

    root = cluster.nodes[0].request("GET", "/v1/cluster").json()
    return nodes_at(root["groups"][0]["voters"]), [
        (nodes_at(shard["members"]), shard["tablets"]) for shard in root["shards"]
    ]


@pytest.mark.tier(3)
def test_a_backup_may_omit_a_shard_without_quorum(new_cluster):
    """Tests `backup --allow-missing` while a shard has no quorum, and the restore of that file."""
    old = new_cluster(6, ["--shards", "2"])
    whole, partial = (os.path.join(old.dir, name) for name in ("whole", "partial"))
    voters, ((nodes, lost), (rest, kept)) = find_shards(old)
    node = rest.pop()

    def write(value):
        body = json.dumps(
            {"then": [{"op": "put", "key": str(key), "value": value} for key in range(100)]}
        )
        assert node.request("POST", "/v1/txn", body, JSON).status == 200
        assert set(values(rows_of_node(node)).values()) == {value}

    write("old")
    assert (
        b"complete"
        not in expect(0, "Saved 100 keys (", [node], "backup", "--allow-missing", whole).stderr
    )
    write("new")
    # Use a backup as a barrier: it waits until pending transactions have ended in all tablets.
    expect(0, "Saved", [node], "backup", "-")
    victims = set(sorted(nodes, key=voters.__contains__)[:2])
    missing = sorted(lost + [0] * (2 * len(voters - victims) <= len(voters)))
    for victim in victims:
        victim.kill()
    await_lost_quorum(set(old.nodes) - victims, missing)
    expect(5, "--allow-missing` saves", [node], "--timeout", "2s", "backup", partial)
    expect(
        2,
        "only to the running cluster",
        [],
        "backup",
        "--allow-missing",
        "--dir",
        node.dir,
        partial,
    )
    expect(
        1, "does not replace a file", [node], "--timeout", "2s", "backup", "--allow-missing", whole
    )
    expect(1, "neither complete nor consistent", [node], "backup", "--allow-missing", partial)
    expect(0, "neither complete nor consistent", [], "verify", partial)
    assert (verify(whole)["missing_groups"], verify(partial)["missing_groups"]) == ([], missing)
    assert node.request("GET", "/v1/cluster").json()["last_backup"] is None
    kill_all(old)
    saved = dict.fromkeys(values(rows_of_file(whole, kept)), "new")
    for other, rows in (
        ("--allow-missing", saved),
        (whole, {**values(rows_of_file(whole)), **saved}),
    ):
        with restore_target(1) as new:
            expect(1, "no backup contains", new.nodes, "restore", partial)
            done = expect(1, "--allow-torn", new.nodes, "-o", "json", "restore", other, partial)
            report = json.loads(done.stdout)
            assert report["unchecked_groups"] == kept
            assert torn_keys(report) == (set(saved) if other == whole else set())
            expect(0, "Restored", new.nodes, "restore", "--allow-torn", other, partial)
            assert values(rows_of_node(new.nodes[0])) == rows


@pytest.mark.tier(3)
def test_a_backup_may_omit_group_0(new_cluster):
    """Checks that `backup --allow-missing` saves all keys into a pipe while only the metadata Raft
    group has no quorum."""
    cluster = new_cluster(3, ["--shards", "1"])
    assert cluster.nodes[0].put("key", "value").status == 201
    for _ in range(2):
        cluster.add(cluster.nodes[0]).start()
    wait_for(lambda: len(find_shards(cluster)[0]) == 5, 60, "the two spares to vote in group 0")
    victims = set(cluster.nodes[2:])
    for victim in victims:
        victim.kill()
    rest = set(cluster.nodes) - victims
    await_lost_quorum(rest, [0])
    saved = expect(1, "it does not contain group 0,", rest, "backup", "--allow-missing", "-").stdout
    expect(0, "has 1 key.", [], "verify", "-", input=saved)


def pause_reader(count, options):
    """Checks that a backup keeps its snapshots alive while its output is blocked for longer than
    the snapshot timeout."""
    with Cluster(count, options) as cluster:
        node, path = cluster.nodes[0], os.path.join(cluster.dir, "backup")
        for number in range(48):
            assert node.put(f"large/{number}", os.urandom(200000)).status == 201
        with subprocess.Popen(
            [program("trilith"), "-e", node.address, "backup", "-"], stdout=subprocess.PIPE
        ) as command:
            first = command.stdout.read(100000)
            assert node.request("POST", "/v1/snapshots", '{"group":0}', JSON).status == 201
            wait_for(
                lambda: time.sleep(1)
                or 'group=0 reason="the client has sent no request' in node.log_text(),
                90,
                "the expiry",
            )
            assert "".join(each.log_text() for each in cluster.nodes).count("sent no request") == 1
            with open(path, "wb") as file:
                file.write(first + command.stdout.read())
        assert command.returncode == 0 and verify(path)["keys"] == 48


@pytest.mark.tier(3)
def test_a_blocked_backup_keeps_its_snapshots():
    """Tests clusters with and without shards at once, because each waits for a minute."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(pause_reader, (1, 2), ([], ["--shards", "1"])))


def test_the_snapshots_of_checkpoints_are_limited(new_cluster):
    node = new_cluster(1, ["--shards", "1"]).nodes[0]

    def register(tablet, checkpoint):
        return node.request(
            "POST",
            "/v1/snapshots",
            json.dumps({"group": tablet, "checkpoint": f"{checkpoint:016x}"}),
            JSON,
        )

    ids = [register(tablet, checkpoint).json()["id"] for checkpoint in (7, 8) for tablet in (1, 2)]
    assert register(1, 7).json()["id"] == ids[0] and register(3, 9).status == 429
    assert register(1, 1).status == register(0, 7).status == 400
    assert len(node.request("POST", "/v1/snapshots/" + ids[0]).json()["indexes"]) == 24
    # A second request to take a backup checkpoint with the same id must fail.
    assert node.request("POST", "/v1/snapshots/" + ids[1]).status == 404
    for path in ("/v1/snapshots/" + name for name in ids[:2]):
        statuses = [node.request(method, path).status for method in ("GET", "DELETE", "GET")]
        assert statuses == [200, 200, 404]
    assert register(3, 9).status == 201


# ---- backups of data directories that contain unfinished transactions ----


def find_tags(node, tablets):
    """Returns, for each of the tablets, a hash tag whose keys are stored in that tablet."""

    def run(operation, **fields):
        body = json.dumps(
            {"then": [{"op": operation, "key": str(tag), **fields} for tag in range(100)]}
        )
        assert node.request("POST", "/v1/txn", body, JSON).status == 200

    run("put", value="")
    tags = [
        "{" + next(rows_of_node(node, f"&group={tablet}"))[0].decode() + "}" for tablet in tablets
    ]
    run("delete")
    return tags


def commands(node, tablet, name):
    """Returns the tablet's committed log entries whose operation is `name`."""
    blocks = node.request("GET", f"/v1/log?group={tablet}").json()["blocks"]
    return [
        b
        for b in blocks
        if b["status"] == "decided" and (b.get("operation") or {}).get("op") == name
    ]


def test_a_restore_resolves_open_intents(new_cluster):
    """Tests an offline backup from damaged logs that end in the middle of two-phase commits: one
    transaction is committed but not yet finished, and the other is undecided."""
    old = new_cluster(1, ["--shards", "1"])
    node = old.nodes[0]
    paid, unpaid, payee, untouched = find_tags(node, [1, 2, 3, 4])
    before = {paid: "10", paid + "gone": "x", unpaid: "10", payee: "10", untouched: "10"}
    for key, value in before.items():
        assert node.put(quote(key), value).status == 201
    for steps in (
        [*increments((paid, -3), (payee, 3)), {"op": "delete", "key": paid + "gone"}],
        increments((unpaid, -4), (untouched, 4)),
    ):
        assert node.request("POST", "/v1/txn", json.dumps({"then": steps}), JSON).status == 200
    wait_for(lambda: commands(node, 3, "forget"), 30, "the deletion of the commit record")
    # Cut each log at the first copy of a two-phase commit entry, because transaction recovery may
    # have logged the entry again.
    cuts = [
        next(
            b["hash"]
            for b in commands(node, tablet, "finish")
            if b["index"] > commands(node, tablet, "prepare")[-1]["index"]
        )
        for tablet in (1, 2)
    ]
    cuts += [commands(node, 3, "forget")[0]["hash"], commands(node, 4, "decide")[-1]["hash"]]
    stop = commands(node, 1, "prepare")[-1]["index"]
    kill_all(old)
    # Delete the key/value tables, so that the backup has only the damaged Raft log to read from.
    for table in glob.glob(node.dir + "/kv.*"):
        shutil.rmtree(table)
    trim_log(node.dir)

    # Only the entries that are left out name the keys of tablet 1.
    stopped = node.dir + ".stopped"
    expect(0, "left out", [], "backup", "--dir", node.dir, "--stop-before", f"1:{stop}", stopped)
    report = json.loads(expect(1, "--allow-torn", [], "-o", "json", "restore", stopped).stdout)
    assert torn_keys(report) == {paid, paid + "gone", payee}

    for stored in (bytes.fromhex(text)[::-1] for text in cuts):
        change(node.dir, LOG, lambda data, stored=stored: data.replace(stored, flip(stored, 0)))
    path = back_up_directory(node, 1, "is saved only up to index")
    assert [group["intents"] for group in verify(path)["groups"][1:5]] == [1, 1, 0, 0]
    after = {paid: "7", unpaid: "10", payee: "13", untouched: "10"}
    *rows, _ = map(
        json.loads, expect(1, "Exported 4 keys", [], "export", path, "-").stdout.splitlines()
    )
    assert {row["key"]: row["value"] for row in rows} == after
    for options, source in (([], path), (["--shards", "1"], "-")):
        with restore_target(1, *options) as new:
            expect(
                0,
                "across tablets: 1 completed, 1 dropped.",
                new.nodes,
                *["restore", "--allow-torn", source],
                input=read(path),
            )
            assert values(rows_of_node(new.nodes[0])) == after


def catch_intent(node, homes, transact):
    """Stalls a two-phase commit by pausing the nodes that must decide it. Returns tablet 1's table
    file if the file holds the prepared write; the transaction may fail before preparing."""
    prepared = len(commands(node, 1, "prepare"))
    for home in homes:
        home.pause()
    with ThreadPoolExecutor() as pool:
        request = pool.submit(transact)
        wait_for(
            lambda: request.done() or len(commands(node, 1, "prepare")) > prepared, 30, "the intent"
        )
        flush(node, 1)
        table = read(*glob.glob(f"{node.dir}/{TABLE}"))
        for home in homes:
            home.resume()
    return any(key.startswith(b"n") for key in items_of(table)) and table


def salvage(node, table):
    """Replaces the table of tablet 1 and runs `backup --salvage` on the node's directory. Returns
    the skipped key ranges and the saved rows."""
    path = node.dir + ".salvaged"
    change(node.dir, TABLE, lambda _: table)
    expect(
        1,
        "Saved",
        [],
        *["backup", "--dir", node.dir, "--salvage", path],
        env={**os.environ, "TMPDIR": node.cluster.dir},
    )
    result = [item["text"] for item in verify(path)["skipped"]], values(rows_of_file(path, [1]))
    os.unlink(path)
    return result


def test_salvage_handles_damaged_intents(new_cluster):
    """Tests `backup --salvage` on a damaged table file that holds a transaction's prepared write,
    while the log holds the end of that transaction and a later write."""
    old = new_cluster(4, ["--shards", "2"])
    shards = old.nodes[0].request("GET", "/v1/cluster").json()["shards"]
    (node, _), homes = ([n for n in old.nodes if n.address in shard["members"]] for shard in shards)
    tag, payee = find_tags(node, [1, shards[1]["tablets"][0]])
    paid, gone, other, late = (f"{tag}{i}" for i in range(4))
    for key, value in ((paid, "10"), (gone, "x"), (other, "early value")):
        assert node.put(quote(key), value).status == 201
    body = json.dumps(
        {"then": [*increments((paid, -3), (payee, 3)), {"op": "delete", "key": gone}]}
    )

    def transact():
        return (
            node.request_once(
                "POST", "/v1/txn", body, {**JSON, "Idempotency-Key": "once"}, 60
            ).status
            == 200
        )

    tables = []
    wait_for(
        lambda: tables.append(catch_intent(node, homes, transact)) or tables[-1],
        60,
        "a table with an intent",
    )
    wait_for(transact, 30, "the transaction")
    assert node.get(quote(paid)).body == b"7" and node.put(quote(late), "1").status == 201
    wait_for(
        lambda: late in (block["operation"]["key"] for block in commands(node, 1, "put")),
        30,
        "the last write",
    )
    kill_all(old)
    trim_log(node.dir)
    # Damage an early log entry, so that the table cannot be rebuilt from the log.
    change(node.dir, LOG, lambda data: data.replace(b"early value", b"eerly value"))
    assert salvage(node, flip_value(other)(tables[-1])) == (
        [f"group 1: key '{other}'"],
        {paid: "7", late: "1"},
    )
    assert salvage(node, flip_value(paid)(tables[-1])) == (
        [f"group 1: key '{key}'" for key in (paid, gone)],
        {gone: "x", other: "early value", late: "1"},
    )
    assert salvage(node, flip_items(b"n")(tables[-1])) == (
        ["group 1: a range of intents"],
        {paid: "10", gone: "x", other: "early value"},
    )
