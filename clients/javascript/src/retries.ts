// Decides whether and when a failed call is retried, and with which outcome it ends. This module does no I/O.

import { parseJson } from "./encoding.js";
import { errorOf, type Outcome, UnavailableError } from "./errors.js";
import { type Breakdown, type Pool, Response } from "./pool.js";

const PAUSE_MS_MIN = 20;
const PAUSE_MS_MAX = 200;
const RETRY_MS_MIN = 500; // The time that must be left for a retry, or a quarter of a shorter timeout.
const RECORD_MS_MIN = 30_000; // The least real time for which even a cluster below format 9 keeps an idempotency record.

/** The errors that are stored in the idempotency record, and therefore are the result of all attempts of a write. */
const RECORDED = new Set(["condition_failed", "not_found", "no_lease", "not_integer", "overflow", "not_list"]);
/** The errors that another node may not have, but that do not end with time. */
const PER_NODE = new Set(["not_enabled", "compacted"]);
/** The error that proves that no attempt of a write was executed, and permits a repeat in a new session. */
export const SESSION_COPIED = "session_copied";

/** The reason why an attempt has failed. */
export interface Failure {
  code: string;
  message: string;
  mayBeExecuted: boolean;
  isRetryable: boolean;
  /** The key's revision, if a condition has failed. */
  revision?: bigint;
}

function parseError(body: Buffer): Record<string, unknown> {
  try {
    return parseJson<{ error?: Record<string, unknown> }>(body).error ?? {};
  } catch {
    return {}; // The response is from a proxy.
  }
}

export function classify(result: Response | Breakdown): Failure {
  if (!(result instanceof Response)) return { ...result, mayBeExecuted: result.wasSent, isRetryable: true };
  const { status } = result;
  const error = parseError(result.body);
  const code = typeof error.code === "string" ? error.code : `http_${status}`;
  const message = typeof error.message === "string" ? error.message : `${result.pool.address.name}: HTTP ${status}`;
  // A proxy may fail after it has passed the request on, and its response has no outcome.
  const mayBeExecuted = error.outcome === undefined ? status >= 500 : error.outcome !== "not_executed";
  const isTransient = mayBeExecuted ? code !== "stale_sequence" : [429, 503, 507].includes(status);
  const isRetryable = isTransient || PER_NODE.has(code) || code === SESSION_COPIED;
  const revision = /^\d+$/.test(String(error.revision)) ? BigInt(String(error.revision)) : undefined;
  return { code, message, mayBeExecuted, isRetryable, revision };
}

/** Returns the failure for a response of another cluster, which refuses only requests that name the client's cluster. */
export function foreignFailure(response: Response): Failure {
  const message = `${response.pool.address.name} belongs to another cluster`;
  const mayBeExecuted = response.status < 300 || classify(response).mayBeExecuted;
  return { code: "other_cluster", message, mayBeExecuted, isRetryable: true };
}

/**
 * Returns whether TLS has failed at all endpoints, given the latest error of each. A node that is down may still have a
 * valid certificate, but a name may have addresses that no node uses.
 */
export function hasTlsFailed(endpoints: readonly Pool[], codes: Map<Pool, string>): boolean {
  const refused = new Set(endpoints.filter((pool) => codes.get(pool) === "tls_failed").map(({ address }) => address));
  return endpoints.every((pool) => refused.has(pool.address) && ["tls_failed", "unreachable"].includes(codes.get(pool)!));
}

/** The state of the retries of one call. Times are those of `performance.now()`. */
export class Retries {
  outcome: Outcome = "not_executed";
  /** The beginning of the latest attempt. */
  attemptedAt?: number;
  #deadline: number;
  #failuresCount = 0;
  /** The failure that explains most about the call. */
  #reason = { code: "timeout", message: "the timeout has passed before the first attempt" };

  constructor(
    private readonly isWrite: boolean,
    private readonly timeoutMs: number,
    private attemptMs: number,
    now: number,
  ) {
    this.#deadline = now + timeoutMs;
  }

  leftMs(now: number): number {
    return this.#deadline - now;
  }

  /** Begins an attempt, and returns the time for which it may be silent. Throws if no time is left. */
  beginAttempt(now: number): number {
    if (now >= this.#deadline) throw this.#unavailable();
    this.attemptedAt = now;
    return Math.min(this.attemptMs, this.leftMs(now));
  }

  /** Adds time that does not count toward the timeout. */
  extend(ms: number): void {
    this.#deadline += ms;
  }

  /** Updates the outcome with a failed attempt. */
  record(failure: Failure, began: number): void {
    if (this.isWrite && failure.mayBeExecuted) {
      this.outcome = "unknown";
      this.#deadline = Math.min(this.#deadline, began + RECORD_MS_MIN);
    } else if (RECORDED.has(failure.code) || failure.code === SESSION_COPIED) {
      this.outcome = "not_executed";
    }
    if (this.#failuresCount === 0 || failure.code !== "unreachable") this.#reason = failure;
  }

  /** Returns the pause after a failed attempt at an endpoint, or throws the error with which the call ends. */
  pauseMs({ code, message, isRetryable, revision }: Failure, endpointsCount: number, began: number, now: number): number {
    const rounds = ++this.#failuresCount / endpointsCount;
    if (!isRetryable || (PER_NODE.has(code) && rounds >= 1)) throw errorOf(code, message, this.outcome, revision);
    if (code === "timeout") this.attemptMs *= 1.5; // The cluster may be slow rather than the node paused.
    const backoffMs = Math.min(PAUSE_MS_MIN * 2 ** (rounds - 1), PAUSE_MS_MAX);
    const pauseMs = Number.isInteger(rounds) ? (backoffMs * (1 + Math.random())) / 2 : 0;
    // A retry that the deadline interrupts would turn a refused write into one with an unknown outcome.
    const isRefused = this.isWrite && this.outcome === "not_executed";
    const neededMs = isRefused ? Math.max(now - began, Math.min(RETRY_MS_MIN, this.timeoutMs / 4)) : 0;
    if (now + pauseMs + neededMs >= this.#deadline) throw this.#unavailable();
    return pauseMs;
  }

  #unavailable(): UnavailableError {
    return new UnavailableError(this.#reason.code, this.#reason.message, this.outcome);
  }
}
