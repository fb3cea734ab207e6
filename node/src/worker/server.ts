/** One URL: its connections, and the encoding of requests and responses. */

import { connect, isIP, type Socket } from "node:net";
import { connect as connectTls, type SecureContext } from "node:tls";

import { now } from "../clock";
import { LockError } from "../errors";
import type { Parameters, RunOutcome } from "../messages";
import { Connection } from "./connection";
import type { Host } from "./host";
import type { Response } from "./response";

export interface Request {
  method: "GET" | "POST" | "DELETE";
  path: string;
  session?: string;
  parameters?: Parameters;
  outcome?: RunOutcome | undefined;
  /** How long the server may hold its response back, in milliseconds. */
  wait?: number;
  /** A success has one of these fields. Otherwise, no lock server has responded. */
  expects?: readonly (keyof Body)[];
}

/** The fields of all responses. Numbers are strings, as `parseJson` returns them. */
export interface Body {
  error?: string;
  message?: string;
  session?: string;
  token?: string;
  tokens?: string[];
  queued?: boolean;
  done?: boolean;
  held_token?: string;
  broken?: boolean;
  version?: string;
  holders?: { token: string; value?: string; session_name?: string }[];
}

export interface Credentials {
  tls: () => SecureContext;
  token: () => string | undefined;
}

/** A request that was sent. */
export interface Exchange {
  /**
   * The body of a success, or of a refusal that the caller must decide on (404, 409, 410). Rejects
   * with a `LockError` if the request is wrong, and with any other error if it should be repeated.
   */
  body: Promise<Body>;
  /** Closes the connection, unless the response has arrived. */
  drop: () => void;
}

/**
 * Which idle connection a request may take. `spare` leaves the last one to the renewals, if the
 * request waits or others are in flight: a new connection may be slow, or be refused.
 */
export type Reuse = "any" | "spare" | "none";

/** The server is at a limit or a quota. */
export class LimitError extends Error {}

/** The server cannot serve at present. */
export class NotReadyError extends Error {}

/**
 * A server that is not ready for this long may be the only one behind a load balancer that cannot
 * serve. An ordinary election ends sooner.
 */
const LONGEST_REFUSAL_MS = 2000;

export class Server {
  readonly url: string;
  /** Whether the client has no other URL, so that only a new connection reaches another server. */
  readonly #isOnlyUrl: boolean;
  /** A host, or the path of a Unix socket. */
  readonly #target: Host | string;
  readonly #base: URL;
  readonly #credentials: Credentials;
  readonly #addressWait: number | undefined;
  readonly #connections = new Set<Connection>();
  /** The latest is used first, as a load balancer may have tied older ones to a hung server. */
  #idle: Connection[] = [];
  /** The times of each connection's latest responses, if those have all said "not ready". */
  readonly #refusals = new WeakMap<Connection, { first: number; last: number }>();

  constructor(
    url: string,
    credentials: Credentials,
    hostOf: (name: string) => Host,
    isOnlyUrl: boolean,
    addressWait?: number,
  ) {
    this.url = url;
    this.#isOnlyUrl = isOnlyUrl;
    const socketPath = /^unix:(.*)/s.exec(url)?.[1];
    this.#base = new URL(socketPath === undefined ? url : "http://localhost");
    this.#target = socketPath ?? hostOf(this.#base.hostname.replace(/^\[|]$/g, ""));
    this.#credentials = credentials;
    this.#addressWait = addressWait;
  }

  get connections(): number {
    return this.#connections.size;
  }

  /** Throws `invalid` if the credentials cannot be read. */
  send(request: Request, reuse: Reuse): Exchange {
    const message = this.#encode(request);
    const isAlone = !request.wait && this.#connections.size === 1;
    const reserved = reuse === "any" || isAlone ? 0 : 1;
    const reuses = reuse !== "none" && this.#idle.length > reserved;
    const replaces = reuses && this.#takeTurnToReplace();
    const connection = (reuses && !replaces ? this.#idle.pop() : undefined) ?? this.#connect();
    let isAnswered = false;
    const body = connection.send(message).then((response) => {
      isAnswered = true;
      // The old ones stay until now, as a balancer forwards no new one while no server is ready.
      if (replaces) this.closeIdleConnections(0);
      if (this.#connections.has(connection)) this.#idle.push(connection);
      return this.#interpret(connection, request, response);
    });
    const drop = () => {
      if (!isAnswered) connection.close(new Error("no response"));
    };
    return { body, drop };
  }

  /** Closes the longest idle connection, but not the last one. Returns whether it did. */
  closeSpareConnection(): boolean {
    const spare = this.#idle.length > 1 ? this.#idle[0] : undefined;
    spare?.close();
    return spare !== undefined;
  }

  /** Leaves the latest `kept` of them. */
  closeIdleConnections(kept: number): void {
    while (this.#idle.length > kept) this.#idle[0]?.close();
  }

  /** Whether the next idle connection keeps refusing. If so, its time begins again. */
  #takeTurnToReplace(): boolean {
    const next = this.#idle.at(-1);
    if (next === undefined || !this.#isOnlyUrl) return false;
    const refusals = this.#refusals.get(next);
    if (refusals === undefined || refusals.last - refusals.first < LONGEST_REFUSAL_MS) return false;
    this.#refusals.delete(next);
    return true;
  }

  #interpret(connection: Connection, request: Request, response: Response): Body {
    const earlier = this.#refusals.get(connection);
    this.#refusals.delete(connection);
    try {
      return interpret(request, response);
    } catch (error) {
      if (error instanceof NotReadyError) {
        this.#refusals.set(connection, { first: earlier?.first ?? now(), last: now() });
      }
      throw error;
    }
  }

  #encode({ method, path, session, parameters, outcome, wait }: Request): string {
    const form = encodeForm(wait ? { ...parameters, wait: `${wait}ms` } : parameters);
    const query = method === "GET" ? `?${form}` : "";
    const prefix = this.#base.pathname === "/" ? "" : this.#base.pathname;
    const token = this.#credentials.token();
    let head = `${method} ${prefix}${path}${query} HTTP/1.1\r\nhost: ${this.#base.host}\r\n`;
    if (session !== undefined) head += `lock-session: ${session}\r\n`;
    if (outcome !== undefined) head += `lock-outcome: ${outcome}\r\n`;
    if (token !== undefined) head += `authorization: Bearer ${token}\r\n`;
    // Saves the request that would fetch the token.
    if (wait && parameters?.poll) head += "prefer: grant\r\n";
    if (method !== "POST") return `${head}\r\n`;
    head += "content-type: application/x-www-form-urlencoded\r\n";
    return `${head}content-length: ${form.length}\r\n\r\n${form}`;
  }

  #connect(): Connection {
    const connection = new Connection(this.#dial(), () => {
      this.#connections.delete(connection);
      this.#idle = this.#idle.filter((it) => it !== connection);
    });
    this.#connections.add(connection);
    return connection;
  }

  #dial(): Socket {
    if (typeof this.#target === "string") return connect(this.#target);
    const { protocol, port } = this.#base;
    const { name: host, lookup } = this.#target;
    const options = { host, lookup, autoSelectFamilyAttemptTimeout: this.#addressWait };
    if (protocol === "http:") return connect({ ...options, port: Number(port || 80) });
    return connectTls({
      ...options,
      port: Number(port || 443),
      ...(isIP(host) === 0 && { servername: host }),
      secureContext: this.#credentials.tls(),
      rejectUnauthorized: true,
    });
  }
}

/** As `URLSearchParams` does, but faster. */
function encodeForm(parameters: Parameters = {}): string {
  return Object.entries(parameters)
    .map(([key, value]) => `${key}=${encodeURIComponent(value.toWellFormed())}`)
    .join("&");
}

function interpret(request: Request, { status, content }: Response): Body {
  const { expects } = request;
  if (status === 204 && expects === undefined) return {};
  // A conflict lists the lock's whole queue, and none of its numbers is used.
  const body = parseJson(status === 409 ? content : quoteNumbers(content));
  if (status >= 200 && status < 300) {
    // A session goes into the headers of later requests.
    const isPrintable = /^[!-~]*$/.test(body.session ?? "");
    if (isPrintable && expects?.some((field) => field in body)) return body;
  } else if (typeof body.error === "string" && typeof body.message === "string") {
    if (status === 409 || status === 410 || body.error === "not_held") return body;
    if (status === 400) throw new LockError("invalid", body.message);
    if (status === 401 || status === 403) throw new LockError("denied", body.message);
    if (status === 429 || body.error === "overloaded") throw new LimitError(body.message);
    if (body.error === "not_ready") throw new NotReadyError(body.message);
    throw new Error(body.message);
  }
  throw new Error(`status ${status}, not from a lockservice server`);
}

/**
 * Turns the numbers of a JSON text into strings, as `JSON.parse` rounds tokens above 2^53. A
 * reviver could read their source text, but is slower.
 */
function quoteNumbers(content: string): string {
  return content.replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, (it) =>
    it.startsWith('"') ? it : `"${it}"`,
  );
}

function parseJson(content: string): Body {
  try {
    return { ...(JSON.parse(content) as Body) };
  } catch {
    return {};
  }
}
