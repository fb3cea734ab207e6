/** A stand-in for a server, for the responses that a real one cannot be made to give. */

import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import type { TestContext } from "node:test";

/** A status and a body. `undefined` leaves the request unanswered. */
export type Response = [number, string] | undefined;

export type Step = "open" | "try" | "wait" | "renew" | "close" | "observe";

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
export const HELD = refusal(409, "held");

const DEFAULTS: Record<Step, Response> = {
  open: OPENED,
  try: GRANTED,
  wait: GRANTED,
  renew: RENEWED,
  close: [204, ""],
  observe: undefined,
};

/** Each handler gets the number of its request, from 1. */
type Handlers = Partial<Record<Step, (count: number) => Response | Promise<Response>>>;

export async function mock(t: TestContext, handlers: Handlers = {}) {
  const steps: Step[] = [];
  const count = (step: Step) => steps.filter((it) => it === step).length;
  /** The client's port of each step. */
  const ports: (number | undefined)[] = [];
  const [answered, dropped]: [Step[], Step[]] = [[], []];
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    void text(request).then(async (body) => {
      const step = stepOf(request, body);
      steps.push(step);
      ports.push(request.socket.remotePort);
      response.on("close", () => (response.writableEnded ? answered : dropped).push(step));
      const answer = await (handlers[step] ?? (() => DEFAULTS[step]))(count(step));
      if (answer !== undefined) response.writeHead(answer[0]).end(answer[1]);
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close().closeAllConnections();
  });
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { url, steps, ports, answered, dropped, count };
}

function stepOf({ method, url = "" }: IncomingMessage, body: string): Step {
  if (method === "DELETE") return "close";
  if (method === "GET") return "observe";
  if (url.endsWith("/renew")) return "renew";
  if (url.endsWith("/acquire")) return new URLSearchParams(body).has("wait") ? "wait" : "try";
  return "open";
}
