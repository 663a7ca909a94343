"""Optimistic transactions: a function reads keys, and its writes are committed if these keys have
not changed."""

import inspect
import operator
import re
from typing import Any, Self

from . import txn
from ._data import Item, Key, Value, decode, key_bytes
from ._errors import (
    Closed,
    ClusterChanged,
    Compacted,
    ConditionFailed,
    Conflict,
    NotFound,
    TrilithError,
)
from ._io.turns import Turns
from ._runtime import now, pauses
from ._store import Store
from ._transport import Transport

CHECK_SECONDS = 0.1  # the time until a run's reads are first checked, which doubles with each check


def _add(value: bytes | None, by: int) -> bytes:
    """Returns the result of an increment, or raises the error that a node would report."""
    if value is not None and not (
        re.fullmatch(rb"[-+]\d{1,19}|\d{1,20}", value) and -(2**63) <= int(value) < 2**63
    ):
        raise TrilithError("not_integer", "the value is not a 64-bit integer")
    total = int(value or 0) + by
    if not -(2**63) <= total < 2**63:
        raise TrilithError("overflow", "the sum does not fit into 64 bits")
    return b"%d" % total


def _expiry_of(write: txn.Operation) -> dict[str, Any]:
    """Returns the options with which a write sets or keeps the expiry of its key."""
    return {
        name: write.json[name] for name in ("ttl", "lease", "keep_expiry") if name in write.json
    }


def check_finished(result: object) -> None:
    """Raises TypeError if a transaction's function has returned code that has not run, whose writes
    would be lost."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError(
            "the transaction's function has returned a coroutine; "
            "async code needs trilith.aio and await"
        )
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the transaction's function has returned a generator; use a loop or a list")


class Draft:
    """What one run of a transaction's function has read, written and required.

    Values from different moments can make a correct function loop for ever. Without shards a run
    therefore reads at a checkpoint. With shards a checkpoint delays all writes, so the reads of a
    long run are checked instead.
    """

    def __init__(self, transport: Transport, deadline: float) -> None:
        self.store = Store(transport)
        self._transport, self._deadline = transport, deadline
        self._deadline_max = deadline + transport.settings.timeout
        self._delayed_count = 0  # the number of pending reads that had to wait for their turn
        self._delayed_since = 0.0  # the time up to which their delay has been added to the deadline
        self._beginning = Turns(1)
        self._has_begun = False
        self._position: str | None = None  # the checkpoint of all reads so far
        self._has_lost_position = False
        self._checked_count = 1  # the number of reads that are known to be consistent
        self._check_seconds = CHECK_SECONDS
        self._check_at = now() + CHECK_SECONDS
        self.failure: Conflict | None = None  # the reason why the run was aborted
        self.reads: dict[bytes, Item | None] = {}
        self.writes: dict[bytes, txn.Operation] = {}
        self.required: list[txn.Condition] = []
        self.has_ended = False

    def check_open(self) -> None:
        if self.has_ended:
            raise Closed("closed", "a transaction can be used only until its function returns")

    def write(self, operation: txn.Operation) -> None:
        self.check_open()
        self.writes[operation.key] = operation

    async def get(self, key: Key) -> bytes | None:
        self.check_open()
        name = key_bytes(key)
        write = self.writes.get(name)
        if name in self.reads or (write and write.json["op"] != "incr") or self.failure:
            # A loop over cached values must not block other tasks.
            await self._transport.io.sleep(0)
        else:
            read = self._read_delayed if self._transport.is_busy else self._read
            # A concurrent read may finish first.
            self.reads.setdefault(name, await read(name))
        await self._check_run()
        if write and write.json["op"] != "incr":
            return decode("value", write.json) if write.json["op"] == "put" else None
        item = self.reads[name]
        value = item.value if item else None
        return _add(value, write.json["by"]) if write else value

    async def _read_delayed(self, key: bytes) -> Item | None:
        """Reads a key, and postpones the deadline meanwhile. Otherwise an overloaded client would
        abort every run after it has served its reads. Concurrent delays count only once."""
        if self._delayed_count == 0:
            self._delayed_since = now()
        self._delayed_count += 1
        try:
            return await self._read(key)
        finally:
            self._delayed_count -= 1
            since, self._delayed_since = self._delayed_since, now()
            self._deadline = min(self._deadline + self._delayed_since - since, self._deadline_max)

    async def _begin(self) -> None:
        if not self._has_begun and not await self._transport.has_shards():
            self._position = await self.store.checkpoint()
        self._has_begun = True

    async def _read(self, key: bytes) -> Item | None:
        if not self._has_begun:
            await self._beginning.run(self._transport.io, self._begin)
        try:
            return await self.store.get_item(key, at=self._position)
        except ClusterChanged:
            raise
        except Compacted:
            self._position, self._has_lost_position = None, True
            return await self.store.get_item(key)

    async def _check_run(self) -> None:
        """Raises Conflict if the timeout has passed, or if a check is due and finds a changed
        key."""
        self._transport.check_usable()
        if now() >= self._deadline:
            self.failure = Conflict("timeout", "the transaction has not ended within the timeout")
        if not self.failure and (self._has_lost_position or now() >= self._check_at):
            self._check_seconds *= 2
            self._check_at = now() + self._check_seconds
            if not await self.is_consistent():
                self.failure = Conflict(
                    "conflict", "another client has changed a key that the transaction has read"
                )
        if self.failure:
            raise self.failure.with_traceback(None)

    def read_conditions(self) -> list[txn.Condition]:
        return [
            txn.has_revision(key, item.revision if item else 0) for key, item in self.reads.items()
        ]

    async def is_consistent(self) -> bool:
        """Returns whether all values that were read have existed at the same moment."""
        count = len(self.reads)
        if self._position or count <= self._checked_count:
            return True
        if not await self._is_current():
            return False
        self._checked_count = count
        return True

    async def _is_current(self) -> bool:
        return bool(await self.store.txn(when=self.read_conditions()))

    async def commit(self) -> bool:
        """Executes the writes, or returns False if a key has changed since it was read."""
        if not self.writes and not self.required:
            return await self.is_consistent()
        if await self.store.txn(
            when=self.read_conditions() + self.required, then=self.writes.values()
        ):
            return True
        if (
            self.required
            and not await self.store.txn(when=self.required)
            and (len(self.reads) <= 1 or await self._is_current())
        ):
            raise ConditionFailed(
                "condition_failed", "a required condition of the transaction does not hold"
            )
        return False


class Runs:
    """Decides how often a transaction's function runs. The caller runs the function, in its own
    thread or task."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport.bound()
        self._deadline, self._pauses = now() + transport.settings.timeout, pauses()
        self.draft = Draft(self._transport, self._deadline)

    async def finish(self, has_raised: bool) -> bool:
        """Returns whether the function's result or exception stands. Otherwise it prepares the next
        run."""
        self.draft.has_ended = True
        if not self.draft.failure and await (
            self.draft.is_consistent() if has_raised else self.draft.commit()
        ):
            return True
        if now() >= self._deadline:
            raise self.draft.failure or Conflict(
                "conflict", "other clients have kept changing the keys that the transaction reads"
            )
        await self._transport.io.sleep(next(self._pauses))
        self.draft = Draft(self._transport, self._deadline)
        return False


class Writer:
    """The methods of a transaction that send no request, and are therefore the same in both
    interfaces."""

    def __init__(self, draft: Draft) -> None:
        self._draft = draft

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: int | None = None,
        lease: str | None = None,
        keep_expiry: bool = False,
        content_type: str | None = None
    ) -> Self:
        """Stores the value at the commit. With `keep_expiry` the key keeps its deadline or lease,
        which may be that of an earlier write of the transaction."""
        expiry: dict[str, Any] = {"ttl": ttl, "lease": lease, "keep_expiry": keep_expiry}
        earlier = self._draft.writes.get(key_bytes(key))
        if keep_expiry and earlier and ttl is None and lease is None:
            if earlier.json["op"] == "delete":
                raise NotFound("not_found", "the transaction has deleted the key")
            if earlier.json["op"] == "put" or _expiry_of(earlier):
                expiry = _expiry_of(earlier)
        self._draft.write(txn.put(key, value, content_type=content_type, **expiry))
        return self

    def delete(self, key: Key) -> Self:
        """Deletes the key at the commit."""
        self._draft.write(txn.delete(key))
        return self

    def incr(
        self, key: Key, by: int = 1, *, ttl: int | None = None, lease: str | None = None
    ) -> Self:
        """Adds to an integer value at the commit. The key is not read, so other increments cause no
        conflict."""
        by = operator.index(by)
        write = self._draft.writes.get(key_bytes(key), txn.incr(key, 0))
        earlier = write.json
        expiry = _expiry_of(txn.incr(key, ttl=ttl, lease=lease)) or _expiry_of(write)
        if earlier["op"] == "incr":
            self._draft.write(txn.incr(key, earlier["by"] + by, **expiry))
        elif earlier["op"] == "delete":
            self.put(key, _add(None, by), content_type="text/plain", **expiry)
        else:
            value = _add(decode("value", earlier), by)
            self.put(key, value, content_type=earlier.get("content_type"), **expiry)
        return self

    def require(self, condition: txn.Condition) -> Self:
        """Makes the transaction raise ConditionFailed unless the condition holds at the commit."""
        self._draft.check_open()
        self._draft.required.append(condition)
        return self


class Transaction(Writer):
    """The argument of the function that Client.transact() runs."""

    async def get(self, key: Key) -> bytes | None:
        """Returns the value after the transaction's own writes, or None if the key is absent."""
        return await self._draft.get(key)
