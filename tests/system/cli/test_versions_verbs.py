"""Tests the command line's verbs for lasting versions, with and without shards: versions, history,
get --revision and export --versions."""

import base64
import contextlib
import json
import os
import re
import subprocess
import time
from pathlib import Path
from urllib.parse import quote

import pytest

from lib import transcripts
from lib.backups import expect
from lib.cluster import BUILD, ROOT, Cluster, Fake, run_trilith, wait_for
from lib.command_line import offline
from lib.secured import add_token, replace
from lib.terminal import Terminal


@pytest.fixture(scope="module", params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def cluster(request):
    with Cluster(1, request.param) as cluster:
        yield cluster


class Keys:
    """The keys under one prefix, and the commands on them."""

    def __init__(self, cluster, prefix):
        self.nodes, self.node, self.prefix = cluster.nodes, cluster.nodes[0], prefix
        self.is_sharded = "--shards" in cluster.options

    def __truediv__(self, name):
        return self.prefix + name

    def run(self, code, text, *words, **options):
        if "input" not in options:
            options["stdin"] = subprocess.DEVNULL
        return expect(code, text, self.nodes, *words, **options)

    def lines(self, *words):
        return list(map(json.loads, self.run(0, "", "-o", "json", *words).stdout.splitlines()))

    def keep(self, count=20, *words):
        self.run(0, "", "versions", "keep", self.prefix, "--count", str(count), *words)

    def write(self, method, name, value=None, query="", **headers):
        """Sends a write, and returns its revision. Each write gets a millisecond of its own, which
        is the resolution of --until."""
        time.sleep(0.002)
        response = self.node.request(method, f"/v1/kv/{quote(self / name)}{query}", value, headers)
        assert response.status in (200, 201), response
        time.sleep(0.002)
        return response.json()["revision"]

    def put(self, name, value, query="", **headers):
        return self.write("PUT", name, value, query, **headers)

    def export_words(self, *words):
        return "export", "--versions", "--prefix", self.prefix, *words

    def state(self, *words):
        *rows, end = self.lines(*self.export_words(*words, "-"))
        assert end == {"keys": len(rows)}
        return {row["key"].removeprefix(self.prefix): row["value"] for row in rows}


@pytest.fixture
def keys(cluster, request):
    """A prefix of the test's own, which has no rule yet."""
    return Keys(cluster, request.node.originalname + "/")


def moment():
    """Returns a value of --until that is between the previous write and the next."""
    time.sleep(0.002)
    text = f"@{time.time():.3f}"
    time.sleep(0.002)
    return text


def test_first_section_of_the_manual_finds_and_undoes_a_change(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    tokens = {name: add_token(node, name, write=["cfg/"]) for name in ("deploy", "ann")}
    page = Path(ROOT, "docs", "versions.md").read_text()
    variables = f"PATH={BUILD}:$PATH TRILITH_ENDPOINTS={cluster.view}"
    credentials, since = f"TRILITH_SECRET_FILE={cluster.keys.secret_file}", ""
    for part in transcripts.parse(page.split("\n## ")[1]):
        if part == "<!-- changes -->":
            since = moment()
            for name, key, value in (
                ("deploy", "cfg/web.env", "WORKERS=8"),
                ("deploy", "cfg/db.env", "POOL=4"),
                ("ann", "cfg/web.env", "WORKERS=0"),
            ):
                assert (
                    node.put(key, value, {"Authorization": f"Bearer {tokens[name]}"}).status < 300
                )

            # Everything after the rule works with a token that has only this prefix.
            replace(f"{cluster.dir}/token", tokens["deploy"])
            credentials = (
                f"TRILITH_CA={cluster.keys.ca_file} TRILITH_TOKEN_FILE={cluster.dir}/token"
            )
        elif not isinstance(part, str):
            command, wanted = part[0].replace("2 days ago", since), part[1]
            found = transcripts.run(f"export {variables} {credentials}; {command}")
            assert transcripts.shape(found) == transcripts.shape(wanted), found
    assert node.get("cfg/web.env").body == b"WORKERS=8"

    token = ["--ca", cluster.keys.ca_file, "--token-file", f"{cluster.dir}/token"]
    expect(0, "POOL=4", [node], *token, "export", "--versions", "--until=now", "--prefix=cfg/", "-")
    expect(0, "ready", [node], *token, "versions", "list", "cfg/")
    expect(1, "give a prefix", [node], *token, "versions", "list")
    for words in (["purge", "cfg/web.env"], ["keep", "cfg/", "--count=0"], ["changes", "other/"]):
        expect(1, "forbidden", [node], *token, "versions", *words, stdin=subprocess.DEVNULL)


def test_rule_is_set_changed_and_removed(keys):
    keys.put("old", "12345")
    keys.run(3, "versions keep PREFIX", "versions", "changes", keys.prefix)
    keys.keep(3, "--deleted-for", "90d")
    keys.put("old", "123")
    keys.write("POST", "old", query="?op=touch&ttl=1000")
    keys.put("sub/new", "1")
    keys.write("DELETE", "sub/new")

    def listed(prefix=keys.prefix):
        (rule,) = keys.lines("versions", "list", prefix)
        assert (rule["prefix"], rule["state"]) == (keys.prefix, "ready")
        return [rule[name] for name in ("count", "deleted_for", "keys", "versions", "bytes")]

    assert listed() == [3, 90 * 86400, 2, 5, 9]
    assert listed(keys / "sub/")[2:] == [1, 2, 1]
    assert re.search(rb"/ +3 +90d +ready .* 9 bytes", keys.run(0, "", "versions", "list").stdout)
    keys.run(1, "rule_conflict", "versions", "keep", keys / "sub/", "--count", "2")
    keys.run(0, "no rule for exactly", "versions", "keep", "absent/", "--count", "0")

    keys.run(0, "Keeping 5", "shell", input=f"versions keep {keys.prefix} --count 5\n".encode())
    assert listed()[:2] == [5, 90 * 86400]

    keys.run(0, "Removed", "versions", "keep", keys.prefix, "--count=0")
    assert keys.lines("versions", "list", keys.prefix) == []
    assert keys.node.request("GET", f"/v1/versions/{keys / 'old'}").status == 404


@pytest.mark.parametrize(
    "words",
    ["keep {} --count 0", "keep {} --count 2", "purge {}k", "purge --prefix {}"],
    ids=["remove", "lower", "key", "prefix"],
)
def test_destroying_versions_asks_on_a_terminal(keys, words):
    keys.keep(3)
    first, *_ = [keys.put("k", value) for value in "abc"]
    words = ["-e", keys.node.address, "versions", *words.format(keys.prefix).split()]
    for reply, code in (("\n", 1), ("y\n", 0)):
        keys.run(0, "a", "get", keys / "k", "--revision", str(first))
        terminal = Terminal("", *words)
        terminal.expect(r"\? \[y/N\] ")
        terminal.type(reply)
        assert terminal.wait() == code
    path = f"/v1/versions/{keys / 'k'}?revision={first}"
    wait_for(lambda: keys.node.request("GET", path).status == 410, 30, "the value to be deleted")
    assert Terminal("", *words, "--yes").wait() == (3 if "purge" in words else 0)


def test_history_keeps_the_fields_of_the_short_history(keys):
    keys.keep()
    keys.put("k", "one", **{"Content-Type": "text/plain"})
    keys.put("k", b"\xff\0")
    keys.write("DELETE", "k")
    keys.put("k", "")
    lines = keys.lines("history", keys / "k")
    names = ("change", "version", "value", "encoding")
    assert [tuple(map(line.get, names)) for line in lines] == [
        ("put", 1, "one", "utf-8"),
        ("put", 2, "/wA=", "base64"),
        ("delete", None, None, None),
        ("put", 1, "", "utf-8"),
    ]
    for line, value in zip(lines, (b"one", b"\xff\0", None, b""), strict=True):
        assert abs(line["time_us"] / 1e6 - time.time()) < 600
        for option in (f"--at={line['position']}", f"--revision={line['revision']}"):
            done = keys.run(3 if value is None else 0, "", "get", keys / "k", option)
            assert done.stdout == (value or b"")

    (first,) = keys.lines("get", keys / "k", "--revision", str(lines[0]["revision"]))
    assert (first["revision"], first["content_type"]) == (lines[0]["revision"], "text/plain")
    script = f"history '{keys / 'k'}'\nget '{keys / 'k'}' --revision {first['revision']}\n"
    assert b"AUTHOR" in keys.run(0, "'one'", "shell", input=script.encode()).stdout


def test_short_history_serves_keys_without_a_rule_and_from_before_it(keys):
    good, bad = keys.put("k", "good"), keys.put("k", "bad")
    assert b"POSITION" in keys.run(0, "versions keep PREFIX", "history", keys / "k").stdout
    assert keys.run(0, "", "-o", "json", "history", keys / "k").stderr == b""
    keys.run(0, "good", "get", keys / "k", "--revision", str(good))
    keys.run(3, "has written no value", "get", keys / "k", "--revision", str(bad + 1000))
    keys.run(3, "no lasting versions", "versions", "revert", keys / "k", "--revision", str(good))

    keys.keep()
    lines = keys.lines("history", keys / "k")
    assert [(line["change"], line["value"]) for line in lines] == [
        ("put", "good"),
        ("earlier", "bad"),
    ]
    keys.run(0, "good", "get", keys / "k", "--revision", str(good))
    assert b"hint" not in keys.run(3, "no version", "history", keys / "absent").stderr
    assert keys.lines("versions", "changes", keys.prefix) == []


def test_revert_is_conditional_and_keeps_the_content_type(keys):
    def revert(code, text, revision, *words):
        keys.run(code, text, "versions", "revert", keys / "k", f"--revision={revision}", *words)
        return keys.node.get(keys / "k")

    keys.keep(4)
    good = keys.put("k", "[1]", **{"Content-Type": "application/json"})
    bad, later = keys.put("k", "bad"), keys.put("k", "later")
    assert revert(4, "has changed", good, f"--if-match={bad}").body == b"later"
    found = revert(0, "", good, f"--if-match={later}")
    assert (found.body, found.headers["content-type"]) == (b"[1]", "application/json")

    deletion = keys.write("DELETE", "k")
    keys.run(0, "--if-match 0", "-o", "table", "history", keys / "k")
    assert revert(1, "deleted the key", deletion).status == 404
    assert revert(1, "not among the kept", good).status == 404
    assert revert(0, "", later).body == b"later"

    lock, empty = keys.put("k", "holder", "?ttl=1000"), keys.put("k", "")
    assert revert(1, "had a TTL", lock).body == b""
    assert "trilith-ttl" in revert(0, "", lock, "--ttl=1000").headers
    assert revert(0, "", empty).body == b""


def test_purged_value_is_not_shown_and_not_written(keys):
    before = keys.put("k", "secret 0")
    keys.keep()
    secret = keys.put("k", "secret 1")
    keys.put("k", "present")
    keys.put("other", "gone")
    keys.write("DELETE", "other")

    done = keys.run(0, "", "versions", "purge", keys / "k")
    assert done.stdout == b"2\n"
    for place in ("Raft logs", "freed pages", "backups", "archives"):
        assert place.encode() in done.stderr
    for form in ("table", "json"):
        assert b"secret" not in keys.run(0, "purged", "-o", form, "history", keys / "k").stdout
    for revision in (before, secret):
        keys.run(1, "purged", "get", keys / "k", f"--revision={revision}")
        keys.run(1, "purged", "versions", "revert", keys / "k", f"--revision={revision}")
    assert keys.node.get(keys / "k").body == b"present"
    assert keys.lines("versions", "purge", "--prefix", keys.prefix) == [
        {"purged": 1, "hidden": True}
    ]


def test_purge_hides_the_short_history(keys):
    keys.keep()
    keys.put("k", "secret")
    keys.put("k", "present")
    get = ("get", keys / "k", "--at", keys.lines("history", keys / "k")[0]["position"])
    keys.run(0, "secret", *get)
    note = keys.run(0, "", "versions", "purge", keys / "k").stderr.decode()
    assert "replace the secret" in note.splitlines()[0]
    assert ["position" in line for line in keys.lines("history", keys / "k")] == [False, True]
    keys.run(1, "compacted", *get)


def test_purge_of_nothing_fails_and_says_why(keys):
    def refused(text, *words):
        assert keys.run(3, text, "versions", "purge", *words).stdout == b""

    keys.keep()
    keys.put("db/k", "secret")
    refused("spelling", keys / "db/typo")
    refused("spelling", "--prefix", keys / "other/")
    refused("--prefix purges", keys / "db/")
    refused("overwrite or delete the key", keys / "db/k")
    refused("overwrite or delete the key", "--prefix", keys / "db/")
    keys.write("DELETE", "db/k")
    keys.run(0, "", "versions", "purge", keys / "db/k")
    refused("purged already", keys / "db/k")


def test_purge_of_a_prefix_is_not_repeated_and_then_called_empty():
    responses = [None, {"purged": 0, "hidden": True}]
    with contextlib.closing(Fake(lambda *_: responses.pop(0))) as node:
        done = run_trilith([node], "versions", "purge", "--prefix", "p/", "--yes", text=True)
    assert len(node.asked) == 1 and "may have been purged" in done.stderr


def undo_line(keys, key):
    """Returns the command that `history` proposes, or None."""
    shown = keys.run(0, "", "-o", "table", "history", "--", key).stderr.decode()
    found = re.search("To undo the last change: (.*)\n", shown)
    return found and found[1]


def test_undo_line_runs_in_a_shell(keys):
    names = [
        b"a b",
        b'it\'s "$HOME" `id` \\ !x 5%',
        "gr\u00fc\u00df".encode(),
        b"\x1b1\n'\\",
        b"\xff7",
    ]
    keys.keep()
    keys.run(0, "", "versions", "keep", "--count=5", "--", "-dash")
    for key in [keys.prefix.encode() + name for name in names] + [b"-dash"]:
        path = f"/v1/kv?key={quote(key, safe='')}"
        for value in ("good", "bad"):
            assert keys.node.request("PUT", path, value).status < 300
        line = undo_line(keys, key)
        assert line.isprintable()
        variables = {"PATH": BUILD, "TRILITH_ENDPOINTS": keys.node.address}
        subprocess.run(["/bin/bash", "-c", line], env=variables, check=True, timeout=60)
        assert keys.node.request("GET", path).body == b"good"


def test_undo_line_skips_repetitions_of_the_present_value(keys):
    keys.keep()
    good = keys.put("k", "yes")
    keys.put("k", "yes")
    assert undo_line(keys, keys / "k") is None
    bad, last = keys.put("k", "bad"), keys.put("k", "bad")
    assert undo_line(keys, keys / "k").endswith(f"--revision {good} --if-match {last}")
    keys.write("POST", "k", query="?op=touch&ttl=1000")
    assert undo_line(keys, keys / "k").endswith(f"--revision {bad} --if-match {last}")


def test_revert_accepts_the_revision_of_the_newest_deletion(keys):
    keys.keep()
    revert = ("versions", "revert", keys / "k", f"--revision={keys.put('k', 'good')}")
    older = keys.write("DELETE", "k")
    keys.put("k", "other")
    newest = keys.write("DELETE", "k")
    keys.run(4, "has changed", *revert, f"--if-match={older}")
    keys.run(0, "", *revert, f"--if-match={newest}")
    keys.run(4, "has changed", *revert, f"--if-match={newest}")
    assert keys.node.get(keys / "k").body == b"good"


def test_equal_puts_displace_nothing(keys):
    keys.keep(3)
    keys.put("k", "good")
    until = moment()
    first, middle, *_, last = [keys.put("k", "bad") for _ in range(20)]

    lines = keys.lines("history", keys / "k")
    assert [line["value"] for line in lines] == ["good", "bad"]
    assert (lines[1]["revision"], lines[1]["last_revision"]) == (first, last)
    assert len(keys.lines("versions", "changes", keys.prefix)) == 2
    assert keys.state("--until", moment()) == {"k": "bad"}

    keys.run(0, "", "versions", "rollback", keys.prefix, "--until", until, "--yes")
    assert keys.node.get(keys / "k").body == b"good"
    keys.run(0, "bad", "get", keys / "k", f"--revision={middle}")
    keys.run(0, "", "versions", "revert", keys / "k", f"--revision={middle}")
    assert keys.node.get(keys / "k").body == b"bad"


def test_changes_name_their_gaps(keys):
    def changes(code, text, *words):
        done = keys.run(code, text, "-o", "json", "versions", "changes", keys.prefix, *words)
        assert text or not done.stderr
        return len(done.stdout.splitlines())

    keys.put("k", "0")
    before = moment()
    keys.keep(3)
    early = moment()
    keys.put("k", "1")
    assert changes(1, "horizon", "--since", before) == 1
    assert changes(1, "horizon", "--until", before) == 0
    assert changes(0, "", "--since", early) == 1

    middle = moment()
    for value in "234":
        keys.put("k", value)
    late = moment()
    keys.put("other", "1")
    assert changes(1, "displaced", "--since", early, "--until", middle) == 0
    assert changes(1, f'"{keys / "k"}"', "--since", early) == 4
    assert changes(0, "displaced") == 4
    assert changes(0, "", "--since", late) == 1


def test_rule_for_all_keys_needs_its_option(new_cluster):
    nodes = new_cluster(1).nodes
    expect(2, "--all", nodes, "versions", "keep", "", "--count=5")
    expect(0, "Keeping 5", nodes, "versions", "keep", "--all", "--count=5")
    assert nodes[0].request("GET", "/v1/version-rules").json()["rules"][0]["prefix"] == ""


def test_since_is_not_in_the_future(keys):
    keys.keep()
    keys.put("k", "v")
    words = ("versions", "changes", keys.prefix, "--since")
    assert keys.run(1, "2099-01-01T00:00:00.000Z", *words, "2099-01-01 UTC").stdout == b""


def test_hints_name_the_next_step(keys):
    keys.run(0, "no key begins with", "versions", "keep", keys / "a/", "--count=5")
    keys.put("a/k", "v")
    assert keys.run(0, "", "versions", "keep", keys / "a/", "--count=5").stderr == b""
    assert keys.run(0, "", "versions", "changes", keys / "a/").stderr == b""
    keys.run(0, "no single rule", "versions", "changes", keys.prefix)

    hint = f"`trilith versions changes {keys / 'a/'}`"
    keys.run(3, hint, "history", keys / "a/")
    keys.run(3, hint, "history", "--prefix", keys / "a/")
    keys.run(2, "unless --versions", "export", "--until=now", "--prefix", keys.prefix, "-")


def test_history_marks_a_cut_value(keys):
    values = ["x" * 127, "x" * 128, "x" + "\u00e4" * 100, "a\nb"]
    keys.keep()
    for value in values:
        keys.put("k", value.encode())
    rows = keys.run(0, "", "history", keys / "k").stdout.decode().splitlines()[1:]
    shown = ["x" * 127, "x" * 124 + "...", "x" + "\u00e4" * 61 + "...", "a.b"]
    assert [row.split()[-1] for row in rows] == shown


def test_manual_exports_and_imports_a_past_state(keys, tmp_path):
    keys.run(0, "", "versions", "keep", "cfg/", "--count=20")
    keys.node.put("cfg/password", "first")
    keys.node.put("cfg/web.env", "WORKERS=8")
    until = moment()
    keys.node.put("cfg/web.env", "WORKERS=0")
    page = Path(ROOT, "docs", "versions.md").read_text()
    section = page.split("\n## A past state")[1].split("\n## ")[0]
    setup = f"cd {tmp_path}; export PATH={BUILD}:$PATH TRILITH_ENDPOINTS={keys.node.address}"
    for part in transcripts.parse(section.replace("yesterday 14:30", until)):
        if not isinstance(part, str):
            outputs = transcripts.run(f"{setup}; {part[0]}"), part[1]
            found, wanted = (re.sub(transcripts.EXPORTED_CLUSTER, "", str(o)) for o in outputs)
            assert found == wanted
    assert keys.node.get("cfg/web.env").body == b"WORKERS=8"


def test_changes_are_the_newest_of_all_pages(keys):
    keys.keep()
    rows = [{"key": keys / f"{i:04}", "value": "v"} for i in range(1100)] + [{"keys": 1100}]
    keys.run(0, "", "import", "-", input="\n".join(map(json.dumps, rows)).encode() + b"\n")
    since = moment()
    for name in ("1099", "0000", "0500"):
        keys.put(name, "new")

    def changed(*words):
        lines = keys.lines("versions", "changes", keys.prefix, *words)
        times = [line["time_us"] for line in lines]
        assert times == sorted(times, reverse=True)
        return [line["key"].removeprefix(keys.prefix) for line in lines]

    everything = changed("--limit=5000")
    assert len(everything) == 1103 and everything[:3] == ["0500", "0000", "1099"]
    assert changed() == everything[:100] and changed("--limit=1") == everything[:1]
    assert changed("--since", since) == everything[:3]
    assert changed("--until", since, "--limit=7") == everything[3:10]
    keys.run(0, "newest 100 of 1103", "versions", "changes", keys.prefix)
    assert (
        keys.run(0, "", "versions", "changes", keys.prefix, "--limit=300").stdout.count(b"\n")
        == 301
    )
    assert keys.state("--until", since) == {f"{i:04}": "v" for i in range(1100)}


def test_keys_stay_text(keys):
    keys.keep()
    name = "\x1b]0;title\x07\n\x9b2J"
    first = keys.put(name, name.encode(), "?ttl=1000")
    keys.put(name, "x", "?ttl=1000")
    long_key = keys.prefix.encode() + b"\xff\0" * 2000
    assert keys.node.request("PUT", f"/v1/kv?key={quote(long_key)}", "v").status == 201
    for words in (
        ["history", keys / name],
        ["versions", "changes", keys.prefix],
        ["versions", "revert", keys / name, f"--revision={first}", "--ttl=1000"],
        keys.export_words("--until=now", "-"),
    ):
        done = run_trilith(keys.nodes, "-o", "table", *words)
        shown = (done.stdout + done.stderr).decode()
        assert "title" in shown and "title.\n" not in shown, done
        assert shown.replace("\n", "").isprintable(), done

    row, _ = keys.lines(*keys.export_words("--until=now", "--skip-expiring", "-"))
    assert (base64.b64decode(row["key"]), row["key_encoding"]) == (long_key, "base64")


def test_export_has_each_past_state(keys):
    state = {"old": "0"}
    keys.put("old", "0")
    keys.keep()
    states = []
    for name, value in (("a", "1"), ("b", ""), ("a", "2"), ("old", None), ("a", None), ("a", "3")):
        revision = keys.write("DELETE" if value is None else "PUT", name, value)
        state = {key: item for key, item in {**state, name: value}.items() if item is not None}
        states.append((keys.lines("history", keys / name)[-1]["time"], revision, state))

    for shown_time, revision, state in states:
        assert keys.state("--until", shown_time) == state
        if not keys.is_sharded:
            assert keys.state("--until-revision", str(revision)) == state

    keys.put("typed", b"\xff", **{"Content-Type": "image/png"})
    past, present = (
        sorted(keys.run(0, "", *words, "-").stdout.splitlines())
        for words in (keys.export_words("--until=now"), ["export", "--prefix", keys.prefix])
    )
    assert past == present


def test_export_refuses_a_state_that_is_not_known(keys, tmp_path):
    def refused(text, *words):
        keys.run(1, text, *keys.export_words(*words, str(tmp_path / "state")))
        assert not list(tmp_path.iterdir())

    refused("no single rule", "--until=now")
    before = moment()
    keys.keep(2)
    refused("before the horizon", "--until", before)
    refused("from a backup", "--until", before)
    refused("in the future", f"--until=@{time.time() + 3600:.0f}")
    refused("with shards" if keys.is_sharded else "in the future", "--until-revision=999999999")
    keys.run(1, "no single rule", "export", "--versions", "--until=now", "--prefix=test_", "-")

    keys.put("a", "1")
    keys.put("lock", "holder", "?ttl=1000")
    until = moment()
    refused("--skip-expiring", "--until", until)
    assert keys.state("--until", until, "--skip-expiring") == {"a": "1"}

    keys.put("a", "2")
    keys.run(0, "", "versions", "purge", keys / "a")
    refused(f'purged (compacted):\n  "{keys / "a"}"', "--until", until, "--skip-expiring")
    keys.put("a", "3")
    refused(f'displaced (compacted):\n  "{keys / "a"}"', "--until", until, "--skip-expiring")
    assert keys.state("--until", until, "--skip-expiring", "--start", keys / "b") == {}


def test_export_leaves_out_lost_keys_on_request(keys):
    keys.keep(2)
    purged = [f"purged{i}" for i in range(11)]
    for name in ("kept", "displaced", *purged):
        keys.put(name, "1")
    until = moment()
    for name in ("displaced", *purged):
        keys.put(name, "2")
    keys.put("displaced", "3")
    keys.run(0, "", "versions", "purge", "--prefix", keys / "purged")

    words = keys.export_words("--until", until, "-")
    keys.run(1, "--skip-lost", *words)
    named = keys.run(0, "", *words, "--skip-lost").stderr.decode()
    assert all(f'"{keys / name}"' in named for name in ("displaced", *purged))
    assert keys.state("--until", until, "--skip-lost") == {"kept": "1"}


def test_export_never_has_a_part_of_a_transaction(keys):
    keys.keep()
    names = [str(i) for i in range(12)]
    for value in "abc":
        puts = [{"op": "put", "key": keys / name, "value": value} for name in names]
        keys.run(0, "", "txn", json.dumps({"then": puts}))
    for until in {line["time"] for line in keys.lines("versions", "changes", keys.prefix)}:
        done = run_trilith(keys.nodes, *keys.export_words("--until", until, "-"), text=True)
        if done.returncode != 0:
            assert keys.is_sharded and done.stdout == "", done
            until = re.search(r"--until (\S+) is before", done.stderr)[1]
        state = keys.state("--until", until)
        assert state in [{}] + [dict.fromkeys(names, value) for value in "abc"]


# ---- responses that are hard to get from a real cluster ----

SECOND = 1_000_000
READY = {"prefix": "p/", "count": 5, "deleted_for": 60, "state": "ready", "horizon_us": SECOND}
EXPORT = ("export", "--versions", "--until=@10", "--prefix=p/", "-")


def index_of(key, *versions):
    """Returns an index of puts. Each version is its revision, which is also its time in seconds,
    and further fields."""
    versions = [
        {"revision": n, "time_us": n * SECOND, "change": "put", **more} for n, more in versions
    ]
    first = {"first_us": versions[-1]["time_us"], "first_revision": versions[-1]["revision"]}
    return {"key": key, **first, "versions": versions}


def test_export_reads_values_in_batches(keys):
    keys.keep()
    values = {f"{number:03}": f"old {number}" for number in range(300)}
    values |= {f"large/{number}": f"{number}" * 300_000 for number in range(3)}
    for _ in range(2):  # The second write only repeats each version.
        for name, value in values.items():
            keys.node.put(keys / name, value)
    time.sleep(0.002)
    until = f"@{time.time():.3f}"
    keys.put("000", "new")

    def requests_count():
        metrics = keys.node.metrics()
        return sum(
            count
            for name, count in metrics.items()
            if re.match('trilith_http_requests_total.*"versions"', name)
        )

    before = requests_count()
    assert keys.state("--until", until) == values
    assert 0 < requests_count() - before < 20


def fake_node(indexes, rules=lambda node: READY, value="v"):
    def respond(node, method, path, body):
        if path.startswith("/v1/version-rules"):
            return {"rules": [rules(node)], "time_us": 100 * SECOND}
        if "revision=" in path:
            return value
        return indexes[0] if "key=" in path else {"items": indexes, "next": None}

    return contextlib.closing(Fake(respond))


@pytest.mark.parametrize("asked", ["/v1/versions?limit", "revision="], ids=["indexes", "values"])
@pytest.mark.parametrize(
    "change, text",
    [
        ({"horizon_us": 11 * SECOND}, "before the horizon"),
        ({"state": "clock_set_back"}, "set back"),
    ],
    ids=["horizon", "clock"],
)
def test_export_checks_the_rule_again(asked, change, text):
    def rules(node):
        return READY | change if any(asked in path for _, path, _ in node.asked) else READY

    with fake_node([index_of("p/a", (5, {}))], rules) as node:
        assert b'"keys"' not in expect(1, text, [node], *EXPORT).stdout
        assert node.asked[0][0] == "POST"


def test_export_names_a_time_before_a_separated_transaction():
    part = {"attempt_us": 8 * SECOND}
    with fake_node([index_of("p/a", (9, part)), index_of("p/b", (11, part))]) as node:
        expect(1, "--until 1970-01-01T00:00:08.999Z", [node], *EXPORT)

    # The late part may be the displaced first version of a key.
    created = index_of("p/b", (13, {}), (12, {})) | {"first_us": 11 * SECOND, "first_revision": 11}
    for fields, code, text in ((part, 1, "displaced"), ({}, 0, "Exported 1 key")):
        with fake_node([index_of("p/a", (9, fields)), created]) as node:
            expect(code, text, [node], *EXPORT)


def test_undated_key_is_lost():
    with fake_node([index_of("p/a", (11, {"adopted": True}), (5, {}))]) as node:
        expect(1, "--skip-lost", [node], *EXPORT)
        expect(0, "unknown time", [node], *EXPORT, "--skip-lost")


@pytest.mark.parametrize("day, days", [("today", 0), ("yesterday", 1)])
def test_since_takes_a_day_from_its_beginning(day, days):
    # In this zone it is about noon, so that the day cannot end during the test.
    east = 12 - time.gmtime().tm_hour
    midnight = ((int(time.time()) + 3600 * east) // 86400 - days) * 86400 - 3600 * east
    with fake_node([index_of("p/a", (midnight, {}), (midnight - 1, {}))]) as node:
        words = ("-o", "json", "versions", "changes", "p/", "--since", day)
        done = expect(0, "", [node], *words, env={**os.environ, "TZ": f"ZONE{-east:+}"})
        assert json.loads(done.stdout)["revision"] == midnight


def test_value_that_vanishes_is_neither_written_nor_exported():
    gone = 410, {"error": {"code": "compacted", "message": "the version is gone"}}
    with fake_node([index_of("p/a", (6, {}), (5, {}))], value=gone) as node:
        expect(1, "compacted", [node], "versions", "revert", "p/a", "--revision=5")
        assert "/v1/kv" not in str(node.asked)
        assert expect(1, "compacted", [node], *EXPORT).stdout == b""


def test_keep_waits_until_the_rule_is_ready():
    states = []
    keep = ("versions", "keep", "p/", "--count=5")
    with fake_node([], lambda node: READY | {"state": states.pop(0) if states else final}) as node:
        handler = node.server.RequestHandlerClass
        handler.do_PUT = handler.do_GET
        final = "building"
        expect(0, "still recording", [node], *keep, "--no-wait")
        expect(5, "resumes the wait", [node], *keep, "--timeout=2s")
        final = "incomplete"
        expect(1, "repeat", [node], *keep)
        states, final = 4 * ["building"], "ready"
        expect(0, "Keeping 5", [node], *keep)
        assert not states


def test_author_stays_text():
    author = "\x1b[2J\n\x9bann"
    index = index_of("p/a", (6, {"author": author})) | {"purged_us": 1, "purged_by": author}
    with fake_node([index]) as node:
        for words in (["history", "p/a"], ["versions", "changes", "p/"]):
            done = expect(0, "ann", [node], *words)
            assert (done.stdout + done.stderr).decode().replace("\n", "").isprintable()
            assert done.stdout.count(b"\n") == 2
        done = expect(0, "", [node], "-o", "json", "versions", "changes", "p/")
        assert json.loads(done.stdout)["author"] == author and done.stdout.isascii()


@pytest.mark.parametrize(
    "line, text",
    [
        ("versions keep p/", "--count N is missing"),
        ("versions keep p/ --count", "--count N is missing"),
        ("versions keep p/ --count 1", "2 to 100"),
        ("versions keep p/ --count 101", "0 to 100"),
        ("versions keep p/ --count 0 --deleted-for 1d", "exclude each other"),
        ("versions keep --count 5", "a prefix or --all"),
        ("versions keep p/ --all --count 5", "exclude each other"),
        ("versions purge", "a key or --prefix is missing"),
        ("versions purge --prefix=", "--prefix is empty"),
        ("versions purge k --prefix p/", "exclude each other"),
        ("versions revert k", "--revision is missing"),
        ("scan p/ --count=5", "takes no value"),
        ("get k --revision 5 --at 5", "excludes"),
        ("export --versions --prefix p/ -", "either --until or --until-revision"),
        ("export --versions --until now --until-revision 5 --prefix p/ -", "either --until"),
        ("export --versions --until now -", "--prefix"),
        ("export --versions --until now --prefix p/ --archive -", "exclude each other"),
        ("export --versions --until now --prefix p/ monday.backup -", "no other source"),
        ("export --skip-expiring -", "needs --versions"),
        ("export --skip-lost -", "needs --versions"),
        ("versions changes p/ --until yesterday", "takes a time"),
    ],
)
def test_wrong_command_is_refused(line, text):
    assert text in offline(*line.split(), code=2)
