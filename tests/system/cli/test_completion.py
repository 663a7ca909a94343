"""Checks the completions that bash suggests for a command line."""

import os
import re
import subprocess

import pytest

from lib.cluster import ROOT, Cluster, program

pytestmark = pytest.mark.timing("default")

# The last word of a line is the one to complete. It is empty after a space.
SUGGESTIONS = {
    "trilith sta": "status",
    "trilith sha": "shards",
    "trilith ev": "events",
    "trilith secret ": "wait",
    "trilith hi": "history",
    "trilith versions ": "keep list changes revert rollback purge",
    "trilith im": "import",
    "trilith export ": "",
    "trilith -o json ge": "get",
    "trilith get ": "",
    "trilith -o ": "table json raw",
    "trilith --output = ta": "table",
    "trilith --consistency =": "linearizable causal local",
    "trilith --e": "--endpoints",
    "trilith put --if-a": "--if-absent",
    "trilith put k --kee": "--keep-expiry",
    "trilith put -- --if-a": "",
    "trilith help sta": "status",
    "trilith lease --timeout 5 re": "renew revoke",
    "trilith bench --mode ": "put get mixed",
    "trilith put k --idem": "--idempotency-key",
    "trilith -e ": "",
    "trilith log s": "show",
    "trilith members a": "add",
    "trilith members c": "can-stop",
    "trilith members d": "drain",
    "trilith members add ": "",
    "trilith token ": "add list set rotate remove block unblock",
    "trilith token add a --write ": "",
    "trilith get k --sec": "--secret-file",
    "trilith --ca ": "",
    "trilith lease re": "renew revoke",
    "trilith lease grant --ta": "--tag",
    "trilith backup --et": "--etcd",
    "trilith archive ": "run follow list changes record forget",
    "trilith export --format ": "json etcd",
    "trilith sync --format e": "export env etcd",
    "trilith recover --with": "--without-data",
    "trilith backup --allow-m": "--allow-missing",
    "trilith watch --pre": "--prefix --previous",
    "trilith lock k -- ls --t": "",
    "trilith leader ": "transfer",
    "trilith upgrade ": "finish",
    "trilith fault fi": "fixLink fixAll",
    "trilith fault print s": "serverList",
    "trilith fault fullDisk ": "on off",
    "trilithd --add": "--address",
    "trilithd --address ": "",
    "trilithd --allow-any-fs --peer": "--peer-listen",
    "trilithd --log-format ": "text json",
    "trilithd --list-format ": "array string",
    "trilithd --log-format = j": "json",
    "trilithd --tls-c": "--tls-cert --tls-client-ca",
    "trilithd --allow-plain-http --sec": "--secret-file",
    "trilithd --allow-p3": "--allow-p384",
    "trilithd --alias ": "",
}
COMMANDS = [
    "get k",
    "put k v",
    "append k v",
    "incr k",
    "delete k",
    "del k",
    "scan p",
    "ls p",
    "help",
    "version",
    "txn {}",
    "status",
    "shards",
    "reshard 2",
    "export f",
    "history k",
    "versions keep p",
    "versions list",
    "versions changes p",
    "versions revert k",
    "versions purge k",
    "versions rollback p/",
    "sync d p/",
    "mirror p/ d",
    "exec p/",
    "du",
    "import f",
    "log show",
    "log verify",
    "backup /nowhere/f",
    "verify /nowhere",
    "restore /nowhere",
    "recover",
    "archive run",
    "archive follow",
    "archive list",
    "archive changes",
    "archive record d",
    "archive forget",
    "inspect /nowhere",
    "shell",
    "demo",
    "bench",
    "members list",
    "members add a",
    "members remove a",
    "members keep a",
    "members drain a",
    "members undrain a",
    "members can-stop a",
    "leader transfer",
    "fault print",
    "upgrade finish",
    "scrub",
    "defrag",
    "init /nowhere/d",
    "token add a",
    "token list",
    "token rotate a",
    "token remove a",
    "token block a",
    "token unblock a",
    "secret wait /nowhere",
    "touch k",
    "watch",
    "checkpoint",
    "lease grant",
    "lease renew 1",
    "lease keep 1",
    "lease show 1",
    "lease list",
    "lease revoke 1",
    "lock k",
]
COMMON_OPTIONS = "--timeout --config --token-file --ca --secret-file --client-cert".split()
COMMON_OPTIONS += (
    "--client-key --endpoints --output --usage --help --version --allow-plain-token".split()
)
# Valid values for the options that do not accept 1.
VALUES = {"--consistency": "local", "--mode": "get", "--stop-before": "1:2", "--idempotency": "key"}
VALUES |= {"--prefix": "a", "--start": "a", "--end": "z", "--format": "json", "--leased": "skip"}
VALUES |= {"--until": "now", "--cluster": "0123456789abcdef", "--backup-config": "/nowhere"}

# The arguments are the completion script, the path of its program, and the words of the line.
DRIVER = """
set -u
. "$1" && complete -p "$3" >/dev/null || exit 1
compopt() { options=$*; }
options= COMPREPLY=() COMP_WORDS=("${@:3}") COMP_CWORD=$(($# - 3))
"_$3" "$2"
printf '%s\\n' "${COMPREPLY[*]}" "$options"
"""


def complete(line):
    """Returns the suggestions for the line, and the arguments with which compopt was called."""
    words = line.split(" ")
    arguments = [f"{ROOT}/scripts/completions/{words[0]}", program(words[0]), *words]
    output = subprocess.check_output(["bash", "-c", DRIVER, "bash", *arguments], text=True)
    suggestions, options = output.splitlines()
    return suggestions.split(), options


@pytest.mark.parametrize("line", SUGGESTIONS)
def test_line_gets_its_suggestions(line):
    assert complete(line)[0] == SUGGESTIONS[line].split()


def test_file_names_are_suggested_for_options_with_a_path():
    text = subprocess.check_output([program("trilithd"), "--help"], text=True)
    options = re.findall(r"(?m)^ *(--[a-z0-9-]+)=(?:FILE|DIR)", text)
    assert options
    for option in options:
        assert complete(f"trilithd {option} ") == ([], "-o default"), option


@pytest.fixture(scope="module")
def options():
    """Maps each option that only some verbs take to an argument with a valid value."""
    usage = subprocess.check_output([program("trilith"), "--usage"], text=True)
    found = {
        name: f"{name}={VALUES.get(name, 1)}" if has_value else name
        for name, has_value in re.findall(r"(--[a-z0-9-]+)(=?)", usage)
        if name not in COMMON_OPTIONS
    }
    assert len(found) == 105
    return found


@pytest.fixture(scope="module")
def cluster():
    """A node for the shell, which would otherwise wait for one when it starts."""
    with Cluster(1) as cluster:
        yield cluster


def refused_options(*words, input=""):
    """Runs trilith, and returns the options of which it says that the verb does not take them."""
    # The invalid TMPDIR keeps `trilith demo` from starting a cluster.
    env = {**os.environ, "TMPDIR": "/nowhere"}
    done = subprocess.run(
        [program("trilith"), *words], input=input, env=env, capture_output=True, text=True
    )
    return set(re.findall(r"does not take (--[a-z0-9-]+)", done.stderr))


@pytest.mark.tier(3)
@pytest.mark.sample("get k", "put k v", "sync d p/", "mirror p/ d", "members add a", "recover")
@pytest.mark.parametrize("command", COMMANDS)
def test_verb_gets_exactly_its_own_options(command, options, cluster, monkeypatch):
    monkeypatch.chdir(cluster.dir)
    suggested = options.keys() & complete(f"trilith {command} --")[0]

    # A process for each pair of a verb and an option would take most of a minute. The shell checks
    # options with the same code, so one process can confirm most refusals.
    verb, _, rest = command.partition(" ")
    lines = "".join(f"{verb} {options[name]} {rest}\n" for name in options.keys() - suggested)
    refused = refused_options("-e", cluster.view, "shell", input=lines)
    for name in options.keys() - refused:
        refused |= refused_options("-e", "nowhere", *command.split(), options[name])
    if verb in ("restore", "recover"):
        refused.add("--etcd")  # This refusal lists the verb's sources; see test_sources.py.

    assert suggested == options.keys() - refused
