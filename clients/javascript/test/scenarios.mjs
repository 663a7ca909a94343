// The programs that tests/system/clients/test_client_scenarios.py describes and runs.

import { once } from "node:events";
import { readSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "trilith";

const [name, ...words] = process.argv.slice(2);
const db = await connect(undefined, { timeoutMs: { wait: 1000, leases: Number(words[1]) * 1000 }[name] ?? 60_000 });

/** @param {Record<string, string>} links */
function link(links) {
  return db.txn({ then: Object.entries(links).map(([key, value]) => ({ op: "put", key, value })) });
}

/** @param {string | Buffer} from @param {string} to */
function transfer(from, to) {
  return db.txn({ then: [{ op: "incr", key: from, by: -1 }, { op: "incr", key: to }] });
}

async function walk() {
  await link({ head: "a", a: "b", b: "" });
  console.log(await db.transact(async (t) => {
    let path = "";
    for (let key = "head"; (key = `${await t.get(key)}`); ) {
      path += key;
      if (path === "ab") await link({ head: "b", b: "a", a: "" });
    }
    return path;
  }));
  const impatient = await connect(undefined, { timeoutMs: 500 });
  await impatient.transact(async (t) => {
    setImmediate(() => console.log("yielded"));
    t.put("a", "");
    for (;;) await t.get("a");
  }).catch((error) => console.log(error.code));
}

async function wait() {
  for (let i = 0; i < 2; i++) {
    const lock = await db.lock(words[0], { ttl: Number(words[1]) });
    console.log(`${lock.fence}`);
    await lock.release().catch(() => {}); // The timeout may be too short for a busy machine.
  }
}

async function contend() {
  for (;;) {
    const lock = await db.lock(words[0], { ttl: Number(words[1]) });
    const begin = process.hrtime.bigint();
    await sleep(20);
    const end = process.hrtime.bigint();
    if (lock.held) console.log(`${lock.fence} ${begin} ${end}`);
    await lock.release().catch(() => {}); // The lock may be lost.
  }
}

async function waits() {
  const take = () => db.withLock("taken", (lock) => lock.fence, { ttl: 60 });
  const fences = Promise.all(Array.from({ length: Number(words[0]) }, take));
  await once(process.stdin, "data");
  process.stdin.destroy();
  const other = await connect();
  await other.withLock("free", () => console.log("acquired"));
  other.close();
  console.log(new Set(await fences).size);
}

async function mirror() {
  const copy = await db.mirror({ prefix: "m/" });
  console.log(copy.size, [...copy].reduce((sum, [, value]) => sum + Number(value), 0));
  for (const state of ["stale", "current"]) {
    while (copy.connected === (state === "stale")) await sleep(50);
    console.log(state);
  }
  for await (const { size } of copy.updates()) if (size === 0) break;
}

async function leases() {
  const [length, ttl] = words.map(Number);
  const held = await Promise.all(Array.from({ length }, (_, i) => db.lease({ ttl, tag: `${i}` })));
  console.log("granted");
  await once(process.stdin.resume(), "end");
  console.log(held.filter((lease) => !lease.held).length);
}

async function count() {
  while (readSync(0, Buffer.alloc(64)) > 0) console.log(`${await db.incr("n")}`);
}

async function pages() {
  for (const options of [{}, { independentPages: true }]) {
    let total = 0;
    for await (const { key, value } of db.scan({ prefix: "account/", ...options })) {
      if (`${key}` === "account/0000") await transfer(key, "account/1099");
      total += Number(value);
    }
    console.log(total);
  }
}

async function sums() {
  /** @type {number[][]} */
  const [mirrored, scanned] = [[], []];
  const write = async () => {
    for (let i = 0; mirrored.length < 10; i++) await transfer(`account/000${i % 7}`, `account/000${7 + (i % 3)}`);
  };
  const writer = write();
  for await (const copy of (await db.mirror({ prefix: "account/" })).updates()) {
    mirrored.push([...copy].reduce((sum, [, value]) => sum + Number(value), 0));
    let total = 0;
    for await (const { value } of db.scan({ prefix: "account/" })) total += Number(value);
    if (scanned.push(total) === 10) break;
  }
  await writer;
  console.log(...new Set(mirrored));
  console.log(...new Set(scanned));
}

async function mirrors() {
  const copies = await Promise.all(Array.from({ length: Number(words[0]) }, () => db.mirror({ prefix: "account/" })));
  console.log("loaded");
  for (const copy of copies) for await (const { size } of copy.updates()) if (size === 0) break;
}

async function replaced() {
  /** @param {Promise<unknown>} call */
  const show = async (call) =>
    console.log(await call.then(String, ({ name, code }) => `${name.replace("Error", "")} ${code}`));
  const [lock, lease] = [await db.lock("lock", { ttl: 600 }), await db.lease({ ttl: 600, tag: "t" })];
  const [watch, copy] = [await db.watch({ key: "unchanged" }), await db.mirror({ prefix: "new" })];
  console.log("ready");
  for await (const { size } of copy.updates()) if (size > 0) break;
  console.log(lock.signal.aborted && !lease.held ? "lost" : "held");
  await show(db.incr("n"));
  await show(db.incr("n"));
  await show(watch[Symbol.asyncIterator]().next());
  await show(db.transact(() => {}, { lock }));
  await show(db.incr("n"));
}

const modes = [walk, wait, contend, waits, mirror, leases, count, pages, sums, mirrors, replaced];
await modes.find((mode) => mode.name === name)?.();
db.close();
