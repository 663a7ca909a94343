"""Runs tasks in a driver or with a command line, and tells the CPU time of those clients."""

import dataclasses
import os
import resource
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, Protocol

VALUE = b"v" * 100
WAITERS = 10


@dataclasses.dataclass(frozen=True)
class Target:
    name: str  # "etcd" or "trilith"
    url: str
    ca: str = ""  # With https, an empty name stands for the system's CAs.
    token_file: str = ""

    def environment(self) -> dict[str, str]:
        """Returns an environment with the target's credentials, and no other settings."""
        variables = {
            "PATH": os.environ["PATH"],
            "TRILITH_CA": self.ca,
            "TRILITH_TOKEN_FILE": self.token_file,
            "ETCDCTL_CACERT": self.ca,
        }
        return {name: value for name, value in variables.items() if value}


class Task(NamedTuple):
    operation: str
    repeats: int
    key: str
    items_count: int
    revision: int


class Runner(Protocol):
    def run(self, task: Task) -> int:
        """Returns the number of items that the task has handled."""

    def cpu_s(self) -> float:
        """Returns a clock that counts the client's CPU time."""

    def close(self) -> None:
        """Ends the client."""


def process_cpu_s(pid: int) -> float:
    """Returns the CPU time of a process, including the threads that have ended. Python lacks
    clock_getcpuclockid(), so this computes the clock's id as the C library does."""
    return time.clock_gettime(~pid << 3 | 2)


class Driver:
    def __init__(self, target: Target, command: list[str], python_path: str = "") -> None:
        self.process = subprocess.Popen(
            [*command, target.name, target.url],
            env={**target.environment(), "PYTHONPATH": python_path},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.read_line()

    def read_line(self) -> str:
        assert self.process.stdout
        line: str = self.process.stdout.readline()
        if not line:
            raise SystemExit(f"clients.py: the driver has failed: {self.process.args!r}")
        return line

    def run(self, task: Task) -> int:
        print(*task, file=self.process.stdin, flush=True)
        return int(self.read_line())

    def cpu_s(self) -> float:
        return process_cpu_s(self.process.pid)

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


class CommandLine:
    """Starts a process for each operation. A shell repeats the command, so that the wrapper runs
    only once for a task."""

    REPEAT = 'n=$0; while [ $((n -= 1)) -ge 0 ]; do "$@" || exit; done'

    def __init__(self, target: Target, wrapper: list[str], path: str) -> None:
        self.target, self.wrapper, self.path = target, wrapper, path
        self.overhead_s = 0.0

    def words(self, task: Task) -> list[str]:
        key, is_etcd = task.key, self.target.name == "etcd"
        read_all = ["get", "--command-timeout=1m", "--prefix", key]
        return {
            "get": ["get", key],
            "connect": ["get", key],
            "put": ["put", key, VALUE.decode()],
            "scan": read_all if is_etcd else ["scan", key],
            "copy": [*read_all, "-w", "json"] if is_etcd else ["export", "--prefix", key, "-"],
            "lock": ["lock", key, "--", "true"],
        }[task.operation]

    def repeat(self, task: Task, repeats: int) -> None:
        command = [self.path, "--endpoints", self.target.url, *self.words(task)]
        done = subprocess.run(
            [*self.wrapper, "sh", "-c", self.REPEAT, str(repeats), *command],
            env=self.target.environment(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            check=False,
        )
        assert done.returncode == 0, done

    def run(self, task: Task) -> int:
        if task.operation == "lock":
            turns = task.repeats * task.items_count // WAITERS
            with ThreadPoolExecutor(WAITERS) as pool:
                list(pool.map(self.repeat, [task] * WAITERS, [turns] * WAITERS))
        else:
            # A run without repeats shows the cost of the wrapper and the shell, which both runs have.
            before = self.cpu_s()
            self.repeat(task, 0)
            self.overhead_s += 2 * (self.cpu_s() - before)
            self.repeat(task, task.repeats)
        return task.repeats * task.items_count

    def cpu_s(self) -> float:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        return usage.ru_utime + usage.ru_stime - self.overhead_s

    def close(self) -> None:
        """Does nothing, because no process outlives a task."""
