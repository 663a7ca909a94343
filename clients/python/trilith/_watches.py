"""Watches that resume on any node."""

import asyncio
import collections
import contextlib
import json
import re
import weakref
from collections.abc import AsyncIterator, Callable
from typing import TypeAlias

from ._data import Change, Value, change_of_json, target
from ._errors import MALFORMED, Compacted, TrilithError, error_of
from ._http import Connection, Pool
from ._runtime import Resource, pauses
from ._transport import Request, Transport

SILENCE_SECONDS = 6.0  # the time without a line after which a watch leaves its node
_PROGRESS_SECONDS = 2  # the longest interval between two lines from a healthy node

_Line: TypeAlias = tuple[str, list[Change]]


def _decode_line(line: bytes) -> _Line:
    members = json.loads(line)
    return str(members["position"]), [change_of_json(event) for event in members["events"]]


def parse_position(text: str) -> tuple[list[int], str]:
    """Returns the revision of each tablet, and the id of the cluster."""
    revisions, _, cluster = text.partition("@")
    if not re.fullmatch(r"\d{1,20}(\.\d{1,20})*", revisions):
        raise TrilithError("bad_response", "the position of a watch has an unknown form")
    return [int(revision) for revision in revisions.split(".")], cluster


def has_reached(position: str, goal: str) -> bool:
    """Returns whether the position is in the cluster of the goal, and at or after the goal in every
    tablet."""
    (own, own_cluster), (other, other_cluster) = parse_position(position), parse_position(goal)
    return (
        own_cluster == other_cluster
        and len(own) == len(other)
        and all(a >= b for a, b in zip(own, other))
    )


def _discard_soon(loop: asyncio.AbstractEventLoop, pool: Pool, connection: Connection) -> None:
    """Discards the connection from any thread, unless the event loop is closed already."""
    with contextlib.suppress(RuntimeError):
        loop.call_soon_threadsafe(pool.discard, connection)


class Watch(Resource, AsyncIterator[Change]):
    """Yields each change of a key or a range once, in order. After Unavailable, the iteration can
    be continued."""

    def __init__(
        self,
        transport: Transport,
        since: str | None,
        silence: float | None = None,
        /,
        **parameters: Value | None,
    ) -> None:
        self._transport, self._parameters = transport.bound(), parameters
        self._silence = min(silence or SILENCE_SECONDS, SILENCE_SECONDS)
        self._before_line = self._after_line = since
        # the remainder of the latest line
        self._unread: collections.deque[Change] = collections.deque()
        self._connection: Connection | None = None
        self._discard_connection: Callable[[], object] = lambda: None
        self._reading = asyncio.Lock()
        self._is_closed = False

    @property
    def position(self) -> str | None:
        """The position after the last revision whose changes have all been yielded."""
        return self._before_line if self._unread else self._after_line

    async def __anext__(self) -> Change:
        if not await self._fill():
            raise StopAsyncIteration
        return self._unread.popleft()

    async def next_revision(self) -> list[Change]:
        """Waits for the next revision, and returns its changes together. The list is empty if the
        watch is closed."""
        return await self._next_revision_before(None)

    async def _next_revision_before(self, goal: str | None) -> list[Change]:
        """Returns the changes of the next revision, or an empty list once the watch has reached the
        goal."""
        return (
            [self._unread.popleft() for _ in range(len(self._unread))]
            if await self._fill(goal)
            else []
        )

    async def close(self) -> None:
        """Ends the watch, and any iteration over it."""
        self._is_closed = True
        self._disconnect()

    async def _open(self) -> None:
        url = target("/v1/watch", since=self._after_line, **self._parameters)
        line, response = await self._transport.call(
            Request(
                "stream",
                "GET",
                url,
                lambda response: (_decode_line(response.body), response),
                headers={"Trilith-Progress-Interval": str(_PROGRESS_SECONDS)},
            )
        )
        self._connection = connection = response.connection
        # A loop over the watch may end with `break`, after which nobody can call close().
        self._discard_connection = weakref.finalize(
            self, _discard_soon, asyncio.get_running_loop(), self._transport.pool, connection
        )
        self._accept(line)
        if self._is_closed:
            self._disconnect()

    def _disconnect(self) -> None:
        self._discard_connection()
        self._connection = None

    def _accept(self, line: _Line) -> None:
        self._before_line = self._after_line
        self._after_line, changes = line
        self._unread.extend(changes)

    async def _fill(self, goal: str | None = None) -> bool:
        """Waits until there is an unread change or the goal is reached. Returns False if the watch
        is closed first."""
        backoff, compacted_count = pauses(), 0
        async with self._reading:
            while not self._unread and not self._is_closed:
                if goal and self._after_line and has_reached(self._after_line, goal):
                    break
                if self._transport.cluster.is_replaced:
                    self._disconnect()
                if (connection := self._connection) is None:
                    await self._open()
                    continue
                line = await connection.next_line(self._silence) or b""
                with contextlib.suppress(*MALFORMED):
                    self._accept(_decode_line(line))
                    compacted_count = 0
                    continue
                if self._is_closed:
                    break
                self._disconnect()
                self._transport.sessions.abandon()
                self._transport.endpoints.avoid(connection.endpoint)
                # Other lasting errors recur as the response to the next request, but this one may
                # follow a first line.
                if isinstance(error := error_of(200, line), Compacted):
                    compacted_count += 1
                    if compacted_count >= len(self._transport.endpoints.all()):
                        raise error
                await asyncio.sleep(next(backoff))
        return not self._is_closed
