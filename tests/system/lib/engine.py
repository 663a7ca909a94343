"""Runs containers on a private network and extracts commands from the documents, for the tests of
the package and the manifests."""

import os
import re
import secrets
import subprocess
import textwrap

from lib.cluster import ROOT


def docker(*arguments, timeout=300, **options):
    done = subprocess.run(
        ["docker", *arguments], capture_output=True, text=True, timeout=timeout, **options
    )
    assert (
        done.returncode == 0
    ), f"docker {' '.join(arguments)}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout.strip()


def blocks_of(page):
    """Returns the blocks of shell commands under each heading that has some. The page's path is
    relative to docs/operations."""
    with open(os.path.join(ROOT, "docs", "operations", page)) as file:
        parts = re.findall(
            r"^#+ ([^\n]*)$|^ *```(\w*)\n(.*?)^ *```$", file.read(), re.DOTALL | re.MULTILINE
        )
    blocks, heading = {}, None
    for title, kind, block in parts:
        heading = title or heading
        if kind == "sh":
            blocks.setdefault(heading, []).append(textwrap.dedent(block))
    return blocks


class Network:
    """A context manager for an isolated Docker network. Its containers and their volumes are
    removed on exit."""

    def __enter__(self):
        self.name = f"trilith-test-{secrets.token_hex(4)}"
        docker("network", "create", "--internal", self.name)
        return self

    def run(self, *arguments):
        """Starts a container on this network, and returns its id."""
        return docker("run", "--detach", "--network", self.name, "--label", self.name, *arguments)

    def __exit__(self, *_):
        if containers := docker("ps", "--all", "--quiet", "--filter", f"label={self.name}").split():
            docker("rm", "--force", "--volumes", *containers)
        docker("network", "rm", self.name)
