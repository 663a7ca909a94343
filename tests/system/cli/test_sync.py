"""Tests `trilith sync`, with and without shards. test_releases.py tests its guards."""

import json
import os
import random
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lib.cluster import Cluster, cpu_us, program, run_trilith
from lib.command_line import offline
from lib.synced_prefix import MARKER, Prefix, first_json, intercepted, write_tree
from lib.terminal import Terminal

pytestmark = pytest.mark.timing("default")

MIB = 1024 * 1024


@pytest.fixture(scope="module", params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def cluster(request):
    with Cluster(1, request.param) as cluster:
        yield cluster


def unguarded(cluster, text):
    keys = Prefix(cluster, text)
    keys.sync_words = ("--overwrite", "--replace-all")
    return keys


@pytest.fixture
def keys(cluster, request):
    return unguarded(cluster, request.node.originalname + "/")


@pytest.mark.tier(1)
def test_only_the_difference_is_shown_and_written(keys, tmp_path):
    files = {"same": "1", "a.b": "secret\r\n", "a/b": "", "a0": b"\xff\0", "bom": "\ufeffx"}
    keys.put("same", "1")
    keys.put("a.b", "old secret")
    keys.put("gone/x", "12345")
    keys.node.put(keys.text[:-1] + "2/other", "stays")
    write_tree(tmp_path, files)
    before = keys.revisions()

    assert keys.sync(4, "", tmp_path, "--dry-run").splitlines() == [
        f"change  {keys / 'a.b'} (10 -> 8 bytes)",
        f"add     {keys / 'a/b'} (0 bytes)",
        f"add     {keys / 'a0'} (2 bytes)",
        f"add     {keys / 'bom'} (4 bytes)",
        f"delete  {keys / 'gone/x'} (5 bytes)",
        "3 to add, 1 to change, 1 to delete, 1 unchanged.",
    ]
    keys.sync(2, "--yes writes the changes", tmp_path)
    assert keys.revisions() == before

    assert "secret" not in keys.sync(0, "Wrote 5 changes in 1 transaction.", tmp_path, "--yes")
    assert keys.values() == files
    assert keys.node.get(keys.text[:-1] + "2/other").body == b"stays"
    after = keys.revisions()
    assert after["same"] == before["same"] and after.keys() == files.keys()
    assert keys.is_sharded or len(set(after.values())) == 2

    with intercepted(keys.node) as proxy:
        for words in ([], ["--yes"], ["--dry-run"]):
            keys.sync(0, "Nothing differs: 5 unchanged.", tmp_path, *words, via=proxy)
    assert proxy.writes_count == 0


def test_json_has_values_only_with_diff(keys, tmp_path):
    keys.put("a", "old")
    keys.put("b", "x")
    write_tree(tmp_path, {"a": b"\xff"})
    change = {"action": "change", "key": keys / "a", "old_bytes": 3, "bytes": 1}
    deletion = {"action": "delete", "key": keys / "b", "old_bytes": 1}
    counts = {"transactions": 1, "add": 0, "change": 1, "delete": 1, "unchanged": 0, "skipped": 0}

    result = json.loads(keys.sync(4, "", tmp_path, "--dry-run", "-o", "json"))
    assert result == {"written": False, **counts, "changes": [change, deletion]}

    change |= {"old_value": "old", "value": "/w==", "encoding": "base64"}
    deletion |= {"old_value": "x"}
    result = json.loads(keys.sync(0, "", tmp_path, "--yes", "--diff", "-o", "json"))
    assert result == {"written": True, "release": 1, **counts, "changes": [change, deletion]}


def test_diff_shows_the_changed_lines_as_plain_text(keys, tmp_path):
    for name, value in {"a": "1\n2\n3\n4\n", "b": "x", "c": "text", "d": "1\n1\n"}.items():
        keys.put(name, value)
    files = {"a": "1\n\x1b[2J\n\t5\n4\n", "b": "x\n", "c": b"\0", "d": "1\n", "e\x1b\n": "new"}
    output = keys.sync(4, "", write_tree(tmp_path, files), "--dry-run", "--diff")
    assert output.replace(keys.text, "").splitlines()[:-1] == [
        *(
            "change  a (8 -> 12 bytes)",
            "    @ line 2",
            "    -2",
            "    -3",
            "    +\\033[2J",
            "    +\t5",
        ),
        *("change  b (1 -> 2 bytes)", "    -x", "    +x", "    (the final newline is added)"),
        *("change  c (4 -> 1 byte)", "    (not text; -o json shows the values)"),
        *("change  d (4 -> 2 bytes)", "    @ line 2", "    -1"),
        *("add     $'e\\033\\012' (3 bytes)", "    +new"),
    ]


def test_diff_omits_the_equal_lines_between_changes(keys, tmp_path):
    keys.put("a", "old\n}\nsecret\n}\nlast\n")
    files = {"a": "new\n}\nblock\n}\nsecret\n}\n"}
    output = keys.sync(4, "", write_tree(tmp_path, files), "--dry-run", "--diff")
    assert [line.strip() for line in output.splitlines()[1:-1]] == [
        *("-old", "+new", "@ line 3", "+block", "+}", "@ line 5", "-last")
    ]


def test_terminal_is_asked(keys, tmp_path):
    words = ("-e", keys.node.address, "sync", str(write_tree(tmp_path, {"a": "1"})), keys.text)
    for reply, code, output in (("n", 1, "table"), ("", 1, "json"), ("y", 0, "table")):
        terminal = Terminal("", *words, "-o", output)
        terminal.expect(f"add     {keys / 'a'}")
        terminal.expect(rf"Write 1 change to {keys.text} in the cluster at .*\? \[y/N\] ")
        terminal.type(reply + "\n")
        assert terminal.wait() == code
        assert keys.values() == ({} if code else {"a": "1"})


def test_wrong_arguments_are_refused(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_tree(tmp_path / "config", {"a": "1"})
    for words, code, text in (
        (["config", ""], 2, "empty"),
        (["config", "cfg"], 2, "must end with a slash"),
        (["config", "cfg/", "--format", "env"], 2, "is a directory"),
        (["config/a", "cfg/", "--format", "toml"], 2, "--format"),
        (["absent", "cfg/"], 1, "absent: No such file"),
    ):
        assert text in offline("sync", *words, "--yes", code=code), words


@pytest.mark.parametrize(
    ("make", "text"),
    [
        (lambda path: path.symlink_to("../../config2/secret"), "leaves the directory"),
        (lambda path: path.symlink_to("../.."), "leaves the directory"),
        (lambda path: path.symlink_to("../.git/config"), "leads into .git"),
        (lambda path: path.symlink_to(".."), "forms a loop"),
        (lambda path: path.symlink_to("x"), "cannot be followed"),
        (lambda path: path.symlink_to("absent"), "cannot be followed"),
        (os.mkfifo, "is a pipe"),
        (lambda path: path.with_name(MARKER).touch(), "the name of the marker"),
        (lambda path: path.write_bytes(bytes(2 * MIB + 65536)), "larger than 2 MiB"),
    ],
)
def test_unsafe_directory_is_refused(tmp_path, make, text):
    write_tree(tmp_path, {"config/sub/a": "1", "config/.git/config": "", "config2/secret": ""})
    make(tmp_path / "config/sub/x")
    message = offline("sync", str(tmp_path / "config"), "cfg/", "--yes", "--no-git", code=1)
    assert text in message and "config/sub/" in message


def test_git_is_left_out_and_inner_links_are_followed(keys, tmp_path):
    root = write_tree(tmp_path / "v1", {".git/HEAD": "", "sub/.git": "", "sub/.gitignore": "1"})
    (root / "file").symlink_to(root / "sub/.gitignore")
    (root / "folder").symlink_to("sub")
    (tmp_path / "current").symlink_to("v1")
    output = keys.sync(0, f"leaving out {root}/.git\n", tmp_path / "current", "--yes", "--no-git")
    assert f"leaving out {root}/sub/.git\n" in output
    assert keys.values() == {"file": "1", "folder/.gitignore": "1", "sub/.gitignore": "1"}
    keys.sync(1, "never uploaded", root / ".git", "--yes")


def test_file_name_may_be_any_bytes(keys, tmp_path):
    write_tree(tmp_path, {os.fsdecode(b"\xff"): "1"})
    keys.sync(0, "\\377", tmp_path, "--yes")
    assert keys.get("").status == 404 and keys.node.get(keys / "%FF").body == b"1"
    keys.sync(0, "Nothing differs", tmp_path)


def test_empty_source_deletes_only_on_request(keys, tmp_path):
    keys.put("a", "1")
    write_tree(tmp_path, {".hg/store": ""})
    (tmp_path / "folder").mkdir()
    keys.sync(1, "--allow-empty", tmp_path, "--yes")
    keys.sync(1, "", "-", "--yes", input=b"")
    keys.sync(1, "--allow-empty", "-", "--yes", input=b'{"keys":0}\n')
    assert keys.values() == {"a": "1"}
    keys.sync(0, "1 to delete", tmp_path, "--yes", "--allow-empty")
    assert keys.values() == {}


def test_unreadable_part_is_never_deleted(keys, tmp_path):
    files = {"a": "1", "sub/b": "2"}
    keys.sync(0, "", write_tree(tmp_path, files), "--yes")
    # Root would read every file.
    user = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    for name, mode in (("a", 0), ("sub", 0), ("sub", 0o444)):
        (tmp_path / name).chmod(mode)
        words = (program("trilith"), "-e", keys.node.address, "sync", tmp_path, keys.text, "--yes")
        done = subprocess.run([*user, *words], capture_output=True, text=True, check=False)
        (tmp_path / name).chmod(0o755)
        assert done.returncode == 1 and "Permission denied" in done.stderr, done
        assert f"{tmp_path}/{name}" in done.stderr and keys.values() == files


def test_locks_are_refused_or_left_alone(keys, tmp_path):
    lease = keys.run(0, "", "lease", "grant", "--ttl", 600, "--tag", "t").strip()
    keys.put("{t}leased", "1", f"?lease={lease}")
    keys.put("timed", "2", "?ttl=600")
    before = keys.revisions()
    write_tree(tmp_path, {"a": "1", "timed": "new"})

    output = keys.sync(1, "--skip-expiring", tmp_path, "--yes")
    assert keys / "timed" in output and keys / "{t}leased" in output
    assert keys.revisions() == before
    keys.sync(0, "0 unchanged, 2 skipped", tmp_path, "--yes", "--skip-expiring")
    assert keys.values() == {"a": "1", "timed": "2", "{t}leased": "1"}
    assert keys.revisions().items() > before.items()


def export_of(*rows, **end):
    return "".join(json.dumps(row) + "\n" for row in (*rows, {"keys": len(rows), **end})).encode()


def test_own_export_keeps_its_keys(keys, tmp_path):
    keys.sync(0, "", write_tree(tmp_path / "files", {"a": "1", "b": b"\xff"}), "--yes")
    keys.run(0, "", "export", "--prefix", keys.text, tmp_path / "export")
    keys.put("a", "2")
    keys.put("c", "3")
    keys.sync(0, "already have the prefix", tmp_path / "export", "--yes")
    assert keys.values() == {"a": "1", "b": b"\xff"}


def test_formats_of_import_are_read(keys, tmp_path):
    lines = '{"key":"HOST","value":"db 1"}\n{"key":"PORT","value":"5.10"}\n'
    for name, text, *words in (
        ("a.json", '{"PORT": 5.10, "HOST": "db 1"}'),
        ("b.json", '[{"key":"HOST","value":"db 1"}, {"key":"PORT","value":5.10}]'),
        ("c.jsonl", lines, "--format=lines"),
        (".env", '\ufeff# comment\r\nHOST="db 1"\r\n\r\nPORT=5.10\r\n'),
    ):
        keys.put("HOST", "old")
        keys.put("other", "old")
        keys.sync(0, "1 to delete", write_tree(tmp_path, {name: text}) / name, "--yes", *words)
        assert keys.values() == {"HOST": "db 1", "PORT": "5.10"}, name

    # Without the option, these lines may be an export that is cut off.
    keys.sync(1, "--format lines", tmp_path / "c.jsonl", "--yes")


def test_own_scan_keeps_its_keys(keys, tmp_path):
    keys.sync(0, "", write_tree(tmp_path, {"a": "1", "b": b"\xff"}), "--yes")
    keys.put("lock", "ann", "?ttl=600")
    scan = keys.run(0, "", "scan", "--prefix", keys.text, "-o", "json").encode()
    keys.node.request("DELETE", f"/v1/kv/{keys / 'lock'}")
    keys.put("a", "2")

    keys.sync(1, "--skip-expiring", "-", "--yes", input=scan)
    words = "-", "--yes", "--skip-expiring"
    cut_off = b"".join(scan.splitlines(keepends=True)[:2])
    keys.sync(1, "even if the scan has failed", *words, input=cut_off)
    assert keys.values() == {"a": "2", "b": b"\xff"}
    keys.sync(0, "already have the prefix", *words, "--format=lines", input=scan)
    assert keys.values() == {"a": "1", "b": b"\xff"}


def test_doubtful_file_is_refused(keys):
    keys.put("a", "old")
    a, b = {"key": "a", "value": "1"}, {"key": "b", "value": "2"}
    for text, data in (
        ("more than once", export_of(a, b, a)),
        ("with and without the prefix", export_of(a, b | {"key": keys / "b"})),
        ("--skip-expiring", export_of(a | {"ttl": 5}, b)),
        ("longer than 4096", export_of(a | {"key": "x" * 4090})),
        ("line 2: the key is longer", export_of(a, b | {"key": "x" * 5000})),
        ("type/subtype", export_of(a | {"content_type": "json"})),
        ("lacks tablets", export_of(a, missing_tablets=[3])),
        ("standard input", export_of(a, b)[:-20]),
        ("--keys-only", b'{"header":{},"kvs":[{"key":"YQ=="}],"count":1}'),
    ):
        keys.sync(1, text, "-", "--yes", input=data)
    keys.sync(2, "no terminal", "-", input=export_of(a, b))
    assert keys.values() == {"a": "old"}

    keys.sync(0, "1 skipped", "-", "--yes", "--skip-expiring", input=export_of(a | {"ttl": 5}, b))
    assert keys.values() == {"a": "old", "b": "2"}


def test_content_type_stays_unless_the_source_has_another(keys, tmp_path):
    keys.put("a", "1", content_type="application/json")
    keys.sync(0, "Nothing differs", write_tree(tmp_path, {"a": "1"}))
    keys.sync(1, "not valid JSON", write_tree(tmp_path, {"a": "{"}), "--dry-run")
    keys.sync(0, "", write_tree(tmp_path, {"a": "2"}), "--yes")
    assert keys.get("a").headers["Content-Type"] == "application/json"

    kind = 'text/plain; charset="utf-8"'
    row = {"key": "a", "value": "2", "content_type": kind}
    keys.sync(0, f"now {kind}", "-", "--yes", input=export_of(row))
    assert keys.get("a").headers["Content-Type"] == kind


@pytest.mark.tier(3)
@pytest.mark.parametrize("tag", ["", "{tag}"])
def test_500_changed_files_take_one_transaction(keys, tmp_path, tag):
    keys.text = tag + keys.text
    for letter in "ab":
        files = {f"service{i}/conf/app.yml": letter * 4000 for i in range(500)}
        keys.sync(0, "500 changes in 1 transaction", write_tree(tmp_path, files), "--yes")
    assert keys.values() == files


def test_large_change_needs_steps(keys, tmp_path):
    files = {f"{i:04}": "1" for i in range(1023)}
    keys.sync(4, "1023 to add", write_tree(tmp_path, files), "--dry-run")
    files["last"] = "1"
    for word in ("--yes", "--dry-run"):
        keys.sync(1, "--in-steps", write_tree(tmp_path, files), word)
    assert keys.rows() == {}
    keys.sync(0, "1024 changes in 2 transactions", tmp_path, "--yes", "--in-steps")
    assert keys.values() == files


@pytest.mark.tier(3)
def test_largest_values_are_written_or_refused_by_name(keys, tmp_path):
    write_tree(tmp_path, {"a": "1", "big": bytes(MIB)})
    if keys.is_sharded:
        output = keys.sync(1, 'big", with 1048576 bytes', tmp_path, "--yes")
        assert "1 MiB in one tablet" in output and "--in-steps" in output
        keys.text = "{tag}" + keys.text
    keys.sync(0, "in 1 transaction", tmp_path, "--yes")
    assert keys.get("big").body == bytes(MIB)

    before = keys.revisions()
    write_tree(tmp_path, {"b": "b" * MIB, "c": "c" * MIB, "d": "d" * (MIB + 1)})
    keys.sync(1, "--in-steps", tmp_path, "--yes")
    keys.sync(1, '/d", with 1048577 bytes', tmp_path, "--yes", "--in-steps")
    assert keys.revisions() == before


def test_concurrent_write_survives_and_is_no_part_of_a_release(keys, tmp_path):
    for name in ("added", "changed", "deleted", "same"):
        old = {"changed": "1", "deleted": "1", "same": "1"}
        keys.sync(0, "", write_tree(tmp_path / "old", old), "--yes")
        new = {"added": "2", "changed": "2", "same": "1"}
        with intercepted(keys.node, lambda _, name=name: keys.put(name, "other")) as proxy:
            text = "the release is not recorded" if name == "same" else "nothing was changed"
            keys.sync(4, text, write_tree(tmp_path / "new", new), "--yes", via=proxy)
        assert keys.values() == (new if name == "same" else old) | {name: "other"}


def overtake(loser, loser_source, winner, winner_source, *words, write=1):
    """Runs the winner's sync just before a write of the loser's, and returns the loser's output."""

    def before_write(number):
        if number == write:
            winner.sync(0, "Wrote", winner_source, "--yes", *words)

    with intercepted(loser.node, before_write) as proxy:
        return loser.sync(4, "meanwhile", loser_source, "--yes", *words, via=proxy)


def test_syncs_of_different_keys_conflict(keys, tmp_path):
    for i in range(2):  # The writer's key is absent in the first round.
        ours, theirs = {f"ours{i}": "1"}, {f"theirs{i}": "1"}
        present = keys.values()
        sources = [write_tree(tmp_path / str(*new), present | new) for new in (ours, theirs)]
        assert "nothing was changed" in overtake(keys, sources[0], keys, sources[1])
        assert keys.values() == present | theirs


@pytest.mark.parametrize("has_marker", [False, True])
@pytest.mark.parametrize("winner", ["outer", "inner"])
def test_syncs_of_nested_prefixes_conflict(keys, tmp_path, has_marker, winner):
    outer = unguarded(keys.cluster, f"{winner}-{has_marker}-{keys.text}")
    inner = unguarded(keys.cluster, outer / "web/")
    if has_marker:
        inner.sync(0, "", write_tree(tmp_path / "first", {"a": "0"}), "--yes")
    outer.sync(0, "", write_tree(tmp_path / "outer", {"web/a": "0", "web/b": "0"}), "--yes")

    outer_sync = (outer, write_tree(tmp_path / "outer", {"web/a": "outer"}))
    inner_sync = (inner, write_tree(tmp_path / "inner", {"a": "0", "b": "inner"}))
    overtake(*(inner_sync + outer_sync if winner == "outer" else outer_sync + inner_sync))
    assert inner.values() == {"a": "0", "b": "0"} | {"a" if winner == "outer" else "b": winner}


def test_syncs_of_neighboring_prefixes_do_not_conflict(keys, tmp_path):
    left, right = (Prefix(keys.cluster, keys / name) for name in ("left/", "right/"))
    write_tree(tmp_path, {"a": "1"})
    with intercepted(keys.node, lambda _: right.sync(0, "", tmp_path, "--yes")) as proxy:
        left.sync(0, "Wrote", tmp_path, "--yes", via=proxy)
    assert keys.values() == {"left/a": "1", "right/a": "1"}


def test_later_step_yields_to_another_sync(keys, tmp_path):
    ours = write_tree(tmp_path / "ours", {f"{i:04}": "1" for i in range(1100)})
    theirs = write_tree(tmp_path / "theirs", {"0000": "2"})
    # The first two requests are the trials of the steps.
    assert "only 1021 of 1100" in overtake(keys, ours, keys, theirs, "--in-steps", write=4)
    assert keys.values() == {"0000": "2"}


def test_simultaneous_syncs_leave_one_of_the_sources(keys, tmp_path):
    def sync(source):
        words = "sync", source, keys.text, "--yes", *keys.sync_words
        return run_trilith([keys.node], *words).returncode

    generator = random.Random(135)
    with ThreadPoolExecutor(3) as pool:
        for turn in range(8):
            present = keys.values()
            states = [present | {f"{i}/{generator.randrange(4)}": str(turn)} for i in range(3)]
            sources = [write_tree(tmp_path / f"{turn}-{i}", states[i]) for i in range(3)]
            codes = list(pool.map(sync, sources))
            assert set(codes) <= {0, 4}
            assert codes[states.index(keys.values())] == 0


def test_lost_response_is_no_conflict(keys, tmp_path):
    with intercepted(keys.node, is_lost=lambda number: number == 1) as proxy:
        keys.sync(0, "Wrote 1 change", write_tree(tmp_path, {"a": "1"}), "--yes", via=proxy)
    assert proxy.writes_count == 3 and keys.rows()["a"]["version"] == 1


@pytest.mark.tier(3)
def test_unknown_outcome_is_reported(keys, tmp_path):
    write_tree(tmp_path, {"a": "2"})
    with intercepted(keys.node, is_lost=lambda _: True) as proxy:
        output = keys.sync(
            6, "may or may not have been executed", tmp_path, "--yes", "--timeout=2s", via=proxy
        )
    assert "nothing was changed" not in output
    keys.sync(0, "Nothing differs", tmp_path, "--yes")


def test_token_needs_only_its_prefix(new_cluster, tmp_path):
    cluster = new_cluster(1, secured=True)
    keys = Prefix(cluster, "cfg/web/")
    files = write_tree(tmp_path / "files", {"a": "a" * MIB, "b": "b" * MIB})
    reader, writer = (keys.token_options(tmp_path, right) for right in ("read", "write"))

    keys.sync(4, "2 to add", files, *reader, "--in-steps", "--dry-run")
    assert "nothing was changed" in keys.sync(1, "forbidden", files, *reader, "--in-steps", "--yes")
    result = first_json(keys.sync(0, "", files, *writer, "--in-steps", "--yes", "-o", "json"))
    assert result["transactions"] == 2 and keys.values().keys() == {"a", "b"}


def measure_sync(keys, source):
    """Returns the CPU seconds and the peak bytes of a sync, at the time of its last write."""
    costs = []

    def measure(_):
        status = Path(f"/proc/{process.pid}/status").read_text()
        peak_bytes = int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024
        costs.append((cpu_us([process.pid]) / 1e6, peak_bytes))

    with intercepted(keys.node, measure) as proxy:
        words = (program("trilith"), "-e", proxy.address, "sync", source, keys.text, "--yes")
        with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
            assert "Wrote 1 change" in process.stdout.read()
    return costs[-1]


@pytest.mark.tier(3)
def test_cost_of_one_change_grows_in_proportion(keys, tmp_path):
    cpu_s, peak_bytes = {}, {}
    for count in (100, 10_000, 100_000):
        files = {f"{i // 100}/{i}.conf": f"{i:300}" for i in range(count)}
        keys.sync(0, "", write_tree(tmp_path, files), "--yes", "--in-steps")
        write_tree(tmp_path, {"0/0.conf": "changed"})
        cpu_s[count], peak_bytes[count] = measure_sync(keys, tmp_path)
        print(f"{count} files: {cpu_s[count]:.3f} s of CPU, {peak_bytes[count] / MIB:.1f} MiB")

    assert cpu_s[100_000] < 20 * cpu_s[10_000]
    assert peak_bytes[100_000] - peak_bytes[100] < 100_000 * 250  # less than the values take


@pytest.mark.tier(3)
def test_huge_source_is_refused(new_cluster, tmp_path):
    keys = Prefix(new_cluster(1), "cfg/")
    rows = export_of(*({"key": str(i), "value": ""} for i in range(1_000_001)))
    keys.sync(1, "more than 1,000,000 keys", "-", "--yes", "--in-steps", input=rows)

    large = write_tree(tmp_path / "large", {"0": bytes(MIB)})
    for i in range(1, 1024):
        (large / str(i)).symlink_to("0")
    keys.sync(1, "more than 1 GiB differs", large, "--yes", "--in-steps")

    # Each level of links multiplies the folders, without a loop.
    for level in range(4):
        (tmp_path / f"links/{level}").mkdir(parents=True)
        for i in range(100 if level > 0 else 0):
            (tmp_path / f"links/{level}/{i}").symlink_to(f"../{level - 1}")
    keys.sync(1, "more than 1,000,000 files and folders", tmp_path / "links", "--yes")
    assert keys.rows() == {}
