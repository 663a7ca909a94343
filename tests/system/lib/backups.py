"""Creates, reads and restores backups, and damages backup files and copies of data directories."""

import base64
import collections
import contextlib
import glob
import hashlib
import http.client
import http.server
import json
import os
import re
import struct
import subprocess
import threading
from urllib.parse import quote

from lib.cluster import Cluster, program, wait_for

CHUNK = r"/v1/snapshots/\w+/"
UNTYPED = "application/octet-stream"

PAGE = os.sysconf("SC_PAGESIZE")
ROW_HEADER_BYTES = 96
TABLE, LOG = "kv.1.*/data.mdb", "log/data.mdb"
Item = collections.namedtuple("Item", "page key_at value_at")


def command(nodes, *words):
    return [program("trilith"), "-e", ",".join(n.address for n in nodes) or "127.0.0.1:1", *words]


def expect(code, text, nodes, *words, **options):
    """Runs `trilith` against the nodes, and checks that it exits with `code` and prints `text` on
    stdout or stderr."""
    done = subprocess.run(command(nodes, *words), capture_output=True, timeout=300, **options)
    assert done.returncode == code and text.encode() in done.stdout + done.stderr, (
        words,
        done.returncode,
        done.stdout[:300],
        done.stderr,
    )
    return done


def verify(path):
    return json.loads(expect(0, "keys", [], "-o", "json", "verify", path).stdout)


def read(path):
    with open(path, "rb") as file:
        return file.read()


@contextlib.contextmanager
def restore_target(count, *options):
    """Yields a new, empty cluster that was started with --await-restore, so that a backup can be
    restored into it."""
    with Cluster(count, ["--await-restore", *options], start=False) as cluster:
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            wait_for(lambda node=node: is_closed(node), 30, "a node that waits for a restore", node)
        yield cluster


def is_closed(node):
    try:
        response = node.request_once("GET", "/v1/kv/any", None, None, 10)
    except OSError:
        return False
    return (
        response.status == 503
        and response.json()["error"]["code"] == "restoring"
        and not node.ready()
    )


@contextlib.contextmanager
def filled_cluster(count, rows, *options):
    with Cluster(count, options) as cluster:
        subprocess.run(
            [program("trilith-bench"), "-t", cluster.view, "--fill", "--keys", str(rows)],
            check=True,
            stdout=subprocess.DEVNULL,
        )
        yield cluster


def kill_all(cluster):
    for node in cluster.nodes:
        node.process.kill()
    for node in cluster.nodes:
        node.wait()


class Proxy:
    """A proxy in front of a node that injects one fault. Before it forwards the first request whose
    path matches, it calls `action`. If that returns "drop", the response is lost; if it returns
    "flip", a bit of the response is changed; if it returns "plain", the request loses its
    checkpoint; if it returns "hang", no response comes until the client leaves; and if it returns
    "later", it is called again for the next such request."""

    def __init__(self, node, pattern, action):
        proxy, lock = self, threading.Lock()
        self.has_acted = False

        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self):
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                effect = None
                with lock:
                    if not proxy.has_acted and re.fullmatch(pattern, self.path):
                        effect = action()
                        proxy.has_acted = effect != "later"
                if effect == "plain":
                    body = json.dumps({"group": json.loads(body)["group"]})
                with contextlib.suppress(OSError, http.client.HTTPException):
                    response = node.request_once(
                        self.command,
                        self.path,
                        body or None,
                        {"Content-Type": self.headers["Content-Type"]},
                        30,
                    )
                    if effect == "hang":
                        self.rfile.read()
                    elif effect != "drop":
                        self.send_response(response.status)
                        self.send_header("Trilith-Node", response.headers["Trilith-Node"])
                        self.send_header("Content-Length", str(len(response.body)))
                        self.end_headers()
                        self.wfile.write(
                            flip(response.body, len(response.body) // 2)
                            if effect == "flip"
                            else response.body
                        )

            do_GET = do_POST = do_DELETE = serve

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 64

        self.server = Server(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server.server_port}"

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, kind, *_):
        self.server.shutdown()
        self.server.server_close()
        assert kind is not None or self.has_acted, "no request has matched"


def flip(data, at):
    return data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]


def rows_of_file(path, groups=range(1, 25)):
    """Yields (key, value, content type, revision, version) for each row of a backup file. The
    parser follows src/backup/FORMAT.md, independently of the C code."""
    with open(path, "rb") as file:
        digest, end = hashlib.sha256(head := file.read(64)), os.path.getsize(path) - 32

        def number():
            digest.update(data := file.read(4))
            return int.from_bytes(data, "little")

        if head[8] in (2, 4):  # A partial backup lists its missing data after the header.
            number()
            for _ in range(25):
                for _ in range(2 * number()):
                    digest.update(file.read(number()))
        if head[8] in (3, 4):  # The journals follow.
            for _ in range(25):
                digest.update(file.read(number()))
        while file.tell() < end:
            length = file.read(4)
            chunk = file.read(*struct.unpack("<I", length))
            digest.update(length + chunk)
            group, items_count = struct.unpack_from("<4xI20xI", chunk)
            at = 64
            for _ in range(items_count if group in groups else 0):
                key_bytes, row_bytes = struct.unpack_from("<HI", chunk, at)
                key, row = (
                    chunk[at + 6 : at + 6 + key_bytes],
                    chunk[at + 6 + key_bytes : at + 6 + key_bytes + row_bytes],
                )
                at += 6 + key_bytes + row_bytes
                if key[:1] == b"r":
                    type_bytes, revision, version = struct.unpack_from("<2xH28xQQ", row)
                    content_type = row[96 : 96 + type_bytes].decode() or UNTYPED
                    yield key[1:], row[96 + type_bytes :], content_type, revision, version
        assert file.read() == digest.digest()


def decode(item, name, encoding):
    return base64.b64decode(item[name]) if item.get(encoding) == "base64" else item[name].encode()


def rows_of_node(node, query=""):
    after = ""
    while after is not None:
        page = node.request("GET", f"/v1/kv?limit=1000&content_types=1{query}{after}").json()
        for item in page["items"]:
            yield (
                decode(item, "key", "key_encoding"),
                decode(item, "value", "encoding"),
                item.get("content_type") or UNTYPED,
                item["revision"],
                item["version"],
            )
        after = page["next"] and "&after=" + quote(decode(page, "next", "next_encoding"), safe="")


def summary(rows):
    """Returns the number of rows and a hash that does not depend on their order."""
    count = total = 0
    for row in rows:
        count, total = count + 1, total + hash(row)
    return count, total


def check_restored(cluster, wanted, highest_revision):
    """Checks the rows of a restored cluster, and its handling of old ETags and new revisions.
    Leaves the rows unchanged."""
    assert not any(is_closed(node) for node in cluster.nodes)
    node = cluster.nodes[-1]
    assert summary(rows_of_node(node)) == wanted
    for tag in range(48):  # The tags spread the keys over the tablets.
        response = node.put(f"new%7B{tag}%7D", "1")
        assert response.status == 201, (response, highest_revision)
        assert response.revision > highest_revision, (response, highest_revision)
        assert node.request("DELETE", f"/v1/kv/new%7B{tag}%7D").status in (200, 204)


def rows_of_export(text):
    """Returns the values of a complete export by their keys."""
    *rows, end = map(json.loads, text.splitlines())
    assert end == {"keys": len(rows)}
    return {row["key"]: row["value"] for row in rows}


def torn_keys(report):
    """Returns the keys that the JSON output of a restore lists as possibly torn."""
    assert all(item["end"] == item["start"] + "00" for item in report["torn_keys"])
    return {bytes.fromhex(item["start"])[1:].decode() for item in report["torn_keys"]}


def log_ends(node):
    """Returns the last term and index of each group in a stopped node's log."""
    groups = json.loads(expect(0, "groups", [], "-o", "json", "inspect", node.dir).stdout)["groups"]
    return {g["group"]: (g["last_term"], g["last"]) for g in groups}


def files_of(directory):
    """Returns the hash of each file in a data directory, except the lock file, to which every
    program writes its pid."""
    return {
        path: os.path.isfile(path) and hashlib.sha256(read(path)).digest()
        for path in glob.glob(directory + "/**", recursive=True)
        if path != directory + "/lock"
    }


def back_up_directory(node, code=0, text="Saved", suffix=".backup"):
    """Runs `trilith backup --dir` on the node's data directory, and returns the path of the
    backup."""
    temporary, files = node.dir + ".tmp", files_of(node.dir)
    os.makedirs(temporary, exist_ok=True)
    expect(
        code,
        text,
        [],
        *["backup", "--dir", node.dir, node.dir + suffix],
        env={**os.environ, "TMPDIR": temporary},
    )
    assert files_of(node.dir) == files and not os.listdir(temporary)
    return node.dir + suffix


def flush(node, group):
    """Makes the node flush a Raft group's LMDB table to disk, by requesting a snapshot."""
    response = node.request(
        "POST", "/v1/snapshots", json.dumps({"group": group}), {"Content-Type": "application/json"}
    )
    path = "/v1/snapshots/" + response.json()["id"]
    # The node responds with `busy` while a slow disk delays the snapshot.
    wait_for(lambda: node.request("GET", path + "/0", timeout=60).status == 200, 30, "a snapshot")
    assert node.request("DELETE", path).status == 200


def change(directory, pattern, how):
    for path in glob.glob(f"{directory}/{pattern}"):
        data = how(read(path))
        with open(path, "wb") as file:
            file.write(data)


def newest_meta(data):
    """Returns the offset of the newer meta page of an LMDB file. src/store/env/lmdb_page.h
    describes the layout."""
    return max((0, PAGE), key=lambda at: struct.unpack_from("<Q", data, at + 144))


def root_of(data):
    return struct.unpack_from("<Q", data, newest_meta(data) + 128)[0]


def items_of(data, number=None):
    """Returns the file offsets of each live item in an LMDB table, by key."""
    page = PAGE * (number or root_of(data))
    flags, lower = struct.unpack_from("<HH", data, page + 10)
    items = {}
    for (offset,) in struct.iter_unpack("<H", data[page + 16 : page + lower]):
        child, key_bytes = struct.unpack_from("<I2xH", data, page + offset)
        at = page + offset + 8
        items |= (
            items_of(data, child)
            if flags == 1
            else {data[at : at + key_bytes]: Item(page, at, at + key_bytes)}
        )
    return items


def flip_value(key):
    def how(data):
        at = items_of(data)[b"r" + key.encode()].value_at
        return flip(data, at + ROW_HEADER_BYTES + struct.unpack_from("<H", data, at + 2)[0])

    return how


def flip_items(prefix, count=1):
    """Returns a function that damages the values of the first `count` items of a table whose keys
    have the prefix."""

    def how(data):
        items = [item for key, item in items_of(data).items() if key.startswith(prefix)]
        for item in items[:count]:
            data = flip(data, item.value_at + 20)
        return data

    return how


def trim_log(directory):
    """Truncates the log file after its last used page, so that the directory is faster to copy."""
    with open(f"{directory}/{LOG}", "r+b") as log:
        metas = log.read(2 * PAGE)
        log.truncate(PAGE * (struct.unpack_from("<Q", metas, newest_meta(metas) + 136)[0] + 1))
