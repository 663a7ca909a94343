"""Compares the tokens and roles of nodes that follow each change with those of a full load."""

import random

import pytest

from lib.cluster import wait_for
from lib.etcd_api import Gateway, prefix
from lib.secured import MIB, Session, add_token, bearer, expect, stop

pytestmark = pytest.mark.needs("py:hpack")

NAMES = ("a", "ab", "b", "c")  # the tokens, the roles, and the keys


class Settings:
    seed = 0  # 0 for a random seed


def change(rng, node, texts, count):
    """Makes random changes, of which the invalid ones fail. Keeps the text of each new token."""
    with Gateway(node, node.cluster.keys.root) as admin:
        for _ in range(count):
            name, role = rng.choice(NAMES), rng.choice(NAMES)
            keys = prefix(rng.choice(NAMES).encode())
            calls = [
                ("role_add", {"name": role}),
                ("role_grant", {"name": role, "perm": {"permType": "READ", **keys}}),
                ("user_grant", {"user": name, "role": role}),
            ] * 3 + [
                ("role_delete", {"role": role}),
                ("role_revoke", {"role": role, **keys}),
                ("user_revoke", {"name": name, "role": role}),
            ]
            if rng.random() < 0.1:
                node.request("DELETE", f"/v1/tokens/{name}")
                texts.append(add_token(node, name, read=["other"]))
            else:
                call, request = rng.choice(calls)
                admin.call(call, **request)


def access_of(node, texts):
    """Returns the node's list of tokens, and the status of a read of each key with each text."""
    statuses = []
    for text in texts:
        with Session(node, node.cluster.tls, bearer(text)) as session:
            statuses += [session.request("GET", f"/v1/kv/{key}").status for key in NAMES]
    return expect(node.request("GET", "/v1/tokens"), 200).json(), statuses


def restart(cluster, *nodes):
    stop(*nodes)
    cluster.wait_ready([node.start() for node in nodes])


@pytest.mark.tier(3)
def test_updated_caches_equal_a_full_load(new_cluster, settings):
    seed = settings.seed or random.randrange(1, 2**32)
    print(f"seed {seed}")
    rng, cluster = random.Random(seed), new_cluster(3, secured=True)
    # The first node reads each change by itself, and the second node reads many at once.
    eager, lazy, restarted = cluster.nodes
    texts = [add_token(eager, name, read=["other"]) for name in NAMES]
    for _ in range(3):
        change(rng, eager, texts, 40)
        restart(cluster, restarted)
        loaded = access_of(restarted, texts)
        assert access_of(eager, texts) == access_of(lazy, texts) == loaded


def test_a_snapshot_replaces_the_cache_of_a_running_node(new_cluster):
    cluster = new_cluster(3, options=["--log-retain", "0"], secured=True)
    first, second, late = cluster.nodes
    texts = [add_token(first, name, read=[name]) for name in NAMES]
    before = access_of(late, texts)
    for number in range(8):  # Only a log of some size is cut.
        expect(first.put(f"large/{number}", bytes(MIB)), 201)

    def group_0(node):
        return node.request("GET", "/v1/status").json()["groups"][0]

    def is_cut():
        """Writes to group 0, because only a write deletes entries of a short log."""
        expect(first.request("PUT", "/v1/blocked-names/other"), 200)
        return all(group_0(node)["first"] > applied for node in (first, second))

    # The restarts flush the tables, and drop the entries that wait in the paused node's sockets.
    late.pause()
    restart(cluster, first, second)
    expect(first.request("DELETE", "/v1/tokens/a"), 200)
    applied = group_0(first)["applied"]
    restart(cluster, first, second)
    wait_for(is_cut, 20, "the log to be cut", first)

    late.resume()
    wait_for(lambda: group_0(late)["applied"] > applied, 30, "the snapshot", late)
    texts.append(add_token(first, "new", read=["c"]))
    assert access_of(late, texts) == access_of(first, texts) != before
