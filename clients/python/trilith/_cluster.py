"""What a client knows about its cluster, and when it concludes that another has taken its place."""

import asyncio
from collections.abc import Callable, Iterable
from typing import Any

from ._endpoints import Endpoint
from ._errors import ClusterChanged
from ._io.loop import call_in
from ._replicas import Replicas
from ._routes import Routes


class Cluster:
    """The state that becomes invalid when the endpoints lead to another cluster."""

    def __init__(self, scheme: str, id: str | None) -> None:
        self.id = id  # the value of Trilith-Cluster; None until a response has had that header
        self.long_id: str | None = None  # the id in /v1/tablets
        self.has_shards: bool | None = None
        self.routes = Routes(scheme)
        self.replicas = Replicas()
        self.checkpoint: asyncio.Task[str] | None = None  # the latest request that mirrors share
        self.is_replaced = False
        self._dependents: set[asyncio.Task[Any]] = set()

    def check(self) -> None:
        if self.is_replaced:
            raise _changed()

    def cancel_when_replaced(self, task: asyncio.Task[Any]) -> None:
        self._dependents.add(task)
        task.add_done_callback(self._dependents.discard)

    def mark_replaced(self) -> None:
        self.is_replaced = True
        for task in list(self._dependents):
            call_in(task.get_loop(), task.cancel)


def _changed() -> ClusterChanged:
    return ClusterChanged(
        "wrong_cluster",
        "the endpoints lead to another cluster than before, which later calls will use; "
        "earlier revisions, positions, locks and leases are not valid there",
    )


class ClusterTracker:
    """Adopts another cluster once one of its nodes has responded, and every endpoint has then
    failed without a response from the present cluster. That round may span several calls, because
    a call's timeout suffices only for a few silent endpoints."""

    def __init__(self, scheme: str, on_change: Callable[[], None]) -> None:
        self._scheme, self._on_change = scheme, on_change
        self.current = Cluster(scheme, None)
        self._other_id: str | None = None  # the cluster that has begun the round
        self._failed: set[Endpoint] = set()
        self._is_unreported = False

    def is_foreign(self, cluster: Cluster, id: str | None, status: int, is_endpoint: bool) -> bool:
        """Records the cluster id of a response, and returns whether it is that of another cluster
        than the request was meant for."""
        cluster.id = cluster.id or id
        is_foreign = id is not None and id != cluster.id
        if cluster is self.current:
            if is_foreign and is_endpoint:
                self._other_id = id
            elif not is_foreign and (id or status < 500):
                self._end_round()
        return is_foreign

    def record_failure(self, cluster: Cluster, failed: Endpoint, known: Iterable[Endpoint]) -> None:
        if cluster is not self.current or self._other_id is None:
            return
        self._failed.add(failed)
        if self._failed.issuperset(known):
            self.current, self._is_unreported = Cluster(self._scheme, self._other_id), True
            self._end_round()
            cluster.mark_replaced()
            self._on_change()

    def report(self, cluster: Cluster) -> None:
        """Raises ClusterChanged for the application, if the cluster of its call is replaced, or if
        it has not been told of the last change."""
        if cluster.is_replaced or self._is_unreported:
            self._is_unreported = False
            raise _changed()

    def _end_round(self) -> None:
        self._other_id = None
        self._failed.clear()
