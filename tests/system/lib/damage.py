"""Flips bits in the tables of a running node, and checks that the replicas are repaired."""

import collections
import concurrent.futures
import glob
import http.client
import os
import struct

from lib.cluster import run_trilith, wait_for

NODE_HEADER_BYTES = 8
PAGE_HEADER_BYTES = 16
TEXT = {"Content-Type": "text/plain"}
# The content type counts as part of a row's header, because the header's checksum covers it.
ROW_HEADER_BYTES = 96 + len(TEXT["Content-Type"])
NO_RESPONSE = (OSError, http.client.HTTPException)
Item = collections.namedtuple("Item", "at key data_at data_bytes")


def read_tree(data):
    """Returns the items of the live leaf pages and of the live branch pages of an LMDB 0.9 file."""
    (page_bytes,) = struct.unpack_from("<I", data, 40)
    _, root = max(
        (struct.unpack_from("<Q", data, meta + 144), struct.unpack_from("<Q", data, meta + 128))
        for meta in (0, page_bytes)
    )
    leaves, branches, pages = [], [], list(root)
    while pages:
        page = pages.pop() * page_bytes
        page_flags, lower = struct.unpack_from("<HH", data, page + 10)
        for (offset,) in struct.iter_unpack("<H", data[page + PAGE_HEADER_BYTES : page + lower]):
            at = page + offset
            number, flags, key_bytes = struct.unpack_from("<IHH", data, at)
            data_at = at + NODE_HEADER_BYTES + key_bytes
            key = data[at + NODE_HEADER_BYTES : data_at]
            if page_flags & 1:  # LMDB's flag P_BRANCH marks a page that points to other pages.
                pages.append(number | flags << 32)
                branches.append(Item(at, key, None, 0))
                continue
            if flags & 1:  # LMDB's flag F_BIGDATA means that the value is stored in overflow pages.
                data_at = (
                    struct.unpack_from("<Q", data, data_at)[0] * page_bytes + PAGE_HEADER_BYTES
                )
            leaves.append(Item(at, key, data_at, number))
    return leaves, branches


def span_of(item, part):
    """Returns the file offsets of the named part of an LMDB item, such as its node header."""
    key_at = item.at + NODE_HEADER_BYTES
    if part.endswith("node header"):
        return range(item.at, key_at)
    if part.endswith("key"):
        return range(key_at, key_at + len(item.key))
    if part == "header":
        return range(item.data_at, item.data_at + ROW_HEADER_BYTES)
    return range(item.data_at + ROW_HEADER_BYTES, item.data_at + item.data_bytes)


def table_dirs(node, group):
    return glob.glob(os.path.join(node.dir, f"kv.{group}.*"))


def flip(node, group, part, chance, keys, place=None):
    """Flips a bit in the named part of a stored row that has one of the keys. The bit is random
    unless `place` gives the byte and bit. Returns the key and a description."""
    wait_for(
        lambda: len(table_dirs(node, group)) == 1, 10, "the deletion of a replaced table", node
    )
    wanted = {b"r" + key.encode() for key in keys}
    with open(os.path.join(table_dirs(node, group)[0], "data.mdb"), "r+b", buffering=0) as file:
        # The node is paused, so that no flush reuses pages while the test reads the file.
        node.pause()
        try:
            os.waitid(os.P_PID, node.process.pid, os.WSTOPPED)
            data = file.read()
            leaves, branches = read_tree(data)
            item = chance.choice(
                [i for i in (branches if part.startswith("branch") else leaves) if i.key in wanted]
            )
            span = span_of(item, part)
            byte, bit = place or (chance.randrange(len(span)), chance.randrange(8))
            at = span[byte]
            os.pwrite(file.fileno(), bytes([data[at] ^ 1 << bit]), at)
        finally:
            node.resume()
    key = item.key[1:].decode()
    return key, f"{node.address}, group {group}, {part} of {key}, byte {byte}, bit {bit}"


def status_of(node):
    return node.request("GET", "/v1/status").json()


def data_groups(node):
    return {g["group"]: g for g in status_of(node)["groups"] if g["group"] > 0}


def trilith(code, nodes, *words):
    done = run_trilith(nodes, *words, text=True)
    assert done.returncode == code, (words, done.stdout, done.stderr)
    return done.stdout


def put_all(cluster, rows):
    def put(key):
        response = cluster.nodes[0].put(key, rows[key], TEXT)
        assert response.status in (200, 201)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(put, rows))


def wait_equal(cluster):
    def are_equal():
        states = {
            tuple(
                (g["applied"], g["commit"], g["rows_digest"], g["records_digest"], g["table"])
                for g in data_groups(node).values()
            )
            for node in cluster.nodes
            if node.running
        }
        return len(states) == 1 and all(s[0] == s[1] and s[-1] == "ok" for s in states.pop())

    wait_for(are_equal, 30, "healthy tables with equal digests")


def check_rows(node, rows):
    found = {item["key"]: item["value"] for item in node.rows("cold/")}
    assert found == rows, (node.address, sorted(set(found.items()) ^ set(rows.items()))[:3])


def scrub_node(node):
    number = node.request("POST", "/v1/scrub").json()["number"]
    wait_for(lambda: status_of(node)["scrub"]["completed"] >= number, 30, "the scrub", node)
