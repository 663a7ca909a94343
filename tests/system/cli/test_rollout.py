"""Tests reports, waves, `trilith hosts` and `--wait` on secured clusters, with the tokens that a
host and a CI job would have."""

import contextlib
import json
import os
import re
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

import pytest

from lib.cluster import Cluster, free_ports, program, run_trilith, wait_for
from lib.mirrors import LAYOUTS, Mirror, commit, read_files, read_state
from lib.secured import add_token, replace

pytestmark = pytest.mark.timing("default")

# A command that records the file `version`, waits while the host has a file `hold`, and fails for a
# generation with a file `broken`.
COMMAND = """cat "$TRILITH_GENERATION/version" >>"$0.runs"; echo >>"$0.runs"
while [ -e "$0.hold" ]; do sleep 0.05; done; ! [ -e "$TRILITH_GENERATION/broken" ]"""
CHECK = 'echo secret; ! [ -e "$TRILITH_GENERATION/invalid" ] || exit 3'
NGINX = """daemon off; pid nginx.pid; events {} http { access_log off; client_body_temp_path t;
proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
server { listen 127.0.0.1:%d; %s } }"""


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1, secured=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def sharded_cluster():
    with Cluster(1, ["--shards", "1"], secured=True) as cluster:
        yield cluster


class Fleet:
    """A prefix, its source and its hosts. The hosts mirror the folder web/."""

    def __init__(self, cluster, root, path, stack):
        self.cluster, self.path, self.stack = cluster, path, stack
        self.prefix = f"{root}{path.name}/"
        self.source = path / "source/web"
        self.source.mkdir(parents=True)
        self.job = self.credentials("job", write=[self.prefix])

    def credentials(self, name, **rights):
        """Creates a token, and returns an environment with it."""
        file = str(self.path / f"{name}.token")
        replace(file, add_token(self.cluster.nodes[0], f"{self.path.name}-{name}", **rights))
        return os.environ | {"TRILITH_TOKEN_FILE": file, "TRILITH_CA": self.cluster.keys.ca_file}

    def run(self, *words, code=0, env=None):
        done = run_trilith(self.cluster.nodes, *words, text=True, env=env or self.job)
        assert done.returncode == code, done
        return done

    def admin(self, *words):
        secret = {"TRILITH_SECRET_FILE": self.cluster.keys.secret_file}
        return self.run(*words, env=os.environ | secret).stdout

    def write_source(self, files):
        for path in self.source.iterdir():
            path.unlink()
        for name, text in files.items():
            (self.source / name).write_text(text)
        return "sync", self.source.parent, self.prefix, "--yes"

    def sync(self, version, *words, code=0, **files):
        """Syncs a release, and returns all messages."""
        done = self.run(*self.write_source({"version": version, **files}), *words, code=code)
        return done.stdout + done.stderr

    def start(self, name, wave, *words, reports=True):
        """Starts a host. Further words replace the check and the command."""
        own, directory = f"{self.prefix}web/", self.path / name
        rights = {"write": [f".trilith/hosts/{own}"]} if reports else {}
        env = self.credentials(name, read=[own], **rights)
        words = words or ("--check", CHECK, "--", "sh", "-c", COMMAND, directory)
        mirror = Mirror(self.cluster.nodes, own, directory, "--wave", str(wave), *words, env=env)
        return self.stack.enter_context(mirror)

    def start_all(self, **waves):
        mirrors = [self.start(name, wave) for name, wave in waves.items()]
        self.wait_states(**dict.fromkeys(waves, "applied"))
        return mirrors

    def runs(self, name):
        return (self.path / f"{name}.runs").read_text().split()

    def hosts(self):
        words = ("-o", "json", "hosts", self.prefix)
        done = run_trilith(self.cluster.nodes, *words, text=True, env=self.job)
        assert done.returncode in (0, 3), done
        return {
            Path(row["directory"]).name: row for row in map(json.loads, done.stdout.splitlines())
        }

    def wait_states(self, **states):
        def have_states():
            return {name: row["state"] for name, row in self.hosts().items()} == states

        wait_for(have_states, 30, f"the states {states}")

    def keys(self, kind=""):
        prefix = f".trilith/hosts/{self.prefix}web/{{.hosts}}{kind}"
        lines = self.admin("-o", "json", "scan", prefix).splitlines()
        return [json.loads(line) for line in lines]

    def expire(self, wave):
        """Ends the minute for which the dead hosts of a wave count as live."""
        self.admin("delete", "--prefix", f".trilith/hosts/{self.prefix}web/{{.hosts}}live-{wave}-")


@pytest.fixture
def fleet(request, tmp_path):
    options, root = LAYOUTS[getattr(request, "param", "unsharded")]
    cluster = request.getfixturevalue("sharded_cluster" if options else "cluster")
    with contextlib.ExitStack() as stack:
        yield Fleet(cluster, root, tmp_path, stack)


each_layout = pytest.mark.parametrize("fleet", list(LAYOUTS), indirect=True)
both_kinds = pytest.mark.parametrize("fleet", ["unsharded", "untagged"], indirect=True)


def stop(mirror):
    mirror.process.terminate()
    assert mirror.process.wait(60) == -signal.SIGTERM


# ---- waves ----


@each_layout
def test_a_release_passes_the_waves_in_order_and_a_bad_one_stops_at_the_canary(fleet):
    fleet.admin("versions", "keep", fleet.prefix, "--count", "10")
    fleet.sync("1")
    fleet.start_all(a=1, b=1, c=2, d=3)

    (fleet.path / "b.hold").touch()
    fleet.sync("2")
    fleet.wait_states(a="applied", b="behind", c="waiting", d="waiting")
    late = fleet.sync("2", "--wait", "--timeout", "2s", code=1)
    assert "1 of 4 live hosts" in late and "wave 1 has not applied" in late
    assert [row["release"] for row in fleet.hosts().values()] in ([2, 1, 1, 1], [1, 2, 1, 1])
    (fleet.path / "b.hold").unlink()
    assert "4 hosts have applied" in fleet.sync("2", "--wait")

    messages = fleet.sync("3", "--wait", code=1, broken="")
    assert "wave 1) has rejected it: the command has failed with exit code 1" in messages
    fleet.wait_states(a="rejected", b="rejected", c="waiting", d="waiting")
    table = fleet.run("hosts", fleet.prefix).stdout.splitlines()
    assert table[0].split() == ["HOST", "PREFIX", "WAVE", "STATE", "RELEASE", "REASON"]
    assert re.search(r"web/ +3 +waiting +2 +a host of wave 1 has rejected", table[4])

    result = json.loads(fleet.run("-o", "json", "rollback", fleet.prefix, "--yes", "--wait").stdout)
    assert result["delivered"] and result["hosts"]["applied"] == 4 and not result["unapplied"]
    assert fleet.runs("c") == fleet.runs("d") == ["1", "2"] and not fleet.keys("rejected")
    assert {row["release"] for row in fleet.hosts().values()} == {4}


def test_a_rejection_outlasts_its_host_and_also_holds_back_a_new_one(fleet):
    fleet.sync("1")
    canary, _ = fleet.start_all(a=1, b=2)
    assert "the check has failed with exit code 3" in fleet.sync("2", "--wait", code=1, invalid="")
    assert "secret" not in json.dumps(fleet.keys())

    stop(canary)
    assert len(fleet.keys("live")) == 1
    fleet.start("c", 2).wait_logged("a host of wave 1 has rejected")
    fleet.wait_states(a="rejected", b="waiting", c="waiting")
    assert fleet.runs("b") == ["1"] and read_state(fleet.path / "c") is None

    fleet.sync("3")
    fleet.wait_states(a="silent", b="waiting", c="applied")
    assert fleet.hosts()["b"]["reason"] == "wave 1 has no live host"
    canary.start()
    fleet.wait_states(a="applied", b="applied", c="applied")


def test_a_restarted_canary_keeps_its_rejection_while_it_tries_again(fleet):
    fleet.sync("1")
    [canary] = fleet.start_all(a=1)
    fleet.sync("2", "--wait", code=1, broken="")
    canary.wait_for(lambda: fleet.runs("a") == ["1", "2", "1"], "the switch back")
    canary.kill()
    fleet.expire(1)

    (fleet.path / "a.hold").touch()
    canary.start()
    canary.wait_for(lambda: fleet.keys("live"), "a report during the command")
    assert [(row["state"], row["release"]) for row in fleet.hosts().values()] == [("rejected", 1)]


def test_a_dead_canary_blocks_until_it_is_silent_and_approves_nothing(fleet):
    fleet.sync("1")
    first, second, later = fleet.start_all(a=1, b=1, c=2)
    first.kill()
    fleet.sync("2")
    fleet.wait_states(a="behind", b="applied", c="waiting")
    later.wait_logged("wave 1 has not applied")

    second.kill()
    fleet.expire(1)
    later.wait_logged("wave 1 has no live host")
    assert fleet.runs("c") == ["1"]
    second.start()
    fleet.wait_states(a="silent", b="applied", c="applied")
    assert "/a, wave 1) is silent" in fleet.sync("2", "--wait")


# ---- reports ----


def test_a_clean_stop_removes_the_host_and_waiting_needs_one(fleet):
    assert "no host of" in fleet.sync("1", "--wait", code=1)
    [mirror] = fleet.start_all(a=1)
    stop(mirror)
    assert fleet.keys() == []
    assert "only a mirror with --wave" in fleet.run("hosts", fleet.prefix, code=3).stderr
    fleet.run("mirror", "a/{.hosts}/", mirror.dir, "--follow", "--wave", "1", code=2)


def test_a_blank_cluster_gets_no_report(fleet):
    mirror = fleet.start("a", 1)
    mirror.wait_logged("has no keys")
    time.sleep(2.5)  # A report would be written within two ticks.
    assert fleet.keys() == []


@pytest.mark.tier(3)
def test_a_cluster_that_has_replaced_that_of_the_files_gets_no_report(new_cluster, tmp_path):
    cluster = new_cluster(1)
    [node] = cluster.nodes
    commit(cluster, "cfg/", {"a": "1"})
    with Mirror([node], "cfg/", tmp_path / "a", "--wave", "1", "--timeout", "1s") as mirror:
        mirror.wait_for(lambda: run_trilith([node], "hosts", "cfg/").returncode == 0, "a report")
        node.kill()
        node.empty()
        node.start()
        mirror.wait_logged("the files are from cluster")
        stop(mirror)
        mirror.start()
        mirror.wait_logged("cannot report: another cluster responds")
        assert run_trilith([node], "scan", check=True).stdout == b""

        commit(cluster, "cfg/", {"a": "2"})
        (mirror.dir / ".trilith-cluster").unlink()
        mirror.wait_for(
            lambda: b"applied" in run_trilith([node], "hosts", "cfg/").stdout, "a new report"
        )


def test_keys_that_no_mirror_can_write_are_a_rejection(fleet):
    fleet.sync("1")
    fleet.start_all(a=1)
    commit(fleet.cluster, fleet.prefix, {"web/version/x": "1"})
    fleet.wait_states(a="rejected")
    assert fleet.hosts()["a"]["reason"] == "a key cannot be a file"
    commit(fleet.cluster, fleet.prefix, {"web/version/x": None})
    fleet.wait_states(a="applied")
    assert fleet.runs("a") == ["1"]


def test_a_host_without_the_right_to_report_says_so_and_still_delivers(fleet):
    fleet.sync("1")
    mirror = fleet.start("a", 1, reports=False)
    mirror.wait_logged("its token lacks --report")
    mirror.wait_files({"version": "1"})
    own = f"{fleet.prefix}web/"
    fleet.admin("token", "set", f"{fleet.path.name}-a", "--read", own, "--report", own)
    fleet.wait_states(a="applied")


def test_waiting_fails_at_a_later_rollback(fleet):
    fleet.admin("versions", "keep", fleet.prefix, "--count", "10")
    fleet.sync("1")
    [mirror] = fleet.start_all(a=1)
    (fleet.path / "a.hold").touch()
    words = [program("trilith"), "-e", fleet.cluster.view, *fleet.write_source({"version": "2"})]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([*words, "--wait", "--timeout", "1m"], env=fleet.job, **pipes) as process:
        assert any("Waiting for 1 of 1 host" in line for line in process.stdout)
        fleet.run("rollback", fleet.prefix, "--yes")
        (fleet.path / "a.hold").unlink()
        assert "rolled back meanwhile, in release 3" in process.stdout.read()
    assert process.returncode == 1
    mirror.wait_files({"version": "1"})


def revoke_one_of_two(fleet):
    fleet.sync("1")
    _, revoked = fleet.start_all(a=1, b=2)
    fleet.admin("token", "remove", f"{fleet.path.name}-b")
    revoked.wait_logged("cannot be read")


@both_kinds
def test_a_host_with_a_revoked_token_fails_the_release(fleet):
    revoke_one_of_two(fleet)
    assert "/b, wave 2) " in fleet.sync("2", "--wait", "--timeout", "3s", code=1)
    fleet.wait_states(a="applied", b="behind")
    assert fleet.hosts()["b"]["release"] == 1


@pytest.mark.tier(3)
@both_kinds
def test_only_a_host_that_renews_stays_live_and_renewals_change_no_key(fleet):
    revoke_one_of_two(fleet)
    hour, [before] = time.time() // 3600, fleet.keys("live-1")
    fleet.wait_states(a="applied", b="silent")
    time.sleep(5)
    [after] = fleet.keys("live")
    assert after["revision"] == before["revision"] or time.time() // 3600 != hour
    assert "/b, wave 2) is silent" in fleet.sync("2", "--wait")


# ---- whole states ----


@both_kinds
def test_neither_steps_nor_the_deletion_of_the_prefix_reach_a_host(fleet):
    def sync(version):
        files = dict.fromkeys(map(str, range(1500)), version)
        fleet.run(*fleet.write_source(files), "--in-steps", "--wait")

    record = fleet.path / "record"
    fleet.run(*fleet.write_source({"0": "0"}))
    script = 'cd "$TRILITH_GENERATION"; grep -h "" * | uniq -c >>"$0"'
    mirror = fleet.start("a", 1, "--", "sh", "-c", script, record)
    fleet.wait_states(a="applied")
    sync("1")
    sync("2")
    fleet.run("delete", "--prefix", fleet.prefix)
    fleet.wait_states(a="rejected")
    assert record.read_text().split() == ["1", "0", "1500", "1", "1500", "2"]
    assert len(read_state(mirror.dir)) == 1500


# ---- nginx ----


@contextlib.contextmanager
def run_nginx(words):
    with subprocess.Popen(words) as process:
        try:
            yield
        finally:
            process.terminate()


def wait_served(port, text):
    def is_served():
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), opener.open(f"http://127.0.0.1:{port}/") as response:
            return response.read().decode() == text
        return False

    wait_for(is_served, 20, f"nginx to serve {text}")


@pytest.mark.needs("nginx")
@pytest.mark.parametrize("has_check", [True, False], ids=["check", "command"])
@both_kinds
def test_a_bad_file_fails_the_job_and_nginx_survives_a_restart(fleet, has_check):
    (port,) = free_ports(1)
    nginx = ["nginx", "-p", str(fleet.path), "-e", "error.log", "-c"]
    own = [*nginx, str(fleet.path / "a/files/nginx.conf")]
    check = ("--check", " ".join(nginx) + ' "$TRILITH_GENERATION/nginx.conf" -t')

    def sync(directive, *words, code=0):
        return fleet.sync("-", *words, code=code, **{"nginx.conf": NGINX % (port, directive)})

    sync("return 200 blue;")
    fleet.run("mirror", f"{fleet.prefix}web/", fleet.path / "a")
    with run_nginx(own):
        wait_served(port, "blue")
        mirror = fleet.start("a", 1, *check * has_check, "--", *own, "-s", "reload")
        fleet.wait_states(a="applied")
        sync("return 200 green;", "--wait")
        wait_served(port, "green")

        messages = sync("retrun 200 red;", "--wait", code=1)
        assert f"the {'check' if has_check else 'command'} has failed" in messages
        stop(mirror)

    # After a reboot, nginx starts with the last good files.
    assert read_files(mirror.dir / "files") == read_state(mirror.dir)
    with run_nginx(own):
        wait_served(port, "green")
        mirror.start()
        sync("return 200 red;")
        wait_served(port, "red")


def test_rejected_release_is_neither_promoted_nor_returned_to(fleet):
    fleet.admin("versions", "keep", fleet.prefix, "--count", "10")
    fleet.sync("1")
    fleet.start_all(canary=1)
    for version in "23":
        fleet.sync(version, "--wait", code=1, invalid="")
    assert fleet.run("releases", fleet.prefix).stdout.count("(rejected)") == 2

    secret = os.environ | {"TRILITH_SECRET_FILE": fleet.cluster.keys.secret_file}
    words = "sync", "--from", fleet.prefix, "promoted/", "--yes"
    assert "has rejected" in fleet.run(*words, code=1, env=secret).stderr
    assert "with release 1." in fleet.run("rollback", fleet.prefix, "--yes", "--wait").stdout
    fleet.admin(*words)
