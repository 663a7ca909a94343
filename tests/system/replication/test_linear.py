"""Tests the linearizability check of lib/linear.py with correct and wrong histories."""

from dataclasses import replace

import pytest

from lib.linear import NEVER, Operation, judge

pytestmark = [pytest.mark.tier(1), pytest.mark.timing("default")]


def put(value, times, revision=0, **more):
    more = {"outcome": "done" if revision else "unknown", "state": revision, **more}
    ended = times[1] if more["outcome"] != "unknown" else NEVER
    return Operation("put", "k", times[0], ended, value=value, revision=revision, **more)


def delete(times, revision=0, **more):
    return replace(put(None, times, revision, **more), kind="delete")


def get(value, times, revision, state, **more):
    return Operation(
        "get", "k", *times, outcome="done", value=value, revision=revision, state=state, **more
    )


GOOD = {
    "nothing": [],
    "one after the other": [
        get(None, (0, 1), 0, 1),
        put("a", (2, 3), 2),
        get("a", (4, 5), 2, 2),
        delete((6, 7), 3),
        get(None, (8, 9), 0, 3),
    ],
    "side by side, in either order": [
        put("a", (0, 9), 3),
        put("b", (0, 9), 2),
        get("b", (1, 8), 2, 2),
        get("a", (1, 8), 3, 3),
        get(None, (0, 9), 0, 1),
    ],
    "other keys move the state": [
        put("a", (0, 1), 2),
        get("a", (2, 3), 2, 70),
        put("b", (4, 5), 71),
    ],
    "an unknown put that is seen late": [
        put("a", (0, 1)),
        put("b", (2, 3), 2),
        get("b", (4, 5), 2, 2),
        get("a", (6, 7), 3, 3),
        get("a", (8, 9), 3, 3),
    ],
    "an unknown put that is never seen": [
        put("a", (0, 1)),
        get(None, (2, 3), 0, 1),
        get(None, (4, 5), 0, 2),
    ],
    "an unknown delete that is seen": [
        put("a", (0, 1), 2),
        delete((2, 3)),
        get("a", (4, 5), 2, 2),
        get(None, (6, 7), 0, 3),
    ],
    "a condition that holds, one that does not": [
        put("a", (0, 1), 2),
        put("b", (2, 3), 3, match=2),
        put("c", (4, 5), 3, match=2, outcome="unmet"),
    ],
    "a condition on a revision that no client has seen": [
        put("a", (0, 1)),
        put("b", (2, 3), 5, match=4),
    ],
    "refused and not seen": [put("a", (0, 1), outcome="refused"), get(None, (2, 3), 0, 1)],
}

# Each key is a part of the message that its history must cause.
BAD = {
    "two writes": [put("a", (0, 1), 2), put("b", (0, 1), 2)],
    "what was refused": [put("a", (0, 1), outcome="refused"), get("a", (2, 3), 2, 2)],
    "found what was refused": [
        put("a", (0, 1), 2),
        put("b", (2, 3), 2, match=9, outcome="unmet"),
        get("b", (4, 5), 3, 3),
    ],
    "that no client wrote": [get("a", (0, 1), 2, 2)],
    "found a value that no client wrote": [
        replace(put("a", (0, 1), 2), key="other"),
        get("a", (2, 3), 2, 2),
    ],
    "at another revision": [put("a", (0, 1), 2), get("a", (2, 3), 3, 3)],
    "another revision than it": [put("a", (0, 1)), get("a", (2, 3), 2, 2), get("a", (4, 5), 4, 4)],
    "had ended, at 3": [put("a", (0, 1), 3), put("b", (2, 3), 2)],
    "precedes an": [
        put("a", (0, 1), 2),
        put("b", (0, 1), 3),
        get("b", (2, 3), 3, 3),
        get("a", (4, 5), 2, 2),
    ],
    "precedes an operation that had ended": [
        put("a", (0, 1), 5),
        put("b", (2, 3)),
        get("b", (0, 4), 4, 4),
    ],
    "ended, at 2": [get("a", (0, 1), 2, 2), put("a", (2, 3), 2)],
    "written later": [put("a", (0, 9), 3), get("a", (0, 9), 3, 2)],
    "did not find": [put("a", (0, 1), 2), put("b", (0, 1), 3), get("a", (0, 1), 2, 3)],
    "not find what was written": [put("a", (0, 1), 2), delete((0, 1), 3), get("a", (2, 3), 2, 3)],
    "what was deleted": [
        put("x", (0, 1), 2),
        delete((0, 1), 3),
        put("b", (2, 3), 3, match=2, outcome="unmet"),
    ],
    "condition held": [put("a", (0, 1), 2), put("b", (2, 3), 2, match=2, outcome="unmet")],
    "does not follow": [put("a", (0, 1), 2), put("b", (0, 1), 3), put("c", (0, 1), 4, match=2)],
    "does not follow on": [
        put("a", (0, 1), 2),
        put("b", (2, 3), match=2),
        put("c", (2, 3), 3),
        get("b", (4, 5), 4, 4),
    ],
    "follow on If-Match 3": [put("a", (0, 1), 2), delete((0, 1), 3), put("c", (2, 3), 4, match=3)],
    "follow on If-Match 5": [put("c", (2, 3), 4, match=5)],
    "no client deleted": [put("a", (0, 1), 2), get(None, (2, 3), 0, 2)],
    "no client deleted it": [put("a", (0, 1), 2), get(None, (2, 3), 0, 3), delete((4, 5))],
    "gone at": [
        put("a", (0, 1), 2),
        delete((2, 3)),
        get(None, (4, 5), 0, 3),
        put("b", (6, 7), 4),
        get(None, (8, 9), 0, 5),
    ],
    "gone at 2": [put("a", (0, 1), 2), delete((0, 1)), get(None, (2, 3), 0, 2)],
}


def as_id(text):
    return text.replace(",", "").replace(" ", "_")


@pytest.mark.parametrize("name", GOOD, ids=as_id)
def test_a_correct_history_is_accepted(name):
    assert judge(GOOD[name]) == []


@pytest.mark.parametrize("reason", BAD, ids=as_id)
def test_a_wrong_history_is_rejected_for_its_reason(reason):
    wrong = judge(BAD[reason])
    assert len(wrong) == 1 and reason in wrong[0]
