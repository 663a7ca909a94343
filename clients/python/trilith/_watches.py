"""Watches that resume on any node, and the local copy of a range that a watch keeps current."""

import asyncio
import collections
import contextlib
import json
import re
import weakref
from collections.abc import AsyncIterator, Callable, Iterable
from typing import TypeAlias

from ._data import Change, Key, Value, change_of_json, key_bytes, target
from ._errors import MALFORMED, Closed, Compacted, TrilithError, Unavailable, error_of
from ._http import Connection, Pool
from ._native import new_mutex
from ._runtime import Resource, pauses
from ._store import Scan
from ._transport import Request, Transport

SILENCE_SECONDS = 6.0  # the time without a line after which a watch leaves its node
_PROGRESS_SECONDS = 2  # the longest interval between two lines from a healthy node
_RELOAD_PAUSE_SECONDS = 0.5

_Line: TypeAlias = tuple[str, list[Change]]


def _decode_line(line: bytes) -> _Line:
    members = json.loads(line)
    return str(members["position"]), [change_of_json(event) for event in members["events"]]


def has_reached(position: str, goal: str) -> bool:
    """Returns whether the position is in the cluster of the goal, and at or after the goal in every
    tablet."""

    def parse(text: str) -> tuple[list[int], str]:
        revisions, _, cluster = text.partition("@")
        if not re.fullmatch(r"\d{1,20}(\.\d{1,20})*", revisions):
            raise TrilithError("bad_response", "the position of a watch has an unknown form")
        return [int(revision) for revision in revisions.split(".")], cluster

    (own, own_cluster), (other, other_cluster) = parse(position), parse(goal)
    return (
        own_cluster == other_cluster
        and len(own) == len(other)
        and all(a >= b for a, b in zip(own, other))
    )


def _apply(values: dict[bytes, bytes], changes: Iterable[Change]) -> None:
    for change in changes:
        if change.op == "put":
            values[change.key] = change.value
        else:
            values.pop(change.key, None)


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
        self._transport, self._parameters = transport, parameters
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


class Mirror(Resource):
    """A local copy of a range that stays current. Its reads send no request, and any thread may
    make them."""

    def __init__(self, transport: Transport, **bounds: Key | None) -> None:
        self._transport, self._bounds = transport, bounds
        self._values: dict[bytes, bytes] = {}
        # the source of the changes after the copy; None during a load
        self._watch: Watch | None = None
        self._mutex = new_mutex()
        self._changed = asyncio.Event()  # replaced after each change
        self._follower: asyncio.Task[None] | None = None
        self._failure: TrilithError | None = Closed(
            "closed", "the mirror is not open; use `async with` or `await`"
        )

    @property
    def is_stale(self) -> bool:
        """True while the copy is known not to follow the cluster."""
        watch = self._watch
        return watch is None or watch._connection is None

    def get(self, key: Key) -> bytes | None:
        """Returns the value in the copy, or None if the key is absent."""
        with self._mutex:
            return self._checked_values().get(key_bytes(key))

    def snapshot(self) -> dict[bytes, bytes]:
        """Returns all keys and values in a new dictionary, which has each revision completely or
        not at all."""
        with self._mutex:
            return dict(self._checked_values())

    async def snapshots(self) -> AsyncIterator[dict[bytes, bytes]]:
        """Yields a snapshot now and after changes, until the mirror is closed. A slow reader skips
        states."""
        while True:
            changed = self._changed
            yield self.snapshot()
            await changed.wait()
            if isinstance(self._failure, Closed):
                return

    async def close(self) -> None:
        """Stops following the range."""
        if self._follower:
            self._follower.cancel()
            await asyncio.wait([self._follower])

    def _checked_values(self) -> dict[bytes, bytes]:
        if self._failure:
            raise self._failure.with_traceback(None)
        return self._values

    async def _open(self) -> None:
        await self._load()
        self._failure = None
        self._follower = self._transport.tasks.start(self._follow())
        self._follower.add_done_callback(self._end)

    async def _load(self) -> Watch:
        """Replaces the copy, and returns its watch. Unlike a checkpoint, a watch's position delays
        no writes."""
        watch = await Watch(self._transport, None, **self._bounds)
        try:
            try:
                self._values = await self._scan(watch.position)
            except Compacted:
                await watch.close()
                watch = await Watch(self._transport, None, **self._bounds)
                self._values = await self._scan_present(watch)
        except BaseException:
            await watch.close()
            raise
        self._watch = watch
        self._notify()
        return watch

    async def _scan(self, position: str | None) -> dict[bytes, bytes]:
        return {
            item.key: item.value
            async for item in Scan(self._transport, None, at=position, **self._bounds)
        }

    async def _scan_present(self, watch: Watch) -> dict[bytes, bytes]:
        """Advances the watch, and returns the range at its new position, without depending on the
        history.

        The pages come from different moments. The watch's changes make them consistent once it has
        passed them all.
        """
        latest: dict[bytes, Change] = {}

        async def buffer(goal: str | None) -> None:
            while changes := await watch._next_revision_before(goal):
                latest.update((change.key, change) for change in changes)

        reader = self._transport.tasks.start(buffer(None))
        try:
            values = await self._scan(None)
            # With shards a page does not name its revisions, but a new watch begins at or after
            # them.
            async with Watch(self._transport, None, **self._bounds) as later:
                goal = later.position
        finally:
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)  # A lasting error recurs below.
        await buffer(goal)
        _apply(values, latest.values())
        return values

    async def _follow(self) -> None:
        while not self._failure:
            try:
                changes = await (self._watch or await self._load()).next_revision()
                with self._mutex:
                    _apply(self._values, changes)
                self._notify()
            except (Compacted, Unavailable) as error:
                if isinstance(error, Compacted):
                    self._watch = None
                await asyncio.sleep(_RELOAD_PAUSE_SECONDS)
            except TrilithError as error:
                self._failure = error

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    def _end(self, _: object) -> None:
        if self._watch:
            self._watch._disconnect()
        self._failure = self._failure or Closed("closed", "the mirror is closed")
        self._notify()
