"""Runs etcd's own end-to-end tests of etcdctl against Trilith. They are built from Debian's
golang-etcd-server-dev.

The tests start a program `etcd`, which here becomes a node. They use fixed ports, so they run in a
network namespace.
"""

import os
import re
import shutil
import subprocess

import pytest

from lib.cluster import BUILD, program
from lib.secured import replace

GOPATH = "/usr/share/gocode"
SOURCE = f"{GOPATH}/src/go.etcd.io/etcd/tests/e2e"
CHOSEN = re.compile(r"TestCtlV3(Put|Get|Del|Txn|Watch|Lease|Lock|Elect|Compact|MakeMirror)")
# etcd's test GetFormat is skipped because it expects etcd's own ids. The other skipped tests need
# etcd's TLS options.
LEFT_OUT = re.compile(r"GetFormat|TLS|RevokedCRL")

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("default"),
    pytest.mark.private_network,
    pytest.mark.needs("curl", "etcdctl", "/usr/bin/go", f"{GOPATH}/src/go.etcd.io/etcd"),
]


class Settings:
    tests = ()  # the names of etcd's tests to run instead of the usual ones


# This script stands in for the etcd binary. It execs trilithd, because the tests kill the process
# that they started, and prints the readiness lines that they expect. It uses etcd's peer port,
# because the tests give Trilith's default peer port to another node.
SERVER = r"""#!/bin/sh
while [ $# -gt 0 ]; do
    case $1 in
    --listen-client-urls) port=${2##*:} ;;
    --data-dir) data=$2 ;;
    --initial-cluster) members=$2 ;;
    esac
    shift
done
view=
for member in $(echo "$members" | tr , ' '); do
    view=${view:+$view,}127.0.0.1:$((${member##*:} - 1))/${member##*:}
done
(
    until curl -fs --noproxy '*' "http://127.0.0.1:$port/readyz" >/dev/null; do
        kill -0 $$ || exit
        sleep 0.05
    done
    echo enabled capabilities for version
    echo published
) &
exec "$TRILITHD" --address "127.0.0.1:$port" --peer-listen "127.0.0.1:$((port + 1))" \
    --view "$view" --data-dir "$data"
"""


@pytest.fixture
def run_suite(tmp_path):
    """A function that runs etcd's test binary. If the binary exits early, its nodes get SIGHUP from
    their terminals."""
    directory = str(tmp_path)
    tests = os.path.join(directory, "e2e.test")
    environment = {
        **os.environ,
        "GO111MODULE": "off",
        "GOPATH": GOPATH,
        "GOCACHE": os.path.abspath(f"{BUILD}/go-cache"),
        "TMPDIR": directory,
        "TRILITHD": os.path.abspath(program("trilithd")),
    }
    subprocess.run(
        ["/usr/bin/go", "test", "-c", "-vet=off", "-o", tests],
        cwd=SOURCE,
        env=environment,
        check=True,
        timeout=1800,
    )
    os.symlink(shutil.which("etcdctl"), os.path.join(directory, "etcdctl"))
    replace(os.path.join(directory, "etcd"), SERVER)
    os.chmod(os.path.join(directory, "etcd"), 0o755)

    def run(*options):
        return subprocess.run(
            [tests, "-bin-dir", directory, "-test.timeout=3m", *options],
            cwd=directory,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
        )

    return run


def test_the_end_to_end_suite_of_etcd_passes(run_suite, settings):
    listed = run_suite("-test.list=.").stdout.split()
    names = settings.tests or [n for n in listed if CHOSEN.match(n) and not LEFT_OUT.search(n)]
    assert names

    failed = []
    for name in names:
        done = run_suite("-test.v", f"-test.run=^{name}$")
        if done.returncode != 0 or f"--- PASS: {name} " not in done.stdout:
            failed.append(name)
            print(f"FAILED: {name}\n{done.stdout[:3000]}")
    print(f"etcd_e2e: {len(names) - len(failed)} of {len(names)} tests passed")
    assert not failed
