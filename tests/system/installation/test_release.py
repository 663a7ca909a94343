"""Runs scripts/release in a small repository, where a program that records its arguments replaces
the builds and tests.

The test covers the preconditions, the handling of failures, resuming, the tag and the files to
publish.
"""

import os
import pathlib
import re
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
# This script replaces the builds and tests of a release. It records each call in $CALLS, and exits
# with $CODE if the call matches the pattern $FAILING.
RECORDER = """#!/bin/bash
call="${0##*/} $*"
[[ $call != *' list-long' ]] || exec echo check-scale
echo "$call" >>"$CALLS"
[[ $call != $FAILING ]] || exit "$CODE"
version=$(source/scripts/version)
case $call in
'build ') mkdir -p source/build ;;
build-archive*) touch "$2/trilith-$version-linux.tar.gz" ;;
'build-h2o --download '*) touch "$2"/h2o_2.{orig,debian}.tar.xz ;;
*' distcheck') touch "source/build/trilith-$version.tar.xz" ;;
*' check-package '*) mkdir -p "${call##*output=}" && touch "${call##*output=}/trilith_${version}_all.deb" ;;
*' check-timing'*) echo '| failover | 9 s | at most 1 s | BEYOND |' && [[ $call == *--report ]] ;;
esac
"""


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
        for name in ("scripts/release", "scripts/version", "tests/run"):
            self.write(name, pathlib.Path(ROOT, name).read_text())
        for name in ("bin/make", "scripts/build", "scripts/build-archive", "scripts/build-h2o"):
            self.write(name, RECORDER)
        for name in (
            "bin/docker",
            "bin/micromamba",
            "bin/npm",
            "scripts/install-packages",
            "scripts/keep-sudo",
        ):
            self.write(name, "#!/bin/sh")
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

    def release(self, code, *texts, arguments=(), **variables):
        """Runs scripts/release, checks its exit code and output, and returns the build and test
        commands that it ran. A failed release or a trial run must not create a Git tag."""
        calls, tags = self.path / "calls", self.run("git", "tag")
        calls.write_text("")
        done = subprocess.run(
            [self.path / "scripts/release", *arguments],
            env={**self.environment, "CODE": "2", **variables},
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
        )
        assert done.returncode == code and all(text in done.stdout for text in texts), done.stdout
        assert self.run("git", "tag") == (tags if code or arguments else "v1.2.3")
        return calls.read_text().splitlines()


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def targets_of(calls):
    return [call.split()[4] for call in calls if call.startswith("make ")]


def test_nothing_runs_unless_the_preconditions_hold(repository):
    assert not repository.release(1, "Debian 12 is required", GLIBC="2.41")
    mistakes = [(name, text.replace("1.2.3", "1.2.30")) for name, text in VERSION_FILES.items()]
    for name, text in [*mistakes, ("CHANGELOG.md", "## 1.2.3, unreleased")]:
        repository.write(name, text)
        assert not repository.release(1, "uncommitted changes")
        repository.commit()
        assert not repository.release(1, f"{name} is not ready")
        repository.run("git", "reset", "-q", "--hard", "HEAD^")


def test_a_failed_step_prevents_the_tag(repository):
    assert repository.release(1, "failed: build\n", FAILING="build ") == ["build "]
    # A release step that exits with 77 (skipped) must count as failed, and the later steps must
    # still run.
    targets = targets_of(
        repository.release(
            1, "failed: archive\n", "| BEYOND |", FAILING="build-archive*", CODE="77"
        )
    )
    known = re.findall(r"(?m)^  (\S+) ", pathlib.Path(ROOT, "scripts/make-help.txt").read_text())
    assert set(targets) <= set(known), f"unknown targets: {set(targets) - set(known)}"
    # After a new commit, the release must repeat the steps that have already passed.
    repository.commit()
    assert (
        targets_of(repository.release(1, "failed: check-timing\n", FAILING="*check-timing*"))
        == targets
    )


def test_a_trial_runs_the_chosen_steps_without_a_tag(repository):
    repository.write("CHANGELOG.md", "## 1.2.3, unreleased")
    repository.commit()
    calls = repository.release(
        0, "not tagged", arguments=["--no-tag", "check-fresh-*", "check-scale"]
    )
    assert calls[0] == "build ", calls
    assert targets_of(calls) == ["check-scale", "check-fresh", "check-fresh"], calls
    assert not repository.release(
        1, "matches 'check-typo'", arguments=["--no-tag", "check-scale", "check-typo"]
    )
    targets = targets_of(repository.release(0, arguments=["--no-tag"]))
    assert "check-timing" in targets and "check-scale" not in targets, targets


def test_a_release_resumes_after_a_failure(repository):
    repository.release(1, "failed: check-package-13\n", FAILING="*check-package RELEASE=13*")
    calls = repository.release(0, "| BEYOND |", "check-package-13.failed", "publish the tag v1.2.3")
    assert len(calls) == 2 and targets_of(calls) == ["check-package", "check-backup-s3"], calls
    assert repository.run("scripts/version") == "1.2.3"
    assert repository.run("git", "cat-file", "-t", "v1.2.3") == "tag"
    [sums] = repository.path.glob("build-release/*/files/SHA256SUMS")
    assert sorted(sums.read_text().split()[1::2]) == [
        "debian-12/trilith_1.2.3_all.deb",
        "debian-13/trilith_1.2.3_all.deb",
        "h2o_2.debian.tar.xz",
        "h2o_2.orig.tar.xz",
        "trilith-1.2.3-linux.tar.gz",
        "trilith-1.2.3.tar.xz",
    ]
    assert not repository.release(0)
    repository.commit()
    assert not repository.release(1, "belongs to another commit")
