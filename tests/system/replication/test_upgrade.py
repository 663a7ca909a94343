"""Tests upgrades from the previous version and their rollback, with the programs of both versions.

The old programs are built from a revision of this repository, in a directory that is kept for the
next run.
"""

import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote, unquote

import pytest

from lib.backup_site import finish
from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.limits import at_most
from lib.log_archive import Archiver, new_site, until
from lib.old_version import (
    OLD_FORMAT,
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
from lib.server_process import EXIT_DIR
from lib.transactions import keys_on_two_nodes, tablet_of, wait_without_attempts
from lib.upgrade_writer import Writer, increment
from lib.version_rules import keep_versions

pytestmark = [pytest.mark.needs("history"), pytest.mark.slow]

NEW_FORMAT = OLD_FORMAT + 1
# The requests that need NEW_FORMAT, as (method, path, body). They must be safe to repeat.
NEW_REQUESTS = [
    ("POST", "/v1/cluster/read-only", '{"read_only":false}'),
    ("POST", "/v1/kv/new-lock?op=lock&ttl=600&holder=0123456789abcdef", ""),
]
# A cluster of the previous version may still use the format of this commit.
FORMAT_8_REVISION = "8df92db6"
KINDS = {"single": (3, []), "sharded": (6, ["--shards", "2"])}
OUTAGE_S = 5  # the longest time that a write may take while nodes are restarted
# The seconds for which old and new versions run together. This exceeds the 10 s after which a
# restarted node leads again.
MIXED_S = 16
# The limit of leader changes per group while versions are mixed. One change is expected, whereas
# nodes that disagree about the preferred leader cause about two per second.
LEADER_CHANGES_MAX = 3


class Settings:
    old = ""  # a directory with the old programs, which are then not built
    revision = REVISION  # the revision from which they are built otherwise
    rounds = 1  # the number of rollbacks


@pytest.fixture(scope="module")
def old(settings):
    """The directory with the old programs."""
    return os.path.abspath(settings.old or build_old(settings.revision))


@pytest.fixture(scope="module")
def format_8():
    """The directory with the programs that form a cluster in format 8."""
    return os.path.abspath(build_old(FORMAT_8_REVISION))


def start_old(c, old):
    for node in c.nodes:
        node.program = os.path.join(old, "trilithd")
        node.start()
    c.wait_ready()


# ---- checks of the clients' writes ----


def status_text(nodes):
    return run_trilith(nodes, "status", text=True).stdout


def check_equal_increments(nodes, key):
    """Sends three identical increments from one `trilith shell`, and checks that none is mistaken
    for a retry."""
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


def check_kept_expiry(new, old):
    """Checks that a new node can keep the expiry of keys in many tablets, some of which old nodes
    lead."""
    for key in map("kept/{}".format, range(16)):
        assert old.put(f"{key}?ttl=600", "old").status == 201
        assert new.put(f"{key}?keep_expiry=1", "new", {"Idempotency-Key": key}).status == 200
        read = old.get(key)
        assert read.body == b"new" and "Trilith-TTL" in read.headers


def check_mixed(c, upgraded):
    """Checks a cluster in which only some nodes are upgraded, and returns the number of leader
    changes within MIXED_S seconds."""
    end, before = time.monotonic() + MIXED_S, terms_of(c.nodes)
    new, old = upgraded[0], next(node for node in c.nodes if node not in upgraded)
    for node in (new, old):
        assert increment(node, "mixed", "mixed", 1).json()["value"] == 1
        assert increment(node, "mixed", "mixed", 1, 2).json()["error"]["code"] == "session_copied"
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

    members = new.request("GET", "/v1/cluster").json()["members"]
    assert {member["address"]: member["format_version"] for member in members} == {
        node.address: NEW_FORMAT if node in upgraded else OLD_FORMAT for node in c.nodes
    }
    check_new_requests_refused(new)
    assert new.request("GET", "/v1/versions").json()["items"] == []
    check_kept_expiry(new, old)
    expect(0, f"already uses formats {OLD_FORMAT}", [old], "upgrade", "finish")
    expect(1, "runs an older one (old_version", [new], "upgrade", "finish")

    time.sleep(max(0, end - time.monotonic()))
    changes = {group: term - before[group] for group, term in terms_of(c.nodes).items()}
    assert (
        max(changes.values()) <= LEADER_CHANGES_MAX
    ), f"leader changes of each group while versions are mixed: {changes}"
    return sum(changes.values())


def check_attempts(node):
    """Checks that the node takes a checkpoint, and executes a transaction whose keys are in
    different tablets."""
    txn = json.dumps({"then": [{"op": "put", "key": key, "value": "1"} for key in ("a", "stone")]})
    expect(0, "", [node], "checkpoint")
    expect(0, "", [node], "txn", txn)


def check_new_requests_refused(node):
    for request in NEW_REQUESTS:
        response = node.request(*request, repeats=False)
        assert response.status == 503 and response.json()["error"]["code"] == "not_enabled", request


def check_unfinished(c, versions):
    """Checks that `upgrade finish` is refused while a member is down, and that a rollback remains
    possible."""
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


def delete_large_values(node):
    """Returns the status of an atomic deletion that needs format 10."""
    for i in range(14):
        assert node.put(f"large-deletion/{i}", bytes(1_000_000), timeout=30).status < 300
    return node.request("DELETE", "/v1/kv?prefix=large-deletion/&atomic=1", timeout=30).status


def check_finished(c, versions):
    wait_for(lambda: all(map(is_connected, c.nodes)), 10, "the connections of all members")
    check_new_requests_refused(c.nodes[0])
    is_sharded = "--shards" in c.options
    assert is_sharded or delete_large_values(c.nodes[0]) == 413
    expect(0, "The upgrade is finished", c.nodes, "upgrade", "finish")
    expect(0, '"changed": false', c.nodes[1:], "-o", "json", "upgrade", "finish")
    wait_for(lambda: formats_of(c.nodes) == {NEW_FORMAT}, 10, "the mark in every group")
    assert "upgrade" not in status_text(c.nodes)
    assert is_sharded or delete_large_values(c.nodes[0]) == 200

    for request in NEW_REQUESTS:
        assert all(node.request(*request).status < 300 for node in c.nodes), request
    responses = [
        increment(node, "session", "s", sequence) for node, sequence in zip(c.nodes, (1, 2, 2))
    ]
    assert [response.json().get("value") for response in responses] == [1, 2, 2], responses
    assert increment(c.nodes[0], "session", "s", 1).json()["error"]["code"] == "stale_sequence"
    assert increment(c.nodes[0], "session", "s", 2, 2).json()["error"]["code"] == "session_copied"
    check_equal_increments(c.nodes, "finished")
    check_attempts(c.nodes[0])

    # The old version can neither open a data directory nor join.
    for node, how in zip(c.nodes, (signal.SIGTERM, signal.SIGKILL)):
        node.kill(how)
        node.program = versions["old"]
        node.start().wait_exit(EXIT_DIR)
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
        expect(0, '{"key":"old","value":"3"', c.nodes, "export", path, "-")
        expect(0, "Restored 2 keys.", c.nodes, "restore", path)
        assert (node.get("once").body, node.get("old").body) == (b"1", b"3")
        assert increment(node, "once", "s", 1).json()["value"] == 2


def roll(c, versions, rounds):
    """Upgrades the cluster, and rolls it back and upgrades it again in each round. Returns the
    number of leader changes while the versions were mixed."""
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


@pytest.mark.tier(3)
@pytest.mark.sample("single")
@pytest.mark.parametrize("kind", KINDS)
def test_rolling_upgrade_and_rollback_under_load(kind, old, settings, new_cluster):
    """Clients send increments with safe retries, and values of 1 MiB. Every increment must count
    once, and leaders must not be passed back and forth while the versions are mixed."""
    versions = {"old": os.path.join(old, "trilithd"), "new": program("trilithd")}
    count, options = KINDS[kind]
    # A long election timeout keeps a busy machine from causing leader changes.
    c = new_cluster(count, [*options, "--election-timeout", "1s"], start=False)
    start_old(c, old)
    assert increment(c.nodes[0], "once", "before-the-upgrade").status == 200
    check_equal_increments(c.nodes, "old")
    backup = os.path.join(c.dir, "old.backup")
    run(os.path.join(old, "trilith"), "-e", c.view, "backup", backup)

    writers = [Writer(list(c.nodes), number, number == 0) for number in range(3)]
    for writer in writers:
        writer.start()
    try:
        changes = roll(c, versions, settings.rounds)
    finally:
        for writer in writers:
            writer.stop.set()
    for writer in writers:
        writer.join()

    check_unfinished(c, versions)
    check_finished(c, versions)
    wait_equal(c)
    for node in c.nodes:
        refusals = set(re.findall(r"event=peer_connection_refused .*reason=(\S+)", node.log_text()))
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


def test_tokens_work_with_both_versions(old, new_cluster):
    c = new_cluster(2, secured=True, start=False)
    first, second = c.nodes
    root = ("--secret-file", c.keys.secret_file)

    def statuses(*tokens):
        return {
            ask(node, bearer(token), "GET", "/v1/status").status
            for node in c.nodes
            for token in tokens
        }

    start_old(c, old)
    by_old = add_token(first, "old")
    replace(c, [first], program("trilithd"))
    by_new = add_token(first, "new")
    assert statuses(by_old, by_new) == {200}
    expect(0, "too old to know", [second], *root, "token", "list")
    assert first.request("GET", "/v1/tokens?uses=1").json()["uses"]["missing"] == [second.address]
    assert "invalid_inquiry" not in second.log_text()

    expect(1, "is too old", [second], *root, "token", "set", "old", "--read", "k")
    for words, status in ((["--read", "k"], 404), (["--replace"], 403)):
        expect(0, "", [first], *root, "token", "set", "old", *words)
        for node in c.nodes:
            assert ask(node, bearer(by_old), "GET", "/v1/kv/k").status == status

    replace(c, [second], program("trilithd"))
    wait_for(lambda: all(map(is_connected, c.nodes)), 10, "the connections of all members")
    expect(0, "The upgrade is finished", c.nodes, *root, "upgrade", "finish")
    rotated = expect(
        0, "", [second], *root, "token", "rotate", "old", "--overlap", "1h", "--expires", "2h"
    ).strip()
    wait_for(lambda: statuses(by_old, by_new, rotated) == {200}, 10, "all texts to be valid")

    assert second.put("key", "value", bearer(add_token(first, "writer", write=["k"]))).status == 201
    blocks = second.request("GET", "/v1/log?limit=1").json()["blocks"]
    assert blocks[0]["operation"]["author"] == "writer"
    head, line = expect(
        0, "", [second], *root, "-o", "table", "log", "show", "--limit", "1"
    ).splitlines()
    assert line[head.index("AUTHOR") :].startswith("writer ")


def append_row(node, key, row):
    """Appends JSON to a key, with the row as the idempotency key."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": row}
    return node.request("POST", f"/v1/kv/{key}?op=append", row, headers)


def finish_upgrade(nodes):
    wait_for(lambda: all(map(is_connected, nodes)), 10, "the connections of all members")
    expect(0, "The upgrade is finished", nodes, "upgrade", "finish")


def test_versions_and_purges_span_the_mark(old, new_cluster):
    c = new_cluster(3, start=False)
    start_old(c, old)
    node = c.nodes[0]
    keep_versions(node, "cfg/", 20)
    secret = node.put("cfg/a", "secret").revision

    def count_versions_after_equal_puts():
        for each in c.nodes:
            assert each.put("cfg/a", "same").status == 200
        return len(expect(0, "", c.nodes, "-o", "json", "history", "cfg/a").splitlines())

    replace(c, [node], program("trilithd"))
    assert count_versions_after_equal_puts() == 4
    expect(1, "upgrade finish", [node], "versions", "purge", "cfg/a")
    wait_equal(c)

    replace(c, c.nodes[1:], program("trilithd"))
    finish_upgrade(c.nodes)
    assert count_versions_after_equal_puts() == 4
    expect(3, "hidden now", [node], "versions", "purge", "cfg/a")

    # The replay of the log must give each entry its original effect.
    for each in c.nodes:
        each.kill()
    c.wait_ready([each.start() for each in c.nodes])
    assert count_versions_after_equal_puts() == 4
    assert node.get(f"cfg/a?at={secret}").status == 410

    # The old command line takes the newest revision of the list for that of the key.
    assert node.put("cfg/a", "bad").status == node.put("cfg/a", "bad").status == 200
    old_words = os.path.join(old, "trilith"), "-e", c.view
    shown = subprocess.run([*old_words, "-o", "table", "history", "cfg/a"], capture_output=True)
    run(
        *old_words,
        *re.search("undo the last change: trilith (.*)", shown.stderr.decode())[1].split(),
    )
    assert node.get("cfg/a").body == b"same"


@pytest.mark.tier(3)
def test_a_retry_spans_the_mark(format_8, new_cluster):
    """The retries have a format, unlike the first attempts, and would have another effect."""
    c = new_cluster(1, start=False)
    [node] = c.nodes
    start_old(c, format_8)
    first = {"old": append_row(node, "old", "[1]")}
    replace(c, [node], program("trilithd"))
    first["mixed"] = append_row(node, "mixed", "[2]")
    finish_upgrade(c.nodes)

    for key, row in ("old", "[1]"), ("mixed", "[2]"):
        again = append_row(node, key, row)
        assert (again.status, again.body) == (201, first[key].body)
        assert again.headers["Trilith-Replayed"] == "true"
    assert append_row(node, "new", "[3]").status == 201

    # The replay of the log must give each entry its original effect.
    node.kill()
    c.wait_ready([node.start()])
    assert [node.get(key).body for key in ("old", "mixed", "new")] == [b"[1]", b"[2]", b"[[3]]"]


@pytest.mark.tier(3)
def test_an_intent_spans_the_mark(format_8, new_cluster):
    """A part that was prepared before the mark is executed by the old rules."""
    options = ["--shards", "2", "--enable-fault-injection", "--election-timeout", "1s"]
    c = new_cluster(6, options, start=False)
    start_old(c, format_8)
    replace(c, c.nodes, program("trilithd"))
    c.wait_preferred_leaders()
    (key, participant), (home_key, home) = keys_on_two_nodes(c)
    tablet = tablet_of(participant, key)
    shards = participant.request("GET", "/v1/cluster").json()["shards"]
    [members] = [shard["members"] for shard in shards if home.address in shard["members"]]
    followers = [node for node in c.nodes if node.address in members and node is not home]
    expect(0, "", c.nodes, "leader", "transfer", "--group", "0", participant.address)

    def transact(name, *keys):
        append = {"op": "append", "value": "[1]", "content_type": "application/json"}
        body = json.dumps({"then": [{**append, "key": each} for each in keys]})
        return participant.request("POST", "/v1/txn", body, {"Idempotency-Key": name}, timeout=60)

    def tablet_state():
        [group] = [group for group in groups_of(participant) if group["group"] == tablet]
        return group["intents"], group["format_version"]

    def delay_followers(ms):
        for node in followers:
            assert (
                node.request("POST", "/v1/faults/slow-disk", json.dumps({"ms": ms})).status == 200
            )

    # The home cannot commit its decision without these two nodes, but group 0 can commit the mark.
    delay_followers(4000)
    with ThreadPoolExecutor() as pool:
        pool.submit(transact, "before", key, home_key)
        wait_for(lambda: tablet_state() == (1, 8), 10, "the intent")
        finish_upgrade([participant])
        wait_for(lambda: tablet_state() == (1, NEW_FORMAT), 10, "the mark after the intent")
        delay_followers(0)
    wait_without_attempts(c)
    assert transact("before", key, home_key).headers["Trilith-Replayed"] == "true"
    assert participant.get(key).body == b"[1]"

    later = [quote(f"{{{each}}}later") for each in (key, home_key)]
    assert transact("after", *map(unquote, later)).status == 200
    assert [participant.get(each).body for each in later] == [b"[[1]]", b"[[1]]"]
    wait_equal(c)


def inspect(node):
    return json.loads(expect(0, "", [node], "-o", "json", "inspect", node.dir))


def kill_before_flush(c):
    """Forms a cluster of one node, writes a key, and kills the node before its first flush. On a
    busy machine the flush, due after five seconds, may come first; the function then empties the
    directory and returns False."""
    node = c.nodes[0].start()
    c.wait_ready()
    assert node.put("logged", "1").status == 201
    node.kill()
    is_flushed = any(group["table"]["index"] > 0 for group in inspect(node)["groups"])
    if is_flushed:
        node.empty()
    return not is_flushed


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=KINDS)
def test_directories_from_before_the_first_flush_open(options, old, new_cluster):
    """The old version has not yet recorded a format version in the tables of the first node, which
    therefore replays its logs from entry 1, nor in the identity file of the node that waits to
    join."""
    c = new_cluster(1, options, start=False)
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

    # The joiner starts last, because it gets no replica of a tablet that has no leader yet.
    for node in c.nodes:
        node.program = program("trilithd")
        c.wait_ready([node.start()])
    c.wait_members(c.nodes)
    wait_equal(c)
    assert joiner.get("logged").body == b"1" and formats_of(c.nodes) == {OLD_FORMAT}


def test_the_old_version_restores_the_backups_of_an_unfinished_upgrade(old, new_cluster, tmp_path):
    source = new_cluster(1, start=False)
    [node] = source.nodes
    start_old(source, old)
    replace(source, [node], program("trilithd"))
    assert increment(node, "n", "s", 1).json()["value"] == 1
    regular, survivor = str(tmp_path / "regular"), str(tmp_path / "survivor")
    expect(0, "Saved", [node], "backup", regular)
    node.kill()
    expect(0, "Saved", [node], "backup", "--dir", node.dir, survivor)

    for backup in (regular, survivor):
        target = new_cluster(1, start=False)
        start_old(target, old)
        run(os.path.join(old, "trilith"), "-e", target.view, "restore", backup)
        assert increment(target.nodes[0], "n", "s", 1).headers["Trilith-Replayed"] == "true"
        assert target.nodes[0].get("n").body == b"1"


def test_the_old_version_refuses_the_backups_of_a_finished_upgrade(old, new_cluster, tmp_path):
    [node] = new_cluster(1).nodes
    assert node.put("key", "value").status == 201
    regular, survivor = str(tmp_path / "regular"), str(tmp_path / "survivor")
    expect(0, "Saved", [node], "backup", regular)
    node.kill()
    expect(0, "Saved", [node], "backup", "--dir", node.dir, survivor)

    target = new_cluster(1, start=False)
    start_old(target, old)
    for source in (regular, survivor):
        for words in (["verify", source], ["export", source, "-"], ["restore", source]):
            command = [os.path.join(old, "trilith"), "-e", target.view, *words]
            done = subprocess.run(command, capture_output=True, text=True)
            assert done.returncode != 0 and "newer version" in done.stderr, done
    assert target.nodes[0].put("key", "other").status == 201


@pytest.mark.needs("zstd")
def test_each_version_continues_and_restores_the_archive_of_the_other(old):
    with new_site(server=os.path.join(old, "trilithd")) as site:
        new, site.programs = site.programs, old
        site.begin().stop()
        for number, programs in enumerate((new, old, new)):
            archiver = Archiver(site)
            site.write(f"key{number}")
            archiver.stop()

            site.programs = programs
            replace(site.cluster, [site.node], os.path.join(programs, "trilithd"))
            assert site.restored()[0] == site.rows()


@pytest.mark.tier(3)
@pytest.mark.needs("zstd")
def test_the_log_of_old_nodes_is_archived_and_replayed_across_the_mark(old):
    with new_site(server=os.path.join(old, "trilithd")) as site:
        site.begin()
        site.wait_recorded(site.write("old")[1])

        replace(site.cluster, [site.node], program("trilithd"))
        mixed_rows, mixed_time = site.write("mixed")
        assert b"is finished" in site.trilith("upgrade", "finish")
        wait_for(lambda: formats_of([site.node]) == {NEW_FORMAT}, 10, "the mark in every group")
        rows, _ = site.write("new")

        # The only backup has no keys, so all keys come from the segments.
        assert len(rows) == 3 and len(list(site.store.rglob("*.backup.*.manifest"))) == 1

        # The old version restores the points before the mark, and refuses those after it.
        site.programs = old
        assert site.restored(*until(mixed_time))[0] == mixed_rows
        assert not finish(site.start("backup", "--archive", "-"), 1, "newer version")
