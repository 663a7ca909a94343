#!/usr/bin/env python3
"""Tests that a backup of a sharded cluster shows one moment, and the restore and salvage of unfinished transactions."""

import argparse
import glob
import json
import os
import shutil
import threading
import time

from urllib.parse import quote

from backup import (CHUNK, Proxy, back_up_directory, expect, flush, kill_all, new_cluster, read, rows_of_file,
                    rows_of_node, verify)
from lib.cluster import Cluster, wait_for
from lib.load import Caller
from salvage import change, flip_items

ACCOUNTS, ITEMS, BACKUPS = 100, 8, 4
JSON = {"Content-Type": "application/json"}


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
    """This client keeps renaming an item. It deletes the old key only after it has written the new one."""

    def run(self):
        while not self.stop_now.is_set():
            prefix = f"/v1/kv/item/{self.number}/"
            if self.request("PUT", f"{prefix}{self.operations + 1}", "x", {}).status in (200, 201):
                self.request("DELETE", f"{prefix}{self.operations}", None, {})
                self.operations += 1


def check_moment(rows):
    balances = [int(value) for key, value in rows.items() if key.startswith("account/")]
    items = {key.split("/")[1] for key in rows if key.startswith("item/")}
    assert balances and (sum(balances), len(items)) == (0, ITEMS), f"the sum is {sum(balances)}, and the items are {items}"


def tablets_saved_by(node):
    return node.log_text().count("event=backup_begin") - node.log_text().count("event=backup_begin group=0 ")


def test_one_moment(backups_count):
    with Cluster(6, ["--shards", "2"]) as old:
        clients = [Teller(old, i, seed=1) for i in range(4)] + [Renamer(old, i, seed=2) for i in range(ITEMS)]
        path = os.path.join(old.dir, "backup")

        def back_up(endpoints):
            before = [client.operations for client in clients]
            wait_for(lambda: all(client.operations > count for client, count in zip(clients, before)), 60, "all clients")
            expect(0, "Saved", endpoints, "backup", path)
            check_moment(values(rows_of_file(path)))
            assert not any(group["intents"] for group in verify(path)["groups"])

        def fail():
            """Kills the node when its first tablet is partly in the file."""
            if not tablets_saved_by(victim) > saved_count:
                return "later"
            return victim.kill()

        for client in clients:
            client.start()
        try:
            for _ in range(backups_count):
                back_up(old.nodes[:1])
            assert all(map(tablets_saved_by, old.nodes)), "the tablets are not spread over the nodes"
            victim = old.nodes[-1]
            saved_count = tablets_saved_by(victim)
            with Proxy(victim, CHUNK + "1", fail) as proxy:
                back_up([*old.nodes[:-1], proxy])
        finally:
            for client in clients:
                client.stop_now.set()
        kill_all(old)
        with new_cluster(1, "--shards", "1") as new:
            assert b"unfinished" not in expect(0, "Restored", new.nodes, "restore", path).stdout
            assert values(rows_of_node(new.nodes[0])) == values(rows_of_file(path))


def test_wrong_snapshot(_):
    """The command takes a new checkpoint if a snapshot has another index, or if the checkpoint is not known to be valid."""
    with Cluster(1, ["--shards", "1"]) as cluster:
        node, path = cluster.nodes[0], os.path.join(cluster.dir, "backup")
        # The third request for a snapshot is for tablet 2, and the first one for a whole snapshot takes the checkpoint.
        for pattern, effects in (("/v1/snapshots", ["later", "later", "plain"]), (r"/v1/snapshots/\w+", ["later", "drop"])):
            with Proxy(node, pattern, iter(effects).__next__) as proxy:
                expect(0, "Saved", [proxy], "backup", path)
            # The last entry of each tablet is the end of the last checkpoint.
            saved = [group["index"] for group in verify(path)["groups"][1:]]
            assert saved == [group["applied"] for group in node.request("GET", "/v1/status").json()["groups"][1:]], saved
        check_limits(node)


def check_limits(node):
    def register(tablet, checkpoint):
        return node.request("POST", "/v1/snapshots", json.dumps({"group": tablet, "checkpoint": f"{checkpoint:016x}"}), JSON)

    ids = [register(tablet, checkpoint).json()["id"] for checkpoint in (7, 8) for tablet in (1, 2)]
    assert register(1, 7).json()["id"] == ids[0] and register(3, 9).status == 429
    assert register(1, 1).status == register(0, 7).status == 400
    assert len(node.request("POST", "/v1/snapshots/" + ids[0]).json()["indexes"]) == 24
    assert node.request("POST", "/v1/snapshots/" + ids[1]).status == 404        # An id must not be used twice.
    for path in ("/v1/snapshots/" + name for name in ids[:2]):
        assert [node.request(method, path).status for method in ("GET", "DELETE", "GET")] == [200, 200, 404]
    assert register(3, 9).status == 201


# ---- data directories with intents ----

def find_tags(node, tablets):
    """Returns a tag of each tablet."""
    def run(operation, **fields):
        body = json.dumps({"then": [{"op": operation, "key": str(tag), **fields} for tag in range(100)]})
        assert node.request("POST", "/v1/txn", body, JSON).status == 200

    run("put", value="")
    tags = ["{" + next(rows_of_node(node, f"&group={tablet}"))[0].decode() + "}" for tablet in tablets]
    run("delete")
    return tags


def applied_steps(node, tablet, name):
    """Returns how many commands of this kind the node has applied to the tablet."""
    applied = next(group["applied"] for group in node.request("GET", "/v1/status").json()["groups"] if group["group"] == tablet)
    blocks = node.request("GET", f"/v1/log?group={tablet}").json()["blocks"]
    return sum(block["index"] <= applied and (block.get("operation") or {}).get("op") == name for block in blocks)


def send_and_forget(node, body):
    def send():
        try:
            node.request_once("POST", "/v1/txn", json.dumps(body), JSON, 60)
        except OSError:
            pass        # The test kills the node.

    threading.Thread(target=send, daemon=True).start()


def salvage(node, table, damage):
    """Salvages a copy of the node's directory in which tablet 1 has this table, with damage. An early entry of the log is
    damaged too, so that the log cannot replace the table. Returns the skipped ranges, the number of intents, and the rows."""
    copy, path = node.dir + ".copy", node.dir + ".salvaged"
    shutil.copytree(node.dir, copy)
    change(copy, "kv.1.*/data.mdb", lambda _: damage(table))
    change(copy, "log/data.mdb", lambda data: data.replace(b"early value", b"eerly value"))
    expect(1, "Saved", [], "backup", "--dir", copy, "--salvage", path, env={**os.environ, "TMPDIR": node.cluster.dir})
    report = verify(path)
    result = [item["text"] for item in report["skipped"]], report["groups"][1]["intents"], values(rows_of_file(path))
    shutil.rmtree(copy)
    os.unlink(path)
    return result


def test_open_intents(_):
    """Tablet 1 has the intents of two transactions. The home of one commits it, and the other home never gets it."""
    # With the long election timeout, the coordinator does not notice in time that the homes are stopped.
    with Cluster(6, ["--shards", "3", "--election-timeout", "3s"]) as old:
        shards = old.nodes[0].request("GET", "/v1/cluster").json()["shards"]
        old.wait_preferred_leaders()
        members = [[n for n in old.nodes if n.address in shard["members"]] for shard in shards]
        first, second, third = (nodes[0] for nodes in members)
        first.patience = 30
        home = shards[1]["tablets"][0]
        tag, *tags = find_tags(first, [1, home, shards[2]["tablets"][0]])
        paid, gone, unpaid, other, late = (f"{tag}{i}" for i in range(5))
        payee, nobody = tags
        before = {paid: "10", gone: "x", unpaid: "10", other: "early value", payee: "10", nobody: "10"}
        for key, value in before.items():
            assert first.put(quote(key), value).status == 201
        prepared, decided = applied_steps(first, 1, "prepare"), applied_steps(second, home, "decide")
        for node in members[1] + members[2]:
            node.pause()
        send_and_forget(first, {"then": [*increments((paid, -3), (payee, 3)), {"op": "delete", "key": gone}]})
        send_and_forget(first, {"then": increments((unpaid, -4), (nobody, 4))})
        wait_for(lambda: applied_steps(first, 1, "prepare") >= prepared + 2, 30, "the intents")
        flush(first, 1)
        for node in members[0]:
            node.pause()
        for node in members[1]:
            node.resume()
        wait_for(lambda: applied_steps(second, home, "decide") > decided, 30, "the commit record")
        kill_all(old)
        table = read(*glob.glob(first.dir + "/kv.1.*/data.mdb"))
        paths = [back_up_directory(node) for node in (first, second, third)]
        assert verify(paths[0])["groups"][1]["intents"] == 2
        after = {key: value for key, value in {**before, paid: "7", payee: "13"}.items() if key != gone}
        with new_cluster(1) as new:
            expect(0, "across tablets: 1 completed, 1 dropped.", new.nodes, "restore", *paths)
            assert values(rows_of_node(new.nodes[0])) == after

        skipped, intents_count, _ = salvage(first, table, flip_items(b"r" + other.encode()))
        assert len(skipped) == 1 and intents_count == 2, (skipped, intents_count)
        # The cluster ends both transactions, and the log of tablet 1 then continues the earlier table.
        old.wait_ready([node.start(["--election-timeout", "300ms"]) for node in old.nodes])
        assert values(rows_of_node(first)) == after
        assert first.put(quote(late), "1").status == 201
        kill_all(old)
        skipped, intents_count, rows = salvage(first, table, flip_items(b"r" + paid.encode()))
        assert any(gone in text for text in skipped) and intents_count == 0, (skipped, intents_count)
        assert paid not in rows and (rows[unpaid], rows[late]) == ("10", "1"), rows
        skipped, intents_count, rows = salvage(first, table, flip_items(b"n"))
        assert skipped == ["group 1: a range of intents"] and intents_count == 1 and late not in rows, (skipped, rows)


def main():
    tests = {name.removeprefix("test_"): test for name, test in globals().items() if name.startswith("test_")}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--backups", type=int, default=BACKUPS, help="the number of backups in the test `one_moment`")
    parser.add_argument("--only", choices=tests, help="run only this test")
    arguments = parser.parse_args()
    for name, test in tests.items():
        if arguments.only in (None, name):
            began = time.monotonic()
            test(arguments.backups)
            print(f"backup_shards: {name}: ok in {time.monotonic() - began:.1f} s", flush=True)


if __name__ == "__main__":
    main()
