"""Tests that nodes with default options keep the long history when a watch or an undeletion needs
it. tests/system/etcd/test_etcd_history.py has the cases of Kubernetes."""

import json
import signal
import subprocess

import pytest

from lib.backups import expect
from lib.bench import Load
from lib.cluster import program, wait_for
from lib.etcd_api import Grpc, message_of
from lib.memory import history_reasons, limited_cluster
from lib.watches import MIB, write

pytestmark = [pytest.mark.needs("py:hpack", "cgroups", "disk"), pytest.mark.tier(3)]

MEMORY = 4096 * MIB


def history_mib(node):
    return node.metrics()["trilith_history_bytes"] / MIB


def test_a_watch_of_the_library_survives_a_node_that_hangs_under_load():
    with limited_cluster(3, MEMORY) as cluster:
        # The watch must not be at the leader, because writes would pause until an election.
        leader = cluster.leader()
        hanging, other = (node for node in cluster.nodes if node is not leader)
        endpoints = ",".join(node.address for node in (hanging, other, leader))
        command = [program("trilith"), "-e", endpoints, "-o", "json", "watch", "marker"]
        with (
            Load([leader, other], 10_000, value_bytes=1024, connections=64),
            subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watcher,
        ):
            try:
                wait_for(lambda: hanging.metrics()["trilith_watches"] == 1, 30, "the watch")
                wait_for(lambda: history_mib(other) > 60, 300, "a full history")
                assert "read" not in history_reasons(hanging)

                # The library leaves a silent node after six seconds. A slow machine needs longer to
                # write more than the base, so the watcher is held back until then.
                hanging.pause()
                watcher.send_signal(signal.SIGSTOP)
                revisions = [leader.put("marker", value).json()["revision"] for value in "ab"]
                wait_for(
                    lambda: leader.put("clock", "").json()["revision"] > revisions[0] + 45_000,
                    300,
                    "90 MiB of changes",
                )
                watcher.send_signal(signal.SIGCONT)
                events = (e for line in watcher.stdout for e in json.loads(line)["events"])
                assert [event["value"] for _, event in zip(revisions, events)] == ["a", "b"]
            finally:
                watcher.kill()
                hanging.resume()
        for node in leader, other:
            assert "member" in history_reasons(node)
            assert node.log_text().count("event=history_grows") == 1
            assert "reason=member from_mib=64 limit_mib=512" in node.log_text()


def test_a_member_is_a_sign_as_soon_as_it_begins_to_stop():
    with limited_cluster(3, MEMORY) as cluster:
        node, other, _ = cluster.nodes
        # A response that is not read keeps the process running for some seconds.
        node.put("large", "x" * 500_000)
        with Grpc(node, window=0) as slow:
            call = slow.start("range", message_of("range", {"key": b"large"}))
            slow.read_until(lambda: call.response.headers)
            node.process.send_signal(signal.SIGTERM)
            wait_for(lambda: b"shut down" in other.request("GET", "/v1/events").body, 30, "a stop")
            assert "member" in history_reasons(other)
        assert node.wait(60) == 0


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["unsharded", "sharded"])
def test_a_deleted_prefix_of_200_mib_can_be_undeleted_under_load(options, tmp_path):
    keys, export = [f"doomed/{i:04}" for i in range(2048)], str(tmp_path / "export")
    with limited_cluster(3, MEMORY, options) as cluster:
        nodes = cluster.nodes
        for key in keys:
            write(cluster, "PUT", f"/v1/kv/{key}", key.ljust(100 * 1024))
        assert not any("deletion" in history_reasons(node) for node in nodes)

        with Load(nodes, 10_000, value_bytes=1024, connections=64):
            expect(0, str(len(keys)), nodes, "--timeout", "60s", "delete", "--prefix", "doomed/")
        wait_for(lambda: all(history_mib(node) > 200 for node in nodes), 60, "all replicas")
        assert all("deletion" in history_reasons(node) for node in nodes)

        found = expect(0, "", nodes, "-o", "json", "history", "--prefix", "doomed/")
        deletion = json.loads(found.stdout.splitlines()[-1])  # the largest
        assert deletion["keys"] == len(keys), found
        expect(0, "", nodes, "export", "--prefix", "doomed/", "--at", deletion["position"], export)
        expect(0, "Imported", nodes, "--timeout", "60s", "import", "--if-absent", export)
        for key in keys:
            assert nodes[0].request("GET", f"/v1/kv/{key}").body == key.ljust(100 * 1024).encode()
