"""A disk with slow reads: ext4 on a loop device, whose image a FUSE server provides.

Unlike dm-delay, FUSE is in nearly every kernel. The loop device uses direct I/O, so reads overlap. The server delays neither writes nor
flushes. Call lib.disk.enter() first, so that the mounts end with the process.
"""

import collections
import contextlib
import errno
import os
import select
import stat
import struct
import subprocess
import sys
import threading
import time

FORGET, GETATTR, OPEN, READ, WRITE, STATFS, RELEASE, FSYNC, INIT, INTERRUPT = (
    2,
    3,
    14,
    15,
    16,
    17,
    18,
    20,
    26,
    36,
)
# The FUSE features to enable: FUSE_ASYNC_READ, FUSE_BIG_WRITES, FUSE_ASYNC_DIO and FUSE_MAX_PAGES.
FEATURES = 1 << 0 | 1 << 5 | 1 << 15 | 1 << 22
REQUEST_BYTES = 1 << 20
SPARE_BYTES = 8 << 30  # the free space to leave in the sparse disk image


def serve(fuse, image, delay):
    """Serves a file system whose root is the file `image`, until it is unmounted or standard input is closed."""
    reads = collections.deque()

    def respond(unique, body=b"", error=0):
        # The kernel rejects the reply to an interrupted request with ENOENT.
        with contextlib.suppress(FileNotFoundError):
            os.writev(fuse, [struct.pack("=IiQ", 16 + len(body), -error, unique), body])

    def flush(unique):
        os.fdatasync(image)
        respond(unique)

    buffer = memoryview(bytearray(REQUEST_BYTES + 4096))
    while True:
        while reads and reads[0][0] <= time.monotonic():
            _, unique, offset, size = reads.popleft()
            respond(unique, os.pread(image, size, offset))
        ready = select.select(
            [fuse, 0], [], [], max(0, reads[0][0] - time.monotonic()) if reads else None
        )[0]
        if 0 in ready:
            return
        if not ready:
            continue
        os.readv(fuse, [buffer])
        opcode, unique = struct.unpack_from("=4xIQ", buffer)
        offset, size = struct.unpack_from("=QI", buffer, 48)
        if opcode == READ:
            reads.append((time.monotonic() + delay, unique, offset, size))
        elif opcode == WRITE:
            respond(unique, struct.pack("=I4x", os.pwrite(image, buffer[80 : 80 + size], offset)))
        elif opcode == FSYNC:
            threading.Thread(target=flush, args=(unique,)).start()
        elif opcode == INIT:
            respond(
                unique,
                struct.pack("=4I2H2IH34x", 7, 31, 0, FEATURES, 4096, 4096, REQUEST_BYTES, 1, 256),
            )
        elif opcode == GETATTR:
            respond(
                unique,
                struct.pack(
                    "=Q8x2Q44x2I20x", 86400, 1, os.fstat(image).st_size, stat.S_IFREG | 0o600, 1
                ),
            )
        elif opcode in (OPEN, STATFS, RELEASE):
            respond(unique, bytes({OPEN: 16, STATFS: 80, RELEASE: 0}[opcode]))
        elif opcode not in (FORGET, INTERRUPT):
            respond(unique, error=errno.ENOSYS)


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, **options).stdout


@contextlib.contextmanager
def slow_copy(source, target, delay):
    """Mounts a copy of the directory `source` at `target`. Each read from its disk takes `delay` seconds longer."""
    image, served = f"{target}.image", f"{target}.fuse"
    with open(image, "wb") as file, open(served, "wb"):
        file.truncate(
            (2 * int(run("du", "-sm", "--apparent-size", source).split()[0]) << 20) + SPARE_BYTES
        )
        run(
            "mkfs.ext4",
            "-q",
            "-F",
            "-b",
            "4096",
            "-T",
            "largefile",
            "-E",
            "nodiscard",
            "-d",
            source,
            image,
        )
        os.fsync(file)
    os.mkdir(target)
    with contextlib.ExitStack() as stack:
        with open("/dev/fuse", "r+b", buffering=0) as fuse:
            fd = fuse.fileno()
            run(
                "mount",
                "-i",
                "-t",
                "fuse",
                "-o",
                f"fd={fd},rootmode=100600,user_id=0,group_id=0",
                "slow",
                served,
                pass_fds=[fd],
            )
            # The FUSE server has its own session, because it must survive Ctrl-C until the file system is unmounted.
            stack.enter_context(
                subprocess.Popen(
                    [sys.executable, __file__, str(fd), image, str(delay)],
                    pass_fds=[fd],
                    stdin=subprocess.PIPE,
                    start_new_session=True,
                )
            )
        stack.callback(run, "umount", "--lazy", served)
        device = run("losetup", "--find", "--show", "--direct-io=on", served).strip()
        try:
            assert (
                run("losetup", "-nO", "DIO", device).strip() == "1"
            ), "the loop device does not use direct I/O"
            run("mount", "-t", "ext4", "-o", "noatime,noinit_itable", device, target)
        finally:
            run(
                "losetup", "--detach", device
            )  # The kernel defers detaching the loop device until it is unmounted.
        stack.callback(run, "umount", target)
        os.rmdir(os.path.join(target, "lost+found"))
        yield


if __name__ == "__main__":
    try:
        serve(int(sys.argv[1]), os.open(sys.argv[2], os.O_RDWR), float(sys.argv[3]))
    except OSError as error:
        # ENODEV and ECONNABORTED only mean that the file system was unmounted.
        if error.errno not in (errno.ENODEV, errno.ECONNABORTED):
            raise
