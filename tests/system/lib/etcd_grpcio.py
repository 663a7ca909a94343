"""A client of etcd's API on Python's gRPC library, with the interface of the clients in etcd_api.py.

The library has its own HTTP/2 and its default limits, such as 4 MiB for a message.
"""

import queue

import grpc

from lib.etcd_api import CALLS, Calls, decode, encode, error_of
from lib.secured import TIMEOUT

# For each etcd call: its gRPC path, and its request and response types.
METHODS = {
    **{name: (path, request, response) for name, (path, _, request, response) in CALLS.items()},
    "defragment": ("/etcdserverpb.Maintenance/Defragment", "Empty", "HeaderResponse"),
    "health": ("/grpc.health.v1.Health/Check", "HealthRequest", "HealthResponse"),
    "health_watch": ("/grpc.health.v1.Health/Watch", "HealthRequest", "HealthResponse"),
}


class GrpcioStream:
    def __init__(self, client, path, request_kind, response_kind):
        self.requests, self.request_kind, self.response_kind = (
            queue.SimpleQueue(),
            request_kind,
            response_kind,
        )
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
        except grpc.RpcError as error:
            return error_of(error.code().value[0], error.details())


class Grpcio(Calls):
    def __init__(self, node, token=None, is_plain=False):
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        self.metadata, self.streams = [("token", token)] if token else [], []
        if node.cluster.tls and not is_plain:
            with open(node.cluster.keys.ca_file, "rb") as file:
                self.channel = grpc.secure_channel(
                    node.address, grpc.ssl_channel_credentials(file.read()), options
                )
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
        try:
            return decode(
                response_kind,
                self.channel.unary_unary(path)(
                    encode(request_kind, request), TIMEOUT, self.metadata
                ),
            )
        except grpc.RpcError as error:
            return error_of(error.code().value[0], error.details())
