"""Kills real processes at every CRASH_POINT of the server, and checks the next start.

Nodes are killed at every step of three procedures: a follower receives a snapshot; members are
added and removed through joint configurations; tablets get replicas on further nodes, which are
later removed again. They are also killed while they move entries out of the log area that all Raft
groups append to, and while a flush builds a new table. After each kill, under load: the killed
nodes become ready again, no acknowledged write is lost, digests are equal, no incomplete table is
left, no configuration is joint, and the voters are the expected ones.

The tests need a build with --enable-verify.
"""

import contextlib
import http.client
import itertools
import json
import os
import re
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.cluster import ROOT, Cluster, program, wait_for
from lib.load import Load
from lib.server_process import EXIT_DIR, KILLED
from lib.shards import TABLETS, TABLET_REPLICAS, replicas
from lib.shim import failing_splits

pytestmark = [pytest.mark.tier(4), pytest.mark.timing("default"), pytest.mark.slow]

SOURCE = os.path.join(ROOT, "src")
JSON = {"Content-Type": "application/json"}
TRIES = 6

# The crash points at which a follower is killed while it receives a snapshot.
BEFORE_SWITCH = [
    "stage-begun",
    "stage-chunk",
    "stage-chunk:3",
    "stage-before-sync",
    "stage-before-rename",
    "stage-before-dir-sync",
    "stage-done",
    "install-begun",
    "switch-before-commit",
]
AFTER_SWITCH = ["switch-after-commit", "install-published", "delete-before", "delete-half:2"]
# The crash points at which a restarted node is killed while it deletes an incomplete table.
AT_START = ["delete-before", "delete-half"]
# The crash points for a series of membership changes, as (leader, follower, new member). NAME:N
# kills a node the Nth time that it reaches NAME. A node reaches placement-applied once at startup,
# and each change logs three configurations (learner, joint, final) in each of two Raft groups.
AT_CHANGES = [
    ("conf-proposed", "conf-before-commit:3", "conf-applied"),
    ("placement-proposed", "conf-after-commit:2", None),
    ("conf-before-commit:2", "placement-applied:2", "conf-after-commit"),
    ("conf-applied:2", "conf-applied", None),
    ("conf-after-commit:4", "conf-applied:3", "placement-applied"),
    ("conf-proposed:2", "conf-before-commit", None),
    ("placement-applied:2", "conf-after-commit", "conf-before-commit"),
]
# The crash points at which two of four nodes are killed while resharding adds replicas of tablets,
# and then removes them.
AT_RESHARDS = [
    (1, ("create-begun", "create-opened:2")),
    (2, ("replica-muted", "destroy-before-commit:2")),
    (1, ("create-before-commit:3", "create-after-commit")),
    (2, ("destroy-after-commit", "destroy-after-commit:3")),
]
AT_APPLY = "apply-begun:20"
AT_DRAINS = ["drain-before-commit", "drain-after-commit"]
# The crash points at which all three nodes are killed while a flush builds a new table.
AT_REBUILDS = [
    ("rebuild-written", "rebuild-before-switch", "rebuild-after-switch"),
    ("stage-before-rename", "stage-before-dir-sync", "delete-half"),
]


@pytest.fixture(scope="module", autouse=True)
def refuse_other_builds():
    """Fails unless trilithd was built with --enable-verify, because other builds ignore
    TL_CRASH_POINT."""
    r = subprocess.run(
        [program("trilithd"), "--address", "127.0.0.1:1", "--data-dir", "/proc/none"],
        env={**os.environ, "TL_CRASH_POINT": ":"},
        stderr=subprocess.PIPE,
    )
    assert b"TL_CRASH_POINT" in r.stderr, "trilithd is not configured with --enable-verify"


def points_of_source():
    points = set()
    for directory, _, files in os.walk(SOURCE):
        for name in files:
            with open(os.path.join(directory, name), errors="replace") as source:
                points.update(re.findall(r'CRASH_POINT\("([^"]*)"\)', source.read()))
    return points


class Run:
    """The state of a crash test: a cluster, its client load, and the crash points that are armed or
    have fired."""

    def __init__(self, cluster, load):
        self.cluster, self.load = cluster, load
        self.hits = []  # the crash point of each death
        self.is_intact = True  # false during a test, and after one that has failed
        self.armed = {}  # the role and crash point of each node that has yet to be killed

    @contextlib.contextmanager
    def expecting(self, *points):
        """Checks that a node dies at each of the points during a `with` block."""
        assert self.is_intact, "an earlier test has left the cluster in an unknown state"
        self.is_intact, before = False, len(self.hits)
        yield
        assert set(filter(None, points)) <= set(self.hits[before:])
        self.is_intact = True

    def arm(self, node, role, point, env=None):
        self.armed[node] = (role, point)
        node.deaths = node.log_text().count(death_line(point)) if os.path.exists(node.log) else 0
        node.start(env={"TL_CRASH_POINT": point, **(env or {})})
        node.process.allow_exit(KILLED)

    def has_died(self, node):
        """Returns whether the node has died, and checks that it died at its crash point."""
        if node.running:
            return False
        _, point = self.armed.pop(node)
        assert node.process.returncode == -signal.SIGKILL, point
        assert node.log_text().count(death_line(point)) == node.deaths + 1, (point, node.log)
        self.hits.append(point)
        return True

    def restart_dead(self):
        """Restarts the killed nodes without a crash point. Returns whether every node with a crash
        point has been killed."""
        for node in list(self.armed):
            if self.has_died(node):
                inspect(node)
                node.start()
        return not self.armed

    def restart_dead_during(self, procedure):
        """Runs `procedure` and meanwhile restarts the nodes that are killed, then clears all crash
        points. Returns the roles and crash points that were not reached."""
        with ThreadPoolExecutor(1) as pool:
            future = pool.submit(procedure)
            while not future.done():
                self.restart_dead()
                time.sleep(0.05)
            future.result()
        missed = []
        for node in list(self.armed):
            if node.kill(signal.SIGTERM) == 0:
                missed.append(self.armed.pop(node))
                node.start()
        self.restart_dead()
        if missed:
            print(f"crash_points: not reached: {missed}")
        return missed

    def settle(self):
        """Waits until the cluster has recovered from a crash, and checks its members, data and
        files."""
        nodes = self.cluster.nodes
        self.cluster.wait_members(nodes)
        self.cluster.wait_ready(timeout=120)
        self.load.pause()
        self.load.check()
        self.cluster.wait_equal()
        for node in nodes:
            wait_for(
                lambda: len(tables_of(node)) == 2, 20, f"one table a group in {node.dir}", node
            )
            assert not leftovers_of(node), leftovers_of(node)
        self.load.resume()


def death_line(point):
    return f"killed at crash point {point.split(':')[0]}\n"


def tables_of(node):
    return [name for name in os.listdir(node.dir) if name.startswith("kv.")]


def group_of(table):
    return table.split(".")[1]


def number_of(table):
    return int(table.rsplit(".", 1)[1])


def leftovers_of(node):
    """Returns the staging files that incomplete tables have left in the node's data directory."""
    return [
        file
        for table in tables_of(node)
        for file in os.listdir(os.path.join(node.dir, table))
        if file.startswith("stage")
    ]


def log_of(node):
    """Returns the first and last log index of the node's data group."""
    groups = node.request("GET", "/v1/status").json()["groups"]
    return next((g["first"], g["last"]) for g in groups if g["group"] == 1)


def inspect(node):
    """Runs `trilith inspect` on a stopped node, checks that no damage is found, and returns the
    reported Raft groups."""
    r = subprocess.run([program("trilith"), "-o", "json", "inspect", node.dir], capture_output=True)
    assert r.returncode == 0, r
    return json.loads(r.stdout)["groups"]


def compact_past(run, away):
    """Kills the node `away`, and makes the other nodes delete the log entries that it lacks, so
    that it will need a snapshot."""
    away.kill()
    # The last index is read after the kill, because a running node keeps receiving entries.
    last = next(group["last"] for group in inspect(away) if group["group"] == 1)
    rest = [n for n in run.cluster.nodes if n is not away]
    wait_for(lambda: all(log_of(n)[1] > last + 20 for n in rest), 30, "writes")
    for node in rest:
        node.kill(signal.SIGTERM)
        node.start()
        run.cluster.wait_ready([node])
    wait_for(lambda: all(log_of(n)[0] > last + 1 for n in rest), 30, "the log to be deleted")


def die_installing(run, point):
    """Kills a follower while it installs a snapshot. Returns the follower, and for each leftover
    table directory whether a newer table has replaced it."""
    away = run.cluster.followers()[0]
    compact_past(run, away)
    run.arm(away, "receiver", point)
    wait_for(lambda: not away.running, 60, point)
    assert run.has_died(away)
    used = [os.path.basename(group["table"]["directory"]) for group in inspect(away)]
    used_of = {group_of(table): number_of(table) for table in used}
    # Compare table versions within each Raft group, because several groups may have received a
    # snapshot.
    unused = set(tables_of(away)) - set(used)
    are_new = {used_of[group_of(table)] > number_of(table) for table in unused}
    return away, are_new


def install(run, point, is_new, at_start=None):
    """Kills a follower during a snapshot installation, and checks whether it uses the new or the
    old table. Retries, because on a slow disk the deletion of a superseded snapshot may hit the
    crash point first."""
    for _ in range(TRIES):
        away, are_new = die_installing(run, point)
        if is_new in are_new:
            break
        away.start()
        run.settle()
    assert is_new in are_new, (point, are_new)
    if at_start is not None:
        run.arm(away, "starting", at_start)
        wait_for(lambda: run.has_died(away), 30, at_start)
    away.start()
    run.settle()


def rebuild(run, points):
    """Kills each node in its first flush, which has to build a new table."""
    for node, point in zip(run.cluster.nodes, points):
        node.kill(signal.SIGTERM)
        run.arm(node, "rebuilder", point, failing_splits())
    wait_for(run.restart_dead, 60, f"deaths at {points}")
    run.settle()


def die_applying(run):
    """Kills a follower while it applies the clients' writes."""
    node = run.cluster.followers()[0]
    node.kill(signal.SIGTERM)
    run.arm(node, "follower", AT_APPLY)
    wait_for(run.restart_dead, 60, "a death at apply-begun")
    run.settle()


def make_leader(run, node):
    """Makes the node the leader of the metadata and data Raft groups, so that it executes every
    step of a membership change."""
    for group in (0, 1):
        body = json.dumps({"group": group, "address": node.address})

        def leads():
            response = node.request("POST", "/v1/cluster/leader", body=body, headers=JSON)
            return response.status == 200

        wait_for(leads, 20, f"{node.address} to lead group {group}", node)


def change(run, joiner, at_leader=None, at_follower=None, at_joiner=None):
    """Adds a member, or removes the last one that was added, while a node is killed at each of the
    given crash points. Returns the new member or None, and the points that were not reached."""
    cluster = run.cluster
    leader, follower = [n for n in cluster.nodes if n is not joiner][:2]
    for node, role, point in ((follower, "follower", at_follower), (leader, "leader", at_leader)):
        if point is not None:
            # Stop the node cleanly, so that no log replay at its restart triggers the crash point
            # early.
            node.kill(signal.SIGTERM)
            run.arm(node, role, point)
            cluster.wait_ready([node])
    make_leader(run, leader)
    if joiner is None:
        joiner = cluster.add(join=cluster.nodes[2])
        if at_joiner is None:
            joiner.start()
        else:
            run.arm(joiner, "joiner", at_joiner)
        missed = run.restart_dead_during(lambda: cluster.wait_members(cluster.nodes))
    else:
        cluster.drop(joiner)
        missed = run.restart_dead_during(lambda: remove(cluster, joiner))
        joiner.wait_exit(EXIT_DIR, timeout=90)
        # Empty the removed node's directory, because the next new node may get the same port and
        # path.
        joiner.empty()
        cluster.removed.remove(joiner)
        joiner = None
    run.settle()
    return joiner, missed


def die_changing(run, joiner, points):
    """Repeats a membership change until nodes have died at all given crash points. A node can miss
    a point if it writes several configurations at once, receives a snapshot instead, or loses
    leadership."""
    for _ in range(TRIES):
        joiner, missed = change(run, joiner, *points)
        if not missed:
            return joiner
        joiner, _ = change(run, joiner)
    raise AssertionError(f"no change reached {missed}")


def remove(cluster, node):
    """Removes a member from the cluster. Retries, because the node that gets the request may be
    killed."""

    def is_removed():
        for other in cluster.nodes:
            try:
                response = other.request("DELETE", "/v1/cluster/members/" + node.address)
                if response.status in (200, 404):
                    return True
            except (OSError, http.client.HTTPException):
                pass
        return False

    wait_for(is_removed, 60, f"{node.address} to be removed")
    cluster.wait_members(cluster.nodes)


def reshard(run, count, points):
    """Kills two nodes at crash points during a reshard. If the first death changes the plan so that
    the second node misses its crash point, the reshard is undone and repeated."""
    cluster = run.cluster
    for _ in range(TRIES):
        for node, point in zip(cluster.nodes, points):
            node.kill(signal.SIGTERM)
            run.arm(node, "holder", point)
            cluster.wait_ready([node])
        missed = run.restart_dead_during(lambda: ask_to_reshard(cluster, count))
        cluster.wait_ready(timeout=30)
        # Reshard again with all nodes running, because a plan made during the crashes may omit a
        # dead node.
        ask_to_reshard(cluster, count)
        check_tablets(run)
        if not missed:
            return
        ask_to_reshard(cluster, 2 if count == 1 else 1)
    raise AssertionError(f"no reshard reached {missed}")


def check_tablets(run):
    cluster = run.cluster
    run.load.pause()
    # Reads are retried, because a tablet may briefly have no leader.
    cluster.nodes[0].patience = 20
    run.load.check(cluster.nodes[0])
    wait_for(lambda: is_clean(cluster), 60, "replicas that are equal, and nothing else")
    run.load.resume()


def drain(run):
    """Kills nodes while they move entries out of the full log area that all Raft groups append
    to."""
    cluster = run.cluster
    for node, point in zip(cluster.nodes, AT_DRAINS):
        node.kill(signal.SIGTERM)
        run.arm(node, "holder", point)
        number = itertools.count()

        def fill():
            with contextlib.suppress(OSError, http.client.HTTPException):
                for _ in range(20):
                    cluster.nodes[-1].put(f"filler{next(number) % 100}", bytes(1800))
            return run.restart_dead()

        wait_for(fill, 60, point)
        cluster.wait_ready(timeout=30)
    check_tablets(run)


def ask_to_reshard(cluster, count):
    """Requests a reshard, retrying if the contacted node is killed, and waits until the old
    replicas are deleted."""

    def is_done():
        for node in cluster.nodes:
            try:
                response = node.request(
                    "PUT",
                    "/key-value-store-shard/reshard",
                    timeout=70,
                    body=json.dumps({"shard-count": count}),
                    headers=JSON,
                )
                if response.status == 200:
                    return True
            except (OSError, http.client.HTTPException):
                pass
        return False

    wait_for(is_done, 120, f"{count} shards")
    tables_max = len(cluster.nodes) + TABLETS * (
        len(cluster.nodes) if count == 1 else TABLET_REPLICAS
    )
    wait_for(
        lambda: sum(len(tables_of(node)) for node in cluster.nodes) <= tables_max,
        60,
        "the old replicas to be deleted",
    )


def is_clean(cluster):
    """Returns whether the replicas of each tablet are equal, and no node has a leftover table."""
    groups = replicas(cluster).values()
    held = sum(len(group) for group in groups)
    tables = [table for node in cluster.nodes for table in tables_of(node)]
    return all(len(set(group)) == 1 for group in groups) and held == len(tables)


# ---- tests ----


@contextlib.contextmanager
def under_load(cluster, seed):
    with Load(cluster, clients=2, seed=seed) as load:
        run = Run(cluster, load)
        yield run
    print(f"crash_points: {len(run.hits)} deaths, {load.acked} writes acknowledged")


def test_every_point_in_the_sources_has_a_test():
    lists = [BEFORE_SWITCH, AFTER_SWITCH, AT_START, [AT_APPLY], AT_DRAINS]
    lists += [*AT_REBUILDS, *AT_CHANGES, *(points for _, points in AT_RESHARDS)]
    tested = {point.split(":")[0] for points in lists for point in points if point}
    assert tested == points_of_source()


class TestWithoutShards:
    @pytest.fixture(scope="class")
    def run(self, seed):
        with Cluster(3, options=["--log-retain", "0"]) as cluster:
            fill = [program("trilith-bench"), "--targets", cluster.leader().address, "--fill"]
            assert json.loads(subprocess.check_output([*fill, "--keys", "20000"]))["ok"] == 20000
            with under_load(cluster, seed) as run:
                yield run

    @pytest.mark.parametrize("point", BEFORE_SWITCH)
    def test_a_crash_before_the_switch_leaves_the_old_table(self, run, point):
        with run.expecting(point):
            install(run, point, is_new=False)

    @pytest.mark.parametrize("point", AFTER_SWITCH)
    def test_a_crash_after_the_switch_leaves_the_new_table(self, run, point):
        with run.expecting(point):
            install(run, point, is_new=True)

    @pytest.mark.parametrize("point", AT_START)
    def test_the_deletion_of_an_incomplete_table_survives_a_crash(self, run, point):
        with run.expecting(point):
            install(run, "stage-chunk", is_new=False, at_start=point)

    def test_applying_writes_survives_a_crash(self, run):
        with run.expecting(AT_APPLY):
            die_applying(run)

    @pytest.mark.parametrize("points", AT_REBUILDS, ids=lambda points: points[0])
    def test_a_rebuild_survives_crashes(self, run, points):
        with run.expecting(*points):
            rebuild(run, points)

    def test_membership_changes_survive_crashes(self, run):
        """The changes alternately add a member and remove it."""
        joiner = None
        for points in AT_CHANGES:
            with run.expecting(*points):
                joiner = die_changing(run, joiner, points)


class TestWithShards:
    @pytest.fixture(scope="class")
    def run(self, seed):
        with Cluster(4, options=["--shards", "2"]) as cluster, under_load(cluster, seed) as run:
            yield run

    def test_reshards_survive_crashes(self, run):
        for count, points in AT_RESHARDS:
            with run.expecting(*points):
                reshard(run, count, points)

    def test_a_drain_survives_crashes(self, run):
        with run.expecting(*AT_DRAINS):
            drain(run)
