"""Waiting on the thread, or in the greenlet, that has made a blocking call.

A coroutine runs with the client's mutex, which the client's event loop also holds while it works.
To wait, the coroutine yields a function, which CallerIo.run() calls without the mutex.
"""

import asyncio
import contextlib
import os
import socket
import time
import types
from collections.abc import Callable, Coroutine, Generator
from typing import Any, TypeVar, cast

from .._errors import Closed
from .._native import Mailbox, Mutex, Poll, new_mutex, original, relock, sleep, unlock

T = TypeVar("T")

_READ_BYTES = 96 << 10  # For a larger buffer, malloc() would map new memory in each read.


@types.coroutine
def _block(wait: Callable[[], T]) -> Generator[Callable[[], T], T, T]:
    return (yield wait)


class _Signal:
    def __init__(self) -> None:
        self._mailbox: Mailbox[None] = Mailbox()

    def set(self) -> None:
        self._mailbox.put(None)

    async def wait(self, seconds: float | None = None) -> None:
        await _block(lambda: self._mailbox.get(seconds))


class _Wire:
    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._poll: Poll | None = None
        self._unsent = memoryview(b"")
        self._is_waiting = self._is_aborted = self._has_failed_to_send = False

    @property
    def socket(self) -> socket.socket | None:
        return None if self._is_aborted else self._socket

    @property
    def unsent_bytes(self) -> int:
        return len(self._unsent)

    @property
    def is_quiet(self) -> bool:
        return not (self._is_aborted or self._poll is None or self._poll.is_readable())

    async def connect(self, ip: str, port: int, seconds: float) -> None:
        address = (ip, port)
        if "%" in ip:  # The zone of an IPv6 address has to become a number.
            address = original(socket, "getaddrinfo")(ip, port, flags=socket.AI_NUMERICHOST)[0][4]
        self._socket = raw = original(socket, "socket")(
            socket.AF_INET6 if ":" in ip else socket.AF_INET
        )
        self._poll = Poll(raw.fileno())
        raw.setblocking(False)
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        with contextlib.suppress(BlockingIOError, InterruptedError):
            raw.connect(address)
        if not await self._wait(seconds, or_writable=True):
            raise TimeoutError
        if number := raw.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(number, os.strerror(number))

    def write(self, data: bytes) -> None:
        self._unsent = memoryview(bytes(self._unsent) + data if self._unsent else data)
        self._send()

    def _send(self) -> None:
        assert self._socket is not None
        try:
            # An empty slice would keep the data in memory.
            self._unsent = self._unsent[self._socket.send(self._unsent) :] or memoryview(b"")
        except BlockingIOError:
            pass
        except ConnectionError:  # A response may have come before the other side closed.
            self._has_failed_to_send = True

    async def read(self, seconds: float) -> bytes | None:
        assert self._socket is not None
        is_sending = bool(self._unsent) and not self._has_failed_to_send
        if not await self._wait(seconds, or_writable=is_sending):
            return None

        if is_sending:
            self._send()
        try:
            data = self._socket.recv(_READ_BYTES)
        except BlockingIOError:
            return None
        if not data and self._has_failed_to_send:
            raise ConnectionResetError("the connection was closed during the request")
        return data

    async def _wait(self, seconds: float, or_writable: bool) -> bool:
        assert self._poll is not None
        poll, is_ready = self._poll, False
        try:
            self._is_waiting = True
            if not self._is_aborted:
                is_ready = await _block(lambda: poll.wait(seconds, or_writable))
        finally:
            self._is_waiting = False
            if self._is_aborted:
                self.abort()
        if self._is_aborted:
            raise ConnectionAbortedError("the connection was closed")
        return is_ready

    def abort(self) -> None:
        self._is_aborted = True
        if self._socket is None:
            return
        with contextlib.suppress(OSError):
            # The waiter closes the socket, because its number could otherwise be given to another.
            if self._is_waiting:
                self._socket.shutdown(socket.SHUT_RDWR)
            else:
                self._socket.close()


class CallerIo:
    """The Io of coroutines that run() executes."""

    def __init__(self, mutex: Mutex) -> None:
        self._mutex, self._pid = mutex, os.getpid()

    @property
    def is_inherited(self) -> bool:
        """True in the child of a fork(), where the sockets are the parent's, and the mutex may be
        locked for ever."""
        return self._pid != os.getpid()

    def check_process(self) -> None:
        if self._pid != os.getpid():
            raise Closed(
                "closed", "the object belongs to the parent process; get a new one from the client"
            )

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Executes the coroutine, and returns its result. An exception that interrupts a wait, such
        as KeyboardInterrupt, cancels the coroutine."""
        mutex, result = self._mutex, None
        depth = unlock(mutex)
        try:
            while True:
                with mutex:
                    try:
                        wait = coroutine.send(result)
                    except StopIteration as end:
                        return cast(T, end.value)
                result = wait()
                self.check_process()  # Waiting greenlets continue in the child of a fork().
        except BaseException:
            self._cancel(coroutine)
            unlock(mutex)  # Python 3.14 can interrupt `with` just after it has taken the mutex.
            raise
        finally:
            relock(mutex, depth)

    def _cancel(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        with new_mutex() if self.is_inherited else self._mutex:
            # A coroutine that has ended raises RuntimeError.
            with contextlib.suppress(asyncio.CancelledError, RuntimeError):
                coroutine.throw(asyncio.CancelledError())

    def time(self) -> float:
        return time.monotonic()

    def check_caller(self) -> None:
        """Accepts every thread."""

    async def sleep(self, seconds: float) -> None:
        await _block(lambda: sleep(seconds))

    def deliver(self, callback: Callable[[], object]) -> None:
        with self._mutex:
            callback()

    def new_signal(self) -> _Signal:
        return _Signal()

    def new_wire(self) -> _Wire:
        return _Wire()
