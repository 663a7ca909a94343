"""Tests the log archive and the recovery to a point in time, with secured clusters and a directory as the destination.

backup_s3.py tests the services and a real S3 server.
"""

import argparse
import contextlib
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import time

from datetime import datetime
from urllib.parse import quote

from lib import limits
from lib.backup_site import (
    KEEP_NOTHING,
    NOTE_HOLDER,
    WRITE_ONCE,
    Site,
    finish,
    manifest_of,
    replaced,
)
from lib.backups import expect, flip, flush, kill_all, read, rows_of_export
from lib.bench import bench_puts
from lib.cluster import Cluster, wait_for
from lib.shards import PROBES, write_all
from lib.transactions import Bank, keys_on_two_nodes

HOUR = 3600
SHARDS = ("--shards", "2")


def until(moment):
    return "--until", f"@{moment:.3f}"


def times_in(text):
    return [
        datetime.fromisoformat(found).timestamp()
        for found in re.findall(r"[\d-]{10}T[\d:.]{12}Z", text)
    ]


class Archiver:
    """A running `trilith-backup archive`."""

    def __init__(self, site, faults=(), **settings):
        self.site, self.log = site, site.dir / f"archiver{len(site.archivers)}.log"
        with open(self.log, "wb") as log:
            self.process = site.start(
                "archive",
                faults=[NOTE_HOLDER, *faults],
                **settings,
                options={"stdout": log, "stderr": log, "start_new_session": True},
            )
        site.archivers.append(self)
        self.wait_output("Archiving to")
        self.holder = (site.dir / "archive-holder").read_text()

    def wait_output(self, text):
        wait_for(
            lambda: self.process.poll() is not None or text in self.log.read_text(),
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
    def __init__(self, cluster):
        super().__init__(cluster)
        self.archivers = []
        self.settings |= {"BACKUP_CONTINUOUS": "yes", "BACKUP_SEGMENT_INTERVAL": "1s"}

    def segments(self):
        """Returns the paths of the complete segments, in the order in which they were stored."""
        manifests = [
            path for path in self.store.glob("*.segment.*.manifest") if path.stat().st_size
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
        """Returns the times of each period or gap that `trilith-backup list` prints."""
        return [
            times_in(line)
            for line in finish(self.start("list")).decode().splitlines()
            if line.startswith(kind)
        ]

    def restored(self, *words, **settings):
        """Returns the rows and the time of the state that `trilith-backup cat` writes."""
        process = self.start("cat", *words, **settings)
        export = expect(
            0, "", [], "export", "--backup", "-", input=finish(process, 0, "Restore point: ")
        ).stdout
        return rows_of_export(export), next(
            iter(times_in(process.errors.split("Restore point: ")[1])), None
        )

    def rows(self):
        return rows_of_export(self.trilith("export", "-"))

    def wait_archived(self):
        """Waits for a restore point with the present revision, checks its rows, and returns them with its time."""

        def is_covered():
            time.sleep(0.1)
            return any(manifest_of(last)["revision"] >= revision for last in self.segments()[-1:])

        rows, revisions = self.rows(), {}
        for node in self.cluster.nodes:
            for group in node.request("GET", "/v1/status").json()["groups"][1:]:
                revisions[group["group"]] = max(group["revision"], revisions.get(group["group"], 0))
        revision = sum(revisions.values())
        wait_for(is_covered, 30, f"a restore point at revision {revision}")
        state = self.restored()
        assert state[0] == rows, state[0].items() ^ rows.items()
        return state

    def write(self, key):
        assert self.node.put(key, "value").status == 201
        return self.wait_archived()

    def wait_backups(self, count):
        wait_for(
            lambda: sum(path.stat().st_size > 0 for path in self.store.glob("*.backup.*.manifest"))
            >= count,
            30,
            f"{count} backups",
        )

    def begin(self, **options):
        """Starts the first archiver, and returns it when it has made the first backup."""
        archiver = Archiver(self, **options)
        self.wait_backups(1)
        return archiver

    def recorded_time(self):
        """Returns the newest archived moment according to the metric, or 0."""
        now = time.time()
        return now - self.node.metrics().get(
            f'trilith_archive_age_seconds{{destination="{self.store}"}}', now
        )


@contextlib.contextmanager
def new_site(count=1, *options):
    with Cluster(count, options, secured=True) as cluster:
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


# ---- restores after failures under load ----


def check_bank(site, args):
    """Kills nodes and archivers, and makes a backup, while clients write. Then checks the states of random moments."""

    def wait_points():
        count = len(site.points())
        bank.wait_progress(3)
        wait_for(
            lambda: time.sleep(0.1) or len(site.points()) > count + 1, 30, "two more restore points"
        )

    cluster, chooser = site.cluster, random.Random(args.seed)
    with Bank(cluster, args.seed) as bank:
        archiver = site.begin()
        began = time.time()
        for _ in range(args.rounds):
            victim = chooser.choice(cluster.nodes)
            victim.kill()
            wait_points()
            cluster.wait_ready([victim.start()])
            time.sleep(chooser.random())
            archiver.kill()
            site.schedule(
                "release", archiver.holder, "--archive"
            )  # This saves the wait for the claim's expiry.
            archiver = Archiver(site)
            finish(site.start("run", "--force"))
            wait_points()
    bank.check_state(site.wait_archived()[0], time.time(), time.time())
    assert not site.listed("Gap")
    points = site.points()
    for moment in (round(chooser.uniform(began, points[-1]), 3) for _ in range(args.restores)):
        rows, point = site.restored(*until(moment))
        *_, previous, last = 0, 0, *(each for each in points if each <= moment)
        assert last <= point <= moment, (moment, point, points)
        # The archiver obtains each restore point after it has read the time of the previous restore point.
        bank.check_state(rows, previous if point == last else 0, point + 0.001)


def check_undelete(site):
    before, _ = site.wait_archived()
    moment = time.time()
    site.trilith("delete", "--prefix", "bank/account/")
    assert not any(key.startswith("bank/account/") for key in site.write("later")[0])
    backup = finish(site.start("cat", *until(moment)))
    export = expect(
        0, "Exported", [], "export", "--backup", "-", "--prefix", "bank/account/", input=backup
    ).stdout
    site.trilith("import", "--if-absent", "-", input=export)
    assert site.rows() == {**before, "later": "value"}


def check_restore(site, *options):
    """Checks that a new cluster gets the keys, and a lease, a token and an idempotency record that no backup has."""

    def increment(node):
        return node.request("POST", "/v1/kv/counter?op=incr", None, {"Idempotency-Key": "once"})

    token = site.trilith("token", "add", "late", "--read", "counter").decode().strip()
    lease, key = site.node.request("POST", "/v1/leases?ttl=3600&tag=t").json()["lease"], quote(
        "{t}leased"
    )
    assert (
        site.node.put(f"{key}?lease={lease}", "value").status == 201
        and increment(site.node).status == 200
    )
    site.wait_archived()
    rows = [(row["key"], row["value"], row["revision"]) for row in site.node.rows("")]
    kill_all(site.cluster)
    with site.new_node(*options) as (node, restore):
        finish(restore(), 0, "Restore point: ")
        assert [(row["key"], row["value"], row["revision"]) for row in node.rows("")] == rows
        assert increment(node).headers["Trilith-Replayed"] == "true"
        assert node.get("counter", headers={"Authorization": f"Bearer {token}"}).body == b"1"
        assert node.request("DELETE", f"/v1/leases/{lease}").json()["deleted"] == 1


def check_revisions(site):
    revisions = [site.node.put("exact", str(number)).revision for number in range(3)]
    rows, _ = site.wait_archived()
    for number, revision in enumerate(revisions):
        assert site.restored("--until-revision", str(revision))[0] == {**rows, "exact": str(number)}
    finish(site.start("cat", "--until-revision", str(revisions[-1] + 1000)), 1, "revision")


def test_without_shards(args):
    with new_site(3) as site:
        check_bank(site, args)
        check_revisions(site)
        check_undelete(site)
        check_restore(site)


def test_with_shards(args):
    with new_site(4, *SHARDS) as site:
        site.settings |= site.create_signing_key("signing")
        check_bank(site, args)
        finish(site.start("cat", "--until-revision", "1"), 1, "shards")
        check_undelete(site)
        check_restore(site, "--shards", "1")


def test_lost_quorum(_):
    """Checks that the entries of one shard are archived without a restore point while the other shard has no quorum."""
    with new_site(6, *SHARDS) as site:
        cluster = site.cluster
        (key, site.node), _ = keys_on_two_nodes(cluster)
        root = site.node.request("GET", "/v1/cluster").json()
        [others] = [
            shard["members"]
            for shard in root["shards"]
            if site.node.address not in shard["members"]
        ]
        victims = sorted(
            (n for n in cluster.nodes if n.address in others),
            key=lambda n: n.address in root["groups"][0]["voters"],
        )[:2]
        site.begin()
        before, _ = site.write("before")
        for victim in victims:
            victim.kill()
        assert site.node.put(key, "during the outage").status == 201
        written = time.time()

        def find_segments():
            time.sleep(0.3)
            return [
                path
                for path in site.segments()
                if b"during the outage" in subprocess.check_output(["zstd", "-dc", path])
            ]

        wait_for(find_segments, 30, "a segment with the write")
        assert manifest_of(find_segments()[0])["time_ms"] == 0
        assert site.restored()[0] == before and site.recorded_time() < written + 1
        cluster.wait_ready([victim.start() for victim in victims])
        assert key in site.wait_archived()[0] and not site.listed("Gap")


# ---- defective archives ----


def test_defective_segments(_):
    with new_site() as site, new_site() as other:
        archiver = other.begin()
        other.write("foreign")
        archiver.stop()
        foreign = other.segments()[-1]
        archiver = site.begin()
        states, paths = zip(
            *((site.write(f"key{number}"), site.segments()[-1]) for number in range(3))
        )
        archiver.stop()
        for number in (1, 2):
            path, data = paths[number], paths[number].read_bytes()
            defects = [
                {path: content}
                for content in (
                    None,
                    data[:-9],
                    flip(data, len(data) // 2),
                    foreign.read_bytes(),
                    paths[0].read_bytes(),
                )
            ]
            defects += [
                {path: source.read_bytes(), f"{path}.manifest": read(f"{source}.manifest")}
                for source in (foreign, paths[0])
            ]
            defects.append({f"{path}.manifest": flip(read(f"{path}.manifest"), 100)})
            if (
                path != paths[-1]
            ):  # Nothing shows that the last segment has existed if its manifest is missing too.
                defects += [{path: None, f"{path}.manifest": None}, {f"{path}.manifest": None}]
            for defect in defects:
                with replaced(defect):
                    for words in ((), until(states[2][1])):
                        finish(site.start("cat", *words), 1, "the nearest earlier restore point")
                    assert site.restored(*until(states[number - 1][1])) == states[number - 1]
        with replaced({str(paths[0]).replace(".segment", "0.segment"): paths[0].read_bytes()}):
            assert site.restored() == states[2]
        with replaced({site.store / name: read(other.store / name) for name in other.files()}):
            finish(site.start("cat"), 2, "--cluster")
            assert site.restored("--cluster", paths[0].name[17:33]) == states[2]


def test_unsigned_segment(_):
    with new_site() as site:
        signing = site.create_signing_key("signing")
        archiver = site.begin(**signing)
        signed = site.write("signed")
        archiver.stop()
        Archiver(site)
        site.write("unsigned")
        finish(site.start("cat", **signing), 1, "sign")
        assert site.restored(*until(signed[1]), **signing) == signed


def check_gap(site, before):
    """Checks that a new archiver reports a gap after the state `before`, and that both sides can be restored."""
    moment = time.time()
    Archiver(site).wait_output("gap")
    site.wait_backups(2)
    site.write("after")
    [gap] = site.listed("Gap")
    assert before[1] <= gap[0] < moment < gap[1] and len(site.listed("Period")) == 2, (
        before[1],
        moment,
        gap,
    )
    finish(process := site.start("cat", *until(moment)), 1)
    assert set(gap) <= set(times_in(process.errors)), (gap, process.errors)
    assert site.restored(*until(before[1])) == before


def test_short_log(_):
    """The log is short only while no archiver runs, because any flush could otherwise cause another gap."""
    with new_site(1) as site:

        def restart(*options):
            site.node.kill()
            site.cluster.wait_ready([site.node.start(options)])

        def log():
            return site.node.request("GET", "/v1/log?limit=1").json()

        site.back_up()
        archiver = Archiver(site)
        before = site.write("before")
        archiver.stop()
        restart("--log-retain", "0")
        needed = log()["last"] + 1
        wait_for(
            lambda: site.node.put("large", "x" * 500_000)
            and flush(site.node, 1)
            or log()["first"] > needed + 1,
            30,
            "a shorter log",
        )
        restart()
        check_gap(site, before)


def test_disks_set_back(_):
    """Checks that the archiver notices a different log, whether that is shorter or longer than the archived log."""
    for writes_count in (0, 50):
        with new_site() as site:
            node, copy = site.node, site.dir / "copy"
            site.back_up()
            node.kill()
            subprocess.run(["cp", "-a", "--sparse=always", node.dir, copy], check=True)
            site.cluster.wait_ready([node.start()])
            archiver = Archiver(site)
            write_all(site.cluster, PROBES[:10], "lost")
            before = site.wait_archived()
            archiver.stop()
            node.kill()
            node.empty()
            shutil.move(copy, node.dir)
            site.cluster.wait_ready([node.start()])
            write_all(site.cluster, PROBES[:writes_count], "new")
            check_gap(site, before)


# ---- the archiver's surroundings ----


def test_overlap(_):
    """Suspends only the process that renews an archiver's claim, so that two archivers store the same entries."""
    with new_site() as site:
        first = site.begin()
        site.write("before")
        first.process.send_signal(signal.SIGSTOP)
        site.schedule("release", first.holder, "--archive")
        second = Archiver(site)

        def is_repeated():
            site.write(f"key{time.time()}")
            revisions = [manifest_of(path)["revision"] for path in site.segments()]
            return len(set(revisions)) < len(revisions)

        wait_for(is_repeated, 30, "two segments with the same entry")
        first.process.send_signal(signal.SIGCONT)
        first.wait_output("another run has taken over")
        second.stop()
        site.write("after")
        assert not site.listed("Gap")


def test_destination_down(_):
    """Checks that the archiver resumes after failed uploads, whose incomplete files it may not delete."""
    with new_site() as site:
        site.settings["BACKUP_APPEND_ONLY"] = "yes"
        archiver = site.begin(
            faults=[
                (
                    "dd",
                    "of=*",
                    "if [ -e down ]; then head -c 20 | real; echo >>down; false; else real; fi",
                ),
                *WRITE_ONCE,
            ]
        )
        before = site.write("before")
        (down := site.dir / "down").touch()
        assert site.node.put("during", "value").status == 201
        written = time.time()
        wait_for(lambda: down.stat().st_size >= 2, 30, "two failed uploads")
        assert site.restored() == before and site.recorded_time() < written + 1
        down.unlink()
        site.wait_archived()
        archiver.stop()
        assert not site.listed("Gap") and not (site.dir / "refused").exists()


def test_clocks(_):
    """Sets the clock forward, so that log time lags by hours, and then back."""
    with new_site() as site:
        clock = site.control_clock()
        site.begin()
        early = site.write("early")
        clock.set(8 * HOUR)
        ahead = site.write("ahead")
        site.write("late")
        log_time = site.node.request("GET", "/v1/log?limit=1").json()["blocks"][0]["time"]
        assert datetime.fromisoformat(log_time).timestamp() < time.time() + HOUR < ahead[1]
        assert (
            site.restored(*until(ahead[1])) == ahead
            and site.restored(*until(time.time() + HOUR))[0] == early[0]
        )
        clock.set(0)
        site.write("newest")


def test_retention(_):
    """Checks that old segments are deleted, and that the moments of the last hours can still be restored."""
    with new_site() as site:
        site.settings |= {**KEEP_NOTHING, "BACKUP_KEEP_HOURLY": "2"}
        clock, states = site.control_clock(), []
        site.begin()
        site.write("first")
        oldest = site.segments()[0]
        for hours in range(1, 4):
            clock.set(hours * HOUR)
            site.back_up()
            states.append(site.write(f"key{hours}"))
        assert not list(site.store.glob(f"{oldest.name}*"))
        assert [site.restored(*until(moment)) for _, moment in states[1:]] == states[1:]


def test_idle(_):
    with new_site() as plain, new_site(1, "--shards", "1") as sharded:
        for site in (plain, sharded):
            site.begin()
            site.write("key")
        began, files = time.time(), (plain.files(), sharded.files())
        wait_for(
            lambda: time.sleep(0.5)
            or min(plain.recorded_time(), sharded.recorded_time()) > began + 5,
            30,
            "a newer archived moment",
        )
        assert (plain.files(), sharded.files()) == files


def test_raw_log(_):
    """Checks that the raw log needs the right `backup`, and omits an entry that only the leader has."""
    with new_site(3, "--enable-fault-injection") as site:

        def get(token):
            return leader.request(
                "GET",
                "/v1/log/raw?group=1&from=1",
                None,
                {"Authorization": f"Bearer {token.decode().strip()}"},
            )

        site.node = leader = site.cluster.leader()
        assert get(site.trilith("token", "add", "reader", "--read", "")).status == 403
        assert leader.put("key", "committed value").status == 201
        for follower in site.cluster.followers():
            assert follower.request("POST", "/v1/faults/slow-disk", '{"ms":5000}').status == 200
        with contextlib.closing(leader.connection(30)) as connection:
            connection.request("PUT", "/v1/kv/key", "tentative value", site.cluster.headers)
            wait_for(
                lambda: b"tentative value" in leader.request("GET", "/v1/log").body, 10, "the entry"
            )
            body = get(read(site.dir / "token")).body
        assert b"committed value" in body and b"tentative value" not in body, body


# ---- speed ----


def measure(seconds, name, *options):
    """Compares the rate of puts with and without the archiver, and the time of a replay with that of the writes."""
    rates, speedups = {False: [], True: []}, []
    for is_archived in (False, True, True, False, False, True):
        with new_site(3, *options) as site:
            if is_archived:
                archiver = site.begin(BACKUP_SEGMENT_INTERVAL="10s")
            rates[is_archived].append(
                bench_puts(
                    site.cluster, 64, seconds, "--secret-file", site.cluster.keys.secret_file
                )["ok"]
                / seconds
            )
            if is_archived:
                site.wait_archived()
                archiver.stop()
                assert not site.listed("Gap"), "the archiver has not kept up"
                kill_all(site.cluster)
                began = time.monotonic()
                finish(site.start("cat"))
                speedups.append(
                    (seconds + 1) / (time.monotonic() - began)
                )  # The load has a second of warm-up.
    without, archived, speedup = map(statistics.median, (rates[False], rates[True], speedups))
    print(
        f"log_archive: {name}: {without:.0f} puts/s, and {archived:.0f} with the archiver; replay is {speedup:.1f} times as fast",
        flush=True,
    )
    limits.at_least(f"the share of the puts that archiving leaves, {name}", archived / without, 0.9)
    limits.at_least(f"the rate of replay relative to the writes, {name}", speedup, 5)


def test_speed(args):
    if args.seconds:
        measure(args.seconds, "without shards")
        measure(args.seconds, "with shards", "--shards", "1")


def main():
    tests = {
        name.removeprefix("test_"): test
        for name, test in globals().items()
        if name.startswith("test_")
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument(
        "--rounds", type=int, default=1, help="how often a node and the archiver are killed"
    )
    parser.add_argument("--restores", type=int, default=5, help="the number of random moments")
    parser.add_argument(
        "--seconds", type=int, default=0, help="measure the speed with loads of this length"
    )
    parser.add_argument(
        "--only", nargs="+", choices=tests, default=tests, help="run only these tests"
    )
    args = parser.parse_args()
    print(f"log_archive: seed {args.seed}", flush=True)
    for name in args.only:
        began = time.monotonic()
        tests[name](args)
        print(f"log_archive: {name}: ok in {time.monotonic() - began:.1f} s", flush=True)


if __name__ == "__main__":
    main()
