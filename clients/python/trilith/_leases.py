"""Leases and locks, which a background task renews."""

import abc
import asyncio
import contextlib
import math
import os
import socket
from collections.abc import Awaitable, Callable
from typing import TypeVar

from . import txn
from ._data import Item, Key, Value, key_bytes, key_target, value_bytes
from ._errors import (
    ClusterChanged,
    ConditionFailed,
    Conflict,
    Lost,
    NotFound,
    OutcomeUnknown,
    TrilithError,
    Unavailable,
)
from ._queue import PAUSE_SECONDS, Waiter
from ._routes import tablet_of
from ._runtime import Resource, now, pauses
from ._store import Store, lease_grant, lease_renewal, lease_revocation
from ._transport import Request, Transport, member

T = TypeVar("T")

_UNREACHED_REVISION = 2**63 - 1


def _lock_value() -> bytes:
    """Returns a value that names this process, and by which a lock can recognize its key after a
    lost response."""
    return f"{socket.gethostname()} {os.getpid()} {os.urandom(16).hex()}".encode()


class Renewed(Resource):
    """Something that the cluster keeps for `ttl` seconds after the last successful request for it
    was first sent."""

    def __init__(self, transport: Transport, ttl: int, tablet: int) -> None:
        if type(ttl) is not int or ttl < 1:
            raise ValueError("the ttl must be a whole number of seconds, at least 1")
        self._transport, self._ttl, self._tablet = transport.bound(), ttl, tablet
        self._background = self._transport.in_background()
        self._renewed_at = -math.inf
        self._renewer: asyncio.Task[None] | None = None
        self._was_lost = False

    @abc.abstractmethod
    async def _grant(self) -> None:
        ...

    @abc.abstractmethod
    def _renewal(self) -> Request[int]:
        ...

    @abc.abstractmethod
    async def _release(self) -> None:
        """Raises NotFound or ConditionFailed if there is nothing to release."""

    @property
    def is_lost(self) -> bool:
        """True once the holder can no longer rely on the lock or lease, which includes the time
        after its release."""
        renewer = self._renewer
        return (
            renewer is None
            or renewer.done()
            or self._transport.cluster.is_replaced
            or now() >= self._renewed_at + self._ttl
        )

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until `is_lost` is true or the timeout has passed, and returns `is_lost`."""
        if self._renewer:
            await asyncio.wait([self._renewer], timeout=timeout)
        return self.is_lost

    async def close(self) -> None:
        """Releases the lock, or revokes the lease. If the cluster is unavailable, either is left to
        expire."""
        if self._renewer is None:
            return
        self._was_lost = self.is_lost
        self._renewer.cancel()
        self._renewer = None
        if self._transport.tasks.is_closed:
            return
        try:
            await self._release()
        except (NotFound, ConditionFailed, ClusterChanged):
            self._was_lost = True
        except (Unavailable, OutcomeUnknown):
            self._was_lost |= self._transport.cluster.is_replaced

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self.close()
        if self._was_lost and kind is None:
            raise Lost(
                "lost", f"the {type(self).__name__.lower()} was lost before the end of the block"
            )

    async def _acquire(self) -> None:
        """Obtains a grant of which at least half the TTL is left, and begins the renewals."""
        sent_at = now()
        await self._grant()
        deadline = now() + self._transport.settings.timeout
        while now() - sent_at > self._ttl / 2:
            if (sent_at := now()) > deadline:
                raise Unavailable(
                    "no_response", f"the cluster responds too slowly for a ttl of {self._ttl} s"
                )
            try:
                await self._renew(self._transport)
            except (NotFound, ConditionFailed):
                await self._grant()
        self._renewed_at = sent_at
        self._renewer = self._transport.tasks.start(self._renew_until_lost())
        self._transport.cluster.cancel_when_replaced(self._renewer)

    async def _renew(self, transport: Transport) -> float:
        """Renews once, and returns the time from which the new TTL counts."""
        return await transport.renew(
            self._renewal(), self._ttl, self._tablet, self._renewed_at + self._ttl
        )

    async def _renew_until_lost(self) -> None:
        backoff = pauses()
        while not self.is_lost:
            await asyncio.sleep(max(self._renewed_at + self._ttl / 3 - now(), next(backoff)))
            try:
                async with asyncio.timeout(self._renewed_at + self._ttl - now()):
                    sent_at = await self._renew(self._background)
            except (NotFound, ConditionFailed, TimeoutError):
                return
            except TrilithError:
                continue
            # A late response must not revoke a loss that the holder may have seen.
            if not self.is_lost:
                self._renewed_at = sent_at


class Lease(Renewed):
    """A common deadline for the keys that are written with `lease=id`."""

    id: str

    def __init__(self, transport: Transport, ttl: int, tag: Key | None) -> None:
        super().__init__(transport, ttl, tablet_of(value_bytes(tag)) if tag else 0)
        self._tag = tag

    async def _open(self) -> None:
        await self._acquire()

    async def _grant(self) -> None:
        self.id = await self._transport.call(lease_grant(self._ttl, self._tag))

    def _renewal(self) -> Request[int]:
        return lease_renewal(self.id)

    async def _release(self) -> None:
        await self._background.call(lease_revocation(self.id))


class Lock(Renewed):
    """A key that only one client at a time can create."""

    fence: int  # the fencing token, which rises with each holder

    def __init__(
        self, transport: Transport, key: Key, ttl: int, wait: float | None, value: Value | None
    ) -> None:
        self._key, self._wait = key_bytes(key), wait
        self._own_value = None if value is None else value_bytes(value)
        super().__init__(transport, ttl, tablet_of(self._key))
        self._store = Store(self._transport)
        self._value = b""  # the value of the latest attempt
        self._content_type: str | None = None  # unique to that attempt, if the value is not
        self._may_exist = False  # true if an earlier attempt may have created the key
        self._has_reached_cluster = False
        self._waiter = Waiter(self._transport, self._key, ttl, _lock_value())

    @property
    def held(self) -> txn.Condition:
        """The condition that this holder still has the lock."""
        # Another cluster may have given the same revision to another holder.
        is_replaced = self._transport.cluster.is_replaced
        return txn.has_revision(self._key, _UNREACHED_REVISION if is_replaced else self.fence)

    async def close(self) -> None:
        """Releases the lock. If the cluster is unavailable, the lock is left to expire."""
        await super().close()
        await self._waiter.leave()

    async def _open(self) -> None:
        deadline = math.inf if self._wait is None else now() + self._wait
        try:
            if self._wait != 0 and not await self._outlast_outages(self._waiter.arrive, deadline):
                await self._wait_for_turn(deadline)
            while not await self._outlast_outages(self._try_to_acquire, deadline):
                self._may_exist = False
                await self._wait_for_turn(deadline)
        except (Exception, asyncio.CancelledError):
            await self.close()
            raise

    async def _outlast_outages(self, step: Callable[[], Awaitable[T]], deadline: float) -> T:
        """Repeats the step while the cluster is unavailable, until the deadline."""
        while True:
            try:
                result = await step()
                self._has_reached_cluster = True
                return result
            except (Unavailable, OutcomeUnknown) as error:
                # Later TLS failures may come from a single node, while the others are down.
                is_misconfigured = error.code == "tls_failed" and not self._has_reached_cluster
                if is_misconfigured or error.code in ("not_enabled", "closed") or now() >= deadline:
                    raise
            await asyncio.sleep(PAUSE_SECONDS)

    async def _wait_for_turn(self, deadline: float) -> None:
        if now() < deadline:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if deadline == math.inf else deadline - now()):
                    return await self._outlast_outages(self._waiter.wait_for_turn, deadline)
        raise Conflict("lock_held", f"the lock {self._key!r} has another holder")

    async def _try_to_acquire(self) -> bool:
        try:
            await self._acquire()
        except (ConditionFailed, NotFound):
            return False
        await self._waiter.leave()  # This can take longer than the lock's TTL.
        if self._renewer and self.is_lost:
            self._renewer.cancel()
            self._renewer = None
        return self._renewer is not None

    async def _grant(self) -> None:
        # The value is chosen only now, so that copies of a waiting process cannot adopt each
        # other's key.
        if not self._may_exist and self._own_value is None:
            self._value = _lock_value()
        elif not self._may_exist:
            self._value = self._own_value or b""
            self._content_type = f"text/plain; holder={os.urandom(16).hex()}"
        try:
            self.fence = await self._store.put(
                self._key,
                self._value,
                ttl=self._ttl,
                if_exists=False,
                content_type=self._content_type,
            )
            self._may_exist = True  # A renewal may still fail before the lock is acquired.
        except OutcomeUnknown:
            self._may_exist = True
            raise
        except ConditionFailed:
            item = await self._store.get_item(self._key) if self._may_exist else None
            if item is None or not self._is_own(item):
                raise
            self.fence = item.revision
            await self._renew(self._transport)

    def _is_own(self, item: Item) -> bool:
        return item.value == self._value and self._content_type in (None, item.content_type)

    def _renewal(self) -> Request[int]:
        return Request(
            "renewal",
            "POST",
            key_target(self._key, op="touch", ttl=self._ttl),
            member("revision", int),
            headers={"If-Match": f'"{self.fence}"'},
        )

    async def _release(self) -> None:
        await Store(self._background).delete(self._key, if_revision=self.fence)
