"""Tests members that connect through TCP relays, which acknowledge bytes for a vanished peer."""

import contextlib
import select
import socket
import threading
import time

import pytest

from lib.cluster import wait_for
from lib.limits import at_most

BEHIND = "127.0.0.2"


class Relay(threading.Thread):
    """Passes connections to a port on to the same port of BEHIND. When a connection there ends,
    the caller's connection stays open, and its bytes are discarded."""

    def __init__(self, port):
        super().__init__(daemon=True)
        self.port, self.listener = port, socket.create_server(("127.0.0.1", port))
        self.is_open, self.partners = True, {}
        self.start()

    def accept(self):
        caller = self.listener.accept()[0]
        try:
            callee = socket.create_connection((BEHIND, self.port))
            self.partners |= {caller: callee, callee: caller}
        except OSError:
            caller.close()

    def forward(self, sock):
        data = b""
        with contextlib.suppress(OSError):
            data = sock.recv(65536)
            self.partners[sock].sendall(data)
        if not data:
            del self.partners[sock]
            sock.close()

    def run(self):
        while self.is_open:
            for sock in select.select([self.listener, *self.partners], [], [], 0.1)[0]:
                if sock is self.listener:
                    self.accept()
                else:
                    self.forward(sock)

    def close(self):
        self.is_open = False
        self.join()
        for sock in (self.listener, *self.partners):
            sock.close()


@pytest.mark.timing("default")
def test_a_member_returns_although_a_relay_keeps_its_old_connections(new_cluster):
    cluster = new_cluster(3, ["--shards", "1"])
    # This member opens no connections, so it depends on the others.
    node = max(cluster.nodes, key=lambda each: each.request("GET", "/v1/status").json()["store_id"])
    options = ["--peer-listen", f"{BEHIND}:{node.port + 10000}"]
    node.kill()

    def serves():
        return node.ready() and node.put("stone", "granite").status < 300

    with contextlib.closing(Relay(node.port + 10000)):
        wait_for(serves, 60, "the member behind the relay", node.start(options))
        node.kill()
        began = time.monotonic()
        wait_for(serves, 60, "the member to return", node.start(options))
        at_most("until the member is back", time.monotonic() - began, 15, " s")
        assert any("event=peer_connection_silent" in other.log_text() for other in cluster.nodes)
