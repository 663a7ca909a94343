"""Installs the files of scripts/build-clients, and the libraries from Git, into new environments,
and runs the examples of their README files."""

import json
import os
import re
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

from lib import npm
from lib.client_libraries import JavaScriptLibrary, PythonLibrary
from lib.cluster import ROOT
from lib.static_archive import run

pytestmark = [PythonLibrary.NEEDS, JavaScriptLibrary.NEEDS]

NPM_VERSION = "12.2.3"  # Node 26 comes with npm 11, which allows Git dependencies by default.


class Settings:
    directory = ""  # a directory with the wheel and the tarball, which are then not built


@pytest.fixture(scope="module")
def files(settings, tmp_path_factory):
    directory = settings.directory or tmp_path_factory.mktemp("clients")
    if not settings.directory:
        run(f"{ROOT}/scripts/build-clients", directory)
    return Path(directory)


def example(page, language, cluster):
    """Returns the page's example with the addresses of the cluster, and the output that its comment
    promises."""
    [code] = re.findall(rf"(?ms)^```{language}\n(.*?)^```", Path(ROOT, page).read_text())
    code = re.sub(r'"127\.0\.0\.1:8081.*?"', f'"{cluster.view}"', code)
    return code, re.search(r"(?:#|//) (.*)", code)[1]


@pytest.mark.tier(3)
@pytest.mark.parametrize("page", ["README.md", "clients/python/README.md"])
def test_the_wheel_works_beside_the_packages_of_the_system(files, page, new_cluster, tmp_path):
    [wheel] = files.glob("trilith-*.whl")
    assert any(name.endswith("/LICENSE") for name in zipfile.ZipFile(wheel).namelist())
    run(sys.executable, "-m", "venv", "--without-pip", "--system-site-packages", tmp_path)
    python = tmp_path / "bin/python", "-I"
    run(*python, "-m", "pip", "install", "--no-deps", "--no-index", wheel)

    code, expected = example(page, "python", new_cluster(1))
    assert run(*python, "-c", code, cwd=tmp_path) == expected


@pytest.mark.tier(3)
def test_the_tarball_works_in_a_new_project(files, new_cluster, tmp_path):
    [tarball] = files.glob("trilith-*.tgz")
    run(*npm.INSTALL, tarball, cwd=tmp_path)
    assert (tmp_path / "node_modules/trilith/LICENSE").exists()

    code, expected = example("clients/javascript/README.md", "js", new_cluster(1))
    (tmp_path / "main.mjs").write_text(code)
    assert run("node", "main.mjs", cwd=tmp_path) == expected


@pytest.fixture(scope="module")
def git_url(tmp_path_factory):
    """Returns the URL of a repository with the files of the source tree that concern packages."""
    path = tmp_path_factory.mktemp("repository")
    patterns = ".gitignore", "*.md", "*.json", "*.toml", "LICENSE", "clients/*/*.*"
    patterns += "clients/javascript/src/*", "clients/python/trilith/*.*", "src/*/local.mk"
    patterns += ("clients/python/trilith/*/*.py",)
    npm.copy_files(Path(ROOT), path, *patterns)
    git = "git", "-C", path, "-c", "user.name=test", "-c", "user.email=test@example.org"
    for words in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "test"]):
        run(*git, *words)
    return f"git+file://{path}"


@pytest.mark.tier(3)
@pytest.mark.needs("git")
def test_pip_installs_from_git(git_url, new_cluster, tmp_path):
    """The system's packages stand in for PyPI."""
    run(sys.executable, "-m", "venv", "--without-pip", "--system-site-packages", tmp_path)
    python = tmp_path / "bin/python", "-I"
    run(*python, "-m", "pip", "install", "--no-index", "--no-build-isolation", git_url)
    assert list(tmp_path.glob("lib/*/site-packages/trilith/py.typed"))

    code, expected = example("README.md", "python", new_cluster(1))
    assert run(*python, "-c", code, cwd=tmp_path) == expected


@pytest.fixture(params=["system", NPM_VERSION])
def each_npm(request, monkeypatch):
    """Lets the command `npm` run the system's npm, and then the pinned release."""
    if request.param != "system":
        programs = npm.install(f"npm@{request.param}") / ".bin"
        monkeypatch.setenv("PATH", str(programs), prepend=os.pathsep)
        assert run("npm", "--version") == request.param


@pytest.mark.tier(3)
@pytest.mark.needs("git")
def test_npm_installs_from_git_as_the_manual_says(each_npm, git_url, new_cluster, tmp_path):
    manual = Path(ROOT, "docs/javascript.md").read_text()
    [command] = re.findall(r"(?m)^    (npm install .*git\+URL)$", manual)
    words = [git_url if word == "git+URL" else word for word in command.split()]
    options = [word for word in npm.INSTALL[2:] if word != "--ignore-scripts"]
    run(*words, *options, cwd=tmp_path)
    package = tmp_path / "node_modules/trilith"
    assert (package / json.loads((package / "package.json").read_text())["types"]).exists()

    code, expected = example("clients/javascript/README.md", "js", new_cluster(1))
    (tmp_path / "main.mjs").write_text(code)
    assert run("node", "main.mjs", cwd=tmp_path) == expected


def test_the_packages_from_git_agree_with_the_released_ones():
    root, own = (
        tomllib.loads(Path(ROOT, folder, "pyproject.toml").read_text())
        for folder in (".", "clients/python")
    )
    assert root["build-system"] == own["build-system"]
    assert root["project"] == own["project"] | {"readme": "clients/python/README.md"}

    root, own = (
        json.loads(Path(ROOT, folder, "package.json").read_text())
        for folder in (".", "clients/javascript")
    )
    for name in own.keys() - {"type", "exports", "types", "files", "scripts"}:
        assert root[name] == own[name]
