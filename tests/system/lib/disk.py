"""Disks whose power can be cut: ext4 on a loop device, one for each node.

EXT4_IOC_SHUTDOWN with NOLOGFLUSH stops all input and output of the file system at once; what was
not flushed is not there after the next mount. The device itself keeps what it was given: a volatile
cache that loses completed writes is not modelled.

An unmounted file system stays active while another mount namespace has it, so a test needs a
private namespace, which the need `loop` provides. When the last process in it ends, the kernel
releases the mounts and the loop devices.
"""

import contextlib
import ctypes
import fcntl
import mmap
import os
import signal
import struct
import subprocess
import time

from lib.cluster import Cluster

SHUTDOWN = 0x8004587D  # the number of the ioctl EXT4_IOC_SHUTDOWN
NO_LOG_FLUSH = 2
FIBMAP = 1  # the ioctl that maps a block of a file to a block of the device
MAP_LOCKED = 0x2000
CLONE_NEWNS = 0x00020000
PR_SET_PDEATHSIG = 1
MIB = 1024 * 1024
# The size of a sparse disk image. It must be large, because a node refuses writes below 128 MiB of
# free space.
IMAGE_BYTES = 512 << 20
# With these mount options, ext4 flushes only on request. "discard" is omitted, because it would
# erase blocks freed by an uncommitted journal transaction, which a power cut does not do.
OPTIONS = "loop,lazytime,commit=300"


def run(*command):
    r = subprocess.run(command, capture_output=True, text=True)
    if r.returncode != 0:
        raise OSError(f"{' '.join(command)}: {r.stderr.strip()}")


def enter():
    """Moves this process into a private mount namespace, and arranges for SIGTERM when its parent
    exits."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
    if libc.unshare(CLONE_NEWNS) != 0:
        raise OSError(ctypes.get_errno(), "unshare: " + os.strerror(ctypes.get_errno()))
    run("mount", "--make-rprivate", "/")


class Disk:
    def __init__(self, image, mount, size=IMAGE_BYTES, options=OPTIONS):
        self.options = options
        self.image, self.mount_point, self.is_mounted, self.size = image, mount, False, size
        # Locked mappings that keep the intact copy of each damaged file in the page cache.
        self.pinned = {}
        os.makedirs(mount, exist_ok=True)
        self.format()

    def format(self):
        """Creates and mounts an empty file system."""
        with open(self.image, "wb") as f:
            f.truncate(self.size)
        options = ["-J", "size=8", "-E", "nodiscard,lazy_itable_init=1"]
        run("mkfs.ext4", "-q", "-F", *options, self.image)
        self.mount()

    def mount(self):
        run("mount", "-t", "ext4", "-o", self.options, self.image, self.mount_point)
        self.is_mounted = True

    def cut(self):
        """Simulates a power cut by shutting down the file system. The caller must then kill the
        processes that use the disk."""
        fd = os.open(self.mount_point, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.ioctl(fd, SHUTDOWN, struct.pack("=I", NO_LOG_FLUSH))
        finally:
            os.close(fd)

    def unmount(self):
        while self.pinned:
            self.pinned.popitem()[1].close()
        deadline = time.monotonic() + 10
        while self.is_mounted:
            try:
                run("umount", self.mount_point)
                self.is_mounted = False
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.02)  # A killed process may briefly keep the file system busy.

    def restore(self):
        """Remounts the disk after a power cut, which discards all unflushed data."""
        self.unmount()
        self.mount()

    def overwrite(self, path, offset, change):
        """Changes a block of a file on the device, without the knowledge of the page cache.
        `change` gets the block's bytes and the position of `offset` in them, and returns new bytes.
        Returns False if the file has no block there. The intact copy stays in the cache until the
        disk is unmounted, also on a machine that evicts idle pages."""
        block_bytes = os.statvfs(self.mount_point).f_bsize
        with open(path, "rb") as file:
            (block,) = struct.unpack(
                "=I", fcntl.ioctl(file, FIBMAP, struct.pack("=I", offset // block_bytes))
            )
            self.pinned[path] = mmap.mmap(
                file.fileno(), 0, mmap.MAP_SHARED | MAP_LOCKED, mmap.PROT_READ
            )
        if block == 0:
            return False
        with open(self.image, "r+b", buffering=0) as image:
            old = os.pread(image.fileno(), block_bytes, block * block_bytes)
            os.pwrite(image.fileno(), change(old, offset % block_bytes), block * block_bytes)
        return True

    def destroy(self):
        self.unmount()
        os.unlink(self.image)


class Image:
    """A separate file system on a loop device, whose free space a test can control."""

    def __init__(self, base, number, size, mount=True, file_system="ext4"):
        self.file = os.path.join(base, f"image{number}")
        self.dir = os.path.join(base, f"disk{number}")
        self.ballast = os.path.join(self.dir, "ballast")
        with open(self.file, "wb") as f:
            f.truncate(size)
        options = ["-F", "-m", "0"] if file_system == "ext4" else []
        run(f"mkfs.{file_system}", "-q", *options, self.file)
        os.mkdir(self.dir)
        if mount:
            subprocess.run(["mount", "-o", "loop", self.file, self.dir], check=True)

    def free(self):
        status = os.statvfs(self.dir)
        return status.f_bavail * status.f_frsize

    def leave(self, free):
        """Grows a ballast file until only `free` bytes are left on the file system."""
        with open(self.ballast, "ab") as f:
            size = f.tell() + self.free() - free
            os.posix_fallocate(f.fileno(), 0, size)

    def fill_up(self):
        # The file is unbuffered, because close() would otherwise fail to write the buffer to the
        # full disk.
        with open(self.ballast, "ab", buffering=0) as f:
            try:
                while True:
                    f.write(bytes(MIB))
            except OSError:
                pass

    def release(self):
        os.unlink(self.ballast)

    def close(self):
        for _ in range(50):
            if subprocess.run(["umount", self.dir], capture_output=True).returncode == 0:
                return
            time.sleep(0.1)
        raise AssertionError(f"{self.dir} is busy")


@contextlib.contextmanager
def cluster_on_images(size, *options):
    """Yields three running nodes, and the file system of each."""
    with Cluster(3, options, start=False) as cluster:
        images = []
        try:
            for number, node in enumerate(cluster.nodes):
                images.append(Image(cluster.dir, number, size))
                node.dir = os.path.join(images[-1].dir, "data")
            for node in cluster.nodes:
                node.start()
            cluster.wait_ready()
            yield cluster, images
        finally:
            for node in cluster.nodes:
                node.kill()
            for image in images:
                image.close()
