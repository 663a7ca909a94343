"""Runs the table `certificates` of clients/cases.json with any client."""

import contextlib
import json
import os
import socket
import ssl
import subprocess
import threading

from lib.cluster import ROOT, Cluster
from lib.named_cluster import NAME, with_hosts
from lib.secured import Certificate, denied, read, read_to_end, replace

BODY = b'{"error":{"code":"forbidden","message":"refused","outcome":"not_executed"}}'
REFUSAL = (
    b"HTTP/1.1 403 Forbidden\r\nContent-Type: application/json\r\nConnection: close\r\n"
    b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)
)


def refuse_final_dot(sock, name, context):
    """Refuses a server name that RFC 6066 forbids, as the servers of Go and Java do."""
    return ssl.ALERT_DESCRIPTION_ILLEGAL_PARAMETER if name and name.endswith(".") else None


class Server:
    """A TLS server that records whether a client has connected, and whether it has sent a request.
    It refuses all requests, so that the client ends."""

    def __init__(self, leaf):
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(leaf.file, leaf.key_file)
        self.context.sni_callback = refuse_final_dot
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


def prepare_cases(directory):
    """Returns the cases, and writes a hosts file for their names."""
    cases = json.loads(read(f"{ROOT}/clients/cases.json"))["certificates"]
    replace(f"{directory}/hosts", *{f"127.0.0.1 {case.get('host', NAME)}" for case in cases})
    return cases


def run_client(directory, command, lines):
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


def check_certificates(directory, command):
    """Checks which certificates a client accepts. Each line of the command's input has an endpoint
    and a CA file, with which the command attempts a request. Returns how many it accepts."""
    cases = prepare_cases(directory)
    made = {"root": Certificate(directory, "root")}
    for name in ("intermediate", "sibling"):
        made[name] = Certificate(
            directory, name, made["root"], extensions=["basicConstraints=critical,CA:TRUE"]
        )
    issuer = made["intermediate"]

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

        run_client(directory, command, lines)

    wrong = [
        case
        for case, server in zip(cases, servers)
        if not server.has_connection or server.has_request != case["accepted"]
    ]
    assert not wrong, str(wrong)
    return sum(server.has_request for server in servers)


def check_node_certificates(directory, command):
    """Runs the cases for names with real nodes, which get the name with a final dot: in --address
    if it can be resolved, and otherwise in --alias. The command is that of check_certificates()."""
    cases = [
        {"host": NAME, "name": f"DNS:{NAME}", **case}
        for case in prepare_cases(directory)
        if set(case) <= {"host", "accepted"} or "name" in case
    ]
    # A node issues no wildcards, and its certificate always has 127.0.0.1.
    cases = [
        case
        for case in cases
        if "*" not in case["name"] and (case["accepted"] or case["host"] != "127.0.0.1")
    ]
    with Cluster(len(cases), start=False, secured=True) as cluster:
        lines = ""
        for case, node in zip(cases, cluster.nodes):
            kind, name = case["name"].split(":")
            name += "." if kind == "DNS" else ""
            is_address = name == f"{NAME}."
            address = f"{name if is_address else node.host}:{node.port}"
            words = [node.program, "--address", address, "--view", address, "--data-dir", node.dir]
            words += [] if is_address else ["--alias", name]
            node.spawn(with_hosts(f"{directory}/hosts", words), env={**os.environ, **cluster.env})
            lines += f"https://{case['host']}:{node.port} {cluster.keys.ca_file}\n"
        cluster.wait_ready()

        # The client has no token, so a node counts a denial if its certificate is accepted.
        run_client(directory, command, lines)
        wrong = [
            case
            for case, node in zip(cases, cluster.nodes)
            if (node.metrics()[denied("unauthenticated")] > 0) != case["accepted"]
        ]
    assert not wrong, str(wrong)
