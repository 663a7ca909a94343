"""Tests `trilith recover --without-data`, which starts a cluster again on a new machine."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from random import Random

import pytest

from lib.backup_site import finish
from lib.backups import expect, kill_all
from lib.cluster import program, wait_for
from lib.log_archive import new_site, until
from lib.server_process import EXIT_DIR
from lib.shim import ALLOW_PRELOAD

pytestmark = pytest.mark.needs("zstd")

QUESTION = b"among the sources above"


@pytest.fixture(scope="module")
def lost_site():
    """The archive of a stopped cluster, with the key "early" before `site.moment` and "late" after
    it. The backup `early.backup` has only the first key."""
    with new_site(3) as site:
        archiver = site.begin()
        site.write("early")
        site.trilith("backup", site.dir / "early.backup")
        site.moment = time.time()
        site.write("late")
        archiver.stop()
        kill_all(site.cluster)
        yield site


@pytest.fixture
def site(lost_site):
    yield lost_site
    kill_all(lost_site.cluster)


@pytest.fixture
def machines(new_cluster):
    """Three new nodes at other addresses, each with a configuration file and no directory."""
    cluster = new_cluster(3, start=False)
    for node in cluster.nodes:
        node.config = Path(f"{node.dir}.conf")
        node.config.write_text(
            f"address = {node.address}\nview = {cluster.view}\ndata-dir = {node.dir}\n"
        )
    return cluster.nodes


def start(site, node, *words, stdin=subprocess.DEVNULL, **settings):
    """The new machines have no secret, unlike the lost cluster."""
    words = "recover", "--without-data", "--open", "--config", node.config, *words
    if "--archive" not in words:
        words += ("--no-archive",)
    return site.start(*words, options={"stdin": stdin}, **settings)


def recover(site, node, *words, code=0, message="", **settings):
    return finish(start(site, node, "--yes", *words, **settings), code, message).decode()


def start_until_question(site, node):
    process = start(site, node, "--archive", stdin=subprocess.PIPE)
    assert any(QUESTION in line for line in process.stdout)
    return process


def keys_after_start(node):
    node.cluster.wait_ready([node.start()])
    return {row["key"] for row in node.rows("")}


@pytest.mark.tier(3)
def test_one_machine_is_recovered_and_the_others_join_it(site, machines):
    first, *others = machines
    output = recover(site, first, "--archive")
    assert f"address {first.address}" in output and "only one machine" in output
    assert all(node.address in output for node in [*others, *site.cluster.nodes])
    recover(site, first, "--archive", code=1, message="has the data of a cluster")
    elsewhere = "recover", "--yes", "--config", others[0].config, "--dir", first.dir
    finish(site.start(*elsewhere), 1, f"belongs to {first.address}")

    assert keys_after_start(first) == {"early", "late"}
    first.cluster.wait_ready([node.start() for node in others])
    first.cluster.wait_members(machines)
    assert {row["key"] for row in others[0].rows("")} == {"early", "late"}


@pytest.mark.tier(3)
def test_only_the_named_sources_are_used(site, machines):
    first, second, third = machines
    assert "which are not read" in recover(site, first, "early.backup")
    recover(site, second, "--archive", *until(site.moment))
    with open(site.dir / "early.backup", "rb") as file:
        pipe = subprocess.Popen(["cat"], stdin=file, stdout=subprocess.PIPE)
        output = recover(site, third, "-", "--archive", "-o", "json", stdin=pipe.stdout)
        pipe.communicate()
    join = f"{third.address}/{third.port + 10000}"
    assert json.loads(output) == {"address": third.address, "join": join, "recovered": True}

    for node, keys in zip(machines, [{"early"}, {"early"}, {"early", "late"}]):
        assert keys_after_start(node) == keys
        node.kill()


def test_a_missing_or_empty_directory_needs_the_option_and_a_source(site, machines):
    node = machines[0]
    as_survivor = "recover", "--yes", "--config", node.config
    finish(site.start(*as_survivor), 1, "mount the data volume")
    assert not os.path.exists(node.dir)
    os.mkdir(node.dir)
    finish(site.start(*as_survivor), 1, "mount the data volume")
    recover(site, node, code=2, message="needs a source")
    finish(start(site, node, "--archive"), 1, "expected the reply yes")

    (site.dir / "fstab").write_text(f"/dev/absent {os.path.realpath(node.dir)} ext4 defaults\n")
    recover(site, node, "--archive", code=1, message="is not mounted", LIBMOUNT_FSTAB="fstab")
    assert not os.listdir(node.dir)


def test_a_living_member_of_the_source_or_the_view_is_a_refusal(site, machines):
    first, second, _ = machines
    site.cluster.wait_ready([node.start() for node in site.cluster.nodes])
    for source in "--archive", "early.backup":
        recover(site, first, source, code=1, message=" responds")
    kill_all(site.cluster)

    # This node only waits for its view. It also responds at the own address of another directory.
    second.start()
    wait_for(lambda: "event=listening" in second.log_text(), 60, "a start", second)
    refusal = f"{second.address} responds"
    recover(site, first, "--archive", code=1, message=refusal)
    recover(site, second, "--archive", "--dir", first.dir, code=1, message=refusal)
    recover(site, second, "--archive", code=1, message="stop the node first")
    assert not os.listdir(first.dir)

    second.kill()
    recover(site, second, "--archive")
    assert keys_after_start(second) == {"early", "late"}


def test_of_two_machines_at_once_at_most_one_is_recovered(site, machines):
    first, second, third = machines
    process = start_until_question(site, first)
    recover(site, second, "--archive", code=1, message=f"{first.address} is being recovered too")
    assert first.request_once("GET", "/v1/kv/early", None, {}, 10).status == 503
    process.stdin.write(b"yes\n")
    finish(process)
    shutil.rmtree(first.dir)

    # No recovery can end before its reply, so the two certainly overlap.
    processes = [start(site, node, "--archive", stdin=subprocess.PIPE) for node in (second, third)]
    asked = [any(QUESTION in line for line in each.stdout) for each in processes]
    assert not all(asked)
    for process, is_asked in zip(processes, asked):
        finish(process, 1, "expected the reply yes" if is_asked else "is being recovered too")


def test_several_clusters_need_a_choice_and_shards_a_restore(site, machines, new_cluster):
    node, store = machines[0], site.dir / "two clusters"
    shutil.copytree(site.store, store)
    [lost_id] = os.listdir(store)
    sharded = new_cluster(1, ["--shards=1"])
    run = [program("trilith"), "archive", "run", "-e", sharded.view]
    environment = {"PATH": os.environ["PATH"], "BACKUP_DESTINATION": store}
    environment["BACKUP_SHARED_DESTINATION"] = "yes"
    subprocess.run(run, env=environment, check=True)
    expect(0, "Saved", sharded.nodes, "backup", site.dir / "sharded.backup")
    kill_all(sharded)

    recover(site, node, "sharded.backup", code=1, message="has shards")
    recover(site, node, "--archive", code=1, message=lost_id, BACKUP_DESTINATION=store)
    recover(site, node, "--archive", "--cluster", lost_id, BACKUP_DESTINATION=store)
    assert keys_after_start(node) == {"early", "late"}


def test_a_killed_recovery_is_repeated(site, machines, seed):
    node = machines[0]
    process = start_until_question(site, node)
    os.killpg(process.pid, signal.SIGKILL)
    process.communicate()
    node.start().wait_exit(EXIT_DIR)
    assert "repeat `trilith recover --without-data`" in node.log_text()
    recover(site, node, "--archive")
    assert keys_after_start(node) == {"early", "late"}
    node.kill()

    shim = {"LD_PRELOAD": program("tests/system/kill_shim.so"), **ALLOW_PRELOAD}

    def run(step, code):
        shutil.rmtree(node.dir, ignore_errors=True)
        process = start(site, node, "--yes", "--archive", TL_KILL_AT=str(step), **shim)
        finish(process, code)
        return re.findall(r"step: (\w+)", process.errors)

    steps = range(1, len(run(0, 0)) + 1)
    for step in Random(seed).sample(steps, 2):
        run(step, -signal.SIGKILL)
        process = start(site, node, "--yes", "--archive")
        errors = process.communicate()[1]
        assert process.returncode == 0 or b"is recovered already" in errors, (step, errors)
        assert keys_after_start(node) == {"early", "late"}
        node.kill()


@pytest.mark.needs("root", "mount")
def test_the_directory_of_the_package_belongs_to_its_user(site, machines):
    script = f"""mount -t tmpfs -o mode=755 volume "$0"; cd "$0"
        cp {program("trilithd")} {program("trilith")} {site.dir}/early.backup .
        cp -a /etc etc; mount --bind etc /etc; mkdir -p /etc/trilith
        sed -i /^trilith:/d /etc/passwd; echo trilith:x:4242:4343::/:/bin/false >>/etc/passwd
        printf 'address = {machines[0].address}\\ndata-dir = %s\\n' "$0/lib/data" >conf
        install -m 644 conf /etc/trilith/trilith.conf
        ./trilith recover --without-data --yes early.backup
        test -z "$(find lib/data ! -uid 4242 -o ! -gid 4343)"
    """
    with tempfile.TemporaryDirectory(dir="/tmp") as volume:
        subprocess.run(["unshare", "--mount", "sh", "-exc", script, volume], check=True)


@pytest.mark.needs("root", "mount")
def test_the_space_is_checked_against_the_sources(new_cluster, machines, tmp_path):
    """The volume has the reserve of 256 MiB, but only half of the source's size besides."""
    source, node = new_cluster(1).leader(), machines[0]
    for number in range(8):
        assert source.put(f"key/{number}", "x" * 2**20).status == 201
    expect(0, "Saved", [source], "backup", tmp_path / "saved")
    source.kill()

    os.mkdir(node.dir)
    mount = 'mount -t tmpfs -o size=260m,mode=700 volume "$0"; exec "$@"'
    command = ["unshare", "--mount", "sh", "-ec", mount, node.dir, program("trilith"), "recover"]
    command += ["--without-data", "--no-archive", "--config", node.config, tmp_path / "saved"]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=60)
    assert done.returncode == 1 and "of free space, and needs 264" in done.stderr, done
