// Follows the stream of a watch, and resumes it on another node after the last complete line.

import { addAbortSignal, type Readable } from "node:stream";
import type { Scope } from "./cluster.js";
import { withQuery } from "./encoding.js";
import { errorOf, isOutage, TrilithError, UnavailableError } from "./errors.js";
import { readChange } from "./items.js";
import type { Response } from "./pool.js";
import { Reader } from "./reader.js";
import { pause, type Transport } from "./transport.js";
import type { Change, WatchOptions } from "./types.js";

export const SILENCE_MS = 6000; // The time without a line after which a watch leaves its node.
const PROGRESS_SECONDS = 2; // The longest interval between two lines from a healthy node.
const RESUME_PAUSE_MS = 100;
const OPENINGS_MAX = 10; // The number of streams that may end before the first line of a new watch.
const LINE_BYTES_MAX = 256 * 1024 * 1024;
const NEWLINE = 10;

/** The changes of one revision, and the position after them. */
export interface Batch {
  position: string;
  changes: Change[];
}

/** Yields the complete lines of the stream until it ends or is destroyed. */
async function* readLines(stream: Readable): AsyncGenerator<Buffer> {
  let parts: Buffer[] = [];
  let bytes = 0;
  try {
    for await (let chunk of stream as AsyncIterable<Buffer>) {
      for (let end; (end = chunk.indexOf(NEWLINE)) >= 0; chunk = chunk.subarray(end + 1)) {
        const last = chunk.subarray(0, end);
        yield bytes === 0 ? last : Buffer.concat([...parts, last]);
        parts = [];
        bytes = 0;
      }
      parts.push(chunk);
      bytes += chunk.length;
      if (bytes > LINE_BYTES_MAX) throw errorOf("bad_response", `a line has more than ${LINE_BYTES_MAX} bytes`);
    }
  } catch (error) {
    if (error instanceof TrilithError) throw error;
  }
}

/** Returns the batch in a line, or the error that the line reports. */
function parseLine(line: Buffer): Batch | TrilithError {
  try {
    const reader = new Reader(line);
    let position, changes, error;
    for (let name = reader.firstName(); name !== undefined; name = reader.nextName()) {
      if (name === "position") position = reader.string();
      else if (name === "events") changes = reader.array(readChange);
      else if (name === "error") error = reader.value<{ code: string; message: string }>();
      else reader.value();
    }
    reader.end();
    if (error) return errorOf(error.code, error.message);
    if (position === undefined || !changes) throw new SyntaxError("the line lacks its position or its events");
    return { position, changes };
  } catch (cause) {
    throw new TrilithError("bad_response", "the response is not the stream of a watch", "not_executed", { cause });
  }
}

/** The changes of a key or a range, each once and in order. Leaving a loop over the watch closes it. */
export class Watch implements AsyncIterable<Change>, Disposable {
  readonly #transport: Transport;
  readonly #options: WatchOptions;
  readonly #scope: Scope;
  readonly #silenceMs: number;
  readonly #closing = new AbortController();
  readonly #onAbort = () => this.close();
  #position = "";
  #isConnected = false;
  /** @internal */
  readonly batches = this.#follow();

  /** @internal */
  constructor(transport: Transport, options: WatchOptions, scope: Scope, silenceMs = SILENCE_MS) {
    this.#transport = transport;
    this.#options = { ...options };
    this.#scope = scope;
    this.#silenceMs = silenceMs;
  }

  /** @internal Waits for the first line, which has the initial position and no changes. */
  async open(): Promise<this> {
    this.#transport.checkActive(this.#options.signal);
    this.#options.signal?.addEventListener("abort", this.#onAbort);
    const first = await this.batches.next();
    if (!first.done) this.#position = first.value.position;
    return this;
  }

  /** The position after the last revision whose changes have all been delivered, for use as `since` or `at`. */
  get position(): string {
    return this.#position;
  }

  /** False while the watch is looking for a node, and after it has ended. */
  get connected(): boolean {
    return this.#isConnected && !this.#closing.signal.aborted && !this.#scope.cluster?.replaced.aborted;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Change, void> {
    for await (const { position, changes } of this.batches) {
      if (changes.length === 0) this.#position = position;
      for (const change of changes) {
        if (change === changes.at(-1)) this.#position = position;
        yield change;
      }
    }
  }

  /** Ends the watch. A loop over the watch ends without an error, after the current revision. */
  close(): void {
    this.#options.signal?.removeEventListener("abort", this.#onAbort);
    this.#closing.abort();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #request(since?: string): Promise<Response> {
    const { key, prefix, start, end, previous, keysOnly } = this.#options;
    return this.#transport.call({
      ...this.#scope,
      method: "GET",
      path: withQuery("/v1/watch", { key, prefix, start, end, since, previous, keys_only: keysOnly }),
      headers: { "trilith-tie-positions": "true", "trilith-progress-interval": `${PROGRESS_SECONDS}` },
      signal: this.#closing.signal,
      silenceMs: this.#silenceMs,
    }, (response) => {
      addAbortSignal(this.#closing.signal, response.stream!);
      return response;
    });
  }

  async *#follow(): AsyncGenerator<Batch, void> {
    const { signal } = this.#closing;
    let { since } = this.#options;
    let isOpen = false;
    let compactedCount = 0;
    try {
      for (let count = 0; !signal.aborted; count++) {
        if (count > 0) await pause(RESUME_PAUSE_MS * (1 + Math.random()), signal);
        if (!isOpen && count === OPENINGS_MAX) throw new UnavailableError("unreachable", "no node serves the watch");
        const response = await this.#request(since).catch((error) => {
          if (!signal.aborted && !(isOpen && isOutage(error, true))) throw error;
        });
        if (!response) continue;
        for await (const line of readLines(response.stream!)) {
          if (signal.aborted || this.#transport.closed.aborted) break;
          this.#transport.checkScope(this.#scope);
          const batch = parseLine(line);
          if (batch instanceof TrilithError) {
            // Another node may have a longer history. Other permanent errors recur when the watch resumes.
            if (batch.code === "compacted" && ++compactedCount >= this.#transport.endpoints.length) throw batch;
            if (batch.code === "position_ahead") throw batch;
            break;
          }
          if (batch.position !== since) compactedCount = 0;
          since = batch.position;
          isOpen = this.#isConnected = true;
          yield batch;
        }
        this.#isConnected = false;
        if (!signal.aborted) this.#transport.failOver(response.pool);
      }
      if (this.#options.signal?.aborted) this.#transport.checkActive(this.#options.signal);
    } finally {
      this.close();
    }
  }
}
