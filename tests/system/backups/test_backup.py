"""Tests trilith backup, verify and restore with real clusters. test_documents.py runs the
procedures of docs/operations/backup.md and restore.md.

`scripts/test --verbose large-backup -- --measure` runs the first test as a benchmark.
It prints the rates of both directions, the peak memory of the command line, and the rate of
transactions before and during the backup.
"""

import contextlib
import glob
import json
import os
import re
import resource
import signal
import subprocess
import threading
import time
from urllib.parse import quote

import pytest

from lib.backups import (
    CHUNK,
    Proxy,
    check_restored,
    command,
    expect,
    filled_cluster,
    flip,
    is_closed,
    kill_all,
    read,
    restore_target,
    rows_of_file,
    rows_of_node,
    summary,
    verify,
)
from lib.cluster import Fake, program, run_on_terminal, wait_for
from lib.load import Caller

pytestmark = [pytest.mark.tier(1), pytest.mark.slow]

ACCOUNTS = 48
RSS_BYTES_MAX = 100 << 20
VALUE_BYTES_MAX = 2 << 20
LARGE_VALUES = ["--max-value-size", "2MiB"]


class Settings:
    rows = 10000  # the number of rows of 256 bytes that move between the shapes of clusters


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
        f"{what}: {megabytes:.0f} MB in {seconds:.2f} s, {megabytes / seconds:.0f} MB/s, "
        f"peak RSS {peak >> 20} MiB"
    )
    with open(program("trilith"), "rb") as file:
        # Skip the check of peak memory in a build with sanitizers, which uses far more memory.
        assert peak < RSS_BYTES_MAX or b"san_init" in file.read(), peak


class Teller(Caller):
    """This client moves amounts between the two keys of an account in transactions, so the sum of
    each account is 0."""

    def __init__(self, cluster, number):
        super().__init__(cluster, number, seed=1)
        self.revision = 0

    def run(self):
        while not self.stop_now.is_set():
            account, amount = self.random.randrange(ACCOUNTS), self.random.randrange(1, 1000)
            # Transfer between keys that sort far apart, so that each transaction spans different
            # chunks of a backup.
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
    """Runs four clients that make transfers. Yields the clients, and a function that waits for more
    transactions and returns their total number."""
    tellers = [Teller(cluster, i) for i in range(4)]

    def total():
        return sum(t.operations for t in tellers)

    def done(more=0):
        # Only a standstill fails, because the rate depends on the machine.
        wanted = total() + more
        while (count := total()) < wanted:
            wait_for(lambda: total() > count, 30, "a transaction")
        return count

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
    assert balances
    assert all(
        balances[b"a" + key[1:]] + balances[b"z" + key[1:]] == 0 for key in balances
    ), balances


def back_up_under_load(cluster, path, rows):
    """Takes a backup while transactions run. Returns the highest revision that the cluster has
    assigned, including those after the backup."""
    node = cluster.nodes[0]
    with transfers(cluster) as (tellers, done):
        began, first = time.monotonic(), done()
        second = done(max(300, rows // 100))
        before = (second - first) / (time.monotonic() - began)
        last = node.put("last", str(second)).revision
        began, first = time.monotonic(), done()
        measure("backup", path, cluster.nodes, "backup", path)
        during = (done() - first) / (time.monotonic() - began)
        print(f"transactions per second: {before:.0f} before, {during:.0f} during the backup")
        done(50)
    assert (b"last", last) in ((key, revision) for key, _, _, revision, _ in rows_of_file(path))
    check_sums(path)
    return max(t.revision for t in tellers)


@pytest.mark.tier(3)
def test_rows_move_between_cluster_shapes(settings):
    """Copies rows by backup and restore from three nodes to a sharded cluster, back to three nodes,
    and through a pipe to one node."""
    rows = settings.rows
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
        with restore_target(4, "--shards", "2") as sharded:
            measure("restore into 4 nodes with 2 shards", path, sharded.nodes, "restore", path)
            check_restored(sharded, wanted, highest)
            assert sharded.nodes[0].put("etag", "3", {"If-Match": stale}).status == 412
            assert sharded.nodes[0].put("etag", "3", {"If-Match": fresh}).status == 200
            highest = back_up_under_load(sharded, path, rows)
        wanted = summary(rows_of_file(path))
        with restore_target(3) as three:
            measure("restore into 3 nodes", path, three.nodes, "restore", path)
            check_restored(three, wanted, highest)
            with restore_target(1) as single:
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


@pytest.fixture(scope="module")
def old():
    """A cluster of one node with 8,000 keys."""
    with filled_cluster(1, 8000) as cluster:
        yield cluster


@pytest.fixture
def path(old, tmp_path):
    """The path of a backup of that cluster."""
    expect(0, "Saved 8000 keys", old.nodes, "backup", f"{tmp_path}/backup")
    return f"{tmp_path}/backup"


def test_a_failed_output_keeps_the_previous_file(old, path):
    """Checks that a backup that cannot be written keeps the previous file and releases its
    snapshots."""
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
    assert read(path) == good and not glob.glob(f"{os.path.dirname(path)}/trilith-tmp-*")

    # Snapshots that were not released would block this backup until they expire after a minute.
    done, shown = run_on_terminal(command(old.nodes, "--timeout", "30", "backup", "/dev/null"))
    assert done.returncode == 0, shown
    assert re.search(r"\rbackup +\[.*\] +\d+ % +[\d.]+ \w+, [\d.]+ \w+/s", shown), shown


def check_bad_files(good, path, new):
    """Checks that restore rejects a damaged file before sending any request, and that damaged input
    from a pipe leaves the cluster closed to clients."""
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


def test_restore_refuses_bad_files_and_clusters_with_data(old, path):
    other = path + ".other"
    with restore_target(1) as new:
        wanted = summary(rows_of_node(old.nodes[0]))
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


def test_a_backup_fails_when_its_only_source_dies(old, path):
    good = read(path)
    with Proxy(old.nodes[0], CHUNK + "2", old.nodes[0].kill) as proxy:
        expect(5, "group 1 made no progress", [proxy], "--timeout", "10", "backup", path)
    assert read(path) == good and not glob.glob(f"{os.path.dirname(path)}/trilith-tmp-*")
    old.wait_ready([old.nodes[0].start()])
