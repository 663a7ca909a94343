"""Tests the argument parsing and output formats of `trilith`: help, suggestions, --, URLs and -o."""

import json
import os
import re
import time

from lib.cluster import Cluster, Keys, run_trilith
from lib.command_line import (
    offline,
    online,
    test_delete_all,
    test_formats,
    test_get,
    test_scan_prefix,
)


def options_of(text):
    return set(re.findall(r"^ {2,6}(?:-., )?(--[a-z0-9-]+)", text, re.MULTILINE))


def test_help():
    text = offline("--help")
    assert text == offline("help") == offline("-?")
    assert text.index("  get KEY ") < text.index("  version ") < text.index("--endpoints"), text
    assert "--ttl" not in options_of(text) and "--ttl" in offline("--usage")
    for verb in set(re.findall(r"^  ([a-z]+)", text, re.MULTILINE)):
        own = offline(verb, "--help")
        assert own == offline("help", verb) and f"\n  {verb} " in own, own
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


def test_suggestions():
    for words, meant in (
        (["stauts"], "status"),
        (["help", "delte"], "delete"),
        (["set", "k", "v"], "put"),
        (["members", "remvoe", "a:1"], "members remove"),
        (["fault", "faillink", "1"], "fault failLink"),
    ):
        assert f'did you mean "{meant}"?' in offline(*words, code=2)
    assert "did you mean" not in offline("fly", code=2)
    assert "token add|list|rotate|remove" in offline("token", code=2)
    assert "usage: members add ADDRESS" in offline("members", "add", code=2)


def test_mistakes_in_endpoints():
    for endpoints, reason in (
        ("ftp://a:1", "scheme"),
        ("http://a:1/v1/kv", "path"),
        ("https://root:hidden@a:1", "password"),
    ):
        message = offline("-e", endpoints, "get", "k", code=2)
        assert reason in message and "hidden" not in message, message
    assert "--ca would check nothing" in offline(
        "-e", "http://a:1", "--ca", "ca.pem", "get", "k", code=2
    )


def test_urls(node):
    online(node, "-e", f"http://{node.address}/", "put", "url", "1")
    assert online(node, "-e", f"http://127.0.0.1:1,HTTP://{node.address}", "get", "url") == "1"
    # An explicit CA file is given, because a container may have no system CAs.
    ca_file = Keys(os.path.join(node.cluster.dir, "keys")).ca_file
    assert "the node has no TLS" in offline(
        "-e", f"https://{node.address}", "--ca", ca_file, "get", "url", code=5
    )


def test_values_like_options(node):
    for word in (
        "-V",
        "--version",
        "--help",
        "--he",
        "-?",
        "--usage",
        "--HANG=0",
        "--program-name=a",
        "-5",
    ):
        for words in (
            ["put", "dash", word],
            ["append", "dash", word],
            ["put", word, "v"],
            ["put", "dash", "v", word],
        ):
            offline(*words, code=2)
        online(node, "put", "--", word, word)
        online(node, "append", "--", word, "--")
        assert online(node, "get", "--", word) == f"{word}--"
    assert "write -- before" in offline("put", "dash", "-V", code=2)
    offline("delete", "-V", code=2)
    online(node, "put", "dash", "--", "-V")
    assert online(node, "get", "dash") == "-V"
    for words in (["lock", "l", "--"], ["lock", "--", "-l", "--"]):
        assert online(node, *words, "printf", "%s ", "--help", "--", "-V") == "--help -- -V "


def test_durations(node):
    for text, seconds in (("90", 90), ("90s", 90), ("2m", 120), ("1h", 3600), ("90000ms", 90)):
        assert (
            json.loads(
                online(node, "-o", "json", "lease", "grant", "--ttl", text, "--timeout", text)
            )["ttl"]
            == seconds
        )
        assert node.request("POST", f"/v1/leases?ttl={text}").json()["ttl"] == seconds
    assert (
        node.put("expiring?ttl=1h", "v").status == 201
        and int(node.get("expiring").headers["Trilith-TTL"]) > 3000
    )
    assert (
        run_trilith([node], "shell", input="put expiring v --ttl 2h\n", text=True).stdout
        == "success\n"
    )
    assert int(node.get("expiring").headers["Trilith-TTL"]) > 7000
    online(node, "fault", "pause", "5ms")
    # The duration "2m" is valid syntax, but an injected pause may last at most a minute.
    online(node, "fault", "pause", "2m", code=1)
    for text in ("0s", "1500ms", "1.5s", "1w", "s", "-1", "1000000001"):
        assert "--ttl takes whole seconds" in offline("put", "k", "v", f"--ttl={text}", code=2)
    for text in ("0", "5 s", "278h"):
        assert "--timeout takes a time" in offline("get", "k", "--timeout", text, code=2)
    offline("bench", "--seconds", "1m", code=5)
    online(node, "put", "held", "v")
    begin = time.monotonic()
    online(node, "lock", "held", "--timeout", "1500ms", "--", "true", code=4)
    assert 1.4 < time.monotonic() - begin < 60


def main():
    test_help()
    test_suggestions()
    test_mistakes_in_endpoints()
    with Cluster(1, ["--enable-fault-injection"]) as cluster:
        for test in (
            test_urls,
            test_values_like_options,
            test_get,
            test_formats,
            test_durations,
            test_scan_prefix,
            test_delete_all,
        ):
            test(cluster.nodes[0])


if __name__ == "__main__":
    main()
