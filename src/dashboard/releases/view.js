/* view.js - the view Releases: the releases of a prefix, and how far its present state has come.
 *
 * The controls precede or stand beside the parts that grow, so that a rollout does not move them.
 */

import {explainRead} from "../api.js";
import {percentDecoded, percentEncoded, printable, revealed} from "../bytes.js";
import {$, badge, html, say, update} from "../dom.js";
import {duration, moment, plural} from "../format.js";
import {mayList} from "../rights.js";
import {hostsOf, summaryOf} from "./hosts.js";
import {readHistory, Reading, readPrefixes, readRollout} from "./reads.js";
import {rollbackCard, showRollback} from "./rollback.js";

/**
 * @typedef {import("./reads.js").Release} Release
 * @typedef {import("./reads.js").History} History
 * @typedef {import("./reads.js").Rollout} Rollout
 * @typedef {{prefix: string, history: Reading<History>, rollout: Reading<Rollout>}} Shown
 * @typedef {{address: string, member?: {role: string}}} Member
 */

const PREFIXES_PAUSE_MS = 5000;
const PAUSE_MS = 1500;

const prefixes = new Reading(readPrefixes, PREFIXES_PAUSE_MS);
/** @type {?Shown} Null until a prefix is chosen. */
let shown = null;
/** @type {string[]} The addresses of the page's node, and of the other members that stay. */
let addresses = [];
let drawn = ""; // The hosts on the page, as JSON. Drawing a thousand of them takes a while.

const search = html("input", {id: "host-search", type: "search", placeholder: "name or state"});
$("releases").append(
    html(
        "div",
        {class: "card"},
        html(
            "header",
            {},
            html("h2", {}, "Releases"),
            html(
                "label",
                {id: "release-choice", class: "inline"},
                "Prefix",
                html("select", {id: "release-prefix"}),
            ),
        ),
        html("p", {id: "releases-note", role: "status"}),
    ),
    html(
        "div",
        {id: "release-columns"},
        html(
            "div",
            {id: "rollout", class: "card"},
            html(
                "header",
                {},
                html("h2", {}, "Hosts"),
                html("label", {class: "inline"}, "Find", search),
            ),
            html("p", {id: "rollout-state", role: "status"}),
            html("p", {id: "rollout-changed", class: "warn", role: "status"}),
            html("p", {id: "rollout-old", class: "warn"}),
            html("div", {id: "waves"}),
        ),
        html(
            "div",
            {id: "release-side"},
            rollbackCard,
            html(
                "div",
                {id: "release-history", class: "card"},
                html("h2", {}, "History"),
                html("p", {id: "history-note", class: "note"}),
                html("p", {id: "history-old", class: "warn"}),
                html("ol", {id: "release-list"}),
            ),
        ),
    ),
);

/** @type {(prefix: string) => string} */
const hashOf = prefix => `#releases?prefix=${percentEncoded(prefix).replaceAll("%2f", "/")}`;

/** @type {(prefix: string) => Shown} */
const shownOf = prefix => ({
    prefix,
    history: new Reading(() => readHistory(prefix), PAUSE_MS),
    rollout: new Reading(() => readRollout(prefix), PAUSE_MS),
});

/** @type {(reading: Reading<unknown>) => string} */
const absenceOf = ({error}) => (error === null ? "Reading…" : explainRead(error));

/** Says in an element that the figures of its card are old, if they are.
 * @type {(element: HTMLElement, reading: Reading<unknown>) => void} */
function showAge(element, {isOld, timeMs, error}) {
    element.parentElement?.classList.toggle("old", isOld);
    const age = `they were read at ${moment(timeMs)}, ${duration(Date.now() - timeMs)} ago`;
    update(
        element,
        isOld && `These figures are old: ${age}.`,
        isOld && error !== null && ` ${explainRead(error)}`,
    );
}

/** @type {(rollout: Reading<Rollout>) => void} */
function showRollout(rollout) {
    const {value, isOld} = rollout;
    const [kind, text] = value === null ? ["note", absenceOf(rollout)] : summaryOf(value);
    say($("rollout-state"), isOld ? "note" : kind, isOld ? `Earlier: ${text}` : text);
    const since = value?.changed_since;
    update(
        $("rollout-changed"),
        since !== undefined &&
            `Keys have changed since release ${since}, so the present state is not that release.`,
    );
    showAge($("rollout-old"), rollout);

    const words = $("host-search").value.trim();
    const wanted = JSON.stringify([words, value?.hosts]);
    if (wanted !== drawn) update($("waves"), value && hostsOf(value.hosts, words));
    drawn = wanted;
}

/** @type {(release: Release, at: number) => Element} */
function releaseOf({number, time_us: timeUs, author, message, changes, rollback, rejected}, at) {
    const details = [moment(timeUs / 1000), revealed(author), plural(changes, "change")];
    return html(
        "li",
        {key: number},
        html(
            "header",
            {},
            html("h3", {}, `Release ${number}`),
            at === 0 && badge("busy", "newest"),
            rollback === true && badge("note", "rollback"),
            rejected === true && badge("bad", "rejected"),
        ),
        html("p", {}, revealed(message)),
        html("small", {}, details.filter(Boolean).join(" · ")),
    );
}

/** @type {(history: Reading<History>) => string} */
function historyNoteOf(history) {
    if (history.value === null) return absenceOf(history);
    const {releases} = history.value;
    if (releases === null) return "The record of this prefix's releases is malformed.";
    return releases.length === 0 ? "This prefix has no releases of its own." : "";
}

/** Returns why the view shows no prefix, or why the choice of prefixes is incomplete.
 * @type {() => string} */
function noteOf() {
    if (shown !== null && !mayList(shown.prefix)) {
        return `This token may not read ${printable(shown.prefix)}.`;
    }
    if (prefixes.error !== null) {
        return `The prefixes cannot be listed. ${explainRead(prefixes.error)}`;
    }
    if (shown !== null) return "";
    if (prefixes.value === null) return "Reading…";
    const which = mayList("") ? "" : "that this token may read ";
    return `No prefix ${which}has releases or hosts. Each run of trilith sync makes a release.`;
}

function showChoice() {
    const all = [...new Set([...(prefixes.value ?? []), ...(shown ? [shown.prefix] : [])])].sort();
    const select = $("release-prefix");
    $("release-choice").hidden = all.length === 0;
    update(
        select,
        all.map(prefix => html("option", {key: prefix, value: hashOf(prefix)}, printable(prefix))),
    );
    const value = hashOf(shown?.prefix ?? "");
    if (select.value !== value) select.value = value;
    say($("releases-note"), "note", noteOf());
}

function render() {
    if ($("releases").hidden || document.hidden) return;
    prefixes.refresh(render);
    if (shown === null && prefixes.value?.length) shown = shownOf(prefixes.value[0]);
    if (shown !== null && location.hash === "#releases") {
        history.replaceState(null, "", hashOf(shown.prefix));
    }
    showChoice();

    $("release-columns").hidden = shown === null || !mayList(shown.prefix);
    if (shown === null || !mayList(shown.prefix)) return;
    shown.rollout.refresh(render);
    shown.history.refresh(render);
    showRollout(shown.rollout);
    // The suggestion depends on both reads.
    const {value: rollout, error} = shown.rollout;
    showRollback({
        prefix: shown.prefix,
        history: rollout === null && error === null ? null : shown.history.value,
        changedSince: rollout?.changed_since,
        addresses,
    });
    update($("history-note"), historyNoteOf(shown.history));
    showAge($("history-old"), shown.history);
    update($("release-list"), shown.history.value?.releases?.map(releaseOf));
}

/** @type {(state: {cluster: {self: Member, nodes: Member[]}}) => void} */
export function showReleases({cluster: {self, nodes}}) {
    const others = nodes.filter(
        node => node !== self && ["voter", "non_voter"].includes(node.member?.role ?? ""),
    );
    addresses = [self, ...others].map(node => node.address);
    render();
}

/** Goes to the prefix that the query of the URL's fragment names. Without one, the prefix stays.
 * @type {(query?: string) => void} */
export function navigateReleases(query = "") {
    const prefix = percentDecoded(/(?:^|&)prefix=([^&]*)/.exec(query)?.[1] ?? "");
    if (prefix !== "" && prefix !== shown?.prefix) shown = shownOf(prefix);
}

$("release-prefix").addEventListener("change", () => (location.hash = $("release-prefix").value));

search.addEventListener("input", render);
