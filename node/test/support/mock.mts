/** A stand-in for a server, for the responses that a real one cannot be made to give. */

import { once } from "node:events";
import { createServer, type IncomingHttpHeaders, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";
import { promisify } from "node:util";

/** A status and a body. `undefined` leaves the request unanswered. */
export type Response = [number, string] | undefined;

/** A `try` is any acquire without a `wait`. */
export type Step = "open" | "try" | "wait" | "renew" | "record" | "release" | "close" | "observe";

export const refusal = (status: number, error: string): Response => [
  status,
  JSON.stringify({ error, message: `refused: ${error}` }),
];

/** Above 2^53, and odd. */
export const TOKEN = 9223372036854775807n;

export const OPENED: Response = [201, '{"session": "secret"}'];
export const GRANTED: Response = [200, `{"token": ${TOKEN}, "already_held": false}`];
export const RENEWED: Response = [200, `{"tokens": [${TOKEN}]}`];
export const NO_TOKENS: Response = [200, '{"tokens": []}'];
export const QUEUED: Response = [202, '{"queued": true}'];
export const HELD = refusal(409, "held");
export const DONE: Response = [204, ""];

const DEFAULTS: Record<Exclude<Step, "open">, Response> = {
  try: GRANTED,
  wait: GRANTED,
  renew: RENEWED,
  record: DONE,
  release: DONE,
  close: DONE,
  observe: undefined,
};

/** Each handler gets the number of its request, from 1, its parameters and its headers. */
type Handler = (
  count: number,
  parameters: URLSearchParams,
  headers: IncomingHttpHeaders,
) => Response | Promise<Response>;
type Handlers = Partial<Record<Step, Handler>>;

export async function mock(t: TestContext, handlers: Handlers = {}) {
  const steps: Step[] = [];
  const count = (step: Step) => steps.filter((it) => it === step).length;
  /** The client's port of each step. */
  const ports: (number | undefined)[] = [];
  /** The sessions that have asked for a lock, and are not closed. A hedge opens unused ones. */
  const sessions = new Set<unknown>();
  const closed = new Set<unknown>();
  const defaultOf = (step: Step): Response =>
    step === "open" ? [201, `{"session": "secret-${steps.length}"}`] : DEFAULTS[step];
  const [answered, dropped]: [Step[], Step[]] = [[], []];
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    void text(request).then(async (body) => {
      const step = stepOf(request, body);
      steps.push(step);
      const session = request.headers["lock-session"];
      if (step === "try") sessions.add(session);
      if (step === "close") closed.add(session);
      // A hedged request may arrive after the close.
      if (closed.has(session)) sessions.delete(session);
      ports.push(request.socket.remotePort);
      response.on("close", () => (response.writableEnded ? answered : dropped).push(step));
      const answer = await (handlers[step] ?? (() => defaultOf(step)))(
        count(step),
        new URLSearchParams(body),
        request.headers,
      );
      if (answer !== undefined) response.writeHead(answer[0]).end(answer[1]);
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close().closeAllConnections();
  });
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const connections = promisify(server.getConnections.bind(server));
  return { url, steps, ports, sessions, answered, dropped, count, connections };
}

function stepOf({ method, url = "" }: IncomingMessage, body: string): Step {
  if (method === "DELETE") return "close";
  if (method === "GET") return "observe";
  if (url.endsWith("/renew")) return "renew";
  if (url.endsWith("/record")) return "record";
  if (url.endsWith("/release")) return "release";
  if (url.endsWith("/acquire")) return new URLSearchParams(body).has("wait") ? "wait" : "try";
  return "open";
}
