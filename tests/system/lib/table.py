"""Reads tests.txt, the table of the system tests."""

import os
import typing

DIRECTORY = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


class Test(typing.NamedTuple):
    name: str
    tier: str
    timing: str
    needs: list
    command: list  # the absolute path of the test program, and its arguments


def read_table():
    """Parses tests.txt, and returns the tests by name in the order of the file."""
    tests = {}
    with open(os.path.join(DIRECTORY, "tests.txt")) as file:
        for line in file:
            if line.startswith("#") or line.isspace():
                continue
            columns, _, command = line.partition(" : ")
            name, tier, timing, *needs = columns.split()
            program, *arguments = command.split() or [f"{name}.py"]
            if (
                name in tests
                or tier not in ("1", "2", "-")
                or timing not in ("long", "default", "strict")
                or " :" in columns
            ):
                raise SystemExit(
                    f"tests.txt: {name} is listed twice, has an unknown tier or timing, or lacks a blank after its colon"
                )
            tests[name] = Test(
                name, tier, timing, needs, [os.path.join(DIRECTORY, program), *arguments]
            )
    return tests
