"""Ends all nodes with one log entry (poison.c), and saves their data with the commands of
docs/operations/disaster-recovery.md. Only the names of files and the entry's position are replaced.
"""

import contextlib
import json
import re
import signal

import pytest

from lib import transcripts
from lib.backups import expect, flush, restore_target
from lib.cluster import BUILD, Cluster, program, wait_for
from lib.damage import NO_RESPONSE, put_all
from lib.manual_machine import Machine, transcript_of
from lib.server_process import ABORTED, EXIT_STORAGE
from lib.transactions import increments, tablet_of

pytestmark = pytest.mark.private_network

POISONED = f"{BUILD}/tests/system/poisoned"
JSON = {"Content-Type": "application/json"}
PREPARE, DECIDE, FINISH = 18, 19, 20  # enum command_type
# The exit code of a node for each way in which poison.c fails.
CODES = {"assertion": ABORTED, "signal": -signal.SIGSEGV, "error": EXIT_STORAGE}
ROWS = {f"key/{n}": str(n) for n in range(100)}


def shell(node, command, code=0):
    return Machine(node, POISONED).run_on_volume(command, code)


@contextlib.contextmanager
def poisoned(count, *options, env=None, how="assertion"):
    """Yields a cluster with ROWS, of which some are only in the log."""
    with Cluster(
        count, ["--start-timeout", "0s", *options], env=env, start=False, secured=True
    ) as cluster:
        for node in cluster.nodes:
            node.program = program("tests/system/poisoned/trilithd")
            node.allow_exit(0, CODES[how])
            node.start()
        cluster.wait_ready()
        put_all(cluster, dict.fromkeys(ROWS, "old"))
        flush(cluster.nodes[0], 1)
        put_all(cluster, ROWS)
        yield cluster


def end_all(cluster, *request):
    """Sends the fatal request, and waits until a majority has ended. The other nodes cannot commit
    the entry alone."""
    with contextlib.suppress(*NO_RESPONSE):
        cluster.nodes[0].request(*request)

    def have_ended():
        named = [node for node in cluster.nodes if "apply_failed" in node.log_text()]
        return len(named) > len(cluster.nodes) // 2 and not any(node.running for node in named)

    wait_for(have_ended, 30, "the end of a majority")


def follow_manual(cluster, rows, *options):
    """Follows the procedure, checks that the new cluster has exactly `rows`, and returns the group
    and the index."""
    find, stop, save, restore = transcript_of("After an entry that ends every node")
    outputs = "".join(shell(node, find[0]) for node in cluster.nodes)
    ((group, index),) = set(
        re.findall(r"event=apply_failed node=\S+ group=(\d+) index=(\d+)\n", outputs)
    )
    for node in cluster.nodes:
        shell(node, stop[0])

    names = [f"db{n + 1}.backup" for n in range(len(cluster.nodes))]
    for node, name in zip(cluster.nodes, names):
        output = shell(
            node, save[0].replace("1:5012", f"{group}:{index}").replace("db1.backup", name)
        )
        if "apply_failed" in node.log_text():
            assert transcripts.shape(output.splitlines()) == transcripts.shape(save[1]), output
            assert f"group {group}: the log entries {index} to " in output, output

    with restore_target(1, *options) as restored:
        (node,) = restored.nodes
        Machine(node).collect(*map(Machine, cluster.nodes))
        output = shell(
            node,
            restore[0].replace("db1.backup db2.backup db3.backup", " ".join(names)),
        )
        assert restore[1][0].replace("2000", str(len(rows))) in output, output
        restored.wait_ready()
        assert {row["key"]: row["value"] for row in node.rows("")} == rows
        assert node.put("new", "v").status == 201
    return int(group), int(index)


@pytest.mark.tier(3)
@pytest.mark.sample("assertion-3")
@pytest.mark.parametrize("how, count", [("assertion", 3), ("signal", 1), ("error", 1)])
def test_the_data_survives_a_fatal_put(how, count):
    with poisoned(count, how=how) as cluster:
        end_all(cluster, "PUT", "/v1/kv/key/0", f"poison:{how}")
        group, index = follow_manual(cluster, ROWS)

        # The backup dies of the same entry, and names it.
        node = next(node for node in cluster.nodes if "apply_failed" in node.log_text())
        backup, option = (
            "trilith backup --dir /var/lib/trilith",
            f"--stop-before {group}:{index}",
        )
        output = shell(node, f"{backup} whole.backup", 1)
        assert f"{option} saves" in output and "--salvage" not in output, output
        assert f"{option} saves" in shell(node, f"{backup} --salvage salvaged.backup", None)
        output = shell(node, f"{backup} --salvage {option} stopped.backup")
        assert f"entries {index} to " in output and "Saved 100 keys" in output, output
        if count == 1:
            check_restart(node, group, index, CODES[how])
            check_options(node, index)


def check_restart(node, group, index, code):
    node.start(["--log-format", "json"]).wait_exit(code, timeout=120)
    (event,) = (
        json.loads(line) for line in node.log_text().splitlines() if '"apply_failed"' in line
    )
    assert (event["group"], event["index"]) == (group, index), event


def check_options(node, index):
    def back_up(code, text, *stops, path="-"):
        expect(
            code,
            text,
            [],
            *["backup", "--dir", node.dir],
            *(f"--stop-before={stop}" for stop in stops),
            path,
        )

    back_up(1, "omit --stop-before", "1:2")
    back_up(1, "does not replace a file", f"1:{index}", path=f"{node.dir}/recovery/db1.backup")
    back_up(0, "because the log ends at", f"1:{index + 100}")
    back_up(0, "because the node has no replica", f"1:{index}", "2:5")
    back_up(2, "twice", "1:5", "1:6")
    for stop in ("5", ":5", "1:", "1:1", "25:5", "-1:5", "1:5x", "1:" + "9" * 20):
        back_up(2, "such as 1:5012", stop)
    expect(2, "needs --dir", [], "backup", "--stop-before", "1:5", "-")


@pytest.mark.tier(3)
def test_the_data_survives_a_fatal_entry_in_group_0():
    with poisoned(1) as cluster:
        (node,) = cluster.nodes
        shell(node, "trilith --timeout 2s archive record poison:assertion --bytes 1", None)
        node.wait_exit(ABORTED, timeout=120)
        assert follow_manual(cluster, ROWS)[0] == 0


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "step, count", [(PREPARE, 1), (DECIDE, 1), (FINISH, 3)], ids=["prepare", "decide", "finish"]
)
def test_a_transaction_with_a_fatal_step_stays_atomic(step, count):
    """Makes one step of a transfer fatal. The transfer must be restored if, and only if, it was
    decided."""
    with poisoned(count, "--shards", "1", env={"TL_POISON_TYPE": str(step)}) as cluster:
        tablets = {tablet_of(cluster.nodes[0], f"account/{n}"): f"account/{n}" for n in range(4)}
        (participant, source), (home, target) = sorted(tablets.items())[:2]
        put_all(cluster, {source: "10", target: "10"})
        end_all(cluster, "POST", "/v1/txn", increments((source, -3), (target, 3)), JSON)
        accounts = {source: "7", target: "13"} if step == FINISH else {source: "10", target: "10"}
        group, _ = follow_manual(cluster, {**ROWS, **accounts}, "--shards", "1")
        assert group == (home if step == DECIDE else participant)
