// The cases that all client libraries share.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { createXXHash128 } from "hash-wasm";
import { connect } from "trilith";
import { cases, internal, open, serve, serveNamed, serveQueue, stopClock, writeIds } from "./helpers.js";

const { decodeBytes, encodeTxn, parseEtag } = await internal("encoding");
const { hasReached } = await internal("feed");
const { Replicas } = await internal("replicas");
const { tabletOf, tabletsOf } = await internal("routes");
const { loadSettings } = await internal("settings");

test("tablets", async () => {
  const hasher = await createXXHash128();
  for (const { key, tablet } of cases.tablets) assert.equal(tabletOf(hasher, Buffer.from(key)), tablet);
});

test("replicas", () => {
  for (const { name, steps } of cases.replicas) {
    const replicas = new Replicas((address) => ({ address }));
    const gets = { a: [], b: [], c: [] };
    for (const step of steps) {
      replicas.learn([{ leader: "a", replicas: ["b", "a", null, "c"] }]);
      const [ms, ...events] = step.split(" ");
      const now = Number(ms);
      for (const [sign, address] of events) {
        if (sign === "+") {
          const { leader, follower: node = leader } = replicas.choose(1, now);
          assert.equal(node.address, address, `${name}: ${step}`);
          node.beginGet();
          gets[address].push([node, now]);
        } else {
          const [node, began] = gets[address].shift();
          node.endGet(sign === "-", began, now);
        }
      }
    }
  }
});

test("groups", () => {
  for (const { body, tablet, nodes } of cases.groups) {
    const replicas = new Replicas((address) => ({ address }));
    replicas.learn(tabletsOf(body));
    replicas.choose(tablet, 0).leader?.beginGet();
    assert.deepEqual(Object.values(replicas.choose(tablet, 0)).map(({ address }) => address), nodes);
  }
});

test("positions", () => {
  for (const { position, goal, reached } of cases.positions) assert.equal(hasReached(position, goal), reached);
});

test("escapes", async (t) => {
  const { address, requests } = await serve(t, ({ method }) => (method === "DELETE" ? { body: { deleted: 0 } } : "ok"));
  const db = await open(t, address);
  for (const { bytes, escaped, in_query } of cases.escapes) {
    await db.get(Buffer.from(bytes));
    await db.deleteRange({ prefix: Buffer.from(bytes) });
    const prefix = in_query ? "/v1/kv/?key=" : "/v1/kv/";
    assert.deepEqual(requests.splice(0).map(({ url }) => url), [prefix + escaped, `/v1/kv?prefix=${escaped}`]);
  }
});

test("json", () => {
  for (const { bytes, members } of cases.json) {
    const key = Buffer.from(bytes);
    assert.deepEqual(JSON.parse(encodeTxn({ if: [{ key, value: key }] })).if, [members]);
    assert.deepEqual(decodeBytes(members.value, members.encoding), key);
  }
});

test("writes", async (t) => {
  const { address, requests } = await serve(t, () => "ok");
  const db = await open(t, address);
  for (const { options: given, query, header, members } of cases.writes) {
    const options = JSON.parse(JSON.stringify(given).replace(/_(.)/g, (_, letter) => letter.toUpperCase()));
    await db.put("k", "v", options);
    const { url, headers } = requests.pop();
    assert.equal(url.replace("=true", "=1"), `/v1/kv/k${query}`);
    const conditions = Object.entries(headers).filter(([name]) => name.startsWith("if-"));
    assert.deepEqual(conditions, header ? [header.toLowerCase().split(": ")] : []);
    const put = { op: "put", key: "k", value: "v" };
    if (members) assert.deepEqual(JSON.parse(encodeTxn({ then: [{ ...put, ...options }] })).then, [{ ...put, ...members }]);
  }
});

test("etags", () => {
  for (const { etag, revision } of cases.etags) assert.equal(parseEtag(etag), BigInt(revision));
});

test("endpoints", async () => {
  const urlOf = ({ usesTls, host, port }) => `${usesTls ? "https" : "http"}://${host.includes(":") ? `[${host}]` : host}:${port}`;
  for (const { text, urls } of cases.endpoints) {
    if (urls) assert.equal((await loadSettings(text, {})).endpoints.map(urlOf).join(), urls);
    else await assert.rejects(connect(text), TypeError, text);
  }
});

for (const { servers } of cases.addresses) {
  test(`addresses: ${servers}`, async (t) => {
    const { name, nodes } = await serveNamed(t, servers.map((response) => [response]));
    await (await open(t, name)).get("k");
    for (const { requests } of nodes) assert.deepEqual(requests.map(({ headers }) => headers.host), [name]);
  });
}

for (const { file, responses, token } of cases.tokens) {
  test(`tokens: "${file}" with ${responses}`, async (t) => {
    const tokenOf = (letter) => letter && `trl_${letter.repeat(64)}`;
    const { address, requests } = await serve(t, responses);
    writeFileSync("token", tokenOf("a"));
    const db = await open(t, `http://${address}`, { tokenFile: "token" });
    await db.get("k").catch(() => {});
    writeFileSync("token", tokenOf(file));
    await db.get("k");
    assert.equal(requests[responses.length - 1].headers.authorization, `Bearer ${tokenOf(token)}`);
  });
}

for (const { call, responses, result } of cases.retries) {
  test(`retries: ${call} with ${responses}`, async (t) => {
    const { address, requests } = await serve(t, responses);
    const db = await open(t, address);
    const promise = call === "put" ? db.put("k", "v") : db.get("k");
    assert.equal(await promise.then(() => "ok", (error) => error.outcome), result);
    assert.deepEqual(writeIds(requests), responses.map(() => (call === "put" ? "a1" : "-")));
  });
}

for (const { timeout_ms: timeoutMs, latency_ms: latencyMs, waited_ms: waitedMs, begins } of cases.admissions) {
  test(`admissions: ${waitedMs} ms with a latency of ${latencyMs} ms`, async (t) => {
    const clock = stopClock(t);
    const { address, requests, behindOthers } = await serveQueue(t, clock, () => {
      clock.now += latencyMs;
      return "ok";
    });
    const db = await open(t, address, { timeoutMs });
    t.mock.method(globalThis, "setTimeout", (callback) => setInterval(callback, 2 ** 30).unref()); // No attempt times out.
    for (let i = 0; i < 40; i++) await db.put("k", "v");
    const put = behindOthers(() => db.get("other"), () => db.put("late", "v"), waitedMs);
    await (begins ? put : assert.rejects(put, { name: "UnavailableError", code: "overloaded", outcome: "not_executed" }));
    assert.equal(requests.some(({ url }) => url.endsWith("late")), begins);
  });
}

for (const { timeout_ms: timeoutMs, pauses_ms: pausesMs } of cases.slow_responses) {
  test(`slow responses: ${pausesMs}`, async (t) => {
    const clock = stopClock(t);
    const { address, server } = await serve(t, [undefined, "bad_request"]);
    const db = await open(t, address, { timeoutMs });
    t.mock.method(globalThis, "setTimeout", ((original) => (callback, ms) => original(callback, ms / 10))(setTimeout));
    const get = db.get("k").catch(String);
    const [, response] = await once(server, "request");
    response.setHeader("etag", '"7"').setHeader("content-length", pausesMs.length);
    for (const ms of pausesMs) {
      clock.now += ms;
      await sleep(ms / 10);
      await new Promise((resolve) => response.write("v", resolve));
      for (let i = 0; i < 5; i++) await setImmediate(); // The client reads the part.
    }
    assert.equal(`${await get}`, "v".repeat(pausesMs.length));
  });
}

for (const { puts, responses, requests: expected } of cases.sessions) {
  test(`sessions: ${responses}`, async (t) => {
    const { address, requests } = await serve(t, responses);
    const db = await open(t, address);
    for (let i = 0; i < puts; i++) await db.put("k", "v").catch(() => {});
    assert.deepEqual(writeIds(requests), expected);
    const firsts = (list) => list.map((item) => list.indexOf(item));
    assert.deepEqual(firsts(requests.map(({ headers }) => headers["trilith-nonce"])), firsts(expected));
  });
}
