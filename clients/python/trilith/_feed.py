"""Divides the changes of a watch into batches, each of which ends at a consistent state.

Within one tablet every revision is such a state. Across tablets only a checkpoint is, because a
watch may report a transaction's writes in one tablet long before those in another.
"""

import asyncio
from collections.abc import Awaitable, Iterable
from typing import TypeVar

from ._data import Change
from ._errors import Compacted, TrilithError
from ._routes import tablet_of
from ._store import Store
from ._transport import Transport
from ._watches import Watch, has_reached, parse_position

T = TypeVar("T")


async def shared_checkpoint(transport: Transport) -> str:
    """Returns a checkpoint that is requested after this call has begun. The mirrors of a client
    have one such request at a time."""
    cluster = transport.cluster
    if cluster.checkpoint and not cluster.checkpoint.done():
        await asyncio.wait([cluster.checkpoint])
    if not cluster.checkpoint or cluster.checkpoint.done():
        cluster.checkpoint = transport.tasks.start(Store(transport.in_background()).checkpoint())
        # The error must count as seen even if all mirrors have been closed.
        cluster.checkpoint.add_done_callback(lambda task: task.cancelled() or task.exception())
    await asyncio.wait([request := cluster.checkpoint])
    transport.check_usable()
    return request.result()


class Feed:
    """The changes that a mirror has yet to apply. The watch is not read while the feed waits for a
    checkpoint, so the changes then stay in the history of the nodes, and need no memory here."""

    def __init__(self, transport: Transport, watch: Watch, is_tagged: bool) -> None:
        assert watch.position is not None
        self.transport, self.watch = transport, watch
        self.spans_tablets = len(parse_position(watch.position)[0]) > 1 and not is_tagged
        self._pending: dict[bytes, Change] = {}  # the latest change of each key
        self._lacks_checkpoint = False

    @property
    def is_stale(self) -> bool:
        return (
            self.watch._connection is None
            or self._lacks_checkpoint
            or self.transport.cluster.is_replaced
        )

    async def next_batch(self) -> Iterable[Change]:
        """Waits for changes, and returns them up to a consistent state."""
        if not self._pending:
            await self._read()
        return await self.batch_until_now() if self.spans_tablets else self._take_pending()

    async def read_during(self, work: Awaitable[T]) -> T:
        """Awaits the work, and meanwhile keeps the watch from falling behind the history."""

        async def read() -> None:
            while await self._read():
                pass

        reader = self.transport.tasks.start(read())
        try:
            return await work
        finally:
            reader.cancel()
            await asyncio.gather(reader, return_exceptions=True)  # A lasting error recurs later.

    async def batch_until_now(self) -> Iterable[Change]:
        """Takes a checkpoint, and returns exactly the changes up to it. They include all pending
        changes, which have preceded the request."""
        goal = await self._checkpoint()
        revisions, _ = parse_position(goal)
        later: dict[bytes, Change] = {}
        try:
            while changes := await self.watch._next_revision_before(goal):
                # The changes of one revision are in one tablet.
                index = tablet_of(changes[0].key) - 1 if len(revisions) > 1 else 0
                part = later if changes[0].revision > revisions[index] else self._pending
                part.update((change.key, change) for change in changes)
            return self._take_pending()
        finally:
            self._pending |= later

    async def _checkpoint(self) -> str:
        try:
            position = await shared_checkpoint(self.transport)
        except TrilithError:
            self._lacks_checkpoint = True
            raise
        self._lacks_checkpoint = False
        assert self.watch.position is not None
        if not has_reached(position, self.watch.position):
            raise Compacted("position_ahead", "the checkpoint does not follow the watch's position")
        return position

    async def _read(self) -> bool:
        changes = await self.watch.next_revision()
        self._pending.update((change.key, change) for change in changes)
        return bool(changes)

    def _take_pending(self) -> Iterable[Change]:
        batch, self._pending = self._pending, {}
        return batch.values()
