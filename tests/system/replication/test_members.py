"""Tests membership changes on real processes: 3 -> 5 -> 3 nodes under load, emptied disks, and refused changes.

members.py [--no-kills] [--rounds N] [--seed S] [PART...]

  --no-kills  do not kill a node every two seconds while nodes are added and removed
  --rounds    how often nodes are added and removed
  PART        refused, old_copy, cloned, inspected, two_emptied, orders, emptied, come_and_go: all by default
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import threading
import time

from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.linear import Load

# The pause in seconds between a client's operations. It saves CPU time in the cases that mostly wait for a node's
# replacement.
PAUSE = 0.02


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
    """A substitute for the Killer thread that kills no nodes, for --no-kills."""

    lock, kills = threading.Lock(), 0

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass


def trilith(cluster, *args):
    r = run_trilith([n for n in cluster.nodes if n.running], *args, text=True)
    return r.returncode, r.stdout, r.stderr


def waits_for(node):
    try:
        return node.request("GET", "/v1/status", timeout=2).json().get("waits_for", "")
    except OSError:
        return ""


def store_of(node):
    return node.request("GET", "/v1/status").json()["store_id"]


def more_writes(load, count=50):
    before = load.acked
    wait_for(lambda: load.acked > before + count, 20, "writes")


def assert_waits(cluster, emptied):
    """Checks that nodes with emptied directories report which nodes they wait for, form no cluster, and accept no
    writes."""
    reasons = ", ".join(
        f"{n.address} (its cluster has no leader that could add this store)"
        if n.running
        else f"{n.address} (no reply)"
        for n in cluster.nodes
        if n not in emptied
    )
    for node in (n for n in emptied if n.running):
        wait_for(
            lambda: waits_for(node) == f"waiting for {reasons}",
            20,
            f"the node to wait for {reasons}",
            node,
        )
        r = node.request("GET", "/readyz")
        assert (r.status, r.body.decode()) == (503, f"not ready: waiting for {reasons}\n"), r
        seen = node.request("GET", "/v1/cluster").json()
        assert (seen["cluster_id"], seen["members"], seen["groups"]) == ("0" * 32, [], []), seen
        for r in (
            node.put("key", "1", repeats=False),
            *(node.get(path, repeats=False) for path in ("key", "key?consistency=local")),
        ):
            error = r.json()["error"]
            assert (r.status, error["code"], error["outcome"]) == (
                503,
                "starting",
                "not_executed",
            ), r
            assert int(r.headers["Retry-After"]) >= 1, r.headers


def change(cluster, method, path, body=None, timeout=60):
    """Requests a membership change, retrying on all nodes until the outcome is known, because the leader may change."""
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
        assert response.status in (200, 202, 404), response
    rest = [n for n in cluster.nodes if n is not node]
    with killer.lock:
        cluster.drop(node)
    cluster.wait_members(rest)
    wait_for(lambda: not node.running, 30, f"{node.address} to end")
    assert node.process.returncode == 3, node.process.returncode
    node.start()  # A removed node must exit again when it is restarted.
    assert node.wait(30) == 3, node.process.returncode
    assert "was removed from its cluster" in node.log_text()


def grow_and_shrink(cluster, killer):
    """Grows the cluster from three members to five, reusing a removed node if possible, and then removes the leader and
    another member."""
    for number in range(2):
        with killer.lock:
            join = random.choice(cluster.nodes)
            if number == 0 and cluster.removed:
                cluster.add_again(random.choice(cluster.removed), join).start()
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
    remove(cluster, random.choice(cluster.nodes), killer)


def come_and_go(kills, rounds, seed):
    with Cluster(3) as cluster, Load(cluster, seed=seed) as load:
        founders, started = list(cluster.nodes), time.monotonic()
        with Killer(cluster, seed) if kills else NoKiller() as killer:
            for number in range(rounds):
                more_writes(load)
                grow_and_shrink(cluster, killer)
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
            f"{operations} operations, {load.acked} writes acknowledged, none lost; equal digests at "
            f"index {index[0]}; {load.judged()}",
            flush=True,
        )


def emptied(seed):
    """Deletes the data directory of a leader or follower, stopped or running, under load, and checks that the node
    rejoins. A running node exits at its next commit, and the test restarts it."""
    with Cluster(3) as cluster, Load(cluster, seed=seed, pause=PAUSE) as load:
        for runs in (False, True):
            for leads in (True, False):
                more_writes(load)
                leader = cluster.leader()
                node = leader if leads else cluster.followers()[0]
                before = store_of(node)
                if runs:
                    # The node may record its failure in the directory before the deletion is complete.
                    shutil.rmtree(node.dir, ignore_errors=True)
                    assert node.wait(30) == 4, node.process.returncode
                    shutil.rmtree(node.dir, ignore_errors=True)
                    assert "was deleted while it was in use" in node.log_text()
                else:
                    node.kill()
                    node.empty()
                started = time.monotonic()
                node.start()
                cluster.wait_members(cluster.nodes)
                seated = time.monotonic() - started
                assert store_of(node) != before
                assert seated > 8, "the old store may come back for ten seconds"
                cluster.wait_ready()
                print(
                    f"members: {'running' if runs else 'stopped'} {'leader' if leads else 'follower'} "
                    f"emptied, has its seat again after {seated:.1f} s",
                    flush=True,
                )
        load.stop()
        load.check()
        cluster.wait_equal()
        print(f"members: {load.acked} writes acknowledged, none lost; {load.judged()}", flush=True)


def orders(seed):
    """Stops all nodes, empties one, and checks that no new cluster forms whether the empty node starts first, second or
    last. The first round empties the node that originally formed the cluster."""
    with Cluster(3) as cluster, Load(cluster, clients=4, seed=seed, pause=PAUSE) as load:
        identity = cluster.nodes[0].request("GET", "/v1/cluster").json()["cluster_id"]
        for place in range(3):
            more_writes(load)
            node = random.choice(cluster.nodes) if place > 0 else cluster.nodes[0]
            for each in cluster.nodes:
                each.process.kill()
            for each in cluster.nodes:
                each.wait()
            node.empty()
            order = [n for n in cluster.nodes if n is not node]
            random.shuffle(order)
            order.insert(place, node)
            for each in order[:2]:
                each.start()
                assert_waits(cluster, [node])
            if place == 2:
                cluster.wait_ready(order[:2])
            order[2].start()
            started = time.monotonic()
            cluster.wait_members(cluster.nodes)
            cluster.wait_ready()
            for each in cluster.nodes:
                assert each.request("GET", "/v1/cluster").json()["cluster_id"] == identity
            print(
                f"members: emptied and started {('first', 'second', 'last')[place]} of three, has its "
                f"seat again {time.monotonic() - started:.1f} s after the third started",
                flush=True,
            )
        load.stop()
        load.check()
        cluster.wait_equal()
        print(f"members: {load.acked} writes acknowledged, none lost; {load.judged()}", flush=True)


def refused():
    with Cluster(3) as cluster:
        a, b, c = cluster.nodes
        code, out, _ = trilith(cluster, "-o", "table", "members", "list")
        assert code == 0 and out.count("voter") == 3, out
        r = change(cluster, "POST", "", json.dumps({"address": "127.0.0.1:9"}))
        assert r.status == 409 and r.json()["error"]["code"] == "node_unreachable", r
        r = change(cluster, "POST", "", json.dumps({"address": a.address}))
        assert r.status == 200 and r.json()["changed"] is False, r
        for path, body in (("", "{}"), ("", '{"address": "x"}'), ("?dry_run=x", "{}")):
            assert change(cluster, "POST", path, body).status == 400
        code, out, _ = trilith(cluster, "--dry-run", "-o", "table", "members", "remove", c.address)
        assert code == 0 and "Can lose 1 now, 0 afterwards" in out, out
        c.kill()
        cluster.leader()
        r = change(cluster, "DELETE", f"/{b.address}")
        assert r.status == 409 and r.json()["error"]["code"] == "would_lose_quorum", r
        code, _, err = trilith(cluster, "members", "remove", b.address)
        assert code == 1 and "would_lose_quorum" in err, err
        r = change(cluster, "DELETE", f"/{b.address}?dry_run=1")
        assert r.status == 200 and r.json()["refused"] == "would_lose_quorum", r
        assert r.json()["can_lose_after"] == -1, r
        code, out, _ = trilith(cluster, "-o", "table", "members", "remove", c.address)
        assert code == 0 and "is being removed" in out, out
        cluster.wait_members([a, b])
        r = change(cluster, "DELETE", f"/{c.address}")
        assert r.status == 404 and r.json()["error"]["code"] == "unknown_member", r
        c.start()
        assert c.wait(30) == 3, c.process.returncode
        # With only two voters, there is no quorum to replace an emptied node. The node must report this and must not
        # form a new cluster.
        b.kill()
        b.empty()
        b.start()
        wait_for(
            lambda: "two voters" in waits_for(b),
            20,
            "the emptied node to report that it is one of two voters",
        )
        print("members: what is refused is refused with a reason")


def old_copy():
    """Checks that a node restored from an old copy of its directory is refused, and is accepted as a new member once
    emptied."""
    with Cluster(3) as cluster:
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
        assert node.wait(30) == 3, node.process.returncode
        assert "an old copy" in node.log_text()
        node.empty()
        node.start()
        cluster.wait_members(cluster.nodes)
        cluster.wait_equal()
        print("members: an old copy of a directory is refused")


def cloned():
    """Checks that the clone of a running node exits, and that the original remains a member and can restart."""
    with Cluster(3) as cluster:
        cluster.wait_equal()
        # Clone the node with the lowest store id: it initiates all its peer connections, so its clone contacts both
        # other members.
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
        assert clone.wait(30) == 3 and "the data directory is a clone" in clone.log_text()
        for node in rest:
            assert (
                "reason=second_process_of_store" in node.log_text()
                and "old_copy_refused" not in node.log_text()
            )
        assert original.put("before", "1").status == 201
        original.kill()
        original.start()
        cluster.wait_ready()
        assert original.put("after", "1").status == 201
        cluster.wait_equal()
        print("members: the clone of a running node is refused")


def local_rows(cluster, node):
    code, out, err = trilith(cluster, "-e", node.address, "export", "--consistency", "local", "-")
    assert code == 0, err
    return {row["key"]: row["value"] for row in map(json.loads, out.splitlines()[:-1])}


def tentative_rows(node):
    """Returns the keys and values of the puts in the node's log that the node does not know to be committed."""
    blocks = node.request("GET", "/v1/log?group=1").json()["blocks"]
    return {
        b["operation"]["key"]: b["operation"]["value"]
        for b in blocks
        if b["status"] == "tentative" and b["type"] == "command"
    }


def two_emptied(which):
    """Checks that two emptied nodes of three never form a new cluster, and that the third node's data can be read and
    moved to a new cluster."""
    rows = {f"kept/{number:03}": str(number) for number in range(150)}
    with Cluster(3) as cluster:
        for key, value in rows.items():
            assert cluster.nodes[0].put(key, value).status == 201
        cluster.wait_equal()
        wait_for(
            lambda: all(
                g["flushed"] == g["applied"] for g in map(cluster.data_group, cluster.nodes)
            ),
            30,
            "a flush",
        )
        late = {"kept/late": "not flushed"}
        assert cluster.nodes[0].put("kept/late", late["kept/late"]).status == 201
        cluster.wait_equal()
        identity = cluster.nodes[0].request("GET", "/v1/cluster").json()["cluster_id"]
        third = cluster.nodes[which]
        two = [n for n in cluster.nodes if n is not third]
        # First kill the node that is not wiped: a vote would store its commit index, and the last write must look uncommitted.
        for node in (third, *two):
            node.kill()
        for node in two:
            node.empty()
            node.start()
        assert_waits(cluster, two)
        time.sleep(2)
        assert_waits(cluster, two)
        third.start()
        assert_waits(cluster, two)
        two[0].kill()
        two[0].start()
        time.sleep(2)
        assert_waits(cluster, two)
        r = third.request("GET", "/readyz")
        assert (r.status, r.body) == (503, b"not ready: group 1: no leader is known\n"), r
        for r in (third.put("kept/new", "1", repeats=False), third.get("kept/000", repeats=False)):
            assert r.status == 503 and r.json()["error"]["outcome"] == "not_executed", r
        assert local_rows(cluster, third) == rows and tentative_rows(third) == late
        rows.update(late)

        for node in cluster.nodes:
            node.kill()
            os.rename(node.dir, node.dir + ".kept")
            node.start()
        cluster.wait_ready()
        assert cluster.nodes[0].request("GET", "/v1/cluster").json()["cluster_id"] != identity
        assert third.get("kept/000").status == 404
        for key, value in rows.items():
            assert trilith(cluster, "put", key, value)[0] == 0
        cluster.wait_equal()
        assert all(local_rows(cluster, n) == rows for n in cluster.nodes)
        print(
            f"members: two emptied disks formed nothing, the third ({('first', 'second', 'last')[which]} "
            f"of the view) had all {len(rows)} rows, and a new cluster took them",
            flush=True,
        )


def inspected():
    """Checks that `trilith inspect` reports the cluster id of a stopped node, even after the start of its log was
    deleted."""
    with Cluster(3, options=["--log-retain", "0"]) as cluster:
        a = cluster.nodes[0]
        identity = a.request("GET", "/v1/cluster").json()["cluster_id"]
        node = cluster.add(join=a).start()
        cluster.wait_members(cluster.nodes)
        fill = [program("trilith-bench"), "--targets", a.address, "--fill", "--keys", "5000"]
        subprocess.check_output(
            fill
        )  # Fill the Raft log, because a log of only a few pages is never compacted.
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
        assert report["cluster_id"] == identity, report["cluster_id"]
        print("members: inspect finds the cluster in the placement")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", action=argparse.BooleanOptionalAction, default=True)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("parts", nargs="*")
    args = parser.parse_args()
    print(f"members: seed {args.seed}", flush=True)
    random.seed(args.seed)
    parts = {
        "refused": refused,
        "old_copy": old_copy,
        "cloned": cloned,
        "inspected": inspected,
        "two_emptied": lambda: (two_emptied(0), two_emptied(2)),
        "orders": lambda: orders(args.seed),
        "emptied": lambda: emptied(args.seed),
        "come_and_go": lambda: come_and_go(args.kills, args.rounds, args.seed),
    }
    for part in args.parts or parts:
        parts[part]()


if __name__ == "__main__":
    main()
