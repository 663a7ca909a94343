"""Runs the verbs that use the archive of a secured cluster, with faults in the programs that they
call."""

import contextlib
import hashlib
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from subprocess import PIPE

from lib.backups import read
from lib.cluster import BUILD, FAST_RCLONE, Cluster, run_trilith, wait_for
from lib.shim import ALLOW_PRELOAD, Clock

TIMEOUT = 180
KEEP_NOTHING = {f"BACKUP_KEEP_{period}": "0" for period in ("HOURLY", "DAILY", "WEEKLY")}
# An injected fault is (program, pattern for its arguments, shell commands that replace the call).
# In the commands, `real` runs the original program.
# This fault is a remote that refuses deletions and renames. An attempt creates the file `refused`.
WRITE_ONCE = [("rclone", "delete*|move*|rmdir*", "touch refused; false")]
# These patterns match the uploads of rclone, except that of the file which probes the destination.
BACKUP_UPLOAD, SEGMENT_UPLOAD = "rcat*/1/2*.backup.zst", "rcat*.segment.zst"
# These commands create the file `paused`, and wait until the test deletes that file.
WAIT = "touch paused; while [ -e paused ]; do sleep 0.1; done"


def finish(process, code=0, message=""):
    """Checks the exit code and the error message of a command, and returns its output. Sets
    `process.errors`."""
    output, errors = process.communicate(timeout=TIMEOUT)
    process.errors = errors.decode()
    assert process.returncode == code and message in process.errors, (
        process.args,
        process.returncode,
        output[:500],
        process.errors,
    )
    assert b"hunter2" not in errors, errors
    return output


def preloading(site, function):
    """Returns an environment in which the function replaces that of the C library."""
    library = site.dir / "fault.so"
    headers = "".join(f"#include <{name}.h>\n" for name in ("errno", "fcntl", "string", "unistd"))
    command = ["cc", "-shared", "-fPIC", "-xc", "-o", library, "-"]
    subprocess.run(command, input=headers + function, text=True, check=True)
    return {"LD_PRELOAD": library, **ALLOW_PRELOAD}


def manifest_of(path):
    return json.loads(read(f"{path}.manifest").splitlines()[0])


@contextlib.contextmanager
def replaced(contents):
    """Gives files these contents, by their paths, during the `with` block. None stands for a
    missing file."""

    def swap(path, content):
        before = path.read_bytes() if path.exists() else None
        path.unlink(missing_ok=True)
        if content is not None:
            path.write_bytes(content)
        return before

    originals = {path: swap(Path(path), content) for path, content in contents.items()}
    yield
    for path, content in originals.items():
        swap(Path(path), content)


@contextlib.contextmanager
def unchanged(site):
    """Checks that the `with` block changes neither the stored files nor the cluster's record."""
    before = site.files(), site.last_backup()
    yield
    assert (site.files(), site.last_backup()) == before


def cluster_of(backup):
    """Returns the digits of the cluster's id in the path of a backup."""
    return backup.parts[-3]


def with_manifests(*paths):
    return {path.name + suffix for path in paths for suffix in ("", ".manifest")}


class Site:
    """A cluster with the token, configuration and destination directory for its archive."""

    def __init__(self, cluster):
        self.cluster, self.node, self.dir = cluster, cluster.nodes[0], Path(cluster.dir)
        self.store = self.dir / "the backups"
        self.store.mkdir()
        (self.dir / "token").write_bytes(self.trilith("token", "add", "saver", "--backup"))
        (self.dir / "backup.conf").write_text(
            f"# A comment\n\nBACKUP_DESTINATION={self.store}\nBACKUP_TOKEN_FILE=token\n"
            f"BACKUP_INTERVAL=8760h\nTRILITH_CA={cluster.keys.ca_file}"
        )
        (self.dir / "rclone.conf").write_text("[disk]\ntype = local\n")
        self.remote = {
            "BACKUP_DESTINATION": f"disk:{self.store}",
            "BACKUP_NAME": self.store,
            "RCLONE_CONFIG": "rclone.conf",
        }
        self.programs = os.path.abspath(BUILD)  # the beginning of PATH
        self.settings = {"TMPDIR": self.dir, "TRILITH_ENDPOINTS": cluster.view}

    def trilith(self, *words, **options):
        done = run_trilith(
            self.cluster.nodes, "--secret-file", self.cluster.keys.secret_file, *words, **options
        )
        assert done.returncode == 0, done
        return done.stdout

    def schedule(self, action, holder, archive=False):
        """Takes or releases a claim."""
        body = json.dumps({"name": str(self.store), "holder": holder, "archive": archive})
        wait_for(
            lambda: self.node.request("POST", f"/v1/schedule/{action}", body).status == 200,
            15,
            f"the {action} of {holder}",
        )

    def config_without(self, names, directory):
        """Returns the path of backup.conf, or of a copy in the directory without the settings that
        have these names, because a variable must not contradict the file."""
        original = self.dir / "backup.conf"
        lines = original.read_text().splitlines() if original.exists() else []
        kept = [line for line in lines if line.split("=")[0] not in names]
        if kept == lines:
            return "backup.conf"
        (directory / "backup.conf").write_text("\n".join(kept))
        return str(directory / "backup.conf")

    def command(self, *words, config="backup.conf"):
        """Returns the command for a verb. One that uses the archive gets the site's backup.conf."""
        uses_archive = words[0] in ("archive", "recover") or "--archive" in words
        if not uses_archive or "--no-archive" in words or "--backup-config" in words:
            return ["trilith", *words]
        return ["trilith", *words, "--backup-config", config]

    def start(self, *words, faults=(), options=None, wrapper=(), **settings):
        """Starts `trilith`, and returns its process. `options` are those of Popen."""
        scripts = Path(tempfile.mkdtemp(dir=self.dir))
        path = f"{self.programs}:{os.environ['PATH']}"
        for name in {fault[0] for fault in faults}:
            cases = "".join(f"{each[1]}) {each[2]} ;; " for each in faults if each[0] == name)
            (scripts / name).write_text(
                f'#!/bin/bash\nPATH="{path}" words=("$@")\nreal() {{ {name} "${{words[@]}}"; }}\n'
                f'case "$*" in {cases}*) exec {name} "$@" ;; esac\n'
            )
            (scripts / name).chmod(0o755)
        variables = {**self.settings, **settings}
        return subprocess.Popen(
            [*wrapper, *self.command(*words, config=self.config_without(variables, scripts))],
            cwd=self.dir,
            env={"PATH": f"{scripts}:{path}", **FAST_RCLONE, **variables},
            **{"stdout": PIPE, "stderr": PIPE, "start_new_session": True, **(options or {})},
        )

    def wait_due(self):
        """Waits until no run has the claim, and a backup with an interval of a second is due."""
        body = json.dumps({"name": str(self.store), "holder": "test", "interval": 1})
        wait_for(
            lambda: self.node.request("POST", "/v1/schedule/claim", body).status == 200
            or time.sleep(0.1),
            15,  # A claim that was not released lasts longer.
            "a backup to be due",
        )
        self.schedule("release", "test")

    def start_scheduled(self, **options):
        """Starts a run that makes a backup and, unlike a forced run, applies the retention."""
        self.wait_due()
        return self.start("archive", "run", BACKUP_INTERVAL="1s", **options)

    def files(self):
        """Returns the names of the stored files, without the archivers' empty markers."""
        return {
            path.name
            for path in self.store.rglob("*")
            if path.is_file() and path.suffix != ".tenure"
        }

    def name_of(self, path):
        """Returns the name by which `trilith archive list` shows a stored file."""
        return str(path.relative_to(self.store))

    def last_backup(self):
        found = self.node.request("GET", "/v1/cluster").json()["last_backup"]
        return found and (found["destination"], found["bytes"], found["time_ms"])

    def back_up(self, message="", is_scheduled=False, **options):
        """Runs `trilith archive run`, and returns the backup file's path from the cluster's record
        of its last backup."""
        before = self.last_backup()
        if is_scheduled:
            finish(self.start_scheduled(**options), 0, message)
        else:
            finish(self.start("archive", "run", "--force", **options), 0, message)
        destination, size, _ = after = self.last_backup()
        path = Path(destination.removeprefix("disk:"))
        assert after != before
        assert path.stat().st_size == size
        assert path.stat().st_mode & 0o777 == 0o600
        return path

    def invent_backups(self, times):
        """Stores the first backups, with ascending times such as 20200108T1230, and returns their
        paths. They are all copies of one backup."""
        real, paths = self.back_up(), []
        _, lsn, revision, *_ = real.name.split("-")
        for i, minute in enumerate(times):
            name = f"{minute}00.000Z-{lsn}-{revision}-{i + 1:012x}-{i:012x}.backup.zst"
            line = (
                json.dumps({**manifest_of(real), "name": self.name_of(real.with_name(name))}) + "\n"
            )
            checksum = hashlib.sha256(line.encode()).hexdigest().upper()
            paths.append(real.with_name(name))
            os.link(real, paths[-1])
            real.with_name(f"{name}.manifest").write_text(f"{line}{checksum}\n")
        for name in with_manifests(real):
            real.with_name(name).unlink()
        return paths

    def create_identity(self, name):
        """Creates a file with a private key of age, and returns the public key."""
        subprocess.run(["age-keygen", "-o", self.dir / name], check=True, capture_output=True)
        return subprocess.check_output(["age-keygen", "-y", self.dir / name], text=True).strip()

    def create_signing_key(self, name):
        """Creates NAME.key and NAME.pub, and returns the setting that signs with this key."""
        subprocess.run(
            f"openssl genpkey -algorithm ed25519 -out {name}.key && "
            f"openssl pkey -pubout -in {name}.key -out {name}.pub",
            shell=True,
            check=True,
            cwd=self.dir,
        )
        return {"BACKUP_SIGNING_KEY": f"{name}.key"}

    def control_clock(self):
        """Restarts the only node, and returns a clock that it shares with the verbs."""
        clock = Clock(self.dir / "clock")
        self.node.kill()
        self.cluster.wait_ready([self.node.start(env=clock.env)])
        self.settings |= clock.env
        return clock

    @contextlib.contextmanager
    def new_node(self, *options):
        """Yields the node of a new cluster, and a function that starts `trilith restore --archive`
        for that cluster."""

        def restore(*words, **settings):
            return self.start(
                "restore",
                "--archive",
                *words,
                TRILITH_ENDPOINTS=new.view,
                TRILITH_CA=new.keys.ca_file,
                TRILITH_TOKEN_FILE=new.keys.token_file,
                **settings,
            )

        with Cluster(1, ["--await-restore", *options], start=False, secured=True) as new:
            node = new.nodes[0].start()
            wait_for(lambda: "event=listening" in node.log_text(), 20, "the node to listen", node)
            yield node, restore
