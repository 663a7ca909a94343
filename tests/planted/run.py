#!/usr/bin/env python3
"""Plants bugs in a copy of the sources, one at a time, and checks that the tests detect each of them.

A planted bug is a patch in this directory. The text before the diff describes the bug, and has one or more lines
"Detected-by: COMMAND". The first word of the command is a program that make can build. With the patch applied, the
command must exit with 1, which is how the simulator, the random commands and the unit tests report a failure. A
command may also be `pytest ARGUMENTS` for a system test, or bench/cost.py.

The copy is in the build directory, which the variable builddir names; the default is build.
"""

import argparse
import json
import os
import pathlib
import re
import shlex
import subprocess
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.insert(0, str(HERE.parent / "lint"))
from changed import only_changed

PYTEST = ("/usr/bin/python3", "-B", "-m", "pytest", "-x", "-p", "no:cacheprovider", "--tier=all")
BUILD = pathlib.Path(os.environ.get("builddir", HERE.parents[1] / "build")).resolve()
TIMEOUT_S = 3600


def run(tree, *command):
    return subprocess.run(
        command,
        cwd=tree,
        env={**os.environ, "builddir": tree, "srcdir": tree},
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


def changed_files(patch):
    """Returns the C files that a patch changes."""
    return re.findall(r"^\+\+\+ b/(\S+\.c)\b", patch.read_text(), re.MULTILINE)


def detectors_of(patch):
    commands = [
        shlex.split(line)
        for line in re.findall(r"^Detected-by: (.+)", patch.read_text(), re.MULTILINE)
    ]
    if not commands:
        sys.exit(f"planted: {patch.name} has no line Detected-by")
    return commands


def detects(tree, name, program, *arguments):
    targets = {"pytest": ("trilithd", "trilith"), "bench/cost.py": ("bench/lockstep",)}
    require(tree, "make", "-s", "-j2", *targets.get(program, [program]))
    command = PYTEST if program == "pytest" else [f"./{program}"]

    began = time.monotonic()
    done = run(tree, *command, *arguments)
    finding = re.search(
        r"^(seed \d+(:| failed) .*|(\[FAIL\]|FAILED) \S+)", done.stdout, re.MULTILINE
    )
    is_detected = done.returncode == 1 and finding is not None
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
    """Exits unless each patch applies, and its C files still compile. If neither a patch nor its
    files have changed, it is only applied."""
    require(tree, "make", "-s", "compile-commands")
    entries = json.loads(pathlib.Path(tree, "compile_commands.json").read_text())
    commands = {entry["file"]: entry["arguments"] for entry in entries}
    sources = {name for patch in patches for name in changed_files(patch)}
    recent = set(only_changed([*(f"tests/planted/{patch.name}" for patch in patches), *sources]))
    for patch in patches:
        detectors_of(patch)
        apply(tree, patch)
        names = changed_files(patch)
        for name in names if recent & {*names, f"tests/planted/{patch.name}"} else ():
            done = run(tree, *commands[str(pathlib.Path(tree, name).resolve())], "-fsyntax-only")
            if done.returncode != 0:
                sys.exit(f"{done.stdout[-4000:]}planted: {name} does not compile with {patch.name}")
        apply(tree, patch, "--reverse")
    print(f"planted: all {len(patches)} patches apply", flush=True)


def kind_of(patch):
    """Returns the kind of the most demanding test that detects a bug."""
    programs = {command[0] for command in detectors_of(patch)} - {"trilith-sim", "trilith-random"}
    if not programs:
        return "sim"
    return "unit" if all(name.startswith("tests/unit/") for name in programs) else "system"


def copy_sources(name):
    """Returns a new directory with the files of the source archive, configured for a build."""
    tree = BUILD / f"planted-{name}"
    require(BUILD, "make", "-s", "distdir", f"distdir={tree.name}")
    variables = dict(re.findall(r"(?m)^(\w+) = (.*)", (BUILD / "Makefile").read_text()))
    options = f"CC={variables['CC']}", "CFLAGS=-O1 -pipe", f"--with-h2o={variables['H2O_DIR']}"
    require(tree, "./configure", *options)

    # Optimizing the unit tests takes longer than running them.
    (tree / "GNUmakefile").write_text("include Makefile\ntests/unit/%.o: CFLAGS = -O0 -pipe\n")
    return tree


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("names", nargs="*", help="the bugs to plant, without .patch (default: all)")
    parser.add_argument(
        "--detector", choices=("sim", "unit", "system"), help="only the bugs that such tests detect"
    )
    parser.add_argument(
        "--check", action="store_true", help="only check that the patches apply and compile"
    )
    options = parser.parse_args()

    patches = [HERE / f"{name}.patch" for name in options.names] or sorted(HERE.glob("*.patch"))
    for patch in patches:
        if not patch.exists():
            parser.error(f"{patch} does not exist")
    patches = [patch for patch in patches if options.detector in (None, kind_of(patch))]
    if not patches:
        parser.error("none of these bugs has such a detector")
    if options.check:
        return check_patches(copy_sources("check"), patches)

    # If consecutive patches change the same file, its original is not compiled in between.
    patches.sort(key=changed_files)
    tree = copy_sources(options.detector or "all")
    if missed := [patch.stem for patch in patches if not plant(tree, patch)]:
        sys.exit(f"planted: not detected; to repeat: tests/planted/run.py {' '.join(missed)}")
    print(f"planted: all {len(patches)} bugs are detected")


if __name__ == "__main__":
    main()
