"""Checks that export and import preserve every key, value and content type, with and without
shards.

- A cluster without shards is exported into one with shards, and that one into a third without: the
  first and the last file are the same. The data includes values written by every API and by the
  shell, and values of the maximum size.
- An import is killed and repeated; a repeat writes nothing that is equal. Each refused line is
  reported.
- The output of etcdctl and of Consul is imported. Nothing is written from an input that is
  incomplete or in another format.
- Both commands continue after an outage. Nodes with prepared responses show that, and the choice of
  a replica.
- An export during writes contains each key that exists throughout exactly once, with a value from
  that period.
- Without their quorum, a cluster and a shard are exported from the replicas that are left, also
  during a move.
"""

import base64
import glob
import json
import os
import re
import subprocess
import threading
import time
from urllib.parse import parse_qs, quote, urlsplit

import pytest

from lib import shards
from lib.cluster import Cluster, Fake, free_ports, program, run_on_terminal, run_trilith, wait_for

ROWS = 6000
KEYS = ROWS + 20  # the number of keys that fill() writes
# With so many rows, an import commits a transaction in each tablet before it is killed.
ROWS_BEFORE_KILL = 4500
MOVING = 30  # the number of keys that are written while an export runs
VALUE_BYTES_MAX = 1536 * 1024  # the largest value that /kvs accepts, regardless of --max-value-size
KVS_LONGEST = "\0&+%é".encode() * (VALUE_BYTES_MAX // 6)
DEEPEST = "[" * 2048 + "]" * 2048
LONGEST_TYPE = "a/" + "b" * 253


def trilith(nodes, *words, code=0, text=None):
    done = run_trilith(nodes, *words, input=text)
    assert done.returncode == code, (words, done)
    return done


def lines_of(path):
    """Returns the lines of an export, without the id of its cluster."""
    with open(path, "rb") as file:
        *rows, end = file.readlines()
    return [*rows, re.sub(rb',"cluster_id":"[0-9a-f]{32}"', b"", end)]


def export(cluster, name, *options, nodes=None, code=0):
    """Runs `trilith export`, and returns the path of the exported file and its lines."""
    path = os.path.join(cluster.dir, name)
    trilith(nodes or cluster.nodes, "export", *options, path, code=code)
    return path, lines_of(path)


def expect_lines(found, wanted):
    """Checks that two exports have the same lines. The order is ignored, because it depends on the
    tablets."""
    missing, wrong = set(wanted) - set(found), set(found) - set(wanted)
    assert not missing and not wrong and len(found) == len(wanted), (
        [line[:200] for line in list(missing)[:5]],
        [line[:200] for line in list(wrong)[:5]],
        len(found),
        len(wanted),
    )


def import_counts(cluster, path, *options, code=0):
    return json.loads(
        trilith(cluster.nodes, "-o", "json", "import", *options, path, code=code).stdout
    )


def counts(keys, created=0, replaced=0, equal=0, kept=0, refused=0):
    return {
        "keys": keys,
        "created": created,
        "replaced": replaced,
        "equal": equal,
        "kept": kept,
        "refused": refused,
    }


def values():
    """Returns the test data for /v1, as a mapping from key to (content type, value)."""
    every_byte = bytes(range(256))
    found = {f"row/{i:05}".encode(): ("text/plain", b"%d" % (i * i)) for i in range(ROWS)}
    return {
        **found,
        every_byte: ("application/octet-stream", every_byte),
        b"\xff" * 4096: (None, b""),
        b"keys": (None, b'{"keys":1}\n'),
        b"{cart}a": ("text/plain; charset=utf-8", "née\u2028\U0001f9f1".encode()),
        b"{cart}b": ("application/json", b' {"a" : [1.0, "\\u0000"]}\n'),
        b'\\"\x7f\n': ('text/x; a="b\\""', b'\\"\x7f\n\r\t'),
        b"../.": (LONGEST_TYPE, b"\xed\xa0\x80"),
        b"\0" * 4096: (LONGEST_TYPE, b"\0" * 1024 * 1024),
        b"deepest": ("application/json", DEEPEST.encode()),
        b"large/bytes": (None, os.urandom(1024 * 1024)),
        b"large/nul": ("text/plain", b"\0" * 1024 * 1024),
        b"large/text": ("text/plain", b'"' * 600000),
    }


def fill(node):
    """Writes the test data through /v1, the older APIs and the shell."""
    lines = []
    for key, (content_type, value) in values().items():
        if key.startswith(b"row/"):
            lines.append(
                {
                    "op": "put",
                    "key": key.decode(),
                    "value": value.decode(),
                    "content_type": content_type,
                }
            )
            continue
        response = node.put(
            quote(key, safe=""), value, {"Content-Type": content_type} if content_type else None
        )
        assert response.status == 201, response
    for i in range(0, len(lines), 128):
        assert (
            node.request("POST", "/v1/txn", json.dumps({"then": lines[i : i + 128]})).status == 200
        )

    body, headers = '{"type":"PUT","value":["cat"]}', {"Content-Type": "application/json"}
    assert node.request("POST", "/keys/animals", body, headers).status == 204
    assert node.request("PUT", "/key-value-store/quarry", '{"value":{"a":[1]}}').status == 201
    body = b"key=longest&value=" + quote(KVS_LONGEST).encode()
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    assert node.request("PUT", "/kvs", body, headers).status == 201
    assert node.request("PUT", "/kvs?key=" + "k" * 250 + "&value=").status == 201
    assert node.request("PUT", "/key-value-store/deep", '{"value":%s}' % DEEPEST).status == 201
    assert node.request("PUT", "/key-value-store/odd", '{"value":["\\u0000",1e999]}').status == 201
    assert node.request("POST", "/v1/kv/number?op=incr&by=-7").status == 200
    trilith([node], "shell", text=b"put {'a': 1} (1, 2)\n")


def check_values(node):
    for key, (content_type, value) in values().items():
        if key == b"large/bytes" or (key.startswith(b"row/") and not key.endswith(b"00")):
            # Skip the large random value and most small rows, which the comparison of exported
            # files covers.
            continue
        response = node.get(quote(key, safe=""))
        assert (response.status, response.body) == (200, value), (key, response)
        assert response.headers["Content-Type"] == (content_type or "application/octet-stream"), (
            key,
            response.headers,
        )
    assert node.request("GET", "/keys/animals").json() == ["cat"]
    assert node.request("GET", "/key-value-store/quarry").json()["value"] == {"a": [1]}
    assert node.request("GET", "/kvs?key=longest").json()["value"].encode() == KVS_LONGEST
    assert node.request("POST", "/v1/kv/number?op=incr&by=7").json()["value"] == 0
    assert node.request("POST", "/v1/kv/number?op=incr&by=-7").json()["value"] == -7


@pytest.fixture(scope="module")
def cluster():
    """A node with the test data, and with the path and the lines of its export in `original`. Tests
    may add keys."""
    with Cluster(1) as cluster:
        fill(cluster.nodes[0])
        cluster.original = export(cluster, "first")
        yield cluster


@pytest.fixture(scope="module")
def sharded(cluster):
    """A sharded cluster with exactly the test data. Its first import was killed after some keys,
    and `imported` has the counts of the second."""
    path, lines = cluster.original
    # The first import cannot finish, because nobody reads its messages about the long keys.
    stuck = os.path.join(cluster.dir, "stuck")
    refused = [b'{"key":"%s","value":""}\n' % (b"k" * 4097)] * 1500
    stuck_lines = lines[:ROWS_BEFORE_KILL] + refused
    with open(stuck, "wb") as file:
        file.writelines([*stuck_lines, b'{"keys":%d}' % len(stuck_lines)])
    with Cluster(4, ["--shards", "2"]) as sharded:

        def has_keys():
            return sharded.nodes[1].request("GET", "/v1/kv?count_only=1").json()["count"] >= 128

        command = [program("trilith"), "-e", sharded.nodes[0].address, "import", stuck]
        with subprocess.Popen(command, stderr=subprocess.PIPE) as process:
            wait_for(has_keys, 30, "the first keys")
            process.kill()
        sharded.imported = import_counts(sharded, path)
        yield sharded


def test_export_writes_one_private_file_with_all_keys(cluster):
    path, lines = cluster.original
    assert json.loads(lines[-1]) == {"keys": KEYS} and len(lines) == KEYS + 1
    assert glob.glob(path + "*") == [path] and os.stat(path).st_mode & 0o777 == 0o600
    print(f"export: {KEYS} keys, {os.path.getsize(path) >> 20} MiB")


@pytest.mark.tier(3)
def test_second_import_completes_a_killed_one(sharded):
    done = sharded.imported
    assert done == counts(KEYS, created=done["created"], equal=done["equal"])
    assert done["created"] > 0 and done["equal"] >= 128
    for node in sharded.nodes:
        check_values(node)


@pytest.mark.tier(3)
def test_repeated_import_writes_nothing(cluster, sharded):
    path, _ = cluster.original
    revision = sharded.nodes[-1].get("row/00000").revision
    assert import_counts(sharded, path) == counts(KEYS, equal=KEYS)
    assert sharded.nodes[-1].get("row/00000").revision == revision


@pytest.mark.tier(3)
def test_round_trip_through_shards_gives_the_same_file(cluster, sharded, new_cluster):
    _, lines = cluster.original
    path, sharded_lines = export(sharded, "back")
    expect_lines(sharded_lines, lines)

    last = new_cluster(1)
    assert import_counts(last, path) == counts(KEYS, created=KEYS)
    _, last_lines = export(last, "last")
    expect_lines(last_lines, lines)
    assert last_lines == lines


def test_import_replaces_values_unless_told_otherwise(cluster):
    """Checks that an import replaces existing values, unless --if-absent is given."""
    node, path = cluster.nodes[0], os.path.join(cluster.dir, "three")
    with open(path, "w") as file:
        file.write(
            '{"key":"e/1","value":"new"}\n{"key":"e/2","value":"new"}\n'
            '{"key":"e/3","value":"new"}\n{"keys":3}'
        )
    assert node.put("e/1", "old").status == 201 and node.put("e/2", "new").status == 201
    assert import_counts(cluster, path, "--if-absent") == counts(3, created=1, equal=1, kept=1)
    assert node.get("e/1").body == b"old" and node.get("e/3").body == b"new"
    assert import_counts(cluster, path) == counts(3, replaced=1, equal=2)
    assert node.get("e/1").body == b"new"


def test_releases_and_hosts_are_left_out_unless_revisions_are_kept(new_cluster, tmp_path):
    nodes = new_cluster(1).nodes
    own = [".trilith/hosts/cfg/a", ".trilith/releases/cfg/"]
    others = [".trilith/other", "cfg/.trilith/hosts/a"]
    for key in own + others:
        assert nodes[0].put(key, "1").status == 201
    backup, snapshot = tmp_path / "backup", tmp_path / "snapshot"
    trilith(nodes, "backup", backup)
    for source in ([], [backup]):
        done = trilith(nodes, "export", *source, "-")
        assert exported_keys(done) == "".join(others) and b"left out 2 keys" in done.stderr
        named = trilith(nodes, "export", *source, "--prefix", ".trilith/", "-")
        assert exported_keys(named) == "".join(sorted([*own, others[0]]))
        assert b"left out" not in named.stderr
    trilith(nodes, "export", backup, "--format", "etcd", snapshot)
    assert all(key.encode() in snapshot.read_bytes() for key in own)

    trilith(nodes, "delete", "--prefix", ".trilith/")
    done = trilith(nodes, "import", "-", text=named.stdout)
    assert b"Imported 1 key:" in done.stdout and b"left out 2 keys" in done.stderr
    assert [nodes[0].get(key).status for key in own] == [404, 404]


def test_import_reports_each_invalid_line(cluster):
    """Checks that an import reports each line that the cluster cannot store, and imports the
    others."""
    cases = (
        ('{"key":"bad","value":"v","content_type":"none"}', "content_type must be"),
        (
            '{"key":"bad","value":"{","content_type":"application/json"}',
            "content_type is application/json, but",
        ),
        ('{"key":"%s","value":"v"}' % ("k" * 4097), "the key is longer than 4096 bytes"),
        (
            '{"key":"bad","value":"%s"}' % ("v" * (VALUE_BYTES_MAX + 1)),
            "the value is larger than --max-value-size",
        ),
        ('{"key":"bad","value":"%s"}' % ("v" * (5 << 20)), "the value is larger than 2 MiB"),
        ("x" * (17 << 20), "it is longer than any key with its value"),
    )
    lines = [
        line
        for i, (bad, _) in enumerate(cases)
        for line in (f'{{"key":"good/{i}","value":"v"}}', bad)
    ]
    lines += ['{"key":"good/last","value":"v"}', f'{{"keys":{len(lines) + 1}}}']
    done = trilith(
        cluster.nodes, "-o", "json", "import", "-", code=1, text="\n".join(lines).encode()
    )
    for i, (_, message) in enumerate(cases):
        assert f"line {2 * i + 2}: {message}" in done.stderr.decode(), (message, done.stderr)
    good_count = len(cases) + 1
    assert json.loads(done.stdout) == counts(
        good_count, created=good_count, refused=len(cases)
    ), done.stdout
    assert cluster.nodes[0].request("GET", "/v1/kv?prefix=good/").json()["count"] == good_count


def test_import_of_an_incomplete_file_fails(cluster):
    """Checks that importing an incomplete file fails, and writes nothing."""
    row, end = '{"key":"damaged/%d","value":"v"}\n', '{"keys":2}\n'
    cases = (
        (row % 1 + end, "line 2 counts 2 keys, but 1 lines are before it"),
        (row % 1 + row % 2 + end + row % 3, "line 3 ends the export, but more follows"),
        (row % 1 + row % 2, "the file ends after line 2"),
        (row % 1 + (row % 2)[:-9], "at line 2, column 24: it is cut off"),
    )
    node = cluster.nodes[0]
    for text, message in cases:
        done = trilith(cluster.nodes, "import", "-", code=1, text=text.encode())
        assert message in done.stderr.decode(), (message, done.stderr)
        assert node.get("damaged/1").status == 404, message


def foreign_inputs():
    """Returns inputs that resemble an accepted format. Each begins with an entry that would be
    valid there, or would be stored under a wrong name."""
    etcd = [
        {"key": encode(b"app/%d" % i), "mod_revision": 2, "value": encode(b"v")} for i in range(300)
    ]
    bare = [{"key": entry["key"], "value": entry["value"]} for entry in etcd]
    consul = [{"key": f"app/{i}", "flags": 0, "value": ""} for i in range(300)]
    lines = "".join(json.dumps(entry) + "\n" for entry in bare)
    return {
        "array of etcd": json.dumps(etcd),
        "array without revisions": json.dumps(bare),
        "lines of etcd": lines,
        "last line": lines + '}\n{"keys":301}\n',
        "last entry of Consul": json.dumps(consul + etcd[:1]),
        "last entry of etcd": json.dumps({"kvs": etcd + consul[:1]}),
    }


def test_import_of_another_format_writes_nothing(new_cluster):
    cluster = new_cluster(1)
    path = os.path.join(cluster.dir, "foreign")
    for name, text in foreign_inputs().items():
        with open(path, "w") as file:
            file.write(text)
        for source in (path, "-"):
            done = run_trilith(cluster.nodes, "import", source, input=text.encode())
            assert trilith(cluster.nodes, "scan", "--count").stdout == b"0\n", name
            assert done.returncode == 1 and b"Nothing was written" in done.stderr, (
                name,
                done,
            )


@pytest.mark.needs("jq")
def test_suggested_conversions_work(new_cluster):
    cluster = new_cluster(1)
    inputs = (
        json.dumps([{"key": encode(b"a"), "mod_revision": 2, "value": encode(b"1")}]),
        '{"key":"c","value":"3"}\n{"key":"d","val',
    )
    for text in inputs:
        advice = trilith(cluster.nodes, "import", "-", code=1, text=text.encode()).stderr.decode()
        command = re.findall(r"^  (jq .*)", advice, re.MULTILINE)[0]
        converted = subprocess.check_output(command, shell=True, input=text.encode())
        trilith(cluster.nodes, "import", "-", text=converted)
    assert trilith(cluster.nodes, "scan").stdout == b"a\t1\nc\t3\n"


def test_a_pipe_needs_a_temporary_file_but_an_export_file_does_not(cluster):
    text, path = b'{"key":"piped","value":"v"}\n{"keys":1}\n', os.path.join(cluster.dir, "piped")
    env = {**os.environ, "TMPDIR": "/nowhere"}
    done = run_trilith(cluster.nodes, "import", "-", input=text, env=env)
    assert done.returncode == 1 and b"TMPDIR" in done.stderr, done
    done = run_trilith(cluster.nodes, "import", "-", "--temp-dir", "/absent", input=text)
    assert done.returncode == 1 and b"in /absent: " in done.stderr and b"--temp-dir" in done.stderr
    with open(path, "w+b", buffering=0) as file:
        file.write(b"skipped\n" + text)
        file.seek(len("skipped\n"))
        done = run_trilith(cluster.nodes, "import", "-", stdin=file, env=env)
    assert done.returncode == 0 and b"1 created" in done.stdout, done


def test_file_errors_are_reported(cluster):
    assert b"Is a directory" in trilith(cluster.nodes, "import", cluster.dir, code=1).stderr
    assert b"it is a directory" in trilith(cluster.nodes, "export", cluster.dir, code=1).stderr
    done = trilith(cluster.nodes, "import", os.path.join(cluster.dir, "nothing"), code=1)
    assert b"No such file" in done.stderr, done.stderr
    done = trilith(cluster.nodes, "export", "/dev/full", code=1)
    assert b"/dev/full: No space left on device" in done.stderr, done.stderr


class Writer(threading.Thread):
    """A thread that sets a group of keys to 1, 2, 3 and so on during an export, and keeps creating
    and deleting one more key."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.round, self.is_over, self.error = node, 0, False, None

    def run(self):
        try:
            while not self.is_over:
                self.round += 1
                for i in range(MOVING):
                    assert self.node.put(f"moving/{i}", str(self.round)).status in (200, 201)
                assert self.node.put("brief", "v").status == 201
                assert self.node.request("DELETE", "/v1/kv/brief").status == 200
        except Exception as error:  # Save the exception for the main thread to report.
            self.error = error


@pytest.fixture
def writer(sharded):
    writer = Writer(sharded.nodes[0])
    writer.start()
    yield writer
    writer.is_over = True
    writer.join()
    for i in range(MOVING):
        assert sharded.nodes[0].request("DELETE", f"/v1/kv/moving/{i}").status == 200


@pytest.mark.tier(3)
def test_export_during_writes_has_each_key_once(cluster, sharded, writer):
    _, lines = cluster.original
    for i in range(3):
        wait_for(lambda: writer.round > i + 1 or writer.error, 60, "a round of writes")
        # The writer's last complete round, which is a lower bound for every exported value.
        first = writer.round - 1
        _, seen = export(sharded, f"moving{i}", nodes=sharded.nodes[1:])
        last = writer.round
        assert writer.error is None, writer.error
        rows = [json.loads(line) for line in seen[:-1]]
        moving = {row["key"]: int(row["value"]) for row in rows if row["key"].startswith("moving/")}
        assert (
            len(moving) == MOVING and first <= min(moving.values()) <= max(moving.values()) <= last
        ), (first, last)
        still = [
            line
            for line, row in zip(seen, rows)
            if row["key"] not in moving and row["key"] != "brief"
        ]
        expect_lines(still, lines[:-1])
        assert len(rows) == len(
            {(row["key"], row.get("key_encoding")) for row in rows}
        ), "a key is there twice"
        assert json.loads(seen[-1]) == {"keys": len(rows)}


@pytest.mark.tier(3)
def test_progress_is_shown_only_on_a_terminal(cluster, sharded):
    path, _ = cluster.original
    for words in (("export", os.path.join(sharded.dir, "shown")), ("import", path)):
        done, shown = run_on_terminal([program("trilith"), "-e", sharded.nodes[0].address, *words])
        assert done.returncode == 0 and (done.stdout == b"") == (words[0] == "export"), done
        assert re.search(rf"\r{words[0]} +\[#* *\] +\d+ %", shown), shown
        assert re.search(r"\r\033\[K(Exported \d+ keys.\r\n)?$", shown), shown
        assert (
            b"\r" not in trilith(sharded.nodes, *words).stderr
        ), "there is no bar without a terminal"


def wait_lost(node, tablets_count):
    """Waits until the node reports that `tablets_count` tablets have no leader."""
    wait_for(
        lambda: sum(
            len(s["without_leader"]) for s in node.request("GET", "/v1/cluster").json()["shards"]
        )
        == tablets_count,
        30,
        f"{tablets_count} tablets to have no leader",
    )


def test_export_reads_the_only_surviving_node(new_cluster):
    """Checks that the committed data can be exported from the only surviving node of three."""
    cluster = new_cluster(3)
    a, b, c = cluster.nodes
    for i in range(50):
        assert a.put(f"key{i}", str(i)).status == 201
    cluster.wait_equal()
    a.kill()
    b.kill()
    wait_lost(c, 1)
    trilith([c], "--timeout", "2", "export", os.path.join(cluster.dir, "none"), code=5)
    assert not glob.glob(os.path.join(cluster.dir, "none*")), "it is not complete"
    path, lines = export(cluster, "rescued", "--consistency", "local", nodes=[c])
    assert len(lines) == 51
    with Cluster(1) as other:
        assert import_counts(other, path) == counts(50, created=50)
        assert other.nodes[0].get("key49").body == b"49"


@pytest.mark.tier(3)
def test_export_after_a_lost_shard_names_missing_tablets(cluster, new_cluster):
    """Tests an export after both members of a shard are lost, which leaves one replica of its
    tablets on other nodes, and again after some of those replicas are lost."""
    path, lines = cluster.original
    sharded = new_cluster(4, ["--shards", "2"])
    sharded.wait_preferred_leaders()
    assert import_counts(sharded, path) == counts(KEYS, created=KEYS)

    # Wait until all replicas are equal, so that no committed write exists only on the nodes about
    # to be killed.
    shards.wait_equal(sharded)
    shard = sharded.nodes[0].request("GET", "/v1/cluster").json()["shards"][1]
    lost = [n for n in sharded.nodes if n.address in shard["members"]]
    left = [n for n in sharded.nodes if n not in lost]
    for node in lost:
        node.kill()
    wait_lost(left[0], 12)
    complete, seen = export(sharded, "guests", "--consistency", "local", nodes=left)
    expect_lines(seen, lines)
    left[0].kill()
    wait_lost(left[1], 24)
    path, seen = export(sharded, "part", "--consistency", "local", nodes=left[1:], code=1)
    end = json.loads(seen[-1])
    assert end["keys"] == len(seen) - 1 < len(lines) - 1 and end["missing_tablets"], end
    assert set(seen[:-1]) < set(lines)
    done = trilith(left[1:], "export", "--consistency", "local", complete, code=1)
    assert (
        f"could not be read: {', '.join(map(str, end['missing_tablets']))}\n"
        in done.stderr.decode()
    ), done.stderr
    expect_lines(lines_of(complete), lines)
    other = re.search(r"does not replace .*; it is in (.*)", done.stderr.decode())[1]
    assert lines_of(other) == seen

    done = trilith(new_cluster(1).nodes, "import", path)
    assert f"missing from the export: {len(end['missing_tablets'])}" in done.stderr.decode()


def test_export_reads_what_is_left_of_a_reshard(new_cluster):
    """Tests an export after three of four nodes are lost during a reshard. Slow disks keep the
    reshard from finishing first."""
    cluster = new_cluster(4, ["--shards", "1", "--enable-fault-injection"])
    left = cluster.nodes[0]
    rows = "".join(f'{{"key":"{key}","value":"v"}}\n' for key in shards.PROBES)
    trilith([left], "import", "-", text=f'{rows}{{"keys":{len(shards.PROBES)}}}'.encode())
    shards.wait_equal(cluster, 4)
    keys = {
        group: {
            item["key"] for item in left.request("GET", f"/v1/kv?group={group}").json()["items"]
        }
        for group in range(1, shards.TABLETS + 1)
    }
    for node in cluster.nodes:
        trilith([node], "fault", "slowDisk", "200")
    reshard = subprocess.Popen(
        [program("trilith"), "-e", left.address, "reshard", "2"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
    try:
        wait_for(
            lambda: len(left.request("GET", "/v1/cluster").json()["shards"]) == 2,
            30,
            "the move to begin",
        )
        for node in cluster.nodes[1:]:
            node.kill()
    finally:
        reshard.kill()
        reshard.wait()
    wait_lost(left, shards.TABLETS)
    kept = {group["group"] for group in left.request("GET", "/v1/cluster").json()["groups"]} - {0}
    _, lines = export(
        cluster,
        "moving",
        "--consistency",
        "local",
        nodes=[left],
        code=int(len(kept) < shards.TABLETS),
    )
    assert {json.loads(line)["key"] for line in lines[:-1]} == set().union(
        *(keys[group] for group in kept)
    ), kept


def outage(fallback):
    """Returns a fake node that fails its second and third requests for keys with no_quorum, slowly
    enough that libtrilith does not retry."""

    def respond(node, method, path, body):
        if path.startswith(("/v1/kv", "/v1/txn")):
            node.requests_count = getattr(node, "requests_count", 0) + 1
            if node.requests_count in (2, 3):
                time.sleep(0.45)
                return 503, {
                    "error": {
                        "code": "no_quorum",
                        "message": "no quorum",
                        "outcome": "not_executed",
                    }
                }
        return fallback(node, method, path, body)

    return Fake(respond)


def page_of(path):
    """Returns a fake node's response to a scan of a tablet that has three pages of one key each."""
    key = {None: "a", "a": "b", "b": "c"}[parse_qs(urlsplit(path).query).get("after", [None])[0]]
    return {"items": [{"key": key, "value": "v"}], "count": 1, "next": None if key == "c" else key}


def exported_keys(done):
    return "".join(json.loads(line).get("key", "") for line in done.stdout.splitlines())


def test_export_and_import_continue_after_an_outage():
    cluster = {"mode": "unsharded", "shards": [{"tablets": [1]}]}
    node = outage(
        lambda _, method, path, body: page_of(path) if path.startswith("/v1/kv") else cluster
    )
    assert exported_keys(trilith([node], "export", "--independent-pages", "-")) == "abc"
    node.close()
    node = outage(lambda *_: cluster)
    done = trilith(
        [node], "import", "-", text=b'{"key":"a","value":"1"}\n{"key":"a","value":"2"}\n{"keys":2}'
    )
    written = [
        json.loads(body)["then"][0]["value"] for _, path, body in node.asked if path == "/v1/txn"
    ]
    assert written == ["1", "2", "2", "2"], done
    node.close()


def test_export_chooses_a_complete_replica():
    """Checks that an export skips an incomplete replica, and continues from another replica when
    its source fails after one page."""

    def replica(applied, is_filled, pages_count):
        def respond(node, method, path, body):
            if path == "/v1/status":
                return {"store_id": node.address}
            if path == "/v1/cluster":
                return {
                    "mode": "unsharded",
                    "members": [{"address": n.address, "store_id": n.address} for n in nodes],
                    "shards": [{"tablets": [1], "without_leader": [1]}],
                    "groups": [{"group": 1, "applied": applied, "filled": is_filled}],
                }
            return page_of(path) if count_pages(node) <= pages_count else (500, {})

        return Fake(respond)

    def count_pages(node):
        return sum(path.startswith("/v1/kv") for _, path, _ in node.asked)

    nodes = [replica(1, True, 3), replica(3, False, 3), replica(2, True, 1)]
    assert exported_keys(trilith(nodes[:1], "export", "--consistency", "local", "-")) == "abc"
    assert [count_pages(node) for node in nodes] == [2, 0, 2]
    done = trilith(nodes[:1], "export", "--consistency", "local", "-", code=1)
    assert done.stdout.splitlines()[-1] == b'{"keys":1,"missing_tablets":[1]}', done
    for node in nodes:
        node.close()


def run_etcdctl(cluster, rows):
    """Returns what etcdctl prints for a new etcd with these rows."""
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    command = ["etcd", "--data-dir", os.path.join(cluster.dir, "etcd"), "--listen-peer-urls", peer]
    command += ["--listen-client-urls", client, "--advertise-client-urls", client]
    server = subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def etcdctl(*words, **options):
        return subprocess.run(
            ["etcdctl", "--endpoints", client, *words], capture_output=True, **options
        )

    try:
        wait_for(lambda: etcdctl("endpoint", "health").returncode == 0, 30, "etcd to be ready")
        for key, value in rows.items():
            etcdctl("put", key, *([] if value else [""]), input=value, check=True)
        return etcdctl("get", "--prefix", "", "-w", "json", check=True).stdout
    finally:
        server.kill()
        server.wait()


def encode(data):
    return base64.b64encode(data).decode()


def imitate_etcdctl(_, rows):
    kvs = [
        {"key": encode(key), **({"value": encode(value)} if value else {})}
        for key, value in rows.items()
    ]
    return json.dumps(
        {"header": {"cluster_id": 2**64 - 1}, "kvs": kvs, "count": len(kvs)}
    ).encode()


def expect_rows(cluster, rows):
    for key, value in rows.items():
        response = cluster.nodes[0].get(quote(key))
        assert (response.status, response.body) == (200, value), key


@pytest.mark.parametrize(
    "dump", [imitate_etcdctl, pytest.param(run_etcdctl, marks=pytest.mark.needs("etcd", "etcdctl"))]
)
def test_output_of_etcdctl_is_imported(new_cluster, dump):
    cluster = new_cluster(1)

    rows = {
        b"etcd/\xff": bytes(range(256)),
        b"etcd/empty": b"",
        b"etcd/large": os.urandom(1024 * 1024),
    }
    done = trilith(cluster.nodes, "import", "-", text=dump(cluster, rows))
    assert b"3 created" in done.stdout and b"backup --etcd" in done.stderr, done
    entries = [{"key": encode(key)} for key in rows]
    entries[1]["value"] = ""  # An input without any value would be refused as a whole.
    keys_only = json.dumps({"header": {}, "kvs": entries, "count": 3}).encode()
    assert (
        trilith(cluster.nodes, "import", "-", text=keys_only, code=1).stderr.count(b"--keys-only")
        == 2
    )
    expect_rows(cluster, rows)


def test_output_of_consul_is_imported(cluster):
    consul = {b"consul/": b"", b"k" * 4097: b"v", "consul/é".encode(): bytes(range(256))}
    entries = [
        {"key": key.decode(), "flags": len(value), "value": encode(value)}
        for key, value in consul.items()
    ]
    done = trilith(
        cluster.nodes, "import", "-", text=json.dumps(entries, indent="\t").encode(), code=1
    )
    assert (
        b"entry 2: the key is longer" in done.stderr and b"flags are not imported: 1" in done.stderr
    ), done
    del consul[b"k" * 4097]
    expect_rows(cluster, consul)


def test_text_above_the_value_limit_is_imported(new_cluster):
    """Checks that a text value above --max-value-size is imported through /kvs, even if it is small
    enough for a transaction."""
    cluster = new_cluster(1, ["--max-value-size", "1024"])
    for value, outcome in (
        ("a" * 2000, b"1 created"),
        ("b" * 2000, b"1 replaced"),
        ("b" * 2000, b"1 unchanged"),
    ):
        row = json.dumps({"key": "k", "value": value, "content_type": "text/plain; charset=utf-8"})
        assert (
            outcome
            in trilith(cluster.nodes, "import", "-", text=f'{row}\n{{"keys":1}}'.encode()).stdout
        )
        assert cluster.nodes[0].get("k").body == value.encode()


def test_key_with_a_very_long_lease_is_copied(new_cluster):
    """Checks the export and import of a key whose etcd lease is longer than the maximum TTL of a
    key."""
    cluster = new_cluster(1)
    for path, body in (
        ("lease/grant", {"TTL": 9000000000, "ID": 7}),
        ("kv/put", {"key": "aw==", "lease": 7}),
    ):
        assert (
            cluster.nodes[0].request("POST", f"/v3/{path}", json.dumps(body).encode()).status == 200
        )
    done = trilith(cluster.nodes, "export", "-")
    assert b"instead of their lease: 1" in done.stderr, done
    assert b"1 replaced" in trilith(cluster.nodes, "import", "-", text=done.stdout).stdout
