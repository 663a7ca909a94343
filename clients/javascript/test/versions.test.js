// Lasting versions and atomic deletions, against the cluster that tests/system/clients/test_client_versions.py provides.
// It keeps 3 versions under v/.

import assert from "node:assert/strict";
import { test } from "node:test";
import { AccessError, VersionNotKeptError } from "trilith";
import { collect, open, serve } from "./helpers.js";

const BINARY = Buffer.from(Array.from({ length: 256 }, (_, i) => i));

test("each change is listed", async (t) => {
  const db = await open(t);
  const { revision } = await db.put("v/key", "{}", { contentType: "application/json" });
  await db.touch("v/key", 600);
  await db.delete("v/key");
  const { key, versions, firstUs, firstRevision } = await db.versions("v/key");
  assert.deepEqual([`${key}`, firstRevision, firstUs], ["v/key", revision, versions[2].timeUs]);
  assert.deepEqual(
    versions.map(({ change, author, valueBytes, hasExpiry }) => [change, author, valueBytes, hasExpiry]),
    [["delete", "ann", 0, false], ["touch", "ann", 2, true], ["put", "ann", 2, false]],
  );
  assert(Math.abs(firstUs / 1000 - Date.now()) < 300_000);
  assert.deepEqual(
    await db.getVersion("v/key", revision),
    { key, value: Buffer.from("{}"), revision, contentType: "application/json" },
  );
  assert.equal(await db.versions("v/absent"), undefined);
});

test("a value that is not kept has its own error", async (t) => {
  const db = await open(t);
  const { revision } = await db.put("v/busy", 0);
  for (const number of [1, 2, 3]) await db.put("v/busy", number);
  await assert.rejects(db.getVersion("v/busy", revision), VersionNotKeptError);
  await assert.rejects(db.getVersion("forbidden", 1), AccessError);
  await assert.rejects(db.getVersion("v/busy"), TypeError);

  const { versions, firstRevision, purgedUs, purgedBy } = await db.versions("v/purged");
  assert.deepEqual(versions.map(({ isPurged, isAdopted }) => [isPurged, isAdopted]), [[false, false], [true, true]]);
  assert(purgedUs && purgedBy);
  await assert.rejects(db.getVersion("v/purged", firstRevision), VersionNotKeptError);
});

test("any key is read and listed", async (t) => {
  const db = await open(t);
  const keys = ["\0\xff", "../a+b c", "?#&", "\xfe".repeat(4090)].map((name) => Buffer.from(`v/odd/${name}`, "latin1"));
  for (const key of keys) {
    const { revision } = await db.put(key, BINARY);
    assert.deepEqual((await db.getVersion(key, revision)).value, BINARY);
  }
  await db.delete(keys[1]);
  const indexes = await Promise.all(keys.map((key) => db.versions(key)));
  assert.deepEqual(indexes.map(({ key }) => key), keys);
  assert.deepEqual(await collect(db.versionsScan({ prefix: "v/odd/" })), indexes);
  assert.deepEqual(await collect(db.versionsScan({ prefix: "v/odd/", limit: 3 })), indexes.slice(0, 3));
  assert.deepEqual(await collect(db.versionsScan({ start: keys[1], end: keys[3] })), indexes.slice(1, 3));
  await assert.rejects(collect(db.versionsScan({ reverse: true })), TypeError);
});

test("a scan goes on after an empty page, and its revisions stay exact", async (t) => {
  const big = 2n ** 63n + 1n;
  const index = `{"key":"b","first_us":1,"first_revision":${big},"versions":[{"revision":${big},"time_us":1,"change":"put"}]}`;
  const node = await serve(t, [
    { body: { items: [], next: "/w==", next_encoding: "base64" } },
    { body: `{"items":[${index}],"next":null}` },
  ]);
  const db = await open(t, `http://${node.address}`);
  const [{ firstRevision, versions }] = await collect(db.versionsScan());
  assert.deepEqual([firstRevision, versions[0].revision], [big, big]);
  assert.equal(node.requests[1].url, "/v1/versions?after=%FF&limit=1000");
});

test("an atomic deletion is whole or refused", async (t) => {
  const db = await open(t);
  const atomically = (prefix) => db.deleteRange({ prefix, atomic: true });
  for (const number of [1, 2, 3]) await db.put(`d/small/${number}`, "");
  if ((await db.checkpoint()).includes(".")) {
    await assert.rejects(atomically("d/small/"), { code: "bad_request", outcome: "not_executed" });
    assert.equal(await db.deleteRange({ prefix: "d/small/", atomic: false }), 3);
    return;
  }
  assert.equal(await atomically("d/small/"), 3);
  // At most 1,024 keys of an atomic deletion may have lasting versions.
  await db.txn({ then: Array.from({ length: 1024 }, (_, i) => ({ op: "put", key: `v/large/${i}`, value: "" })) });
  await db.put("v/large/last", "");
  await assert.rejects(atomically("v/large/"), { code: "too_large", outcome: "not_executed" });
  assert.equal(await db.deleteRange({ prefix: "v/large/" }), 1025);
});
