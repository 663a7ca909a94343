#!/usr/bin/env python3
"""Checks that the manual and the manual pages stay within their numbers of words, so that new text
has to displace old text. Words are counted as `wc -w` counts them."""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The most words that the files of these patterns may have together.
WORDS_MAX = {
    ("README.md", "docs/**/*.md"): 118_000,
    ("docs/trilith.1",): 15_500,
    ("docs/trilithd.8",): 2_700,
}


def count_words(pattern: str) -> int:
    paths = list(ROOT.glob(pattern))
    if not paths:
        sys.exit(f"{pattern}: there is no such file")
    return sum(len(path.read_bytes().split()) for path in paths)


def main() -> None:
    excesses = [
        f"{' and '.join(patterns)}: {count:,} words exceed the limit of {limit:,}; "
        "remove text that is repeated or outdated"
        for patterns, limit in WORDS_MAX.items()
        if (count := sum(map(count_words, patterns))) > limit
    ]
    sys.exit("\n".join(excesses) or 0)


if __name__ == "__main__":
    main()
