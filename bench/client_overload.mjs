// client_overload.py runs this program, which begins a put for each line of its input, and prints the outcomes.

import { createInterface } from "node:readline";
import { connect } from "trilith";

const db = await connect(undefined, { timeoutMs: 1000 * Number(process.argv[2]) });
for await (const key of createInterface(process.stdin)) {
  void db.put(key, "v").then(() => "ok", (error) => error.outcome).then(console.log);
}
