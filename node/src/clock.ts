/**
 * The clock of all leases, which both threads read.
 *
 * It is based on `process.uptime()`, which fake timers leave alone. On Linux that stands still
 * while the machine is suspended, but `os.uptime()` does not. The latter is coarse and reads a
 * file, so it is consulted only after the wall clock jumped.
 */

import { uptime as systemUptime } from "node:os";
import timers from "node:timers";
import { MessageChannel } from "node:worker_threads";

/** The real timers, also if a test installs fake ones later. */
export const { setTimeout, clearTimeout } = timers;

/**
 * The real `process.nextTick`, unless a test has replaced it before this module was loaded. A fake
 * may copy its name, but not its source.
 */
// eslint-disable-next-line @typescript-eslint/unbound-method -- only its source is read
const nextTick = Function.prototype.toString.call(process.nextTick).startsWith("function nextTick(")
  ? process.nextTick.bind(process)
  : undefined;

/** A smaller difference between two clocks is noise: `os.uptime()` has steps of 10 ms. */
const SMALLEST_JUMP_MS = 50;

/** Timers stand still in a suspension too, so an alarm reads the clock this often. */
const ALARM_STEP_MS = 500;

/** Its one element is how far the system's uptime is ahead of that of the process. */
let offset: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8));

let wallOffset = Infinity;

/** How much later this thread's uptime began than that of the application's thread. */
let lag = 0;

export interface SharedClock {
  offset: BigInt64Array;
  /** The wall time at which the uptime began. */
  origin: number;
}

/** Returns the time in milliseconds, from an arbitrary origin. */
export function now(): number {
  const uptime = process.uptime() * 1000 + lag;
  const wall = Date.now() - uptime;
  if (Math.abs(wall - wallOffset) > SMALLEST_JUMP_MS) {
    wallOffset = wall;
    if (process.platform === "linux") countSuspension();
  }
  return uptime + Number(Atomics.load(offset, 0));
}

function countSuspension(): void {
  const measured = BigInt(Math.floor((systemUptime() - process.uptime()) * 1000 - lag));
  if (measured - Atomics.load(offset, 0) > SMALLEST_JUMP_MS) Atomics.store(offset, 0, measured);
}

/** Returns what another thread passes to `adoptClock`. */
export function shareClock(): SharedClock {
  return { offset, origin: origin() };
}

export function adoptClock(shared: SharedClock): void {
  offset = shared.offset;
  // Node's uptime has one origin in all threads, but Deno's begins with each thread.
  if (process.versions.deno === undefined) return;
  lag = origin() - shared.origin;
  wallOffset = shared.origin;
}

function origin(): number {
  return Date.now() - process.uptime() * 1000;
}

/**
 * Calls `ring` at `time` or later, and returns a function that cancels that. An alarm does not
 * keep the process alive.
 */
export function setAlarm(time: number, ring: () => void): () => void {
  const arm = () => setTimeout(check, Math.max(Math.min(time - now(), ALARM_STEP_MS), 1)).unref();
  const check = () => {
    if (now() >= time) ring();
    else timer = arm();
  };
  let timer: NodeJS.Timeout = arm();
  return () => {
    clearTimeout(timer);
  };
}

/** Settles as `promise` does, or resolves to `undefined` after `limit` milliseconds. */
export function within<T>(limit: number, promise: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(resolve, limit, undefined);
    void promise.then(resolve, reject).then(() => {
      clearTimeout(timer);
    });
  });
}

/** Resolves when all pending microtasks have run, and those that they queue. */
export function afterMicrotasks(): Promise<void> {
  return new Promise((resolve) => {
    if (nextTick !== undefined) {
      nextTick(resolve);
    } else {
      // Fake timers leave ports alone. A port is the last resort, as Deno closes it too early.
      const { port1 } = new MessageChannel();
      port1.once("close", resolve);
      port1.close();
    }
  });
}
