"""Tests how `trilith` without endpoints uses /etc/trilith/trilith.conf. The test has a private /etc
and network."""

import json
import os
import shutil
import signal
import subprocess

import pytest

from lib.cluster import BUILD, Cluster, Fake, trusting, wait_for
from lib.namespaces import run
from lib.needs import succeeds
from lib.secured import Certificate, replace

pytestmark = [pytest.mark.private_network, pytest.mark.needs("openssl")]

CONFIG, SECRET = "/etc/trilith/trilith.conf", "/etc/trilith/secret"
INSTANCES = "/etc/trilith/nodes"
SECURED = f"secret-file = {SECRET}"
# A command prefix that drops all capabilities, so that even root cannot read a file of mode 000.
UNPRIVILEGED = ("setpriv", "--bounding-set=-all", "--inh-caps=-all")


def trilith(*words, code=0, env=None, wrapper=(), input=""):
    """Runs trilith, checks its exit code, and returns its standard output and standard error
    together."""
    done = subprocess.run(
        [*wrapper, "./trilith", *words],
        cwd=BUILD,
        env={**os.environ, **(env or {})},
        input=input,
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == code, done
    return done.stdout + done.stderr


def configure(*lines):
    replace(CONFIG, "# A comment", "data-dir = /nowhere", *lines)
    os.chmod(CONFIG, 0o644)


def settings_of(cluster):
    a, b, c = cluster.nodes
    return (
        f"address = {a.address}",
        f"view = {a.address}, {b.address}/{b.port + 10000},",
        f"    {c.address}",
        SECURED,
    )


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, secured=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def external_ca(cluster):
    """A CA and two of its certificates. They are created before /etc is hidden from openssl."""
    authority = Certificate(cluster.dir, "authority")
    return authority, [Certificate(cluster.dir, name, authority) for name in "ab"]


@pytest.fixture(autouse=True)
def private_etc(cluster, monkeypatch):
    """Gives each test an /etc that contains only the cluster's secret."""
    for name in ("ENDPOINTS", "CA", "TOKEN_FILE", "SECRET_FILE"):
        monkeypatch.delenv(f"TRILITH_{name}", raising=False)
    run("mount", "-t", "tmpfs", "-o", "mode=755", "etc", "/etc")
    os.mkdir("/etc/trilith")
    shutil.copy(cluster.keys.secret_file, SECRET)
    yield
    run("umount", "/etc")


@pytest.mark.tier(3)
def test_default_endpoint_is_used_without_an_address():
    """Checks that trilith uses 127.0.0.1:8081 if trilith.conf is missing or has no address."""
    assert "127.0.0.1:8081" in trilith("get", "k", code=5)
    configure(SECURED)
    assert "127.0.0.1:8081" in trilith("get", "k", code=5)
    assert "has no address" in trilith("--config", CONFIG, "get", "k", code=2)
    assert "No such file" in trilith("--config", "/etc/absent", "get", "k", code=2)
    configure("address = 127.0.0.1:1")
    assert "127.0.0.1:1:" in trilith("get", "k", code=5)
    os.chmod(CONFIG, 0)
    assert "127.0.0.1:8081" in trilith("get", "k", code=5, wrapper=UNPRIVILEGED)


MISTAKES = {
    "is not the HOST:PORT": ["address = http://a:1", SECURED],
    "view": ["address = a:1", "view = a:1,"],
    "line 4": ["address = a:1", "address = b:1"],
    "line 5": ["address = a:1", "log-level = info", "secret-file"],
    "~ is not expanded": ["address = a:1", "secret-file = ~/secret"],
    "listen": ["address = a:1", "listen = x"],
    "absolute": ["address = a:1", "secret-file = secret"],
    "No such file": ["address = a:1", "secret-file = /etc/absent"],
    "too large": ["view = " + "a:1," * 300000],
}


@pytest.mark.parametrize("reason", MISTAKES)
def test_invalid_file_is_refused(reason):
    configure(*MISTAKES[reason])
    assert reason in trilith("status", code=2)


def test_file_is_not_read_offline_or_with_endpoints():
    configure(*MISTAKES["too large"])
    trilith("init", "/etc/keys")
    trilith("inspect", "/etc/keys", code=3)
    trilith("-e", "127.0.0.1:1", "get", "k", code=5)
    assert "exclude each other" in trilith("-e", "a:1", "--config", CONFIG, "status", code=2)


def test_file_may_have_comments_and_quotes(cluster):
    configure(f"address = {cluster.nodes[0].address}  # this node", f'  secret-file = "{SECRET}"')
    assert "Secrets of every node" in trilith("status")


def test_recover_refuses_a_variable_that_contradicts_the_named_file():
    configure("address = 127.0.0.1:1")
    words = ("recover", "--no-archive", "--yes")
    other = {"TRILITH_CONFIG": CONFIG, "TRILITH_DATA_DIR": "/etc/other"}
    assert "TRILITH_DATA_DIR contradicts" in trilith(*words, code=1, env=other)
    empty = {"TRILITH_CONFIG": "", "TRILITH_DATA_DIR": ""}
    assert "/nowhere" in trilith(*words, code=1, env=empty)


def test_file_that_others_can_change_must_be_named():
    configure("address = 127.0.0.1:1")
    os.chmod(CONFIG, 0o664)
    assert "another user can change" in trilith("status", code=2)
    trilith("--config", CONFIG, "status", code=5)


def test_files_of_instances_must_describe_one_cluster(cluster):
    """Checks that trilith falls back to the configuration files in /etc/trilith/nodes if
    trilith.conf has no address, but only if they all describe one cluster."""

    def instance(name, *lines, mode=0o644):
        replace(f"{INSTANCES}/{name}", *lines)
        os.chmod(f"{INSTANCES}/{name}", mode)

    os.mkdir(INSTANCES)
    configure("secret-file = /etc/absent")
    instance("0.conf", "# not in use", "view = 127.0.0.1:1")
    instance("a.conf", *settings_of(cluster))
    instance("b.conf", "address = 127.0.0.1:1", f"join = {cluster.nodes[2].address}", SECURED)
    instance("c.conf.old", "address = 127.0.0.1:2")
    assert "Secrets of every node" in trilith("status")
    for lines in (["address = 127.0.0.1:2", SECURED], settings_of(cluster)[:-1]):
        instance("c.conf", *lines)
        assert "c.conf may belong to another cluster" in trilith("status", code=2), lines
    trilith("--config", f"{INSTANCES}/a.conf", "status")
    instance("0.conf", *settings_of(cluster), mode=0o664)
    assert "0.conf: another user can change" in trilith("status", code=2)
    configure(*settings_of(cluster))
    trilith("status")


def test_verbs_reach_the_nodes_that_the_file_names(cluster):
    a, b, c = cluster.nodes
    configure(*settings_of(cluster))
    assert "Secrets of every node" in trilith("status")
    trilith("put", "stone", "granite")
    assert "'granite'" in trilith("shell", input="get stone\nmembers\n")
    assert "KEY_DOES_NOT_EXIST" in trilith(
        "demo", "--nodes", "1", input="get stone\n", code=3, env={"TMPDIR": cluster.dir}
    )
    can_stop = [f"{BUILD}/trilith", "members", "can-stop", a.address]
    wait_for(lambda: succeeds(*can_stop), 20, "a node that can stop")

    a.kill(signal.SIGTERM)
    trilith("backup", os.path.join(cluster.dir, "backup"))
    trilith("members", "can-stop", b.address, code=4)
    for others in ([f"join = {b.address}/1"], [f"view = {a.address},", f"\t{c.address}"]):
        configure(f"address = {a.address}", *others, SECURED)
        assert trilith("get", "stone") == "granite"
    for listen in (f"0.0.0.0:{b.port}", b.address):
        configure("address = 127.0.0.1:1", f"listen = {listen}", SECURED)
        assert trilith("get", "stone") == "granite"
    configure(f"address = 127.0.0.2:{b.port}", "listen = 0.0.0.0", SECURED)
    assert trilith("get", "stone") == "granite"
    a.start()
    cluster.wait_ready()


def test_credentials_reach_no_other_endpoint(cluster):
    """Checks that the credentials from trilith.conf are never sent to an explicitly given endpoint,
    even if the file names the same node."""
    assert cluster.nodes[0].put("stone", "granite").status in (200, 201)
    configure(*settings_of(cluster))
    node = cluster.nodes[0]
    assert "only over TLS" in trilith("-e", f"http://{node.address}", "get", "stone", code=1)
    assert "name a token" in trilith(
        "-e", node.address, "--ca", cluster.keys.ca_file, "get", "stone", code=1
    )
    variables = {"TRILITH_ENDPOINTS": node.address, "TRILITH_CA": cluster.keys.ca_file}
    assert "name a token" in trilith("get", "stone", code=1, env=variables)
    assert (
        trilith("--config", CONFIG, "get", "stone", env={"TRILITH_ENDPOINTS": "127.0.0.1:1"})
        == "granite"
    )
    trilith("get", "stone", code=2, env={"TRILITH_ENDPOINTS": ""})
    # A server that listens on the configured address but lacks the cluster's secret must not
    # receive any request.
    impostor = Fake(lambda *_: {})
    configure(f"address = {impostor.address}", SECURED)
    trilith("--timeout", "500ms", "get", "stone", code=5)
    impostor.close()
    assert not impostor.asked


def test_ordinary_user_needs_a_token(cluster):
    configure(*settings_of(cluster))
    token = os.path.join(cluster.dir, "shop.token")
    replace(token, trilith("token", "add", "shop", "--write", "shop/").split()[0])
    credentials = "--token-file", "/etc/shop.token", "--ca", "/etc/ca.pem"
    shutil.copy(token, "/etc/shop.token")
    shutil.copy(cluster.keys.ca_file, "/etc/ca.pem")
    assert "forbidden" in trilith(
        *credentials, "get", "stone", code=1
    ), "the user's token takes precedence"
    os.chmod(SECRET, 0)
    assert "with sudo, or give --token-file and --ca" in trilith(
        "status", code=2, wrapper=UNPRIVILEGED
    )
    trilith(*credentials, "put", "shop/stone", "slate", wrapper=UNPRIVILEGED)


def test_configured_certificate_is_trusted(new_cluster, external_ca):
    """Tests trilith.conf with a cluster in which two nodes use certificates from an external CA,
    and the third uses the cluster's own CA."""
    authority, certificates = external_ca
    cluster = new_cluster(3, secured=True)
    shutil.copy(cluster.keys.secret_file, SECRET)
    assert cluster.nodes[0].put("stone", "granite").status == 201

    cluster.tls = trusting(authority.file, cluster.keys.ca_file)
    for node, certificate in zip(cluster.nodes, certificates):
        node.kill(signal.SIGTERM)
        node.start(["--tls-cert", certificate.file, "--tls-key", certificate.key_file])
        cluster.wait_ready()

    def refused(*words):
        members = json.loads(trilith(*words, "-o", "json", "status"))["members"]
        return [member["address"] for member in members if "security" not in member]

    shutil.copy(certificates[0].file, "/etc/trilith/tls.pem")
    configure(*settings_of(cluster), "tls-cert = /etc/trilith/tls.pem")
    assert refused() == [cluster.nodes[1].address]
    assert refused("--ca", authority.file) == [cluster.nodes[2].address]
    with open("/etc/trilith/tls.pem", "a") as chain, open(authority.file) as issuer:
        chain.write(issuer.read())
    assert refused() == []
    os.remove("/etc/trilith/tls.pem")
    assert "warning" in trilith("get", "stone")


def test_open_node_is_reached_without_tls(cluster, new_cluster):
    """Checks that trilith reaches a node without TLS while the secret file still has the line
    `open`, as during the change to a secured cluster."""
    [node] = new_cluster(1).nodes
    replace(SECRET, "open", cluster.keys.secret)
    for lines in ([], [SECURED]):
        configure(f"address = {node.address}", *lines)
        assert "The cluster is open" in trilith("status")
