"""Chooses the replica for a get, so that followers relieve a busy leader.

A get goes to the replica with the fewest gets in flight, and a tie goes to the leader. Followers
that are much slower than the leader, or have failed, are left out for a while. This module does no
I/O, and does not affect the routes to the leaders.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._routes import TABLETS_COUNT
from ._settings import is_address

OVERLAPS_MIN = 256  # the number of overlapping gets that justify a request for the replicas
REFRESH_SECONDS = 10.0  # the least time between such requests
PATIENCE_SECONDS_MIN = 0.25
_PATIENCE_FACTOR = 8
_SLOWNESS_MAX = 3  # the highest latency of a usable follower, in latencies of the leader
_SMOOTHING = 8  # the inverse of the weight of a new measurement
# A measurement is valid, and a failure is remembered, for this multiple of its duration.
_MEMORY_FACTOR = 100
_PAUSE_SECONDS_MIN, _PAUSE_SECONDS_MAX = 1, 600


@dataclass(slots=True)
class Replica:
    """A node that stores replicas."""

    address: str
    gets_count: int = 0  # the gets in flight
    latency: float = 0  # the moving average for successful gets
    measured_at: float = -math.inf
    pause: float = 0  # the pause after the last failure; 0 after a success
    retry_at: float = -math.inf  # the end of that pause

    @property
    def patience(self) -> float:
        """The seconds for which a get may wait for a follower of this leader."""
        return max(_PATIENCE_FACTOR * self.latency, PATIENCE_SECONDS_MIN)

    def _is_measured(self, now: float) -> bool:
        return now < self.measured_at + _MEMORY_FACTOR * self.latency

    def can_relieve(self, leader: "Replica", now: float) -> bool:
        """Returns whether this follower is usable. While its latency is not known, it gets one get
        at a time, because it may be frozen or far away."""
        if now < self.retry_at:
            return False
        if not self._is_measured(now):
            return self.gets_count == 0
        return self.latency <= _SLOWNESS_MAX * leader.latency

    def begin_get(self) -> None:
        self.gets_count += 1

    def end_get(self, is_served: bool, began: float, now: float) -> None:
        """Records a latency or begins a pause. Of concurrent gets only one counts, so that a single
        stall does not outweigh all others."""
        self.gets_count -= 1
        took = now - began
        if is_served and began >= self.measured_at:
            before = self.latency if self._is_measured(began) else took
            self.latency = before + (took - before) / _SMOOTHING
            self.measured_at, self.pause = now, 0
        elif not is_served and began >= self.retry_at:
            pause = max(_MEMORY_FACTOR * took, 2 * self.pause, _PAUSE_SECONDS_MIN)
            self.pause = min(pause, _PAUSE_SECONDS_MAX)
            self.retry_at, self.latency = now + self.pause, 0


def tablets_of(document: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the list of /v1/tablets. Without shards, the data group stands for every tablet."""
    if "data_group" in document:
        return [document["data_group"]] * TABLETS_COUNT
    return list(document["tablets"])


class Replicas:
    def __init__(self) -> None:
        self.gets_count = 0  # the gets in flight at all nodes
        self._of_tablets: dict[int, list[Replica]] = {}  # the leader, and then the followers
        self._overlaps_count = 0
        self._refresh_at = -math.inf

    def begin_get(self, now: float) -> bool:
        """Counts a get. Returns True if the caller has to pass /v1/tablets to learn()."""
        self._overlaps_count += self.gets_count > 0
        self.gets_count += 1
        if self._overlaps_count < OVERLAPS_MIN or now < self._refresh_at:
            return False
        self._overlaps_count, self._refresh_at = 0, now + REFRESH_SECONDS
        return True

    def end_get(self) -> None:
        self.gets_count -= 1

    def learn(self, tablets: list[dict[str, Any]]) -> None:
        """Adopts the list of /v1/tablets. Nodes of the previous release list no replicas."""
        known = {node.address: node for nodes in self._of_tablets.values() for node in nodes}
        of_tablets = {}
        for number, tablet in enumerate(tablets, 1):
            named = dict.fromkeys([tablet["leader"], *tablet.get("replicas", ())])
            addresses = [text for text in named if isinstance(text, str) and is_address(text)]
            if tablet["leader"] in addresses:
                of_tablets[number] = [known.setdefault(text, Replica(text)) for text in addresses]
        self._of_tablets = of_tablets

    def choose(
        self, tablet: int, now: float, is_reachable: Callable[[str], bool] = lambda _: True
    ) -> tuple[Replica | None, Replica | None]:
        """Returns the tablet's leader if that is known, and the follower for a get, if any."""
        if not (nodes := self._of_tablets.get(tablet)):
            return None, None
        best = leader = nodes[0]
        for node in nodes:
            is_better = node.gets_count < best.gets_count and node.can_relieve(leader, now)
            if is_better and is_reachable(node.address):
                best = node
        return leader, None if best is leader else best
