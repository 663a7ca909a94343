"""Tests each verb that reads data with each kind of source, and the command line that they share.

Every source has its own value of the key `stone`, so a result shows which source was read.
"""

import json
import os
import shutil
import subprocess

import pytest

from lib.backup_site import finish
from lib.backups import (
    TABLE,
    Proxy,
    change,
    expect,
    files_of,
    is_closed,
    restore_target,
    rows_of_export,
    rows_of_file,
)
from lib.cluster import Cluster, program, wait_for
from lib.etcd_server import running_etcd
from lib.log_archive import new_site, times_in

pytestmark = [pytest.mark.needs("etcd", "zstd"), pytest.mark.slow]

# The sources in the order in which they were saved from one cluster, and then the two that run.
STORED = ("file", "directory", "name", "moment", "revision", "archive")
SOURCES = (*STORED, "etcd", "cluster")
POINTS = ("name", "moment", "revision")


def rows_in(source):
    """Returns the rows of a source. No two sources have the same number of keys."""
    earlier = [name for name in SOURCES[: SOURCES.index(source) + 1] if name != "etcd"]
    return {"stone": source} | ({} if source == "etcd" else dict.fromkeys(earlier, "1"))


@pytest.fixture(scope="module")
def site():
    """A running cluster whose attribute `sources` has the words that name each source."""

    def write(source):
        assert site.node.put(source, "1").status == 201
        return site.node.put("stone", source).revision

    with new_site() as site, Cluster(1, start=False) as other, running_etcd(other) as etcd:
        write("file")
        site.trilith("backup", site.dir / "first.backup")
        write("directory")
        site.node.kill()
        shutil.copytree(site.node.dir, site.dir / "stopped")
        site.cluster.wait_ready([site.node.start()])

        write("name")
        name = site.name_of(site.back_up())
        archiver = site.begin()
        write("moment")
        _, moment = site.wait_archived()
        revision = write("revision")
        write("archive")
        site.wait_archived()
        archiver.stop()
        write("cluster")

        body = json.dumps({"key": "c3RvbmU=", "value": "ZXRjZA=="})  # stone, etcd
        assert etcd.request("POST", "/v3/kv/put", body).status == 200
        site.sources = {
            "file": ["first.backup"],
            "directory": ["--dir", "stopped"],
            "name": ["--archive", "--at", name],
            "moment": ["--archive", "--until", f"@{moment:.3f}"],
            "revision": ["--archive", "--until-revision", str(revision)],
            "archive": ["--archive"],
            "etcd": ["--etcd", f"http://{etcd.address}"],
            "cluster": [],
        }
        files = files_of(str(site.dir / "stopped"))
        yield site
        assert files_of(str(site.dir / "stopped")) == files


def run(site, *words, code=0, message="", **settings):
    """Runs trilith in the site's directory, and returns its output."""
    process = site.start(*map(str, words), options={"stdin": subprocess.DEVNULL}, **settings)
    return finish(process, code, message).decode()


def credentials(site, source="cluster"):
    keys = site.cluster.keys
    variables = {"TRILITH_CA": keys.ca_file, "TRILITH_TOKEN_FILE": keys.token_file}
    return variables if source == "cluster" else {}


def rows_of(node):
    return {row["key"]: row["value"] for row in node.rows("")}


def refuse(site, *words, takes, **settings):
    """Checks that a verb refuses its source, and that its message has the words `takes`."""
    process = site.start(*map(str, words), options={"stdin": subprocess.DEVNULL}, **settings)
    assert not finish(process, 2, f"trilith {words[0]} --help")
    assert all(word in process.errors for word in takes), process.errors


# ---- the table of verbs and sources ----


@pytest.mark.tier(3)
@pytest.mark.parametrize("source", SOURCES)
def test_backup(site, source, tmp_path):
    words = "backup", *site.sources[source], tmp_path / "saved"
    if source == "file":
        refuse(site, *words, takes=["--dir", "--archive", "--etcd"], **credentials(site))
        assert not os.listdir(tmp_path)
        return
    run(site, *words, **credentials(site, source))
    rows = {key.decode(): value.decode() for key, value, *_ in rows_of_file(tmp_path / "saved")}
    assert rows == rows_in(source) and os.listdir(tmp_path) == ["saved"]
    assert (tmp_path / "saved").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("source", SOURCES)
def test_verify(site, source):
    words = "verify", *site.sources[source], "-o", "json"
    if source == "cluster":
        refuse(site, *words, takes=["--dir", "--archive", "--etcd", "scrub"], **credentials(site))
        return
    assert json.loads(run(site, *words))["keys"] == len(rows_in(source))


@pytest.mark.parametrize("source", SOURCES)
def test_export(site, source):
    output = run(site, "export", *site.sources[source], "-", **credentials(site, source))
    assert rows_of_export(output) == rows_in(source)


def restore(site, target, *words, **options):
    """Runs restore for an open cluster, with the archive's settings but not its cluster's CA."""
    (site.dir / "open.conf").write_text(f"BACKUP_DESTINATION={site.store}\n")
    config = ["--backup-config", "open.conf"] if "--archive" in words else []
    return run(site, "restore", "--open", "-e", target.address, *words, *config, **options)


@pytest.mark.parametrize("source", SOURCES)
def test_restore(site, source):
    with restore_target(1) as new:
        if source not in STORED:
            words = "restore", "-e", new.view, *site.sources[source]
            refuse(site, *words, takes=["--dir", "--archive"])
            assert is_closed(new.nodes[0])
            source = "file"  # The refusal has not used the cluster up.
        output = restore(site, new.nodes[0], *site.sources[source], "-o", "json")
        assert json.loads(output)["keys"] == len(rows_in(source))
        assert rows_of(new.nodes[0]) == rows_in(source)


@pytest.mark.parametrize("newest", ["directory", "archive"])
def test_restore_combines_its_sources(site, newest):
    words = ["first.backup", "--dir", "stopped", *(["--archive"] if newest == "archive" else [])]
    with restore_target(1) as new:
        for point in ("moment", "revision"):
            restore(site, new.nodes[0], "first.backup", *site.sources[point], code=2)
        restore(site, new.nodes[0], *words)
        assert rows_of(new.nodes[0]) == rows_in(newest)


@pytest.mark.parametrize("verb", ["backup", "verify", "export"])
def test_the_other_verbs_take_one_source(site, verb):
    output = [] if verb == "verify" else ["-"]
    for one, other in (("directory", "archive"), ("archive", "etcd"), ("etcd", "directory")):
        words = *site.sources[one], *site.sources[other], *output
        refuse(site, verb, *words, takes=["reads one source"])


@pytest.fixture(scope="module")
def lost_site():
    """A stopped cluster. The first node's directory, a file and the archive are ever newer."""
    with new_site(3) as site:
        first, second, _ = site.cluster.nodes
        assert first.put("stone", "directory").status == 201
        site.cluster.wait_equal()
        first.kill()
        assert second.put("stone", "file").status == 200
        site.trilith("backup", site.dir / "first.backup")
        assert second.put("stone", "archive").status == 200
        run(site, "archive", "run", "--force")
        for node in site.cluster.nodes:
            node.kill()
        os.rename(first.dir, site.dir / "original")
        yield site


@pytest.fixture
def survivor(lost_site):
    node = lost_site.node
    shutil.copytree(lost_site.dir / "original", node.dir)
    yield node
    node.kill()
    shutil.rmtree(node.dir)


@pytest.mark.tier(3)
@pytest.mark.parametrize(
    "words, newest",
    [
        (["--no-archive"], "directory"),
        (["--no-archive", "first.backup"], "file"),
        (["--archive"], "archive"),
        (["first.backup"], "archive"),
    ],
)
def test_recover(lost_site, survivor, words, newest):
    output = run(lost_site, "recover", "--dir", survivor.dir, "--yes", "-o", "json", *words)
    result = json.loads(output)
    assert (result["address"], result["recovered"]) == (survivor.address, True)
    assert result["join"].startswith(survivor.address)
    lost_site.cluster.wait_ready([survivor.start()])
    assert rows_of(survivor) == {"stone": newest}


def test_recover_refuses_earlier_points_and_running_sources(site, lost_site, survivor):
    files = files_of(survivor.dir)
    for words, hint in (
        *((site.sources[point], "--without-data") for point in POINTS),
        (["--cluster", "0123456789abcdef"], "--without-data"),
        (site.sources["etcd"], "--archive"),
        (["-e", site.cluster.view], "--archive"),
    ):
        refuse(lost_site, "recover", "--dir", survivor.dir, "--yes", *words, takes=[hint])
    assert files_of(survivor.dir) == files


# ---- directories ----


def test_a_damaged_directory_is_read_only_on_request(site, tmp_path):
    damaged = shutil.copytree(site.dir / "stopped", tmp_path / "damaged")
    change(damaged, TABLE, lambda data: bytes(len(data)))
    run(site, "verify", "--dir", damaged, code=1, message="--salvage")
    assert not run(site, "export", "--dir", damaged, "-", code=1, message="--salvage")
    with restore_target(1) as new:
        restore(site, new.nodes[0], "--dir", damaged, code=1, message="--salvage")
        restore(site, new.nodes[0], "first.backup")


def test_an_interrupted_restore_of_a_directory_is_repeated(site):
    with restore_target(1) as new:
        [node] = new.nodes
        with Proxy(node, "/v1/restore/seal.*", node.kill) as proxy:
            words = "--dir", "stopped", "--timeout", "2"
            restore(site, proxy, *words, code=1, message="the restore is incomplete")
        node.start()
        wait_for(lambda: is_closed(node), 30, "a node that waits for the restore", node)
        restore(site, node, "first.backup", code=1)
        restore(site, node, "--dir", "stopped")
        assert rows_of(node) == rows_in("directory")


# ---- what a user may type first ----


def type_in(directory, *words, **variables):
    """Runs trilith with no other settings than these variables."""
    command = [program("trilith"), *map(str, words)]
    options = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True, "timeout": 120}
    return subprocess.run(command, cwd=directory, env=variables, **options)


def test_a_first_attempt_works_or_names_the_right_command(site):
    done = type_in(site.dir, "verify", "first.backup")
    assert done.returncode == 0 and "has 2 keys" in done.stdout, done
    for words, *hints in (
        (["recover"], "trilith: recover: ", "--dir"),
        (["import", "first.backup"], "trilith restore", "trilith export"),
    ):
        done = type_in(site.dir, *words, TRILITH_ENDPOINTS=site.cluster.view, **credentials(site))
        assert done.returncode in (1, 2) and all(hint in done.stderr for hint in hints), done
    assert rows_of(site.node) == rows_in("cluster")


def test_a_verb_is_not_taken_for_the_name_of_a_backup(site, tmp_path):
    variables = {"TRILITH_ENDPOINTS": site.cluster.view, **credentials(site)}
    meant = {verb: f"archive {verb}" for verb in ("run", "follow", "list", "changes")}
    meant |= {verb: verb for verb in ("archive", "verify", "restore", "recover")}
    for word, verb in meant.items():
        done = type_in(tmp_path, "backup", word, **variables)
        assert done.returncode == 2 and f"`trilith {verb}" in done.stderr, done
    assert not os.listdir(tmp_path)
    assert type_in(tmp_path, "backup", "./run", **variables).returncode == 0
    assert os.listdir(tmp_path) == ["run"]


# ---- the common options ----


def test_the_archive_is_listed_as_json(site):
    name, moment = site.sources["name"][-1], site.sources["moment"][-1]
    listing = json.loads(run(site, "archive", "list", "-o", "json"))
    [backup], [period] = listing["backups"], listing["periods"]
    assert (backup["name"], backup["bytes"]) == (name, (site.store / name).stat().st_size)
    assert [times_in(f"{period['from']} {period['to']}")] == site.listed("Period")

    points = json.loads(run(site, "archive", "list", "--points", "-o", "json"))["points"]
    assert [times_in(point["time"])[0] for point in points] == site.points()
    [point] = [point for point in points if times_in(point["time"]) == [float(moment[1:])]]
    assert site.restored("--at", point["name"])[0] == rows_in("moment")

    lines = run(site, "archive", "changes", "--prefix", "stone", "-o", "json").splitlines()
    changes = [(change["key"], change["revision"]) for change in map(json.loads, lines)]
    assert changes == [("stone", int(change[2])) for change in site.changes("stone")]
    assert ("stone", int(site.sources["revision"][-1])) in changes


def test_stored_files_are_reported_as_json():
    def check(line):
        stored = json.loads(line)
        assert os.path.getsize(stored["stored"]) == stored["bytes"]
        return stored["stored"]

    with new_site() as site:
        assert check(run(site, "archive", "run", "-o", "json")) == site.last_backup()[0]
        output = run(site, "archive", "run", "-o", "json", message="Nothing to do")
        assert json.loads(output) == {"stored": None}
        archiver = site.start("archive", "follow", "-o", "json")
        try:
            assert ".segment" in check(archiver.stdout.readline())
        finally:
            archiver.terminate()
        finish(archiver, 0, "Archiving to")


def test_options_override_the_settings_of_the_archive(site, tmp_path):
    (site.dir / "wrong.token").write_text("trl_" + "0" * 64)
    (site.dir / "wrong.conf").write_text(
        f"BACKUP_DESTINATION={tmp_path}\nBACKUP_TOKEN_FILE=wrong.token\n"
        f"TRILITH_ENDPOINTS=127.0.0.1:1\nTRILITH_CA={site.cluster.keys.ca_file}\n"
    )
    words = "archive", "run", "--backup-config", "wrong.conf", "-e", site.cluster.view
    done = type_in(site.dir, *words, PATH=os.environ["PATH"])
    assert done.returncode == 1 and "unauthenticated" in done.stderr, done
    done = type_in(site.dir, *words, "--token-file", "token", PATH=os.environ["PATH"])
    assert done.returncode == 0, done
    assert site.restored(BACKUP_DESTINATION=tmp_path)[0] == rows_in("cluster")


BROKEN = {"BACKUP_INTERVAL": "daily", "BACKUP_UNKNOWN": "1"}


def commands_without_the_archive(site):
    return [
        ["get", "stone"],
        ["backup", "other.backup"],
        ["verify", "first.backup"],
        ["verify", "--dir", "stopped"],
        ["export", "first.backup", "-"],
    ]


def test_only_the_verbs_of_the_archive_read_its_variables(site):
    run(site, "verify", "--archive", code=2, message="BACKUP_", **BROKEN)
    for words in commands_without_the_archive(site):
        run(site, *words, **BROKEN, **credentials(site))
    with restore_target(1) as new:
        restore(site, new.nodes[0], "first.backup", **BROKEN)


@pytest.mark.needs("root", "mount")
def test_only_the_verbs_of_the_archive_read_its_file(site, tmp_path):
    (tmp_path / "trilith").mkdir()
    (tmp_path / "trilith/backup.conf").write_text("not a setting\n")
    script = f'mount --bind {tmp_path} /etc && exec "$@"'
    options = {"wrapper": ["unshare", "--mount", "sh", "-c", script, "sh"], **credentials(site)}
    # This point implies the archive, but does not make the site name its own file.
    run(site, "verify", "--until", "now", code=2, message="backup.conf, line 1", **options)
    for words in commands_without_the_archive(site):
        run(site, *words, **options)


def test_a_command_under_a_lock_keeps_the_umask(new_cluster):
    done = expect(0, "", new_cluster(1).nodes, "lock", "k", "--", "sh", "-c", "umask", umask=0o002)
    assert done.stdout == b"0002\n"


def test_times_are_parsed_without_other_programs(site, tmp_path):
    (tmp_path / "zstd").symlink_to(shutil.which("zstd"))
    points = json.loads(run(site, "archive", "list", "--points", "-o", "json"))["points"]
    moment = float(site.sources["moment"][-1][1:])
    [text] = [point["time"] for point in points if times_in(point["time"]) == [moment]]

    def type_time(*words):
        return type_in(site.dir, *words, "--backup-config", "backup.conf", PATH=tmp_path)

    for time in (text, text.replace("T", " ").replace("Z", " UTC"), f"@{moment:.3f}"):
        done = type_time("export", "--until", time, "-")
        assert done.returncode == 0 and rows_of_export(done.stdout) == rows_in("moment"), done
    done = type_time("export", "--until", "2 hours ago", "-")
    assert done.returncode == 1 and "does not reach back" in done.stderr, done
    done = type_time("archive", "list", "--points", "--since", "2 hours ago")
    assert len(done.stdout.splitlines()) == len(points), done
