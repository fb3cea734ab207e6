/**
 * The application's end of the worker thread, which serves all clients.
 *
 * The thread starts with the first task, and stays for as long as a client can use it: it knows
 * the last valid credentials, and no thread can start once the working directory is deleted. It
 * keeps the process alive only while somebody awaits a report.
 *
 * When the process exits, all holders are told. The exit recalls no statement that was sent, so a
 * lock is left to its lease if work may be under way: under a callback, and after a crash under
 * any lock. A crash is an uncaught error, or an exit code other than 0: a handler of unhandled
 * rejections hides the error, and leaves only that code. Once the event loop has drained, nothing
 * is under way, and all locks are freed, whatever the code.
 *
 * A test runner such as jest loads the package into a new `vm` context for each file. The thread's
 * listeners keep that whole context alive, so its clients never become garbage. There, the thread
 * also ends when it is idle.
 */

import tls from "node:tls";
import {
  MessageChannel,
  type MessagePort,
  receiveMessageOnPort,
  Worker,
} from "node:worker_threads";

import { clearTimeout, setTimeout, shareClock, type SharedClock, within } from "./clock";
import { messageOf } from "./errors";
import type { FromWorker, Order, Report, ToWorker } from "./messages";
import { withoutPreloads } from "./node-options";
import { CLEANUP_MS } from "./timing";

/** `worker/main.ts`, compiled. It is a string because bundlers do not copy a worker's file. */
declare const WORKER_SOURCE: string;

export interface WorkerData {
  port: MessagePort;
  clock: SharedClock;
  /** The worker sets its one element to 1 when it has stopped. */
  stopped: Int32Array;
  /** The application may have raised it in its code or on the command line. */
  minTlsVersion: tls.SecureVersion;
}

/**
 * What a task's lock is used for, from its grant until its release begins.
 *
 * - `bare`: the application decides when to release it.
 * - `callback`: a callback runs under it.
 * - `recording`: its job has succeeded, and the servers have yet to confirm the record.
 */
export type Use = "bare" | "callback" | "recording";

/** A task, as the thread sees it. */
export interface Receiver {
  readonly use: Use | undefined;
  receive(report: Report): void;
}

/** A program that makes a client for each job must not start a thread for each. */
const LINGER_MS = 10_000;

/** Node's own classes belong to the main context. */
const IS_SANDBOXED = !(Worker instanceof Function);

let current: Thread | undefined;

/** How many clients are neither closed nor garbage, by their settings. */
const users = new Map<string, number>();
let lingerTimer: NodeJS.Timeout | undefined;

const unclosed = new FinalizationRegistry<string>((settings) => {
  removeUser(settings);
  clearTimeout(lingerTimer);
  lingerTimer = setTimeout(() => void Thread.stopIfUnused(), LINGER_MS).unref();
});

export class Thread {
  readonly #port: MessagePort;
  readonly #stopped = new Int32Array(new SharedArrayBuffer(4));
  readonly #exited: Promise<unknown>;
  /** The tasks that have not ended. */
  readonly #tasks = new Map<number, Receiver>();
  readonly #awaited = new Set<number>();
  /** The rest of the batch that is being delivered. A listener may call `drain` meanwhile. */
  #batch: Iterable<[number, Report]> = [];
  #lastTask = 0;
  #idleTimer: NodeJS.Timeout | undefined;
  /** The tasks that an uncaught error has interrupted. Its handler may exit much later. */
  readonly #crashed = new WeakSet<object>();
  #isDrained = false;
  /** Tasks that have ended by a loss while their callbacks ran. */
  #outlived: Receiver[] = [];

  static get(): Thread {
    return (current ??= new Thread());
  }

  /** Keeps the thread, and its state for `settings`, until `user` is released or collected. */
  static retain(user: object, settings: string): void {
    users.set(settings, (users.get(settings) ?? 0) + 1);
    unclosed.register(user, settings, user);
  }

  static release(user: object, settings: string): Promise<void> {
    if (current !== undefined) current.#cleanUp(settings);
    if (unclosed.unregister(user)) removeUser(settings);
    return Thread.stopIfUnused();
  }

  static async stopIfUnused(): Promise<void> {
    const thread = current;
    if (thread === undefined || users.size > 0) return;
    thread.#stop();
    await within(CLEANUP_MS, thread.#exited);
  }

  private constructor() {
    const { port1, port2 } = new MessageChannel();
    const worker = withoutPreloads((env) => startWorker(port2, this.#stopped, env));
    this.#port = port1;
    this.#exited = new Promise((resolve) => worker.once("exit", resolve));
    port1.on("message", (message: FromWorker) => {
      this.#receive(message);
    });
    port1.unref();
    process.on("uncaughtExceptionMonitor", this.#onCrash);
    process.on("beforeExit", this.#onDrain);
    process.on("exit", this.#onExit);
    let why = "has ended";
    worker.on("error", (error) => (why = `failed: ${messageOf(error)}`));
    worker.on("exit", () => {
      process.off("uncaughtExceptionMonitor", this.#onCrash);
      process.off("beforeExit", this.#onDrain);
      process.off("exit", this.#onExit);
      this.#stop();
      const message = `the client's worker thread ${why}`;
      const outcome = { type: "failed", code: "unavailable", message } as const;
      for (const task of this.#tasks.keys()) this.#deliver(task, { type: "ended", outcome });
    });
    worker.unref();
  }

  /** Starts a task, and returns its number. */
  start(order: Order, receiver: Receiver): number {
    const task = ++this.#lastTask;
    this.post([task, order]);
    this.#tasks.set(task, receiver);
    this.#isDrained = false;
    this.keepAlive(task, true);
    return task;
  }

  post(message: ToWorker): void {
    this.#port.postMessage(message);
  }

  keepAlive(task: number, isAwaited: boolean): void {
    if (isAwaited && this.#tasks.has(task)) this.#awaited.add(task);
    else this.#awaited.delete(task);
    if (this.#awaited.size > 0) this.#port.ref();
    else this.#port.unref();
  }

  /** Delivers the reports that have arrived, without waiting for the event loop. */
  drain(): void {
    this.#deliverBatch();
    for (let next; (next = receiveMessageOnPort(this.#port));) {
      this.#receive(next.message as FromWorker);
    }
  }

  #receive(message: FromWorker): void {
    this.#batch = message.values();
    this.#deliverBatch();
  }

  #deliverBatch(): void {
    for (const [task, report] of this.#batch) this.#deliver(task, report);
  }

  #deliver(task: number, report: Report): void {
    const receiver = this.#tasks.get(task);
    if (report.type === "ended") {
      this.#tasks.delete(task);
      this.keepAlive(task, false);
      if (receiver?.use === "callback") this.#outlived = [...this.#lateCallbacks(), receiver];
      if (IS_SANDBOXED) this.#stopWhenIdle();
    }
    receiver?.receive(report);
  }

  #lateCallbacks(): Receiver[] {
    return this.#outlived.filter(({ use }) => use === "callback");
  }

  #cleanUp(settings: string): void {
    const isShared = (users.get(settings) ?? 0) > 1;
    const mayHaveWork = isShared || this.#lateCallbacks().length > 0;
    this.post({ cleanup: { settings, mayHaveWork } });
  }

  #stopWhenIdle(): void {
    clearTimeout(this.#idleTimer);
    this.#idleTimer = setTimeout(() => {
      if (this.#tasks.size === 0) this.#stop();
    }, LINGER_MS).unref();
  }

  #stop(): void {
    clearTimeout(this.#idleTimer);
    if (current !== this) return;
    current = undefined;
    this.post("stop");
  }

  readonly #onCrash = (): void => {
    for (const task of this.#tasks.values()) this.#crashed.add(task);
    this.#isDrained = false;
  };

  /** The timer fires only if another listener gives the event loop more work. */
  readonly #onDrain = (): void => {
    this.#isDrained = true;
    setTimeout(() => (this.#isDrained = false), 0).unref();
  };

  /** Blocks, as the event loop runs no more. */
  readonly #onExit = (code: number | string): void => {
    const hasFailed = Number(code) !== 0;
    for (const [number, task] of this.#tasks) {
      const hasCrashed = hasFailed || this.#crashed.has(task);
      const mayWork = task.use === "callback" || (task.use === "bare" && hasCrashed);
      if (mayWork && !this.#isDrained) this.post([number, "abandon"]);
      task.receive({ type: "lost", message: "the process is exiting" });
    }
    this.#stop();
    Atomics.wait(this.#stopped, 0, 0, CLEANUP_MS);
  };
}

function removeUser(settings: string): void {
  const others = (users.get(settings) ?? 0) - 1;
  if (others > 0) {
    users.set(settings, others);
  } else {
    users.delete(settings);
    current?.post({ closed: settings });
  }
}

function startWorker(port: MessagePort, stopped: Int32Array, env: NodeJS.ProcessEnv): Worker {
  const minTlsVersion = tls.DEFAULT_MIN_VERSION;
  const workerData: WorkerData = { port, clock: shareClock(), stopped, minTlsVersion };
  return new Worker(WORKER_SOURCE, {
    eval: true,
    name: "lockservice",
    // The worker would otherwise run the application's loaders and preloaded modules again.
    execArgv: [],
    env,
    workerData,
    transferList: [port],
  });
}
