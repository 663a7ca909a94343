"""Clusters that are started and queried like those of the older HTTP APIs."""

import http.client
import json
import os
import subprocess
import uuid
from urllib.parse import urlencode

from lib.cluster import IS_STRICT, Cluster, Node, wait_for

K = 3
ATTEMPTS_MAX = 1 if IS_STRICT else 10   # A busy machine may have several elections in a row.
SUCCESS = {"msg": "success"}
UNAVAILABLE = (503, {"msg": "error", "error": "key value store is not available"})

PORT = 8085
STRICT = {"TRILITH_TENTATIVE_WRITES": "no"}
# The responses are the same with tentative writes, which are the default, and without them.
DIALECTS = {
    "array": {},
    "string": {"TRILITH_LIST_FORMAT": "string", **STRICT},
}


class KvsMember(Node):
    """Started by variables alone, in the directory where its data are to be."""

    has_view = True

    def start(self, env=None):
        assert not self.running
        os.makedirs(self.dir, exist_ok=True)
        variables = {"ip_port": self.address, "K": str(K), **self.cluster.env, **(env or {})}
        if self.has_view:
            variables["VIEW"] = self.cluster.view
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen([os.path.abspath(self.program)], cwd=self.dir, stderr=log,
                                            stdin=subprocess.DEVNULL, env={**os.environ, **variables})
        return self

    def ask_once(self, method, path, headers=None, **fields):
        """The status and the document of the response. GET and DELETE have their fields in the URL, PUT in the body."""
        form = urlencode(fields)
        response = (self.request(method, path, body=form, headers=headers, timeout=90, repeats=False) if method == "PUT"
                  else self.request(method, f"{path}?{form}", headers=headers, timeout=90, repeats=False))
        return response.status, response.json()

    def ask(self, method, path, **fields):
        """Asks again while there is no leader, as may happen on a busy machine; a write has its effect once."""
        headers = {} if IS_STRICT else {"Idempotency-Key": uuid.uuid4().hex}
        for _ in range(ATTEMPTS_MAX):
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
    """Nodes that are started as their users do: in a directory of their own, by variables alone."""

    def __init__(self, network, address_variable="SOCKET_ADDRESS", variables=None, count=3, start=True):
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
        assert not self.running
        os.makedirs(self.dir, exist_ok=True)
        variables = {self.cluster.address_variable: self.address, **self.cluster.env}
        if self.has_view:
            variables["VIEW"] = self.cluster.view
        command = ["setpriv", "--pdeathsig", "KILL", *self.cluster.network.inside(self.i),
                   os.path.abspath(self.program)]
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, cwd=self.dir, stderr=log, stdin=subprocess.DEVNULL,
                                            env={**os.environ, **variables})
        return self

    def ask(self, method, path, body=None, timeout=10):
        """The status and the document of the response; nothing from a node that does not respond."""
        try:
            response = self.request(method, path, body=None if body is None else json.dumps(body), timeout=timeout)
        except (OSError, http.client.HTTPException):
            return None, {}
        return response.status, response.json()

    def view(self):
        return self.ask("GET", "/key-value-store-view")[1].get("view")


class FormMember(Member, KvsMember):
    """Is asked with forms; a request is repeated while a tablet has no leader."""
    ask = KvsMember.ask


def await_view(store, asked, members, timeout=30):
    """Until each of the nodes that are asked has exactly these in its view, in the order of VIEW."""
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
    """Whether they name one leader, which is among them."""
    names = {n.status()["leader"] for n in nodes}
    return len(names) == 1 and names <= {n.address for n in nodes}
