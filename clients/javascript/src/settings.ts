// Combines the options of `connect` with the environment, and loads the credentials.

import { isIPv4, isIPv6 } from "node:net";
import { resolve } from "node:path";
import { Credentials } from "./credentials.js";
import { checkOptions } from "./encoding.js";

const TIMEOUT_MS_MAX = 2 ** 31 - 1; // The limit of setTimeout.
const DEFAULT_PORTS: Record<string, string> = { http: "80", https: "443" };
const BOOLEANS = new Map([["yes", true], ["true", true], ["1", true], ["no", false], ["false", false], ["0", false]]);

export interface ConnectOptions {
  /** An access token that never changes. */
  token?: string;
  /** The file with an access token; by default `TRILITH_TOKEN_FILE`. */
  tokenFile?: string;
  /** The file with the trusted CAs; by default `TRILITH_CA`, or else the CAs of Node. */
  ca?: string;
  /** The file with a client certificate; by default `TRILITH_CLIENT_CERT`. */
  cert?: string;
  /** The file with the key of the client certificate; by default `TRILITH_CLIENT_KEY`. */
  key?: string;
  /** The time for a request with all its retries; 10,000 by default. */
  timeoutMs?: number;
  /** False to send requests only to the endpoints, and never directly to the leader of a key. */
  routing?: boolean;
  /** True to send the token without TLS to hosts other than loopback; by default `TRILITH_ALLOW_PLAIN_TOKEN`. */
  allowPlainToken?: boolean;
}

export interface Address {
  /** The address as HOST:PORT, without the zone of an IPv6 address. */
  name: string;
  host: string;
  port: number;
  usesTls: boolean;
}

export interface Settings {
  endpoints: Address[];
  credentials: Credentials;
  timeoutMs: number;
  routing: boolean;
}

/** Parses HOST:PORT, and returns undefined for any other text. */
export function parseAddress(text: string, usesTls: boolean): Address | undefined {
  const [, host, port] = /^([\w.-]+|\[[\da-f:.]+(?:%[\w.-]+)?\]):([1-9]\d*)$/i.exec(text) ?? [];
  const name = text.replace(/%.*\]/, "]");
  if (!host || !URL.canParse(`http://${name}`)) return undefined;
  return { name, host: host.replace(/[[\]]/g, ""), port: Number(port), usesTls };
}

function parseEndpoints(list: string | readonly string[], hasCredentials: boolean): Address[] {
  return String(list).trim().replace(/,$/, "").split(",").map((text, index) => {
    const [, prefix = "", host, port] = /^(?:(https?):\/\/)?(.*?)(?::0*(\d+))?\/?$/is.exec(text.trim())!;
    const scheme = prefix.toLowerCase();
    const usesTls = scheme ? scheme === "https" : hasCredentials;
    const address = parseAddress(`${host}:${port ?? DEFAULT_PORTS[scheme] ?? ""}`, usesTls);
    if (!address) throw new TypeError(`endpoint ${index + 1} is not of the form HOST:PORT or http[s]://HOST[:PORT]`);
    return address;
  });
}

function variable(name: string): string | undefined {
  return process.env[name] || undefined;
}

/** Returns a path that stays valid if the program changes its directory. */
function absolute(path?: string): string | undefined {
  return path === undefined ? undefined : resolve(path);
}

/** Returns whether the host is a loopback address. No name is resolved, because the result could change. */
function isLoopback({ name, host }: Address): boolean {
  if (isIPv6(host)) return new URL(`http://${name}`).hostname === "[::1]";
  return isIPv4(host) ? host.startsWith("127.") : host.toLowerCase() === "localhost";
}

function allowsPlainToken(option?: boolean): boolean {
  const isAllowed = option ?? BOOLEANS.get(variable("TRILITH_ALLOW_PLAIN_TOKEN") ?? "no");
  if (isAllowed === undefined) throw new TypeError("TRILITH_ALLOW_PLAIN_TOKEN must be yes, true, 1, no, false or 0");
  if (typeof isAllowed !== "boolean") throw new TypeError("allowPlainToken must be true or false");
  return isAllowed;
}

function checkTokenIsProtected(endpoints: Address[]): void {
  const exposed = endpoints.find((address) => !address.usesTls && !isLoopback(address));
  if (!exposed) return;
  throw new TypeError(
    `the token would be sent to http://${exposed.name} in plain text; use https://, or allow that ` +
    "with allowPlainToken: true or TRILITH_ALLOW_PLAIN_TOKEN=yes",
  );
}

export async function loadSettings(
  list: string | readonly string[] | undefined, options: ConnectOptions,
): Promise<Settings> {
  checkOptions(options, ["token", "tokenFile", "ca", "cert", "key", "timeoutMs", "routing", "allowPlainToken"]);
  const { token, tokenFile, timeoutMs = 10_000, routing = true } = options;
  if (!Number.isFinite(timeoutMs) || timeoutMs < 1 || timeoutMs > TIMEOUT_MS_MAX) {
    throw new TypeError(`timeoutMs must be a number from 1 to ${TIMEOUT_MS_MAX}`);
  }
  if (token !== undefined && tokenFile !== undefined) throw new TypeError("token and tokenFile exclude each other");
  // An identity in the options replaces that of the environment completely.
  const identity = (name: string) => ((token ?? tokenFile ?? options.cert) === undefined ? variable(name) : undefined);
  const files = {
    token: absolute(tokenFile ?? identity("TRILITH_TOKEN_FILE")),
    cert: absolute(options.cert ?? identity("TRILITH_CLIENT_CERT")),
    key: absolute(options.key ?? identity("TRILITH_CLIENT_KEY")),
    ca: absolute(options.ca ?? variable("TRILITH_CA")),
  };
  const hasCredentials = (token ?? files.token ?? files.cert ?? files.ca) !== undefined;
  const endpoints = parseEndpoints(list ?? variable("TRILITH_ENDPOINTS") ?? "127.0.0.1:8081", hasCredentials);
  if (!allowsPlainToken(options.allowPlainToken) && (token ?? files.token) !== undefined) checkTokenIsProtected(endpoints);
  const credentials = new Credentials(token, files, endpoints.some((each) => each.usesTls));
  return { endpoints, credentials, timeoutMs, routing };
}
