"""The blocking interface. Each class passes its calls to the class of the same name in
trilith.aio."""

import contextlib
import functools
import os
import weakref
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar

from . import aio
from ._data import Change, Item, Key
from ._errors import Closed
from ._leases import Renewed
from ._native import unlock
from ._runtime import Resource
from ._settings import Settings
from ._store import Scan
from ._thread import ClientThread
from ._transact import Draft, Runs, Writer, check_finished
from ._versions import VersionIndex, VersionsScan
from .txn import Condition, Operation, Result

P = ParamSpec("P")
T = TypeVar("T")
InnerT = TypeVar("InnerT")
ResourceT = TypeVar("ResourceT", bound=Resource)
RenewedT = TypeVar("RenewedT", bound=Renewed)


class _Resource(Generic[ResourceT]):
    def __init__(self, client: "Client", inner: ResourceT) -> None:
        self._client = client  # a reference that keeps the client's thread running
        self._thread, self._inner = client._thread, inner
        self._was_entered = False
        try:
            self._run(inner.__aenter__)
        except BaseException:  # An interruption may come just after a lock was acquired.
            self.close()
            raise

    def _run(self, begin: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._thread.run(begin)

    def close(self) -> None:
        """Ends the watch or the mirror, revokes the lease, or releases the lock."""
        with contextlib.suppress(Closed):
            self._run(self._inner.close)

    def __enter__(self) -> Self:
        if self._was_entered:
            raise RuntimeError(
                f"a {type(self).__name__} serves only one `with` block; "
                "get a new one from the client"
            )
        self._was_entered = True
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.close()


class _Renewed(_Resource[RenewedT]):
    @property
    def is_lost(self) -> bool:
        """True once the holder can no longer rely on the lock or lease, which includes the time
        after its release."""
        return self._thread.is_inherited or self._inner.is_lost

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until `is_lost` is true or the timeout has passed, and returns `is_lost`."""
        return self.is_lost or self._thread.run(lambda: self._inner.wait_lost(timeout))

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            self._thread.run(lambda: self._inner.__aexit__(None))
        else:
            self.close()


class Lease(_Renewed[aio.Lease]):
    """A common deadline for the keys that are written with `lease=id`."""

    @property
    def id(self) -> str:
        return self._inner.id


class Lock(_Renewed[aio.Lock]):
    """A key that only one client at a time can create."""

    @property
    def fence(self) -> int:
        """The fencing token, which rises with each holder."""
        return self._inner.fence

    @property
    def held(self) -> Condition:
        """The condition that this holder still has the lock."""
        return self._inner.held


class Watch(_Resource[aio.Watch], Iterator[Change]):
    """Yields each change of a key or a range once, in order. After Unavailable, the iteration can
    be continued."""

    @property
    def position(self) -> str | None:
        """The position after the last revision whose changes have all been yielded."""
        return self._inner.position

    def _run(self, begin: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self._thread.run_here(begin)

    def __next__(self) -> Change:
        self._thread.check_usable()
        try:
            with self._thread.state_mutex:
                change = self._inner._take_change()
        except BaseException:
            unlock(self._thread.state_mutex)  # See CallerIo.run().
            raise
        if change := change or self._run(self._inner._next_change):
            return change
        raise StopIteration

    def next_revision(self) -> list[Change]:
        """Waits for the next revision, and returns its changes together. The list is empty if the
        watch is closed."""
        return self._run(self._inner.next_revision)


class Mirror(_Resource[aio.Mirror]):
    """A local copy of a range that stays current. Its reads send no request."""

    @property
    def is_stale(self) -> bool:
        """True while the copy is known not to follow the cluster."""
        return self._inner.is_stale

    def get(self, key: Key) -> bytes | None:
        """Returns the value in the copy, or None if the key is absent."""
        self._thread.check_process()
        return self._inner.get(key)

    def snapshot(self) -> dict[bytes, bytes]:
        """Returns all keys and values in a new dictionary, which has each transaction completely or
        not at all."""
        self._thread.check_process()
        return self._inner.snapshot()

    def snapshots(self) -> Iterator[dict[bytes, bytes]]:
        """Yields a snapshot now and after changes, until the mirror is closed. A slow reader skips
        states."""
        snapshots = self._inner.snapshots()
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield self._thread.run(snapshots.__anext__)


class Transaction(Writer):
    """The argument of the function that Client.transact() runs."""

    def __init__(self, draft: Draft, thread: ClientThread) -> None:
        super().__init__(draft)
        self._thread = thread

    def get(self, key: Key) -> bytes | None:
        """Returns the value after the transaction's own writes, or None if the key is absent."""
        return self._thread.run_here(lambda: self._draft.get(key))


def _pages(
    client: "Client", thread: ClientThread, next_page: Callable[[], Coroutine[Any, Any, list[T]]]
) -> Iterator[T]:
    """Yields the elements of all pages. The reference to the client keeps it open."""
    while page := thread.run_here(next_page):
        yield from page


def _items(client: "Client", scan: Scan) -> Iterator[Item]:
    return _pages(client, client._thread, scan.next_page)


def _indexes(client: "Client", scan: VersionsScan) -> Iterator[VersionIndex]:
    return _pages(client, client._thread, scan.next_page)


def _awaiting(
    method: Callable[Concatenate[aio.Client, P], Coroutine[Any, Any, T]]
) -> Callable[Concatenate["Client", P], T]:
    """Returns a method with the same parameters that waits for the result."""

    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        thread = self._thread
        return thread.run_here(lambda: method(thread.direct, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


def _wrapping(
    method: Callable[Concatenate[aio.Client, P], InnerT],
    wrap: Callable[["Client", InnerT], T],
    in_background: bool = False,
) -> Callable[Concatenate["Client", P], T]:
    """Returns a method with the same parameters that gives the resulting object a blocking
    interface. With `in_background`, the object runs in the client's event loop."""

    def call(self: "Client", /, *args: P.args, **kwargs: P.kwargs) -> T:
        client = self._thread.client if in_background else self._thread.direct
        return wrap(self, method(client, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


class Client:
    """A client of one cluster, which all threads may share. The child of a fork() may continue to
    use it."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._threads: dict[int, ClientThread] = {}  # by process id

    @property
    def _thread(self) -> ClientThread:
        """The thread of this process, which starts at the first use."""
        pid = os.getpid()
        if pid not in self._threads:
            thread = ClientThread(aio.Client(self._settings))
            if self._threads.setdefault(pid, thread) is thread:
                weakref.finalize(self, thread.stop).atexit = False
            else:  # A concurrent call was faster.
                thread.close()
        return self._threads[pid]

    get = _awaiting(aio.Client.get)
    get_item = _awaiting(aio.Client.get_item)
    put = _awaiting(aio.Client.put)
    append = _awaiting(aio.Client.append)
    incr = _awaiting(aio.Client.incr)
    touch = _awaiting(aio.Client.touch)
    delete = _awaiting(aio.Client.delete)
    count = _awaiting(aio.Client.count)
    delete_range = _awaiting(aio.Client.delete_range)
    checkpoint = _awaiting(aio.Client.checkpoint)
    versions = _awaiting(aio.Client.versions)
    get_version = _awaiting(aio.Client.get_version)
    scan = _wrapping(aio.Client.scan, _items)
    versions_scan = _wrapping(aio.Client.versions_scan, _indexes)
    watch = _wrapping(aio.Client.watch, Watch)
    mirror = _wrapping(aio.Client.mirror, Mirror, in_background=True)
    lease = _wrapping(aio.Client.lease, Lease, in_background=True)
    lock = _wrapping(aio.Client.lock, Lock, in_background=True)

    def txn(
        self,
        *,
        when: Iterable[Condition] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
    ) -> Result:
        """Atomically executes `then` if all conditions in `when` hold, and `otherwise` if not."""
        # The application's generators may wait, which they must not do with the client's mutex.
        when, then, otherwise = list(when), list(then), list(otherwise)
        thread = self._thread
        return thread.run_here(lambda: thread.direct.txn(when=when, then=then, otherwise=otherwise))

    def transact(self, function: Callable[[Transaction], T]) -> T:
        """Runs the function as a serializable transaction, again after each conflict, and returns
        its result."""
        thread = self._thread
        runs = Runs(thread.direct._transport)
        while True:
            try:
                result = function(Transaction(runs.draft, thread))
                check_finished(result)
            except Exception:
                if thread.run_here(lambda: runs.finish(has_raised=True)):
                    raise
            else:
                if thread.run_here(lambda: runs.finish(has_raised=False)):
                    return result

    def close(self) -> None:
        """Ends all connections and the thread. Locks and leases that are still held count as lost,
        and expire."""
        self._thread.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _blocking(function: Callable[P, aio.Client]) -> Callable[P, Client]:
    """Returns a function with the same parameters that creates a blocking client."""

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> Client:
        return Client(function(*args, **kwargs).settings)

    return call


connect = _blocking(aio.connect)
