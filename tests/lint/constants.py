#!/usr/bin/env python3
"""Checks that the figures of the documents equal the constants of the source code.

A page marks a figure with the name of its constant: `480 bytes<!-- KEY_BYTES_MAX -->`. If several
files define the name differently, the mark also names the file, and if need be its folder:
`<!-- scan.c:LIMIT_MAX -->`. A time is converted into the unit that the name has, such as _MS.
"""

import collections
import fractions
import glob
import os
import re
import sys

ROOT = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..")
PAGES = ("*.md", "docs/**/*.md", "bench/*.md", "clients/*/*.md", "examples/*.md")
MUST_HAVE_MARKS = ("README.md", "docs/limits.md")
MARK = re.compile(r"(?:(\d[\d,.]*)(?:\s(\w+))?\**)?<!-- ((?:[\w/]+\.[ch]:)?[A-Z][A-Z0-9_]+) -->")
# A SIZE or COUNT row of the options defines ID_DEFAULT, ID_MIN and ID_MAX.
OPTION_ROW = re.compile(
    r'(?:SIZE|COUNT)\(([A-Z_]+),(?:\s+"?[\w-]+"?,){2,3}\s+\w+\.\w+,' + r"\s+(\S+)," * 3
)
BYTES = {"KiB": 2**10, "MiB": 2**20, "GiB": 2**30, "TiB": 2**40}
NANOSECONDS = {"ms": 10**6, "s": 10**9, "seconds": 10**9, "minutes": 60 * 10**9}
NANOSECONDS_IN_NAMES = {"NS": 1, "US": 10**3, "MS": 10**6, "S": 10**9}


def read_definitions():
    """Returns the expressions of each macro, under NAME, FILE:NAME and FOLDER/FILE:NAME."""
    definitions = collections.defaultdict(set)
    for path in glob.glob("src/**/*.[ch]", recursive=True) + glob.glob(
        "include/**/*.h", recursive=True
    ):
        with open(path) as file:
            for name, expression in re.findall(
                r"(?m)^#define (\w+) +(.*?) *(?:/\*.*)?$", file.read()
            ):
                folder, base = path.split("/")[-2:]
                for key in (name, f"{base}:{name}", f"{folder}/{base}:{name}"):
                    definitions[key].add((base, expression))
    with open("include/trilith/base/option_table.h") as file:
        for name, *texts in OPTION_ROW.findall(file.read().replace("\\\n", "")):
            for suffix, text in zip(("DEFAULT", "MIN", "MAX"), texts):
                if size := re.fullmatch(r'"(\d+)(\w*)"', text):
                    value = int(size[1]) * BYTES.get(size[2], 1)
                    definitions[f"{name}_{suffix}"].add(("option_table.h", str(value)))
    return definitions


def evaluate(definitions, name):
    """Returns the value of a macro that consists of integers, arithmetic and other such macros."""

    def expand(file, word):
        return str(
            evaluate(definitions, f"{file}:{word}" if f"{file}:{word}" in definitions else word)
        )

    values = set()
    for file, expression in definitions[name]:
        expression = re.sub(r"\(uint64_t\)|UINT64_C|(?<=\d)u(ll)?\b", "", expression).replace(
            "/", "//"
        )
        values.add(
            eval(re.sub(r"[A-Za-z]\w*", lambda word, file=file: expand(file, word[0]), expression))
        )
    if len(values) != 1:
        sys.exit(f"{name} must have exactly one value in the source code, but has {sorted(values)}")
    return values.pop()


def factor_of(unit, name):
    """Returns the number that converts a figure with this unit into the unit of the constant."""
    suffixes = [word for word in name.split("_") if word in NANOSECONDS_IN_NAMES]
    if unit in NANOSECONDS and suffixes:
        return fractions.Fraction(NANOSECONDS[unit], NANOSECONDS_IN_NAMES[suffixes[-1]])
    return BYTES.get(unit, 1)


def main():
    os.chdir(ROOT)
    definitions = read_definitions()
    wrong = []
    for page in (path for pattern in PAGES for path in glob.glob(pattern, recursive=True)):
        with open(page) as file:
            marks = MARK.findall(file.read())
        if not marks and page in MUST_HAVE_MARKS:
            wrong.append(f"{page}: no figure is marked with its constant")
        for figure, unit, name in marks:
            value = evaluate(definitions, name)
            factor = factor_of(unit, name)
            if not figure or fractions.Fraction(figure.replace(",", "")) * factor != value:
                wrong.append(f"{page}: {name} is {value}, but the page has '{figure} {unit}'")
    sys.exit("\n".join(wrong) or 0)


if __name__ == "__main__":
    main()
