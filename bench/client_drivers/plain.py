"""Uses Trilith's HTTP API and etcd's gateway with nothing but Python's standard library."""

import base64
import http.client
import json
import ssl
import urllib.parse
import uuid
from pathlib import Path
from typing import Any

from client_drivers.runners import VALUE, Target, Task


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def range_of(prefix: str) -> dict[str, str]:
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Connection:
    def __init__(self, target: Target) -> None:
        url = urllib.parse.urlsplit(target.url)
        self.http = http.client.HTTPConnection(url.netloc)
        if url.scheme == "https":
            context = ssl.create_default_context(cafile=target.ca or None)
            self.http = http.client.HTTPSConnection(url.netloc, context=context)
        token = target.token_file and Path(target.token_file).read_text().strip()
        self.headers = {"Authorization": f"Bearer {token}"} if token else {}

    def send(self, method: str, path: str, body: bytes | None = None) -> http.client.HTTPResponse:
        self.http.request(method, path, body, self.headers)
        response = self.http.getresponse()
        assert response.status < 300, (path, response.status, response.read())
        return response

    def close(self) -> None:
        self.http.close()


class Plain(Connection):
    """Trilith's own API."""

    @staticmethod
    def decode(item: dict[str, str]) -> tuple[bytes, bytes]:
        is_binary = item["encoding"] == "base64"
        value = base64.b64decode(item["value"]) if is_binary else item["value"].encode()
        return item["key"].encode(), value

    def get(self, task: Task) -> int:
        return len(self.send("GET", f"/v1/kv/{task.key}").read()) // len(VALUE)

    def put(self, task: Task) -> int:
        return int("revision" in json.load(self.send("PUT", f"/v1/kv/{task.key}", VALUE)))

    def scan(self, task: Task) -> int:
        first = path = f"/v1/kv?prefix={task.key}&limit=1000"
        count, revision = 0, ""
        while True:
            response = self.send("GET", path)
            revision = revision or response.headers["Trilith-Revision"]
            page = json.load(response)
            count += len([self.decode(item) for item in page["items"]])
            if page["next"] is None:
                return count
            path = f"{first}&at={revision}&after={page['next']}"

    def watch(self, task: Task) -> int:
        count = 0
        response = self.send("GET", f"/v1/watch?prefix={task.key}&since={task.revision}")
        while count < task.items_count:
            count += len([self.decode(event) for event in json.loads(next(response))["events"]])
        self.close()
        return count

    def lock(self, task: Task) -> int:
        path = f"/v1/kv/{task.key}?holder={uuid.uuid4()}"
        json.load(self.send("POST", f"{path}&op=lock&ttl=10&wait=60"))
        json.load(self.send("POST", f"{path}&op=unlock"))
        return 1


class Gateway(Connection):
    """etcd's API as JSON."""

    lease = ""

    @staticmethod
    def decode(item: dict[str, str]) -> tuple[bytes, bytes]:
        return base64.b64decode(item["key"]), base64.b64decode(item["value"])

    def post(self, path: str, **members: object) -> http.client.HTTPResponse:
        return self.send("POST", f"/v3/{path}", json.dumps(members).encode())

    def call(self, path: str, **members: object) -> Any:
        return json.load(self.post(path, **members))

    def put_all(self, keys: list[str], value: bytes) -> int:
        """Writes the keys in one transaction, and returns its revision."""
        puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key in keys]
        return int(self.call("kv/txn", success=puts)["header"]["revision"])

    def get(self, task: Task) -> int:
        items = self.call("kv/range", key=encode(task.key))["kvs"]
        return len([self.decode(item) for item in items])

    def put(self, task: Task) -> int:
        return int("header" in self.call("kv/put", key=encode(task.key), value=encode(VALUE)))

    def scan(self, task: Task) -> int:
        items = self.call("kv/range", **range_of(task.key))["kvs"]
        return len([self.decode(item) for item in items])

    def watch(self, task: Task) -> int:
        count = 0
        request = {**range_of(task.key), "start_revision": str(task.revision + 1)}
        response = self.post("watch", create_request=request)
        while count < task.items_count:
            events = json.loads(next(response))["result"].get("events", ())
            count += len([self.decode(event["kv"]) for event in events])
        self.close()
        return count

    def lock(self, task: Task) -> int:
        self.lease = self.lease or self.call("lease/grant", TTL=3600)["ID"]
        held = self.call("lock/lock", name=encode(task.key), lease=self.lease)
        self.call("lock/unlock", key=held["key"])
        return 1
