"""Checks that scripts/debian-packages refuses what would leave a security update out of the static
programs. It uses the mirror of this machine's apt."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from lib.cluster import ROOT

pytestmark = pytest.mark.needs("apt-get", "/usr/share/keyrings/debian-archive-keyring.gpg")

USER = 65534


@pytest.fixture(scope="module")
def checkout():
    """A directory with a copy of the scripts, which thus have their own indexes."""
    with tempfile.TemporaryDirectory() as directory:
        shutil.copytree(f"{ROOT}/scripts", f"{directory}/scripts")
        if os.geteuid() == 0:
            os.chown(directory, USER, USER)
        yield Path(directory)


def run(checkout, *words, **variables):
    """Runs the script without root."""
    return subprocess.run(
        ["bash", checkout / "scripts/debian-packages", *words],
        cwd=checkout,
        env={**os.environ, "HOME": checkout, "TMPDIR": checkout, **variables},
        user=USER if os.geteuid() == 0 else None,
        capture_output=True,
        text=True,
        timeout=600,
    )


@pytest.mark.tier(3)
def test_a_package_of_another_architecture_is_unpacked(checkout):
    done = run(checkout, "unpack", "arm64", "root", "zlib1g")
    assert done.returncode == 0, done
    assert (checkout / "root/usr/lib/aarch64-linux-gnu/libz.so.1").exists()


@pytest.mark.tier(3)
def test_an_outdated_library_fails_the_check(checkout):
    done = run(checkout, "check", "openssl=3.0.9-1", "lmdb=9")
    assert done.returncode == 1 and "openssl 3.0.9-1 is out of date" in done.stderr, done
    assert "lmdb" not in done.stderr


@pytest.mark.tier(3)
def test_the_index_of_the_security_updates_is_required(checkout):
    mirror = checkout / "mirror"
    done = run(checkout, "check", "lmdb=9", SECURITY_MIRROR="file:/absent")
    assert done.returncode == 1 and "cannot read all indexes" in done.stderr, done

    # This mirror presents Debian's signed index without the updates as that of the updates.
    assert run(checkout, "check", "lmdb=9").returncode == 0
    lists, suite = checkout / "build-debian/lists", mirror / "dists/bookworm-security"
    (suite / "main/source").mkdir(parents=True)
    shutil.copy(*lists.glob("*_bookworm_InRelease"), suite / "InRelease")
    [sources] = lists.glob("*_bookworm_main_source_Sources*")
    with open(suite / "main/source/Sources", "w") as file:
        subprocess.run(["/usr/lib/apt/apt-helper", "cat-file", sources], stdout=file, check=True)
    done = run(checkout, "check", "lmdb=9", SECURITY_MIRROR=f"copy:{mirror}")
    assert done.returncode == 1 and "the index of another suite" in done.stderr, done
