"""Gets packages from npm that Debian does not have, and builds the JavaScript library."""

import hashlib
import json
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from lib.cluster import BUILD, ROOT

DATE = "2027-01-09"  # npm installs the versions of dependencies that were current on this date.
INSTALL = ("npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", "--prefer-offline")
INSTALL += ("--fetch-retries=1", f"--before={DATE}", "--loglevel=error")
LIBRARY = pathlib.Path(ROOT, "clients/javascript")


def install(*packages):
    """Returns the directory node_modules with the packages, which is kept in the build tree. Skips
    the test if npm cannot get them."""
    path = pathlib.Path(
        BUILD, "npm-" + hashlib.sha256(repr((DATE, packages)).encode()).hexdigest()[:12]
    ).absolute()
    modules = path / "node_modules"
    if not modules.exists():
        with tempfile.TemporaryDirectory(dir=BUILD) as directory:
            try:
                subprocess.run(
                    [*INSTALL, *packages],
                    cwd=directory,
                    capture_output=True,
                    check=True,
                    timeout=300,
                )
            except (OSError, subprocess.SubprocessError):
                pytest.skip(f"npm could not get {', '.join(packages)}")
            path.mkdir(exist_ok=True)
            try:
                os.rename(os.path.join(directory, "node_modules"), modules)
            except OSError:
                if not modules.exists():  # Otherwise a concurrent test has installed them.
                    raise
    return modules


def copy_files(source, target, *patterns):
    """Copies files without their modes, because the source tree may be read-only."""
    for path in (path for pattern in patterns for path in source.glob(pattern)):
        copy = target / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)


def install_library(project):
    """Builds the JavaScript library's package and installs it in a new project. Returns the
    node_modules directory of the build tools."""
    manifest = json.loads((LIBRARY / "package.json").read_text())
    tools = install(
        *map("@".join, (manifest["dependencies"] | manifest["devDependencies"]).items())
    )
    source = project / "source"
    copy_files(LIBRARY, source, "package.json", "tsconfig.json", "src/*")
    (source / "node_modules").symlink_to(tools)
    subprocess.run(["npm", "pack", "--silent", "--ignore-scripts=false"], cwd=source, check=True)
    (project / "package.json").write_text('{"type": "module"}')
    subprocess.run([*INSTALL, *source.glob("*.tgz")], cwd=project, check=True)
    return tools
