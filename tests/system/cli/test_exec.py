"""Tests `trilith exec`, which runs a program with a prefix as its environment."""

import os
import subprocess
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, program, run_trilith
from lib.command_line import LONG_TIMEOUT, offline
from lib.mirrors import commit

pytestmark = [pytest.mark.tier(1), pytest.mark.timing("default")]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, secured=True) as cluster:
        yield cluster


@pytest.fixture
def prefix(request):
    return f"{request.node.name}/"


def environment_of(cluster):
    keys = cluster.keys
    credentials = {"TRILITH_TOKEN_FILE": keys.token_file, "TRILITH_SECRET_FILE": keys.secret_file}
    return {"PATH": os.defpath, "INHERITED": "kept", "TRILITH_CA": keys.ca_file, **credentials}


def run_exec(cluster, prefix, *words, code=0):
    done = run_trilith(
        cluster.nodes, *LONG_TIMEOUT, "exec", prefix, *words, env=environment_of(cluster), text=True
    )
    assert done.returncode == code, done
    return done


def test_the_program_gets_the_values_as_text_and_no_credentials(cluster, prefix):
    values = {"TEXT": "$(id) `id` $PATH 'a' \"b\" \\n\nnext=line ", "EMPTY": "", "_n1": "007 ü"}
    commit(cluster, prefix, {**values, ".trilith-sync": "marker"})

    output = run_exec(cluster, prefix, "--", "env", "-0").stdout
    variables = dict(variable.split("=", 1) for variable in output.split("\0")[:-1])
    inherited = {"PATH": os.defpath, "INHERITED": "kept", "TRILITH_CA": cluster.keys.ca_file}
    assert variables == values | inherited


def test_the_program_replaces_the_process_and_inherits_no_connection(cluster, prefix):
    commit(cluster, prefix, {"A": "1"})
    script = "echo $$; cat; ls /proc/$$/fd; grep -E '^Sig(Ign|Blk)' /proc/self/status; exit 42"
    direct = subprocess.run(["sh", "-c", script], input="in\n", stdout=subprocess.PIPE, text=True)

    command = [program("trilith"), "-e", cluster.view, *LONG_TIMEOUT, "exec", prefix, "--"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "env": environment_of(cluster)}
    with subprocess.Popen([*command, "sh", "-c", script], text=True, **pipes) as process:
        lines = process.communicate("in\n")[0].splitlines()
    assert lines == [str(process.pid), *direct.stdout.splitlines()[1:]]
    assert process.returncode == 42


def test_a_program_that_cannot_start_has_the_exit_code_of_a_shell(cluster, prefix, tmp_path):
    commit(cluster, prefix, {"A": "1"})
    assert "absent: No such file" in run_exec(cluster, prefix, "--", "absent", code=127).stderr
    (tmp_path / "plain").touch()
    assert "denied" in run_exec(cluster, prefix, "--", tmp_path / "plain", code=126).stderr


def test_each_refused_key_is_named_with_its_cause(cluster, prefix):
    reserved = ("LD_PRELOAD", "BASH_ENV", "PATH", "NODE_OPTIONS", "TRILITH_ENDPOINTS")
    cases = {
        **dict.fromkeys(
            ("", "1A", "A-B", "A=B", "sub/A", "A\0B", "\x1b[2J"), ("1", "not the name")
        ),
        "ENV": ("/tmp/rc", "interactive shells"),
        **dict.fromkeys(reserved, ("", "controls which code runs")),
        "INHERITED": ("", "already set"),
        "BINARY": ("secret\0", "NUL byte"),
        "LARGE": ("x" * 32 * os.sysconf("SC_PAGESIZE"), "too large"),
    }
    commit(cluster, prefix, {name: value for name, (value, _) in cases.items()})

    done = run_exec(cluster, prefix, "--", "echo", "started", code=1)
    assert done.stdout == "" and "secret" not in done.stderr and "\x1b" not in done.stderr
    for line, name in zip(done.stderr.splitlines(), sorted(cases), strict=True):
        assert cases[name][1] in line and (prefix + name in line or not name.isprintable()), line


def test_an_environment_beyond_the_limit_of_linux_is_refused(cluster, prefix):
    for number in range(os.sysconf("SC_ARG_MAX") // 100_000 + 1):
        assert cluster.nodes[0].put(quote(f"{prefix}V{number}"), "x" * 100_000).status == 201
    assert "for an environment" in run_exec(cluster, prefix, "--", "true", code=1).stderr


def test_the_program_does_not_start_without_its_variables(cluster, prefix):
    commit(cluster, prefix, {".trilith-sync": "marker"})
    done = run_exec(cluster, prefix, "--", "echo", "started", code=1)
    assert done.stdout == "" and "--allow-empty" in done.stderr
    assert run_exec(cluster, prefix, "--allow-empty", "--", "echo", "started").stdout == "started\n"

    assert "end with a slash" in offline("exec", "cfg", "--", "echo", "started", code=2)
    assert "command after -- is missing" in offline("exec", "cfg/", code=2)
    offline("--timeout", "100ms", "exec", "cfg/", "--", "echo", "started", code=5)
