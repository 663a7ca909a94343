/* history.js - keeps each node's samples and Raft states of the last ten minutes.
 *
 * The nodes have their own history, which is loaded once. The reports of each second extend it, so
 * the page also keeps what a node has lost in a restart. Times are stored as the node measured
 * them, and are converted to the clock of the page's node when they are read.
 */

import {load as loadJson} from "./api.js";

export const HISTORY_MS = 600000;
const SAMPLE_GAP_MS_MAX = 2500; // A node without a sample for longer was not running.

const tracks = new Map(); // A map from an address to {samples, states}, both in the order of time.
let trackedGroup = null;
let needsLoad = true;

function trackOf(address) {
    if (!tracks.has(address)) tracks.set(address, {samples: [], states: []});
    return tracks.get(address);
}

/* The newest item before the ten minutes stays, because it was still valid at their beginning. */
function merge(known, added) {
    const byTime = new Map([...known, ...added].map(item => [item.time_ms, item]));
    const items = [...byTime.values()].sort((a, b) => a.time_ms - b.time_ms);
    const first = items.findLastIndex(item => item.time_ms < items.at(-1).time_ms - HISTORY_MS);
    return items.slice(Math.max(0, first));
}

function isSameState(a, b) {
    return ["role", "term", "leader", "last", "commit", "applied"].every(
        name => a[name] === b[name],
    );
}

function add(address, samples, states) {
    const track = trackOf(address);
    track.samples = merge(track.samples, samples);
    track.states = merge(
        track.states,
        states.filter(({group}) => group === trackedGroup),
    ).filter((state, i, all) => i === 0 || !isSameState(state, all[i - 1]));
}

/* Chooses the group whose Raft states are kept. */
export function trackGroup(group) {
    if (group === trackedGroup) return;
    trackedGroup = group;
    needsLoad = true;
    for (const track of tracks.values()) track.states = [];
}

export function record(cluster) {
    for (const {address, report} of cluster.reporting) {
        const newestMs = trackOf(address).samples.at(-1)?.time_ms ?? -Infinity;
        if (report.samples[0]?.time_ms > newestMs + SAMPLE_GAP_MS_MAX) needsLoad = true;
        // A state without a role marks the time from which the node has no replica.
        const state = report.raft.find(({group}) => group === trackedGroup) ?? {
            time_ms: report.time_ms,
            group: trackedGroup,
        };
        add(address, report.samples, [state]);
    }
}

/* Loads the nodes' own history, which also has the states between two reports. Resolves to
 * whether that has succeeded. */
export async function load() {
    needsLoad = false;
    try {
        const {nodes} = await loadJson(`overview/history?group=${trackedGroup}`);
        for (const {address, samples, raft} of nodes) add(address, samples ?? [], raft ?? []);
        return true;
    } catch {
        needsLoad = true; // The summary reports a node that does not respond.
        return false;
    }
}

export const loadIfIncomplete = async () => needsLoad && load();

/* Returns the last item at or before the time, by binary search. */
function itemAt(items, timeMs) {
    let low = 0,
        high = items.length;
    while (low < high) {
        const middle = (low + high) >> 1;
        if (items[middle].time_ms <= timeMs) low = middle + 1;
        else high = middle;
    }
    return items[low - 1];
}

/* Returns the sample that covers the time, or undefined. */
export function sampleAt(node, timeMs) {
    const ownMs = timeMs - node.skewMs;
    const sample = itemAt(trackOf(node.address).samples, ownMs);
    return sample && ownMs - sample.time_ms <= SAMPLE_GAP_MS_MAX ? sample : undefined;
}

/* Returns the node's last Raft state at the time, and whether the node was running then. */
export function stateAt(node, timeMs) {
    const state = itemAt(trackOf(node.address).states, timeMs - node.skewMs);
    if (state?.role === undefined) return undefined;
    const isNew = timeMs - node.skewMs - state.time_ms <= SAMPLE_GAP_MS_MAX;
    return {...state, isCurrent: isNew || sampleAt(node, timeMs) !== undefined};
}

/* Returns the times at which the state of any replica changed, in ascending order. */
export function changeTimes(cluster) {
    return cluster.nodes
        .flatMap(node =>
            trackOf(node.address)
                .states.filter(state => state.role !== undefined)
                .map(state => state.time_ms + node.skewMs),
        )
        .filter(timeMs => timeMs >= cluster.timeMs - HISTORY_MS)
        .sort((a, b) => a - b);
}

/* Returns the time at which the history begins. */
export function beginningOf(cluster) {
    const firsts = cluster.nodes.map(
        node => (trackOf(node.address).samples[0]?.time_ms ?? Infinity) + node.skewMs,
    );
    return Math.max(cluster.timeMs - HISTORY_MS, Math.min(cluster.timeMs, ...firsts));
}
