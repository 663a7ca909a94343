"""Tests etcd's service Auth: users, roles, tickets, and the limits of logins."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import resource
import shlex
import signal
import threading
import time

import pytest

from lib.backups import expect
from lib.cluster import Keys, wait_for
from lib.etcd_api import (
    AUTH_CALLS,
    DENIED,
    INVALID,
    PRECONDITION,
    UNAUTHENTICATED,
    UNAVAILABLE,
    Gateway,
    Grpc,
    add_user,
    expect_error,
    log_in,
    message_of,
    prefix,
)
from lib.etcd_server import running_etcd
from lib.etcdctl import Etcdctl
from lib.http2 import RST_STREAM, frame, u32
from lib.limits import at_most
from lib.secured import (
    add_token,
    bearer,
    connect,
    denied,
    elections_of,
    head,
    replace,
    security_of,
    status_with,
    stop,
    wait_live,
    wait_logged,
)
from lib.watches import Watch

pytestmark = pytest.mark.needs("py:hpack")

WAITING = "trilith_logins_waiting"


class Settings:
    users = 20  # the number of different users among a thousand logins


@pytest.fixture
def node(new_cluster):
    return new_cluster(1, secured=True).nodes[0]


def root_of(node):
    return Grpc(node, node.cluster.keys.root)


@pytest.fixture
def admin(node):
    with root_of(node) as client:
        yield client


def start_login(client, name, password):
    return client.start(
        "authenticate", message_of("authenticate", {"name": name, "password": password})
    )


# ---- the commands of etcdctl ----

SETUP = ("user add root:r", "role add root", "user grant-role root root", "auth enable")
# The credentials, and the commands that are run with them.
SCRIPT = (
    ("root:r", "auth enable; user add root:x; user add bob:b; user add bob:c; user add 'a *:x'"),
    ("root:r", "user add cert --no-password; user list; user get bob; user get none"),
    ("root:r", "role add z; role add app; role add app; role add ''; role list; role get none"),
    ("root:r", "role grant-permission app read --prefix b/; role grant-permission app read a"),
    ("root:r", "role grant-permission app readwrite --prefix b/; role get app"),
    (
        "root:r",
        "role grant-permission z read --prefix ''; role get z; role grant-permission no read a",
    ),
    ("root:r", "user grant-role bob app; user grant-role bob app; user grant-role bob none"),
    ("root:r", "user grant-role none app; user get bob --detail; user revoke-role bob z"),
    ("bob:b", "put b/1 v; get a; get ab; get --prefix a; put a v; get --prefix b/; del --prefix b"),
    ("bob:b", "user get bob; role get app; user get root; role get z; user list; role list"),
    ("bob:b", "user add x:y; user grant-role bob root; role delete z; auth disable"),
    ("bob:b", "user passwd bob --interactive=false"),
    ("root:r", "user grant-role bob z; user grant-role bob root; user get bob"),
    ("bob:b", "user list; user revoke-role bob root; user list; get ab"),
    (
        "root:r",
        "role revoke-permission app b/; role revoke-permission app --prefix b/; role get app",
    ),
    ("root:r", "role delete z; role delete z; role add z; user get bob"),
    ("root:r", "user delete root; role delete root; user revoke-role root root"),
    ("root:r", "user passwd bob --interactive=false; user passwd none --interactive=false"),
    ("bob:b", "get a"),
    ("bob:new", "get a; put b/1 v"),
    ("root:r", "user delete bob; user delete bob; user list"),
    ("bob:new", "get a"),
)


def outcome(node, user, command):
    done = Etcdctl([node], *(["--user", user] if user else [])).run(
        *shlex.split(command), text="new\n"
    )
    errors = [line for line in done.stderr.splitlines() if line.startswith("Error")]
    return done.returncode, done.stdout, errors


@pytest.mark.needs("etcd", "etcdctl")
def test_etcdctl_gives_the_results_of_etcd(new_cluster, node):
    with running_etcd(new_cluster(1, start=False), "--bcrypt-cost=4") as etcd:
        for command in SETUP:
            assert outcome(node, f"root:{node.cluster.keys.root}", command) == outcome(
                etcd, None, command
            )
        for user, commands in SCRIPT:
            for command in commands.split("; "):
                assert outcome(node, user, command) == outcome(etcd, user, command), (user, command)

    # These are the refusals of docs/etcd.md.
    root = Etcdctl([node], "--user", "root:r")
    root.fails("must be read or readwrite", "role", "grant-permission", "z", "write", "a")
    for keys in (["a", "c"], ["--from-key", "a"], ["k" * 481]):
        root.fails(
            "one key, one prefix or all keys", "role", "grant-permission", "z", "read", *keys
        )
    root.fails("docs/security.md", "auth", "disable")
    root.fails("a name must have", "role", "add", 'a"b')
    assert "perm" not in root.json("role", "get", "z")
    assert "path=/etcdserverpb.Auth/UserGrantRole status=403 target=bob,root" in node.log_text()


def test_an_open_cluster_has_no_users(new_cluster, node):
    assert node.request("POST", "/v3/auth/status", "{}").json()["enabled"]
    replace(node.cluster.keys.secret_file, node.cluster.keys.secret, "open")
    wait_for(lambda: security_of(node)["open"], 20, "the line open", node)
    for opened in (new_cluster(1).nodes[0], node):
        assert "enabled" not in opened.request("POST", "/v3/auth/status", "{}").json()
        with Gateway(opened) as client:
            client.must("disable")
            for name in set(AUTH_CALLS) - {"disable"}:
                expect_error(client.call(name), PRECONDITION, "docs/security.md")

    with root_of(node) as admin, Grpc(node, "aTokenOfEtcd.17") as outdated:
        add_user(admin, "a", "p")
        outdated.must("authenticate", name="a", password="p")


def test_concurrent_changes_are_all_kept_up_to_the_limits(admin):
    def call_at_once(name, requests):
        calls = [admin.start(name, message_of(name, request)) for request in requests]
        return sorted(call.result().get("code", 0) for call in calls)

    add_user(admin, "u")
    for first in range(0, 1000, 20):
        assert not any(call_at_once("role_add", [{"name": f"r{first + i}"} for i in range(20)]))
    expect_error(admin.call("role_add", name="more"), PRECONDITION, "1000 roles")
    for i in range(22):
        admin.must("user_grant", user="u", role=f"r{i}")
    grants = [{"user": "u", "role": f"r{i}"} for i in range(22, 33)]
    assert call_at_once("user_grant", grants) == [0] * 10 + [PRECONDITION]
    assert len(admin.must("user_get", name="u")["roles"]) == 32

    permissions = [{"name": "r0", "perm": prefix(b"%480d" % i)} for i in range(129)]
    for request in permissions[:118]:
        admin.must("role_grant", **request)
    assert call_at_once("role_grant", permissions[118:]) == [0] * 10 + [PRECONDITION]
    assert len(admin.must("role_get", role="r0")["perm"]) == 128

    for password in ("", "p" * 1025):
        expect_error(admin.call("user_changepw", name="u", password=password), INVALID, "1024")
    expect_error(admin.call("user_add", name="v", hashedPassword="x"), INVALID, "hash")
    expect_error(admin.call("role_grant", name="r1"), INVALID, "permission not given")


@pytest.mark.parametrize("transport", [Grpc, Gateway])
def test_a_string_is_not_cut_off_at_a_zero_byte(node, transport):
    with transport(node, node.cluster.keys.root) as client:
        add_user(client, "a")
        expect_error(client.call("user_grant", user="a", role="root\0tenant"), INVALID)
        expect_error(client.call("user_changepw", name="a", password="p\0long"), INVALID)


def test_a_waiting_change_ends_with_its_admin(node, admin):
    with Grpc(node, add_token(node, "thief", admin=True)) as thief:
        delay = message_of("user_add", {"name": "thief", "password": "p"})
        delays = [thief.start("user_add", delay) for _ in range(1000)]
        late = thief.start("user_add", message_of("user_add", {"name": "root", "password": "p"}))
        wait_for(lambda: node.metrics()[WAITING] > 500, 20, "the queue", node)
        thief.must("status")
        admin.must("user_revoke", name="thief", role="root")
        thief.send(b"".join(frame(RST_STREAM, 0, call.number, u32(8)) for call in delays))
        expect_error(late.result(), DENIED)


# ---- tickets and streams ----


def test_a_ticket_ends_with_its_password_user_or_secret(node, admin):
    def expect_ended(ticket):
        with Grpc(node, ticket) as client:
            expect_error(client.call("status"), UNAUTHENTICATED, "etcdserver: invalid auth token")
            refused = client.open("watch", {"create_request": {"key": b"a"}}).read()
            assert "invalid auth token" in refused["cancel_reason"]
            assert "revision" not in refused["header"]

    add_user(admin, "a", "p")
    add_user(admin, "b", "p")
    ticket = log_in(node, "a", "p")
    assert status_with(node, ticket) == 200
    for forged in (ticket[:-2] + b"b".hex(), ticket + "0", "sOmEtOkEnOfEtCdX.17"):
        expect_ended(forged)

    admin.must("user_changepw", name="a", password="q")
    expect_ended(ticket)
    expect_error(admin.call("authenticate", name="a", password="p"), INVALID, "failed")
    ticket = log_in(node, "a", "q")
    admin.must("user_delete", name="a")
    expect_ended(ticket)
    add_user(admin, "a", "q")
    expect_ended(ticket)

    text = add_token(node, "text")
    admin.must("user_changepw", name="text", password="p")
    assert (status_with(node, text), status_with(node, log_in(node, "text", "p"))) == (401, 200)

    old, new = node.cluster.keys, Keys(os.path.join(node.cluster.dir, "new"))
    with Grpc(node, log_in(node, "a", "q")) as client:
        replace(old.secret_file, new.secret, old.secret)
        first = client.metadata[0][1]
        wait_for(
            lambda: client.must("authenticate", name="a", password="q")["token"] != first,
            20,
            "the new secret",
        )
        client.must("status")
        replace(old.secret_file, new.secret)
        wait_for(lambda: client.call("status").get("code") == UNAUTHENTICATED, 20, "the refusal")


def test_a_login_needs_no_quorum_and_no_file_has_the_password(new_cluster):
    cluster = new_cluster(2, secured=True)
    first, second = cluster.nodes
    with root_of(first) as admin:
        add_user(admin, "a", "a-rare-password")
    ticket = log_in(first, "a", "a-rare-password")
    wait_for(lambda: status_with(second, ticket) == 200, 20, "the user on the other node")
    first.kill()
    assert log_in(second, "a", "a-rare-password") == ticket
    for path in (first.log, os.path.join(first.dir, "log", "data.mdb")):
        with open(path, "rb") as file:
            assert b"a-rare-password" not in file.read(64 << 20)


@pytest.mark.tier(3)
@pytest.mark.needs("etcdctl")
@pytest.mark.timing("default")
def test_a_node_with_outdated_users_refuses_no_client_for_good(new_cluster):
    """A crash has the same effect as these missed changes, but only until the next flush."""
    cluster = new_cluster(3, secured=True)
    node, *others = cluster.nodes
    with root_of(node) as admin:
        add_user(admin, "old", "p")
        add_user(admin, "new", "p", b"a/")
        revision = admin.must("put", key=b"a/1", value=b"1")["header"]["revision"]

    with Etcdctl([node], "--user", "new:p").start("watch", "a/1", f"--rev={revision}") as watch:
        assert watch.read_lines(3) == ["PUT", "a/1", "1"]
        watch.process.send_signal(signal.SIGSTOP)
        with root_of(node) as admin:
            admin.must("user_changepw", name="new", password="outdated")
        stop(node)
        with root_of(others[0]) as admin:
            admin.must("user_changepw", name="new", password="p")
            admin.must("user_grant", user="old", role="new")
        for other in others:
            other.kill()
        since = len(node.log_text())
        node.start()
        watch.process.send_signal(signal.SIGCONT)
        wait_logged(node, "event=tokens_unconfirmed", since)
        wait_for(
            lambda: "the name or the password is wrong" in node.log_text()[since:],
            120,
            "the audit of the client's failed login",
            node,
        )

        with Grpc(node) as client:
            errors = [
                client.call_once("authenticate", {"name": name, "password": password})
                for name, password in (("new", "p"), ("old", "wrong"), ("unknown", "p"))
            ]
        expect_error(errors[0], UNAVAILABLE, "has not confirmed its users")
        assert errors == errors[:1] * 3
        with Grpc(node, log_in(node, "old", "p")) as client:
            assert client.call_once("range", {"key": b"a/1"}) == errors[0]
            assert client.open("watch", {"create_request": {"key": b"a/1"}}).read() == errors[0]

        others[0].start()
        with root_of(node) as admin:
            admin.must("put", key=b"a/1", value=b"2")
        assert watch.read_lines(3) == ["PUT", "a/1", "2"]

    wait_logged(node, "event=tokens_confirmed", since)
    with Grpc(node) as client:
        expect_error(client.call("authenticate", name="unknown", password="p"), INVALID)


def test_a_change_of_a_role_reaches_open_streams(node, admin):
    add_user(admin, "a", "p", b"a/")
    ticket = log_in(node, "a", "p")
    with Grpc(node, ticket) as client:
        lease = client.must("grant", TTL=600)["ID"]
        renewals = client.open("keepalive", {"ID": lease})
        assert renewals.read()["TTL"] == 600
        held = admin.must("lock", name=b"a/lock")["key"]
        events = client.watch(**prefix(b"a/lock"))
        waiter = client.start("lock", message_of("lock", {"name": b"a/lock", "lease": lease}))
        assert events.read()["events"]
        idle, native = client.watch(key=b"a/idle"), Watch(node, "key=a/idle", bearer(ticket))

        admin.must("role_grant", name="a", perm=prefix(b"a/"))  # only read
        renewals.send({"ID": lease})
        expect_error(renewals.read(), DENIED)
        admin.must("unlock", key=held)
        expect_error(waiter.result(), DENIED)
        assert events.read()["events"]

        admin.must("role_delete", role="a")
        expect_error(idle.read(), DENIED)
        assert native.events() == "forbidden"


@pytest.mark.needs("etcdctl")
def test_a_go_client_keeps_its_watch_when_its_ticket_ends(node, admin):
    add_user(admin, "a", "p", b"a/")
    revision = admin.must("put", key=b"a/1", value=b"1")["header"]["revision"]
    with Etcdctl([node], "--user", "a:p").start("watch", "a/1", f"--rev={revision}") as watch:
        assert watch.read_lines(3) == ["PUT", "a/1", "1"]
        admin.must("user_changepw", name="a", password="p")
        admin.must("put", key=b"a/1", value=b"2")
        assert watch.read_lines(3) == ["PUT", "a/1", "2"]


# ---- backups ----


def test_a_backup_has_users_roles_and_blocked_names(new_cluster, node, admin):
    def trilith(at, text, *words):
        return expect(0, text, [at], "--secret-file", at.cluster.keys.secret_file, *words).stdout

    add_user(admin, "a b", "p", b"a/")
    add_user(admin, "clash", "p", b"c/")
    add_user(admin, "displaced")
    add_user(admin, "root", "r")
    admin.must("role_grant", name="a b", perm={"key": b"k"})
    add_token(node, "all", any_certificate=True)
    trilith(node, "Blocked", "token", "block", "*.old")
    listed = trilith(node, 'a b    write "a/", read key "k"', "token", "list")
    path = os.path.join(node.cluster.dir, "backup")
    trilith(node, "Saved", "backup", path)
    trilith(node, listed.decode().split("\nNAME")[0], "verify", path)
    document = json.loads(trilith(node, "", "-o", "json", "verify", path))
    assert node.request("GET", "/v1/tokens").json().items() <= document.items()

    new = new_cluster(1, ["--await-restore"], secured=True, start=False).nodes[0].start()
    wait_live(new)
    with root_of(new) as client:
        client.must("role_add", name="clash")
        client.must("role_grant", name="clash", perm=prefix(b"secret/"))
        expect_error(client.call("authenticate", name="a b", password="p"), UNAVAILABLE, "restore")
    add_token(new, "displaced")
    trilith(new, 'no restored token: "clash"', "restore", path)

    trilith(new, 'certificates: "*.old", "displaced"', "token", "list")
    with Grpc(new, log_in(new, "a b", "p")) as user, Grpc(new, log_in(new, "clash", "p")) as other:
        user.must("put", key=b"a/1")
        expect_error(other.call("range", key=b"secret/1"), DENIED)
    with Grpc(new, log_in(new, "root", "r")) as client:
        client.must("user_list")


# ---- many logins ----


@pytest.mark.tier(3)
def test_a_thousand_right_logins_after_a_restart_succeed(node, admin, settings):
    """Each login has its own connection. Together they need more than the preauth memory."""
    users_count = settings.users
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    for i in range(users_count):
        add_user(admin, f"u{i}", f"p{i}")
    node.kill()
    node.cluster.wait_ready([node.start(["--client-memory", "32MiB"])])

    def log_in_and_call(i):
        request = {"name": f"u{i % users_count}", "password": f"p{i % users_count}"}
        with (Grpc if i % 3 else Gateway)(node) as client:
            ticket = client.call_once("authenticate", request)["token"]
            client.metadata, client.headers = [("token", ticket)], {"Authorization": ticket}
            client.must("status")

    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(1000) as pool:
        list(pool.map(log_in_and_call, range(1000)))
    print(f"1000 logins of {users_count} users: {time.monotonic() - began:.1f} s")


def test_failures_look_alike_and_an_outdated_password_hinders_no_login(node, admin):
    add_user(admin, "a", "p")
    add_user(admin, "none")
    attempts = (("a", "old"), ("unknown", "p"), ("none", ""), ("root", "p"), ("", "")) * 100
    logins = [start_login(admin, *attempt) for attempt in attempts]
    log_in(node, "a", "p")
    for login in logins:
        expect_error(login.result(), INVALID, "authentication failed, invalid user ID or password")


@pytest.mark.tier(3)
def test_the_logins_of_clients_that_have_left_are_dropped(node):
    for i in range(200):
        body = json.dumps({"name": "a", "password": f"guess{i}"}).encode()
        with connect(node, node.cluster.tls, source=f"127.0.1.{i + 1}") as sock:
            sock.sendall(
                head("POST", "/v3/auth/authenticate", f"Content-Length: {len(body)}") + body
            )
    wait_for(lambda: node.metrics()[WAITING] == 0, 30, "the empty queue", node)
    checked = node.metrics()[denied("unauthenticated")]
    assert checked < 200
    # A slow client leaves the node time to check more passwords.
    at_most("checked logins of 200 clients that have left", checked, 99)


def test_a_full_queue_refuses_the_address_with_the_most_logins(node, admin):
    add_user(admin, "a", "p")
    with root_of(node) as second, Grpc(node, source="127.0.0.2") as other:
        for i in range(5000):
            last = start_login((admin, second)[i % 2], "a", f"guess{i}")
        other.must("authenticate", name="a", password="p")
        expect_error(last.result(), UNAVAILABLE, "too many logins")
        stop(node)


@pytest.mark.tier(3)
def test_a_flood_of_wrong_passwords_causes_no_election(new_cluster):
    cluster = new_cluster(3, secured=True)
    with root_of(cluster.nodes[0]) as admin:
        add_user(admin, "a", "p", b"a/")
    elections, is_over, guesses = elections_of(cluster.nodes), threading.Event(), itertools.count()

    def flood(node):
        """Returns how many passwords the node has checked beyond the rate of five in a second."""
        began, codes = time.monotonic(), []
        with Grpc(node) as client:
            while not is_over.is_set():
                logins = [start_login(client, "a", f"guess{next(guesses)}") for _ in range(40)]
                codes += [login.result()["code"] for login in logins]
        assert set(codes) == {INVALID, UNAVAILABLE}
        return codes.count(INVALID) - 5 * (time.monotonic() - began)

    with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        stack.callback(is_over.set)
        floods = [pool.submit(flood, node) for node in cluster.nodes]
        for node, running in zip(cluster.nodes, floods):
            wait_for(
                lambda: running.done() and running.result() or node.metrics()[denied("overloaded")],
                20,
                "the limit of failures",
            )
            with Grpc(node, source="127.0.0.2") as other:
                ticket = other.must("authenticate", name="a", password="p")["token"]
            with Grpc(node, ticket) as client:
                for i in range(50):
                    client.must("authenticate", name="a", password="p")
                    client.must("put", key=b"a/%d" % i)
    assert all(flood.result() <= 21 for flood in floods)
    at_most("elections during floods of logins", elections_of(cluster.nodes) - elections, 0)
