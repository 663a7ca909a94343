"""The leaders of the tablets, as responses have named them. A cluster without shards needs no
special case: it names the same leader for the keys of every tablet."""

import math

import xxhash

from ._runtime import now
from ._settings import is_address

TABLETS_COUNT = 24
HOPS_MIN = 8  # the number of forwarded requests that justify further connections
_PROBE_PAUSE_SECONDS = 5.0  # the time between a failed probe and the next


def tag_of(key: bytes) -> bytes | None:
    tag, brace, _ = key.partition(b"{")[2].partition(b"}")
    return tag if tag and brace else None


def tablet_of(key: bytes) -> int:
    low_bits = xxhash.xxh3_128_intdigest(tag_of(key) or key) % 2**64
    return 1 + low_bits * TABLETS_COUNT // 2**64


class Routes:
    def __init__(self, scheme: str) -> None:
        self._scheme = scheme
        self._leaders: dict[int, str] = {}
        self._hops_count = 0
        self._avoided_until: dict[str, float] = {}
        self._has_reached_any = False
        self.reachable: set[str] = set()  # the origins that have responded since their last failure
        self._probe_at: dict[str, float] = {}  # the earliest time for the next probe of an origin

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

    def begin_probe(self, origin: str) -> bool:
        """Returns True if the caller has to probe the origin, and then to call end_probe()."""
        if now() < self._probe_at.get(origin, -math.inf):
            return False
        self._probe_at[origin] = math.inf
        return True

    def end_probe(self, origin: str, is_reachable: bool) -> None:
        if is_reachable:
            self.reachable.add(origin)
            del self._probe_at[origin]
        else:
            self._probe_at[origin] = now() + _PROBE_PAUSE_SECONDS

    def record_success(self) -> None:
        self._has_reached_any = True

    def record_failure(self, leader: str, lost_seconds: float) -> None:
        """Avoids the leader for so long that its failures cost about a thousandth of the client's
        time."""
        self._avoided_until[leader] = now() + min(max(1000 * lost_seconds, 1), 600)
        self._leaders = {
            tablet: origin for tablet, origin in self._leaders.items() if origin != leader
        }
