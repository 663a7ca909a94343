"""Sends the same random requests to etcd and to a cluster of three nodes, and checks that the
responses are equal.

Each request goes through gRPC or through the JSON gateway, and to any node. One watch that is open
all the time, and watches from past revisions, must return the same events. The reference is
Debian's etcd, 3.4 or 3.5. The functions under "known differences" list all exceptions.
"""

import collections
import contextlib
import itertools
import random
import re

import pytest

from lib.cluster import Cluster
from lib.etcd_api import ENUMS, EtcdGateway, Gateway, Grpc
from lib.etcd_server import running_etcd
from lib.secured import stop

pytestmark = pytest.mark.needs("etcd", "py:hpack")


class Settings:
    seeds = 1  # the number of consecutive seeds, each with a new cluster
    requests = 2000  # the number of requests for each seed


KEYS = sorted(
    [b"\0", b"\0\0", b"a", b"a\0", b"a/", b"a/1", b"a/2", b"a/3", b"a0", b"ab", b"b", b"b/{x}"]
    + [b"c", b"c\xff", b"d d", b"k" * 480, b"k" * 4095, b"k" * 4096]
    + [b"\xc3\xa4", b"\xff", b"\xff\xff", b"\xff" * 4096]
)
# These keys are too long to be stored, but are valid as bounds of a range.
LONG_KEYS = [b"k" * 4096 + b"\0", b"k" * 5000, b"j" * 4097, b"\xff" * 4097]
VALUES = [b"", b"\0", b"1", b"2", b"10", b"x", b"xy", b"\xff\xfe", b'"\\\n', b"v" * 5000]
LEASES = [1, 2, 3, 2**63 - 1, -5]
TTL_S = 10000  # This TTL is long enough that no lease expires during the test.
EVERYTHING = {"key": b"\0", "range_end": b"\0"}


# ---- generating random requests ----


class Generator(random.Random):
    revision, compacted = 1, 0

    def some(self, **choices):
        """Returns a random subset of the keyword arguments, each of which is given as (probability,
        value)."""
        return {
            name: value
            for name, (probability, value) in choices.items()
            if self.random() < probability
        }

    def key(self, may_be_long=True):
        if self.random() < 0.005:
            return b""
        return self.choice(LONG_KEYS if may_be_long and self.random() < 0.04 else KEYS)

    def keys(self, wide=0.6):
        if self.random() > wide:
            return {"key": self.key()}
        start, end = sorted((self.key() or b"a", self.key() or b"b"), reverse=self.random() < 0.1)
        return self.choice(
            [{"key": start, "range_end": end}] * 3
            + [{"key": start, "range_end": b"\0"}, EVERYTHING]
        )

    def past(self):
        return self.choice(
            [self.revision - self.randrange(30)] * 6
            + [self.randint(self.compacted, self.revision)] * 6
            + [self.compacted, self.compacted - 1]
            + [self.revision, self.revision + 1, self.revision + 2, -1]
        )

    def lease(self):
        return self.choice(LEASES + [0])

    def range(self):
        bounds = {
            f"{side}_{kind}_revision": (0.08, self.past())
            for side in ("min", "max")
            for kind in ("mod", "create")
        }
        return {
            **self.keys(0.8),
            **self.some(
                limit=(0.4, self.randint(-1, 6)),
                revision=(0.3, self.past()),
                sort_order=(0.4, self.choice(ENUMS["SortOrder"])),
                sort_target=(0.4, self.choice(ENUMS["SortTarget"])),
                serializable=(0.2, True),
                keys_only=(0.2, True),
                count_only=(0.1, True),
                **bounds,
            ),
        }

    def next_page(self, request, response):
        """Returns a request that continues a list. Some differ from the list in a way that changes
        the count."""
        revision = max(request.get("revision", 0), 0) or response["header"]["revision"]
        page = {"key": response["kvs"][-1]["key"] + b"\0", "revision": revision}
        changes = self.some(
            key=(0.15, self.key()), range_end=(0.1, self.key()), revision=(0.1, self.past())
        )
        return request | page | changes

    def put(self):
        request = {
            "key": self.key(False),
            **self.some(prev_kv=(0.4, True), ignore_value=(0.08, True), ignore_lease=(0.08, True)),
        }
        return {
            **request,
            **self.some(
                value=(0.1 if "ignore_value" in request else 0.95, self.choice(VALUES)),
                lease=(0.05 if "ignore_lease" in request else 0.2, self.lease()),
            ),
        }

    def delete(self):
        return {**self.keys(0.2), **self.some(prev_kv=(0.5, True))}

    def comparison(self):
        operands = {
            "VERSION": {"version": self.randint(-1, 3)},
            "CREATE": {"create_revision": self.choice([0, self.past()])},
            "MOD": {"mod_revision": self.choice([0, self.past()])},
            "VALUE": {"value": self.choice(VALUES)},
            "LEASE": {"lease": self.lease()},
        }
        target = self.choice(list(operands))
        operand = operands[target] if self.random() < 0.9 else self.choice([{}, *operands.values()])
        return {
            "result": self.choice(ENUMS["Result"]),
            "target": target,
            **self.keys(0.35),
            **operand,
        }

    def branch(self, depth, kinds):
        makers = {
            "request_range": self.range,
            "request_put": self.put,
            "request_delete_range": self.delete,
            "request_txn": lambda: self.txn(depth + 1, kinds),
        }
        chosen = self.choices(kinds, k=self.randint(0, 5 if depth == 1 else 2))
        chosen = [
            "request_txn" if depth < 4 and self.random() < 0.1 * depth else kind for kind in chosen
        ]
        return [{kind: makers[kind]()} if self.random() > 0.003 else {} for kind in chosen]

    def txn(self, depth=1, kinds=None):
        if self.random() < 0.01:
            return {"success": [{"request_range": {"key": b"a"}}] * self.randint(124, 129)}
        kinds = kinds or ["request_range"] * 3 + (
            [] if self.random() < 0.25 else ["request_put"] * 3 + ["request_delete_range"]
        )
        return {
            "compare": [self.comparison() for _ in range(self.choice([0, 1, 1, 1, 2, 3]))],
            "success": self.branch(depth, kinds),
            "failure": self.branch(depth, kinds),
        }

    def compact(self):
        return {
            "revision": self.choice(
                [self.compacted + self.randint(-1, 40)] * 4 + [self.revision + 1, 0, -1]
            )
        }

    def grant(self):
        return {
            "ID": self.choice(LEASES),
            "TTL": self.choice([TTL_S] * 8 + [9 * 10**9, 9 * 10**9 + 1]),
        }

    def revoke(self):
        return {"ID": self.lease()}

    keepalive = revoke

    def timetolive(self):
        return {"ID": self.lease(), **self.some(keys=(0.7, True))}

    def leases(self):
        return {}

    def request(self):
        weights = {
            "range": 25,
            "put": 22,
            "delete": 5,
            "txn": 35,
            "compact": 1,
            "grant": 5,
            "revoke": 1.5,
            "keepalive": 1.5,
            "timetolive": 3,
            "leases": 1,
        }
        (name,) = self.choices(list(weights), weights.values())
        return name, getattr(self, name)()

    def watch(self):
        start = self.choice(
            [self.randint(self.compacted + 1, self.revision)] * 5 + [self.compacted - 1 or -1, -1]
        )
        return {
            **self.keys(),
            "start_revision": start,
            **self.some(
                prev_kv=(0.5, True),
                filters=(0.4, [self.choice(ENUMS["Filter"])]),
                watch_id=(0.3, self.randint(1, 9)),
            ),
        }


# ---- known differences between etcd and Trilith ----


def branches_of(txn):
    """Yields the success and failure branches of a transaction and of all its nested
    transactions."""
    for branch in (txn.get("success", []), txn.get("failure", [])):
        yield branch
        for op in branch:
            if "request_txn" in op:
                yield from branches_of(op["request_txn"])


def ops_of(branches, kind):
    return [op[kind] for branch in branches for op in branch if kind in op]


def is_sorted_wrongly(get):
    """Returns whether a range request has a sort target and a limit but no order. etcd then sorts
    only the first keys, whereas Trilith sorts all keys."""
    return (
        get.get("limit", 0) > 0
        and get.get("sort_target", "KEY") != "KEY"
        and get.get("sort_order", "NONE") == "NONE"
    )


def has_unnoticed_duplicate(branch):
    """Returns whether a branch has a conflict that etcd misses. etcd does not notice a put within a
    deleted range if the delete has no end, or if both are in nested transactions and the put comes
    first. For Trilith that is a duplicate key."""
    levels = [[[op], *branches_of(op.get("request_txn", {}))] for op in branch]
    for (put_at, put_levels), (delete_at, delete_levels) in itertools.permutations(
        enumerate(levels), 2
    ):
        is_later_nested = (
            put_at < delete_at
            and "request_txn" in branch[put_at]
            and "request_txn" in branch[delete_at]
        )
        for put, delete in itertools.product(
            ops_of(put_levels, "request_put"), ops_of(delete_levels, "request_delete_range")
        ):
            end = delete.get("range_end") or delete["key"] + b"\0"
            if put["key"] >= delete["key"] and (
                end == b"\0" or is_later_nested and put["key"] < end
            ):
                return True
    return False


def is_known_to_differ(name, request, generator):
    """Returns whether etcd and Trilith are known to respond differently to the request, which the
    test then skips."""
    # etcd accepts a compaction at revision 0, which has no effect, only once.
    if name == "compact":
        return request["revision"] == 0 == generator.compacted
    # If an empty range_end is encoded, which etcd's own clients never do, etcd reads to the last
    # key. Trilith treats it as absent, as proto3 requires.
    if request.get("range_end") == b"":
        return True
    if name != "txn":
        return name == "range" and is_sorted_wrongly(request)
    branches = list(branches_of(request))
    if any(is_sorted_wrongly(get) for get in ops_of(branches, "request_range")):
        return True
    revisions = [get.get("revision", 0) for get in ops_of(branches, "request_range")]
    # A negative revision means the newest revision, but within a transaction etcd reports it as
    # compacted.
    if any(revision < 0 for revision in revisions):
        return True
    # If a transaction may write, Trilith rejects an invalid revision even in a branch that is not
    # taken.
    if ops_of(branches, "request_put") or ops_of(branches, "request_delete_range"):
        if any(
            revision > 0 and not generator.compacted <= revision <= generator.revision
            for revision in revisions
        ):
            return True
    return any(has_unnoticed_duplicate(branch) for branch in branches)


def normalize(name, request, response):
    """Removes the parts of a response in which etcd and Trilith may legitimately differ."""
    for field in ("cluster_id", "member_id", "raft_term"):
        if field in response.get("header", {}):
            response["header"][field] = "any"
    granted = response.get("grantedTTL", 0)
    if name == "timetolive" and granted - 1000 < response.get("TTL", 0) <= granted:
        response["TTL"] = "nearly all"
    # If both the key and the lease of a put with ignore_value are missing, etcd reports the lease
    # and Trilith the key.
    if (
        name == "put"
        and request.get("ignore_value")
        and request.get("lease")
        and "not found" in response.get("error", "")
    ):
        return {"error": "the key or the lease was not found"}
    # Lease 0 never exists, so a node responds to its renewal without asking the leader, and may
    # report an older revision.
    if name == "keepalive" and request["ID"] == 0:
        del response["header"]["revision"]
    # etcd lists leases and their keys in no particular order.
    response.get("keys", []).sort()
    response.get("leases", []).sort(key=lambda lease: lease["ID"])
    if name == "range":
        hide_ties(request, response)
    if name == "txn":
        for op, result in zip(
            request.get("success" if response.get("succeeded") else "failure", []),
            response.get("responses", []),
        ):
            for kind in ("range", "txn"):
                if f"request_{kind}" in op and f"response_{kind}" in result:
                    normalize(kind, op[f"request_{kind}"], result[f"response_{kind}"])
    return response


def hide_ties(request, response):
    """Normalizes rows that have equal sort values. etcd returns them in any order, and a limit may
    cut off any of them."""
    field = {
        "VERSION": "version",
        "CREATE": "create_revision",
        "MOD": "mod_revision",
        "VALUE": "value",
    }.get(request.get("sort_target"))
    rows = response.get("kvs")
    if not field or not rows:
        return
    if field == "value" and request.get("keys_only"):
        response["kvs"] = (
            len(rows) if response.get("more") else sorted(rows, key=lambda row: row["key"])
        )
        return
    order = [row.get(field) for row in rows]
    whole = [row for row in rows if not response.get("more") or row.get(field) != order[-1]]
    response["kvs"] = order, sorted(whole, key=lambda row: row["key"])


# ---- comparing the responses of etcd and Trilith ----


def compare(what, expected, actual):
    """Fails if the responses of etcd and Trilith differ, even if only in the order of their
    fields."""
    if repr(expected) != repr(actual):
        texts = [
            re.sub(
                r"(.|\\x..)\1{9,}",
                lambda run: f"<{len(run[0]) // len(run[1])} * {run[1]}>",
                repr(part),
            )
            for part in (what, expected, actual)
        ]
        raise AssertionError("the responses differ\n{}\netcd:\n{}\nTrilith:\n{}".format(*texts))


def compare_calls(generator, count, reference, nodes):
    outcomes, writer = collections.Counter(), nodes[0]
    pages = []
    while outcomes.total() < count:
        name, request = generator.request()
        if pages and generator.random() < 0.3:
            name, request = "range", pages.pop(0)
        elif generator.random() < 0.02:
            name, request = "range", {**generator.keys(1), "limit": generator.randint(1, 3)}
        if is_known_to_differ(name, request, generator):
            continue
        transport, node = generator.choice([Gateway, Gateway, Grpc]), generator.choice(nodes)
        # A serializable read is sure to see the last write only on the node that acknowledged that
        # write.
        if "serializable" in repr(request):
            node = writer
        expected, actual = (
            normalize(name, request, side[transport].call(name, **request))
            for side in (reference, node)
        )
        what = outcomes.total(), transport.__name__, name, request
        compare(what, expected, actual)
        if transport is Gateway and "code" in expected:
            compare(what, reference[Gateway].status, node[Gateway].status)
        outcomes[name, expected.get("error")] += 1
        is_sorted = "sort_order" in request or "sort_target" in request
        if name == "range" and expected.get("more") and not is_sorted:
            pages.append(generator.next_page(request, expected))
        revision = expected.get("header", {}).get("revision", 0)
        if revision > generator.revision:
            generator.revision, writer = revision, node
        if name == "compact" and revision > 0:
            generator.compacted, writer = request["revision"], node
    return outcomes


def read_watch(stream, request, last_revision):
    """Reads a watch up to `last_revision`, and returns its responses in a form that ignores how
    events were batched."""
    responses, events = [], []
    while not events or events[-1]["kv"]["mod_revision"] < last_revision:
        response = normalize("watch", request, stream.read())
        if "events" in response:
            assert response.get("watch_id", 0) == request.get("watch_id", 0), response
            assert (
                not events
                or events[-1]["kv"]["mod_revision"] < response["events"][0]["kv"]["mod_revision"]
            ), "a split revision"
            events += response["events"]
            continue
        responses.append(response)
        if "canceled" in response or "code" in response:
            break
    return responses, events


def compare_events(request, streams, last_revision):
    """Checks that the watches on etcd and Trilith deliver the same events, and returns the number
    of events."""
    last_revision -= request.get("filters") == ["NODELETE"]
    expected, actual = (read_watch(stream, request, last_revision) for stream in streams)
    compare(request, expected[0], actual[0])
    for pair in zip(expected[1], actual[1]):
        compare(request, *pair)
    compare(request, len(expected[1]), len(actual[1]))
    return len(actual[1])


def end_history(reference, node):
    """Writes and then deletes every key, so that every watch receives a final event. Returns the
    last revision."""
    for side in (reference, node):
        side[Grpc].must("txn", success=[{"request_put": {"key": key}} for key in KEYS])
        last_revision = side[Grpc].must("delete", **EVERYTHING)["header"]["revision"]
    return last_revision


def compare_ids(generator, reference, node):
    """Compares the ids that etcd and Trilith assign when watches are created and canceled in one
    stream. A create follows each cancel, which may get no response."""
    streams = [side[Grpc].open("watch") for side in (reference, node)]
    for _ in range(60):
        cancel = {"cancel_request": {"watch_id": generator.randint(-1, 20)}}
        requests = [cancel] * generator.randrange(2)
        fields = generator.keys() | generator.some(watch_id=(0.5, generator.randint(0, 20)))
        requests.append({"create_request": fields})
        sides = []
        for stream in streams:
            for request in requests:
                stream.send(request)
            sides.append([normalize("watch", None, stream.read())])
            if "created" not in sides[-1][0]:
                sides[-1].append(normalize("watch", None, stream.read()))
        compare(requests, *sides)


def compare_past_watches(generator, count, reference, nodes, last_revision):
    events_count = 0
    while count > 0:
        request = generator.watch()
        start, end = request["key"] or b"\0", request.get("range_end")
        is_reversed = end and end != b"\0" and start >= end
        if not is_reversed and not any(
            start <= key and (end == b"\0" or key < (end or start + b"\0")) for key in KEYS
        ):
            continue
        transport, count = generator.choice([Gateway, Grpc]), count - 1
        node = generator.choice(nodes)
        # Bring the node up to date with a linearizable read, because a refused watch reports the
        # node's local revision.
        node[Grpc].must("range", key=b"a")
        streams = [
            side[transport].open("watch", {"create_request": request}) for side in (reference, node)
        ]
        events_count += compare_events(request, streams, last_revision)
    return events_count


def run_seed(seed, requests_count):
    print(f"seed {seed}")
    generator = Generator(seed)
    with Cluster(3) as cluster, running_etcd(cluster) as etcd, contextlib.ExitStack() as stack:
        reference = {
            Gateway: stack.enter_context(EtcdGateway(etcd)),
            Grpc: stack.enter_context(Grpc(etcd)),
        }
        nodes = [
            {transport: stack.enter_context(transport(node)) for transport in (Gateway, Grpc)}
            for node in cluster.nodes
        ]
        live = [side[Grpc].watch(**EVERYTHING) for side in (reference, generator.choice(nodes))]
        outcomes = compare_calls(generator, requests_count, reference, nodes)
        last_revision = end_history(reference, nodes[0])
        events_count = compare_events(EVERYTHING, live, last_revision)
        events_count += compare_past_watches(generator, 16, reference, nodes, last_revision)
        compare_ids(generator, reference, nodes[0])
        cluster.wait_equal()
        stack.close()
        stop(*cluster.nodes)
    errors = [(error, count) for (_, error), count in outcomes.items() if error]
    print(
        f"{outcomes.total()} responses are equal, with {sum(count for _, count in errors)} errors "
        f"of {len(dict(errors))} kinds, and so are {events_count} events of {generator.revision} "
        "revisions"
    )


def test_random_requests_get_the_responses_of_etcd(settings, seed):
    for offset in range(settings.seeds):
        run_seed(seed + offset, settings.requests)
