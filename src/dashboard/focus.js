/* focus.js - keeps the keyboard's place when the focused control is removed, hidden or disabled.
 *
 * A browser would leave the focus nowhere. It goes to the row that takes the place of a removed
 * row, and otherwise to the surrounding part of the page, where a key press cannot cause an action.
 */

/**
 * @typedef {object} Place
 * @property {Element} control
 * @property {?Element} row The item of a list that contains the control.
 * @property {Element[]} neighbors The rows after and before that row, the nearest first.
 * @property {HTMLElement[]} parts The ancestors that have an id, the innermost first.
 */

/** @type {?Place} */
let place = null;

/** @type {(element: Element) => boolean} */
const isUsable = element => element.checkVisibility() && !element.matches(":disabled");

/** @type {(control: Element) => Place} */
function placeOf(control) {
    const row = control.closest("li");
    const rows = [...(row?.parentElement?.children ?? [])];
    const at = rows.findIndex(each => each === row);
    const neighbors = [...rows.slice(at + 1), ...rows.slice(0, at).reverse()];
    const parts = [];
    for (let part = control.parentElement; part !== null; part = part.parentElement) {
        if (part.id !== "") parts.push(part);
    }
    return {control, row, neighbors, parts};
}

/** @type {(lost: Place) => HTMLElement | undefined} */
function successorOf({row, neighbors, parts}) {
    const rows = row?.isConnected ? [] : neighbors;
    return [...rows.flatMap(each => each.querySelector("button") ?? []), ...parts].find(isUsable);
}

function keepFocus() {
    // A dialog returns the focus to the control that has opened it, which may be gone by then.
    if (document.querySelector("dialog[open]")) return;
    const focused = document.activeElement;
    if (focused !== null && focused !== document.body && isUsable(focused)) {
        place = placeOf(focused);
        return;
    }

    const successor = place !== null && !isUsable(place.control) && successorOf(place);
    place = null;
    if (!successor) return;
    if (successor.tabIndex < 0) successor.setAttribute("tabindex", "-1");
    successor.focus({preventScroll: true});
}

addEventListener("focusin", keepFocus);
new MutationObserver(keepFocus).observe(document.body, {
    subtree: true,
    childList: true,
    attributeFilter: ["hidden", "disabled", "open"],
});
