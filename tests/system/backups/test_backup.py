"""Tests trilith backup, verify and restore with real clusters. documents.py runs the procedures of docs/operations/backup.md.

With `--rows 1000000 --only shapes` it is a benchmark: it prints the rates of both directions, the peak memory of the
command line, and the rate of transactions before and during the backup.
"""

import argparse
import contextlib
import glob
import json
import os
import re
import resource
import shutil
import signal
import subprocess
import threading
import time

from urllib.parse import quote

from lib.backups import (
    CHUNK,
    Proxy,
    back_up_directory,
    command,
    expect,
    filled_cluster,
    flip,
    flush,
    is_closed,
    kill_all,
    new_cluster,
    read,
    rows_of_file,
    rows_of_node,
    verify,
)
from lib.cluster import Cluster, Fake, program, run_on_terminal, wait_for
from lib.load import Caller, Load

ACCOUNTS = 48
RSS_BYTES_MAX = 100 << 20
VALUE_BYTES_MAX = 2 << 20
LARGE_VALUES = ["--max-value-size", "2MiB"]


# ---- running the command line ----


def measure(what, path, nodes, *words):
    """Runs a command that must succeed, prints its rate, and checks its peak memory."""
    began, peak = time.monotonic(), 0
    with subprocess.Popen(
        command(nodes, *words), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    ) as process:
        while process.poll() is None:
            with contextlib.suppress(OSError, TypeError), open(
                f"/proc/{process.pid}/status"
            ) as status:
                peak = int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) * 1024
            time.sleep(0.01)
        assert process.returncode == 0, process.stderr.read()
    seconds, megabytes = time.monotonic() - began, os.path.getsize(path) / 1e6
    print(
        f"{what}: {megabytes:.0f} MB in {seconds:.2f} s, {megabytes / seconds:.0f} MB/s, peak RSS {peak >> 20} MiB",
        flush=True,
    )
    with open(program("trilith"), "rb") as file:
        # Skip the check of peak memory in a build with sanitizers, which uses far more memory.
        assert peak < RSS_BYTES_MAX or b"san_init" in file.read(), peak


# ---- writing and comparing rows ----


def summary(rows):
    """Returns the number of rows and a hash that does not depend on their order."""
    count = total = 0
    for row in rows:
        count, total = count + 1, total + hash(row)
    return count, total


class Teller(Caller):
    """This client moves amounts between the two keys of an account in transactions, so the sum of each account is 0."""

    def __init__(self, cluster, number):
        super().__init__(cluster, number, seed=1)
        self.revision = 0

    def run(self):
        while not self.stop_now.is_set():
            account, amount = self.random.randrange(ACCOUNTS), self.random.randrange(1, 1000)
            # Transfer between keys that sort far apart, so that each transaction spans different chunks of a backup.
            steps = [
                {"op": "incr", "key": f"{side}{{{account}}}", "by": by}
                for side, by in (("a", amount), ("z", -amount))
            ]
            response = self.request(
                "POST", "/v1/txn", json.dumps({"then": steps}), {"Content-Type": "application/json"}
            )
            if response.status == 200:
                self.operations += 1
                self.revision = max(self.revision, response.json()["revision"])


@contextlib.contextmanager
def transfers(cluster):
    """Runs four clients that make transfers. Yields the clients, and a function that waits for more transactions and
    returns their total number."""
    tellers = [Teller(cluster, i) for i in range(4)]

    def done(more=0):
        wanted = sum(t.operations for t in tellers) + more
        wait_for(lambda: sum(t.operations for t in tellers) >= wanted, 30, "transactions")
        return sum(t.operations for t in tellers)

    for teller in tellers:
        teller.start()
    try:
        yield tellers, done
    finally:
        for teller in tellers:
            teller.stop_now.set()
        for teller in tellers:
            teller.join(30)


def check_sums(path):
    balances = {
        key: int(value)
        for key, value, *_ in rows_of_file(path)
        if re.fullmatch(rb"[az]\{\d+\}", key)
    }
    assert balances and all(
        balances[b"a" + key[1:]] + balances[b"z" + key[1:]] == 0 for key in balances
    ), balances


def check_restored(cluster, wanted, highest_revision):
    """Checks the rows of a restored cluster, and its handling of old ETags and new revisions. Leaves the rows
    unchanged."""
    assert not any(is_closed(node) for node in cluster.nodes)
    node = cluster.nodes[-1]
    assert summary(rows_of_node(node)) == wanted
    for account in range(ACCOUNTS):
        response = node.put(f"new%7B{account}%7D", "1")
        assert response.status == 201 and response.revision > highest_revision, (
            response,
            highest_revision,
        )
        assert node.request("DELETE", f"/v1/kv/new%7B{account}%7D").status in (200, 204)


# ---- tests of backup and restore ----


def back_up_under_load(cluster, path, rows):
    """Takes a backup while transactions run. Returns the highest revision that the cluster has assigned, including
    those after the backup."""
    node = cluster.nodes[0]
    with transfers(cluster) as (tellers, done):
        began, first = time.monotonic(), done()
        second = done(max(300, rows // 100))
        before = (second - first) / (time.monotonic() - began)
        last = node.put("last", str(second)).revision
        began, first = time.monotonic(), done()
        measure("backup", path, cluster.nodes, "backup", path)
        print(
            f"transactions per second: {before:.0f} before, {(done() - first) / (time.monotonic() - began):.0f} during the backup"
        )
        done(50)
    assert (b"last", last) in ((key, revision) for key, _, _, revision, _ in rows_of_file(path))
    check_sums(path)
    return max(t.revision for t in tellers)


def test_shapes(rows):
    """Copies rows by backup and restore from three nodes to a sharded cluster, back to three nodes, and through a pipe
    to one node."""
    with filled_cluster(3, rows, *LARGE_VALUES) as old:
        node, path = old.nodes[0], os.path.join(old.dir, "backup")
        for key, value, headers in (
            (b"\x00\xff\r\n", b"\xfe\x00", {}),
            (b"k" * 4096, os.urandom(VALUE_BYTES_MAX), {}),
            (b"empty", b"", {"Content-Type": "text/plain", "Idempotency-Key": "record"}),
            (b"large", b"x" * 300000, {"Content-Type": "text/" + "x" * 250}),
        ):
            assert node.put(quote(key, safe=""), value, headers).status == 201
        stale, fresh = (node.put("etag", value).headers["ETag"] for value in "12")
        highest = back_up_under_load(old, path, rows)
        kill_all(old)
        wanted = summary(rows_of_file(path))
        assert verify(path)["keys"] == wanted[0] > rows and os.stat(path).st_mode & 0o777 == 0o600
        with new_cluster(4, "--shards", "2") as sharded:
            measure("restore into 4 nodes with 2 shards", path, sharded.nodes, "restore", path)
            check_restored(sharded, wanted, highest)
            assert sharded.nodes[0].put("etag", "3", {"If-Match": stale}).status == 412
            assert sharded.nodes[0].put("etag", "3", {"If-Match": fresh}).status == 200
            highest = back_up_under_load(sharded, path, rows)
        wanted = summary(rows_of_file(path))
        with new_cluster(3) as three:
            measure("restore into 3 nodes", path, three.nodes, "restore", path)
            check_restored(three, wanted, highest)
            with new_cluster(1) as single:
                with subprocess.Popen(
                    command(three.nodes, "backup", "-"), stdout=subprocess.PIPE
                ) as backup:
                    expect(
                        0,
                        f"Restored {wanted[0]} keys.",
                        single.nodes,
                        "restore",
                        "-",
                        stdin=backup.stdout,
                    )
                assert backup.returncode == 0
                check_restored(single, wanted, highest)


def check_bad_files(good, path, new):
    """Checks that restore rejects a damaged file before sending any request, and that damaged input from a pipe leaves
    the cluster closed to clients."""
    cases = [
        (b"", "empty"),
        (b'{"keys":0}\n' * 9, "not a backup"),
        (flip(good, 33), "damaged"),
        (good[:-1], "truncated"),
        (good[: len(good) // 2], "truncated"),
        (flip(good, len(good) // 2), "damaged"),
        (flip(good, len(good) - 1), "SHA-256"),
        (good + b"\n", "more data follows"),
    ]
    fake = Fake(lambda *_: None)
    for data, reason in cases:
        with open(path, "wb") as file:
            file.write(data)
        expect(1, reason, [], "verify", path)
        expect(1, reason, [fake], "restore", path)
    fake.close()
    assert not fake.asked
    for data, reason in cases:
        expect(1, reason, [], "verify", "-", input=data)
        expect(1, reason, new.nodes, "restore", "-", input=data)
        assert is_closed(new.nodes[0])


def check_bad_output(old, path):
    """Checks that a backup that cannot be written keeps the previous file and releases its snapshots."""
    good = read(path)
    expect(1, "No space left", old.nodes, "backup", "/dev/full")
    expect(
        1,
        "File too large",
        old.nodes,
        "backup",
        path,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (len(good) // 2,) * 2),
    )
    expect(1, "No such file", old.nodes, "backup", path + ".d/backup")
    for _ in range(2):
        with subprocess.Popen(
            command(old.nodes, "backup", "-"), stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as backup:
            backup.stdout.read(100000)
            backup.stdout.close()
            assert b"Broken pipe" in backup.stderr.read() and backup.wait() == 1
        started = threading.Event()
        with Proxy(
            old.nodes[0], CHUNK + "2", lambda: started.wait() and backup.terminate()
        ) as proxy:
            backup = subprocess.Popen(command([proxy], "backup", path))
            started.set()
            assert backup.wait(60) == -signal.SIGTERM
    assert read(path) == good and not glob.glob(path + ".part*")
    done, shown = run_on_terminal(command(old.nodes, "--timeout", "5", "backup", "/dev/null"))
    assert done.returncode == 0 and re.search(
        r"\rbackup +\[.*\] +\d+ % +[\d.]+ MB, [\d.]+ MB/s", shown
    ), shown


def test_bad_input(_):
    with filled_cluster(1, 8000) as old, new_cluster(1) as new:
        path, other = os.path.join(old.dir, "backup"), os.path.join(old.dir, "other")
        expect(0, "Saved 8000 keys", old.nodes, "backup", path)
        wanted = summary(rows_of_node(old.nodes[0]))
        check_bad_output(old, path)
        check_bad_files(read(path), other, new)
        expect(1, "not_empty", old.nodes, "restore", path)
        assert summary(rows_of_node(old.nodes[0])) == wanted
        expect(0, "Saved", old.nodes, "backup", other)
        # A cluster that holds a partly restored backup must refuse to restore a different backup.
        expect(1, "not_empty", new.nodes, "restore", other)
        expect(1, "only once", new.nodes, "restore", path, "-", input=read(other))
        expect(0, "Restored 8000 keys.", new.nodes, "restore", path)
        check_restored(new, wanted, 8000)
        expect(1, "not_empty", new.nodes, "restore", path)
        expect(0, "Saved", new.nodes, "backup", other)
        expect(1, "different clusters", new.nodes, "restore", path, other)
        good = read(path)
        with Proxy(old.nodes[0], CHUNK + "2", old.nodes[0].kill) as proxy:
            expect(5, "group 1 made no progress", [proxy], "--timeout", "10", "backup", path)
        assert read(path) == good and not glob.glob(path + ".part*")


def test_failed_source(_):
    with filled_cluster(3, 8000) as old:
        path = os.path.join(old.dir, "backup")
        node, other = old.followers()
        # Pass all members as endpoints, or `trilith` would discover their real addresses and bypass the test's proxy.
        rest = [other, old.leader()]

        def fail():
            node.kill()
            assert other.put("changed", "1").status in (200, 201)

        for effect in ("drop", "flip"):
            with Proxy(node, CHUNK + "2", lambda effect=effect: effect) as proxy:
                data = expect(0, "Saved 8000 keys", [proxy, *rest], "backup", "-").stdout
            expect(0, "8000 keys", [], "verify", "-", input=data)
        with Proxy(node, CHUNK + "2", fail) as proxy:
            expect(0, "Saved 8001 keys", [proxy, *rest], "backup", path)
        assert (
            summary(rows_of_file(path)) == summary(rows_of_node(other))
            and verify(path)["keys"] == 8001
        )
        old.wait_ready([node.start()])
        with Proxy(node, CHUNK + "2", fail) as proxy:
            data = expect(5, "a pipe cannot be rewound", [proxy, *rest], "backup", "-").stdout
        expect(1, "truncated", [], "verify", "-", input=data)


def test_failed_target(_):
    with filled_cluster(1, 8000) as old, new_cluster(3) as new:
        path = os.path.join(old.dir, "backup")
        expect(0, "Saved", old.nodes, "backup", path)
        kill_all(old)
        with subprocess.Popen(command(new.nodes, "restore", "-"), stdin=subprocess.PIPE) as restore:
            restore.stdin.write(read(path)[:-100])
            wait_for(lambda: new.data_group(new.nodes[0])["rows"] > 0, 30, "the first rows")
            restore.kill()
            with contextlib.suppress(BrokenPipeError):
                restore.stdin.close()
        with Proxy(new.nodes[0], "/v1/restore/seal.*", lambda: kill_all(new)) as proxy:
            expect(1, "the restore is incomplete", [proxy], "--timeout", "10", "restore", path)
        back_up_directory(
            max(new.nodes, key=lambda node: log_ends(node)[0]),
            1,
            "a restore into this cluster is not complete",
        )
        for node in new.nodes:
            node.start()
        wait_for(lambda: all(map(is_closed, new.nodes)), 30, "a closed cluster")
        expect(5, "restoring", new.nodes, "--timeout", "1", "backup", path)
        expect(5, "restoring", new.nodes, "status")
        leader = new.leader()
        with Proxy(leader, "/v1/restore/rows.*", leader.kill) as proxy:
            expect(0, "Restored 8000 keys.", [proxy, *new.nodes], "restore", path)
        new.wait_ready([leader.start()])
        check_restored(new, summary(rows_of_file(path)), 8000)


def log_ends(node):
    groups = json.loads(expect(0, "groups", [], "-o", "json", "inspect", node.dir).stdout)["groups"]
    return {g["group"]: (g["last_term"], g["last"]) for g in groups}


def test_lost_majority(_):
    with filled_cluster(3, 2000) as old:
        earlier = os.path.join(old.dir, "earlier")
        expect(3, "in use", [], "backup", "--dir", old.nodes[0].dir, earlier)
        expect(3, "", [], "backup", "--dir", old.dir + "/none", earlier)
        assert not glob.glob(earlier + "*")
        with Load(old) as load:
            expect(0, "Saved", old.nodes, "backup", earlier)
            acked = load.acked
            wait_for(lambda: load.acked > acked + 500, 30, "writes")
            kill_all(old)
        # The node with the longest log is kept, because that log contains every acknowledged write.
        survivor = max(old.nodes, key=lambda node: log_ends(node)[1])
        for node in old.nodes:
            if node is not survivor:
                node.empty()
        path = back_up_directory(survivor)
        assert {g["group"]: (g["term"], g["index"]) for g in verify(path)["groups"]} == log_ends(
            survivor
        )
        expect(
            1,
            "TMPDIR",
            [],
            "backup",
            "--dir",
            survivor.dir,
            path,
            env={**os.environ, "TMPDIR": old.dir + "/none"},
        )
        expect(
            1,
            "TMPDIR",
            [],
            "backup",
            "--dir",
            survivor.dir,
            path,
            env={**os.environ, "TMPDIR": old.dir},
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (200000,) * 2),
        )
        with new_cluster(1) as new:
            expect(0, "Restored", new.nodes, "restore", earlier, path, earlier)
            load.check(new.nodes[0])
            assert summary(rows_of_node(new.nodes[0])) == summary(rows_of_file(path))


def damage_table(node, group, change):
    (path,) = glob.glob(f"{node.dir}/kv.{group}.*/data.mdb")
    data = read(path)
    with open(path, "wb") as file:
        file.write(change(data))


def test_damaged_log(_):
    """Tests a backup from a data directory with a damaged entry at the end of one tablet's log and in the middle of
    another's."""
    with Cluster(1, ["--shards", "1"]) as old:
        node = old.nodes[0]
        keys = [f"{{{tag}}}{i}" for tag in "abc" for i in range(3)]
        for key in keys:
            assert node.put(key, "value of " + key).status == 201
        kill_all(old)
        expect(
            2, "outside the data directory", [], "backup", "--dir", node.dir, node.dir + "/identity"
        )
        # Delete the key/value tables, so that the backup has only the damaged Raft log to read from.
        for table in glob.glob(node.dir + "/kv.*"):
            shutil.rmtree(table)
        data = read(node.dir + "/log/data.mdb")
        with open(node.dir + "/log/data.mdb", "wb") as file:
            file.write(
                data.replace(b"value of {a}2", b"walue of {a}2").replace(
                    b"value of {b}1", b"walue of {b}1"
                )
            )
        path = back_up_directory(node, 1, "is saved only up to index")
        with new_cluster(1) as new:
            expect(0, "Restored 6 keys.", new.nodes, "restore", path)
            new.wait_ready()
            assert [key for key in keys if new.nodes[0].get(key).status == 404] == [
                "{a}2",
                "{b}1",
                "{b}2",
            ]


def check_stuck_reader(node, group):
    """Checks `backup --dir` when its reader process crashes or the command is interrupted. A FIFO in place of a table
    blocks the reader."""
    (table,), path = glob.glob(f"{node.dir}/kv.{group}.*/data.mdb"), node.dir + ".crashed"
    os.unlink(table)
    os.mkfifo(table)

    def stuck_child():
        with contextlib.suppress(OSError, ValueError):
            if glob.glob(f"{node.dir}.tmp/*/{group}"):
                child = int(read(f"/proc/{backup.pid}/task/{backup.pid}/children"))
                return (
                    b"log/data.mdb" in read(f"/proc/{child}/maps")
                    and b") S " in read(f"/proc/{child}/stat")
                    and child
                )
        return None

    for is_crash in (False, True):
        with subprocess.Popen(
            command([], "backup", "--dir", node.dir, path),
            stderr=subprocess.PIPE,
            env={**os.environ, "TMPDIR": node.dir + ".tmp"},
            preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_CORE, (0, 0)),
        ) as backup:
            try:
                wait_for(stuck_child, 30, "the reader of the table")
                if is_crash:
                    os.kill(stuck_child(), signal.SIGSEGV)
                else:
                    backup.terminate()
                error = backup.communicate(timeout=60)[1]
            finally:
                backup.kill()
        assert (
            backup.returncode == (1 if is_crash else -signal.SIGTERM)
            and (b"has crashed" in error) == is_crash
        ), error
        assert glob.glob(path + "*") == [path] * is_crash and not os.listdir(node.dir + ".tmp")
    assert group in verify(path)["missing_groups"]


def test_lost_shard(_):
    with filled_cluster(6, 2000, "--shards", "2") as old:
        shards = old.nodes[0].request("GET", "/v1/cluster").json()["shards"]
        first, second = (
            [n for n in old.nodes if n.address in shard["members"]] for shard in shards
        )
        # Keep two of each shard's three replicas, because any majority contains every acknowledged write.
        survivors, tablets = first[:2] + second[:2], shards[0]["tablets"]
        assert first[0].put("changed", "1").status == 201
        whole = os.path.join(old.dir, "whole")
        expect(0, "Saved 2001 keys", survivors[:1], "backup", whole)
        for tablet in tablets[:2]:
            flush(first[0], tablet)
        flush(second[0], shards[1]["tablets"][0])
        kill_all(old)
        paths = [back_up_directory(node) for node in survivors]
        assert verify(paths[0])["missing_groups"] == shards[1]["tablets"]
        with new_cluster(1) as new:
            expect(1, "no backup contains groups 13-24", new.nodes, "restore", *paths[:2])
            expect(0, "Restored 2001 keys.", new.nodes, "restore", *paths)
            check_restored(new, summary(rows_of_file(whole)), 2000)
            # Stop the restored cluster, to test an offline backup of a log that contains a restore's entries.
            kill_all(new)
            assert summary(rows_of_file(back_up_directory(new.nodes[0]))) == summary(
                rows_of_file(whole)
            )

        check_stuck_reader(second[0], shards[1]["tablets"][0])
        damage_table(first[0], tablets[0], lambda data: data.replace(b"bench/", b"bemch/"))
        damage_table(
            first[0], tablets[1], lambda data: data[:8192] + b"\x02\x7f" * (len(data) // 2 - 4096)
        )
        good = read(paths[0])
        back_up_directory(first[0], 1, "does not replace")
        assert read(paths[0]) == good
        partial = back_up_directory(first[0], 1, f"group {tablets[0]} is left out", ".partial")
        assert verify(partial)["missing_groups"] == tablets[:2] + shards[1]["tablets"]
        with new_cluster(1, "--shards", "1") as new:
            expect(
                0,
                "keys, without groups 13-24.",
                new.nodes,
                "restore",
                "--allow-missing",
                partial,
                back_up_directory(first[2]),
                paths[1],
            )
            check_restored(new, summary(rows_of_file(whole, tablets)), 2000)


def main():
    tests = {
        name.removeprefix("test_"): test
        for name, test in globals().items()
        if name.startswith("test_")
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--rows",
        type=int,
        default=10000,
        help="the number of rows of 256 bytes in the test `shapes`",
    )
    parser.add_argument("--only", choices=tests, help="run only this test")
    arguments = parser.parse_args()
    for name, test in tests.items():
        if arguments.only in (None, name):
            began = time.monotonic()
            test(arguments.rows)
            print(f"backup: {name}: ok in {time.monotonic() - began:.1f} s", flush=True)


if __name__ == "__main__":
    main()
