"""Runs the commands of README.md and of the pages in docs/ in a private network namespace, and
compares their output with the pages. docs/experiments.md has its own test.

A page says in comments what its commands need, <!-- test: DIRECTIVE ARGUMENT... -->: the directives
are the methods of Setting. A command without a directive fails the test. Each command line of
`trilithd` is run, too: its nodes have to form a cluster.

Blocks of the kind `sh` are for an installed node, and test_package.py runs them. The directive
`block` runs such a block here too.

Numbers and the roles of nodes may differ. The numbers of exports, imports, restores and requests
with an Idempotency-Key may not.
"""

import argparse
import contextlib
import glob
import http.client
import itertools
import json
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import tempfile

import pytest

from lib import transcripts
from lib.cluster import BUILD, ROOT, Keys, base_directory, wait_for
from lib.namespaces import run
from lib.server_process import ServerProcess

pytestmark = [pytest.mark.private_network, pytest.mark.slow]

PAGES = ["README.md", *sorted(glob.glob("docs/**/*.md", root_dir=ROOT, recursive=True))]
PAGES.remove("docs/experiments.md")
DATA = "/var/lib"  # the parent of the data directories in the documentation's example commands
DIRECTIVE = re.compile(r"<!-- test: (.*) -->")
EXACT = re.compile(r"trilith .*\b(export|import|restore)\b|^tail |Idempotency-Key")
LAST_ENTRY = re.compile(r"Group \d+: last entry at [-\d]+ [:\d]+ UTC, from [\w. ]+|\.\.\.")
# The pattern matches a fenced block of commands, and the block with their output if one follows.
FENCE = re.compile(
    r"^```(\w*)\n(.*?)^```\n(?:(?=```(?:json|text)\n(.*?)^```))?", re.DOTALL | re.MULTILINE
)
SUDO = 'sudo() { if [ "$1" = -u ]; then shift 2; fi; "$@"; }'


def addresses_of(view):
    """Returns all addresses in a --view argument, expanding an abbreviation such as
    10.0.0.1:80,...,10.0.0.6:80."""
    found = re.fullmatch(r"(.*\.)(\d+)(:\d+),\.\.\.,\1(\d+)\3", view)
    if not found:
        return view.split(",")
    head, first, port, last = found.groups()
    return [f"{head}{i}{port}" for i in range(int(first), int(last) + 1)]


class Nodes:
    def __init__(self, addresses, options):
        self.addresses, self.options = addresses, options
        self.processes = [None] * len(addresses)
        self.directory = tempfile.mkdtemp(prefix="nodes-", dir=DATA)

    def start(self, which, joins=False):
        """Starts the nodes with these indexes, and waits until they are ready or are waiting for a
        restore."""
        peers = ["--join", self.addresses[0]] if joins else ["--view", ",".join(self.addresses)]
        for i in which:
            command = ["trilithd", "--address", self.addresses[i], *peers]
            command += ["--data-dir", f"{self.directory}/{i + 1}", *self.options]
            self.processes[i] = ServerProcess(command, f"{self.directory}/{i + 1}.log")
        for i in which:
            wait_for(lambda i=i: self.is_ready(i), 60, f"{self.addresses[i]} to be ready")

    def kill(self, which):
        processes = [self.processes[i] for i in which if self.processes[i]]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait(30)

    def is_ready(self, i):
        assert self.processes[i].poll() is None, f"{self.addresses[i]} has ended"
        try:
            connection = http.client.HTTPConnection(self.addresses[i], timeout=10)
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            return response.status == 200 or (
                "--await-restore" in self.options and b"restor" in response.read()
            )
        except OSError:
            return False

    def print_logs(self):
        for i, address in enumerate(self.addresses):
            with open(f"{self.directory}/{i + 1}.log") as log:
                print(f"--- {address}\n{''.join(log.readlines()[-10:])}")


class Setting:
    """The clusters on which a document's commands run. Each method implements a <!-- test: ... -->
    directive. Nodes are numbered from 1."""

    def __init__(self):
        self.clusters, self.is_elsewhere, self.block_port = [], False, None

    def nodes(self, port, count, *options):
        """Stops all clusters, and starts a new cluster on consecutive loopback ports beginning at
        `port`."""
        self.end()
        self.beside(port, count, *options)

    def beside(self, port, count, *options):
        """Starts an additional cluster on consecutive loopback ports beginning at `port`."""
        self.form([f"127.0.0.1:{int(port) + i}" for i in range(int(count))], options)

    def form(self, addresses, options):
        """Starts a cluster at the given addresses. It is registered for cleanup first, in case its
        start fails."""
        self.clusters.append(Nodes(addresses, options))
        self.clusters[-1].start(range(len(addresses)))

    def voters(self, *ports):
        """Adds nodes at the given loopback ports to the main test cluster, and waits until all
        nodes vote in the metadata Raft group."""
        cluster = self.clusters[0]
        for port in ports:
            cluster.addresses.append(f"127.0.0.1:{port}")
            cluster.processes.append(None)
            cluster.start([len(cluster.addresses) - 1], joins=True)

        def all_vote():
            group = json.loads(
                subprocess.check_output(
                    ["trilith", "-e", cluster.addresses[0], "-o", "json", "members"]
                )
            )["groups"][0]
            return len(group["voters"]) == len(cluster.addresses) and "outgoing" not in group

        wait_for(all_vote, 90, "all nodes to vote in group 0")

    def keys(self, count):
        """Writes `count` keys to the main test cluster, named like those of `trilith-bench
        --fill`."""
        rows = "".join(
            f'{{"key":"bench/{i:010}","value":"{"x" * 256}"}}\n' for i in range(int(count))
        )
        subprocess.run(
            ["trilith", "-e", self.clusters[0].addresses[0], "import", "-"],
            input=f'{rows}{{"keys":{count}}}\n',
            stdout=subprocess.DEVNULL,
            text=True,
            check=True,
        )

    def kill(self, *numbers):
        self.clusters[0].kill([int(number) - 1 for number in numbers])

    def start(self, *numbers):
        self.clusters[0].start([int(number) - 1 for number in numbers])

    def directory(self, number, path):
        """Links `path` to a test node's data directory, so that documented commands that name
        `path` work."""
        if os.path.islink(path):
            os.unlink(path)
        os.symlink(f"{self.clusters[0].directory}/{number}", path)

    def lose(self, *numbers):
        """Kills nodes of the main test cluster, and deletes their data directories."""
        self.kill(*numbers)
        for number in numbers:
            shutil.rmtree(f"{self.clusters[0].directory}/{number}")

    def put(self, *pairs):
        """Writes keys with `trilith put`. The arguments alternate between key and value."""
        for key, value in zip(pairs[::2], pairs[1::2]):
            run("trilith", "put", key, value)

    def rule(self, prefix):
        """Keeps lasting versions of the keys with this prefix."""
        run("trilith", "versions", "keep", prefix, "--count", "20")

    def web_host(self):
        """Lets the page commit to Git, and start nginx without its package or a second user."""
        if not all(map(shutil.which, ("git", "m4", "nginx"))):
            pytest.skip("not installed: git, m4 or nginx")
        for role in "AUTHOR", "COMMITTER":
            os.environ.update({f"GIT_{role}_NAME": "ann", f"GIT_{role}_EMAIL": "ann@example.org"})
        os.makedirs(f"{DATA}/nginx")
        wrapper = pathlib.Path(DATA, "nginx/nginx")
        wrapper.write_text(f'#!/bin/sh\nexec {shutil.which("nginx")} -g "user root;" "$@"\n')
        wrapper.chmod(0o755)
        os.environ["PATH"] = f"{wrapper.parent}:{os.environ['PATH']}"

    def saved(self, path):
        """Writes a backup of the main test cluster, which also flushes the tables of its first
        node."""
        run("trilith", "-e", self.clusters[0].addresses[0], "backup", path)

    def damage(self, number, value):
        """Kills the main test cluster, and corrupts `value` in one node's table file."""
        cluster = self.clusters[0]
        cluster.kill(range(len(cluster.addresses)))
        (path,) = glob.glob(f"{cluster.directory}/{number}/kv.1.*/data.mdb")
        with open(path, "r+b") as file:
            data = file.read()
            assert value.encode() in data, f"the table lacks {value}"
            file.seek(0)
            file.write(data.replace(value.encode(), value.upper().encode()))

    def leader(self, number):
        command = ["trilith", "leader", "transfer", self.clusters[0].addresses[int(number) - 1]]
        wait_for(lambda: subprocess.run(command, check=False).returncode == 0, 30, "a transfer")

    def block(self, port):
        """Makes the test run a document's next `sh` code block, without sudo and against the node
        at `port` instead of an installed service."""
        self.block_port = port

    def elsewhere(self, test):
        """Skips the document's commands up to the next heading, because the named system test
        covers them."""
        assert glob.glob(f"tests/system/*/{test}", root_dir=ROOT), f"there is no test {test}"
        self.end()
        self.is_elsewhere = True

    def end(self):
        while self.clusters:
            cluster = self.clusters.pop()
            cluster.kill(range(len(cluster.addresses)))
            # Delete each cluster's data as soon as it stops, because all the test's clusters
            # together would need 12 GB.
            shutil.rmtree(cluster.directory)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if kind is not None:
            for cluster in self.clusters:
                cluster.print_logs()
        self.end()


def read_line(setting, page, line):
    """Processes a line of a document's text: executes its test directives, or starts the trilithd
    command that it shows."""
    if line.startswith("#"):
        setting.is_elsewhere = False
    for directive in DIRECTIVE.findall(line):
        name, *arguments = shlex.split(directive)
        if not hasattr(setting, name):
            pytest.fail(f"{page}: test_documents.py has no directive `{name}`")
        getattr(setting, name)(*arguments)
    if line.startswith("    trilithd --"):
        parser = argparse.ArgumentParser()
        for option in ("--address", "--view", "--data-dir"):
            parser.add_argument(option, required=True)
        known, options = parser.parse_known_args(shlex.split(line)[1:])
        if "/etc/trilith/secret" in options:
            keys = Keys(f"{tempfile.mkdtemp(dir=DATA)}/keys")
            options[options.index("/etc/trilith/secret")] = keys.secret_file
        setting.end()
        setting.form(addresses_of(known.view), options)
        setting.end()


def can_run(setting, page, command):
    if not setting.clusters and not setting.is_elsewhere:
        pytest.fail(
            f"{page}: nothing says what `{command.splitlines()[0]}` needs: put "
            "<!-- test: nodes 8081 3 --> or another directive of test_documents.py before it"
        )
    return not setting.is_elsewhere


def normal(text):
    """Returns the JSON text with uniform spacing and with each number and cluster id replaced by N,
    for comparison."""
    return re.sub(r"(?<=@)[0-9a-f]{16}|\d+", "N", json.dumps(json.loads(text)))


def check_fence(body, wanted):
    done = subprocess.run(
        ["bash", "-ec", 'curl() { command curl -sf "$@"; }\n' + body],
        stdout=subprocess.PIPE,
        text=True,
    )
    is_valid = done.returncode == 0 and (not wanted or normal(done.stdout) == normal(wanted))
    if not is_valid:
        print(
            f"{body}--- the page has\n{wanted}"
            f"--- found, with exit code {done.returncode}\n{done.stdout}"
        )
    return is_valid


def without_last_entries(lines):
    """Replaces the lines of a command's output that describe each Raft group's last log entry with
    one placeholder, because they vary between runs and the documentation may omit some. The size
    of a backup and the cluster of an export are masked too."""
    lines = (re.sub(transcripts.SIZE, "(SIZE)", line) for line in lines)
    lines = (re.sub(transcripts.EXPORTED_CLUSTER, "", line) for line in lines)
    masked = ("LAST ENTRIES" if LAST_ENTRY.fullmatch(line) else line for line in lines)
    return [
        line
        for line, same in itertools.groupby(masked)
        for line in ([line] if line == "LAST ENTRIES" else same)
    ]


def comparison_for(command):
    return without_last_entries if EXACT.search(command) else transcripts.shape


def check_block(setting, body, wanted):
    command = f"set -e; {SUDO}; export TRILITH_ENDPOINTS=127.0.0.1:{setting.block_port}\n{body}"
    setting.block_port = None
    if wanted:
        return transcripts.check(command, wanted.splitlines(), normal=comparison_for(body))
    return check_fence(command, None)


@pytest.fixture(scope="module")
def machine():
    """Provides the addresses, programs and directory that the documented commands expect."""
    for i in range(1, 10):
        run("ip", "address", "add", f"10.0.0.{i}/32", "dev", "lo")
    os.environ["PATH"] = f"{BUILD}:{os.environ['PATH']}"

    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
        run("mount", "--bind", directory, DATA)
        yield
        run("umount", DATA)


@pytest.mark.parametrize("page", PAGES)
def test_the_commands_print_what_the_page_shows(machine, page):
    with open(os.path.join(ROOT, page)) as file:
        text = file.read()
    results = []
    # Splitting the Markdown yields groups of four: prose, a code block's language, its commands,
    # and their output.
    pieces = FENCE.split(text)
    # Some commands write files to the current directory.
    with contextlib.chdir(tempfile.mkdtemp(dir=DATA)), Setting() as setting:
        for between, kind, body, response in itertools.zip_longest(
            *(pieces[i::4] for i in range(4))
        ):
            for part in transcripts.parse(between):
                if isinstance(part, str):
                    read_line(setting, page, part)
                elif can_run(setting, page, part[0]):
                    results.append(transcripts.check(*part, normal=comparison_for(part[0])))
            if kind == "sh" and setting.block_port:
                results.append(check_block(setting, body, response))
            if kind == "" and can_run(setting, page, body):
                results.append(check_fence(body, response))
        if setting.block_port:
            pytest.fail(f"{page}: no unindented `sh` block follows the directive `block`")
    if not results and any(not words.startswith("elsewhere") for words in DIRECTIVE.findall(text)):
        pytest.fail(f"{page}: it has directives for test_documents.py, but no command that was run")
    assert all(results), "the output of this test shows the differences"
