// Keeps a local copy of a range: scans the range at a consistent position, and then applies the batches of a feed.
//
// If the history loses that position during the scan, the mirror buffers a watch and scans the present. The pages then
// come from different moments, and the changes up to a later checkpoint make them consistent.

import { EventEmitter, once } from "node:events";
import type { IHasher } from "hash-wasm";
import type { Client } from "./client.js";
import { keyId, toBytes } from "./encoding.js";
import { ClosedError, CompactedError, ignore, isOutage } from "./errors.js";
import { Feed } from "./feed.js";
import { tagOf } from "./routes.js";
import { pause } from "./transport.js";
import type { Change, Key, Range } from "./types.js";
import type { Watch } from "./watch.js";

const RELOAD_PAUSE_MS = 200;

type Values = Map<string, Buffer>;

function apply(values: Values, changes: Iterable<Change>): void {
  for (const change of changes) {
    if (change.op === "put") values.set(keyId(change.key), change.value);
    else values.delete(keyId(change.key));
  }
}

/** A copy of a range that stays current. After a permanent error, such as a removed token, reads throw that error. */
export class Mirror implements Iterable<[Buffer, Buffer]>, Disposable {
  readonly #client: Client;
  readonly #hasher: IHasher;
  readonly #range: Range;
  readonly #ending = new AbortController();
  readonly #events = new EventEmitter().setMaxListeners(0);
  #values = new Map<string, Buffer>();
  #updatesCount = 0;
  /** The source of the changes after the copy. It is undefined until the first load has ended. */
  #watch?: Watch;

  /** @internal */
  constructor(client: Client, hasher: IHasher, range: Range) {
    this.#client = client;
    this.#hasher = hasher;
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

  async #scan({ client }: Feed, at?: string): Promise<Values> {
    const values: Values = new Map();
    const pages = client.scanPages({ ...this.#range, at, independentPages: true, signal: this.#ending.signal });
    for await (const items of pages) {
      for (const { key, value } of items) values.set(keyId(key), value);
    }
    return values;
  }

  /**
   * Returns a consistent state of the range, or undefined if the history is too short for the scan. If that state is later
   * than the watch's position, the first batch repeats some changes, which does no harm.
   */
  async #scanAtPosition(feed: Feed): Promise<Values | undefined> {
    const at = feed.spansTablets ? await feed.client.sharedCheckpoint() : feed.watch.position;
    return this.#scan(feed, at).catch(ignore("compacted"));
  }

  /** Returns a consistent state of the range without depending on the history. */
  async #scanPresent(feed: Feed): Promise<Values> {
    const values = await feed.readDuring(this.#scan(feed));
    apply(values, await feed.batchUntilNow());
    return values;
  }

  /** Loads the range, and follows it until an error. Returns if the scan has no result. */
  async #loadAndFollow(scan: (feed: Feed) => Promise<Values | undefined>): Promise<void> {
    const client = this.#client.bound(true);
    const watch = await client.watch({ ...this.#range, signal: this.#ending.signal });
    try {
      const isTagged = tagOf(toBytes(this.#range.prefix ?? "")) !== undefined; // All keys are then in one tablet.
      const feed = new Feed(client, this.#hasher, watch, isTagged);
      const values = await scan(feed);
      if (!values) return;
      this.#values = values;
      this.#watch = watch;
      for (;;) {
        this.#notify();
        apply(values, await feed.nextBatch());
      }
    } finally {
      watch.close();
    }
  }

  async #follow(): Promise<never> {
    for (;;) {
      try {
        await this.#loadAndFollow((feed) => this.#scanAtPosition(feed));
        await this.#loadAndFollow((feed) => this.#scanPresent(feed));
      } catch (error) {
        if (!this.#watch || !(error instanceof CompactedError || isOutage(error, true))) throw error;
      }
      await pause(RELOAD_PAUSE_MS, this.#ending.signal);
    }
  }
}
