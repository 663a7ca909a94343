"""Sends a request until it has a final response: first to its key's leader, and then to each
endpoint in turn. Before that, a get may be offered to a follower."""

import asyncio
import contextlib
import json
import math
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field, replace
from typing import Any, Generic, Literal, Self, TypeVar

from ._admission import Latencies, needed_seconds, overloaded
from ._cluster import Cluster, ClusterTracker
from ._data import text_of
from ._endpoints import Endpoint, Endpoints
from ._errors import (
    MALFORMED,
    AccessDenied,
    Closed,
    OutcomeUnknown,
    TrilithError,
    Unavailable,
    error_of,
)
from ._http import Connection, Pool, Response
from ._io import Io
from ._io.loop import LoopIo, call_in
from ._io.turns import Turns
from ._renewals import Renewals
from ._replicas import Replica, tablets_of
from ._routes import tablet_of
from ._runtime import Tasks, now, pauses
from ._sessions import Sessions, WriteId
from ._settings import Settings

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

CONCURRENCY_MAX = 64  # the number of concurrent reads and writes; further ones wait
RECORD_SECONDS = 30.0  # the least real time for which even a cluster below format 9 keeps a record
ATTEMPT_SECONDS = 3.0  # the silence that ends a first attempt, which doubles with each silent node
_ATTEMPT_SECONDS_MIN = 1.0  # the time that a healthy node may need, however short the timeout is
_REQUEST_BYTES_MAX = 2 << 20  # the largest --max-value-size
_TXN_BYTES_MAX = 4 << 20  # the limit of the JSON of a transaction
_LEADER_SECONDS = 2.0  # the silence that ends an attempt at a leader
_PROBE_SECONDS = 10.0  # the timeout of a probe, which includes a slow lookup of the name
_RENEWAL_SECONDS_MIN = 0.5  # the least time for one attempt to renew
_RETRY_SECONDS_MIN = 0.5  # the time that must be left for a retry
# Another node may not have these errors, but waiting does not help.
_ONCE_PER_ENDPOINT = ("tls_failed", "not_enabled", "compacted")
# These errors are stored in the idempotency record, and therefore hold for all attempts of a write.
_RECORDED = ("condition_failed", "not_found", "no_lease", "not_integer", "overflow", "not_list")


@dataclass(slots=True)
class Request(Generic[T_co]):
    # Only a write has an idempotency key. The result of a stream owns the connection.
    kind: Literal["read", "write", "renewal", "stream"]
    method: str
    target: str
    decode: Callable[[Response], T_co]
    body: bytes | None = None
    headers: dict[str, str] = field(default_factory=dict)
    key: bytes | None = None  # the key whose leader is tried first
    may_use_follower: bool = False
    attempt_seconds: float | None = None
    # The time for which the node may hold each attempt, in addition to all timeouts.
    wait_seconds: float = 0


def member(name: str, kind: Callable[..., T]) -> Callable[[Response], T]:
    """Returns a function that decodes one member of a JSON response."""
    return lambda response: kind(json.loads(response.body.decode())[name])


_CLUSTER_ID = Request("read", "GET", "/v1/tablets", member("cluster_id", str))


def urgent_attempt_seconds(ttl: int) -> float:
    """Returns the time for one attempt on which a lock or a lease with this TTL depends."""
    return min(max(ttl / 6, _RENEWAL_SECONDS_MIN), ATTEMPT_SECONDS)


def _is_transient(error: TrilithError) -> bool:
    return isinstance(error, (Unavailable, OutcomeUnknown)) and error.code != "stale_sequence"


async def _count_get(replica: Replica, attempts: Awaitable[T]) -> T:
    """Counts a get at the replica while it runs. A cancellation is a failure, because the caller
    may have given up on a frozen node."""
    began, is_served = now(), False
    replica.begin_get()
    try:
        result = await attempts
        is_served = True
        return result
    except TrilithError as error:
        is_served = error.code == "not_found"
        raise
    finally:
        replica.end_get(is_served, began, now())


class Transport:
    """The state that the requests of a client share."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.loop_io = LoopIo()  # the Io of the background tasks
        self.io: Io = self.loop_io  # the Io of this transport's requests
        self.tasks = Tasks()
        self.sessions = Sessions()
        self.pool = Pool(settings.credentials, self.sessions.abandon)
        self.tracker = ClusterTracker(
            "https" if settings.credentials.tls else "http", self.sessions.abandon
        )
        self.endpoints = Endpoints(settings.endpoints)
        self._slots = Turns(CONCURRENCY_MAX)
        self._renewals = Renewals()
        self._waits: set[int] = set()  # the ids of the requests that nodes may be holding
        self._latencies = Latencies()  # by the kind of request, and for renewals by tablet
        self._bound_cluster: Cluster | None = None
        self._is_background = False

    @property
    def cluster(self) -> Cluster:
        """The cluster for which requests are meant."""
        return self._bound_cluster or self.tracker.current

    def through(self, io: Io) -> Self:
        """Returns a transport with the same state, whose coroutines wait through `io`."""
        transport = object.__new__(type(self))  # Each request needs a copy, and copy() is slow.
        transport.__dict__ = {**self.__dict__, "io": io}
        return transport

    def bound(self) -> Self:
        """Returns a transport with the same state, whose requests fail once the present cluster is
        replaced. Whatever consists of several requests needs such a transport."""
        transport = self.through(self.io)
        transport._bound_cluster = self.cluster
        return transport

    def in_background(self) -> Self:
        """Returns a bound transport for requests whose errors do not reach the application."""
        transport = self.bound()
        transport._is_background = True
        return transport

    def check_usable(self) -> None:
        if self.tasks.is_closed:
            raise Closed("closed", "the client is closed")
        self.io.check_caller()

    def check_cluster(self) -> None:
        """Raises ClusterChanged if the cluster is replaced, or if this is the application's first
        call since a change."""
        if self._is_background:
            self.cluster.check()
        else:
            self.tracker.report(self.cluster)

    @property
    def is_busy(self) -> bool:
        """True if a further read or write would have to wait for its turn."""
        return self._slots.is_full

    @property
    def has_many_waits(self) -> bool:
        """True if as many requests wait at nodes as may read and write."""
        return len(self._waits) >= CONCURRENCY_MAX

    async def has_shards(self) -> bool:
        """Returns whether the cluster has shards. The result is cached."""
        cluster = self.cluster
        if cluster.has_shards is None:
            cluster.has_shards = await self.call(
                Request("read", "GET", "/v1/tablets", member("tablets", bool))
            )
        return cluster.has_shards

    async def renew(self, request: Request[int], ttl: int, tablet: int, deadline: float) -> float:
        """Renews something that expires at the deadline, and returns the time at which the request
        was first sent."""
        request.attempt_seconds = urgent_attempt_seconds(ttl)
        async with self._renewals.turn(tablet, deadline) as has_waited:
            sent_at = now()
            # A renewal that delays no others has its chance until the deadline.
            if has_waited and 0 < deadline - sent_at < 2 * self._latencies.get(tablet):
                raise overloaded()
            await self._run(request, sent_at + self.settings.timeout, tablet)
        return sent_at

    async def call(self, request: Request[T]) -> T:
        """Returns the decoded response, after as many attempts as are needed and fit into the
        timeout."""
        self.check_usable()
        # A node may close the connection during the upload, which would leave the outcome unknown.
        bytes_max = _TXN_BYTES_MAX if request.target == "/v1/txn" else _REQUEST_BYTES_MAX
        if request.body and len(request.body) > bytes_max:
            raise TrilithError("body_too_large", f"the request has more than {bytes_max} bytes")
        deadline = now() + self.settings.timeout
        transport = self if self._bound_cluster else self.bound()
        transport.check_cluster()
        if request.kind == "stream":
            return await _Call(transport, request, deadline).run()
        if request.wait_seconds:
            self._waits.add(id(request))
            try:
                return await _Call(transport, request, deadline).run()
            finally:
                self._waits.discard(id(request))
        must_wait = self.is_busy

        def begin() -> Awaitable[T]:
            if must_wait:
                latency = self._latencies.get(request.kind)
                if deadline - now() < needed_seconds(self.settings.timeout, latency):
                    raise overloaded()
            return transport._run(request, deadline, request.kind)

        return await self._slots.run(self.io, begin)

    async def _run(self, request: Request[T], deadline: float, kind: Hashable) -> T:
        """Executes a request that has had its turn, and records its latency."""
        call = _Call(self, request, deadline)
        try:
            return await call.run()
        finally:
            self._latencies.record(kind, call.attempted_at, now())

    def begin_refresh_of_replicas(self, key: bytes) -> None:
        background = self.in_background().through(self.loop_io)
        call_in(self.loop_io.loop, lambda: self.tasks.start(background._refresh_replicas(key)))

    async def _refresh_replicas(self, key: bytes) -> None:
        """Reads the replicas of all tablets, if possible from the key's leader. After a failure the
        previous replicas stay in use."""
        request: Request[list[Any]] = Request(
            "read", "GET", "/v1/tablets", lambda got: tablets_of(json.loads(got.body)), key=key
        )
        with contextlib.suppress(TrilithError, *MALFORMED):
            call = _Call(self, request, now() + self.settings.timeout)
            self.cluster.replicas.learn(await call.run())

    def is_reachable(self, origin: str) -> bool:
        """Returns whether a replica has responded since its last failure. Otherwise a probe finds
        that out in the background, because the address may lead nowhere in the client's network."""
        routes = self.cluster.routes
        if origin in routes.reachable:
            return True
        if routes.begin_probe(origin):
            background = self.in_background().through(self.loop_io)
            call_in(self.loop_io.loop, lambda: self.tasks.start(background._probe(origin)))
        return False

    async def _probe(self, origin: str) -> None:
        """Opens a connection to a replica, and checks its cluster."""
        endpoint, deadline, connection = Endpoint(origin), now() + _PROBE_SECONDS, None
        try:
            endpoint = await self.endpoints.resolve(endpoint, deadline, self.io)
            connection = self.take_connection(endpoint)
            await self._verify(connection, deadline)
        except BaseException as error:
            if connection:
                self.pool.discard(connection)
            self.cluster.routes.end_probe(origin, False)
            if not isinstance(error, TrilithError):
                raise
            self.endpoints.avoid(endpoint, self.io)
        else:
            self.pool.release(connection)
            self.cluster.routes.end_probe(origin, True)

    def take_connection(self, endpoint: Endpoint) -> Connection:
        """Returns a connection to a resolved endpoint, which the caller must pass to attempt()."""
        self.check_usable()
        self.settings.credentials.refresh()
        return self.pool.take(endpoint, self.io)

    async def attempt(
        self,
        connection: Connection,
        request: Request[T],
        write: WriteId | None,
        deadline: float,
        silence: float = math.inf,
    ) -> T:
        """Sends the request once, and waits until the deadline or until no data has moved for
        `silence` seconds."""
        try:
            if not connection.is_verified and connection.origin not in self.settings.endpoints:
                await self._verify(connection, min(now() + silence, deadline))
            result = await self._exchange(connection, request, write, deadline, silence)
        except TrilithError as error:
            # Behind a load balancer, only a new connection may lead to another node.
            if 400 <= error.status < 500:
                self.pool.release(connection)
            else:
                self.pool.discard(connection)
                if error.code == "no_response":
                    self.pool.discard_idle(connection.endpoint)
                if not error.status:
                    self.sessions.abandon()
                    self.cluster.routes.reachable.discard(connection.origin)
            raise
        except BaseException:
            self.pool.discard(connection)
            raise
        if request.kind != "stream":
            self.pool.release(connection)
        return result

    async def _exchange(
        self,
        connection: Connection,
        request: Request[T],
        write: WriteId | None,
        deadline: float,
        silence: float = math.inf,
    ) -> T:
        cluster = self.cluster
        headers = request.headers | write.headers() if write else request.headers
        if cluster.id:
            headers = headers | {"Trilith-Intended-Cluster": cluster.id}
        response = await connection.request(
            request.method,
            request.target,
            headers,
            request.body,
            deadline - now(),
            request.kind == "stream",
            silence,
        )
        id = text_of(response.headers, b"trilith-cluster")
        is_endpoint = connection.origin in self.settings.endpoints
        if self.tracker.is_foreign(cluster, id, response.status, is_endpoint):
            # A request that was sent before the client knew its cluster is not refused.
            is_refused = error_of(response.status, response.body).outcome == "not_executed"
            raise (Unavailable if is_refused else OutcomeUnknown)(
                "other_cluster", f"{connection.origin} belongs to another cluster", response.status
            )
        if request.key and self.settings.routing:
            for name in (b"trilith-leader", b"trilith-data-leader"):
                if leader := text_of(response.headers, name):
                    cluster.routes.learn(request.key, leader)
        if response.status < 500 and response.status != 401:
            self.settings.credentials.record_success()
        if response.status in (200, 201):
            try:
                return request.decode(response)
            except MALFORMED:
                pass
        raise error_of(response.status, response.body)

    async def _verify(self, connection: Connection, deadline: float) -> None:
        """Checks that a leader's address leads to the endpoints' cluster, which it may not in the
        client's network."""
        try:
            if not (expected := self.cluster.long_id):
                own = self.take_connection(
                    await self.endpoints.resolve(self.endpoints.preferred, deadline, self.io)
                )
                expected = await self.attempt(own, _CLUSTER_ID, None, deadline)
                self.cluster.long_id = expected
            connection.is_verified = (
                await self._exchange(connection, _CLUSTER_ID, None, deadline) == expected
            )
        except TrilithError as error:
            raise Unavailable(error.code, error.message) from None
        self.check_usable()
        if not connection.is_verified:
            self.cluster.long_id = None
            raise Unavailable("other_cluster", f"{connection.origin} belongs to another cluster")

    async def close(self) -> None:
        await self.tasks.close()
        self.pool.close()
        await asyncio.sleep(0)  # The event loop closes its sockets in its next turn.


class _Call(Generic[T]):
    """The attempts of one request."""

    def __init__(self, transport: Transport, request: Request[T], deadline: float) -> None:
        self._transport, self._request, self._deadline = transport, request, deadline
        self._endpoint = transport.endpoints.preferred  # the destination of the latest attempt
        self._write: WriteId | None = None
        self._may_be_executed = False
        self.attempted_at = now()  # the beginning of the latest attempt

    async def run(self) -> T:
        try:
            if self._request.may_use_follower and self._transport.settings.routing:
                return await self._get()
            result = await self._try_leader_first()
        except TrilithError as error:
            if self._write:
                self._transport.sessions.end_write(self._write, error.code)
            if self._may_be_executed and error.code not in _RECORDED:
                raise OutcomeUnknown(error.code, error.message, error.status) from None
            if self._transport.cluster.is_replaced:
                self._transport.check_cluster()
            if isinstance(error, OutcomeUnknown) and not self._write:
                raise Unavailable(error.code, error.message, error.status) from None
            raise
        if self._write:
            self._transport.sessions.end_write(self._write)
        return result

    async def _attempt(self, endpoint: Endpoint, seconds: float) -> T:
        transport, began, self._endpoint = self._transport, now(), endpoint
        self.attempted_at = began
        self._endpoint = await transport.endpoints.resolve(
            endpoint, min(began + seconds, self._deadline), transport.io
        )
        transport.cluster.check()
        connection = transport.take_connection(self._endpoint)  # This may abandon the sessions.
        if self._request.kind == "write" and not self._may_be_executed:
            self._write = transport.sessions.begin_write(self._write)
        wait = self._request.wait_seconds
        try:
            return await transport.attempt(
                connection, self._request, self._write, self._deadline + wait, seconds + wait
            )
        except OutcomeUnknown:
            if self._write:
                self._may_be_executed = True
                self._deadline = min(self._deadline, began + RECORD_SECONDS)
            raise
        except TrilithError as error:
            if error.code != "session_copied":
                raise
            # No attempt was executed, so the next attempt begins a new session.
            self._may_be_executed = False
            transport.sessions.abandon()
            raise Unavailable(error.code, error.message, error.status) from None

    async def _get(self) -> T:
        """Executes a get. Whatever keeps a follower from serving it, it continues as if there were
        no followers."""
        transport, key = self._transport, self._request.key
        assert key is not None
        replicas = transport.cluster.replicas
        try:
            if replicas.begin_get(now()):
                transport.begin_refresh_of_replicas(key)
            leader, follower = replicas.choose(tablet_of(key), now(), self._is_reachable)
            if leader and follower:
                try:
                    return await _count_get(follower, self._try_follower(follower, leader))
                except TrilithError as error:
                    if error.code == "not_found":
                        raise
                    transport.endpoints.avoid(self._endpoint, transport.io)
            attempts = self._try_leader_first()
            return await (_count_get(leader, attempts) if leader else attempts)
        finally:
            replicas.end_get()

    def _is_reachable(self, address: str) -> bool:
        return self._transport.is_reachable(self._transport.cluster.routes.origin_of(address))

    async def _try_follower(self, follower: Replica, leader: Replica) -> T:
        request = self._request
        endpoint = Endpoint(self._transport.cluster.routes.origin_of(follower.address))
        # Without a key, the leader that the response names is ignored, because a follower may lag.
        self._request = replace(request, key=None)
        try:
            return await self._attempt(endpoint, min(leader.patience, (self._deadline - now()) / 4))
        finally:
            self._request = request

    async def _try_leader_first(self) -> T:
        routes = self._transport.cluster.routes
        leader = routes.find(self._request.key) if self._request.key else None
        if leader and self._transport.is_reachable(leader):
            began = now()
            try:
                result = await self._attempt(
                    Endpoint(leader), min(_LEADER_SECONDS, (self._deadline - began) / 2)
                )
                routes.record_success()
                return result
            except TrilithError as error:
                # A leader may not know a new token yet, or the name by which the client has reached
                # it.
                if not (
                    _is_transient(error) or isinstance(error, AccessDenied) or error.status == 421
                ):
                    raise
                routes.record_failure(leader, 0 if error.status else now() - began)
                self._transport.endpoints.avoid(self._endpoint, self._transport.io)
                if now() >= self._deadline:
                    raise
        return await self._try_endpoints()

    async def _try_endpoints(self) -> T:
        transport = self._transport
        endpoints, timeout = transport.endpoints, transport.settings.timeout
        seconds = self._request.attempt_seconds or min(
            ATTEMPT_SECONDS, max(timeout / 3, _ATTEMPT_SECONDS_MIN)
        )
        endpoint, tried, backoff = endpoints.preferred, 0, pauses()
        codes: dict[Endpoint, str] = {}  # the latest error of each endpoint
        # the latest error that says more than that a node is down
        reason: TrilithError | None = None
        while True:
            began = now()
            tried += 1
            try:
                return await self._attempt(endpoint, seconds)
            except TrilithError as error:
                waited = min(now() - began, self._request.wait_seconds)
                began, self._deadline = began + waited, self._deadline + waited
                transport.check_usable()
                transport.tracker.record_failure(transport.cluster, self._endpoint, endpoints.all())
                transport.cluster.check()
                codes[self._endpoint] = error.code
                if not self._may_retry(error, codes):
                    raise
                endpoints.avoid(self._endpoint, transport.io)
                endpoint = endpoints.after(self._endpoint)
                if error.code == "no_response":
                    seconds *= 2
                elif error.code != "connection_failed":
                    reason = error
                # A retry that the deadline interrupts would turn a refusal into an unknown outcome.
                needed = min(_RETRY_SECONDS_MIN, timeout / 4) + (
                    now() - began if error.status == 503 else 0
                )
                if tried % len(endpoints.all()) == 0:
                    await transport.io.sleep(min(next(backoff), self._deadline - now()))
                if now() + needed >= self._deadline:
                    raise (reason or error) from None

    def _may_retry(self, error: TrilithError, codes: dict[Endpoint, str]) -> bool:
        """Returns whether another attempt may succeed. `codes` has the latest error of each
        endpoint."""
        is_tls_failure = error.code == "tls_failed"
        if (
            is_tls_failure or error.status == 401
        ) and self._transport.settings.credentials.may_retry(is_tls_failure):
            return True
        if error.code not in _ONCE_PER_ENDPOINT:
            return _is_transient(error)
        endpoints = self._transport.endpoints.all()
        if not is_tls_failure:
            return any(endpoint not in codes for endpoint in endpoints)
        # A node that is down may still have a valid certificate, but a name may have addresses that
        # no node uses.
        refused = {endpoint.origin for endpoint, code in codes.items() if code == "tls_failed"}
        return not all(
            endpoint.origin in refused
            and codes.get(endpoint) in ("tls_failed", "connection_failed")
            for endpoint in endpoints
        )
