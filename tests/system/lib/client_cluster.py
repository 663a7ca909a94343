"""A cluster with the processes of `trilith watch`, `trilith lease` and `trilith lock` that use
it."""

import json
import os
import re
import subprocess
import threading

from lib.cluster import Cluster, program, wait_for

# A command that prints its pid, the pid of its child and the fencing token, and then waits.
SLEEPER = ("sh", "-c", "sleep 600 & echo $$ $! $TRILITH_FENCE; wait")


class Process:
    """A process whose lines of output are collected."""

    def __init__(self, command, env, **options):
        options.setdefault("stdin", subprocess.DEVNULL)
        self.process = subprocess.Popen(
            command, env=env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **options
        )
        self.lines, self.errors = [], []
        self.readers = [
            threading.Thread(
                target=lambda s=stream, l=lines: [l.append(line.rstrip("\n")) for line in s],
                daemon=True,
            )
            for stream, lines in (
                (self.process.stdout, self.lines),
                (self.process.stderr, self.errors),
            )
        ]
        for reader in self.readers:
            reader.start()

    def until(self, condition, what):
        try:
            wait_for(condition, 20, what)
        except AssertionError as error:
            state = f"{self.process.args} {self.process.poll()} {self.lines[-3:]} {self.errors}"
            raise AssertionError(f"{error}: {state}") from None

    def line(self, index):
        self.until(lambda: len(self.lines) > index, f"line {index}")
        return self.lines[index]

    def pids(self):
        return [int(word) for word in self.line(0).split()[:2]]

    def end(self, code, message=""):
        """Waits until the process and all children that share its output have exited, and checks
        the exit code and error message."""
        self.until(
            lambda: self.process.poll() is not None and not any(r.is_alive() for r in self.readers),
            "the end",
        )
        assert self.process.returncode == code and message in "\n".join(self.errors), (
            self.process,
            self.errors,
        )


class ClientCluster(Cluster):
    """A cluster that also starts client processes, and kills them during its cleanup."""

    def __init__(self, count, *options, **more):
        super().__init__(count, ["--enable-fault-injection", *options], **more)
        self.processes = []
        self.client_env = {
            name: value for name, value in os.environ.items() if not name.startswith("TRILITH_")
        }
        self.client_env.update(TRILITH_ENDPOINTS=self.view, TRILITH_SHELL_HISTORY="")
        if self.keys:
            self.client_env.update(
                TRILITH_CA=self.keys.ca_file, TRILITH_TOKEN_FILE=f"{self.dir}/keys/root.token"
            )

    def __exit__(self, *error):
        for started in self.processes:
            started.process.kill()
            started.process.wait()
        super().__exit__(*error)

    def run(self, *words, code=0, message="", input=""):
        done = subprocess.run(
            [program("trilith"), *words],
            env=self.client_env,
            input=input,
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == code and message in done.stderr, done
        return done.stdout.strip()

    def json(self, *words):
        return json.loads(self.run("-o", "json", *words))

    def spawn(self, *command, **options):
        self.processes.append(Process(command, self.client_env, **options))
        return self.processes[-1]

    def start(self, *words, **options):
        return self.spawn(program("trilith"), *words, **options)

    def restart(self, node):
        node.start()
        self.wait_ready([node])

    def set_links(self, node, action):
        for other in self.nodes:
            if other is not node:
                body = json.dumps({"to": other.address})
                assert node.request("POST", f"/v1/faults/{action}-link", body).status == 200


def is_gone(pid):
    try:
        with open(f"/proc/{pid}/stat") as file:
            return file.read().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def events_of(lines):
    return [event for line in list(lines) for event in json.loads(line)["events"]]


def queue_of(cluster, key):
    """Returns the entries of a lock's queue in their order."""
    rows = cluster.nodes[0].rows(f"{key}~waiter~")
    entries = (
        row
        for row in rows
        if re.fullmatch(rf"{re.escape(key)}~waiter~(\{{\d+\}})?{row.get('lease')}", row["key"])
    )
    return sorted(entries, key=lambda row: row["revision"])


def pids_in_queue(cluster, key):
    return [int(row["value"].split()[1]) for row in queue_of(cluster, key)]


def enqueue(cluster, key, *options, ttl=600):
    """Starts a `trilith lock` that will print its fencing token, and waits until it has joined the
    lock's queue."""
    waiter = cluster.start(
        *options, "lock", key, "--ttl", str(ttl), "--", "printenv", "TRILITH_FENCE"
    )
    wait_for(lambda: waiter.process.pid in pids_in_queue(cluster, key), 20, "the waiter's entry")
    return waiter
