/* events.js - lists what has happened in the cluster. The nodes merge and describe the events. */

import {load, reasonOf} from "./api.js";
import {$, badge, html, update} from "./dom.js";
import {list, moment} from "./format.js";
import {MEMBERS_GROUP, groupName} from "./model.js";

const EVENTS_MAX = 300;
const RECENT_MAX = 6;
const ELECTION_KIND = "election";
const TERMS = / Terms by group: ((?:\d+=\d+, )*\d+=\d+)\./; // See name_terms() in observer.c.
const LEVEL_KINDS = {info: "note", warning: "warn", error: "bad"};

let loadedVersion = null;
let isLoading = false;
let unreachable = []; // The nodes whose events are missing.
let failure = null; // The reason why the newest events could not be loaded, or null.

/* Moves the terms of an election in several groups from the event's text into a map. */
function withTerms(event) {
    const pairs = TERMS.exec(event.text)?.[1].split(", ") ?? [];
    const terms = new Map(pairs.map(pair => pair.split("=").map(Number)));
    return {...event, terms, text: event.text.replace(TERMS, "")};
}

/* A node records the same change in several groups as one event. Returns its text for one group. */
function textForGroup({kind, text, group, groups, terms}, cluster, id) {
    if (groups.length === 1 || group === id) return text;
    const of = `of ${groupName(cluster, id)}`;
    if (kind !== ELECTION_KIND) return text.replace(/of (\d+ tablets|tablet \d+)/, of);
    const term = terms.has(id) ? ` in term ${terms.get(id)}` : "";
    return text.replace(/(?<= was elected leader)[^.]*/, ` ${of}${term}`);
}

/* Returns the events that concern a group, or undefined until they are loaded. */
export function eventsOfGroup({events, cluster}, id) {
    return events
        ?.filter(event => event.groups?.includes(id))
        .map(event => ({...event, text: textForGroup(event, cluster, id)}));
}

/* Stores the events in the state if a node has new ones. Resolves to whether it has tried. */
export async function loadEvents(state) {
    const version = state.cluster.reporting
        .map(({report}) => [report.incarnation, report.events_count])
        .join();
    if (isLoading || version === loadedVersion) return false;
    isLoading = true;
    try {
        const loaded = await load(`events?limit=${EVENTS_MAX}`);
        unreachable = loaded.unreachable;
        state.events = loaded.events.map(withTerms);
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
export function listEvents(element, events) {
    update($(`${element.id}-note`), noteOf(events));
    const items = (events ?? []).map(({time_ms: timeMs, time, node, kind, group, level, text}) =>
        html(
            "li",
            {key: [timeMs, node, kind, group].join()},
            html("time", {datetime: time, title: time}, moment(timeMs)),
            badge(LEVEL_KINDS[level] ?? "note", level),
            html("span", {}, text),
        ),
    );
    update(element, items.reverse());
}

export function showRecentEvents({events}) {
    listEvents($("recent-events"), events?.slice(-RECENT_MAX));
}

export function showEvents(state) {
    const {words, problems} = $("event-filter").elements;
    const isWanted = ({level, text}) =>
        (level !== "info" || !problems.checked) &&
        text.toLowerCase().includes(words.value.trim().toLowerCase());
    listEvents($("event-list"), state.events?.filter(isWanted));
    $("event-filter").oninput = () => showEvents(state);
}

$("event-filter").onsubmit = event => event.preventDefault();
