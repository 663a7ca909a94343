"""Tests `trilith mirror`: its directory, its command, and what it does when something fails."""

import itertools
import os
import resource
import shutil
import signal
import time
from pathlib import Path

import pytest

from lib.cluster import Cluster, program, wait_for
from lib.command_line import offline
from lib.mirrors import LAYOUTS, Site, mode_of, read_files
from lib.secured import add_token, replace
from lib.shim import ALLOW_PRELOAD, Clock
from lib.watches import MIB, write

pytestmark = pytest.mark.timing("default")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def sharded_cluster():
    with Cluster(2, ["--replicas", "1"]) as cluster:
        yield cluster


@pytest.fixture
def site(cluster, request, tmp_path):
    return Site(cluster, f"{request.node.name}/", tmp_path)


@pytest.fixture(params=[*LAYOUTS, "unsharded_tagged"])
def each_site(request, tmp_path):
    options, prefix = LAYOUTS.get(request.param, ([], "{cfg}/"))
    cluster = request.getfixturevalue("sharded_cluster" if options else "cluster")
    return Site(cluster, f"{prefix}{request.node.name}/", tmp_path)


def reads_of(node):
    """Returns the number of pages of scans that the node has served."""
    return sum(
        count
        for name, count in node.metrics().items()
        if name.startswith('trilith_http_requests_total{family="scan",method="GET"')
    )


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except (FileNotFoundError, ProcessLookupError):
        return True


def kill_at(step):
    shim = program("tests/system/kill_shim.so")
    return {**os.environ, **ALLOW_PRELOAD, "LD_PRELOAD": shim, "TL_KILL_AT": str(step)}


# ---- the directory ----


@pytest.mark.tier(1)
def test_a_switch_shares_unchanged_files_and_keeps_the_previous_generation(each_site):
    site = each_site
    first = {"same": "1", "empty": "", "a/b/deep": "\0ü", "changed": "old", "deleted/file": "x"}
    site.commit({**first, ".trilith-sync": "1", "a/.trilith-sync": "1"})
    site.once(*site.command)
    assert site.files() == first

    site.commit({".trilith-sync": "2", "same": "1"})
    site.once(*site.command)
    assert site.generations() == site.reloads() == ["gen-1"]

    site.commit({"changed": "new", "deleted/file": None})
    site.once(*site.command)
    assert site.files() == {"same": "1", "empty": "", "a/b/deep": "\0ü", "changed": "new"}
    assert not (site.dir / "current/deleted").exists()
    assert (site.dir / "gen-2/a/b/deep").samefile(site.dir / "gen-1/a/b/deep")
    assert read_files(site.dir / "gen-1") == first

    site.commit({"same": None, "changed": "newer"})
    site.once(*site.command)
    assert "same" not in site.files() and site.generations() == ["gen-2", "gen-3"]
    assert site.reloads() == ["gen-1", "gen-2", "gen-3"]
    assert read_files(site.dir / "files") == site.files()


def test_files_are_private_unless_the_mode_says_otherwise(site):
    site.commit({"a/b": "1"})
    paths = [site.dir / name for name in ("", "current", "current/a", "current/a/b")]
    plain = [site.dir / name for name in ("files", "files/a", "files/a/b")]
    site.once(umask=0)
    assert [mode_of(path) for path in paths] == [0o700, 0o700, 0o700, 0o600]

    site.dir.chmod(0o2700)
    site.once("--mode", "640", umask=0o077)
    assert [mode_of(path) for path in paths] == [0o2750, 0o2750, 0o2750, 0o640]
    assert [mode_of(path) for path in plain] == [0o2750, 0o2750, 0o640]
    assert mode_of(site.dir / "gen-1/a/b") == 0o600

    assert "give the same --mode" in site.once(code=1)
    assert [mode_of(path) for path in paths] == [0o2750, 0o2750, 0o2750, 0o640]
    site.once("--mode", "600")
    assert [mode_of(path) for path in paths] == [0o2700, 0o2700, 0o2700, 0o600]
    assert "octal" in offline("mirror", "cfg/", site.dir, "--mode", "rw", code=2)


def test_a_new_group_applies_to_unchanged_files(site):
    groups = {1} if os.geteuid() == 0 else set(os.getgroups()) - {os.getegid()}
    if not groups:
        pytest.skip("the user has only one group")
    site.commit({"a": "1"})
    site.once("--mode", "640")
    assert "up to date" in site.run("--mode", "640").stdout
    os.chown(site.dir, -1, min(groups))
    site.dir.chmod(0o2750)
    site.once("--mode", "640")
    for name in ("current/a", "files", "files/a"):
        assert (site.dir / name).stat().st_gid == min(groups)


def test_the_next_generation_undoes_local_edits(site):
    site.commit({"a/b": "1"})
    site.once()
    for name in ("a/b", "a/added", "added"):
        (site.dir / "current" / name).write_text("2")
        site.commit({"a/b": "1", "version": name})
        site.once()
        assert site.files() == read_files(site.dir / "files") == {"a/b": "1", "version": name}


@pytest.mark.parametrize("name", ["nginx.conf", "current", "files", "gen-1"])
def test_a_directory_with_a_foreign_file_is_left_as_it_is(site, name):
    site.commit({"a": "1"})
    site.dir.mkdir(0o755)
    (site.dir / name).write_text("mine")
    assert f'contains "{name}"' in site.once(code=1)
    assert read_files(site.dir) == {name: "mine"} and mode_of(site.dir) == 0o755


def test_a_directory_has_one_mirror_and_one_prefix(site):
    site.commit({"a/b": "1"})
    with site.follow() as mirror:
        mirror.wait_files({"a/b": "1"})
        assert "another mirror is running" in site.once(code=1)
    site.prefix += "a/"
    assert "is a mirror of" in site.once(code=1)
    assert "end with a slash" in offline("mirror", "cfg", site.dir, code=2)
    assert "parent directory" in offline("mirror", "cfg/", site.dir / "a/b", code=1)


def test_a_mirror_ends_if_its_directory_is_deleted(site):
    site.commit({"a": "1"})
    with site.follow() as mirror:
        mirror.wait_logged("gen-1")
        shutil.rmtree(site.dir)
        site.commit({"a": "2"})
        assert mirror.process.wait(60) == 1
    assert "has been deleted" in mirror.log.read_text() and not site.dir.exists()


def test_the_files_stay_while_a_key_cannot_be_a_file(site):
    site.commit({"a": "1"})
    site.once()
    cases = {
        "../x": "is . or ..",
        "b/./c": "is . or ..",
        "/x": "two slashes",
        "b/": "ends with a slash",
        "": "ends with a slash",
        "a\0b": "NUL",
        "x" * 256: "255 bytes",
        (("x" * 200 + "/") * 21)[: 4096 - len(site.prefix)]: "too long",
        "a/\x1b[2J\nb": "name of its folder",
    }
    for name, cause in cases.items():
        site.commit({name: "2"})
        [line] = site.once(code=1).splitlines()
        assert cause in line and "\x1b" not in line
        site.commit({name: None})
    assert site.files() == {"a": "1"} and site.generations() == ["gen-1"]


def test_the_files_stay_if_the_prefix_is_empty_unless_that_is_allowed(site):
    site.commit({"a": "1", ".trilith-sync": "1"})
    site.once()
    site.commit({"a": None})
    assert "--allow-empty" in site.once(code=1)
    assert site.files() == {"a": "1"}
    site.once("--allow-empty")
    assert site.files() == {}


def test_a_lock_does_not_hide_that_the_prefix_is_empty(site):
    site.commit({"a": "1"})
    with site.follow() as mirror:
        mirror.wait_files({"a": "1"})
        assert (
            site.cluster.nodes[0].request("PUT", f"/v1/kv/{site.prefix}lock?ttl=600", "me").status
            == 201
        )
        mirror.wait_files({"a": "1", "lock": "me"})
        site.commit({"a": None})
        mirror.wait_logged("only keys that expire")
    assert site.files() == {"a": "1", "lock": "me"}


def test_the_files_stay_if_another_cluster_responds_until_it_is_accepted(site, sharded_cluster):
    site.commit({"a": "1"})
    site.once()
    site.cluster = sharded_cluster
    site.commit({"a": "other"})
    assert "the files are from cluster" in site.once(code=1)
    assert site.files() == {"a": "1"}

    (site.dir / ".trilith-cluster").unlink()
    site.once()
    assert site.files() == {"a": "other"}


def test_a_file_that_cannot_be_written_is_tried_again(site):
    site.commit({"a": "1"})
    with site.follow() as mirror:
        mirror.wait_files({"a": "1"})
        limits = resource.prlimit(mirror.process.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(mirror.process.pid, resource.RLIMIT_FSIZE, (50_000, limits[1]))
        site.commit({"a": "2", "large": "x" * 100_000})
        mirror.wait_logged("large cannot be written: File too large")
        assert site.files() == {"a": "1"}
        mirror.wait_for(lambda: site.generations() == ["gen-1"], "the space to be freed")

        resource.prlimit(mirror.process.pid, resource.RLIMIT_FSIZE, limits)
        mirror.wait_files({"a": "2", "large": "x" * 100_000})


def test_only_what_was_written_is_flushed(site):
    site.commit(dict.fromkeys(map(str, range(50)), "1"))
    site.once(*site.command)
    site.commit({"0": "2"})
    steps = site.once(*site.command, env=kill_at(0)).replace("step: ", "").split()
    # The file, the generation and its name are flushed before the switch. The first rename looks for
    # an incomplete generation. The plain file is renamed without a flush.
    assert [step for step in steps if step != "pthread_create"] == [
        *("renameat", "fsync", "fsync", "fsync"),
        *("renameat", "fsync", "renameat", "fork", "renameat", "fsync"),
    ]


@pytest.mark.parametrize("is_new", [True, False], ids=["first_run", "later_run"])
def test_a_crash_at_any_step_loses_neither_a_state_nor_its_reload(site, is_new):
    new = None
    for step in itertools.count(1):
        if is_new and step > 1:
            shutil.rmtree(site.dir)
        old, new = site.files(), {"same": "1", "a": str(step), "b/c": str(step)}
        site.commit(new)
        site.record.write_text("")
        code = site.run(*site.command, env=kill_at(step)).returncode
        assert code in (0, -signal.SIGKILL) and site.files() in (old, new)

        site.once(*site.command)
        assert site.files() == new and site.reloads()[-1] == os.readlink(site.dir / "current")
        assert read_files(site.dir / "files") == new
        assert len(site.generations()) <= 2 and not (site.dir / ".trilith-old").exists()
        if code == 0:
            break
    assert step > 8 and len(site.reloads()) == 1


# ---- the command ----


def test_the_next_run_repeats_a_failed_command(site):
    site.commit({"a": "1"})
    assert "exit code 3" in site.once("--", "sh", "-c", "exit 3", code=1)
    assert "absent: No such file" in site.once("--", "absent", code=1)
    assert site.files() == {"a": "1"}

    words = ("--timeout", "100ms", "mirror", site.prefix, site.dir, *site.command)
    assert "cannot be read" in offline(*words, code=5)
    assert site.reloads() == ["gen-1"]


def test_without_a_good_generation_a_failing_command_is_only_repeated(site):
    site.commit({"broken": "1"})
    with site.follow(*site.command) as mirror:
        mirror.wait_for(lambda: site.reloads().count("gen-1") >= 2, "a repetition")
        assert site.files() == {"broken": "1"}
        site.commit({"broken": None, "a": "1"})
        mirror.wait_for((site.dir / ".trilith-reloaded").exists, "the first success")
    site.once(*site.command)
    assert site.reloads().count("gen-2") == 1


def test_commits_during_a_slow_command_cause_few_switches(site, tmp_path):
    gate = tmp_path / "gate"
    site.commit({"a": "0"})
    with site.follow("--", "sh", "-c", 'until [ -e "$0" ]; do sleep 0.02; done', gate) as mirror:
        mirror.wait_files({"a": "0"})
        for number in range(1, 21):
            site.commit({"a": str(number)})
        assert site.files() == {"a": "0"}
        gate.touch()
        mirror.wait_files({"a": "20"})
    assert mirror.log.read_text().count("current is") < 10


def test_a_hanging_command_and_its_children_end_after_five_minutes(site, tmp_path):
    site.commit({"a": "1"})
    clock = Clock(tmp_path / "clock", factor=600)
    script = '[ -s "$0" ] || { sleep 600 & echo $! >"$0"; wait; }'
    options = {"env": os.environ | clock.env, "start_new_session": True}
    with site.follow("--timeout", "1h", "--", "sh", "-c", script, site.record, **options) as mirror:
        mirror.wait_logged("no progress for 300s")
        mirror.wait_for(lambda: has_ended(site.reloads()[0]), "the child to end")
        mirror.wait_for((site.dir / ".trilith-reloaded").exists, "the next attempt")


def test_a_signal_ends_the_command_too(site):
    site.commit({"a": "1"})
    script = 'sleep 600 & echo $! >"$0"; wait'
    with site.follow("--", "sh", "-c", script, site.record, start_new_session=True) as mirror:
        mirror.wait_for(site.reloads, "the command")
        mirror.process.terminate()
        assert mirror.process.wait(60) == -signal.SIGTERM
    wait_for(lambda: has_ended(site.reloads()[0]), 10, "the child to end")
    assert not (site.dir / ".trilith-reloaded").exists()


# ---- following ----


@pytest.mark.tier(1)
def test_a_follower_publishes_each_valid_state(each_site):
    site = each_site
    with site.follow(*site.command) as mirror:
        mirror.wait_logged("has no keys")
        site.commit({"a": "1", "b": "1"})
        mirror.wait_files({"a": "1", "b": "1"})

        site.commit({".trilith-sync": "1"})
        site.commit({"a": "2", "../x": "2"})
        mirror.wait_logged("cannot be a file")
        assert site.files() == {"a": "1", "b": "1"}

        site.commit({"../x": None, "a": None, "a/c": "3"})
        mirror.wait_files({"a/c": "3", "b": "1"})
        mirror.wait_for(lambda: site.reloads() == ["gen-1", "gen-2"], "the reloads")


@pytest.mark.parametrize("each_site", ["unsharded", "tagged"], indirect=True)
def test_an_idle_follower_gets_only_the_changes(each_site):
    site, node = each_site, each_site.cluster.nodes[0]
    files = dict.fromkeys("abc", "x" * 600_000)  # A read needs several pages.
    for name, value in files.items():
        site.commit({name: value})
    numbers = itertools.count(1)

    def follows_without_a_read():
        before, number = reads_of(node), next(numbers)
        time.sleep(0.3)  # An earlier change counts as a backlog.
        site.commit({f"new{number}": "\0ü", f"new{number - 1}": None})
        mirror.wait_files(files | {f"new{number}": "\0ü"})
        return reads_of(node) == before + 1  # That scan asks for the new key's content type.

    with site.follow() as mirror:
        mirror.wait_files(files)
        assert reads_of(node) > 0
        mirror.wait_for(follows_without_a_read, "a change that needs no read")
    assert "warning" not in mirror.log.read_text()


@pytest.mark.tier(3)
def test_a_follower_survives_an_outage_and_refuses_another_cluster(new_cluster, tmp_path):
    site = Site(new_cluster(1), "cfg/", tmp_path)
    node = site.cluster.nodes[0]
    site.commit({"a": "1"})
    site.once()
    node.kill()

    with site.follow("--timeout", "500ms") as mirror:
        mirror.wait_logged("cannot be read")
        assert site.files() == {"a": "1"}
        node.start()
        site.commit({"a": "2"})
        mirror.wait_files({"a": "2"})

        node.kill()
        node.empty()
        node.start()
        site.commit({"a": "other"})
        mirror.wait_logged("the files are from cluster")
        assert site.files() == {"a": "2"}

        (site.dir / ".trilith-cluster").unlink()
        mirror.wait_files({"a": "other"})


@pytest.mark.tier(3)
def test_lost_history_leads_to_a_new_read(new_cluster, tmp_path):
    site = Site(new_cluster(1, ["--history", "16MiB"]), "cfg/", tmp_path)
    gate = tmp_path / "gate"
    site.commit({"a": "1", "b": "1"})
    with site.follow("--", "sh", "-c", 'until [ -e "$0" ]; do sleep 0.02; done', gate) as mirror:
        mirror.wait_files({"a": "1", "b": "1"})
        site.commit({"a": "2", "b": None})
        for _ in range(20):
            write(site.cluster, "PUT", "/v1/kv/large", b"x" * MIB)
        gate.touch()
        mirror.wait_files({"a": "2"})
        mirror.wait_logged("the watch has ended")


@pytest.mark.tier(3)
def test_a_revoked_token_can_be_replaced_and_never_reaches_the_command(new_cluster, tmp_path):
    site = Site(new_cluster(1, secured=True), "cfg/", tmp_path)
    node, token_file = site.cluster.nodes[0], str(tmp_path / "token")
    replace(token_file, add_token(node, "first", read=["cfg/"]))
    variables = {"TRILITH_TOKEN_FILE": token_file, "TRILITH_CA": site.cluster.keys.ca_file}
    script = 'env | grep -o "^TRILITH_[A-Z_]*" | sort >"$0"; ls /proc/self/fd >>"$0"'
    site.commit({"a": "1"})

    with site.follow("--", "sh", "-c", script, site.record, env=os.environ | variables) as mirror:
        mirror.wait_for((site.dir / ".trilith-reloaded").exists, "the reload")
        assert site.reloads() == ["TRILITH_CA", "TRILITH_GENERATION", "0", "1", "2", "3"]

        assert node.request("DELETE", "/v1/tokens/first").status == 200
        site.commit({"a": "2"})
        mirror.wait_logged("cannot be read")
        assert site.files() == {"a": "1"}
        replace(token_file, add_token(node, "second", read=["cfg/"]))
        mirror.wait_files({"a": "2"})
