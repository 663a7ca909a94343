// The arguments and results of calls.

/** A key. A string stands for its UTF-8 bytes. */
export type Key = string | Uint8Array;
/** A value. A number is stored as decimal text. */
export type Value = Key | number | bigint;
/** A 64-bit integer. A number must be a safe integer. */
export type Integer = number | bigint;

export interface CallOptions {
  /** A signal that ends the call with the error code `aborted`. */
  signal?: AbortSignal;
}

export interface ReadOptions extends CallOptions {
  /** The position of a checkpoint or watch at which to read. */
  at?: string;
  consistency?: "linearizable" | "local";
}

export interface ConditionOptions extends CallOptions {
  /** The revision that the key must have; 0 if the key must not exist. */
  ifRevision?: Integer;
  ifExists?: boolean;
}

export interface Expiry {
  /** The time to live in seconds. */
  ttl?: number;
  /** A lease, or its id. */
  lease?: string | { readonly id: string };
}

export interface ValueOptions extends Expiry {
  contentType?: string;
}

export interface PutOptions extends ValueOptions {
  /** True to keep the key's deadline or lease. The key must exist. */
  keepExpiry?: boolean;
}

/** The keys that have the prefix and lie from `start` (inclusive) to `end` (exclusive). */
export interface Range {
  prefix?: Key;
  start?: Key;
  end?: Key;
}

export interface ScanOptions extends Range, ReadOptions {
  /** The maximum number of items of the whole scan. */
  limit?: number;
  reverse?: boolean;
  /** The text that ends the name of a folder. Each folder below the prefix is then one item. */
  delimiter?: Key;
  /** True to receive empty values. */
  keysOnly?: boolean;
  /** True to read each page at its own moment, so that the scan needs neither a checkpoint nor the history. */
  independentPages?: boolean;
}

export interface DeleteRangeOptions extends Range, CallOptions {
  /** True to delete all keys, in place of a range. */
  all?: boolean;
  /** True to delete the range in one revision, or else to fail and delete nothing. */
  atomic?: boolean;
}

export interface VersionsScanOptions extends Range, CallOptions {
  /** The maximum number of indexes of the whole scan. */
  limit?: number;
}

export interface WatchOptions extends Range, CallOptions {
  /** A single key, in place of a range. */
  key?: Key;
  /** The position after which the watch begins; by default the present. */
  since?: string;
  /** True to receive the previous item with each change. */
  previous?: boolean;
  /** True to receive empty values. */
  keysOnly?: boolean;
}

export interface LeaseOptions extends CallOptions {
  /** The time to live in seconds; 10 by default. */
  ttl?: number;
  /** The tag of the lease's keys, without braces. A cluster with shards requires a tag. */
  tag?: Key;
}

export interface LockOptions extends Omit<LeaseOptions, "tag"> {
  /** What the lock's key holds, such as the address of a leader. By default it names the host and the process. */
  value?: Value;
}

export interface TransactOptions extends CallOptions {
  /** A lock that must still be held when the transaction commits. */
  lock?: { readonly key: Key; readonly fence: bigint };
}

export interface Item {
  key: Buffer;
  value: Buffer;
  revision: bigint;
  /** The number of writes since the key was created. The result of `getItem` has no version. */
  version?: bigint;
  contentType?: string;
  /** The seconds that are left until the key expires. */
  ttl?: number;
  lease?: string;
  /** True for a folder in a scan with a delimiter. A folder has only a key. */
  isFolder?: boolean;
}

export interface Written {
  revision: bigint;
  version: bigint;
}

/** One change of a key among its lasting versions. Times are Unix times in microseconds. */
export interface Version {
  revision: bigint;
  timeUs: number;
  /** A `touch` gave a permanent key a TTL or a lease, and has the revision and the value of the version before it. */
  change: "put" | "delete" | "expire" | "touch";
  /** The name of the token that made the change. */
  author?: string;
  /** The size of the value; 0 for a deletion or an expiry. */
  valueBytes: number;
  /** The start of the version's transaction across tablets. */
  attemptUs?: number;
  /** True if the key had a TTL or a lease. */
  hasExpiry: boolean;
  /** True if the value can no longer be read. */
  isPurged: boolean;
  /** True if the key was found in this state at `timeUs`, and the change happened earlier. */
  isAdopted: boolean;
  /** True for the key's last write if that has only repeated the version before it. */
  isRepeated: boolean;
}

/** The list of the kept versions of one key, which may be deleted by now. */
export interface VersionIndex {
  key: Buffer;
  /** The versions, newest first. */
  versions: Version[];
  /** The time of the key's first version, which may no longer be kept. */
  firstUs: number;
  firstRevision: bigint;
  /** The time of the last purge. */
  purgedUs?: number;
  purgedBy?: string;
}

export type Change = { previous?: Item } & (
  | ({ op: "put" } & Item)
  | { op: "delete"; key: Buffer; revision: bigint; expired: boolean }
);

export type Condition = { key: Key } & (
  { revision: Integer } | { version: Integer } | { value: Value } | { exists: boolean }
);

export type Operation = { key: Key } & (
  | { op: "get" | "delete" }
  | ({ op: "put"; value: Value } & PutOptions)
  | ({ op: "append"; value: Value } & ValueOptions)
  | ({ op: "incr"; by?: Integer } & Expiry)
);

export interface Txn {
  if?: Condition[];
  then?: Operation[];
  else?: Operation[];
}

export interface OperationResult {
  op: Operation["op"];
  key: Buffer;
  /** The value of a `get` whose key exists, or the new value of an `incr` as decimal text. */
  value?: Buffer;
  contentType?: string;
  /** The key's revision. A write across tablets may lack it. */
  revision?: bigint;
  version?: bigint;
  /** True if a `delete` has found its key. */
  deleted?: boolean;
}

export interface TxnResult {
  /** True if `then` was executed, and false if `else` was executed. */
  succeeded: boolean;
  revision: bigint;
  /** The result of each operation; null if the branch was executed, but the cluster has not kept its results. */
  results: OperationResult[] | null;
}
