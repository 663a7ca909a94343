"""Tests TLS on the client port, and client certificates."""

import os
import re
import shutil
import socket
import ssl
import time

import pytest

from lib.cluster import Keys, trusting, wait_for
from lib.etcd_api import Grpc, expect_error
from lib.secured import (
    MIB,
    TIMEOUT,
    UNKNOWN_TOKEN,
    Certificate,
    Session,
    add_token,
    ask,
    bearer,
    connect,
    denied,
    expect,
    expect_denial,
    handshake_error,
    handshakes,
    head,
    listed_token,
    read,
    read_response,
    read_to_end,
    replace,
    stop,
    wait_logged,
    wait_metric,
)

pytestmark = pytest.mark.needs("openssl", "py:hpack")


# ---- TLS on the client port ----


@pytest.fixture
def node(new_cluster):
    """A secured node with aliases. It must see no invalid TLS record, and must stop cleanly."""
    cluster = new_cluster(1, ["--alias", "db.example.com,192.0.2.7"], secured=True)
    cluster.tls.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    [node] = cluster.nodes
    yield node
    assert node.metrics()["trilith_tls_bad_records_total"] == 0
    stop(node)


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion.TLSv1_1 is deprecated")
def test_handshakes_need_a_known_name_and_modern_algorithms(node):
    cluster = node.cluster
    strict = trusting(cluster.keys.ca_file)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    for name in ("127.0.0.1", "localhost", "::1", "db.example.com", "192.0.2.7"):
        assert not handshake_error(node, strict, name), name
    for name in ("example.com", "x.db.example.com", "192.0.2.8"):
        assert handshake_error(node, strict, name) == "CERTIFICATE_VERIFY_FAILED", name
    other = Keys(os.path.join(cluster.dir, "other"))
    assert handshake_error(node, trusting(other.ca_file)) == "CERTIFICATE_VERIFY_FAILED"

    def client(version, ciphers="ALL"):
        context = trusting(cluster.keys.ca_file)
        context.set_ciphers(ciphers + ":@SECLEVEL=0")
        context.minimum_version = context.maximum_version = version
        return context

    for version, name in ((ssl.TLSVersion.TLSv1_2, "TLSv1.2"), (ssl.TLSVersion.TLSv1_3, "TLSv1.3")):
        context = client(version)
        for offered, chosen in ((["http/1.1"], "http/1.1"), (["other"], None)):
            context.set_alpn_protocols(offered)
            with Session(node, context, cluster.headers) as session:
                expect(session.request("GET", "/v1/status"), 200)
                assert session.sock.version() == name
                assert session.sock.selected_alpn_protocol() == chosen
                assert not session.sock.session.has_ticket and not session.sock.session.id
    assert handshake_error(node, client(ssl.TLSVersion.TLSv1_1)) == "TLSV1_ALERT_PROTOCOL_VERSION"
    weak = client(ssl.TLSVersion.TLSv1_2, "ALL:!AESGCM:!CHACHA20")
    assert "HANDSHAKE_FAILURE" in handshake_error(node, weak)
    wait_metric(node, handshakes("failed"), 6)


def test_a_request_may_arrive_byte_by_byte(node):
    """Each byte has its own TCP segment, and each byte of the request its own TLS record."""
    cluster, authorization = node.cluster, f"Authorization: Bearer {node.cluster.keys.root}"
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = cluster.tls.wrap_bio(incoming, outgoing, server_hostname=node.host)
    with connect(node) as sock:

        def complete(step, *arguments):
            while True:
                try:
                    return step(*arguments)
                except ssl.SSLWantReadError:
                    for byte in outgoing.read():
                        sock.send(bytes([byte]))
                        time.sleep(0)
                    received = sock.recv(65536)
                    assert received, "the connection was closed"
                    incoming.write(received)

        complete(tls.do_handshake)
        for byte in head("PUT", "/v1/kv/bytes", authorization, "Content-Length: 5") + b"value":
            tls.write(bytes([byte]))
        assert complete(tls.read, 65536).startswith(b"HTTP/1.1 201")
    assert node.get("bytes").body == b"value"


def test_pipelined_large_and_slowly_read_messages_are_intact(node):
    cluster, authorization = node.cluster, f"Authorization: Bearer {node.cluster.keys.root}"
    with Session(node, cluster.tls) as session:
        increment = head("POST", "/v1/kv/n?op=incr", authorization, "Content-Length: 0")
        session.sock.sendall(increment * 200)
        sums = [read_response(session.stream).json()["value"] for _ in range(200)]
        assert sums == list(range(1, 201))

    value = os.urandom(MIB)
    for size in (16383, 16384, 16385, 65536, MIB):
        assert node.put("large", value[:size]).status in (200, 201)
        assert node.get("large").body == value[:size]
    with Session(node, cluster.tls) as session:
        lines = authorization + "  ", "Transfer-Encoding: chunked", "Expect: 100-continue"
        session.sock.sendall(head("PUT", "/v1/kv/chunked", *lines))
        expect(read_response(session.stream), 100)
        session.sock.sendall(b"%x\r\n%s\r\n0\r\n\r\n" % (MIB, value))
        expect(read_response(session.stream), 201)

    # The client has a small buffer and reads late, which forces the server to queue encrypted
    # output.
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
    sock.settimeout(TIMEOUT)
    sock.connect((node.host, node.port))
    with cluster.tls.wrap_socket(
        sock, server_hostname=node.host, suppress_ragged_eofs=False
    ) as sock:
        sock.sendall(
            head("GET", "/v1/kv/large", authorization)
            + head("GET", "/v1/kv/chunked", authorization, "Connection: close")
        )
        with sock.makefile("rb") as stream:
            for _ in range(2):
                assert node.get("large").body == value
                assert read_response(stream).body == value
            assert stream.read() == b""

    for lines, status in (([authorization], b"200"), ([], b"401")):
        with connect(node, cluster.tls) as sock:
            sock.sendall(head("GET", "/v1/kv/n", *lines, "Connection: close"))
            assert read_to_end(sock).split()[1] == status
    with connect(node, cluster.tls) as sock:
        sock.unwrap()  # unwrap() returns only when the server has sent its own close_notify.


def test_a_node_stops_despite_an_unfinished_handshake(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    with connect(node, cluster.tls), connect(node) as unfinished:
        unfinished.send(b"\x16")
        assert node.ready()
        stop(node)


def test_plain_http_serves_only_probes_unless_it_is_allowed(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    for path in ("/livez", "/readyz", "/health"):
        assert "Trilith-Node" not in expect(ask(node, {}, "GET", path, tls=None), 200).headers
    paths = ("/v1/kv/a", "/metrics", "/readyz?verbose", "/ui/", "/version", "/no/route")
    for path in paths:
        expect_denial(ask(node, cluster.headers, "GET", path, tls=None), 403, "tls_required")
    assert node.metrics()[denied("tls_required")] == len(paths)
    stop(node)
    cluster.wait_ready([node.start(["--allow-plain-http"])])
    expect_denial(ask(node, {}, "PUT", "/v1/kv/a", tls=None), 401, "unauthenticated")
    expect(ask(node, cluster.headers, "PUT", "/v1/kv/a", b"1", tls=None), 201)
    assert node.get("a").body == b"1" and node.metrics()["trilith_plain_requests_total"] == 1


# ---- client certificates ----


def test_a_client_certificate_authenticates_its_common_name(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
    forged = Certificate(cluster.dir, "forged-ca", subject="/CN=ca")
    clients = shutil.copy(ca.file, os.path.join(cluster.dir, "clients.pem"))
    cluster.wait_ready([node.start(["--tls-client-ca", clients])])
    assert add_token(node, "app", write=["app/"], certificate=True) is None
    bearer_token = add_token(node, "text", admin=True)

    def client(subject, issuer=ca, **options):
        certificate = Certificate(cluster.dir, "client", issuer, subject, **options)
        context = trusting(cluster.keys.ca_file)
        context.load_cert_chain(certificate.file, certificate.key_file)
        return context

    rejected = (
        client("/CN=app", forged),
        client("/CN=app", None),
        client("/CN=app", days=-1),
        client("/CN=app", usage="serverAuth"),
        client("/CN=app/CN=app"),
    )
    for context in (
        cluster.tls,
        *rejected,
        client("/O=app"),
        client("/CN=App"),
        client("/CN=text"),
        client("/CN=root"),
    ):
        response = ask(node, {}, "GET", "/v1/status", tls=context)
        expect_denial(response, 401, "unauthenticated")
        assert (b"certificate is not accepted" in response.body) == (context in rejected)
        expect(ask(node, bearer(bearer_token), "GET", "/v1/tokens", tls=context), 200)
    wait_logged(node, "event=audit_certificate_refused .*name=root")
    lines = re.findall(
        r"event=audit_certificate_refused .*?client=127\.0\.0\.1:\d+ (.*)", node.log_text()
    )
    reasons = (
        "",
        "self-signed",
        "has expired",
        "purpose",
        "several common names",
        "no common name",
        *(f'name={name} reason="no certificate token' for name in ("App", "text", "root")),
    )
    assert len(lines) == len(reasons), lines
    assert all(reason in line for reason, line in zip(reasons, lines)), lines
    right = client("/O=shop/CN=app")
    expect(ask(node, {}, "PUT", "/v1/kv/app/large", bytes(MIB), tls=right), 201)
    right.maximum_version = ssl.TLSVersion.TLSv1_2
    with Session(node, right) as session:
        expect(session.request("PUT", "/v1/kv/app/a"), 201)
        expect_denial(session.request("PUT", "/v1/kv/other"), 403, "forbidden")
        expect_denial(
            session.request("GET", "/v1/status", headers=bearer(UNKNOWN_TOKEN)),
            401,
            "unauthenticated",
        )
        for content, status in ((forged, 401), (ca, 200)):
            replace(clients, read(content.file))
            wait_for(
                lambda: session.request("GET", "/v1/status").status == status,
                20,
                "the changed CAs",
                node,
            )
        expect(node.request("DELETE", "/v1/tokens/app"), 200)
        expect_denial(session.request("GET", "/v1/status"), 401, "unauthenticated")
    stop(node)


def test_the_audit_of_refused_certificates_is_limited(new_cluster):
    """Checks that a refused client certificate is logged once per connection, and that attackers
    can neither flood the log nor suppress other lines."""
    cluster = new_cluster(1, secured=True, start=False)
    node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
    cluster.wait_ready([node.start(["--tls-client-ca", ca.file])])
    certificate = Certificate(cluster.dir, "app", ca, "/CN=app")
    context = trusting(cluster.keys.ca_file)
    context.load_cert_chain(certificate.file, certificate.key_file)
    reader = add_token(node, "reader")
    add_token(node, "app", certificate=True, expires_in=1)
    wait_for(lambda: listed_token(node, "app")["expired"], 20, "the token to expire", node)
    with Grpc(node, tls=context) as grpc:
        for _ in range(3):
            expect_error(grpc.call("put", key=b"a"), 7)
        address = "%s:%d" % grpc.sock.getsockname()
    for _ in range(14):
        expect_denial(ask(node, {}, "PUT", "/v1/kv/a", tls=context), 401, "unauthenticated")
    expect(ask(node, bearer(reader), "POST", "/v1/scrub"), 403)
    stop(node)
    lines = re.findall("event=audit_certificate_refused .*?(client=.*)", node.log_text())
    assert len(lines) == 10
    assert lines[0] == f'client={address} name=app reason="the token has expired"'
    assert re.search(
        "(?s)name=reader .*status=403.*event=audit_suppressed .*kind=certificates count=5\n",
        node.log_text(),
    )


def test_a_client_certificate_expires_on_open_connections(new_cluster):
    """Checks that a client certificate grants access only during its validity period, even on
    connections that stay open."""
    cluster = new_cluster(1, secured=True, start=False)
    node, ca = cluster.nodes[0], Certificate(cluster.dir, "ca")
    cluster.wait_ready([node.start(["--tls-client-ca", ca.file])])
    add_token(node, "app", write=[""], certificate=True)
    end, context = int(time.time()) + 15, trusting(cluster.keys.ca_file)
    certificate = Certificate(cluster.dir, "app", ca, period=(end - 13, end))
    context.load_cert_chain(certificate.file, certificate.key_file)
    with (
        Session(node, context) as session,
        Session(node, context) as watcher,
        Grpc(node, tls=context) as grpc,
    ):
        wait_for(
            lambda: session.request("GET", "/v1/status").status == 200,
            20,
            "the certificate to be valid",
            node,
        )
        grpc.must("put", key=b"a", value=b"1")
        watcher.sock.sendall(head("GET", "/v1/watch?prefix="))
        while (response := session.request("GET", "/v1/status")).status == 200:
            assert time.time() < end + TIMEOUT
            time.sleep(0.1)
        assert time.time() >= end
        expect_denial(response, 401, "unauthenticated")
        assert read_to_end(session.sock) == b""
        watched = read_to_end(watcher.sock)
        assert watched.startswith(b"HTTP/1.1 200"), watched
        assert b"certificate is not accepted" in watched, watched
        expect_error(grpc.call("put", key=b"a", value=b"2"), 16)
        read_to_end(grpc.sock)
    assert node.get("a").body == b"1"
    stop(node)
