"""A small client for the examples: requests with failover, scans and watches.

It reads the variables of the command line: TRILITH_ENDPOINTS, TRILITH_TOKEN_FILE and TRILITH_CA.
Keys and values are text. A client is for one thread, and must not be used on both sides of a fork.
"""

import contextlib
import http.client
import json
import os
import ssl
import time
import uuid
from urllib.parse import quote, urlencode

RETRY_S = 50        # The cluster remembers an Idempotency-Key for at least 60 s.
ATTEMPT_S = 2
SILENCE_S = 40      # A watch gets a line at least every 30 s.
TRANSIENT = (429, 502, 503, 504, 507)
BROKEN = (OSError, http.client.HTTPException)


class Error(Exception):
    """The cluster has refused a request."""


class Unavailable(Error):
    """No node has served a request in time. A write may have been executed."""


class Compacted(Error):
    """No node that serves has the changes that a watch needs."""


def kv(key, **query):
    """Returns the path of a key."""
    return f"/v1/kv/{quote(key)}" + (f"?{urlencode(query)}" if query else "")


def if_match(revision):
    return {"If-Match": f'"{revision}"'}


class Client:
    def __init__(self):
        self.endpoints = os.environ.get("TRILITH_ENDPOINTS", "127.0.0.1:8081").split(",")
        self.endpoint = 0       # This one has responded last.
        self.session, self.sequence = None, 0
        self.headers, self.tls = {}, None
        if path := os.environ.get("TRILITH_TOKEN_FILE"):
            with open(path) as file:
                self.headers["Authorization"] = f"Bearer {file.read().strip()}"
        if self.headers or os.environ.get("TRILITH_CA"):
            self.tls = ssl.create_default_context(cafile=os.environ.get("TRILITH_CA") or None)

    def connect(self, timeout):
        address = self.endpoints[self.endpoint]
        if self.tls:
            return http.client.HTTPSConnection(address, timeout=timeout, context=self.tls)
        return http.client.HTTPConnection(address, timeout=timeout)

    def fail_over(self):
        self.endpoint = (self.endpoint + 1) % len(self.endpoints)
        time.sleep(0.05)

    def request(self, method, path, body=None, headers=None):
        """Returns the status and the JSON of the response. 404 and 412 are no errors."""
        if method == "GET":
            return self.repeat(method, path, body, headers)
        # The session ends unless a response shows that the cluster has sessions. An older node
        # ignores the sequence number, and would take the next write for a retry of this one.
        session, self.session = self.session, None
        if session:
            self.sequence += 1
            key = {"Idempotency-Key": session, "Trilith-Sequence": str(self.sequence)}
        else:
            key = {"Idempotency-Key": uuid.uuid4().hex}
        # All attempts have the same key, so the write takes effect once if a response is lost.
        response, data = self.send(method, path, body, {**(headers or {}), **key})
        if int(response.headers.get("Trilith-Format-Version", 0)) >= 5:
            self.session = session or uuid.uuid4().hex
        return response.status, json.loads(data)

    def repeat(self, method, path, body=None, headers=None):
        """Sends a request that is harmless to repeat, without a key. Returns as request() does."""
        response, data = self.send(method, path, body, headers)
        return response.status, json.loads(data)

    def send(self, method, path, body, headers):
        deadline = time.monotonic() + RETRY_S
        while time.monotonic() < deadline:
            with contextlib.suppress(*BROKEN), contextlib.closing(self.connect(ATTEMPT_S)) as node:
                node.request(method, path, body and body.encode(), {**self.headers, **(headers or {})})
                response = node.getresponse()
                data = response.read()
                if response.status < 300 or response.status in (404, 412):
                    return response, data
                check_transient(response.status, data)
            self.fail_over()
        raise Unavailable(f"{method} {path}")

    def scan(self, prefix):
        """Yields the items of a prefix in the order of their keys."""
        query = {"prefix": prefix}
        while True:
            _, page = self.request("GET", f"/v1/kv?{urlencode(query, quote_via=quote)}")
            yield from page["items"]
            if page["next"] is None:
                return
            query["after"] = page["next"]

    def watch(self, **query):
        """Yields the events of each revision as a list. The first list is empty: the watch is open.

        It continues on the next node after the last complete line, so no change is lost or repeated.
        """
        headers = {**self.headers, "Trilith-Tie-Positions": "true"}     # Another cluster returns 410.
        lacking, lacking_since = set(), None     # These nodes no longer have the position.
        while True:
            with contextlib.suppress(*BROKEN), contextlib.closing(self.connect(SILENCE_S)) as node:
                endpoint = self.endpoint
                node.request("GET", f"/v1/watch?{urlencode(query, quote_via=quote)}", None, headers)
                response = node.getresponse()
                if response.status == 410:
                    lacking.add(endpoint)
                elif response.status != 200:
                    check_transient(response.status, response.read())
                while response.status == 200 and (text := response.readline()).endswith(b"\n"):
                    line = json.loads(text)
                    if "error" in line:
                        if line["error"]["code"] == "compacted":
                            lacking.add(endpoint)
                        break
                    if line["position"] != query.get("since"):
                        lacking, lacking_since = set(), None
                    if line["events"] or "since" not in query:
                        yield line["events"]
                    query["since"] = line["position"]
            if lacking:
                # A node that is down may still have the position, but it gets only a few seconds.
                lacking_since = lacking_since or time.monotonic()
                if len(lacking) == len(self.endpoints) or time.monotonic() > lacking_since + 5:
                    raise Compacted(query["since"])
            self.fail_over()

    def wake_ups(self, **query):
        """Yields when a watch is open, and after each change. Unknown changes count as one."""
        while True:
            with contextlib.suppress(Compacted):
                yield from self.watch(keys_only=1, **query)


def check_transient(status, data):
    """Raises an Error unless another attempt may succeed."""
    if status not in TRANSIENT or b'"not_enabled"' in data:
        raise Error(f"{status} {data.decode(errors='replace')}")
