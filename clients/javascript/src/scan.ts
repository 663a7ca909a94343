// Reads the pages of a range, by default all at one position.

import type { Client } from "./client.js";
import { decodeBytes, decodeItem, type JsonItem, parseJson, type Query, withQuery } from "./encoding.js";
import { errorOf, hasCode } from "./errors.js";
import type { Response } from "./pool.js";
import type { Call } from "./transport.js";
import type { Item } from "./types.js";

const PAGE_ITEMS_MAX = 1000;
const SCAN_COMPACTED = "the history does not reach back to the beginning of the scan; use `trilith backup` for a " +
  "consistent copy, or independentPages: true to read each page at its own moment";

interface Page {
  items: Item[];
  count: number;
  next?: Buffer;
  /** The revision that the page shows, or "0" if the page comes from several tablets. */
  revision: string;
}

export function readPage(response: Response): Page {
  const { body } = response;
  const json = parseJson<{ items?: JsonItem[]; count: number; next: string | null; next_encoding?: string }>(body);
  const next = json.next === null ? undefined : decodeBytes(json.next, json.next_encoding);
  const revision = response.header("trilith-revision") ?? "0";
  return { items: json.items?.map((item) => decodeItem(item)) ?? [], count: json.count, next, revision };
}

/**
 * Yields the items of a scan with these parameters of the HTTP API. Without `at`, the scan finds a position for all its
 * pages, unless they may be independent. The client must be bound to its cluster.
 */
export async function* scanRange(
  client: Client, query: Query, limit: number, isIndependent: boolean, signal?: AbortSignal,
): AsyncGenerator<Item, void> {
  const hasOwnPosition = query.at === undefined && !isIndependent;
  let { at } = query;
  let after: Buffer | undefined;
  let left = limit;

  const read = (headers?: Call["headers"]) => {
    const path = withQuery("/v1/kv", { ...query, at, after, limit: Math.min(left, PAGE_ITEMS_MAX) });
    return client.call({ method: "GET", path, headers, signal }, readPage).catch((error) => {
      throw hasOwnPosition && hasCode(error, "compacted") ? errorOf("compacted", SCAN_COMPACTED) : error;
    });
  };
  const readFirst = async () => {
    if (!client.cluster.hasShards) {
      // Most scans with a low limit end after this page, although more keys follow.
      const page = await read(left > PAGE_ITEMS_MAX ? { "trilith-keep-history": "true" } : undefined);
      at = page.revision;
      if (at !== "0") return page;
    }
    at = await client.checkpoint({ signal });
    return read();
  };

  while (left !== 0) {
    const page = await (hasOwnPosition && at === undefined ? readFirst() : read());
    yield* page.items;
    if (!page.next) return;
    left -= page.items.length;
    after = page.next;
  }
}
