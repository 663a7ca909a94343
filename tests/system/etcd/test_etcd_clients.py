"""Runs etcdctl and the tests of etcd3gw against three nodes, also with failures, tokens and certificates.

etcd_clients.py [CASE...]
"""
# This script runs with Debian's python3, for which scripts/install-packages installs the required modules.

import base64
import re
import signal
import subprocess
import sys

from lib.cluster import Cluster, wait_for
from lib.etcd_api import (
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
from lib.etcdctl import ENVIRONMENT, Etcdctl
from lib.http2 import DATA, END_STREAM, frame
from lib.secured import TIMEOUT, Certificate, add_token, ask, run, stop


# ---- the commands of etcdctl ----


def check_keys(ctl):
    for key, value in (("k/1", "c"), ("k/2", "b"), ("k/3", "a")):
        assert ctl("put", key, value) == ["OK"]
    revision = ctl.revision()
    assert ctl("put", "k/1", "d", "--prev-kv") == ["OK", "k/1", "c"]
    assert ctl("get", "k/1") == ["k/1", "d"] and ctl("get", "k/1", f"--rev={revision}") == [
        "k/1",
        "c",
    ]
    assert ctl(
        "get", "k/", "--prefix", "--sort-by=VALUE", "--order=ASCEND", "--limit=2", "--keys-only"
    ) == ["k/3", "k/2"]
    txn = 'value("k/1") = "d"\nversion("k/2") > "0"\n\nput k/1 e\nget k/1\n\nget k/2\n\n'
    assert ctl("txn", text=txn) == ["SUCCESS", "OK", "k/1", "e"]
    assert ctl("txn", text=txn) == ["FAILURE", "k/2", "b"]
    assert ctl("del", "k/2", "k/4", "--prev-kv") == ["2", "k/2", "b", "k/3", "a"]
    with ctl.start("watch", "k/", "--prefix", "--prev-kv", f"--rev={revision + 2}") as watch:
        assert watch.take(15) == [
            "PUT",
            "k/1",
            "d",
            "k/1",
            "e",
            "DELETE",
            "k/2",
            "b",
            "k/2",
            "",
            "DELETE",
            "k/3",
            "a",
            "k/3",
            "",
        ]
        ctl("put", "k/4", "f")
        assert watch.take(3) == ["PUT", "k/4", "f"]
    assert ctl("compaction", str(revision + 1)) == ["compacted", "revision", str(revision + 1)]
    assert ctl("get", "k/1", f"--rev={revision + 1}") == ["k/1", "d"]
    ctl.fails("required revision has been compacted", "get", "k/1", f"--rev={revision}")
    ctl.fails("required revision has been compacted", "watch", "k/1", f"--rev={revision}")
    ctl.fails("required revision is a future revision", "compaction", str(revision + 1000))


def check_leases(ctl):
    lease = ctl("lease", "grant", "1000")[1]
    ctl("put", "leased", "1", f"--lease={lease}")
    assert ctl("lease", "timetolive", lease, "--keys")[-1] == "keys([leased])"
    assert ctl("lease", "list") == ["found", "1", "leases", lease]
    assert ctl("lease", "keep-alive", "--once", lease)[-1] == "TTL(1000)"
    assert ctl("lease", "revoke", lease)[-1] == "revoked" and ctl("get", "leased") == []
    assert ctl("lease", "timetolive", lease)[-1] == "expired"
    ctl.fails("requested lease not found", "put", "leased", "1", f"--lease={lease}")


def check_turns(ctl, client, *words):
    """Checks that a second contender for a lock or an election waits until the first releases it."""
    keys = prefix(words[1].encode() + b"/")
    with ctl.start(*words) as first:
        assert first.take()[0].startswith(words[1] + "/")
        with ctl.start(*words) as second:
            wait_for(
                lambda: client.must("range", **keys)["count"] == 2, 20, "the second holder to wait"
            )
            rows = client.must("range", **keys, sort_target="CREATE")["kvs"]
            if words[0] == "elect":
                with ctl.start("elect", "--listen", words[1]) as observer:
                    assert observer.take(2) == [rows[0]["key"].decode(), words[2]]
            assert second.lines.empty()
            first.process.send_signal(signal.SIGINT)
            assert second.take() == [rows[1]["key"].decode()] and first.process.wait(TIMEOUT) == 0


def check_members(ctl, cluster):
    members = ctl.json("member", "list")["members"]
    assert sorted(member["clientURLs"] for member in members) == sorted(
        [f"http://{node.address}"] for node in cluster.nodes
    )
    names = {member["ID"]: member["name"] for member in members}
    statuses = ctl.json("endpoint", "status", "--cluster")
    assert (
        len(statuses) == 3
        and len({status["Status"]["header"]["cluster_id"] for status in statuses}) == 1
    )
    for status in statuses:
        assert (
            status["Endpoint"] == "http://" + names[status["Status"]["header"]["member_id"]]
        ), status
        assert (
            status["Status"]["leader"] in names and status["Status"]["version"] == "3.5.25"
        ), status
    assert [endpoint["health"] for endpoint in ctl.json("endpoint", "health")] == [True] * 3
    assert ctl("alarm", "list") == []
    ctl.fails("Unimplemented", "user", "list")
    assert cluster.nodes[0].request("GET", "/health").json() == {"health": "true"}
    assert cluster.nodes[0].request("GET", "/version").json() == {
        "etcdserver": "3.5.25",
        "etcdcluster": "3.5.0",
    }


def check_mirror(ctl):
    with Cluster(1) as other:
        target = other.nodes[0]
        with ctl.start("make-mirror", "--prefix=k/", "--dest-prefix=copy/", target.address):
            wait_for(lambda: target.get("copy/4").body == b"f", 20, "the copy of an old key")
            ctl("put", "k/5", "g")
            ctl("del", "k/1")
            wait_for(
                lambda: [row["key"] for row in target.rows("copy/")] == ["copy/4", "copy/5"],
                20,
                "the copy of the changes",
            )


def check_shared_keys(ctl, node):
    with ctl.start("watch", "shared", f"--rev={ctl.revision() + 1}") as watch:
        revision = node.put("shared", b"1").revision
        assert watch.take(3) == ["PUT", "shared", "1"]
    (row,) = ctl.json("get", "shared")["kvs"]
    assert (base64.b64decode(row["value"]), row["mod_revision"], row["version"]) == (
        b"1",
        revision,
        1,
    ), row
    lease = ctl("lease", "grant", "1000")[1]
    revision = ctl.json("put", "shared", "2", f"--lease={lease}")["header"]["revision"]
    assert (node.get("shared").body, node.get("shared").revision) == (b"2", revision)
    ctl("lease", "revoke", lease)
    assert node.get("shared").status == 404


def commands():
    with Cluster(3) as cluster, Grpc(cluster.nodes[1]) as client:
        ctl = Etcdctl(cluster.nodes)
        check_keys(ctl)
        check_leases(ctl)
        assert ctl("lock", "free", "echo", "locked") == ["locked"]
        check_turns(ctl, client, "lock", "mutex")
        check_turns(ctl, client, "elect", "election", "proposal")
        check_members(ctl, cluster)
        check_mirror(ctl)
        check_shared_keys(ctl, cluster.nodes[2])
        expect_error(
            client.call("authenticate", name="a", password="b"),
            PRECONDITION,
            "authentication is not enabled",
        )
        assert Etcdctl(cluster.nodes, "--user=a:b")("get", "k/5") == ["k/5", "g"]
        client.close()
        stop(*cluster.nodes)


# ---- the test suite of the Python client etcd3gw ----

# The tests of etcd3gw always use the port 2379, so this program replaces that port when they connect.
ETCD3GW = """
import socket, sys, unittest
resolve = socket.getaddrinfo
socket.getaddrinfo = lambda host, port, *more, **named: resolve("127.0.0.1", int(sys.argv[1]), *more, **named)
tests = unittest.defaultTestLoader.loadTestsFromNames(["etcd3gw.tests.test_client", "etcd3gw.tests.test_etcd3gw"])
result = unittest.TextTestRunner().run(tests)
print(result.testsRun, len(result.skipped), result.wasSuccessful())
"""


def etcd3gw():
    with Cluster(3) as cluster:
        done = subprocess.run(
            [sys.executable, "-c", ETCD3GW, str(cluster.followers()[0].port)],
            capture_output=True,
            text=True,
            env=ENVIRONMENT,
            timeout=10 * TIMEOUT,
        )
        # etcd3gw has 27 tests in Debian 12, and 38 in Debian 13.
        summary = re.search(r"\b(\d+) 0 True\n\Z", done.stdout)
        assert summary and int(summary[1]) >= 27, done.stdout[-500:] + done.stderr[-5000:]
        stop(*cluster.nodes)


# ---- etcd clients during node failures ----


def restart_during_writes(cluster, node, ctl):
    """Restarts a node while etcdctl writes, and returns the number of puts. All must succeed, because etcdctl retries a
    put that was not executed."""
    node.process.send_signal(signal.SIGTERM)
    count = 0
    while node.running or count == 0:
        ctl("put", "counted", "")
        count += 1
    assert node.wait() == 0
    node.start()
    cluster.wait_ready()
    return count


def check_stopping_node(cluster):
    """Finishes sending puts to a node that is shutting down, and checks that each response states correctly whether the
    put was executed."""
    node = cluster.leader()
    with Grpc(node) as client:
        # With `hasleader`, etcd's clients do not retry after a `no leader` error, so the stopping node must report a
        # different error.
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
            assert ("kvs" in client.must("range", key=b"stopping/%d" % i)) == (
                "header" in response
            ), (i, response)


def failures():
    with Cluster(3) as cluster:
        ctl = Etcdctl(cluster.nodes)
        lease = ctl("lease", "grant", "12")[1]
        with ctl.start("lease", "keep-alive", lease) as keeper, ctl.start(
            "watch", "w", f"--rev={ctl.revision() + 1}"
        ) as watch:

            def check_both(value):
                ctl("put", "w", value, f"--lease={lease}")
                assert watch.take(3) == ["PUT", "w", value]

            def check_renewal():
                assert all(
                    "keepalived with TTL(12)" in line
                    for line in keeper.take(keeper.lines.qsize() + 1)
                )

            keeper.take()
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
            ctl("put", "w", "last", "--lease=" + ctl("lease", "grant", "2")[1])
            assert watch.take(6) == ["PUT", "w", "last", "DELETE", "w", ""]
        check_stopping_node(cluster)


def long_waits():
    """Checks that a waiting `etcdctl lock` and `etcdctl watch` keep working after every node has discarded the
    revisions at which they started."""
    with Cluster(3, ["--history", "16MiB"]) as cluster:
        ctl = Etcdctl(cluster.nodes)
        with Grpc(cluster.nodes[0]) as client:
            lease = client.must("grant", TTL=1000)["ID"]
            revision = client.must("put", key=b"mutex/holder", lease=lease)["header"]["revision"]
        with ctl.start("lock", "--ttl=1000", "mutex") as waiter, ctl.start(
            "watch", "rare", f"--rev={revision + 1}"
        ) as watch:

            def wait_for_watches():
                wait_for(
                    lambda: sum(node.metrics()["trilith_watches"] for node in cluster.nodes) == 2,
                    60,
                    "both watches",
                )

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
            assert watch.take(3) == ["PUT", "rare", "1"] and waiter.take()[0].startswith("mutex/")
        ctl.fails("required revision has been compacted", "watch", "other", f"--rev={revision + 1}")
        ctl("compaction", str(ctl.revision()))
        ctl.fails(
            "required revision has been compacted", "watch", "absent", f"--rev={revision + 1}"
        )


# ---- tokens and certificates ----


def check_strangers(node, transport, token):
    with transport(node) as stranger, transport(node, token[:-4] + "0000") as guesser:
        for name in set(CALLS) - {"members", "authenticate"}:
            for client in (stranger, guesser):
                expect_error(client.call(name), UNAUTHENTICATED, "etcdserver: invalid auth token")
        assert len(stranger.must("members")["members"]) == 3
        assert stranger.must("authenticate", name="shop", password=token)["token"] == token
        for name, password in (("root", token), ("shop", token[:-1]), ("shop", ""), ("", "")):
            expect_error(
                stranger.call("authenticate", name=name, password=password),
                INVALID,
                "authentication failed",
            )


def check_rights(shop, root):
    """Checks the etcd calls that are allowed and denied to a token that may write shop/ and read prices/."""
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
        *((name, {"ID": foreign}) for name in ("revoke", "keepalive", "timetolive")),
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
        assert response == {"code": DENIED, "error": "etcdserver: permission denied"}, (
            name,
            request,
            response,
        )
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


def check_removal(cluster, token):
    """Checks that removing a token ends its open streams before they deliver any later change."""
    node = cluster.nodes[1]
    with Grpc(node, token) as grpc, Gateway(node, token) as gateway:
        watches = [client.watch(**prefix(b"shop/")) for client in (grpc, gateway)]
        empty = grpc.open("watch")
        renewal = {"ID": grpc.must("grant", TTL=1000)["ID"]}
        keeper = grpc.open("keepalive", renewal)
        assert keeper.read()["TTL"] == 1000
        assert node.request("DELETE", "/v1/tokens/shop").status == 200
        node.put("shop/new", b"1")
        keeper.send(renewal)
        empty.send({"progress_request": {}})
        for response in (
            *(stream.read() for stream in (*watches, empty, keeper)),
            grpc.call("range", key=b"shop/new"),
        ):
            expect_error(response, UNAUTHENTICATED, "invalid auth token")


def secured():
    with Cluster(3, secured=True, start=False) as cluster:
        authority = Certificate(cluster.dir, "authority")
        for node in cluster.nodes:
            node.start(["--tls-client-ca", authority.file])
        cluster.wait_ready()
        node = cluster.followers()[0]
        token = add_token(node, "shop", write=["shop/"], read=["prices/"])
        add_token(node, "holder", certificate=True, write=["held/"])
        root, shop = (
            Etcdctl(cluster.nodes, f"--user={user}")
            for user in (f"root:{cluster.keys.root}", f"shop:{token}")
        )
        assert root("put", "prices/a", "1") == ["OK"] and shop("get", "prices/", "--prefix") == [
            "prices/a",
            "1",
        ]
        assert shop("lock", "shop/lock", "echo", "locked") == ["locked"]
        assert [endpoint["health"] for endpoint in shop.json("endpoint", "health")] == [True] * 3
        assert all(
            member["clientURLs"][0].startswith("https://")
            for member in shop.json("member", "list")["members"]
        )
        shop.fails("permission denied", "put", "prices/a", "2")
        shop.fails("permission denied", "watch", "secret")
        Etcdctl(cluster.nodes, f"--user=root:{token}").fails("authentication failed", "get", "a")
        Etcdctl(cluster.nodes).fails("invalid auth token", "get", "a")
        holder, unknown = (
            Etcdctl(cluster.nodes, "--cert", certificate.file, "--key", certificate.key_file)
            for certificate in (
                Certificate(cluster.dir, name, authority) for name in ("holder", "shop")
            )
        )
        assert holder("put", "held/a", "1") == ["OK"]
        holder.fails("permission denied", "get", "shop/a")
        unknown.fails("invalid auth token", "get", "shop/a")
        for path in ("/version", "/health"):
            assert ask(node, {}, "GET", path).status == 200
        assert (
            ask(
                node,
                {"Authorization": token},
                "POST",
                "/v3/kv/range",
                {"key": "c2hvcC9h"},
                tls=None,
            ).json()["code"]
            == DENIED
        )
        for transport in (Grpc, Gateway):
            check_strangers(node, transport, token)
            with transport(node, token) as client, transport(node, cluster.keys.root) as admin:
                check_rights(client, admin)
                ended = admin.must("grant", TTL=100)["ID"]
                admin.must("revoke", ID=ended)
                assert "lease already exists" in str(client.call("grant", TTL=100, ID=ended))
        assert (
            ask(
                node, {"Origin": "https://evil.example"}, "POST", "/v3/cluster/member/list", {}
            ).status
            == 403
        )
        check_removal(cluster, token)
        shop.fails("authentication failed", "get", "shop/a")
        stop(*cluster.nodes)


def sharded():
    with Cluster(2, ["--shards", "1"]) as cluster:
        for transport in (Grpc, Gateway):
            with transport(cluster.nodes[0]) as client:
                for name in CALLS:
                    expect_error(client.call(name), UNIMPLEMENTED, "shards")
        Etcdctl(cluster.nodes).fails("a cluster with shards", "put", "a", "1")
        health = cluster.nodes[0].request("GET", "/health")
        assert health.status == 503 and "/readyz" in health.json()["reason"]


def main():
    run("etcd_clients", __doc__, (failures, long_waits, etcd3gw, commands, secured, sharded))


if __name__ == "__main__":
    main()
