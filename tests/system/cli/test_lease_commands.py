"""Tests the commands for expiring keys, leases, ranges and watches, also in the shell."""

import json
import signal
import subprocess

import pytest

from lib.client_cluster import ClientCluster, enqueue, events_of
from lib.cluster import wait_for


@pytest.fixture(scope="module")
def secured():
    with ClientCluster(1, secured=True) as cluster:
        yield cluster


@pytest.fixture
def cluster(secured):
    """A secured node without keys."""
    yield secured
    secured.run("del", "--all")


def test_watch_sees_a_key_expire(cluster):
    watch = cluster.start("watch", "--prefix", "e/", "--previous", "--limit", "3")
    first = json.loads(watch.line(0))
    cluster.run("put", "e/a", "1", "--ttl", "500")
    assert 400 < cluster.json("get", "e/a")["ttl"] <= 500
    cluster.run("incr", "e/a", "--ttl", "900")
    assert cluster.json("get", "e/a")["ttl"] > 500
    cluster.run("touch", "e/a", "--ttl", "1", "--if-match", "1000", code=4)
    assert "touched" in cluster.run("-o", "table", "touch", "e/a", "--ttl", "1")
    watch.end(0)
    events = events_of(watch.lines)
    assert [e["op"] for e in events] == ["put", "put", "delete"]
    assert events[2]["expired"]
    assert events[2]["previous"]["value"] == "2"
    cluster.run("touch", "e/a", "--ttl", "1", code=3)
    again = events_of(
        cluster.run(
            "watch", "e/a", "--since", first["position"], "--keys-only", "--limit", "3"
        ).splitlines()
    )
    assert [e["revision"] for e in again] == [e["revision"] for e in events]
    assert "value" not in again[0]


def test_put_keeps_the_expiry(cluster):
    cluster.run("put", "s", "a", "--keep-expiry", code=3)
    cluster.run("put", "s", "a", "--ttl", "600")
    cluster.run("put", "s", "b", "--keep-expiry")
    item = cluster.json("get", "s")
    assert item["value"] == "b" and "ttl" in item
    for other in "--ttl=5", "--lease=5", "--if-absent", "--if-match=0":
        cluster.run("put", "s", "c", "--keep-expiry", other, code=2, message="excludes")
    absent = {"op": "put", "key": "none", "value": "", "keep_expiry": True}
    cluster.run("txn", json.dumps({"then": [absent]}), code=3, message="not_found")


def test_conditions_on_the_existence_of_a_key(cluster):
    cluster.run("put", "k", "1", "--if-exists", code=4)
    for line in "incr k --if-exists", "append k 'a' --if-exists":
        cluster.run("shell", input=line, code=4 if "incr" in line else 3)
    cluster.run("put", "k", "1", "--if-match", "0")
    cluster.run("put", "k", "2", "--if-match", "0", code=4)
    assert cluster.run("incr", "k", "--if-exists") == "2"
    for other in "--if-absent", "--if-exists":
        cluster.run("put", "k", "3", "--if-match=0", other, code=2, message="exclude each other")
    for condition in "--if-match=0", "--if-exists":
        cluster.run("delete", "--prefix", "k", condition, code=2, message="no condition")


def test_lease_is_shown_renewed_and_revoked(cluster):
    lease = cluster.run("lease", "grant", "--ttl", "600")
    for batch in range(9):  # Attach enough keys to the lease that listing them takes several pages.
        puts = [
            {"op": "put", "key": f"l/{batch}/{i}", "value": "", "lease": lease} for i in range(120)
        ]
        cluster.run("txn", json.dumps({"then": puts}))
    cluster.run("append", "l/x", "v", "--lease", lease)
    assert (
        cluster.json("get", "l/x")["lease"] == lease
        and cluster.run("lease", "renew", lease) == "600"
    )
    shown = cluster.json("lease", "show", lease)
    assert len(shown["keys"]) == 1081 and shown["ttl"] == 600 and "next" not in shown
    assert len(set(cluster.run("lease", "show", lease).splitlines())) == 1081
    assert 0 < int(cluster.run("lease", "revoke", lease)) <= 1081
    wait_for(lambda: cluster.run("scan", "l/") == "", 20, "ticks to delete the other keys")
    for words in (
        ["lease", "renew"],
        ["lease", "keep"],
        ["lease", "show"],
        ["lease", "revoke"],
        ["put", "k", "v", "--lease"],
    ):
        cluster.run(*words, lease, code=3, message="no_lease")


def test_kept_lease_outlives_its_ttl(cluster):
    # A lease that `trilith lease keep` renews must outlive a key that is written later with the
    # same TTL.
    kept = cluster.run("lease", "grant", "--ttl", "3")
    keeper = cluster.start("lease", "keep", kept)
    cluster.run("put", "l/clock", "", "--ttl", "3")
    wait_for(lambda: cluster.nodes[0].get("l/clock").status == 404, 20, "the key to expire")
    cluster.run("lease", "revoke", kept)
    keeper.end(3, "no_lease")


def test_ranges_are_deleted(cluster):
    for key in ("d/a", "d/b", "d/c", "d0"):
        cluster.run("put", key, "v")
    cluster.run("del", "--start", "d/", "--end", "", code=2, message="must not be empty")
    assert cluster.run("del", "--prefix", "d/", "--start", "d/c") == "1"
    assert cluster.json("del", "--prefix", "d/")["deleted"] == 2 and cluster.run("get", "d0") == "v"
    assert cluster.run("del", "--prefix", "", "--all") == "1"


def test_log_shows_ttls_leases_and_ranges(cluster):
    lease = cluster.run("lease", "grant", "--ttl", "600")
    cluster.run("append", "l/x", "v", "--lease", lease)
    cluster.run("lease", "renew", lease)
    cluster.run("lease", "revoke", lease)
    cluster.run("put", "d/a", "v")
    cluster.run("del", "--prefix", "d/")
    cluster.run("put", "e/a", "1", "--ttl", "500")
    cluster.run("touch", "e/a", "--ttl", "1")
    wait_for(lambda: cluster.nodes[0].get("e/a").status == 404, 20, "the key to expire")

    log = cluster.run("-o", "table", "log", "show", "--limit", "200")
    operations = ("touch", "grant", "renew", "revoke", "tick", "delete_range")
    for part in (*operations, "d/..d0", "e/a (ttl 500)", "l/x (lease "):
        assert part in log, log


def test_export_and_import_keep_ttls(cluster):
    lease = cluster.run("lease", "grant", "--ttl", "700")
    cluster.run("put", "x/lease", "v", "--lease", lease)
    cluster.run("put", "x/large", "-", "--ttl", "500", input="v" * 1040000)
    cluster.run("put", "x/plain", "v")
    cluster.run("put", "x/ttl", "v", "--ttl", "300")

    def export():
        text = cluster.run("export", "-")
        rows = [json.loads(line) for line in text.splitlines()[:-1]]
        assert [(row["key"], (row.get("ttl", 0) + 99) // 100) for row in rows] == [
            ("x/large", 5),
            ("x/lease", 7),
            ("x/plain", 0),
            ("x/ttl", 3),
        ] and not any("lease" in row for row in rows), text[-300:]
        return text + "\n"

    text = export()
    cluster.run("del", "--all")
    # An import must restore a key's TTL even if the key already exists with the same value.
    cluster.run("put", "x/ttl", "v")
    cluster.run("import", "-", input=text)
    export()
    cluster.run(
        "import", "-", input='{"key":"a","value":"b","ttl":0}\n{"keys":1}\n', code=1, message="ttl"
    )


@pytest.mark.parametrize(
    "line",
    [
        "put k v --ttl 0",
        "put k v --ttl -1",
        "put k v --ttl 1000000001",
        "put k v --lease x",
        "put k v --ttl 1 --lease 1",
        "touch k",
        "get k --ttl 1",
        "del",
        "del --prefix=",
        "del --start=",
        "del k --prefix p",
        "del --prefix p --all",
        "del --prefix p --if-match 1",
        "watch k --prefix p",
        "watch --since=",
        "lease",
        "lease grant",
        "lease what 1",
        "lease renew",
        "lease show x",
        "lease show 99999999999999999999",
        "lock k",
        "lock k --",
        "lock k true",
        "lock -- sleep 1",
        "lock k x -- true",
        "lock k --ttl 0 -- true",
    ],
)
def test_invalid_command_is_refused(secured, line):
    secured.run(*line.split(), code=2)


def test_watch_and_lock_report_failed_requests(cluster):
    for since in ("x", "1.2", "-1"):
        cluster.run("watch", "--since", since, code=1, message="HTTP 400")
    cluster.run("watch", "--since", "999999999", code=1, message="position_ahead")
    cluster.run("lock", "k" * 5000, "--", "true", code=1, message="HTTP 4")
    cluster.run("watch", "-e", "127.0.0.1:1", "--timeout", "1", code=5)
    cluster.run("lock", "k", "-e", "127.0.0.1:1", "--timeout", "1", "--", "true", code=5)


def test_shell_has_ttls_leases_watches_and_locks(cluster):
    lease = cluster.run("lease", "grant", "--ttl", "600")
    since = cluster.run("put", "s/first", "")
    lines = cluster.run(
        "shell",
        input=f"""put 's/a' [1] --ttl 500
        append 's/a' 2 --ttl 300
        incr 's/n' --lease {lease} -2
        put 's/plain' 1
        put 's/t' 1
        touch 's/t' --ttl 100
        watch --prefix 's/' --since {since} --keys-only --limit 1
        lock (1, 2) --ttl 30 -- echo "fence" $((TRILITH_FENCE > 0))
        lease show {lease}
        lease grant --ttl 5""",
    ).splitlines()
    assert (
        lines[2] == "-2"
        and events_of(lines[6:8])[0]["key"] == "s/a"
        and lines[8] == "fence 1"
        and lines[11] == "s/n"
    ), lines
    assert [
        (cluster.json("get", f"s/{key}").get("ttl", 0) + 99) // 100
        for key in ("a", "n", "plain", "t")
    ] == [3, 6, 0, 1]
    for line in (
        "put 'k' 1 --ttl 0",
        "put 'k' 1 --ttl",
        "put 'k' 1 --all",
        "touch 'k'",
        "delete",
        "delete --prefix ''",
        "delete --start 'z' --end ''",
        "delete --prefix 1",
        "delete 'k' --all",
        "watch 'k' --prefix 'p'",
        "lock 'k'",
        "lock 'k' --",
        "lease grant 5",
        "lease grant --ttl x",
    ):
        cluster.run("shell", input=line, code=2)
    revoked = cluster.run("lease", "grant", "--ttl", "600")
    cluster.run("lease", "revoke", revoked)
    cluster.run("shell", input=f"put 'k' 1 --lease {revoked}", code=3, message="no_lease")

    shell = cluster.start("shell", stdin=subprocess.PIPE)
    print("watch 's/a'\ndelete --prefix 's/'", file=shell.process.stdin, flush=True)
    shell.line(0)
    shell.process.send_signal(signal.SIGINT)
    shell.process.stdin.close()
    shell.end(0)
    assert shell.lines[-1] == "Deleted 5 keys.", shell.lines


def test_token_limits_locks_leases_and_watches(cluster):
    with open(path := f"{cluster.dir}/shop.token", "w") as file:
        print(cluster.run("token", "add", "shop", "--write", "shop/"), file=file)
    shop = ("--token-file", path)
    cluster.run(*shop, "lock", "shop/lock", "--", "true")
    cluster.run("put", "shop/lock", "")
    waiter = enqueue(cluster, "shop/lock", *shop)
    cluster.run("del", "shop/lock")
    waiter.end(0)
    lease = cluster.run("lease", "grant", "--ttl", "60")
    for words in (
        ["watch"],
        ["del", "--all"],
        ["lock", "other", "--", "true"],
        ["lease", "keep", lease],
    ):
        cluster.run(*shop, *words, code=1, message="forbidden")
    watch = cluster.start(*shop, "watch", "--prefix", "shop/")
    watch.line(0)
    cluster.run("token", "remove", "shop")
    watch.end(1, "unauthenticated")
