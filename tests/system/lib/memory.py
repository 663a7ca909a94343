"""Memory limits for nodes, eviction from the page cache, and the counters that show reads from the disk."""

import contextlib
import glob
import mmap
import os
import re
import signal

from lib.cluster import Cluster, wait_for

# The options with which a node's heap does not depend on the machine. Memtables grow only up to a
# share of the free space in the table's map.
FIXED_HEAP = ["--history", "64MiB", "--map-size", "1GiB"]


def touch_free_memory():
    """Writes to up to 2 GiB of free memory, and frees it again for the processes of a measurement.

    A virtual machine may return its free pages to the host. The next write to such a page waits for
    the host, which counts as CPU time, and makes a copy of 1 MiB about ten times as costly."""
    free_bytes = os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGESIZE")
    with mmap.mmap(-1, min(2 << 30, free_bytes // 2), flags=mmap.MAP_PRIVATE) as memory:
        for offset in range(0, len(memory), mmap.PAGESIZE):
            memory[offset] = 1


class Cgroup:
    """A cgroup with a memory limit and no swap. The node runs in a child of it, like a container in a pod."""

    def __init__(self, name, limit):
        if os.path.exists("/sys/fs/cgroup/memory/memory.limit_in_bytes"):
            with open("/proc/self/cgroup") as file:
                top = "/sys/fs/cgroup/memory" + re.search(r":memory:(.*)", file.read())[1]
            settings = {"memory.limit_in_bytes": limit, "memory.swappiness": 0}
        else:
            top, settings = "/sys/fs/cgroup", {"memory.max": limit, "memory.swap.max": 0}
        self.path = f"{top}/trilith-test-{os.getpid()}-{name}"
        self.settings = settings
        self.wrapper = ["sh", "-c", f'echo $$ >{self.path}/node/cgroup.procs && exec "$@"', "sh"]

    def __enter__(self):
        limit_name = next(iter(self.settings))
        with contextlib.suppress(OSError):
            os.makedirs(f"{self.path}/node")
        if not os.path.exists(f"{self.path}/{limit_name}"):
            self.__exit__()
            raise OSError("this machine does not allow a cgroup with a memory limit")
        for name, value in self.settings.items():
            if os.path.exists(
                f"{self.path}/{name}"
            ):  # A kernel without swap support has no file for the swap limit.
                with open(f"{self.path}/{name}", "w") as file:
                    file.write(str(value))
        return self

    def __exit__(self, *_):
        for path in (f"{self.path}/node", self.path):
            with contextlib.suppress(OSError):
                os.rmdir(path)


@contextlib.contextmanager
def limited_cluster(count, limit, options=()):
    """Yields a running cluster in which each node has `limit` bytes of memory."""
    with contextlib.ExitStack() as stack:
        cgroups = [stack.enter_context(Cgroup(number, limit)) for number in range(count)]
        cluster = stack.enter_context(Cluster(count, options, start=False))
        for node, cgroup in zip(cluster.nodes, cgroups):
            node.wrapper = cgroup.wrapper
            node.start()
        cluster.wait_ready()
        yield cluster


def history_reasons(node):
    """Returns the reasons for which the node's history may grow now."""
    series = 'trilith_history_demand_seconds{reason="'
    metrics = node.metrics()
    return {name[len(series) : -2] for name in metrics if name.startswith(series) and metrics[name]}


def table_files(node):
    return glob.glob(os.path.join(glob.escape(node.dir), "kv.*", "data.mdb"))


def evict(path):
    """Removes a file from the page cache, except for the pages that a process has mapped. This needs no privileges."""
    with open(path, "rb") as file:
        os.fsync(file)
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def stop_all(nodes):
    """Stops the running nodes together. They flush their tables, so the next start has little of the log to replay."""
    running = [node for node in nodes if node.running]
    for node in running:
        node.process.send_signal(signal.SIGTERM)
    for node in running:
        assert node.wait(300) == 0, f"{node.address} ended with {node.process.returncode}"


def wait_logs_verified(nodes):
    """Waits until the nodes have verified their logs after a start, so that those disk reads are not attributed to
    requests."""

    def has_verified(node):
        groups = len(node.request("GET", "/v1/status").json()["groups"])
        return (
            node.log_text().rsplit(" event=stopped ", 1)[-1].count(" event=log_verified ") >= groups
        )

    wait_for(lambda: all(map(has_verified, nodes)), 100, "the logs to be verified")


def read_bytes(pid, loop_only=False):
    """Returns the number of bytes that all threads of a node, or its loop thread, have read from disks."""
    with open(f"/proc/{pid}/task/{pid}/io" if loop_only else f"/proc/{pid}/io") as file:
        return int(re.search(r"^read_bytes: (\d+)", file.read(), re.MULTILINE)[1])


def loop_faults(pid):
    """Returns the number of major page faults of a node's loop thread, which is its main thread."""
    with open(f"/proc/{pid}/task/{pid}/stat") as file:
        return int(file.read().rsplit(")", 1)[1].split()[9])
