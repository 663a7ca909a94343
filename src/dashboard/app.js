/* app.js - the dashboard: polls /v1/overview each second, and shows the view that the URL names.
 *
 * A view is a section of index.html and a module that exports a function to show it. The function
 * gets the state below, and is called after each poll and each navigation. A view draws only what a
 * node has confirmed, and says so when that is old or missing.
 */

import {explainRead, load, session, sleep} from "./api.js";
import * as charts from "./charts.js";
import {showContact} from "./contact.js";
import {$, update} from "./dom.js";
import * as entries from "./entries.js";
import * as events from "./events.js";
import * as faults from "./faults.js";
import * as history from "./history.js";
import * as keys from "./keys.js";
import {isSigningIn, showCaller} from "./login.js";
import {DATA_GROUP, describeCluster} from "./model.js";
import * as nodes from "./nodes.js";
import {hasUnsavedText} from "./opened.js";
import * as raft from "./raft.js";
import * as shards from "./shards.js";
import {showSummary} from "./summary.js";

const POLL_MS = 1000;
const POLL_MS_MAX = 4000;

/* The faults are shown together with the logs, in which their effects appear. */
const VIEWS = new Map([
    ["overview", [nodes.showNodes, charts.showCharts, events.showRecentEvents]],
    ["raft", [raft.showRaft, entries.showEntries]],
    ["shards", [shards.showShards]],
    ["events", [events.showEvents]],
    ["keys", [keys.showKeys]],
    ["faults", [faults.showFaults, raft.showRaft]],
]);

/* The members disconnect from a node that they have removed, so it knows nothing of their state. */
const DEPARTURES = {
    removed: ["warn", "Removed: this node is no longer a member of the cluster."],
    isolated: ["warn", "This node is being removed from the cluster, and reaches no other member."],
};

const state = {
    view: "overview",
    group: DATA_GROUP, // The group that the Raft view shows.
    cluster: null, // The result of model.js for the last overview that described the cluster.
    members: null, // The same for the last overview of any kind.
    failure: null, // A kind and a sentence that says why the last poll has failed, or null.
    isOld: false, // True if `cluster` can no longer be taken for the present.
    nowMs: 0, // The time on the node's clock.
    caller: null, // The token's name and right, as in /v1/status; null until they are known.
    events: null, // Null until they have been loaded.
    elections: [],
};

let receivedMs = 0; // The value of Date.now() for `cluster`; performance.now() may stop in a sleep.

function showFrame({cluster, view, caller}) {
    for (const link of $("views").querySelectorAll("a")) {
        link.setAttribute("aria-current", link.hash === `#${view}` ? "page" : "false");
    }
    for (const section of document.querySelectorAll("[data-views]")) {
        section.hidden = cluster === null || !section.dataset.views.split(" ").includes(view);
    }
    showCaller(caller);
    if (cluster === null) return;
    update($("self"), `Served by ${cluster.self.address}`);
    $("open").hidden = !cluster.self.report.status.security.open;
    $("shards-link").hidden = !cluster.isSharded;
    $("faults-link").hidden =
        !caller?.admin || !cluster.nodes.some(node => node.report?.fault_injection);
}

function render() {
    const isVisible = !document.hidden && !isSigningIn();
    if (!isVisible || state.view !== "keys") keys.hideKeys();
    if (!isVisible) return;
    const ageMs = Date.now() - receivedMs;
    state.nowMs = state.cluster?.timeMs + ageMs;
    // A hidden page does not poll, so its state can be old without a failure.
    state.isOld =
        state.cluster !== null && (state.failure !== null || ageMs > POLL_MS + POLL_MS_MAX);
    showFrame(state);
    showContact(state);
    showSummary(state);
    if (state.cluster !== null) VIEWS.get(state.view).forEach(show => show(state));
}

/* Events and history need responses from all nodes, so the poll does not wait for them. */
function loadDetails() {
    history.loadIfIncomplete().then(isLoaded => isLoaded && render());
    events.loadEvents(state).then(hasEnded => hasEnded && render());
}

function explainPoll(error) {
    if (error.code === "wrong_cluster") {
        if (!hasUnsavedText()) location.reload();
        return ["bad", "This node now belongs to another cluster. Reload the page."];
    }
    // A removed node exits within seconds, so its silence is expected.
    if (state.failure === DEPARTURES.removed) return state.failure;
    if ((state.members?.selfState ?? "member") === "member") return ["bad", explainRead(error)];
    return ["warn", "This node was being removed from the cluster, and no longer responds."];
}

async function poll() {
    const options = {signal: AbortSignal.timeout(POLL_MS_MAX)};
    let overview;
    try {
        state.caller ??= (await load("status", options)).caller ?? null;
        overview = await load("overview", options);
    } catch (error) {
        state.failure = explainPoll(error);
        return;
    }
    if (!overview.nodes.some(node => node.address === overview.served_by && node.report)) {
        state.failure = state.cluster?.isFormed
            ? DEPARTURES.removed
            : ["warn", "This node is not a member of the cluster. Open the page of a member."];
        return;
    }
    state.members = describeCluster(overview, state.cluster);
    state.failure = DEPARTURES[state.members.selfState] ?? null;
    if (state.failure !== null) return;
    receivedMs = Date.now();
    state.cluster = state.members;
    history.record(state.cluster);
    loadDetails();
}

/* The fragment of the URL is the name of a view. It may go on with the number of a Raft group, as
 * in #raft/7, or with a query, as in #keys?prefix=a/&key=a/b. */
function navigate() {
    const [, view, group, query] = /^#(\w+)(?:\/(\d{1,2}))?(?:\?(.*))?$/.exec(location.hash) ?? [];
    state.view = VIEWS.has(view) ? view : "overview";
    if (group !== undefined) state.group = Number(group);
    if (state.view === "keys") keys.navigateKeys(query);
    history.trackGroup(state.group);
    if (state.cluster !== null) loadDetails();
    render();
}

async function run() {
    for (;;) {
        const pause = sleep(POLL_MS);
        const ticker = setInterval(render, POLL_MS); // The ages go on while a poll hangs.
        if (!document.hidden && !isSigningIn()) await poll().finally(render).catch(reportError);
        clearInterval(ticker);
        await pause;
    }
}

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", render);
session.addEventListener("unauthenticated", () => (state.caller = null));
navigate();
run();
