"""Tests in Chromium that the dashboard never shows an old or assumed state of the cluster as the
present one: while nodes fail, restart, form a cluster or are removed, and while tablets move."""

import json
import re
import signal

import pytest

from lib.browser import DESKTOP
from lib.cluster import run_trilith, wait_for
from lib.dashboard import NO_CONNECTION, NODE_OPTIONS, RECORD_SUMMARIES

pytestmark = [pytest.mark.needs("browser"), pytest.mark.slow]

# This JavaScript holds back the page's requests whose URL contains a text, until release() is
# called.
HOLD = """
const [text] = arguments, send = window.fetch;
const released = new Promise(resolve => window.release = resolve);
window.heldCount = 0;
window.fetch = async (url, options) => {
    if (url.includes(text)) {
        heldCount++;
        await released;
    }
    return send(url, options);
};
"""
# This JavaScript lets the page's requests fail whose URL contains a text.
FAIL = """
const [text] = arguments, send = window.fetch;
window.fetch = (url, options) =>
    url.includes(text) ? Promise.reject(new TypeError()) : send(url, options);
"""
# This JavaScript lets the nodes count 24 missing copies more than the replicas report.
MISCOUNT = """
const send = window.fetch;
window.fetch = async (url, options) => {
    const response = await send(url, options);
    if (!/overview($|[?])/.test(url)) return response;
    const overview = await response.json();
    for (const {report} of overview.nodes) {
        if (report) report.cluster.shards[0].replicas_to_fill += 24;
    }
    return Response.json(overview);
};
"""
HAS_LOADED_HISTORY = """
return performance.getEntriesByType("resource").some(({name}) => name.includes("overview/history"));
"""


class Settings:
    pictures = ""  # a directory for screenshots of each state


def open_healthy(browser, node, view="overview"):
    browser.visit(f"http://{node.address}/ui/#{view}")
    browser.wait("#health", "All nodes are up")


def summaries_with(browser, pattern):
    return [text for _, text, _ in browser.run("return summaries") if re.search(pattern, text)]


# ---- moves ----


@pytest.mark.tier(3)
def test_a_blocked_move_is_unfinished_and_names_the_node(browser, new_cluster):
    cluster = new_cluster(6, [*NODE_OPTIONS, "--shards", "2"])
    own, victim = cluster.nodes[0], cluster.nodes[-1]
    cluster.wait_preferred_leaders()
    open_healthy(browser, own, "shards")
    # With a slow disk, a leader of group 0 would delay the request to reshard beyond its timeout.
    transfer = json.dumps({"group": 0, "address": own.address})
    assert own.request("POST", "/v1/cluster/leader", transfer).status == 200
    # The victim is still planned with, but can complete no copy before it is killed.
    assert victim.request("POST", "/v1/faults/slow-disk", '{"ms":5000}').status == 200
    assert own.request("POST", "/v1/cluster/reshard", '{"shards":3}').status == 202
    victim.kill()

    def waits_only_for_the_victim():
        state = own.request("GET", "/v1/cluster").json()
        return [obstacle["address"] for obstacle in state["waiting_for"]] == [
            victim.address
        ] and not any(shard["replicas_to_fill"] for shard in state["shards"])

    wait_for(waits_only_for_the_victim, 60, "the other copies")
    browser.wait_until(
        "#moves-left",
        lambda texts: texts and "must still be copied" not in texts[0],
        "the end of the other copies",
    )
    browser.wait("#moves-left", f"cannot move to {victim.address}, which is down.")
    assert "complete" not in browser.text("#moves") and 0 <= browser.value("#moves-bar") < 1
    assert "a move waits" in browser.text("#shard-list")
    assert "moving" not in browser.text("#summary, #shard-list")
    browser.inspect("blocked-move")
    progress = browser.value("#moves-bar")
    browser.call("/refresh")
    browser.wait("#moves-left", f"cannot move to {victim.address}")
    assert browser.value("#moves-bar") == progress > 0
    assert browser.text("#moves-done") == f"{round(72 * progress)} of 72 replicas are in place."

    browser.run(MISCOUNT)
    browser.wait("#moves-left", "24 replicas", "The map marks 0 as being copied")
    assert not browser.texts("#map .filling")
    browser.call("/refresh")
    victim.start()
    browser.wait_healthy()
    assert not browser.text("#moves")


def elected(cluster, tablet):
    """Returns the leaders of a tablet with their terms in order, from the nodes' logs."""
    pattern = rf"event=leader node=(\S+) group={tablet} leader=\1 term=(\d+)"
    found = {match for node in cluster.nodes for match in re.findall(pattern, node.log_text())}
    return sorted(found, key=lambda match: int(match[1]))


@pytest.mark.tier(3)
def test_a_tablet_lists_its_own_elections(browser, new_cluster):
    cluster = new_cluster(6, [*NODE_OPTIONS, "--shards", "2"])
    assert run_trilith(cluster.nodes, "reshard", "3").returncode == 0
    cluster.wait_preferred_leaders()
    open_healthy(browser, cluster.nodes[0], "raft")

    def check(group):
        def has_own_elections(items):
            """The view has only the newest six events, among which may be snapshots."""
            name = f"tablet {group}" if group else "the membership group"
            pattern = rf"info(\S+) was elected leader of {name} in term (\d+)\.$"
            shown = re.findall(pattern, "\n".join(items), re.MULTILINE)
            wanted = elected(cluster, group)[::-1]
            return shown == (wanted[: len(shown)] if len(items) == 6 else wanted)

        browser.run(f"location.hash = '#raft/{group}'")
        wait_for(lambda: browser.value("#group") == str(group), 20, "the group")
        browser.wait_until(
            "#group-events li",
            has_own_elections,
            f"the elections {elected(cluster, group)} of group {group}",
        )

    for group in range(25):
        check(group)
    browser.inspect("tablet-elections")
    browser.show("events")
    assert "Terms" not in browser.wait("#event-list", "tablets.")[0]


# ---- failures and restarts ----


@pytest.mark.tier(3)
@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_a_restart_causes_no_event_about_another_node(browser, new_cluster, ending):
    cluster = new_cluster(5, NODE_OPTIONS)
    own, restarted, absent, *_ = cluster.nodes
    open_healthy(browser, own, "events")
    silence = f"{absent.address} stopped responding"
    absent.kill(ending)
    browser.wait("#event-list", silence if ending == signal.SIGKILL else "was shut down")
    if ending == signal.SIGKILL:
        browser.wait_until("#event-list", lambda texts: "noticed by" not in texts[0], "all reports")
    restarted.kill(signal.SIGTERM)
    restarted.start()
    cluster.wait_ready([restarted])

    def has_missed_the_node():
        members = restarted.request("GET", "/v1/cluster").json()["members"]
        return any(member["fault"] == "down" for member in members)

    wait_for(has_missed_the_node, 20, "the restarted node to miss the other")
    # The node records its events in order, so a false one would be listed before this one.
    assert restarted.request("POST", "/v1/faults/slow-disk", '{"ms":1}').status == 200
    browser.wait("#event-list", "slowed each log flush")
    assert browser.text("#event-list").count(silence) == (1 if ending == signal.SIGKILL else 0)


@pytest.mark.tier(3)
def test_the_figures_are_old_while_the_node_is_down(browser, new_cluster):
    cluster = new_cluster(3, NODE_OPTIONS)
    own, *others = cluster.nodes
    open_healthy(browser, own)
    browser.wait("#tiles", "3 of 3", "1 node")
    own.kill()
    browser.wait_summary("bad", "This node does not respond.")
    assert browser.texts("#tiles dd")[:2] == ["– was 3 of 3", "– was 1 node"]
    assert browser.texts("#nodes .badge") == ["unknown"] * 3
    browser.inspect("old", [NO_CONNECTION])
    for view in ("events", "keys", "faults", "raft"):
        browser.show(view)
        browser.wait("#old", "The state below is old: it was last confirmed at ")
        assert not browser.texts("#links button:enabled, #successors button")
    assert browser.text("#raft-state").startswith("At ")
    assert not browser.texts("#live[aria-pressed=true]")

    assert sorted(browser.texts("#others a")) == sorted(node.address for node in others)
    browser.click(f'#others [href*="{others[1].address}"]')
    browser.wait("#self", others[1].address)
    browser.wait_summary("warn", f"1 of 3 nodes is unreachable: {own.address}.")
    assert browser.text("#raft-state") and not browser.text("#old, #others")


@pytest.mark.tier(3)
def test_the_shards_are_old_while_the_node_is_down(browser, new_cluster):
    own = new_cluster(3, ["--shards", "1"]).nodes[0]
    open_healthy(browser, own, "shards")
    browser.wait("#shard-list .good", "can lose 1 node")
    own.kill()
    browser.wait("#shard-list", "was: can lose 1 node", "was: 24 tablets")
    assert not browser.texts("#shard-list .good")
    assert [text[:3] for text in browser.texts("#map-time, #cross-tablet")] == ["At "] * 2
    browser.inspect("old-shards", [NO_CONNECTION])


def test_a_page_that_was_hidden_does_not_show_its_last_state_as_the_present(browser, new_cluster):
    open_healthy(browser, new_cluster(1).nodes[0])
    shown = browser.run(
        """
        const now = Date.now;
        Date.now = () => now() + 3600000;
        document.dispatchEvent(new Event("visibilitychange"));
        return ["health", "old"].map(id => document.getElementById(id).textContent);
        """
    )
    assert shown[0] == "Asking this node…" and "60 min ago" in shown[1]
    browser.wait("#health", "All nodes are up")
    assert not browser.text("#old")


def test_one_of_two_stopped_nodes_is_enough(browser, new_cluster):
    cluster = new_cluster(3, NODE_OPTIONS)
    own, *others = cluster.nodes
    open_healthy(browser, own)
    for node in others:
        node.kill(signal.SIGTERM)
    browser.wait_summary("bad", "No quorum", "must return")
    names = ", ".join(node.address for node in others)
    assert f"At least 1 of these nodes must return with its data: {names}." in browser.text(
        "#summary"
    )
    others[1].start()
    browser.wait_summary("warn", "Cannot lose another node")


def test_a_node_with_an_emptied_disk_is_a_warning(browser, new_cluster):
    cluster = new_cluster(3, NODE_OPTIONS)
    own, emptied, _ = cluster.nodes
    open_healthy(browser, own)
    emptied.kill()
    emptied.empty()
    emptied.start()
    browser.wait_summary("warn", f"{emptied.address} now runs with a new", "Cannot lose another")
    browser.wait_healthy()


@pytest.mark.tier(3)
def test_the_map_has_no_replicas_on_a_replaced_node(browser, new_cluster):
    cluster = new_cluster(4, [*NODE_OPTIONS, "--shards", "1", "--replace-after", "5s"])
    own, *_, victim = cluster.nodes
    open_healthy(browser, own, "shards")
    browser.wait_count("#map .replica", 4 * 24)
    victim.kill()
    browser.wait("#map .lost")
    browser.wait_summary("warn", f"{victim.address} has been replaced.")
    browser.wait_count("#map .lost", 0)


# ---- forming and leaving ----


@pytest.mark.tier(3)
def test_a_cluster_without_a_first_leader_is_forming(browser, new_cluster):
    """The long election timeout keeps the cluster in the state that otherwise lasts a moment, and
    the killed nodes stand for those that have not connected yet."""
    cluster = new_cluster(6, ["--shards", "2"], start=False)
    own, *others = cluster.nodes
    own.start(["--election-timeout", "5s"])
    wait_for(lambda: "event=listening" in own.log_text(), 20, "the node", own)
    browser.visit(f"http://{own.address}/ui/#shards")
    browser.wait_summary("warn", "There is no cluster yet")
    browser.run(RECORD_SUMMARIES)
    for node in others:
        node.start(["--election-timeout", "5s"])
    wait_for(lambda: own.request("GET", "/v1/cluster").json()["groups"], 20, "the genesis", own)
    for node in others:
        node.kill()
    browser.wait_summary("warn", "Forming: ", "5 of 6 nodes are unreachable")
    assert browser.texts("#shard-list .badge") == ["forming"] * 2
    browser.inspect("forming")
    for node in others:
        node.start(["--election-timeout", "1s"])
    browser.wait_until("#health", lambda texts: "Forming" not in texts[0], "the first leaders")
    assert summaries_with(browser, "[Nn]o quorum|disaster") == []

    # A cluster that has had leaders is not forming, even if it has no keys.
    cluster.wait_ready()
    for node in others:
        node.kill()
    browser.wait_summary("bad", "has no quorum")


@pytest.mark.tier(3)
@pytest.mark.parametrize("count, options", [(4, []), (7, ["--shards", "2"])], ids=["one", "shards"])
def test_a_removed_node_says_so(browser, new_cluster, count, options):
    """The node learns of its removal after an election timeout. This one spans several polls."""
    cluster = new_cluster(count, ["--election-timeout", "3s", *options])
    own, *others = cluster.nodes
    open_healthy(browser, own)
    browser.run(RECORD_SUMMARIES)
    cluster.drop(own)
    assert run_trilith(others, "members", "remove", own.address).returncode == 0
    own.wait()
    wait_for(
        lambda: any(NO_CONNECTION in error["message"] for error in browser.console_errors()),
        20,
        "a poll after the exit",
    )
    browser.wait_summary("warn", "Removed: this node is no longer a member")
    assert summaries_with(browser, "[Nn]o quorum|disaster") == []
    assert sorted(browser.texts("#others a")) == sorted(node.address for node in others)
    browser.wait("#old", "The state below is old")
    browser.inspect("removed", [NO_CONNECTION])


# ---- faults ----


def faults_of(node):
    return node.request("GET", "/v1/status").json()["faults"]


def test_a_fault_is_restored_before_any_report_has_shown_it(browser, new_cluster):
    cluster = new_cluster(3, NODE_OPTIONS)
    own, victim, other = cluster.nodes
    open_healthy(browser, own, "faults")
    browser.wait("#links button:enabled")
    browser.run(HOLD, "faults/full-disk")
    browser.run(
        "for (const selector of arguments) document.querySelector(selector).click()",
        f'[value="Full disk {victim.address}"]',
        f'[value="{victim.address} {other.address}"]',
        "#end-faults",
    )
    wait_for(lambda: browser.run("return heldCount"), 20, "the fault's request")
    browser.run("release()")
    browser.wait("#fault-result", "All links and disks are restored.")
    wait_for(lambda: "counts as full" in victim.log_text(), 20, "the fault")
    assert faults_of(victim) == {"broken_links": [], "slow_disk_ms": 0, "full_disk": False}

    other.kill()
    browser.press("#end-faults")
    browser.wait("#fault-result", "2 of 3 nodes", f"Those of {other.address} may still be on.")


@pytest.mark.tier(3)
def test_all_faults_of_six_nodes_are_in_sight_in_a_narrow_window(browser, new_cluster):
    open_healthy(browser, new_cluster(6, NODE_OPTIONS).nodes[0], "faults")
    browser.wait_count("#links button:enabled", 6 * 5 + 6 * 5)
    for width in (360, 800, 1100):
        browser.resize(width, 740)
        browser.save(f"faults-{width}")
        hidden = browser.run(
            """
            const {right} = document.getElementById("links").parentElement.getBoundingClientRect();
            return [...document.querySelectorAll("#links button")].filter(button => {
                const box = button.getBoundingClientRect();
                return box.right > right + 1 || box.width < 24;
            }).map(button => button.value);
            """
        )
        browser.resize(*DESKTOP)
        assert hidden == [], width


def test_a_fault_does_not_move_the_buttons_in_a_narrow_window(browser, new_cluster):
    nodes = new_cluster(3, NODE_OPTIONS).nodes
    open_healthy(browser, nodes[0], "faults")
    browser.wait_count("#links button:enabled", 3 * 2 + 3 * 5)
    tops = """
    return [...document.querySelectorAll("#links [value^=Kill]")]
        .map(button => button.getBoundingClientRect().top + scrollY);
    """
    browser.resize(360, 740)
    try:
        before = browser.run(tops)
        browser.click(f'[value="Isolate {nodes[0].address}"]')
        browser.wait("#summary:is(.warn, .bad)", nodes[0].address)
        assert browser.run(tops) == before
        browser.save("faults-isolated")
    finally:
        browser.resize(*DESKTOP)


# ---- places ----


def test_the_url_names_the_group_and_a_missing_place_is_explained(browser, new_cluster):
    node = new_cluster(1).nodes[0]
    open_healthy(browser, node, "raft")
    browser.click("#group [value='0']")
    browser.wait("#entries", "genesis")
    browser.call("/back")
    wait_for(lambda: browser.value("#group") == "1", 20, "the previous group")

    for view, selector, note in (
        ("raft/99", "#raft-state", "The cluster has no such group."),
        ("raft/1000", "#raft-state", "The cluster has no such group."),
        ("shards", "#no-view", "This cluster has no shards."),
        ("faults", "#no-view", "No node runs with --enable-fault-injection."),
    ):
        open_healthy(browser, node, view)
        browser.wait(selector, note)
        assert not browser.texts("#shard-list, #map, #links, #logs")
        wait_for(lambda: browser.run(HAS_LOADED_HISTORY), 20, "the history")
        assert browser.console_errors() == []
    browser.inspect("no-view")


# ---- parts of views that are loaded separately ----


def test_the_raft_view_shows_nothing_of_the_previous_group(browser, new_cluster):
    node = new_cluster(1).nodes[0]
    assert node.put("stone", "granite").status == 201
    open_healthy(browser, node, "raft/1")
    browser.wait("#entries", "stone")
    browser.run(HOLD, "v1/log?")
    browser.run("location.hash = '#raft/0'")
    browser.wait("#entries-note", "Reading…")
    assert not browser.text("#entries")
    browser.run("release()")
    browser.wait("#entries", "genesis")
    browser.run("location.hash = '#raft/7'")
    browser.wait("#raft-state", "The cluster has no such group.")
    assert not browser.texts("#logs, #ring, #group-events, #entries")


def test_events_that_cannot_be_loaded_are_said_to_be_missing(browser, new_cluster):
    node = new_cluster(1, NODE_OPTIONS).nodes[0]
    open_healthy(browser, node)
    browser.wait("#recent-events", "started")
    browser.run(FAIL, "v1/events")
    assert node.request("POST", "/v1/faults/slow-disk", json.dumps({"ms": 1})).status == 200
    browser.wait("#recent-events-note", "The newest events are missing")


def test_a_replica_that_has_not_caught_up_gives_no_count_of_keys(browser, new_cluster):
    cluster = new_cluster(3, NODE_OPTIONS)
    own = cluster.nodes[0]
    assert own.put("stone", "granite").status == 201
    open_healthy(browser, own)
    browser.wait("#tiles", "Keys1")
    for node in cluster.nodes:
        node.kill()
    own.start()
    browser.wait_summary("bad", "No quorum")
    assert browser.texts("#tiles dd")[-1] in ("–", "1")
