"""Records which steps have passed, so that a run can be resumed and a release can rely on it."""

import hashlib
import shutil
import subprocess
import time

from step import ROOT


def git(*arguments):
    command = ["git", "--no-optional-locks", "-c", f"safe.directory={ROOT}", *arguments]
    return subprocess.check_output(command, cwd=ROOT, stderr=subprocess.DEVNULL)


def sources_id():
    """Returns the commit, followed by a hash of the uncommitted changes and new files if there are
    any. Returns None if the sources are not a Git checkout."""
    if not (ROOT / ".git").exists():
        return None
    try:
        commit = git("rev-parse", "HEAD").decode().strip()
        changes = git("diff", "--binary", "--no-ext-diff", "HEAD")
        for name in git("ls-files", "-z", "--others", "--exclude-standard").split(b"\0")[:-1]:
            path = ROOT / name.decode(errors="surrogateescape")
            changes += name + (path.read_bytes() if path.is_file() else b"")
    except (OSError, subprocess.CalledProcessError):
        return None
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:12]}" if changes else commit


class Record:
    """The steps of one suite that have passed on the present sources, without a skipped test."""

    def __init__(self, suite):
        self.sources = sources_id()
        self.directory = ROOT / "build/passed" / str(self.sources) / suite

    def has_passed(self, step):
        return (self.directory / step.name).exists()

    def add(self, step):
        if self.sources and self.sources == sources_id():
            self.directory.mkdir(parents=True, exist_ok=True)
            (self.directory / step.name).touch()
        elif self.sources:
            print(
                f"     {step.name} is not recorded: the files of `git status` or HEAD have changed"
            )

    def add_failure(self, step, log):
        """Revokes the earlier passes of a step that has failed, in all suites, and keeps its log."""
        for path in self.directory.parent.glob(f"*/{step.name}"):
            path.unlink()
        self.directory.mkdir(parents=True, exist_ok=True)
        shutil.copy(log, self.directory / f"{step.name}.{time.strftime('%Y%m%dT%H%M%S')}.failed")
