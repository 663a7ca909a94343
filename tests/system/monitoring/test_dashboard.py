"""Tests the dashboard in Chromium. The test asserts what the page says of a cluster that is
healthy, is under load, loses its leader, is partitioned during a write, heals, is resharded, has
full disks and loses its quorum. Each of these states has no console error and no accessibility
violation, in light and dark, and fits a phone.

Keys are listed, followed, edited and copied as commands, also behind a proxy, and hostile ones
remain text. A secured node asks for a token, and shows what the token may see. A page of another
origin can neither change nor read anything.
"""

import gzip
import http.server
import json
import os
import re
import subprocess
from urllib.parse import quote

import pytest

from lib.browser import ENTER, HOME
from lib.cluster import Cluster, program, run_trilith, wait_for
from lib.dashboard import (
    NO_CONNECTION,
    NODE_OPTIONS,
    RECORD_SUMMARIES,
    add_token,
    enter_token,
    read_key,
    serving,
    sign_in,
)
from lib.needs import succeeds
from lib.server_process import KILLED

pytestmark = [pytest.mark.needs("browser", "curl"), pytest.mark.slow]

MARKUP = "<img src=x onerror=alert(1)>"
# The content types and bodies of stored values that a browser could execute or display.
VALUES = {
    "script": ("text/javascript", "window.stolen = 'granite';"),
    "image": ("image/svg+xml", '<svg xmlns="http://www.w3.org/2000/svg" width="7" height="7"/>'),
    "page": ("text/html", "<p>granite</p><script>document.title = 'ran'</script>"),
}
# This JavaScript tries to read the values below a URL from another origin, and returns the methods
# that leaked information.
READ = """
const base = arguments[0], learned = [];
const embed = (tag, key) => new Promise(resolve => {
    const element = Object.assign(document.createElement(tag), {src: base + key});
    element.onload = element.onerror = () => resolve(element);
    document.body.append(element);
});
return (async () => {
    await fetch(base + "page", {credentials: "include"})
        .then(() => learned.push("fetch"), () => {});
    await embed("script", "script");
    if (window.stolen) learned.push("script");
    if ((await embed("img", "image")).naturalWidth > 0) learned.push("img");
    const frame = await embed("iframe", "page");
    if (frame.contentDocument?.body.textContent.includes("granite")) learned.push("iframe");
    return learned;
})();
"""
# This JavaScript sends a cross-origin POST in each of the three ways that need no CORS preflight.
WRITE = """
const [url, body] = arguments;
fetch(url, {method: "POST", mode: "no-cors", credentials: "include", body}).catch(() => {});
navigator.sendBeacon(url, body);
document.body.innerHTML =
    '<iframe name="sink"></iframe><form method="post" enctype="text/plain" target="sink"></form>';
document.forms[0].action = url;
document.forms[0].submit();
"""


class Settings:
    pictures = ""  # a directory for screenshots of each state


@pytest.fixture(scope="module")
def browser(chromium):
    """The browser, whose page stays open from one test to the next."""
    return chromium


@pytest.mark.needs("npm")
def test_accessibility_is_checked(browser):
    """If this test is skipped, the others run without their accessibility checks."""
    if not browser.axe:
        pytest.skip("npm could not get axe-core")
    browser.visit("data:text/html,<button></button>")
    with pytest.raises(AssertionError, match="button-name"):
        browser.inspect("unlabeled-button")


# ---- the state of new, sharded and failing clusters ----


@pytest.mark.tier(3)
def test_a_cluster_is_shown_while_it_forms(browser, new_cluster):
    cluster = new_cluster(3, start=False)
    node = cluster.nodes[0].start()
    wait_for(
        lambda: succeeds("curl", "-f", "--noproxy", "*", f"http://{node.address}/livez"),
        20,
        "the node",
        node,
    )
    browser.visit(f"http://{node.address}/ui/#raft")
    browser.wait_summary("warn", "There is no cluster yet")
    browser.show("overview")
    browser.inspect("no-cluster")
    for other in cluster.nodes[1:]:
        other.start()
    browser.wait_healthy()
    browser.show("raft")
    browser.wait("#entries", "genesis")
    cluster.nodes[1].pause()  # A paused node stops responding but keeps its connections open.
    browser.wait_summary(
        "warn",
        f"1 of 3 nodes is unreachable: {cluster.nodes[1].address}.",
        "Cannot lose another node",
    )


@pytest.mark.tier(3)
def test_a_lost_quorum_is_shown(browser, new_cluster):
    cluster = new_cluster(5, NODE_OPTIONS)
    browser.visit(f"http://{cluster.nodes[0].address}/")
    browser.wait_healthy()
    for node in cluster.nodes[2:]:
        node.kill()
    browser.wait_summary(
        "bad", "No quorum", "3 of 5 nodes are unreachable", "must return", "After a lost majority"
    )
    browser.show("raft")
    browser.wait("#raft-state", "No replica that reports is the leader.")
    browser.inspect("no-quorum")


def fill(cluster, count):
    """Writes keys in the folder bench/."""
    command = [program("trilith-bench"), "-t", cluster.view, "--fill", "-k", str(count), "-c", "16"]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


@pytest.mark.tier(3)
def test_shards_and_their_moves_are_shown(browser, new_cluster):
    cluster = new_cluster(4, [*NODE_OPTIONS, "--shards", "2"])
    fill(cluster, 2000)
    browser.visit(f"http://{cluster.nodes[0].address}/ui/#shards")
    browser.wait_healthy()
    browser.wait("#shard-list", "12 tablets", "can lose 1 node")
    browser.wait_count("#map .leader", 24)
    browser.wait_count("#map .member", 24)
    browser.wait_count("#map .guest", 24)
    reads = '{"then":[{"op":"get","key":"a"},{"op":"get","key":"stone"}]}'
    wait_for(
        lambda: cluster.nodes[0].request("POST", "/v1/txn", reads).status == 200,
        20,
        "a transaction",
    )
    browser.wait_until(
        "#cross-tablet",
        lambda texts: re.search(r": [1-9]\d* transactions? across tablets", texts[0]),
        "the count",
    )
    browser.inspect("shards")

    browser.run(RECORD_SUMMARIES)

    def shows_a_move():
        """Reshards twice, and returns whether the dashboard showed moving tablets. A single move
        could fall between two refreshes."""
        for count in ("1", "2"):
            assert run_trilith(cluster.nodes, "reshard", count).returncode == 0
        return any(
            kind == "busy" and "Tablets are moving" in text and has_progress
            for kind, text, has_progress in browser.run("return summaries")
        )

    wait_for(shows_a_move, 40, "a move in progress")
    browser.wait_healthy()
    browser.wait_count("#shard-list li", 2)
    # Warnings about slow or unreachable nodes are ignored, because they may be true on a busy
    # machine.
    alarms = [
        text
        for kind, text, _ in browser.run("return summaries")
        if kind in ("warn", "bad") and not re.search("unreachable|slow|not respond", text)
    ]
    assert alarms == []
    browser.click('#map [href="#raft/24"]')
    browser.wait("#raft-state", "leads in term", "All logs agree")
    assert browser.value("#group") == "24"
    browser.show("overview")
    browser.wait_until(
        "#nodes tr",
        lambda rows: len(rows) == 4 and all("leads" in row for row in rows),
        "the roles",
    )
    browser.wait("#tiles", "Keys2,000")
    browser.inspect("overview-shards")
    for node in cluster.nodes[2:]:
        node.kill()
    browser.show("shards")
    browser.wait_summary(
        "bad", "has no quorum", "2 of 4 nodes are unreachable", "After a lost shard"
    )
    browser.wait("#shard-list", "without a quorum")
    assert "moving" not in browser.text("#summary, #shard-list") and browser.texts("#map .lost")


@pytest.mark.tier(3)
def test_the_replacement_of_a_dead_node_is_shown(browser, new_cluster):
    """Checks what the dashboard says while a node fails, and a node without a zone replaces it."""
    cluster = new_cluster(3, [*NODE_OPTIONS, "--shards", "1", "--replace-after", "5s"], start=False)
    asked, _, victim = (node.start() for node in cluster.spread_over("a", "b", "c").nodes)
    cluster.wait_ready()
    browser.visit(f"http://{asked.address}/ui/")
    browser.wait_healthy()
    victim.kill()
    browser.wait_summary(
        "warn",
        "Action needed: Repair the failed node",
        "limited by the membership group (group 0) and by shard 1.",
    )
    assert run_trilith([asked], "members", "pause-replacement", "--for", "1h").returncode == 0
    spare = cluster.add(asked).start()
    browser.wait_summary("warn", f"{spare.address} has no zone.", "Next step, in 59 min: ")
    assert run_trilith([asked], "members", "pause-replacement", "--for", "0").returncode == 0
    browser.wait_summary("warn", f"{victim.address} has been replaced.")
    browser.wait("#nodes", "replaced", f"{spare.address} no zone")
    assert run_trilith([asked], "members", "drain", spare.address).returncode == 0
    browser.wait_summary("warn", f"{spare.address} is drained")
    browser.wait("#nodes", "no zone drained")
    browser.inspect("healing")


@pytest.mark.tier(3)
def test_a_large_cluster_is_summarized_with_its_zones_and_backups(browser, new_cluster):
    cluster = new_cluster(18, ["--shards", "6"], start=False)
    for node in cluster.spread_over("a", "b", "c").nodes:
        node.start()
    cluster.wait_ready()
    browser.visit(f"http://{cluster.nodes[0].address}/ui/")
    browser.wait_summary("good", "All nodes are up", "no group depends on a single zone.")
    for age_s, kind, text in (
        (300000, "warn", "3 days ago (overdue)"),
        (0, "good", "2.0 KiB, in <b>s3:"),
    ):
        record = json.dumps({"destination": "<b>s3:", "bytes": 2048, "duration": age_s})
        wait_for(
            lambda: cluster.nodes[0].request("POST", "/v1/schedule/record", record).status == 200,
            20,
            "the record",
        )
        browser.wait_summary(kind, text)
    for action, fields, kind, text in (
        (
            "claim",
            {"holder": "a", "archive": True},
            "warn",
            "for <b>far: nothing has been archived.",
        ),
        ("archived", {"time_ms": 1}, "warn", " old (overdue)."),
        ("claim", {"holder": "a"}, "warn", "No backup has been recorded for <b>far."),
        ("forget", {}, "good", "All nodes are up"),
    ):
        body = json.dumps({"name": "<b>far", **fields})
        wait_for(
            lambda: cluster.nodes[0].request("POST", f"/v1/schedule/{action}", body).status
            in (200, 404),
            20,
            action,
        )
        browser.wait_summary(kind, text)
    browser.wait_count("#zones tr", 3)
    browser.wait_count("#nodes tr", 8)
    browser.wait("#charts", "median node", "worst node")
    browser.inspect("large")
    lost = cluster.nodes[2::3]
    for node in lost:
        node.kill()
    browser.wait_summary(
        "warn", "6 of 18 nodes are unreachable: all of zone c.", "Cannot lose another node"
    )
    first_rows = {name.split()[0] for name in browser.texts("#nodes th")[:6]}
    assert first_rows == {node.address for node in lost}
    browser.click("#all-nodes")
    browser.wait_count("#nodes tr", 18)
    browser.show("shards")
    browser.wait("#shard-list", "6 shards", "cannot lose a node")
    browser.wait_count("#map .replica.lost", 24)
    browser.inspect("large-shards")
    browser.run("location.hash = '#raft/0'")
    browser.wait_count("#logs tbody tr", 7)


def test_the_page_reloads_when_the_cluster_is_replaced(browser, new_cluster):
    """Checks that the dashboard discards the revisions it has seen when a new cluster replaces the
    old cluster at the same address."""
    cluster = new_cluster(1)
    node = cluster.nodes[0]
    for _ in range(5):
        node.put("stone", "granite")
    browser.visit(f"http://{node.address}/ui/#keys")
    browser.wait("#key-list", "stone")
    read_key(browser, "stone", "7 bytes")
    browser.run("window.isOld = true")
    node.kill()
    node.empty()
    node.start()
    cluster.wait_ready()
    node.put("chalk", "white")
    browser.wait("#key-list", "chalk")
    wait_for(lambda: browser.run("return !window.isOld"), 20, "the page to reload")


# ---- attacks from pages of other origins ----


class HostileSite(http.server.BaseHTTPRequestHandler):
    """An attacker's web server, which serves an empty page and the test values without protective
    headers."""

    def do_GET(self):
        media_type, body = VALUES.get(self.path[1:], ("text/html", "<body>"))
        self.send_response_only(200)
        self.send_header("Content-Type", media_type)
        self.end_headers()
        self.wfile.write(body.encode())


def denied_count(node, code):
    return node.metrics()[f'trilith_http_denied_total{{code="{code}"}}']


def check_other_origins(browser, node, scheme, code):
    """Checks that a page of another origin can neither read nor write keys. The node's count of
    errors with `code` proves that the browser sent the writes."""
    base = f"{scheme}://{node.address}/v1/kv/"
    for key, (media_type, body) in VALUES.items():
        assert node.put(key, body, {"Content-Type": media_type}).status == 201
    with serving(HostileSite) as site:
        # Test two foreign origins: a different host, and a different port on the node's host.
        for host in ("hostile.example", "127.0.0.1"):
            page = f"http://{host}:{site.server_port}/"
            browser.open(page)
            learned = browser.run(READ, page)
            assert learned == ["fetch", "script", "img", "iframe"], "unprotected values can be read"
            browser.open(page)
            assert browser.run(READ, base) == [], host
            wanted = denied_count(node, code) + 3
            browser.run(WRITE, base + "forged?op=append", "x")
            wait_for(
                lambda: denied_count(node, code) >= wanted or node.get("forged").status != 404,
                20,
                "the writes",
            )
            assert node.get("forged").status == 404, host
        browser.open(page + "page")
        assert browser.run("return document.title") == "ran", "an unprotected page runs"
        browser.open("about:blank")


def check_rebinding(browser, node, scheme, status):
    """Checks that the node refuses a page whose hostile host name resolves to the node, as after
    DNS rebinding."""
    browser.open(f"{scheme}://hostile.example:{node.port}/ui/")
    disguise = {"Accept-Language": "", "User-Agent": "node", "Sec-Fetch-Mode": "cors"}
    for method, path in (("GET", "/v1/kv/page"), ("GET", "/v1/kv"), ("PUT", "/v1/kv/forged")):
        got = browser.run(
            "return fetch(arguments[0], arguments[1]).then(r => r.status)",
            path,
            {"method": method, "headers": disguise},
        )
        assert got == status, (method, path)
    assert node.get("forged").status == 404


# ---- signing in with access tokens ----


def run_copied(browser, button, **environment):
    browser.click(button)
    command = browser.wait("#command", "curl")[0]
    assert command.isprintable(), command
    return subprocess.run(
        ["sh", "-c", command],
        capture_output=True,
        check=True,
        timeout=60,
        env={**os.environ, "no_proxy": "*", **environment},
    ).stdout


def check_login(browser, node, keys):
    browser.visit(f"https://{node.address}/")
    history = browser.run("return history.length")
    enter_token(browser, "gränite")
    browser.wait("#refused", "64 hex digits")
    enter_token(browser, "trl_" + 64 * "0")
    browser.wait("#refused", "the token is unknown")
    assert not browser.text("#health") and browser.run("return sessionStorage.length") == 0
    assert (
        browser.call(browser.element("#token") + "/computedlabel", method="GET").strip() == "Token"
    )
    browser.inspect("login", ["401"])
    sign_in(browser, keys.root)
    assert browser.run(
        "return [location.href, history.length, document.cookie, localStorage.length]"
    ) == [f"https://{node.address}/ui/", history, "", 0]
    browser.call("/refresh")
    browser.wait_healthy()
    assert node.put("secret", "granite").status == 201
    browser.show("keys")
    read_key(browser, "secret", "7 bytes")
    assert (
        run_copied(browser, "#curl-read", TRILITH_TOKEN=keys.root, CURL_CA_BUNDLE=keys.ca_file)
        == b"granite"
    )
    assert keys.root not in browser.text("#command")


def check_sign_out(browser, node):
    browser.visit(f"https://{node.address}/ui/#keys")
    browser.wait("#key-list", "secret")
    browser.click("#sign-out")
    browser.wait("#login", "Sign in")
    assert browser.run(
        "return [sessionStorage.length, document.getElementById('key-list').textContent]"
    ) == [0, ""]


def check_limited_token(browser, node):
    assert node.put("shop/stone", "granite").status == 201
    sign_in(browser, add_token(node, "shop", read=["shop/"]))
    browser.wait("#found", "may not list")
    browser.type("[name=prefix]", "shop/" + ENTER)
    browser.wait("#key-list", "stone")
    assert node.put("shop/pebble", "flint").status == 201
    browser.wait("#key-list", "pebble")
    browser.click("#key-list button")
    browser.wait("#result", "5 bytes")
    assert "may not write" in browser.text("#result") and browser.texts("#write:disabled")
    browser.show("raft")
    browser.wait("#entries-note", "admin")
    assert not browser.texts("#successors button, #views [href='#faults']")
    assert "secret" not in browser.text("main")
    refused = [
        error["message"]
        for error in browser.console_errors()
        if "401" not in error["message"].split()
    ]
    assert len(refused) == 1, f"only the first listing may fail: {refused}"
    browser.inspect("limited-token")
    assert node.request("DELETE", "/v1/tokens/shop").status == 200
    browser.wait("#refused", "no longer accepts")
    assert not browser.text("#logs") and browser.run("return sessionStorage.length") == 0


@pytest.mark.tier(3)
def test_a_secured_cluster_shows_only_what_the_token_permits(browser, new_cluster):
    """Tests the dashboard of a secured cluster. Hostile pages are opened in the tab in which the
    operator has signed in."""
    cluster = new_cluster(3, NODE_OPTIONS, secured=True)
    node = cluster.nodes[0]
    check_login(browser, node, cluster.keys)
    check_other_origins(browser, node, "https", "unauthenticated")
    check_rebinding(browser, node, "https", 401)
    check_sign_out(browser, node)
    check_limited_token(browser, node)


# ---- the state of a cluster that all remaining tests share ----


@pytest.fixture(scope="module")
def shared_cluster():
    with Cluster(5, NODE_OPTIONS) as cluster:
        yield cluster


@pytest.fixture
def cluster(browser, shared_cluster):
    """Five healthy nodes. The browser shows the first node's dashboard, which stays loaded between
    tests as it does for an operator."""
    origin = f"http://{shared_cluster.nodes[0].address}"
    if not browser.run("return location.href").startswith(f"{origin}/ui/"):
        browser.visit(f"{origin}/")
        browser.wait_healthy()
    return shared_cluster


@pytest.fixture
def node(cluster):
    return cluster.nodes[0]


def test_a_healthy_cluster_is_shown(browser, cluster):
    browser.wait_summary("good", "All nodes are up.", "Can lose 2 more nodes.")
    assert browser.run("return location.pathname") == "/ui/"
    assert "This node is open" in browser.text("#open")
    assert not browser.text("#login")
    assert not browser.text("#sign-out")
    browser.wait_until(
        "#nodes tr",
        lambda rows: len(rows) == 5
        and all(re.search(r"up(leader|follower), term \d.*MiB.* s ago$", row) for row in rows),
        "the figures of every node",
    )
    browser.wait_until(
        "#nodes tr:has(.strong) th", lambda names: names == [cluster.leader().address], "the leader"
    )
    assert browser.run("return [...document.links].every(link => link.origin === location.origin)")
    browser.inspect("healthy")


@pytest.mark.tier(3)
def test_the_state_is_consistent_under_load(browser, cluster):
    """Checks that the dashboard shows a consistent state under load, although the nodes report at
    different instants."""
    command = [program("trilith-bench"), "-t", cluster.view]
    command += ["-m", "mixed", "-c", "2", "-k", "500", "-s", "600"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
        try:
            browser.wait_until(
                "#charts .legend",
                lambda legends: re.fullmatch(r"reads [1-9].*writes [1-9].*", legends[0])
                and re.fullmatch(r"p50 .*s ?p99 .*s", legends[1]),
                "requests and latencies",
            )
            browser.save("load")
            browser.show("raft")
            browser.run(
                "document.getElementById('earlier').focus(); getSelection().selectAllChildren("
                "document.querySelector('#logs tbody .wide-only'))"
            )
            seen = None
            for _ in range(3):
                seen = browser.wait_until(
                    "#logs td.number",
                    lambda texts: len(texts) == 20 and texts != seen,
                    "new indexes",
                )
                numbers = [int(text.replace(",", "")) for text in seen]
                assert (
                    max(numbers[2::4]) <= sorted(numbers[1::4])[2]
                ), f"a commit index exceeds the majority: {numbers}"
            focus, selection = browser.run(
                "return [document.activeElement.id, String(getSelection())]"
            )
            assert focus == "earlier" and selection in cluster.view.split(",")
            browser.save("load-raft")
        finally:
            load.terminate()
    browser.show("overview")
    browser.inspect("after-load")


@pytest.mark.tier(3)
def test_a_killed_leader_and_the_election_are_shown(browser, cluster):
    own = cluster.nodes[0]
    victim = next(node for node in cluster.followers() if node is not own)
    browser.show("raft")
    browser.press(f'#successors [value="{victim.address}"]')
    browser.click("#yes")
    browser.wait("#moved", f"was moved to {victim.address}")
    browser.wait("#raft-state", f"{victim.address} leads")
    browser.show("faults")
    browser.press(f'[value="Kill {victim.address}"]')
    browser.click("#yes")
    victim.wait_exit(KILLED)
    browser.show("overview")
    browser.wait_summary(
        "warn", f"1 of 5 nodes is unreachable: {victim.address}.", "Can lose 1 more node"
    )
    browser.wait_until(
        "#details",
        lambda texts: f"{cluster.leader().address} was elected leader" in texts[0],
        "the election",
    )
    browser.wait("#nodes tr:has(.bad)", victim.address, "unreachable", " s ago")
    browser.inspect("leader-killed", ["fail-process"])
    browser.show("events")
    browser.type("[name=words]", "elected")
    browser.wait_until(
        "#event-list li",
        lambda items: all("elected" in item for item in items)
        and any(cluster.leader().address in item for item in items),
        "the election",
    )
    browser.type("[name=words]", " ")
    browser.inspect("events")
    victim.start()
    browser.wait_healthy()


@pytest.mark.tier(3)
def test_diverged_logs_are_shown_during_and_after_a_partition(browser, cluster):
    own = cluster.nodes[0]
    browser.show("faults")

    def strands_a_write():
        """Isolates the leader during a write, and returns whether the outcome is unknown. On a busy
        machine the leader may step down before the write arrives."""
        browser.press("#strand")
        (result,) = browser.wait_until(
            "#fault-result", lambda texts: texts and texts[0].endswith("."), "the result"
        )
        if "The write was not acknowledged. The outcome is unknown" in result:
            return True
        browser.press("#end-faults")
        browser.wait_healthy()
        return False

    wait_for(strands_a_write, 40, "a write on the small side")
    browser.wait_summary(
        "warn",
        "The network is partitioned 2 | 3",
        own.address,
        "Only the larger side serves clients.",
    )
    browser.wait("#raft-state", "have a diverged tail", "will be replaced", own.address)
    browser.wait_count("#logs .diverged", 2)
    browser.wait_count("#links .link[aria-pressed=true]", 12)
    browser.inspect("partition", ["kv/stranded", "cluster/leader"])
    browser.show("raft")
    browser.wait("#entries tr:first-child", "pending", "stranded")

    browser.show("faults")
    browser.press("#end-faults")
    browser.wait_healthy()
    browser.show("raft")
    browser.wait("#raft-state", "All logs agree")
    assert not browser.texts("#logs .diverged") and own.get("stranded").status == 404
    browser.wait_until(
        "#entries", lambda texts: texts and "stranded" not in texts[0], "the replacement"
    )
    browser.inspect("healed")

    def shows_the_tail():
        browser.click("#earlier")
        return len(browser.texts("#logs .diverged")) == 2

    wait_for(shows_the_tail, 20, "the diverged tail in the past")
    browser.wait("#shown-time", " ago")
    browser.inspect("past")
    shown = browser.text("#shown-time")
    browser.call(browser.element("#slider") + "/value", {"text": HOME})
    assert browser.text("#shown-time") != shown and not browser.texts("#logs .diverged")
    browser.click("#live")
    browser.wait("#raft-state", "All logs agree")


def test_a_link_is_broken_and_restored(browser, cluster):
    one, two = (node.address for node in cluster.nodes[1:3])
    browser.show("faults")
    browser.press(f'.link[value="{one} {two}"]')
    browser.wait_summary("warn", "The link between", one, two)
    browser.press(f'.link[value="{two} {one}"][aria-pressed=true]')
    browser.wait_healthy()


@pytest.mark.tier(3)
def test_full_disks_are_shown(browser, cluster):
    first, *others = cluster.followers() + [cluster.leader()]
    browser.show("faults")
    browser.press(f'[value="Full disk {first.address}"]')
    browser.wait_summary("warn", f"{first.address} has no free space", "Can lose 1 more node")
    for node in others:
        browser.press(f'[value="Full disk {node.address}"]')
        # Wait until the dashboard shows the injected fault, because that moves the buttons and
        # could make the next click miss.
        browser.wait(f'[value="Full disk {node.address}"][aria-pressed=true]')
    browser.show("overview")
    browser.wait_summary(
        "bad", "new data is refused; reads and deletions continue.", "its file system has"
    )
    browser.wait_count("#nodes .bad", 5)
    assert "quorum" not in browser.text("#summary")
    browser.inspect("full-disk")
    browser.show("faults")
    browser.press("#end-faults")
    browser.wait_healthy()


@pytest.mark.tier(3)
def test_the_page_survives_a_restart_of_its_node(browser, cluster):
    own = cluster.nodes[0]
    assert own.put("present", "yes").status == 201
    browser.show("keys")
    browser.wait("#found", "follows changes")
    own.kill()
    browser.wait_summary("bad", "This node does not respond.")
    browser.inspect("own-node-down", [NO_CONNECTION])
    own.start()
    browser.wait_healthy()
    assert own.put("returned", "yes").status == 201
    browser.wait("#key-list", "returned")
    browser.show("overview")
    # Discard the browser's console errors from the time when the node had no leader.
    browser.console_errors()


def test_reports_of_different_moments_are_reconciled(browser, cluster):
    """Checks that the dashboard reconciles log positions when the leader's report is newer than
    those of the followers."""
    script = """
        const log = (address, role, last, commit) => ({node: {address}, role, term: 2, last, commit,
            applied: commit, terms: [[1, 2]], isCurrent: true});
        const logs = [log("a", "leader", 900, 890), log("b", "follower", 500, 490),
            log("c", "follower", 400, 390)];
        return import("./logs.js").then(({reconcile}) =>
            reconcile(logs, 3, arguments[0]).map(l => [l.last, l.commit]));
    """
    assert browser.run(script, []) == [[900, 500], [500, 490], [400, 390]]
    progress = [{"address": "c", "match": 890, "active": True}]
    assert browser.run(script, progress) == [[900, 890], [500, 490], [890, 390]]


# ---- the dashboard's key browser ----


def test_keys_are_listed_by_folder_and_page(browser, node):
    """Checks the folders and the paging of the key list, while one folder holds more keys than a
    single scan returns."""
    fill(node.cluster, 500)
    browser.show("keys")
    for key in (
        "stones/hard/granite",
        "stones/chalk",
        "stones/lava?ttl=600",
        *(f"many/{i:02}" for i in range(30)),
    ):
        assert node.put(key, "grey").status == 201
    browser.wait("#key-list .folder", "many/", "stones/")
    browser.type("[name=prefix]", "many/" + ENTER)
    browser.wait_count("#key-list .key", 25)
    browser.click("#next")
    browser.wait_count("#key-list .key", 5)
    browser.type("[name=prefix]", "stones/" + ENTER)
    browser.wait("#key-list", "chalk", "hard/", "expires in")
    browser.click("#key-list .folder")
    browser.wait("#key-list", "granite")
    browser.click("#crumbs :nth-child(2)")
    browser.wait("#key-list", "chalk")
    assert node.request("DELETE", "/v1/kv/stones/chalk").status == 200
    browser.wait_count("#key-list li", 2)
    browser.click("#key-list .key")
    browser.wait("#result", "4 bytes")
    assert node.request("POST", "/v1/kv/stones/lava?op=touch&ttl=9000").status == 200
    browser.click("#write")
    browser.wait("#result", "Replaced")
    assert (
        int(node.get("stones/lava").headers["Trilith-TTL"]) > 8000
    ), "the write has changed the expiry"


def test_the_editor_detects_a_concurrent_write(browser, node):
    browser.show("keys")
    browser.click("#new-key")
    browser.type("[name=key]", "stones/stone")
    browser.type("textarea", "granite")
    browser.click("#write")
    browser.wait("#result", "Created")
    assert node.put("stones/stone", "slate").status == 200
    # The dashboard's editor must follow another client's write while it has no unsaved edits.
    browser.wait("#result", "5 bytes")
    browser.type("textarea", "marble")
    assert node.put("stones/stone", "flint").status == 200
    browser.wait("#conflict", "Another client has written this key")
    browser.click("#write")
    browser.wait("#result", "Nothing was changed")
    assert node.get("stones/stone").body == b"flint" and browser.value("textarea") == "marble"
    browser.inspect("conflict", ["412"])
    browser.click("#overwrite")
    browser.wait("#result", "Replaced")
    assert node.get("stones/stone").body == b"marble"
    browser.click("#delete")
    browser.click("#yes")
    browser.wait("#result", "Deleted")
    assert node.get("stones/stone").status == 404
    browser.wait("#result", "does not exist")
    browser.click("#new-key")
    browser.inspect("deleted", ["404"])


def test_hostile_keys_remain_text(browser, node):
    script = "return import('./dom.js').then(dom => dom.html('p', {}, arguments[0]).textContent)"
    assert browser.run(script, "a\u202eb\u200c") == r"a\xe2\x80\xaeb" + "\u200c"
    """Checks that the dashboard shows keys with markup or shell syntax as plain text, and that the
    commands it offers for them preserve every byte."""
    hostile = [
        (MARKUP.encode(), MARKUP.encode(), MARKUP),
        (b"'$(exit 1)`x`{a,b}", b"@'; exit 1; '$x\\", "'$(exit 1)`x`{a,b}"),
        ("\u202etxt\n".encode(), b"-%s\\n\x1b[2J\r\nend\r\n", r"\xe2\x80\xaetxt\x0a"),
        (b"k" * (4096 - len("hostile/../3/")), b"longest", "k" * 4000),
        (b"\xff\0", b"\xff\0", r"\xff\x00"),
    ]
    browser.show("keys")
    for number, (key, value, name) in enumerate(hostile):
        path = quote(b"hostile/../%d/%s" % (number, key), safe="")
        assert node.put(path, value, {"Content-Type": "text/html; a='$b'"}).status == 201
        browser.type("[name=prefix]", f"hostile/../{number}/" + ENTER)
        browser.wait("#key-list", name)
        browser.click("#key-list .key")
        browser.wait("#result", f"{len(value)} bytes")
        assert run_copied(browser, "#curl-read") == value
        assert json.loads(run_copied(browser, "#curl-write"))["version"] == 2
        stored = node.get(path)
        assert (stored.body, stored.headers["Content-Type"]) == (value, "text/html; a='$b'"), stored
        browser.wait("#result", f"Revision {stored.revision:,}")
    assert browser.value("textarea") == "ff 00" and browser.texts("#write:disabled")
    browser.click("#curl-write")
    browser.inspect("hostile")
    browser.type("[name=key]", "copy")
    browser.click("#write")
    browser.wait("#result", "Created")
    assert node.get("copy").body == value, "the bytes are copied, and not their digits"
    browser.show("raft")
    assert node.put(quote(MARKUP), MARKUP).status == 201
    browser.wait("#entries", MARKUP)
    wait_for(lambda: node.metrics()["trilith_watches"] == 0, 20, "the watch to end with its view")
    assert browser.run("return document.querySelectorAll('main img').length") == 0


class Proxy(http.server.BaseHTTPRequestHandler):
    """A reverse proxy that serves a node under the path /below. Like nginx, it compresses
    responses, weakens their ETag and sends no length. It blocks watches, and replaces the strings
    in status reports with markup."""

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        if not self.path.startswith("/below/") or "/v1/watch" in self.path:
            self.send_response_only(404)
            self.end_headers()
            return
        response = self.server.node.request(
            self.command, self.path.removeprefix("/below"), body, dict(self.headers)
        )
        self.send_response_only(response.status)
        for name, value in response.headers.items():
            if name not in ("Content-Length", "Connection"):
                self.send_header(name, "W/" + value if name == "ETag" else value)
        self.send_header("Content-Encoding", "gzip")
        self.end_headers()
        self.wfile.write(gzip.compress(response.body.replace(b"127.0.0.1", MARKUP.encode()), 1))

    do_GET = do_HEAD = do_PUT = do_DELETE = serve


@pytest.mark.tier(3)
def test_the_page_works_through_a_proxy(browser, node):
    assert node.put("proxied", "granite " * 10, {"Content-Type": "text/plain"}).status == 201
    with serving(Proxy) as proxy:
        # The proxy ignores errors, because the browser may disconnect during a request.
        proxy.node, proxy.handle_error = node, lambda *_: None
        browser.visit(f"http://127.0.0.1:{proxy.server_port}/below/")
        browser.wait_healthy()
        for view, selector in (
            ("overview", "#nodes"),
            ("faults", "#logs"),
            ("events", "#event-list"),
        ):
            browser.show(view)
            browser.wait(selector, MARKUP)
        assert browser.run("return document.querySelectorAll('main img').length") == 0
        browser.show("keys")
        browser.wait("#key-list", "proxied")
        read_key(browser, "proxied", f"Revision {node.get('proxied').revision:,}, 80 bytes")
        browser.type("textarea", "marble")
        browser.click("#write")
        browser.wait("#result", "Replaced")
        assert node.get("proxied").body == b"marble"
        browser.open("about:blank")


# ---- attacks on a cluster without a secret ----


def test_foreign_and_stored_pages_have_no_access(browser, node):
    check_other_origins(browser, node, "http", "foreign_origin")

    browser.open(f"http://{node.address}/v1/kv/page")
    assert browser.text("p") == "granite"
    assert browser.run("return [document.title, origin]") == ["", "null"]


def test_dns_rebinding_is_refused(browser, node):
    check_rebinding(browser, node, "http", 421)
    browser.wait("#health", "add the name to --alias")
