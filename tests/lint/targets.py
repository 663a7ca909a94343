#!/usr/bin/env python3
"""Checks the targets of make against `make help`, the documents, the workflows and the system tests.

The variable builddir names a configured build directory, by default the current one.
"""

import glob
import os
import re
import subprocess
import sys

ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
PAGES = (
    "*.md",
    "bench/*.md",
    "docs/**/*.md",
    "examples/*.md",
    "scripts/test",
    "tests/system/**/*.py",
    "tests/system/**/*.sh",
)
MAKEFILES = ("Makefile.am", "bench/*.mk", "src/*/*.mk", "tests/*/*.mk")
# Targets that only other targets use, and help itself.
INTERNAL = {"check-sim-first", "check-sim-second", "help"}


def files(patterns):
    """Returns the text of each source file that matches one of the patterns."""
    texts = {}
    for path in (
        path
        for pattern in patterns
        for path in glob.glob(os.path.join(ROOT, pattern), recursive=True)
    ):
        with open(path) as file:
            texts[os.path.relpath(path, ROOT)] = file.read()
    return texts


def make(*arguments):
    """Returns the output of make, without the options and variables of a calling make."""
    return subprocess.run(
        ["make", "-s", "-C", os.environ.get("builddir", "."), *arguments],
        check=True,
        text=True,
        stdout=subprocess.PIPE,
        env={"PATH": os.environ["PATH"]},
    ).stdout


def check_help(targets):
    text = make("help")
    table, _, long = re.split(r"Names for .+:", text)
    listed = set(re.findall(r"(?m)^  ([a-z0-9-]+) ", table))
    listed |= {f"long-{name}" for name in long.split()}
    phony = re.findall(
        r"(?m)^\.PHONY:(.*)", "\n".join(files(MAKEFILES).values()).replace("\\\n", " ")
    )
    own = {name for name in " ".join(phony).split() if "$" not in name}
    yield from (
        f"make help lists {name}, which is not a target" for name in sorted(listed - targets)
    )
    yield from (
        f"scripts/make-help.txt lacks the target {name}" for name in sorted(own - listed - INTERNAL)
    )


def check_pages(targets):
    for page, text in files(PAGES).items():
        commands = re.findall(
            r"(?m)(?:[`$]|^   |=\S*|step \S+) ?make(?: -C \S+| -[a-z]\w*)* ([a-z][\w-]*)(?=[` \n])",
            text,
        )
        names = re.findall(r"`((?:check|long)-[\w-]+)`", text)
        for name in sorted(set(commands + names) - targets):
            if not name.endswith("-NAME"):
                yield f"{page}: make has no target {name}"


def check_workflows(targets):
    for workflow, text in files([".github/workflows/*.yml"]).items():
        commands = re.sub(r"#.*", "", text)
        names = re.findall(r"\bmake(?: -C \S+| -\S+)* ([a-z][\w-]*)", commands)
        for name in sorted(set(names) - targets):
            yield f"{workflow}: make has no target {name}"


def check_long_tests(database):
    names = re.search(r"(?m)^LONG_TESTS = (.*)", database)[1].split()
    table = dict(
        re.findall(
            r"(?m)^long-(\w+): OPTIONS = (.*)", files(["tests/system/local.mk"]).popitem()[1]
        )
    )
    for name in sorted(set(names) ^ set(table)):
        yield f"long-{name} must be both in LONG_TESTS and in the table of options"
    for name, options in table.items():
        text = "".join(files([f"tests/system/*/test_{name}.py"]).values())
        for option in sorted(set(re.findall(r"--[\w-]+", options)) - {"--set", "--tier"}):
            yield f"long-{name}: expected --set or --tier, not {option}"
        for setting in re.findall(r"--set (\w+)=", options):
            if f"\n    {setting} = " not in text:
                yield f"long-{name}: test_{name}.py has no setting {setting}"


def main():
    database = make("--print-data-base", "help")
    targets = set(re.findall(r"(?m)^(?<!# Not a target:\n)([\w-]+):", database))
    errors = [
        *check_help(targets),
        *check_pages(targets),
        *check_workflows(targets),
        *check_long_tests(database),
    ]
    sys.exit("\n".join(errors) or 0)


if __name__ == "__main__":
    main()
