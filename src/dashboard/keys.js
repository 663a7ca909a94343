/* keys.js - lists keys in folders, keeps the list current, and keeps the place in the URL.
 *
 * The list is read every few seconds, because a changed expiry causes no event, and sooner if a
 * watch reports a change. A browser has only six connections to a node, and a watch occupies one.
 * So the watch runs only while the view is visible. All keys and prefixes here are raw strings (see
 * bytes.js).
 */

import {explainRead, reasonOf, sleep, watch} from "./api.js";
import {keyOf, percentDecoded, percentEncoded, printable, rawOfPrintable} from "./bytes.js";
import {$, badge, classes, html, say, update} from "./dom.js";
import "./editor.js";
import {readPage} from "./folder.js";
import {count, duration, moment} from "./format.js";
import {closeKey, editor, followKey, leaveKey, openKey, openedKey} from "./opened.js";
import {mayWriteSome, readableGrants} from "./rights.js";
import {followVersions} from "./versions/list.js";

const RELIST_MS_MIN = 500;
const RELIST_MS_MAX = 5000;
const CURRENT_MS_MAX = RELIST_MS_MAX + 3000; // An older list is shown with its time.
const LIST_MS_MAX = 10000;
const RETRY_MS = 2000;
const NO_PAGE = {rows: [], next: null, readMs: null, deletedFailure: null};

let prefix = "";
let starts = [""]; // The first keys of the pages up to the one that is shown.
let page = NO_PAGE;
let isOutdated = false;
let failure = null; // The error of the last attempt to read the list, or null.
let isWatching = false;
let following = null; // The controller that ends the watch and the listing.
let isNavigating = false; // True while the view moves to the place that the URL names.

/* A write into a folder that is listed changes nothing here, so a busy folder causes no scans. */
function changesPage(event) {
    const key = keyOf(event);
    if (key < starts.at(-1) || (page.next !== null && key > page.next)) return false;
    const isAround = row => row.isFolder && !row.isDeleted && key.startsWith(row.path);
    return event.op === "delete" || !page.rows.some(isAround);
}

// ---- the list ----

const isCurrent = () => failure === null && Date.now() - page.readMs <= CURRENT_MS_MAX;

/* A TTL does not run without a leader, so it is counted down only while the list is current. */
function keyRow({path, isFolder, isDeleted, revision, ttl}) {
    const leftMs = ttl * 1000 - (isCurrent() ? Date.now() - page.readMs : 0);
    const name = printable(path.slice(prefix.lastIndexOf("/") + 1) || path);
    const open = () => {
        openKey(path);
        $("opened").scrollIntoView({block: "nearest"}); // On a phone, the editor is below the list.
    };
    return html(
        "li",
        {key: path},
        html(
            "button",
            {
                type: "button",
                class: classes(isFolder ? "folder" : "key", isDeleted && "deleted"),
                "aria-current": String(!isFolder && path === openedKey()),
                onclick: isFolder ? () => enter(path) : open,
            },
            html("span", {class: "bytes clipped", title: name}, name),
            ttl !== undefined && badge("warn", `expires in ${duration(leftMs)}`),
            isDeleted && badge("note", isFolder ? "only deleted keys" : "deleted"),
            !isFolder && !isDeleted && html("small", {}, `revision ${count(revision)}`),
        ),
    );
}

function crumbs() {
    const parts = prefix.match(/[^/]*\/|[^/]+/g) ?? [];
    const crumb = (path, label) =>
        html(
            "button",
            {type: "button", onclick: () => enter(path)},
            html("span", {class: "bytes clipped"}, label),
        );
    return [
        crumb("", "All keys"),
        parts.map((part, i) => crumb(parts.slice(0, i + 1).join(""), printable(part))),
    ];
}

function grantButton({prefix: path, single_key: isSingleKey}) {
    const onclick = () => (isSingleKey ? openKey(path) : enter(path));
    const name = html("span", {class: "bytes"}, printable(path));
    return html("button", {key: path, type: "button", onclick}, name);
}

function describeRefusal() {
    const grants = readableGrants();
    if (grants?.length === 0) return "This token may not read any key.";
    return `This token may not list these keys.${grants === null ? "" : " It may read:"}`;
}

/* Returns the kind and the text of the message below the list. */
function describeList() {
    if (failure?.code === "forbidden") return ["note", describeRefusal()];
    if (!isCurrent()) {
        const age = page.readMs === null ? "" : ` The list is that of ${moment(page.readMs)}.`;
        return failure ? ["warn", explainRead(failure) + age] : ["note", `Reading…${age}`];
    }
    if (page.deletedFailure !== null)
        return ["warn", `Deleted keys are missing here: ${reasonOf(page.deletedFailure)}.`];
    if (page.rows.length === 0)
        return ["note", starts.length > 1 ? "There are no more keys." : "There are no keys here."];
    return isWatching
        ? ["note", "The list follows changes as they happen."]
        : ["note", `The list is read every ${duration(RELIST_MS_MAX)}.`];
}

function showList() {
    say($("found"), ...describeList());
    update($("readable"), failure?.code === "forbidden" && readableGrants()?.map(grantButton));
    $("new-key").hidden = !mayWriteSome();
    update($("crumbs"), crumbs());
    update($("key-list"), page.rows.map(keyRow));
    $("pages").hidden = starts.length === 1 && page.next === null;
    $("previous").disabled = starts.length === 1;
    $("next").disabled = page.next === null;
}

// ---- following changes ----

/* Reads the list until the signal aborts, or the node refuses for good. */
async function keepListed(signal, onListed) {
    for (let dueMs = 0; !signal.aborted; await sleep(RELIST_MS_MIN)) {
        if (!isOutdated && performance.now() < dueMs) continue;
        isOutdated = false;
        try {
            const limit = AbortSignal.any([signal, AbortSignal.timeout(LIST_MS_MAX)]);
            page = await readPage(prefix, starts.at(-1), limit);
            dueMs = performance.now() + RELIST_MS_MAX;
            failure = null;
            onListed();
        } catch (error) {
            if (signal.aborted) return;
            dueMs = performance.now() + RETRY_MS;
            failure = error;
            if (!error.isFinal) continue;
            page = NO_PAGE;
            return;
        } finally {
            showList();
        }
    }
}

/* The list is read when the watch begins, so that no change falls between the two, and when it
 * ends, to learn whether the node still serves the keys. */
async function keepWatching(signal) {
    const query = `keys_only&prefix=${percentEncoded(prefix)}`;
    for (; !signal.aborted; await sleep(RETRY_MS)) {
        try {
            for await (const events of watch(query, signal)) {
                isOutdated ||= !isWatching || events.some(changesPage);
                isWatching = true;
            }
        } catch (error) {
            if (signal.aborted) return;
            isOutdated ||= isWatching;
            isWatching = false;
            if (error.code === "forbidden") return;
        }
    }
}

function restart() {
    following?.abort();
    following = new AbortController();
    const {signal} = following;
    let watching = null;
    isWatching = false;
    failure = null;
    showList();
    keepListed(signal, () => (watching ??= keepWatching(signal)));
}

// ---- the place ----

/* Puts the folder and the key into the URL. A hidden view leaves the URL to the visible one. */
function recordPlace(method = "pushState") {
    const encoded = raw => percentEncoded(raw).replaceAll("%2f", "/");
    const key = openedKey() === undefined ? "" : `&key=${encoded(openedKey())}`;
    const hash = `#keys?prefix=${encoded(prefix)}${key}`;
    if (isNavigating || !location.hash.startsWith("#keys") || location.hash === hash) return;
    history[method](null, "", hash);
}

function enter(path) {
    const hadFocus = document.activeElement.matches("#key-list *, #readable *");
    prefix = path;
    starts = [""];
    page = NO_PAGE;
    $("browse").elements.prefix.value = printable(path);
    if (following !== null) restart();
    if (hadFocus) $("crumbs").lastElementChild.focus(); // The button of the folder is gone.
    recordPlace();
}

/* Goes to the place that the query of the URL's fragment names. Without a query, or if the user
 * keeps an unsaved text, the URL gets the present place. */
export async function navigateKeys(query) {
    if (query !== undefined) {
        const parameter = name => new RegExp(`(?:^|&)${name}=([^&]*)`).exec(query)?.[1];
        const key = percentDecoded(parameter("key") ?? "") || undefined;
        const folder = percentDecoded(parameter("prefix") ?? "");
        isNavigating = true;
        if (folder !== prefix) enter(folder);
        if (key !== openedKey()) await (key === undefined ? closeKey() : openKey(key));
        isNavigating = false;
    }
    recordPlace("replaceState");
}

$("browse").onsubmit = event => {
    event.preventDefault();
    enter(rawOfPrintable(event.target.elements.prefix.value));
};
$("previous").onclick = () => {
    if (starts.length > 1) starts.pop();
    restart();
};
$("next").onclick = () => {
    if (starts.at(-1) !== page.next) starts.push(page.next);
    restart();
};
$("new-key").onclick = async () => {
    if (await closeKey(prefix)) $("reader").elements.key.focus();
};
editor.addEventListener("open", () => {
    showList();
    recordPlace();
});

export function showKeys() {
    if (following === null) restart();
    showList();
    followKey();
    followVersions();
}

export function hideKeys() {
    following?.abort();
    following = null;
    leaveKey();
}
