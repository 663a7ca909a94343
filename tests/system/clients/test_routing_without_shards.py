"""Checks that all libraries route in a cluster without shards, and only where that is safe.

The programs `readers` are those of test_follower_gets.py. Their only endpoint is a proxy in front
of a follower, which shows the requests that were not routed.
"""

import contextlib
import http.server
import itertools
import json
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from lib.client_libraries import LIBRARIES
from lib.client_programs import PATIENCE, Program, client_environment
from lib.cluster import Cluster, Fake, Node, program, run_trilith, wait_for
from lib.limits import at_most
from lib.old_version import PREVIOUS_RELEASE, build_old

HEADER = "Trilith-Data-Leader"
WRITES = 200
# The input for `trilith import`. All lines write the same key, so each needs its own request.
LINES = "".join(json.dumps({"key": "stone", "value": str(i)}) + "\n" for i in range(WRITES))
LINES += json.dumps({"keys": WRITES}) + "\n"


class Proxy:
    """Forwards requests to a node. With `replicas`, the responses name these addresses instead of
    the real replicas, and the first as the leader."""

    def __init__(self, node: Node, replicas: list[str] | None = None) -> None:
        self.writes: list[float] = []  # the times at which writes have arrived
        self.lists_count = 0  # the requests for /v1/tablets
        proxy = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                if self.command != "GET":
                    proxy.writes.append(time.monotonic())
                response = node.request(self.command, self.path, body or None)
                self.send_response(response.status)
                for name in ("ETag", "Trilith-Cluster", "Trilith-Node", "Trilith-Revision"):
                    if name in response.headers:
                        self.send_header(name, response.headers[name])
                if HEADER in response.headers:
                    self.send_header(HEADER, replicas[0] if replicas else response.headers[HEADER])
                body = response.body
                if self.path == "/v1/tablets" and replicas:
                    proxy.lists_count += 1
                    group = {"leader": replicas[0], "replicas": replicas}
                    body = json.dumps({**response.json(), "data_group": group}).encode()
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                with contextlib.suppress(OSError):
                    self.wfile.write(body)

            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
            do_GET = do_POST = serve  # noqa: N815

            def log_message(self, *_: object) -> None:
                pass

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 64

        self.server = Server(("127.0.0.1", 0), Handler)
        self.address = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


@pytest.fixture(scope="module", params=[pytest.param(None, id="c"), *LIBRARIES])
def readers(request: pytest.FixtureRequest) -> list[Any]:
    if request.param is None:
        return [program("tests/system/client_readers")]
    return list(request.param().command("readers"))


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(3) as nodes:
        yield nodes


@contextlib.contextmanager
def running(readers: list[Any], cluster: Cluster, endpoint: str, **env: str) -> Iterator[Program]:
    """Runs the readers, which must see no error."""
    started = Program(readers, client_environment(cluster, endpoint) | env)
    try:
        yield started
        started.finish()
    finally:
        started.kill()


def served(node: Node, family: str = "kv") -> int:
    prefix, label = "trilith_http_requests_total{", f'family="{family}"'
    counts = node.metrics().items()
    return int(sum(n for name, n in counts if name.startswith(prefix) and label in name))


def wait_routed_writes(node: Node, proxy: Proxy) -> None:
    """Waits for 50 successive increments, of which none passes the proxy."""

    def counter() -> int:
        response = node.get("n")
        return int(response.body) if response.status == 200 else 0

    def are_routed() -> bool:
        count, goal = len(proxy.writes), counter() + 50
        wait_for(lambda: counter() >= goal, PATIENCE, "increments")
        return len(proxy.writes) == count

    wait_for(are_routed, PATIENCE, "writes that bypass the endpoint")


def import_lines(endpoint: Node | Proxy, *words: object) -> None:
    done = run_trilith([endpoint], *words, "import", "-", input=LINES, text=True)
    assert done.returncode == 0, done


def test_followers_name_the_leader_only_to_new_clients(cluster: Cluster) -> None:
    leader, follower = cluster.leader(), cluster.followers()[0]
    txn = json.dumps({"then": [{"op": "put", "key": "a", "value": "b"}]})
    for response in (
        follower.put("a", "b"),
        follower.get("absent"),
        follower.request("POST", "/v1/txn", txn),
    ):
        assert response.headers[HEADER] == leader.address
        assert "Trilith-Leader" not in response.headers

    assert HEADER not in leader.put("a", "b").headers
    for path in ("/v1/kv/a?consistency=local", "/keys/a", "/key-value-store/a", "/kvs?key=a"):
        assert HEADER not in follower.request("GET", path).headers

    for node in cluster.nodes:
        document = node.request("GET", "/v1/tablets").json()
        assert document["tablets"] == []
        assert document["data_group"]["leader"] == leader.address
        assert sorted(document["data_group"]["replicas"]) == sorted(cluster.view.split(","))


def test_concurrent_gets_reach_all_replicas(readers: list[Any], cluster: Cluster) -> None:
    followers = cluster.followers()
    before = [served(node) for node in followers]
    with running(readers, cluster, cluster.leader().address):
        for node, count in zip(followers, before, strict=True):
            wait_for(lambda n=node, c=count: served(n) > c, PATIENCE, "a get at a follower")


def test_writes_follow_the_leader(readers: list[Any], cluster: Cluster) -> None:
    old, (entry, new) = cluster.leader(), cluster.followers()
    with contextlib.closing(Proxy(entry)) as proxy, running(readers, cluster, proxy.address):
        wait_routed_writes(entry, proxy)
        body = json.dumps({"group": 1, "address": new.address})
        assert old.request("POST", "/v1/cluster/leader", body).status in (200, 202)
        wait_for(lambda: cluster.leader() is new, PATIENCE, "the new leader")

        # The writes must not pass the old leader any more, nor return to the endpoint for good.
        old.kill()
        try:
            wait_routed_writes(entry, proxy)
        finally:
            old.start()
    cluster.wait_ready()


@pytest.fixture(params=["refusing", "black_hole", "silent", "foreign"])
def wrong_address(request: pytest.FixtureRequest) -> Iterator[tuple[str, list[Any]]]:
    """An address that does not lead to the cluster, and the requests that it has received."""
    with contextlib.ExitStack() as stack:
        if request.param in ("silent", "foreign"):
            is_over, is_silent = threading.Event(), request.param == "silent"
            fake = Fake(lambda *_: (is_over.wait() and None) if is_silent else {"cluster_id": "f"})
            stack.callback(fake.close)
            stack.callback(is_over.set)
            yield fake.address, fake.asked
            return

        listener = stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        if request.param == "black_hole":
            # The kernel drops all SYN packets while the queue of a listener is full.
            listener.listen(0)
            stack.enter_context(socket.create_connection(listener.getsockname()))
        yield f"127.0.0.1:{listener.getsockname()[1]}", []


@pytest.mark.tier(3)
@pytest.mark.sample("c-black_hole", "c-foreign", "python-silent", "javascript-black_hole")
def test_wrong_address_delays_nothing_and_gets_no_key(
    readers: list[Any], cluster: Cluster, wrong_address: tuple[str, list[Any]]
) -> None:
    address, asked = wrong_address
    # The second name stands for a follower at the same place.
    proxy = Proxy(cluster.followers()[0], [address, address.replace("127.0.0.1", "localhost")])
    with contextlib.closing(proxy), running(readers, cluster, proxy.address) as started:
        wait_for(lambda: len(proxy.writes) > 100 and proxy.lists_count, PATIENCE, "the replicas")
        goal = len(proxy.writes) + 50
        wait_for(lambda: len(proxy.writes) > goal, PATIENCE, "further writes")

    assert {request[:2] for request in asked} <= {("GET", "/v1/tablets"), ("GET", "/livez")}
    pause = max(later - earlier for earlier, later in itertools.pairwise(proxy.writes))
    at_most("wrong address: longest write", 1000 * pause, 400, " ms")
    at_most("wrong address: gets over 240 ms", int(started.lines[0].split()[1]), 0)


@pytest.fixture
def token_file(tmp_path: Path) -> Path:
    (tmp_path / "token").write_text("trl_" + "0" * 64)
    return tmp_path / "token"


def test_token_without_tls_stays_at_the_endpoint(
    readers: list[Any], cluster: Cluster, token_file: Path
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        proxy = Proxy(cluster.followers()[0], [f"127.0.0.1:{listener.getsockname()[1]}"])
        with contextlib.closing(proxy):
            if len(readers) == 1:  # The readers in C take no credentials.
                import_lines(proxy, "--token-file", token_file)
            else:
                with running(readers, cluster, proxy.address, TRILITH_TOKEN_FILE=str(token_file)):
                    wait_for(lambda: len(proxy.writes) > 50, PATIENCE, "writes")
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


@pytest.mark.parametrize("secured", [False, True], ids=["plain", "secured"])
def test_only_a_long_command_contacts_the_leader(new_cluster: Any, secured: bool) -> None:
    nodes = new_cluster(3, secured=secured)
    leader, entry = nodes.leader(), nodes.followers()[0]
    words = ["--token-file", nodes.keys.token_file, "--ca", nodes.keys.ca_file] if secured else []
    probes_count = served(leader, "health")
    assert run_trilith([entry], *words, "put", "a", "b").returncode == 0
    import_lines(entry, *words, "--no-routing")
    assert served(leader) == served(leader, "txn") == served(leader, "health") - probes_count == 0
    import_lines(entry, *words)
    assert served(leader, "txn") >= WRITES // 2


@pytest.mark.tier(3)
@pytest.mark.needs("history")
def test_previous_release_stays_at_its_endpoint(cluster: Cluster) -> None:
    leader, entry = cluster.leader(), cluster.followers()[0]
    before = served(leader, "txn")
    command = [f"{build_old(PREVIOUS_RELEASE)}/trilith", "import", "-"]
    env = client_environment(cluster, entry.address)
    subprocess.run(command, input=LINES, text=True, env=env, check=True, timeout=PATIENCE)
    assert served(leader, "txn") == before


@pytest.mark.tier(3)
@pytest.mark.needs("history")
def test_library_works_at_a_node_of_the_previous_release(readers: list[Any]) -> None:
    nodes = Cluster(3, start=False)
    for node in nodes.nodes:
        node.program = f"{build_old(PREVIOUS_RELEASE)}/trilithd"
    with nodes:
        for node in nodes.nodes:
            node.start()
        nodes.wait_ready()
        leader, entry = nodes.leader(), nodes.followers()[0]
        with running(readers, nodes, entry.address):
            wait_for(lambda: served(entry) > 1000, PATIENCE, "requests at the endpoint")
        assert served(leader) == 0
