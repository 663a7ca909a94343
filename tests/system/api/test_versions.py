"""Tests lasting versions through the HTTP API: what is kept, who may read it, and what it survives."""

import base64
import json
import os
import shutil
import signal
import time
from urllib.parse import quote

import pytest

from lib import backups
from lib.cluster import wait_for
from lib.damage import data_groups, scrub_node, trilith
from lib.etcd_api import Gateway
from lib.secured import add_token, bearer, expect
from lib.shim import Clock
from lib.watches import Watch

LAYOUTS = {"single": [], "sharded": ["--shards", "1"]}
DAY = 86400
layouts = pytest.mark.parametrize("options", LAYOUTS.values(), ids=LAYOUTS)


def rules_of(node, method="GET"):
    return expect(node.request(method, "/v1/version-rules"), 200).json()["rules"]


def states_of(node, method="GET"):
    return [rule["state"] for rule in rules_of(node, method)]


def wait_settled(node):
    wait_for(lambda: set(states_of(node)) <= {"ready"}, 60, "the end of the sweep", node)
    return rules_of(node)


def keep(node, prefix, count, more=""):
    path = f"/v1/version-rules?prefix={quote(prefix)}&count={count}{more}"
    expect(node.request("PUT", path), 200)
    return wait_settled(node)


def path_of(key, revision=None):
    return f"/v1/versions?key={quote(key, safe='')}" + (f"&revision={revision}" if revision else "")


def versions_of(node, key):
    return expect(node.request("GET", path_of(key)), 200).json()["versions"]


def values_of(node, key):
    """Returns the versions from new to old: each value, or what has become of it."""

    def value_of(version):
        if version["change"] in ("delete", "expire"):
            return version["change"]
        response = node.request("GET", path_of(key, version["revision"]))
        return response.body if response.status == 200 else response.json()["error"]["code"]

    return [value_of(version) for version in versions_of(node, key)]


def indexes_of(node, query="limit=7"):
    items, after = [], ""
    while True:
        page = expect(node.request("GET", f"/v1/versions?{query}{after}"), 200).json()
        items += page["items"]
        if page["next"] is None:
            return items
        is_binary = "next_encoding" in page
        after = "&after=" + quote(base64.b64decode(page["next"]) if is_binary else page["next"])


def content_of(node):
    return [(item, values_of(node, item["key"])) for item in indexes_of(node)]


def fill(node):
    """Writes some versions of many keys, of which one is long and one is deleted."""
    keep(node, "cfg/", 3)
    for number in range(4):
        for key in [*(f"cfg/{i}" for i in range(30)), "cfg/".ljust(4096, "k")]:
            assert node.put(key, f"{number}" * (1 + 900 * number)).status in (200, 201)
    expect(node.request("DELETE", "/v1/kv/cfg/7"), 200)
    return content_of(node)


@layouts
def test_one_request_reads_many_values(new_cluster, options):
    node = new_cluster(1, options).nodes[0]
    keep(node, "cfg", 5)
    wanted, values = [], {}
    for number in range(120):
        key, value = f"cfg-{number % 60}", f"{number}"
        revision = node.put(key, value).revision
        values[key, revision] = value
        wanted += [{"key": key, "revision": revision}, {"key": key, "revision": 2**62}]

    def read(items):
        return node.request("POST", "/v1/versions", json.dumps({"items": items}))

    page = expect(read(wanted), 200).json()
    assert {(item["key"], item["revision"]): item["value"] for item in page["items"]} == values
    assert (page["count"], page["complete"]) == (120, True)

    large = [
        {"key": "cfg-large", "revision": node.put("cfg-large", f"{i}" * 300_000).revision}
        for i in range(4)
    ]
    page = expect(read(large), 200).json()
    assert (page["count"], page["complete"]) == (2, False)
    for wrong in (
        [],
        wanted[:1] * 1001,
        [{"key": "", "revision": 1}],
        [{"key": "cfg-1"}],
        [{**wanted[0], "key_encoding": "hex"}],
    ):
        expect(read(wrong), 400, "bad_request")


@layouts
def test_every_kind_of_write_leaves_a_version(new_cluster, options):
    cluster = new_cluster(3, options, secured=True)
    node, other = cluster.nodes[:2]
    ann = bearer(add_token(node, "ann", write=["cfg"], read=["cfg"]))
    expect(node.put("cfg-a", "before", ann), 201)
    keep(node, "cfg", 20)

    began = time.time()
    expect(node.put("cfg-a", "{}", {**ann, "Content-Type": "application/json"}), 200)
    expect(other.put("cfg-a", "1"), 200)
    expect(node.request("POST", "/v1/kv/cfg-a?op=incr", headers=ann), 200)
    expect(node.request("POST", "/v1/kv/cfg-a?op=append", "0", ann), 200)
    ops = [{"op": "put", "key": f"cfg-{name}", "value": "txn"} for name in "abcdef"]
    expect(other.request("POST", "/v1/txn", json.dumps({"then": ops}), ann), 200)
    expect(node.request("DELETE", "/v1/kv?prefix=cfg-a", headers=ann), 200)
    expect(node.request("PUT", "/key-value-store/cfg-a", '{"value":"old"}', ann), 201)
    expect(node.request("POST", "/v1/kv/cfg-a?op=touch&ttl=1", headers=ann), 200)
    wait_for(lambda: node.get("cfg-a").status == 404, 30, "the expiry")

    values = values_of(other, "cfg-a")
    assert values[0] == "expire" and values[1] == values[2] and b"old" in values[1]
    assert values[3:] == ["delete", b"txn", b"20", b"2", b"1", b"{}", b"before"]
    *versions, adopted = versions_of(other, "cfg-a")
    assert [v.get("author") for v in versions] == [None, *["ann"] * 6, "root", "ann"]
    assert all(began - 1 <= v["time_us"] / 1e6 <= time.time() + 1 for v in versions)
    assert adopted["adopted"] and "author" not in adopted
    assert versions[1]["change"] == "touch" and versions[1]["expires"]
    typed = node.request("GET", f"/v1/versions/cfg-a?revision={versions[-1]['revision']}")
    assert typed.headers["Content-Type"] == "application/json"

    parts = [versions[4], *(versions_of(node, f"cfg-{name}")[0] for name in "bcdef")]
    assert {part["author"] for part in parts} == {"ann"}
    [attempt] = {part.get("attempt_us") for part in parts}
    assert (attempt is not None) == bool(options)


def test_writes_through_etcds_api_have_their_author(new_cluster):
    [node] = new_cluster(1, secured=True).nodes
    keep(node, "cfg/", 5)
    with Gateway(node, add_token(node, "bob", write=["cfg/"], read=["cfg/"])) as client:
        lease = client.must("grant", TTL=1000)["ID"]
        client.must("put", key=b"cfg/\0\xff", value=b"1", lease=lease)
        lock = client.must("lock", name=b"cfg/lock", lease=lease)["key"]
        client.must("revoke", ID=lease)
    for key in b"cfg/\0\xff", lock:
        found = [(v["change"], v["author"], "expires" in v) for v in versions_of(node, key)]
        assert found == [("delete", "bob", False), ("put", "bob", True)]
    assert indexes_of(node, "limit=1")[0]["key_encoding"] == "base64"


def test_a_token_reads_versions_only_where_it_may_read_the_keys(new_cluster):
    [node] = new_cluster(1, secured=True).nodes
    keep(node, "cfg/", 5)
    revision = node.put("cfg/secret", "1").revision
    expect(node.put("cfg/web/a", "1"), 201)
    reader = bearer(add_token(node, "reader", read=["cfg/web/"]))
    writer = bearer(add_token(node, "writer", read=["cfg/"], write=["cfg/"]))

    for method, path, status in (
        ("GET", "/v1/versions/cfg/web/a", 200),
        ("GET", "/v1/versions?prefix=cfg/web/", 200),
        ("GET", "/v1/version-rules?prefix=cfg/web/", 200),
        ("POST", "/v1/version-rules?prefix=cfg/web/", 200),
        ("GET", "/v1/versions/cfg/secret", 403),
        ("GET", "/v1/versions/cfg/absent", 403),
        ("GET", path_of("cfg/secret", revision), 403),
        ("GET", "/v1/versions?prefix=cfg/", 403),
        ("GET", "/v1/versions", 403),
        ("GET", "/v1/version-rules", 403),
        ("POST", "/v1/version-rules?prefix=cfg/", 403),
    ):
        expect(node.request(method, path, headers=reader), status)
    for method, path in (
        ("PUT", "/v1/version-rules?prefix=cfg/&count=0"),
        ("DELETE", "/v1/versions/cfg/secret"),
        ("DELETE", "/v1/versions?prefix=cfg/"),
    ):
        expect(node.request(method, path, headers=writer), 403)


def test_bad_requests_name_their_cause(new_cluster):
    [node] = new_cluster(1).nodes
    keep(node, "cfg/", 5)
    for method, path, status, text in (
        ("PUT", "/v1/version-rules?prefix=a", 400, "2 to 100"),
        ("PUT", "/v1/version-rules?prefix=a&count=1", 400, "2 to 100"),
        ("PUT", "/v1/version-rules?prefix=a&count=101", 400, "2 to 100"),
        ("PUT", "/v1/version-rules?prefix=a&count=2&deleted_for=0", 400, "deleted_for"),
        ("PUT", "/v1/version-rules?count=2", 400, "prefix"),
        ("PUT", f"/v1/version-rules?count=2&prefix={'a' * 481}", 400, "480"),
        ("PUT", "/v1/version-rules?count=2&prefix=", 400, "Trilith-All-Keys"),
        ("PUT", "/v1/version-rules?prefix=cfg/a&count=2", 409, "overlaps"),
        ("DELETE", "/v1/versions?prefix=", 400, "prefix"),
        ("DELETE", "/v1/versions", 400, "prefix"),
        ("GET", "/v1/versions?count_only=1", 400, "count_only"),
        ("GET", "/v1/versions/a?revision=x", 400, "revision"),
        ("GET", "/v1/versions/a", 404, "trilith versions keep"),
        ("GET", "/v1/versions/cfg/a?revision=1", 410, "kept"),
    ):
        assert text in expect(node.request(method, path), status).json()["error"]["message"], path
    assert [rule["prefix"] for rule in rules_of(node)] == ["cfg/"]


def test_a_rule_keeps_its_period_unless_the_request_names_one(new_cluster):
    [node] = new_cluster(1).nodes
    periods = [
        keep(node, "cfg/", *more)[0]["deleted_for"] // DAY
        for more in ([2], [3, f"&deleted_for={365 * DAY}"], [50], [50, f"&deleted_for={DAY}"])
    ]
    assert periods == [30, 365, 365, 1]


@layouts
def test_equal_writes_make_one_version(new_cluster, options):
    cluster = new_cluster(1, options)
    [node] = cluster.nodes
    keep(node, "cfg/", 3)
    expect(node.put("cfg/a", "good"), 201)
    with Watch(node, "key=cfg/a") as watch:
        revisions = [node.put("cfg/a", "same").revision for _ in range(20)]
        assert [watch.events()[0]["revision"] for _ in revisions] == sorted(set(revisions))
    node.kill()
    cluster.wait_ready([node.start()])

    last, same, _ = versions_of(node, "cfg/a")
    assert (last["revision"], last["repeated"]) == (node.get("cfg/a").revision, True)
    assert (same["revision"], same["last_revision"]) == (revisions[0], revisions[-1])
    assert values_of(node, "cfg/a") == [b"same", b"same", b"good"]
    middle = expect(node.request("GET", path_of("cfg/a", revisions[7])), 200)
    assert (middle.body, middle.revision) == (b"same", revisions[7])

    # A content type, a TTL and a lease are differences, but a later deadline is none.
    keep(node, "cfg/", 20)
    lease = expect(node.request("POST", "/v1/leases?ttl=1000&tag=b"), 201).json()["lease"]
    for query in "", "", "?ttl=1000", "?ttl=2000", f"?lease={lease}", f"?lease={lease}", "":
        node.put(f"cfg/%7Bb%7D{query}", "1")
    node.put("cfg/%7Bb%7D", "1", {"Content-Type": "text/plain"})
    repeats = ["last_revision" in version for version in versions_of(node, "cfg/{b}")]
    assert repeats == [False, False, True, True, True]


@layouts
def test_many_keys_are_adopted_purged_and_released(new_cluster, options):
    [node] = new_cluster(1, options).nodes
    keys = [f"cfg/{i:04}" for i in range(2500)]

    def write_all(value):
        for first in range(0, len(keys), 125):
            ops = [{"op": "put", "key": key, "value": value} for key in keys[first : first + 125]]
            expect(node.request("POST", "/v1/txn", json.dumps({"then": ops})), 200)

    write_all("secret")
    keep(node, "cfg/", 5)
    assert keep(node, "cfg/", 0) == [] and indexes_of(node) == []
    assert {int(group["versions_digest"], 16) for group in data_groups(node).values()} == {0}

    keep(node, "cfg/", 5)
    write_all("new")
    items = indexes_of(node, "prefix=cfg/&limit=1000")
    assert [(item["key"], len(item["versions"])) for item in items] == [(key, 2) for key in keys]

    assert node.request("DELETE", "/v1/versions/cfg/0001").json() == {"purged": 1, "hidden": True}
    assert values_of(node, "cfg/0001") == [b"new", "compacted"]
    assert values_of(node, "cfg/0002") == [b"new", b"secret"]
    assert node.request("DELETE", "/v1/versions?prefix=cfg/").json()["purged"] == len(keys) - 1
    assert values_of(node, keys[-1]) == [b"new", "compacted"]


@pytest.mark.tier(3)
@layouts
def test_versions_outlast_other_traffic_a_crash_and_a_lost_disk(new_cluster, options):
    cluster = new_cluster(3, [*options, "--history", "16MiB", "--log-retain", "0"])
    first, _, last = cluster.nodes
    content = fill(first)
    for _ in range(20):
        assert first.put("other", bytes(1_000_000)).status in (200, 201)
    backups.kill_all(cluster)
    for node in cluster.nodes:
        node.start()
    cluster.wait_ready()
    assert content_of(last) == content

    cluster.wait_flushed()
    last.kill()
    last.empty()
    last.start()
    cluster.wait_members(cluster.nodes)
    expect(first.put("cfg/1", "after"), 200)

    def digests_of(node):
        return {number: group["versions_digest"] for number, group in data_groups(node).items()}

    wait_for(lambda: digests_of(last) == digests_of(first), 60, "equal versions")
    scrub_node(last)
    assert {group["table"] for group in data_groups(last).values()} == {"ok"}


@pytest.mark.tier(3)
def test_a_node_without_a_replica_reads_the_versions(new_cluster):
    cluster = new_cluster(4, ["--shards", "2"])
    content = fill(cluster.nodes[0])
    assert len(content) == 31
    trilith(0, cluster.nodes, "reshard", "1")
    assert all(content_of(node) == content for node in cluster.nodes)


@pytest.mark.tier(3)
@pytest.mark.sample("single-sharded")
@pytest.mark.parametrize("source", LAYOUTS)
@pytest.mark.parametrize("target", LAYOUTS)
def test_a_restore_keeps_versions_and_horizon(new_cluster, tmp_path, source, target):
    [old] = new_cluster(1, LAYOUTS[source]).nodes
    content = fill(old)
    [rule] = rules_of(old)
    trilith(0, [old], "backup", tmp_path / "backup")

    [new] = new_cluster(1, LAYOUTS[target]).nodes
    keep(new, "x", 2)
    backups.expect(1, "has rules for versions", [new], "restore", tmp_path / "backup")
    keep(new, "x", 0)
    trilith(0, [new], "restore", tmp_path / "backup")
    [restored] = wait_settled(new)
    assert content_of(new) == content
    assert (restored["count"], restored["horizon_us"]) == (3, rule["horizon_us"])

    expect(new.put("cfg/1", "after"), 200)
    assert values_of(new, "cfg/1") == [b"after", b"3" * 2701, b"2" * 1801]
    trilith(0, [new], "scrub")


def test_a_salvage_reports_lost_versions_and_the_restore_begins_a_new_horizon(new_cluster):
    [old] = new_cluster(1).nodes
    keep(old, "cfg/", 3)
    for key, value in ("a", "1"), ("a", "2"), ("b", "1"), ("b", "2"):
        old.put(f"cfg/{key}", value)
    assert old.kill(signal.SIGTERM) == 0
    backups.change(old.dir, backups.TABLE, backups.flip_items(b"picfg/a"))
    shutil.rmtree(os.path.join(old.dir, "log"))  # The table could be rebuilt from the log.
    backup = old.dir + ".backup"
    backups.expect(1, "lasting versions", [], "backup", "--dir", old.dir, "--salvage", backup)

    began = time.time()
    [new] = new_cluster(1).nodes
    trilith(0, [new], "restore", "--allow-missing", "--allow-torn", backup)
    [rule] = wait_settled(new)
    assert rule["horizon_us"] >= began * 1e6
    assert (values_of(new, "cfg/a"), values_of(new, "cfg/b")) == ([b"2"], [b"2", b"1"])


def start_with_clocks(cluster):
    clocks = [Clock(os.path.join(cluster.dir, f"clock{node.port}")) for node in cluster.nodes]
    for node, clock in zip(cluster.nodes, clocks, strict=True):
        node.env = clock.env
        node.start()
    cluster.wait_ready()
    return clocks


@layouts
def test_a_version_has_the_right_time_after_an_idle_day_and_an_election(new_cluster, options):
    cluster = new_cluster(3, options, start=False)
    clocks = start_with_clocks(cluster)
    keep(cluster.nodes[0], "cfg/", 5)

    restart_at(cluster, clocks, DAY)
    node = cluster.nodes[1]
    began = time.time() + DAY
    expect(node.put("cfg/a", "1"), 201)
    assert began - 2 <= versions_of(node, "cfg/a")[0]["time_us"] / 1e6 <= time.time() + DAY + 2
    assert states_of(node, "POST") == ["ready"]


def restart_at(cluster, clocks, offset):
    """Restarts all nodes with other clocks, so that they cannot notice the jump."""
    backups.kill_all(cluster)
    for node, clock in zip(cluster.nodes, clocks, strict=True):
        clock.set(offset)
        node.start()
    cluster.wait_ready()


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_a_jump_of_all_clocks_forgets_no_deleted_key(new_cluster, restarts):
    cluster = new_cluster(3, start=False)
    clocks, node = start_with_clocks(cluster), cluster.nodes[0]
    keep(node, "cfg/", 5)
    keep(node, "short/", 5, "&deleted_for=1")
    for key in "cfg/gone", "short/gone":
        expect(node.put(key, "1"), 201)
        expect(node.request("DELETE", f"/v1/kv/{key}"), 200)
    expect(node.put("timer?ttl=2", ""), 201)
    wait_for(lambda: node.get("timer").status == 404, 30, "two seconds of log time")

    if restarts:
        restart_at(cluster, clocks, 40 * DAY)
    for clock in clocks:
        clock.set(40 * DAY)
    expect(node.put("cfg/new", "1"), 201)
    keep(node, "short/", 6)  # This makes a whole pass, which forgets the key whose time is over.
    assert node.request("GET", path_of("short/gone")).status == 404
    assert values_of(node, "cfg/gone") == ["delete", b"1"]

    if not restarts:
        assert versions_of(node, "cfg/new")[0]["time_us"] / 1e6 < time.time() + 60
        for clock in clocks:
            clock.set(0)
        assert states_of(node, "POST") == ["ready", "ready"]


def test_a_clock_that_was_far_ahead_withdraws_the_horizon(new_cluster):
    cluster = new_cluster(1, start=False)
    [node], clocks = cluster.nodes, start_with_clocks(cluster)
    keep(node, "cfg/", 5)
    restart_at(cluster, clocks, 365 * DAY)
    expect(node.put("cfg/a", "1"), 201)
    restart_at(cluster, clocks, 0)
    assert states_of(node, "POST") == ["clock_set_back"]
    expect(node.put("cfg/a", "2"), 200)
    assert versions_of(node, "cfg/a")[0]["time_us"] <= time.time() * 1e6

    [rule] = keep(node, "cfg/", 5)
    assert all(v["time_us"] <= rule["horizon_us"] for v in versions_of(node, "cfg/a"))
    assert rule["horizon_us"] <= time.time() * 1e6
