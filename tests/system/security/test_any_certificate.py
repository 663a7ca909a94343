"""Tests which token a client certificate gets, and that a revoked name stays revoked."""

import pytest

from lib.backups import expect
from lib.cluster import trusting, wait_for
from lib.etcd_api import INVALID, PRECONDITION, UNAVAILABLE, Grpc, add_user, expect_error
from lib.secured import (
    Certificate,
    Session,
    add_token,
    ask,
    bearer,
    listed_token,
    token_names,
    wait_logged,
)

pytestmark = pytest.mark.needs("openssl", "py:hpack")


class Site:
    """A node that trusts a CA. Each token may write only the key with its name."""

    def __init__(self, cluster, *options):
        self.cluster, self.node, self.ca = cluster, cluster.nodes[0], Certificate(cluster.dir, "ca")
        cluster.wait_ready([self.node.start(["--tls-client-ca", self.ca.file, *options])])

    def token(self, *words, code=0, text=""):
        expect(
            code, text, [self.node], "--secret-file", self.cluster.keys.secret_file, "token", *words
        )

    def trust_all(self):
        self.token("add", "any", "--any-certificate", "--write", "any")

    def context(self, subject, issuer=None, **options):
        certificate = Certificate(self.cluster.dir, "client", issuer or self.ca, subject, **options)
        context = trusting(self.cluster.keys.ca_file)
        context.load_cert_chain(certificate.file, certificate.key_file)
        return context

    def connect(self, subject, **options):
        return Session(self.node, self.context(subject, **options))

    def rights(self, subject, **options):
        with self.connect(subject, **options) as session:
            return rights_of(session)


def rights_of(session):
    """Returns the keys that the client may write, or None if it is not authenticated."""
    if session.request("GET", "/v1/status").status == 401:
        return None
    return [key for key in ("any", "own") if session.request("PUT", f"/v1/kv/{key}").status < 300]


@pytest.fixture
def site(new_cluster):
    return Site(new_cluster(1, secured=True, start=False))


def test_only_verified_and_well_named_certificates_fall_back(site):
    subjects = ("/CN=node-7", "/CN=*.db.example.com", "/CN=root", "/O=nameless", "/CN=text")
    add_token(site.node, "text", admin=True)
    assert [site.rights(subject) for subject in subjects] == [None] * 5
    site.trust_all()
    assert [site.rights(subject) for subject in subjects] == [["any"]] * 5
    site.token("add", "second", "--any-certificate", code=1, text="another token stands")

    forged = Certificate(site.cluster.dir, "forged", subject="/CN=ca")
    for subject in ("/CN=node-7", "/O=nameless"):
        assert site.rights(subject, issuer=forged) is None
        assert site.rights(subject, usage="serverAuth") is None
    assert site.rights("/CN=node-7", days=-1) is None
    for subject in ("/CN=a/CN=b", '/CN=a"b', "/CN=a\tb", "/CN=" + "é" * 30):
        assert site.rights(subject) is None, subject
    with Session(site.node, site.cluster.tls) as without_certificate:
        assert rights_of(without_certificate) is None

    with site.connect("/CN=node-7") as session:
        assert session.request("POST", "/v1/scrub").status == 403
    assert "status=403 certificate=node-7" in site.node.log_text()


def test_a_removed_name_stays_blocked(site):
    name = "*.db a/rotate"
    with site.connect("/CN=" + name.replace("/", "\\/")) as session:
        site.token("add", name, "--certificate", "--write", "own")
        site.token("remove", name)
        site.trust_all()
        assert rights_of(session) is None
        site.token("add", name, "--write", "own")  # A text does not free the name.
        assert rights_of(session) is None
        site.token("remove", name)

        site.token("unblock", name)
        assert rights_of(session) == ["any"]
        site.token("unblock", name, code=3)
        site.token("block", name)
        assert rights_of(session) is None

        with Grpc(site.node, site.cluster.keys.root) as admin:
            add_user(admin, name, writes=b"own")
            assert rights_of(session) == ["own"]
            site.token("block", name, code=1, text="their own token")
            add_user(admin, "user")
            admin.must("user_delete", name="user")
        assert site.rights("/CN=user") is None


def test_an_expired_name_stays_blocked(site):
    site.trust_all()
    add_token(site.node, "later", expires_in=3600)
    add_token(site.node, "text", expires_in=1)
    add_token(site.node, "job", certificate=True, expires_in=1)
    wait_for(lambda: listed_token(site.node, "job")["expired"], 20, "the expiry", site.node)
    assert site.rights("/CN=job") is None

    site.token("remove", "--expired", text='Removed: "job", "text"')
    assert token_names(site.node) == ["any", "later"]
    assert site.rights("/CN=job") is None
    site.token("remove", "--expired", text="No token has expired")
    site.token("remove", "any", "--expired", code=2)


def test_a_certificate_is_root_only_if_an_admin_allows_it(site):
    root, tls = site.cluster.keys.root, site.context("/O=nameless")
    with site.connect("/CN=root") as session, Grpc(site.node, root, tls) as admin:
        add_user(admin, "root", "p")
        assert rights_of(session) is None
        site.token("add", "root", "--certificate", "--read", "a", code=1)
        site.token("add", "root", "--certificate")
        assert rights_of(session) == ["any", "own"]
        admin.must("authenticate", name="root", password="p")

        site.token("remove", "root")
        assert rights_of(session) is None
        assert "code" in admin.call("authenticate", name="root", password="p")

        # A script can add the user with the certificate that an admin has allowed.
        site.token("add", "root", "--certificate")
        assert session.request("POST", "/v3/auth/user/add", {"name": "root"}).status == 200
        assert rights_of(session) == ["any", "own"]


def test_passwords_and_tickets_need_a_certificate(new_cluster):
    site = Site(new_cluster(1, secured=True, start=False), "--allow-plain-http")
    node, text = site.node, site.cluster.keys.root
    with Grpc(node, text) as admin:
        add_user(admin, "root", "p")
    site.token("block", "stolen")

    def log_in(password, tls):
        body = {"name": "root", "password": password}
        return ask(node, {}, "POST", "/v3/auth/authenticate", body, tls).json()

    for tls in None, *map(site.context, ("/CN=other", "/O=nameless")):
        ticket = log_in("p", tls)["token"]
        assert ask(node, bearer(ticket), "GET", "/v1/tokens", tls=tls).status == 200
    # The first line about a certificate is that of a request which is refused.
    assert site.rights("/CN=unknown") is None
    wait_logged(node, "event=audit_certificate_refused .*name=unknown")
    assert node.log_text().count("event=audit_certificate_refused") == 1

    forged = Certificate(site.cluster.dir, "forged", subject="/CN=ca")
    stolen = map(site.context, ("/CN=stolen", "/CN=stolen/CN=other"))
    for tls in site.cluster.tls, site.context("/CN=other", forged), *stolen:
        for password in "p", "wrong":
            expect_error(log_in(password, tls), INVALID, "needs a valid client certificate")
        expect_error(log_in(ticket, tls), INVALID)
        assert ask(node, bearer(ticket), "GET", "/v1/tokens", tls=tls).status == 401
        assert log_in(text, tls)["token"] == text

    with Grpc(node, ticket, site.context("/CN=other")) as client:
        watch = client.watch(key=b"k")
        site.token("block", "other")
        node.put("k", b"1")
        expect_error(watch.read(), UNAVAILABLE, "invalid auth token")


def test_auth_enable_fails_while_every_certificate_has_keys(site):
    with Grpc(site.node, site.cluster.keys.root) as admin:
        for rights in (
            ("--write-all",),
            ("--write", "/"),
            ("--read", "a"),
            ("--backup",),
            ("--admin",),
        ):
            site.token("add", "any", "--any-certificate", *rights)
            expect_error(admin.call("enable"), PRECONDITION, "trilith token remove")
            site.token("remove", "any")
            admin.must("enable")

        site.token("add", "any", "--any-certificate")
        admin.must("enable")
        admin.must("user_grant", user="any", role="root")
        expect_error(admin.call("enable"), PRECONDITION)


def test_the_author_of_a_write_includes_the_common_name(site):
    site.trust_all()
    assert site.node.request("PUT", "/v1/version-rules?prefix=any&count=2").status == 200
    assert site.rights("/CN=web-7") == ["any"]
    [version] = site.node.request("GET", "/v1/versions/any").json()["versions"]
    assert version["author"] == "any (web-7)"
