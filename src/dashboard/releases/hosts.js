/* hosts.js - draws a rollout: its rejections, and the hosts of each wave.
 *
 * The node has judged the hosts and the rollout. This module only groups and counts them.
 */

import {printable, rawOfText, revealed} from "../bytes.js";
import {classes, html, spoken} from "../dom.js";
import {count, plural} from "../format.js";

/**
 * @typedef {import("./reads.js").Host & {hasNamesake?: boolean}} Host
 * @typedef {import("./reads.js").Rollout} Rollout
 */

const NAMED_HOSTS_MAX = 40; // A larger wave has only a symbol for each host.
const REJECTERS_MAX = 10;

/** @type {Record<string, {kind: string, symbol: string}>} */
const STATES = {
    rejected: {kind: "bad", symbol: "✕"},
    applied: {kind: "good", symbol: "✓"},
    behind: {kind: "busy", symbol: "→"},
    waiting: {kind: "warn", symbol: "…"},
    silent: {kind: "note", symbol: "?"},
};

/** @type {(hosts: Host[], state: string) => Host[]} */
const inState = (hosts, state) => hosts.filter(host => host.state === state);

/** @type {(hosts: Host[]) => [string, Host[]][]} */
const byReason = hosts => [...Map.groupBy(hosts, host => revealed(host.reason ?? ""))];

/** @type {(host: Host) => string} */
const prefixOf = host => printable(rawOfText(host.prefix));

/** Returns the directory if only that tells the host from another one.
 * @type {(host: Host) => string} */
const distinctionOf = ({hasNamesake, directory}) => (hasNamesake ? revealed(directory ?? "") : "");

/** @type {(rollout: Rollout) => [string, string]} */
function progressOf({state, unfinished, live, held, hosts}) {
    if (unfinished) {
        return ["warn", "Half written: a sync in steps is running, or was interrupted."];
    }
    if (state === "rejected") {
        const {length} = inState(hosts, "rejected");
        const subject = `${plural(length, "host")} ${length === 1 ? "has" : "have"}`;
        return ["bad", `Stopped: ${subject} rejected the present state.`];
    }
    if (state === "no_hosts") {
        return ["note", `No host ${hosts.length > 0 ? "is live" : "reports"}.`];
    }
    const share = `${count(inState(hosts, "applied").length)} of ${plural(live, "live host")}`;
    if (held !== undefined) return ["warn", `Held: ${revealed(held)}. Applied by ${share}.`];
    return state === "delivered"
        ? ["good", `Delivered: applied by ${share}.`]
        : ["busy", `Rolling out: applied by ${share}.`];
}

/** Returns the kind of a message, and the sentences that sum a rollout up.
 * @type {(rollout: Rollout) => [string, string]} */
export function summaryOf(rollout) {
    const [kind, text] = progressOf(rollout);
    const {length} = inState(rollout.hosts, "silent");
    const silent = `${plural(length, "host")} ${length === 1 ? "is" : "are"} silent.`;
    return [kind, length > 0 ? `${text} ${silent}` : text];
}

/** @type {(group: [string, Host[]]) => Element} */
function rejectionOf([reason, hosts]) {
    const names = hosts.slice(0, REJECTERS_MAX).map(host => {
        const details = [distinctionOf(host), `wave ${host.wave}`];
        return `${revealed(host.host)} (${details.filter(Boolean).join(", ")})`;
    });
    if (hosts.length > names.length) names.push(`and ${count(hosts.length - names.length)} more`);
    return html(
        "li",
        {key: reason, class: "bad"},
        html("b", {}, reason || "no reason was reported"),
        html("p", {}, `${plural(hosts.length, "host")}: ${names.join(", ")}`),
    );
}

/** @type {(host: Host, isNamed: boolean) => Element} */
function cellOf(host, isNamed) {
    const {kind, symbol} = STATES[host.state];
    const name = revealed(host.host);
    const place = host.directory === null ? "" : ` (${revealed(host.directory)})`;
    const release = host.release !== null && `release ${host.release}`;
    const details = [host.state, release, host.reason && revealed(host.reason)];
    const rest = `${place}: ${details.filter(Boolean).join(", ")}`;
    const directory =
        host.hasNamesake && html("small", {"aria-hidden": "true"}, distinctionOf(host));
    return html(
        "li",
        {key: name + place, class: classes(kind, host.state), title: name + rest},
        html("i", {"aria-hidden": "true"}, symbol),
        isNamed ? [html("span", {}, name, directory), spoken(rest)] : spoken(name + rest),
    );
}

/** @type {(hosts: Host[]) => Element[]} */
const countsOf = hosts =>
    Object.entries(STATES).flatMap(([state, {kind, symbol}]) => {
        const {length} = inState(hosts, state);
        const text = `${symbol} ${count(length)} ${state}`;
        return length > 0 ? html("span", {key: state, class: `badge ${kind}`}, text) : [];
    });

/** Returns why hosts wait or are behind. The rejections have a place of their own.
 * @type {(hosts: Host[]) => Element[]} */
const reasonsOf = hosts =>
    byReason(hosts.filter(host => host.reason !== null && host.state !== "rejected")).map(
        ([reason, {length}]) => html("p", {class: "note"}, `${plural(length, "host")}: ${reason}`),
    );

/** Returns the releases of the hosts that have not applied the present state.
 * @type {(hosts: Host[]) => Element[]} */
function releasesOf(hosts) {
    const others = hosts.filter(host => host.release !== null && host.state !== "applied");
    const groups = Map.groupBy(others, ({state, release}) => `${state} ${release}`);
    return [...groups.values()].map(group => {
        const [{state, release}] = group;
        const verb = state === "silent" ? "last ran" : group.length === 1 ? "runs" : "run";
        const subject = `${plural(group.length, "host")} (${state})`;
        return html("p", {class: "note"}, `${subject} ${verb} release ${release}.`);
    });
}

/** @type {(title: string, hosts: Host[], isSearch: boolean) => Element} */
function waveOf(title, hosts, isSearch) {
    const isNamed = isSearch || hosts.length <= NAMED_HOSTS_MAX;
    return html(
        "div",
        {key: title, class: "wave"},
        html("header", {}, html("h3", {}, title), countsOf(hosts)),
        html(
            "ul",
            {class: classes("hosts", !isNamed && "dense")},
            hosts.map(host => cellOf(host, isNamed)),
        ),
        reasonsOf(hosts),
        releasesOf(hosts),
    );
}

/** @type {(host: Host, words: string) => boolean} */
const matches = ({host, directory, state, reason}, words) =>
    [host, directory, state, reason].some(text => text?.toLowerCase().includes(words));

/** Returns the rejections and the waves of the hosts that contain the words.
 * @type {(all: Host[], words: string) => Element[]} */
export function hostsOf(all, words) {
    if (all.length === 0) {
        return [html("p", {class: "note"}, "Only a mirror with --wave reports its state.")];
    }
    const byName = Map.groupBy(all, host => host.host);
    const hosts = all
        .filter(host => matches(host, words.toLowerCase()))
        .map(host => ({...host, hasNamesake: byName.get(host.host)?.length !== 1}));
    if (hosts.length === 0) return [html("p", {class: "note"}, "No host matches.")];

    const rejections = byReason(inState(hosts, "rejected")).map(rejectionOf);
    const waves = Map.groupBy(hosts, host => `Wave ${host.wave} of ${prefixOf(host)}`);
    return [
        html("ul", {id: "rejections", "aria-label": "Rejections"}, rejections),
        ...[...waves].map(([title, members]) => waveOf(title, members, words !== "")),
    ];
}
