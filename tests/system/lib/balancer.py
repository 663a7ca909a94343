"""A load balancer on loopback: one address for several nodes, like a Service or an Ingress of Kubernetes.

    with Balancer(cluster.nodes) as balancer:
    run_trilith([balancer], "get", "a")
"""

import re
import select
import socket
import threading

from .cluster import free_ports


class Connection:
    """A client's connection to the load balancer. `node` is the node that currently serves the client."""

    def __init__(self, client):
        self.client, self.upstreams = client, {}
        self.node, self.is_open = None, True
        self.sent = b""  # the first 64 KiB that the client has sent


class Balancer:
    """A round-robin load balancer over the nodes, which skips those that refuse a connection. It has no health check,
    so a stopped process still gets its share.

    By default it chooses a node for each connection and only copies bytes, so TLS and HTTP/2 pass. With `per_request`
    it chooses a node for each request, which must be plain HTTP/1.1 without pipelining or a chunked body. Responses
    are copied as they arrive in both modes, so streams work.

    A node is anything with a `host` and a `port`, or an `address`.
    A test may assign `nodes` at any time, which affects later choices."""

    def __init__(self, nodes, per_request=False):
        self.nodes, self.per_request = list(nodes), per_request
        self.connections = []  # all accepted connections, oldest first
        self.requests = (
            []
        )  # (node, method, target) of each request, oldest first; recorded only with per_request
        self.turn, self.lock = 0, threading.Lock()
        self.host, [self.port] = "127.0.0.1", free_ports(1)
        self.address = f"{self.host}:{self.port}"
        self.listener = socket.create_server((self.host, self.port))
        self.acceptor = threading.Thread(target=self._accept, daemon=True)
        self.acceptor.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.acceptor.join()
        self.listener.close()
        self.disconnect()

    def disconnect(self):
        """Closes every client's connection."""
        for connection in self.connections:
            try:
                connection.client.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def _accept(self):
        while True:
            try:
                client, _ = self.listener.accept()
            except OSError:  # The listening socket was closed to stop the balancer.
                return
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.connections.append(Connection(client))
            threading.Thread(target=self._serve, args=(self.connections[-1],), daemon=True).start()

    def _choose(self, connection):
        """Assigns the client's connection to the next node that can be reached."""
        for _ in self.nodes:
            with self.lock:
                node = self.nodes[self.turn % len(self.nodes)]
                self.turn += 1
            if node not in connection.upstreams:
                host, port = (
                    (node.host, node.port) if hasattr(node, "host") else node.address.rsplit(":", 1)
                )
                try:
                    connection.upstreams[node] = socket.create_connection((host, int(port)))
                except OSError:
                    continue
                connection.upstreams[node].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.node = node
            return
        raise ConnectionRefusedError("no node accepts a connection")

    def _serve(self, connection):
        try:
            self._relay(connection)
        except OSError:  # The client or the node has reset its connection.
            pass
        finally:
            connection.is_open = False
            for end in (connection.client, *connection.upstreams.values()):
                end.close()

    def _relay(self, connection):
        """Copies bytes in both directions until the client or its current node closes the connection."""
        pending, remaining = (
            b"",
            0,
        )  # the bytes not yet forwarded, and the number of bytes left in the current request
        if not self.per_request:
            self._choose(connection)
        while True:
            nodes = {upstream: node for node, upstream in connection.upstreams.items()}
            source = select.select([*nodes, connection.client], [], [])[0][0]
            data = source.recv(1 << 18)
            if source is connection.client and data:
                connection.sent += data[: (1 << 16) - len(connection.sent)]
                pending += data
                if not self.per_request:
                    remaining = len(pending)
                elif remaining == 0 and b"\r\n\r\n" in pending:
                    remaining = self._begin_request(connection, pending.partition(b"\r\n\r\n")[0])
                if part := pending[:remaining]:
                    connection.upstreams[connection.node].sendall(part)
                    pending, remaining = pending[len(part) :], remaining - len(part)
            elif data:
                connection.client.sendall(data)
            elif source is connection.client or nodes[source] is connection.node:
                return
            else:
                # An idle connection to a node that no longer serves this client was closed, which must not disconnect
                # the client.
                connection.upstreams.pop(nodes[source]).close()

    def _begin_request(self, connection, head):
        """Chooses a node for the request with these headers, and returns the size of the request including its body."""
        assert not re.search(
            rb"(?im)^transfer-encoding:", head
        ), "chunked requests are not supported"
        self._choose(connection)
        self.requests.append((connection.node, *head.decode("latin-1").split()[:2]))
        length = re.search(rb"(?im)^content-length: *(\d+)", head)
        return len(head) + 4 + (int(length[1]) if length else 0)
