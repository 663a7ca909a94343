#!/usr/bin/python3
"""Prints those of the files in its arguments that have changed since the previous release.

The slow checks look only at these files. All files count as changed if the variable FILES is "all",
or if the sources lack the history of Git.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.dont_write_bytecode = True
sys.path.insert(0, str(ROOT / "tests/system"))
from lib.old_version import PREVIOUS_RELEASE  # noqa: E402


def git(*words: str) -> str | None:
    """Returns the output of a command, or None if it fails or the sources are no checkout."""
    if not (ROOT / ".git").exists() or shutil.which("git") is None:
        return None
    done = subprocess.run(["git", "-C", ROOT, *words], capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else None


def only_changed(names: Iterable[str]) -> list[str]:
    """The names are relative to the root of the sources. The changes of a script do not count."""
    log = git("log", "--format=%x00%H", "--name-only", f"{PREVIOUS_RELEASE}..")
    status = git("status", "--porcelain", "--untracked-files=all")
    if os.environ.get("FILES") == "all" or log is None or status is None:
        return sorted(names)

    scripted = (ROOT / ".git-blame-ignore-revs").read_text().split()
    commits = [text.split() for text in log.split("\0")[1:]]
    changed = {name for commit, *files in commits if commit not in scripted for name in files}
    return sorted(changed.union(status.split()).intersection(names))


if __name__ == "__main__":
    for name in only_changed(sys.argv[1:]):
        print(name)
