"""Damages a node's Raft log, and checks that the node moves its data into the folder set-aside and
rejoins the cluster."""

import glob
import os
import re
import signal

from lib.lmdb_pages import pages_with
from lib.server_process import EXIT_STORAGE

KEYS = 40
MARKER = b"flipped-by-the-test"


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


def path_of(node, *names):
    return os.path.join(node.dir, *names)


def read(path):
    with open(path, "rb") as file:
        return file.read()


def erase_records(node):
    """Zeroes the pages of the node's log that hold certain entries, including older copies of those
    pages."""
    with open(path_of(node, "log", "data.mdb"), "r+b") as file:
        places = pages_with(file.read(), MARKER + rb"1\d;")
        assert places, "the values are not in the log"
        for at in places:
            file.seek(at)
            file.write(bytes(4096))


def overwrite_head(path):
    """Destroys both meta pages of an LMDB file, so that opening the file fails."""
    with open(path, "r+b") as file:
        file.write(b"\x55" * 8192)


def fail_by_check(node):
    """Damages the log of a running node, and checks that verifying the log makes the node write the
    file `damaged` and exit."""
    # The node is paused, so that it does not reuse a page that the test is about to erase.
    node.process.send_signal(signal.SIGSTOP)
    erase_records(node)
    node.process.send_signal(signal.SIGCONT)
    try:
        node.request("GET", "/v1/log/verify?group=1")
    except OSError:
        pass
    node.wait_exit(EXIT_STORAGE)
    assert os.path.exists(path_of(node, "damaged"))
    # Destroy an LMDB table, so that the node cannot rebuild its damaged log from its tables.
    overwrite_head(*glob.glob(path_of(node, "kv.0.*", "data.mdb")))


def heals(cluster, node):
    identity = read(path_of(node, "identity"))
    cluster.wait_ready([node.start()])
    assert re.search("event=set_aside .*tentative_writes_lost=0", node.log_text())
    assert (
        read(path_of(node, "set-aside", "identity")) == identity != read(path_of(node, "identity"))
    )
    assert not os.path.exists(path_of(node, "damaged"))
    assert not os.path.exists(path_of(node, "set-aside", "lock"))
    check_keys(node)
