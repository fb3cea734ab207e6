/**
 * `waitMs`, which ends a wait, and lets a job outlast an outage of the servers.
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
  readonly endsAt: number;
  readonly #aborter = new AbortController();
  readonly #message: string;
  readonly #longestOutage: number;
  readonly #cancelAlarm: () => void;
  #contactAt = now();
  #hasWarned = false;

  constructor(waitMs: number, job: JobTerms | undefined) {
    this.#longestOutage = job === undefined ? -Infinity : job.lifetimeMs / OUTAGES_IN_RECORD;
    this.endsAt = now() + waitMs;
    const caller = job === undefined ? "request" : "job";
    this.#message = `the ${caller} did not get its lock within its \`waitMs\` of ${waitMs}`;
    this.#cancelAlarm = setAlarm(this.endsAt, this.expire);
  }

  readonly expire = (): void => {
    this.#aborter.abort(new DOMException(this.#message, "TimeoutError"));
  };

  /** Aborts at the limit. */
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
  }
}
