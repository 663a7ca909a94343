"""Checks that the installed LMDB's writes reach trilithd's hooks, which pace a flush."""

import signal
from pathlib import Path

import pytest

from lib.backups import expect, flush
from lib.cluster import wait_for
from lib.server_process import EXIT_STORAGE
from lib.shim import start_with_shims

KEYS = [f"k{number:04}" for number in range(600)]


@pytest.fixture
def node(new_cluster):
    """Provides a single node with a shim."""
    cluster = new_cluster(1, start=False)
    start_with_shims(cluster)
    return cluster.nodes[0]


def put_all(node, keys, value):
    for key in keys:
        assert node.put(key, value * 3000).status in (200, 201)


def test_a_flush_is_written_out_in_portions(node):
    # The second flush frees scattered pages, and the later flushes write them one by one.
    for step in 1, 3, 5, 3:
        put_all(node, KEYS[::step], "a")
        assert node.kill(signal.SIGTERM) == 0
        node.start()
        node.cluster.wait_ready()
    assert node.shim.get("portion_writes") == 16


def test_large_values_are_written_out_in_portions(node):
    put_all(node, KEYS[:40], "a" * 100)
    assert node.kill(signal.SIGTERM) == 0
    assert 1 << 20 <= node.shim.get("portion_bytes") <= 3 << 20


def test_a_failed_write_back_ends_the_node_and_loses_nothing(node):
    """The kernel reports such an error once, so the flush's own sync would succeed."""
    node.shim.set("fail_writeout", 1)
    put_all(node, KEYS[:2], "b" * 300)
    node.process.terminate()
    node.wait_exit(EXIT_STORAGE)
    assert node.shim.get("fail_writeout") == 0
    assert "Input/output error" in node.log_text()

    node.start()
    node.cluster.wait_ready()
    assert all(node.get(key).body == b"b" * 900_000 for key in KEYS[:2])


def test_a_hard_link_keeps_a_table_that_is_deleted_in_portions(node):
    put_all(node, KEYS[:12], "a" * 300)
    flush(node, 1)
    [path] = Path(node.dir).glob("kv.1.*/data.mdb")
    link = Path(node.cluster.dir, "link")
    link.hardlink_to(path)
    expect(0, "", [node], "defrag")
    wait_for(lambda: not path.parent.exists(), 20, "the deletion of the old table")
    assert link.stat().st_size > 12 * 900_000


def test_the_deletion_of_an_unused_table_follows_no_link(node, tmp_path):
    node.kill()
    (tmp_path / "foreign").touch()
    Path(node.dir, "kv.1.99").symlink_to(tmp_path)
    node.cluster.wait_ready([node.start(["--allow-any-fs"])])
    assert (tmp_path / "foreign").exists()


@pytest.mark.parametrize("name", ["", "data.mdb"])
def test_a_new_table_follows_no_link(node, name):
    put_all(node, KEYS[:1], "a")
    flush(node, 1)
    foreign = Path(node.cluster.dir, "foreign")
    foreign.mkdir()
    (foreign / "data.mdb").write_bytes(b"foreign")
    [old] = Path(node.dir).glob("kv.1.*")
    link = old.with_suffix(f".{int(old.suffix[1:]) + 1}") / name
    link.parent.mkdir(exist_ok=True)
    link.symlink_to(foreign / name)
    expect(0, "", [node], "defrag")
    assert not link.is_symlink()
    assert [path.read_bytes() for path in foreign.iterdir()] == [b"foreign"]
