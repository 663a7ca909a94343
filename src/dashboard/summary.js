/* summary.js - shows the findings of /v1/overview: the most severe in one sentence, and then the
 * details. */

import {$, html, update} from "./dom.js";
import {moment} from "./format.js";

const KINDS = {error: "bad", warning: "warn", progress: "busy", ok: "good", info: "note"};
const SAME_CODE_MAX = 3; // A large cluster may have the same finding for each of its nodes.
const RECENT_ELECTION_MS = 120000;

/* Returns the sentences of the findings. The page has a banner for an open cluster. */
function sentencesOf(findings) {
    const shown = findings.filter(({code}) => code !== "cluster_open");
    const counts = new Map();
    return shown.flatMap(({code, text}) => {
        counts.set(code, (counts.get(code) ?? 0) + 1);
        if (counts.get(code) <= SAME_CODE_MAX) return text.replaceAll("`", "").split("\n");
        if (counts.get(code) > SAME_CODE_MAX + 1) return [];
        const count = shown.filter(finding => finding.code === code).length - SAME_CODE_MAX;
        return [`(${count} more of this kind.)`];
    });
}

function describeElection(cluster, elections) {
    const last = elections.at(-1);
    const isRecent = last !== undefined && cluster.timeMs - last.time_ms < RECENT_ELECTION_MS;
    const isSettled = !cluster.isMoving && cluster.dataGroups.every(group => group.state === "led");
    return isRecent && isSettled ? [`At ${moment(last.time_ms)}, ${last.text}`] : [];
}

function show(kind, headline, ...details) {
    $("summary").className = kind;
    update($("health"), headline);
    update(
        $("details"),
        details.map(text => html("span", {}, /[.!]\)?$/.test(text) ? `${text} ` : `${text}. `)),
    );
    const mark = {bad: "✕ ", warn: "! "}[kind] ?? "";
    document.title = `${mark}Trilith`;
}

export function showSummary({cluster, elections, failure, isOld}) {
    if (failure !== null) {
        show(...failure);
    } else if (cluster === null || isOld) {
        show("note", "Asking this node…");
    } else {
        const {findings} = cluster;
        const sentences = [...sentencesOf(findings), ...describeElection(cluster, elections)];
        show(KINDS[findings[0].severity], ...sentences);
    }
}
