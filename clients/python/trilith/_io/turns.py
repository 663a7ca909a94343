"""A semaphore that the coroutines of an event loop and of blocking calls can share."""

import collections
from collections.abc import Awaitable, Callable
from typing import TypeVar

from . import Io, Signal

T = TypeVar("T")


class Turns:
    """Lets a number of coroutines work at a time. The others wait in the order of their arrival."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._working: set[object] = set()
        self._waiting: collections.OrderedDict[object, Signal] = collections.OrderedDict()

    @property
    def is_full(self) -> bool:
        return len(self._working) >= self._count

    async def run(self, io: Io, work: Callable[[], Awaitable[T]]) -> T:
        """Waits for a turn, and returns the result of the work."""
        ticket = object()
        try:
            try:
                if len(self._working) < self._count:
                    self._working.add(ticket)
                else:
                    signal = self._waiting[ticket] = io.new_signal()
                    await signal.wait()
                return await work()
            finally:
                self._leave(ticket)
        except BaseException:
            self._leave(ticket)  # A signal handler may have interrupted the first call.
            raise

    def _leave(self, ticket: object) -> None:
        """Passes the turn on. The order of the steps lets a second call complete the first."""
        self._waiting.pop(ticket, None)
        self._working.discard(ticket)
        while self._waiting and not self.is_full:
            successor, signal = next(iter(self._waiting.items()))
            signal.set()
            self._working.add(successor)
            self._waiting.pop(successor, None)
