"""Builds the packages of the client libraries, and installs them for the tests of one file."""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from lib import npm
from lib.built_once import built_once, contents
from lib.cluster import ROOT, base_directory
from lib.secured import read

EXAMPLES = ("bank", "job_queue", "discovery")


def python(*words, **options):
    done = subprocess.run(
        [sys.executable, *words],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=600,
        **options,
    )
    assert done.returncode == 0, f"{words}:\n{done.stdout}"
    return done.stdout


class PythonLibrary:
    """The library for Python, installed without a network from the wheel that is built from its
    source archive. Later processes can import it."""

    SOURCE = f"{ROOT}/clients/python"
    NEEDS = pytest.mark.needs(
        "py:build", "py:httptools", "py:pip", "py:setuptools", "py:wheel", "py:xxhash"
    )
    FILES = "*.*", "trilith/*.*", "trilith/*/*.py"

    def __init__(self):
        inputs = sys.version, contents(Path(self.SOURCE), *self.FILES)
        os.environ["PYTHONPATH"] = str(built_once("python", inputs, self.install) / "site")

    def install(self, directory):
        npm.copy_files(Path(self.SOURCE), directory / "source", *self.FILES)
        python("-m", "build", "--no-isolation", "--outdir", directory, f"{directory}/source")

        version = re.search(r"AC_INIT\(\[trilith\], \[(.*?)\]", read(f"{ROOT}/configure.ac"))[1]
        wheel = f"{directory}/trilith-{version}-py3-none-any.whl"
        pip_install = ("-m", "pip", "install", "--no-index", wheel)
        # The dry run checks that the system's Python packages satisfy the library's dependencies.
        python(*pip_install, "--dry-run", "--report", os.devnull)
        python(*pip_install, "--no-deps", "--target", f"{directory}/site")
        assert os.path.exists(f"{directory}/site/trilith/py.typed")

    def command(self, name):
        """Returns the command line of an example, or of a program of the library's tests."""
        directory = f"{ROOT}/examples/python" if name in EXAMPLES else f"{self.SOURCE}/tests"
        return [sys.executable, f"{directory}/{name}.py"]


class JavaScriptLibrary:
    """A project with the installed library for JavaScript, its tests, its examples, and the code of
    docs/javascript.md in page.mjs."""

    NEEDS = pytest.mark.needs("npm")

    def __init__(self):
        self.project = Path(tempfile.mkdtemp(dir=base_directory()))
        self.tools = npm.install_library(self.project)

        npm.copy_files(npm.LIBRARY / "test", self.project, "*")
        npm.copy_files(Path(ROOT, "clients"), self.project, "cases.json")
        npm.copy_files(Path(ROOT, "examples/javascript"), self.project, "*.mjs")
        blocks = re.findall(r"(?ms)^```js\n(.*?)^```", read(f"{ROOT}/docs/javascript.md"))
        (self.project / "page.mjs").write_text("".join(blocks))

    def command(self, name):
        return ["node", self.project / f"{name}.mjs"]


# The parameters of a fixture for tests that apply to each library.
LIBRARIES = [
    pytest.param(PythonLibrary, id="python", marks=PythonLibrary.NEEDS),
    pytest.param(JavaScriptLibrary, id="javascript", marks=JavaScriptLibrary.NEEDS),
]
