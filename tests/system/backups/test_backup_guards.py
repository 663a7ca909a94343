"""Checks that no default of the verbs for backups opens, leaves behind, destroys or hides data."""

import contextlib
import http.server
import json
import os
import re
import signal
import subprocess
import threading
from pathlib import Path

import pytest

from lib.backup_site import WAIT, finish
from lib.backups import CHUNK, Proxy, command, expect, kill_all, read, verify
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, times_in

pytestmark = pytest.mark.needs("zstd")

SHARED = "BACKUP_SHARED_DESTINATION"


@pytest.fixture
def site():
    """A secured cluster of one node, with a token, a key and a backup in the archive."""
    with new_site(1) as site:
        assert site.node.put("key", "value").status == 201
        site.back_up()
        site.trilith("backup", site.dir / "saved")
        yield site


def write_config(directory, node):
    """Returns a file that configures a node without a secret."""
    path = Path(directory, "trilith.conf")
    path.write_text(
        f"address = {node.address}\ndata-dir = {node.dir}\nview = {node.cluster.view}\n"
    )
    return path


def recover(node, *words, code=0, text="Start it"):
    config = write_config(node.cluster.dir, node)
    words = "recover", "--without-data", "--yes", "--config", config, *words
    done = subprocess.run([command([])[0], *words], capture_output=True, text=True, timeout=300)
    assert done.returncode == code and text in done.stdout + done.stderr, done


# ---- secured data ----


def test_secured_data_is_restored_into_an_open_cluster_only_on_request(site, new_cluster):
    saved, nodes = site.dir / "saved", new_cluster(1).nodes
    expect(1, "add --open", nodes, "restore", saved)
    expect(1, "add --open", nodes, "restore", "-", input=read(saved))
    plain = site.dir / "plain.conf"
    plain.write_text(f"BACKUP_DESTINATION={site.store}\n")
    expect(1, "add --open", nodes, "restore", "--archive", "--backup-config", plain)
    kill_all(site.cluster)
    expect(1, "add --open", nodes, "restore", "--dir", site.node.dir, saved)

    # No restore has begun, so the cluster serves clients, and accepts another backup.
    assert nodes[0].get("key").status == 404
    expect(0, "Restored 1 key.", nodes, "restore", "--open", "--dir", site.node.dir)


def test_a_secret_does_not_suffice_if_anonymous_clients_are_admitted(site, new_cluster):
    cluster = new_cluster(1, secured=True, start=False)
    with open(cluster.keys.secret_file, "a") as secret:
        secret.write("open\n")
    cluster.wait_ready([cluster.nodes[0].start()])
    words = "--ca", cluster.keys.ca_file, "--token-file", cluster.keys.token_file
    expect(1, "add --open", cluster.nodes, *words, "restore", site.dir / "saved")


def test_a_recovery_of_secured_data_requires_a_secret(site, new_cluster):
    kill_all(site.cluster)
    [closed], [opened] = (new_cluster(1, start=False).nodes for _ in range(2))
    recover(closed, site.dir / "saved", text="only with a secret")
    closed.start().wait_exit(2)
    assert "--secret-file is missing" in closed.log_text()

    recover(opened, site.dir / "saved", "--open")
    opened.cluster.wait_ready([opened.start()])
    assert opened.get("key").body == b"value"


def test_secured_data_is_exported_for_etcd_only_on_request(site):
    export, snapshot = ("export", "--format", "etcd"), site.dir / "snapshot"
    assert not expect(1, "add --open", [], *export, site.dir / "saved", "-").stdout

    # A running node and its directory show that they are secured even without a token.
    site.trilith("token", "remove", "saver")
    secret = "--secret-file", site.cluster.keys.secret_file
    expect(1, "add --open", site.cluster.nodes, *secret, *export, snapshot)
    kill_all(site.cluster)
    expect(1, "add --open", [], *export, "--dir", site.node.dir, snapshot)
    assert not snapshot.exists()
    expect(0, "Exported 1 key", [], *export, "--open", "--dir", site.node.dir, snapshot)


def test_options_without_a_meaning_are_refused():
    expect(2, "--open needs --format etcd", [], "export", "--open", "-")
    expect(2, "--allow-changes needs --etcd", [], "backup", "--allow-changes", "-")


# ---- temporary files ----


@pytest.mark.parametrize("verb, path", [("backup", CHUNK + "0"), ("export", r"/v1/kv\?.*")])
def test_a_killed_command_leaves_no_output(verb, path, new_cluster, tmp_path):
    node, started = new_cluster(1).leader(), threading.Event()
    with Proxy(node, path, lambda: started.wait() and process.kill()) as proxy:
        process = subprocess.Popen(command([proxy], verb, tmp_path / "output"))
        started.set()
        assert process.wait(60) == -signal.SIGKILL
    assert not os.listdir(tmp_path)


def test_the_next_run_removes_only_the_files_of_killed_runs(site, tmp_path):
    def start_paused():
        process = site.start("verify", "--archive", faults=[("zstd", "-dq", f"{WAIT}; real")])
        wait_for((site.dir / "paused").exists, 30, "the decoding of the backup")
        return process

    def folders():
        return {path.name for path in tmp_path.iterdir() if path.is_dir()}

    site.settings["TMPDIR"] = tmp_path
    # These names resemble those of temporary folders.
    others = {"trilith-backup", "trilith-tmp-0123456789ab.d"}
    for name in others:
        (tmp_path / name).mkdir()

    killed = start_paused()
    abandoned = folders() - others
    finish(site.start("verify", "--archive"))
    assert abandoned and folders() == others | abandoned
    killed.kill()
    killed.wait()
    (site.dir / "paused").unlink()
    killed.communicate()

    finish(site.start("verify", "--archive"))
    assert set(os.listdir(tmp_path)) == others


# ---- outputs that exist ----


def test_the_backup_of_another_cluster_is_kept(new_cluster, tmp_path):
    first, second = (new_cluster(1).nodes for _ in range(2))
    path, kept = tmp_path / "nightly", {}
    expect(0, "Saved", first, "backup", path)
    for nodes, end in (second, ""), (first, ""), (second, ".2"):
        name = f"{path}.{verify(path)['cluster_id'][:16]}{end}"
        kept[name] = read(path)
        expect(0, f"is kept as {name}\n", nodes, "backup", path)
    assert b"kept" not in expect(0, "Saved", second, "backup", path).stderr

    kept[f"{path}.unknown"] = read(path)[:20]
    path.write_bytes(read(path)[:20])
    expect(0, "is kept as", second, "backup", path)
    assert {str(file): read(file) for file in tmp_path.iterdir() if file != path} == kept


def test_the_export_of_another_cluster_is_kept(new_cluster, tmp_path):
    first, second = (new_cluster(1).nodes for _ in range(2))
    for nodes in first, second:
        expect(0, "", nodes, "versions", "keep", "a/", "--count", "2")
        nodes[0].put("a/1", "v")
    backup = tmp_path / "backup"
    expect(0, "Saved", first, "backup", backup)
    suffix = verify(backup)["cluster_id"][:16]

    past = "--versions", "--until=now", "--prefix=a/"
    for name, words in ("a", ()), ("b", past), ("c", ["--format=etcd"]):
        path = tmp_path / name
        expect(0, "", first, "export", *words, path)
        if words is not past:
            assert b"kept" not in expect(0, "", [], "export", *words, backup, path).stderr
        earlier = read(path)
        expect(0, f"is kept as {path}.{suffix}\n", second, "export", *words, path)
        assert b"kept" not in expect(0, "", second, "export", *words, path).stderr
        assert [read(file) for file in tmp_path.glob(f"{name}.*")] == [earlier]

    unnamed = expect(0, "", first, "export", "-").stdout
    (tmp_path / "a").write_bytes(unnamed)
    expect(0, "does not name its cluster", second, "export", tmp_path / "a")
    assert read(tmp_path / "a.unknown") == unnamed


def test_an_export_does_not_replace_the_database_of_etcd(new_cluster, tmp_path):
    nodes, path = new_cluster(1).nodes, tmp_path / "db"
    for _ in range(2):
        expect(0, "Exported", nodes, "export", "--format", "etcd", path)
    path.write_bytes(database := read(path)[:-32])
    expect(2, "is a database", nodes, "export", "--format", "etcd", path)
    assert read(path) == database


# ---- the destination of another cluster ----


def lose_volume(site):
    """Starts the node with an empty directory, and gives the archive the new cluster's root."""
    kill_all(site.cluster)
    os.rename(site.node.dir, site.dir / "volume")
    site.settings["BACKUP_TOKEN_FILE"] = site.cluster.keys.token_file
    site.cluster.wait_ready([site.node.start()])


def test_a_new_cluster_does_not_begin_to_use_the_destination(site):
    files = site.files()
    lose_volume(site)
    finish(site.start("archive", "run"), 1, f"{SHARED}=yes")
    Archiver(site, awaited=f"{SHARED}=yes").stop()
    assert site.files() == files

    metrics = site.node.request("GET", "/metrics").body.decode()
    for name in "backup_destination", "archive":
        assert re.search(rf"^trilith_{name}_age_seconds{{.*}} \+Inf$", metrics, re.MULTILINE)

    site.back_up(**{SHARED: "yes"})
    site.back_up()


def test_a_restored_cluster_continues_at_the_destination(site):
    lose_volume(site)
    site.trilith("restore", site.dir / "saved")
    site.back_up()


# ---- times ----


@pytest.mark.tier(3)
def test_only_absolute_times_are_restored(site):
    for time in "14s ago", "20260105 s ago", "now", "14:30", "today 0:00 UTC", "yesterday 14:30":
        for verb in ["restore"], ["recover", "--without-data"]:
            process = site.start(*verb, "--archive", "--until", time)
            finish(process, 2, "only a time with a date")

    site.begin()
    rows, _ = site.write("first")
    moment = site.points()[-1] + 0.001
    site.write("second")
    verification = "verify", "--archive", "--until", f"@{moment:.3f}"
    options = finish(site.start(*verification)).decode().split("use: ")[1].split()
    assert json.loads(finish(site.start(*verification, "-o", "json")))["options"].split() == options
    assert times_in(options[1]) == [pytest.approx(moment - 0.001, abs=0.0001)]
    with site.new_node() as (node, restore):
        finish(restore(*options))
        assert {row["key"]: row["value"] for row in node.rows("")} == rows


# ---- the addresses of lost members ----


@contextlib.contextmanager
def web_server(node, status, body):
    """Responds to every request at the address of a stopped node."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with http.server.HTTPServer((node.host, node.port), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            yield
        finally:
            server.shutdown()


@pytest.mark.parametrize("options", [[], ["--allow-plain-http"]])
def test_only_a_node_blocks_a_recovery(options, new_cluster):
    cluster = new_cluster(3, options, secured=True)
    first, second, third = cluster.nodes
    words = [command([])[0], "recover", "--yes", f"--dir={first.dir}"]
    first.kill()
    second.kill()
    with web_server(second, 404, b"<html>"):
        done = subprocess.run(words, capture_output=True, text=True)
        assert done.returncode == 1 and f"{third.address} responds" in done.stderr, done
        third.kill()
        with web_server(third, 200, b"ok\n"):
            done = subprocess.run(words, capture_output=True, text=True)
    assert done.returncode == 0 and "another web server" in done.stdout, done
