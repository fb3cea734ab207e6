/** A driver of the contract's table, which holds a lock by `request`, `await using` or `once`. */

import { existsSync, writeSync } from "node:fs";
import { createInterface } from "node:readline";

import { Client, type Job, LockError, type LockOptions } from "lockservice";

import { limitOf } from "./support/limits.mjs";

const { CONTRACT_LEASE, CONTRACT_NAMES, CONTRACT_UNBLOCK, LOCK_TIMEOUT } = process.env;
const { CONTRACT_AT_MOST, CONTRACT_HANGS } = process.env;
const atMostMs = CONTRACT_AT_MOST === undefined ? undefined : Number(CONTRACT_AT_MOST) * 1000;
const name = String(CONTRACT_NAMES);
const client = new Client({
  leaseMs: Number(CONTRACT_LEASE) * 1000,
  timeoutMs: LOCK_TIMEOUT === undefined ? undefined : Number(LOCK_TIMEOUT) * 1000,
});

const TRY_MS = 1000;
const DAY_MS = 86_400_000;

interface Attempt {
  cancel: AbortController;
  /** Set while the work runs. */
  work?: { lock: Job; finish: () => void } | undefined;
}

let current: Attempt | undefined;
/** Set once the client is being closed under a callback, which then ignores its signal. */
let outlastsClose = false;

function say(line: string): void {
  writeSync(1, `${line}\n`);
}

function block(): void {
  say("blocked");
  const never = new Int32Array(new SharedArrayBuffer(4));
  while (!existsSync(String(CONTRACT_UNBLOCK))) Atomics.wait(never, 0, 0, 100);
}

/** Loops without yielding, for 2 minutes at most: the end of stdin cannot stop it. */
function spin(): void {
  const end = performance.now() + 120_000;
  while (!existsSync(String(CONTRACT_UNBLOCK)) && performance.now() < end);
}

async function holding(options: LockOptions, work: (lock: Job | null) => Promise<string>) {
  if (process.argv[2] === "once") {
    // A job has no try, so a short time limit stands in for it.
    const { ifAvailable, ...limits } = options;
    if (ifAvailable) limits.signal = AbortSignal.timeout(TRY_MS);
    const outcome = await client.once(name, "key", { ...limits, rememberMs: DAY_MS }, work);
    return outcome.ran ? outcome.value : "failed the job was done";
  }
  if (process.argv[2] === "request") return client.request(name, options, work);
  await using lock = await client.acquire(name, options);
  return await work(lock);
}

/** Ends without an error at a loss, which the package has to report. */
async function work(attempt: Attempt, lock: Job | null): Promise<string> {
  if (lock === null) return "busy";
  await new Promise<void>((finish) => {
    attempt.work = { lock, finish };
    lock.signal.onabort = () => {
      if (!outlastsClose) finish();
    };
    say(`held ${lock.token}`);
    if (CONTRACT_HANGS !== undefined) {
      spin();
      finish();
    }
  });
  attempt.work = undefined;
  attempt.cancel.signal.throwIfAborted();
  return "released";
}

function describe(error: unknown): string {
  if (error instanceof DOMException && error.name === "TimeoutError") return "busy";
  if (!(error instanceof LockError)) return `failed ${String(error)}`;
  if (error.code === "lost") return "lost";
  return `${error.code === "unavailable" ? error.code : "failed"} ${error.message}`;
}

async function acquire(limit: number | undefined): Promise<void> {
  const attempt: Attempt = { cancel: new AbortController() };
  current = attempt;
  const wait = limit
    ? limitOf(limit, process.argv[3] === "waitMs")
    : { signal: attempt.cancel.signal };
  const options = { ...wait, ifAvailable: limit === 0, atMostMs };
  const report = await holding(options, (lock) => work(attempt, lock)).catch(describe);
  if (current !== attempt) return;
  current = undefined;
  say(report);
}

/** Abandons the attempt. Its promises run before `then` does, but no other event. */
function cancel(then: () => void): void {
  current?.cancel.abort();
  current?.work?.finish();
  current = undefined;
  setImmediate(then);
}

async function close(): Promise<void> {
  outlastsClose = process.argv[2] !== "acquire" && current?.work !== undefined;
  await client.close();
  if (outlastsClose) say("running");
}

process.on("warning", ({ message }) => {
  if (message.includes("waits for itself")) say("warned");
});
await client
  .observe(name, { signal: AbortSignal.timeout(5000) })
  .next()
  .catch(() => undefined);
say("ready");
for await (const line of createInterface(process.stdin)) {
  const [order, limit] = line.split(" ");
  if (order === "acquire") void acquire(limit === undefined ? undefined : Number(limit));
  else if (order === "release") current?.work?.finish();
  else if (order === "check")
    say(current?.work?.lock.signal.aborted === false ? "working" : "idle");
  else if (order === "cancel") cancel(say.bind(null, "cancelled"));
  else if (order === "cancel-block") cancel(block);
  else if (order === "block") block();
  else if (order === "again") void client.acquire(name);
  else if (order === "close") void close();
  else if (order === "crash") void Promise.reject(new Error("the table has ordered a crash"));
  else throw new Error(`unknown order: ${line}`);
}
process.exit();
