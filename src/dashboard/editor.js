/* editor.js - writes, deletes and exports the key that opened.js shows.
 *
 * Each change has a condition on the revision that was read, so it never overwrites a value that
 * the user has not seen, unless the user asks for that after a conflict.
 */

import {
    explainChange,
    isOutcomeUnknown,
    keyPath,
    reasonOf,
    requestJson,
    storedToken,
    urlOf,
} from "./api.js";
import {bytesOfRaw, printable, rawOfField} from "./bytes.js";
import {curlCommand} from "./curl.js";
import {$, confirmed, html, update} from "./dom.js";
import {
    ABSENT,
    absent,
    change,
    discardAndOpen,
    draftWarning,
    fields,
    knownState,
    losesExpiry,
    report,
    stateOf,
    storedState,
    withPresentExpiry,
} from "./opened.js";

const CONFLICT = "Nothing was changed, because the key was not as this page had shown it.";
const PERMANENT = "This key had an expiry or a lease. Create it as a key that never expires?";
const DOWNLOAD_KEPT_MS = 60000; // A browser may ask the user before it reads the file.

export function conditionOf(revision) {
    return revision === ABSENT ? {"If-None-Match": "*"} : {"If-Match": `"${revision}"`};
}

/* A write without a TTL or a lease would make the key permanent, so the key keeps its lease. */
function writeRequest({key, revision, raw, form, lease}) {
    const ttl = encodeURIComponent(fields.ttl.value.trim());
    const query = ttl ? `ttl=${ttl}` : lease ? `lease=${encodeURIComponent(lease)}` : "";
    return {
        path: keyPath(key, query),
        method: "PUT",
        headers: {...conditionOf(revision), "Content-Type": fields.type.value},
        body: form.kind === "binary" ? raw : rawOfField(fields.value.value, form),
    };
}

// ---- changing ----

/* The user may have opened another key while the request was under way. */
export function reportOn(key, kind, text, isUnknown = false) {
    report(kind, knownState().key === key ? text : `${printable(key)}: ${text}`, isUnknown);
}

export function reportFailure(key, error) {
    const text = error.status === 412 ? CONFLICT : explainChange(error);
    reportOn(key, "bad", text, isOutcomeUnknown(error));
}

/* Only the node's JSON proves a change, because a proxy may respond with 200 and a login page. */
async function write(seen) {
    const {key} = seen;
    report("note", "Writing…");
    let present;
    try {
        present = await withPresentExpiry(seen);
    } catch (error) {
        return reportOn(key, "bad", `Nothing was written: ${reasonOf(error)}.`);
    }
    if (knownState().key !== key) return reportOn(key, "bad", "Nothing was written.");
    const {path, body, ...options} = writeRequest(present);
    try {
        const {revision, replaced} = await requestJson(path, {...options, body: bytesOfRaw(body)});
        reportOn(key, "good", replaced ? "Replaced." : "Created.");
        return stateOf(key, revision, body, fields.ttl.value.trim() ? null : present.lease);
    } catch (error) {
        reportFailure(key, error);
    }
}

async function remove({key, revision}) {
    report("note", "Deleting…");
    try {
        await requestJson(keyPath(key), {method: "DELETE", headers: conditionOf(revision)});
        reportOn(key, "good", "Deleted.");
        return absent(key);
    } catch (error) {
        reportFailure(key, error);
    }
}

function startWrite(seen) {
    if ($("reader").reportValidity() && $("editor").reportValidity()) change(() => write(seen));
}

async function overwrite() {
    const seen = {...knownState(), revision: storedState().revision};
    if (!losesExpiry() || (await confirmed(PERMANENT, "Create"))) startWrite(seen);
}

// ---- exporting ----

/* The clipboard is available only with HTTPS and on loopback, so the command is also shown. */
async function copyAsCurl(describeRequest) {
    if (!$("reader").reportValidity()) return;
    const {path, ...rest} = describeRequest(knownState());
    update($("command"), curlCommand({url: urlOf(path), needsToken: !!storedToken(), ...rest}));
    $("command").hidden = false;
    try {
        await navigator.clipboard.writeText($("command").textContent);
        report("good", "The command is in the clipboard.");
    } catch {
        getSelection().selectAllChildren($("command"));
        report("note", "Copy the selected command.");
    }
}

/* The type is not that of the value, so that no browser shows it as a page of this origin. */
function download({key, raw}) {
    const file = new Blob([bytesOfRaw(raw)], {type: "application/octet-stream"});
    const href = URL.createObjectURL(file);
    html("a", {href, download: printable(key.slice(key.lastIndexOf("/") + 1)) || "value"}).click();
    setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_KEPT_MS);
}

$("editor").onsubmit = event => {
    event.preventDefault();
    startWrite(knownState());
};
$("overwrite").onclick = overwrite;
$("take-theirs").onclick = () => discardAndOpen(knownState().key);
$("delete").onclick = async () => {
    const seen = knownState();
    const question = `Delete ${printable(seen.key)}?${draftWarning()}`;
    if (await confirmed(question, "Delete")) change(() => remove(seen));
};
$("download").onclick = () => download(storedState());
$("curl-read").onclick = () => copyAsCurl(({key}) => ({path: keyPath(key)}));
$("curl-write").onclick = () => copyAsCurl(writeRequest);
