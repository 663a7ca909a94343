// Compares the decoding of pages with what was encoded.

import assert from "node:assert/strict";
import { isUtf8 } from "node:buffer";
import { test } from "node:test";
import { internal } from "./helpers.js";

const { BINARY_PAGE_TYPE } = await internal("binary-page");
const { readPage } = await internal("scan");

const read = (text) => readPage({ body: Buffer.from(text), header: () => undefined });

function encode(name, marker, bytes) {
  const encoding = isUtf8(bytes) ? "utf-8" : "base64";
  return { [name]: bytes.toString(encoding), [marker]: encoding };
}

test("random pages are decoded, in any order of members and with unknown members", () => {
  let state = 1;
  const below = (count) => (state = (state * 48271) % 2147483647) % count;
  const pick = (choices) => choices[below(choices.length)];
  const alphabets = [["a", "b"], ["key", "value", "utf-8"], ['"', "\\", "\n", "\0", "é", "😀", ",", "}", "]", "x"]];
  const bytes = (length) => {
    const alphabet = pick([...alphabets, undefined]);
    const parts = Array.from({ length }, () => (alphabet ? pick(alphabet) : below(256)));
    return Buffer.from(alphabet ? parts.join("") : parts);
  };

  for (let round = 0; round < 100; round++) {
    const items = Array.from({ length: below(30) }, () => ({
      key: bytes(1 + below(20)),
      value: bytes(below(50) === 0 ? 49_151 + below(3) : pick([0, 1, 2, 100, 4095, 4096, 4097])),
      revision: pick([1n, 10n ** 15n - 1n, 2n ** 53n + 1n, 2n ** 64n - 1n]),
      version: BigInt(below(1000)),
      contentType: pick([undefined, "put", 'text/plain; a="b"']),
      ttl: pick([undefined, 30]),
      lease: pick([undefined, "18446744073709551615"]),
    }));
    const encoded = items.map(({ key, value, revision, version, contentType, ...rest }) => {
      const members = Object.entries({
        ...encode("key", "key_encoding", key),
        ...encode("value", "encoding", value),
        revision: JSON.rawJSON(`${revision}`),
        version: JSON.rawJSON(`${version}`),
        content_type: contentType,
        keys: pick([undefined, null, -1.5, '"}', [], {}, [{ key: ["]", {}] }, true]]),
        ...rest,
      });
      return Object.fromEntries(below(2) ? members : members.reverse());
    });
    const page = read(JSON.stringify({ items: encoded, next: null, count: items.length }, null, pick([0, 1])));
    assert.deepEqual([page.items, page.count], [items, items.length], `round ${round}`);
  }
});

test("an incomplete or malformed page is refused", () => {
  const text = '{"items":[{"key":"a\\"","value":"b","revision":1,"version":2,"x":[1]}],"next":"a","count":1}';
  assert.equal(`${read(text).items[0].key}`, 'a"');
  for (let end = 0; end < text.length; end++) assert.throws(() => read(text.slice(0, end)), SyntaxError);
  for (const [from, to] of [
    [/$/, "}"], ['"b",', '"b"'], ['"b"', "7"], [":1,", ":1.5,"], [":1,", ":-1,"], ["[1]", "[1}"], ["}]", "},]"],
    ['"key"', '"keys"'], ['"revision"', '"r"'], ['"version"', '"v"'], ['"next"', '"n"'],
  ]) assert.throws(() => read(text.replace(from, to)), SyntaxError, `${from} as ${to}`);
});

function binaryPage(items, next = "") {
  const head = Buffer.alloc(8);
  head.writeUInt32LE(items.length);
  head.writeUInt32LE(next.length, 4);
  const parts = items.flatMap(({ key, value, revision, version = 0, ttl = 0, lease = 0, contentType = "" }) => {
    const fields = Buffer.alloc(40);
    [revision, version, ttl, lease].forEach((number, i) => fields.writeBigUInt64LE(BigInt(number), 8 * i));
    fields.writeUInt16LE(key.length, 32);
    fields.writeUInt16LE(contentType.length, 34);
    fields.writeUInt32LE(value.length, 36);
    return [fields, key, Buffer.from(contentType), value];
  });
  return Buffer.concat([head, ...parts, Buffer.from(next)]);
}

const readBinary = (body) => readPage({ body, header: (name) => ({ "content-type": BINARY_PAGE_TYPE })[name] });

test("a binary page is decoded, unless it has the wrong size", () => {
  const [key, empty] = [Buffer.from("k\xff", "latin1"), Buffer.alloc(0)];
  const plain = { key, value: empty, revision: 1n, version: 1n, contentType: undefined, ttl: undefined, lease: undefined };
  const items = [
    { key, value: key, revision: 2n ** 64n - 1n, version: 2n, contentType: "a/b", ttl: 30, lease: "9007199254740993" },
    { key, value: empty, revision: 0n, isFolder: true },
    { ...plain, value: Buffer.alloc(5000, "v") },
    plain,
  ];
  for (const next of ["", "z"]) {
    const body = binaryPage(items, next);
    assert.deepEqual(readBinary(body), { items, count: 4, next: next ? Buffer.from(next) : undefined, revision: "0" });
    for (let end = 0; end < body.length; end++) assert.throws(() => readBinary(body.subarray(0, end)), SyntaxError);
    assert.throws(() => readBinary(Buffer.concat([body, key])), SyntaxError);
  }
});

test("an item neither keeps its page in memory nor overlaps another item", () => {
  const item = { key: "k", value: "v".repeat(1000), revision: 1, version: 1 };
  const binary = { ...item, key: Buffer.from(item.key), value: Buffer.from(item.value) };
  for (const { items } of [
    read(JSON.stringify({ items: Array(1000).fill(item), next: null })),
    readBinary(binaryPage(Array(1000).fill(binary))),
  ]) {
    assert(items.every(({ value }) => value.buffer.byteLength <= Buffer.poolSize + 1024));
    items[0].value.fill(0);
    assert.deepEqual([`${items[0].key}`, `${items[1].key}`, `${items[1].value}`], ["k", "k", item.value]);
  }
});
