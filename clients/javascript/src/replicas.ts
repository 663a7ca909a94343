// Chooses the replica for a get, so that followers relieve a busy leader.
//
// A get goes to the replica with the fewest gets in flight, and a tie goes to the leader. Followers that are much slower
// than the leader, or have failed, are left out for a while. This module does no I/O, and does not affect the routes to
// the leaders.

import type { Pool } from "./pool.js";

export const OVERLAPS_MIN = 256; // The number of overlapping gets that justify a request for the replicas.
const REFRESH_MS = 10_000; // The least time between such requests.
const PATIENCE_MS_MIN = 250;
const PATIENCE_FACTOR = 8;
const SLOWNESS_MAX = 3; // The highest latency of a usable follower, in latencies of the leader.
const SMOOTHING = 8; // The inverse of the weight of a new measurement.
const MEMORY_FACTOR = 100; // A measurement is valid, and a failure is remembered, for this multiple of its duration.
const PAUSE_MS_MIN = 1000;
const PAUSE_MS_MAX = 600_000;

/** An element of the list in /v1/tablets. Nodes of the previous release list no replicas. */
export interface Tablet {
  leader: string | null;
  replicas?: (string | null)[];
}

/** A node that stores replicas. Times are those of `performance.now()`. */
export class Replica {
  /** The gets in flight. */
  getsCount = 0;
  #latencyMs = 0;
  #measuredAt = -Infinity;
  #pauseMs = 0;
  #retryAt = -Infinity;

  constructor(readonly address: string, readonly pool: Pool) {}

  /** The time for which a get may wait for a follower of this leader. */
  get patienceMs(): number {
    return Math.max(PATIENCE_FACTOR * this.#latencyMs, PATIENCE_MS_MIN);
  }

  /** Returns whether this follower is usable. With an unknown latency it may be frozen, and gets one get at a time. */
  canRelieve(leader: Replica, now: number): boolean {
    if (now < this.#retryAt) return false;
    return this.#isMeasured(now) ? this.#latencyMs <= SLOWNESS_MAX * leader.#latencyMs : this.getsCount === 0;
  }

  beginGet(): void {
    this.getsCount++;
  }

  /** Records a latency or begins a pause. Of concurrent gets only one counts, so that a stall does not outweigh all others. */
  endGet(isServed: boolean, began: number, now: number): void {
    this.getsCount--;
    const tookMs = now - began;
    if (isServed && began >= this.#measuredAt) {
      const beforeMs = this.#isMeasured(began) ? this.#latencyMs : tookMs;
      this.#latencyMs = beforeMs + (tookMs - beforeMs) / SMOOTHING;
      this.#measuredAt = now;
      this.#pauseMs = 0;
    } else if (!isServed && began >= this.#retryAt) {
      this.#pauseMs = Math.min(Math.max(MEMORY_FACTOR * tookMs, 2 * this.#pauseMs, PAUSE_MS_MIN), PAUSE_MS_MAX);
      this.#retryAt = now + this.#pauseMs;
      this.#latencyMs = 0;
    }
  }

  #isMeasured(now: number): boolean {
    return now < this.#measuredAt + MEMORY_FACTOR * this.#latencyMs;
  }
}

export class Replicas {
  /** For each tablet from 1 on, its leader and then its followers. */
  #ofTablets: Replica[][] = [];
  #getsCount = 0;
  #overlapsCount = 0;
  #refreshAt = -Infinity;

  /** `findPool` returns undefined for a malformed address. */
  constructor(
    private readonly findPool: (address: string) => Pool | undefined,
    private readonly isReachable: (pool: Pool) => boolean = () => true,
  ) {}

  get isEmpty(): boolean {
    return this.#ofTablets.length === 0;
  }

  /** Counts a get. Returns true if the caller has to pass /v1/tablets to learn(). */
  beginGet(now: number): boolean {
    if (this.#getsCount++ > 0) this.#overlapsCount++;
    if (this.#overlapsCount < OVERLAPS_MIN || now < this.#refreshAt) return false;
    this.#overlapsCount = 0;
    this.#refreshAt = now + REFRESH_MS;
    return true;
  }

  endGet(): void {
    this.#getsCount--;
  }

  learn(tablets: Tablet[]): void {
    const known = new Map(this.#ofTablets.flat().map((node) => [node.address, node]));
    const find = (address: string | null): Replica[] => {
      const pool = address && this.findPool(address);
      return pool ? [known.getOrInsertComputed(address, () => new Replica(address, pool))] : [];
    };
    this.#ofTablets = tablets.map(({ leader, replicas = [] }) =>
      find(leader).length > 0 ? [...new Set([leader, ...replicas])].flatMap(find) : []);
  }

  /** Returns the tablet's leader if that is known, and the follower for a get, if any. */
  choose(tablet: number, now: number): { leader?: Replica; follower?: Replica } {
    const nodes = this.#ofTablets[tablet - 1] ?? [];
    const [leader] = nodes;
    if (!leader) return {};
    let best = leader;
    for (const node of nodes) {
      if (node.getsCount < best.getsCount && node.canRelieve(leader, now) && this.isReachable(node.pool)) best = node;
    }
    return best === leader ? { leader } : { leader, follower: best };
  }
}
