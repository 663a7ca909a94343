#!/usr/bin/env python3
"""A rolling upgrade, and back, under load, with the binaries of both versions.

upgrade.py [--old DIR] [--revision REV] [--rounds N]

Three nodes start with the old version. Each in turn is restarted with the new version, and then with the old again,
while clients write small values and values of 1 MiB. Whichever versions are mixed: what was acknowledged is there at
the end, and no client waits long for a write.

Then the upgrade is finished. `trilith upgrade finish` is refused while a member is old or down, and a restore is refused
before it. After it, the old version refuses the data directories, and an old node is not admitted.

--old names the directory of the old trilithd. Without it, it is built from a revision of this repository
(as the new one is configured, in a directory of its own that is kept for the next time); without git, or
without that revision, the test is skipped.
"""

import argparse
import http.client
import json
import os
import signal
import subprocess
import threading
import time

from lib import cluster
from lib.cluster import Cluster, run_trilith, wait_for
from lib.needs import need_programs, skip, succeeds
from limits import at_most
from watches import Watch

REVISION = "41d977d"            # the oldest version from which a rolling upgrade is supported
LARGE = 1024 * 1024 - 64
OUTAGE_S = 5                    # of a version that is asked to stop: it hands over first


def run(*command, **more):
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **more)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(command)}: {done.stdout.decode(errors='replace')[-2000:]}")


def build_old(revision):
    """The directory of the old version's trilithd, built unless it is there."""
    source = cluster.ROOT
    target = os.path.join(os.path.abspath(cluster.BUILD), f"old-{revision}")
    build = os.path.join(target, "build")
    if os.path.exists(os.path.join(build, "trilithd")):
        return build
    need_programs("git")
    if not succeeds("git", "-C", source, "cat-file", "-e", f"{revision}^{{commit}}"):
        skip(f"git does not find the old version {revision} in {source}")
    os.makedirs(build, exist_ok=True)
    archive = os.path.join(target, "source.tar")
    run("git", "-C", source, "archive", "-o", archive, revision)
    run("tar", "-xf", archive, "-C", target)
    if not os.path.exists(os.path.join(target, "configure")):
        run("autoreconf", "-i", cwd=target)
    h2o = cluster.h2o_directory()       # The old version has no --with-h2o.
    flags = [f"CPPFLAGS=-isystem {h2o}/include", f"LDFLAGS=-L{h2o}/lib", "LIBS=-lm"] if h2o else []
    run("../configure", "CFLAGS=-O0", *flags, cwd=build)
    run("make", "-s", "-j2", "trilithd", cwd=build)
    return build


class Writer(threading.Thread):
    """Owns one key; every value begins with a number that rises. A write is tried at one node after the
    other until it is acknowledged."""

    def __init__(self, nodes, number, is_large):
        super().__init__(daemon=True)
        self.nodes, self.key, self.is_large = nodes, f"writer/{number}", is_large
        self.stop = threading.Event()
        self.acked, self.slowest, self.count = 0, 0.0, 0

    def value(self, number):
        text = b"%010d" % number
        return text.ljust(LARGE, b"x") if self.is_large else text

    def run(self):
        number, at = 0, 0
        while not self.stop.is_set():
            number += 1
            begin = time.monotonic()
            while not self.stop.is_set():
                try:
                    if self.nodes[at % len(self.nodes)].put(self.key, self.value(number),
                                                            timeout=6).status in (200, 201):
                        self.acked, self.count = number, self.count + 1
                        break
                except (OSError, http.client.HTTPException):
                    pass
                at += 1
                time.sleep(0.02)
            self.slowest = max(self.slowest, time.monotonic() - begin)
            time.sleep(0.1 if self.is_large else 0.005)

    def check(self, node):
        found = node.get(self.key, timeout=10)
        number = int(found.body[:10])
        assert found.status == 200 and number >= self.acked, (self.key, number, self.acked)
        assert found.body == self.value(number)


def replace(cluster, node, program):
    """Stops the node and starts it as another version."""
    node.process.send_signal(signal.SIGTERM)
    assert node.wait(20) == 0, f"{node.address} ended with {node.process.returncode}"
    node.program = program
    node.start()
    cluster.wait_ready([node], timeout=30)


def refused_count(node):
    return sum("peer_connection_refused" in line for line in node.log_text().splitlines())


def expect(code, text, nodes, *words):
    done = run_trilith(nodes, *words, text=True)
    assert done.returncode == code and text in done.stdout + done.stderr, (words, done)
    return done.stdout


def formats_of(node):
    """Returns the format marks of the node's groups."""
    return {g["format_version"] for g in node.request("GET", "/v1/status").json()["groups"]}


def check_etcd(node, is_finished):
    """Reads and plain puts of etcd's API work at once. Its other writes need the new formats."""
    def call(path, request):
        return node.request("POST", f"/v3/{path}", json.dumps(request)).json()

    key = {"key": "ZXRjZA=="}
    assert "header" in call("kv/put", {**key, "prev_kv": True})
    assert int(call("kv/range", {"key": "AA==", "range_end": "AA==", "keys_only": True})["count"]) > 1
    for path, request in (("kv/txn", {"success": [{"request_put": key}]}), ("lease/grant", {"TTL": 1000}),
                          ("kv/compaction", {"revision": 1}), ("kv/deleterange", key)):
        response = call(path, request)
        assert "header" in response if is_finished else response["code"] == 9 and "upgrade finish" in response["error"], response


def check_unfinished(c, versions):
    """All nodes run the new version before and after this check, and the upgrade remains unfinished."""
    first, last = c.nodes[0], c.nodes[-1]
    wait_for(lambda: "The upgrade is not finished" in run_trilith(c.nodes, "status", text=True).stdout, 10,
             "status to report the unfinished upgrade")
    response = first.request("POST", "/v1/restore/begin", '{"backup":"%s"}' % ("ab" * 32))
    assert response.status == 503 and response.json()["error"]["code"] == "not_enabled", response
    assert first.put("brief?ttl=1", "").json()["error"]["code"] == "not_enabled"
    check_etcd(first, False)
    assert last.kill(signal.SIGTERM) == 0
    wait_for(lambda: not all(m["live"] for m in first.request("GET", "/v1/cluster").json()["members"]), 10,
             "the loss of the connection")
    expect(1, f"{last.address} is not connected (member_down", [first], "upgrade", "finish")
    last.program = versions["old"]          # The refused command has not prevented a rollback.
    last.start()
    c.wait_ready()
    wait_for(lambda: all(m["live"] for m in first.request("GET", "/v1/cluster").json()["members"]), 10, "the connection")
    expect(1, f"{last.address} runs an older one (old_version", [first], "upgrade", "finish")
    expect(1, f"{last.address} runs an older one", [last], "upgrade", "finish")
    reasons = {each["address"]: each["reason"] for each in first.request("GET", "/v1/overview").json()["nodes"]}
    assert reasons == {node.address: "old_version" if node is last else None for node in c.nodes}, reasons
    expect(1, f"{last.address}: not checked: the node runs an older version", c.nodes, "scrub")
    assert "upgrade" not in run_trilith(c.nodes, "status", text=True).stdout
    replace(c, last, versions["new"])
    assert all(formats_of(node) == {0} for node in c.nodes)


def check_finished(c, versions):
    wait_for(lambda: "The upgrade is not finished" in run_trilith(c.nodes, "status", text=True).stdout, 10,
             "the connections of all members")
    watch = Watch(c.nodes[-1], "key=brief")
    expect(0, "The upgrade is finished", c.nodes, "upgrade", "finish")
    expect(0, '"changed": false', c.nodes[1:], "-o", "json", "upgrade", "finish")
    wait_for(lambda: all(0 not in formats_of(node) for node in c.nodes), 10, "the mark in every group")
    assert "upgrade" not in run_trilith(c.nodes, "status", text=True).stdout
    assert c.nodes[0].put("after", "the mark").status == 201
    check_etcd(c.nodes[0], True)
    with watch:
        assert c.nodes[0].put("brief?ttl=1", "").status == 201
        assert [watch.events()[0]["op"] for _ in range(2)] == ["put", "delete"]
    for node, how in zip(c.nodes, (signal.SIGTERM, signal.SIGKILL)):
        node.kill(how)
        node.program = versions["old"]
        assert node.start().wait() == 3, node.log_text()[-1000:]
        node.program = versions["new"]
        node.start()
        c.wait_ready()
    newcomer = c.add(c.nodes[0])
    newcomer.program = versions["old"]
    c.drop(newcomer.start())

    def is_refused():
        done = run_trilith(c.nodes, "members", "add", newcomer.address, text=True)
        assert done.returncode != 0, done
        return "old_version" in done.stderr

    wait_for(is_refused, 10, "the refusal of an old node")
    c.wait_members(c.nodes)
    expect(0, "no damage", c.nodes, "scrub")       # The tables have rows with both kinds of checksum.
    print("upgrade: finish is refused until all members are new; after it the old version neither starts nor joins")


def upgrade(old, rounds):
    versions = {"old": os.path.join(old, "trilithd"), "new": cluster.program("trilithd")}
    with Cluster(3, start=False) as c:
        for node in c.nodes:
            node.program = versions["old"]
            node.start()
        c.wait_ready()
        shown = expect(0, '"space"', c.nodes, "-o", "json", "status")
        assert '"room"' not in shown, "the command line does not translate the fields of the old version"
        writers = [Writer(c.nodes, n, n >= 4) for n in range(6)]
        for writer in writers:
            writer.start()
        time.sleep(1)
        for number in range(rounds):
            for name in ("new", "old"):
                for node in c.nodes if number % 2 == 0 else reversed(c.nodes):
                    replace(c, node, versions[name])
                    time.sleep(1)
        for writer in writers:
            writer.stop.set()
        for writer in writers:
            writer.join()
        for node in c.nodes:        # the last word is the new version's, on what the old one has written
            replace(c, node, versions["new"])
        c.wait_equal()
        for node in c.nodes:
            for writer in writers:
                writer.check(node)
        slowest = max(w.slowest for w in writers)
        print(f"upgrade: {rounds} rounds of old to new and back, {sum(w.count for w in writers)} writes "
              f"({sum(w.count for w in writers if w.is_large)} of 1 MiB) acknowledged, none lost, the "
              f"slowest after {slowest:.2f} s, connections refused: "
              f"{[refused_count(n) for n in c.nodes]}")
        at_most("rolling upgrade: slowest write", slowest, OUTAGE_S, " s")
        assert all(w.count > 0 for w in writers)
        for node in c.nodes:
            node.patience = 30
        check_unfinished(c, versions)
        check_finished(c, versions)
        c.wait_equal()
        for writer in writers:
            writer.check(c.nodes[0])


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--old", help="directory of the old trilithd")
    parser.add_argument("--revision", default=REVISION)
    parser.add_argument("--rounds", type=int, default=1)
    args = parser.parse_args()
    upgrade(args.old or build_old(args.revision), args.rounds)


if __name__ == "__main__":
    main()
