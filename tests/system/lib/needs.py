"""Checks whether this machine meets the needs of a test, such as root or a program.

A need is a key of CHECKS, `py:NAME` for a module of Python, an absolute path for a file, or else
the name of a program.
"""

import importlib.util
import os
import re
import shutil
import subprocess

from lib.cluster import BUILD, program
from lib.memory import Cgroup
from lib.old_version import REVISION, has_history

MEMORY_DIRECTORY = "/dev/shm"
BLKIO = "/sys/fs/cgroup/blkio"  # the I/O controller of cgroups in version 1
NODE_VERSION_MIN = (26, 0)
NAMESPACES = ("unshare", "--mount", "--net", "--propagation", "private")
USER_NAMESPACE = ("--user", "--map-root-user")


def optional_module(name):
    """Imports a module, or returns None if it is not installed. pytest imports the files of all
    tiers, so a missing module must affect only the tests that have the need `py:NAME`."""
    return importlib.import_module(name) if importlib.util.find_spec(name) else None


def succeeds(*command):
    """Returns whether the command exists and exits with 0."""
    return (
        shutil.which(command[0]) is not None
        and subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, check=False
        ).returncode
        == 0
    )


def has_user_namespaces():
    return succeeds(*NAMESPACES, *USER_NAMESPACE, "true")


def wants_root(need):
    """Returns whether this need can be met only by running as root."""
    return need in ("root", "loop", "cgroups", "io_limits", "volume") or (
        need == "namespaces" and not has_user_namespaces()
    )


def missing_programs(*names):
    missing = [name for name in names if shutil.which(name) is None]
    return f"not installed: {', '.join(missing)}" if missing else None


def check_namespaces():
    if not has_user_namespaces() and not succeeds(*NAMESPACES, "true"):
        return "namespaces are not permitted"
    return missing_programs("ip", "mount", "nsenter", "setpriv")


def check_loop():
    if not succeeds("unshare", "--mount", "true"):
        return "mounts are not permitted"
    if not succeeds("losetup", "--find"):
        return "there is no free loop device"
    return missing_programs("mkfs.ext4", "mount", "umount", "setpriv")


def check_cgroups():
    try:
        with Cgroup("probe", 1 << 30):
            return None
    except OSError:
        return "a cgroup with a memory limit is not permitted"


def check_io_limits():
    has_controller = os.access(f"{BLKIO}/blkio.throttle.write_iops_device", os.W_OK) or (
        os.access("/sys/fs/cgroup/cgroup.subtree_control", os.W_OK)
        and succeeds("grep", "-qw", "io", "/sys/fs/cgroup/cgroup.controllers")
    )
    return None if has_controller else "a cgroup with an I/O limit is not permitted"


def check_volume():
    try:
        os.close(os.open("/dev/fuse", os.O_RDWR))
    except OSError:
        return "/dev/fuse cannot be opened"
    return None if os.access("/sys/block", os.W_OK) else "block devices cannot be configured"


def check_disk():
    directory = os.environ.get("TRILITH_TEST_DIR", BUILD)
    if succeeds(
        program("trilithd"),
        "--check-config",
        "--address",
        "127.0.0.1:1",
        "--allow-any-fs=false",
        "--data-dir",
        os.path.join(directory, "absent"),
    ):
        return None
    return f"{directory} is not on a real disk; TRILITH_TEST_DIR can name another directory"


def check_memory(gib=1):
    status = os.statvfs(MEMORY_DIRECTORY) if os.access(MEMORY_DIRECTORY, os.W_OK) else None
    if (
        status
        and status.f_bavail * status.f_frsize >= gib << 30
        and not status.f_flag & os.ST_NOEXEC
    ):
        return None
    return f"{MEMORY_DIRECTORY} has less than {gib} GiB of free space, or forbids programs"


def check_npm():
    version = (
        subprocess.check_output(["node", "--version"], text=True) if shutil.which("node") else ""
    )
    if tuple(map(int, re.findall(r"\d+", version))) >= NODE_VERSION_MIN and shutil.which("npm"):
        return None
    return "npm with Node {}.{} or later is not installed".format(*NODE_VERSION_MIN)


def check_history():
    return None if has_history() else f"the git history lacks the commit {REVISION}"


CHECKS = {
    "root": lambda: None,
    "browser": lambda: missing_programs("chromium", "chromedriver"),
    "cgroups": check_cgroups,
    "disk": check_disk,
    "docker": lambda: None if succeeds("docker", "info") else "there is no Docker engine",
    "history": check_history,
    "io_limits": check_io_limits,
    "loop": check_loop,
    "memory": check_memory,
    "namespaces": check_namespaces,
    "npm": check_npm,
    "tun": lambda: None
    if os.access("/dev/net/tun", os.R_OK | os.W_OK)
    else "/dev/net/tun cannot be opened",
    "volume": check_volume,
}


def obstacle(need):
    """Returns why this machine does not meet a need, or None."""
    if wants_root(need) and os.geteuid() != 0:
        return f"`{need}` needs root, or sudo without a password"
    if need in CHECKS:
        return CHECKS[need]()
    if need.startswith("/"):
        return None if os.path.exists(need) else f"{need} does not exist"
    if need.startswith("py:"):
        is_installed = importlib.util.find_spec(need[3:])
        return None if is_installed else f"the Python module {need[3:]} is not installed"
    return missing_programs(need)


def obstacles(needs):
    """Returns why this machine does not meet the needs, or an empty string."""
    return "; ".join(filter(None, map(obstacle, needs)))


def require(*needs):
    """Exits unless this machine meets the needs. This is for programs outside pytest."""
    if reasons := obstacles(needs):
        raise SystemExit(reasons)
