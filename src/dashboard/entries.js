/* entries.js - lists the newest entries of this node's log, with their operations and hashes. */

import {explainRead, load} from "./api.js";
import {keyOf, printable, rawOfJson} from "./bytes.js";
import {$, badge, html, update} from "./dom.js";
import {count, moment, plural} from "./format.js";
import {replicaOf} from "./model.js";

const ENTRIES_MAX = 10;
const HASH_DIGITS = 8;

let shownGroup = null;
let loadedVersion = null;
let isLoading = false;

function detailOf(operation) {
    const {op, value, value_bytes: bytes, encoding} = operation;
    if (op === "txn") {
        return operation.then
            .map(step => ("key" in step ? `${step.op} ${printable(keyOf(step))}` : step.op))
            .join(", ");
    }
    if (operation.by !== undefined) return `by ${operation.by}`;
    if (op === "configuration") return plural(operation.voters.length, "voter");
    if (value !== undefined) return printable(rawOfJson(value, encoding));
    return bytes === undefined ? "" : plural(bytes, "byte");
}

/* An entry whose condition does not hold is in the log too, and changes nothing. */
function conditionOf({if_match: match, if_none_match: noneMatch}) {
    if (noneMatch !== undefined) return " if it does not exist";
    if (match === undefined) return "";
    return match === "*" ? " if it exists" : ` if it has revision ${match}`;
}

function entryRow(entry) {
    const operation = entry.operation ?? {op: entry.type};
    const clipped = text => html("td", {}, html("span", {class: "bytes clipped"}, text));
    return html(
        "tr",
        {key: entry.index},
        html("th", {scope: "row", class: "number"}, count(entry.index)),
        html("td", {class: "number"}, entry.term),
        html(
            "td",
            {},
            entry.status === "decided" ? badge("good", "committed") : badge("warn", "pending"),
        ),
        html("td", {}, operation.op, conditionOf(operation)),
        clipped("key" in operation && printable(keyOf(operation))),
        clipped(detailOf(operation)),
        html("td", {}, moment(Date.parse(entry.time))),
        [entry.hash, entry.previous_hash].map(hash =>
            html("td", {}, html("code", {}, hash.slice(0, HASH_DIGITS))),
        ),
    );
}

function showInstead(reason) {
    loadedVersion = null;
    $("entries-table").hidden = true;
    update($("entries-note"), reason);
}

/* The node reads the entries from its disk, so they are requested only when the log has changed. */
export async function showEntries({cluster, group, caller, isOld}) {
    const replica = replicaOf(cluster.self, group);
    if (group !== shownGroup) showInstead(isOld ? "The entries have not been read." : "Reading…");
    shownGroup = group;
    if (!cluster.groups.some(({id}) => id === group)) return showInstead("There is no such log.");
    if (!caller?.admin)
        return showInstead("Only a token with the right admin may read the entries.");
    if (!replica) return showInstead("This node has no replica of the group.");
    const version = [group, replica.term, replica.last, replica.commit].join();
    if (isLoading || isOld || version === loadedVersion) return;
    isLoading = true;
    try {
        const {blocks} = await load(`log?group=${group}&limit=${ENTRIES_MAX}`);
        if (group !== shownGroup) return;
        loadedVersion = version;
        $("entries-table").hidden = false;
        update($("entries-note"), "Each entry contains the hash of the entry before it.");
        update($("entries"), blocks.reverse().map(entryRow));
    } catch (error) {
        showInstead(explainRead(error));
    } finally {
        isLoading = false;
    }
}
