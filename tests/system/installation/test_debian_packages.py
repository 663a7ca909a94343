"""Checks that scripts/debian-packages refuses what would leave a security update out of the static
programs. It uses the mirror of this machine's apt."""

import os
import shutil
import subprocess

import pytest

from lib.cluster import ROOT

pytestmark = pytest.mark.needs("apt-get", "/usr/share/keyrings/debian-archive-keyring.gpg")


@pytest.fixture
def check(tmp_path):
    """A function that runs a copy of the script, so that it has its own indexes."""
    scripts = shutil.copytree(f"{ROOT}/scripts", tmp_path / "scripts")

    def run(*pairs, **variables):
        command = [scripts / "debian-packages", "check", *pairs]
        environment = {**os.environ, **variables}
        return subprocess.run(command, capture_output=True, text=True, timeout=600, env=environment)

    return run


def test_an_outdated_library_fails_the_check(check):
    done = check("openssl=3.0.9-1", "lmdb=9")
    assert done.returncode == 1 and "openssl 3.0.9-1 is out of date" in done.stderr, done
    assert "lmdb" not in done.stderr


def test_the_index_of_the_security_updates_is_required(check, tmp_path):
    done = check("lmdb=9", SECURITY_MIRROR=f"file:{tmp_path}")
    assert done.returncode == 1 and "cannot read all indexes" in done.stderr, done
