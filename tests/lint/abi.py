#!/usr/bin/python3
"""Checks that programs which were linked with the present soname of libtrilith keep working.

src/client/abi.txt has the soname, and a hash of each declaration of client.h. A declaration may be
added, but a change or a removal needs a new soname. `abi.py --record` rewrites the file, if the
header is compatible with it or the soname is new.
"""

import hashlib
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
RECORD = ROOT / "src/client/abi.txt"

DECLARATION = re.compile(
    r"""\#define\ (?P<macro>TRILITH_\w+)\ .+
      | (?P<type>(?:struct|enum)\ trilith_\w+)\ \{[^}]*\}
      | ^\w[^;{}\#(]*?(?P<function>trilith_\w+)\([^;]*;""",
    re.MULTILINE | re.VERBOSE,
)


def hash_declarations(header):
    """Returns a hash for each declared name, which depends on neither comments nor white space."""
    hashes = {}
    for match in DECLARATION.finditer(re.sub(r"(?s)/\*.*?\*/", " ", header)):
        tokens = " ".join(re.findall(r"\w+|\S", match[0]))
        name = (match["macro"] or match["type"] or match["function"]).replace(" ", "_")
        hashes[name] = hashlib.sha256(tokens.encode()).hexdigest()[:12]
    return hashes


def main():
    soname = re.search(r"-soname,(\S+)", (ROOT / "src/client/local.mk").read_text())[1]
    present = hash_declarations((ROOT / "include/trilith/client.h").read_text())
    recorded_soname, *lines = RECORD.read_text().splitlines()
    recorded = dict(line.split() for line in lines)

    changed = [name for name in recorded if present.get(name) != recorded[name]]
    if changed and soname == recorded_soname:
        sys.exit(
            f"abi: {', '.join(changed)} changed in client.h, which breaks programs linked with "
            f"{soname}; raise the soname as CONTRIBUTING.md describes"
        )
    if sys.argv[1:] == ["--record"]:
        lines = [soname, *(f"{name} {digest}" for name, digest in sorted(present.items()))]
        RECORD.write_text("\n".join(lines) + "\n")
    elif (soname, present) != (recorded_soname, recorded):
        sys.exit("abi: src/client/abi.txt is out of date; run tests/lint/abi.py --record")


if __name__ == "__main__":
    main()
