/**
 * Asks whether the jobs of one lock's waiting callers are done.
 *
 * A caller may wait for longer than the servers keep the record of a success, and would then run
 * the job again. The servers read the record at each acquire, but most waiters send none. So a try
 * stands in for them: one for all callers of a key or a period, and one at a time.
 */

import { clearTimeout, setTimeout } from "./clock";
import type { JobTerms, Terms } from "./messages";
import type { Task } from "./task";

/** How often a waiter asks while a record is kept. Two requests in a row may fail. */
const READS_IN_RETENTION = 4;

interface Watched {
  terms: Terms;
  /** What each caller does if the job is done. */
  listeners: Set<() => void>;
  timer: NodeJS.Timeout;
}

/** Returns whether the servers say that the job is done. `attempt` is a try for its lock. */
export async function isDone(attempt: Task): Promise<boolean> {
  attempt.listener = (report) => {
    // The job is due, and it is for a waiting caller to run it.
    if (report.type === "held") attempt.send("cancel");
  };
  return (await attempt.outcome).type === "done";
}

export class RecordWatch {
  readonly #start: (terms: Terms) => Task;
  readonly #jobs = new Map<string, Watched>();
  /** The jobs to ask for, in order. */
  readonly #due = new Set<Watched>();
  #isAsking = false;

  constructor(start: (terms: Terms) => Task) {
    this.#start = start;
  }

  /** Calls `onDone` if the job is done. Returns a function that ends this caller's watch. */
  add(terms: Terms, job: JobTerms, asksNow: boolean, onDone: () => void): () => void {
    const key = keyOf(job);
    const watched: Watched = this.#jobs.getOrInsertComputed(key, () => ({
      terms,
      listeners: new Set(),
      timer: setTimeout(() => void this.#ask(watched), job.keptMs / READS_IN_RETENTION),
    }));
    watched.listeners.add(onDone);
    if (asksNow) void this.#ask(watched);
    return () => {
      if (!watched.listeners.delete(onDone) || watched.listeners.size > 0) return;
      clearTimeout(watched.timer);
      this.#jobs.delete(key);
      this.#due.delete(watched);
    };
  }

  /** Tells all callers of a job what the request of one of them has found. */
  noteDone(job: JobTerms): void {
    this.#tell(this.#jobs.get(keyOf(job)));
  }

  /**
   * Tells the callers that their job is done. The newest come first, so that no caller inherits the
   * queue entry of an earlier one.
   */
  #tell(watched: Watched | undefined): void {
    for (const onDone of Array.from(watched?.listeners ?? []).reverse()) onDone();
  }

  async #ask(watched: Watched): Promise<void> {
    this.#due.add(watched);
    if (this.#isAsking) return;
    this.#isAsking = true;
    for (const next of this.#due) {
      // A caller that comes during this read adds the job again, as the answer may be too old.
      this.#due.delete(next);
      const attempt = this.#start({ ...next.terms, waits: false });
      attempt.keepAlive(false);
      if (await isDone(attempt)) this.#tell(next);
      if (next.listeners.size > 0) next.timer.refresh();
    }
    this.#isAsking = false;
  }
}

function keyOf(job: JobTerms): string {
  return JSON.stringify(job.parameters);
}
