// The data API against the secured cluster that the environment names.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";
import { AccessError, ClosedError, CompactedError, ConditionFailedError, LostError } from "trilith";
import { cases, collect, open } from "./helpers.js";

const { TEST_TRILITH, TEST_CERT, TEST_KEY } = process.env;
const BINARY = Buffer.from(Array.from({ length: 256 }, (_, i) => i));

describe("a cluster", { concurrency: true }, () => {
  test("keys and values stay the same bytes", async (t) => {
    const db = await open(t);
    for (const key of [...cases.escapes.map(({ bytes }) => Buffer.from(bytes)), BINARY, Buffer.alloc(4096, 0xfe)]) {
      for (const value of [BINARY, "", '{"value":1,"by":"2"}\\"revision":3'].map((each) => Buffer.from(each))) {
        await db.put(key, value);
        const [item] = await collect(db.scan({ start: key, limit: 1 }));
        const { results } = await db.txn({ if: [{ key, value }], then: [{ op: "get", key }] });
        assert.deepEqual([item.key, item.value, results[0].value, await db.get(key)], [key, value, value, value]);
      }
      assert.deepEqual([await db.delete(key), await db.delete(key), await db.get(key)], [true, false, undefined]);
    }
  });

  test("large values pass, and larger ones are refused", async (t) => {
    const db = await open(t);
    const value = Buffer.alloc(2 ** 20, "ö");
    const watch = await db.watch({ key: "large" });
    await db.put("large", value);
    assert(value.equals(await db.get("large")) && value.equals((await collect(watch, 1))[0].value));
    for (const bytes of [2 ** 20 + 1, 2 ** 25]) {
      await assert.rejects(db.put("large", Buffer.alloc(bytes)), { code: /too_large/, outcome: "not_executed" });
    }
  });

  test("a transaction has up to 1,024 conditions and operations", async (t) => {
    const db = await open(t);
    // These values need base64, so the request is larger than the largest value.
    const value = Buffer.alloc(1800, 0xff);
    const keys = Array.from({ length: 1024 }, (_, i) => `many/${i}`);
    const puts = keys.map((key) => ({ op: "put", key, value }));
    const { succeeded, results } = await db.txn({ if: keys.map((key) => ({ key, revision: 0 })), then: puts });
    assert.deepEqual([succeeded, results.length, await db.get(keys[1023])], [true, 1024, value]);
    await assert.rejects(db.txn({ then: [...puts, { op: "get", key: "many/0" }] }), /more than 1024 elements/);
    const larger = puts.map((put) => ({ ...put, value: Buffer.alloc(3600, 0xff) }));
    await assert.rejects(db.txn({ then: larger }), /more than 4194304 bytes/);
  });

  test("64-bit numbers stay exact", async (t) => {
    const db = await open(t);
    assert.equal(await db.incr("number", 2n ** 63n - 1n), 2n ** 63n - 1n);
    await assert.rejects(db.incr("number"), { code: "overflow", outcome: "not_executed" });
    const { results } = await db.txn({ then: [{ op: "incr", key: "number", by: -(2n ** 62n) - 1n }] });
    assert.equal(`${results[0].value}`, `${2n ** 62n - 2n}`);
    await assert.rejects(db.transact((txn) => {
      txn.put("number", `+${"0".repeat(20)}`);
      txn.incr("number");
    }), { code: "not_integer" });
  });

  test("a failed condition reports the revision for the next attempt", async (t) => {
    const db = await open(t);
    const revisionAfter = (ifRevision) => db.put("swapped", "v", { ifRevision }).catch((error) => error.revision);
    assert.equal(await revisionAfter(1n), 0n);
    const { revision } = await db.put("swapped", "v", { ifRevision: 0n });
    assert.equal(await revisionAfter(0n), revision);
  });

  test("a put keeps the expiry", async (t) => {
    const db = await open(t);
    const [key, keep] = ["{kept}", { keepExpiry: true }];
    const after = async (body) => {
      await db.transact(body);
      const { value, ttl, lease } = await db.getItem(key);
      return [`${value}`, lease ?? ttl > 0];
    };
    await assert.rejects(db.put(key, "a", keep), { code: "not_found" });
    assert.deepEqual(await after((txn) => (txn.incr(key, 1, { ttl: 600 }), txn.put(key, 2, keep))), ["2", true]);
    assert.deepEqual(await after((txn) => (txn.put(key, 1), txn.put(key, 3, keep))), ["3", false]);
    assert.deepEqual(await after((txn) => (txn.put(key, 3, keep), txn.incr(key, 1, { ttl: 600 }))), ["4", true]);
    await assert.rejects(after((txn) => (txn.delete(key), txn.put(key, 1, keep))), { code: "not_found" });

    const lease = await db.lease({ ttl: 600, tag: "kept" });
    assert(await db.touch(key, { lease }));
    await db.put(key, "b", keep);
    assert.deepEqual(await after((txn) => (txn.put(key, 4, keep), txn.incr(key))), ["5", lease.id]);
    await lease.revoke();
    assert.equal(await db.get(key), undefined);
  });

  test("conditions and metadata", async (t) => {
    const db = await open(t);
    await assert.rejects(db.put("list", "[]", { ifExists: true }), ConditionFailedError);
    const { revision } = await db.put("list", "[]", { ifRevision: 0, contentType: "application/json", ttl: 900 });
    for (const options of [{ ifExists: false }, { ifRevision: 0 }, { ifRevision: revision + 1n }]) {
      await assert.rejects(db.delete("list", options), ConditionFailedError);
    }
    const written = await db.append("list", 1, { ifRevision: revision, contentType: "application/json" });
    assert.deepEqual([await db.touch("list", 5000), await db.touch("none", 1)], [true, false]);
    const folders = await collect(db.scan({ prefix: "li", delimiter: "s" }));
    assert.deepEqual(folders.map(({ key, isFolder }) => [key.toString(), isFolder]), [["lis", true]]);
    for (const item of [await db.getItem("list", { consistency: "local" }), ...(await collect(db.scan({ prefix: "list" })))]) {
      assert.deepEqual([`${item.value}`, item.revision, item.contentType], ["[1]", written.revision, "application/json"]);
      assert(item.ttl > 1000);
    }
  });

  test("ranges of several pages, also at a checkpoint", async (t) => {
    const db = await open(t);
    const prefix = Buffer.from("{range}\xff", "latin1");
    const keys = Array.from({ length: 1100 }, (_, i) => Buffer.from([...prefix, i >> 8, i]));
    for (let i = 0; i < keys.length; i += 100) await db.transact((txn) => keys.slice(i, i + 100).map((key) => txn.incr(key)));
    const at = await db.checkpoint();
    assert.equal(await db.deleteRange({ prefix, end: keys[50] }), 50);
    const scan = async (options) => (await collect(db.scan({ prefix, ...options }))).map(({ key }) => key);
    assert.deepEqual(await scan({ at }), keys);
    assert.deepEqual(await scan({ reverse: true, limit: 1001, keysOnly: true }), keys.slice(99).reverse());
    assert.deepEqual([await db.count({ prefix }), await db.count({ prefix, at })], [1050, 1100]);
    for (const range of [{ prefix: "" }, { prefix, start: Buffer.alloc(0) }, { prefix, end: "" }]) {
      await assert.rejects(db.deleteRange(range), { code: "bad_request", message: /must not be empty/ });
    }
    await assert.rejects(db.get("k", { at: at.replace(/@.*/, "@0123456789abcdef") }), CompactedError);
  });

  test("two writes of a key in a transaction have the effect of separate writes", async (t) => {
    const db = await open(t);
    const writes = [["put", 5], ["put", 6, { ttl: 900 }], ["delete"], ["incr", 2], ["incr", 3, { ttl: 900 }], ["append", 7]];
    const state = (item) => item && [item.value, item.contentType, item.ttl > 0];
    for (const pair of writes.flatMap((first) => writes.map((second) => [first, second]))) {
      await Promise.all([db.put("separate", 1), db.put("merged", 1)]);
      for (const [op, ...rest] of pair) await db[op]("separate", ...rest);
      const merging = db.transact((txn) => {
        for (const [op, ...rest] of pair) txn[op]("merged", ...rest);
        return txn.get("merged");
      });
      if (pair.map(([op]) => op).sort().join() === "append,incr") {
        await assert.rejects(merging, TypeError);
      } else {
        assert.deepEqual(await merging, await db.get("separate"));
        assert.deepEqual(state(await db.getItem("merged")), state(await db.getItem("separate")), `${pair}`);
      }
    }
  });

  test("the result of a function is from one moment, whether the function writes, only reads or throws", async (t) => {
    const db = await open(t);
    const hasShards = (await db.checkpoint()).includes(".");
    for (const kind of ["writes", "reads", "throws"]) {
      let runs = 0;
      const result = await db.transact(async (txn) => {
        const a = await txn.get(`${kind}/a`);
        if (runs++ === 0) await db.transact((other) => ["a", "b"].map((name) => other.put(`${kind}/${name}`, 1)));
        const b = await txn.get(`${kind}/b`);
        if (kind === "writes") txn.incr("commits");
        if (kind === "throws") assert.deepEqual(a, b);
        return `${a} ${b}`;
      });
      assert.deepEqual([result, runs], hasShards || kind === "writes" ? ["1 1", 2] : ["undefined undefined", 1]);
    }
    await assert.rejects(db.transact((txn) => {
      txn.incr("commits");
      throw new RangeError();
    }), RangeError);
    const reads = await db.transact(async (txn) => [await txn.get("commits"), await db.incr("commits"), await txn.get("commits")]);
    assert.equal(reads.join(), "1,2,1");
    await assert.rejects((await db.transact((txn) => txn)).get("k"), ClosedError);
  });

  test("a lease and a lock outlive their TTL, and report their deletion", async (t) => {
    const db = await open(t);
    const [lease, lock] = [await db.lease({ ttl: 5, tag: "w" }), await db.lock("kept", { ttl: 5 })];
    await db.transact((txn) => txn.put("{w}", "v", { lease }));
    const watch = await db.watch({ key: "clock", previous: true });
    await db.put("clock", "v", { ttl: 7 });
    const [, expiry] = await collect(watch, 2);
    assert.deepEqual([expiry.expired, `${expiry.previous.value}`, lease.held, lock.held], [true, "v", true, true]);
    assert.equal((await db.getItem("{w}")).lease, lease.id);

    const losses = [lease, lock].map(({ signal }) => once(signal, "abort"));
    spawn(TEST_TRILITH, ["lease", "revoke", lease.id], { stdio: "ignore" });
    await assert.rejects(db.transact((txn) => db.delete("kept").then(() => txn.put("fenced", "v")), { lock }), LostError);
    assert.equal(await db.get("fenced"), undefined);
    const next = await db.lock("kept", { ttl: 600 });
    await Promise.all(losses);
    await assert.rejects(lock.release(), LostError);
    await assert.rejects(db.put("{w}", "v", { lease }), LostError);
    assert(next.fence > lock.fence);
    await next.release();
  });

  test("locks exclude each other and those of the command line", async (t) => {
    const db = await open(t);
    const options = { ttl: 600 };
    const holder = spawn(TEST_TRILITH, ["lock", "shared", "--", "sh", "-c", "echo held; cat"]);
    await once(holder.stdout, "data");
    assert.equal(await db.tryLock("shared"), undefined);
    await assert.rejects(db.lock("shared", { signal: AbortSignal.timeout(300) }), { code: "aborted" });
    const increment = async () => db.put("turns", Number((await db.get("turns")) ?? 0) + 1);
    const waiters = Array.from({ length: 5 }, () => db.withLock("shared", increment, options));
    holder.stdin.end();
    await Promise.all(waiters);
    assert.equal(`${await db.get("turns")}`, "5");
    await db.withLock("shared", async () => {
      const other = spawn(TEST_TRILITH, ["lock", "shared", "--timeout", "2s", "--", "true"]);
      assert([4, 5].includes((await once(other, "exit"))[0])); // The lock is held, or the node is too slow to say so.
    }, options);
  });

  // The process would not exit if a timer or a socket remained.
  test("close ends watches, mirrors, leases, locks and waiters", async (t) => {
    const db = await open(t);
    const held = [await db.lease({ ttl: 9000, tag: "c" }), await db.lock("closed", { ttl: 9000 })];
    const [watch, mirror] = [await db.watch({ key: "quiet" }), await db.mirror({ prefix: "quiet" })];
    const ends = [collect(watch), db.lock("closed")].map((call) => assert.rejects(call, ClosedError));
    assert(watch.connected && mirror.connected);
    db.close();
    await Promise.all([...ends, collect(mirror.updates())]);
    assert(!watch.connected && !mirror.connected && held.every(({ signal }) => signal.reason instanceof ClosedError));
  });

  test("credentials", async (t) => {
    const db = await open(t, undefined, { cert: TEST_CERT, key: TEST_KEY });
    await db.put("app/k", "v");
    await assert.rejects(db.put("k", "v"), AccessError);
    await assert.rejects((await open(t, undefined, { token: `trl_${"0".repeat(64)}` })).watch(), { code: "unauthenticated" });
    await assert.rejects((await open(t, undefined, { ca: TEST_CERT })).get("k"), { code: "tls_failed" });
  });
});
