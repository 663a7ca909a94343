"""Runs `trilith archive follow` for a secured cluster, and reads the archive in its directory."""

import contextlib
import os
import re
import signal
import time
from datetime import datetime

from lib.backup_site import Site, finish, manifest_of
from lib.backups import expect, rows_of_export
from lib.cluster import Cluster, wait_for

NEAREST = "name the nearest restore point"


def until(moment):
    return "--until", f"@{moment:.3f}"


def times_in(text):
    return [
        datetime.fromisoformat(found).timestamp()
        for found in re.findall(r"[\d-]{10}T[\d:.]{12}Z", text)
    ]


class Archiver:
    """A running `trilith archive follow`, which has printed the text `awaited`."""

    def __init__(self, site, faults=(), awaited="Archiving to", **settings):
        self.site, self.log = site, site.dir / f"archiver{len(site.archivers)}.log"
        with open(self.log, "wb") as log:
            self.process = site.start(
                "archive",
                "follow",
                faults=faults,
                **settings,
                options={"stdout": log, "stderr": log},
            )
        site.archivers.append(self)
        self.wait_output(awaited)

    @property
    def holder(self):
        return re.findall(r"Archiving to .* as (.*)\.", self.log.read_text())[-1]

    def wait_output(self, text, count=1):
        wait_for(
            lambda: self.process.poll() is not None or self.log.read_text().count(text) >= count,
            30,
            f"the archiver to print '{text}'",
        )
        assert self.process.poll() is None

    def kill(self):
        """Kills all processes of the archiver, as systemd does."""
        self.process.kill()
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            with contextlib.suppress(ProcessLookupError):
                if os.getsid(pid) == self.process.pid:
                    os.kill(pid, signal.SIGKILL)
        self.process.wait()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(60) == 0


class Archive(Site):
    """A site whose archivers store a segment each second."""

    def __init__(self, cluster):
        super().__init__(cluster)
        self.archivers = []
        self.settings |= {"BACKUP_CONTINUOUS": "yes", "BACKUP_SEGMENT_INTERVAL": "1s"}

    def segments(self):
        """Returns the paths of the complete segments, in the order in which they were stored."""
        manifests = [
            path for path in self.store.rglob("*.segment.*.manifest") if path.stat().st_size
        ]
        return [
            path.with_suffix("")
            for path in sorted(manifests, key=lambda path: path.stat().st_mtime_ns)
        ]

    def points(self):
        """Returns the times of the segments' restore points."""
        return [
            time_ms / 1000 for path in self.segments() if (time_ms := manifest_of(path)["time_ms"])
        ]

    def listed(self, kind):
        """Returns the times of each period or gap that `trilith archive list` prints."""
        return [
            times_in(line)
            for line in finish(self.start("archive", "list")).decode().splitlines()
            if line.startswith(kind)
        ]

    def restored(self, *words, **settings):
        """Returns the rows and the time of the state that `trilith backup --archive` writes."""
        process = self.start("backup", "--archive", *words, "-", **settings)
        export = expect(
            0, "", [], "export", "-", "-", input=finish(process, 0, "Restore point: ")
        ).stdout
        return rows_of_export(export), next(
            iter(times_in(process.errors.split("Restore point: ")[1])), None
        )

    def refused(self, *words, reason=NEAREST, code=1, **settings):
        """Checks that `trilith backup --archive` fails without output, and returns the names of
        the restore points that it offers instead."""
        process = self.start("backup", "--archive", *words, "-", **settings)
        assert not finish(process, code, reason)
        return re.findall(r"^  .*: (\S+)$", process.errors, re.MULTILINE)

    def offered(self, *words, **options):
        """Checks that a target is refused, and returns the rows of the segments that are offered."""
        names = self.refused(*words, **options)
        return [self.restored("--at", name)[0] for name in names if ".segment" in name]

    def changes(self, prefix, *words):
        """Returns the lines of `trilith archive changes`, as two times, revision, kind and key."""
        lines = (
            finish(self.start("archive", "changes", "--prefix", prefix, *words))
            .decode()
            .splitlines()
        )
        return [(*times_in(line), *line.split()[2:]) for line in lines]

    def rows(self):
        return rows_of_export(self.trilith("export", "-"))

    def wait_point(self):
        """Waits for a restore point with the present revision."""

        def is_covered():
            time.sleep(0.1)
            return any(manifest_of(last)["revision"] >= revision for last in self.segments()[-1:])

        revisions = {}
        for node in self.cluster.nodes:
            for group in node.request("GET", "/v1/status").json()["groups"][1:]:
                revisions[group["group"]] = max(group["revision"], revisions.get(group["group"], 0))
        revision = sum(revisions.values())
        wait_for(is_covered, 30, f"a restore point at revision {revision}")

    def wait_archived(self, *words, **settings):
        """Waits for a restore point with the present revision, checks its rows, and returns them
        with its time. The arguments are those of `trilith backup --archive`."""
        rows = self.rows()
        self.wait_point()
        state = self.restored(*words, **settings)
        assert state[0] == rows, state[0].items() ^ rows.items()
        return state

    def write(self, key, *words, **settings):
        assert self.node.put(key, "value").status == 201
        return self.wait_archived(*words, **settings)

    def wait_backups(self, count):
        wait_for(
            lambda: sum(path.stat().st_size > 0 for path in self.store.rglob("*.backup.*.manifest"))
            >= count,
            30,
            f"{count} backups",
        )

    def begin(self, **options):
        """Starts the first archiver, and returns it when the first period has begun."""
        archiver = Archiver(self, **options)
        wait_for(lambda: time.sleep(0.2) or self.listed("Period"), 30, "the first period")
        return archiver

    def recorded_time(self):
        """Returns the newest restore point according to the metric, or 0."""
        now = time.time()
        return now - self.node.metrics().get(
            f'trilith_archive_age_seconds{{destination="{self.store}"}}', now
        )

    def wait_recorded(self, moment):
        wait_for(
            lambda: time.sleep(0.2) or self.recorded_time() > moment, 30, "a newer restore point"
        )


@contextlib.contextmanager
def new_site(count=1, *options, server=None):
    """Yields the Archive of a new cluster, and kills its archivers at the end. `server` may name
    another trilithd."""
    with Cluster(count, options, secured=True, start=not server) as cluster:
        if server:
            for node in cluster.nodes:
                node.program = server
                node.start()
            cluster.wait_ready()

        site = Archive(cluster)
        try:
            yield site
        except BaseException:
            print(
                *sorted(site.files()),
                *(f"--- {each.log}\n{each.log.read_text()[-3000:]}" for each in site.archivers),
                sep="\n",
            )
            raise
        finally:
            for archiver in site.archivers:
                if archiver.process.poll() is None:
                    archiver.kill()
