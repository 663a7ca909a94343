"""Checks that the data directories and backups of each closed format version keep their content.

stored_formats/N.tar.xz was written when format version N was closed, and never changes. For a node
without shards and for a node with shards, the archive has a data directory, a backup, and the
responses to some reads. The node was killed, so half of its writes are in the tables, and the other
half must be replayed from the log. Since format 8, the last commit is only in a redo record.

stored_formats/COMMIT.tar.xz has the same files from the programs of that commit. For both kinds of
node, it also has a log archive with the rows that it must restore. The archive's only backup is
empty, so all rows are replayed from its segments.

stored_formats/too-old.tar.xz has a data directory and a backup in format 6. In `marked`, it has both
again after an upgrade to format 7.
"""

import base64
import hashlib
import json
import os
import pathlib
import signal
import struct
import subprocess
import sys

from urllib.parse import quote

import pytest

from lib.backups import LOG, rows_of_export
from lib.cluster import ROOT, Cluster, Node, program, run_trilith, wait_for
from lib.etcd_api import Gateway, add_user
from lib.old_version import OLD_FORMAT, build_old, groups_of, replace, wait_equal
from lib.secured import add_token, ask, bearer, expect
from lib.server_process import EXIT_DIR

pytestmark = [
    pytest.mark.tier(1),
    pytest.mark.skipif(
        sys.byteorder != "little" or sys.maxsize < 1 << 32,
        reason="the data directories are for little-endian machines with 64 bits",
    ),
]

ARCHIVES = pathlib.Path(ROOT, "tests", "system", "stored_formats")
CLOSED_VERSIONS = [7, 8, 9, 10]
COMMITS = ["573e78cd", "8df92db6"]  # builds with the formats 7 and 8
KINDS = {"single": [], "sharded": ["--shards", "1"]}
TTL_S = 1_000_000_000
ALL_ROWS = "/v1/kv"
CHANGING_FIELDS = ("ttl", "remaining", "expired", "overlap_end_ms")


class Settings:
    write = False  # whether to add the archive of this build's format version to the sources
    old = ""  # a directory with the programs of the previous version, which are then not built


class FixedCluster(Cluster):
    """A secured cluster of one node. A data directory belongs to an address, so the node's address
    is fixed."""

    def __init__(self, kind, start=True):
        super().__init__(1, [*KINDS[kind], "--zone", "north"], start=start, secured=True)
        self.node = self.nodes[0]

    def make_nodes(self, count):
        return [Node(self, 1805, "127.0.5.1")]

    def trilith(self, *words):
        done = run_trilith(self.nodes, "--secret-file", self.keys.secret_file, *words, text=True)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout.strip()

    def read(self, path):
        """Returns the JSON of a response, without the fields that change as time passes."""
        body = expect(self.node.request("GET", path), 200).body
        return json.loads(
            body,
            object_hook=lambda fields: {
                k: v for k, v in fields.items() if k not in CHANGING_FIELDS
            },
        )


# ---- writing an archive ----


def write_compound_transaction(node, name):
    def encode(text):
        return base64.b64encode(text.encode()).decode()

    def put(key):
        return {"request_put": {"key": encode(f"{name}/{key}"), "value": encode(key)}}

    compare = {
        "key": encode(f"{name}/"),
        "range_end": encode(f"{name}0"),
        "target": "VERSION",
        "result": "GREATER",
        "version": 0,
    }
    nested = put("nested")
    for _ in range(8):
        nested = {"request_txn": {"success": [nested]}}
    txn = {"compare": [compare], "success": [put("outer"), nested]}
    assert expect(node.request("POST", "/v3/kv/txn", json.dumps(txn)), 200).json()["succeeded"]


def write_long_part(cluster, name):
    """Commits a transaction across tablets, one of which gets more than 128 operations."""
    deletes = [{"op": "delete", "key": f"{name}/{{long}}{n}"} for n in range(200)]
    keys = [f"{name}/{{long}}", *(f"{name}/short/{n}" for n in range(3))]
    puts = [{"op": "put", "key": key, "value": key} for key in keys]
    cluster.trilith("txn", json.dumps({"then": deletes + puts}))


def write_users(cluster, name):
    """Creates a user with a password and a role, a blocked name, and a key with a partner's lease."""
    node = cluster.node
    with Gateway(node, cluster.keys.root) as admin:
        add_user(admin, f"{name}-user", name, f"{name}/".encode())
    cluster.trilith("token", "add", f"{name} blocked", "--certificate", "--read", name)
    cluster.trilith("token", "remove", f"{name} blocked")

    owner, partner = (bearer(add_token(node, f"{name}-{n}", write=[f"{name}/"])) for n in range(2))
    granted = node.request("POST", f"/v1/leases?ttl={TTL_S}&tag={name}", headers=owner)
    lease = expect(granted, 201).json()["lease"]
    expect(node.put(quote(f"{name}/{{{name}}}shared") + f"?lease={lease}", "", partner), 201)


def write_data(cluster, kind, name):
    """Writes keys below `name`. Returns the paths of reads that show these writes, and a token that
    may read the keys."""
    node = cluster.node
    expect(node.request("PUT", f"/v1/version-rules?prefix={name}/&count=3"), 200)
    expect(node.put(f"{name}/large", bytes(range(256)) * 40, {"Content-Type": "image/png"}), 201)
    expect(node.put(f"{name}/expiring?ttl={TTL_S}", "soon"), 201)
    for sequence in "1", "2", "2":
        session = {"Trilith-Sequence": sequence, "Trilith-Nonce": sequence * 18}
        node.request(
            "POST", f"/v1/kv/{name}/count?op=incr", headers={"Idempotency-Key": name, **session}
        )
    assert node.get(f"{name}/count").body == b"2"
    cluster.trilith(
        "txn",
        json.dumps(
            {"then": [{"op": "put", "key": f"{name}/txn/{n}", "value": str(n)} for n in range(12)]}
        ),
    )
    if kind == "single":
        write_compound_transaction(node, name)
    else:
        write_long_part(cluster, name)
    for element in '"first"', "2":
        headers = {"Content-Type": "application/json"}
        node.request("POST", f"/v1/kv/{name}/list?op=append", element, headers)
    assert node.get(f"{name}/list").json() == ["first", 2]

    lease = cluster.trilith("lease", "grant", "--ttl", str(TTL_S), "--tag", name)
    cluster.trilith("put", f"{name}/{{{name}}}", "leased", "--lease", lease)
    cluster.trilith("lease", "renew", lease)
    lock = f"/v1/kv/{name}/lock?holder=holder-of-a-lock-"
    expect(node.request("POST", f"{lock}1&op=lock&ttl={TTL_S}"), 201)
    expect(node.request("POST", f"{lock}2&op=lock&ttl={TTL_S}&wait=1ms"), 409)
    expect(node.request("POST", f"{lock}1&op=unlock"), 200)
    expect(node.request("POST", f"{lock}2&op=lock&ttl={TTL_S}"), 200)
    for length, query in (
        (481, ""),
        (1000, f"?ttl={TTL_S}"),
        (2000, f"?lease={lease}"),
        (4095, ""),
        (4096, ""),
    ):
        expect(node.put(quote(f"{name}/{{{name}}}".ljust(length, "k")) + query, "long"), 201)
    expect(node.put(f"{name}/txn/1".ljust(3000, "k"), "deleted"), 201)
    expect(
        node.request(
            "POST",
            "/v1/schedule/record",
            json.dumps({"name": name, "destination": f"/{name}/backup", "bytes": 1}),
        ),
        200,
    )

    indexes = [1 for _ in cluster.read("/v1/status")["groups"]]
    archived = json.dumps({"name": name, "time_ms": 1, "indexes": indexes})
    expect(node.request("POST", "/v1/schedule/archived", archived), 200)
    write_users(cluster, name)
    for _ in range(3):
        node.put(f"{name}/repeated", "equal")
    for is_read_only in True, False:
        body = json.dumps({"read_only": is_read_only})
        expect(node.request("POST", "/v1/cluster/read-only", body), 200)

    position = cluster.trilith("checkpoint")
    cluster.trilith("delete", "--prefix", f"{name}/txn/1")
    if kind == "single":
        expect(node.request("DELETE", f"/v1/kv?prefix={name}/txn/2&atomic=1"), 200)
    cluster.trilith("token", "add", f"{name}-backup", "--backup", "--expires", "90d")
    add_token(node, name, read=[f"{name}/"])
    token = cluster.trilith("token", "rotate", name, "--overlap", "1h")
    expect(node.request("DELETE", f"/v1/versions/{name}/count"), 200)
    versions = f"/v1/versions?prefix={name}/"
    return [f"/v1/leases/{lease}", f"{ALL_ROWS}?at={position}", versions], token


def undo_last_commit(data_dir):
    """Discards the log's newest meta page, as a power cut could, if a redo record has its commit.
    Returns whether there is such a record."""
    with open(os.path.join(data_dir, LOG), "r+b") as file:
        pages = file.read(4096), file.read(4096)
        meta_id, record_id = min(struct.unpack_from("<144xQ368xQ", page) for page in pages)
        if record_id != meta_id + 1:
            return False
        file.seek(record_id % 2 * 4096 + 16)
        file.write(pages[meta_id % 2][16:144] + struct.pack("<Q", meta_id - 1))
        return True


def write_kind(kind, directory, needs_redo):
    """Saves a node's data directory, backup and responses in `directory`, and returns their format
    version."""
    os.mkdir(directory)
    with FixedCluster(kind) as cluster:
        tokens = {}
        flushed_paths, tokens["flushed"] = write_data(cluster, kind, "flushed")
        assert cluster.node.kill(signal.SIGTERM) == 0
        cluster.node.start()
        cluster.wait_ready()
        logged_paths, tokens["logged"] = write_data(cluster, kind, "logged")
        expect(cluster.node.put("redone", "value"), 201)
        responses = {
            path: cluster.read(path)
            for path in (ALL_ROWS, "/v1/tokens", *flushed_paths, *logged_paths)
        }
        with open(os.path.join(directory, "expected.json"), "w") as file:
            json.dump({"tokens": tokens, "responses": responses}, file, indent=1)
        cluster.node.kill()
        subprocess.run(
            ["cp", "-r", "--sparse=always", cluster.node.dir, os.path.join(directory, "data")],
            check=True,
        )
        has_redo = undo_last_commit(os.path.join(directory, "data"))
        assert has_redo or not needs_redo, "the last commit was no small write; repeat the test"

        # Take the backup after copying the data directory, because a backup flushes the tables and
        # the copy must need log replay.
        cluster.node.start()
        cluster.wait_ready()
        cluster.trilith("backup", os.path.join(directory, "backup"))
        return cluster.read("/v1/cluster")["format_version"]


# ---- checking an archive ----


def is_contained(expected, found):
    """Returns whether the JSON values are equal, apart from fields that a later version has
    added."""
    if isinstance(expected, dict):
        return all(
            name in found and is_contained(value, found[name]) for name, value in expected.items()
        )
    if isinstance(expected, list):
        return len(expected) == len(found) and all(map(is_contained, expected, found))
    return expected == found


def check_login(node, name):
    with Gateway(node) as client:
        ticket = client.must("authenticate", name=f"{name}-user", password=name)["token"]
    expect(node.get(f"{name}/count", headers=bearer(ticket)), 200)


def check_content(cluster, responses, tokens):
    for path, expected in responses.items():
        found = cluster.read(path)
        assert is_contained(expected, found), (path, expected, found)
    for name, token in tokens.items():
        expect(ask(cluster.node, bearer(token), "GET", f"/v1/kv/{name}/count"), 200)
        check_login(cluster.node, name)
    cluster.trilith("scrub")
    expect(cluster.node.put("new", "value"), 201)


def check_kind(kind, directory):
    with open(os.path.join(directory, "expected.json")) as file:
        expected = json.load(file)
    with FixedCluster(kind, start=False) as cluster:
        os.rename(os.path.join(directory, "data"), cluster.node.dir)
        cluster.node.start()
        cluster.wait_ready()
        check_content(cluster, **expected)
        assert "level=error" not in cluster.node.log_text()
    with FixedCluster(kind) as cluster:
        cluster.trilith("restore", os.path.join(directory, "backup"))
        check_content(
            cluster,
            {ALL_ROWS: {"items": expected["responses"][ALL_ROWS]["items"]}},
            expected["tokens"],
        )


def unpack(name, directory):
    subprocess.run(["tar", "-xmf", ARCHIVES / f"{name}.tar.xz", "-C", directory], check=True)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.tier(2)
@pytest.mark.parametrize("version", [*CLOSED_VERSIONS, *COMMITS])
def test_data_of_a_closed_format_keeps_its_content(version, kind, tmp_path):
    unpack(version, tmp_path)
    check_kind(kind, tmp_path / kind)


@pytest.mark.needs("zstd")
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("commit", COMMITS)
def test_the_log_archive_of_an_older_build_is_restored_whole(commit, kind, tmp_path):
    unpack(commit, tmp_path)
    config, backup = tmp_path / "backup.conf", str(tmp_path / "restored")
    config.write_text(f"BACKUP_DESTINATION={tmp_path / kind / 'archive'}\n")
    done = run_trilith([], "backup", "--archive", "--backup-config", str(config), backup)
    assert done.returncode == 0, done
    rows = rows_of_export(run_trilith([], "export", backup, "-").stdout)
    assert rows == json.loads((tmp_path / kind / "archived.json").read_text())


@pytest.mark.tier(3)
@pytest.mark.needs("history")
def test_a_cluster_that_skipped_the_last_mark_is_upgraded(settings, tmp_path):
    """The nodes run the previous version, but the cluster has the format before that version's."""
    old = os.path.join(os.path.abspath(settings.old or build_old()), "trilithd")
    unpack(OLD_FORMAT - 1, tmp_path)
    expected = json.loads((tmp_path / "single" / "expected.json").read_text())

    def formats():
        return {group["format_version"] for node in cluster.nodes for group in groups_of(node)}

    def is_finished():
        words = "--secret-file", cluster.keys.secret_file, "upgrade", "finish"
        return run_trilith(cluster.nodes, *words).returncode == 0

    with FixedCluster("single", start=False) as cluster:
        os.rename(tmp_path / "single" / "data", cluster.node.dir)
        for node in cluster.node, cluster.add(cluster.node), cluster.add(cluster.node):
            node.program = old
            cluster.wait_ready([node.start()])
        cluster.wait_members(cluster.nodes)

        for number, path in enumerate([program("trilithd"), old, program("trilithd")]):
            for node in cluster.nodes:
                replace(cluster, [node], path)
                expect(node.put(f"~{number}/{node.port}", "value"), 201)
        assert formats() == {OLD_FORMAT - 1}

        wait_for(is_finished, 10, "the end of the upgrade")
        wait_for(lambda: formats() == {OLD_FORMAT + 1}, 10, "the mark in every group")
        wait_equal(cluster)
        items = expected["responses"][ALL_ROWS]["items"]
        found = cluster.read(ALL_ROWS)["items"]
        assert is_contained(items, found[: len(items)]) and len(found) == len(items) + 9


def test_a_record_of_an_archive_replaces_the_stored_indexes():
    def count_stored(has_indexes=True):
        index = 0x123456789ABC
        fields = {"indexes": [index, 0]} if has_indexes else {}
        body = json.dumps({"name": "a", "time_ms": 1, **fields})
        expect(cluster.node.request("POST", "/v1/schedule/archived", body), 200)
        log = expect(cluster.node.request("GET", "/v1/log/raw?group=0&from=1&limit=1000"), 200)
        return log.body.count(index.to_bytes(8, "little"))

    with FixedCluster("single") as cluster:
        assert count_stored() == 1
        assert count_stored(has_indexes=False) == 1, "the new row has no indexes"


@pytest.mark.tier(3)
def test_data_of_the_open_format_is_read_back(tmp_path, settings):
    """With `--set write=yes`, this test also saves the archive that closes the format."""
    [version] = {write_kind(kind, tmp_path / kind, settings.write) for kind in KINDS}
    if settings.write:
        assert version not in CLOSED_VERSIONS, "a change needs a new format version"
        options = ["--sparse", "--owner=0", "--group=0", "-C", tmp_path]
        subprocess.run(
            ["tar", "-cJf", ARCHIVES / f"{version}.tar.xz", *options, *KINDS], check=True
        )

    for kind in KINDS:
        check_kind(kind, tmp_path / kind)


# ---- data that is too old ----


def digests_of(directory):
    """Returns the paths of all files and folders below the directory, with a digest for each
    file."""
    return {
        path: path.is_file() and hashlib.sha256(path.read_bytes()).digest()
        for path in pathlib.Path(directory).rglob("*")
    }


def test_data_that_is_too_old_is_refused_and_unchanged(tmp_path):
    unpack("too-old", tmp_path)
    data, backup = str(tmp_path / "data"), str(tmp_path / "backup")
    before = digests_of(tmp_path)

    with Cluster(1) as empty, FixedCluster("single", start=False) as cluster:
        output = os.path.join(cluster.dir, "output")
        cluster.node.dir = data
        cluster.node.start().wait_exit(EXIT_DIR)
        assert "format 6, which is too old" in cluster.node.log_text()

        for words in (
            ["inspect", data],
            ["backup", "--dir", data, output],
            ["backup", "--dir", data, "--salvage", output],
            ["verify", backup],
            ["export", backup, "-"],
            ["restore", backup],
        ):
            done = run_trilith(empty.nodes, *words, text=True)
            assert (
                done.returncode != 0 and "too old" in done.stderr and "damaged" not in done.stderr
            ), done
        assert digests_of(tmp_path) == before

        # A cluster must remain writable after it has refused to restore a backup.
        expect(empty.nodes[0].put("new", "value"), 201)


def test_a_cluster_that_was_formed_in_too_old_a_format_moves_by_a_backup(tmp_path):
    unpack("too-old", tmp_path)
    with FixedCluster("single", start=False) as cluster:
        cluster.node.dir = str(tmp_path / "marked" / "data")
        cluster.node.start().wait_exit(EXIT_DIR)
        assert "formed in format 6, which is too old" in cluster.node.log_text()

    with FixedCluster("single") as cluster:
        cluster.trilith("restore", str(tmp_path / "marked" / "backup"))
        assert cluster.node.get("logged/count").body == b"2"
