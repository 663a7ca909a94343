"""TLS on a connection of either interface."""

import ssl

from .._io import Io, Wire

_RECORD_BYTES = 16 << 10


class Tls:
    def __init__(self, wire: Wire, context: ssl.SSLContext, host: str) -> None:
        self._wire = wire
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        # The names in certificates have no final dot.
        self._session = context.wrap_bio(
            self._incoming, self._outgoing, server_hostname=host.rstrip(".")
        )
        self.has_ended = False  # true once the other side has announced the end

    async def shake_hands(self, io: Io, deadline: float) -> None:
        """Verifies the other side. Raises SSLError if either side refuses the other."""
        while True:
            try:
                return self._session.do_handshake()
            except ssl.SSLWantReadError:
                pass
            finally:
                self._flush()
            if (seconds := deadline - io.time()) <= 0:
                raise TimeoutError
            await self._receive(seconds)

    def write(self, data: bytes) -> None:
        self._session.write(data)
        self._flush()

    async def read(self, seconds: float) -> bytes | None:
        """Works like Wire.read(), but reports an end only if the other side has announced it,
        because anyone on the path can close a connection."""
        if self.has_ended:
            return b""
        if not await self._receive(seconds):
            return None

        parts = []
        try:
            while self._incoming.pending and not self.has_ended:
                parts.append(self._session.read(_RECORD_BYTES))
                self.has_ended = not parts[-1]
        except ssl.SSLWantReadError:
            pass
        self._flush()
        return b"".join(parts) or (b"" if self.has_ended else None)

    async def _receive(self, seconds: float) -> bool:
        data = await self._wire.read(seconds)
        if data == b"":
            raise ConnectionResetError("the connection was closed")
        return data is not None and self._incoming.write(data) > 0

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._wire.write(self._outgoing.read())
