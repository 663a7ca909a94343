"""Checks the files of `make dist` and `make install` without another build. scripts/release builds
and tests the archive."""

import os
import subprocess
from pathlib import Path

import pytest

from lib.cluster import BUILD, ROOT

NOT_DISTRIBUTED = (".ci/", ".git-blame-ignore-revs", ".github/")


def make(*arguments):
    command = ["make", "-s", "-C", BUILD, *arguments]
    subprocess.run(command, env={**os.environ, "MAKEFLAGS": ""}, check=True)


def files_in(directory):
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if not path.is_dir()}


@pytest.mark.needs("git", f"{ROOT}/.git")
def test_the_archive_has_all_files_of_the_repository(tmp_path):
    make("distdir", f"distdir={tmp_path}/archive")
    command = ["git", "-c", f"safe.directory={ROOT}", "-C", ROOT, "ls-files"]
    expected = {
        name
        for name in subprocess.check_output(command, text=True).splitlines()
        if not name.startswith(NOT_DISTRIBUTED) and Path(name).name != ".gitignore"
    }
    assert "configure.ac" in expected
    assert expected - files_in(tmp_path / "archive") == set()


@pytest.mark.tier(3)
def test_uninstall_removes_what_was_installed(tmp_path):
    make("install", f"DESTDIR={tmp_path}")
    for name in ("trilithd", "trilith", "trilith-bench"):
        [path] = tmp_path.glob(f"**/bin/{name}")
        subprocess.run([path, "--version"], check=True)

    make("uninstall", f"DESTDIR={tmp_path}")
    assert files_in(tmp_path) == set()
