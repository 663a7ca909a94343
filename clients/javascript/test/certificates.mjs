// Attempts a request with the endpoint and the CA file of each line, for certificate_cases.py.

import { createInterface } from "node:readline";
import { connect } from "trilith";

for await (const line of createInterface({ input: process.stdin })) {
  const [endpoint, ca] = line.split(" ");
  const db = await connect(endpoint, { ca, timeoutMs: 60_000 });
  await db.get("k").catch((error) => console.log(endpoint, error.message));
  db.close();
}
