// Reads the lasting versions of keys.

import type { Client } from "./client.js";
import { decodeBytes, parseEtag, parseJson, withQuery } from "./encoding.js";
import { hasCode, ignore, VersionNotKeptError } from "./errors.js";
import type { Response } from "./pool.js";
import type { Item, Version, VersionIndex, VersionsScanOptions } from "./types.js";

const PATH = "/v1/versions";
const PAGE_INDEXES_MAX = 1000;

interface JsonVersion {
  revision: string;
  time_us: number;
  change: Version["change"];
  author?: string;
  bytes?: number;
  attempt_us?: number;
  expires?: boolean;
  purged?: boolean;
  adopted?: boolean;
  repeated?: boolean;
}

interface JsonIndex {
  key: string;
  key_encoding?: string;
  versions: JsonVersion[];
  first_us: number;
  first_revision: string;
  purged_us?: number;
  purged_by?: string;
}

function decodeVersion(json: JsonVersion): Version {
  return {
    revision: BigInt(json.revision),
    timeUs: json.time_us,
    change: json.change,
    author: json.author,
    valueBytes: json.bytes ?? 0,
    attemptUs: json.attempt_us,
    hasExpiry: json.expires === true,
    isPurged: json.purged === true,
    isAdopted: json.adopted === true,
    isRepeated: json.repeated === true,
  };
}

function decodeIndex(json: JsonIndex): VersionIndex {
  return {
    key: decodeBytes(json.key, json.key_encoding),
    versions: json.versions.map(decodeVersion),
    firstUs: json.first_us,
    firstRevision: BigInt(json.first_revision),
    purgedUs: json.purged_us,
    purgedBy: json.purged_by,
  };
}

function readPage({ body }: Response): { indexes: VersionIndex[]; next?: Buffer } {
  const json = parseJson<{ items: JsonIndex[]; next: string | null; next_encoding?: string }>(body);
  const next = json.next === null ? undefined : decodeBytes(json.next, json.next_encoding);
  return { indexes: json.items.map(decodeIndex), next };
}

/** Returns the index of a key, or undefined if the key has no lasting versions. */
export function readIndex(client: Client, key: Buffer, signal?: AbortSignal): Promise<VersionIndex | undefined> {
  const path = withQuery(PATH, { key });
  return client
    .call({ method: "GET", path, key, signal }, ({ body }) => decodeIndex(parseJson(body)))
    .catch(ignore("not_found"));
}

/** Yields the indexes of a range. The client must be bound to its cluster. */
export async function* scanIndexes(client: Client, options: VersionsScanOptions): AsyncGenerator<VersionIndex, void> {
  const { signal, limit = Infinity, ...range } = options;
  let after: Buffer | undefined;
  for (let left = limit; left !== 0;) {
    const path = withQuery(PATH, { ...range, after, limit: Math.min(left, PAGE_INDEXES_MAX) });
    const { indexes, next } = await client.call({ method: "GET", path, signal }, readPage);
    yield* indexes;
    if (!next) return;
    left -= indexes.length;
    after = next;
  }
}

/** Returns the value of the version with exactly this revision. */
export function readVersion(client: Client, key: Buffer, revision: bigint, signal?: AbortSignal): Promise<Item> {
  const decode = (response: Response): Item => ({
    key,
    value: response.body,
    revision: parseEtag(response.header("etag")),
    contentType: response.header("content-type"),
  });
  return client.call({ method: "GET", path: withQuery(PATH, { key, revision }), key, signal }, decode).catch((error) => {
    throw hasCode(error, "compacted") ? new VersionNotKeptError(error.code, error.message) : error;
  });
}
