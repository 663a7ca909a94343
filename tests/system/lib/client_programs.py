"""Runs programs that use a client library, and makes their nodes fail."""

import contextlib
import os
import subprocess
import threading

PATIENCE = 60  # Seconds after which a lack of progress counts as a hang.


def client_environment(cluster, endpoints=None):
    """Returns the environment in which a client finds the cluster, by default at the addresses of
    all nodes."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("TRILITH_")}
    env["TRILITH_ENDPOINTS"] = endpoints or cluster.view
    if cluster.keys:
        env.update(TRILITH_CA=cluster.keys.ca_file, TRILITH_TOKEN_FILE=cluster.keys.token_file)
    return env


class Program:
    """A process that gets lines of input, and whose lines of output are collected."""

    def __init__(self, command, env):
        self.process = subprocess.Popen(
            command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.sent, self.lines = [], []
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self):
        for line in self.process.stdout:
            self.lines.append(line.rstrip("\n"))

    def send(self, line):
        self.sent.append(line)
        print(line, file=self.process.stdin, flush=True)

    def finish(self):
        """Closes the program's standard input, and waits until the program exits with 0."""
        self.process.stdin.close()
        assert self.process.wait(3 * PATIENCE) == 0, self.process
        self.reader.join()

    def kill(self):
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def kill(victim):
    victim.kill()
    yield
    victim.start()


@contextlib.contextmanager
def pause(victim):
    victim.pause()
    yield
    victim.resume()
