// The public interface of the package. docs/javascript.md is its manual.

export { type Client, connect } from "./client.js";
export {
  AccessError, ClosedError, ClusterChangedError, CompactedError, ConditionFailedError, ConflictError, LostError,
  type Outcome, TrilithError, UnavailableError, VersionNotKeptError,
} from "./errors.js";
export type { Lease, Lock } from "./leases.js";
export type { Mirror } from "./mirror.js";
export type { ConnectOptions } from "./settings.js";
export type { Transaction } from "./transaction.js";
export type * from "./types.js";
export type { Watch } from "./watch.js";
