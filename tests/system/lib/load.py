"""Clients that write while nodes die, and record enough to detect lost writes afterwards.

Each client owns a set of keys, so that its own record of what was acknowledged is the truth:
- register/CLIENT/I gets puts of rising numbers, without Idempotency-Key.
- list/CLIENT gets appends of unique tokens, each repeated with the same Idempotency-Key until its
  outcome is known.
"""

import http.client
import random
import threading
import time

from lib.cluster import Response, is_strict, wait_for

REGISTERS = 5
NO_RESPONSE = Response(None, {}, b"")
NOT_SENT = Response(None, {}, b"")


def read_key(node, key):
    """Reads a key. Unless the test is strict, repeats the request while the node is unavailable, so
    that an election is not mistaken for a lost write."""
    if is_strict():
        return node.get(key)
    responses = []

    def is_read():
        try:
            responses.append(node.get(key))
        except TimeoutError:
            return False
        return responses[-1].status not in (429, 503, 504)

    wait_for(is_read, 20, f"{node.address} to read {key}")
    return responses[-1]


class Caller(threading.Thread):
    """A client thread that uses one node of the cluster, and picks a random node again after each
    failure."""

    def __init__(self, cluster, number, seed):
        super().__init__(daemon=True)
        self.cluster, self.number = cluster, number
        self.random = random.Random(seed * 1000 + number)
        self.stop_now = threading.Event()
        self.operations = self.failures = 0
        self.connection = None

    def request(self, method, path, body, headers):
        """Sends a request. Returns the response, NO_RESPONSE if none arrived, or NOT_SENT if the
        connection could not be opened."""
        try:
            if self.connection is None:
                node = self.random.choice(list(self.cluster.nodes))
                self.connection = node.connection(timeout=8)
                self.connection.connect()
        except OSError:
            self.fail()
            return NOT_SENT
        try:
            self.connection.request(
                method, path, body=body, headers={**self.cluster.headers, **headers}
            )
            r = self.connection.getresponse()
            response = Response(r.status, r.headers, r.read())
            if r.status >= 500 or r.status == 429:
                self.fail()
            return response
        except (OSError, http.client.HTTPException):
            self.fail()
            return NO_RESPONSE

    def fail(self):
        self.hang_up()
        self.failures += 1
        time.sleep(0.02)

    def hang_up(self):
        if self.connection:
            self.connection.close()
        self.connection = None


class Client(Caller):
    def __init__(self, cluster, number, seed, pause=0):
        super().__init__(cluster, number, seed)
        self.pause = pause  # the pause between two operations, in seconds
        # Clearing `may_go` pauses the client, which then sets `idle`.
        self.may_go, self.idle = threading.Event(), threading.Event()
        self.acked = [0] * REGISTERS  # the highest number that was acknowledged for each key
        self.tried = [0] * REGISTERS  # the highest number that was sent for each key
        self.tokens_acked, self.tokens_tried = [], []
        self.wrong = []  # descriptions of the consistency violations that this client has seen
        # The time of the client's last acknowledged write, and the longest interval between two
        # such writes.
        self.acked_at, self.longest_gap = None, 0

    def acknowledged(self):
        now = time.monotonic()
        self.longest_gap = max(self.longest_gap, now - (self.acked_at or now))
        self.acked_at = now

    def put(self):
        i = self.random.randrange(REGISTERS)
        number = self.tried[i] = self.tried[i] + 1
        response = self.request("PUT", f"/v1/kv/register/{self.number}/{i}", str(number), {})
        if response.status in (200, 201):
            self.acked[i] = number
            self.acknowledged()
        elif response.status is not None and response.status not in (429, 503, 504):
            self.wrong.append(f"PUT register/{self.number}/{i}: {response}")

    def append(self):
        token = f"<{self.number}.{len(self.tokens_tried)}>"
        self.tokens_tried.append(token)
        headers = {"Idempotency-Key": f"append-{self.number}-{len(self.tokens_tried)}"}
        while not self.stop_now.is_set():
            response = self.request("POST", f"/v1/kv/list/{self.number}?op=append", token, headers)
            if response.status in (200, 201):
                self.tokens_acked.append(token)
                self.acknowledged()
                return
            if response.status is not None and response.status not in (429, 503, 504):
                self.wrong.append(f"append list/{self.number}: {response}")
                return

    def get(self):
        """Reads a key that only this client writes: a linearizable read returns at least the last
        acknowledged value."""
        i = self.random.randrange(REGISTERS)
        least = self.acked[i]
        response = self.request("GET", f"/v1/kv/register/{self.number}/{i}", None, {})
        if response.status == 200:
            if not least <= int(response.body) <= self.tried[i]:
                self.wrong.append(
                    f"register/{self.number}/{i}: read {response.body!r}, acked {least}, "
                    f"tried {self.tried[i]}"
                )
        elif response.status == 404 and least > 0:
            self.wrong.append(f"register/{self.number}/{i}: absent, acked {least}")

    def run(self):
        while not self.stop_now.is_set():
            if not self.may_go.is_set():
                self.idle.set()
                self.may_go.wait()
                continue
            self.operations += 1
            self.operate()
            if self.pause:
                time.sleep(self.pause)

    def operate(self):
        # Only one operation in ten is an append, so that the growing values stay below the size
        # limit.
        self.random.choices((self.put, self.append, self.get), (5, 1, 4))[0]()

    def check(self, node):
        """Reads this client's keys linearizably, and compares their values with its acknowledged
        writes."""
        for i in range(REGISTERS):
            response = read_key(node, f"register/{self.number}/{i}")
            value = int(response.body) if response.status == 200 else 0
            if not self.acked[i] <= value <= self.tried[i]:
                self.wrong.append(
                    f"register/{self.number}/{i} at the end: {value}, acked "
                    f"{self.acked[i]}, tried {self.tried[i]}"
                )
        response = read_key(node, f"list/{self.number}")
        text = response.body.decode() if response.status == 200 else ""
        for token in self.tokens_tried:
            count = text.count(token)
            if count > 1 or (token in self.tokens_acked and count != 1):
                self.wrong.append(f"list/{self.number}: {token} is there {count} times")
        known = sum(len(t) for t in self.tokens_tried if t in text)
        if known != len(text):
            self.wrong.append(f"list/{self.number}: {len(text) - known} bytes that no client wrote")
        return self.wrong


class Load:
    def __init__(self, cluster, clients=8, seed=1, pause=0):
        self.cluster = cluster
        self.clients = [Client(cluster, i, seed, pause) for i in range(clients)]

    def __enter__(self):
        self.resume()
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_):
        self.stop()

    def pause(self):
        """Pauses the load, and waits until every client has finished its current request."""
        for client in self.clients:
            client.idle.clear()
            client.may_go.clear()
        for client in self.clients:
            if not client.idle.wait(30):
                raise AssertionError("a client has had no response for 30 s")

    def resume(self):
        for client in self.clients:
            client.may_go.set()

    def wait_progress(self):
        """Waits until every client has had another write acknowledged."""
        since = time.monotonic()
        wait_for(
            lambda: all((client.acked_at or 0) > since for client in self.clients),
            60,
            "a write of every client",
        )

    def stop(self):
        for client in self.clients:
            client.stop_now.set()
            client.may_go.set()
        for client in self.clients:
            client.join(30)

    def check(self, node=None):
        """Checks that no acknowledged write is lost, by reading through `node` or, by default, the
        leader."""
        wrong = [w for c in self.clients for w in c.check(node or self.cluster.leader())]
        assert not wrong, "\n".join(wrong[:20])

    @property
    def acked(self):
        return sum(sum(c.acked) + len(c.tokens_acked) for c in self.clients)
