"""Checks that a follower that was down for longer than the log is retained catches up by a
snapshot."""

import random
import re
import time

import pytest

from lib.bench import Load, fill
from lib.cluster import Cluster, wait_for
from lib.limits import at_least


class Settings:
    rows = 100_000  # the number of rows in the snapshot
    kills = 4  # the number of kills during a transfer
    rate = 1000  # the writes a second during a transfer, or 0 for as many as possible


@pytest.fixture(scope="module")
def cluster(settings):
    # Retain less log than the follower misses, so that it needs a snapshot.
    retain = max(settings.rows * 60, 4 << 20)
    with Cluster(3, options=["--log-retain", str(retain)]) as cluster:
        yield cluster


def status_of(node):
    return node.request("GET", "/v1/status").json()


def commit_of(node):
    return next(g["commit"] for g in status_of(node)["groups"] if g["group"] == 1)


def transfer_of(node):
    """Returns the status of the data group's snapshot that the node is sending or receiving, or
    None."""
    try:
        found = [t for t in status_of(node)["transfers"] if t["group"] == 1]
    except OSError:
        return None
    return found[0] if found else None


def speed(node, seconds):
    start, commit = time.monotonic(), commit_of(node)
    time.sleep(seconds)
    return (commit_of(node) - commit) / (time.monotonic() - start)


def p99_of(node):
    disk = status_of(node)["disk"]
    return disk["log_commit"]["p99_us"], disk["log_commit_during_flush"]["p99_us"]


def installs_of(node):
    try:
        return node.metrics().get("trilith_snapshots_installed_total", 0)
    except OSError:
        return 0


def compact_past(cluster, away, rows):
    """Kills the node `away`, and writes until the leader has deleted log entries that the node
    still needs."""
    away.kill()
    leader = cluster.leader()
    needed = commit_of(leader)
    fill(leader, rows)

    def is_compacted():
        leader.put("tick", str(time.monotonic()))
        return (
            next(g for g in status_of(leader)["groups"] if g["group"] == 1)["first"]
            > needed + rows / 4
        )

    wait_for(is_compacted, 30, "the log to be deleted")


@pytest.mark.tier(3)
def test_a_follower_catches_up_under_load(cluster, settings):
    """Also compares the write rate during the transfer with the rates before and after it."""
    away, rows = cluster.followers()[0], settings.rows
    compact_past(cluster, away, rows)
    leader = cluster.leader()
    with Load([leader], rows, settings.rate):
        time.sleep(2)
        before = speed(leader, 4)
        p99_before = p99_of(leader)
        away.start()
        transfer = []
        wait_for(
            lambda: transfer.append(transfer_of(away)) or transfer[-1],
            30,
            "a transfer to begin",
            away,
        )
        start, commit = time.monotonic(), commit_of(leader)
        bytes_count = transfer[-1]["bytes"]
        wait_for(lambda: installs_of(away) > 0, 600, "the snapshot to be installed", away)
        elapsed = time.monotonic() - start
        during = (commit_of(leader) - commit) / elapsed
        cluster.wait_ready([away], timeout=120)
        caught_up = time.monotonic() - start
        time.sleep(2)
        after = speed(leader, 4)
        p99 = p99_of(leader)
    digest = cluster.wait_equal(60)
    print(
        f"snapshot: {rows} rows, {bytes_count >> 20} MiB in {elapsed:.1f} s, ready after "
        f"{caught_up:.1f} s; writes/s before {before:.0f} (two nodes), during {during:.0f}, after "
        f"{after:.0f} (three); log commit p99 us (idle, flushing) before {p99_before}, "
        f"all in all {p99}; {digest[2]} rows, equal digests"
    )
    at_least(
        "writes/s during a snapshot, of those before and after",
        100 * during / min(before, after),
        70,
        " %",
    )


@pytest.mark.tier(3)
def test_a_transfer_survives_kills_of_receiver_and_sender(cluster, settings, seed):
    away, rows = cluster.followers()[0], settings.rows
    chance = random.Random(seed)
    compact_past(cluster, away, rows)
    away.start()
    killed = {"receiver": 0, "sender": 0}
    with Load([n for n in cluster.nodes if n is not away], rows, settings.rate):
        for i in range(settings.kills):
            leader = cluster.leader(30)
            least = chance.random() * 0.6

            def is_under_way():
                # If the snapshot transfer finished before a poll could observe it, force another
                # transfer.
                if installs_of(away) > 0:
                    compact_past(cluster, away, rows)
                    away.start()
                t = transfer_of(away)
                return t and t["stage"] == "receive" and t["bytes_done"] >= least * t["bytes"]

            wait_for(is_under_way, 60, f"transfer {i} to be under way", away)
            victim = away if i % 2 == 0 else leader
            killed["receiver" if victim is away else "sender"] += 1
            victim.kill()
            time.sleep(chance.random() * 0.5)
            victim.start()
        wait_for(lambda: installs_of(away) > 0, 600, "the snapshot to be installed", away)
    cluster.wait_ready(timeout=120)
    digest = cluster.wait_equal(60)
    resumes = sum(
        len(re.findall("event=snapshot_send_resume", n.log_text())) for n in cluster.nodes
    )
    begun = sum(len(re.findall("event=snapshot_send_begin", n.log_text())) for n in cluster.nodes)
    print(
        f"snapshot: arrived after {killed['receiver']} kills of the receiver and "
        f"{killed['sender']} of the sender; {begun} cut, {resumes} resumed; {digest[2]} rows, "
        "equal digests"
    )
    assert digest[2] >= rows
