#!/usr/bin/env python3
"""Checks the targets of make and the steps of scripts/test against the places that name them.

The variable builddir names a configured build directory, by default the current one.
"""

import fnmatch
import glob
import os
import re
import subprocess
import sys

ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", ".."))
sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(ROOT, "tests", "runner"))
from suites import STEPS, SUITES, SYSTEM_FILES, UNIT_TESTS

PAGES = (
    "*.md",
    "bench/*.md",
    "docs/**/*.md",
    "examples/*.md",
    "bench/*.py",
    "tests/runner/*.py",
    "tests/system/**/*.py",
    "tests/system/**/*.sh",
)
MAKEFILES = ("Makefile.am", "bench/*.mk", "src/*/*.mk", "tests/*/*.mk")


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
    listed = set(re.findall(r"(?m)^  ([a-z0-9-]+) ", make("help")))
    phony = re.findall(
        r"(?m)^\.PHONY:(.*)", "\n".join(files(MAKEFILES).values()).replace("\\\n", " ")
    )
    own = {name for name in " ".join(phony).split() if "$" not in name}
    yield from (
        f"make help lists {name}, which is not a target" for name in sorted(listed - targets)
    )
    yield from (
        f"scripts/make-help.txt lacks the target {name}" for name in sorted(own - listed - {"help"})
    )


def check_pages(targets):
    for page, text in files(PAGES).items():
        commands = re.findall(
            r"(?m)(?:[`$]|^   |=\S*) ?make(?: -C \S+| -[a-z]\w*)* ([a-z][\w-]*)(?=[` \n])",
            text,
        )
        names = re.findall(r"`(check-[\w-]+)`", text)
        for name in sorted(set(commands + names) - targets):
            yield f"{page}: make has no target {name}"
        for name in re.findall(r"(?m)(?:`|^    )scripts/test(?: --\w+)* '?([a-z][\w*-]*)", text):
            if not fnmatch.filter(STEPS, name):
                yield f"{page}: scripts/test has no step {name}"


def check_workflows(targets):
    for workflow, text in files([".github/workflows/*.yml"]).items():
        commands = re.sub(r"#.*", "", text)
        names = re.findall(r"\bmake(?: -C \S+| -\S+)* ([a-z][\w-]*)", commands)
        for name in sorted(set(names) - targets):
            yield f"{workflow}: make has no target {name}"


def check_unit_tests(database):
    programs = re.findall(r"(?m)^tests/unit/test_(\w+):", database)
    for name in sorted(set(programs) - set(UNIT_TESTS)):
        yield f"tests/runner/suites.py does not find the program tests/unit/test_{name}"


def check_steps():
    for step in (step for steps in SUITES.values() for step in steps):
        if STEPS[step.name] != step:
            yield f"two steps have the name {step.name}"
        for name in set(step.after) - set(STEPS):
            yield f"{step.name}: there is no step {name}"

        text = "".join(files(re.findall(r"tests/system/\S+\.py", step.command)).values())
        for setting in re.findall(r"--set (\w+)=", step.command):
            if f"\n    {setting} = " not in text:
                yield f"{step.name}: its file has no setting {setting}"

    fourth_tier = " ".join(
        s.command for s in STEPS.values() if re.search(r"--tier \S*4", s.command)
    )
    for path, text in files(map(str, SYSTEM_FILES.values())).items():
        if re.search(r"mark\.tier\((?!\d\))", text):
            yield f"{path}: a tier must be a digit, because the steps are found by that text"
        if "mark.tier(4)" in text and path not in fourth_tier:
            yield f"{path} has tests of tier 4, but no step of tests/runner/suites.py runs them"


def main():
    database = make("--print-data-base", "help")
    targets = set(re.findall(r"(?m)^(?<!# Not a target:\n)([\w-]+):", database))
    errors = [
        *check_help(targets),
        *check_pages(targets),
        *check_workflows(targets),
        *check_steps(),
        *check_unit_tests(database),
    ]
    sys.exit("\n".join(errors) or 0)


if __name__ == "__main__":
    main()
