"""The large values of a scan. A get returns a value as it is, which costs a fraction of decoding it
from the JSON of a page."""

import collections
import dataclasses
import itertools
import json

from ._data import Item, Value, items_of_json, key_target, target
from ._http import Response
from ._transport import Request, Transport

LARGE_BYTES = 256 << 10  # the size from which a value is worth a request of its own
_LISTED_MAX = 100  # the number of keys whose sizes are requested at a time


def _decode_large(response: Response) -> list[Item]:
    """Returns the items of a page without values, up to the first that is not large."""
    objects = json.loads(response.body)["items"]
    return items_of_json(
        itertools.takewhile(lambda members: members.get("bytes", 0) >= LARGE_BYTES, objects)
    )


class LargeValues:
    """Reads the consecutive large values of a range at a position."""

    def __init__(
        self, transport: Transport, position: str, parameters: dict[str, Value | None]
    ) -> None:
        self._transport, self._position = transport, position
        self._parameters = parameters | {"keys_only": True, "content_types": True}
        self._listed: collections.deque[Item] = collections.deque()

    async def read_after(self, key: bytes) -> Item | None:
        """Returns the item that follows the key, or None if no large one does. The key of each
        further call is that of the previous item."""
        if not self._listed:
            url = target(
                "/v1/kv", limit=_LISTED_MAX, after=key, at=self._position, **self._parameters
            )
            self._listed += await self._transport.call(Request("read", "GET", url, _decode_large))
        if not self._listed:
            return None

        item = self._listed[0]
        url = key_target(item.key, at=self._position)
        value = await self._transport.call(
            Request("read", "GET", url, lambda response: response.body, key=item.key)
        )
        return dataclasses.replace(self._listed.popleft(), value=value)
