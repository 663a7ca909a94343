#!/usr/bin/env python3
"""coverage.py - branch coverage that the simulator alone reaches in the Raft and node code.

Usage: coverage.py SOURCE-DIRECTORY BUILD-DIRECTORY [--with-h2o=DIR] [--missed]

Builds the simulator with --coverage in BUILD-DIRECTORY, runs SEEDS seeds of mixtures and
SEEDS_PER_PROFILE of each profile, and prints for each file of src/raft and src/node how many of
its branches were taken. Fails when one of the two is below its line in tests/sim/coverage.min.
--missed also prints the source lines with a branch that was not taken.

Branches of assertions are not counted, because no run can take them.
"""

import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

SEEDS = 200
SEEDS_PER_PROFILE = 12
# The folders that count toward each line of coverage.min.
DIRECTORIES = {"src/raft": ["src/raft"], "src/node": ["src/node", "src/placement"]}


def run(command, directory, **more):
    return subprocess.run(command, cwd=directory, check=True, stdout=subprocess.PIPE, **more).stdout


def files_in(directory, folder, ending):
    """Returns the files below DIRECTORIES[folder], relative to `directory`."""
    paths = [
        os.path.join(where, name)
        for part in DIRECTORIES[folder]
        for where, _, names in os.walk(os.path.join(directory, part))
        for name in names
    ]
    return sorted(os.path.relpath(path, directory) for path in paths if path.endswith(ending))


def build(source, directory, options):
    os.makedirs(directory, exist_ok=True)
    if not os.path.exists(os.path.join(directory, "Makefile")):
        # With -pthread the counters would be atomic, which is several times slower.
        flags = "CFLAGS=-O1 --coverage -fprofile-update=single"
        run([os.path.join(source, "configure"), "-q", flags, *options], directory)
    run(["make", "-s", "-j2", "trilith-sim"], directory)
    for folder in DIRECTORIES:
        for path in files_in(directory, folder, ".gcda"):
            os.remove(os.path.join(directory, path))


def profiles(source):
    text = open(os.path.join(source, "tests/sim/swarm.c"), encoding="utf-8").read()
    return re.findall(r'\{"(\w+)", profile_\w+\}', text)


def simulate(source, directory):
    def run_seeds(count, *options):
        run(["./trilith-sim", "--seed", "1", "--seeds", str(count), *options], directory)
        print(count, "seeds", *options)

    # Each process adds its counters to the files under a lock.
    runs = [(SEEDS,), *((SEEDS_PER_PROFILE, "--profile", name) for name in profiles(source))]
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        list(pool.map(lambda arguments: run_seeds(*arguments), runs))


def uncounted(path):
    """Returns the numbers of the lines of assertions, which branch coverage excludes."""
    lines = set()
    depth = 0
    for number, line in enumerate(open(path, encoding="utf-8"), 1):
        if "TL_ASSERT(" in line and depth == 0:
            line = line[line.index("TL_ASSERT(") :]
            depth = line.count("(") - line.count(")")
            lines.add(number)
        elif depth > 0:
            depth += line.count("(") - line.count(")")
            lines.add(number)
    return lines


def gcov_of(directory):
    """Returns the gcov that belongs to the build's compiler, because no other can read its data."""
    with open(os.path.join(directory, "Makefile")) as makefile:
        compiler = re.search(r"(?m)^CC = (\S+)", makefile.read())[1]
    return re.sub(r"g?cc(?=[^/]*$)", "gcov", compiler)


def branches_of(source, directory, path):
    """Returns how often each branch of a source file was taken, by line number."""
    found = {}
    notes = path[:-2] + ".gcda"
    if not os.path.exists(os.path.join(directory, notes)):
        return found
    report = json.loads(run([gcov_of(directory), "-b", "-j", "-t", notes], directory))
    skipped = uncounted(os.path.join(source, path))
    for file in report["files"]:
        if os.path.normpath(os.path.join(directory, file["file"])) != os.path.join(source, path):
            continue
        for line in file["lines"]:
            if line["branches"] and line["line_number"] not in skipped:
                counts = [branch["count"] for branch in line["branches"]]
                found.setdefault(line["line_number"], []).extend(counts)
    return found


def print_missed(source, path, branches):
    lines = open(os.path.join(source, path), encoding="utf-8").read().split("\n")
    for number in sorted(branches):
        taken = sum(count > 0 for count in branches[number])
        if taken < len(branches[number]):
            print(
                f"  {path}:{number}: {taken} of {len(branches[number])}: "
                f"{lines[number - 1].strip()}"
            )


def percentage(taken, count):
    return 100.0 * taken / count if count else 0.0


def measure(source, directory, is_detailed):
    """Returns the percentage of covered branches for each directory."""
    totals = {}
    for folder in DIRECTORIES:
        taken_sum = count_sum = 0
        for path in files_in(source, folder, ".c"):
            branches = branches_of(source, directory, path)
            count = sum(len(counts) for counts in branches.values())
            taken = sum(n > 0 for counts in branches.values() for n in counts)
            print(f"{path:34} {taken:5} of {count:5} branches {percentage(taken, count):6.1f} %")
            if is_detailed:
                print_missed(source, path, branches)
            taken_sum += taken
            count_sum += count
        totals[folder] = percentage(taken_sum, count_sum)
        print(f"{folder:34} {taken_sum:5} of {count_sum:5} branches {totals[folder]:6.1f} %")
    return totals


def main():
    source, directory = (os.path.realpath(path) for path in sys.argv[1:3])
    build(source, directory, [word for word in sys.argv if word.startswith("--with-h2o=")])
    simulate(source, directory)
    totals = measure(source, directory, "--missed" in sys.argv)
    is_kept = True
    for line in open(os.path.join(source, "tests/sim/coverage.min"), encoding="utf-8"):
        if line.startswith("#"):
            continue
        folder, least = line.split()
        if totals[folder] < float(least):
            print(f"{folder}: {totals[folder]:.1f} % is below {least} % (tests/sim/coverage.min)")
            is_kept = False
    return 0 if is_kept else 1


sys.exit(main())
