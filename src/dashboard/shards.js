/* shards.js - shows the shards, and a map of which node has which tablet. */

import {$, badge, classes, html, spoken, update, verdict} from "./dom.js";
import {count, duration, list, moment, plural, size} from "./format.js";
import {incomingOf, largest, replicaOf, sum, wholeSum} from "./model.js";

const ZONE_COLUMNS_MAX = 5;

function shardCondition(shard, groups, {isMoving, isBlocked}) {
    const having = state => groups.filter(group => group.state === state).length;
    if (having("lost") > 0) return ["bad", `${plural(having("lost"), "tablet")} without a quorum`];
    if (having("forming") > 0) return ["busy", "forming"];
    if (groups.some(group => group.refusesData)) return ["bad", "refuses new data"];
    const canLose = Math.min(...groups.map(group => group.canLose));
    if (isMoving && !shard.settled) {
        const move = isBlocked ? "a move waits" : "tablets are moving";
        if (canLose <= 0) return ["warn", `${move}; cannot lose a node`];
        return [isBlocked ? "warn" : "busy", move];
    }
    if (having("electing") > 0)
        return ["warn", `${plural(having("electing"), "tablet")} without a leader`];
    return canLose > 0
        ? ["good", `can lose ${plural(canLose, "node")}`]
        : ["warn", "cannot lose a node"];
}

const was = isOld => isOld && "was: ";
const asOf = ({cluster, isOld}) => isOld && [badge("warn", `At ${moment(cluster.timeMs)}`), " "];

const groupsOf = (shard, {dataGroups}) => dataGroups.filter(({id}) => shard.tablets.includes(id));

/* A large cluster has one card for all shards in the same condition, the worst first. */
function shardCards(cluster, isOld) {
    if (!cluster.isLarge) return cluster.shards.map(shard => shardCard(shard, cluster, isOld));
    const conditionOf = shard => shardCondition(shard, groupsOf(shard, cluster), cluster);
    const conditions = cluster.shards.map(conditionOf);
    const texts = ["bad", "warn", "busy", "good"].flatMap(wanted =>
        conditions.filter(([kind]) => kind === wanted).map(([, text]) => text),
    );
    return [...new Set(texts)].map(text => {
        const shards = cluster.shards.filter((_, i) => conditions[i][1] === text);
        if (shards.length === 1) return shardCard(shards[0], cluster, isOld);
        const total = name => wholeSum(shards.map(shard => shard[name]));
        return html(
            "li",
            {key: text, class: "card"},
            html(
                "header",
                {},
                html("h3", {}, `${shards.length} shards`),
                verdict(isOld, ...conditionOf(shards[0])),
            ),
            html("p", {}, was(isOld), `${plural(total("keys"), "key")}, ${size(total("bytes"))}`),
            html("p", {class: "note"}, `Shards ${shards.map(shard => shard.id).join(", ")}`),
        );
    });
}

function shardCard(shard, cluster, isOld) {
    const groups = groupsOf(shard, cluster);
    return html(
        "li",
        {key: shard.id, class: "card"},
        html(
            "header",
            {},
            html("h3", {}, `Shard ${shard.id}`),
            verdict(isOld, ...shardCondition(shard, groups, cluster)),
        ),
        html(
            "p",
            {},
            was(isOld),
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
        // The node's last report counts only if no replica can say who belongs to the group.
        const isListed =
            group.replicas.length > 0
                ? [...group.voters, ...group.outgoing, ...group.learners].includes(address)
                : replicaOf(node, group.id) && !node.member?.replaced;
        return isListed ? ["lost", "✕", "unreachable"] : null;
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

function replicaSymbol(node, group) {
    const [name, label, description] = replicaMark(node, group) ?? [];
    return (
        name &&
        html(
            "span",
            {class: `replica ${name}`, title: description},
            html("span", {"aria-hidden": "true"}, label),
            spoken(description),
        )
    );
}

/* A column of the map has a heading, and a function that makes its cell for a group. */
function nodeColumn(node) {
    const shard = node.member?.shard ? `shard ${node.member.shard}` : "no shard";
    return {
        heading: html(
            "th",
            {scope: "col", class: "place", title: node.address},
            node.name,
            html("p", {}, shard),
        ),
        cellOf: group => html("td", {class: "place"}, replicaSymbol(node, group)),
    };
}

/* Returns a column whose cells name those of the nodes that have a replica. */
function sharedColumn(title, nodes) {
    const holder = (node, group) => {
        const symbol = replicaSymbol(node, group);
        return symbol && html("span", {class: "holder"}, symbol, ` ${node.name}`);
    };
    return {
        heading: html("th", {scope: "col"}, title),
        cellOf: group =>
            html(
                "td",
                {},
                nodes.map(node => holder(node, group)),
            ),
    };
}

/* A large cluster has a column for each zone, or one for all nodes if there are many zones. */
function columnsOf({nodes, zones, isLarge}) {
    const shardOf = node => node.member?.shard ?? Number.MAX_SAFE_INTEGER;
    if (!isLarge) return [...nodes].sort((a, b) => shardOf(a) - shardOf(b)).map(nodeColumn);
    if (zones.length === 1 || zones.length > ZONE_COLUMNS_MAX)
        return [sharedColumn("Replicas", nodes)];
    return zones.map(zone => sharedColumn(zone.name ? `Zone ${zone.name}` : "No zone", zone.nodes));
}

function tabletRow(group, columns, bytesMax, isFirstOfShard) {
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
        columns.map(column => column.cellOf(group)),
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

function showMap(cluster) {
    const {dataGroups} = cluster;
    const columns = columnsOf(cluster);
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
                columns.map(column => column.heading),
                ["Keys", "Size", "Reads/s", "Writes/s"].map(figure),
            ),
        ),
        html(
            "tbody",
            {},
            groups.map((group, i) =>
                tabletRow(group, columns, bytesMax, i > 0 && group.shard !== groups[i - 1].shard),
            ),
        ),
    );
}

/* The node counts the missing copies from the leaders' messages, and the map shows the reports of
 * all replicas. Returns a sentence if the two differ. */
function describeMarks({nodes, dataGroups, replicasToFill}) {
    const marks = dataGroups.flatMap(group => nodes.map(node => replicaMark(node, group)));
    const {length} = marks.filter(mark => mark?.[0] === "filling");
    if (length === replicasToFill) return false;
    return ` The map marks ${count(length)} as being copied; its reports have other ages.`;
}

/* A node that has just failed is neither counted as up nor named as an obstacle. So the copies are
 * known to be complete only while all nodes and leaders report. */
function describeProgress({nodes, groups, findings, replicasToFill, bytesToFill}) {
    const sentences = findings
        .filter(({code}) => code === "move_blocked")
        .map(({text}) => text.replaceAll("`", ""));
    if (replicasToFill > 0) {
        const amount = `${plural(replicasToFill, "replica")} (${size(bytesToFill)})`;
        sentences.push(`${amount} must still be copied.`);
    }
    if (sentences.length > 0) return {text: sentences.join(" ")};
    const isComplete =
        nodes.every(node => node.isReporting) &&
        groups.every(group => group.state === "led" && group.learners.length === 0);
    return isComplete
        ? {isComplete, text: "All copies are complete; the old replicas leave."}
        : {text: "The move has not finished, and no copy is known to be under way."};
}

/* The bar depends only on the present report, so that every page shows the same progress. */
function showProgress(state) {
    const {isMoving, replicasLeft, replicasWanted} = state.cluster;
    const {isComplete, text} = describeProgress(state.cluster);
    const isKnown = isComplete || replicasLeft > 0;
    const placed = replicasWanted - replicasLeft;
    $("moves").hidden = !isMoving;
    if (isKnown) $("moves-bar").value = placed / replicasWanted;
    else $("moves-bar").removeAttribute("value");
    update($("moves-left"), asOf(state), text, !isComplete && describeMarks(state.cluster));
    update($("moves-done"), isKnown && `${placed} of ${replicasWanted} replicas are in place.`);
}

function showTransactions(state) {
    const {nodes, reporting, dataGroups} = state.cluster;
    const total = name => sum(reporting.map(node => node.report.status.cross_tablet?.[name]));
    const ageMs = largest(dataGroups.map(group => group.intentAgeMs));
    const isKnown = dataGroups.every(group => group.replicas.length > 0);
    update(
        $("cross-tablet"),
        asOf(state),
        `Since the ${reporting.length < nodes.length ? "reachable " : ""}nodes started: `,
        `${plural(total("transactions"), "transaction")} across tablets, `,
        `${plural(total("conflicts"), "conflict")}. `,
        ageMs > 0
            ? `The oldest intent is ${duration(ageMs)} old.`
            : isKnown && "No intent holds locks.",
    );
}

export function showShards(state) {
    showTransactions(state);
    showProgress(state);
    update($("shard-list"), shardCards(state.cluster, state.isOld));
    update($("map-time"), asOf(state));
    showMap(state.cluster);
}
