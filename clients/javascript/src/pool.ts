// Keeps the connections to one address, and makes single attempts of requests on them.
//
// The pool opens the sockets itself, and gives each to its own undici client. Therefore it knows whether a failed
// request may have been sent, and undici cannot replace a checked connection with an unchecked one.

import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import net from "node:net";
import { Readable } from "node:stream";
import tls from "node:tls";
import { Client, type Dispatcher } from "undici";
import type { Credentials } from "./credentials.js";
import type { Address } from "./settings.js";
import { watchUpload } from "./upload.js";

const BODY_BYTES_MAX = 64 * 1024 * 1024;
const BACKLOG_BYTES_MAX = 4 * 1024 * 1024;
const IDLE_MS_MAX = 30_000; // Shorter than the time after which nodes and common balancers close a connection.
const PART_BYTES = 64 * 1024; // A larger body is sent in parts, each of which counts as progress.
const EMPTY = Buffer.alloc(0);

type Headers = Record<string, string | string[] | undefined>;

export interface Request {
  method: "GET" | "PUT" | "POST" | "DELETE";
  path: string;
  headers?: Record<string, string | undefined>;
  body?: Buffer;
  signal?: AbortSignal;
  /** For a response that is a stream, the time without data after which the stream ends. */
  silenceMs?: number;
}

export class Response {
  body: Buffer = EMPTY;
  /** The body of a successful request for a stream. The receiver has to destroy it. */
  stream?: Readable;

  constructor(
    readonly pool: Pool,
    readonly status: number,
    private readonly headers: Headers,
  ) {}

  header(name: string): string | undefined {
    return this.headers[name]?.toString();
  }
}

/** An attempt that has ended without a complete response. */
export interface Breakdown {
  code: "tls_failed" | "timeout" | "unreachable";
  message: string;
  /** True if any part of the request may have been sent. */
  wasSent: boolean;
}

/** A function that examines a new connection by requests, and throws if the connection must not be used. */
export type Check = (send: (request: Request) => Promise<Response>) => Promise<void>;

/** The state that all pools of a client share. */
export interface Shared {
  credentials: Credentials;
  closed: AbortSignal;
  /** The function to call when a connection has ended without notice. */
  onLoss: () => void;
}

interface Connection {
  socket: net.Socket;
  secureContext?: tls.SecureContext;
  http: Client;
  /** When the last response ended. */
  idleSince: number;
}

/** Checks the host's name like the other clients. Node's own check also accepts a wildcard for a part of a label. */
function checkServerIdentity(host: string, { raw }: tls.PeerCertificate): Error | undefined {
  const certificate = new X509Certificate(raw);
  const match = net.isIP(host)
    ? certificate.checkIP(host.replace(/%.*/, ""))
    : certificate.checkHost(host, { partialWildcards: false });
  if (match) return undefined;
  return Object.assign(new Error(`the certificate is not for ${host}`), { code: "ERR_TLS_CERT_ALTNAME_INVALID" });
}

function* partsOf(body: Buffer, onProgress: () => void): Generator<Buffer> {
  for (let start = 0; start < body.length; start += PART_BYTES) {
    onProgress();
    yield body.subarray(start, start + PART_BYTES);
  }
}

/** Returns a stream that disconnects when it is destroyed, or when no data has arrived for `silenceMs`. */
function openStream(socket: net.Socket, silenceMs: number): Readable {
  const disconnect = () => socket.destroy();
  socket.setTimeout(silenceMs, disconnect);
  return new Readable({ highWaterMark: BACKLOG_BYTES_MAX, read() {} }).on("error", disconnect).on("close", disconnect);
}

/**
 * Receives one response. A stream ends, without an error, if the connection breaks or the reader falls behind. The
 * receiver never pauses a response, because undici throws an uncaught exception if the connection ends meanwhile.
 */
class Receiver implements Dispatcher.DispatchHandler {
  readonly result = Promise.withResolvers<Response>();
  #response?: Response;
  readonly #chunks: Buffer[] = [];
  #bytes = 0;

  constructor(
    private readonly pool: Pool,
    private readonly socket: net.Socket,
    private readonly silenceMs: number | undefined,
    private readonly onProgress: () => void,
    private readonly onLoss: () => void,
  ) {}

  /** Does nothing, because a request is aborted through its socket. undici requires the method. */
  onRequestStart(): void {}

  onResponseStart(_: Dispatcher.DispatchController, status: number, headers: Headers): void {
    if (status < 200) return;
    this.onProgress();
    this.#response = new Response(this.pool, status, headers);
    if (!this.silenceMs || status !== 200) return;
    this.#response.stream = openStream(this.socket, this.silenceMs);
    this.result.resolve(this.#response);
  }

  onResponseData(controller: Dispatcher.DispatchController, chunk: Buffer): void {
    const stream = this.#response?.stream;
    if (stream) {
      if (!stream.push(chunk)) this.socket.destroy();
      return;
    }
    this.onProgress();
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    if (this.#bytes > BODY_BYTES_MAX) controller.abort(new Error(`the response has more than ${BODY_BYTES_MAX} bytes`));
  }

  onResponseEnd(): void {
    const response = this.#response!;
    if (response.stream) return this.#endStream(response.stream);
    response.body = Buffer.concat(this.#chunks);
    this.result.resolve(response);
  }

  onResponseError(_: Dispatcher.DispatchController, error: Error): void {
    const stream = this.#response?.stream;
    if (!stream) return this.result.reject(error);
    this.socket.destroy();
    this.#endStream(stream);
  }

  #endStream(stream: Readable): void {
    if (!stream.destroyed) this.onLoss(); // Otherwise the reader has ended the stream.
    stream.push(null);
  }
}

export class Pool {
  #idle: Connection[] = [];

  constructor(
    readonly address: Address,
    /** The IP address to connect to, or undefined for any address of the host. */
    readonly ip: string | undefined,
    private readonly shared: Shared,
    private readonly check?: Check,
  ) {}

  /** Sends the request once, and waits for at most `limitMs`, or until no data has moved for `silenceMs`. */
  async send(request: Request, silenceMs: number, limitMs = silenceMs): Promise<Response | Breakdown> {
    const idle = this.#takeIdle();
    const connection = idle ?? this.#open();
    const { socket } = connection;
    let wasSent = false;
    let isLate = false;
    const abort = () => socket.destroy(new Error("the request was aborted"));
    const began = performance.now();
    let movedAt = began;
    const onTimer = () => {
      const end = Math.min(movedAt + silenceMs, began + limitMs);
      if (end > performance.now()) return void (timer = setTimeout(onTimer, end - performance.now()));
      isLate = true;
      socket.destroy(new Error(`no complete response within ${Math.round(end - began)} ms`));
      this.closeIdle();
    };
    let timer = setTimeout(onTimer, silenceMs);
    const onProgress = () => (movedAt = performance.now());
    let stopWatching;
    request.signal?.addEventListener("abort", abort);
    try {
      if (!idle) {
        await once(socket, this.address.usesTls ? "secureConnect" : "connect");
        await this.check?.((probe) => this.#exchange(connection, probe));
      }
      wasSent = true;
      stopWatching = watchUpload(socket, request.body?.length ?? 0, silenceMs / 4, onProgress);
      const response = await this.#exchange(connection, request, onProgress);
      if (!response.stream) this.#release(connection, response);
      if (response.status >= 500) this.closeIdle();
      return response;
    } catch (error) {
      socket.destroy();
      if (!request.signal?.aborted) this.shared.onLoss();
      const { code, message } = error as NodeJS.ErrnoException;
      const isTls = socket instanceof tls.TLSSocket && (socket.authorizationError || code?.startsWith("ERR_SSL_"));
      const reason = isTls ? `TLS has failed (${code}); check the CAs, and whether the node has TLS` : message || code;
      const kind = isTls ? "tls_failed" : isLate ? "timeout" : "unreachable";
      return { code: kind, message: `${this.address.name}: ${reason}`, wasSent };
    } finally {
      clearTimeout(timer);
      stopWatching?.();
      request.signal?.removeEventListener("abort", abort);
    }
  }

  /** Opens and checks a connection for later requests, and returns whether that has succeeded in time. */
  async probe(limitMs: number): Promise<boolean> {
    const connection = this.#open();
    const { socket } = connection;
    const timer = setTimeout(() => socket.destroy(new Error("the probe has timed out")), limitMs);
    try {
      await once(socket, this.address.usesTls ? "secureConnect" : "connect");
      await this.check?.((request) => this.#exchange(connection, request));
      this.#idle.push({ ...connection, idleSince: performance.now() });
      return true;
    } catch {
      socket.destroy();
      return false;
    } finally {
      clearTimeout(timer);
    }
  }

  /** Closes the unused connections, so that a balancer can choose another node for the next request. */
  closeIdle(): void {
    for (const { socket } of this.#idle) socket.destroy();
    this.#idle = [];
  }

  #release(connection: Connection, response: Response): void {
    if (/close/i.test(response.header("connection") ?? "")) connection.socket.destroy();
    else if (connection.socket.destroyed) this.shared.onLoss();
    else this.#idle.push({ ...connection, idleSince: performance.now() });
  }

  #takeIdle(): Connection | undefined {
    for (let connection; (connection = this.#idle.pop()); connection.socket.destroy()) {
      // After a blocked event loop, undici would close an expired connection only when it gets the request.
      const hasExpired = performance.now() - connection.idleSince >= IDLE_MS_MAX;
      if (connection.socket.destroyed || hasExpired) this.shared.onLoss();
      else if (connection.secureContext === this.shared.credentials.secureContext) return connection;
    }
    return undefined;
  }

  #open(): Connection {
    const { name, host, port, usesTls } = this.address;
    const { closed, onLoss, credentials: { secureContext } } = this.shared;
    const target = { host: this.ip ?? host, port };
    // The certificate is checked against `servername`, or against the IP address if that is empty.
    // Neither a server name nor a name in a certificate has a final dot.
    const servername = net.isIP(host) ? "" : host.replace(/\.$/, "");
    const socket = usesTls
      ? tls.connect({ ...target, secureContext, servername, checkServerIdentity, rejectUnauthorized: true })
      : net.connect(target);
    const close = () => socket.destroy(new Error("the client is closed"));
    const onEnd = () => {
      const index = this.#idle.findIndex((idle) => idle.socket === socket);
      if (index < 0) return;
      this.#idle.splice(index, 1);
      onLoss();
    };
    closed.addEventListener("abort", close);
    // Errors reach the request that uses the socket through other listeners.
    for (const event of ["end", "error", "close"]) socket.on(event, onEnd);
    socket.setNoDelay().on("close", () => closed.removeEventListener("abort", close));
    if (closed.aborted) close();
    const http = new Client(`${usesTls ? "https" : "http"}://${name}`, {
      connect: (_, done) => queueMicrotask(() => {
        if (socket.destroyed) done(new Error("the connection was closed"), null);
        else done(null, socket);
      }),
      keepAliveTimeout: IDLE_MS_MAX,
      headersTimeout: 0,
      bodyTimeout: 0,
    });
    return { socket, secureContext, http, idleSince: 0 };
  }

  #exchange({ http, socket }: Connection, request: Request, onProgress = () => {}): Promise<Response> {
    const { method, path, silenceMs } = request;
    const { authorization } = this.shared.credentials;
    let headers = authorization ? { authorization, ...request.headers } : request.headers;
    let body: Buffer | Readable | undefined = request.body;
    if (body && body.length > PART_BYTES) {
      headers = { ...headers, "content-length": `${body.length}` };
      body = Readable.from(partsOf(body, onProgress), { highWaterMark: 1 });
    }
    const receiver = new Receiver(this, socket, silenceMs, onProgress, this.shared.onLoss);
    http.dispatch({ method, path, headers, body }, receiver);
    return receiver.result.promise;
  }
}
