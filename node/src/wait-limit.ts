/**
 * A job's `waitMs`, which ends its wait and lets it outlast an outage of the servers.
 *
 * If all replicas gave up in an outage, the run would be lost. But a candidate that alone is cut
 * off must give up before the record of another one's success can have ended. `lockc run` has the
 * same rule.
 */

import { now, setAlarm } from "./clock";
import { warn } from "./errors";
import type { Failure, JobTerms } from "./messages";

/**
 * An outage may last half of a record's lifetime, as the last read of the record may have been a
 * quarter of that lifetime before the last contact.
 */
const OUTAGES_IN_RECORD = 2;

export class WaitLimit {
  readonly #aborter = new AbortController();
  readonly #outer: AbortSignal | undefined;
  readonly #longestOutage: number;
  readonly #cancelAlarm: () => void;
  #contactAt = now();
  #hasWarned = false;

  /** `outer` is the caller's own signal. */
  constructor(waitMs: number, job: JobTerms, outer: AbortSignal | undefined) {
    this.#outer = outer;
    this.#longestOutage = job.lifetimeMs / OUTAGES_IN_RECORD;
    this.#cancelAlarm = setAlarm(now() + waitMs, () => {
      const message = `the job did not get its lock within its \`waitMs\` of ${waitMs}`;
      this.#aborter.abort(new DOMException(message, "TimeoutError"));
    });
    outer?.addEventListener("abort", this.#forwardAbort);
  }

  /** Aborts at the limit, or with the caller's signal. */
  get signal(): AbortSignal {
    return this.#aborter.signal;
  }

  /** Decides whether `outcome` is followed by another attempt, which may take `timeout`. */
  shouldRetry(outcome: Failure, timeout: number): boolean {
    if (!outcome.isTransient || this.signal.aborted) return false;
    this.#contactAt = Math.max(this.#contactAt, outcome.contactAt ?? -Infinity);
    return now() + timeout <= this.#contactAt + this.#longestOutage;
  }

  /** A wrong URL or CA looks like an outage, and would otherwise show only at the limit. */
  warnOnce(message: string): void {
    if (!this.#hasWarned) warn(message);
    this.#hasWarned = true;
  }

  end(): void {
    this.#cancelAlarm();
    this.#outer?.removeEventListener("abort", this.#forwardAbort);
  }

  readonly #forwardAbort = (): void => {
    this.#aborter.abort(this.#outer?.reason);
  };
}
