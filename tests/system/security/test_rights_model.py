"""Compares the rights of users with a model, in every API, while their roles change at random."""

import collections
import random

import pytest

from lib.etcd_api import DENIED, PRECONDITION, Gateway, Grpc, add_user, log_in, prefix
from lib.secured import JSON, Session, add_token, bearer, requests_for
from lib.watches import Watch

pytestmark = pytest.mark.needs("py:hpack")

KEYS = ("a", "aa", "ab", "aab", "b", "ba")
ROLES = ("r1", "r2", "r3")
READ, WRITE = 1, 2


class Settings:
    seed = 0  # 0 for a random seed
    steps = 150


def range_of(key, is_prefix):
    if not key:
        return {"key": b"\0", "range_end": b"\0"}
    return prefix(key.encode()) if is_prefix else {"key": key.encode()}


class Model:
    """A set of grants maps (key, is_prefix) to a right."""

    def __init__(self):
        self.roles = {}
        self.roles_of = {"user": set(), "token": set()}
        self.own = {"user": {}, "token": {("b", True): READ}}

    def allows(self, user, right, key, is_prefix):
        if "root" in self.roles_of[user]:
            return True
        return any(
            granted >= right
            and (key.startswith(start) if covers_more else (key, is_prefix) == (start, False))
            for grants in (self.own[user], *(self.roles[role] for role in self.roles_of[user]))
            for (start, covers_more), granted in grants.items()
        )

    def change(self, rng):
        """Makes a random change. Returns its call, its request, and whether it must succeed."""
        user, role = rng.choice(list(self.own)), rng.choice(ROLES)
        exists, held, grants = role in self.roles, self.roles_of[user], self.roles.get(role, {})
        keys = ("", True) if rng.random() < 0.03 else (rng.choice(KEYS), rng.random() < 0.4)
        calls = (
            "role_add",
            "role_delete",
            "role_grant",
            "role_revoke",
            "user_grant",
            "user_revoke",
        )
        call = rng.choices(calls, (3, 1, 7, 2, 4, 2))[0]

        if call == "role_add":
            self.roles[role] = grants
            return call, {"name": role}, not exists
        if call == "role_delete":
            self.roles.pop(role, None)
            for roles in self.roles_of.values():
                roles.discard(role)
            return call, {"role": role}, exists
        if call == "role_grant":
            grants[keys] = rng.choice((READ, WRITE))
            kind = "READ" if grants[keys] == READ else "READWRITE"
            return call, {"name": role, "perm": {"permType": kind, **range_of(*keys)}}, exists
        if call == "role_revoke":
            keys = rng.choice([keys, *grants])
            return call, {"role": role, **range_of(*keys)}, grants.pop(keys, None) is not None

        if "root" in held or rng.random() < 0.05:
            role, exists = "root", True
        if call == "user_grant":
            held.update([role] if exists else [])
            return call, {"user": user, "role": role}, exists
        was_held = role in held
        held.discard(role)
        return call, {"name": user, "role": role}, was_held


def http_probes(node, text, key):
    """Yields (request, needed right, is_prefix, whether the request was allowed)."""
    reads, writes = requests_for(key)
    reads.append(("POST", "/v1/txn", {"then": [{"op": "get", "key": key}]}, JSON))
    writes.append(("POST", "/v1/txn", {"else": [{"op": "delete", "key": key}]}, JSON))
    end = prefix(key.encode())["range_end"].decode()
    ranges = (f"/v1/kv?prefix={key}", f"/v1/kv?start={key}&end={end}")

    with Session(node, node.cluster.tls, bearer(text)) as session:
        for right, is_prefix, requests in (
            (WRITE, False, writes),
            (READ, False, reads),
            (READ, True, [("GET", path) for path in ranges]),
            (WRITE, True, [("DELETE", path) for path in ranges]),
        ):
            for request in requests:
                status = session.request(*request).status
                # /keys refuses a value that is not its own list with 400.
                assert status < 300 or status in (400, 403, 404), (request, status)
                yield request, right, is_prefix, status != 403

    for name in ("key", "prefix"):
        watch = Watch(node, f"{name}={key}", bearer(text))
        watch.connection.close()
        assert watch.error in (None, "forbidden")
        yield "/v1/watch", READ, name == "prefix", watch.error is None


def etcd_probes(client, key):
    """Yields the same as http_probes(), for etcd's calls."""
    for is_prefix in (False, True):
        keys = range_of(key, is_prefix)
        deletion = {"failure": [{"request_delete_range": keys}]}
        for right, call, request in (
            (READ, "range", keys),
            (READ, "txn", {"compare": [keys]}),
            (WRITE, "delete", keys),
            (WRITE, "txn", {"success": [{"request_txn": deletion}]}),
            (WRITE, "lock", {"name": key.encode()}) if is_prefix else (WRITE, "put", keys),
        ):
            response = client.call(call, **request)
            assert response.get("code", DENIED) == DENIED, response
            yield (call, request), right, is_prefix, "code" not in response
        created = client.open("watch", {"create_request": keys}).read()
        yield "watch", READ, is_prefix, not created.get("canceled")


@pytest.mark.tier(3)
@pytest.mark.sample("one_group")
@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["one_group", "shards"])
def test_rights_follow_the_model(new_cluster, settings, options):
    seed = settings.seed or random.randrange(1, 2**32)
    rng, model, counts = random.Random(seed), Model(), collections.Counter()
    print(f"seed {seed}")
    node = new_cluster(1, options, secured=True).nodes[0]

    with Grpc(node, node.cluster.keys.root) as admin:
        add_user(admin, "user", "p")
        texts = {"user": log_in(node, "user", "p"), "token": add_token(node, "token", read=["b"])}
        for step in range(settings.steps):
            call, request, succeeds = model.change(rng)
            assert admin.call(call, **request).get("code") == (
                None if succeeds else PRECONDITION
            ), (seed, step, call, request)

            user, key = rng.choice(list(texts)), rng.choice(KEYS)
            probes = list(http_probes(node, texts[user], key))
            if not options:
                with rng.choice((Grpc, Gateway))(node, texts[user]) as client:
                    probes += etcd_probes(client, key)
            for request, right, is_prefix, is_allowed in probes:
                assert is_allowed == model.allows(user, right, key, is_prefix), (
                    seed,
                    step,
                    user,
                    key,
                    request,
                )
                counts[is_allowed] += 1
    print(f"{counts[True]} requests were allowed, and {counts[False]} denied")
