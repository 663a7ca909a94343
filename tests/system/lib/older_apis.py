"""Clusters that are started and queried like those of the older HTTP APIs."""

import http.client
import json
import os
import time
import uuid
from urllib.parse import urlencode

from lib.cluster import Cluster, Node, is_strict, wait_for

K = 3
RETRY_S = 90  # A busy machine may cause several elections in a row.
SUCCESS = {"msg": "success"}
UNAVAILABLE = (503, {"msg": "error", "error": "key value store is not available"})

PORT = 8085
STRICT = {"TRILITH_TENTATIVE_WRITES": "no"}
# The environments in which the older HTTP APIs are tested: lists are returned as arrays or as
# strings. The second also disables writes without a quorum, which must not affect the responses.
DIALECTS = {"array": {}, "string": {"TRILITH_LIST_FORMAT": "string", **STRICT}}


def attempts():
    """Yields before each attempt of a request. With the timing `strict`, there is only one."""
    end = time.monotonic() + RETRY_S
    yield
    while not is_strict() and time.monotonic() < end:
        time.sleep(0.05)
        yield


class KvsMember(Node):
    """A node that is started as users of the older /kvs API do: in its data directory, and
    configured only by environment variables."""

    has_view = True

    def start(self, env=None):
        os.makedirs(self.dir, exist_ok=True)
        variables = {"ip_port": self.address, "K": str(K), **self.cluster.env, **(env or {})}
        if self.has_view:
            variables["VIEW"] = self.cluster.view
        return self.spawn(
            [os.path.abspath(self.program)], cwd=self.dir, env={**os.environ, **variables}
        )

    def ask_once(self, method, path, headers=None, **fields):
        """Sends a /kvs request, and returns the status and the parsed JSON. A PUT has its fields in
        the body, other methods in the URL."""
        form = urlencode(fields)
        response = (
            self.request(method, path, body=form, headers=headers, timeout=90, repeats=False)
            if method == "PUT"
            else self.request(method, f"{path}?{form}", headers=headers, timeout=90, repeats=False)
        )
        return response.status, response.json()

    def ask(self, method, path, **fields):
        """Sends a /kvs request, retrying while there is no leader. An Idempotency-Key keeps a write
        from being executed twice."""
        headers = {} if is_strict() else {"Idempotency-Key": uuid.uuid4().hex}
        for _ in attempts():
            response = self.ask_once(method, path, headers, **fields)
            if response != UNAVAILABLE:
                break
        return response


def waits(node):
    try:
        response = node.request("GET", "/readyz")
    except OSError:
        return False
    return response.status == 503 and b"waiting to be added" in response.body


class Store(Cluster):
    """A cluster whose nodes run in network namespaces and are configured only by the environment
    variables of the older APIs."""

    def __init__(
        self, network, address_variable="SOCKET_ADDRESS", variables=None, count=3, start=True
    ):
        self.network, self.address_variable = network, address_variable
        super().__init__(count, env=variables, start=start)

    def make_nodes(self, count):
        return [self.make_node(i) for i in range(count)]

    def make_node(self, i):
        return Member(self, i)


class Member(Node):
    has_view = True

    def __init__(self, cluster, i):
        super().__init__(cluster, PORT, cluster.network.hosts[i])
        self.i = i

    def start(self):
        os.makedirs(self.dir, exist_ok=True)
        variables = {self.cluster.address_variable: self.address, **self.cluster.env}
        if self.has_view:
            variables["VIEW"] = self.cluster.view
        command = [*self.cluster.network.inside(self.i), os.path.abspath(self.program)]
        return self.spawn(command, cwd=self.dir, env={**os.environ, **variables})

    def ask(self, method, path, body=None, timeout=10):
        """Sends a JSON request. Returns the status and the parsed response, or (None, {}) if the
        node does not respond."""
        try:
            response = self.request(
                method, path, body=None if body is None else json.dumps(body), timeout=timeout
            )
        except (OSError, http.client.HTTPException):
            return None, {}
        return response.status, response.json()

    def view(self):
        return self.ask("GET", "/key-value-store-view")[1].get("view")


class FormMember(Member, KvsMember):
    """A node in a network namespace that is sent the form-encoded requests of /kvs."""

    ask = KvsMember.ask


def await_view(store, asked, members, timeout=30):
    """Waits until each node in `asked` reports exactly `members` as its member list, ordered as in
    the environment variable VIEW."""
    wanted = ",".join(n.address for n in store.nodes if n in members)
    seen = []

    def is_seen():
        seen[:] = [node.view() for node in asked]
        return set(seen) == {wanted}

    try:
        wait_for(is_seen, timeout, "the view")
    except AssertionError as error:
        raise AssertionError(f"{error}: wanted {wanted}, seen {seen}") from None


def have_leader(nodes):
    """Returns whether the nodes agree on a leader that is one of them."""
    names = {n.status()["leader"] for n in nodes}
    return len(names) == 1 and names <= {n.address for n in nodes}
