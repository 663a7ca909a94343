"""Checks that, with a cold page cache, a get reads few bytes and the event loop does not wait for
the disk.

Each test begins with a restart of all nodes, during which their tables are evicted. The data must
be on a disk, not on a tmpfs.
"""

import base64
import contextlib
import json
import mmap
import os
import random
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, program, wait_for
from lib.memory import evict, loop_faults, read_bytes, stop_all, table_files, wait_logs_verified
from lib.old_version import terms_of

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timing("default"),
    pytest.mark.needs("disk", "/proc/self/io"),
]

TAGS, ROWS_PER_TAG = 400, 100
KEYS = 450  # the number of keys that each test reads or writes
WHOLE_KEYS = 30_000  # the most keys that one revision deletes
GET_BYTES_MAX = 3 * mmap.PAGESIZE
# The event loop is allowed FAULTS_SLACK major page faults, plus one for every 20 reads of a key or
# of RUN_BYTES of sequential data. Counting pages instead of reads would let the kernel's read-ahead
# alone pass the test.
FAULTS_SLACK, FAULTS_SHARE, RUN_BYTES = 8, 0.05, 64 << 10
# A node learns from its first faults that the cache is cold. With shards, a peer may serve only one
# tablet's part of a scan, whose rows are on about a dozen pages.
SCAN_FAULTS_SLACK = 32
FAULTS = "trilith_loop_major_faults_total"
JOBS = "trilith_prefetch_jobs_total"
DEPTH = "trilith_prefetch_queue_depth"


def row_key(tag, number):
    return f"row/{{{tag:03}}}{number:02}"


def value_of(key, version, size=1000):
    return (f"{key}={version};" * (size // len(key)))[:size]


class Table:
    """A cluster together with the keys and values that the test expects it to contain."""

    def __init__(self, cluster):
        self.cluster, self.nodes = cluster, cluster.nodes
        self.label = "fill"  # the name of the current test, which makes its values distinct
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
        assert response.status in (200, 201), path
        return response

    def put(self, node, key, headers=None, query="", size=1000):
        value = value_of(key, self.label, size)
        response = self.write(node, "PUT", f"/v1/kv/{quote(key)}{query}", value, headers)
        assert response.json()["replaced"] == (key in self.rows), key
        self.rows[key] = value

    def txn(self, node, keys, conditions=(), gets=()):
        values = {key: value_of(key, self.label) for key in keys}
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
        if key in self.rows:
            assert response.body.decode() == self.rows[key]
        else:
            assert response.status == 404, key

    def fill(self):
        self.each(
            lambda node, tag: self.txn(node, [row_key(tag, n) for n in range(ROWS_PER_TAG)]),
            range(TAGS),
        )
        self.each(lambda node, n: self.put(node, f"large/{n}", size=500_000), range(30))
        # Create enough idempotency records to fill many pages of the table.
        command = [program("trilith-bench"), "--targets", self.cluster.view, "--fill"]
        command += ["--keys", "10000", "--value-bytes", "1", "--idempotency", "key"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=300)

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
    def measured(self, keys=None, gets=None, restart=True, slack=FAULTS_SLACK):
        """Checks the disk reads and page faults during a `with` block, in which each node looks up
        `keys` keys, or scans if `keys` is None."""
        if restart:
            self.restart()
        pids = [node.process.pid for node in self.nodes]
        jobs = sum(node.metrics().get(JOBS, 0) for node in self.nodes)
        before, start = [(read_bytes(pid), loop_faults(pid)) for pid in pids], time.monotonic()
        yield
        self.wait_applied()
        read = [read_bytes(pid) - b[0] for pid, b in zip(pids, before)]
        faults = [loop_faults(pid) - b[1] for pid, b in zip(pids, before)]
        allowed = [slack + int(FAULTS_SHARE * (keys or size / RUN_BYTES)) for size in read]
        print(
            f"cold_cache: {self.label}: {time.monotonic() - start:.1f} s, "
            f"pages read {[r // mmap.PAGESIZE for r in read]}, "
            f"loop faults {faults} of at most {allowed}"
            + (f", {sum(read) / gets / 1024:.1f} KiB for a get" if gets else "")
        )
        assert sum(read) >= 50 * mmap.PAGESIZE, "the rows were not cold"
        assert not gets or sum(read) <= gets * GET_BYTES_MAX, "a get reads too much"
        assert all(f <= a for f, a in zip(faults, allowed)), "the loop thread takes too many faults"
        assert sum(self.metric(JOBS)) > jobs, f"{JOBS} has not risen"
        assert all(
            m <= loop_faults(pid) for m, pid in zip(self.metric(FAULTS), pids)
        ), f"{FAULTS} exceeds the kernel's count"
        wait_for(lambda: not any(self.metric(DEPTH)), 10, f"{DEPTH} to return to 0")


@pytest.fixture(scope="module", params=["plain", "shards"])
def filled_table(request):
    options = ["--shards", "1"] if request.param == "shards" else []
    with Cluster(3, [*options, "--scrub-interval", "0s", "--skip-start-check"]) as cluster:
        table = Table(cluster)
        table.fill()
        yield table


@pytest.fixture
def table(filled_table, request):
    filled_table.label = request.node.name.removeprefix("test_")
    return filled_table


# Marks the tests that need etcd's API, or do not depend on sharding.
plain_only = pytest.mark.parametrize("filled_table", ["plain"], indirect=True)


def gets(table, query="", restart=True):
    with table.measured(KEYS // 3, gets=KEYS, restart=restart):
        table.each(lambda node, key: table.get(node, key, query), table.sample())


@pytest.mark.tier(3)
@pytest.mark.parametrize("query", ["", "?consistency=local"], ids=["linearizable", "local"])
def test_gets_read_few_pages(table, query):
    gets(table, query)


@pytest.mark.tier(3)
@plain_only
def test_etcd_gets_read_few_pages(table):
    def get(node, key):
        response = node.request(
            "POST", "/v3/kv/range", json.dumps({"key": base64.b64encode(key.encode()).decode()})
        )
        values = [base64.b64decode(row["value"]).decode() for row in response.json().get("kvs", [])]
        assert values == [table.rows[key]], response

    with table.measured(KEYS // 3, gets=KEYS):
        table.each(get, table.sample())


@pytest.mark.tier(3)
def test_large_values_are_prefetched(table):
    with table.measured():
        table.each(
            table.get, [key for key in table.rows if key.startswith("large/") for _ in table.nodes]
        )


@pytest.mark.tier(3)
@pytest.mark.sample("plain-session")
@pytest.mark.parametrize("kind", ["session", "keyed"])
def test_puts_are_prefetched(table, kind):
    """Half of the puts insert new keys between existing keys."""

    def headers(client, n):
        session = {"Idempotency-Key": f"session-{client}", "Trilith-Sequence": str(n + 1)}
        return session if kind == "session" else None

    keys = [key + kind * (number % 2) for number, key in enumerate(table.sample())]
    with table.measured(KEYS):
        table.each(
            lambda node, client: [
                table.put(node, key, headers(client, n)) for n, key in enumerate(keys[client::30])
            ],
            range(30),
        )
    table.each(table.get, keys)


@pytest.mark.tier(3)
def test_transactions_are_prefetched(table):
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


@plain_only
def test_large_transactions_are_prefetched(table):
    """The first transaction comes before any page fault has shown that the cache is cold."""
    keys = table.sample(400)
    with table.measured():
        for at in range(0, len(keys), 100):
            table.txn(table.nodes[0], keys[at : at + 100])


@contextlib.contextmanager
def loops_read_at_most(table, size):
    """Checks that no event loop reads more than `size` bytes from disk during a `with` block.
    Counting page faults would miss large values, whose pages are requested together."""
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


@plain_only
def test_compared_values_are_prefetched(table):
    """Checks that the event loop does not wait for the disk when one etcd transaction compares many
    large values."""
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
        assert response.json().get("succeeded")


@plain_only
def test_a_compared_range_is_prefetched(table):
    """Checks that the event loop does not wait for the disk when an etcd transaction compares a
    range of 1,000 rows."""
    keys = sorted(key for key in table.rows if key.startswith("row/"))
    start, end = (base64.b64encode(keys[at].encode()).decode() for at in (0, 1000))
    compare = [
        {"key": start, "range_end": end, "target": "VALUE", "result": "NOT_EQUAL", "value": "eA=="}
    ]
    with table.measured():
        response = table.nodes[0].request(
            "POST", "/v3/kv/txn", json.dumps({"compare": compare, "failure": NO_WRITE}), timeout=60
        )
        assert response.json().get("succeeded")


def scan(table, reverse=False, prefix="row/", restart=True):
    found, after = [], ""
    with table.measured(restart=restart, slack=SCAN_FAULTS_SLACK):
        while after is not None:
            query = "&reverse" * reverse + (after and f"&after={quote(after)}")
            response = table.nodes[0].request("GET", f"/v1/kv?prefix={prefix}&limit=1000{query}")
            assert response.status == 200
            page = response.json()
            found += [(item["key"], item["value"]) for item in page["items"]]
            after = page["next"]
        wanted = [row for row in table.rows.items() if row[0].startswith(prefix)]
        for row, expected in zip(found, sorted(wanted, reverse=reverse), strict=True):
            assert row == expected


@pytest.mark.tier(3)
@pytest.mark.sample("plain-forward")
@pytest.mark.parametrize("reverse", [False, True], ids=["forward", "reverse"])
def test_a_scan_is_prefetched(table, reverse):
    scan(table, reverse)


@pytest.mark.tier(3)
def test_long_keys_are_prefetched(table):
    """Tests keys that a table stores in segments. Half of them differ in the first segment, and
    half in the last."""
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
        # A node prefetches only after its first page fault, and the first long keys of a scan need
        # many pages.
        table.each(lambda node, key: table.get(node, key, "?consistency=local"), table.sample(3))
        scan(table, reverse, "long/", restart=False)
    with table.measured(KEYS):
        table.each(put, keys)


@pytest.mark.tier(3)
def test_expiring_keys_are_prefetched(table):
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


@pytest.mark.tier(3)
@pytest.mark.parametrize("filled_table", ["plain"], indirect=True)
def test_the_deletion_of_a_whole_range_is_prefetched(table):
    keys = [f"whole/{n:05}" for n in table.random.sample(range(WHOLE_KEYS), WHOLE_KEYS)]
    for first in range(0, WHOLE_KEYS, 1000):
        ops = [{"op": "put", "key": key, "value": "v" * 300} for key in keys[first : first + 1000]]
        table.write(table.nodes[0], "POST", "/v1/txn", json.dumps({"then": ops}))
    with table.measured():
        terms = terms_of(table.nodes)
        response = table.write(table.nodes[0], "DELETE", "/v1/kv?prefix=whole/")
        assert response.json() == {"deleted": WHOLE_KEYS, "atomic": True}
    print(f"cold_cache: a whole range: terms {terms} -> {terms_of(table.nodes)}")


@pytest.mark.tier(3)
def test_a_range_deletion_is_prefetched(table):
    prefix = "row/{1"
    keys = [key for key in table.rows if key.startswith(prefix)]
    with table.measured():
        response = table.write(table.nodes[0], "DELETE", f"/v1/kv?prefix={quote(prefix)}")
        assert response.json()["deleted"] == len(keys)
        for key in keys:
            del table.rows[key]
    table.each(table.get, keys[::50] + table.sample(100))


@pytest.mark.tier(3)
@plain_only
def test_prefetching_resumes_after_idling(table):
    """A node that has not read from its disk for a while stops prefetching, and resumes at the
    event loop's next page fault."""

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


@pytest.mark.tier(3)
def test_lasting_versions_are_prefetched(table):
    """The rule is removed at the end, because other tests share the table."""
    node, prefix = table.nodes[0], quote("row/{2")
    keys = table.random.sample([key for key in table.rows if key.startswith("row/{2")], KEYS)

    def set_rule(count, states):
        def has_states():
            rules = node.request("GET", "/v1/version-rules").json()["rules"]
            return [rule["state"] for rule in rules] == states

        table.write(node, "PUT", f"/v1/version-rules?prefix={prefix}&count={count}")
        wait_for(has_states, 60, "the end of the sweep")

    with table.measured():
        set_rule(2, ["ready"])
    table.each(table.put, keys)
    with table.measured(len(keys)):
        table.each(table.put, keys)
    with table.measured():
        set_rule(0, [])
