"""Watches that resume on any node."""

import asyncio
import collections
import contextlib
import functools
import json
import re
import weakref
from collections.abc import AsyncIterator, Callable
from typing import TypeAlias

from ._data import Change, Value, change_of_json, target
from ._errors import MALFORMED, Compacted, TrilithError, error_of
from ._http import Connection
from ._io.turns import Turns
from ._runtime import Resource, pauses
from ._transport import Request, Transport

SILENCE_SECONDS = 6.0  # the time without a line after which a watch leaves its node
_PROGRESS_SECONDS = 2  # the longest interval between two lines from a healthy node

# Each change with the position before its revision, and the position after the last one.
_Batch: TypeAlias = tuple[collections.deque[tuple[str | None, Change]], str | None]


def _decode_lines(lines: bytes, position: str | None) -> _Batch:
    """Decodes lines that follow the position. One array is parsed much faster than its elements."""
    changes: collections.deque[tuple[str | None, Change]] = collections.deque()
    for line in json.loads(b"[%b]" % lines[:-1].replace(b"\n", b",")) or [{}]:
        for event in line["events"]:
            changes.append((position, change_of_json(event)))
        position = str(line["position"])
    return changes, position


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
        self._unread: collections.deque[tuple[str | None, Change]] = collections.deque()
        self._after_unread = since  # the position after the last decoded line
        self._last_line = b""  # a line that has ended the stream, and follows the unread changes
        self._connection: Connection | None = None
        self._cancel_finalizer: Callable[[], object] = lambda: None
        self._reading = Turns(1)
        self._is_closed = False

    @property
    def position(self) -> str | None:
        """The position after the last revision whose changes have all been yielded."""
        after_unread = self._after_unread  # It is read first, because another thread may advance.
        try:
            return self._unread[0][0]
        except IndexError:
            return after_unread

    async def __anext__(self) -> Change:
        if change := self._take_change() or await self._next_change():
            return change
        raise StopAsyncIteration

    def _take_change(self) -> Change | None:
        """Returns the next change if that needs no wait."""
        return self._unread.popleft()[1] if self._unread and not self._is_closed else None

    async def _next_change(self) -> Change | None:
        """Waits for the next change, or returns None if the watch is closed."""
        await self._reading.run(self._transport.io, self._fill)
        return self._take_change()

    async def next_revision(self) -> list[Change]:
        """Waits for the next revision, and returns its changes together. The list is empty if the
        watch is closed."""
        return await self._next_revision_before(None)

    async def _next_revision_before(self, goal: str | None) -> list[Change]:
        """Returns the changes of the next revision, or an empty list once the watch has reached the
        goal."""
        if not self._unread:
            await self._reading.run(self._transport.io, lambda: self._fill(goal))
        if self._is_closed or self._has_reached(goal):
            return []

        changes, position = [], self.position
        while self._unread and self._unread[0][0] == position:
            changes.append(self._unread.popleft()[1])
        return changes

    def _has_reached(self, goal: str | None) -> bool:
        return bool(goal and (position := self.position) and has_reached(position, goal))

    async def close(self) -> None:
        """Ends the watch, and any iteration over it."""
        self._is_closed = True
        self._disconnect()

    async def _open(self) -> None:
        url = target("/v1/watch", since=self._after_unread, **self._parameters)
        batch, response = await self._transport.call(
            Request(
                "stream",
                "GET",
                url,
                lambda response: (_decode_lines(response.body, self._after_unread), response),
                headers={"Trilith-Progress-Interval": str(_PROGRESS_SECONDS)},
            )
        )
        discard = functools.partial(self._transport.pool.discard, response.connection)
        # A loop over the watch may end with `break`, after which nobody can call close().
        finalizer = weakref.finalize(self, self._transport.loop_io.deliver, discard)
        self._cancel_finalizer = finalizer.detach
        self._connection = response.connection
        self._unread, self._after_unread = batch
        if self._is_closed:
            self._disconnect()

    def _disconnect(self) -> None:
        connection, self._connection, self._last_line = self._connection, None, b""
        if connection:
            self._transport.pool.discard(connection)
        self._cancel_finalizer()

    async def _fill(self, goal: str | None = None) -> None:
        """Waits until there is an unread change, the goal is reached, or the watch is closed."""
        backoff, compacted_count = pauses(), 0
        while not (self._unread or self._is_closed or self._has_reached(goal)):
            if self._transport.cluster.is_replaced:
                self._disconnect()
            if (connection := self._connection) is None:
                await self._open()
                continue
            if (last_line := await self._read(connection)) is None:
                compacted_count = 0
                continue
            if self._is_closed:
                break

            self._disconnect()
            self._transport.sessions.abandon()
            self._transport.endpoints.avoid(connection.endpoint, self._transport.io)
            # Other lasting errors recur as the response to the next request, but this one may
            # follow a first line.
            if isinstance(error := error_of(200, last_line), Compacted):
                compacted_count += 1
                if compacted_count >= len(self._transport.endpoints.all()):
                    raise error
            await self._transport.io.sleep(next(backoff))

    async def _read(self, connection: Connection) -> bytes | None:
        """Decodes the lines that have arrived. If the stream has ended instead, it returns the line
        with the error, which may be empty."""
        try:
            lines = self._last_line or await connection.next_lines(self._silence)
            if not (batch := self._decode(lines)):
                start = lines.rfind(b"\n", 0, -1) + 1
                if not (batch := self._decode(lines[:start])):
                    return lines[start:]
                self._last_line = lines[start:]
            self._unread, self._after_unread = batch
            return None
        except asyncio.CancelledError:
            raise
        except BaseException:
            # A signal handler has interrupted the work on lines, so they must be requested again.
            self._disconnect()
            raise

    def _decode(self, lines: bytes) -> _Batch | None:
        with contextlib.suppress(*MALFORMED):
            return _decode_lines(lines, self._after_unread)
        return None
