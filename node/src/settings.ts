/** Turns options and variables into settings, and rejects those that cannot work. */

import { hostname } from "node:os";
import { basename, resolve } from "node:path";
import { inspect } from "node:util";

import type { CredentialFiles } from "./credentials";
import { LockError } from "./errors";
import { timing, type Timing } from "./timing";

/** Paths of PEM files, which are read again for each new connection. */
export interface TlsOptions {
  /** The CA of the servers. Default: `LOCK_TLS_CA`, or the CAs that Node trusts. */
  ca?: string | undefined;
  /** The client's certificate. Default: `LOCK_TLS_CERT`. */
  cert?: string | undefined;
  /** Its private key. Default: `LOCK_TLS_KEY`. */
  key?: string | undefined;
}

export interface ClientOptions {
  /**
   * The `lockd --http` of all servers, each `http://`, `https://` or `unix:PATH`. A string may list
   * several, with commas or spaces. Default: `LOCK_URLS`, or port 5190 of 127.0.0.1.
   */
  urls?: string | readonly string[] | undefined;
  /**
   * How long a lock stays held when the servers hear nothing of the process: whole seconds, up to
   * an hour. Too low, and a failover costs the lock; too high, and a crash blocks others for long.
   * Default: 10,000.
   */
  leaseMs?: number | undefined;
  /**
   * How long a call waits for the servers. It limits no wait for a lock. Default: 10,000.
   *
   * If it is set, even to 10,000, a job that succeeds in an outage gives up its record after this
   * time or the lease, whichever is longer, and may then run again.
   */
  timeoutMs?: number | undefined;
  /** What others see in `lockc show`. Default: `LOCK_SESSION_NAME`, or host, pid and program. */
  name?: string | undefined;
  tls?: TlsOptions | undefined;
  /** The file of an access token, instead of a certificate. Default: `LOCK_ACCESS_TOKEN`. */
  accessTokenFile?: string | undefined;
}

export interface Settings {
  urls: string[];
  name: string;
  files: CredentialFiles;
  timing: Timing;
}

const DEFAULT_MS = 10_000;
const MAX_MS = 3_600_000;

/** A session's name has up to 256 bytes, and a character up to four. */
const DEFAULT_NAME_CHARACTERS = 64;

export function settingsOf(options: ClientOptions, env: Record<string, string | undefined>) {
  checkOptions(options, ["urls", "leaseMs", "timeoutMs", "name", "tls", "accessTokenFile"]);
  const { leaseMs = DEFAULT_MS, timeoutMs = DEFAULT_MS, tls = {} } = options;
  checkOptions(tls, ["ca", "cert", "key"]);
  checkDuration("leaseMs", leaseMs, { step: 1000, max: MAX_MS });
  checkDuration("timeoutMs", timeoutMs, { step: 1, max: MAX_MS });
  const variable = (name: string) => (env[name] === "" ? undefined : env[name]);
  const files = {
    ca: path("tls.ca", tls.ca ?? variable("LOCK_TLS_CA")),
    cert: path("tls.cert", tls.cert ?? variable("LOCK_TLS_CERT")),
    key: path("tls.key", tls.key ?? variable("LOCK_TLS_KEY")),
    token: path("accessTokenFile", options.accessTokenFile ?? variable("LOCK_ACCESS_TOKEN")),
  };
  if ((files.cert === undefined) !== (files.key === undefined)) {
    throw invalid(
      "a certificate needs both LOCK_TLS_CERT and LOCK_TLS_KEY (`tls.cert`, `tls.key`)",
    );
  }
  const local = `${usesTls(files) ? "https" : "http"}://127.0.0.1:5190`;
  const settings: Settings = {
    urls: parseUrls(options.urls ?? variable("LOCK_URLS") ?? local, files),
    name: text("name", options.name ?? variable("LOCK_SESSION_NAME") ?? defaultName()),
    files,
    timing: timing(leaseMs, timeoutMs, options.timeoutMs !== undefined),
  };
  return settings;
}

/** Rejects unknown options: a request with a misspelt `signal` would wait for ever. */
export function checkOptions(options: unknown, known: string[]): void {
  const expected = `expected an object with ${known.join(", ")}`;
  if (Object.prototype.toString.call(options) !== "[object Object]") {
    throw invalid(`invalid options: ${expected}`);
  }
  const unknown = Object.keys(options as object).find((key) => !known.includes(key));
  if (unknown !== undefined) throw invalid(`unknown option \`${unknown}\`: ${expected}`);
}

export function text(what: string, value: unknown): string {
  if (typeof value !== "string") throw invalid(`\`${what}\` must be a string, not ${typeof value}`);
  return value;
}

export function invalid(message: string): LockError {
  return new LockError("invalid", message);
}

/** Checks milliseconds. Without a `step`, fractions and `Infinity` are valid too. */
export function checkDuration(
  option: string,
  time: unknown,
  { step, max }: { step?: number; max?: number } = {},
): void {
  const refuse = (expected: string, found = inspect(time)): LockError =>
    invalid(`\`${option}\` must be ${expected}, not ${found}`);
  if (typeof time === "string") throw refuse("a number", `the string ${inspect(time)}`);
  if (typeof time !== "number") throw refuse("a number");
  const isInSteps = step === undefined || (Number.isSafeInteger(time) && time % step === 0);
  if (isInSteps && time > 0 && time <= (max ?? Infinity)) return;
  const stepped = step === 1 ? "a whole number" : `a multiple of ${step ?? 1}`;
  const range = max === undefined ? "above 0" : `from ${step ?? 1} to ${max}`;
  throw refuse(`${step === undefined ? "a number" : stepped} ${range}`);
}

function path(option: string, value: unknown): string | undefined {
  if (value === undefined) return undefined;
  // Errors name the file, and must not print a key.
  if (typeof value !== "string" || /\n|-----BEGIN/.test(value)) {
    throw invalid(`\`${option}\` or its variable must be the path of a file, not its contents`);
  }
  return resolve(value);
}

function usesTls(files: CredentialFiles): boolean {
  return files.ca !== undefined || files.cert !== undefined;
}

function parseUrls(urls: string | readonly string[], files: CredentialFiles): string[] {
  const list: unknown[] = Array.isArray(urls) ? urls : text("urls", urls).split(/[\s,]+/);
  const parsed = list.filter((url) => url !== "").map((url) => parseUrl(text("urls", url), files));
  if (parsed.length === 0) throw invalid("`urls` or LOCK_URLS must list at least one server");
  return parsed;
}

function parseUrl(url: string, files: CredentialFiles): string {
  if (/^unix:./.test(url)) return `unix:${resolve(url.slice("unix:".length))}`;
  if (url.includes("@")) throw invalid("a URL must not have a user or a password");
  if (!/^https?:\/\/[^?#]+$/i.test(url) || !URL.canParse(url)) {
    throw invalid(
      `invalid URL "${url}": expected http://HOST:PORT, https://HOST:PORT or unix:PATH`,
    );
  }
  const { protocol, hostname, href } = new URL(url);
  const isLoopback = /^(localhost|127(\.\d+){3}|\[::1])$/.test(hostname);
  if (protocol === "http:" && (usesTls(files) || (files.token !== undefined && !isLoopback))) {
    throw invalid(`${url} must be https, as TLS files or an access token are set`);
  }
  return href.replace(/\/+$/, "");
}

function defaultName(): string {
  const name = `${hostname()}:${process.pid} ${basename(process.argv[1] ?? "node")}`;
  const characters = Array.from(name.replace(/[\p{Cc}\uFFFD]/gu, "?"));
  return characters.slice(0, DEFAULT_NAME_CHARACTERS).join("");
}
