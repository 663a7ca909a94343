"""Sessions, which make it safe to retry a write.

Copies of a process, as restored from one snapshot, must not continue the same session: the cluster
would take their equal writes for retries. A copy loses its connections, so all sessions are
abandoned when a connection is lost.
"""

import secrets
from dataclasses import dataclass


@dataclass(slots=True)
class WriteId:
    key: str
    sequence: int
    epoch: int  # the number of times that sessions were abandoned before this session began

    def headers(self) -> dict[str, str]:
        return {"Idempotency-Key": self.key, "Trilith-Sequence": str(self.sequence)}


class Sessions:
    """The idle sessions of a client. The session of a canceled write is not used again."""

    def __init__(self) -> None:
        self._idle: list[WriteId] = []
        self._epoch = 0

    def begin_write(self, previous: WriteId | None) -> WriteId:
        """Returns the id for a write that has certainly not been executed. `previous` is the id of
        its last attempt."""
        if previous and previous.epoch == self._epoch:
            return previous
        return self._idle.pop() if self._idle else WriteId(secrets.token_hex(16), 1, self._epoch)

    def end_write(self, write: WriteId, code: str | None = None) -> None:
        """Makes the session available again, unless the code of the error shows that another
        process uses its key."""
        if write.epoch == self._epoch and code not in ("stale_sequence", "idempotency_key_reused"):
            self._idle.append(WriteId(write.key, write.sequence + 1, write.epoch))

    def abandon(self) -> None:
        """Abandons the idle sessions, and the others after their current write."""
        self._idle.clear()
        self._epoch += 1
