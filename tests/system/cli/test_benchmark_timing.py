"""Tests the verdicts of bench/timing.py with made-up samples, and that its figures still exist."""

import ast
import importlib.util
import itertools
import re
import subprocess
import sys
from pathlib import Path

import pytest

from lib.cluster import ROOT

NOISE = [100, 112, 91, 104, 96, 118]


@pytest.fixture(scope="module")
def timing():
    spec = importlib.util.spec_from_file_location("timing", f"{ROOT}/bench/timing.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def times(factor):
    return [factor * value for value in NOISE]


@pytest.mark.parametrize(
    "current, previous, limit, is_upper, fault",
    [
        pytest.param([121, 95, 108, 99, 115, 90], NOISE, 150, True, None, id="equal_builds"),
        pytest.param(times(2.2), times(2), 150, True, None, id="slow_machine"),
        pytest.param(times(0.5), NOISE, 150, True, None, id="faster"),
        pytest.param([900, 900, *NOISE[2:]], NOISE, 150, True, None, id="two_stalls"),
        pytest.param(times(0.09), times(0.01), 150, True, None, id="below_the_floor"),
        pytest.param(times(1.5), NOISE, 1000, True, "WORSE", id="steady_regression"),
        pytest.param(times(3), times(2), 150, True, "WORSE", id="regression_on_a_slow_machine"),
        pytest.param([300, 100] * 3, NOISE, 1000, True, "WORSE", id="half_of_the_rounds"),
        pytest.param(times(2), [900, *NOISE[1:]], 1000, True, "WORSE", id="previous_stalls"),
        pytest.param(times(1.2), NOISE, 110, True, "BEYOND", id="limit_crossed"),
        pytest.param(times(1.08), NOISE, 110, True, None, id="limit_crossed_by_noise"),
        pytest.param(times(-0.9), times(-1), 0, True, None, id="negative_and_equal"),
        pytest.param(times(-0.5), times(-1), 0, True, "WORSE", id="negative_and_worse"),
        pytest.param(times(2), NOISE, 10, False, None, id="higher_rate"),
        pytest.param([30, 100] * 3, NOISE, 10, False, "WORSE", id="low_rate_in_half_of_the_rounds"),
        pytest.param(times(0.8), NOISE, 90, False, "BEYOND", id="rate_below_its_limit"),
    ],
)
def test_a_figure_fails_if_it_is_clearly_worse(timing, current, previous, limit, is_upper, fault):
    figure = timing.Figure(timing.Limit(limit, " ms", is_upper), 10, current, previous)
    assert figure.fault() == fault


def measure(timing, monkeypatch, samples):
    """Measures a figure that has these samples in this build, and is steady in the previous one."""
    sides = {"new": iter(samples), "old": itertools.repeat(100)}
    limit = timing.Limit(1000, " ms", True)
    monkeypatch.setattr(timing, "run_once", lambda _, side: {"time": (next(sides[side]), limit)})
    return timing.measure(timing.Run("", "", {"time": 10}), "new", "old", timing.ROUNDS)["time"]


def test_a_fault_in_half_of_the_runs_is_found_as_often_as_the_readme_says(timing, monkeypatch):
    outcomes = list(itertools.product((100, 300), repeat=timing.ROUNDS))
    faults = [measure(timing, monkeypatch, samples).fault() for samples in outcomes]
    assert round(100 * faults.count("WORSE") / len(outcomes)) == 66


def test_the_last_rounds_run_only_after_a_bad_sample(timing, monkeypatch):
    assert len(measure(timing, monkeypatch, NOISE).current) == 4
    assert len(measure(timing, monkeypatch, [300, *NOISE]).current) == 6


def name_patterns(path):
    """Yields a regular expression for each name that a file passes to at_most() or at_least()."""
    for node in ast.walk(ast.parse(Path(ROOT, path).read_text())):
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith(("at_most", "at_least")):
            parts = getattr(node.args[0], "values", node.args[:1])
            yield "".join(
                re.escape(part.value) if isinstance(part, ast.Constant) else ".+" for part in parts
            )


def test_each_judged_figure_is_in_its_file(timing):
    for run in timing.RUNS.values():
        pattern = "|".join(name_patterns(run.path))
        assert [name for name in run.floors if not re.fullmatch(pattern, name)] == [], run.path


@pytest.mark.tier(3)
def test_each_run_selects_its_tests(timing):
    """Each alternative of a -k expression must select a test, and each --set a setting."""
    for run in filter(lambda run: run.is_pytest, timing.RUNS.values()):
        command = [sys.executable, "-B", *run.command[1:], "--collect-only"]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

        names = " ".join(re.findall(r"(?m)^\S+?::(.*)", done.stdout))
        words = command[command.index("-k") + 1].split() if "-k" in command else []
        assert [word for word in words if word not in ("and", "or") and word not in names] == []
