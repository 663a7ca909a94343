"""Tests the refusals, the further files and the interruptions of `trilith recover`.
test_disaster_recovery.py follows its procedure."""

import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from random import Random

import pytest

from lib.backup_site import finish
from lib.backups import TABLE, back_up_directory, change, expect, kill_all, rows_of_file
from lib.cluster import program, wait_for
from lib.damage import put_all
from lib.log_archive import new_site
from lib.server_process import EXIT_DIR
from lib.shim import ALLOW_PRELOAD

pytestmark = pytest.mark.needs("zstd")

ROWS = {f"key/{number}": "x" * 1000 for number in range(20)}


class Settings:
    kills = 3  # the number of steps at which the command is killed


@pytest.fixture(scope="module")
def lost_site():
    """A stopped cluster. The first node has ROWS, the archive has a further key, and only the other
    nodes have a last key."""
    with new_site(3, "--zone=east") as site:
        first, second, _ = site.cluster.nodes
        put_all(site.cluster, ROWS)
        site.cluster.wait_equal()
        first.kill()
        assert second.put("archived", "1").status == 201
        finish(site.start("archive", "run", "--force"))
        assert second.put("last", "1").status == 201
        site.cluster.wait_equal()
        kill_all(site.cluster)
        os.rename(first.dir, site.dir / "original")
        site.settings["TRILITH_DATA_DIR"] = first.dir
        yield site


def reset(site):
    kill_all(site.cluster)
    shutil.rmtree(site.node.dir, ignore_errors=True)
    shutil.copytree(site.dir / "original", site.node.dir)


@pytest.fixture
def site(lost_site):
    reset(lost_site)
    return lost_site


def recover(site, *words, code=0, message="", **settings):
    process = site.start("recover", *words, options={"stdin": subprocess.DEVNULL}, **settings)
    return finish(process, code, message).decode()


def contents(directory):
    files = (path for path in Path(directory).rglob("*") if path.is_file())
    return {
        path.relative_to(directory): hash(path.read_bytes())
        for path in files
        if path.name not in ("lock", "secured")
    }


def further_keys(site):
    """Starts the first node, checks that it serves ROWS, and returns its other keys."""
    site.cluster.wait_ready([site.node.start()])
    rows = {row["key"]: row["value"] for row in site.node.rows("")}
    site.node.kill()
    assert ROWS.items() <= rows.items()
    return rows.keys() - ROWS.keys()


def start_and_listen(node):
    """Starts a node, and returns whether it listens instead of exiting."""
    count = node.log_text().count("event=listening")
    node.start()
    wait_for(
        lambda: not node.running or node.log_text().count("event=listening") > count, 60, "a start"
    )
    return node.running


@pytest.mark.tier(3)
def test_a_refusal_changes_nothing(site, new_cluster):
    first, second, third = site.cluster.nodes
    before = contents(first.dir)
    output = recover(site, code=1, message="expected the reply yes")
    assert second.address in output and third.address in output
    recover(site, "--yes", code=1, message="--no-archive", BACKUP_DESTINATION="/absent")
    recover(site, "--yes", "backup.conf", code=1, message="recover: backup.conf: ")
    assert start_and_listen(third)
    recover(site, "--yes", code=1, message=f"{third.address} responds")
    recover(site, "--yes", f"--dir={third.dir}", code=1, message="stop the node first")
    third.kill()

    [sharded] = new_cluster(1, ["--shards=1"]).nodes
    sharded.kill()
    recover(site, "--yes", f"--dir={sharded.dir}", code=1, message="has shards")
    recover(site, "--yes", back_up_directory(sharded), code=1, message="different clusters")
    assert contents(first.dir) == before


def recover_without_settings(node, *words):
    """Recovers a node on a machine that has no backup.conf."""
    command = [program("trilith"), "recover", "--yes", f"--dir={node.dir}", *words]
    return subprocess.Popen(command, env={}, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def test_recorded_backups_are_not_ignored(site):
    first, second, _ = site.cluster.nodes
    refusal = f"recorded backups in {site.store}, but"
    # The first node was down during the backup, so only the further file has its record.
    before, file = contents(first.dir), back_up_directory(second)
    finish(recover_without_settings(first, file), 1, refusal)
    assert contents(first.dir) == before
    finish(recover_without_settings(second), 1, refusal)

    notice = f"recorded backups in {site.store}, which are not read"
    assert notice in finish(recover_without_settings(first, file, "--no-archive")).decode()
    reset(site)
    assert notice in recover(site, file, code=1, BACKUP_NAME="another destination")
    assert "not read" not in recover(site, file, code=1)


def test_the_steps_for_containers_keep_what_the_survivor_lacks(cluster):
    """Follows the procedures of containers.md and kubernetes.md with plain processes."""
    survivor, *others = cluster.nodes
    survivor.kill()
    for key, value in ROWS.items():
        assert others[0].put(key, value).status == 201
    kill_all(cluster)

    finish(recover_without_settings(survivor, *map(back_up_directory, cluster.nodes)))
    cluster.wait_ready([survivor.start()])
    first_backup = os.path.join(cluster.dir, "first.backup")
    expect(0, "Saved", cluster.nodes, "backup", first_backup)
    assert {row[0].decode() for row in rows_of_file(first_backup)} == ROWS.keys()

    for node in others:
        node.empty()
    cluster.wait_ready([node.start() for node in others])
    assert {row["key"]: row["value"] for row in others[0].rows("")} == ROWS


def test_the_incomplete_file_of_a_damaged_node_is_refused(cluster):
    survivor, damaged, _ = cluster.nodes
    kill_all(cluster)
    change(damaged.dir, TABLE, lambda data: bytes(len(data)))
    file = back_up_directory(damaged, 1, "group 1")
    finish(recover_without_settings(survivor, file), 1, "Salvaging a damaged directory")


def test_a_member_that_returns_during_the_command_is_noticed(site):
    process = site.start("recover", options={"stdin": subprocess.PIPE})
    assert any(b"second cluster" in line for line in process.stdout)
    assert start_and_listen(site.cluster.nodes[2])
    process.stdin.write(b"yes\n")
    finish(process, 1, "responds")


def test_a_further_file_is_used_and_a_repetition_changes_nothing(site):
    assert f"`join = {site.node.address}/{site.node.port + 10000}`" in recover(site, "--yes")
    words = "--yes", "--temp-dir=.", back_up_directory(site.cluster.nodes[1])
    recover(site, *words, code=1, message="the sources were not read")
    recover(site, "--yes", "--archive", code=1, message="the sources were not read")

    # The old store can be put back for another attempt.
    next(Path(site.node.dir, "recovery").iterdir()).rename(site.dir / "old")
    site.node.empty()
    os.rename(site.dir / "old", site.node.dir)
    recover(site, *words, TRILITH_SHARDS="2")
    [old] = Path(site.node.dir, "recovery").iterdir()
    assert contents(old) == contents(site.dir / "original") and not list(site.dir.glob("trilith-*"))
    before = contents(site.node.dir)
    assert "Nothing is left" in recover(site, "--yes")
    assert contents(site.node.dir) == before and further_keys(site) == {"archived", "last"}


@pytest.mark.needs("root", "mount")
def test_the_space_is_checked_and_the_files_keep_their_owner(site):
    script = f"""mount -t tmpfs -o size=250m,mode=755 volume "$0"; cd "$0"
        cp {program("trilithd")} {program("trilith")} .
        cp -a {site.node.dir} data; chown -R 4242:4343 data
        install -m 600 {back_up_directory(site.cluster.nodes[1])} file
        ./trilith recover --dir data --yes --no-archive file 2>&1 | grep 'B of free space'
        mount -o remount,size=2g "$0"
        ./trilith recover --dir data --yes --no-archive file | grep 'Start it'
        test -z "$(find data ! -uid 4242 -o ! -gid 4343)"
    """
    with tempfile.TemporaryDirectory(dir="/tmp") as volume:
        subprocess.run(["unshare", "--mount", "sh", "-exc", script, volume], check=True)


def check_start(site):
    """Checks that a start after a kill finds one whole store or is refused, and returns which."""
    node = site.node
    if not start_and_listen(node):
        node.wait_exit(EXIT_DIR)
        assert "repeat `trilith recover`" in node.log_text().splitlines()[-1]
        return "refused"
    is_old = len(node.members()[0]) == 3
    node.kill()
    assert is_old or further_keys(site) == {"archived"}
    return "old" if is_old else "new"


def test_a_kill_at_any_step_loses_nothing(site, settings, seed):
    shim = {"LD_PRELOAD": program("tests/system/kill_shim.so"), **ALLOW_PRELOAD}

    def run(step, code):
        reset(site)
        process = site.start("recover", "--yes", TL_KILL_AT=str(step), **shim)
        finish(process, code)
        return re.findall(r"step: (\w+)", process.errors)

    names, random = run(0, 0), Random(seed)
    steps = range(1, len(names) + 1)
    moves = [step for step in steps if names[step - 1] == "renameat"]
    chosen = {random.choice(moves), *random.sample(steps, min(settings.kills - 1, len(steps)))}
    for step in sorted(chosen):
        run(step, -signal.SIGKILL)
        outcome = check_start(site)
        print(f"step {step} of {len(steps)}, {names[step - 1]}: {outcome}")
        assert outcome == "refused" or step not in moves

        # Without the archive, only an intact old store yields the rows.
        recover(site, "--yes", "--no-archive")
        assert further_keys(site) == (set() if outcome == "old" else {"archived"})
        [old] = Path(site.node.dir, "recovery").iterdir()
        assert outcome == "old" or contents(old) == contents(site.dir / "original")


@pytest.mark.tier(3)
@pytest.mark.parametrize("length", [166, 1000, 3900])
def test_a_directory_with_a_long_path_is_recovered(site, length):
    path = str(site.dir / f"long{length}")
    while len(path) < length:
        path += "/" + "x" * min(200, length - len(path) - 1)
    shutil.move(site.node.dir, path)
    recover(site, "--yes", TRILITH_DATA_DIR=path)
    os.rename(path, site.node.dir)
    assert further_keys(site) == {"archived"}
