// Holds the token and the TLS context of a client, and follows the changes of their files.

import { readFileSync, statSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";

const CHECK_MS = 1000; // The time after which the files are read again.
const GRACE_MS = 3000; // The time for which refusals are retried.

/** The absolute paths of the files. */
export interface Files {
  token?: string;
  ca?: string;
  cert?: string;
  key?: string;
}

/** Reads a file, if there is a path. Errors omit the path, which may be a secret that was passed by mistake. */
function read(what: string, path?: string): string | undefined {
  let text;
  try {
    text = path === undefined ? undefined : readFileSync(path, "utf8");
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new TypeError(`cannot read the ${what} (${code}); expected the name of a readable file`);
  }
  if (text?.includes("\0")) {
    throw new TypeError(`the file of the ${what} is not UTF-8 text; convert UTF-16 with: iconv -f UTF-16 -t UTF-8`);
  }
  return text;
}

/** Calls `load` if all files can be read repeatedly, which a pipe cannot. */
function reload(paths: (string | undefined)[], load: () => void): void {
  try {
    if (paths.every((path) => path === undefined || statSync(path).isFile())) load();
  } catch {
    // A missing or invalid file is probably being replaced, so its previous content stays in use.
  }
}

export class Credentials {
  readonly #files: Files;
  #token?: string;
  #pems?: string;
  #checkedAt = performance.now();
  /** The end of the grace period, which is infinite if the next refusal begins such a period. */
  #graceEnd = -Infinity;
  secureContext?: SecureContext;

  constructor(token: string | undefined, files: Files, private readonly usesTls: boolean) {
    this.#files = files;
    this.#token = token;
    this.#loadToken();
    this.#loadTls();
  }

  /** The value of the Authorization header, if there is a token. */
  get authorization(): string | undefined {
    return this.#token && `Bearer ${this.#token}`;
  }

  /** Reads the files again if that is due. */
  refresh(now: number): void {
    if (now >= this.#checkedAt + CHECK_MS) this.#reload(now);
  }

  recordSuccess(): void {
    this.#graceEnd = Infinity;
  }

  /**
   * Reads the files after a 401 response or a TLS failure, and returns whether to retry. The files and the nodes do not
   * change at the same moment, so credentials that are new or have worked get a grace period.
   */
  mayRetry(isTlsFailure: boolean, now: number): boolean {
    const { token, ca, cert } = this.#files;
    if (!(cert ?? (isTlsFailure ? ca : token))) return false;
    this.#reload(now);
    this.#graceEnd = Math.min(this.#graceEnd, now + GRACE_MS);
    return now < this.#graceEnd;
  }

  #reload(now: number): void {
    const [oldToken, oldPems] = [this.#token, this.#pems];
    const { token, ca, cert, key } = this.#files;
    this.#checkedAt = now;
    reload([token], () => this.#loadToken());
    reload([ca, cert, key], () => this.#loadTls());
    if (this.#token !== oldToken || this.#pems !== oldPems) this.#graceEnd = Infinity;
  }

  #loadToken(): void {
    const token = (read("token", this.#files.token) ?? this.#token)?.trim();
    if (token !== undefined && !/^trl_[\da-f]{64}$/.test(token)) {
      throw new TypeError("the token must be trl_ and 64 hexadecimal digits");
    }
    this.#token = token;
  }

  #loadTls(): void {
    const cert = read("client certificate", this.#files.cert);
    const key = read("client key", this.#files.key);
    const ca = read("CAs", this.#files.ca);
    const pems = [cert, key, ca].join();
    if (pems === this.#pems) return;
    if (ca !== undefined && !/-----END .*CERTIFICATE/.test(ca)) throw new TypeError("the CA file has no PEM certificate");
    if ((cert ?? key) !== undefined && !(cert && key)) throw new TypeError("a client certificate needs both cert and key");
    const options = { ca, cert, key, allowPartialTrustChain: ca !== undefined }; // A CA of the file need not be a root.
    if (this.usesTls) this.secureContext = createSecureContext(options);
    this.#pems = pems;
  }
}
