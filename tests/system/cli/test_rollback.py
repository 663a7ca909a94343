"""Tests `trilith versions rollback`, with and without shards. test_sync.py tests the preview, the
steps and the conflicts, which both verbs share."""

import re
import time
from datetime import datetime

import pytest

from lib.cluster import Cluster
from lib.command_line import offline
from lib.synced_prefix import Prefix, first_json, intercepted, write_tree
from lib.version_rules import keep_versions

pytestmark = pytest.mark.timing("default")


@pytest.fixture(scope="module", params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def cluster(request):
    with Cluster(1, request.param) as cluster:
        yield cluster


@pytest.fixture
def keys(cluster, request):
    """A prefix of the test's own, whose keys keep four versions."""
    keys = Prefix(cluster, request.node.originalname + "/")
    keep_versions(keys.node, keys.text, 4)
    return keys


def moment(keys):
    """Returns an option --until that is between the previous write and the next. It has a
    resolution of one millisecond."""
    keys.rows()  # A scan waits until a transaction has reached all its tablets.
    time.sleep(0.002)
    option = f"--until=@{time.time():.3f}"
    time.sleep(0.002)
    return option


def rollback(keys, code, text, *words, **options):
    return keys.run(code, text, "versions", "rollback", keys.text, *words, **options)


def test_values_and_types_return_and_later_keys_go(keys):
    past = {"changed": "1", "deleted": b"\xff", "empty": "", "same": "1", "typed": "[]"}
    for name, value in past.items():
        keys.put(name, value, content_type="application/json" if name == "typed" else None)
    until = moment(keys)
    keys.put("changed", "2", content_type="text/plain")
    keys.put("empty", "2")
    keys.put("typed", "[]", content_type="text/plain")
    keys.put("added", "2")
    keys.node.request("DELETE", f"/v1/kv/{keys / 'deleted'}")
    before = keys.revisions()

    output = rollback(keys, 4, "1 to add, 3 to change, 1 to delete", until, "--dry-run", "--diff")
    shown = re.search(r"its state at (.*Z)\.", output).group(1)
    shown_s = datetime.fromisoformat(shown).timestamp()
    assert f"--until=@{shown_s:.3f}" == until and "    -2\n    +1\n" in output
    rollback(keys, 2, "--yes", until)
    assert keys.revisions() == before

    with intercepted(keys.node) as proxy:
        rollback(keys, 0, "Wrote 5 changes in 1 transaction", until, "--yes", via=proxy)
    fetched = [path for _, path in proxy.requests if "revision=" in path or path == "/v1/versions"]
    assert fetched == ["/v1/versions"], "one request reads all values"
    assert keys.values() == past and keys.revisions()["same"] == before["same"]
    assert keys.get("typed").headers["Content-Type"] == "application/json"
    assert keys.get("changed").headers["Content-Type"] == "application/octet-stream"

    result = first_json(rollback(keys, 0, "", until, "--yes", "-o", "json"))
    assert (result["until"], result["written"]) == (shown, False)


def test_sync_is_undone_and_redone(keys, tmp_path):
    states = [{f"{i}/app.yml": str(first) for i in range(first, first + 40)} for first in (0, 20)]
    moments = []
    for i, state in enumerate(states):
        keys.sync(0, "", write_tree(tmp_path / str(i), state), "--yes")
        moments.append(moment(keys))
    for until, state in zip(moments, states, strict=True):
        rollback(keys, 0, "20 to add, 20 to change, 20 to delete", until, "--yes")
        assert keys.values() == state


def test_displaced_markers_do_not_hide_a_state(keys, tmp_path):
    past = {name: "0" for name in "abcde"}
    keys.sync(0, "", write_tree(tmp_path, past), "--yes")
    until = moment(keys)
    for name in past:
        keys.sync(0, "", write_tree(tmp_path, {name: "1"}), "--yes")
    later = moment(keys)

    keys.run(0, '{"keys":5}', "export", "--versions", "--prefix", keys.text, until, "-")
    rollback(keys, 0, "5 to change, 0 to delete", until, "--yes")
    assert keys.values() == past
    rollback(keys, 0, "5 to change", later, "--yes")
    assert set(keys.values().values()) == {"1"}


def test_revision_names_a_state_without_shards(keys):
    until = f"--until-revision={keys.put('a', '1')}"
    keys.put("a", "2")
    if keys.is_sharded:
        rollback(keys, 1, "use --until", until, "--yes")
    else:
        rollback(keys, 0, "its state at revision", until, "--yes")
    assert keys.values() == {"a": "2" if keys.is_sharded else "1"}


def test_lock_is_neither_revived_nor_touched(keys):
    keys.put("a", "1")
    keys.put("released", "ann", "?ttl=600")
    keys.put("now-lock", "permanent")
    until = moment(keys)
    keys.node.request("DELETE", f"/v1/kv/{keys / 'released'}")
    keys.put("a", "2")
    assert "--skip-expiring" in rollback(keys, 1, keys / "released", until, "--yes")

    keys.put("held", "bob", "?ttl=600")
    keys.put("now-lock", "bob", "?ttl=600")
    rollback(keys, 0, "3 skipped", until, "--yes", "--skip-expiring")
    assert keys.values() == {"a": "1", "held": "bob", "now-lock": "bob"}


def test_present_lock_is_refused_by_name(keys):
    keys.put("a", "1")
    until = moment(keys)
    keys.put("held", "bob", "?ttl=600")
    assert "--skip-expiring" in rollback(keys, 1, keys / "held", until, "--yes")
    assert keys.get("held").status == 200


def test_lost_key_is_refused_or_left_as_it_is(keys):
    for name in ("a", "displaced", "purged"):
        keys.put(name, "old")
    until = moment(keys)
    for number in range(3):
        keys.put("displaced", str(number))
    for name in ("a", "purged", "displaced"):
        keys.put(name, "new")
    keys.run(0, "Purged 1", "-o", "table", "versions", "purge", keys / "purged", "--yes")

    output = rollback(keys, 1, "--skip-lost", until, "--yes")
    assert keys / "displaced" in output and keys / "purged" in output
    assert set(keys.values().values()) == {"new"}
    rollback(keys, 0, "2 skipped", until, "--yes", "--skip-lost")
    assert keys.values() == {"a": "old", "displaced": "new", "purged": "new"}


def test_unknown_or_empty_state_is_refused(keys):
    until = moment(keys)
    keys.put("a", "1")
    rollback(keys, 1, "before the horizon", "--until=2 hours ago", "--yes")
    rollback(keys, 1, "in the future", f"--until=@{time.time() + 3600:.0f}", "--yes")
    rollback(keys, 1, "--allow-empty", until, "--yes")
    assert keys.values() == {"a": "1"}
    rollback(keys, 0, "1 to delete", until, "--yes", "--allow-empty")
    assert keys.values() == {}


def test_one_rule_must_cover_the_prefix(cluster):
    outer, inner = Prefix(cluster, "outer/"), Prefix(cluster, "outer/inner/deep/")
    keep_versions(outer.node, "outer/inner/", 4)
    inner.put("a", "1")
    until = moment(inner)
    inner.put("a", "2")
    outer.put("inner/b", "2")
    rollback(outer, 1, "no single rule covers", until, "--yes")
    rollback(inner, 0, "Wrote 1 change", until, "--yes")
    assert outer.values() == {"inner/b": "2", "inner/deep/a": "1"}


def test_sync_in_between_is_a_conflict(keys, tmp_path):
    keys.put("a", "1")
    until = moment(keys)
    keys.put("a", "2")
    write_tree(tmp_path, {"a": "2", "b": "2"})
    with intercepted(keys.node, lambda _: keys.sync(0, "", tmp_path, "--yes")) as proxy:
        rollback(keys, 4, "nothing was changed", until, "--yes", via=proxy)
    assert keys.values() == {"a": "2", "b": "2"}


def test_token_needs_only_its_prefix(new_cluster, tmp_path):
    cluster = new_cluster(1, secured=True)
    keys = Prefix(cluster, "cfg/web/")
    keep_versions(keys.node, "cfg/", 4)
    points = [f"--until-revision={keys.put('a', '1')}", moment(keys)]
    reader, writer = (keys.token_options(tmp_path, right) for right in ("read", "write"))
    for point in points:
        keys.put("a", "2")
        rollback(keys, 4, "1 to change", point, *reader, "--dry-run")
        rollback(keys, 0, "Wrote 1 change", point, *writer, "--yes")
        assert keys.values() == {"a": "1"}


def test_wrong_arguments_are_refused():
    assert "slash" in offline("versions", "rollback", "cfg", "--until=now", code=2)
    assert "empty" in offline("versions", "rollback", "", "--until=now", code=2)
