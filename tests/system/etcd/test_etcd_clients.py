"""Runs etcdctl and the tests of etcd3gw against three nodes, also with failures, tokens and
certificates."""

import base64
import contextlib
import re
import signal
import subprocess
import sys

import pytest

from lib.cluster import Cluster, wait_for
from lib.etcd_api import (
    AUTH_CALLS,
    CALLS,
    DENIED,
    INVALID,
    NOT_EXECUTED,
    PRECONDITION,
    UNAUTHENTICATED,
    UNAVAILABLE,
    UNIMPLEMENTED,
    Gateway,
    Grpc,
    expect_error,
    message_of,
    prefix,
)
from lib.etcdctl import Etcdctl, client_environment
from lib.http2 import DATA, END_STREAM, frame
from lib.secured import TIMEOUT, Certificate, add_token, ask, bearer, stop

pytestmark = pytest.mark.needs("etcdctl", "py:hpack")

# The TTL of a lease that must outlast elections. etcdctl renews it after a third of this time.
KEPT_TTL_S = 24


# ---- the commands of etcdctl ----


@pytest.fixture(scope="module")
def nodes():
    """The nodes of a shared cluster, whose requests outlast a stall of the disk."""
    with Cluster(3, ["--request-timeout", f"{TIMEOUT}s"]) as cluster:
        yield cluster.nodes
        stop(*cluster.nodes)


@pytest.fixture
def ctl(nodes):
    return Etcdctl(nodes)


@pytest.mark.tier(1)
def test_commands_for_keys(ctl):
    for key, value in (("k/1", "c"), ("k/2", "b"), ("k/3", "a")):
        assert ctl("put", key, value) == ["OK"]
    revision = ctl.revision()
    assert ctl("put", "k/1", "d", "--prev-kv") == ["OK", "k/1", "c"]
    assert ctl("get", "k/1") == ["k/1", "d"]
    assert ctl("get", "k/1", f"--rev={revision}") == ["k/1", "c"]
    options = ("--sort-by=VALUE", "--order=ASCEND", "--limit=2", "--keys-only")
    assert ctl("get", "k/", "--prefix", *options) == ["k/3", "k/2"]

    txn = 'value("k/1") = "d"\nversion("k/2") > "0"\n\nput k/1 e\nget k/1\n\nget k/2\n\n'
    assert ctl("txn", text=txn) == ["SUCCESS", "OK", "k/1", "e"]
    assert ctl("txn", text=txn) == ["FAILURE", "k/2", "b"]
    assert ctl("del", "k/2", "k/4", "--prev-kv") == ["2", "k/2", "b", "k/3", "a"]
    with ctl.start("watch", "k/", "--prefix", "--prev-kv", f"--rev={revision + 2}") as watch:
        assert watch.read_lines(5) == ["PUT", "k/1", "d", "k/1", "e"]
        assert watch.read_lines(5) == ["DELETE", "k/2", "b", "k/2", ""]
        assert watch.read_lines(5) == ["DELETE", "k/3", "a", "k/3", ""]
        ctl("put", "k/4", "f")
        assert watch.read_lines(3) == ["PUT", "k/4", "f"]
    assert ctl("compaction", str(revision + 1)) == ["compacted", "revision", str(revision + 1)]
    assert ctl("get", "k/1", f"--rev={revision + 1}") == ["k/1", "d"]
    ctl.fails("required revision has been compacted", "get", "k/1", f"--rev={revision}")
    ctl.fails("required revision has been compacted", "watch", "k/1", f"--rev={revision}")
    ctl.fails("required revision is a future revision", "compaction", str(revision + 1000))


@pytest.mark.tier(1)
def test_commands_for_leases(ctl):
    lease = ctl("lease", "grant", "1000")[1]
    ctl("put", "leased", "1", f"--lease={lease}")
    assert ctl("lease", "timetolive", lease, "--keys")[-1] == "keys([leased])"
    assert ctl("lease", "list") == ["found", "1", "leases", lease]
    assert ctl("lease", "keep-alive", "--once", lease)[-1] == "TTL(1000)"
    assert ctl("lease", "revoke", lease)[-1] == "revoked" and ctl("get", "leased") == []
    assert ctl("lease", "timetolive", lease)[-1] == "expired"
    ctl.fails("requested lease not found", "put", "leased", "1", f"--lease={lease}")


@pytest.mark.tier(1)
def test_lock_runs_a_command(ctl):
    assert ctl("lock", "--ttl=1000", "free", "echo", "locked") == ["locked"]


@pytest.mark.tier(1)
@pytest.mark.parametrize(
    "name, words",
    [("mutex", ["lock", "--ttl=1000", "mutex"]), ("election", ["elect", "election", "proposal"])],
    ids=["lock", "elect"],
)
def test_a_second_contender_waits_for_the_first(ctl, nodes, name, words):
    keys = prefix(name.encode() + b"/")
    with Grpc(nodes[1]) as client, ctl.start(*words) as first:
        assert first.read_lines()[0].startswith(name + "/")
        with ctl.start(*words) as second:
            wait_for(
                lambda: client.must("range", **keys)["count"] == 2, 20, "the second holder to wait"
            )
            rows = client.must("range", **keys, sort_target="CREATE")["kvs"]
            if words[0] == "elect":
                with ctl.start("elect", "--listen", name) as observer:
                    assert observer.read_lines(2) == [rows[0]["key"].decode(), words[2]]
            assert second.lines.empty()
            first.process.send_signal(signal.SIGINT)
            assert second.read_lines() == [rows[1]["key"].decode()]
            assert first.process.wait(TIMEOUT) == 0


@pytest.mark.tier(1)
def test_commands_for_members_and_endpoints(ctl, nodes):
    members = ctl.json("member", "list")["members"]
    urls = [[f"http://{node.address}"] for node in nodes]
    assert sorted(member["clientURLs"] for member in members) == sorted(urls)
    names = {member["ID"]: member["name"] for member in members}
    statuses = []

    def have_leader():
        statuses[:] = ctl.json("endpoint", "status", "--cluster")
        return all(status["Status"].get("leader") in names for status in statuses)

    wait_for(have_leader, 30, "all endpoints to name a leader")
    assert len(statuses) == 3
    assert len({status["Status"]["header"]["cluster_id"] for status in statuses}) == 1
    for status in statuses:
        assert status["Endpoint"] == "http://" + names[status["Status"]["header"]["member_id"]]
        assert status["Status"]["version"] == "3.7.1"

    assert [endpoint["health"] for endpoint in ctl.json("endpoint", "health")] == [True] * 3
    assert ctl("alarm", "list") == []
    ctl.fails("the cluster is open", "user", "list")

    def get(path):
        return nodes[0].request("GET", path, timeout=TIMEOUT).json()

    wait_for(lambda: get("/health") == {"health": "true"}, 30, "a healthy node")
    assert get("/version") == {"etcdserver": "3.7.1", "etcdcluster": "3.7.0", "storage": "3.7.0"}


@pytest.mark.parametrize("transport", [Grpc, Gateway])
def test_status_has_the_fields_of_etcd_3_6(nodes, transport):
    with transport(nodes[0]) as client:
        status = client.must("status")
    assert (status["storageVersion"], status["downgradeInfo"]) == ("3.7.0", {})
    assert status["dbSizeQuota"] == nodes[0].metrics()["etcd_server_quota_backend_bytes"]
    assert status["dbSize"] > 0  # etcdctl 3.6 divides by the size.


def test_a_job_maintains_a_cluster_without_the_admin_right(new_cluster):
    cluster = new_cluster(3, secured=True)
    first = cluster.nodes[0]
    ctl = Etcdctl(cluster.nodes, "--user", "job:" + add_token(first, "job", write=[""]))
    ctl("put", "stone", "granite")
    ctl("endpoint", "--cluster", "health")
    ctl("compact", "--physical", str(ctl.revision()))
    ctl("defrag", "--cluster")
    ctl("alarm", "disarm")

    def statuses():
        return [each["Status"] for each in ctl.json("endpoint", "--cluster", "status")]

    before = statuses()
    target = min({each["header"]["member_id"] for each in before} - {before[0]["leader"]})
    path, body = "/v3/maintenance/transfer-leadership", {"targetID": target}
    shop = bearer(add_token(first, "shop", write=["shop/"]))
    assert ask(first, shop, "POST", path, body).status == 403
    ctl.fails("bad leader transferee", "move-leader", "1")
    ctl("move-leader", f"{target:x}")
    wait_for(lambda: {each["leader"] for each in statuses()} == {target}, 30, "the new leader")

    other = next(each for each in ctl.json("member", "list")["members"] if each["ID"] != target)
    assert first.request("PUT", f"/v1/cluster/drains/{other['name']}").status in (200, 202)
    move = ("move-leader", f"{other['ID']:x}")
    wait_for(lambda: "is drained" in ctl.run(*move).stderr, 30, "a refusal with its reason")


def test_a_refused_call_names_its_replacement(nodes):
    ctl = Etcdctl(nodes[:1])
    ctl.fails("`trilith members`", "member", "remove", "1")
    ctl.fails("`trilith log verify --all`", "endpoint", "hashkv")
    for name, advice in (("maintenance/downgrade", "docs/etcd.md"),):
        response = nodes[0].request("POST", f"/v3/{name}", "{}")
        assert response.status == 501 and advice in response.json()["message"]


@pytest.mark.tier(1)
def test_make_mirror_copies_keys_and_changes(ctl, new_cluster):
    [target] = new_cluster(1, ["--request-timeout", f"{TIMEOUT}s"]).nodes
    ctl("put", "source/1", "e")
    ctl("put", "source/4", "f")
    with ctl.start("make-mirror", "--prefix=source/", "--dest-prefix=copy/", target.address):
        wait_for(lambda: target.get("copy/4").body == b"f", 20, "the copy of an old key")
        ctl("put", "source/5", "g")
        ctl("del", "source/1")
        wait_for(
            lambda: [row["key"] for row in target.rows("copy/")] == ["copy/4", "copy/5"],
            20,
            "the copy of the changes",
        )


@pytest.mark.tier(1)
def test_etcdctl_and_the_native_api_share_keys(ctl, nodes):
    node = nodes[2]
    with ctl.start("watch", "shared", f"--rev={ctl.revision() + 1}") as watch:
        revision = node.put("shared", b"1", timeout=TIMEOUT).revision
        assert watch.read_lines(3) == ["PUT", "shared", "1"]
    (row,) = ctl.json("get", "shared")["kvs"]
    assert base64.b64decode(row["value"]) == b"1"
    assert (row["mod_revision"], row["version"]) == (revision, 1)

    lease = ctl("lease", "grant", "1000")[1]
    revision = ctl.json("put", "shared", "2", f"--lease={lease}")["header"]["revision"]
    assert (node.get("shared").body, node.get("shared").revision) == (b"2", revision)
    ctl("lease", "revoke", lease)
    assert node.get("shared").status == 404


@pytest.mark.tier(1)
def test_an_unsecured_cluster_ignores_credentials(ctl, nodes):
    with Grpc(nodes[1]) as client:
        response = client.call("authenticate", name="a", password="b")
    expect_error(response, PRECONDITION, "authentication is not enabled")
    ctl("put", "public", "g")
    assert Etcdctl(nodes, "--user=a:b")("get", "public") == ["public", "g"]


# ---- the test suite of the Python client etcd3gw ----

# The tests of etcd3gw always use the port 2379, so this program replaces that port when they
# connect.
ETCD3GW = """
import socket, sys, unittest
resolve = socket.getaddrinfo
port = int(sys.argv[1])
socket.getaddrinfo = lambda _host, _port, *more, **named: resolve("127.0.0.1", port, *more, **named)
names = ["etcd3gw.tests.test_client", "etcd3gw.tests.test_etcd3gw"]
tests = unittest.defaultTestLoader.loadTestsFromNames(names)
result = unittest.TextTestRunner().run(tests)
print(result.testsRun, len(result.skipped), result.wasSuccessful())
"""


@pytest.mark.needs("py:etcd3gw", "py:oslotest")
def test_the_suite_of_etcd3gw_passes(cluster):
    done = subprocess.run(
        [sys.executable, "-c", ETCD3GW, str(cluster.followers()[0].port)],
        capture_output=True,
        text=True,
        env=client_environment(),
        timeout=10 * TIMEOUT,
    )
    # etcd3gw has 27 tests in Debian 12, and 38 in Debian 13.
    summary = re.search(r"\b(\d+) 0 True\n\Z", done.stdout)
    assert summary and int(summary[1]) >= 27, done.stdout[-500:] + done.stderr[-5000:]
    stop(*cluster.nodes)


# ---- etcd clients during node failures ----


def restart_during_writes(cluster, node, ctl):
    """Restarts a node while etcdctl writes, and returns the number of puts. All must succeed,
    because etcdctl retries a put that was not executed."""
    node.process.send_signal(signal.SIGTERM)
    count = 0
    while node.running or count == 0:
        ctl("put", "counted", "")
        count += 1
    assert node.wait() == 0
    node.start()
    cluster.wait_ready()
    return count


@pytest.mark.tier(1)
def test_a_stopping_node_reports_which_puts_it_executed(cluster):
    """The last byte of each put arrives while the node is shutting down."""
    node = cluster.leader()
    with Grpc(node) as client:
        # With `hasleader`, etcd's clients do not retry after a `no leader` error, so the stopping
        # node must report a different error.
        client.metadata.append(("hasleader", "true"))
        watch = client.watch(key=b"none")
        messages = [message_of("put", {"key": b"stopping/%d" % i}) for i in range(20)]
        puts = [client.start("put", message[:-1], is_complete=False) for message in messages]
        client.sync()
        node.process.send_signal(signal.SIGTERM)
        client.read_until(lambda: client.goaways)
        expect_error(watch.read(), UNAVAILABLE, "there is no connection available")
        responses = []
        for put, message in zip(puts, messages):
            client.send(frame(DATA, END_STREAM, put.number, message[-1:]))
            responses.append(put.result())
    assert node.wait() == 0
    with Grpc(next(other for other in cluster.nodes if other.running)) as client:
        for i, response in enumerate(responses):
            assert response.get("error") in (None, NOT_EXECUTED[1]), response
            is_stored = "kvs" in client.must("range", key=b"stopping/%d" % i)
            assert is_stored == ("header" in response), i


def put_with_short_lease(ctl, key, value):
    """Returns whether the key was written. On a busy machine, the lease can expire before that."""
    done = ctl.run("put", key, value, "--lease=" + ctl("lease", "grant", "2")[1])
    assert done.returncode == 0 or "requested lease not found" in done.stderr
    return done.returncode == 0


@pytest.mark.tier(2)
def test_watches_and_leases_survive_kills_and_restarts(cluster):
    ctl = Etcdctl(cluster.nodes)
    lease = ctl("lease", "grant", str(KEPT_TTL_S))[1]
    since = f"--rev={ctl.revision() + 1}"
    with ctl.start("lease", "keep-alive", lease) as keeper, ctl.start("watch", "w", since) as watch:

        def check_both(value):
            ctl("put", "w", value, f"--lease={lease}")
            assert watch.read_lines(3) == ["PUT", "w", value]

        def check_renewal():
            for line in keeper.read_lines(keeper.lines.qsize() + 1):
                assert f"keepalived with TTL({KEPT_TTL_S})" in line

        keeper.read_lines()
        check_both("first")
        leader = cluster.leader()
        leader.kill()
        cluster.leader()
        check_both("killed")
        check_renewal()
        leader.start()
        cluster.wait_ready()

        count = 0
        for node in cluster.nodes:
            count += restart_during_writes(cluster, node, ctl)
            check_both(node.address)
        check_renewal()
        assert ctl.json("get", "counted")["kvs"][0]["version"] == count

        wait_for(lambda: put_with_short_lease(ctl, "w", "last"), 30, "a put with a short lease")
        assert watch.read_lines(6) == ["PUT", "w", "last", "DELETE", "w", ""]


def test_waiters_outlast_the_history(new_cluster):
    """Checks that a waiting `etcdctl lock` and `etcdctl watch` keep working after every node has
    discarded the revisions at which they started. The watch resumes at the revision of its
    creation, which has put its key, and so receives that put as it does from etcd."""
    cluster = new_cluster(3, ["--history", "16MiB"])
    ctl = Etcdctl(cluster.nodes)
    with Grpc(cluster.nodes[0]) as client:
        lease = client.must("grant", TTL=1000)["ID"]
        revision = client.must("put", key=b"mutex/holder", lease=lease)["header"]["revision"]

    def wait_for_watches(count=2):
        wait_for(
            lambda: sum(node.metrics()["trilith_watches"] for node in cluster.nodes) == count,
            60,
            "the watches",
        )

    with contextlib.ExitStack() as stack:
        waiter = stack.enter_context(ctl.start("lock", "--ttl=1000", "mutex"))
        wait_for_watches(1)
        ctl("put", "rare", "0")
        watch = stack.enter_context(ctl.start("watch", "rare"))
        wait_for_watches()
        with Grpc(cluster.nodes[0]) as client:
            for _ in range(12):
                client.must("put", key=b"other", value=bytes(1 << 20))
        for node in cluster.nodes:
            stop(node)
            node.start()
            cluster.wait_ready()
            wait_for_watches()
        wait_for(
            lambda: sum(node.metrics()["trilith_watch_proofs_total"] for node in cluster.nodes)
            >= 2,
            60,
            "both proofs",
        )
        ctl("put", "rare", "1")
        ctl("del", "mutex/holder")
        assert watch.read_lines(6) == ["PUT", "rare", "0", "PUT", "rare", "1"]
        assert waiter.read_lines()[0].startswith("mutex/")
    ctl.fails("required revision has been compacted", "watch", "other", f"--rev={revision + 1}")
    ctl("compaction", str(ctl.revision()))
    ctl.fails("required revision has been compacted", "watch", "absent", f"--rev={revision + 1}")


# ---- tokens and certificates ----


def check_rights(shop, root):
    """Checks the etcd calls that are allowed and denied to a token that may write shop/ and read
    prices/."""
    own, price, other = {"key": b"shop/a"}, {"key": b"prices/a"}, {"key": b"secret"}
    foreign, lease = (client.must("grant", TTL=1000)["ID"] for client in (root, shop))
    allowed = [
        ("put", {**own, "lease": lease}),
        ("range", prefix(b"shop/")),
        ("range", prefix(b"prices/")),
        ("status", {}),
        (
            "txn",
            {
                "compare": [price],
                "success": [{"request_put": own}],
                "failure": [{"request_range": price}],
            },
        ),
        ("txn", {"compare": [prefix(b"prices/")]}),
        ("txn", {"compare": [prefix(b"prices/")], "success": [{"request_put": own}]}),
        ("delete", prefix(b"shop/")),
        ("keepalive", {"ID": lease}),
        ("timetolive", {"ID": lease, "keys": True}),
    ]
    for name, request in allowed:
        shop.must(name, **request)
    root.must("put", **own, lease=foreign)
    denied = [
        ("put", price),
        ("put", {**other, "ignore_value": True}),
        ("range", other),
        ("range", prefix(b"sho")),
        ("range", {**own, "range_end": b"\0"}),
        ("range", {**other, "count_only": True}),
        ("delete", price),
        ("delete", {**own, "range_end": b"t"}),
        ("compact", {"revision": 1}),
        ("txn", {"compare": [other]}),
        ("put", {**own, "lease": foreign}),
        ("txn", {"success": [{"request_put": {**own, "lease": foreign}}]}),
        *((name, {"ID": foreign}) for name in ("revoke", "keepalive")),
        ("timetolive", {"ID": foreign, "keys": True}),
    ]
    for op in (
        {"request_range": other},
        {"request_put": price},
        {"request_delete_range": prefix(b"prices/")},
        {"request_txn": {"compare": [{**own, "range_end": b"t"}]}},
    ):
        denied += [
            ("txn", {"success": [op]}),
            ("txn", {"failure": [op]}),
            ("txn", {"failure": [{"request_txn": {"failure": [op]}}]}),
        ]
    revision = root.must("range", **own)["header"]["revision"]
    for name, request in denied:
        response = shop.call(name, **request)
        assert response == {"code": DENIED, "error": "etcdserver: permission denied"}, request
    assert root.must("range", **own)["header"]["revision"] == revision
    for keys in (other, prefix(b"sho"), {}, {**own, "range_end": b"\0"}):
        response = shop.open("watch", {"create_request": keys}).read()
        assert response["canceled"] and "permission denied" in response["cancel_reason"], response
    own_list, whole_list = (
        {listed["ID"] for listed in client.must("leases")["leases"]} for client in (shop, root)
    )
    assert lease in own_list and whole_list == own_list | {foreign} and foreign not in own_list
    shop.must("revoke", ID=lease)
    root.must("revoke", ID=foreign)


@pytest.mark.needs("openssl")
class TestSecured:
    @pytest.fixture(scope="class")
    def secured(self):
        """A cluster that accepts the client certificates of its attribute `authority`."""
        with Cluster(3, secured=True, start=False) as cluster:
            cluster.authority = Certificate(cluster.dir, "authority")
            cluster.options += ["--tls-client-ca", cluster.authority.file]
            cluster.wait_ready([node.start() for node in cluster.nodes])
            yield cluster
            stop(*cluster.nodes)

    @pytest.fixture(scope="class")
    def node(self, secured):
        return secured.followers()[0]

    @pytest.fixture(scope="class")
    def token(self, node):
        return add_token(node, "shop", write=["shop/"], read=["prices/"])

    def test_etcdctl_logs_in_with_a_token(self, secured, token):
        root = Etcdctl(secured.nodes, f"--user=root:{secured.keys.root}")
        shop = Etcdctl(secured.nodes, f"--user=shop:{token}")
        assert root("put", "prices/a", "1") == ["OK"]
        assert shop("get", "prices/", "--prefix") == ["prices/a", "1"]
        assert shop("lock", "shop/lock", "echo", "locked") == ["locked"]
        assert [endpoint["health"] for endpoint in shop.json("endpoint", "health")] == [True] * 3
        assert all(
            member["clientURLs"][0].startswith("https://")
            for member in shop.json("member", "list")["members"]
        )
        shop.fails("permission denied", "put", "prices/a", "2")
        shop.fails("permission denied", "watch", "secret")
        Etcdctl(secured.nodes, f"--user=root:{token}").fails("authentication failed", "get", "a")
        Etcdctl(secured.nodes).fails("user name is empty", "get", "a")
        # Without --once, etcdctl reports every error of the stream as an expired lease.
        Etcdctl(secured.nodes).fails("user name is empty", "lease", "keep-alive", "--once", "1")

    @pytest.mark.usefixtures("token")
    def test_etcdctl_logs_in_with_a_certificate(self, secured, node):
        def etcdctl_of(name):
            certificate = Certificate(secured.dir, name, secured.authority)
            return Etcdctl(secured.nodes, "--cert", certificate.file, "--key", certificate.key_file)

        add_token(node, "holder", certificate=True, write=["held/"])
        holder = etcdctl_of("holder")
        assert holder("put", "held/a", "1") == ["OK"]
        holder.fails("permission denied", "get", "shop/a")
        etcdctl_of("shop").fails("permission denied", "get", "shop/a")

    def test_a_refused_call_names_its_replacement(self, secured, node):
        for ctl in (Etcdctl([node]), Etcdctl([node], f"--user=root:{secured.keys.root}")):
            ctl.fails("`trilith members`", "member", "remove", "1")

    def test_a_snapshot_needs_credentials(self, node, tmp_path):
        Etcdctl([node]).fails("user name is empty", "snapshot", "save", str(tmp_path / "snapshot"))

    def test_probes_need_no_token(self, node):
        for path in ("/version", "/health"):
            assert ask(node, {}, "GET", path).status == 200

    def test_a_token_is_refused_without_tls(self, node, token):
        body = {"key": "c2hvcC9h"}
        response = ask(node, {"Authorization": token}, "POST", "/v3/kv/range", body, tls=None)
        assert response.json()["code"] == DENIED

    @pytest.mark.parametrize("transport", [Grpc, Gateway])
    def test_calls_without_a_valid_token_are_refused(self, node, token, transport):
        with transport(node) as outsider, transport(node, token[:-4] + "0000") as guesser:
            for name in set(CALLS) - {"members", "authenticate"}:
                expect_error(outsider.call(name), INVALID, "etcdserver: user name is empty")
                expect_error(guesser.call(name), UNAUTHENTICATED, "etcdserver: invalid auth token")
            assert len(outsider.must("members")["members"]) == 3
            assert outsider.must("authenticate", name="shop", password=token)["token"] == token
            for name, password in (("root", token), ("shop", token[:-1]), ("shop", ""), ("", "")):
                expect_error(
                    outsider.call("authenticate", name=name, password=password),
                    INVALID,
                    "authentication failed",
                )

    @pytest.mark.parametrize("transport", [Grpc, Gateway])
    def test_a_token_has_only_its_rights(self, secured, node, token, transport):
        with transport(node, token) as client, transport(node, secured.keys.root) as admin:
            check_rights(client, admin)
            ended = admin.must("grant", TTL=100)["ID"]
            admin.must("revoke", ID=ended)
            assert "lease already exists" in str(client.call("grant", TTL=100, ID=ended))

    def test_a_call_may_repeat_its_token(self, secured, node, token):
        with Grpc(node, token) as client:
            client.metadata *= 2
            client.must("range", key=b"shop/a")
            client.metadata.insert(1, ("token", secured.keys.root))
            expect_error(client.call("range", key=b"shop/a"), UNAUTHENTICATED)

    def test_other_origins_are_refused(self, node):
        headers = {"Origin": "https://evil.example"}
        assert ask(node, headers, "POST", "/v3/cluster/member/list", {}).status == 403

    def test_the_streams_of_a_removed_token_end_before_any_later_change(self, secured):
        node = secured.nodes[1]
        token = add_token(node, "removed", write=["shop/"])
        with Grpc(node, token) as grpc, Gateway(node, token) as gateway:
            watches = [client.watch(**prefix(b"shop/")) for client in (grpc, gateway)]
            empty = grpc.open("watch")
            renewal = {"ID": grpc.must("grant", TTL=1000)["ID"]}
            keeper = grpc.open("keepalive", renewal)
            assert keeper.read()["TTL"] == 1000

            assert node.request("DELETE", "/v1/tokens/removed").status == 200
            node.put("shop/new", b"1")
            keeper.send(renewal)
            empty.send({"progress_request": {}})
            for response in (
                *(stream.read() for stream in (*watches, empty, keeper)),
                grpc.call("range", key=b"shop/new"),
            ):
                expect_error(response, UNAUTHENTICATED, "invalid auth token")
        ctl = Etcdctl(secured.nodes, f"--user=removed:{token}")
        ctl.fails("authentication failed", "get", "shop/a")


def test_a_sharded_cluster_refuses_all_calls_but_those_of_auth(new_cluster):
    cluster = new_cluster(2, ["--shards", "1"])
    for transport in (Grpc, Gateway):
        with transport(cluster.nodes[0]) as client:
            for name in set(CALLS) - {"authenticate", *AUTH_CALLS}:
                expect_error(client.call(name), UNIMPLEMENTED, "shards")
    with Grpc(cluster.nodes[0]) as client:
        expect_error(client.call("range_stream"), UNIMPLEMENTED, "shards")
    Etcdctl(cluster.nodes).fails("a cluster with shards", "put", "a", "1")
    health = cluster.nodes[0].request("GET", "/health")
    assert health.status == 503 and "/readyz" in health.json()["reason"]
