"""Saves clusters with `etcdctl snapshot save`, and restores the files into Trilith and etcd."""

import base64
import gzip
import hashlib
import json
import random
import struct
import subprocess
import time
from pathlib import Path

import pytest

from lib.backups import expect, filled_cluster, flip, restore_target, rows_of_node, verify
from lib.cluster import Cluster, program
from lib.etcd_api import (
    DENIED,
    OUT_OF_RANGE,
    PRECONDITION,
    EtcdGateway,
    Grpc,
    expect_error,
    message_of,
    prefix,
    put_all,
)
from lib.etcd_server import SNAPSHOT_TOOL, restore_snapshot, running_etcd
from lib.etcdctl import Etcdctl, client_environment
from lib.http2 import WINDOW_UPDATE, frame, u32
from lib.load import Load
from lib.secured import MIB, TIMEOUT, Certificate, add_token, status_with, stop, wait_logged
from lib.version_rules import keep_versions

pytestmark = pytest.mark.needs("etcd", "etcdctl", "openssl", "py:hpack")

ALL = {"key": b"\0", "range_end": b"\0"}
PAGE = 4096

# The job of a cluster that kubeadm has set up, in which only the variables depend on the site.
KUBEADM_JOB = """
export ETCDCTL_API=3
etcdctl --endpoints="https://$ADDRESS" --cacert="$PKI/ca.crt" \\
    --cert="$PKI/healthcheck-client.pem" --key="$PKI/healthcheck-client.key" snapshot save "$FILE"
"$TOOL" --write-out=json snapshot status "$FILE"
"""


def path_in(cluster):
    """Returns the file that running_etcd() restores."""
    return Path(cluster.dir, "etcd.snapshot")


def save(node, *options):
    Etcdctl([node], *options)("snapshot", "save", str(path_in(node.cluster)))
    return path_in(node.cluster)


def status_of(path):
    command = [SNAPSHOT_TOOL, "-w", "json", "snapshot", "status", path]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)


def parts_of(data):
    """Returns the database and the backup of a file. It follows src/backup/FORMAT.md."""
    end = struct.unpack_from("<Q", data, 56)[0] * PAGE
    backup = data[end + 8 :][: struct.unpack_from("<Q", data, end)[0]]
    zeros = data[end + 8 + len(backup) : -32]
    assert len(data) % PAGE == 32 and len(zeros) < PAGE and not any(zeros)
    assert data[-32:] == hashlib.sha256(data[:-32]).digest()
    return data[:end], backup


def begin_stalled(node):
    """Returns a client that has got the first bytes of a snapshot, and grants no further window."""
    client = Grpc(node, window=1000)
    stream = client.start("snapshot", message_of("snapshot", {}))
    client.read_until(lambda: stream.response.body)
    return client


def read_file(stream):
    """Returns the bytes of a stream, after checking its counts of remaining bytes."""
    messages = []
    while "code" not in (message := stream.read()):
        messages.append(message)
    assert message["code"] == 0, message
    data = b"".join(message["blob"] for message in messages)
    remaining = len(data) - 32
    for message in messages[:-1]:
        remaining -= len(message["blob"])
        assert message.get("remaining_bytes", 0) == remaining
    assert remaining == 0 and len(messages[-1]["blob"]) == 32
    return data


@pytest.fixture(scope="module")
def filled():
    """A node whose snapshot has several chunks, with small keys and with the largest ones."""
    generator = random.Random(1)
    with Cluster(1, ["--max-value-size", "2MiB"]) as cluster, Grpc(cluster.nodes[0]) as client:
        put_all(client, [b"\0", b"\xff", b"k" * 4096, *(b"%d" % i for i in range(3000))])
        for number, size in enumerate((2 * MIB, MIB, 40_000, 4000, MIB)):
            assert cluster.nodes[0].put(f"large/{number}", generator.randbytes(size)).status == 201
        yield cluster


def test_the_job_of_kubeadm_runs_under_writes(new_cluster, tmp_path):
    cluster = new_cluster(3, secured=True, start=False)
    ca = Certificate(tmp_path, "etcd-ca")
    Certificate(tmp_path, "healthcheck-client", ca, "/CN=kube-etcd-healthcheck-client")
    (tmp_path / "ca.crt").symlink_to(cluster.keys.ca_file)
    cluster.wait_ready([node.start(["--tls-client-ca", ca.file]) for node in cluster.nodes])
    leader, node, path = cluster.leader(), cluster.followers()[0], path_in(cluster)

    def run_job():
        site = {"ADDRESS": node.address, "PKI": tmp_path, "FILE": path, "TOOL": SNAPSHOT_TOOL}
        environment = {**client_environment(), **site}
        return subprocess.run(
            ["bash", "-ec", KUBEADM_JOB], env=environment, capture_output=True, timeout=TIMEOUT
        )

    token = "--secret-file", cluster.keys.secret_file, "token"
    expect(0, "", [leader], *token, "add", "clients", "--any-certificate", "--write-all")
    done = run_job()
    assert done.returncode != 0 and b"needs the right backup" in done.stderr and not path.exists()
    wait_logged(node, r"event=audit .*name=clients .*Maintenance/Snapshot status=403")
    expect(0, "", [leader], *token, "set", "clients", "--backup")

    reader = add_token(leader, "reader", read=["app/"])
    keep_versions(leader, "app/", 5)
    for value in ("first secret", "second secret"):
        leader.put("app/setting", value, {"Content-Type": "text/x-setting"})
    with Grpc(leader, cluster.keys.root) as client:
        lease = client.must("grant", TTL=900)["ID"]
        client.must("put", key=b"app/leased", lease=lease)
        wanted = client.must("range", **prefix(b"app/"))["kvs"]
    versions = leader.request("GET", "/v1/versions/app/setting").json()["versions"]
    with Load(cluster) as load:
        load.wait_progress()
        last = leader.put("last", "").revision
        done = run_job()
        load.wait_progress()
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout.splitlines()[-1])["revision"] >= last
    wait_logged(node, r"Maintenance/Snapshot status=200 certificate=kube-etcd-healthcheck-client")
    assert b"secret" not in parts_of(path.read_bytes())[0]

    target = new_cluster(1, ["--await-restore"], secured=True, start=False)
    new = target.nodes[0].start()
    expect(0, "Restored", [new], "--secret-file", target.keys.secret_file, "restore", path)
    with Grpc(new, reader) as client:
        assert client.must("range", **prefix(b"app/"))["kvs"] == wanted
    with Grpc(new, target.keys.root) as client:
        assert client.must("timetolive", ID=lease, keys=True)["keys"] == [b"app/leased"]
    assert status_with(new, reader) == 200 and new.get("last").revision == last
    assert new.get("app/setting").headers["Content-Type"] == "text/x-setting"
    assert new.request("GET", "/v1/versions/app/setting").json()["versions"] == versions

    site = new_cluster(1, start=False)
    expect(0, "Exported", [], "export", "--format", "etcd", "--open", path, path_in(site))
    with running_etcd(site, is_restored=True) as etcd, EtcdGateway(etcd) as client:
        assert client.must("range", **prefix(b"app/"))["kvs"] == wanted


def test_secured_data_does_not_become_open(new_cluster, tmp_path):
    """The cluster has no token but root, so only the label shows that it was secured."""
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    node.put("password", "granite")
    path = save(node, "--user", f"root:{cluster.keys.root}")
    assert status_of(path)["totalKey"] >= 1

    expect(1, "add --open", [], "export", "--format", "etcd", path, tmp_path / "exported")
    with restore_target(1) as target:
        expect(1, "--open", target.nodes, "restore", path)

    site = new_cluster(1, start=False)
    path.rename(path_in(site))
    done = restore_snapshot(site.dir, str(tmp_path / "data"))
    if done.returncode != 0:
        assert b"trilith export --format etcd --open" in done.stderr
        return
    # etcd 3.4 does not read the ids of the members that it deletes.
    with running_etcd(site, is_restored=True) as etcd, EtcdGateway(etcd) as client:
        assert "user name is empty" in client.call("range", **ALL)["error"]
        assert "user name is empty" in client.call("disable")["error"]
        assert "error" in client.call("authenticate", name="root", password="")


def test_etcd_restores_the_file_of_an_open_cluster(new_cluster):
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    with Grpc(node) as old:
        keys = [b"key/%04d" % number for number in range(1000)]
        put_all(old, keys[::-1], b"first")
        put_all(old, keys[::7], b"second")
        # The third id is that which the key with a TTL of 256,000 s gets.
        leases = {7: 800, 2**62: 900, 3 * 2**52 + 256_000: 256_000}
        for key, (number, ttl) in zip(keys, leases.items(), strict=False):
            old.must("put", key=key, lease=old.must("grant", ID=number, TTL=ttl)["ID"])
        own_ttls = {b"ttl/a": 100, b"ttl/b": 100_001, b"ttl/c": 256_000}
        for key, ttl in own_ttls.items():
            assert node.put(f"{key.decode()}?ttl={ttl}", "value").status == 201
        last = old.must("delete", key=keys[500])["header"]["revision"]
        wanted = old.must("range", **prefix(b"key/"))["kvs"]

    assert status_of(save(node))["revision"] == last
    with running_etcd(cluster, is_restored=True) as etcd, EtcdGateway(etcd) as client:
        rows = client.must("range", **prefix(b"key/"))["kvs"]
        assert rows == [{**row, "mod_revision": last} for row in wanted]
        for number, ttl in leases.items():
            assert client.must("keepalive", ID=number)["TTL"] == ttl
        for key, ttl in own_ttls.items():
            number = client.must("range", key=key)["kvs"][0]["lease"]
            lease = client.must("timetolive", ID=number, keys=True)
            assert ttl - TIMEOUT <= lease["grantedTTL"] <= ttl * 1.01 and key in lease["keys"]

        # A watch from the last revision would miss its deletion, and see every key as new.
        assert client.watch(**ALL, start_revision=last).read()["compact_revision"] > last
        expect_error(client.call("range", **ALL, revision=last), OUT_OF_RANGE, "compacted")
        client.must("delete", **prefix(b"key/00"))
        client.must("compact", revision=client.must("put", key=keys[600])["header"]["revision"])
        assert client.must("range", **prefix(b"key/"), count_only=True)["count"] == 899


def test_every_transport_sends_a_whole_file(filled, tmp_path):
    node = filled.nodes[0]
    with Grpc(node) as client:
        files = [read_file(client.start("snapshot", message_of("snapshot", {})))]
    lines = node.request("POST", "/v3/maintenance/snapshot", "{}").body.splitlines()
    files.append(b"".join(base64.b64decode(json.loads(line)["result"]["blob"]) for line in lines))
    files.append(save(node).read_bytes())

    assert len({parts_of(data)[0] for data in files}) == 1
    for data in files:
        (tmp_path / "part").write_bytes(parts_of(data)[1])
        assert verify(tmp_path / "part")["keys"] == 3008
    assert verify(path_in(filled)).items() >= {"keys": 3008, "bytes": len(files[-1])}.items()
    with running_etcd(filled, is_restored=True) as etcd, EtcdGateway(etcd) as client:
        rows = client.must("range", **ALL)["kvs"]
    assert [(row["key"], row.get("value", b"")) for row in rows] == [
        row[:2] for row in rows_of_node(node)
    ]


def test_an_empty_cluster_has_a_snapshot(new_cluster):
    cluster = new_cluster(1)
    assert verify(save(cluster.nodes[0]))["keys"] == 0
    with running_etcd(cluster, is_restored=True) as etcd, EtcdGateway(etcd) as client:
        assert "kvs" not in client.must("range", **ALL)


def test_restore_and_recover_need_only_the_backup(new_cluster, tmp_path):
    path = tmp_path / "damaged.db"
    with filled_cluster(1, 5000) as lost:
        path.write_bytes(flip(save(lost.nodes[0]).read_bytes(), 10 * PAGE))
        wanted = list(rows_of_node(lost.nodes[0]))
    expect(1, "etcd's part of the file is damaged", [], "verify", path)
    with restore_target(1) as target:
        expect(0, "Restored", target.nodes, "restore", "-", input=path.read_bytes())
        assert list(rows_of_node(target.nodes[0])) == wanted

    cluster = new_cluster(1, start=False)
    node, config = cluster.nodes[0], tmp_path / "trilith.conf"
    config.write_text(f"address = {node.address}\nview = {cluster.view}\ndata-dir = {node.dir}\n")
    words = "recover", "--without-data", "--no-archive", "--yes", "--config", config, path
    subprocess.run([program("trilith"), *words], check=True, timeout=TIMEOUT)
    cluster.wait_ready([node.start()])
    assert list(rows_of_node(node)) == wanted


def test_damaged_files_are_refused(filled, tmp_path):
    data, path = save(filled.nodes[0]).read_bytes(), tmp_path / "damaged.db"
    end = len(parts_of(data)[0])
    cuts = [data[:size] for size in (100, PAGE, end, end + 8, end + 100, -PAGE, -32, -1)]
    flips = [flip(data, at) for at in (57, 63, 536, end, end + 9, end + 5000, len(data) - 1)]
    for damaged in (*cuts, *flips, data + b"\0"):
        path.write_bytes(damaged)
        done = expect(1, "", [], "verify", path)
        assert b"damaged" in done.stderr or b"more data follows" in done.stderr, done.stderr

    path.write_bytes(gzip.compress(data[:PAGE]))
    expect(1, "compressed with gzip", [], "verify", path)

    path.write_bytes(data)
    expect(2, "is a backup that etcdctl has saved", filled.nodes, "export", "--format=etcd", path)
    assert path.read_bytes() == data


def test_a_snapshot_of_etcd_is_refused_by_name(new_cluster):
    cluster = new_cluster(1, start=False)
    with running_etcd(cluster) as etcd:
        path = save(etcd)
    with restore_target(1) as target:
        for words in ("verify", path), ("restore", path), ("export", path, "-"):
            done = expect(1, "this is a snapshot of etcd", target.nodes, *words)
            assert b"trilith backup --etcd" in done.stderr


def test_a_client_that_disconnects_frees_its_place(filled):
    node = filled.nodes[0]
    with begin_stalled(node) as first, begin_stalled(node), Grpc(node) as third:
        stream = third.start("snapshot", message_of("snapshot", {}))
        third.sync()
        assert node.request("POST", "/v1/snapshots", '{"group":1}', repeats=False).status == 429
        assert not stream.response.body
        first.close()
        parts_of(read_file(stream))

    # These clients leave at any step, also while a chunk is being encoded.
    generator = random.Random(2)
    for _ in range(30):
        with Grpc(node) as client:
            client.start("snapshot", message_of("snapshot", {}))
            time.sleep(generator.random() / 30)
    assert verify(save(node))["keys"] == 3008


@pytest.mark.tier(3)
def test_a_client_that_stalls_frees_its_place(filled):
    node = filled.nodes[0]
    with begin_stalled(node), begin_stalled(node):
        command = [*Etcdctl([node]).command[:3], "snapshot", "save", path_in(filled)]
        subprocess.run(command, env=client_environment(), check=True, timeout=3 * TIMEOUT)
    wait_logged(node, "backup_end .*the client has sent no request")


def test_a_stopping_node_and_a_removed_token_end_the_stream(new_cluster):
    cluster = new_cluster(1, secured=True)
    node = cluster.nodes[0]
    for number in range(4):
        node.put(f"large/{number}", b"x" * MIB)
    with Grpc(node, add_token(node, "job", backup=True), window=1000) as client:
        stream = client.start("snapshot", message_of("snapshot", {}))
        client.read_until(lambda: stream.response.body)
        assert node.request("DELETE", "/v1/tokens/job").status == 200
        client.send(frame(WINDOW_UPDATE, stream=stream.number, payload=u32(2**30)))
        size = 0
        while "code" not in (message := stream.read()):
            size += len(message["blob"])
        expect_error(message, DENIED)
        assert size < 2 * MIB

    with Grpc(node, cluster.keys.root) as client:
        client.start("snapshot", message_of("snapshot", {}))
        client.sync()
        stop(node)


def test_a_job_fails_without_a_quorum(new_cluster):
    """A Go client would repeat the call for ever after the code Unavailable."""
    cluster = new_cluster(3)
    survivor, other = cluster.followers()
    cluster.leader().kill()
    assert verify(save(survivor))["keys"] == 0

    other.kill()
    with Grpc(survivor) as client:
        stream = client.start("snapshot", message_of("snapshot", {}))
        expect_error(stream.read(), PRECONDITION, "needs a quorum")


@pytest.mark.tier(3)
def test_a_job_fails_at_a_node_that_keeps_refusing(new_cluster):
    unformed, waiting = new_cluster(3, start=False), new_cluster(
        1, ["--await-restore"], start=False
    )
    deaf = new_cluster(1, ["--audit-reads", "secret"], start=False)
    deaf.nodes[0].wrapper = ["sh", "-c", 'exec "$@" 2>/dev/full', "sh"]
    reasons = {unformed: "needs a quorum", waiting: "restore", deaf: "cannot write its log"}
    for cluster in reasons:
        cluster.nodes[0].start()
    for cluster, reason in reasons.items():
        command = [*Etcdctl(cluster.nodes[:1]).command[:3], "snapshot", "save", path_in(cluster)]
        done = subprocess.run(
            command, env=client_environment(), capture_output=True, text=True, timeout=TIMEOUT
        )
        assert done.returncode != 0 and reason in done.stderr.splitlines()[-1], done.stderr[-500:]
