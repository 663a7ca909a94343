"""Builds the manual's site strictly, and searches it in Chromium."""

import functools
import http.server
import pathlib
import re
import shutil
import subprocess
import threading

import pytest

from lib.browser import Browser
from lib.cluster import ROOT, wait_for

pytestmark = pytest.mark.needs(
    "mkdocs", "/usr/share/doc/mkdocs-material/copyright", "mandoc", "py:markdown_it"
)

TERMS = {
    "compare-and-swap": "api.html#compare-and-swap-conditional-writes",
    "point-in-time recovery": "operations/restore.html#point-in-time-recovery-pitr",
    "mutual TLS": "certificates.html#mutual-tls-mtls",
    "high availability": "faq.html#how-do-i-get-high-availability",
    "split brain": "faq.html#is-split-brain-possible",
    "pagination": "api.html#pagination",
    "group commit": "performance.html#group-commit",
    "--metrics-listen": "operations/monitor.html#a-port-for-metrics",
    "RBAC": "faq.html#is-there-role-based-access-control-rbac",
    "Helm": "faq.html#is-there-a-helm-chart",
    "macOS": "tutorial.html#with-docker-also-on-macos-and-windows",
    "Go client": "go-java.html",
    "etcdserver: no leader": "etcd.html#etcdserver-no-leader",
}
SEARCH = """
    document.querySelector(".md-search-result__list").replaceChildren();
    const input = document.querySelector(".md-search__input");
    input.focus();
    input.value = arguments[0];
    input.dispatchEvent(new Event("keyup"));
"""
# The links to the best three pages and their sections, except those that are folded away.
RESULTS = """
    return [...document.querySelectorAll(".md-search-result__item:nth-child(-n+3) > a")].map(String)
"""


def build(root, directory):
    command = ["mkdocs", "build", "--site-dir", directory]
    return subprocess.run(command, cwd=root, stderr=subprocess.PIPE, text=True, check=False)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    done = build(ROOT, directory)
    assert done.returncode == 0, done.stderr
    return directory


def test_the_pages_are_rendered_and_load_nothing_from_other_servers(site):
    for path in [site / "index.html", *site.rglob("*.html"), *site.rglob("*.css")]:
        text = path.read_text()
        assert not re.findall(r"""(?:src=|<link [^>]*href=|url\()["']?(?:https?:)?//.*""", text)
        assert "```" not in text, path


def test_the_chart_has_the_published_ratios(site):
    drawn = subprocess.run([f"{ROOT}/bench/chart.py"], capture_output=True, check=True).stdout
    assert (site / "speed.svg").read_bytes() == drawn, "run bench/chart.py > docs/speed.svg"
    assert 'src="speed.svg"' in (site / "index.html").read_text()


@pytest.mark.tier(3)
def test_broken_links_and_unlisted_pages_fail_the_build(tmp_path):
    for path in pathlib.Path(ROOT).iterdir():
        if path.name in ("docs", "scripts"):
            shutil.copytree(path, tmp_path / path.name)
        else:
            (tmp_path / path.name).symlink_to(path)
    (tmp_path / "docs/stray.md").write_text("[a](absent.md) [b](api.md#absent)\n")
    done = build(tmp_path, tmp_path / "output")
    assert done.returncode != 0
    for warning in ("lacks the page stray.md", "absent.md is not a file", "no anchor absent"):
        assert warning in done.stderr


@pytest.fixture(scope="module")
def url(site):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def browser(url):
    with Browser() as browser:
        browser.open(f"{url}/tutorial.html")
        yield browser


@pytest.mark.tier(3)
@pytest.mark.needs("browser")
def test_code_is_highlighted_and_only_its_commands_are_copied(browser):
    assert '"succeeded"' in browser.texts(".highlight .nt")
    browser.run("addEventListener('copy', event => window.copied = event.target.value)")
    # Version 8 of the theme adds a button when its block becomes visible.
    browser.run("document.querySelector('#take-a-lock').scrollIntoView({block: 'center'})")
    button = "#take-a-lock ~ .highlight button"
    browser.wait(button)
    browser.click(button)
    assert browser.run("return copied").strip() == "trilith lock report -- echo 'I have the lock'"


@pytest.mark.tier(3)
@pytest.mark.needs("browser")
def test_common_terms_find_their_sections(browser, url):
    wait_for(lambda: "Type to start" in browser.text(".md-search-result__meta"), 120, "the index")
    for term, section in TERMS.items():
        browser.run(SEARCH, term)
        wait_for(lambda: browser.run(RESULTS), 60, f"results for {term}")
        assert f"{url}/{section}" in browser.run(RESULTS), term
    assert not browser.console_errors()
