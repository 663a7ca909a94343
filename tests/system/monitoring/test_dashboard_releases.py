"""Tests the dashboard's view Releases in Chromium, and GET /v1/hosts, on which it rests."""

import contextlib
import json
import os
import subprocess
from pathlib import Path
from urllib.parse import quote

import pytest

from lib.browser import DESKTOP
from lib.cluster import Cluster, program
from lib.dashboard import NO_CONNECTION, add_token, enter_token
from lib.mirrors import commit
from lib.releases import Site

pytestmark = pytest.mark.needs("browser")

FAILS_IF_RED = "--", "sh", "-c", '! grep -q red "$TRILITH_GENERATION/version"'
ALIAS = "hostile.example"  # the only name that the browser resolves to this machine
MARKUP = "<img src=x onerror=alert(1)>"
TITLES = "return [...document.querySelectorAll('.hosts li')].map(host => host.title)"
BOX = "return JSON.stringify(document.querySelector(arguments[0]).getBoundingClientRect())"


class Settings:
    pictures = ""  # a directory for screenshots of each state


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


def visit(browser, site):
    browser.visit(
        f"http://{site.cluster.nodes[0].address}/ui/#releases?prefix={quote(site.prefix)}"
    )


def read_rollout(site):
    return site.cluster.nodes[-1].request("GET", f"/v1/hosts?prefix={quote(site.prefix)}").json()


def check_hosts(browser, site):
    """Checks that the route and the view show what `trilith hosts` does."""
    rows = site.hosts()
    assert read_rollout(site)["hosts"] == rows
    assert browser.run(TITLES) == [
        f"{row['host']} ({row['directory']}): {row['state']}"
        + (f", release {row['release']}" if row["release"] else "")
        + (f", {row['reason']}" if row["reason"] else "")
        for row in rows
    ]


def run_shown_command(browser):
    """Runs the command in a shell, without its question."""
    command = browser.text("#rollback-command").replace(" rollback ", " rollback --yes ", 1)
    env = os.environ | {"PATH": f"{Path(program('trilith')).parent}:{os.environ['PATH']}"}
    subprocess.run(["sh", "-c", command], env=env, check=True, capture_output=True, timeout=60)


def check_narrow(browser):
    browser.resize(360, 740)
    assert browser.run("return document.documentElement.scrollWidth <= innerWidth")
    browser.resize(*DESKTOP)


def test_a_canary_stops_a_release_and_the_shown_command_rolls_it_back(browser, cluster, tmp_path):
    site = Site(cluster, "canary/", tmp_path)
    site.keep_versions()
    site.sync("Serve blue")
    visit(browser, site)
    browser.wait("#releases", "No host reports", "no earlier release", "Serve blue", "ann")
    site.sync("Serve green")

    with contextlib.ExitStack() as stack:
        for name, wave in (("a", 1), ("b", 2), ("c", 3)):
            stack.enter_context(site.mirror(name, wave, *FAILS_IF_RED))
        browser.wait("#rollout-state.good", "3 of 3 live hosts")
        browser.click("#host-search")
        controls = "#release-prefix", "#host-search", "#rollback-copy"
        boxes = [browser.run(BOX, control) for control in controls]

        site.sync("Serve red", "--wait", code=1)
        browser.wait("#rollout-state.bad", "Stopped: 1 host has rejected")
        browser.wait("#release-list li:first-child", "Release 3", "rejected", "Serve red")
        browser.wait("#rejections", "the command has failed with exit code 1", "/a, wave 1)")
        assert browser.texts(".hosts small") == [row["directory"] for row in site.hosts()]
        assert [row["state"] for row in site.hosts()] == ["rejected", "waiting", "waiting"]
        check_hosts(browser, site)
        assert browser.has_focus("#host-search")
        assert [browser.run(BOX, control) for control in controls] == boxes
        browser.inspect("releases-stopped")
        check_narrow(browser)

        browser.click("#rollback-copy")
        browser.wait("#rollback-copied", "command")
        assert browser.text("#rollback-command").endswith("rollback --to 2 canary/")
        run_shown_command(browser)
        browser.wait("#release-list li:first-child", "Release 4", "rollback", "Serve green")
        browser.wait("#rollout-state.good", "3 of 3 live hosts")
        check_hosts(browser, site)
        assert not browser.text("#rejections li")
        browser.wait("#rollback-note", "The newest release is a rollback")
        assert not browser.text("#rollback-command")

        site.sync("Serve yellow", "--overwrite", "--wait")
        browser.wait("#release-list li:first-child", "Release 5")
        browser.click("#host-search")
        browser.wait("#rollback-command", "--to 4")
        site.run("put", "canary/web/version", "a red hotfix")
        browser.wait("#rollout-state.bad", "Stopped")
        browser.wait("#rollout-changed", "Keys have changed since release 5")
        browser.wait("#rollback", "--to 5", "undoes only the changes since release 5")
        run_shown_command(browser)
        browser.wait("#rollout-state.good", "3 of 3 live hosts")
        browser.wait_until("#rollout-changed", lambda texts: not any(texts), "no changes")
        assert site.run("get", "canary/web/version").strip() == "Serve yellow"


def test_only_the_keys_of_a_release_count_as_changed(cluster, tmp_path):
    site = Site(cluster, "scope/", tmp_path / "outer")
    inner = Site(cluster, "scope/inner/", tmp_path / "inner")
    inner.sync("first")
    site.sync("first", "--exclude", "*.log")
    inner.sync("second")
    site.run("put", "scope/web/a.log", "excluded")
    site.run("put", "scope/lock", "expiring", "--ttl", "600")
    assert "changed_since" not in read_rollout(site)

    assert cluster.nodes[0].request("DELETE", "/v1/kv/scope/web/version").status == 200
    assert read_rollout(site)["changed_since"] == 1
    assert "changed_since" not in read_rollout(inner)


def test_a_rollout_without_live_canaries_is_held(browser, cluster, tmp_path):
    site = Site(cluster, "held/", tmp_path)
    site.sync("first")
    old = site.digest()
    position = site.position()
    site.sync("second")
    new = site.digest()
    site.report(["canary"], 1, None, position=position)
    site.report(["web1", "web2"], 2, old, position=position)
    visit(browser, site)
    browser.wait("#rollout-state.warn", "Held: wave 1 has no live host in held/web/", "0 of 2")
    browser.wait("#waves", "1 host (silent) last ran release 1", "2 hosts (waiting) run release 1")
    check_hosts(browser, site)
    inner = cluster.nodes[0].request("GET", "/v1/hosts?prefix=held/web/").json()
    assert inner["hosts"] == site.hosts()

    site.report(["other"], 1, new)
    browser.wait("#rollout-state.busy", "Rolling out")
    site.run("delete", "--prefix", f"{site.base}live-2")
    browser.wait("#rollout-state.good", "Delivered", "3 hosts are silent")


def test_a_thousand_hosts_with_shards(browser, new_cluster, tmp_path):
    site = Site(new_cluster(4, ["--shards", "2"]), "cfg/", tmp_path)
    for number in range(600):
        (site.source / f"file{number}").write_text("x" * (2000 if number < 2 else 1))
    site.sync("first", "--in-steps")
    old = site.digest()
    site.sync("second")
    new = site.digest()
    names = [f"web{number}" for number in range(1000)]
    site.report(names[:50], 1, new)
    site.report(names[50:280], 2, new)
    site.report(names[280:290], 2, old, trouble="the disk is full")
    site.report(names[290:300], 2, None)
    site.report(names[300:], 3, old)
    visit(browser, site)
    browser.wait("#rollout-state.busy", "280 of 990 live hosts")
    check_hosts(browser, site)
    assert "changed_since" not in read_rollout(site)
    inner = site.cluster.nodes[0].request("GET", "/v1/hosts?prefix=cfg/web/").json()
    assert inner["hosts"][0]["release"] == 2

    site.report(names[280:295], 2, old, rejected=new, rejection="the check has failed")
    site.report(names[295:296], 2, old, rejected=new, rejection=MARKUP, host=MARKUP)
    first, second = browser.wait_count("#rejections li", 2)
    assert "the check has failed" in first and "15 hosts" in first and "and 5 more" in first
    assert "web280 (wave 2)" in first
    assert second.count(MARKUP) == 2 and not browser.texts("#releases img")
    check_hosts(browser, site)
    browser.wait("#rollback-note", "No rule keeps")
    assert not browser.text("#rollback-command")
    browser.inspect("releases-thousand")
    check_narrow(browser)

    browser.type("#host-search", "web999")
    assert "waiting" in browser.wait_count(".hosts:not(.dense) li", 1)[0]

    commit(site.cluster, "cfg/", {"web/.trilith-sync": "unfinished"})
    browser.wait("#rollout-state.warn", "Half written")
    assert sum(host["state"] == "applied" for host in read_rollout(site)["hosts"]) == 280


def test_the_route_judges_each_inner_prefix_by_itself_and_limits_the_hosts(cluster, tmp_path):
    site = Site(cluster, "nested/", tmp_path)
    site.sync("first")
    site.report(["inner"], 1, site.digest())
    base = ".trilith/hosts/nested/"
    commit(cluster, base, {"{.hosts}live-2-5:outer": "", "empty/{.hosts}live-1-1:idle": ""})
    commit(cluster, base, {"junk": "", "we{.hosts}live-1-1:a": "", "{.hosts}live-0-1:a": ""})
    hosts = read_rollout(site)["hosts"]
    assert [host["state"] for host in hosts] == ["waiting", "applied", "applied"]
    assert hosts == site.hosts()

    site.report([f"h{number}" for number in range(9997)], 1, None)
    assert len(read_rollout(site)["hosts"]) == 10000
    site.report(["last"], 1, None)
    assert "at most 10,000 hosts" in read_rollout(site)["error"]["message"]


@pytest.mark.parametrize("prefix", ["-it's $(exit 1) & #é/", "line\nbreak%s/"])
def test_the_command_works_for_any_prefix(browser, cluster, tmp_path, prefix):
    site = Site(cluster, prefix, tmp_path)
    site.keep_versions()
    for message in (MARKUP, "second", "third"):
        site.sync(message)
    visit(browser, site)
    browser.wait("#rollback-command", "--to 2")
    assert MARKUP in browser.text("#release-list") and not browser.texts("#releases img")
    browser.click("#rollback-to [value='1']")
    browser.wait("#rollback-command", "--to 1")
    run_shown_command(browser)
    assert cluster.nodes[0].get(quote(f"{prefix}web/version", safe="")).body.decode() == MARKUP


def test_the_command_works_after_the_node_of_the_page_has_died(browser, new_cluster, tmp_path):
    site = Site(new_cluster(3, ["--alias", ALIAS]), "cfg/", tmp_path)
    own, *others = site.cluster.nodes
    site.keep_versions()
    site.sync("first")
    site.sync("second")
    alias = own.address.replace("127.0.0.1", ALIAS)
    browser.visit(f"http://{alias}/ui/#releases")
    browser.wait("#rollback-command", f"-e http://{alias} rollback")

    visit(browser, site)
    browser.wait("#rollback-command", own.address, *(node.address for node in others))
    own.kill()
    run_shown_command(browser)
    assert others[0].get("cfg/web/version").body == b"first"


def test_the_prefixes_of_a_token_the_back_button_and_old_figures(browser, new_cluster):
    node = new_cluster(1, secured=True).nodes[0]
    release = {"number": 1, "time_us": 1, "author": "", "changes": 1, "rollback": False}
    for prefix in ("a/", "b/", "secret/"):
        record = json.dumps({"releases": [{**release, "message": f"for {prefix}"}]})
        node.put(f".trilith/releases/{prefix}", record)
    node.put(".trilith/releases/b/bad/", "{}")
    url = f"https://{node.address}/ui/#releases"

    browser.visit(url)
    enter_token(browser, add_token(node, "none", read=["other/"]))
    browser.wait("#releases-note", "No prefix that this token may read has releases")
    browser.click("#sign-out")
    report = json.dumps({"host": "web1", "wave": 1, "position": "1"})
    node.put(quote(".trilith/hosts/secret/web/{.hosts}report:web1"), report)
    enter_token(browser, add_token(node, "host", read=["secret/web/"]))
    browser.wait("#waves", "Wave 1 of secret/web/", "web1")
    assert "release" not in browser.text("#waves"), "the token may not read the record of secret/"
    browser.click("#sign-out")
    browser.visit(url)
    token = add_token(node, "some", read=["a/", "b/"])
    enter_token(browser, token)
    browser.wait("#release-list", "for a/")
    options = browser.run("return [...document.querySelector('#release-prefix')].map(o => o.text)")
    assert options == ["a/", "b/", "b/bad/"]

    browser.click("#release-prefix option:nth-child(2)")
    browser.wait("#release-list", "for b/")
    assert browser.run("return location.hash") == "#releases?prefix=b/"
    browser.call("/back")
    browser.wait("#release-list", "for a/")
    assert browser.value("#release-prefix") == "#releases?prefix=a/"

    for prefix, note in (
        ("secret/", "may not read secret/"),
        ("b/bad/", "malformed"),
        ("a/none/", "has no releases"),
    ):
        browser.open(f"{url}?prefix={prefix}")
        assert "for " not in browser.wait("#releases .card", note)[0]
    denied = node.request(
        "GET", "/v1/hosts?prefix=secret/", None, {"Authorization": f"Bearer {token}"}
    )
    assert denied.status == 403

    browser.wait("#rollout-state", "No host reports")
    node.kill()
    browser.wait("#rollout-old", "These figures are old", "does not respond")
    browser.wait("#history-old", "These figures are old")
    browser.inspect("releases-old", [NO_CONNECTION, "401"])
