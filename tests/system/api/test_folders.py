"""Tests listing by folder and keys in the query, on secured clusters with and without shards."""

import base64
import random
import statistics
import time
from urllib.parse import urlencode

import pytest

from lib.cluster import run_trilith
from lib.limits import at_most
from lib.secured import Session, add_token, ask, bearer, expect


class Settings:
    keys = 10000  # the keys in each of the 100 folders whose listing is measured


@pytest.fixture(params=[(1, []), (2, ["--replicas", "1"])], ids=["unsharded", "with_shards"])
def cluster(request, new_cluster, monkeypatch):
    cluster = new_cluster(*request.param, secured=True)
    monkeypatch.setenv("TRILITH_SECRET_FILE", cluster.keys.secret_file)
    return cluster


@pytest.fixture
def session(cluster):
    with Session(cluster.nodes[0], cluster.tls, cluster.headers) as session:
        yield session


def target(**parameters):
    return "/v1/kv?" + urlencode(parameters)


def decode(members, name):
    return (
        base64.b64decode(members[name]) if f"{name}_encoding" in members else members[name].encode()
    )


def random_key(least, most):
    return bytes(random.choices(b"ab//.\0\xff", k=random.randint(least, most)))


def change(session, state, count):
    """Writes and deletes random keys. Large values need the second pass of a scan with shards."""
    for _ in range(count):
        if state and random.random() < 0.3:
            del state[key := random.choice(list(state))]
            expect(session.request("DELETE", target(key=key)), 200)
        else:
            state[key := random_key(1, 5)] = str(random.random()) * random.choice((1, 100))
            response = session.request("PUT", target(key=key), state[key].encode())
            assert decode(response.json(), "key") == key


def listing(session, **parameters):
    """Returns the keys and values of all pages. The value of a folder is None."""
    found, after = [], b""
    while True:
        page = expect(session.request("GET", target(**parameters, after=after)), 200).json()
        assert page["count"] == len(page["items"]) <= parameters["limit"], page
        found += [
            (decode(item, "key"), None if item.get("folder") else item["value"])
            for item in page["items"]
        ]
        assert len(found) == len(dict(found)), (parameters, found)
        if page["next"] is None:
            return found
        after = decode(page, "next")


def check_listings(session, state, **more):
    for _ in range(60):
        prefix, delimiter = random_key(0, 1), random.choice((b"/", b"/", b"//", b"\xff", b"\0"))
        start, end = (random.choice((b"", b"", prefix + random_key(1, 3))) for _ in range(2))
        expected = {}
        for key, value in state.items():
            if key.startswith(prefix) and start <= key and (not end or key < end):
                name, found, _ = key[len(prefix) :].partition(delimiter)
                expected[prefix + name + found] = None if found else value
        query = dict(
            prefix=prefix,
            delimiter=delimiter,
            start=start,
            end=end,
            limit=random.choice((2, 9, 1000)),
            reverse=random.randrange(2),
            content_types=1,
            **more,
        )
        rows = sorted(expected.items(), reverse=query["reverse"])
        assert listing(session, **query) == rows, query


@pytest.mark.tier(3)
def test_random_listings_match_a_model(session, seed):
    random.seed(seed)
    past = {}
    change(session, past, 200)
    position = expect(session.request("POST", "/v1/checkpoints"), 201).json()["position"]
    present = dict(past)
    change(session, present, 60)

    check_listings(session, present)
    check_listings(session, past, at=position)


def test_folders_and_keys_in_the_query_work_with_commands_and_tokens(cluster, session):
    node = cluster.nodes[0]
    for key in ("top/key", "top/sub//one", "top/sub/two"):
        assert run_trilith([node], "incr", key, "--by", "2").returncode == 0
    assert session.request("GET", "/v1/kv/top/sub//one").body == b"2"
    assert session.request("GET", "/v1/kv/?key=top/sub//one").body == b"2"
    ls = ["ls", "top/", "--delimiter", "/"]
    assert run_trilith([node], *ls).stdout == b"top/key\t2\ntop/sub/\n"
    assert b"top/sub/ " in run_trilith([node], "-o", "table", *ls).stdout

    expect(session.request("PUT", "/v1/kv?ttl=100&key=large", b"x" * 500000), 201)
    for method, path in (
        ("DELETE", "?key="),
        ("DELETE", "?key=top&prefix=top"),
        ("GET", "/top/key?key=top/key"),
        ("GET", "?delimiter=/&count_only"),
        ("GET", "?delimiter=" + "/" * 17),
    ):
        expect(session.request(method, "/v1/kv" + path), 400)

    token = bearer(add_token(node, "top", read=["top/"]))
    for path, status in (
        ("prefix=top/&delimiter=/", 200),
        ("delimiter=/", 403),
        ("key=top/key", 200),
        ("key=large", 403),
    ):
        expect(ask(node, token, "GET", "/v1/kv?" + path), status)


@pytest.mark.tier(3)
def test_large_folders_are_listed_about_as_fast_as_keys(cluster, settings):
    name, count = "with shards" if cluster.options else "without shards", settings.keys
    lines = (
        f'{{"key":"many/{folder}/{number}","value":"1"}}\n'
        for folder in range(100)
        for number in range(count)
    )
    text = "".join(lines) + f'{{"keys":{100 * count}}}\n'
    done = run_trilith(cluster.nodes, "import", "-", input=text.encode(), timeout=1200)
    assert done.returncode == 0, done.stderr

    times = {"prefix=many/&delimiter=/": [], "prefix=many/1/": []}
    # The node would close a connection that is idle during the import.
    with Session(cluster.nodes[0], cluster.tls, cluster.headers) as session:
        for _ in range(200):
            for query, samples in times.items():
                began = time.monotonic()
                expect(session.request("GET", "/v1/kv?" + query), 200)
                samples.append(1000 * (time.monotonic() - began))
    folders_ms, keys_ms = map(statistics.median, times.values())
    print(f"folders: {name}: 100 folders in {folders_ms:.2f} ms, 100 keys in {keys_ms:.2f} ms")
    at_most(f"folders: {name}: 100 folders against 100 keys", folders_ms / keys_ms, 5)
