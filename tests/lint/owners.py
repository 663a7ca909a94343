#!/usr/bin/env python3
"""Checks that a file of src/node assigns only the state of its own folder.

docs/architecture.md has the rules, under "The owners of the state". The check knows the operators
=, op=, ++ and --, the calls in WRITERS, and the types of variables and of functions' results. It
follows a local pointer that is set to the address of a field, or to another pointer. It does not
see what another function does with an address that it gets as a pointer to a type without an owner.
"""

import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
CONSTRUCTOR = Path("src/node/open.c")
# These structs embed those of the folders. Their other fields have no owner.
SHARED = ("node", "node_group", "node_peer")
WRITERS = "memset|memcpy|memmove|text_format|atomic_store|TL_TAKE"
# The assignments by which any folder may request work, for each type of rules/wake.h.
WAKES = {
    "wake_flag": r" = true;| \|= ",
    "wake_from": r" =\s+(0;|(\w+->)+now_ns;|TL_MIN\(\s*ITSELF,)",
    "wake_up_to": r" =\s+TL_MAX\(\s*ITSELF,",
}
# Each run checks that every line of this function would be refused in src/node/fetch.
PLANTED = """void planted(struct node_group *group, struct group_flush *given, raft_id id)
{
    group->flush.durable_index = 0;
    group->node->flush.freezes_count += 2;
    group->flush.was_filled |= true;
    group->flush.frozen_order[id % 2]++;
    --node_find_peer(group->node, id)->leadership.failures_count;
    group->throttle = (struct group_throttle){0};
    given->costs.has_reached_small = false;
    uint64_t *alias = &group->flush.stop_index; *alias = 1;
    struct flush_costs *costs = NULL; costs = &given->costs; (*costs).frozen_ns >>= 1;
    uint64_t *order = group->flush.frozen_order; order[1] = 0;
    memset(&group->apply, 0, sizeof group->apply);
    buf_release(TL_TAKE(&group->apply.conf));
    group->snapshot.installing->stored = 0;
    group->snapshot.is_wanted = false;
    group->node->membership.check_ns = NODE_NEVER;
    group->flush.wanted_index = TL_MAX(id, 1);
    if (group->condition.is_unchecked) return;
}
"""

NOT_CODE = re.compile(r"""/\*.*?\*/|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'""", re.DOTALL)
STRUCT = re.compile(r"^struct (\w+) \{\n(.*?)^\};", re.MULTILINE | re.DOTALL)
FIELD = re.compile(r"(\w+|\}) (\**)(\w+)(?:\[[^;]*\])?;")
FUNCTION = re.compile(r"^\w[^;{}]*\n\{\n.*?^\}", re.MULTILINE | re.DOTALL)
RESULT = re.compile(r"\bstruct (\w+) \*(\w+)\(")
VARIABLE = re.compile(r"\b(?!return|else|sizeof)(\w+) (\*+(?:const )?)?(\w+)(?= =\s|[,;)\[])")
OPERATOR = re.compile(rf" (?:[-+*/%&|^]|<<|>>)?=\s+|\+\+|--|\b(?:{WRITERS})\(\s*")
ACQUISITION = re.compile(r"(x?calloc|x?malloc|\w+_take(_\w+)?)\(")
NAME = re.compile(r"\w+")
STEP = re.compile(r"\s*(?:\.|->)(\w+)")


class Place(NamedTuple):
    """What is known about the object that an expression denotes."""

    type: str = ""
    owner: str = ""  # the folder that may assign the object, or "" if all may
    target: "Place | None" = None  # the object to which a pointer points


class Source:
    """The structs of src/node, and the functions that return pointers to structs."""

    def __init__(self, codes: dict[Path, str]) -> None:
        self.owners: dict[str, str] = {}
        self.fields: dict[tuple[str, str], tuple[str, str]] = {}
        self.results: dict[str, str] = {}
        for path, code in codes.items():
            self.results.update((name, struct) for struct, name in RESULT.findall(code))
            for struct, body in STRUCT.findall(code):
                if path.name == "state.h" and struct not in SHARED:
                    self.owners[struct] = path.parent.name
                for type_name, stars, name in FIELD.findall(body):
                    self.fields[struct, name] = type_name, stars

    def pointer(self, type_name: str, owner: str = "") -> Place:
        return Place("", owner, Place(type_name, self.owners.get(type_name, "")))

    def field(self, place: Place, name: str) -> Place:
        """Returns a field of an object. An embedded struct belongs to the owner of the outer one."""
        type_name, stars = self.fields.get((place.type, name), ("", ""))
        if stars:
            return self.pointer(type_name, place.owner)
        if place.type in SHARED:
            return Place(type_name, place.owner or self.owners.get(type_name, ""))
        return Place(type_name, place.owner)


def skip_brackets(code: str, at: int, step: int) -> int:
    """Returns the position beyond the brackets that begin at `at`, in the direction of `step`."""
    depth = 0
    while True:
        depth += (code[at] in "([") - (code[at] in ")]")
        at += step
        if depth == 0:
            return at


def start_of_operand(code: str, end: int) -> int:
    """Returns where the expression such as *f(x)->a[i].b begins that ends before `end`."""
    at = end - 1
    while True:
        if code[at] in ")]":
            at = skip_brackets(code, at, -1)
        elif code[at].isalnum() or code[at] in "_.*":
            at -= 1
        elif code[at - 1 : at + 1] == "->":
            at -= 2
        else:
            return at + 1


def resolve(source: Source, names: dict[str, Place], code: str, at: int) -> tuple[Place, int]:
    """Returns the object of the expression that begins at `at`, and the end of the expression."""
    if code[at] in "*&":
        place, end = resolve(source, names, code, at + 1)
        return (place.target or place if code[at] == "*" else Place(target=place)), end
    if code[at] == "(":
        place, at = resolve(source, names, code, at + 1)[0], skip_brackets(code, at, 1)
    elif name := NAME.match(code, at):
        place, at = names.get(name[0], Place()), name.end()
        if code[at] == "(":
            place, at = source.pointer(source.results.get(name[0], "")), skip_brackets(code, at, 1)
    else:
        return Place(), at

    while True:
        if code[at] == "[":
            # A variable is indexed as a pointer, and a field as an array.
            place, at = place if place.owner else place.target or place, skip_brackets(code, at, 1)
        elif step := STEP.match(code, at):
            place, at = source.field(place.target or place, step[1]), step.end()
        else:
            return place, at


def assignments(
    source: Source, folder: str, code: str, begin: int, end: int
) -> Iterator[tuple[int, int, Place]]:
    """Yields the extent and the object of each target that the function in code[begin:end] assigns."""
    names: dict[str, Place] = {}
    declared = {}
    matches = [*VARIABLE.finditer(code, begin, end), *OPERATOR.finditer(code, begin, end)]
    for match in sorted(matches, key=lambda match: match.start()):
        if match.re is VARIABLE:
            names[match[3]] = source.pointer(match[1]) if match[2] else Place(match[1])
            declared[match.end()] = match.start(3)
            continue

        is_call = "(" in match[0]
        is_prefix = match[0] in ("++", "--") and re.match(r"[\w(*]", code[match.end()])
        if is_call or is_prefix:
            at = match.end()
        else:
            at = declared.get(match.start()) or start_of_operand(code, match.start())
        place, stop = resolve(source, names, code, at)
        yield at, stop, place.target or place if is_call else place

        if code[at:stop] in names and place.target and match[0].strip() == "=":
            value = resolve(source, names, code, match.end())[0]
            owner = (value.target or value).owner or source.owners.get(place.target.type, "")
            if ACQUISITION.match(code, match.end()):
                owner = folder
            elif place.target.type in SHARED:
                owner = ""
            names[code[at:stop]] = Place(target=Place(place.target.type, owner))


def is_wake(code: str, at: int, stop: int, place: Place) -> bool:
    form = WAKES.get(place.type, "").replace("ITSELF", re.escape(code[at:stop]))
    return form != "" and re.compile(form).match(code, stop) is not None


def find_errors(source: Source, path: Path, code: str) -> Iterator[tuple[int, str]]:
    """Yields the position and the text of each violation in a file."""
    folder = path.parent.name
    for function in FUNCTION.finditer(code) if path != CONSTRUCTOR else ():
        for at, stop, place in assignments(source, folder, code, *function.span()):
            if place.owner not in ("", folder) and not is_wake(code, at, stop, place):
                yield at, f"{code[at:stop]} belongs to {place.owner}/; call a function of that folder"
    flags = "|".join(name for struct, name in source.fields if struct == "group_condition")
    for use in (
        re.finditer(rf"condition(\.|->)({flags})\b", code) if path.stem != "condition" else ()
    ):
        yield use.start(), "use the functions of host/condition.h"


def find_missed(source: Source) -> Iterator[str]:
    """Yields an error for each line of PLANTED that is accepted."""
    errors = find_errors(source, Path("src/node/fetch/planted.c"), PLANTED)
    refused = {PLANTED.count("\n", 0, at) for at, _ in errors}
    for number, line in enumerate(PLANTED.splitlines()):
        if line.startswith(" ") and number not in refused:
            yield f"tests/lint/owners.py: a planted line is accepted: {line.strip()}"


def main() -> None:
    os.chdir(ROOT)
    codes = {
        path: NOT_CODE.sub(lambda match: re.sub(r"[^\n]", " ", match[0]), path.read_text())
        for path in sorted(Path("src/node").rglob("*.[ch]"))
    }
    source = Source(codes)
    errors = list(find_missed(source))
    for path, code in codes.items():
        for at, text in find_errors(source, path, code):
            line = code.count("\n", 0, at) + 1
            errors.append(f"{path}:{line}: {text}")
    sys.exit("\n".join(errors) or 0)


if __name__ == "__main__":
    main()
