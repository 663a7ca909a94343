/* shards.js - shows the shards, and a map of which node has which tablet. */

import {$, badge, classes, html, spoken, update} from "./dom.js";
import {count, duration, list, plural, size} from "./format.js";
import {incomingOf, largest, replicaOf, sum} from "./model.js";

let replicasToFillMax = 0; // The progress bar begins at the most that the page has seen.

function shardCondition(shard, groups, isMoving) {
    const having = state => groups.filter(group => group.state === state).length;
    if (having("lost") > 0) return ["bad", `${plural(having("lost"), "tablet")} without a quorum`];
    if (groups.some(group => group.refusesData)) return ["bad", "refuses new data"];
    if (isMoving && !shard.settled) return ["busy", "tablets are moving"];
    if (having("electing") > 0)
        return ["warn", `${plural(having("electing"), "tablet")} without a leader`];
    const canLose = Math.min(...groups.map(group => group.canLose ?? shard.can_lose));
    return canLose > 0
        ? ["good", `can lose ${plural(canLose, "node")}`]
        : ["warn", "cannot lose a node"];
}

function shardCard(shard, {dataGroups, isMoving}) {
    const groups = dataGroups.filter(group => shard.tablets.includes(group.id));
    return html(
        "li",
        {key: shard.id, class: "card"},
        html(
            "header",
            {},
            html("h3", {}, `Shard ${shard.id}`),
            badge(...shardCondition(shard, groups, isMoving)),
        ),
        html(
            "p",
            {},
            `${plural(shard.tablets.length, "tablet")}, ${plural(shard.keys, "key")}, `,
            size(shard.bytes),
        ),
        html("p", {class: "note"}, list(shard.members.map(address => address ?? "a removed node"))),
    );
}

/* Returns the class, the label and the description of a node's replica, or null if it has none. */
function replicaMark(node, group) {
    const {address} = node;
    const incoming = incomingOf(node).find(transfer => transfer.group === group.id);
    const isVoter = group.voters.includes(address);
    if (node.isUnreachable) {
        return isVoter || replicaOf(node, group.id) ? ["lost", "✕", "unreachable"] : null;
    }
    if (incoming) return ["filling", `${incoming.percent} %`, "being copied"];
    if (group.learners.includes(address)) return ["filling", "new", "waits for its copy"];
    if (!isVoter && !group.outgoing.includes(address)) {
        return replicaOf(node, group.id) ? ["leaving", "old", "about to be deleted"] : null;
    }
    if (group.leader === address) return ["leader", "L", "leader"];
    return node.member?.shard === group.shard
        ? ["member", "F", "follower"]
        : ["guest", "G", "guest from outside the shard"];
}

function replicaCell(node, group) {
    const [name, label, description] = replicaMark(node, group) ?? [];
    return html(
        "td",
        {class: "place"},
        name &&
            html(
                "span",
                {class: `replica ${name}`, title: description},
                html("span", {"aria-hidden": "true"}, label),
                spoken(description),
            ),
    );
}

function tabletRow(group, nodes, bytesMax, isFirstOfShard) {
    return html(
        "tr",
        {key: group.id, class: classes(isFirstOfShard && "divider")},
        html(
            "th",
            {scope: "row"},
            html("a", {href: `#raft/${group.id}`}, `Tablet ${group.id}`),
            group.state === "lost" && [" ", badge("bad", "no quorum")],
        ),
        html("td", {class: "number"}, group.shard),
        nodes.map(node => replicaCell(node, group)),
        html("td", {class: "number"}, count(group.keys)),
        html(
            "td",
            {class: "number"},
            size(group.bytes),
            " ",
            html("progress", {max: bytesMax, value: group.bytes ?? 0, "aria-hidden": "true"}),
        ),
        html("td", {class: "number"}, count(group.reads)),
        html("td", {class: "number"}, count(group.writes)),
    );
}

function showMap({nodes: members, dataGroups}) {
    const shardOf = node => node.member?.shard ?? Number.MAX_SAFE_INTEGER;
    const nodes = [...members].sort((a, b) => shardOf(a) - shardOf(b));
    const groups = [...dataGroups].sort((a, b) => a.shard - b.shard);
    const bytesMax = largest(groups.map(group => group.bytes)) || 1;
    const figure = name => html("th", {scope: "col", class: "number"}, name);
    update(
        $("map"),
        html(
            "thead",
            {},
            html(
                "tr",
                {},
                html("th", {scope: "col"}, "Tablet"),
                figure("Shard"),
                nodes.map(node =>
                    html(
                        "th",
                        {scope: "col", class: "place", title: node.address},
                        node.name,
                        html(
                            "p",
                            {},
                            node.member?.shard ? `shard ${node.member.shard}` : "no shard",
                        ),
                    ),
                ),
                ["Keys", "Size", "Reads/s", "Writes/s"].map(figure),
            ),
        ),
        html(
            "tbody",
            {},
            groups.map((group, i) =>
                tabletRow(group, nodes, bytesMax, i > 0 && group.shard !== groups[i - 1].shard),
            ),
        ),
    );
}

function showProgress({isMoving, replicasToFill, bytesToFill}) {
    replicasToFillMax = isMoving ? Math.max(replicasToFillMax, replicasToFill) : 0;
    $("moves").hidden = !isMoving;
    $("moves-bar").value = replicasToFillMax === 0 ? 1 : 1 - replicasToFill / replicasToFillMax;
    update(
        $("moves-left"),
        replicasToFill === 0
            ? "All copies are complete; the old replicas leave."
            : `${plural(replicasToFill, "replica")} (${size(bytesToFill)}) must still be copied.`,
    );
}

function showTransactions({reporting, dataGroups}) {
    const total = name => sum(reporting.map(node => node.report.status.cross_tablet?.[name]));
    const ageMs = largest(dataGroups.map(group => group.intentAgeMs));
    update(
        $("cross-tablet"),
        `Since the nodes started: ${plural(total("transactions"), "transaction")} across tablets, `,
        `${plural(total("conflicts"), "conflict")}. `,
        ageMs > 0 ? `The oldest intent is ${duration(ageMs)} old.` : "No intent holds locks.",
    );
}

export function showShards({cluster}) {
    showTransactions(cluster);
    showProgress(cluster);
    update(
        $("shard-list"),
        cluster.shards.map(shard => shardCard(shard, cluster)),
    );
    showMap(cluster);
}
