#!/usr/bin/env python3
"""Export and import: every byte of every key, value and content type, between clusters with and without shards.

- A cluster without shards is exported into one with shards, and that one into a third without: the first and the last
  file are the same. What the families of the API and the shell have written is among it, and the largest values.
- An import is killed and repeated; a repeat writes nothing that is equal. Damaged files name their line.
- An export while clients write has each key that is there all the time once, with a value that it had meanwhile.
- Without their quorum, a cluster and a shard are exported from the replicas that are left.
"""

import json
import os
import re
import signal
import subprocess
import threading
from urllib.parse import quote

import shards
from cluster import Cluster, program, run_on_terminal, run_trilith, wait_for

ROWS = 6000
ROWS_BEFORE_KILL = 4500         # more than a transaction holds, in each tablet
MOVING = 30                     # keys that are written while an export runs
VALUE_BYTES_MAX = 1536 * 1024   # what /kvs takes, whatever --max-value-size says
SHARDED = ["--shards", "2", "--max-value-size", str(VALUE_BYTES_MAX)]


def trilith(nodes, *words, code=0, text=None):
    done = run_trilith(nodes, *words, input=text)
    assert done.returncode == code, (words, done)
    return done


def export(cluster, name, *options, nodes=None, code=0):
    """Returns the path of the file and its lines."""
    path = os.path.join(cluster.dir, name)
    trilith(nodes or cluster.nodes, "export", *options, path, code=code)
    with open(path, "rb") as file:
        return path, file.read().splitlines(keepends=True)


def expect_lines(found, wanted):
    """In any order: that of the tablets."""
    missing, wrong = set(wanted) - set(found), set(found) - set(wanted)
    assert not missing and not wrong and len(found) == len(wanted), \
        ([line[:200] for line in list(missing)[:5]], [line[:200] for line in list(wrong)[:5]], len(found), len(wanted))


def import_counts(cluster, path, *options, code=0):
    return json.loads(trilith(cluster.nodes, "-o", "json", "import", *options, path, code=code).stdout)


def counts(keys, created=0, replaced=0, equal=0, kept=0):
    return {"keys": keys, "created": created, "replaced": replaced, "equal": equal, "kept": kept}


def values():
    """Key -> content type and value, of /v1."""
    every_byte = bytes(range(256))
    found = {f"row/{i:05}".encode(): ("text/plain", b"%d" % (i * i)) for i in range(ROWS)}
    return {
        **found,
        every_byte: ("application/octet-stream", every_byte),
        b"\xff" * 480: (None, b""),
        b"keys": (None, b'{"keys":1}\n'),
        b"{cart}a": ("text/plain; charset=utf-8", "née\u2028\U0001f9f1".encode()),
        b"{cart}b": ("application/json", b' {"a" : [1.0, "\\u0000"]}\n'),
        b"\\\"\x7f\n": ("text/x; a=\"b\\\"\"", b"\\\"\x7f\n\r\t"),
        b"large/bytes": (None, os.urandom(1024 * 1024)),
        b"large/nul": ("text/plain", b"\0" * 1024 * 1024),
        b"large/text": ("text/plain", b'"' * 600000),
    }


def fill(node):
    """All of them, and what other families and the shell keep; returns how many keys there are."""
    lines = []
    for key, (content_type, value) in values().items():
        if key.startswith(b"row/"):
            lines.append({"op": "put", "key": key.decode(), "value": value.decode(), "content_type": content_type})
            continue
        answer = node.put(quote(key, safe=""), value, {"Content-Type": content_type} if content_type else None)
        assert answer.status == 201, answer
    for i in range(0, len(lines), 128):
        assert node.request("POST", "/v1/txn", json.dumps({"then": lines[i:i + 128]})).status == 200
    assert node.request("POST", "/keys/animals", '{"type":"PUT","value":["cat"]}',
                        {"Content-Type": "application/json"}).status == 204
    assert node.request("PUT", "/key-value-store/quarry", '{"value":{"a":[1]}}').status == 201
    assert node.request("PUT", "/kvs", b"key=longest&value=" + b"x" * VALUE_BYTES_MAX,
                        {"Content-Type": "application/x-www-form-urlencoded"}).status == 201
    assert node.request("POST", "/v1/kv/number?op=incr&by=-7").status == 200
    trilith([node], "shell", text=b"put {'a': 1} (1, 2)\n")
    return len(values()) + 5


def check_values(node):
    for key, (content_type, value) in values().items():
        if key == b"large/bytes" or (key.startswith(b"row/") and not key.endswith(b"00")):
            continue                            # the former are others each time: the files are compared
        answer = node.get(quote(key, safe=""))
        assert (answer.status, answer.body) == (200, value), (key, answer)
        assert answer.headers["Content-Type"] == (content_type or "application/octet-stream"), (key, answer.headers)
    assert node.request("GET", "/keys/animals").json() == ["cat"]
    assert node.request("GET", "/key-value-store/quarry").json()["value"] == {"a": [1]}
    assert len(node.request("GET", "/kvs?key=longest").json()["value"]) == VALUE_BYTES_MAX
    assert node.request("POST", "/v1/kv/number?op=incr&by=7").json()["value"] == 0
    assert node.request("POST", "/v1/kv/number?op=incr&by=-7").json()["value"] == -7


def there_and_back(first, sharded):
    keys_count = fill(first.nodes[0])
    path, lines = export(first, "first")
    assert json.loads(lines[-1]) == {"keys": keys_count} and len(lines) == keys_count + 1, lines[-1]
    assert not os.path.exists(path + ".part")
    # Killed when some keys are written; then all of it.
    half = b"".join(lines[:ROWS_BEFORE_KILL])
    command = [program("trilith"), "-e", sharded.nodes[0].address, "import", "-"]
    killed = subprocess.Popen(command, stdin=subprocess.PIPE)
    killed.stdin.write(half)
    killed.stdin.flush()
    node = sharded.nodes[1]
    wait_for(lambda: node.request("GET", "/v1/kv?count_only=1").json()["count"] >= 128, 30, "the first keys")
    killed.send_signal(signal.SIGKILL)
    killed.wait()
    killed.stdin.close()
    done = import_counts(sharded, path)
    assert done == counts(keys_count, created=done["created"], equal=done["equal"]), done
    assert done["created"] > 0 and done["equal"] >= 128, done
    for node in sharded.nodes:
        check_values(node)
    revision = node.get("row/00000").revision
    assert import_counts(sharded, path) == counts(keys_count, equal=keys_count)
    assert node.get("row/00000").revision == revision, "a repeat writes nothing"
    back, other_lines = export(sharded, "back")
    expect_lines(other_lines, lines)
    print(f"export: {keys_count} keys, {os.path.getsize(path) >> 20} MiB, into a cluster with shards", flush=True)
    return lines, back


def existing_keys(cluster):
    """Other values are replaced, or kept with --if-absent."""
    node, path = cluster.nodes[0], os.path.join(cluster.dir, "three")
    with open(path, "w") as file:
        file.write('{"key":"e/1","value":"new"}\n{"key":"e/2","value":"new"}\n{"key":"e/3","value":"new"}\n{"keys":3}')
    assert node.put("e/1", "old").status == 201 and node.put("e/2", "new").status == 201
    assert import_counts(cluster, path, "--if-absent") == counts(3, created=1, equal=1, kept=1)
    assert node.get("e/1").body == b"old" and node.get("e/3").body == b"new"
    assert import_counts(cluster, path) == counts(3, replaced=1, equal=2)
    assert node.get("e/1").body == b"new"


def damaged_files(cluster):
    """The error names the damaged line; the lines before it are imported."""
    row, end = '{"key":"damaged/%d","value":"v"}\n', '{"keys":2}\n'
    cases = (
        (row % 1 + "}\n" + end, "line 2: it is not a JSON object"),
        (row % 1 + '{"key":"damaged/2","value":"v","content_type":"none"}\n' + end, "line 2: content_type must be"),
        (row % 1 + '{"key":"%s","value":"v"}\n' % ("k" * 481) + end, "line 2: the key is longer than 480 bytes"),
        (row % 1 + '{"key":"damaged/2","value":"%s"}\n' % ("v" * (VALUE_BYTES_MAX + 1)) + end, "line 2: "),
        (row % 1 + row % 2 + row % 3 + end, "line 4: it counts 2 keys, but 3 lines are before it"),
        (row % 1 + end, "line 2: it counts 2 keys, but 1 lines are before it"),
        (row % 1 + row % 2 + end + row % 3, "line 4: it follows the last line"),
        (row % 1 + row % 2, "the file ends after line 2"),
        (row % 1 + (row % 2)[:-9], "line 2: it was cut off here"),
        (row % 1 + "x" * (17 << 20), "line 2: it is longer than any key with its value"),
    )
    node = cluster.nodes[0]
    for text, message in cases:
        done = trilith(cluster.nodes, "import", "-", code=1, text=text.encode())
        assert message in done.stderr.decode(), (message, done.stderr)
        assert "a repeat does not write them again" in done.stderr.decode(), done.stderr
        assert node.request("DELETE", "/v1/kv/damaged/1").status == 200, message
    done = trilith(cluster.nodes, "import", os.path.join(cluster.dir, "nothing"), code=1)
    assert b"No such file" in done.stderr, done.stderr
    done = trilith(cluster.nodes, "export", "/dev/full", code=1)
    assert b"/dev/full: No space left on device" in done.stderr, done.stderr


class Writer(threading.Thread):
    """Sets the moving keys to 1, 2, 3 ..., one after the other, and creates and deletes another one."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.round, self.is_over, self.error = node, 0, False, None

    def run(self):
        try:
            while not self.is_over:
                self.round += 1
                for i in range(MOVING):
                    assert self.node.put(f"moving/{i}", str(self.round)).status in (200, 201)
                assert self.node.put("brief", "v").status == 201
                assert self.node.request("DELETE", "/v1/kv/brief").status == 200
        except Exception as error:              # the test's own thread says so
            self.error = error


def under_writes(cluster, lines):
    writer = Writer(cluster.nodes[0])
    writer.start()
    for i in range(3):
        wait_for(lambda: writer.round > i + 1 or writer.error, 60, "a round of writes")
        first = writer.round - 1                # what all have at least
        _, seen = export(cluster, f"moving{i}", nodes=cluster.nodes[1:])
        last = writer.round
        assert writer.error is None, writer.error
        rows = [json.loads(line) for line in seen[:-1]]
        moving = {row["key"]: int(row["value"]) for row in rows if row["key"].startswith("moving/")}
        assert len(moving) == MOVING and first <= min(moving.values()) <= max(moving.values()) <= last, (first, last)
        still = [line for line, row in zip(seen, rows) if row["key"] not in moving and row["key"] != "brief"]
        expect_lines(still, lines[:-1])
        assert len(rows) == len({(row["key"], row.get("key_encoding")) for row in rows}), "a key is there twice"
        assert json.loads(seen[-1]) == {"keys": len(rows)}
    writer.is_over = True
    writer.join()


def check_progress(cluster, path):
    for words in (("export", os.path.join(cluster.dir, "shown")), ("import", path)):
        done, shown = run_on_terminal([program("trilith"), "-e", cluster.nodes[0].address, *words])
        assert done.returncode == 0 and b"keys" in done.stdout, done
        assert re.match(rf"\r{words[0]} +\[#* *\] +\d+ %", shown) and shown.endswith("\r\033[K"), shown
        assert not trilith(cluster.nodes, *words).stderr, "there is no bar without a terminal"


def wait_lost(node, tablets_count):
    """Until the node knows that so many tablets have no leader any more."""
    wait_for(lambda: sum(len(s["without_leader"]) for s in node.request("GET", "/v1/cluster").json()["shards"])
             == tablets_count, 30, f"{tablets_count} tablets to have no leader")


def lost_majority():
    """Two nodes of three are lost with their disks: the third one has what was committed there."""
    with Cluster(3) as cluster:
        a, b, c = cluster.nodes
        for i in range(50):
            assert a.put(f"key{i}", str(i)).status == 201
        cluster.wait_equal()
        a.kill()
        b.kill()
        wait_lost(c, 1)
        trilith([c], "--timeout", "2", "export", os.path.join(cluster.dir, "none"), code=5)
        assert not os.path.exists(os.path.join(cluster.dir, "none")), "it is not whole"
        path, lines = export(cluster, "rescued", "--consistency", "local", nodes=[c])
        assert len(lines) == 51
        with Cluster(1) as other:
            assert import_counts(other, path) == counts(50, created=50)
            assert other.nodes[0].get("key49").body == b"49"


def lost_shard(cluster, lines):
    """Both members of a shard are lost: its tablets have a replica left each, on guests. Then another node is lost, and
    some tablets with it."""
    shards.wait_equal(cluster)      # what is committed may be on the lost replicas alone
    shard = cluster.nodes[0].request("GET", "/v1/cluster").json()["shards"][1]
    lost = [n for n in cluster.nodes if n.address in shard["members"]]
    left = [n for n in cluster.nodes if n not in lost]
    for node in lost:
        node.kill()
    wait_lost(left[0], 12)
    _, seen = export(cluster, "guests", "--consistency", "local", nodes=left)
    expect_lines(seen, lines)
    left[0].kill()
    wait_lost(left[1], 24)
    path, seen = export(cluster, "part", "--consistency", "local", nodes=left[1:], code=1)
    end = json.loads(seen[-1])
    assert end["keys"] == len(seen) - 1 < len(lines) - 1 and end["missing_tablets"], end
    assert set(seen[:-1]) < set(lines)
    return path, end


def main():
    with Cluster(1) as first, Cluster(4, options=SHARDED) as sharded:
        lines, back = there_and_back(first, sharded)
        with Cluster(1, options=SHARDED[2:]) as last:
            keys_count = len(lines) - 1
            assert import_counts(last, back) == counts(keys_count, created=keys_count)
            _, last_lines = export(last, "last")
            assert last_lines == lines, "they are not the same"
            existing_keys(last)
            damaged_files(last)
        check_progress(sharded, back)
        under_writes(sharded, lines)
        for i in range(MOVING):
            assert sharded.nodes[0].request("DELETE", f"/v1/kv/moving/{i}").status == 200
        part, end = lost_shard(sharded, lines)
        with Cluster(1, options=SHARDED[2:]) as rescued:
            done = trilith(rescued.nodes, "import", part)
            assert f"the keys of {len(end['missing_tablets'])} of 24 tablets were lost" in done.stderr.decode(), done
    lost_majority()
    print("export: ok")


if __name__ == "__main__":
    main()
