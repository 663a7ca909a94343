"""What the tests of the dashboard share: a browser that checks each state, and common steps."""

import contextlib
import http.server
import json
import os
import re
import threading
import time

from lib.browser import DESKTOP, ENTER, PHONE, Browser, fetch_axe
from lib.cluster import wait_for
from lib.needs import obstacle

# The long election timeout lets a write reach an isolated leader before it steps down, even on a
# busy machine.
NODE_OPTIONS = ["--enable-fault-injection", "--election-timeout", "1s", "--request-timeout", "3s"]
NO_CONNECTION = "net::ERR_"
# This JavaScript returns the page's accessibility violations. The dark scheme differs only in
# color, so only the color rules apply to it.
AXE = """
const options = {resultTypes: ["violations"]};
if (arguments[0] === "dark") options.runOnly = ["color-contrast", "link-in-text-block"];
return axe.run(options).then(({violations}) =>
    violations.map(({id, nodes}) => [id, nodes[0].html, nodes[0].failureSummary]));
"""
# This JavaScript records in window.summaries each health summary that the dashboard shows.
RECORD_SUMMARIES = """
const summary = document.getElementById("summary"), moves = document.getElementById("moves-bar");
window.summaries = [];
const record = () =>
    summaries.push([summary.className, summary.innerText, moves.checkVisibility()]);
new MutationObserver(record)
    .observe(summary, {subtree: true, childList: true, characterData: true});
"""


class Dashboard(Browser):
    """A browser that knows the dashboard. `pictures` is a directory for screenshots, or empty."""

    def __init__(self, pictures):
        self.axe, self.pictures = None if obstacle("npm") else fetch_axe(), pictures

    def visit(self, url):
        self.open("about:blank")
        self.console_errors()
        self.open(url)

    def wait_summary(self, kind, *parts):
        self.wait(f"#summary.{kind}", *parts)

    def wait_healthy(self):
        self.wait_summary("good", "All nodes are up")

    def inspect(self, name, failures=()):
        """Checks the current page for console errors, accessibility and layout. `failures` has
        patterns for requests that are expected to fail."""
        if self.axe and not self.run("return 'axe' in window"):
            self.run(self.axe)
        for scheme in ("dark", "light"):
            self.set_scheme(scheme)
            violations = self.run(AXE, scheme) if self.axe else []
            assert not violations, f"{name}, {scheme}: {violations}"
            self.save(f"{name}-{scheme}")
        self.resize(*PHONE)
        self.save(f"{name}-phone")
        wait_for(
            lambda: self.run("return document.documentElement.scrollWidth <= innerWidth"),
            5,
            f"{name} to fit a phone",
        )
        self.resize(*DESKTOP)
        errors = [
            error
            for error in self.console_errors()
            if error["source"] != "network"
            or not any(re.search(f, error["message"]) for f in failures)
        ]
        assert not errors, f"{name}: {errors}"

    def save(self, name):
        if self.pictures:
            # The dashboard resizes its charts and columns only at its next refresh.
            time.sleep(1.2)
            self.save_screenshot(os.path.join(self.pictures, name + ".png"))

    def press(self, selector):
        """Clicks an element when it is shown and enabled."""
        self.wait(selector + ":enabled")
        self.click(selector)


def read_key(browser, key, result):
    browser.type("[name=key]", key + ENTER)
    browser.wait("#result", result)


@contextlib.contextmanager
def serving(handler):
    """Yields a running HTTP server."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def add_token(node, name, **rights):
    response = node.request("POST", "/v1/tokens", json.dumps({"name": name, **rights}))
    assert response.status == 201
    return response.json()["token"]


def enter_token(browser, token):
    browser.wait("#login", "Sign in")
    assert browser.run("return document.activeElement.type") == "password"
    browser.type("#token", token + ENTER)


def sign_in(browser, token):
    enter_token(browser, token)
    browser.wait_healthy()
    assert not browser.text("#login") and not browser.text("#open")
