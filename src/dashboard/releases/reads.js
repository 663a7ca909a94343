/* reads.js - reads the releases and the hosts of a prefix, and repeats these reads. */

import {load, Refusal} from "../api.js";
import {keyOf, percentEncoded, rawOfJson} from "../bytes.js";
import {readableGrants} from "../rights.js";

const RECORDS = ".trilith/releases/";
const HOSTS = ".trilith/hosts/";
const HOSTS_TAG = "{.hosts}"; // It follows the prefix in the key of a host.
const PAUSE_FACTOR = 5; // A read that takes long is repeated less often, to spare the cluster.
const OVERDUE_MS = 5000;

/**
 * Prefixes are raw strings.
 * @typedef {{number: number, time_us: number, author: string, message: string, changes: number,
 *     rollback: boolean, rejected?: boolean}} Release
 * @typedef {{state: string, horizon_us?: number}} Rule
 * @typedef {{releases: ?Release[], rule: ?Rule}} History The newest release is the first. The
 *     releases are null if their record is malformed. The rule is that of the prefix's versions.
 * @typedef {{host: string, directory: ?string, prefix: string, wave: number, state: string,
 *     reason: ?string, release: ?number}} Host
 * @typedef {{state: string, unfinished: boolean, live: number, held?: string,
 *     changed_since?: number, hosts: Host[]}} Rollout
 */

/** The last result of a read that is repeated while the view is shown.
 * @template T */
export class Reading {
    /** @type {?T} */
    value = null;
    /** @type {unknown} Why the last read has failed, or null. */
    error = null;
    timeMs = 0; // The value of Date.now() at which the read of `value` has ended.
    #dueMs = 0; // The value of performance.now() for the next read; it may stop in a sleep.
    #oldMs = 0; // The value of Date.now() from which `value` is old.
    #isBusy = false;
    #read;
    #pauseMs;

    /** @param {() => Promise<T>} read @param {number} pauseMs */
    constructor(read, pauseMs) {
        this.#read = read;
        this.#pauseMs = pauseMs;
    }

    get isOld() {
        return this.value !== null && (this.error !== null || Date.now() > this.#oldMs);
    }

    /** Reads again if that is due, and then calls `onEnd`.
     * @param {() => void} onEnd */
    async refresh(onEnd) {
        const beganMs = performance.now();
        if (this.#isBusy || beganMs < this.#dueMs) return;
        this.#isBusy = true;
        let pauseMs = this.#pauseMs;
        try {
            this.value = await this.#read();
            this.error = null;
            this.timeMs = Date.now();
            pauseMs = Math.max(pauseMs, PAUSE_FACTOR * (performance.now() - beganMs));
            this.#oldMs = this.timeMs + 2 * pauseMs + OVERDUE_MS;
        } catch (error) {
            this.error = error;
            if (error instanceof Refusal && error.isFinal) this.value = null;
        }
        this.#isBusy = false;
        this.#dueMs = performance.now() + pauseMs;
        onEnd();
    }
}

/** Returns the prefixes that have keys of the form head + prefix + tag.
 * @type {(within: string, head: string, tag: string) => Promise<string[]>} */
async function readPrefixesWithin(within, head, tag) {
    const range = `prefix=${percentEncoded(head + within)}&delimiter=${percentEncoded(tag)}`;
    const path = `kv?keys_only&limit=1000&${range}`;
    /** @type {string[]} */
    const keys = [];
    let page = await load(path);
    keys.push(...page.items.map(keyOf));
    while (page.next !== null) {
        const after = percentEncoded(rawOfJson(page.next, page.next_encoding));
        page = await load(`${path}&after=${after}`);
        keys.push(...page.items.map(keyOf));
    }
    return keys
        .filter(key => key.endsWith(`/${tag}`))
        .map(key => key.slice(head.length, key.length - tag.length));
}

/** Returns the prefixes that have releases or hosts, and that the token may read. The first ones
 * have releases.
 * @type {() => Promise<string[]>} */
export async function readPrefixes() {
    const grants = readableGrants()?.filter(
        grant => !grant.single_key && !grant.prefix.startsWith(".trilith/"),
    );
    const ranges = grants?.map(grant => grant.prefix) ?? [""];
    const lists = await Promise.all([
        ...ranges.map(within => readPrefixesWithin(within, RECORDS, "")),
        ...ranges.map(within => readPrefixesWithin(within, HOSTS, HOSTS_TAG)),
    ]);
    return lists.flat();
}

/** Whoever may write the prefix may write anything into its record.
 * @type {(release: any) => boolean} */
const isRelease = release =>
    [release?.number, release?.time_us, release?.changes].every(Number.isSafeInteger) &&
    [release.author, release.message].every(text => typeof text === "string");

/** A scan finds the record, because a get of a missing key would log an error in the browser.
 * @type {(prefix: string) => Promise<?Release[]>} */
async function readReleases(prefix) {
    const key = RECORDS + prefix;
    const [item] = (await load(`kv?limit=1&prefix=${percentEncoded(key)}`)).items;
    if (item === undefined || keyOf(item) !== key) return [];
    try {
        const {releases} = JSON.parse(item.value);
        return releases.length > 0 && releases.every(isRelease) ? releases : null;
    } catch {
        return null;
    }
}

/** @type {(prefix: string) => Promise<?Rule>} */
async function readRule(prefix) {
    /** @type {{rules: (Rule & {prefix: string, prefix_encoding?: string})[]}} */
    const {rules} = await load(`version-rules?prefix=${percentEncoded(prefix)}`);
    const covers = rules.filter(rule =>
        prefix.startsWith(rawOfJson(rule.prefix, rule.prefix_encoding)),
    );
    return covers.find(rule => rule.state !== "removing") ?? null;
}

/** @type {(prefix: string) => Promise<History>} */
export async function readHistory(prefix) {
    const [releases, rule] = await Promise.all([readReleases(prefix), readRule(prefix)]);
    return {releases, rule};
}

/** @type {(prefix: string) => Promise<Rollout>} */
export const readRollout = prefix => load(`hosts?prefix=${percentEncoded(prefix)}`);
