"""The endpoints of a client. Each IP address of a host name is an endpoint of its own."""

import contextlib
import ipaddress
import math
import socket
from collections.abc import Sequence
from typing import NamedTuple

from ._errors import Unavailable
from ._io import Io, Signal
from ._native import original, start_thread
from ._runtime import now

_FRESH_SECONDS = 60.0  # the time after which a name is resolved again
LOOKUP_PAUSE_SECONDS = 1.0  # the same time after a failure
_ADDRESSES_MAX = 128  # the largest number of members of a cluster


class Endpoint(NamedTuple):
    origin: str  # the scheme, the host for which the certificate must be valid, and the port
    ip: str | None = None  # None if the host is an IP address, or is not resolved yet


class Name:
    """The cached addresses of an origin. They stay in use during a lookup, and after a lookup that
    has failed."""

    def __init__(self, origin: str) -> None:
        self.endpoints = [Endpoint(origin)]
        self._origin = origin
        self._host = origin.partition("://")[2].rpartition(":")[0].strip("[]")
        self._looked_up_at = -math.inf
        self._is_looking_up = False
        self._waiters: set[Signal] = set()
        self._is_literal = False
        with contextlib.suppress(ValueError):
            self._is_literal = bool(ipaddress.ip_address(self._host))

    async def resolve(self, endpoint: Endpoint, deadline: float, io: Io) -> Endpoint:
        """Returns the endpoint, or the name's first address if the endpoint has none. Raises
        Unavailable on failure."""
        if self._is_literal:
            return endpoint
        self.refresh(_FRESH_SECONDS if self.endpoints[0].ip else 0, io)
        if self._is_looking_up and not self.endpoints[0].ip:
            self._waiters.add(signal := io.new_signal())
            try:
                await signal.wait(min(max(deadline - now(), 0), _FRESH_SECONDS))
            finally:
                self._waiters.discard(signal)
        if not self.endpoints[0].ip:
            raise Unavailable("connection_failed", f"{self._origin}: cannot resolve the name")
        return endpoint if endpoint.ip else self.endpoints[0]

    def refresh(self, age: float, io: Io) -> None:
        """Begins a lookup, unless the last lookup is still running or is younger than `age`."""
        if self._is_literal or self._is_looking_up or now() < self._looked_up_at + age:
            return

        def look_up() -> None:
            ips = []
            with contextlib.suppress(OSError, UnicodeError):
                ips = [
                    info[4][0]
                    for info in original(socket, "getaddrinfo")(
                        self._host, 0, type=socket.SOCK_STREAM
                    )
                ]
            io.deliver(lambda: self._accept(ips))

        # The executor of asyncio refuses work once the main thread has returned.
        try:
            self._is_looking_up = True
            start_thread(look_up, "trilith-lookup")
        except RuntimeError:  # Python 3.12 starts no threads while it exits.
            look_up()
        except BaseException:  # An interruption may have kept the thread from starting.
            self._is_looking_up = False
            raise

    def _accept(self, ips: list[str]) -> None:
        if found := [Endpoint(self._origin, ip) for ip in ips[:_ADDRESSES_MAX]]:
            # Name servers shuffle the addresses, but a round of attempts needs a stable order.
            self.endpoints = list(
                dict.fromkeys([known for known in self.endpoints if known in found] + found)
            )
        self._is_looking_up, self._looked_up_at = False, now()
        for signal in list(self._waiters):
            signal.set()


class Endpoints:
    """The endpoints in the order in which requests try them."""

    def __init__(self, origins: Sequence[str]) -> None:
        self._names = {origin: Name(origin) for origin in origins}
        self._leaders: dict[str, Name] = {}
        self._preferred = Endpoint(origins[0])

    def all(self) -> list[Endpoint]:
        return [endpoint for name in self._names.values() for endpoint in name.endpoints]

    @property
    def preferred(self) -> Endpoint:
        """The endpoint that requests try first."""
        known = self._names[self._preferred.origin].endpoints
        return self._preferred if self._preferred in known else known[0]

    def after(self, endpoint: Endpoint) -> Endpoint:
        known = self.all()
        return (
            known[(known.index(endpoint) + 1) % len(known)] if endpoint in known else self.preferred
        )

    async def resolve(self, endpoint: Endpoint, deadline: float, io: Io) -> Endpoint:
        """Completes an endpoint, or the origin of a leader, with an address. Raises Unavailable on
        failure."""
        if not (name := self._names.get(endpoint.origin) or self._leaders.get(endpoint.origin)):
            if len(self._leaders) >= _ADDRESSES_MAX:
                self._leaders.clear()
            name = self._leaders[endpoint.origin] = Name(endpoint.origin)
        return await name.resolve(endpoint, deadline, io)

    def avoid(self, endpoint: Endpoint, io: Io) -> None:
        """Makes later requests begin elsewhere after a failure of the endpoint, and resolves its
        name again."""
        if self.preferred == endpoint:
            self._preferred = self.after(endpoint)
        if (leader := self._leaders.get(endpoint.origin)) and leader.endpoints[0] == endpoint:
            leader.endpoints = [*leader.endpoints[1:], endpoint]
        if name := leader or self._names.get(endpoint.origin):
            name.refresh(LOOKUP_PAUSE_SECONDS, io)
