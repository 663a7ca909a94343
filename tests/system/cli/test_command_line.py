"""Tests the argument parsing and output formats of `trilith`: help, suggestions, --, URLs and
-o."""

import json
import os
import re
import subprocess
import time

import pytest

from lib import command_line
from lib.cluster import Cluster, Keys, program, run_trilith, wait_for
from lib.command_line import LONG_TIMEOUT, offline, online

pytestmark = pytest.mark.tier(1)


@pytest.fixture(scope="module")
def node():
    with Cluster(1, ["--enable-fault-injection"]) as cluster:
        yield cluster.nodes[0]


def options_of(text):
    return set(re.findall(r"^ {2,6}(?:-., )?(--[a-z0-9-]+)", text, re.MULTILINE))


def test_help_lists_the_verbs_and_their_own_options():
    text = offline("--help")
    assert text == offline("help") == offline("-?")
    assert text.index("  get KEY ") < text.index("  version ") < text.index("--endpoints"), text
    assert "--ttl" not in options_of(text) and "--ttl" in offline("--usage")
    for verb in set(re.findall(r"^  ([a-z]+)", text, re.MULTILINE)):
        own = offline(verb, "--help")
        assert own == offline("help", verb) and f"\n  {verb} " in own
        assert max(map(len, (text + own).splitlines())) < 80, own
    assert options_of(offline("get", "--help")) == {"--consistency", "--at"}
    assert offline("--help", "put", "k") == offline("put", "--help")
    assert options_of(offline("log", "--help")) == {"--group", "--from", "--limit", "--cluster"}
    assert (
        options_of(offline("log", "verify", "--help"))
        == options_of(offline("help", "log", "verify"))
        == {"--group", "--cluster"}
    )
    assert offline("version") == offline("--version") == offline("-V")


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
    assert "token add|list|rotate|remove" in offline("token", code=2)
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
    assert "the node has no TLS" in offline(
        "-e", f"https://{node.address}", "--ca", ca_file, "get", "url", code=5
    )


@pytest.mark.parametrize(
    "word", "-V --version --help --he -? --usage --HANG=0 --program-name=a -5".split()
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
