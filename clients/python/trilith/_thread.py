"""The threads of a blocking client. Requests, transactions and watches run on their caller's
thread. Locks, leases and mirrors work between calls too, so they run in the event loop of a
background thread."""

import asyncio
import contextlib
import queue
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

from . import aio
from ._errors import Closed
from ._io.caller import CallerIo
from ._native import Mailbox, new_event_loop, new_mutex, original, start_thread, unlocked

T = TypeVar("T")


class ClientThread:
    """Runs a client for asyncio on behalf of other threads."""

    def __init__(self, client: aio.Client) -> None:
        self.client = client
        self.state_mutex = new_mutex()  # held by the thread that runs a coroutine of the client
        self._io = CallerIo(self.state_mutex)
        self.direct = client._through(self._io)  # the same client, for the coroutines of run_here()
        self._stopping = asyncio.Event()
        self._mutex = new_mutex()  # reentrant, because a signal handler may call close()
        self._is_closed = False
        self._calls: dict[object, asyncio.Future[Any]] = {}
        # None if there is no thread, and the callers run the loop
        self._join: Callable[[], None] | None = None
        created: queue.SimpleQueue[asyncio.AbstractEventLoop | Exception] = original(
            queue, "SimpleQueue"
        )()
        try:
            self._join = start_thread(lambda: self._run_loop(created.put), "trilith")
        except RuntimeError as error:
            if "shutdown" not in str(error):
                raise
            # Python 3.12 starts no threads while it exits.
            created.put(new_event_loop(self.state_mutex))
        if isinstance(loop := created.get(), Exception):
            raise loop
        self._loop: asyncio.AbstractEventLoop = loop
        client._transport.loop_io.bind(loop)

    @property
    def is_inherited(self) -> bool:
        """True in the child of a fork(), where the thread does not exist, and the sockets are the
        parent's."""
        return self._io.is_inherited

    def check_process(self) -> None:
        self._io.check_process()

    def check_usable(self) -> None:
        self._io.check_process()
        if self._is_closed:
            raise Closed("closed", "the client is closed")

    def run_here(self, begin: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Executes begin() on the calling thread, and returns the result. The coroutine must belong
        to `direct`."""
        self.check_usable()
        return self._io.run(begin())

    def run(self, begin: Callable[[], Awaitable[T]]) -> T:
        """Awaits begin() in the event loop, and returns the result. An interruption, as by Ctrl-C,
        cancels the call."""
        self.check_process()
        done: Mailbox[asyncio.Future[T]] = Mailbox()

        async def call() -> T:
            return await begin()

        def start() -> None:
            self._calls[done] = self._loop.create_task(call())
            self._calls[done].add_done_callback(lambda _: done.put(self._calls.pop(done)))

        try:
            with unlocked(self.state_mutex):
                with self._mutex:
                    self.check_usable()
                    if not self._join:
                        with self.state_mutex:
                            return self._loop.run_until_complete(call())
                    self._loop.call_soon_threadsafe(start)
                task = done.get()
        except BaseException:
            with contextlib.suppress(RuntimeError):  # The event loop may be closed.
                self._loop.call_soon_threadsafe(
                    lambda: done in self._calls and self._calls[done].cancel()
                )
            raise
        assert task is not None
        return task.result()

    def stop(self) -> None:
        """Makes the thread close the client and end."""
        if self.is_inherited:
            return
        with self._mutex:
            if not self._is_closed:
                self._is_closed = True
                self._loop.call_soon_threadsafe(self._stopping.set)
                if not self._join:
                    with self.state_mutex, contextlib.closing(self._loop):
                        self._loop.run_until_complete(self._serve())

    def close(self) -> None:
        self.stop()
        if self._join and not self.is_inherited:
            with unlocked(self.state_mutex):
                self._join()

    def _run_loop(self, report: Callable[[asyncio.AbstractEventLoop | Exception], None]) -> None:
        try:
            # Under gevent, a loop works only in the thread that has created it.
            loop = new_event_loop(self.state_mutex)
        except Exception as error:
            report(error)
            return
        report(loop)
        with self.state_mutex, asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(self._serve())

    async def _serve(self) -> None:
        await self._stopping.wait()
        await self.client.close()
        # The calls fail by themselves now. Canceling them would hide whether a write was sent.
        await asyncio.gather(*self._calls.values(), return_exceptions=True)
