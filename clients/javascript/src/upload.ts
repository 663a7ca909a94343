// Observes the body of a request while it leaves the kernel's buffer.
//
// That buffer accepts megabytes at once, so a slow link would otherwise look silent while it carries them.

import { readFile } from "node:fs/promises";
import type net from "node:net";

const WATCHED_BYTES = 8 * 1024; // A larger body may need more than a moment to leave the kernel.
const SLOW_BYTES_PER_MS = 64; // The assumed speed of an upload that cannot be observed.

/**
 * Returns the number of bytes that the other side has not acknowledged yet, or undefined if the system does not tell.
 * Node has no call for this, but Linux lists it for each socket.
 */
async function queuedBytes({ localPort = 0, remotePort = 0, remoteFamily }: net.Socket): Promise<number | undefined> {
  const table = await readFile(`/proc/self/net/tcp${remoteFamily === "IPv6" ? 6 : ""}`, "latin1").catch(() => "");
  const [local, remote] = [localPort, remotePort].map((port) => port.toString(16).padStart(4, "0"));
  const count = new RegExp(`:${local} \\w+:${remote} 01 (\\w+):`, "i").exec(table)?.[1];
  return count === undefined ? undefined : parseInt(count, 16);
}

/** Calls `onProgress` after each interval in which a part of the body has left, until the returned function is called. */
export function watchUpload(socket: net.Socket, bytes: number, intervalMs: number, onProgress: () => void): () => void {
  if (bytes <= WATCHED_BYTES) return () => {};
  let isStopped = false;
  let estimate = bytes;
  let previous: number | undefined;
  const check = async () => {
    estimate = Math.max(0, estimate - SLOW_BYTES_PER_MS * intervalMs);
    const count = (await queuedBytes(socket)) ?? estimate;
    if (isStopped) return;
    if (previous !== undefined && count !== previous) onProgress();
    previous = count;
    if (count > 0 || socket.writableLength > 0) timer.refresh();
  };
  const timer = setTimeout(check, intervalMs);
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}
