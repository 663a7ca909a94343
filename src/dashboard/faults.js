/* faults.js - breaks links, disks and processes of nodes that run with --enable-fault-injection. */

import {Refusal, explainChange, post, request} from "./api.js";
import {$, classes, confirmed, html, say, spoken, update} from "./dom.js";
import {subject} from "./format.js";
import {DATA_GROUP, addressesOf, hasBroken, isLinked, majorityOf, pairsOf} from "./model.js";

const PAUSE_MS = 3000;
const SLOW_DISK_MS = 300;
const STRANDED_KEY = "stranded";

let shown = null; // The state of app.js.

const acceptsFaults = node => node.isReporting && node.report.fault_injection;
const isBroken = (a, b) => hasBroken(a, b) || hasBroken(b, a);

function inject(node, name, body) {
    return post(`faults/${name}?node=${encodeURIComponent(node.address)}`, body);
}

/* Runs an action, which resolves to a sentence about its result. */
async function perform(action) {
    say($("fault-result"), "note", "Working…");
    try {
        say($("fault-result"), "note", await action());
    } catch (error) {
        say($("fault-result"), "bad", explainChange(error));
    }
}

// ---- links ----

/* One end drops the traffic of both directions. */
function breakLink(a, b) {
    const [from, to] = acceptsFaults(a) ? [a, b] : [b, a];
    return inject(from, "fail-link", {to: to.address});
}

/* Either end may have broken the link, also after its last report. */
function restoreLink(a, b) {
    return Promise.all(
        [
            [a, b],
            [b, a],
        ]
            .filter(([from]) => acceptsFaults(from))
            .map(([from, to]) => inject(from, "fix-link", {to: to.address})),
    );
}

async function toggleLink(a, b) {
    const wasBroken = isBroken(a, b);
    await (wasBroken ? restoreLink(a, b) : breakLink(a, b));
    const now = wasBroken ? "restored" : "broken";
    return `The link between ${a.address} and ${b.address} is ${now}.`;
}

const cutOff = (node, others) => Promise.all(others.map(other => breakLink(node, other)));

async function isolate(node) {
    await cutOff(
        node,
        shown.cluster.nodes.filter(other => other !== node),
    );
    return `All links of ${node.address} are broken.`;
}

/* A leader steps down an election timeout after it has lost its majority. So this node becomes the
 * leader, its links are broken last, and the write follows at once. */
async function strandWrite() {
    const {nodes, self} = shown.cluster;
    const others = nodes.filter(node => node !== self);
    const companions = others.slice(0, nodes.length - majorityOf(nodes.length) - 1);
    const majority = others.slice(companions.length);
    await post("cluster/leader", {group: DATA_GROUP, address: self.address});
    await Promise.all(companions.map(node => cutOff(node, majority)));
    await cutOff(self, majority);
    const done = `${subject(addressesOf([self, ...companions]), "was", "were")} cut off.`;
    say($("fault-result"), "note", `${done} The write waits for a majority…`);
    try {
        await request(`kv/${STRANDED_KEY}`, {method: "PUT", body: "minority"});
        return `${done} The write was committed after all.`;
    } catch (error) {
        return `${done} The write was not acknowledged. ${explainChange(error)}`;
    }
}

async function endFaults() {
    const {nodes} = shown.cluster;
    const broken = pairsOf(nodes).filter(pair => isBroken(...pair));
    await Promise.all(broken.map(pair => restoreLink(...pair)));
    for (const node of nodes.filter(acceptsFaults)) {
        const {faults} = node.report.status;
        if (faults.slow_disk_ms > 0) await inject(node, "slow-disk", {ms: 0});
        if (faults.full_disk) await inject(node, "full-disk", {on: false});
    }
    return "All links and disks are restored.";
}

function linkCell(a, b) {
    if (a === b) return html("td", {class: "place"});
    const [kind, symbol] = isBroken(a, b)
        ? ["bad", "✕"]
        : isLinked(a, b)
          ? ["good", "✓"]
          : ["warn", "?"];
    return html(
        "td",
        {class: "place"},
        html(
            "button",
            {
                type: "button",
                class: classes("link", kind),
                value: `${a.address} ${b.address}`,
                title: {bad: "Restore this link", good: "Break this link", warn: "Not connected"}[
                    kind
                ],
                "aria-label": `Break the link between ${a.address} and ${b.address}`,
                "aria-pressed": String(isBroken(a, b)),
                disabled: !acceptsFaults(a) && !acceptsFaults(b),
                onclick: () => perform(() => toggleLink(a, b)),
            },
            symbol,
        ),
    );
}

// ---- disks and processes ----

async function kill(node) {
    const question = `Kill ${node.address}? This page cannot restart it.`;
    if (!(await confirmed(question, "Kill"))) return "";
    try {
        await inject(node, "fail-process");
    } catch (error) {
        // The process ends before it can respond.
        if (error instanceof Refusal && !error.isUnknown) throw error;
    }
    return `${node.address} was told to end its process.`;
}

function faultButtons(node) {
    const {slow_disk_ms: slowMs = 0, full_disk: isFull = false} = acceptsFaults(node)
        ? node.report.status.faults
        : {};
    const send = (name, body) => async () =>
        `${node.address}: ${(await (await inject(node, name, body)).text()).trim()}.`;
    const button = (label, action, isOn) =>
        html(
            "button",
            {
                type: "button",
                value: `${label} ${node.address}`,
                "aria-pressed": isOn?.toString(),
                disabled: !acceptsFaults(node),
                onclick: () => perform(action),
            },
            label,
            spoken(` ${node.address}`),
        );
    return [
        button("Isolate", () => isolate(node)),
        button("Pause", send("pause", {ms: PAUSE_MS})),
        button("Slow disk", send("slow-disk", {ms: slowMs > 0 ? 0 : SLOW_DISK_MS}), slowMs > 0),
        button("Full disk", send("full-disk", {on: !isFull}), isFull),
        button("Kill", () => kill(node)),
    ];
}

$("end-faults").onclick = () => perform(endFaults);
$("strand").onclick = () => perform(strandWrite);

export function showFaults(state) {
    shown = state;
    const {nodes, isSharded} = state.cluster;
    $("strand").hidden = isSharded || nodes.length < 3 || !nodes.every(acceptsFaults);
    update(
        $("links"),
        html(
            "thead",
            {},
            html(
                "tr",
                {},
                html("th", {scope: "col"}, "Links"),
                nodes.map(node => html("th", {scope: "col", class: "place"}, node.name)),
                html("th", {scope: "col"}, "Other faults"),
            ),
        ),
        html(
            "tbody",
            {},
            nodes.map(node =>
                html(
                    "tr",
                    {key: node.address},
                    html(
                        "th",
                        {scope: "row"},
                        html("span", {class: "wide-only"}, node.address),
                        html("span", {class: "narrow-only"}, node.name),
                    ),
                    nodes.map(other => linkCell(node, other)),
                    html("td", {}, html("div", {class: "buttons"}, faultButtons(node))),
                ),
            ),
        ),
    );
}
