"""Prints the results of a run, and what the run has cost."""

import collections
import re
import time

from step import LOGS

COSTLIEST_COUNT = 10
LOG_LINES = 60
# The lines in which pytest describes failures, and in which the nodes log events.
FAILURE_LINE = re.compile(r"_+ .* _+$|E |tests/.*: in |FAILED |ERROR |Repeat with ")
EVENT_LINE = re.compile(r"level=(debug|info|warn)")


def duration(seconds):
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def print_costliest(title, costs):
    """Prints the rows with the most CPU time, and those with the most elapsed time. `costs` has
    these two times for each name."""
    if len(costs) < 2:
        return
    by_cpu = sorted(costs, key=lambda name: -costs[name][0])
    by_elapsed = sorted(costs, key=lambda name: -costs[name][1])
    print(f"\n    CPU  elapsed  {title}")
    for name in by_cpu:
        if name in by_cpu[:COSTLIEST_COUNT] or name in by_elapsed[: COSTLIEST_COUNT // 2]:
            print(f"{duration(costs[name][0]):>7}  {duration(costs[name][1]):>7}  {name}")


class Report:
    def __init__(self, command, expected_skips):
        self.command = command  # the command that runs a step whose name is appended
        self.expected_skips = expected_skips
        self.began = time.monotonic()
        self.steps, self.counted, self.failures = [], [], []
        self.executed = set()  # the names of the steps in which something has passed
        self.files = collections.defaultdict(lambda: [0, 0])

    def add(self, step, tests=()):
        """Prints the result of a step. Its tests are counted in its place."""
        self.steps.append(step)
        self.counted += tests
        # pytest itself can fail, although none of its tests has failed.
        if step.verdict == "FAIL" and all(test.verdict != "FAIL" for test in tests) or not tests:
            self.counted.append(step)
        if any(each.verdict == "ok" for each in tests or [step]):
            self.executed.add(step.name)
        for test in tests:
            cost = self.files[f"{test.name.partition('::')[0]} ({step.name})"]
            cost[0] += test.cpu_seconds
            cost[1] += test.seconds

        details = step.reason or f"{duration(step.seconds)}, {duration(step.cpu_seconds)} of CPU"
        print(f"{step.verdict:4} {step.name} ({details})")
        if step.verdict == "FAIL":
            self.failures.append(self.describe_failure(step.name))
            print(self.failures[-1])

    def describe_failure(self, name):
        log = LOGS / f"{name}.log"
        lines = log.read_text(errors="replace").splitlines()
        shown = list(filter(FAILURE_LINE.match, lines))
        shown = shown or [line for line in lines if not EVENT_LINE.search(line)][-LOG_LINES:]
        ending = [f"The output of {name} is in {log}", f"Again: {self.command} {name}\n"]
        return "\n".join([*(line[:600] for line in shown), *ending])

    def finish(self, selected):
        """Prints the costs, the failures, the skips and the closing line. Returns whether the run
        has passed, for which not all steps with the names in `selected` may have been skipped."""
        costs = {each.name: (each.cpu_seconds, each.seconds) for each in self.steps}
        print_costliest("costliest steps", costs)
        print_costliest("costliest files", self.files)
        print()
        for failure in self.failures:
            print(failure)

        counts = collections.Counter()
        for each in self.counted:
            verdict, line = each.verdict, f"{each.name}: {each.reason}"
            if verdict == "SKIP" and self.expected_skips.search(line):
                print(f"Skipped: {line}")
            elif verdict == "SKIP":
                print(f"Failed, because this skip is not expected: {line}")
                verdict = "FAIL"
            counts[verdict] += 1

        cpu = duration(sum(each.cpu_seconds for each in self.steps))
        print(
            f"The tests took {duration(time.monotonic() - self.began)} minutes, and {cpu} of CPU."
        )
        print(f"{counts['ok']} passed, {counts['FAIL']} failed, {counts['SKIP']} skipped")
        return bool(self.executed & selected) and not counts["FAIL"]
