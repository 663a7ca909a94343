"""Runs the procedures of docs/security.md and docs/certificates.md from their text, in a network
namespace of its own.

The commands of a procedure run in one shell, where a stand-in for ssh gives each host its own
/etc/trilith. The test itself does what the text leaves to the reader: it starts nodes with the
options that the step names, and hands files to clients. Meanwhile clients write through every node
without retries, and no request may fail. A command that is not run fails the test.
"""

import contextlib
import copy
import http.client
import os
import re
import select
import signal
import ssl
import subprocess
import textwrap
import threading
import types

import pytest

from lib.cluster import BUILD, ROOT, Cluster, Node, trusting, wait_for
from lib.namespaces import run
from lib.secured import Certificate

pytestmark = [pytest.mark.private_network, pytest.mark.needs("curl", "openssl")]

# These are the titles of the sections with commands. Each of the two lists belongs to one test.
FUNCTIONS = "Shell functions for the procedures"
FOR_NEW_CLUSTER = [
    "A new cluster",
    "Your own certificates",
    "Renewing a certificate",
    "Client certificates",
]
FOR_OPEN_CLUSTER = ["Closing an open cluster", "Replacing the secret"]

HOSTS = [f"10.0.0.{i}" for i in (1, 2, 3)]
COMMANDS_S_MAX = 180
FENCE = re.compile(r"^ *```sh\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)
# This shell code precedes the documented commands. It replaces ssh, and makes any failed command or
# HTTP error fail the test.
PRELUDE = r"""
set -e
ssh() { sh -c "${2//\/etc\/trilith/$PWD/${1#*@}}"; }
curl() { command curl --fail --silent --show-error --noproxy '*' "$@"; }
"""


class Page:
    def __init__(self):
        self.text = ""
        for name in ("security.md", "certificates.md", "tokens.md", "threat-model.md"):
            with open(os.path.join(ROOT, "docs", name)) as file:
                self.text += file.read()

    def section(self, title):
        return re.search(rf"^#+ {title}\n(.*?)^#+ ", self.text, re.DOTALL | re.MULTILINE)[1]

    def steps(self, title):
        return re.split(r"^\d\. ", self.section(title), flags=re.MULTILINE)[1:]

    def commands(self, *titles):
        return {commands for title in titles for commands in FENCE.findall(self.section(title))}


class Nodes(Cluster):
    def make_nodes(self, count):
        return [Node(self, 8080, host) for host in HOSTS]


class Operator:
    """Executes the documented steps in a shell that runs in the cluster's directory."""

    def __init__(self, page, cluster):
        self.page, self.cluster = page, cluster
        # These are the options for every node. /etc/trilith stands for that node's own directory.
        self.options = []
        self.writers, self.commands_run = [], set()
        for host in HOSTS:
            os.mkdir(self.path(host))
        self.shell = subprocess.Popen(
            ["bash"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=cluster.dir,
            env={"PATH": f"{os.path.abspath(BUILD)}:{os.environ['PATH']}"},
            start_new_session=True,
        )
        self.execute(PRELUDE)
        self.follow(page.section(FUNCTIONS))

    def close(self):
        for writer in self.writers:
            writer.stop()
        if self.shell.poll() is None:
            os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()

    def path(self, name):
        return os.path.join(self.cluster.dir, name)

    def read(self, name):
        with open(self.path(name)) as file:
            return file.read().strip()

    def execute(self, commands):
        """Runs commands in the shell that all steps of a documented procedure share, and returns
        their standard output."""
        self.shell.stdin.write(f"{{\n{commands}\n}} </dev/null >output; echo $?\n")
        self.shell.stdin.flush()
        has_ended = select.select([self.shell.stdout], [], [], COMMANDS_S_MAX)[0]
        assert (
            has_ended and self.shell.stdout.readline() == "0\n"
        ), f"failed or hangs:\n{commands}\n{self.read('output')}"
        return self.read("output")

    def follow(self, text):
        """Runs the commands of a documented step, and then waits until the background clients have
        written through every node."""
        [commands] = FENCE.findall(text)
        self.commands_run.add(commands)
        output = self.execute(textwrap.dedent(commands))
        for writer in self.writers:
            writer.wait_for_writes()
        return output

    def add_token(self, step):
        """Runs the documented step that adds a token, twice. The second run must fail without
        overwriting the token's file."""
        self.follow(step)
        token = self.read("shop.token")
        self.execute(f"if (\n{FENCE.search(step)[1]}\n) 2>/dev/null; then false; fi")
        assert token and self.read("shop.token") == token

    def start_nodes(self, step):
        """Starts or restarts the nodes with the additional options that a documented step names, by
        the procedure of docs/operations/upgrade.md."""
        self.options += re.search(r"`(--[^`]*/etc/trilith[^`]*)`", step)[1].split()
        is_restart = self.cluster.nodes[0].running
        for node in self.cluster.nodes:
            if is_restart:
                self.execute(f"until trilith members can-stop {node.address}; do sleep 1; done")
                for writer in self.writers:
                    writer.avoid(node)
                assert node.kill(signal.SIGTERM) == 0
            node.start(
                [option.replace("/etc/trilith", self.path(node.host)) for option in self.options]
            )
            if is_restart:
                self.cluster.wait_ready([node])
        self.cluster.wait_ready()
        for writer in self.writers:
            writer.avoid(None)

    def client(self, ca=None, token=None):
        """Returns node objects that send their requests with this CA file and token file."""
        settings = types.SimpleNamespace(
            tls=ca and trusting(self.path(ca)),
            headers={"Authorization": f"Bearer {self.read(token)}"} if token else {},
        )
        nodes = [copy.copy(node) for node in self.cluster.nodes]
        for node in nodes:
            node.cluster = settings
        return nodes

    def add_writer(self, key, nodes):
        self.writers.append(Writer(key, nodes))
        return self.writers[-1]

    def finish_writers(self):
        while self.writers:
            self.writers[-1].finish()
            self.writers.pop()


class Writer:
    """Increments a key through each node in turn. Every request has a new connection, and so
    verifies the certificate."""

    def __init__(self, key, nodes):
        self.key, self.nodes, self.avoided = key, nodes, None
        self.count, self.failure = 0, None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.write)
        self.thread.start()

    def write(self):
        while not self.stopping.wait(0.02):
            nodes = [node for node in self.nodes if node.address != self.avoided]
            node = nodes[self.count % len(nodes)]
            try:
                response = node.request(
                    "POST", f"/v1/kv/{self.key}?op=incr", timeout=60, repeats=False
                )
                assert response.status == 200, response
                assert response.json()["value"] == self.count + 1, response
            except (AssertionError, OSError, http.client.HTTPException) as error:
                self.failure = f"write {self.count + 1} of {self.key} at {node.address}: {error!r}"
                return
            self.count += 1

    def wait_for_writes(self):
        # One extra write is awaited, because a write may already be in progress.
        wanted = self.count + 1 + len(self.nodes)
        wait_for(lambda: self.failure or self.count >= wanted, 30, "writes")
        assert not self.failure, self.failure

    def avoid(self, node):
        """Stops writing through `node`, as a load balancer would while that node is restarted."""
        self.avoided = node and node.address
        self.wait_for_writes()

    def move(self, nodes):
        self.nodes = nodes
        self.wait_for_writes()

    def stop(self):
        self.stopping.set()
        self.thread.join()

    def finish(self):
        self.wait_for_writes()
        self.stop()
        assert not self.failure, self.failure
        print(f"security_procedures: {self.count} writes of {self.key}, none failed", flush=True)


def statuses(nodes, key="shop/stone"):
    return {node.get(key).status for node in nodes}


def is_distrusted(nodes):
    try:
        nodes[0].get("shop/stone")
    except ssl.SSLCertVerificationError:
        return True
    return False


def assert_closed(operator):
    assert statuses(operator.client()) == {403}
    assert statuses(operator.client("keys/ca.pem")) == {401}
    assert statuses(operator.client("keys/ca.pem", "shop.token"), "other") == {403}


def create_cluster(operator):
    create, start, add_token, use = operator.page.steps("A new cluster")
    operator.follow(create)
    operator.start_nodes(start)
    operator.add_token(add_token)
    assert operator.follow(use).endswith("granite")
    assert_closed(operator)
    for name in ("shop.token", "shop.header", f"{HOSTS[0]}/secret"):
        assert os.stat(operator.path(name)).st_mode & 0o077 == 0, name


def close_cluster(operator):
    steps = operator.page.steps("Closing an open cluster")
    distribute, restart, swap, add_tokens, count, close, review = steps
    for node in operator.cluster.nodes:
        node.start()
    operator.cluster.wait_ready()
    writer = operator.add_writer("shop/closing", operator.client())
    operator.follow(distribute)
    operator.start_nodes(restart)
    operator.follow(swap)
    operator.add_token(add_tokens)
    counters = operator.follow(count)
    assert operator.follow(count) != counters, "the counters must show the anonymous client"
    writer.move(operator.client("keys/ca.pem", "shop.token"))
    counters = operator.follow(count)
    assert len(counters.splitlines()) == 2 * len(HOSTS), counters
    assert operator.follow(count) == counters, counters
    operator.follow(close)
    assert_closed(operator)
    listed = operator.follow(review)
    assert all(name in listed for name in (*HOSTS, "shop")), listed


def replace_secret(operator):
    add, swap, delete = operator.page.steps("Replacing the secret")
    operator.execute("cp -r keys old-keys")
    shop = operator.add_writer("shop/rotation", operator.client("keys/ca.pem", "shop.token"))
    root = operator.add_writer("rotation", operator.client("keys/ca.pem", "keys/root.token"))
    operator.follow(add)
    _, new_id = root.nodes[0].request("GET", "/v1/status").json()["security"]["secrets"]
    shop.move(operator.client("keys/ca.pem", "shop.token"))
    root.move(operator.client("keys/ca.pem", "old-keys/root.token"))
    operator.follow(swap)
    root.move(operator.client("keys/ca.pem", "keys/root.token"))
    for node in root.nodes:
        security = node.request("GET", "/v1/status").json()["security"]
        assert security["uses"] == new_id and security["outdated_connections"] == 0, security
    operator.follow(delete)
    shop.move(operator.client("keys/ca.pem", "shop.token"))
    assert statuses(operator.client("keys/ca.pem", "old-keys/root.token")) == {401}
    assert is_distrusted(operator.client("old-keys/ca.pem"))
    assert operator.read("old-keys/ca.pem") not in operator.read("keys/ca.pem")


def check_secret_wait(operator):
    """Checks that `trilith secret wait FILE` succeeds only when every member responds and has
    exactly the secrets in FILE."""

    def wait(name, code):
        output = operator.execute(
            f"trilith secret wait {name} --timeout 600ms 2>&1 || echo code $?"
        )
        assert output.endswith(f"code {code}"), output
        return output

    def copy_to(hosts, name):
        operator.execute(
            "\n".join(f"cp {name} {host}/new; mv {host}/new {host}/secret" for host in hosts)
        )

    operator.execute("trilith init other; cat keys/secret other/secret > both; echo wrong > wrong")
    assert wait("other/secret", 5).count("Waiting for") == len(HOSTS)
    assert "line 1" in wait("wrong", 2)
    copy_to(HOSTS[:2], "both")
    wait_for(
        lambda: wait("both", 5).endswith(
            f"passed\n  {HOSTS[2]}:8080: it does not accept exactly the file's lines\ncode 5"
        ),
        10,
        "two nodes to reload",
    )
    assert f"Waiting for {HOSTS[0]}:8080: it does not accept exactly" in wait("keys/secret", 5)
    copy_to(HOSTS[:2], "keys/secret")
    copy_to(HOSTS[2:], "wrong")
    wait_for(
        lambda: operator.client("keys/ca.pem", "shop.token")[2].metrics()["trilith_reload_failed"],
        10,
        "the failed reload",
    )
    assert f"Waiting for {HOSTS[2]}:8080: it cannot reload" in wait("keys/secret", 5)
    copy_to(HOSTS[2:], "keys/secret")
    assert '"uses"' in operator.execute("trilith -o json secret wait keys/secret")
    operator.cluster.nodes[2].kill()
    assert f"Waiting for {HOSTS[2]}:8080: it does not respond" in wait("keys/secret", 5)


def install_certificates(operator):
    distribute, restart, use = operator.page.steps("Your own certificates")
    keys = operator.path("keys")
    authority = Certificate(keys, "company-ca")
    Certificate(keys, "tls", authority, hosts=HOSTS)
    writer = operator.add_writer("shop/certificates", operator.client("keys/ca.pem", "shop.token"))
    operator.follow(distribute)
    writer.move(operator.client("keys/both.pem", "shop.token"))
    operator.start_nodes(restart)
    operator.follow(use)
    writer.move(operator.client("keys/company-ca.pem", "shop.token"))
    assert is_distrusted(operator.client("keys/ca.pem"))

    Certificate(keys, "tls", authority, hosts=HOSTS)
    operator.follow(operator.page.section("Renewing a certificate"))
    for host in HOSTS:
        wait_for(
            lambda host=host: ssl.get_server_certificate((host, 8080)).strip()
            == operator.read("keys/tls.pem"),
            10,
            "the renewed certificate",
        )

    distribute, restart, use = operator.page.steps("Client certificates")
    Certificate(keys, "billing", authority)
    operator.follow(distribute)
    operator.start_nodes(restart)
    operator.follow(use)
    assert operator.execute("trilith get billing/total") == "17"


@pytest.fixture(scope="module")
def addresses():
    for host in HOSTS:
        run("ip", "address", "add", f"{host}/32", "dev", "lo")


@pytest.fixture
def operator(addresses):
    with Nodes(start=False) as cluster, contextlib.closing(Operator(Page(), cluster)) as operator:
        yield operator


def test_a_new_cluster_is_secured_and_gets_certificates(operator):
    create_cluster(operator)
    install_certificates(operator)
    operator.finish_writers()
    assert operator.commands_run == operator.page.commands(FUNCTIONS, *FOR_NEW_CLUSTER)


@pytest.mark.tier(3)
def test_an_open_cluster_is_closed_and_its_secret_is_replaced(operator):
    close_cluster(operator)
    operator.finish_writers()
    replace_secret(operator)
    operator.finish_writers()
    check_secret_wait(operator)
    assert operator.commands_run == operator.page.commands(FUNCTIONS, *FOR_OPEN_CLUSTER)


def test_the_page_has_no_other_commands():
    page = Page()
    tested = page.commands(FUNCTIONS, *FOR_NEW_CLUSTER, *FOR_OPEN_CLUSTER)
    assert set(FENCE.findall(page.text)) == tested
