/**
 * The application's end of a task that the worker runs. One worker serves all clients.
 *
 * A task keeps the process alive only while somebody awaits its next report. When the process
 * exits, all holders are told, and then their locks are freed.
 */

import { MessageChannel, receiveMessageOnPort, Worker } from "node:worker_threads";

import { messageOf } from "./errors";
import type { Command, Order, Report } from "./messages";
import { CLEANUP_MS } from "./timing";

/** `worker/main.ts`, compiled. It is a string because bundlers do not copy a worker's file. */
declare const WORKER_SOURCE: string;

/** The tasks that the worker has not finished. It may be closing their sessions. */
const running = new Set<Task>();

let worker: Worker | undefined;

export class Task {
  readonly #port;
  #listener: (report: Report) => void = () => undefined;

  constructor(order: Order) {
    const { port1, port2 } = new MessageChannel();
    worker ??= startWorker();
    worker.postMessage({ order, port: port2 }, [port2]);
    running.add(this);
    this.#port = port1;
    port1.on("message", (report: Report) => {
      this.#listener(report);
    });
    port1.on("close", () => {
      running.delete(this);
      this.fail("the client's worker thread has ended");
    });
  }

  /** Replaces the listener. It is called synchronously, so none misses a report of its phase. */
  listen(listener: (report: Report) => void, { keepsAlive }: { keepsAlive: boolean }): void {
    this.#listener = listener;
    if (keepsAlive) this.#port.ref();
    else this.#port.unref();
  }

  /** Ends the task by `command`, and returns its last report. */
  ask(command: Command): Promise<Report> {
    this.send(command);
    return new Promise((resolve) => {
      const onReport = (report: Report) => {
        if (report.type === "held") return;
        this.detach();
        resolve(report);
      };
      this.listen(onReport, { keepsAlive: true });
    });
  }

  /**
   * Returns what `accept` makes of the first report. If `signal` aborts before, cancels the task,
   * and passes its last report instead.
   */
  first<T>(signal: AbortSignal | undefined, accept: (report: Report) => T): Promise<T> {
    return new Promise((resolve) => {
      const onAbort = () => {
        resolve(this.ask("cancel").then(accept));
      };
      const onReport = (report: Report) => {
        signal?.removeEventListener("abort", onAbort);
        this.detach();
        // Not after an `await`: `accept` may have to listen for the next report.
        resolve(
          new Promise<T>((accepted) => {
            accepted(accept(report));
          }),
        );
      };
      signal?.addEventListener("abort", onAbort, { once: true });
      this.listen(onReport, { keepsAlive: true });
    });
  }

  /** Ignores further reports. The worker finishes in the background. */
  detach(): void {
    this.listen(() => undefined, { keepsAlive: false });
  }

  /** Delivers the reports that have arrived, without waiting for the event loop. */
  drain(): void {
    for (let next; (next = receiveMessageOnPort(this.#port));) {
      this.#listener(next.message as Report);
    }
  }

  send(command: Command): void {
    this.#port.postMessage(command);
  }

  fail(message: string): void {
    this.#listener({ type: "failed", code: "unavailable", message });
  }
}

function startWorker(): Worker {
  // Without `execArgv`, the worker would inherit the application's loaders and `--input-type`.
  const started = new Worker(WORKER_SOURCE, { eval: true, execArgv: [], name: "lockservice" });
  const onExit = () => {
    freeAll(started);
  };
  process.on("exit", onExit);
  started.on("error", (error) => {
    process.off("exit", onExit);
    worker = undefined;
    for (const task of running) task.fail(`the client's worker thread failed: ${messageOf(error)}`);
  });
  started.unref();
  return started;
}

/** Blocks, as the event loop runs no more. */
function freeAll(worker: Worker): void {
  if (running.size === 0) return;
  for (const task of running) task.fail("the process is exiting");
  const done = new Int32Array(new SharedArrayBuffer(4));
  worker.postMessage(done);
  Atomics.wait(done, 0, 0, CLEANUP_MS);
}
