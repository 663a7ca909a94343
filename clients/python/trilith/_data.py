"""Keys and values, and their forms in URLs, headers and JSON."""

import base64
import binascii
import io
import re
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias
from urllib.parse import quote_from_bytes

Key: TypeAlias = str | bytes
Value: TypeAlias = str | bytes | bytearray | memoryview | int
Json: TypeAlias = dict[str, Any]

_MARKERS = {"key": "key_encoding", "value": "encoding", "next": "next_encoding"}
# Proxies may resolve empty segments and dots, decode twice, or refuse control characters and bytes
# that are not UTF-8.
_UNSAFE_IN_PATH = re.compile(r"(^|/)\.{0,2}(/|$)|[\x00-\x1f\x7f#%;?\\\udc80-\udcff]")
_ETAG = re.compile(rb'(?:W/)?"(\d+)(?:-\w+)?"')  # Proxies that compress change the tag.
BINARY_PAGE_TYPE = "application/vnd.trilith.page"
_PAGE_HEAD = struct.Struct("<II")
_ITEM_HEAD = struct.Struct("<Q8xQQHHI")  # The version is skipped.


@dataclass(frozen=True, slots=True)
class Item:
    """A key with its value and metadata. `ttl` has the seconds that are left. A folder has only a
    key."""

    key: bytes
    value: bytes
    revision: int
    content_type: str | None = None
    ttl: int | None = None
    lease: str | None = None
    is_folder: bool = False


@dataclass(frozen=True, slots=True)
class Change:
    """A change that a watch reports. The value of a deletion is empty."""

    op: Literal["put", "delete"]
    key: bytes
    value: bytes
    revision: int
    expired: bool
    previous: Item | None


# A frozen dataclass takes several times as long to construct as a plain object. The decoders
# therefore fill an object with the same slots, and then change its class.
_BlankItem: Any = type("_BlankItem", (), {"__slots__": vars(Item)["__slots__"]})
_BlankChange: Any = type("_BlankChange", (), {"__slots__": vars(Change)["__slots__"]})


def key_bytes(key: Key) -> bytes:
    if not isinstance(key, (str, bytes)):
        raise TypeError(f"a key must be str or bytes, not {type(key).__name__}")
    return key.encode() if isinstance(key, str) else key


def value_bytes(value: Value) -> bytes:
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if isinstance(value, int) and not isinstance(value, bool):
        return b"%d" % value
    raise TypeError(f"a value must be str, bytes or int, not {type(value).__name__}")


def _parameter(name: str, value: Value) -> str:
    try:
        return f"{name}={1 if value is True else quote_from_bytes(value_bytes(value))}"
    except TypeError:
        expected = {
            "ttl": "a whole number of seconds",
            "limit": "an int",
            "lease": "the id of a lease",
        }
        raise TypeError(
            f"{name} must be {expected.get(name, 'str or bytes')}, not {type(value).__name__}"
        ) from None


def target(path: str, key: bytes = b"", /, **parameters: Value | None) -> str:
    """Returns the path, followed by the key and by a query with the parameters that are not None or
    False."""
    query = [
        _parameter(name, value)
        for name, value in parameters.items()
        if value is not None and value is not False
    ]
    return path + quote_from_bytes(key) + ("?" + "&".join(query) if query else "")


def key_target(key: bytes, /, **parameters: Value | None) -> str:
    """Returns the path and query of a request for one key."""
    if _UNSAFE_IN_PATH.search(key.decode(errors="surrogateescape")):
        return target("/v1/kv/", key=key, **parameters)
    return target("/v1/kv/", key, **parameters)


def encode(name: str, data: bytes) -> Json:
    """Returns the members of a JSON object that represent the bytes under this name."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {name: base64.b64encode(data).decode(), _MARKERS[name]: "base64"}


def decode(name: str, members: Json) -> bytes:
    """Returns the bytes that a JSON object has under this name. They are empty if the member is
    missing."""
    text: str = members.get(name, "")
    return (
        binascii.a2b_base64(text, strict_mode=True)
        if members.get(_MARKERS[name]) == "base64"
        else text.encode()
    )


def item_of_json(members: Json) -> Item:
    return Item(
        decode("key", members),
        decode("value", members),
        +members["revision"],  # The sign refuses whatever is not a number.
        members.get("content_type"),
        members.get("ttl"),
        members.get("lease"),
        members.get("folder", False),
    )


def decode_binary_page(body: bytes) -> tuple[list[Item], bytes | None]:
    """Returns the items and `next`. This loop decides the speed of a scan, so it avoids calls."""
    items, read, unpack, head_size = [], io.BytesIO(body).read, _ITEM_HEAD.unpack, _ITEM_HEAD.size
    try:
        count, next_size = _PAGE_HEAD.unpack(read(_PAGE_HEAD.size))
        for _ in range(count):
            item = _BlankItem()
            item.revision, ttl, lease, key_size, type_size, value_size = unpack(read(head_size))
            item.key = read(key_size)
            item.content_type = read(type_size).decode() if type_size else None
            item.value = read(value_size)
            item.ttl, item.lease = ttl or None, str(lease) if lease else None
            item.is_folder = not item.revision
            item.__class__ = Item
            items.append(item)
    except struct.error:
        raise ValueError("the page is incomplete") from None

    # A read at the end of the body returns fewer bytes, which can only concern the last item.
    is_cut = count and key_size + type_size + value_size != sum(
        map(len, (item.key, item.content_type or "", item.value))
    )
    if len(after := read()) != next_size or is_cut:
        raise ValueError("the page has the wrong size")
    return items, after or None


def text_of(headers: Mapping[bytes, bytes], name: bytes) -> str | None:
    """Returns the value of a header, whose name is given in lower case, or None without one."""
    value = headers.get(name)
    return None if value is None else value.decode("utf-8", "surrogateescape").rstrip(" \t")


def item_of_response(key: bytes, headers: Mapping[bytes, bytes], body: bytes) -> Item:
    if not (etag := _ETAG.fullmatch(headers[b"etag"].rstrip())):
        raise ValueError("the ETag is not a revision")
    item: Any = _BlankItem()
    item.key, item.value, item.revision, item.is_folder = key, body, int(etag[1]), False
    item.content_type = text_of(headers, b"content-type")
    item.ttl = int(headers[b"trilith-ttl"]) if b"trilith-ttl" in headers else None
    item.lease = text_of(headers, b"trilith-lease")
    item.__class__ = Item
    return item  # type: ignore[no-any-return]


def change_of_json(members: Json) -> Change:
    change: Any = _BlankChange()
    change.op, change.revision = members["op"], +members["revision"]
    if members.get("encoding") == "utf-8" and "key_encoding" not in members:
        change.key, change.value = members["key"].encode(), members["value"].encode()
    else:
        change.key, change.value = decode("key", members), decode("value", members)
    change.expired, change.previous = members.get("expired", False), None
    if "previous" in members:
        change.previous = item_of_json(encode("key", change.key) | members["previous"])
    change.__class__ = Change
    return change  # type: ignore[no-any-return]
