/* list.js - lists the lasting versions of the opened key, and compares two of them.
 *
 * The list is read when the key changes, and every few seconds, because a purge or a new rule
 * changes no revision.
 */

import {explainRead, load} from "../api.js";
import {keyOf, percentEncoded, printable, rawOfText} from "../bytes.js";
import {compare} from "./diff.js";
import {$, badge, html, say, spoken, update} from "../dom.js";
import {count, moment, size} from "../format.js";
import {editor, isKeyRead, storedState} from "../opened.js";
import {fetchVersion, putBack} from "./revert.js";

const REREAD_MS = 5000;
const COMPARED_BYTES_MAX = 256 * 1024;
const CHANGE_KINDS = {put: "good", delete: "bad", expire: "warn", touch: "busy"};

/**
 * @typedef {import("./revert.js").Version} Version
 *
 * @typedef {object} Listing What the page knows about the versions of one key.
 * @property {string} key
 * @property {?Version[]} versions Newest first; null until they have been read.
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

/** Compares the versions that the user has chosen, or else the last two.
 * @type {(own: Listing, isBackground: boolean) => void} */
function showComparison(own, isBackground) {
    const versions = own.versions ?? [];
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

/** @type {(version: Version) => HTMLElement} */
function authorOf({author, adopted, change}) {
    if (author) return html("span", {class: "bytes author"}, printable(rawOfText(author)));
    const absence = change === "expire" ? "" : "no token";
    return html("span", {class: "note author"}, adopted ? "author unknown" : absence);
}

/** @type {(version: Version, isPresent: boolean) => HTMLElement} */
function versionRow(version, isPresent) {
    const {revision, change, bytes, adopted, expires, purged} = version;
    const time = new Date(version.time_us / 1000);
    const details = [
        bytes !== undefined && size(bytes),
        expires && "with expiry",
        purged && "purged",
        isPresent && "present",
    ];
    const onclick = () => putBack(version);
    return html(
        "li",
        {key: idOf(version)},
        html(
            "div",
            {},
            html("b", {class: "number"}, spoken("Revision "), count(revision)),
            badge(CHANGE_KINDS[change] ?? "note", change),
            html(
                "time",
                {datetime: time.toISOString(), title: time.toISOString()},
                adopted && "before ",
                moment(time.getTime(), Date.now()),
            ),
            authorOf(version),
            html("small", {}, details.filter(Boolean).join(", ")),
        ),
        hasValue(version) &&
            !isPresent &&
            html("button", {type: "button", onclick}, "Put back", spoken(` ${nameOf(version)}`)),
    );
}

/** Returns the kind and the content of the message below the list.
 * @type {(own: Listing) => [string, unknown]} */
function describeListing({versions, failure}) {
    if (failure?.code === "no_route")
        return ["note", "This node's version of Trilith has no lasting versions."];
    if (failure !== null) {
        const state = versions?.length ? "may be out of date" : "cannot be read";
        return ["warn", `The versions ${state}. ${explainRead(failure)}`];
    }
    if (versions?.length !== 0) return ["note", ""];
    const command = html("code", {}, "trilith versions keep PREFIX --count 20");
    return ["note", ["No versions are kept of this key. To keep them: ", command]];
}

function showList() {
    const versions = listing?.versions ?? [];
    const isPresent = (/** @type {Version} */ version) =>
        version === versions[0] &&
        (version.last_revision ?? version.revision) === storedState().revision;
    const needsExpiry = (/** @type {Version} */ version) =>
        version.expires && hasValue(version) && !isPresent(version);
    const rows = versions.map(version => versionRow(version, isPresent(version)));
    const [kind, message] = listing === null ? ["note", ""] : describeListing(listing);
    $("versions").hidden = versions.length === 0;
    $("revert-expiry").hidden = !versions.some(needsExpiry);
    update($("version-list"), rows);
    say($("versions-note"), kind, message);
}

/** A key is the first one with its own prefix. Unlike the request for one key, this request does
 * not fail for a key without versions, which the browser would log as an error every few seconds.
 * @type {(own: Listing) => Promise<void>} */
async function read(own) {
    own.isReading = true;
    own.revision = storedState().revision;
    try {
        const {items} = await load(`versions?prefix=${percentEncoded(own.key)}&limit=1`);
        /** @type {Version[]} */
        const listed = items.length > 0 && keyOf(items[0]) === own.key ? items[0].versions : [];
        own.versions = listed.filter(({repeated}) => !repeated);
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
    showList();
    if (listing === null || listing.isReading) return;
    if (revision !== listing.revision || performance.now() >= listing.dueMs) read(listing);
}

$("comparison").onchange = () => {
    if (listing === null) return;
    listing.chosen = [$("diff-from").value, $("diff-to").value];
    showComparison(listing, false);
};
editor.addEventListener("show", followVersions);
