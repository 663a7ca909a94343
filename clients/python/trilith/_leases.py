"""Leases, and what they have in common with locks: a background task renews them."""

import abc
import asyncio
import math

from ._data import Key, value_bytes
from ._errors import (
    ClusterChanged,
    ConditionFailed,
    Lost,
    NotFound,
    OutcomeUnknown,
    TrilithError,
    Unavailable,
)
from ._routes import tablet_of
from ._runtime import Resource, now, pauses
from ._store import lease_grant, lease_renewal, lease_revocation
from ._transport import Request, Transport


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
