/* faults.js - breaks links, disks and processes of nodes that run with --enable-fault-injection. */

import {explainChange, isOutcomeUnknown, post, requestJson} from "./api.js";
import {$, classes, confirmed, html, say, spoken, update} from "./dom.js";
import {list, subject} from "./format.js";
import {DATA_GROUP, addressesOf, hasBroken, isLinked, majorityOf} from "./model.js";

const PAUSE_MS = 3000;
const SLOW_DISK_MS = 300;
const STRANDED_KEY = "stranded";

let shown = null; // The state of app.js.
let lastAction = Promise.resolve();

const acceptsFaults = node => !shown.isOld && node.isReporting && node.report.fault_injection;
const isBroken = (a, b) => hasBroken(a, b) || hasBroken(b, a);

function inject(node, name, body) {
    return post(`faults/${name}?node=${encodeURIComponent(node.address)}`, body);
}

/* Runs an action, which resolves to a sentence about its result. The actions run in the order of
 * the clicks, so that a fault cannot overtake its restoration. */
function perform(action) {
    lastAction = lastAction.then(async () => {
        say($("fault-result"), "note", "Working…");
        try {
            say($("fault-result"), "note", await action());
        } catch (error) {
            say($("fault-result"), "bad", explainChange(error));
        }
    });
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
    // The links can be restored while the write waits.
    requestJson(`kv/${STRANDED_KEY}`, {method: "PUT", body: "minority"})
        .then(
            () => "The write was committed after all.",
            error => `The write was not acknowledged. ${explainChange(error)}`,
        )
        .then(result => say($("fault-result"), "note", `${done} ${result}`));
    return `${done} The write waits for a majority…`;
}

/* The last reports may lack a fault, so every node that may have one is asked to end its own. */
async function endFaults() {
    const nodes = shown.cluster.nodes.filter(node => node.report?.fault_injection ?? true);
    const results = await Promise.allSettled(nodes.map(node => inject(node, "fix-all")));
    const silent = nodes.filter((_, i) => results[i].status === "rejected");
    if (silent.length === 0) return "All links and disks are restored.";
    return (
        `${nodes.length - silent.length} of ${nodes.length} nodes have ended their faults. ` +
        `Those of ${list(addressesOf(silent))} may still be on.`
    );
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
        if (!isOutcomeUnknown(error)) throw error;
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
                "aria-pressed": acceptsFaults(node) && isOn?.toString(),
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

addEventListener("hashchange", () => update($("fault-result")));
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
