"""Checks that damage to an already flushed log entry stops no node, and that a damaged log page
causes no crash loop."""

import glob
import os
import random
import re
import shutil
import signal
import subprocess

import pytest

from lib.cluster import program, wait_for
from lib.lmdb_pages import PAGE_BYTES, pages_with
from lib.server_process import EXIT_STORAGE

KEYS = 150
MARKER = b"flipped-by-the-test"
SAMPLE_PAGES = 4


class Settings:
    seed = 1  # selects the overwritten pages and their new content
    all_pages = False  # whether to overwrite every page in turn, instead of a sample


def value_of(number):
    return MARKER + b"%d;" % number


def fill(cluster):
    for number in range(KEYS):
        assert cluster.nodes[0].put(f"kept/{number}", value_of(number)).status == 201
    for node in cluster.nodes:
        check_keys(node)


def check_keys(node):
    for number in range(KEYS):
        assert node.get(f"kept/{number}").body == value_of(number), number


def log_path(node):
    return os.path.join(node.dir, "log", "data.mdb")


def flip(node, number):
    """Flips one bit in every copy of a record, because LMDB may have left older copies of a
    page."""
    with open(log_path(node), "r+b") as file:
        places = [found.start() for found in re.finditer(value_of(number), file.read(16 << 20))]
        assert places, "the value is not in the log"
        for at in places:
            file.seek(at)
            file.write(bytes([MARKER[0] ^ 1]))


def flip_running(node, number):
    node.pause()
    flip(node, number)
    node.resume()


def stop(cluster):
    """Stops the nodes cleanly, so that their tables contain all entries."""
    for node in cluster.nodes:
        node.kill(signal.SIGTERM)
        assert node.wait() == 0


def start(cluster):
    cluster.wait_ready([node.start() for node in cluster.nodes])


def wait_repaired(node):
    wait_for(
        lambda: "event=log_repaired" in node.log_text() or not node.running,
        10,
        "the log's repair",
        node,
    )
    assert node.running and node.metrics()["trilith_logs_damaged_total"] >= 1


def scrub(node):
    done = subprocess.run(
        [program("trilith"), "-e", node.address, "-o", "table", "scrub"],
        capture_output=True,
        text=True,
    )
    return done.returncode, done.stdout


@pytest.mark.tier(3)
def test_an_empty_node_catches_up_from_damaged_logs(cluster):
    fill(cluster)
    # The restart removes old log entries from memory, so that they must be read from disk.
    stop(cluster)
    start(cluster)
    assert scrub(cluster.nodes[0])[0] == 0
    replaced = next(node for node in reversed(cluster.nodes) if node is not cluster.leader())
    others = [node for node in cluster.nodes if node is not replaced]
    replaced.kill()
    replaced.empty()
    for node in others:
        flip_running(node, 10)
    cluster.wait_ready([replaced.start()])
    check_keys(replaced)
    cluster.wait_equal()
    assert all(node.running for node in others)
    assert any("event=log_repaired" in node.log_text() for node in others)


def test_all_nodes_repair_their_logs_at_once(cluster):
    fill(cluster)
    stop(cluster)
    for number, node in enumerate(cluster.nodes):
        flip(node, 10 + number)
        flip(node, 60 + number)
    start(cluster)
    for node in cluster.nodes:
        wait_repaired(node)
        check_keys(node)
    assert scrub(cluster.nodes[0])[0] == 0


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["plain", "shards"])
def test_a_single_node_repairs_its_entries(new_cluster, options):
    """Checks that a single node repairs damaged log entries, including the last entry, before its
    table has been flushed."""
    cluster = new_cluster(1, options)
    fill(cluster)
    node = cluster.nodes[0]
    flip_running(node, 10)
    flip_running(node, KEYS - 1)
    code, out = scrub(node)
    assert code == 1 and "damaged log entries" in out, out
    wait_repaired(node)
    assert scrub(node)[0] == 0
    node.kill()
    start(cluster)
    check_keys(node)
    assert node.put("next", b"1").status == 201


def used_pages(node):
    with open(log_path(node), "rb") as file:
        return list(range((len(file.read().rstrip(b"\0")) - 1) // PAGE_BYTES + 1))


def overwrite(node, page, data):
    with open(log_path(node), "r+b") as file:
        file.seek(page * PAGE_BYTES)
        file.write(data)


def stores_a_write(node):
    """Returns whether a write reaches the node's own log. A follower may acknowledge a write that
    only the other nodes have stored, but must store the write before it can read it."""
    return node.put("probe", b"1").status in (200, 201) and node.get("probe").status == 200


def survives(node):
    """Starts the node, and returns whether it accepts writes and verifies its logs. A node that
    exits instead must have written the file `damaged`."""
    node.start()
    wait_for(lambda: node.ready() or not node.running, 30, "the node to be ready or to exit")
    try:
        if all(stores_a_write(node) for _ in range(3)) and all(
            node.request("GET", f"/v1/log/verify?group={group}").json().get("ok")
            for group in (0, 1)
        ):
            return True
    except OSError:
        pass
    node.wait_exit(EXIT_STORAGE)
    assert os.path.exists(os.path.join(node.dir, "damaged"))
    return False


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["plain", "shards"])
def test_a_log_is_rebuilt_only_if_its_entries_were_flushed(new_cluster, options):
    """Checks that a single node repairs a zeroed log page if its entries were flushed to the table,
    but not otherwise."""

    def erase(node, value):
        with open(log_path(node), "rb") as file:
            for at in pages_with(file.read(16 << 20), value):
                overwrite(node, at // PAGE_BYTES, bytes(PAGE_BYTES))

    cluster = new_cluster(1, options)
    fill(cluster)
    node = cluster.nodes[0]
    term = node.request("GET", "/v1/status").json()["groups"][0]["term"]
    stop(cluster)
    erase(node, value_of(50))
    erase(node, value_of(KEYS - 1))
    assert survives(node) or survives(node)
    assert "event=log_rebuilt" in node.log_text()
    assert not os.path.exists(os.path.join(node.dir, "damaged"))
    assert node.request("GET", "/v1/status").json()["groups"][0]["term"] > term
    check_keys(node)

    stop(cluster)
    tables = glob.glob(os.path.join(node.dir, "kv.*"))
    for table in tables:
        shutil.copytree(table, node.dir + os.path.basename(table))
    start(cluster)
    assert node.put("last", b"only-in-the-log").status == 201
    node.kill()
    # Restore older copies of the table files, so that the last write exists only in the log.
    for table in tables:
        shutil.rmtree(table)
        os.rename(node.dir + os.path.basename(table), table)
    erase(node, b"only-in-the-log")
    assert not any(survives(node) for _ in range(2))
    assert "event=log_not_rebuilt" in node.log_text()


@pytest.mark.tier(3)
@pytest.mark.parametrize("nodes_count", [1, 3], ids=["one_node", "three_nodes"])
def test_an_overwritten_page_causes_no_crash_loop(new_cluster, settings, nodes_count):
    """Overwrites one page of the log at a time. A node of a cluster recovers; a single node may
    instead exit with code 4."""
    rng = random.Random(settings.seed)
    cluster = new_cluster(nodes_count)
    fill(cluster)
    node = cluster.nodes[-1]
    node.kill(signal.SIGTERM)
    node.wait()
    numbers = used_pages(node)
    saved = node.dir + ".saved"
    if nodes_count == 1:
        shutil.copytree(node.dir, saved)
    for page in numbers if settings.all_pages else rng.sample(numbers, SAMPLE_PAGES):
        overwrite(node, page, rng.choice([bytes(PAGE_BYTES), rng.randbytes(PAGE_BYTES)]))
        if any(survives(node) for _ in range(2 if nodes_count == 1 else 3)):
            check_keys(node)
        else:
            assert nodes_count == 1, f"page {page}"
        node.kill()
        if nodes_count == 1:
            shutil.rmtree(node.dir)
            shutil.copytree(saved, node.dir)
        else:
            shutil.rmtree(os.path.join(node.dir, "set-aside"), ignore_errors=True)
