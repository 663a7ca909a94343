"""HTTP connections and their pool. No other module uses aiohttp."""

import asyncio
import contextlib
import math
import select
import socket
import ssl
import sys
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any, NamedTuple

import aiohttp
import aiohttp.abc
import yarl

from ._credentials import Credentials
from ._endpoints import Endpoint
from ._errors import OutcomeUnknown, TrilithError, Unavailable
from ._native import original

if sys.platform == "linux":
    import fcntl
    import termios

BODY_BYTES_MAX = 256 << 20  # the limit of a response, and of one line of a stream
_KEEPALIVE_SECONDS = 60  # less than the time after which a node closes an idle connection
_PART_BYTES = 64 << 10  # A larger body is sent in parts, each of which counts as progress.
_WATCHED_BYTES = 8 << 10  # A larger body may need more than a moment to leave the kernel.
_WATCH_SECONDS = 0.25  # the interval at which such a body is checked
_SLOW_BYTES_PER_SECOND = 64 << 10  # the assumed speed of an upload that cannot be observed
_FAILURES = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError)


class Response(NamedTuple):
    status: int
    headers: Mapping[str, str]
    body: bytes  # for a stream, the first line
    connection: "Connection"


class _Resolver(aiohttp.abc.AbstractResolver):
    """Directs a connection to one address of its host. The certificate is still checked against the
    host."""

    def __init__(self, ip: str | None) -> None:
        self._ip = ip

    async def resolve(self, host: str, port: int = 0, family: int = socket.AF_UNSPEC) -> list[Any]:
        return [
            {
                "hostname": host.rstrip("."),  # The names in certificates have no final dot.
                "host": self._ip or host,
                "port": port,
                "family": family,
                "proto": 0,
                "flags": 0,
            }
        ]

    async def close(self) -> None:
        pass


class _Connector(aiohttp.TCPConnector):
    """A connector that never replaces its socket. Otherwise aiohttp would reconnect and resend
    requests unnoticed, which would hide an unknown outcome, and bypass the check of a leader's
    cluster id."""

    socket: asyncio.Transport | None = None
    has_sent = False

    async def connect(self, *args: Any, **kwargs: Any) -> aiohttp.connector.Connection:
        if self.has_sent:
            raise ConnectionResetError("the connection was closed before the response")
        connection = await super().connect(*args, **kwargs)
        if self.socket not in (None, connection.transport):
            connection.close()
            raise ConnectionResetError("the connection was closed")
        self.socket, self.has_sent = connection.transport, True
        return connection


class Connection:
    """One socket, which is opened by the first request, and carries one request at a time."""

    def __init__(self, endpoint: Endpoint, credentials: Credentials) -> None:
        self.endpoint, self.origin = endpoint, endpoint.origin
        self._credentials, self._tls = credentials, credentials.tls
        if self._tls is not None:
            # gevent replaces the class with a subclass, possibly after the context was created.
            # aiohttp would then ignore the context, and verify no certificate.
            self._tls.__class__ = ssl.SSLContext
        self.is_verified = False  # true if the node is known to be in the endpoints' cluster
        headers = {"Accept-Encoding": "identity", "Trilith-Tie-Positions": "true"}
        self._connector = _Connector(
            ssl=self._tls or True,
            keepalive_timeout=_KEEPALIVE_SECONDS,
            resolver=_Resolver(endpoint.ip),
            use_dns_cache=False,
        )
        self._session = aiohttp.ClientSession(
            connector=self._connector,
            headers=headers,
            skip_auto_headers=("Accept", "Content-Type", "User-Agent"),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(),
            auto_decompress=False,
        )
        self._response: aiohttp.ClientResponse | None = None
        self._received = bytearray()
        self._timeout: asyncio.Timeout | None = None  # the timeout of the request in progress
        self._deadline = self._silence = math.inf  # the limits of that request, on the loop's clock
        self._is_uploading = False  # true while parts of a request's body are unsent
        self._upload_check: asyncio.TimerHandle | None = None

    @property
    def is_reusable(self) -> bool:
        """True if the idle connection is open, and has the current TLS settings."""
        transport = self._connector.socket
        if transport is None or transport.is_closing() or self._tls is not self._credentials.tls:
            return False
        if (raw := transport.get_extra_info("socket")) is None or raw.fileno() < 0:
            return False
        if sys.platform == "win32":
            return True
        # The event loop may not have run since the other side closed the connection.
        poll = original(select, "poll")()
        poll.register(raw, select.POLLIN)
        return not poll.poll(0)

    @property
    def is_finished(self) -> bool:
        """True if the last response has announced the end of the connection, or has come before the
        end of its request."""
        return self._is_uploading or (
            self._response is not None
            and "close" in self._response.headers.get("Connection", "").lower()
        )

    async def request(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes | None,
        seconds: float,
        is_stream: bool = False,
        silence: float = math.inf,
    ) -> Response:
        """Sends a request once, and waits for `seconds`, or until no data has moved for `silence`.
        Without a response it raises Unavailable if nothing was sent, or OutcomeUnknown."""
        self._connector.has_sent = False
        if token := self._credentials.token:
            headers = {**headers, "Authorization": f"Bearer {token}"}
        data: bytes | AsyncIterator[bytes] | None = body
        if body and len(body) > _PART_BYTES:
            headers, data = {**headers, "Content-Length": str(len(body))}, self._parts_of(body)
            self._is_uploading = True
        self._deadline, self._silence = asyncio.get_running_loop().time() + seconds, silence
        if body and len(body) > _WATCHED_BYTES:
            self._watch_upload(len(body), None)
        try:
            async with asyncio.timeout(min(seconds, silence)) as self._timeout:
                # An encoded URL is not normalized, so keys such as `a/../b` stay as they are.
                self._response = response = await self._session.request(
                    method,
                    yarl.URL(self.origin + target, encoded=True),
                    headers=headers,
                    data=data,
                    allow_redirects=False,
                )
                body = await (
                    self._read_line() if is_stream and response.status == 200 else self._read_all()
                )
                return Response(response.status, response.headers, body, self)
        except _FAILURES as failure:
            error = self._error_of(failure)
        finally:
            self._timeout = None
            if self._upload_check is not None:
                self._upload_check.cancel()
        raise error  # The exceptions of aiohttp may contain the token, so they are not chained.

    async def next_line(self, seconds: float) -> bytes | None:
        """Returns the next line of a stream, or None if the stream has ended or has been silent for
        this time."""
        with contextlib.suppress(*_FAILURES):
            return await self._read_line(seconds)
        return None

    def _record_progress(self) -> None:
        """Restarts the time for which the request in progress may be silent."""
        if self._timeout is not None and not self._timeout.expired():
            end = asyncio.get_running_loop().time() + self._silence
            self._timeout.reschedule(min(end, self._deadline))

    def _watch_upload(self, estimate: int, previous: int | None) -> None:
        """Records progress while the body leaves the kernel's buffer, which accepts megabytes at
        once. `estimate` is what a slow link would have left to send."""
        count = None
        if self._connector.has_sent:
            count = self._queued_bytes(estimate)
            estimate = max(0, estimate - int(_SLOW_BYTES_PER_SECOND * _WATCH_SECONDS))
        if previous is not None and count != previous:
            self._record_progress()
        self._upload_check = asyncio.get_running_loop().call_later(
            _WATCH_SECONDS, self._watch_upload, estimate, count
        )

    def _queued_bytes(self, estimate: int) -> int:
        """Returns the number of bytes that the other side has not acknowledged yet, or the estimate
        if the system does not tell."""
        transport = self._connector.socket
        raw = transport.get_extra_info("socket") if transport else None
        if sys.platform == "linux" and raw is not None and raw.fileno() >= 0:
            with contextlib.suppress(OSError):
                return int.from_bytes(fcntl.ioctl(raw, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
        return estimate

    async def _parts_of(self, body: bytes) -> AsyncIterator[bytes]:
        for start in range(0, len(body), _PART_BYTES):
            self._record_progress()
            self._is_uploading = start + _PART_BYTES < len(body)
            yield body[start : start + _PART_BYTES]

    async def _receive(self) -> bool:
        assert self._response is not None
        if not self._response.content.is_eof():
            self._record_progress()
        data = await self._response.content.readany()
        self._received += data
        if len(self._received) > BODY_BYTES_MAX:
            raise ConnectionAbortedError(f"the response has more than {BODY_BYTES_MAX} bytes")
        return bool(data)

    def _take(self, count: int) -> bytes:
        data = bytes(self._received[:count])
        del self._received[:count]
        return data

    async def _read_all(self) -> bytes:
        while await self._receive():
            pass
        return self._take(len(self._received))

    async def _read_line(self, silence: float | None = None) -> bytes:
        searched = 0
        while (end := self._received.find(b"\n", searched)) < 0:
            searched = len(self._received)
            async with asyncio.timeout(silence):
                if not await self._receive():
                    raise ConnectionResetError("the stream has ended")
        return self._take(end + 1)

    def _error_of(self, failure: BaseException) -> TrilithError:
        kind = OutcomeUnknown if self._connector.has_sent else Unavailable
        if isinstance(failure, TimeoutError):
            return kind("no_response", f"{self.origin} has not responded in time")
        code = "tls_failed" if isinstance(failure, ssl.SSLError) else "connection_failed"
        reason = (
            failure
            if isinstance(failure, OSError)
            else "the response is missing, incomplete or not HTTP"
        )
        return kind(code, f"{self.origin}: {reason}")

    async def close(self) -> None:
        self._deadline = 0
        self._record_progress()  # This also interrupts a request that has no socket yet.
        if self._connector.socket is not None:
            # An orderly end of TLS would wait for a silent node. Some versions of asyncio raise
            # AttributeError for a TLS socket that is closed already.
            with contextlib.suppress(AttributeError):
                self._connector.socket.abort()
        if self._response is not None:
            self._response.close()
        await self._session.close()
        # Tracebacks keep this object until a garbage collection, and a TLS socket has a buffer of
        # 256 KiB.
        self._connector.socket = None


class Pool:
    """All connections of a client."""

    def __init__(self, credentials: Credentials, on_loss: Callable[[], None]) -> None:
        self._credentials = credentials
        self._on_loss = on_loss  # the function to call when an idle connection has ended
        self._all: set[Connection] = set()
        self._idle: dict[Endpoint, list[Connection]] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def take(self, endpoint: Endpoint) -> Connection:
        """Returns a connection, which the caller must pass to release() or discard()."""
        if not (idle := self._idle.get(endpoint)) or not idle[-1].is_reusable:
            self._discard_lost()
        if idle:
            return idle.pop()
        connection = Connection(endpoint, self._credentials)
        self._all.add(connection)
        return connection

    def release(self, connection: Connection) -> None:
        if connection.is_finished:
            self.discard(connection)
        else:
            self._idle.setdefault(connection.endpoint, []).append(connection)

    def _discard_lost(self) -> None:
        for idle in self._idle.values():
            for connection in [connection for connection in idle if not connection.is_reusable]:
                idle.remove(connection)
                self.discard(connection)
                self._on_loss()
        self._idle = {endpoint: idle for endpoint, idle in self._idle.items() if idle}

    def discard(self, connection: Connection) -> None:
        if connection in self._all:
            self._all.remove(connection)
            task = asyncio.create_task(connection.close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    def discard_idle(self, endpoint: Endpoint) -> None:
        for connection in self._idle.pop(endpoint, ()):
            self.discard(connection)

    async def close(self) -> None:
        for connection in list(self._all):
            self.discard(connection)
        await asyncio.gather(*self._closing)
