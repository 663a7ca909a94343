"""Sends a request on a connection, and waits for the response while data moves."""

import contextlib
import math
import re
import ssl
import sys
from collections.abc import Mapping
from typing import NamedTuple

from .._credentials import Credentials
from .._endpoints import Endpoint
from .._errors import OutcomeUnknown, TrilithError, Unavailable
from .._io import Io, Wire
from .parser import Parser
from .tls import Tls

if sys.platform == "linux":
    import fcntl
    import termios

KEEPALIVE_SECONDS = 60  # less than the time after which a node closes an idle connection
_WATCHED_BYTES = 8 << 10  # A larger body may need more than a moment to leave the kernel.
_WATCH_SECONDS = 0.25  # the interval at which such a body is checked
_SLOW_BYTES_PER_SECOND = 64 << 10  # the assumed speed of an upload that cannot be observed
_WAIT_SECONDS_MAX = 3600.0  # A timeout may be infinite, which the system's calls do not accept.
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")


class Response(NamedTuple):
    status: int
    headers: Mapping[bytes, bytes]  # by names in lower case
    body: bytes  # for a stream, the first line
    connection: "Connection"


class Connection:
    """One socket, which is opened by the first request, and carries one request at a time."""

    def __init__(self, endpoint: Endpoint, credentials: Credentials, io: Io) -> None:
        self.endpoint, self.origin, self.io = endpoint, endpoint.origin, io
        self.is_verified = False  # true if the node is known to be in the endpoints' cluster
        self._credentials, self._context = credentials, credentials.tls
        self._wire = io.new_wire()
        self._tls: Tls | None = None
        self._channel: Wire | Tls | None = None  # the carrier of HTTP, once the connection is open
        self._parser = Parser()
        self._used_at = 0.0
        self._common_headers = (
            f"Host: {_authority_of(self.origin)}\r\n"
            "Accept-Encoding: identity\r\nTrilith-Tie-Positions: true\r\n"
        )

    @property
    def is_reusable(self) -> bool:
        """True if the idle connection is open, and has the current TLS settings."""
        return (
            self._context is self._credentials.tls
            and self.io.time() < self._used_at + KEEPALIVE_SECONDS
            and not (self._tls and self._tls.has_ended)
            and self._wire.is_quiet
        )

    @property
    def is_finished(self) -> bool:
        """True if the last response has announced the end of the connection, or has come before the
        end of its request."""
        parser = self._parser
        return not (parser.is_complete and parser.keeps_alive) or self._wire.unsent_bytes > 0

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
        message = self._message_of(method, target, headers, body or b"")
        parser, began, has_sent = self._parser, self.io.time(), False
        try:
            if self._channel is None:
                await self._open(began + min(seconds, silence, _WAIT_SECONDS_MAX))
            elif self.is_finished or self._wire.socket is None:
                raise ConnectionResetError("the connection was closed")
            assert self._channel is not None

            parser.begin()
            has_sent = True
            self._channel.write(message)
            upload_bytes = len(message) if len(message) > _WATCHED_BYTES else 0
            while not parser.is_complete:
                await self._receive(began + seconds, silence, 0 if parser.status else upload_bytes)
                if is_stream and parser.status == 200 and (line := parser.take_lines(True)):
                    return Response(200, parser.headers, line, self)

            if is_stream and parser.status == 200:
                raise ConnectionResetError("the stream has ended")
            return Response(parser.status, parser.headers, parser.take_body(), self)
        except OSError as failure:
            error = self._error_of(failure, has_sent)
        raise error  # The parser's exceptions may contain the token, so they are not chained.

    async def next_lines(self, silence: float) -> bytes:
        """Returns all lines of a stream that have arrived, but at least one. They are empty if the
        stream has ended, or has been silent for this time."""
        with contextlib.suppress(OSError):
            while not (lines := self._parser.take_lines(False)) and not self._parser.is_complete:
                await self._receive(math.inf, silence, 0)
            return lines
        return b""

    def close(self) -> None:
        """Aborts the connection, because an orderly end of TLS would wait for a silent node."""
        self._wire.abort()
        self._parser.close()

    def _message_of(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes
    ) -> bytes:
        """Returns the bytes of a request. The target is percent-encoded, and the token is checked
        when it is read."""
        head = f"{method} {target} HTTP/1.1\r\n{self._common_headers}"
        for name, value in headers.items():
            if not value.isprintable() and _CONTROL_CHARACTER.search(value):
                raise ValueError(f"the header {name} must not contain control characters")
            head += f"{name}: {value}\r\n"
        if token := self._credentials.token:
            head += f"Authorization: Bearer {token}\r\n"
        if method != "GET":
            head += f"Content-Length: {len(body)}\r\n"
        return f"{head}\r\n".encode("utf-8", "surrogateescape") + body

    async def _open(self, deadline: float) -> None:
        scheme, _, address = self.origin.partition("://")
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        if (seconds := deadline - self.io.time()) <= 0:
            raise TimeoutError
        await self._wire.connect(self.endpoint.ip or host, int(port), seconds)

        if scheme == "https":
            assert self._context is not None
            tls = Tls(self._wire, self._context, host.partition("%")[0])
            await tls.shake_hands(self.io, deadline)
            self._tls = tls
        if self._wire.socket is None:
            raise ConnectionResetError("the connection was closed")
        self._channel = self._tls or self._wire

    async def _receive(self, deadline: float, silence: float, upload_bytes: int) -> None:
        """Parses the next bytes. Raises TimeoutError at the deadline, or if nothing has moved for
        `silence` seconds in either direction."""
        assert self._channel is not None
        began = moved_at = time = self.io.time()
        left = self._bytes_left(upload_bytes, 0) if upload_bytes else 0
        while (seconds := min(deadline, moved_at + silence) - time) > 0:
            data = await self._channel.read(
                min(seconds, _WATCH_SECONDS if left else _WAIT_SECONDS_MAX)
            )
            time = self._used_at = self.io.time()
            if data is not None:
                return self._parser.feed(data)
            if left and left != (left := self._bytes_left(upload_bytes, time - began)):
                moved_at = time
        raise TimeoutError

    def _bytes_left(self, upload_bytes: int, seconds: float) -> int:
        """Returns the bytes of an upload that the other side has not acknowledged yet, including
        those in the kernel's buffer, which accepts megabytes at once. If the system does not tell,
        it assumes a slow link."""
        if sys.platform == "linux" and (raw := self._wire.socket):
            with contextlib.suppress(OSError):
                queued = fcntl.ioctl(raw.fileno(), termios.TIOCOUTQ, bytes(4))
                return self._wire.unsent_bytes + int.from_bytes(queued, sys.byteorder)
        estimate = upload_bytes - int(_SLOW_BYTES_PER_SECOND * seconds)
        return self._wire.unsent_bytes + max(estimate, 0)

    def _error_of(self, failure: OSError, has_sent: bool) -> TrilithError:
        kind = OutcomeUnknown if has_sent else Unavailable
        if isinstance(failure, TimeoutError):
            return kind("no_response", f"{self.origin} has not responded in time")
        is_refused = isinstance(failure, ssl.SSLError) and not has_sent
        return kind(
            "tls_failed" if is_refused else "connection_failed", f"{self.origin}: {failure}"
        )


def _authority_of(origin: str) -> str:
    """Returns the value of the header Host, which has neither a default port nor an IPv6 zone."""
    scheme, _, address = origin.lower().partition("://")
    return re.sub(r"%.*\]", "]", address).removesuffix(":443" if scheme == "https" else ":80")
