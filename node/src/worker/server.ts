/** One HTTP request to one server. */

import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import type { SecureContext } from "node:tls";

import { LockError } from "../errors";
import type { Parameters } from "../messages";
import type { Timing } from "../timing";

export interface Request {
  method: "GET" | "POST" | "DELETE";
  path: string;
  session?: string;
  parameters?: Parameters;
  /** How long the server may hold its response back, in milliseconds. */
  wait?: number;
  /** A field that a success has. Without it, something else than a lock server has responded. */
  expects?: keyof Body;
}

/** The fields of all responses. Numbers are strings, as `parseJson` returns them. */
export interface Body {
  error?: string;
  message?: string;
  session?: string;
  token?: string;
  tokens?: string[];
  version?: string;
  holders?: { token: string; value?: string; session_name?: string }[];
}

export interface Credentials {
  tls: () => SecureContext;
  token: () => string | undefined;
}

export class Server {
  readonly url: string;
  readonly #credentials: Credentials;
  readonly #timing: Timing;
  /** Requests that wait have connections of their own, and never take the one that renews. */
  readonly #agents: Record<"short" | "waiting", http.Agent>;

  constructor(url: string, credentials: Credentials, timing: Timing) {
    this.url = url;
    this.#credentials = credentials;
    this.#timing = timing;
    const agent = () =>
      url.startsWith("https:") ? tlsAgent(credentials.tls) : new http.Agent({ keepAlive: true });
    this.#agents = { short: agent(), waiting: agent() };
  }

  /**
   * Returns the body of a success, or of a refusal that the caller must decide on (409, 410).
   * Throws a `LockError` if the request is wrong, and any other error if it should be repeated.
   * A request that is overdue is dropped, unless `onOverdue` leaves that for later.
   */
  async send(
    request: Request,
    signal: AbortSignal,
    onOverdue = (drop: () => void) => {
      drop();
    },
  ): Promise<Body> {
    const agent = this.#agents[request.wait ? "waiting" : "short"];
    const outgoing = this.#open(request, agent, signal);
    const timeout = this.#timing.attemptTimeout + (request.wait ?? 0);
    const timer = setTimeout(() => {
      // What has silenced this connection has probably silenced the idle ones too.
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
      onOverdue(() => outgoing.destroy(new Error("no response")));
    }, timeout);
    try {
      // An error after the head of the response also fails the read of its body.
      outgoing.on("error", () => undefined);
      const [response] = (await once(outgoing, "response")) as [http.IncomingMessage];
      return interpret(request, response.statusCode ?? 0, await text(response));
    } finally {
      clearTimeout(timer);
    }
  }

  #open(request: Request, agent: http.Agent, signal: AbortSignal): http.ClientRequest {
    const { method, path, session, wait } = request;
    const form = new URLSearchParams(request.parameters);
    if (wait) form.set("wait", `${wait}ms`);
    const token = this.#credentials.token();
    const headers = {
      ...(method === "POST" && { "content-type": "application/x-www-form-urlencoded" }),
      ...(session !== undefined && { "lock-session": session }),
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
    };
    const socketPath = /^unix:(.*)/s.exec(this.url)?.[1];
    const url = new URL((socketPath === undefined ? this.url : "http://localhost") + path);
    if (method === "GET") url.search = form.toString();
    const { request: open } = url.protocol === "https:" ? https : http;
    const outgoing = open(url, { method, headers, agent, signal, socketPath });
    return outgoing.end(method === "POST" ? form.toString() : undefined);
  }
}

/** Reads the certificates for each new connection. */
function tlsAgent(tls: () => SecureContext): https.Agent {
  // A resumed TLS session would keep the certificate that began it.
  const agent = new https.Agent({
    keepAlive: true,
    maxCachedSessions: 0,
    rejectUnauthorized: true,
  });
  const connect = agent.createConnection.bind(agent);
  agent.createConnection = (options, callback) =>
    connect({ ...options, secureContext: tls() } as typeof options, callback);
  return agent;
}

function interpret(request: Request, status: number, content: string): Body {
  const body = parseJson(content);
  if (status >= 200 && status < 300) {
    if (request.expects === undefined ? status === 204 : request.expects in body) return body;
  } else if (typeof body.error === "string" && typeof body.message === "string") {
    if (status === 409 || status === 410) return body;
    if (status === 400) throw new LockError("invalid", body.message);
    if (status === 401 || status === 403) throw new LockError("denied", body.message);
    throw new Error(body.message);
  }
  throw new Error(`status ${status}, not from a lockservice server`);
}

/** Parses an object, with its numbers as strings: `JSON.parse` rounds tokens above 2^53. */
function parseJson(content: string): Body {
  const quoted = content.replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, (it) =>
    it.startsWith('"') ? it : `"${it}"`,
  );
  try {
    return { ...(JSON.parse(quoted) as Body) };
  } catch {
    return {};
  }
}
