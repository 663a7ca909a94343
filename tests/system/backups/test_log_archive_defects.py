"""Tests log archives that have defective segments or gaps."""

import shutil
import time

import pytest

from lib.backup_site import finish, replaced
from lib.backups import flip, flush, read
from lib.cluster import wait_for
from lib.log_archive import Archiver, new_site, times_in, until

pytestmark = [pytest.mark.needs("openssl", "zstd"), pytest.mark.slow]


@pytest.fixture
def site():
    with new_site() as site:
        yield site


@pytest.mark.tier(3)
def test_a_defective_segment_ends_the_restorable_period(site):
    with new_site() as other:
        archiver = other.begin()
        other.write("foreign")
        archiver.stop()
        foreign = other.segments()[-1]
        archiver = site.begin()
        site.wait_recorded(0)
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
            # Nothing shows that the last segment has existed if its manifest is missing too.
            if path != paths[-1]:
                defects += [{path: None, f"{path}.manifest": None}, {f"{path}.manifest": None}]
            for defect in defects:
                with replaced(defect):
                    for words in ((), until(states[2][1])):
                        assert site.name_of(path) not in site.refused(*words)
                    assert site.restored(*until(states[number - 1][1])) == states[number - 1]
        stray = paths[0].with_name(f"2999{paths[0].name[4:]}")
        with replaced({stray: paths[0].read_bytes()}):
            assert site.restored() == states[2]
        [own] = site.store.iterdir()
        shutil.copytree(other.store, site.store, dirs_exist_ok=True)
        finish(site.start("backup", "--archive", "-"), 2, "--cluster")
        assert site.restored("--cluster", own.name) == states[2]


def test_an_unsigned_segment_is_refused(site):
    signing = site.create_signing_key("signing")
    archiver = site.begin(**signing)
    signed = site.write("signed")
    archiver.stop()
    Archiver(site, BACKUP_SIGNING_KEY="none")
    site.write("unsigned")
    finish(site.start("backup", "--archive", "-", **signing), 1, "sign")
    assert site.restored(*until(signed[1]), **signing) == signed


def check_gap(site, before):
    """Checks that a new archiver reports a gap after the state `before`, and that both sides can be
    restored."""
    moment = time.time()
    Archiver(site).wait_output("gap")
    site.wait_backups(2)
    site.write("after")
    [gap] = site.listed("Gap")
    assert before[1] <= gap[0] < moment < gap[1]
    assert len(site.listed("Period")) == 2
    finish(process := site.start("backup", "--archive", *until(moment), "-"), 1)
    assert set(gap) <= set(times_in(process.errors)), (gap, process.errors)
    assert site.restored(*until(before[1])) == before


@pytest.mark.tier(3)
def test_a_short_log_causes_a_gap(site):
    """The log is short only while no archiver runs, because any flush could otherwise cause another
    gap."""

    def restart(*options):
        site.node.kill()
        site.cluster.wait_ready([site.node.start(options)])

    def log():
        return site.node.request("GET", "/v1/log?limit=1").json()

    site.back_up()
    archiver = Archiver(site)
    before = site.write("before")
    archiver.stop()
    site.trilith("archive", "forget", site.store, "--log")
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
