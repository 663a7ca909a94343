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
import "./focus.js";
import * as history from "./history.js";
import * as keys from "./keys.js";
import {isSigningIn, showCaller} from "./login.js";
import {DATA_GROUP, describeCluster} from "./model.js";
import * as nodes from "./nodes.js";
import {hasUnsavedText} from "./opened.js";
import * as raft from "./raft.js";
import * as releases from "./releases/view.js";
import {setRights} from "./rights.js";
import * as shards from "./shards.js";
import {showSummary} from "./summary.js";

const POLL_MS = 1000;
const POLL_MS_MAX = 4000;
const CALLER_MS = 10000; // The rights of a token can change while it is in use.

/* The faults are shown together with the logs, in which their effects appear. */
const VIEWS = new Map([
    ["overview", [nodes.showNodes, charts.showCharts, events.showRecentEvents]],
    ["raft", [raft.showRaft, entries.showEntries]],
    ["shards", [shards.showShards]],
    ["events", [events.showEvents]],
    ["keys", [keys.showKeys]],
    ["releases", [releases.showReleases]],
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
    caller: null, // The token's name and rights, as in /v1/status; null until they are known.
    events: null, // Null until they have been loaded.
    elections: [],
};

let receivedMs = 0; // The value of Date.now() for `cluster`; performance.now() may stop in a sleep.
let callerDueMs = 0;

/* Returns why a view has nothing to show of this cluster or to this token, or null. */
function obstacleOf(view, {cluster, caller}) {
    if (view === "shards" && !cluster.isFormed) return "This node has no cluster yet.";
    if (view === "shards" && !cluster.isSharded) return "This cluster has no shards.";
    if (view !== "faults") return null;
    if (!caller?.admin) return "Only a token with the right admin may inject faults.";
    const acceptsFaults = cluster.nodes.some(node => node.report?.fault_injection);
    return acceptsFaults ? null : "No node runs with --enable-fault-injection.";
}

function showView() {
    const {cluster, view} = state;
    const obstacle = cluster === null ? null : obstacleOf(view, state);
    const isShown = cluster !== null && obstacle === null;
    for (const section of document.querySelectorAll("[data-views]")) {
        section.hidden = !isShown || !section.dataset.views.split(" ").includes(view);
    }
    $("no-view").hidden = obstacle === null;
    update($("no-view"), obstacle);
    if (isShown) VIEWS.get(view).forEach(show => show(state));
}

function showFrame({cluster, view, caller}) {
    for (const link of $("views").querySelectorAll("a")) {
        link.setAttribute("aria-current", link.hash === `#${view}` ? "page" : "false");
        if (cluster !== null) link.hidden = obstacleOf(link.hash.slice(1), state) !== null;
    }
    showCaller(caller);
    if (cluster === null) return;
    update($("self"), `Served by ${cluster.self.address}`);
    $("open").hidden = !cluster.self.report.status.security.open;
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
    showView();
}

/* The node would refuse the history of a group that cannot exist. */
function trackGroup({cluster, group}) {
    history.trackGroup(cluster.groups.some(({id}) => id === group) ? group : DATA_GROUP);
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

async function loadCaller(options) {
    state.caller = (await load("status", options)).caller ?? null;
    callerDueMs = performance.now() + CALLER_MS;
    setRights(state.caller);
}

async function poll() {
    const options = {signal: AbortSignal.timeout(POLL_MS_MAX)};
    let overview;
    try {
        if (state.caller === null || performance.now() >= callerDueMs) await loadCaller(options);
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
    trackGroup(state);
    history.record(state.cluster);
    loadDetails();
}

/* The fragment of the URL is the name of a view. It may go on with the number of a Raft group, as
 * in #raft/7, or with a query, as in #keys?prefix=a/&key=a/b. */
function navigate() {
    const [, view, group, query] = /^#(\w+)(?:\/(\d+))?(?:\?(.*))?$/.exec(location.hash) ?? [];
    state.view = VIEWS.has(view) ? view : "overview";
    state.group = Number(group ?? DATA_GROUP);
    if (state.view === "keys") keys.navigateKeys(query);
    if (state.view === "releases") releases.navigateReleases(query);
    if (state.cluster !== null) {
        trackGroup(state);
        loadDetails();
    }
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
