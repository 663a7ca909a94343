"""Bounds the number of renewals in progress, each of which needs a socket."""

import asyncio
import collections
import contextlib
import heapq
import itertools
from collections.abc import AsyncIterator

RENEWALS_MAX = 64
# The renewals that each tablet may always have, so that a tablet without a quorum cannot block the
# others.
RESERVED_PER_TABLET = 2


class Renewals:
    """Admits waiting renewals in the order of their deadlines."""

    def __init__(self) -> None:
        self._running: collections.Counter[int] = collections.Counter()  # by tablet
        # a heap for each tablet
        self._waiting: dict[int, list[tuple[float, int, asyncio.Future[None]]]] = {}
        self._arrivals = itertools.count()

    @contextlib.asynccontextmanager
    async def turn(self, tablet: int, deadline: float) -> AsyncIterator[bool]:
        """Waits for the turn of a renewal, and yields whether the renewal has had to wait."""
        admission: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        heapq.heappush(
            self._waiting.setdefault(tablet, []), (deadline, next(self._arrivals), admission)
        )
        self._admit()
        must_wait = not admission.done()
        try:
            await admission
            yield must_wait
        finally:
            if not admission.cancelled():
                self._running[tablet] -= 1
                self._admit()

    def _has_capacity(self, tablet: int) -> bool:
        return self._running[tablet] < RESERVED_PER_TABLET or self._running.total() < RENEWALS_MAX

    def _admit(self) -> None:
        while heads := [
            (heap[0], tablet)
            for tablet, heap in self._waiting.items()
            if heap and self._has_capacity(tablet)
        ]:
            _, tablet = min(heads)
            _, _, admission = heapq.heappop(self._waiting[tablet])
            if not admission.cancelled():
                self._running[tablet] += 1
                admission.set_result(None)
