#!/usr/bin/env python3
"""Checks commit.pml with spin: the protocol has no violation, and each broken variant has the
expected one.

With names of instances or variants, it checks only those, and prints the failing run of a variant.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile

MODEL = os.path.join(os.path.dirname(os.path.abspath(__file__)), "commit.pml")
SKIPPED = 77
# clang is preferred, because it compiles spin's verifier in a third less time than gcc.
COMPILER = "clang-22" if shutil.which("clang-22") else "gcc"

# The parameters of each configuration in which spin checks commit.pml. Sets of tablets (data
# partitions) are bit masks: 3 means tablets 0 and 1.
SMALL = {
    "three-tablets": "TABLETS=3 USES_0=7 WRITES_0=5 PUTS=1",
    "read-only": "USES_0=3 WRITES_0=0 PUTS=2",
    "two-requests": "USES_0=3 WRITES_0=3 USES_1=3 WRITES_1=2 CLOCK_MAX=1",
    "retry": "USES_0=3 WRITES_0=3 ATTEMPTS=2 CLOCK_MAX=1",
    "retry-with-key": "USES_0=3 WRITES_0=3 ATTEMPTS=2 CLOCK_MAX=1 KEYED=1 PUTS=1",
    "two-homes": "TABLETS=3 USES_0=3 WRITES_0=3 USES_1=6 WRITES_1=6",
    "checkpoint": "USES_0=3 WRITES_0=3 PUTS=1 CHECKPOINTS=1",
    "two-checkpoints": "PUTS=2 CHECKPOINTS=2",
}
LARGE = {
    "large-retries": "USES_0=3 WRITES_0=3 USES_1=3 WRITES_1=3 ATTEMPTS=2 CLOCK_MAX=1 KEYED=1",
    "large-shared-locks": "USES_0=3 WRITES_0=2 USES_1=3 WRITES_1=2 ATTEMPTS=2 KEYED=1",
    "large-three-tablets": "TABLETS=3 USES_0=7 WRITES_0=5 USES_1=3 WRITES_1=3 CLOCK_MAX=1 PUTS=1",
    "large-checkpoint": "TABLETS=3 USES_0=7 WRITES_0=7 PUTS=1 CHECKPOINTS=1",
    "large-checkpoint-retry": (
        "USES_0=3 WRITES_0=3 ATTEMPTS=2 CLOCK_MAX=1 KEYED=1 PUTS=1 CHECKPOINTS=1"
    ),
    "large-two-checkpoints": "USES_0=3 WRITES_0=3 PUTS=1 CHECKPOINTS=2",
}
INSTANCES = SMALL | LARGE

# For each deliberately broken variant of the protocol: the model instance, the violation that spin
# must find, and a description of the bug.
VARIANTS = {
    "NO_FENCE": ("retry", "wrong_value", "RESOLVE does not raise the fence"),
    "FENCE_FALLS": ("two-requests", "wrong_value", "RESOLVE of an older attempt lowers the fence"),
    "READ_ONLY_IGNORES_FENCE": (
        "read-only",
        "stale_vote",
        "the fence does not apply to a transaction that only reads",
    ),
    "REPEATED_PREPARE": ("retry", "wrong_value", "PREPARE is sent twice"),
    "REPEATED_DECIDE": ("retry-with-key", "wrong_response", "DECIDE is sent twice"),
    "REUSED_ID": ("retry", "wrong_value", "the attempts of a request have the same id"),
    "ABORT_AFTER_UNKNOWN": (
        "retry",
        "wrong_value",
        "the coordinator aborts after an unknown outcome of DECIDE",
    ),
    "RESOLVE_TRUSTED": (
        "retry",
        "wrong_response",
        "the response is not_executed because RESOLVE has found no record",
    ),
    "RETRY_WITHOUT_KEY": (
        "retry",
        "executed_twice",
        "a request without a key is repeated after an unknown outcome",
    ),
    "REPLAY_COMMITS": (
        "retry-with-key",
        "wrong_value",
        "the coordinator commits an attempt after a replayed outcome",
    ),
    "UNKNOWN_FORGOTTEN": (
        "retry-with-key",
        "wrong_response",
        "a failure after an unknown outcome is not_executed",
    ),
    "EARLY_FORGET": (
        "three-tablets",
        "wrong_value",
        "FORGET is sent when one participant has finished",
    ),
    "NO_INTENT_TIMER": ("retry", "left_over", "a participant sends no RESOLVE for an old intent"),
    "READ_IGNORES_LOCK": ("retry", "wrong_value", "a read ignores an exclusive lock"),
    "PUT_IGNORES_SHARED_LOCK": ("read-only", "stale_vote", "a plain write ignores a shared lock"),
    "DECIDE_IGNORES_LOCK": ("two-homes", "wrong_value", "DECIDE ignores a lock at the home"),
    "REPEATED_HOLD": ("checkpoint", "wrong_checkpoint", "HOLD is sent twice"),
    "NO_DRAIN": (
        "checkpoint",
        "wrong_checkpoint",
        "a tablet responds to HOLD although it has intents",
    ),
    "EARLY_RELEASE": (
        "checkpoint",
        "wrong_checkpoint",
        "a tablet is released before all have responded",
    ),
    "NO_VALIDATION": (
        "checkpoint",
        "wrong_checkpoint",
        "a checkpoint is valid although a hold had ended",
    ),
    "RELEASE_IGNORES_ID": (
        "two-checkpoints",
        "wrong_checkpoint",
        "RELEASE accepts the hold of another checkpoint",
    ),
    "PUT_IGNORES_HOLD": (
        "two-checkpoints",
        "wrong_checkpoint",
        "a held tablet accepts a plain write",
    ),
    "PREPARE_IGNORES_HOLD": ("checkpoint", "wrong_checkpoint", "a held tablet accepts PREPARE"),
    "DECIDE_IGNORES_HOLD": ("checkpoint", "wrong_checkpoint", "a held tablet accepts DECIDE"),
    "NO_HOLD_TIMER": ("checkpoint", "left_over", "a tablet's leader does not end an old hold"),
}


def run(directory, *command):
    """Runs a command that must succeed, and returns its output."""
    process = subprocess.run(
        command, cwd=directory, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    if process.returncode != 0:
        sys.exit(f"check: {' '.join(command)} has failed:\n{process.stdout}")
    return process.stdout


def search(instance, variant):
    """Runs spin on the model. Returns the first violation or None, the number of states, and the
    trace that leads to the violation."""
    macros = [f"-D{macro}" for macro in INSTANCES[instance].split()] + (
        [f"-DBUG_{variant}"] if variant else []
    )
    # For a small model, compiling with optimization would take longer than the search itself.
    flags, hash_bits = (["-O2"], 24) if instance in LARGE else (["-O0"], 18)
    with tempfile.TemporaryDirectory(prefix="trilith-model-") as directory:
        # The model is copied, because spin writes its trace file next to the model.
        shutil.copy(MODEL, directory)
        run(directory, "spin", *macros, "-a", "commit.pml")
        # All steps of the model use global variables, so partial order reduction would gain
        # nothing.
        options = [*flags, "-w", "-DSAFETY", "-DNOREDUCE", "-DNOFAIR", "-DMEMLIM=4096"]
        run(directory, COMPILER, *options, "-o", "pan", "pan.c")
        output = run(directory, "./pan", "-n", f"-w{hash_bits}")
        violation = re.search(r"assertion violated \(+([a-z_]+)\|\|", output)
        # spin's verifier, pan, exits with 0 also after an error, and if it has reached its limit of
        # depth or memory.
        if not violation and (
            "errors: 0\n" not in output or re.search("too small|not completed", output)
        ):
            sys.exit(f"check: the search of {variant or instance} is incomplete:\n{output}")
        trail = run(directory, "spin", *macros, "-t", "-T", "commit.pml") if violation else ""
    steps = re.findall(r"(?m)^(?:request|tablet) .*\n", trail.partition("assertion violated")[0])
    states = int(float(re.search(r"(\S+) states, stored", output)[1]))
    return violation and violation[1], states, "".join(f"    {step}" for step in steps)


def check_instance(name):
    """Returns whether spin finds no violation of the commit protocol in the named instance of the
    model."""
    violation, states, trail = search(name, None)
    print(
        f"{trail}{name}: {f'FAILED with {violation}' if violation else 'correct'} "
        f"in {states:,} states",
        flush=True,
    )
    return not violation


def check_variant(name, is_verbose):
    """Returns whether spin finds the expected violation in a deliberately broken variant of the
    protocol."""
    instance, expected, description = VARIANTS[name]
    violation, _, trail = search(instance, name)
    verdict = (
        violation
        if violation == expected
        else f"FAILED: expected {expected}, found {violation or 'no violation'}"
    )
    print(f"{trail if is_verbose else ''}{name} ({description}): {verdict}", flush=True)
    return violation == expected


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--large", action="store_true", help="check the large instances")
    parser.add_argument("names", nargs="*", metavar="NAME", help="an instance or a broken variant")
    options = parser.parse_args()
    for name in set(options.names) - set(INSTANCES) - set(VARIANTS):
        parser.error(f"{name} is unknown; expected one of {', '.join([*INSTANCES, *VARIANTS])}")
    with open(MODEL) as file:
        for name in set(re.findall(r"(?m)^#.* BUG_(\w+)", file.read())) ^ set(VARIANTS):
            sys.exit(f"check: the variant {name} must be both in commit.pml and in check.py")
    for program in ("spin", COMPILER):
        if not shutil.which(program):
            print(f"check: skipped: {program} is not installed")
            sys.exit(SKIPPED)

    names = options.names or (LARGE if options.large else [*SMALL, *VARIANTS])
    results = [
        check_instance(name) if name in INSTANCES else check_variant(name, bool(options.names))
        for name in names
    ]
    print(f"check: {results.count(True)} of {len(results)} searches have the expected result")
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
