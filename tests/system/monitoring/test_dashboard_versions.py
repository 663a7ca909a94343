"""Tests in Chromium that the dashboard lists and compares the lasting versions of a key, and puts
one back only as the user has agreed."""

import http.server
import json
import re
from urllib.parse import quote

import pytest

from lib.cluster import Cluster, wait_for
from lib.dashboard import add_token, enter_token, read_key, serving
from lib.secured import bearer
from lib.version_rules import keep_versions

pytestmark = [pytest.mark.needs("browser"), pytest.mark.slow]

JSON = {"Content-Type": "application/json"}
MARKUP = "<img src=x onerror=alert(1)>"
ROWS = "#version-list li"
# This JavaScript returns the first random pair of texts whose difference is wrong or not minimal.
CHECK_RANDOM_TEXTS = """
return import("./versions/diff.js").then(({diffLines}) => {
    let seed = 1;
    const random = limit => (seed = (seed * 48271) % 2147483647) % limit;
    const text = () => Array.from({length: random(12)}, () => "abc"[random(3)]);
    for (let round = 0; round < 3000; round++) {
        const old = text(), now = text(), {lines} = diffLines(old, now);
        const without = kind => lines.filter(line => line.kind !== kind).map(line => line.text);
        let common = Array(now.length + 1).fill(0);
        for (const line of old) {
            const row = [0];
            now.forEach((other, at) =>
                row.push(line === other ? common[at] + 1 : Math.max(row[at], common[at + 1])));
            common = row;
        }
        if (`${without("added")}` !== `${old}` || `${without("removed")}` !== `${now}` ||
            lines.length !== old.length + now.length - common.at(-1)) return [old, now];
    }
    return null;
});
"""


class Settings:
    pictures = ""  # a directory for screenshots of each state


@pytest.fixture(scope="module")
def node():
    with Cluster(1) as cluster:
        keep_versions(cluster.nodes[0], "cfg/", 10)
        yield cluster.nodes[0]


def write(node, key, *values, headers=None):
    """Writes each value, and returns the revisions."""
    return [node.put(quote(key, safe=""), value, headers).revision for value in values]


def open_key(browser, node, key, versions_count):
    browser.visit(f"http://{node.address}/ui/#keys?prefix=cfg/&key={quote(key, safe='')}")
    return browser.wait_count(ROWS, versions_count)


def choose(browser, *revisions):
    for select, revision in zip(("#diff-from", "#diff-to"), revisions, strict=True):
        browser.click(f"{select} [value^='{revision} ']")


def put_back(browser, row, *question):
    """Presses the button of a row, counted from 1, and waits for the question."""
    browser.click(f"{ROWS}:nth-child({row}) button")
    browser.wait("#question", *question)


def changed_lines(browser):
    return [browser.texts(f"#diff .{kind} .bytes") for kind in ("removed", "added")]


def test_a_reader_sees_who_changed_what(browser, new_cluster):
    node = new_cluster(1, secured=True).nodes[0]
    settings = [f"SETTING_{number}=on\n" for number in range(12)]
    old, new = (
        "".join([*settings, line, "PORT=80\n"]) for line in ("WORKERS=8\n", f"{MARKUP}\r\n")
    )
    write(node, "cfg/web.env", "PORT=80\n")
    keep_versions(node, "cfg/", 10)
    for name, value in (("deploy", old), ("<b>ann", new)):
        write(node, "cfg/web.env", value, headers=bearer(add_token(node, name, write=["cfg/"])))
    browser.visit(f"https://{node.address}/ui/#keys?prefix=cfg/&key=cfg/web.env")
    enter_token(browser, add_token(node, "reader", read=["cfg/"]))
    rows = browser.wait_count(ROWS, 3)
    assert "<b>ann" in rows[0] and "present" in rows[0] and "Put back" not in rows[0]
    assert "deploy" in rows[1] and "before " in rows[2] and "author unknown" in rows[2]
    browser.wait("#diff", "9 unchanged lines")
    assert changed_lines(browser) == [["WORKERS=8"], [MARKUP + r"\x0d"]]
    assert not browser.texts("main img, #version-list .author b")
    assert not browser.texts("#version-list button")
    browser.inspect("versions", ["401"])


def test_a_version_is_put_back_only_over_the_seen_revision(browser, node):
    key = b"cfg/../\xff".ljust(4096, b"k")
    value = bytes(range(256))
    (first,) = write(node, key, value, headers={"Content-Type": "image/png"})
    (second,) = write(node, key, "slate")
    open_key(browser, node, key, 2)
    browser.wait("#diff-note", "Binary values are not shown", "changes from image/png")
    put_back(browser, 2, f"of revision {first}", f"replaces revision {second}", "never expire")
    write(node, key, "flint")
    browser.wait_count(ROWS, 3)
    browser.click("#yes")
    browser.wait("#result", "Nothing was changed")
    assert node.get(quote(key, safe="")).body == b"flint" == browser.value("textarea").encode()

    put_back(browser, 3)
    browser.click("#yes")
    browser.wait("#result", f"has the value of revision {first} again", "256 bytes")
    stored = node.get(quote(key, safe=""))
    assert (stored.body, stored.headers["Content-Type"]) == (value, "image/png")
    browser.wait_count(ROWS, 4)


def test_a_draft_is_discarded_only_as_announced(browser, node):
    write(node, "cfg/draft", "granite", "slate")
    open_key(browser, node, "cfg/draft", 2)
    browser.type("textarea", "unsaved")
    put_back(browser, 2, "Your unsaved changes in the editor will be discarded.")
    browser.click("#dialog button[value='']")
    put_back(browser, 2)
    write(node, "cfg/draft", "flint")
    browser.click("#yes")
    browser.wait("#result", "Nothing was changed")
    browser.wait("#conflict", "Another client has written this key", "flint")
    assert browser.value("textarea") == "unsaved"

    browser.wait_count(ROWS, 3)
    put_back(browser, 3, "will be discarded")
    browser.click("#yes")
    browser.wait("#result", "again")
    assert browser.value("textarea") == "granite" and not browser.texts("#conflict")


def test_a_deleted_key_is_put_back_unless_it_exists(browser, node):
    write(node, "cfg/gone", "{}", headers=JSON)
    assert node.request("DELETE", "/v1/kv/cfg/gone").status == 200
    assert "delete" in open_key(browser, node, "cfg/gone", 2)[0]
    browser.wait("#diff-note", "the key does not exist", "1 line removed, 0 added")
    put_back(browser, 2, "creates the key again")
    write(node, "cfg/gone", "flint")
    browser.click("#yes")
    browser.wait("#result", "Nothing was changed", "5 bytes")
    assert not browser.texts("#conflict"), "the empty editor was not a draft"

    assert node.request("DELETE", "/v1/kv/cfg/gone").status == 200
    browser.wait("#result", "does not exist")
    browser.wait_count(ROWS, 4)
    put_back(browser, 4, "creates the key again")
    browser.click("#yes")
    browser.wait("#result", "again")
    stored = node.get("cfg/gone")
    assert (stored.body, stored.headers["Content-Type"]) == (b"{}", "application/json")


@pytest.mark.tier(3)
def test_a_version_with_an_expiry_needs_a_new_one(browser, node):
    write(node, "cfg/lock", "permanent")
    assert node.put("cfg/lock?ttl=1", "holder").status == 200
    wait_for(lambda: node.get("cfg/lock").status == 404, 30, "the expiry")
    assert "with expiry" in open_key(browser, node, "cfg/lock", 3)[1]
    browser.click(f"{ROWS}:nth-child(2) button")
    browser.wait("#result", "had an expiry")
    assert not browser.texts("#question")
    browser.inspect("versions-expiry", ["404"])
    browser.type("#revert-ttl", "0")
    put_back(browser, 2)
    browser.click("#yes")
    browser.wait("#result", "Refused", "ttl")
    browser.type("#revert-ttl", "5m")
    put_back(browser, 2, "It will expire after 5m.")
    browser.click("#yes")
    browser.wait("#result", "again")
    assert 200 < int(node.get("cfg/lock").headers["Trilith-TTL"]) <= 300

    browser.wait_count(ROWS, 4)
    put_back(browser, 4, "loses its present expiry", "It will never expire.")
    browser.click("#yes")
    browser.wait("#result", "again", "9 bytes")
    assert "Trilith-TTL" not in node.get("cfg/lock").headers


@pytest.mark.tier(3)
def test_each_kind_of_value_is_compared_or_explained(browser, node):
    many, others = ("".join(f"{n}{mark}\n" for n in range(30000)) for mark in "ab")
    values = "a\n", "a", many, others, many.replace("00a\n", "00c\n"), "x" * 300000, "a\n"
    revisions = write(node, "cfg/kinds", *values)
    open_key(browser, node, "cfg/kinds", len(values))
    browser.wait("#diff-note", "this page compares at most 256 KiB")
    for old, new, note in (
        (0, 6, "The values are equal."),
        (0, 1, "1 line removed, 0 added. The final newline is removed."),
        (2, 4, "299 lines removed, 299 added."),
        (2, 3, "differ too much"),
    ):
        choose(browser, revisions[old], revisions[new])
        browser.wait("#diff-note", note)
    assert browser.texts("#diff li")[1000:] == ["Not shown: 59,000 more lines"]
    assert browser.run(CHECK_RANDOM_TEXTS) is None

    assert node.request("DELETE", "/v1/versions/cfg/kinds").status == 200
    browser.wait("#diff-note", "has been purged")
    assert not browser.texts("#diff, #version-list button")


def test_a_key_without_versions_gets_advice_only_without_a_rule(browser, node):
    write(node, "cfg/longer", "granite")
    write(node, "plain", "granite")
    open_key(browser, node, "cfg/longer", 1)
    assert not browser.texts("#comparison")
    read_key(browser, "cfg/long", "does not exist")
    assert browser.wait("#versions-note", "versions") == ["This name has no versions."]
    read_key(browser, "plain", "7 bytes")
    browser.wait("#versions-note", "trilith versions keep")
    assert not browser.texts("#versions")
    browser.inspect("no-versions", ["kv/cfg/long"])
    browser.click("#new-key")
    browser.wait_until("#versions-note", lambda texts: not any(texts), "no note")


def delete(node, key):
    assert node.request("DELETE", f"/v1/kv/{key}").status == 200


def test_a_deleted_key_is_found_in_its_folder_and_put_back(browser, node):
    write(node, "cfg/db/primary.env", "PORT=5432")
    browser.visit(f"http://{node.address}/ui/#keys?prefix=cfg/")
    browser.wait("#key-list .folder", "db/")
    delete(node, "cfg/db/primary.env")
    browser.wait("#key-list .folder.deleted", "db/", "only deleted keys")
    browser.click("#key-list .folder.deleted")
    browser.press("#key-list .key.deleted")
    browser.wait_count(ROWS, 2)
    browser.inspect("deleted-key", ["404"])
    put_back(browser, 2, "creates the key again")
    browser.click("#yes")
    browser.wait("#key-list .key:not(.deleted)", "primary.env", "revision")
    assert node.get("cfg/db/primary.env").body == b"PORT=5432"


def test_deleted_keys_are_paged_with_the_others_and_subfolders_are_skipped(browser, node):
    names = [f"{number:02}" for number in range(60)]
    deleted = names[1:20:2] + names[22:]
    for name in [*names, *(f"05x/{number}" for number in range(80))]:
        write(node, f"cfg/paged/{name}", "granite")
    for name in [*deleted, "05x/0"]:
        delete(node, f"cfg/paged/{name}")
    browser.visit(f"http://{node.address}/ui/#keys?prefix=cfg/paged/")
    rows = sorted([*names, "05x/"])
    for first in range(0, len(rows), 25):
        if first > 0:
            browser.press("#next")
        page = rows[first : first + 25]
        browser.wait_until("#key-list .bytes", page.__eq__, f"the rows {page}")
        assert browser.texts("#key-list .deleted .bytes") == [n for n in page if n in deleted]
    urls = browser.run("return performance.getEntriesByType('resource').map(each => each.name)")
    assert len({url for url in urls if re.search("versions.*after=[^&]*05x", url)}) == 1


def test_lines_that_differ_invisibly_look_different(browser, node):
    old, new = ["a=1", "b=2", "\u00e9", "c=3 "], ["a=1 ", "b=2\t", "e\u0301", r"c=3\x20"]
    write(node, "cfg/spaces", *("\n".join(lines).encode() for lines in (old, new)))
    open_key(browser, node, "cfg/spaces", 2)
    browser.wait("#diff-note", "4 lines removed")
    assert changed_lines(browser) == [
        ["a=1", "b=2", "\u00e9", r"c=3\x20"],
        [r"a=1\x20", "b=2\t", r"e\xcc\x81", r"c=3\x5cx20"],
    ]
    assert browser.texts("#diff .added .tabs") == ["\t"]
    browser.inspect("spaces")


def test_the_version_that_is_aimed_at_stays_under_the_pointer(browser, new_cluster):
    node = new_cluster(1, secured=True).nodes[0]
    keep_versions(node, "cfg/", 10)
    ann = bearer(add_token(node, "ann", write=["cfg/"]))
    (aimed,) = write(node, "cfg/aim", "granite", headers=ann)
    write(node, "cfg/aim", "slate")
    browser.visit(f"https://{node.address}/ui/#keys?prefix=cfg/&key=cfg/aim")
    enter_token(browser, node.cluster.keys.root)
    browser.wait_count(ROWS, 2)
    position = browser.point_at(f"{ROWS}:nth-child(2) button")
    (newest,) = write(node, "cfg/aim", "flint")
    browser.wait("#versions-note", "The versions have changed.")
    browser.click_at(*position)
    (question,) = browser.wait("#question")
    assert re.search(rf"of revision {aimed} \(.*\d\d:\d\d:\d\d, by ann\) to cfg/aim", question)
    assert re.search(rf"replaces revision {newest} \(.*\d\d:\d\d:\d\d, by root\)", question)
    browser.inspect("question", ["401"])
    browser.click("#yes")
    browser.wait_count(ROWS, 4)
    assert node.get("cfg/aim").body == b"granite"

    browser.point_at(ROWS)
    write(node, "cfg/aim", "chalk")
    browser.wait("#versions-note", "The versions have changed.")
    browser.point_at("textarea")
    browser.wait_count(ROWS, 5)


def test_a_time_of_the_same_day_in_an_earlier_year_has_its_date(browser, node):
    write(node, "cfg/old", "granite")
    open_key(browser, node, "cfg/old", 1)
    # Four years later, even a leap day has the same date.
    year = browser.run(
        """
        const year = new Date(document.querySelector("#version-list time").dateTime).getFullYear();
        Date.now = () => new Date().setFullYear(year + 4);
        return year;
        """
    )
    browser.wait("#version-list time", f", {year}, ")
    browser.show("raft")
    browser.wait("#entries", f", {year}, ")


@pytest.mark.tier(3)
@pytest.mark.parametrize("options", [[], ["--shards", "1"]], ids=["one_group", "shards"])
def test_versions_are_put_back_across_a_change_of_leader(browser, new_cluster, options):
    cluster = new_cluster(3, options)
    if options:
        cluster.wait_preferred_leaders()
    (shard,) = cluster.nodes[0].request("GET", "/v1/cluster").json()["shards"]
    leader = next(node for node in cluster.nodes if node.address == shard["leaders"][0]["address"])
    own = next(node for node in cluster.nodes if node is not leader)
    keep_versions(own, "cfg/", 10)
    names = [f"{number:02}" for number in range(20)]
    for name in names:
        write(own, f"cfg/{name}", "granite", "slate")
        delete(own, f"cfg/{name}")
    open_key(browser, own, "cfg/07", 3)
    assert browser.wait_count("#key-list .deleted .bytes", len(names)) == names
    put_back(browser, 3, "creates the key again")

    leader.kill()
    browser.wait("#summary", f"unreachable: {leader.address}")
    wait_for(lambda: own.request("GET", "/v1/versions?prefix=cfg/").status == 200, 30, "leaders")
    browser.click("#yes")
    browser.wait("#result", "again")
    browser.wait_count(ROWS, 4)
    browser.wait("#diff .added", "granite")
    browser.wait_count("#key-list .deleted", len(names) - 1)
    assert own.get("cfg/07").body == b"granite"


class Proxy(http.server.BaseHTTPRequestHandler):
    """A reverse proxy that serves a node below /db, without watches. `server.rule` gets the path of
    each request for versions, and returns a status and a body to send instead, or None."""

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        replacement = None
        if not self.path.startswith("/db/") or "/v1/watch" in self.path:
            replacement = 404, ""
        elif "/v1/versions" in self.path:
            self.server.marks.append(self.headers.get("Trilith-Background"))
            replacement = self.server.rule(self.path)
        if replacement:
            status, headers, body = replacement[0], {}, replacement[1].encode()
        else:
            path = self.path.removeprefix("/db")
            response = self.server.node.request(self.command, path, body, dict(self.headers))
            status, headers, body = response.status, response.headers, response.body
        self.send_response_only(status)
        for name, value in headers.items():
            if name != "Connection":
                self.send_header(name, "W/" + value if name == "ETag" else value)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.serve()

    def do_PUT(self):
        self.serve()


@pytest.mark.tier(3)
def test_versions_work_behind_a_proxy_that_fails(browser, node):
    write(node, "cfg/far", "granite", "slate")
    with serving(Proxy) as proxy:
        proxy.node, proxy.marks, proxy.handle_error = node, [], lambda *_: None
        proxy.rule = lambda _: (502, "")
        browser.visit(f"http://127.0.0.1:{proxy.server_port}/db/ui/#keys?prefix=&key=cfg/far")
        browser.wait("#versions-note", "cannot be read", "status 502")
        proxy.rule = lambda path: (200, "A login page") if "revision=" in path else None
        browser.wait("#diff-note", "cannot be compared")
        assert set(proxy.marks) == {"true"}
        put_back(browser, 2)
        browser.click("#yes")
        browser.wait("#result", "Nothing was written")
        assert node.get("cfg/far").body == b"slate" and proxy.marks.count(None) == 1

        proxy.rule = lambda _: None
        browser.wait("#diff", "granite", "slate")
        put_back(browser, 2)
        browser.click("#yes")
        browser.wait("#result", "again")
        browser.wait_count(ROWS, 3)
        proxy.rule = lambda _: (502, "")
        browser.wait("#versions-note", "may be out of date")

        # A node of an older version does not know the route.
        refusal = node.request("GET", "/v1/no-such-route")
        proxy.rule = lambda _: (refusal.status, json.dumps(refusal.json()))
        browser.wait("#versions-note", "has no lasting versions")
        browser.open("about:blank")
