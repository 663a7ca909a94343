"""Tests the argument parsing and output formats of `trilith`: help, suggestions, --, URLs and
-o."""

import json
import os
import re
import shlex
import subprocess
import time

import pytest

from lib import command_line
from lib.cluster import ROOT, Cluster, Keys, program, run_trilith, wait_for
from lib.command_line import LONG_TIMEOUT, offline, online

pytestmark = pytest.mark.tier(1)


@pytest.fixture(scope="module")
def node():
    with Cluster(1, ["--enable-fault-injection"]) as cluster:
        yield cluster.nodes[0]


def options_of(text):
    return set(re.findall(r"^ {2,6}(?:-., )?(--[a-z0-9-]+)", text, re.MULTILINE))


def test_help_lists_the_verbs_and_their_own_options():
    short, text = offline("--help"), offline("help", "all")
    assert short == offline("help") and len(short.splitlines()) <= 70
    assert text.index("  get KEY ") < text.index("  version ") < text.index("--endpoints"), text
    assert "--ttl" not in options_of(text) and "--ttl" in offline("--usage")
    for verb in set(re.findall(r"^  ([a-z][a-z-]*)", text, re.MULTILINE)):
        own = offline(verb, "--help")
        assert own == offline("help", verb) and f"\n  {verb} " in own
        assert verb in short.split()
        assert max(map(len, (short + text + own).splitlines())) < 80, own
    assert options_of(offline("get", "--help")) == {"--consistency", "--at", "--revision"}
    assert offline("--help", "put", "k") == offline("put", "--help")
    assert options_of(offline("log", "--help")) == {"--group", "--from", "--limit", "--all"}
    assert (
        options_of(offline("log", "verify", "--help"))
        == options_of(offline("help", "log", "verify"))
        == {"--group", "--all"}
    )
    assert offline("version") == offline("--version") == offline("-V")
    assert "show N events" in offline("events", "-h")


def run(name, *words, **more):
    return subprocess.run(
        [program(name), *words], input="", capture_output=True, text=True, timeout=60, **more
    )


@pytest.mark.parametrize("name", ["trilith", "trilithd", "trilith-bench"])
def test_h_prints_the_help(name):
    done = run(name, "-h", check=True)
    assert done.stdout.startswith("Usage: ") and done.stdout == run(name, "--help").stdout
    assert not re.search(r"(?m)^ +$", done.stdout)


def examples_of(text):
    return [shlex.split(line) for line in re.findall(r"(?m)^  trilithd? (.*(?:\n    .*)*)", text)]


def assert_is_parsed(words, directory):
    """The invalid endpoint and TMPDIR stop a command after it has been parsed. recover takes no
    endpoint, so a missing file stops it."""
    obstacle = ["--config", "/nowhere"] if words[0] == "recover" else ["-e", "ftp://a:1"]
    at = words.index("--") if "--" in words else len(words)
    words = [re.sub("^http:", "ftp:", word) for word in words[:at]] + obstacle + words[at:]
    done = run("trilith", *words, cwd=directory, env={**os.environ, "TMPDIR": "/nowhere"})
    assert done.returncode >= 0 and "--help'" not in done.stderr, done


@pytest.mark.tier(2)
def test_each_verb_and_action_has_a_valid_example(tmp_path):
    rows = re.findall(r"(?m)^  ([a-z][a-z-]*(?: [a-z][\w-]*)?)", offline("help", "all"))
    verbs = {row.split()[0] for row in rows}
    examples = examples_of(offline("-h") + "".join(offline(verb, "-h") for verb in verbs))
    assert len(rows) > 60
    assert set(rows) <= {" ".join(words[:count]) for words in examples for count in (1, 2)}
    for words in examples:
        assert_is_parsed(words, tmp_path)


def test_examples_for_keys_succeed(node):
    for verb in "put get append incr touch scan ls txn history delete del".split():
        for words in examples_of(offline(verb, "-h")):
            online(node, *words)


def test_help_of_the_server_begins_with_examples_and_essential_options(tmp_path):
    text = run("trilithd", "-h").stdout
    first = options_of(text[: text.index("Network:")])
    assert {"--address", "--view", "--data-dir", "--secret-file"} <= first and len(first) < 10
    offline("init", tmp_path)
    assert examples_of(text)
    for words in examples_of(text):
        run("trilithd", *words, "--allow-any-fs", "--check-config", cwd=tmp_path, check=True)


@pytest.mark.parametrize(
    "line, hint",
    [
        ("trilith get a --prefix", "scan PREFIX"),
        ("trilith get --prefix a", "scan PREFIX"),
        ("trilith get a z", "scan --start"),
        ("trilith get a --rev 5", "--at"),
        ("trilith del a --prefix", "--prefix PREFIX"),
        ("trilith snapshot save f", "backup FILE"),
        ("trilith --cert=f get a", "--client-cert"),
        ("trilith status -w json", "-o json"),
        ("trilith lease grant 60", "--ttl"),
        ("trilith lease keep-alive 1", "lease keep"),
        ("trilithd --name a --initial-cluster=a=http://a:2380", "--view"),
        ("trilith put n -25", "put -- KEY"),
        ("trilith exec env/ printenv", "-- before the command"),
        ("trilith txn -i", "JSON"),
        ("trilith restore f --data-dir d", "new cluster"),
        ("trilith incr --by -1", None),
        ("trilith del --prefix a --ttl 1", None),
        ("trilith put -- a b --user", None),
        ("trilithd --initial", None),
    ],
)
def test_habit_from_etcd_gets_a_hint(line, hint):
    done = run(*line.split())
    assert done.returncode == 2 and done.stdout == "" and "--help" in done.stderr, done
    hints = "".join(re.findall("hint: .*", done.stderr))
    assert hint in hints if hint else not hints, done


@pytest.mark.parametrize("line", ["get k --rev=4", "--cert a --key b status", "status --key b"])
def test_option_of_etcdctl_is_not_an_abbreviation(line):
    option = re.search(r"--\w+", line)[0]
    assert f"unrecognized option '{option}'\ntrilith: hint" in offline(*line.split(), code=2)


def test_option_is_not_taken_as_the_bound_of_a_range(node):
    online(node, "put", "--", "--x", "v")
    for option in "--prefix", "--start", "--end":
        assert f"{option}=VALUE" in offline("del", option, "--x", code=2)
    assert "--x" in online(node, "scan", "--prefix=--x")


def test_hints_name_only_valid_commands_and_options(tmp_path):
    with open(f"{ROOT}/src/base/hints.c") as file:
        rows = re.findall(r'\{"([^"]*)",\s+"[^"]*",\s+"([^}]*)"\}', file.read())
    assert len(rows) > 30
    server, client = (
        re.findall(r"--[\w-]+", run(name, "--usage").stdout) for name in ("trilithd", "trilith")
    )
    for scope, text in rows:
        assert set(re.findall(r"--[\w-]+", text)) <= set(server if scope == "trilithd" else client)
        for command in re.findall("`(.*?)`", text):
            assert_is_parsed(command.split(), tmp_path)


@pytest.mark.parametrize("verb", ["get", "watch"])
def test_command_says_at_once_that_it_waits_for_a_node(verb):
    command = [program("trilith"), "-e", "127.0.0.1:1", "--timeout", "60s", verb, "a"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        text = process.stderr.readline() + process.stderr.readline()
        process.kill()
    assert process.returncode < 0 and "waiting for a node (127.0.0.1:1" in text and " -e " in text


def test_waiting_is_reported_once_and_only_if_no_node_responds(node):
    assert offline("get", "a", "--timeout", "500ms", code=5).count("waiting") <= 1
    done = run("trilith", "-e", f"127.0.0.1:1,{node.address}", *LONG_TIMEOUT, "put", "waited", "v")
    assert done.returncode == 0 and "waiting" not in done.stderr, done


@pytest.mark.parametrize(
    "line, meant",
    [
        ("stauts", "status"),
        ("help delte", "delete"),
        ("set k v", "put"),
        ("members remvoe a:1", "members remove"),
        ("fault faillink 1", "fault failLink"),
    ],
)
def test_misspelled_verb_gets_a_suggestion(line, meant):
    assert f'did you mean "{meant}"?' in offline(*line.split(), code=2)


def test_unknown_or_incomplete_verb_is_refused():
    assert "did you mean" not in offline("fly", code=2)
    assert "token add|list|set|rotate|remove" in offline("token", code=2)
    assert "usage: members add ADDRESS" in offline("members", "add", code=2)


@pytest.mark.parametrize(
    "endpoint, reason",
    [
        ("ftp://a:1", "scheme"),
        ("http://a:1/v1/kv", "path"),
        ("https://root:hidden@a:1", "password"),
    ],
)
def test_invalid_endpoint_is_refused(endpoint, reason):
    message = offline("-e", endpoint, "get", "k", code=2)
    assert reason in message and "hidden" not in message


def test_ca_without_tls_is_refused():
    message = offline("-e", "http://a:1", "--ca", "ca.pem", "get", "k", code=2)
    assert "--ca would check nothing" in message


def test_endpoints_can_be_urls(node):
    online(node, "-e", f"http://{node.address}/", "put", "url", "1")
    assert online(node, "-e", f"http://127.0.0.1:1,HTTP://{node.address}", "get", "url") == "1"
    # An explicit CA file is given, because a container may have no system CAs.
    ca_file = Keys(os.path.join(node.cluster.dir, "keys")).ca_file
    assert "the node does not use TLS" in offline(
        "-e", f"https://{node.address}", "--ca", ca_file, "get", "url", code=5
    )


@pytest.mark.parametrize(
    "word", "-V --version --help --he -h --usage --HANG=0 --program-name=a -5".split()
)
def test_argument_like_an_option_needs_two_dashes(node, word):
    offline("put", "dash", word, code=2)
    offline("append", "dash", word, code=2)
    offline("put", word, "v", code=2)
    offline("put", "dash", "v", word, code=2)

    online(node, "put", "--", word, word)
    online(node, "append", "--", word, "--")
    assert online(node, "get", "--", word) == f"{word}--"


def test_two_dashes_end_the_options_at_any_place(node):
    assert "write -- before" in offline("put", "dash", "-V", code=2)
    offline("delete", "-V", code=2)
    online(node, "put", "dash", "--", "-V")
    assert online(node, "get", "dash") == "-V"
    for words in (["lock", "l", "--"], ["lock", "--", "-l", "--"]):
        assert online(node, *words, "printf", "%s ", "--help", "--", "-V") == "--help -- -V "


@pytest.mark.parametrize(
    "text, seconds", [("90", 90), ("90s", 90), ("2m", 120), ("1h", 3600), ("90000ms", 90)]
)
def test_duration_has_a_unit(node, text, seconds):
    lease = online(node, "-o", "json", "lease", "grant", "--ttl", text, "--timeout", text)
    assert json.loads(lease)["ttl"] == seconds
    assert node.request("POST", f"/v1/leases?ttl={text}").json()["ttl"] == seconds


def test_keys_faults_and_bench_take_durations(node):
    assert node.put("expiring?ttl=1h", "v").status == 201
    assert int(node.get("expiring").headers["Trilith-TTL"]) > 3000
    done = run_trilith([node], *LONG_TIMEOUT, "shell", input="put expiring v --ttl 2h\n", text=True)
    assert done.stdout == "success\n"
    assert int(node.get("expiring").headers["Trilith-TTL"]) > 7000

    online(node, "fault", "pause", "5ms")
    # The duration "2m" is valid syntax, but an injected pause may last at most a minute.
    online(node, "fault", "pause", "2m", code=1)
    offline("bench", "--seconds", "1m", code=5)


@pytest.mark.parametrize("text", ["0s", "1500ms", "1.5s", "1w", "s", "-1", "1000000001"])
def test_invalid_ttl_is_refused(text):
    assert "--ttl takes whole seconds" in offline("put", "k", "v", f"--ttl={text}", code=2)


@pytest.mark.parametrize("text", ["0", "5 s", "278h"])
def test_invalid_timeout_is_refused(text):
    assert "--timeout takes a time" in offline("get", "k", "--timeout", text, code=2)


def test_lock_waits_for_a_timeout_in_milliseconds(node):
    def finds_the_holder():
        begin = time.monotonic()
        done = run_trilith([node], "lock", "held", "--timeout", "1500ms", "--", "true")
        if done.returncode in (5, 6):  # A slow node has not responded within the timeout.
            return False
        assert done.returncode == 4, done
        assert 1.4 < time.monotonic() - begin < 60
        return True

    online(node, "put", "held", "v")
    wait_for(finds_the_holder, 30, "a response within the timeout")


def test_get_formats_a_value_only_for_a_table(node):
    command_line.check_get(node)


def test_json_is_printed_only_on_request(node):
    command_line.check_formats(node)


def test_scan_takes_its_prefix_as_argument_or_option(node):
    command_line.check_scan_prefix(node)


def test_delete_all_asks_on_a_terminal(node):
    command_line.check_delete_all(node)


@pytest.mark.parametrize("size", [10, 100_000])
def test_output_to_a_full_disk_fails(node, size):
    """A large value bypasses the buffer of standard output."""
    assert node.put(f"output-{size}", b"x" * size).status == 201
    command = [program("trilith"), "-e", node.address, *LONG_TIMEOUT, "get", f"output-{size}"]
    with open("/dev/full", "wb") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True)
    assert done.returncode == 1
    assert "standard output" in done.stderr
