"""Checks that, with a cold page cache, a get reads few bytes and the event loop does not wait for the disk.

cold_cache.py [--only PART,...] [--kinds plain,shards]

Each part begins with a restart of all nodes, during which their tables are evicted. The data must be on a disk, not on a tmpfs.
"""

import argparse
import base64
import contextlib
import json
import mmap
import os
import random
import subprocess
import sys
import time

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

from lib.cluster import Cluster, program, wait_for
from lib.memory import evict, loop_faults, read_bytes, stop_all, table_files, wait_logs_verified

TAGS, ROWS_PER_TAG = 400, 100
KEYS = 450  # the number of keys that each part of the test reads or writes
GET_BYTES_MAX = 3 * mmap.PAGESIZE
# The event loop is allowed FAULTS_SLACK major page faults, plus one for every 20 reads of a key or of RUN_BYTES of
# sequential data. Counting pages instead of reads would let the kernel's read-ahead alone pass the test.
FAULTS_SLACK, FAULTS_SHARE, RUN_BYTES = 8, 0.05, 64 << 10
FAULTS, JOBS, DEPTH = (
    "trilith_loop_major_faults_total",
    "trilith_prefetch_jobs_total",
    "trilith_prefetch_queue_depth",
)


def row_key(tag, number):
    return f"row/{{{tag:03}}}{number:02}"


def value_of(key, version, size=1000):
    return (f"{key}={version};" * (size // len(key)))[:size]


class Table:
    """A cluster together with the keys and values that the test expects it to contain."""

    def __init__(self, cluster, kind):
        self.cluster, self.nodes, self.kind, self.part = cluster, cluster.nodes, kind, "fill"
        self.rows, self.random = {}, random.Random(1)
        for node in self.nodes:
            node.patience = 30

    def each(self, function, items):
        """Calls function(node, item) for all items, concurrently and with the nodes in turn."""
        with ThreadPoolExecutor(12) as pool:
            return list(
                pool.map(lambda pair: function(self.nodes[pair[0] % 3], pair[1]), enumerate(items))
            )

    def sample(self, count=KEYS):
        return self.random.sample([key for key in self.rows if key.startswith("row/")], count)

    def write(self, node, method, path, body=None, headers=None):
        """Repeats the request while its outcome is unknown, as after a change of the leader."""
        headers = headers or {"Idempotency-Key": os.urandom(16).hex()}
        for _ in range(10):
            response = node.request(method, path, body, headers, timeout=60)
            if response.status < 500:
                break
        assert response.status in (200, 201), (path, response)
        return response

    def put(self, node, key, headers=None, query="", size=1000):
        value = value_of(key, self.part, size)
        response = self.write(node, "PUT", f"/v1/kv/{quote(key)}{query}", value, headers)
        assert response.json()["replaced"] == (key in self.rows), (key, response)
        self.rows[key] = value

    def txn(self, node, keys, conditions=(), gets=()):
        values = {key: value_of(key, self.part) for key in keys}
        result = self.write(
            node,
            "POST",
            "/v1/txn",
            json.dumps(
                {
                    "if": [{"key": key, "value": self.rows[key]} for key in conditions],
                    "then": [{"op": "get", "key": key} for key in gets]
                    + [{"op": "put", "key": k, "value": v} for k, v in values.items()],
                }
            ),
        ).json()
        assert result["succeeded"], result
        if result["results"] is not None:  # The response to a retried transaction has no results.
            assert [r["value"] for r in result["results"][: len(gets)]] == [
                self.rows[key] for key in gets
            ], result
        self.rows.update(values)

    def get(self, node, key, query=""):
        response = node.get(quote(key) + query)
        assert (
            response.body.decode() == self.rows[key] if key in self.rows else response.status == 404
        ), (key, response)

    def fill(self):
        self.each(
            lambda node, tag: self.txn(node, [row_key(tag, n) for n in range(ROWS_PER_TAG)]),
            range(TAGS),
        )
        self.each(lambda node, n: self.put(node, f"large/{n}", size=500_000), range(30))
        # Create enough idempotency records to fill many pages of the table.
        subprocess.run(
            [
                program("trilith-bench"),
                "--targets",
                self.cluster.view,
                "--fill",
                "--keys",
                "10000",
                "--value-bytes",
                "1",
                "--idempotency",
                "key",
            ],
            check=True,
            stdout=subprocess.DEVNULL,
            timeout=300,
        )

    def groups(self):
        return [
            group
            for node in self.nodes
            for group in node.request("GET", "/v1/status").json()["groups"]
        ]

    def wait_applied(self):
        def has_applied():
            states = {(g["group"], g["applied"], g["last"]) for g in self.groups()}
            return all(applied == last for _, applied, last in states) and len(states) == len(
                {state[0] for state in states}
            )

        wait_for(has_applied, 30, "all replicas to apply their logs")

    def restart(self):
        self.wait_applied()
        stop_all(self.nodes)
        for node in self.nodes:
            for path in table_files(node):
                evict(path)
            node.start()
        self.cluster.wait_ready()
        wait_logs_verified(self.nodes)
        self.wait_applied()

    def metric(self, name):
        values = [node.metrics().get(name) for node in self.nodes]
        assert None not in values, f"there is no metric {name}"
        return values

    @contextlib.contextmanager
    def measured(self, keys=None, gets=None, restart=True):
        """Checks the disk reads and page faults during a `with` block, in which each node looks up `keys` keys, or
        scans if `keys` is None."""
        if restart:
            self.restart()
        pids = [node.process.pid for node in self.nodes]
        jobs = sum(node.metrics().get(JOBS, 0) for node in self.nodes)
        before, start = [(read_bytes(pid), loop_faults(pid)) for pid in pids], time.monotonic()
        yield
        self.wait_applied()
        read = [read_bytes(pid) - b[0] for pid, b in zip(pids, before)]
        faults = [loop_faults(pid) - b[1] for pid, b in zip(pids, before)]
        allowed = [FAULTS_SLACK + int(FAULTS_SHARE * (keys or size / RUN_BYTES)) for size in read]
        print(
            f"cold_cache: {self.kind} {self.part}: {time.monotonic() - start:.1f} s, pages read {[r // mmap.PAGESIZE for r in read]}, "
            f"loop faults {faults} of at most {allowed}"
            + (f", {sum(read) / gets / 1024:.1f} KiB for a get\n" if gets else "\n"),
            end="",
            flush=True,
        )
        assert sum(read) >= 50 * mmap.PAGESIZE, "the rows were not cold"
        assert not gets or sum(read) <= gets * GET_BYTES_MAX, "a get reads too much"
        assert all(f <= a for f, a in zip(faults, allowed)), "the loop thread takes too many faults"
        assert sum(self.metric(JOBS)) > jobs, f"{JOBS} has not risen"
        assert all(
            m <= loop_faults(pid) for m, pid in zip(self.metric(FAULTS), pids)
        ), f"{FAULTS} exceeds the kernel's count"
        wait_for(lambda: not any(self.metric(DEPTH)), 10, f"{DEPTH} to return to 0")


def gets(table, query="", restart=True):
    with table.measured(KEYS // 3, gets=KEYS, restart=restart):
        table.each(lambda node, key: table.get(node, key, query), table.sample())


def etcd_gets(table):
    def get(node, key):
        response = node.request(
            "POST", "/v3/kv/range", json.dumps({"key": base64.b64encode(key.encode()).decode()})
        )
        assert [
            base64.b64decode(row["value"]).decode() for row in response.json().get("kvs", [])
        ] == [table.rows[key]], (key, response)

    with table.measured(KEYS // 3, gets=KEYS):
        table.each(get, table.sample())


def large_gets(table):
    with table.measured():
        table.each(
            table.get, [key for key in table.rows if key.startswith("large/") for _ in table.nodes]
        )


def puts(table, headers):
    """Tests puts with a cold cache. Half of them insert new keys between existing keys."""
    keys = [key + table.part * (number % 2) for number, key in enumerate(table.sample())]
    with table.measured(KEYS):
        table.each(
            lambda node, part: [
                table.put(node, key, headers(part, n)) for n, key in enumerate(keys[part::30])
            ],
            range(30),
        )
    table.each(table.get, keys)


def transactions(table):
    """Tests transactions whose condition, get and put each touch a different uncached page."""
    tags = [
        tag for tag in range(0, TAGS, 2) if all(row_key(tag, n) in table.rows for n in (10, 50, 90))
    ]
    with table.measured(3 * len(tags)):
        table.each(
            lambda node, tag: table.txn(
                node, [row_key(tag, 10)], [row_key(tag, 50)], [row_key(tag, 90)]
            ),
            tags,
        )
    table.each(table.get, [row_key(tag, 10) for tag in tags])


@contextlib.contextmanager
def loops_read_at_most(table, size):
    """Checks that no event loop reads more than `size` bytes from disk during a `with` block. Counting page faults
    would miss large values, whose pages are requested together."""
    before = [read_bytes(node.process.pid, loop_only=True) for node in table.nodes]
    yield
    table.wait_applied()
    read = [
        read_bytes(node.process.pid, loop_only=True) - earlier
        for node, earlier in zip(table.nodes, before)
    ]
    assert max(read) <= size, f"the loop threads have read {read} bytes"


# Deleting a missing key forces a transaction into the log without changing data.
NO_WRITE = [{"request_delete_range": {"key": "eA=="}}]


def compared_values(table):
    """Checks that the event loop does not wait for the disk when one etcd transaction compares many large values."""
    compare = [
        {
            "key": base64.b64encode(key.encode()).decode(),
            "target": "VALUE",
            "result": "NOT_EQUAL",
            "value": "eA==",
        }
        for key in table.rows
        if key.startswith("large/")
    ]
    with table.measured(), loops_read_at_most(table, 1 << 20):
        response = table.nodes[0].request(
            "POST", "/v3/kv/txn", json.dumps({"compare": compare, "failure": NO_WRITE}), timeout=60
        )
        assert response.json().get("succeeded"), response


def compared_range(table):
    """Checks that the event loop does not wait for the disk when an etcd transaction compares a range of 1,000 rows."""
    keys = sorted(key for key in table.rows if key.startswith("row/"))
    start, end = (base64.b64encode(keys[at].encode()).decode() for at in (0, 1000))
    compare = [
        {"key": start, "range_end": end, "target": "VALUE", "result": "NOT_EQUAL", "value": "eA=="}
    ]
    with table.measured():
        response = table.nodes[0].request(
            "POST", "/v3/kv/txn", json.dumps({"compare": compare, "failure": NO_WRITE}), timeout=60
        )
        assert response.json().get("succeeded"), response


def scan(table, reverse=False, prefix="row/", restart=True):
    found, after = [], ""
    with table.measured(restart=restart):
        while after is not None:
            query = "&reverse" * reverse + (after and f"&after={quote(after)}")
            response = table.nodes[0].request("GET", f"/v1/kv?prefix={prefix}&limit=1000{query}")
            assert response.status == 200, response
            page = response.json()
            found += [(item["key"], item["value"]) for item in page["items"]]
            after = page["next"]
        assert found == sorted(
            (row for row in table.rows.items() if row[0].startswith(prefix)), reverse=reverse
        ), "wrong rows"


def long_keys(table):
    """Tests keys that a table stores in segments. Half of them differ in the first segment, and half in the last."""
    keys = [
        "long/" + pad(f"{n:04}", (600, 1500, 4091)[n % 3], "k")
        for n in range(KEYS // 2)
        for pad in (str.ljust, str.rjust)
    ]

    def put(node, key):
        table.put(node, key, size=len(key))

    table.each(put, keys)
    with table.measured(KEYS // 3):
        table.each(table.get, [key[:-1] + "x" if n % 5 == 0 else key for n, key in enumerate(keys)])
    for reverse in (False, True):
        table.restart()
        # A node prefetches only after its first page fault, and the first long keys of a scan need many pages.
        table.each(lambda node, key: table.get(node, key, "?consistency=local"), table.sample(3))
        scan(table, reverse, "long/", restart=False)
    with table.measured(KEYS):
        table.each(put, keys)


def range_deletion(table):
    prefix = "row/{1"
    keys = [key for key in table.rows if key.startswith(prefix)]
    with table.measured():
        assert table.write(table.nodes[0], "DELETE", f"/v1/kv?prefix={quote(prefix)}").json()[
            "deleted"
        ] == len(keys)
        for key in keys:
            del table.rows[key]
    table.each(table.get, keys[::50] + table.sample(100))


def expiry(table):
    def deadlines():
        return sum(g["deadlines"] for g in table.groups())

    # Retry with longer TTLs if a busy machine lets the keys expire before the nodes have restarted.
    for ttl in (2, 6, 18, 54):
        keys = table.sample(300)
        table.each(lambda node, key: table.put(node, key, query=f"?ttl={ttl}"), keys)
        for key in keys:
            del table.rows[key]
        table.restart()
        if deadlines() >= len(keys) * len(table.nodes):
            break
    with table.measured(len(keys), restart=False):
        wait_for(lambda: time.sleep(0.1) or deadlines() == 0, ttl + 30, "the keys to expire")
    table.each(table.get, keys)


def after_idling(table):
    """A node that has not read from its disk for a while stops prefetching, and resumes at the event loop's next page
    fault."""

    def is_off():
        time.sleep(0.3)
        jobs = table.metric(JOBS)
        table.each(table.get, hot * 3)
        return table.metric(JOBS) == jobs

    table.restart()
    hot = table.sample(1)
    wait_for(is_off, 20, "prefetching to stop")
    before = table.metric(FAULTS)
    gets(table, restart=False)
    wait_for(
        lambda: all(a > b for a, b in zip(table.metric(FAULTS), before)), 10, f"{FAULTS} to rise"
    )


PARTS = {
    "gets": gets,
    "local_gets": lambda table: gets(table, "?consistency=local"),
    "etcd_gets": etcd_gets,
    "large_gets": large_gets,
    "session_puts": lambda table: puts(
        table,
        lambda part, n: {"Idempotency-Key": f"session-{part}", "Trilith-Sequence": str(n + 1)},
    ),
    "keyed_puts": lambda table: puts(table, lambda part, n: None),
    "transactions": transactions,
    "compared_values": compared_values,
    "compared_range": compared_range,
    "scan": scan,
    "reverse_scan": lambda table: scan(table, reverse=True),
    "long_keys": long_keys,
    "expiry": expiry,
    "range_deletion": range_deletion,
    "after_idling": after_idling,
}
KINDS = {"plain": [], "shards": ["--shards", "1"]}
# The test cases that are skipped on sharded clusters, because they need etcd's API or do not depend on sharding.
PLAIN_ONLY = ("etcd_gets", "compared_values", "compared_range", "after_idling")


def run_kind(kind, parts):
    """Runs the parts of the test on one kind of cluster, continuing after a failure, and returns the failures."""
    failures = []
    with Cluster(3, [*KINDS[kind], "--scrub-interval", "0s", "--skip-start-check"]) as cluster:
        table = Table(cluster, kind)
        table.fill()
        for table.part in parts:
            try:
                PARTS[table.part](table)
            except AssertionError as error:
                if not all(node.running for node in cluster.nodes):
                    raise
                failures.append(f"FAILED: {kind} {table.part}: {error}")
    return failures


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(PARTS), help=f"some of: {', '.join(PARTS)}")
    parser.add_argument("--kinds", default=",".join(KINDS), help="the kinds of cluster")
    arguments = parser.parse_args()
    parts, kinds = arguments.only.split(","), arguments.kinds.split(",")
    if unknown := (set(parts) - set(PARTS)) | (set(kinds) - set(KINDS)):
        parser.error(f"unknown: {', '.join(unknown)}; --help lists the parts and the kinds")
    runs = {
        kind: [p for p in PARTS if p in parts and (kind == "plain" or p not in PLAIN_ONLY)]
        for kind in kinds
    }
    if not any(runs.values()):
        parser.error("these parts need --kinds plain")
    with ThreadPoolExecutor() as pool:
        futures = [pool.submit(run_kind, kind, names) for kind, names in runs.items() if names]
    sys.exit("\n".join(failure for future in futures for failure in future.result()) or 0)


if __name__ == "__main__":
    main()
