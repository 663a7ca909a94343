"""Tests the releases of a prefix: what `trilith sync` refuses to undo, what it takes from a
checkout, and `releases` and `rollback`. The cluster is secured, and the CI job's token may write only
its own prefix."""

import itertools
import json
import os
import re
import shutil
import subprocess
import time

import pytest

from lib.backups import expect, restore_target
from lib.cluster import Cluster
from lib.command_line import offline
from lib.synced_prefix import MARKER, Prefix, first_json, intercepted, write_tree
from lib.version_rules import keep_versions

pytestmark = pytest.mark.timing("default")

NUMBERS = itertools.count()
RECORDS = ".trilith/releases/"


@pytest.fixture(scope="module", params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def cluster(request):
    with Cluster(1, request.param, secured=True) as cluster:
        yield cluster


@pytest.fixture
def keys(cluster, request, tmp_path):
    """A prefix of the test's own. A parameter adds a tag to it."""
    name = f"ci{next(NUMBERS)}"
    keys = Prefix(cluster, f"{name}{getattr(request, 'param', '')}/")
    keys.common_words = keys.token_options(tmp_path, "write", name)
    return keys


@pytest.fixture
def kept(keys):
    """A prefix whose keys keep ten versions."""
    keep_versions(keys.node, keys.text, 10)
    return keys


class Repository:
    def __init__(self, path):
        self.path, self.config = path, path / "config"
        path.mkdir()
        self.git("init", "-q")

    def git(self, *words):
        identity = ("-c", "user.name=Ann Lee", "-c", "user.email=ann@example.org")
        command = ("git", *identity, "-c", "protocol.file.allow=always", "-C", self.path, *words)
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()

    def commit(self, subject, files):
        """Writes the files below `config`, deletes those that are None, and returns the hash."""
        write_tree(self.config, {name: text for name, text in files.items() if text is not None})
        for name in (name for name, text in files.items() if text is None):
            (self.config / name).unlink()
        self.git("add", ".")
        self.git("commit", "-qm", subject)
        return self.git("rev-parse", "--short", "HEAD")


@pytest.fixture
def repo(tmp_path):
    if not shutil.which("git"):
        pytest.skip("not installed: git")
    return Repository(tmp_path / "repo")


def releases(keys):
    output = keys.run(0, "", "releases", keys.text, "-o", "json")
    return [json.loads(line) for line in output.splitlines()]


def rollback(keys, code, text, *words):
    return keys.run(code, text, "rollback", keys.text, "--yes", *words)


def delete(keys, name):
    assert keys.node.request("DELETE", f"/v1/kv/{keys / name}").status in (200, 204)


# ---- A directory is not the commit ----


@pytest.mark.tier(1)
def test_files_that_git_ignores_stay_at_home(keys, repo):
    repo.commit("First", {"a": "1", "v2/b": "2", ".gitignore": ".env\ncache/\n"})
    (repo.config / "latest").symlink_to("v2")
    write_tree(repo.config, {".env": "secret", "v2/.env": "secret", "cache/x": "1", "new": "3"})
    os.mkfifo(repo.config / "cache/pipe")

    output = keys.sync(0, "leaving out what Git ignores", repo.config, "--yes")
    assert "files that are not committed" in output
    assert all(f"\n  {name}\n" in output for name in (".env", "v2/.env", "latest/.env", "cache"))
    assert keys.values().keys() == {"a", "v2/b", "latest/b", "new", ".gitignore"}


def test_key_of_an_ignored_file_is_not_deleted(keys, repo):
    repo.commit("First", {"a": "1", ".gitignore": "tls/\n"})
    write_tree(repo.config, {"tls/key": "secret"})
    keys.sync(0, "", repo.config, "--yes", "--no-git")
    repo.commit("Second", {"a": "2"})
    keys.sync(1, "whose file Git ignores", repo.config, "--yes", "--overwrite")
    keys.sync(0, "1 skipped", repo.config, "--yes", "--exclude", "tls/")
    assert keys.values().items() >= {"a": "2", "tls/key": "secret"}.items()


def test_rendered_files_in_an_ignored_folder_are_taken(keys, repo):
    repo.commit("First", {".gitignore": "out/\n*.conf\n"})
    keys.sync(0, "", write_tree(repo.config / "out", {"a.conf": "1"}), "--yes")
    assert keys.values() == {"a.conf": "1"}


def test_incomplete_checkout_deletes_nothing(keys, repo, tmp_path):
    module = Repository(tmp_path / "module")
    module.commit("Module", {"m": "1", ".gitignore": ".env"})
    repo.commit("First", {"a": "1", "sub/b": "2"})
    repo.git("submodule", "add", "-q", module.path, "config/shared")
    repo.commit("Add the module", {})
    write_tree(repo.config, {"shared/config/.env": "secret"})
    keys.sync(0, "shared/config/.env", repo.config, "--yes")
    whole = keys.values()
    assert "shared/config/m" in whole and "shared/config/.env" not in whole

    repo.git("clone", "-q", repo.path, tmp_path / "clone")
    keys.sync(1, "config/shared is a submodule", tmp_path / "clone/config", "--yes")
    keys.sync(0, "Nothing differs", tmp_path / "clone/config", "--exclude", "shared")

    write_tree(repo.config, {"a": "version https://git-lfs.github.com/spec/v1\noid sha256:0\n"})
    keys.sync(1, "git lfs pull", repo.config, "--yes")
    repo.git("checkout", "-q", "config/a")
    repo.git("sparse-checkout", "set", "config/other")
    keys.sync(1, "sub/b is missing from the sparse checkout", repo.config, "--yes")
    (repo.path / ".git/HEAD").write_text("damaged")
    keys.sync(1, "--no-git", repo.config, "--yes")
    assert keys.values() == whole


def test_wrong_source_does_not_replace_everything(keys, tmp_path):
    keys.sync(0, "", write_tree(tmp_path / "good", {"a": "1", "b": "2"}), "--yes")
    error = b'{"detail": "upstream is down", "trace": "a1"}'
    keys.sync(1, "--replace-all", "-", "--yes", "--overwrite", "--format=object", input=error)
    keys.sync(4, "--replace-all", write_tree(tmp_path / "other", {"c": "3"}), "--dry-run")
    assert keys.values() == {"a": "1", "b": "2"}
    keys.sync(0, "2 to delete", tmp_path / "other", "--yes", "--replace-all")


@pytest.mark.parametrize("owner", ["record", "older marker"])
def test_inner_prefix_has_its_own_owner(keys, tmp_path, owner):
    keep_versions(keys.node, keys.text, 10)
    inner = Prefix(keys.cluster, keys / "web/")
    inner.common_words = keys.common_words
    keys.sync(0, "", write_tree(tmp_path / "outer", {"a": "1"}), "--yes")
    if owner == "record":
        inner.sync(
            0, f"syncs of {keys.text} leave", write_tree(tmp_path / "inner", {".env": "1"}), "--yes"
        )
    else:
        inner.put(".env", "1")
        inner.put(MARKER, "0" * 32)
    inner.put("+lock", "ann", "?ttl=600")

    keys.sync(
        0, f'leaving "{inner.text}" alone', write_tree(tmp_path / "outer", {"a": "2"}), "--yes"
    )
    rollback(keys, 0, "1 to change, 0 to delete")
    delete(inner, "+lock")
    write_tree(tmp_path / "outer", {"a": "1", "web/b": "1"})
    keys.sync(4, f'belongs to "{inner.text}"', tmp_path / "outer", "--yes")
    assert keys.values() == {"a": "1", "web/.env": "1"}

    # What a sync has forced into the inner prefix, its rollback undoes too.
    keys.sync(0, "Wrote 2 changes", tmp_path / "outer", "--yes", "--overwrite")
    rollback(keys, 0, "Wrote 2 changes", "--skip-expiring")
    assert keys.values() == {"a": "1", "web/.env": "1"}


def test_config_map_gives_each_file_once(keys, tmp_path):
    root = write_tree(tmp_path / "map", {"..2026_01_05.1/app.conf": "1", ".hg/store": ""})
    (root / "..data").symlink_to("..2026_01_05.1")
    (root / "app.conf").symlink_to("..data/app.conf")
    keys.sync(0, "", root, "--yes")
    assert keys.rows().keys() == {"app.conf"}


def test_content_type_follows_the_executable_bit(kept, tmp_path):
    script = write_tree(tmp_path / "files", {"run": "#!/bin/sh\n"}) / "run"
    for mode, kind in ((0o755, "x-executable"), (0o644, "octet-stream")):
        script.chmod(mode)
        kept.sync(0, "Wrote 1 change", script.parent, "--yes")
        assert kept.get("run").headers["Content-Type"] == f"application/{kind}"
    rollback(kept, 0, "now application/x-executable")


def test_names_that_no_mirror_can_write_need_an_option(kept, tmp_path):
    for name in ("x/y", "a//b", "../a", "d/" * 65 + "a", "n" * 256):
        (tmp_path / "a.json").write_text(json.dumps({"x": "1", name: "2"}))
        assert "--any-names" in offline("sync", tmp_path / "a.json", "cfg/", code=1), name

    words = "-", "--yes", "--format=object"
    kept.sync(0, "", *words, "--any-names", input=b'{"x": "1", "x/y": "2"}')
    allowed = {"x": "1", "folder/": "", "d/" * 64 + "a": "2"}
    kept.sync(0, "", *words, input=json.dumps(allowed).encode())
    rollback(kept, 0, "Wrote 3 changes")


# ---- A sync undoes nothing that it has not seen ----


@pytest.mark.tier(1)
def test_next_commit_does_not_undo_a_rollback(kept, repo):
    repo.commit("Serve blue", {"color": "blue", "old": "1", "other": "1"})
    kept.sync(0, f"This is release 1 of {kept.text}", repo.config, "--yes")
    bad = repo.commit("Serve green", {"color": "green", "old": None, "new": "1"})
    kept.sync(0, "release 2", repo.config, "--yes")

    rollback(kept, 0, "This is release 3")
    rollback(kept, 0, "Nothing differs")
    blue = kept.values()
    assert blue == {"color": "blue", "old": "1", "other": "1"}

    repo.commit("Change another file", {"other": "2"})
    for word in ("--dry-run", "--yes"):
        output = kept.sync(4, "--overwrite", repo.config, word)
        for name, verb in (("color", "written"), ("old", "written"), ("new", "deleted")):
            assert re.search(rf'/{name}" was {verb} by a rollback \(release 3\) at', output)
    assert kept.values() == blue

    repo.git("revert", "--no-edit", bad)
    kept.sync(0, "Wrote 1 change", repo.config, "--yes")
    rollback(kept, 0, f"release 2 ({bad} Serve green)", "--to", 2)
    assert kept.values() == {"color": "green", "new": "1", "other": "1"}


@pytest.mark.parametrize("keys", ["", "{t}"], indirect=True)
def test_hotfix_stays_without_a_rule_of_versions(keys, tmp_path):
    source = write_tree(tmp_path / "files", {"a": "1", "b": "1"})
    keys.put("a", "earlier")
    keys.sync(4, "has never been synced", source, "--yes")
    keys.sync(0, "trilith versions keep", source, "--yes", "--overwrite")

    keys.put("a", "hotfix")
    keys.put("extra", "hotfix")
    result = keys.sync(4, "", write_tree(source, {"b": "2"}), "--yes", "-o", "json")
    conflicts = [conflict["key"] for conflict in first_json(result)["conflicts"]]
    assert conflicts == [keys / "a", keys / "extra"] and keys.values()["b"] == "1"

    keys.sync(0, "Wrote 1", write_tree(source, {"a": "hotfix", "extra": "hotfix"}), "--yes")
    keys.sync(0, "Wrote 1", write_tree(source, {"a": "3"}), "--yes")


def test_older_commit_does_not_replace_a_newer_one(keys, repo, monkeypatch):
    for day in "12":
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"2026-01-0{day}T12:00:00Z")
        repo.commit(f"Day {day}", {"a": day})
    keys.sync(0, "", repo.config, "--yes")
    repo.git("checkout", "-q", "HEAD~")
    keys.sync(4, "older than that of release 1", repo.config, "--yes")
    keys.sync(0, "Wrote 1 change", repo.config, "--yes", "--overwrite")


def test_rollback_of_a_fix_does_not_return_to_the_fault(kept, tmp_path):
    for value in ("good", "bad"):
        kept.sync(0, "", write_tree(tmp_path / "files", {"a": value}), "--yes")
    rollback(kept, 0, "with release 1")
    kept.sync(0, "", write_tree(tmp_path / "files", {"a": "fix"}), "--yes", "--overwrite")
    rollback(kept, 0, "with release 3")
    assert kept.values() == {"a": "good"}


def test_return_to_the_synced_value_is_no_change(kept, tmp_path):
    source = write_tree(tmp_path / "files", {"a": "1", "b": "1"})
    kept.sync(0, "", source, "--yes")
    kept.put("a", "hotfix")
    kept.put("c", "hotfix")
    write_tree(source, {"a": "2", "c": "2"})
    kept.sync(4, '/a" was written by root at', source, "--yes")

    kept.put("a", "1")
    delete(kept, "c")
    kept.sync(0, "Wrote 2 changes", source, "--yes")


def test_only_a_new_state_is_a_release(keys, tmp_path):
    source = write_tree(tmp_path / "files", {"a": "1"})
    keys.sync(0, "release 1", source, "--yes")
    assert first_json(keys.sync(0, "", source, "--yes", "-o", "json"))["release"] == 1

    keys.put("a", "2")
    assert "release" not in keys.sync(0, "Nothing differs", write_tree(source, {"a": "2"}))
    keys.sync(0, "release 2", source, "--yes")
    keys.sync(0, "release 3", write_tree(source, {"a": "3"}), "--yes")


def test_repeated_rollback_records_one_that_was_killed(kept, tmp_path):
    for value in "12":
        kept.sync(0, "", write_tree(tmp_path / "files", {"a": value}), "--yes")
    kept.put("a", "1")
    assert "Nothing differs" in rollback(kept, 0, "This is release 3")


def test_excluded_keys_survive_syncs_and_rollbacks(kept, tmp_path):
    source = write_tree(tmp_path / "files", {"a": "1", "state/seed": "1"})
    kept.put("state/job", "1")
    kept.put("x.lock", "ann", "?ttl=600")
    words = "--yes", "--exclude", kept / "state/", "--exclude=*.lock"
    kept.sync(0, "", source, *words)
    kept.sync(0, "", write_tree(source, {"a": "2"}), *words)
    kept.sync(4, "has never been synced", source, "--yes", "--exclude=*.lock")

    kept.put("state/job", "2")
    rollback(kept, 0, "Wrote 1 change")
    assert kept.values() == {"a": "1", "state/job": "2", "x.lock": "ann"}


def test_older_marker_stands_for_a_release(keys, tmp_path):
    for name, value in {"a": "1", "b": "1", MARKER: "0" * 32}.items():
        keys.put(name, value)
    keys.sync(0, "release 1", write_tree(tmp_path / "files", {"a": "2"}), "--yes")
    assert keys.rows().keys() == {"a"}


# ---- Who broke it ----


def test_change_leads_to_its_commit(kept, repo):
    blue = repo.commit("Serve blue", {"color": "blue\nsame\n"})
    kept.sync(0, "", repo.config, "--yes")
    green = repo.commit("Serve \x1b[2Jgreen", {"color": "green\nsame\n"})
    kept.sync(0, "", repo.config, "--yes")
    kept.sync(0, "", write_tree(repo.config, {"other": "1"}), "--yes")
    kept.sync(0, "", write_tree(repo.config, {"other": "2"}), "--yes", "--message", "By hand")
    kept.put("color", "red\nsame\n")

    assert [(row["number"], row["author"], row["message"]) for row in releases(kept)] == [
        (4, "Ann Lee", "By hand"),
        (3, "Ann Lee", f"{green} (modified) Serve \x1b[2Jgreen"),
        (2, "Ann Lee", f"{green} Serve \x1b[2Jgreen"),
        (1, "Ann Lee", f"{blue} Serve blue"),
    ]
    table = kept.run(0, "", "releases", kept.text, "-o", "table")
    assert table.split()[:5] == ["NUMBER", "TIME", "AUTHOR", "CHANGES", "MESSAGE"]

    changes = kept.run(0, "", "versions", "changes", kept.text, "-o", "json").splitlines()
    assert [json.loads(line).get("release") for line in changes] == [None, 4, 3, 2, 1]
    kept.run(0, "RELEASE", "history", kept / "color", "-o", "table")
    history = kept.run(0, "", "history", kept / "color", "--diff")
    assert [re.sub(r"^revision .*: put by \S+", "", line) for line in history.splitlines()] == [
        *(f" release 1 by Ann Lee: {blue} Serve blue", "    +blue", "    +same"),
        *(f" release 2 by Ann Lee: {green} Serve ?[2Jgreen", "    -blue", "    +green"),
        *("", "    -green", "    +red"),
    ]
    assert "\x1b" not in table


def test_record_keeps_twenty_releases_outside_the_prefix(keys, tmp_path):
    keys.run(3, "has no releases", "releases", keys.text)
    rollback(keys, 3, "has no releases")
    for number in range(1, 22):
        keys.sync(0, "", write_tree(tmp_path / "files", {"name": f"secret {number}"}), "--yes")
        if number == 1:
            rollback(keys, 3, "no earlier state")
    assert keys.rows().keys() == {"name"}
    assert [row["number"] for row in releases(keys)] == list(range(21, 1, -1))
    assert not re.search(b"name|secret", keys.node.get(RECORDS + keys.text).body)
    rollback(keys, 3, "its releases 2 to 21", "--to", 1)
    rollback(keys, 1, "no single rule covers")

    keys.node.put(RECORDS + keys.text, "{}")
    keys.sync(1, "is no record of releases", tmp_path / "files", "--yes")


def test_prefix_is_promoted_with_its_message(keys, repo):
    staging, live = (Prefix(keys.cluster, keys / name) for name in ("staging/", "live/"))
    staging.common_words = live.common_words = keys.common_words
    commit = repo.commit("Serve blue", {"a": "1"})
    (repo.config / "a").chmod(0o755)
    staging.sync(0, "", repo.config, "--yes", "--message", commit)

    live.run(0, "Wrote 1 change", "sync", "--from", staging.text, live.text, "--yes")
    assert live.get("a").headers["Content-Type"] == "application/x-executable"
    assert releases(live)[0]["message"] == f"From {staging.text}, release 1: {commit}"
    live.run(2, "overlap", "sync", "--from", keys.text, live.text, "--yes")
    staging.put(MARKER, "unfinished")
    live.run(1, "is unfinished", "sync", "--from", staging.text, live.text, "--yes")


@pytest.mark.tier(3)
@pytest.mark.parametrize("shapes", [([], ["--shards", "1"]), (["--shards", "1"], [])])
def test_releases_survive_a_restore_into_another_shape(new_cluster, tmp_path, shapes):
    keys = Prefix(new_cluster(1, shapes[0]), "cfg/")
    keep_versions(keys.node, keys.text, 10)
    states = [{name: value for name in "abcdefgh"} for value in "123"]
    for state in states[:2]:
        keys.sync(0, "", write_tree(tmp_path / "files", state), "--yes")
    keys.put("a", "hotfix")
    keys.run(0, "", "backup", tmp_path / "backup")

    with restore_target(1, *shapes[1]) as cluster:
        expect(0, "Restored", cluster.nodes, "restore", tmp_path / "backup")
        keys = Prefix(cluster, "cfg/")
        keep_versions(keys.node, keys.text, 10)
        words = write_tree(tmp_path / "files", states[2]), "--dry-run", "-o", "json"
        conflicts = first_json(keys.sync(4, "", *words))["conflicts"]
        assert [conflict["key"] for conflict in conflicts] == ["cfg/a"]
        rollback(keys, 0, "This is release 3")
        assert keys.values() == states[0]


def test_release_after_an_outage_can_be_returned_to(new_cluster, tmp_path):
    """The log time stands still during an outage, unlike the clock of the versions."""
    cluster = new_cluster(1)
    keys = Prefix(cluster, "cfg/")
    keys.node.kill()
    time.sleep(2)
    keys.node.start()
    cluster.wait_ready()

    keep_versions(keys.node, keys.text, 10)
    for value in "12":
        keys.sync(0, "", write_tree(tmp_path, {"a": value}), "--yes")
    rollback(keys, 0, "Wrote 1 change")


# ---- Half-written states ----


def test_exactly_the_torn_prefixes_have_a_marker(new_cluster, tmp_path):
    keys = Prefix(new_cluster(1), "cfg/")
    sizes = {"a/x/": 1500, "a/y/": 100, "b/": 600}
    files = {f"{folder}{i:04}": "1" for folder, count in sizes.items() for i in range(count)}
    markers = []

    def check(_):
        rows = keys.rows()
        markers.append([name for name in rows if name.endswith(MARKER)])
        for folder in ("", "a/", *sizes):
            written = [name in rows for name in files if name.startswith(folder)]
            is_marked = any(name.startswith(folder) for name in markers[-1])
            assert is_marked == (any(written) and not all(written)), folder

    with intercepted(keys.node, check) as proxy:
        words = "--yes", "--in-steps"
        keys.sync(0, "in 3 transactions", write_tree(tmp_path, files), *words, via=proxy)
    assert markers[-3:] == [[f"a/x/{MARKER}"], [f"b/{MARKER}"], []]


def test_next_sync_or_rollback_ends_a_killed_one(kept, tmp_path):
    source = write_tree(tmp_path / "files", {"a": "1"})
    kept.sync(0, "", source, "--yes")
    for finish in (
        lambda: kept.sync(0, "release 2", source, "--yes"),
        lambda: rollback(kept, 0, "release 3", "--to", 1),
    ):
        kept.put(f"sub/{MARKER}", "unfinished")
        kept.sync(4, "is unfinished", source, "--dry-run")
        finish()
        assert kept.rows().keys() == {"a"}


def test_wrong_arguments_are_refused():
    for text, *words in (
        ("records of releases", "sync", ".", ".trilith/releases/"),
        ("--from replaces", "sync", "--from", "a/", ".", "cfg/"),
        ("argument is missing", "sync", "cfg/"),
        ("one line", "sync", ".", "cfg/", "--message", "a\nb"),
        ("exclude each other", "sync", ".", "cfg/", "--wait", "--dry-run"),
        ("exclude each other", "rollback", "cfg/", "--to", "1", "--until", "now"),
        ("needs a key", "history", "--prefix", "cfg/", "--diff"),
    ):
        assert text in offline(*words, code=2), words
