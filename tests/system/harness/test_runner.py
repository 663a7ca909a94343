"""Runs scripts/test and scripts/release in a small repository, whose steps only record their calls.

The tests cover the selection of steps, failures and skips, resuming, the preconditions of a
release, the tag and the files to publish.
"""

import glob
import os
import pathlib
import subprocess

import pytest

from lib.cluster import ROOT

pytestmark = [pytest.mark.timing("default"), pytest.mark.needs("flock", "git")]

VERSION_FILES = {
    "CHANGELOG.md": "## 1.2.3, 2030-01-31",
    "clients/javascript/package.json": '  "version": "1.2.3",',
    "clients/python/pyproject.toml": 'version = "1.2.3"',
    "debian/changelog": "trilith (1.2.3) bookworm; urgency=medium",
    "docs/api_description.yml": "  version: 1.2.3",
}
# This script is the command of each step. It records the call in $CALLS, and runs $FAULT if the
# step's name is $FAILING.
RECORDER = """#!/bin/bash
echo "$*" >>"$CALLS"
[[ $1 != "$FAILING" ]] || eval "$FAULT"
version=$(scripts/version)
sources=build-static/image-amd64/root/usr/local/share/doc/trilith/licenses
mkdir -p build/release "$sources"
case $1 in
pack-archive) touch "build/release/trilith-$version.tar.gz" && echo glibc=2 >"$sources/SOURCES" ;;
pack-package) touch "build/release/trilith_$version.deb" ;;
esac
"""
SUITES = """
from step import Step
def steps(*names, after=("build",)):
    return [Step(name, f"bin/recorder {name}", after=after) for name in names]
FIRST = steps("build", after=()) + steps("unit")
SUITES = {
    "first": FIRST,
    "all": FIRST + steps("system"),
    "long": steps("large-a", "large-b"),
    "release": steps("pack-archive", "pack-package", "archive-first-tier", "images")
    + steps("backup", after=("pack-package",)),
    "on request": steps("bench"),
}
STEPS = {step.name: step for steps in SUITES.values() for step in steps}
"""
SHORT_TESTS = ["archive-first-tier", "images"]


class Repository:
    def __init__(self, path):
        self.path = path
        self.environment = {
            "PATH": f"{path}/bin:{os.environ['PATH']}",
            "CALLS": f"{path}/calls",
            "GIT_CONFIG_NOSYSTEM": "1",
        }
        for name, text in {**VERSION_FILES, "configure.ac": "AC_INIT([trilith], [1.2.3])"}.items():
            self.write(name, text)
        runner = glob.glob("tests/runner/*.py", root_dir=ROOT) + ["tests/system/lib/reaper.py"]
        for name in ("scripts/release", "scripts/test", "scripts/version", *runner):
            self.write(name, pathlib.Path(ROOT, name).read_text())
        self.write("tests/runner/suites.py", SUITES)
        self.write("bin/recorder", RECORDER)
        self.write(".gitignore", "/build*\n/calls")
        for name in (
            "bin/docker",
            "bin/micromamba",
            "bin/npm",
            "scripts/install-packages",
            "scripts/keep-sudo",
        ):
            self.write(name, "#!/bin/sh")
        self.write("debian/control", "Maintainer: Tester <tester@example.org>")
        self.write("scripts/debian-packages", '#!/bin/sh\n[ "$*" = "check glibc=${NEWEST:-2}" ]')
        self.write("bin/getconf", "#!/bin/sh\necho glibc ${GLIBC:-2.36}")
        self.run("git", "init", "-q", "-b", "main")
        self.run("git", "config", "user.name", "Tester")
        self.run("git", "config", "user.email", "tester@trilith.example")
        self.run("git", "add", ".")
        self.commit()

    def write(self, name, text):
        file = self.path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text + "\n")
        file.chmod(0o755)

    def run(self, *command):
        return subprocess.check_output(
            command, cwd=self.path, env=self.environment, text=True
        ).strip()

    def commit(self):
        self.run("git", "commit", "-q", "--all", "--allow-empty", "-m", "change")

    def script(self, command, code, *texts, **variables):
        """Runs a command of the folder scripts, checks its exit code and output, and returns the
        steps that it ran. Only a whole release that passes may create a Git tag."""
        calls, tags = self.path / "calls", self.run("git", "tag")
        calls.write_text("")
        done = subprocess.run(
            f"scripts/{command}".split(),
            cwd=self.path,
            env={**self.environment, "FAULT": "exit 2", **variables},
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        assert done.returncode == code and all(text in done.stdout for text in texts), done.stdout
        assert self.run("git", "tag") == (tags if code or command != "release" else "v1.2.3")
        return calls.read_text().splitlines()

    def pass_tests(self):
        self.script("test --all", 0)
        self.script("test --long", 0)

    def released_files(self):
        """Returns the names in the release's list of checksums, which must be correct."""
        [directory] = self.path.glob("build-release/*/build/release")
        output = self.run("env", "-C", directory, "sha256sum", "--check", "SHA256SUMS")
        return sorted(line.removesuffix(": OK") for line in output.splitlines())


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def reporting(verdict):
    """Returns a command that reports the result of a test, as pytest does."""
    return f"""echo '{{"name": "a.py::b", "verdict": "{verdict}"}}' >"$RESULTS" """


def test_steps_are_listed_and_selected(repository):
    script = repository.script
    assert script("test", 0, "costliest steps", "2 passed, 0 failed") == ["build", "unit"]
    assert not script("test --long --list", 0, "bin/recorder large-b")
    assert not script("release --list", 0, "bin/recorder pack-package")
    assert script("test --long *-b", 0) == ["build", "large-b"]
    assert script("test bench -- --fast", 0) == ["build", "bench --fast"]
    assert not script("test --all large-a", 2, "no step matches 'large-a'")


def test_failures_and_skips_are_counted(repository):
    script = repository.script
    assert "system" in script("test --all", 1, "Again: scripts/test --all unit", FAILING="unit")
    assert script("test --all", 1, "0 passed, 1 failed, 2 skipped", FAILING="build") == ["build"]
    script("test", 1, "2 passed, 1 failed", FAILING="unit", FAULT=f"{reporting('ok')}; exit 3")

    skip = {"FAILING": "unit", "FAULT": "echo 'unit: skipped: no disk'; exit 77"}
    script("test unit", 1, "1 passed, 0 failed, 1 skipped", **skip)
    script("test", 1, "matches no test", FAILING="unit", FAULT="echo 'Synthesis: Tested: 0 |'")
    script("test", 0, "Skipped: unit: no disk", "1 passed, 0 failed, 1 skipped", **skip)
    script("test --expect-skips npm", 1, "1 passed, 1 failed, 0 skipped", **skip)


def test_the_long_tests_resume_on_the_same_sources(repository):
    script, everything = repository.script, ["build", "large-a", "large-b"]
    script("test --long", 130, FAILING="large-b", FAULT="kill -TERM $PPID; exec sleep 600")
    assert script("test --long", 0, "in an earlier run") == ["build", "large-b"]
    assert script("test --long --again", 0) == everything
    for name in ("CHANGELOG.md", "new.c"):
        repository.write(name, "changed")
        assert script("test --long", 0) == everything


@pytest.mark.tier(3)
def test_nothing_runs_unless_the_preconditions_hold(repository):
    repository.pass_tests()
    assert not repository.script("release", 1, "Debian 12 is required", GLIBC="2.41")
    mistakes = [(name, text.replace("1.2.3", "1.2.30")) for name, text in VERSION_FILES.items()]
    for name, text in [*mistakes, ("CHANGELOG.md", "## 1.2.3, unreleased")]:
        repository.write(name, text)
        assert not repository.script("release", 1, "uncommitted changes")
        repository.commit()
        assert not repository.script("release", 1, f"{name} is not ready")
        repository.run("git", "reset", "-q", "--hard", "HEAD^")

    repository.write("debian/control", "Maintainer: Trilith <maintainers@trilith.example>")
    repository.commit()
    assert not repository.script("release", 1, "debian/control", "need a real address")


@pytest.mark.tier(3)
def test_a_release_needs_all_tests_on_its_commit(repository):
    script = repository.script
    repository.pass_tests()
    repository.commit()
    script("test", 0)
    assert not script("release", 1, "--all` has not passed", "missing: build unit system")

    # Neither a part of a step nor a step with a skipped test counts.
    script("test --all", 0)
    script("test --long large-a -- -k part", 0)
    script("test --long large-b", 1, FAILING="large-b", FAULT=reporting("SKIP"))
    assert not script("release", 1, "--long` has not passed", "missing: large-a large-b")

    script("test --long", 0)
    script("test unit", 1, FAILING="unit")
    assert not script("release", 1, "missing: unit\n")


@pytest.mark.tier(3)
def test_a_trial_runs_the_chosen_steps_without_a_tag(repository):
    script = repository.script
    repository.write("CHANGELOG.md", "## 1.2.3, unreleased")
    repository.commit()
    assert script("release --no-tag back*", 0, "not tagged") == ["build", "pack-package", "backup"]
    assert not script("release --no-tag pack-archive typo", 1, "matches 'typo'")
    assert script("release --no-tag", 0) == ["build", "pack-archive", *SHORT_TESTS]
    repository.commit()
    assert script("release --no-tag", 0) == [
        "build",
        "pack-archive",
        "pack-package",
        *SHORT_TESTS,
        "backup",
    ]
    repository.commit()
    script("release --no-tag", 1, "differs from the commit", FAILING="backup", FAULT=">fix.c")


@pytest.mark.tier(3)
def test_a_release_resumes_after_a_failure(repository):
    script = repository.script
    repository.pass_tests()
    assert script("release", 1, "FAIL build", FAILING="build") == ["build"]
    script("release", 1, "this skip is not expected", FAILING="pack-package", FAULT="exit 77")
    calls = script("release", 1, "not known to be up to date", NEWEST="3")
    assert calls == ["build", "pack-package", "backup"]
    assert not script("release", 0, "failed in an earlier run", "push the tag v1.2.3")

    assert repository.run("scripts/version") == "1.2.3"
    assert repository.run("git", "cat-file", "-t", "v1.2.3") == "tag"
    assert not script("release", 0)
    assert repository.released_files() == ["trilith-1.2.3.tar.gz", "trilith_1.2.3.deb"]
    repository.commit()
    assert not script("release", 1, "belongs to another commit")


def test_the_files_of_a_tag_are_built_with_only_short_tests(repository):
    script = repository.script
    assert not script("release --files v1.2.3", 1, "the tag v1.2.3 does not exist")
    repository.run("git", "tag", "v1.2.3")
    assert not script("release --files v1.2.3", 1, "was not made by scripts/release")
    repository.run("git", "tag", "--force", "--message", "Trilith 1.2.3", "v1.2.3")
    assert not script("release --files v1.2.4", 1, "the tag must be v1.2.3")
    assert script("release --files v1.2.3", 0) == [
        "build",
        "pack-archive",
        "pack-package",
        *SHORT_TESTS,
    ]
    assert repository.released_files() == ["trilith-1.2.3.tar.gz", "trilith_1.2.3.deb"]
    repository.commit()
    assert not script("release --files v1.2.3", 1, "belongs to another commit")
