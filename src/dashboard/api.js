/* api.js - sends requests to the node that has served the page, and keeps the access token. */

import {percentEncoded} from "./bytes.js";

const RESPONSE_MS_MAX = 30000; // This exceeds --request-timeout, after which the node responds.
const WATCH_SILENCE_MS_MAX = 40000; // A watch sends a line at least every 30 seconds.
const TOKEN_ITEM = "trilith-token";

/* The node may be emptied and join another cluster, in which all that the page remembers, such
 * as the revisions of keys, would be wrong. So requests name the cluster of the first response. */
let clusterId = null;

/* Dispatches "unauthenticated" when the node asks for a token. */
export const session = new EventTarget();

/* A browser that blocks the data of sites throws here, and can still show a node without tokens. */
export function storedToken() {
    try {
        return sessionStorage.getItem(TOKEN_ITEM);
    } catch {
        return null;
    }
}

export const storeToken = token => sessionStorage.setItem(TOKEN_ITEM, token);
export const forgetToken = () => sessionStorage.removeItem(TOKEN_ITEM);

/* An error response of the node, or of a proxy, whose responses have no code. */
export class Refusal extends Error {
    constructor(status, error) {
        super(error.message);
        this.status = status;
        this.code = error.code;
        // After a proxy's own failure, the node may have received the request.
        this.isUnknown = error.code === undefined ? status >= 500 : error.outcome === "unknown";
        // The node would refuse a repetition too.
        this.isFinal = error.code !== undefined && [400, 403, 410, 414].includes(status);
    }
}

/* The URL is relative to the page, so that a proxy may serve the node below a path of its own. */
export const urlOf = path => new URL("../v1/", location.href) + path;

/* Browsers and proxies may resolve empty segments and dots in a path, and change or refuse escapes.
 * So only a plain key is in the path. `query` is empty, or has further parameters. */
export function keyPath(key, query = "") {
    const isPlain = !/(^|\/)\.{0,2}(\/|$)|[^\w.~/-]/.test(key);
    const path = isPlain ? `kv/${key}` : `kv?key=${percentEncoded(key)}`;
    return query === "" ? path : `${path}${isPlain ? "?" : "&"}${query}`;
}

/** `isBackground` marks a read that no action of the user has caused. Throws a Refusal unless the
 * request succeeds.
 * @type {(path: string, options?: RequestInit & {token?: string, isBackground?: boolean}) =>
 *     Promise<Response>} */
export async function request(path, {token = storedToken(), isBackground, ...options} = {}) {
    const headers = {
        ...options.headers,
        ...(token && {Authorization: `Bearer ${token}`}),
        ...(clusterId && {"Trilith-Intended-Cluster": clusterId}),
        ...(isBackground && {"Trilith-Background": "true"}),
    };
    const response = await fetch(urlOf(path), {
        signal: AbortSignal.timeout(RESPONSE_MS_MAX),
        ...options,
        headers,
    });
    clusterId ??= response.headers.get("Trilith-Cluster");
    if (response.ok || response.status === 304) return response;
    const {error} = (await response.json().catch(() => null)) ?? {};
    if (typeof error?.code !== "string") {
        throw new Refusal(response.status, {message: `responds with status ${response.status}`});
    }
    if (error.code === "unauthenticated") session.dispatchEvent(new Event("unauthenticated"));
    throw new Refusal(response.status, error);
}

export const requestJson = async (path, options) => (await request(path, options)).json();

/* Reads what a view shows. The node does not count these requests as those of its clients. */
export const load = (path, options) => requestJson(path, {...options, isBackground: true});

export const post = (path, body) => request(path, {method: "POST", body: JSON.stringify(body)});

/* Yields the events of each line of a watch, until it fails or the signal aborts it. EventSource is
 * not used because it cannot send a token. */
export async function* watch(query, signal) {
    const response = await request(`watch?${query}`, {signal, isBackground: true});
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    const cancel = () => reader.cancel().catch(() => {});
    let rest = "";
    try {
        for (;;) {
            const timer = setTimeout(cancel, WATCH_SILENCE_MS_MAX);
            const {value, done} = await reader.read().finally(() => clearTimeout(timer));
            if (done) throw new Error("The watch has ended.");
            const lines = (rest + value).split("\n");
            rest = lines.pop();
            for (const {error, events} of lines.map(line => JSON.parse(line))) {
                if (error) throw new Refusal(response.status, error);
                yield events;
            }
        }
    } finally {
        cancel();
    }
}

export const sleep = ms => new Promise(resolve => setTimeout(resolve, ms));

/* Returns why a request has failed, as a part of a sentence. */
export function reasonOf(error) {
    if (error instanceof SyntaxError) return "the response is not that of a node";
    if (!(error instanceof Refusal)) return "this node does not respond";
    if (error.code === "wrong_cluster") return "this node now belongs to another cluster";
    return error.code === undefined ? `a proxy ${error.message}` : error.message;
}

export function explainRead(error) {
    const reason = reasonOf(error);
    const isOfNode = error instanceof Refusal && error.code !== undefined;
    return isOfNode ? `Refused: ${reason}.` : `${reason[0].toUpperCase()}${reason.slice(1)}.`;
}

export const isOutcomeUnknown = error => !(error instanceof Refusal) || error.isUnknown;

export function explainChange(error) {
    if (!isOutcomeUnknown(error)) return explainRead(error);
    return "The outcome is unknown: the request may still take effect, or may have done so.";
}
