"""Tests that a restored cluster does not repeat revisions, even if its clock is behind."""

import os

import pytest

from lib.backups import back_up_directory, expect, is_closed, kill_all, verify
from lib.cluster import wait_for
from lib.shim import Clock

DAY_S = 86400
DAY_US = DAY_S * 10**6
WARNING = b"behind the last entry of the backup"
# Each of two nodes has the only replicas of half of the tablets.
HALVES = "--replicas=1"


@pytest.fixture
def restored(new_cluster, tmp_path):
    """A function that restores files into a new cluster whose clock is shifted, and returns that
    cluster and the messages of the command."""

    def restore(offset_s, *words, count=1, options=()):
        clock = Clock(tmp_path / f"clock{len(os.listdir(tmp_path))}")
        clock.set(offset_s)
        cluster = new_cluster(count, ["--await-restore", *options], env=clock.env, start=False)
        for node in cluster.nodes:
            node.start()
        for node in cluster.nodes:
            wait_for(lambda: is_closed(node), 60, "a node that waits for a restore", node)
        messages = expect(0, "Restored", cluster.nodes, "restore", *words).stderr
        cluster.wait_ready()
        return cluster, messages

    return restore


def write(cluster):
    """Writes keys of many tablets, and returns their revisions."""
    responses = [cluster.nodes[0].put(f"key{number}", "1") for number in range(24)]
    assert {response.status for response in responses} <= {200, 201}
    return [response.revision for response in responses]


def back_up(cluster):
    path = os.path.join(cluster.dir, "backup")
    expect(0, "Saved", cluster.nodes, "backup", path)
    return path


def test_each_restore_jumps_by_a_day_and_reports_a_late_clock(new_cluster, restored):
    old = new_cluster(1)
    # Each clock is compared with that of the previous cluster, so the last one is ahead.
    for offset_s, is_behind in ((-3600, True), (-3 * DAY_S, True), (0, False)):
        saved = max(write(old))
        path = back_up(old)
        lost = max(write(old))
        kill_all(old)

        old, messages = restored(offset_s, path)
        first = min(write(old))
        assert first > lost and first > saved + DAY_US
        assert (WARNING in messages) == is_behind, messages


def test_an_incomplete_backup_bounds_revisions_that_are_above_the_log_time(new_cluster, restored):
    """The first incomplete restore raises the revisions to the log time, and the complete restore
    raises them above it. The last restore must still allow for the time that has passed."""

    def lose_half(cluster):
        kill_all(cluster)
        path = back_up_directory(cluster.nodes[0])
        assert verify(path)["missing_groups"]
        return "--allow-missing", "--allow-torn", path

    old = new_cluster(2, [HALVES])
    highest = max(write(old))
    old, _ = restored(0, *lose_half(old))
    assert min(revisions := write(old)) > highest + DAY_US

    path = back_up(old)
    kill_all(old)
    old, _ = restored(0, path, count=2, options=[HALVES])
    assert min(write(old)) > max(revisions) + DAY_US
    highest = max(write(old))

    # In ten days, a missing tablet could have assigned one revision in each microsecond.
    new, _ = restored(10 * DAY_S, *lose_half(old))
    assert min(write(new)) > highest + 10 * DAY_US
