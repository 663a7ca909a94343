"""Threads and waits of the operating system, also in a program whose standard library gevent has
patched.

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
import time
from collections.abc import Callable, Iterator
from importlib import import_module
from types import ModuleType
from typing import Any, Generic, TypeAlias, TypeVar

T = TypeVar("T")
Mutex: TypeAlias = "threading.RLock"


def _gevent() -> Any:
    """Returns the module gevent if it has patched anything, and otherwise None."""
    monkey = sys.modules.get("gevent.monkey")
    return sys.modules["gevent"] if monkey and getattr(monkey, "saved", None) else None


def original(module: ModuleType, name: str) -> Any:
    """Returns a member of a standard module as it was before any patch by gevent."""
    gevent = _gevent()
    return gevent.monkey.get_original(module.__name__, name) if gevent else getattr(module, name)


def _cooperating() -> Any:
    """Returns the module gevent if a wait has to let other greenlets run, and otherwise None."""
    gevent = _gevent()
    # A signal handler may run in the hub, which cannot yield.
    return gevent if gevent and gevent.getcurrent() is not gevent.get_hub() else None


def new_mutex() -> Mutex:
    """Returns a reentrant lock between threads. A greenlet must not yield while it holds the
    lock."""
    mutex: Mutex = sys.modules["_thread"].RLock()
    return mutex


def unlock(mutex: Mutex) -> int:
    """Releases the mutex as often as this thread holds it, and returns that number for relock().
    A signal handler that has interrupted the holder must do so before it waits for other threads.
    """
    depth = 0
    try:
        while True:
            mutex.release()
            depth += 1
    except RuntimeError:
        return depth


def relock(mutex: Mutex, depth: int) -> None:
    for _ in range(depth):
        mutex.acquire()


@contextlib.contextmanager
def unlocked(mutex: Mutex) -> Iterator[None]:
    depth = unlock(mutex)
    try:
        yield
    finally:
        relock(mutex, depth)


def new_event_loop(mutex: Mutex) -> asyncio.AbstractEventLoop:
    """Returns an event loop for the calling thread, which releases the mutex while it waits.

    The loop never switches to gevent's hub. An exiting interpreter ends daemon threads with
    pthread_exit(), which crashes the process on the stack of a greenlet.
    """
    selector: Any
    if _gevent() and sys.platform != "win32":

        class Selector(selectors.PollSelector):
            _selector_cls = original(select, "poll")

        selector = Selector()
    else:
        selector = selectors.DefaultSelector()
    wait = selector.select

    def wait_unlocked(timeout: float | None = None) -> Any:
        with unlocked(mutex):
            return wait(timeout)

    selector.select = wait_unlocked
    return asyncio.SelectorEventLoop(selector)


def sleep(seconds: float) -> None:
    """Waits, and lets other greenlets run."""
    if gevent := _cooperating():
        gevent.sleep(max(seconds, 0))
    elif seconds > 0:
        original(time, "sleep")(seconds)


class Poll:
    """Tells whether a socket is ready. A failed or closed connection counts as ready."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        if sys.platform != "win32":
            self._reading = original(select, "poll")()
            self._reading.register(descriptor, select.POLLIN)

    def is_readable(self) -> bool:
        if sys.platform == "win32":
            return any(original(select, "select")([self._descriptor], [], [], 0))
        return bool(self._reading.poll(0))

    def wait(self, seconds: float, or_writable: bool) -> bool:
        """Returns whether the socket has become ready in time. Other greenlets run meanwhile."""
        gevent = _cooperating()
        if sys.platform == "win32":
            wait = import_module("gevent.select").select if gevent else original(select, "select")
            own = [self._descriptor]
            return any(wait(own, own if or_writable else [], own, seconds))

        poll = self._reading
        if gevent or or_writable:
            poll = (import_module("gevent.select").poll if gevent else original(select, "poll"))()
            poll.register(self._descriptor, select.POLLIN | (select.POLLOUT if or_writable else 0))
        return bool(poll.poll(1000 * seconds))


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
        if gevent := _cooperating():
            self._hub, self._waiter = gevent.get_hub(), gevent.hub.Waiter()

    def put(self, value: T) -> None:
        self._values.put(value)
        if self._hub is not None and (loop := self._hub.loop) is not None:
            loop.run_callback_threadsafe(self._waiter.switch, None)

    def get(self, seconds: float | None = None) -> T | None:
        """Waits for the value, or returns None after this time. Other greenlets run meanwhile."""
        if self._hub is not None:
            # Without an active watcher, the hub would conclude that the greenlet waits for ever.
            with self._hub.loop.async_() as watcher, _gevent().Timeout(seconds, False):
                watcher.start(lambda: None)
                try:
                    self._waiter.get()
                finally:
                    watcher.stop()
            seconds = 0
        try:
            return self._values.get(timeout=seconds)
        except queue.Empty:
            return None
