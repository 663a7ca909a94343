"""Attacks nodes, and measures the effect on other clients.

Each attack lasts for Settings.seconds, and until the other clients have their responses. No node
exits, nothing that was acknowledged is lost, and a node's anonymous memory grows by no more than
--client-memory and what malloc() keeps. How long others wait is compared with a control run, in
which the same attack goes on against another cluster: the attackers take CPU time from everything
on this machine. `pytest --measure` shows a figure beyond that limit.
"""

import asyncio
import contextlib
import itertools
import json
import multiprocessing
import selectors
import socket
import ssl
import struct
import subprocess
import threading
import time

import pytest

from lib.cluster import Cluster, program, wait_for
from lib.etcd_api import Grpc
from lib.http2 import (
    CANCEL,
    CONTINUATION,
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    PREFACE,
    RST_STREAM,
    SETTINGS,
    frame,
    u32,
)
from lib.limits import at_least, at_most, quantile, turns
from lib.linear import Load
from lib.load import Caller
from lib.secured import TIMEOUT, ask, elections_of, expect, head, stop as stop_nodes

pytestmark = [
    pytest.mark.needs("py:hpack"),
    pytest.mark.slow,
    pytest.mark.usefixtures("many_files"),
]

FORK = multiprocessing.get_context("fork")
MIB = 1 << 20
CLIENT_MEMORY = 32 * MIB  # each node's --client-memory, which the attacks exceed several times
# An allowance for freed memory that malloc() retains, and for the test's rows and log.
MALLOC_KEEPS = 64 * MIB
# The extra memory that a node of a sharded cluster may use for its send queues to three peers.
PEER_QUEUES = 3 * 32 * MIB
FILES = 640  # a node's limit of open files, which allows 384 client connections
SERVED = 50  # the minimum number of legitimate requests to serve during each attack
# The largest factor by which an attack may raise the p99 latency on a quiet machine.
P99_TIMES_MAX = 5
TURN_MS_MAX = 20  # the CPU time limit for one iteration of the event loop on a quiet machine
LONG_TURN_MS = 200  # the CPU time limit for one iteration of the event loop on any machine
# The time after which a node with many pending TLS handshakes closes a stalled handshake.
STALLED_S = 10
OUTSIDER = "127.0.0.2"
ESTABLISHED = 1
IP_BIND_ADDRESS_NO_PORT = 24


class Settings:
    seconds = 2.0  # the least duration of each attack


# ---- the attackers, in a process of their own ----


def connect(port):
    s = socket.socket()
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    s.settimeout(2)
    s.connect(("127.0.0.1", port))
    return s


def is_open(s):
    return s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] == ESTABLISHED


def keep_stalling(stop, ports, count, *texts):
    """Keeps `count` connections open that each send one of the payloads in `texts` and then stall.
    Reopens those that the server closes."""
    selector, members, payloads = selectors.DefaultSelector(), {}, itertools.cycle(texts)

    def join(port):
        try:
            s = connect(port)
        except OSError:  # Connecting fails when the node's listen queue is full.
            return
        s.setblocking(False)
        members[s] = [port, memoryview(next(payloads))]
        selector.register(s, selectors.EVENT_WRITE)

    def leave(s):
        if members[s][1]:
            selector.unregister(s)
        del members[s]
        s.close()

    while not stop.is_set():
        for s in [s for s in members if not is_open(s)]:
            leave(s)
        for i in range(min(count - len(members), 100)):
            join(ports[i % len(ports)])
        end = time.monotonic() + 0.1
        while time.monotonic() < end:
            for key, _ in selector.select(0.02):
                member = members[key.fileobj]
                try:
                    member[1] = member[1][key.fileobj.send(member[1][:65536]) :]
                except BlockingIOError:
                    continue
                except OSError:
                    leave(key.fileobj)
                    continue
                if not member[1]:
                    selector.unregister(key.fileobj)


def uploads(stop, ports):
    """Sends bodies of 1 MiB whose last byte never comes."""
    start = f"PUT /v1/kv/stalled HTTP/1.1\r\nHost: t\r\nContent-Length: {MIB}\r\n\r\n"
    keep_stalling(stop, ports, 600, start.encode() + bytes(MIB - 1))


def responses(stop, ports):
    """Sends a hundred requests for 1 MB each on every connection, and reads nothing."""
    keep_stalling(stop, ports, 600, b"GET /v1/kv/large HTTP/1.1\r\nHost: t\r\n\r\n" * 100)


def escapes(stop, ports):
    """Attacks the nodes by requesting values that grow sixfold when escaped in JSON, and never
    reading the responses. Five kinds of request rotate, so that each kind reaches every node of a
    cluster of three or four."""
    txn = '{"then":[{"op":"get","key":"control"}]}'
    texts = [
        f"GET {path} HTTP/1.1\r\nHost: t\r\n\r\n"
        for path in (
            "/v1/kv?prefix=control",
            "/v1/kv?prefix=control&limit=1",
            "/kvs?key=control",
            "/key-value-store/control",
        )
    ]
    texts.append(f"POST /v1/txn HTTP/1.1\r\nHost: t\r\nContent-Length: {len(txn)}\r\n\r\n{txn}")
    keep_stalling(stop, ports, 600, *(text.encode() for text in texts))


def heads(stop, ports):
    """Opens more connections than a node accepts, each with a request whose head does not end."""
    keep_stalling(stop, ports, 3 * FILES, b"GET /livez HTTP/1.1\r\nHost: t\r\nX-More: ")


def bodies(stop, ports):
    """Sends endless bodies to a resource that accepts only small ones."""
    start = b"POST /v1/cluster/members HTTP/1.1\r\nHost: t\r\nTransfer-Encoding: chunked\r\n\r\n"
    keep_stalling(stop, ports, 60, start + b"100000\r\n" + bytes(MIB) + b"\r\n")


def resets(stop, ports):
    """Sends thousands of requests on connections that are reset at once."""
    text = b"GET /v1/kv/large HTTP/1.1\r\nHost: t\r\n\r\n" * 2000
    for i in range(1 << 30):
        if stop.is_set():
            return
        # Connecting fails too when the node's listen queue is full.
        with contextlib.suppress(OSError), connect(ports[i % len(ports)]) as s:
            s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            s.sendall(text)


PUT = "PUT /v1/kv/smuggled HTTP/1.1\r\n"
AMBIGUOUS = (
    (400, PUT + "Host: t\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\n1"),
    (
        400,
        PUT
        + "Host: t\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n",
    ),
    (400, PUT + "Content-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nHost: u\r\nContent-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nX: a\r\n b\r\nContent-Length: 1\r\n\r\n1"),
    (400, PUT + "Host: t\r\nTransfer-Encoding: chunked\r\n\r\n0x5\r\nhello\r\n0\r\n\r\n"),
    (400, PUT + "Host: t\nContent-Length: 1\r\n\r\n1"),
    (
        415,
        PUT
        + "Host: t\r\nConnection: close\r\nContent-Type: text/\xe9\r\nContent-Length: 1\r\n\r\n1",
    ),
)


def ambiguous(stop, ports):
    """Sends requests that two parsers may read differently, and media types that are headers."""
    for i in range(1 << 30):
        if stop.is_set():
            return
        status, text = AMBIGUOUS[i % len(AMBIGUOUS)]
        with connect(ports[i % len(ports)]) as s:
            s.settimeout(30)
            s.sendall(text.encode("latin-1"))
            response = b""
            while part := s.recv(4096):
                response += part
        assert response.startswith(f"HTTP/1.1 {status} ".encode()), (text, response)
        assert b"smuggled" not in response, (text, response)


OPENING = PREFACE + frame(SETTINGS)
GET_LIVEZ = b"\x82\x86\x04\x06/livez\x01\x01t"  # the header fields of GET /livez, encoded in HPACK
PUT_KEY = b"\x02\x03PUT\x86\x04\x08/v1/kv/a\x01\x01t"


def streams(count, make):
    """Returns the concatenated frames of make(id) for the first `count` client stream ids."""
    return b"".join(map(make, range(1, 2 * count, 2)))


def window_changes(fields):
    """Returns frames that open many streams and then keep changing the initial window size, for
    which nghttp2 visits every stream."""
    changes = b"".join(
        frame(SETTINGS, payload=struct.pack(">HI", INITIAL_WINDOW_SIZE, 1000 + i))
        for i in range(2200)
    )
    return (
        OPENING
        + streams(3600, lambda stream: frame(HEADERS, END_HEADERS, stream, fields))
        + changes
    )


def cheap_frames():
    # A 4,000-byte header that gets index 62 in HPACK's dynamic table.
    large_field = b"\x40\x01x\x7f\xa1\x1e" + b"v" * 4000

    def complete(stream, more=b""):
        return frame(HEADERS, END_HEADERS | END_STREAM, stream, GET_LIVEZ + more)

    def with_references(stream):
        return complete(stream, large_field if stream == 1 else b"\xbe" * 30)

    def canceled(stream):
        reset = frame(RST_STREAM, 0, stream, u32(CANCEL))
        return frame(HEADERS, END_HEADERS, stream, GET_LIVEZ) + reset

    return [
        OPENING + streams(10000, complete),
        OPENING + streams(5000, with_references),
        OPENING + streams(9000, canceled),
        OPENING + frame(PING, payload=bytes(8)) * 9000,
    ]


def send_once(port, text, tls):
    """Connects to `port` and sends as much of `text` as the kernel accepts. Returns the socket, or
    None on failure."""
    s = socket.socket()
    s.settimeout(2)
    try:
        s.setsockopt(socket.IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
        s.bind((OUTSIDER, 0))
        s.connect(("127.0.0.1", port))
        s = tls.wrap_socket(s, server_hostname="127.0.0.1") if tls else s
        s.setblocking(False)
        with contextlib.suppress(BlockingIOError, ssl.SSLWantWriteError):
            s.sendall(text)
        return s
    except OSError:
        return s.close()


def waves(stop, port, count, texts, tls=None):
    """Opens `count` connections that each send one of the payloads in `texts`, and replaces them
    every second."""
    while not stop.is_set():
        end = time.monotonic() + 1
        sockets = [
            send_once(port, text, tls)
            for text in itertools.islice(itertools.cycle(texts), count)
            if not stop.is_set()
        ]
        stop.wait(max(end - time.monotonic(), 0.3))
        for s in filter(None, sockets):
            s.close()


def frames(stop, ports):
    """Sends HTTP/2 frames that are expensive to parse: settings for many streams, headers, HPACK
    references, resets and pings."""
    keep_stalling(stop, ports, 100, window_changes(PUT_KEY), *cheap_frames())


ATTACKS = (uploads, responses, escapes, resets, heads, ambiguous, bodies, frames)


# ---- the legitimate clients ----


class Bystander(Caller):
    """A legitimate client that puts and gets small values, and records each latency."""

    def __init__(self, cluster, number, seed):
        super().__init__(cluster, 200 + number, seed)
        self.times = []

    def run(self):
        while not self.stop_now.is_set():
            method = "PUT" if self.random.random() < 0.5 else "GET"
            began = time.monotonic()
            response = self.request(
                method, f"/v1/kv/bystander{self.number}", "v" if method == "PUT" else None, {}
            )
            if response.status in (200, 201, 404):
                self.times.append(time.monotonic() - began)


class Memory(threading.Thread):
    """A thread that records the peak anonymous memory of each node during a `with` block."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.nodes, self.stop_now = cluster.nodes, threading.Event()
        self.before = self.largest = [node.rss_anon() for node in self.nodes]

    def run(self):
        while not self.stop_now.wait(0.05):
            self.largest = [max(m, node.rss_anon()) for m, node in zip(self.largest, self.nodes)]

    def growth(self):
        return max(after - before for before, after in zip(self.before, self.largest))

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stop_now.set()
        self.join()


def measure(cluster, seconds, seed):
    """Measures the 99th percentile of the latency of legitimate clients, over at least SERVED
    responses."""
    bystanders = [Bystander(cluster, i, seed) for i in range(4)]
    for bystander in bystanders:
        bystander.start()
    try:
        time.sleep(seconds)
        wait_for(
            lambda: sum(len(n.times) for n in bystanders) >= SERVED,
            30,
            "other clients to be served",
        )
    finally:
        for bystander in bystanders:
            bystander.stop_now.set()
    for bystander in bystanders:
        bystander.join(30)
    times = sorted(t for n in bystanders for t in n.times)
    return len(times), times[len(times) * 99 // 100]


def measure_beside(function, attacked, cluster, seconds, seed):
    """Measures the latency of `cluster` while `function` attacks `attacked`, which may be the same
    cluster."""
    stop = FORK.Event()
    ports = [node.port for node in attacked.nodes]
    attacker = FORK.Process(target=function, args=(stop, ports), daemon=True)
    attacker.start()
    try:
        measured = measure(cluster, seconds, seed)
        cluster.wait_ready(timeout=20)  # A node under attack must still serve new connections.
        assert attacker.exitcode is None
        return measured
    finally:
        stop.set()
        attacker.join(10)
        attacker.kill()


@contextlib.contextmanager
def judging_turns(name, cluster):
    before, elections = [turns(node) for node in cluster.nodes], elections_of(cluster.nodes)
    yield
    longest = max(
        1000 * quantile(earlier, turns(node), 1) for earlier, node in zip(before, cluster.nodes)
    )
    print(f"hostile: {name}: the longest turn took at most {longest:g} ms of CPU time")
    assert longest < LONG_TURN_MS, f"{name}: a turn took up to {longest:g} ms of CPU time"
    at_most(f"{name}: CPU time of the longest turn", longest, TURN_MS_MAX, " ms")
    at_most(f"{name}: elections", elections_of(cluster.nodes) - elections, 0)


@contextlib.contextmanager
def small_cluster(count=3, options=()):
    """Yields a cluster whose nodes have few file descriptors and little memory for clients."""
    with Cluster(count, ["--client-memory", str(CLIENT_MEMORY), *options], start=False) as cluster:
        for node in cluster.nodes:
            node.wrapper = ["prlimit", f"--nofile={FILES}:{FILES}"]
            node.start()
        cluster.wait_ready()
        assert cluster.nodes[0].put("large", b"v" * 1000 * 1000).status == 201
        assert cluster.nodes[0].put("control", b"\1" * MIB).status == 201
        yield cluster


class TestOpenCluster:
    @pytest.fixture(scope="class")
    def cluster(self, seed):
        """A cluster under a load, whose history is checked after the attacks."""
        with small_cluster() as cluster, Load(
            cluster, clients=2, sharers=2, seed=seed, pause=0.005
        ) as load:
            yield cluster
            load.stop()
            cluster.wait_ready()
            load.check()
            cluster.wait_equal()
            print(f"hostile: {load.acked} writes acknowledged, none lost; {load.judged()}")

    @pytest.fixture(scope="class")
    def other(self):
        """The target of the control runs."""
        with small_cluster() as other:
            yield other

    @pytest.mark.tier(3)
    @pytest.mark.parametrize("attack", ATTACKS)
    def test_other_clients_are_served(self, cluster, other, settings, seed, attack):
        name = attack.__name__
        _, control = measure_beside(attack, other, cluster, settings.seconds, seed)
        judging = judging_turns(name, cluster) if attack is frames else contextlib.nullcontext()
        with Memory(cluster) as memory, judging:
            count, p99 = measure_beside(attack, cluster, cluster, settings.seconds, seed)
        assert [node.address for node in cluster.nodes if not node.running] == []

        aborted = sum(
            node.metrics()["trilith_http_connections_aborted_total"] for node in cluster.nodes
        )
        print(
            f"hostile: {name}: {count} responses to others, p99 {1000 * p99:.1f} ms, control "
            f"{1000 * control:.1f} ms; memory grew by {memory.growth() / MIB:.0f} MiB; "
            f"{aborted:.0f} connections given up so far"
        )
        assert memory.growth() <= CLIENT_MEMORY + MALLOC_KEEPS
        at_most(
            f"{name}: p99 of other clients, against the control run", p99 / control, P99_TIMES_MAX
        )
        if attack is ambiguous:
            assert cluster.leader().get("smuggled").status == 404


@pytest.mark.tier(3)
def test_escapes_stay_within_the_client_memory_with_shards(settings, seed):
    """With shards, pages are merged and rows are fetched from other nodes."""
    with small_cluster(4, ["--shards", "2"]) as cluster, Memory(cluster) as memory:
        measure_beside(escapes, cluster, cluster, settings.seconds, seed)
    print(f"hostile: escapes, with shards: memory grew by {memory.growth() / MIB:.0f} MiB")
    assert memory.growth() <= CLIENT_MEMORY + MALLOC_KEEPS + PEER_QUEUES


# ---- attacks by clients without a token ----


@contextlib.contextmanager
def outsiders(node, *attacks):
    """Attacks the node during a `with` block. Each attack is a tuple of arguments for waves(), and
    runs in its own process."""
    stop = FORK.Event()
    attackers = [
        FORK.Process(target=waves, args=(stop, node.port, *arguments), daemon=True)
        for arguments in attacks
    ]
    for attacker in attackers:
        attacker.start()
    try:
        yield
        assert all(attacker.exitcode is None for attacker in attackers), "an attacker has ended"
    finally:
        stop.set()
        for attacker in attackers:
            attacker.join(10)
            attacker.kill()


def floods_of(cluster):
    return [
        (count, texts, tls)
        for tls in (None, cluster.tls)
        for count, texts in (
            (5, [window_changes(b""), window_changes(GET_LIVEZ)]),
            (100, cheap_frames()),
        )
    ]


def unfinished_block():
    """Returns HTTP/2 frames with a header value of 60,000 bytes whose last byte is missing."""
    block = b"\x00\x7f\xe1\xd3\x03" + b"n" * 60000 + b"\x7f\xe1\xd3\x03" + b"v" * 59999
    return OPENING + b"".join(
        frame(CONTINUATION if at else HEADERS, 0, 1, block[at : at + FRAME_BYTES])
        for at in range(0, len(block), FRAME_BYTES)
    )


def unfinished_requests_of(cluster):
    """Returns attacks with 45 unfinished requests per connection. They include health checks, which
    a node accepts even without TLS."""
    texts = [
        OPENING + streams(45, lambda stream: frame(HEADERS, END_HEADERS, stream, fields))
        for fields in (PUT_KEY, GET_LIVEZ)
    ]
    return [(1500, texts), (300, texts, cluster.tls)]


def use_watches(client, watches, seconds):
    """Checks for `seconds` that watches and large reads keep working, and that health checks on new
    connections succeed."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        revision = client.must("put", key=b"watched", value=bytes(50000))["header"]["revision"]
        for watch in watches:
            while (
                "events" in (response := watch.read())
                and response["events"][-1]["kv"]["mod_revision"] < revision
            ):
                pass
            assert "events" in response, f"a watch has ended: {response}"
        assert len(client.must("range", key=b"large")["kvs"][0]["value"]) == 1000 * 1000
        with socket.create_connection(client.sock.getpeername(), TIMEOUT) as probe:
            probe.sendall(head("GET", "/livez"))
            assert probe.recv(100).startswith(b"HTTP/1.1 200")


def rate_of(node, seconds):
    """Returns the node's request rate in the first benchmark run that completes a request. On a
    busy machine a new connection can wait for seconds in a listen queue that attackers keep full,
    so each further run is twice as long."""
    keys, seconds = node.cluster.keys, max(round(seconds), 1)
    command = [program("trilith-bench"), "--targets", node.address, "--mode", "mixed"]
    command += ["--connections", "16", "--ca", keys.ca_file, "--token-file", keys.token_file]
    while True:
        done = subprocess.run([*command, "--seconds", str(seconds)], stdout=subprocess.PIPE)
        if rate := json.loads(done.stdout)["ops_per_s"]:
            return rate
        assert seconds < TIMEOUT, f"no request was completed in {seconds} s: {done.stdout}"
        seconds *= 2


@pytest.fixture(scope="module")
def cluster():
    """A secured cluster, whose clients with a token must not notice the attacks of outsiders."""
    with Cluster(3, ["--client-memory", str(CLIENT_MEMORY)], secured=True) as cluster:
        expect(cluster.leader().put("large", b"v" * 1000 * 1000), 201)
        yield cluster
        stop_nodes(*cluster.nodes)


@pytest.fixture
def node(cluster):
    return cluster.leader()


@pytest.mark.tier(3)
def test_unfinished_header_blocks_stay_within_the_client_memory(cluster, node):
    text = unfinished_block()
    with Memory(cluster) as memory, contextlib.ExitStack() as stack:
        sockets = [
            stack.enter_context(s)
            for tls in [None] * 2000 + [cluster.tls] * 200
            if (s := send_once(node.port, text, tls))
        ]
        wait_for(
            lambda: memory.growth() > CLIENT_MEMORY or sum(map(is_open, sockets)) < 1000,
            60,
            "most outsiders to be evicted",
            node,
        )
        status = ask(node, cluster.headers, "GET", "/metrics").status
    growth = memory.growth()
    print(f"hostile: blocks: memory grew by {growth / MIB:.0f} MiB")
    assert growth <= CLIENT_MEMORY and status == 200


@pytest.mark.tier(3)
def test_floods_of_frames_cause_no_long_turn_and_no_election(cluster, node, settings):
    with judging_turns("floods", cluster), outsiders(node, *floods_of(cluster)):
        time.sleep(settings.seconds)


@pytest.mark.alone
def test_unfinished_requests_do_not_disturb_a_client_with_a_token(cluster, node, settings):
    """The unfinished requests come alone at first, and then with header blocks and floods."""
    attacks = unfinished_requests_of(cluster)
    with Grpc(node, cluster.keys.root) as client:
        watches = [client.watch(key=b"watched") for _ in range(20)]
        with outsiders(node, *attacks):
            use_watches(client, watches, settings.seconds)

        attacks += [(2000, [unfinished_block()]), *floods_of(cluster)[:2]]
        # Measure the leader's baseline rate while a follower is attacked, so that the attackers use
        # as much CPU time as when they attack the leader.
        with outsiders(next(other for other in cluster.nodes if other is not node), *attacks):
            control = rate_of(node, settings.seconds)
        with judging_turns("all attacks", cluster), outsiders(node, *attacks):
            rate = rate_of(node, settings.seconds)
            use_watches(client, watches, settings.seconds / 2)
    print(f"hostile: all attacks: {rate} requests a second, control {control}")
    at_least(
        "all attacks: rate of a client with a token, against the control run", rate / control, 0.5
    )


@pytest.mark.tier(3)
@pytest.mark.alone
def test_2000_clients_with_tokens_connect_at_once(cluster, node):
    async def request():
        """Sends a request on a new TLS connection. Reconnects if this process stalled the handshake
        for so long that the node closed it."""
        while True:
            connected = time.monotonic()
            with contextlib.suppress(OSError):
                reader, writer = await asyncio.open_connection(
                    node.host, node.port, ssl=cluster.tls
                )
                writer.write(
                    head("GET", "/v1/kv/absent", f"Authorization: Bearer {cluster.keys.root}")
                )
                if line := await reader.readline():
                    return line, writer
            evicted.append(time.monotonic() - connected)
            assert evicted[-1] >= STALLED_S, f"a client was disconnected after {evicted[-1]:.1f} s"

    async def request_all():
        results = await asyncio.gather(*(request() for _ in range(2000)))
        for _, writer in results:
            writer.transport.abort()
        return [line for line, _ in results]

    wait_for(
        lambda: node.metrics().get("trilith_http_preauth_connections", 0) < 10,
        60,
        "the outsiders of earlier attacks to be closed",
        node,
    )
    began, evicted = time.monotonic(), []
    lines = asyncio.run(request_all())
    at_most("reconnect: clients that had to connect again", len(evicted), 0)
    print(f"hostile: reconnect: {len(lines)} clients in {time.monotonic() - began:.1f} s")
    assert all(line.startswith((b"HTTP/1.1 404", b"HTTP/1.1 503")) for line in lines), set(lines)
