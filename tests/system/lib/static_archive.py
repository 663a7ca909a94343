"""Finds and unpacks the archives of scripts/build-archive."""

import subprocess
from pathlib import Path


def run(*command, **options):
    """Runs a command that must succeed, and returns its output."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, **options)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def find_archive(directory, architecture=None):
    """Returns the path of the archive for an architecture, by default for that of this machine."""
    architecture = architecture or run("dpkg", "--print-architecture")
    paths = list(Path(directory).glob(f"trilith-*-linux-{architecture}.tar.gz"))
    assert len(paths) == 1, f"{directory} must have one archive for {architecture}, but has {paths}"
    return paths[0]


def unpack(archive, directory):
    Path(directory).mkdir(parents=True, exist_ok=True)
    run("tar", "-xzf", archive, "-C", directory, "--strip-components=1")
