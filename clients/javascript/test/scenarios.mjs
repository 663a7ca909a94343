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

async function mirror() {
  const copy = await db.mirror({ prefix: "{m}" });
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

await [walk, wait, mirror, leases, count].find((mode) => mode.name === name)?.();
db.close();
