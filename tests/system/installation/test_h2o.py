"""Checks without a network how the build chooses its libh2o.

- configure and scripts/build-h2o reject a library whose calls bind to its own functions, as with
  -Bsymbolic-functions.
- scripts/build-h2o rejects files with other checksums, and says what to do if the mirror no longer
  has the version.

`scripts/test symbolic` runs scripts/quickstart on a system that has such a library.
"""

import os
import re
import shutil
import struct
import subprocess

import pytest

from lib.cluster import ROOT, h2o_directory, program

pytestmark = [pytest.mark.needs("apt-get", "cc", "readelf")]

DT_FLAGS, DF_SYMBOLIC = 30, 2


def run(*command, code=0, cwd=None, **variables):
    done = subprocess.run(
        command,
        capture_output=True,
        text=True,
        timeout=300,
        cwd=cwd,
        env={"PATH": os.environ["PATH"], **variables},
    )
    assert done.returncode == code, done
    return done.stdout + done.stderr


def shared_library(directory, is_symbolic):
    """Creates a shared copy of this build's libh2o. Returns the environment variables that make the
    copy act as the system's library."""
    os.mkdir(directory)
    variables = {"LD_LIBRARY_PATH": directory}
    if private := h2o_directory():
        run(
            *["cc", "-shared", "-o", f"{directory}/libh2o.so"],
            *["-Wl,-Bsymbolic-functions"] * is_symbolic,
            *["-Wl,--whole-archive", f"{private}/lib/libh2o.a", "-Wl,--no-whole-archive"],
            *["-luv", "-lssl", "-lcrypto", "-lz"],
        )
        return {**variables, "CPPFLAGS": f"-isystem {private}/include", "LDFLAGS": f"-L{directory}"}
    # The system's library cannot be relinked, so the copy gets the flag DF_SYMBOLIC, which has the
    # effect of -Bsymbolic-functions.
    path = shutil.copy(
        re.search(r"=> (\S+/libh2o\S+)", run("ldd", program("trilithd")))[1], directory
    )
    if is_symbolic:
        start = int(
            re.search(r"Dynamic section at offset (\w+)", run("readelf", "-d", path))[1], 16
        )
        entry = struct.Struct("LL")
        with open(path, "r+b") as file:
            file.seek(start)
            while (found := entry.unpack(file.read(entry.size)))[0] != DT_FLAGS:
                assert found[0] != 0, f"{path} has no DT_FLAGS"
            file.seek(-entry.size, os.SEEK_CUR)
            file.write(entry.pack(DT_FLAGS, found[1] | DF_SYMBOLIC))
    return variables


@pytest.fixture
def usable(tmp_path):
    return shared_library(f"{tmp_path}/usable", is_symbolic=False)


@pytest.fixture
def symbolic(tmp_path):
    return shared_library(f"{tmp_path}/symbolic", is_symbolic=True)


@pytest.fixture
def script(tmp_path):
    """A copy of scripts/build-h2o, which cannot find a libh2o already built in this checkout."""
    yield shutil.copytree(f"{ROOT}/scripts", f"{tmp_path}/checkout/scripts") + "/build-h2o"
    assert os.listdir(tmp_path / "checkout") == ["scripts"], "a failed build has left files"


@pytest.mark.tier(3)
def test_configure_rejects_a_symbolic_or_missing_library(tmp_path, symbolic):
    configure = os.path.join(ROOT, "configure")
    text = run(configure, "-q", code=1, cwd=tmp_path, **symbolic)
    assert "-Bsymbolic-functions" in text and "scripts/build-h2o" in text, text
    text = run(configure, "-q", f"--with-h2o={tmp_path}", code=1, cwd=tmp_path)
    assert "libh2o.a is missing" in text and "scripts/build-h2o" in text, text


def test_the_script_builds_only_if_needed(script, usable, symbolic):
    assert run(script, "--if-needed", **usable) == "system\n"
    text = run(script, "--if-needed", code=1, H2O_FILES="/nonexistent", **symbolic)
    assert "Building libh2o" in text and "H2O_FILES must name" in text, text


def test_other_sources_are_rejected(script, tmp_path):
    directory = f"{tmp_path}/mirror"
    os.makedirs(f"{directory}/dists/bookworm/main/source")
    with open(f"{directory}/dists/bookworm/main/source/Sources", "w") as file:
        file.write("Package: h2o\nBinary: libh2o-dev\nVersion: 2.2.6-1\n")
    text = run(script, code=1, MIRROR=f"file:{directory}")
    assert "does not deliver h2o" in text, text
    for name in re.findall(r"h2o_\S+\.xz", text):
        with open(os.path.join(directory, name), "w") as file:
            file.write("other content")
    text = run(script, code=1, H2O_FILES=directory)
    assert "expected SHA-256" in text, text
    text = run(script, "--download", tmp_path, code=1, H2O_FILES=directory)
    assert "expected SHA-256" in text and not list(tmp_path.glob("h2o_*")), text
