"""Locks, for which a client waits at a node (docs/watches.md)."""

import asyncio
import contextlib
import math
import os
import socket
import sys

from . import txn
from ._data import Key, Value, key_bytes, key_target, value_bytes
from ._errors import (
    ClusterChanged,
    Compacted,
    ConditionFailed,
    Conflict,
    NotFound,
    OutcomeUnknown,
    TrilithError,
    Unavailable,
)
from ._http import Response
from ._leases import Renewed
from ._routes import tablet_of
from ._runtime import now
from ._store import Store
from ._transport import Request, Transport, member, urgent_attempt_seconds
from ._watches import Watch

if sys.platform != "win32":
    import resource

_UNREACHED_REVISION = 2**63 - 1
_PAUSE_SECONDS = 0.2  # the pause after a failure
_SOCKET_PAUSE_SECONDS = 0.5  # the interval at which a call checks whether it may have a socket
_WAIT_SECONDS_MAX = 20.0  # a third of the longest TTL of a place in the queue
_LEAVE_SECONDS = 2.0  # the time for which a caller waits for the removal of its entry
_SILENCE_SECONDS_MIN = 3  # more than the time between the lines of a quiet watch
# The errors by which op=lock or op=unlock is refused as such: by a node of the previous release,
# before the end of an upgrade, or for a large value.
_NO_QUEUE = ("bad_request", "not_enabled", "value_too_large")
_REVISION = member("revision", int)

_socket_users: set["Lock"] = set()  # the calls of all clients that may wait on a socket


def _has_spare_socket() -> bool:
    """Returns whether a further call may wait on a socket. Such calls get a quarter of the
    process's descriptors, because a process without any cannot renew the locks that it holds."""
    if sys.platform == "win32":
        return len(_socket_users) < 512 // 4  # the limit of select()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return limit == resource.RLIM_INFINITY or len(_socket_users) < limit // 4


def _decode_grant(response: Response) -> tuple[int, bool]:
    """Returns the lock's revision, and whether the request has created the lock or its place."""
    return _REVISION(response), response.status == 201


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
        self._deadline = math.inf
        self._holder = ""  # the unique id of the latest attempt
        self._may_be_queued = False  # true if the cluster may have a place for that id
        self._may_exist = False  # true if an earlier attempt may have created the key
        self._has_reached_cluster = False

    @property
    def held(self) -> txn.Condition:
        """The condition that this holder still has the lock."""
        # Another cluster may have given the same revision to another holder.
        is_replaced = self._transport.cluster.is_replaced
        return txn.has_revision(self._key, _UNREACHED_REVISION if is_replaced else self.fence)

    @property
    def _value(self) -> bytes:
        if self._own_value is not None:
            return self._own_value
        return f"{socket.gethostname()} {os.getpid()} {self._holder}".encode()

    @property
    def _content_type(self) -> str:
        return f"text/plain; holder={self._holder}"

    async def close(self) -> None:
        """Releases the lock. If the cluster is unavailable, the lock is left to expire."""
        await super().close()
        if self._may_be_queued and not self._transport.tasks.is_closed:
            # A slow removal continues in the background.
            self._may_be_queued = False
            removal = self._transport.tasks.start(self._leave(self._holder))
            await asyncio.wait([removal], timeout=_LEAVE_SECONDS)

    # ---- waiting ----

    async def _open(self) -> None:
        self._deadline = math.inf if self._wait is None else now() + self._wait
        try:
            while not await self._take_turn():
                if now() >= self._deadline:
                    raise Conflict("lock_held", f"the lock {self._key!r} has another holder")
        except (Exception, asyncio.CancelledError):
            await self.close()
            raise
        finally:
            _socket_users.discard(self)

    async def _take_turn(self) -> bool:
        """Waits for a while, also through an outage, and returns whether the lock is acquired."""
        try:
            if await self._try_to_acquire():
                return True
            if not self._may_be_queued and now() < self._deadline:
                async with asyncio.timeout(self._seconds_left()):
                    has_socket = self in _socket_users
                    await (self._wait_for_change() if has_socket else self._wait_for_socket())
        except (Unavailable, OutcomeUnknown) as error:
            # Later TLS failures may come from a single node, while the others are down.
            is_misconfigured = error.code == "tls_failed" and not self._has_reached_cluster
            if is_misconfigured or error.code in ("not_enabled", "closed"):
                raise
            await asyncio.sleep(min(_PAUSE_SECONDS, self._deadline - now()))
            if now() >= self._deadline and not self._has_reached_cluster:
                raise
        except ClusterChanged:
            raise
        except (Compacted, TimeoutError):
            pass
        return False

    def _seconds_left(self) -> float | None:
        return None if self._deadline == math.inf else self._deadline - now()

    async def _try_to_acquire(self) -> bool:
        try:
            await self._acquire()
        except (ConditionFailed, NotFound):
            self._may_exist = False
            self._has_reached_cluster = True
            return False
        self._may_be_queued = False
        return True

    async def _wait_for_change(self) -> None:
        """Returns when the lock's key is absent or has changed."""
        silence = max(self._ttl, _SILENCE_SECONDS_MIN)
        async with Watch(self._transport, None, silence, key=self._key, keys_only=True) as watch:
            # The deletion may have preceded the watch.
            if await self._store.get(self._key) is not None:
                await anext(watch, None)

    async def _wait_for_socket(self) -> None:
        """Returns when the call may have a socket, or when it is time to try without one again."""
        end = now() + min(self._ttl / 3, _WAIT_SECONDS_MAX)
        while now() < end and not _has_spare_socket():
            await asyncio.sleep(_SOCKET_PAUSE_SECONDS)

    async def _leave(self, holder: str) -> None:
        """Leaves the queue, or releases a lock that was handed over meanwhile."""
        url = key_target(self._key, op="unlock", holder=holder)
        with contextlib.suppress(TrilithError):  # Both expire anyway.
            await self._background.call(Request("renewal", "POST", url, _REVISION))

    # ---- one attempt ----

    async def _grant(self) -> None:
        # The id is chosen only now, so that copies of a process that waits without a queue cannot
        # adopt each other's key.
        if not (self._may_exist or self._may_be_queued):
            self._holder = os.urandom(16).hex()
        if self._wait != 0 and _has_spare_socket():
            _socket_users.add(self)
        if self not in _socket_users:
            return await self._put(0)

        try:
            self._may_be_queued = True
            revision, is_new = await self._request_lock()
        except TrilithError as error:
            if error.code == "lock_held":
                raise ConditionFailed(error.code, error.message, error.status) from None
            if error.code not in _NO_QUEUE:
                raise
            self._may_be_queued = False
            return await self._put(0)
        if is_new:
            self.fence = revision
            return None

        # A copy of this process may have continued the same wait. Only one can replace the id.
        self._holder, self._may_exist = os.urandom(16).hex(), False
        return await self._put(revision)

    async def _request_lock(self) -> tuple[int, bool]:
        """Waits at a node for a third of the TTL, so that the lock is fresh enough if the request
        gets it."""
        seconds = min(self._ttl / 3, _WAIT_SECONDS_MAX, max(self._deadline - now(), 0))
        # A request that waits has a socket of its own, which a burst of free locks must not need.
        if self._transport.has_many_waits and not self._has_reached_cluster:
            seconds = 0
        wait = f"{math.ceil(seconds * 1000)}ms"
        url = key_target(self._key, op="lock", ttl=self._ttl, holder=self._holder, wait=wait)
        request = Request("renewal", "POST", url, _decode_grant, self._value, wait_seconds=seconds)
        request.attempt_seconds = urgent_attempt_seconds(self._ttl)
        async with asyncio.timeout(self._seconds_left() if self._has_reached_cluster else None):
            return await self._transport.call(request)

    async def _put(self, revision: int) -> None:
        """Writes the lock's key if it has this revision, which is 0 for an absent key."""
        try:
            self.fence = await self._store.put(
                self._key,
                self._value,
                ttl=self._ttl,
                if_revision=revision,
                content_type=self._content_type,
            )
            self._may_exist = True  # A renewal may still fail before the lock is acquired.
        except OutcomeUnknown:
            self._may_exist = True
            raise
        except ConditionFailed:
            item = await self._store.get_item(self._key) if self._may_exist else None
            if item is None or item.content_type != self._content_type:
                raise
            self.fence = item.revision
            await self._renew(self._transport)

    # ---- holding ----

    def _renewal(self) -> Request[int]:
        url = key_target(self._key, op="touch", ttl=self._ttl)
        return Request("renewal", "POST", url, _REVISION, headers={"If-Match": f'"{self.fence}"'})

    async def _release(self) -> None:
        url, headers = key_target(self._key, op="unlock"), {"If-Match": f'"{self.fence}"'}
        try:
            await self._background.call(
                Request("write", "POST", url, _REVISION, headers=headers, key=self._key)
            )
        except TrilithError as error:
            if error.code not in _NO_QUEUE:
                raise
            await Store(self._background).delete(self._key, if_revision=self.fence)
