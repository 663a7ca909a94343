#!/usr/bin/env python3
"""Runs the commands of docs/operations/install.md on three fresh Debian 12 machines, which are containers with systemd.

package.py OLDER NEWER

The arguments are directories with the packages of two versions; `make check-package` builds them. The test keeps the image
trilith-test-machine, which has nothing of Trilith.
"""

import concurrent.futures
import glob
import os
import re
import subprocess
import sys

from cluster import ROOT, wait_for
from engine import Network, commands_of, docker, need_engine

IMAGE = "trilith-test-machine"
COMPILER = "gcc libc6-dev pkg-config"
FILES = ("/usr/share/man/man1/trilith.1.gz", "/usr/share/man/man8/trilithd.8.gz", "/usr/share/trilith/alerts.yml",
         "/usr/share/bash-completion/completions/trilith", "/usr/share/bash-completion/completions/trilithd",
         "/usr/share/doc/trilith/docs/grafana.json", "/usr/share/doc/trilith/docs/operations/install.md")


def field(package, name):
    return subprocess.run(["dpkg-deb", "--field", package, name], check=True, capture_output=True, text=True).stdout.strip()


def find_package(directory, name):
    [path] = glob.glob(os.path.join(glob.escape(directory), f"{name}_*.deb"))
    return path


def build_image(packages):
    depends = {entry for package in packages for entry in field(package, "Depends").split(", ") if "trilith" not in entry}
    with open(os.path.join(ROOT, "tests", "system", "package.Dockerfile")) as file:
        docker("build", "-t", IMAGE, "--build-arg", f"DEPENDS={', '.join(sorted(depends) + COMPILER.split())}", "-",
               stdin=file, timeout=1800)


class Machine:
    def __init__(self, network, name):
        # systemd needs to mount file systems. The data needs a volume, because a node refuses the container's own file system.
        self.name, self.id = name, network.run(
            "--hostname", name, "--network-alias", name, "--cap-add", "SYS_ADMIN", "--security-opt", "apparmor=unconfined",
            "--cgroupns", "private", "--env", "container=docker", "--tmpfs", "/run", "--volume", "/var/lib/trilith", IMAGE)

    def wait_booted(self):
        command = ["docker", "exec", self.id, "systemctl", "is-active", "--quiet", "multi-user.target"]
        wait_for(lambda: subprocess.run(command, capture_output=True).returncode == 0, 30, f"{self.name} to boot")

    def run(self, commands):
        return docker("exec", "--user", "admin", "--workdir", "/home/admin", self.id, "bash", "-ec", commands)

    def receive(self, *packages):
        self.run("rm -f *.deb")
        for package in packages:
            docker("cp", package, f"{self.id}:/home/admin/")

    def service(self, name):
        return self.run(f"systemctl show --value --property {name} trilith")

    def wait_service(self, name, value):
        wait_for(lambda: self.service(name) == value, 30, f"{name}={value} on {self.name}")

    def log(self):
        return docker("exec", self.id, "journalctl", "--unit", "trilith", "--output", "cat")


class Page:
    def __init__(self, machines):
        self.machines, self.blocks = machines, commands_of("install.md")
        del self.blocks["Building the packages"]
        self.settings = self.blocks.pop("Prepare your shell")

    def operate(self, commands):
        return self.machines[0].run(self.settings + commands)

    def follow(self, heading):
        """Runs the commands under the heading where their first line says, and returns the output of each machine."""
        block = self.blocks.pop(heading)
        if block.startswith("# On db1\n"):
            outputs = [self.operate(block)]
        else:
            assert block.startswith("# On each machine\n"), block
            with concurrent.futures.ThreadPoolExecutor() as pool:
                outputs = list(pool.map(lambda machine: machine.run(block), self.machines))
        print(f"ok {heading}", flush=True)
        return outputs

    def each(self, name):
        return [machine.service(name) for machine in self.machines]

    def expect_version(self, package):
        members = self.operate("trilith -o table members")
        assert members.count(field(package, "Version")) == len(self.machines), members


def install(page, package):
    first = page.machines[0]
    for machine in page.machines:
        machine.wait_booted()
        machine.receive(package)
    page.follow("Install")
    assert (first.service("ActiveState"), first.service("UnitFileState")) == ("inactive", "disabled")
    first.run(f"ls -L {' '.join(FILES)}")
    assert first.run("systemd-analyze verify --man=no trilith.service 2>&1") == ""
    print(first.run("systemd-analyze security --offline=yes --threshold=20 /lib/systemd/system/trilith.service | tail -n 1"))
    page.follow("Create the secret")
    page.follow("Configure and start")
    page.follow("Write")
    page.expect_version(package)
    assert first.run("stat -c '%U %G %a' /var/lib/trilith /etc/trilith/secret") == "trilith trilith 700\nroot trilith 640"
    assert first.run(f"ps -o user= {first.service('MainPID')}") == "trilith"


def use_the_service(page):
    """A reload keeps the process, the sandbox allows the background work, and the node returns after a crash and a boot."""
    _, second, third = page.machines
    pid = second.service("MainPID")
    second.run("sudo systemctl reload trilith")
    wait_for(lambda: "event=reloading" in second.log(), 30, "the reload")
    page.operate("trilith scrub; trilith defrag; trilith backup saved; trilith verify saved")
    assert second.service("MainPID") == pid
    second.run(f"sudo kill -KILL {pid}")
    second.wait_service("NRestarts", "1")
    second.wait_service("ActiveState", "active")
    docker("restart", "--time", "60", third.id)
    third.wait_booted()
    assert third.service("ActiveState") == "active"
    print("ok reload, crash and boot", flush=True)


def upgrade(page, package):
    pids = page.each("MainPID")
    for machine in page.machines:
        machine.receive(package)
    assert all("keeps running its previous version" in output for output in page.follow("Install the newer package"))
    assert page.each("MainPID") == pids and set(page.each("UnitFileState")) == {"enabled"}
    [output] = page.follow("Restart the nodes")
    assert output.endswith("granite"), output
    page.expect_version(package)
    page.follow("Finish the upgrade")


def check_restarts(machine):
    """A shell takes the place of the node, so that it can exit with each code. It counts its starts in a file."""
    directory = "/run/systemd/system/trilith.service.d"
    for code, starts in ((1, 3), (2, 1), (3, 1), (4, 3)):
        command = f"/bin/sh -c 'echo {code} >>/var/lib/trilith/starts; exit {code}'"
        machine.run(f"""sudo systemctl stop trilith
            sudo mkdir -p {directory}
            printf '%s\\n' [Service] RestartSec=0 ExecStart= "ExecStart={command}" | sudo tee {directory}/test.conf
            sudo systemctl daemon-reload
            sudo systemctl reset-failed trilith
            ! sudo systemctl start trilith""")
        machine.wait_service("ActiveState", "failed")
        assert machine.run(f"sudo grep -c {code} /var/lib/trilith/starts") == str(starts), code
    machine.run(f"""sudo rm -r {directory} /var/lib/trilith/starts
        sudo systemctl daemon-reload; sudo systemctl reset-failed trilith; sudo systemctl start trilith""")
    print("ok restarts", flush=True)


def use_the_library(page, packages):
    page.machines[0].receive(*packages)
    page.operate(f"sudo apt-get install -y ./lib*.deb {COMPILER}")
    for source in page.operate("ls /usr/share/doc/trilith/examples/*.c").split():
        page.operate(f"gcc -o example {source} $(pkg-config --cflags --libs trilith); ldd example | grep 'libtrilith.so.0 => /'")
    print("ok library", flush=True)


def remove(page):
    first = page.machines[0]
    page.follow("Remove the package")
    assert set(page.each("ActiveState")) == {"inactive"}
    assert re.findall(r"event=(\w+)", first.log())[-1] == "stopped"
    first.run("test ! -e /usr/bin/trilithd; grep ^address /etc/trilith/trilith.conf")
    sums = "sudo find /var/lib/trilith /etc/trilith/secret -type f -exec sha256sum {} + | sort"
    kept = first.run(sums)
    for output in page.follow("Purge the package"):
        assert "/var/lib/trilith was kept" in output and "/etc/trilith/secret was kept" in output, output
    assert first.run(sums) == kept and "data.mdb" in kept
    assert first.run("ls /etc/trilith; find /etc/systemd -name 'trilith*'") == "secret"
    page.follow("Delete the data")


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    need_engine()
    older, newer = (find_package(directory, "trilith") for directory in sys.argv[1:])
    libraries = [find_package(sys.argv[2], name) for name in ("libtrilith0", "libtrilith-dev")]
    build_image([older, newer, *libraries])
    with Network() as network:
        page = Page([Machine(network, f"db{number}") for number in (1, 2, 3)])
        try:
            install(page, older)
            use_the_service(page)
            upgrade(page, newer)
            check_restarts(page.machines[2])
            use_the_library(page, libraries)
            remove(page)
        except Exception:
            for machine in page.machines:
                print(f"--- {machine.name}", *machine.log().splitlines()[-15:], sep="\n", flush=True)
            raise
    assert not page.blocks, f"commands that were not run: {list(page.blocks)}"
    print(f"package: installed {field(older, 'Version')}, upgraded to {field(newer, 'Version')}, and purged")


if __name__ == "__main__":
    main()
