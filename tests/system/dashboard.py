#!/usr/bin/python3
"""The dashboard in a browser: what it shows of a healthy cluster, without a node and without a quorum; keys are read,
written and deleted; a key, a value and a content type that are markup remain text; the leadership is moved. The
editor also works behind a proxy that compresses responses. A secured node asks for a token, and shows what the token may
see. A page of another origin can neither change nor read anything, on an open node and on a secured one.

Needs Chromium and its driver (Debian: chromium, chromium-driver), and is skipped without them.
"""
import gzip
import http.client
import http.server
import json
import os
import subprocess
import threading

from cluster import Cluster, run_trilith, wait_for
from needs import need_programs

MARKUP = "<img src=x onerror=alert(1)>"
# Nothing but the nodes is asked.
OPTIONS = ("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
           "--disable-component-update", "--disable-sync", "--no-proxy-server",
           "--host-resolver-rules=MAP hostile.example 127.0.0.1")
ENTER = "\ue007"                    # the key, in WebDriver
# Values that a browser would run or show: their types and bodies.
VALUES = {
    "script": ("text/javascript", "window.stolen = 'granite';"),
    "image": ("image/svg+xml", '<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7"/>'),
    "page": ("text/html", "<p>granite</p><script>document.title = 'ran'</script>"),
}
# Returns the ways in which the page has learned something about the values below a URL.
READ = """
const base = arguments[0], learned = [];
const embed = (tag, key) => new Promise(resolve => {
    const element = Object.assign(document.createElement(tag), {src: base + key});
    element.onload = element.onerror = () => resolve(element);
    document.body.append(element);
});
return (async () => {
    await fetch(base + "page", {credentials: "include"}).then(() => learned.push("fetch"), () => {});
    await embed("script", "script");
    if (window.stolen) learned.push("script");
    if ((await embed("img", "image")).naturalWidth > 0) learned.push("img");
    if ((await embed("iframe", "page")).contentDocument?.body.textContent.includes("granite")) learned.push("iframe");
    return learned;
})();
"""
# Sends a POST in each of the three ways that need no permission of the server.
WRITE = """
const [url, body] = arguments;
fetch(url, {method: "POST", mode: "no-cors", credentials: "include", body}).catch(() => {});
navigator.sendBeacon(url, body);
document.body.innerHTML = '<iframe name="sink"></iframe><form method="post" enctype="text/plain" target="sink"></form>';
document.forms[0].action = url;
document.forms[0].submit();
"""


class Browser:
    """A session of WebDriver (w3.org/TR/webdriver2), in which a user's steps are requests."""

    def __init__(self, programs, directory):
        chromium, driver = programs
        self.process = subprocess.Popen([driver, "--port=0"], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
                                        text=True)
        line = next(line for line in self.process.stdout if "successfully on port" in line)
        self.port = int(line.split()[-1].strip("."))
        arguments = [*OPTIONS, f"--user-data-dir={directory}", *["--no-sandbox"] * (os.geteuid() == 0)]
        self.path = "/session"
        options = {"goog:chromeOptions": {"binary": chromium, "args": arguments}, "acceptInsecureCerts": True}
        self.path += "/" + self.call("", {"capabilities": {"alwaysMatch": options}})["sessionId"]

    def call(self, command, body=None, method="POST"):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)
        try:
            connection.request(method, self.path + command, json.dumps(body or {}) if method == "POST" else None)
            answer = connection.getresponse()
            value = json.loads(answer.read())["value"]
        finally:
            connection.close()
        assert answer.status == 200, (command, body, value)
        return value

    def close(self):
        self.call("", method="DELETE")
        self.process.terminate()
        self.process.wait()

    def run(self, script, *arguments):
        return self.call("/execute/sync", {"script": script, "args": arguments})

    def open(self, url):
        self.call("/url", {"url": url})

    def element(self, selector):
        (identifier,) = self.call("/element", {"using": "css selector", "value": selector}).values()
        return "/element/" + identifier

    def click(self, selector):
        self.call(self.element(selector) + "/click")

    def type(self, selector, text):
        element = self.element(selector)
        self.call(element + "/clear")
        self.call(element + "/value", {"text": text})

    def text(self, selector):
        """Returns "" for an element that is not shown, also while the page is loading."""
        return self.run("const e = document.querySelector(arguments[0]); return e?.checkVisibility() ? e.textContent : ''",
                        selector)

    def wait(self, selector, text):
        seen = []

        def is_shown():
            seen[:] = [self.text(selector)]
            return text in seen[0]

        try:
            wait_for(is_shown, 20, f"{text!r} in {selector}")
        except AssertionError as error:
            raise AssertionError(f"{error}: {seen}") from None


class Proxy(http.server.BaseHTTPRequestHandler):
    """Passes requests to server.node. Like nginx, it compresses responses, weakens their ETag and sends no length."""

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        response = self.server.node.request(self.command, self.path, body, dict(self.headers))
        self.send_response_only(response.status)
        for name, value in response.headers.items():
            if name not in ("Content-Length", "Connection"):
                self.send_header(name, "W/" + value if name == "ETag" else value)
        self.send_header("Content-Encoding", "gzip")
        self.end_headers()
        self.wfile.write(gzip.compress(response.body))

    do_GET = do_PUT = do_DELETE = serve


def check_editor_works_behind_a_compressing_proxy(browser, node, address):
    assert node.put("proxied", "granite " * 10, {"Content-Type": "text/plain"}).status == 201
    browser.open(f"http://{address}/")
    browser.wait("#health", "All nodes are up")
    browser.type("[name=key]", "proxied")
    browser.click("#reader button")
    browser.wait("#result", f"Revision {node.get('proxied').revision}, 80 bytes")
    browser.type("textarea", "marble")
    browser.click("#write")
    browser.wait("#result", "Replaced")
    assert node.get("proxied").body == b"marble"
    browser.click("#delete")
    browser.click("#yes")
    browser.wait("#result", "Deleted")


def check_proxy(browser, node):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        proxy.node = node
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        check_editor_works_behind_a_compressing_proxy(browser, node, f"127.0.0.1:{proxy.server_port}")
        browser.open("about:blank")
        proxy.shutdown()


def check_keys(browser, node):
    """Nothing is overwritten that was not read, and nothing that is stored becomes markup."""
    assert node.request("PUT", "/v1/kv/%3Cimg%20src%3Dx%20onerror%3Dalert(1)%3E", MARKUP,
                        {"Content-Type": "text/html"}).status == 201
    assert node.put("binary", b"\xff\0").status == 201
    browser.click("#browse button")
    browser.wait("#keys", MARKUP)
    browser.click("#keys li:first-child button")
    browser.wait("#result", f"{len(MARKUP)} bytes")
    assert browser.run("return document.querySelector('textarea').value") == MARKUP
    browser.wait("#log", MARKUP)
    assert browser.run("return document.querySelectorAll('main img').length") == 0

    browser.type("[name=key]", "binary")
    browser.click("#reader button")
    browser.wait("#result", "binary")
    assert browser.run("return document.querySelector('textarea').value") == "ff 00"
    assert browser.run("return document.getElementById('write').disabled")

    browser.type("[name=key]", "stone")
    browser.type("textarea", "granite")
    browser.click("#write")
    browser.wait("#result", "Created")
    assert node.get("stone").body == b"granite"
    assert node.put("stone", "slate").status == 200      # by another client
    browser.type("textarea", "marble")
    browser.click("#write")
    browser.wait("#result", "has changed")
    assert node.get("stone").body == b"slate"
    browser.click("#reader button")
    browser.wait("#result", "5 bytes")
    browser.click("#delete")
    browser.click("#yes")
    browser.wait("#result", "Deleted")
    assert node.get("stone").status == 404


def check_leadership(browser, cluster):
    leader = cluster.leader()
    browser.wait("#nodes .good", leader.address)
    browser.click("#nodes button:not([hidden])")
    browser.click("#yes")
    browser.wait("#moved", "was moved to")
    assert cluster.leader() is not leader


def full_disks_are_not_shown_as_a_lost_quorum(browser, cluster):
    def set_full(is_full):
        for node in cluster.nodes:
            assert run_trilith([node], "fault", "fullDisk", "on" if is_full else "off").returncode == 0

    set_full(True)
    browser.wait("#health", "New data is refused")
    browser.wait("#health", "Disk full on ")
    set_full(False)
    browser.wait("#health", "All nodes are up. Can lose 1 more node.")


# ---- pages of other origins ----

class HostileSite(http.server.BaseHTTPRequestHandler):
    """Serves an empty page, and VALUES without any protection."""

    def do_GET(self):
        media_type, body = VALUES.get(self.path[1:], ("text/html", "<body>"))
        self.send_response_only(200)
        self.send_header("Content-Type", media_type)
        self.end_headers()
        self.wfile.write(body.encode())


def denied_count(node, code):
    return node.metrics()[f'trilith_http_denied_total{{code="{code}"}}']


def check_other_origins(browser, node, scheme, code):
    """The node's count of refusals with this code shows that the browser has really sent the writes."""
    base = f"{scheme}://{node.address}/v1/kv/"
    for key, (media_type, body) in VALUES.items():
        assert node.put(key, body, {"Content-Type": media_type}).status == 201
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), HostileSite) as site:
        threading.Thread(target=site.serve_forever, daemon=True).start()
        for host in ("hostile.example", "127.0.0.1"):       # another site, and another port of the node's own
            page = f"http://{host}:{site.server_port}/"
            browser.open(page)
            assert browser.run(READ, page) == ["fetch", "script", "img", "iframe"], "unprotected values can be read"
            browser.open(page)
            learned = browser.run(READ, base)
            assert learned == [], (host, learned)
            wanted = denied_count(node, code) + 3
            browser.run(WRITE, base + "forged?op=append", "x")
            wait_for(lambda: denied_count(node, code) >= wanted or node.get("forged").status != 404, 20, "the writes")
            assert node.get("forged").status == 404, host
        browser.open(page + "page")
        assert browser.run("return document.title") == "ran", "an unprotected page runs"
        browser.open("about:blank")
        site.shutdown()


def check_stored_page_does_not_run(browser, node):
    browser.open(f"http://{node.address}/v1/kv/page")
    assert browser.text("p") == "granite"
    assert browser.run("return [document.title, origin]") == ["", "null"]


def check_rebinding(browser, node, scheme, status):
    """After DNS rebinding the hostile page has the same origin as the node's files under the hostile name."""
    browser.open(f"{scheme}://hostile.example:{node.port}/ui/")
    for method, path in (("GET", "/v1/kv/page"), ("GET", "/v1/kv"), ("PUT", "/v1/kv/forged")):
        got = browser.run("return fetch(arguments[1], {method: arguments[0]}).then(r => r.status)", method, path)
        assert got == status, (method, path, got)
    assert node.get("forged").status == 404


# ---- tokens ----

def add_token(node, name, **rights):
    response = node.request("POST", "/v1/tokens", json.dumps({"name": name, **rights}))
    assert response.status == 201, response
    return response.json()["token"]


def enter_token(browser, token):
    browser.wait("#login", "Sign in")
    assert browser.run("return document.activeElement.type") == "password"
    browser.type("#token", token + ENTER)


def sign_in(browser, token):
    enter_token(browser, token)
    browser.wait("#health", "All nodes are up")
    assert not browser.text("#login") and not browser.text("#open")


def check_login(browser, node, root):
    browser.open(f"https://{node.address}/")
    history = browser.run("return history.length")
    enter_token(browser, "gränite")
    browser.wait("#refused", "64 hex digits")
    enter_token(browser, "trl_" + 64 * "0")
    browser.wait("#refused", "the token is unknown")
    assert not browser.text("#health") and browser.run("return sessionStorage.length") == 0
    assert browser.call(browser.element("#token") + "/computedlabel", method="GET").strip() == "Token"
    sign_in(browser, root)
    assert browser.run("return [location.href, history.length, document.cookie, localStorage.length]") == \
        [f"https://{node.address}/ui/", history, "", 0]
    assert browser.run("return [...document.querySelectorAll('#nodes a')].map(a => a.protocol)") == ["https:"] * 3
    browser.call("/refresh")
    browser.wait("#health", "All nodes are up")
    check_keys(browser, node)


def check_sign_out(browser, node):
    browser.open(f"https://{node.address}/")
    browser.wait("#keys", "binary")
    browser.click("#sign-out")
    browser.wait("#login", "Sign in")
    assert browser.run("return [sessionStorage.length, document.getElementById('keys').textContent]") == [0, ""]


def check_limited_token(browser, node):
    assert node.put("shop/stone", "granite").status == 201
    sign_in(browser, add_token(node, "shop", read=["shop/"]))
    browser.wait("#log-forbidden", "admin")
    browser.wait("#found", "may not list")
    wait_for(lambda: browser.run("return !document.querySelector('#nodes button:not([hidden])')"), 20, "no Make leader")
    assert browser.run("return document.querySelectorAll('.bad, .stale').length") == 0, "a false alarm"
    browser.type("[name=prefix]", "shop/" + ENTER)
    browser.wait("#keys", "shop/stone")
    browser.click("#keys button")
    browser.wait("#result", "7 bytes")
    browser.click("#write")
    browser.wait("#result", "may not write")
    assert node.request("DELETE", "/v1/tokens/shop").status == 200
    browser.wait("#refused", "no longer accepts")
    assert not browser.text("#keys") and browser.run("return sessionStorage.length") == 0


def check_open_cluster(browser, cluster):
    one, two, three = cluster.nodes
    check_proxy(browser, one)
    browser.open(f"http://{one.address}/")
    browser.wait("#health", "All nodes are up. Can lose 1 more node.")
    assert browser.run("return location.pathname") == "/ui/"
    assert "This node is open" in browser.text("#open") and not browser.text("#login") and not browser.text("#sign-out")
    check_keys(browser, one)
    check_leadership(browser, cluster)
    check_other_origins(browser, one, "http", "foreign_origin")
    check_stored_page_does_not_run(browser, one)
    check_rebinding(browser, one, "http", 421)
    browser.wait("#health", "add the name to --alias")
    browser.open(f"http://{one.address}/")
    full_disks_are_not_shown_as_a_lost_quorum(browser, cluster)
    two.kill()
    browser.wait("#health", "1 node is down. Cannot lose another node.")
    three.kill()
    browser.wait("#health", "No quorum")
    one.kill()
    browser.wait("#health", "does not answer")


def check_secured_cluster(browser, cluster):
    """The hostile pages are opened in the tab in which the operator has signed in."""
    node = cluster.nodes[0]
    check_login(browser, node, cluster.keys.root)
    check_other_origins(browser, node, "https", "unauthenticated")
    check_rebinding(browser, node, "https", 401)
    check_sign_out(browser, node)
    check_limited_token(browser, node)


def main():
    programs = need_programs("chromium", "chromedriver")
    for check, secured in ((check_open_cluster, False), (check_secured_cluster, True)):
        with Cluster(3, options=["--enable-fault-injection"], secured=secured) as cluster:
            browser = Browser(programs, os.path.join(cluster.dir, "browser"))
            try:
                check(browser, cluster)
            finally:
                browser.close()
    print("dashboard: keys, leadership and lost nodes are shown as they are; tokens work; other origins achieve nothing")


if __name__ == "__main__":
    main()
