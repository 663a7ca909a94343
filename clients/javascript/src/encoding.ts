// Checks arguments, and converts between them and the paths, headers and JSON of the HTTP API.

import { isUtf8 } from "node:buffer";
import type { Expiry, Integer, Key, Operation, Txn, TxnResult, Value, Written } from "./types.js";

// ---- arguments ----

/** The options that protect a write. A failed `tryLock` or `getItem` yields undefined, which must not disable them. */
const GUARDS = ["lock", "ifRevision"];

/** Rejects unknown members, because a misspelled condition or range would otherwise be ignored. */
export function checkOptions(options: object, names: readonly string[]): void {
  if (typeof options !== "object" || options === null) {
    throw new TypeError(`expected an object with some of the members ${names.join(", ")}`);
  }
  for (const name in options) {
    if (!names.includes(name)) throw new TypeError(`unknown option ${name}; expected one of ${names.join(", ")}`);
    if (GUARDS.includes(name) && Reflect.get(options, name) === undefined) {
      throw new TypeError(`the option ${name} is undefined; give it a value or omit it`);
    }
  }
}

/** Returns a copy of the bytes, so that the caller cannot change a request between its attempts. */
export function toBytes(value: Value): Buffer {
  if (value instanceof Uint8Array) return Buffer.from(value);
  if (Number.isInteger(value) && !Number.isSafeInteger(value)) {
    throw new TypeError(`the number ${value} may have been rounded; expected a bigint or a string`);
  }
  if (typeof value === "bigint" || Number.isFinite(value)) return Buffer.from(String(value));
  if (typeof value !== "string") throw new TypeError("expected a string, a Uint8Array, a finite number or a bigint");
  if (!value.isWellFormed()) throw new TypeError("the string has a lone surrogate; pass binary data as a Uint8Array");
  return Buffer.from(value);
}

export function toKey(key: Key): Buffer {
  const bytes = toBytes(key);
  if (bytes.length === 0) throw new TypeError("the key is empty");
  return bytes;
}

/** Returns a string that identifies the key in a Map. */
export function keyId(key: Key): string {
  return (Buffer.isBuffer(key) && key.length > 0 ? key : toKey(key)).toString("latin1");
}

export function toInteger(number: Integer): bigint {
  if (typeof number === "bigint" || Number.isSafeInteger(number)) return BigInt(number);
  throw new TypeError(`expected a safe integer or a bigint, not ${number}`);
}

export function leaseId(lease: Expiry["lease"]): string | undefined {
  if (lease === undefined || typeof lease === "string") return lease;
  if (typeof lease?.id !== "string") throw new TypeError("expected a lease or the id of a lease");
  return lease.id;
}

// ---- paths and headers ----

export function escape(bytes: Buffer): string {
  const escapeByte = (byte: string) => `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
  return bytes.toString("latin1").replace(/[^\w.~/-]/g, escapeByte);
}

export type Query = Record<string, Value | boolean | undefined>;

/** Appends the parameters that are neither undefined nor false to the path. */
export function withQuery(path: string, query: Query): string {
  let separator = "?";
  for (const name in query) {
    const value = query[name];
    if (value === undefined || value === false) continue;
    path += `${separator}${name}=${value === true ? "true" : escape(toBytes(value))}`;
    separator = "&";
  }
  return path;
}

/** Proxies may resolve empty segments and dots, decode twice, or refuse control characters. */
const UNSAFE_IN_PATH = /(^|\/)\.{0,2}(\/|$)|[\x00-\x1f\x7f#%;?\\]/;

export function keyPath(key: Buffer, query: Query = {}): string {
  if (!isUtf8(key) || UNSAFE_IN_PATH.test(key.toString())) return withQuery("/v1/kv/", { key, ...query });
  return withQuery(`/v1/kv/${escape(key)}`, query);
}

/** Returns the revision in an ETag. A proxy that compresses responses turns "7" into W/"7" or "7-gzip". */
export function parseEtag(etag = ""): bigint {
  const digits = /^(?:W\/)?"(\d+)/.exec(etag)?.[1];
  if (digits === undefined) throw new SyntaxError("the ETag has no revision");
  return BigInt(digits);
}

// ---- JSON ----

/**
 * Parses 64-bit numbers as strings. A reviver could do that too, but takes four times as long. The pattern cannot match
 * within a string, where every quote follows a backslash.
 */
export function parseJson<T>(text: Buffer | string): T {
  return JSON.parse(text.toString().replace(/("(?:revision|first_revision|version|value)": *)(-?\d+)/g, '$1"$2"'));
}

function encodeBytes(name: string, marker: string, bytes: Buffer): object {
  return isUtf8(bytes) ? { [name]: bytes.toString() } : { [name]: bytes.toString("base64"), [marker]: "base64" };
}

export function decodeBytes(text: string, encoding?: string): Buffer {
  return Buffer.from(text, encoding === "base64" ? "base64" : "utf8");
}

/** Encodes a condition or an operation. The node rejects missing and unknown members. */
function encodeElement(element: object): object {
  const members = Object.entries(element).map(([name, value]) => {
    if (value === undefined) return {};
    if (name === "key") return encodeBytes(name, "key_encoding", toKey(value));
    if (name === "value") return encodeBytes(name, "encoding", toBytes(value));
    if (name === "lease") return { lease: leaseId(value) };
    if (name === "keepExpiry") return value === false ? {} : { keep_expiry: value };
    if (name === "contentType") return { content_type: value };
    return { [name]: ["revision", "version", "by"].includes(name) ? JSON.rawJSON(String(toInteger(value))) : value };
  });
  return Object.assign({}, ...members);
}

export function encodeTxn(txn: Txn): Buffer {
  checkOptions(txn, ["if", "then", "else"]);
  return Buffer.from(JSON.stringify({
    if: txn.if?.map(encodeElement),
    then: txn.then?.map(encodeElement),
    else: txn.else?.map(encodeElement),
  }));
}

export interface JsonItem {
  key: string;
  key_encoding?: string;
  value?: string;
  encoding?: string;
  revision: string;
  version: string;
  content_type?: string;
}

interface JsonTxn {
  succeeded: boolean;
  revision: string;
  results: (Partial<JsonItem> & { op: Operation["op"]; key: string; deleted?: boolean })[] | null;
}

export function decodeWritten(json: JsonItem): Written {
  return { revision: BigInt(json.revision), version: BigInt(json.version) };
}

export function decodeTxn(json: JsonTxn): TxnResult {
  const results = json.results && json.results.map((result) => ({
    op: result.op,
    key: decodeBytes(result.key, result.key_encoding),
    value: result.value === undefined ? undefined : decodeBytes(result.value, result.encoding),
    contentType: result.content_type,
    revision: result.revision ? BigInt(result.revision) : undefined,
    version: result.version ? BigInt(result.version) : undefined,
    deleted: result.deleted,
  }));
  return { succeeded: json.succeeded, revision: BigInt(json.revision), results };
}
