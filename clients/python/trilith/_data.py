"""Keys and values, and their forms in URLs, headers and JSON."""

import base64
import re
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
        base64.b64decode(text, validate=True)
        if members.get(_MARKERS[name]) == "base64"
        else text.encode()
    )


def item_of_json(key: bytes, members: Json) -> Item:
    return Item(
        key,
        decode("value", members),
        int(members["revision"]),
        members.get("content_type"),
        members.get("ttl"),
        members.get("lease"),
        members.get("folder", False),
    )


def item_of_response(key: bytes, headers: Mapping[str, str], body: bytes) -> Item:
    # Proxies that compress change the tag.
    [revision] = re.findall(r'^(?:W/)?"(\d+)(?:-\w+)?"$', headers["ETag"])
    ttl = int(headers["Trilith-TTL"]) if "Trilith-TTL" in headers else None
    return Item(
        key, body, int(revision), headers.get("Content-Type"), ttl, headers.get("Trilith-Lease")
    )


def change_of_json(members: Json) -> Change:
    key = decode("key", members)
    previous = item_of_json(key, members["previous"]) if "previous" in members else None
    return Change(
        members["op"],
        key,
        decode("value", members),
        int(members["revision"]),
        members.get("expired", False),
        previous,
    )
