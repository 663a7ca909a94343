// The queue in which the waiters of a lock take turns, together with those of the other libraries (docs/watches.md).
//
// The queue only decides who tries to create the lock's key next, so its failures cannot break mutual exclusion.

import type { IHasher } from "hash-wasm";
import type { Client } from "./client.js";
import { hasCode, hasLostPosition, ignore, isOutage, LostError, TrilithError } from "./errors.js";
import { checkTtl, type Claim, DEFAULT_TTL, grantLease, Lock, lockValue, makeClaim } from "./leases.js";
import { tabletOf, tagOf } from "./routes.js";
import { scanPages } from "./scan.js";
import { type Call, pause, type Transport } from "./transport.js";
import type { LockOptions, Value } from "./types.js";
import { SILENCE_MS, Watch } from "./watch.js";

const PAUSE_MS = 200; // The pause after a failure.
const PREFIX_BYTES_MAX = 4076; // The longest key without the 20 digits of a lease.
const TAGS_COUNT = 1000; // The numbers that are tried as a tag; one in 24 fits.
const TTL_MIN = 3;
const TTL_MAX = 60; // The longest time for which a dead waiter delays the others.
const LEAVE_MS = 2000; // The time for which a caller waits for the removal of its entry.

function concat(bytes: Buffer, text: string): Buffer {
  return Buffer.concat([bytes, Buffer.from(text)]);
}

/** Returns the prefix of a lock's entries, which are in the tablet of its key, or undefined if the key allows none. */
export function queuePrefix(hasher: IHasher, key: Buffer, hasShards: boolean): Buffer | undefined {
  const tablet = tabletOf(hasher, key);
  const needsTag = hasShards && !tagOf(key);
  for (let number = 0; number < TAGS_COUNT; number++) {
    const prefix = concat(key, needsTag ? `~waiter~{${number}}` : "~waiter~");
    if (prefix.length > PREFIX_BYTES_MAX || (needsTag && !tagOf(prefix))) break;
    if (!needsTag || tabletOf(hasher, prefix) === tablet) return prefix;
  }
  return undefined;
}

/** A waiter's lease, and the state of its entry. */
interface Place {
  lease: string;
  renewal: Call;
  leaving: AbortController;
  hasEntry: boolean;
}

/** One acquisition of a lock, which waits for its turn and through outages. */
export class Waiter {
  readonly #lockTtl: number;
  readonly #ttl: number;
  readonly #signal?: AbortSignal;
  readonly #value?: Value;
  /** The prefix of the entries; undefined if the waiters have no order. */
  #prefix?: Buffer;
  /** The lock's tablet; undefined without shards. */
  #group?: number;
  #place?: Place;
  #watch?: Watch;
  /** The claim with which a failed attempt may have created the lock's key. */
  #pendingClaim?: Claim;
  #hasReachedCluster = false;

  constructor(
    private readonly client: Client,
    private readonly transport: Transport,
    private readonly key: Buffer,
    { ttl = DEFAULT_TTL, signal, value }: LockOptions,
  ) {
    checkTtl(ttl);
    this.#lockTtl = ttl;
    this.#ttl = Math.min(Math.max(ttl, TTL_MIN), TTL_MAX);
    this.#signal = signal;
    this.#value = value;
  }

  async acquire(): Promise<Lock> {
    try {
      let hasTurn = await this.#retry(() => this.#arrive());
      this.#hasReachedCluster = true;
      for (;;) {
        const lock = hasTurn && (await this.#retry(() => this.#tryToAcquire()));
        this.#pendingClaim = undefined;
        if (lock) {
          await this.#leave(); // This can take longer than the lock's TTL.
          if (lock.held) return lock;
        }
        hasTurn = await this.#retry(() => this.#advance());
      }
    } finally {
      await this.#leave();
    }
  }

  /** Repeats the step after an outage, a lost position or a lost place. */
  async #retry<T>(step: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await step();
      } catch (error) {
        if (error instanceof LostError) await this.#leave();
        else if (!(isOutage(error, this.#hasReachedCluster) || hasLostPosition(error))) throw error;
      }
      await pause(PAUSE_MS, this.transport.closed);
      this.transport.checkActive(this.#signal, this.#pendingClaim ? "unknown" : "not_executed");
    }
  }

  async #tryToAcquire(): Promise<Lock | undefined> {
    const signal = this.#signal;
    const earlier = this.#pendingClaim;
    // The claim is made only now, so that copies of a waiting process cannot adopt each other's key.
    const claim = earlier ?? makeClaim(this.#value);
    const keepClaim = () => (this.#pendingClaim = claim);
    try {
      const options = { ttl: this.#lockTtl, signal };
      const lock = await Lock.acquire(this.transport, this.client.cluster, this.key, options, claim, keepClaim);
      if (lock || !earlier) return lock;
    } catch (error) {
      if (error instanceof TrilithError && error.outcome === "unknown") keepClaim();
      throw error;
    }
    const item = await this.client.getItem(this.key, { signal });
    if (!item?.value.equals(claim.value)) return undefined;
    if (this.#value !== undefined && item.contentType !== claim.contentType) return undefined;
    return Lock.adopt(this.transport, this.client.cluster, this.key, item.revision, this.#lockTtl);
  }

  /** Locates the queue, and returns whether it is empty. */
  async #arrive(): Promise<boolean> {
    const hasShards = await this.client.hasShards(this.#signal);
    this.#prefix = queuePrefix(this.transport.hasher, this.key, hasShards);
    this.#group = hasShards ? tabletOf(this.transport.hasher, this.key) : undefined;
    const leases = this.#prefix && (await this.#readLeases(this.#prefix).catch(this.#onRefusal));
    return !leases?.length;
  }

  /** Waits for the predecessor, or else for the holder. Returns whether it is time to try to acquire the lock. */
  async #advance(): Promise<boolean> {
    const predecessor = this.#prefix && (await this.#findPredecessor(this.#prefix).catch(this.#onRefusal));
    return (await this.#waitForDeletion(predecessor ?? this.key)) && !predecessor;
  }

  /** Continues without order if the cluster does not support this queue, and throws any other error. */
  readonly #onRefusal = (error: unknown): undefined => {
    if (!hasCode(error, "sharded", "no_group")) throw error;
    this.client.cluster.hasShards = undefined;
    this.#prefix = undefined;
  };

  /** Returns the leases of the entries in their order. Other keys do not end with the id of their own lease. */
  async #readLeases(prefix: Buffer): Promise<string[]> {
    const pages = scanPages(this.client, { prefix, keys_only: true, group: this.#group }, Infinity, true, this.#signal);
    const entries = [];
    for (const { key, lease, revision } of (await Array.fromAsync(pages)).flat()) {
      if (lease && key.equals(concat(prefix, lease))) entries.push({ lease, revision });
    }
    return entries.sort((a, b) => Number(a.revision - b.revision)).map(({ lease }) => lease);
  }

  /** Joins the queue if necessary, and returns the preceding entry. Throws a LostError if the place is lost. */
  async #findPredecessor(prefix: Buffer): Promise<Buffer | undefined> {
    const place = (this.#place ??= await this.#grant(prefix));
    if (!place.hasEntry) {
      const options = { lease: place.lease, contentType: "text/plain", ifExists: false, signal: this.#signal };
      // The entry exists already if the response to an earlier request was lost.
      await this.client.put(concat(prefix, place.lease), lockValue(), options).catch(ignore("condition_failed"));
      place.hasEntry = true;
    }
    const leases = await this.#readLeases(prefix);
    const index = leases.indexOf(place.lease);
    if (index < 0) throw new LostError("lost", "the waiter's entry has expired or was deleted");
    return index === 0 ? undefined : concat(prefix, leases[index - 1]!);
  }

  /** Returns true when the key is absent, or false if the waiter's lease expires first. */
  async #waitForDeletion(key: Buffer): Promise<boolean> {
    const signal = this.#signal;
    const silenceMs = Math.min(this.#ttl * 1000, SILENCE_MS);
    const watch = new Watch(this.transport, { key, keysOnly: true, signal }, { cluster: this.client.cluster }, silenceMs);
    this.#watch = watch;
    try {
      await watch.open();
      if (!(await this.client.getItem(key, { signal }))) return true; // The deletion may have preceded the watch.
      for await (const change of watch) if (change.op === "delete") return true;
      return false;
    } finally {
      watch.close();
    }
  }

  async #grant(prefix: Buffer): Promise<Place> {
    const tag = this.#group ? tagOf(prefix) : undefined;
    const { cluster } = this.client;
    const { id, tablet } = await grantLease(this.transport, cluster, { ttl: this.#ttl, tag, signal: this.#signal });
    const path = `/v1/leases/${id}`;
    const renewal: Call = { method: "POST", path, urgentTtl: this.#ttl, tablet, cluster, isBackground: true };
    const leaving = new AbortController();
    void this.#renewUntilExpired(renewal, leaving.signal);
    return { lease: id, renewal, leaving, hasEntry: false };
  }

  /** Renews the lease until the cluster reports its end. Leases do not expire during an outage. */
  async #renewUntilExpired(renewal: Call, signal: AbortSignal): Promise<void> {
    for (let hasFailed = false; !signal.aborted; ) {
      await pause(hasFailed ? PAUSE_MS : (this.#ttl * 1000) / 3, signal);
      try {
        await this.transport.call({ ...renewal, signal }, () => {});
        hasFailed = false;
      } catch (error) {
        if (hasCode(error, "no_lease", "wrong_cluster")) return this.#watch?.close();
        hasFailed = true;
      }
    }
  }

  /** Removes the entry, if there is one. A slow removal continues in the background, and the lease expires anyway. */
  async #leave(): Promise<void> {
    if (!this.#place) return;
    const { renewal, leaving } = this.#place;
    this.#place = undefined;
    leaving.abort();
    const removal = new AbortController();
    const end = () => removal.abort();
    this.transport.call({ ...renewal, method: "DELETE", isWrite: true }, end).catch(end);
    await pause(LEAVE_MS, removal.signal);
  }
}
