/* revert.js - reads the value of a version, and writes it back as the key's value. */

import {explainRead, keyPath, request, requestJson} from "../api.js";
import {bytesOfRaw, percentEncoded, printable, rawOfBytes, rawOfText} from "../bytes.js";
import {$, confirmed} from "../dom.js";
import {conditionOf, reportFailure, reportOn} from "../editor.js";
import {count, moment} from "../format.js";
import {
    ABSENT,
    change,
    draftWarning,
    fields,
    knownState,
    report,
    revisionOf,
    stateOf,
    storedState,
} from "../opened.js";

/**
 * @typedef {object} Version A version as /v1/versions lists it.
 * @property {number} revision
 * @property {number} time_us
 * @property {"put" | "delete" | "expire" | "touch"} change
 * @property {string} [author]
 * @property {number} [bytes] The size of the value, which a deletion and an expiry lack.
 * @property {boolean} [expires]
 * @property {boolean} [purged]
 * @property {boolean} [adopted]
 * @property {number} [last_revision] The last write that has only repeated this version.
 * @property {boolean} [repeated] True if this entry is that write, and no version of its own.
 *
 * @typedef {import("../opened.js").State} State
 */

/** Reads the value of a version. The ETag proves that the body is not a page of a proxy.
 * @type {(key: string, revision: number, isBackground?: boolean) =>
 *     Promise<{raw: string, type: string}>} */
export async function fetchVersion(key, revision, isBackground = false) {
    const path = `versions?key=${percentEncoded(key)}&revision=${revision}`;
    const response = await request(path, {isBackground});
    if (revisionOf(response) !== revision) throw new SyntaxError("The ETag is another revision.");
    const raw = rawOfBytes(new Uint8Array(await response.arrayBuffer()));
    return {raw, type: response.headers.get("Content-Type") ?? "application/octet-stream"};
}

/** Resolves to the state that the write has produced, or to undefined after a failure.
 * @type {(seen: State, old: number, ttl: string) => Promise<State | undefined>} */
async function writeBack({key, revision: seenRevision}, old, ttl) {
    report("note", "Writing…");
    let value;
    try {
        value = await fetchVersion(key, old);
    } catch (error) {
        return void reportOn(key, "bad", `Nothing was written. ${explainRead(error)}`);
    }

    const path = keyPath(key, ttl && `ttl=${encodeURIComponent(ttl)}`);
    try {
        const {revision} = await requestJson(path, {
            method: "PUT",
            headers: {...conditionOf(seenRevision), "Content-Type": value.type},
            body: bytesOfRaw(value.raw),
        });
        if (knownState().key === key) [fields.type.value, fields.ttl.value] = [value.type, ttl];
        reportOn(key, "good", `The key has the value of revision ${count(old)} again.`);
        return stateOf(key, revision, value.raw, null);
    } catch (error) {
        return void reportFailure(key, error);
    }
}

/** @type {(version: Version) => string} */
export const timeOf = ({time_us: us, adopted}) => `${adopted ? "before " : ""}${moment(us / 1000)}`;

/** Returns the author's name, or else why there is none.
 * @type {(version: Version) => string} */
export function authorOf({author, adopted, change}) {
    if (author) return printable(rawOfText(author));
    if (adopted) return "author unknown";
    return change === "expire" ? "" : "no token";
}

/** Returns whether a version is the one that a key has at a revision.
 * @type {(version: Version, revision: number) => boolean} */
export const isAt = (version, revision) => (version.last_revision ?? version.revision) === revision;

/** @type {(version: Version | undefined) => string} */
const originOf = version =>
    version ? ` (${timeOf(version)}, ${version.author ? "by " : ""}${authorOf(version)})` : "";

/** @type {(seen: State, version: Version, newest: Version, ttl: string) => string} */
function questionOf({key, revision, lease}, version, newest, ttl) {
    const hasExpiry = revision !== ABSENT && (lease !== null || fields.ttl.value !== "");
    const unit = /^\d+$/.test(ttl) ? " s" : "";
    const present = `${count(revision)}${originOf(isAt(newest, revision) ? newest : undefined)}`;
    const sentences = [
        "Write the value and the content type of",
        `revision ${count(version.revision)}${originOf(version)} to ${printable(key)}?`,
        revision === ABSENT
            ? "This creates the key again, unless it exists by now."
            : `This replaces revision ${present}, unless the key has changed since.`,
        hasExpiry && "The key loses its present expiry or lease.",
        ttl ? `It will expire after ${ttl}${unit}.` : "It will never expire.",
    ];
    return sentences.filter(Boolean).join(" ") + draftWarning();
}

/** Asks the user, and writes a version back if the key is still as the page showed it before the
 * question. A version does not record its deadline, so one that had an expiry needs a new one.
 * @type {(version: Version, newest: Version) => Promise<void>} */
export async function putBack(version, newest) {
    const field = $("revert-ttl");
    const ttl = version.expires ? field.value.trim() : "";
    if (version.expires && ttl === "") {
        report("warn", `Revision ${count(version.revision)} had an expiry. Enter a new one below.`);
        field.focus();
        return;
    }

    const seen = storedState();
    const isAgreed = await confirmed(questionOf(seen, version, newest, ttl), "Put back");
    if (!isAgreed || knownState().key !== seen.key) return;
    $("result").scrollIntoView({block: "nearest"});
    await change(() => writeBack(seen, version.revision, ttl), {usesFields: false});
}
