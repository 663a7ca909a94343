// Scripted servers and other support for the tests, which tests/system/clients/test_client_javascript.py runs.

import dns from "node:dns/promises";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { setImmediate } from "node:timers/promises";
import { connect } from "trilith";

export const cases = JSON.parse(readFileSync("cases.json"));

/** Imports a module of the installed package that the package does not export. */
export function internal(name) {
  return import(new URL(`${name}.js`, import.meta.resolve("trilith")));
}

/** Returns a client that is closed after the test. */
export async function open(t, endpoints, options) {
  const db = await connect(endpoints, { timeoutMs: 60_000, ...options });
  t.after(() => db.close());
  return db;
}

export async function collect(iterable, count = Infinity) {
  const items = [];
  for await (const item of iterable) if (items.push(item) === count) break;
  return items;
}

/**
 * Starts a server. The script is a list of responses, or a function that returns the response to a request. A response
 * is a name from cases.json, an object of the same form, or undefined for silence. With `stays` it does not end.
 */
export async function serve(t, script, host = "127.0.0.1", port = 0) {
  const requests = [];
  const server = createServer(async (request, response) => {
    const index = requests.push(request) - 1;
    const reply = Array.isArray(script) ? script[index] : await script(request);
    if (reply === undefined) return;
    const { status = 200, headers, body, stays } = cases.responses[reply] ?? reply;
    if (status === 0) return request.socket.destroy();
    response.writeHead(status, headers)[stays ? "write" : "end"](typeof body === "string" ? body : JSON.stringify(body));
  });
  await once(server.listen(port, host), "listening");
  t.after(() => server.close().closeAllConnections());
  return { address: `${host}:${server.address().port}`, requests, server };
}

/** Stops `performance.now()`, and returns an object whose member `now` is the time. */
export function stopClock(t) {
  const clock = { now: 0 };
  t.mock.method(performance, "now", () => clock.now);
  return clock;
}

/**
 * Starts a server with the script, and a function `behindOthers(other, call, ms)`. That function returns the result of a
 * call that waits for this time behind 64 calls of `other`, whose path must contain the word "other".
 */
export async function serveQueue(t, clock, script) {
  let count, isFull, isOpen;
  const node = await serve(t, async (request) => {
    if (!request.url.includes("other")) return script(request);
    if (++count === 64) isFull();
    await isOpen;
    return "ok";
  });
  async function behindOthers(other, call, ms) {
    let release;
    count = 0;
    isOpen = new Promise((resolve) => (release = resolve));
    const others = Promise.all(Array.from({ length: 64 }, other));
    await new Promise((resolve) => (isFull = resolve));
    const result = call();
    await setImmediate();
    await setImmediate();
    clock.now += ms;
    release();
    await Promise.allSettled([others, result]);
    return result;
  }
  return { ...node, behindOthers };
}

/** Starts a server for each script, under a name that resolves to the addresses in `ips`. */
export async function serveNamed(t, scripts) {
  const ips = scripts.map((_, i) => `127.0.0.${i + 2}`);
  const nodes = [];
  for (const [i, ip] of ips.entries()) nodes.push(await serve(t, scripts[i], ip, nodes[0]?.server.address().port));
  t.mock.method(dns, "lookup", async () => ips.map((address) => ({ address, family: 4 })));
  return { name: `db.test:${nodes[0].server.address().port}`, ips, nodes };
}

/** Returns a letter for the Idempotency-Key of each request, followed by the sequence number. */
export function writeIds(requests) {
  const keys = [...new Set(requests.map(({ headers }) => headers["idempotency-key"]))].filter(Boolean);
  return requests.map(({ headers }) =>
    ("abcdefgh"[keys.indexOf(headers["idempotency-key"])] ?? "-") + (headers["trilith-sequence"] ?? ""));
}
