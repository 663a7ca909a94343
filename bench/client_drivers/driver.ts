// The driver for JavaScript. __init__.py describes its input and output.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { Etcd3 } from "etcd3";
import { type Client, connect } from "trilith";
import { Pool } from "undici";

const VALUE = Buffer.alloc(100, "v");
const WAITERS = 10;
const WARM_UP_ITEMS = 50_000;
const WARM_UP_RANGE_MIN = 1000; // Fewer items are large values, whose cost is not in compiled code.
const WARM_UP_CALLS = 4000;
const WARM_UP_CALLERS = 20;
const SYSTEM_CAS = "/etc/ssl/certs/ca-certificates.crt";

/** Runs an operation once, and returns the number of its items. */
type Operation = (key: string, count: number, revision: bigint) => Promise<number>;

const [name, url] = process.argv.slice(2) as [string, string];

function countOf(value: Buffer | null | undefined): number {
  return value?.length === VALUE.length ? 1 : 0;
}

/** Returns an operation in which the waiters take turns. `cycle` acquires and releases the lock. */
function contend<T>(createWaiter: () => Promise<T>, cycle: (waiter: T, key: string) => Promise<unknown>): Operation {
  let waiters: T[] | undefined;
  return async (key, count) => {
    waiters ??= await Promise.all(Array.from({ length: WAITERS }, createWaiter));
    let total = 0;
    await Promise.all(waiters.map(async (waiter) => {
      for (let i = 0; i < count / WAITERS; i++, total++) await cycle(waiter, key);
    }));
    return total;
  };
}

async function trilithOperations(): Promise<Record<string, Operation>> {
  const db = await connect(url);
  return {
    get: async (key) => countOf(await db.get(key)),
    async connect(key) {
      using client = await connect(url);
      return countOf(await client.get(key));
    },
    put: (key) => db.put(key, VALUE).then(() => 1),
    async scan(prefix) {
      let count = 0;
      for await (const { key, value } of db.scan({ prefix })) if (key.length && value.length) count++;
      return count;
    },
    async copy(prefix) {
      using mirror = await db.mirror({ prefix });
      return mirror.size;
    },
    transact: (key) => db.transact(async (t) => t.put(key, (await t.get(key))!)).then(() => 1),
    async watch(prefix, wanted, revision) {
      let count = 0;
      for await (const change of await db.watch({ prefix, since: `${revision}` })) {
        if (change.op === "put" && ++count === wanted) break;
      }
      return count;
    },
    lock: contend(() => connect(url), (client: Client, key) => client.withLock(key, () => {})),
  };
}

function openEtcd(): Etcd3 {
  // This client uses TLS only if it is given the CAs.
  const rootCertificate = url.startsWith("https:") && readFileSync(process.env.TRILITH_CA ?? SYSTEM_CAS);
  const credentials = rootCertificate ? { rootCertificate } : undefined;
  // It would send the IP address as the server's name, which Node refuses.
  const grpcOptions = { "grpc.max_receive_message_length": -1, "grpc.ssl_target_name_override": "localhost" };
  return new Etcd3({ hosts: url, credentials, grpcOptions });
}

function etcdOperations(): Record<string, Operation> {
  const db = openEtcd();
  const gateway = new Pool(url);
  const post = async (path: string, members: object) => {
    const { statusCode, body } = await gateway.request({ method: "POST", path, body: JSON.stringify(members) });
    if (statusCode !== 200) throw new Error(await body.text());
    return (await body.json()) as Record<string, string>;
  };
  return {
    get: async (key) => countOf(await db.get(key).buffer()),
    async connect(key) {
      const client = openEtcd();
      return countOf(await client.get(key).buffer().finally(() => client.close()));
    },
    put: (key) => db.put(key).value(VALUE).then(() => 1),
    async scan(prefix) {
      const { kvs } = await db.getAll().prefix(prefix).exec();
      return kvs.reduce((count, { key, value }) => count + (key.length && value.length ? 1 : 0), 0);
    },
    async copy(prefix) {
      const watcher = await db.watch().prefix(prefix).create();
      const values = new Map<string, Buffer>();
      for (const { key, value } of (await db.getAll().prefix(prefix).exec()).kvs) values.set(key.toString(), value);
      await watcher.cancel();
      return values.size;
    },
    transact: (key) => db.stm().transact(async (t) => t.put(key).value((await t.get(key).buffer())!)).then(() => 1),
    async watch(prefix, wanted, revision) {
      let count = 0;
      const watcher = db.watch().prefix(prefix).startRevision(`${revision + 1n}`).watcher();
      await new Promise((resolve, reject) => watcher.on("error", reject).on("put", () => {
        if (++count === wanted) resolve(count);
      }));
      await watcher.cancel();
      return count;
    },
    lock: contend(() => post("/v3/lease/grant", { TTL: 3600 }), async ({ ID }, key) => {
      const held = await post("/v3/lock/lock", { name: btoa(key), lease: ID });
      await post("/v3/lock/unlock", { key: held.key });
    }),
  };
}

const operations = name === "etcd" ? etcdOperations() : await trilithOperations();

/** Lets the compiler optimize an operation, which takes thousands of items or calls. Concurrent calls end sooner. */
async function warmUp(operation: string, prefix: string, count: number, revision: bigint): Promise<void> {
  if (["scan", "watch"].includes(operation) && count >= WARM_UP_RANGE_MIN) {
    for (let left = WARM_UP_ITEMS; left >= count; left -= count) await operations[operation]!(prefix, count, revision);
  }
  if (!["get", "put", "transact"].includes(operation)) return;
  await Promise.all(Array.from({ length: WARM_UP_CALLERS }, async (_, caller) => {
    const key = `${prefix}${caller}`;
    await operations.put!(key, 1, 0n);
    for (let i = 0; i < WARM_UP_CALLS / WARM_UP_CALLERS; i++) await operations[operation]!(key, 1, 0n);
  }));
}

console.log();
for await (const line of createInterface(process.stdin)) {
  const [operation, repeats, key, count, revision] = line.split(" ") as [string, string, string, string, string];
  if (repeats === "0") await warmUp(operation, key, Number(count), BigInt(revision));
  let total = 0;
  for (let i = 0; i < Number(repeats); i++) total += await operations[operation]!(key, Number(count), BigInt(revision));
  console.log(`${total}`);
}
process.exit();
