"""A prefix for the tests of sync and rollback, and a proxy that intercepts their writes."""

import base64
import contextlib
import http.server
import json
import subprocess
import threading
from urllib.parse import quote

from lib.backups import expect
from lib.secured import add_token, replace

MARKER = ".trilith-sync"


class Prefix:
    """The keys under one prefix, and the commands on them."""

    # Further options for every command, and for every sync.
    common_words, sync_words = (), ()

    def __init__(self, cluster, text):
        self.cluster, self.node, self.text = cluster, cluster.nodes[0], text
        self.is_sharded = "--shards" in cluster.options

    def __truediv__(self, name):
        return self.text + name

    def run(self, code, text, *words, via=None, **options):
        """Runs trilith, checks its exit code and that it prints `text`, and returns its output."""
        if "input" not in options:
            options["stdin"] = subprocess.DEVNULL
        words = (*self.common_words, *words)
        done = expect(code, text, [via or self.node], *map(str, words), **options)
        return (done.stdout + done.stderr).decode()

    def sync(self, code, text, source, *words, **options):
        return self.run(code, text, "sync", source, self.text, *self.sync_words, *words, **options)

    def token_options(self, directory, right, name=None):
        """Returns the options for a new token that may only "read" or "write" this prefix."""
        path = directory / (name or right)
        replace(str(path), add_token(self.node, path.name, **{right: [self.text]}))
        return ("--ca", self.cluster.keys.ca_file, "--token-file", path)

    def put(self, name, value, query="", content_type=None):
        headers = {"Content-Type": content_type} if content_type else {}
        response = self.node.put(quote(self / name) + query, value, headers)
        assert response.status in (200, 201), response
        return response.json()["revision"]

    def get(self, name):
        return self.node.get(quote(self / name))

    def rows(self):
        """Returns the items of a scan, including the markers, by their names."""
        return {row["key"].removeprefix(self.text): row for row in self.node.rows(quote(self.text))}

    def revisions(self):
        return {name: row["revision"] for name, row in self.rows().items()}

    def values(self):
        """Returns the values by their names, without the markers. Binary values are bytes."""
        return {
            name: base64.b64decode(row["value"])
            if row.get("encoding") == "base64"
            else row["value"]
            for name, row in self.rows().items()
            if not name.endswith(MARKER)
        }


def write_tree(root, files):
    """Creates a directory with these files, and returns its path."""
    root.mkdir(parents=True, exist_ok=True)
    for name, value in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(value if isinstance(value, bytes) else value.encode())
    return root


@contextlib.contextmanager
def intercepted(node, before_write=lambda _: None, is_lost=lambda _: False):
    """Yields a proxy of the node. The callbacks get the number of each write, from 1. The first
    runs before the write is forwarded, and the second says whether its response is dropped."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            is_write = self.command == "PUT" or self.path == "/v1/txn"
            server.requests.append((self.command, self.path))
            server.writes_count += is_write
            if is_write:
                before_write(server.writes_count)

            response = node.request(self.command, self.path, body or None, dict(self.headers))
            if is_write and is_lost(server.writes_count):
                return
            self.send_response_only(response.status)
            for name, value in response.headers.items():
                if name.lower() not in ("connection", "transfer-encoding"):
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.body)

        do_GET = do_POST = do_PUT = forward

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.address = f"127.0.0.1:{server.server_port}"
        server.requests, server.writes_count = [], 0
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


def first_json(output):
    return json.loads(output.splitlines()[0])
