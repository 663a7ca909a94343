"""A secured cluster that its clients know by one name, and whose token and secret can be
replaced."""

import os
import socket
import subprocess
import uuid

from lib.client_programs import PATIENCE, Program, client_environment
from lib.cluster import Cluster, Keys, Node, free_ports, run_trilith, trusting, wait_for
from lib.needs import USER_NAMESPACE
from lib.secured import add_token, bearer, read, replace

NAME = "db.trilith.test"
# A name with the same addresses, which the certificates do not have.
OTHER_NAME = "other.trilith.test"
HOSTS = ("127.0.0.11", "127.0.0.12", "127.0.0.13")


def with_hosts(hosts_file, command):
    """Returns a command line that runs the command with this file as its /etc/hosts."""
    unshare = ["unshare", "--mount", *(USER_NAMESPACE if os.geteuid() else ())]
    script = 'mount --bind "$0" /etc/hosts && exec "$@"'
    return [*unshare, "sh", "-c", script, hosts_file, *command]


class NamedCluster(Cluster):
    """The nodes have one port at the last addresses of HOSTS. Each client has a mount namespace
    with its own /etc/hosts."""

    def __init__(self, count, options=()):
        super().__init__(count, ["--alias", NAME, *options], secured=True)
        self.token_file, self.ca_file, self.hosts_file = (
            f"{self.dir}/{name}" for name in ("token", "ca.pem", "hosts")
        )
        self.clients = []
        self.set_addresses(*HOSTS[-count:])
        replace(self.ca_file, read(self.keys.ca_file))

    def make_nodes(self, count):
        [self.port] = free_ports(1)
        return [Node(self, self.port, host) for host in HOSTS[-count:]]

    def __exit__(self, *error):
        for client in self.clients:
            client.kill()
        super().__exit__(*error)

    def set_addresses(self, *hosts):
        with open(self.hosts_file, "w") as file:
            file.writelines(f"{host} {NAME} {OTHER_NAME}\n" for host in hosts)

    def prepare_client(self, command, name=NAME):
        """Returns the command line and the environment with which a client finds the cluster under
        the name."""
        if not os.path.exists(self.token_file):
            replace(self.token_file, add_token(self.nodes[-1], "app", read=[""], write=[""]))
        env = client_environment(self, f"{name}:{self.port}")
        env.update(TRILITH_TOKEN_FILE=self.token_file, TRILITH_CA=self.ca_file, RESOLV_MULTI="on")
        return with_hosts(self.hosts_file, command), env

    def start_client(self, command):
        self.clients.append(Program(*self.prepare_client(command)))
        return self.clients[-1]

    def check_clients(self):
        for client in self.clients:
            assert (
                client.process.poll() is None
            ), f"{client.process.args[-3:]} ended with {client.process.returncode}"

    def wait_for(self, condition, what):
        """Waits for the condition, and fails at once if a client ends."""
        wait_for(lambda: self.check_clients() or condition(), PATIENCE, what)

    def put(self, key, value):
        headers = {"Idempotency-Key": uuid.uuid4().hex}
        self.wait_for(
            lambda: self.nodes[-1].put(key, value, headers, timeout=PATIENCE).status < 300,
            f"a put of {key}",
        )

    def administer(self, *words):
        done = run_trilith(self.nodes, "--secret-file", self.keys.secret_file, *words, text=True)
        assert done.returncode == 0, done
        return done.stdout

    def rotate_token(self):
        """Replaces the clients' token. The old token ends just before the file has the new one."""
        replace(
            self.token_file, self.administer("token", "rotate", "app", "--overlap", "0").strip()
        )

    def replace_secret(self):
        """Replaces the secret in the three steps of docs/security.md."""
        old, new = read(self.keys.secret_file).strip(), Keys(f"{self.dir}/{uuid.uuid4().hex}")
        both = read(self.ca_file) + read(new.ca_file)
        for secrets, cas in (
            ((old, new.secret), both),
            ((new.secret, old), both),
            ((new.secret,), read(new.ca_file)),
        ):
            replace(f"{self.dir}/next", *secrets)
            os.chmod(f"{self.dir}/next", 0o600)
            os.replace(f"{self.dir}/next", self.keys.secret_file)
            self.administer("secret", "wait", self.keys.secret_file)
            replace(self.ca_file, cas)
        self.tls, self.headers = trusting(new.ca_file), bearer(new.root)


# In the following checks, `command` runs a program that prints the values below services/ when they
# change.


def expect_change(cluster, follower):
    """Changes a key until the follower, whose watch may not be open yet, prints the new value."""
    value = uuid.uuid4().hex

    def is_printed():
        cluster.put("services/a", value)
        follower.reader.join(0.2)
        return any(value in line for line in follower.lines)

    cluster.wait_for(is_printed, "the follower")


def check_addresses(command):
    """Checks that a client leaves a first address that hangs, and verifies the certificate for the
    name."""
    with NamedCluster(1) as cluster, socket.create_server((HOSTS[0], cluster.port)):
        cluster.set_addresses(*HOSTS)
        expect_change(cluster, cluster.start_client(command))
        cluster.set_addresses(*HOSTS[1:])
        words, env = cluster.prepare_client(command, OTHER_NAME)
        done = subprocess.run(words, env=env, capture_output=True, text=True, timeout=3 * PATIENCE)
        assert done.returncode != 0 and "cert" in done.stderr.lower(), done


def check_rotation(command):
    """Checks that a watch outlasts a new token, and then a new secret."""
    with NamedCluster(1) as cluster:
        follower = cluster.start_client(command)
        expect_change(cluster, follower)
        for change in (cluster.rotate_token, cluster.replace_secret):
            change()
            cluster.nodes[0].kill()
            cluster.nodes[0].start()
            cluster.wait_ready()
            expect_change(cluster, follower)
