/* api.js - sends requests to the node that has served the page, and keeps the access token. */

const RESPONSE_MS_MAX = 30000; // This exceeds --request-timeout, after which the node responds.
const WATCH_SILENCE_MS_MAX = 40000; // A watch sends a line at least every 30 seconds.
const TOKEN_ITEM = "trilith-token";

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
        // After a proxy's 502 or 504, the node may have received the request.
        this.isUnknown =
            error.outcome === "unknown" ||
            (error.outcome === undefined && (status === 502 || status === 504));
    }
}

/* The URL is relative to the page, so that a proxy may serve the node below a path of its own. */
export const urlOf = path => new URL("../v1/", location.href) + path;

/* Takes the options of fetch(), and `token`. Throws a Refusal unless the request succeeds. */
export async function request(path, {token = storedToken(), ...options} = {}) {
    const headers = {...options.headers, ...(token && {Authorization: `Bearer ${token}`})};
    const response = await fetch(urlOf(path), {
        signal: AbortSignal.timeout(RESPONSE_MS_MAX),
        ...options,
        headers,
    });
    if (response.ok) return response;
    const {error = {message: `HTTP status ${response.status}`}} = await response
        .json()
        .catch(() => ({}));
    if (error.code === "unauthenticated") session.dispatchEvent(new Event("unauthenticated"));
    throw new Refusal(response.status, error);
}

export const requestJson = async (path, options) => (await request(path, options)).json();

export const post = (path, body) => request(path, {method: "POST", body: JSON.stringify(body)});

/* Yields the events of each line of a watch, until it fails or the signal aborts it. EventSource is
 * not used because it cannot send a token. */
export async function* watch(query, signal) {
    const response = await request(`watch?${query}`, {signal});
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

export function explainRead(error) {
    return error instanceof Refusal ? `Refused: ${error.message}.` : "This node does not respond.";
}

export function explainChange(error) {
    if (error instanceof Refusal && !error.isUnknown) return explainRead(error);
    return "The outcome is unknown: the request may still take effect, or may have done so.";
}
