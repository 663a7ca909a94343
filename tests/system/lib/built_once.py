"""Keeps what several tests need in the build tree, so that only the first test builds it."""

import hashlib
import tempfile
from pathlib import Path

from lib.cluster import BUILD


def contents(directory, *patterns):
    """Returns the names and bytes of the files that match the patterns."""
    paths = sorted(path for pattern in patterns for path in directory.glob(pattern))
    return [(path.name, path.read_bytes()) for path in paths if path.is_file()]


def built_once(name, inputs, build):
    """Returns a directory that `build` has filled, now or in an earlier call with equal inputs."""
    path = Path(BUILD, f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]}")
    if not path.exists():
        with tempfile.TemporaryDirectory(dir=BUILD) as parent:
            directory = Path(parent, name)
            directory.mkdir()
            build(directory)
            try:
                directory.rename(path)
            except OSError:
                if not path.exists():  # Otherwise a concurrent test has built it.
                    raise
    return path
