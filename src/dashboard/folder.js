/* folder.js - reads a page of a folder: its keys and subfolders, and the deleted ones that still
 * have lasting versions. This module does not touch the page. All paths are raw strings.
 */

import {load} from "./api.js";
import {keyOf, percentEncoded, rawOfJson} from "./bytes.js";

const ROWS_MAX = 25;

/**
 * @typedef {object} Row
 * @property {string} path
 * @property {boolean} isFolder
 * @property {boolean} [isDeleted] True for a deleted key, and for a folder that has only such keys.
 * @property {number} [revision]
 * @property {number} [ttl]
 *
 * @typedef {object} Page
 * @property {Row[]} rows
 * @property {?string} next The first path of the next page.
 * @property {number} readMs
 * @property {any} deletedFailure The error that has left the deleted keys out, or null.
 *
 * @typedef {{prefix: string, start: string, after: string}} Range
 */

/** Reads one item more than a page has, which is the first row of the next page.
 * @type {(route: string, range: Range, signal: AbortSignal) =>
 *     Promise<{items: any[], next: ?string}>} */
async function scan(route, range, signal) {
    const query = Object.entries(range).map(([name, raw]) => `${name}=${percentEncoded(raw)}&`);
    const page = await load(`${route}${query.join("")}limit=${ROWS_MAX + 1}`, {signal});
    signal.throwIfAborted();
    const next = page.next === null ? null : rawOfJson(page.next, page.next_encoding);
    return {items: page.items, next};
}

/** @type {(prefix: string, start: string, signal: AbortSignal) => Promise<Row[]>} */
async function readPresent(prefix, start, signal) {
    const rows = [];
    for (let after = ""; rows.length <= ROWS_MAX; ) {
        const range = {prefix, start, after};
        const {items, next} = await scan("kv?keys_only&delimiter=/&", range, signal);
        for (const item of items) {
            const {folder: isFolder = false, revision, ttl} = item;
            rows.push({path: keyOf(item), isFolder, revision, ttl});
        }
        if (next === null) break;
        after = next;
    }
    return rows;
}

/** Returns the row under which a folder shows a key with these versions.
 * @type {(prefix: string, index: {versions: {change: string}[]}) => Row} */
function rowOfIndex(prefix, index) {
    const key = keyOf(index);
    const slash = key.indexOf("/", prefix.length);
    return {
        path: slash < 0 ? key : key.slice(0, slash + 1),
        isFolder: slash >= 0,
        isDeleted: ["delete", "expire"].includes(index.versions[0].change),
    };
}

/** Reads the deleted rows that belong among the present ones. The node does not group versions by
 * folders, so each request skips the rest of the subfolder in which the last one has ended. The
 * number of requests thus depends on the rows of a page, and not on the keys below them.
 * @type {(prefix: string, start: string, present: Row[], signal: AbortSignal) => Promise<Row[]>} */
async function readDeleted(prefix, start, present, signal) {
    const end = present[ROWS_MAX]?.path;
    const paths = new Set(present.map(({path}) => path));
    const deleted = [];
    for (let range = {prefix, start, after: ""}; deleted.length <= ROWS_MAX; ) {
        const {items, next} = await scan("versions?", range, signal);
        const rows = items.map(index => rowOfIndex(prefix, index));
        for (const row of rows) {
            if (row.isDeleted && !paths.has(row.path)) deleted.push(row);
            paths.add(row.path);
        }

        const last = rows.at(-1);
        if (next === null || (last && end !== undefined && last.path >= end)) break;
        range = {...range, after: next};
        if (last?.isFolder) range.start = `${last.path.slice(0, -1)}0`; // "0" follows "/".
    }
    return deleted;
}

/** @type {(prefix: string, start: string, signal: AbortSignal) => Promise<Page>} */
export async function readPage(prefix, start, signal) {
    const rows = await readPresent(prefix, start, signal);
    const readMs = Date.now();
    let deletedFailure = null;
    try {
        rows.push(...(await readDeleted(prefix, start, rows, signal)));
    } catch (error) {
        signal.throwIfAborted();
        if (error.code !== "no_route") deletedFailure = error;
    }
    rows.sort((a, b) => (a.path < b.path ? -1 : 1));
    const next = rows[ROWS_MAX]?.path ?? null;
    return {rows: rows.slice(0, ROWS_MAX), next, readMs, deletedFailure};
}
