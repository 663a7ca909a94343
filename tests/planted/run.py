#!/usr/bin/env python3
"""Plants bugs in a copy of the sources, one at a time, and checks that the tests detect each of them.

A planted bug is a patch in this directory. The text before the diff describes the bug, and has one or more lines
"Detected-by: COMMAND". The first word of the command is a program that make can build. With the patch applied, the
command must exit with 1, which is how the simulator and the unit tests report a failure. A command may also be
`make TARGET`, which must fail, or `pytest ARGUMENTS` for a system test.

Every run first checks that all patches still apply and compile.
"""

import argparse
import json
import pathlib
import re
import shlex
import subprocess
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
PYTEST = ("/usr/bin/python3", "-B", "-m", "pytest", "-x", "-p", "no:cacheprovider", "--tier", "2")
TIMEOUT_S = 3600


def run(tree, *command):
    return subprocess.run(
        command,
        cwd=tree,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=TIMEOUT_S,
    )


def require(tree, *command):
    done = run(tree, *command)
    if done.returncode != 0:
        sys.exit(f"{done.stdout[-4000:]}planted: `{shlex.join(command)}` failed in {tree}")


def apply(tree, patch, *options):
    require(
        tree,
        "patch",
        "--force",
        "--no-backup-if-mismatch",
        "--strip=1",
        f"--input={patch}",
        *options,
    )


def detectors_of(patch):
    commands = [
        shlex.split(line)
        for line in re.findall(r"^Detected-by: (.+)", patch.read_text(), re.MULTILINE)
    ]
    if not commands:
        sys.exit(f"planted: {patch.name} has no line Detected-by")
    return commands


def detects(tree, name, program, *arguments):
    make, is_target = ("make", "-s", "-j2"), program == "make"
    if program == "pytest":
        require(tree, *make, "trilithd", "trilith")
        command = ["env", f"builddir={pathlib.Path(tree).resolve()}", *PYTEST]
    elif is_target:
        command = make
    else:
        require(tree, *make, program)
        command = [f"./{program}"]

    began = time.monotonic()
    done = run(tree, *command, *arguments)
    finding = re.search(r"^(seed \d+: .*|(\[FAIL\]|FAILED) \S+)", done.stdout, re.MULTILINE)
    is_detected = done.returncode == (2 if is_target else 1) and finding is not None
    verdict = (
        finding[0][:110]
        if is_detected
        else f"NOT DETECTED by {program}, which exited with {done.returncode}"
    )
    print(f"planted: {name} ({time.monotonic() - began:.0f} s): {verdict}", flush=True)
    return is_detected


def plant(tree, patch):
    """Returns whether every test that should detect a deliberately planted bug fails with the bug's patch applied."""
    apply(tree, patch)
    try:
        return all([detects(tree, patch.stem, *command) for command in detectors_of(patch)])
    finally:
        apply(tree, patch, "--reverse")


def check_patches(tree, patches):
    """Exits unless each patch applies, and the C files that it changes still compile."""
    require(tree, "make", "-s", "compile-commands")
    entries = json.loads(pathlib.Path(tree, "compile_commands.json").read_text())
    commands = {entry["file"]: entry["arguments"] for entry in entries}
    for patch in patches:
        detectors_of(patch)
        apply(tree, patch)
        for name in re.findall(r"^\+\+\+ b/(\S+\.c)\b", patch.read_text(), re.MULTILINE):
            done = run(tree, *commands[str(pathlib.Path(tree, name).resolve())], "-fsyntax-only")
            if done.returncode != 0:
                sys.exit(f"{done.stdout[-4000:]}planted: {name} does not compile with {patch.name}")
        apply(tree, patch, "--reverse")
    print(f"planted: all {len(patches)} patches apply and compile", flush=True)


def sample_of(patches, count):
    """The Git commit seeds the choice of bugs to plant, so the choice varies between commits but can be repeated."""
    commit = run(HERE, "sh", "-c", "git rev-parse HEAD 2>/dev/null || echo 0").stdout
    return [
        patches[(int(commit, 16) + i * len(patches) // count) % len(patches)] for i in range(count)
    ]


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "tree", help="a copy of the sources from `make distdir`, which is changed and built in"
    )
    parser.add_argument("names", nargs="*", help="the bugs to plant, without .patch (default: all)")
    parser.add_argument("--sample", type=int, metavar="COUNT", help="plant only this many bugs")
    parser.add_argument(
        "--with-h2o", default="system", metavar="DIR", help="the option of configure"
    )
    options = parser.parse_args()
    patches = sorted(HERE.glob("*.patch"))
    chosen = [HERE / f"{name}.patch" for name in options.names] or patches
    if options.sample is not None:
        chosen = sample_of(chosen, min(options.sample, len(chosen)))
    if not pathlib.Path(options.tree, "Makefile").exists():
        require(options.tree, "./configure", "CFLAGS=-O1", f"--with-h2o={options.with_h2o}")
    check_patches(options.tree, patches)
    missed = [patch.stem for patch in chosen if not plant(options.tree, patch)]
    if missed:
        sys.exit(
            f"planted: not detected; to repeat: make check-planted PLANTED='{' '.join(missed)}'"
        )


if __name__ == "__main__":
    main()
