// Remembers the leader of each tablet, as named in responses, and avoids leaders that the client cannot reach.
// A cluster without shards needs no special case: it names the same leader for the keys of every tablet.

import type { IHasher } from "hash-wasm";
import type { Pool } from "./pool.js";
import { Replicas, type Tablet } from "./replicas.js";

const TABLETS_COUNT = 24;
export const HOPS_MIN = 8; // The number of forwarded requests that justify further connections.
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

/** The body of /v1/tablets. */
export interface Tablets {
  cluster_id: string;
  tablets: Tablet[];
  data_group?: Tablet;
}

/** Returns the list of tablets. Without shards, the data group stands for every tablet. */
export function tabletsOf({ tablets, data_group }: Tablets): Tablet[] {
  return data_group ? Array<Tablet>(TABLETS_COUNT).fill(data_group) : tablets;
}

export class Routes {
  readonly replicas = new Replicas((address) => this.#findPool(address), (pool) => this.#isReachable(pool));
  readonly #byTablet = new Map<number, Pool>();
  readonly #byAddress = new Map<string, Pool>();
  readonly #pausedUntil = new WeakMap<Pool, number>();
  /** The pools that have responded since their last failure. */
  readonly #reachable = new WeakSet<Pool>();
  /** The earliest time for the next probe of a pool. */
  readonly #probeAt = new WeakMap<Pool, number>();
  #hopsCount = 0;
  #allPausedUntil = 0;
  #hasReachedLeader = false;

  /** `createPool` returns undefined for a malformed address. `probe` returns whether a node of the cluster responds. */
  constructor(
    private readonly hasher: IHasher,
    private readonly createPool: (address: string) => Pool | undefined,
    private readonly probe: (pool: Pool) => Promise<boolean>,
  ) {}

  /** Returns the pool of the key's leader, unless the leader is unknown, unproven, or has failed recently. */
  find(key: Buffer, now: number): Pool | undefined {
    if (this.#hopsCount < HOPS_MIN || now < this.#allPausedUntil) return undefined;
    const leader = this.#byTablet.get(tabletOf(this.hasher, key));
    return leader && now >= (this.#pausedUntil.get(leader) ?? 0) && this.#isReachable(leader) ? leader : undefined;
  }

  /**
   * Returns whether a replica has responded since its last failure. Otherwise a probe finds that out in the background,
   * because the address may lead nowhere in the client's network.
   */
  #isReachable(pool: Pool): boolean {
    if (this.#reachable.has(pool)) return true;
    if (performance.now() < (this.#probeAt.get(pool) ?? 0)) return false;
    this.#probeAt.set(pool, Infinity);
    void this.probe(pool).then((isReachable) => {
      if (isReachable) this.#reachable.add(pool);
      this.#probeAt.set(pool, isReachable ? 0 : performance.now() + PAUSE_MS_MIN);
    });
    return false;
  }

  /** Makes calls avoid a replica that has not responded, until it has passed a new probe. */
  distrust(pool: Pool): void {
    this.#reachable.delete(pool);
  }

  learn(key: Buffer, address: string): void {
    const leader = this.#findPool(address);
    if (!leader) return;
    this.#hopsCount++;
    this.#byTablet.set(tabletOf(this.hasher, key), leader);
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
    this.distrust(leader);
    if (!this.#hasReachedLeader) this.#allPausedUntil = until;
  }
}
