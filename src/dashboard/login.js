/* login.js - asks for an access token when the node needs one.
 *
 * The page is reloaded after signing in or out, so that it shows nothing of an earlier token.
 */

import {explainRead, forgetToken, request, session, storeToken, storedToken} from "./api.js";
import {$, say} from "./dom.js";

export const isSigningIn = () => !$("login").hidden;

function show() {
    if (isSigningIn()) return;
    $("login").hidden = false;
    for (const id of ["views", "content", "sign-out"]) $(id).hidden = true;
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
    if (reason === null) {
        location.reload();
    } else {
        say($("refused"), "bad", reason);
        $("token").focus();
    }
};

$("sign-out").hidden = storedToken() === null;
$("sign-out").onclick = () => {
    forgetToken();
    location.reload();
};

session.addEventListener("unauthenticated", show);
