// Executes a call: first at the leader of its key, if that is known, and then at one endpoint after another.
// Before that, a get may be offered to a follower.

import { setMaxListeners } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import type { IHasher } from "hash-wasm";
import { type Kind, Latencies, neededMs, overloaded } from "./admission.js";
import { type Cluster, ClusterTracker, type Scope } from "./cluster.js";
import type { Credentials } from "./credentials.js";
import { parseJson } from "./encoding.js";
import { ClosedError, errorOf, hasCode, type Outcome, TrilithError } from "./errors.js";
import { Name } from "./names.js";
import { type Breakdown, type Check, Pool, type Request, Response } from "./pool.js";
import { Renewals } from "./renewals.js";
import type { Replica } from "./replicas.js";
import { classify, type Failure, foreignFailure, hasTlsFailed, Retries, SESSION_COPIED } from "./retries.js";
import { Routes, tabletOf, type Tablets, tabletsOf } from "./routes.js";
import { Sessions, type WriteId } from "./sessions.js";
import { type Address, parseAddress, type Settings } from "./settings.js";

const CALLS_MAX = 64; // Further calls wait, which bounds the number of connections and sessions.
const BODY_BYTES_MAX = 2 * 1024 * 1024; // The largest --max-value-size.
const TXN_BYTES_MAX = 4 * 1024 * 1024; // The limit of the JSON of a transaction.
const ATTEMPT_MS = 2000;
const ATTEMPT_MS_MIN = 1000; // The time that a healthy node may need, however short the timeout is.
const SLOW_ATTEMPT_MS = 6000; // Longer than a node's default --request-timeout.
const LEASE_ATTEMPT_MS_MIN = 500;
/** The statuses of a leader that the endpoints may not share. For example, the leader may not know a new token yet. */
const DENIALS = [401, 403, 421];

export interface Call extends Request, Scope {
  /** True if the request must take effect at most once. */
  isWrite?: boolean;
  /** True if a healthy node may need its whole request timeout. */
  isSlow?: boolean;
  /** The key whose leader is tried first. */
  key?: Buffer;
  /** True if a follower of that leader may serve the call. */
  isGet?: boolean;
  /** The TTL of the lock or lease that depends on the call. Such calls have short attempts and their own queue. */
  urgentTtl?: number;
  /** The tablet of that lock or lease. */
  tablet?: number;
  /** The time for which the node may hold each attempt, in addition to all timeouts. Such a call needs no turn. */
  waitMs?: number;
  /** For a renewal, the time at which that lock or lease would be lost. */
  expiresAt?: number;
  /** The function to call when the call's turn has come, before anything is sent. */
  onTurn?: () => void;
  /** The function to call with each response of an endpoint or a leader, even if it reports an error. */
  onResponse?: (response: Response) => void;
}

type BoundCall = Call & { cluster: Cluster };

/** Waits for the time, or until the signal is aborted. */
export async function pause(ms: number, signal: AbortSignal): Promise<void> {
  await sleep(Math.max(ms, 0), undefined, { signal }).catch(() => {});
}

/** Returns the request with the headers that name its cluster and identify a write. */
function withIds(call: BoundCall, id?: WriteId): Request {
  const ids = id && { "idempotency-key": id.key, "trilith-sequence": `${id.sequence}`, "trilith-nonce": `${id.nonce}` };
  return { ...call, headers: { ...ids, "trilith-intended-cluster": call.cluster.id, ...call.headers } };
}

function unresolved({ address }: Pool): Breakdown {
  return { code: "unreachable", message: `${address.name}: cannot resolve the name`, wasSent: false };
}

function clusterIdOf(result: Response | Breakdown): string | undefined {
  return result instanceof Response ? parseJson<{ cluster_id?: string }>(result.body).cluster_id : undefined;
}

/** Records what an attempt has shown about the leader of the key. `leader` is set if the attempt was routed. */
function updateRoutes(
  { routes }: Cluster, key: Buffer, leader: Pool | undefined, response: Response | undefined, began: number,
): void {
  if (!routes) return;
  if (leader) {
    if (response) routes.recordResponse();
    else routes.recordBreakdown(leader, began);
    if (!response || response.status >= 500 || DENIALS.includes(response.status)) routes.forget(key);
  }
  const address = response?.header("trilith-leader") ?? response?.header("trilith-data-leader");
  if (address) routes.learn(key, address);
}

/** Counts a get at the replica while it runs. An abort is a failure, because the caller may have left a frozen node. */
async function countGet(replica: Replica, run: () => Promise<Response>): Promise<Response> {
  const began = performance.now();
  let isServed = true;
  replica.beginGet();
  try {
    return await run();
  } catch (error) {
    isServed = hasCode(error, "not_found");
    throw error;
  } finally {
    replica.endGet(isServed, began, performance.now());
  }
}

export class Transport {
  readonly #closing = new AbortController();
  readonly closed: AbortSignal = this.#closing.signal;
  readonly #names = new Map<Address, Name>();
  readonly #credentials: Credentials;
  readonly #timeoutMs: number;
  readonly #tracker: ClusterTracker;
  readonly #sessions = new Sessions();
  readonly #waiters = new Set<() => void>();
  readonly #renewals = new Renewals();
  readonly #latencies = new Latencies();
  #callsCount = 0;
  #waitsCount = 0;
  /** The endpoint at which calls begin. */
  #current: Pool;

  constructor(settings: Settings, readonly hasher: IHasher) {
    setMaxListeners(0, this.closed);
    this.#timeoutMs = settings.timeoutMs;
    const credentials = (this.#credentials = settings.credentials);
    const shared = { credentials, closed: this.closed, onLoss: () => this.#sessions.abandon() };
    for (const address of settings.endpoints) {
      this.#names.set(address, new Name(address, (ip) => new Pool(address, ip, shared)));
    }
    this.#current = this.endpoints[0]!;
    // The address of a leader could be forged without TLS, so a token must not follow it.
    const isTokenSafe = !credentials.authorization || settings.endpoints.every((address) => address.usesTls);
    const createPool = (name: string) => {
      const address = parseAddress(name, credentials.secureContext !== undefined);
      return address && new Pool(address, undefined, shared, this.#checkCluster);
    };
    const probe = (pool: Pool) => pool.probe(ATTEMPT_MS);
    const createRoutes = () => (settings.routing && isTokenSafe ? new Routes(hasher, createPool, probe) : undefined);
    this.#tracker = new ClusterTracker(createRoutes, () => this.#sessions.abandon());
  }

  /** The cluster that new calls use. */
  get cluster(): Cluster {
    return this.#tracker.current;
  }

  /** The pools of all known addresses of the endpoints. */
  get endpoints(): readonly Pool[] {
    return [...this.#names.values()].flatMap(({ pools }) => pools);
  }

  close(): void {
    this.#closing.abort(new ClosedError("closed", "the client is closed"));
  }

  /** Executes the call with retries, and returns what `decode` makes of the successful response. */
  async call<T>(call: Call, decode: (response: Response) => T): Promise<T> {
    const { isWrite = false } = call;
    // A node would close the connection during the upload, which would leave the outcome unknown.
    const bytesMax = call.path === "/v1/txn" ? TXN_BYTES_MAX : BODY_BYTES_MAX;
    if (call.body && call.body.length > bytesMax) {
      throw new TrilithError("body_too_large", `the request has more than ${bytesMax} bytes`);
    }
    const attemptMs = this.#attemptMs(call);
    const retries = new Retries(isWrite, this.#timeoutMs, attemptMs, performance.now());
    const response = await this.#runInTurn({ ...call, cluster: call.cluster ?? this.cluster }, retries);
    try {
      return decode(response);
    } catch (cause) {
      const message = `${response.pool.address.name}: the response is not that of a Trilith node`;
      throw new TrilithError("bad_response", message, isWrite ? "unknown" : "not_executed", { cause });
    }
  }

  /** Returns the endpoint after one that has failed. Further calls do not begin at the failed endpoint. */
  failOver(failed: Pool): Pool {
    const { endpoints } = this;
    const index = endpoints.indexOf(failed);
    const next = index < 0 ? this.#current : endpoints[(index + 1) % endpoints.length]!;
    if (this.#update(this.#current) === failed) this.#current = next;
    this.#names.get(failed.address)?.refresh(true);
    return next;
  }

  get timeoutMs(): number {
    return this.#timeoutMs;
  }

  /** True if a further read or write would have to wait for its turn. */
  get isBusy(): boolean {
    return this.#callsCount >= CALLS_MAX;
  }

  /** True if as many calls wait at nodes as may read and write. */
  get hasManyWaits(): boolean {
    return this.#waitsCount >= CALLS_MAX;
  }

  /** Throws if the cluster of the scope is replaced, or if this is the application's first call since a change. */
  checkScope(scope: Scope): void {
    this.#tracker.check(scope);
  }

  /** Throws if the client is closed or the signal is aborted. */
  checkActive(signal?: AbortSignal, outcome?: Outcome): void {
    if (this.closed.aborted) throw new ClosedError("closed", "the client is closed", outcome);
    if (signal?.aborted) throw new TrilithError("aborted", "the call was aborted", outcome, { cause: signal.reason });
  }

  /** Returns the silence that ends the first attempt, which leaves time for others if the node is paused. */
  #attemptMs({ isSlow, urgentTtl = Infinity }: Call): number {
    if (isSlow) return SLOW_ATTEMPT_MS;
    const shareMs = Math.max(this.#timeoutMs / 3, ATTEMPT_MS_MIN);
    return Math.min(ATTEMPT_MS, shareMs, Math.max((urgentTtl * 1000) / 6, LEASE_ATTEMPT_MS_MIN));
  }

  async #runInTurn(call: BoundCall, retries: Retries): Promise<Response> {
    const { urgentTtl, tablet = 0, expiresAt, signal } = call;
    if (call.waitMs) {
      this.#waitsCount++;
      return this.#run(call, retries).finally(() => this.#waitsCount--);
    }
    if (urgentTtl !== undefined) {
      const deadline = expiresAt ?? performance.now() + Math.min(urgentTtl * 1000, this.#timeoutMs);
      return this.#renewals.run(tablet, deadline, signal, (hasWaited) => this.#begin(call, retries, tablet, hasWaited));
    }
    const mustWait = this.isBusy;
    if (mustWait) await this.#waitForTurn(signal);
    else this.#callsCount++;
    try {
      return await this.#begin(call, retries, call.isWrite ? "write" : "read", mustWait);
    } finally {
      if (--this.#callsCount < CALLS_MAX) this.#waiters.values().next().value?.();
    }
  }

  /** Executes a call whose turn has come, and records its latency. Refuses the call if it has waited for too long. */
  async #begin(call: BoundCall, retries: Retries, kind: Kind, hasWaited: boolean): Promise<Response> {
    if (hasWaited) {
      this.checkActive(call.signal);
      const [now, latencyMs] = [performance.now(), this.#latencies.get(kind)];
      if (retries.leftMs(now) < neededMs(this.#timeoutMs, latencyMs)) throw overloaded();
      if ((call.expiresAt ?? Infinity) - now < 2 * latencyMs) throw overloaded();
    }
    call.onTurn?.();
    try {
      return await (call.isGet ? this.#get(call, retries) : this.#run(call, retries));
    } finally {
      if (retries.attemptedAt !== undefined) this.#latencies.record(kind, retries.attemptedAt, performance.now());
    }
  }

  /** Waits until the call may begin or is aborted. No timer is needed, because earlier calls have earlier deadlines. */
  #waitForTurn(signal?: AbortSignal): Promise<void> {
    this.checkActive(signal);
    return new Promise((resolve) => {
      const admit = () => {
        this.#callsCount++;
        this.#waiters.delete(admit);
        signal?.removeEventListener("abort", admit);
        resolve();
      };
      this.#waiters.add(admit);
      signal?.addEventListener("abort", admit);
    });
  }

  /** Returns the endpoint, or its replacement if the addresses of its name have changed. */
  #update(endpoint: Pool): Pool {
    const name = this.#names.get(endpoint.address)!;
    name.refresh(false);
    return name.current(endpoint);
  }

  /** Returns whether another attempt may succeed. `codes` has the latest error of each endpoint. */
  #mayRetry(failure: Failure, response: Response | undefined, codes: Map<Pool, string>): boolean {
    const isTlsFailure = failure.code === "tls_failed";
    const isRefusal = isTlsFailure || response?.status === 401;
    if (isRefusal && this.#credentials.mayRetry(isTlsFailure, performance.now())) return true;
    return isTlsFailure ? !hasTlsFailed(this.endpoints, codes) : failure.isRetryable;
  }

  /** Executes a get. Whatever keeps a follower from serving it, it continues as if there were no followers. */
  async #get(call: BoundCall, retries: Retries): Promise<Response> {
    const { key, cluster } = call;
    const replicas = cluster.routes?.replicas;
    if (!key || !replicas) return this.#run(call, retries);
    const now = performance.now();
    if (replicas.beginGet(now)) void this.#refreshReplicas(cluster, key);
    try {
      const { leader, follower } = replicas.isEmpty ? {} : replicas.choose(tabletOf(this.hasher, key), now);
      if (!leader) return await this.#run(call, retries);
      if (follower) {
        this.checkActive(call.signal);
        this.#tracker.check(call);
        try {
          return await countGet(follower, () => this.#askFollower(call, retries, follower.pool, leader.patienceMs));
        } catch (error) {
          if (hasCode(error, "not_found")) throw error;
          this.checkActive(call.signal);
        }
      }
      return await countGet(leader, () => this.#run(call, retries));
    } finally {
      replicas.endGet();
    }
  }

  /** Throws unless the follower serves the get. The leader that it names is ignored, because a follower may lag. */
  async #askFollower(call: BoundCall, retries: Retries, follower: Pool, patienceMs: number): Promise<Response> {
    const began = performance.now();
    this.#credentials.refresh(began);
    const silenceMs = Math.min(retries.beginAttempt(began), patienceMs, retries.leftMs(began) / 4);
    const result = await follower.send(withIds(call), silenceMs, retries.leftMs(began));
    if (!(result instanceof Response)) call.cluster.routes?.distrust(follower);
    const isForeign = result instanceof Response && this.#tracker.isForeign(call.cluster, result, false);
    if (result instanceof Response && !isForeign && result.status < 300) return result;
    const { code, message } = isForeign ? foreignFailure(result) : classify(result);
    throw errorOf(code, message, "not_executed");
  }

  /** Reads the replicas of all tablets, if possible from the key's leader. */
  async #refreshReplicas(cluster: Cluster, key: Buffer): Promise<void> {
    const call: BoundCall = { method: "GET", path: "/v1/tablets", key, cluster, isBackground: true };
    const retries = new Retries(false, this.#timeoutMs, this.#attemptMs(call), performance.now());
    try {
      const { body } = await this.#run(call, retries);
      const document = parseJson<Tablets>(body);
      cluster.longId = document.cluster_id;
      cluster.routes?.replicas.learn(tabletsOf(document));
    } catch {
      // The previous replicas stay in use.
    }
  }

  async #run(call: BoundCall, retries: Retries): Promise<Response> {
    const { cluster, waitMs = 0 } = call;
    const codes = new Map<Pool, string>();
    let id: WriteId | undefined;
    let endpoint = this.#current;
    for (let isFirst = true; ; isFirst = false) {
      this.checkActive(call.signal, retries.outcome);
      if (!this.#update(endpoint).ip) {
        const limitMs = retries.beginAttempt(performance.now());
        await this.#names.get(endpoint.address)!.resolve(limitMs, [this.closed, call.signal]);
      }
      if (call.isWrite && retries.outcome === "not_executed") id = await this.#sessions.begin(id);
      this.checkActive(call.signal, retries.outcome);
      this.#tracker.check(call, retries.outcome);
      endpoint = this.#update(endpoint);
      const began = performance.now();
      this.#credentials.refresh(began);
      const leader = isFirst && call.key ? cluster.routes?.find(call.key, began) : undefined;
      const result = leader || endpoint.ip
        ? await (leader ?? endpoint).send(
          withIds(call, id), retries.beginAttempt(began) + waitMs, retries.leftMs(began) + waitMs)
        : unresolved(endpoint);
      retries.extend(Math.min(performance.now() - began, waitMs));
      const isForeign = result instanceof Response && this.#tracker.isForeign(cluster, result, !leader);
      if (isForeign) result.stream?.destroy();
      const response = result instanceof Response && !isForeign ? result : undefined;
      if (response) call.onResponse?.(response);
      if (call.key && !call.signal?.aborted) updateRoutes(cluster, call.key, leader, response, began);
      if (response && response.status < 500 && response.status !== 401) this.#credentials.recordSuccess();
      if (response && response.status < 300) {
        if (id) this.#sessions.end(id);
        return response;
      }

      const failure = isForeign ? foreignFailure(result) : classify(result);
      retries.record(failure, began);
      if (failure.code === SESSION_COPIED) this.#sessions.abandon();
      this.checkActive(call.signal, retries.outcome);
      if (leader && (failure.isRetryable || DENIALS.includes(response?.status ?? 0))) continue;
      if (!leader) this.#tracker.recordFailure(cluster, endpoint, this.endpoints);
      this.#tracker.check(call, retries.outcome);
      failure.isRetryable = this.#mayRetry(failure, response, codes.set(endpoint, failure.code));
      if (id && response && retries.outcome === "not_executed") {
        if (!failure.isRetryable && failure.code !== "idempotency_key_reused") this.#sessions.end(id);
      }
      if (failure.isRetryable) endpoint = this.failOver(endpoint);
      const pauseMs = retries.pauseMs(failure, this.endpoints.length, began, performance.now());
      if (pauseMs > 0) await pause(pauseMs, this.closed);
    }
  }

  /** Throws unless a replica is in the endpoints' cluster. Its address may lead elsewhere in the client's network. */
  readonly #checkCluster: Check = async (send) => {
    const request: Call = { method: "GET", path: "/v1/tablets" };
    // With a known id, a frozen endpoint does not delay the connections to other nodes.
    const [id, expected] = await Promise.all([
      send(request).then(clusterIdOf),
      this.cluster.longId ?? this.#update(this.#current).send(request, this.#attemptMs(request)).then(clusterIdOf),
    ]);
    if (!id || id !== expected) throw new Error("the node is not known to be in the cluster of the endpoints");
  };
}
