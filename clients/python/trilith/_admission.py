"""Decides whether a call that has waited for its turn may still begin.

Under overload, every call reaches the head of its queue shortly before its deadline. If such calls
began, they would all time out, so they are refused in favor of calls that have enough time left.
"""

from collections.abc import Hashable

from ._errors import Unavailable

_LEFT_SECONDS_MIN = 0.5  # the time that a call needs even in a fast cluster
_SMOOTHING = 8  # the inverse of the weight of a new measurement


def needed_seconds(timeout: float, latency: float) -> float:
    """Returns the time that a call must have left. A call that has hardly waited always begins, so
    that the latency is still measured."""
    return min(max(2 * latency, min(_LEFT_SECONDS_MIN, timeout / 4)), 0.9 * timeout)


def overloaded() -> Unavailable:
    return Unavailable(
        "overloaded", "too little time is left after waiting for other calls of this client"
    )


class Latencies:
    """The moving average of the seconds that the last attempt of a call takes, for each kind of
    call. Failed attempts count too, because otherwise a timeout would teach nothing. Of concurrent
    attempts only one counts, so that a single stall does not outweigh all earlier experience."""

    def __init__(self) -> None:
        self._averages: dict[Hashable, float] = {}
        self._recorded_at: dict[Hashable, float] = {}

    def get(self, kind: Hashable) -> float:
        return self._averages.get(kind, 0)

    def record(self, kind: Hashable, began: float, ended: float) -> None:
        if began < self._recorded_at.get(kind, began):
            return
        self._recorded_at[kind] = ended
        self._averages[kind] = self.get(kind) + (ended - began - self.get(kind)) / _SMOOTHING
