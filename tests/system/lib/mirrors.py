"""Runs `trilith mirror`, and reads its directory as a service would."""

import json
import os
import subprocess
from pathlib import Path

from lib.cluster import program, wait_for
from lib.watches import write

# The options of a cluster and a prefix, for each way in which a mirror finds one state.
LAYOUTS = {
    "unsharded": ([], "cfg/"),
    "tagged": (["--shards", "1"], "{cfg}/"),
    "untagged": (["--shards", "1"], "cfg/"),
}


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
