/* login.js - asks for an access token when the node needs one.
 *
 * The page is reloaded after signing in or out, so that it shows nothing of an earlier token. Only
 * an unsaved text prevents that, so that it outlasts a token that expires.
 */

import {explainRead, forgetToken, request, session, storeToken, storedToken} from "./api.js";
import {$, say, update} from "./dom.js";
import {closeKey, hasUnsavedText} from "./opened.js";

export const isSigningIn = () => !$("login").hidden;

/* Names the token that the node has accepted. `caller` is that of /v1/status, or null. */
export function showCaller(caller) {
    update($("caller"), caller?.name && `Signed in as ${caller.name}`);
}

function setSigningIn(isOn) {
    $("login").hidden = !isOn;
    for (const id of ["views", "content", "caller", "sign-out"]) $(id).hidden = isOn;
}

function show() {
    if (isSigningIn()) return;
    setSigningIn(true);
    $("token").focus();
    if (storedToken() === null) return;
    forgetToken();
    say($("refused"), "bad", "The node no longer accepts the token with which you signed in.");
}

/* Stores the token if the node accepts it. Returns why it was not stored, or null. */
async function tryToken(token) {
    if (!/^trl_[0-9a-f]{64}$/.test(token)) return "A token is trl_ followed by 64 hex digits.";
    try {
        await request("status", {token});
    } catch (error) {
        return explainRead(error);
    }
    try {
        storeToken(token);
    } catch {
        return "The browser does not let this page store the token. Allow data for this site.";
    }
    return null;
}

$("sign-in").onsubmit = async event => {
    event.preventDefault();
    say($("refused"), "bad", ""); // A screen reader then also announces a repeated message.
    const reason = await tryToken($("token").value.trim());
    $("token").value = "";
    if (reason !== null) {
        say($("refused"), "bad", reason);
        $("token").focus();
    } else if (hasUnsavedText()) {
        setSigningIn(false);
    } else {
        location.reload();
    }
};

$("sign-out").hidden = storedToken() === null;
$("sign-out").onclick = async () => {
    if (!(await closeKey())) return;
    forgetToken();
    history.replaceState(null, "", location.href.replace(/(#\w+)\?.*/, "$1")); // It names keys.
    location.reload();
};

session.addEventListener("unauthenticated", show);
