"""Measurements and limits that depend on the machine: times, rates and elections under load.

at_most() and at_least() print a figure that is beyond its limit, but do not fail the test.
`pytest --measure` shows these lines. `scripts/test bench-timing` compares the figures that
bench/timing.py names with those of the previous release, and fails if one has become worse.
"""

import json
import os

# The environment variable that names the file of measurements, with one JSON object per line.
FIGURES = "TRILITH_TEST_FIGURES"

BUCKET = 'trilith_loop_turn_cpu_seconds_bucket{le="'


def report(name, value, limit, unit, is_upper):
    if not (value <= limit if is_upper else value >= limit):
        bound = f"at {'most' if is_upper else 'least'} {limit:g}{unit}"
        print(
            f"beyond the limit of a quiet machine: {name}: {value:.4g}{unit}, {bound}", flush=True
        )
    if FIGURES in os.environ:
        figure = {"name": name, "value": value, "limit": limit, "unit": unit, "is_upper": is_upper}
        with open(os.environ[FIGURES], "a") as file:
            print(json.dumps(figure), file=file)


def at_most(name, value, limit, unit=""):
    """Reports a measurement and its upper limit. `unit` begins with a space, as in " ms"."""
    report(name, value, limit, unit, is_upper=True)


def at_least(name, value, limit, unit=""):
    report(name, value, limit, unit, is_upper=False)


def turns(node):
    """Returns the node's histogram of CPU time per event loop iteration, as (upper bound in seconds, cumulative
    count)."""
    # The timeout is long, because a test that floods the node may leave thousands of connections waiting to be
    # accepted.
    metrics = node.metrics(timeout=60)
    return sorted(
        (float(name[len(BUCKET) : -2]), count)
        for name, count in metrics.items()
        if name.startswith(BUCKET)
    )


def quantile(before, after, share):
    """Returns the upper bound of the bucket that contains the quantile `share` of the samples between two
    histograms."""
    counts = [(bound, count - dict(before)[bound]) for bound, count in after]
    return next(bound for bound, count in counts if count >= share * counts[-1][1])
