#!/usr/bin/env python3
"""Tests trilith-backup on a secured cluster, with a directory and with an rclone remote on the local disk.

Faults come from scripts that replace one call of a program. backup_s3.py tests the timer, a full disk and a real S3 server.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile

from pathlib import Path

from lib.alerts import expect_alert, is_overdue
from lib.cluster import BUILD, ROOT, Cluster, run_trilith, wait_for

TIMEOUT = 180
KEEP_NOTHING = {f"BACKUP_KEEP_{period}": "0" for period in ("HOURLY", "DAILY", "WEEKLY")}
OTHER_CLUSTER = "0123456789abcdef"
# An injected fault is (program, pattern for its arguments, shell commands that replace the call). In the commands,
# `real` runs the original program.
PASS_PART = "dd bs=100K count=1 iflag=fullblock status=none"
PAUSE = ("zstd", "-q", f"{{ {PASS_PART}; touch paused; while [ -e paused ]; do sleep 0.1; done; cat; }} | real")
SLOW = ("dd", "*status=progress", f"{{ for _ in {{1..14}}; do {PASS_PART}; [ -e slowed ] || sleep 0.5; done; touch slowed; cat; }} | real")
NOTE_HOLDER = ("trilith", "schedule\\ claim*", 'echo -n "$3" >holder; real')
FAILURES = (
    ("File too large", ("dd", "of=*", "trap '' XFSZ; ulimit -f 100; real")),
    ("the upload has failed", ("dd", "of=*", f"{PASS_PART} | real; if read -rn 1; then kill -KILL $$; fi")),
    ("the upload has failed", ("trilith", "backup*", "real; false")),
    ("the upload has failed", ("trilith", "verify*", "real; false")),
    ("trilith: verify", ("zstd", "-q", "head -c -1 | real")),
    ("differs from the data that was sent", ("dd", "of=*", "tr a b | real")),
    ("renaming or recording", ("mv", "*", "false")),
)


def finish(process, code=0, message=""):
    """Checks the exit code and the error message of a command, and returns its output."""
    output, errors = process.communicate(timeout=TIMEOUT)
    assert process.returncode == code and message in errors.decode(), (process.args, process.returncode, output[:500], errors.decode())
    assert b"hunter2" not in errors, errors
    return output


class Site:
    """A single-node cluster with the token, configuration and destination directory for trilith-backup."""

    def __init__(self, cluster):
        self.cluster, self.node, self.dir = cluster, cluster.nodes[0], Path(cluster.dir)
        self.store = self.dir / "the backups"
        self.store.mkdir()
        (self.dir / "token").write_bytes(self.trilith("token", "add", "saver", "--backup"))
        (self.dir / "backup.conf").write_text(f"# A comment\n\nBACKUP_DESTINATION={self.store}\nBACKUP_TOKEN_FILE=token\n"
                                              f"BACKUP_INTERVAL=8760h\nTRILITH_CA={cluster.keys.ca_file}")
        (self.dir / "rclone.conf").write_text("[disk]\ntype = local\n")
        self.remote = {"BACKUP_DESTINATION": f"disk:{self.store}", "RCLONE_CONFIG": "rclone.conf"}

    def trilith(self, *words):
        return run_trilith([self.node], "--secret-file", self.cluster.keys.secret_file, *words, check=True).stdout

    def start(self, *words, faults=(), **settings):
        scripts = Path(tempfile.mkdtemp(dir=self.dir))
        path = f"{os.path.abspath(BUILD)}:{os.environ['PATH']}"
        for name, pattern, commands in faults:
            (scripts / name).write_text(f'#!/bin/bash\nPATH="{path}" words=("$@")\nreal() {{ {name} "${{words[@]}}"; }}\n'
                                        f'case "$*" in {pattern}) {commands} ;; *) exec {name} "$@" ;; esac\n')
            (scripts / name).chmod(0o755)
        variables = {"PATH": f"{scripts}:{path}", "TMPDIR": self.dir, "TRILITH_ENDPOINTS": self.node.address, **settings}
        return subprocess.Popen([f"{ROOT}/scripts/trilith-backup", "--config", "backup.conf", *words], cwd=self.dir, env=variables,
                                stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def files(self):
        return {path.name for path in self.store.iterdir()}

    def last_backup(self):
        found = self.node.request("GET", "/v1/cluster").json()["last_backup"]
        return found and (found["destination"], found["bytes"], found["time_ms"])

    def back_up(self, **options):
        """Runs trilith-backup, and returns the backup file's path from the cluster's record of its last backup."""
        before = self.last_backup()
        finish(self.start("run", "--force", **options))
        destination, size, _ = after = self.last_backup()
        path = Path(destination.removeprefix("disk:"))
        assert after != before and path.stat().st_size == size and path.stat().st_mode & 0o777 == 0o600
        return path

    @contextlib.contextmanager
    def paused_run(self, **settings):
        """Starts trilith-backup and yields its process. The upload is paused midway until the `with` block ends."""
        process = self.start("run", "--force", faults=[PAUSE, NOTE_HOLDER], **KEEP_NOTHING, **settings)
        wait_for((self.dir / "paused").exists, 30, "the upload to begin")
        yield process
        (self.dir / "paused").unlink()

    @contextlib.contextmanager
    def unchanged(self):
        before = self.files(), self.last_backup()
        yield
        assert (self.files(), self.last_backup()) == before, (before, self.files())


def test_mistakes(site):
    """Checks that wrong settings are reported before the cluster makes a snapshot, and no message repeats a
    credential."""
    (site.dir / "fstab").write_text(f"server:/backups {site.dir.resolve()} nfs defaults 0 0\n")
    (site.dir / "wrong.token").write_text("trl_" + "0" * 64)
    (site.dir / "quoted.conf").write_text('RCLONE_CONFIG_PASS="hunter2"')
    with site.unchanged():
        for name, *values in (("DESTINATION", "", "relative", ":s3,secret_access_key=hunter2:b", "s3://me:hunter2@host/b"),
                              ("INTERVAL", "daily", "8761h"), ("KEEP_DAILY", "-1"),
                              ("RECIPIENTS", "AGE-SECRET-KEY-hunter2"), ("RECIPIENT", "age1")):
            for value in values:
                finish(site.start("run", **{f"BACKUP_{name}": value}), 2, f"BACKUP_{name} ")
        finish(site.start("run", "--config", "quoted.conf"), 2, "line 1")
        finish(site.start("list", "--force"), 2, "an option of run")
        finish(site.start("restore"), 1, "has no backup")
        finish(site.start("run", BACKUP_DESTINATION=site.dir / "missing"), 1, "does not exist")
        finish(site.start("run", faults=[("findmnt", "*", 'findmnt --tab-file fstab "$@"')]), 1, "is not mounted")
        finish(site.start("run", BACKUP_RECIPIENTS="age1short"), 1, "malformed recipient")
        finish(site.start("run", BACKUP_TOKEN_FILE="wrong.token"), 1, "unauthenticated")
    assert site.node.metrics()["trilith_backup_snapshots_total"] == 0


def test_one_of_several_runs(site):
    outputs = [finish(process) for process in [site.start("run") for _ in range(3)]] + [finish(site.start("run"))]
    assert b"".join(outputs).count(b"Stored") == len(site.files()) == 1, outputs
    expect_alert(site.node.metrics(), False)


def test_retention(site):
    """Checks which backups the retention rules keep. The new backup counts as the latest hour, day and week. 30
    December 2019 is the Monday of the first week of 2020."""
    [first] = site.files()
    (site.store / first).unlink()
    cluster = first[17:33]
    kept = ["29990101T0000", "20200108T1230", "20200108T1200", "20200108T0900", "20200107T2300", "20200101T0000", "20191229T2359"]
    expired = ["20200108T0800", "20200107T2200", "20200106T0000", "20191230T0000", "20191223T0000", "20191222T0000"]
    kept, expired = ({f"{time}00Z-{cluster}.backup.zst" for time in times} for times in (kept, expired))
    kept |= {"notes", f"{min(expired)}.saved", f"20100101T000000Z-{OTHER_CLUSTER}.backup.zst", f"20100101T000000Z-{OTHER_CLUSTER}.1.partial"}
    empty = f"20200107T233000Z-{cluster}.backup.zst"
    kept.add(empty)
    for settings in ({}, site.remote):
        for name in (*kept, *expired, f"20200101T000000Z-{cluster}.1.partial"):
            (site.store / name).write_text("" if name == empty else "data")
        new = site.back_up(BACKUP_KEEP_HOURLY="3", BACKUP_KEEP_DAILY="3", **settings)
        assert site.files() == kept | {new.name}, site.files() ^ kept
        for name in site.files():
            (site.store / name).unlink()


def test_failures(site):
    """Checks that a failed backup changes neither the stored backups nor the record of the last backup, and releases
    the lock that excludes other backups."""
    site.back_up(BACKUP_INTERVAL="1s")
    for message, fault in FAILURES:
        with site.unchanged():
            finish(site.start("run", "--force", faults=[fault], **KEEP_NOTHING), 1, message)
    with site.unchanged(), site.paused_run(BACKUP_STALL_TIMEOUT="4s") as process:
        finish(process, 1, "the upload has made no progress")
    with site.unchanged(), site.paused_run() as process:
        process.terminate()
        finish(process, 1, "interrupted")
    with site.unchanged():
        with site.paused_run() as process:
            site.node.kill()
            site.cluster.wait_ready([site.node.start()])
        finish(process, 1, "the upload has failed")
    with site.unchanged():
        with site.paused_run() as process:
            site.trilith("schedule", "release", (site.dir / "holder").read_text())
            site.trilith("schedule", "claim", "rival")
        finish(process, 1, "another run has taken over")
        site.trilith("schedule", "release", "rival")
    assert not list(site.dir.glob("trilith-backup.*"))
    wait_for(lambda: is_overdue(site.node.metrics()), 20, "two intervals to pass")
    expect_alert(site.node.metrics(), True)


def test_takeover(site):
    """Checks that the partial upload of a killed backup never gets its final name. To save a minute, the test makes the
    dead process's backup lock expire early."""
    before = site.files()
    with site.paused_run() as process:
        process.kill()
    finish(process, -signal.SIGKILL)
    [left] = site.files() - before
    assert left.endswith(".partial")
    finish(site.start("run", "--force"), 1, "has not granted the claim")
    site.trilith("schedule", "claim", (site.dir / "holder").read_text(), "--ttl", "1s")
    wait_for(lambda: b"Stored" in finish(site.start("run", BACKUP_INTERVAL="1s", **KEEP_NOTHING)), 30, "another run to take over")
    assert site.files() == {os.path.basename(site.last_backup()[0])}


def test_slow_upload(site):
    """Checks that an upload may take longer than the stall timeout as long as it makes progress."""
    site.back_up(faults=[SLOW], BACKUP_STALL_TIMEOUT="5s")


def test_restore(site):
    for key in ("first.key", "second.key", "wrong.key"):
        subprocess.run(["age-keygen", "-o", site.dir / key], check=True, capture_output=True)
    recipients = [subprocess.check_output(["age-keygen", "-y", site.dir / key], text=True).strip() for key in ("first.key", "second.key")]
    plain = site.store / max(site.files())
    assert site.node.put("stone", "granite").status == 201
    newest = site.back_up(BACKUP_RECIPIENTS=" ".join(recipients), **site.remote)
    assert finish(site.start("list")).decode().endswith(f"{newest.name} {newest.stat().st_size}\n")
    content = finish(site.start("cat", "--identity", "first.key"))
    assert b"granite" in content

    with Cluster(1, ["--await-restore"], start=False, secured=True) as new:
        def restore(*words, **settings):
            return site.start("restore", *words, TRILITH_ENDPOINTS=new.view, TRILITH_CA=new.keys.ca_file,
                              TRILITH_TOKEN_FILE=new.keys.token_file, **settings)

        node = new.nodes[0].start()
        wait_for(lambda: "event=listening" in node.log_text(), 20, "the node to listen", node)
        finish(restore(), 2, "is encrypted")
        finish(restore("--identity", "wrong.key"), 1, "decoding")
        finish(restore("../token"), 1, "has no backup")
        # A damaged backup must be rejected before any data is restored, because a partly restored cluster refuses every
        # other backup.
        plain.write_bytes(subprocess.check_output(["zstd"], input=finish(site.start("cat", plain.name))[:-1]))
        finish(restore(plain.name), 1, "trilith: restore")
        os.truncate(plain, plain.stat().st_size // 2)
        finish(restore(plain.name), 1, "decoding")
        foreign = shutil.copy(plain, site.store / f"29990101T000000Z-{OTHER_CLUSTER}.backup.zst")
        finish(restore(), 2, f"each cluster:\n{newest.name}")
        future = Path(foreign).rename(site.store / f"2999{plain.name[4:]}")
        finish(restore(), 2, "is dated in the future")
        future.unlink()
        finish(restore("--identity", "second.key", **site.remote))
        assert list(node.rows("")) == list(site.node.rows(""))


def main():
    with Cluster(1, secured=True) as cluster:
        site = Site(cluster)
        for i in range(20):                 # Write far more data than `trilith backup` buffers when it reads ahead.
            assert site.node.put(f"key{i}", os.urandom(400_000)).status == 201
        for test in (test_mistakes, test_one_of_several_runs, test_retention, test_failures, test_takeover, test_slow_upload, test_restore):
            test(site)
            print("ok", test.__name__, flush=True)
    print("backup_schedule: only complete backups got a name, failures deleted nothing, and the newest backup was restored")


if __name__ == "__main__":
    main()
