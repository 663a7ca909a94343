"""Tests scripts/quickstart with the programs of this build, and the errors of the scripts that it
calls.

- If another program uses a port, the script names the port, starts nothing, and sends no request to
  that program.
- It reads a key before and after a restart, prints the URL of the dashboard, and keeps running,
  also after it has reported a node that was killed. After SIGTERM, and a second one, no process and
  no file is left.
- It passes --allow-any-fs exactly if the server refuses the file system, as it does with tmpfs, and
  says so in one line.
- It reports a node that exits during the start, with its log, and not the node that waits for it.
- scripts/build refuses a path with a blank.
- Without apt, scripts/install-packages names all that is required and missing, and does not fail
  for what is optional.
- configure and scripts/install-packages accept protoc with protoc-gen-c in place of protoc-c.
"""

import contextlib
import glob
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile

import pytest

from lib.cluster import ROOT, base_directory, free_ports, names_dashboard, program, wait_for

pytestmark = [pytest.mark.tier(1), pytest.mark.needs("curl")]

ON_DISK = pytest.param("disk", marks=[pytest.mark.tier(2), pytest.mark.needs("disk")])
EXIT_SECONDS_MAX = 180
PROTOC_PROGRAMS = ["protoc", "protoc-gen-c", "protoc-c"]


@pytest.fixture(params=["anywhere", ON_DISK])
def file_system():
    """Runs a test a second time, on a file system that the server accepts."""


@pytest.fixture
def ports():
    return free_ports(3)


def copy_scripts(directory, *names):
    os.makedirs(os.path.join(directory, "scripts"))
    for name in names:
        shutil.copy(os.path.join(ROOT, "scripts", name), os.path.join(directory, "scripts"))


def write_script(path, text):
    with open(path, "w") as file:
        file.write(f"#!/bin/sh\n{text}")
    os.chmod(path, 0o755)


def temporary_directory():
    return tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory())


@pytest.fixture
def directory(file_system):
    """A directory with the parts of the source tree that scripts/quickstart needs. Nothing is
    installed or built there."""
    with temporary_directory() as directory:
        copy_scripts(directory, "quickstart", "fs-option")
        os.makedirs(os.path.join(directory, "build"))
        for name in ("install-packages", "build"):
            write_script(os.path.join(directory, "scripts", name), "")
        for name in ("trilithd", "trilith"):
            os.symlink(os.path.abspath(program(name)), os.path.join(directory, "build", name))
        yield directory


def session_of(pid):
    try:
        with open(f"/proc/{pid}/stat") as file:
            state, _, _, session = file.read().rsplit(")", 1)[1].split()[:4]
    except OSError:
        return None
    return None if state == "Z" else int(session)


def processes_of(session):
    return [pid for pid in os.listdir("/proc") if pid.isdigit() and session_of(pid) == session]


@contextlib.contextmanager
def quickstart(directory, ports):
    environment = {
        name: value for name, value in os.environ.items() if name != "TRILITH_ALLOW_ANY_FS"
    }
    with open(os.path.join(directory, "output"), "wb") as output:
        process = subprocess.Popen(
            [os.path.join(directory, "scripts", "quickstart")],
            stdout=output,
            stderr=subprocess.STDOUT,
            stdin=subprocess.DEVNULL,
            start_new_session=True,
            env={**environment, "QUICKSTART_PORTS": " ".join(map(str, ports))},
        )
    try:
        yield process
        assert not processes_of(process.pid), "a process has outlived the script"
        assert sorted(os.listdir(os.path.join(directory, "build"))) == ["trilith", "trilithd"]
    finally:
        for pid in processes_of(process.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)


def output_of(directory):
    with open(os.path.join(directory, "output")) as file:
        return file.read()


def is_stopping(directory):
    """Returns whether a node started by scripts/quickstart has logged that it is stopping. The logs
    may already have been deleted."""
    return (
        subprocess.run(
            f"grep -qs event=stopping {directory}/build/quickstart.*/*.log", shell=True
        ).returncode
        == 0
    )


def node_at(session, port):
    """Returns the pid and the command line of the node that listens on this port."""
    for pid in processes_of(session):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/cmdline") as file:
            if f"127.0.0.1:{port}" in (arguments := file.read().split("\0")):
                return int(pid), arguments
    raise AssertionError(f"no node has the port {port}")


@pytest.mark.parametrize("is_peer_port", [False, True], ids=["client_port", "peer_port"])
def test_a_program_at_one_of_the_ports_is_left_alone(directory, ports, is_peer_port):
    port = ports[2] + 10000 if is_peer_port else ports[1]
    other = socket.create_server(("127.0.0.1", port))
    with other, quickstart(directory, ports) as process:
        assert process.wait(EXIT_SECONDS_MAX) == 1
        other.settimeout(60)
        # scripts/quickstart connects to a port to detect that it is in use, but must send nothing.
        connection, _ = other.accept()
        assert connection.recv(1) == b"", "it was asked something"
        connection.close()
        assert f"port {port} " in output_of(directory), output_of(directory)


def test_a_complete_run_leaves_nothing_behind(directory, ports):
    with quickstart(directory, ports) as process:
        wait_for(
            lambda: "stays until" in output_of(directory) or process.poll() is not None,
            60,
            "the demonstration",
        )
        text = output_of(directory)
        assert process.poll() is None, text
        assert text.count("granite\n") == 2, text
        assert "Can lose 1 more node." in text, text
        assert names_dashboard(text), text

        pid, arguments = node_at(process.pid, ports[2])
        check = subprocess.run(
            [
                *[program("trilithd"), "--check-config", "--address", "127.0.0.1:1"],
                *["--data-dir", directory],
            ],
            capture_output=True,
            text=True,
            env={},
        )
        is_refused = "the file system is" in check.stderr
        assert is_refused or check.returncode == 0, check.stderr
        assert text.count("--allow-any-fs") == arguments.count("--allow-any-fs") == is_refused, (
            text,
            arguments,
        )

        os.kill(pid, signal.SIGKILL)
        wait_for(
            lambda: f"node 127.0.0.1:{ports[2]} exited with code 137" in output_of(directory),
            30,
            "the report of the node",
        )
        assert names_dashboard(text) and process.poll() is None, output_of(directory)

        process.send_signal(signal.SIGTERM)
        wait_for(
            lambda: is_stopping(directory) or process.poll() is not None,
            30,
            "the first signal to have an effect",
        )
        process.send_signal(signal.SIGTERM)
        assert process.wait(EXIT_SECONDS_MAX) == 143


def test_a_node_that_exits_is_reported(directory, ports):
    """Checks that scripts/quickstart reports the nodes that exit because of an invalid option, and
    not the node that waits for them."""
    wrapper = os.path.join(directory, "build", "trilithd")
    os.rename(wrapper, os.path.join(directory, "trilithd"))
    write_script(
        wrapper,
        f"""case $2 in *:{ports[1]} | *:{ports[2]}) set -- "$@" --max-value-size=much ;; esac
exec "${{0%/build/*}}/trilithd" "$@"\n""",
    )
    with quickstart(directory, ports) as process:
        code, text = process.wait(EXIT_SECONDS_MAX), output_of(directory)
        assert code == 1, text
        assert re.search(
            rf"node 127.0.0.1:({ports[1]}|{ports[2]}) exited with code 2.*\n.*max-value-size", text
        ), text
        assert "did not become ready" not in text, text


def test_the_build_refuses_a_path_with_a_blank(tmp_path):
    directory = os.path.join(tmp_path, "my sources")
    copy_scripts(directory, "build")
    done = subprocess.run(
        [os.path.join(directory, "scripts", "build")], capture_output=True, text=True
    )
    assert done.returncode == 1, done.stderr
    assert directory in done.stderr, done.stderr
    assert "must not contain a blank" in done.stderr, done.stderr
    assert os.listdir(directory) == ["scripts"]


def make_path(links, missing, added=()):
    """Fills the new directory `links` with the programs of PATH except those in `missing`, and with
    an empty script for each name in `added`."""
    os.mkdir(links)
    paths = {
        os.path.basename(path): os.path.abspath(path)
        for entry in reversed(os.get_exec_path())
        for path in glob.glob(os.path.join(glob.escape(entry), "*"))
    }
    for name in paths.keys() - {*missing, *added}:
        os.symlink(paths[name], os.path.join(links, name))
    for name in added:
        write_script(os.path.join(links, name), "")


def install_without(programs, *options, added=(), **variables):
    """Runs scripts/install-packages with a PATH that lacks apt-get and these programs."""
    with temporary_directory() as directory:
        copy_scripts(directory, "install-packages")
        links = os.path.join(directory, "bin")
        make_path(links, ["apt-get", *programs], added)
        done = subprocess.run(
            [os.path.join(directory, "scripts", "install-packages"), *options],
            capture_output=True,
            text=True,
            env={**os.environ, "PATH": links, "H2O_FILES": directory, "CC": "cc", **variables},
        )
        assert sorted(os.listdir(directory)) == ["bin", "scripts"]
        return done


def test_missing_packages_are_named():
    done = install_without(
        [*PROTOC_PROGRAMS, "curl", "etcdctl"],
        PKG_CONFIG_LIBDIR="/nonexistent",
        PKG_CONFIG_PATH="",
        CHART_JS_DIR="/nonexistent",
        CC="",
    )
    named = dict(re.findall(r"^  \w+ (\S.*?) +Debian package (\S+)$", done.stderr, re.MULTILINE))
    expected = {
        "protoc-c (or protoc and protoc-gen-c)": "protobuf-c-compiler",
        "gcc-16 (or set CC)": "gcc-16",
        "curl": "curl",
        "lmdb": "liblmdb-dev",
        "libuv": "libuv1-dev",
        "criterion": "libcriterion-dev",
        "/nonexistent/chart.min.js": "libjs-chart.js",
    }
    assert done.returncode == 1, done.stderr
    assert expected.items() <= named.items(), done.stderr
    assert "etcdctl" not in named, done.stderr

    done = install_without(["jq"], "--no-tests", "jq")
    assert done.returncode == 1 and "Debian package jq" in done.stderr, done.stderr

    # Missing optional programs must not change the result of scripts/install-packages. A baseline
    # run is needed, because this machine may lack a required package.
    before, done = install_without([]), install_without(["etcdctl", "pyflakes3"])
    assert (done.returncode, done.stderr) == (before.returncode, before.stderr), done.stderr
    assert done.returncode != 0 or re.fullmatch(
        r".*optional.* etcd-client pyflakes3.*\n", done.stdout
    ), done.stdout


@pytest.mark.tier(3)
@pytest.mark.needs("cc")
@pytest.mark.parametrize(
    "present, chosen",
    [
        (PROTOC_PROGRAMS, "{0}/protoc --plugin=protoc-gen-c={0}/protoc-gen-c"),
        (["protoc", "protoc-gen-c"], "{0}/protoc --plugin=protoc-gen-c={0}/protoc-gen-c"),
        (["protoc-gen-c", "protoc-c"], "{0}/protoc-c"),
        (["protoc"], ""),
    ],
    ids=["all", "plugin", "protoc-c", "no-plugin"],
)
def test_either_protobuf_compiler_is_accepted(present, chosen):
    done = install_without(PROTOC_PROGRAMS, "--no-tests", added=present)
    assert ("protobuf-c-compiler" in done.stderr) == (not chosen), done.stderr

    with temporary_directory() as directory:
        links = os.path.join(directory, "bin")
        make_path(links, PROTOC_PROGRAMS, present)
        # To save time, the missing Chart.js ends configure at the next check.
        done = subprocess.run(
            [os.path.join(ROOT, "configure"), "-q", "CHART_JS_DIR=/nonexistent"],
            capture_output=True,
            text=True,
            cwd=directory,
            # If cc is a link to ccache, the real compiler is not in `links`.
            env={**os.environ, "PATH": links, "CCACHE_PATH": os.environ["PATH"]},
        )
        error = "Chart.js is missing" if chosen else "protoc-gen-c, or protoc-c, is required"
        assert error in done.stderr, done.stderr
        with open(os.path.join(directory, "config.log")) as log:
            assert f"PROTOC_C='{chosen.format(links)}'\n" in log.readlines()
