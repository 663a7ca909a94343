"""Checks that docs/api_description.yml is valid OpenAPI 3.0, and describes the responses of running
nodes.

The test causes each status of each operation in the file, using the table in operations() below.
The status, the media type, the headers and all fields of every response have to be in the file;
every field, header and parameter of the file has to be seen at least once; every route of the
server has to be in the file. STATUSES_NOT_TRIED and FIELDS_NOT_SEEN list what the test cannot
cause, with the reason. Each operation is also sent without a token, without TLS, and with a foreign
Host; the file has to list exactly the resulting denials.
"""

import base64
import collections
import copy
import fnmatch
import json
import os
import re
import signal
import time
import types
import urllib.parse

import pytest

from lib.cluster import ROOT, Response, Cluster, Node, free_ports, wait_for
from lib.needs import optional_module
from lib.server_process import EXIT_DIR

jsonschema, yaml = optional_module("jsonschema"), optional_module("yaml")

OPENAPI_SCHEMA = "/usr/share/openapi-specification/schemas/v3.0/schema.yaml"

pytestmark = pytest.mark.needs("py:jsonschema", "py:yaml", OPENAPI_SCHEMA)

METHODS = ("get", "head", "put", "post", "delete")
# The OpenAPI file describes Trilith's common headers once, instead of listing them for each
# response. A response that denies access lacks these headers.
POSITION_HEADERS = {"trilith-revision", "trilith-causal-token", "trilith-node"}
COMMON_HEADERS = {"cache-control", *POSITION_HEADERS}
# HTTP headers that any response may include or omit.
OPTIONAL_HEADERS = {"trilith-leader", "trilith-data-leader", "trilith-cluster"}
HTTP_HEADERS = {
    "content-type",
    "content-length",
    "connection",
    "date",
    "server",
    "transfer-encoding",
}

FORM = "application/x-www-form-urlencoded"
VALUE_BYTES_MAX = 65536
CLUSTER_CHANGES = (
    "post /v1/cluster/leader, post /v1/cluster/members, delete /v1/cluster/members/{address}, "
    "put /v1/cluster/members/{address}, post /v1/cluster/reshard, "
    "put /v1/cluster/drains/{address}, delete /v1/cluster/drains/{address}, "
    "post /v1/cluster/pause-replacement, post /v1/cluster/read-only, post /v1/cluster/upgrade"
)
RESTORE_STEPS = ", ".join(
    f"post /v1/restore/{step}" for step in ("begin", "rows", "seal", "token", "end")
)
TOKEN_CHANGES = (
    "post /v1/tokens, post /v1/tokens/{name}/rotate, delete /v1/tokens/{name}, "
    "post /v1/tokens/{name}/rights, put /v1/tokens/{name}/rights, "
    "delete /v1/tokens, put /v1/blocked-names/{name}, delete /v1/blocked-names/{name}"
)
SCHEDULE_CHANGES = ", ".join(
    f"post /v1/schedule/{action}" for action in ("claim", "record", "archived", "release", "forget")
)
VERSION_REQUESTS = (
    "get /v1/version-rules, post /v1/version-rules, put /v1/version-rules, get /v1/versions, "
    "post /v1/versions, delete /v1/versions, get /v1/versions/{key}, delete /v1/versions/{key}"
)
LINK_FAULTS = "post /v1/faults/fail-link, post /v1/faults/fix-link"
OTHER_FAULTS = ", ".join(
    f"post /v1/faults/{name}"
    for name in ("pause", "slow-disk", "full-disk", "fix-all", "fail-process")
)
# These routes belong to etcd's API, so the OpenAPI file omits them.
ETCD_ROUTES = ("/v3/", "/v3beta/", "/v3alpha/", "/health", "/version")
# The documented HTTP statuses that the test cannot cause, as (status, reason, operations).
STATUSES_NOT_TRIED = (
    ("410", "the history would have to pass the first page of the hosts", "get /v1/hosts"),
    ("413", "the range would need 100,000 keys, as in test_atomic_deletion.py", "delete /v1/kv"),
    (
        "404",
        "the node would have to be a member of a sharded cluster, and of no shard",
        "get /kvs/get_partition_id",
    ),
    (
        "429",
        "thousands of requests would have to wait at the node at this moment",
        "get /v1/kv/{key}, head /v1/kv/{key}, get /v1/kv, get /v1/watch, post /v1/checkpoints, "
        "get /v1/leases, get /v1/hosts, "
        "get /v1/leases/{lease}, get /keys/{key}, get /key-value-store/{key}, get /kvs, "
        "get /kvs/get_number_of_keys, put /kvs/view_update, "
        "get /key-value-store-shard/shard-id-key-count/{id}, put /key-value-store-view, "
        "delete /key-value-store-view, put /key-value-store-shard/reshard, get /v1/log, "
        "get /v1/log/raw, get /v1/log/verify, get /v1/debug/{name}, "
        "get /v1/snapshots/{id}/{number}, "
        f"{CLUSTER_CHANGES}, {RESTORE_STEPS}, {TOKEN_CHANGES}, {SCHEDULE_CHANGES}",
    ),
    ("429", "thousands of requests would have to wait at the node", VERSION_REQUESTS),
    (
        "429",
        "the memory for clients would have to be used up",
        "get /v1/overview, get /v1/overview/history, get /v1/events",
    ),
    *(
        (status, "another member would have to be down or silent", f"{LINK_FAULTS}, {OTHER_FAULTS}")
        for status in ("429", "503", "504")
    ),
    (
        "200",
        "another member would have to end, as it does in test_overview.py",
        "post /v1/faults/fail-process",
    ),
    ("409", "another request would have to undo the change", "delete /v1/cluster/drains/{address}"),
    ("409", "another request would have to undo the change", "put /v1/cluster/drains/{address}"),
    ("202", "tablets would have to move between several nodes", "post /v1/cluster/reshard"),
    (
        "500",
        "the log on the disk would have to be damaged",
        "get /v1/log, get /v1/log/raw, get /v1/debug/{name}",
    ),
    (
        "503",
        "the node would have to lose its quorum, for which this request waits up to its deadline",
        "get /key-value-store-shard/shard-id-key-count/{id}, "
        "put /key-value-store-shard/add-member/{id}",
    ),
    (
        "200",
        "a sharded cluster would need a node to spare",
        "put /key-value-store-shard/add-member/{id}",
    ),
    (
        "504",
        "the leader would have to be lost between two steps of the request",
        f"{CLUSTER_CHANGES}, {RESTORE_STEPS}, {TOKEN_CHANGES}, {SCHEDULE_CHANGES}",
    ),
    (
        "503",
        "the request would have to arrive while the node reads the tokens after a start",
        "get /v1/tokens",
    ),
    (
        "409",
        "the cluster would need 16 schedules, as in test_schedules.py",
        "post /v1/schedule/claim, post /v1/schedule/record, post /v1/schedule/archived",
    ),
    ("507", "the node with the full disk would need a schedule", "post /v1/schedule/forget"),
    ("507", "the disk would need less than 2 MiB", "post /v1/cluster/read-only"),
    ("409", "a member would have to run an older version", "post /v1/cluster/upgrade"),
    ("507", "an older version would have to form the cluster", "post /v1/cluster/upgrade"),
    (
        "503",
        "the cut would have to take longer than the request timeout",
        "get /v1/snapshots/{id}/{number}",
    ),
    *(
        (status, "the snapshot would have to fail after its creation", "get /v1/snapshots/{id}")
        for status in ("429", "503", "507")
    ),
    *(
        (
            status,
            "the cluster would have to fail after the snapshot's creation",
            "post /v1/snapshots/{id}",
        )
        for status in ("429", "503")
    ),
    ("507", "the table would have to grow on a full disk", "get /v1/snapshots/{id}/{number}"),
    (
        "507",
        "a cluster with shards would need a full disk; test_node_backup.c covers that",
        "post /v1/checkpoints, post /v1/snapshots/{id}",
    ),
    (
        "202",
        "a removal would have to wait, as it does in test_moves.py",
        "put /v1/cluster/members/{address}",
    ),
)
# Patterns of documented fields that the test cannot make a node send, each with the reason.
FIELDS_NOT_SEEN = {
    "Transfer.*": "a snapshot is on its way for some milliseconds",
    "get /v1/cluster 200.waiting_for.*": "a move would have to wait, as it does in test_moves.py",
    "*.aborted_jobs.*": "a job would have to lack space, as it does in test_long_jobs.py",
    "*.differs_at": "replicas do not differ",
    "*.differing": "replicas do not differ",
    "*.outgoing": "voters are exchanged within milliseconds",
    "*: header Trilith-Age": "of a node that has lost its quorum",
    "*: header Trilith-Durability": "likewise",
    "RequestQueue.writes.*": "a write waits for some milliseconds",
    "TokenClients*.certificate": "the node would need a client CA, as in test_token_uses.py",
    "LogOperation.author": "only a secured cluster has authors, as in test_upgrade.py",
    "LogOperation.format_version": "only a cluster that an older version has formed gets a mark",
    "post /v1/cluster/upgrade 200: header Server-Timing": "likewise",
    "get /v1/leases/{lease} 200.next_encoding": "the lease would need more than 1,000 keys",
    "Error.error.tablet": "a key would have to stay locked, as it does in test_transactions.py",
    "Error.error.index": "of a damaged log",
    "get /v1/log/verify 200.broken_at": "of a damaged log",
    "get /v1/log/verify 200.file": "of a damaged log",
    "get /v1/log/verify 200.reason": "of a damaged log",
}

Request = collections.namedtuple("Request", "status path body headers node")


def ask(status, path, body=None, at=None, **headers):
    """Returns a request together with its expected status. `at` is the target node, by default the
    first node."""
    if isinstance(body, (dict, list)):
        body = json.dumps(body)
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    return Request(str(status), path, body, headers, at)


def ask_twice(*arguments, **headers):
    return 2 * [ask(*arguments, **headers)]


def operations(cluster, secured, isolated):
    """Returns the test requests for each API operation, in sending order. A list may contain
    callbacks, which run when they are reached and may return a request."""
    one, joining, unformed, small, full, slow, empty, sharded, _ = cluster.nodes
    js = "application/json"
    long_key, large = "k" * 4097, "x" * (VALUE_BYTES_MAX + 1)

    def failing(path, body=None, **headers):
        """Returns requests that make a write fail with 409, 429, 503, 504 and 507."""
        return [
            ask(409, path, body, Idempotency_Key="of another request", **headers),
            ask(429, path, body, small, Idempotency_Key="one too many", **headers),
            ask(503, path, body, unformed, **headers),
            ask(504, path, body, slow, **headers),
            ask(507, path, body, full, **headers),
        ]

    def read(path):
        """Returns requests that cause each status of a GET or HEAD of a key."""
        return [
            ask(200, path),
            ask(200, path + "?consistency=local"),
            ask(200, path, Trilith_Consistency="causal", Trilith_Causal_Token="1"),
            ask(400, path + "?consistency=strong"),
            ask(404, path + "/nothing"),
            ask(414, path + long_key),
            ask(503, path, at=unformed),
        ]

    lease = one.request("POST", "/v1/leases?ttl=1000").json()["lease"]

    def timed(path, body=None):
        """Returns writes that must fail because their lease is invalid."""
        return [ask(404, path + "lease=1", body), ask(400, path + "lease=1", body, sharded)]

    revalidation = [
        ask(200, "/v1/kv/%FF4", If_None_Match='"1"'),
        ask(304, "/v1/kv/%FF4?consistency=local", If_None_Match="*"),
        ask(415, "/v1/kv/stone", Content_Encoding="gzip"),
    ]

    def list_own_lease():
        own = secured.request("POST", "/v1/leases?ttl=1000&tag=a").json()["lease"]
        return ask(200, f"/v1/leases?after={int(own) - 1}", at=secured)

    def use_lease(path):
        return [
            ask(400, path + "?all=1"),
            ask(415, path, Content_Encoding="gzip"),
            ask(400, path, at=sharded),
        ]

    return {
        "get /": [ask(200, "/"), ask(302, "/", Accept="text/html")],
        "get /ui": [ask(302, "/ui")],
        "get /ui/": [
            ask(200, "/ui/"),
            ask(200, "/ui/", at=unformed, Accept_Encoding="gzip"),
            ask(304, "/ui/", If_None_Match="*"),
        ],
        "get /ui/{file}": [
            *(ask(200, "/ui/" + name) for name in ("style.css", "app.js", "icon.svg")),
            ask(200, "/ui/app.js", If_None_Match='"1"', Accept_Encoding="gzip"),
            ask(304, "/ui/app.js", If_None_Match="*"),
            ask(404, "/ui/nothing"),
        ],
        "put /v1/kv/{key}": [
            ask(
                201,
                "/v1/kv/stone",
                "granite",
                Content_Type="text/plain",
                Idempotency_Key="of another request",
            ),
            ask(201, "/v1/kv/stone", "granite", small, Idempotency_Key="the one that it remembers"),
            ask(200, "/v1/kv/stone", "slate", If_Match="*", Trilith_Causal_Token="1"),
            *ask_twice(200, "/v1/kv/stone", "slate", Idempotency_Key="twice"),
            ask(201, "/v1/kv/%FF1", b"\xff", If_None_Match="*"),
            ask(201, "/v1/kv/%FF2", b"\xff"),
            ask(201, "/v1/kv/list", '["cat"]', Content_Type=js),
            ask(201, "/v1/kv/binary", b"\xff"),
            ask(400, "/v1/kv/stone", "{", Content_Type=js),
            *ask_twice(412, "/v1/kv/stone", "", If_None_Match="*", Idempotency_Key="twice refused"),
            ask(413, "/v1/kv/stone", large),
            ask(414, "/v1/kv/" + long_key, ""),
            ask(415, "/v1/kv/stone", "", Content_Type="none"),
            ask(201, f"/v1/kv/%FF4?lease={lease}", ""),
            ask(200, "/v1/kv/%FF4?keep_expiry=true", ""),
            ask(201, "/v1/kv/brief?ttl=1", ""),
            *timed("/v1/kv/other?", ""),
            *failing("/v1/kv/other", ""),
        ],
        "get /v1/kv/{key}": [
            *read("/v1/kv/stone"),
            ask(410, "/v1/kv/stone?at=1@0123456789abcdef"),
            *revalidation,
        ],
        "head /v1/kv/{key}": [
            *read("/v1/kv/stone"),
            ask(410, "/v1/kv/stone?at=1@0123456789abcdef"),
            *revalidation,
        ],
        "post /v1/kv/{key}": [
            ask(201, "/v1/kv/more?op=append", "x"),
            ask(200, "/v1/kv/more?op=append", "x"),
            ask(200, "/v1/kv/%FF3?op=incr&by=-7"),
            ask(400, "/v1/kv/more"),
            ask(409, "/v1/kv/stone?op=incr"),
            ask(412, "/v1/kv/more?op=incr", If_Match='"1"'),
            ask(413, "/v1/kv/more?op=append", large),
            ask(414, f"/v1/kv/{long_key}?op=incr"),
            ask(415, "/v1/kv/more?op=append", "", Content_Type="none"),
            ask(200, "/v1/kv/list?op=touch&ttl=1000"),
            ask(201, "/v1/kv/lock?op=lock&ttl=1000&holder=0123456789abcdef&wait=1"),
            ask(200, "/v1/kv/lock?op=unlock&holder=0123456789abcdef"),
            ask(200, f"/v1/kv/%FF4?op=touch&lease={lease}"),
            *timed("/v1/kv/more?op=touch&"),
            *failing("/v1/kv/number?op=incr"),
        ],
        "delete /v1/kv/{key}": [
            ask(200, "/v1/kv/%FF3"),
            *ask_twice(200, "/v1/kv/more", Idempotency_Key="twice deleted"),
            ask(400, "/v1/kv/more?op=incr"),
            *ask_twice(404, "/v1/kv/more", Idempotency_Key="twice not there"),
            ask(412, "/v1/kv/stone", If_None_Match="*"),
            ask(414, "/v1/kv/" + long_key),
            ask(415, "/v1/kv/stone", Content_Encoding="gzip"),
            *failing("/v1/kv/stone"),
        ],
        "get /v1/kv": [
            ask(200, "/v1/kv?prefix=s&start=a&end=z&after=a&limit=10&reverse=true"),
            ask(200, "/v1/kv?start=%FF&limit=1&keys_only=true"),
            ask(200, "/v1/kv?count_only=true"),
            ask(200, "/v1/kv?content_types=true&group=1", Trilith_Keep_History="true"),
            ask(200, "/v1/kv?consistency=local"),
            ask(200, "/v1/kv?delimiter=o"),
            ask(200, "/v1/kv?at=1"),
            ask(410, "/v1/kv?at=1@0123456789abcdef"),
            ask(400, "/v1/kv?limit=0"),
            ask(404, "/v1/kv?group=2"),
            ask(414, "/v1/kv?prefix=" + long_key),
            ask(415, "/v1/kv", Content_Encoding="gzip"),
            ask(503, "/v1/kv", at=unformed),
        ],
        "delete /v1/kv": [
            ask(200, "/v1/kv?prefix=none&start=%FE&end=%FF", Idempotency_Key="a range"),
            ask(200, "/v1/kv?prefix=%FF2&atomic=true"),
            ask(200, "/v1/kv?all=true", at=sharded),
            ask(400, "/v1/kv"),
            ask(414, "/v1/kv?prefix=" + long_key),
            ask(415, "/v1/kv?prefix=none", Content_Encoding="gzip"),
            *failing("/v1/kv?prefix=none"),
        ],
        "get /v1/watch": [
            lambda: wait_for(lambda: one.get("brief").status == 404, 20, "a key to expire", one),
            ask(200, "/v1/watch?since=1&previous=true"),
            ask(200, "/v1/watch?key=stone&keys_only=true", Last_Event_ID="1"),
            ask(200, "/v1/watch?prefix=a&start=a&end=b", at=sharded),
            ask(400, "/v1/watch?since=999999"),
            ask(200, "/v1/watch", Trilith_Progress_Interval="5"),
            ask(410, "/v1/watch?since=1@0123456789abcdef"),
            ask(414, "/v1/watch?key=" + long_key),
            ask(503, "/v1/watch", at=unformed),
        ],
        "get /v1/hosts": [
            lambda: one.put(".trilith/hosts/cfg/%7B.hosts%7Dlive-2-0:web1", ""),
            lambda: one.put(".trilith/releases/cfg/", '{"releases":[{"number":1,"digest":"0"}]}'),
            ask(200, "/v1/hosts?prefix=cfg/"),
            ask(200, "/v1/hosts", at=sharded),
            ask(400, "/v1/hosts?at=1"),
            ask(414, "/v1/hosts?prefix=" + long_key),
            ask(503, "/v1/hosts", at=unformed),
        ],
        "post /v1/checkpoints": [
            ask(201, "/v1/checkpoints"),
            ask(400, "/v1/checkpoints?at=1"),
            ask(201, "/v1/checkpoints?indexes=true", at=sharded),
            ask(503, "/v1/checkpoints", at=unformed),
        ],
        **versions(one, unformed, full, slow, secured),
        "post /v1/leases": [
            ask(201, "/v1/leases?ttl=1000", Idempotency_Key="a lease"),
            ask(400, "/v1/leases"),
            ask(415, "/v1/leases?ttl=1", Content_Encoding="gzip"),
            ask(201, "/v1/leases?ttl=1&tag=a", at=sharded),
            *failing("/v1/leases?ttl=1"),
        ],
        "get /v1/leases": [
            ask(200, "/v1/leases?after=1"),
            ask(200, "/v1/leases", at=sharded),
            list_own_lease,
            ask(400, "/v1/leases?after=a"),
            ask(503, "/v1/leases", at=unformed),
        ],
        "get /v1/leases/{lease}": [
            ask(200, f"/v1/leases/{lease}?after=a"),
            ask(200, f"/v1/leases/{lease}?ttl_only=true"),
            ask(404, "/v1/leases/1"),
            ask(414, "/v1/leases/1?after=" + long_key),
            ask(503, "/v1/leases/1", at=unformed),
            *use_lease("/v1/leases/1"),
        ],
        "post /v1/leases/{lease}": [
            ask(200, f"/v1/leases/{lease}", Idempotency_Key="a renewal"),
            ask(404, "/v1/leases/1"),
            *use_lease("/v1/leases/1"),
            *failing("/v1/leases/1"),
        ],
        "post /v1/txn": [
            ask(
                200,
                "/v1/txn",
                {
                    "then": [
                        {"op": "incr", "key": "txn/a", "ttl": 1000},
                        {"op": "incr", "key": "txn/b", "lease": lease},
                    ]
                },
            ),
            *(
                ask(status, "/v1/txn", {"then": [{"op": "incr", "key": "a", "lease": "1"}]}, node)
                for status, node in ((404, one), (400, sharded))
            ),
            ask(
                200,
                "/v1/txn",
                {
                    "if": [
                        {"key": "stone", "exists": True},
                        {"key": "/w==", "key_encoding": "base64", "version": 0},
                        {"key": "none", "revision": 0},
                        {
                            "key": "/zE=",
                            "key_encoding": "base64",
                            "value": "/w==",
                            "encoding": "base64",
                        },
                    ],
                    "then": [
                        {"op": "put", "key": "txn/put", "value": "[]", "content_type": js},
                        {
                            "op": "append",
                            "key": "txn/append",
                            "value": "/w==",
                            "encoding": "base64",
                        },
                        {"op": "incr", "key": "txn/number", "by": 2},
                        {"op": "delete", "key": "nothing"},
                        {"op": "get", "key": "/zE=", "key_encoding": "base64"},
                        {"op": "get", "key": "list"},
                    ],
                    "else": [],
                },
                Trilith_Causal_Token="1",
            ),
            *ask_twice(
                200,
                "/v1/txn",
                {
                    "if": [{"key": "stone", "exists": False}],
                    "else": [{"op": "get", "key": "stone"}],
                },
                Idempotency_Key="twice in one",
                Trilith_Sequence="1",
                Trilith_Nonce="7",
            ),
            ask(400, "/v1/txn", "["),
            ask(409, "/v1/txn", {"then": [{"op": "incr", "key": "stone"}]}),
            *ask_twice(
                200,
                "/v1/txn",
                {"then": [{"op": "incr", "key": key} for key in ("{a}", "{b}", "{c}")]},
                sharded,
                Idempotency_Key="across tablets",
            ),
            ask(413, "/v1/txn", {"then": [{"op": "put", "key": "stone", "value": large}]}),
            ask(415, "/v1/txn", {}, Content_Encoding="gzip"),
            *failing("/v1/txn", {"then": [{"op": "put", "key": "stone", "value": ""}]}),
        ],
        "delete /v1/leases/{lease}": [
            ask(
                200,
                f"/v1/leases/{lease}",
                Idempotency_Key="a revocation",
                Trilith_Sequence="1",
                Trilith_Nonce="7",
            ),
            ask(404, "/v1/leases/1"),
            *use_lease("/v1/leases/1"),
            *failing("/v1/leases/1"),
        ],
        "post /keys/{key}": [
            ask(204, "/keys/animals", {"type": "PUT", "value": ["cat", "dog"]}, Content_Type=js),
            *ask_twice(
                204,
                "/keys/animals",
                {"type": "APPEND", "value": "emu"},
                Content_Type=js,
                Idempotency_Key="twice appended",
                Trilith_Sequence="1",
                Trilith_Nonce="7",
            ),
            ask(400, "/keys/animals", "{}"),
            ask(400, "/keys/animals", "{}", Content_Type=js),
            ask(400, "/keys/animals", {"type": "PUT"}, Content_Type=js),
            ask(
                412,
                "/keys/animals",
                {"type": "PUT", "value": []},
                Content_Type=js,
                If_None_Match="*",
            ),
            ask(413, "/keys/animals", {"type": "PUT", "value": [large]}, Content_Type=js),
            ask(414, "/keys/" + long_key, {"type": "PUT", "value": []}, Content_Type=js),
            *failing("/keys/animals", {"type": "PUT", "value": []}, Content_Type=js),
        ],
        "get /keys/{key}": [*read("/keys/animals"), ask(400, "/keys/stone")],
        **key_value_store(failing, one, unformed, small),
        "get /livez": [
            ask(200, "/livez"),
            ask(200, "/livez?verbose="),
            ask(200, "/livez", at=unformed),
        ],
        "get /readyz": [
            ask(200, "/readyz"),
            ask(200, "/readyz?verbose="),
            ask(503, "/readyz", at=unformed),
            ask(503, "/readyz?verbose=", at=unformed),
            lambda: wait_unconfirmed(isolated),
            ask(503, "/readyz?verbose=", at=isolated),
        ],
        "get /metrics": [ask(200, "/metrics"), ask(200, "/metrics", at=unformed)],
        # As a side effect, the /kvs requests add the node `joining` to the cluster.
        **kvs(failing, joining, unformed, small),
        **maintenance(unformed, full),
        **snapshots(one, sharded, unformed),
        **schedule(sharded, unformed, full),
        **restore(empty, unformed),
        **tokens(secured, isolated),
        "get /v1/overview": [ask(200, "/v1/overview", at=node) for node in cluster.nodes],
        "get /v1/overview/history": [
            *(ask(200, "/v1/overview/history?group=1", at=node) for node in cluster.nodes),
            ask(400, "/v1/overview/history?group=25"),
        ],
        "get /v1/events": [
            ask(200, "/v1/events?since=1&limit=1000", at=sharded),
            ask(400, "/v1/events?limit=0"),
        ],
        "get /v1/tablets": [ask(200, "/v1/tablets", at=node) for node in cluster.nodes],
        "get /v1/cluster": [
            ask(200, "/v1/cluster", at=node) for node in (*cluster.nodes, isolated)
        ],
        "get /v1/status": [ask(200, "/v1/status", at=node) for node in (*cluster.nodes, secured)]
        + [lambda: status_without_secret_file(isolated), lambda: status_with_grants(secured)],
        "get /admin/status": [ask(200, "/admin/status", at=node) for node in cluster.nodes],
        "get /v1/log": [
            ask(200, "/v1/log"),
            ask(200, "/v1/log?group=0&from=1&limit=1000"),
            ask(400, "/v1/log?limit=0"),
            ask(404, "/v1/log?group=9"),
            lambda: compact(small),
            ask(410, "/v1/log?from=1", at=small),
            ask(200, "/v1/log", at=empty),
            lambda: write_as_etcd(one),
            ask(200, "/v1/log"),
            ask(503, "/v1/log", at=unformed),
        ],
        "get /v1/log/raw": [
            ask(200, "/v1/log/raw?group=0&from=1&limit=1000"),
            ask(400, "/v1/log/raw?from=0"),
            ask(404, "/v1/log/raw?group=9"),
            ask(404, "/v1/log/raw?group=4294967295", at=sharded),
            ask(410, "/v1/log/raw?from=1", at=small),
            ask(503, "/v1/log/raw", at=unformed),
        ],
        "get /v1/log/verify": [
            ask(200, "/v1/log/verify?group=1"),
            ask(400, "/v1/log/verify?group=x"),
            ask(404, "/v1/log/verify?group=9"),
            ask(503, "/v1/log/verify", at=unformed),
        ],
        "post /v1/cluster/reshard": [
            ask(200, "/v1/cluster/reshard?wait=1&timeout=60", {"shards": 1}),
            ask(400, "/v1/cluster/reshard", {"shards": 0}),
            ask(200, "/v1/cluster/reshard?dry_run=1", {"shards": 1}),
            ask(409, "/v1/cluster/reshard", {"shards": 2}),
            ask(503, "/v1/cluster/reshard", {"shards": 1}, unformed),
        ],
        **{
            f"{method} /v1/cluster/drains/{{address}}": [
                ask(200, f"/v1/cluster/drains/{small.address}?dry_run=1&wait=1", at=small),
                ask(202, f"/v1/cluster/drains/{small.address}", at=small),
                ask(400, "/v1/cluster/drains/nowhere"),
                ask(404, "/v1/cluster/drains/nowhere:1"),
                ask(414, f"/v1/cluster/drains/{long_key}"),
                ask(503, f"/v1/cluster/drains/{one.address}", at=unformed),
            ]
            for method in ("put", "delete")
        },
        "post /v1/cluster/pause-replacement": [
            ask(400, "/v1/cluster/pause-replacement", {"seconds": 2592001}),
            ask(200, "/v1/cluster/pause-replacement", {"seconds": 60}, secured),
            ask(503, "/v1/cluster/pause-replacement", {"seconds": 60}, unformed),
        ],
        "post /v1/cluster/leader": [
            ask(200, "/v1/cluster/leader?dry_run=1", {"group": 0, "address": joining.address}),
            ask(400, "/v1/cluster/leader", []),
            ask(404, "/v1/cluster/leader", {"group": 9}),
            ask(409, "/v1/cluster/leader", {"address": unformed.address}),
            ask(503, "/v1/cluster/leader", {}, unformed),
        ],
        **key_value_store_view(one, joining, unformed, small),
        **faults(one, unformed, small),
        "put /v1/cluster/members/{address}": [
            ask(200, f"/v1/cluster/members/{one.address}"),
            ask(400, "/v1/cluster/members/nowhere"),
            ask(409, "/v1/cluster/members/nowhere:1"),
            ask(414, f"/v1/cluster/members/{long_key}"),
            ask(503, f"/v1/cluster/members/{one.address}", at=unformed),
        ],
        "delete /v1/cluster/members/{address}": [
            ask(200, f"/v1/cluster/members/{joining.address}?dry_run=1"),
            ask(400, "/v1/cluster/members/nowhere"),
            ask(404, "/v1/cluster/members/nowhere:1"),
            ask(409, f"/v1/cluster/members/{small.address}", at=small),
            ask(414, f"/v1/cluster/members/{long_key}"),
            ask(503, f"/v1/cluster/members/{one.address}", at=unformed),
            ask(202, f"/v1/cluster/members/{joining.address}"),
        ],
        "post /v1/cluster/members": [
            ask(200, "/v1/cluster/members", {"address": one.address}),
            ask(200, "/v1/cluster/members?dry_run=1", {"address": unformed.address}),
            ask(400, "/v1/cluster/members", {}),
            ask(409, "/v1/cluster/members", {"address": small.address}),
            ask(503, "/v1/cluster/members", {"address": one.address}, unformed),
            # The node `unformed` joins a cluster last, because the other tests need a node without
            # a cluster.
            ask(202, "/v1/cluster/members", {"address": unformed.address}),
        ],
    }


def versions(one, unformed, full, slow, secured):
    """Returns the requests for lasting versions, which use the keys that begin with the byte FD."""
    rules, indexes, prefix = "/v1/version-rules", "/v1/versions", "prefix=%FD"
    key, long_key = indexes + "/%FDa", "k" * 4097
    revisions = []

    def write_versions():
        assert one.put("%FDold", "").status == 201
        for node in (one, secured):
            assert node.request("PUT", f"{rules}?{prefix}&count=5").status == 200
            wait_for(lambda n=node: b"ready" in n.request("GET", rules).body, 20, "the rule", node)
        for node in (secured, one):
            node.put("%FDa?ttl=1000", "1")
            revisions.append(node.put("%FDa", "2").json()["revision"])
            node.put("%FDa", "2")
        names = (base64.b64encode(b"\xfd%d" % i).decode() for i in range(8))
        puts = [{"op": "put", "key": name, "key_encoding": "base64", "value": ""} for name in names]
        assert secured.request("POST", "/v1/txn", json.dumps({"then": puts})).status == 200

    def wanted(revision):
        name = base64.b64encode(b"\xfdtyped").decode()
        return {"items": [{"key": name, "key_encoding": "base64", "revision": revision}]}

    def failing(path, is_write=True):
        return [
            ask(400, path + ("&" if "?" in path else "?") + "unknown=1"),
            ask(414, path.replace("%FD", long_key)),
            ask(503, path, at=unformed),
            *([ask(504, path, at=slow)] if is_write else []),
        ]

    return {
        "put /v1/version-rules": [
            write_versions,
            ask(200, f"{rules}?{prefix}&count=5&deleted_for=60", Trilith_All_Keys="true"),
            ask(409, f"{rules}?{prefix}a&count=5"),
            ask(507, f"{rules}?{prefix}&count=5", at=full),
            *failing(f"{rules}?{prefix}&count=5"),
        ],
        "get /v1/version-rules": [
            ask(200, f"{rules}?{prefix}"),
            *failing(f"{rules}?{prefix}", is_write=False),
        ],
        "post /v1/version-rules": [ask(200, f"{rules}?{prefix}"), *failing(f"{rules}?{prefix}")],
        "post /v1/versions": [
            lambda: ask(
                200,
                indexes,
                wanted(one.put("%FDtyped", "{}", {"Content-Type": "application/json"}).revision),
            ),
            ask(400, indexes, {}),
            ask(413, indexes, {"items": ["x" * VALUE_BYTES_MAX]}),
            ask(503, indexes, wanted(1), unformed),
        ],
        "delete /v1/versions/{key}": [ask(200, key, at=secured), *failing(key)],
        "delete /v1/versions": [ask(200, f"{indexes}?{prefix}"), *failing(f"{indexes}?{prefix}")],
        "get /v1/versions": [
            ask(200, f"{indexes}?{prefix}&start=a&end=%FF&after=a&limit=1"),
            *(ask(200, f"{indexes}?{prefix}", at=node) for node in (one, secured)),
            *failing(f"{indexes}?{prefix}", is_write=False),
        ],
        "get /v1/versions/{key}": [
            ask(200, key),
            lambda: ask(200, f"{key}?revision={revisions[-1]}"),
            ask(404, key + "bsent"),
            ask(410, key + "?revision=1"),
            *failing(key, is_write=False),
        ],
    }


def no_504(requests):
    """Returns the test requests with an expected status of 504 changed to 503, because /kvs and
    /key-value-store never send 504."""
    return [
        request._replace(status="503") if request.status == "504" else request
        for request in requests
    ]


def key_value_store(failing, one, unformed, small):
    path, shard = "/key-value-store/granite", "/key-value-store-shard/"
    long_key, large = "/key-value-store/" + "k" * 51, '{"value":"%s"}' % ("x" * 3 * VALUE_BYTES_MAX)
    binary = "/key-value-store/binary"  # a key with a binary value, written through /v1

    return {
        "put /key-value-store/{key}": [
            ask(201, path, {"value": {"hard": True}}),
            ask(201, path, {"value": []}, small),
            ask(200, path, {"value": 1, "causal-metadata": "1"}, If_Match="*"),
            *ask_twice(
                200, path, {"value": 1, "causal-metadata": None}, Idempotency_Key="twice stored"
            ),
            ask(400, path, {}),
            ask(412, path, {"value": 1}, If_None_Match="*"),
            ask(413, path, large),
            *no_504(failing(path, {"value": 1})),
        ],
        "get /key-value-store/{key}": [
            ask(200, path),
            ask(200, path, at=small),
            ask(400, long_key),
            ask(404, path + "s"),
            ask(409, binary),
            ask(413, path, large),
            ask(503, path, at=unformed),
        ],
        "delete /key-value-store/{key}": [
            ask(412, path, If_None_Match="*"),
            *ask_twice(200, path, Idempotency_Key="twice deleted there"),
            ask(400, long_key),
            *ask_twice(404, path, Idempotency_Key="twice not there either"),
            ask(413, path, large),
            *no_504(failing(path)),
        ],
        "get /key-value-store-shard/shard-ids": [
            *(ask(200, shard + "shard-ids", at=node) for node in (one, small)),
            ask(503, shard + "shard-ids", at=unformed),
        ],
        "get /key-value-store-shard/node-shard-id": [
            *(ask(200, shard + "node-shard-id", at=node) for node in (one, small)),
            ask(503, shard + "node-shard-id", at=unformed),
        ],
        "get /key-value-store-shard/shard-id-members/{id}": [
            ask(503, shard + "shard-id-members/1", at=unformed),
            ask(200, shard + "shard-id-members/1"),
            ask(200, shard + "shard-id-members/1", at=small),
            ask(404, shard + "shard-id-members/2"),
        ],
        "get /key-value-store-shard/shard-id-key-count/{id}": [
            ask(200, shard + "shard-id-key-count/1"),
            ask(404, shard + "shard-id-key-count/2"),
        ],
        "put /key-value-store-shard/add-member/{id}": [
            ask(400, shard + "add-member/1", "{"),
            ask(401, shard + "add-member/2", {"socket-address": "a:1"}),
            ask(404, shard + "add-member/1", {}),
            ask(404, shard + "add-member/1", {"socket-address": one.address}),
            ask(413, shard + "add-member/1", large),
        ],
        "put /key-value-store-shard/reshard": [
            ask(200, shard + "reshard", {"shard-count": 1}),
            ask(400, shard + "reshard", {"shard-count": 2}),
            ask(400, shard + "reshard", {}),
            ask(413, shard + "reshard", large),
            ask(503, shard + "reshard", {"shard-count": 1}, unformed),
        ],
    }


def key_value_store_view(one, joining, unformed, small):
    """Returns the requests for /key-value-store-view. They remove the member `joining` and add it
    again with an empty directory."""
    path = "/key-value-store-view"

    def change(node):
        return {"socket-address": node.address}

    return {
        "get /key-value-store-view": [ask(200, path), ask(503, path, at=unformed)],
        "delete /key-value-store-view": [
            ask(400, path, "{"),
            ask(404, path, {}),
            ask(409, path, change(small), small),
            ask(413, path, "x" * 3 * VALUE_BYTES_MAX),
            ask(503, path, change(one), unformed),
            ask(200, path, change(joining)),
            lambda: restart_empty(joining),
        ],
        "put /key-value-store-view": [
            ask(400, path, "{"),
            ask(404, path, change(one)),
            ask(409, path, change(small)),
            ask(413, path, "x" * 3 * VALUE_BYTES_MAX),
            ask(503, path, change(one), unformed),
            ask(201, path, {"SA": joining.address}),
        ],
    }


def kvs(failing, joining, unformed, small):
    written, key = "key=granite&value=hard", "/kvs?key=granite"
    change = "/kvs/view_update"
    return {
        "put /kvs": [
            ask(201, "/kvs", written),
            *ask_twice(200, "/kvs", written + "&causal_payload=", Idempotency_Key="twice in /kvs"),
            ask(400, "/kvs", "key=granite"),
            ask(412, "/kvs", written, If_None_Match="*"),
            *no_504(failing("/kvs", written)),
        ],
        "get /kvs": [
            ask(200, key),
            ask(200, key + "&causal_payload=1.0"),
            ask(400, "/kvs"),
            ask(404, key + "s"),
            ask(409, "/kvs?key=binary"),
            ask(503, key, at=unformed),
        ],
        "delete /kvs": [
            ask(412, key, If_None_Match="*"),
            *ask_twice(200, key, Idempotency_Key="twice deleted in /kvs"),
            ask(400, "/kvs"),
            *ask_twice(404, key, Idempotency_Key="twice not in /kvs"),
            *no_504(failing(key)),
        ],
        "get /kvs/get_partition_id": [
            ask(200, "/kvs/get_partition_id"),
            ask(503, "/kvs/get_partition_id", at=unformed),
        ],
        "get /kvs/get_all_partition_ids": [
            ask(200, "/kvs/get_all_partition_ids"),
            ask(503, "/kvs/get_all_partition_ids", at=unformed),
        ],
        "get /kvs/get_partition_members": [
            ask(200, "/kvs/get_partition_members?partition_id=0"),
            ask(400, "/kvs/get_partition_members"),
            ask(404, "/kvs/get_partition_members?partition_id=1"),
            ask(503, "/kvs/get_partition_members", at=unformed),
        ],
        "get /kvs/get_number_of_keys": [
            ask(200, "/kvs/get_number_of_keys"),
            ask(503, "/kvs/get_number_of_keys", at=unformed),
        ],
        "put /kvs/view_update": [
            ask(400, change, "type=add"),
            ask(404, change, "type=remove&ip_port=" + unformed.address),
            ask(409, change, "type=add&ip_port=" + small.address),
            ask(503, change, "type=add&ip_port=" + joining.address, unformed),
            ask(200, change, "type=add&ip_port=" + joining.address),
        ],
    }


def write_as_etcd(node):
    """Writes log entries with all the fields that only etcd's API uses. The keys are in base64."""
    txn = {
        "compare": [
            {"key": "YQ==", "target": "LEASE", "lease": 7},
            {"key": "YQ==", "target": "CREATE", "result": "LESS"},
            {"key": "/g==", "range_end": "/w==", "target": "VERSION"},
        ],
        "success": [{"request_put": {"key": "YQ==", "ignore_value": True, "ignore_lease": True}}],
        "failure": [{"request_delete_range": {"key": "/g==", "range_end": "/w=="}}],
    }
    for path, body in (
        ("txn", txn),
        ("txn", {"success": [{"request_txn": txn}]}),
        ("compaction", {"revision": 1}),
    ):
        response = node.request("POST", "/v3/kv/" + path, body=json.dumps(body))
        assert response.status == 200


def maintenance(unformed, full):
    upgrade, scrub, defrag = "/v1/cluster/upgrade", "/v1/scrub", "/v1/defrag"
    read_only = "/v1/cluster/read-only"
    return {
        f"post {upgrade}": [
            ask(200, upgrade),
            ask(400, upgrade, []),
            ask(503, upgrade, at=unformed),
        ],
        f"post {read_only}": [
            ask(200, read_only, {"read_only": True, "message": "moving"}),
            ask(200, read_only, {"read_only": False}),
            ask(400, read_only, {}),
            ask(503, read_only, {"read_only": False}, unformed),
        ],
        f"post {scrub}": [ask(202, scrub), ask(400, scrub, []), ask(503, scrub, at=unformed)],
        f"post {defrag}": [
            ask(202, defrag, {"group": 1}),
            ask(400, defrag, {}),
            ask(404, defrag, {"group": 0}),
            ask(503, defrag, {"group": 1}, unformed),
            ask(507, defrag, {"group": 1}, full),
        ],
    }


def snapshots(one, sharded, unformed):
    """Returns the test requests for /v1/snapshots. They create two snapshots, a node's maximum, and
    read the second."""
    path, unknown, held = "/v1/snapshots", "/v1/snapshots/" + 16 * "0", []

    def create():
        response = send(one, "post", ask(201, path, {"group": 1}))
        held.append(f"{path}/{response.json()['id']}")

    def create_for_checkpoint():
        response = send(sharded, "post", ask(201, path, {"group": 1, "checkpoint": 16 * "7"}))
        return ask(200, f"{path}/{response.json()['id']}", at=sharded)

    return {
        "post /v1/snapshots": [
            ask(201, path, {"group": 0}),
            create,
            ask(429, path, {"group": 1}),
            ask(400, path, {}),
            ask(404, path, {"group": 9}),
            ask(503, path, {"group": 1}, unformed),
        ],
        "get /v1/snapshots/{id}/{number}": [
            lambda: ask(200, held[0] + "/0"),
            ask(400, unknown + "/0?limit=1"),
            ask(404, unknown + "/0"),
        ],
        "get /v1/snapshots/{id}": [
            lambda: ask(200, held[0]),
            ask(400, unknown + "?limit=1"),
            ask(404, unknown),
        ],
        "post /v1/snapshots/{id}": [
            create_for_checkpoint,
            ask(400, unknown + "?limit=1"),
            ask(404, unknown),
        ],
        "delete /v1/snapshots/{id}": [
            lambda: ask(200, held[0]),
            ask(400, unknown + "?limit=1"),
            ask(404, unknown),
        ],
    }


def restore(empty, unformed):
    """Returns the requests for /v1/restore, which restore one row into the empty cluster
    `empty`."""
    begin, end = "/v1/restore/begin", "/v1/restore/end"
    rows, seal = "/v1/restore/rows?group=1", "/v1/restore/seal?group=1"
    backup, wrong_sums = {"backup": 64 * "0"}, {"rows": 2, "digest": 32 * "0", "revision": 42}
    # These bytes are the row from the example of snapshot_chunk in src/wire/FORMAT.md.
    header = bytes.fromhex(
        "02006d000000726b 01000a000300000000401e18240a0600 01020304050607080200000000000000"
        "2a000000000000000300000000000000 0000000000000000ee541c118a8a5442"
        "00000000000000000000000000000000 00000000000000007aeba6cfb4dbadc7"
    )
    item = header + b"text/plaincat"

    # The URL and body of a request that restores an access token without permissions.
    token, token_row = "/v1/restore/token?name=shop", bytes([1, 0, 0, *range(32)])

    def failing(path, body=None):
        return [ask(503, path, body, unformed), *on_full_disk(ask(507, path, body, empty))]

    def right_seal():
        group = empty.request("GET", "/v1/status").json()["groups"][1]
        return ask(200, seal, {"rows": 1, "digest": group["rows_digest"], "revision": 42}, empty)

    return {
        "post /v1/restore/begin": [
            ask(400, begin, {}),
            ask(409, begin, backup),
            ask(409, begin, {"dry_run": True}),
            ask(200, begin, {"dry_run": True}, empty),
            *failing(begin, backup),
            ask(200, begin, backup, empty),
            ask(200, begin, {"dry_run": True}, empty),
        ],
        "post /v1/restore/rows": [
            ask(400, rows, item[:-1]),
            ask(409, rows, item),
            *failing(rows, item),
            ask(200, rows, item, empty),
        ],
        "post /v1/restore/seal": [
            ask(400, seal, {}),
            ask(409, seal, wrong_sums, empty),
            *failing(seal, wrong_sums),
            right_seal,
        ],
        "post /v1/restore/token": [
            ask(400, token, token_row[:-1]),
            ask(409, token, token_row),
            *failing(token, token_row),
            ask(200, token, token_row, empty),
            ask(200, "/v1/restore/token?role=r", b"\1" + bytes(9), empty),
            ask(200, "/v1/restore/token?blocked=b", at=empty),
        ],
        "post /v1/restore/end": [
            ask(400, end, []),
            ask(409, end),
            *failing(end),
            ask(200, end, at=empty),
        ],
    }


def schedule(sharded, unformed, full):
    def requests(action, body, *refused):
        path = f"/v1/schedule/{action}"
        return {
            f"post {path}": [
                ask(200, path, body, sharded),
                *(ask(412, path, each, sharded) for each in refused),
                ask(400, path, {**body, "other": 1}),
                ask(503, path, body, unformed),
                ask(507, path, body, full),
            ]
        }

    forget, retired = "/v1/schedule/forget", {"name": "retired", "archive": True}
    claim = json.dumps({**retired, "holder": "a"})
    assert sharded.request("POST", "/v1/schedule/claim", claim).status == 200
    return {
        **requests("claim", {"holder": "a", "ttl": 3600, "interval": 60}, {"holder": "b"}),
        **requests(
            "record", {"destination": "/backups", "bytes": 1, "duration": 0, "interval": 60}
        ),
        **requests("archived", {"name": "far", "time_ms": 1}),
        **requests("release", {"holder": "a"}),
        f"post {forget}": [
            ask(200, forget, retired, sharded),
            ask(404, forget, retired, sharded),
            ask(400, forget, {"other": 1}),
            ask(503, forget, retired, unformed),
        ],
    }


def on_full_disk(request):
    def set_full(is_full):
        body = json.dumps({"on": is_full})
        assert request.node.request("POST", "/v1/faults/full-disk", body).status == 200

    return [lambda: set_full(True), request, lambda: set_full(False)]


def tokens(secured, isolated):
    path, blocked = "/v1/tokens", "/v1/blocked-names"
    shop = {
        "name": "shop",
        "read": ["prices/"],
        "write": ["shop/"],
        "admin": False,
        "backup": True,
        "certificate": False,
    }
    rights = {"read": [""], "write": ["shop/"], "admin": True, "backup": True}
    return {
        "post /v1/tokens": [
            ask(201, path, shop, secured),
            ask(201, path, {"name": "billing", "certificate": True, "expires_in": 3600}, secured),
            ask(
                201,
                path,
                {"name": "any", "any_certificate": True},
                secured,
                Trilith_All_Keys="true",
            ),
            ask(400, path, {"name": "root"}, secured),
            ask(409, path, shop, secured),
            ask(503, path, shop, isolated),
            *on_full_disk(ask(507, path, {"name": "late"}, secured)),
        ],
        "post /v1/tokens/{name}/rotate": [
            ask(200, path + "/shop/rotate", {"overlap": 3600, "expires_in": 7200}, secured),
            ask(400, path + "/shop/rotate", {}, secured),
            ask(404, path + "/absent/rotate", {"overlap": 0}, secured),
            ask(409, path + "/billing/rotate", {"overlap": 0}, secured),
            ask(503, path + "/shop/rotate", {"overlap": 0}, isolated),
            *on_full_disk(ask(507, path + "/shop/rotate", {"overlap": 0}, secured)),
        ],
        **{
            f"{method} /v1/tokens/{{name}}/rights": [
                ask(200, path + "/shop/rights", rights, secured, Trilith_All_Keys="true"),
                ask(400, path + "/root/rights", {}, secured),
                ask(404, path + "/absent/rights?wait=1&timeout=5", {}, secured),
                ask(503, path + "/shop/rights", {}, isolated),
                *on_full_disk(ask(507, path + "/shop/rights", {}, secured)),
            ]
            for method in ("post", "put")
        },
        "put /v1/blocked-names/{name}": [
            ask(200, blocked + "/old", at=secured),
            ask(400, blocked + "/%22", at=secured),
            ask(409, blocked + "/billing", at=secured),
            ask(503, blocked + "/old", at=isolated),
            *on_full_disk(ask(507, blocked + "/late", at=secured)),
        ],
        "get /v1/tokens": [
            lambda: secured.request("POST", "/v3/auth/role/add", '{"name":"role"}'),
            lambda: secured.request("POST", "/v3/auth/user/add", '{"name":"u","password":"p"}'),
            lambda: secured.request("POST", "/v3/auth/user/grant", '{"user":"u","role":"role"}'),
            ask(200, path + "?uses=1", at=secured),
            ask(400, path + "?limit=1", at=secured),
            ask(403, path),
        ],
        "delete /v1/blocked-names/{name}": [
            ask(200, blocked + "/old", at=secured),
            ask(400, blocked + "/%22", at=secured),
            ask(404, blocked + "/old", at=secured),
            ask(409, blocked + "/billing", at=secured),
            ask(503, blocked + "/old", at=isolated),
        ],
        "delete /v1/tokens": [
            ask(200, path + "?expired=1", at=secured),
            ask(400, path, at=secured),
            ask(503, path + "?expired=1", at=isolated),
        ],
        "delete /v1/tokens/{name}": [
            ask(200, path + "/shop", at=secured),
            ask(400, path + "/root", at=secured),
            ask(404, path + "/shop", at=secured),
            ask(503, path + "/shop", at=isolated),
        ],
    }


def faults(one, unformed, small):
    """Returns the test requests for /v1/faults. `one` is a node without --enable-fault-injection,
    and `unformed` is a node that waits for two absent peers."""
    there = unformed.view.split(",")[1]

    def fault(name, argument, right, wrong):
        path = "/v1/faults/" + name
        return [
            *(ask(200, path, {argument: value}, unformed) for value in right),
            ask(200, f"{path}?node={unformed.address}", {argument: right[-1]}, unformed),
            ask(404, path + "?node=nowhere:1", {argument: right[0]}, unformed),
            ask(400, path, {argument: wrong}, unformed),
            ask(403, path, {argument: right[0]}, one),
        ]

    def link(name):
        path = "/v1/faults/" + name
        return [
            *fault(name, "to", [there], None),
            ask(404, path, {"to": 1}, unformed),
            ask(409, path, {"to": there.split(":")[1]}, unformed),
        ]

    return {
        "post /v1/faults/fail-link": link("fail-link"),
        "post /v1/faults/fix-link": link("fix-link"),
        "post /v1/faults/pause": fault("pause", "ms", [0], -1),
        "post /v1/faults/slow-disk": fault("slow-disk", "ms", [1, 0], 5001),
        "post /v1/faults/full-disk": fault("full-disk", "on", [True, False], "on"),
        "post /v1/faults/fix-all": [
            ask(200, "/v1/faults/fix-all", at=unformed),
            ask(400, "/v1/faults/fix-all", {}, unformed),
            ask(404, "/v1/faults/fix-all?node=nowhere:1", at=unformed),
            ask(403, "/v1/faults/fix-all", at=one),
        ],
        # A successful fail-process request kills the node, so test_faults.py tests that case.
        "post /v1/faults/fail-process": [
            ask(400, "/v1/faults/fail-process", {}, unformed),
            ask(404, "/v1/faults/fail-process?node=nowhere:1", at=unformed),
            ask(403, "/v1/faults/fail-process", at=one),
        ],
        "get /v1/debug/{name}": [
            *(
                ask(200, "/v1/debug/" + name, at=small)
                for names in c_table("admin/faults.c", "views")
                for name in names[:2]
            ),
            ask(400, "/v1/debug/bc?limit=0", at=small),
            ask(403, "/v1/debug/bc", at=one),
            ask(404, "/v1/debug/nothing", at=small),
            ask(410, "/v1/debug/bc?from=1", at=small),
            ask(414, "/v1/debug/kv?prefix=" + "k" * 4097, at=small),
            ask(415, "/v1/debug/kv", at=small, Content_Encoding="gzip"),
            ask(503, "/v1/debug/bc", at=unformed),
        ],
    }


# ---- reading the routing tables from the server's source code ----


def c_table(file, name):
    """Parses an array of struct literals from a C file in src/http, and returns each row as a list
    of unquoted strings."""
    with open(os.path.join(ROOT, "src", "http", file)) as source:
        text = source.read()
    rows = re.search(rf"\b{name}\[\] = {{\n(.*?)\n}};", text, re.DOTALL)[1]
    return [
        [word.strip().strip('"') for word in row.split(",")]
        for row in re.findall(r"{([^{}]+)}", rows)
    ]


# The C tables that route the paths below a prefix, as (file, table, prefix).
NAMES_BELOW = (
    ("admin/faults.c", "faults", "/v1/faults/"),
    ("compat/key_value_store_shard.c", "resources", "/key-value-store-shard/"),
    ("compat/kvs.c", "partition_requests", "/kvs/"),
)


def routes():
    """Yields the path of each route in the server's source code, and whether the path is a
    prefix."""
    names = {}
    for folder in ("admin", "kv", "status"):
        with open(os.path.join(ROOT, "src", "http", folder, f"{folder}.h")) as header:
            names.update(re.findall(r'#define (\w+_PREFIX) "(.*)"', header.read()))
    for path, is_prefix, *_ in c_table("router/router.c", "routes"):
        yield names.get(path, path), is_prefix == "true"
    for file, table, prefix in NAMES_BELOW:
        for name, *_ in c_table(file, table):
            yield prefix + name, name.endswith("/")


# ---- parsing the OpenAPI file ----


def load_yaml(file):
    """Parses YAML, and rejects duplicate keys in a mapping instead of silently dropping a value."""

    class Loader(yaml.SafeLoader):
        def construct_mapping(self, node, deep=False):
            mapping = super().construct_mapping(node, deep)
            assert len(mapping) == len(node.value), f"a key occurs twice {node.start_mark}"
            return mapping

    return yaml.load(file, Loader)


def children(node):
    if isinstance(node, dict):
        return list(node.items())
    return list(enumerate(node)) if isinstance(node, list) else []


def put_references(node, document):
    """Replaces each $ref in the document with the object that it refers to, without copying the
    object."""
    for key, child in children(node):
        if isinstance(child, dict) and "$ref" in child:
            target = document
            for step in child["$ref"].split("/")[1:]:
                target = target[step.replace("~1", "/").replace("~0", "~")]
            node[key] = target
        else:
            put_references(child, document)


def make_strict(node, done):
    """Converts OpenAPI schemas to JSON Schema, and makes them reject fields that they do not
    list."""
    if id(node) in done:
        return
    done.add(id(node))
    if isinstance(node, dict) and isinstance(node.get("type"), str):
        if node["type"] == "object" and "properties" in node:
            node.setdefault("additionalProperties", False)
        if node.get("nullable") is True:
            node["type"] = [node["type"], "null"]
    for _, child in children(node):
        make_strict(child, done)


def is_valid(schema, value):
    return jsonschema.Draft4Validator(schema).is_valid(value)


class Description:
    """The parsed OpenAPI file, with a record of which of its fields, headers and parameters the
    test has seen."""

    def __init__(self, path):
        with open(path) as file:
            self.document = load_yaml(file)
        with open(OPENAPI_SCHEMA) as file:
            errors = list(
                jsonschema.Draft4Validator(yaml.safe_load(file)).iter_errors(self.document)
            )
        self.problems = [self.describe(error) for error in errors]
        # The OpenAPI fields, headers and parameters that the test must cover: full names by (parent
        # id, name).
        self.parts = {}
        self.seen = set()
        self.operations = {}
        if errors:
            return
        put_references(self.document, self.document)
        make_strict(self.document, set())
        self.schema_names = {
            id(schema): name for name, schema in self.document["components"]["schemas"].items()
        }
        for path, item in self.document["paths"].items():
            for method in METHODS:
                if method in item:
                    self.add_operation(method, path, item)

    @staticmethod
    def describe(error):
        error = jsonschema.exceptions.best_match([error])
        return f"no valid OpenAPI: {'/'.join(map(str, error.absolute_path))}: {error.message[:300]}"

    def add_operation(self, method, path, item):
        operation, name = item[method], f"{method} {path}"
        if operation.get("operationId") in (
            None,
            *(other.get("operationId") for other in self.operations.values()),
        ):
            self.problems.append(f"{name}: the operationId is missing or not unique")
        self.operations[name] = operation
        operation["parameters"] = item.get("parameters", []) + operation.get("parameters", [])
        named = {p["name"] for p in operation["parameters"] if p["in"] == "path"}
        if named != set(re.findall(r"{(\w+)}", path)):
            self.problems.append(f"{name}: the parameters of its path are {named}")
        for parameter in operation["parameters"]:
            if parameter["in"] != "path":
                self.parts[id(parameter), ""] = f"{name}: parameter {parameter['name']}"
        for status, response in operation["responses"].items():
            for header in response.get("headers", {}):
                self.parts[id(response), header.lower()] = f"{name} {status}: header {header}"
            for content in response.get("content", {}).values():
                self.add_fields(content["schema"], f"{name} {status}")

    def add_fields(self, schema, name):
        name = self.schema_names.get(id(schema), name)
        for field, child in schema.get("properties", {}).items():
            self.parts[id(schema), field] = f"{name}.{field}"
            self.add_fields(child, f"{name}.{field}")
        for child in (
            *schema.get("oneOf", ()),
            schema.get("items"),
            schema.get("additionalProperties"),
        ):
            if isinstance(child, dict):
                self.add_fields(child, name)

    def see_fields(self, schema, value):
        for child in schema.get("oneOf", ()):
            if is_valid(child, value):
                self.see_fields(child, value)
        if isinstance(value, dict):
            for field, inner in value.items():
                self.seen.add((id(schema), field))
                child = schema.get("properties", {}).get(field, schema.get("additionalProperties"))
                if isinstance(child, dict):
                    self.see_fields(child, inner)
        for inner in value if isinstance(value, list) else ():
            self.see_fields(schema.get("items", {}), inner)

    # The following methods yield the differences between the OpenAPI file and a successful request
    # or a response.

    def check_request(self, operation, request):
        query = urllib.parse.parse_qs(
            urllib.parse.urlsplit(request.path).query, keep_blank_values=True
        )
        given = {("query", name): values[0] for name, values in query.items()}
        given.update(
            {
                ("header", name.lower()): value
                for name, value in request.headers.items()
                if name not in ("Content-Type", "Content-Encoding")
            }
        )
        for parameter in operation["parameters"]:
            text = given.pop((parameter["in"], parameter["name"].lower()), None)
            if text is None:
                if parameter.get("required") and parameter["in"] != "path":
                    yield f"the parameter {parameter['name']} is said to be required"
                continue
            self.seen.add((id(parameter), ""))
            schema = parameter["schema"]
            value = json.loads(text) if schema["type"] in ("integer", "boolean") else text
            if not is_valid(schema, value):
                yield f"its parameter {parameter['name']} does not match the file"
        for _, name in given:
            yield f"the file has no parameter {name}"
        for media_type, content in operation.get("requestBody", {"content": {}})["content"].items():
            parse = {
                "application/json": json.loads,
                FORM: lambda body: dict(urllib.parse.parse_qsl(body, True)),
            }
            if media_type in parse and not is_valid(
                content["schema"], parse[media_type](request.body)
            ):
                yield "its body does not match the file"

    def check_response(self, described, response):
        headers = {name.lower(): header for name, header in described.get("headers", {}).items()}
        is_hidden = response.status in (401, 403, 421) and "Trilith-Node" not in response.headers
        required = COMMON_HEADERS - POSITION_HEADERS if is_hidden else set(COMMON_HEADERS)
        required |= {name for name, header in headers.items() if header.get("required")}
        for name in required - {name.lower() for name in response.headers}:
            yield f"the response has no header {name}"
        for name, value in response.headers.items():
            name = name.lower()
            header = headers.get(name)
            if header is None:
                if name not in COMMON_HEADERS | OPTIONAL_HEADERS | HTTP_HEADERS:
                    yield f"the file has no header {name}"
                continue
            self.seen.add((id(described), name))
            if not is_valid(
                header["schema"], int(value) if header["schema"]["type"] == "integer" else value
            ):
                yield f"the header {name} is {value}"
        contents = described.get("content", {})
        if not contents:
            if response.body:
                yield f"the file has no body, the response has {response.body[:200]}"
            return
        media_type = response.headers.get_content_type()
        # A stored value is returned with the content type that it was written with.
        is_value = described is self.document["components"]["responses"]["Value"]
        content = contents.get("application/octet-stream" if is_value else media_type)
        if content is None:
            yield f"the file has no {media_type}"
            return
        is_json = media_type == "application/json" and media_type in contents
        if media_type == "application/x-ndjson":
            values = map(json.loads, response.body.splitlines())
        else:
            values = [
                json.loads(response.body) if is_json else response.body.decode(errors="replace")
            ]
        for value in values:
            for error in jsonschema.Draft4Validator(content["schema"]).iter_errors(value):
                yield f"/{'/'.join(map(str, error.absolute_path))}: {error.message[:300]}"
            self.see_fields(content["schema"], value)


# ---- comparing the OpenAPI file with running nodes ----


def read_watch(node, request):
    """Opens a watch, and returns its output up to the revision that was current when the watch
    began."""
    connection = node.connection(30)
    connection.request("GET", request.path, headers=request.headers)
    with connection.getresponse() as response:
        lines = [response.readline()]
        while response.status == 200:
            revision = json.loads(lines[-1])["position"].split("@")[0].split(".")[0]
            if int(revision) >= int(response.headers["Trilith-Revision"]):
                break
            lines.append(response.readline())
        return Response(response.status, response.headers, b"".join(lines))


def send(node, method, request):
    """Sends a request and returns the response. Retries after an unexpected 503, because a busy
    machine may cause an election."""
    deadline = time.monotonic() + 20
    while True:
        if request.path.startswith("/v1/watch") and request.status == "200":
            response = read_watch(node, request)
        else:
            response = node.request(
                method.upper(), request.path, request.body, request.headers, repeats=False
            )
        if response.status != 503 or request.status == "503" or time.monotonic() > deadline:
            return response
        time.sleep(0.1)


def try_operation(description, name, request, node):
    """Sends a request, checks the exchange against the OpenAPI file, and returns the HTTP
    status."""
    method, template = name.split()
    path = urllib.parse.urlsplit(request.path).path
    assert re.fullmatch(re.sub(r"{\w+}", ".+", template), path), (name, request)
    response = send(node, method, request)
    status = str(response.status)
    operation = description.operations[name]
    found = []
    if status != request.status:
        found.append(f"{status} in place of {request.status}: {response.body[:200]}")
    elif status not in operation["responses"]:
        found.append("the file has no such status")
    else:
        if status < "300":
            found += description.check_request(operation, request)
        found += description.check_response(operation["responses"][status], response)
    shown = (
        f"{name} {request.status} ({request.path[:60]} {str(request.body)[:60]} {request.headers})"
    )
    description.problems += [f"{shown}: {text}" for text in found]
    return status


def first_request(requests):
    return next(request for request in requests if not callable(request))


def as_client(node, tls):
    """Returns a copy of the node object that sends its requests without a token."""
    client = copy.copy(node)
    client.cluster = types.SimpleNamespace(tls=tls, headers={})
    return client


def add_denials(description, table, open_node, secured):
    """Adds requests that the nodes must deny. An operation that is documented as public must
    instead work without a token."""
    anonymous, plain = as_client(secured, secured.cluster.tls), as_client(secured, None)
    for name, requests in table.items():
        method, template = name.split()
        path = "/readyz?verbose=" if template == "/readyz" else first_request(requests).path
        is_free = description.operations.get(name, {}).get("security") == []
        if is_free and anonymous.request(method.upper(), path).status >= 400:
            description.problems.append(
                f"{name}: it needs a token, but the file says that it does not"
            )
        denials = [] if is_free else [ask(401, path, at=anonymous)]
        if template != "/livez":
            denials.append(ask(403, path, at=plain))
        if not is_free and not template.startswith(
            ("/readyz", "/metrics", "/v1/tokens", "/v1/blocked-names")
        ):
            page = {"Host": "hostile.example", "Origin": "http://hostile.example"}
            denials.append(ask(421, path, at=open_node, **page))
        table[name] = [*requests, *denials]


def check_operations(description, table, node):
    """Sends all requests, and reports the documented operations and statuses that no request has
    covered."""
    tried = set()
    for name, requests in table.items():
        if name not in description.operations:
            description.problems.append(f"{name}: the file lacks it")
            continue
        for request in requests:
            if callable(request):
                request = request()
            if isinstance(request, Request):
                tried.add((name, try_operation(description, name, request, request.node or node)))
    documented = {
        (name, status)
        for name, operation in description.operations.items()
        for status in operation["responses"]
    }
    excused = {
        (name, status) for status, _, names in STATUSES_NOT_TRIED for name in names.split(", ")
    }
    for name, status in sorted(documented - tried - excused):
        description.problems.append(
            f"{name} {status}: no request gets it, and STATUSES_NOT_TRIED has no reason"
        )
    for name, status in sorted(excused - documented | excused & tried):
        description.problems.append(
            f"{name} {status}: STATUSES_NOT_TRIED has it, but the file lacks it or a request got it"
        )


def check_methods(description, table, node):
    """Checks that each path is documented with the methods that the server allows. HEAD is
    documented once for all paths."""
    paths = {name.split()[1]: first_request(requests).path for name, requests in table.items()}
    for template, path in paths.items():
        methods = {
            name.split()[0] for name in description.operations if name.split()[1] == template
        }
        response = node.request("PATCH", path)
        allowed = set((response.headers["Allow"] or "").lower().split(", "))
        if response.status != 405 or not methods <= allowed or not allowed - methods <= {"head"}:
            description.problems.append(
                f"{template}: the file has {methods}, the server {response.status} {allowed}"
            )


def check_parts(description):
    """Checks that each field, header and parameter in the OpenAPI file has occurred in a request or
    response."""
    used = set()
    for key, name in description.parts.items():
        reasons = {pattern for pattern in FIELDS_NOT_SEEN if fnmatch.fnmatchcase(name, pattern)}
        used |= reasons
        if key not in description.seen and not reasons:
            description.problems.append(f"{name}: the file has it, no response or request did")
    for pattern in set(FIELDS_NOT_SEEN) - used:
        description.problems.append(f"FIELDS_NOT_SEEN has {pattern}, the file lacks it")


# ---- setting up the nodes ----


class OwnNode(Node):
    """A node that forms a single-node cluster unless `view` lists other members."""

    view = None

    def start(self, options=(), env=None, view=None):
        return super().start(options, env, view or self.view or self.address)


class Nodes(Cluster):
    """Nine nodes in the states needed to cause every response in the OpenAPI file. The last two
    form a sharded cluster."""

    def make_nodes(self, count):
        *ports, absent = free_ports(count + 1)
        nodes = [OwnNode(self, port) for port in ports]
        _, joining, unformed, small, full, slow, empty, *sharded = nodes
        for node in sharded:
            node.view = ",".join(n.address for n in sharded)
            node.env = {"TRILITH_REPLICAS": "1"}
        for node in (joining, unformed):
            # List two peers that do not exist, so that the node cannot form a cluster.
            node.view = f"{node.address},127.0.0.2:{absent},127.0.0.3:{absent}"
        joining.allow_exit(EXIT_DIR)  # The test adds and removes this node.
        small.env = {
            "TRILITH_IDEMPOTENCY_RECORDS": "1",
            "TRILITH_LOG_RETAIN": "0",
            "TRILITH_LIST_FORMAT": "string",
        }
        slow.env = {"TRILITH_REQUEST_TIMEOUT": "200ms"}
        # Requests to a node without a cluster wait for the whole request timeout, so keep that
        # timeout short.
        unformed.env = {"TRILITH_REQUEST_TIMEOUT": "100ms"}
        for node in (unformed, small, full, slow, empty):
            node.env["TRILITH_ENABLE_FAULT_INJECTION"] = "yes"
        return nodes

    def start_nodes(self):
        one, joining, unformed, small, full, slow, empty, *sharded = self.nodes
        for node in self.nodes:
            node.start()
        self.wait_ready([one, small, full, slow, empty, *sharded])
        wait_serving(joining)
        wait_serving(unformed)
        assert full.request("POST", "/v1/faults/full-disk", '{"on":true}').status == 200
        assert slow.request("POST", "/v1/faults/slow-disk", '{"ms":5000}').status == 200


def wait_serving(node):
    """Waits until the node responds to /livez, which does not require a cluster."""

    def is_serving():
        try:
            return node.request("GET", "/livez").status == 200
        except OSError:
            return False

    wait_for(is_serving, 20, f"{node.address} to respond", node)


def isolate(cluster):
    """Stops all nodes and restarts only the first, which then has no quorum to confirm that its
    access tokens are current."""
    for node in cluster.nodes:
        node.kill()
    return cluster.nodes[0].start(["--request-timeout", "200ms"])


def status_with_grants(node):
    created = node.request("POST", "/v1/tokens", json.dumps({"name": "reader", "read": ["shop/"]}))
    reader = as_client(node, node.cluster.tls)
    reader.cluster.headers["Authorization"] = f"Bearer {created.json()['token']}"
    return ask(200, "/v1/status", at=reader)


def status_without_secret_file(node):
    """Deletes the cluster's secret file, waits until the node reports a failed reload, and returns
    a request for its status."""
    os.remove(node.cluster.keys.secret_file)
    wait_for(
        lambda: node.request("GET", "/v1/status").json()["security"]["reload_failed"],
        20,
        "a failed reload",
        node,
    )
    return ask(200, "/v1/status", at=node)


def wait_unconfirmed(node):
    wait_for(
        lambda: "tokens_unconfirmed" in node.log_text(),
        20,
        "the node to use the tokens that it has",
        node,
    )


def restart_empty(node):
    node.kill()
    node.empty()
    node.start()
    wait_serving(node)


def compact(node):
    """Makes a node compact its Raft log: a clean restart flushes the applied entries, and new
    writes trigger their deletion."""
    node.kill(signal.SIGTERM)
    node.start()
    node.cluster.wait_ready([node])
    wait_for(
        lambda: node.put("filler", "x" * VALUE_BYTES_MAX).status in (200, 201)
        and node.request("GET", "/v1/log?limit=1").json()["first"] > 1,
        20,
        "the log's begin to be deleted",
        node,
    )


# ---- the tests ----


@pytest.fixture(scope="module")
def description():
    return Description(os.path.join(ROOT, "docs", "api_description.yml"))


def check_no_problems(description):
    if description.problems:
        pytest.fail("\n".join(dict.fromkeys(description.problems)))


def test_the_file_is_valid_openapi(description):
    check_no_problems(description)


def test_the_file_has_every_route_of_the_server(description):
    paths = list(description.document["paths"])
    missing = [
        route
        for route, is_prefix in routes()
        if route not in ETCD_ROUTES
        and not any(path.startswith(route) if is_prefix else path == route for path in paths)
    ]
    assert missing == []


def test_the_file_describes_the_responses_and_nothing_else(description, new_cluster):
    check_no_problems(description)
    pair = new_cluster(2, secured=True)
    options = ["--enable-fault-injection", "--shards", "1", "--audit-reads", "audited/"]
    [secured] = new_cluster(1, options, secured=True).nodes

    with Nodes(9, ["--max-value-size", str(VALUE_BYTES_MAX)], start=False) as cluster:
        cluster.start_nodes()
        table = operations(cluster, secured, isolate(pair))
        add_denials(description, table, cluster.nodes[0], secured)
        check_methods(description, table, secured)
        check_operations(description, table, cluster.nodes[0])

    check_parts(description)
    check_no_problems(description)
    print(
        f"api_description: {len(description.operations)} operations, "
        f"{len(description.parts)} fields, headers and parameters"
    )
