// The operations of the data API.

import { createXXHash128 } from "hash-wasm";
import {
  checkOptions, decodeBytes, decodeItem, decodeTxn, decodeWritten, encodeTxn, type JsonItem, keyPath, leaseId,
  parseEtag, parseJson, type Query, toBytes, toInteger, toKey, withQuery,
} from "./encoding.js";
import { ConflictError, errorOf, ignore } from "./errors.js";
import { Lease, Lock } from "./leases.js";
import { Mirror } from "./mirror.js";
import type { Response } from "./pool.js";
import { Waiter } from "./queue.js";
import { type ConnectOptions, loadSettings } from "./settings.js";
import { timeoutError, Transaction } from "./transaction.js";
import { type Call, pause, Transport } from "./transport.js";
import type {
  CallOptions, ConditionOptions, Expiry, Integer, Item, Key, LeaseOptions, LockOptions, PutOptions, Range,
  ReadOptions, ScanOptions, TransactOptions, Txn, TxnResult, Value, ValueOptions, WatchOptions, Written,
} from "./types.js";
import { Watch } from "./watch.js";

const PAGE_ITEMS_MAX = 1000;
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

function readPage({ body }: Response): { items: Item[]; count: number; next?: Buffer } {
  const json = parseJson<{ items?: JsonItem[]; count: number; next: string | null; next_encoding?: string }>(body);
  const next = json.next === null ? undefined : decodeBytes(json.next, json.next_encoding);
  return { items: json.items?.map((item) => decodeItem(item)) ?? [], count: json.count, next };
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

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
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
    const { at, consistency, signal } = options;
    const bytes = toKey(key);
    const path = keyPath(bytes, { at, consistency });
    const call: Call = { method: "GET", path, key: consistency === "local" ? undefined : bytes, signal };
    return this.#transport.call(call, (response) => {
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
    return this.#transport.call(call, readWritten);
  }

  /** Appends bytes to the value, or an element to a JSON array if `contentType` is `application/json`. */
  async append(key: Key, value: Value, options: ConditionOptions & ValueOptions = {}): Promise<Written> {
    checkOptions(options, APPEND_OPTIONS);
    return this.#transport.call(writeCall("POST", key, { op: "append" }, options, toBytes(value)), readWritten);
  }

  /** Adds to an integer value, and returns the sum. A key that does not exist counts as 0. */
  async incr(key: Key, by: Integer = 1, options: ConditionOptions & Expiry = {}): Promise<bigint> {
    checkOptions(options, INCR_OPTIONS);
    const call = writeCall("POST", key, { op: "incr", by: toInteger(by) }, options);
    return this.#transport.call(call, ({ body }) => BigInt(parseJson<{ value: string }>(body).value));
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
    return (await this.#transport.call(call, readRevision).catch(ignore("not_found"))) !== undefined;
  }

  // ---- ranges ----

  /** Yields the items of a range in the order of their keys, and reads each page when it is needed. */
  async *scan(options: ScanOptions = {}): AsyncGenerator<Item, void> {
    checkOptions(options, [...RANGE, "delimiter", "limit", "reverse", "keysOnly", ...READ_OPTIONS]);
    const { signal, limit = Infinity, keysOnly, ...rest } = options;
    yield* this.scanQuery({ ...rest, keys_only: keysOnly, content_types: true }, limit, signal);
  }

  /** @internal Yields the items of a scan with these parameters of the HTTP API. */
  async *scanQuery(query: Query, limit: number, signal?: AbortSignal): AsyncGenerator<Item, void> {
    let after: Buffer | undefined;
    for (let left = limit; left !== 0; ) {
      const path = withQuery("/v1/kv", { ...query, after, limit: Math.min(left, PAGE_ITEMS_MAX) });
      const page = await this.#transport.call({ method: "GET", path, signal }, readPage);
      yield* page.items;
      if (!page.next) return;
      left -= page.items.length;
      after = page.next;
    }
  }

  /** Returns the number of keys in a range. */
  async count(options: Range & ReadOptions = {}): Promise<number> {
    checkOptions(options, [...RANGE, ...READ_OPTIONS]);
    const { signal, ...query } = options;
    let count = 0;
    let after: Buffer | undefined;
    do {
      const path = withQuery("/v1/kv", { ...query, after, count_only: true });
      const page = await this.#transport.call({ method: "GET", path, signal, isSlow: true }, readPage);
      count += page.count;
      after = page.next;
    } while (after);
    return count;
  }

  /** Deletes the keys of a range, and returns their number. Deleting all keys needs `all`. */
  async deleteRange(options: Range & CallOptions & { all?: boolean }): Promise<number> {
    checkOptions(options, [...RANGE, "all", "signal"]);
    const { signal, ...query } = options;
    if (!query.all && [query.prefix, query.start, query.end].some((bound) => bound?.length === 0)) {
      throw errorOf("bad_request", "a prefix, start or end must not be empty");
    }
    const call: Call = { method: "DELETE", path: withQuery("/v1/kv", query), signal, isWrite: true, isSlow: true };
    return this.#transport.call(call, ({ body }) => Number(toInteger(parseJson<{ deleted: number }>(body).deleted)));
  }

  /** Returns the position of a consistent state of the whole cluster, for use as `at` or `since`. */
  async checkpoint(options: CallOptions = {}): Promise<string> {
    checkOptions(options, ["signal"]);
    const headers = { "trilith-tie-positions": "true" };
    const call: Call = { method: "POST", path: "/v1/checkpoints", headers, signal: options.signal };
    return this.#transport.call(call, ({ body }) => parseJson<{ position: string }>(body).position.toString());
  }

  // ---- transactions ----

  /** Executes `then` if all conditions in `if` hold, and otherwise `else`, in one atomic step. */
  async txn(txn: Txn, options: CallOptions = {}): Promise<TxnResult> {
    checkOptions(options, ["signal"]);
    const body = encodeTxn(txn);
    const operations = [...(txn.then ?? []), ...(txn.else ?? [])];
    return this.#transport.call({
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
    for (let count = 1; count <= CONFLICTS_MAX; count++) {
      const committed = await new Transaction(this, this.#transport, deadline, options).attempt(body);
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
    return new Watch(this.#transport, options).open();
  }

  /** Loads a copy of a range that stays current until it is closed. */
  async mirror(range: Range = {}): Promise<Mirror> {
    checkOptions(range, RANGE);
    return new Mirror(this, range).open();
  }

  // ---- leases and locks ----

  /** Grants a lease that renews itself until it is revoked. */
  async lease(options: LeaseOptions = {}): Promise<Lease> {
    checkOptions(options, ["ttl", "tag", "signal"]);
    return Lease.grant(this.#transport, options);
  }

  /** Acquires the lock if it is free, and otherwise returns undefined. */
  async tryLock(key: Key, options: LockOptions = {}): Promise<Lock | undefined> {
    checkOptions(options, ["ttl", "signal"]);
    return Lock.acquire(this.#transport, toKey(key), options);
  }

  /** Waits for the lock in the order of arrival, also through outages, and acquires it. */
  async lock(key: Key, options: LockOptions = {}): Promise<Lock> {
    checkOptions(options, ["ttl", "signal"]);
    return new Waiter(this, this.#transport, toKey(key), options).acquire();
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
