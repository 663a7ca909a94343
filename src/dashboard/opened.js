/* opened.js - shows one key in the editor, and keeps it current.
 *
 * The key is read again after each poll. Unlike a watch, that needs no connection of its own,
 * passes every proxy, and also finds a changed expiry. The user's text is replaced only with their
 * consent.
 */

import {Refusal, explainRead, keyPath, load, reasonOf, request} from "./api.js";
import {
    fieldOf,
    hex,
    keyOf,
    percentEncoded,
    printable,
    rawOfBytes,
    rawOfPrintable,
} from "./bytes.js";
import {$, confirmed, say, update} from "./dom.js";
import {count, moment, plural} from "./format.js";
import {mayList, mayWrite, rights} from "./rights.js";

const BINARY_BYTES_SHOWN = 256;
const THEIR_CHARACTERS_SHOWN = 10000;
const READ_MS_MAX = 2000; // A read that takes longer casts doubt on what is shown.
const CHECKING = "Checking whether the key has changed…";
const FORM_NOTES = {
    plain: "",
    escaped: " The value has invisible characters, so each \\xNN in the field stands for a byte.",
    binary: " The value is binary: it is shown in hexadecimal, and cannot be edited.",
};

export const ABSENT = 0; // The revision of a key that does not exist.
export const fields = $("editor").elements;

/* Dispatches "open" when a key is opened or closed, and "show" when its state is shown anew. */
export const editor = new EventTarget();

const keyField = $("reader").elements.key;

/**
 * @typedef {object} State A key at one revision.
 * @property {string} key
 * @property {number} revision
 * @property {string} raw The value.
 * @property {import("./bytes.js").Form} form
 * @property {string} text The value in that form.
 * @property {?string} lease
 *
 * @typedef {{lease: ?string, ttl: ?string}} Expiry
 * @typedef {Expiry & {state: ?State, type?: ?string}} Found The state is null if it is unchanged.
 * @typedef {"named" | "unread" | "read"} Stage A key is only named until it is opened.
 */

/** @type {(key: string, revision: number, raw: string, lease: ?string) => State} */
export function stateOf(key, revision, raw, lease) {
    return {key, revision, raw, lease, ...fieldOf(raw)};
}

/** @type {(key: string) => State} */
export const absent = key => stateOf(key, ABSENT, "", null);

let known = absent(""); // The state to which the fields belong.
/** @type {Stage} */
let stage = "named";
/** @type {?string} A sentence that says why `known` may be out of date. */
let doubt = null;
/** @type {?{kind: string, text: string, isUnknown: boolean, timeMs: number}} The last result. */
let outcome = null;
/** @type {?State} The stored state, if it conflicts with the user's text. */
let theirs = null;
/** @type {?State} The key that was open when the user began to type another name. */
let left = null;
/** @type {?{beganMs: number}} The read whose result is awaited. */
let lastRead = null;
let isEdited = false;
let isTtlEdited = false;
let hasExpired = false; // True if the key had an expiry when it disappeared under the user's text.
let isChanging = false;
let isRefused = false; // True if repeating the last read would not help.

export const knownState = () => known;
export const openedKey = () => (stage === "named" ? undefined : known.key);
export const isKeyRead = () => stage === "read";
export const storedState = () => theirs ?? known;
export const losesExpiry = () => hasExpired && fields.ttl.value === "";
export const hasUnsavedText = () => isEdited;

/* Returns a sentence for the question before an action that replaces the user's text. */
export const draftWarning = () =>
    isEdited ? " Your unsaved changes in the editor will be discarded." : "";

// ---- showing ----

/** @type {(state: State) => string} */
function displayed({raw, form, text}) {
    if (form.kind !== "binary") return text;
    const digits = Array.from(raw.slice(0, BINARY_BYTES_SHOWN), hex).join(" ");
    return raw.length > BINARY_BYTES_SHOWN ? `${digits} …` : digits;
}

function describeKey() {
    const {key, revision, raw, form, lease} = known;
    const note = FORM_NOTES[form.kind];
    const offer = (/** @type {string} */ text) =>
        mayWrite(key) ? text : " This token may not write this key.";
    if (stage === "named" && key !== "")
        return `This key has not been read.${offer(" Write creates it, unless it exists.")}${note}`;
    if (stage !== "read") return "";
    if (revision === ABSENT)
        return theirs ? "" : `This key does not exist.${offer(" Write creates it.")}`;
    const leased = lease === null ? "" : `, with lease ${lease}`;
    const bytes = plural(raw.length, "byte");
    return `Revision ${count(revision)}, ${bytes}${leased}.${note}${offer("")}`;
}

/** @type {(stored: State) => string} */
function describeConflict(stored) {
    if (stored.revision === ABSENT) return "This key has been deleted or has expired.";
    const revision = `revision ${count(stored.revision)}`;
    if (outcome?.isUnknown)
        return `This key now has ${revision}, possibly because your request has taken effect:`;
    return known.revision === ABSENT
        ? `This key exists already, and has ${revision}:`
        : `Another client has written this key, which now has ${revision}:`;
}

function showConflict() {
    const text = theirs === null ? "" : displayed(theirs);
    const rest = text.length > THEIR_CHARACTERS_SHOWN && " …";
    $("conflict").hidden = theirs === null;
    $("their-value").hidden = (theirs?.revision ?? ABSENT) === ABSENT;
    update($("conflict-text"), theirs && describeConflict(theirs));
    update($("their-value"), text.slice(0, THEIR_CHARACTERS_SHOWN), rest);
}

function showControls() {
    const isBinary = known.form.kind === "binary";
    const isWritable = mayWrite(known.key);
    const isLocked = isChanging || (stage !== "named" && !isWritable);
    fields.value.readOnly = isLocked || isBinary;
    fields.type.readOnly = fields.ttl.readOnly = isLocked;
    $("write").disabled = !isWritable || (isBinary && known.revision !== ABSENT);
    $("delete").disabled = !isWritable || known.revision === ABSENT;
    $("overwrite").disabled = $("curl-write").disabled = !isWritable;
    $("download").disabled = storedState().revision === ABSENT;
}

function show() {
    // A failure outlasts its cause, so it gets its time.
    const time = outcome?.kind === "bad" && `${moment(outcome.timeMs)}: `;
    say($("outcome"), outcome?.kind ?? "note", [time, outcome?.text]);
    say($("key-state"), known.form.kind === "escaped" ? "warn" : "note", describeKey());
    say($("doubt"), "warn", doubt);
    showConflict();
    showControls();
    editor.dispatchEvent(new Event("show"));
}

/** Shows the result of an action.
 * @type {(kind: string, text: string, isUnknown?: boolean) => void} */
export function report(kind, text, isUnknown = false) {
    outcome = {kind, text, isUnknown, timeMs: Date.now()};
    show();
}

/** @type {(state: State, type?: ?string) => void} */
function fill(state, type) {
    if (state.revision !== known.revision) $("command").hidden = true;
    known = state;
    theirs = left = null;
    isEdited = isTtlEdited = hasExpired = false;
    fields.value.value = displayed(state);
    fields.type.value = state.revision === ABSENT ? fields.type.defaultValue : type;
    if (state.revision === ABSENT) fields.ttl.value = "";
}

/** An expiry changes without a new revision. It is taken from each response, unless the user has
 * chosen one.
 * @type {(expiry: Expiry) => void} */
function fillExpiry({lease, ttl}) {
    known = {...known, lease};
    if (!isTtlEdited) fields.ttl.value = ttl === null || lease !== null ? "" : Math.max(1, +ttl);
}

// ---- reading ----

/** A proxy that compresses responses turns the tag "7" into W/"7" or "7-gzip".
 * @type {(response: Response) => number} */
export function revisionOf(response) {
    const digits = /^(?:W\/)?"(\d+)/.exec(response.headers.get("ETag") ?? "")?.[1];
    if (digits === undefined) {
        throw new Refusal(response.status, {message: "has removed the ETag header"});
    }
    return Number(digits);
}

/** @type {(key: string) => Found} */
const missing = key => ({state: absent(key), lease: null, ttl: null});

/** Unlike a get, a scan does not fail for a missing key, which the browser would log as an error
 * each second. But it needs the right to the whole prefix.
 * @type {(key: string) => Promise<boolean>} */
async function mayExist(key) {
    if (!mayList(key)) return true;
    const {items} = await load(`kv?keys_only&limit=1&prefix=${percentEncoded(key)}`);
    return items.length > 0 && keyOf(items[0]) === key;
}

/** Reads a key, but its value only if its revision differs from `revision`.
 * @type {(key: string, revision: number, options?: object) => Promise<Found>} */
async function fetchKey(key, revision, options) {
    const headers = revision === ABSENT ? undefined : {"If-None-Match": `"${revision}"`};
    let response;
    try {
        response = await request(keyPath(key), {...options, headers});
    } catch (error) {
        if (error.code === "not_found") return missing(key);
        throw error;
    }
    const [type, lease, ttl] = ["Content-Type", "Trilith-Lease", "Trilith-TTL"].map(name =>
        response.headers.get(name),
    );
    if (response.status === 304) return {state: null, lease, ttl};
    const raw = rawOfBytes(new Uint8Array(await response.arrayBuffer()));
    return {state: stateOf(key, revisionOf(response), raw, lease), type, lease, ttl};
}

/** @type {(found: Found) => void} */
function accept({state, type, lease, ttl}) {
    const isOther = state !== null && state.revision !== known.revision;
    if (state !== null && isEdited) theirs = isOther ? state : null;
    else if (state !== null) fill(state, type);
    const hadExpiry = known.lease !== null || (!isTtlEdited && fields.ttl.value !== "");
    hasExpired = theirs?.revision === ABSENT && (hasExpired || hadExpiry);
    if (document.activeElement !== fields.ttl || isOther) fillExpiry({lease, ttl});
}

/* Reads the opened key. Only a read in the background is conditional. */
async function read(isBackground = false) {
    const thisRead = (lastRead = {beganMs: performance.now()});
    const {key, revision} = known;
    const seen = storedState().revision;
    try {
        const isStillAbsent = isBackground && seen === ABSENT && !(await mayExist(key));
        const found = isStillAbsent
            ? missing(key)
            : await fetchKey(key, isBackground ? seen : ABSENT, {isBackground});
        if (lastRead !== thisRead) return;
        accept(found);
        if (isBackground && known.revision !== revision && outcome?.kind === "good") outcome = null;
        stage = "read";
        doubt = null;
        isRefused = false;
    } catch (error) {
        if (lastRead !== thisRead) return;
        isRefused = error.isFinal === true;
        doubt =
            stage === "read"
                ? `The key may have changed, because it cannot be read: ${reasonOf(error)}.`
                : explainRead(error);
    }
    lastRead = null;
    show();
}

function castDoubt() {
    if (stage !== "read" || doubt !== null) return;
    doubt = CHECKING;
    show();
}

export function followKey() {
    if (stage === "named" || isChanging || isRefused) return;
    if (lastRead === null) read(true);
    else if (performance.now() - lastRead.beganMs > READ_MS_MAX) castDoubt();
}

/* Notes that the key is no longer followed. */
export function leaveKey() {
    lastRead = null;
    isRefused = false;
    castDoubt();
}

// ---- choosing a key ----

/* Resolves to whether the fields may be emptied. */
async function mayDiscard() {
    return !isEdited || confirmed("Discard your unsaved changes to the key?", "Discard");
}

/** @type {(state: State, newStage: Stage) => void} */
function choose(state, newStage) {
    known = state;
    stage = newStage;
    outcome = theirs = lastRead = null;
    doubt = stage === "unread" ? "Reading…" : null;
    isRefused = hasExpired = false;
    $("command").hidden = true;
    show();
    editor.dispatchEvent(new Event("open"));
}

/** @type {(key: string, newStage: Stage) => void} */
function clear(key, newStage) {
    fill(absent(key));
    keyField.value = printable(key);
    choose(known, newStage);
}

/** Opens a key without asking.
 * @type {(key: string) => void} */
export function discardAndOpen(key) {
    clear(key, "unread");
    read();
}

/** @type {(key: string) => Promise<void>} */
export async function openKey(key) {
    if (await mayDiscard()) discardAndOpen(key);
}

/* Empties the editor, and begins a name with the prefix. Resolves to false if the user objects. */
export async function closeKey(prefix = "") {
    const isAgreed = await mayDiscard();
    if (isAgreed) clear(prefix, "named");
    return isAgreed;
}

/* The value stays, so that it can be written under the new name, but the expiry was that of the old
 * key. A slip of the finger can be undone by typing the old name again. */
keyField.oninput = () => {
    const key = rawOfPrintable(keyField.value);
    if (stage === "read") left = known;
    if (key === left?.key) {
        choose(left, "read");
        read();
    } else {
        if (!isTtlEdited) fields.ttl.value = "";
        choose({...known, key, revision: ABSENT, lease: null}, "named");
    }
};

// ---- changing ----

/** Resolves to the state with the lease that the key has now, and puts its TTL into the field. The
 * condition of a write does not protect the expiry.
 * @type {(state: State) => Promise<State>} */
export async function withPresentExpiry(state) {
    if (isTtlEdited || state.revision === ABSENT) return state;
    const found = await fetchKey(state.key, state.revision);
    if (found.state?.revision === ABSENT) return state; // The write then reports the conflict.
    if (known.key === state.key) fillExpiry(found);
    return {...state, lease: found.lease};
}

/** Runs an action that may change the key, and then reads the key. The action resolves to the state
 * that it has produced, or to undefined. `usesFields` is false if it writes another value.
 * @type {(action: () => Promise<State | undefined>, options?: {usesFields?: boolean}) =>
 *     Promise<void>} */
export async function change(action, {usesFields = true} = {}) {
    if (isChanging) return report("note", "An earlier change is still under way.");
    const {key, revision} = known;
    // A text that was copied from another key outlasts a failure.
    isEdited ||= usesFields && revision === ABSENT;
    isChanging = true;
    lastRead = null;
    const state = await action().finally(() => (isChanging = false));
    if (known.key === key && state !== undefined) {
        fill(state, fields.type.value);
        stage = "read";
        doubt = null;
    } else if (known.key === key && stage === "named") {
        stage = "unread";
    }
    show();
    editor.dispatchEvent(new Event("open"));
    if (stage !== "named") await read();
}

$("editor").oninput = (/** @type {Event} */ {target}) => {
    isEdited = true;
    isTtlEdited ||= target === fields.ttl;
};
$("reader").onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    openKey(known.key);
};
rights.addEventListener("change", show);
addEventListener("beforeunload", event => {
    if (isEdited) event.preventDefault();
});
