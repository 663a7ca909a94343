/* rights.js - knows what the token may do, so that the page offers nothing that would be refused.
 *
 * The node checks each request itself. So all keys count as allowed while the rights are unknown.
 */

import {rawOfText} from "./bytes.js";

/* A right on a prefix also covers the prefix's releases and the reports of its hosts. */
const BOOKKEEPING = [".trilith/releases/", ".trilith/hosts/"];

/**
 * @typedef {{prefix: string, write: boolean, single_key: boolean}} Grant
 * @typedef {{name: ?string, admin: boolean, grants?: Grant[]}} Caller As in /v1/status.
 */

/* Dispatches "change" when the rights have been read. */
export const rights = new EventTarget();

/** @type {?Grant[]} The prefixes are raw strings. Null if nothing is known to be forbidden. */
let grants = null;
let hasAdmin = false;

/** @type {(caller: ?Caller) => void} */
export function setRights(caller) {
    hasAdmin = caller?.admin ?? false;
    grants = caller?.grants?.map(grant => ({...grant, prefix: rawOfText(grant.prefix)})) ?? null;
    rights.dispatchEvent(new Event("change"));
}

/** @type {(grant: Grant, key: string) => boolean} */
function covers({prefix, single_key: isSingleKey}, key) {
    if (isSingleKey) return key === prefix;
    const heads = BOOKKEEPING.some(head => prefix.startsWith(head)) ? [] : BOOKKEEPING;
    return ["", ...heads].some(head => key.startsWith(head + prefix));
}

export const isAdmin = () => hasAdmin;

/** @type {(key: string) => boolean} */
export const mayWrite = key => grants?.some(grant => grant.write && covers(grant, key)) ?? true;

/** @type {(prefix: string) => boolean} */
export const mayList = prefix =>
    grants?.some(grant => !grant.single_key && covers(grant, prefix)) ?? true;

export const mayWriteSome = () => grants?.some(grant => grant.write) ?? true;

/** Returns the prefixes and single keys that the token may read, without those that lie within
 * another, or null if they are unknown.
 * @type {() => ?Grant[]} */
export function readableGrants() {
    if (grants === null) return null;
    const sorted = grants.toSorted((a, b) =>
        a.prefix === b.prefix ? +a.single_key - +b.single_key : a.prefix < b.prefix ? -1 : 1,
    );
    /** @type {Grant[]} */
    const widest = [];
    for (const grant of sorted) {
        const last = widest.at(-1);
        if (last === undefined || !covers(last, grant.prefix)) widest.push(grant);
    }
    return widest;
}
