"""Checks that the programs read text files as people and Windows write them, and that they name
the cause when they refuse a file."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from lib.cluster import Cluster, program, run_trilith

pytestmark = pytest.mark.tier(1)

ROWS = {"HOST": "db1", "PORT": "5432"}
LINES = '{"key":"HOST","value":"db1"}\n{"key":"PORT","value":"5432"}\n'
FORMATS = {
    "export": LINES + '{"keys":2}\n',
    "lines": LINES.replace('"5432"', "5432"),
    "array": '[\n{"key": "HOST", "value": "db1"},\n{"key": "PORT", "value": 5432}\n]\n',
    "object": '{\n  "HOST": "db1",\n  "PORT": 5432\n}\n',
    "env": '# the database\nHOST="db1"\nexport PORT=5432\n',
}
TXN = (
    '{"then": [\n  {"op": "put", "key": "HOST", "value": "db1"},\n'
    '  {"op": "put", "key": "PORT", "value": "5432"}\n]}\n'
)


def from_windows(text):
    """Returns the text with a byte-order mark, blank lines and CRLF."""
    return ("\n" + text).replace("\n", "\r\n\r\n").encode("utf-8-sig")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def node(cluster):
    """A node without keys."""
    trilith(cluster.nodes[0], "delete", "--all", "--yes")
    return cluster.nodes[0]


def trilith(node, *words, data=b"", code=0):
    """Returns the standard output of a command, followed by its standard error."""
    done = run_trilith([node], *words, input=data)
    assert done.returncode == code, (words, done)
    return (done.stdout + done.stderr).decode()


def rows(node, prefix=""):
    return {row["key"].removeprefix(prefix): row["value"] for row in node.rows(prefix)}


def convert(command, data):
    """Runs a command from a message on the data, with the Python of the tests."""
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    words = ["sh", "-c", command.removesuffix("< FILE")]
    env = {**os.environ, "PATH": path}
    return subprocess.run(words, input=data, env=env, capture_output=True, check=False).stdout


@pytest.mark.parametrize("name", FORMATS)
def test_each_format_is_imported(node, name):
    trilith(node, "import", "--add-prefix", "a/", "-", data=FORMATS[name].encode())
    trilith(node, "import", "--add-prefix", "b/", "-", data=from_windows(FORMATS[name]))
    trilith(
        node, "import", "--add-prefix", "c/", "--format", name, "-", data=FORMATS[name].encode()
    )
    assert rows(node) == {f"{p}/{key}": value for p in "abc" for key, value in ROWS.items()}


def test_lines_that_may_be_a_cut_off_export_need_an_option(node):
    assert "--format lines" in trilith(node, "import", "-", data=LINES.encode(), code=1)
    assert "export, lines," in trilith(node, "import", "--format", "csv", "-", code=2)
    assert not rows(node)
    trilith(node, "import", "--format", "lines", "-", data=LINES.encode())
    assert rows(node) == ROWS


def test_the_output_of_scan_is_imported(node):
    assert node.put("old/%FF", b"\xff\0").status == 201
    assert node.put("old/timed?ttl=1000", "t").status == 201
    lease = trilith(node, "lease", "grant", "--ttl", "1000s").strip()
    assert node.put(f"old/lock?lease={lease}", "l").status == 201
    scan = trilith(node, "-o", "json", "scan").encode()
    words = ("import", "--add-prefix", "new/", "-")

    assert "--leased skip" in trilith(node, *words, data=scan, code=1)
    trilith(node, *words, "--leased", "keep", data=scan)
    assert node.get("new/old/%FF").body == b"\xff\0"
    lock, timed = node.rows("new/old/l"), node.rows("new/old/t")
    assert not {"ttl", "lease"} & next(lock).keys() and "ttl" in next(timed)


def test_a_dry_run_counts_and_writes_nothing(node):
    """The large value is too large for a transaction, and the TTL makes an equal key differ."""
    old = {"equal": "1", "other": "1", "timed?ttl=1000": "1"}
    assert all(node.put(key, value).status == 201 for key, value in old.items())
    new = {"equal": 1, "other": 2, "timed": 1, "new": 1, "large": "v" * 1_000_001}
    data, before = json.dumps(new).encode(), rows(node)

    dry = trilith(node, "import", "--dry-run", "-", data=data)
    assert dry == "Would import 5 keys: 2 created, 2 replaced, 1 unchanged.\n"
    assert "line 1" in trilith(node, "import", "--dry-run", "-", data=b"A=$B", code=1)
    assert rows(node) == before and "ttl" in next(node.rows("timed"))
    assert trilith(node, "import", "-", data=data) == dry.replace("Would import", "Imported")


@pytest.mark.needs("py:yaml")
@pytest.mark.parametrize(
    ("name", "data", "expected"),
    [
        ("CSV", from_windows('key,value\na,007\nb,"1,2"\n'), {"a": "007", "b": "1,2"}),
        ("CSV", b"key;value\na;1,5\n", {"a": "1,5"}),
        ("CSV", b"key\tvalue\na\t1\n", {"a": "1"}),
        ("YAML", b"# note\na: 1.10\nb: no\n", {"a": "1.10", "b": "no"}),
        ("UTF-16", FORMATS["export"].encode("utf-16"), ROWS),
        ("UTF-16BE", FORMATS["env"].encode("utf-16-be"), ROWS),
        ("UTF-32", FORMATS["object"].encode("utf-32"), ROWS),
        ("Latin-1", '{"a":"é"}'.encode("latin-1"), {"a": "é"}),
        ("Latin-1", "a=é".encode("latin-1"), {"a": "é"}),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_refusal_has_a_command_that_converts_the_file(node, name, data, expected):
    message = trilith(node, "import", "-", data=data, code=1)
    assert name in message and not rows(node)
    command = re.search(r"(python3|iconv) .*", message)[0]
    trilith(node, "import", "-", data=convert(command, data))
    assert rows(node) == expected


@pytest.mark.parametrize("data", [b"HOST,db1\nPORT,5432\n", b"key,value\na,1,5\n"])
def test_a_table_of_another_shape_is_not_converted_into_wrong_keys(node, data):
    command = re.search(r"python3 .*", trilith(node, "import", "-", data=data, code=1))[0]
    trilith(node, "import", "-", data=convert(command, data), code=1)
    assert not rows(node)


def test_a_transaction_is_read(node):
    refusals = {
        TXN.encode("utf-16"): "iconv -f UTF-16",
        TXN.replace('"5432"', "5432").encode(): "then[1]: value must be a string",
        TXN.replace("}\n]", "},\n]").encode(): "line 3, column 48: nothing follows this comma",
        TXN.replace("db1", "é").encode("latin-1"): "not UTF-8 at line 2, column 42",
    }
    for data, message in refusals.items():
        assert message in trilith(node, "txn", data=data, code=1)
    trilith(node, "txn", data=from_windows(TXN))
    assert rows(node) == ROWS


def test_a_script_of_the_shell_is_read(node):
    script = "put 'HOST' 'db1'\n"
    assert "iconv -f UTF-16" in trilith(node, "shell", data=script.encode("utf-16"), code=2)
    trilith(node, "shell", data=script.encode("utf-8-sig") + b"\r\nput PORT 5432\rput A b\r\n")
    assert trilith(node, "scan") == "A\tb\nHOST\tdb1\nPORT\t5432\n"


def test_secrets_tokens_and_certificates_are_read(new_cluster, tmp_path):
    cluster = new_cluster(1, secured=True)
    keys, path = cluster.keys, tmp_path / "file"
    files = {"--secret-file": keys.secret_file, "--token-file": keys.token_file}
    for option, original in {**files, "--ca": keys.ca_file}.items():
        text = Path(original).read_text()
        others = {"--token-file": keys.token_file, "--ca": keys.ca_file}
        given = {**({} if option == "--secret-file" else others), option: path}
        words = [program("trilith"), "-e", f"https://{cluster.nodes[0].address}", "scan"]
        words += [f"{name}={value}" for name, value in given.items()]

        path.touch(0o600)
        for line_end in "\r\n", "\r":
            path.write_bytes(("\n" + text + "\n").replace("\n", line_end).encode("utf-8-sig"))
            subprocess.run(words, check=True, timeout=120)
        path.write_text(text, "utf-16")
        done = subprocess.run(words, capture_output=True, check=False, timeout=120)
        assert done.returncode != 0 and b"iconv -f UTF-16" in done.stderr, done
