// Leases and locks, which renew themselves and report their loss.
//
// The cluster lets nothing expire earlier than its TTL after the request was first sent. The client therefore measures
// from the beginning of its last successful call, on the monotonic clock.

import { hostname } from "node:os";
import type { Cluster } from "./cluster.js";
import { keyPath, parseEtag, parseJson, toBytes, withQuery } from "./encoding.js";
import { ClosedError, hasCode, ignore, LostError } from "./errors.js";
import { tabletOf } from "./routes.js";
import { randomKey } from "./sessions.js";
import { type Call, pause, type Transport } from "./transport.js";
import type { LeaseOptions, LockOptions, Value } from "./types.js";

export const DEFAULT_TTL = 10;
const TTL_MAX = 2_000_000; // A timer cannot wait much longer than this number of seconds.
const RENEWAL_PAUSE_MS = 200;
/** The errors by which the cluster reports that a lock or lease has ended. */
const ENDED = ["no_lease", "not_found", "condition_failed"];
/**
 * @internal The errors by which op=lock or op=unlock is refused as such: by a node of the previous release, before the
 * end of an upgrade, or for a large value.
 */
export const NO_QUEUE = ["bad_request", "not_enabled", "value_too_large"];

/** @internal */
export function checkTtl(ttl: number): void {
  if (!Number.isInteger(ttl) || ttl < 1 || ttl > TTL_MAX) {
    throw new TypeError(`ttl must be a whole number of seconds from 1 to ${TTL_MAX}`);
  }
}

/** @internal What an attempt stores in a lock's key. `holder` is unique to one acquisition. */
export interface Claim {
  holder: string;
  value: Buffer;
  contentType: string;
}

/** @internal Without a value, the claim names the host and the process. */
export function makeClaim(value?: Value): Claim {
  const holder = randomKey();
  const contentType = `text/plain; holder=${holder}`;
  return { holder, value: toBytes(value ?? `${hostname()} ${process.pid} ${holder}`), contentType };
}

/** The arguments of an attempt of a waiter. */
interface Attempt {
  claim?: Claim;
  /** The revision that the lock's key must have. By default, the key must be absent. */
  revision?: bigint;
  /** The function to call once the key has been written. */
  onCreated?: () => void;
}

/** The part that leases and locks have in common. */
abstract class Renewable {
  readonly #transport: Transport;
  readonly #renewal: Call;
  readonly #ending = new AbortController();
  readonly #onClose = () => this.#end(this.#transport.closed.reason);
  readonly #onReplaced = () => this.#lose("belongs to a cluster that was replaced");
  #renewedAt = 0;
  #timer?: NodeJS.Timeout;
  #isDeleted = false;
  /** @internal */
  readonly cluster: Cluster;
  /** The time to live in seconds. */
  readonly ttl: number;
  /** A signal that is aborted at the end. Its reason is a LostError, or a ClosedError after a deliberate end. */
  readonly signal: AbortSignal = this.#ending.signal;

  /** @internal */
  constructor(transport: Transport, cluster: Cluster, private readonly name: string, ttl: number, renewal: Call) {
    this.#transport = transport;
    this.#renewal = { ...renewal, urgentTtl: ttl, cluster, isBackground: true, signal: this.signal };
    this.cluster = cluster;
    this.ttl = ttl;
  }

  /** Whether the holder may still rely on the lock or lease. This reads the clock, so it is right after a pause too. */
  get held(): boolean {
    if (this.#ageMs() >= this.ttl * 1000) this.#lose("was not renewed within its TTL");
    return !this.signal.aborted;
  }

  /** @internal Begins the renewals of what was requested at `sentAt`. Returns false if that has expired already. */
  protected async start(sentAt: number): Promise<boolean> {
    this.#renewedAt = sentAt;
    if (this.#ageMs() > (this.ttl * 1000) / 3) {
      this.#renewedAt = performance.now();
      const call = { ...this.#renewal, isBackground: false };
      if (!(await this.#transport.call(call, () => true).catch(ignore(...ENDED)))) return false;
    }
    this.#transport.checkActive();
    this.#transport.checkScope({ cluster: this.cluster });
    this.#transport.closed.addEventListener("abort", this.#onClose);
    this.cluster.replaced.addEventListener("abort", this.#onReplaced);
    void this.#keepRenewing();
    return this.held;
  }

  /**
   * @internal Ends the renewals and deletes the resource, once. Returns false if it had been lost before. A POST to
   * `unlockPath` is tried first.
   */
  protected async delete(path: string, unlockPath?: string): Promise<boolean> {
    if (this.#isDeleted) return true;
    this.#isDeleted = true;
    const wasHeld = this.held;
    this.#end(new ClosedError("closed", `${this.name} was released`));
    const call: Call = { ...this.#renewal, method: "DELETE", path, isWrite: true, signal: undefined };
    try {
      const unlock = unlockPath && this.#transport.call({ ...call, method: "POST", path: unlockPath }, () => true);
      if (!(unlock && (await unlock.catch(ignore(...NO_QUEUE))))) await this.#transport.call(call, () => {});
      return wasHeld;
    } catch (error) {
      if (this.cluster.replaced.aborted) return false;
      if (wasHeld && !hasCode(error, ...ENDED)) throw error;
      // An expiry during a slow deletion is no loss, because the holder had finished.
      return wasHeld && this.#ageMs() >= this.ttl * 1000;
    }
  }

  async #keepRenewing(): Promise<void> {
    const ttlMs = this.ttl * 1000;
    while (this.held) {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(() => this.#lose("was not renewed within its TTL"), Math.max(ttlMs - this.#ageMs(), 0));
      await pause(ttlMs / 3 - this.#ageMs(), this.signal);
      let sentAt = 0;
      const onTurn = () => (sentAt = performance.now());
      try {
        // A repeated renewal is harmless, so it needs no idempotency key.
        const expiresAt = this.#renewedAt + ttlMs;
        await this.#transport.call({ ...this.#renewal, expiresAt, onTurn }, ({ body }) => parseJson(body));
        this.#renewedAt = sentAt;
      } catch (error) {
        if (hasCode(error, ...ENDED)) this.#lose("has expired or was deleted");
        await pause(RENEWAL_PAUSE_MS, this.signal);
      }
    }
  }

  #ageMs(): number {
    return performance.now() - this.#renewedAt;
  }

  #lose(reason: string): void {
    this.#end(new LostError("lost", `${this.name} ${reason}`));
  }

  #end(reason: unknown): void {
    clearTimeout(this.#timer);
    this.#transport.closed.removeEventListener("abort", this.#onClose);
    this.cluster.replaced.removeEventListener("abort", this.#onReplaced);
    this.#ending.abort(reason);
  }
}

/** A lease that renews itself. Its keys are deleted when it ends. */
export class Lease extends Renewable implements AsyncDisposable {
  private constructor(transport: Transport, cluster: Cluster, readonly id: string, ttl: number, tablet: number) {
    super(transport, cluster, `the lease ${id}`, ttl, { method: "POST", path: `/v1/leases/${id}`, tablet });
  }

  /** @internal */
  static async grant(transport: Transport, cluster: Cluster, options: LeaseOptions): Promise<Lease> {
    const { ttl = DEFAULT_TTL, tag, signal } = options;
    checkTtl(ttl);
    const path = withQuery("/v1/leases", { ttl, tag });
    const tablet = tag === undefined ? 0 : tabletOf(transport.hasher, toBytes(tag));
    const sentAt = performance.now();
    const id = await transport.call(
      { method: "POST", path, isWrite: true, urgentTtl: ttl, tablet, cluster, signal },
      ({ body }) => BigInt(parseJson<{ lease: string }>(body).lease).toString(),
    );
    const lease = new Lease(transport, cluster, id, ttl, tablet);
    if (!(await lease.start(sentAt))) throw new LostError("lost", "granting the lease took longer than its TTL");
    return lease;
  }

  /** Ends the lease, and deletes its keys. */
  async revoke(): Promise<void> {
    await this.delete(`/v1/leases/${this.id}`);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.revoke();
  }
}

/** A lock that renews itself. */
export class Lock extends Renewable implements AsyncDisposable {
  private constructor(
    transport: Transport,
    cluster: Cluster,
    readonly key: Buffer,
    /** The fencing token, which rises with each holder. It is the revision of the lock's key. */
    readonly fence: bigint,
    ttl: number,
  ) {
    const path = keyPath(key, { op: "touch", ttl });
    const tablet = tabletOf(transport.hasher, key);
    const headers = { "if-match": `"${fence}"` };
    super(transport, cluster, `the lock ${key}`, ttl, { method: "POST", path, tablet, headers });
  }

  /** @internal Makes one attempt to acquire the lock. */
  static async acquire(
    transport: Transport, cluster: Cluster, key: Buffer, options: LockOptions,
    { claim = makeClaim(options.value), revision, onCreated }: Attempt = {},
  ): Promise<Lock | undefined> {
    const { ttl = DEFAULT_TTL, signal } = options;
    checkTtl(ttl);
    const condition = revision === undefined ? { "if-none-match": "*" } : { "if-match": `"${revision}"` };
    const sentAt = performance.now();
    const fence = await transport.call({
      method: "PUT",
      path: keyPath(key, { ttl }),
      headers: { ...condition, "content-type": claim.contentType },
      body: claim.value,
      isWrite: true,
      urgentTtl: ttl,
      tablet: tabletOf(transport.hasher, key),
      cluster,
      signal,
    }, (response) => parseEtag(response.header("etag"))).catch(ignore("condition_failed"));
    if (fence === undefined) return undefined;
    onCreated?.();
    return Lock.adopt(transport, cluster, key, fence, ttl, sentAt);
  }

  /** @internal Returns the lock that was requested at `sentAt`, unless it has ended. Renews it first if it is old. */
  static async adopt(
    transport: Transport, cluster: Cluster, key: Buffer, fence: bigint, ttl: number, sentAt = -Infinity,
  ): Promise<Lock | undefined> {
    const lock = new Lock(transport, cluster, key, fence, ttl);
    return (await lock.start(sentAt)) ? lock : undefined;
  }

  /** Releases the lock. Throws a LostError if the lock was not held until now. */
  async release(): Promise<void> {
    if (await this.delete(keyPath(this.key), keyPath(this.key, { op: "unlock" }))) return;
    throw new LostError("lost", `the lock ${this.key} was lost before its release`);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.release();
  }
}
