"""Disks with limits of IOPS and bandwidth, and aged tables, for tests and benchmarks.

The caller must be root in a private mount namespace, and meet the `needs` of the kind of disk.
"""

import contextlib
import glob
import json
import mmap
import os
import shutil
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import NamedTuple

from lib.cluster import program, wait_for
from lib.disk import MAP_LOCKED, Image, run
from lib.memory import stop_all, wait_logs_verified
from lib.needs import BLKIO, MEMORY_DIRECTORY, check_memory

# The limits of a common cloud volume.
IOPS, MEGABYTES_PER_S, LATENCY_US, OPERATION_KIB = 3000, 125, 700, 256
VOLUME_BYTES = 32 << 30  # The image is sparse.
LOG_PREFILL_BYTES = 128 << 20  # the size of a new log on a disk


class Counts(NamedTuple):
    """The operations of a disk."""

    reads: int
    writes: int
    written_bytes: int

    def __sub__(self, other):
        return Counts(*(a - b for a, b in zip(self, other)))

    @property
    def operations(self):
        return self.reads + self.writes


def device_of(path):
    """Returns the directory in /sys of the whole disk that holds the path, or None."""
    number = os.stat(path).st_dev
    device = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve()
    if not device.exists():
        return None
    return device.parent if (device / "partition").exists() else device


class LimitedDisk:
    """A directory `dir` below `base`, whose limits apply to processes that start with the command
    prefix `wrapper`.

    The disk is a context manager, which must outlive those processes. It has no limit at first."""

    wrapper = ()

    def __init__(self, base):
        self.base = base

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            self.create(stack)
            self.cleanup = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.cleanup.close()

    def create(self, stack):
        self.dir = stack.enter_context(
            tempfile.TemporaryDirectory(prefix="trilith-disk-", dir=os.path.abspath(self.base))
        )


class ContainerDisk(LimitedDisk):
    """The disk of `base` with the I/O limit of a container.

    The I/O controller of cgroups limits reads and writes separately, and grants them in slices of
    100 ms. It counts operations before adjacent ones are merged, and counts cache flushes as writes.
    It does not charge the journal of ext4 to a node, and in version 1 neither the kernel's periodic
    writeback. Those are a small share, because a database flushes its own writes."""

    needs = "loop", "io_limits"
    is_version_1 = os.path.isdir(BLKIO)

    def create(self, stack):
        super().create(stack)
        top = Path(BLKIO if self.is_version_1 else "/sys/fs/cgroup")
        if not self.is_version_1:
            (top / "cgroup.subtree_control").write_text("+io")
        self.cgroup = top / os.path.basename(self.dir)
        self.cgroup.mkdir()
        stack.callback(self.cgroup.rmdir)
        self.wrapper = ["sh", "-c", f'echo $$ >{self.cgroup}/cgroup.procs && exec "$@"', "sh"]

        # Only a block device can be limited, and a directory in memory has none.
        if device_of(self.dir) is None:
            self.dir = stack.enter_context(contextlib.closing(Image(self.dir, 0, VOLUME_BYTES))).dir
        self.limited_device = (device_of(self.dir) / "dev").read_text().strip()

    def limit(self, iops=IOPS, megabytes_per_s=MEGABYTES_PER_S):
        """Sets the limits. A limit of 0 is none."""
        for direction in "read", "write":
            for unit, value in ("iops", iops), ("bps", megabytes_per_s * 10**6):
                if self.is_version_1:
                    name, setting = f"blkio.throttle.{direction}_{unit}_device", value
                else:
                    name, setting = "io.max", f"{direction[0]}{unit}={value or 'max'}"
                (self.cgroup / name).write_text(f"{self.limited_device} {setting}")

    def counts(self):
        """Returns the Counts that the kernel has charged to the limits."""

        def fields(name):
            lines = map(str.split, (self.cgroup / name).read_text().replace("=", " ").splitlines())
            words = [word for line in lines if line[0] == self.limited_device for word in line[1:]]
            return dict(zip(words[::2], words[1::2]))

        if self.is_version_1:
            operations = fields("blkio.throttle.io_serviced")
            sizes = fields("blkio.throttle.io_service_bytes")
            values = operations.get("Read"), operations.get("Write"), sizes.get("Write")
        else:
            values = map(fields("io.stat").get, ("rios", "wios", "wbytes"))
        return Counts(*(int(value or 0) for value in values))


class Volume(LimitedDisk):
    """A disk like a cloud volume: ext4 on a loop device without a write cache, whose image
    tests/system/volume_server.c serves. Adjacent requests are merged before they count.

    The server is outside the cgroups of the nodes. So the image's pages do not count toward their
    memory limits, and a node that waits for memory cannot block the server."""

    needs = "loop", "volume"
    file_system = "ext4"

    def __init__(self, base, size=VOLUME_BYTES):
        super().__init__(base)
        self.size = size

    def create(self, stack):
        super().create(stack)
        image = Image(self.dir, 0, self.size, mount=False, file_system=self.file_system)
        self.start_server(stack, image.file)

        # Only the mount of ext4 then holds the loop device, FUSE and the image, so the kernel
        # releases them even if this process is killed.
        try:
            options = "loop,discard" + ",noinit_itable" * (self.file_system == "ext4")
            run("mount", "-t", self.file_system, "-o", options, image.file, image.dir)
            stack.callback(image.close)
        finally:
            run("umount", "--lazy", "--no-canonicalize", image.file)
        os.unlink(image.file)

        # The files of btrfs do not have the number of their device.
        source = subprocess.check_output(["findmnt", "-no", "SOURCE", image.dir], text=True)
        self.dir, self.device = image.dir, Path("/sys/block", Path(source.strip()).name)

        # Requests overlap only with direct I/O.
        run("losetup", "--direct-io=on", f"/dev/{self.device.name}")

        # The next user of the loop device would inherit these settings.
        for name, value in ("write_cache", "write through"), ("max_sectors_kb", OPERATION_KIB):
            setting = self.device / "queue" / name
            stack.callback(setting.write_text, setting.read_text())
            setting.write_text(str(value))
        stack.callback(self.remove_limits)

    def start_server(self, stack, path):
        """Starts the server, and waits until it has mounted itself over the image. The server has
        its own session, because it must survive Ctrl-C until ext4 is unmounted."""
        command = [program("tests/system/volume_server"), path]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        self.server = subprocess.Popen(command, start_new_session=True, **pipes)
        stack.enter_context(self.server)
        self.remove_limits()

    def limit(
        self, iops=IOPS, megabytes_per_s=MEGABYTES_PER_S, read_us=LATENCY_US, write_us=LATENCY_US
    ):
        """Sets the limits, which reads and writes share, and the latencies. A limit of 0 is none.
        Requests that wait for the previous limits complete at once."""
        self.server.stdin.write(b"%d %d %d %d\n" % (iops, megabytes_per_s * 1e6, read_us, write_us))
        assert self.server.stdout.readline() == b"ok\n", "the server of the volume has ended"

    def remove_limits(self):
        self.limit(0, 0, 0, 0)

    def counts(self):
        """Returns the Counts of the device so far."""
        fields = [int(field) for field in (self.device / "stat").read_text().split()]
        return Counts(fields[0], fields[4], fields[6] * 512)


DISKS = {"container": ContainerDisk, "volume": Volume}


@contextlib.contextmanager
def kept_in_cache(directories):
    """Locks the present and future database files below the directories into the page cache. Some
    virtual machines evict idle pages despite free memory, and the reads would distort the figures.
    """
    maps = {}  # the maps of each path, which together cover its file
    has_ended = threading.Event()

    def extend(path):
        with contextlib.suppress(OSError, ValueError), open(path, "rb") as file:
            offset = sum(map(len, maps.setdefault(path, [])))
            size = os.fstat(file.fileno()).st_size // mmap.PAGESIZE * mmap.PAGESIZE - offset
            if size > 0:
                flags = mmap.MAP_SHARED | MAP_LOCKED
                maps[path].append(
                    mmap.mmap(file.fileno(), size, flags, mmap.PROT_READ, offset=offset)
                )

    def follow():
        while not has_ended.wait(5):
            patterns = (f"{d}/*/*/{name}" for d in directories for name in ("data.mdb", "snap/db"))
            paths = {path for pattern in patterns for path in glob.glob(pattern)}
            for path in maps.keys() - paths:
                del maps[path]
            for path in paths:
                extend(path)

    thread = threading.Thread(target=follow)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()
        maps.clear()


def place(node, disk):
    """Puts a node that has no data yet on a disk."""
    node.dir = os.path.join(disk.dir, "data")
    node.wrapper = [*disk.wrapper, *node.wrapper]


def groups_of(nodes):
    """Returns the status of each replica of the nodes."""
    return [g for n in nodes for g in n.request("GET", "/v1/status", timeout=60).json()["groups"]]


def start_all(cluster, *options):
    """Starts all nodes, and waits until no change of a leader is due."""

    def are_checked():
        time.sleep(0.2)
        return all(group["table_checked"] for group in groups_of(cluster.nodes))

    for node in cluster.nodes:
        node.start(options)
    cluster.wait_ready()
    wait_for(are_checked, 100, "the tables to be checked")
    if "--shards" in cluster.options:
        cluster.wait_preferred_leaders()


def write_aged(cluster, keys, value_bytes):
    """Writes the keys of trilith-bench to a stopped cluster, then overwrites as many random keys,
    and stops the cluster. The many small flushes scatter the tables' pages and free pages."""

    def put(*options):
        command = [program("trilith-bench"), "--targets", cluster.leader().address]
        command += ["--keys", str(keys), "--value-bytes", str(value_bytes)]
        command += ["--connections", "256", "--idempotency", "none", *options]
        command += ["--secret-file", cluster.keys.secret_file] if cluster.keys else []
        return json.loads(subprocess.check_output(command))["responses"]

    start_all(cluster, "--flush-memory", "16MiB", "--allow-any-fs=true")
    put("--fill")
    written = 0
    while written < keys:
        written += put("--seconds", "1", "--seed", str(1000 + written))
    stop_all(cluster.nodes)


def copy_by_pages(source, target):
    """Copies and flushes a file. Larger writes would create large folios in the page cache, which
    change the cost of later writes."""
    run("dd", f"if={source}", f"of={target}", "ibs=1M", "obs=4k", "conv=fsync")
    shutil.copymode(source, target)


def start_aged(cluster, keys, value_bytes):
    """Starts a new cluster with aged tables, which are in the page cache. Set limits afterwards.
    The tables are aged in memory if they fit, which is several times faster."""
    gib = 1 + (4 * len(cluster.nodes) * keys * (value_bytes + 100) >> 30)
    base = cluster.dir if check_memory(gib) else MEMORY_DIRECTORY
    targets = [node.dir for node in cluster.nodes]
    with tempfile.TemporaryDirectory(prefix="trilith-aging-", dir=base) as scratch:
        for node in cluster.nodes:
            node.dir = os.path.join(scratch, str(node.port))
        try:
            write_aged(cluster, keys, value_bytes)
        finally:
            for node in cluster.nodes:
                node.kill()
        for node, target in zip(cluster.nodes, targets):
            # A log in memory is hardly prefilled, so its copy would grow unlike a real log.
            log = os.path.join(node.dir, "log", "data.mdb")
            os.truncate(log, max(os.path.getsize(log), LOG_PREFILL_BYTES))
            shutil.copytree(node.dir, target, copy_function=copy_by_pages)
            shutil.rmtree(node.dir)
            node.dir = target

    start_all(cluster)
    wait_logs_verified(cluster.nodes)


def terms(nodes):
    """Returns the highest term of each group."""
    found = {}
    for group in groups_of(nodes):
        found[group["group"]] = max(group["term"], found.get(group["group"], 0))
    return found
