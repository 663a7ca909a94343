"""Tests the output that scripts read line by line, and the ends of lines of JSON."""

import json
import re
import subprocess
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, program, run_trilith


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster.nodes[0]


def output(node, *words):
    done = run_trilith([node], *words)
    assert done.returncode == 0, done
    return done.stdout


def test_scan_prints_any_value_on_one_line(node):
    value = bytes(range(256)) + b"\\n\\c\x007\n"
    assert node.put("value", value).status == 201
    (line,) = output(node, "scan", "value").splitlines()
    key, escaped = line.split(b"\t")
    assert key == b"value"
    assert subprocess.check_output(["sh", "-c", 'printf %b "$0"', escaped]) == value
    assert output(node, "get", "value") == value


@pytest.mark.parametrize("separator", "\t\n\r\0")
def test_list_ends_before_a_key_with_a_separator(node, separator):
    prefix = f"old{ord(separator)}/"
    keys = [prefix + "a\\n", f"{prefix}b{separator}users/1", prefix + "c"]
    lease = output(node, "lease", "grant", "--ttl", "600").strip().decode()
    for key in keys:
        assert node.request("PUT", f"/v1/kv/{quote(key)}?lease={lease}", "v").status == 201

    for words, end in (
        (["scan", prefix], "\tv\n"),
        (["scan", prefix, "--keys-only"], "\n"),
        (["ls", prefix, "--keys-only", "--delimiter", "/"], "\n"),
        (["lease", "show", lease], "\n"),
    ):
        done = run_trilith([node], *words)
        assert (done.returncode, done.stdout.decode()) == (1, keys[0] + end), done
        assert b"-o json" in done.stderr and done.stderr.count(b"\n") == 1, done

    lines = output(node, "-o", "json", "scan", prefix).splitlines()
    assert [json.loads(line)["key"] for line in lines] == keys
    shell = run_trilith([node], "shell", input=f"scan {prefix}\n".encode())
    assert shell.stdout.decode().splitlines() == list(map(repr, keys))


def test_no_message_has_the_control_characters_of_a_user(node, tmp_path):
    text = b"\x1b]0;title\x07\r\x1b[K\xc2\x9b2J\x9b\x7f\xc3\xa9" + "\u202e\u2066".encode()
    commands = [["get", text], ["put", text, "v", "--keep-expiry"], ["incr", "k", "--by", text]]
    commands += [[text], [b"--" + text], ["import", text], ["restore", text], ["inspect", text]]
    commands += [["members", "add", text], ["lock", "k", "--", text], ["export", text + b"/file"]]
    runs = [run_trilith([node], *words, cwd=tmp_path) for words in commands]
    init = [program("trilith"), "init", text]
    runs.append(subprocess.run(init, cwd=tmp_path, capture_output=True, check=True))
    for line in (b"%s", b"get '%s", b"incr k %s", b"get k --%s", b"help %s"):
        runs.append(run_trilith([node], "shell", input=line % text.replace(b"\r", b"") + b"\n"))
    for done in runs:
        shown = (done.stdout + done.stderr).decode()
        assert shown and shown.replace("\n", "").isprintable(), done

    done = run_trilith([node], "get", "a\ntrilith: \xe9\x1b")
    assert done.stderr.decode().startswith("trilith: a?trilith: \xe9?: "), done
    for words in (["txn"], ["restore"], ["inspect"], ["sync", "p/"], ["--ca", "status"]):
        done = run_trilith([node], words[0], "a\nb", *words[1:], cwd=tmp_path)
        assert b"a?b" in done.stderr, done


def test_no_message_of_the_server_has_the_control_characters_of_an_argument(tmp_path):
    text = "a\nb\x1b[2J\x9b\u202e"
    check = ["--address", "127.0.0.1:8081", "--check-config"]
    for words in (
        [text],
        ["--" + text],
        ["--address", text],
        ["--config", text],
        [*check, "--secret-file", text],
        [*check, "--data-dir", "/dev/null/" + text],
    ):
        done = subprocess.run([program("trilithd"), *words], cwd=tmp_path, capture_output=True)
        assert done.returncode != 0 and b"a?b?[2J?????" in done.stderr, done


def test_direction_controls_are_masked_for_people_and_kept_for_programs(node, tmp_path):
    key, value = "order/\u2067key", "pay \u202e01\u061c \u0645\u06cc\u200c\u0631"
    output(node, "put", key, value)
    (tmp_path / "\u2067key").write_text(value + "\u200f")
    for words in (
        ["get", key],
        ["scan", "order/"],
        ["sync", str(tmp_path), "order/", "--dry-run", "--diff"],
    ):
        shown = run_trilith([node], "-o", "table", *words).stdout.decode()
        shown = re.sub(r"\\[0-7]{3}", ".", shown)  # A diff has escapes in place of dots.
        assert "pay ...01.. \u0645\u06cc\u200c\u0631" in shown, shown
        assert not {"\u2067", "\u200f"} & set(shown), shown

    assert run_trilith([node], "-o", "raw", "get", key).stdout == value.encode()
    item = json.loads(output(node, "-o", "json", "scan", "order/"))
    assert (item["key"], item["value"]) == (key, value)


def test_messages_name_the_limits_of_nesting(node):
    deep = b"[" * 2049 + b"]" * 2049
    done = run_trilith([node], "import", "-", input=b'{"key":"k","value":%s}\n' % deep)
    assert b"2,048 levels" in done.stderr, done
    assert b"100 levels" in run_trilith([node], "shell", input=b"put k %s\n" % deep).stderr


def test_json_of_v1_ends_with_one_newline(node):
    for method, path, body in (
        ("PUT", "/v1/kv/json", "{}"),
        ("GET", "/v1/kv/absent", None),
        ("GET", "/v1/kv?prefix=json", None),
        ("POST", "/v1/txn", '{"then":[{"op":"get","key":"json"}]}'),
        ("GET", "/v1/status", None),
        ("GET", "/v1/log/verify", None),
        ("GET", "/v1/nowhere", None),
    ):
        response = node.request(method, path, body, {"Content-Type": "application/json"})
        assert response.body.endswith(b"}\n"), (path, response)
    for path in ("/v1/kv/json", "/kvs?key=absent", "/key-value-store/absent", "/version"):
        assert node.request("GET", path).body.endswith(b"}"), path
    for words in (["put", "json", "1"], ["txn", '{"then":[]}'], ["log", "verify"]):
        assert output(node, "-o", "json", *words).endswith(b"}\n"), words


def test_small_backup_has_a_size(node, tmp_path):
    done = run_trilith([node], "backup", str(tmp_path / "small"))
    size = (tmp_path / "small").stat().st_size
    assert (f"({size} bytes)" if size < 1024 else f"({size / 1024:.1f} KiB)") in str(done.stderr)
