"""Tests against servers that send prepared responses, including the cases that all client libraries
share."""

import asyncio
import contextlib
import gc
import json
import os
import pathlib
import pickle
import socket
import struct
import tempfile
import traceback
import unittest
import weakref
from types import SimpleNamespace
from unittest import mock

import trilith
from trilith import (
    _data,
    _http,
    _leases,
    _locks,
    _renewals,
    _replicas,
    _routes,
    _runtime,
    _transact,
    _transport,
    _watches,
    aio,
    txn,
)
from trilith._endpoints import Endpoint
from trilith._io.loop import LoopIo

CASES = json.loads((pathlib.Path(__file__).parents[2] / "cases.json").read_bytes())
OK = CASES["responses"]["ok"]
SILENT = {"raw": b""}
TOKEN = "trl_secret"
PART_BYTES = 16 << 20  # more than the buffers of the kernel


def bytes_of(case):
    return case.encode() if isinstance(case, str) else bytes(case)


def token_of(letter):
    return letter and "trl_" + letter * 64


def success(**body):
    return {"status": 200, "body": body}


def refusal(code, status=410):
    error = {"code": code, "message": "test", "outcome": "not_executed"}
    return {"status": status, "body": {"error": error}}


def page(key, next=None, revision=5):
    response = success(items=[{"key": key, "revision": 1}], count=1, next=next)
    return {**response, "headers": {"Trilith-Revision": revision}}


def of_cluster(id, response):
    response = CASES["responses"][response] if isinstance(response, str) else response
    return {**response, "headers": {**response.get("headers", {}), "Trilith-Cluster": id}}


def line(position, *keys):
    return {
        "position": str(position),
        "events": [{"op": "put", "key": key, "revision": position} for key in keys],
    }


def stream(*lines, tail="", closes=False):
    text = "".join(json.dumps(members) + "\n" for members in lines) + tail
    return {"raw": b"HTTP/1.1 200 OK\r\n\r\n" + text.encode(), "closes": closes}


class Server:
    """Sends the responses in turn. Each is in the form of cases.json, a name from there, or a
    function for either."""

    def __init__(self, responses):
        self.responses, self.requests = list(responses), []
        self.has_request, self.has_disconnected = asyncio.Event(), asyncio.Event()

    async def serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(
            OSError, EOFError, asyncio.CancelledError
        ):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = dict(text.split(": ", 1) for text in lines)
                await reader.readexactly(int(headers.get("Content-Length", 0)))
                self.requests.append(
                    SimpleNamespace(target=first.split()[1], headers=headers, connection=writer)
                )
                self.has_request.set()
                if not self.respond(
                    writer, self.responses.pop(0) if self.responses else "bad_request"
                ):
                    break
        self.has_disconnected.set()

    @staticmethod
    def respond(writer, response):
        """Sends the response, and returns whether the connection stays open."""
        response = response() if callable(response) else response
        response = CASES["responses"][response] if isinstance(response, str) else response
        if "raw" in response:
            writer.write(response["raw"])
        elif response["status"]:
            body = (
                response["body"]
                if isinstance(response["body"], str)
                else json.dumps(response["body"])
            )
            headers = {"Content-Length": len(body), **response.get("headers", {})}
            head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            writer.write(f"HTTP/1.1 {response['status']} X\r\n{head}\r\n{body}".encode())
        return response.get("status") != 0 and not response.get("closes")

    async def wait_for_requests(self, count):
        while len(self.requests) < count:
            self.has_request.clear()
            await self.has_request.wait()

    def targets(self):
        return [request.target for request in self.requests]

    def header(self, name):
        return [request.headers.get(name, "") for request in self.requests]


class Base(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.enterContext(mock.patch.dict("os.environ", clear=True))
        # A busy machine must not cause additional attempts.
        for module, name in ((_transport, "ATTEMPT_SECONDS"), (_transport, "_LEADER_SECONDS")):
            self.patch(module, name, 100)

    def patch(self, module, name, value):
        self.enterContext(mock.patch.object(module, name, value))

    def skip_time(self, module, seconds):
        self.patch(module, "now", lambda: _runtime.now() + seconds)

    def stop_clock(self):
        """Makes `self.time` the time of requests and transactions. The timers of the event loop
        expire only in advance()."""
        self.time = self.loop_time = 0
        self.patch(asyncio.get_running_loop(), "time", lambda: self.loop_time)
        for module in (_transport, _transact):
            self.patch(module, "now", lambda: self.time)

    async def advance(self, seconds):
        """Lets the client handle what it has received, and then the passing of this time."""
        for step in (0, seconds):
            self.time += step
            self.loop_time += step
            for _ in range(20):
                await asyncio.sleep(0)

    async def behind_others(self, server, other, call, seconds):
        """Returns the result of a call that waits for this time behind 64 calls of `other`."""
        count = len(server.requests) + 64
        server.responses[:0] = [SILENT] * 64
        others = asyncio.gather(*(other() for _ in range(64)))
        await server.wait_for_requests(count)
        waiter = asyncio.ensure_future(call)
        await self.advance(0)
        self.time += seconds
        for request in server.requests[-64:]:
            server.respond(request.connection, "ok")
        await others
        return await waiter

    async def server(self, *responses, host="127.0.0.1", port=0):
        server = Server(responses)
        server.listener = await asyncio.start_server(server.serve, host, port)
        server.port = server.listener.sockets[0].getsockname()[1]
        server.address = f"{host}:{server.port}"
        self.addCleanup(server.listener.close)
        return server

    async def named_servers(self, *scripts):
        """Returns a server for each list of responses, and a name that resolves to the addresses in
        its `ips`."""
        servers, ips = [], [f"127.0.0.{i + 2}" for i in range(len(scripts))]
        for ip, responses in zip(ips, scripts):
            servers.append(
                await self.server(*responses, host=ip, port=servers[0].port if servers else 0)
            )
        name = SimpleNamespace(address=f"db.test:{servers[0].port}", ips=ips)
        self.patch(
            socket,
            "getaddrinfo",
            lambda host, port, *_, **__: [
                (socket.AF_INET, socket.SOCK_STREAM, 0, "", (ip, port)) for ip in name.ips
            ],
        )
        return servers, name

    def token_file(self):
        os.environ[
            "TRILITH_TOKEN_FILE"
        ] = f"{self.enterContext(tempfile.TemporaryDirectory())}/token"
        return pathlib.Path(os.environ["TRILITH_TOKEN_FILE"])

    def client(self, *servers, timeout=300, **options):
        db = aio.connect(
            [f"http://{server.address}" for server in servers], timeout=timeout, **options
        )
        self.addAsyncCleanup(db.close)
        return db


class SharedCases(Base):
    def test_tablets(self):
        for case in CASES["tablets"]:
            self.assertEqual(_routes.tablet_of(bytes_of(case["key"])), case["tablet"], case)

    def test_replicas(self):
        tablets = [{"leader": "a:1", "replicas": ["b:1", "a:1", None, "x/y:1", "c:1"]}]
        for case in CASES["replicas"]:
            replicas, gets = _replicas.Replicas(), {"a": [], "b": [], "c": []}
            for step in case["steps"]:
                replicas.learn(tablets)
                ms, *events = step.split()
                now = int(ms) / 1000
                for sign, name in events:
                    if sign == "+":
                        leader, follower = replicas.choose(1, now)
                        node = follower or leader
                        self.assertEqual(node.address, f"{name}:1", (case["name"], step))
                        node.begin_get()
                        gets[name].append((node, now))
                    else:
                        node, began = gets[name].pop(0)
                        node.end_get(sign == "-", began, now)

    def test_positions(self):
        for case in CASES["positions"]:
            self.assertEqual(
                _watches.has_reached(case["position"], case["goal"]), case["reached"], case
            )

    async def test_escapes(self):
        for case in CASES["escapes"]:
            server = await self.server("ok", success(deleted=0))
            db = self.client(server)
            await db.get(bytes_of(case["bytes"]))
            await db.delete_range(prefix=bytes_of(case["bytes"]))
            prefix = "/v1/kv/?key=" if case.get("in_query") else "/v1/kv/"
            self.assertEqual(
                server.targets(), [prefix + case["escaped"], f"/v1/kv?prefix={case['escaped']}"]
            )

    def test_json(self):
        for case in CASES["json"]:
            data = bytes_of(case["bytes"])
            self.assertEqual(txn.put(data, data).json, {"op": "put", **case["members"]})
            self.assertEqual(
                [_data.decode(name, case["members"]) for name in ("key", "value")], [data, data]
            )

    async def test_writes(self):
        for case in CASES["writes"]:
            server = await self.server("ok")
            await self.client(server).put("k", "v", **case["options"])
            self.assertEqual(server.targets(), ["/v1/kv/k" + case["query"]])
            headers = [": ".join(pair) for pair in server.requests[0].headers.items()]
            conditions = [header for header in headers if header.startswith("If-")]
            self.assertEqual("".join(conditions), case.get("header", ""))
            if "members" in case:
                self.assertEqual(
                    txn.put("k", "v", **case["options"]).json,
                    {"op": "put", "key": "k", "value": "v", **case["members"]},
                )

    def test_etags(self):
        for case in CASES["etags"]:
            self.assertEqual(
                _data.item_of_response(b"k", {b"etag": case["etag"].encode()}, b"").revision,
                int(case["revision"]),
            )

    def test_endpoints(self):
        for case in CASES["endpoints"]:
            with self.subTest(case), contextlib.nullcontext() if case[
                "urls"
            ] else self.assertRaises(ValueError):
                self.assertEqual(
                    ",".join(aio.connect(case["text"]).settings.endpoints), case["urls"]
                )

    async def test_addresses(self):
        for case in CASES["addresses"]:
            servers, name = await self.named_servers(*([response] for response in case["servers"]))
            await self.client(name).get("k")
            self.assertEqual(
                [server.header("Host") for server in servers], [[name.address]] * len(servers), case
            )

    async def test_tokens(self):
        path = self.token_file()
        for case in CASES["tokens"]:
            path.write_text(token_of("a"))
            server = await self.server(*case["responses"])
            db = self.client(server)
            with contextlib.suppress(trilith.AccessDenied):
                await db.get("k")
            path.write_text(token_of(case["file"]))
            await db.get("k")
            self.assertEqual(
                server.header("Authorization")[len(case["responses"]) - 1 :],
                [f"Bearer {token_of(case['token'])}"],
                case,
            )

    async def test_retries(self):
        for case in CASES["retries"]:
            server = await self.server(*case["responses"])
            db, result = self.client(server), "ok"
            try:
                await (db.put("k", "v") if case["call"] == "put" else db.get("k"))
            except trilith.TrilithError as error:
                result = error.outcome
            self.assertEqual(
                (result, len(server.requests)), (case["result"], len(case["responses"])), case
            )
            self.assertEqual(
                [bool(key) for key in set(server.header("Idempotency-Key"))],
                [case["call"] == "put"],
            )

    async def test_admissions(self):
        def respond_slowly():
            self.time += case["latency_ms"] / 1000
            return "ok"

        self.stop_clock()
        for case in CASES["admissions"]:
            server = await self.server(*[respond_slowly] * 40, "ok")
            db = self.client(server, timeout=case["timeout_ms"] / 1000)
            for _ in range(40):
                await db.put("k", "v")
            try:
                await self.behind_others(
                    server, lambda: db.get("k"), db.put("late", "v"), case["waited_ms"] / 1000
                )
            except trilith.Unavailable as error:
                self.assertEqual(error.code, "overloaded")
            self.assertEqual("/v1/kv/late" in server.targets(), case["begins"], case)

    async def test_slow_responses(self):
        self.stop_clock()
        for case in CASES["slow_responses"]:
            server, count = await self.server(SILENT), len(case["pauses_ms"])
            get = asyncio.create_task(
                self.client(server, timeout=case["timeout_ms"] / 1000).get("k")
            )
            await server.wait_for_requests(1)
            head = b'HTTP/1.1 200 OK\r\nETag: "7"\r\nContent-Length: %d\r\n\r\n' % count
            for index, ms in enumerate(case["pauses_ms"]):
                await self.advance(ms / 1000)
                self.assertFalse(server.has_disconnected.is_set(), case)
                server.requests[0].connection.write(b"v" if index else head + b"v")
            self.assertEqual(await get, b"v" * count)

    async def test_sessions(self):
        for case in CASES["sessions"]:
            server = await self.server(*case["responses"])
            db, letters = self.client(server), {}
            for _ in range(case["puts"]):
                with contextlib.suppress(trilith.TrilithError):
                    await db.put("k", "v")
            sent = [
                letters.setdefault(key, chr(ord("a") + len(letters))) + sequence
                for key, sequence in zip(
                    server.header("Idempotency-Key"), server.header("Trilith-Sequence")
                )
            ]
            self.assertEqual(sent, case["requests"], case)
            nonces = server.header("Trilith-Nonce")
            self.assertEqual([*map(nonces.index, nonces)], [*map(sent.index, sent)], case)


class PlainTokens(Base):
    def check_refused(self, endpoints="http://db.test", **options):
        with self.assertRaisesRegex(ValueError, "allow_plain_token.*TRILITH_ALLOW_PLAIN_TOKEN=yes"):
            aio.connect(endpoints, **options)

    def test_only_loopback_gets_a_token_without_tls(self):
        aio.connect("http://db.test")
        for host in ("192.0.2.1", "127.0.0.1.test", "localhost.test", "127.1", "[::ffff:7f00:1]"):
            self.check_refused(f"https://a.test,http://{host}", token=TOKEN)
        self.token_file().write_text(TOKEN)
        self.check_refused()
        aio.connect("http://127.9.0.1,http://LocalHost,http://[::1],http://[0:0::1],db.test:1")

    def test_the_option_overrides_the_variable(self):
        self.token_file().write_text(TOKEN)
        for os.environ["TRILITH_ALLOW_PLAIN_TOKEN"] in ("", "no", "false", "0"):
            self.check_refused()
            aio.connect("http://db.test", allow_plain_token=True)
        for os.environ["TRILITH_ALLOW_PLAIN_TOKEN"] in ("yes", "true", "1"):
            aio.connect("http://db.test")
            self.check_refused(allow_plain_token=False)
        os.environ["TRILITH_ALLOW_PLAIN_TOKEN"] = "maybe"
        self.assertRaisesRegex(ValueError, "must be yes", aio.connect)
        self.assertRaises(TypeError, aio.connect, allow_plain_token="no")


class Requests(Base):
    async def test_a_loss_on_a_reused_connection_is_unknown(self):
        db = self.client(await self.server("ok", "lost", "forbidden"))
        await db.get("k")
        with self.assertRaises(trilith.OutcomeUnknown):
            await db.put("k", "v")

    async def test_an_error_that_is_not_recorded_leaves_the_outcome_unknown(self):
        error = {"code": "no_route", "message": "test", "outcome": "not_executed"}
        with self.assertRaises(trilith.OutcomeUnknown):
            await self.client(
                await self.server("lost", {"status": 404, "body": {"error": error}})
            ).put("k", "v")

    async def test_a_refused_connection_is_not_executed(self):
        with self.assertRaises(trilith.Unavailable):
            await self.client(SimpleNamespace(address="127.0.0.1:1"), timeout=0.2).put("k", "v")

    async def test_a_refusal_is_reported_rather_than_a_later_breakdown(self):
        server = await self.server("no_leader", lambda: self.skip_time(_transport, 300) or "lost")
        with self.assertRaisesRegex(trilith.Unavailable, "no_leader"):
            await self.client(server).get("k")

    async def test_a_silent_node_is_abandoned(self):
        silent, healthy = await self.server(*[SILENT] * 20), await self.server(*["ok"] * 20)
        db = self.client(silent, healthy)
        with mock.patch.object(_transport, "ATTEMPT_SECONDS", 0.1):
            await db.put("k", "v")
        await db.put("later", "v")
        self.assertNotIn("/v1/kv/later", silent.targets())

    async def begin_upload(self):
        """Returns a put of three large parts, and the server's ends of the connection after the
        head of that request."""
        self.patch(_transport, "_REQUEST_BYTES_MAX", 3 * PART_BYTES)
        accepted = asyncio.Queue()
        listener = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), "127.0.0.1")
        self.addCleanup(listener.close)
        db = self.client(SimpleNamespace(address="%s:%d" % listener.sockets[0].getsockname()))
        put = asyncio.create_task(db.put("k", bytes(3 * PART_BYTES)))
        reader, writer = await accepted.get()
        self.addCleanup(writer.close)
        await reader.readuntil(b"\r\n\r\n")
        return put, reader, writer

    async def test_a_connection_ends_with_a_response_during_the_upload(self):
        put, _, writer = await self.begin_upload()
        with mock.patch.object(
            _http.Pool, "discard", autospec=True, side_effect=_http.Pool.discard
        ) as discard:
            Server.respond(writer, "bad_request")
            with self.assertRaisesRegex(trilith.TrilithError, "bad_request"):
                await put
        discard.assert_called_once()

    async def test_one_stall_does_not_make_the_waiting_calls_fail(self):
        self.stop_clock()
        server = await self.server("ok")
        db = self.client(server, timeout=10)
        await self.behind_others(server, lambda: db.put("k", "v"), db.put("late", "v"), 6)

    async def test_a_slow_upload_is_not_abandoned(self):
        self.stop_clock()
        put, reader, writer = await self.begin_upload()
        for _ in range(3):
            await self.advance(60)
            await reader.readexactly(PART_BYTES)
        Server.respond(writer, "ok")
        self.assertEqual(await put, 7)

    async def test_an_unavailable_node_gets_a_new_connection(self):
        server = await self.server("ok", "no_leader", "ok")
        db = self.client(server)
        await db.get("k")
        await db.get("k")
        first, second, third = (request.connection for request in server.requests)
        self.assertTrue(first is second is not third)

    async def test_no_retry_outlives_the_record(self):
        server = await self.server(
            "lost", lambda: self.skip_time(_transport, 30) or "no_leader", "ok"
        )
        with self.assertRaises(trilith.OutcomeUnknown):
            await self.client(server).put("k", "v")

    async def test_a_canceled_write_ends_its_session(self):
        server = await self.server("ok", lambda: write.cancel() and SILENT, "ok")
        db = self.client(server)
        await db.put("k", "v")
        await asyncio.wait([write := asyncio.create_task(db.put("k", "v"))])
        await db.put("k", "v")
        self.assertEqual(len(set(server.header("Idempotency-Key"))), 2)

    async def test_a_session_ends_with_its_idle_connection(self):
        server = await self.server("ok", "ok")
        db = self.client(server)
        await db.put("k", "v")
        # The event loop does not run before the next write.
        server.requests[0].connection.write_eof()
        await db.put("k", "v")
        self.assertEqual(server.header("Trilith-Sequence"), ["1", "1"])

    async def test_a_closed_connection_does_not_keep_its_socket(self):
        server = await self.server("ok")
        credentials = SimpleNamespace(tls=None, token=None)
        connection = _http.Connection(Endpoint(f"http://{server.address}"), credentials, LoopIo())
        await connection.request("GET", "/", {}, None, 300)
        transport = weakref.ref(connection._wire._transport)
        connection.close()
        await server.has_disconnected.wait()
        gc.collect()
        self.assertIsNone(transport())

    async def test_a_name_is_resolved_again_after_a_failure(self):
        self.enterContext(mock.patch("trilith._endpoints.LOOKUP_PAUSE_SECONDS", 0))
        _, name = await self.named_servers(["ok", *["no_leader"] * 200], ["ok"])
        db, later = self.client(name), name.ips.pop()
        await db.get("k")
        name.ips = [later]
        await db.get("k")

    async def test_a_token_that_stays_invalid_is_retried_only_for_a_while(self):
        self.enterContext(mock.patch("trilith._credentials.GRACE_SECONDS", 0.1))
        self.token_file().write_text(TOKEN)
        server = await self.server("ok", *["unauthenticated"] * 100)
        db = self.client(server)
        await db.get("k")
        for _ in range(2):
            server.requests.clear()
            with self.assertRaises(trilith.AccessDenied):
                await db.get("k")
        self.assertEqual(len(server.requests), 1)

    async def test_a_token_file_is_utf_8_with_or_without_a_mark(self):
        server = await self.server("ok")
        self.token_file().write_text(f"{TOKEN}\r\n", "utf-16")
        with self.assertRaisesRegex(ValueError, "iconv -f UTF-16"):
            self.client(server)
        self.token_file().write_text(f"{TOKEN}\r\n", "utf-8-sig")
        await self.client(server).get("k")

    async def test_concurrency_is_bounded(self):
        server = await self.server(*["ok"] * 200)
        db = self.client(server)
        await asyncio.gather(*(db.put("k", "v") for _ in range(200)))
        self.assertEqual(
            len({request.connection for request in server.requests}), _transport.CONCURRENCY_MAX
        )

    async def test_closing_makes_a_sent_write_unknown(self):
        server = await self.server(SILENT)
        db = self.client(server)
        write = asyncio.create_task(db.put("k", "v"))
        await server.has_request.wait()
        await db.close()
        with self.assertRaisesRegex(trilith.OutcomeUnknown, "closed"):
            await write

    async def test_hostile_responses_are_errors_without_the_token(self):
        self.patch(_http.parser, "BODY_BYTES_MAX", 200000)
        bodies = (
            TOKEN,
            "[]",
            "[" * 100000,
            '{"revision":null}',
            '{"revision":1e999}',
            '{"revision":1}' + " " * 200000,
        )
        for response in (
            {"raw": f"{TOKEN}\r\n\r\n".encode()},
            *({"status": 200, "body": body} for body in bodies),
        ):
            self.skip_time(_transport, 0)
            db = self.client(
                await self.server(lambda: self.skip_time(_transport, 300) or response), token=TOKEN
            )
            with self.assertRaises(trilith.OutcomeUnknown) as caught:
                await db.put("k", "v")
            self.assertNotIn(
                TOKEN, repr([db.settings, traceback.format_exception(caught.exception)])
            )

    async def test_errors_can_be_pickled(self):
        with self.assertRaises(trilith.ConditionFailed) as caught:
            await self.client(await self.server("condition_failed")).put("k", "v")
        self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).revision, 7)

    async def test_results_may_be_null(self):
        server = await self.server(success(succeeded=True, revision=3, results=None))
        self.assertEqual(
            await self.client(server).txn(then=[txn.incr("k")]), txn.Result(True, 3, None)
        )

    async def test_scans_and_counts_continue_after_an_empty_page(self):
        pages = (
            success(items=[], count=0, next="/w==", next_encoding="base64"),
            success(items=[{"key": "k", "revision": 1}], count=1, next=None),
        )
        server = await self.server(*pages, *pages)
        db = self.client(server)
        self.assertEqual(
            ([item.key async for item in db.scan(at="1")], await db.count()), ([b"k"], 1)
        )
        self.assertEqual(["after=%FF" in target for target in server.targets()], [False, True] * 2)


class Scans(Base):
    async def keys(self, db, **options):
        return b"".join([item.key async for item in db.scan(**options)])

    def positions(self, server):
        return [target.partition("at=")[2] for target in server.targets()]

    async def test_the_first_page_sets_the_position(self):
        server = await self.server(page("a", "a"), page("b", "b", 6), refusal("compacted"))
        with self.assertRaisesRegex(trilith.Compacted, "trilith backup.*independent_pages"):
            await self.keys(self.client(server))
        self.assertEqual(self.positions(server), ["", "5", "5"])
        self.assertEqual(server.header("Trilith-Keep-History"), ["true", "", ""])

    async def test_a_binary_page_of_the_wrong_size_is_refused(self):
        item = struct.pack("<4Q2HI", 7, 2, 30, 9, 1, 3, 2) + b"ka/b\xff\0"
        for after in b"", b"k":
            body = struct.pack("<2I", 2, len(after)) + item + item + after
            items = [trilith.Item(b"k", b"\xff\0", 7, "a/b", 30, "9")] * 2
            self.assertEqual(_data.decode_binary_page(body), (items, after or None))
            for wrong in *(body[:end] for end in range(len(body))), body + b"x":
                self.assertRaises(ValueError, _data.decode_binary_page, wrong)

    async def test_only_one_page_is_wasted_with_shards(self):
        at_checkpoint = success(position="1.2"), page("b", revision=0)
        server = await self.server(page("a", revision=0), *at_checkpoint * 2)
        db = self.client(server)
        self.assertEqual([await self.keys(db), await self.keys(db)], [b"b", b"b"])
        self.assertEqual(self.positions(server), ["", "", "1.2", "", "1.2"])

    async def test_local_and_independent_pages_have_no_position(self):
        for options in ({"local": True}, {"independent_pages": True}):
            server = await self.server(page("a", "a", 0), page("b"))
            self.assertEqual(await self.keys(self.client(server), **options), b"ab")
            self.assertEqual(
                self.positions(server) + server.header("Trilith-Keep-History"), [""] * 4
            )


class Clusters(Base):
    OLD, NEW = of_cluster("a", "ok"), of_cluster("b", "ok")
    REFUSAL = of_cluster("b", refusal("wrong_cluster"))

    async def test_an_unavailable_node_of_the_own_cluster_prevents_a_change(self):
        own = await self.server(self.OLD, *[of_cluster("a", "no_leader")] * 2, self.OLD)
        other = await self.server(self.REFUSAL, self.REFUSAL)
        db = self.client(own, other)
        for _ in range(2):
            await db.put("k", "v")
        self.assertEqual(other.header("Trilith-Intended-Cluster"), ["a", "a"])

    async def test_a_round_may_span_several_calls(self):
        def time_out():
            self.time += 300
            return "lost"

        self.stop_clock()
        first = await self.server(self.OLD, self.REFUSAL, self.NEW, self.NEW)
        db = self.client(first, await self.server(time_out), await self.server("lost", "lost"))
        await db.put("k", "v")
        for error in (trilith.Unavailable, trilith.ClusterChanged):
            with self.assertRaises(error):
                await db.get("k")
        await db.put("k", "v")
        self.assertEqual(first.header("Trilith-Intended-Cluster"), ["", "a", "b"])

    async def test_an_unknown_write_stays_unknown_and_is_not_repeated(self):
        server = await self.server(self.OLD, "lost", self.REFUSAL, self.NEW)
        db = self.client(server)
        await db.get("k")
        with self.assertRaisesRegex(trilith.OutcomeUnknown, "wrong_cluster"):
            await db.put("k", "v")
        with self.assertRaises(trilith.ClusterChanged):
            await db.get("k")
        await db.get("k")
        self.assertEqual(server.header("Trilith-Intended-Cluster"), ["", "a", "a", "b"])

    async def test_a_transaction_and_a_scan_do_not_continue_in_the_new_cluster(self):
        async def function(t):
            t.put("k", await t.get("k"))
            with self.assertRaises(trilith.ClusterChanged):
                await t.get("other")

        server = await self.server(
            of_cluster("a", page("a", "a")),
            success(tablets=[]),
            success(position="7"),
            self.OLD,
            self.REFUSAL,
        )
        db = self.client(server)
        await anext(scan := db.scan())
        for call in (db.transact(function), anext(scan)):
            with self.assertRaises(trilith.ClusterChanged):
                await call
        self.assertEqual(len(server.requests), 5)

    async def test_a_position_of_another_cluster_changes_nothing(self):
        db = self.client(await self.server(self.NEW, self.REFUSAL, self.NEW))
        lock = await db.lock("k", ttl=1000, wait=0)
        with self.assertRaises(trilith.ClusterChanged):
            await db.get("k", at="7@a")
        await db.get("k")
        self.assertFalse(lock.is_lost)


class Routing(Base):
    async def put_after_hops(self, leader, count, *responses, **options):
        """Lets an endpoint name the leader, waits for the probe, makes further puts, and returns
        the endpoint."""
        hop = {**OK, "headers": {"Trilith-Leader": leader.address}}
        endpoint = await self.server(*[hop] * (_routes.HOPS_MIN + 1), *responses)
        db = self.client(endpoint, **options)
        for _ in range(_routes.HOPS_MIN + 1):
            await db.put("k", "v")
        await asyncio.gather(*db._transport.tasks._running)
        for _ in range(count):
            await db.put("k", "v")
        return endpoint

    async def test_no_call_waits_for_a_silent_leader(self):
        leader = await self.server(SILENT)
        endpoint = await self.server(
            *[{**OK, "headers": {"Trilith-Data-Leader": leader.address}}] * 20
        )
        db = self.client(endpoint)
        db._transport.cluster.long_id = "a"
        for _ in range(20):
            await db.put("k", "v")
        await leader.wait_for_requests(1)
        self.assertEqual((leader.targets(), leader.has_disconnected.is_set()), (["/v1/tablets"], 0))

    async def test_a_local_read_stays_at_the_endpoint(self):
        response = {**OK, "headers": {"ETag": '"7"', "Trilith-Data-Leader": "a:1"}}
        db = self.client(await self.server(response))
        await db.get("k", local=True)
        self.assertEqual(db._transport.cluster.routes._leaders, {})

    async def test_each_connection_to_a_leader_is_verified(self):
        last = {**OK, "headers": {"Connection": "close"}}
        leader = await self.server(success(cluster_id="a"), "ok", last, success(cluster_id="b"))
        await self.put_after_hops(leader, 4, success(cluster_id="a"), "ok", "ok")
        self.assertEqual(leader.targets(), ["/v1/tablets", "/v1/kv/k", "/v1/kv/k", "/v1/tablets"])

    async def test_the_endpoint_gets_the_same_key_after_a_failure(self):
        for failure in ("lost", "unauthenticated", "no_leader"):
            leader = await self.server(success(cluster_id="a"), failure)
            endpoint = await self.put_after_hops(leader, 1, success(cluster_id="a"), "ok")
            self.assertEqual(
                leader.header("Idempotency-Key")[1], endpoint.header("Idempotency-Key")[-1]
            )

    async def test_no_routing_with_a_plain_token_or_when_disabled(self):
        for options in ({"token": TOKEN}, {"routing": False}):
            endpoint = await self.put_after_hops(await self.server(), 1, "ok", "ok", **options)
            self.assertEqual(set(endpoint.targets()), {"/v1/kv/k"})

    async def test_a_malformed_leader_is_ignored(self):
        for address in ("a:1@b:1", "a:99999", "a..b:1", "[:::]:1"):
            await self.put_after_hops(SimpleNamespace(address=address), 1, "ok")


class Followers(Base):
    async def get_beside_another(self, response):
        """Makes a get, to which the follower sends this response, while another get waits at the
        leader. Then makes a put. Returns the value and the targets at the leader."""
        self.patch(_replicas, "PATIENCE_SECONDS_MIN", 0.05 if response == SILENT else 100)
        leader = await self.server(SILENT, "ok", "ok")
        follower = await self.server(success(cluster_id="a"), response)
        db = self.client(leader)
        db._transport.cluster.long_id = "a"
        tablet = {"leader": leader.address, "replicas": [leader.address, follower.address]}
        db._transport.cluster.replicas.learn([tablet] * 24)
        self.assertFalse(db._transport.is_reachable(f"http://{follower.address}"))
        await asyncio.gather(*db._transport.tasks._running)
        other = asyncio.ensure_future(db.get("other"))
        await leader.wait_for_requests(1)
        value = await db.get("k")
        self.assertEqual(db._transport.cluster.routes._leaders, {})
        await db.put("k", "v")
        leader.respond(leader.requests[0].connection, "ok")
        await other
        return value, leader.targets()[1:]

    async def test_a_follower_serves_a_get_but_names_no_leader(self):
        response = {"status": 200, "body": "v", "headers": {"ETag": '"7"', "Trilith-Leader": "x:1"}}
        self.assertEqual(await self.get_beside_another(response), (b"v", ["/v1/kv/k"]))

    async def test_an_absent_key_is_final(self):
        response = refusal("not_found", 404)
        self.assertEqual(await self.get_beside_another(response), (None, ["/v1/kv/k"]))

    async def test_the_leader_serves_after_any_failure(self):
        for failure in ("lost", "no_leader", "unauthenticated", refusal("compacted"), SILENT):
            value, targets = await self.get_beside_another(failure)
            self.assertEqual((json.loads(value), targets), (OK["body"], ["/v1/kv/k"] * 2), failure)

    def test_only_overlapping_gets_request_the_replicas(self):
        replicas, count = _replicas.Replicas(), _replicas.OVERLAPS_MIN
        for _ in range(2 * count):
            self.assertFalse(replicas.begin_get(0))
            replicas.end_get()
        self.assertEqual([i for i in range(3 * count) if replicas.begin_get(0)], [count])
        self.assertTrue(replicas.begin_get(_replicas.REFRESH_SECONDS))

    def test_groups(self):
        for case in CASES["groups"]:
            replicas = _replicas.Replicas()
            replicas.learn(_replicas.tablets_of(case["body"]))
            nodes = replicas._of_tablets.get(case["tablet"], [])
            self.assertEqual([node.address for node in nodes], case["nodes"])

    def test_a_tablet_without_replicas_or_a_leader_has_no_followers(self):
        replicas = _replicas.Replicas()
        replicas.learn([{"leader": "a:1"}, {"leader": None, "replicas": ["a:1", "b:1"]}])
        replicas.choose(1, 0)[0].begin_get()
        self.assertEqual([replicas.choose(tablet, 0)[1] for tablet in (1, 2, 3)], [None] * 3)


class Watches(Base):
    COMPACTED = {"error": {"code": "compacted", "message": "test", "outcome": "not_executed"}}

    async def test_resumes_after_a_broken_line_an_error_and_silence(self):
        self.patch(_watches, "SILENCE_SECONDS", 0.05)
        server = await self.server(
            stream(line(1), line(2, "a", "b"), tail=json.dumps(line(3, "c")), closes=True),
            stream(line(2), line(3, "c"), CASES["responses"]["no_leader"]["body"]),
            stream(line(3), line(4)),
            stream(line(4), line(5, "d")),
        )
        watch = self.client(server).watch()
        self.assertEqual(
            [((await anext(watch)).key, watch.position) for _ in range(4)],
            [(b"a", "1"), (b"b", "2"), (b"c", "3"), (b"d", "5")],
        )
        self.assertEqual(
            [target.partition("since=")[2] for target in server.targets()], ["", "2", "3", "4"]
        )

    async def test_compacted_is_raised_after_all_endpoints(self):
        for response in ({"status": 410, "body": self.COMPACTED}, stream(line(1), self.COMPACTED)):
            servers = [await self.server(response) for _ in range(2)]
            with self.assertRaises(trilith.Compacted):
                await anext(self.client(*servers).watch(since="1"))
            self.assertEqual([len(server.requests) for server in servers], [1, 1])

    async def test_a_lost_watch_ends_the_sessions(self):
        server = await self.server(
            "ok", stream(line(1), closes=True), stream(line(1), line(2, "a")), "ok"
        )
        db = self.client(server)
        await db.put("k", "v")
        await anext(db.watch())
        await db.put("k", "v")
        self.assertEqual(server.header("Trilith-Sequence"), ["1", "", "", "1"])

    async def test_an_abandoned_watch_disconnects(self):
        server = await self.server(stream(line(1), line(2, "a")))
        async for _ in self.client(server).watch():
            break
        await asyncio.wait_for(server.has_disconnected.wait(), 60)

    async def test_a_mirror_reloads_after_compacted_and_fails_without_access(self):
        server = await self.server(
            stream(line(1), self.COMPACTED),
            page("old"),
            stream(line(9), closes=True),
            page("new"),
            "forbidden",
        )
        mirror, seen = await self.client(server).mirror(), []
        with self.assertRaises(trilith.AccessDenied):
            async for snapshot in mirror.snapshots():
                seen.extend(snapshot)
        self.assertEqual((seen, mirror.is_stale), ([b"old", b"new"], True))
        self.assertRegex(" ".join(server.targets()[-2:]), "at=9.*since=9")


class Mirrors(Base):
    """The key `a` is in tablet 22, and `stone` is in tablet 10."""

    @staticmethod
    def position(a, stone):
        return ".".join(str({22: a, 10: stone}.get(tablet, 1)) for tablet in range(1, 25))

    def line(self, a, stone, key=None):
        revision = a if key == "a" else stone
        events = [{"op": "put", "key": key, "value": str(revision), "revision": revision}]
        return {"position": self.position(a, stone), "events": events if key else []}

    def checkpoint(self, a, stone):
        return success(position=self.position(a, stone))

    async def test_exactly_the_changes_up_to_a_checkpoint_are_published(self):
        lines = (1, 1), (2, 1, "a"), (3, 1, "a"), (3, 2, "stone"), (3, 3, "stone")
        server = await self.server(
            stream(*(self.line(*each) for each in lines)),
            self.checkpoint(1, 1),
            page("a"),
            self.checkpoint(2, 2),
            self.checkpoint(3, 3),
        )
        snapshots = (await self.client(server).mirror()).snapshots()
        self.assertEqual(
            [await anext(snapshots) for _ in range(3)],
            [{b"a": b""}, {b"a": b"2", b"stone": b"2"}, {b"a": b"3", b"stone": b"3"}],
        )
        self.assertEqual(len(server.requests), 5)

    async def test_without_checkpoints_a_mirror_is_stale_and_reads_no_changes(self):
        def time_out():
            self.skip_time(_transport, 300)
            return "no_leader"

        lines = [self.line(1, 1), *(self.line(a, 1, "a") for a in range(2, 9))]
        server = await self.server(
            stream(*lines), self.checkpoint(1, 1), page("a"), time_out, SILENT
        )
        mirror = await self.client(server).mirror()
        await server.wait_for_requests(5)
        self.assertEqual((mirror.snapshot(), mirror.is_stale), ({b"a": b""}, True))
        self.assertEqual(mirror._feed.watch.position, self.position(2, 1))

    async def test_a_range_in_one_tablet_needs_no_checkpoint(self):
        server = await self.server(stream(self.line(1, 1), self.line(2, 1, "a")), page("a"))
        async for snapshot in (await self.client(server).mirror(prefix="{a}")).snapshots():
            if snapshot[b"a"]:
                break
        self.assertEqual(len(server.requests), 2)


class Transactions(Base):
    async def test_each_read_is_checked_after_the_loss_of_the_checkpoint(self):
        async def function(t):
            seen.append([await t.get("a"), await t.get("b")])

        def run(succeeded):
            return (
                success(position="7"),
                "ok",
                {"status": 410, "body": Watches.COMPACTED},
                "ok",
                success(succeeded=succeeded, revision=9, results=[]),
            )

        seen, server = [], await self.server(success(tablets=[]), *run(False), *run(True))
        await self.client(server).transact(function)
        self.assertEqual((len(seen), server.responses), (1, []))

    async def test_the_wait_of_a_read_for_its_turn_does_not_abort_the_run(self):
        async def function(t):
            await self.advance(150)
            for key in "ab":
                await self.behind_others(server, lambda: db.get("k"), t.get(key), 90)

        self.stop_clock()
        self.patch(_transact, "CHECK_SECONDS", 1000)
        server = await self.server(
            success(tablets=[{}]), "ok", "ok", success(succeeded=True, revision=9, results=[])
        )
        db = self.client(server)
        await db.transact(function)
        self.assertEqual(server.responses, [])

    async def check_timeout(self, groups_of_keys, wait_seconds, then_seconds):
        """Checks that a run times out after the concurrent reads of each group have waited."""

        async def read(t, keys):
            await asyncio.gather(*map(t.get, keys))

        async def function(t):
            for keys in groups_of_keys:
                await self.behind_others(server, lambda: db.get("k"), read(t, keys), wait_seconds)
            await self.advance(then_seconds)
            await t.get("a")

        self.patch(_replicas, "OVERLAPS_MIN", 10**6)  # The script has no list of the replicas.
        self.stop_clock()
        self.patch(_transact, "CHECK_SECONDS", 10_000)
        read_or_commit = OK | success(succeeded=True, revision=9, results=[])
        server = await self.server(success(tablets=[{}]), *[read_or_commit] * 20)
        db = self.client(server, timeout=300)
        with self.assertRaisesRegex(trilith.Conflict, "timeout"):
            await db.transact(function)

    async def test_concurrent_waits_extend_a_run_only_once(self):
        await self.check_timeout(["abcdefgh"], 90, 301)

    async def test_waits_extend_a_run_to_at_most_twice_the_timeout(self):
        await self.check_timeout("abcdefgh", 90, 0)


class Renewals(Base):
    async def test_a_renewal_that_has_waited_until_its_expiry_is_near_is_refused(self):
        def renew(deadline):
            request = _transport.Request("renewal", "POST", "/", lambda _: 0)
            return transport.renew(request, 1000, 0, deadline)

        self.stop_clock()
        server = await self.server("ok")
        transport = _transport.Transport(self.client(server).settings)
        self.addAsyncCleanup(transport.close)
        with self.assertRaisesRegex(trilith.Unavailable, "overloaded"):
            await self.behind_others(server, lambda: renew(1000), renew(91), 90)
        await renew(91)  # Without a wait, the renewal gets its chance.

    async def test_a_silent_node_gets_a_bounded_number(self):
        def respond():
            if server.requests[-1].target == "/v1/leases/8":
                return SILENT
            self.skip_time(_leases, 600)  # A late grant is renewed at once.
            return success(lease="8")

        server = await self.server(*[respond] * 400)
        db = self.client(server)
        leases = asyncio.gather(*(db.lease(1000) for _ in range(200)), return_exceptions=True)
        await server.wait_for_requests(200 + 64)
        await db.close()
        self.assertEqual({error.code for error in await leases}, {"closed"})
        self.assertEqual(server.targets().count("/v1/leases/8"), 64)

    async def test_the_earliest_deadline_is_next_and_other_tablets_do_not_wait(self):
        async def renew(tablet, deadline):
            async with renewals.turn(tablet, deadline):
                admitted.append(deadline)
                await response.wait()

        renewals, response, admitted = _renewals.Renewals(), asyncio.Event(), []
        first = [0] * _renewals.RENEWALS_MAX
        tasks = [asyncio.create_task(renew(1, deadline)) for deadline in (*first, 4, 1, 3, 2)]
        other = asyncio.create_task(renew(2, 9))
        await asyncio.sleep(0)
        self.assertEqual(admitted, [*first, 9])
        tasks.pop().cancel()
        response.set()
        await asyncio.gather(*tasks, other)
        self.assertEqual(admitted, [*first, 9, 1, 3, 4])


class Locks(Base):
    @staticmethod
    def holders(server):
        """Returns the ids in the requests with op=lock."""
        targets = [request.target for request in server.requests]
        return [text.split("holder=")[1][:32] for text in targets if "op=lock" in text]

    async def test_a_free_lock_takes_one_request_and_its_release_another(self):
        server = await self.server("created", "ok")
        async with self.client(server).lock("k", ttl=30) as lock:
            self.assertEqual(lock.fence, 7)
        self.assertEqual(
            [request.target for request in server.requests],
            [f"/v1/kv/k?op=lock&ttl=30&holder={lock._holder}&wait=10000ms", "/v1/kv/k?op=unlock"],
        )

    async def test_a_wait_keeps_its_id_and_replaces_it_when_it_gets_the_lock(self):
        def lose():
            self.skip_time(_transport, 300)
            return "lost"

        server = await self.server("lock_held", lose, "ok", success(revision=9))
        lock = await self.client(server).lock("k", ttl=1000)
        self.assertEqual((lock.fence, server.header("If-Match")[-1]), (9, '"7"'))
        first, *others = self.holders(server)
        self.assertEqual(others, [first, first])
        self.assertNotIn(first, server.header("Content-Type")[-1])

    async def test_a_copy_that_is_second_to_replace_the_id_waits_again(self):
        server = await self.server("ok", "condition_failed", "created")
        await self.client(server).lock("k", ttl=1000)
        self.assertEqual(len(set(self.holders(server))), 2)

    async def test_a_client_that_gives_up_leaves_the_queue(self):
        server = await self.server("lock_held", SILENT, "ok")
        with self.assertRaises(trilith.Conflict):
            await self.client(server).lock("k", wait=0.5)
        self.assertIn(f"op=unlock&holder={self.holders(server)[0]}", server.requests[-1].target)

    async def test_an_older_node_gets_a_put_and_a_delete(self):
        server = await self.server("bad_request", "created", "bad_request", success(deleted=True))
        async with self.client(server).lock("k", ttl=30):
            pass
        self.assertEqual(server.header("If-None-Match"), ["", "*", "", ""])
        self.assertEqual(server.requests[-1].target, "/v1/kv/k")

    async def test_a_put_whose_response_was_lost_is_recognized_only_by_its_holder(self):
        async def acquire(holder_of, seconds):
            def stored():
                headers = {**OK["headers"], "Content-Type": holder_of(lock)}
                return {**OK, "headers": headers, "body": "db1"}

            server = await self.server(
                "bad_request",
                lambda: self.skip_time(_transport, seconds) or "lost",
                "bad_request",
                "condition_failed",
                stored,
                "ok",
            )
            lock = self.client(server).lock("k", ttl=1000, value="db1")
            return await lock

        self.patch(_locks.Lock, "_wait_for_change", mock.AsyncMock(side_effect=EOFError))
        self.assertEqual((await acquire(lambda lock: lock._content_type, 300)).fence, 7)
        with self.assertRaises(EOFError):
            await acquire(lambda lock: "text/plain; holder=0123", 600)

    async def test_an_outage_ends_a_limited_wait(self):
        with self.assertRaises(trilith.Unavailable):
            await self.client(SimpleNamespace(address="127.0.0.1:1"), timeout=0.1).lock(
                "k", wait=0.3
            )

    async def test_the_ttl_counts_from_the_request(self):
        server = await self.server(lambda: self.skip_time(_leases, 300) or "created")
        lock = await self.client(server).lock("k", ttl=1000)
        self.assertFalse(lock.is_lost)
        self.skip_time(_leases, 1000)
        self.assertTrue(lock.is_lost)
        self.assertRaises(TypeError, bool, lock.held)

    async def test_a_lock_that_has_expired_before_its_response_is_acquired_again(self):
        server = await self.server(
            lambda: self.skip_time(_leases, 1000) or "ok", "condition_failed", success(revision=9)
        )
        self.assertEqual((await self.client(server).lock("k", ttl=1000, wait=0)).fence, 9)
        self.assertEqual(
            (server.header("If-Match")[1], server.header("Idempotency-Key")[1]), ('"7"', "")
        )

    async def test_silence_loses_a_lock(self):
        server = await self.server(*["ok"] * 20)
        lock = await self.client(server).lock("k", ttl=1, wait=0)
        server.responses = [SILENT] * 20
        self.assertTrue(await lock.wait_lost())
