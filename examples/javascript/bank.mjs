// Moves money between the accounts below bank/. Each line of the input is `FROM TO AMOUNT` or `total`.

import { createInterface } from "node:readline";
import { connect } from "trilith";

const db = await connect(process.env.TRILITH_ENDPOINTS, { timeoutMs: 60_000 });

for await (const line of createInterface(process.stdin)) {
  const [, from, to, digits] = /^(\S+) (\S+) (\d+)$/.exec(line) ?? [];
  if (digits) {
    const amount = BigInt(digits);
    console.log(await db.transact(async (t) => {
      const balance = BigInt((await t.get(`bank/${from}`))?.toString() ?? 0);
      if (balance < amount) return "refused";
      t.put(`bank/${from}`, balance - amount);
      t.incr(`bank/${to}`, amount);
      return "moved";
    }));
  } else if (line === "total") {
    let total = 0n;
    for await (const { value } of db.scan({ prefix: "bank/" })) total += BigInt(`${value}`);
    console.log(`${total}`);
  } else {
    throw new Error("expected `FROM TO AMOUNT` or `total`");
  }
}
db.close();
