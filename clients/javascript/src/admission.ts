// Decides whether a call that has waited for its turn may still begin.
//
// Under overload, every call reaches the head of its queue shortly before its deadline. If such calls began, they would
// all time out, so they are refused in favor of calls that have enough time left.

import { UnavailableError } from "./errors.js";

const LEFT_MS_MIN = 500; // The time that a call needs even in a fast cluster.
const SMOOTHING = 8; // The inverse of the weight of a new measurement.

/**
 * Returns the time that a call must have left. A call that has hardly waited always begins, so that the latency is
 * still measured.
 */
export function neededMs(timeoutMs: number, latencyMs: number): number {
  return Math.min(Math.max(2 * latencyMs, Math.min(LEFT_MS_MIN, timeoutMs / 4)), 0.9 * timeoutMs);
}

export function overloaded(): UnavailableError {
  return new UnavailableError("overloaded", "too little time is left after waiting for other calls of this client");
}

/** Reads, writes, or the calls for the locks and leases of the tablet with this number. */
export type Kind = "read" | "write" | number;

/**
 * The moving average of the time that the last attempt of a call takes, for each kind of call. Failed attempts count
 * too, because otherwise a timeout would teach nothing. Of concurrent attempts only one counts, so that a single stall
 * does not outweigh all earlier experience.
 */
export class Latencies {
  readonly #averages = new Map<Kind, number>();
  readonly #recordedAt = new Map<Kind, number>();

  get(kind: Kind): number {
    return this.#averages.get(kind) ?? 0;
  }

  record(kind: Kind, began: number, ended: number): void {
    if (began < (this.#recordedAt.get(kind) ?? began)) return;
    this.#recordedAt.set(kind, ended);
    this.#averages.set(kind, this.get(kind) + (ended - began - this.get(kind)) / SMOOTHING);
  }
}
