"""Attacks a secured cluster with peers that lack the secret, with fake members, and with abuse of
TLS at both ports."""

import contextlib
import ctypes
import os
import random
import re
import select
import socket
import ssl
import struct
import subprocess
import time

import pytest

from lib.cluster import ROOT, Keys, Node, free_ports, trusting, wait_for
from lib.limits import at_most
from lib.load import Load
from lib.secured import (
    MIB,
    SECRET_REFUSALS,
    TIMEOUT,
    Certificate,
    Session,
    ask,
    connect,
    curve,
    denied,
    elections_of,
    expect,
    expect_denial,
    handshakes,
    head,
    read,
    read_response,
    read_to_end,
    replace,
    stop,
    wait_live,
    wait_logged,
    wait_metric,
)

pytestmark = [pytest.mark.needs("openssl"), pytest.mark.slow, pytest.mark.usefixtures("many_files")]

PEER_PORT_OFFSET = 10000
FRAME_MAGIC = b"TRL1"
ATTACKER = "127.0.0.2"
PREAUTH_MAX = 128
BAD_RECORDS = "trilith_tls_bad_records_total"
OTHER_REFUSALS = 'trilith_peer_connections_refused_total{reason="other"}'
REFUSED_FOR_SECRET = "event=peer_connection_refused .*reason=secret"


def example_frames():
    """Returns the example frames in src/wire/FORMAT.md by name. They have valid checksums."""
    frames, text = {}, read(os.path.join(ROOT, "src/wire/FORMAT.md"))
    for name, lines in re.findall(r"^example: (\w+)\n(.*?)^```", text, re.M | re.S):
        data = bytes.fromhex(re.sub("#.*", "", lines))
        if data.startswith(FRAME_MAGIC):
            frames[name] = data
    return frames


def client_hello():
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        trusting().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


def reply_to(node, data, port=None):
    """Sends the bytes without TLS, and returns all that arrives until the node closes the
    connection."""
    with connect(node, port=port) as sock:
        with contextlib.suppress(ConnectionError):
            sock.sendall(data)
        return read_to_end(sock)


def reply_with_key(node, identity, key, data):
    """Sends the bytes to the peer port over TLS with this pre-shared key, and returns the plaintext
    of the reply."""
    command = ["openssl", "s_client", "-quiet", "-tls1_3", "-psk_identity", identity, "-psk", key]
    command += ["-connect", f"{node.host}:{node.port + PEER_PORT_OFFSET}"]
    return subprocess.run(command, input=data, capture_output=True, timeout=TIMEOUT).stdout


# ---- peers that lack the secret ----


def check_forged_frames(node, other):
    """Checks that the peer port ignores valid frames from a sender without the secret, but replies
    to a sender that has it."""
    keys, frames, port = node.cluster.keys, example_frames(), node.port + PEER_PORT_OFFSET
    hello = frames["hello"]
    assert len(frames) > 5

    def is_counted(attack):
        """Calls a function that connects with a wrong secret, and returns whether the node counted
        a refusal. On a busy machine the handshake may time out instead."""
        before = node.metrics()[SECRET_REFUSALS]
        assert FRAME_MAGIC not in attack()
        return node.metrics()[SECRET_REFUSALS] > before

    attacks = [
        lambda frame=frame: reply_to(node, frame, port)
        for frame in (hello, b"".join(frames.values()), head("GET", "/"))
    ]
    attacks += [
        lambda: reply_to(node, client_hello() + hello, port),
        lambda: reply_with_key(node, keys.id, other.derive("peer key"), hello),
        lambda: reply_with_key(node, other.id, other.derive("peer key"), hello),
        lambda: reply_with_key(node, keys.id, keys.secret, hello),
    ]
    for number, attack in enumerate(attacks):
        wait_for(lambda: is_counted(attack), 20, f"attack {number} to be counted", node)

    def replies():
        return reply_with_key(node, keys.id, keys.derive("peer key"), hello).startswith(FRAME_MAGIC)

    wait_for(replies, 20, "a reply with the right key", node)


def make_outsider(node, keys):
    """Configures the node with another cluster's secret, or with no secret if `keys` is None."""
    node.env = {"TRILITH_SECRET_FILE": keys.secret_file} if keys else {}
    node.wrapper = [] if keys else ["env", "-u", "TRILITH_SECRET_FILE"]
    return node


def wait_refusals(node):
    """Waits until the node has refused three more peer connections because of a wrong secret."""
    since = len(node.log_text())
    wait_metric(node, SECRET_REFUSALS, node.metrics()[SECRET_REFUSALS] + 3)
    wait_logged(node, REFUSED_FOR_SECRET, since)


def end_outsider(node):
    stop(node)
    assert "event=cluster_joined" not in node.log_text(), node.log_text()
    node.empty()
    os.remove(node.log)
    node.env, node.wrapper = {}, []


@pytest.mark.tier(3)
def test_no_cluster_forms_with_a_node_that_lacks_the_secret(new_cluster):
    cluster = new_cluster(2, secured=True, start=False)
    other = Keys(os.path.join(cluster.dir, "other"))
    for node, outsider in (cluster.nodes, cluster.nodes[::-1]):
        wait_live(node.start())
        check_forged_frames(node, other)
        for keys in (None, other):
            wait_live(make_outsider(outsider, keys).start())
            wait_logged(outsider, REFUSED_FOR_SECRET)
            wait_refusals(node)
            end_outsider(outsider)
        end_outsider(node)
    cluster.wait_ready([node.start() for node in cluster.nodes])
    stop(*cluster.nodes)


def test_a_node_without_the_secret_cannot_become_a_member(new_cluster):
    """Checks that a node without the secret can neither join a cluster nor replace a member, even
    with that member's data directory."""
    cluster = new_cluster(3, secured=True)
    other = Keys(os.path.join(cluster.dir, "other"))
    first, _, third = cluster.nodes
    members = first.members()
    check_forged_frames(first, other)
    for keys in (None, other):
        outsider = cluster.add(first)
        cluster.drop(outsider)
        make_outsider(outsider, keys).start()
        wait_refusals(first)
        end_outsider(outsider)

    def refusals():
        """Counts the peer connections that were refused for a wrong secret. All nodes' logs are
        searched, because either side of a connection may refuse it."""
        return sum(len(re.findall(REFUSED_FOR_SECRET, node.log_text())) for node in cluster.nodes)

    stop(third)
    os.remove(os.path.join(third.dir, "secured"))
    wait_for(
        lambda: first.put("later", b"not for outsiders").status in (200, 201), 30, "a write", first
    )
    for keys in (None, other):
        before = refusals()
        wait_live(make_outsider(third, keys).start())
        wait_for(lambda: refusals() >= before + 3, 20, "refusals", third)
        stop(third)
        with open(os.path.join(third.dir, "log", "data.mdb"), "rb") as file:
            assert b"not for outsiders" not in file.read(64 * MIB)
    third.env = {}
    cluster.wait_ready([third.start()])
    cluster.wait_equal()
    with open(os.path.join(third.dir, "log", "data.mdb"), "rb") as file:
        assert b"not for outsiders" in file.read(64 * MIB)
    assert first.members() == members
    stop(*cluster.nodes)


# ---- servers that pretend to be members ----


def issue_as_cluster(cluster):
    """Returns a certificate for 127.0.0.1 that the cluster's own CA has signed, like that of a
    node's HTTP port."""
    # This is the order of the elliptic curve P-256.
    order = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
    scalar = (int(cluster.keys.derive("ca"), 16) % order).to_bytes(32, "big")
    # The private key is encoded in DER as RFC 5915 specifies.
    key = bytes.fromhex("30310201010420") + scalar + bytes.fromhex("a00a06082a8648ce3d030107")
    ca = Certificate(cluster.dir, "own-ca")
    ca.file = cluster.keys.ca_file
    with open(ca.key_file, "w") as file:
        file.write(ssl.DER_cert_to_PEM_cert(key).replace("CERTIFICATE", "EC PRIVATE KEY"))
    return Certificate(cluster.dir, "own", ca)


def receive_as_impostor(listener, context):
    """Accepts a connection as a fake member, and returns all plaintext that the connecting node
    sends."""
    sock, _ = listener.accept()
    sock.settimeout(TIMEOUT)
    with sock, contextlib.suppress(ssl.SSLError, ConnectionError):
        if context is None:
            sock.sendall(example_frames()["hello"])
            return read_to_end(sock)
        with context.wrap_socket(sock, server_side=True) as tls:
            return b"the handshake was completed" + tls.recv(65536)
    return b""


def test_a_fake_member_receives_no_data(new_cluster):
    """Checks that a bootstrapping or joining node sends no data to a server without the secret,
    even if SSL_CERT_FILE trusts that server."""
    cluster = new_cluster(2, secured=True, start=False)
    node, absent = cluster.nodes
    cluster.env["SSL_CERT_FILE"] = cluster.keys.ca_file
    contexts = [None]
    own = issue_as_cluster(cluster)
    for certificate, version in (
        (Certificate(cluster.dir, "any"), ssl.TLSVersion.TLSv1_3),
        (own, ssl.TLSVersion.TLSv1_3),
        (own, ssl.TLSVersion.TLSv1_2),
    ):
        contexts.append(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        contexts[-1].load_cert_chain(certificate.file, certificate.key_file)
        contexts[-1].maximum_version = version
    for node.join in (None, absent):
        with socket.create_server((absent.host, absent.port + PEER_PORT_OFFSET)) as listener:
            listener.settimeout(TIMEOUT)
            wait_live(node.start())
            for context in contexts:

                def is_refused():
                    received = receive_as_impostor(listener, context)
                    assert FRAME_MAGIC not in received
                    assert context is None or not received
                    return node.metrics()[SECRET_REFUSALS] > before

                before = node.metrics()[SECRET_REFUSALS]
                wait_for(is_refused, 20, "the impostor to be refused", node)
        wait_logged(node, REFUSED_FOR_SECRET)
        end_outsider(node)


def test_an_http_port_is_not_accepted_as_a_peer(new_cluster):
    """Checks that a node does not accept another node's HTTP port as a peer port, although both
    nodes have the same secret."""
    cluster = new_cluster(1, secured=True)
    server = cluster.nodes[0]
    node = cluster.add(server)
    node.join = Node(cluster, free_ports(1)[0])
    node.join.address += f"/{server.port}"
    wait_live(node.start())
    wait_refusals(node)
    wait_metric(server, handshakes("failed"), 3)
    assert server.metrics()[denied("tls_required")] == 0
    end_outsider(node)


# ---- stalled and invalid TLS handshakes ----


def closed_ones(sockets):
    """Returns the sockets that the other side has closed or reset."""
    poll = select.poll()
    for sock in sockets:
        poll.register(sock, select.POLLRDHUP)
    closed = {fd for fd, _ in poll.poll(0)}
    return [sock for sock in sockets if sock.fileno() in closed]


def test_stalled_handshakes_time_out(new_cluster):
    """Checks that a TLS handshake times out even if bytes keep arriving, while an idle established
    connection stays open."""
    cluster = new_cluster(1, secured=True)
    with contextlib.ExitStack() as stack:
        node, hello = cluster.nodes[0], client_hello()
        idle = stack.enter_context(Session(node, cluster.tls, cluster.headers))
        sockets = []
        for port in (node.port, node.port + PEER_PORT_OFFSET):
            for data in (
                hello[:1],
                hello[:-1],
                hello if port == node.port else b"",
                b"\x16\x03\x01\x3f\xff\x01\x00\x3f\xfb",
            ):
                sockets.append(stack.enter_context(connect(node, port=port)))
                sockets[-1].sendall(data)

        def are_closed():
            for dripping in sockets[3::4]:
                with contextlib.suppress(ConnectionError):
                    dripping.send(b"\0")
            return len(closed_ones(sockets)) == len(sockets)

        wait_for(are_closed, 20, "the stalled handshakes to be closed", node)
        metrics = node.metrics()
        assert (metrics[handshakes("timeout")], metrics[OTHER_REFUSALS]) == (4, 4)
        expect(idle.request("GET", "/v1/status"), 200)
        stop(node)


def flood(node, port, data, count, is_enough):
    """Opens connections from the attacker's address until is_enough(), and keeps the newest `count`
    open."""
    sockets = []
    try:

        def open_more():
            for _ in range(count // 8):
                sockets.append(connect(node, port=port, source=ATTACKER))
                with contextlib.suppress(ConnectionError):
                    sockets[-1].sendall(data)
            while len(sockets) > count:
                sockets.pop(0).close()
            return is_enough()

        wait_for(open_more, 30, "the flood to reach the limit", node)
    finally:
        for sock in sockets:
            sock.close()


@pytest.mark.tier(3)
def test_floods_of_handshakes_evict_only_the_attacker(new_cluster):
    """Checks that a flood of TLS handshakes evicts the attacker's own connections, and not an older
    handshake from another address."""
    cluster = new_cluster(3, ["--client-memory", "32MiB"], secured=True)
    node, hello = cluster.leader(), client_hello()
    # A large ClientHello whose last bytes are missing.
    large_hello = b"\x16\x03\x01\x3f\xff\x01\x00\x3f\xfb" + bytes(15000)
    elections = elections_of(cluster.nodes)
    with Load(cluster, clients=1) as load:

        def outlasts_flood():
            """Checks that a pending TLS handshake survives a flood of handshakes from another
            address. Returns False if it timed out on a busy machine."""
            before = node.metrics()
            with connect(node) as older, contextlib.ExitStack() as stack:
                older.sendall(hello[:1])
                for _ in range(1000):
                    with contextlib.suppress(ConnectionError):
                        stack.enter_context(connect(node, source=ATTACKER)).sendall(large_hello)
                wait_metric(node, handshakes("evicted"), before[handshakes("evicted")] + 100)
                is_open = not closed_ones([older])
            assert is_open or node.metrics()[handshakes("timeout")] > before[handshakes("timeout")]
            return is_open

        wait_for(outlasts_flood, 30, "a handshake to outlast a flood", node)
        for data in (hello[:-1], hello):
            metric = SECRET_REFUSALS if data == hello else OTHER_REFUSALS
            flood(
                node,
                node.port + PEER_PORT_OFFSET,
                data,
                3 * PREAUTH_MAX,
                lambda: node.metrics()[metric] >= 4 * PREAUTH_MAX,
            )
        at_most("elections during floods of handshakes", elections_of(cluster.nodes) - elections, 0)

        # A restarted member must be able to connect while attackers occupy all handshake slots.
        member = next(other for other in cluster.nodes if other is not node)
        stop(member)
        member.start()
        since = len(node.log_text())
        flood(
            node,
            node.port + PEER_PORT_OFFSET,
            hello[:-1],
            3 * PREAUTH_MAX,
            lambda: member.ready()
            and re.search(f"from={ATTACKER} reason=too_many", node.log_text()[since:]),
        )
    load.check()
    assert load.acked > 0
    stop(*cluster.nodes)


def test_invalid_tls_records_end_the_connection(new_cluster):
    cluster = new_cluster(1, secured=True)
    node, hello, chance = cluster.nodes[0], client_hello(), random.Random(1)
    wrong = [
        b"\x16" + chance.randbytes(200),
        b"\x16\x03\x01\xff\xff" + bytes(200),
        b"\x16" + head("GET", "/livez"),
        b"\x16\x03\x01\x00\x04\x01\xff\xff\xff",
        hello + hello,
        hello + b"\x17\x03\x03\x00\x20" + bytes(32),
        hello + head("GET", "/livez"),
        b"\x16\x03\x01\x00\x00" * 1000,
        hello + b"\x14\x03\x03\x00\x01\x01" * 1000,
    ]
    for data in wrong:
        assert b"HTTP/1" not in reply_to(node, data)
        assert FRAME_MAGIC not in reply_to(node, data, node.port + PEER_PORT_OFFSET)
    assert node.metrics()[handshakes("failed")] == len(wrong)
    for _ in range(200):
        changed = bytearray(hello[: chance.randint(2, 2 * len(hello))])
        changed[chance.randrange(1, len(changed))] ^= 1 << chance.randrange(8)
        for port in (node.port, node.port + PEER_PORT_OFFSET):
            with connect(node, port=port) as sock:
                sock.sendall(changed)
    wait_metric(node, handshakes("failed"), len(wrong) + 200)

    # After the handshake, invalid TLS records are written directly to the socket, sometimes in the
    # middle of a request.
    root = f"Authorization: Bearer {cluster.keys.root}"
    begun = head("PUT", "/v1/kv/cut", root, "Content-Length: 100000") + bytes(50000)
    after = (
        head("GET", "/livez"),
        b"\x17\x03\x03\x00\x20" + bytes(32),
        b"\x17\x03\x03\xff\xff" + bytes(9),
        hello,
    )
    for data in after:
        for plaintext in (head("GET", "/livez")[:9], begun):
            with (
                connect(node, cluster.tls) as tls,
                socket.socket(fileno=os.dup(tls.fileno())) as raw,
            ):
                raw.settimeout(TIMEOUT)
                tls.sendall(plaintext)
                raw.sendall(data)
                assert b"HTTP/1" not in read_to_end(raw)
    assert node.metrics()[BAD_RECORDS] == 2 * len(after)
    with Session(node, cluster.tls) as session:
        session.sock.sendall(b"\0garbage\r\n\r\n")
        expect(read_response(session.stream), 400)
    expect(node.get("cut"), 404)
    stop(node)


def test_an_open_node_refuses_tls(new_cluster):
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    assert reply_to(node, client_hello()).startswith(b"HTTP/1.1 400")
    assert node.metrics()[handshakes("failed")] == 1
    wait_for(
        lambda: not reply_to(node, client_hello(), node.port + PEER_PORT_OFFSET)
        and node.metrics()[SECRET_REFUSALS],
        20,
        "a refusal",
        node,
    )
    stop(node)


# ---- TLS handshakes that cost much CPU time ----


@pytest.mark.tier(3)
def test_expensive_handshakes_are_refused(new_cluster):
    """Checks that the node refuses TLS handshakes whose key exchange or client certificates would
    cost too much CPU time."""
    cluster = new_cluster(1, secured=True, start=False)
    node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
    node.start(["--tls-client-ca", ca.file])

    def make(name, **options):
        return Certificate(cluster.dir, name, ca, **options)

    def is_served(version, *chain, group=None):
        context = trusting(cluster.keys.ca_file)
        context.maximum_version = version
        if group:
            context.set_ecdh_curve(group)
        replace(f"{cluster.dir}/chain", *(read(each.file) for each in chain))
        context.load_cert_chain(f"{cluster.dir}/chain", chain[0].key_file)
        try:
            return expect(ask(node, cluster.headers, "GET", "/livez", tls=context), 200) is not None
        except (ssl.SSLError, ConnectionError):
            return False

    usual = make("usual", extensions=["crlDistributionPoints=URI:http://ca.example.com/crl"])
    explicit = make("explicit", kind=(*curve("P-256"), "-pkeyopt", "ec_param_enc:explicit"))
    relative = make(
        "relative", extensions=["crlDistributionPoints=DER:3010300ea00ca10a300806035504030c0161"]
    )
    modulus = make("modulus", kind=("rsa:8200", "-pkeyopt", "rsa_keygen_primes:5"))
    exponent = make("exponent", kind=("rsa:2048", "-pkeyopt", f"rsa_keygen_pubexp:{2 ** 32 + 1}"))
    large = make("large", extensions=["nsComment=" + "x" * 9000])
    chains = (
        [usual] * 9,
        [usual, explicit],
        [usual, make("rare", kind=curve("P-224"))],
        [usual, relative],
        [modulus],
        [exponent],
        [large] * 2,
    )
    cluster.wait_ready()
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        assert is_served(version, large, *[usual] * 7, group="prime256v1")
        assert not is_served(version, usual, group="secp384r1")
        for chain in chains:
            assert not is_served(version, *chain), (version, chain[-1].file)
    wait_metric(node, handshakes("failed"), 2 * (len(chains) + 1))
    stop(node)
    cluster.wait_ready([node.start(["--tls-client-ca", ca.file, "--allow-p384"])])
    assert is_served(ssl.TLSVersion.TLSv1_3, usual, group="secp384r1")
    stop(node)


# ---- TLS records without application data ----


class RawTls:
    """A TLS client that calls libssl directly, because Python's ssl module can neither update keys
    nor renegotiate."""

    SET_MAX_PROTO_VERSION = 124
    ERROR_SSL = 1

    def __init__(self, node, version):
        self.library = ctypes.CDLL("libssl.so.3")
        for name in ("TLS_client_method", "SSL_CTX_new", "SSL_new"):
            getattr(self.library, name).restype = ctypes.c_void_p
        self.sock = connect(node)
        self.sock.settimeout(None)
        for option in (socket.SO_RCVTIMEO, socket.SO_SNDTIMEO):
            self.sock.setsockopt(socket.SOL_SOCKET, option, struct.pack("ll", TIMEOUT // 2, 0))
        context = ctypes.c_void_p(
            self.library.SSL_CTX_new(ctypes.c_void_p(self.library.TLS_client_method()))
        )
        self.ssl = ctypes.c_void_p(self.library.SSL_new(context))
        self.library.SSL_CTX_free(context)
        assert self.call("ctrl", self.SET_MAX_PROTO_VERSION, ctypes.c_long(version), None) == 1
        assert self.call("set_fd", self.sock.fileno()) == 1 and self.call("connect") == 1

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.call("free")
        self.library.ERR_clear_error()
        self.sock.close()

    def call(self, name, *arguments):
        return getattr(self.library, "SSL_" + name)(self.ssl, *arguments)

    def update_keys(self, count):
        """Sends `count` TLS KeyUpdate messages at once, each of which asks the server to update its
        key too."""
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        for _ in range(count):
            self.call("key_update", 1)
            self.call("do_handshake")
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)

    def is_served(self):
        request, response = head("GET", "/livez"), ctypes.create_string_buffer(4096)
        self.call("write", request, len(request))
        return self.call("read", response, len(response)) > 0 and response.raw.startswith(
            b"HTTP/1.1 200"
        )


def test_endless_key_updates_and_renegotiation_are_refused(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    with RawTls(node, ssl.TLSVersion.TLSv1_3) as client:
        client.update_keys(3)
        assert client.is_served()
        client.update_keys(1000)
        assert not client.is_served()
    assert node.metrics()[BAD_RECORDS] == 1
    with RawTls(node, ssl.TLSVersion.TLSv1_2) as client:
        assert client.is_served() and client.call("renegotiate") == 1
        result = client.call("do_handshake")
        assert (
            client.call("get_error", result) == client.ERROR_SSL
        ), "the renegotiation was not refused by an alert"
    stop(node)


# ---- large request bodies from unauthenticated clients ----


def test_large_bodies_need_authentication(new_cluster):
    """Checks that an unauthenticated request with a large body is refused without waiting for the
    body."""
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    unknown = "Authorization: Bearer trl_" + "0" * 64
    root = f"Authorization: Bearer {cluster.keys.root}"
    count = 0
    for length, start in (
        ("Content-Length: 16385", b""),
        (f"Content-Length: {MIB}", b""),
        ("Transfer-Encoding: chunked", b"8000\r\n" + bytes(16385)),
    ):
        for lines in ([], [unknown], [root, root], ["Expect: 100-continue"]):
            for earlier in (b"", head("GET", "/v1/status", root)):
                with Session(node, cluster.tls) as session:
                    session.sock.sendall(earlier + head("PUT", "/v1/kv/a", length, *lines) + start)
                    if earlier:
                        expect(read_response(session.stream), 200)
                    response = read_response(session.stream)
                    # For a pipelined or chunked request, h2o may send 100 Continue before the node
                    # checks the token.
                    if (earlier or start) and response.status == 100:
                        response = read_response(session.stream)
                    expect_denial(response, 401, "unauthenticated")
                    assert session.stream.read() == b""
                count += 1
        with Session(node, None) as session:
            session.sock.sendall(head("PUT", "/v1/kv/a", length, root) + start)
            expect_denial(read_response(session.stream), 403, "tls_required")
    assert node.metrics()[denied("unauthenticated")] == count

    # A login has no token, and its small body may follow in chunks.
    with Session(node, cluster.tls) as session:
        lines = "Transfer-Encoding: chunked", "Expect: 100-continue"
        session.sock.sendall(head("POST", "/v3/auth/authenticate", *lines))
        expect(read_response(session.stream), 100)
        login = b'{"name":"root","password":"%s"}' % cluster.keys.root.encode()
        session.sock.sendall(b"%x\r\n%s\r\n0\r\n\r\n" % (len(login), login))
        expect(read_response(session.stream), 200, "token")

    # Each request on a connection is authenticated separately. Refusing a request with a small body
    # keeps the connection open.
    with Session(node, cluster.tls) as session:
        expect_denial(session.request("PUT", "/v1/kv/a", bytes(16384)), 401, "unauthenticated")
        expect(session.request("PUT", "/v1/kv/a", bytes(MIB), cluster.headers), 201)
        session.sock.sendall(head("PUT", "/v1/kv/a", f"Content-Length: {MIB}") + bytes(1000))
        expect_denial(read_response(session.stream), 401, "unauthenticated")
    stop(node)


def test_pipelining_needs_authentication(new_cluster):
    """Checks that only the first pipelined request of an unauthenticated client is served, because
    the rest would escape the time limit for such clients."""
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    for request in (
        head("GET", "/livez"),
        head("GET", "/livez", "Transfer-Encoding: chunked") + b"0\r\n\r\n",
    ):
        assert reply_to(node, request * 20).count(b"HTTP/1.1 200") == 1
    stop(node)


def test_handshakes_from_many_addresses_do_not_block_a_client(new_cluster):
    """Checks that a new client is served promptly while stalled handshakes from 400 addresses hold
    all memory for handshakes."""
    cluster = new_cluster(1, ["--client-memory", "32MiB"], secured=True)
    with contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        for number in range(400):
            source = f"127.0.{1 + number // 200}.{1 + number % 200}"
            stack.enter_context(connect(node, source=source)).sendall(b"\x16")
        with Session(node, cluster.tls, cluster.headers) as session:
            expect(session.request("GET", "/v1/status"), 200)
        wait_metric(node, handshakes("evicted"), 1)
        stop(node)


def test_unread_responses_do_not_block_a_client(new_cluster):
    """Checks that a new client is served promptly while outsiders at its address hold all memory
    for handshakes in responses that they do not read."""
    cluster = new_cluster(1, ["--client-memory", "32MiB"], secured=True)
    with contextlib.ExitStack() as stack:
        node = cluster.nodes[0]
        outsiders = [stack.enter_context(socket.socket()) for _ in range(150)]
        for i, sock in enumerate(outsiders):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
            sock.settimeout(TIMEOUT)
            sock.connect((node.host, node.port))
            outsiders[i] = stack.enter_context(
                cluster.tls.wrap_socket(sock, server_hostname=node.host)
            )
        with Session(node, cluster.tls, cluster.headers) as monitor:
            expect(monitor.request("GET", "/v1/status"), 200)
            for sock in outsiders:
                sock.sendall(head("GET", "/ui/chart.min.js"))

            def held_bytes():
                metrics = monitor.request("GET", "/metrics").body
                return int(re.search(rb"\ntrilith_http_preauth_bytes (\d+)", metrics)[1])

            wait_for(lambda: held_bytes() > 10 * MIB, 20, "the responses to fill the memory", node)
        began = time.monotonic()
        with Session(node, cluster.tls, cluster.headers) as session:
            expect(session.request("GET", "/v1/status"), 200)
        seconds = time.monotonic() - began
        at_most("a new client's first request beside unread responses", seconds, 1, " s")
        wait_metric(node, "trilith_http_preauth_evicted_total", 1)
        stop(node)


def test_reset_connections_release_their_memory(new_cluster):
    """Checks that the node frees its memory when TLS clients reset their connections at any stage,
    even with unsent responses."""
    cluster = new_cluster(1, secured=True)
    node, root = cluster.nodes[0], f"Authorization: Bearer {cluster.keys.root}"
    expect(node.put("large", bytes(MIB)), 201)
    # Record the memory held for clients as a baseline. It is not zero, because it includes the
    # /metrics response itself.
    held = node.metrics()["trilith_http_held_bytes"]
    requests = (
        b"",
        head("GET", "/v1/kv/large", root) * 4,
        head("PUT", "/v1/kv/a", root, "Content-Length: 99999") + bytes(20000),
        head("POST", "/v1/tokens", root, "Content-Length: 12") + b'{"name":"a"}',
        head("DELETE", "/v1/tokens/a", root),
    )
    for number in range(60):
        with connect(node, cluster.tls) as sock:
            sock.sendall(requests[number % len(requests)])
            if number % 2 == 0:
                assert node.request("GET", "/livez").status == 200
            sock.setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", number % 3 == 0, 0)
            )
    wait_for(
        lambda: node.metrics()["trilith_http_held_bytes"] < held + 16384,
        20,
        "the memory to be released",
        node,
    )
    with connect(node, cluster.tls) as sock:
        sock.sendall(requests[1])
        sock.recv(1)
        stop(node)
