"""The ways in which the library's coroutines wait.

The logic of the library exists once, as coroutines. They run either on an event loop (loop.py), or
on the thread of a blocking call (caller.py). In both cases, only one coroutine of a client runs at
a time, until it waits.
"""

import socket
from collections.abc import Callable
from typing import Protocol


class Signal(Protocol):
    """An event for which one coroutine waits, and which any coroutine of the client may set."""

    def set(self) -> None:
        """Ends the wait, which may also begin later."""

    async def wait(self, seconds: float | None = None) -> None:
        """Returns when the signal is set, or when the time has passed."""


class Wire(Protocol):
    """A TCP connection. Its failures are instances of OSError."""

    @property
    def socket(self) -> socket.socket | None:
        """The socket, while it is open."""

    @property
    def unsent_bytes(self) -> int:
        """The number of written bytes that the kernel has not accepted yet."""

    @property
    def is_quiet(self) -> bool:
        """True if the connection is open, and has nothing to read."""

    async def connect(self, ip: str, port: int, seconds: float) -> None:
        """Opens the connection, or raises TimeoutError after this time."""

    def write(self, data: bytes) -> None:
        """Sends what the kernel accepts. The remainder is sent during read()."""

    async def read(self, seconds: float) -> bytes | None:
        """Returns the next bytes, which are empty at the end, or None if none have come. That may
        be before the time has passed. A cancellation loses no bytes."""

    def abort(self) -> None:
        """Closes the connection, and ends a wait for it. Any coroutine of the client may do so."""


class Io(Protocol):
    def time(self) -> float:
        """Returns the seconds of the clock by which waits are measured."""

    def check_caller(self) -> None:
        """Raises RuntimeError if the running coroutine cannot wait in this way."""

    async def sleep(self, seconds: float) -> None:
        """Lets other coroutines run, for at least this time."""

    def deliver(self, callback: Callable[[], object]) -> None:
        """Runs the callback of another thread while no coroutine of the client runs."""

    def new_signal(self) -> Signal:
        """Returns a signal for which the running coroutine can wait."""

    def new_wire(self) -> Wire:
        """Returns a connection that is not open yet."""
