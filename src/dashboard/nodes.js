/* nodes.js - the top of the overview: the figures of the whole cluster, and rows for zones and nodes. */

import {$, badge, classes, html, update, verdict} from "./dom.js";
import {age, count, duration, latency, plural, size} from "./format.js";
import {DATA_GROUP, addressesOf, incomingOf, largest, replicaOf, sum, wholeSum} from "./model.js";

const KINDS = ["bad", "warn", "busy", "good"];
const LARGE_ROWS_MAX = 8; // The nodes of a large cluster that are listed unless all are wanted.

/* Returns the kind and the name of the node's condition, and possibly an explanation. */
function conditionOf(node) {
    if (node.isStopped) return ["warn", "shut down"];
    if (node.isUnreachable) return ["bad", "unreachable"];
    const {status} = node.report;
    const [incoming] = incomingOf(node);
    const has = (...codes) => codes.some(code => node.codes.includes(code));
    if (has("diverged")) return ["bad", "diverged"];
    if (has("table_damaged", "table_repairing")) return ["bad", "damaged table"];
    if (has("node_full")) return ["bad", status.disk.space.replace("_", " ")];
    if (has("partitioned")) return ["warn", "cut off"];
    if (incoming) return ["busy", `copying, ${incoming.percent} %`];
    if (has("not_ready")) return ["warn", "not ready", status.reason];
    if (has("slow_disk", "slow_commits", "disk_saturated")) return ["warn", "slow disk"];
    if (has("restarting")) return ["warn", "restarting"];
    if (has("lagging")) return ["warn", "lagging"];
    if (node.member?.role === "leaving") return ["busy", "leaving"];
    if (node.member?.role === "learner") return ["busy", "joining"];
    return ["good", "up", status.warning];
}

function roleOf(node, {isSharded, dataGroups}) {
    if (node.member?.replaced) return "replaced";
    if (!node.isReporting) return "–";
    if (!isSharded) {
        const replica = replicaOf(node, DATA_GROUP);
        if (replica === undefined) return "no replica yet";
        if (node.member?.role === "non_voter") return `non-voter, term ${replica.term}`;
        return html(
            "span",
            {class: classes(replica.role === "leader" && "strong")},
            `${replica.role}, term ${replica.term}`,
        );
    }
    const stored = dataGroups.filter(group => group.voters.includes(node.address));
    const led = dataGroups.filter(group => group.leader === node.address);
    const shard = node.member?.shard ? `shard ${node.member.shard}` : "no shard";
    return stored.length === 0 ? shard : `${shard}, leads ${led.length} of ${stored.length}`;
}

function nodeRow(node, {cluster, nowMs, isOld}) {
    const last = conditionOf(node);
    const [kind, condition, explanation] = isOld ? ["note", "unknown", `was: ${last[1]}`] : last;
    const {sample = {}} = node;
    const status = node.isReporting ? node.report.status : undefined;
    const figures = [
        count(sample.reads),
        count(sample.writes),
        latency(sample.p99_us),
        size(sample.data_bytes),
        size(sample.free_bytes),
        size(sample.memory_bytes),
        duration(status && status.uptime_s * 1000),
        node.report?.status.version ?? "–",
        node.report ? age(nowMs - node.reportedMs) : "never",
    ];
    return html(
        "tr",
        {key: node.address},
        html(
            "th",
            {scope: "row"},
            node.address,
            node.member?.zone && html("span", {class: "note"}, ` ${node.member.zone}`),
            node.codes.includes("no_zone") && html("span", {class: "note"}, " no zone"),
            node.member?.drained && html("span", {class: "note"}, " drained"),
        ),
        html(
            "td",
            {},
            badge(kind, condition),
            explanation && html("p", {class: "why"}, explanation),
        ),
        html("td", {}, roleOf(node, cluster)),
        figures.map(figure => html("td", {class: "number"}, figure)),
    );
}

function tiles({nodes, reporting, dataGroups, canLose, isFormed}) {
    const samples = reporting.map(node => node.sample).filter(Boolean);
    const total = name => (samples.length === 0 ? null : sum(samples.map(sample => sample[name])));
    const reachable = nodes.filter(node => !node.isUnreachable);
    return [
        ["Nodes reachable", isFormed ? `${reachable.length} of ${nodes.length}` : "–"],
        ["Can lose", canLose === null ? "–" : plural(Math.max(0, canLose), "node")],
        ["Reads per second", count(total("reads"))],
        ["Writes per second", count(total("writes"))],
        ["Latency, p99", latency(largest(samples.map(sample => sample.p99_us)))],
        ["Keys", count(isFormed ? wholeSum(dataGroups.map(group => group.keys)) : null)],
    ];
}

const markedOld = value => (value === "–" ? value : ["– ", html("small", {}, `was ${value}`)]);

function zoneRow({name, nodes}, {cluster: {dataGroups}, isOld}) {
    const upCount = nodes.filter(node => node.isReporting).length;
    const values = field => nodes.map(node => node.sample?.[field]);
    const total = field => (upCount === 0 ? null : sum(values(field)));
    const figures = [
        count(dataGroups.filter(group => addressesOf(nodes).includes(group.leader)).length),
        count(total("reads")),
        count(total("writes")),
        latency(largest(values("p99_us"))),
        size(total("data_bytes")),
    ];
    const kind = upCount === nodes.length ? "good" : upCount === 0 ? "bad" : "warn";
    const reach = `${upCount} of ${plural(nodes.length, "node")} reachable`;
    return html(
        "tr",
        {key: name},
        html("th", {scope: "row"}, name ?? "no zone"),
        html("td", {}, verdict(isOld, kind, reach)),
        figures.map(figure => html("td", {class: "number"}, figure)),
    );
}

/* A large cluster lists its nodes by the severity of their condition, and then by shard. */
function listedNodes(cluster) {
    if (!cluster.isLarge) return cluster.nodes;
    const severityOf = node => KINDS.indexOf(conditionOf(node)[0]);
    const shardOf = node => node.member?.shard ?? Number.MAX_SAFE_INTEGER;
    const nodes = [...cluster.nodes].sort(
        (a, b) => severityOf(a) - severityOf(b) || shardOf(a) - shardOf(b),
    );
    return $("all-nodes").checked ? nodes : nodes.slice(0, LARGE_ROWS_MAX);
}

export function showNodes(state) {
    const {cluster} = state;
    $("zones-card").hidden = cluster.zones.every(zone => zone.name === null);
    update(
        $("zones"),
        cluster.zones.map(zone => zoneRow(zone, state)),
    );
    $("all-nodes-label").hidden = !cluster.isLarge;
    $("all-nodes").onchange = () => showNodes(state);
    update($("all-nodes-text"), `Show all ${cluster.nodes.length} nodes (problems come first)`);
    update(
        $("tiles"),
        tiles(cluster).map(([name, value]) =>
            html(
                "div",
                {class: "card"},
                html("dt", {}, name),
                html("dd", {}, state.isOld ? markedOld(value) : value),
            ),
        ),
    );
    update(
        $("nodes"),
        listedNodes(cluster).map(node => nodeRow(node, state)),
    );
}
