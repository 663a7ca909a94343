"""Machines for the test of the Debian package: containers with systemd, in which the user `admin`
has sudo."""

import subprocess

from lib.cluster import wait_for
from lib.engine import docker

CONFIG = "/etc/trilith/trilith.conf"
# A script that boots systemd in a container on a host with cgroups v1, where v2 lacks the memory
# controller.
BOOT_WITH_CGROUPS_1 = """umount -R /sys/fs/cgroup; mount -t tmpfs cgroup /sys/fs/cgroup; cd /sys/fs/cgroup; mkdir memory systemd
    mount -t cgroup -o memory cgroup memory; mount -t cgroup -o none,name=systemd cgroup systemd
    exec /lib/systemd/systemd SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1 systemd.unified_cgroup_hierarchy=0"""


class Container:
    def __init__(self, identity):
        self.id = identity

    def run(self, commands, timeout=300):
        return docker(
            *["exec", "--user", "admin", "--workdir", "/home/admin", self.id, "bash"],
            *["-eo", "pipefail", "-c", commands],
            timeout=timeout,
        )

    def succeeds(self, command):
        return (
            subprocess.run(
                ["docker", "exec", self.id, "bash", "-c", command], capture_output=True, timeout=300
            ).returncode
            == 0
        )

    def receive(self, *paths):
        """Deletes the .deb files in the machine's home directory, and copies the given files or
        directories there."""
        self.run("rm -f *.deb")
        for path in paths:
            docker("cp", path, f"{self.id}:/home/admin/")
        self.run("sudo chown -R admin: .")


class Machine(Container):
    def __init__(self, network, image, name, limits_memory=False):
        needs_version_1 = limits_memory and docker("info", "--format", "{{.CgroupVersion}}") == "1"
        command = ("sh", "-ec", BOOT_WITH_CGROUPS_1) if needs_version_1 else ()
        # systemd needs SYS_ADMIN to mount file systems. The data is on a volume, because a node
        # refuses the container's own file system.
        super().__init__(
            network.run(
                *["--hostname", name, "--network-alias", name, "--cap-add", "SYS_ADMIN"],
                *["--security-opt", "apparmor=unconfined", "--cgroupns", "private"],
                *["--env", "container=docker", "--tmpfs", "/run"],
                *["--volume", "/var/lib/trilith", "--volume", "/var/lib/trilithd"],
                *["--volume", "/srv", image],
                *command,
            )
        )
        self.name = name

    def wait(self, command, timeout=30):
        """Repeats the command as root until it succeeds."""
        wait_for(
            lambda: self.succeeds(f"{command} || {{ sleep 0.5; false; }}"),
            timeout,
            f"`{command}` on {self.name}",
        )

    def wait_booted(self):
        self.wait("systemctl is-active --quiet multi-user.target")

    def service(self, name):
        return self.run(f"systemctl show --value --property {name} trilith")

    def wait_service(self, name, value):
        self.wait(f"systemctl show --value --property {name} trilith | grep -x {value}")

    def log(self):
        return docker("exec", self.id, "journalctl", "--unit", "trilith", "--output", "cat")

    def wait_log(self, text, count=1, timeout=30):
        self.wait(
            f"test $(journalctl --unit trilith --output cat | grep -cF '{text}') -ge {count}",
            timeout,
        )
