"""The connections of a client."""

from collections.abc import Callable

from .._credentials import Credentials
from .._endpoints import Endpoint
from .._io import Io
from .connection import Connection


class Pool:
    """All connections of a client. Each serves only coroutines that wait through its Io."""

    def __init__(self, credentials: Credentials, on_loss: Callable[[], None]) -> None:
        self._credentials = credentials
        self._on_loss = on_loss  # the function to call when an idle connection has ended
        self._all: set[Connection] = set()
        self._idle: dict[tuple[Endpoint, Io], list[Connection]] = {}
        self._is_closed = False

    def take(self, endpoint: Endpoint, io: Io) -> Connection:
        """Returns a connection, which the caller must pass to release() or discard()."""
        while idle := self._idle.get((endpoint, io)):
            if (connection := idle.pop()).is_reusable:
                return connection
            self._lose(connection)
            self._discard_lost()

        self._discard_lost()
        connection = Connection(endpoint, self._credentials, io)
        self._all.add(connection)
        return connection

    def release(self, connection: Connection) -> None:
        if connection.is_finished or self._is_closed:
            self.discard(connection)
        else:
            self._idle.setdefault((connection.endpoint, connection.io), []).append(connection)

    def discard(self, connection: Connection) -> None:
        connection.close()
        self._all.discard(connection)

    def discard_idle(self, endpoint: Endpoint) -> None:
        for key in [key for key in list(self._idle) if key[0] == endpoint]:
            for connection in self._idle.pop(key, ()):
                self.discard(connection)

    def close(self) -> None:
        self._is_closed = True
        for connection in list(self._all):
            self.discard(connection)

    def _lose(self, connection: Connection) -> None:
        self._on_loss()
        self.discard(connection)

    def _discard_lost(self) -> None:
        for key in list(self._idle):
            for connection in self._idle.pop(key, ()):
                if connection.is_reusable:
                    self.release(connection)
                else:
                    self._lose(connection)
