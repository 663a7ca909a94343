"""Tests /v1/schedule and its verbs: each destination and each log archive has its own
claim, record and alert."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from lib.alerts import expect_alert, run
from lib.backups import expect
from lib.cluster import Cluster, wait_for

pytestmark = pytest.mark.needs("promtool")

SCHEDULES_MAX = 16
USAGE, NOT_FOUND = 2, 3  # exit codes
ARCHIVE_ALERT = "TrilithArchiveOverdue"
# The longest name, with characters that a label must escape.
FAR = 's3:a "b" \\n{c}%s'.ljust(400, "\\")


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def schedule(node, *words, code=0, text=""):
    return expect(code, text, [node], "archive", *words).stdout


def post(node, action, body):
    return node.request("POST", f"/v1/schedule/{action}", json.dumps(body))


def send(node, action, status=200, text="", **fields):
    response = post(node, action, fields)
    assert response.status == status and text in response.body.decode(), response.body
    return response.json()


def overdue(node, kind="backups"):
    """Returns for each listed schedule whether it is overdue."""
    return {
        each["name"]: each["overdue"] for each in node.request("GET", "/v1/cluster").json()[kind]
    }


def test_invalid_requests_create_no_schedule(node):
    for fields in (
        {"name": ""},
        {"name": FAR + "x"},
        {"name": "a\n"},
        {"name": "ö"},
        {"name": None},
        {"archive": True},
        {"name": "a", "archive": 1},
    ):
        assert (
            post(node, "claim", {"holder": "a", **fields}).status
            == post(node, "forget", fields).status
            == 400
        ), fields
    for body in (
        {"time_ms": 1},
        {"name": "a"},
        {"name": "a", "time_ms": 0},
        {"name": "a", "time_ms": 2**60},
        *(
            {"name": "a", "time_ms": 1, "indexes": indexes}
            for indexes in (1, [], [1], [1] * 3, [1] * 26, [1, -1], [1, "1"], [1, 2**60])
        ),
    ):
        assert post(node, "archived", body).status == 400, body
    assert post(node, "forget", []).status == 400
    for words in (
        ("record", "a", "--bytes", "1", "--name", ""),
        ("forget", "--log"),
        ("forget", ""),
    ):
        schedule(node, *words, code=USAGE)
    send(node, "claim", 400, "holder", holder="a b", name="a")
    send(node, "release", holder="a", name="unknown")
    assert overdue(node) == overdue(node, "archives") == {}
    expect_alert(node.metrics(), True)


def check_claims(node):
    selections = ({}, {"name": "near"}, {"name": FAR}, {"name": FAR, "archive": True})
    for number, selection in enumerate(selections):
        send(node, "claim", holder=f"run{number}", ttl=3600, **selection)
    for number, selection in enumerate(selections):
        send(node, "release", holder="rival", **selection)
        send(node, "claim", 412, "backup_running", holder="rival", **selection)
        send(node, "release", holder=f"run{number}", **selection)
        send(node, "claim", holder="a", **selection)


def check_records(node):
    schedule(node, "record", "/near/1", "--name", "near", "--bytes", "5")
    send(node, "claim", 412, "backup_not_due", holder="a", name="near", interval=365 * 86400)
    send(node, "claim", holder="a", name=FAR, interval=365 * 86400)
    expect(0, f"in /near/1\nNo backup has been recorded for {FAR}.\n", [node], "status")
    expect_alert(node.metrics(), True)
    for interval, is_overdue in (("1h", True), ("1d", False)):
        schedule(
            node,
            *["record", "s3:1", "--name", FAR, "--bytes", "7", "--duration", "3h"],
            *["--interval", interval],
        )
        assert overdue(node) == {"near": False, FAR: is_overdue}
        expect_alert(node.metrics(), is_overdue)
    assert (
        node.request("GET", "/v1/cluster").json()["last_backup"]["bytes"]
        == node.metrics()["trilith_backup_size_bytes"]
        == 5
    )
    run("promtool", "check", "metrics", text_in=node.request("GET", "/metrics").body.decode())


def check_archive(node):
    expect(0, f"Log archive for {FAR}: nothing has been archived.", [node], "status")
    expect_alert(node.metrics(), True, ARCHIVE_ALERT)
    now_ms = send(node, "claim", holder="a", name=FAR, archive=True)["time_ms"]
    for ahead_s, is_overdue in ((-400, True), (8 * 3600, True), (0, False)):
        send(node, "archived", time_ms=now_ms + 1000 * ahead_s, name=FAR)
        assert post(node, "archived", {"name": FAR, "indexes": [1, 0]}).status == 200
        expect(0, " old (overdue).\n" if is_overdue else " old.\n", [node], "status")
        expect_alert(node.metrics(), is_overdue, ARCHIVE_ALERT)


def check_unnamed(node):
    """Checks that an old record without a name raises the alert, unless a named schedule has the
    same directory."""
    schedule(node, "record", "/other/0", "--bytes", "1", "--duration", "9d")
    expect_alert(node.metrics(), True)
    schedule(node, "forget")
    assert set(overdue(node)) == {"near", FAR}
    schedule(node, "record", "/near/0", "--bytes", "1", "--duration", "9d")
    expect_alert(node.metrics(), False)


def check_restart_and_restore(node):
    path = os.path.join(node.cluster.dir, "backup")
    expect(0, "Saved", [node], "backup", path)
    with Cluster(1) as new:
        expect(0, "Restored", new.nodes, "restore", path)
        assert overdue(new.nodes[0]) == overdue(new.nodes[0], "archives") == {}
    node.kill()
    node.cluster.wait_ready([node.start()])
    wait_for(
        lambda: (overdue(node), overdue(node, "archives"))
        == ({"near": False, FAR: False}, {FAR: False}),
        20,
        "the schedules",
    )


def check_forget(node):
    send(node, "archived", time_ms=1, name="near")
    schedule(node, "forget", FAR, "--log")
    schedule(node, "forget", FAR, "--log", code=NOT_FOUND)
    schedule(node, "forget", "near")
    assert (overdue(node), overdue(node, "archives")) == ({FAR: False}, {})
    schedule(node, "forget", FAR)


@pytest.mark.tier(3)
def test_each_schedule_has_its_own_claim_record_and_alert(node):
    """Follows the same schedules from their first claims until they are forgotten."""
    check_claims(node)
    check_records(node)
    check_archive(node)
    check_unnamed(node)
    check_restart_and_restore(node)
    check_forget(node)


def test_concurrent_claims_respect_the_limit(node):
    """Lets all nodes claim more new names than the limit allows, at the same time."""

    def claim_all(other):
        return [
            post(other, "claim", {"name": f"d{i}", "holder": other.address, "ttl": 3600}).status
            for i in range(SCHEDULES_MAX + 1)
        ]

    with ThreadPoolExecutor() as pool:
        statuses = [sorted(each) for each in zip(*pool.map(claim_all, node.cluster.nodes))]
    assert statuses == [[200, 412, 412]] * SCHEDULES_MAX + [[409] * 3]
    schedule(
        node, "record", "/more/1", "--name", "more", "--bytes", "1", code=1, text="archive forget"
    )
    send(node, "claim", 409, "too_many_schedules", holder="a", name="more")
    send(node, "claim", holder="a")
    schedule(node, "forget", "d3")
    send(node, "claim", holder="a", name="more")
