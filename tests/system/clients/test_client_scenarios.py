"""Puts each client library into situations that long-running programs meet.

Each library's program `scenarios` has these modes:

walk          Walks the linked list a, b in a transaction, reverses the list before its last read,
              and prints the path. It then loops over a cached read, and prints `yielded` from the
              event loop, and the code of the error that ends the loop.
wait KEY TTL  Takes the lock twice, with a timeout of one second for requests, and prints each
              fencing token.
contend KEY TTL  Takes the lock again and again. For each turn it prints the fencing token, and two
              times of the monotonic clock between which it has held the lock.
waits N       Begins N waits for the lock `taken`. After a line of input it takes another lock with a
              new client, and prints `acquired`. At the end it prints the number of fencing tokens.
mirror        Prints the number and the sum of the values in its first copy of the prefix m/. It
              then prints `stale` and `current` when the mirror reports these states, and exits when
              the copy is empty.
leases N TTL  Prints `granted` when it has N leases. At the end of its input it prints how many are
              lost.
count         Increments the key n for each line of input, and prints the value. It uses one thread.
pages         Scans the prefix account/, and transfers 1 from its first key to account/1099 after
              the first item. Prints the sum, and then does the same with independent pages.
sums          Transfers between ten accounts, and prints the different sums of ten snapshots of a
              mirror, and then those of ten scans.
mirrors N     Prints `loaded` when it has N mirrors of account/, and exits when all are empty.
replaced      Prints `ready` when it has a lock, a lease, a watch and a mirror of the prefix `new`.
              Once the mirror has a key, it prints `lost` if the lock and the lease are lost, and
              the results of: two increments of n, the watch, a transaction that requires the lock,
              and another increment.
"""

import contextlib
import json
import os
import signal
import subprocess
import time

import pytest

from lib import limits
from lib.balancer import Balancer
from lib.client_libraries import LIBRARIES
from lib.client_programs import Program, client_environment
from lib.cluster import ROOT, Cluster, program, wait_for
from lib.shim import ALLOW_PRELOAD
from lib.watches import write

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=LIBRARIES)
def command(request):
    """A function that returns the command line of the library's program with a given name."""
    return request.param().command


@pytest.fixture(params=[[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def options(request):
    return request.param


class Scene(contextlib.ExitStack):
    """A context manager for a cluster and the programs that use it."""

    def __init__(self, command, options, count=1):
        super().__init__()
        self.command, self.programs = command("scenarios"), []
        self.cluster = self.enter_context(Cluster(count, options))
        self.node = self.cluster.nodes[0]

    def start(self, *words, command=None, endpoints=None, env=None):
        self.programs.append(
            Program(
                [*(command or self.command), *words],
                client_environment(self.cluster, endpoints) | (env or {}),
            )
        )
        self.callback(self.programs[-1].kill)
        return self.programs[-1]

    def wait_for(self, condition, what, timeout=20):
        def holds():
            assert not any(
                each.process.poll() for each in self.programs
            ), f"a program has failed before {what}"
            return condition()

        wait_for(holds, timeout, what)

    def txn(self, operations):
        write(self.cluster, "POST", "/v1/txn", json.dumps({"then": operations}))

    def fill(self, prefix, count):
        """Writes this number of keys with the value 1."""
        keys = [f"{prefix}{i:04}" for i in range(count)]
        for first in range(0, count, 100):
            self.txn([{"op": "put", "key": key, "value": "1"} for key in keys[first : first + 100]])

    def run(self, *words):
        started = self.start(*words)
        started.finish()
        return started.lines


@pytest.fixture(scope="module")
def copy_shim(tmp_path_factory):
    """The environment of a program that can be copied. The shim is built without the flags of the
    build, because an interpreter cannot load a sanitizer."""
    path, source = (
        tmp_path_factory.mktemp("shim") / "copy.so",
        f"{ROOT}/tests/system/clients/copy_shim.c",
    )
    subprocess.run(["cc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", path, source], check=True)
    return {"LD_PRELOAD": str(path), **ALLOW_PRELOAD}


def check_copies(command, env):
    """Checks that the equal increments of three copies of a process all count."""
    with Scene(lambda _: command, []) as scene:
        original = scene.start(env=env)

        def line(number):
            scene.wait_for(lambda: len(original.lines) > number, f"line {number}", 60)
            return int(original.lines[number])

        original.send("incr n")
        values = [line(0)]
        original.process.send_signal(signal.SIGUSR2)
        for number in (1, 3, 5):
            pid = line(number)
            original.send("incr n")
            values.append(line(number + 1))
            os.kill(pid, signal.SIGKILL)
        assert (values, scene.node.get("n").body) == ([1, 2, 3, 4], b"4")


@pytest.mark.tier(3)
def test_copies_of_a_process_lose_no_write(command, copy_shim):
    interpreter, script = command("scenarios")
    flags = ["--single-threaded"] if interpreter == "node" else []
    check_copies([interpreter, *flags, script, "count"], copy_shim)


def test_copies_of_the_command_line_lose_no_write(copy_shim):
    check_copies([program("trilith"), "shell"], copy_shim)


@pytest.mark.tier(3)
def test_transaction_functions_end(command, options):
    """Checks that a run sees a consistent state without shards, is repeated with shards, and ends at the
    timeout."""
    with Scene(command, options) as scene:
        walker = scene.start("walk")
        scene.wait_for(lambda: len(walker.lines) == 3, "the end of the transactions")
        assert walker.lines == ["ba" if options else "ab", "yielded", "timeout"]


@pytest.mark.tier(3)
@pytest.mark.sample("python-unsharded-2s", "javascript-sharded-2s")
@pytest.mark.parametrize(
    "outage_s", [2, pytest.param(30, marks=pytest.mark.tier(3))], ids="{}s".format
)
def test_waiters_keep_their_order(command, options, outage_s):
    """Checks that waiters share the queue of `trilith lock`, keep their places in an outage, and do
    not overtake."""
    with Scene(command, options) as scene:

        def entries():
            return sorted(scene.node.rows("leader~waiter~"), key=lambda row: row["revision"])

        def wait_for_order(*waiters):
            pids = [waiter.process.pid for waiter in waiters]
            scene.wait_for(
                lambda: [int(row["value"].split()[1]) for row in entries()] == pids,
                "the entries of the queue",
            )

        scene.txn([{"op": "put", "key": "leader", "value": "a holder without a queue"}])
        wait_for_order(last := scene.start("wait", "leader", "15"))
        wait_for_order(last, first := scene.start("wait", "leader", "15"))
        words = ["lock", "leader", "--ttl", "15", "--", "printenv", "TRILITH_FENCE"]
        wait_for_order(last, first, second := scene.start(*words, command=[program("trilith")]))
        write(scene.cluster, "DELETE", f"/v1/leases/{entries()[0]['lease']}")
        wait_for_order(first, second, last)
        scene.node.kill()
        time.sleep(outage_s)  # The outage has to outlast the timeout of the requests.
        scene.node.start()
        scene.cluster.wait_ready()
        write(scene.cluster, "DELETE", "/v1/kv/leader")
        for waiter in scene.programs:
            waiter.finish()
        fences = [
            int(line) for line in (first.lines[0], second.lines[0], last.lines[0], first.lines[1])
        ]
        assert fences == sorted(fences)
        scene.wait_for(lambda: not entries(), "an empty queue")


class InterferingProxy(Balancer):
    """A proxy that changes keys of the first and the last page before each page of a scan, and
    keeps the number and the sum of the values. For a scan at a position it then overflows the
    history, so that the earlier values are lost."""

    def __init__(self, scene):
        super().__init__([scene.node], per_request=True)
        self.scene, self.pages_count, self.positions = scene, 0, set()

    def _begin_request(self, connection, head):
        target = head.split()[1]
        if b"&at=" in target:
            if target not in self.positions:
                self.positions.add(target)
                self.scene.txn(
                    [
                        {"op": "incr", "key": "m/0000", "by": -1},
                        {"op": "incr", "key": "m/1099", "by": 1},
                    ]
                )
                for _ in range(20):  # The tag selects the tablet of the first key.
                    write(self.scene.cluster, "PUT", "/v1/kv/filler{m/0000}", bytes(1000000))
        elif target.startswith(b"/v1/kv?"):
            self.pages_count += 1
            self.scene.txn(
                [
                    {"op": "incr", "key": "m/0000", "by": -1},
                    {"op": "delete", "key": f"m/{self.pages_count:04}"},
                    {"op": "put", "key": f"m/new{self.pages_count}", "value": "2"},
                ]
            )
        return super()._begin_request(connection, head)


@pytest.mark.tier(3)
@pytest.mark.sample("python-unsharded-compacted", "javascript-sharded-compacted")
@pytest.mark.parametrize(
    "is_compacted",
    [True, pytest.param(False, marks=pytest.mark.tier(3))],
    ids=["compacted", "direct"],
)
def test_mirror_loads_and_notices_a_silent_node(command, options, is_compacted):
    """Checks that a mirror loads a consistent copy although the history loses its position, and
    notices a silent node."""
    with Scene(command, [*options, "--history", "16MiB"]) as scene, InterferingProxy(
        scene
    ) as proxy:
        scene.fill("m/", 1100)
        mirror = scene.start("mirror", endpoints=is_compacted and proxy.address)
        scene.wait_for(lambda: mirror.lines, "the first copy")
        assert mirror.lines[0] == "1100 1100" and (proxy.pages_count > 1) == is_compacted, (
            mirror.lines,
            proxy.pages_count,
        )
        scene.node.pause()
        began = time.monotonic()
        scene.wait_for(lambda: "stale" in mirror.lines, "the mirror to notice the silence", 8)
        seconds = time.monotonic() - began
        print(f"client_scenarios: a silent node was noticed after {seconds:.1f} s", flush=True)
        limits.at_most("time until a mirror notices a silent node", seconds, 10, " s")
        scene.node.resume()
        write(scene.cluster, "DELETE", "/v1/kv?prefix=m/")
        mirror.finish()


def test_all_pages_of_a_scan_show_one_state(command, options):
    with Scene(command, options) as scene:
        scene.fill("account/", 1100)
        assert scene.run("pages") == ["1100", "1101"]


@pytest.mark.tier(3)
def test_mirrors_and_scans_show_whole_transactions(command):
    with Scene(command, ["--shards", "1"]) as scene:
        scene.fill("account/", 10)
        assert scene.run("sums") == ["10", "10"]


@pytest.mark.tier(3)
def test_mirrors_share_checkpoints(command, options):
    """Checks that 50 mirrors request few checkpoints with shards, and none without."""

    class CountingProxy(Balancer):
        def _begin_request(self, connection, head):
            requests.append(head.split()[1])
            return super()._begin_request(connection, head)

    requests = []
    with Scene(command, options) as scene, CountingProxy([scene.node], per_request=True) as proxy:
        scene.fill("account/", 1)
        follower = scene.start("mirrors", "50", endpoints=proxy.address)
        scene.wait_for(lambda: follower.lines, "the first copies")
        write(scene.cluster, "DELETE", "/v1/kv/account/0000")
        follower.finish()
        assert requests.count(b"/v1/checkpoints") in (range(2, 25) if options else [0])


@pytest.mark.tier(3)
def test_a_node_of_another_cluster_is_passed_over(command):
    with Scene(command, [], 3) as scene, Cluster(1) as other:
        first, second = scene.cluster.followers()
        counter = scene.start("count", endpoints=f"{first.address},{other.view},{second.address}")
        counter.send("")
        scene.wait_for(lambda: counter.lines, "the first increment")
        first.kill()
        counter.send("")
        counter.finish()
        assert counter.lines == ["1", "2"] and other.nodes[0].get("n").status == 404


def recover(scene):
    """Forms a new cluster from the data of the first node, and leaves the others down."""
    scene.node.kill()
    words = [program("trilith"), "recover", "--yes", f"--dir={scene.node.dir}"]
    subprocess.run(words, env={}, check=True, capture_output=True)


def empty(scene):
    scene.node.kill()
    scene.node.empty()


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "replace, options, count",
    [(recover, [], 3), (empty, ["--shards", "1"], 1)],
    ids=["recovered", "emptied"],
)
def test_a_new_cluster_causes_one_error(command, replace, options, count):
    """Checks that the application gets the error although a mirror has noticed the change first."""
    with Scene(command, options, count) as scene:
        application = scene.start("replaced")
        scene.wait_for(lambda: application.lines, "the program")
        for node in scene.cluster.nodes[1:]:
            node.kill()
        replace(scene)
        scene.cluster.wait_ready([scene.node.start()])
        assert scene.node.put("new", "1").status == 201
        scene.wait_for(lambda: len(application.lines) > 3, "the increments")
        assert application.lines[1:4] == ["lost", "ClusterChanged wrong_cluster", "1"]
        application.finish()
        watch, transaction, increment = application.lines[4:]
        assert (watch, increment) == ("ClusterChanged wrong_cluster", "2")
        assert transaction in ("ConditionFailed condition_failed", "Lost lost")


@pytest.mark.tier(3)
def test_many_leases_outlast_a_paused_leader(command, options):
    """Checks that many leases outlast a paused leader, and need few sockets."""
    count, ttl = 1200, 10
    with Scene(command, options, 3) as scene:
        victim = scene.node if options else scene.cluster.leader()
        nodes = sorted(scene.cluster.nodes, key=lambda node: node is not victim)
        holder = scene.start(
            "leases", str(count), str(ttl), endpoints=",".join(node.address for node in nodes)
        )
        scene.wait_for(lambda: holder.lines, "the leases")
        time.sleep(ttl / 5)  # The election then coincides with the first renewals.
        victim.pause()
        most, end = 0, time.monotonic() + 1.5 * ttl
        while time.monotonic() < end:
            most = max(most, len(os.listdir(f"/proc/{holder.process.pid}/fd")))
            time.sleep(0.1)
        holder.finish()
        victim.resume()
        print(
            f"client_scenarios: {holder.lines[1]} of {count} leases lost, {most} descriptors",
            flush=True,
        )
        assert holder.lines[1] == "0" and most < 400
