"""Runs the table `certificates` of clients/cases.json with any client."""

import contextlib
import json
import os
import socket
import ssl
import subprocess
import threading

from lib.cluster import ROOT
from lib.named_cluster import NAME, with_hosts
from lib.secured import Certificate, read, read_to_end, replace

BODY = b'{"error":{"code":"forbidden","message":"refused","outcome":"not_executed"}}'
REFUSAL = (
    b"HTTP/1.1 403 Forbidden\r\nContent-Type: application/json\r\nConnection: close\r\n"
    b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
)


class Server:
    """A TLS server that records whether a client has connected, and whether it has sent a request.
    It refuses all requests, so that the client ends."""

    def __init__(self, leaf):
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(leaf.file, leaf.key_file)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.has_connection = self.has_request = False
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with self.listener, contextlib.suppress(OSError):
            while True:
                sock, _ = self.listener.accept()
                self.has_connection = True
                threading.Thread(target=self.serve, args=[sock], daemon=True).start()

    def serve(self, sock):
        with contextlib.suppress(OSError), self.context.wrap_socket(sock, server_side=True) as tls:
            if tls.recv(1):
                self.has_request = True
                tls.sendall(REFUSAL)
                read_to_end(tls)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)


def check_certificates(directory, command):
    """Checks which certificates a client accepts. Each line of the command's input has an endpoint
    and a CA file, with which the command attempts a request. Returns how many it accepts."""
    cases = json.loads(read(f"{ROOT}/clients/cases.json"))["certificates"]
    made = {"root": Certificate(directory, "root")}
    for name in ("intermediate", "sibling"):
        made[name] = Certificate(
            directory, name, made["root"], extensions=["basicConstraints=critical,CA:TRUE"]
        )
    issuer = made["intermediate"]
    replace(f"{directory}/hosts", *{f"127.0.0.1 {case.get('host', NAME)}" for case in cases})

    with contextlib.ExitStack() as stack:
        servers, lines = [], ""
        for number, case in enumerate(cases):
            options = {name: case[name] for name in ("days", "usage") if name in case}
            hosts = [case.get("name", f"DNS:{NAME}")]
            leaf = made["leaf"] = Certificate(directory, "leaf", issuer, hosts=hosts, **options)
            trusted = [read(made[name].file) for name in case.get("trusted", ["root"])]
            replace(f"{directory}/{number}.pem", *trusted)
            if not case.get("alone"):
                replace(leaf.file, read(leaf.file), read(issuer.file))
            servers.append(stack.enter_context(contextlib.closing(Server(leaf))))
            lines += f"https://{case.get('host', NAME)}:{servers[-1].port} {number}.pem\n"

        env = {name: value for name, value in os.environ.items() if not name.startswith("TRILITH_")}
        subprocess.run(
            with_hosts("hosts", command),
            input=lines,
            text=True,
            cwd=directory,
            env=env,
            timeout=300,
            check=True,
        )

    wrong = [
        case
        for case, server in zip(cases, servers)
        if not server.has_connection or server.has_request != case["accepted"]
    ]
    assert not wrong, str(wrong)
    return sum(server.has_request for server in servers)
