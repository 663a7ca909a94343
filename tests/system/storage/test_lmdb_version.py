"""Checks that configure and the programs refuse LMDB 1.0 and its files, and change no file."""

import os
import signal
import struct
import subprocess
from pathlib import Path

import pytest

from lib.cluster import ROOT, Cluster, program
from lib.log_archive import new_site

pytestmark = pytest.mark.needs("cc")

# The beginning of a file of LMDB 1.0: page number, transaction id, padding, flags, bounds, magic
# number, format version.
NEWER_META = struct.pack("=QQHHIII", 0, 0, 0, 8, 0, 0xBEEFC0DE, 3)


@pytest.fixture(scope="module")
def cluster():
    """A cluster whose only node has one key, and is stopped."""
    with Cluster(1) as cluster:
        [node] = cluster.nodes
        assert node.put("stone", "granite").status == 201
        assert node.kill(signal.SIGTERM) == 0
        yield cluster


def with_version(cluster, version):
    """Returns an environment in which the loaded LMDB reports this version."""
    library = os.path.join(cluster.dir, "version.so")
    source = (
        'char *mdb_version(int *a, int *b, int *c) { *a = %d; *b = %d; *c = %d; return ""; }'
        % tuple(map(int, version.split(".")))
    )
    subprocess.run(
        ["cc", "-shared", "-fPIC", "-xc", "-o", library, "-"], input=source, text=True, check=True
    )
    return {
        "LD_PRELOAD": library,
        "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0",
    }


def expect_refused(cluster, commands, code, text, env):
    def files():
        return {path: path.stat().st_mtime_ns for path in Path(cluster.dir).rglob("*")}

    before = files()
    for name, *words in commands:
        done = subprocess.run(
            [program(name), *words],
            env={**os.environ, **env},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
        )
        assert done.returncode == code and text in done.stderr, done
        assert files() == before, words


@pytest.mark.tier(3)
def test_configure_refuses_a_newer_header(tmp_path):
    """Runs configure on links to the sources, because it refuses a source directory that is
    configured already."""
    source = tmp_path / "source"
    source.mkdir()
    for path in Path(ROOT).iterdir():
        if not path.name.startswith(("config.", "conftest", "confdefs")):
            (source / path.name).symlink_to(path)
    (source / "lmdb.h").write_text(
        "#define MDB_VERINT(a, b, c) (a << 24 | b << 16 | c)\n"
        "#define MDB_VERSION_FULL MDB_VERINT(1, 0, 1)\n"
    )
    done = subprocess.run(
        [source / "configure", f"LMDB_CFLAGS=-I{source}"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 1 and "LMDB 1.0" in done.stderr, done


def readers(node):
    """Returns the commands that open the node's data directory."""
    new = os.path.join(node.cluster.dir, "new")
    return [
        ["trilithd", "--address", node.address, "--data-dir", node.dir],
        ["trilith", "inspect", node.dir],
        ["trilith", "backup", "--dir", node.dir, new],
        ["trilith", "backup", "--dir", node.dir, "--salvage", new],
    ]


@pytest.mark.parametrize("version", ["1.0.1", "0.9.90"])
def test_the_programs_refuse_a_newer_library(cluster, version):
    [node] = cluster.nodes
    new = os.path.join(cluster.dir, "new")
    server = ["trilithd", "--address", node.address, "--data-dir", new]
    commands = [*readers(node), server, [*server, "--check-config"]]
    expect_refused(cluster, commands, 2, f"is LMDB {version}", with_version(cluster, version))


@pytest.mark.needs("zstd")
def test_a_replay_refuses_a_newer_library():
    with new_site() as site:
        site.begin()
        site.refused(reason="is LMDB 1.0.1", code=2, **with_version(site.cluster, "1.0.1"))


@pytest.mark.parametrize("name", ["log", "kv.0.0", "kv.1.0"])
def test_the_programs_refuse_a_newer_file(cluster, name):
    [node] = cluster.nodes
    # The marker would make a node rebuild its log, or set its store aside.
    Path(node.dir, "damaged").touch()
    with open(os.path.join(node.dir, name, "data.mdb"), "r+b") as file:
        intact = os.pread(file.fileno(), len(NEWER_META), 0)
        os.pwrite(file.fileno(), NEWER_META, 0)
        try:
            expect_refused(cluster, readers(node), 3, "written by LMDB 1.0", {})
        finally:
            os.pwrite(file.fileno(), intact, 0)
            Path(node.dir, "damaged").unlink()


def test_a_node_accepts_a_later_0_9_and_a_client_any_version(cluster):
    [node] = cluster.nodes
    node.start(env=with_version(cluster, "0.9.36"))
    cluster.wait_ready()
    value = subprocess.check_output(
        [program("trilith"), "-e", node.address, "get", "stone"],
        env={**os.environ, **with_version(cluster, "1.0.1")},
    )
    node.kill()
    assert value.strip() == b"granite"
