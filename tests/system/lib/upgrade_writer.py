"""Clients that write while the nodes are upgraded."""

import http.client
import threading
import time

LARGE = 1024 * 1024 - 64


def increment(node, key, idempotency_key, sequence=None, nonce=1):
    headers = {
        "Idempotency-Key": idempotency_key,
        **({"Trilith-Sequence": str(sequence), "Trilith-Nonce": str(nonce)} if sequence else {}),
    }
    return node.request("POST", f"/v1/kv/{key}?op=incr", headers=headers, timeout=6)


class Writer(threading.Thread):
    """Writes rising numbers to one key, as increments or as large values. It retries a write at one
    node after another, and sends each increment to a second node after it was acknowledged."""

    def __init__(self, nodes, number, is_large):
        super().__init__(daemon=True)
        self.nodes, self.key, self.is_large = nodes, f"writer/{number}", is_large
        self.stop = threading.Event()
        self.count, self.slowest, self.at, self.wrong = 0, 0.0, number, []

    def value(self, number):
        return (b"%d" % number).ljust(LARGE if self.is_large else 0, b"x")

    def write(self, number):
        begin = time.monotonic()
        while time.monotonic() < begin + 60:
            self.at += 1
            node = self.nodes[self.at % len(self.nodes)]
            try:
                response = (
                    node.put(self.key, self.value(number), timeout=6)
                    if self.is_large
                    else increment(node, self.key, f"{self.key}/{number}")
                )
                if response.status < 500:
                    self.slowest = max(self.slowest, time.monotonic() - begin)
                    if (
                        response.status >= 300
                        or not self.is_large
                        and response.json()["value"] != number
                    ):
                        self.wrong.append((number, node.address, response))
                    return
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.02)
        self.wrong.append((number, "was not acknowledged"))

    def run(self):
        while not self.stop.wait(0.5 if self.is_large else 0.05):
            self.count += 1
            for _ in range(1 if self.is_large else 2):
                self.write(self.count)

    def check(self, node):
        assert self.count > 0 and not self.wrong, (self.key, self.wrong[:3])
        found = node.get(self.key)
        assert found.body == self.value(self.count), (self.key, found, self.count)
