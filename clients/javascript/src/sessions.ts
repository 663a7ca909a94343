// Gives each write an Idempotency-Key, a sequence number and a nonce.
//
// Copies of a process, as restored from one snapshot, must not continue the same session. A copy loses its
// connections, so all sessions are abandoned when a connection is lost. If a copy notices that too late, the nonce of
// its write keeps the cluster from taking the write for a retry.

import { randomFillSync } from "node:crypto";
import { closeSync, openSync, readSync } from "node:fs";
import { setImmediate as nextTurn } from "node:timers/promises";

const KEY_BYTES = 16;
const SUSPENSION_MS_MIN = 100; // The time between two writes in which the process may have been copied.

/** The identity by which the cluster recognizes the retries of a write. */
export interface WriteId {
  key: string;
  /** The number of the write in its session. */
  sequence: number;
  nonce: bigint;
  /** The number of times that sessions were abandoned before this session began. */
  epoch: number;
}

/** Returns a key from the kernel's random source if possible. The state of Node's generator is copied with the process. */
export function randomKey(): string {
  const bytes = Buffer.alloc(KEY_BYTES);
  let fd;
  try {
    fd = openSync("/dev/urandom", "r");
    readSync(fd, bytes);
  } catch {
    randomFillSync(bytes);
  } finally {
    if (fd !== undefined) closeSync(fd);
  }
  return bytes.toString("hex");
}

/** Returns a number that differs between copies of this process, through the clock even if their random bytes are equal. */
function drawNonce(): bigint {
  return BigInt.asUintN(63, BigInt(`0x${randomKey()}`) ^ process.hrtime.bigint()) || 1n;
}

export class Sessions {
  /** The key and the next number of each session that has no write in progress. */
  #idle: Pick<WriteId, "key" | "sequence">[] = [];
  #epoch = 0;
  #endedAt = 0;

  /** Returns the id for a write that has certainly not been executed. `previous` is the id of its last attempt. */
  async begin(previous?: WriteId): Promise<WriteId> {
    if (previous?.epoch === this.#epoch) return previous;
    if (this.#idle.length > 0 && Math.abs(Date.now() - this.#endedAt) >= SUSPENSION_MS_MIN) {
      // The event loop polls its sockets between two turns, and thereby notices closed connections.
      await nextTurn();
      await nextTurn();
    }
    const { key, sequence } = this.#idle.pop() ?? { key: randomKey(), sequence: 1 };
    return { key, sequence, nonce: drawNonce(), epoch: this.#epoch };
  }

  /** Ends a write whose outcome is known. The session of any other write is abandoned. */
  end({ key, sequence, epoch }: WriteId): void {
    if (epoch === this.#epoch) this.#idle.push({ key, sequence: sequence + 1 });
    this.#endedAt = Date.now();
  }

  /** Abandons the idle sessions, and the others after their current write. */
  abandon(): void {
    this.#idle = [];
    this.#epoch++;
  }
}
