/* summary.js - says in one sentence what an operator should know first, and then the details.
 *
 * Each check returns findings, which are pairs of a kind and a sentence. The most severe finding
 * is the headline; among findings of one kind, that of the earliest check wins.
 */

import {$, html, update} from "./dom.js";
import {clock, duration, list, plural, size, subject} from "./format.js";
import {MEMBERS_GROUP, addressesOf, hasSlowDisk, isLinked, pairsOf} from "./model.js";

const KINDS = ["bad", "warn", "busy", "good", "note"];
const RECENT_ELECTION_MS = 120000;
const INTENT_AGE_MS_MAX = 5000; // The recovery of an intent normally ends after about a second.
const HANDOVER_MS_MAX = 3000; // A move changes leaders, so a group may lack one for a moment.

let electingSince = new Map(); // A map from each group without a leader to when that was first seen.

const idsOf = groups => groups.map(group => group.id);
const nodesWhere = (cluster, test) => addressesOf(cluster.reporting.filter(test));
const tablets = groups => `${groups.length === 1 ? "tablet" : "tablets"} ${list(idsOf(groups))}`;

function checkQuorum(cluster) {
    const lost = cluster.dataGroups.filter(group => group.state === "lost");
    if (lost.length === 0) {
        return cluster.groups[MEMBERS_GROUP].state !== "lost"
            ? []
            : [["warn", "The membership group has no quorum, so members cannot be changed."]];
    }
    // Nodes that this node cannot reach may have a quorum among themselves.
    const where = cluster.nodes.some(node => node.isUnreachable) ? " through this node" : "";
    return [
        [
            "bad",
            lost.length === cluster.dataGroups.length
                ? `No quorum: keys cannot be read or written${where}.`
                : `No quorum for ${plural(lost.length, "tablet")}: some keys cannot ` +
                  `be read or written${where}.`,
        ],
    ];
}

function checkSpace(cluster) {
    const lacking = code => nodesWhere(cluster, node => node.report.status.disk.space === code);
    const namesOf = addresses =>
        addresses.length > 1 && addresses.length === cluster.nodes.length
            ? "all nodes"
            : list(addresses);
    const causes = [
        ["disk_full", "the disk is full on"],
        ["map_full", "--map-size is reached on"],
    ]
        .filter(([code]) => lacking(code).length > 0)
        .map(([code, words]) => `${words} ${namesOf(lacking(code))}`)
        .join(", and ");
    if (causes === "") return [];
    const refusing = cluster.dataGroups.filter(group => group.refusesData);
    if (refusing.length === 0) return [["warn", `Free space is needed: ${causes}.`]];
    const scope = refusing.length < cluster.dataGroups.length ? ` for ${tablets(refusing)}` : "";
    return [
        ["bad", `New data is refused${scope}, because ${causes}.`],
        ["note", "Reads continue."],
    ];
}

function checkReplicas(cluster) {
    const having = test => nodesWhere(cluster, node => node.report.status.groups.some(test));
    return [
        ["bad", having(group => group.digests === "diverged"), "diverged from the other replicas"],
        ["bad", having(group => group.table === "damaged"), "a damaged table"],
        [
            "warn",
            having(group => group.table === "repairing"),
            "a damaged table that is being repaired",
        ],
        [
            "warn",
            having(group => group.digests === "differ"),
            "found a replica with different data",
        ],
    ]
        .filter(([, nodes]) => nodes.length > 0)
        .map(([kind, nodes, words]) => [kind, `${subject(nodes, "has", "have")} ${words}.`]);
}

function checkLinks({sides, reporting, dataGroups}) {
    if (sides.length > 1) {
        const cutOff = addressesOf(sides.slice(0, -1).flat());
        const isServing = side =>
            dataGroups.every(group => addressesOf(side).includes(group.leader));
        return [
            [
                "warn",
                `The network is partitioned ${sides.map(side => side.length).join(" | ")}: ` +
                    `${subject(cutOff, "is", "are")} cut off from the other nodes.`,
            ],
            isServing(sides.at(-1)) && ["note", "Only the larger side serves clients."],
        ];
    }
    const broken = pairsOf(reporting).filter(pair => !isLinked(...pair));
    if (broken.length === 0) return [];
    return [
        [
            "warn",
            broken.length === 1
                ? `The link between ${list(addressesOf(broken[0]))} is down.`
                : `${broken.length} links between nodes are down.`,
        ],
    ];
}

function checkReach({nodes, reporting, zones}) {
    const lost = nodes.filter(node => node.isUnreachable);
    const lostZones = zones.filter(
        zone => zone.name !== null && zone.nodes.every(node => node.isUnreachable),
    );
    const stopped = addressesOf(lost.filter(node => node.isStopped));
    const heard = lost.filter(node =>
        reporting.some(other => !other.isSelf && isLinked(other, node)),
    );
    const names = addressesOf(lost);
    const places = [
        ...lostZones.map(zone => `all of zone ${zone.name}`),
        ...addressesOf(lost.filter(node => !lostZones.some(zone => zone.nodes.includes(node)))),
    ];
    return [
        names.length > 0 && [
            "warn",
            `${names.length} of ${plural(nodes.length, "node")} ` +
                `${names.length === 1 ? "is" : "are"} unreachable: ${list(places)}.`,
        ],
        stopped.length > 0 && ["note", `${subject(stopped, "was", "were")} shut down on request.`],
        heard.length > 0 && ["note", `Other nodes still hear ${list(addressesOf(heard))}.`],
    ];
}

function checkLeaders(cluster) {
    const electing = cluster.dataGroups.filter(group => group.state === "electing");
    electingSince = new Map(electing.map(({id}) => [id, electingSince.get(id) ?? cluster.timeMs]));
    const late = electing.filter(
        ({id}) => !cluster.isMoving || cluster.timeMs - electingSince.get(id) > HANDOVER_MS_MAX,
    );
    if (late.length === 0) return [];
    const scope = cluster.isSharded ? ` for ${tablets(late)}` : "";
    return [["warn", `There is no leader${scope}: requests wait for an election.`]];
}

function checkIntents({dataGroups}) {
    const locked = dataGroups.filter(group => group.intentAgeMs > INTENT_AGE_MS_MAX);
    if (locked.length === 0) return [];
    const age = duration(Math.max(...locked.map(group => group.intentAgeMs)));
    return [["warn", `Transactions have locked keys of ${tablets(locked)} for up to ${age}.`]];
}

function checkFaults(cluster) {
    const slow = nodesWhere(cluster, hasSlowDisk);
    const restarting = nodesWhere(cluster, node => node.fault === "restarting");
    const lagging = nodesWhere(cluster, node => node.fault === "lagging");
    const drained = addressesOf(cluster.nodes.filter(node => node.member?.drained));
    return [
        slow.length > 0 && ["warn", `The disk is slow on ${list(slow)}.`],
        restarting.length > 0 && [
            "warn",
            `${subject(restarting, "restarts", "restart")} repeatedly.`,
        ],
        lagging.length > 0 && ["warn", `Replicas make no progress on ${list(lagging)}.`],
        drained.length > 0 && ["note", `${subject(drained, "is", "are")} drained.`],
    ];
}

function checkReplacement({nodes, replacement}) {
    const {reason, advice, next, next_in_ms: nextInMs, paused_until_ms: untilMs} = replacement;
    const replaced = addressesOf(nodes.filter(node => node.member?.replaced));
    const demoted = addressesOf(nodes.filter(node => node.member?.demoted));
    return [
        reason ? ["warn", reason] : untilMs && ["note", "The replacement of dead nodes is paused."],
        advice && ["warn", `Action needed: ${advice}`],
        replaced.length > 0 && ["note", `${subject(replaced, "has", "have")} been replaced.`],
        demoted.length > 0 && ["note", `${subject(demoted, "has", "have")} been demoted.`],
        next && ["note", `Next step, in ${duration(nextInMs)}: ${next}`],
    ];
}

export function describeObstacle({address, reason, replicas, missing_bytes: missing}) {
    const cause = reason === "down" ? "is down" : `lacks ${size(missing)} of free space`;
    return `${plural(replicas, "replica")} cannot move to ${address}, which ${cause}.`;
}

function checkMoves(cluster) {
    const waits = cluster.obstacles.map(obstacle => ["warn", describeObstacle(obstacle)]);
    if (!cluster.isMoving || cluster.isBlocked) return waits;
    return [
        ...waits,
        [
            "busy",
            cluster.isSharded ? "Tablets are moving between nodes." : "The members are changing.",
        ],
        cluster.replicasToFill > 0 && [
            "note",
            `${plural(cluster.replicasToFill, "replica")} with ` +
                `${size(cluster.bytesToFill)} must still be copied.`,
        ],
    ];
}

/* A cause that another check has found usually makes nodes unready too, so this one comes last. */
function checkReadiness(cluster) {
    const unready = cluster.reporting.filter(node => !node.report.status.ready);
    if (unready.length === 0 || cluster.isMoving) return [];
    return [["warn", `${subject(addressesOf(unready), "is", "are")} not ready.`]];
}

function describeTolerance({canLose, dataGroups, isMoving}, isTroubled) {
    if (isMoving && !isTroubled) return ["note", "All nodes are up, and requests are served."];
    if (dataGroups.some(group => group.state !== "led" || group.refusesData)) return null;
    const margin =
        canLose > 0
            ? `can lose ${plural(canLose, isTroubled ? "more node" : "node")}`
            : `cannot lose ${isTroubled ? "another" : "a"} node`;
    if (isTroubled) return ["note", `The cluster ${margin}.`];
    return canLose > 0
        ? ["good", `All nodes are up, and the cluster ${margin}.`]
        : ["warn", `All nodes are up, but the cluster ${margin}.`];
}

function describeLimit({isSharded, canLose, groups, shards}, isTroubled) {
    if (!isSharded || groups.some(group => group.state !== "led")) return null;
    const limiting = groups.filter(group => group.canLose === canLose);
    const ids = idsOf(shards).filter(id => limiting.some(group => group.shard === id));
    if (limiting.length === 0 || (ids.length === shards.length && !isTroubled)) return null;
    const names = [
        limiting[0].id === MEMBERS_GROUP && "the membership group (group 0)",
        ids.length > 0 && `${ids.length === 1 ? "shard" : "shards"} ${list(ids)}`,
    ];
    const limits = names.filter(Boolean).join(" and by ");
    return ["note", `The number of nodes that may fail is limited by ${limits}.`];
}

function describeMustReturn({groups}) {
    const names = [...new Set(groups.flatMap(group => group.mustReturn))];
    const needed = Math.max(...groups.map(group => group.mustReturnCount));
    const neededAlone = groups.flatMap(({mustReturn, mustReturnCount}) =>
        mustReturnCount >= mustReturn.length ? mustReturn : [],
    );
    const data = needed === 1 ? "its data" : "their data";
    const words = names.every(name => neededAlone.includes(name))
        ? "Nodes that must return with their data"
        : `At least ${needed} of these nodes must return with ${data}`;
    return names.length > 0 && ["note", `${words}: ${list(names)}.`];
}

function describeRecovery({isSharded, groups, dataGroups}) {
    const isLost = group => group.state === "lost";
    if (!groups.some(isLost)) return null;
    const part = dataGroups.some(isLost) ? "shard" : "majority of group 0";
    const title = `After a lost ${isSharded ? part : "majority"}`;
    return [
        "note",
        `If the missing nodes cannot return, see “${title}” in docs/operations/disaster-recovery.md.`,
    ];
}

function describeMissingZones({nodes}) {
    const names = addressesOf(nodes.filter(node => node.lacksZone));
    return names.length > 0 && ["warn", `${subject(names, "has", "have")} no zone.`];
}

function describeZones({survivesZoneLoss}, isTroubled) {
    if (survivesZoneLoss === null || (survivesZoneLoss && isTroubled)) return null;
    return survivesZoneLoss
        ? ["note", "No group depends on a single zone."]
        : ["warn", "The cluster would not survive the loss of one of its zones."];
}

function describeBackup({name, last}) {
    const suffix = name && ` for ${name}`;
    if (last === null) return ["warn", `No backup has been recorded${suffix}.`];
    const {age_s: ageS, interval_s: intervalS, bytes, destination} = last;
    const age = duration(1000 * ageS);
    return ageS > 2 * intervalS
        ? ["warn", `Backups${suffix} are overdue: the last backup is ${age} old.`]
        : ["note", `The last backup${suffix} is ${age} old (${size(bytes)}, in ${destination}).`];
}

function describeArchive({name, last, overdue}) {
    if (last === null) return ["warn", `Nothing has been archived for ${name}.`];
    const age = duration(1000 * last.age_s);
    return overdue
        ? ["warn", `The log archive for ${name} is overdue: its newest restore point is ${age} old.`]
        : ["note", `The newest restore point in the log archive for ${name} is ${age} old.`];
}

function describeElection(cluster, elections) {
    const last = elections.at(-1);
    const isRecent = last !== undefined && cluster.timeMs - last.time_ms < RECENT_ELECTION_MS;
    const isSettled = !cluster.isMoving && cluster.dataGroups.every(group => group.state === "led");
    return isRecent && isSettled && ["note", `At ${clock(last.time_ms)}, ${last.text}`];
}

function describeForming(cluster) {
    if (!cluster.isFormed) {
        const {waits_for: waitsFor} = cluster.self.report.status;
        return [
            ["warn", "Forming or joining a cluster."],
            ["note", `This node has no cluster yet${waitsFor ? `: ${waitsFor}` : ""}.`],
        ];
    }
    const headline =
        cluster.epoch === 0
            ? "Forming: the nodes are connecting, and electing their first leaders."
            : "Joining: this node has not heard from a leader yet.";
    return [["warn", headline], ...checkReach(cluster).filter(Boolean)];
}

function collectFindings(cluster, elections) {
    const isLost = cluster.groups.some(group => group.state === "lost");
    if (!cluster.isFormed || (cluster.isForming && !isLost)) return describeForming(cluster);
    const findings = [
        checkQuorum,
        checkSpace,
        checkReplicas,
        checkLinks,
        checkReach,
        checkLeaders,
        checkIntents,
        checkFaults,
        checkReplacement,
        checkMoves,
    ]
        .flatMap(check => check(cluster))
        .filter(Boolean);
    const isTroubled = () => findings.some(([kind]) => kind === "bad" || kind === "warn");
    if (!isTroubled()) findings.push(...checkReadiness(cluster));
    findings.push(
        describeTolerance(cluster, isTroubled()),
        cluster.selfState === "leaving" && ["note", "The node of this page is being removed."],
        describeLimit(cluster, isTroubled()),
        describeMustReturn(cluster),
        describeRecovery(cluster),
        describeZones(cluster, isTroubled()),
        describeMissingZones(cluster),
        describeElection(cluster, elections),
        ...cluster.backups.map(describeBackup),
        ...cluster.archives.map(describeArchive),
    );
    return findings.filter(Boolean).sort(([a], [b]) => KINDS.indexOf(a) - KINDS.indexOf(b));
}

function show([[kind, headline], ...details]) {
    $("summary").className = kind;
    update($("health"), headline);
    update(
        $("details"),
        details.map(([, text]) => html("span", {}, `${text} `)),
    );
    const mark = {bad: "✕ ", warn: "! "}[kind] ?? "";
    document.title = `${mark}Trilith`;
}

export function showSummary({cluster, elections, failure, isOld}) {
    if (failure !== null) show([failure]);
    else if (cluster === null || isOld) show([["note", "Asking this node…"]]);
    else show(collectFindings(cluster, elections));
}
