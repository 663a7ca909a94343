// The readers that tests/system/clients/test_follower_gets.py describes.

import assert from "node:assert/strict";
import { connect } from "trilith";

const READERS_COUNT = 8;
const SLOW_MS = 240;

const db = await connect(undefined, { timeoutMs: 30_000 });
const input = process.stdin.resume();
let [written, getsCount, slowCount] = [0, 0, 0];

async function write() {
  while (!input.readableEnded) written = Number(await db.incr("n"));
}

async function read() {
  while (!input.readableEnded) {
    const [least, began] = [written, performance.now()];
    const value = Number(String((await db.get("n")) ?? 0));
    assert.ok(value >= least, `${value} < ${least}`);
    getsCount++;
    if (performance.now() - began > SLOW_MS) slowCount++;
  }
}

await Promise.all([write(), ...Array.from({ length: READERS_COUNT }, read)]);
console.log(`${getsCount} ${slowCount}`);
db.close();
