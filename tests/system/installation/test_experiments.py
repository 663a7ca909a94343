"""Runs the commands of docs/experiments.md in order, and compares their output with the page.

An output matches when it has the lines of the page, in any order; numbers and the names of nodes
may differ. What the text claims about numbers and nodes is checked by one function for each
experiment, both against the real output and against the output that the page shows. As the page
tells its reader, a command that shows a status or a log is repeated until it matches. Every other
command runs once.
"""

import contextlib
import ctypes
import json
import os
import re
import subprocess
import time

import pytest

from lib.cluster import ROOT, names_dashboard
from lib.transcripts import INDENT, PAGE, PATIENCE_S, difference, parse, run, shape

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("curl", "jq")]

PR_SET_CHILD_SUBREAPER = 36
SHOWS_STATE = re.compile(r"trilith status|/admin/status|/v1/log|/v1/cluster")
NODES = [f"node{i}:8080" for i in range(1, 6)]


class Settings:
    docker = False  # whether to run the commands after `#`; the lab in containers must be up
    loopback = False  # whether the lab runs on loopback, as for users other than root
    pause = 0.0  # the seconds to wait before each command
    write = False  # whether to put the output into the page; use it as root, with pause=1


def unparse(parts):
    lines = []
    for part in parts:
        lines += (
            [part]
            if isinstance(part, str)
            else [INDENT + "$ " + part[0], *(INDENT + a for a in part[1])]
        )
    return "\n".join(lines) + "\n"


# ---- stepping through the commands of docs/experiments.md ----


class Mismatch(AssertionError):
    pass


def decode(lines):
    return [json.loads(line) if line.startswith("{") else line for line in lines]


class Reader:
    """Steps through the commands of docs/experiments.md, using their documented output instead of
    running them."""

    def __init__(self, commands):
        self.commands, self.done_count = commands, 0

    def expect(self, text, claim="", holds=lambda _: True):
        """Executes the commands of docs/experiments.md up to the next one that contains `text`, and
        checks its output with the predicate `holds`. Returns the output lines, with JSON objects
        decoded."""
        while self.done_count < len(self.commands):
            command = self.commands[self.done_count]
            is_meant = text in command[0]
            lines = (
                self.execute(command, claim, holds)
                if is_meant
                else self.execute(command, "", lambda _: True)
            )
            self.done_count += 1
            if is_meant:
                return decode(lines)
        raise Mismatch(f"the page has no further command with `{text}`")

    def execute(self, command, claim, holds):
        if not holds(decode(command[1])):
            raise Mismatch(
                "\n".join(
                    [f"$ {command[0]}", *command[1], f"--- the page does not show that {claim}"]
                )
            )
        return command[1]


class Runner(Reader):
    """Steps through the commands of docs/experiments.md and runs them on a real cluster."""

    def __init__(self, commands, settings):
        super().__init__(commands)
        self.settings = settings

    def execute(self, command, claim, holds):
        time.sleep(self.settings.pause)
        line, _, for_docker = command[0].partition(" # ")
        if self.settings.docker and for_docker:
            line = for_docker
        # Docker prints messages of its own, which are not compared.
        if re.match("docker (?!exec)", line):
            if " up " not in line:
                subprocess.run(line, shell=True, stdout=subprocess.DEVNULL, check=True)
            return command[1]
        if self.settings.loopback and line == "scripts/lab up":
            line += " --loopback"
        deadline = time.monotonic() + PATIENCE_S
        while True:
            found = [with_names(each) for each in run(line)]
            matches = self.settings.write or shape(found) == shape(command[1])
            if matches and holds(decode(found)):
                command[1] = found
                return found
            if not SHOWS_STATE.search(line) or time.monotonic() > deadline:
                raise Mismatch(
                    difference(line, command[1], found)
                    + (f"\n--- it is not true that {claim}" if matches else "")
                )
            time.sleep(0.2)


def with_names(line):
    """Replaces loopback addresses with the document's node names, such as 127.0.0.1:8081 with
    node2:8080, except in URLs."""
    return re.sub(r"(?<!/)127\.0\.0\.1:808([0-4])", lambda found: NODES[int(found[1])], line)


# ---- checking the claims of docs/experiments.md ----


def leadership(states):
    """Returns (leader, term) if all these nodes name the same leader in the same term, and
    otherwise (None, 0)."""
    named = {(state["leader"], state["raft_term"]) for state in states}
    return named.pop() if len(named) == 1 and states[0]["leader"] else (None, 0)


def expect_leader(reader, among, after_term=0):
    """Checks that all nodes agree on a leader from `among`, in a term above `after_term`, at the
    next status command of docs/experiments.md. Returns (leader, term)."""
    return leadership(
        reader.expect(
            "/admin/status",
            f"all name one leader of {among}, in a term above {after_term}",
            lambda states: leadership(states)[0] in among and leadership(states)[1] > after_term,
        )
    )


def expect_no_election(reader, before):
    reader.expect(
        "/admin/status",
        f"leader and term are still {before}",
        lambda states: leadership(states) == before,
    )


def expect_value(reader, text, value):
    reader.expect(text, f"the value is {value}", lambda lines: lines == [value])


def expect_outcome(reader, text, outcome):
    reader.expect(
        text, f"the outcome is {outcome}", lambda lines: lines[0]["error"]["outcome"] == outcome
    )


def expect_uncommitted(reader, term):
    """Checks that a write to an isolated leader stays uncommitted in its log, and returns the log
    entries."""
    expect_outcome(reader, "--put stone=slate", "unknown")
    return reader.expect(
        "/v1/log",
        f"slate is an uncommitted entry of term {term}",
        lambda log: (log[-1]["value"], log[-1]["status"], log[-1]["term"])
        == ("slate", "tentative", term),
    )


def replaces(entry, old):
    return (entry["index"], entry["type"], entry["status"]) == (
        old["index"],
        "noop",
        "decided",
    ) and entry["term"] > old["term"]


def one_leader(reader):
    reader.expect(
        "trilith status", "two nodes may fail", lambda lines: lines[-1] == "Can lose 2 more nodes."
    )
    reader.expect(
        "/admin/status",
        "one node has state 2, and all name it",
        lambda states: [s["self"] for s in states if s["state"] == 2] == [leadership(states)[0]],
    )


def writes(reader):
    def indexes(states):
        return {
            state[name] for state in states for name in ("log_len", "commit_idx", "last_applied")
        }

    (last,) = indexes(
        reader.expect(
            "/admin/status", "all indexes are equal", lambda states: len(indexes(states)) == 1
        )
    )
    reader.expect(
        "/admin/status",
        "all indexes have advanced by two",
        lambda states: indexes(states) == {last + 2},
    )
    reader.expect(
        "/v1/log",
        "the writes are the new entries",
        lambda log: [e["index"] for e in log] == [last + 1, last + 2],
    )


def leader_dies(reader):
    _, term = expect_leader(reader, NODES[:1])
    reader.expect("kill node1")
    reader.expect(
        "-d granite", "the write took effect once", lambda lines: lines[0]["version"] == 1
    )
    elected = expect_leader(reader, NODES[1:], term)
    reader.expect(
        "/v1/log",
        "the new term begins with a noop",
        lambda log: (log[0]["type"], log[0]["term"]) == ("noop", elected[1]),
    )
    expect_value(reader, "8080/v1/kv/stone", "granite")
    expect_no_election(reader, elected)


def no_quorum(reader):
    expect_outcome(reader, "8080/v1/kv/stone", "not_executed")
    expect_outcome(reader, "-d slate", "not_executed")
    expect_value(reader, "consistency=local", "granite")
    expect_value(reader, "8080/v1/kv/stone", "granite")


def all_die(reader):
    _, term = expect_leader(reader, NODES)
    expect_value(reader, "8082/v1/kv/stone", "granite")
    expect_leader(reader, NODES, term)


def leader_on_small_side(reader):
    _, term = expect_leader(reader, NODES[:1])
    slate, copy = expect_uncommitted(reader, term)
    if copy != slate:
        raise Mismatch(f"nodes 1 and 2 have different entries: {slate}, {copy}")
    majority = reader.expect(
        "/v1/log",
        "the majority has another entry at the index of slate",
        lambda log: replaces(log[0], slate),
    )
    states = reader.expect(
        "/admin/status",
        "the small side has its old term and no leader, and the majority a leader in a higher term",
        lambda states: all((s["leader"], s["raft_term"]) == (None, term) for s in states[:2])
        and leadership(states[2:])[0] in NODES[2:]
        and leadership(states[2:])[1] > term,
    )
    expect_value(reader, "8080/v1/kv/stone", "basalt")
    reader.expect(
        "/v1/log", "slate is overwritten on nodes 1 and 2", lambda log: log == 2 * majority
    )
    expect_no_election(reader, leadership(states[2:]))


def leader_on_large_side(reader):
    before = expect_leader(reader, NODES[:1])
    expect_outcome(reader, "8083/v1/kv/stone", "not_executed")
    expect_value(reader, "consistency=local", "basalt")
    reader.expect(
        "/admin/status",
        "the majority has kept its leader and term",
        lambda states: leadership(states[:3]) == before,
    )
    marble, slate = expect_uncommitted(reader, before[1])
    expect_value(reader, "8083/v1/kv/stone", "marble")
    expect_leader(reader, NODES[1:3], before[1])
    expect_value(reader, "8080/v1/kv/stone", "marble")
    reader.expect(
        "/v1/log",
        "marble is kept and slate is overwritten",
        lambda log: log[0] == marble and replaces(log[1], slate),
    )


def slow_disk(reader):
    def is_delayed(lines):
        return float(lines[0].split()[3]) >= 0.3

    reader.expect(
        "-d chalk",
        "two slow disks do not delay a write",
        lambda lines: " 200 " in lines[0] and not is_delayed(lines),
    )
    reader.expect(
        "-d chalk",
        "three slow disks delay a write",
        lambda lines: " 200 " in lines[0] and is_delayed(lines),
    )


def member_leaves(reader):
    reader.expect(
        "trilith status", "one node may fail", lambda lines: lines[-1] == "Can lose 1 more node."
    )
    reader.expect(
        "/v1/cluster",
        "nodes 1 to 4 are the voters, and one may fail",
        lambda groups: all((sorted(g["voters"]), g["can_lose"]) == (NODES[:4], 1) for g in groups),
    )


EXPERIMENTS = (
    one_leader,
    writes,
    leader_dies,
    no_quorum,
    all_die,
    leader_on_small_side,
    leader_on_large_side,
    slow_disk,
    member_leaves,
)


def follow(reader):
    for experiment in EXPERIMENTS:
        experiment(reader)
    reader.expect("scripts/lab down")
    assert reader.done_count == len(
        reader.commands
    ), "the page has commands after `scripts/lab down`"


def read_page():
    """Returns all parts of the page, and the commands among them."""
    with open(PAGE) as file:
        parts = parse(file.read())
    return parts, [part for part in parts if not isinstance(part, str)]


@pytest.fixture
def lab(lab_ports, tmp_path, monkeypatch):
    """Prepares for scripts/lab. Its nodes become children of this process, which reaps them only at
    the end, so the script must cope with their zombies."""
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("TRILITH_LAB", f"{tmp_path}/lab")
    prctl = ctypes.CDLL(None).prctl
    assert prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
    yield

    if (tmp_path / "lab").exists():
        run("scripts/lab down")
    prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
    with contextlib.suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


@pytest.mark.tier(3)
def test_a_real_cluster_behaves_as_the_page_says(lab, settings):
    parts, commands = read_page()
    runner = Runner(commands, settings)
    runner.expect(
        "scripts/lab up",
        "it prints the URL of the dashboard",
        lambda lines: names_dashboard("\n".join(lines)),
    )
    follow(runner)

    if settings.write:
        with open(PAGE, "w") as file:
            file.write(unparse(parts))


def test_the_output_on_the_page_supports_its_claims():
    _, commands = read_page()
    follow(Reader(commands))
