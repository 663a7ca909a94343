/* events.js - lists what has happened in the cluster. The nodes merge and describe the events. */

import {load, reasonOf} from "./api.js";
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
let failure = null; // The reason why the newest events could not be loaded, or null.

/* Stores the events in the state if a node has new ones. Resolves to whether it has tried. */
export async function loadEvents(state) {
    const version = state.cluster.reporting
        .map(({report}) => [report.incarnation, report.events_count])
        .join();
    if (isLoading || version === loadedVersion) return false;
    isLoading = true;
    try {
        ({events: state.events, unreachable} = await load(`events?limit=${EVENTS_MAX}`));
        state.elections = state.events.filter(
            ({kind, group}) => kind === ELECTION_KIND && group !== MEMBERS_GROUP,
        );
        loadedVersion = version;
        failure = null;
    } catch (error) {
        failure = reasonOf(error); // The next poll tries again.
    }
    isLoading = false;
    return true;
}

/* Returns a sentence if events are missing from a list, or if it has none to show. */
function noteOf(events) {
    if (failure !== null) return `The newest events are missing: ${failure}.`;
    if (events === undefined) return "Reading…";
    if (unreachable.length > 0)
        return `The events that only ${list(unreachable)} recorded are missing.`;
    return events.length === 0 && "No events.";
}

/* Shows the events in a list, the newest one first. They are undefined until they are loaded. */
export function listEvents(element, events, nowMs) {
    update($(`${element.id}-note`), noteOf(events));
    const items = (events ?? []).map(({time_ms: timeMs, time, node, kind, group, level, text}) =>
        html(
            "li",
            {key: [timeMs, node, kind, group].join()},
            html("time", {datetime: time, title: time}, moment(timeMs, nowMs)),
            badge(LEVEL_KINDS[level] ?? "note", level),
            html("span", {}, text),
        ),
    );
    update(element, items.reverse());
}

export function showRecentEvents({events, nowMs}) {
    listEvents($("recent-events"), events?.slice(-RECENT_MAX), nowMs);
}

export function showEvents(state) {
    const {words, problems} = $("event-filter").elements;
    const isWanted = ({level, text}) =>
        (level !== "info" || !problems.checked) &&
        text.toLowerCase().includes(words.value.trim().toLowerCase());
    listEvents($("event-list"), state.events?.filter(isWanted), state.nowMs);
    $("event-filter").oninput = () => showEvents(state);
}

$("event-filter").onsubmit = event => event.preventDefault();
