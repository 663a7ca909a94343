/* dom.js - builds elements, and updates the page in place.
 *
 * Keys, values and reports come from others. No module parses markup: a string becomes a text node
 * or the value of an attribute, and nothing else.
 */

import {revealed} from "./bytes.js";

const SVG_NAMESPACE = "http://www.w3.org/2000/svg";

/** @type {(id: string) => any} */
export const $ = id => document.getElementById(id);

const isAbsent = value => value === null || value === undefined || value === false;

/* Any report may quote a name whose direction controls would reorder the text around it. */
const inOrder = value => String(value).replace(/\p{Bidi_Control}/gu, found => revealed(found));

function nodesOf(children) {
    return children
        .flat(Infinity)
        .filter(child => !isAbsent(child) && child !== "")
        .map(child => (child instanceof Node ? child : new Text(inOrder(child))));
}

function fill(element, {key, onclick, ...attributes}, children) {
    element.key = key;
    element.onclick = onclick ?? null;
    for (const [name, value] of Object.entries(attributes)) {
        if (!isAbsent(value)) element.setAttribute(name, value === true ? "" : value);
    }
    element.append(...nodesOf(children));
    return element;
}

/* Returns a new element. Attributes and children that are null, undefined or false are omitted.
 * The attribute `key` identifies the element among its siblings for update(). */
export function html(tag, attributes = {}, ...children) {
    return fill(document.createElement(tag), attributes, children);
}

export function svg(tag, attributes = {}, ...children) {
    return fill(document.createElementNS(SVG_NAMESPACE, tag), attributes, children);
}

/* Joins the class names that are not false. */
export const classes = (...names) => names.filter(Boolean).join(" ");

function assimilate(node, wanted) {
    if (node instanceof Text) {
        if (node.data !== wanted.data) node.data = wanted.data;
        return;
    }
    for (const name of node.getAttributeNames()) {
        if (!wanted.hasAttribute(name)) node.removeAttribute(name);
    }
    for (const {name, value} of wanted.attributes) {
        if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    node.onclick = wanted.onclick;
    update(node, ...wanted.childNodes);
}

/* Gives the parent these children. Nodes that it already has are changed and not replaced, so they
 * keep the focus, the selection and the scroll position. */
export function update(parent, ...children) {
    const unused = [...parent.childNodes];
    const nodes = nodesOf(children).map(wanted => {
        const at = unused.findIndex(
            node => node.nodeName === wanted.nodeName && node.key === wanted.key,
        );
        if (at < 0) return wanted;
        const [node] = unused.splice(at, 1);
        assimilate(node, wanted);
        return node;
    });
    for (const node of unused) node.remove();
    nodes.forEach((node, at) => {
        const next = parent.childNodes[at] ?? null;
        if (next === node) return;
        // Unlike an insertion, a move keeps the focus. Not all browsers have it.
        if (node.parentNode === parent && parent.moveBefore) parent.moveBefore(node, next);
        else parent.insertBefore(node, next);
    });
}

/* Shows a message. Its kind is "good", "busy", "warn", "bad" or "note". */
export function say(element, kind, text) {
    element.className = kind;
    update(element, text);
}

export const badge = (kind, text) => html("span", {class: `badge ${kind}`}, text);

/* Returns a badge for a condition, which claims nothing about the present if its report is old. */
export const verdict = (isOld, kind, text) =>
    isOld ? badge("note", `was: ${text}`) : badge(kind, text);

/* Returns text that only a screen reader presents. */
export const spoken = text => html("span", {class: "spoken"}, text);

/* Asks the user, and resolves to whether they agreed. */
export function confirmed(question, verb) {
    const dialog = $("dialog");
    update($("question"), question);
    update($("yes"), verb);
    dialog.returnValue = "";
    dialog.showModal();
    return new Promise(resolve => {
        dialog.onclose = () => resolve(dialog.returnValue === "yes");
    });
}
