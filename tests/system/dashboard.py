#!/usr/bin/python3
"""The dashboard in a browser: what it shows of a healthy cluster, without a node and without a quorum; keys are read,
written and deleted; a key, a value and a content type that are markup remain text; the leadership is moved. The
editor also works behind a proxy that compresses responses.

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
           "--disable-component-update", "--disable-sync")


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
        options = {"goog:chromeOptions": {"binary": chromium, "args": arguments}}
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
        return self.run("return document.querySelector(arguments[0]).textContent", selector)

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
    browser.call("/url", {"url": f"http://{address}/"})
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
        browser.call("/url", {"url": "about:blank"})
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


def main():
    programs = need_programs("chromium", "chromedriver")
    with Cluster(3, options=["--enable-fault-injection"]) as cluster:
        one, two, three = cluster.nodes
        browser = Browser(programs, os.path.join(cluster.dir, "browser"))
        try:
            check_proxy(browser, one)
            browser.call("/url", {"url": f"http://{one.address}/"})
            browser.wait("#health", "All nodes are up. Can lose 1 more node.")
            assert browser.run("return location.pathname") == "/ui/"
            check_keys(browser, one)
            check_leadership(browser, cluster)
            full_disks_are_not_shown_as_a_lost_quorum(browser, cluster)
            two.kill()
            browser.wait("#health", "1 node is down. Cannot lose another node.")
            three.kill()
            browser.wait("#health", "No quorum")
            one.kill()
            browser.wait("#health", "does not answer")
        finally:
            browser.close()
    print("dashboard: keys, leadership and lost nodes are shown as they are")


if __name__ == "__main__":
    main()
