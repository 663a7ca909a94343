"""Private namespaces for a system test. Their mounts and links disappear when the test's last process ends."""

import os
import subprocess
import sys

from lib.needs import NAMESPACES, USER_NAMESPACE, has_user_namespaces

INSIDE = "TRILITH_TEST_INSIDE"


def hide_installation():
    """Hides /etc/trilith in this mount namespace, because trilith would otherwise use the
    configuration of an installed node."""
    if os.path.isdir("/etc/trilith"):
        run("mount", "-t", "tmpfs", "-o", "mode=755", "empty", "/etc/trilith")


def enter():
    """Restarts this program in a user, a mount and a network namespace of its own. Where user
    namespaces are not permitted, root is required. Tests have the marker `private_network`
    instead."""
    if INSIDE in os.environ:
        hide_installation()
        return
    command = [*NAMESPACES, *USER_NAMESPACE * has_user_namespaces()]
    os.execvpe(command[0], [*command, sys.executable, *sys.argv], {**os.environ, INSIDE: "1"})


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(command)}: {done.stderr.strip()}")


class Network:
    """Hosts in separate network namespaces. Each is attached to a bridge by a virtual cable that a test can
    disconnect."""

    HOST = "10.85.0.{}"

    def __init__(self, count):
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge", "type", "bridge")
        run("ip", "address", "add", self.HOST.format(1) + "/24", "dev", "bridge")
        run("ip", "link", "set", "bridge", "up")
        self.hosts, self.holders = [], []
        for i in range(count):
            self.add(i)

    def add(self, i):
        holder = subprocess.Popen(
            [
                "setpriv",
                "--pdeathsig",
                "KILL",
                "unshare",
                "--net",
                "sh",
                "-c",
                "echo; exec sleep 100000",
            ],
            stdout=subprocess.PIPE,
        )
        self.holders.append(holder)
        self.hosts.append(self.HOST.format(11 + i))
        holder.stdout.readline()  # The child prints a line once its network namespace exists.
        run(
            "ip",
            "link",
            "add",
            f"cable{i}",
            "type",
            "veth",
            "peer",
            "name",
            "eth0",
            "netns",
            str(holder.pid),
        )
        run("ip", "link", "set", f"cable{i}", "master", "bridge", "up")
        run(*self.inside(i), "ip", "address", "add", f"{self.hosts[i]}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run(*self.inside(i), "ip", "link", "set", device, "up")

    def inside(self, i):
        return ["nsenter", f"--net=/proc/{self.holders[i].pid}/ns/net", "--"]

    def pull(self, i):
        run("ip", "link", "set", f"cable{i}", "down")

    def plug(self, i):
        run("ip", "link", "set", f"cable{i}", "up")

    def close(self):
        for holder in self.holders:
            holder.kill()
            holder.wait()
        run("ip", "link", "del", "bridge")
