"""An HTTP/2 client that works with single frames, and checks of the memory that a node holds for
its clients."""

import collections
import os
import ssl
import struct

from lib.cluster import Cluster, is_sanitized, wait_for
from lib.needs import optional_module
from lib.secured import MIB, connect, stop

hpack = optional_module("hpack")

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS = range(5)
PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = range(6, 10)
END_STREAM, ACK, END_HEADERS = 1, 1, 4
NO_ERROR, PROTOCOL_ERROR, REFUSED_STREAM, CANCEL, ENHANCE_YOUR_CALM = 0, 1, 7, 8, 11
MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_HEADER_LIST_SIZE = 3, 4, 6
FRAME_BYTES = 16384
FIRST_WINDOW = 65535  # the flow-control window before SETTINGS or WINDOW_UPDATE change it
LARGEST = 2**31 - 1  # the largest flow-control window and the largest stream id in HTTP/2
CLIENT_MEMORY = 32 * MIB
MALLOC_KEEPS = 32 * MIB  # an allowance for freed memory that malloc() does not return to the system
HELD = "trilith_http_held_bytes"
# An allowance for the /metrics response itself, when a test checks how much memory a node holds for
# its clients.
METRICS_BYTES = 128 * 1024
VALUE = os.urandom(MIB)


def frame(kind, flags=0, stream=0, payload=b""):
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def u32(number):
    return struct.pack(">I", number)


def fields_of(method, path, *more):
    return [
        (":method", method),
        (":scheme", "http"),
        (":path", path),
        (":authority", "localhost"),
        *more,
    ]


class Response:
    def __init__(self):
        self.headers, self.body, self.frames = {}, bytearray(), []
        self.has_ended, self.reset = False, None

    @property
    def status(self):
        return int(self.headers.get(":status", 0))

    def __repr__(self):
        return f"<{self.headers} {bytes(self.body[:200])} reset {self.reset}>"


class Client:
    """An HTTP/2 connection. `window` is the flow-control window of each stream; the connection's
    window is the maximum."""

    def __init__(self, node, tls=None, window=LARGEST, preface=PREFACE, source="127.0.0.1"):
        self.sock = connect(node, tls, source=source)
        self.encoder, self.decoder = hpack.Encoder(), hpack.Decoder()
        self.responses, self.ended = collections.defaultdict(Response), []
        self.settings, self.goaways, self.pings_count, self.is_closed = {}, [], 0, False
        self.input, self.next_id, self.data_bytes = bytearray(), 1, 0
        self.send(
            preface
            + frame(SETTINGS, payload=struct.pack(">HI", INITIAL_WINDOW_SIZE, window))
            + frame(WINDOW_UPDATE, payload=u32(LARGEST - FIRST_WINDOW))
        )

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sock.close()

    def send(self, data):
        """Sends bytes to the node. Returns False if the node has closed the connection."""
        try:
            self.sock.sendall(data)
        except (BrokenPipeError, ConnectionResetError):
            return False
        return True

    def prepare_data(self, data):
        """Must precede the sending of a body. The node's larger windows apply only after its
        SETTINGS are acknowledged, so this waits for them if the first window is too small."""
        self.data_bytes += len(data)
        self.read_until(lambda: self.data_bytes <= FIRST_WINDOW or self.settings or self.is_closed)

    def head(self, fields, flags=END_STREAM):
        """Returns the id of a new stream, and the frames that open it."""
        stream, self.next_id = self.next_id, self.next_id + 2
        block = self.encoder.encode(fields, huffman=False)
        parts = [block[at : at + FRAME_BYTES] for at in range(0, max(len(block), 1), FRAME_BYTES)]
        return stream, b"".join(
            frame(
                CONTINUATION if i else HEADERS,
                (0 if i else flags) | END_HEADERS * (i == len(parts) - 1),
                stream,
                part,
            )
            for i, part in enumerate(parts)
        )

    def begin(self, fields, body=None, is_complete=True):
        """Starts a request and returns its stream id. The body must fit into the node's
        flow-control window."""
        stream, data = self.head(fields, END_STREAM if body is None and is_complete else 0)
        if body is not None:
            self.prepare_data(body)
            data += b"".join(
                frame(
                    DATA,
                    END_STREAM * (is_complete and at + FRAME_BYTES >= len(body)),
                    stream,
                    body[at : at + FRAME_BYTES],
                )
                for at in range(0, max(len(body), 1), FRAME_BYTES)
            )
        self.send(data)
        return stream

    def on_frame(self, kind, flags, stream, payload):
        response = self.responses[stream]
        response.frames.append(kind)
        if kind == HEADERS:
            response.headers = dict(self.decoder.decode(payload))
        elif kind == DATA:
            response.body += payload
        elif kind == RST_STREAM:
            (response.reset,) = struct.unpack(">I", payload)
        elif kind == GOAWAY:
            self.goaways.append(struct.unpack(">II", payload[:8]))
        elif kind == PING and flags & ACK:
            self.pings_count += 1
        elif kind == PING:
            self.send(frame(PING, ACK, 0, payload))
        elif kind == SETTINGS and not flags & ACK:
            self.settings.update(struct.iter_unpack(">HI", payload))
            self.send(frame(SETTINGS, ACK))
        if not response.has_ended and (
            kind == RST_STREAM or kind in (HEADERS, DATA) and flags & END_STREAM
        ):
            response.has_ended = True
            self.ended.append(stream)

    def read_until(self, condition):
        while not condition():
            assert not self.is_closed, f"the connection was closed; GOAWAY: {self.goaways}"
            try:
                data = self.sock.recv(MIB)
            except (ConnectionResetError, ssl.SSLEOFError):
                data = b""
            self.is_closed = not data
            self.input += data
            while len(self.input) >= 9 + (length := int.from_bytes(self.input[:3], "big")):
                self.on_frame(
                    *struct.unpack(">BBI", self.input[3:9]), bytes(self.input[9 : 9 + length])
                )
                del self.input[: 9 + length]

    def wait(self, stream):
        self.read_until(lambda: self.responses[stream].has_ended)
        return self.responses[stream]

    def wait_closed(self):
        self.read_until(lambda: self.is_closed)

    def sync(self):
        """Sends a PING and waits for its acknowledgment, which shows that the node has read all
        earlier frames."""
        count = self.pings_count
        self.send(frame(PING, payload=bytes(8)))
        self.read_until(lambda: self.pings_count > count or self.is_closed)

    def request(self, method, path, body=None, *more):
        return self.wait(self.begin(fields_of(method, path, *more), body))


def single(*options, **more):
    sizes = ["--client-memory", str(CLIENT_MEMORY), "--history", "64MiB"]
    return Cluster(1, [*sizes, *options], **more)


def finish(node):
    """Checks that the node frees the memory of disconnected clients, and then exits without a leak
    report."""
    wait_for(
        lambda: node.metrics()[HELD] <= METRICS_BYTES, 20, "the memory of clients to be freed", node
    )
    stop(node)


def check_growth(node, before, name, growth_max=CLIENT_MEMORY + MALLOC_KEEPS):
    growth = node.rss_anon() - before
    assert is_sanitized() or growth <= growth_max, f"{name}: the memory grew by {growth // MIB} MiB"
