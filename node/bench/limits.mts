/**
 * Compares what callers of one lock complete with a time limit and without, on both engines.
 *
 *     npm run bench:limits -- --lockd PATH [--rounds 3] [--seconds 5] [--one-client]
 *
 * With `--one-client`, the callers share a client, first with equal options and then with different
 * ones. A proxy adds the round trip to each request, but not to the opening of a connection.
 */

import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { Client, LockError, type LockOptions } from "lockservice";

import { startServers, summarize } from "./support.mjs";

interface Load {
  callers: number;
  roundTripMs: number;
  limitMs: number;
}

type Sharing = "clients" | "equal callers" | "different callers";

const LOADS: Load[] = [
  { callers: 40, roundTripMs: 40, limitMs: 500 },
  { callers: 100, roundTripMs: 2, limitMs: 200 },
];
const WORK_MS = 5;
/** The first callers find a short queue, so they do not count. */
const WARM_UP_MS = 1000;

const { values } = parseArgs({
  options: {
    lockd: { type: "string" },
    rounds: { type: "string", default: "3" },
    seconds: { type: "string", default: "5" },
    "one-client": { type: "boolean" },
  },
});

/** Returns the URL of a proxy for `port`. */
async function delayed(port: number, roundTripMs: number): Promise<string> {
  const forward = (from: Socket, to: Socket) => {
    from.on("data", (data) => setTimeout(() => to.write(data), roundTripMs / 2));
    from.on("close", () => setTimeout(() => to.end(), roundTripMs / 2));
    from.on("error", () => undefined);
  };
  const listener = createServer({ noDelay: true }, (client) => {
    const server = connect({ port, host: "127.0.0.1", noDelay: true });
    forward(client, server);
    forward(server, client);
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
}

/** Returns the completions. */
async function measure(
  urls: string[],
  { callers }: Load,
  sharing: Sharing,
  limit: () => LockOptions,
): Promise<number> {
  // Clients with different timeouts share no session, connection or queue.
  const length = sharing === "clients" ? callers : 1;
  const clients = Array.from(
    { length },
    (_, index) => new Client({ urls, timeoutMs: 10_000 + index }),
  );
  let completions = 0;
  let isRunning = true;
  const ignoreExpected = (error: unknown) => {
    const isUnavailable = error instanceof LockError && error.code === "unavailable";
    if (isRunning && !isUnavailable && !(error instanceof DOMException)) throw error;
  };
  const call = async (index: number) => {
    const client = clients[index % length] as Client;
    const value = sharing === "different callers" ? String(index) : undefined;
    while (isRunning) {
      const request = client.request("bench/hot", { ...limit(), value }, () => sleep(WORK_MS));
      await request.then(() => completions++, ignoreExpected);
    }
  };
  const calls = Array.from({ length: callers }, (_, index) => call(index));
  await sleep(WARM_UP_MS);
  const before = completions;
  await sleep(Number(values.seconds) * 1000);
  const counted = completions - before;
  isRunning = false;
  await Promise.all([...calls, ...clients.map((client) => client.close())]);
  return counted;
}

/** Returns the cells of a row. */
async function compare(urls: string[], load: Load, sharing: Sharing): Promise<string[]> {
  const run = (limit: () => LockOptions) => measure(urls, load, sharing, limit);
  const patient: number[] = [];
  const limited: number[] = [];
  const aborted: number[] = [];
  for (let round = 0; round < Number(values.rounds); round++) {
    const control = await run(() => ({}));
    patient.push(control);
    limited.push((await run(() => ({ waitMs: load.limitMs }))) / control);
    aborted.push((await run(() => ({ signal: AbortSignal.timeout(load.limitMs) }))) / control);
  }
  const title = `${load.callers} ${sharing} at ${load.roundTripMs} ms, limit ${load.limitMs} ms`;
  return [title, summarize(patient, 0), summarize(limited, 2), summarize(aborted, 2)];
}

if (values.lockd === undefined) throw new Error("--lockd is required");
const lockd = resolve(process.env.INIT_CWD ?? ".", values.lockd);
const sharings: Sharing[] = values["one-client"]
  ? ["equal callers", "different callers"]
  : ["clients"];

console.log("| engine | load | patient completions | `waitMs` to that | a signal to that |");
console.log("|---|---|---|---|---|");
for (const engine of ["pair", "cluster"] as const) {
  const ports = await startServers(lockd, engine);
  for (const load of LOADS) {
    const urls = await Promise.all(ports.map((port) => delayed(port, load.roundTripMs)));
    for (const sharing of sharings) {
      console.log(`| ${engine} | ${(await compare(urls, load, sharing)).join(" | ")} |`);
    }
  }
}
process.exit();
