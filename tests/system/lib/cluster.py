"""A cluster of real trilithd processes on loopback, for the system tests.

It ends every process that it starts, by pid, and uses free ports of 127.0.0.1. The data is in a
private directory, which is removed unless TRILITH_TEST_KEEP is set. A node that ends by itself
fails the test, unless the test names the exit code with wait_exit() or allow_exit().
"""

import errno
import functools
import glob
import hmac
import http.client
import http.server
import json
import os
import pty
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from urllib.parse import quote

from lib.server_process import EXIT_DIR, ServerProcess, check_exits

ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", ".."))
BUILD = os.path.abspath(
    os.environ.get("builddir") or ("." if os.path.isfile("trilithd") else f"{ROOT}/build")
)
# The environment variable with the argument of the current test's marker `timing`.
TIMING = "TRILITH_TEST_TIMING"
# Without this variable, rclone spends half of its start on a table for its terminal interface.
FAST_RCLONE = {"TCELL_MINIMIZE": "1"}

# A node refuses credential files that the group can write.
os.umask(os.umask(0) | 0o022)


def is_strict():
    """Returns whether the current test must not repeat any request."""
    return os.environ.get(TIMING) == "strict"


def program(name):
    path = os.path.join(BUILD, name)
    if not os.path.exists(path):
        raise FileNotFoundError(f"{path} is not built; run scripts/build build, or set builddir")
    return path


@functools.cache
def is_sanitized():
    """Returns whether the programs were built with a sanitizer."""
    with open(program("trilithd"), "rb") as file:
        code = file.read()
    return b"__asan_init" in code or b"__tsan_init" in code


def h2o_directory():
    """Returns the directory of the private libh2o that this build uses, or None if it uses the
    system's."""
    with open(os.path.join(BUILD, "Makefile")) as file:
        [value] = [line.split("=", 1)[1].strip() for line in file if line.startswith("H2O_DIR =")]
    return None if value == "system" else value


def run_trilith(nodes, *words, timeout=120, **options):
    """Runs trilith with these nodes as its endpoints, and returns the CompletedProcess."""
    command = [program("trilith"), "-e", ",".join(n.address for n in nodes), *words]
    return subprocess.run(command, capture_output=True, timeout=timeout, **options)


def wait_output(nodes, words, code, *texts, absent=()):
    """Repeats a command until it exits with `code` and prints all `texts` and none of `absent`, and
    returns the output. A command asks the nodes in turn, so a single run can miss a leader that is
    being transferred."""
    got = output = None

    def is_expected():
        nonlocal got, output
        done = run_trilith(nodes, "-o", "table", *words, text=True)
        got, output = done.returncode, done.stdout + done.stderr
        return (
            got == code and all(t in output for t in texts) and not any(t in output for t in absent)
        )

    try:
        wait_for(is_expected, 30, f"{words} to exit with {code} and to print {texts}")
    except AssertionError as error:
        raise AssertionError(f"{error}; the last run exited with {got}:\n{output}") from None
    return output


def base_directory():
    """Returns the directory in which tests create their temporary directories."""
    return os.environ.get("TRILITH_TEST_DIR", BUILD)


def run_on_terminal(command, timeout=120):
    """Runs a command with a terminal as its standard error. Returns the CompletedProcess and the
    terminal's output."""
    ours, theirs = pty.openpty()
    shown = []

    def read():
        try:
            while data := os.read(ours, 4096):
                shown.append(data)
        except OSError:  # Reading a pseudoterminal fails once the child process has closed it.
            pass

    reader = threading.Thread(target=read)
    reader.start()
    try:
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=theirs, timeout=timeout)
    finally:
        os.close(theirs)
        reader.join()
        os.close(ours)
    return done, b"".join(shown).decode()


def names_dashboard(output):
    """Returns whether the output has a line `Dashboard: URL`, and a node serves a page at that
    URL."""
    found = re.search(r"^Dashboard: http://(127\.0\.0\.1:\d+)(/\S*)", output, re.MULTILINE)
    if not found:
        return False
    connection = http.client.HTTPConnection(found[1], timeout=30)
    try:
        connection.request("GET", found[2])
        response = connection.getresponse()
        return response.status == 200 and response.getheader("Content-Type").startswith("text/html")
    finally:
        connection.close()


def cpu_us(pids):
    """Returns the CPU time in microseconds that all threads of the processes have used."""
    total = 0
    for pid in pids:
        for thread in os.listdir(f"/proc/{pid}/task"):
            try:
                with open(f"/proc/{pid}/task/{thread}/schedstat") as file:
                    total += int(file.read().split()[0])
            except FileNotFoundError:  # The thread exited after /proc was listed.
                pass
    return total / 1000


_reservations = []


def reserve_port(port):
    """Reserves a port, or raises OSError if any test has already reserved it. The reservation is an
    abstract socket, so it ends with the process and, like the port, belongs to one network
    namespace."""
    with socket.socket(socket.AF_UNIX) as reservation:
        reservation.bind(f"\0trilith-test-port-{port}")
        _reservations.append(reservation.detach())


def release_ports():
    """Ends all reservations of this process."""
    while _reservations:
        os.close(_reservations.pop())


def probe_port(port):
    """Raises OSError unless a server can listen on the port at every address of the machine."""
    for family in socket.AF_INET, socket.AF_INET6:
        try:
            with socket.socket(family) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(("", port))
        except OSError as error:
            if error.errno != errno.EAFNOSUPPORT:
                raise


def free_ports(count):
    """Reserves and returns free ports whose peer ports (port + 10000) are free too. They are below
    the kernel's ephemeral range, so they stay free while their node is down."""
    found, first = [], 12000 + os.getpid() % 1000 * 10
    for port in (*range(first, 22000), *range(12000, first)):
        if len(found) == count:
            return found
        try:
            # The reservation comes first, because a probe could make the owner's bind() fail.
            reserve_port(port)
            probe_port(port)
            probe_port(port + 10000)
            found.append(port)
        except OSError:
            pass
    raise AssertionError(f"there are no {count} free ports")


class Keys:
    """The credentials that `trilith init` creates. The secret's id and the root token are derived
    here independently of the server."""

    def __init__(self, path):
        subprocess.run(
            [program("trilith"), "init", path], check=True, capture_output=True, timeout=120
        )
        self.secret_file, self.ca_file = os.path.join(path, "secret"), os.path.join(path, "ca.pem")
        self.token_file = os.path.join(path, "root.token")
        with open(self.secret_file) as file:
            self.secret = file.read().strip()
        self.id, self.root = self.derive("peer id")[:32], "trl_" + self.derive("root")

    def derive(self, label):
        return hmac.digest(bytes.fromhex(self.secret), f"trilith {label}".encode(), "sha256").hex()


def trusting(*ca_files):
    """Returns the TLS context of a client that verifies certificates and names against only these
    CAs."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for path in ca_files:
        context.load_verify_locations(path)
    return context


class Response:
    def __init__(self, status, headers, body):
        self.status, self.headers, self.body = status, headers, body

    def json(self):
        return json.loads(self.body)

    @property
    def revision(self):
        return int(self.headers["ETag"].strip('"'))

    @property
    def is_not_executed(self):
        """Returns whether the request was certainly not executed, which /v1 states in the body and
        the older APIs in a header."""
        return (
            b'"outcome":"not_executed"' in self.body
            or self.headers.get("Trilith-Outcome") == "not_executed"
        )

    def __repr__(self):
        return f"<{self.status} {self.body[:200]!r}>"


class Node:
    def __init__(self, cluster, port, host="127.0.0.1"):
        self.cluster, self.port, self.host = cluster, port, host
        self.address = f"{host}:{port}"
        name = str(port) if host == "127.0.0.1" else self.address
        self.dir = os.path.join(cluster.dir, name)
        self.log = os.path.join(cluster.dir, f"{name}.log")
        self.program = program("trilithd")
        self.process = None
        self.allowed_codes = set()  # the exit codes of allow_exit()
        self.env = {}  # additional environment variables for each start of the node
        self.wrapper = []  # a command prefix that execs trilithd, for example in a namespace
        self.join = None  # the node to name in --join, or None to start with --view
        # The seconds for which a request is repeated while it gets 503 and is not executed.
        self.patience = 90 if os.environ.get(TIMING) == "long" else 0

    def start(self, options=(), env=None, view=None):
        where = (
            ["--join", self.join.address] if self.join else ["--view", view or self.cluster.view]
        )
        command = [*self.wrapper, self.program, "--address", self.address, *where]
        command += ["--data-dir", self.dir, *self.cluster.options, *options]
        # Other addresses than those of loopback exist only in a test's own namespaces.
        is_exposed = not self.host.startswith("127.")
        inherited = {**os.environ, "TRILITH_OPEN": "yes"} if is_exposed else os.environ
        return self.spawn(command, env={**inherited, **self.cluster.env, **self.env, **(env or {})})

    def spawn(self, command, **options):
        """Starts the node with this command and these options of Popen, and returns the node."""
        assert not self.running
        self.process = ServerProcess(command, self.log, **options)
        self.process.allow_exit(*self.allowed_codes)
        return self

    def kill(self, sig=signal.SIGKILL):
        if self.process and self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)
            self.process.send_signal(sig)
        return self.wait()

    def wait(self, timeout=30):
        return self.process.wait(timeout) if self.process else None

    def wait_exit(self, *codes, timeout=30):
        """Waits for the end of the node, which must have one of these exit codes."""
        __tracebackhide__ = True
        return self.process.wait_exit(*codes, timeout=timeout)

    def allow_exit(self, *codes):
        """Declares that the current and all later processes of the node may end with these exit
        codes."""
        self.allowed_codes.update(codes)
        if self.process:
            self.process.allow_exit(*codes)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def request(self, method, path, body=None, headers=None, timeout=None, repeats=True):
        """Sends a request and returns the response. A 503 that was not executed is retried for
        `patience` seconds, unless `repeats` is false."""
        timeout = timeout or max(10, self.patience)
        end = time.monotonic() + self.patience * repeats
        while True:
            response = self.request_once(method, path, body, headers, timeout)
            if response.status != 503 or not response.is_not_executed or time.monotonic() >= end:
                return response
            time.sleep(0.05)

    def connection(self, timeout):
        if self.cluster.tls:
            return http.client.HTTPSConnection(
                self.host, self.port, timeout=timeout, context=self.cluster.tls
            )
        return http.client.HTTPConnection(self.host, self.port, timeout=timeout)

    def request_once(self, method, path, body, headers, timeout):
        connection = self.connection(timeout)
        try:
            connection.request(
                method, path, body=body, headers={**self.cluster.headers, **(headers or {})}
            )
            r = connection.getresponse()
            return Response(r.status, r.headers, r.read())
        finally:
            connection.close()

    def get(self, key, **kw):
        return self.request("GET", f"/v1/kv/{key}", **kw)

    def members(self):
        """Returns what this node knows about the membership: the members' addresses and roles, each
        group's voters, learners and outgoing voters, and the placement's epoch."""
        cluster = self.request("GET", "/v1/cluster", timeout=2).json()
        roles = [(m["address"], m["role"]) for m in cluster["members"]]
        confs = [
            (sorted(g["voters"], key=str), g["learners"], g.get("outgoing", []))
            for g in cluster["groups"]
        ]
        return roles, confs, cluster["placement_epoch"]

    def empty(self):
        shutil.rmtree(self.dir)

    def put(self, key, value, headers=None, **kw):
        return self.request("PUT", f"/v1/kv/{key}", body=value, headers=headers, **kw)

    def rows(self, prefix):
        """Yields all rows whose keys have the prefix, reading as many pages as necessary."""
        after = ""
        while after is not None:
            path = f"/v1/kv?prefix={prefix}{after and '&after=' + quote(after)}"
            page = self.request("GET", path).json()
            yield from page["items"]
            after = page["next"]

    def status(self):
        return self.request("GET", "/admin/status", timeout=10 if self.patience else 2).json()

    def metrics(self, timeout=10):
        values = {}
        for line in self.request("GET", "/metrics", timeout=timeout).body.decode().splitlines():
            if line and not line.startswith("#"):
                name, value = line.rsplit(" ", 1)
                values[name] = float(value)
        return values

    def ready(self):
        try:
            return self.request("GET", "/readyz", timeout=1, repeats=False).status == 200
        except OSError:
            return False

    def rss_anon(self):
        for line in open(f"/proc/{self.process.pid}/status"):
            if line.startswith("RssAnon:"):
                return int(line.split()[1]) * 1024
        return 0

    def is_writing_log(self):
        """Returns whether the thread that copies log lines to the file is runnable or waits for the
        disk. Logging a line wakes that thread, and it sleeps again only when no line is left."""
        for path in glob.glob(f"/proc/{self.process.pid}/task/*/stat") if self.running else []:
            try:
                with open(path) as file:
                    if re.match(r"\d+ \(log relay\) [RD]", file.read()):
                        return True
            except OSError:
                pass  # The thread has ended.
        return False

    def log_text(self):
        """Returns all that the node has logged so far. The file alone may lack a line that was
        logged before the node's last response."""
        wait_for(lambda: not self.is_writing_log(), 30, f"{self.address} to write its log")
        return open(self.log, errors="replace").read()

    def log_env_bytes(self):
        return os.stat(os.path.join(self.dir, "log", "data.mdb")).st_blocks * 512


class Fake:
    """A fake node, for responses that are hard to get from a real cluster. respond(node, method,
    path, body) returns a JSON document, (status, document), or None to drop the response."""

    def __init__(self, respond):
        node, self.asked = self, []

        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self):
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                node.asked.append((self.command, self.path, body))
                result = respond(node, self.command, self.path, body)
                self.close_connection = True
                if result is None:
                    return
                status, document = result if isinstance(result, tuple) else (200, result)
                self.send_response(status)
                self.send_header(
                    "Trilith-Node", self.headers.get("Trilith-Intended-Node", node.address)
                )
                self.end_headers()
                self.wfile.write(json.dumps(document).encode())

            do_GET = do_POST = do_PUT = do_DELETE = serve

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


class Cluster:
    """A context manager that starts a cluster and waits until it is ready. Requests to a secured
    cluster use TLS and the root token."""

    # The cluster's credentials, and the TLS context and headers for requests.
    keys, tls, headers = None, None, {}

    def __init__(self, count=3, options=(), env=None, start=True, secured=False):
        self.dir = tempfile.mkdtemp(prefix="trilith-system-", dir=base_directory())
        self.options, self.env, self.to_start = list(options), env or {}, start
        if secured:
            self.keys = Keys(os.path.join(self.dir, "keys"))
            self.env = {"TRILITH_SECRET_FILE": self.keys.secret_file, **self.env}
            self.tls = trusting(self.keys.ca_file)
            self.headers = {"Authorization": f"Bearer {self.keys.root}"}
        self.nodes = self.make_nodes(count)
        self.view = ",".join(n.address for n in self.nodes)
        self.removed = []

    def make_nodes(self, count):
        return [Node(self, port) for port in free_ports(count)]

    def spread_over(self, *zones):
        """Assigns the zones to the nodes round-robin, effective from each node's next start.
        Returns the cluster."""
        for i, node in enumerate(self.nodes):
            node.env["TRILITH_ZONE"] = zones[i % len(zones)]
        return self

    def add(self, join):
        """Returns a new node that will join the cluster through the node `join`, without starting
        it."""
        node = Node(self, free_ports(1)[0])
        node.join = join
        self.nodes.append(node)
        return node

    def add_again(self, node, join):
        """Empties a removed node's directory and prepares the node to rejoin through `join`,
        without starting it."""
        node.empty()
        node.join = join
        node.allowed_codes.discard(EXIT_DIR)
        self.removed.remove(node)
        self.nodes.append(node)
        return node

    def drop(self, node):
        """Records that a node has left the cluster. The node gets no more requests, and may exit
        as a removed node does."""
        node.allow_exit(EXIT_DIR)
        self.nodes.remove(node)
        self.removed.append(node)

    def wait_members(self, nodes, timeout=60):
        """Waits until each given node reports exactly these nodes as the members of every Raft
        group, the same version (epoch) of the replica placement, and no membership change in
        progress."""
        wanted = sorted(n.address for n in nodes)
        seen = []

        def is_final(roles, confs):
            voters, non_voters = (
                sorted(a for a, role in roles if role == name) for name in ("voter", "non_voter")
            )
            return (
                sorted(a for a, _ in roles) == sorted(voters + non_voters) == wanted
                and confs
                and all(
                    (voting, sorted(learners, key=str), outgoing)
                    in ((wanted, [], []), (voters, non_voters, []))
                    for voting, learners, outgoing in confs
                )
            )

        def settled():
            seen.clear()
            try:
                seen.extend((n.address, *n.members()) for n in nodes)
            except (OSError, http.client.HTTPException):
                return False
            return len({epoch for *_, epoch in seen}) == 1 and all(
                is_final(roles, confs) for _, roles, confs, _ in seen
            )

        try:
            wait_for(settled, timeout, "the members")
        except AssertionError as error:
            raise AssertionError(f"{error}: wanted {wanted}, seen {seen}") from None

    def __enter__(self):
        if self.to_start:
            try:
                for node in self.nodes:
                    node.start()
                self.wait_ready()
            except BaseException as error:
                # Python does not call __exit__() when __enter__() fails.
                self.__exit__(type(error), error, None)
                raise
        return self

    def stop(self):
        """Ends all nodes. A sanitizer finds leaks only in a process that exits normally."""
        running = [node for node in self.nodes + self.removed if node.running]
        try:
            if is_sanitized():
                for node in running:
                    node.resume()
                    node.process.terminate()
                for node in running:
                    node.wait(120)
        finally:
            for node in running:
                node.kill()

    def __exit__(self, kind, value, trace):
        __tracebackhide__ = True
        self.stop()
        if kind is not None and kind is not KeyboardInterrupt:
            for node in self.nodes + self.removed:
                if os.path.exists(node.log):
                    print(f"--- {node.log}")
                    print("".join(open(node.log, errors="replace").readlines()[-30:]))
            # Flush, so that the nodes' logs appear before the failed test's traceback.
            sys.stdout.flush()
        try:
            if kind is not KeyboardInterrupt:
                check_exits({node.log for node in self.nodes + self.removed})
        finally:
            if "TRILITH_TEST_KEEP" not in os.environ:
                shutil.rmtree(self.dir, ignore_errors=True)

    def wait_ready(self, nodes=None, timeout=60):
        """Waits until the nodes are ready. Fails at once if a node exits, because the others may be
        waiting for that node."""
        nodes = nodes or self.nodes
        for i, node in enumerate(nodes):
            wait_for(node.ready, timeout, f"{node.address} to be ready", *nodes[i:])

    def leader(self, timeout=10):
        """Waits until all running nodes agree on a leader, and returns that node."""
        found = []

        def agreed():
            found.clear()
            names = set()
            for node in self.nodes:
                if node.running:
                    try:
                        names.add(node.status()["leader"])
                    except OSError:
                        return False
            found.extend(n for n in self.nodes if names == {n.address} and n.running)
            return len(found) == 1

        wait_for(agreed, timeout, "one leader")
        return found[0]

    def wait_preferred_leaders(self, timeout=60):
        """Waits until every node reports that each shard's first member leads all of that shard's
        tablets (Raft groups)."""

        def reports_preferred(node):
            shards = node.request("GET", "/v1/cluster").json()["shards"]
            return all(
                s["leaders"] == [{"address": s["members"][0], "tablets": len(s["tablets"])}]
                for s in shards
            )

        def all_report_preferred():
            time.sleep(0.2)  # Polling is slowed down, because /v1/cluster costs the nodes CPU time.
            return all(map(reports_preferred, self.nodes))

        wait_for(all_report_preferred, timeout, "the preferred leaders")

    def wait_flushed(self, timeout=60):
        """Waits until every node has flushed all applied writes to its key/value tables, which
        happens up to 30 s after the last write. No lease or expiring key may exist."""

        def is_flushed():
            time.sleep(0.5)
            groups = (
                g for node in self.nodes for g in node.request("GET", "/v1/status").json()["groups"]
            )
            return all(g["flushed"] == g["applied"] for g in groups if g["group"] > 0)

        wait_for(is_flushed, timeout, "the tables to be flushed")

    def followers(self):
        leader = self.leader()
        return [n for n in self.nodes if n is not leader and n.running]

    def data_group(self, node):
        status = node.request("GET", "/v1/status").json()
        return next(g for g in status["groups"] if g["group"] == 1)

    def wait_equal(self, timeout=30):
        """Waits until all running nodes have the same applied index and digests, and returns the
        digest."""
        fields = ("applied", "commit", "rows", "rows_digest", "records_digest")
        seen = []

        def equal():
            seen.clear()
            for node in self.nodes:
                if node.running:
                    g = self.data_group(node)
                    seen.append(tuple(g[field] for field in fields))
            return len({(s[0], *s[2:]) for s in seen}) == 1 and all(s[0] == s[1] for s in seen)

        try:
            wait_for(equal, timeout, "equal digests")
        except AssertionError as error:
            raise AssertionError(f"{error}: {seen}") from None
        return seen[0]


def wait_for(condition, timeout, what, *nodes):
    """Polls until the condition holds. Fails after three times `timeout`, to allow for a busy
    machine, or at once if one of the `nodes` exits."""
    __tracebackhide__ = True  # pytest then shows the caller as the place of the failure.
    timeout *= 3
    began = time.monotonic()
    while True:
        if condition():
            return
        for node in (node for node in nodes if not node.running):
            raise AssertionError(
                f"{node.address} ended with {node.process.returncode}:\n"
                + "\n".join(node.log_text().splitlines()[-10:])
            )
        if (waited := time.monotonic() - began) > timeout:
            raise AssertionError(f"waited {timeout} s for {what}")
        # A long wait polls less often, because many conditions start a process or ask every node.
        time.sleep(min(max(0.02, waited / 30), 0.2))
