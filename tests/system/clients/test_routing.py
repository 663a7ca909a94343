"""Checks that clients send each key to the leader of its tablet.

- The load generator and libtrilith reach the leaders from one endpoint, also with TLS and a token.
- A leader that hangs or dies causes no error.
- Behind a proxy, an address that is silent or in another cluster gets one request and no key. It
  gets nothing at all from a client that sends a token without TLS.
- `trilith shards --tablets` shows a hot tag.
"""

import contextlib
import http.server
import json
import subprocess
import threading

import pytest

from lib.cluster import Cluster, Fake, program, run_trilith, wait_for

pytestmark = pytest.mark.slow

# --replace-after shortens the time after which a leader that has hung gets its leadership back.
OPTIONS = ["--shards", "2", "--replace-after", "20s"]
WRITES = 60
# The input for `trilith import`. All lines write the same key, so they cannot be batched and each
# needs its own request.
LINES = "".join(json.dumps({"key": "stone", "value": str(i)}) + "\n" for i in range(WRITES))
LINES += json.dumps({"keys": WRITES}) + "\n"


def tablets(node):
    return node.request("GET", "/v1/tablets").json()["tablets"]


def places(cluster):
    """Returns the node that leads the Raft group of the test key "stone", and a node in another
    shard that leads no group."""
    cluster.wait_preferred_leaders()
    shards = cluster.nodes[0].request("GET", "/v1/cluster").json()["shards"]
    own, other = shards if 10 in shards[0]["tablets"] else reversed(shards)
    by_address = {node.address: node for node in cluster.nodes}
    return by_address[own["members"][0]], by_address[other["members"][-1]]


def served(node, family):
    return sum(
        count
        for name, count in node.metrics().items()
        if name.startswith("trilith_http_requests_total{") and f'family="{family}"' in name
    )


def bench(target, *words):
    """Runs trilith-bench for one second and returns its result. Repeats a run in which a busy
    machine completed no request."""
    command = [program("trilith-bench"), "--targets", target.address]
    command += ["--keys", "500", "--seconds", "1", *words]
    for _ in range(5):
        done = subprocess.run(command, stdout=subprocess.PIPE, timeout=120)
        assert done.stdout, done
        if done.returncode == 0:
            return json.loads(done.stdout)
    raise AssertionError(done)


def import_lines(endpoint, *words):
    done = run_trilith([endpoint], *words, "import", "-", input=LINES, text=True)
    assert done.returncode == 0, done


@pytest.fixture(scope="module")
def plain():
    with Cluster(4, OPTIONS) as cluster:
        cluster.credentials = ()
        yield cluster


@pytest.fixture(scope="module")
def secured():
    """A secured cluster. Its `credentials` are the options of a client with a restricted token."""
    with Cluster(4, OPTIONS, secured=True) as cluster:
        _, entry = places(cluster)
        token_file = f"{cluster.dir}/token"
        with open(token_file, "w") as file:
            body = json.dumps({"name": "user", "write": ["bench", "stone"]})
            file.write(entry.request("POST", "/v1/tokens", body).json()["token"])
        cluster.credentials = ("--token-file", token_file, "--ca", cluster.keys.ca_file)

        words = [*cluster.credentials, "shards", "--tablets"]
        for node in cluster.nodes:
            wait_for(lambda: run_trilith([node], *words).returncode == 0, 30, "the token")
        yield cluster


@pytest.fixture(params=["plain", "secured"])
def cluster(request):
    return request.getfixturevalue(request.param)


def test_forwarded_response_names_the_leader(plain):
    leader, entry = places(plain)
    assert entry.put("stone", "granite").headers["Trilith-Leader"] == leader.address
    assert entry.get("stone").headers["Trilith-Leader"] == leader.address
    assert tablets(entry)[9]["leader"] == leader.address
    assert "Trilith-Leader" not in leader.get("stone").headers


@pytest.mark.tier(3)
def test_bench_sends_requests_to_the_leaders(cluster):
    """Checks that trilith-bench sends most requests directly to the tablets' leaders. An election
    may cause a few to be forwarded."""
    _, entry = places(cluster)
    before = served(entry, "kv")
    for words in (
        ["--fill"],
        ["--mode", "get", "--connections", "1"],
        ["--mode", "mixed", "--family", "kvs"],
    ):
        result = bench(entry, *cluster.credentials, *words)
        assert result["forwarded"] < result["responses"] / 4, (words, result)
        assert result["not_found"] == 0 or "kvs" in words, (words, result)
    assert served(entry, "kv") - before < 250
    result = bench(entry, *cluster.credentials, "--fill", "--no-routing")
    assert result["forwarded"] > result["responses"] * 3 / 4, result


@pytest.mark.tier(3)
def test_import_sends_requests_to_the_leader(cluster):
    leader, entry = places(cluster)
    before = served(leader, "txn")
    import_lines(entry, *cluster.credentials, "--no-routing")
    assert served(leader, "txn") == before
    import_lines(entry, *cluster.credentials)
    assert served(leader, "txn") - before >= WRITES // 2


class Proxy:
    """A proxy in front of a node that names `leader` in the Trilith-Leader header instead of the
    real leader."""

    def __init__(self, node, leader):
        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self):
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                response = node.request(self.command, self.path, body or None)
                self.send_response(response.status)
                self.send_header("Trilith-Leader", leader.address)
                body = response.body
                if self.path == "/v1/tablets":
                    document = response.json()
                    document["tablets"] = [
                        {**tablet, "leader": leader.address} for tablet in document["tablets"]
                    ]
                    body = json.dumps(document).encode()
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
            do_GET = do_PUT = do_POST = serve

            def log_message(self, *_):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.address = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self):
        self.server.shutdown()
        self.server.server_close()


@pytest.fixture(params=["silent", "foreign"])
def fake(request):
    """A server that never responds, or that belongs to another cluster."""
    is_over, is_silent = threading.Event(), request.param == "silent"
    fake = Fake(lambda *_: (is_over.wait() and None) if is_silent else {"cluster_id": "f" * 32})
    fake.is_silent = is_silent
    yield fake
    is_over.set()
    fake.close()


@pytest.mark.tier(3)
def test_wrong_address_of_a_leader_gets_no_key_and_no_token(plain, fake, tmp_path):
    _, entry = places(plain)
    token_file = tmp_path / "token"
    token_file.write_text("trl_" + "0" * 64)
    fill = ("--fill", "--connections", "2")

    with contextlib.closing(Proxy(entry, fake)) as proxy:
        import_lines(proxy, "--token-file", token_file)
        assert bench(proxy, *fill, "--token-file", token_file)["ok"] == 500
        assert run_trilith([proxy], "get", "stone").returncode == 0
        assert fake.asked == []

        assert bench(proxy, *fill)["ok"] == 500
        assert len(fake.asked) == 1
        import_lines(proxy)
        assert {asked[:2] for asked in fake.asked} <= {("GET", "/v1/tablets"), ("GET", "/livez")}
        # Each of the import's four clients probes and checks the address itself.
        assert 1 <= len(fake.asked) - 1 <= 4 * (1 if fake.is_silent else 12)


def start_load(entry, key):
    return subprocess.Popen(
        [program("tests/system/client_load"), entry.address, key],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
    )


def end_load(load):
    load.stdin.close()
    assert load.wait(60) == 0


def wait_served(node, count=50):
    goal = served(node, "kv") + count
    wait_for(lambda: served(node, "kv") >= goal, 30, f"requests at {node.address}")


def test_shards_shows_a_hot_tag(plain):
    leader, entry = places(plain)

    def is_shown():
        lines = run_trilith(
            [entry], "-o", "table", "shards", "--tablets", text=True
        ).stdout.splitlines()
        assert lines[0].split() == "TABLET SHARD LEADER KEYS BYTES READS/S WRITES/S".split()
        busy = [words for words in map(str.split, lines[1:]) if words[5:] != ["0", "0"]]
        return [(words[0], words[2], "0" in words[5:]) for words in busy] == [
            ("10", leader.address, False)
        ]

    load = start_load(entry, "{stone}hot")
    wait_for(is_shown, 30, "the hot tablet")
    end_load(load)
    assert len(json.loads(run_trilith([entry], "-o", "json", "shards", "--tablets").stdout)) == 24


@pytest.mark.tier(3)
def test_failed_leader_causes_no_error(new_cluster):
    """Checks that a libtrilith client sees no error, and that each increment is applied once, when
    a leader hangs or dies."""
    cluster = new_cluster(4, OPTIONS)
    leader, entry = places(cluster)

    def wait_successor(old):
        wait_for(
            lambda: tablets(entry)[9]["leader"] not in (None, old.address), 30, "another leader"
        )
        return next(node for node in cluster.nodes if node.address == tablets(entry)[9]["leader"])

    load = start_load(entry, "{stone}count")
    wait_served(leader)
    leader.pause()
    successor = wait_successor(leader)
    wait_served(successor)
    leader.resume()
    cluster.wait_preferred_leaders()
    end_load(load)

    load = start_load(entry, "{stone}again")
    wait_served(leader)
    fill = subprocess.Popen(
        [program("trilith-bench"), "--targets", entry.address, "--fill", "--keys", "10000"],
        stdout=subprocess.PIPE,
    )
    wait_served(leader, 500)
    leader.kill()
    wait_served(wait_successor(leader))
    assert json.loads(fill.communicate(timeout=120)[0])["ok"] == 10000
    end_load(load)
