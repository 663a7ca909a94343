"""Tests etcd's API with bad input, with clients that do not read, and at its limits, through gRPC
and through the gateway.

The floods of frames are in test_http2.py.
"""

import contextlib
import itertools
import json
import random
import re
import socket
import threading
import time

import pytest

from lib.cluster import Cluster, wait_for
from lib.etcd_api import (
    CALLS,
    EXHAUSTED,
    INVALID,
    NOT_EXECUTED,
    OUT_OF_RANGE,
    STREAMS,
    UNAVAILABLE,
    UNIMPLEMENTED,
    Gateway,
    Grpc,
    GrpcStream,
    delimited,
    error_of,
    expect_error,
    framed,
    message_of,
    nested_protobuf,
    prefix,
    put_all,
    to_json,
    varint,
)
from lib.http2 import (
    CANCEL,
    CLIENT_MEMORY,
    DATA,
    END_STREAM,
    HELD,
    LARGEST,
    RST_STREAM,
    VALUE,
    check_growth,
    fields_of,
    finish,
    frame,
    single,
    u32,
)
from lib.secured import MIB, connect, expect, head, read_response, stop

pytestmark = [pytest.mark.needs("py:hpack"), pytest.mark.slow]

REQUEST_BYTES = 1536 * 1024
WATCHES = "trilith_watches"
TXN = {
    "compare": [{"key": b"a", "target": "VALUE", "value": b"1"}],
    "failure": [
        {
            "request_txn": {
                "success": [
                    {"request_put": {"key": b"a", "value": b"2", "prev_kv": True}},
                    {"request_range": {**prefix(b"a"), "limit": 300}},
                    {"request_delete_range": {**prefix(b"b"), "prev_kv": True}},
                ]
            }
        }
    ],
}


def check_served(node):
    for transport in (Grpc, Gateway):
        with transport(node) as client:
            client.must("put", key=b"other", value=b"1")
            assert client.must("range", key=b"other")["kvs"][0]["value"] == b"1"
            with_watch = client.watch(key=b"other")
            client.must("delete", key=b"other")
            assert with_watch.read()["events"][0]["type"] == "DELETE"


def stop_when_idle(node):
    wait_for(lambda: node.metrics()[WATCHES] == 0, 20, "all watches to be closed", node)
    finish(node)


@pytest.fixture
def node():
    """A node with little memory for clients. After the test, it must free that memory and stop."""
    with single("--allow-stepwise-deletes") as cluster:
        yield cluster.nodes[0]
        stop_when_idle(cluster.nodes[0])


# ---- malformed and oversized requests ----


def check_limits(client):
    """Checks the size limits of etcd's API with well-formed requests at and above each limit."""
    client.must("put", key=b"k" * 4096, value=bytes(REQUEST_BYTES - 4116))
    assert len(client.must("range", key=b"k" * 4096)["kvs"][0]["value"]) == REQUEST_BYTES - 4116
    largest = {"key": b"k" * 4096, "value": bytes(REQUEST_BYTES - 4116), "prev_kv": True}
    assert client.must("txn", success=[{"request_put": largest}])
    for request in ({"key": b"k" * 4097}, {"key": b"k", "value": bytes(REQUEST_BYTES)}):
        expect_error(client.call("put", **request), INVALID, "request is too large")
        expect_error(
            client.call("txn", failure=[{"request_put": request}]), INVALID, "request is too large"
        )
    assert "kvs" not in client.must("range", key=b"k" * MIB, range_end=b"\xff" * 5000)
    reversed_keys = {"key": b"z", "range_end": b"a"}
    assert (
        list(client.must("range", **reversed_keys))
        == list(client.must("delete", **reversed_keys))
        == ["header"]
    )
    assert (
        client.open("watch", {"create_request": reversed_keys}).read()["cancel_reason"]
        == "mvcc: watcher range is empty"
    )
    for number in (-(2**63), 2**63 - 1):
        client.must(
            "range",
            key=b"k",
            range_end=b"\0",
            limit=number,
            sort_order="DESCEND",
            keys_only=True,
            max_mod_revision=number,
        )
        client.watch(key=b"k", start_revision=number, watch_id=number, progress_notify=True)
        assert "code" in client.call("compact", revision=number)
        client.must("revoke", ID=client.must("grant", ID=number, TTL=1000)["ID"])
    assert client.must("grant", TTL=-(2**63))["TTL"] == 2
    for request in ({"sort_order": 3}, {"sort_target": -1}):
        expect_error(client.call("range", key=b"k", **request), INVALID, "invalid sort option")
    for comparison in ({"result": 4}, {"target": 5}, {"target": -1}):
        expect_error(
            client.call("txn", compare=[{"key": b"k", **comparison}]),
            INVALID,
            "unknown target or result",
        )
    for count in (129, 5000):
        expect_error(
            client.call("txn", success=[{"request_range": {"key": b"k"}}] * count),
            INVALID,
            "too many operations",
        )
    puts = [
        {"request_put": {"key": b"k%d" % i, "value": b"1", "prev_kv": True}} for i in range(128)
    ]
    gets = [{"request_range": {"key": b"k%d" % i, "range_end": b"k%d\0" % i}} for i in range(128)]
    comparisons = [
        {"key": b"k%d" % i, "target": "VALUE", "result": "NOT_EQUAL", "value": b"2"}
        for i in range(128)
    ]
    assert (
        len(client.must("txn", compare=comparisons, success=gets, failure=puts)["responses"]) == 128
    )


def test_malformed_and_oversized_protobuf_is_refused(node):
    with Grpc(node) as client:
        check_limits(client)
        for name in CALLS:
            for data in (
                b"\0",
                b"\0\0\0\0",
                b"\0\0\0\0\2\x08",
                framed(b"\x08"),
                framed(b"\x0a\x05a"),
                framed(b"\x0f"),
                framed(b"\x08" + b"\xff" * 11),
                framed(b"\x0a\xff\xff\xff\xff\x0f"),
                b"\0\xff\xff\xff\xff",
            ):
                expect_error(client.start(name, data).result(), INVALID)
            expect_error(client.start(name, b"\1\0\0\0\0").result(), UNIMPLEMENTED, "compressed")
        whole = message_of("txn", TXN)
        for data in (*(whole[:count] for count in range(len(whole))), whole + b"\0", whole * 2):
            expect_error(client.start("txn", data).result(), INVALID, "one gRPC message")
        for depth, code in (
            (16, UNIMPLEMENTED),
            (50, UNIMPLEMENTED),
            (500, INVALID),
            (5000, INVALID),
            (100000, INVALID),
        ):
            expect_error(client.start("txn", framed(nested_protobuf(depth))).result(), code)
        # A message with very many fields is refused, because each field costs the decoder memory.
        for unknown in (varint(99 << 3) + b"\0", delimited(1, b"k")):
            expect_error(
                client.start("range", framed(unknown * 400000)).result(), INVALID, "too large"
            )
        expect_error(client.start("put", framed(bytes(8 * MIB))).result(), INVALID, "too large")
        # A stream refuses an oversized message as soon as its length prefix arrives.
        for name in STREAMS:
            expect_error(
                client.start(name, b"\0" + u32(65536), is_complete=False).read(),
                INVALID,
                "too large",
            )
        generator = random.Random(1)
        for _ in range(500):
            data = bytearray(whole)
            data[generator.randrange(5, len(data))] = generator.randrange(256)
            assert client.start("txn", bytes(data)).result().get("code") != UNAVAILABLE, data
        for path in ("KV/None", "KV", "", "KV/Range/", "Maintenance/Downgrade"):
            number = client.begin(
                fields_of("POST", f"/etcdserverpb.{path}", ("content-type", "application/grpc")),
                framed(b""),
            )
            expect_error(GrpcStream(client, "range", number).result(), UNIMPLEMENTED)
        for name in ("range", "watch"):
            assert client.request("POST", CALLS[name][0], framed(b"")).status == 501
            headers = {"Content-Type": "application/grpc"}
            assert node.request("POST", CALLS[name][0], framed(b""), headers).status == 501
    check_served(node)


def test_malformed_and_oversized_json_is_refused(node):
    with Gateway(node) as client:
        check_limits(client)
        for name in CALLS:
            for body in (
                b"[]",
                b"1",
                b"null",
                b"{}x",
                b'{"a":"\\u12"}',
                b'{"a":1,}',
                b"\0",
                b"[" * 100000,
                b'{"a":' * 100000,
            ):
                # Skip the malformed body `{}x` for streaming calls, which accept its leading `{}`
                # as a valid request.
                if name in STREAMS and body == b"{}x":
                    continue
                expect_error(client.post(name, body), INVALID)
                assert client.status == 400
        whole = to_json(TXN)
        for count in range(1, len(whole)):
            expect_error(client.post("txn", whole[:count]), INVALID, "one JSON object")
        keys = ("a", "YQ=a", "Y Q==", "YQ===", "=", "****", "ä", "YQ\0=", 1, [], {}, True)
        members = [
            *({"key": key} for key in keys),
            *({"limit": limit} for limit in ("", "x", 1.5, 2**63, "-", [], True)),
            {"keys_only": "true"},
            {"sort_order": "UP"},
            {"sort_order": 2**40},
        ]
        for member in members:
            expect_error(
                client.post("range", json.dumps({"key": "YQ==", **member})),
                INVALID,
                "one JSON object",
            )
        for body in (
            b'{"success":{}}',
            b'{"success":[1]}',
            b'{"success":[null]}',
            b'{"success":[{"request_put":[]}]}',
        ):
            expect_error(client.post("txn", body), INVALID, "one JSON object")
        for depth, code in ((16, UNIMPLEMENTED), (100, INVALID), (50000, INVALID)):
            expect_error(
                client.post("txn", b'{"success":[{"request_txn":' * depth + b"{}" + b"}]}" * depth),
                code,
            )
        expect_error(
            client.post("range", b"{" + b'"key":"YQ==",' * 100000 + b'"limit":1}'),
            INVALID,
            "too large",
        )
        assert "header" in client.post(
            "txn", b'{"success":[{"request_put":{"key":"YQ=="},"request_range":{"key":"YQ=="}}]}'
        )
        lenient = (
            b' {"key":"a\\/8=","rangeEnd":"AA==","sortOrder":2,"limit":"1",'
            b'"keysOnly":true,"x":[{}],"revision":null}'
        )
        assert "header" in client.post("range", lenient)
    with connect(node) as sock:
        sock.sendall(head("POST", "/v3/kv/put", f"Content-Length: {8 * MIB}"))
        # An oversized body is refused before routing, so the error is not in etcd's format.
        expect(read_response(sock.makefile("rb")), 413)
    for method, path in (
        ("POST", "/v3/"),
        ("POST", "/v3/kv/none"),
        ("POST", "/v3beta/watch/"),
        ("GET", "/v3/kv/range"),
    ):
        response = node.request(method, path)
        assert (response.status, response.json()["code"]) == (501, UNIMPLEMENTED), response
    check_served(node)


def check_pieces(client):
    """Checks that gRPC messages are decoded correctly however they are split into DATA frames."""
    lease = client.must("grant", TTL=1000)["ID"]
    creates = [{"create_request": {"key": b"p" * size}} for size in (1, 200, 40000, 3, 60000, 7)]
    for size in (1, 3, 7, 16384):
        for name, requests in (
            ("keepalive", [{"ID": lease}, {"ID": 0}, {"ID": 1}] * 50),
            ("watch", creates[: 2 if size < 7 else 6]),
            ("range", [{"key": b"p"}]),
        ):
            data = b"".join(message_of(name, request) for request in requests)
            stream = client.start(name, b"", is_complete=False)
            for at in range(0, len(data), size):
                client.send(frame(DATA, 0, stream.number, data[at : at + size]))
                if at < 12 * size:
                    client.sync()
            client.send(frame(DATA, END_STREAM, stream.number))
            responses = [stream.read() for _ in requests]
            if name == "watch":  # A watch stream stays open after the client has finished sending.
                ids = [response.get("watch_id", 0) for response in responses]
                assert ids == list(range(len(requests)))
                client.must("put", key=b"p")
                assert stream.read()["events"][0]["kv"]["key"] == b"p"
                continue
            if name == "keepalive":
                assert [(r.get("ID", 0), r.get("TTL")) for r in responses] == [
                    (lease, 1000),
                    (0, None),
                    (1, None),
                ] * 50
            assert stream.read() == error_of(0, "")


def check_resets(node, client):
    """Cancels etcd calls at random stages by resetting the stream or the connection, which the node
    must survive."""
    put_all(client, (b"r%04d" % i for i in range(3000)), bytes(500))
    lease, generator = client.must("grant", TTL=1000)["ID"], random.Random(2)
    calls = [
        ("range", prefix(b"r")),
        ("range", {**prefix(b"r"), "sort_target": "VALUE", "revision": 20}),
        ("txn", TXN),
        ("put", {"key": b"r0001", "prev_kv": True, "lease": lease}),
        ("delete", {**prefix(b"r000"), "prev_kv": True}),
        ("watch", {"create_request": {**prefix(b"r"), "start_revision": 1, "prev_kv": True}}),
        ("keepalive", {"ID": lease}),
        ("watch", {"progress_request": {}}),
        ("timetolive", {"ID": lease, "keys": True}),
        ("leases", {}),
    ]
    for _ in range(30):
        window = generator.choice([0, 1000, LARGEST])
        with Grpc(node, window=window) as canceler, connect(node) as sock:
            name, request = generator.choice(calls)
            sock.sendall(
                head("POST", f"/v3/{CALLS[name][1]}", f"Content-Length: {len(to_json(request))}")
                + to_json(request)
            )
            streams = []
            for name, request in generator.choices(calls, k=12):
                data = message_of(name, request) * (5 if name in STREAMS else 1)
                is_cut = generator.random() < 0.2
                streams.append(
                    canceler.start(
                        name, data[:-1] if is_cut else data, not is_cut and name not in STREAMS
                    )
                )
                if generator.random() < 0.3:
                    canceler.sync()
                if generator.random() < 0.6:
                    stream = streams.pop(generator.randrange(len(streams)))
                    canceler.send(frame(RST_STREAM, 0, stream.number, u32(CANCEL)))


def test_split_messages_and_canceled_calls_do_no_harm(node):
    with Grpc(node) as client:
        check_pieces(client)
        check_resets(node, client)
    check_served(node)


# ---- clients that do not read their responses ----


def grpc_calls(name, requests, count, window=0, repeats=1):
    """Returns an attack that starts `count` gRPC calls on one connection, each of which sends all
    of `requests`, `repeats` times."""

    def attack(node, stack):
        client = stack.enter_context(Grpc(node, window=window))
        data = b"".join(message_of(name, request) for request in requests) * repeats
        for i in range(count):
            client.start(name, data, is_complete=name not in STREAMS)
            if window == 0 and i % max(1, 100000 // len(data)) == 0:
                client.sync()
        if window == 0:
            client.sync()

    return attack


def gateway_calls(name, request, count):
    def attack(node, stack):
        for _ in range(count):
            sock = stack.enter_context(socket.socket())
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            sock.connect((node.host, node.port))
            body = to_json(request)
            data = head("POST", f"/v3/{CALLS[name][1]}", f"Content-Length: {len(body)}") + body
            sock.sendall(data * (1 if name in STREAMS else 10))

    return attack


def create(key, **more):
    return {"create_request": {"key": key, **more}}


def incomplete_messages(node, stack):
    client = stack.enter_context(Grpc(node))
    for _ in range(300):
        client.start("watch", b"\0" + u32(60000) + bytes(59999), is_complete=False)
        client.sync()


VALUES = {b"large": VALUE, b"small": VALUE[:15000]}
READING_TXN = {"compare": [{"key": b"a"}], "success": [{"request_range": {"key": b"small"}}]}
LARGE_WATCH = create(b"large", prev_kv=True)
# Each attack, with the key that must then be written to cause events.
ATTACKS = {
    "large_gets": (grpc_calls("range", [{"key": b"large"}], 300), None),
    "large_gets_in_socket": (grpc_calls("range", [{"key": b"large"}], 300, LARGEST), None),
    "small_gets": (grpc_calls("range", [{"key": b"small"}], 2000), None),
    "transactions": (grpc_calls("txn", [READING_TXN], 2000), None),
    "gateway_gets": (gateway_calls("range", {"key": b"large"}, 15), None),
    "large_events": (grpc_calls("watch", [LARGE_WATCH], 30, repeats=10), b"large"),
    "small_events": (grpc_calls("watch", [create(b"small")], 1200), b"small"),
    "gateway_events": (gateway_calls("watch", LARGE_WATCH, 10), b"large"),
    "many_watches": (grpc_calls("watch", [create(b"w" * 480)], 6, repeats=2000), None),
    "renewals": (grpc_calls("keepalive", [{"ID": 0}], 8, repeats=50000), None),
    "incomplete_messages": (incomplete_messages, None),
}


@pytest.mark.tier(3)
@pytest.mark.parametrize("name", ATTACKS)
def test_others_are_served_beside_a_client_that_does_not_read(node, name):
    """Each attack requests many times --client-memory."""
    attack, watched = ATTACKS[name]
    with contextlib.ExitStack() as stack:
        honest = stack.enter_context(Grpc(node))
        for key, value in VALUES.items():
            honest.must("put", key=key, value=value)
        before = node.rss_anon()

        def check():
            check_served(node)
            assert node.metrics()[HELD] <= CLIENT_MEMORY + 4 * MIB

        for _ in range(4):
            attack(node, stack)
            check()
        for _ in range(3 if watched else 0):
            put = {"key": watched, "value": VALUES[watched]}
            wait_for(lambda: "header" in honest.call("put", **put), 20, "a write", node)
            check()
        wait_for(lambda: "kvs" in honest.call("range", key=b"large"), 20, "a large response", node)
        check()
        check_growth(node, before, name)


def test_unread_late_responses_stay_within_the_memory_limit():
    """Many calls queue behind a slow disk, and the client never reads their small responses."""
    request = {"success": [{"request_put": {"key": b"a"}}, {"request_range": {"key": b"small"}}]}
    with single("--enable-fault-injection") as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        stack.enter_context(Grpc(node)).must("put", key=b"small", value=VALUE[:15000])

        def set_delay(ms):
            body = json.dumps({"ms": ms})
            assert node.request("POST", "/v1/faults/slow-disk", body).status == 200

        def is_over():
            metrics = node.metrics()
            assert metrics[HELD] <= CLIENT_MEMORY + 2 * MIB, f"{metrics[HELD] // MIB} MiB are held"
            return (
                count_ended_calls(metrics) > 12 * 250
                or metrics["trilith_http_connections_aborted_total"] > 0
            )

        set_delay(2000)
        for _ in range(12):
            grpc_calls("txn", [request], 250)(node, stack)
        set_delay(0)
        wait_for(is_over, 30, "the calls to end, or a slow client to be disconnected", node)
        stack.close()
        stop_when_idle(node)


def count_ended_calls(metrics):
    return sum(
        count for name, count in metrics.items() if name.startswith("trilith_etcd_calls_total")
    )


@pytest.mark.alone
def test_unread_ranges_do_not_fragment_the_heap():
    """The memory limit is high, so that the effect exceeds what malloc() retains anyway."""
    with Cluster(1, ["--client-memory", "256MiB"]) as cluster, contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        put_all(stack.enter_context(Grpc(node)), (b"k%04d" % i for i in range(3000)), VALUE[:1000])
        before = node.rss_anon()
        for _ in range(30):
            # Unlike a Range, a transaction keeps its whole response in memory.
            grpc_calls("txn", [{"success": [{"request_range": prefix(b"k")}]}], 50)(node, stack)

        def is_over():
            """Checks the node's memory, and returns whether the node has aborted a connection or,
            on a slow machine, timed out all calls."""
            # The gaps vary between two trims of the heap. Without trimming they reach 256 MiB.
            check_growth(node, before, "ranges", (256 + 128) * MIB)
            metrics = node.metrics()
            return (
                count_ended_calls(metrics) >= 30 * 50
                or metrics["trilith_http_connections_aborted_total"] > 0
            )

        wait_for(is_over, 30, "the calls to end, or a slow client to be disconnected", node)
        stack.close()
        stop_when_idle(node)


# ---- reads of large key ranges ----


def read_pages(client, keys, limit):
    """Reads a range page by page at the revision of the first page. Returns the rows and that
    revision."""
    rows, request = [], {**keys, "limit": limit}
    while True:
        page = client.must("range", **request)
        request.setdefault("revision", page["header"]["revision"])
        rows += page["kvs"]
        assert page.get("more", False) == (page["count"] > len(page["kvs"]))
        if "more" not in page:
            return rows, request["revision"]
        request["key"] = rows[-1]["key"] + b"\0"


def check_snapshots(cluster, keys):
    """Checks that a large range is read at a single revision, while a writer keeps moving keys to
    random places in the range."""
    states, is_done = {}, threading.Event()

    def write():
        generator, present = random.Random(3), list(keys)
        with Grpc(cluster.nodes[0]) as client:
            states[client.must("range", key=b"a")["header"]["revision"]] = sorted(present)
            for i in itertools.takewhile(lambda _: not is_done.is_set(), itertools.count()):
                old = present.pop(generator.randrange(len(present)))
                new = b"big/%05d/%d" % (generator.randrange(len(keys)), i)
                present.append(new)
                ops = [
                    {"request_delete_range": {"key": old}},
                    {"request_put": {"key": new, "value": VALUE[:10000]}},
                ]
                states[client.must("txn", success=ops)["header"]["revision"]] = list(present)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_for(lambda: len(states) > 1, 20, "the writer")
        with Grpc(cluster.nodes[1]) as grpc, Gateway(cluster.nodes[2]) as gateway:
            whole = grpc.must("range", **prefix(b"big/"), sort_order="DESCEND")
            reads = [
                (whole["kvs"][::-1], whole["header"]["revision"]),
                read_pages(grpc, prefix(b"big/"), 500),
                read_pages(gateway, prefix(b"big/"), 10000),
            ]
            page = grpc.must("range", **prefix(b"big/"), limit=10000)
            reads.append((page["kvs"], page["header"]["revision"]))
            get = {"request_range": prefix(b"big/") | {"limit": 10000}}
            page = grpc.must("txn", success=[get])["responses"][0]["response_range"]
            assert page.get("more"), "a page in a transaction ends at 32 MiB"
    finally:
        is_done.set()
        writer.join()
    for rows, revision in reads:
        assert [row["key"] for row in rows] == sorted(states[revision])
        assert all(row["value"] == VALUE[:10000] for row in rows)
    assert reads[0][1] < reads[1][1] < reads[2][1] < max(states)


def test_the_gets_of_a_transaction_do_not_see_later_transactions(cluster):
    get = {"request_range": prefix(b"same")}
    message = message_of(
        "txn", {"success": [get, {"request_put": {"key": b"same", "prev_kv": True}}, get]}
    )
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(Grpc(node)) for node in cluster.nodes]
        clients[0].must("put", key=b"same")
        for call in [client.start("txn", message) for _ in range(200) for client in clients]:
            response = call.result()
            before, put, after = response["responses"]
            (old,), (new,) = before["response_range"]["kvs"], after["response_range"]["kvs"]
            assert put["response_put"]["prev_kv"] == old, response
            assert new["version"] == old["version"] + 1, response
            assert (
                new["mod_revision"] == response["header"]["revision"] == old["mod_revision"] + 1
            ), response
    for node in cluster.nodes:
        stop_when_idle(node)


@pytest.mark.tier(3)
def test_large_ranges_are_read_and_deleted(new_cluster):
    cluster = new_cluster(3, ["--allow-stepwise-deletes"])
    keys = [b"big/%05d" % i for i in range(3500)]
    with Grpc(cluster.followers()[0]) as client:
        put_all(client, keys, VALUE[:10000])
        check_snapshots(cluster, keys)
        expect_error(
            client.call("txn", success=[{"request_range": prefix(b"big/")}] * 4),
            EXHAUSTED,
            "128 MiB",
        )
        writing = [
            {"request_put": {"key": b"executed"}},
            *[{"request_range": prefix(b"big/")}] * 4,
        ]
        expect_error(client.call("txn", success=writing), EXHAUSTED, "the writes were executed")
        expect_error(
            client.call("txn", success=[{"request_delete_range": prefix(b"big/")}]),
            INVALID,
            "at most 1024 keys",
        )
        rows = client.must("range", **prefix(b"big/"))["kvs"]
        deleted = client.must("delete", **prefix(b"big/"), prev_kv=True)
        assert deleted["deleted"] == len(keys) and deleted["prev_kvs"] == rows
    with Gateway(cluster.followers()[0]) as client:
        for count in (1024, 1025, 3000):
            put_all(client, keys[:count], b"1")
            deleted = client.must("delete", **prefix(b"big/"), prev_kv=True)
            assert deleted["deleted"] == count
            assert [row["key"] for row in deleted["prev_kvs"]] == keys[:count]
        lease = client.must("grant", TTL=1000)["ID"]
        for at in range(0, 2500, 125):
            client.must(
                "txn",
                success=[
                    {"request_put": {"key": key, "lease": lease}} for key in keys[at : at + 125]
                ],
            )
        assert client.must("timetolive", ID=lease, keys=True)["keys"] == keys[:2500]
        client.must("revoke", ID=lease)
        assert "count" not in client.must("range", **prefix(b"big/"), count_only=True)
    for node in cluster.nodes:
        stop_when_idle(node)


def check_lost_history(client):
    """Tests reads and watches beyond the limits of the history, which keeps 8 MiB of replaced rows
    per revision and 64 MiB in total."""
    before = client.must("range", key=b"a")["header"]["revision"]
    puts = [{"request_put": {"key": b"m%02d" % i, "prev_kv": True}} for i in range(10)]
    expect_error(client.call("txn", success=puts), UNAVAILABLE, "request timed out")
    assert "value" not in client.must("range", key=b"m09")["kvs"][0]
    assert client.must("range", key=b"m00", revision=before)["kvs"][0]["value"] == VALUE
    expect_error(client.call("range", key=b"m09", revision=before), OUT_OF_RANGE, "compacted")
    watch = client.watch(**prefix(b"m"), start_revision=before + 1, prev_kv=True)
    assert watch.read()["compact_revision"] == before + 2
    assert len(client.watch(**prefix(b"m"), start_revision=before + 1).read()["events"]) == 10
    assert client.must("delete", **prefix(b"m"))["deleted"] == 40
    wait_for(
        lambda: client.call("range", key=b"m00", revision=2).get("code") == OUT_OF_RANGE,
        20,
        "the history to be cut",
    )
    assert client.watch(**prefix(b"m"), start_revision=2).read()["compact_revision"] > 2
    # The only missing event of this key is rebuilt from the previous row of a later event.
    assert client.watch(key=b"m00", start_revision=2).read()["events"][0]["kv"]["value"] == VALUE


def test_data_beyond_the_limits_of_memory_and_history(node):
    """Checks that a sorted response larger than --client-memory is refused, and that a slow reader
    of a watch loses no events."""
    with Grpc(node) as client, Grpc(node) as slow:
        stream = slow.watch(**prefix(b"m"))
        for i in range(40):
            client.must("put", key=b"m%02d" % i, value=VALUE)
        events = []
        while len(events) < 40:
            events += stream.read()["events"]
        assert [(event["kv"]["key"], event["kv"]["value"]) for event in events] == [
            (b"m%02d" % i, VALUE) for i in range(40)
        ]
        expect_error(client.call("range", **prefix(b"m"), sort_order="DESCEND"), EXHAUSTED)
        for limit in (8, 500):
            assert [row["key"] for row in read_pages(client, prefix(b"m"), limit)[0]] == [
                b"m%02d" % i for i in range(40)
            ]
        slow.close()
        check_lost_history(client)


# ---- progress notifications, and a node without a leader ----


def check_progress(client, gateway):
    def put(key, value=b""):
        return client.must("put", key=key, value=value)["header"]["revision"]

    def read_until(stream, revision):
        """Reads a watch stream up to `revision`, and returns the watch id and revision of each
        response that has no events."""
        seen = []
        while not seen or seen[-1][1] < revision:
            response = stream.read()
            assert set(response) <= {"header", "watch_id"}
            seen.append((response.get("watch_id", 0), response["header"]["revision"]))
        return seen

    stream, plain = client.watch(key=b"quiet"), gateway.watch(key=b"idle", progress_notify=True)
    stream.send(create(b"idle", progress_notify=True))
    assert stream.read()["watch_id"] == 1
    revision = put(b"elsewhere")
    assert read_until(stream, revision) == [(1, revision)]
    assert read_until(plain, revision) == [(0, revision)]
    stream.send({"cancel_request": {"watch_id": 1}})
    assert stream.read()["canceled"]
    # The response to a progress request must follow all events up to its revision.
    first, *_, last = (put(b"busy", VALUE[:100000]) for _ in range(20))
    stream = client.open("watch", create(b"busy", start_revision=first), {"progress_request": {}})
    assert stream.read()["created"]
    revisions = []
    while "events" in (response := stream.read()):
        revisions += (event["kv"]["mod_revision"] for event in response["events"])
    assert revisions == list(range(first, last + 1))
    assert (response["watch_id"], response["header"]["revision"]) == (-1, last)
    # The response to a progress request is delayed while a watch's start revision is beyond the
    # next revision.
    stream = client.open(
        "watch",
        create(b"future", start_revision=last + 3),
        {"progress_request": {}},
        create(b"marker"),
    )
    assert stream.read()["created"] and stream.read()["created"]
    put(b"future")
    put(b"future")
    assert read_until(stream, last + 2) == [(-1, last + 2)]
    assert put(b"future") == stream.read()["events"][0]["kv"]["mod_revision"]


def test_progress_notifications_and_a_node_without_a_leader(cluster):
    node = cluster.followers()[0]
    with Grpc(node) as client, Grpc(node) as demanding, Gateway(node) as gateway:
        check_progress(client, gateway)
        demanding.metadata.append(("hasleader", "true"))
        watches = [each.watch(key=b"a") for each in (client, demanding, gateway)]
        others = [other for other in cluster.nodes if other is not node]
        for other in others:
            other.pause()
        texts = [NOT_EXECUTED[1], NOT_EXECUTED[0], NOT_EXECUTED[0]]
        assert [watch.read() for watch in watches] == [
            error_of(UNAVAILABLE, text) for text in texts
        ]
        began = time.monotonic()
        late = demanding.open("watch", create(b"a"))
        expect_error(client.call_once("put", {"key": b"refused"}), UNAVAILABLE, NOT_EXECUTED[1])
        expect_error(client.call_once("keepalive", {"ID": 1}), UNAVAILABLE, NOT_EXECUTED[1])
        expect_error(gateway.call_once("keepalive", {"ID": 1}), UNAVAILABLE, NOT_EXECUTED[0])
        assert gateway.status == 503, "Patroni takes 200 without a TTL for an expired lease"
        assert client.must("range", key=b"future", serializable=True)["count"] == 1
        expect_error(late.read(), UNAVAILABLE, NOT_EXECUTED[0])
        assert time.monotonic() - began > 2.9, "a new watch has to outlast an election too"
        assert node.request("GET", "/health").json() == {"health": "false"}
        for other in others:
            other.resume()
        assert "kvs" not in client.must("range", key=b"refused")
    stop_when_idle(node)


def test_a_gateway_watch_keeps_its_connection():
    """Checks that a gateway watch lacks `Connection: close`, with which Patroni could not interrupt
    it, and that input from the client ends the watch."""
    body = b'{"create_request":{"key":"YQ=="}}'
    with Cluster(1) as cluster, Gateway(cluster.nodes[0]) as gateway:
        node, watch = cluster.nodes[0], gateway.open("watch", {"create_request": {"key": b"a"}})
        assert watch.read()["created"] and watch.connection.sock is not None
        with connect(node) as sock, sock.makefile("rb") as stream:
            for _ in range(3):
                sock.sendall(head("POST", "/v3/watch", f"Content-Length: {len(body)}") + body)
                while b"created" not in (line := stream.readline()):
                    assert line
            sock.sendall(head("GET", "/livez", "Connection: close"))
            assert re.search(rb"\r\n0\r\n\r\nHTTP/1.1 200 .*ok\n$", stream.read(), re.DOTALL)
        with connect(node) as sock:
            sock.sendall(
                b"POST /v3/watch HTTP/1.0\r\nConnection: keep-alive\r\nContent-Length: %d\r\n\r\n%s"
                % (len(body), body)
            )
            assert b"connection: close" in sock.recv(4096).lower()
        wait_for(
            lambda: node.metrics()[WATCHES] == 1,
            20,
            "the watches of closed connections to end",
            node,
        )
        stop(node)
        assert "http_close_timeout" not in node.log_text()
