"""The clock, pauses between retries, and the life cycle of background tasks and of objects that
must be closed."""

import abc
import asyncio
import itertools
import random
import sys
import time
from collections.abc import Coroutine, Generator, Iterator
from typing import Any, Self, TypeVar

T = TypeVar("T")


def now() -> float:
    """Returns the seconds of a monotonic clock. On Linux the clock includes the time of a
    suspension."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


def pauses() -> Iterator[float]:
    """Returns growing pauses in seconds. They are random, so that competing clients do not retry
    together."""
    # A generator would run code when it is freed, where a KeyboardInterrupt gets lost.
    limits = itertools.chain((0.02, 0.04, 0.08, 0.16), itertools.repeat(0.2))
    return map(random.uniform, itertools.repeat(0), limits)


class Tasks:
    """The background tasks of a client."""

    def __init__(self) -> None:
        self._running: set[asyncio.Task[Any]] = set()
        self.is_closed = False

    def start(self, coroutine: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(coroutine)
        self._running.add(task)
        task.add_done_callback(self._running.discard)
        if self.is_closed:
            task.cancel()
        return task

    async def close(self) -> None:
        self.is_closed = True
        for task in self._running:
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)


class Resource(abc.ABC):
    """An object that `await` or `async with` opens, and that has to be closed."""

    _was_opened = False

    @abc.abstractmethod
    async def _open(self) -> None:
        ...

    @abc.abstractmethod
    async def close(self) -> None:
        ...

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        # A second task that shares a lock object must not conclude that it holds the lock.
        if self._was_opened:
            raise RuntimeError(
                f"a {type(self).__name__} can be opened only once; get a new one from the client"
            )
        self._was_opened = True
        await self._open()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self.close()
