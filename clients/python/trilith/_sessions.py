"""Sessions, which make it safe to retry a write."""

import secrets
from dataclasses import dataclass


@dataclass(slots=True)
class WriteId:
    key: str
    sequence: int

    def headers(self) -> dict[str, str]:
        return {"Idempotency-Key": self.key, "Trilith-Sequence": str(self.sequence)}


class Sessions:
    """The idle sessions of a client. The session of a canceled write is not used again."""

    def __init__(self) -> None:
        self._idle: list[WriteId] = []

    def begin_write(self) -> WriteId:
        return self._idle.pop() if self._idle else WriteId(secrets.token_hex(16), 1)

    def end_write(self, write: WriteId, code: str | None = None) -> None:
        """Makes the session available again, unless the code of the error shows that another process uses its key."""
        if code not in ("stale_sequence", "idempotency_key_reused"):
            self._idle.append(WriteId(write.key, write.sequence + 1))
