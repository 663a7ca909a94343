/* diff.js - shows the difference between two values, by lines, in bounded time. */

import {printableLine, textOf} from "../bytes.js";
import {html, spoken} from "../dom.js";
import {count, plural, size} from "../format.js";

const EDITS_MAX = 1000; // The search keeps a row of numbers for each edit.
const STEPS_MAX = 5e6; // Comparisons of lines, which take some tens of milliseconds.
const CONTEXT_LINES = 3;
const ROWS_MAX = 1000;

/**
 * @typedef {{kind: "same" | "removed" | "added", text: string}} Line
 * @typedef {{name: string, raw: ?string, type: ?string}} Side The value of a deletion is null.
 */

/** Returns whether the furthest path to a diagonal ends with an added line. `row` has the ends of
 * the paths with one edit less, and its element 0 is the diagonal 1 - edits.
 * @type {(row: Int32Array, edits: number, diagonal: number) => boolean} */
const isAddition = (row, edits, diagonal) =>
    diagonal === -edits ||
    (diagonal !== edits && row[diagonal + edits - 2] < row[diagonal + edits]);

/** Searches for the shortest edit script as in Myers, "An O(ND) Difference Algorithm and Its
 * Variations". Element k + d of row d is the number of old lines that d edits can cover on the
 * diagonal k. Returns the rows up to the one that reaches both ends, or null at a limit.
 * @type {(old: number[], now: number[]) => ?Int32Array[]} */
function search(old, now) {
    const rows = [];
    let previous = new Int32Array(1);
    for (let edits = 0, steps = 0; edits <= EDITS_MAX; edits++) {
        const row = new Int32Array(2 * edits + 1);
        rows.push(row);
        for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
            const at = diagonal + edits;
            let x = isAddition(previous, edits, diagonal) ? previous[at] : previous[at - 2] + 1;
            for (; x < old.length && old[x] === now[x - diagonal]; x++) steps++;
            row[at] = x;
            if (x >= old.length && x - diagonal >= now.length) return rows;
            if (steps > STEPS_MAX) return null;
        }
        previous = row;
    }
    return null;
}

/** Returns the lines of both texts in the order of a shortest edit script, or null at a limit.
 * @type {(old: string[], now: string[]) => ?Line[]} */
function align(old, now) {
    const numbers = new Map([...old, ...now].map((text, at) => [text, at]));
    const numbered = (/** @type {string[]} */ lines) => lines.map(text => numbers.get(text) ?? 0);
    const rows = search(numbered(old), numbered(now));
    if (rows === null) return null;

    /** @type {Line[]} */
    const lines = [];
    let x = old.length;
    let diagonal = x - now.length;
    for (let edits = rows.length - 1; edits > 0; edits--) {
        const row = rows[edits - 1];
        const isAdded = isAddition(row, edits, diagonal);
        diagonal += isAdded ? 1 : -1;
        const before = row[diagonal + edits - 1];
        while (x > before + (isAdded ? 0 : 1)) lines.push({kind: "same", text: old[--x]});
        lines.push(
            isAdded ? {kind: "added", text: now[x - diagonal]} : {kind: "removed", text: old[--x]},
        );
    }
    while (x > 0) lines.push({kind: "same", text: old[--x]});
    return lines.reverse();
}

/** Returns the lines of both texts. If `isExact` is false, all lines from the first difference to
 * the last count as replaced.
 * @type {(old: string[], now: string[]) => {lines: Line[], isExact: boolean}} */
export function diffLines(old, now) {
    const shorter = Math.min(old.length, now.length);
    let head = 0;
    let tail = 0;
    while (head < shorter && old[head] === now[head]) head++;
    while (head + tail < shorter && old.at(-1 - tail) === now.at(-1 - tail)) tail++;

    /** @type {(kind: Line["kind"], texts: string[]) => Line[]} */
    const marked = (kind, texts) => texts.map(text => ({kind, text}));
    const [removed, added] = [old, now].map(lines => lines.slice(head, lines.length - tail));
    const aligned = align(removed, added);
    const lines = [
        marked("same", old.slice(0, head)),
        aligned ?? [...marked("removed", removed), ...marked("added", added)],
        marked("same", old.slice(old.length - tail)),
    ].flat();
    return {lines, isExact: aligned !== null || removed.length === 0 || added.length === 0};
}

// ---- showing ----

/** The sign and the spoken word tell the kinds apart without colors. Tabs are marked, because
 * they look like spaces.
 * @type {(line: Line) => HTMLElement} */
function lineRow({kind, text}) {
    const color = {same: "", removed: "bad", added: "good"}[kind];
    const word = kind !== "same" && spoken(`${kind}: `);
    const parts = printableLine(text)
        .split(/(\t+)/)
        .map(part => (part.startsWith("\t") ? html("span", {class: "tabs"}, part) : part));
    const line = html("span", {class: "bytes"}, parts);
    return html("li", {class: `${kind} ${color}`}, word, line);
}

/** Returns the rows of the changed lines and of those around them.
 * @type {(lines: Line[]) => HTMLElement[]} */
function rowsOf(lines) {
    const isShown = new Uint8Array(lines.length);
    lines.forEach(({kind}, at) => {
        if (kind !== "same")
            isShown.fill(1, Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1);
    });
    const gap = (/** @type {string} */ text) => html("li", {class: "note"}, text);
    const rows = [];
    let at = 0;
    while (at < lines.length && rows.length < ROWS_MAX) {
        const found = isShown.indexOf(1, at);
        const next = found < 0 ? lines.length : found;
        rows.push(next === at ? lineRow(lines[at]) : gap(plural(next - at, "unchanged line")));
        at = Math.max(next, at + 1);
    }
    if (at < lines.length) rows.push(gap(`Not shown: ${plural(lines.length - at, "more line")}`));
    return rows;
}

/** A final line end makes an empty last line only if the other text has no such line end.
 * @type {(texts: string[]) => string[][]} */
function linesOf(texts) {
    const areEnded = texts.every(text => text === "" || text.endsWith("\n"));
    const split = (/** @type {string} */ text) => (areEnded ? text.slice(0, -1) : text).split("\n");
    return texts.map(text => (text === "" ? [] : split(text)));
}

/** Returns sentences about the difference, and the rows that show it.
 * @type {(from: Side, to: Side) => {sentences: string[], rows: HTMLElement[]}} */
export function compare(from, to) {
    const sides = [from, to];
    const sentences = sides
        .filter(({raw}) => raw === null)
        .map(({name}) => `At ${name}, the key does not exist.`);
    if (sentences.length === 0 && from.type !== to.type)
        sentences.push(`The content type changes from ${from.type} to ${to.type}.`);
    const only = (/** @type {string} */ text) => ({sentences: [...sentences, text], rows: []});
    if (from.raw === to.raw) return only(from.raw === null ? "" : "The values are equal.");

    const texts = sides.map(({raw}) => textOf(raw ?? ""));
    if (!texts.every(text => text !== null)) {
        const [before, after] = sides.map(({raw}) => size(raw?.length ?? 0));
        return only(`The values differ (${before} and ${after}). Binary values are not shown.`);
    }

    const [old, now] = linesOf(texts);
    const {lines, isExact} = diffLines(old, now);
    const total = (/** @type {string} */ kind) => lines.filter(line => line.kind === kind).length;
    sentences.push(
        isExact
            ? `${plural(total("removed"), "line")} removed, ${count(total("added"))} added.`
            : "The values differ too much to match their lines. A whole part is shown as replaced.",
    );
    const [wasEnded, isEnded] = texts.map(text => text.endsWith("\n"));
    if (wasEnded !== isEnded && !texts.includes("")) {
        sentences.push(`The final newline is ${isEnded ? "added" : "removed"}.`);
    }
    return {sentences, rows: rowsOf(lines)};
}
