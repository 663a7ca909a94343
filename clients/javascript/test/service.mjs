// The service that tests/system/clients/test_client_soak.py describes.

import { randomInt } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { ConflictError, connect, LostError, UnavailableError } from "trilith";

const ACCOUNTS_COUNT = 8;
const db = await connect();
let isStopping = false;

async function lead() {
  for (;;) {
    const lock = await db.lock("leader", { ttl: 10 });
    for (let i = 0; i < 5; i++) {
      const moment = process.hrtime.bigint();
      if (!lock.held) break;
      console.log(`held ${lock.fence} ${moment}`);
      await sleep(200);
    }
    await lock.release().catch((error) => {
      if (!(error instanceof LostError || error instanceof UnavailableError)) throw error;
    });
    globalThis.gc?.(); // Garbage must not count as growth.
    console.log(`heap ${process.memoryUsage().heapUsed >> 10}`);
  }
}

async function transfer() {
  for (; !isStopping; await sleep(300)) {
    const from = randomInt(ACCOUNTS_COUNT);
    try {
      await db.transact(async (t) => {
        t.put(`bank/${from}`, Number(await t.get(`bank/${from}`)) - 1);
        t.incr(`bank/${(from + randomInt(1, ACCOUNTS_COUNT)) % ACCOUNTS_COUNT}`);
        t.incr(`transfers/${process.argv[2]}`);
      });
      console.log("moved");
    } catch (error) {
      if (!(error instanceof UnavailableError || error instanceof ConflictError)) throw error;
      console.log(error.outcome);
    }
  }
  console.log("stopped");
}

const mirror = await db.mirror({ prefix: "bank/" });
void lead();
void transfer();
for await (const command of createInterface(process.stdin)) {
  if (command === "stop") isStopping = true;
  else console.log("mirror", Array.from({ length: ACCOUNTS_COUNT }, (_, i) => mirror.get(`bank/${i}`)).join(" "));
}
process.exit();
