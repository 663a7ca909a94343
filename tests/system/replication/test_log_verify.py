"""Tests the log's hash chain: showing entries, and verifying them on all nodes, also after
retention has deleted some. `trilith inspect` and a starting node must both report the index of an
entry with a flipped byte."""

import json
import os
import re
import subprocess
import threading
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.bench import fill
from lib.cluster import Cluster, Fake, program, wait_for
from lib.limits import at_most
from lib.server_process import EXIT_STORAGE


class Settings:
    entries = 3000  # the number of writes before the tests
    log_retain = "1MiB"  # the value of --log-retain


@pytest.fixture(scope="module")
def cluster(settings):
    with Cluster(3, options=["--log-retain", settings.log_retain]) as cluster:
        fill(cluster.leader(), settings.entries)
        cluster.wait_equal()
        yield cluster


def trilith(*args):
    r = subprocess.run(
        [program("trilith"), *args], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    return r.returncode, r.stdout, r.stderr


def on(cluster):
    return "-e", ",".join(n.address for n in cluster.nodes if n.running)


def test_the_entries_form_a_chain(cluster):
    """Checks that each log entry contains the hash of its predecessor, and that two nodes report
    the same hashes."""
    a, b, _ = cluster.nodes
    start = a.request("GET", "/v1/log?limit=1").json()["first"]
    previous, index, hashes = None, start, {}
    while index is not None and len(hashes) < 2000:
        page = a.request("GET", f"/v1/log?from={index}&limit=500").json()
        for block in page["blocks"]:
            assert previous in (None, block["previous_hash"]), block
            assert block["index"] == start + len(hashes), block
            previous = hashes[block["index"]] = block["hash"]
        index = page["next"]
    for index in list(hashes)[::97]:
        block = b.request("GET", f"/v1/log?from={index}&limit=1").json()["blocks"][0]
        assert block["hash"] == hashes[index], (index, block)
    a.put("chain/key", "block")
    cluster.wait_equal()

    # A follower learns slightly later than the leader that an entry is committed.
    def is_decided():
        newest = a.request("GET", "/v1/log?limit=1").json()["blocks"][0]
        assert newest["operation"]["key"] == "chain/key", newest
        assert newest["operation"]["value"] == "block", newest
        return newest["status"] == "decided"

    wait_for(is_decided, 5, "the newest block to be decided")
    if start > 1:
        r = a.request("GET", "/v1/log?from=1")
        assert r.status == 410 and r.json()["error"]["code"] == "compacted"
        assert r.json()["error"]["first"] >= start, r


def test_all_nodes_agree_during_writes(cluster):
    """Checks that the hash chains of all nodes are intact and equal, while writes continue."""
    stop, latencies = threading.Event(), []

    def write():
        while not stop.is_set():
            began = time.monotonic()
            r = cluster.nodes[0].put("beside", "1")
            latencies.append(time.monotonic() - began)
            assert r.status in (200, 201), r

    with ThreadPoolExecutor() as pool:
        writer, began = pool.submit(write), time.monotonic()
        try:
            code, out, err = trilith(*on(cluster), "-o", "json", "log", "verify", "--all")
            spent = time.monotonic() - began
        finally:
            stop.set()
        writer.result()
    result = json.loads(out)
    assert code == 0 and result["agree"], (out, err)
    counts = [node["result"]["count"] for node in result["nodes"]]
    at_most("verification of the chain on three nodes", spent, 30, " s")
    code, out, _ = trilith(*on(cluster), "-o", "table", "log", "verify", "--all")
    assert code == 0 and "are intact and agree up to index" in out, out
    latencies.sort()
    print(
        f"log_verify: {counts} entries verified on three nodes in {spent:.2f} s; {len(latencies)} "
        f"writes beside it, p99 {latencies[int(len(latencies) * 0.99)] * 1000:.1f} ms"
    )


def test_the_command_line_shows_entries(cluster):
    code, out, _ = trilith(*on(cluster), "-o", "table", "log", "show", "--limit", "5")
    assert code == 0 and len(out.splitlines()) == 6 and "decided" in out, out
    code, out, _ = trilith(*on(cluster), "-o", "json", "log", "show", "--group", "0", "--from", "1")
    assert code == 0 and json.loads(out)["blocks"][0]["type"] == "genesis", out
    # Ask for more log entries than one response holds, so that `log show` must fetch two pages.
    code, out, _ = trilith(*on(cluster), "-o", "json", "log", "show", "--limit", "1500")
    page = json.loads(out)
    assert code == 0
    assert [b["index"] for b in page["blocks"]] == list(
        range(page["last"] - 1499, page["last"] + 1)
    )
    code, out, _ = trilith(
        *on(cluster), "-o", "json", "log", "show", "--limit", "1001", "--from", str(page["first"])
    )
    assert code == 0 and json.loads(out)["next"] == page["first"] + 1001, out[-200:]
    assert trilith(*on(cluster), "log", "nonsense")[0] == 2
    assert trilith(*on(cluster), "log", "show", "--group", "9")[0] == 3
    assert trilith(*on(cluster), "log", "verify", "--group", "9")[0] == 3
    code, out, _ = trilith(*on(cluster), "-o", "table", "log", "verify", "--all", "--group", "9")
    assert code == 3 and out.count("has no group 9.") == 3 and "does not respond" not in out, out


def test_keys_with_control_characters_are_shown(cluster):
    """Checks that `log show` and `log verify` work when the newest entry has NUL and control
    characters in its key."""
    assert cluster.nodes[0].put("nul/%00/%1B%5B2J", b"a\0b").status == 201
    cluster.wait_equal()
    code, out, _ = trilith(*on(cluster), "-o", "table", "log", "show", "--limit", "1")
    assert code == 0 and "nul/./.[2J" in out, out
    code, out, _ = trilith(*on(cluster), "-o", "json", "log", "show", "--limit", "1")
    assert code == 0 and json.loads(out)["blocks"][0]["operation"]["value"] == "a\0b", out
    cluster.wait_equal()
    code, out, _ = trilith(*on(cluster), "-o", "table", "log", "verify", "--all")
    assert code == 0 and "are intact and agree up to index" in out, out


def test_large_entries_are_shown_over_several_pages(cluster):
    """Checks that `trilith log show` prints all requested entries, although a node limits each
    response to four megabytes."""
    first = cluster.nodes[0].request("GET", "/v1/log?limit=1").json()["last"] + 1
    for number in range(6):
        assert cluster.nodes[0].put(f"large/{number}", b"x" * (1 << 20)).status == 201
    # Each node shows its own log, so all nodes must first receive the newest entries.
    cluster.wait_equal()
    wanted = [str(first + i) for i in range(6)]
    code, out, _ = trilith(
        "-e", cluster.nodes[0].address, "-o", "table", "log", "show", "--limit", "6"
    )
    lines = [line.split()[0] for line in out.splitlines()]
    assert code == 0 and [i for i in lines if i != "INDEX"] == wanted and len(lines) > 7, out
    code, out, _ = trilith(
        "-e", cluster.nodes[0].address, "-o", "json", "log", "show", "--limit", "6"
    )
    assert code == 0 and [str(b["index"]) for b in json.loads(out)["blocks"]] == wanted, out


def test_the_index_of_a_flipped_byte_is_reported(cluster):
    """Flips a byte in the middle of a stopped node's log, and checks that the index of the damaged
    entry is reported. The node stays down, so this is the last test that uses the cluster."""
    victim = cluster.nodes[2]
    marker = b"flipped-by-the-test"
    index = None
    for number in range(300):
        assert cluster.nodes[0].put(f"around/{number}", marker + b"%d;" % number).status == 201
        if number == 150:
            index = cluster.leader().request("GET", "/v1/log?limit=1").json()["last"]
    wait_for(lambda: victim.status()["last_applied"] >= index + 149, 10, "the follower to have it")
    code, _, err = trilith("inspect", victim.dir)
    assert code == 3 and "in use" in err, err
    victim.kill()
    code, out, err = trilith("-o", "json", "inspect", victim.dir)
    report = json.loads(out)
    assert code == 0 and report["ok"] and report["address"] == victim.address, (out, err)
    group = report["groups"][1]
    assert group["last"] >= index and group["table"]["index"] <= group["last"], group

    path = os.path.join(victim.dir, "log", "data.mdb")
    with open(path, "r+b") as file:
        data = file.read()
        places = [m.start() for m in re.finditer(marker + b"150;", data)]
        assert places, "the value is not in the log"
        # Every match is damaged, because LMDB may have left an older copy of the page.
        for at in places:
            file.seek(at + 3)
            file.write(bytes([data[at + 3] ^ 1]))
    code, out, err = trilith("inspect", victim.dir)
    assert code == 1, (out, err)
    assert f"group 1 index {index}: " in out and "DAMAGED" in err, (out, err)
    damage = json.loads(trilith("-o", "json", "inspect", victim.dir)[1])["damage"]
    assert [(d["group"], d["index"]) for d in damage] == [(1, index)], damage

    # An existing set-aside directory stops the node from moving its damaged data there and
    # rejoining empty.
    os.mkdir(os.path.join(victim.dir, "set-aside"))
    logged = len(victim.log_text())
    victim.start()
    events = "start_failed|storage_failed|store_damaged|log_entry_damaged"
    named = rf"event=({events}) .*group=1 index={index}\b"
    wait_for(lambda: re.search(named, victim.log_text()[logged:]), 10, "the node to name the entry")
    if group["table"]["index"] < index:
        victim.wait_exit(EXIT_STORAGE)
    victim.kill()
    code, out, _ = trilith(*on(cluster), "-o", "table", "log", "verify", "--all")
    assert code == 5 and f"{victim.address} does not respond" in out, out


def test_a_diverging_node_is_reported(request):
    """Checks that `log verify --all` names a node whose log diverges, and the index. The nodes
    are fakes, because real logs do not diverge."""
    first, last, differs_from = 1000, 9000, 4321

    def respond(node, _, path, __):
        url = urllib.parse.urlparse(path)
        own_last = last + node.extra
        head = {"group": 1, "first": first, "last": own_last, "commit": own_last}

        def hash_of(index):
            return "%032x" % (index + (10**6 if node.is_wrong and index >= differs_from else 0))

        if url.path == "/v1/log":
            index = int(urllib.parse.parse_qs(url.query)["from"][0])
            return {**head, "blocks": [{"index": index, "hash": hash_of(index)}], "next": None}
        if url.path == "/v1/log/verify":
            time.sleep(node.delay)
        return {
            "/v1/status": {},
            "/v1/cluster": {"members": [{"address": n.address} for n in nodes]},
            "/v1/log/verify": {
                **head,
                "count": own_last - first + 1,
                "hash": hash_of(own_last),
                "ok": True,
            },
        }[url.path]

    nodes = [Fake(respond) for _ in range(3)]
    addresses = [n.address for n in nodes]
    for number, node in enumerate(nodes):
        request.addfinalizer(node.close)
        node.is_wrong, node.extra, node.delay = number == 1, number, 0
    code, out, _ = trilith("-e", addresses[0], "-o", "table", "log", "verify", "--all")
    assert code == 1, out
    assert f"{addresses[1]} differs from the others from index {differs_from} on." in out, out
    result = json.loads(trilith("-e", addresses[0], "-o", "json", "log", "verify", "--all")[1])
    assert [n["differs_from"] for n in result["nodes"]] == [None, differs_from, None], result
    assert not result["agree"], result
    assert (result["common_first"], result["common_last"]) == (first, last), result
    assert sum(len(n.asked) for n in nodes) < 100, "found by bisection"
    # Slow responses imitate a long log, whose verification takes most of the timeout.
    for node in nodes:
        node.delay = 2
    code, out, err = trilith(
        "-e", ",".join(addresses), "--timeout", "3", "-o", "json", "log", "verify"
    )
    assert code == 0 and json.loads(out)["last"] == last, (out, err)
