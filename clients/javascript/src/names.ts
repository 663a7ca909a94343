// Resolves the host name of an endpoint, and keeps a pool for each of its IP addresses.

import dns from "node:dns/promises";
import { isIP } from "node:net";
import type { Pool } from "./pool.js";
import type { Address } from "./settings.js";

const FRESH_MS = 60_000; // The time after which a name is resolved again.
const LOOKUP_PAUSE_MS = 1000; // The same time after a failure.
const ADDRESSES_MAX = 128; // The largest number of members of a cluster.

/** The addresses of an endpoint. They stay in use during a lookup, and after a lookup that has failed. */
export class Name {
  /** A pool for each address. Until the name is resolved, there is one pool without an address. */
  pools: Pool[];
  #lookedUpAt = -Infinity;
  #isLookingUp = false;
  readonly #isLiteral: boolean;
  readonly #waiters = new Set<() => void>();

  constructor(readonly address: Address, private readonly createPool: (ip?: string) => Pool) {
    this.#isLiteral = isIP(address.host) !== 0;
    this.pools = [createPool(this.#isLiteral ? address.host : undefined)];
  }

  /** Returns the pool if the name still has its address, and otherwise the first pool. */
  current(pool: Pool): Pool {
    return this.pools.includes(pool) ? pool : this.pools[0]!;
  }

  /** Begins a lookup if the addresses are old, which they are sooner after a failure. */
  refresh(hasFailed: boolean): void {
    if (this.#isLiteral) return;
    if (performance.now() >= this.#lookedUpAt + (hasFailed ? LOOKUP_PAUSE_MS : FRESH_MS)) void this.#lookUp();
  }

  /** Waits until a lookup has ended, the time has passed, or a signal is aborted. */
  resolve(limitMs: number, signals: (AbortSignal | undefined)[]): Promise<void> {
    return new Promise((resolve) => {
      const end = () => {
        clearTimeout(timer);
        this.#waiters.delete(end);
        for (const signal of signals) signal?.removeEventListener("abort", end);
        resolve();
      };
      const timer = setTimeout(end, limitMs);
      this.#waiters.add(end);
      for (const signal of signals) signal?.addEventListener("abort", end);
      void this.#lookUp();
    });
  }

  async #lookUp(): Promise<void> {
    if (this.#isLookingUp) return;
    this.#isLookingUp = true;
    const found = await dns.lookup(this.address.host, { all: true }).catch(() => []);
    const ips = new Set(found.slice(0, ADDRESSES_MAX).map(({ address }) => address));
    if (ips.size > 0) {
      // Name servers shuffle the addresses, but a round of attempts needs a stable order. The unused connections of a
      // dropped pool close by themselves.
      const kept = this.pools.filter(({ ip }) => ip !== undefined && ips.delete(ip));
      this.pools = [...kept, ...[...ips].map((ip) => this.createPool(ip))];
    }
    this.#isLookingUp = false;
    this.#lookedUpAt = performance.now();
    for (const end of this.#waiters) end();
  }
}
