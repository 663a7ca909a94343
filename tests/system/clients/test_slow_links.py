"""Checks that the libraries for Python and JavaScript do not abandon an upload that makes
progress, and still leave a node that has stopped reading."""

import json
import subprocess
import sys

import pytest

from lib.client_libraries import LIBRARIES, PythonLibrary
from lib.client_programs import client_environment
from lib.cluster import Cluster
from lib.namespaces import run

pytestmark = [pytest.mark.private_network, pytest.mark.needs("tc"), pytest.mark.tier(3)]

VALUE_BYTES = 1_000_000
PYTHON = (
    f"import trilith\nwith trilith.connect(timeout=60) as db: db.put('k', bytes({VALUE_BYTES}))"
)
JAVASCRIPT = f"""
    const db = await (await import("trilith")).connect(undefined, {{ timeoutMs: 60_000 }});
    await db.put("k", Buffer.alloc({VALUE_BYTES}));
    await db.close();"""


@pytest.fixture(scope="module", params=LIBRARIES)
def library(request):
    return request.param()


@pytest.fixture
def slow_link():
    """Limits loopback to 1,250 kbit/s. Yields a function that returns the bytes that have passed."""
    run("ip", "link", "set", "lo", "mtu", "1500")
    run(*"tc qdisc add dev lo root tbf rate 1250kbit burst 5kb latency 1s".split())
    show = "tc -json -statistics qdisc show dev lo".split()
    yield lambda: json.loads(subprocess.check_output(show))[0]["bytes"]
    run(*"tc qdisc del dev lo root".split())


def put(library, env):
    if isinstance(library, PythonLibrary):
        command, directory = [sys.executable, "-c", PYTHON], None
    else:
        command, directory = ["node", "--input-type=module", "-e", JAVASCRIPT], library.project
    subprocess.run(command, env=env, cwd=directory, check=True, timeout=120)


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "tls"])
def test_a_library_sends_a_value_once(library, slow_link, secured):
    with Cluster(1, secured=secured) as cluster:
        put(library, client_environment(cluster))
    assert slow_link() < 1.3 * VALUE_BYTES


def test_a_library_leaves_a_paused_node(library):
    with Cluster(3) as cluster:
        leader, paused = cluster.leader(), cluster.followers()[0]
        paused.pause()
        try:
            put(library, client_environment(cluster, f"{paused.address},{leader.address}"))
        finally:
            paused.resume()
