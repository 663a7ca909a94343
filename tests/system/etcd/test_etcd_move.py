"""Moves data from a real etcd with `trilith backup --etcd`."""

import base64
import contextlib
import glob
import json
import os
import re
import select
import shlex
import socket
import socketserver
import subprocess
import threading

import pytest

from lib.backups import expect
from lib.cluster import Cluster, free_ports, program, run_trilith, wait_for
from lib.etcd_api import OUT_OF_RANGE, EtcdGateway, Grpc, expect_error, prefix, put_all
from lib.etcd_server import running_etcd
from lib.etcdctl import Etcdctl, client_environment
from lib.secured import MIB, TIMEOUT, Certificate

pytestmark = pytest.mark.needs("etcd", "etcdctl", "openssl", "py:hpack")

ALL = {"key": b"\0", "range_end": b"\0"}
KEYS = [b"key/%04d" % number for number in range(1100)]
VALUE_BYTES_MAX = 2 * MIB
KEY_BYTES_MAX = 4096


def backup(url, path, *options, code=0, **variables):
    """Runs backup --etcd, checks its exit code and that a failure leaves no output, and returns its
    messages."""
    if os.path.exists(path):
        os.remove(path)
    done = subprocess.run(
        [program("trilith"), "backup", "--etcd", url, *options, path],
        capture_output=True,
        text=True,
        env={**client_environment(), **variables},
        timeout=3 * TIMEOUT,
    )
    assert done.returncode == code and not done.stdout, done
    assert glob.glob(path + "*") == ([] if code else [path])
    return done.stderr


def restore(cluster, path):
    done = run_trilith(cluster.nodes, "restore", path)
    assert done.returncode == 0, done
    cluster.wait_ready()


def exported(path):
    return subprocess.check_output(
        [program("trilith"), "export", path, "-"], stderr=subprocess.DEVNULL
    )


@contextlib.contextmanager
def intercepting(etcd, action):
    """Yields the URL of a proxy to etcd, which calls `action` and drops the connection when the
    second page of KEYS is first requested."""
    actions = [action]

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            address = etcd.host, etcd.port
            with contextlib.suppress(OSError), socket.create_connection(address) as server:
                sockets = [self.request, server]
                while data := (source := select.select(sockets, [], [])[0][0]).recv(MIB):
                    if source is self.request and b"key/" in data and actions:
                        actions.pop()()
                        return
                    (self.request if source is server else server).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,)).start()
        try:
            yield f"http://127.0.0.1:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()
    assert not actions, "the backup has asked for no second page"


@pytest.mark.tier(3)
def test_keys_and_leases_arrive_unchanged(new_cluster):
    """Every revision of etcd is compacted afterwards, and oversized rows fail the backup."""
    cluster = new_cluster(1)
    with running_etcd(cluster, f"--max-request-bytes={4 * MIB}") as etcd, EtcdGateway(etcd) as old:
        url, path = f"http://{etcd.address}", os.path.join(cluster.dir, "backup")
        assert "Saved 0 keys" in backup(url, path)
        leases = [old.must("grant", ID=number, TTL=1000)["ID"] for number in (0, -5, 7)]
        put_all(old, KEYS, b"first")
        put_all(old, [b"\0", b"\0\0", b"\xff", *KEYS[::7]])
        old.must("put", key=b"large", value=os.urandom(VALUE_BYTES_MAX))
        old.must("put", key=b"l" * KEY_BYTES_MAX, lease=leases[0])
        for number, key in enumerate(KEYS[:20]):
            old.must("put", key=key, lease=leases[number % 2])
        old.must("delete", key=KEYS[500])
        wait_for(lambda: old.must("timetolive", ID=7)["TTL"] < 998, TIMEOUT, "the leases to age")
        wanted = old.must("range", **ALL)
        assert "warning" not in backup(url, path, TRILITH_TOKEN_FILE="/nowhere")
        later = old.must("put", key=b"later")["header"]["revision"]
        restore(cluster, path)
        with Grpc(cluster.leader()) as new:
            assert new.must("range", **ALL)["kvs"] == wanted["kvs"]
            assert sorted(lease["ID"] for lease in new.must("leases")["leases"]) == sorted(leases)
            for lease in leases:
                here, there = (
                    client.must("timetolive", ID=lease, keys=True) for client in (new, old)
                )
                assert there["TTL"] <= here["TTL"] < 998, (here, there)
                assert here.get("keys", []) == sorted(there.get("keys", [])), (here, there)
                assert new.must("keepalive", ID=lease)["TTL"] == 1000
            for revision in (wanted["header"]["revision"], later, later + 10**8):
                expect_error(
                    new.call("range", key=b"later", revision=revision), OUT_OF_RANGE, "compacted"
                )
                assert (
                    new.watch(key=b"later", start_revision=revision + 1).read()["compact_revision"]
                    > revision
                )
            new.must("revoke", ID=-5)
            assert new.must("range", **ALL, count_only=True)["count"] == wanted["count"] - 10

        assert "TMPDIR must name" in backup(url, "-", code=1, TMPDIR="/nowhere")
        old.must("put", key=b"m" * (KEY_BYTES_MAX + 1))
        old.must("put", key=b"too\nlarge", value=bytes(VALUE_BYTES_MAX + 1))
        for target in (path, "-"):
            lines = backup(url, target, code=1).splitlines()
            assert f"mmm...: the key has {KEY_BYTES_MAX + 1} bytes" in lines[0], lines
            assert f"too%0Alarge: the value has {VALUE_BYTES_MAX + 1} bytes" in lines[1], lines
            assert lines[2].endswith(": 2"), lines


def test_a_backup_handles_changes_between_its_pages():
    """Checks writes, the end of a lease, a compaction, a hung connection and the death of etcd
    between two pages."""
    with Cluster(1) as cluster, running_etcd(cluster) as etcd, Grpc(etcd) as old:
        path = os.path.join(cluster.dir, "backup")
        put_all(old, KEYS[:100], b"first")
        wanted = old.must("range", **ALL)["kvs"]
        lease = old.must("grant", ID=1, TTL=1000)["ID"]
        revision = old.must("put", key=b"leased", lease=lease)["header"]["revision"]

        def write():
            put_all(old, KEYS[90:110], b"second")
            old.must("delete", key=KEYS[80])
            old.must("revoke", ID=1)

        with intercepting(etcd, write) as url:
            messages = backup(url, path, "--allow-changes")
        assert re.search(
            rf"etcd was written to .* {revision} .* {revision + 3}\nSaved 101 keys", messages
        ), messages
        restore(cluster, path)
        with Grpc(cluster.leader()) as new:
            wait_for(
                lambda: "kvs" not in new.must("range", key=b"leased"),
                TIMEOUT,
                "the revoked lease to end",
            )
            assert new.must("range", **ALL)["kvs"] == wanted
        with intercepting(
            etcd,
            lambda: old.must("compact", revision=old.must("put", key=b"a")["header"]["revision"]),
        ) as url:
            assert "has been compacted; stop the programs" in backup(url, path, code=1)
        finished = threading.Event()
        with intercepting(etcd, lambda: finished.wait(TIMEOUT)) as url:
            backup(url, path, "--timeout=3s")
            finished.set()
        with intercepting(etcd, etcd.kill) as url:
            backup(url, path, "--timeout=3s", code=5)


def test_only_the_end_of_leases_may_change_etcd_during_the_copy(new_cluster):
    cluster = new_cluster(1, start=False)
    with running_etcd(cluster) as etcd, Grpc(etcd) as old:
        path = os.path.join(cluster.dir, "backup")
        put_all(old, KEYS[:100])

        def during_copy(ttl, *calls):
            """Gives etcd a lease with a key, and returns a proxy that makes the calls."""
            lease = old.must("grant", TTL=ttl)["ID"]
            old.must("put", key=b"lock", lease=lease)

            def act():
                for call, request in calls:
                    old.must(call, **({"ID": lease} if call == "revoke" else request))
                if not calls:
                    wait_for(lambda: "kvs" not in old.must("range", key=b"lock"), TIMEOUT, "expiry")

            return intercepting(etcd, act)

        put, revoke = ("put", {"key": KEYS[0]}), ("revoke", {})
        unlock = [{"request_put": put[1]}, {"request_delete_range": {"key": b"lock"}}]
        for calls in (
            [put],
            [("delete", {"key": KEYS[1]})],
            [("delete", {"key": b"lock"})],
            [("put", {"key": b"brief"}), ("delete", {"key": b"brief"}), revoke],
            [("txn", {"success": unlock}), revoke],
        ):
            with during_copy(1000, *calls) as url:
                assert "--allow-changes" in backup(url, path, code=1), calls
        for words in ["verify"], ["export", path], ["export", "--format", "etcd", path]:
            with during_copy(1000, put) as url:
                expect(1, "--allow-changes", [], *words, "--etcd", url)
            assert not os.path.exists(path)

        with during_copy(2) as url:
            assert "warning" not in backup(url, path)

        # Watchers have seen revisions that the snapshot lacks, so its own revision is raised.
        for calls, options in ([revoke], []), ([put], ["--allow-changes"]):
            with during_copy(1000, *calls) as url:
                words = "export", "--format", "etcd", "--etcd", url, *options, "-"
                messages = expect(0, "Exported", [], *words).stderr
            assert int(re.search(rb"start at revision (\d+)", messages)[1]) > 10**10


def test_a_short_copy_does_not_fit_between_the_writes_of_a_client(new_cluster):
    cluster = new_cluster(1, start=False)
    with running_etcd(cluster) as etcd, Grpc(etcd) as old:
        path = os.path.join(cluster.dir, "backup")
        command = [program("trilith"), "backup", "--etcd", f"http://{etcd.address}", path]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as copy:
            while copy.poll() is None:
                old.must("put", key=b"heartbeat")
                with contextlib.suppress(subprocess.TimeoutExpired):
                    copy.wait(0.2)
        assert copy.returncode == 1 and not os.path.exists(path)


def test_a_backup_logs_in_to_a_secured_etcd(new_cluster):
    """Checks TLS, client certificates and users, on an etcd without the JSON gateway."""
    cluster = new_cluster(1, start=False)
    ca, other_ca = (Certificate(cluster.dir, name) for name in ("ca", "other"))
    server = Certificate(cluster.dir, "server", ca, usage="serverAuth")
    root, guest = (
        ["--client-cert", each.file, "--client-key", each.key_file]
        for each in (
            Certificate(cluster.dir, name, ca, usage="clientAuth") for name in ("root", "guest")
        )
    )
    url, path = f"https://127.0.0.1:{free_ports(1)[0]}", os.path.join(cluster.dir, "backup")
    options = ["--cert-file", server.file, "--key-file", server.key_file]
    options += ["--trusted-ca-file", ca.file, "--client-cert-auth"]
    options += ["--enable-grpc-gateway=false", "--bcrypt-cost=4"]
    with running_etcd(cluster, *options, more_urls=[url]) as etcd:
        with Grpc(etcd) as old:
            put_all(old, KEYS, b"v" * 300)
        plain = f"http://{etcd.address}"
        backup(plain, path)
        wanted = exported(path)
        assert "certificate" in backup(url, path, "--ca", other_ca.file, *root, code=5)
        assert "--client-cert" in backup(url, path, "--ca", ca.file, code=5)
        assert "scheme" in backup(url.replace("https", "http"), path, code=5)
        for words in (
            "user add root --new-user-password a:b",
            "role add root",
            "user grant-role root root",
            "role add reader",
            "role grant-permission reader read --prefix ''",
            "user add reader:r",
            "user grant-role reader reader",
            "auth enable",
        ):
            Etcdctl([etcd])(*shlex.split(words))
        assert "permission denied" in backup(url, path, "--ca", ca.file, *guest, code=1)
        assert "ETCDCTL_USER" in backup(plain, path, code=1)
        assert "authentication failed" in backup(plain, path, code=1, ETCDCTL_USER="root:a")
        messages = backup(plain, path, ETCDCTL_USER="reader:r")
        assert re.search("warning: the users .* needs the role root", messages), messages
        assert exported(path) == wanted and "etcdctl" not in messages
        assert "Authentication is enabled" in backup(url, path, "--ca", ca.file, *root)
        words = "export", "--format", "etcd", "--etcd", url, "--ca", ca.file, *root, "-"
        expect(1, "add --open", [], *words)
        expect(0, f"Exported {len(KEYS)} keys", [], *words, "--open")
        expect(1, "add --open", new_cluster(1).nodes, "restore", path)
        assert exported(path) == wanted
        assert json.loads(backup(plain, path, "-o", "json", ETCDCTL_USER="root:a:b"))["auth"][
            "enabled"
        ]
        assert exported(path) == wanted
        backup(plain, path, ETCDCTL_USER="root", ETCDCTL_PASSWORD="a:b")
        assert exported(path) == wanted
    for words in (
        [""],
        [f"{url},{url}"],
        [f"{url}/v3"],
        ["http://a:b@c"],
        [plain, "--ca", ca.file],
        [url, "--dir=d"],
        [url, "--token-file=t"],
    ):
        backup(words[0], path, *words[1:], code=2)


def test_a_user_is_ignored_while_authentication_is_off(new_cluster):
    cluster = new_cluster(1, start=False)
    path = os.path.join(cluster.dir, "backup")
    with running_etcd(cluster, "--bcrypt-cost=4") as etcd, Grpc(etcd) as old:
        put_all(old, KEYS[:100])
        messages = backup(f"http://{etcd.address}", path, ETCDCTL_USER="root:a")
        assert "Saved 100 keys" in messages and "Authentication is disabled" in messages


@pytest.mark.parametrize("change", ["role add late", "auth disable", "auth enable"])
def test_a_backup_logs_in_again_after_a_change_of_authentication(new_cluster, change):
    cluster = new_cluster(1, start=False)
    path, key = os.path.join(cluster.dir, "backup"), os.path.join(cluster.dir, "jwt.key")
    with open(key, "w") as file:
        file.write("a key for the tokens of this test")
    options = "--bcrypt-cost=4", f"--auth-token=jwt,priv-key={key},sign-method=HS256"
    with running_etcd(cluster, *options) as etcd, Grpc(etcd) as old:
        put_all(old, KEYS[:100])
        etcdctl = Etcdctl([etcd], "--user=root:a")
        for words in ("user add root:a", "role add root", "user grant-role root root"):
            etcdctl(*words.split())
        if change != "auth enable":
            etcdctl("auth", "enable")
        with intercepting(etcd, lambda: etcdctl(*change.split())) as url:
            messages = backup(url, path, ETCDCTL_USER="root:a")
        assert "Saved 100 keys" in messages
        assert change == "auth disable" or "Authentication is enabled" in messages


def call_auth(etcd, call, **request):
    with contextlib.closing(etcd.connection(TIMEOUT)) as connection:
        body = json.dumps(request, default=lambda data: base64.b64encode(data).decode())
        connection.request("POST", f"/v3/auth/{call}", body)
        response = connection.getresponse()
        assert response.status == 200, response.read()


def add_role(etcd, name, *permissions):
    call_auth(etcd, "role/add", name=name)
    for permission in permissions:
        call_auth(etcd, "role/grant", name=name, perm=permission)


def add_user(etcd, name, *roles):
    call_auth(etcd, "user/add", name=name, options={"no_password": True})
    for role in roles:
        call_auth(etcd, "user/grant", user=name, role=role)


def refused_in(items, field):
    return [item[field] for item in items if "refused" in item]


def without_refused(value):
    if isinstance(value, list):
        return [without_refused(item) for item in value if "refused" not in item]
    if isinstance(value, dict):
        return {name: without_refused(item) for name, item in value.items()}
    return value


def test_the_listed_commands_create_the_users_and_roles(new_cluster):
    cluster = new_cluster(1, start=False)
    odd, invalid = "-it's $(false)", "bad\nfalse"
    allowed = [
        ALL,
        {"key": b"-'`false`\\"},
        {"key": b"k" * 480},
        {**prefix("é'\n\x1b1\\n".encode()), "permType": "READWRITE"},
    ]
    refused = [
        {"key": b"a", "range_end": b"c"},
        {"key": b"f", "range_end": b"\0"},
        {"key": b"k" * 481},
        {"key": b"w\nfalse", "permType": "WRITE"},
        {"key": b"z\0"},
        {"key": b"\xff"},
    ]
    with running_etcd(cluster, "--bcrypt-cost=4") as etcd:
        path = os.path.join(cluster.dir, "backup")

        def listed(url=etcd.address, *options, **variables):
            return json.loads(backup(url, path, "-o", "json", *options, **variables))["auth"]

        assert "is disabled in etcd. It has no users" in backup(etcd.address, path)
        add_role(etcd, odd, *allowed, *refused)
        add_role(etcd, invalid, ALL)
        add_user(etcd, odd, odd, invalid)
        add_user(etcd, invalid, odd)
        add_role(etcd, "root")
        add_user(etcd, "root", "root")
        add_user(etcd, "system:node", "root")
        before = listed()
        assert refused_in(before["roles"][0]["permissions"], "key") == [
            "a",
            "f",
            "k" * 481,
            "w\nfalse",
            "z\0",
            "/w==",
        ]
        for items in before["roles"], before["users"], before["users"][0]["roles"]:
            assert refused_in(items, "name") == [invalid]

        script = backup(etcd.address, path).split("\n", 1)[1]
        assert re.fullmatch(r"((#|etcdctl) [ -~]*\n)*", script), script
        secured = new_cluster(1, secured=True)
        url, ca = f"https://{secured.leader().address}", secured.keys.ca_file
        login = {"ETCDCTL_USER": f"root:{secured.keys.root}"}
        subprocess.run(
            ["bash", "-ec", script.replace("user add -- ", "user add --new-user-password=p -- ")],
            env={**client_environment(), **login, "ETCDCTL_ENDPOINTS": url, "ETCDCTL_CACERT": ca},
            check=True,
            timeout=3 * TIMEOUT,
        )
        assert listed(url, "--ca", ca, **login) == {**without_refused(before), "enabled": True}

        names = [f"r{number:02}" for number in range(33)]
        for name in names:
            add_role(etcd, name)
        add_user(etcd, "wide", *names, "root")
        add_role(etcd, "wide", *({"key": key} for key in KEYS[:129]))
        after = listed()
        assert refused_in(after["users"][-1]["roles"], "name") == ["r32"]
        assert refused_in(after["roles"][-1]["permissions"], "key") == ["key/0128"]


@pytest.mark.tier(3)
def test_a_backup_shrinks_its_pages_for_large_values(new_cluster):
    cluster = new_cluster(1, start=False)
    with running_etcd(cluster) as etcd, EtcdGateway(etcd) as old:
        put_all(old, KEYS, b"small")
        for number in range(36):
            old.must("put", key=b"large/%03d" % number, value=bytes([number]) * MIB)
        messages = backup(etcd.address, os.path.join(cluster.dir, "backup"))
        assert f"Saved {len(KEYS) + 36} keys" in messages
