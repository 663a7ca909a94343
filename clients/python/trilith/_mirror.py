"""The local copy of a range, which a watch keeps current."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable

from ._data import Change, Key, key_bytes, value_bytes
from ._errors import Closed, ClusterChanged, Compacted, TrilithError, Unavailable
from ._feed import Feed, shared_checkpoint
from ._native import new_mutex
from ._routes import tag_of
from ._runtime import Resource
from ._store import Scan
from ._transport import Transport
from ._watches import Watch

_RELOAD_PAUSE_SECONDS = 0.5


def _apply(values: dict[bytes, bytes], changes: Iterable[Change]) -> None:
    for change in changes:
        if change.op == "put":
            values[change.key] = change.value
        else:
            values.pop(change.key, None)


class Mirror(Resource):
    """A local copy of a range that stays current. Its reads send no request, and any thread may
    make them."""

    def __init__(self, transport: Transport, **bounds: Key | None) -> None:
        self._transport, self._bounds = transport, bounds
        self._values: dict[bytes, bytes] = {}
        # the source of the changes after the copy; None during a load
        self._feed: Feed | None = None
        self._mutex = new_mutex()
        self._changed = asyncio.Event()  # replaced after each change
        self._follower: asyncio.Task[None] | None = None
        self._failure: TrilithError | None = Closed(
            "closed", "the mirror is not open; use `async with` or `await`"
        )

    @property
    def is_stale(self) -> bool:
        """True while the copy is known not to follow the cluster."""
        feed = self._feed
        return feed is None or feed.is_stale

    def get(self, key: Key) -> bytes | None:
        """Returns the value in the copy, or None if the key is absent."""
        with self._mutex:
            return self._checked_values().get(key_bytes(key))

    def snapshot(self) -> dict[bytes, bytes]:
        """Returns all keys and values in a new dictionary, which has each transaction completely or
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
        transport = self._transport.bound()
        transport.check_cluster()
        try:
            await self._load()
        except ClusterChanged:
            transport.check_cluster()  # The application has then been told.
            raise
        self._failure = None
        self._follower = self._transport.tasks.start(self._follow())
        self._follower.add_done_callback(self._end)

    async def _load(self) -> Feed:
        """Replaces the copy, and returns the source of its changes."""
        try:
            self._feed = await self._load_with(self._scan_at_position)
        except ClusterChanged:
            raise
        except Compacted:
            self._feed = await self._load_with(self._scan_present)
        self._notify()
        return self._feed

    async def _load_with(self, scan: Callable[[Feed], Awaitable[dict[bytes, bytes]]]) -> Feed:
        transport, prefix = self._transport.in_background(), self._bounds["prefix"]
        watch = await Watch(transport, None, **self._bounds)
        try:
            # All keys whose prefix has a tag are in one tablet.
            feed = Feed(transport, watch, bool(prefix and tag_of(value_bytes(prefix))))
            self._values = await scan(feed)
        except BaseException:
            await watch.close()
            raise
        return feed

    async def _scan(self, transport: Transport, position: str | None) -> dict[bytes, bytes]:
        scan = Scan(transport, None, position, is_independent=True, **self._bounds)
        values: dict[bytes, bytes] = {}
        while items := await scan.next_page():
            for item in items:
                values[item.key] = item.value
        return values

    async def _scan_at_position(self, feed: Feed) -> dict[bytes, bytes]:
        """Returns a consistent state of the range. If that is later than the watch's position, the
        first batch repeats some changes, which does no harm."""
        position = feed.watch.position
        if feed.spans_tablets:
            position = await shared_checkpoint(feed.transport)
        return await self._scan(feed.transport, position)

    async def _scan_present(self, feed: Feed) -> dict[bytes, bytes]:
        """Returns a consistent state of the range without depending on the history. The pages come
        from different moments, and the changes up to a later checkpoint make them consistent."""
        values = await feed.read_during(self._scan(feed.transport, None))
        _apply(values, await feed.batch_until_now())
        return values

    async def _follow(self) -> None:
        while not self._failure:
            try:
                changes = await (self._feed or await self._load()).next_batch()
                with self._mutex:
                    _apply(self._values, changes)
                self._notify()
            except (Compacted, Unavailable) as error:
                if isinstance(error, Compacted):
                    self._drop_feed()
                await asyncio.sleep(_RELOAD_PAUSE_SECONDS)
            except TrilithError as error:
                self._failure = error

    def _drop_feed(self) -> None:
        if self._feed:
            self._feed.watch._disconnect()
        self._feed = None

    def _notify(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    def _end(self, _: object) -> None:
        self._drop_feed()
        self._failure = self._failure or Closed("closed", "the mirror is closed")
        self._notify()
