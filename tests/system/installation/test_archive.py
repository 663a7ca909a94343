"""Checks the archive of scripts/build-archive.

Unpacked in another directory, its programs load only glibc from outside, and work with TLS.
"""

import os
import re
import subprocess
import tempfile

import pytest

from lib.cluster import BUILD, ROOT, base_directory, free_ports
from lib.engine import docker

pytestmark = pytest.mark.needs("dpkg-query", "patchelf")

GLIBC = re.compile(r"lib(c|m|dl|rt|pthread|resolv)\.so\.\d+")

# A shell script that tests the programs of the release archive. It runs in an empty directory, and
# its arguments are the programs' directory and a free port.
SESSION = """
PATH=$1:$PATH
export TRILITH_ENDPOINTS=127.0.0.1:$2 TRILITH_TOKEN_FILE=keys/root.token
trilith init keys >/dev/null
trilith init other >/dev/null
trilithd --address "$TRILITH_ENDPOINTS" --view "$TRILITH_ENDPOINTS" --data-dir data --secret-file keys/secret 2>log &
node=$!
trap 'kill $node; wait $node || { cat log >&2; exit 1; }' EXIT
until grep -qs ' event=ready' log; do kill -0 $node; sleep 0.1; done
trilith --ca keys/ca.pem put stone granite >/dev/null
if trilith --ca other/ca.pem get stone; then exit 1; fi
if TRILITH_ENDPOINTS=https://$TRILITH_ENDPOINTS trilith get stone; then exit 1; fi
trilith --ca keys/ca.pem get stone
"""

# A shell script that makes a backup through a symbolic link, without the release archive's programs
# in PATH. It needs zstd, which minimal container images lack.
BACKUP = """
mkdir backups
touch empty.conf
ln -s "$1/trilith" link
PATH=${PATH#*:} TRILITH_CA=keys/ca.pem BACKUP_DESTINATION=$PWD/backups ./link archive run --backup-config empty.conf >&2
zstd -dc backups/*/1/*.backup.zst | trilith verify - >&2
test -f "$1/../share/man/man1/trilith.1"
"""


class Settings:
    image = (
        "debian:trixie-slim"  # the Docker image in which `scripts/test archive` runs the programs
    )


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, done
    return done.stdout.strip()


@pytest.fixture(scope="module")
def archive():
    with tempfile.TemporaryDirectory(dir=base_directory()) as directory:
        yield run(f"{ROOT}/scripts/build-archive", BUILD, f"{directory}/out")


@pytest.fixture(scope="module")
def top(archive):
    """The directory of the unpacked archive."""
    with tempfile.TemporaryDirectory(prefix="another place", dir=base_directory()) as directory:
        run("tar", "-xzf", archive, "-C", directory, "--strip-components=1")
        yield os.path.realpath(directory)


def test_only_glibc_comes_from_outside(top):
    for name in ("trilithd", "trilith"):
        libraries = dict(
            re.findall(
                r"(\S+) => (.*?)(?: \(0x\w+\))?$", run("ldd", f"{top}/bin/{name}"), re.MULTILINE
            )
        )
        assert "libssl.so.3" in libraries, libraries
        for soname, path in libraries.items():
            assert os.path.realpath(path).startswith(f"{top}/lib/") != bool(
                GLIBC.fullmatch(soname)
            ), (soname, path)


def test_the_licenses_are_included(top):
    names = os.listdir(f"{top}/share/licenses")
    for part in ("trilith", "h2o", "libssl", "libcurl", "chart.js", "SOURCES"):
        assert any(part in name for name in names), (part, names)


@pytest.mark.needs("zstd")
def test_the_unpacked_programs_work(top, tmp_path):
    shell = ["timeout", "120", "sh", "-ec", SESSION + BACKUP, "sh"]
    assert run(*shell, f"{top}/bin", str(free_ports(1)[0]), cwd=tmp_path) == "granite"


@pytest.mark.tier(4)
@pytest.mark.timing("default")
@pytest.mark.needs("docker")
def test_the_programs_work_in_a_minimal_container(archive, settings):
    """The container has no network, and gets no further packages."""
    unpack = "mkdir /opt/t /var/tmp/t; tar -xzf - -C /opt/t --strip-components=1; cd /var/tmp/t"
    options = ["--rm", "--interactive", "--network", "none", "--env", "TRILITH_ALLOW_ANY_FS=yes"]
    shell = ["timeout", "120", "sh", "-ec", unpack + SESSION, "sh", "/opt/t/bin", "8080"]
    with open(archive, "rb") as file:
        assert docker("run", *options, settings.image, *shell, stdin=file) == "granite"
