"""Tests in Chromium that the dashboard's view Keys shows what the node has confirmed, and loses no
text: directly, behind a proxy that fails, and behind nginx as the manual configures it."""

import base64
import contextlib
import http.server
import json
import re
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest

from lib.browser import ENTER
from lib.cluster import ROOT, Cluster, free_ports, wait_for
from lib.dashboard import NODE_OPTIONS, add_token, enter_token, read_key, serving, sign_in
from lib.needs import succeeds
from lib.secured import expect
from lib.version_rules import keep_versions

pytestmark = [pytest.mark.needs("browser"), pytest.mark.slow]

BACKSPACE = "\ue003"  # WebDriver's code for the key
EMPTY = ["", "text/plain; charset=utf-8", ""]
JSON = {"Content-Type": "application/json"}
NGINX = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    gzip on;
    gzip_types *;
    gzip_proxied any;
    gzip_min_length 1;
    server {
        listen 127.0.0.1:PORT;
        LOCATION
    }
}
"""


class Settings:
    pictures = ""  # a directory for screenshots of each state


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        yield cluster.nodes[0]


def open_keys(browser, node, query=""):
    browser.visit(f"http://{node.address}/ui/#keys{query}")
    browser.wait("[name=key]")


def fields(browser):
    return [browser.value(f"#editor [name={name}]") for name in ("value", "type", "ttl")]


def wait_value(browser, text):
    wait_for(lambda: browser.value("textarea") == text, 20, f"the value {text!r}")


def warns_before_unload(browser):
    return not browser.run("return dispatchEvent(new Event('beforeunload', {cancelable: true}))")


def close_dialog(browser, button):
    browser.wait("#question", "Discard your unsaved changes")
    browser.click(f"#dialog button[value='{button}']")


# ---- the opened key ----


@pytest.mark.tier(3)
def test_a_key_is_read_again_after_a_visit_to_another_view(browser, node):
    assert node.put("away", "granite").status == 201
    open_keys(browser, node)
    read_key(browser, "away", "7 bytes")
    browser.show("overview")
    assert node.put("away", "slate").status == 200
    browser.show("keys")
    wait_value(browser, "slate")
    browser.show("overview")
    assert node.request("DELETE", "/v1/kv/away").status == 200
    browser.show("keys")
    browser.wait("#result", "This key does not exist.")
    assert fields(browser) == EMPTY and browser.texts("#delete:disabled")


def test_a_key_outside_the_folder_is_followed_with_its_expiry(browser, node):
    assert node.put("outside", "granite").status == 201
    open_keys(browser, node)
    browser.type("[name=prefix]", "elsewhere/" + ENTER)
    browser.wait("#found", "There are no keys here.")
    read_key(browser, "outside", "7 bytes")
    assert node.put("outside?ttl=600", "slate").status == 200
    wait_value(browser, "slate")
    assert node.request("POST", "/v1/kv/outside?op=touch&ttl=9000").status == 200
    wait_for(lambda: int(fields(browser)[2]) > 8000, 20, "the new expiry")
    browser.type("textarea", "marble")
    assert node.request("DELETE", "/v1/kv/outside").status == 200
    browser.wait("#conflict", "has been deleted or has expired")
    browser.click("#overwrite")
    browser.wait("#question", "Create it as a key that never expires?")
    browser.click("#dialog button[value='']")
    assert node.get("outside").status == 404
    browser.type("[name=ttl]", "soon")
    browser.click("#overwrite")
    browser.wait("#result", "Refused", "ttl")
    browser.type("[name=ttl]", "5m")
    browser.click("#overwrite")
    browser.wait("#result", "Created.")
    stored = node.get("outside")
    assert stored.body == b"marble" and 200 < int(stored.headers["Trilith-TTL"]) <= 300


def test_a_conflict_shows_the_stored_value_and_its_true_cause(browser, node, tmp_path):
    for name in ("mine", "taken"):
        assert node.put(name, f"value of {name}").status == 201
    browser.devtools("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    open_keys(browser, node)
    read_key(browser, "mine", "13 bytes")
    browser.type("textarea", "marble")
    browser.call(browser.element("[name=key]") + "/value", {"text": "x" + BACKSPACE})
    browser.click("#write")
    browser.wait("#result", "Replaced.", "6 bytes")

    browser.type("[name=key]", "taken")
    browser.click("#write")
    browser.wait("#conflict", "This key exists already", "value of taken")
    assert node.put("taken", "<b>newer").status == 200
    browser.wait("#their-value", "<b>newer")
    browser.click("#download")
    file = tmp_path / "taken"
    wait_for(lambda: file.exists() and file.read_text() == "<b>newer", 20, "the stored value")
    assert browser.value("textarea") == "marble"


def test_a_missing_key_inherits_nothing_from_the_previous_key(browser, node):
    assert node.put("expiring?ttl=600", "{}", JSON).status == 201
    open_keys(browser, node)
    read_key(browser, "expiring", "2 bytes")
    assert fields(browser)[:2] == ["{}", "application/json"] and fields(browser)[2]
    read_key(browser, "missing", "This key does not exist.")
    assert fields(browser) == EMPTY
    browser.type("textarea", "granite")
    browser.click("#write")
    browser.wait("#result", "Created.")
    assert "Trilith-TTL" not in node.get("missing").headers

    # Without Read, the value is copied to the new name, but the old key's remaining time is not.
    read_key(browser, "expiring", "2 bytes")
    browser.type("[name=key]", "copied")
    browser.wait("#result", "This key has not been read.")
    browser.click("#write")
    browser.wait("#result", "Created.")
    assert node.get("copied").body == b"{}" and "Trilith-TTL" not in node.get("copied").headers


@pytest.mark.tier(3)
def test_a_missing_key_is_followed_without_failing_requests(browser, node):
    node.put("awaited-too", "slate")
    browser.visit(f"http://{node.address}/ui/#keys")
    browser.wait("[name=key]")
    read_key(browser, "awaited", "does not exist")
    browser.run("performance.clearResourceTimings()")
    statuses = """
    return performance.getEntriesByType("resource")
        .filter(({name}) => name.endsWith("awaited") && name.includes("/v1/kv"))
        .map(entry => entry.responseStatus);
    """
    wait_for(lambda: len(browser.run(statuses)) >= 2, 20, "two further reads")
    assert set(browser.run(statuses)) == {200}
    node.put("awaited", "flint")
    browser.wait("#result", "5 bytes")


def test_a_forbidden_key_has_empty_fields_and_the_token_is_named(browser, new_cluster):
    node = new_cluster(3, NODE_OPTIONS, secured=True).nodes[0]
    assert node.put("shop/stone?ttl=600", "{}", JSON).status == 201
    browser.visit(f"https://{node.address}/ui/#keys")
    sign_in(browser, add_token(node, "<b>shop", read=["shop/"], write=["shop/"]))
    read_key(browser, "shop/stone", "2 bytes")
    read_key(browser, "secret", "may not read")
    assert fields(browser) == EMPTY
    assert browser.text("#caller") == "Signed in as <b>shop"

    # An unsaved text outlasts the token.
    read_key(browser, "shop/stone", "2 bytes")
    browser.type("textarea", "[1]")
    assert node.request("DELETE", "/v1/tokens/" + quote("<b>shop")).status == 200
    browser.wait("#refused", "no longer accepts")
    sign_in(browser, add_token(node, "clerk", read=["shop/"], write=["shop/"]))
    browser.wait("#caller", "Signed in as clerk")
    browser.click("#write")
    browser.wait("#result", "Replaced.")
    assert node.get("shop/stone").body == b"[1]"

    browser.type("textarea", "[2]")
    browser.click("#sign-out")
    close_dialog(browser, "yes")
    browser.wait("#login", "Sign in")
    assert browser.run("return location.hash") == "#keys?prefix="


@pytest.mark.tier(3)
def test_unsaved_text_is_dropped_only_on_request(browser, node):
    for name in ("one", "two"):
        assert node.put(f"draft/{name}", name).status == 201
    open_keys(browser, node)
    browser.type("[name=prefix]", "draft/" + ENTER)
    browser.wait_count("#key-list .key", 2)
    browser.click("#key-list li:first-child .key")
    wait_value(browser, "one")
    assert not warns_before_unload(browser)
    browser.type("textarea", "unsaved")
    assert warns_before_unload(browser)
    url = browser.run("return location.href")
    for attempt in (
        lambda: browser.click("#key-list li:last-child .key"),
        lambda: browser.click("#new-key"),
        lambda: browser.click("#reader button"),
        lambda: browser.run("location.hash = '#keys?prefix=draft/&key=draft/two'"),
    ):
        attempt()
        close_dialog(browser, "")
        wait_for(lambda: browser.run("return location.href") == url, 20, "the URL of the key")
        assert (browser.value("[name=key]"), browser.value("textarea")) == ("draft/one", "unsaved")
    browser.show("overview")
    browser.show("keys")
    assert browser.value("textarea") == "unsaved"
    browser.click("#key-list li:last-child .key")
    close_dialog(browser, "yes")
    wait_value(browser, "two")
    assert not warns_before_unload(browser)


def test_unsaved_text_is_neither_lost_nor_written_in_another_cluster(browser, new_cluster):
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    revision = node.put("stone", "granite").revision
    open_keys(browser, node)
    read_key(browser, "stone", "7 bytes")
    browser.type("textarea", "unsaved")
    node.kill()
    node.empty()
    node.start()
    cluster.wait_ready()
    assert node.put("stone", "chalk").revision == revision
    browser.wait_summary("bad", "This node now belongs to another cluster.")
    browser.click("#write")
    browser.wait("#result", "Nothing was written")
    assert browser.value("textarea") == "unsaved" and node.get("stone").body == b"chalk"


# ---- names, places and values ----


@pytest.mark.tier(3)
def test_the_url_keeps_the_folder_and_the_key(browser, node):
    key = "a b&c+%41/größe#1?".encode() + b"\xff"
    assert node.put(quote(key, safe=""), "granite").status == 201
    open_keys(browser, node)
    browser.wait("#key-list", "a b&c+%41/")
    browser.click("#key-list li:first-child .folder")
    browser.wait("#key-list .key")
    browser.click("#key-list .key")
    wait_value(browser, "granite")
    browser.show("overview")
    browser.show("keys")
    browser.call("/refresh")
    browser.wait("#key-list [aria-current=true]")
    wait_value(browser, "granite")
    assert browser.value("[name=prefix]") == "a b&c+%41/"

    open_keys(browser, node, "?prefix=a%20b%26c+%2541/")
    browser.wait("#key-list .key")
    browser.click("#key-list .key")
    wait_value(browser, "granite")
    browser.click("#crumbs :first-child")
    browser.wait("#key-list .folder")
    browser.call("/back")
    browser.wait("#key-list [aria-current=true]")
    browser.call("/back")
    wait_value(browser, "")


@pytest.mark.tier(3)
def test_similar_keys_look_different_and_can_be_typed(browser, node):
    names = ["a b", "a b ", " a b", "a  b", "a\u00a0b", "a\u200db", "ab", "a\nb", r"a\x0ab"]
    names += [r"a\x5cx0ab", "a\\b", "\u00e9", "e\u0301"]
    for number, name in enumerate(names):
        assert node.put(quote(f"like/{name}", safe=""), str(number)).status == 201
    open_keys(browser, node)
    browser.type("[name=prefix]", "like/" + ENTER)
    shown = browser.wait_count("#key-list .bytes", len(names))
    assert len({" ".join(text.split()) for text in shown}) == len(names), shown
    assert [text for text in shown if not text.isascii()] == ["\u00e9"]
    assert {"a b", "a\\b", r"a b\x20"} <= set(shown)
    for name, text in zip(sorted(names, key=str.encode), shown, strict=True):
        browser.type("[name=key]", f"like/{text}{ENTER}")
        wait_value(browser, str(names.index(name)))


def test_a_number_and_utf16_are_binary(browser, node):
    open_keys(browser, node)
    for key, value in (("number", (55).to_bytes(8, "little")), ("wide", "ab".encode("utf-16-le"))):
        assert node.put(key, value).status == 201
        read_key(browser, key, f"{len(value)} bytes. The value is binary")
        assert browser.value("textarea") == value.hex(" ")
        assert len(browser.texts("textarea:read-only, #write:disabled")) == 2


def test_invisible_characters_are_shown_and_kept(browser, node):
    open_keys(browser, node)
    for number, (value, shown) in enumerate(
        (
            ("ok\u202e\u200b\t\\x41 é\r\n", "ok\\xe2\\x80\\xae\\xe2\\x80\\x8b\t\\x5cx41 é\n"),
            ("mixed\r\nends\n", "mixed\\x0d\nends\n"),
            ("plain\t\\x41 é\r\n", "plain\t\\x41 é\n"),
        )
    ):
        key = f"invisible/{number}"
        assert node.put(key, value.encode()).status == 201
        read_key(browser, key, f"{len(value.encode())} bytes")
        assert browser.value("textarea") == shown
        assert ("invisible characters" in browser.text("#result")) == ("plain" not in value)
        browser.call(browser.element("textarea") + "/value", {"text": "!"})
        browser.click("#write")
        browser.wait("#result", "Replaced.")
        assert node.get(key).body == f"{value}!".encode()
        if number == 0:
            browser.inspect("invisible")


def test_only_an_edit_is_a_draft_and_a_deletion_warns_of_it(browser, node):
    assert node.put("clicked", "granite").status == 201
    open_keys(browser, node)
    read_key(browser, "clicked", "7 bytes")
    browser.click("textarea")
    assert node.put("clicked", "slate").status == 200
    wait_value(browser, "slate")
    assert browser.has_focus("textarea") and not browser.texts("#conflict")

    browser.click("#delete")
    assert browser.wait("#question") == ["Delete clicked?"]
    browser.click("#dialog button[value='']")
    browser.type("textarea", "unsaved")
    browser.click("#delete")
    browser.wait("#question", "Your unsaved changes in the editor will be discarded.")
    browser.click("#yes")
    browser.wait("#result", "Deleted.")
    assert browser.has_focus("#editor"), "the disabled button has passed on the focus"


def test_the_focus_passes_from_a_deleted_row_to_its_neighbor(browser, node):
    for name in "abc":
        assert node.put(f"rows/{name}", name).status == 201
    open_keys(browser, node, "?prefix=rows/")
    browser.wait_count("#key-list li", 3)
    browser.run("document.querySelector('#key-list li:nth-child(2) button').focus()")
    for name, focused in (("b", ["c"]), ("c", ["a"]), ("a", [])):
        assert node.request("DELETE", f"/v1/kv/rows/{name}").status == 200
        browser.wait_until(
            "#key-list .bytes", lambda names, gone=name: gone not in names, "the deletion"
        )
        assert browser.texts("#key-list :focus .bytes") == focused
    assert browser.has_focus("#key-list")


def test_a_token_is_offered_only_what_it_may_do(browser, new_cluster):
    node = new_cluster(1, NODE_OPTIONS, secured=True).nodes[0]
    keep_versions(node, "prices/", 5)
    for key, value in (("prices/stone", "7"), ("prices/stone", "8"), ("motd", "hello")):
        node.put(key, value)
    token = add_token(node, "clerk", read=["prices/", "shop/old/"], write=["shop/"])
    permission = {"permType": "READ", "key": base64.b64encode(b"motd").decode()}
    for call, body in (
        ("role/add", {"name": "greeter"}),
        ("role/grant", {"name": "greeter", "perm": permission}),
        ("user/grant", {"user": "clerk", "role": "greeter"}),
    ):
        expect(node.request("POST", f"/v3/auth/{call}", json.dumps(body)), 200)
    browser.visit(f"https://{node.address}/ui/#faults")
    enter_token(browser, token)
    browser.wait("#no-view", "Only a token with the right admin")
    assert not browser.texts("#end-faults")

    browser.show("keys")
    assert browser.wait_count("#readable button", 3) == ["motd", "prices/", "shop/"]
    browser.inspect("readable", ["401", "403"])
    browser.click("#readable :nth-child(1)")
    wait_value(browser, "hello")
    browser.wait("#versions-note", "This name has no versions.")
    browser.click("#readable :nth-child(2)")
    browser.press("#key-list .key")
    browser.wait_count("#version-list li", 2)
    actions = "#editor button:enabled, #version-list button"
    assert browser.texts(actions) == ["Download", "Copy read as curl"]
    assert "may not write" in browser.text("#result") and browser.texts("textarea:read-only")
    for key in ("shop/stone", ".trilith/hosts/shop/web1"):
        browser.type("[name=key]", key)
        browser.press("#write")
        browser.wait("#result", "Created.")

    expect(node.request("PUT", "/v1/tokens/clerk/rights", '{"read":["shop/"]}'), 200)
    browser.run("const now = performance.now(); performance.now = () => now + 60000")
    browser.wait_count("#new-key, #write:enabled, #delete:enabled", 0)


def test_a_binary_value_is_downloaded(browser, node, tmp_path):
    value = bytes(range(256)) * 4096
    assert node.put("files/stone.bin", value, {"Content-Type": "text/html"}).status == 201
    browser.devtools("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    open_keys(browser, node)
    read_key(browser, "files/stone.bin", "The value is binary")
    browser.click("#download")
    file = tmp_path / "stone.bin"
    wait_for(lambda: file.exists() and file.stat().st_size == len(value), 20, "the file")
    assert file.read_bytes() == value
    browser.inspect("binary")


@pytest.mark.tier(3)
def test_the_keys_of_a_frozen_node_are_in_doubt(browser, new_cluster):
    node = new_cluster(1).nodes[0]
    assert node.put("stone", "granite").status == 201
    open_keys(browser, node)
    read_key(browser, "stone", "7 bytes")
    browser.wait("#found", "follows changes")
    node.pause()
    browser.wait("#result", "Checking whether the key has changed")
    browser.wait("#found", "The list is that of ")
    node.resume()
    browser.wait("#found", "follows changes")
    browser.wait_until("#doubt", lambda texts: not any(texts), "a confirmation")


@pytest.mark.tier(3)
def test_the_retries_of_the_view_are_not_errors_of_the_cluster(browser, new_cluster):
    cluster = new_cluster(3, ["--request-timeout", "1s"])
    own, *others = cluster.nodes
    assert own.put("stone?ttl=110", "granite").status == 201
    open_keys(browser, own)
    browser.wait("#key-list", "stone")
    read_key(browser, "stone", "7 bytes")
    for node in others:
        node.kill()

    def failures():
        """Returns the number of failed requests in each family but that of the health checks."""
        pattern = r'trilith_http_requests_total\{family="(?!health)(\w+)".*status="(5..|429)"'
        found = {}
        for name, count in own.metrics().items():
            if (match := re.match(pattern, name)) and count > 0:
                found[match[1]] = found.get(match[1], 0) + count
        return found

    browser.wait("#found.warn")
    row = browser.text("#key-list")
    wait_for(lambda: sum(failures().values()) >= 6, 60, "the retries")
    assert browser.text("#key-list") == row, "a TTL does not run without a leader"
    history = own.request("GET", "/v1/overview/history").json()["nodes"][0]
    assert not any(sample["errors"] for sample in history["samples"])
    assert list(failures()) == ["background"]
    browser.wait("#found", "The list is that of ")
    browser.wait("#result", "7 bytes", "The key may have changed")
    assert others[0].start() and browser.wait("#found", "follows changes")
    browser.wait_until("#result", lambda texts: "may have" not in texts[0], "a confirmation")


# ---- behind proxies ----


class FailingProxy(http.server.BaseHTTPRequestHandler):
    """A reverse proxy without watches. `server.rule` gets the method of each request for the key
    `flaky` when the node has responded, and returns the status to send instead, or None."""

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        if "/v1/watch" in self.path:
            return self.send_error(404)
        response = self.server.node.request(self.command, self.path, body, dict(self.headers))
        status = self.server.rule(self.command) if "/kv/flaky" in self.path else None
        self.send_response_only(status or response.status)
        for name, value in response.headers.items():
            if status is None and name != "Connection":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(response.body if status is None else b"<p>A page of the proxy</p>")

    def log_message(self, *_):
        pass

    do_GET = do_HEAD = do_PUT = do_DELETE = serve


@pytest.fixture
def proxy(browser, node):
    """A proxy through which the browser has opened the key `flaky`."""
    node.put("flaky", "granite")
    with serving(FailingProxy) as server:
        server.node, server.rule, server.handle_error = node, lambda _: None, lambda *_: None
        browser.visit(f"http://127.0.0.1:{server.server_port}/ui/#keys")
        browser.wait("[name=key]")
        read_key(browser, "flaky", "7 bytes")
        yield server


@pytest.mark.tier(3)
def test_a_write_is_reported_even_if_the_read_after_it_fails(browser, node, proxy):
    methods = set()
    proxy.rule = lambda method: 503 if method != "PUT" and "PUT" in methods else methods.add(method)
    browser.type("textarea", "marble")
    browser.click("#write")
    browser.wait("#result", "Replaced.", "The key may have changed", "status 503")
    assert "Refused" not in browser.text("#result") and node.get("flaky").body == b"marble"
    assert not warns_before_unload(browser)
    browser.inspect("unconfirmed", ["503", "404"])

    # Nothing is sent without the key's present expiry, so the outcome is known.
    browser.type("textarea", "slate")
    browser.click("#write")
    browser.wait("#result", "Nothing was written")
    assert node.get("flaky").body == b"marble"

    # The page knows the revision of its own write, so the next write has no conflict.
    proxy.rule = lambda _: None
    browser.click("#write")
    browser.wait("#result", "Replaced.", "5 bytes")
    assert node.get("flaky").body == b"slate"


@pytest.mark.tier(3)
@pytest.mark.parametrize("status", [200, 500, 504])
def test_a_response_of_the_proxy_leaves_the_outcome_unknown(browser, proxy, status):
    proxy.rule = lambda method: status if method == "PUT" else None
    browser.type("textarea", "marble")
    browser.click("#write")
    browser.wait("#result", "The outcome is unknown")
    browser.wait("#conflict", "possibly because your request has taken effect")
    assert browser.value("textarea") == "marble"


def test_the_list_is_kept_current_without_a_watch(browser, node, proxy):
    browser.wait("#found", "The list is read every 5 s.")
    assert node.put("0-unwatched", "granite").status == 201
    browser.wait("#key-list", "0-unwatched")
    assert node.request("DELETE", "/v1/kv/0-unwatched").status == 200


@contextlib.contextmanager
def nginx(directory, location):
    """Yields the port of an nginx that has the location."""
    (port,) = free_ports(1)
    path = directory / "nginx.conf"
    path.write_text(NGINX.replace("PORT", str(port)).replace("LOCATION", location))
    command = ["nginx", "-p", directory, "-c", path, "-e", directory / "error.log"]
    with subprocess.Popen(command) as process:
        try:
            url = f"http://127.0.0.1:{port}/"
            wait_for(lambda: succeeds("curl", "--noproxy", "*", url), 20, "nginx")
            yield port
        finally:
            process.terminate()


@pytest.mark.tier(3)
@pytest.mark.needs("nginx", "curl")
@pytest.mark.parametrize("path", ["/", "/db/"])
def test_the_dashboard_works_behind_nginx(browser, new_cluster, tmp_path, path):
    cluster = new_cluster(3, NODE_OPTIONS)
    own, *others = cluster.nodes
    manual = Path(ROOT, "docs/operations/configure.md").read_text()
    location = re.search(r"```nginx\n(.*?)```", manual, re.S)[1]
    location = location.replace("location /", f"location {path}")
    location = location.replace("127.0.0.1:8081", own.address + ("" if path == "/" else "/"))
    key = "x//../stone"
    assert own.put(quote(key, safe=""), "granite").status == 201
    with nginx(tmp_path, location) as port:
        browser.visit(f"http://127.0.0.1:{port}{path}ui/#keys")
        browser.wait_healthy()
        browser.wait("#found", "follows changes as they happen")
        read_key(browser, key, "7 bytes")
        assert own.put(quote(key, safe=""), "slate").status == 200
        wait_value(browser, "slate")
        browser.type("textarea", "marble")
        browser.click("#write")
        browser.wait("#result", "Replaced.", "6 bytes")
        assert own.get(quote(key, safe="")).body == b"marble"
        browser.call("/refresh")
        wait_value(browser, "marble")

        browser.wait_healthy()
        own.kill()
        browser.wait_summary("bad", "A proxy responds with status 502.")
        browser.wait("#old", "The state below is old")
        browser.wait("#result", "The key may have changed")
        assert sorted(browser.texts("#others a")) == sorted(node.address for node in others)
        own.start()
        browser.wait_healthy()
        browser.wait("#found", "follows changes as they happen")
        assert not browser.text("#old")
