"""Test cases of the command line that run both against nodes and through a load balancer."""

import json
import re
import subprocess

from lib.cluster import program, run_trilith
from lib.terminal import Terminal

# The default timeout of requests can be too short on a busy machine.
LONG_TIMEOUT = ("--timeout", "60s")


def offline(*words, code=0):
    """Runs trilith with an endpoint at which no node listens, and returns its output or error
    message."""
    done = subprocess.run(
        [program("trilith"), "-e", "127.0.0.1:1", *words],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == code and (code == 0 or done.stdout == ""), done
    return done.stdout if code == 0 else done.stderr


def online(node, *words, code=0):
    """Runs trilith against the node, checks its exit code, and returns its output."""
    done = run_trilith([node], *LONG_TIMEOUT, *words, stdin=subprocess.DEVNULL, text=True)
    assert done.returncode == code, done
    return done.stdout


def check_get(node):
    for value, shown in (
        (b"granite", "granite\n"),
        (b"a\nb\n", "a\nb\n"),
        (b"", "\n"),
        (b"\0\1", "(2 bytes that are not text; -o raw prints them)\n"),
    ):
        node.put("value", value)
        assert online(node, "-o", "table", "get", "value") == shown
        assert online(node, "get", "value") == value.decode()


def is_json(text):
    try:
        return isinstance(json.JSONDecoder().raw_decode(text)[0], (dict, list))
    except ValueError:
        return False


def check_formats(node, member=None):
    """Checks that trilith writes JSON to a pipe only with -o json, and otherwise the bare result or
    a table."""
    member = member or node.address
    lease = online(node, "lease", "grant", "--ttl", "600").strip()
    for words in (
        ["put", "n", "1", "--lease", lease],
        ["incr", "n"],
        ["get", "n"],
        ["scan", "n"],
        ["lease", "show", lease],
        ["lease", "renew", lease],
        ["delete", "--prefix", "absent"],
    ):
        assert is_json(online(node, "-o", "json", *words)), words
        assert re.fullmatch(r"(n\t)?\d+\n?|n\n", online(node, *words)), words
    for words in (
        ["status"],
        ["members"],
        ["shards"],
        ["log", "show"],
        ["log", "verify"],
        ["log", "verify", "--all"],
        ["txn", "{}"],
        ["leader", "transfer", member],
        ["members", "keep", member, "--dry-run"],
        ["members", "drain", member, "--dry-run"],
        ["scrub"],
        ["upgrade", "finish"],
        ["fault", "slowDisk", "0"],
        ["events"],
    ):
        assert is_json(online(node, "-o", "json", *words)), words
        piped = online(node, *words)
        assert (
            not is_json(piped)
            and piped.split()[0] == online(node, "-o", "table", *words).split()[0]
        ), (words, piped)


def check_scan_prefix(node):
    for key in ("p/1", "p/2", "q"):
        node.put(key, "v")
    assert (
        online(node, "scan", "--prefix", "p/") == online(node, "scan", "p/") == "p/1\tv\np/2\tv\n"
    )
    assert (
        online(node, "scan", "--prefix", "p/", "--start", "p/2")
        == online(node, "scan", "p/", "--start", "p/2")
        == "p/2\tv\n"
    )
    assert (
        run_trilith([node], "shell", input="scan --prefix p/\n", text=True).stdout
        == "'p/1'\n'p/2'\n"
    )
    assert "exclude each other" in offline("scan", "p", "--prefix", "q", code=2)


def check_delete_all(node):
    question = rf"Delete all keys of the cluster at {node.address}\? \[y/N\] "
    for reply, code in (
        ("\n", 1),
        ("n\n", 1),
        ("yesterday\n", 1),
        ("\4", 1),
        ("y\n", 0),
        ("YES\n", 0),
    ):
        node.put("doomed", "v")
        terminal = Terminal("", "-e", node.address, *LONG_TIMEOUT, "delete", "--all")
        terminal.expect(question)
        terminal.type(reply)
        assert terminal.wait() == code, reply
        assert node.get("doomed").status == (200 if code else 404), reply

    node.put("doomed", "v")
    assert Terminal("", "-e", node.address, *LONG_TIMEOUT, "delete", "--all", "--yes").wait() == 0
    assert node.get("doomed").status == 404

    node.put("doomed", "v")
    assert online(node, "delete", "--all") == "1\n"
    assert "--yes requires --all" in offline("delete", "k", "--yes", code=2)

    node.put("doomed", "v")
    terminal = Terminal("", "-e", node.address, *LONG_TIMEOUT, "shell")
    for reply, result in (("n", "nothing was deleted"), ("y", "Deleted 1 key")):
        terminal.expect("trilith> ")
        terminal.type("delete --all\r")
        terminal.expect(question)
        terminal.type(f"{reply}\r")
        terminal.expect(result)
    terminal.expect("trilith> ")
    terminal.type("exit\r")
    assert terminal.wait() == 0
