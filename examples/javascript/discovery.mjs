// Service discovery. `register NAME ADDRESS` announces a service until the input ends. `follow` lists all services.

import { finished } from "node:stream/promises";
import { connect } from "trilith";

const [command, name, address] = process.argv.slice(2);
const db = await connect(process.env.TRILITH_ENDPOINTS, { timeoutMs: 60_000 });

if (command === "register" && address) {
  const lease = await db.lease({ ttl: 30, tag: name });
  await db.put(`services/{${name}}`, address, { lease }); // The key expires if this process dies.
  console.log("registered");
  // A long outage ends the lease, whose signal then ends this program with an error.
  await finished(process.stdin.resume(), { writable: false, signal: lease.signal });
  await lease.revoke();
} else if (command === "follow") {
  for await (const services of (await db.mirror({ prefix: "services/" })).updates()) {
    console.log(JSON.stringify(Object.fromEntries([...services].map((entry) => entry.map(String)))));
  }
} else {
  throw new Error("expected the arguments `register NAME ADDRESS` or `follow`");
}
db.close();
