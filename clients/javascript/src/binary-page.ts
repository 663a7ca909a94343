// Decodes a page of a scan that the node has sent without JSON (docs/api.md).

import type { Item } from "./types.js";

export const BINARY_PAGE_TYPE = "application/vnd.trilith.page";
const PAGE_HEAD_BYTES = 8;
const ITEM_HEAD_BYTES = 40;
const WINDOW_BYTES = 4096;

/** Returns the items and the key after which the scan continues. Throws if the page is malformed. */
export function readBinaryPage(body: Buffer): { items: Item[]; next?: Buffer } {
  const view = new DataView(body.buffer, body.byteOffset, body.length);
  const requireBytes = (end: number) => {
    if (end > body.length) throw new SyntaxError("the page is incomplete");
  };

  // Results are views of copies of a part of the page, so that a small one does not keep the whole page in memory.
  let window = body.subarray(0, 0);
  let windowStart = 0;
  const bytes = (start: number, end: number) => {
    if (2 * (end - start) > body.length) return body.subarray(start, end);
    if (end > windowStart + window.length) {
      window = Buffer.from(body.subarray(start, Math.max(end, start + WINDOW_BYTES)));
      windowStart = start;
    }
    return window.subarray(start - windowStart, end - windowStart);
  };

  requireBytes(PAGE_HEAD_BYTES);
  const items: Item[] = [];
  let end = PAGE_HEAD_BYTES;
  for (let left = view.getUint32(0, true); left > 0; left--) {
    const head = end;
    const keyStart = head + ITEM_HEAD_BYTES;
    requireBytes(keyStart);
    const typeStart = keyStart + view.getUint16(head + 32, true);
    const valueStart = typeStart + view.getUint16(head + 34, true);
    end = valueStart + view.getUint32(head + 36, true);
    requireBytes(end);

    const key = bytes(keyStart, typeStart);
    const value = bytes(valueStart, end);
    const revision = view.getBigUint64(head, true);
    const ttl = view.getBigUint64(head + 16, true);
    const lease = view.getBigUint64(head + 24, true);
    items.push(revision === 0n ? { key, value, revision, isFolder: true } : {
      key,
      value,
      revision,
      version: view.getBigUint64(head + 8, true),
      contentType: typeStart < valueStart ? body.toString("utf8", typeStart, valueStart) : undefined,
      ttl: ttl === 0n ? undefined : Number(ttl),
      lease: lease === 0n ? undefined : `${lease}`,
    });
  }

  if (end + view.getUint32(4, true) !== body.length) throw new SyntaxError("the page has the wrong size");
  return { items, next: end < body.length ? bytes(end, body.length) : undefined };
}
