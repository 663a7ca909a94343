"""The client for asyncio."""

import copy
from collections.abc import Awaitable, Callable, Sequence
from typing import Self, TypeVar

from ._data import Key, Value
from ._io import Io
from ._leases import Lease
from ._locks import Lock
from ._mirror import Mirror
from ._settings import Path, Settings, make_settings
from ._store import Store
from ._transact import Runs, Transaction, check_finished
from ._transport import Transport
from ._watches import Watch

T = TypeVar("T")


class Client(Store):
    """A client of one cluster, which all tasks of an event loop may share."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(Transport(settings))
        self.settings = settings

    def _through(self, io: Io) -> Self:
        """Returns a client with the same state, whose coroutines wait through `io`."""
        client = copy.copy(self)
        client._transport = self._transport.through(io)
        return client

    async def transact(self, function: Callable[[Transaction], Awaitable[T]]) -> T:
        """Runs the function as a serializable transaction, again after each conflict, and returns
        its result."""
        runs = Runs(self._transport)
        while True:
            try:
                result = await function(Transaction(runs.draft))
                check_finished(result)
            except Exception:
                if await runs.finish(has_raised=True):
                    raise
            else:
                if await runs.finish(has_raised=False):
                    return result

    def watch(
        self,
        key: Key | None = None,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        since: str | None = None,
        previous: bool = False,
        keys_only: bool = False
    ) -> Watch:
        """Watches a key or a range, from now on or after the position `since`."""
        return Watch(
            self._transport,
            since,
            key=key,
            prefix=prefix,
            start=start,
            end=end,
            previous=previous,
            keys_only=keys_only,
        )

    def mirror(
        self, *, prefix: Key | None = None, start: Key | None = None, end: Key | None = None
    ) -> Mirror:
        """Loads a range into memory, and keeps the copy current."""
        return Mirror(self._transport, prefix=prefix, start=start, end=end)

    def lease(self, ttl: int = 10, *, tag: Key | None = None) -> Lease:
        """Grants a lease that renews itself. With shards it needs a tag, and its keys must contain
        `{tag}`."""
        return Lease(self._transport, ttl, tag)

    def lock(
        self, key: Key, *, ttl: int = 10, wait: float | None = None, value: Value | None = None
    ) -> Lock:
        """Acquires a lock that renews itself, and stores `value` in its key. Raises Conflict if the
        lock is not free within `wait` seconds."""
        return Lock(self._transport, key, ttl, wait, value)

    async def close(self) -> None:
        """Ends all connections and tasks. Locks and leases that are still held count as lost, and
        expire."""
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def connect(
    endpoints: str | Sequence[str] | None = None,
    *,
    token: str | None = None,
    token_file: Path | None = None,
    ca: Path | None = None,
    client_cert: Path | None = None,
    client_key: Path | None = None,
    timeout: float = 10,
    routing: bool = True,
    allow_plain_token: bool | None = None
) -> Client:
    """Returns a client for the nodes at "HOST:PORT,HOST:PORT". It opens connections when it needs
    them.

    The defaults come from TRILITH_ENDPOINTS, TRILITH_TOKEN_FILE, TRILITH_CA, TRILITH_CLIENT_CERT,
    TRILITH_CLIENT_KEY and TRILITH_ALLOW_PLAIN_TOKEN. `timeout` limits each request with all its
    retries, in seconds.
    """
    return Client(
        make_settings(
            endpoints,
            token,
            token_file,
            ca,
            client_cert,
            client_key,
            timeout,
            routing,
            allow_plain_token,
        )
    )
