"""Writes snapshots with `trilith export --format etcd`, and restores them into a real etcd."""

import contextlib
import glob
import json
import os
import random
import resource
import struct
import subprocess
import tempfile
import time
import types
from pathlib import Path

import pytest

from lib.backups import LOG, Proxy, back_up_directory, command, expect, filled_cluster, flush
from lib.backups import kill_all, read, restore_target
from lib.cluster import BUILD, is_sanitized, wait_for
from lib.etcd_api import OUT_OF_RANGE, EtcdGateway, Grpc, expect_error, prefix, put_all
from lib.etcd_server import SNAPSHOT_TOOL, restore_snapshot, running_etcd, way_back_commands
from lib.log_archive import new_site
from lib.secured import MIB, TIMEOUT

pytestmark = pytest.mark.needs("etcd", "etcdctl", "py:hpack")

ALL = {"key": b"\0", "range_end": b"\0"}
EXPORT = ("export", "--format", "etcd")
PAGE = 4096
OPEN = "the restored etcd is open"


def snapshot_of(cluster):
    return os.path.join(cluster.dir, "etcd.snapshot")


def export(cluster, *source, **options):
    """Exports a source to the file that running_etcd() restores, and returns the summary."""
    done = expect(
        0, OPEN, cluster.nodes, "-o", "json", *EXPORT, *source, snapshot_of(cluster), **options
    )
    summary = json.loads(done.stderr.splitlines()[-1])
    assert not done.stdout and summary["bytes"] == os.path.getsize(snapshot_of(cluster))
    return summary


def refused(cluster, code, text, *source, nodes=None, **options):
    path = os.path.join(cluster.dir, "refused")
    expect(code, text, nodes or cluster.nodes, *EXPORT, *source, path, **options)
    assert not glob.glob(path + "*")


@contextlib.contextmanager
def restored(cluster):
    """Yields a client of an etcd that has restored the snapshot. `snapshot status` checks that the
    trees of the file are consistent."""
    subprocess.run([SNAPSHOT_TOOL, "snapshot", "status", snapshot_of(cluster)], check=True)
    with running_etcd(cluster, is_restored=True) as etcd, EtcdGateway(etcd) as client:
        yield client


def revision_of(client):
    return client.must("range", key=b"any")["header"]["revision"]


def check_compacted(etcd, revision):
    assert etcd.watch(**ALL, start_revision=revision).read()["compact_revision"] > revision
    expect_error(etcd.call("range", **ALL, revision=revision), OUT_OF_RANGE, "compacted")


def test_the_manual_moves_keys_revisions_and_leases(new_cluster):
    cluster = new_cluster(3)
    node = cluster.leader()
    with Grpc(node) as old:
        keys = [b"key/%04d" % number for number in range(1000)]
        put_all(old, keys[::-1], b"first")
        put_all(old, [b"\0", b"\xff", b"k" * 4096, *keys[::7]])
        leases = {old.must("grant", ID=id, TTL=ttl)["ID"]: ttl for id, ttl in ((0, 900), (7, 800))}
        for key, lease in zip(keys[:20], [*leases] * 10):
            old.must("put", key=key, lease=lease)
        leases[old.must("grant", TTL=9_000_000_000)["ID"]] = 9_000_000_000  # It has no keys.
        old.must("delete", key=keys[500])  # No key has the last revision.
        wanted, last = old.must("range", **ALL)["kvs"], revision_of(old)
        leased = {id: old.must("timetolive", ID=id, keys=True).get("keys", []) for id in leases}

    done = subprocess.run(
        ["bash", "-ec", way_back_commands()[0]],
        cwd=cluster.dir,
        env={"PATH": f"{os.path.abspath(BUILD)}:/bin", "TRILITH_ENDPOINTS": cluster.view},
        capture_output=True,
        text=True,
        umask=0,
        timeout=TIMEOUT,
    )
    assert done.returncode == 0 and done.stderr.count("warning") == 1 and OPEN in done.stderr, done
    assert f"Exported {len(wanted)} keys and 3 leases" in done.stderr
    assert os.stat(snapshot_of(cluster)).st_mode & 0o777 == 0o600

    with restored(cluster) as etcd:
        assert etcd.must("range", **ALL)["kvs"] == wanted
        assert revision_of(etcd) == last + 1
        assert {lease["ID"] for lease in etcd.must("leases")["leases"]} == set(leases)
        for id, ttl in leases.items():
            assert sorted(etcd.must("timetolive", ID=id, keys=True).get("keys", [])) == leased[id]
            assert etcd.must("keepalive", ID=id)["TTL"] == ttl

        # A watch from the last revision would miss its deletion.
        for revision in (2, last):
            check_compacted(etcd, revision)
        watch = etcd.watch(**ALL, start_revision=last + 1)
        etcd.must("put", key=b"\0", value=b"new")
        [event] = watch.read()["events"]
        assert event["kv"] == {**wanted[0], "value": b"new", "mod_revision": last + 2, "version": 2}
        etcd.must("revoke", ID=7)
        assert etcd.must("range", **ALL, count_only=True)["count"] == len(wanted) - 10


def test_keys_without_a_usable_lease_get_a_new_one(new_cluster):
    """Checks keys with a TTL, and leases whose ids etcd would forget or the export uses itself."""
    cluster = new_cluster(1)
    node, began = cluster.leader(), time.monotonic()
    for key, ttl in (("ttl/a", 1000), ("ttl/b", 1000), ("brief", 8)):
        assert node.put(f"{key}?ttl={ttl}", "value").status == 201
    ids = [-5, 2**63 - 1, 2**53, 2**53 + 1]
    with Grpc(node) as old:
        for number, id in enumerate(ids):
            old.must("grant", ID=id, TTL=500 + number)
            for name in b"ab":
                old.must("put", key=b"lease/%d/%c" % (number, name), lease=id)
    wait_for(lambda: int(node.get("ttl/b").headers["Trilith-TTL"]) < 998, TIMEOUT, "a key to age")
    node.put("brief?ttl=8", "value")  # This write also advances the lease clock of the backup.
    expect(0, "cannot renew them: 4", [node], *EXPORT, snapshot_of(cluster))
    age = time.monotonic() - began

    with restored(cluster) as etcd:

        def lease_of(key):
            id = etcd.must("range", key=key)["kvs"][0]["lease"]
            lease = etcd.must("timetolive", ID=id, keys=True)
            return lease["grantedTTL"], sorted(lease["keys"])

        for key in b"ttl/a", b"ttl/b":
            ttl, keys = lease_of(key)
            assert 1000 - age <= ttl <= 998 and keys == [key]
        for number in range(len(ids)):
            keys = [b"lease/%d/%c" % (number, name) for name in b"ab"]
            assert lease_of(keys[0]) == (500 + number, keys)
        wait_for(lambda: "kvs" not in etcd.must("range", key=b"brief"), TIMEOUT, "the expiry")


def test_an_empty_cluster_gives_an_empty_etcd(new_cluster):
    cluster = new_cluster(1)
    assert export(cluster).items() >= {"keys": 0, "leases": 0, "revision": 2}.items()
    with restored(cluster) as etcd:
        assert etcd.must("put", key=b"first")["header"]["revision"] == 3


@pytest.mark.tier(3)
def test_an_older_source_gets_a_higher_revision(new_cluster):
    """Exports a file, a pipe and a directory, and then a running etcd, which is not older."""
    cluster = new_cluster(1)
    node, path = cluster.leader(), os.path.join(cluster.dir, "backup")
    with Grpc(node) as old:
        put_all(old, [b"a", b"b"], b"saved")
        old.must("put", key=b"a", lease=old.must("grant", TTL=1000)["ID"])
        saved = old.must("range", **ALL)["kvs"]
        expect(0, "Saved", [node], "backup", path)
        put_all(old, [b"b", b"c"], b"later")
        newest, last = old.must("range", **ALL)["kvs"], revision_of(old)
    kill_all(cluster)

    def check(wanted):
        with restored(cluster) as etcd:
            assert etcd.must("range", **ALL)["kvs"] == wanted
            check_compacted(etcd, last + 10**9)
            return revision_of(etcd)

    assert export(cluster, path)["revision"] == check(saved)
    assert export(cluster, "--dir", node.dir)["revision"] == check(newest)
    piped = expect(0, "Exported 2 keys", [], *EXPORT, "-", "-", input=read(path)).stdout
    Path(snapshot_of(cluster)).write_bytes(piped)
    revision = check(saved)
    with running_etcd(cluster, is_restored=True) as etcd:
        words = *EXPORT, "--etcd", f"http://{etcd.address}", snapshot_of(cluster)
        expect(0, "Exported 2 keys and 1 lease ", [], *words)
    assert check(saved) == revision + 1


@pytest.mark.tier(3)
@pytest.mark.needs("openssl")
def test_the_archive_is_exported_at_any_point():
    """One point lies within the revocation of a lease, which needs several revisions."""
    with new_site() as site:
        cluster = site.cluster
        plain = types.SimpleNamespace(dir=cluster.dir, tls=None, headers={})
        site.begin()
        with Grpc(site.node, cluster.keys.root, cluster.tls) as old:
            old.must("put", key=b"permanent")
            old.must("grant", ID=7, TTL=1000)
            for at in range(0, 1500, 100):
                puts = [{"key": b"leased/%d" % (at + i), "lease": 7} for i in range(100)]
                old.must("txn", success=[{"request_put": put} for put in puts])
            before = revision_of(old)
            old.must("revoke", ID=7)
            wanted, last = old.must("range", **ALL)["kvs"], revision_of(old)
        site.wait_point()

        # The token has only the right to make backups.
        credentials = "--token-file", site.dir / "token", "--ca", cluster.keys.ca_file
        assert export(cluster, "--open", *credentials)["revision"] == last + 1
        for point, count in (["--archive"], 1), (["--until-revision", str(before + 1)], 477):
            words = "--open", "--backup-config", "backup.conf", *point
            summary = export(cluster, *words, cwd=site.dir)
            assert summary["keys"] == count
            with restored(plain) as etcd:
                check_compacted(etcd, last + 10**9)
                assert etcd.must("timetolive", ID=7)["TTL"] == -1
                wait_for(lambda: etcd.must("range", **ALL)["kvs"] == wanted, TIMEOUT, "the expiry")


def branch_sizes(path):
    """Returns the number of children of each branch page of a snapshot."""
    data, at, sizes = read(path), 0, []
    while at + PAGE <= len(data):
        kind, count, further = struct.unpack_from("<HHI", data, at + 8)
        sizes += [count] * (kind == 1)
        at += PAGE * (1 + further)
    return sizes


@pytest.mark.tier(3)
def test_large_values_and_deep_trees_survive_changes(new_cluster):
    """The values exceed one run of the sort, and the order of their revisions is random."""
    cluster = new_cluster(1, ["--max-value-size", "2MiB"])
    node, draw = cluster.leader(), random.Random(1)
    # A branch holds 123 leaves, and a leaf only one of these values.
    with Grpc(node) as old:
        put_all(old, [b"page/%03d" % number for number in range(124)], bytes(20000))
        export(cluster)
        assert branch_sizes(snapshot_of(cluster)) == [122, 2, 2], "bbolt needs two children"

        small = [b"small/%05d" % number for number in range(20000)]
        draw.shuffle(small)
        sizes = [2 * MIB] * 2 + [MIB] * 36 + list(range(4000, 4100)) + list(range(8100, 8200))
        draw.shuffle(sizes)
        values = {b"large/%03d" % at: draw.randbytes(size) for at, size in enumerate(sizes)}
        for at, key in enumerate(draw.sample(list(values), len(values))):
            assert node.put(key.decode(), values[key]).status == 201
            put_all(old, small[at :: len(values)], b"v" * 100)
        wanted = old.must("range", **prefix(b"small/"))["kvs"]
    expect(0, "--max-request-bytes: 2", [node], *EXPORT, snapshot_of(cluster))

    with restored(cluster) as etcd:
        assert etcd.must("range", **prefix(b"small/"))["kvs"] == wanted
        for key, value in values.items():
            assert etcd.must("range", key=key)["kvs"][0]["value"] == value, key
        # A compaction makes bbolt free and merge the pages of the snapshot.
        etcd.must("delete", key=b"large/", range_end=b"small/19000")
        etcd.must("compact", revision=revision_of(etcd), physical=True)
        assert etcd.must("range", **ALL)["kvs"] == wanted[19000:]


@pytest.mark.tier(3)
def test_the_memory_does_not_grow_with_the_data():
    rows, limit = 400_000, 80 * MIB

    def limit_memory():
        if not is_sanitized():
            resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))

    with filled_cluster(1, rows) as cluster:
        path, temporary = os.path.join(cluster.dir, "backup"), Path(cluster.dir, "temporary")
        temporary.mkdir()
        expect(0, "Saved", cluster.nodes, "backup", path)
        kill_all(cluster)
        summary = export(cluster, path, env={"TMPDIR": temporary}, preexec_fn=limit_memory)
        assert summary["bytes"] > 1.5 * limit and not os.listdir(temporary)
        with restored(cluster) as etcd:
            assert etcd.must("range", **ALL, count_only=True)["count"] == rows


def test_a_write_during_the_export_fails_it(new_cluster):
    cluster = new_cluster(1)
    node = cluster.leader()
    keys = [b"key/%03d" % number for number in range(100)]
    with Grpc(node) as old:
        put_all(old, keys, bytes(10000))

    def check(write, nodes, *source):
        """The export has read its source when it begins to write, and then waits for the pipe."""
        words = command(nodes, *EXPORT, *source, "-")
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            data = process.stdout.read(1)
            write()
            Path(snapshot_of(cluster)).write_bytes(data + process.stdout.read())
            assert process.wait() == 1 and b"during the export" in process.stderr.read()
        done = restore_snapshot(cluster.dir, os.path.join(tempfile.mkdtemp(dir=cluster.dir), "d"))
        assert done.returncode != 0 and b"missing hash" in done.stderr, done

    export(cluster)
    with running_etcd(cluster, is_restored=True) as etcd, Grpc(etcd) as client:
        check(lambda: client.must("put", key=b"late"), [], "--etcd", f"http://{etcd.address}")
    check(lambda: node.put("late", "value"), [node])
    with Proxy(node, "/v3/lease/timetolive", lambda: node.put("later", "value")) as proxy:
        refused(cluster, 1, "read-only on", nodes=[proxy])


@pytest.mark.tier(3)
def test_unsuitable_sources_are_refused(new_cluster):
    cluster = new_cluster(1)
    node, path = cluster.leader(), os.path.join(cluster.dir, "backup")
    with Grpc(node) as old:
        # Only a sort of more than 16 MiB needs a temporary file.
        put_all(old, [b"key/%04d" % number for number in range(3000)], bytes(6000))
    expect(0, "Saved", [node], "backup", path)
    for option in "--prefix=a", "--start=a", "--end=a", "--consistency=local":
        refused(cluster, 2, "exclude each other", option)
    refused(cluster, 1, "standard input", "-", input=read(path)[:-1])
    refused(cluster, 1, "temporary file", path, env={"TMPDIR": "/nowhere"})
    expect(1, "No space left", [], *EXPORT, path, "/dev/full")
    expect(2, "expected a name for the export", [node], *EXPORT, path)

    sharded = new_cluster(1, ["--shards", "1"])
    refused(sharded, 1, "the cluster has shards")
    expect(0, "Saved", sharded.nodes, "backup", path)
    refused(sharded, 1, "backup has shards", path)

    with restore_target(1) as target:
        expect(1, "", target.nodes, "restore", "-", input=read(path)[:-100])
        kill_all(target)
        half = back_up_directory(target.nodes[0], 1, "is not complete")
        refused(cluster, 1, "restore was not complete", half)

    flush(node, 1)
    kill_all(cluster)
    os.remove(os.path.join(node.dir, LOG))
    refused(cluster, 1, "is incomplete", "--dir", node.dir, "--salvage")
