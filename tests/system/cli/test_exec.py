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
    others = "ETCDCTL_USER ETCDCTL_PASSWORD BACKUP_TOKEN_FILE BACKUP_SIGNING_KEY RCLONE_CONFIG_PASS"
    credentials |= dict.fromkeys(others.split(), "secret")
    return {"PATH": os.defpath, "INHERITED": "kept", "TRILITH_CA": keys.ca_file, **credentials}


def run_exec(cluster, prefix, *words, code=0):
    done = run_trilith(
        cluster.nodes, *LONG_TIMEOUT, "exec", prefix, *words, env=environment_of(cluster), text=True
    )
    assert done.returncode == code, done
    return done


def variables_of(cluster, *words):
    lines = run_exec(cluster, *words, "--", "env", "-0").stdout.split("\0")[:-1]
    variables = dict(line.split("=", 1) for line in lines)
    assert len(variables) == len(lines), "a variable is repeated"
    return variables


def test_the_program_gets_the_values_as_text_and_no_credentials(cluster, prefix):
    values = {"TEXT": "$(id) `id` $PATH 'a' \"b\" \\n\nnext=line ", "EMPTY": "", "_n1": "007 ü"}
    commit(cluster, prefix, {**values, ".trilith-sync": "marker"})

    inherited = {"PATH": os.defpath, "INHERITED": "kept", "TRILITH_CA": cluster.keys.ca_file}
    assert variables_of(cluster, prefix) == values | inherited


def test_later_prefixes_win(cluster, prefix):
    base = {"base/A": "1", "base/B": "1", "base/INHERITED": "other", "base/ENV": "/tmp/rc"}
    commit(cluster, prefix, base | {"prod/B": "", "prod/INHERITED": "kept", "prod/ENV": "prod"})
    wanted = {"A": "1", "B": "", "INHERITED": "kept", "ENV": "prod"}
    assert variables_of(cluster, prefix + "base/", prefix + "prod/").items() >= wanted.items()

    done = run_exec(cluster, prefix + "prod/", prefix + "base/", "--", "true", code=1)
    assert "base/INHERITED" in done.stderr and "--override" in done.stderr
    done = run_exec(cluster, prefix + "prod/", prefix + "typo/", "--", "true", code=1)
    assert "typo/ has no keys" in done.stderr
    assert "end with a slash" in offline("exec", "a/", "b", "--", "true", code=2)


def test_override_replaces_inherited_variables_but_no_reserved_ones(cluster, prefix):
    commit(cluster, prefix, {"ETCDCTL_USER": "own"})
    assert variables_of(cluster, prefix)["ETCDCTL_USER"] == "own"
    commit(cluster, prefix, {"INHERITED": "new"})
    assert variables_of(cluster, prefix, "--override")["INHERITED"] == "new"
    commit(cluster, prefix, {"PATH": "/tmp"})
    done = run_exec(cluster, prefix, "--override", "--", "true", code=1)
    assert "controls which code runs" in done.stderr


def test_a_half_written_state_is_not_taken(cluster, prefix):
    commit(cluster, prefix, {"a/A": "old", "a/B-": "", "b/.trilith-sync": "unfinished"})
    words = "exec", prefix + "a/", prefix + "b/", "--", "printenv", "A", "B"
    options = {"env": environment_of(cluster), "text": True}
    done = run_trilith(cluster.nodes, "--timeout", "1s", *words, **options)
    assert (done.returncode, done.stdout) == (5, "") and "repeat the sync, or roll" in done.stderr

    command = [program("trilith"), "-e", cluster.view, *LONG_TIMEOUT, *words]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, **pipes, **options) as process:
        assert "waiting for the end of a sync" in process.stderr.readline()
        commit(cluster, prefix, {"a/A": "new", "a/B-": None, "b/B": "1", "b/.trilith-sync": None})
        assert process.communicate() == ("new\n1\n", "")


def test_local_consistency_needs_no_quorum(new_cluster):
    cluster = new_cluster(2)
    commit(cluster, "", {"{a}/A": "1", "b/B": "2"})
    cluster.wait_equal()
    cluster.nodes[1].kill()
    words = "exec", "{a}/", "b/", "--consistency", "local", "--", "printenv", "A", "B"
    assert run_trilith(cluster.nodes[:1], *words, text=True).stdout == "1\n2\n"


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


@pytest.mark.tier(2)
def test_prefixes_of_different_tablets_are_merged(new_cluster):
    cluster = new_cluster(2, ["--replicas", "1"])
    commit(cluster, "", {"{a}/A": "1", "{a}more/A": "2", "{b}/A": "3", "plain/A": "4"})
    for prefixes, value in (
        (["{a}/", "{a}more/"], "2"),
        (["{a}/", "{b}/"], "3"),
        (["{a}/", "plain/"], "4"),
        (["plain/", "{a}/"], "1"),
        (["{a}/", "{b}/", "--consistency", "local"], "3"),
    ):
        for node in cluster.nodes:
            done = run_trilith([node], "exec", *prefixes, "--", "printenv", "A", text=True)
            assert done.stdout == value + "\n", done
