#!/usr/bin/env python3
"""Measures clusters whose nodes are connected by links of limited bandwidth. Needs root or sudo.

The limits apply to a quiet machine (timing.py). These parts run at each rate and number of nodes:
  large values   values of 1 and 2 MiB are written through the leader and through a follower: each
                 is acknowledged, and there is no election
  load           clients write large and small values for some seconds: there is no election
  catching up    a follower lacks 15 MB when it restarts, and another node is killed at different
                 moments while it catches up: a write is acknowledged within missing bytes /
                 bandwidth + 2 s, after at most one election

With --etcd the program also measures etcd, if it is installed, and prints one table of both.

The data directories are in memory, so that disks have no effect. The test and each node have a
network namespace of their own, which ends with its last process. Each pair of nodes is connected by
a veth pair with a token bucket at both ends.
"""

import argparse
import base64
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), "../tests/system"))
from lib.cluster import BUILD, Cluster, Node, base_directory, wait_for
from lib.limits import at_most
from lib.namespaces import run
from lib.needs import succeeds
from lib.standalone import prepare

MIB = 1024 * 1024
MISSED_VALUES = 15
MISSED_VALUE_BYTES = 1_000_000
PORT = 8080
HOST = "10.77.0.{}"  # a node's address, which is assigned to its loopback device
MANAGE = "10.78.{}.{}"  # the addresses of the unthrottled link between the test and a node


class Network:
    """One network namespace per node, each kept alive by a process that ends with the test."""

    def __init__(self, count, mbit):
        self.count, self.mbit = count, mbit
        command = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net"]
        command += ["sh", "-c", "echo; exec sleep 100000"]
        self.holders = [subprocess.Popen(command, stdout=subprocess.PIPE) for _ in range(count)]
        for holder in self.holders:
            holder.stdout.readline()  # The child prints a line once its network namespace exists.

    def inside(self, i):
        return ["nsenter", f"--net=/proc/{self.holders[i].pid}/ns/net", "--"]

    def __enter__(self):
        try:
            for i in range(self.count):
                run(
                    *self.inside(i), "ip", "address", "add", f"{HOST.format(i + 1)}/32", "dev", "lo"
                )
                run(*self.inside(i), "ip", "link", "set", "lo", "up")
                self.manage(i)
            for i in range(self.count):
                for j in range(i):
                    self.connect(i, j)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for holder in self.holders:
            holder.kill()
            holder.wait()
        # The links are deleted explicitly, because the kernel removes a namespace's devices only
        # after a delay.
        for i in range(self.count):
            subprocess.run(["ip", "link", "del", f"m{i}"], stderr=subprocess.DEVNULL)

    def manage(self, i):
        peer = ["peer", "name", "manage", "netns", str(self.holders[i].pid)]
        run("ip", "link", "add", f"m{i}", "type", "veth", *peer)
        run("ip", "address", "add", f"{MANAGE.format(i, 1)}/24", "dev", f"m{i}")
        run("ip", "link", "set", f"m{i}", "up")
        run(*self.inside(i), "ip", "address", "add", f"{MANAGE.format(i, 2)}/24", "dev", "manage")
        run(*self.inside(i), "ip", "link", "set", "manage", "up")
        run("ip", "route", "add", HOST.format(i + 1), "via", MANAGE.format(i, 2))

    def connect(self, i, j):
        peer = ["peer", "name", f"n{i}", "netns", str(self.holders[j].pid)]
        run(*self.inside(i), "ip", "link", "add", f"n{j}", "type", "veth", *peer)

        burst = max(32768, self.mbit * 1_000_000 // 8 // 250)
        bucket = ["tbf", "rate", f"{self.mbit}mbit", "burst", str(burst), "latency", "50ms"]
        for here, there in ((i, j), (j, i)):
            inside = self.inside(here)
            run(*inside, "ip", "link", "set", f"n{there}", "up")
            run(*inside, "tc", "qdisc", "add", "dev", f"n{there}", "root", *bucket)

        for here, there in ((i, j), (j, i)):
            route = [HOST.format(there + 1), "dev", f"n{there}", "src", HOST.format(here + 1)]
            run(*self.inside(here), "ip", "route", "add", *route)


class Trilith(Cluster):
    name = "trilith"

    def __init__(self, network, build):
        self.network, self.build = network, build
        super().__init__(network.count, ["--allow-any-fs", "--max-value-size", "2MiB"])

    def make_nodes(self, count):
        nodes = [Node(self, PORT, HOST.format(i + 1)) for i in range(count)]
        for i, node in enumerate(nodes):
            node.wrapper = self.network.inside(i)
            node.program = os.path.join(self.build, "trilithd")
        return nodes

    def put(self, node, key, value, timeout=20):
        response = node.put(key, value, timeout=timeout)
        return response.status in (200, 201), response.status

    def term(self):
        return max(self.data_group(n)["term"] for n in self.nodes if n.running)

    def last(self, node):
        return self.data_group(node)["last"]


class Etcd:
    """An etcd cluster, with the methods of Cluster that this test needs."""

    name = "etcd"

    def __init__(self, network, _):
        self.network = network
        self.dir = tempfile.mkdtemp(prefix="links-etcd-", dir=base_directory())
        self.nodes = [EtcdNode(self, i) for i in range(network.count)]

    def __enter__(self):
        for node in self.nodes:
            node.start()
        wait_for(lambda: all(n.leader_id() for n in self.nodes), 20, "etcd to be ready")
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            node.kill()
        shutil.rmtree(self.dir, ignore_errors=True)

    def put(self, node, key, value, timeout=20):
        body = {
            "key": base64.b64encode(key.encode()).decode(),
            "value": base64.b64encode(value).decode(),
        }
        status, _ = node.ask("/v3/kv/put", body, timeout)
        return status == 200, status

    def leader(self):
        ids = {}

        def agreed():
            ids.clear()
            ids.update({n: n.leader_id() for n in self.nodes if n.running})
            return len(set(ids.values())) == 1 and None not in ids.values()

        wait_for(agreed, 20, "one leader")
        return next(n for n in ids if n.own_id() == ids[n])

    def followers(self):
        leader = self.leader()
        return [n for n in self.nodes if n is not leader and n.running]

    def term(self):
        return max(int(n.status().get("raftTerm", 0)) for n in self.nodes if n.running)

    def last(self, node):
        return int(node.status().get("raftIndex", 0))


class EtcdNode:
    def __init__(self, cluster, i):
        self.cluster, self.i, self.host = cluster, i, HOST.format(i + 1)
        self.address = f"{self.host}:2379"
        self.process = None

    def start(self):
        peers = ",".join(
            f"e{n}=http://{HOST.format(n + 1)}:2380" for n in range(self.cluster.network.count)
        )
        log = open(os.path.join(self.cluster.dir, f"{self.i}.log"), "ab")
        client, peer = f"http://{self.host}:2379", f"http://{self.host}:2380"
        command = [*self.cluster.network.inside(self.i), "etcd", "--name", f"e{self.i}"]
        command += ["--data-dir", os.path.join(self.cluster.dir, str(self.i))]
        command += ["--listen-client-urls", client, "--advertise-client-urls", client]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        command += ["--initial-cluster", peers, "--max-request-bytes", str(8 * MIB)]
        command += ["--quota-backend-bytes", str(1024 * MIB), "--logger", "zap"]
        self.process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", *command],
            stdout=log,
            stderr=log,
            stdin=subprocess.DEVNULL,
        )
        log.close()

    def kill(self):
        if self.running:
            self.process.kill()
        if self.process:
            self.process.wait()

    @property
    def running(self):
        return self.process is not None and self.process.poll() is None

    def ask(self, path, body, timeout=2):
        connection = http.client.HTTPConnection(self.host, 2379, timeout=timeout)
        try:
            connection.request("POST", path, json.dumps(body))
            response = connection.getresponse()
            return response.status, json.loads(response.read() or b"{}")
        finally:
            connection.close()

    def status(self):
        try:
            return self.ask("/v3/maintenance/status", {})[1]
        except (OSError, http.client.HTTPException):
            return {}

    def leader_id(self):
        leader = self.status().get("leader", "0")
        return leader if leader != "0" else None

    def own_id(self):
        return self.status().get("header", {}).get("member_id")


def value_of(count, number):
    return os.urandom(64).ljust(count, b"%d" % (number % 10))


def large_values(system, report):
    """Writes 1 and 2 MiB through the leader and through a follower."""
    term = system.term()
    failed, times = [], []
    for size in (1, 2):
        for number in range(8):
            node = system.leader() if number % 2 == 0 else system.followers()[0]
            begin = time.monotonic()
            try:
                good, status = system.put(node, f"large{number}", value_of(size * MIB, number))
            except OSError as error:
                good, status = False, error
            if good:
                times.append(time.monotonic() - begin)
            else:
                failed.append(f"{size} MiB: {status}")
    report["large_failed"], report["large_elections"] = len(failed), system.term() - term
    report["large_slowest"] = max(times, default=None)
    if failed:
        print(f"  large values failed: {failed}")


def load(system, report, seconds=10):
    """Runs eight clients that write large values and eight that write small values, and counts the
    elections."""
    term = system.term()
    until = time.monotonic() + seconds
    counts, slowest = {"ok": 0, "failed": 0}, [0.0]
    lock = threading.Lock()

    def client(number):
        size = 256 * 1024 if number < 8 else 100
        while time.monotonic() < until:
            node = system.nodes[number % len(system.nodes)]
            begin = time.monotonic()
            try:
                good = system.put(node, f"load{number}", value_of(size, number))[0]
            except OSError:
                good = False
            with lock:
                counts["ok" if good else "failed"] += 1
                slowest[0] = max(slowest[0], time.monotonic() - begin)

    threads = [threading.Thread(target=client, args=(n,)) for n in range(16)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    report["load_elections"] = system.term() - term
    report["load_ok"], report["load_failed"] = counts["ok"], counts["failed"]
    report["load_slowest"] = slowest[0]


def put_until_accepted(system, nodes, limit):
    """Writes through all nodes at once. Returns the seconds until the first acknowledgement."""
    begin = time.monotonic()
    done, stop = [], threading.Event()

    def client(node):
        while not stop.is_set():
            try:
                if system.put(node, "after", b"death", timeout=1.5)[0]:
                    done.append(time.monotonic() - begin)
                    stop.set()
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.02)

    threads = [threading.Thread(target=client, args=(n,)) for n in nodes]
    for thread in threads:
        thread.start()
    stop.wait(limit)
    stop.set()
    for thread in threads:
        thread.join()
    return min(done, default=None)


def catch_up_once(system, mbit, victim_leads, delay):
    """Kills a node while a follower catches up. Returns the bytes that the follower still lacked,
    the seconds until a write succeeded, and the number of elections."""
    leader, followers = system.leader(), system.followers()
    spare = (len(system.nodes) - 3) // 2
    lagging, down = followers[0], followers[1 : 1 + spare]
    for node in [lagging, *down]:
        node.kill()
    for number in range(MISSED_VALUES):
        good, status = system.put(leader, f"missed{number}", value_of(MISSED_VALUE_BYTES, number))
        assert good, f"while one is away: {status}"
    victim = leader if victim_leads else followers[1 + spare]
    last = system.last(leader)
    lagging.start()
    wait_for(lambda: responds(system, lagging), 10, "the follower to respond")
    time.sleep(delay)
    missing = min(max(last - system.last(lagging), 0), MISSED_VALUES) * MISSED_VALUE_BYTES
    term = system.term()
    victim.kill()
    rest = [n for n in system.nodes if n.running]
    took = put_until_accepted(system, rest, 60)
    elections = system.term() - term
    for node in [victim, *down]:
        node.start()
    wait_for(lambda: all_equal(system), 60, "all nodes to catch up")
    return missing, took, elections


def responds(system, node):
    try:
        system.last(node)
        return True
    except (OSError, http.client.HTTPException, StopIteration, KeyError):
        return False


def all_equal(system):
    try:
        return len({system.last(n) for n in system.nodes}) == 1
    except (OSError, http.client.HTTPException, StopIteration, KeyError):
        return False


def catching_up(system, mbit, report, delays):
    worst = None
    for victim_leads in (True, False):
        for delay in delays:
            missing, took, elections = catch_up_once(system, mbit, victim_leads, delay)
            allowed = missing * 8 / (mbit * 1_000_000) + 2
            print(
                f"  {system.name} {'leader' if victim_leads else 'follower'} dies {delay:.1f} s "
                f"after the return: {missing / 1e6:.0f} MB missing, "
                f"{'no write' if took is None else f'write after {took:.2f} s'} "
                f"(allowed {allowed:.2f}), {elections} elections"
            )
            over = (60 if took is None else took) - allowed
            if worst is None or over > worst[0]:
                worst = (over, took, allowed)
            report["catch_elections"] = max(report.get("catch_elections", 0), elections)
    report["catch_over"], report["catch_took"], report["catch_allowed"] = worst


def measure(kind, build, mbit, count, args):
    report = {"system": kind.name, "mbit": mbit, "nodes": count}
    print(f"{kind.name}: {mbit} Mbit/s, {count} nodes", flush=True)
    with Network(count, mbit) as network, kind(network, build) as system:
        large_values(system, report)
        load(system, report, args.load_seconds)
        catching_up(system, mbit, report, args.delays)
    return report


def seconds(value):
    return "-" if value is None else f"{value:.2f} s"


def print_table(reports):
    print(
        "| system | Mbit/s | nodes | 1 and 2 MiB: failed of 16 | slowest | elections "
        "| load: failed | slowest | elections | catching up: write after | allowed | elections |"
    )
    print("|" + "---|" * 12)
    for r in reports:
        print(
            f"| {r['system']} | {r['mbit']} | {r['nodes']} | {r['large_failed']} | "
            f"{seconds(r['large_slowest'])} | {r['large_elections']} | "
            f"{r['load_failed']} of {r['load_failed'] + r['load_ok']} | "
            f"{seconds(r['load_slowest'])} | {r['load_elections']} | {seconds(r['catch_took'])} | "
            f"{seconds(r['catch_allowed'])} | {r['catch_elections']} |"
        )


def check(report):
    where = f"{report['mbit']} Mbit/s, {report['nodes']} nodes"
    at_most(f"{where}: large values that failed", report["large_failed"], 0)
    at_most(f"{where}: elections while they were written", report["large_elections"], 0)
    at_most(f"{where}: elections under load", report["load_elections"], 0)
    at_most(f"{where}: writes that failed under load", report["load_failed"], 0)
    at_most(
        f"{where}: a write after a death, beyond what the link needs", report["catch_over"], 0, " s"
    )
    at_most(f"{where}: elections after a death", report["catch_elections"], 1)


def numbers(text):
    return [float(n) if "." in n else int(n) for n in text.split(",")]


def enter_network():
    """Restarts this program as root in a network namespace of its own, unless it already is."""
    command = [sys.executable, "-B", *sys.argv]
    if os.geteuid() != 0 and succeeds("sudo", "-n", "env", "true"):
        names = [name for name in os.environ if name == "PATH" or name.startswith("TRILITH_")]
        variables = [f"{name}={os.environ[name]}" for name in names]
        os.execvp("sudo", ["sudo", "-n", "env", f"builddir={BUILD}", *variables, *command])

    prepare("root", "namespaces", "memory", "tc", memory_gib=1)
    if os.environ.get("TL_LINKS_NAMESPACE") != str(os.getpid()):
        os.environ["TL_LINKS_NAMESPACE"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", *command])


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rates", type=numbers, default=[20], help="Mbit/s")
    parser.add_argument("--nodes", type=numbers, default=[3])
    parser.add_argument(
        "--delays",
        type=numbers,
        default=[1],
        help="seconds from the return of a node to the death of another one",
    )
    parser.add_argument("--load-seconds", type=float, default=5)
    parser.add_argument("--etcd", action="store_true")
    parser.add_argument("--build", default=BUILD, help="where trilithd is")
    args = parser.parse_args()
    enter_network()

    reports = []
    kinds = [Trilith]
    if args.etcd and shutil.which("etcd"):
        kinds.append(Etcd)
    elif args.etcd:
        print("links: etcd is not installed: measured without it")
    for mbit in args.rates:
        for count in args.nodes:
            for kind in kinds:
                reports.append(measure(kind, args.build, mbit, count, args))
    print_table(reports)
    checked = [r for r in reports if r["system"] == Trilith.name]
    for report in checked:
        check(report)
        print(
            f"links: {report['mbit']} Mbit/s, {report['nodes']} nodes: values of 1 and 2 MiB "
            f"within {seconds(report['large_slowest'])}, no election under load; a write "
            f"{seconds(report['catch_took'])} after a death while a follower lacks 15 MB (allowed "
            f"{seconds(report['catch_allowed'])}), {report['catch_elections']} elections"
        )


if __name__ == "__main__":
    main()
