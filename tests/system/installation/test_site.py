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

pytestmark = pytest.mark.needs("mkdocs", "mandoc", "py:markdown_it")

TERMS = {
    "compare-and-swap": "api.html#compare-and-swap-conditional-writes",
    "point-in-time recovery": "operations/backup.html#point-in-time-recovery-pitr",
    "mutual TLS": "security.html#mutual-tls-mtls",
    "high availability": "faq.html#how-do-i-get-high-availability",
    "split brain": "faq.html#is-split-brain-possible",
    "pagination": "api.html#pagination",
    "group commit": "performance.html#group-commit",
    "--metrics-listen": "operations/monitor.html#a-port-for-metrics",
}
SEARCH = """
    document.querySelector("#mkdocs-search-results").replaceChildren();
    const input = document.querySelector("#mkdocs-search-query");
    input.value = arguments[0];
    input.dispatchEvent(new Event("keyup"));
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


@pytest.fixture
def url(site):
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.needs("browser")
def test_common_terms_find_their_sections(url):
    with Browser() as browser:

        def results():
            return browser.run("return [...document.querySelectorAll('article a')].map(String)")

        browser.open(f"{url}/search.html?q=tutorial")
        wait_for(results, 120, "the index to be loaded")
        for term, section in TERMS.items():
            browser.run(SEARCH, term)
            wait_for(results, 60, f"results for {term}")
            assert f"{url}/{section}" in results()[:3], term
        assert not browser.console_errors()
