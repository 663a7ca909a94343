// Failures that a real cluster does not produce at will.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { inspect } from "node:util";
import { createXXHash128 } from "hash-wasm";
import { AccessError, ClusterChangedError, CompactedError, connect, LostError, UnavailableError } from "trilith";
import { cases, collect, internal, open, serve, serveNamed, serveQueue, stopClock, writeIds } from "./helpers.js";

const { Renewals, RENEWALS_MAX } = await internal("renewals");
const { Retries } = await internal("retries");
const { loadSettings } = await internal("settings");
const { Transport } = await internal("transport");
const { SILENCE_MS, Watch } = await internal("watch");

const TOKEN = `trl_${"5a".repeat(32)}`;
const CLOSED_PORT = "127.0.0.1:1";
const SHARDS = { body: { tablets: [{ tablet: 1 }] } };
const NO_SHARDS = { body: { tablets: [] } };
const errorLine = (code) => `${JSON.stringify({ error: { code, message: "test" } })}\n`;
const COMPACTED = { status: 410, body: errorLine("compacted") };

// ---- calls ----

test("invalid arguments are refused before anything is sent", async (t) => {
  const db = await open(t, CLOSED_PORT);
  for (const call of [
    () => db.get(""), () => db.get("\ud800"), () => db.put("k"), () => db.put("k", {}), () => db.put("k", NaN),
    () => db.put("k", "v", { ifRevison: 1 }), () => db.put("k", "v", { contentType: "a/b\r\nc: d" }),
    () => db.put("k", "v", { lease: {} }), () => db.incr("k", 2 ** 53), () => db.scan("prefix").next(),
    () => db.txn({ when: [] }), () => db.lock("k", { ttl: 0.5 }), () => connect("a:1", { timeoutMs: Infinity }),
    () => db.put("k", 2 ** 60), () => db.put("k", "v", { ifRevision: undefined }),
    () => db.transact(() => {}, { lock: undefined }),
  ]) await assert.rejects(call, TypeError, String(call));
});

test("the token is in no error and no inspection, and a port without TLS does not get it", async (t) => {
  const { address, requests } = await serve(t, ["ok"]);
  const db = await open(t, address, { token: TOKEN });
  const calls = [db.put("k", "v"), connect(TOKEN), connect("a:1", { ca: TOKEN }), connect("a:1", { token: `${TOKEN}x` })];
  const errors = await Promise.all(calls.map((call) => call.then(assert.fail, (error) => error)));
  assert.deepEqual([errors[0].code, errors[0].outcome, requests], ["tls_failed", "not_executed", []]);
  assert.doesNotMatch(inspect([db, errors], { depth: null, showHidden: true }), /5a5a/);
});

test("a token goes beyond loopback without TLS only on request", async (t) => {
  t.after(() => delete process.env.TRILITH_ALLOW_PLAIN_TOKEN);
  writeFileSync("token", TOKEN);
  const refusal = /allowPlainToken.*TRILITH_ALLOW_PLAIN_TOKEN=yes/;
  for (const host of ["db.test", "192.0.2.1", "127.0.0.1.test", "localhost.test", "127.1", "[::]", "[::ffff:127.0.0.1]"]) {
    for (const identity of [{ token: TOKEN }, { tokenFile: "token" }]) {
      await assert.rejects(connect(`https://a.test,http://${host}`, identity), refusal, host);
    }
  }
  await open(t, "http://127.9.0.1,http://LocalHost,http://[::1],http://[0:0::1],db.test:1", { token: TOKEN });
  await open(t, "http://db.test");
  await open(t, "http://db.test", { token: TOKEN, allowPlainToken: true });
  await assert.rejects(connect("http://db.test", { token: TOKEN, allowPlainToken: "no" }), TypeError);
  for (const text of ["", "no", "false", "0", "maybe"]) {
    process.env.TRILITH_ALLOW_PLAIN_TOKEN = text;
    await assert.rejects(connect("http://db.test", { token: TOKEN }), text === "maybe" ? /must be yes/ : refusal);
  }
  for (const text of ["yes", "true", "1"]) {
    process.env.TRILITH_ALLOW_PLAIN_TOKEN = text;
    await open(t, "http://db.test", { token: TOKEN });
    await assert.rejects(connect("http://db.test", { token: TOKEN, allowPlainToken: false }), refusal);
  }
});

test("a write that reaches no node is not executed", async (t) => {
  const db = await open(t, CLOSED_PORT, { timeoutMs: 100 });
  await assert.rejects(db.put("k", "v"), { name: "UnavailableError", outcome: "not_executed" });
});

test("a silent node is left for the next endpoint, where later calls begin", async (t) => {
  const [silent, healthy] = [await serve(t, []), await serve(t, () => "ok")];
  const db = await open(t, [silent.address, healthy.address]);
  await db.put("k", "v");
  await db.put("k", "v");
  assert.deepEqual(writeIds([...silent.requests, ...healthy.requests]), ["a1", "a1", "b1"]);
});

test("a slow upload is not abandoned", async (t) => {
  const partBytes = 16 << 20; // More than the buffers of the kernel.
  const clock = stopClock(t);
  const { address } = await serve(t, async (request) => {
    let bytes = 0;
    for await (const { length } of request) {
      if ((bytes += length) % partBytes >= length) continue;
      await sleep(30);
      clock.now += 30;
    }
    return "ok";
  });
  const transport = new Transport(await loadSettings(address, {}));
  t.after(() => transport.close());
  const request = { method: "PUT", path: "/", body: Buffer.alloc(3 * partBytes + 1) };
  assert.equal((await transport.endpoints[0].send(request, 70, 1000)).status, 200);
});

test("a connection is reused, but not after a 5xx response", async (t) => {
  const { address, requests } = await serve(t, ["overloaded", "no_leader", "ok"]);
  await (await open(t, address)).put("k", "v");
  assert.deepEqual(requests.map(({ socket }) => socket === requests[0].socket), [true, true, false]);
});

test("a retry does not outlive the idempotency record, and a refused write is not retried at the deadline", () => {
  for (const [mayBeExecuted, last] of [[true, 30_000], [false, 99_500]]) {
    const retries = new Retries(true, 100_000, 2000, 0);
    const failure = { code: "test", message: "test", mayBeExecuted, isRetryable: true };
    retries.record(failure, 0);
    assert.equal(retries.pauseMs(failure, 3, last - 1, last - 1), 0);
    assert.throws(() => retries.pauseMs(failure, 3, last, last), UnavailableError);
  }
});

test("an aborted write has an unknown outcome, and its session is abandoned", async (t) => {
  const { address, requests, server } = await serve(t, ["ok", undefined, "ok"]);
  const db = await open(t, address);
  const controller = new AbortController();
  await db.put("k", "v");
  server.once("request", () => controller.abort());
  await assert.rejects(db.put("k", "v", { signal: controller.signal }), { code: "aborted", outcome: "unknown" });
  await db.put("k", "v");
  assert.deepEqual(writeIds(requests), ["a1", "a2", "b1"]);
});

test("a session ends with its idle connection, also if the process was suspended meanwhile", async (t) => {
  const { address, requests } = await serve(t, () => "ok");
  const db = await open(t, address);
  for (let i = 0; i < 2; i++) await db.put("k", "v");
  for (const { socket } of requests) socket.destroy();
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150);
  await db.put("k", "v");
  assert.equal(writeIds(requests.slice(1))[1], "b1");
});

test("a name is resolved again after a failure", async (t) => {
  const { name, ips } = await serveNamed(t, [({ url }) => (url.endsWith("first") ? "ok" : "no_leader"), ["ok"]]);
  const later = ips.pop();
  const db = await open(t, name, { timeoutMs: 30_000 });
  await db.get("first");
  ips[0] = later;
  await db.get("second");
});

test("a token that stays invalid is retried only for a while", async (t) => {
  const { address, requests } = await serve(t, () => (requests.length === 1 ? "ok" : "unauthenticated"));
  t.mock.method(performance, "now", () => 1000 * requests.length);
  writeFileSync("token", TOKEN);
  const db = await open(t, `http://${address}`, { tokenFile: "token" });
  await db.get("k");
  for (const count of [5, 6]) {
    await assert.rejects(db.get("k"), AccessError);
    assert.equal(requests.length, count);
  }
});

test("a token file is UTF-8, with or without a byte-order mark", async (t) => {
  const { address, requests } = await serve(t, () => "ok");
  writeFileSync("token", `\ufeff${TOKEN}\r\n`, "utf16le");
  await assert.rejects(async () => open(t, `http://${address}`, { tokenFile: "token" }), /iconv -f UTF-16/);
  writeFileSync("token", `\ufeff${TOKEN}\r\n`);
  await (await open(t, `http://${address}`, { tokenFile: "token" })).get("k");
  assert.equal(requests[0].headers.authorization, `Bearer ${TOKEN}`);
});

test("64 calls are in progress at once, and close ends them and those that wait", async (t) => {
  const { address, requests } = await serve(t, () => {
    if (new Set(requests.map(({ url }) => url)).size === 64) db.close();
  });
  const db = await open(t, address);
  const errors = await Promise.all(Array.from({ length: 70 }, (_, i) => db.put(`${i}`, "v").catch((error) => error)));
  errors.forEach(({ code, outcome }, i) => assert.deepEqual([code, outcome], ["closed", i < 64 ? "unknown" : "not_executed"]));
});

test("the page of another server is no result", async (t) => {
  const db = await open(t, (await serve(t, ({ url }) => ({ status: url.endsWith("x") ? 404 : 200, body: "<p>\n" }))).address);
  await assert.rejects(db.get("x"), { code: "http_404" });
  await assert.rejects(db.delete("k"), { code: "bad_response", outcome: "unknown" });
  for (const call of [() => db.get("k"), () => db.watch()]) await assert.rejects(call, { code: "bad_response" });
});

test("the JSON of another server does not confirm a deletion", async (t) => {
  const db = await open(t, (await serve(t, () => ({ body: {} }))).address);
  for (const call of [() => db.delete("k"), () => db.deleteRange({ prefix: "k" })]) {
    await assert.rejects(call, { code: "bad_response", outcome: "unknown" });
  }
});

test("a transaction whose function does not await a read commits nothing", async (t) => {
  const { address, requests } = await serve(t, [SHARDS, "ok"]);
  const db = await open(t, address);
  let forgotten;
  await assert.rejects(db.transact((txn) => {
    txn.delete("a");
    forgotten = txn.get("b").then((value) => txn.put("c", value));
  }), TypeError);
  await assert.rejects(forgotten, { code: "closed" });
  assert(requests.every(({ method }) => method === "GET"));
});

test("a transaction succeeds without its results, and gives up after 100 conflicts", async (t) => {
  const { address, requests } = await serve(t, () => ({ body: { succeeded: requests.length === 1, revision: 0, results: null } }));
  const db = await open(t, address);
  t.mock.method(Math, "random", () => 0);
  await db.transact((txn) => txn.incr("k"));
  await assert.rejects(db.transact((txn) => txn.incr("k")), { name: "ConflictError" });
  assert.equal(requests.length, 101);
});

const atRevision = (revision, reply) => ({ ...reply, headers: { ...reply.headers, "trilith-revision": revision } });

test("a transaction reads at the revision of its first read, even if that key is absent", async (t) => {
  const { ok } = cases.responses;
  for (const first of [ok, { status: 404, body: errorLine("not_found") }]) {
    const { address, requests } = await serve(t, [NO_SHARDS, atRevision(8, first), atRevision(9, ok), "ok"]);
    await (await open(t, address)).transact(async (txn) => {
      await Promise.all([txn.get("a"), txn.get("b")]);
      await txn.get("c");
    });
    assert.deepEqual(requests.slice(1).map(({ url }) => url), ["/v1/kv/a", "/v1/kv/b?at=8", "/v1/kv/c?at=8"]);
  }
});

for (const [name, keys, replies] of [
  ["after the loss of its position", "ab", [atRevision(7, cases.responses.ok), COMPACTED, "ok"]],
  ["if the first response has no revision", "ab", ["ok", "ok"]],
  ["if the first read is refused", "xab", [atRevision(7, cases.responses.bad_request), "ok", "ok"]],
]) {
  test(`each read of a transaction is checked ${name}`, async (t) => {
    const run = (succeeded) => [...replies, { body: { succeeded, revision: 9, results: [] } }];
    const script = [NO_SHARDS, ...run(false), ...run(true)];
    const { address, requests } = await serve(t, script);
    let endsCount = 0;
    await (await open(t, address)).transact(async (txn) => {
      for (const key of keys) await (key === "x" ? assert.rejects(txn.get(key), { code: "bad_request" }) : txn.get(key));
      endsCount++;
    });
    assert.deepEqual([endsCount, requests.length], [1, script.length]);
  });
}

test("the wait of a read for its turn does not abort a transaction", async (t) => {
  const clock = stopClock(t);
  const replies = { "/v1/tablets": SHARDS, "/v1/txn": { body: { succeeded: true, revision: 9, results: [] } } };
  const { address, behindOthers } = await serveQueue(t, clock, ({ url }) => replies[url] ?? "ok");
  const db = await open(t, address);
  t.mock.method(globalThis, "setTimeout", (callback) => setInterval(callback, 2 ** 30).unref()); // No attempt times out.
  await db.transact(async (txn) => {
    clock.now += 30_000;
    for (const key of "ab") await behindOthers(() => db.get("other"), () => txn.get(key), 18_000);
  });
});

for (const [name, groups, thenMs] of [
  ["concurrent waits extend a transaction only once", ["abcdefgh"], 60_001],
  ["waits extend a transaction to at most twice the timeout", "abcdefgh", 0],
]) {
  test(name, async (t) => {
    const clock = stopClock(t);
    const replies = { "/v1/tablets": SHARDS, "/v1/txn": { body: { succeeded: true, revision: 9, results: [] } } };
    const { address, behindOthers } = await serveQueue(t, clock, ({ url }) => replies[url] ?? "ok");
    const db = await open(t, address);
    t.mock.method(globalThis, "setTimeout", (callback) => setInterval(callback, 2 ** 30).unref()); // No attempt times out.
    await assert.rejects(db.transact(async (txn) => {
      for (const keys of groups) {
        await behindOthers(() => db.get("other"), () => Promise.all([...keys].map((key) => txn.get(key))), 18_000);
      }
      clock.now += thenMs;
      await txn.get("a");
    }), { name: "ConflictError", code: "timeout" });
  });
}

// ---- routing ----

const { Pool } = await internal("pool");
const { HOPS_MIN } = await internal("routes");
const CLOSING = { ...cases.responses.ok, headers: { ...cases.responses.ok.headers, connection: "close" } };

for (const [name, cluster, reply, options, expected] of [
  ["is checked once and then used", "1", "ok", {}, "GET PUT PUT"],
  ["is checked on each connection", "1", CLOSING, {}, "GET PUT GET PUT"],
  ["of another cluster gets no key", "2", "ok", {}, "GET"],
  ["is avoided after a failure", "1", "lost", {}, "GET PUT"],
  ["cannot deny a request finally", "1", "unauthenticated", {}, "GET PUT PUT"],
  ["gets no token without TLS", "1", "ok", { token: TOKEN }, ""],
  ["is not used without routing", "1", "ok", { routing: false }, ""],
]) {
  test(`a leader ${name}`, async (t) => {
    const node = (id, other) => serve(t, ({ url }) => (url === "/v1/tablets" ? { body: { cluster_id: id } } : other));
    const leader = await node(cluster, reply);
    const endpoint = await node("1", { ...cases.responses.ok, headers: { "trilith-leader": leader.address } });
    const db = await open(t, `http://${endpoint.address}`, options);
    const probe = t.mock.method(Pool.prototype, "probe");
    for (let i = 0; i < HOPS_MIN + 3; i++) {
      await db.put("k", "v");
      await probe.mock.calls[0]?.result;
    }
    assert.equal(leader.requests.map(({ method }) => method).join(" "), expected);
    if (reply === "lost") assert.deepEqual(writeIds([leader.requests[1], endpoint.requests.at(-2)]), ["a10", "a10"]);
  });
}

test("no call waits for a silent leader", async (t) => {
  const leader = await serve(t, []);
  const headers = { "trilith-data-leader": leader.address };
  const endpoint = await serve(t, () => ({ ...cases.responses.ok, headers }));
  const db = await open(t, endpoint.address);
  const send = t.mock.method(Pool.prototype, "send");
  while (leader.requests.length === 0) await db.put("k", "v");
  await db.put("k", "v");
  assert(send.mock.calls.every((call) => call.this.address.name === endpoint.address));
});

const FOLLOWER_VALUE = { body: "v", headers: { etag: '"7"', "trilith-leader": CLOSED_PORT } };
const ABSENT = { status: 404, body: { error: { code: "not_found", message: "test", outcome: "not_executed" } } };

for (const [name, reply, expected, methods] of [
  ["serves a get", FOLLOWER_VALUE, "v", "PUT"],
  ["reports an absent key finally", ABSENT, undefined, "PUT"],
  ...["lost", "no_leader", "unauthenticated", undefined].map((failure) =>
    [`leaves a get to the leader if it is ${failure ?? "silent"}`, failure, "leader", "GET PUT"]),
]) {
  test(`a follower ${name}, and names no leader`, async (t) => {
    const follower = await serve(t, [{ body: { cluster_id: "1" } }, reply]);
    const leader = await serve(t, ({ url, method }) => {
      if (url.endsWith("other")) return undefined;
      return method === "GET" ? { ...FOLLOWER_VALUE, headers: { etag: '"7"' }, body: "leader" } : "ok";
    });
    const transport = new Transport(await loadSettings(leader.address, { timeoutMs: 600_000 }), await createXXHash128());
    t.after(() => transport.close());
    if (reply) stopClock(t); // A busy machine must not end the wait for the follower.
    const { cluster } = transport;
    cluster.longId = "1";
    cluster.routes.replicas.learn(Array(24).fill({ leader: leader.address, replicas: [follower.address] }));
    const probe = t.mock.method(Pool.prototype, "probe");
    const { leader: busy } = cluster.routes.replicas.choose(1, 0);
    busy.getsCount++;
    assert.equal(cluster.routes.replicas.choose(1, 0).follower, undefined);
    busy.getsCount--;
    await probe.mock.calls[0].result;
    const key = Buffer.from("k");
    const call = (method, path) => transport.call({ method, path, key, isGet: method === "GET" }, ({ body }) => `${body}`);
    void call("GET", "/v1/kv/other").catch(() => {});
    assert.equal(await call("GET", "/v1/kv/k").catch((error) => assert.equal(error.code, "not_found")), expected);
    assert.equal(cluster.routes.find(key, performance.now()), undefined);
    await call("PUT", "/v1/kv/k");
    assert.equal(leader.requests.filter(({ url }) => url === "/v1/kv/k").map(({ method }) => method).join(" "), methods);
  });
}

// ---- watches ----

const item = (key) => ({ op: "put", key, value: "v", revision: 1, version: 1 });
const line = (position, ...keys) => `${JSON.stringify({ position: `${position}`, events: keys.map(item) })}\n`;

test("a watch resumes after its last complete line, whatever has interrupted it", async (t) => {
  const { address, requests } = await serve(t, [
    { body: line(1) + line(2, "a") + line(3, "b", "c").slice(0, -9) },
    "no_leader",
    { body: line(2) + line(3, "b", "c") + errorLine("stopping") },
    { body: line(3), stays: true },
    { body: line(3) + line(4, "d"), stays: true },
  ]);
  const watch = await new Watch(new Transport(await loadSettings(address, {})), {}, {}, 1500).open();
  const seen = [];
  for await (const { key } of watch) if (seen.push(`${key}${watch.position}`) === 4) watch.close();
  assert.deepEqual(seen, ["a2", "b2", "c3", "d4"]);
  assert.deepEqual(requests.map(({ url }) => url.split("since=")[1]), [undefined, "2", "2", "3", "3"]);
});

test("a watch that is not read survives the end of its connection, and has a bounded backlog", async (t) => {
  for (const count of [3, 4, 5, 200]) {
    const { address, server } = await serve(t, []);
    server.on("request", ({ url, socket }) => {
      const since = Number(url.split("since=")[1]);
      socket.write(`HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n${line(since)}`);
      for (let i = since + 1; i <= count; i++) socket.write(line(i, `${i}`.padEnd(40_000)));
      if (count < 200) socket.end();
    });
    const closed = new Promise((resolve) => server.once("connection", (socket) => socket.on("close", resolve)));
    const transport = new Transport(await loadSettings(address, {}));
    const watch = await new Watch(transport, { since: "0" }, {}, 3_600_000).open();
    await closed;
    (await collect(watch, count)).forEach(({ key }, i) => assert.equal(Number(key), i + 1));
  }
});

test("a watch outlasts an outage that is longer than the timeout", async (t) => {
  const { address } = await serve(t, [{ body: line(1) }, "no_leader", { body: line(1) + line(2, "a") }]);
  const watch = await (await open(t, address)).watch();
  let now = performance.now();
  t.mock.method(performance, "now", () => (now += 40_000));
  assert.equal((await collect(watch, 1)).length, 1);
});

test("a lost watch ends the sessions, but a closed watch does not", async (t) => {
  const lasting = { body: line(1) + line(2, "a"), stays: true };
  const { address, requests } = await serve(t, ["ok", lasting, "ok", { body: line(1) }, lasting, "ok"]);
  const db = await open(t, address);
  for (let i = 0; i < 3; i++) {
    if (i > 0) await collect(await db.watch({}), 1);
    await db.put("k", "v");
  }
  assert.equal(writeIds(requests).join(" "), "a1 - a2 - - b1");
});

test("a watch and a waiter outlast a TLS failure, unless it is their first result", async (t) => {
  const { address } = await serve(t, [{ body: line(1) }, { body: line(1) + line(2, "a") }, "ok", "lock_held", "created"]);
  const db = await open(t, address);
  const { mock } = t.mock.method(Transport.prototype, "call");
  for (const index of [1, 3, 6]) mock.mockImplementationOnce(() => Promise.reject(new AccessError("tls_failed", "")), index);
  await collect(await db.watch({}), 1);
  await assert.rejects(db.lock("k"), AccessError);
  assert((await db.lock("k", { ttl: 1000 })).held);
});

test("a watch is compacted only after every endpoint has said so", async (t) => {
  for (const reply of [COMPACTED, { body: line(1) + errorLine("compacted") }]) {
    const nodes = [await serve(t, [reply]), await serve(t, [reply])];
    const db = await open(t, nodes.map(({ address }) => address));
    await assert.rejects(db.watch({ since: "1" }).then(collect), CompactedError);
    assert.deepEqual(nodes.map(({ requests }) => requests.length), [1, 1]);
  }
});

test("a mirror reloads after compacted, and reports a permanent error", async (t) => {
  const { address, requests } = await serve(t, [
    { body: line(1) }, page("old"), COMPACTED, { body: line(8) + line(9, "added") }, page("new"), "unauthenticated",
  ]);
  const mirror = await (await open(t, address)).mirror();
  const states = [];
  await assert.rejects(async () => {
    for await (const copy of mirror.updates()) states.push([...copy].join(" "));
  }, AccessError);
  assert.deepEqual([states[0], states.at(-1)], ["old,v", "added,v new,v"]);
  assert.match(requests[4].url, /at=8/);
  assert.throws(() => mirror.get("new"), AccessError);
});

// ---- scans and mirrors ----

function page(key, next = null, revision = 5) {
  return { body: { items: [item(key)], next }, headers: { "trilith-revision": revision } };
}

const positionsOf = (requests) => requests.map(({ url }) => /at=([^&]*)/.exec(url)?.[1]);

test("the first page of a scan sets the position of the others", async (t) => {
  const { address, requests } = await serve(t, [page("a", "a"), page("b", "b", 6), COMPACTED]);
  const scan = (await open(t, address)).scan({ consistency: "linearizable" });
  await assert.rejects(collect(scan), { name: "CompactedError", message: /trilith backup.*independentPages/ });
  assert.deepEqual(positionsOf(requests), [undefined, "5", "5"]);
  assert.deepEqual(requests.map(({ headers }) => headers["trilith-keep-history"]), ["true", undefined, undefined]);
  assert.doesNotMatch(requests[1].url, /consistency/);
});

test("only one page is wasted with shards", async (t) => {
  const atCheckpoint = [{ body: { position: "1.2" } }, page("b", null, 0)];
  const { address, requests } = await serve(t, [page("a", null, 0), ...atCheckpoint, ...atCheckpoint]);
  const db = await open(t, address);
  for (let i = 0; i < 2; i++) assert.equal(`${(await collect(db.scan())).map(({ key }) => key)}`, "b");
  assert.deepEqual(positionsOf(requests), [undefined, undefined, "1.2", undefined, "1.2"]);
});

test("local and independent pages have no position", async (t) => {
  for (const options of [{ consistency: "local" }, { independentPages: true }]) {
    const { address, requests } = await serve(t, [page("a", "a", 0), page("b")]);
    await collect((await open(t, address)).scan(options));
    assert.deepEqual(positionsOf(requests), [undefined, undefined]);
  }
});

// The key `a` is in tablet 22, and `stone` is in tablet 10.
const cut = (a, stone) => Array.from({ length: 24 }, (_, i) => ({ 22: a, 10: stone })[i + 1] ?? 1).join(".");
const checkpoint = (a, stone) => ({ body: { position: cut(a, stone) } });

function shardedStream(...lines) {
  const body = lines.map(([a, stone, key]) => {
    const revision = key === "a" ? a : stone;
    const events = key ? [{ ...item(key), value: `${revision}`, revision }] : [];
    return `${JSON.stringify({ position: cut(a, stone), events })}\n`;
  });
  return { body: body.join(""), stays: true };
}

test("a mirror publishes exactly the changes up to a checkpoint", async (t) => {
  const stream = shardedStream([1, 1], [2, 1, "a"], [3, 1, "a"], [3, 2, "stone"], [3, 3, "stone"]);
  const { address, requests } = await serve(t, [stream, checkpoint(1, 1), page("a"), checkpoint(2, 2), checkpoint(3, 3)]);
  const states = [];
  for await (const copy of (await (await open(t, address)).mirror()).updates()) {
    if (states.push([...copy].join(" ")) === 3) break;
  }
  assert.deepEqual([states, requests.length], [["a,v", "a,2 stone,2", "a,3 stone,3"], 5]);
});

test("without checkpoints a mirror keeps its copy, and is not connected", async (t) => {
  const clock = stopClock(t);
  const replies = [shardedStream([1, 1], [2, 1, "a"]), checkpoint(1, 1), page("a"), "no_leader"];
  const { address, requests, server } = await serve(t, () => {
    if (replies.length === 1) clock.now += 60_000;
    return replies.shift();
  });
  const mirror = await (await open(t, address)).mirror();
  while (requests.length < 5) await once(server, "request");
  assert.deepEqual([`${mirror.get("a")}`, mirror.connected], ["v", false]);
});

test("a mirror of one tablet needs no checkpoint", async (t) => {
  const { address, requests } = await serve(t, [shardedStream([1, 1], [2, 1, "a"]), page("a")]);
  for await (const copy of (await (await open(t, address)).mirror({ prefix: "{a}" })).updates()) {
    if (`${copy.get("a")}` === "2") break;
  }
  assert.equal(requests.length, 2);
});

// ---- changes of the cluster ----

function ofCluster(id, reply) {
  const response = cases.responses[reply] ?? reply;
  return { ...response, headers: { ...response.headers, "trilith-cluster": id } };
}

const [OLD, NEW] = [ofCluster("a", "ok"), ofCluster("b", "ok")];
const REFUSAL = ofCluster("b", { status: 410, body: errorLine("wrong_cluster") });
const intendedBy = (requests) => requests.map(({ headers }) => headers["trilith-intended-cluster"]);

test("an unavailable node of the own cluster prevents a change", async (t) => {
  const own = await serve(t, [OLD, ofCluster("a", "no_leader"), ofCluster("a", "no_leader"), OLD]);
  const other = await serve(t, [REFUSAL, REFUSAL]);
  const db = await open(t, [own.address, other.address]);
  for (let i = 0; i < 2; i++) await db.put("k", "v");
  assert.deepEqual(intendedBy(other.requests), ["a", "a"]);
});

test("the round before a change may span several calls", async (t) => {
  const clock = stopClock(t);
  const nodes = [
    await serve(t, [OLD, REFUSAL, NEW]),
    await serve(t, () => (clock.now += 60_000) && "lost"),
    await serve(t, () => "lost"),
  ];
  const db = await open(t, nodes.map(({ address }) => address));
  await db.put("k", "v");
  for (const error of [UnavailableError, ClusterChangedError]) await assert.rejects(db.get("k"), error);
  await db.put("k", "v");
  assert.deepEqual(intendedBy(nodes[0].requests), [undefined, "a", "b"]);
});

test("an unknown write stays unknown, and is not repeated in the new cluster", async (t) => {
  const { address, requests } = await serve(t, [OLD, "lost", REFUSAL, NEW]);
  const db = await open(t, address);
  await db.get("k");
  await assert.rejects(db.put("k", "v"), { name: "ClusterChangedError", outcome: "unknown" });
  await db.get("k");
  assert.deepEqual(intendedBy(requests), [undefined, "a", "a", "b"]);
});

test("a transaction and a scan do not continue in the new cluster", async (t) => {
  const replies = [ofCluster("a", page("a", "a")), NO_SHARDS, atRevision(7, OLD), REFUSAL];
  const { address, requests } = await serve(t, replies);
  const db = await open(t, address);
  const scan = db.scan();
  await scan.next();
  await assert.rejects(db.transact(async (txn) => {
    txn.put("k", await txn.get("k"));
    await assert.rejects(txn.get("other"), ClusterChangedError);
  }), ClusterChangedError);
  await assert.rejects(scan.next(), ClusterChangedError);
  assert.equal(requests.length, 4);
});

test("a position of another cluster changes nothing", async (t) => {
  const db = await open(t, (await serve(t, [NEW, REFUSAL, NEW])).address);
  const lock = await db.tryLock("k", { ttl: 1000 });
  await assert.rejects(db.get("k", { at: "7@a" }), ClusterChangedError);
  await db.get("k");
  assert(lock.held);
});

// ---- locks ----

test("a silent node gets a bounded number of renewals", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const { address, requests } = await serve(t, ({ url }) => {
    now = 20_000; // A late grant is renewed at once.
    if (requests.length === 200 + 64) db.close();
    return url === "/v1/leases/8" ? undefined : { body: { lease: "8" } };
  });
  const db = await open(t, address);
  t.mock.method(globalThis, "setTimeout", (callback) => setInterval(callback, 2 ** 30).unref()); // No attempt times out.
  await Promise.all(Array.from({ length: 200 }, () => assert.rejects(db.lease({ ttl: 30 }), { code: "closed" })));
  assert.equal(new Set(requests.map(({ socket }) => socket)).size, 64);
});

test("a renewal that has waited until its expiry is near is refused", async (t) => {
  const clock = stopClock(t);
  const { address, behindOthers } = await serveQueue(t, clock, () => "ok");
  const transport = new Transport(await loadSettings(address, {}));
  t.after(() => transport.close());
  const renew = (path, expiresAt) => transport.call({ method: "POST", path, urgentTtl: 100, expiresAt }, () => {});
  await assert.rejects(behindOthers(() => renew("/other", 100_000), () => renew("/", 910), 900), { code: "overloaded" });
  await renew("/", 910); // Without a wait, the renewal gets its chance.
});

test("the renewal with the earliest deadline is next, and other tablets do not wait", async () => {
  const [renewals, admitted, server] = [new Renewals(), [], new EventTarget()];
  const response = once(server, "response");
  const renew = (tablet, deadline) => renewals.run(tablet, deadline, undefined, () => admitted.push(deadline) && response);
  const first = Array(RENEWALS_MAX).fill(0);
  const calls = [...[...first, 3, 1, 2].map((deadline) => renew(1, deadline)), renew(2, 9)];
  await setImmediate();
  assert.deepEqual(admitted, [...first, 9]);
  server.dispatchEvent(new Event("response"));
  await Promise.all(calls);
  assert.deepEqual(admitted, [...first, 9, 1, 2, 3]);
});

/** Returns the ids in the requests with op=lock. */
const holdersOf = (requests) => requests.flatMap(({ url }) => /op=lock.*holder=(\w+)/.exec(url)?.[1] ?? []);

test("a free lock takes one request, and its release another", async (t) => {
  const { address, requests } = await serve(t, ["created", "ok"]);
  await (await open(t, address)).withLock("k", ({ fence }) => assert.equal(fence, 7n), { ttl: 30 });
  const first = `/v1/kv/k?op=lock&ttl=30&holder=${holdersOf(requests)[0]}&wait=10000ms`;
  assert.deepEqual(requests.map(({ url }) => url), [first, "/v1/kv/k?op=unlock"]);
});

test("a wait keeps its id, and replaces it when it gets the lock", async (t) => {
  const { address, requests } = await serve(t, ["lock_held", "lost", "ok", { headers: { ETag: '"9"' }, body: {} }]);
  const lock = await (await open(t, address)).lock("k", { ttl: 1000 });
  const [[first, ...others], { headers }] = [holdersOf(requests), requests.at(-1)];
  assert.deepEqual([lock.fence, headers["if-match"], others], [9n, '"7"', [first, first]]);
  assert(!headers["content-type"].includes(first));
});

test("a copy that is second to replace the id waits again", async (t) => {
  const { address, requests } = await serve(t, ["ok", "condition_failed", "created"]);
  await (await open(t, address)).lock("k", { ttl: 1000 });
  assert.equal(new Set(holdersOf(requests)).size, 2);
});

test("a client that gives up leaves the queue", async (t) => {
  const stop = new AbortController();
  const { address, requests } = await serve(t, ({ url }) => (url.includes("op=lock") ? stop.abort() : "ok"));
  await assert.rejects((await open(t, address)).lock("k", { signal: stop.signal }), { code: "aborted" });
  assert.equal(requests.at(-1).url, `/v1/kv/k?op=unlock&holder=${holdersOf(requests)[0]}`);
});

test("an older node gets a PUT and a DELETE", async (t) => {
  const { address, requests } = await serve(t, ["bad_request", "created", "bad_request", "ok"]);
  await (await open(t, address)).withLock("k", () => {});
  assert.deepEqual(requests.map(({ method }) => method), ["POST", "PUT", "POST", "DELETE"]);
});

test("a PUT whose response was lost is recognized only by its holder", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  for (const otherHolder of [undefined, "text/plain; holder=0123"]) {
    const stored = { ...cases.responses.ok, body: "db1" };
    const replies = ["bad_request", "lost", "bad_request", "condition_failed", stored];
    const stop = new AbortController();
    const { address } = await serve(t, async (request) => {
      if (replies[0] === "lost") {
        assert.equal((await collect(request)).join(""), "db1");
        stored.headers = { ...stored.headers, "Content-Type": otherHolder ?? request.headers["content-type"] };
        now += 60_000;
      }
      if (request.url.startsWith("/v1/watch")) stop.abort(); // The client has begun to wait.
      return replies.shift() ?? "ok";
    });
    const lock = (await open(t, address)).lock("k", { ttl: 1000, value: "db1", signal: stop.signal });
    assert.equal(await lock.then(({ fence }) => fence, () => undefined), otherHolder ? undefined : 7n);
  }
});

test("the age of a lock counts from the request, and a late grant is confirmed first", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const replies = ["ok", "condition_failed", "ok", "ok"];
  const { address } = await serve(t, () => {
    now += 20_000;
    return replies.shift();
  });
  const db = await open(t, address);
  assert.equal(await db.tryLock("k", { ttl: 30 }), undefined);
  const lock = await db.tryLock("k", { ttl: 30 });
  now += 9999;
  assert(lock.held);
  now += 1;
  assert(!lock.held && lock.signal.reason instanceof LostError);
});

test("a waiter leaves a silent node soon after its wait", async (t) => {
  const { address } = await serve(t, [undefined, "forbidden", "ok"]);
  const db = await open(t, address);
  await assert.rejects(db.lock("k", { ttl: 1, signal: AbortSignal.timeout(SILENCE_MS - 1000) }), AccessError);
});

test("a lock reports its loss while a renewal hangs", async (t) => {
  const { address } = await serve(t, ({ url }) => (url.includes("op=touch") ? undefined : "created"));
  t.mock.method(performance, "now", () => 0);
  const db = await open(t, address);
  await assert.rejects(db.withLock("k", ({ signal }) => once(signal, "abort"), { ttl: 1 }), LostError);
});
