"""Tests of HTTP and TLS in both interfaces, and of blocking calls that share a client or are
interrupted. The servers are threads that send prepared bytes.

TRILITH_TEST_SERVER_FILES names a CA, a certificate for 127.0.0.1 and ::1, and its key.
"""

import asyncio
import contextlib
import dataclasses
import itertools
import json
import math
import os
import pickle
import socket
import ssl
import sys
import threading
import time
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import trilith
from trilith import _transport
from trilith._http import connection, parser

CA, CERTIFICATE, KEY = os.environ["TRILITH_TEST_SERVER_FILES"].split(os.pathsep)
PATIENCE = 60
HEAD = b'HTTP/1.1 200 OK\r\nETag: "7"\r\n'
CHUNKED = HEAD + b"Transfer-Encoding: chunked\r\n\r\n"
BODY = b'{"revision":7}'
OK = HEAD + b"Content-Length: 14\r\n\r\n" + BODY
REFUSAL = b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n"


class Peer:
    """The server's end of a connection, with the head and the body of its latest request."""

    def __init__(self, raw):
        self.socket, self.head, self.body = raw, b"", b""

    def read_request(self, file):
        self.head = b"".join(itertools.takewhile(b"\r\n".__ne__, file))
        length = self.head.partition(b"Content-Length: ")[2].partition(b"\r")[0]
        self.body = file.read(int(length or 0))
        return bool(self.head)

    def cut(self):
        self.socket.shutdown(socket.SHUT_RDWR)

    def end(self):
        """Closes the connection in an orderly way."""
        if isinstance(self.socket, ssl.SSLSocket):
            self.socket.unwrap()
        self.cut()


class Server:
    """Handles each request by the next script, and later ones by `default`. A script is a list of
    bytes to send and of functions to call with the Peer."""

    def __init__(self, scripts, default, host, is_secured):
        self.scripts, self.default, self.heads, self.peers = list(scripts), default, [], []
        self.requests = threading.Semaphore(0)
        self._context = None
        if is_secured:
            self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._context.load_cert_chain(CERTIFICATE, KEY)
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        self._listener = socket.create_server((host, 0), family=family, backlog=256)
        port = self._listener.getsockname()[1]
        self.address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with self._listener, contextlib.suppress(OSError):
            while True:
                raw, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[raw], daemon=True).start()

    def _serve(self, raw):
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            stack.enter_context(raw).setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._context:
                raw = stack.enter_context(self._context.wrap_socket(raw, server_side=True))
            self.peers.append(peer := Peer(raw))
            file = stack.enter_context(raw.makefile("rb"))
            while peer.read_request(file):
                self.heads.append(peer.head.decode())
                self.requests.release()
                for step in self.scripts.pop(0) if self.scripts else self.default:
                    step(peer) if callable(step) else raw.sendall(step)

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)


class Base(unittest.TestCase):
    is_secured = False

    def setUp(self):
        self.enterContext(mock.patch.dict("os.environ", clear=True))
        self.enterContext(mock.patch.object(_transport, "ATTEMPT_SECONDS", PATIENCE))

    def serve(self, *scripts, default=(REFUSAL,), host="127.0.0.1", **options):
        """Starts `self.server`, and returns a client of it."""
        self.server = Server(scripts, default, host, self.is_secured)
        self.addCleanup(self.server.close)
        options = {"timeout": PATIENCE, "ca": CA if self.is_secured else None} | options
        scheme = "https" if self.is_secured else "http"
        return self.connect(f"{scheme}://{self.server.address}", **options)

    def connect(self, endpoint, **options):
        return self.enterContext(trilith.connect(endpoint, **options))


class Http(Base):
    def check_refused(self, *script):
        """Checks that the client gives the response up, and repeats the write elsewhere."""
        with self.assertRaises(trilith.OutcomeUnknown):
            self.serve(script).put("k", "v")
        self.assertEqual((len(self.server.heads), len(self.server.peers)), (2, 2))

    def test_a_body_may_come_in_chunks_after_an_interim_response(self):
        interim = b'HTTP/1.1 103 Early Hints\r\nTrilith-TTL: 5\r\nETag: "1"\r\n\r\n'
        response = interim + CHUNKED + b'2;x=y\r\nab\r\n1\r\nc\r\n0\r\nETag: "9"\r\n\r\n'
        db = self.serve([response], [bytes([byte]) for byte in response])
        for _ in range(2):
            self.assertEqual(db.get_item("k"), trilith.Item(b"k", b"abc", 7))
        self.assertEqual(len(self.server.peers), 1)

    def test_a_body_may_end_with_the_connection(self):
        db = self.serve([HEAD + b"\r\nab", b"c", Peer.end], [OK])
        self.assertEqual([db.get("k"), db.get("k")], [b"abc", BODY])

    def test_the_case_of_names_is_ignored(self):
        db = self.serve([b'HTTP/1.1 200 OK\r\netag: "7" \r\nCONTENT-LENGTH: 1\r\n\r\nv'])
        self.assertEqual(db.get_item("k"), trilith.Item(b"k", b"v", 7))

    def test_a_truncated_response_is_no_result(self):
        unfinished = CHUNKED + b"e\r\n" + BODY + b"\r\n"
        for start in (b"", HEAD, OK[:-1], OK.replace(b"14", b"15"), unfinished):
            for ending in (Peer.cut, Peer.end):
                with self.subTest(start=start, ending=ending.__name__):
                    self.check_refused(start, ending)

    def test_an_invalid_response_is_no_result(self):
        upgrade = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: x\r\n\r\n"
        for response in (b"SSH-2.0\r\n", CHUNKED + b"xyz\r\n", OK.replace(b"14", b"-1"), upgrade):
            with self.subTest(response):
                self.check_refused(response)

    def test_headers_are_bounded(self):
        for start, part in (
            (HEAD + b"Long: ", b"x"),
            (HEAD, b"Many: x\r\n"),
            (b"", b"HTTP/1.1 100 Continue\r\n\r\n"),
            (CHUNKED + b"1\r\nv\r\n0\r\n", b"Trailer: x\r\n"),
        ):
            with self.subTest(part):
                self.check_refused(start + part * (8 * parser.HEAD_BYTES_MAX // len(part)))

    def test_bytes_after_a_response_are_not_taken_for_the_next(self):
        for extra in (OK.replace(b":7", b":8"), b"junk"):
            db = self.serve([OK + extra], [OK])
            self.assertEqual([db.put("k", ""), db.put("k", ""), len(self.server.peers)], [7, 7, 2])

    def test_an_idle_connection_that_the_server_has_closed_leaves_the_outcome_known(self):
        db = self.serve([OK])
        db.put("k", "v")
        self.server.peers[0].cut()
        with self.assertRaises(trilith.TrilithError) as caught:
            db.put("k", "v")
        self.assertEqual(caught.exception.outcome, "not_executed")
        self.assertIn("Trilith-Sequence: 1\r\n", self.server.heads[1])

    def test_a_connection_is_not_reused_after_its_announced_end_or_a_long_pause(self):
        db = self.serve([OK.replace(HEAD, HEAD + b"Connection: close\r\n")], default=[OK])
        db.get("k"), db.get("k")
        with mock.patch.object(connection, "KEEPALIVE_SECONDS", 0):
            db.get("k")
        self.assertEqual(len(self.server.peers), 3)

    def test_no_argument_adds_a_header(self):
        text = "a HTTP/1.1\r\nAdded: 1\r\n\r\n"
        db = self.serve(default=[OK])
        db.put(text, text, lease=text)
        db.get(text, at=text)
        self.assertEqual(["\nAdded" in head for head in self.server.heads], [False, False])
        for character in "\r\n\0":
            self.assertRaises(ValueError, db.put, "k", "", content_type=f"a/b{character}Added: 1")
            self.assertRaises(ValueError, self.serve, token=f"a{character}Added:1")

    def test_an_address_may_be_ipv6(self):
        self.assertEqual(self.serve([OK], host="::1").get("k"), BODY)
        self.assertIn(f"\r\nHost: {self.server.address}\r\n", self.server.heads[0])

    def test_large_bodies_pass_in_both_directions(self):
        value = os.urandom(16 << 20)
        self.enterContext(mock.patch.object(_transport, "_REQUEST_BYTES_MAX", len(value)))
        db = self.serve([OK], [HEAD + b"Content-Length: %d\r\n\r\n" % len(value), value])
        db.put("k", value)
        self.assertTrue(self.server.peers[0].body == value == db.get("k"))

    def test_silence_ends_at_the_timeout(self):
        with self.assertRaisesRegex(trilith.Unavailable, "no_response"):
            self.serve(default=[HEAD], timeout=0.1).get("k")

    def test_a_timeout_may_be_infinite(self):
        self.assertEqual(self.serve([OK], timeout=math.inf).get("k"), BODY)


class Https(Http):
    is_secured = True

    def test_a_body_does_not_end_with_a_connection_that_is_cut(self):
        self.check_refused(HEAD + b"\r\n" + BODY, Peer.cut)

    def test_the_certificate_must_name_the_host_and_have_a_trusted_issuer(self):
        for options in ({"host": "127.0.0.2"}, {"ca": None}):
            with self.assertRaisesRegex(trilith.Unavailable, "tls_failed"):
                self.serve([OK], **options).put("k", "v")
            self.assertEqual(self.server.heads, [])


class Awaiting:
    """Gives the calls of a client for asyncio the form of blocking ones."""

    def __init__(self, runner, db):
        self._runner, self._db = runner, db

    def __getattr__(self, name):
        method = getattr(self._db, name)
        return lambda *args, **options: self._runner.run(method(*args, **options))


class WithAsyncio:
    def connect(self, endpoint, **options):
        db = Awaiting(self.enterContext(asyncio.Runner()), trilith.aio.connect(endpoint, **options))
        self.addCleanup(db.close)
        return db


class AsyncioHttp(WithAsyncio, Http):
    pass


class AsyncioHttps(WithAsyncio, Https):
    pass


class Threads(Base):
    def test_calls_need_no_other_thread(self):
        db = self.serve([OK], [OK])
        db.get("k")
        with mock.patch.object(db._thread._loop, "call_soon_threadsafe") as call_soon:
            self.assertEqual(db.put("k", "v"), 7)
        call_soon.assert_not_called()

    def test_a_call_works_inside_an_event_loop(self):
        async def get():
            return db.get("k")

        db = self.serve([OK])
        self.assertEqual(asyncio.run(get()), BODY)

    def test_threads_and_the_background_share_the_turns(self):
        self.enterContext(mock.patch.object(_transport, "CONCURRENCY_MAX", 2))
        gate = threading.Event()
        db = self.serve(default=[lambda _: gate.wait(PATIENCE), OK])
        with ThreadPoolExecutor(6) as pool:
            calls = [pool.submit(db.put, "k", "v") for _ in range(4)]
            calls += [pool.submit(lambda: db.lock("k", ttl=999, wait=0).fence) for _ in range(2)]
            while len(db._thread.client._transport._slots._waiting) < 4:
                time.sleep(0.001)
            self.assertLessEqual(len(self.server.heads), 2)
            gate.set()
        self.assertEqual([call.result() for call in calls], [7] * 6)

    def test_closing_makes_the_write_of_another_thread_unknown(self):
        db = self.serve([])
        with ThreadPoolExecutor() as pool:
            put = pool.submit(db.put, "k", "v")
            self.server.requests.acquire(timeout=PATIENCE)
            db.close()
        self.assertEqual((put.exception().code, put.exception().outcome), ("closed", "unknown"))

    def test_items_are_frozen_dataclasses(self):
        item = self.serve([OK]).get_item("k")
        self.assertEqual({pickle.loads(pickle.dumps(item))}, {trilith.Item(b"k", BODY, 7)})
        self.assertRaises(dataclasses.FrozenInstanceError, setattr, item, "key", b"")


def interrupt():
    raise KeyboardInterrupt


class Signals(Base):
    """A signal handler may run at the start of any function, and after any function in C."""

    def setUp(self):
        super().setUp()
        self.enterContext(warnings.catch_warnings())
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")

    @contextlib.contextmanager
    def handling(self, step, handler):
        """Calls the handler at this one of the block's steps, if the block has so many."""

        def count(frame, event, _):
            if event in ("call", "c_return") and "trilith" in frame.f_globals["__name__"]:
                if next(steps) == step:
                    self.was_handled = True
                    handler()

        steps, self.was_handled = itertools.count(), False
        sys.setprofile(count)
        try:
            yield
        finally:
            sys.setprofile(None)

    def steps(self):
        for step in itertools.count():
            yield step
            if not self.was_handled:
                self.assertGreater(step, 20)
                return

    def test_an_interrupted_write_leaves_the_client_usable(self):
        self.enterContext(mock.patch.object(_transport, "CONCURRENCY_MAX", 1))
        db = self.serve(default=[OK])
        for step in self.steps():
            self.assertEqual(db.put("k", "v"), 7)
            with contextlib.suppress(KeyboardInterrupt), self.handling(step, interrupt):
                db.put("k", "v")
                self.assertFalse(self.was_handled)
            self.assertFalse(db._thread.client._transport.is_busy, step)
            self.assertRaises(RuntimeError, db._thread.state_mutex.release)

    def test_a_handler_may_use_and_close_the_client(self):
        def handler():
            self.assertEqual((db.get("k"), db.lock("k", ttl=999, wait=0).fence), (BODY, 7))
            db.close()

        self.serve(default=[OK])
        for step in self.steps():
            with trilith.connect(self.server.address, timeout=PATIENCE) as db:
                db.get("k")
                try:
                    with self.handling(step, handler):
                        db.put("k", "v")
                except trilith.TrilithError as error:
                    self.assertEqual(error.code, "closed")

    def test_an_interrupted_watch_skips_nothing(self):
        def line(revision, *keys):
            events = [{"op": "put", "key": key, "revision": revision} for key in keys]
            return json.dumps({"position": str(revision), "events": events}).encode() + b"\n"

        def stream(peer):
            since = int(peer.head.partition(b"since=")[2].split()[0])
            peer.socket.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + line(since))
            is_open.wait(PATIENCE)
            peer.socket.sendall(b"".join(line(number, "k") for number in range(since + 1, 4)))

        is_open = threading.Event()
        db = self.serve(default=[stream])
        for step in self.steps():
            is_open.clear()
            with db.watch(since="0") as watch:
                is_open.set()
                with contextlib.suppress(KeyboardInterrupt), self.handling(step, interrupt):
                    next(watch)
                # An interruption just before the return drops the change that was to be returned.
                self.assertIn(position := watch.position, ("0", "1"))
                self.assertRaises(RuntimeError, db._thread.state_mutex.release)
                self.assertEqual(next(watch).revision, int(position) + 1)
