"""A client of the watch API, and writes that are retried until they have an outcome."""

import http.client
import json
import random
import time
import uuid

MIB = 1 << 20
NETWORK_ERRORS = (OSError, http.client.HTTPException)


class Watch:
    """A connection to /v1/watch. If the node refuses the watch, `error` holds the error code."""

    def __init__(self, node, query, headers=None):
        self.connection = node.connection(60)
        self.connection.request(
            "GET", f"/v1/watch?{query}", headers={**node.cluster.headers, **(headers or {})}
        )
        self.response = self.connection.getresponse()
        self.error = (
            None if self.response.status == 200 else json.load(self.response)["error"]["code"]
        )

    def line(self):
        line = self.response.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError("the stream has ended")
        return json.loads(line)

    def events(self):
        """Returns the events of the next revision, or the code of the error that ends the
        stream."""
        while True:
            line = self.line()
            if "error" in line or line["events"]:
                return line["error"]["code"] if "error" in line else line["events"]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.response.close()
        self.connection.close()


def write(cluster, method, path, body=None):
    """Sends a write with an Idempotency-Key to random nodes until it succeeds, and returns the
    parsed response."""
    headers, deadline = {"Idempotency-Key": uuid.uuid4().hex}, time.monotonic() + 120
    while True:
        try:
            response = random.choice(cluster.nodes).request(method, path, body, headers)
            if response.status < 500:
                assert response.status < 300, response
                return response.json()
        except NETWORK_ERRORS:
            pass
        assert time.monotonic() < deadline, f"{method} {path} has no outcome"
        time.sleep(0.02)
