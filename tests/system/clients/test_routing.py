"""Checks that clients send each key to the leader of its tablet.

- The load generator and libtrilith reach the leaders from one endpoint, also with TLS and a token.
- A leader that hangs or dies causes no error.
- Behind a proxy, an address that is silent or in another cluster gets one request and no key. It gets nothing at all
  from a client that sends a token without TLS.
- `trilith shards --tablets` shows a hot tag.
"""

import http.server
import json
import subprocess
import threading

from lib.cluster import Cluster, Fake, program, run_trilith, wait_for

WRITES = 60
# The input for `trilith import`. All lines write the same key, so they cannot be batched and each needs its own
# request.
LINES = "".join(json.dumps({"key": "stone", "value": str(i)}) + "\n" for i in range(WRITES))
LINES += json.dumps({"keys": WRITES}) + "\n"


def tablets(node):
    return node.request("GET", "/v1/tablets").json()["tablets"]


def places(cluster):
    """Returns the node that leads the Raft group of the test key "stone", and a node in another shard that leads no
    group."""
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
    """Runs trilith-bench for one second and returns its result. Repeats a run in which a busy machine completed no
    request."""
    command = [
        program("trilith-bench"),
        "--targets",
        target.address,
        "--keys",
        "500",
        "--seconds",
        "1",
        *words,
    ]
    for _ in range(5):
        done = subprocess.run(command, stdout=subprocess.PIPE, timeout=120)
        assert done.stdout, done
        if done.returncode == 0:
            return json.loads(done.stdout)
    raise AssertionError(done)


def import_lines(endpoint, *words):
    done = run_trilith([endpoint], *words, "import", "-", input=LINES, text=True)
    assert done.returncode == 0, done


def check_bench(cluster, entry, *credentials):
    """Checks that trilith-bench sends most requests directly to the tablets' leaders. An election may cause a few to be
    forwarded."""
    before = served(entry, "kv")
    for words in (
        ["--fill"],
        ["--mode", "get", "--connections", "1"],
        ["--mode", "mixed", "--family", "kvs"],
    ):
        result = bench(entry, *credentials, *words)
        assert result["forwarded"] < result["responses"] / 4, (words, result)
        assert result["not_found"] == 0 or "kvs" in words, (words, result)
    assert served(entry, "kv") - before < 250
    result = bench(entry, *credentials, "--fill", "--no-routing")
    assert result["forwarded"] > result["responses"] * 3 / 4, result
    cluster.wait_preferred_leaders()


def check_import(leader, entry, *credentials):
    before = served(leader, "txn")
    import_lines(entry, *credentials, "--no-routing")
    assert served(leader, "txn") == before
    import_lines(entry, *credentials)
    assert served(leader, "txn") - before >= WRITES // 2


class Proxy:
    """A proxy in front of a node that names `leader` in the Trilith-Leader header instead of the real leader."""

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


def check_proxy(cluster, entry):
    token_file = f"{cluster.dir}/token"
    with open(token_file, "w") as file:
        file.write("trl_" + "0" * 64)
    is_over = threading.Event()
    silent, stranger = Fake(lambda *_: is_over.wait() and None), Fake(
        lambda *_: {"cluster_id": "f" * 32}
    )
    for fake in (silent, stranger):
        proxy = Proxy(entry, fake)
        fill = ("--fill", "--connections", "2")
        import_lines(proxy, "--token-file", token_file)
        assert bench(proxy, *fill, "--token-file", token_file)["ok"] == 500
        assert run_trilith([proxy], "get", "stone").returncode == 0
        assert fake.asked == []
        assert bench(proxy, *fill)["ok"] == 500
        assert len(fake.asked) == 1, fake.asked
        import_lines(proxy)
        assert {asked[:2] for asked in fake.asked} == {("GET", "/v1/tablets")}, fake.asked
        assert len(fake.asked) == 2 or (fake is stranger and len(fake.asked) < 8), fake.asked
        proxy.close()
    is_over.set()
    silent.close()
    stranger.close()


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


def check_hot_tag(leader, entry):
    def is_shown():
        lines = run_trilith(
            [entry], "-o", "table", "shards", "--tablets", text=True
        ).stdout.splitlines()
        assert lines[0].split() == [
            "TABLET",
            "SHARD",
            "LEADER",
            "KEYS",
            "BYTES",
            "READS/S",
            "WRITES/S",
        ], lines
        busy = [words for words in map(str.split, lines[1:]) if words[5:] != ["0", "0"]]
        return [(words[0], words[2], "0" in words[5:]) for words in busy] == [
            ("10", leader.address, False)
        ]

    load = start_load(entry, "{stone}hot")
    wait_for(is_shown, 30, "the hot tablet")
    end_load(load)
    assert len(json.loads(run_trilith([entry], "-o", "json", "shards", "--tablets").stdout)) == 24


def check_failures(cluster, leader, entry):
    """Checks that a libtrilith client sees no error, and that each increment is applied once, when a leader hangs or
    dies."""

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


def main():
    # --replace-after shortens the time after which a leader that has hung gets its leadership back.
    with Cluster(4, ["--shards", "2", "--replace-after", "20s"]) as cluster:
        cluster.wait_preferred_leaders()
        leader, entry = places(cluster)
        assert entry.put("stone", "granite").headers["Trilith-Leader"] == leader.address
        assert (
            entry.get("stone").headers["Trilith-Leader"]
            == tablets(entry)[9]["leader"]
            == leader.address
        )
        assert "Trilith-Leader" not in leader.get("stone").headers
        check_bench(cluster, entry)
        check_import(leader, entry)
        check_proxy(cluster, entry)
        check_hot_tag(leader, entry)
        check_failures(cluster, leader, entry)
    with Cluster(4, ["--shards", "2"], secured=True) as cluster:
        cluster.wait_preferred_leaders()
        leader, entry = places(cluster)
        token_file = f"{cluster.dir}/token"
        with open(token_file, "w") as file:
            body = json.dumps({"name": "user", "write": ["bench", "stone"]})
            file.write(entry.request("POST", "/v1/tokens", body).json()["token"])
        credentials = ("--token-file", token_file, "--ca", cluster.keys.ca_file)
        for node in cluster.nodes:
            wait_for(
                lambda: run_trilith([node], *credentials, "shards", "--tablets").returncode == 0,
                30,
                "the token",
            )
        check_bench(cluster, entry, *credentials)
        check_import(leader, entry, *credentials)
    print("routing: ok")


if __name__ == "__main__":
    main()
