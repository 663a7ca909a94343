/* keys.js - lists keys in folders, and keeps the list current through a watch.
 *
 * A browser has only six connections to a node, and a watch occupies one. So the watch runs only
 * while the view is visible. All keys and prefixes here are raw strings (see bytes.js).
 */

import {explainRead, requestJson, sleep, watch} from "./api.js";
import {keyOf, percentEncoded, printable, rawOfJson, rawOfText, textOf} from "./bytes.js";
import {$, badge, html, say, update} from "./dom.js";
import {editor, newKey, noteChange, openKey, openedKey} from "./editor.js";
import {count, duration} from "./format.js";

const ROWS_MAX = 25;
const RELIST_MS = 500;
const RETRY_MS = 2000;
const FORBIDDEN = "This token may not list these keys. Enter a prefix that it may read.";

let prefix = "";
let starts = [""]; // The first keys of the pages up to the one that is shown.
let page = {rows: [], next: null};
let isOutdated = false;
let following = null; // The controller that ends the watch and the listing.

function rowOf(item) {
    const expiresMs = item.ttl === undefined ? null : performance.now() + item.ttl * 1000;
    return {path: keyOf(item), isFolder: item.folder, revision: item.revision, expiresMs};
}

/* Reads one row more than the list shows, which is the first row of the next page. */
async function readPage(start, signal) {
    const range = `keys_only&prefix=${percentEncoded(prefix)}&start=${percentEncoded(start)}`;
    const rows = [];
    for (let after = ""; after !== null && rows.length <= ROWS_MAX; ) {
        const query = `${range}&limit=${ROWS_MAX + 1}&after=${percentEncoded(after)}`;
        const {items, next, next_encoding} = await requestJson(`kv?${query}&delimiter=/`, {signal});
        signal.throwIfAborted();
        rows.push(...items.map(rowOf));
        after = next === null ? null : rawOfJson(next, next_encoding);
    }
    return {rows: rows.slice(0, ROWS_MAX), next: rows[ROWS_MAX]?.path ?? null};
}

/* A write into a folder that is listed changes nothing here, so a busy folder causes no scans. */
function changesPage(event) {
    const key = keyOf(event);
    if (key < starts.at(-1) || (page.next !== null && key > page.next)) return false;
    return (
        event.op === "delete" || !page.rows.some(row => row.isFolder && key.startsWith(row.path))
    );
}

// ---- the list ----

function keyRow({path, isFolder, revision, expiresMs}) {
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
                class: isFolder ? "folder" : "key",
                "aria-current": String(!isFolder && path === openedKey()),
                onclick: isFolder ? () => enter(path) : open,
            },
            html("span", {class: "bytes clipped"}, name),
            expiresMs && badge("warn", `expires in ${duration(expiresMs - performance.now())}`),
            !isFolder && html("small", {}, `revision ${count(revision)}`),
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

function showList() {
    update($("crumbs"), crumbs());
    update($("key-list"), page.rows.map(keyRow));
    $("pages").hidden = starts.length === 1 && page.next === null;
    $("previous").disabled = starts.length === 1;
    $("next").disabled = page.next === null;
}

// ---- following changes ----

async function relist(signal) {
    isOutdated = false;
    page = await readPage(starts.at(-1), signal);
    showList();
}

async function keepListed(signal) {
    while (!signal.aborted) {
        if (isOutdated) await relist(signal);
        say(
            $("found"),
            "note",
            page.rows.length === 0
                ? "There are no keys here."
                : "The list follows changes as they happen.",
        );
        await sleep(RELIST_MS);
    }
}

/* The list is read after the first line of the watch, so that no change falls between the two. */
async function followOnce(signal) {
    const lines = watch(`keys_only&prefix=${percentEncoded(prefix)}`, signal);
    const firstLine = lines.next();
    const isLate = await Promise.race([
        firstLine.then(() => false),
        sleep(RETRY_MS).then(() => true),
    ]);
    if (isLate) await relist(signal); // A proxy that buffers responses holds back the watch.
    await firstLine;
    isOutdated = true;
    const readChanges = async () => {
        for await (const events of lines) {
            isOutdated ||= events.some(changesPage);
            for (const event of events) noteChange(keyOf(event), event);
        }
    };
    await Promise.all([keepListed(signal), readChanges()]);
}

async function follow(signal) {
    while (!signal.aborted) {
        const attempt = new AbortController();
        try {
            await followOnce(AbortSignal.any([signal, attempt.signal]));
        } catch (error) {
            if (signal.aborted) return;
            if (error.code === "forbidden") return say($("found"), "note", FORBIDDEN);
            say($("found"), "warn", `${explainRead(error)} The list may be out of date.`);
            // An error without a code comes from a proxy, which may still pass scans.
            if (error.status !== undefined && !error.code) await relist(signal).catch(() => {});
        } finally {
            attempt.abort();
        }
        await sleep(RETRY_MS);
    }
}

function restart() {
    following?.abort();
    following = new AbortController();
    follow(following.signal);
}

function enter(path) {
    const hadFocus = $("key-list").contains(document.activeElement);
    prefix = path;
    starts = [""];
    page = {rows: [], next: null};
    $("browse").elements.prefix.value = textOf(path) ?? "";
    say($("found"), "note", "Reading…");
    showList();
    if (hadFocus) $("crumbs").lastElementChild.focus(); // The button of the folder is gone.
    restart();
}

$("browse").onsubmit = event => {
    event.preventDefault();
    enter(rawOfText(event.target.elements.prefix.value));
};
$("previous").onclick = () => {
    if (starts.length > 1) starts.pop();
    restart();
};
$("next").onclick = () => {
    if (starts.at(-1) !== page.next) starts.push(page.next);
    restart();
};
$("new-key").onclick = () => newKey(textOf(prefix) ?? "");
editor.addEventListener("open", showList);

export function showKeys() {
    if (following === null) restart();
    // A renewal is not an event of a watch, so a key that should have expired is read again.
    isOutdated ||= page.rows.some(({expiresMs}) => expiresMs && expiresMs < performance.now());
    showList();
}

export function hideKeys() {
    following?.abort();
    following = null;
}
