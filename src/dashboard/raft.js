/* raft.js - shows one Raft group: who follows whom, and the logs of all replicas side by side, now
 * or at a time in the last ten minutes. */

import {explainChange, post} from "./api.js";
import {$, badge, classes, confirmed, html, say, spoken, svg, update} from "./dom.js";
import {eventsOfGroup, listEvents} from "./events.js";
import {age, count, duration, list, moment, subject} from "./format.js";
import * as history from "./history.js";
import {chooseColumns, leaderOf, reconcile, termAt} from "./logs.js";
import {MEMBERS_GROUP, groupName, isLinked, largest, pairsOf, replicaOf} from "./model.js";

const COLORS_COUNT = 8;
const COLUMN_PIXELS = 38;
const OTHER_COLUMNS_PIXELS = 470;
const COLUMNS_MIN = 6;
const INDEX_DIGITS_MAX = 4;
const TIMELINE_STEPS = 300;
const EVENTS_MAX = 6;
const RING = {width: 300, height: 250, radius: 88, nodeRadius: 21};

let shown = null; // The state of app.js.
let pastMs = null; // The time that the slider has chosen, or null for the present.

const termClass = term => (term === undefined ? "color-none" : `color-${term % COLORS_COUNT}`);
const addressesOf = logs => logs.map(log => log.node.address);

// ---- the logs at a time ----

/* Returns the addresses whose logs are shown. All nodes of a large cluster have group 0, so its
 * non-voters are left out. */
function membersOf({isLarge}, {voters, outgoing, learners, nonVoters}) {
    return [...voters, ...outgoing, ...learners, ...(isLarge ? [] : nonVoters)];
}

function presentLogs(cluster, group) {
    const {nodes} = cluster;
    const members = membersOf(cluster, group);
    const logs = nodes.flatMap(node => {
        const state = node.report?.raft.find(({group: id}) => id === group.id);
        const isMember = members.length === 0 || members.includes(node.address);
        return state && isMember ? [{...state, node, isCurrent: node.isReporting}] : [];
    });
    const leader = leaderOf(logs);
    return reconcile(logs, group.voters.length, leader && replicaOf(leader.node, group.id).peers);
}

function statesAt({nodes, isLarge, groups}, timeMs) {
    const {nonVoters} = groups.find(({id}) => id === shown.group) ?? {nonVoters: []};
    return nodes
        .filter(node => !isLarge || !nonVoters.includes(node.address))
        .map(node => ({...history.stateAt(node, timeMs), node}))
        .filter(log => log.role);
}

function describe(logs) {
    const leader = leaderOf(logs);
    const sentences = [
        leader
            ? `${leader.node.address} leads in term ${leader.term}.`
            : "No replica that reports is the leader.",
    ];
    const diverged = logs.filter(log => log.conflict !== undefined);
    if (diverged.length > 0) {
        const first = Math.min(...diverged.map(log => log.conflict));
        const owners = subject(addressesOf(diverged), "has", "have");
        const isDecided = logs.some(log => log.commit >= first);
        sentences.push(
            `${owners} a diverged tail from index ${count(first)}.`,
            `It was never committed, and ${isDecided ? "will" : "may"} be replaced.`,
        );
    } else if (logs.length > 1 && logs.every(log => log.last === logs[0].last)) {
        const which = logs.every(log => log.isCurrent) ? "All logs" : "The last reported logs";
        sentences.push(`${which} agree up to index ${count(logs[0].last)}.`);
    }
    const behind = logs.filter(
        log =>
            leader &&
            log.conflict === undefined &&
            log.last < leader.commit &&
            (!log.isCurrent || log.leader !== leader.node.address),
    );
    if (behind.length > 0) {
        const verb = behind.every(log => log.isCurrent) ? "are" : "may be";
        sentences.push(`Committed entries ${verb} missing on ${list(addressesOf(behind))}.`);
    }
    return sentences.join(" ");
}

// ---- the table of logs ----

function indexHeader(index) {
    if (index === null) return html("th", {scope: "col", class: "slot"}, spoken("omitted entries"));
    const digits = String(index);
    return html(
        "th",
        {scope: "col", class: "slot", title: `Index ${count(index)}`},
        digits.length > INDEX_DIGITS_MAX ? `…${digits.slice(1 - INDEX_DIGITS_MAX)}` : digits,
    );
}

function entryCell(log, index, nextIndex) {
    if (index === null) return html("td", {class: "slot note"}, log.last >= nextIndex - 1 && "⋯");
    if (index > log.last) return html("td", {class: "slot"});
    const term = termAt(log, index);
    const fate = index >= log.conflict ? "diverged" : index <= log.commit ? "committed" : "pending";
    const place = index < log.first ? ", no longer in the log" : "";
    const title = `Index ${count(index)}, term ${term ?? "unknown"}: ${fate}${place}`;
    const marks = [index === log.commit && "commit-mark", index === log.applied && "applied-mark"];
    const box = {class: `entry ${fate} ${termClass(term)}`, title};
    return html(
        "td",
        {class: classes("slot", ...marks)},
        html("span", box, term ?? "·", spoken(` ${fate}`)),
    );
}

function roleBadge(log, group) {
    if (!log.isCurrent) return badge("bad", pastMs === null ? "unreachable" : "no report");
    if (pastMs === null && group.learners.includes(log.node.address))
        return badge("busy", "learner");
    return badge({leader: "good", follower: "note"}[log.role] ?? "warn", log.role);
}

function logRow(log, columns, group) {
    const reported = pastMs === null && age(shown.nowMs - log.node.reportedMs);
    return html(
        "tr",
        {key: log.node.address, class: classes(!log.isCurrent && "outdated")},
        html(
            "th",
            {scope: "row"},
            html("span", {class: "wide-only"}, log.node.address),
            html("span", {class: "narrow-only"}, log.node.name),
            html(
                "p",
                {},
                roleBadge(log, group),
                " ",
                html("small", {class: "wide-only"}, reported),
            ),
        ),
        columns.map((index, i) => entryCell(log, index, columns[i + 1])),
        [log.term, log.last, log.commit, log.applied].map(value =>
            html("td", {class: "number"}, count(value)),
        ),
    );
}

function showLogs(logs, group) {
    const pixels = $("logs").parentElement.clientWidth - OTHER_COLUMNS_PIXELS;
    const columns = chooseColumns(logs, Math.max(COLUMNS_MIN, Math.floor(pixels / COLUMN_PIXELS)));
    update(
        $("logs"),
        html(
            "thead",
            {},
            html(
                "tr",
                {},
                html("th", {scope: "col"}, "Replica"),
                columns.map(indexHeader),
                ["Term", "Last", "Commit", "Applied"].map(name =>
                    html("th", {scope: "col", class: "number"}, name),
                ),
            ),
        ),
        html(
            "tbody",
            {},
            logs.map(log => logRow(log, columns, group)),
        ),
    );
}

// ---- the ring ----

function showRing(logs) {
    const places = new Map(
        logs.map((log, i) => {
            const angle = (2 * Math.PI * i) / logs.length;
            return [
                log,
                {
                    x: RING.width / 2 + RING.radius * Math.sin(angle),
                    y: RING.height / 2 + 4 - RING.radius * Math.cos(angle),
                },
            ];
        }),
    );
    const follows = (a, b) =>
        a.role === "follower" && b.role === "leader" && a.leader === b.node.address;
    const lines = pairsOf(logs.filter(log => log.isCurrent)).map(([a, b]) => {
        const isDown = pastMs === null && !isLinked(a.node, b.node); // Links have no history.
        const isUsed = follows(a, b) || follows(b, a);
        const [from, to] = [places.get(a), places.get(b)];
        return svg("line", {
            x1: from.x,
            y1: from.y,
            x2: to.x,
            y2: to.y,
            class: isDown ? "down" : isUsed ? `used ${termClass(a.term)}` : "idle",
        });
    });
    const circles = logs.map(log => {
        const {x, y} = places.get(log);
        const role = log.isCurrent ? log.role : "outdated";
        const labelY = y < RING.height / 2 ? -RING.nodeRadius - 7 : RING.nodeRadius + 16;
        return svg(
            "g",
            {transform: `translate(${x} ${y})`, class: `${role} ${termClass(log.term)}`},
            svg("circle", {r: RING.nodeRadius}),
            svg("text", {class: "term", y: 5}, log.isCurrent ? log.term : "?"),
            svg("text", {y: labelY}, log.node.name),
        );
    });
    update($("ring"), svg("g", {}, lines), svg("g", {}, circles));
}

// ---- going back in time ----

/* Draws a bar above the slider in the color of the term that had a leader at each time. */
function showTimeline(cluster, beginMs) {
    const runs = [];
    for (let step = 0; step < TIMELINE_STEPS; step++) {
        const timeMs = beginMs + ((cluster.timeMs - beginMs) * (step + 1)) / TIMELINE_STEPS;
        const led = statesAt(cluster, timeMs).filter(log => log.isCurrent && log.leader !== null);
        const term = largest(led.map(log => log.term)) ?? undefined;
        if (step === 0 || runs.at(-1).term !== term) runs.push({term, x: step, width: 0});
        runs.at(-1).width++;
    }
    update(
        $("timeline"),
        runs.map(({term, x, width}) =>
            svg(
                "rect",
                {x, width, height: 1, class: termClass(term)},
                svg("title", {}, term === undefined ? "No leader is known" : `Term ${term}`),
            ),
        ),
    );
}

function showSlider({cluster, isOld, nowMs}) {
    const beginMs = history.beginningOf(cluster);
    const isLive = pastMs === null && !isOld;
    const timeMs = pastMs ?? cluster.timeMs;
    const label = isLive ? moment(timeMs) : `${moment(timeMs)}, ${duration(nowMs - timeMs)} ago`;
    Object.assign($("slider"), {
        min: Math.floor(beginMs / 1000),
        max: Math.ceil(cluster.timeMs / 1000),
    });
    $("slider").value = pastMs === null ? $("slider").max : Math.round(pastMs / 1000);
    $("slider").setAttribute("aria-valuetext", isLive ? "Live" : moment(timeMs));
    $("live").setAttribute("aria-pressed", isLive);
    update($("timeline-begin"), moment(beginMs));
    say($("shown-time"), isLive ? "note" : "warn", label);
    showTimeline(cluster, beginMs);
}

function travel(timeMs) {
    if (pastMs === null && timeMs !== null) history.load().then(() => showRaft(shown));
    pastMs = timeMs;
    showRaft(shown);
}

$("slider").oninput = ({target}) =>
    travel(target.value === target.max ? null : target.value * 1000);
$("live").onclick = () => travel(null);
$("earlier").onclick = () => {
    const times = history.changeTimes(shown.cluster);
    travel(times.findLast(timeMs => timeMs < (pastMs ?? times.at(-1))) ?? pastMs);
};
$("later").onclick = () =>
    travel(
        history.changeTimes(shown.cluster).find(timeMs => timeMs > (pastMs ?? Infinity)) ?? null,
    );

// ---- the group and its leader ----

async function moveLeadership(group, address) {
    const name = groupName(shown.cluster, group);
    const question =
        `Move the leadership of ${name} to ${address}? ` +
        "Writes wait for it, usually some milliseconds.";
    if (!(await confirmed(question, "Move"))) return;
    try {
        const {leader} = await (await post("cluster/leader", {group, address})).json();
        say($("moved"), "good", `The leadership of ${name} was moved to ${leader}.`);
    } catch (error) {
        say($("moved"), "bad", explainChange(error));
    }
}

/* Only a node with a replica of the group can ask for a transfer. */
function showSuccessors(logs, group) {
    const canMove =
        shown.caller?.admin &&
        !shown.isOld &&
        pastMs === null &&
        group.leader !== null &&
        replicaOf(shown.cluster.self, group.id) !== undefined;
    const voters = logs.filter(log => canMove && group.voters.includes(log.node.address));
    update(
        $("successors"),
        voters.length > 1 && [
            html("span", {class: "note"}, "Make leader:"),
            voters.map(({node: {address, name}, isCurrent}) =>
                html(
                    "button",
                    {
                        key: address,
                        type: "button",
                        value: address,
                        "aria-label": `Make ${address} the leader`,
                        disabled: !isCurrent || address === group.leader,
                        onclick: () => moveLeadership(group.id, address),
                    },
                    name,
                ),
            ),
        ],
    );
}

function showGroups({cluster, group}) {
    const kindOf = id => (id === MEMBERS_GROUP ? "members" : cluster.isSharded ? "tablet" : "data");
    update(
        $("group"),
        cluster.groups.map(({id}) => html("option", {value: id}, `${id}: ${kindOf(id)}`)),
    );
    if ($("group").value !== String(group)) $("group").value = group;
}

function showGroupEvents({id}) {
    const events = eventsOfGroup(shown, id)?.filter(event => event.time_ms <= (pastMs ?? Infinity));
    listEvents($("group-events"), events?.slice(-EVENTS_MAX));
}

addEventListener("hashchange", () => {
    pastMs = null;
    update($("moved"));
});

$("group").onchange = ({target}) => {
    location.hash = `${shown.view}/${target.value}`;
};

export function showRaft(state) {
    shown = state;
    const {cluster} = state;
    showGroups(state);
    const group = cluster.groups.find(({id}) => id === state.group);
    for (const part of document.querySelectorAll(".of-group")) part.hidden = group === undefined;
    if (!cluster.isFormed) return update($("raft-state"), "This node has no groups yet.");
    if (group === undefined) return update($("raft-state"), "The cluster has no such group.");
    if (pastMs !== null) pastMs = Math.max(pastMs, cluster.timeMs - history.HISTORY_MS);
    const logs =
        pastMs === null
            ? presentLogs(cluster, group)
            : reconcile(statesAt(cluster, pastMs), group.voters.length);
    const silent = group.voters.filter(address => address && !addressesOf(logs).includes(address));
    update(
        $("raft-state"),
        (pastMs !== null || state.isOld) && [
            badge("warn", `At ${moment(pastMs ?? cluster.timeMs)}`),
            " ",
        ],
        logs.length > 0 ? describe(logs) : "No replica has reported its log.",
        pastMs === null && silent.length > 0 && ` No log is known of ${list(silent)}.`,
    );
    showLogs(logs, group);
    showRing(logs);
    showSlider(state);
    showSuccessors(logs, group);
    showGroupEvents(group);
}
