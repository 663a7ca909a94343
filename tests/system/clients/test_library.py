"""Tests libtrilith as a program uses it: installed, found by pkg-config, and linked as a shared and
as a static library."""

import concurrent.futures
import os
import re
import shlex
import subprocess

import pytest

from lib.cluster import BUILD, ROOT, Cluster

pytestmark = [pytest.mark.needs("cc", "nm", "readelf")]


def output(*command, **variables):
    return subprocess.check_output(command, env={**os.environ, **variables}, text=True, timeout=300)


class Installation:
    def __init__(self, root):
        self.root = root
        targets = ["install-libLIBRARIES", "install-sharedlibPROGRAMS", "install-data-hook"]
        targets += ["install-pkgconfigDATA", "install-pkgincludeHEADERS"]
        output("make", "-s", "-C", BUILD, f"DESTDIR={root}", *targets, MAKEFLAGS="")
        self.libdir = next(path for path, _, names in os.walk(root) if "libtrilith.so" in names)

    def compile(self, source, name, is_static=False):
        command = ["pkg-config", "--cflags", "--libs", *["--static"] * is_static, "trilith"]
        variables = {
            "PKG_CONFIG_LIBDIR": f"{self.libdir}/pkgconfig",
            "PKG_CONFIG_SYSROOT_DIR": self.root,
        }
        flags = shlex.split(output(*command, **variables))
        flags = ["-l:libtrilith.a" if is_static and flag == "-ltrilith" else flag for flag in flags]
        path = os.path.join(self.root, name)
        warnings = ["-Wall", "-Wextra", "-Wpedantic", "-Werror"]
        output("cc", "-std=c11", *warnings, "-o", path, os.path.join(ROOT, source), *flags)
        assert ("[libtrilith.so.2]" in output("readelf", "-d", path)) != is_static
        return path


@pytest.fixture(scope="module")
def cluster():
    with Cluster(3) as cluster:
        cluster.leader()
        yield cluster


@pytest.fixture(scope="module")
def installation(cluster):
    return Installation(os.path.join(cluster.dir, "root"))


def test_only_the_functions_of_the_header_are_exported(installation):
    with open(f"{ROOT}/include/trilith/client.h") as file:
        declared = set(re.findall(r"\b(trilith_\w+)\(", file.read()))
    symbols = output(
        "nm",
        "-D",
        "--defined-only",
        "--format=just-symbols",
        f"{installation.libdir}/libtrilith.so",
    ).split()
    assert {symbol.split("@")[0] for symbol in symbols} == declared | {"TRILITH_2"}


def test_example_transfers_within_its_limit(installation, cluster):
    """Tests examples/transfer.c with eight concurrent transfers of 30 against an overdraft limit of
    100, and with a listing of several pages."""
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
    ]


def test_conditions_and_operations_have_typed_results(installation, cluster):
    path = installation.compile("tests/system/clients/library_types.c", "types")
    output(path, cluster.nodes[0].address, LD_LIBRARY_PATH=installation.libdir)


def test_pages_of_a_cluster_with_shards_show_one_state(installation, new_cluster):
    node = new_cluster(2, ["--replicas", "1"]).nodes[0]
    path = installation.compile("tests/system/clients/library_types.c", "types")
    output(path, node.address, "pages", LD_LIBRARY_PATH=installation.libdir)


def test_a_client_skips_another_cluster_until_its_own_is_gone(installation, new_cluster):
    own, (other,) = new_cluster(3).nodes, new_cluster(1).nodes
    other.put("lock", "another holder")
    path = installation.compile("tests/system/clients/library_change.c", "change")
    endpoints = ",".join(node.address for node in (own[0], other, *own[1:]))
    with subprocess.Popen(
        [path, endpoints],
        env={**os.environ, "LD_LIBRARY_PATH": installation.libdir},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as client:
        for victims in (own[:1], own[1:]):
            assert client.stdout.readline().startswith("stop")
            for node in victims:
                node.kill()
            print(file=client.stdin, flush=True)
    assert client.returncode == 0


@pytest.mark.needs("g++")
def test_the_header_is_valid_cplusplus():
    warnings = ["-Wall", "-Wextra", "-Wpedantic", "-Werror"]
    header = f"{ROOT}/include/trilith/client.h"
    assert output("g++", "-std=c++11", *warnings, "-fsyntax-only", "-xc++", header) == ""
