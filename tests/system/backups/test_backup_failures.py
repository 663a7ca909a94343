"""Tests trilith backup and restore while responses are lost and nodes die."""

import contextlib
import functools
import os
import subprocess

import pytest

from lib.backups import (
    CHUNK,
    Proxy,
    back_up_directory,
    check_restored,
    command,
    expect,
    filled_cluster,
    is_closed,
    kill_all,
    log_ends,
    read,
    restore_target,
    rows_of_file,
    rows_of_node,
    summary,
    verify,
)
from lib.cluster import wait_for

pytestmark = [pytest.mark.tier(1), pytest.mark.slow]


def expect_restoring(cluster, *words):
    """Checks that a command fails because of an incomplete restore. The command is repeated,
    because it reports a timeout instead if the nodes respond late."""

    def names_the_restore():
        done = expect(5, "", cluster.nodes, *words)
        return b"restoring" in done.stdout + done.stderr

    wait_for(names_the_restore, 20, f"{words} to report the restore")


@pytest.mark.tier(3)
def test_a_restore_resumes_after_the_client_and_nodes_die():
    with filled_cluster(1, 8000) as old, restore_target(3) as new:
        path = os.path.join(old.dir, "backup")
        expect(0, "Saved", old.nodes, "backup", path)
        kill_all(old)
        with subprocess.Popen(command(new.nodes, "restore", "-"), stdin=subprocess.PIPE) as restore:
            restore.stdin.write(read(path)[:-100])
            wait_for(lambda: new.data_group(new.nodes[0])["rows"] > 0, 30, "the first rows")
            restore.kill()
            with contextlib.suppress(BrokenPipeError):
                restore.stdin.close()
        with Proxy(new.nodes[0], "/v1/restore/seal.*", lambda: kill_all(new)) as proxy:
            expect(1, "the restore is incomplete", [proxy], "--timeout", "10", "restore", path)
        half = back_up_directory(
            max(new.nodes, key=lambda node: log_ends(node)[0]),
            1,
            "a restore into this cluster is not complete",
        )
        expect(1, "own restore was not complete", [], "restore", half)
        with restore_target(1) as third:
            # The head of a pipe does not show this, so the restore fails before the seal.
            expect(1, "--allow-torn", third.nodes, "restore", "-", input=read(half))
            assert is_closed(third.nodes[0])
            expect(0, "Restored", third.nodes, "restore", "--allow-torn", "-", input=read(half))
        for node in new.nodes:
            node.start()
        wait_for(lambda: all(map(is_closed, new.nodes)), 30, "a closed cluster")
        expect_restoring(new, "--timeout", "1", "backup", path)
        expect_restoring(new, "status")
        leader = new.leader()
        with Proxy(leader, "/v1/restore/rows.*", leader.kill) as proxy:
            expect(0, "Restored 8000 keys.", [proxy, *new.nodes], "restore", path)
        new.wait_ready([leader.start()])
        check_restored(new, summary(rows_of_file(path)), 8000)


@pytest.fixture(scope="module")
def source():
    """A cluster with 8,001 keys, one of which is `changed`."""
    with filled_cluster(3, 8000) as cluster:
        assert cluster.nodes[0].put("changed", "0").status == 201
        yield cluster


@contextlib.contextmanager
def with_fault(cluster, action):
    """Yields a proxy for each node, because any node can be the source of a backup. `action` is
    called once, with the node that is first asked for chunk 2. Killed nodes are restarted at the
    end."""

    def act(node):
        for proxy in proxies:
            proxy.has_acted = True
        return action(node)

    proxies = [Proxy(node, CHUNK + "2", functools.partial(act, node)) for node in cluster.nodes]
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(proxy) for proxy in proxies]

    for node in cluster.nodes:
        if not node.running:
            node.start()
    cluster.wait_ready()


def kill_and_write(node):
    """Kills the node and changes a key, so that no other node can continue the node's snapshot."""
    node.kill()
    other = next(each for each in node.cluster.nodes if each.running)
    wait_for(lambda: other.put("changed", "1").status == 200, 30, "a write")


@pytest.mark.parametrize("effect", ["drop", "flip"])
def test_a_backup_survives_a_bad_response(source, effect):
    with with_fault(source, lambda _: effect) as proxies:
        data = expect(0, "Saved 8001 keys", proxies, "backup", "-").stdout
    expect(0, "8001 keys", [], "verify", "-", input=data)


def test_a_backup_restarts_when_its_source_dies(source, tmp_path):
    path = tmp_path / "backup"
    before = summary(rows_of_node(source.nodes[0]))
    with with_fault(source, kill_and_write) as proxies:
        expect(0, "Saved 8001 keys", proxies, "backup", path)
    assert summary(rows_of_file(path)) == summary(rows_of_node(source.nodes[0])) != before
    assert verify(path)["keys"] == 8001


def test_a_backup_into_a_pipe_cannot_restart(source):
    with with_fault(source, kill_and_write) as proxies:
        data = expect(5, "a pipe cannot be rewound", proxies, "backup", "-").stdout
    expect(1, "truncated", [], "verify", "-", input=data)


def test_an_output_replaces_only_a_file_of_its_own_kind(new_cluster):
    cluster = new_cluster(1)
    [node] = cluster.nodes
    verbs = [("backup",), ("export",), ("export", "--format=etcd")]
    paths = [os.path.join(cluster.dir, f"output{number}") for number in range(len(verbs))]
    for words, path in zip(verbs * 2, paths * 2):
        expect(0, "", [node], *words, path)

    for words, own in zip(verbs, paths):
        for path in {*paths, os.path.join(node.dir, "identity")} - {own}:
            before = read(path)
            expect(2, path, [node], *words, path)
            assert read(path) == before
