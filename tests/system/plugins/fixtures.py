"""The fixtures that all system tests can use."""

import contextlib
import fcntl
import resource
import tempfile
import time
from pathlib import Path

import pytest

from lib.cluster import Cluster, base_directory
from lib.dashboard import Dashboard


def pytest_addoption(parser):
    parser.addoption("--seed", type=int, default=int(time.time()), help="the seed of random tests")
    parser.addoption(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a value for an attribute of the class Settings in a test file",
    )


def parse_like(default, text):
    """Converts the text to the type of a setting's default. Commas separate a tuple's elements."""
    if isinstance(default, tuple):
        return tuple(parse_like(default[0] if default else "", word) for word in text.split(","))
    if isinstance(default, bool):
        return bool(("no", "yes").index(text))
    return type(default)(text)


def pytest_collection_finish(session):
    """Applies --set to the selected files."""
    classes = {getattr(item.module, "Settings", None) for item in session.items}
    for assignment in session.config.getoption("set"):
        name, _, text = assignment.partition("=")
        owners = [settings for settings in classes if hasattr(settings, name)]
        # A child process has only one of the selected files, and its parent has checked the name.
        if not owners and not session.config.getoption("reports_to"):
            raise pytest.UsageError(f"--set: no selected file has `{name}` in its class Settings")

        for settings in owners:
            default = getattr(settings, name)
            try:
                setattr(settings, name, parse_like(default, text))
            except ValueError:
                expected = "yes or no" if isinstance(default, bool) else f"a value like {default}"
                raise pytest.UsageError(f"--set {assignment}: expected {expected}") from None


@pytest.fixture(scope="module")
def settings(request):
    """The file's class Settings, with the values of --set."""
    return request.module.Settings


@pytest.fixture(scope="session")
def seed(pytestconfig):
    """The seed for random choices, which the report of a failure shows."""
    return pytestconfig.getoption("seed")


@pytest.fixture(scope="module")
def chromium(settings):
    """A browser for the dashboard. The file's Settings name a directory for `pictures`."""
    with Dashboard(settings.pictures) as browser:
        yield browser


@pytest.fixture
def browser(chromium):
    """That browser, which leaves its page when the test ends."""
    yield chromium
    chromium.open("about:blank")


@pytest.fixture
def new_cluster():
    """A function with the arguments of Cluster. Its clusters end with the test."""
    with contextlib.ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(Cluster(*arguments, **options))


@pytest.fixture
def cluster(new_cluster):
    """A new cluster of three nodes that are ready."""
    return new_cluster(3)


@pytest.fixture
def tmp_path():
    """An empty directory. Unlike pytest's own, it is on the file system of the nodes' data."""
    return Path(tempfile.mkdtemp(dir=base_directory()))


@pytest.fixture
def many_files():
    """Raises the limit of open files as far as possible."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


STRICT_MARKS = [pytest.mark.timing("strict"), pytest.mark.alone]


@pytest.fixture(scope="module", params=["long", pytest.param("strict", marks=STRICT_MARKS)])
def also_strict():
    """Runs a test a second time, with the timing `strict`. A cluster that tests share must use this
    fixture too, so that it is started for each timing."""


@pytest.fixture(scope="module")
def lab_ports():
    """The exclusive use of the fixed ports of scripts/lab."""
    with open(__file__) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
