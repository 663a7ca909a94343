"""Tests the features for running under a supervisor: --check-config, --log-level,
--election-timeout, SIGHUP, the warning of unknown variables, the version, and the pause after
storage failures."""

import os
import pty
import shutil
import signal
import subprocess
import time

import pytest

from lib.cluster import ROOT, Cluster, free_ports, program, run_trilith, wait_for
from lib.server_process import EXIT_STORAGE


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3, ["--log-level", "warn", "--election-timeout", "2s"]) as cluster:
        yield cluster


def check(*options, **variables):
    return subprocess.run(
        [program("trilithd"), "--check-config", *options],
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        timeout=60,
    )


def test_check_config_reports_mistakes(cluster):
    """Tests --check-config with valid and invalid settings, while a node with the same
    configuration is running."""
    node, path = cluster.nodes[0], os.path.join(cluster.dir, "node.conf")
    with open(path, "w") as file:
        file.write(f"address = {node.address}\ndata-dir = {node.dir}\nawait-restore = false\n")
    done = check("--config", path)
    assert (done.returncode, done.stdout, done.stderr) == (
        0,
        "The configuration is valid.\n",
        "",
    ), done
    done = check("--config", path, "--secret-file", path + ".absent")
    assert done.returncode == 2 and ".absent" in done.stderr, done
    for directory, reason in (
        (f"{path}/data", "Not a directory"),
        ("/dev/shm/absent/data", "tmpfs"),
    ):
        done = check("--config", path, "--data-dir", directory, TRILITH_ALLOW_ANY_FS="no")
        assert done.returncode == 2 and reason in done.stderr, done
    unused = os.path.join(cluster.dir, "unused")
    done = check(
        "--config", path, "--data-dir", unused, TRILITH_LOG_RETIAN="1GiB", TRILITH_ENDPOINTS="a:1"
    )
    assert done.returncode == 0, done
    assert done.stderr.count("unknown_variable") == 1, done
    assert "TRILITH_LOG_RETIAN" in done.stderr, done
    assert not os.path.exists(unused)
    done = run_trilith(
        [node],
        "put",
        "k",
        "v",
        env={**os.environ, "TRILITH_ENDPOINT": "a:1", "TRILITH_VIEW": "a:1"},
        text=True,
    )
    assert done.returncode == 0, done
    assert done.stderr.count("warning") == 1, done
    assert "TRILITH_ENDPOINT " in done.stderr, done


def test_the_version_is_shown(cluster):
    version = subprocess.check_output([program("trilithd"), "--version"], text=True).split()[1]
    assert version.startswith(
        subprocess.check_output([f"{ROOT}/scripts/version"], text=True).strip().split("~")[0]
    )
    assert version != "0.1.0~dev" or not os.path.exists(f"{ROOT}/.git")

    def count_in(*words):
        return run_trilith(cluster.nodes, "-o", "table", *words, text=True).stdout.count(version)

    for words in (["status", "--group", "1"], ["members"]):
        wait_for(lambda: count_in(*words) == 3, 10, f"three versions in the output of {words}")
    assert cluster.nodes[0].metrics()[f'trilith_build_info{{version="{version}"}}'] == 1


def test_followers_wait_for_the_election_timeout(cluster):
    """Checks that followers wait for --election-timeout before replacing a leader that hangs with
    its connections open."""
    leader = cluster.leader()
    rest = [node for node in cluster.nodes if node is not leader]
    assert leader.put("before", "x").status == 201
    began = time.monotonic()
    leader.pause()
    try:
        wait_for(
            lambda: any(node.status()["leader"] == node.address for node in rest),
            30,
            "another leader",
        )
        assert time.monotonic() - began > 1
    finally:
        leader.resume()
    cluster.wait_ready()


def test_the_log_level_hides_lower_levels(cluster):
    log = cluster.nodes[0].log_text()
    assert "level=warn event=auth_disabled" in log and "level=info" not in log, log


def test_a_hangup_reloads(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    node.process.send_signal(signal.SIGHUP)
    wait_for(lambda: "event=reloading" in node.log_text(), 10, "the reload", node)
    assert node.put("after", "x").status == 201 and "event=stopping" not in node.log_text()


def test_a_hangup_on_a_terminal_stops(tmp_path):
    master, terminal = pty.openpty()
    address = f"127.0.0.1:{free_ports(1)[0]}"
    process = subprocess.Popen(
        [program("trilithd"), "--address", address, "--data-dir", tmp_path / "data"],
        stdin=terminal,
        stderr=subprocess.DEVNULL,
    )
    try:
        wait_for(
            lambda: subprocess.run(
                [program("trilith"), "-e", address, "put", "k", "v"], capture_output=True
            ).returncode
            == 0,
            30,
            "the node",
        )
        process.send_signal(signal.SIGHUP)
        assert process.wait(30) == 0
    finally:
        process.kill()
        process.wait()
        os.close(master)
        os.close(terminal)


def test_a_node_pauses_after_storage_failures(new_cluster):
    """Checks that a node pauses at startup after three storage failures in a row, which a file size
    limit causes."""
    cluster = new_cluster(1, start=False)
    node = cluster.nodes[0]
    node.wrapper = ["prlimit", "--fsize=100000"]
    for _ in range(3):
        node.start().wait_exit(EXIT_STORAGE)
        assert "event=start_paused" not in node.log_text()
    node.wrapper = []
    node.start()
    wait_for(lambda: "event=start_paused" in node.log_text(), 20, "the pause", node)
    assert "storage_failures=3 " in node.log_text()
    cluster.wait_ready()
    shutil.rmtree(os.path.join(node.dir, "log"))
    try:
        node.put("a", "1")
    except OSError:
        pass
    node.wait_exit(EXIT_STORAGE)
    node.start()
    wait_for(lambda: "storage_failures=4 " in node.log_text(), 20, "the longer pause", node)
    assert node.kill(signal.SIGTERM) == 0 and "storage-failures" not in os.listdir(node.dir)


def test_a_missing_configuration_file_allows_a_restart(tmp_path):
    command = [program("trilithd"), "--config", tmp_path / "absent.conf"]
    assert [
        subprocess.run(words, capture_output=True).returncode
        for words in (command, [*command, "--check-config"])
    ] == [1, 2]
