"""A client of etcd's API on Python's gRPC library, with the interface of the clients in
etcd_api.py.

The library has its own HTTP/2 and its default limits, such as 4 MiB for a message.
"""

import os
import queue

from lib.etcd_api import GRPC_CALLS, Calls, decode, encode, error_of
from lib.secured import TIMEOUT, read

# For each etcd call: its gRPC path, and its request and response types.
METHODS = {
    **{
        name: (path, request, response) for name, (path, _, request, response) in GRPC_CALLS.items()
    },
    "defragment": ("/etcdserverpb.Maintenance/Defragment", "Empty", "HeaderResponse"),
    "health": ("/grpc.health.v1.Health/Check", "HealthRequest", "HealthResponse"),
    "health_watch": ("/grpc.health.v1.Health/Watch", "HealthRequest", "HealthResponse"),
}


def load_grpc():
    """Imports the library on first use, because it is slow to load and starts threads."""
    # Its handlers for fork() would otherwise run in the children of all later tests.
    os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
    import grpc

    return grpc


class GrpcioStream:
    def __init__(self, client, path, request_kind, response_kind):
        self.requests = queue.SimpleQueue()
        self.request_kind, self.response_kind = request_kind, response_kind
        self.responses = client.channel.stream_stream(path)(
            iter(self.requests.get, None), TIMEOUT, client.metadata
        )

    def send(self, request):
        self.requests.put(encode(self.request_kind, request))

    def half_close(self):
        self.requests.put(None)

    def read(self):
        """Returns the stream's next message, or its gRPC status after the last message."""
        try:
            return decode(self.response_kind, next(self.responses))
        except StopIteration:
            return error_of(0, "")
        except load_grpc().RpcError as error:
            return error_of(error.code().value[0], error.details())


class Grpcio(Calls):
    waits = False  # whether a call waits for a connection, instead of failing

    def __init__(self, node, token=None, is_plain=False, certificate=None):
        grpc = load_grpc()
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        self.metadata, self.streams = [("token", token)] if token else [], []
        if node.cluster.tls and not is_plain:
            files = [node.cluster.keys.ca_file]
            files += [certificate.key_file, certificate.file] if certificate else []
            credentials = grpc.ssl_channel_credentials(*(read(file).encode() for file in files))
            self.channel = grpc.secure_channel(node.address, credentials, options)
        else:
            self.channel = grpc.insecure_channel(node.address, options)

    def close(self):
        for stream in self.streams:
            stream.half_close()
        self.channel.close()

    def open_path(self, path, request_kind="Empty", response_kind="Empty"):
        self.streams.append(GrpcioStream(self, path, request_kind, response_kind))
        return self.streams[-1]

    def open(self, name, *requests):
        stream = self.open_path(*METHODS[name])
        for request in requests:
            stream.send(request)
        return stream

    def call_once(self, name, request):
        path, request_kind, response_kind = METHODS[name]
        call, data = self.channel.unary_unary(path), encode(request_kind, request)
        try:
            return decode(
                response_kind, call(data, TIMEOUT, self.metadata, wait_for_ready=self.waits)
            )
        except load_grpc().RpcError as error:
            return error_of(error.code().value[0], error.details())
