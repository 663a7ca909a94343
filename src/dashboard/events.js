/* events.js - lists what has happened in the cluster. The nodes merge and describe the events. */

import {requestJson} from "./api.js";
import {$, badge, html, update} from "./dom.js";
import {list, moment} from "./format.js";
import {MEMBERS_GROUP} from "./model.js";

const EVENTS_MAX = 300;
const RECENT_MAX = 6;
const ELECTION_KIND = "election";
const LEVEL_KINDS = {info: "note", warning: "warn", error: "bad"};

let loadedVersion = null;
let isLoading = false;
let unreachable = []; // The nodes whose events are missing.

/* Stores the events in the state if a node has new ones. Resolves to whether it has done so. */
export async function loadEvents(state) {
    const version = state.cluster.reporting
        .map(({report}) => [report.incarnation, report.events_count])
        .join();
    if (isLoading || version === loadedVersion) return false;
    isLoading = true;
    try {
        ({events: state.events, unreachable} = await requestJson(`events?limit=${EVENTS_MAX}`));
        state.elections = state.events.filter(
            ({kind, group}) => kind === ELECTION_KIND && group !== MEMBERS_GROUP,
        );
        loadedVersion = version;
        return true;
    } catch {
        return false; // The next poll tries again.
    } finally {
        isLoading = false;
    }
}

/* Shows the events in a list, the newest one first. */
export function listEvents(element, events, nowMs) {
    const items = events.map(({time_ms: timeMs, time, node, kind, group, level, text}) =>
        html(
            "li",
            {key: [timeMs, node, kind, group].join()},
            html("time", {datetime: time, title: time}, moment(timeMs, nowMs)),
            badge(LEVEL_KINDS[level] ?? "note", level),
            html("span", {}, text),
        ),
    );
    update(element, items.length > 0 ? items.reverse() : html("li", {class: "note"}, "No events."));
}

export function showRecentEvents({events, nowMs}) {
    listEvents($("recent-events"), events.slice(-RECENT_MAX), nowMs);
}

export function showEvents(state) {
    const {words, problems} = $("event-filter").elements;
    const isWanted = ({level, text}) =>
        (level !== "info" || !problems.checked) &&
        text.toLowerCase().includes(words.value.trim().toLowerCase());
    listEvents($("event-list"), state.events.filter(isWanted), state.nowMs);
    update(
        $("events-missing"),
        unreachable.length > 0 && `The events that only ${list(unreachable)} recorded are missing.`,
    );
    $("event-filter").oninput = () => showEvents(state);
}

$("event-filter").onsubmit = event => event.preventDefault();
