"""Helpers for the tests of secured clusters: clients with chosen credentials, and certificates."""

import http.client
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import tempfile
import time

from lib.cluster import Response, wait_for

TIMEOUT = 60  # Seconds after which a missing response counts as a hang.
PATIENCE = 30  # Seconds for which a request is repeated during an election.
MIB = 1 << 20
JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
UNKNOWN_TOKEN = "trl_" + "0" * 64
SECRET_REFUSALS = 'trilith_peer_connections_refused_total{reason="secret"}'


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def denied(code):
    return f'trilith_http_denied_total{{code="{code}"}}'


def handshakes(result):
    return f'trilith_tls_handshakes_total{{result="{result}"}}'


def read(path):
    with open(path) as file:
        return file.read()


def replace(path, *lines):
    """Replaces a file in one step, so that a node never reads half of it."""
    with open(path + ".new", "w") as file:
        file.write("".join(line + "\n" for line in lines))
    os.replace(path + ".new", path)


# ---- HTTP clients with explicit credentials ----


def connect(node, tls=None, name=None, port=None, source="127.0.0.1"):
    """Connects to the node, with TLS if a context is given, and returns the socket. Reads fail if
    the node closes TLS without close_notify."""
    sock = socket.create_connection((node.host, port or node.port), TIMEOUT, (source, 0))
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if not tls:
        return sock
    return tls.wrap_socket(sock, server_hostname=name or node.host, suppress_ragged_eofs=False)


def handshake_error(node, context, name=None):
    """Returns OpenSSL's reason why a handshake with the node fails, or None if it succeeds."""
    try:
        connect(node, context, name).close()
    except ssl.SSLError as error:
        return error.reason
    return None


def head(method, path, *lines):
    """Returns the request line and headers of an HTTP/1.1 request as bytes."""
    host = () if any(line.startswith("Host:") for line in lines) else ("Host: localhost",)
    return "\r\n".join((f"{method} {path} HTTP/1.1", *host, *lines, "", "")).encode()


def read_response(stream):
    """Reads one response, which may be an interim one, from the file of a socket."""
    line = stream.readline()
    assert line.startswith(b"HTTP/1."), line
    headers = http.client.parse_headers(stream)
    return Response(
        int(line.split()[1]), headers, stream.read(int(headers.get("Content-Length", 0)))
    )


def read_to_end(sock):
    """Returns all bytes until the other side closes or resets the connection."""
    received = b""
    try:
        while data := sock.recv(65536):
            received += data
    except ConnectionResetError:
        pass
    return received


class Session:
    """An HTTP connection that sends only the given headers, and not the cluster's root token."""

    def __init__(self, node, tls, headers=None):
        self.sock, self.headers = connect(node, tls), headers or {}
        self.stream = self.sock.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()
        self.sock.close()

    def request(self, method, path, body=b"", headers=None):
        """Sends a request, encoding a body that is not bytes as JSON. Retries if an election kept
        the request from being executed."""
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        lines = [f"{name}: {value}" for name, value in {**self.headers, **(headers or {})}.items()]
        end = time.monotonic() + PATIENCE
        while True:
            self.sock.sendall(head(method, path, *lines, f"Content-Length: {len(body)}") + body)
            response = read_response(self.stream)
            is_early = (
                response.status == 503
                and b'"outcome":"not_executed"' in response.body
                and b"starting" not in response.body
            )
            if not is_early or time.monotonic() > end:
                return response
            time.sleep(0.05)


def ask(node, headers, method, path, body=b"", tls=True):
    """Sends one request with only these headers. `tls` is a TLS context, True for the cluster's
    context, or None for plain HTTP."""
    with Session(node, node.cluster.tls if tls is True else tls, headers) as session:
        return session.request(method, path, body)


def expect(response, status, code=None):
    assert response.status == status, response
    assert code is None or f'"{code}"'.encode() in response.body, response
    return response


def expect_denial(response, status, code):
    """Checks that a request was denied with this status and code, and that the headers reveal
    nothing about the cluster."""
    assert expect(response, status).json()["error"]["code"] == code, response
    assert not [name for name in response.headers if name.lower().startswith("trilith-")]
    assert response.headers.get("WWW-Authenticate") == ("Bearer" if status == 401 else None)


def requests_for(key):
    """Returns the requests that read and that write a key in each HTTP API. The key must be
    percent-encoded and have no slash."""
    reads = [
        ("GET", f"/v1/kv/{key}"),
        ("GET", f"/keys/{key}"),
        ("GET", f"/key-value-store/{key}"),
        ("GET", f"/kvs?key={key}"),
    ]
    writes = [
        ("PUT", f"/v1/kv/{key}", b"1"),
        ("POST", f"/v1/kv/{key}?op=incr"),
        ("POST", f"/v1/kv/{key}?op=append", b"1"),
        ("DELETE", f"/v1/kv/{key}"),
        ("POST", f"/keys/{key}", {"type": "PUT", "value": ["a"]}, JSON),
        ("POST", f"/keys/{key}", {"type": "APPEND", "value": "b"}, JSON),
        ("PUT", f"/key-value-store/{key}", {"value": 1}, JSON),
        ("DELETE", f"/key-value-store/{key}"),
        ("PUT", "/kvs", f"key={key}&value=1".encode(), FORM),
        ("DELETE", f"/kvs?key={key}"),
        ("PUT", f"/v1/kv/{key}", b'["last"]', JSON),
    ]
    return reads, writes


def add_token(node, name, **fields):
    """Creates an access token, waits until every running node knows it, and returns the token
    string."""
    headers = {**node.cluster.headers, "Trilith-All-Keys": "true"}
    made = expect(ask(node, headers, "POST", "/v1/tokens", {"name": name, **fields}), 201).json()
    for late in node.cluster.nodes:
        if late.address in made["lagging"] and late.running:
            wait_for(lambda: name in token_names(late), 20, f"the token {name}", late)
    return made.get("token")


def token_names(node):
    return [token["name"] for token in node.request("GET", "/v1/tokens").json().get("tokens", [])]


def listed_token(node, name):
    tokens = node.request("GET", "/v1/tokens").json()["tokens"]
    return next(token for token in tokens if token["name"] == name)


def status_with(node, token):
    """Returns the HTTP status of GET /v1/status with this token. That request needs no quorum."""
    return ask(node, bearer(token), "GET", "/v1/status").status


# ---- waiting for nodes and stopping them ----


def wait_live(node):
    def is_live():
        try:
            return ask(node, {}, "GET", "/livez", tls=None).status == 200
        except OSError:
            return False

    wait_for(is_live, 30, f"{node.address} to listen", node)


def wait_logged(node, pattern, since=0):
    wait_for(
        lambda: re.search(pattern, node.log_text()[since:]),
        20,
        f"`{pattern}` in the log of {node.address}",
        node,
    )


def wait_metric(node, name, least):
    wait_for(lambda: node.metrics()[name] >= least, 20, f"{name} to reach {least}", node)


def security_of(node):
    return expect(node.request("GET", "/v1/status"), 200).json()["security"]


def elections_of(nodes):
    return sum(
        value
        for node in nodes
        for name, value in node.metrics().items()
        if name.startswith("trilith_raft_elections_started_total")
    )


def stop(*nodes):
    """Stops the nodes with SIGTERM and checks that they exit with 0. In a sanitizer build, this
    also detects leaks."""
    for node in nodes:
        node.process.send_signal(signal.SIGTERM)
    for node in nodes:
        assert node.wait(TIMEOUT) == 0, node.log_text()[-3000:]


# ---- creating certificates with openssl ----


def openssl(*words):
    # The search for the primes of a large RSA key takes seconds of CPU time, and varies widely.
    done = subprocess.run(
        ["openssl", *words],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=10 * TIMEOUT,
    )
    assert done.returncode == 0, done


def curve(name):
    return "ec", "-pkeyopt", f"ec_paramgen_curve:{name}"


P_256 = curve("P-256")


class Certificate:
    """A key and its certificate in files. Without an issuer it is a CA. With negative days it has
    expired. `period` replaces `days` by the Unix times of the beginning and the end. `key_file`
    names an existing key. `kind` has the arguments of -newkey, `signing` further options for the
    signature, and `extensions` further extensions. A host is an IP address, or has the prefix DNS:
    or IP:."""

    def __init__(
        self,
        directory,
        name,
        issuer=None,
        subject=None,
        days=30,
        usage="serverAuth,clientAuth",
        hosts=("127.0.0.1",),
        period=None,
        key_file=None,
        kind=P_256,
        signing=(),
        extensions=(),
    ):
        self.file, self.key_file = (
            os.path.join(directory, name + ending) for ending in (".pem", ".key")
        )
        key = ["-newkey", *kind, "-nodes", "-keyout", self.key_file]
        request = ["req", *(["-new", "-key", key_file] if key_file else key)]
        request += ["-subj", subject or f"/CN={name}", "-out", self.file]
        request += [word for extension in extensions for word in ("-addext", extension)]
        if issuer is None:
            openssl(*request, "-x509", "-days", str(days))
            return
        names = ",".join(
            host if host.startswith(("DNS:", "IP:")) else f"IP:{host}" for host in hosts
        )
        openssl(
            *request, "-addext", f"subjectAltName={names}", "-addext", f"extendedKeyUsage={usage}"
        )
        # An expired certificate needs explicit dates, because OpenSSL 3.5 rejects a negative -days.
        if days < 0:
            period = (time.time() + (days - 1) * 86400, time.time() + days * 86400)
        if period:
            self.sign_for(
                issuer, *(time.strftime("%Y%m%d%H%M%SZ", time.gmtime(moment)) for moment in period)
            )
            return
        command = ["x509", "-req", "-in", self.file, "-CA", issuer.file, "-CAkey", issuer.key_file]
        command += ["-days", str(days), "-copy_extensions", "copy"]
        openssl(*command, *signing, "-out", self.file)

    def sign_for(self, issuer, begin, end):
        """Signs the certificate for the period from `begin` to `end`. This uses `openssl ca`, the
        only command in OpenSSL 3.0 that accepts dates."""
        with tempfile.TemporaryDirectory() as directory:
            replace(f"{directory}/index")
            replace(
                f"{directory}/conf",
                "[ca]",
                "default_ca = own",
                "[own]",
                f"database = {directory}/index",
                "policy = names",
                f"serial = {directory}/serial",
                "copy_extensions = copy",
                "[names]",
                "commonName = supplied",
            )
            command = ["ca", "-batch", "-notext", "-config", f"{directory}/conf"]
            command += ["-outdir", directory, "-rand_serial", "-md", "sha256"]
            command += ["-cert", issuer.file, "-keyfile", issuer.key_file]
            command += ["-startdate", begin, "-enddate", end]
            openssl(*command, "-in", self.file, "-out", f"{directory}/signed")
            replace(self.file, read(f"{directory}/signed"))
