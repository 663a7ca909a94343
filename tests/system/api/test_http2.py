"""Tests HTTP/2 with and without TLS: the API, many streams, a stop, malformed requests, floods, and
clients that stall.

The client of lib/http2.py writes frames itself, so that it can break the rules. curl is the
independent client.
"""

import itertools
import json
import signal
import struct
import subprocess
from pathlib import Path

import pytest

from lib.cluster import ROOT, trusting, wait_for
from lib.http2 import (
    CANCEL,
    CLIENT_MEMORY,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    HELD,
    INITIAL_WINDOW_SIZE,
    LARGEST,
    MAX_CONCURRENT_STREAMS,
    NO_ERROR,
    PING,
    PROTOCOL_ERROR,
    RST_STREAM,
    SETTINGS,
    VALUE,
    WINDOW_UPDATE,
    Client,
    check_growth,
    fields_of,
    finish,
    frame,
    single,
    u32,
)
from lib.needs import optional_module
from lib.secured import MIB, TIMEOUT, Certificate, add_token

hpack = optional_module("hpack")

pytestmark = pytest.mark.needs("py:hpack")

ABORTED = "trilith_http_connections_aborted_total"
# As many header fields as a browser sends, and 1 KiB of cookies of other services on the same host.
BROWSER_FIELDS = [(f"x-field-{i}", 50 * "a") for i in range(15)] + [("cookie", 100 * "b")] * 10


@pytest.fixture
def node():
    """A single node with little memory for clients."""
    with single() as cluster:
        yield cluster.nodes[0]


# ---- helpers for sending requests ----


def expect(response, status, text=b""):
    assert response.status == status and text in response.body, (response, status, text)
    return response


def curl(node, path, *options, body=None):
    """Sends a request with curl, and returns the status and the body of the response."""
    if node.cluster.tls:
        options = ("--cacert", node.cluster.keys.ca_file, f"https://{node.address}{path}", *options)
    else:
        options = ("--http2-prior-knowledge", f"http://{node.address}{path}", *options)
    upload = () if body is None else ("-X", "PUT", "--data-binary", "@-")
    done = subprocess.run(
        ["curl", "-sS", "--noproxy", "*", "-w", " %{http_version} %{http_code}", *upload, *options],
        input=body or b"",
        capture_output=True,
        timeout=TIMEOUT,
    )
    assert done.returncode == 0, done.stderr
    received, version, status = done.stdout.rsplit(b" ", 2)
    assert version == b"2"
    return int(status), received


def check_served(node):
    with Client(node) as client:
        expect(client.request("PUT", "/v1/kv/other", b"1"), 200)
        expect(client.request("GET", "/v1/kv/other"), 200, b"1")


# ---- well-behaved clients ----


def check_curl(node, *options):
    assert curl(node, "/v1/kv/large", *options, body=VALUE)[0] == 201
    assert curl(node, "/v1/kv/large", *options) == (200, VALUE)
    waiting = ("-H", "Expect: 100-continue", "--expect100-timeout", "600")
    assert curl(node, "/v1/kv/large", *options, *waiting, body=VALUE)[0] == 200
    status, head = curl(node, "/v1/kv/large", *options, "-I")
    assert status == 200 and b"content-length: %d\r\n" % MIB in head, head
    status, text = curl(node, "/v1/kv/large", *options, body=bytes(8 * MIB))
    assert status == 413 and json.loads(text)["error"]["outcome"] == "not_executed", text


@pytest.mark.needs("curl")
def test_the_api_without_tls(node):
    check_curl(node)
    with Client(node) as client:
        fields = [("content-length", "1"), ("te", "trailers")]
        expect(client.request("PUT", "/v1/kv/a", b"1", *fields), 201)
        assert client.settings[MAX_CONCURRENT_STREAMS] == 4096
        assert client.settings[INITIAL_WINDOW_SIZE] == MIB

        got = expect(client.request("GET", "/v1/kv/a"), 200, b"1")
        assert "trilith-revision" in got.headers and "date" in got.headers
        unchanged = expect(
            client.request("GET", "/v1/kv/a", None, ("if-none-match", got.headers["etag"])), 304
        )
        assert unchanged.frames == [HEADERS]
        assert "content-length" not in unchanged.headers
        assert expect(client.request("HEAD", "/v1/kv/large"), 200).frames == [HEADERS]

        txn = b'{"then":[{"op":"get","key":"a"}]}'
        expect(client.request("POST", "/v1/txn", txn), 200, b'"results"')
        form = ("content-type", "application/x-www-form-urlencoded")
        expect(client.request("PUT", "/kvs", b"key=b&value=2", form), 201)
        expect(client.request("GET", "/kvs?key=b"), 200, b'"2"')
        expect(client.request("GET", "/ui/"), 200, b"<html")

        origin = ("origin", "http://other.example")
        expect(client.request("GET", "/v1/kv/a", None, origin), 403, b"foreign_origin")
        start = fields_of("GET", "/v1/kv/a")[:3]
        for host, status in (
            ((":authority", f"http://{node.address}"), 200),
            ((":authority", "#initially=[a;b]"), 200),
            (("host", "localhost"), 200),
            ((":authority", "other.example"), 421),
        ):
            expect(client.wait(client.begin([*start, host, ("accept-language", "en")])), status)

        stream = client.begin(fields_of("PUT", "/v1/kv/a"), b"2", is_complete=False)
        trailer = client.encoder.encode([("trailer", "1")])
        client.send(frame(HEADERS, END_STREAM | END_HEADERS, stream, trailer))
        expect(client.wait(stream), 200)
    finish(node)


@pytest.mark.needs("curl", "openssl")
def test_the_api_with_tls_tokens_and_certificates(new_cluster):
    cluster = new_cluster(1, ["--client-memory", str(CLIENT_MEMORY)], secured=True, start=False)
    authority = Certificate(cluster.dir, "authority")
    certificate = Certificate(cluster.dir, "holder", authority)
    node = cluster.nodes[0].start(["--tls-client-ca", authority.file])
    cluster.wait_ready()
    check_curl(node, "-H", "Authorization: " + cluster.headers["Authorization"])
    add_token(node, "holder", certificate=True, read=["large"])
    own = ("--cert", certificate.file, "--key", certificate.key_file)
    assert curl(node, "/v1/kv/large", *own) == (200, VALUE)
    assert curl(node, "/v1/kv/large", *own, body=b"1")[0] == 403

    context = trusting(cluster.keys.ca_file)
    context.set_alpn_protocols(["http/1.1", "h2"])
    with Client(node, context) as client:
        assert client.sock.selected_alpn_protocol() == "h2"
        expect(client.request("GET", "/v1/kv/large"), 401)
        for more, body in (((("content-length", str(MIB)),), None), ((), bytes(20000))):
            stream = client.begin(fields_of("PUT", "/v1/kv/a", *more), body, is_complete=False)
            refused = expect(client.wait(stream), 401)
            assert refused.headers["www-authenticate"] == "Bearer", refused
        # A node must limit the memory of an unauthenticated client, even if the client sends many
        # small bodies.
        for _ in range(200):
            client.begin(fields_of("PUT", "/v1/kv/a"), bytes(10000), is_complete=False)
        client.sync()
        assert MIB // 4 < node.metrics()["trilith_http_preauth_bytes"] < 3 * MIB // 4

    # A secured node closes a plaintext connection at the first request that is not a health check.
    with Client(node) as client:
        expect(client.request("GET", "/livez"), 200)
        expect(client.request("GET", "/v1/kv/large"), 403, b"tls_required")
        client.wait_closed()
        assert client.goaways == [(3, NO_ERROR)]
    finish(node)


def test_a_browser_without_a_token_gets_the_whole_dashboard(new_cluster):
    """The browser requests the last file before the first has arrived."""
    folder = Path(ROOT, "src/dashboard")
    files = [str(path.relative_to(folder)) for path in folder.rglob("*.*")]
    names = ["chart.min.js", *(name.replace("index.html", "") for name in files)]
    cluster = new_cluster(1, ["--client-memory", str(CLIENT_MEMORY)], secured=True)
    node = cluster.nodes[0]
    context = trusting(cluster.keys.ca_file)
    context.set_alpn_protocols(["h2"])
    with Client(node, context, window=0) as client:
        streams = []
        for name in names:
            streams.append(client.begin(fields_of("GET", f"/ui/{name}", *BROWSER_FIELDS)))
            client.sync()
        client.send(frame(SETTINGS, payload=struct.pack(">HI", INITIAL_WINDOW_SIZE, LARGEST)))
        for stream in streams:
            expect(client.wait(stream), 200)
    finish(node)


def test_a_connection_has_thousands_of_streams(new_cluster):
    [node] = new_cluster(1).nodes
    node.put("large", VALUE)
    with Client(node) as client:
        streams = [client.begin(fields_of("PUT", f"/v1/kv/k{i}"), b"%d" % i) for i in range(1000)]
        for stream in streams:
            expect(client.wait(stream), 201)
        streams = [client.begin(fields_of("GET", f"/v1/kv/k{i}")) for i in range(1000)]
        assert [bytes(client.wait(stream).body) for stream in streams] == [
            b"%d" % i for i in range(1000)
        ]
        streams = [client.begin(fields_of("GET", "/v1/kv/large")) for _ in range(40)]
        assert all(client.wait(stream).body == VALUE for stream in streams)

        heads = [
            client.head(fields_of("GET", path))
            for path in ("/v1/kv/large", "/v1/kv/large", "/v1/kv/k1")
        ]
        client.send(b"".join(data for _, data in heads))
        client.read_until(lambda: all(client.responses[stream].has_ended for stream, _ in heads))
        assert client.ended[-3] == heads[-1][0], "the small response waited for a large one"

        # A client that reads the acknowledgments may send any number of PING frames.
        for _ in range(10):
            count = client.pings_count + 3000
            client.send(frame(PING, payload=bytes(8)) * 3000)
            client.read_until(lambda: client.pings_count == count)

        heads = [client.head(fields_of("GET", "/v1/watch")) for _ in range(3000)]
        client.send(
            b"".join(data + frame(RST_STREAM, 0, stream, u32(CANCEL)) for stream, data in heads)
        )
        expect(client.request("GET", "/v1/kv/k1"), 200)

    # Once a connection has 4 MiB of unsent responses, further requests wait until the client reads.
    with Client(node, window=0) as client:
        streams = [client.begin(fields_of("GET", "/v1/kv/large")) for _ in range(4)]
        client.read_until(lambda: all(client.responses[stream].status for stream in streams))
        late = client.begin(fields_of("PUT", "/v1/kv/late"), b"1")
        client.sync()
        assert node.put("early", b"1").status == 201 and node.get("late").status == 404
        client.send(frame(SETTINGS, payload=struct.pack(">HI", INITIAL_WINDOW_SIZE, LARGEST)))
        expect(client.wait(late), 201)
    finish(node)


def test_a_stopping_node_ends_its_watches_and_accepts_no_new_stream(node):
    with Client(node) as client, Client(node) as idle, Client(node, window=0) as stalled:
        kept, canceled = (client.begin(fields_of("GET", "/v1/watch?prefix=w")) for _ in range(2))
        client.read_until(lambda: client.responses[kept].body and client.responses[canceled].body)
        client.send(frame(RST_STREAM, 0, canceled, u32(CANCEL)))
        expect(client.request("PUT", "/v1/kv/w1", b"x" * 500000), 201)
        client.read_until(lambda: len(client.responses[kept].body) > 500000)
        unread = stalled.begin(fields_of("GET", "/v1/kv/w1"))
        stalled.read_until(lambda: stalled.responses[unread].status)
        upload = client.begin(fields_of("PUT", "/v1/kv/upload"), b"1", is_complete=False)
        client.sync()
        idle.sync()

        node.process.send_signal(signal.SIGTERM)
        client.read_until(lambda: len(client.goaways) == 2)
        assert client.goaways == [(LARGEST, NO_ERROR), (upload, NO_ERROR)]
        late = client.begin(fields_of("PUT", "/v1/kv/late"), b"1")
        client.send(frame(DATA, END_STREAM, upload, b"2"))
        client.wait_closed()
        assert client.responses[late].status == 0
        assert client.responses[upload].status in (201, 503)
        assert client.responses[kept].has_ended and client.responses[kept].reset is None
        idle.wait_closed()
        assert idle.goaways[-1] == (0, NO_ERROR), idle.goaways
        assert node.wait() == 0 and "event=stopped" in node.log_text()

    node.start()
    node.cluster.wait_ready()
    assert node.get("late").status == 404
    assert (node.get("upload").body == b"12") == (client.responses[upload].status == 201)


# ---- malformed requests and floods of frames ----


def test_malformed_requests_are_refused_on_a_connection_that_stays_usable(node):
    good = fields_of("PUT", "/v1/kv/bad")
    method, scheme, path, authority = good
    heads = [
        good[1:],
        [method, path, authority],
        [method, scheme, authority],
        good[:3],
        [],
        [*good, method],
        [*good, path],
        [*good, authority],
        [*good, (":status", "200")],
        [method, scheme, ("a", "b"), path, authority],
        *(
            [method, scheme, (":path", text), authority]
            for text in ("", "v1", "/v1/kv/b ad", "/v1/kv/bad\r\n")
        ),
        [(":method", "P UT"), *good[1:]],
        [*good[:3], (":authority", "a\r\nb")],
        [*good, ("host", "other")],
        [*good, ("content-length", "1"), ("content-length", "1")],
        [*good, *[("a", "b")] * 500],
        *(
            [*good, field]
            for field in (
                ("Upper", "1"),
                ("", "1"),
                ("a b", "1"),
                ("a:", "1"),
                ("a", "1\r\nb: 2"),
                ("a", "\n"),
                ("a", "\0"),
                ("connection", "close"),
                ("keep-alive", "1"),
                ("transfer-encoding", "chunked"),
                ("upgrade", "h2c"),
                ("te", "gzip"),
                ("content-length", "0"),
                ("content-length", "2"),
                ("content-length", "-1"),
                ("content-length", ""),
                ("a", "b" * 17000),
            )
        ),
    ]
    with Client(node) as client:
        for fields in heads:
            response = client.wait(client.begin(fields, b"1"))
            assert response.status == 400 and b"not_executed" in response.body, fields
        expect(client.wait(client.begin([*good, ("content-length", "1")])), 400)

        early = client.responses[
            client.begin([*good, ("content-length", str(1 << 40))], is_complete=False)
        ]
        client.read_until(lambda: early.reset is not None)
        assert (early.status, early.reset) == (413, NO_ERROR), early
        assert WINDOW_UPDATE in early.frames, "a client that ignores the reset could not finish"
        stream = client.begin(fields_of("GET", "/v1/status"), bytes(100000), is_complete=False)
        expect(client.wait(stream), 413)

        stream = client.begin(good, b"1", is_complete=False)
        client.send(frame(HEADERS, END_HEADERS, stream, client.encoder.encode([("trailer", "1")])))
        assert client.wait(stream).reset == PROTOCOL_ERROR
        expect(client.request("GET", "/v1/kv/bad"), 404)

    with Client(node, preface=b"PRI / HTTP/1.1\r\nHost: a\r\n\r\n") as client:
        client.wait_closed()
    finish(node)


def reset_streams():
    block = hpack.Encoder().encode(
        [hpack.NeverIndexedHeaderTuple(*field) for field in fields_of("GET", "/v1/kv/other")]
    )
    for first in range(1, LARGEST, 2000):
        yield b"".join(
            frame(HEADERS, END_STREAM | END_HEADERS, stream, block)
            + frame(RST_STREAM, 0, stream, u32(CANCEL))
            for stream in range(first, first + 2000, 2)
        )


def open_streams():
    for first in range(1, LARGEST, 2000):
        yield b"".join(
            frame(HEADERS, END_HEADERS, stream, b"\x82") for stream in range(first, first + 2000, 2)
        )


def endless(data, first=b""):
    return itertools.chain([first], itertools.repeat(data * 1000))


def empty_frames():
    upload = frame(HEADERS, END_HEADERS, 1, hpack.Encoder().encode(fields_of("PUT", "/v1/kv/a")))
    return endless(frame(DATA, 0, 1), upload)


def continuations(payload):
    return endless(frame(CONTINUATION, 0, 1, payload), frame(HEADERS, 0, 1, b"\x82"))


# Each function returns the batches of frames that a client sends.
FLOODS = {
    "resets": reset_streams,
    "streams": open_streams,
    "pings": lambda: endless(frame(PING, payload=bytes(8))),
    "settings": lambda: endless(frame(SETTINGS)),
    "empty_frames": empty_frames,
    "empty_continuations": lambda: continuations(b""),
    "endless_fields": lambda: continuations(b"\0\1a\1b" * 100),
}


@pytest.fixture(scope="module")
def flooded():
    """A node that all floods share, and its memory before the first of them."""
    with single() as cluster:
        node = cluster.nodes[0]
        node.put("other", b"1")
        yield node, node.rss_anon()
        finish(node)


@pytest.mark.parametrize("name", FLOODS)
def test_a_flood_ends_only_its_own_connection(flooded, name):
    node, memory_before = flooded
    aborted_before, sent_bytes = node.metrics()[ABORTED], 0
    with Client(node) as client:
        for i, data in enumerate(FLOODS[name]()):
            sent_bytes += len(data)
            assert sent_bytes < 512 * MIB, "the connection is still open"
            if not client.send(data) or node.metrics()[ABORTED] > aborted_before:
                break
            if i % 16 == 1:
                check_served(node)
    check_served(node)
    check_growth(node, memory_before, name)


# ---- clients that stall ----


def gets(key, count):
    return lambda client: client.send(
        b"".join(client.head(fields_of("GET", f"/v1/kv/{key}"))[1] for _ in range(count))
    )


def incomplete_bodies(client):
    for _ in range(200):
        client.begin(fields_of("PUT", "/v1/kv/incomplete"), bytes(60000), is_complete=False)
        if client.next_id % 64 == 1 and not client.is_closed:
            # Wait until the node has reopened the connection's flow-control window.
            client.sync()


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "window, attack",
    [
        pytest.param(0, gets("small", 2000), id="zero_windows"),
        pytest.param(LARGEST, gets("large", 100), id="unread_sockets"),
        pytest.param(LARGEST, incomplete_bodies, id="incomplete_bodies"),
    ],
)
def test_stalled_clients_give_way_to_others(node, window, attack):
    """Clients that request many times --client-memory get errors, and are disconnected when a
    well-behaved client needs the memory."""
    for key, value in (("large", VALUE), ("small", VALUE[:8000]), ("other", b"1")):
        node.put(key, value)
    before = node.rss_anon()

    clients = [Client(node, window=window) for _ in range(8)]
    for client in clients:
        attack(client)
        check_served(node)
        assert node.metrics()[HELD] <= CLIENT_MEMORY + 4 * MIB
    wait_for(
        lambda: node.metrics()[HELD] > CLIENT_MEMORY - MIB or node.metrics()[ABORTED] > 0,
        20,
        "the memory to be used up",
        node,
    )
    check_growth(node, before, "stalled clients")

    with Client(node) as honest:
        wait_for(
            lambda: honest.request("GET", "/v1/kv/large").body == VALUE,
            20,
            "a large response",
            node,
        )
    assert node.metrics()[ABORTED] > 0
    for client in clients:
        client.sock.close()
    finish(node)
