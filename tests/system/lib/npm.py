"""Gets packages from npm that Debian does not have, and builds the JavaScript library."""

import json
import pathlib
import shutil
import subprocess
import sys

import pytest

from lib.built_once import built_once, contents
from lib.cluster import ROOT

DATE = "2027-01-09"  # npm installs the versions of dependencies that were current on this date.
INSTALL = ("npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", "--prefer-offline")
INSTALL += ("--fetch-retries=1", f"--before={DATE}", "--loglevel=error")
ETCD3 = "etcd3@1.1.2"  # the usual client for etcd
LIBRARY = pathlib.Path(ROOT, "clients/javascript")


def install(*packages):
    """Returns the directory node_modules with the packages, which is kept in the build tree. Skips
    the test if npm cannot get them."""

    def fetch(directory):
        command = [*INSTALL, *packages]
        try:
            subprocess.run(command, cwd=directory, capture_output=True, check=True, timeout=300)
        except (OSError, subprocess.SubprocessError):
            pytest.skip(f"npm could not get {', '.join(packages)}")

    return built_once("npm", (DATE, packages), fetch) / "node_modules"


def copy_files(source, target, *patterns):
    """Copies files without their modes, because the source tree may be read-only."""
    for path in (path for pattern in patterns for path in source.glob(pattern)):
        copy = target / path.relative_to(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)


def install_library(project, library=LIBRARY):
    """Builds the JavaScript library's package and installs it in a new project. Returns the
    node_modules directory of the build tools."""
    manifest = json.loads((library / "package.json").read_text())
    tools = install(
        *map("@".join, (manifest["dependencies"] | manifest["devDependencies"]).items())
    )
    patterns = "package.json", "tsconfig.json", "src/*"

    def pack(source):
        copy_files(library, source, *patterns)
        (source / "node_modules").symlink_to(tools)
        command = "npm", "pack", "--silent", "--ignore-scripts=false"
        subprocess.run(command, cwd=source, stdout=sys.__stderr__, check=True)

    source = built_once("npm", (tools, contents(library, *patterns)), pack)
    (project / "package.json").write_text('{"type": "module"}')
    subprocess.run(
        [*INSTALL, *source.glob("*.tgz")], cwd=project, stdout=sys.__stderr__, check=True
    )
    return tools
