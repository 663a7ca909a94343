// The acquisition of a lock that waits for its turn, and through outages (docs/watches.md).

import { readFileSync } from "node:fs";
import type { Client } from "./client.js";
import { keyPath, parseEtag } from "./encoding.js";
import { hasCode, hasLostPosition, isOutage, TrilithError } from "./errors.js";
import { checkTtl, type Claim, DEFAULT_TTL, Lock, makeClaim, NO_QUEUE } from "./leases.js";
import { tabletOf } from "./routes.js";
import { type Call, pause, type Transport } from "./transport.js";
import type { LockOptions } from "./types.js";
import { SILENCE_MS, Watch } from "./watch.js";

const PAUSE_MS = 200; // The pause after a failure.
const WAIT_MS_MAX = 20_000; // A third of the longest TTL of a place in the queue.
const LEAVE_MS = 2000; // The time for which a caller waits for the removal of its entry.
const SOCKET_PAUSE_MS = 500; // The interval at which a call checks whether it may have a socket.
const DESCRIPTORS_ASSUMED = 4096; // The limit on systems that do not tell it.

/** The calls of all clients that may wait on a socket. */
const socketUsers = new Set<Waiter>();
let descriptorsMax: number | undefined;

function readDescriptorsMax(): number {
  try {
    return Number(/^Max open files +(\d+)/m.exec(readFileSync("/proc/self/limits", "latin1"))![1]);
  } catch {
    return DESCRIPTORS_ASSUMED;
  }
}

/**
 * Returns whether a further call may wait on a socket. Such calls get a quarter of the process's descriptors, because a
 * process without any cannot renew the locks that it holds.
 */
function hasSpareSocket(): boolean {
  return socketUsers.size < (descriptorsMax ??= readDescriptorsMax()) / 4;
}

export class Waiter {
  readonly #client: Client;
  readonly #transport: Transport;
  readonly #key: Buffer;
  readonly #options: LockOptions & { ttl: number };
  /** What the calls have in common. */
  readonly #call: Omit<Call, "path">;
  #claim: Claim;
  /** True if the cluster may have a place in the queue for the claim, or may have handed the lock over to it. */
  #mayBeQueued = false;
  /** True if a PUT that has failed may have written the claim. */
  #mayExist = false;
  #hasReachedCluster = false;

  constructor(client: Client, transport: Transport, key: Buffer, options: LockOptions) {
    const { ttl = DEFAULT_TTL } = options;
    checkTtl(ttl);
    this.#client = client;
    this.#transport = transport;
    this.#key = key;
    this.#options = { ...options, ttl };
    this.#call = { method: "POST", urgentTtl: ttl, tablet: tabletOf(transport.hasher, key), cluster: client.cluster };
    this.#claim = makeClaim(options.value);
  }

  acquire(): Promise<Lock> {
    return this.#takeTurns().finally(() => socketUsers.delete(this));
  }

  async #takeTurns(): Promise<Lock> {
    for (;;) {
      try {
        const lock = await this.#takeTurn();
        if (lock) return lock;
      } catch (error) {
        if (isOutage(error, this.#hasReachedCluster) || hasLostPosition(error)) {
          await pause(PAUSE_MS, this.#transport.closed);
          continue;
        }
        await this.#leave();
        throw error;
      }
    }
  }

  get #turnMs(): number {
    return Math.min(Math.floor((this.#options.ttl * 1000) / 3), WAIT_MS_MAX);
  }

  /** Waits at a node for a third of the TTL, so that the lock is fresh enough if the request gets it. */
  async #takeTurn(): Promise<Lock | undefined> {
    const { ttl, signal } = this.#options;
    this.#transport.checkActive(signal, this.#mayExist ? "unknown" : "not_executed");
    if (hasSpareSocket()) socketUsers.add(this);
    if (!socketUsers.has(this)) return this.#takeTurnWithoutQueue();

    // A request that waits has a socket of its own, which a burst of free locks must not need.
    const mayWait = this.#hasReachedCluster || !this.#transport.hasManyWaits;
    const waitMs = mayWait ? this.#turnMs : 0;
    const { holder, value } = this.#claim;
    const path = keyPath(this.#key, { op: "lock", ttl, holder, wait: `${waitMs}ms` });
    const sentAt = performance.now();
    let grant;
    try {
      this.#mayBeQueued = true;
      grant = await this.#transport.call({ ...this.#call, path, body: value, waitMs, signal }, (response) => ({
        fence: parseEtag(response.header("etag")),
        isNew: response.status === 201,
      }));
    } catch (error) {
      if (!hasCode(error, "lock_held", ...NO_QUEUE)) throw error;
      this.#hasReachedCluster = true;
      if (hasCode(error, "lock_held")) return undefined;
      this.#mayBeQueued = false;
      return this.#takeTurnWithoutQueue();
    }
    this.#hasReachedCluster = true;
    if (grant.isNew) return Lock.adopt(this.#transport, this.#client.cluster, this.#key, grant.fence, ttl, sentAt);

    // A copy of this process may have continued the same wait. Only one of them can replace the claim.
    this.#claim = makeClaim(this.#options.value);
    this.#mayExist = false;
    return this.#put(grant.fence);
  }

  async #takeTurnWithoutQueue(): Promise<Lock | undefined> {
    // The claim is made only now, so that copies of a waiting process cannot adopt each other's key.
    if (!this.#mayExist) this.#claim = makeClaim(this.#options.value);
    const lock = await this.#put();
    this.#hasReachedCluster = true;
    if (!lock) await (socketUsers.has(this) ? this.#waitForChange() : this.#waitForSocket());
    return lock;
  }

  /** Writes the claim, if the key is absent or has this revision. */
  async #put(revision?: bigint): Promise<Lock | undefined> {
    const { ttl, signal } = this.#options;
    const { cluster } = this.#client;
    const mayBeOwn = this.#mayExist;
    try {
      const onCreated = () => (this.#mayExist = true);
      const attempt = { claim: this.#claim, revision, onCreated };
      const lock = await Lock.acquire(this.#transport, cluster, this.#key, { ttl, signal }, attempt);
      if (lock) return lock;
    } catch (error) {
      this.#mayExist ||= error instanceof TrilithError && error.outcome === "unknown";
      throw error;
    }
    const item = mayBeOwn ? await this.#client.getItem(this.#key, { signal }) : undefined;
    const isOwn = item?.contentType === this.#claim.contentType;
    const lock = isOwn ? await Lock.adopt(this.#transport, cluster, this.#key, item.revision, ttl) : undefined;
    this.#mayExist = false;
    return lock;
  }

  /** Returns when the lock's key is absent or has changed. */
  async #waitForChange(): Promise<void> {
    const { ttl, signal } = this.#options;
    const silenceMs = Math.min(Math.max(ttl * 1000, SILENCE_MS / 2), SILENCE_MS);
    const scope = { cluster: this.#client.cluster };
    using watch = new Watch(this.#transport, { key: this.#key, keysOnly: true, signal }, scope, silenceMs);
    await watch.open();
    // The deletion may have preceded the watch.
    if (await this.#client.getItem(this.#key, { signal })) await watch[Symbol.asyncIterator]().next();
  }

  /** Returns when the call may have a socket, or when it is time to try without one again. */
  async #waitForSocket(): Promise<void> {
    const end = performance.now() + this.#turnMs;
    while (performance.now() < end && !hasSpareSocket()) {
      await pause(SOCKET_PAUSE_MS, this.#transport.closed);
      this.#transport.checkActive(this.#options.signal, "not_executed");
    }
  }

  /** Leaves the queue. A slow removal continues in the background, and the entry expires anyway. */
  async #leave(): Promise<void> {
    if (!this.#mayBeQueued) return;
    const removal = new AbortController();
    const end = () => removal.abort();
    const path = keyPath(this.#key, { op: "unlock", holder: this.#claim.holder });
    this.#transport.call({ ...this.#call, path, isBackground: true }, end).catch(end);
    await pause(LEAVE_MS, removal.signal);
  }
}
