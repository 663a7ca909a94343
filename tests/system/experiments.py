#!/usr/bin/env python3
"""The commands of docs/experiments.md, run one after the other, and their answers held against the page.

experiments.py [--docker] [--write]

An answer is right when it has the lines of the page, in any order: numbers, and which nodes are named, may differ.
A command that only looks is repeated until its answer is right, as what it looks at may take a moment. So is
`trilith reshard`, which ends with such a look, and changes nothing the second time.

--docker  runs the command after the `#` where there is one: the lab in containers has to be up. Docker has words of its
          own for what starts and stops a node; they are not compared
--write   puts the answers into the page
"""

import argparse
import os
import pty
import re
import subprocess
import sys
import time

from cluster import ROOT

BUILD = os.path.abspath(os.environ.get("builddir", os.path.join(ROOT, "build")))
PAGE = os.path.join(ROOT, "docs", "experiments.md")
INDENT = "    "
PATIENCE_S = 30
CODES = re.compile(r"\x1b\[[0-9;]*[mK]")       # colours, and the end of a line deleted
CHANGES = re.compile(r"-X|-d |scripts/lab (?!exec)|docker (?!exec)|partition\.sh|reconnect\.sh| put | fault (?!print)"
                     "|leader transfer|members (add|remove)|import|sleep")


def parse(text):
    """The page as a list: lines of text, and [command, answer lines]."""
    parts, command = [], None
    for line in text.splitlines():
        if line.startswith(INDENT + "$ "):
            command = [line[len(INDENT) + 2:], []]
            parts.append(command)
        elif command is not None and line.startswith(INDENT):
            command[1].append(line[len(INDENT):])
        else:
            command = None
            parts.append(line)
    return parts


def unparse(parts):
    lines = []
    for part in parts:
        lines += [part] if isinstance(part, str) else [INDENT + "$ " + part[0], *(INDENT + a for a in part[1])]
    return "\n".join(lines) + "\n"


def run(command):
    """The lines that are on a terminal in the end."""
    terminal, inside = pty.openpty()            # the answers are those that a person sees
    process = subprocess.Popen(["bash", "-c", command], env={**os.environ, "TRILITH_BUILD": BUILD},
                               stdin=subprocess.DEVNULL, stdout=inside, stderr=inside)
    os.close(inside)
    answer = b""
    try:
        while part := os.read(terminal, 4096):
            answer += part
    except OSError:                             # the last process has closed it
        pass
    os.close(terminal)
    process.wait()
    # Each terminal on the way puts a \r before a line's end. Any other one begins the line anew, as a progress bar does.
    lines = CODES.sub("", answer.decode()).removesuffix("\n").split("\n") if answer else []
    return [line.rstrip("\r").rsplit("\r", 1)[-1].rstrip() for line in lines]


VARYING = (
    (r"node\d", "NODE"),
    (r"leads(, before it NODE:8080| already)", "leads"),
    # A write to the small side right after a partition: whether the leader still took it depends on the moment.
    (r'{"error":{"code":"(unknown|no_quorum|no_leader)".*', "NOT ACKNOWLEDGED"),
    (r"\d+(\.\d+)?", "N"),
    (r"[ \t]+", " "),
)


def shape(lines):
    """What has to be equal."""
    text = "\n".join(lines)
    for pattern, word in VARYING:
        text = re.sub(pattern, word, text)
    return sorted(text.split("\n"))


def check(command, wanted, with_docker=False, normal=shape):
    deadline = time.monotonic() + PATIENCE_S
    if with_docker and " # " in command:
        command = command.split(" # ", 1)[1]
        if re.match("docker (?!exec)", command):
            is_up = " up " in command
            return is_up or subprocess.run(command, shell=True, capture_output=True, check=False).returncode == 0
    while True:
        found = run(command)
        if normal(found) == normal(wanted):
            return True
        if CHANGES.search(command) or time.monotonic() > deadline:
            print(f"$ {command}\n--- the page has\n" + "\n".join(wanted) + "\n--- found\n" + "\n".join(found))
            return False
        time.sleep(0.2)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--docker", action="store_true")
    parser.add_argument("--write", action="store_true")
    args = parser.parse_args()
    os.chdir(ROOT)
    with open(PAGE) as file:
        parts = parse(file.read())
    commands = [part for part in parts if not isinstance(part, str)]
    assert commands, "no commands in the page"
    if args.write:
        for command in commands:
            if not CHANGES.search(command[0]):
                time.sleep(1)
            command[1] = run(command[0])
            print("$ " + command[0], *command[1], sep="\n", flush=True)
        with open(PAGE, "w") as file:
            file.write(unparse(parts))
        return
    right = 0
    try:
        for command in commands:
            if not check(*command, args.docker):
                break
            right += 1
    finally:
        if right < len(commands) and not args.docker:
            run("scripts/lab down")
    print(f"experiments: {right} of {len(commands)} commands of docs/experiments.md give the answers that it shows")
    sys.exit(0 if right == len(commands) else 1)


if __name__ == "__main__":
    main()
