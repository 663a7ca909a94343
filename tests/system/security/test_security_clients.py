"""Tests the command line and the load generator against secured clusters: keys, credentials,
tokens, and the messages of failures.

It runs in a network namespace of its own, where the ports of the demo are free.
"""

import glob
import hashlib
import hmac
import json
import os
import re
import shutil
import signal
import ssl
import stat
import subprocess
import tempfile
import time

import pytest

from lib.certificate_cases import check_certificates, check_node_certificates
from lib.cluster import Cluster, Fake, base_directory, free_ports, program, trusting, wait_for
from lib.named_cluster import NamedCluster, check_addresses, check_rotation
from lib.secured import Certificate, ask, curve, read, wait_logged

pytestmark = [pytest.mark.private_network, pytest.mark.needs("curl", "openssl"), pytest.mark.slow]

TOKEN = re.compile(r"trl_[0-9a-f]{64}")
# A --timeout longer than the test waits for a command, so that the test fails if trilith retries
# instead of failing at once.
NO_RETRY = ("--timeout", "1000")
PATIENCE_S = 90


@pytest.fixture(scope="module", autouse=True)
def environment():
    """Removes the user's credentials from the environment."""
    for name in ("TOKEN_FILE", "CA", "SECRET_FILE", "CLIENT_CERT", "CLIENT_KEY"):
        os.environ.pop(f"TRILITH_{name}", None)


def write(path, text):
    """Replaces the file atomically, because nodes may be reading it."""
    with open(path + ".new", "w") as file:
        file.write(text)
    os.replace(path + ".new", path)
    return path


def run(*words, env=None, name="trilith", wrapper=(), **options):
    done = subprocess.run(
        [*wrapper, program(name), *words],
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
        env={**os.environ, **(env or {})},
        **options,
    )
    assert not re.search(r"[0-9a-f]{64}", done.stderr), done.stderr
    return done


def expect(code, text, *words, **options):
    """Runs trilith, checks its exit code and that it prints `text`, and returns its standard
    output."""
    done = run(*words, **options)
    assert done.returncode == code and text in done.stdout + done.stderr, str(done)
    return done.stdout


def json_of(*words):
    """Runs trilith, which must succeed, and returns its decoded output."""
    return json.loads(expect(0, "", "-o", "json", *words))


def at(*nodes, scheme=""):
    return "-e", ",".join(scheme + node.address for node in nodes)


class Keys:
    def __init__(self):
        self.dir = os.path.join(tempfile.mkdtemp(dir=base_directory()), "keys")
        (self.id,) = json_of("init", self.dir)["secrets"]
        self.secret, self.ca, self.token = (
            os.path.join(self.dir, name) for name in ("secret", "ca.pem", "root.token")
        )
        self.line = read(self.secret)
        self.root = ("--secret-file", self.secret)

    def add(self, node, name, *rights):
        """Creates a token, and returns the command-line options that authenticate with it."""
        text = expect(0, "", *at(node), *self.root, "token", "add", name, *rights)
        assert re.fullmatch(TOKEN.pattern + "\n", text), text
        return "--ca", self.ca, "--token-file", write(os.path.join(self.dir, name + ".token"), text)


def mode(path):
    return stat.S_IMODE(os.stat(path).st_mode)


def test_init_derives_its_files_from_the_secret():
    def derive(line, label):
        return hmac.new(bytes.fromhex(line), label, hashlib.sha256).hexdigest()

    keys, other = Keys(), Keys()
    assert re.fullmatch(r"[0-9a-f]{64}\n", keys.line) and keys.line != other.line
    modes = [mode(path) for path in (keys.dir, keys.secret, keys.token, keys.ca)]
    assert modes == [0o700, 0o600, 0o600, 0o644]
    assert read(keys.token) == f"trl_{derive(keys.line, b'trilith root')}\n"
    assert keys.id == derive(keys.line, b"trilith peer id")[:32]
    content = f"open\n{other.line}{keys.line}"
    write(keys.secret, content)
    output = expect(0, f"Kept {keys.secret}", "init", keys.dir)
    assert keys.id in output, output
    assert other.id in output, output
    assert "`open`" in output, output
    assert not re.search("[0-9a-f]{64}", output), output
    assert read(keys.secret) == content
    assert read(keys.token) == read(other.token)
    assert mode(keys.token) == 0o600
    assert read(keys.ca).count("BEGIN CERTIFICATE") == 2
    for content, message in (
        ("open\n", "only the line `open`"),
        (keys.line[1:], "line 1 must be"),
        ("", "empty"),
    ):
        write(keys.secret, content)
        expect(1, message, "init", keys.dir)
        assert read(keys.secret) == content and read(keys.token) == read(other.token)
    assert sorted(os.listdir(keys.dir)) == ["ca.pem", "root.token", "secret"]
    expect(1, "Not a directory", "init", keys.ca)


# ---- commands on a shared cluster ----


@pytest.fixture(scope="module")
def keys():
    return Keys()


@pytest.fixture(scope="module")
def other():
    """The credentials of another cluster."""
    return Keys()


@pytest.fixture(scope="module")
def cluster(keys):
    """Three nodes with the secret of `keys`, in which `stone` has the value `granite`."""
    with Cluster(3, [*keys.root, "--enable-fault-injection"]) as cluster:
        expect(0, "", *at(cluster.nodes[0]), *keys.root, "put", "stone", "granite")
        yield cluster


def test_credentials_come_from_options_and_variables(cluster, keys, other):
    a = cluster.nodes[0]
    get = ("get", "stone")
    files = ("--ca", keys.ca, "--token-file", keys.token)
    expect(0, "granite", *at(a, scheme="https://"), *files, *get)
    expect(0, "granite", "-e", f"HTTPS://{a.address}/", *files, *get)
    expect(1, "only over TLS", *at(a, scheme="http://"), *keys.root, *get)
    expect(0, "granite", "-e", f"localhost:{a.port}", *files, *get)
    expect(0, "granite", *at(a), *get, env={"TRILITH_SECRET_FILE": keys.secret})
    expect(
        0, "granite", *at(a), *get, env={"TRILITH_CA": keys.ca, "TRILITH_TOKEN_FILE": keys.token}
    )
    overridden = {"TRILITH_CA": other.ca, "TRILITH_TOKEN_FILE": other.token}
    expect(0, "granite", *at(a), *keys.root, *get, env=overridden)
    expect(0, "granite", *at(a), *other.root, *files, *get)
    proxy = Fake(lambda *_: {})
    variables = {
        name: f"http://{proxy.address}" for name in ("https_proxy", "http_proxy", "ALL_PROXY")
    }
    expect(
        0, "granite", *at(a), *keys.root, *get, env={**variables, "no_proxy": "", "NO_PROXY": ""}
    )
    assert not proxy.asked
    proxy.close()


@pytest.mark.tier(3)
def test_wrong_credentials_fail_at_once_with_advice(cluster, keys, other, tmp_path):
    a = cluster.nodes[0]
    rows = write(
        os.path.join(tmp_path, "rows"),
        '{"key":"a","value":"1"}\n{"key":"b","value":"2"}\n{"keys":2}\n',
    )
    backup, unused = os.path.join(tmp_path, "backup"), os.path.join(tmp_path, "unused")
    expect(0, "Saved", *at(a), *keys.root, "backup", backup)
    verbs = (
        ["put", "k", "v"],
        ["status"],
        ["import", rows],
        ["export", unused],
        ["backup", unused],
        ["bench"],
        ["token", "add", "x"],
    )
    with Cluster(1) as plain:
        for where, code, message in (
            (
                (*at(*cluster.nodes), *other.root),
                5,
                "name the cluster's CA with --ca or --secret-file; not executed",
            ),
            (
                (*at(*plain.nodes), *keys.root),
                5,
                "the node does not use TLS; begin the endpoint with http://",
            ),
            (at(a), 1, "only over TLS; use --secret-file"),
            ((*at(a), "--ca", keys.ca), 1, "name a token with --token-file"),
            (
                (*at(*cluster.nodes), "--ca", keys.ca, "--token-file", other.token),
                1,
                "the token is unknown",
            ),
        ):
            for verb in verbs:
                expect(code, message, *where, *NO_RETRY, *verb)
            expect(1, message.removesuffix("; not executed"), *where, *NO_RETRY, "restore", backup)
        # A client with credentials must skip an endpoint without TLS and use the next endpoint.
        expect(0, "granite", *at(*plain.nodes, a), *keys.root, "get", "stone")
        expect(0, "The cluster is open", *at(*plain.nodes, scheme="http://"), *keys.root, "status")
        expect(1, "does not manage tokens", *at(*plain.nodes), "token", "list")
        expect(
            1,
            "the node does not use TLS",
            "-t",
            plain.nodes[0].address,
            *keys.root,
            name="trilith-bench",
        )
    expect(
        5, "certificate is not accepted", *at(a), "--token-file", keys.token, *NO_RETRY, "get", "k"
    )
    one_down = ("-e", f"{a.address},127.0.0.1:{free_ports(1)[0]}")
    expect(5, "certificate is not accepted", *one_down, *other.root, "--timeout", "1", "get", "k")
    expect(3, "", *at(a), *keys.root, "get", "k")
    for option, path, message in (
        ("--token-file", keys.secret, "must have one line"),
        ("--ca", keys.token, "must have PEM"),
        ("--secret-file", keys.token, "line 1 must be"),
        ("--token-file", unused, "No such file"),
        ("--token-file", read(keys.token).strip(), "not its content"),
        ("--ca", "", "is empty"),
    ):
        expect(2, message, *at(a), option, path, "get", "k")

    reader = keys.add(a, "reader", "--read", "only/")
    for verb in (
        ["import", rows],
        ["export", unused],
        ["export", "--consistency", "local", unused],
        ["backup", unused],
        ["restore", backup],
        ["bench"],
        ["token", "list"],
    ):
        done = run(*at(a), *reader, *NO_RETRY, *verb)
        assert done.returncode == 1 and done.stderr.count("(forbidden, HTTP 403)") == 1, done
    assert not os.path.exists(unused)


@pytest.mark.needs("/etc/ssl/certs")
@pytest.mark.parametrize("place", ["file", "folder", "nowhere"])
def test_the_cas_of_the_system_are_trusted_by_default(cluster, keys, other, tmp_path, place):
    """A mount namespace installs the cluster's CA as a system CA."""
    node, certs = cluster.nodes[0], str(tmp_path)
    hashed = subprocess.check_output(
        ["openssl", "x509", "-hash", "-noout", "-in", keys.ca], text=True
    ).strip()
    for name, kind in ("ca-certificates.crt", "file"), (hashed + ".0", "folder"):
        shutil.copy(keys.ca if place == kind else other.ca, os.path.join(certs, name))
    script = 'mount --bind "$0" /etc/ssl/certs && exec "$@"'
    wrapper = ("unshare", "--mount", "sh", "-c", script, certs)
    words = (*at(node), "--token-file", keys.token, "get", "stone")
    outcome = (5, "certificate is not accepted") if place == "nowhere" else (0, "granite")
    expect(*outcome, *words, wrapper=wrapper)
    expect(5, "certificate is not accepted", "--ca", other.ca, *words, wrapper=wrapper)


def test_commands_use_their_credentials_for_discovered_members(cluster, keys, tmp_path):
    a, b, _ = cluster.nodes
    root = (*at(a), *keys.root)
    export = os.path.join(tmp_path, "export")
    short = keys.id[:8]
    secrets = f"Secrets of every node: uses {short}, accepts {short}, 0 outdated connections."
    output = expect(0, secrets, *root, "status")
    assert "open" not in output and "unreachable" not in output, output
    members = json_of(*root, "status")["members"]
    assert [member["security"]["uses"] for member in members] == [keys.id] * 3, members
    wait_for(
        lambda: run(*root, "members", "can-stop", b.address).returncode == 0,
        20,
        "a node that can stop",
    )
    for verb in (
        ["log", "verify"],
        ["log", "verify", "--all"],
        ["log", "show"],
        ["scrub"],
        ["defrag"],
        ["shards"],
        ["export", "--consistency", "local", export],
        ["import", export],
        ["fault", "print", "sl"],
    ):
        expect(0, "", *root, *verb)
    assert "granite" in read(export)


def test_a_token_is_rotated(cluster, keys):
    node = cluster.nodes[0]
    root = (*at(node), *keys.root)

    def check_lifetime(days):
        tokens = json_of(*root, "token", "list")["tokens"]
        (token,) = (token for token in tokens if token["name"] == "job")
        assert token["expires_ms"] - token["created_ms"] == days * 86400_000
        expiry = time.strftime("Z  %FT%TZ  read", time.gmtime(token["expires_ms"] // 1000))
        expect(0, expiry, *root, "token", "list")

    old = keys.add(node, "job", "--read", "st", "--expires", "90d")
    check_lifetime(90)
    text = expect(0, "", *root, "token", "rotate", "job", "--overlap", "1h", "--expires", "7d")
    check_lifetime(7)
    expect(0, "An earlier text of job is valid until 2", *root, "token", "list")
    for options in (
        old,
        ("--ca", keys.ca, "--token-file", write(os.path.join(keys.dir, "next.token"), text)),
    ):
        expect(0, "granite", *at(node), *options, "get", "stone")
    assert TOKEN.fullmatch(json_of(*root, "token", "rotate", "job", "--overlap", "0")["token"])
    expect(1, "the token is unknown", *at(node), *old, *NO_RETRY, "get", "stone")
    expect(0, "", *root, "token", "remove", "job")
    expect(3, "no token has this name", *root, "token", "rotate", "job", "--overlap", "0")


def test_tokens_are_added_listed_and_removed(cluster, keys):
    a, b, _ = cluster.nodes
    root = (*at(a), *keys.root)
    shop = keys.add(a, "shop", "--write", "shop/", "--read", "st", "--read", "a b\x1b")
    expect(0, "", *at(b), *shop, "put", "shop/a", "1")
    expect(0, "granite", *at(b), *shop, "get", "stone")
    expect(1, "may not write", *at(b), *shop, *NO_RETRY, "put", "stone", "1")
    expect(0, "Secrets of every node", *at(b), *shop, "status")
    expect(1, "token_exists", *root, "token", "add", "shop")
    assert (
        expect(0, "common name", *root, "token", "add", "api@k8s:1", "--certificate", "--admin")
        == ""
    )
    added = json_of(*root, "token", "add", "..")
    assert TOKEN.fullmatch(added["token"]) and added["lagging"] == [], added
    listed = {token.pop("name"): token for token in json_of(*root, "token", "list")["tokens"]}
    created = time.strftime("%FT%TZ", time.gmtime(listed["shop"].pop("created_ms") // 1000))
    assert listed["shop"] == {
        "read": ["st", "a b\x1b"],
        "write": ["shop/"],
        "admin": False,
        "certificate": False,
        "backup": False,
        "expired": False,
    }
    rights = 'read "st", read "a b\\u001B", write "shop/"'
    row = f"bearer       {created}  never                 {rights}\n"
    table = expect(0, row, *root, "-o", "table", "token", "list")
    assert re.search(r"^api@k8s:1 +certificate +\S+Z +never +admin$", table, re.MULTILINE), table
    for name in ("shop", "..", "api@k8s:1"):
        expect(0, f"Removed {name}.", *root, "token", "remove", name)
    expect(1, "has been removed", *at(b), *shop, *NO_RETRY, "get", "stone")
    expect(3, "no token has this name", *root, "token", "remove", "shop")
    prefixes = [f"--read={i}" for i in range(33)]
    keys.add(a, "many", *prefixes[:32])
    for words, message in (
        (["add", "a\\b"], "a name must"),
        (["remove", added["token"]], "a name must"),
        (["remove"], "usage"),
        (["add", "x", *prefixes], "at most 32"),
        (["add", "x", "--read", b"\xff"], "UTF-8"),
        (["list", "--admin"], "does not take"),
        (["rotate", "x"], "--overlap is missing"),
        (["add", "x", "--expires", "0"], "from 1s to 3650d"),
        (["add", "x", "--overlap", "1"], "does not take"),
        (["rotate", "x", "--overlap", "3651d"], "from 0s to 3650d"),
    ):
        expect(2, message, *root, "token", *words)
    lines = (
        "token add all --read-all --write 'a b' --admin\ntoken list\n"
        "token remove all --admin\ntoken remove all\nget 'stone'\n"
        f"token add x{' --read p' * 33}\ntoken add x{' --read p' * 70}\ntoken add x --read\n"
    )
    done = run(*root, "shell", input=lines)
    assert done.returncode == 2, done
    assert done.stdout.count("Invalid command.") == 4, done
    assert TOKEN.match(done.stdout), done
    assert 'admin, read "", write "a b"\n' in done.stdout, done
    assert "Removed all.\n'granite'\n" in done.stdout, done


def test_the_load_generators_use_credentials(cluster, keys, other):
    a = cluster.nodes[0]
    user = keys.add(a, "bench", "--write", "trilith-bench/", "--write", "bench/")
    load = ("--mode", "mixed", "--seconds", "1", "--keys", "50", "--connections", "4")
    result = json_of(*at(*cluster.nodes), *user, "bench", *load)
    assert result["ok"] > 0 and result["failed"] == result["not_found"] == 0, result
    assert expect(0, "", *at(a), *user, "scan", "trilith-bench/") == ""
    fill = ("--fill", "--keys", "6", "--connections", "2", "--value-bytes", "1000000")
    for mode_name, options, env in (
        ("put", ("-t", f"https://localhost:{a.port}", *user), {}),
        ("get", ("-t", a.address), {"TRILITH_SECRET_FILE": keys.secret}),
    ):
        result = json.loads(
            expect(0, "", *options, *fill, "--mode", mode_name, name="trilith-bench", env=env)
        )
        assert (result["ok"], result["failed"]) == (6, 0), result
    for code, message, *options in (
        (1, "name the cluster's CA", *other.root),
        (1, "HTTP 403"),
        (1, "HTTP 401", "--ca", keys.ca),
        (1, "right to these keys", *user, "--family", "kvs"),
        (2, "one line", "--token-file", keys.ca),
        (2, "no credentials", *user, "--family", "redis"),
        (2, "at most", "--query", "x" * 513),
    ):
        expect(code, message, "-t", a.address, "--seconds", "1000", *options, name="trilith-bench")


def test_commands_continue_without_a_dead_member(cluster, keys):
    """Kills the node to which `trilith shell` is connected. Checks that the shell continues on
    another member, and that `trilith token` reports the dead node as lagging."""
    victim, b, _ = cluster.nodes
    with subprocess.Popen(
        [program("trilith"), *at(victim), *keys.root, "shell"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as shell:
        try:
            print("get 'stone'", file=shell.stdin, flush=True)
            assert shell.stdout.readline() == "'granite'\n"
            victim.kill()
            output, errors = shell.communicate("get 'stone'\n", timeout=PATIENCE_S)
        finally:
            shell.kill()
    assert output == "'granite'\n" and "from now on" in errors, (output, errors)
    root = (*at(victim, b), *keys.root)
    # Wait until the Raft group that stores access tokens has a leader. Removing an unknown token is
    # a harmless write to that group.
    wait_for(
        lambda: run(*root, "token", "remove", "absent").returncode == 3, 30, "a leader of group 0"
    )
    assert TOKEN.fullmatch(
        expect(0, f"until they catch up: {victim.address}\n", *root, "token", "add", "late").strip()
    )
    warning = f"may accept the token until they catch up: {victim.address}\n"
    expect(5, warning, *root, "token", "remove", "late")
    assert "every node" not in expect(0, f"Secrets of {victim.address}: unknown.", *root, "status")
    cluster.wait_ready([victim.start()])


# ---- commands on clusters of their own ----


def test_a_certificate_must_have_the_name_of_the_endpoint(new_cluster):
    """Checks that the client verifies a certificate against the endpoint's host name, and not
    against the resolved IP address."""
    keys = Keys()
    certificate, key = os.path.join(keys.dir, "own.pem"), os.path.join(keys.dir, "own.key")
    command = ["openssl", "req", "-x509", "-newkey", *curve("P-256"), "-nodes", "-subj", "/CN=own"]
    command += ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate]
    subprocess.run(command, check=True, capture_output=True)
    cluster = new_cluster(1, [*keys.root, "--tls-cert", certificate, "--tls-key", key])
    (node,) = cluster.nodes
    options = (*keys.root, "--ca", certificate)
    expect(0, "", *at(node), *options, "put", "k", "v")
    by_name, advice = f"localhost:{node.port}", "add this name to the node's --alias"
    expect(5, advice, "-e", by_name, *options, *NO_RETRY, "get", "k")
    expect(1, advice, "-t", by_name, *options, name="trilith-bench")


def test_members_are_reached_with_the_scheme_of_the_endpoints(new_cluster):
    keys = Keys()
    cluster = new_cluster(2, [*keys.root, "--allow-plain-http"])
    a, b = cluster.nodes
    # Use another cluster's CA, so that TLS would fail and success proves that the client used plain
    # HTTP.
    token, ca = ("--token-file", keys.token), Keys().ca
    plain, mixed = at(a, scheme="http://"), ("-e", f"http://{a.address},{a.address}")
    expect(0, "Secrets of every node", *plain, *token, "status", env={"TRILITH_CA": ca})
    expect(0, f"Your credentials do not work for {b.address}", *mixed, *token, "--ca", ca, "status")
    expect(0, "Secrets of every node", *at(a, scheme="https://"), *keys.root, "status")


@pytest.mark.parametrize(
    "words, advice",
    [
        (["add", "x"], "remove it and add it again"),
        (["remove", "x"], "repeat the command"),
        (["rotate", "x", "--overlap", "1h"], "the new text is lost"),
        (["set", "x", "--read", "a"], "the rights may have changed"),
    ],
    ids=["add", "remove", "rotate", "set"],
)
def test_a_token_command_of_unknown_outcome_is_not_repeated(words, advice):
    nodes = [Fake(lambda _, method, *__: {} if method == "GET" else None) for _ in range(2)]
    expect(6, advice, *at(*nodes), *NO_RETRY, "token", *words)
    assert sum(method != "GET" for node in nodes for method, *_ in node.asked) == 1
    for node in nodes:
        node.close()


def test_status_shows_the_secrets_of_each_node(new_cluster, tmp_path):
    old, new = Keys(), Keys()
    o, n = old.id[:8], new.id[:8]
    cluster = new_cluster(2, start=False)
    a, b = cluster.nodes
    files = [
        write(os.path.join(tmp_path, f"secret-{node.port}"), "open\n" + old.line)
        for node in cluster.nodes
    ]
    for node, path in zip(cluster.nodes, files):
        node.start(["--secret-file", path])
    cluster.wait_ready()

    def step(contents, *texts):
        for path, content in zip(files, contents):
            write(path, content)
        wait_for(
            lambda: all(text in run(*at(a), *old.root, "status").stdout for text in texts),
            10,
            texts,
        )

    step([], f"every node: uses open, accepts {o} open, 0 outdated", "The cluster is open")
    step([old.line + "open\n"] * 2, f"every node: uses {o}, accepts {o} open, 0 outdated")
    step(
        [old.line + new.line],
        f"{a.address}: uses {o}, accepts {o} {n}, 0 outdated",
        "differ in their secrets",
        f"{b.address} is open",
    )
    step([old.line + new.line, "wrong\n"], f"{b.address} cannot use the file of --secret-file")
    step([old.line + new.line] * 2, f"every node: uses {o}, accepts {o} {n}, 0 outdated")


def test_status_blames_a_misconfigured_member_and_not_the_client(new_cluster):
    keys, other = Keys(), Keys()
    cluster = new_cluster(3, start=False)
    a, _, c = cluster.nodes
    cluster.wait_ready([node.start(keys.root) for node in cluster.nodes])

    def status(*texts):
        wait_for(
            lambda: all(text in run(*at(a), *keys.root, "status").stdout for text in texts),
            20,
            texts,
        )
        return run(*at(a), *keys.root, "status").stdout

    c.kill()
    c.start(other.root)
    assert "name the cluster's CA" not in status("compare this node's --secret-file")
    c.kill()
    c.empty()
    c.start([])
    output = status(f"{c.address} is open: anyone", "start it with their --secret-file")
    assert "http://" not in output, output
    assert re.search(rf"^{c.address} .*\bopen *$", output, re.MULTILINE), output
    wait_for(
        lambda: b"the same --secret-file" in c.request("GET", "/readyz").body,
        20,
        "the cause in /readyz",
        c,
    )


def test_an_expired_certificate_is_explained(tmp_path):
    keys, authority = Keys(), Certificate(tmp_path, "ca")
    expired = Certificate(tmp_path, "expired", authority, days=-1)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(expired.file, expired.key_file)
    node = Fake(lambda *_: {})
    node.server.socket = context.wrap_socket(node.server.socket, server_side=True)
    options = (*keys.root, "--ca", authority.file, *NO_RETRY)
    expect(5, "renew the certificate of the node", *at(node), *options, "status")
    node.close()


def test_commands_authenticate_with_a_client_certificate(new_cluster, tmp_path):
    ca = Certificate(tmp_path, "ca")
    app, unknown = Certificate(tmp_path, "app", ca), Certificate(tmp_path, "unknown", ca)
    cluster = new_cluster(1, secured=True)
    node, root = cluster.nodes[0], ("--secret-file", cluster.keys.secret_file)
    own = ("--client-cert", app.file, "--client-key", app.key_file)
    expect(0, "", *at(node), *root, "token", "add", "app", "--certificate", "--write", "app/")
    expect(1, "needs TLS, and --tls-client-ca on the node", *at(node), *root, *own, "get", "app/a")
    node.kill(signal.SIGTERM)
    cluster.wait_ready([node.start(["--tls-client-ca", ca.file])])
    expect(0, "", *at(node), "--ca", cluster.keys.ca_file, *own, "put", "app/a", "granite")
    # With a client certificate, --secret-file supplies only the CA and not the root token.
    expect(1, "may not write", *at(node), *root, *own, "put", "other", "1")
    both = write(os.path.join(tmp_path, "both.pem"), read(app.key_file) + read(app.file))
    env = {
        "TRILITH_CA": cluster.keys.ca_file,
        "TRILITH_CLIENT_CERT": both,
        "TRILITH_CLIENT_KEY": both,
    }
    expect(0, "granite", *at(node), "get", "app/a", env=env)
    for code, message, certificate, key in (
        (1, "no certificate token has the name", unknown.file, unknown.key_file),
        (2, "does not match", app.file, unknown.key_file),
        (2, "unencrypted PEM key", app.file, app.file),
        (2, "must have PEM certificates", app.key_file, app.key_file),
        (2, "No such file", app.file, "/nowhere"),
        (2, "not its content", app.file, read(app.key_file)),
    ):
        wrong = ("--client-cert", certificate, f"--client-key={key}")
        expect(code, message, *at(node), *root, *wrong, "get", "app/a")
    for half in (own[:2], own[2:]):
        expect(2, "must be given together", *at(node), *root, *half, "get", "app/a")


def certificate_client(name):
    """Returns the command with which certificate_cases.py runs this program."""
    words = (
        "--timeout 60 -e $url get k"
        if name == "trilith"
        else "--connections 1 --seconds 60 -t $url"
    )
    script = f'while read url ca; do "$0" --ca $ca {words} || [ $? -lt 10 ] || exit; done'
    return ["sh", "-c", script, os.path.abspath(program(name))]


def test_the_certificate_of_a_node_is_accepted_for_its_names(tmp_path):
    check_node_certificates(tmp_path, certificate_client("trilith"))


@pytest.mark.tier(3)
@pytest.mark.parametrize("name", ["trilith", "trilith-bench"])
def test_certificates_are_judged_as_by_other_clients(tmp_path, capfd, name):
    count = check_certificates(tmp_path, certificate_client(name))
    if name == "trilith-bench":
        # Its first request uses libcurl. Only this message shows that its own TLS client agrees.
        assert capfd.readouterr().err.count("HTTP 403") == count


@pytest.mark.tier(3)
def test_common_certificate_algorithms_work(new_cluster, tmp_path):
    """Tests certificates from an intermediate CA with each common key and signature algorithm, for
    both the node and its clients."""
    pss = ("-sigopt", "rsa_padding_mode:pss")
    root, chains = Certificate(tmp_path, "root", kind=curve("P-384")), []
    for kind, *signings in (
        (("rsa:2048",), ("-sha256",), ("-sha384", *pss), ("-sha512",)),
        (("rsa-pss:2048",), ("-sha512",)),
        (curve("P-384"), ("-sha384",)),
        (curve("P-521"), ("-sha512",)),
        (("ed25519",), ()),
    ):
        issuer = Certificate(
            tmp_path, "issuer", root, kind=kind, extensions=["basicConstraints=critical,CA:TRUE"]
        )
        for signing in signings:
            leaf = Certificate(tmp_path, "app", issuer, kind=kind, signing=signing)
            chains.append(
                ((kind, signing), read(leaf.key_file) + read(leaf.file) + read(issuer.file))
            )
    path = write(os.path.join(tmp_path, "chain.pem"), chains[-1][1])
    own = ("--ca", root.file, "--client-cert", path, "--client-key", path)
    old = write(
        os.path.join(tmp_path, "old.cnf"),
        "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\n"
        "MaxProtocol = TLSv1.2\n",
    )
    cluster = new_cluster(1, secured=True, start=False)
    node, cluster.tls = cluster.nodes[0], trusting(root.file)
    cluster.wait_ready(
        [node.start(["--tls-cert", path, "--tls-key", path, "--tls-client-ca", root.file])]
    )
    token = b'{"name": "app", "write": [""], "certificate": true}'
    assert node.request("POST", "/v1/tokens", token, {"Trilith-All-Keys": "true"}).status == 201
    for name, text in chains:
        since = len(node.log_text())
        write(path, text)
        node.process.send_signal(signal.SIGHUP)
        wait_logged(node, "event=credentials_loaded", since)
        for version, env in (
            (ssl.TLSVersion.TLSv1_2, {"OPENSSL_CONF": old}),
            (ssl.TLSVersion.TLSv1_3, {}),
        ):
            context = trusting(root.file)
            context.maximum_version = version
            context.load_cert_chain(path)
            assert ask(node, {}, "GET", "/v1/status", tls=context).status == 200, (name, version)
            expect(0, "", *at(node), *own, "put", "a", "1", env=env)
            fill = ("--fill", "--keys", "1", "--connections", "1")
            expect(0, '"ok":1,', "-t", node.address, *own, *fill, name="trilith-bench", env=env)


def test_status_shows_outdated_connections():
    """Checks that `trilith status` reports connections that use an old secret. The node is a fake,
    because real nodes replace such connections too quickly."""

    def respond(node, _, path, __):
        member = {"address": node.address, "store_id": "1"}
        security = {
            "open": False,
            "secrets": ["a" * 32],
            "uses": "a" * 32,
            "outdated_connections": 2,
        }
        return (
            {"members": [member], "groups": []}
            if path == "/v1/cluster"
            else {**member, "security": security}
        )

    node = Fake(respond)
    secrets = "uses aaaaaaaa, accepts aaaaaaaa, 2 outdated connections."
    expect(5, f"Secrets of {node.address}: {secrets}", *at(node), "status")
    node.close()


def test_a_restore_includes_the_tokens(tmp_path):
    old, new = Keys(), Keys()
    early, late = os.path.join(tmp_path, "early"), os.path.join(tmp_path, "late")
    with Cluster(1, old.root) as cluster:
        (node,) = cluster.nodes
        old.add(node, "gone", "--admin")
        shop = old.add(node, "shop", "--write", "shop/", "--expires", "1d")
        expect(0, "", *at(node), *shop, "put", "shop/a", "granite")
        newer = expect(
            0, "", *at(node), *old.root, "token", "rotate", "shop", "--overlap", "1h"
        ).strip()
        table = expect(0, "An earlier text of shop", *at(node), *old.root, "token", "list")
        tokens = json_of(*at(node), *old.root, "token", "list")["tokens"]
        expect(0, "Saved 1 key", *at(node), *old.root, "backup", early)
        expect(0, "", *at(node), *old.root, "token", "remove", "gone")
        clash = old.add(node, "ops@a:1", "--admin")
        node.kill()
        expect(0, "Saved 1 key", "backup", "--dir", node.dir, late)
    assert re.search(r"^gone .* admin$", table, re.MULTILINE), table
    assert expect(0, "is intact", "verify", early).endswith(
        "A restore would store these tokens:\n" + table.split("\nNAME")[0]
    )
    assert json_of("verify", early)["tokens"] == tokens
    with Cluster(1, new.root) as cluster:
        (node,) = cluster.nodes
        own = new.add(node, "ops@a:1", "--admin")
        output = expect(0, "since the backup:\nNAME", *at(node), *own, "restore", early, late)
        restored = re.findall(r"^(\S+) +bearer .*Z  (.*)", output, re.MULTILINE)
        assert restored == [("shop", 'write "shop/"')], output
        assert json_of(*at(node), *own, "token", "list")["tokens"][1] == tokens[1]
        rotated = ("--token-file", write(early + ".token", newer))
        expect(0, "granite", *at(node), *rotated, "--ca", new.ca, "get", "shop/a")
        assert 'own tokens instead of these: "ops@a:1"\n' in output, output
        expect(0, "granite", *at(node), *shop, "--ca", new.ca, "get", "shop/a")
        expect(1, "may not write", *at(node), *shop, "--ca", new.ca, "put", "other", "1")
        expect(1, "the token is unknown", *at(node), *clash, "--ca", new.ca, "get", "shop/a")
    for options in (new.root, ()):
        with (
            Cluster(1, options) as cluster,
            subprocess.Popen(["cat", early], stdout=subprocess.PIPE) as pipe,
        ):
            words = *(options or ["--open"]), "-o", "json", "restore", "-"
            done = run(*at(*cluster.nodes), *words, stdin=pipe.stdout)
            assert done.returncode == 0, done
            summary = json.loads(done.stdout)
            assert (summary["tokens_restored"], summary["tokens_kept"]) == (["gone", "shop"], [])
            assert summary["tokens"] == tokens


def test_a_restore_without_group_0_reports_the_missing_tokens(new_cluster, tmp_path):
    partial = os.path.join(tmp_path, "partial")
    with Cluster(1) as cluster:
        (node,) = cluster.nodes
        assert node.put("k", "v").status == 201
        node.kill(signal.SIGTERM)
        (table,) = glob.glob(os.path.join(glob.escape(node.dir), "kv.0.*", "data.mdb"))
        write(table, "damaged" * 10000)
        expect(1, "group 0 is left out", "backup", "--dir", node.dir, partial)
    cluster = new_cluster(1)
    message = "No tokens were restored, because no backup contains group 0."
    expect(0, message, *at(*cluster.nodes), "restore", "--allow-missing", partial)


def test_the_secure_demo_prints_commands_that_work(tmp_path):
    parent = os.path.join(tmp_path, "it's a $place")
    os.mkdir(parent)
    environment = {**os.environ, "TMPDIR": parent, "TRILITH_TOKEN_FILE": "/nowhere"}
    with subprocess.Popen(
        [program("trilith"), "demo", "--secure", "--nodes", "2"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=environment,
    ) as demo:
        try:
            greeting = ""
            while "In this shell" not in greeting:
                line = demo.stderr.readline()
                assert line, greeting
                greeting += line
            assert not re.search("[0-9a-f]{64}", greeting), greeting
            assert "Dashboard: https://" in greeting, greeting
            commands = greeting.split("For another terminal:")[1].split("In this shell")[0]
            output = subprocess.run(
                ["sh", "-ec", commands], capture_output=True, text=True, timeout=PATIENCE_S
            )
            assert output.returncode == 0, output
            assert "granite" in output.stdout, output
            assert "Secrets of" in output.stdout, output
            expect(
                1, "only over TLS", "-e", re.search(r"https://(\S+)", greeting)[1], "get", "stone"
            )
            output, errors = demo.communicate(
                "get 'stone'\ntoken add shop --write shop/\n", timeout=PATIENCE_S
            )
        finally:
            demo.kill()
    assert demo.returncode == 0 and "granite" in output and TOKEN.search(output), (output, errors)
    assert os.listdir(parent) == []


@pytest.mark.tier(3)
def test_a_watch_tries_each_address_of_a_name():
    check_addresses([program("trilith"), "watch", "--prefix", "services/"])


@pytest.mark.tier(3)
def test_a_watch_adopts_new_credentials():
    check_rotation([program("trilith"), "watch", "--prefix", "services/"])


@pytest.mark.tier(3)
def test_a_benchmark_adopts_new_credentials():
    def wait_for_writes():
        def revision():
            time.sleep(0.1)
            return max((row["revision"] for row in node.rows("trilith-bench/")), default=0)

        before = revision()
        cluster.wait_for(lambda: revision() > before + 20, "writes of the benchmark")

    command = [program("trilith"), "bench", "--mode", "put", "--seconds", "600"]
    command += ["--keys", "2", "--connections", "1"]
    with NamedCluster(1) as cluster:
        node = cluster.nodes[0]
        bench = cluster.start_client(command)
        wait_for_writes()
        for change in (cluster.rotate_token, cluster.replace_secret):
            change()
            wait_for_writes()
        time.sleep(1)  # A benchmark that ends within its warm-up fails.
        bench.process.terminate()
        bench.finish()  # The deletion of the keys needs a new connection, and thus the new CA.
        assert not list(node.rows("trilith-bench/"))
        cluster.clients.remove(bench)
        bench = cluster.start_client(command)
        wait_for_writes()
        cluster.administer("token", "remove", "app")
        assert bench.process.wait(PATIENCE_S) == 1
