"""Tests libtrilith as a program uses it: installed, found by pkg-config, and linked as a shared and as a static
library."""

import concurrent.futures
import os
import re
import shlex
import subprocess

from lib.cluster import ROOT, Cluster, program


def output(*command, **variables):
    return subprocess.check_output(command, env={**os.environ, **variables}, text=True, timeout=300)


class Installation:
    def __init__(self, root):
        self.root = root
        output(
            "make",
            "-s",
            "-C",
            os.path.dirname(program("trilith")),
            f"DESTDIR={root}",
            "install-libLIBRARIES",
            "install-sharedlibPROGRAMS",
            "install-data-hook",
            "install-pkgconfigDATA",
            "install-pkgincludeHEADERS",
            MAKEFLAGS="",
        )
        self.libdir = next(path for path, _, names in os.walk(root) if "libtrilith.so" in names)

    def compile(self, source, name, is_static=False):
        flags = shlex.split(
            output(
                "pkg-config",
                "--cflags",
                "--libs",
                *["--static"] * is_static,
                "trilith",
                PKG_CONFIG_LIBDIR=f"{self.libdir}/pkgconfig",
                PKG_CONFIG_SYSROOT_DIR=self.root,
            )
        )
        flags = ["-l:libtrilith.a" if is_static and flag == "-ltrilith" else flag for flag in flags]
        path = os.path.join(self.root, name)
        output(
            "cc",
            "-std=c11",
            "-Wall",
            "-Wextra",
            "-Wpedantic",
            "-Werror",
            "-o",
            path,
            os.path.join(ROOT, source),
            *flags,
        )
        assert ("[libtrilith.so.1]" in output("readelf", "-d", path)) != is_static
        return path


def exports_the_header_only(installation):
    with open(f"{ROOT}/include/trilith/client.h") as file:
        declared = set(re.findall(r"\b(trilith_\w+)\(", file.read()))
    symbols = output(
        "nm",
        "-D",
        "--defined-only",
        "--format=just-symbols",
        f"{installation.libdir}/libtrilith.so",
    ).split()
    assert {symbol.split("@")[0] for symbol in symbols} == declared | {"TRILITH_1"}, (
        symbols,
        declared,
    )


def the_example_transfers(installation, cluster):
    """Tests examples/transfer.c with eight concurrent transfers of 30 against an overdraft limit of 100, and with a
    listing of several pages."""
    shared, static = (
        installation.compile("examples/transfer.c", name, name == "static")
        for name in ("shared", "static")
    )
    variables = {
        **os.environ,
        "LD_LIBRARY_PATH": installation.libdir,
        "TRILITH_ENDPOINTS": ",".join(node.address for node in cluster.nodes),
    }

    def transfer(path, *words):
        return subprocess.run(
            [path, *words], env=variables, capture_output=True, text=True, timeout=120
        )

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        runs = list(pool.map(lambda _: transfer(shared, "alice", "bob", "30"), range(8)))
    assert sorted(run.stdout.split("\n")[0] for run in runs if run.returncode == 0) == [
        f"transfer {i}" for i in (1, 2, 3)
    ], runs
    assert sum("the balance is too low" in run.stderr for run in runs) == 5, runs
    for i in range(120):
        assert cluster.nodes[0].put(f"{{bank}}/accounts/z{i:03}", "0").status == 201
    lines = transfer(static, "bob", "carol", "5").stdout.splitlines()
    assert lines == [
        "transfer 4",
        "alice -90",
        "bob 85",
        "carol 5",
        *(f"z{i:03} 0" for i in range(120)),
    ], lines


def main():
    with Cluster(3) as cluster:
        cluster.leader()
        installation = Installation(os.path.join(cluster.dir, "root"))
        exports_the_header_only(installation)
        the_example_transfers(installation, cluster)
        output(
            installation.compile("tests/system/clients/library_types.c", "types"),
            cluster.nodes[0].address,
            LD_LIBRARY_PATH=installation.libdir,
        )
    print("library: ok")


if __name__ == "__main__":
    main()
