"""Tests a rolling upgrade from the previous version and its rollback under load, with the programs of both versions.

upgrade.py [--old DIR] [--revision REV] [--rounds N] [--only single|sharded|tokens|directories|schedules]

Two clusters are tested at the same time: three nodes without shards, and six nodes with two shards. Each starts with the
old version, is upgraded, rolled back, and upgraded again. Clients meanwhile send increments with safe retries, and values
of 1 MiB. Every increment must count once, and leaders must not be passed back and forth while the versions are mixed.

Then the upgrade is finished, which is refused while a member is old or down. Afterwards the old version refuses the data
directories, and an old node is not admitted. Finally, a backup that the old programs have made is restored into a new cluster.
Keys of more than 480 bytes and transactions of more than four levels are refused until the upgrade is finished.

The part `tokens` shows that the tokens of a secured cluster work with both versions. In the part `directories`, the new version
opens the directories of an old node that waits to join, and of an old node that was killed before its first flush.
The part `schedules` shows that backups are claimed and recorded with a name while the versions are mixed.

--old names a directory with the old trilithd and trilith. Without it, they are built from a revision of this repository,
in a directory that is kept for the next run.
"""

import argparse
import http.client
import json
import os
import re
import signal
import threading
import time

from concurrent.futures import ThreadPoolExecutor

from lib import cluster
from lib.cluster import Cluster, run_trilith, wait_for
from lib.etcd_api import Gateway, nested_txn
from lib.limits import at_most
from lib.old_version import (
    REVISION,
    build_old,
    expect,
    groups_of,
    replace,
    run,
    steps_of,
    terms_of,
    wait_equal,
)
from lib.secured import add_token, ask, bearer
from lib.watches import Watch

OLD_FORMAT, NEW_FORMAT = 5, 6
KINDS = {"single": (3, []), "sharded": (6, ["--shards", "2"])}
LARGE = 1024 * 1024 - 64
SHORT_KEY, LONG_KEY = "k" * 480, "k" * 481
OUTAGE_S = 5  # the longest time that a write may take while nodes are restarted
# The seconds for which old and new versions run together. This exceeds the 10 s after which a restarted node leads
# again.
MIXED_S = 16
# The limit of leader changes per group while versions are mixed. One change is expected, whereas nodes that disagree
# about the preferred leader cause about two per second.
LEADER_CHANGES_MAX = 3


# ---- clients that write during the upgrade ----


def increment(node, key, idempotency_key, sequence=None):
    headers = {
        "Idempotency-Key": idempotency_key,
        **({"Trilith-Sequence": str(sequence)} if sequence else {}),
    }
    return node.request("POST", f"/v1/kv/{key}?op=incr", headers=headers, timeout=6)


class Writer(threading.Thread):
    """Writes rising numbers to one key, as increments or as large values. It retries a write at one node after another,
    and sends each increment to a second node after it was acknowledged."""

    def __init__(self, nodes, number, is_large):
        super().__init__(daemon=True)
        self.nodes, self.key, self.is_large = nodes, f"writer/{number}", is_large
        self.stop = threading.Event()
        self.count, self.slowest, self.at, self.wrong = 0, 0.0, number, []

    def value(self, number):
        return (b"%d" % number).ljust(LARGE if self.is_large else 0, b"x")

    def write(self, number):
        begin = time.monotonic()
        while time.monotonic() < begin + 60:
            self.at += 1
            node = self.nodes[self.at % len(self.nodes)]
            try:
                response = (
                    node.put(self.key, self.value(number), timeout=6)
                    if self.is_large
                    else increment(node, self.key, f"{self.key}/{number}")
                )
                if response.status < 500:
                    self.slowest = max(self.slowest, time.monotonic() - begin)
                    if (
                        response.status >= 300
                        or not self.is_large
                        and response.json()["value"] != number
                    ):
                        self.wrong.append((number, node.address, response))
                    return
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.02)
        self.wrong.append((number, "was not acknowledged"))

    def run(self):
        while not self.stop.wait(0.5 if self.is_large else 0.05):
            self.count += 1
            for _ in range(1 if self.is_large else 2):
                self.write(self.count)

    def check(self, node):
        assert self.count > 0 and not self.wrong, (self.key, self.wrong[:3])
        found = node.get(self.key)
        assert found.body == self.value(self.count), (self.key, found, self.count)


def status_text(nodes):
    return run_trilith(nodes, "status", text=True).stdout


def check_equal_increments(nodes, key):
    """Sends three identical increments from one `trilith shell`, and checks that none is mistaken for a retry."""
    expect(0, "", nodes, "shell", input=f"incr {key}\n" * 3)
    assert nodes[0].get(key).body == b"3", nodes[0].get(key)


def check_old_record(node):
    response = increment(node, "once", "before-the-upgrade")
    assert (
        response.headers["Trilith-Replayed"] == "true" and node.get("once").body == b"1"
    ), response


# ---- querying the state of the cluster ----


def formats_of(nodes):
    return {group["format_version"] for node in nodes for group in groups_of(node)}


def is_connected(node):
    return all(member["live"] for member in node.request("GET", "/v1/cluster").json()["members"])


# ---- the stages of an upgrade ----


def check_mixed(c, upgraded):
    """Checks a cluster in which only some nodes are upgraded, and returns the number of leader changes within MIXED_S
    seconds."""
    end, before = time.monotonic() + MIXED_S, terms_of(c.nodes)
    new, old = upgraded[0], next(node for node in c.nodes if node not in upgraded)
    for node in (new, old):
        wait_for(lambda: is_connected(node), 10, "the connections")
        assert "upgrade" not in status_text([node])
        other = old if node is new else new
        wait_for(
            lambda: run_trilith([node], "members", "can-stop", other.address).returncode == 0,
            10,
            "can-stop",
        )
        wait_for(
            lambda: all(
                each["reachable"] for each in node.request("GET", "/v1/overview").json()["nodes"]
            ),
            10,
            "the reports of all members",
        )
        check_equal_increments([node], f"mixed/{node.port}")
        check_old_record(node)
        check_attempts(node)
    check_key_in_query(old, new)
    check_short_keys_only(new, is_sharded=len(c.nodes) == KINDS["sharded"][0])
    if len(c.nodes) == KINDS["single"][0]:
        check_shallow_txns_only(new)
    expect(1, "runs an older one (old_version", [new], "upgrade", "finish")
    time.sleep(max(0, end - time.monotonic()))
    changes = {group: term - before[group] for group, term in terms_of(c.nodes).items()}
    assert (
        max(changes.values()) <= LEADER_CHANGES_MAX
    ), f"leader changes of each group while versions are mixed: {changes}"
    return sum(changes.values())


def check_attempts(node):
    """Checks that the node takes a checkpoint, and executes a transaction whose keys are in different tablets."""
    txn = json.dumps({"then": [{"op": "put", "key": key, "value": "1"} for key in ("a", "stone")]})
    expect(0, "", [node], "checkpoint")
    expect(0, "", [node], "txn", txn)


def check_key_in_query(old, new):
    """Checks that the C library repeats a request whose key an old node refuses in the query, and that the shared cases of
    all libraries contain the real refusal."""
    with open(os.path.join(cluster.ROOT, "clients/cases.json"), "rb") as file:
        case = json.load(file)["responses"]["unknown_key_parameter"]
    refusal = old.request("PUT", "/v1/kv/?key=/a&ttl=5", "v")
    assert (refusal.status, refusal.json()) == (case["status"], case["body"]), refusal
    for key in ("/a&b?", "a//b+c", "a/../b", ".."):
        expect(0, "", [old], "put", key, "40", "--ttl", "600")
        expect(0, "42", [old], "incr", key, "--by", "2")
        for node in (old, new):
            expect(0, "42", [node], "get", key)
        expect(0, "", [old], "del", key)
        expect(3, "", [new], "get", key)


def long_key_errors(node):
    """Sends requests with a long key or bound, and returns the set of their error codes."""
    txn = json.dumps(
        {"then": [{"op": "put", "key": key, "value": "1"} for key in ("a", "stone", LONG_KEY)]}
    )
    requests = [
        ("PUT", f"/v1/kv/{LONG_KEY}", "1"),
        ("GET", f"/v1/kv/{LONG_KEY}"),
        ("POST", "/v1/txn", txn),
        ("GET", f"/v1/kv?keys_only&after={LONG_KEY}"),
        ("DELETE", f"/v1/kv?start={SHORT_KEY}&end={LONG_KEY}"),
    ]
    responses = [node.request(*request, repeats=False) for request in requests]
    with Watch(node, f"key={LONG_KEY}") as watch:
        return {
            watch.error,
            *(
                response.json()["error"]["code"] if response.status >= 300 else None
                for response in responses
            ),
        }


def check_short_keys_only(node, is_sharded):
    """Checks that a new node refuses long keys, and serves the longest short keys, whose ranges have long bounds."""
    assert long_key_errors(node) == {"not_enabled"}
    keys = [SHORT_KEY[:-1] + digit for digit in "01234567"]
    for key in keys:
        with Watch(node, f"key={key}") as watch:
            assert node.put(key, "v" * 2000).status == 201 and watch.events()[0]["key"] == key
    assert [
        item["key"] for item in node.request("GET", "/v1/kv?prefix=kk&limit=7").json()["items"]
    ] == keys[:7]
    if is_sharded:
        return
    etcd = Gateway(node)
    for name, request in (
        ("put", {"key": LONG_KEY.encode()}),
        ("lock", {"name": SHORT_KEY.encode()}),
    ):
        assert "upgrade finish" in str(etcd.call(name, **request))
    assert "kvs" not in etcd.must("range", key=LONG_KEY.encode())
    assert [etcd.must("delete", key=keys[0].encode()).get("deleted") for _ in range(2)] == [1, None]
    ops = [{"request_delete_range": {"key": key.encode(), "prev_kv": True}} for key in keys[:2]]
    absent, present = (
        each["response_delete_range"] for each in etcd.must("txn", success=ops)["responses"]
    )
    assert "deleted" not in absent and present["deleted"] == len(present["prev_kvs"]) == 1
    etcd.close()
    assert node.request("PUT", f"/v1/kv/{SHORT_KEY}?ttl=2", "holder").status == 201
    expect(
        0, "", [node], "lock", SHORT_KEY, "--", "true"
    )  # waits without an entry in the lock's queue


def check_shallow_txns_only(node):
    """Checks that a new node refuses a nested transaction that the old version cannot decode."""
    put = {"request_put": {"key": b"nested"}}
    with Gateway(node) as etcd:
        assert "upgrade finish" in str(etcd.call("txn", **nested_txn(5, put)))
        etcd.must("txn", **nested_txn(4, put))
        assert etcd.must("delete", key=b"nested")["deleted"] == 1


def check_unfinished(c, versions):
    """Checks that `upgrade finish` is refused while a member is down, and that a rollback remains possible."""
    first, last = c.nodes[0], c.nodes[-1]
    wait_for(
        lambda: "The upgrade is not finished" in status_text(c.nodes),
        10,
        "status to report the unfinished upgrade",
    )
    assert last.kill(signal.SIGTERM) == 0
    wait_for(lambda: not is_connected(first), 10, "the loss of the connection")
    expect(1, f"{last.address} is not connected (member_down", [first], "upgrade", "finish")
    replace(c, [last], versions["old"])  # A refused `upgrade finish` must not prevent a rollback.
    replace(c, [last], versions["new"])
    assert formats_of(c.nodes) == {OLD_FORMAT}
    expect(0, "Saved", c.nodes, "backup", "/dev/null")


def check_finished(c, versions):
    wait_for(lambda: all(map(is_connected, c.nodes)), 10, "the connections of all members")
    assert long_key_errors(c.nodes[0]) == {"not_enabled"}
    with Watch(
        c.nodes[0], f"key={SHORT_KEY}"
    ) as watch:  # must not see the longer keys that begin with its key
        expect(0, "The upgrade is finished", c.nodes, "upgrade", "finish")
        wait_for(lambda: long_key_errors(c.nodes[0]) == {None}, 10, "long keys to be accepted")
        assert (
            c.nodes[0].put(SHORT_KEY, "1").status == 201 and watch.events()[0]["key"] == SHORT_KEY
        )
    expect(0, '"changed": false', c.nodes[1:], "-o", "json", "upgrade", "finish")
    wait_for(lambda: formats_of(c.nodes) == {NEW_FORMAT}, 10, "the mark in every group")
    assert "upgrade" not in status_text(c.nodes)
    responses = [
        increment(node, "session", "s", sequence) for node, sequence in zip(c.nodes, (1, 2, 2))
    ]
    assert [response.json().get("value") for response in responses] == [1, 2, 2], responses
    assert increment(c.nodes[0], "session", "s", 1).json()["error"]["code"] == "stale_sequence"
    check_equal_increments(c.nodes, "finished")
    check_attempts(c.nodes[0])
    for node, how in zip(c.nodes, (signal.SIGTERM, signal.SIGKILL)):
        node.kill(how)
        node.program = versions["old"]
        assert node.start().wait() == 3, node.log_text()[-1000:]
        node.program = versions["new"]
        node.start()
        c.wait_ready()
    check_old_record(c.nodes[1])
    joiner = c.add(c.nodes[0])
    joiner.program = versions["old"]
    c.drop(joiner.start())
    wait_for(
        lambda: "event=member_refused" in c.nodes[0].log_text(),
        10,
        "the refusal of an old node",
        joiner,
    )
    assert len(c.nodes[0].members()[0]) == len(c.nodes)


def check_restore(path, is_sharded):
    with Cluster(
        1, ["--await-restore", *(["--shards", "1"] if is_sharded else [])], start=False
    ) as c:
        node = c.nodes[0].start()
        wait_for(
            lambda: "restor" in status_text(c.nodes), 30, "a node that waits for a restore", node
        )
        expect(0, '{"key":"old","value":"3"', c.nodes, "export", "--backup", path)
        expect(0, "Restored 2 keys.", c.nodes, "restore", path)
        assert (node.get("once").body, node.get("old").body) == (b"1", b"3")
        assert increment(node, "once", "s", 1).json()["value"] == 2


def roll(c, versions, rounds):
    """Upgrades the cluster, and rolls it back and upgrades it again in each round. Returns the number of leader
    changes while the versions were mixed."""
    steps = steps_of(c)
    replace(c, steps[0], versions["new"])
    changes = check_mixed(c, steps[0])
    for step in steps[1:]:
        replace(c, step, versions["new"])
    for number in range(rounds):
        for name in ("old", "new"):
            for step in steps if number % 2 == 0 else reversed(steps):
                replace(c, step, versions[name])
    return changes


def upgrade(kind, old, rounds):
    versions = {"old": os.path.join(old, "trilithd"), "new": cluster.program("trilithd")}
    count, options = KINDS[kind]
    # A long election timeout keeps a busy machine from causing leader changes.
    with Cluster(count, [*options, "--election-timeout", "1s"], start=False) as c:
        for node in c.nodes:
            node.program = versions["old"]
            node.start()
        c.wait_ready()
        assert increment(c.nodes[0], "once", "before-the-upgrade").status == 200
        check_equal_increments(c.nodes, "old")
        backup = os.path.join(c.dir, "old.backup")
        run(os.path.join(old, "trilith"), "-e", c.view, "backup", backup)
        writers = [Writer(list(c.nodes), number, number == 0) for number in range(3)]
        for writer in writers:
            writer.start()
        try:
            changes = roll(c, versions, rounds)
        finally:
            for writer in writers:
                writer.stop.set()
        for writer in writers:
            writer.join()
        check_unfinished(c, versions)
        check_finished(c, versions)
        wait_equal(c)
        for node in c.nodes:
            refusals = set(
                re.findall(r"event=peer_connection_refused .*reason=(\S+)", node.log_text())
            )
            assert refusals <= {"no_cluster_here_yet", "silent"}, (node.address, refusals)
            for writer in writers:
                writer.check(node)
        check_restore(backup, kind == "sharded")
    slowest = max(writer.slowest for writer in writers)
    print(
        f"upgrade: {kind}: {sum(writer.count for writer in writers)} writes, none lost or repeated, the slowest in "
        f"{slowest:.2f} s; {changes} leader changes in {MIXED_S} s with mixed versions",
        flush=True,
    )
    at_most(f"rolling upgrade, {kind}: slowest write", slowest, OUTAGE_S, " s")


def upgrade_tokens(old):
    with Cluster(2, secured=True, start=False) as c:
        first, second = c.nodes
        root = ("--secret-file", c.keys.secret_file)

        def statuses(*tokens):
            return {
                ask(node, bearer(token), "GET", "/v1/status").status
                for node in c.nodes
                for token in tokens
            }

        for node in c.nodes:
            node.program = os.path.join(old, "trilithd")
            node.start()
        c.wait_ready()
        by_old = add_token(first, "old")
        replace(c, [first], cluster.program("trilithd"))
        by_new = add_token(first, "new")
        assert statuses(by_old, by_new) == {200}
        replace(c, [second], cluster.program("trilithd"))
        wait_for(lambda: all(map(is_connected, c.nodes)), 10, "the connections of all members")
        expect(0, "The upgrade is finished", c.nodes, *root, "upgrade", "finish")
        rotated = expect(
            0, "", [second], *root, "token", "rotate", "old", "--overlap", "1h", "--expires", "2h"
        ).strip()
        wait_for(lambda: statuses(by_old, by_new, rotated) == {200}, 10, "all texts to be valid")
    print("upgrade: tokens: ok", flush=True)


def upgrade_schedules(old):
    def back_up(node, message, age):
        for words in (
            ("claim", "a", "--interval", "1h"),
            ("record", f"/near/{age}", "--bytes", "1", "--duration", age),
            ("release", "a"),
        ):
            expect(0, message, [node], "schedule", *words, "--name", "near")

    def listed(node):
        return [
            (each["name"], each["overdue"])
            for each in node.request("GET", "/v1/cluster").json()["backups"]
        ]

    with Cluster(2, start=False) as c:
        first, second = c.nodes
        for node in c.nodes:
            node.program = os.path.join(old, "trilithd")
            node.start()
        c.wait_ready()
        back_up(first, "until the node is upgraded", "9d")
        expect(0, "in /near/9d", [first], "status")
        expect(
            1, "no log archive", [first], "schedule", "claim", "a", "--archive", "--name", "near"
        )
        expect(3, "no log archive", [first], "schedule", "archived", "1", "--name", "near")
        replace(c, [first], cluster.program("trilithd"))
        wait_for(lambda: listed(first) == [("", True)], 10, "the old record")
        back_up(first, "", "1s")
        back_up(second, "until the node is upgraded", "8d")
        replace(c, [second], cluster.program("trilithd"))
        wait_for(
            lambda: listed(first) == listed(second) == [("near", False)],
            10,
            "the name to replace the old record",
        )
        wait_equal(c)
    print("upgrade: schedules: ok", flush=True)


def inspect(node):
    return json.loads(expect(0, "", [node], "-o", "json", "inspect", node.dir))


def kill_before_flush(c):
    """Forms a cluster of one node, writes a key, and kills the node before its first flush. On a busy machine the
    flush, due after five seconds, may come first; the function then empties the directory and returns False.
    """
    node = c.nodes[0].start()
    c.wait_ready()
    assert node.put("logged", "1").status == 201
    node.kill()
    is_flushed = any(group["table"]["index"] > 0 for group in inspect(node)["groups"])
    if is_flushed:
        node.empty()
    return not is_flushed


def upgrade_directories(old):
    """Checks that the new version opens data directories in which the old version had not yet recorded a format
    version, in the identity file or the tables."""
    with Cluster(1, start=False) as c:
        first = c.nodes[0]
        first.program = os.path.join(old, "trilithd")
        wait_for(lambda: kill_before_flush(c), 60, "a kill before the first flush")
        joiner = c.add(first)
        joiner.program = first.program
        joiner.start()
        wait_for(
            lambda: joiner.address in status_text([joiner]), 30, "a node that waits to join", joiner
        )
        joiner.kill()
        assert [inspect(node)["format"] for node in c.nodes] == [OLD_FORMAT, 0]
        for node in c.nodes:
            node.program = cluster.program("trilithd")
            node.start()
        c.wait_ready()
        c.wait_members(c.nodes)
        wait_equal(c)
        assert joiner.get("logged").body == b"1" and formats_of(c.nodes) == {OLD_FORMAT}
    print("upgrade: directories: ok", flush=True)


def main():
    parts = {
        "tokens": upgrade_tokens,
        "directories": upgrade_directories,
        "schedules": upgrade_schedules,
    }
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--old", help="directory of the old trilithd and trilith")
    parser.add_argument("--revision", default=REVISION)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--only", choices=[*KINDS, *parts])
    parser.add_argument(
        "--build-only", action="store_true", help="build the old version, and start no node"
    )
    args = parser.parse_args()
    old = args.old or build_old(args.revision)
    if args.build_only:
        return
    with ThreadPoolExecutor() as pool:
        list(
            pool.map(
                lambda kind: upgrade(kind, old, args.rounds) if kind in KINDS else parts[kind](old),
                [args.only] if args.only else [*KINDS, *parts],
            )
        )


if __name__ == "__main__":
    main()
