// Reads the pages of a range, by default all at one position.

import { BINARY_PAGE_TYPE, readBinaryPage } from "./binary-page.js";
import type { Client } from "./client.js";
import { decodeBytes, type Query, withQuery } from "./encoding.js";
import { errorOf, hasCode } from "./errors.js";
import { readItem } from "./items.js";
import type { Response } from "./pool.js";
import { Reader } from "./reader.js";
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
  const revision = response.header("trilith-revision") ?? "0";
  if (response.header("content-type") === BINARY_PAGE_TYPE) {
    const { items, next } = readBinaryPage(response.body);
    return { items, count: items.length, next, revision };
  }

  const reader = new Reader(response.body);
  let items: Item[] = [];
  let count = 0;
  let next: string | null | undefined;
  let nextEncoding;
  for (let name = reader.firstName(); name !== undefined; name = reader.nextName()) {
    if (name === "items") items = reader.array(readItem);
    else if (name === "count") count = Number(reader.integer());
    else if (name === "next") next = reader.value<string | null>();
    else if (name === "next_encoding") nextEncoding = reader.string();
    else reader.value();
  }
  reader.end();
  if (next === undefined) throw new SyntaxError("the page does not say whether another follows");
  return { items, count, next: next === null ? undefined : decodeBytes(next, nextEncoding), revision };
}

/**
 * Yields the pages of a scan with these parameters of the HTTP API. Without `at`, the scan finds a position for all its
 * pages, unless they may be independent. The client must be bound to its cluster.
 */
export async function* scanPages(
  client: Client, query: Query, limit: number, isIndependent: boolean, signal?: AbortSignal,
): AsyncGenerator<Item[], void> {
  const hasOwnPosition = query.at === undefined && !isIndependent;
  let { at } = query;
  let after: Buffer | undefined;
  let left = limit;

  const read = (furtherHeaders?: Call["headers"]) => {
    const headers = { accept: `${BINARY_PAGE_TYPE}, application/json`, ...furtherHeaders };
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
    yield page.items;
    if (!page.next) return;
    left -= page.items.length;
    after = page.next;
  }
}
