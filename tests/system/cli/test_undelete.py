"""Tests trilith history, export --at and the export of a backup, and follows docs/operations/restore.md
with and without shards."""

import base64
import contextlib
import json
import os

from concurrent.futures import ThreadPoolExecutor

import pytest

from lib import transcripts
from lib.backups import expect, flip, read
from lib.balancer import Balancer
from lib.cluster import BUILD, ROOT, wait_for
from lib.secured import add_token, replace

PAGE = os.path.join(ROOT, "docs", "operations", "restore.md")


class Settings:
    # The size of the large deletion, from 2,600 to 30,000. With more keys, one tablet exceeds the
    # 1 MiB of history that survive a restart of all nodes.
    keys = 2600


@pytest.fixture(params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def cluster(request, new_cluster):
    return new_cluster(1, request.param)


def json_lines(nodes, *words, **options):
    return [
        json.loads(line)
        for line in expect(0, "", nodes, "-o", "json", *words, **options).stdout.splitlines()
    ]


def exported(nodes, *words, **options):
    *rows, end = json_lines(nodes, "export", *words, **options)
    assert end == {"keys": len(rows)}
    return {row.pop("key"): row for row in rows}


def store(nodes, rows, *words):
    lines = [*({"key": key, **row} for key, row in rows.items()), {"keys": len(rows)}]
    expect(
        0,
        "Imported",
        nodes,
        *words,
        "import",
        "-",
        input="".join(json.dumps(line) + "\n" for line in lines).encode(),
    )


def follow_page(cluster):
    """Runs the commands of the section "Undelete" and checks the recovered keys. The remaining
    output depends on sharding, and is checked by test_documents.py."""
    store(
        cluster.nodes,
        {
            "shop/apples": {"value": "10"},
            "shop/pears": {"value": "20"},
            "shop/plums": {"value": "30"},
        },
    )
    section = read(PAGE).decode().split("\n## Undelete")[1].split("\n## ")[0]
    commands = [part for part in transcripts.parse(section) if not isinstance(part, str)]
    assert sum(command.endswith("| sort") for command, _ in commands) == 2
    for command, wanted in commands:
        variables = f"PATH={BUILD}:$PATH TRILITH_ENDPOINTS={cluster.view}"
        found = transcripts.run(f"cd {cluster.dir}; export {variables}; {command}")
        if command.startswith("trilith history --prefix"):
            assert "(3 keys)" in found[-1], found
        else:
            normal = list if command.endswith("| sort") else transcripts.shape
            assert normal(found) == normal(wanted), transcripts.difference(command, wanted, found)


def check_versions(nodes):
    versions = json_lines(nodes, "history", "shop/pears")
    assert [version.get("value") for version in versions] == [
        "20",
        None,
        "21",
        None,
        "22",
    ], versions
    for version in versions:
        expect(
            0 if "value" in version else 3,
            version.get("value", ""),
            nodes,
            "get",
            "shop/pears",
            "--at",
            version["position"],
        )
    expect(3, "no version of this key\n", nodes, "shell", input=b"history 'shop/pea'\n")
    expect(3, "no deletion in this range\n", nodes, "history", "--prefix", "absent/")


@pytest.mark.tier(3)
def test_manual_recovers_deleted_keys(cluster):
    follow_page(cluster)
    check_versions(cluster.nodes)


@pytest.mark.tier(3)
def test_export_reads_only_an_intact_backup(cluster):
    store(cluster.nodes, {f"shop/{i}": {"value": str(i)} for i in range(5)})
    expect(0, "", cluster.nodes, "delete", "shop/0")

    nodes, path, output = cluster.nodes, f"{cluster.dir}/kinds.backup", f"{cluster.dir}/kinds.jsonl"
    store(
        nodes,
        {
            base64.b64encode(b"k\xff\0").decode(): {
                "key_encoding": "base64",
                "value": "AP8=",
                "encoding": "base64",
            },
            "k\0": {"value": ""},
            "kind": {"value": "\0é", "content_type": "text/plain;\ta=b"},
            "kttl": {"value": "", "ttl": 9000},
        },
    )
    for tag, ttl in ("a", "5000"), ("b", "7000"):
        lease = (
            expect(0, "", nodes, "lease", "grant", "--ttl", ttl, "--tag", tag)
            .stdout.decode()
            .strip()
        )
        expect(0, "", nodes, "put", f"k{{{tag}}}", "leased", "--lease", lease)
    expect(0, "Saved", nodes, "backup", path)
    data = read(path)
    for words, count in ([], 10), (["--prefix", "k"], 6), (["--start", "kind", "--end", "k{b}"], 3):
        live = exported(nodes, "-", *words)
        saved = exported([], "-", "-", *words, input=data)
        assert all(
            abs(row.pop("ttl", 0) - saved[key].pop("ttl", 0)) < 900 for key, row in live.items()
        )
        assert live == saved and len(saved) == count
    expect(0, "", nodes, "lease", "revoke", lease)
    position = json_lines(nodes, "history", "--prefix", "k{b}")[-1]["position"]
    assert exported(nodes, "-", "--prefix", "k{b}", "--at", position) == {
        "k{b}": {"value": "leased", "ttl": 1}
    }
    for damaged in (
        data[:-1],
        data[: len(data) // 2],
        data + b"x",
        flip(data, len(data) - 1),
        flip(data, data.index(b"leased")),
    ):
        done = expect(1, "standard input: ", [], "export", "-", "-", input=damaged)
        assert b'{"keys"' not in done.stdout
        expect(1, "standard input: ", [], "export", "-", output, input=damaged)
        assert not os.path.exists(output)
    expect(1, "TMPDIR", [], "export", path, "-", env={**os.environ, "TMPDIR": "/nowhere"})
    expect(1, "No space", [], "export", path, "/dev/full")
    for content, text in (
        (data, "is a backup"),
        (flip(data, 20), "is a backup"),
        (b"\x28\xb5\x2f\xfd\x04", "is compressed"),
        (b"age-encryption.org/v1\n", "is encrypted"),
        (b"-----BEGIN AGE ENCRYPTED FILE-----\n", "is encrypted"),
    ):
        with open(path + ".other", "wb") as other:
            other.write(content)
        expect(2, text, [], "export", path, other.name)
        expect(2, text, nodes, "export", other.name)
        assert read(other.name) == content
    expect(2, "at most 4096", [], "export", path, "-", "--prefix", "k" * 4097)
    expect(2, "--at needs --archive", [], "export", path, "-", "--at", "1")
    expect(2, "too many arguments", nodes, "export", path, output, output)


@pytest.mark.tier(3)
def test_large_deletion_is_found_among_others(new_cluster, settings):
    """Tests finding an accidental deletion that spans several revisions, and exporting its keys,
    with intended deletions before and after it. Uses a load balancer and a read-only token."""
    cluster, keys_count = new_cluster(6, ["--shards", "2"], secured=True), settings.keys
    with Balancer(cluster.nodes) as balancer:
        nodes, root = cluster.nodes, ["--secret-file", cluster.keys.secret_file]
        replace(f"{cluster.dir}/token", add_token(nodes[0], "reader", read=["p/"]))
        reader = ["--ca", cluster.keys.ca_file, "--token-file", f"{cluster.dir}/token"]
        store(
            nodes,
            {
                "p/expired": {"value": "", "ttl": 1},
                **{f"p/old/{i}": {"value": ""} for i in range(20)},
            },
            *root,
        )
        expect(0, "20", nodes, *root, "delete", "--prefix", "p/old/")
        rows = {
            f"p/{{tag}}{i}" if i < 2100 else f"p/{i}": {"value": str(i)} for i in range(keys_count)
        }
        store(nodes, rows, *root)
        wait_for(lambda: nodes[0].get("p/expired").status == 404, 30, "the expiry")
        expect(0, str(keys_count), nodes, *root, "delete", "--prefix", "p/")
        expect(0, "", nodes, *root, "put", "p/later", "x")
        expect(0, "", nodes, *root, "delete", "p/later")
        for node in nodes:
            node.kill()
        expect(0, "of groups", [], "backup", "--dir", nodes[0].dir, f"{cluster.dir}/node.backup")
        expect(1, "12 of 24 tablets", [], "export", f"{cluster.dir}/node.backup", "-")
        for node in nodes:
            node.start()
        cluster.wait_ready()
        *deletions, first, last, largest = json_lines(
            [balancer], *reader, "history", "--prefix", "p/"
        )
        assert sum(deletion["keys"] for deletion in deletions) == keys_count + 21, deletions
        assert largest["keys"] == keys_count
        assert (
            exported([balancer], *reader, "-", "--prefix", "p/", "--at", largest["position"])
            == rows
        )
        expect(0, "", [balancer], *reader, "get", "p/old/0", "--at", first["position"])
        expect(0, "x", [balancer], *reader, "get", "p/later", "--at", last["position"])
        expect(1, "forbidden", [balancer], *reader, "history", "--prefix", "q/")


@contextlib.contextmanager
def overwriting(node, value):
    """Overwrites a key in the background, up to 200 times, during a `with` block."""
    with ThreadPoolExecutor(1) as pool:
        for _ in range(200):
            pool.submit(node.put, "filler", value)
        yield
        pool.shutdown(cancel_futures=True)


def test_short_history_is_reported(new_cluster):
    cluster = new_cluster(1, ["--history", "16MiB"])
    nodes, node, large = cluster.nodes, cluster.nodes[0], "x" * 500000
    store(nodes, {key: {"value": "old"} for key in ("lost", "quiet", "recent")})
    expect(0, "", nodes, "delete", "lost")
    position = json_lines(nodes, "history", "--prefix", "lost")[-1]["position"]
    for i in range(48):
        assert node.put(f"large/{i}", large).status == 201
    expect(0, "48", nodes, "delete", "--prefix", "large/")
    done = expect(0, "may be too short", nodes, "-o", "json", "history", "--prefix", "large/")
    deletion, *choices = map(json.loads, done.stdout.splitlines())
    assert len(choices) == 3 and 8 < deletion["keys"] < 48, done
    expect(3, "too short", nodes, "history", "--prefix", "lost")
    expect(1, "compacted", nodes, "export", "--prefix", "lost", "--at", position, "-")
    expect(0, "", nodes, "delete", "recent")
    with overwriting(node, large[:20000]):
        earlier, deleted = json_lines(nodes, "history", "recent")
    (quiet,) = json_lines(nodes, "history", "quiet")
    assert (earlier["change"], deleted["change"], quiet["change"]) == (
        "earlier",
        "delete",
        "earlier",
    )
    for key, version in ("recent", earlier), ("quiet", quiet):
        expect(0, "old", nodes, "get", key, "--at", version["position"])


def test_compaction_while_reading_is_reported(new_cluster):
    """Tests `trilith history` when its watch ends with `compacted`, here because a transaction has
    deleted too many large values."""
    cluster = new_cluster(1)
    nodes, keys = cluster.nodes, [f"large/{i}" for i in range(9)]
    for key in keys:
        assert nodes[0].put(key, "x" * 1000000).status == 201
    expect(
        0, "", nodes, "txn", json.dumps({"then": [{"op": "delete", "key": key} for key in keys]})
    )
    expect(1, "too short", nodes, "history", keys[-1])
    for i in range(20):
        nodes[0].put(keys[-1], str(i))
    assert json_lines(nodes, "history", keys[-1])[-1]["value"] == "19"
