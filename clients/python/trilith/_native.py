"""Threads of the operating system, also in a program whose standard library gevent has patched.

asyncio allows one running event loop in each such thread. A loop in a greenlet would also stop
while another greenlet computes, and would continue in the child of a fork().
"""

import asyncio
import contextlib
import queue
import select
import selectors
import sys
import threading
from collections.abc import Callable
from types import ModuleType
from typing import Any, Generic, TypeVar

T = TypeVar("T")


def _gevent() -> Any:
    """Returns the module gevent if it has patched anything, and otherwise None."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and getattr(monkey, "saved", None) else None


def original(module: ModuleType, name: str) -> Any:
    """Returns a member of a standard module as it was before any patch by gevent."""
    gevent = _gevent()
    return gevent.monkey.get_original(module.__name__, name) if gevent else getattr(module, name)


def new_mutex() -> contextlib.AbstractContextManager[bool]:
    """Returns a reentrant lock between threads. A greenlet must not yield while it holds the
    lock."""
    mutex: contextlib.AbstractContextManager[bool] = sys.modules["_thread"].RLock()
    return mutex


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Returns an event loop for the calling thread that never switches to gevent's hub.

    An exiting interpreter ends daemon threads with pthread_exit(), which crashes the process on the
    stack of a greenlet.
    """
    if not _gevent() or sys.platform == "win32":
        return asyncio.new_event_loop()

    class Selector(selectors.PollSelector):
        _selector_cls = original(select, "poll")

    return asyncio.SelectorEventLoop(Selector())


def start_thread(function: Callable[[], None], name: str) -> Callable[[], None]:
    """Starts a daemon thread, and returns a function that waits for its end. Raises RuntimeError on
    failure."""
    if not (gevent := _gevent()):
        thread = threading.Thread(target=function, name=name, daemon=True)
        thread.start()
        return thread.join

    def run() -> None:
        try:
            function()
            gevent.get_hub().destroy(destroy_loop=True)  # The thread's hub has file descriptors.
        finally:
            ended.put(None)

    def join() -> None:
        ended.put(ended.get())

    ended = original(queue, "SimpleQueue")()
    original(sys.modules["_thread"], "start_new_thread")(run, ())
    return join


class Mailbox(Generic[T]):
    """Passes one value from any thread to the thread or greenlet that has created the mailbox."""

    def __init__(self) -> None:
        self._values: queue.SimpleQueue[T] = original(queue, "SimpleQueue")()
        self._hub: Any = None
        # A signal handler may run in the hub, which cannot yield.
        if (gevent := _gevent()) and gevent.getcurrent() is not gevent.get_hub():
            self._hub, self._waiter = gevent.get_hub(), gevent.hub.Waiter()

    def put(self, value: T) -> None:
        self._values.put(value)
        if self._hub is not None and (loop := self._hub.loop) is not None:
            loop.run_callback_threadsafe(self._waiter.switch, None)

    def get(self) -> T:
        """Waits for the value. Other greenlets run meanwhile."""
        if self._hub is not None:
            # Without an active watcher, the hub would conclude that the greenlet waits for ever.
            with self._hub.loop.async_() as watcher:
                watcher.start(lambda: None)
                try:
                    self._waiter.get()
                finally:
                    watcher.stop()
        return self._values.get()
