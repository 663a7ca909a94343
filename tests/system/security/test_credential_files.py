"""Tests how a node loads, reloads and protects its secret and its certificates."""

import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import time

import pytest

from lib.cluster import Keys, trusting, wait_for
from lib.secured import (
    TIMEOUT,
    Certificate,
    Session,
    ask,
    bearer,
    expect,
    expect_denial,
    handshake_error,
    openssl,
    read,
    replace,
    security_of,
    status_with,
    stop,
    wait_logged,
)
from lib.server_process import ABORTED
from lib.terminal import NodeTerminal

pytestmark = pytest.mark.needs("openssl")


def fails_to_start(node, options, text, env=None, code=2):
    since = len(node.log_text()) if os.path.exists(node.log) else 0
    node.start(options, env).wait_exit(code, timeout=TIMEOUT)
    assert text in node.log_text()[since:], options


def replace_with(path, content):
    """Replaces a file atomically. `content` is the new text, a function that creates the file, or
    None to remove the file."""
    if content is None:
        os.remove(path)
    elif callable(content):
        content(path + ".new")
        os.replace(path + ".new", path)
    else:
        replace(path, content)


def symlink_loop(path):
    """Creates a symlink that will point to itself, so that not even root can read the path."""
    os.symlink(path.removesuffix(".new"), path)


def check_bad_files(cluster, options, cases):
    """Tests invalid credential files with --check-config, at startup and on a running node. Each
    case is (path, content, expected message). Only an invalid secret prevents the start."""
    node = cluster.nodes[0]
    for path, content, text in cases:
        good = read(path)
        replace_with(path, content)
        fails_to_start(node, [*options, "--check-config"], text)
        if path == cluster.keys.secret_file:
            fails_to_start(node, [*options, "--start-timeout", "0s"], text, code=1)
        else:
            since = len(node.log_text())
            wait_logged(
                node.start(options), f"(?s)event=reload_failed [^\\n]*{text}.*event=ready", since
            )
            stop(node)
        replace(path, good)
    cluster.wait_ready([node.start(options)])
    with Session(node, cluster.tls, cluster.headers) as session:
        for path, content, text in cases:
            good, since = read(path), len(node.log_text())
            replace_with(path, content)
            wait_logged(node, f"event=reload_failed .*{text}", since)
            assert security_of(node)["reload_failed"]
            assert node.metrics()["trilith_reload_failed"] == 1
            assert session.request("PUT", "/v1/kv/a").status in (200, 201)
            replace(path, good)
        wait_for(lambda: not security_of(node)["reload_failed"], 20, "the good files", node)


def test_an_invalid_secret_file_is_refused(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    node, path, secret = cluster.nodes[0], cluster.keys.secret_file, cluster.keys.secret
    check_bad_files(
        cluster,
        [],
        [
            (path, None, "No such file"),
            (path, "", "is empty"),
            (path, secret[:-1], "line 1 must be 64 hex digits"),
            (path, f"open\n{secret[:-1]}g", "line 2 must be"),
            (path, os.mkfifo, "not a regular file"),
            (path, symlink_loop, "symbolic links"),
            (path, f"{secret}\n{secret.upper()}", "repeats"),
            (path, "\n".join(digit * 64 for digit in "1234"), "too many"),
        ],
    )
    assert secret[:16] not in node.log_text()
    stop(node)
    del cluster.env["TRILITH_SECRET_FILE"]
    fails_to_start(node, [], "--secret-file is missing")
    node.empty()
    for options in (
        ["--allow-plain-http"],
        ["--allow-p384"],
        ["--allow-core-dumps"],
        ["--tls-client-ca", path],
        ["--tls-cert", path, "--tls-key", path],
    ):
        fails_to_start(node, options, "needs --secret-file")
    fails_to_start(node, ["--secret-file", path, "--tls-cert", path], "together")
    fails_to_start(node, ["--secret-file", ""], "empty")


def test_files_that_others_can_write_are_refused(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    node, path, ca = cluster.nodes[0], cluster.keys.secret_file, Certificate(cluster.dir, "ca")
    own = Certificate(cluster.dir, "own", ca)
    options = ["--tls-cert", own.file, "--tls-key", own.key_file, "--tls-client-ca", ca.file]
    cluster.tls = trusting(ca.file)
    # Kubernetes mounts secrets as symlinks, whose own mode 0777 must not be rejected.
    os.rename(path, path + ".data")
    os.symlink(path + ".data", path)
    for mode in (0o620, 0o602):
        os.chmod(path, mode)
        for more in ([], ["--check-config"]):
            fails_to_start(
                node, more, f"--secret-file: other users can write the file (mode {mode:04o})"
            )
    os.chmod(path, 0o440)
    os.chmod(own.key_file, 0o640)
    cluster.wait_ready([node.start(options)])
    assert "event=file_exposed" not in node.log_text()
    for exposed in (path, own.key_file):
        os.chmod(exposed, 0o644)
        wait_logged(node, f'level=warn event=file_exposed .*file="{re.escape(exposed)}"')

    for writable in (path, own.key_file, ca.file):
        os.chmod(writable, 0o666)
    with open(path, "a") as file:
        file.write("open\n")
    for writable in (path, own.key_file, ca.file):
        wait_logged(
            node,
            f'event=reload_failed .*file="{re.escape(writable)}" reason="other users can write',
        )
    expect_denial(ask(node, {}, "GET", "/v1/status"), 401, "unauthenticated")
    assert security_of(node)["not_reloaded"] == ["--secret-file", "--tls-cert", "--tls-client-ca"]
    os.chmod(path, 0o600)
    wait_for(lambda: security_of(node)["open"], 20, "the line `open`", node)
    assert node.log_text().count("event=file_exposed") == 2
    stop(node)


@pytest.mark.needs("setpriv")
def test_a_secured_node_does_not_expose_its_memory(new_cluster):
    """One flag of the kernel controls both core dumps and the user's access to the memory."""
    without_ptrace = ["setpriv", "--bounding-set", "-sys_ptrace", "--inh-caps", "-sys_ptrace"]
    unprivileged = without_ptrace if os.geteuid() == 0 else []

    def is_memory_readable():
        command = [*unprivileged, "sh", "-c", f": < /proc/{node.process.pid}/mem"]
        return subprocess.run(command, capture_output=True, timeout=TIMEOUT).returncode == 0

    def dumped_mappings(pid):
        return int(read(f"/proc/{pid}/coredump_filter"), 16)

    cluster = new_cluster(1, secured=True, start=False)
    node = cluster.nodes[0]
    node.wrapper = unprivileged
    cluster.wait_ready([node.start(["--allow-core-dumps"])])
    assert is_memory_readable() and dumped_mappings(node.process.pid) == dumped_mappings("self")
    stop(node)
    cluster.wait_ready([node.start()])
    expect(node.put("a", b"1"), 201)
    assert not is_memory_readable() and dumped_mappings(node.process.pid) == 0
    _, hard = resource.getrlimit(resource.RLIMIT_CORE)
    resource.prlimit(node.process.pid, resource.RLIMIT_CORE, (hard, hard))
    node.process.send_signal(signal.SIGABRT)
    # The aborted node must not dump core, which waitid() would report as CLD_DUMPED.
    assert os.waitid(os.P_PID, node.process.pid, os.WEXITED | os.WNOWAIT).si_code == os.CLD_KILLED
    node.wait_exit(ABORTED)


@pytest.mark.tier(3)
def test_only_a_valid_certificate_replaces_the_current_one(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    node = cluster.nodes[0]
    ca, next_ca = Certificate(cluster.dir, "ca"), Certificate(cluster.dir, "next-ca", days=60)
    own = Certificate(cluster.dir, "own", ca)
    following = Certificate(cluster.dir, "next", next_ca, days=60)
    expired = Certificate(cluster.dir, "expired", ca, days=-1, key_file=own.key_file)
    encrypted = os.path.join(cluster.dir, "encrypted.key")
    openssl("pkey", "-in", own.key_file, "-aes128", "-passout", "pass:word", "-out", encrypted)
    clients = shutil.copy(ca.file, os.path.join(cluster.dir, "clients.pem"))
    cluster.tls = trusting(ca.file)
    check_bad_files(
        cluster,
        ["--tls-cert", own.file, "--tls-key", own.key_file, "--tls-client-ca", clients],
        [
            (own.file, symlink_loop, "cannot be read"),
            (own.file, read(own.file)[:300], "PEM certificates"),
            (own.file, read(expired.file), "has expired"),
            (own.key_file, read(following.key_file), "does not match"),
            (own.key_file, read(encrypted), "unencrypted"),
            (clients, "text", "PEM certificates"),
        ],
    )
    assert handshake_error(node, trusting(cluster.keys.ca_file))
    expiry = node.metrics()["trilith_certificate_expiry_timestamp_seconds"]
    assert abs(expiry - time.time() - 30 * 86400) < 86400
    with Session(node, cluster.tls, cluster.headers) as session:
        replace(own.file, read(following.file), read(next_ca.file))
        replace(own.key_file, read(following.key_file))
        wait_for(
            lambda: expect(session.request("GET", "/v1/status"), 200)
            and handshake_error(node, cluster.tls),
            20,
            "the next certificate",
            node,
        )
        expect(session.request("GET", "/v1/status"), 200)
    cluster.tls = trusting(next_ca.file)
    assert node.metrics()["trilith_certificate_expiry_timestamp_seconds"] > expiry
    keys, since = Keys(os.path.join(cluster.dir, "next")), len(node.log_text())
    replace(own.file, read(expired.file))
    wait_logged(node, "event=reload_failed .*has expired", since)
    replace(cluster.keys.secret_file, keys.secret)
    wait_logged(node, f"event=credentials_loaded .*secrets={keys.id}", since)
    assert status_with(node, cluster.keys.root) == 401
    cluster.headers = bearer(keys.root)
    assert security_of(node)["not_reloaded"] == ["--tls-cert"]
    assert node.log_text()[since:].count("event=reload_failed") == 1
    stop(node)


def test_a_node_waits_for_its_secret_file(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    node, path = cluster.nodes[0], cluster.keys.secret_file
    os.remove(path)
    node.start()
    for content, text in (
        (cluster.keys.secret[:30], "No such file"),
        (cluster.keys.secret, "64 hex digits"),
    ):
        wait_logged(node, f"event=start_delayed .*{text}")
        for port in (node.port, node.port + 10000):
            with socket.socket() as probe:
                assert probe.connect_ex((node.host, port)) != 0
        assert not os.path.exists(node.dir)
        replace(path, content)
    cluster.wait_ready()
    expect_denial(ask(node, {}, "GET", "/v1/status"), 401, "unauthenticated")
    assert "event=auth_disabled" not in node.log_text()
    stop(node)


def test_a_cluster_forms_before_its_certificates_are_usable(new_cluster):
    """Checks that two nodes form a cluster although the first node's certificate is not yet valid
    and the second's is missing."""
    cluster = new_cluster(2, secured=True, start=False)
    ca, now = Certificate(cluster.dir, "ca"), time.time()
    early = Certificate(cluster.dir, "early", ca, period=(now + 10, now + 86400))
    right = Certificate(cluster.dir, "right", ca)
    missing, clients = f"{cluster.dir}/missing.pem", f"{cluster.dir}/clients.pem"
    first, second = cluster.nodes
    first.start(["--tls-cert", early.file, "--tls-key", early.key_file])
    second.start(["--tls-cert", missing, "--tls-key", right.key_file, "--tls-client-ca", clients])
    # A node whose certificate file is missing uses a certificate derived from the secret.
    cluster.wait_ready([second])
    assert "valid yet" in first.log_text() or time.time() > now + 10, first.log_text()
    token = {"name": "right", "certificate": True}
    expect(ask(second, cluster.headers, "POST", "/v1/tokens", token), 201)
    assert b"--tls-cert" in expect(ask(second, {}, "GET", "/readyz", tls=None), 200).body
    assert security_of(second)["not_reloaded"] == ["--tls-cert", "--tls-client-ca"]
    context = trusting(ca.file, cluster.keys.ca_file)
    context.load_cert_chain(right.file, right.key_file)
    expect_denial(ask(second, {}, "GET", "/v1/status", tls=context), 401, "unauthenticated")
    replace(missing, read(right.file))
    replace(clients, read(ca.file))
    cluster.tls = trusting(ca.file)
    for node in cluster.nodes:
        wait_for(
            lambda: node.ready() and not security_of(node)["reload_failed"],
            30,
            "the certificate",
            node,
        )
        assert b"--tls-cert" not in node.request("GET", "/readyz").body
    expect(ask(second, {}, "GET", "/v1/status", tls=context), 200)
    stop(first, second)


def test_the_terminal_of_a_node_uses_the_current_secret(new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    node = cluster.nodes[0]
    typed = NodeTerminal(node)
    cluster.wait_ready()
    typed.type("print bc", '"blocks":')
    keys = Keys(os.path.join(cluster.dir, "next"))
    since = len(node.log_text())
    replace(cluster.keys.secret_file, keys.secret)
    wait_logged(node, f"event=credentials_loaded .*secrets={keys.id}", since)
    typed.type("slowDisk 0", "\r\n.+\r\n")
    wait_logged(node, "event=audit .*name=root .*status=200", since)
    os.remove(cluster.keys.secret_file)
    typed.type("print bc", "cannot be read")
    os.close(typed.fd)
