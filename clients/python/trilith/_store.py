"""The requests of the data API. Transactions with a function, watches and locks are built on
them."""

import json
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from typing import Any, TypeAlias, TypeVar

from ._data import (
    BINARY_PAGE_TYPE,
    Item,
    Key,
    Value,
    decode,
    decode_binary_page,
    item_of_json,
    item_of_response,
    key_bytes,
    key_target,
    target,
    text_of,
    value_bytes,
)
from ._errors import Compacted, NotFound, VersionNotKept
from ._http import Response
from ._transport import Request, Transport, member
from ._versions import VersionIndex, VersionsScan, decode_index
from .txn import Condition, Operation, Result

T = TypeVar("T")

PAGE_ITEMS = 1000
_RANGE_SECONDS = 6.0  # more than the time for which a node works on a count before it responds
_REVISION = member("revision", int)
_encode_json = json.JSONEncoder(ensure_ascii=False, check_circular=False).encode
_SCAN_COMPACTED = (
    "the history does not reach back to the beginning of the scan; use `trilith backup` for a "
    "consistent copy, or independent_pages=True to read each page at its own moment"
)


_Page: TypeAlias = tuple[list[Item], int, bytes | None]  # the items, their count, and `next`


def _decode_page(response: Response) -> _Page:
    if text_of(response.headers, b"content-type") == BINARY_PAGE_TYPE:
        items, after = decode_binary_page(response.body)
        return items, len(items), after
    page = json.loads(response.body)
    items = [item_of_json(members) for members in page.get("items", ())]
    return items, int(page["count"]), None if page["next"] is None else decode("next", page)


def _decode_page_and_revision(response: Response) -> tuple[_Page, int]:
    return _decode_page(response), int(response.headers.get(b"trilith-revision", 0))


def lease_grant(ttl: int, tag: Key | None) -> Request[str]:
    return Request("write", "POST", target("/v1/leases", ttl=ttl, tag=tag), member("lease", str))


def lease_renewal(lease: str) -> Request[int]:
    return Request("renewal", "POST", target("/v1/leases/", lease.encode()), member("ttl", int))


def lease_revocation(lease: str) -> Request[int]:
    return Request("write", "DELETE", target("/v1/leases/", lease.encode()), member("deleted", int))


class Scan(AsyncIterator[Item]):
    """The items of a range, which are fetched one page at a time. Without a position, the scan
    finds one for all its pages, unless they may be independent."""

    def __init__(
        self,
        transport: Transport,
        limit: int | None,
        position: str | None,
        /,
        *,
        is_independent: bool,
        **parameters: Value | None,
    ) -> None:
        if limit is not None and limit < 0:
            raise ValueError("the limit must not be negative")
        self._transport, self._left, self._parameters = transport.bound(), limit, parameters
        self._position = position
        self._has_own_position = position is None and not is_independent
        self._after: bytes | None = None
        self._unread: list[Item] = []

    async def next_page(self) -> list[Item]:
        """Returns the next items. The list is empty only at the end of the range."""
        items: list[Item] = []
        while not items and self._left != 0:
            is_first = self._has_own_position and self._position is None
            items, _, self._after = await (self._read_first() if is_first else self._read_next())
            if self._after is None:
                self._left = 0
            elif self._left:
                self._left -= len(items)
        return items

    async def _read_first(self) -> _Page:
        """Reads the first page, and sets the position of the others."""
        cluster = self._transport.cluster
        if not cluster.has_shards:
            # Most scans with a low limit end after this page, although more keys follow.
            may_continue = self._left is None or self._left > PAGE_ITEMS
            page, revision = await self._read(
                {"Trilith-Keep-History": "true"} if may_continue else {}
            )
            if revision:  # Otherwise the page comes from several tablets.
                self._position = str(revision)
                return page
        self._position = await Store(self._transport).checkpoint()
        return await self._read_next()

    async def _read_next(self) -> _Page:
        try:
            page, _ = await self._read({})
        except Compacted as error:
            if self._has_own_position and error.code == "compacted":
                raise Compacted(error.code, _SCAN_COMPACTED, error.status) from None
            raise
        return page

    async def _read(self, headers: dict[str, str]) -> tuple[_Page, int]:
        """Returns a page and its revision."""
        url = target(
            "/v1/kv",
            limit=min(self._left or PAGE_ITEMS, PAGE_ITEMS),
            after=self._after,
            content_types=True,
            at=self._position,
            **self._parameters,
        )
        headers = headers | {"Accept": f"{BINARY_PAGE_TYPE}, application/json"}
        return await self._transport.call(
            Request("read", "GET", url, _decode_page_and_revision, headers=headers)
        )

    async def __anext__(self) -> Item:
        if not self._unread:
            self._unread = (await self.next_page())[::-1]
            if not self._unread:
                raise StopAsyncIteration
        return self._unread.pop()


class Store:
    """A write with `if_revision` or `if_exists` raises ConditionFailed unless the key is in that
    state."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport

    async def get(self, key: Key, *, at: str | None = None, local: bool = False) -> bytes | None:
        """Returns the value, or None if the key is absent. A `local` read needs no quorum, but may
        be stale."""
        item = await self.get_item(key, at=at, local=local)
        return item.value if item else None

    async def get_item(
        self, key: Key, *, at: str | None = None, local: bool = False
    ) -> Item | None:
        """Returns the value with its metadata, or None if the key is absent."""
        name = key_bytes(key)
        request = Request(
            "read",
            "GET",
            key_target(name, at=at, consistency=local and "local"),
            lambda response: item_of_response(name, response.headers, response.body),
            key=None if local else name,
            may_use_follower=not local,
        )
        try:
            return await self._transport.call(request)
        except NotFound:
            return None

    async def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: int | None = None,
        lease: str | None = None,
        keep_expiry: bool = False,
        content_type: str | None = None,
        if_revision: int | None = None,
        if_exists: bool | None = None,
    ) -> int:
        """Stores the value, and returns the key's new revision. With `keep_expiry` the key keeps
        its deadline or lease, and an absent key raises NotFound."""
        return await self._write(
            "PUT",
            key,
            _REVISION,
            if_revision,
            if_exists,
            value_bytes(value),
            content_type,
            ttl=ttl,
            lease=lease,
            keep_expiry=keep_expiry,
        )

    async def append(
        self,
        key: Key,
        value: Value,
        *,
        ttl: int | None = None,
        lease: str | None = None,
        content_type: str | None = None,
        if_revision: int | None = None,
        if_exists: bool | None = None,
    ) -> int:
        """Appends bytes to the value, or an element to a JSON array, and returns the new length."""
        return await self._write(
            "POST",
            key,
            member("length", int),
            if_revision,
            if_exists,
            value_bytes(value),
            content_type,
            op="append",
            ttl=ttl,
            lease=lease,
        )

    async def incr(
        self,
        key: Key,
        by: int = 1,
        *,
        ttl: int | None = None,
        lease: str | None = None,
        if_revision: int | None = None,
        if_exists: bool | None = None,
    ) -> int:
        """Adds to an integer value, and returns the sum. An absent key counts as 0."""
        return await self._write(
            "POST",
            key,
            member("value", int),
            if_revision,
            if_exists,
            op="incr",
            by=value_bytes(by),
            ttl=ttl,
            lease=lease,
        )

    async def touch(
        self,
        key: Key,
        ttl: int | None = None,
        *,
        lease: str | None = None,
        if_revision: int | None = None,
    ) -> bool:
        """Makes the key expire after `ttl` seconds or with the lease, and returns whether the key
        exists."""
        try:
            await self._write("POST", key, _REVISION, if_revision, op="touch", ttl=ttl, lease=lease)
        except NotFound as error:
            if error.code == "no_lease":
                raise
            return False
        return True

    async def delete(self, key: Key, *, if_revision: int | None = None) -> bool:
        """Deletes the key, and returns whether the key existed."""
        try:
            return await self._write("DELETE", key, member("deleted", bool), if_revision)
        except NotFound:
            return False

    def _write(
        self,
        method: str,
        key: Key,
        decode: Callable[[Response], T],
        if_revision: int | None,
        if_exists: bool | None = None,
        body: bytes | None = None,
        content_type: str | None = None,
        /,
        **parameters: Value | None,
    ) -> Coroutine[Any, Any, T]:
        if if_revision is not None and if_exists is not None:
            raise ValueError("a write may have if_revision or if_exists, but not both")
        headers = {} if content_type is None else {"Content-Type": content_type}
        if if_revision:
            headers["If-Match"] = f'"{if_revision:d}"'
        elif if_revision is not None or if_exists is not None:
            headers["If-Match" if if_exists else "If-None-Match"] = "*"
        name = key_bytes(key)
        url = key_target(name, **parameters)
        return self._transport.call(Request("write", method, url, decode, body, headers, name))

    def scan(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        limit: int | None = None,
        reverse: bool = False,
        keys_only: bool = False,
        at: str | None = None,
        local: bool = False,
        delimiter: Key | None = None,
        independent_pages: bool = False,
    ) -> Scan:
        """Iterates over a range in the order of its keys. With `keys_only` the values are empty.
        With a `delimiter`, each folder below the prefix is one item. All items come from one
        moment, except with `local` or `independent_pages`."""
        return Scan(
            self._transport,
            limit,
            at,
            is_independent=independent_pages or local,
            prefix=prefix,
            start=start,
            end=end,
            reverse=reverse,
            keys_only=keys_only,
            consistency=local and "local",
            delimiter=delimiter,
        )

    async def count(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        at: str | None = None,
        local: bool = False,
    ) -> int:
        """Returns the number of keys in a range."""
        transport, total, after = self._transport.bound(), 0, None
        while True:
            url = target(
                "/v1/kv",
                prefix=prefix,
                start=start,
                end=end,
                at=at,
                consistency=local and "local",
                after=after,
                count_only=True,
            )
            _, count, after = await transport.call(
                Request("read", "GET", url, _decode_page, attempt_seconds=_RANGE_SECONDS)
            )
            total += count
            if after is None:
                return total

    async def delete_range(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        all_keys: bool = False,
        atomic: bool = False,
    ) -> int:
        """Deletes the keys of a range, and returns their number. That may take several steps. With
        `atomic` it takes one revision, or else is refused and deletes nothing."""
        bounds = [bound for bound in (prefix, start, end) if bound is not None]
        if any(bounds) == all_keys or not (all_keys or all(bounds)):
            raise ValueError(
                "delete_range needs either a prefix, start or end, none of which may be empty, "
                "or all_keys=True"
            )
        url = target("/v1/kv", prefix=prefix, start=start, end=end, all=all_keys, atomic=atomic)
        return await self._transport.call(
            Request("write", "DELETE", url, member("deleted", int), attempt_seconds=_RANGE_SECONDS)
        )

    async def versions(self, key: Key) -> VersionIndex | None:
        """Returns the list of the key's lasting versions, or None if it has none."""
        name = key_bytes(key)
        request = Request("read", "GET", target("/v1/versions", key=name), decode_index, key=name)
        try:
            return await self._transport.call(request)
        except NotFound:
            return None

    def versions_scan(
        self,
        *,
        prefix: Key | None = None,
        start: Key | None = None,
        end: Key | None = None,
        limit: int | None = None,
    ) -> VersionsScan:
        """Iterates over the indexes of a range in the order of their keys, including deleted keys.
        Each page is read at its own moment."""
        return VersionsScan(self._transport, limit, prefix=prefix, start=start, end=end)

    async def get_version(self, key: Key, revision: int) -> Item:
        """Returns the value and the content type of the version with exactly this revision. Raises
        VersionNotKept if that value is not kept."""
        # Without a revision, the node would respond with the index.
        if not isinstance(revision, int) or isinstance(revision, bool):
            raise TypeError(f"a revision must be an int, not {type(revision).__name__}")
        name = key_bytes(key)
        request = Request(
            "read",
            "GET",
            target("/v1/versions", key=name, revision=revision),
            lambda response: item_of_response(name, response.headers, response.body),
            key=name,
        )
        try:
            return await self._transport.call(request)
        except Compacted as error:
            if error.code == "compacted":
                raise VersionNotKept(error.code, error.message, error.status) from None
            raise

    async def checkpoint(self) -> str:
        """Returns the position of the present moment, for use as `at` in reads and as `since` in
        watches."""
        cluster = self._transport.cluster
        position = await self._transport.call(
            Request("read", "POST", "/v1/checkpoints", member("position", str))
        )
        cluster.has_shards = "." in position  # Only a position with shards has several parts.
        return position

    async def txn(
        self,
        *,
        when: Iterable[Condition] = (),
        then: Iterable[Operation] = (),
        otherwise: Iterable[Operation] = (),
    ) -> Result:
        """Atomically executes `then` if all conditions in `when` hold, and `otherwise` if not."""
        parts: dict[str, list[Condition | Operation]] = {
            "if": [*when],
            "then": [*then],
            "else": [*otherwise],
        }
        clauses = [clause for part in parts.values() for clause in part]
        body = _encode_json(
            {name: [clause.json for clause in part] for name, part in parts.items()}
        )
        is_write = any(
            isinstance(clause, Operation) and clause.json["op"] != "get" for clause in clauses
        )
        return await self._transport.call(
            Request(
                "write" if is_write else "read",
                "POST",
                "/v1/txn",
                lambda response: Result.of_json(json.loads(response.body.decode())),
                body.encode(),
                {"Content-Type": "application/json"},
                clauses[0].key if clauses else None,
            )
        )
