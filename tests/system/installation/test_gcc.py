"""Checks that configure refuses an old compiler, and that scripts/fetch-gcc provides a new one from
the mirror of this machine's apt."""

import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from lib.cluster import BUILD, ROOT

pytestmark = pytest.mark.needs("cc")

USER = 65534
PROGRAM = """#include <stdckdint.h>
#include <stdio.h>
static const char text[] = {
#embed "text" suffix(, 0)
};
int main() { constexpr int large = 2'000'000'000; int sum; return !ckd_add(&sum, large, large) || puts(text) < 0; }
"""


def test_configure_refuses_an_old_compiler(tmp_path):
    command = [f"{ROOT}/configure", "CC=cc -U__GNUC__ -D__GNUC__=12"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 1, done
    assert "GCC 16" in done.stderr and f"run {ROOT}/scripts/fetch-gcc" in done.stderr, done


@pytest.mark.tier(3)
@pytest.mark.needs("autoreconf", "make")
def test_a_build_directory_follows_the_variable_cc(tmp_path):
    """A project of one file stands in for the sources, because their configure takes long."""
    shutil.copytree(f"{ROOT}/scripts", tmp_path / "scripts")
    (tmp_path / "configure.ac").write_text(
        "AC_INIT([word], [1])\nAM_INIT_AUTOMAKE([foreign])\nAC_PROG_CC\n"
        "AC_CONFIG_FILES([Makefile])\nAC_OUTPUT\n"
    )
    (tmp_path / "Makefile.am").write_text("bin_PROGRAMS = word\n")
    (tmp_path / "word.c").write_text("int main(void) { return CODE; }\n")

    def build(code):
        command = [tmp_path / "scripts/build", "build", "--with-h2o=system"]
        variables = {**os.environ, "CC": f"cc -DCODE={code}", "TARGETS": "all"}
        done = subprocess.run(command, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done
        assert subprocess.call(tmp_path / "build/word") == code
        return done.stderr

    build(3)
    assert "configuring it again" not in build(3)
    assert "another value of CC" in build(4)


class Checkout:
    """A copy of the scripts, which a user without root runs on a machine without GCC 16."""

    def __init__(self, home):
        self.home, self.path = home, home / "checkout"
        shutil.copytree(f"{ROOT}/scripts", self.path / "scripts")
        (home / "bin").mkdir()
        for name in ("gcc", "gcc-16"):
            (home / "bin" / name).write_text("#!/bin/sh\necho 12\n")
            (home / "bin" / name).chmod(0o755)
        if os.geteuid() == 0:
            for path in (home, self.path):
                os.chown(path, USER, USER)

    def run(self, *command, code=0, **variables):
        """Returns the command's output, or its errors if it is expected to fail."""
        done = subprocess.run(
            command,
            cwd=self.path,
            env={"PATH": f"{self.home}/bin:/usr/bin:/bin", "TMPDIR": self.home, **variables},
            user=USER if os.geteuid() == 0 else None,
            capture_output=True,
            text=True,
            timeout=1200,
        )
        assert done.returncode == code, done
        return (done.stderr if code else done.stdout).strip()


@pytest.fixture
def checkout():
    # /tmp may forbid running programs, and other users may have no access to the build directory.
    with tempfile.TemporaryDirectory(dir="/var/tmp" if os.geteuid() == 0 else BUILD) as home:
        yield Checkout(Path(home))


@pytest.mark.tier(3)
@pytest.mark.needs("apt-get")
def test_a_failed_fetch_leaves_no_compiler(checkout):
    text = checkout.run("scripts/fetch-gcc", code=1, MIRROR="file:/absent")
    assert "set MIRROR" in text and "name it in CC" in text, text
    assert checkout.run("scripts/fetch-gcc", "--find", code=1) == ""
    assert not list(checkout.path.glob("build-gcc*"))


@pytest.mark.tier(3)
@pytest.mark.needs("apt-get", "readelf", "/usr/share/keyrings/debian-archive-keyring.gpg")
def test_the_private_compiler_builds_for_this_machine_after_a_move(checkout):
    assert checkout.run("scripts/fetch-gcc").startswith(f"{checkout.path}/build-gcc/")
    checkout.path = checkout.path.rename(checkout.home / "moved")
    compiler = checkout.run("scripts/fetch-gcc", "--find")

    (checkout.path / "main.c").write_text(PROGRAM)
    (checkout.path / "text").write_text("granite")
    checkout.run(compiler, "-std=c23", "-O2", "-flto", "-o", "main", "main.c")
    assert checkout.run("./main") == "granite"
    assert ") 16." in checkout.run("readelf", "-p", ".comment", "main")
    assert "build-gcc" not in checkout.run("readelf", "--dynamic", "--program-headers", "main")
