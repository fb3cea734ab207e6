/** The Node driver of the stress test. `programs/tests/stress/protocol.rs` says what it does. */

import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type Job, LockError, type LockOptions } from "lockservice";

import { limitOf } from "./support/limits.mjs";

interface Request {
  id: number;
  way: "guard" | "closure" | "once" | "batch";
  names: [string, ...string[]];
  shared: boolean;
  key: string;
  wait_ms: number | null;
  cancel_ms: number | null;
  at_most_ms: number | null;
  work_ms: number;
  running: string | null;
  conduct: "succeed" | "panic" | "hang";
}

const CHECK_MS = 200;
/** `ifAvailable` is no time limit: by itself, it waits `timeoutMs` for the servers. */
const TRY_MS = 500;
const DAY_MS = 86_400_000;
const GAVE_UP = new Error("the request has asked for this failure");

const client = new Client();

function micros(): number {
  return Number(process.hrtime.bigint() / 1000n);
}

/** Writes to a pipe are synchronous, so work that hangs has reported its begin. */
function report({ id }: Request, event: unknown): void {
  process.stdout.write(`${JSON.stringify({ id, at: micros(), event })}\n`);
}

/** Ends without an error at a loss, which the package has to report. */
async function work(request: Request, lock: Job | null, cancel: AbortSignal): Promise<string> {
  if (lock === null) return "busy";
  report(request, { began: { [request.names[0]]: String(lock.token) } });
  let held: number | null = null;
  const check = (): boolean => {
    const before = micros();
    if (lock.signal.aborted) return false;
    held = before;
    return true;
  };
  const end = performance.now() + request.work_ms;
  if (check() && request.conduct === "hang") {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, request.work_ms);
  }
  while (check() && !cancel.aborted && performance.now() < end && existsSync("running")) {
    await sleep(Math.max(1, Math.min(CHECK_MS, end - performance.now())));
  }
  const told = !check();
  const succeeded = request.conduct !== "panic" && !cancel.aborted;
  report(request, { ended: { held, told, succeeded } });
  if (!succeeded) throw GAVE_UP;
  return "done";
}

function limitsOf(request: Request, cancel: AbortSignal): LockOptions {
  // `waitMs` must be above 0, and a cancellation may be due at once.
  const tryMs = Math.max(1, request.cancel_ms ?? TRY_MS);
  const limit = request.wait_ms === 0 ? tryMs : request.wait_ms;
  return {
    ...(limit === null ? { signal: cancel } : limitOf(limit, request.id % 2 === 0)),
    atMostMs: request.at_most_ms ?? undefined,
  };
}

async function cycle(name: string, running: string | null): Promise<void> {
  while (running !== null && existsSync(running)) await client.request(name, () => undefined);
}

async function hold(request: Request): Promise<string> {
  const cancel = new AbortController();
  if (request.cancel_ms !== null) {
    setTimeout(() => {
      cancel.abort(GAVE_UP);
    }, request.cancel_ms);
  }
  const [name] = request.names;
  const limits = limitsOf(request, cancel.signal);
  const mode = request.shared ? "shared" : "exclusive";
  const options: LockOptions = { ...limits, mode, ifAvailable: request.wait_ms === 0 };
  report(request, "asked");
  if (request.way === "batch") {
    await Promise.all(request.names.map((it) => cycle(it, request.running)));
    return "done";
  }
  if (request.way === "once") {
    const run = (job: Job) => work(request, job, cancel.signal);
    const outcome = await client.once(name, request.key, { ...limits, rememberMs: DAY_MS }, run);
    return outcome.ran ? outcome.value : "skipped";
  }
  if (request.way === "closure") {
    return client.request(name, options, (lock) => work(request, lock, cancel.signal));
  }
  const lock = await client.acquire(name, options);
  try {
    return await work(request, lock, cancel.signal);
  } finally {
    await lock?.release();
  }
}

function outcomeOf(error: unknown): unknown {
  if (error === GAVE_UP) return "gave-up";
  if (error instanceof DOMException && error.name === "TimeoutError") return "busy";
  if (error instanceof LockError && ["lost", "unavailable"].includes(error.code)) {
    return { [error.code]: error.message };
  }
  return { unexpected: String(error) };
}

async function attempt(request: Request): Promise<void> {
  report(request, { finished: await hold(request).catch(outcomeOf) });
}

for await (const line of createInterface(process.stdin)) {
  // A wait keeps a process alive, so a program that ends calls `process.exit` too.
  if (line === "") break;
  for (const request of JSON.parse(line) as Request[]) void attempt(request);
}
process.exit();
