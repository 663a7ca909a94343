"""Tests which states `trilith mirror` takes or rejects, and what it leaves in its directory."""

import contextlib
import json
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from lib.cluster import Cluster, Fake, program, run_trilith
from lib.command_line import offline
from lib.mirrors import Site, mode_of, read_files
from lib.old_version import build_old
from lib.shim import Clock
from lib.watches import write

pytestmark = pytest.mark.timing("default")

EXECUTABLE = "application/x-executable"
NOBODY = 65534
UNBROKEN = ("--check", '! [ -e "$TRILITH_GENERATION/broken" ]')


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def sharded_cluster():
    with Cluster(1, ["--shards", "1"]) as cluster:
        yield cluster


@pytest.fixture
def site(cluster, request, tmp_path):
    return Site(cluster, f"{request.node.name}/", tmp_path)


@pytest.fixture(params=["unsharded", "tagged", "untagged"])
def each_site(request, tmp_path):
    cluster = request.getfixturevalue(
        "cluster" if request.param == "unsharded" else "sharded_cluster"
    )
    tag = "" if request.param == "untagged" else "{cfg}/"
    return Site(cluster, f"{tag}{request.node.name}/", tmp_path)


def follow_fast(site, *words):
    """Starts a mirror whose clock runs thirty times as fast."""
    clock = Clock(site.dir.with_name("clock"), factor=30)
    return site.follow("--timeout", "1h", *words, env=os.environ | clock.env)


def wait_reloads(mirror, site, *numbers):
    expected = [f"gen-{number}" for number in numbers]
    mirror.wait_for(lambda: len(site.reloads()) >= len(expected), f"the reloads {expected}")
    assert site.reloads() == expected


# ---- whole states ----


def test_a_follower_takes_no_unfinished_state(each_site):
    site = each_site
    site.commit({"a": "1", "b/c": "1"})
    with site.follow("--timeout", "2s", *site.command) as mirror:
        wait_reloads(mirror, site, 1)
        site.commit({"a": "2", ".trilith-sync": "unfinished"})
        site.commit({"b/c": "2", ".trilith-sync": None, "b/.trilith-sync": "unfinished"})
        mirror.wait_logged("half-written")
        assert site.files() == {"a": "1", "b/c": "1"}

        site.commit({"b/.trilith-sync": None})
        wait_reloads(mirror, site, 1, 2)
    assert site.files() == {"a": "2", "b/c": "2"}


def test_a_single_run_waits_for_an_unfinished_state_until_its_timeout(site):
    site.commit({"a": "1", ".trilith-sync": "unfinished"})
    assert "repeat it" in site.once("--timeout", "1s", code=1)
    assert site.files() is None

    words = [program("trilith"), "-e", site.cluster.view, "mirror", site.prefix, site.dir]
    with subprocess.Popen([*words, "--timeout", "1m"], stdout=subprocess.DEVNULL) as process:
        with pytest.raises(subprocess.TimeoutExpired):
            process.wait(0.5)
        site.commit({"b": "1", ".trilith-sync": None})
        assert process.wait(60) == 0
    assert site.files() == {"a": "1", "b": "1"}


def test_a_state_that_only_lacks_files_must_last_even_while_a_lock_changes(site):
    site.commit({"a": "1", "b/c": "1", "d": "1"})
    with site.follow(*site.command) as mirror:
        wait_reloads(mirror, site, 1)
        site.commit({"d": None})
        write(site.cluster, "PUT", f"/v1/kv/{site.prefix}lock?ttl=600", "me")
        time.sleep(1)
        began = time.monotonic()
        site.commit({"b/c": None})
        wait_reloads(mirror, site, 1, 2)
        assert time.monotonic() - began > 4.9 and site.files() == {"a": "1", "lock": "me"}

        began = time.monotonic()
        site.commit({"lock": None})
        wait_reloads(mirror, site, 1, 2, 3)
        assert time.monotonic() - began < 4.9


# ---- rejections ----


def test_a_failed_check_changes_nothing_and_is_repeated(site, tmp_path):
    permit = tmp_path / "permit"
    check = f'cd "$TRILITH_GENERATION" && {{ [ "$(cat a)" = 1 ] || [ -e {permit} ] || exit 7; }}'
    site.commit({"a": "1"})
    with site.follow("--check", check, *site.command) as mirror:
        wait_reloads(mirror, site, 1)
        site.commit({"a": "2"})
        mirror.wait_logged("the check has failed with exit code 7")
        assert site.files() == read_files(site.dir / "files") == {"a": "1"}
        permit.touch()
        wait_reloads(mirror, site, 1, 2)
    assert site.files() == {"a": "2"}


def test_a_single_run_fails_with_its_check(site):
    site.commit({"broken": "1"})
    assert "rejected" in site.once(*UNBROKEN, *site.command, code=1)
    assert site.files() is None and site.generations() == site.reloads() == []
    assert "--check is empty" in offline("mirror", "cfg/", site.dir, "--check", "", code=2)
    assert "needs --follow" in offline("mirror", "cfg/", site.dir, "--wave", "1", code=2)


def test_a_failed_command_switches_back_and_the_state_is_tried_twice(site):
    site.commit({"a": "1"})
    with follow_fast(site, *site.command) as mirror:
        wait_reloads(mirror, site, 1)
        site.commit({"a": "2", "broken": "1"})
        wait_reloads(mirror, site, 1, 2, 1, 3, 1)
        mirror.wait_for(lambda: site.generations() == ["gen-1"], "a minute without an attempt")
        assert site.files() == read_files(site.dir / "files") == {"a": "1"}

        site.commit({"broken": None})
        wait_reloads(mirror, site, 1, 2, 1, 3, 1, 4)
        mirror.wait_for(lambda: site.generations() == ["gen-4"], "the previous generation to go")


def test_a_single_run_switches_back_and_the_next_repeats_what_is_owed(site):
    site.commit({"a": "1"})
    site.once(*site.command)
    site.commit({"broken": "1"})
    assert "gen-1 again" in site.once(*site.command, code=1)
    assert site.reloads() == ["gen-1", "gen-2", "gen-1"] and site.files() == {"a": "1"}

    site.once("--", "false", code=1)
    site.commit({"broken": None})
    site.record.write_text("")
    for _ in range(2):
        site.once(*site.command)
        assert site.reloads() == ["gen-1"]


def test_the_command_runs_at_each_start_and_its_failure_then_rejects_nothing(site, tmp_path):
    site.commit({"a": "1"})
    site.once(*site.command)
    gate = tmp_path / "gate"
    script = f'basename "$TRILITH_GENERATION" >>"$0"; [ -e {gate} ] && rm {gate}'
    with site.follow("--", "sh", "-c", script, site.record) as mirror:
        mirror.wait_logged("runs it again", 2)
        gate.touch()
        mirror.wait_for(lambda: not gate.exists(), "the success")
    assert set(site.reloads()) == {"gen-1"} and "rejected" not in mirror.log.read_text()


# ---- the directory ----


def test_the_plain_files_change_in_place_before_the_command(site):
    plain = site.dir / "files"
    same = ("--", "sh", "-c", f'diff -r "$TRILITH_GENERATION" {plain}')
    site.commit({"same": "1", "a/changed": "1", "a/gone": "1", "file": "1", "folder/b/c": "1"})
    site.once(*same)
    kept = [plain, plain / "a", plain / "same"]
    with contextlib.ExitStack() as stack:
        descriptors = [os.open(path, os.O_RDONLY) for path in kept]
        for descriptor in descriptors:
            stack.callback(os.close, descriptor)
        (plain / "foreign").write_text("1")
        site.commit({"a/changed": "2", "a/gone": None, "file": None, "folder/b/c": None})
        site.commit({"file/d": "2", "folder": "2"})
        site.once(*same)
        assert all(map(os.path.samestat, map(os.fstat, descriptors), map(os.stat, kept)))
    assert not plain.is_symlink()
    assert read_files(plain) == {"same": "1", "a/changed": "2", "file/d": "2", "folder": "2"}


def test_a_later_run_removes_the_previous_generation(site):
    for value in "12":
        site.commit({"secret": value})
        site.once(*site.command)
    site.once(*site.command)
    assert site.generations() == ["gen-1", "gen-2"]

    for link in ("current", ".trilith-reloaded"):
        os.utime(site.dir / link, (time.time() - 62,) * 2, follow_symlinks=False)
    site.once(*site.command)
    assert site.generations() == ["gen-2"]


@pytest.mark.parametrize("count", [1, 20], ids=["few", "many"])
def test_a_content_type_makes_a_file_executable(each_site, count):
    site, names = each_site, [f"bin/{number}" for number in range(count)]

    def publish(fields, mode, *reloads):
        puts = [{"op": "put", "key": site.prefix + name, "value": "x", **fields} for name in names]
        write(site.cluster, "POST", "/v1/txn", json.dumps({"then": puts}))
        wait_reloads(mirror, site, *reloads)
        for folder in ("current", "files"):
            assert {mode_of(site.dir / folder / name) for name in names} == {mode}
            assert mode_of(site.dir / folder / "bin/1.txt") == 0o640
        time.sleep(0.3)  # An earlier change counts as a backlog, and causes a read.

    site.commit({"bin/1.txt": "x"})
    with site.follow("--mode", "640", *site.command) as mirror:
        wait_reloads(mirror, site, 1)
        publish({"content_type": EXECUTABLE}, 0o750, 1, 2)
        publish({}, 0o640, 1, 2, 3)
        publish({"content_type": EXECUTABLE}, 0o750, 1, 2, 3, 4)
    assert "up to date" in site.run("--mode", "640").stdout


def test_a_private_mirror_starts_after_systemd_has_reset_the_mode(site):
    site.commit({"a": "1"})
    site.dir.mkdir()
    for _ in range(2):
        site.dir.chmod(0o755)
        site.once()
        assert mode_of(site.dir) == 0o700


@pytest.mark.needs("root")
def test_a_user_outside_the_group_keeps_the_set_group_id_bit_or_refuses(site):
    with tempfile.TemporaryDirectory() as parent:
        Path(parent).chmod(0o755)
        directory, copy = Path(parent, "mirror"), shutil.copy(program("trilith"), parent)
        directory.mkdir()
        os.chown(directory, NOBODY, 1)
        words = [copy, "-e", site.cluster.view, "mirror", site.prefix, directory, "--mode", "640"]
        user = {"user": NOBODY, "group": NOBODY, "extra_groups": []}
        site.commit({"a/b": "1"})

        directory.chmod(0o2755)
        done = subprocess.run(words, capture_output=True, text=True, check=False, **user)
        assert done.returncode == 1 and "chmod 2750" in done.stderr, done
        assert mode_of(directory) == 0o2755

        directory.chmod(0o2750)
        subprocess.run(words, capture_output=True, check=True, **user)
        for name in ("", "current", "current/a", "files", "files/a"):
            assert mode_of(directory / name) == 0o2750
        assert (directory / "files/a/b").stat().st_gid == 1


# ---- other versions ----


def test_a_node_that_is_too_old_is_named_so(tmp_path):
    message = "a query parameter is unknown, repeated or malformed"
    body = {"error": {"code": "bad_request", "message": message}}
    with contextlib.closing(Fake(lambda *_: (400, body))) as node:
        done = run_trilith([node], "mirror", "cfg/", tmp_path / "mirror", text=True)
    assert done.returncode == 1 and "this node is too old" in done.stderr, done


@pytest.mark.needs("history")
def test_the_directory_of_the_previous_release_is_taken_over(site):
    old = [os.path.join(build_old(), "trilith"), "-e", site.cluster.view]
    old += ["mirror", site.prefix, site.dir, *site.command]
    for values, code in (({"a": "1"}, 0), ({"broken": "1"}, 1)):
        site.commit(values)
        assert subprocess.run(old, capture_output=True, check=False).returncode == code

    with site.follow(*site.command) as mirror:
        wait_reloads(mirror, site, 1, 2, 2, 1)
        assert site.files() == read_files(site.dir / "files") == {"a": "1"}
        site.commit({"a": "2", "broken": None})
        wait_reloads(mirror, site, 1, 2, 2, 1, 3)

    shutil.rmtree(site.dir / "files")
    (site.dir / ".trilith-rejected").unlink(missing_ok=True)
    subprocess.run(old, capture_output=True, check=True)
