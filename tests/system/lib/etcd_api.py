"""What the tests of etcd's API share: a client of gRPC and a client of the JSON gateway, with the
same interface.

A message is a dict with the names of etcd.proto. Its values are int, bool, bytes, str (also for
enums), dict and list. The encodings are written here, so that a test can break them and needs no
generated code.
"""

import base64
import json
import os
import re
import time
import urllib.parse

from lib.cluster import ROOT
from lib.http2 import DATA, END_STREAM, FRAME_BYTES, REFUSED_STREAM, Client, fields_of, frame, u32
from lib.secured import MIB, PATIENCE, TIMEOUT

# The status codes of gRPC.
INVALID, DEADLINE, NOT_FOUND, DENIED, EXHAUSTED, PRECONDITION = 3, 4, 5, 7, 8, 9
OUT_OF_RANGE, UNIMPLEMENTED, UNAVAILABLE, UNAUTHENTICATED = 11, 12, 14, 16
NOT_EXECUTED = ("etcdserver: no leader", "there is no connection available")
NOT_CAUGHT_UP = "this node has not caught up with its cluster; `trilith status` shows its state"

# For each etcd call: its gRPC path, its gateway path, and its request and response types.
CALLS = {
    "range": ("/etcdserverpb.KV/Range", "kv/range", "RangeRequest", "RangeResponse"),
    "put": ("/etcdserverpb.KV/Put", "kv/put", "PutRequest", "PutResponse"),
    "delete": ("/etcdserverpb.KV/DeleteRange", "kv/deleterange", "DeleteRequest", "DeleteResponse"),
    "txn": ("/etcdserverpb.KV/Txn", "kv/txn", "TxnRequest", "TxnResponse"),
    "compact": ("/etcdserverpb.KV/Compact", "kv/compaction", "CompactRequest", "HeaderResponse"),
    "watch": ("/etcdserverpb.Watch/Watch", "watch", "WatchRequest", "WatchResponse"),
    "grant": ("/etcdserverpb.Lease/LeaseGrant", "lease/grant", "GrantRequest", "LeaseResponse"),
    "keepalive": (
        "/etcdserverpb.Lease/LeaseKeepAlive",
        "lease/keepalive",
        "LeaseId",
        "LeaseResponse",
    ),
    "revoke": ("/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", "LeaseId", "HeaderResponse"),
    "timetolive": (
        "/etcdserverpb.Lease/LeaseTimeToLive",
        "lease/timetolive",
        "TimeToLiveRequest",
        "TimeToLiveResponse",
    ),
    "leases": ("/etcdserverpb.Lease/LeaseLeases", "lease/leases", "Empty", "LeasesResponse"),
    "members": (
        "/etcdserverpb.Cluster/MemberList",
        "cluster/member/list",
        "Empty",
        "MembersResponse",
    ),
    "status": ("/etcdserverpb.Maintenance/Status", "maintenance/status", "Empty", "StatusResponse"),
    "authenticate": (
        "/etcdserverpb.Auth/Authenticate",
        "auth/authenticate",
        "AuthenticateRequest",
        "AuthenticateResponse",
    ),
    "lock": ("/v3lockpb.Lock/Lock", "lock/lock", "LockRequest", "LockResponse"),
    "unlock": ("/v3lockpb.Lock/Unlock", "lock/unlock", "UnlockRequest", "HeaderResponse"),
    "campaign": (
        "/v3electionpb.Election/Campaign",
        "election/campaign",
        "CampaignRequest",
        "CampaignResponse",
    ),
    "proclaim": (
        "/v3electionpb.Election/Proclaim",
        "election/proclaim",
        "ProclaimRequest",
        "HeaderResponse",
    ),
    "leader": (
        "/v3electionpb.Election/Leader",
        "election/leader",
        "LeaderRequest",
        "LeaderResponse",
    ),
    "observe": (
        "/v3electionpb.Election/Observe",
        "election/observe",
        "LeaderRequest",
        "LeaderResponse",
    ),
    "resign": (
        "/v3electionpb.Election/Resign",
        "election/resign",
        "ResignRequest",
        "HeaderResponse",
    ),
}
AUTH_CALLS = {
    path.replace("/", "_"): (f"/etcdserverpb.Auth/{method}", f"auth/{path}", request, response)
    for method, path, request, response in (
        ("AuthEnable", "enable", "Empty", "HeaderResponse"),
        ("AuthDisable", "disable", "Empty", "HeaderResponse"),
        ("UserAdd", "user/add", "UserAddRequest", "HeaderResponse"),
        ("UserGet", "user/get", "NameRequest", "RolesResponse"),
        ("UserList", "user/list", "Empty", "UsersResponse"),
        ("UserDelete", "user/delete", "NameRequest", "HeaderResponse"),
        ("UserChangePassword", "user/changepw", "PasswordRequest", "HeaderResponse"),
        ("UserGrantRole", "user/grant", "GrantRoleRequest", "HeaderResponse"),
        ("UserRevokeRole", "user/revoke", "RevokeRoleRequest", "HeaderResponse"),
        ("RoleAdd", "role/add", "NameRequest", "HeaderResponse"),
        ("RoleGet", "role/get", "RoleRequest", "RoleResponse"),
        ("RoleList", "role/list", "Empty", "RolesResponse"),
        ("RoleDelete", "role/delete", "RoleRequest", "HeaderResponse"),
        ("RoleGrantPermission", "role/grant", "GrantPermissionRequest", "HeaderResponse"),
        ("RoleRevokePermission", "role/revoke", "RevokePermissionRequest", "HeaderResponse"),
    )
}
CALLS |= AUTH_CALLS
# The gateway lacks RangeStream, and its client here lacks Snapshot.
GRPC_CALLS = CALLS | {
    "range_stream": ("/etcdserverpb.KV/RangeStream", None, "RangeRequest", "RangeStreamResponse"),
    "snapshot": ("/etcdserverpb.Maintenance/Snapshot", None, "Empty", "SnapshotResponse"),
}
STREAMS = ("watch", "keepalive")


def read_schema():
    """Parses etcd.proto. Returns the names of each enum's values, and the type, number and
    repetition of each message's fields."""
    with open(os.path.join(ROOT, "src/encoding/etcd.proto")) as file:
        text = file.read()
    enums = {
        name: re.findall(r"(\w+) = \d+", body)
        for name, body in re.findall(r"enum (\w+) \{(.*)\}", text)
    }
    messages = {}
    for part in re.sub(r"enum .*|//.*", "", text).split("message ")[1:]:
        messages[part.split()[0]] = {
            name: (kind, int(number), bool(repeated))
            for repeated, kind, name, number in re.findall(
                r"(repeated )?(\w+) (\w+) = (\d+);", part
            )
        }
    return enums, messages


ENUMS, MESSAGES = read_schema()


def prefix(key):
    """Returns the fields `key` and `range_end` that select all keys with this prefix."""
    return {"key": key, "range_end": key[:-1] + bytes([key[-1] + 1])}


# ---- encoding and decoding protobuf ----


def varint(number):
    number, data = number % 2**64, bytearray()
    while number >= 0x80:
        data.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(data) + bytes([number])


def delimited(number, data):
    return varint(number << 3 | 2) + varint(len(data)) + data


def encode(kind, message):
    parts = []
    for name, values in message.items():
        field_kind, number, is_repeated = MESSAGES[kind][name]
        for value in values if is_repeated else [values]:
            if field_kind in ENUMS and isinstance(value, str):
                value = ENUMS[field_kind].index(value)
            elif isinstance(value, (dict, str)):
                value = encode(field_kind, value) if isinstance(value, dict) else value.encode()
            parts.append(
                delimited(number, value)
                if isinstance(value, bytes)
                else varint(number << 3) + varint(value)
            )
    return b"".join(parts)


def read_varint(data, at):
    number = shift = 0
    while True:
        number, shift, at = number | (data[at] & 0x7F) << shift, shift + 7, at + 1
        if data[at - 1] < 0x80:
            return number, at


def decode(kind, data):
    """Decodes a protobuf message into a dict, ordered by field number. Raises KeyError for a field
    that etcd.proto lacks."""
    fields = {
        number: (name, field_kind, is_repeated)
        for name, (field_kind, number, is_repeated) in MESSAGES[kind].items()
    }
    message, at = {}, 0
    while at < len(data):
        tag, at = read_varint(data, at)
        value, at = read_varint(data, at)
        name, field_kind, is_repeated = fields[tag >> 3]
        if tag & 7 == 2:
            value, at = data[at : at + value], at + value
            assert at <= len(data)
            if field_kind != "bytes":
                value = value.decode() if field_kind == "string" else decode(field_kind, value)
        elif field_kind in ENUMS:
            value = ENUMS[field_kind][value]
        elif field_kind == "bool":
            value = bool(value)
        elif field_kind == "int64" and value >= 2**63:
            value -= 2**64
        if is_repeated:
            message.setdefault(name, []).append(value)
        else:
            message[name] = value
    return {name: message[name] for name in MESSAGES[kind] if name in message}


def framed(data):
    return b"\0" + u32(len(data)) + data


def message_of(name, request):
    """Encodes a request as a length-prefixed gRPC message."""
    return framed(encode(GRPC_CALLS[name][2], request))


# ---- encoding and decoding the gateway's JSON ----


def to_json(request):
    return json.dumps(request, default=lambda data: base64.b64encode(data).decode()).encode()


def from_json(kind, value):
    """Converts a gateway's JSON value to a message, keeping the order of the fields and those with
    default values."""
    if isinstance(value, list):
        return [from_json(kind, element) for element in value]
    if kind in MESSAGES:
        return {name: from_json(MESSAGES[kind][name][0], member) for name, member in value.items()}
    assert isinstance(value, bool if kind == "bool" else str), (kind, value)
    if kind == "bytes":
        return base64.b64decode(value, validate=True)
    return int(value) if kind.endswith("int64") else value


# ---- the gRPC and gateway clients ----


def error_of(code, text):
    return {"code": code, "error": text}


class Calls:
    """The base class of the etcd clients. Calls and reads from streams return a response, or a dict
    with `code` and `error`."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def call(self, name, /, **request):
        """Makes an etcd call and returns the response, retrying while an election keeps the call
        from being executed."""
        end = time.monotonic() + PATIENCE
        while True:
            response = self.call_once(name, request)
            is_passing = response.get("error") in (*NOT_EXECUTED, NOT_CAUGHT_UP)
            if not is_passing or time.monotonic() >= end:
                return response
            time.sleep(0.05)

    def must(self, name, /, **request):
        response = self.call(name, **request)
        assert "code" not in response, name
        return response

    def watch(self, **request):
        """Opens a watch, waits until the server confirms it, and returns the stream."""
        stream = self.open("watch", {"create_request": request})
        stream.created = stream.read()
        assert stream.created.get("created") and "canceled" not in stream.created, stream.created
        return stream


class GrpcStream:
    def __init__(self, client, name, number):
        self.client, self.name, self.number = client, name, number
        self.response = client.responses[number]

    def send(self, request):
        self.client.send_data(self.number, message_of(self.name, request))

    def has_message(self):
        body = self.response.body
        return len(body) >= 5 and len(body) >= 5 + int.from_bytes(body[1:5], "big")

    def read(self):
        """Returns the stream's next message, or its gRPC status after the last message."""
        response = self.response
        self.client.read_until(lambda: self.has_message() or response.has_ended)
        if not self.has_message():
            if response.reset == REFUSED_STREAM:
                return error_of(UNAVAILABLE, "the stream was refused")
            assert not response.body and "grpc-status" in response.headers, response
            return error_of(
                int(response.headers["grpc-status"]),
                urllib.parse.unquote(response.headers.get("grpc-message", "")),
            )
        end = 5 + int.from_bytes(response.body[1:5], "big")
        data = bytes(response.body[5:end])
        del response.body[:end]
        return decode(GRPC_CALLS[self.name][3], data)

    def result(self):
        """Returns the response of a unary gRPC call, or its error."""
        first = self.read()
        if "code" in first:
            return first
        status = self.read()
        return first if status["code"] == 0 else status


class Grpc(Calls, Client):
    def __init__(self, node, token=None, tls=None, **options):
        super().__init__(node, tls or node.cluster.tls, **options)
        self.metadata = [("token", token)] if token else []

    def close(self):
        self.sock.close()

    def fields(self, name):
        return fields_of(
            "POST",
            GRPC_CALLS[name][0],
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            *self.metadata,
        )

    def send_data(self, number, data):
        self.prepare_data(data)
        return self.send(
            b"".join(
                frame(DATA, 0, number, data[at : at + FRAME_BYTES])
                for at in range(0, len(data), FRAME_BYTES)
            )
        )

    def start(self, name, data, is_complete=True):
        """Starts a gRPC call with arbitrary bytes as its body, and returns the stream. A large body
        is sent in steps to respect flow control."""
        step = 16 * FRAME_BYTES
        stream = GrpcStream(
            self,
            name,
            self.begin(self.fields(name), data[:step], is_complete and len(data) <= step),
        )
        if len(data) > step:
            for at in range(step, len(data), step):
                self.sync()
                if stream.response.has_ended:
                    return stream
                self.send_data(stream.number, data[at : at + step])
            if is_complete:
                self.send(frame(DATA, END_STREAM, stream.number))
        return stream

    def open(self, name, *requests):
        return self.start(
            name, b"".join(message_of(name, request) for request in requests), is_complete=False
        )

    def call_once(self, name, request):
        return self.start(name, message_of(name, request)).result()


class GatewayStream:
    def __init__(self, connection, name):
        self.connection, self.name, self.response = connection, name, connection.getresponse()

    def read(self):
        line = self.response.readline()
        if not line:
            return error_of(0, "")
        document = json.loads(line)
        if "result" in document:
            return from_json(CALLS[self.name][3], document["result"])
        error = document["error"]
        return (
            error_of(document["code"], error)
            if "code" in document
            else error_of(error["grpc_code"], error["message"])
        )


class Gateway(Calls):
    def __init__(self, node, token=None):
        self.node, self.connections, self.status = node, [node.connection(TIMEOUT)], None
        self.headers = {"Authorization": token} if token else {}

    def close(self):
        for connection in self.connections:
            connection.close()

    def error_in(self, document):
        assert list(document) == ["error", "message", "code"], document
        assert document["error"] == document["message"], document
        return error_of(document["code"], document["error"])

    def post(self, name, body):
        """Posts arbitrary bytes to the gateway and returns the response. Stores the HTTP status in
        `status`."""
        connection = self.connections[0]
        connection.request("POST", f"/v3/{CALLS[name][1]}", body, self.headers)
        return self.receive(name, connection)

    def receive(self, name, connection):
        response = connection.getresponse()
        self.status, document = response.status, json.load(response)
        if self.status != 200:
            return self.error_in(document)
        if name in STREAMS and "error" in document:
            return error_of(document["error"]["grpc_code"], document["error"]["message"])
        return from_json(CALLS[name][3], document["result"] if name in STREAMS else document)

    def open(self, name, *requests):
        return self.open_body(name, b"\n".join(map(to_json, requests)))

    def open_body(self, name, body):
        return GatewayStream(self.send(name, body), name)

    def send(self, name, body):
        """Sends a request on a new connection, and returns the connection without reading the
        response."""
        self.connections.append(self.node.connection(TIMEOUT))
        self.connections[-1].request("POST", f"/v3/{CALLS[name][1]}", body, self.headers)
        return self.connections[-1]

    def call_once(self, name, request):
        return self.post(name, to_json(request))


def expect_error(response, code, text=""):
    assert response.get("code") == code and text in response["error"], str(response)[:500]


class EtcdGateway(Gateway):
    """A client for the gateway of a real etcd. It converts the errors of Debian 13's etcd to the
    format of Debian 12's, which Trilith follows."""

    def error_in(self, document):
        if "error" in document:
            return super().error_in(document)
        if (document["code"], self.status) == (PRECONDITION, 400):
            self.status = 412
        return error_of(document["code"], document["message"])


def add_user(admin, name, password="", writes=None):
    """Creates a user, and with `writes` a role of the same name that may write this prefix."""
    admin.must("user_add", name=name, password=password)
    if writes:
        admin.must("role_add", name=name)
        admin.must("role_grant", name=name, perm={"permType": "READWRITE", **prefix(writes)})
        admin.must("user_grant", user=name, role=name)


def log_in(node, name, password):
    """Returns the ticket of a user."""
    with Grpc(node) as client:
        return client.must("authenticate", name=name, password=password)["token"]


def put_all(client, keys, value=b""):
    keys, step = list(keys), min(128, MIB // (len(value) + 1))
    for at in range(0, len(keys), step):
        client.must(
            "txn",
            success=[{"request_put": {"key": key, "value": value}} for key in keys[at : at + step]],
        )


def resume_watches(client, count, watched, start_revision, key):
    """Opens `count` watches of an unchanged range on 20 streams, and at once puts one of its keys.
    Checks that this put is the first event of each watch."""
    requests = [{"create_request": {**watched, "start_revision": start_revision}}] * (count // 20)
    streams = [client.open("watch", *requests) for _ in range(20)]
    revision = client.must("put", key=key)["header"]["revision"]
    for stream in streams:
        served = set()
        while len(served) < len(requests):
            response = stream.read()
            assert "code" not in response and "canceled" not in response, response
            if "created" not in response:
                assert [event["kv"]["mod_revision"] for event in response["events"]] == [revision]
                served.add(response.get("watch_id", 0))


def nested_txn(depth, *ops):
    """Returns a transaction with `depth` levels, whose innermost level executes the operations."""
    return {"success": list(ops) if depth == 1 else [{"request_txn": nested_txn(depth - 1, *ops)}]}


def nested_protobuf(depth):
    """Returns the protobuf encoding of transactions that are nested `depth` levels deep."""
    heads, size = [], 0
    for number in (4, 2) * depth:
        heads.append(varint(number << 3 | 2) + varint(size))
        size += len(heads[-1])
    return b"".join(reversed(heads))
