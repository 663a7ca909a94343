"""Loads the plugins of the system tests. This file is not in tests/system, because pytest 7.2 would
find it there only after parsing the command line."""

import pytest

pytest.register_assert_rewrite("lib", "plugins")
pytest_plugins = [
    "plugins.selection",
    "plugins.environment",
    "plugins.isolation",
    "plugins.fixtures",
    "plugins.report",
]
