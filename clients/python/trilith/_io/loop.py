"""Waiting on an event loop of asyncio."""

import asyncio
import contextlib
import socket
from collections.abc import Callable
from typing import cast

from .._native import Poll

_BUFFER_BYTES = 256 << 10  # the size of a read, and the unread bytes at which reading pauses


def call_in(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    """Runs the callback in the loop, at once if that is the running one. A closed loop drops it."""
    if asyncio._get_running_loop() is loop:
        callback()
    else:
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback)


class _Signal:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._future: asyncio.Future[None] = loop.create_future()

    def set(self) -> None:
        call_in(self._loop, self.set_in_loop)

    def set_in_loop(self) -> None:
        if not self._future.done():
            self._future.set_result(None)

    async def wait(self, seconds: float | None = None) -> None:
        timer = None if seconds is None else self._loop.call_later(seconds, self.set_in_loop)
        try:
            await self._future
        finally:
            if timer:
                timer.cancel()


class _Wire(asyncio.BufferedProtocol):
    def __init__(self, loop: asyncio.AbstractEventLoop, buffer: memoryview) -> None:
        self._loop, self._buffer = loop, buffer
        self._connecting: asyncio.Timeout | None = None
        self._transport: asyncio.Transport | None = None
        self._poll: Poll | None = None
        self._unread: list[bytes] = []
        self._unread_bytes = 0
        self._arrival: _Signal | None = None
        self._has_ended = False
        self._failure: str | None = None  # the reason for an end that was not orderly

    @property
    def socket(self) -> socket.socket | None:
        if self._transport is None or self._transport.is_closing():
            return None
        return cast(socket.socket, self._transport.get_extra_info("socket"))

    @property
    def unsent_bytes(self) -> int:
        return self._transport.get_write_buffer_size() if self._transport else 0

    @property
    def is_quiet(self) -> bool:
        if self._has_ended or self._unread or self._poll is None:
            return False
        # The event loop may not have run since the other side closed the connection.
        return not self._poll.is_readable()

    async def connect(self, ip: str, port: int, seconds: float) -> None:
        try:
            async with asyncio.timeout(seconds) as self._connecting:
                await self._loop.create_connection(lambda: self, ip, port)
        finally:
            self._connecting = None

    def write(self, data: bytes) -> None:
        if self._transport and not self._has_ended:
            self._transport.write(data)

    async def read(self, seconds: float) -> bytes | None:
        if not self._unread and not self._has_ended:
            self._arrival = _Signal(self._loop)
            await self._arrival.wait(seconds)

        if self._unread:
            if self._unread_bytes >= _BUFFER_BYTES and self._transport:
                self._transport.resume_reading()
            data, self._unread, self._unread_bytes = b"".join(self._unread), [], 0
            return data
        if self._failure:
            raise ConnectionError(self._failure)
        return b"" if self._has_ended else None

    def abort(self) -> None:
        self._has_ended, self._failure = True, "the connection was closed"
        call_in(self._loop, self._abort_in_loop)

    def _abort_in_loop(self) -> None:
        if self._connecting and not self._connecting.expired():
            self._connecting.reschedule(self._loop.time())
        if self._transport:
            self._transport.abort()
            self._transport = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._poll = Poll(transport.get_extra_info("socket").fileno())
        if self._has_ended:
            self._abort_in_loop()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._unread.append(bytes(self._buffer[:nbytes]))
        self._unread_bytes += nbytes
        if self._unread_bytes >= _BUFFER_BYTES and self._transport:
            self._transport.pause_reading()
        self._wake()

    def eof_received(self) -> bool:
        self._has_ended = True
        self._wake()
        return bool(self.unsent_bytes)  # Closing would wait for them, so abort() has to do it.

    def connection_lost(self, exc: Exception | None) -> None:
        if exc and not self._has_ended:
            self._failure = str(exc)
        self._has_ended, self._transport = True, None
        self._wake()

    def _wake(self) -> None:
        if self._arrival:
            self._arrival.set_in_loop()


class LoopIo:
    """The Io of the event loop that first uses it."""

    def __init__(self) -> None:
        self._loop: asyncio.AbstractEventLoop | None = None
        self._buffer: memoryview | None = None  # shared, because each read is copied at once

    @property
    def loop(self) -> asyncio.AbstractEventLoop:
        return self._loop or self.bind(asyncio.get_running_loop())

    def bind(self, loop: asyncio.AbstractEventLoop) -> asyncio.AbstractEventLoop:
        self._loop = loop
        return loop

    def time(self) -> float:
        return self.loop.time()

    def check_caller(self) -> None:
        if self.loop is not asyncio.get_running_loop():
            raise RuntimeError(
                "the client belongs to another event loop; create a client for each loop"
            )

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def deliver(self, callback: Callable[[], object]) -> None:
        with contextlib.suppress(RuntimeError):  # The event loop may be closed.
            self.loop.call_soon_threadsafe(callback)

    def new_signal(self) -> _Signal:
        return _Signal(self.loop)

    def new_wire(self) -> _Wire:
        self._buffer = self._buffer or memoryview(bytearray(_BUFFER_BYTES))
        return _Wire(self.loop, self._buffer)
