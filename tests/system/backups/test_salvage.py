"""Tests trilith backup --dir --salvage, inspect of damaged directories, and the restore of partial
backups.

Most tests damage copies of one data directory, whose log no longer begins with its first entry.
Every salvage is compared with what the clients have seen: a key is saved in its last state, or the
file says that it may not be.
"""

import base64
import collections
import glob
import json
import os
import random
import shutil
import signal
import subprocess

import pytest

from lib.backups import (
    LOG,
    PAGE,
    TABLE,
    change,
    command,
    expect,
    files_of,
    filled_cluster,
    flip,
    flip_items,
    flip_value,
    items_of,
    newest_meta,
    read,
    restore_target,
    root_of,
    rows_of_file,
    rows_of_node,
    trim_log,
    verify,
)
from lib.cluster import base_directory, wait_for
from lib.needs import NAMESPACES, USER_NAMESPACE, has_user_namespaces

RANDOM_KEYS = [f"random/{i:02}" for i in range(40)]
SAMPLE_COUNT = 20


class Settings:
    exhaustive = False  # whether to damage every page and every random key, and not a sample


# ---- damaging tables and logs ----


def with_page(data, at, page):
    return data[:at] + page + data[at + PAGE :]


# ---- creating the data directory to salvage ----


def by_key(rows):
    return {row[0].decode(): row[1:] for row in rows}


def post(node, path, body=None, headers=None):
    response = node.request("POST", path, body, headers)
    assert response.status in (200, 201), response
    return response


def transact(node, condition, then, otherwise=()):
    post(
        node,
        "/v1/txn",
        json.dumps({"if": condition, "then": then, "else": otherwise}),
        {"Content-Type": "application/json"},
    )


def put_op(key, value):
    return {"op": "put", "key": key, "value": value}


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def compare_range(node, start, end, key, **comparison):
    """Runs an etcd transaction that compares a range of keys, and stores the result in `key`. The
    comparison must succeed."""
    then, otherwise = (
        [{"request_put": {"key": encoded(key), "value": encoded(value)}}]
        for value in ("right", "wrong")
    )
    compare = [{"key": encoded(start), "range_end": encoded(end), **comparison}]
    assert post(
        node, "/v3/kv/txn", json.dumps({"compare": compare, "success": then, "failure": otherwise})
    ).json()["succeeded"]


class Source:
    """A stopped node's data directory, copies of which the tests damage. An earlier version of its
    table is kept, to test log replay."""

    def __init__(self, cluster, generator):
        self.node, self.generator = cluster.nodes[0], generator
        self.older, self.early_table = cluster.dir + "/older.backup", cluster.dir + "/early.mdb"
        self.values = collections.defaultdict(set)  # every value that each key has had
        self.write_first_part()
        self.node.kill(signal.SIGTERM)
        shutil.copy(*glob.glob(f"{self.node.dir}/{TABLE}"), self.early_table)
        cluster.wait_ready([self.node.start(["--log-retain", "128MiB"])])
        self.write_dependent_requests()
        self.write_random_requests()
        self.wanted = self.observe()
        self.flush()
        self.node.kill(signal.SIGTERM)
        trim_log(self.node.dir)
        report = json.loads(expect(0, "", [], "-o", "json", "inspect", self.node.dir).stdout)
        assert report["groups"][1]["first"] > 1, report

    def observe(self, query=""):
        rows = by_key(rows_of_node(self.node, query))
        for key, row in rows.items():
            self.values[key].add(row[0])
        return rows

    def flush(self):
        expect(0, "Saved", [self.node], "backup", "/dev/null")

    def write_first_part(self):
        node = self.node
        self.kept, self.revoked = (
            post(node, "/v1/leases?ttl=3600").json()["lease"] for _ in range(2)
        )
        for key in (
            "append",
            "counter",
            "condition",
            "guard",
            "range/a",
            "range/b",
            "replaced",
            "quiet",
            "unchanged",
            "compared/a",
            "compared/b",
            *RANDOM_KEYS,
            f"kept?lease={self.kept}",
            f"revoked/a?lease={self.revoked}",
            f"revoked/b?lease={self.revoked}",
        ):
            assert node.put(key, "10").status == 201
        self.observe()
        expect(0, "Saved", [node], "backup", self.older)
        assert node.put("quiet", "11").status == 200 and node.put("recent", "11").status == 201
        post(node, "/v1/kv/retried?op=incr", None, {"Idempotency-Key": "once"})
        self.flush()
        self.observe()

    def write_dependent_requests(self):
        node = self.node
        assert node.put("expiring?ttl=1", "1").status == 201
        self.values["expiring"].add(b"1")  # The key may expire before it can be read.
        post(node, "/v1/kv/append?op=append", "x")
        post(node, "/v1/kv/counter?op=incr")
        transact(
            node,
            [{"key": "counter", "value": "11"}],
            [put_op("follower", "right")],
            [put_op("follower", "wrong")],
        )
        assert node.put("condition", "wrong", {"If-None-Match": "*"}).status == 412
        # Make a write conditional on a revision, which `backup --salvage` cannot compute once it
        # has skipped an earlier log entry.
        etag = node.put("etag", "first").headers["ETag"]
        assert node.put("etag", "second", {"If-Match": etag}).status == 200
        self.values["etag"].add(b"first")
        transact(
            node,
            [{"key": "guard", "exists": True}],
            [put_op("then", "right")],
            [put_op("else", "wrong")],
        )
        # Use a revision in an etcd comparison. `backup --salvage` cannot compute revisions once it
        # has skipped a log entry.
        revision = node.put("stamp", "1").revision
        compare_range(
            node, "compared/", "compared0", "all_compared", target="VALUE", value=encoded("10")
        )
        compare_range(node, "stamp", "stamq", "all_stamped", target="MOD", mod_revision=revision)
        assert node.request("DELETE", "/v1/kv?prefix=range/").status == 200
        assert node.put("replaced", "12").status == 200
        post(node, "/v1/kv/retried?op=incr", None, {"Idempotency-Key": "once"})
        assert node.request("DELETE", f"/v1/leases/{self.revoked}").status == 200
        assert node.put("bench/0000000100", "y" * 256).status == 200

    def write_random_requests(self):
        node, choose, rows = self.node, self.generator.choice, self.observe("&prefix=random/")
        for i in range(60):
            key, other, third = self.generator.sample(RANDOM_KEYS, 3)
            value, _, revision, version = rows.get(key, (b"", None, 1, 0))
            session = choose(({}, {"Idempotency-Key": "session", "Trilith-Sequence": str(i + 1)}))
            kind = choose(("put", "delete", "append", "incr", "conditional", "txn", "txn"))
            if kind == "txn":
                condition = choose(
                    (
                        {"value": value.decode()},
                        {"revision": revision},
                        {"version": version},
                        {"exists": False},
                    )
                )
                transact(
                    node,
                    [{"key": key, **condition}],
                    [{"op": "append", "key": other, "value": "1"}],
                    [put_op(third, str(i))],
                )
            elif kind == "conditional":
                node.put(
                    key,
                    str(i),
                    choose(
                        ({"If-Match": f'"{revision}"'}, {"If-Match": "*"}, {"If-None-Match": "*"})
                    ),
                )
            else:
                method, query, body = {
                    "put": ("PUT", "", str(i)),
                    "delete": ("DELETE", "", None),
                    "append": ("POST", "?op=append", "7"),
                    "incr": ("POST", "?op=incr", None),
                }[kind]
                response = node.request(method, f"/v1/kv/{key}{query}", body, session)
                assert response.status in (200, 201, 404)
            rows = self.observe("&prefix=random/")
        wait_for(lambda: node.get("expiring").status == 404, 30, "the key to expire")

    def copy(self, pattern=None, how=None, is_early=False):
        """Returns a copy of the data directory in which `how` has damaged the files that match
        `pattern`. With `is_early` the copy has an outdated table, so the log must be replayed."""
        copy = self.node.dir + ".copy"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(self.node.dir, copy)
        if is_early:
            shutil.copy(self.early_table, *glob.glob(f"{copy}/{TABLE}"))
        if pattern:
            change(copy, pattern, how)
        return copy

    def salvage(self, *damage, **options):
        return Salvage(self.copy(*damage, **options), self.wanted, self.values)


class Salvage:
    """Runs `trilith backup --salvage` on a damaged data directory, and checks that each key in the
    backup is either correct or declared as uncertain."""

    def __init__(self, directory, wanted, values):
        self.directory, self.path = directory, directory + ".backup"
        if os.path.exists(self.path):
            os.unlink(self.path)
        done = subprocess.run(
            command([], "backup", "--dir", directory, "--salvage", self.path),
            capture_output=True,
            timeout=120,
        )
        assert done.returncode in (0, 1) and os.path.exists(self.path), done
        self.messages, report, self.rows = (
            done.stderr.decode(),
            verify(self.path),
            by_key(rows_of_file(self.path)),
        )
        self.ranges = [
            (bytes.fromhex(r["start"]), bytes.fromhex(r["end"])) for r in report["skipped"]
        ]
        self.is_truncated = any(group["truncated"] for group in report["groups"])
        assert (
            report["partial"] == bool(self.ranges or self.is_truncated) == (done.returncode == 1)
        ), (report, done)
        assert not report["missing_groups"], (report, done)
        self.skipped = {
            key
            for key in {*values, *wanted, *self.rows}
            if any(start <= b"r" + key.encode() < end for start, end in self.ranges)
        }
        for key, row in self.rows.items():
            assert row[0] in values[key], f"{key} never had the value {row[0]}"
        if any(group["truncated"] for group in report["groups"] if group["group"] > 0):
            return
        for key in {*wanted, *self.rows} - self.skipped:
            assert key in wanted and key in self.rows, (key, done)
            (value, content_type, revision, version), right = self.rows[key], wanted[key]
            assert (value, content_type, version) == (right[0], right[1], right[3]), (
                key,
                self.rows[key],
                right,
            )
            assert revision == right[2] or (self.ranges and revision > right[2]), (
                key,
                self.rows[key],
                right,
            )

    def is_complete(self):
        return not self.ranges and not self.is_truncated


def inspect_damaged(directory):
    """Runs `trilith inspect` on a damaged data directory, and returns its descriptions of the
    damage and of the lost data."""
    report = json.loads(expect(1, "", [], "-o", "json", "inspect", directory).stdout)
    return [damage["reason"] for damage in report["damage"]], [
        lost["text"] for lost in report["lost"]
    ]


# ---- tests of `trilith backup --salvage` ----


@pytest.fixture(autouse=True)
def temporary_files(monkeypatch):
    """Keeps the temporary files of `trilith backup --dir` beside the nodes' data."""
    monkeypatch.setenv("TMPDIR", base_directory())


@pytest.fixture(scope="module")
def source(seed):
    with filled_cluster(1, 200, "--log-retain", "0") as cluster:
        yield Source(cluster, random.Random(seed))


def sample(generator, choices, settings):
    if settings.exhaustive:
        return choices
    return generator.sample(choices, min(SAMPLE_COUNT, len(choices)))


def test_an_intact_directory_is_saved_completely(source):
    assert source.salvage().is_complete() and source.salvage(is_early=True).is_complete()
    copy = source.copy()
    for directory in (copy, *glob.glob(copy + "/kv.1.*")):
        open(directory + "/damaged", "w").close()
    files = files_of(copy)
    assert Salvage(copy, source.wanted, source.values).is_complete() and files_of(copy) == files


@pytest.mark.needs("namespaces")
def test_a_read_only_directory_is_saved(source):
    unshare = [*NAMESPACES, *USER_NAMESPACE * has_user_namespaces()]
    copy = source.copy(is_early=True)
    mount = [*unshare, "sh", "-ec", 'mount --bind -o ro "$0" "$0"; test ! -w "$0"; exec "$@"', copy]
    for words in (
        ["inspect", copy],
        ["backup", "--dir", copy, copy + ".1"],
        ["backup", "--dir", copy, "--salvage", copy + ".2"],
    ):
        subprocess.run([*mount, *command([], *words)], check=True, capture_output=True)
    assert by_key(rows_of_file(copy + ".1")) == by_key(rows_of_file(copy + ".2")) == source.wanted


def test_a_damaged_value_loses_only_its_key(source):
    saved = source.salvage(TABLE, flip_value("quiet"))
    assert saved.skipped == {"quiet"} and "key 'quiet'" in saved.messages, saved.messages
    expect(1, "--salvage", [], "backup", "--dir", saved.directory, saved.path + ".plain")
    expect(1, "LOST in group 1: key 'quiet'", [], "inspect", saved.directory)
    expect(0, "Skipped in group 1: key 'quiet'", [], "verify", saved.path)
    expect(1, '"missing_tablets":[1]', [], "export", saved.path, "-", "--prefix", "q")
    for bound in ["--end", "quiet"], ["--start", "quiet!"]:
        expect(0, "Exported", [], "export", saved.path, "-", *bound)


def test_a_damaged_key_loses_the_range_between_its_neighbors(source):
    saved = source.salvage(TABLE, lambda data: flip(data, items_of(data)[b"rquiet"].key_at + 1))
    assert saved.skipped & source.wanted.keys() == {"quiet"}, saved.messages
    assert "all keys after 'kept' and before" in saved.messages, saved.messages


def test_a_damaged_idempotency_record_loses_no_key(source):
    saved = source.salvage(TABLE, flip_items(b"s"))
    assert saved.rows == source.wanted, saved.messages
    assert not saved.skipped, saved.messages
    assert "idempotency record" in saved.messages, saved.messages


def test_a_damaged_state_row_loses_no_key(source):
    saved = source.salvage(TABLE, flip_items(b"m"))
    assert saved.rows == source.wanted, saved.messages
    assert saved.is_truncated, saved.messages
    assert "state row" in saved.messages, saved.messages


def test_a_damaged_identity_is_ignored(source):
    # Damage the format version (offset 17) and the store id (offset 40) in the node's identity
    # file.
    for at in (17, 40):
        saved = source.salvage(
            "identity", lambda data, at=at: data[:at] + bytes([data[at] ^ 2]) + data[at + 1 :]
        )
        assert saved.is_complete() and "identity is ignored" in saved.messages, saved.messages
    report = json.loads(expect(1, "", [], "-o", "json", "inspect", saved.directory).stdout)
    assert len(report["groups"]) == 2
    assert [damage["file"] for damage in report["damage"]] == [saved.directory + "/identity"]


@pytest.mark.parametrize(
    "pattern, page_of",
    [
        (TABLE, lambda data: PAGE * root_of(data)),
        (TABLE, lambda data: items_of(data)[b"rquiet"].page),
        (LOG, lambda data: PAGE * root_of(data)),
    ],
    ids=["table_root", "table_leaf", "log_root"],
)
def test_a_wrong_page_number_is_damage_without_loss(source, pattern, page_of):
    """Checks that `inspect` reports a wrong number in a page's header as damage without data loss.
    LMDB can read such a page, but the next write would free another page in its place."""
    (reason,), lost = inspect_damaged(source.copy(pattern, lambda data: flip(data, page_of(data))))
    assert "the number of a page is wrong" in reason and not lost, (reason, lost)


def test_inspect_reports_no_loss_while_the_log_is_complete(new_cluster):
    """Checks that `trilith inspect` reports no loss for a missing or damaged table while the Raft
    log is complete. Without the log, damage that affects only the table's history of past changes
    must not count as lost keys."""
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    assert all(node.put(key, "value").status == 201 for key in "xyz")
    node.kill(signal.SIGTERM)
    expect(0, "as it was written", [], "inspect", node.dir)
    for table in glob.glob(node.dir + "/kv.*"):
        os.rename(table, cluster.dir + "/moved")
        assert inspect_damaged(node.dir) == (
            ["the table is missing, but the log reaches back to the beginning"],
            [],
        )
        os.rename(cluster.dir + "/moved", table)
    change(node.dir, TABLE, flip_value("x"))
    assert inspect_damaged(node.dir)[1] == []

    shutil.rmtree(node.dir + "/log")
    data = read(*glob.glob(f"{node.dir}/{TABLE}"))
    key, history = min(item for item in items_of(data).items() if item[0] > b"rz")
    assert key.startswith(b"v"), key
    for row_damage, at, lost in (
        (data, history.key_at + 1, []),
        (
            flip(data, items_of(data)[b"ry"].key_at + 1),
            history.value_at + 20,
            ["group 1: all keys after 'x' and before 'z'"],
        ),
    ):
        change(node.dir, TABLE, lambda _, damaged=flip(row_damage, at): damaged)
        assert inspect_damaged(node.dir)[1] == ["group 1: key 'x'", *lost]


def test_lost_and_stale_table_pages_are_bypassed_or_reported(source):
    # If LMDB's newest meta page is lost, `backup --salvage` uses the older meta page and replays
    # the log from there.
    assert source.salvage(
        TABLE, lambda data: with_page(data, newest_meta(data), bytes(PAGE))
    ).is_complete()

    assert source.salvage(
        TABLE, lambda data: with_page(data, PAGE * root_of(data), bytes(PAGE))
    ).is_complete()

    saved = source.salvage(
        TABLE, lambda data: with_page(data, items_of(data)[b"rbench/0000000050"].page, bytes(PAGE))
    )
    assert "bench/0000000050" in saved.skipped and len(saved.skipped) <= PAGE // 256, saved.messages

    def with_stale_leaf(data):
        early, key = read(source.early_table), b"rbench/0000000100"
        at, early_at = items_of(data)[key].page, items_of(early)[key].page
        return with_page(data, at, data[at : at + 8] + early[early_at + 8 : early_at + PAGE])

    saved = source.salvage(TABLE, with_stale_leaf)
    assert saved.skipped >= source.wanted.keys() == saved.rows.keys()
    assert saved.rows != source.wanted

    copy = source.copy(TABLE, lambda data: bytes(2 * PAGE) + data[2 * PAGE :])
    expect(1, "group 1 is left out", [], "backup", "--dir", copy, "--salvage", "/dev/null")
    shutil.rmtree(*glob.glob(copy + "/kv.1.*"))
    expect(1, "group 1 is left out", [], "backup", "--dir", copy, "--salvage", "/dev/null")


def test_a_damaged_log_loses_only_what_the_table_lacks(source):
    def damage_entry(data):
        return data.replace(b"y" * 256, b"x" + b"y" * 255)

    # A damaged log entry loses nothing if the table already contains its effect.
    assert source.salvage(LOG, damage_entry).is_complete()
    saved = source.salvage(LOG, damage_entry, is_early=True)
    assert saved.is_truncated
    assert saved.rows["replaced"][0] == b"12"
    assert saved.rows["bench/0000000100"][0] != b"y" * 256
    expect(0, "later entries may be lost", [], "verify", saved.path)
    copy = source.copy(LOG, lambda data: bytes(len(data)))
    for _ in ("overwritten", "missing"):
        saved = Salvage(copy, source.wanted, source.values)
        assert saved.is_truncated and saved.rows == source.wanted
        report = json.loads(expect(1, "", [], "-o", "json", "inspect", copy).stdout)
        assert report["groups"][1]["group"] == 1
        shutil.rmtree(copy + "/log", ignore_errors=True)


def test_replay_loses_only_the_keys_that_depend_on_a_damaged_row(source):
    """Checks that, when logged requests depend on a damaged row, `backup --salvage` loses only that
    row and the keys that those requests may write."""
    # Keys whose writes may be conditional on a revision. `backup --salvage` may lose them, because
    # it cannot compute revisions after skipping a log entry.
    uncertain = {"etag", "all_stamped", *RANDOM_KEYS}
    # Keys that a lease revocation or a TTL deletes. `backup --salvage` does not replay such
    # deletions if a row that may expire is damaged.
    ending = ["revoked/a", "revoked/b", "expiring"]
    for key, dependents in (
        ("append", ()),
        ("counter", ["follower"]),
        ("condition", ()),
        ("guard", ["then"]),
        ("compared/b", ["all_compared"]),
        ("replaced", ()),
        ("revoked/a", ending),
        ("range/a", ["range/b", *ending]),
    ):
        saved = source.salvage(TABLE, flip_value(key), is_early=True)
        assert saved.skipped - uncertain == {key, *dependents}, (key, saved.messages)
        assert not saved.is_truncated, (key, saved.messages)
        assert key != "replaced" or (saved.rows[key][0] == b"12" and saved.skipped == {key})


def test_replay_skips_requests_whose_records_or_leases_are_lost(source):
    saved = source.salvage(TABLE, flip_items(b"s", None), is_early=True)
    assert "retried" in saved.skipped and "counter" not in saved.skipped, saved.messages
    saved = source.salvage(
        TABLE, flip_items(b"u" + int(source.revoked).to_bytes(8, "big")), is_early=True
    )
    assert "revoked/b" in saved.skipped and "counter" not in saved.skipped, saved.messages


def test_replay_of_random_requests_loses_only_their_keys(source, settings, seed):
    for key in sample(random.Random(seed), RANDOM_KEYS, settings):
        assert source.salvage(TABLE, flip_value(key), is_early=True).skipped <= set(RANDOM_KEYS)


@pytest.mark.tier(3)
@pytest.mark.parametrize("pattern", [TABLE, LOG], ids=["table", "log"])
def test_no_damaged_page_causes_a_wrong_row(source, settings, seed, pattern):
    """Tests `backup --salvage` after a page of the table or log is zeroed, overwritten with
    garbage, or has a bit flipped."""
    generator = random.Random(seed)
    path = source.early_table if pattern == TABLE else f"{source.node.dir}/{LOG}"
    data = read(path)
    cases = [
        (at, kind)
        for at in range(0, len(data), PAGE)
        if any(data[at : at + PAGE])
        for kind in range(4)
    ]
    for at, kind in sample(generator, cases, settings):
        page = (
            bytes(PAGE),
            generator.randbytes(PAGE),
            flip(data[at : at + PAGE], generator.randrange(PAGE)),
            flip(data[at : at + PAGE], generator.randrange(48)),
        )[kind]
        try:
            saved = source.salvage(
                pattern, lambda data, at=at, page=page: with_page(data, at, page), is_early=True
            )
            done = subprocess.run(
                command([], "inspect", saved.directory), capture_output=True, timeout=120
            )
            assert done.returncode in (0, 1), done
        except AssertionError as error:
            raise AssertionError(f"{pattern}, page {at // PAGE}, damage of kind {kind}") from error


def test_an_older_backup_supplies_the_skipped_keys(source):
    copy = source.copy()
    for key in ("quiet", "recent", "unchanged"):
        change(copy, TABLE, flip_value(key))
    saved, older = Salvage(copy, source.wanted, source.values), by_key(rows_of_file(source.older))
    with restore_target(1) as new:
        expect(
            1, "skipped by every backup in group 1: key 'quiet'", new.nodes, "restore", saved.path
        )
        words = "restore", source.older, saved.path
        expect(1, "May be torn in group 1: key 'recent'", new.nodes, *words)
        report = json.loads(expect(0, "", new.nodes, "-o", "json", *words, "--allow-torn").stdout)
        assert [key["text"] for key in report["older_keys"]] == [
            "group 1: key 'quiet'",
            "group 1: key 'unchanged'",
        ]
        assert len(report["older_ranges"]) == 3 and report["groups"][1]["file"] == saved.path
        assert report["groups"][1]["time_us"] > verify(source.older)["groups"][1]["time_us"]
        wanted = {key: row for key, row in source.wanted.items() if key != "recent"} | {
            "quiet": older["quiet"]
        }
        assert by_key(rows_of_node(new.nodes[0])) == wanted


def test_a_lost_lease_comes_from_an_older_backup_or_expires(source):
    saved = source.salvage(TABLE, flip_items(b"u" + int(source.kept).to_bytes(8, "big")))
    assert saved.rows == source.wanted and "lease" in saved.messages, saved.messages
    with restore_target(1) as new:
        expect(
            0,
            "Recent writes may be missing in group 1",
            new.nodes,
            *["restore", "--allow-torn"],
            saved.path,
            source.older,
        )
        assert new.nodes[0].request("GET", f"/v1/leases/{source.kept}").json()["keys"] == [
            {"key": "kept"}
        ]
    with restore_target(1) as new:
        expect(
            0,
            f"lease {source.kept} is lost",
            new.nodes,
            *["restore", "--allow-missing", "--allow-torn", "-"],
            input=read(saved.path),
        )
        wait_for(
            lambda: new.nodes[0].get("kept").status == 404,
            30,
            "the key of the lost lease to expire",
        )
        assert by_key(rows_of_node(new.nodes[0])).keys() == source.wanted.keys() - {"kept"}


def test_three_damaged_disks_together_have_all_keys():
    """Tests `backup --salvage` on a sharded cluster in which a different row is damaged on each of
    three nodes."""
    with filled_cluster(3, 200, "--shards", "1") as old:
        for i in range(3):
            assert old.nodes[0].put(f"key{i}", f"precious{i}").status == 201
        wanted = by_key(rows_of_node(old.nodes[0]))
        values = {key: {row[0]} for key, row in wanted.items()}
        for node in old.nodes:
            wait_for(
                lambda node=node: by_key(rows_of_node(node, "&consistency=local")) == wanted,
                30,
                "the replica",
            )
        for node in old.nodes:
            node.kill(signal.SIGTERM)
        for i, node in enumerate(old.nodes):
            change(
                node.dir,
                "kv.*/data.mdb",
                lambda data, i=i: data.replace(b"precious%d" % i, b"prebious%d" % i),
            )
            if i == 0:
                # While the Raft log is complete, `backup --salvage` recovers a damaged row from it.
                assert Salvage(node.dir, wanted, values).is_complete()
            shutil.rmtree(node.dir + "/log")
            assert Salvage(node.dir, wanted, values).rows.keys() == wanted.keys() - {f"key{i}"}
        with restore_target(1) as new:
            expect(
                0,
                "Restored 203 keys.",
                new.nodes,
                *["restore", "--allow-torn"],
                *(node.dir + ".backup" for node in old.nodes),
            )
            assert by_key(rows_of_node(new.nodes[0])) == wanted
