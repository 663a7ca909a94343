"""Tests `trilith shell` on a real cluster: literals, node failures, use together with /v1, and a
terminal.

Python is the reference: the shell must parse and print literals like ast.literal_eval() and repr().
"""

import ast
import json
import os
import random
import re
import struct
import subprocess
import threading
import urllib.parse

import pytest

from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.command_line import LONG_TIMEOUT
from lib.terminal import Terminal

pytestmark = pytest.mark.tier(1)


class Settings:
    seed = 20240607  # the seed of the random literals
    literals = 300  # the number of random keys, and of random values
    requests = 500  # the least number of puts, and of appends, while leaders are killed
    kills = 3  # the least number of killed leaders


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        yield cluster


def shell(cluster, lines, node=None, expect=0, **options):
    """Pipes the lines into `trilith shell`, and returns its output lines and its error messages."""
    ended = run_trilith(
        [node or cluster.nodes[0]],
        *LONG_TIMEOUT,
        "shell",
        input="".join(f"{line}\n" for line in lines).encode(),
        timeout=300,
        **options,
    )
    messages = ended.stderr.decode()
    assert ended.returncode == expect, messages
    return ended.stdout.decode().splitlines(), messages


# ---- Python literals as keys and values ----


class Literals:
    """Generates random Python literals in the various spellings that a user might type."""

    FLOATS = ["1e22", "0.1", "5e-324", "-0.0", "1e16", "123456789012345680.0"]
    FLOATS += ["1.7976931348623157e308", "2.2250738585072014e-308", "7.120236347223045e-307"]
    FLOATS += [".5", "5.", "1_0.2_5e-0_3", "0.0001", "1e-5"]
    INTEGERS = ["0", "-0", "00", "1_000", "0xdead_BEEF", "0o777", "-0b1011"]
    INTEGERS += ["0x" + "f" * 300, "9" * 1000]
    CHARACTERS = list("aZ0 '\"éßΩ中\u200b\U0001f600\u0301\xa0")
    CHARACTERS += r"\\ \n \t \r \' \" \x00 \x41 \x7f \x9f \101 \0 \u00e9 \u2028 \ud800".split()
    CHARACTERS += r"\udc00 \U0001F600 \U000e0001 \a \b \f \v".split()

    def __init__(self, seed):
        self.random = random.Random(seed)

    def quoted(self, characters, prefix=""):
        quote = self.random.choice(["'", '"', "'''", '"""'])
        text = "".join("\\" + c if c == quote[0] else c for c in characters)
        return f"{prefix}{quote}{text}{quote}"

    def string(self):
        if self.random.random() < 0.1:
            return self.quoted(self.random.choices(["a", "\\n", "\\\\", " "], k=4), "r")
        count = self.random.choice([0, 1, 3, 12])
        return self.quoted(self.random.choices(self.CHARACTERS, k=count))

    def bytes(self):
        plain = [c for c in self.CHARACTERS if c.isascii() and c[:2] not in ("\\u", "\\U")]
        return self.quoted(self.random.choices(plain + ["\\xff"], k=self.random.randrange(8)), "b")

    def number(self):
        kind = self.random.randrange(5)
        if kind == 0:
            return self.random.choice(self.INTEGERS)
        if kind == 1:
            return self.random.choice(self.FLOATS)
        if kind == 2:
            return str(self.random.randrange(-(2**80), 2**80))
        if kind == 3:
            return str(self.random.randrange(-9, 100))
        (value,) = struct.unpack("d", struct.pack("Q", self.random.getrandbits(64)))
        return "0.25" if value != value or value in (float("inf"), -float("inf")) else repr(value)

    def scalar(self):
        return self.random.choice(
            [
                self.string,
                self.string,
                self.bytes,
                self.number,
                self.number,
                lambda: self.random.choice(["True", "False", "None"]),
            ]
        )()

    def hashable(self):
        if self.random.random() < 0.8:
            return self.scalar()
        return f"({self.scalar()}, {self.scalar()})"

    def any(self, depth=3):
        kind = self.random.randrange(8) if depth > 0 else 0
        count = self.random.randrange(4)
        space = self.random.choice(["", " "])
        if kind < 4:
            return self.scalar()
        if kind == 4:
            return f"[{space}" + f",{space}".join(self.any(depth - 1) for _ in range(count)) + "]"
        if kind == 5:
            return "(" + "".join(self.any(depth - 1) + f"{space}," for _ in range(count)) + ")"
        if kind == 6:
            return (
                "{"
                + ", ".join(f"{self.hashable()}{space}:{self.any(depth - 1)}" for _ in range(count))
                + "}"
            )
        return "{" + ", ".join(self.hashable() for _ in range(count)) + "}" if count else "set()"


def has_set(value):
    if isinstance(value, dict):
        return any(has_set(v) for v in value.values())
    return isinstance(value, set) or isinstance(value, (list, tuple)) and any(map(has_set, value))


def check_literal(printed, literal):
    """Checks that `trilith shell` has printed a Python literal's value as repr() would, ignoring
    the order within sets."""
    wanted = ast.literal_eval(literal)
    assert ast.literal_eval(printed) == wanted, (literal, printed)
    if not has_set(wanted):
        assert printed == repr(wanted), literal


def identity(literal):
    """Returns a canonical form of a Python literal. In `trilith shell`, two literals must name the
    same key exactly if their canonical forms are equal."""
    value = ast.literal_eval(literal)

    def name(v):
        if isinstance(v, set):
            return "{" + ",".join(sorted(map(name, v))) + "}"
        if isinstance(v, dict):
            return "{" + ",".join(f"{name(k)}:{name(x)}" for k, x in v.items()) + "}"
        if isinstance(v, (list, tuple)):
            return type(v).__name__ + "(" + ",".join(map(name, v)) + ")"
        return repr(v)

    return name(value)


def test_values_are_printed_like_repr(cluster, settings):
    literals = Literals(settings.seed)
    values = (
        [literals.any() for _ in range(settings.literals)] + Literals.FLOATS + Literals.INTEGERS
    )
    responses, _ = shell(
        cluster,
        [
            line
            for i, value in enumerate(values)
            for line in (f"put 'value{i}' {value}", f"get 'value{i}'")
        ],
    )
    assert len(responses) == 2 * len(values)
    for value, put, got in zip(values, responses[::2], responses[1::2]):
        assert put == "success", value
        check_literal(got, value)


def test_different_literals_are_different_keys(cluster, settings):
    """Checks that different Python literals name different keys in `trilith shell`, by writing all
    of them before reading any."""
    literals = Literals(settings.seed + 1)
    keys = {}
    similar = "1 '1' 1.0 True b'1' (1,) [1] {1} 0.0 -0.0 '' 'a' ['a']".split()
    similar += ["{'a': 1, 'b': 2}", "{'b': 2, 'a': 1}"]
    for key in [*similar, *(literals.any() for _ in range(settings.literals))]:
        if len(repr(ast.literal_eval(key)).encode(errors="replace")) < 400:
            keys.setdefault(identity(key), key)
    keys = list(keys.values())
    responses, _ = shell(cluster, [f"put {key} {i}" for i, key in enumerate(keys)])
    assert responses == ["success"] * len(keys)
    responses, _ = shell(cluster, [f"get {key}" for key in keys], node=cluster.nodes[1])
    assert responses == [str(i) for i in range(len(keys))], [
        (key, response)
        for i, (key, response) in enumerate(zip(keys, responses))
        if response != str(i)
    ]
    responses, _ = shell(cluster, ["scan"])
    missing = {identity(key) for key in keys} - {identity(response) for response in responses}
    assert not missing, missing


def test_values_are_shared_with_the_http_apis(cluster):
    """Checks that the HTTP APIs can read the values that `trilith shell` writes, and vice versa."""
    shell(
        cluster,
        [
            "put 'dir/stone é' 'granite\\n'",
            "put 'list' ['cat', 'dog']",
            "put 'number' 41",
            "put 'tuple' (1, 2)",
            "put [1, '\\xe9'] 'of docs/older-apis.md'",
        ],
    )
    node = cluster.nodes[2]
    stone = node.get(urllib.parse.quote("dir/stone é"))
    assert stone.body == b"granite\n" and stone.headers["Content-Type"].startswith(
        "text/plain"
    ), stone
    assert node.request("GET", "/keys/list").json() == ["cat", "dog"]
    assert node.get("%FF%5B1%2C%20%27%C3%A9%27%5D").body == b"of docs/older-apis.md"
    assert node.get("tuple").headers["Content-Type"] == "text/x-python-literal"
    assert node.request("POST", "/v1/kv/number?op=incr").json()["value"] == 42
    node.request(
        "POST",
        "/keys/list",
        '{"type":"APPEND","value":"eel"}',
        {"Content-Type": "application/json"},
    )
    node.put("text", "plain")
    node.put("binary", b"\xff\x00")
    node.put("json", '{"a": [1.50, null, "\\ud83d\\ude00"]}', {"Content-Type": "application/json"})
    responses, _ = shell(
        cluster, ["get 'number'", "get 'list'", "get 'text'", "get 'binary'", "get 'json'"]
    )
    assert responses == [
        "42",
        "['cat', 'dog', 'eel']",
        "'plain'",
        "b'\\xff\\x00'",
        "{'a': [1.5, None, '\U0001f600']}",
    ]


def test_each_line_gets_its_response(cluster):
    responses, messages = shell(
        cluster,
        [
            "put 'k' 1",
            "get 'absent'",
            "get 'k' 'k'",
            "put 'k'",
            "",
            "get [1, oops]",
            "incr 'k' 2",
            "append 'l' 1",
            "append 'l' 'b'",
            "get 'l'",
            "delete 'l'",
            "delete 'l'",
            "nonsense",
        ],
        expect=2,
    )
    assert responses == [
        "success",
        "KEY_DOES_NOT_EXIST",
        "Invalid command.",
        "Invalid command.",
        "3",
        "success",
        "success",
        "[1, 'b']",
        "success",
        "KEY_DOES_NOT_EXIST",
        "Invalid command.",
    ]
    assert "\n  get [1, oops]\n          ^\n" in messages, messages
    shell(cluster, ["get 'absent'", "get 'k'"], expect=3)
    large = "é" * (512 * 1024)
    responses, _ = shell(cluster, [f"put 'large' '{large}'", "get 'large'"])
    assert responses == ["success", f"'{large}'"]
    responses, messages = shell(
        cluster,
        [
            f"put 'large' '{large}+'",
            f"put 'large' '{large * 3}'",
            f"put '{'k' * 4097}' 1",
            "get 'k'",
        ],
        expect=2,
    )
    assert (
        responses == ["3"] and "value_too_large" in messages and messages.count("more than") == 2
    ), messages
    shell(cluster, ["get 'k'", "exit", "get 'absent'"])


def test_bare_words_need_no_quotes(cluster):
    responses, _ = shell(
        cluster,
        [
            "put foo bar",
            "get 'foo'",
            "put bare/ip 10.0.0.1",
            "get bare/ip",
            'put bare/json {"a": [true, false, null]}',
            "get bare/json",
            "put true 1",
            "get True",
            "put bare/dash -V",
            "get bare/dash",
            "put -- bare/dashes --help",
            "get bare/dashes",
            "scan bare/ --limit 2 --reverse",
            "delete --prefix bare/",
        ],
    )
    assert responses == [
        "success",
        "'bar'",
        "success",
        "'10.0.0.1'",
        "success",
        "{'a': [True, False, None]}",
        "success",
        "1",
        "success",
        "'-V'",
        "success",
        "'--help'",
        "'bare/json'",
        "'bare/ip'",
        "Deleted 4 keys.",
    ]


@pytest.mark.parametrize(
    "line",
    [
        "put foo --help",
        "put foo a b",
        "put foo 1 --type a/b",
        "get foo -e a:1",
        "status -e a:1",
        "get foo --output json",
        "failLink",
        "shell",
        "demo",
        "import -",
        "txn",
        "exit now",
        "status -=",
        "scan --reverse=1",
        "inspect 'a\\0'",
    ],
)
def test_invalid_line_changes_nothing(cluster, line):
    responses, _ = shell(cluster, ["put foo bar", line, "get foo"], expect=2)
    assert responses == ["success", "Invalid command.", "'bar'"]


def test_misspelled_verb_gets_a_suggestion(cluster):
    assert 'did you mean "status"?' in shell(cluster, ["staus"], expect=2)[1]


def test_options_are_those_of_the_command_line(cluster):
    """Checks that commands such as put and get accept the same options in `trilith shell` as on the
    command line."""
    for line in ("put c 1 --if-absent", "incr c --by=2", "get c --consistency causal"):
        shell(cluster, [line])
    for verb in ("put c 9", "incr c", "append c x", "delete c"):
        shell(cluster, [f"{verb} --if-match 1"], expect=4)
    for verb in ("put c 9", "incr c", "append c x"):
        shell(cluster, [f"{verb} --if-absent"], expect=4)
    shell(cluster, ["incr absent --if-match 1"], expect=4)
    shell(cluster, ["append absent x --if-match 1", "get absent"], expect=3)
    assert shell(cluster, ["get c", "del c", "ls c --count"])[0] == ["3", "success", "0"]


def run_file(cluster, lines):
    """Runs the lines in `trilith shell`, and returns the CompletedProcess and the output of each
    line. The input is a file, whose read position the commands' child processes must not
    disturb."""
    shell(cluster, ["put foo bar"])
    with open(f"{cluster.dir}/lines", "w+") as file:
        file.writelines(f"{line}\nget foo\n" for line in lines)
        file.seek(0)
        done = run_trilith(cluster.nodes[:1], *LONG_TIMEOUT, "shell", stdin=file, text=True)
    *responses, rest = done.stdout.split("'bar'\n")
    assert (len(responses), rest) == (len(lines), ""), done
    return done, responses


def test_every_verb_runs(cluster):
    base, address = cluster.dir, cluster.nodes[1].address
    with open(f"{base}/txn", "w") as file:
        file.write('{"then": [{"op": "put", "key": "from a file", "value": "1"}]}')
    lines = {
        "members": "ADDRESS",
        "members -o json": '"members"',
        "log show --limit 1": "KEY",
        "log verify": "RESULT",
        f"export '{base}/an export'": "",
        f"import '{base}/an export'": "Imported",
        f"backup {base}/backup": "",
        f"verify {base}/backup": "key",
        f"txn {base}/txn": "All conditions hold",
        'txn -o json {"if": []}': '"succeeded"',
        f"init {base}/keys": "ca.pem",
        "scrub": address,
        "version": "trilith ",
        "help": "members add ADDRESS",
        "help incr": "incr KEY [N]",
        "backup --help": "--dir",
    }
    done, responses = run_file(cluster, lines)
    assert done.returncode == 0, done
    for (line, wanted), response in zip(lines.items(), responses):
        assert wanted in response, (line, response)
    shell(cluster, [f"inspect {base}/absent", "get foo"], expect=3)


@pytest.mark.parametrize(
    "line, wanted",
    [
        ("shards", "SHARD"),
        ("status --group 1", "ROLE"),
        ("events --limit 50", "was elected"),
        ("members remove {address} --dry-run", "would be removed"),
        ("upgrade finish", "formats"),
        ("leader transfer --dry-run", "Group 1"),
        ("bench --seconds 1 --keys 5 --connections 1", "RESPONSES/S"),
    ],
)
def test_verb_that_needs_a_stable_leader_runs(cluster, line, wanted):
    """These verbs report the state of one moment, so an election or a stall can make them fail."""

    def succeeds():
        done, [response] = run_file(cluster, [line.format(address=cluster.nodes[1].address)])
        print(done)
        return done.returncode == 0 and wanted in response

    wait_for(succeeds, 30, wanted)


# ---- `trilith shell` on a terminal ----


def test_terminal_has_completion_interrupts_and_history(cluster):
    history = os.path.join(cluster.dir, "history")
    shell(cluster, ["put 'terminal key' 'seen'"])
    words = "-e", cluster.nodes[0].address, *LONG_TIMEOUT, "shell"
    terminal = Terminal(history, *words)
    terminal.expect("trilith> ")
    # Tab completion is checked through the command's result, because the echoed text depends on the
    # terminal.
    terminal.complete("ge\t'termi\t\n", r"'seen'\r\n")
    terminal.expect("trilith> ")
    terminal.type("put [1, 'ß1'] 'straße'\n")  # UTF-8 input must work even in the C locale.
    terminal.expect("success")
    terminal.expect("trilith> ")
    terminal.complete("get [1, 'ß\t\n", r"'straße'\r\n")
    terminal.expect("trilith> ")
    terminal.complete("get termi\t\n", r"'seen'\r\n")
    terminal.expect("trilith> ")
    terminal.type("memb\tli\t\n")
    terminal.expect("ADDRESS")
    terminal.expect("trilith> ")
    os.mkfifo(fifo := os.path.join(cluster.dir, "fifo"))
    terminal.type(f"import {fifo}\n")
    # Opening the FIFO blocks until the `import` command has opened it. Ctrl-C must then end that
    # command, but not `trilith shell`.
    with open(fifo, "w"):
        terminal.type("\x03")
        terminal.expect("trilith> ")
    terminal.type("put 'given up' 1\x03")
    terminal.expect("trilith> ")
    terminal.type("get 'given up'\n")
    terminal.expect("KEY_DOES_NOT_EXIST")
    terminal.expect("trilith> ")
    terminal.type("\x04")
    assert terminal.wait() == 0, terminal.shown
    assert os.stat(history).st_mode & 0o777 == 0o600

    # A new `trilith shell` must load the command history of the previous session.
    terminal = Terminal(history, *words)
    terminal.expect("trilith> ")
    # Look up the command's position in the history file, because retried tab completions may have
    # added lines.
    with open(history) as lines:
        lines = [line for line in lines if line.strip()]
    first = max(i for i, line in enumerate(lines) if line.startswith("get") and "terminal" in line)
    terminal.type("\x10" * (len(lines) - first) + "\n")
    terminal.expect(r"'seen'\r\n")
    terminal.expect("trilith> ")
    terminal.type("exit\n")
    assert terminal.wait() == 0, terminal.shown


def test_control_characters_do_not_reach_a_terminal(cluster):
    """Checks that control characters in keys and values are not sent to a terminal, and that each
    output ends with a newline."""
    node = cluster.nodes[0]
    key, value = "odd\u009b2J", "a\x1b[31m\x7f\u009b2Jz"
    assert node.put(urllib.parse.quote(key), value.encode()).status == 201
    read = json.dumps({"then": [{"op": "get", "key": key}]})
    for words, has_value in (
        (("get", key), True),
        (("ls", key), True),
        (("txn", read), True),
        (("log", "show"), False),
        (("put", key, value), False),
    ):
        for form, shown_key, shown_value in (
            ("table", "odd..2J", "a.[31m...2Jz"),
            ("json", r"odd\u009b2J", r"a\u001b[31m\u007f\u009b2Jz"),
        ):
            terminal = Terminal("", "-e", node.address, *LONG_TIMEOUT, "-o", form, *words)
            assert terminal.wait() == 0, terminal.shown
            shown = terminal.shown
            assert not re.search("[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]", shown), (words, shown)
            has_key = (words[0], form) != ("get", "table")
            assert (shown_key in shown) == has_key and shown.endswith("\r\n"), (words, shown)
            assert shown_value.lower() in shown.lower() or not has_value, (words, shown)


@pytest.mark.parametrize("verb", ["status", "members"])
def test_json_ends_with_a_newline_on_a_terminal(cluster, verb):
    def succeeds():
        terminal = Terminal("", "-e", cluster.nodes[0].address, "-o", "json", verb)
        code = terminal.wait()
        if code == 5:  # An election is in progress.
            return False
        assert code == 0 and terminal.shown.endswith("}\r\n"), terminal.shown
        return True

    wait_for(succeeds, 30, "a leader")


# ---- `trilith shell` during node failures ----


class Killer:
    """Kills the node `first` and then one leader after another. Restarts each node once the others
    have a leader."""

    def __init__(self, cluster, first):
        self.first = first
        self.cluster, self.kills, self.error, self.is_over = cluster, 0, None, threading.Event()
        self.thread = threading.Thread(target=self.run)

    def run(self):
        try:
            while not self.is_over.wait(1):
                leader = self.cluster.leader(30) if self.kills else self.first
                leader.kill()
                self.kills += 1
                self.cluster.leader(30)
                leader.start()
                self.cluster.wait_ready([leader], 60)
        except BaseException as error:  # Save the exception for the main thread to report.
            self.error = error

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.thread.join()


@pytest.mark.tier(2)
def test_each_append_is_applied_once_while_leaders_die(cluster, settings, tmp_path):
    """Checks that each append from `trilith shell` is applied exactly once while leaders are
    killed, beginning with the node to which it is connected."""
    first, messages, sent = cluster.leader(), tmp_path / "messages", 0
    command = [program("trilith"), "-e", first.address, *LONG_TIMEOUT, "shell"]
    with open(messages, "w") as file:
        process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=file, text=True
        )

    def execute(line):
        print(line, file=process.stdin, flush=True)
        assert process.stdout.readline() == "success\n", (line, messages.read_text())

    with process:
        execute("put 'connected' 1")  # The shell must learn the members before its node dies.
        with Killer(cluster, first) as killer:
            while not killer.error and (sent < settings.requests or killer.kills < settings.kills):
                execute(f"put 'put{sent}' {sent}")
                execute(f"append 'tokens{sent % 7}' '{sent};'")
                sent += 1
    assert process.returncode == 0
    if killer.error is not None:
        raise killer.error
    responses, _ = shell(
        cluster, [f"get 'put{i}'" for i in range(sent)] + [f"get 'tokens{i}'" for i in range(7)]
    )
    assert responses[:sent] == [str(i) for i in range(sent)]
    for i, tokens in enumerate(responses[sent:]):
        assert ast.literal_eval(tokens) == "".join(f"{k};" for k in range(i, sent, 7)), (i, tokens)
    assert "from now on" in messages.read_text()
    print(f"shell: {sent} puts and as many appends, each once, with {killer.kills} killed leaders")
