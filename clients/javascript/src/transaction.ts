// Optimistic transactions: records the reads and writes of a function, and commits if nothing that it read has changed.
//
// Values from different moments can make a correct function loop for ever. Without shards a run therefore reads at the
// position of its first read. With shards that would need a checkpoint, which delays all writes, so the reads of a long
// run are checked instead.

import { setImmediate } from "node:timers/promises";
import type { Client } from "./client.js";
import { checkOptions, keyId, toBytes, toInteger, toKey } from "./encoding.js";
import { ClosedError, ConflictError, errorOf, hasLostPosition, LostError } from "./errors.js";
import { Lock } from "./leases.js";
import type { Transport } from "./transport.js";
import type { Condition, Expiry, Integer, Item, Key, PutOptions, TransactOptions, Value } from "./types.js";

const CHECK_MS = 100; // The time until a run's reads are first checked, which doubles with each check.
const YIELD_MS = 5; // The time after which a loop over cached values lets timers and I/O run.

/** A write whose result depends on the key's value. */
type Update = { key: Buffer } & Expiry & ({ op: "append"; value: Buffer } | { op: "incr"; by: bigint });
type Write = Update | { op: "delete"; key: Buffer } | ({ op: "put"; key: Buffer; value: Buffer } & PutOptions);

/** @internal */
export function timeoutError(): ConflictError {
  return new ConflictError("timeout", "the transaction has not ended within the timeout");
}

function isInt64(number: bigint): boolean {
  return BigInt.asIntN(64, number) === number;
}

/** Returns the value after the update, as a node computes it. */
function apply(update: Update, before?: { value: Buffer; contentType?: string }): Buffer {
  if (update.op === "append") {
    if (/^application\/json\s*(;|$)/i.test(before?.contentType ?? "")) {
      throw errorOf("not_list", "bytes cannot be appended to a JSON value");
    }
    return Buffer.concat(before ? [before.value, update.value] : [update.value]);
  }
  const text = before?.value.toString() ?? "0";
  if (!/^([+-]\d{1,19}|\d{1,20})$/.test(text) || !isInt64(BigInt(text))) {
    throw errorOf("not_integer", "the value is not a 64-bit integer");
  }
  const sum = BigInt(text) + update.by;
  if (!isInt64(sum)) throw errorOf("overflow", "the sum does not fit into 64 bits");
  return toBytes(sum);
}

function hasExpiry({ ttl, lease }: Expiry): boolean {
  return (ttl ?? lease) !== undefined;
}

/** Returns one write with the effect of both, because a transaction may write each key only once. */
function merge(first: Write | undefined, second: Write): Write {
  if (!first || second.op === "delete") return second;
  if (second.op === "put") {
    if (!second.keepExpiry || hasExpiry(second)) return second;
    if (first.op === "delete") throw errorOf("not_found", "the transaction has deleted the key");
    const keepExpiry = first.op === "put" ? first.keepExpiry : !hasExpiry(first);
    return { ...second, ttl: first.ttl, lease: first.lease, keepExpiry };
  }
  if (first.op === "put" && hasExpiry(second)) first = { ...first, keepExpiry: false };
  const { key, ttl, lease } = first.op === "delete" || hasExpiry(second) ? second : first;
  if (first.op === "delete") {
    const contentType = second.op === "incr" ? "text/plain" : undefined;
    return { op: "put", key, ttl, lease, contentType, value: apply(second) };
  }
  if (first.op === "incr" && second.op === "incr") return { ...first, ttl, lease, by: first.by + second.by };
  if (first.op === "put" || (first.op === "append" && second.op === "append")) {
    return { ...first, ttl, lease, value: apply(second, first) };
  }
  throw new TypeError("a transaction cannot both append to a key and increment it; use get and put");
}

/** The argument of the function of `transact`. Writes are sent when the function has returned. */
export class Transaction {
  readonly #client: Client;
  readonly #transport: Transport;
  #deadline: number;
  readonly #deadlineMax: number;
  /** The number of pending reads that had to wait for their turn. */
  #delayedCount = 0;
  /** The time up to which their delay has been added to the deadline. */
  #delayedSince = 0;
  readonly #options: TransactOptions;
  readonly #reads = new Map<string, Promise<Item | undefined>>();
  readonly #writes = new Map<string, Write>();
  readonly #conditions: Condition[] = [];
  #pendingReadsCount = 0;
  #hasEnded = false;
  #hasShards?: Promise<boolean>;
  /** Without shards, the read that finds the position. */
  #firstRead?: Promise<Item | undefined>;
  /** The position of all reads so far. */
  #position?: string;
  #hasLostPosition = false;
  /** The number of reads that are known to be consistent. */
  #checkedCount = 1;
  #checkMs = CHECK_MS;
  #checkAt = performance.now() + CHECK_MS;
  #yieldAt = performance.now() + YIELD_MS;
  /** The reason why the run was aborted. */
  #failure?: ConflictError;

  /** @internal */
  constructor(client: Client, transport: Transport, deadline: number, options: TransactOptions) {
    this.#client = client;
    this.#transport = transport;
    this.#deadline = deadline;
    this.#deadlineMax = deadline + transport.timeoutMs;
    this.#options = options;
  }

  /** Returns the value of the key after the transaction's own writes, or undefined if the key does not exist. */
  get(key: Key): Promise<Buffer | undefined> {
    const value = this.#get(key);
    value.catch(() => {}); // An aborted run rejects all its reads, but the function may await only the first.
    return value;
  }

  put(key: Key, value: Value, options: PutOptions = {}): void {
    checkOptions(options, ["ttl", "lease", "keepExpiry", "contentType"]);
    this.#write({ ...options, op: "put", key: toKey(key), value: toBytes(value) });
  }

  delete(key: Key): void {
    this.#write({ op: "delete", key: toKey(key) });
  }

  /** Appends bytes without reading the key, so other writes of the key cause no conflict. */
  append(key: Key, value: Value, options: Expiry = {}): void {
    checkOptions(options, ["ttl", "lease"]);
    this.#write({ ...options, op: "append", key: toKey(key), value: toBytes(value) });
  }

  /** Adds to an integer without reading the key, so other writes of the key cause no conflict. */
  incr(key: Key, by: Integer = 1, options: Expiry = {}): void {
    checkOptions(options, ["ttl", "lease"]);
    this.#write({ ...options, op: "incr", key: toKey(key), by: toInteger(by) });
  }

  /** @internal Runs the function and commits. Returns undefined after a conflict. */
  async attempt<T>(body: (transaction: Transaction) => T | Promise<T>): Promise<{ result: T } | undefined> {
    const { lock } = this.#options;
    // Another cluster may have given the same revision to another holder.
    const isVoid = lock instanceof Lock && lock.cluster.replaced.aborted;
    if (lock && (isVoid || (await this.#read(toKey(lock.key)))?.revision !== toInteger(lock.fence))) {
      throw new LostError("lost", `the lock ${lock.key} is no longer held`);
    }
    let result;
    try {
      result = await body(this);
      // The writes that follow a pending read would be missing from the commit.
      if (this.#pendingReadsCount > 0) throw new TypeError("the transaction's function must await all its reads");
    } catch (error) {
      // The function may have failed only because its reads were from different moments.
      if (await this.#commit([])) throw error;
      return undefined;
    }
    return (await this.#commit([...this.#writes.values()])) ? { result } : undefined;
  }

  async #commit(writes: Write[]): Promise<boolean> {
    this.#hasEnded = true;
    if (this.#failure) return false;
    return writes.length > 0 || this.#options.lock ? this.#writeIfCurrent(writes) : this.#isConsistent();
  }

  /** Executes the writes, or returns false if a key has changed since it was read. */
  async #writeIfCurrent(writes: Write[]): Promise<boolean> {
    const { signal } = this.#options;
    return (await this.#client.txn({ if: this.#conditions, then: writes }, { signal })).succeeded;
  }

  /** Returns whether all values that were read have existed at the same moment. */
  async #isConsistent(): Promise<boolean> {
    const count = this.#conditions.length;
    if (this.#position !== undefined || count <= this.#checkedCount) return true;
    if (!(await this.#writeIfCurrent([]))) return false;
    this.#checkedCount = count;
    return true;
  }

  /** Throws a ConflictError if the timeout has passed, or if a check is due and finds a changed key. */
  async #checkRun(): Promise<void> {
    if (this.#hasEnded) return;
    this.#transport.checkActive(this.#options.signal);
    const now = performance.now();
    if (now >= this.#deadline) this.#failure ??= timeoutError();
    if (!this.#failure && (this.#hasLostPosition || now >= this.#checkAt)) {
      this.#checkMs *= 2;
      this.#checkAt = now + this.#checkMs;
      if (!(await this.#isConsistent())) {
        this.#failure = new ConflictError("conflict", "another client has changed a key that the transaction has read");
      }
    }
    if (this.#failure) throw this.#failure;
  }

  async #get(key: Key): Promise<Buffer | undefined> {
    this.#checkOpen();
    const write = this.#writes.get(keyId(key));
    const bytes = toKey(key);
    let item;
    this.#pendingReadsCount++;
    try {
      if (performance.now() >= this.#yieldAt) {
        await setImmediate();
        this.#yieldAt = performance.now() + YIELD_MS;
      }
      if (write?.op !== "delete" && write?.op !== "put") item = await this.#read(bytes);
      await this.#checkRun();
    } finally {
      this.#pendingReadsCount--;
    }
    if (write?.op === "delete") return undefined;
    if (write?.op === "put") return Buffer.from(write.value);
    return write ? apply(write, item) : item && Buffer.from(item.value);
  }

  /**
   * Reads a key, and makes the state in which it was read the position of the other reads. If that fails, the function
   * may still read other keys, which are then checked.
   */
  async #fetchFirst(key: Buffer): Promise<Item | undefined> {
    let position: string | undefined;
    try {
      const item = await this.#client.readItem(key, { signal: this.#options.signal }, (response) => {
        position = response.header("trilith-revision");
      });
      this.#position = position;
      return item;
    } finally {
      this.#hasLostPosition = this.#position === undefined;
    }
  }

  async #fetch(key: Buffer): Promise<Item | undefined> {
    const { signal } = this.#options;
    if (!(await (this.#hasShards ??= this.#client.hasShards(signal)))) {
      if (!this.#firstRead) return (this.#firstRead = this.#fetchFirst(key));
      await this.#firstRead.catch(() => {});
    }
    try {
      return await this.#client.getItem(key, { at: this.#position, signal });
    } catch (error) {
      if (!hasLostPosition(error)) throw error;
      this.#position = undefined;
      this.#hasLostPosition = true;
      return this.#client.getItem(key, { signal });
    }
  }

  /**
   * Fetches a key, and postpones the deadline meanwhile. Otherwise an overloaded client would abort every run after it
   * has served its reads. Concurrent delays count only once.
   */
  async #fetchDelayed(key: Buffer): Promise<Item | undefined> {
    if (this.#delayedCount++ === 0) this.#delayedSince = performance.now();
    try {
      return await this.#fetch(key);
    } finally {
      const now = performance.now();
      this.#deadline = Math.min(this.#deadline + now - this.#delayedSince, this.#deadlineMax);
      this.#delayedSince = now;
      this.#delayedCount--;
    }
  }

  #read(key: Buffer): Promise<Item | undefined> {
    const fetch = () => (this.#transport.isBusy ? this.#fetchDelayed(key) : this.#fetch(key));
    const read = this.#reads.get(keyId(key)) ?? fetch().then((item) => {
      this.#conditions.push({ key, revision: item?.revision ?? 0 });
      return item;
    });
    this.#reads.set(keyId(key), read);
    return read;
  }

  #write(write: Write): void {
    this.#checkOpen();
    const id = keyId(write.key);
    this.#writes.set(id, merge(this.#writes.get(id), write));
  }

  #checkOpen(): void {
    if (this.#hasEnded) throw new ClosedError("closed", "the transaction has ended; its function must await its work");
  }
}
