#!/usr/bin/env python3
"""Writes compile_commands.json in the root of the sources, for clangd and similar tools.

compile-commands.py MAKE-ARGUMENT...

The current directory is the build directory. The commands come from a dry run of make, so nothing
is compiled, and the result is complete even if the sources have errors.
"""

import json
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def entries(make_arguments):
    """Yields an entry for each compilation that make would run."""
    # Even a dry run remakes the files that make reads. It would configure the build again, and
    # empty Automake's lists of dependencies.
    keep = ["--old-file=Makefile", "am__depfiles_remade="]
    output = subprocess.check_output(
        ["make", "--dry-run", "--always-make", *keep, "V=1", *make_arguments],
        env={**os.environ, "MAKEFLAGS": ""},
        text=True,
    )
    for command in re.split(r"\n|&&|;", output.replace("\\\n", " ")):
        # Automake's rules look for the source with a shell command in backquotes.
        if match := re.fullmatch(r"(.*) -c -o \S+ (?:`.*`)?(\S+\.c)\s*", command):
            file = os.path.abspath(match[2] if os.path.exists(match[2]) else ROOT / match[2])
            options = re.sub(r" -M[TF] \S+| -M(M?D|P)\b", "", match[1])
            arguments = [*shlex.split(options), "-c", file]
            yield {"directory": os.getcwd(), "file": file, "arguments": arguments}


def main():
    # A source that several programs share keeps its first command, which is that of the product.
    by_file = {}
    for entry in entries(sys.argv[1:]):
        by_file.setdefault(entry["file"], entry)
    if not by_file:
        sys.exit("compile-commands: the output of make has no compiler commands")

    path = ROOT / "compile_commands.json"
    path.write_text(json.dumps(list(by_file.values()), indent=1) + "\n")
    print(f"{path} has the commands for {len(by_file)} files.")


if __name__ == "__main__":
    main()
