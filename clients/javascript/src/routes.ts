// Remembers the leader of each tablet, as named in responses, and avoids leaders that the client cannot reach.

import type { IHasher } from "hash-wasm";
import type { Pool } from "./pool.js";
import { Replicas } from "./replicas.js";

const TABLETS_COUNT = 24;
const NODES_MAX = 128;
const PAUSE_FACTOR = 100; // The pause after a failed attempt, as a multiple of the time that the attempt took.
const PAUSE_MS_MIN = 5000;

export function tagOf(key: Buffer): Buffer | undefined {
  const open = key.indexOf("{");
  const close = open < 0 ? -1 : key.indexOf("}", open);
  return close > open + 1 ? key.subarray(open + 1, close) : undefined;
}

/** Returns the tablet of a key. The hasher computes XXH3-128. */
export function tabletOf(hasher: IHasher, key: Buffer): number {
  const digest = hasher.init().update(tagOf(key) ?? key).digest("binary");
  return 1 + Number((Buffer.from(digest).readBigUInt64BE(8) * BigInt(TABLETS_COUNT)) >> 64n);
}

export class Routes {
  readonly replicas = new Replicas((address) => this.#findPool(address));
  readonly #byTablet = new Map<number, Pool>();
  readonly #byAddress = new Map<string, Pool>();
  readonly #pausedUntil = new WeakMap<Pool, number>();
  #allPausedUntil = 0;
  #hasReachedLeader = false;

  /** `createPool` returns undefined for a malformed address. */
  constructor(private readonly hasher: IHasher, private readonly createPool: (address: string) => Pool | undefined) {}

  /** Returns the pool of the key's leader, unless the leader is unknown or has failed recently. */
  find(key: Buffer, now: number): Pool | undefined {
    if (this.#byTablet.size === 0 || now < this.#allPausedUntil) return undefined;
    const leader = this.#byTablet.get(tabletOf(this.hasher, key));
    return leader && now >= (this.#pausedUntil.get(leader) ?? 0) ? leader : undefined;
  }

  learn(key: Buffer, address: string): void {
    const leader = this.#findPool(address);
    if (leader) this.#byTablet.set(tabletOf(this.hasher, key), leader);
  }

  #findPool(address: string): Pool | undefined {
    if (this.#byAddress.size > NODES_MAX) this.#byAddress.clear(); // Unused connections close by themselves.
    const pool = this.#byAddress.get(address) ?? this.createPool(address);
    if (pool) this.#byAddress.set(address, pool);
    return pool;
  }

  forget(key: Buffer): void {
    this.#byTablet.delete(tabletOf(this.hasher, key));
  }

  recordResponse(): void {
    this.#hasReachedLeader = true;
    this.#allPausedUntil = 0;
  }

  /** Avoids the leader for a while. If no leader has ever responded, the others are probably unreachable too. */
  recordBreakdown(leader: Pool, began: number): void {
    const now = performance.now();
    const until = now + Math.max(PAUSE_MS_MIN, PAUSE_FACTOR * (now - began));
    this.#pausedUntil.set(leader, until);
    if (!this.#hasReachedLeader) this.#allPausedUntil = until;
  }
}
