// The operations of the data API.

import { createXXHash128 } from "hash-wasm";
import type { Cluster, Scope } from "./cluster.js";
import {
  checkOptions, decodeTxn, decodeWritten, encodeTxn, type JsonItem, keyPath, leaseId,
  parseEtag, parseJson, type Query, toBytes, toInteger, toKey, withQuery,
} from "./encoding.js";
import { ConflictError, errorOf, ignore } from "./errors.js";
import { Lease, Lock } from "./leases.js";
import { Mirror } from "./mirror.js";
import type { Response } from "./pool.js";
import { readPage, scanPages } from "./scan.js";
import { type ConnectOptions, loadSettings } from "./settings.js";
import { timeoutError, Transaction } from "./transaction.js";
import { type Call, pause, Transport } from "./transport.js";
import type {
  CallOptions, ConditionOptions, DeleteRangeOptions, Expiry, Integer, Item, Key, LeaseOptions, LockOptions, PutOptions,
  Range, ReadOptions, ScanOptions, TransactOptions, Txn, TxnResult, Value, ValueOptions, VersionIndex,
  VersionsScanOptions, WatchOptions, Written,
} from "./types.js";
import { readIndex, readVersion, scanIndexes } from "./versions.js";
import { Waiter } from "./waiter.js";
import { Watch } from "./watch.js";

const CONFLICTS_MAX = 100;
const CONFLICT_PAUSE_MS_MAX = 250;

const RANGE = ["prefix", "start", "end"];
const READ_OPTIONS = ["at", "consistency", "signal"];
const CONDITION_OPTIONS = ["ifRevision", "ifExists", "signal"];
const INCR_OPTIONS = ["ttl", "lease", ...CONDITION_OPTIONS];
const APPEND_OPTIONS = ["contentType", ...INCR_OPTIONS];
const PUT_OPTIONS = ["keepExpiry", ...APPEND_OPTIONS];

/** Returns the call that writes one key. */
function writeCall(
  method: Call["method"], name: Key, query: Query, options: ConditionOptions & ValueOptions, body?: Buffer,
): Call {
  const { ifRevision, ifExists, contentType, ttl, lease, signal } = options;
  const headers: Call["headers"] = {};
  if (ifRevision !== undefined) {
    if (ifExists !== undefined) throw new TypeError("a write may have ifRevision or ifExists, but not both");
    if (toInteger(ifRevision) === 0n) headers["if-none-match"] = "*";
    else headers["if-match"] = `"${ifRevision}"`;
  }
  if (ifExists !== undefined) headers[ifExists ? "if-match" : "if-none-match"] = "*";
  if (contentType !== undefined) {
    if (!/^[ -~]+$/.test(contentType)) throw new TypeError("contentType must consist of printable ASCII characters");
    headers["content-type"] = String(contentType);
  }
  const key = toKey(name);
  const path = keyPath(key, { ttl, lease: leaseId(lease), ...query });
  return { method, path, headers, body, key, signal, isWrite: true };
}

function readWritten({ body }: Response): Written {
  return decodeWritten(parseJson(body));
}

function readRevision({ body }: Response): bigint {
  return BigInt(parseJson<JsonItem>(body).revision);
}

/**
 * Returns a client for a cluster. The endpoints are addresses of nodes or of a balancer, as an array or separated by
 * commas; by default `TRILITH_ENDPOINTS`. Connections are opened when they are needed.
 */
export async function connect(endpoints?: string | readonly string[], options: ConnectOptions = {}): Promise<Client> {
  return new Client(new Transport(await loadSettings(endpoints, options), await createXXHash128()));
}

/** A client for one cluster. Any number of calls may be in progress at once. */
export class Client implements Disposable {
  readonly #transport: Transport;
  readonly #scope: Scope;

  /** @internal */
  constructor(transport: Transport, scope: Scope = {}) {
    this.#transport = transport;
    this.#scope = scope;
  }

  /** @internal The cluster for which calls are meant. */
  get cluster(): Cluster {
    return this.#scope.cluster ?? this.#transport.cluster;
  }

  /** @internal Returns a client whose calls fail once the present cluster is replaced, for a series of related calls. */
  bound(isBackground = this.#scope.isBackground): Client {
    return new Client(this.#transport, { cluster: this.cluster, isBackground });
  }

  /** @internal Executes a call in the scope of this client. */
  call<T>(call: Call, decode: (response: Response) => T): Promise<T> {
    return this.#transport.call({ ...call, ...this.#scope }, decode);
  }

  /** @internal Returns whether the cluster has shards. The result is cached. */
  async hasShards(signal?: AbortSignal): Promise<boolean> {
    return (this.cluster.hasShards ??= await this.call(
      { method: "GET", path: "/v1/tablets", signal },
      ({ body }) => parseJson<{ tablets: unknown[] }>(body).tablets.length > 0,
    ));
  }

  /** Ends all calls, watches and renewals, and closes all connections. Locks and leases are left to expire. */
  close(): void {
    this.#transport.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  // ---- single keys ----

  /** Returns the value of the key, or undefined if the key does not exist. */
  async get(key: Key, options?: ReadOptions): Promise<Buffer | undefined> {
    return (await this.getItem(key, options))?.value;
  }

  /** Returns the value and the metadata of the key, or undefined if the key does not exist. */
  async getItem(key: Key, options: ReadOptions = {}): Promise<Item | undefined> {
    checkOptions(options, READ_OPTIONS);
    return this.readItem(key, options);
  }

  /** @internal Executes `getItem`. */
  readItem(key: Key, options: ReadOptions, onResponse?: Call["onResponse"]): Promise<Item | undefined> {
    const { at, consistency, signal } = options;
    const bytes = toKey(key);
    const path = keyPath(bytes, { at, consistency });
    const routingKey = consistency === "local" ? undefined : bytes;
    const call: Call = { method: "GET", path, key: routingKey, signal, isGet: true, onResponse };
    return this.call(call, (response) => {
      const ttl = response.header("trilith-ttl");
      return {
        key: bytes,
        value: response.body,
        revision: parseEtag(response.header("etag")),
        contentType: response.header("content-type"),
        ttl: ttl === undefined ? undefined : Number(ttl),
        lease: response.header("trilith-lease"),
      };
    }).catch(ignore("not_found"));
  }

  /** Sets the value of the key. Without `ttl`, `lease` or `keepExpiry`, the key becomes permanent. */
  async put(key: Key, value: Value, options: ConditionOptions & PutOptions = {}): Promise<Written> {
    checkOptions(options, PUT_OPTIONS);
    const call = writeCall("PUT", key, { keep_expiry: options.keepExpiry }, options, toBytes(value));
    return this.call(call, readWritten);
  }

  /** Appends bytes to the value, or an element to a JSON array if `contentType` is `application/json`. */
  async append(key: Key, value: Value, options: ConditionOptions & ValueOptions = {}): Promise<Written> {
    checkOptions(options, APPEND_OPTIONS);
    return this.call(writeCall("POST", key, { op: "append" }, options, toBytes(value)), readWritten);
  }

  /** Adds to an integer value, and returns the sum. A key that does not exist counts as 0. */
  async incr(key: Key, by: Integer = 1, options: ConditionOptions & Expiry = {}): Promise<bigint> {
    checkOptions(options, INCR_OPTIONS);
    const call = writeCall("POST", key, { op: "incr", by: toInteger(by) }, options);
    return this.call(call, ({ body }) => BigInt(parseJson<{ value: string }>(body).value));
  }

  /** Makes the key expire after a number of seconds or with a lease, and returns whether the key exists. */
  async touch(key: Key, expiry: number | Expiry, options: ConditionOptions = {}): Promise<boolean> {
    if (typeof expiry !== "object") expiry = { ttl: expiry };
    checkOptions(expiry, ["ttl", "lease"]);
    checkOptions(options, CONDITION_OPTIONS);
    return this.#writeIfFound(writeCall("POST", key, { op: "touch" }, { ...options, ...expiry }));
  }

  /** Deletes the key, and returns whether it existed. */
  async delete(key: Key, options: ConditionOptions = {}): Promise<boolean> {
    checkOptions(options, CONDITION_OPTIONS);
    return this.#writeIfFound(writeCall("DELETE", key, {}, options));
  }

  async #writeIfFound(call: Call): Promise<boolean> {
    return (await this.call(call, readRevision).catch(ignore("not_found"))) !== undefined;
  }

  // ---- ranges ----

  /**
   * Yields the items of a range in the order of their keys, and reads each page when it is needed. All items come from
   * one moment, except with local consistency or `independentPages`.
   */
  async *scan(options: ScanOptions = {}): AsyncGenerator<Item, void> {
    for await (const items of this.scanPages(options)) {
      for (const item of items) yield item; // `yield*` would await each item once more.
    }
  }

  /** @internal Yields the items of `scan` page by page. */
  scanPages(options: ScanOptions): AsyncGenerator<Item[], void> {
    checkOptions(options, [...RANGE, "delimiter", "limit", "reverse", "keysOnly", "independentPages", ...READ_OPTIONS]);
    const { signal, limit = Infinity, keysOnly, independentPages, consistency, ...rest } = options;
    const isIndependent = Boolean(independentPages) || consistency === "local";
    // A read at a position takes no consistency level, and the default needs no parameter.
    const level = consistency === "linearizable" ? undefined : consistency;
    const query = { ...rest, consistency: level, keys_only: keysOnly, content_types: true };
    return scanPages(this.bound(), query, limit, isIndependent, signal);
  }

  /** Returns the number of keys in a range. */
  async count(options: Range & ReadOptions = {}): Promise<number> {
    checkOptions(options, [...RANGE, ...READ_OPTIONS]);
    const { signal, ...query } = options;
    const client = this.bound();
    let count = 0;
    let after: Buffer | undefined;
    do {
      const path = withQuery("/v1/kv", { ...query, after, count_only: true });
      const page = await client.call({ method: "GET", path, signal, isSlow: true }, readPage);
      count += page.count;
      after = page.next;
    } while (after);
    return count;
  }

  /** Deletes the keys of a range, and returns their number. That may take several steps, except with `atomic`. */
  async deleteRange(options: DeleteRangeOptions): Promise<number> {
    checkOptions(options, [...RANGE, "all", "atomic", "signal"]);
    const { signal, ...query } = options;
    if (!query.all && [query.prefix, query.start, query.end].some((bound) => bound?.length === 0)) {
      throw errorOf("bad_request", "a prefix, start or end must not be empty");
    }
    const call: Call = { method: "DELETE", path: withQuery("/v1/kv", query), signal, isWrite: true, isSlow: true };
    return this.call(call, ({ body }) => Number(toInteger(parseJson<{ deleted: number }>(body).deleted)));
  }

  /** Returns the position of a consistent state of the whole cluster, for use as `at` or `since`. */
  async checkpoint(options: CallOptions = {}): Promise<string> {
    checkOptions(options, ["signal"]);
    const headers = { "trilith-tie-positions": "true" };
    const call: Call = { method: "POST", path: "/v1/checkpoints", headers, signal: options.signal };
    const { cluster } = this;
    const position = await this.call(call, ({ body }) => parseJson<{ position: string }>(body).position.toString());
    cluster.hasShards = position.includes("."); // Only a position with shards has several parts.
    return position;
  }

  /** @internal Returns a checkpoint that is requested after this call has begun. Callers share one request at a time. */
  async sharedCheckpoint(): Promise<string> {
    const { cluster } = this;
    await cluster.checkpoint?.catch(() => {});
    return (cluster.checkpoint ??= this.checkpoint().finally(() => (cluster.checkpoint = undefined)));
  }

  // ---- lasting versions ----

  /** Returns the list of the key's lasting versions, or undefined if it has none. */
  async versions(key: Key, options: CallOptions = {}): Promise<VersionIndex | undefined> {
    checkOptions(options, ["signal"]);
    return readIndex(this, toKey(key), options.signal);
  }

  /**
   * Yields the indexes of a range in the order of their keys, including deleted keys. Each page is read when it is
   * needed, at its own moment.
   */
  async *versionsScan(options: VersionsScanOptions = {}): AsyncGenerator<VersionIndex, void> {
    checkOptions(options, [...RANGE, "limit", "signal"]);
    yield* scanIndexes(this.bound(), options);
  }

  /** Returns the value and the content type of the version with exactly this revision, or throws a VersionNotKeptError. */
  async getVersion(key: Key, revision: Integer, options: CallOptions = {}): Promise<Item> {
    checkOptions(options, ["signal"]);
    return readVersion(this, toKey(key), toInteger(revision), options.signal);
  }

  // ---- transactions ----

  /** Executes `then` if all conditions in `if` hold, and otherwise `else`, in one atomic step. */
  async txn(txn: Txn, options: CallOptions = {}): Promise<TxnResult> {
    checkOptions(options, ["signal"]);
    const body = encodeTxn(txn);
    const operations = [...(txn.then ?? []), ...(txn.else ?? [])];
    return this.call({
      method: "POST",
      path: "/v1/txn",
      headers: { "content-type": "application/json" },
      body,
      key: operations[0] && toKey(operations[0].key),
      isWrite: operations.some(({ op }) => op !== "get"),
      signal: options.signal,
    }, (response) => decodeTxn(parseJson(response.body)));
  }

  /** Runs the function as a serializable transaction, and returns its result. It runs again after a conflict. */
  async transact<T>(body: (transaction: Transaction) => T | Promise<T>, options: TransactOptions = {}): Promise<T> {
    checkOptions(options, ["lock", "signal"]);
    const deadline = performance.now() + this.#transport.timeoutMs;
    const client = this.bound();
    for (let count = 1; count <= CONFLICTS_MAX; count++) {
      const committed = await new Transaction(client, this.#transport, deadline, options).attempt(body);
      if (committed) return committed.result;
      if (performance.now() >= deadline) throw timeoutError();
      await pause(Math.random() * Math.min(2 ** count, CONFLICT_PAUSE_MS_MAX), this.#transport.closed);
    }
    throw new ConflictError("conflict", `the transaction has conflicted with other writes ${CONFLICTS_MAX} times`);
  }

  // ---- watches ----

  /** Opens a watch. Without `since`, it has every change that is made after the promise is fulfilled. */
  async watch(options: WatchOptions = {}): Promise<Watch> {
    checkOptions(options, ["key", ...RANGE, "since", "previous", "keysOnly", "signal"]);
    return new Watch(this.#transport, options, { ...this.#scope, cluster: this.cluster }).open();
  }

  /** Loads a copy of a range that stays current until it is closed. */
  async mirror(range: Range = {}): Promise<Mirror> {
    checkOptions(range, RANGE);
    const scope = { cluster: this.cluster };
    this.#transport.checkScope(scope);
    return new Mirror(this, this.#transport.hasher, range).open().catch((error) => {
      this.#transport.checkScope(scope); // The application has then been told of a change during the first load.
      throw error;
    });
  }

  // ---- leases and locks ----

  /** Grants a lease that renews itself until it is revoked. */
  async lease(options: LeaseOptions = {}): Promise<Lease> {
    checkOptions(options, ["ttl", "tag", "signal"]);
    return Lease.grant(this.#transport, this.cluster, options);
  }

  /** Acquires the lock if it is free, and otherwise returns undefined. */
  async tryLock(key: Key, options: LockOptions = {}): Promise<Lock | undefined> {
    checkOptions(options, ["ttl", "signal", "value"]);
    return Lock.acquire(this.#transport, this.cluster, toKey(key), options);
  }

  /** Waits for the lock in the order of arrival, also through outages, and acquires it. */
  async lock(key: Key, options: LockOptions = {}): Promise<Lock> {
    checkOptions(options, ["ttl", "signal", "value"]);
    return new Waiter(this.bound(), this.#transport, toKey(key), options).acquire();
  }

  /** Runs the function under the lock, and returns its result. Throws a LostError if the lock was lost meanwhile. */
  async withLock<T>(key: Key, body: (lock: Lock) => T | Promise<T>, options?: LockOptions): Promise<T> {
    const lock = await this.lock(key, options);
    let result;
    try {
      result = await body(lock);
    } catch (error) {
      await lock.release().catch(() => {}); // The function's error matters more, and the lock expires anyway.
      throw error;
    }
    await lock.release();
    return result;
  }
}
