"""Tests that no API returns a value that was replaced or deleted before etcd's Compact."""

import pytest

from lib.cluster import run_trilith
from lib.etcd_api import Gateway
from lib.watches import Watch

pytestmark = pytest.mark.tier(1)


@pytest.fixture
def revisions(cluster):
    """Writes secrets, removes them, and compacts. Returns the revision of each step."""
    node = cluster.nodes[0]
    steps = {
        "quiet": node.put("quiet", "public"),
        "replaced": node.put("keys/replaced", "secret"),
        "deleted": node.put("keys/deleted", "secret"),
        "replacement": node.put("keys/replaced", "public"),
        "deletion": node.request("DELETE", "/v1/kv/keys/deleted"),
    }
    revisions = {name: response.json()["revision"] for name, response in steps.items()}
    with Gateway(node) as client:
        client.must("compact", revision=revisions["deletion"])
    for each in cluster.nodes:
        assert each.get("quiet").status == 200  # The node has then applied the Compact.
    return revisions


def test_reads_at_an_earlier_position_get_only_unchanged_values(cluster, revisions):
    before = revisions["deleted"]
    for node in cluster.nodes:
        for path in ("/keys/deleted?", "/keys/replaced?", "?prefix=keys/&", "?reverse&"):
            response = node.request("GET", f"/v1/kv{path}at={before}")
            assert response.status == 410 and b"secret" not in response.body, response
        assert node.get(f"quiet?at={before}").body == b"public"
        assert node.request("GET", f"/v1/kv?prefix=q&at={before}").json()["count"] == 1
        assert node.request("GET", f"/v1/kv?count_only&at={before}").json()["count"] == 3
        assert node.get(f"keys/replaced?at={revisions['deletion']}").body == b"public"


def test_watches_from_an_earlier_position_get_no_removed_value(cluster, revisions):
    node, first = cluster.nodes[1], revisions["quiet"]
    for query in (
        f"prefix=keys/&since={first}",
        f"key=keys/replaced&previous&since={revisions['deleted']}",
        f"key=keys/deleted&previous&since={revisions['replacement']}",
    ):
        with Watch(node, query) as watch:
            assert (watch.error or watch.events()) == "compacted", query

    with Watch(node, f"key=keys/deleted&since={revisions['replacement']}") as watch:
        assert watch.events()[0]["op"] == "delete"
    with Watch(node, f"key=quiet&previous&since={first}") as watch:
        node.put("quiet", "later")
        assert watch.events()[0]["previous"]["value"] == "public"

    with Gateway(node) as client:
        watch = client.watch(
            key=b"keys/deleted", start_revision=revisions["deletion"], prev_kv=True
        )
        (event,) = watch.read()["events"]
        assert "prev_kv" not in event, event


def test_history_begins_after_the_compacted_revision(cluster, revisions):
    cluster.nodes[0].put("keys/replaced", "newest")
    done = run_trilith(cluster.nodes, "history", "keys/replaced", text=True)
    assert [line.split()[-1] for line in done.stdout.splitlines()[1:]] == ["public", "newest"]
    done = run_trilith(cluster.nodes, "history", "keys/deleted", text=True)
    assert (done.returncode, done.stdout) == (3, ""), done
