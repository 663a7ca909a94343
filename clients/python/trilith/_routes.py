"""The leaders of the tablets, as responses have named them."""

import xxhash

from ._runtime import now
from ._settings import is_address

_TABLETS_COUNT = 24
HOPS_MIN = 8  # the number of forwarded requests that justify further connections


def tag_of(key: bytes) -> bytes | None:
    tag, brace, _ = key.partition(b"{")[2].partition(b"}")
    return tag if tag and brace else None


def tablet_of(key: bytes) -> int:
    low_bits = xxhash.xxh3_128_intdigest(tag_of(key) or key) % 2**64
    return 1 + low_bits * _TABLETS_COUNT // 2**64


class Routes:
    def __init__(self, scheme: str) -> None:
        self._scheme = scheme
        self._leaders: dict[int, str] = {}
        self._hops_count = 0
        self._avoided_until: dict[str, float] = {}
        self._has_reached_any = False

    def find(self, key: bytes) -> str | None:
        """Returns the origin of the key's leader, or None if the request should go to an
        endpoint."""
        if self._hops_count < HOPS_MIN:
            return None
        leader = self._leaders.get(tablet_of(key))
        if self._avoided_until:
            self._avoided_until = {
                origin: end for origin, end in self._avoided_until.items() if end > now()
            }
            # If the first leader was unreachable, the cluster is probably behind a proxy.
            if leader in self._avoided_until or not self._has_reached_any:
                return None
        return leader

    def learn(self, key: bytes, address: str) -> None:
        if is_address(address):
            self._hops_count += 1
            self._leaders[tablet_of(key)] = self.origin_of(address)

    def origin_of(self, address: str) -> str:
        return f"{self._scheme}://{address}"

    def record_success(self) -> None:
        self._has_reached_any = True

    def record_failure(self, leader: str, lost_seconds: float) -> None:
        """Avoids the leader for so long that its failures cost about a thousandth of the client's
        time."""
        self._avoided_until[leader] = now() + min(max(1000 * lost_seconds, 1), 600)
        self._leaders = {
            tablet: origin for tablet, origin in self._leaders.items() if origin != leader
        }
