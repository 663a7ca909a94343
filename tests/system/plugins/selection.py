"""Selects the tests by their tiers, and decides their order and concurrency."""

import os

import pytest

TIERS = {1, 2, 3, 4}


def marker_value(item, name, default):
    """Returns the argument of the most specific marker: that of a parameter, test or file."""
    markers = [mark for node in item.listchain() for mark in node.own_markers if mark.name == name]
    return markers[-1].args[0] if markers else default


def tier_of(item):
    sample = item.get_closest_marker("sample")
    tier = 2 if sample and item.callspec.id in sample.args else marker_value(item, "tier", 2)
    if tier not in TIERS:
        raise pytest.UsageError(f"{item.nodeid}: the tier is {tier!r}, but must be 1, 2, 3 or 4")
    return max(tier, 2) if item.get_closest_marker("alone") else tier


def needs_of(item):
    needs = {need for marker in item.iter_markers("needs") for need in marker.args}
    if item.get_closest_marker("private_network"):
        needs.add("namespaces")
    return sorted(needs)


def tiers(text):
    numbers = TIERS if text == "all" else set(map(int, text.split(",")))
    if not numbers <= TIERS:
        raise ValueError(text)
    return numbers


def pytest_addoption(parser):
    parser.addoption(
        "--tier", type=tiers, default={1, 2}, help="1 to 4, a list, or all (default: 1,2)"
    )


def pytest_collection_modifyitems(config, items):
    chosen = config.getoption("tier")
    config.hook.pytest_deselected(items=[item for item in items if tier_of(item) not in chosen])
    items[:] = [item for item in items if tier_of(item) in chosen]

    slow_files = {item.path for item in items if item.get_closest_marker("slow")}
    items.sort(key=lambda item: item.path not in slow_files)


@pytest.hookimpl(tryfirst=True)
def pytest_xdist_auto_num_workers():
    """Returns more workers than there are cores, because the tests mostly wait."""
    return min(len(os.sched_getaffinity(0)), 4) + 3
