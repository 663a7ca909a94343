"""Tests power cuts under load: the disks of one node, several or all lose what was not flushed. No
acknowledged write may be lost, and a node must be able to start from whatever a cut leaves.

The main test runs three series of clusters. Each cluster loses power during its bootstrap and then
under load, while followers catch up by snapshots and members are added and removed. Clients outside
know what was acknowledged (lib/load.py, lib/linear.py): puts, appends with Idempotency-Key,
conditional puts, deletes, and values of 1 MiB, which also make the tables be flushed and the log be
deleted all the time.

The clusters of the third series have tablets, so that the cuts meet the shared tail of the log and
its draining.

The output of a failure has the number of its cluster. `--seed S --set cluster=N` repeats the plan
of that cluster.
"""

import http.client
import os
import random
import signal
import threading
import time

import pytest

from lib import linear
from lib.cluster import program, wait_for
from lib.load import Client, read_key
from lib.power_cut import OPTIONS, Loss, PowerCluster
from lib.server_process import EXIT_DIR, EXIT_STORAGE, KILLED
from lib.shards import replicas
from lib.shim import LOSE_AND_KILL, Shim

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("loop")]

CLUSTER_CUTS = 30  # the approximate number of power cuts for each cluster
SERIES = ("first", "second", "tablets")
LARGE_KEYS = 16
LARGE_BYTES = 1 << 20
# For each power-cut scenario: its relative frequency, and the number of power cuts that it makes.
KINDS = {"one": (10, 1), "all": (4, 1), "two": (2, 1), "snapshot": (3, 2), "member": (2, 2)}


class Settings:
    cuts = 20  # the number of power cuts in all series together
    cluster = -1  # if not negative, the number of the only cluster of each series that runs


# ---- clients that write during the power cuts ----


def large_body(number):
    return (f"{number} " + f"{number % 97:02d}" * (LARGE_BYTES // 2))[:LARGE_BYTES]


class LargeClient(Client):
    """A client that writes large, increasingly numbered values to its own keys, and sometimes
    deletes a key."""

    def __init__(self, cluster, number, seed):
        super().__init__(cluster, number, seed)
        self.acked, self.tried = [0] * LARGE_KEYS, [0] * LARGE_KEYS
        # For each key, the sequence numbers of the operations that were deletes.
        self.deletes = [set() for _ in range(LARGE_KEYS)]

    def key(self, i):
        return f"large/{self.number}/{i}"

    def change(self):
        i = self.random.randrange(LARGE_KEYS)
        number = self.tried[i] = self.tried[i] + 1
        is_delete = self.random.random() < 0.15
        if is_delete:
            self.deletes[i].add(number)
        response = self.request(
            "DELETE" if is_delete else "PUT",
            "/v1/kv/" + self.key(i),
            None if is_delete else large_body(number),
            {},
        )
        if response.status in (200, 201) or (is_delete and response.status == 404):
            self.acked[i] = number
            self.acknowledged()
        elif response.status is not None and response.status not in (429, 503, 504):
            self.wrong.append(f"{self.key(i)} number {number}: {response}")

    def operate(self):
        self.change()
        self.stop_now.wait(0.04)

    def check(self, node):
        for i in range(LARGE_KEYS):
            response = read_key(node, self.key(i))
            if response.status == 404:
                is_valid = self.acked[i] == 0 or max(self.deletes[i], default=0) >= self.acked[i]
                found = "absent"
            else:
                text = response.body.decode()
                found = text.split(" ", 1)[0]
                is_valid = (
                    self.acked[i] <= int(found) <= self.tried[i]
                    and int(found) not in self.deletes[i]
                    and text == large_body(int(found))
                )
            if not is_valid:
                self.wrong.append(
                    f"{self.key(i)}: {found}, acked {self.acked[i]}, tried {self.tried[i]}, "
                    f"deletes {sorted(self.deletes[i])[-5:]}"
                )
        return self.wrong


class HeldSharer(linear.Sharer):
    """A client that records its operations for the linearizability check, and can be paused between
    them."""

    def __init__(self, *args):
        super().__init__(*args)
        self.may_go, self.idle = threading.Event(), threading.Event()
        self.may_go.set()

    def do(self, *args, **more):
        if not self.may_go.is_set():
            self.idle.set()
            self.may_go.wait()
        return super().do(*args, **more)


class Load(linear.Load):
    def __init__(self, cluster, seed):
        super().__init__(cluster, clients=3, sharers=0, seed=seed)
        self.clients.append(LargeClient(cluster, len(self.clients), seed))
        self.sharers.append(HeldSharer(cluster, 0, seed, self.history))

    def hold(self):
        """Tells all clients to pause after their current operation."""
        for client in self.clients + self.sharers:
            if client.may_go.is_set():
                client.idle.clear()
                client.may_go.clear()

    def resume(self):
        for client in self.clients + self.sharers:
            client.may_go.set()

    def stop(self):
        self.resume()
        super().stop()

    def wait_held(self):
        for client in self.clients + self.sharers:
            if not client.idle.wait(30):
                raise AssertionError(f"client {client.number} has had no response for 30 s")

    def check_held(self):
        """Pauses the clients, checks that all acknowledged writes are present, and resumes.
        Requires a quorum."""
        self.hold()
        self.wait_held()
        self.check_clients()
        self.resume()

    def check_clients(self):
        for client in self.clients:
            leader = self.cluster.leader(30)
            try:
                client.check(leader)
            except AssertionError as error:  # A key that stays unreadable is lost too.
                raise Loss(str(error)) from None
        self.raise_wrong()

    def raise_wrong(self):
        wrong = [w for c in self.clients for w in c.wrong]
        if wrong:
            raise Loss("\n".join(wrong[:20]))

    @property
    def acked_count(self):
        return (
            sum(len(c.tokens_acked) for c in self.clients)
            + sum(sum(c.acked) for c in self.clients)
            + sum(o.outcome == "done" and o.kind != "get" for o in self.history.operations)
        )


# ---- querying the state of nodes ----


def transfer_under_way(node):
    """Returns whether the node is receiving a snapshot of the data group."""
    try:
        transfers = node.request("GET", "/v1/status", timeout=1).json()["transfers"]
    except (OSError, http.client.HTTPException, ValueError):
        return False
    return any(t["group"] == 1 and t["stage"] == "receive" for t in transfers)


def range_of(node):
    groups = node.request("GET", "/v1/status").json()["groups"]
    return next((g["first"], g["last"]) for g in groups if g["group"] == 1)


# ---- the sequence of power cuts for one cluster ----


def plan_of(seed, cuts, kinds):
    """Returns one cluster's sequence of power-cut scenarios, derived from the seed. Each is a name,
    and random numbers in [0, 1) that select nodes and delays."""
    chooser = random.Random(seed)

    def step(kind):
        return kind, [chooser.random() for _ in range(8)]

    steps = [step("bootstrap") for _ in range(chooser.choice((1, 2, 2, 3)))]
    count = len(steps)
    while count < cuts:
        kind = chooser.choices(kinds, [KINDS[kind][0] for kind in kinds])[0]
        steps.append(step(kind))
        count += KINDS[kind][1]
    return steps


class Scenarios:
    """Executes power-cut scenarios on one cluster, and counts them."""

    def __init__(self, cluster, load):
        self.cluster, self.load = cluster, load
        self.counts = dict.fromkeys((*KINDS, "bootstrap"), 0)
        self.transfers_cut = self.nodes_cut = self.last = 0
        self.is_last_acked = False

    def cut(self, kind, nodes):
        self.counts[kind] += 1
        self.nodes_cut += len(nodes)
        self.cluster.cut(nodes)

    def victims(self, kind, pick):
        """Returns the nodes that lose power in the given scenario. Unless all nodes do, the leader
        is included half of the time."""
        nodes = list(self.cluster.nodes)
        if kind == "all":
            return nodes
        leader = self.cluster.leader(30)
        rest = [n for n in nodes if n is not leader]
        follower = rest[int(pick * 2 * len(rest)) % len(rest)]
        if kind == "two":
            return [leader, follower] if pick < 0.5 else rest[:2]
        return [leader] if pick < 0.5 else [follower]

    def bootstrap(self, at):
        """Cuts the power of random nodes at a random moment while the cluster is forming."""
        nodes = self.cluster.nodes
        time.sleep(at[0] * 0.7)
        chosen = [n for n, a in zip(nodes, at[1:]) if a < 0.5] or nodes
        self.cut("bootstrap", chosen)
        time.sleep(at[5] * 0.1)
        self.cluster.start_all(chosen)

    def settle(self, is_checked):
        self.cluster.wait_started()
        if is_checked:
            self.load.check_held()
        self.load.raise_wrong()

    def progress(self):
        before = self.load.acked_count
        wait_for(lambda: self.load.acked_count > before + 10, 60, "writes to be acknowledged")

    def plain(self, kind, at):
        time.sleep(at[0] * 0.5)
        is_quiet = kind == "all" and at[4] < 0.3
        if is_quiet:
            self.write_last()
        victims = self.victims(kind, at[1])
        is_checked = kind != "one" or at[2] < 0.3
        self.cut(kind, victims)
        if is_checked:
            self.load.hold()
        time.sleep(at[3] * 0.2)
        self.cluster.start_all(victims)
        self.settle(is_checked)
        if is_quiet:
            self.check_last()

    def write_last(self):
        """Pauses the load and makes one final write, so that no later flush can hide a missing
        flush of that write."""
        leader = self.cluster.leader(30)
        self.load.hold()
        self.load.wait_held()
        self.last += 1
        response = leader.put("last", str(self.last))
        self.is_last_acked = response.status in (200, 201)

    def check_last(self):
        response = read_key(self.cluster.leader(30), "last")
        if self.is_last_acked and response.body != str(self.last).encode():
            raise Loss(
                f"the last write before the cut, acknowledged: {self.last}, found {response}"
            )

    def snapshot(self, at):
        """Stops a follower until the log lacks entries that it needs; then cuts the power of a node
        while the follower gets a snapshot."""
        away = self.cluster.followers()[int(at[0] * 2)]
        last = range_of(away)[1]
        self.cut("snapshot", [away])
        rest = [n for n in self.cluster.nodes if n is not away]
        # The nodes are restarted to flush their tables, because only flushed entries are deleted
        # from the log.
        for node in rest:
            wait_for(lambda: range_of(node)[1] > last + 8, 60, "writes")
            node.kill(signal.SIGTERM)
            node.start()
            wait_for(node.ready, 60, f"{node.address} to be ready", node)
        wait_for(lambda: all(range_of(n)[0] > last + 1 for n in rest), 60, "the log to be deleted")
        away.start()
        deadline = time.monotonic() + 1.5
        while time.monotonic() < deadline and not transfer_under_way(away):
            time.sleep(0.002)
        time.sleep(at[1] * 0.15)
        self.transfers_cut += transfer_under_way(away)
        victims = {0: [away], 1: [away], 2: [self.cluster.leader(30)]}.get(
            int(at[2] * 4), self.cluster.nodes
        )
        self.cut("snapshot", victims)
        self.load.hold()
        time.sleep(at[3] * 0.2)
        self.cluster.start_all(victims)
        self.settle(True)

    def wait_members(self):
        """Waits for a membership change to finish. Pauses the load if necessary, because its writes
        can make a new member's snapshots obsolete."""
        try:
            self.cluster.wait_members(self.cluster.nodes, 20)
        except AssertionError:
            self.load.hold()
            self.cluster.wait_members(self.cluster.nodes, 60)
            self.load.resume()

    def member(self, at):
        """Adds a member and removes one, and cuts the power of a node during each change."""
        cluster = self.cluster
        cluster.add_on_disk(cluster.leader(30)).start()
        self.cut_during_change(at[:3])
        self.wait_members()
        gone = cluster.nodes[int(at[3] * len(cluster.nodes))]
        cluster.drop(gone)
        asked = Remover(cluster, gone)
        self.cut_during_change(at[4:7])
        wait_for(asked.is_done, 60, f"{gone.address} to be removed")
        wait_for(lambda: not gone.running, 60, f"{gone.address} to end")
        self.wait_members()
        cluster.disks.pop(gone).destroy()
        self.settle(True)

    def cut_during_change(self, at):
        time.sleep(at[0] * 0.8)
        nodes = self.cluster.nodes
        chosen = nodes if at[1] > 0.8 else [nodes[int(at[2] * len(nodes))]]
        self.cut("member", chosen)
        self.cluster.start_all(chosen)

    def run(self, plan):
        self.cluster.start_all(self.cluster.nodes)
        bootstraps = [at for kind, at in plan if kind == "bootstrap"]
        for at in bootstraps:
            self.bootstrap(at)
        self.cluster.wait_started()
        with self.load:
            for kind, at in plan:
                self.progress()
                if kind == "snapshot":
                    self.snapshot(at)
                elif kind == "member":
                    self.member(at)
                elif kind != "bootstrap":
                    self.plain(kind, at)
            self.finish()

    def finish(self):
        self.load.stop()
        self.cluster.wait_started()
        self.load.check_clients()
        try:
            self.load.check()
        except AssertionError as error:
            raise Loss(str(error)) from None
        wait_for(
            lambda: all(len(set(group)) == 1 for group in replicas(self.cluster).values()),
            60,
            "equal replicas",
        )
        for node in self.cluster.nodes:
            node.kill()
        self.cluster.inspect()


class Remover:
    """Repeats the request to remove a member until it succeeds, because the contacted node may lose
    power."""

    def __init__(self, cluster, gone):
        self.cluster, self.gone = cluster, gone
        self.is_done()

    def is_done(self):
        for node in self.cluster.nodes:
            try:
                response = node.request(
                    "DELETE", "/v1/cluster/members/" + self.gone.address, timeout=5
                )
                if response.status in (200, 404):
                    return True
            except (OSError, http.client.HTTPException):
                pass
        return False


def run_cluster(seed, cuts, has_tablets):
    """Runs one cluster through its planned power cuts, and returns statistics of the run."""
    plan = plan_of(seed, cuts, ["one", "all", "two"] if has_tablets else list(KINDS))
    with PowerCluster(3, OPTIONS + (("--shards", "1") if has_tablets else ())) as cluster:
        load = Load(cluster, random.Random(seed).randrange(1 << 30))
        scenarios = Scenarios(cluster, load)
        scenarios.run(plan)
        return {
            "cuts": cluster.cuts,
            "acked": load.acked_count,
            "counts": scenarios.counts,
            "nodes": scenarios.nodes_cut,
            "transfers": scenarios.transfers_cut,
        }


# ---- series of clusters ----


def summary(results):
    counts = {kind: sum(r["counts"][kind] for r in results) for kind in (*KINDS, "bootstrap")}
    cuts, acked, nodes, transfers = (
        sum(r[name] for r in results) for name in ("cuts", "acked", "nodes", "transfers")
    )
    return (
        f"{cuts} power cuts of {nodes} nodes in {len(results)} clusters ({counts}; "
        f"{transfers} during the transfer of a snapshot), {acked} writes acknowledged"
    )


@pytest.mark.tier(3)
@pytest.mark.sample("first")
@pytest.mark.parametrize("series", range(len(SERIES)), ids=SERIES)
def test_random_cuts_lose_no_write(settings, seed, series):
    def run_number(number, cuts):
        print(f"cluster {number}")
        return run_cluster(f"{seed}.{series}.{number}", cuts, SERIES[series] == "tablets")

    results = []
    if settings.cluster >= 0:
        results.append(run_number(settings.cluster, CLUSTER_CUTS))
    else:
        left = (settings.cuts + series) // len(SERIES)
        while left > 0:
            results.append(run_number(len(results), min(CLUSTER_CUTS, left)))
            left -= results[-1]["cuts"]
    print(f"power_cut: {summary(results)}, none lost")


# ---- checking that the test detects missing flushes ----


@pytest.mark.tier(3)
@pytest.mark.parametrize("number", [40, 41], ids=["table", "log"])
def test_a_missing_flush_is_detected(seed, number):
    """Disables one kind of flush, and cuts the power of all nodes until the test detects the
    resulting data loss."""
    env = {
        "LD_PRELOAD": os.path.abspath(program("tests/system/sync_shim.so")),
        "TL_SHIM_PLANT": str(number),
    }
    with PowerCluster(3, env=env) as cluster:
        for node in cluster.nodes:
            node.allow_exit(EXIT_DIR, EXIT_STORAGE)  # The node itself may detect the loss.
        cluster.start_all(cluster.nodes)
        cluster.wait_started()
        load = Load(cluster, seed)
        scenarios = Scenarios(cluster, load)
        with pytest.raises(Loss) as loss, load:
            for _ in range(5):
                scenarios.progress()
                wait_for(
                    lambda: all(n.metrics()["trilith_flushes_total"] > 0 for n in cluster.nodes),
                    60,
                    "a flush of every table",
                )
                scenarios.plain("all", [0.0] * 8)
        reason = str(loss.value).splitlines()[0][:160]
        print(f"power_cut: planted bug {number} seen at cut {cluster.cuts}: {reason}")


# ---- data that is only in the page cache ----


@pytest.mark.tier(3)
@pytest.mark.needs("disk")
@pytest.mark.parametrize("fault, size", [("lose", 4000), ("lose_record", 1)])
@pytest.mark.parametrize("end", [KILLED, EXIT_STORAGE], ids=["killed", "returns"])
def test_a_page_in_the_cache_does_not_count_as_durable(fault, size, end):
    """Checks that a restarted follower does not trust a log page that a failed flush left only in
    the page cache. After the follower acknowledges the entry, it loses power and the leader loses
    its disk."""
    with PowerCluster(3) as cluster:
        cluster.start_all(cluster.nodes)
        cluster.wait_started()
        leader = cluster.leader()
        follower, third = cluster.followers()
        follower.kill()
        shim = Shim(os.path.join(cluster.dir, "shim"))
        follower.start(env={**shim.env, "TL_SHIM_IMAGE": cluster.disks[follower].image})
        cluster.wait_started()
        third.kill()
        assert leader.put("before", "1").status == 201
        shim.set(fault, LOSE_AND_KILL if end == KILLED else 1)
        responses = []
        writer = threading.Thread(target=lambda: responses.append(leader.put("key", "1" * size)))
        writer.start()
        follower.wait_exit(end, timeout=10)
        before = shim.get("commits")
        follower.start(env=shim.env)
        # The pending write commits once the restarted follower acknowledges the log entry that it
        # found only in its page cache.
        writer.join()
        commits = shim.get("commits") - before
        cluster.cut([leader, follower])
        assert responses and responses[0].status == 201, responses
        cluster.nodes.remove(leader)  # The leader is never restarted, as if its disk were lost.
        cluster.removed.append(leader)
        cluster.start_all([follower, third])
        cluster.wait_started()
        for key in ("before", "key"):
            if follower.get(key).status != 200:
                raise Loss(f"{key} was acknowledged, and is gone")
        print(
            f"power_cut: a meta page whose flush had failed was on the disk before a write was "
            f"acknowledged by it ({commits} commits later); not lost"
        )
