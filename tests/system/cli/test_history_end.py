"""Checks that `trilith history` ends at the present, without waiting for a tick of its watch."""

import time
from typing import Any

import pytest

from lib.cluster import run_trilith

TICK_S = 1


@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["unsharded", "sharded"])
@pytest.mark.parametrize("words", [["{a}old"], ["--prefix", "{a}o"]], ids=["key", "prefix"])
def test_history_ends_at_once(new_cluster: Any, options: list[str], words: list[str]) -> None:
    node = new_cluster(1, options).nodes[0]
    for write in ("put {a}old granite", "del {a}old", "put {a}newer v", "put other v"):
        assert run_trilith([node], *write.split()).returncode == 0

    def seconds() -> float:
        began = time.monotonic()
        done = run_trilith([node], "-o", "json", "history", *words, text=True)
        assert done.returncode == 0 and done.stdout, done
        return time.monotonic() - began

    # A busy machine may delay some runs, but a tick delays all of them.
    assert any(seconds() < TICK_S * 0.9 for _ in range(10))
