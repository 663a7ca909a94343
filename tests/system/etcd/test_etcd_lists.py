"""Tests Ranges whose response is streamed, and RangeStream: rows, memory, waits and failures."""

import contextlib
import http.client
import json
import random
import signal
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import wait_for
from lib.etcd_api import (
    EXHAUSTED,
    OUT_OF_RANGE,
    UNAUTHENTICATED,
    UNAVAILABLE,
    UNIMPLEMENTED,
    Gateway,
    Grpc,
    error_of,
    expect_error,
    message_of,
    prefix,
    put_all,
    to_json,
)
from lib.etcd_grpcio import Grpcio
from lib.http2 import HELD, METRICS_BYTES, WINDOW_UPDATE, fields_of, finish, frame, u32
from lib.memory import Cgroup
from lib.secured import MIB, TIMEOUT, add_token, connect, elections_of, head, read_to_end, stop

pytestmark = pytest.mark.needs("py:hpack")

OLD, NEW = b"o" * 20_000, b"n" * 20_000
PODS = prefix(b"pods/")
OK = error_of(0, "")
LITTLE_MEMORY = ["--client-memory", "32MiB"]
WAITING = "trilith_etcd_lists_waiting"


def create_pods(node, count, value=OLD, token=None):
    keys = [b"pods/%06d" % i for i in range(count)]
    with Grpc(node, token) as client:
        put_all(client, keys, value)
    return keys


def start(client, name="range", **options):
    return client.start(name, message_of(name, PODS | options))


def begin(client, name="range", **options):
    """Starts a list, and returns when its revision is fixed."""
    call = start(client, name, **options)
    client.read_until(lambda: call.response.headers)
    return call


def allow(call, count=1 << 30):
    call.client.send(frame(WINDOW_UPDATE, 0, call.number, u32(count)))
    return call


def merged(call):
    """Returns the response of a Range or a RangeStream, or its error."""
    parts = []
    while "code" not in (message := call.read()):
        parts.append(message.get("range_response", message))
    if message != OK:
        assert all(list(part) == ["kvs"] for part in parts)
        return message
    assert all(list(part) == ["kvs"] for part in parts[:-1])
    rows = [row for part in parts for row in part.get("kvs", [])]
    return parts[-1] | ({"kvs": rows} if rows else {})


def check_pods(response, keys, value=OLD):
    assert [row["key"] for row in response["kvs"]] == keys
    assert all(row["value"] == value for row in response["kvs"])
    assert response["count"] == len(keys) and "more" not in response


def drain(call, on_step=lambda: None):
    """Discards a successful response, and returns its size."""
    response, size = call.response, 0
    while not response.has_ended:
        call.client.read_until(lambda: len(response.body) > 10 * MIB or response.has_ended)
        size += len(response.body)
        response.body.clear()
        on_step()
    assert response.headers["grpc-status"] == "0", response
    return size


# ---- rows ----


@pytest.mark.tier(3)
@pytest.mark.needs("py:grpc")
def test_lists_under_churn_equal_the_gets_of_a_transaction(new_cluster, seed):
    """A transaction builds its response in memory, before the keys change."""
    [node] = new_cluster(1).nodes
    generator = random.Random(seed)
    keys = [b"pods/%04d" % i + b"k" * generator.choice((0, 4000)) for i in range(900)]
    with Grpc(node) as client, Grpc(node, window=0) as slow, Gateway(node) as gateway:

        def put(key):
            size = generator.choice((0, 100, 12_380, 16_360)) + generator.randrange(20)
            return client.must("put", key=key, value=generator.randbytes(size))

        revision = [put(key) for key in generator.sample(keys, len(keys))][-1]["header"]["revision"]
        put_all(client, [b"pods/0500a", b"pods/0500b", b"pods/z"], bytes(MIB - 1))
        for options in (
            {},
            {"limit": 700},
            {"limit": 700, "revision": revision, "key": keys[100]},
            {"keys_only": True, "sort_order": "ASCEND"},
            {"min_mod_revision": 200, "max_create_revision": 800, "limit": 400},
            {"limit": 3},
            {"count_only": True},
            {"key": b"pods/zz"},
        ):
            whole = client.must("txn", success=[{"request_range": PODS | options}])
            expected = whole["responses"][0]["response_range"] | {"header": whole["header"]}
            results = [gateway.must("range", **PODS | options)]
            calls = [begin(slow, **options)]
            if "min_mod_revision" not in options:
                calls.append(begin(slow, "range_stream", **options))
                with Grpcio(node) as library:  # It accepts only messages of up to 4 MiB.
                    stream = library.open("range_stream", PODS | options)
                    stream.half_close()
                    results.append(merged(stream))
            for _ in range(10):
                put(generator.choice(keys))
                put(generator.choice(keys) + b"+")
                client.must("delete", key=generator.choice(keys))
                for call in calls:
                    allow(call, generator.randrange(1, MIB // 2))
                slow.sync()
            results += [merged(allow(call)) for call in calls]
            assert all([result == expected for result in results]), options

        expect_error(client.call("range_stream", **PODS, sort_order="DESCEND"), UNIMPLEMENTED)
        expect_error(client.call("range_stream", **PODS, min_mod_revision=1), UNIMPLEMENTED)
    finish(node)


def test_the_gateway_streams_in_each_version_of_http(new_cluster):
    [node] = new_cluster(1).nodes
    keys, body = create_pods(node, 100), to_json(PODS)
    request = head("POST", "/v3/kv/range", f"Content-Length: {len(body)}", "Connection: keep-alive")
    with Grpc(node) as client, connect(node) as sock:
        expected = client.request("POST", "/v3/kv/range", body).body
        assert len(json.loads(expected)["kvs"]) == len(keys)
        # The second request is pipelined, and only the close can end its response.
        sock.sendall(request + body + request.replace(b"HTTP/1.1", b"HTTP/1.0") + body)
        received = read_to_end(sock)
        assert received.endswith(expected) and received.count(b"}\r\n0\r\n\r\n") == 1
    finish(node)


# ---- sizes ----


@pytest.mark.tier(3)
@pytest.mark.needs("cgroups")
def test_large_and_concurrent_lists_with_default_options(new_cluster):
    cluster = new_cluster(1, start=False)
    [node] = cluster.nodes
    with Cgroup("lists", 2048 * MIB) as cgroup, contextlib.ExitStack() as stack:
        node.wrapper = cgroup.wrapper
        cluster.wait_ready([node.start()])
        keys = create_pods(node, 7000)
        clients = [stack.enter_context(Grpc(node)) for _ in range(40)]
        check_pods(clients[0].must("range", **PODS), keys)

        calls = [begin(client, range_end=keys[1000]) for client in clients]
        assert node.metrics()[HELD] < 40 * 2 * MIB
        with ThreadPoolExecutor(4) as pool:
            assert min(pool.map(drain, calls)) > 1000 * len(OLD)
        stack.close()
        finish(node)


@pytest.mark.tier(3)
def test_a_range_of_a_gigabyte_causes_no_election(new_cluster):
    cluster = new_cluster(3)
    node = cluster.leader()
    keys = create_pods(node, 50_000)
    elections = elections_of(cluster.nodes)

    def check():
        assert node.metrics()[HELD] < 2 * MIB
        assert node.put(random.choice(keys).decode(), NEW).status == 200

    for name in ("range", "range_stream"):
        with Grpc(node) as client:
            began = time.monotonic()
            assert drain(start(client, name), check) > 10**9
            print(f"{name}: {time.monotonic() - began:.1f} s")
    assert elections_of(cluster.nodes) == elections
    stop(*cluster.nodes)


@pytest.mark.tier(3)
def test_a_range_beyond_the_largest_message_is_refused(new_cluster):
    [node] = new_cluster(1).nodes
    create_pods(node, 2048, bytes(MIB - 1))
    with Grpc(node) as client:
        expect_error(client.call("range", **PODS), EXHAUSTED, "2 GiB")
    stop(node)


# ---- memory ----


def test_lists_take_turns_if_their_batches_exceed_the_memory(new_cluster):
    [node] = new_cluster(1, LITTLE_MEMORY).nodes
    value = bytes(MIB - 1)
    keys = create_pods(node, 3, value)
    with Grpc(node) as client:
        calls = [start(client) for _ in range(40)]
        client.read_until(lambda: len(client.ended) == len(calls))
        for call in calls:
            check_pods(merged(call), keys, value)
    finish(node)


def test_a_large_value_does_not_wait_for_each_of_many_lists(new_cluster):
    """A response that took turns with each list would soon count as that of a slow client."""
    [node] = new_cluster(1).nodes
    create_pods(node, 500)
    assert node.put("large", bytes(MIB)).status == 201
    received = []

    def discard(sock):
        buffer = bytearray(MIB)
        with contextlib.suppress(OSError):
            while count := sock.recv_into(buffer):
                received.append(count)

    def listed_bytes_during_get():
        before = len(received)
        assert len(other.must("range", key=b"large")["kvs"][0]["value"]) == MIB
        return sum(received[before:])

    with ThreadPoolExecutor(8) as pool, contextlib.ExitStack() as stack, Grpc(node) as other:
        clients = [stack.enter_context(Grpc(node, window=0)) for _ in range(8)]
        for call in [begin(client) for client in clients for _ in range(20)]:
            allow(call)
        for client in clients:
            pool.submit(discard, client.sock)
            stack.callback(client.sock.shutdown, socket.SHUT_RDWR)
        wait_for(lambda: sum(received) > 100 * MIB, 30, "the lists", node)
        amounts = [listed_bytes_during_get() for _ in range(3)]
    assert min(amounts) < 30 * MIB, amounts


def test_unread_lists_starve_neither_small_requests_nor_other_lists(new_cluster):
    [node] = new_cluster(1, LITTLE_MEMORY).nodes
    keys = create_pods(node, 100)
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(Grpc(node))
        for _ in range(10):  # These use up the memory that every connection is assured of.
            client.watch(key=b"quiet")

        def add_unread_lists():
            slow = stack.enter_context(Grpc(node, window=1000))
            for _ in range(30):
                start(slow)
            slow.sync()
            return node.metrics()[WAITING] > 0

        wait_for(add_unread_lists, 30, "lists to wait", node)
        client.must("put", key=b"other", value=NEW * 20)
        check_pods(client.call_once("range", {"key": b"other"}), [b"other"], NEW * 20)
        check_pods(client.call_once("range", PODS), keys)
        assert node.metrics()["trilith_http_connections_aborted_total"] > 0
        wait_for(add_unread_lists, 30, "lists to wait again", node)
    wait_for(lambda: node.metrics()[WAITING] == 0, 20, "the waits to end with their clients", node)
    finish(node)


@pytest.mark.tier(3)
def test_clients_that_read_nothing_or_a_byte_a_second_lose_their_lists(new_cluster):
    [node] = new_cluster(1).nodes
    create_pods(node, 1000)
    with Grpc(node, window=0) as slow, Grpc(node) as blocked, Gateway(node) as gateway:
        stopped, dripping, _ = begin(slow), begin(slow), begin(blocked)
        sockets = [gateway.send("range", to_json(PODS)).sock for _ in range(2)]

        def is_freed():
            time.sleep(1)
            allow(dripping, 1)
            with contextlib.suppress(ConnectionResetError):
                sockets[0].recv(1)
            return node.metrics()[HELD] <= METRICS_BYTES

        wait_for(is_freed, 200, "the lists to be ended", node)
        assert slow.wait(stopped.number).reset and slow.wait(dripping.number).reset
    stop(node)


# ---- failures ----


@pytest.mark.tier(3)
@pytest.mark.parametrize("cause", ["compact", "history", "token"])
def test_an_interrupted_list_fails(new_cluster, cause):
    [node] = new_cluster(1, ["--history", "16MiB"], secured=True).nodes
    writer, reader = add_token(node, "writer", write=[""]), add_token(node, "reader", read=[""])
    keys = create_pods(node, 600, token=writer)
    with (
        Grpc(node, writer) as client,
        Grpc(node, reader, window=0) as slow,
        Gateway(node, reader) as gateway,
    ):
        revision = client.must("range", key=b"a")["header"]["revision"]
        ranges = [begin(slow), begin(slow, revision=revision)]
        stream = begin(slow, "range_stream")
        chunked = gateway.send("range", to_json(PODS)).getresponse()
        fields = fields_of("POST", "/v3/kv/range", ("authorization", reader))
        number = slow.begin(fields, to_json(PODS))
        slow.read_until(lambda: slow.responses[number].headers)

        code = OUT_OF_RANGE
        client.must("put", key=keys[-1], value=NEW)
        if cause == "compact":
            client.must("compact", revision=revision + 1)
        elif cause == "history":

            def is_lost():
                put_all(client, (b"other/%d" % i for i in range(500)), NEW)
                return "code" in client.call("range", key=keys[-1], revision=revision)

            wait_for(is_lost, 30, "the history to be cut", node)
        else:
            assert node.request("DELETE", "/v1/tokens/reader").status == 200
            code = UNAUTHENTICATED

        for call in ranges:
            slow.wait(allow(call).number)
            assert not call.has_message(), "a part of the list can be taken for the whole"
            expect_error(call.read(), UNAVAILABLE, "refused")
        expect_error(merged(allow(stream)), code)
        if cause != "token":  # The repeated call learns the cause.
            expect_error(client.call("range", **PODS, revision=revision), code)
        with pytest.raises(http.client.IncompleteRead):
            chunked.read()
        slow.send(frame(WINDOW_UPDATE, 0, number, u32(1 << 30)))
        assert slow.wait(number).reset
    finish(node)


def test_a_stopping_node_continues_a_list_and_does_not_wait_for_an_unread_one(new_cluster):
    [node] = new_cluster(1).nodes
    keys = create_pods(node, 70)
    with Grpc(node, window=0) as slow:
        call, _ = begin(slow), begin(slow)
        node.process.send_signal(signal.SIGTERM)
        slow.read_until(lambda: len(slow.goaways) == 2)
        check_pods(merged(allow(call)), keys)
        assert node.wait(TIMEOUT) == 0
