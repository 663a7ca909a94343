/* model.js - combines the reports of /v1/overview into one description of the cluster.
 *
 * Each report is true for one instant, but the instants differ, and in a partition the nodes
 * contradict each other. So each fact is taken from the node that knows it best, which for a group
 * is its leader. The node judges the cluster's health, and sends the findings. This module does not
 * touch the page.
 */

export const MEMBERS_GROUP = 0;
export const DATA_GROUP = 1;

const REPORT_AGE_MS_MAX = 5000; // A node with an older report counts as unreachable.
const SMALL_NODES_MAX = 16; // A larger cluster is summarised, and its nodes send brief reports.
const GENESIS_INDEX = 1; // A group whose logs end here has never had a leader.
const SKEW_MS_MIN = 250; // A smaller difference between two clocks may be the delay of the report.

export const sum = values => values.reduce((total, value) => total + (value ?? 0), 0);
export const majorityOf = count => Math.floor(count / 2) + 1;
export const addressesOf = nodes => nodes.map(node => node.address);

/* Returns the sum, or null unless all values are known. */
export function wholeSum(values) {
    return values.some(value => value === null || value === undefined) ? null : sum(values);
}

/* Returns the largest value that is known, or null. */
export function largest(values) {
    const known = values.filter(value => value !== null && value !== undefined);
    return known.length === 0 ? null : Math.max(...known);
}

/* Returns the median of the values that are known, or null. */
export function median(values) {
    const known = values.filter(value => value !== null && value !== undefined);
    return known.sort((a, b) => a - b)[known.length >> 1] ?? null;
}

/* Returns the first item with the highest rank. Ranks are arrays, and are compared in order. */
export function best(items, rankOf) {
    const compare = (a, b) => a.map((part, i) => part - b[i]).find(difference => difference) ?? 0;
    return [...items].sort((a, b) => compare(rankOf(b), rankOf(a)))[0];
}

// ---- nodes and links ----

/* Returns the host or the port, if that alone tells the address from the others. */
function shortName(address, addresses) {
    const host = each => each.slice(0, each.lastIndexOf(":"));
    const port = each => each.slice(each.lastIndexOf(":"));
    const part = [host, port].find(of => new Set(addresses.map(of)).size === addresses.length);
    return addresses.length > 1 && part ? part(address) : address;
}

function describeNode({address, reachable, reason, age_ms: ageMs, report}, overview) {
    const skewMs = report ? overview.time_ms - ageMs - report.time_ms : 0;
    const isSelf = address === overview.served_by;
    const isOld = report !== null && ageMs > REPORT_AGE_MS_MAX;
    const isReporting = report !== null && (isSelf || (reachable && !isOld));
    return {
        address,
        name: shortName(address, addressesOf(overview.nodes)),
        isSelf,
        isReporting,
        isUnreachable: !isReporting,
        isStopped: reason === "stopped",
        codes: overview.findings.filter(({nodes}) => nodes.includes(address)).map(({code}) => code),
        report, // The last report stays when the node becomes unreachable.
        sample: isReporting ? report.samples.at(-1) : undefined,
        reportedMs: report && overview.time_ms - ageMs,
        skewMs: Math.abs(skewMs) < SKEW_MS_MIN ? 0 : skewMs,
    };
}

/* Returns whether the first node has a fault that breaks its link to the second. */
export function hasBroken(node, other) {
    return node.isReporting && !!node.report.status.faults?.broken_links.includes(other.address);
}

/* A brief report has a digit for each member instead of the list of members. The digits of another
 * placement cannot be assigned, so they show no broken link. */
function hears(node, other) {
    const {members, live_members: digits, placement_epoch: epoch} = node.report.cluster;
    if (members) return members.some(({address, live}) => live && address === other.address);
    return epoch !== other.epoch || other.positions.some(position => digits[position] === "1");
}

/* Returns whether two nodes exchange Raft messages, as far as either of them reports. */
export function isLinked(a, b) {
    if (a === b) return true;
    if (hasBroken(a, b) || hasBroken(b, a)) return false;
    return (
        (a.isReporting || b.isReporting) &&
        (!a.isReporting || hears(a, b)) &&
        (!b.isReporting || hears(b, a))
    );
}

export const pairsOf = nodes => nodes.flatMap((a, i) => nodes.slice(i + 1).map(b => [a, b]));

// ---- groups ----

/* Returns what the node has reported about its replica of a group, or undefined. */
export function replicaOf(node, id) {
    const isOfGroup = ({group}) => group === id;
    const state = node.report?.cluster.groups.find(isOfGroup);
    return state && {...node.report.status.groups.find(isOfGroup), ...state, node};
}

/* The state of a group is "led", "electing" (a majority is connected but has no leader yet) or
 * "lost"; see also markForming(). `tablet` and `shard` are the reference report's, and stand in if
 * no replica reports. */
function describeGroup(id, nodes, tablet, shard, nonVoters) {
    const nodeAt = address => nodes.find(node => node.address === address);
    const replicas = nodes
        .filter(node => node.isReporting)
        .map(node => replicaOf(node, id))
        .filter(Boolean);
    // A follower names a dead leader until its election timeout has passed.
    const isLed = ({leader, has_quorum: hasQuorum}) =>
        hasQuorum &&
        nodeAt(leader) !== undefined &&
        nodes.some(other => other.isReporting && isLinked(other, nodeAt(leader)));
    const witness = best(replicas, replica => [
        isLed(replica),
        replica.voters_known,
        replica.term,
        replica.role === "leader",
        replica.last,
        replica.can_lose,
    ]);
    const voters = witness?.voters ?? [];
    const learners = witness?.learners ?? [];
    const verdict = witness ?? shard;
    const canElect = verdict?.voters_known ? !verdict.must_return : verdict?.can_lose >= 0;
    const leader = (witness ? isLed(witness) && witness.leader : tablet?.leader) || null;
    return {
        id,
        state: leader ? "led" : canElect ? "electing" : "lost",
        leader,
        term: witness?.term,
        voters,
        outgoing: witness?.outgoing ?? [],
        learners: learners.filter(address => !nonVoters.includes(address)), // They will vote.
        nonVoters: learners.filter(address => nonVoters.includes(address)),
        peers: witness?.peers ?? [],
        canLose: verdict?.can_lose,
        refusesData: (witness?.space ?? "ok") !== "ok",
        intentAgeMs: largest(replicas.map(replica => replica.intent_age_ms)) ?? 0,
        replicas,
        shard: tablet?.shard,
        // After a crash, a replica applies the end of its log only when it has reached a leader.
        keys: tablet ? tablet.keys : witness?.caught_up ? witness.rows : null,
        bytes: tablet ? tablet.bytes : witness?.map_used_bytes,
        reads: tablet?.reads_per_s,
        writes: tablet?.writes_per_s,
    };
}

/* Gives the state "forming" to the groups that wait for their first leader. A tablet without any
 * report may as well be lost, so it counts only if the page has seen the cluster form. */
function markForming(groups, epoch, previous) {
    const isNew = ({replicas}) => replicas.every(replica => replica.last <= GENESIS_INDEX);
    const isClusterNew = groups.length > 0 && isNew(groups[MEMBERS_GROUP]);
    for (const group of groups.filter(each => each.state !== "led" && isNew(each) && !each.keys)) {
        const before = previous?.groups.find(({id}) => id === group.id)?.state;
        const isWitnessed = group.replicas.length > 0 || previous?.isFormed === false;
        const isStillNew = before === undefined ? isWitnessed : before === "forming";
        if (isClusterNew || (epoch === 0 && isStillNew)) group.state = "forming";
    }
}

// ---- the cluster ----

/* Returns "member" unless the page's node is being removed. It is then "leaving", "removed" if its
 * groups or a newer placement no longer list it, or "isolated" if no member can confirm either. */
function selfStateOf({address, member, report: {status, cluster}}, reporting) {
    const own = cluster.members.find(({store_id: id}) => id === status.store_id);
    if (own?.role !== "leaving") return "member";
    const lists = ({voters, learners = [], outgoing = []}) =>
        [...voters, ...learners, ...outgoing].includes(address);
    if (member === undefined || !cluster.groups.some(lists)) return "removed";
    return reporting.length > 1 ? "leaving" : "isolated";
}

/* Returns the report that describes the placement best: the newest one from the largest side. */
function referenceOf(nodes) {
    return best(
        nodes.filter(node => node.isReporting && node.report.cluster.members),
        ({report: {cluster}, isSelf}) => [
            cluster.can_lose !== null,
            cluster.placement_epoch,
            cluster.members.filter(member => member.live).length,
            isSelf,
        ],
    ).report;
}

/* A shard whose leaders are silent is not `settled` either, so a move needs a further sign. */
function isMoving(report, groups, previous) {
    if (report.shards.every(shard => shard.settled)) return false;
    return (
        (previous !== null &&
            (previous.isMoving ||
                (previous.isFormed && previous.epoch < report.placement_epoch))) ||
        report.waiting_for.length > 0 ||
        report.shards.some(shard => shard.replicas_to_fill > 0) ||
        groups.some(group => group.learners.length + group.outgoing.length > 0)
    );
}

/* The nodes count only the missing replicas on nodes that are up, so `replicasLeft` adds the
 * others. */
function describeMove(report, tablets, groups, previous) {
    const {shards, waiting_for: obstacles} = report;
    const replicasToFill = sum(shards.map(shard => shard.replicas_to_fill));
    const replicasLeft =
        replicasToFill +
        sum(obstacles.filter(({reason}) => reason === "down").map(({replicas}) => replicas));
    return {
        isMoving: isMoving(report, groups, previous),
        replicasToFill,
        bytesToFill: sum(shards.map(shard => shard.bytes_to_fill)),
        replicasLeft,
        replicasWanted: sum(tablets.map(({replicas}) => replicas.length)),
        isBlocked:
            replicasToFill === 0 &&
            (obstacles.length > 0 || groups.some(group => group.state === "lost")),
    };
}

/* Returns the zones in the order of their names. Nodes without a zone are under the name null. */
function zonesOf(nodes) {
    const zoneOf = node => node.member?.zone ?? null;
    return [...new Set(nodes.map(zoneOf))]
        .sort()
        .map(name => ({name, nodes: nodes.filter(node => zoneOf(node) === name)}));
}

/* `previous` is the last result of this function, or null. */
export function describeCluster(overview, previous) {
    const nodes = overview.nodes.map(node => describeNode(node, overview));
    const reporting = nodes.filter(node => node.isReporting);
    const {cluster, tablets} = referenceOf(nodes);
    const isFormed = cluster.can_lose !== null;
    const isSharded = isFormed && cluster.mode !== "unsharded";
    const dataIds = isSharded ? tablets.map(({tablet}) => tablet) : [DATA_GROUP];
    for (const node of nodes) {
        node.positions = cluster.members.flatMap(({address}, i) =>
            address === node.address ? [i] : [],
        );
        node.member = cluster.members[node.positions[0]];
        node.epoch = cluster.placement_epoch;
    }
    const nonVoters = addressesOf(cluster.members.filter(({role}) => role === "non_voter"));
    const groups = (isFormed ? [MEMBERS_GROUP, ...dataIds] : []).map(id =>
        describeGroup(
            id,
            nodes,
            tablets.find(({tablet}) => tablet === id),
            cluster.shards.find(shard => shard.tablets.includes(id)),
            isSharded && id !== MEMBERS_GROUP ? [] : nonVoters,
        ),
    );
    markForming(groups, cluster.placement_epoch, previous);
    const isForming = groups.some(group => group.state === "forming");
    const self = nodes.find(node => node.isSelf);
    return {
        timeMs: overview.time_ms,
        nodes,
        reporting,
        self,
        selfState: selfStateOf(self, reporting),
        findings: overview.findings,
        isFormed,
        isSharded,
        isLarge: cluster.members.length > SMALL_NODES_MAX,
        zones: zonesOf(nodes),
        groups,
        dataGroups: groups.filter(({id}) => id !== MEMBERS_GROUP),
        shards: cluster.shards,
        canLose: isFormed && !isForming ? Math.min(...groups.map(group => group.canLose)) : null,
        epoch: cluster.placement_epoch,
        ...describeMove(cluster, tablets, groups, previous),
    };
}

/* Returns the snapshots that the node is receiving, each with `group` and `percent`. */
export function incomingOf(node) {
    const transfers = node.isReporting ? node.report.cluster.transfers : [];
    return transfers
        .filter(transfer => "from" in transfer)
        .map(({group, bytes, bytes_done: done}) => ({
            group,
            percent: Math.min(100, Math.floor((100 * done) / Math.max(1, bytes))),
        }));
}

export function groupName(cluster, id) {
    if (id === MEMBERS_GROUP) return "the membership group";
    return cluster.isSharded ? `tablet ${id}` : "the data group";
}
