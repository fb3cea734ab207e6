/** The application's end of what the worker runs: a request for a lock, or a blocking read. */

import type { Command, Ending, Order, Outcome, Report } from "./messages";
import { Thread } from "./thread";

export class Task {
  /** It is called synchronously, so a listener that replaces itself misses no report. */
  listener: ((report: Report) => void) | undefined;
  readonly outcome: Promise<Outcome>;
  readonly #thread = Thread.get();
  readonly #number: number;

  constructor(order: Order) {
    let settle: (outcome: Outcome) => void;
    this.outcome = new Promise((resolve) => (settle = resolve));
    this.#number = this.#thread.start(order, (report) => {
      if (report.type === "ended") settle(report.outcome);
      this.listener?.(report);
    });
  }

  /** Returns the outcome. If `signal` aborts before, cancels the task. */
  async run(signal: AbortSignal | undefined): Promise<Outcome> {
    const cancel = () => {
      this.send("cancel");
    };
    signal?.addEventListener("abort", cancel);
    const outcome = await this.outcome;
    signal?.removeEventListener("abort", cancel);
    return outcome;
  }

  end(command: Ending): Promise<Outcome> {
    this.send(command);
    this.keepAlive(true);
    return this.outcome;
  }

  send(command: Command): void {
    this.#thread.post([this.#number, command]);
  }

  /** Sets whether the task keeps the process alive, as it does at first. */
  keepAlive(isAwaited: boolean): void {
    this.#thread.keepAlive(this.#number, isAwaited);
  }

  /** Delivers the reports that have arrived, also those of other tasks. */
  drain(): void {
    this.#thread.drain();
  }
}

/** The tasks of one client. */
export class Tasks {
  readonly #running = new Set<Task>();
  readonly #settings: string;

  constructor(settings: string) {
    this.#settings = settings;
    Thread.retain(this, settings);
  }

  start(order: Order): Task {
    const task = new Task(order);
    this.#running.add(task);
    void task.outcome.then(() => this.#running.delete(task));
    return task;
  }

  /** Tells all holders `message`, and then cancels all tasks. */
  async close(message: string): Promise<void> {
    for (const task of this.#running) task.listener?.({ type: "lost", message });
    await Promise.all(Array.from(this.#running, (task) => task.end("cancel")));
    await Thread.release(this, this.#settings);
  }
}
