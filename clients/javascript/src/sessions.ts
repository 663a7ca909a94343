// Gives each write an Idempotency-Key and a sequence number.

import { randomUUID } from "node:crypto";

/** The identity by which the cluster recognizes the retries of a write. */
export interface WriteId {
  key: string;
  /** The number of the write in its session. */
  sequence: number;
}

export class Sessions {
  /** The next id of each session that has no write in progress. */
  readonly #idle: WriteId[] = [];

  begin(): WriteId {
    return this.#idle.pop() ?? { key: randomUUID(), sequence: 1 };
  }

  /** Ends a write whose outcome is known. The session of any other write is abandoned. */
  end({ key, sequence }: WriteId): void {
    this.#idle.push({ key, sequence: sequence + 1 });
  }
}
