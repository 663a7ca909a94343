"""Checks that scripts/build-h2o finds and authenticates the sources on an imitated Ubuntu mirror,
and that scripts/debian-packages gets Debian's keys and mirror from there.

apt has a root directory of its own, whose keyring has a key of this test. The real sources would
need a network, so even an accepted download ends at the checksum of the upstream archive.
"""

import hashlib
import os
import shutil
import subprocess
from email.utils import formatdate

import pytest

from lib.cluster import ROOT

pytestmark = pytest.mark.needs("apt-get", "gpg", "gpg-agent")

VERSION = "2.2.5+dfsg2-8.1ubuntu3"
SOURCES, PATCHES = "h2o_2.2.5+dfsg2.orig.tar.xz", f"h2o_{VERSION}.debian.tar.xz"


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def checksums(directory, *names):
    files = {name: (directory / name).read_bytes() for name in names}
    return "".join(
        f" {hashlib.sha256(data).hexdigest()} {len(data)} {name}\n" for name, data in files.items()
    )


class Ubuntu:
    def __init__(self, root):
        self.root = root
        self.pool, self.suite = root / "mirror/pool", root / "mirror/dists/noble"
        self.env = {"PATH": os.environ["PATH"], "HOME": root, "APT_CONFIG": root / "apt.conf"}
        self.packages = ""  # further entries of the index

    def run(self, *command, code=0):
        done = subprocess.run(command, capture_output=True, text=True, env=self.env, cwd=self.root)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr

    def create_key(self, name, keyring):
        (self.root / keyring).parent.mkdir(parents=True)
        self.run("gpg", "--batch", "--passphrase=", "--quick-generate-key", name, "ed25519")
        self.run("gpg", "--output", keyring, "--export", name)

    def write_index(self):
        indexes = "universe/source/Sources", "universe/binary-amd64/Packages"
        write(
            self.suite / indexes[0],
            f"Package: h2o\nBinary: h2o\nVersion: {VERSION}\nDirectory: pool\n"
            f"Checksums-Sha256:\n{checksums(self.pool, SOURCES, PATCHES)}",
        )
        write(
            self.suite / indexes[1],
            f"Package: h2o\nVersion: {VERSION}\nArchitecture: amd64\n\n{self.packages}",
        )
        write(
            self.suite / "Release",
            f"Origin: Ubuntu\nLabel: Ubuntu\nSuite: noble\nDate: {formatdate(usegmt=True)}\n"
            f"Architectures: amd64\nSHA256:\n{checksums(self.suite, *indexes)}",
        )

    def pack(self, name, mirror):
        """Makes a package of the directory with this name, and returns its entry for an index."""
        control = f"Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: a\nDescription: a\n"
        write(self.root / name / "DEBIAN/control", control)
        (self.root / name / "DEBIAN").chmod(0o755)
        file = self.root / mirror / f"{name}.deb"
        file.parent.mkdir(exist_ok=True)
        self.run("dpkg-deb", "--root-owner-group", "--build", name, file)
        digest, size, _ = checksums(file.parent, file.name).split()
        return f"{control}Filename: {file.name}\nSize: {size}\nSHA256: {digest}\n\n"

    def add_debian(self, key):
        """Adds Debian's next release, signed with this key, and Ubuntu's packages that lead to it."""
        keyring = "debian-archive-keyring/usr/share/keyrings/debian-archive-keyring.gpg"
        self.create_key("debian", keyring)
        script = f'#!/bin/sh\nDEF_MIRROR="copy:{self.root}/debian"\n'
        write(self.root / "debootstrap/usr/sbin/debootstrap", script)
        for name in ("debian-archive-keyring", "debootstrap"):
            self.packages += self.pack(name, "mirror")
        self.write_index()
        self.sign("archive")
        shutil.rmtree(self.root / "var")
        self.configure_apt()

        suite, index = self.root / "debian/dists/forky", "main/binary-amd64/Packages"
        write(self.root / "compiler/usr/bin/compiler", "program")
        write(suite / index, self.pack("compiler", "debian"))
        write(
            suite / "Release",
            f"Codename: forky\nDate: {formatdate(usegmt=True)}\nArchitectures: amd64\n"
            f"SHA256:\n{checksums(suite, index)}",
        )
        self.sign(key, suite)

    def sign(self, key, suite=None):
        signed, release = (suite or self.suite) / "InRelease", (suite or self.suite) / "Release"
        self.run("gpg", "--yes", "--local-user", key, "--output", signed, "--clearsign", release)

    def configure_apt(self):
        """Lets apt accept unsigned sources, which scripts/build-h2o must not inherit."""
        write(
            self.root / "apt.conf",
            f'Dir "{self.root}";\nAPT::Architecture "amd64";\nAPT::Sandbox::User "root";\n'
            'Acquire::AllowInsecureRepositories "true";\nAPT::Get::AllowUnauthenticated "true";\n',
        )
        write(
            self.root / "etc/apt/sources.list.d/ubuntu.sources",
            f"Types: deb\nURIs: copy:{self.root}/mirror\nSuites: noble\nComponents: universe\n"
            f"Signed-By: {self.root}/usr/share/keyrings/ubuntu-archive-keyring.gpg\n",
        )
        for directory in ("var/lib/apt/lists/partial", "var/cache/apt"):
            (self.root / directory).mkdir(parents=True)
        self.run("apt-get", "update")

    def build_error(self):
        return self.run("scripts/build-h2o", code=1)


@pytest.fixture
def ubuntu(tmp_path):
    system = Ubuntu(tmp_path)
    shutil.copytree(f"{ROOT}/scripts", tmp_path / "scripts")
    write(system.pool / SOURCES, "sources")
    write(system.pool / PATCHES, "patches")
    system.write_index()
    try:
        system.create_key("archive", "usr/share/keyrings/ubuntu-archive-keyring.gpg")
        system.sign("archive")
        system.configure_apt()
        yield system
    finally:
        system.run("gpgconf", "--kill", "all")


def test_signed_sources_are_downloaded_and_compared_with_the_upstream_checksum(ubuntu):
    failures = [line for line in ubuntu.build_error().splitlines() if "FAILED" in line]
    assert failures == [f"{SOURCES}: FAILED"]


def test_changed_patches_are_rejected(ubuntu):
    write(ubuntu.pool / PATCHES, "changed")
    assert "does not deliver the h2o of its index" in ubuntu.build_error()


def test_an_unsigned_index_is_rejected(ubuntu):
    (ubuntu.suite / "InRelease").unlink()
    assert "no index of Ubuntu 24.04 that is signed" in ubuntu.build_error()


def test_the_key_of_another_repository_is_rejected(ubuntu):
    ubuntu.create_key("vendor", "etc/apt/trusted.gpg.d/vendor.gpg")
    ubuntu.sign("vendor")
    assert "no index of Ubuntu 24.04 that is signed" in ubuntu.build_error()


UNPACK = "scripts/debian-packages --next unpack amd64 unpacked compiler".split()


def test_a_package_of_debian_is_fetched_with_the_keys_that_ubuntu_has(ubuntu):
    ubuntu.add_debian("debian")
    ubuntu.run(*UNPACK)
    assert (ubuntu.root / "unpacked/usr/bin/compiler").read_text() == "program"


def test_an_index_of_debian_with_another_key_is_rejected(ubuntu):
    ubuntu.add_debian("archive")
    assert "cannot read all indexes" in ubuntu.run(*UNPACK, code=1)
