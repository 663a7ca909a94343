"""Runs the static programs of scripts/build-archive as an ordinary user, in a root directory that
has no C library. `scripts/test archive` builds the archive, and fetches BusyBox."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from lib.cluster import BUILD, base_directory, wait_for
from lib.name_server import DOMAIN, NameServer
from lib.static_archive import find_archive, run, unpack
from lib.terminal import Terminal

BUSYBOX = f"{BUILD}/busybox/bin/busybox"

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.private_network,
    pytest.mark.needs("root", "dpkg", BUSYBOX),
]

USER = 4711
PREFIX = "/opt/another place"

# The programs would fail or crash if they followed these files, which name modules of the host.
HOST_FILES = {
    "etc/nsswitch.conf": "hosts: module\npasswd: module\ngroup: module\ninitgroups: module\n",
    "usr/lib/ssl/openssl.cnf": "config_diagnostics = 1\nopenssl_conf = init\n[init]\n"
    "providers = providers\n[providers]\nmodule = module\n[module]\nactivate = 1\n",
    "etc/resolv.conf": "nameserver 127.0.0.10\n",
}


class Settings:
    directory = f"{BUILD}/archive"  # the directory with the archive


class Root:
    """A root directory with the unpacked archive, BusyBox, /dev and /proc."""

    def __init__(self, path, archive):
        self.path, self.top = path, Path(f"{path}{PREFIX}")
        path.chmod(0o755)
        unpack(archive, self.top)
        for name in ("bin", "dev", "home", "proc", "tmp", "usr/lib/ssl", "etc"):
            (path / name).mkdir(parents=True)
        for name, text in HOST_FILES.items():
            (path / name).write_text(text)
        shutil.copy(BUSYBOX, path / "bin")
        run("chroot", path, "/bin/busybox", "--install", "/bin")
        os.chown(path / "home", USER, USER)
        os.chown(path / "tmp", USER, USER)

    def command(self, *words):
        """Returns a command that runs the words as the user. All its processes and mounts end with
        it, because it has namespaces of its own."""
        mount = 'mount --rbind /dev "$0/dev" && mount -t proc proc "$0/proc" && exec "$@"'
        return [
            *["unshare", "--mount", "--pid", "--kill-child", "sh", "-c", mount, self.path],
            *["chroot", f"--userspec={USER}:{USER}", self.path, "/bin/env", "-i"],
            *[f"PATH={PREFIX}/bin:/bin", "HOME=/home", "TERM=xterm", "TRILITH_ALLOW_ANY_FS=yes"],
            *words,
        ]

    def run(self, script):
        return run(*self.command("sh", "-exc", f"cd /home\n{script}"), stdin=subprocess.DEVNULL)

    def add_program(self, name, target):
        """Copies a program of this machine into the root, together with its shared libraries."""
        source = shutil.which(name)
        shutil.copy(source, self.path / target)
        for library in re.findall(r"/\S+", run("ldd", source)):
            copy = Path(f"{self.path}{library}")
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(library, copy)


@pytest.fixture
def root(settings):
    with tempfile.TemporaryDirectory(dir=base_directory()) as directory:
        yield Root(Path(directory), find_archive(settings.directory))


def test_the_archive_has_its_documents_and_services(root):
    for name in ("share/man/man1/trilith.1", "share/man/man8/trilithd.8"):
        assert (root.top / name).exists(), name

    licenses = root.top / "share/doc/trilith/licenses"
    sources = {line.partition("=")[0] for line in (licenses / "SOURCES").read_text().split()}
    assert set("curl gcc-16 glibc h2o libunistring lmdb openssl xxhash".split()) <= sources
    assert sources == set(os.listdir(licenses)) - {"SOURCES", "common-licenses"}

    units = [path.read_text() for path in root.top.glob("lib/systemd/system/*")]
    paths = set(re.findall(r"/usr/[\w/.]+", "".join(units)))
    assert len(units) == 9 and paths
    for path in paths:
        assert (root.top / Path(path).relative_to("/usr/local")).exists(), path


@pytest.mark.needs("readelf")
def test_gcc_16_has_compiled_the_programs(root):
    for name in ("trilithd", "trilith"):
        assert ") 16." in run("readelf", "-p", ".comment", root.top / "bin" / name)


# This script starts a secured cluster whose nodes find each other in DNS. `start` takes the first
# digits of the ports, and further options.
CLUSTER = f"""
start() {{
    export TRILITH_ENDPOINTS=n1.{DOMAIN}:${{1}}1,n2.{DOMAIN}:${{1}}2,n3.{DOMAIN}:${{1}}3
    for i in 1 2 3; do
        trilithd --address n$i.{DOMAIN}:$1$i --view $TRILITH_ENDPOINTS --data-dir data$1$i \\
            --secret-file keys/secret $2 2>log$1$i &
    done
}}
await() {{ for _ in $(seq 600); do if "$@"; then return; fi; sleep 0.2; done; cat log* >&2; false; }}
trilith init keys >&2
export TRILITH_CA=keys/ca.pem TRILITH_TOKEN_FILE=keys/root.token
start 808
await trilith put stone granite >&2
"""


@pytest.fixture(scope="module")
def name_server():
    return NameServer("127.0.0.10")


def test_a_secured_cluster_needs_nothing_from_the_host(root, name_server):
    script = """
    trilith init other >&2
    if trilith --ca other/ca.pem get stone; then exit 1; fi
    trilith backup first.backup >&2

    mkdir backups && touch empty.conf
    if BACKUP_DESTINATION=$PWD/backups trilith archive run --backup-config empty.conf 2>error; then exit 1; fi
    grep 'zstd cannot be started: it is not installed' error >&2

    start 809 --await-restore
    trilith restore first.backup >&2
    trilith get stone
    """
    assert root.run(CLUSTER + script) == "granite"
    assert name_server.questions > 0


@pytest.mark.needs("zstd")
def test_a_point_in_time_is_restored(root, name_server):
    root.add_program("zstd", "bin")
    script = """
    mkdir backups
    printf 'BACKUP_%s\\n' DESTINATION=$PWD/backups CONTINUOUS=yes SEGMENT_INTERVAL=1s >backup.conf
    archive="--backup-config backup.conf"
    is_archived() { trilith export --archive $archive - | grep $1 >&2; }
    trilith archive run $archive >&2
    trilith archive follow $archive >&2 &

    trilith put stone basalt >&2
    await is_archived basalt
    moment=$(($(date +%s) + 1))
    await eval '[ $(date +%s) -gt $moment ]'
    trilith put stone slate >&2
    await is_archived slate

    start 809 --await-restore
    trilith restore $archive --until @$moment >&2
    trilith get stone
    """
    assert root.run(CLUSTER + script) == "basalt"


def test_the_demo_edits_keys_in_utf8(root):
    terminal = Terminal("", "demo", command=root.command("LOCPATH=/absent", "trilith"))
    for line, output in (("put 'straße' 1", "success"), ("scan", "straße")):
        terminal.expect("trilith> ")
        terminal.type(f"{line}\n")
        terminal.expect(output)
    terminal.expect("trilith> ")
    terminal.type("\x04")
    assert terminal.wait() == 0, terminal.shown


def test_the_shell_warns_if_there_is_no_locale(root):
    shutil.rmtree(root.top / "share")
    terminal = Terminal("", "demo", command=root.command("trilith"))
    terminal.expect("discards typed characters")
    terminal.expect("trilith> ")
    terminal.type("\x04")
    assert terminal.wait() == 0, terminal.shown


@pytest.fixture
def node(root, new_cluster):
    """A running node with the static server, outside the root directory."""
    cluster = new_cluster(1, start=False)
    [node] = cluster.nodes
    node.program = root.top / "bin/trilithd"
    cluster.wait_ready([node.start()])
    return node


def test_the_maps_have_their_full_size(node):
    maps = Path(f"/proc/{node.process.pid}/maps").read_text()
    ranges = re.findall(r"(?m)^(\w+)-(\w+) .*/data\.mdb$", maps)
    assert max(int(end, 16) - int(start, 16) for start, end in ranges) >= 1 << 40, maps


@pytest.mark.needs("strace")
def test_the_writes_of_lmdb_pass_through_the_hooks(node, tmp_path):
    """Only the hooks can start a write-back between LMDB's writes to a table and its sync."""
    trace, pid = tmp_path / "trace", node.process.pid
    calls = "--trace=pwrite64,writev,sync_file_range,fdatasync"
    with subprocess.Popen(["strace", "-qfy", calls, "-s0", "-o", trace, "-p", str(pid)]) as tracer:
        try:
            threads = list(Path(f"/proc/{pid}/task").glob("*/status"))
            wait_for(
                lambda: all("TracerPid:\t0\n" not in path.read_text() for path in threads),
                30,
                "strace",
            )
            for number in range(20):
                assert node.put(f"key{number}", "a" * 300_000).status == 201
            assert node.kill(signal.SIGTERM) == 0
        finally:
            tracer.terminate()

    names = re.findall(r"(\w+)\(\d+<\S+/kv\.1\.\d+/data\.mdb>", trace.read_text())
    assert re.search(r"(pwrite64|writev) (sync_file_range )+(pwrite64|writev)", " ".join(names))
