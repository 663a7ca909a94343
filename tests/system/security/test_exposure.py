"""Tests that a node without a secret listens beyond loopback only on request. The test has a
private network, in which PUBLIC stands for an address that other machines reach."""

import os
import subprocess

import pytest

from lib.cluster import Keys, wait_for
from lib.namespaces import run
from lib.secured import wait_logged

pytestmark = pytest.mark.private_network

PUBLIC = "10.0.0.1"
EXPOSED = {
    "address": f"--address {PUBLIC}:8080",
    "peers": f"--address {PUBLIC}:8080 --listen 127.0.0.1",
    "listen": "--address 127.0.0.1:8080 --listen 0.0.0.0",
    "peer-listen": "--address 127.0.0.1:8080 --peer-listen [::]:18080",
    "metrics": f"--address 127.0.0.1:8080 --metrics-listen {PUBLIC}:2381",
    "name": "--address public:8080",
    "name-with-both": "--address both:8080",
    "name-that-is-widened": "--address own:8080 --view own:8080,public:8081",
}


@pytest.fixture(scope="module", autouse=True)
def network(tmp_path_factory):
    run("ip", "address", "add", f"{PUBLIC}/32", "dev", "lo")
    files = {
        "hosts": f"127.0.1.1 own both\n{PUBLIC} public both\n",
        "host.conf": "multi on\n",
        "nsswitch.conf": "hosts: files\n",
    }
    directory = tmp_path_factory.mktemp("etc")
    for name, text in files.items():
        (directory / name).write_text(text)
        run("mount", "--bind", directory / name, f"/etc/{name}")


@pytest.fixture
def node(new_cluster):
    return new_cluster(1, start=False).nodes[0]


def command_of(node, options):
    return [node.program, "--data-dir", node.dir, "--allow-any-fs", *options.split()]


def check_config(node, options):
    command = command_of(node, f"{options} --check-config")
    return subprocess.run(command, capture_output=True, text=True, timeout=60)


def expect_start(node, options, **variables):
    since = len(node.log_text()) if node.process else 0
    node.spawn(command_of(node, options), env={**os.environ, **variables})
    wait_logged(node, "event=listening", since)
    node.kill()


def expect_refusal(node, options, text="--open", **variables):
    since = len(node.log_text()) if node.process else 0
    node.spawn(command_of(node, options), env={**os.environ, **variables})
    wait_for(lambda: not node.running or "listening" in node.log_text()[since:], 30, "the start")
    assert text in node.log_text()[since:]
    node.wait_exit(2)


@pytest.mark.parametrize("case", EXPOSED)
def test_a_port_beyond_loopback_needs_a_secret_or_a_request(node, case):
    options = EXPOSED[case]
    expect_refusal(node, options, TRILITH_SECRET="misspelled")
    assert not os.path.exists(node.dir)
    checked = check_config(node, options)
    assert checked.returncode == 2 and "--open" in checked.stderr

    assert check_config(node, f"{options} --open").returncode == 0
    expect_start(node, options, TRILITH_OPEN="yes")
    expect_refusal(node, options)  # A node with data is no exception.
    expect_start(node, f"{options} --secret-file {Keys(f'{node.dir}.keys').secret_file}")
    expect_refusal(node, f"{options} --open", "was used with a secret")


def test_loopback_needs_no_request(node):
    behind_proxy = f"--address {PUBLIC}:8080 --listen 127.0.0.1 --peer-listen 127.0.0.1:18080"
    for options in ("--address own:8080", "--address [::1]:8080", behind_proxy):
        assert check_config(node, options).returncode == 0
        expect_start(node, options)
        node.empty()
    assert check_config(node, "--address unknown:8080").returncode == 2


@pytest.mark.parametrize("name", ["SOCKET_ADDRESS", "ip_port", "TRILITH_ADDRESS"])
def test_the_variables_of_the_older_apis_imply_the_request(node, name):
    variables = {name: f"{PUBLIC}:8080", "VIEW": f"{PUBLIC}:8080", "TRILITH_LISTEN": "0.0.0.0"}
    expect_start(node, "", **variables)
    expect_refusal(node, "", TRILITH_OPEN="no", **variables)
