"""Builds the Debian packages and machine images, and runs the commands of the manual on such
machines.

`python3 -m lib.package DIRECTORY` builds the packages of a release into that directory.
"""

import concurrent.futures
import contextlib
import glob
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
import zlib

from lib.cluster import ROOT
from lib.engine import blocks_of, docker
from lib.package_machine import Container

SUITES = {"12": "bookworm", "13": "trixie"}
COMPILER = "gcc libc6-dev pkg-config"
SESSION_TOOLS = "python3-pytest python3-pytest-timeout python3-pytest-xdist iproute2"
OBJECT_STORAGE = "Encrypted backups in object storage"
# This shell code confirms the question of `trilith recover`.
YES = (
    'sudo() { if [ "$2" = recover ]; then command sudo "$@" <<<yes; else command sudo "$@"; fi; }\n'
)
# The sections of install.md that are only for the archive. test_archive_service.py runs them.
ARCHIVE_SECTIONS = (
    "Trying Trilith",
    "Install the archive",
    "Install the newer archive",
    "Remove the archive's files",
)
# The pages of the manual whose commands are tested. The excluded pages describe installations
# without the Debian package, or have a test of their own.
PAGES = sorted(
    set(glob.glob("*.md", root_dir=f"{ROOT}/docs/operations"))
    - {"autoscaling.md", "containers.md", "kubernetes.md", "platforms.md"}
)


def in_parallel(function, items):
    with concurrent.futures.ThreadPoolExecutor(len(items)) as pool:
        return list(pool.map(function, items))


def field(package, name):
    return subprocess.run(
        ["dpkg-deb", "--field", package, name], check=True, capture_output=True, text=True
    ).stdout.strip()


def program_version(package):
    """Returns the version of the package's programs, which lacks the name of the system."""
    return field(package, "Version").partition("+debian")[0]


def find_package(directory, name):
    [path] = glob.glob(os.path.join(glob.escape(directory), f"{name}_*.deb"))
    return path


def debian_release():
    """Returns the release of Debian to test."""
    release = os.environ.get("RELEASE") or platform.freedesktop_os_release().get("VERSION_ID", "")
    assert release in SUITES, f"RELEASE is '{release}', but must be 12 or 13"
    return release


def build_image(stage, depends=(), suite=None):
    suite = suite or SUITES[debian_release()]
    depends = ", ".join(sorted(depends))
    # Concurrent tests need different packages, and must not replace each other's image.
    image = f"trilith-test-{stage}:{suite}-{zlib.crc32(depends.encode()):08x}"
    with open(f"{ROOT}/tests/system/installation/package.Dockerfile") as file:
        docker(
            *["build", "--tag", image, "--target", stage, "--build-arg", f"SUITE={suite}"],
            *["--build-arg", f"DEPENDS={depends}", "-"],
            stdin=file,
            timeout=1800,
        )
    return image


def build_machine_image(packages, more=()):
    """Builds a Docker image in which the given Debian packages, their recommended packages, the
    test's tools and the packages named in `more` can be installed offline."""
    depends = {
        entry
        for package in packages
        for name in ("Depends", "Recommends")
        for entry in field(package, name).split(", ")
        if entry and "trilith" not in entry
    }
    return build_image("machine", depends | {*COMPILER.split(), *SESSION_TOOLS.split(), *more})


def build_packages(commands, directory):
    """Builds the Debian packages by running the commands in a fresh clone on a minimal system.
    Returns the directory of the packages."""
    subprocess.run(
        [
            *["git", "-c", "advice.detachedHead=false", "clone", "-q", "--no-local"],
            *["--single-branch", ROOT, f"{directory}/trilith"],
        ],
        check=True,
    )
    builder = Container(
        docker("run", "--detach", "--init", build_image("minimal"), "sleep", "infinity")
    )
    try:
        builder.receive(f"{directory}/trilith")
        builder.run(f"cd trilith\n{commands}", timeout=3600)
        builder.run(
            "cd trilith; scripts/install-packages --no-tests lintian; "
            "lintian --fail-on error,warning build/deb/*.changes",
            timeout=1800,
        )
        docker("cp", f"{builder.id}:/home/admin/trilith/build/deb", directory)
    finally:
        docker("rm", "--force", builder.id)
    return f"{directory}/deb"


class Manual:
    def __init__(self):
        self.blocks = {
            (page, heading): blocks for page in PAGES for heading, blocks in blocks_of(page).items()
        }
        self.unused = {
            (*section, number)
            for section, blocks in self.blocks.items()
            for number in range(1, len(blocks) + 1)
            if section[1] not in ARCHIVE_SECTIONS
        }
        self.settings = self.use_block("install.md", "Prepare your shell", 1)
        self.build_commands = self.use_block("install.md", "Building the Debian packages", 1)
        self.machines, self.cluster = {}, []

    def use_block(self, page, heading, number):
        self.unused.discard((page, heading, number))
        return self.blocks[page, heading][number - 1]

    def follow(self, page, heading, *numbers, settings="", each=None):
        """Runs the manual's command blocks under a heading, or only those with these numbers. Each
        runs in a new shell on the machines that its first line names. Returns the combined output
        of the last block."""
        for number in numbers or range(1, len(self.blocks[page, heading]) + 1):
            block = self.use_block(page, heading, number)
            place = re.match(r"# On (each machine|db\d)\n", block)
            assert place, f"{page}: the first line does not say where to run the block:\n{block}"
            machines = (
                (each or self.cluster) if place[1] == "each machine" else [self.machines[place[1]]]
            )
            outputs = in_parallel(
                lambda machine, block=block: machine.run(settings + block), machines
            )
        return "\n".join(outputs)

    def sign_and_archive(self, each=None):
        """Enables signatures on all machines, and the log archive on the machines `each`."""
        self.follow("backup.md", "Signing backups", 1)
        for machine in self.cluster[1:]:
            self.cluster[0].run(f"scp signing.key {machine.name}:")
        self.follow("backup.md", "Signing backups", 2)
        self.follow("backup.md", "The log archive", each=each)

    def trilith(self, words):
        return self.cluster[0].run(f"sudo trilith {words}")

    def each(self, name):
        return [machine.service(name) for machine in self.cluster]

    def expect_version(self, package):
        members = self.trilith("members")
        assert members.count(program_version(package)) == len(self.cluster), members

    def wait_voters(self, *addresses):
        voters = "trilith members | awk '/^db/ { print $1, /voter/ }' | sort | xargs"
        self.cluster[0].wait(
            f"test \"$({voters})\" = '{' '.join(f'{address} 1' for address in addresses)}'"
        )


@contextlib.contextmanager
def packages_to_test(existing):
    """Yields a directory with the packages. They are built as the manual says, unless `existing`
    names such a directory."""
    if existing:
        yield existing
        return
    assert os.path.exists(f"{ROOT}/.git"), "the packages are built from a clone of a Git checkout"
    with tempfile.TemporaryDirectory(prefix="trilith-package-") as directory:
        yield build_packages(Manual().build_commands, directory)


if __name__ == "__main__":
    with packages_to_test("") as built:
        shutil.copytree(built, sys.argv[1], dirs_exist_ok=True)
