/* app.js - the dashboard: polls /v1/overview each second, and shows the view that the URL names.
 *
 * A view is a section of index.html and a module that exports a function to show it. The function
 * gets the state below, and is called after each poll and each navigation.
 */

import {explainRead, requestJson, sleep} from "./api.js";
import * as charts from "./charts.js";
import {$, update} from "./dom.js";
import * as entries from "./entries.js";
import * as events from "./events.js";
import * as faults from "./faults.js";
import * as history from "./history.js";
import * as keys from "./keys.js";
import {isSigningIn} from "./login.js";
import {DATA_GROUP, describeCluster} from "./model.js";
import * as nodes from "./nodes.js";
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

const state = {
    view: "overview",
    group: DATA_GROUP, // The group that the Raft view shows.
    cluster: null, // The result of model.js for the last overview.
    failure: null, // The reason why the last poll has failed, or null.
    nowMs: 0, // The time on the node's clock.
    isAdmin: null, // Null until the node has shown what the token may do.
    events: [],
    elections: [],
};

let clusterId = null;
let receivedMs = 0; // The value of performance.now() at the last overview.

function showFrame({cluster, view}) {
    for (const link of $("views").querySelectorAll("a")) {
        link.setAttribute("aria-current", link.hash === `#${view}` ? "page" : "false");
    }
    for (const section of document.querySelectorAll("[data-views]")) {
        section.hidden = cluster === null || !section.dataset.views.split(" ").includes(view);
    }
    if (cluster === null) return;
    update($("self"), `Served by ${cluster.self.address}`);
    $("open").hidden = !cluster.self.report.status.security.open;
    $("shards-link").hidden = !cluster.isSharded;
    $("faults-link").hidden =
        !state.isAdmin || !cluster.nodes.some(node => node.report?.fault_injection);
}

function render() {
    const isVisible = !document.hidden && !isSigningIn();
    if (!isVisible || state.view !== "keys") keys.hideKeys();
    if (!isVisible) return;
    state.nowMs = state.cluster?.timeMs + performance.now() - receivedMs;
    document.body.classList.toggle("stale", state.failure !== null);
    showFrame(state);
    if (state.cluster !== null || state.failure !== null) showSummary(state);
    if (state.cluster !== null) VIEWS.get(state.view).forEach(show => show(state));
}

/* Only an admin gets the hashes of /v1/status, so no request has to be refused to find out. */
async function readIsAdmin(options) {
    const {groups} = await requestJson("status", options);
    return groups.length === 0 ? null : "chain_hash" in groups[0];
}

/* Events and history need responses from all nodes, so the poll does not wait for them. */
function loadDetails() {
    history.loadIfIncomplete().then(isLoaded => isLoaded && render());
    events.loadEvents(state).then(isLoaded => isLoaded && render());
}

/* The node may have been emptied and have joined another cluster. All that the page remembers, such
 * as the revisions of keys and the indexes of logs, would then be wrong. */
function isOtherCluster({status}) {
    if (!/[^0]/.test(status.cluster_id)) return false; // The node has no cluster yet.
    clusterId ??= status.cluster_id;
    return status.cluster_id !== clusterId;
}

async function poll() {
    const options = {signal: AbortSignal.timeout(POLL_MS_MAX)};
    let overview;
    try {
        state.isAdmin ??= await readIsAdmin(options);
        overview = await requestJson("overview", options);
    } catch (error) {
        state.failure = explainRead(error);
        return;
    }
    const self = overview.nodes.find(node => node.address === overview.served_by && node.report);
    if (!self) {
        state.failure = "This node is not a member of the cluster. Open the page of a member.";
        return;
    }
    if (isOtherCluster(self.report)) return location.reload();
    receivedMs = performance.now();
    state.failure = null;
    state.cluster = describeCluster(overview, state.cluster);
    history.record(state.cluster);
    loadDetails();
}

/* The fragment of the URL is the name of a view, and for a Raft group also its number: #raft/7. */
function navigate() {
    const [, view, group] = /^#(\w+)(?:\/(\d{1,2}))?$/.exec(location.hash) ?? [];
    state.view = VIEWS.has(view) ? view : "overview";
    if (group !== undefined) state.group = Number(group);
    history.trackGroup(state.group);
    if (state.cluster !== null) loadDetails();
    render();
}

async function run() {
    for (;;) {
        const pause = sleep(POLL_MS);
        if (!document.hidden && !isSigningIn()) await poll().then(render).catch(reportError);
        await pause;
    }
}

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", render);
navigate();
run();
