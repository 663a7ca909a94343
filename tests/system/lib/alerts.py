"""Evaluates the alerting rules of docs/alerts.yml with promtool."""

import json
import math
import os
import re
import subprocess
import tempfile

from lib.cluster import ROOT

RULES = os.path.join(ROOT, "docs", "alerts.yml")
STEP = "2m"  # the interval between two samples of a time series
STEPS = 50  # enough samples to cover the range and the `for` duration of every alert rule


def run(promtool, *arguments, text_in=None):
    done = subprocess.run(
        [promtool, *arguments],
        input=text_in,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=300,
    )
    assert done.returncode == 0, done.stdout


def constant(value):
    """Returns the samples of a constant time series. promtool's short notation does not accept
    infinity."""
    return " ".join(["Inf"] * (STEPS + 1)) if math.isinf(value) else f"{value!r}x{STEPS}"


def case(name, series, causes, alerts, metrics):
    """Returns a test case for `promtool test rules` that expects exactly `alerts` to fire at the
    end."""
    values = {s: constant(value) for s, value in series.items() if s.split("{")[0] in metrics}
    for pattern, changed in causes.items():
        found = [s for s in values if re.search(pattern, s)]
        assert found, f"{name}: no node has a series {pattern}"
        values.update({s: changed for s in found})
    samples = [{"labels": f'{{alertname="{alert}"}}', "value": 1} for alert in sorted(alerts)]
    return {
        "name": name,
        "interval": STEP,
        "input_series": [{"series": s, "values": v} for s, v in values.items()],
        "promql_expr_test": [
            {
                "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
                "eval_time": "100m",
                "exp_samples": samples,
            }
        ],
    }


def check_rules(directory, rules, cases):
    # promtool expects YAML, of which JSON is a subset.
    path = os.path.join(directory, "tests.json")
    with open(path, "w") as file:
        json.dump({"rule_files": [rules], "evaluation_interval": STEP, "tests": cases}, file)
    run("promtool", "test", "rules", path)


def expect_alert(metrics, is_firing, alert="TrilithBackupOverdue"):
    """Evaluates the alert rules on a node's metrics about backups, or about log archives for
    TrilithArchiveOverdue."""
    prefix = {
        "TrilithBackupOverdue": "trilith_backup_",
        "TrilithArchiveOverdue": "trilith_archive_",
    }[alert]
    series = {name: value for name, value in metrics.items() if name.startswith(prefix)}
    overdue = case(
        alert, series, {}, [alert] if is_firing else [], {name.split("{")[0] for name in series}
    )
    with tempfile.TemporaryDirectory() as directory:
        check_rules(directory, RULES, [overdue])


def is_overdue(metrics):
    return metrics["trilith_backup_age_seconds"] > 2 * metrics["trilith_backup_interval_seconds"]
