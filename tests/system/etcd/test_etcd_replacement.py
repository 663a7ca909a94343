"""Runs "Replacing etcd" of docs/etcd-migration.md from its text, in a network namespace of its own.

The test itself does what the text leaves to the reader: it copies files, supplies passwords, and
restarts servers with the options that a step names. The clients start before the first step, and
are never restarted.
"""

import contextlib
import copy
import http.client
import os
import re
import shutil
import signal
import subprocess
import threading
import types

import pytest

from lib.cluster import BUILD, ROOT, Cluster, Node, trusting, wait_for
from lib.etcd_api import UNAVAILABLE, EtcdGateway, Grpc, add_user, error_of, expect_error, prefix
from lib.etcd_grpcio import Grpcio
from lib.etcd_server import is_healthy
from lib.etcdctl import Etcdctl, client_environment
from lib.namespaces import run
from lib.secured import TIMEOUT, Certificate, bearer, read, replace, stop, wait_live

pytestmark = [
    pytest.mark.private_network,
    pytest.mark.needs("etcd", "etcdctl", "openssl", "py:grpc", "py:hpack"),
]

HOSTS = [f"10.0.0.{i}" for i in (1, 2, 3)]
FENCE = re.compile(r"^ *```sh\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)
PASSWORD = "granite"
TTL_S = 45  # The pause may take two thirds of this, and the test waits a third for a renewal.
COMPACTED = "required revision has been compacted"


class Site(Cluster):
    """Three machines, each with a member of etcd and a node at the same address."""

    def __init__(self):
        super().__init__(start=False)
        page = read(os.path.join(ROOT, "docs", "etcd-migration.md"))
        section = page.split("### Replacing etcd\n")[1].split("\n#")[0]
        self.steps = re.split(r"^\d\. ", section, flags=re.MULTILINE)
        self.blocks = [FENCE.findall(step) for step in self.steps]
        assert list(map(len, self.blocks)) == [0, 1, 1, 1, 3, 0, 0, 1, 0], "a command is not tested"
        self.shell = {
            "cwd": self.dir,
            "env": {**client_environment(), "PATH": f"{BUILD}:{os.environ['PATH']}"},
        }
        replace(f"{self.dir}/shell-state")

        ca = Certificate(self.dir, "etcd-ca")
        self.keys = types.SimpleNamespace(ca_file=ca.file)
        self.server = Certificate(self.dir, "server", ca, hosts=HOSTS)
        self.admin = Certificate(self.dir, "admin", ca, "/CN=root")
        self.named = Certificate(self.dir, "billing", ca)
        # etcd demands a certificate beside a password, and its gateway refuses one with a name.
        self.nameless = Certificate(self.dir, "nameless", ca, "/O=shop")
        self.tls = trusting(ca.file)
        self.tls.load_cert_chain(self.nameless.file, self.nameless.key_file)
        self.members = self.removed = [Node(self, 2380, host) for host in HOSTS]

    def make_nodes(self, count):
        return [Node(self, 2379, host) for host in HOSTS]

    def execute(self, commands):
        """Runs commands with the variables and functions of the earlier commands."""
        script = f". ./shell-state; trap '(export -p; declare -f) > shell-state' EXIT\n{commands}"
        subprocess.run(
            ["bash", "-eo", "pipefail", "-c", script], check=True, timeout=3 * TIMEOUT, **self.shell
        )

    def start(self, server, command):
        script = f"HOST={server.host}; exec {command} "
        server.spawn(["bash", "-c", script], **self.shell)

    def start_member(self, member, listen="--listen-client-urls https://$HOST:2379"):
        peers = ",".join(f"{host}=http://{host}:2380" for host in HOSTS)
        member.port = int(listen.rsplit(":", 1)[1])
        # A member that lags refuses a new token of the default kind, which ends the watches of
        # etcdctl (etcd's issue 18437). Every member can verify a signed token at once.
        self.start(
            member,
            f"etcd --name $HOST {listen} --advertise-client-urls https://$HOST:2379 "
            "--listen-peer-urls http://$HOST:2380 --initial-advertise-peer-urls http://$HOST:2380 "
            f"--initial-cluster {peers} --cert-file server.pem --key-file server.key "
            "--trusted-ca-file etcd-ca.pem --client-cert-auth --bcrypt-cost 4 "
            "--auth-token jwt,sign-method=HS256,priv-key=server.key,ttl=1h",
        )

    def start_etcd(self):
        for member in self.members:
            self.start_member(member)
        for member in self.members:
            wait_for(lambda: is_healthy(member), TIMEOUT, "etcd", member)
        self.members.sort(key=lambda member: member.metrics()["etcd_server_is_leader"])

    def stop_etcd(self):
        for member in self.members:
            member.kill()

    def enable_auth(self):
        with Grpcio(self.nodes[0], certificate=self.admin) as admin:
            add_user(admin, "shop", PASSWORD, b"app/")
            add_user(admin, "billing", "unused", b"app/")
            add_user(admin, "root", PASSWORD)
            admin.must("user_grant", user="root", role="root")
        self.etcdctl(self.admin)("auth", "enable")

    def etcdctl(self, certificate, user=None):
        login = ["--user", f"{user}:{PASSWORD}"] if user else []
        return Etcdctl(
            self.nodes, "--cert", certificate.file, "--key", certificate.key_file, *login
        )

    def option_in(self, step):
        return re.search(r"`(--listen[^`]*)`", self.steps[step])[1]

    def start_node(self, node, without=""):
        command = self.blocks[3][0].replace(without, "").replace("/etc/trilith", self.dir)
        self.start(node, command.replace("/var/lib/trilith", node.dir))

    def create_secret(self):
        self.execute(*self.blocks[2])
        shutil.copy(f"{self.dir}/keys/secret", self.dir)

    def wait_formed(self, port):
        """Waits until the first node knows the leader of group 0, which stores the users."""
        node = copy.copy(self.nodes[0])
        node.port = port
        wait_live(node)
        root = bearer(read(f"{self.dir}/keys/root.token").strip())

        def has_leader():
            groups = node.request("GET", "/v1/status", headers=root).json().get("groups")
            return groups and groups[0]["leader"]

        wait_for(has_leader, TIMEOUT, "the cluster to form", *self.nodes)

    def prepare(self, has_users):
        """Follows steps 1 to 4."""
        self.execute(*self.blocks[1])
        self.create_secret()
        for node in self.nodes:
            self.start_node(node)
        self.wait_formed(2479)

        text = read(f"{self.dir}/trial.txt")
        text = text.replace("user add -- 'billing'", "user add --no-password -- 'billing'")
        text = text.replace("user add -- ", f"user add --new-user-password {PASSWORD} -- ")
        replace(f"{self.dir}/trial.txt", text)
        users, root, any_certificate = self.blocks[4]
        self.execute(users + root if has_users else any_certificate)

    def swap_ports(self):
        """Follows steps 5 and 6. The last member is the leader."""
        for member in self.members:
            member.kill()
            self.start_member(member, self.option_in(5))
            wait_for(lambda: is_healthy(member), TIMEOUT, "etcd", member)
        stop(*self.nodes)
        for node in self.nodes:
            self.start_node(node, without=self.option_in(6))

    def finish(self):
        """Follows steps 7 and 8."""
        self.execute(*self.blocks[7])
        self.stop_etcd()


class Writer(threading.Thread):
    """Writes new keys through one client. It logs in again only after `invalid auth token`."""

    def __init__(self, name, client, user=None):
        super().__init__(daemon=True)
        self.prefix, self.client, self.user = f"app/{name}/".encode(), client, user
        self.revisions, self.tokens, self.errors = {}, [], []
        self.is_done = threading.Event()
        client.waits = True  # Python's gRPC reconnects very slowly unless a call waits.

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.is_done.set()
        self.join()
        self.client.close()

    def call(self, name, /, **request):
        try:
            response = self.client.call_once(name, request)
        except (OSError, http.client.HTTPException):
            self.client.close()  # The gateway's client connects again for its next request.
            response = error_of(UNAVAILABLE, "the connection has failed")
        if "code" in response:
            self.errors.append(response)
        return response

    def log_in(self):
        self.client.metadata, self.client.headers = [], {}
        if token := self.call("authenticate", name=self.user, password=PASSWORD).get("token"):
            self.client.metadata, self.client.headers = [("token", token)], {"Authorization": token}
            self.tokens.append(token)
        return token

    def run(self):
        needs_login = self.user
        while not self.is_done.wait(0.05):
            if needs_login and not self.log_in():
                continue
            key = self.prefix + b"%d" % (len(self.revisions) + len(self.errors))
            response = self.call("put", key=key)
            needs_login = self.is_logged_out(response)
            if "code" not in response:
                self.revisions[key] = response["header"]["revision"]

    def is_logged_out(self, response):
        return self.user and response.get("error") == "etcdserver: invalid auth token"

    def wait_for_write(self):
        count = len(self.revisions)
        wait_for(lambda: len(self.revisions) > count, TIMEOUT, (self.prefix, self.errors))

    def wait_for_refusal(self):
        """Waits for an error from a node. Errors that etcd gave while it stopped are dropped."""
        self.errors.clear()
        pattern = "no leader|no connection available|waits for a restore"
        wait_for(lambda: re.search(pattern, str(self.errors)), TIMEOUT, (self.prefix, self.errors))

    def check(self, admin):
        self.wait_for_write()
        wanted = self.revisions.copy()
        rows = admin.must("range", **prefix(self.prefix))["kvs"]
        assert wanted.items() <= {row["key"]: row["mod_revision"] for row in rows}.items()
        assert list(wanted.values()) == sorted(wanted.values())
        for error in self.errors:
            assert error["code"] == UNAVAILABLE or self.is_logged_out(error), error


class GoClients:
    """Processes of etcdctl that renew a lease, hold a lock, wait for that lock, lead and watch."""

    def __init__(self, stack, name, etcdctl):
        def start(*words, **options):
            return stack.enter_context(etcdctl.start(*words, **options))

        self.etcdctl, self.key = etcdctl, f"app/{name}"
        self.renewer = start("lease", "keep-alive", etcdctl("lease", "grant", str(TTL_S))[1])
        lock = "lock", f"--ttl={TTL_S}", f"{self.key}/lock"
        holders = start(*lock), start("elect", f"{self.key}/election", "value")
        self.holders = {holder.read_lines()[0]: holder for holder in holders}
        self.waiter = start(*lock)
        self.watcher = start("watch", "--interactive", stdin=subprocess.PIPE)
        self.watch("before")
        self.renewer.read_lines()
        wait_for(lambda: len(etcdctl("get", "--prefix", lock[-1])) == 2, TIMEOUT, "the waiter")

    def watch(self, value):
        revision = self.etcdctl.json("put", self.key, value)["header"]["revision"]
        print(f"watch --rev {revision} {self.key}", file=self.watcher.process.stdin, flush=True)
        assert self.watcher.read_lines(3) == ["PUT", self.key, value]

    def check_watches(self):
        self.waiter.process.wait(TIMEOUT)
        assert COMPACTED in self.waiter.error_text()
        # This watch demands a leader, so an election may end it earlier.
        wait_for(lambda: "was canceled" in self.watcher.error_text(), TIMEOUT, "the watch to end")
        assert re.search(f"was canceled .*({COMPACTED}|no leader)", self.watcher.error_text())
        self.watch("after")

    def check_holders(self, admin):
        """Checks that each holder still has its key, and can release it."""
        for key, holder in self.holders.items():
            assert holder.process.poll() is None, holder.error_text()
            assert "kvs" in admin.must("range", key=key.encode())
            holder.process.send_signal(signal.SIGINT)
            assert holder.process.wait(TIMEOUT) == 0, holder.error_text()
            assert "kvs" not in admin.must("range", key=key.encode())


@pytest.fixture(scope="module")
def addresses():
    for host in HOSTS:
        run("ip", "address", "add", f"{host}/32", "dev", "lo")


@pytest.fixture
def site(addresses):
    with Site() as site:
        yield site


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "has_users, goes_back",
    [
        pytest.param(True, False, id="users"),
        pytest.param(False, False, id="any_certificate"),
        pytest.param(True, True, id="back"),
    ],
)
def test_clients_keep_running(site, has_users, goes_back):
    site.start_etcd()
    if has_users:
        site.enable_auth()
    user = "shop" if has_users else None
    # etcd serves this address until the pause begins.
    last = site.nodes[HOSTS.index(site.members[-1].host)]

    with contextlib.ExitStack() as stack:
        programs = [
            GoClients(stack, "go-named", site.etcdctl(site.named)),
            GoClients(stack, "go-nameless", site.etcdctl(site.nameless, user)),
        ]
        writers = [
            Writer("root", Grpcio(last, certificate=site.admin)),
            Writer("named", Grpcio(last, certificate=site.named)),
            Writer("nameless", Grpcio(last, certificate=site.nameless), user),
            Writer("gateway", EtcdGateway(last), user),
        ]
        for writer in writers:
            stack.enter_context(writer).wait_for_write()

        site.prepare(has_users)
        for writer in writers:
            writer.wait_for_write()
        site.swap_ports()
        for writer in writers:
            writer.wait_for_refusal()
        for program in programs:
            program.renewer.read_lines(program.renewer.lines.qsize())
        if goes_back:
            stop(*site.nodes)
            site.stop_etcd()
            site.start_etcd()
        else:
            site.finish()

        admin = stack.enter_context(Grpcio(last, certificate=site.admin))
        for writer in writers:
            writer.check(admin)
            if writer.user and not goes_back:
                assert [writer.tokens[i].startswith("trl_") for i in (0, -1)] == [False, True]
        for program in programs:
            if not goes_back:
                program.check_watches()
            assert f"keepalived with TTL({TTL_S})" in program.renewer.read_lines()[0]
            program.check_holders(admin)
        if not goes_back:
            job = site.admin if has_users else site.named
            Etcdctl([last], "--cert", job.file, "--key", job.key_file)(
                "snapshot", "save", f"{site.dir}/job.db"
            )
        if has_users:
            site.etcdctl(site.named).fails("permission denied", "get", "other")


def test_no_error_is_final_before_the_restore(site):
    """The cluster has not formed at first, and then has no users."""

    def check():
        for token in None, "IssuedByAnEtcdAt.17":
            with Grpc(site.nodes[0], token) as client:
                for response in (
                    client.call_once("authenticate", {"name": "shop", "password": PASSWORD}),
                    client.call_once("put", {"key": b"a"}),
                    client.call_once("members", {}),
                    client.open("keepalive", {"ID": 1}).read(),
                    client.open("watch", {"create_request": {"key": b"a"}}).read(),
                ):
                    expect_error(response, UNAVAILABLE)

    site.create_secret()
    for node in site.nodes:
        site.start_node(node, without=site.option_in(6))
        wait_live(node)
        check()
    site.wait_formed(2379)
    check()
