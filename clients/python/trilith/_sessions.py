"""Sessions, which make it safe to retry a write.

Copies of a process, as restored from one snapshot, must not continue the same session. A copy loses
its connections, so all sessions are abandoned when a connection is lost. If a copy notices that too
late, the nonce of its write keeps the cluster from taking the write for a retry.
"""

import os
import secrets
import time
from dataclasses import dataclass


@dataclass(slots=True)
class WriteId:
    key: str
    sequence: int
    nonce: int
    epoch: int  # the number of times that sessions were abandoned before this session began

    def headers(self) -> dict[str, str]:
        return {
            "Idempotency-Key": self.key,
            "Trilith-Sequence": str(self.sequence),
            "Trilith-Nonce": str(self.nonce),
        }


def _draw_nonce() -> int:
    """Returns a number that differs between copies of this process. The number comes from the
    kernel, and includes the clock in case the kernel was copied too and has not reseeded yet."""
    return (int.from_bytes(os.urandom(8)) >> 1 ^ time.time_ns()) or 1


class Sessions:
    """The idle sessions of a client. The session of a canceled write is not used again."""

    def __init__(self) -> None:
        self._idle: list[tuple[str, int]] = []  # each key with its next sequence number
        self._epoch = 0

    def begin_write(self, previous: WriteId | None) -> WriteId:
        """Returns the id for a write that has certainly not been executed. `previous` is the id of
        its last attempt."""
        if previous and previous.epoch == self._epoch:
            return previous
        key, sequence = self._idle.pop() if self._idle else (secrets.token_hex(16), 1)
        return WriteId(key, sequence, _draw_nonce(), self._epoch)

    def end_write(self, write: WriteId, code: str | None = None) -> None:
        """Makes the session available again, unless the code of the error shows that another
        process uses its key."""
        if write.epoch == self._epoch and code not in ("stale_sequence", "idempotency_key_reused"):
            self._idle.append((write.key, write.sequence + 1))

    def abandon(self) -> None:
        """Abandons the idle sessions, and the others after their current write."""
        self._idle.clear()
        self._epoch += 1
