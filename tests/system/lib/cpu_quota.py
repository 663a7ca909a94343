"""Limits the CPU time of a running process. That needs root."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path


@contextlib.contextmanager
def cpu_quota(pid: int, quota_us: int, period_us: int) -> Iterator[None]:
    """Keeps the process in a cgroup that may use `quota_us` of CPU time in each period."""
    own = Path("/proc/self/cgroup").read_text()
    if version_1 := re.search(r":cpu(?:,cpuacct)?:(.*)", own):
        home = top = Path("/sys/fs/cgroup/cpu" + version_1[1])
        settings = {"cpu.cfs_period_us": f"{period_us}", "cpu.cfs_quota_us": f"{quota_us}"}
    else:
        top = Path("/sys/fs/cgroup")
        home = top / own.split("::/")[1].strip()
        (top / "cgroup.subtree_control").write_text("+cpu")
        settings = {"cpu.max": f"{quota_us} {period_us}"}
    cgroup = top / f"trilith-quota-{pid}"
    cgroup.mkdir()
    try:
        for name, value in {**settings, "cgroup.procs": f"{pid}"}.items():
            (cgroup / name).write_text(value)
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            (home / "cgroup.procs").write_text(f"{pid}")
        cgroup.rmdir()
