/// <reference lib="esnext.disposable" preserve="true" />

import { LockError, warn } from "./errors";
import type { Report } from "./messages";
import type { Task } from "./task";
import { now } from "./timing";

/** A lock that is held. Its lease is renewed until it is released or lost. */
export interface Lock extends AsyncDisposable {
  readonly name: string;
  readonly mode: "exclusive" | "shared" | "permits";
  /** The fencing token, which rises with every grant. Send it with each write. */
  readonly token: bigint;
  /**
   * Aborts if the lock is lost, with a `LockError` as its reason. Reading this property checks for
   * a loss, so `lock.signal.throwIfAborted()` also works in code that blocks the event loop.
   */
  readonly signal: AbortSignal;
  /**
   * Releases the lock. A second call has the result of the first.
   *
   * Rejects with `lost` if the lock had ended before. Rejects with `unavailable` if no server has
   * confirmed the release, which is then retried for a lease; `await using` only warns of that.
   */
  release(): Promise<void>;
}

type Grant = Extract<Report, { type: "held" }>;

export class HeldLock implements Lock {
  readonly name: string;
  readonly mode: Lock["mode"];
  readonly token: bigint;
  readonly #task: Task;
  readonly #onEnd: () => void;
  readonly #loss = new AbortController();
  #safeUntil: number;
  #release: Promise<void> | undefined;

  /** `onEnd` is called when the lock is lost, or its release begins. */
  constructor(task: Task, name: string, mode: Lock["mode"], grant: Grant, onEnd: () => void) {
    this.name = name;
    this.mode = mode;
    this.token = grant.token;
    this.#task = task;
    this.#onEnd = onEnd;
    this.#safeUntil = grant.safeUntil;
    const onReport = (report: Report) => {
      if (report.type === "failed") this.#lose(report.message);
      // The clock has beaten a renewal. The worker would go on renewing a lock that nobody uses.
      else if (this.#loss.signal.aborted) task.send("cancel");
      else if (report.type === "held") this.#safeUntil = report.safeUntil;
    };
    task.listen(onReport, { keepsAlive: false });
  }

  get signal(): AbortSignal {
    if (this.#release === undefined) this.#check();
    return this.#loss.signal;
  }

  release(): Promise<void> {
    return (this.#release ??= this.#startRelease());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    try {
      await this.release();
    } catch (error) {
      if (!(error instanceof LockError) || error.code === "lost") throw error;
      // The work was done under the lock, and an error would make the caller repeat it.
      warn(error.message);
    }
  }

  async #startRelease(): Promise<void> {
    this.#check();
    if (this.#loss.signal.aborted) {
      this.#task.send("cancel");
    } else {
      this.#onEnd();
      const report = await this.#task.ask("release");
      if (report.type !== "failed") return;
      if (report.code !== "lost") {
        const message = `the release of "${this.name}" is not confirmed: ${report.message}`;
        throw new LockError("unavailable", message, { mayHaveHappened: true });
      }
      this.#lose(report.message);
    }
    this.#loss.signal.throwIfAborted();
  }

  /** Compares with the clock too: after a pause of the process, the worker may not have run yet. */
  #check(): void {
    const time = now();
    this.#task.drain();
    if (time >= this.#safeUntil) this.#lose("its lease was not renewed in time");
  }

  #lose(why: string): void {
    if (this.#loss.signal.aborted) return;
    this.#onEnd();
    const message = `the lock "${this.name}" was lost: ${why}`;
    this.#loss.abort(new LockError("lost", message, { mayHaveHappened: true }));
  }
}
