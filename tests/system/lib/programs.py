"""Runs third-party programs that store their data in a Trilith cluster, and injects node failures that they must
survive."""

import os
import signal
import subprocess

from lib.cluster import wait_for, wait_output


class Programs:
    """A context manager for third-party processes, which log to `directory` and are killed on exit."""

    def __init__(self, directory):
        self.dir, self.processes = directory, {}

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        for name in list(self.processes):
            self.kill(name)
            if kind is not None and issubclass(kind, Exception):
                print(
                    f"--- {self.log(name)}",
                    *(line[:300] for line in self.log_lines(name)[-15:]),
                    sep="\n",
                    flush=True,
                )

    def log(self, name):
        return os.path.join(self.dir, f"{name}.log")

    def log_lines(self, name):
        """Returns the lines of a program's log, without the retry warnings of etcd's Go client."""
        with open(self.log(name), errors="replace") as file:
            return [
                line.rstrip()
                for line in file
                if "retrying of unary invoker" not in line and "createTransport" not in line
            ]

    def start(self, name, command, **options):
        assert name not in self.processes
        with open(self.log(name), "ab") as log:
            self.processes[name] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.dir, **options
            )

    def kill(self, name):
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def check_running(self):
        for name, process in self.processes.items():
            assert process.poll() is None, f"{name} ended with {process.returncode}"

    def wait_for(self, condition, timeout, what):
        """Waits for the condition, and fails at once if a supervised program exits."""
        wait_for(lambda: self.check_running() or condition(), timeout, what)


def restart_in_turn(cluster, wait_for_progress):
    """Restarts each node in turn as docs/operations/upgrade.md prescribes, and checks that clients
    progress both during and after each restart."""
    secret = ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
    for node in cluster.nodes:
        wait_output(cluster.nodes, [*secret, "members", "can-stop", node.address], 0)
        assert node.kill(signal.SIGTERM) == 0, node.log_text()[-3000:]
        wait_for_progress()
        node.start()
        cluster.wait_ready()
        wait_for_progress()
