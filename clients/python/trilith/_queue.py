"""The queue in which the waiters of a lock take turns, together with those of the other libraries
(docs/watches.md).

The queue only decides who tries to create the lock's key next, so no failure in this module can
break mutual exclusion.
"""

import asyncio
import contextlib

from ._errors import ClusterChanged, Compacted, ConditionFailed, NotFound, TrilithError
from ._routes import tablet_of, tag_of
from ._runtime import now
from ._store import Scan, Store, lease_grant, lease_renewal, lease_revocation
from ._transport import Transport
from ._watches import Watch

PAUSE_SECONDS = 0.2  # the pause after a failure
_PREFIX_BYTES_MAX = 4076  # the longest key without the 20 digits of a lease
_TAGS_COUNT = 1000  # the numbers that are tried as a tag; one in 24 fits
_TTL_MIN, _TTL_MAX = 3, 60  # the bounds of the time for which a dead waiter delays the others
_LEAVE_SECONDS = 2.0  # the time for which a caller waits for the removal of its entry


def queue_prefix(key: bytes, has_shards: bool) -> bytes | None:
    """Returns the prefix of a lock's entries, which are in the tablet of its key, or None if the
    key allows none."""
    prefix, tablet = key + b"~waiter~", tablet_of(key)
    if has_shards and not tag_of(key):
        tagged = (b"%b{%d}" % (prefix, number) for number in range(_TAGS_COUNT))
        prefix = next((each for each in tagged if tag_of(each) and tablet_of(each) == tablet), b"")
    return prefix if 0 < len(prefix) <= _PREFIX_BYTES_MAX else None


class Waiter:
    """A place in the queue of a lock. A call that has failed can be repeated without a loss of the
    place."""

    def __init__(self, transport: Transport, key: bytes, ttl: int, value: bytes) -> None:
        self._transport, self._store = transport, Store(transport)
        self._background = transport.in_background()
        self._key, self._value = key, value
        self._ttl = min(max(ttl, _TTL_MIN), _TTL_MAX)
        self._prefix: bytes | None = None  # None if the waiters have no order
        self._group: int | None = None  # the lock's tablet; None without shards
        self._lease: str | None = None
        self._has_entry = False
        self._renewer: asyncio.Task[None] | None = None
        self._revoker: asyncio.Task[None] | None = None
        self._watch: Watch | None = None

    async def arrive(self) -> bool:
        """Locates the queue, and returns whether it is empty."""
        has_shards = await self._transport.has_shards()
        self._prefix = queue_prefix(self._key, has_shards)
        self._group = tablet_of(self._key) if has_shards else None
        try:
            return not (self._prefix and await self._entries(self._prefix))
        except TrilithError as error:
            self._handle_refusal(error)
            return True

    async def wait_for_turn(self) -> None:
        """Returns when no waiter is ahead and the lock has been seen free."""
        while True:
            try:
                predecessor = self._prefix and await self._find_predecessor(self._prefix)
                if await self._wait_for_deletion(predecessor or self._key) and not predecessor:
                    return
                continue
            except NotFound:
                await self.leave()
            except ClusterChanged:
                raise
            except Compacted:
                pass
            except TrilithError as error:
                self._handle_refusal(error)
            await asyncio.sleep(PAUSE_SECONDS)

    async def leave(self) -> None:
        """Removes the entry, if there is one. A slow removal continues in the background."""
        if self._renewer:
            self._renewer.cancel()
        if self._lease and not self._transport.tasks.is_closed:
            self._revoker = self._transport.tasks.start(self._revoke(self._lease))
        self._lease = None
        if self._revoker:
            await asyncio.wait([self._revoker], timeout=_LEAVE_SECONDS)

    def _handle_refusal(self, error: TrilithError) -> None:
        """Continues without order if the cluster does not support this queue, and raises any other
        error."""
        if not self._prefix or error.code not in ("sharded", "no_group"):
            raise error
        self._transport.forget_shards()
        self._prefix = None

    async def _entries(self, prefix: bytes) -> list[bytes]:
        """Returns the keys of the entries in their order. Other keys do not end with the id of
        their own lease."""
        scan = Scan(
            self._transport,
            None,
            None,
            is_independent=True,
            prefix=prefix,
            keys_only=True,
            group=self._group,
        )
        items = [
            item async for item in scan if item.lease and item.key == prefix + item.lease.encode()
        ]
        return [item.key for item in sorted(items, key=lambda item: item.revision)]

    async def _find_predecessor(self, prefix: bytes) -> bytes | None:
        """Joins the queue if necessary, and returns the preceding entry. Raises NotFound if the
        place is lost."""
        if self._lease is None:
            self._lease = await self._transport.call(
                lease_grant(self._ttl, tag_of(prefix) if self._group else None)
            )
            self._has_entry = False
            self._renewer = self._transport.tasks.start(self._renew_until_expired(self._lease))
        own = prefix + self._lease.encode()
        if not self._has_entry:
            # The response to an earlier request may have been lost.
            with contextlib.suppress(ConditionFailed):
                await self._store.put(
                    own, self._value, lease=self._lease, content_type="text/plain", if_exists=False
                )
            self._has_entry = True
        entries = await self._entries(prefix)
        if own not in entries:
            raise NotFound("not_found", "the waiter's entry has expired or was deleted")
        return None if entries[0] == own else entries[entries.index(own) - 1]

    async def _wait_for_deletion(self, key: bytes) -> bool:
        """Returns True when the key is absent, or False if the waiter's lease expires first."""
        self._watch = Watch(self._transport, None, self._ttl, key=key, keys_only=True)
        async with self._watch as watch:
            if await self._store.get(key) is None:  # The deletion may have preceded the watch.
                return True
            async for change in watch:
                if change.op == "delete":
                    return True
        return False

    async def _renew_until_expired(self, lease: str) -> None:
        """Renews the lease until the cluster reports its end. Leases do not expire during an
        outage."""
        pause = self._ttl / 3
        while True:
            await asyncio.sleep(pause)
            try:
                await self._background.renew(
                    lease_renewal(lease), self._ttl, self._group or 0, now() + self._ttl
                )
                pause = self._ttl / 3
            except (NotFound, ClusterChanged):
                break
            except TrilithError:
                pause = PAUSE_SECONDS
        if self._watch:
            await self._watch.close()

    async def _revoke(self, lease: str) -> None:
        with contextlib.suppress(TrilithError):  # The lease expires anyway.
            await self._background.call(lease_revocation(lease))
