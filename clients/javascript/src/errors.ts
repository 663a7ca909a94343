// The errors of calls. An invalid argument is a TypeError instead.

/** Whether a failed write was certainly not executed, or may have been. */
export type Outcome = "not_executed" | "unknown";

export class TrilithError extends Error {
  constructor(
    /** The error code of the HTTP API, or one of the library's own. */
    readonly code: string,
    message: string,
    /** The outcome of all attempts of the call together. */
    readonly outcome: Outcome = "not_executed",
    options?: ErrorOptions,
  ) {
    super(outcome === "unknown" ? `${message} (the write may have been executed)` : message, options);
    this.name = new.target.name;
  }
}

/** No node has served the call within the timeout. */
export class UnavailableError extends TrilithError {}

/** The cluster has refused the credentials, or TLS has failed at all endpoints. */
export class AccessError extends TrilithError {}

/** The condition of a write does not hold. */
export class ConditionFailedError extends TrilithError {
  /** The revision of the key, or 0 if the key does not exist. */
  revision?: bigint;
}

/** The cluster does not have the changes after a position. */
export class CompactedError extends TrilithError {}

/** The endpoints lead to another cluster than before, or a position belongs to another cluster. */
export class ClusterChangedError extends CompactedError {}

/** No value of the key with this revision is among its lasting versions. */
export class VersionNotKeptError extends CompactedError {}

/** Every attempt of `transact` has conflicted with another write. */
export class ConflictError extends TrilithError {}

/** A lock or lease has ended, or may have ended. */
export class LostError extends TrilithError {}

/** The client, or the object that was used, has been closed. */
export class ClosedError extends TrilithError {}

const CLASSES = new Map<string, typeof TrilithError>([
  ["unauthenticated", AccessError],
  ["forbidden", AccessError],
  ["tls_required", AccessError],
  ["tls_failed", AccessError],
  ["condition_failed", ConditionFailedError],
  ["compacted", CompactedError],
  ["wrong_cluster", ClusterChangedError],
  ["position_ahead", CompactedError],
  ["no_lease", LostError],
]);

/** Returns an error of the class that belongs to the code. */
export function errorOf(code: string, message: string, outcome?: Outcome, revision?: bigint): TrilithError {
  const error = new (CLASSES.get(code) ?? TrilithError)(code, message, outcome);
  if (error instanceof ConditionFailedError) error.revision = revision;
  return error;
}

export function hasCode(error: unknown, ...codes: string[]): boolean {
  return error instanceof TrilithError && codes.includes(error.code);
}

/** Returns whether a position is unusable although the cluster is still the same. */
export function hasLostPosition(error: unknown): boolean {
  return error instanceof CompactedError && !(error instanceof ClusterChangedError);
}

/** Returns whether the error may end with time. After a success, TLS may fail at one node while the others are down. */
export function isOutage(error: unknown, hasReachedCluster: boolean): boolean {
  return error instanceof UnavailableError || (hasReachedCluster && hasCode(error, "tls_failed"));
}

/** Returns a handler for a rejected promise that turns errors with these codes into undefined. */
export function ignore(...codes: string[]): (error: unknown) => undefined {
  return (error) => {
    if (!hasCode(error, ...codes)) throw error;
  };
}
