"""The lasting versions of keys. All times are Unix times in microseconds."""

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Literal

from ._data import Json, Key, decode, target
from ._http import Response
from ._transport import Request, Transport

PAGE_INDEXES = 1000


@dataclass(frozen=True, slots=True)
class Version:
    """One change of a key. A `touch` gave a permanent key a TTL or a lease, and has the revision
    and the value of the version before it."""

    revision: int
    time_us: int
    change: Literal["put", "delete", "expire", "touch"]
    author: str | None  # the name of the token that made the change
    value_bytes: int  # 0 for a deletion or an expiry
    attempt_us: int | None  # the start of the version's transaction across tablets
    has_expiry: bool  # true if the key had a TTL or a lease
    is_purged: bool  # true if the value can no longer be read
    is_adopted: bool  # true if the key was found so at `time_us`, and had changed earlier
    is_repeated: bool = False  # true for a last write that has only repeated the version before


@dataclass(frozen=True, slots=True)
class VersionIndex:
    """The list of the kept versions of one key, which may be deleted by now."""

    key: bytes
    versions: tuple[Version, ...]  # newest first
    first_us: int  # the time of the key's first version, which may no longer be kept
    first_revision: int
    purged_us: int | None  # the time of the last purge
    purged_by: str | None


def _version_of_json(members: Json) -> Version:
    return Version(
        int(members["revision"]),
        int(members["time_us"]),
        members["change"],
        members.get("author"),
        int(members.get("bytes", 0)),
        members.get("attempt_us"),
        members.get("expires", False),
        members.get("purged", False),
        members.get("adopted", False),
        members.get("repeated", False),
    )


def _index_of_json(members: Json) -> VersionIndex:
    return VersionIndex(
        decode("key", members),
        tuple(map(_version_of_json, members["versions"])),
        int(members["first_us"]),
        int(members["first_revision"]),
        members.get("purged_us"),
        members.get("purged_by"),
    )


def decode_index(response: Response) -> VersionIndex:
    return _index_of_json(json.loads(response.body))


def _decode_page(response: Response) -> tuple[list[VersionIndex], bytes | None]:
    page = json.loads(response.body)
    indexes = [_index_of_json(item) for item in page["items"]]
    return indexes, None if page["next"] is None else decode("next", page)


class VersionsScan(AsyncIterator[VersionIndex]):
    """The indexes of a range, which are fetched one page at a time."""

    def __init__(self, transport: Transport, limit: int | None, /, **bounds: Key | None) -> None:
        if limit is not None and limit < 0:
            raise ValueError("the limit must not be negative")
        self._transport, self._left, self._bounds = transport.bound(), limit, bounds
        self._after: bytes | None = None
        self._unread: list[VersionIndex] = []

    async def next_page(self) -> list[VersionIndex]:
        """Returns the next indexes. The list is empty only at the end of the range."""
        indexes: list[VersionIndex] = []
        while not indexes and self._left != 0:
            limit = min(self._left or PAGE_INDEXES, PAGE_INDEXES)
            url = target("/v1/versions", limit=limit, after=self._after, **self._bounds)
            request = Request("read", "GET", url, _decode_page)
            indexes, self._after = await self._transport.call(request)
            if self._after is None:
                self._left = 0
            elif self._left:
                self._left -= len(indexes)
        return indexes

    async def __anext__(self) -> VersionIndex:
        self._unread = self._unread or (await self.next_page())[::-1]
        if not self._unread:
            raise StopAsyncIteration
        return self._unread.pop()
