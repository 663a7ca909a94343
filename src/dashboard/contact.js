/* contact.js - says when the page has no present state, and offers the pages of other members. */

import {$, html, update} from "./dom.js";
import {duration, moment} from "./format.js";

const LINKS_MAX = 8;

/**
 * The parts of the results of model.js, and of the state of app.js, that this module uses.
 * @typedef {{address: string, report: any, isReporting: boolean}} Member
 * @typedef {{nodes: Member[], self: Member, timeMs: number}} Cluster
 * @typedef {{cluster: Cluster, members: ?Cluster, failure: ?string[]}} Contact
 */

/** A proxy's scheme says nothing about that of the nodes.
 * @type {(node: Member) => string} */
function schemeOf({address, report}) {
    if (location.host === address) return location.protocol;
    return report.status.security.open ? "http:" : "https:";
}

/** Returns links to the same view on the members that are most likely to respond.
 * @type {(cluster: Cluster) => (string | Element)[][]} */
function linksOf({nodes, self}) {
    const others = nodes.filter(node => node !== self);
    const reporting = others.filter(node => node.isReporting);
    return (reporting.length > 0 ? reporting : others)
        .slice(0, LINKS_MAX)
        .map(({address}) => [
            " ",
            html("a", {href: `${schemeOf(self)}//${address}/ui/${location.hash}`}, address),
        ]);
}

/** @type {(state: Contact & {isOld: boolean, nowMs: number}) => void} */
export function showContact({cluster, members, failure, isOld, nowMs}) {
    document.body.classList.toggle("stale", isOld);
    $("old").hidden = !isOld;
    update(
        $("old"),
        isOld &&
            `The state below is old: it was last confirmed at ${moment(cluster.timeMs)}, ` +
                `${duration(nowMs - cluster.timeMs)} ago.`,
    );
    const links = failure !== null && members !== null ? linksOf(members) : [];
    $("others").hidden = links.length === 0;
    update($("others"), links.length > 0 && ["Open the page of another member:", links]);
}
