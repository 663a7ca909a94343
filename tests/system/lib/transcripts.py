"""Runs the commands that a document shows, and compares their output with the documented output."""

import os
import pty
import re
import subprocess
import time

from lib.cluster import BUILD, ROOT

PAGE = os.path.join(ROOT, "docs", "experiments.md")
INDENT = "    "
PATIENCE_S = 30
# The terminal escape sequences that set colors or erase a line.
CODES = re.compile(r"\x1b\[[0-9;]*[mK]")
CHANGES = re.compile(
    r"-X|-d |scripts/lab (?!exec)|docker (?!exec)|partition\.sh|reconnect\.sh| put | fault (?!print)"
    "|leader transfer|members (add|remove)|import|backup |restore|sleep|--yes"
)
SIZE = r"\([\d.]+ (bytes|KiB|MiB)\)"
EXPORTED_CLUSTER = r'(?<=[\d\]]),"cluster_id":"[0-9a-f]{32}"(?=})'
VARYING = (
    (EXPORTED_CLUSTER, ""),
    (r"node\d", "NODE"),
    (r"\S+ \(/\S+(?=, wave \d)", "HOST (DIRECTORY"),
    (r"(?m)^\S+(?= +\S+/ +\d+ +(applied|rejected|waiting))", "HOST"),
    (r"\b[0-9a-f]{7} (?=Serve )", "COMMIT "),
    (r"@[0-9a-f]{16}", "@CLUSTER"),
    (r"\d+\.\d+\.\d+~dev\S*", "0.1.0"),
    (r"leads(, previously NODE:8080| already)", "leads"),
    # A node without a majority reports no_quorum or no_leader depending on timing, so both are
    # treated as equal.
    (r'"code":"(no_quorum|no_leader)","message":"[^"]*"', "NO MAJORITY"),
    (SIZE, "(SIZE)"),
    (r"\d+(\.\d+)?", "N"),
    (r"[ \t]+", " "),
)


def parse(text):
    """Splits a document into a list whose items are lines of prose or [command, expected output
    lines]."""
    parts, command = [], None
    for line in text.splitlines():
        if line.startswith(INDENT + "$ "):
            command = [line[len(INDENT) + 2 :], []]
            parts.append(command)
        elif command is not None and line.startswith(INDENT):
            command[1].append(line[len(INDENT) :])
        else:
            command = None
            parts.append(line)
    return parts


def run(command):
    """Runs a shell command on a pseudoterminal, and returns the lines that remain visible."""
    # On a terminal, programs format their output as the documents show it.
    terminal, inside = pty.openpty()
    process = subprocess.Popen(
        ["bash", "-c", command],
        env={**os.environ, "TRILITH_BUILD": BUILD},
        stdin=subprocess.DEVNULL,
        stdout=inside,
        stderr=inside,
    )
    os.close(inside)
    response = b""
    try:
        while part := os.read(terminal, 4096):
            response += part
    except OSError:  # Reading a pseudoterminal fails once all child processes have closed it.
        pass
    os.close(terminal)
    process.wait()
    # Terminals add carriage returns at the end of a line. A carriage return within a line
    # overwrites the line, as in a progress bar.
    lines = CODES.sub("", response.decode()).removesuffix("\n").split("\n") if response else []
    return [line.rstrip("\r").rsplit("\r", 1)[-1].rstrip() for line in lines]


def shape(lines):
    """Normalizes a command's output for comparison: masks the parts that vary between runs, such as
    numbers, and sorts the lines."""
    text = "\n".join(lines)
    for pattern, word in VARYING:
        text = re.sub(pattern, word, text)
    return sorted(text.split("\n"))


def difference(command, wanted, found):
    return "\n".join([f"$ {command}", "--- the page has", *wanted, "--- found", *found])


def check(command, wanted, normal=shape):
    """Runs a documented command and compares its output with `wanted`. A read-only command is
    repeated until its output matches."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        found = run(command)
        if normal(found) == normal(wanted):
            return True
        if CHANGES.search(command) or time.monotonic() > deadline:
            print(difference(command, wanted, found))
            return False
        time.sleep(0.2)
