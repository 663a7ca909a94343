"""Helpers for the tests in which nodes join, leave, or lose their disks."""

from lib.cluster import run_trilith, wait_for

KEYS = 96


def trilith(cluster, *args):
    r = run_trilith([n for n in cluster.nodes if n.running], *args, text=True)
    return r.returncode, r.stdout, r.stderr


def waits_for(node):
    """Returns what a starting node says that it waits for, or an empty string."""
    try:
        return node.request("GET", "/v1/status", timeout=2).json().get("waits_for", "")
    except OSError:
        return ""


def wait_for_writes(load, count=50):
    before = load.acked
    wait_for(lambda: load.acked > before + count, 20, "writes")


def write_keys(node):
    for i in range(KEYS):
        response = node.put(f"key{i}", f"value{i}", {"Idempotency-Key": f"key{i}"})
        assert response.status == 201


def expect_keys(node):
    assert {row["key"] for row in node.rows("key")} == {f"key{i}" for i in range(KEYS)}
