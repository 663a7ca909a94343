"""Tests membership changes: from three nodes to five and back under load, and refused changes."""

import json
import os
import random
import shutil
import subprocess
import threading
import time

import pytest

from lib.cluster import program, wait_for
from lib.linear import Load
from lib.membership import trilith, wait_for_writes, waits_for
from lib.server_process import EXIT_DIR

pytestmark = pytest.mark.slow


class Settings:
    rounds = 1  # how often nodes are added and removed
    kills = True  # whether a node is killed every two seconds meanwhile


class Killer(threading.Thread):
    """A thread that kills a random node with SIGKILL every two seconds, and restarts it at once."""

    def __init__(self, cluster, seed):
        super().__init__(daemon=True)
        self.cluster, self.random = cluster, random.Random(seed)
        self.stop_now, self.lock, self.kills = threading.Event(), threading.Lock(), 0

    def run(self):
        while not self.stop_now.wait(2):
            with self.lock:
                node = self.random.choice([n for n in self.cluster.nodes if n.running])
                node.kill()
                node.start()
                self.kills += 1

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop_now.set()
        self.join(30)


class NoKiller:
    """A substitute for the Killer thread that kills no nodes, for `--set kills=no`."""

    lock, kills = threading.Lock(), 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass


def change(cluster, method, path, body=None, timeout=60):
    """Requests a membership change, retrying on all nodes until the outcome is known, because the
    leader may change."""
    response = []

    def asked():
        for node in cluster.nodes:
            try:
                response[:] = [
                    node.request(method, "/v1/cluster/members" + path, body=body, repeats=False)
                ]
            except OSError:
                continue
            if response[0].status not in (429, 503, 504):
                return True
        return False

    wait_for(asked, timeout, f"{method} {path}")
    return response[0]


def remove(cluster, node, killer):
    with killer.lock:
        response = change(cluster, "DELETE", "/" + node.address)
        # 404 means that an earlier attempt removed the node but its response was lost.
        assert response.status in (200, 202, 404)
    rest = [n for n in cluster.nodes if n is not node]
    with killer.lock:
        cluster.drop(node)
    cluster.wait_members(rest)
    node.wait_exit(EXIT_DIR, timeout=90)
    node.start()  # A removed node must exit again when it is restarted.
    node.wait_exit(EXIT_DIR)
    assert "was removed from its cluster" in node.log_text()


def grow_and_shrink(cluster, killer, chance):
    """Grows the cluster from three members to five, reusing a removed node if possible, and then
    removes the leader and another member."""
    for number in range(2):
        with killer.lock:
            join = chance.choice(cluster.nodes)
            if number == 0 and cluster.removed:
                cluster.add_again(chance.choice(cluster.removed), join).start()
            else:
                cluster.add(join).start()
        cluster.wait_members(cluster.nodes)
    leader = None
    while leader is None:
        try:
            leader = cluster.leader()
        except AssertionError:
            pass  # There may be no leader, because another thread keeps killing random nodes.
    remove(cluster, leader, killer)
    remove(cluster, chance.choice(cluster.nodes), killer)


@pytest.mark.tier(3)
def test_growing_and_shrinking_loses_no_write(cluster, settings, seed):
    chance, rounds = random.Random(seed), settings.rounds
    with Load(cluster, seed=seed) as load:
        founders, started = list(cluster.nodes), time.monotonic()
        with Killer(cluster, seed) if settings.kills else NoKiller() as killer:
            for number in range(rounds):
                wait_for_writes(load)
                grow_and_shrink(cluster, killer, chance)
                wrong = [w for c in load.clients for w in c.wrong]
                assert not wrong, f"round {number}:\n" + "\n".join(wrong[:20])
        seconds = time.monotonic() - started
        cluster.wait_ready()
        cluster.wait_members(cluster.nodes)
        load.stop()
        load.check()
        index = cluster.wait_equal()
        operations = sum(c.operations for c in load.clients)
        print(
            f"members: 3 -> 5 -> 3 {rounds} times in {seconds:.1f} s, {killer.kills} kills, "
            f"{sum(n in cluster.nodes for n in founders)} founders left, no change under way; "
            f"{operations} operations, {load.acked} writes acknowledged, none lost; equal digests "
            f"at index {index[0]}; {load.judged()}"
        )


def test_a_refused_change_has_a_reason(cluster):
    a, b, c = cluster.nodes
    code, out, _ = trilith(cluster, "-o", "table", "members", "list")
    assert code == 0 and out.count("voter") == 3, out
    r = change(cluster, "POST", "", json.dumps({"address": "127.0.0.1:9"}))
    assert r.status == 409 and r.json()["error"]["code"] == "node_unreachable"
    r = change(cluster, "POST", "", json.dumps({"address": a.address}))
    assert r.status == 200 and r.json()["changed"] is False
    for path, body in (("", "{}"), ("", '{"address": "x"}'), ("?dry_run=x", "{}")):
        assert change(cluster, "POST", path, body).status == 400
    code, out, _ = trilith(cluster, "--dry-run", "-o", "table", "members", "remove", c.address)
    assert code == 0 and "Can lose 1 now, 0 afterwards" in out, out
    c.kill()
    cluster.leader()
    r = change(cluster, "DELETE", f"/{b.address}")
    assert r.status == 409 and r.json()["error"]["code"] == "would_lose_quorum"
    code, _, err = trilith(cluster, "members", "remove", b.address)
    assert code == 1 and "would_lose_quorum" in err, err
    r = change(cluster, "DELETE", f"/{b.address}?dry_run=1")
    assert r.status == 200 and r.json()["refused"] == "would_lose_quorum"
    assert r.json()["can_lose_after"] == -1, r
    code, out, _ = trilith(cluster, "-o", "table", "members", "remove", c.address)
    assert code == 0 and "may be turned off" in out, out
    cluster.wait_members([a, b])
    r = change(cluster, "DELETE", f"/{c.address}")
    assert r.status == 404 and r.json()["error"]["code"] == "unknown_member"
    c.start()
    c.wait_exit(EXIT_DIR)
    # With only two voters, there is no quorum to replace an emptied node. The node must report this
    # and must not form a new cluster.
    b.kill()
    b.empty()
    b.start()
    wait_for(
        lambda: "two voters" in waits_for(b),
        20,
        "the emptied node to report that it is one of two voters",
    )


def test_an_old_copy_of_a_directory_is_refused(cluster):
    """Checks that a node restored from an old copy of its directory is refused, and is accepted as
    a new member once emptied."""
    node = cluster.followers()[0]
    rest = [n for n in cluster.nodes if n is not node]
    node.kill()
    shutil.copytree(node.dir, node.dir + ".copy")
    node.start()
    cluster.wait_ready()
    for number in range(50):
        assert rest[0].put(f"new/{number}", "1").status == 201
    cluster.wait_equal()
    node.kill()
    node.empty()
    os.rename(node.dir + ".copy", node.dir)
    node.start()
    node.wait_exit(EXIT_DIR)
    assert "an old copy" in node.log_text()
    node.empty()
    node.start()
    cluster.wait_members(cluster.nodes)
    cluster.wait_equal()


def test_the_clone_of_a_running_node_is_refused(cluster):
    """Checks that the clone of a running node exits, and that the original remains a member and can
    restart."""
    cluster.wait_equal()
    # Clone the node with the lowest store id: it initiates all its peer connections, so its clone
    # contacts both other members.
    original, *rest = sorted(
        cluster.nodes, key=lambda n: n.request("GET", "/v1/status").json()["store_id"]
    )
    (clone,) = cluster.make_nodes(1)
    cluster.removed.append(clone)
    original.pause()
    shutil.copytree(original.dir, clone.dir)
    original.resume()
    cluster.wait_ready()
    listen, clone.address = clone.address, original.address
    clone.start(["--listen", listen, "--peer-listen", f"{clone.host}:{clone.port + 10000}"])
    clone.wait_exit(EXIT_DIR)
    assert "the data directory is a clone" in clone.log_text()
    for node in rest:
        assert "reason=second_process_of_store" in node.log_text()
        assert "old_copy_refused" not in node.log_text()
    assert original.put("before", "1").status == 201
    original.kill()
    original.start()
    cluster.wait_ready()
    assert original.put("after", "1").status == 201
    cluster.wait_equal()


def test_inspect_finds_the_cluster_id_after_a_compaction(new_cluster):
    """Checks that `trilith inspect` reports the cluster id of a stopped node, even after the start
    of its log was deleted."""
    cluster = new_cluster(3, options=["--log-retain", "0"])
    a = cluster.nodes[0]
    identity = a.request("GET", "/v1/cluster").json()["cluster_id"]
    node = cluster.add(join=a).start()
    cluster.wait_members(cluster.nodes)
    fill = [program("trilith-bench"), "--targets", a.address, "--fill", "--keys", "5000"]
    # Fill the Raft log, because a log of only a few pages is never compacted.
    subprocess.check_output(fill)
    wait_for(
        lambda: a.request("GET", "/v1/status").json()["groups"][0]["flushed"] > 2, 30, "a flush"
    )
    # Remove a member to append entries to the metadata log, which triggers that log's compaction.
    remove(cluster, node, NoKiller())
    wait_for(
        lambda: a.request("GET", "/v1/log?group=0").json()["first"] > 2,
        30,
        "the genesis to be deleted from the log",
    )
    a.kill()
    code, out, err = trilith(cluster, "-o", "json", "inspect", a.dir)
    report = json.loads(out)
    assert code == 0 and report["ok"] and report["groups"][0]["first"] > 2, (out, err)
    assert report["cluster_id"] == identity
