// Decodes the items of pages and the events of watches.

import type { Reader, Span } from "./reader.js";
import type { Change, Item } from "./types.js";

const EMPTY: Span = { start: 0, end: 0, hasEscapes: false };

/** The members of an item, an event, or an event's previous item. */
class Members {
  op?: string;
  key?: Span;
  keyEncoding?: string;
  value = EMPTY;
  encoding?: string;
  revision?: bigint;
  version?: bigint;
  contentType?: string;
  ttl?: number;
  lease?: string;
  isFolder = false;
  isExpired = false;
  previous?: Members;

  constructor(reader: Reader) {
    for (let name = reader.firstName(); name !== undefined; name = reader.nextName()) {
      if (name === "key") this.key = reader.span();
      else if (name === "value") this.value = reader.span();
      else if (name === "encoding") this.encoding = reader.string();
      else if (name === "revision") this.revision = reader.integer();
      else if (name === "version") this.version = reader.integer();
      else if (name === "op") this.op = reader.string();
      else if (name === "content_type") this.contentType = reader.string();
      else if (name === "key_encoding") this.keyEncoding = reader.string();
      else if (name === "ttl") this.ttl = Number(reader.integer());
      else if (name === "lease") this.lease = reader.string();
      else if (name === "folder") this.isFolder = reader.value() === true;
      else if (name === "expired") this.isExpired = reader.value() === true;
      else if (name === "previous") this.previous = new Members(reader);
      else reader.value();
    }
  }
}

function required<T>(member: T | undefined): T {
  if (member === undefined) throw new SyntaxError("an item lacks its key, its revision or its version");
  return member;
}

function toItem(reader: Reader, members: Members, key: Buffer): Item {
  const value = reader.bytes(members.value, members.encoding);
  if (members.isFolder) return { key, value, revision: 0n, isFolder: true };
  const { revision, version, contentType, ttl, lease } = members;
  return { key, value, revision: required(revision), version: required(version), contentType, ttl, lease };
}

export function readItem(reader: Reader): Item {
  const members = new Members(reader);
  return toItem(reader, members, reader.bytes(required(members.key), members.keyEncoding));
}

export function readChange(reader: Reader): Change {
  const members = new Members(reader);
  const key = reader.bytes(required(members.key), members.keyEncoding);
  const previous = members.previous && toItem(reader, members.previous, key);
  if (members.op !== "put") {
    return { op: "delete", key, revision: required(members.revision), expired: members.isExpired, previous };
  }
  const { value, revision, version, contentType, ttl, lease } = toItem(reader, members, key);
  return { op: "put", key, value, revision, version, contentType, ttl, lease, previous };
}
