"""Runs etcd's own end-to-end tests of etcdctl against Trilith. They are built from Debian's golang-etcd-server-dev.

The tests start a program `etcd`, which here becomes a node. They use fixed ports, so they run in a network namespace.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile

from lib import namespaces

from lib.cluster import BUILD, base_directory, program
from lib.secured import replace

GOPATH = "/usr/share/gocode"
SOURCE = f"{GOPATH}/src/go.etcd.io/etcd/tests/e2e"
CHOSEN = re.compile(r"TestCtlV3(Put|Get|Del|Txn|Watch|Lease|Lock|Elect|Compact|MakeMirror)")
# etcd's test GetFormat is skipped because it expects etcd's own ids. The other skipped tests need etcd's TLS options.
LEFT_OUT = re.compile(r"GetFormat|TLS|RevokedCRL")

# This script stands in for the etcd binary. It execs trilithd, because the tests kill the process that they started,
# and prints the readiness lines that they expect. It uses etcd's peer port, because the tests give Trilith's default
# peer port to another node.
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
exec "$TRILITHD" --address "127.0.0.1:$port" --peer-listen "127.0.0.1:$((port + 1))" --view "$view" --data-dir "$data"
"""


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "tests", nargs="*", help="the names of etcd's tests, instead of the usual ones"
    )
    names = parser.parse_args().tests
    namespaces.enter()
    namespaces.run("ip", "link", "set", "lo", "up")
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:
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
            """Runs etcd's test binary. If the binary exits early, its nodes get SIGHUP from their terminals."""
            return subprocess.run(
                [tests, "-bin-dir", directory, "-test.timeout=3m", *options],
                cwd=directory,
                env=environment,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                errors="replace",
            )

        names = names or [
            name
            for name in run("-test.list=.").stdout.split()
            if CHOSEN.match(name) and not LEFT_OUT.search(name)
        ]
        passed = 0
        for name in names:
            done = run("-test.v", f"-test.run=^{name}$")
            has_passed = done.returncode == 0 and f"--- PASS: {name} " in done.stdout
            passed += has_passed
            print(
                f"passed: {name}" if has_passed else f"FAILED: {name}\n{done.stdout[:3000]}",
                flush=True,
            )
    print(f"etcd_e2e: {passed} of {len(names)} tests passed")
    sys.exit(0 if 0 < passed == len(names) else 1)


if __name__ == "__main__":
    main()
