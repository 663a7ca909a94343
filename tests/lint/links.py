#!/usr/bin/env python3
"""Checks that each relative link of the documents leads to a file, and to a heading if it names
one."""

import glob
import os
import re
import sys

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
PAGES = ("*.md", "docs/**/*.md", "bench/*.md", "examples/*.md", "src/*/*.md")


def prose(path):
    with open(path) as file:
        return re.sub(r"(?s)```.*?```", "", file.read())


def anchors(path):
    return {
        re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        for heading in re.findall(r"(?m)^#+ (.*)", prose(path))
    }


def main():
    os.chdir(ROOT)
    broken = []
    for page in (path for pattern in PAGES for path in glob.glob(pattern, recursive=True)):
        for target, anchor in re.findall(r"\]\(([\w./-]*)(?:#([\w-]+))?\)", prose(page)):
            path = os.path.join(os.path.dirname(page), target) if target else page
            if not os.path.exists(path) or (anchor and anchor not in anchors(path)):
                broken.append(f"{page}: the link to {target}#{anchor} is broken")
    sys.exit("\n".join(broken) or 0)


if __name__ == "__main__":
    main()
