"""Counts the S3 requests of the archive's verbs when the destination has 30 days of segments."""

import contextlib
import hashlib
import json
import time

import pytest

from lib.backup_site import finish
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, until
from lib.s3_server import s3_server

pytestmark = [pytest.mark.needs("rclone", "zstd"), pytest.mark.slow]

HOURS = 30 * 24
SEGMENTS_IN_HOUR = 360
REQUESTS_MAX = 100


class OldManifest:
    """The manifest of an invented file, which is encoded only if it is read."""

    __slots__ = "cluster_id", "key", "lsn"
    LINE_BYTES = 500

    def __init__(self, cluster_id, key, lsn):
        self.cluster_id, self.key, self.lsn = cluster_id, key, lsn

    def __len__(self):
        return self.LINE_BYTES + 65

    def __bytes__(self):
        fields = {
            "manifest": 1,
            "name": self.key.removeprefix("site/"),
            "bytes": 1,
            "sha256": "0" * 64,
            "cluster_id": self.cluster_id,
            "time_ms": 1,
            "revision": 0,
            "groups": [[0, 0, 0], [0, self.lsn, 0]],
        }
        line = json.dumps(fields).ljust(self.LINE_BYTES - 1).encode() + b"\n"
        return line + hashlib.sha256(line).hexdigest().encode() + b"\n"


def old_files(cluster_id, end):
    """Yields the objects of the hours before `end`. Their LSN rises only once an hour, so that the
    cluster needs few entries to be ahead of them."""
    top, count, day = f"site/{cluster_id[:16]}/1", (HOURS + 3) * SEGMENTS_IN_HOUR, ""
    for number in range(SEGMENTS_IN_HOUR, SEGMENTS_IN_HOUR + count):
        moment = int(end) - 10 * (SEGMENTS_IN_HOUR + count - number)
        stamp = time.strftime("%Y%m%dT%H%M%S.000Z", time.gmtime(moment))
        lsn, before = (number + 1) // SEGMENTS_IN_HOUR, number // SEGMENTS_IN_HOUR
        if not day.startswith(stamp[:8]):
            day = f"{stamp[:8]}-{before}"
        keys = [
            f"{top}/{day}/{stamp}-{lsn}-0-{number:012x}-{number - 1:012x}-{before}-0.point.segment.zst"
        ]
        if number % SEGMENTS_IN_HOUR == 0:
            keys.append(f"{top}/{stamp}-{lsn}-0-{lsn + 1:012x}-{lsn:012x}.backup.zst")
        for key in keys:
            yield key, b"x"
            yield f"{key}.manifest", OldManifest(cluster_id, key, lsn)


@contextlib.contextmanager
def counted(server, what):
    """Checks the number of requests beside those for files that are stored, replayed or deleted."""
    server.requests.clear()
    yield
    moved = {
        key
        for method, key in server.requests
        if method in ("PUT", "DELETE", "GET") and not key.endswith(".manifest")
    }
    others = [each for each in server.requests if each[1].removesuffix(".manifest") not in moved]
    listings = sum(method == "LIST" for method, _ in others)
    print(f"log_archive: {what} needs {len(others)} requests, of which {listings} are listings")
    assert listings > 0 and len(others) <= REQUESTS_MAX, others


@pytest.mark.tier(3)
def test_the_requests_do_not_grow_with_the_archive():
    def archive(key):
        """Writes a key, and runs an archiver until it has recorded that write."""
        assert site.node.put(key, "value").status == 201
        written = time.time()
        archiver = Archiver(site)
        wait_for(lambda: time.sleep(0.2) or site.recorded_time() > written + 1, 90, "the record")
        archiver.stop()

    with new_site() as site, s3_server() as server:
        (site.dir / "rclone.conf").write_text(f"[s3]\n{server.config}")
        site.settings |= site.remote | {
            "BACKUP_DESTINATION": "s3:bucket/site",
            "BACKUP_KEEP_HOURLY": str(HOURS),
        }
        for _ in range(HOURS + 10):
            assert site.node.put("filler", "value").status in (200, 201)
        began = time.time()
        finish(site.start("archive", "run"))
        archive("first")
        server.add(old_files(site.node.request("GET", "/v1/cluster").json()["cluster_id"], began))

        with counted(server, "a takeover"):
            archive("second")
        with counted(server, "a restore of the newest state"):
            rows, moment = site.restored()
        assert rows == site.rows()
        with counted(server, "a restore of a time"):
            assert site.restored(*until(moment))[0] == rows
        with counted(server, "a backup"):
            run = site.start("archive", "run", BACKUP_INTERVAL="1s", BACKUP_KEEP_WEEKLY="0")
            assert b"Deleted" in finish(run), run.errors
        assert any(method == "DELETE" and ".segment." in key for method, key in server.requests)
