/* editor.js - reads, writes and deletes one key.
 *
 * Each change has a condition on the revision that was read, so it never overwrites a value that
 * the user has not seen, unless the user asks for that after a conflict.
 */

import {Refusal, explainChange, explainRead, request, storedToken, urlOf} from "./api.js";
import {
    bytesOfRaw,
    hex,
    percentEncoded,
    printable,
    rawOfBytes,
    rawOfText,
    textOf,
} from "./bytes.js";
import {curlCommand} from "./curl.js";
import {$, confirmed, say, update} from "./dom.js";
import {count, plural} from "./format.js";

const BINARY_BYTES_SHOWN = 256;
const REREAD_MS = 500;
const ABSENT = 0; // The revision of a key that does not exist.

/* Dispatches "open" when another key is opened. */
export const editor = new EventTarget();

const keyField = $("reader").elements.key;
const fields = $("editor").elements;

/* The key that was read, or null. `binary` is a value that cannot be edited. */
let opened = null;
let lineEnd = "\n"; // The line end of the value, because a text field changes it to "\n".
let isEdited = false;
let isTtlEdited = false;
let isChanging = false;
let theirRevision = null; // The revision that conflicts with the user's text.
let rereadTimer = null;

export const openedKey = () => opened?.key;

const unread = key => ({key, revision: ABSENT, binary: null, lease: null});
const target = () => opened ?? unread(rawOfText(keyField.value));

/* Browsers and proxies may resolve empty segments and dots in a path, and change or refuse escapes.
 * So only a plain key is in the path. `query` is empty, or has further parameters. */
function pathOf(key, query = "") {
    const isPlain = !/(^|\/)\.{0,2}(\/|$)|[^\w.~/-]/.test(key);
    const path = isPlain ? `kv/${key}` : `kv?key=${percentEncoded(key)}`;
    return query === "" ? path : `${path}${isPlain ? "?" : "&"}${query}`;
}

function clearValue() {
    fields.value.value = "";
    lineEnd = "\n";
}

function setOpened(description) {
    if (opened?.binary) clearValue(); // The field has hexadecimal digits, and not the value.
    opened = description;
    theirRevision = null;
    fields.value.readOnly = $("write").disabled = (opened?.binary ?? null) !== null;
    $("delete").disabled = (opened?.revision ?? ABSENT) === ABSENT;
    $("conflict").hidden = $("command").hidden = true;
    editor.dispatchEvent(new Event("open"));
}

// ---- reading ----

/* A proxy that compresses responses turns the tag "7" into W/"7" or "7-gzip". */
function revisionOf(response) {
    const digits = /^(?:W\/)?"(\d+)/.exec(response.headers.get("ETag") ?? "")?.[1];
    if (digits === undefined) {
        throw new Refusal(response.status, {message: "a proxy has removed the ETag header"});
    }
    return Number(digits);
}

/* Shows the TTL of a response, and returns its lease or null. */
function showExpiry(response) {
    const lease = response.headers.get("Trilith-Lease");
    const ttl = response.headers.get("Trilith-TTL");
    fields.ttl.value = ttl === null || lease !== null ? "" : Math.max(1, ttl);
    isTtlEdited = false;
    return lease;
}

/* A value is binary if the text field would change its bytes. */
function showValue(key, raw, response) {
    const text = textOf(raw);
    const foundEnd = text?.includes("\r\n") ? "\r\n" : "\n";
    const isText = text !== null && text === text.replace(/\r\n?|\n/g, foundEnd);
    const lease = showExpiry(response);
    setOpened({key, revision: revisionOf(response), binary: isText ? null : raw, lease});
    lineEnd = foundEnd;
    fields.value.value = isText
        ? text
        : Array.from(raw.slice(0, BINARY_BYTES_SHOWN), hex).join(" ") +
          (raw.length > BINARY_BYTES_SHOWN ? " …" : "");
    fields.type.value = response.headers.get("Content-Type");
    isEdited = false;
    return (
        `Revision ${count(opened.revision)}, ${plural(raw.length, "byte")}` +
        (lease === null ? "" : `, with lease ${lease}`) +
        (isText ? "." : ". The value is binary: it is shown in hexadecimal, and cannot be edited.")
    );
}

/* Reads the opened key. `done` says what has happened to it. With `isQuiet`, the result is dropped
 * if the user has begun to edit in the meantime. */
async function read(done = "", isQuiet = false) {
    const asked = opened;
    try {
        const response = await request(pathOf(asked.key));
        const raw = rawOfBytes(new Uint8Array(await response.arrayBuffer()));
        if (opened !== asked) return;
        if (isQuiet && isEdited) return showConflict(revisionOf(response));
        say($("result"), done ? "good" : "note", done + showValue(asked.key, raw, response));
    } catch (error) {
        if (opened !== asked) return;
        if (error.code !== "not_found") return say($("result"), "bad", explainRead(error));
        setOpened(unread(asked.key));
        say($("result"), "note", "This key does not exist. Write creates it.");
    }
}

export function openKey(key) {
    if (opened !== null && opened.revision !== ABSENT) {
        clearValue();
        fields.ttl.value = "";
    }
    keyField.value = printable(key);
    setOpened(unread(key));
    say($("result"), "note", "Reading…");
    read();
}

export function newKey(prefix) {
    setOpened(null);
    $("editor").reset();
    clearValue();
    keyField.value = prefix;
    keyField.focus();
    say($("result"), "note", "");
}

// ---- conflicts ----

function showConflict(revision) {
    theirRevision = revision;
    $("conflict").hidden = false;
    update(
        $("conflict-text"),
        revision === ABSENT
            ? "Another client has deleted this key since you read it."
            : `Another client has written this key, which now has revision ${count(revision)}.`,
    );
}

async function findConflict(key) {
    say(
        $("result"),
        "bad",
        "Nothing was changed: the key exists already, or has changed since you read it.",
    );
    const revision = await request(pathOf(key), {method: "HEAD"}).then(revisionOf, error =>
        error.status === 404 ? ABSENT : null,
    );
    if (revision !== null && target().key === key) showConflict(revision);
}

/* Handles an event of the watch. The new value is shown unless the user is working on the old one. */
export function noteChange(key, {op, revision}) {
    if (isChanging || key !== opened?.key || revision <= opened.revision) return;
    if (op === "delete" && opened.revision === ABSENT) return;
    if (isEdited || document.activeElement === fields.value) {
        showConflict(op === "delete" ? ABSENT : revision);
        return;
    }
    rereadTimer ??= setTimeout(() => {
        rereadTimer = null;
        if (key === opened?.key) read("", true);
    }, REREAD_MS);
}

// ---- changing ----

function conditionOf(revision) {
    return revision === ABSENT ? {"If-None-Match": "*"} : {"If-Match": `"${revision}"`};
}

/* A write without a TTL or a lease would make the key permanent, so the key keeps its lease. */
function writeRequest({key, revision, binary, lease}) {
    const ttl = fields.ttl.valueAsNumber;
    const query = ttl ? `ttl=${ttl}` : lease ? `lease=${encodeURIComponent(lease)}` : "";
    return {
        path: pathOf(key, query),
        method: "PUT",
        headers: {...conditionOf(revision), "Content-Type": fields.type.value},
        body: binary ?? rawOfText(fields.value.value.replaceAll("\n", lineEnd)),
    };
}

/* A key's expiry changes without a new revision, so the condition of a write does not protect it.
 * If the key is gone, the write reports the conflict. */
async function withPresentExpiry(description) {
    if (isTtlEdited || description.revision === ABSENT) return description;
    try {
        const response = await request(pathOf(description.key), {method: "HEAD"});
        return isTtlEdited ? description : {...description, lease: showExpiry(response)};
    } catch (error) {
        if (error.status === 404) return description;
        throw error;
    }
}

/* The key is read afterwards, so that the text and the revision belong together. */
async function write(description) {
    say($("result"), "note", "Writing…");
    const present = await withPresentExpiry(description);
    if (target().key !== description.key) return; // The fields now belong to another key.
    const {path, body, ...options} = writeRequest(present);
    const {status} = await request(path, {...options, body: bytesOfRaw(body)});
    if (target().key !== description.key) return;
    opened = description;
    await read(status === 201 ? "Created. " : "Replaced. ");
}

async function remove({key, revision}) {
    if (!(await confirmed(`Delete ${printable(key)}?`, "Delete"))) return;
    say($("result"), "note", "Deleting…");
    await request(pathOf(key), {method: "DELETE", headers: conditionOf(revision)});
    if (target().key === key) setOpened(unread(key));
    say($("result"), "good", "Deleted.");
}

async function change(action, description) {
    if (isChanging || !$("reader").reportValidity()) return;
    isChanging = fields.value.readOnly = true;
    try {
        await action(description);
    } catch (error) {
        if (error.status === 412) await findConflict(description.key);
        else say($("result"), "bad", explainChange(error));
    } finally {
        isChanging = false;
        fields.value.readOnly = $("write").disabled;
    }
}

/* The clipboard is available only with HTTPS and on loopback, so the command is also shown. */
async function copyAsCurl(describeRequest) {
    if (!$("reader").reportValidity()) return;
    try {
        const {path, ...rest} = describeRequest(target());
        update($("command"), curlCommand({url: urlOf(path), needsToken: !!storedToken(), ...rest}));
    } catch (error) {
        return say($("result"), "bad", explainRead(error));
    }
    $("command").hidden = false;
    try {
        await navigator.clipboard.writeText($("command").textContent);
        say($("result"), "good", "The command is in the clipboard.");
    } catch {
        getSelection().selectAllChildren($("command"));
        say($("result"), "note", "Copy the selected command.");
    }
}

keyField.oninput = () => setOpened(null);
$("reader").onsubmit = event => {
    event.preventDefault();
    openKey(target().key);
};
$("editor").oninput = event => {
    isEdited = true;
    isTtlEdited ||= event.target === fields.ttl;
};
$("editor").onsubmit = event => {
    event.preventDefault();
    change(write, target());
};
$("delete").onclick = () => change(remove, target());
$("take-theirs").onclick = () => openKey(target().key);
$("overwrite").onclick = () => change(write, {...target(), revision: theirRevision});
$("curl-read").onclick = () => copyAsCurl(({key}) => ({path: pathOf(key)}));
$("curl-write").onclick = () => copyAsCurl(writeRequest);
