/* rollback.js - shows the command that returns a prefix to an earlier release, for copying. */

import {revealed} from "../bytes.js";
import {shellWord} from "../curl.js";
import {$, html, say, update} from "../dom.js";

/**
 * @typedef {import("./reads.js").Release} Release
 * @typedef {import("./reads.js").History} History
 * @typedef {{prefix: string, history: ?History, changedSince?: number,
 *     addresses: string[]}} Subject The first address is that of the page's node.
 */

/** @type {Subject} */
let subject = {prefix: "", history: null, addresses: []};
/** @type {?number} The number of the release that the command returns to. */
let target = null;
let isChosen = false; // True if the user has chosen the target.

export const rollbackCard = html(
    "div",
    {id: "rollback", class: "card"},
    html("h2", {}, "Roll back"),
    html(
        "div",
        {id: "rollback-form"},
        html("label", {class: "inline"}, "To", html("select", {id: "rollback-to"})),
        html("button", {id: "rollback-copy", type: "button", onclick: copy}, "Copy"),
        html("pre", {id: "rollback-command", class: "bytes"}),
    ),
    html("p", {id: "rollback-note", class: "note"}),
    html("p", {id: "rollback-copied", role: "status"}),
);

/* The clipboard is available only with HTTPS and on loopback. */
async function copy() {
    isChosen = true;
    try {
        await navigator.clipboard.writeText($("rollback-command").textContent);
        say($("rollback-copied"), "note", "The command is in the clipboard.");
    } catch {
        getSelection()?.selectAllChildren($("rollback-command"));
        say($("rollback-copied"), "note", "Copy the selected command.");
    }
}

/** Returns the endpoints of this page's cluster. The user may be unable to reach the members' own
 * addresses if the page came through another one. An endpoint cannot have the path of a proxy.
 * @type {(addresses: string[]) => string[]} */
function endpointsOf(addresses) {
    if (location.pathname !== "/ui/") return addresses.slice(0, 1);
    if (location.host !== addresses[0]) return [location.origin];
    return addresses.map(address => `${location.protocol}//${address}`);
}

/** Returns a command for the cluster of this page.
 * @type {(verb: string, options: string) => string} */
function commandOf(verb, options) {
    const {prefix, addresses} = subject;
    const endpoints = endpointsOf(addresses).join(",");
    const operand = `${prefix.startsWith("-") ? "-- " : ""}${shellWord(prefix)}`;
    return `trilith -e ${shellWord(endpoints)} ${verb} ${options} ${operand}`;
}

/** Returns the releases that differ from the present state.
 * @type {(releases: Release[]) => Release[]} */
const earlierOf = releases =>
    releases[0].number === subject.changedSince ? releases : releases.slice(1);

/** Suggests the newest earlier release that was not rejected, but none after a rollback. The
 * command names its number, so it does the same after a further sync.
 * @type {(releases: Release[]) => Release | undefined} */
function suggest(releases) {
    const earlier = earlierOf(releases);
    if (releases[0].rollback && !earlier.includes(releases[0])) return undefined;
    return earlier.find(release => !release.rejected);
}

/** Returns why no command would work, or null.
 * @type {(history: History) => ?(string | Element)[]} */
function obstacleOf({releases, rule}) {
    if (releases === null || earlierOf(releases).length === 0) {
        return ["There is no earlier release."];
    }
    if (rule !== null) return null;
    return [
        "No rule keeps this prefix's versions. To be able to undo later releases, run ",
        html("code", {class: "bytes"}, commandOf("versions keep", "--count 20")),
    ];
}

/** @type {(history: History, release?: Release) => string} */
function noteOf({releases, rule}, release) {
    if (release === undefined && releases?.[0].rollback) return "The newest release is a rollback.";
    if (release !== undefined && release.time_us < (rule?.horizon_us ?? 0)) {
        return "This release is older than the kept versions, so the command may be refused.";
    }
    const isUndo = release !== undefined && release.number === subject.changedSince;
    return (
        (isUndo ? `This undoes only the changes since release ${release.number}. ` : "") +
        "The command lists its changes, and asks first. It needs the right to write the prefix."
    );
}

/** @type {(release: Release) => Element} */
function optionOf({number, rejected, message}) {
    const text = `Release ${number}${rejected ? " (rejected)" : ""}`;
    return html("option", {key: number, value: number}, text, message && `: ${revealed(message)}`);
}

function draw() {
    const {history} = subject;
    rollbackCard.hidden = !history?.releases?.length;
    if (!history?.releases?.length) return;
    const obstacle = obstacleOf(history);
    $("rollback-form").hidden = obstacle !== null;

    // The command must not change while the user reaches for it.
    const isHeld = isChosen || (target !== null && rollbackCard.matches(":hover, :focus-within"));
    if (!isHeld) target = suggest(history.releases)?.number ?? null;
    const release = history.releases.find(({number}) => number === target);
    const earlier = earlierOf(history.releases);
    update(
        $("rollback-to"),
        release === undefined && html("option", {value: ""}, "Choose a release"),
        history.releases.filter(each => earlier.includes(each) || each === release).map(optionOf),
    );
    const value = String(release?.number ?? "");
    if ($("rollback-to").value !== value) $("rollback-to").value = value;

    $("rollback-copy").disabled = $("rollback-command").hidden = release === undefined;
    update($("rollback-command"), release && commandOf("rollback", `--to ${release.number}`));
    update($("rollback-note"), obstacle ?? noteOf(history, release));
}

/** @type {(shown: Subject) => void} */
export function showRollback(shown) {
    const [newest, known] = [shown, subject].map(({history}) => history?.releases?.[0]);
    const isRolledBack = newest?.rollback && newest.number !== known?.number;
    if (shown.prefix !== subject.prefix || isRolledBack) {
        target = null;
        isChosen = false;
        update($("rollback-copied"));
    }
    subject = shown;
    draw();
}

rollbackCard.addEventListener("change", () => {
    target = Number($("rollback-to").value);
    isChosen = true;
    update($("rollback-copied"));
    draw();
});
