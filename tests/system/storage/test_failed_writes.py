"""Checks that a disk which fails a single write or flush, and then works again, costs no data.

fail_shim.so lets each kind of call fail once. The node may exit, but it must start again, must not
take its files for damaged, and must have every acknowledged write.
"""

import contextlib
import glob
import itertools
import os
import re
import signal

import pytest

from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.damage import NO_RESPONSE
from lib.server_process import EXIT_DIR, EXIT_STORAGE
from lib.shim import ALLOW_PRELOAD

LARGE_BYTES = 400_000
JSON = {"Content-Type": "application/json"}
DAMAGE = re.compile(r"event=\w*(damaged|rebuilt|set_aside|suspect|diverged)\w*.*")


class Settings:
    frames = 2  # the number of callers by which calls of one function on one file differ


def has_had_failure(node):
    return "fail_shim:" in node.process.log_text()


class FailingCluster(Cluster):
    """A cluster whose nodes have failing writes, and are restarted when they exit."""

    def __init__(self, count, options=()):
        super().__init__(count, ["--log-retain", "1MiB", *options], start=False)
        self.acknowledged, self.numbers = {}, itertools.count()
        for node in self.nodes:
            node.allow_exit(EXIT_DIR, EXIT_STORAGE)
            # Without a place to count its failures, a node does not pause before a start.
            node.env["RUNTIME_DIRECTORY"] = f"{self.dir}/absent"

    def fail_calls(self, node, kinds, frames, is_late=True, only=""):
        """Lets the next processes of the node fail the kinds of calls that begin with `only`, and
        are not in the directory `kinds` yet. No call fails until that directory exists."""
        node.env |= {
            "LD_PRELOAD": program("tests/system/fail_shim.so"),
            "TL_FAIL_DIR": os.path.realpath(node.dir),
            "TL_FAIL_KINDS": kinds,
            "TL_FAIL_FRAMES": str(frames),
            "TL_FAIL_ONLY": only,
            **({"TL_FAIL_LATE": "1"} if is_late else {}),
            **ALLOW_PRELOAD,
        }

    def revive(self, nodes):
        """Restarts the nodes that have had their failure, and returns whether there were any."""
        failed = [n for n in nodes if not n.running or has_had_failure(n)]
        for node in failed:
            node.kill(signal.SIGTERM)
            assert not glob.glob(f"{node.dir}/**/damaged", recursive=True)
            assert not DAMAGE.search(node.process.log_text())
            assert has_had_failure(node), "the node has ended although no call has failed"
            node.start()
        return bool(failed)

    def complete(self, step, nodes=None):
        """Repeats a step until it has returned true without a failed call."""
        nodes = nodes or self.nodes

        def is_complete():
            is_done = False
            with contextlib.suppress(*NO_RESPONSE):
                is_done = all(node.ready() for node in nodes) and step()
            return not self.revive(nodes) and is_done

        wait_for(is_complete, 100, "a step without a failure")

    def write(self, node, sizes):
        for size in sizes:
            key = f"key{next(self.numbers)}"
            value = key.encode().ljust(size, b".")
            if node.put(key, value, timeout=10, repeats=False).status != 201:
                return False
            self.acknowledged[key] = value
        return True

    def check_data(self):
        """Restarts the nodes without failures, and checks what they have."""
        for node in (node for node in self.nodes if "LD_PRELOAD" in node.env):
            node.kill()
            del node.env["LD_PRELOAD"]
            node.start()
        self.wait_ready()

        for key, value in self.acknowledged.items():
            assert self.nodes[0].get(key).body == value, key
        self.wait_equal()
        for node in self.nodes:
            assert not DAMAGE.search(node.log_text())


def is_flushed(node):
    """Requests a flush of the data group's table, and returns whether it has succeeded."""
    response = node.request("POST", "/v1/snapshots", '{"group":1}', JSON, repeats=False)
    if response.status >= 300:
        return False
    path = "/v1/snapshots/" + response.json()["id"]
    is_cut = node.request("GET", path + "/0", repeats=False).status == 200
    node.request("DELETE", path, repeats=False)
    return is_cut


def is_defragmented(node):
    if node.request("POST", "/v1/defrag", '{"group":1}', JSON, repeats=False).status != 202:
        return False

    def defrag():
        return node.request("GET", "/v1/status").json()["defrag"]

    wait_for(lambda: not defrag()["running"], 30, "the end of a defrag")
    return not defrag().get("error")


def is_restarted(node):
    """Stops a node, and starts it again unless a call has failed. Returns whether it has."""
    node.kill(signal.SIGTERM)
    return not has_had_failure(node) and bool(node.start())


def has_failed(kinds, pattern):
    return any(re.match(pattern, kind) for kind in os.listdir(kinds))


@pytest.mark.tier(3)
@pytest.mark.parametrize("is_late", [False, True], ids=["refused", "late"])
def test_a_single_node_survives_each_failure(settings, is_late):
    with FailingCluster(1, ["--election-timeout", "300ms"]) as cluster:
        [node], kinds = cluster.nodes, f"{cluster.dir}/kinds"
        os.mkdir(kinds)
        cluster.fail_calls(node, kinds, settings.frames, is_late)
        node.start()

        cluster.complete(lambda: cluster.write(node, [10] * 3))
        cluster.complete(lambda: cluster.write(node, [LARGE_BYTES] * 3) and is_flushed(node))
        cluster.complete(lambda: is_defragmented(node))
        cluster.complete(lambda: cluster.write(node, [10]) and is_restarted(node))
        cluster.check_data()

        for file in r"\+log\+data", r"\+kv\.\.\+data":
            for call in "writev", "fdatasync", "pwrite-meta-dsync":
                assert has_failed(kinds, f"{call} {file}"), sorted(os.listdir(kinds))
        assert has_failed(kinds, "pwrite-record")
        print(f"failed_writes: {len(os.listdir(kinds))} kinds of calls have failed")


def send_snapshot(cluster, follower):
    """Lets the follower miss entries that the others then delete, and waits until it has installed
    a snapshot. It is restarted after each failed call."""
    follower.kill()
    senders = [node for node in cluster.nodes if node is not follower]
    cluster.complete(lambda: cluster.write(senders[0], [10]), senders)
    needed = cluster.data_group(senders[0])["applied"] + 1

    def has_deleted_log(node):
        cluster.write(node, [LARGE_BYTES])
        return is_flushed(node) and cluster.data_group(node)["first"] > needed

    for node in senders:
        wait_for(lambda: has_deleted_log(node), 30, "the deletion of old entries")

    # A restart makes a sender forget its cached entries, and its pause after a failed transfer.
    def restart_senders():
        for node in senders:
            node.kill()
            node.start()

    def has_caught_up():
        if cluster.revive([follower]):
            restart_senders()
        with contextlib.suppress(*NO_RESPONSE):
            return follower.ready() and cluster.data_group(follower)["applied"] >= needed

    restart_senders()
    follower.start()
    wait_for(has_caught_up, 300, "the installation of a snapshot")


@pytest.mark.tier(3)
def test_a_follower_survives_each_failure_while_it_receives_a_snapshot(settings):
    with FailingCluster(3, ["--election-timeout", "300ms"]) as cluster:
        for node in cluster.nodes:
            node.start()
        cluster.wait_ready()
        follower, kinds = cluster.followers()[0], f"{cluster.dir}/kinds"
        os.mkdir(kinds)
        cluster.fail_calls(follower, kinds, settings.frames)

        # A process has only one failure. If it survives that, as with its file of events, it may
        # install the snapshot before it is restarted, and the remaining calls need another one.
        def has_reached_the_last_call():
            send_snapshot(cluster, follower)
            return has_failed(kinds, r"rename \+kv")

        wait_for(has_reached_the_last_call, 600, "the failure of the snapshot's rename")
        cluster.check_data()


@pytest.mark.parametrize("file", ["log", "kv.."])
def test_all_nodes_start_again_after_their_shared_disk_has_failed_to_write_meta_pages(file):
    """Also checks that `backup --dir` accepts the files that the failure leaves."""
    with FailingCluster(3) as cluster:
        for node in cluster.nodes:
            cluster.fail_calls(node, f"{node.dir}.kinds", 0, only=f"pwrite-meta-dsync +{file}+data")
            node.start()
        cluster.wait_ready()
        cluster.complete(lambda: cluster.write(cluster.leader(), [10]))
        for node in cluster.nodes:
            os.mkdir(f"{node.dir}.kinds")

        # The last node may have nothing to write until another node has returned.
        def have_all_failed():
            for node in (node for node in cluster.nodes if node.ready()):
                with contextlib.suppress(*NO_RESPONSE):
                    cluster.write(node, [LARGE_BYTES]) and is_flushed(node)

            for node in filter(has_had_failure, cluster.nodes):
                node.wait_exit(EXIT_STORAGE)
                done = run_trilith([node], "backup", "--dir", node.dir, f"{node.dir}.backup")
                assert done.returncode == 0, done
                cluster.revive([node])
            return all(os.path.exists(f"{node.dir}.backup") for node in cluster.nodes)

        wait_for(have_all_failed, 60, "a failure on each node")
        cluster.check_data()
