"""Runs `trilith mirror`, and reads its directory as a service would."""

import json
import os
import stat
import subprocess
from pathlib import Path

from lib.cluster import program, run_trilith, wait_for
from lib.command_line import LONG_TIMEOUT
from lib.watches import write

# The options of a cluster and a prefix, for each way in which a mirror finds one state.
LAYOUTS = {
    "unsharded": ([], "cfg/"),
    "tagged": (["--shards", "1"], "{cfg}/"),
    "untagged": (["--shards", "1"], "cfg/"),
}
# A command that appends the name of its generation to the file in its argument, and then fails if
# that generation has a file `broken`.
RECORD = 'basename "$TRILITH_GENERATION" >>"$0"; ! [ -e "$TRILITH_GENERATION/broken" ]'


def commit(cluster, prefix, values):
    """Writes the values in one transaction. None deletes a key."""
    operations = [
        {"op": "delete", "key": prefix + name}
        if value is None
        else {"op": "put", "key": prefix + name, "value": value}
        for name, value in values.items()
    ]
    write(cluster, "POST", "/v1/txn", json.dumps({"then": operations}))


def read_files(folder):
    """Returns the contents of all files below a folder, by their relative paths."""
    files = {}
    for entry in os.scandir(folder):
        if entry.is_dir():
            files |= {f"{entry.name}/{name}": text for name, text in read_files(entry).items()}
        else:
            files[entry.name] = Path(entry).read_text(errors="surrogateescape")
    return files


def read_state(directory):
    """Resolves `current` once, and returns that generation's files. Returns None if there is no
    generation, or if the mirror has removed it meanwhile."""
    generation = directory / "current"
    try:
        generation = directory / os.readlink(generation)
        files = read_files(generation)
    except FileNotFoundError:
        return None
    return files if generation.exists() else None


class Mirror:
    """A context manager for a mirror that follows a prefix. Its messages go to a file."""

    def __init__(self, nodes, prefix, directory, *words, **options):
        self.dir, self.log = directory, directory.with_suffix(".log")
        self.command = [program("trilith"), "-e", ",".join(node.address for node in nodes)]
        self.command += ["mirror", prefix, directory, "--follow", *words]
        self.options = options
        self.start()

    def start(self):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **self.options
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.kill()
        if kind is not None:
            print(f"--- {self.log}\n{self.log.read_text()[-2000:]}")

    def wait_for(self, condition, what):
        """Waits for the condition, and fails at once if the mirror ends."""

        def holds():
            assert self.process.poll() is None, f"the mirror ended with {self.process.returncode}"
            return condition()

        wait_for(holds, 30, what)

    def wait_files(self, files):
        self.wait_for(lambda: read_state(self.dir) == files, f"the files of {self.dir}")

    def wait_logged(self, text, count=1):
        self.wait_for(lambda: self.log.read_text().count(text) >= count, f"`{text}` in {self.log}")


class Site:
    """A prefix, a directory for its mirror, and a record of the reloads."""

    def __init__(self, cluster, prefix, tmp_path):
        self.cluster, self.prefix, self.dir = cluster, prefix, tmp_path / "mirror"
        self.record = tmp_path / "reloads"
        self.record.touch()
        self.command = ("--", "sh", "-c", RECORD, self.record)

    def commit(self, values):
        commit(self.cluster, self.prefix, values)

    def run(self, *words, **options):
        words = (*LONG_TIMEOUT, "mirror", self.prefix, self.dir, *words)
        return run_trilith(self.cluster.nodes, *words, text=True, **options)

    def once(self, *words, code=0, **options):
        """Runs a mirror that does not follow, and returns its messages."""
        done = self.run(*words, **options)
        assert done.returncode == code, done
        return done.stderr

    def follow(self, *words, **options):
        return Mirror(self.cluster.nodes, self.prefix, self.dir, *words, **options)

    def files(self):
        return read_state(self.dir)

    def generations(self):
        return sorted(path.name for path in self.dir.glob("gen-*"))

    def reloads(self):
        return self.record.read_text().split()


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)
