"""Tests that an unset variable, an empty input or a careless URL neither destroys nor exposes
data."""

import base64
import json
import os
import subprocess

import pytest

from lib.cluster import Cluster, Fake, program, run_trilith
from lib.command_line import offline, online

pytestmark = pytest.mark.tier(1)

TOKEN = "trl_" + "0" * 64


@pytest.fixture(scope="module", params=[False, True], ids=["unsharded", "with_shards"])
def node(request):
    count, options = (2, ["--replicas", "1"]) if request.param else (1, [])
    with Cluster(count, options) as cluster:
        yield cluster.nodes[0]


def feed(node, text, *words):
    return run_trilith([node], "--timeout", "60s", *words, input=text, text=True)


def test_an_empty_standard_input_changes_nothing(node):
    node.put("config", "precious")
    for words in (["put", "config"], ["put", "config", "-"], ["append", "absent"]):
        for text in ("", "\n"):
            done = feed(node, text, *words)
            assert done.returncode == 2 and "pass '' as VALUE" in done.stderr, done
    for words in (["txn"], ["import", "-"], ["verify", "-"], ["restore", "-"]):
        assert feed(node, "", *words).returncode != 0, words
    assert (node.get("config").body, node.get("absent").status) == (b"precious", 404)

    online(node, "put", "config", "")
    assert node.get("config").body == b""


def test_a_second_range_does_not_replace_the_first():
    assert "given twice" in offline("export", "--prefix", "a/", "--prefix", "b/", "-", code=2)


def test_an_export_without_keys_keeps_the_earlier_one(node, tmp_path):
    path = tmp_path / "keys.jsonl"
    node.put("lost", "v")
    online(node, "export", "--prefix", "lost", path)
    earlier = path.read_text()
    online(node, "delete", "lost")
    for _ in range(2):
        online(node, "export", "--prefix", "lost", path)
    assert json.loads(path.read_text())["keys"] == 0
    assert {file.name: file.read_text() for file in tmp_path.iterdir() if file != path} == {
        "keys.jsonl.previous": earlier
    }


@pytest.mark.parametrize("option", ["--read", "--write"])
def test_an_empty_prefix_grants_nothing(option):
    assert f"requires {option}-all" in offline("token", "add", "shop", option, "", code=2)


def test_all_keys_are_granted_by_options_of_their_own(new_cluster):
    node = new_cluster(1, secured=True).nodes[0]
    refusal = node.request("POST", "/v1/tokens", json.dumps({"name": "shop", "write": ["a", ""]}))
    assert refusal.status == 400 and b"Trilith-All-Keys" in refusal.body, refusal

    secret = ["--secret-file", node.cluster.keys.secret_file]
    for option, status in (("--read-all", 403), ("--write-all", 201)):
        token = online(node, *secret, "token", "add", option.strip("-"), option).strip()
        bearer = {"Authorization": f"Bearer {token}"}
        assert node.request("GET", "/v1/kv", headers=bearer).status == 200
        assert node.put("any", "v", bearer).status == status


def test_a_token_goes_in_plain_text_only_to_loopback_or_on_request(tmp_path):
    token_file = tmp_path / "token"
    token_file.write_text(TOKEN)
    fake = Fake(lambda *_: {})
    port = fake.address.split(":")[1]

    def get(endpoints, *words, **variables):
        command = [program("trilith"), "--token-file", token_file, "-e", endpoints, *words]
        return subprocess.run(
            [*command, "get", "k"], env=os.environ | variables, capture_output=True, text=True
        )

    # This name leads to loopback, but only a resolver knows that.
    named = f"http://127.1:{port}"
    try:
        for endpoints in (named, f"http://{fake.address},{named}"):
            done = get(endpoints, TRILITH_ALLOW_PLAIN_TOKEN="")
            assert done.returncode == 2 and "--allow-plain-token" in done.stderr, done
        assert fake.asked == []

        for done in (
            get(f"http://{fake.address}"),
            get(f"http://LocalHost:{port}"),
            get(named, "--allow-plain-token"),
            get(named, TRILITH_ALLOW_PLAIN_TOKEN="yes"),
        ):
            assert (done.returncode, done.stderr) == (0, ""), done
    finally:
        fake.close()


def test_the_password_for_etcd_needs_the_same_permission(monkeypatch):
    monkeypatch.setenv("ETCDCTL_USER", "root:password")
    words = ["verify", "--etcd", "http://127.1:1"]
    assert "--allow-plain-token" in offline(*words, code=2)
    offline(*words, "--allow-plain-token", code=5)


def etcd_entry(key, **more):
    return {"key": base64.b64encode(key.encode()).decode(), "value": "dg==", **more}


def test_an_import_makes_leased_keys_permanent_only_on_request(node):
    text = json.dumps({"kvs": [etcd_entry("etcd/plain"), etcd_entry("etcd/lock", lease=7)]})
    done = feed(node, text, "import", "-")
    assert done.returncode == 1 and "1 key with a lease" in done.stderr, done
    assert "--leased skip" in done.stderr and node.get("etcd/plain").status == 404

    assert "1 skipped with a lease" in feed(node, text, "import", "--leased", "skip", "-").stdout
    assert (node.get("etcd/plain").status, node.get("etcd/lock").status) == (200, 404)
    assert feed(node, text, "import", "--leased", "keep", "-").returncode == 0
    assert node.get("etcd/lock").body == b"v"
    assert "skip or keep" in offline("import", "--leased", "drop", "-", code=2)


def test_an_import_invents_no_values_for_a_list_of_keys(node):
    done = feed(node, '{"kvs":[{"key":"bGlzdGVk"}]}', "import", "-")
    assert done.returncode == 1 and "--keys-only" in done.stderr, done
    assert node.get("listed").status == 404
    assert feed(node, '{"kvs":[{"key":"bGlzdGVk","value":""}]}', "import", "-").returncode == 0
    assert node.get("listed").status == 200


@pytest.mark.parametrize("step", [1, 1100], ids=["adjacent", "far_apart"])
def test_an_import_makes_an_equal_key_permanent(node, step):
    def lines(keys):
        rows = [{"key": key, "value": "v"} for key in keys]
        return "".join(json.dumps(row) + "\n" for row in [*rows, {"keys": len(rows)}])

    existing = [f"{{{step}}}/{number:04}" for number in range(3301)]
    assert feed(node, lines(existing), "import", "-").returncode == 0
    keys = existing[::step]
    lease = online(node, "lease", "grant", "--ttl", "600", "--tag", str(step)).strip()
    online(node, "touch", keys[1], "--ttl", "600")
    online(node, "touch", keys[-1], "--lease", lease)

    kept = json.loads(feed(node, lines(keys), "-o", "json", "import", "--if-absent", "-").stdout)
    assert kept["equal"] == len(keys)
    counts = json.loads(feed(node, lines(keys), "-o", "json", "import", "-").stdout)
    assert (counts["replaced"], counts["equal"]) == (2, len(keys) - 2)
    for key in (keys[1], keys[-1]):
        assert (
            json.loads(online(node, "-o", "json", "get", key)).keys().isdisjoint({"ttl", "lease"})
        )
