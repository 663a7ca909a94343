/* list.js - lists the lasting versions of the opened key, and compares two of them.
 *
 * The list is read when the key changes, and every few seconds, because a purge or a new rule
 * changes no revision. Its rows stay in place while the pointer aims at one of them.
 */

import {explainRead, load} from "../api.js";
import {keyOf, percentEncoded, rawOfJson} from "../bytes.js";
import {compare} from "./diff.js";
import {$, badge, html, say, spoken, update} from "../dom.js";
import {count, size} from "../format.js";
import {editor, isKeyRead, storedState} from "../opened.js";
import {isAdmin, mayList, mayWrite} from "../rights.js";
import {authorOf, fetchVersion, isAt, putBack, timeOf} from "./revert.js";

const REREAD_MS = 5000;
const COMPARED_BYTES_MAX = 256 * 1024;
const CHANGE_KINDS = {put: "good", delete: "bad", expire: "warn", touch: "busy"};

/**
 * @typedef {import("./revert.js").Version} Version
 *
 * @typedef {object} Listing What the page knows about the versions of one key.
 * @property {string} key
 * @property {?Version[]} versions Newest first; null until they have been read.
 * @property {?Version[]} held The versions that are listed while the pointer is on the list.
 * @property {boolean} hasRule False if it is known that no rule covers the key.
 * @property {any} failure The error of the last read, or null.
 * @property {boolean} isReading
 * @property {number} revision The revision that the key had when the last read began.
 * @property {number} dueMs The time of the next read.
 * @property {?string[]} chosen The ids of the two versions that the user has chosen to compare.
 * @property {?string} compared The two versions whose difference is shown or awaited, as JSON.
 */

/** @type {?Listing} */
let listing = null;

/** A touch has the revision of the version before it.
 * @type {(version: Version) => string} */
const idOf = ({revision, change}) => `${revision} ${change}`;

/** @type {(version: Version) => string} */
const nameOf = ({revision}) => `revision ${count(revision)}`;

/** @type {(version: Version) => boolean} */
const hasValue = ({bytes, purged}) => bytes !== undefined && !purged;

// ---- the difference ----

/** Returns why two versions are not compared, or null.
 * @type {(pair: Version[]) => ?string} */
function obstacleOf(pair) {
    const purged = pair.find(version => version.purged && version.bytes !== undefined);
    if (purged) return `The value of ${nameOf(purged)} has been purged, and cannot be compared.`;
    const large = pair.find(({bytes = 0}) => bytes > COMPARED_BYTES_MAX);
    if (large === undefined) return null;
    return (
        `The value of ${nameOf(large)} has ${size(large.bytes)}, and this page compares at most ` +
        `${size(COMPARED_BYTES_MAX)}. Read it with trilith get KEY --revision ${large.revision}.`
    );
}

/** @type {(kind: string, text: string, rows?: HTMLElement[]) => void} */
function showDifference(kind, text, rows = []) {
    say($("diff-note"), kind, text);
    $("diff").hidden = rows.length === 0;
    $("diff").replaceChildren(...rows);
}

/** @type {(own: Listing, pair: Version[], isBackground: boolean) => Promise<void>} */
async function loadDifference(own, pair, isBackground) {
    const compared = JSON.stringify(pair);
    if (own.compared === compared) return;
    own.compared = compared;
    const obstacle = obstacleOf(pair);
    showDifference("note", obstacle ?? "Reading…");
    if (obstacle !== null) return;

    const isWanted = () => listing === own && own.compared === compared;
    const sideOf = async (/** @type {Version} */ version) => ({
        name: nameOf(version),
        ...(hasValue(version)
            ? await fetchVersion(own.key, version.revision, isBackground)
            : {raw: null, type: null}),
    });
    try {
        const [from, to] = await Promise.all(pair.map(sideOf));
        if (!isWanted()) return;
        const {sentences, rows} = compare(from, to);
        showDifference("note", sentences.join(" "), rows);
    } catch (error) {
        if (!isWanted()) return;
        showDifference("warn", `The values cannot be compared. ${explainRead(error)}`);
        if (!error.isFinal) own.compared = null; // The next read of the list tries again.
    }
}

/** Compares the versions that the user has chosen, or else the last two. It stands still with the
 * list, because a shorter difference would scroll the page.
 * @type {(own: Listing, isBackground: boolean) => void} */
function showComparison(own, isBackground) {
    const versions = own.held ?? own.versions ?? [];
    $("comparison").hidden = versions.length < 2;
    if (versions.length < 2) {
        own.compared = null;
        showDifference("note", "");
        return;
    }

    const chosen = (own.chosen ?? []).flatMap(id => versions.filter(each => idOf(each) === id));
    const pair = chosen.length === 2 ? chosen : [versions[1], versions[0]];
    const option = (/** @type {Version} */ version) => {
        const label = `${count(version.revision)} (${version.change})`;
        return html("option", {key: idOf(version), value: idOf(version)}, label);
    };
    [$("diff-from"), $("diff-to")].forEach((select, side) => {
        update(select, versions.map(option));
        if (select.value !== idOf(pair[side])) select.value = idOf(pair[side]);
    });
    loadDifference(own, pair, isBackground);
}

// ---- the list ----

/** @type {(own: Listing, version: Version) => boolean} */
const isPresent = ({versions}, version) =>
    idOf(version) === idOf(versions?.[0] ?? version) && isAt(version, storedState().revision);

/** @type {(own: Listing, version: Version) => boolean} */
const canPutBack = (own, version) =>
    hasValue(version) && !isPresent(own, version) && mayWrite(own.key);

/** @type {(own: Listing, version: Version) => HTMLElement} */
function versionRow(own, version) {
    const {revision, change, bytes, author, expires, purged} = version;
    const time = new Date(version.time_us / 1000).toISOString();
    const details = [
        bytes !== undefined && size(bytes),
        expires && "with expiry",
        purged && "purged",
        isPresent(own, version) && "present",
    ];
    const onclick = () => {
        release();
        putBack(version, own.versions?.[0] ?? version);
    };
    return html(
        "li",
        {key: idOf(version)},
        html(
            "div",
            {},
            html("b", {class: "number"}, spoken("Revision "), count(revision)),
            badge(CHANGE_KINDS[change] ?? "note", change),
            html("time", {datetime: time, title: time}, timeOf(version)),
            html("span", {class: author ? "bytes author" : "note author"}, authorOf(version)),
            html("small", {}, details.filter(Boolean).join(", ")),
        ),
        canPutBack(own, version) &&
            html("button", {type: "button", onclick}, "Put back", spoken(` ${nameOf(version)}`)),
    );
}

/** Returns the kind and the content of the message below the list.
 * @type {(own: Listing) => [string, unknown]} */
function describeListing({versions, held, hasRule, failure}) {
    if (failure?.code === "no_route")
        return ["note", "This node's version of Trilith has no lasting versions."];
    if (failure !== null) {
        const state = versions?.length ? "may be out of date" : "cannot be read";
        return ["warn", `The versions ${state}. ${explainRead(failure)}`];
    }
    if (held !== null && JSON.stringify(held) !== JSON.stringify(versions))
        return ["warn", "The versions have changed. The list follows when the pointer leaves it."];
    if (versions?.length !== 0) return ["note", ""];
    if (hasRule) return ["note", "This name has no versions."];
    const command = html("code", {}, "trilith versions keep PREFIX --count 20");
    const advice = isAdmin() ? ["To keep them: ", command] : "An admin can set a rule for it.";
    return ["note", ["No versions are kept of this key. ", advice]];
}

/** @type {(own: Listing) => void} */
function showList(own) {
    const versions = own.held ?? own.versions ?? [];
    const rows = versions.map(version => versionRow(own, version));
    $("versions").hidden = versions.length === 0;
    $("revert-expiry").hidden = !versions.some(each => each.expires && canPutBack(own, each));
    update($("version-list"), rows);
    say($("versions-note"), ...describeListing(own));
}

function release() {
    if (!listing?.held) return;
    listing.held = null;
    showList(listing);
    showComparison(listing, true);
}

/** Resolves to whether a rule keeps the versions of the key.
 * @type {(key: string) => Promise<boolean>} */
async function isCovered(key) {
    /** @type {{rules: {prefix: string, prefix_encoding?: string, count: number}[]}} */
    const {rules} = await load(`version-rules?prefix=${percentEncoded(key)}`);
    return rules.some(
        rule => rule.count > 0 && key.startsWith(rawOfJson(rule.prefix, rule.prefix_encoding)),
    );
}

/** A key is the first one with its own prefix. Unlike the request for one key, that request does
 * not fail for a key without versions, which the browser would log as an error every few seconds.
 * But it needs the right to the whole prefix. Resolves to null if no rule covers the key.
 * @type {(key: string) => Promise<?Version[]>} */
async function fetchVersions(key) {
    if (mayList(key)) {
        const {items} = await load(`versions?prefix=${percentEncoded(key)}&limit=1`);
        if (items.length > 0 && keyOf(items[0]) === key) return items[0].versions;
        return (await isCovered(key)) ? [] : null;
    }
    try {
        return (await load(`versions?key=${percentEncoded(key)}`)).versions;
    } catch (error) {
        if (error.status === 404 && error.code !== undefined) return [];
        throw error;
    }
}

/** @type {(own: Listing) => Promise<void>} */
async function read(own) {
    own.isReading = true;
    own.revision = storedState().revision;
    try {
        const listed = await fetchVersions(own.key);
        own.hasRule = listed !== null;
        own.versions = (listed ?? []).filter(({repeated}) => !repeated);
        own.failure = null;
    } catch (error) {
        own.failure = error;
        if (error.isFinal) own.versions = null;
    }
    const isFinal = own.failure?.isFinal || own.failure?.code === "no_route";
    own.dueMs = isFinal ? Infinity : performance.now() + REREAD_MS;
    own.isReading = false;
    if (listing !== own) return;
    showComparison(own, true);
    followVersions();
}

/** @type {(key: string) => Listing} */
const unread = key => ({
    key,
    versions: null,
    held: null,
    hasRule: false,
    failure: null,
    isReading: false,
    revision: 0,
    dueMs: 0,
    chosen: null,
    compared: null,
});

/* Shows the versions of the key that the editor has read, and reads them if that is due. */
export function followVersions() {
    const {key, revision} = storedState();
    if (!isKeyRead() || listing?.key !== key) {
        listing = isKeyRead() ? unread(key) : null;
        $("revert-ttl").value = "";
    }
    showList(listing ?? unread(key));
    if (listing === null || listing.isReading) return;
    if (revision !== listing.revision || performance.now() >= listing.dueMs) read(listing);
}

$("comparison").onchange = () => {
    if (listing === null) return;
    listing.chosen = [$("diff-from").value, $("diff-to").value];
    showComparison(listing, false);
};
// A list that merely appears under a resting pointer gets no such event.
$("version-list").onpointermove = () => {
    if (listing !== null) listing.held ??= listing.versions;
};
$("version-list").onpointerleave = release;
editor.addEventListener("show", followVersions);
