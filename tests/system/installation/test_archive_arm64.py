"""Runs the static programs for arm64 under qemu.

qemu keeps a record for each mapped page, so the published server cannot open its tables there. The
cluster therefore consists of its twin: the same objects and libraries, except that the sizes of
the maps are those of TL_SMALL_MAPS. `scripts/build-archive arm64` has left the objects in
build-static.
"""

import shutil
from pathlib import Path

import pytest

from lib.cluster import BUILD, ROOT
from lib.load import Load
from lib.static_archive import find_archive, run, unpack

pytestmark = [pytest.mark.tier(4), pytest.mark.needs("qemu-aarch64")]


class Settings:
    directory = BUILD  # the directory with the archive


@pytest.fixture(scope="module")
def published(settings, tmp_path_factory):
    """The directory with the programs of the archive."""
    top = tmp_path_factory.mktemp("arm64")
    unpack(find_archive(settings.directory, "arm64"), top)
    return top / "bin"


@pytest.fixture(scope="module")
def twin():
    """The path of the server with small maps."""
    build = Path(ROOT, "build-static/arm64/build")
    copy = build.with_name("twin")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(build, copy)
    (copy / "src/trilithd/trilithd-options.o").unlink()
    run("make", "-C", copy, "CPPFLAGS=-DTL_STATIC -DTL_SMALL_MAPS", "trilithd")
    return copy / "trilithd"


def test_the_published_programs_start(published):
    for name in ("trilithd", "trilith"):
        assert run("qemu-aarch64", published / name, "--version").startswith(f"{name} ")
    assert "--data-dir" in run("qemu-aarch64", published / "trilithd", "--help")


def test_the_published_command_line_administers_a_cluster_of_twins(
    published, twin, new_cluster, seed, tmp_path
):
    def start(*options):
        cluster = new_cluster(3, ["--map-size", "256MiB", *options], start=False, secured=True)
        for node in cluster.nodes:
            node.wrapper, node.program = ["qemu-aarch64"], twin
            node.start()
        return cluster

    def trilith(cluster, *words):
        endpoints = ",".join(node.address for node in cluster.nodes)
        options = "-e", endpoints, "--secret-file", cluster.keys.secret_file, "--timeout", "60"
        return run("qemu-aarch64", published / "trilith", *options, *words)

    first = start()
    first.wait_ready()
    trilith(first, "put", "stone", "granite")
    with Load(first, clients=2, seed=seed, pause=0.01) as load:
        load.wait_progress()
        leader = first.leader(60)
        leader.kill()
        load.wait_progress()
        first.wait_ready([leader.start()])
    load.check()
    first.wait_equal()
    trilith(first, "backup", tmp_path / "first.backup")
    first.stop()

    second = start("--await-restore")
    trilith(second, "restore", tmp_path / "first.backup")
    assert trilith(second, "get", "stone") == "granite"
