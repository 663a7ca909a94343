"""Tests keys of up to 4,096 bytes in the APIs and tools, with and without shards."""

import base64
import contextlib
import json
import os
from urllib.parse import quote

import pytest

from lib.backups import back_up_directory, decode, expect, flush, rows_of_file, rows_of_node
from lib.backups import restore_target
from lib.cluster import Cluster, is_sanitized, run_trilith, trusting
from lib.etcd_api import Gateway, Grpc, prefix
from lib.http2 import Client, fields_of
from lib.watches import Watch, write

pytestmark = pytest.mark.needs("py:hpack")

KEY_BYTES = 4096
STEM = b"\xfe" * (KEY_BYTES - 1)  # Each of these bytes needs an escape in a URL.
KEYS = sorted(
    {
        STEM[: length - 1] + bytes([last])
        for length in (480, 481, 489, 490, 959, 960, KEY_BYTES)
        for last in (0, 254, 255)
    }
)
# A scan of the first two keys of the longest kind, whose four parameters have 48 KiB.
LARGEST_SCAN = "/v1/kv?" + "&".join(
    f"{name}={quote(STEM + last)}"
    for name, last in (("prefix", b""), ("start", b"\0"), ("after", b""), ("end", b"\xff"))
)
WATCH_BYTES_MAX = 9000


class Settings:
    watches = 3000  # the number of watches whose memory is measured


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def keys_of(items):
    return [decode(item, "key", "key_encoding") for item in items]


def put_together(cluster, keys, value="", **more):
    ops = [
        {
            "op": "put",
            "key": base64.b64encode(key).decode(),
            "key_encoding": "base64",
            "value": value,
            **more,
        }
        for key in keys
    ]
    write(cluster, "POST", "/v1/txn", json.dumps({"then": ops}))


def scan_in_pages(node, query):
    keys, after = [], ""
    while after is not None:
        page = node.request("GET", f"/v1/kv?limit=4{query}{after}").json()
        keys += keys_of(page["items"])
        after = page["next"] and "&after=" + quote(decode(page, "next", "next_encoding"))
    return keys


def check_watches(cluster):
    """Writes KEYS in one transaction, which spans tablets if there are any."""
    node = cluster.nodes[0]
    with contextlib.ExitStack() as stack:
        watches = {key: stack.enter_context(Watch(node, "key=" + quote(key))) for key in KEYS}
        below = stack.enter_context(Watch(node, "prefix=" + quote(STEM)))
        # A scan of tablets needs a second pass for values of this size.
        put_together(cluster, KEYS, "v" * 2000)
        for key, watch in watches.items():
            assert keys_of(watch.events()) == [key]
        seen = []
        while len(seen) < 3:
            seen += keys_of(below.events())
        assert sorted(seen) == [key for key in KEYS if len(key) == KEY_BYTES]


def check_largest_page(page):
    """Checks the page of LARGEST_SCAN, which may end after any long key when its time is up."""
    last = decode(page, "next", "next_encoding") if page["next"] else KEYS[-1]
    assert keys_of(page["items"]) == [key for key in (STEM + b"\0", STEM + b"\xfe") if key <= last]


def check_reads(node):
    assert scan_in_pages(node, "") == KEYS and scan_in_pages(node, "&reverse") == KEYS[::-1]
    assert all(node.get(quote(key)).body == b"v" * 2000 for key in KEYS)
    check_largest_page(node.request("GET", LARGEST_SCAN).json())


def check_http2(node):
    key = STEM + b"\1"
    with Client(node) as client:
        check_largest_page(json.loads(client.request("GET", LARGEST_SCAN).body))
        watch = client.responses[client.begin(fields_of("GET", "/v1/watch?key=" + quote(key)))]
        client.read_until(lambda: watch.status != 0)
        assert client.request("PUT", f"/v1/kv/{quote(key)}?ttl=1", b"v").status == 201
        client.read_until(lambda: b'"expired":true' in watch.body)
        assert [
            client.request("GET", "/v1/kv/" + quote(each)).status
            for each in (key, key + b"k", b"k" * 65500)
        ] == [404, 414, 400]


def check_lease(cluster):
    """Lists a lease whose keys exceed the size of a page."""
    lease = write(cluster, "POST", "/v1/leases?ttl=600&tag=t")["lease"]
    keys = [(b"{t}%03d" % i).ljust(KEY_BYTES, b"k") for i in range(128)]
    put_together(cluster, keys, lease=lease)
    for node in cluster.nodes:
        first = node.request("GET", f"/v1/leases/{lease}").json()
        second = node.request("GET", f"/v1/leases/{lease}?after={quote(first['next'])}").json()
        assert keys_of(first["keys"] + second["keys"]) == keys and second["next"] is None
    assert write(cluster, "DELETE", f"/v1/leases/{lease}")["deleted"] == len(keys)


def check_backup(cluster, *options):
    path = os.path.join(cluster.dir, "backup")
    expect(0, "Saved", cluster.nodes, "backup", path)
    assert sorted(row[0] for row in rows_of_file(path)) == KEYS
    check_reads(cluster.nodes[-1])  # The backup has flushed the keys to tables.
    with restore_target(1, *options) as other:
        expect(0, f"Restored {len(KEYS)} keys", other.nodes, "restore", path)
        check_reads(other.nodes[0])
        assert write(other, "DELETE", "/v1/kv?all=1")["deleted"] == len(KEYS)
        with open(path + ".lines", "wb") as file:
            file.write(run_trilith(cluster.nodes, "export", path, "-").stdout)
        expect(0, "", other.nodes, "import", file.name)
        check_reads(other.nodes[0])


def check_api(cluster, *restore_options):
    check_watches(cluster)
    check_reads(cluster.nodes[0])
    check_http2(cluster.nodes[0])
    check_lease(cluster)
    check_backup(cluster, *restore_options)
    position = run_trilith(cluster.nodes, "checkpoint", text=True).stdout.strip()
    assert write(cluster, "DELETE", "/v1/kv?prefix=" + quote(STEM))["deleted"] == 3
    assert scan_in_pages(cluster.nodes[0], "&at=" + quote(position)) == KEYS


@pytest.mark.tier(3)
def test_the_api_and_backups_without_shards(cluster):
    """This test scans all keys, so it precedes the other tests that write to the cluster."""
    check_api(cluster, "--shards", "1")


@pytest.mark.tier(3)
def test_the_api_and_backups_with_shards(new_cluster):
    cluster = new_cluster(4, ["--shards", "2"])
    cluster.wait_preferred_leaders()
    check_api(cluster)


def test_a_large_deletion_is_executed_once(cluster):
    """Deletes keys whose lengths exceed one revision and end each step early, and repeats the
    request."""
    node, keys = cluster.nodes[0], [b"d" * (KEY_BYTES - 4) + b"%04d" % i for i in range(2700)]
    for at in range(0, len(keys), 100):
        put_together(cluster, keys[at : at + 100], "v" * 1000)
    flush(node, 1)
    with Watch(node, "prefix=d&previous") as watch:
        for _ in range(2):
            response = node.request("DELETE", "/v1/kv?prefix=d", None, {"Idempotency-Key": "d"})
            assert response.json() == {"deleted": len(keys), "atomic": False}
        first = keys_of(watch.events())
        assert len(first) == (4 << 20) // (1000 + KEY_BYTES - 480)
        assert first + keys_of(watch.events()) + keys_of(watch.events()) == keys
    expect(0, "2700", cluster.nodes, "-o", "json", "history", "--prefix", "d")


def test_only_long_keys_count_against_the_size_of_a_transaction(node):
    assert node.put("large", bytes(1 << 20)).status == 201
    for length, status in ((480, 200), (481, 413)):
        ops = [{"op": "get", "key": "large"}] * 4 + [{"op": "delete", "key": "k" * length}]
        assert node.request("POST", "/v1/txn", json.dumps({"then": ops})).status == status


@pytest.fixture(params=[Grpc, Gateway])
def client(request, node):
    with contextlib.closing(request.param(node)) as client:
        yield client


def test_the_api_of_etcd(client):
    short, long = b"e" * 480, b"e" * KEY_BYTES
    watch, lease = client.watch(key=long), client.must("grant", TTL=600)["ID"]
    for key in (short, long):
        client.must("put", key=key, value=b"1", lease=lease)
    assert [event["kv"]["key"] for event in watch.read()["events"]] == [long]
    assert [row["key"] for row in client.must("range", **prefix(short))["kvs"]] == [short, long]
    assert client.must("delete", key=short)["deleted"] == 1
    result = client.must(
        "txn",
        compare=[{"key": long, "version": 1}],
        success=[{"request_delete_range": {"key": long, "prev_kv": True}}],
    )
    assert result["responses"][0]["response_delete_range"]["prev_kvs"][0]["key"] == long


def test_lists_keep_their_shorter_limit(node):
    body, headers = '{"type":"PUT","value":[]}', {"Content-Type": "application/json"}
    assert node.request("POST", "/keys/" + "k" * 481, body, headers).status == 414


@pytest.mark.tier(3)
def test_commands_on_a_running_and_on_a_stopped_node(cluster, node):
    key = "c" * KEY_BYTES
    expect(0, "", [node], "lock", key, "--", "true")
    expect(0, "", [node], "put", key, "by the tool")
    expect(0, "by the tool", [node], "get", key)

    keys = [row[0] for row in rows_of_node(node)]
    node.kill()
    expect(0, "", [node], "inspect", node.dir)
    assert [row[0] for row in rows_of_file(back_up_directory(node))] == keys
    cluster.wait_ready([node.start()])


def test_a_long_path_needs_a_token_which_the_same_request_may_have(new_cluster):
    cluster = new_cluster(1, secured=True)
    context = trusting(cluster.keys.ca_file)
    context.set_alpn_protocols(["h2"])
    with Client(cluster.nodes[0], context) as client:
        assert client.request("GET", LARGEST_SCAN).status == 400
        token = ("authorization", f"Bearer {cluster.keys.root}")
        assert client.request("GET", LARGEST_SCAN, None, token).status == 200


def test_the_memory_of_a_watch_does_not_depend_on_the_limit_of_keys(new_cluster, settings):
    [node], count = new_cluster(1, ["--client-memory", "2GiB"]).nodes, settings.watches
    with contextlib.ExitStack() as stack:
        before = node.rss_anon()
        for first in range(0, count, 1000):
            client = stack.enter_context(Client(node))
            watches = [
                client.responses[client.begin(fields_of("GET", f"/v1/watch?key=k{i}"))]
                for i in range(first, min(first + 1000, count))
            ]
            for watch in watches:
                client.read_until(lambda: watch.status != 0)
                assert watch.status == 200
        each = (node.rss_anon() - before) / count
        print(f"long_keys: {count} watches need {each:.0f} bytes each")
        assert each <= WATCH_BYTES_MAX or is_sanitized()
