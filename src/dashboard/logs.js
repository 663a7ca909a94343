/* logs.js - aligns the logs of a group's replicas. This module does not touch the page.
 *
 * A log is a Raft state of /v1/overview with its `node`, and with `isCurrent`, which is false for
 * the last state of a node that no longer reports.
 */

import {best, majorityOf} from "./model.js";

/* Returns the term of an entry, or undefined if the log lacks it or has not reported its term. */
export function termAt(log, index) {
    return index > log.last ? undefined : log.terms.findLast(([first]) => first <= index)?.[1];
}

const lastTermOf = log => termAt(log, log.last) ?? 0;

/* A node that has restarted reports only its newest terms. A log that has the same term at the
 * first of these indexes has the same entries before it (Raft, section 5.3). */
function completeTerms(log, logs) {
    const [first, term] = log.terms[0] ?? [];
    const sources = logs.filter(other => first !== undefined && termAt(other, first) === term);
    const earlier = best(sources, other => [-other.terms[0][0]])?.terms ?? [];
    const own = earlier.some(run => run[0] < first && run[1] === term)
        ? log.terms.slice(1)
        : log.terms;
    return {...log, terms: [...earlier.filter(([index]) => index < first), ...own]};
}

/* The leader may know of entries that a follower has stored after its own report. */
function extendByMatch(log, leader, peers) {
    const peer = peers.find(({address}) => address === log.node.address);
    const isNewer = leader && peer?.active && log.term <= leader.term && peer.match > log.last;
    if (!isNewer) return log;
    return {...log, last: peer.match, terms: leader.terms.filter(([first]) => first <= peer.match)};
}

/* Returns the first index from which the log conflicts with a log that is more up to date. The
 * result is undefined if there is no conflict. */
function conflictOf(log, newest) {
    if (lastTermOf(log) === lastTermOf(newest)) return undefined;
    const starts = [...log.terms, ...newest.terms].map(([first]) => first).sort((a, b) => a - b);
    return starts.find(index => {
        const [own, other] = [termAt(log, index), termAt(newest, index)];
        return own !== undefined && other !== undefined && own !== other;
    });
}

/* Returns the highest index that a majority of the logs is shown to have. If too few nodes report,
 * the logs prove nothing, and there is no limit. */
function commitLimitOf(logs, votersCount) {
    const majority = majorityOf(votersCount);
    if (logs.filter(log => log.isCurrent).length < majority) return Infinity;
    const ends = logs.map(log => (log.conflict === undefined ? log.last : log.conflict - 1));
    return ends.sort((a, b) => b - a)[majority - 1];
}

/* Makes one possible state out of logs from different instants, and adds `conflict` to each.
 * `peers` is the progress that the leader has reported together with its log, if that is known.
 * A commit index that is newer than the other logs is lowered, to a value that it had before. */
export function reconcile(reported, votersCount, peers = []) {
    const leader = leaderOf(reported);
    const extended = reported.map(log =>
        extendByMatch(completeTerms(log, reported), leader, peers),
    );
    const newest = best(extended, log => [lastTermOf(log), log.last]);
    const logs = extended.map(log => ({...log, conflict: conflictOf(log, newest)}));
    const limit = commitLimitOf(logs, votersCount);
    return logs.map(log => ({
        ...log,
        commit: Math.min(log.commit, limit),
        applied: Math.min(log.applied, limit),
    }));
}

/* Returns the leader of the highest term. A leader that is cut off may not know of that term. */
export function leaderOf(logs) {
    return best(
        logs.filter(log => log.isCurrent && log.role === "leader"),
        log => [log.term],
    );
}

/* Returns the indexes in ascending order, with null in place of each omitted range. */
function withGaps(indexes) {
    return [...indexes]
        .sort((a, b) => a - b)
        .flatMap((index, i, all) => (i > 0 && index > all[i - 1] + 1 ? [null, index] : [index]));
}

/* Chooses at most countMax columns: first the indexes at which the logs differ, then the entries
 * before them. So a log that lags by a million entries is still shown beside the others. */
export function chooseColumns(logs, countMax) {
    const ends = logs.map(log => log.last).sort((a, b) => b - a);
    const marks = [
        ends[0],
        ...logs.flatMap(({conflict}) => (conflict === undefined ? [] : [conflict, conflict - 1])),
        ...ends,
        ...logs.map(log => log.commit),
        ...logs.map(log => log.applied),
        ...logs.flatMap(log => log.terms.slice(-1).flatMap(([first]) => [first, first - 1])),
    ];
    const chosen = new Set();
    const offer = index => {
        if (index >= 1 && withGaps(new Set([...chosen, index])).length <= countMax)
            chosen.add(index);
    };
    marks.forEach(offer);
    for (let distance = 1; distance < countMax; distance++) {
        for (const end of new Set(ends)) offer(end - distance);
    }
    return withGaps(chosen);
}
