// Keeps a local copy of a range: scans the range at the position of a new watch, and then applies the watch's changes.
//
// If the history loses that position during the scan, the mirror buffers a watch and scans the present. The pages then
// come from different moments, and the buffered changes make them consistent once the watch has passed them all.

import { EventEmitter, once } from "node:events";
import type { Client } from "./client.js";
import { keyId } from "./encoding.js";
import { ClosedError, CompactedError, errorOf, ignore, isOutage } from "./errors.js";
import { pause } from "./transport.js";
import type { Change, Key, Range } from "./types.js";
import type { Watch } from "./watch.js";

const RELOAD_PAUSE_MS = 200;

type Values = Map<string, Buffer>;

function parsePosition(position: string): { revisions: bigint[]; cluster?: string } {
  const [, revisions, cluster] = /^(\d{1,20}(?:\.\d{1,20})*)(@.*)?$/.exec(position) ?? [];
  if (!revisions) throw errorOf("bad_response", "the position of a watch has an unknown form");
  return { revisions: revisions.split(".").map(BigInt), cluster };
}

/** @internal Returns whether the position is in the cluster of the goal, and at or after the goal in every tablet. */
export function hasReached(position: string, goal: string): boolean {
  const [own, other] = [parsePosition(position), parsePosition(goal)];
  if (own.cluster !== other.cluster || own.revisions.length !== other.revisions.length) return false;
  return own.revisions.every((revision, i) => revision >= other.revisions[i]!);
}

function apply(values: Values, changes: Iterable<Change>): void {
  for (const change of changes) {
    if (change.op === "put") values.set(keyId(change.key), change.value);
    else values.delete(keyId(change.key));
  }
}

/** A copy of a range that stays current. After a permanent error, such as a removed token, reads throw that error. */
export class Mirror implements Iterable<[Buffer, Buffer]>, Disposable {
  readonly #client: Client;
  readonly #range: Range;
  readonly #ending = new AbortController();
  readonly #events = new EventEmitter().setMaxListeners(0);
  #values = new Map<string, Buffer>();
  #updatesCount = 0;
  /** The source of the changes after the copy. It is undefined until the first load has ended. */
  #watch?: Watch;

  /** @internal */
  constructor(client: Client, range: Range) {
    this.#client = client;
    this.#range = { ...range };
  }

  /** @internal */
  async open(): Promise<this> {
    this.#follow().catch((error) => this.#end(error));
    await once(this.#events, "update");
    if (!this.#watch) throw this.#ending.signal.reason;
    return this;
  }

  /** False while the copy is known not to receive changes. */
  get connected(): boolean {
    return this.#watch?.connected ?? false;
  }

  get size(): number {
    return this.#read().size;
  }

  get(key: Key): Buffer | undefined {
    return this.#read().get(keyId(key));
  }

  /** Yields the keys and values that the copy has at this moment, in the order of the keys. */
  *[Symbol.iterator](): Generator<[Buffer, Buffer], void> {
    const entries = [...this.#read()].sort(([a], [b]) => (a < b ? -1 : 1));
    for (const [id, value] of entries) yield [Buffer.from(id, "latin1"), value];
  }

  /** Yields the mirror at once, and again whenever it has changed since, until it is closed. */
  async *updates(): AsyncGenerator<this, void> {
    const { signal } = this.#ending;
    while (!signal.aborted) {
      const count = this.#updatesCount;
      yield this;
      if (count === this.#updatesCount) await once(this.#events, "update");
    }
    if (!(signal.reason instanceof ClosedError)) throw signal.reason;
  }

  close(): void {
    this.#end(new ClosedError("closed", "the mirror is closed"));
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #read(): Map<string, Buffer> {
    this.#ending.signal.throwIfAborted();
    return this.#values;
  }

  #end(reason: unknown): void {
    this.#ending.abort(reason);
    this.#notify();
  }

  #notify(): void {
    this.#updatesCount++;
    this.#events.emit("update");
  }

  #publish(values: Values, watch: Watch): void {
    this.#values = values;
    this.#watch = watch;
    this.#notify();
  }

  #update(changes: Change[]): void {
    apply(this.#values, changes);
    if (changes.length > 0) this.#notify();
  }

  #openWatch(): Promise<Watch> {
    return this.#client.watch({ ...this.#range, signal: this.#ending.signal });
  }

  async #scan(at: string | undefined, signal: AbortSignal): Promise<Values> {
    const values: Values = new Map();
    for await (const { key, value } of this.#client.scan({ ...this.#range, at, signal })) values.set(keyId(key), value);
    return values;
  }

  /** Loads the range at a position, and follows it until an error. Returns if the history is too short for the scan. */
  async #followFromPosition(): Promise<void> {
    const watch = await this.#openWatch();
    try {
      const values = await this.#scan(watch.position, this.#ending.signal).catch(ignore("compacted"));
      if (!values) return;
      this.#publish(values, watch);
      for await (const { changes } of watch.batches) this.#update(changes);
    } finally {
      watch.close();
    }
  }

  /** Loads the range without depending on the history, and follows it until an error. */
  async #followFromPresent(): Promise<void> {
    const watch = await this.#openWatch();
    const stopping = new AbortController();
    const latest = new Map<string, Change>();
    let { position } = watch;
    let scanned: { values: Values; goal: string } | undefined;

    const publishIfReached = () => {
      if (!scanned || stopping.signal.aborted || !hasReached(position, scanned.goal)) return;
      apply(scanned.values, latest.values());
      latest.clear();
      this.#publish(scanned.values, watch);
    };
    const scan = async () => {
      const values = await this.#scan(undefined, stopping.signal);
      // With shards a page does not name its revisions, but a new watch begins at or after them.
      const later = await this.#openWatch();
      later.close();
      scanned = { values, goal: later.position };
      publishIfReached();
    };
    const read = async () => {
      for await (const batch of watch.batches) {
        if (this.#watch === watch) {
          this.#update(batch.changes);
        } else {
          for (const change of batch.changes) latest.set(keyId(change.key), change);
          position = batch.position;
          publishIfReached();
        }
      }
    };
    try {
      await Promise.all([scan(), read()]);
    } finally {
      stopping.abort();
      watch.close();
    }
  }

  async #follow(): Promise<never> {
    for (;;) {
      try {
        await this.#followFromPosition();
        await this.#followFromPresent();
      } catch (error) {
        if (!this.#watch || !(error instanceof CompactedError || isOutage(error, true))) throw error;
      }
      await pause(RELOAD_PAUSE_MS, this.#ending.signal);
    }
  }
}
