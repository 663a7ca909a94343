// Divides the changes of a watch into batches, each of which ends at a consistent state.
//
// Within one tablet every revision is such a state. Across tablets only a checkpoint is, because a watch may report a
// transaction's writes in one tablet long before those in another.

import type { IHasher } from "hash-wasm";
import type { Client } from "./client.js";
import { keyId } from "./encoding.js";
import { ClosedError, errorOf } from "./errors.js";
import { tabletOf } from "./routes.js";
import type { Change } from "./types.js";
import type { Batch, Watch } from "./watch.js";

/** The latest change of each key. */
type Changes = Map<string, Change>;

function parsePosition(position: string): { revisions: bigint[]; cluster?: string } {
  const [, revisions, cluster] = /^(\d{1,20}(?:\.\d{1,20})*)(@.*)?$/.exec(position) ?? [];
  if (!revisions) throw errorOf("bad_response", "the position of a watch has an unknown form");
  return { revisions: revisions.split(".").map(BigInt), cluster };
}

/** Returns whether the position is in the cluster of the goal, and at or after the goal in every tablet. */
export function hasReached(position: string, goal: string): boolean {
  const [own, other] = [parsePosition(position), parsePosition(goal)];
  if (own.cluster !== other.cluster || own.revisions.length !== other.revisions.length) return false;
  return own.revisions.every((revision, i) => revision >= other.revisions[i]!);
}

function merge(latest: Changes, changes: Change[]): void {
  for (const change of changes) latest.set(keyId(change.key), change);
}

/**
 * The changes that a mirror has yet to apply. The watch is not read while the feed waits for a checkpoint, so the changes
 * then stay in the history of the nodes, apart from the watch's bounded backlog.
 */
export class Feed {
  readonly spansTablets: boolean;
  #position: string;
  #pending: Changes = new Map();
  #nextLine?: Promise<Batch>;

  constructor(readonly client: Client, private readonly hasher: IHasher, readonly watch: Watch, isTagged: boolean) {
    this.#position = watch.position;
    this.spansTablets = parsePosition(watch.position).revisions.length > 1 && !isTagged;
  }

  /** Waits for changes, and returns them up to a consistent state. */
  async nextBatch(): Promise<Iterable<Change>> {
    while (this.#pending.size === 0) merge(this.#pending, this.#consume(await this.#peek()));
    return this.spansTablets ? this.batchUntilNow() : this.#replacePending(new Map());
  }

  /** Awaits the work, and meanwhile keeps the watch from falling behind the history. */
  async readDuring<T>(work: Promise<T>): Promise<T> {
    let isWorking = true;
    const read = async () => {
      for (let line; (line = await this.#peek()) && isWorking; ) merge(this.#pending, this.#consume(line));
    };
    read().catch(() => {}); // The error recurs at the next line.
    return work.finally(() => (isWorking = false));
  }

  /** Takes a checkpoint, and returns exactly the changes up to it. They include all pending changes, which are older. */
  async batchUntilNow(): Promise<Iterable<Change>> {
    const goal = await this.client.sharedCheckpoint();
    if (!hasReached(goal, this.#position)) {
      throw errorOf("position_ahead", "the checkpoint does not follow the watch's position");
    }
    const { revisions } = parsePosition(goal);
    const later: Changes = new Map();
    while (!hasReached(this.#position, goal)) {
      const changes = this.#consume(await this.#peek());
      const [first] = changes; // The changes of one revision are in one tablet.
      if (!first) continue;
      const index = revisions.length > 1 ? tabletOf(this.hasher, first.key) - 1 : 0;
      merge(first.revision > revisions[index]! ? later : this.#pending, changes);
    }
    return this.#replacePending(later);
  }

  /** Returns the same line until it is consumed, so that a reader can give up without losing the line. */
  #peek(): Promise<Batch> {
    return (this.#nextLine ??= this.watch.batches.next().then(({ value }) => {
      if (!value) throw new ClosedError("closed", "the watch is closed");
      return value;
    }));
  }

  #consume({ position, changes }: Batch): Change[] {
    this.#nextLine = undefined;
    this.#position = position;
    return changes;
  }

  #replacePending(changes: Changes): Iterable<Change> {
    const batch = this.#pending.values();
    this.#pending = changes;
    return batch;
  }
}
